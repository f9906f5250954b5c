//! Compares the stored checksums of replicas, which tells where their samples may differ without reading any.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_proto::peer;
use saturn_proto::peer::shard_checksums_reply::Progress;
use saturn_ring::{Epoch, NodeId};
use saturn_storage::WindowChecksums;

use super::{DigestScope, TransferError, Transfers, shard_message, source};
use crate::peers::wire;
use crate::runtime::tasks;

/// Minutes that differ are read together unless more than this many milliseconds lie between them.
const GAP_MAX_MS: i64 = 600_000;

/// The checksums of windows, by start timestamp. Windows without samples are omitted.
pub(crate) type Checksums = BTreeMap<TimestampMs, WindowChecksums>;

/// Another node's checksums of its copy of a shard.
#[derive(Debug)]
pub(crate) struct RemoteChecksums {
    pub(crate) windows: Checksums,
    /// The compacted days that the node can send as they are, if all windows were requested.
    pub(crate) exportable_days: Vec<TimestampMs>,
    /// Whether the node has lost samples that the shard's record does not list.
    pub(crate) is_incomplete: bool,
    pub(crate) progress: Progress,
}

impl Transfers {
    /// The checksums of the scope's windows on another node, which must hold exactly this epoch.
    ///
    /// # Errors
    /// As [`Transfers::pull_shard`]; one attempt is made.
    pub(crate) async fn remote_checksums(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
        scope: &DigestScope,
    ) -> Result<RemoteChecksums, TransferError> {
        let broken = |last: String| TransferError::Interrupted { attempts: 1, last };
        let mut client = self.peers.transfer_client(source).map_err(|e| broken(e.to_string()))?;
        let request = peer::ShardChecksumsRequest {
            cluster: self.peers.cluster_bytes(),
            shard: Some(shard_message(shard, epoch)),
            start_ms: scope.starts.iter().map(|window| window.0).collect(),
            settled: scope.drain_appends,
        };
        let reply = client.shard_checksums(request).await;
        let reply = reply.map_err(|status| broken(wire::peer_error(&status).to_string()))?.into_inner();
        if let Some(refusal) = reply.refusal {
            return Err(wire::rejection_from(refusal).map_err(|e| broken(e.to_string()))?.into());
        }
        let window = |peer::WindowChecksums { start_ms, total, minutes }| {
            (TimestampMs(start_ms), WindowChecksums { total, minutes })
        };
        Ok(RemoteChecksums {
            progress: reply.progress(),
            windows: reply.windows.into_iter().map(window).collect(),
            exportable_days: reply.day_ms.into_iter().map(TimestampMs).collect(),
            is_incomplete: reply.lacking,
        })
    }

    /// The checksums of the scope's windows on this node. Off the async threads.
    ///
    /// # Errors
    /// `Storage` with `Invalid` if no window begins at one of the times.
    pub(crate) async fn local_checksums(
        &self,
        shard: ShardId,
        scope: &DigestScope,
    ) -> Result<Checksums, TransferError> {
        let (replica, scope) = (self.peers.replica.clone(), scope.clone());
        let checksums = tasks::spawn_low_priority(move || source::checksums(&replica, shard, &scope)).await;
        Ok(checksums.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?)
    }
}

/// The time ranges in which the samples of two replicas may differ, each with its window, ascending.
pub(crate) fn unconfirmed_ranges(one: &Checksums, other: &Checksums) -> Vec<(TimestampMs, Range<i64>)> {
    let (windows, empty): (BTreeSet<_>, _) =
        (one.keys().chain(other.keys()).collect(), WindowChecksums::EMPTY);
    let mut ranges = Vec::new();
    for window in windows {
        let [one, other] = [one, other].map(|checksums| checksums.get(window).unwrap_or(&empty));
        if one.total.is_some() && one.total == other.total {
            continue;
        }
        if one.minutes.is_empty() || one.minutes.len() != other.minutes.len() {
            ranges.push((*window, window.0..window.0.saturating_add(WINDOW_MS)));
            continue;
        }
        let starts = (0..).map(|minute| window.0.saturating_add(minute * WindowChecksums::MINUTE_MS));
        let minutes = one.minutes.iter().zip(&other.minutes).zip(starts);
        let differing: Vec<i64> =
            minutes.filter_map(|((one, other), start)| (one != other).then_some(start)).collect();
        for near in differing.chunk_by(|a, b| b - a <= GAP_MAX_MS) {
            ranges.push((*window, near[0]..near[near.len() - 1].saturating_add(WindowChecksums::MINUTE_MS)));
        }
    }
    ranges
}

/// The windows in which the samples of two replicas may differ.
pub(crate) fn unconfirmed_windows(one: &Checksums, other: &Checksums) -> BTreeSet<TimestampMs> {
    unconfirmed_ranges(one, other).into_iter().map(|(window, _)| window).collect()
}
