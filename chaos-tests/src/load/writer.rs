//! Write load that records which samples were acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::task::JoinHandle;

use crate::Endpoint;
use crate::load::history::{History, SentSample, WRITER_METRIC, WriteOutcome, traceable_value};
use crate::remote_write::{Series, compress, encode};
use crate::wait::{eventually, now_ms};

/// Maximum number of requests of one writer. It then stops by itself.
const REQUESTS_MAX: u32 = 20_000;

/// The pause before a request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The configuration of a [`Writer`].
#[derive(Debug, Clone)]
pub struct WriterOptions {
    /// The writer's number, unique in its test and below 2^20.
    pub number: u32,
    /// Number of series. Each request has one sample of each.
    pub lanes: u32,
    /// The nodes to write to, round-robin.
    pub targets: Vec<Endpoint>,
    /// Number of retries of an unacknowledged request, each on the next target, as real clients do.
    pub retries: u32,
    /// The pause between two requests, which limits the amount of data that a test reads back.
    pub pause: Duration,
}

/// A task that writes until it is stopped, one request after the other.
#[derive(Debug)]
pub struct Writer {
    number: u32,
    stop: Arc<AtomicBool>,
    distrust_acks: Arc<AtomicBool>,
    acked: Arc<AtomicUsize>,
    task: JoinHandle<Vec<SentSample>>,
}

impl Writer {
    /// The usual pause between two requests.
    pub const PAUSE: Duration = Duration::from_millis(2);

    /// Starts to write.
    pub fn start(options: WriterOptions) -> Self {
        let (stop, distrust_acks) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let acked = Arc::new(AtomicUsize::new(0));
        let number = options.number;
        let task =
            tokio::spawn(run(options, Arc::clone(&stop), Arc::clone(&distrust_acks), Arc::clone(&acked)));
        Self { number, stop, distrust_acks, acked, task }
    }

    /// How many samples were acked so far.
    pub fn acked(&self) -> usize {
        self.acked.load(Ordering::Acquire)
    }

    /// Returns a function that reads the current number of acknowledged samples.
    pub fn counter(&self) -> impl Fn() -> usize + Send + 'static {
        let acked = Arc::clone(&self.acked);
        move || acked.load(Ordering::Acquire)
    }

    /// Waits until `more` further samples are acked.
    pub async fn wait_acked(&self, more: usize, limit: Duration) -> Result<()> {
        let goal = self.acked() + more;
        let what = format!("{more} more acked samples of writer {}", self.number);
        eventually(&what, limit, async || {
            if self.acked() >= goal {
                return Ok(Some(()));
            }
            bail!("{} of {goal} are acked", self.acked())
        })
        .await
    }

    /// Counts acknowledged samples as unknown from now on. On Linux, an fdatasync that races with the
    /// power-cut ioctl can succeed without having written.
    pub fn distrust_acks(&self) {
        self.distrust_acks.store(true, Ordering::SeqCst);
    }

    /// Trusts acknowledgements again, once the disks have their power back.
    pub fn trust_acks(&self) {
        self.distrust_acks.store(false, Ordering::SeqCst);
    }

    /// Stops the writer, and returns its history.
    pub async fn stop(self) -> Result<History> {
        self.stop.store(true, Ordering::Release);
        let sent = self.task.await.context("the writer panicked")?;
        Ok(History::new(self.number, sent))
    }
}

async fn run(
    options: WriterOptions,
    stop: Arc<AtomicBool>,
    distrust_acks: Arc<AtomicBool>,
    acked: Arc<AtomicUsize>,
) -> Vec<SentSample> {
    let WriterOptions { number, lanes, targets, retries, pause } = options;
    let lane_labels: Vec<String> = (0..lanes).map(|lane| lane.to_string()).collect();
    let writer_label = number.to_string();
    let mut sent = Vec::new();
    let mut timestamp_ms = 0;
    let mut sequence = 0;
    let mut targets = targets.iter().cycle();
    for request in 0..REQUESTS_MAX {
        if stop.load(Ordering::Acquire) {
            break;
        }
        timestamp_ms = now_ms().max(timestamp_ms + 1);
        let first = sent.len();
        let mut series = Vec::new();
        for (lane, lane_label) in (0..lanes).zip(&lane_labels) {
            sequence += 1;
            let labels = [("__name__", WRITER_METRIC), ("lane", lane_label), ("writer", &writer_label)];
            series.push(Series::new(&labels, &[(timestamp_ms, traceable_value(number, sequence))]));
            // The outcome is unknown until there is a response.
            sent.push(SentSample { lane, timestamp_ms, sequence, outcome: WriteOutcome::Unknown });
        }
        let mut outcome = send(targets.next(), &series).await;
        for _ in 0..retries {
            if outcome == WriteOutcome::Acked {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            let again = send(targets.next(), &series).await;
            // A retry that was not sent does not undo what an earlier attempt may have stored.
            outcome = if again == WriteOutcome::NotSent { outcome } else { again };
        }
        if outcome == WriteOutcome::Acked && distrust_acks.load(Ordering::SeqCst) {
            outcome = WriteOutcome::Unknown;
        }
        sent[first..].iter_mut().for_each(|sample| sample.outcome = outcome);
        if outcome == WriteOutcome::Acked {
            acked.fetch_add(lane_labels.len(), Ordering::AcqRel);
        }
        assert_eq!(sent.len(), (request as usize + 1) * lane_labels.len());
        tokio::time::sleep(pause).await;
    }
    sent
}

async fn send(target: Option<&Endpoint>, series: &[Series]) -> WriteOutcome {
    let Some(target) = target else { return WriteOutcome::NotSent };
    let body = compress(&encode(series));
    match target.write_body(body).await {
        Ok(reply) if (200..300).contains(&reply.status) => WriteOutcome::Acked,
        Ok(_) => WriteOutcome::Unknown,
        Err(error) => {
            // No connection: no byte was sent. Anything else may have got through.
            let refused = error.downcast_ref::<reqwest::Error>().is_some_and(reqwest::Error::is_connect);
            if refused { WriteOutcome::NotSent } else { WriteOutcome::Unknown }
        }
    }
}
