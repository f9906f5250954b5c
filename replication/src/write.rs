//! The write path: sends every batch to all replicas of its shard, and completes when a quorum has stored it.
//!
//! Concurrent requests are sent in groups (`write/groups.rs`), by one task per replica (`write/delivery.rs`). Each
//! request's own task counts the replicas' reports ([`QuorumTracker`]), so it gets its own result. If a shard's
//! record turns out to be outdated, the shard is restarted under the newer one: acknowledgements under different
//! epochs are never added up.
//!
//! If a replica reports that its own clients wait too long, the write briefly waits for it as well, so that
//! the clients of faster nodes do not write more than it can follow.

mod conflicts;
mod delivery;
pub(crate) mod groups;
mod request;

use std::sync::Arc;

use saturn_model::{ShardId, TenantId, format_duration};
use saturn_ring::Placement;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::context::CoordinatorContext;
use crate::metrics::WriteOutcome;
use crate::quorum::{QuorumState, QuorumTracker};
use crate::reads::progress::RESTARTS_MAX;
use crate::{LabelSource, MissingShard, Peers, RejectedNewSeries, ShardWrite, WriteError};
use conflicts::Conflicts;
use delivery::Delivery;
use groups::{Added, WAIT_MAX, WriteGroup};
use request::{BatchOutcome, BatchResult, CombinedBatch, ReplicaReport, WriteRequest};

/// Implements [`crate::Coordinator::write`].
pub(crate) async fn write<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    shards: Vec<ShardWrite>,
    labels: Arc<dyn LabelSource>,
) -> Result<Vec<RejectedNewSeries>, WriteError> {
    let started = Instant::now();
    let result = write_shards(core, shards, labels).await;
    core.metrics.write_duration.observe(started.elapsed().as_secs_f64());
    let outcome = if result.is_ok() { WriteOutcome::Acked } else { WriteOutcome::NoQuorum };
    core.metrics.write(outcome);
    result
}

async fn write_shards<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    shards: Vec<ShardWrite>,
    labels: Arc<dyn LabelSource>,
) -> Result<Vec<RejectedNewSeries>, WriteError> {
    let deadline = Instant::now() + core.settings.write_timeout;
    let placement = core.placement.load();
    let mut tracker = quorum_of(&placement, &shards)?;
    let (reports, mut reported) = mpsc::unbounded_channel();
    // The sender is dropped however this future ends, which signals completion to the tasks.
    let (_completion_guard, completion) = watch::channel(());
    let (span, restarted) = (tracing::Span::current(), parking_lot::Mutex::default());
    let request = Arc::new(WriteRequest { shards, labels, reports, completion, span, restarted });
    submit(core, placement, &request);
    let mut restarts = vec![0; request.shards.len()];
    let mut no_response = "has not responded yet".to_owned();
    let mut backpressure_until = None;
    let mut conflicts = Conflicts::default();
    loop {
        let until = match tracker.state() {
            QuorumState::Pending => deadline,
            QuorumState::Acked if tracker.waits_for(|node| core.peers.is_overloaded(node)) => {
                *backpressure_until.get_or_insert_with(|| {
                    core.metrics.held_writes.inc();
                    Instant::now() + core.settings.backpressure_timeout
                })
            }
            _ => break,
        };
        let report = tokio::select! {
            report = reported.recv() => report,
            () = tokio::time::sleep_until(until) => None,
        };
        let Some(ReplicaReport { node, batches }) = report else {
            no_response = format!("no response within {}", format_duration(core.settings.write_timeout));
            break;
        };
        for BatchResult { index, epoch, outcome } in batches {
            if epoch != tracker.epoch(index) {
                continue; // The report is for an attempt under an older record.
            }
            match outcome {
                BatchOutcome::Stored { rejected, lost } => {
                    tracker.rejected(index, &node, rejected);
                    conflicts.add(index, lost);
                }
                BatchOutcome::Failed(reason) => tracker.failed(index, &node, reason),
                BatchOutcome::Stale(record)
                    if backpressure_until.is_none()
                        && restarts[index] < RESTARTS_MAX
                        && record.epoch > epoch =>
                {
                    restarts[index] += 1;
                    request.restarted.lock().push((index, epoch));
                    tracker.restart(index, &record);
                    let requests = vec![Arc::clone(&request)];
                    let batch = CombinedBatch::new(&requests, [(0, index)].into_iter());
                    Arc::new(Delivery { core: Arc::clone(core), requests }).send([(batch, &record)]);
                }
                BatchOutcome::Stale(_) => {
                    core.count_missed(&node);
                    tracker.failed(index, &node, "the shard's record keeps changing".into());
                }
            }
        }
    }
    reported.close();
    while let Ok(report) = reported.try_recv() {
        delivery::count_unhandled(core, &request, &report);
    }
    if tracker.state() == QuorumState::Acked {
        return Ok(tracker.rejected_series().into_iter().chain(conflicts.rejections(&request)).collect());
    }
    let missing = tracker.missing(&no_response).into_iter();
    let name = |(index, reason): (usize, String)| unstored(request.shards[index].batch.shard, reason);
    Err(WriteError::NoQuorum { missing: missing.map(name).collect() })
}

fn quorum_of(placement: &Placement, shards: &[ShardWrite]) -> Result<QuorumTracker, WriteError> {
    let mut records = Vec::with_capacity(shards.len());
    for write in shards {
        let shard = write.batch.shard;
        let Some(record) = placement.record(shard) else {
            let missing = unstored(shard, "the shard does not exist".into());
            return Err(WriteError::NoQuorum { missing: vec![missing] });
        };
        records.push(record);
    }
    Ok(QuorumTracker::new(records))
}

fn unstored(shard: ShardId, reason: String) -> MissingShard {
    MissingShard { shard, reason, is_partly_read: false }
}

/// Sends a request under the records of `placement`, at once or with its group.
fn submit<P: Peers>(
    core: &Arc<CoordinatorContext<P>>,
    placement: Arc<Placement>,
    request: &Arc<WriteRequest>,
) {
    let Some(tenant) = request.shards.first().map(|write| &write.batch.tenant) else { return };
    assert!(request.shards.iter().all(|write| write.batch.tenant == *tenant), "a write has one tenant");
    if ShardWrite::are_bulk(&request.shards) {
        return drop(deliver(core, WriteGroup::new(placement, Arc::clone(request))));
    }

    let Added { ready, needs_timer } = core.write_groups.add(tenant, placement, Arc::clone(request));
    ready.into_iter().flatten().for_each(|group| send(core, tenant, group));
    if needs_timer {
        let (core, tenant, first) = (Arc::clone(core), tenant.clone(), Arc::downgrade(request));
        tokio::spawn(async move {
            tokio::time::sleep(WAIT_MAX).await;
            core.write_groups
                .expire(&tenant, &first)
                .into_iter()
                .for_each(|group| send(&core, &tenant, group));
        });
    }
}

/// Sends a group. When its requests have completed, the next group may be due.
fn send<P: Peers>(core: &Arc<CoordinatorContext<P>>, tenant: &TenantId, group: WriteGroup) {
    let delivery = deliver(core, group);
    let tenant = tenant.clone();
    tokio::spawn(async move {
        delivery.completed().await;
        let core = &delivery.core;
        core.write_groups.complete(&tenant).into_iter().for_each(|next| send(core, &tenant, next));
    });
}

fn deliver<P: Peers>(core: &Arc<CoordinatorContext<P>>, group: WriteGroup) -> Arc<Delivery<P>> {
    let WriteGroup { placement, requests, .. } = group;
    let mut parts: Vec<(ShardId, (usize, usize))> = Vec::new();
    for (at, request) in requests.iter().enumerate() {
        parts
            .extend(request.shards.iter().enumerate().map(|(index, write)| (write.batch.shard, (at, index))));
    }
    parts.sort_unstable();
    let delivery = Arc::new(Delivery { core: Arc::clone(core), requests });
    delivery.send(parts.chunk_by(|a, b| a.0 == b.0).map(|of_shard| {
        let record = placement.record(of_shard[0].0).expect("each request has checked its shards");
        (CombinedBatch::new(&delivery.requests, of_shard.iter().map(|(_, part)| *part)), record)
    }));
    delivery
}
