//! Erases series: removes their samples and labels from every copy, and records when each was done.
//!
//! A request only stores a record in shard 0 (`erasure/record.rs`). The leader of that shard then works through the copies
//! (`erasure/steps.rs`), so an erasure continues after any failure. Records have digests instead of label values. Each region
//! of a replicated tenant has its own record, which the other one fetches.

pub(crate) mod api;
mod record;
mod steps;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use saturn_cluster::store::ShardStore;
use saturn_cluster::{
    ClusterError, Json, LeaderTask, Leadership, NodeContext, Service, ServiceCall, ServiceError,
    ServiceResult, Serving, ShardPosition, encode_json,
};
use saturn_ingest::Ingest;
use saturn_model::{ErasedSeries, ShardId, TenantId};
use saturn_query_frontend::StoredSeries;
use saturn_regions::Replicator;
use serde::{Deserialize, Serialize};

use crate::archiver::Archiver;
use record::Erasure;

pub(crate) use record::ENTRIES;

pub(crate) const SERVICE: Service = Service::new("erasure");
/// The shard that has the records.
const HOME: ShardId = ShardId(0);
const TASK: LeaderTask = LeaderTask { name: "erasures", interval: Duration::from_secs(1), concurrency: 1 };
/// The pause between attempts grows by the interval of the task while nothing advances, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A request to the erasure service of a node.
#[derive(Serialize, Deserialize)]
pub(crate) enum ErasureRequest {
    /// Stores a new record.
    Begin(Box<Erasure>),
    /// Returns the records of a tenant, or all.
    List(Option<TenantId>),
    /// Erases series from the entries of a shard. Returns what is outstanding.
    Entries(ErasedSeries),
    /// Returns the position of a shard.
    Position,
    /// Rewrites the node's files. Returns why some remain.
    Files(ErasedSeries, Vec<ShardPosition>),
}

/// The erasure service of a node.
pub(crate) struct Eraser {
    pub(crate) node: NodeContext,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) ingest: Ingest,
    pub(crate) archiver: Option<Arc<Archiver>>,
    /// Held while the node rewrites its files.
    pub(crate) purging: tokio::sync::Mutex<()>,
}

impl Eraser {
    /// Works on the unfinished erasures while this node leads their shard. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let list = |_: &Serving, leads: &[Leadership]| {
            leads.iter().copied().filter(|lead| lead.shard == HOME).collect()
        };
        self.node.while_leading(TASK, list, |serving, lead| Arc::clone(&self).lead(serving, lead)).await;
    }

    async fn lead(self: Arc<Self>, serving: Arc<Serving>, lead: Leadership) -> anyhow::Result<()> {
        let store = ShardStore::open(serving.cluster.clone(), lead).await?;
        let mut seen_deletions = HashMap::new();
        let mut pause = TASK.interval;
        loop {
            self.adopt_from_peers(&serving, &store, &mut seen_deletions).await?;

            let open = record::open(&store)?;
            for erasure in open.clone() {
                steps::Attempt { eraser: &self, serving: &serving, store: &store, erasure }.run().await?;
            }
            let is_stuck = !open.is_empty() && record::open(&store)? == open;
            pause = if is_stuck { PAUSE_MAX.min(pause + TASK.interval) } else { TASK.interval };
            tokio::time::sleep(pause).await;
        }
    }

    /// Begins the erasures of other regions here. Each includes a deletion, so a peer is asked when it has made one.
    async fn adopt_from_peers(
        &self,
        serving: &Serving,
        store: &ShardStore,
        seen: &mut HashMap<TenantId, u64>,
    ) -> anyhow::Result<()> {
        let configs = serving.coordinator.tenants();
        for (tenant, state) in configs.replications() {
            if seen.get(tenant).copied().unwrap_or(0) == state.deletions {
                continue;
            }
            // The status in the other region shows that this one has not begun.
            let Ok(theirs) = self.erasures_of_peer(serving, tenant).await else { continue };

            let own = record::all(store, Some(tenant))?;
            for erasure in theirs.unwrap_or_default() {
                if erasure.report.finished.is_none()
                    && own.iter().all(|own| own.report.id != erasure.report.id)
                {
                    let series = ErasedSeries { tenant: tenant.clone(), ..erasure.series };
                    record::save(
                        store,
                        &Erasure::new(series, erasure.report, &self.copies(serving, tenant)?),
                    )
                    .await?;
                }
            }
            seen.insert(tenant.clone(), state.deletions);
        }
        Ok(())
    }

    /// Returns `None` if the other region of the tenant cannot erase.
    async fn erasures_of_peer(
        &self,
        serving: &Serving,
        tenant: &TenantId,
    ) -> anyhow::Result<Option<Vec<Erasure>>> {
        let text = self.replicator.erasures_of_peer(serving, tenant).await.map_err(anyhow::Error::msg)?;
        text.map(|text| serde_json::from_str(&text))
            .transpose()
            .context("the other region sent invalid erasures")
    }

    /// The names of the copies that a tenant has now.
    fn copies(&self, serving: &Serving, tenant: &TenantId) -> Result<Vec<String>, ClusterError> {
        let mut copies = vec![record::SAMPLES.to_owned(), record::ALERTS.to_owned()];
        copies.extend(self.archiver.as_ref().map(|_| record::ARCHIVE.to_owned()));
        copies.extend(serving.cluster.member_liveness()?.iter().map(|(node, _)| record::node_copy(node)));
        let replication = &serving.coordinator.tenant(tenant).replication;
        copies.extend(replication.as_ref().map(|state| format!("{}{}", record::REGION_PREFIX, state.peer)));
        Ok(copies)
    }

    fn stored_series(&self) -> StoredSeries<'_> {
        StoredSeries { state: &self.node.state, memory: &self.node.memory }
    }

    async fn purge_files(
        &self,
        serving: &Serving,
        series: &ErasedSeries,
        positions: &[ShardPosition],
    ) -> anyhow::Result<()> {
        let _one_at_a_time = self.purging.lock().await;
        if let Some(archiver) = &self.archiver {
            archiver.forget_objects(serving).await;
        }
        serving.cluster.purge_files(series, positions).await
    }
}

pub(crate) async fn handle(
    eraser: Arc<Eraser>,
    Json(request): Json<ErasureRequest>,
    call: ServiceCall,
) -> ServiceResult {
    let serving = eraser.node.state.serving()?;
    let cluster = &serving.cluster;
    let open_store =
        async || Ok::<_, ServiceError>(ShardStore::open(cluster.clone(), call.leadership()?).await?);
    Ok(match request {
        ErasureRequest::Begin(erasure) => encode_json(&record::add(&open_store().await?, &erasure).await?),
        ErasureRequest::List(tenant) => encode_json(&record::all(&open_store().await?, tenant.as_ref())?),
        ErasureRequest::Entries(series) => {
            eraser.ingest.erase_aggregates(call.leadership()?.shard, &series).await;
            encode_json(&cluster.erase_entries(call.leadership()?, &series).await?)
        }
        ErasureRequest::Position => encode_json(&cluster.shard_position(call.leadership()?).await?),
        ErasureRequest::Files(series, positions) => {
            let purged = eraser.purge_files(&serving, &series, &positions).await;
            encode_json(&purged.map_err(|error| format!("{error:#}")))
        }
    })
}
