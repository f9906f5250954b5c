//! Reads a tenant's samples from the local replica of a shard, on a thread with a low priority, so that the
//! replication does not delay writes.

use std::ops::{ControlFlow, Range};

use saturn_model::{Fingerprint, Selection, SeriesColumns, ShardId, TenantId, TimestampMs};
use saturn_storage::{Engine, ReadLimits, WindowChecksums, sample_hashes};
use tokio::sync::oneshot;

use crate::error::{ReplicationError, Result};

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

/// Whole minutes of one tenant in one shard.
#[derive(Clone)]
pub(crate) struct Scan {
    pub(crate) engine: Engine,
    pub(crate) tenant: TenantId,
    pub(crate) shard: ShardId,
    pub(crate) range: Range<i64>,
}

impl Scan {
    /// The index of the minute of a timestamp in the range.
    pub(crate) fn minute_of(&self, timestamp: i64) -> usize {
        usize::try_from((timestamp - self.range.start) / MINUTE_MS).expect("it lies in the range")
    }

    /// Passes the raw samples of each series to `each`. Blocks.
    pub(crate) fn for_each(
        &self,
        mut each: impl FnMut(Fingerprint, &SeriesColumns) -> ControlFlow<()>,
    ) -> Result<()> {
        let (start, end) = (TimestampMs(self.range.start), TimestampMs(self.range.end - 1));
        let selection = Selection { start, end, ..Selection::whole_tenant(self.tenant.clone()) };
        let limits = ReadLimits { series_max: usize::MAX, bytes_max: u64::MAX };
        let mut count = 0;
        self.engine.select_stream(self.shard, &selection, limits)?.raw_only().for_each(
            |fingerprint, series| {
                if count % SERIES_PER_YIELD == 0 {
                    std::thread::yield_now();
                }
                count += 1;
                each(fingerprint, series)
            },
        )?;
        Ok(())
    }

    /// The checksum of each minute. Regions with equal checksums have equal samples.
    pub(crate) async fn sums(self) -> Result<Vec<u64>> {
        in_background(move || {
            let mut sums = vec![0_u64; self.minute_of(self.range.end)];
            self.for_each(|fingerprint, series| {
                for (time, hash) in sample_hashes(fingerprint, series) {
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
