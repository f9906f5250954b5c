//! Reads a tenant's samples from the local replica of a shard, on a thread with a low priority, so that the
//! replication does not delay writes.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use saturn_model::{SeriesColumns, ShardId, TenantId};
use saturn_ring::SeriesClass;
use saturn_storage::{CopyScope, DownsampledRecord, Engine, HistoryKey, WindowChecksums, sample_hashes};
use tokio::sync::oneshot;

use crate::error::{ReplicationError, Result};
use crate::superseded::Superseded;

pub(crate) const MINUTE_MS: i64 = WindowChecksums::MINUTE_MS;
const NICENESS: i32 = 15;
/// Linux lets even a thread with a low priority finish its time slice, which would delay a write by milliseconds.
/// So a scan yields the CPU after this many series.
const SERIES_PER_YIELD: usize = 16;

/// Runs `work` on a new thread with a low priority.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (result, received) = oneshot::channel();
    let failed = |error: &dyn std::error::Error| {
        ReplicationError::Unavailable(format!("cannot read samples: {error}"))
    };
    let run = move || {
        // This sets the priority of the calling thread.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        let _ = result.send(work());
    };
    std::thread::Builder::new().name("saturn-region".into()).spawn(run).map_err(|error| failed(&error))?;
    received.await.map_err(|error| failed(&error))?
}

/// A time range of one tenant in one shard.
#[derive(Clone)]
pub(crate) struct Scan {
    pub(crate) engine: Engine,
    pub(crate) tenant: TenantId,
    /// The name of the tenant in the sending region, which determines the keys of the series.
    pub(crate) keyed_as: TenantId,
    pub(crate) shard: ShardId,
    pub(crate) range: Range<i64>,
    pub(crate) superseded: Arc<Superseded>,
}

/// What a scan reads of downsampled series.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resolution {
    Raw,
    Finest,
}

impl Scan {
    pub(crate) fn within(&self, range: Range<i64>) -> Self {
        Self { range, ..self.clone() }
    }

    /// The index of the minute of a timestamp in the range.
    pub(crate) fn minute_of(&self, timestamp: i64) -> usize {
        usize::try_from((timestamp - self.range.start) / MINUTE_MS).expect("it lies in the range")
    }

    fn scope<'a>(&'a self, is_selected: &'a dyn Fn(HistoryKey) -> bool) -> CopyScope<'a> {
        CopyScope {
            shard: self.shard,
            tenant: &self.tenant,
            keyed_as: &self.keyed_as,
            times: &self.range,
            is_selected,
        }
    }

    /// Passes the samples of each selected series to `each`. Blocks.
    pub(crate) fn for_each(
        &self,
        resolution: Resolution,
        is_selected: impl Fn(HistoryKey) -> bool,
        mut each: impl FnMut(HistoryKey, &SeriesColumns) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut count = 0;
        let mut visit = |key, series: &mut SeriesColumns| {
            if count % SERIES_PER_YIELD == 0 {
                std::thread::yield_now();
            }
            count += 1;

            self.superseded.remove_from(series);
            if series.is_empty() { ControlFlow::Continue(()) } else { each(key, series) }
        };
        Ok(self.engine.scan_copy(self.scope(&is_selected), resolution == Resolution::Raw, &mut visit)?)
    }

    /// Passes the tiers of each selected series that is downsampled to `each`. Blocks.
    pub(crate) fn for_each_downsampled(
        &self,
        is_selected: impl Fn(HistoryKey) -> bool,
        mut each: impl FnMut(DownsampledRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        Ok(self.engine.scan_downsampled(self.scope(&is_selected), &mut each)?)
    }

    /// The checksum of the raw samples of a class in each minute. The range must consist of whole minutes.
    pub(crate) async fn sums(self, class: SeriesClass) -> Result<Vec<u64>> {
        in_background(move || {
            let mut sums = vec![0_u64; self.minute_of(self.range.end)];
            let is_selected = |key: HistoryKey| class.contains(key.fingerprint());
            self.for_each(Resolution::Raw, is_selected, |key, series| {
                for (time, hash) in sample_hashes(key.fingerprint(), series) {
                    let sum = &mut sums[self.minute_of(time)];
                    *sum = sum.wrapping_add(hash);
                }
                ControlFlow::Continue(())
            })?;
            Ok(sums)
        })
        .await
    }
}
