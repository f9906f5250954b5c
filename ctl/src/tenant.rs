//! `saturnctl tenant`: manages tenant settings, and shows the usage and shards of tenants.

pub(crate) mod deletion;
pub(crate) mod expiry;
mod lifecycle;
pub(crate) mod metrics;
mod recommendations;
mod rejections;
mod usage;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Subcommand;
use saturn_model::TenantId;
use saturn_proto::report::{BlockedQueryReport, TenantReport, TenantSettingReport, TenantShardsReport};
use saturn_ring::RETENTION;

use crate::api::ApiClient;
use crate::terminal::exit::{Exit, UsageError};
use crate::terminal::output::Output;
use crate::terminal::table::format_table;

#[derive(Subcommand)]
pub(crate) enum TenantCommand {
    /// Create a tenant, and print an API key for it.
    #[command(after_help = "\
Example:
  saturnctl tenant create payments retention=90d series_max=200000 > payments.key")]
    Create(lifecycle::CreateArgs),
    /// Show tenant usage: samples, active series, stored bytes, hosts and queries.
    #[command(after_help = "\
Examples:
  saturnctl tenant usage payments
  saturnctl tenant usage shop --by team --month last --time-zone Europe/Berlin -o csv")]
    Usage(usage::UsageArgs),
    /// Show rejected writes by tenant, sender and reason, with examples and remedies.
    #[command(after_help = "\
Examples:
  saturnctl tenant rejections
  saturnctl tenant rejections payments --last 1h -o json")]
    Rejections(rejections::RejectionsArgs),
    /// Suspend a tenant: reject its writes and queries, and stop its rules. Its samples are kept.
    Suspend {
        /// Name of the tenant.
        #[arg(value_name = "TENANT")]
        name: String,
    },
    /// Resume a suspended tenant.
    Resume {
        /// Name of the tenant.
        #[arg(value_name = "TENANT")]
        name: String,
    },
    /// Delete all data, settings and keys of a tenant. The node needs --web.enable-admin-api.
    Delete(lifecycle::DeleteArgs),
    /// List the default settings and the per-tenant overrides.
    Ls,
    /// Show every setting of a tenant, and where its value comes from.
    Show {
        /// Name of the tenant. If omitted, shows the defaults for all tenants.
        #[arg(value_name = "TENANT")]
        name: Option<String>,
    },
    /// Change tenant settings. They are in effect on all running nodes when the command returns.
    #[command(after_help = "\
Examples:
  saturnctl tenant set --tenant payments retention=1y shards=8
  saturnctl tenant set --all query_timeout=30s")]
    Set {
        /// Setting and value, such as retention=30d. `saturnctl tenant show` lists all settings.
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
        #[command(flatten)]
        whose: TenantTarget,
        /// Change nothing, and compare the new limits and retention with the tenant's usage.
        #[arg(long, conflicts_with = "all")]
        dry_run: bool,
        /// Do not ask for confirmation if stored samples would expire. Required if there is no terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a tenant's overrides, so that the defaults apply again.
    Unset {
        /// Name of a setting, such as retention.
        #[arg(required = true, value_name = "NAME")]
        settings: Vec<String>,
        #[command(flatten)]
        whose: TenantTarget,
        /// Do not ask for confirmation if stored samples would expire. Required if there is no terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Show or replace ingest settings: relabeling, HA deduplication, delta conversion and OpenTelemetry
    /// naming.
    #[command(after_help = "\
Examples:
  saturnctl tenant ingest --tenant payments > ingest.yml
  saturnctl tenant ingest --tenant payments --file ingest.yml")]
    Ingest {
        #[command(flatten)]
        whose: TenantTarget,
        /// YAML file with the new settings. They are in effect on all running nodes when the command returns.
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Remove the ingest settings, so that the defaults apply again.
        #[arg(long, conflicts_with = "file")]
        reset: bool,
        /// Do not ask for confirmation if stored samples would expire. Required if there is no terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Reject a query, or all queries that match a regular expression. This also applies to rules.
    #[command(after_help = "\
Examples:
  saturnctl tenant block-query --tenant payments 'count({__name__=~\".+\"})' --reason 'it is too slow'
  saturnctl tenant block-query --all --regex 'legacy_.*\\[1y\\]' --reason 'see the migration guide'")]
    BlockQuery {
        #[command(flatten)]
        rule: QueryPattern,
        /// Explanation that users see in the error.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Allow blocked queries again. `saturnctl tenant show` lists them.
    UnblockQuery(QueryPattern),
    /// Show or change the other tenants that a tenant's rules may query with source_tenants.
    #[command(after_help = "\
Example:
  saturnctl tenant rule-sources platform --add payments --add search")]
    RuleSources {
        /// Name of the tenant that owns the rules.
        #[arg(value_name = "TENANT")]
        name: String,
        /// Allow its rules to query this tenant, or all that match a pattern such as '~team-*'. Repeatable.
        #[arg(long, value_name = "NAME")]
        add: Vec<String>,
        /// Withdraw that permission. Repeatable.
        #[arg(long, value_name = "NAME")]
        remove: Vec<String>,
    },
    /// Show which shards hold a tenant's series. The node needs --web.enable-admin-api.
    Shards {
        /// Name of the tenant.
        #[arg(value_name = "TENANT")]
        name: String,
    },
}

/// The tenant whose settings are changed.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct TenantTarget {
    /// Change the settings of this tenant.
    #[arg(long, short, value_name = "NAME")]
    tenant: Option<String>,
    /// Change the defaults for all tenants. Per-tenant overrides still apply.
    #[arg(long)]
    all: bool,
}

/// The queries of a tenant that are blocked or unblocked.
#[derive(clap::Args)]
pub(crate) struct QueryPattern {
    /// The query. Whitespace and comments do not matter.
    #[arg(value_name = "QUERY")]
    pattern: String,
    /// Treat QUERY as a regular expression that matches any part of a query.
    #[arg(long)]
    regex: bool,
    #[command(flatten)]
    whose: TenantTarget,
}

impl QueryPattern {
    /// Sends `action`, which is `add` or `remove`.
    async fn change(
        &self,
        api: &ApiClient,
        action: &str,
        reason: Option<&String>,
    ) -> anyhow::Result<TenantReport> {
        let mut form = vec![(if self.regex { "regex" } else { "query" }, self.pattern.clone())];
        form.extend(self.whose.tenant.iter().map(|tenant| ("tenant", tenant.clone())));
        form.extend(reason.map(|reason| ("reason", reason.clone())));
        api.admin_post(&format!("{BLOCKED_QUERIES}/{action}"), &form).await
    }
}

pub(crate) const TENANTS: &str = "/api/v1/admin/tenants";
pub(crate) const BLOCKED_QUERIES: &str = "/api/v1/admin/blocked_queries";
const INGEST: &str = "/api/v1/admin/ingest";

/// Runs a command.
pub(crate) async fn run(api: &ApiClient, command: &TenantCommand, output: Output) -> anyhow::Result<Exit> {
    let pairs = |key: &'static str, settings: &[String]| -> Vec<(&str, String)> {
        settings.iter().map(|setting| (key, setting.clone())).collect()
    };
    let report = match command {
        TenantCommand::Create(args) => return lifecycle::create(api, args, output).await,
        TenantCommand::Usage(args) => return usage::show(api, args, output).await,
        TenantCommand::Rejections(args) => return rejections::show(api, args, output).await,
        TenantCommand::Suspend { name } => return lifecycle::suspend(api, name, true, output).await,
        TenantCommand::Resume { name } => return lifecycle::suspend(api, name, false, output).await,
        TenantCommand::Delete(args) => return lifecycle::delete(api, args).await,
        TenantCommand::Ingest { whose, file, reset, yes } => {
            let path = ingest_path(whose.tenant.as_deref())?;
            let in_force: String = match file {
                Some(file) => replace_ingest(api, &path, file, *yes)
                    .await
                    .with_context(|| file.display().to_string())?,
                None if *reset => expiry::post(api, &path, &[("reset", "true".to_owned())], *yes).await?,
                None => api.admin_report(&path, &[]).await?,
            };
            output.print(&in_force, |text| {
                if text.is_empty() { "# Nothing is set.\n".to_owned() } else { text.clone() }
            })?;
            return Ok(Exit::Success);
        }
        TenantCommand::BlockQuery { rule, reason } => {
            return print_blocked(&rule.change(api, "add", Some(reason)).await?, output);
        }
        TenantCommand::UnblockQuery(rule) => {
            return print_blocked(&rule.change(api, "remove", None).await?, output);
        }
        TenantCommand::RuleSources { name, add, remove } => {
            return rule_sources(api, name, &[pairs("add", add), pairs("remove", remove)].concat(), output)
                .await;
        }
        TenantCommand::Ls => return list(api, output).await,
        TenantCommand::Shards { name } => return shards(api, name, output).await,
        TenantCommand::Show { name } => settings_of(api, name.as_deref()).await?,
        TenantCommand::Set {
            settings,
            whose: TenantTarget { tenant: Some(name), .. },
            dry_run: true,
            ..
        } => {
            let current = settings_of(api, Some(name)).await?;
            let proposed = preview(api, Some(name), &pairs("set", settings)).await?;
            let compared = usage::compare(api, name, &current, &proposed).await?;
            let expiring: String = proposed.expiring.iter().map(|line| format!("{line}\n")).collect();
            output.print(&proposed, |_| compared + &expiring + &usage::describe_projection(&proposed))?;
            return Ok(Exit::Success);
        }
        TenantCommand::Set { settings, whose, yes, .. } => {
            expiry::post(api, &settings_path(whose.tenant.as_deref())?, &pairs("set", settings), *yes).await?
        }
        TenantCommand::Unset { settings, whose, yes } => {
            expiry::post(api, &settings_path(whose.tenant.as_deref())?, &pairs("unset", settings), *yes)
                .await?
        }
    };
    output.print(&report, |report| match command {
        TenantCommand::Set { settings, .. } | TenantCommand::Unset { settings, .. } => {
            describe_changed(report, settings) + &usage::describe_projection(report)
        }
        _ => describe_settings(report),
    })?;
    Ok(Exit::Success)
}

/// The table of the settings that `changes` name. One retention setting can change the others.
fn describe_changed(report: &TenantReport, changes: &[String]) -> String {
    let is_changed = |name: &str| {
        changes.iter().any(|change| {
            change.starts_with(name) || (change.starts_with(RETENTION) && name.contains(RETENTION))
        })
    };
    let settings = report.settings.iter().filter(|setting| is_changed(&setting.name));
    let rows =
        settings.map(|setting| vec![setting.name.clone(), shown_value(setting), setting.origin.clone()]);
    format_table(&["SETTING", "VALUE", "SOURCE"], &Vec::from_iter(rows))
}

/// The settings of a tenant, or the defaults for all tenants.
pub(crate) async fn settings_of(api: &ApiClient, tenant: Option<&str>) -> anyhow::Result<TenantReport> {
    if let Some(name) = tenant {
        return api.admin_report(&path_of(name)?, &[]).await;
    }
    let all: Vec<TenantReport> = api.admin_report(TENANTS, &[]).await?;
    all.into_iter()
        .find(|report| report.tenant.is_none())
        .context("the node did not return the default tenant settings")
}

/// The settings that a tenant, or the defaults, would have after a change.
pub(crate) async fn preview(
    api: &ApiClient,
    tenant: Option<&str>,
    form: &[(&str, String)],
) -> anyhow::Result<TenantReport> {
    api.admin_post(&settings_path(tenant)?, &[form, &[("dry_run", "true".to_owned())]].concat()).await
}

async fn replace_ingest(
    api: &ApiClient,
    path: &str,
    file: &Path,
    is_confirmed: bool,
) -> anyhow::Result<String> {
    let text = crate::read(file)?;
    // Otherwise a failed command that was to write the file would remove all rules.
    ensure!(!text.trim().is_empty(), "the file is empty: to remove the ingest settings, pass --reset");
    expiry::post(api, path, &[("text", text)], is_confirmed).await
}

/// The path of the ingest settings of a tenant, or of the default ones.
pub(crate) fn ingest_path(tenant: Option<&str>) -> anyhow::Result<String> {
    Ok(match tenant {
        Some(name) => format!("{INGEST}/{}", TenantId::new(name)?),
        None => INGEST.to_owned(),
    })
}

/// The path of the settings of a tenant, or of the defaults.
pub(crate) fn settings_path(tenant: Option<&str>) -> Result<String, UsageError> {
    tenant.map_or_else(|| Ok(TENANTS.to_owned()), path_of)
}

fn path_of(name: &str) -> Result<String, UsageError> {
    let tenant = TenantId::new(name).map_err(|error| UsageError(error.to_string()))?;
    Ok(format!("{TENANTS}/{tenant}"))
}

pub(crate) fn rule_sources_path(tenant: &str) -> Result<String, UsageError> {
    Ok(format!("{}/rule_sources", path_of(tenant)?))
}

async fn rule_sources(
    api: &ApiClient,
    name: &str,
    changes: &[(&str, String)],
    output: Output,
) -> anyhow::Result<Exit> {
    let path = rule_sources_path(name)?;
    let sources: Vec<String> = if changes.is_empty() {
        api.admin_report(&path, &[]).await?
    } else {
        api.admin_post(&path, changes).await?
    };
    let others = if sources.is_empty() { "no other tenant".to_owned() } else { sources.join(", ") };
    output.print(&sources, |_| format!("The rules of {name} may query {others}.\n"))?;
    Ok(Exit::Success)
}

async fn list(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let reports: Vec<TenantReport> = api.admin_report(TENANTS, &[]).await?;
    output.print(&reports, |reports| describe_all(reports))?;
    Ok(Exit::Success)
}

fn describe_all(reports: &[TenantReport]) -> String {
    let text = |setting: &TenantSettingReport| format!("{}={}", setting.name, setting.value);
    let row = |report: &TenantReport| {
        let target = report.tenant.clone().unwrap_or_else(|| "(all)".to_owned());
        let set =
            report.settings.iter().filter(|setting| !["built in", RETENTION].contains(&&*setting.origin));
        vec![target, set.map(text).collect::<Vec<_>>().join(" ")]
    };
    format_table(&["TENANT", "SETTINGS"], &reports.iter().map(row).collect::<Vec<_>>())
}

fn shown_value(TenantSettingReport { value, effective, .. }: &TenantSettingReport) -> String {
    effective.as_ref().map_or_else(|| value.clone(), |effective| format!("{value} (in effect: {effective})"))
}

fn describe_settings(report: &TenantReport) -> String {
    let row = |setting: &TenantSettingReport| {
        let TenantSettingReport { name, origin, help, .. } = setting.clone();
        vec![name, shown_value(setting), origin, help]
    };
    let rows: Vec<Vec<String>> = report.settings.iter().map(row).collect();
    let blocked = if report.blocked_queries.is_empty() {
        String::new()
    } else {
        format!("\n{}", describe_blocked(report))
    };
    format_table(&["SETTING", "VALUE", "SOURCE", "DESCRIPTION"], &rows) + &blocked
}

fn describe_blocked(report: &TenantReport) -> String {
    let row = |rule: &BlockedQueryReport| {
        vec![
            rule.pattern.clone(),
            if rule.is_regex { "regex" } else { "exact" }.to_owned(),
            rule.reason.clone(),
        ]
    };
    format_table(
        &["BLOCKED QUERY", "MATCH", "REASON"],
        &report.blocked_queries.iter().map(row).collect::<Vec<_>>(),
    )
}

fn print_blocked(report: &TenantReport, output: Output) -> anyhow::Result<Exit> {
    output.print(report, |report| {
        if report.blocked_queries.is_empty() {
            "No query is blocked.\n".to_owned()
        } else {
            describe_blocked(report)
        }
    })?;
    Ok(Exit::Success)
}

async fn shards(api: &ApiClient, name: &str, output: Output) -> anyhow::Result<Exit> {
    let report: TenantShardsReport = api
        .report(&format!("{}/shards", path_of(name)?))
        .await
        .context("cannot read the shards of the tenant (the node needs --web.enable-admin-api)")?;
    output.print(&report, describe)?;
    Ok(Exit::Success)
}

fn describe(report: &TenantShardsReport) -> String {
    let of_all = |count: usize| {
        if count == usize::from(report.shards) {
            format!("all {count}")
        } else {
            format!("{count} of {}", report.shards)
        }
    };
    let written = report.placement.iter().filter(|shard| shard.written).count();
    let rows: Vec<Vec<String>> = report
        .placement
        .iter()
        .map(|shard| {
            let used = if shard.written { "writes, queries" } else { "queries" };
            vec![shard.shard.to_string(), used.to_owned(), shard.nodes.join(", ")]
        })
        .collect();
    let mut text = format!(
        "tenant {}: writes go to {} shards, queries read {}\n\n",
        report.tenant,
        of_all(written),
        of_all(report.placement.len())
    );
    text += &format_table(&["SHARD", "USED BY", "NODES"], &rows);
    text
}

#[cfg(test)]
mod tests {
    use saturn_proto::report::TenantShard;

    use super::*;

    #[test]
    fn settings_are_shown_with_their_origin() {
        let setting = |name: &str, value: &str, origin: &str| TenantSettingReport {
            name: name.into(),
            value: value.into(),
            origin: origin.into(),
            effective: None,
            help: "What it is.".into(),
        };
        let all = TenantReport {
            tenant: None,
            settings: vec![setting("retention", "15d", "all tenants")],
            blocked_queries: Vec::new(),
            expiring: Vec::new(),
            projected_disk: None,
        };
        let settings = vec![setting("retention", "30d", "tenant"), setting("shards", "8", "tenant")];
        let one = TenantReport {
            tenant: Some("demo".into()),
            settings,
            blocked_queries: Vec::new(),
            expiring: Vec::new(),
            projected_disk: None,
        };
        assert_eq!(
            describe_all(&[all, one.clone()]),
            "TENANT  SETTINGS\n(all)   retention=15d\ndemo    retention=30d shards=8\n"
        );
        assert_eq!(
            describe_settings(&one),
            "SETTING    VALUE  SOURCE  DESCRIPTION\n\
             retention  30d    tenant  What it is.\n\
             shards     8      tenant  What it is.\n"
        );
    }

    #[test]
    fn table_distinguishes_write_shards_from_query_shards() {
        let shard =
            |shard, written| TenantShard { shard, written, epoch: 1, nodes: vec!["n1".into(), "n2".into()] };
        let report = TenantShardsReport {
            tenant: "demo".into(),
            shards: 64,
            placement: vec![shard(3, true), shard(40, false)],
        };
        assert_eq!(
            describe(&report),
            "tenant demo: writes go to 1 of 64 shards, queries read 2 of 64\n\n\
             SHARD  USED BY          NODES\n\
             3      writes, queries  n1, n2\n\
             40     queries          n1, n2\n"
        );
    }
}
