//! Copies the samples of a missing range from another replica.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::ensure;
use saturn_model::{Fingerprint, ShardId, TimestampMs, WINDOW_MS};
use saturn_proto::peer::shard_checksums_reply::Progress;
use saturn_ring::{Epoch, NodeId};
use tokio::sync::watch;

use crate::membership::losses::DamagedSegment;
use crate::shards::comparison::catch_up;
use crate::shards::transfer::{DayFilter, DigestScope, RemoteChecksums, Transfers, day_of};

/// Another replica's copy of a shard.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) progress: Progress,
    /// The starts of the windows in which it has samples.
    pub(super) windows: BTreeSet<i64>,
    /// The days that it can send as they are stored.
    days: Vec<TimestampMs>,
    /// Whether it has lost samples that the shard's record does not list.
    is_incomplete: bool,
}

/// Copies within one epoch of a shard's record.
pub(super) struct Copier<'a> {
    pub(super) transfers: &'a Transfers,
    pub(super) shard: (ShardId, Epoch),
}

impl Source {
    fn windows_in(&self, range: &Range<i64>) -> Vec<TimestampMs> {
        self.windows
            .range(range.start.saturating_sub(WINDOW_MS - 1)..range.end)
            .copied()
            .map(TimestampMs)
            .collect()
    }
}

impl Copier<'_> {
    pub(super) async fn survey(&self, node: &NodeId) -> anyhow::Result<Source> {
        let RemoteChecksums { windows, exportable_days: days, is_incomplete, progress } =
            self.transfers.remote_checksums(self.shard, node, &DigestScope::all()).await?;
        let windows = windows.keys().map(|start| start.0).collect();
        Ok(Source { node: node.clone(), progress, windows, days, is_incomplete })
    }

    /// Copies what a segment has lost, in the cheapest way. A comparison would copy whole windows sample by sample.
    pub(super) async fn copy_segment(&self, source: &Source, segment: &DamagedSegment) -> anyhow::Result<()> {
        let windows = source.windows_in(&segment.range);
        match &segment.series {
            Some(_) if windows.is_empty() => {}
            Some(series) => {
                let series = series.iter().copied().map(Fingerprint).collect();
                self.transfers.pull_series(self.shard, &source.node, windows, series).await?;
            }
            None => {
                self.copy_days(source, DayFilter { starts: segment.range.clone(), includes_compacted: true })
                    .await?
            }
        }
        Ok(())
    }

    /// Copies the days of `range` that are not compacted on this node, as they are stored.
    pub(super) async fn copy_missing_days(&self, source: &Source, range: &Range<i64>) -> anyhow::Result<()> {
        let Some(first) = source.windows_in(range).first().copied() else { return Ok(()) };
        self.copy_days(source, DayFilter { starts: day_of(first).0..range.end, includes_compacted: false })
            .await
    }

    /// Copies the source's samples in `range` that this node lacks.
    ///
    /// # Errors
    /// Also after copying, if the source has lost samples that the record does not list.
    pub(super) async fn copy_range(&self, source: &Source, range: &Range<i64>) -> anyhow::Result<()> {
        let mut is_incomplete = source.is_incomplete;
        let starts = source.windows_in(range);
        if !starts.is_empty() {
            let scope = DigestScope { starts, ..DigestScope::until(TimestampMs(range.end)) };
            catch_up(self.transfers, self.shard, &source.node, &scope).await?;

            let nothing = DigestScope::only_days(Vec::new());
            is_incomplete |=
                self.transfers.remote_digests(self.shard, &source.node, &nothing).await?.is_incomplete;
        }
        ensure!(!is_incomplete, "it has lost samples too");
        Ok(())
    }

    async fn copy_days(&self, source: &Source, filter: DayFilter) -> anyhow::Result<()> {
        if !source.is_incomplete && source.days.iter().any(|day| filter.starts.contains(&day.0)) {
            let never = watch::Sender::default();
            self.transfers
                .pull_days(self.shard, &source.node, &filter, &watch::Sender::default(), &never.subscribe())
                .await?;
        }
        Ok(())
    }
}
