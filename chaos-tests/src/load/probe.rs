//! A client that repeats one kind of request. Like Prometheus, it retries after a 5xx status and gives up after a 4xx status.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::fixture::services::send_delta;
use crate::load::history::longest_gap;
use crate::remote_write::Series;
use crate::{Endpoint, HttpResponse, now_ms};

/// The number of series of the metric `present`, which queries read.
pub(crate) const PRESENT_SERIES: usize = 100;
/// A client with several nodes tries the next one after this time. The time grows whenever all have failed.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// A healthy node needs a second to give up on the node to which it has forwarded a query.
const QUERY_FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Deduplication needs regular timestamps, so each request of an HA pair has all scrapes since the previous request.
const SCRAPE_INTERVAL_MS: i64 = 100;
/// The first request has the scrapes of this time.
const FIRST_SCRAPES_MS: i64 = 5 * SCRAPE_INTERVAL_MS;
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Write,
    HaPair,
    Delta,
    Push,
    Selector,
    Aggregation,
    Listing,
    /// Writes a new series of the metric `signal`, for an alerting rule.
    Signal,
}

/// The times of a successful request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Success {
    pub(crate) first_sent_ms: i64,
    pub(crate) answered_ms: i64,
}

/// The configuration of a [`Probe`].
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) kind: RequestKind,
    /// The name of the job or the HA pair.
    pub(crate) name: String,
    /// The nodes to use, round-robin.
    pub(crate) targets: Vec<Endpoint>,
    pub(crate) pause: Duration,
}

/// The contents of a request, which are the same in all its attempts.
#[derive(Clone, Copy)]
struct Request {
    number: usize,
    time_ms: i64,
    /// The time of the previous request.
    previous_ms: i64,
}

fn scrape_times(after_ms: i64, until_ms: i64) -> impl Iterator<Item = i64> {
    (after_ms / SCRAPE_INTERVAL_MS + 1..=until_ms / SCRAPE_INTERVAL_MS)
        .map(|scrape| scrape * SCRAPE_INTERVAL_MS)
}

impl Client {
    async fn send(&self, target: &Endpoint, request: Request) -> Result<HttpResponse> {
        let Request { number, time_ms, .. } = request;
        let name = self.name.as_str();
        match self.kind {
            RequestKind::Write => {
                let labels = [("__name__", "plain"), ("job", name)];
                target.write(&[Series::new(&labels, &[(time_ms, number as f64)])]).await
            }
            RequestKind::Signal => {
                let labels = [("__name__", "signal"), ("id", &number.to_string())];
                target.write(&[Series::new(&labels, &[(time_ms, 1.0)])]).await
            }
            RequestKind::HaPair => match self.send_scrapes(target, 1, request).await? {
                HttpResponse { status: 204, .. } => self.send_scrapes(target, 2, request).await,
                failure => Ok(failure),
            },
            RequestKind::Delta => send_delta(target, name, time_ms).await,
            RequestKind::Push => {
                let request = target.request("PUT", &format!("/metrics/job/{name}"))?;
                target.send(request.body(format!("pushed {number}\n"))).await
            }
            RequestKind::Selector => target.get("/api/v1/query", &[("query", "present[1h]")]).await,
            RequestKind::Aggregation => {
                let end = (time_ms / 1000 + 1).to_string();
                let query = "sum by (part) (count_over_time(present[1h]))";
                let parameters = [("query", query), ("start", &end), ("end", &end), ("step", "1")];
                target.get("/api/v1/query_range", &parameters).await
            }
            RequestKind::Listing => target.get("/api/v1/label/part/values", &[]).await,
        }
    }

    async fn send_scrapes(&self, target: &Endpoint, replica: u8, request: Request) -> Result<HttpResponse> {
        let labels = [("__name__", "paired"), ("__replica__", &replica.to_string()), ("cluster", &self.name)];
        let times = scrape_times(request.previous_ms, request.time_ms);
        let samples = Vec::from_iter(times.map(|time_ms| (time_ms + i64::from(replica), f64::from(replica))));
        target.write(&[Series::new(&labels, &samples)]).await
    }

    /// Returns the first response that a client does not retry.
    async fn send_with_retries(&self, request: Request) -> HttpResponse {
        let nodes = self.targets.len();
        let first_limit = match self.kind {
            RequestKind::Selector | RequestKind::Aggregation | RequestKind::Listing => QUERY_FAILOVER_TIMEOUT,
            _ => FAILOVER_TIMEOUT,
        };

        let mut failures = 0;
        loop {
            let target = &self.targets[(request.number + failures) % nodes];
            let limit = if nodes == 1 { STOP_TIMEOUT } else { first_limit * (1 + failures / nodes) as u32 };
            if let Ok(Ok(response)) = timeout(limit, self.send(target, request)).await
                && response.status < 500
            {
                return response;
            }

            failures += 1;
            sleep(RETRY_PAUSE).await;
        }
    }

    fn check_response(&self, response: &HttpResponse) -> Result<()> {
        ensure!(response.status < 300, "{response:?}");
        let pointer = match self.kind {
            RequestKind::Selector | RequestKind::Aggregation => "/data/result",
            RequestKind::Listing => "/data",
            _ => return Ok(()),
        };

        let body: Value = serde_json::from_str(&response.text)?;
        let found = body.pointer(pointer).and_then(Value::as_array).map_or(0, Vec::len);
        ensure!(
            found == PRESENT_SERIES || body["warnings"][0].is_string(),
            "{found} results without a warning"
        );
        Ok(())
    }

    /// Fails unless each of the acknowledged requests counts exactly once.
    async fn check_stored(&self, successes: &[Success]) -> Result<()> {
        let selector = match self.kind {
            RequestKind::Write => "plain{job",
            RequestKind::HaPair => "paired{cluster",
            RequestKind::Delta => "visits_total{job",
            RequestKind::Push => "pushed{job",
            _ => return Ok(()),
        };
        let samples = samples_of(&self.targets[0], &format!("{selector}='{}'}}", self.name)).await?;

        let stored = match self.kind {
            RequestKind::Delta => samples.last().map_or(0, |(_, total)| *total),
            // A retried push has a new timestamp.
            RequestKind::Push => samples.iter().map(|(_, number)| number).collect::<BTreeSet<_>>().len(),
            _ => samples.len(),
        };
        let acked = match successes.first().zip(successes.last()) {
            Some((first, last)) if self.kind == RequestKind::HaPair => {
                scrape_times(first.first_sent_ms - FIRST_SCRAPES_MS, last.first_sent_ms).count()
            }
            _ => successes.len(),
        };
        ensure!(stored == acked, "{acked} samples were acknowledged, and {stored} are stored");
        Ok(())
    }
}

/// The timestamps and values of the last hour of one series of whole numbers.
pub(crate) async fn samples_of(endpoint: &Endpoint, selector: &str) -> Result<Vec<(i64, usize)>> {
    let found = endpoint.query(&format!("{selector}[1h]"), now_ms() + 1000).await?.complete()?;
    let points =
        found.result[0]["values"].as_array().with_context(|| format!("{selector} has no samples"))?;
    let sample = |point: &Value| {
        Some(((point[0].as_f64()? * 1000.0).round() as i64, point[1].as_str()?.parse().ok()?))
    };
    points
        .iter()
        .map(|point| sample(point).with_context(|| format!("{selector} has the sample {point}")))
        .collect()
}

/// A running [`Client`].
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) client: Client,
    successes: Arc<Mutex<Vec<Success>>>,
    stop: oneshot::Receiver<()>,
    task: JoinHandle<Result<()>>,
}

impl Probe {
    pub(crate) fn start(client: Client) -> Self {
        let successes = Arc::default();
        let (running, stop) = oneshot::channel();
        let task = tokio::spawn(run(client.clone(), Arc::clone(&successes), running));
        Self { client, successes, stop, task }
    }

    /// The requests so far, by their number.
    pub(crate) fn successes(&self) -> Vec<Success> {
        self.successes.lock().clone()
    }

    /// The longest time without a success, from `from_ms` until now.
    pub(crate) fn longest_gap(&self, from_ms: i64) -> Duration {
        longest_gap(self.successes.lock().iter().map(|success| success.answered_ms), from_ms, now_ms())
    }

    /// Completes the current request. Fails if a response or the stored data is wrong.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        self.stop.close();
        timeout(STOP_TIMEOUT, &mut self.task).await.context("the last request does not succeed")???;
        self.client.check_stored(&self.successes()).await
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    client: Client,
    successes: Arc<Mutex<Vec<Success>>>,
    mut running: oneshot::Sender<()>,
) -> Result<()> {
    let mut outcome = Ok(());
    for number in 0.. {
        let first_sent_ms = now_ms();
        let previous_ms =
            successes.lock().last().map_or(first_sent_ms - FIRST_SCRAPES_MS, |last| last.first_sent_ms);
        let response =
            client.send_with_retries(Request { number, time_ms: first_sent_ms, previous_ms }).await;
        outcome = outcome.and(client.check_response(&response));
        successes.lock().push(Success { first_sent_ms, answered_ms: now_ms() });

        if timeout(client.pause, running.closed()).await.is_ok() {
            break;
        }
    }
    outcome
}
