//! Transfers of whole shards between nodes: the receiving side. The sending side is `transfer/source.rs`.
//!
//! [`Transfers::pull_shard`] first copies compacted days as they are (`transfer/days.rs`). For the other windows,
//! it reads a stream of frames and passes them to the storage engine's importer, which
//! runs in its own thread and takes many frames at a time: each batch becomes one segment per window. If the
//! connection breaks, the stream resumes after the last frame that arrived. After a restart of this process, the
//! pull compares windows and skips those that are the same on both sides. Storing the same samples twice changes
//! nothing.
//!
//! This module does not decide what is copied from where. It reports the rejections of the source's fence to
//! its caller.

mod admitted;
mod checksums;
mod days;
mod digests;
pub(crate) mod rate_limit;
pub(crate) mod source;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use saturn_model::{Fingerprint, ShardId, TimestampMs, format_duration};
use saturn_proto::peer;
use saturn_proto::peer::shard_frame::Part;
use saturn_replication::{PeerError, ShardRejection};
use saturn_ring::{Epoch, NodeId, ShardRecord};
use saturn_storage::{
    EXPORT_CHUNK_BYTES_MAX, Engine, ExportChunk, ExportCursor, ExportedAuxiliary, StorageError,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

use crate::peers::clients::NodePeers;
use crate::peers::wire;
use crate::runtime::failpoints;
use crate::runtime::tasks;
use rate_limit::{MovesRate, TransferLimiter};

pub(crate) use checksums::{Checksums, RemoteChecksums, unconfirmed_ranges, unconfirmed_windows};
pub(crate) use days::DayFilter;
pub(crate) use digests::{
    DayDigests, DigestScope, RemoteDigests, WindowDigests, day_of, differing_windows, windows_of_day,
};

/// Samples that are imported at once, by their weight: 32 MiB in columns.
const IMPORT_SAMPLES: usize = 2 << 20;
/// Frames that may wait for the importer before the stream pauses.
const FRAMES_WAITING_MAX: usize = 4;
/// A pull gives up after this many consecutive attempts without any data.
const ATTEMPTS_MAX: u32 = 8;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long the source may take for one frame: its snapshot may wait for a flush or for the last steps of a
/// compaction.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// Pulls shards from other nodes.
pub(crate) struct Transfers {
    peers: Arc<NodePeers>,
    rate_limiter: TransferLimiter,
    received_bytes: Counter,
    received_samples: Counter,
    retries: Counter,
}

/// The progress of a pull.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PullProgress {
    /// Bytes of frames received.
    pub(crate) bytes: u64,
    /// Series received, each once for every frame with samples of it.
    pub(crate) series: u64,
    /// Samples received.
    pub(crate) samples: u64,
    /// Windows of the source whose samples have all arrived.
    pub(crate) windows_done: usize,
    /// Number of windows on the source, or 0 before it has responded.
    pub(crate) windows_total: usize,
}

/// The result of a pull: everything that the source had is durable here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PullResult {
    /// The final progress.
    pub(crate) progress: PullProgress,
    /// Series that this node did not have.
    pub(crate) new_series: u64,
}

/// Error for a shard that was not copied completely. The samples that have arrived stay.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// The shard has a newer record: learn that first.
    #[error("the source holds a newer record of the shard, epoch {}", .0.epoch)]
    Stale(ShardRecord),
    /// The source must learn the shard's record first.
    #[error("the source holds an older record of the shard")]
    Behind,
    /// This node's record has changed. The caller must start again with the current one.
    #[error("the shard's record has changed on this node")]
    Changed,
    /// The source does not hold the shard. Another node may.
    #[error("the source does not hold the shard")]
    NotOwner,
    /// The source cannot send the shard. Another node may.
    #[error("the source cannot send the shard: {0}")]
    Source(String),
    /// The connection kept failing. The caller can retry later, or use another node.
    #[error("gave up after {attempts} consecutive attempts without any data: {last}")]
    Interrupted {
        /// Number of attempts.
        attempts: u32,
        /// The error of the last attempt.
        last: String,
    },
    /// This node's storage failed to import the data.
    #[error("cannot store the data that the source sent")]
    Storage(#[from] StorageError),
    /// The caller cancelled the pull.
    #[error("cancelled")]
    Cancelled,
}

/// A message to the importer thread.
enum ImportTask {
    Samples(ExportChunk),
    Auxiliary(ExportedAuxiliary),
    /// All data has arrived.
    Finish,
}

/// Why a stream ended early.
#[derive(Debug)]
enum StreamError {
    /// A new stream may succeed.
    Retryable(String),
    /// A new stream would fail as well.
    Fatal(TransferError),
    /// The importer has stopped, and returns its own error.
    ImporterStopped,
}

impl From<&Status> for StreamError {
    fn from(status: &Status) -> Self {
        match status.code() {
            Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::Unauthenticated
            | Code::Unimplemented => Self::Fatal(TransferError::Source(status.message().to_owned())),
            _ => Self::Retryable(wire::peer_error(status).to_string()),
        }
    }
}

impl From<PeerError> for StreamError {
    fn from(error: PeerError) -> Self {
        Self::Retryable(error.to_string())
    }
}

impl From<ShardRejection> for TransferError {
    fn from(rejection: ShardRejection) -> Self {
        match rejection {
            ShardRejection::Stale(record) => Self::Stale(record),
            ShardRejection::Behind => Self::Behind,
            ShardRejection::NotOwner => Self::NotOwner,
            ShardRejection::Failed(text) | ShardRejection::TooManySeries(text) => Self::Source(text),
        }
    }
}

impl Transfers {
    /// Creates the client. `moves_rate` limits all pulls together.
    pub(crate) fn new(peers: Arc<NodePeers>, moves_rate: MovesRate, registry: &mut Registry) -> Self {
        let transfers = Self {
            peers,
            rate_limiter: TransferLimiter::new(moves_rate),
            received_bytes: Counter::default(),
            received_samples: Counter::default(),
            retries: Counter::default(),
        };
        let registry = registry.sub_registry_with_prefix("saturn_node_transfer");
        let mut counter =
            |name: &str, help: &str, counter: &Counter| registry.register(name, help, counter.clone());
        counter(
            "received_bytes",
            "Bytes received from other nodes in shard transfers",
            &transfers.received_bytes,
        );
        counter(
            "received_samples",
            "Samples received from other nodes in shard transfers",
            &transfers.received_samples,
        );
        counter("retries", "Shard transfers that were interrupted and resumed", &transfers.retries);
        transfers
    }

    /// Copies all of `source`'s data for the shard. The source must hold exactly this epoch of the record and
    /// fill a slot. This node must hold the same epoch, and have applied the same deletions until the end. If
    /// this returns without an error, the data is durable and visible here. After any return, nothing more is
    /// stored.
    ///
    /// If this node already has data of the shard, for example from an attempt before a crash, only the
    /// windows that differ are fetched.
    ///
    /// # Errors
    ///
    /// See [`TransferError`], whose variants say how to proceed.
    pub(crate) async fn pull_shard(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
        progress: &watch::Sender<PullProgress>,
        cancel: watch::Receiver<bool>,
    ) -> Result<PullResult, TransferError> {
        let of_days =
            self.pull_days((shard, epoch), source, &DayFilter::all_missing(), progress, &cancel).await?;
        let missing = tokio::select! {
            missing = self.missing_windows((shard, epoch), source) => missing,
            () = cancelled(cancel.clone()) => return Err(TransferError::Cancelled),
        };
        let (windows, times) = match missing {
            // Exemplars and metadata are not compared; they come with every stream.
            Ok(Some(missing)) if missing.is_empty() => (vec![TimestampMs(0)], Some(1..1)),
            Ok(Some(missing)) => (missing, None),
            // If this node cannot read its own copy, it needs everything.
            Ok(None) | Err(TransferError::Storage(_)) => (Vec::new(), None),
            Err(error) => return Err(error),
        };
        let scope = PullScope { windows, times, series: Vec::new(), require_complete: true };
        let pulled = self.pull((shard, epoch), source, scope, progress, cancel).await?;
        Ok(PullResult { new_series: of_days + pulled.new_series, ..pulled })
    }

    /// Returns the windows to fetch from a source, or `None` for all.
    async fn missing_windows(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
    ) -> Result<Option<Vec<TimestampMs>>, TransferError> {
        if !self.peers.replica.engine.holds_shard(shard) {
            return Ok(None);
        }
        let mut scope = DigestScope { drain_appends: true, ..DigestScope::all() };
        let theirs = self.remote_checksums((shard, epoch), source, &scope).await?;
        let own = self.local_checksums(shard, &scope).await?;
        let unconfirmed = unconfirmed_windows(&own, &theirs.windows).into_iter();
        let (present, mut missing): (Vec<_>, Vec<_>) =
            unconfirmed.partition(|window| own.contains_key(window));
        scope.starts = present;
        if scope.starts.is_empty() {
            return Ok(Some(missing));
        }
        let mine = self.local_digests(shard, &scope).await?;
        missing.extend(self.differing((shard, epoch), source, &scope, &mine).await?.0);
        Ok(Some(missing))
    }

    /// The number of the last deletion in this epoch of the shard's record.
    fn deleted_through(&self, (shard, epoch): (ShardId, Epoch)) -> Result<u64, TransferError> {
        let placement = self.peers.replica.placement.load();
        let record = placement.record(shard).filter(|record| record.epoch == epoch);
        Ok(record.ok_or(TransferError::Changed)?.deleted_through().0)
    }

    /// As [`Transfers::pull_shard`], but only for these windows and times. A source sends what it has, even if it
    /// may miss acknowledged data.
    ///
    /// # Errors
    /// Those of [`Transfers::pull_shard`].
    pub(crate) async fn pull_windows(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
        (windows, times): (Vec<TimestampMs>, Range<i64>),
        progress: &watch::Sender<PullProgress>,
        cancel: watch::Receiver<bool>,
    ) -> Result<PullResult, TransferError> {
        let scope = PullScope { windows, times: Some(times), series: Vec::new(), require_complete: false };
        self.pull((shard, epoch), source, scope, progress, cancel).await
    }

    /// Has this node compare its shards with their other replicas soon.
    pub(crate) fn request_repair(&self) {
        self.peers.peer_health.catch_up().request_repair();
    }

    /// As [`Transfers::pull_windows`], but only for some series.
    ///
    /// # Errors
    /// Those of [`Transfers::pull_shard`].
    pub(crate) async fn pull_series(
        &self,
        shard: (ShardId, Epoch),
        source: &NodeId,
        windows: Vec<TimestampMs>,
        series: Vec<Fingerprint>,
    ) -> Result<PullResult, TransferError> {
        let scope = PullScope { windows, times: None, series, require_complete: false };
        self.pull(shard, source, scope, &watch::Sender::default(), watch::Sender::default().subscribe()).await
    }

    async fn pull(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
        scope: PullScope,
        progress: &watch::Sender<PullProgress>,
        cancel: watch::Receiver<bool>,
    ) -> Result<PullResult, TransferError> {
        let (work, inbox) = mpsc::channel(FRAMES_WAITING_MAX);
        let engine = self.peers.replica.engine.clone();
        let deleted_through = self.deleted_through((shard, epoch))?;
        let import = tasks::spawn_low_priority(move || import(&engine, (shard, deleted_through), inbox));
        let transfers = self;
        let mut pull = Pull { transfers, shard, epoch, source, progress, work, cursor: None, scope };
        let received = tokio::select! {
            received = pull.receive_all() => received,
            () = cancelled(cancel) => Err(StreamError::Fatal(TransferError::Cancelled)),
        };
        // The importer stops once its channel is closed.
        drop(pull);
        let imported = import.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        match received {
            Err(StreamError::Fatal(error)) => Err(error),
            // The importer did not receive the final message, so it fails with its own error.
            Err(StreamError::ImporterStopped | StreamError::Retryable(_)) | Ok(()) => {
                Ok(PullResult { progress: *progress.borrow(), new_series: imported? })
            }
        }
    }
}

/// Returns when the pull is cancelled; never if the sender is gone.
async fn cancelled(mut cancel: watch::Receiver<bool>) {
    if cancel.wait_for(|cancelled| *cancelled).await.is_err() {
        std::future::pending().await
    }
}

/// The part of a shard that a pull requests.
#[derive(Debug)]
struct PullScope {
    /// Start timestamps of the requested windows. An empty list means all.
    windows: Vec<TimestampMs>,
    /// If set, only samples in this time range are requested.
    times: Option<Range<i64>>,
    /// If not empty, only the samples of these series are requested.
    series: Vec<Fingerprint>,
    /// Whether the shard's record must list all that the source has lost.
    require_complete: bool,
}

/// The state of one pull.
struct Pull<'a> {
    transfers: &'a Transfers,
    shard: ShardId,
    epoch: Epoch,
    source: &'a NodeId,
    progress: &'a watch::Sender<PullProgress>,
    work: mpsc::Sender<ImportTask>,
    /// The position after the last frame received.
    cursor: Option<ExportCursor>,
    scope: PullScope,
}

impl Pull<'_> {
    /// Opens one stream after another until all data has arrived.
    async fn receive_all(&mut self) -> Result<(), StreamError> {
        let (mut attempts, mut received) = (0, 0);
        loop {
            let last = match self.receive().await {
                Err(StreamError::Retryable(text)) => text,
                done => return done,
            };
            let bytes = self.progress.borrow().bytes;
            attempts = if bytes > received { 1 } else { attempts + 1 };
            received = bytes;
            if attempts >= ATTEMPTS_MAX {
                return Err(StreamError::Fatal(TransferError::Interrupted { attempts, last }));
            }
            self.transfers.retries.inc();
            tracing::info!(
                shard = self.shard.0, source = %self.source, attempts, reason = last,
                "the transfer of a shard was interrupted; resuming it"
            );
            tokio::time::sleep((PAUSE_MIN * 2_u32.pow(attempts - 1)).min(PAUSE_MAX)).await;
        }
    }

    /// Reads one stream, from the cursor on.
    async fn receive(&mut self) -> Result<(), StreamError> {
        let mut client = self.transfers.peers.transfer_client(self.source)?;
        let request = peer::StreamShardRequest {
            cluster: self.transfers.peers.cluster_bytes(),
            shard: Some(shard_message(self.shard, self.epoch)),
            cursor: self
                .cursor
                .map_or_else(bytes::Bytes::new, |cursor| bytes::Bytes::copy_from_slice(&cursor.to_bytes())),
            chunk_bytes: u32::try_from(EXPORT_CHUNK_BYTES_MAX).unwrap_or(u32::MAX),
            whole: self.scope.require_complete,
            start_ms: self.scope.windows.iter().map(|window| window.0).collect(),
            from_ms: self.scope.times.as_ref().map_or(0, |times| times.start),
            until_ms: self.scope.times.as_ref().map_or(0, |times| times.end),
            day_ms: Vec::new(),
            series: self.scope.series.iter().map(|series| series.0.to_le_bytes().to_vec().into()).collect(),
            admitted: false,
        };
        let timed_out = |_| StreamError::Retryable(format!("no data for {}", format_duration(FRAME_TIMEOUT)));
        let stream = tokio::time::timeout(FRAME_TIMEOUT, client.stream_shard(request)).await;
        let frames = stream.map_err(timed_out)?.map_err(|status| StreamError::from(&status))?.into_inner();
        self.receive_frames(frames).await
    }

    async fn receive_frames(
        &mut self,
        mut frames: impl Stream<Item = Result<peer::ShardFrame, Status>> + Unpin,
    ) -> Result<(), StreamError> {
        let timed_out = |_| StreamError::Retryable(format!("no data for {}", format_duration(FRAME_TIMEOUT)));
        let retryable = |text: &str| StreamError::Retryable(text.to_owned());
        let (mut windows, mut received_totals) = (Vec::new(), peer::ShardEnd::default());
        loop {
            let frame = tokio::time::timeout(FRAME_TIMEOUT, frames.next()).await.map_err(timed_out)?;
            let frame = frame.ok_or_else(|| retryable("the stream ended before its last frame"))?;
            match frame
                .map_err(|status| StreamError::from(&status))?
                .part
                .ok_or_else(|| retryable("a frame is empty"))?
            {
                Part::Windows(list) => {
                    windows = list.start_ms;
                    self.progress.send_modify(|progress| progress.windows_total = windows.len());
                }
                Part::Samples(bytes) => self.receive_samples(bytes, &windows, &mut received_totals).await?,
                Part::Notes(bytes) => {
                    received_totals.bytes += bytes.len() as u64;
                    let size = bytes.len();
                    let auxiliary = decode(move || ExportedAuxiliary::from_bytes(&bytes)).await?;
                    self.send_to_importer(ImportTask::Auxiliary(auxiliary), size).await?;
                    self.transfers.rate_limiter.consume(size).await;
                }
                Part::End(sent) if sent == received_totals => {
                    self.progress.send_modify(|progress| progress.windows_done = progress.windows_total);
                    return self
                        .work
                        .send(ImportTask::Finish)
                        .await
                        .map_err(|_| StreamError::ImporterStopped);
                }
                Part::End(sent) => {
                    return Err(StreamError::Retryable(format!(
                        "the source reports {sent:?} sent, but {received_totals:?} arrived"
                    )));
                }
                Part::Days(_) | Part::Admitted(_) => {
                    return Err(retryable("a frame is of a kind that was not requested"));
                }
                Part::Refusal(rejection) => {
                    return Err(StreamError::Fatal(wire::rejection_from(rejection)?.into()));
                }
            }
        }
    }

    async fn receive_samples(
        &mut self,
        bytes: bytes::Bytes,
        windows: &[i64],
        received_totals: &mut peer::ShardEnd,
    ) -> Result<(), StreamError> {
        let size = bytes.len();
        let chunk = decode(move || ExportChunk::from_bytes(&bytes)).await?;
        if chunk.shard != self.shard || self.cursor.is_some_and(|cursor| chunk.next <= cursor) {
            return Err(StreamError::Retryable("a frame is not at the requested position".to_owned()));
        }
        let (next, start) = (chunk.next, chunk.window_start.0);
        let (series, samples) = (chunk.series.len() as u64, samples_of(&chunk));
        received_totals.series += series;
        received_totals.samples += samples;
        received_totals.bytes += size as u64;
        self.send_to_importer(ImportTask::Samples(chunk), size).await?;
        failpoints::hit("fetch: frame received");
        self.cursor = Some(next);
        self.transfers.received_samples.inc_by(samples);
        self.progress.send_modify(|progress| {
            progress.series += series;
            progress.samples += samples;
            progress.windows_done = windows.partition_point(|window| *window < start);
        });
        self.transfers.rate_limiter.consume(size).await;
        Ok(())
    }

    /// Sends a task to the importer, and counts its bytes.
    async fn send_to_importer(&self, work: ImportTask, size: usize) -> Result<(), StreamError> {
        self.work.send(work).await.map_err(|_| StreamError::ImporterStopped)?;
        self.transfers.received_bytes.inc_by(size as u64);
        self.progress.send_modify(|progress| progress.bytes += size as u64);
        Ok(())
    }
}

/// Unpacks a frame off the async threads.
async fn decode<T: Send + 'static>(
    decode: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StreamError> {
    let decoded = tasks::spawn_low_priority(decode).await;
    let decoded = decoded.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
    decoded.map_err(|error| StreamError::Retryable(error.to_string()))
}

fn shard_message(shard: ShardId, epoch: Epoch) -> peer::ShardEpoch {
    peer::ShardEpoch { shard: u32::from(shard.0), epoch: epoch.0 }
}

/// How many samples a chunk has.
fn samples_of(chunk: &ExportChunk) -> u64 {
    chunk.series.iter().map(|series| series.columns.len() as u64).sum()
}

/// Imports the frames that arrive, until the final message. Returns the number of new series. Blocks.
fn import(
    engine: &Engine,
    (shard, deleted_through): (ShardId, u64),
    mut inbox: mpsc::Receiver<ImportTask>,
) -> Result<u64, StorageError> {
    let mut importer = engine.importer(shard, deleted_through)?;
    let (mut waiting, mut weight, mut new_series) = (Vec::new(), 0, 0);
    while let Some(work) = inbox.blocking_recv() {
        let is_last = matches!(work, ImportTask::Finish);
        match work {
            ImportTask::Samples(chunk) => {
                weight += chunk.series.iter().map(|series| series.columns.weight()).sum::<usize>();
                waiting.push(chunk);
            }
            ImportTask::Auxiliary(auxiliary) => importer.ingest_auxiliary(&[auxiliary])?,
            ImportTask::Finish => {}
        }
        if is_last || weight >= IMPORT_SAMPLES {
            new_series += importer.ingest(&waiting)?.new_series;
            failpoints::hit("fetch: batch stored");
            waiting.clear();
            weight = 0;
        }
        if is_last {
            return Ok(new_series);
        }
    }
    Err(StorageError::Closed)
}

#[cfg(test)]
mod tests;
