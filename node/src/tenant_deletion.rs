//! Deletes tenants. A request only marks the tenant in the cluster's metadata. The leader of the metadata
//! then deletes its data, so a deletion continues after any failure, and only one node works on it at a time.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use saturn_cluster::{
    Json, NodeState, Service, ServiceCall, ServiceResult, Serving, encode_json, failpoints,
};
use saturn_model::{Selection, ShardId, TenantId};
use serde::{Deserialize, Serialize};

use crate::archiver::{self, ArchiveRequest};
use crate::usage;

pub(crate) const SERVICE: Service = Service::new("tenant deletion");
/// How often a node checks for marked tenants, and how long it waits after a failure.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Number of shards whose entries are deleted concurrently.
const SHARD_CONCURRENCY: usize = 16;

/// A request to the leader of a shard.
#[derive(Serialize, Deserialize)]
pub(crate) enum DeletionRequest {
    /// Deletes the tenant's entries in the shard store.
    PurgeTenant(TenantId),
}

/// Deletes the marked tenants while this node leads the metadata. Never returns.
pub(crate) async fn run(state: NodeState) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(serving) = state.serving().ok().filter(|serving| serving.cluster.leads_metadata()) else {
            continue;
        };
        for tenant in serving.cluster.deleting_tenants() {
            match delete(&serving, &tenant).await {
                Ok(()) => tracing::info!(%tenant, "deleted tenant"),
                Err(error) => {
                    tracing::warn!(%tenant, error = format!("{error:#}"), "cannot delete a tenant yet; retrying");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }
}

async fn delete(serving: &Serving, tenant: &TenantId) -> anyhow::Result<()> {
    let (cluster, request) = (&serving.cluster, &DeletionRequest::PurgeTenant(tenant.clone()));
    // The entries go first, because rules and the agent inventory write samples.
    let purge = |shard| cluster.call_leader_json::<()>(SERVICE, ShardId(shard), request);
    let purges = futures::stream::iter(0..serving.initial_shard_count(tenant)).map(purge);
    purges
        .buffer_unordered(SHARD_CONCURRENCY)
        .try_collect::<()>()
        .await
        .context("cannot delete its stored entries")?;
    failpoints::hit("tenant deletion: entries purged");
    ensure!(cluster.leads_metadata() && cluster.is_deleting(tenant), "another node has taken over");
    let selections = [Selection::whole_tenant(tenant.clone()), usage::reads::queried_metrics(tenant)];
    cluster.delete_series(&selections).await.context("cannot delete its samples")?;
    cluster.finish_tenant_deletion(tenant).await?;
    // A node without an archive rejects this. One that misses it rewrites its objects in its next round.
    let _ = cluster.call_members(archiver::SERVICE, encode_json(&ArchiveRequest::Report(true))).await;
    Ok(())
}

pub(crate) async fn handle(
    state: NodeState,
    request: Json<DeletionRequest>,
    call: ServiceCall,
) -> ServiceResult {
    let DeletionRequest::PurgeTenant(tenant) = request.0;
    Ok(encode_json(&state.cluster()?.purge_tenant(call.leadership()?, &tenant).await?))
}
