//! The controller of a release. It repeats each of its tasks until the pod is stopped, and is ready once the
//! declarations are applied and all pods are up to date.

mod alertmanager_spec;
mod alertmanager_sync;
mod events;
mod object_sync;
mod restart_plan;
mod restarts;
mod scale_down;
mod status;
mod volumes;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use anyhow::ensure;
use saturn_formats::fleet::FleetReport;
use saturn_formats::kubernetes::Warnings;
use tokio::signal::unix::{SignalKind, signal};

use super::client::KubernetesClient;
use super::release::{Release, RuleSync};
use super::scaling::Progress;
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::apply::inventory::Inventory;
use crate::apply::plan::{Plan, PlanOptions};
use crate::apply::pruning::Prune;
use crate::terminal::output::print_stderr;
use crate::{agents, documents, tenant};
use alertmanager_sync::AlertmanagerSyncer;
use object_sync::{Kind, Syncer};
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
    let mut applied = None;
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
    let sync = async |kind: Kind, settings: &Option<RuleSync>| {
        let Some(settings) = settings else { return };
        let mut syncer = Syncer::new(kind, settings, release.tenant_per_namespace.as_ref());
        let inventory = release.inventory(kind.task());
        status.repeat(kind.task(), LONG_PAUSE, async || syncer.sync(&connect()?, &inventory).await).await;
    };
    let syncing = async {
        tokio::join!(sync(Kind::Rules, &release.rule_sync), sync(Kind::Dashboards, &release.dashboard_sync))
    };
    let routing = async {
        let Some(settings) = &release.alertmanager_sync else { return };
        let mut syncer = AlertmanagerSyncer {
            settings,
            per_namespace: release.tenant_per_namespace.as_ref(),
            is_enabled: release.uses_alertmanager_configs,
            warnings: Warnings::default(),
        };
        let inventory = release.inventory("alertmanager");
        status.repeat("alertmanager", LONG_PAUSE, async || syncer.sync(&connect()?, &inventory).await).await;
    };
    let retiring = async {
        let Some(tenant) = &release.agent_tenant else { return };
        status
            .repeat("hosts", LONG_PAUSE, async || retire_removed_hosts(&connect()?, release, tenant).await)
            .await;
    };

    tokio::select! {
        _ = async { tokio::join!(restarting, applying, scaling, expanding, syncing, routing, retiring) } => Ok(()),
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
        let api = connect()?;
        allow_rule_sources(&api, release).await?;

        let declared = Declared::read(&input)?;
        for what in &declared.skipped {
            print_stderr(&format!("skipped {what}\n"));
        }
        let rejections = apply(&api, &declared, &release.inventory("values"), prune).await?;
        ensure!(rejections.is_empty(), "{}", rejections.join("; "));
        *applied = Some(hasher.finish());
    }
    Ok(())
}

/// Lets the rules of the agents' tenant query those of the namespaces, and withdraws that for an earlier prefix.
async fn allow_rule_sources(api: &ApiClient, release: &Release) -> anyhow::Result<()> {
    let name = release.inventory("rule-sources");
    let inventory = Inventory(api, &name);
    let change = async |action: &str, entry: &str| {
        let (tenant, pattern) = entry.split_once(' ').unwrap_or_default();
        let path = tenant::rule_sources_path(tenant)?;
        api.admin_post::<Vec<String>>(&path, &[(action, pattern.to_owned())]).await
    };

    let wanted = release.agent_tenant.as_ref().zip(release.tenant_per_namespace.as_ref());
    let wanted = wanted.map(|(tenant, own)| format!("{tenant} {}", own.pattern()));
    for entry in inventory.entries().await?.into_iter().filter(|entry| Some(entry) != wanted.as_ref()) {
        change("remove", &entry).await?;
        inventory.remove([entry]).await?;
    }
    if let Some(entry) = wanted {
        inventory.add([entry.clone()]).await?;
        change("add", &entry).await?;
    }
    Ok(())
}

/// Returns the errors of the objects that the cluster has rejected.
async fn apply(
    api: &ApiClient,
    declared: &Declared,
    name: &str,
    prune: Prune,
) -> anyhow::Result<Vec<String>> {
    let plan = Plan::new(
        api,
        declared,
        &PlanOptions { name, prune, takes_over: true, may_lower_replication: false },
    )
    .await?;
    let warnings = plan.warnings.iter().chain(&plan.kept_replication);
    warnings.for_each(|warning| print_stderr(&format!("warning: {warning}\n")));
    plan.execute(api, |change| print_stderr(&format!("{change}\n"))).await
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
