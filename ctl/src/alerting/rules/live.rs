//! Commands for the rules of a running cluster: listing, reading, loading, deleting, history and restore.

use anyhow::{Context as _, ensure};
use clap::{ArgGroup, Args, Subcommand};
use reqwest::{Method, Url};
use saturn_ruler::rules::RuleGroup;
use saturn_ruler::slo::SLO_NAMESPACE;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use similar::TextDiff;

use super::files::{self, ALL_RULES, CheckedRuleFile, NamedGroup};
use super::{RuleFiles, load_warnings, other_writers, report_errors};
use crate::api::{ApiClient, TenantArg, parse_label};
use crate::terminal::exit::{Exit, UsageError, report_warnings};
use crate::terminal::output::{self, Output, print_stderr};
use crate::terminal::table::{format_table, pluralize};

#[derive(Subcommand)]
pub(crate) enum LiveCommand {
    /// List rules with their state, health and last error.
    Ls(TenantArg),
    /// Print rule groups as YAML: all groups, one namespace as a rule file, or one group.
    Get(GetArgs),
    /// Upload the groups in rule files. Each replaces the existing group with the same name.
    #[command(after_help = "\
Groups that the files no longer have are kept. `saturnctl apply --prune` deletes them.

Examples:
  saturnctl rules load alerts.yml --namespace web
  saturnctl rules load rules/ --external-label site=eu --shadow")]
    Load(LoadArgs),
    /// End shadow mode, so that rule groups record series and send alerts.
    #[command(after_help = "\
Stop the other system's rules first. Alerts keep their state, and those that fire are sent.

Example:
  saturnctl rules activate --all")]
    Activate(ModeArgs),
    /// Put rule groups into shadow mode: they are evaluated, but record no series and send no alerts.
    Shadow(ModeArgs),
    /// Delete a rule group, or all groups in a namespace.
    Delete(GroupArgs),
    /// Show the versions of a rule group with author, time and diff.
    History(GroupArgs),
    /// Restore an earlier version of a rule group.
    Restore(RestoreArgs),
}

#[derive(Args)]
pub(crate) struct GetArgs {
    /// Rule namespace, as shown by `saturnctl rules ls`.
    namespace: Option<String>,
    /// Name of the rule group.
    group: Option<String>,
    #[command(flatten)]
    source: ReadSource,
}

#[derive(Args)]
#[command(group = ArgGroup::new("groups").args(["namespace", "all"]).required(true))]
pub(crate) struct ModeArgs {
    /// Rule namespace, as shown by `saturnctl rules ls`.
    namespace: Option<String>,
    /// Name of the rule group. Defaults to all groups of the namespace.
    group: Option<String>,
    /// Change all groups of the tenant, except those of SLOs and aggregation rules, which have no shadow mode.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    tenant: TenantArg,
}

/// The tenant to read, and whether a quorum is required.
#[derive(Args)]
pub(crate) struct ReadSource {
    /// If the cluster has lost its quorum, read this node's copy. It may lack the latest changes.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    tenant: TenantArg,
}

impl ReadSource {
    /// Fetches the body at a path of the API.
    pub(crate) async fn get(&self, api: &ApiClient, path: &str) -> anyhow::Result<String> {
        let parameters = if self.partial { "?partial_response=true" } else { "" };
        api.request_plain((Method::GET, &format!("{path}{parameters}")), self.tenant.name(), String::new())
            .await
    }
}

/// Prints a YAML document as it is, or converted to JSON.
pub(crate) fn print_yaml(text: &str, output: Output) -> anyhow::Result<()> {
    match output {
        Output::Table | Output::Csv => output::print_file(text),
        Output::Json => output.print(&serde_saphyr::from_str::<serde_json::Value>(text)?, |_| String::new()),
    }
}

#[derive(Args)]
pub(crate) struct GroupArgs {
    /// Rule namespace, as shown by `saturnctl rules ls`.
    namespace: String,
    /// Name of the rule group.
    group: Option<String>,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct LoadArgs {
    #[command(flatten)]
    files: RuleFiles,
    /// Namespace for the groups. Defaults to each file's `namespace` key, NAMESPACE/NAME of a manifest, or else
    /// the file's name without the extension.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Set this label on all results, replacing their own value. See also --external-label. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    group: GroupArgs,
    /// Version to restore, as shown by `saturnctl rules history`.
    #[arg(long, value_name = "NUMBER")]
    version: u64,
}

/// One version of a stored document.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename = "Version")]
pub(crate) struct DocumentVersion {
    pub(crate) version: u64,
    pub(crate) time: String,
    pub(crate) by: String,
    pub(crate) text: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename = "Versions")]
struct VersionList {
    versions: Vec<DocumentVersion>,
}

/// The path of a namespace, or of a group in it.
pub(crate) fn path(namespace: &str, group: Option<&str>) -> anyhow::Result<String> {
    let mut url = Url::parse("http://host/config/v1/rules")?;
    let mut segments = url.path_segments_mut().ok().context("cannot build the request URL")?;
    segments.push(namespace).extend(group);
    drop(segments);
    Ok(url.path().to_owned())
}

/// Converts the API's listing of one namespace, whose first line is the name, to a rule file.
pub(super) fn as_rule_file(listing: &str) -> String {
    format!("groups:\n{}", listing.split_once('\n').map_or("", |(_, groups)| groups))
}

pub(crate) async fn run(api: &ApiClient, command: &LiveCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        LiveCommand::Ls(tenant) => list(api, tenant, output).await,
        LiveCommand::Get(GetArgs { namespace, group, source }) => {
            let path = match namespace {
                Some(namespace) => path(namespace, group.as_deref())?,
                None => ALL_RULES.to_owned(),
            };
            let text = source.get(api, &path).await?;
            let text = if namespace.is_some() && group.is_none() { as_rule_file(&text) } else { text };
            print_yaml(&text, output)?;
            Ok(Exit::Success)
        }
        LiveCommand::Load(args) => store(api, args, output).await,
        LiveCommand::Activate(args) => set_shadow(api, args, false, output).await,
        LiveCommand::Shadow(args) => set_shadow(api, args, true, output).await,
        LiveCommand::Delete(GroupArgs { namespace, group, tenant }) => {
            let path = path(namespace, group.as_deref())?;
            api.request_plain((Method::DELETE, &path), tenant.name(), String::new()).await?;
            let what =
                group.as_ref().map_or_else(|| namespace.clone(), |group| format!("{namespace}/{group}"));
            output::print_stderr(&format!("deleted {what}\n"));
            Ok(Exit::Success)
        }
        LiveCommand::History(args) => {
            let versions = versions(api, group_parameters(args)?, &args.tenant).await?;
            output.print(&versions, |versions| describe_changes(versions))?;
            Ok(Exit::Success)
        }
        LiveCommand::Restore(RestoreArgs { group, version }) => {
            let versions = versions(api, group_parameters(group)?, &group.tenant).await?;
            let text = content_of(versions, *version)?;
            api.request_plain((Method::POST, &path(&group.namespace, None)?), group.tenant.name(), text)
                .await?;
            output::print_stderr(&format!("restored version {version}\n"));
            Ok(Exit::Success)
        }
    }
}

fn group_parameters(args: &GroupArgs) -> Result<Vec<(&'static str, String)>, UsageError> {
    let group = args.group.clone().ok_or_else(|| UsageError("expected a namespace and a group".into()))?;
    Ok(vec![("namespace", args.namespace.clone()), ("group", group)])
}

/// Fetches all versions of a document, newest first.
pub(crate) async fn versions(
    api: &ApiClient,
    key: Vec<(&'static str, String)>,
    tenant: &TenantArg,
) -> anyhow::Result<Vec<DocumentVersion>> {
    let found: VersionList = api.report_with("/api/v1/alerting/versions", tenant.name(), &key).await?;
    Ok(found.versions)
}

/// The content of the version with this number.
pub(crate) fn content_of(versions: Vec<DocumentVersion>, wanted: u64) -> anyhow::Result<String> {
    let found = versions.into_iter().find(|version| version.version == wanted);
    found
        .and_then(|version| version.text)
        .with_context(|| format!("version {wanted} does not exist or records a deletion"))
}

/// Formats each version with its diff from the previous one.
pub(crate) fn describe_changes(versions: &[DocumentVersion]) -> String {
    let empty = String::new();
    let text = |version: Option<&DocumentVersion>| {
        version.and_then(|version| version.text.clone()).unwrap_or_default()
    };
    let describe = |(key, version): (usize, &DocumentVersion)| {
        let (old, new) = (text(versions.get(key + 1)), text(Some(version)));
        let diff = TextDiff::from_lines(&old, &new).unified_diff().context_radius(3).to_string();
        let what = if version.text.is_some() { &empty } else { &" (deleted)".to_owned() };
        format!("version {}, {}, {}{what}\n{diff}\n", version.version, version.time, version.by)
    };
    versions.iter().enumerate().map(describe).collect()
}

async fn list(api: &ApiClient, tenant: &TenantArg, output: Output) -> anyhow::Result<Exit> {
    let response = api.get("/api/v1/rules", tenant.name(), &[("exclude_alerts", "true".into())]).await?;
    output.print(&response.data, |data| {
        let groups = data["groups"].as_array().into_iter().flatten();
        let rows = groups.flat_map(|group| {
            let rules = group["rules"].as_array().into_iter().flatten();
            rules.map(move |rule| row(group, rule))
        });
        format_table(
            &["NAMESPACE", "GROUP", "RULE", "STATE", "HEALTH", "LAST ERROR"],
            &rows.collect::<Vec<_>>(),
        )
    })?;

    response.infos.iter().for_each(|info| print_stderr(&format!("warning: {info}\n")));
    Ok(report_warnings(&response.warnings))
}

fn row(group: &Value, rule: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let state = if rule["type"] == "recording" { "recording".into() } else { text(&rule["state"]) };
    let state = if group["shadow"] == true { format!("{state} (shadow)") } else { state };
    let (namespace, group) = (text(&group["file"]), text(&group["name"]));
    vec![namespace, group, text(&rule["name"]), state, text(&rule["health"]), text(&rule["lastError"])]
}

/// A group that was stored.
#[derive(Serialize)]
#[serde(rename = "Stored")]
struct StoredGroup {
    namespace: String,
    group: String,
    rules: usize,
    shadow: bool,
}

async fn store(api: &ApiClient, args: &LoadArgs, output: Output) -> anyhow::Result<Exit> {
    let mut files = args.files.load()?;
    if files.iter().any(|file| !file.mistakes.is_empty()) {
        output::print_stderr(&files.iter().map(super::describe).collect::<String>());
        return Ok(report_errors(&files));
    }
    if let Some(namespace) = &args.namespace {
        files.iter_mut().for_each(|file| file.set_namespace(namespace));
    }
    files::resolve_collisions(&mut files)?;
    let namespaces: Vec<String> = files.iter().flat_map(CheckedRuleFile::namespaces).collect();
    output::print_stderr(&files.iter().map(load_warnings).collect::<String>());

    let mut groups: Vec<NamedGroup> = files.into_iter().flat_map(|file| file.groups).collect();
    groups.retain(|named| !named.group.rules.is_empty());
    for NamedGroup { group, .. } in &mut groups {
        group.labels = args.label.iter().cloned().chain(group.labels.clone()).collect();
    }
    other_writers::warn(api, args.tenant.name(), &Vec::from_iter(groups.iter().map(|named| &named.group)))
        .await;

    let mut stored = Vec::new();
    for NamedGroup { namespace, group, .. } in &groups {
        stored.push(store_group(api, &args.tenant, namespace, group).await?);
    }

    // The credentials may allow changing rules, but not reading them.
    for (namespace, group) in files::stored_groups(api, args.tenant.name()).await.unwrap_or_default() {
        let is_loaded = stored.iter().any(|one| one.namespace == namespace && one.group == group.name);
        if !is_loaded && namespaces.contains(&namespace) {
            output::print_stderr(&format!(
                "warning: the group {0:?} is not in the files, and still runs. To delete it, run: saturnctl rules \
                 delete {namespace:?} {0:?}\n",
                group.name
            ));
        }
    }
    output.print(&stored[..], describe_stored)?;
    Ok(Exit::Success)
}

async fn store_group(
    api: &ApiClient,
    tenant: &TenantArg,
    namespace: &str,
    group: &RuleGroup,
) -> anyhow::Result<StoredGroup> {
    api.request_plain((Method::POST, &path(namespace, None)?), tenant.name(), group.to_yaml()).await?;
    Ok(StoredGroup {
        namespace: namespace.to_owned(),
        group: group.name.clone(),
        rules: group.rules.len(),
        shadow: group.is_shadow,
    })
}

fn describe_stored(stored: &[StoredGroup]) -> String {
    let line = |one: &StoredGroup| {
        let mode = if one.shadow { " in shadow mode" } else { "" };
        format!("{}/{}: {}{mode}\n", one.namespace, one.group, pluralize(one.rules, "rule"))
    };
    stored.iter().map(line).collect()
}

async fn set_shadow(
    api: &ApiClient,
    args: &ModeArgs,
    is_shadow: bool,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut groups = files::stored_groups(api, args.tenant.name()).await?;
    groups.retain(|(namespace, group)| {
        args.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
            && args.group.as_ref().is_none_or(|wanted| *wanted == group.name)
    });
    ensure!(!groups.is_empty(), "no rule group found: check the tenant and names with `saturnctl rules ls`");

    let selected = groups.len();
    groups.retain(|(_, group)| group.is_shadow != is_shadow);
    for (_, group) in &mut groups {
        group.is_shadow = is_shadow;
    }
    other_writers::warn(api, args.tenant.name(), &Vec::from_iter(groups.iter().map(|(_, group)| group)))
        .await;

    let mut stored = Vec::new();
    for (namespace, group) in &groups {
        stored.push(store_group(api, &args.tenant, namespace, group).await?);
    }
    output.print(&stored[..], |stored| {
        let changed = pluralize(stored.len(), "group");
        format!("{}{changed} changed, {} unchanged\n", describe_stored(stored), selected - stored.len())
    })?;
    if is_shadow && args.all {
        check_no_slos(api, &args.tenant).await?;
    }
    Ok(Exit::Success)
}

/// Fails if the tenant has SLOs, which would go on sending alerts after all its rules seem to be in shadow mode.
async fn check_no_slos(api: &ApiClient, tenant: &TenantArg) -> anyhow::Result<()> {
    let parameters = [("file[]", SLO_NAMESPACE.to_owned()), ("exclude_alerts", "true".to_owned())];
    let rules = api.get("/api/v1/rules", tenant.name(), &parameters).await?.data;
    let groups = rules["groups"].as_array().into_iter().flatten();
    let slos = Vec::from_iter(groups.filter_map(|group| group["name"].as_str()));
    ensure!(
        slos.is_empty(),
        "SLOs have no shadow mode, so these still record series and send alerts until `saturnctl slo delete`: {}",
        slos.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_in_paths() {
        assert_eq!(path("a/b c", Some("x%2Fy")).expect("valid"), "/config/v1/rules/a%2Fb%20c/x%252Fy");
    }

    #[test]
    fn a_version_shows_what_it_changed() {
        let version = |version: u64, text: Option<&str>| DocumentVersion {
            version,
            time: "2026-01-01T00:00:00Z".into(),
            by: "ann".into(),
            text: text.map(str::to_owned),
        };
        let text =
            describe_changes(&[version(3, None), version(2, Some("a\nc\n")), version(1, Some("a\nb\n"))]);
        assert!(text.starts_with("version 3, 2026-01-01T00:00:00Z, ann (deleted)\n"), "{text}");
        assert!(
            text.contains("version 2, 2026-01-01T00:00:00Z, ann\n@@ -1,2 +1,2 @@\n a\n-b\n+c\n"),
            "{text}"
        );
    }
}
