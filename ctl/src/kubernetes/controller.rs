//! The controller of a release. It repeats each of its tasks until the pod is stopped, and is ready once the
//! declarations are applied and all pods are up to date.

mod restart_plan;
mod restarts;
mod rule_sync;
mod scale_down;
mod status;
mod volumes;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use anyhow::ensure;
use saturn_formats::fleet::FleetReport;
use tokio::signal::unix::{SignalKind, signal};

use super::client::KubernetesClient;
use super::release::Release;
use super::scaling::Progress;
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::apply::inventory::Inventory;
use crate::apply::plan::{Plan, PlanOptions};
use crate::apply::pruning::Prune;
use crate::terminal::output::print_stderr;
use crate::{agents, documents};
use restarts::Restarts;
use status::{APPLY, Status};

/// The pause of the tasks that an upgrade waits for, and of the others.
const SHORT_PAUSE: Duration = Duration::from_secs(3);
const LONG_PAUSE: Duration = Duration::from_secs(15);

/// `connect` reads the credentials again, because the cluster secret and the certificates can be rotated.
pub(super) async fn run(
    connect: &dyn Fn() -> anyhow::Result<ApiClient>,
    release: &Release,
) -> anyhow::Result<()> {
    let (status, mut stop) = (Status::default(), signal(SignalKind::terminate())?);
    let (mut applied, mut synced) = (None, None);
    let applying =
        status.repeat(APPLY, SHORT_PAUSE, async || apply_declarations(connect, release, &mut applied).await);
    let restarting = async {
        let Some(settings) = &release.restarts else { return };
        let mut restarts = Restarts::new(release, settings, &status);
        status.repeat("restarts", SHORT_PAUSE, async || restarts.reconcile(connect()).await).await;
    };
    let scaling = async {
        let mut progress = Progress::default();
        let scale = async || scale_down::reconcile(&connect()?, release, &mut progress).await;
        status.repeat("scaling", LONG_PAUSE / 3, scale).await;
    };
    let expanding = async {
        if release.manages_pods {
            status.repeat("volumes", LONG_PAUSE, async || volumes::expand(release).await).await;
        }
    };
    let syncing = async {
        let Some(settings) = &release.rule_sync else { return };
        let name = release.inventory("rules");
        let sync = async || rule_sync::sync(&connect()?, (settings, &name), &mut synced).await;
        status.repeat("rules", LONG_PAUSE, sync).await;
    };
    let retiring = async {
        let Some(tenant) = &release.agent_tenant else { return };
        status
            .repeat("hosts", LONG_PAUSE, async || retire_removed_hosts(&connect()?, release, tenant).await)
            .await;
    };

    tokio::select! {
        _ = async { tokio::join!(restarting, applying, scaling, expanding, syncing, retiring) } => Ok(()),
        error = status.serve() => Err(error),
        _ = stop.recv() => Ok(()),
    }
}

/// Applies the declarations unless they have the hash `applied`. So a change that an operator makes by hand lasts
/// until the next upgrade or restart.
async fn apply_declarations(
    connect: &dyn Fn() -> anyhow::Result<ApiClient>,
    release: &Release,
    applied: &mut Option<u64>,
) -> anyhow::Result<()> {
    let input = documents::read_input(std::slice::from_ref(&release.declarations))?;
    let mut hasher = DefaultHasher::new();
    input.files.iter().for_each(|file| (&file.path, &file.bytes).hash(&mut hasher));
    for entry in glob::glob(&format!("{}/keys/*", release.declarations.display()))?.flatten() {
        (std::fs::read(&entry).ok(), entry).hash(&mut hasher);
    }
    if *applied != Some(hasher.finish()) {
        let prune = if release.prune { Prune::All } else { Prune::Nothing };
        apply(&connect()?, &Declared::read(&input)?, &release.inventory("values"), prune).await?;
        *applied = Some(hasher.finish());
    }
    Ok(())
}

async fn apply(api: &ApiClient, declared: &Declared, name: &str, prune: Prune) -> anyhow::Result<()> {
    let plan = Plan::new(
        api,
        declared,
        &PlanOptions { name, prune, takes_over: true, may_lower_replication: false },
    )
    .await?;
    let warnings = plan.warnings.iter().map(String::as_str).chain(plan.shorter_retention.lines());
    warnings.for_each(|warning| print_stderr(&format!("warning: {warning}\n")));
    let rejections = plan.execute(api, |change| print_stderr(&format!("{change}\n"))).await?;
    ensure!(rejections.is_empty(), "{}", rejections.join("; "));
    Ok(())
}

/// Retires the agents of Kubernetes nodes that were removed, so that they do not alert as silent. The tenant may
/// have agents elsewhere too, so an inventory remembers which hosts were nodes.
async fn retire_removed_hosts(api: &ApiClient, release: &Release, tenant: &str) -> anyhow::Result<()> {
    let nodes = KubernetesClient::new()?.nodes("").await?;
    let nodes: BTreeSet<String> =
        nodes.iter().filter_map(|node| Some(node["name"].as_str()?.to_owned())).collect();
    let name = release.inventory("hosts");
    let inventory = Inventory(api, &name);
    let known = inventory.entries().await?;
    inventory.add(nodes.difference(&known).cloned()).await?;
    for host in known.difference(&nodes) {
        let report: FleetReport =
            api.report_with("/api/v1/agents", Some(tenant), &[("label", format!("instance={host}"))]).await?;
        match report.agents.first() {
            // Its next heartbeat would register it again.
            Some(agent) if !agent.is_silent => continue,
            Some(_) => {
                agents::retire(api, Some(tenant), host).await?;
                print_stderr(&format!("retired the agent of the removed node {host}\n"));
            }
            None => {}
        }
        inventory.remove([host.clone()]).await?;
    }
    Ok(())
}
