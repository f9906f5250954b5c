//! `saturnctl region`: registers other regions, replicates tenants to them, and promotes a standby.

mod verification;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use reqwest::Method;
use saturn_model::{TenantId, format_duration};
use saturn_proto::region_report::{PromotionReport, RegionSettings, RegionsReport, ReplicationReport};

pub(crate) use self::verification::describe_verified;
use crate::api::ApiClient;
use crate::terminal::exit::{Exit, UsageError};
use crate::terminal::output::{Output, confirm, print_error, print_stderr};
use crate::terminal::table::format_table;
use crate::{read, read_password, time};

pub(crate) const STATUS: &str = "/api/v1/status/regions";

#[derive(Subcommand)]
pub(crate) enum RegionCommand {
    /// Register another region, or replace its settings. Each URL must respond.
    #[command(after_help = "\
Example:
  saturnctl region add us --url https://saturn.us.example.com --region-key-file us.key")]
    Add(AddArgs),
    /// List the other regions, and the replicated tenants with their lag.
    Ls,
    /// Remove a region. Queries across regions no longer include it.
    Remove {
        /// Name of the region.
        #[arg(value_name = "REGION")]
        name: String,
    },
    /// Start or stop replicating a tenant to a standby region. Run it in the tenant's primary region.
    #[command(after_help = "\
Examples:
  saturnctl region replicate payments --to us
  saturnctl region replicate payments --to us --as payments.eu
  saturnctl region replicate payments --stop")]
    Replicate {
        /// Name of the tenant.
        #[arg(value_name = "TENANT")]
        tenant: String,
        /// The standby region. Both regions must have registered each other.
        #[arg(long, value_name = "NAME", required_unless_present = "stop")]
        to: Option<String>,
        /// Name of the copy, if the standby region has its own tenant of this name.
        #[arg(long = "as", value_name = "NAME", conflicts_with = "stop")]
        copy: Option<String>,
        /// Whether the standby adopts the tenant's settings, API keys and agent configurations. Defaults to true for a new
        /// replication. Repeat the command to change it.
        #[arg(long, value_name = "WHEN", conflicts_with = "stop")]
        copy_settings: Option<bool>,
        /// Stop the replication. The standby keeps its read-only copy until you delete the tenant there.
        #[arg(long, conflicts_with = "to")]
        stop: bool,
    },
    /// Compare all samples of a replicated tenant in its two regions, and repair both copies. Run it in either region.
    Verify {
        /// Name of the tenant.
        #[arg(value_name = "TENANT")]
        tenant: String,
        /// Return at once. `saturnctl region ls` shows the result.
        #[arg(long)]
        no_wait: bool,
    },
    /// Make the standby of a tenant its primary. Run it in the standby region.
    #[command(after_help = "\
Example:
  saturnctl --address https://saturn.us.example.com region failover payments --force")]
    Failover(PromotionArgs),
    /// Make the home region of a tenant its primary again. Run it in the home region.
    Failback(PromotionArgs),
    /// Roll back a failover or failback that is in progress. Run it in the region that was to become the primary.
    Cancel {
        /// Name of the tenant.
        #[arg(value_name = "TENANT")]
        tenant: String,
    },
}

#[derive(Args)]
pub(crate) struct AddArgs {
    /// Name of the region, as in its --cluster.region.
    #[arg(value_name = "REGION")]
    name: String,
    /// Base URL of the region's load balancer, or of one of its nodes. Repeatable.
    #[arg(long, value_name = "URL", required = true)]
    url: Vec<String>,
    /// File with an API key of that region. Queries need the scope read; replication also needs write and rules.
    #[arg(long, value_name = "FILE")]
    region_key_file: Option<PathBuf>,
    /// PEM file with the CA certificate of that region, if the nodes' system does not trust it.
    #[arg(long, value_name = "FILE")]
    region_ca_file: Option<PathBuf>,
    /// PEM file with a client certificate and its private key, if that region requires one.
    #[arg(long, value_name = "FILE")]
    region_cert_file: Option<PathBuf>,
    /// How long a query waits for the region. Defaults to 30s.
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    timeout: Option<Duration>,
    /// Allow http:// URLs of other hosts, for a network that is already encrypted.
    #[arg(long)]
    allow_http: bool,
}

#[derive(Args)]
pub(crate) struct PromotionArgs {
    /// Name of the tenant.
    #[arg(value_name = "TENANT")]
    tenant: String,
    /// Check both regions and show the plan, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Required if there is no terminal.
    #[arg(long)]
    yes: bool,
    /// Promote even if the primary is unreachable, or if the replication fails or is far behind.
    #[arg(long)]
    force: bool,
}

/// Runs a command.
pub(crate) async fn run(api: &ApiClient, command: &RegionCommand, output: Output) -> anyhow::Result<Exit> {
    let report: RegionsReport = match command {
        RegionCommand::Ls => api.report(STATUS).await?,
        RegionCommand::Add(args) => {
            let pem =
                |file: &Option<PathBuf>| file.as_deref().map(read).transpose().map(Option::unwrap_or_default);
            let settings = RegionSettings {
                urls: args.url.clone(),
                key: args.region_key_file.as_deref().map(read_password).transpose()?.unwrap_or_default(),
                ca: pem(&args.region_ca_file)?,
                client_identity: pem(&args.region_cert_file)?,
                timeout_ms: args.timeout.map(|timeout| time::millis(timeout).unsigned_abs()),
                allows_http: args.allow_http,
            };
            change_region(api, Method::POST, &args.name, serde_json::to_string(&settings)?).await?
        }
        RegionCommand::Remove { name } => change_region(api, Method::DELETE, name, String::new()).await?,
        RegionCommand::Replicate { tenant, to: Some(to), copy, copy_settings, .. } => {
            let mut params = vec![("to", to.clone())];
            params.extend(copy.clone().map(|name| ("as", name)));
            params.extend(copy_settings.map(|is_on| ("copy_settings", is_on.to_string())));
            api.admin_post(&replication_path(tenant, "start")?, &params).await?
        }
        RegionCommand::Verify { tenant, no_wait } => {
            let started = api.admin_post(&replication_path(tenant, "verify")?, &[]).await?;
            if !no_wait {
                return verification::wait(api, STATUS, tenant, output).await;
            }
            started
        }
        RegionCommand::Replicate { tenant, .. } => {
            api.admin_post(&replication_path(tenant, "stop")?, &[]).await?
        }
        RegionCommand::Cancel { tenant } => api.admin_post(&replication_path(tenant, "cancel")?, &[]).await?,
        RegionCommand::Failover(args) => return promote(api, "failover", args, output).await,
        RegionCommand::Failback(args) => return promote(api, "failback", args, output).await,
    };
    output.print(&report, describe)?;
    Ok(Exit::Success)
}

async fn change_region(
    api: &ApiClient,
    method: Method,
    name: &str,
    body: String,
) -> anyhow::Result<RegionsReport> {
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || name.contains(['/', '?', '#', '%', '\\']) {
        return Err(UsageError(format!("invalid region name {name:?}")).into());
    }
    api.as_operator().request_plain((method, &format!("/api/v1/admin/regions/{name}")), None, body).await?;
    api.as_operator().report(STATUS).await
}

fn replication_path(tenant: &str, action: &str) -> Result<String, UsageError> {
    let tenant = TenantId::new(tenant).map_err(|error| UsageError(error.to_string()))?;
    Ok(format!("/api/v1/admin/replication/{tenant}/{action}"))
}

async fn promote(
    api: &ApiClient,
    action: &str,
    args: &PromotionArgs,
    output: Output,
) -> anyhow::Result<Exit> {
    let path = replication_path(&args.tenant, action)?;
    let plan: PromotionReport = api.admin_post(&path, &[("dry_run", "true".to_owned())]).await?;
    if args.dry_run {
        return output.print(&plan, describe_plan).map(|()| Exit::Success);
    }
    print_stderr(&describe_plan(&plan));
    if !plan.risks.is_empty() && !args.force {
        print_error("nothing was changed because of the risks listed above; pass --force to accept them");
        return Ok(Exit::Refused);
    }
    if !args.yes && !confirm(&format!("Make region {} the primary of tenant {}?", plan.region, args.tenant))?
    {
        return Ok(Exit::Refused);
    }
    let done: PromotionReport = api.admin_post(&path, &[("force", args.force.to_string())]).await?;
    output.print(&done, |done| {
        format!("Region {} is now the primary of tenant {}.\n", done.region, args.tenant)
    })?;
    Ok(Exit::Success)
}

/// The lag of a tenant's standby.
pub(crate) fn describe_lag(tenant: &ReplicationReport) -> String {
    let lag = format_duration(Duration::from_secs(tenant.lag_seconds.ceil() as u64));
    if tenant.is_first_copy { format!("first copy, running for {lag}") } else { lag }
}

fn describe_plan(PromotionReport { region, replication, risks }: &PromotionReport) -> String {
    let ReplicationReport { tenant, peer, .. } = replication;
    let risks: String = risks.iter().map(|risk| format!("Risk: {risk}.\n")).collect();
    let differences: String =
        replication.differences.iter().map(|note| format!("Difference: {note}.\n")).collect();
    format!(
        "Tenant {tenant}: the primary moves from region {peer} to region {region}.\nLag of the standby: {}.\n\
         Region {peer} becomes the standby once it is reachable, and then sends the samples that are missing here.\n{differences}{risks}",
        describe_lag(replication)
    )
}

fn describe_copy(tenant: &ReplicationReport) -> String {
    let mut lines = Vec::from_iter(
        tenant.peer_tenant.iter().map(|name| format!("Its name in region {} is {name}.", tenant.peer)),
    );
    lines
        .extend(tenant.verification.iter().map(|report| format!("Verified: {}.", describe_verified(report))));
    lines.extend(
        (!tenant.copies_settings)
            .then(|| "Settings, API keys and agent configurations are not copied.".to_owned()),
    );
    lines.extend(tenant.differences.iter().map(|note| format!("Difference: {note}.")));
    format!("\nTenant {}:\n  {}\n", tenant.tenant, lines.join("\n  "))
}

fn describe(report: &RegionsReport) -> String {
    let Some(name) = &report.name else {
        return "This cluster has no region name. Set --cluster.region on its nodes to use several regions.\n".to_owned();
    };
    let mut text = format!("This is region {name}.\n");
    let regions = report.regions.iter().map(|region| {
        let round_trip = region
            .round_trip_seconds
            .filter(|_| region.error.is_none())
            .map(|seconds| format!("{:.0}ms", seconds * 1e3));
        let [version, round_trip] =
            [region.version.clone(), round_trip].map(|cell| cell.unwrap_or_else(|| "-".into()));
        vec![
            region.name.clone(),
            region.urls.join(","),
            version,
            round_trip,
            region.error.clone().unwrap_or_else(|| "ok".into()),
        ]
    });
    let tenants = report.tenants.iter().map(|tenant| {
        let state = if tenant.is_returning { "sending its last samples" } else { "ok" };
        let state = tenant.problem.clone().unwrap_or_else(|| state.into());
        vec![tenant.tenant.clone(), tenant.role.clone(), tenant.peer.clone(), describe_lag(tenant), state]
    });
    for (header, rows) in [
        (["REGION", "URLS", "VERSION", "ROUND TRIP", "STATE"], regions.collect::<Vec<_>>()),
        (["TENANT", "ROLE HERE", "PEER", "LAG", "STATE"], tenants.collect()),
    ] {
        text.extend((!rows.is_empty()).then(|| format!("\n{}", format_table(&header, &rows))));
    }
    text.extend(report.tenants.iter().map(describe_copy));
    text.extend(report.problems.iter().map(|problem| format!("\nProblem: {problem}\n")));
    text
}
