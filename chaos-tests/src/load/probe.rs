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
    pub(crate) targets: Arc<Mutex<Vec<Endpoint>>>,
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
    fn target(&self, turn: usize) -> Endpoint {
        let targets = self.targets.lock();
        targets[turn % targets.len()].clone()
    }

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
            RequestKind::Selector => target.get("/api/v1/query", &[("query", "present[2h]")]).await,
            RequestKind::Aggregation => {
                let end = (time_ms / 1000 + 1).to_string();
                let query = "sum by (part) (count_over_time(present[2h]))";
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
        let first_limit = match self.kind {
            RequestKind::Selector | RequestKind::Aggregation | RequestKind::Listing => QUERY_FAILOVER_TIMEOUT,
            _ => FAILOVER_TIMEOUT,
        };

        let mut failures = 0;
        loop {
            let nodes = self.targets.lock().len();
            let target = self.target(request.number + failures);
            let limit = if nodes == 1 { STOP_TIMEOUT } else { first_limit * (1 + failures / nodes) as u32 };
            if let Ok(Ok(response)) = timeout(limit, self.send(&target, request)).await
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
        let results = body.pointer(pointer).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let is_right = |series: &Value| matches!(series["values"].as_array().map(Vec::as_slice), Some([point]) if point[1] == "1");
        ensure!(self.kind == RequestKind::Listing || results.iter().all(is_right), "wrong values: {body}");

        let found = results.len();
        ensure!(found == PRESENT_SERIES, "a successful response has {found} results");
        Ok(())
    }

    /// The number of stored samples that stand for a request or scrape. `None` if the client stores none.
    async fn count_stored(&self) -> Result<Option<usize>> {
        let selector = match self.kind {
            RequestKind::Write => "plain{job",
            RequestKind::HaPair => "paired{cluster",
            RequestKind::Delta => "visits_total{job",
            RequestKind::Push => "pushed{job",
            _ => return Ok(None),
        };
        let samples = samples_of(&self.target(0), &format!("{selector}='{}'}}", self.name)).await?;

        Ok(Some(match self.kind {
            RequestKind::Delta => samples.last().map_or(0, |(_, total)| *total),
            // A retried push has a new timestamp.
            RequestKind::Push => samples.iter().map(|(_, number)| number).collect::<BTreeSet<_>>().len(),
            _ => samples.len(),
        }))
    }

    /// The number of samples that these requests have sent.
    fn count_sent(&self, requests: &[Success]) -> usize {
        match requests.first().zip(requests.last()) {
            Some((first, last)) if self.kind == RequestKind::HaPair => {
                scrape_times(first.first_sent_ms - FIRST_SCRAPES_MS, last.first_sent_ms).count()
            }
            _ => requests.len(),
        }
    }
}

/// The timestamps and values of the last two hours of one series of whole numbers.
pub(crate) async fn samples_of(endpoint: &Endpoint, selector: &str) -> Result<Vec<(i64, usize)>> {
    let found = endpoint.query(&format!("{selector}[2h]"), now_ms() + 1000).await?.complete()?;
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

/// The outcomes of a client's requests.
#[derive(Debug, Default)]
struct Outcomes {
    successes: Vec<Success>,
    /// The first wrong response since the last check.
    wrong: Option<anyhow::Error>,
}

/// A running [`Client`].
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) client: Client,
    outcomes: Arc<Mutex<Outcomes>>,
    stop: oneshot::Receiver<()>,
    task: JoinHandle<()>,
}

impl Probe {
    pub(crate) fn start(client: Client) -> Self {
        let outcomes = Arc::default();
        let (running, stop) = oneshot::channel();
        let task = tokio::spawn(run(client.clone(), Arc::clone(&outcomes), running));
        Self { client, outcomes, stop, task }
    }

    /// The requests so far, by their number.
    pub(crate) fn successes(&self) -> Vec<Success> {
        self.outcomes.lock().successes.clone()
    }

    /// The longest time without a success, from `from_ms` until now.
    pub(crate) fn longest_gap(&self, from_ms: i64) -> Duration {
        longest_gap(self.successes().iter().map(|success| success.answered_ms), from_ms, now_ms())
    }

    /// Fails if a response was wrong, or unless each of the acknowledged requests counts exactly once.
    pub(crate) async fn check(&self) -> Result<()> {
        if let Some(error) = self.outcomes.lock().wrong.take() {
            return Err(error);
        }

        let acked = self.client.count_sent(&self.successes());
        let Some(stored) = self.client.count_stored().await? else { return Ok(()) };
        let mut begun = self.successes();
        if !self.task.is_finished() {
            begun.push(Success { first_sent_ms: now_ms(), answered_ms: now_ms() });
        }

        let sent = self.client.count_sent(&begun);
        ensure!(
            (acked..=sent).contains(&stored),
            "{acked} samples were acknowledged, and {stored} are stored"
        );
        Ok(())
    }

    /// Completes the current request, and sends no more.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        self.stop.close();
        Ok(timeout(STOP_TIMEOUT, &mut self.task).await.context("the last request does not succeed")??)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(client: Client, outcomes: Arc<Mutex<Outcomes>>, mut running: oneshot::Sender<()>) {
    let mut previous_ms = None;
    for number in 0.. {
        let time_ms = now_ms();
        let request =
            Request { number, time_ms, previous_ms: previous_ms.unwrap_or(time_ms - FIRST_SCRAPES_MS) };
        let response = client.send_with_retries(request).await;
        previous_ms = Some(time_ms);

        if let Err(error) = client.check_response(&response) {
            outcomes.lock().wrong.get_or_insert(error);
        }
        outcomes.lock().successes.push(Success { first_sent_ms: time_ms, answered_ms: now_ms() });

        if timeout(client.pause, running.closed()).await.is_ok() {
            break;
        }
    }
}
