//! The hook before an install, upgrade or rollback. If it fails, Helm changes nothing.

use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use saturn_proto::report::RingReport;
use serde_json::{Value, json};

use super::claims::{self, Claim, bytes};
use super::client::KubernetesClient;
use super::release::{GeneratedSecret, Release};
use super::rolling_update;
use super::scaling::{self, DRAINING_ANNOTATION, Progress};
use super::workload::{Workload, text};
use crate::access::key;
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::cluster::ring;
use crate::documents;
use crate::terminal::output::print_stderr;

/// The client is an error if the cluster secret or the certificate does not exist yet.
pub(super) async fn run(api: anyhow::Result<ApiClient>, release: &Release) -> anyhow::Result<()> {
    for (value, command) in &release.checks {
        let (program, arguments) = command.split_first().context("a check has no command")?;
        let mut check = Command::new(program);
        for name in release.hidden_variables.get(value).into_iter().flatten() {
            check.env_remove(name);
        }
        let status = check.args(arguments).status().with_context(|| format!("cannot run {program}"))?;
        ensure!(status.success(), "the value {value} is invalid");
    }
    Declared::read(&documents::read_input(std::slice::from_ref(&release.declarations))?)?;

    let kubernetes = KubernetesClient::new()?;
    let workload = Workload::read(&kubernetes, release).await?;
    let mut is_resized = false;
    if let Some(set) = &workload.stateful_set {
        is_resized =
            check_storage(&kubernetes, release, &set["spec"]["volumeClaimTemplates"][0]["spec"]).await?;
        take_over_drains(&kubernetes, release, set).await?;
    }

    let claims = Claim::list_all(&kubernetes, release).await?;
    let is_running = workload.stateful_set.is_some() || !workload.pods.is_empty();
    let is_drained = is_running && prepare_cluster(api, release, &workload).await?;
    if workload.stateful_set.is_none() && !is_drained {
        check_retained_volumes(release, &claims)?;
    }
    claims::mark_drained(&kubernetes, release, &claims, is_drained).await?;

    create_secrets(&kubernetes, release).await?;
    if is_resized {
        let advice =
            "cannot replace the StatefulSet for the new storage.size. Its pods keep running: upgrade again";
        delete_stateful_set(&kubernetes, release).await.context(advice)?;
    }
    Ok(())
}

/// An install continues the cluster on the volumes of an earlier release, whose shards need all their nodes.
fn check_retained_volumes(release: &Release, claims: &[Claim]) -> anyhow::Result<()> {
    let needed = claims::replicas_needed(claims);
    ensure!(
        needed <= release.replicas || release.drained,
        "replicas is {}, but an earlier release has left the volumes of {needed} nodes: install with \
         replicas={needed}, and reduce it afterwards. If the other nodes were drained, delete their claims, or set \
         drained=true",
        release.replicas
    );
    Ok(())
}

async fn create_secrets(kubernetes: &KubernetesClient, release: &Release) -> anyhow::Result<()> {
    for (name, secret) in &release.secrets {
        let path = release.path("secrets");
        if kubernetes.create(&path, &generate(release, name, secret)?).await? {
            print_stderr(&format!("created the Secret {name}\n"));
        } else {
            let patch = json!({"metadata": {"annotations": keep_annotations()}});
            kubernetes.patch(&format!("{path}/{name}"), &patch).await?;
        }
    }
    Ok(())
}

/// The Secrets have the labels of the release, but are not among its manifests. Argo CD would delete them.
fn keep_annotations() -> Value {
    json!({
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
    })
}

fn generate(release: &Release, name: &str, secret: &GeneratedSecret) -> anyhow::Result<Value> {
    let value = if secret.is_api_key { key::generate()?.1 } else { key::random_hex::<32>()? };
    let entries: serde_json::Map<_, _> =
        secret.entries.iter().map(|entry| (entry.clone(), json!(value))).collect();
    let metadata = json!({"name": name, "labels": release.labels, "annotations": keep_annotations()});
    Ok(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries}))
}

/// Returns whether the size changes. Kubernetes would reject a change of the template for claims, after Helm has changed
/// other objects.
async fn check_storage(
    kubernetes: &KubernetesClient,
    release: &Release,
    template: &Value,
) -> anyhow::Result<bool> {
    let size = text(&template["resources"]["requests"]["storage"]);
    let class = text(&template["storageClassName"]);
    let is_resized =
        bytes(&size).zip(bytes(&release.storage_size)).is_some_and(|(old, new)| (old - new).abs() >= 1.0);
    let by_hand = format!(
        "run `kubectl delete statefulset {} --cascade=orphan`, which keeps the pods running, and upgrade again",
        release.name
    );

    ensure!(
        class == release.storage_class,
        "storage.class cannot change from {class:?} while the StatefulSet exists. To use it for new volumes, {by_hand}"
    );
    if !is_resized {
        return Ok(false);
    }

    // Helm finds the size only if it has access to the cluster while it renders the chart.
    ensure!(
        !release.keeps_volume_sizes,
        "the nodes have volumes of {size}: set storage.size to that or more"
    );
    ensure!(
        release.manages_pods,
        "storage.size cannot change from {size:?} unless controller.managePods is set. Otherwise change the claims, \
         {by_hand}"
    );
    for claim in Claim::list(kubernetes, release).await?.iter().filter(|claim| claim.is_too_small(release)) {
        claim.expand(kubernetes, release, "?dryRun=All").await.with_context(|| {
            format!(
                "storage.size: {} cannot be expanded. To use the size only for new volumes, {by_hand}",
                claim.name
            )
        })?;
    }
    Ok(true)
}

/// Stops the controller from draining nodes for an earlier release.
async fn take_over_drains(
    kubernetes: &KubernetesClient,
    release: &Release,
    set: &Value,
) -> anyhow::Result<()> {
    if set["metadata"]["annotations"][DRAINING_ANNOTATION].is_null() {
        return Ok(());
    }
    let patch = json!({"metadata": {"annotations": {DRAINING_ANNOTATION: null}}});
    kubernetes.patch(&release.stateful_set_path(), &patch).await
}

/// Lets Helm create the StatefulSet again. The pods and their claims stay, and the new one adopts them.
async fn delete_stateful_set(kubernetes: &KubernetesClient, release: &Release) -> anyhow::Result<()> {
    let path = release.stateful_set_path();
    kubernetes.delete(&path, &json!({"propagationPolicy": "Orphan"})).await?;

    let mut progress = Progress::default();
    while kubernetes.get(&path).await?.is_some() {
        progress.wait("the StatefulSet is being replaced for the new storage.size".to_owned()).await;
    }
    Ok(())
}

/// Returns whether the cluster has responded, and so needs none of the nodes that the release removes.
async fn prepare_cluster(
    api: anyhow::Result<ApiClient>,
    release: &Release,
    workload: &Workload,
) -> anyhow::Result<bool> {
    let replicas = workload.replicas(release);
    let connect = async {
        let api = workload.client(&api?);
        anyhow::Ok((api.report::<RingReport>(ring::STATUS).await?, api))
    };
    let (ring, api) = match connect.await {
        Ok(connected) => connected,
        Err(error) if release.replicas < replicas && !release.drained => bail!(
            "cannot reduce replicas from {replicas} to {}, because the nodes cannot be drained: {error:#}. If they \
             hold no shards, set drained=true",
            release.replicas
        ),
        // An upgrade may be what repairs the cluster.
        Err(error) => {
            print_stderr(&format!("warning: continuing without checking the cluster: {error:#}\n"));
            return Ok(false);
        }
    };
    ensure!(
        ring.cluster.is_none() || ring.initial_shards() == release.shards,
        "shards is {}, but the cluster was formed with {}: keep that value, and add shards with `saturnctl ring shards`",
        release.shards,
        ring.initial_shards()
    );

    scaling::drain_surplus(&api, release, &ring)
        .await
        .with_context(|| format!("cannot scale to {} replicas", release.replicas))?;

    let is_unchanged = workload.stateful_set.as_ref().is_some_and(|set| release.has_template(set));
    if release.is_rolled_by_kubernetes && !is_unchanged {
        rolling_update::wait_until_safe(&api, release).await?;
    }
    Ok(true)
}
