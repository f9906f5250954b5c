//! Handles the requests that other nodes send to this node as a shard leader, and runs the background tasks.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use saturn_cluster::families::{Backup, EntryKind, KeyFamily, Quota, Standby, family};
use saturn_cluster::{NodeContext, ServiceCall, ServiceError, ServiceResult, Services};
use saturn_model::TenantId;
use saturn_model::{ErasedSeries, ShardId};

use crate::batch_builder::evict_idle_fingerprints;
use crate::deltas::journal;
use crate::import::{day_lease, progress, tier_marks};
use crate::rpc::{self, LeaderRequest, encode};
use crate::state::Ingest;
use crate::writer::TenantWriter;
use crate::{aggregate_handover, aggregate_writer, aggregation, ended_series, pushgateway};

const ENTRIES: [KeyFamily; 3] = [
    family("pairs/TENANT/*", Quota::Of(EntryKind::Agents), Backup::OnChange, Standby::Local),
    family("pushed/TENANT/*", Quota::Of(EntryKind::PushedGroups), Backup::Deferred, Standby::Local),
    family("deltas/TENANT/*/*", Quota::Of(EntryKind::DeltaJournal), Backup::Deferred, Standby::Local),
];

impl Ingest {
    /// Stops the aggregation rules of a shard from writing erased series.
    pub async fn erase_aggregates(&self, shard: ShardId, series: &ErasedSeries) {
        self.aggregator.led.erase(shard, series).await;
    }

    /// Lets the write path handle the requests of other nodes.
    pub fn register(&self, services: &Services) {
        services.declare(&ENTRIES);
        services.declare(&aggregate_handover::ENTRIES);
        services.declare(&progress::ENTRIES);
        services.declare(&day_lease::ENTRIES);
        services.declare(&tier_marks::ENTRIES);
        services.register_erasable_entries(Arc::new(self.clone()));
        services.register(tier_marks::SERVICE, self, tier_marks::handle);
        services.register(day_lease::SERVICE, self, day_lease::handle);
        services.register(progress::SERVICE, self, progress::handle);
        services.register(rpc::SERVICE, self, handle);
        services.register(pushgateway::SERVICE, self, pushgateway::change_group);
        services.register(aggregation::SERVICE, self, aggregate_writer::add);
        services.register(aggregate_handover::SERVICE, self, aggregate_handover::release);
    }

    /// Runs the background tasks of the write path. Never returns.
    #[inline(never)]
    pub fn run(self, node: NodeContext) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(
                self.admission.adapt(),
                evict_idle_fingerprints(&self.fingerprints),
                self.leaders.evict_idle(),
                journal::expire(&node),
                ended_series::follow_settings(&node),
                pushgateway::keep_alive(&self, &node),
                aggregate_writer::write_outputs(&self),
                aggregate_handover::take_over_early(&self, &node),
            );
        })
    }
}

fn decode<M: Message + Default>(bytes: &[u8]) -> ServiceResult<M> {
    M::decode(bytes).map_err(ServiceError::unavailable)
}

async fn handle(ingest: Ingest, body: Bytes, call: ServiceCall) -> ServiceResult {
    let ((tenant, request), extension): ((TenantId, LeaderRequest<'_>), _) =
        postcard::take_from_bytes(&body).map_err(ServiceError::unavailable)?;
    let writer = TenantWriter::new(&ingest, &tenant)?;
    let lead = call.leadership()?;

    Ok(match request {
        LeaderRequest::Add(deltas) => {
            encode(&ingest.leaders.add_deltas(&writer, lead, deltas, decode(extension)?).await?, &())?
        }
        LeaderRequest::Elect(report) => {
            let (election, verdicts) =
                ingest.leaders.handle_report(&writer, lead, report, decode(extension)?).await?;
            encode(&election, &verdicts)?
        }
    })
}
