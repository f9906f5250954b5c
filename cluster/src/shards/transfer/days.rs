//! Receives the compacted days of a shard as they are stored, without decoding their samples.
//!
//! This only saves work: whatever does not arrive here is found by the comparison that follows, and is copied
//! sample by sample.

use std::ops::Range;

use saturn_model::{ShardId, TimestampMs, format_duration};
use saturn_proto::peer;
use saturn_proto::peer::shard_frame::Part;
use saturn_ring::{ALL_TIME, Epoch, NodeId};
use saturn_storage::ImportStats;
use tokio::sync::{mpsc, watch};

use super::{
    ATTEMPTS_MAX, DigestScope, FRAME_TIMEOUT, FRAMES_WAITING_MAX, PAUSE_MAX, PAUSE_MIN, PullProgress,
    StreamError, TransferError, Transfers, cancelled, shard_message,
};
use crate::peers::wire;
use crate::runtime::failpoints;
use crate::runtime::tasks;

/// Selects the compacted days that are copied.
#[derive(Clone, Debug)]
pub(crate) struct DayFilter {
    /// The days must begin in this range.
    pub(crate) starts: Range<i64>,
    /// Whether days that are compacted here are copied too, because they lack series.
    pub(crate) includes_compacted: bool,
}

impl DayFilter {
    pub(super) fn all_missing() -> Self {
        Self { starts: ALL_TIME, includes_compacted: false }
    }
}

impl Transfers {
    /// Copies compacted days of `source`. Returns the number of new series.
    ///
    /// # Errors
    /// As [`Transfers::pull_shard`].
    pub(crate) async fn pull_days(
        &self,
        shard: (ShardId, Epoch),
        source: &NodeId,
        filter: &DayFilter,
        progress: &watch::Sender<PullProgress>,
        cancel: &watch::Receiver<bool>,
    ) -> Result<u64, TransferError> {
        let deleted_through = self.deleted_through(shard)?;
        let (mut attempts, mut new_series) = (0, 0);
        while attempts < ATTEMPTS_MAX {
            let days = tokio::select! {
                days = self.wanted_days(shard, source, filter) => days,
                () = cancelled(cancel.clone()) => return Err(TransferError::Cancelled),
            };
            if days.is_empty() {
                break;
            }
            let (frames, mut inbox) = mpsc::channel(FRAMES_WAITING_MAX);
            let engine = self.peers.replica.engine.clone();
            let (samples, reported) = (self.received_samples.clone(), progress.clone());
            let import = tasks::spawn_low_priority(move || {
                let mut stored = Vec::new();
                let imported = engine.importer(shard.0, deleted_through).and_then(|mut importer| {
                    importer.ingest_days(
                        &mut std::iter::from_fn(|| inbox.blocking_recv()),
                        |stats: ImportStats| {
                            samples.inc_by(stats.samples);
                            reported.send_modify(|progress| progress.samples += stats.samples);
                            stored.push(stats.new_series);
                            failpoints::hit("fetch: batch stored");
                        },
                    )
                });
                (stored, imported)
            });
            let received = tokio::select! {
                received = self.receive_days((shard, source), &days, frames, progress) => received,
                () = cancelled(cancel.clone()) => Err(StreamError::Fatal(TransferError::Cancelled)),
            };
            let (stored, imported) =
                import.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
            new_series += stored.iter().sum::<u64>();
            let reason = match (received, imported) {
                (Err(StreamError::Fatal(error)), _) => return Err(error),
                (_, Err(error @ saturn_storage::StorageError::Invalid { .. })) => error.to_string(),
                (_, Err(error)) => return Err(error.into()),
                (Err(StreamError::Retryable(reason)), Ok(())) => reason,
                (Ok(()) | Err(StreamError::ImporterStopped), Ok(())) => break,
            };
            attempts = if stored.is_empty() { attempts + 1 } else { 1 };
            self.retries.inc();
            tracing::info!(
                shard = shard.0.0, %source, attempts, reason,
                "the transfer of a shard was interrupted; resuming it"
            );
            tokio::time::sleep((PAUSE_MIN * 2_u32.pow(attempts - 1)).min(PAUSE_MAX)).await;
        }
        Ok(new_series)
    }

    /// The days to request. If the source does not respond, the stream of samples will report the reason.
    async fn wanted_days(
        &self,
        shard: (ShardId, Epoch),
        source: &NodeId,
        filter: &DayFilter,
    ) -> Vec<TimestampMs> {
        let theirs = self.remote_checksums(shard, source, &DigestScope::all()).await;
        let mut days = theirs.map(|theirs| theirs.exportable_days).unwrap_or_default();
        days.retain(|day| filter.starts.contains(&day.0));

        let mut present = self.peers.replica.engine.days(shard.0);
        present.retain(|own| own.is_downsampled || own.is_compacted && !filter.includes_compacted);
        days.retain(|day| present.iter().all(|own| own.start != *day));
        days
    }

    /// Reads one stream, and passes its frames to the importer.
    async fn receive_days(
        &self,
        ((shard, epoch), source): ((ShardId, Epoch), &NodeId),
        days: &[TimestampMs],
        importer: mpsc::Sender<Vec<u8>>,
        progress: &watch::Sender<PullProgress>,
    ) -> Result<(), StreamError> {
        let request = peer::StreamShardRequest {
            cluster: self.peers.cluster_bytes(),
            shard: Some(shard_message(shard, epoch)),
            whole: true,
            day_ms: days.iter().map(|day| day.0).collect(),
            ..Default::default()
        };
        let timed_out = |_| StreamError::Retryable(format!("no data for {}", format_duration(FRAME_TIMEOUT)));
        let mut client = self.peers.transfer_client(source)?;
        let stream = tokio::time::timeout(FRAME_TIMEOUT, client.stream_shard(request)).await;
        let mut frames =
            stream.map_err(timed_out)?.map_err(|status| StreamError::from(&status))?.into_inner();
        loop {
            let frame = tokio::time::timeout(FRAME_TIMEOUT, frames.message()).await.map_err(timed_out)?;
            match frame.map_err(|status| StreamError::from(&status))?.and_then(|frame| frame.part) {
                Some(Part::Days(bytes)) => {
                    let size = bytes.len();
                    importer.send(bytes.into()).await.map_err(|_| StreamError::ImporterStopped)?;
                    failpoints::hit("fetch: frame received");
                    self.received_bytes.inc_by(size as u64);
                    progress.send_modify(|progress| progress.bytes += size as u64);
                    self.rate_limiter.consume(size).await;
                }
                Some(Part::End(_)) => return Ok(()),
                Some(Part::Refusal(rejection)) => {
                    return Err(StreamError::Fatal(wire::rejection_from(rejection)?.into()));
                }
                _ => return Err(StreamError::Retryable("the stream ended before its last frame".to_owned())),
            }
        }
    }
}
