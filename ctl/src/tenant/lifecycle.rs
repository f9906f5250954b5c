//! The tenant lifecycle commands: `saturnctl tenant create`, `suspend`, `resume` and `delete`.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use clap::Args;
use saturn_proto::report::{KeyReport, NewKeyReport, TenantReport};
use serde_json::Value;

use super::{TENANTS, expiry, path_of};
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, confirm, print_stderr};
use crate::terminal::table::pluralize;

const KEYS: &str = "/api/v1/admin/keys";

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// Name of the new tenant.
    #[arg(value_name = "TENANT")]
    name: String,
    /// Settings that override the defaults, such as series_max=200000.
    #[arg(value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Do not ask for confirmation if samples that the tenant has already written would expire.
    #[arg(long)]
    yes: bool,
}

#[derive(Args)]
pub(crate) struct DeleteArgs {
    /// Name of the tenant.
    #[arg(value_name = "TENANT")]
    name: String,
    /// Do not ask for confirmation. Required if there is no terminal.
    #[arg(long)]
    yes: bool,
    /// Show what would be deleted, and delete nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Creates a tenant and an API key for it, and prints how to use them.
pub(super) async fn create(api: &ApiClient, args: &CreateArgs, output: Output) -> anyhow::Result<Exit> {
    let name = &args.name;
    let path = path_of(name)?;
    let known: Vec<TenantReport> = api.admin_report(TENANTS, &[]).await?;
    let is_known = known.iter().any(|known| known.tenant.as_ref() == Some(name));
    ensure!(!is_known, "tenant {name} already exists: see `saturnctl tenant show {name}`");
    // A tenant only appears in lists if it has a setting of its own.
    let mut form = vec![("set", "suspended=no".to_owned())];
    form.extend(args.settings.iter().map(|setting| ("set", setting.clone())));
    let _: TenantReport = expiry::post(api, &path, &form, args.yes).await?;
    let mut form = vec![("name", format!("tenant {name}")), ("tenant", name.clone())];
    form.extend(["write", "read", "rules"].map(|scope| ("scope", scope.to_owned())));
    let new: NewKeyReport = api.admin_post(KEYS, &form).await?;
    output.print(&new, |new| format!("{}\n", new.key))?;
    print_stderr(&format!(
        "Tenant {name} can write, query and manage rules with this key (id {id}). Save it now: it is shown \
         only once.\n\n\
         In prometheus.yml:\n\
         remote_write:\n\
         \x20 - url: {address}/api/v1/write\n\
         \x20   authorization:\n\
         \x20     credentials: <the key>\n",
        id = new.id,
        address = api.address(),
    ));
    Ok(Exit::Success)
}

/// Suspends a tenant, so that its requests are rejected, or resumes it.
pub(super) async fn suspend(
    api: &ApiClient,
    name: &str,
    is_suspended: bool,
    output: Output,
) -> anyhow::Result<Exit> {
    let setting = if is_suspended { "suspended=yes" } else { "suspended=no" };
    let report: TenantReport = api.admin_post(&path_of(name)?, &[("set", setting.to_owned())]).await?;
    output.print(&report, |_| {
        if is_suspended {
            format!(
                "{name} is suspended: its writes and queries are rejected and its rules are stopped. Its \
                 samples are kept.\n\
                 To resume it, run: saturnctl tenant resume {name}\n"
            )
        } else {
            format!("{name} can write and query again\n")
        }
    })?;
    Ok(Exit::Success)
}

/// The resources of a tenant that a deletion removes, besides its samples.
struct TenantResources {
    series: u64,
    /// The rule namespaces.
    namespaces: BTreeSet<String>,
    /// The API keys that are only for this tenant. Other keys only lose the tenant.
    keys: Vec<KeyReport>,
}

impl TenantResources {
    async fn find(operator: &ApiClient, name: &str) -> anyhow::Result<Self> {
        let counted: Value = operator.report_with("/api/v1/status/tsdb", Some(name), &[]).await?;
        let rules: Value =
            operator.report_with("/api/v1/rules", Some(name), &[("exclude_alerts", "true".into())]).await?;
        let groups = rules["groups"].as_array().into_iter().flatten();
        let mut keys: Vec<KeyReport> = operator.admin_report(KEYS, &[]).await?;
        keys.retain(|key| key.tenants.as_ref().is_some_and(|tenants| *tenants == [name]));
        Ok(Self {
            series: counted["headStats"]["numSeries"].as_u64().unwrap_or(0),
            namespaces: groups.filter_map(|group| Some(group["file"].as_str()?.to_owned())).collect(),
            keys,
        })
    }
}

/// Deletes all data of a tenant. The tenant stays suspended, so that clients that keep writing do not
/// recreate it.
pub(super) async fn delete(api: &ApiClient, args: &DeleteArgs) -> anyhow::Result<Exit> {
    let (name, path, operator) = (&args.name, path_of(&args.name)?, api.as_operator());
    let path = format!("{path}/delete");
    let checked = api.admin_post::<TenantReport>(&path, &[("dry_run", "true".to_owned())]).await;
    // Without the admin API, a dry run still shows what the tenant has.
    if !args.dry_run {
        checked.context(
            "nothing was deleted (the node needs --web.enable-admin-api, and all shards a quorum)",
        )?;
    }
    let TenantResources { series, namespaces, keys } = TenantResources::find(&operator, name).await?;
    print_stderr(&format!(
        "tenant {name}: all samples ({series} active series), {}, {}, and all its dashboards, alerts, \
         silences, agents and settings\n",
        pluralize(namespaces.len(), "rule namespace"),
        pluralize(keys.len(), "API key"),
    ));
    if args.dry_run {
        return Ok(Exit::Success);
    }
    if !args.yes && !confirm("Permanently delete this data?")? {
        return Ok(Exit::Refused);
    }
    let _: TenantReport = api.admin_post(&path, &[]).await?;
    print_stderr(&format!(
        "Deleted all data of {name}. The tenant stays suspended until you run: saturnctl tenant resume \
         {name}\n"
    ));
    Ok(Exit::Success)
}
