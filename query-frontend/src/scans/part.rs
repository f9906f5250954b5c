//! The part of a scan that one node reads, and the way from its threads to its result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use saturn_cluster::{Serving, inline};
use saturn_model::{
    Fingerprint, Matcher, MemoryPool, MemoryReservation, SeriesColumns, ShardId, UnreadRange, work,
};
use saturn_promql::{EvalError, IsCancelled, ScanResult, Scanner};
use saturn_replication::MissingShard;
use tokio::sync::mpsc;

use crate::error::QueryError;
use crate::metrics::ScanMetrics;
use crate::scans::comparison_cache::ComparisonCache;
use crate::scans::job::{ScanError, ScanJob};
use crate::scans::owners::Owners;
use crate::scans::retractions::without_retractions;
use crate::scans::window_cache::WindowCache;
use crate::tenants::with_tenant_label;

/// The state that all scans on a node share.
pub(crate) struct ScanResources {
    pub(crate) memory: MemoryPool,
    pub(crate) window_cache: WindowCache,
    pub(crate) comparisons: ComparisonCache,
    pub(crate) metrics: ScanMetrics,
}

/// A scan, and the node that works on it.
pub(crate) struct ScanContext {
    pub(crate) job: ScanJob,
    pub(crate) owners: Owners,
    pub(crate) serving: Arc<Serving>,
    pub(crate) resources: Arc<ScanResources>,
}

impl ScanContext {
    pub(crate) fn memory(&self) -> MemoryPool {
        self.resources.memory.for_request(self.job.is_critical)
    }
}

/// An encoded result on its way to the node with the query.
pub(crate) struct EncodedResult {
    pub(crate) bytes: Vec<u8>,
    pub(crate) memory: MemoryReservation,
}

/// The data that a result does not cover.
#[derive(Default)]
pub(crate) struct Gaps {
    pub(crate) shards: Vec<MissingShard>,
    pub(crate) archive: UnreadRange,
}

/// One attempt to scan some shards. If it fails, its result is discarded.
pub(crate) struct Part {
    pub(crate) context: Arc<ScanContext>,
    pub(crate) shards: Vec<ShardId>,
    pub(crate) gaps: Mutex<Gaps>,
    result: Mutex<Option<ScanResult>>,
    /// If set, results are sent there instead of being merged.
    sender: Option<mpsc::Sender<EncodedResult>>,
    /// Whether the part waits for something that has no timeout of its own: a disk, or another node's scan.
    may_hang: AtomicBool,
    has_progressed: AtomicBool,
}

impl Part {
    pub(crate) fn new(
        context: &Arc<ScanContext>,
        shards: &[ShardId],
        sender: Option<mpsc::Sender<EncodedResult>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            shards: shards.to_vec(),
            gaps: Mutex::default(),
            result: Mutex::default(),
            sender,
            may_hang: AtomicBool::new(false),
            has_progressed: AtomicBool::new(false),
        })
    }

    pub(crate) fn set_may_hang(&self, may_hang: bool) {
        self.may_hang.store(may_hang, Ordering::Relaxed);
    }

    pub(crate) fn record_progress(&self) {
        // Many threads call this often, and a load leaves the cache line shared.
        if !self.has_progressed.load(Ordering::Relaxed) {
            self.has_progressed.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the part has hung since the previous call.
    pub(crate) fn is_stalled(&self) -> bool {
        !self.has_progressed.swap(false, Ordering::Relaxed) && self.may_hang.load(Ordering::Relaxed)
    }

    /// Returns when this node should decline another node's part, because it cannot reach the other replicas.
    pub(crate) async fn until_cut_off(&self) {
        if self.sender.is_none() {
            return std::future::pending().await;
        }
        self.context.serving.cluster.until_cut_off(&self.shards).await;
    }

    /// Runs a step of the evaluation on a thread that is cancelled with the part. An abandoned attempt must not
    /// exhaust the query's work budget, so only the evaluator sees the cancellation.
    fn evaluate<T>(
        &self,
        step: impl FnOnce(IsCancelled<'_>) -> Result<T, EvalError>,
    ) -> Result<T, QueryError> {
        let token = work::CancelToken::current();
        let cancelled = || {
            self.record_progress();
            token.as_ref().is_some_and(work::CancelToken::is_cancelled) || inline::has_given_up()
        };
        work::uncancelled(|| self.context.job.evaluate(|| step(&cancelled)))
    }

    /// Merges or sends the result of some series. Blocks.
    fn deliver(&self, result: ScanResult) -> Result<(), ScanError> {
        if !inline::may_block() {
            return Err(ScanError::Declined);
        }
        let Some((sender, encoded)) = self.merge_or_encode(result)? else { return Ok(()) };
        sender.blocking_send(encoded).map_err(|_| ScanError::Declined)
    }

    /// Merges or sends the result of an inline attempt.
    pub(crate) async fn deliver_small(&self, result: ScanResult) -> Result<(), ScanError> {
        let Some((sender, encoded)) = self.merge_or_encode(result)? else { return Ok(()) };
        sender.send(encoded).await.map_err(|_| ScanError::Declined)
    }

    /// Returns the result if it must be sent.
    fn merge_or_encode(
        &self,
        result: ScanResult,
    ) -> Result<Option<(&mpsc::Sender<EncodedResult>, EncodedResult)>, QueryError> {
        if result.series() == 0 {
            return Ok(None);
        }

        if let Some(sender) = &self.sender {
            let memory = self.context.memory().reserve(result.bytes())?;
            let bytes = self.evaluate(|cancelled| result.encode(cancelled))?;
            return Ok(Some((sender, EncodedResult { bytes, memory })));
        }
        match &mut *self.result.lock() {
            Some(all) => self.evaluate(|cancelled| all.merge(result, cancelled))?,
            none => *none = Some(result),
        }
        Ok(None)
    }

    /// Adds a result from another node. Blocks.
    pub(crate) fn add_encoded(&self, bytes: &[u8]) -> Result<(), QueryError> {
        let mut result = self.result.lock();
        let result = result.get_or_insert_with(|| ScanResult::new(&self.context.job.scan));
        self.evaluate(|cancelled| result.add_encoded(bytes, cancelled))
    }

    pub(crate) fn take_result(&self) -> Option<ScanResult> {
        self.result.lock().take()
    }
}

/// Passes the series that one thread reads to the result of a part. Its methods block.
pub(crate) struct Feed<'a> {
    part: &'a Part,
    scanner: Scanner,
    unread: UnreadRange,
}

impl<'a> Feed<'a> {
    pub(crate) fn new(part: &'a Part) -> Self {
        Self { part, scanner: Scanner::new(&part.context.job.scan), unread: UnreadRange::default() }
    }

    pub(crate) fn add(&mut self, fingerprint: Fingerprint, series: &SeriesColumns) -> Result<(), ScanError> {
        let job = &self.part.context.job;
        let matches =
            |matcher: &Matcher| matcher.matches(series.labels.get(matcher.name()).unwrap_or_default());
        if job.excluded.iter().any(|selector| selector.iter().all(matches)) {
            return Ok(());
        }

        self.unread.join(&series.omitted.unread);

        let mut series = without_retractions(series);
        if job.names_tenant {
            series.to_mut().labels = with_tenant_label(&series.labels, &job.selection.tenant);
        }
        self.scanner.identify(fingerprint);
        // Entering the evaluation changes counters that all threads of the query share.
        if self.scanner.add_without_evaluating(&series) {
            return Ok(());
        }
        self.part.evaluate(|cancelled| self.scanner.add(&series, cancelled))?;
        if self.scanner.is_full() { self.deliver() } else { Ok(()) }
    }

    /// See [`Scanner::check_extrapolated`].
    pub(crate) fn check_extrapolated(&self, read: usize, parts: usize) -> Result<(), QueryError> {
        self.part.context.job.evaluate(|| self.scanner.check_extrapolated(read, parts))
    }

    fn deliver(&mut self) -> Result<(), ScanError> {
        self.part.deliver(self.take()?)
    }

    /// Returns the result that has not been delivered.
    pub(crate) fn take(&mut self) -> Result<ScanResult, QueryError> {
        self.part.evaluate(|cancelled| self.scanner.take(cancelled))
    }

    pub(crate) fn finish(mut self) -> Result<(), ScanError> {
        self.deliver()?;

        self.part.gaps.lock().archive.join(&self.unread);
        Ok(())
    }
}
