//! Completes the removal of nodes.
//!
//! Kubernetes deletes pods as soon as `replicas` is lowered, so the hook holds up Helm until they are drained. If it did
//! not run, the controller brings the pods back, drains them, and removes them again.

use saturn_proto::report::{MemberReport, RingReport};
use serde_json::{Value, json};

use crate::api::ApiClient;
use crate::cluster::ring;
use crate::kubernetes::client::{FIELD_MANAGER, KubernetesClient};
use crate::kubernetes::release::Release;
use crate::kubernetes::scaling::{self, DRAINING_ANNOTATION, Progress};
use crate::kubernetes::workload::Workload;
use crate::terminal::output::print_stderr;

pub(super) async fn reconcile(
    api: &ApiClient,
    release: &Release,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    if !release.manages_pods {
        return scaling::forget_removed(api, release, &api.report(ring::STATUS).await?).await;
    }

    let kubernetes = KubernetesClient::new()?;
    let workload = Workload::read(&kubernetes, release).await?;
    let Some(set) = &workload.stateful_set else { return Ok(()) };
    disown(&kubernetes, release, set).await?;

    let api = workload.client(api);
    let ring: RingReport = api.report(ring::STATUS).await?;
    if set["metadata"]["annotations"][DRAINING_ANNOTATION] == release.replicas.to_string().as_str() {
        scaling::start_drains(&api, release, &ring).await?;
        return match scaling::obstacle(&api, release, &ring).await? {
            Some(reason) => {
                progress.report(reason);
                Ok(())
            }
            None => scale(&kubernetes, release, set, release.replicas).await,
        };
    }

    // Another number of replicas was set by hand, or by a release that this controller does not know yet.
    let is_scaled_down = workload.replicas(release) == release.replicas && !release.drained;
    let is_needed =
        |member: &&MemberReport| scaling::is_surplus(release, member) && scaling::shards_of(member) > 0;
    let last_needed =
        ring.members.iter().filter(is_needed).filter_map(|member| release.ordinal(&member.id)).max();
    match last_needed.filter(|_| is_scaled_down) {
        Some(ordinal) => scale(&kubernetes, release, set, ordinal + 1).await,
        None => scaling::forget_removed(&api, release, &ring).await,
    }
}

async fn scale(
    kubernetes: &KubernetesClient,
    release: &Release,
    set: &Value,
    replicas: usize,
) -> anyhow::Result<()> {
    let target = (replicas != release.replicas).then(|| release.replicas.to_string());
    let metadata = json!({
        "resourceVersion": set["metadata"]["resourceVersion"],
        "annotations": {DRAINING_ANNOTATION: target},
    });
    let patch = json!({"metadata": metadata, "spec": {"replicas": replicas}});
    kubernetes.patch(&release.stateful_set_path(), &patch).await?;

    print_stderr(&match target {
        Some(_) => {
            format!("nodes were removed without a drain; running {replicas} pods until they are drained\n")
        }
        None => format!("the nodes are drained; scaling to {replicas} pods\n"),
    });
    Ok(())
}

/// Gives up the fields that the controller has changed. They would make Helm's next server-side apply fail.
async fn disown(kubernetes: &KubernetesClient, release: &Release, set: &Value) -> anyhow::Result<()> {
    let metadata = &set["metadata"];
    let (own, others): (Vec<&Value>, Vec<&Value>) =
        (metadata["managedFields"].as_array().into_iter().flatten())
            .partition(|entry| entry["manager"] == FIELD_MANAGER && entry["subresource"].is_null());
    if own.is_empty() {
        return Ok(());
    }

    let patch =
        json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "managedFields": others}});
    kubernetes.patch(&release.stateful_set_path(), &patch).await
}
