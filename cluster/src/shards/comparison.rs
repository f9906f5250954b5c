//! Compares this node's copy of a shard with another node's, and copies the samples that it lacks.
//!
//! [`ShardComparison`] reads all samples in its scope on both nodes. [`catch_up`] reads only those for which the
//! stored checksums differ, so its cost follows what was missed.

use std::ops::Range;

use anyhow::Context as _;
use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{Epoch, NodeId};
use tokio::sync::watch;

use crate::shards::transfer::{
    DigestScope, PullProgress, Transfers, WindowDigests, day_of, differing_windows, unconfirmed_ranges,
};

/// If replicas differ in a window, they compare slices of it, and copy the time from the first to the last slice
/// that differs.
const SLICE_MS: i64 = 300_000;

/// Copies the samples of some windows that another node has and this one lacks.
pub(crate) async fn catch_up(
    transfers: &Transfers,
    shard: (ShardId, Epoch),
    node: &NodeId,
    scope: &DigestScope,
) -> anyhow::Result<ComparisonResult> {
    let compare = async |scope| ShardComparison::new(transfers, shard, scope).await?.compare_with(node).await;
    let theirs = transfers.remote_checksums(shard, node, scope).await;
    let theirs = theirs.with_context(|| format!("cannot compare with {node}"))?;
    let mut ranges = unconfirmed_ranges(&transfers.local_checksums(shard.0, scope).await?, &theirs.windows);
    ranges.retain(|(_, range)| range.start < scope.until.0);
    let (whole, parts): (Vec<_>, Vec<_>) =
        ranges.into_iter().partition(|(_, range)| range.end - range.start == WINDOW_MS);
    let part = |(window, range): (TimestampMs, Range<i64>)| DigestScope {
        starts: vec![window],
        from: TimestampMs(range.start),
        until: scope.until.min(TimestampMs(range.end)),
        ..scope.clone()
    };
    let whole =
        DigestScope { starts: whole.into_iter().map(|(window, _)| window).collect(), ..scope.clone() };
    let mut scopes: Vec<DigestScope> = parts.into_iter().map(part).collect();
    scopes.extend((!whole.starts.is_empty()).then_some(whole));
    let mut result = ComparisonResult { differs: false, is_incomplete: theirs.is_incomplete };
    for scope in scopes {
        result.differs |= compare(scope).await?.differs;
    }
    Ok(result)
}

/// The result of a comparison with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ComparisonResult {
    /// Whether samples were copied from that node.
    pub(crate) differs: bool,
    /// Whether that node has lost samples that the shard's record does not list.
    pub(crate) is_incomplete: bool,
}

/// This node's copy of a shard, to be compared with other nodes one after the other.
pub(crate) struct ShardComparison<'a> {
    transfers: &'a Transfers,
    shard: (ShardId, Epoch),
    windows: DigestScope,
    /// The digests of the local copy.
    pub(crate) mine: WindowDigests,
}

impl<'a> ShardComparison<'a> {
    /// Computes the digests of the local copy.
    pub(crate) async fn new(
        transfers: &'a Transfers,
        shard: (ShardId, Epoch),
        windows: DigestScope,
    ) -> anyhow::Result<Self> {
        let mine = transfers.local_digests(shard.0, &windows).await?;
        Ok(Self { transfers, shard, windows, mine })
    }

    /// Compares with another node, and copies its samples of the windows that differ.
    pub(crate) async fn compare_with(&mut self, node: &NodeId) -> anyhow::Result<ComparisonResult> {
        let differing = self.transfers.differing(self.shard, node, &self.windows, &self.mine).await;
        let (differing, theirs) = differing.with_context(|| format!("cannot compare with {node}"))?;
        let compared =
            ComparisonResult { differs: !differing.is_empty(), is_incomplete: theirs.is_incomplete };
        if differing.is_empty() {
            return Ok(compared);
        }
        let windows = DigestScope { starts: differing.clone(), ..self.windows.clone() };
        let has_days = differing.iter().any(|window| theirs.days.contains_key(&day_of(*window)));
        let times = if has_days {
            i64::MIN..self.windows.until.0
        } else {
            self.differing_times(node, &windows).await?
        };
        let (progress, _) = watch::channel(PullProgress::default());
        let (_keep, cancel) = watch::channel(false);
        let pulled =
            self.transfers.pull_windows(self.shard, node, (differing, times), &progress, cancel).await;
        pulled.with_context(|| format!("cannot copy the missing samples from {node}"))?;
        let renewed = self.transfers.local_digests(self.shard.0, &windows).await?;
        self.mine.retain(|start, _| windows.starts.binary_search(start).is_err());
        self.mine.extend(renewed);
        Ok(compared)
    }

    /// Returns the time range in which the samples of these windows differ.
    async fn differing_times(&self, node: &NodeId, windows: &DigestScope) -> anyhow::Result<Range<i64>> {
        let (from, until) = (windows.from.0, windows.until.0);
        if until.saturating_sub(from) <= SLICE_MS {
            return Ok(from..until);
        }
        let slices = DigestScope { slice_ms: SLICE_MS, ..windows.clone() };
        let theirs = self.transfers.remote_digests(self.shard, node, &slices).await;
        let theirs = theirs.with_context(|| format!("cannot compare with {node}"))?;
        let mine = self.transfers.local_digests(self.shard.0, &slices).await?;
        let differing = differing_windows(&mine, &theirs.windows);
        Ok(match (differing.first(), differing.last()) {
            (Some(first), Some(last)) => first.0.max(from)..last.0 + SLICE_MS,
            // The samples have arrived in the meantime; exemplars and metadata are still copied.
            _ => 1..1,
        })
    }
}
