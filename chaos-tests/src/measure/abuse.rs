//! Measures the impact of misbehaving clients on one node and on a well-behaved client, with one result per
//! scenario.
//!
//! The well-behaved client (the bystander) writes at a steady rate. The results are how many of its writes
//! are accepted in time, their latency, and the node's memory. The node runs in a control group with a memory
//! limit, as in a container, and is killed if it exceeds it.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::remote_write::{compress, encode_labels, put_series};
use crate::servers::process::{peak_bytes, reset_peak};
use crate::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms, resident_bytes};

/// Number of the bystander's series. Each request has one sample of each.
const BYSTANDER_SERIES: usize = 1000;
/// Time between two of its requests.
const BYSTANDER_EVERY: Duration = Duration::from_millis(50);
/// Number of series in one request of the initial data.
const SERIES_PER_REQUEST: usize = 5000;

/// A kind of client misbehaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abuse {
    /// Another tenant writes over this many connections as fast as it can.
    Flood(usize),
    /// This many connections send nothing.
    Idle(usize),
    /// This many connections send a header byte by byte.
    SlowHeaders(usize),
    /// This many writers send the first byte of a chunked body and no more.
    SilentWriters(usize),
    /// This many concurrent queries read all series.
    HeavyQueries(usize),
    /// One query reads all samples of the last hour.
    AllSamples,
    /// Each of ten requests creates this many new series.
    NewSeries(usize),
    /// Queries with a regular expression that matches slowly, over many values.
    SlowExpression,
}

impl fmt::Display for Abuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flood(count) => {
                write!(f, "another tenant writes over {count} connections as fast as it can")
            }
            Self::Idle(count) => write!(f, "{count} connections send nothing"),
            Self::SlowHeaders(count) => write!(f, "{count} connections send one byte of a header every 2 s"),
            Self::SilentWriters(count) => {
                write!(f, "{count} writers send the first byte of a body and no more")
            }
            Self::HeavyQueries(1) => f.write_str("a query over all series"),
            Self::HeavyQueries(count) => write!(f, "{count} queries at once over all series"),
            Self::AllSamples => f.write_str("a query for all samples of an hour"),
            Self::NewSeries(count) => write!(f, "{} new series in ten requests", 10 * count),
            Self::SlowExpression => f.write_str("200 queries with a slow regular expression"),
        }
    }
}

/// The measurements of one scenario.
#[derive(Clone, Debug)]
pub struct AbuseResult {
    /// The scenario.
    pub abuse: Abuse,
    /// The number of the bystander's writes, and how many of them were accepted.
    pub writes: (usize, usize),
    /// The 50th and 99th percentiles of its write latency.
    pub latency: [Duration; 2],
    /// The node's peak memory during the scenario, and its memory before.
    pub resident_bytes: [u64; 2],
    /// A summary of the responses that the misbehaving clients received.
    pub responses: String,
}

impl AbuseResult {
    /// Returns the share of the bystander's writes that was accepted.
    pub fn accepted(&self) -> f64 {
        self.writes.1 as f64 / self.writes.0.max(1) as f64
    }
}

/// The node under test, with series to query.
pub struct AbuseRunner {
    cluster: Cluster,
    pid: u32,
}

impl AbuseRunner {
    /// Starts a node with this memory limit, and writes `series` series with samples of the last 15 minutes.
    pub async fn start(memory_bytes_max: u64, series: usize) -> Result<Self> {
        raise_file_limit()?;
        let options = ClusterOptions {
            nodes: 1,
            memory_bytes_max: Some(memory_bytes_max),
            with_default_shards: true,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        // The node may log that it rejects requests.
        cluster.tolerate(LogTolerance::Warnings);
        let endpoint = cluster.endpoint(0, "heavy");
        let end_ms = now_ms();
        let times: Vec<i64> = (0..60).rev().map(|step| end_ms - 15_000 * step).collect();
        for first in (0..series).step_by(SERIES_PER_REQUEST) {
            let mut request = Vec::new();
            for number in first..(first + SERIES_PER_REQUEST).min(series) {
                let samples: Vec<(i64, f64)> = times
                    .iter()
                    .map(|time| (*time, (time / 1000 % 100_000 + number as i64) as f64))
                    .collect();
                put_series(&mut request, &encode_labels(&labels("heavy", number)), &samples);
            }
            expect_written(&endpoint, compress(&request)).await?;
        }
        let pid = cluster.pid(0)?;
        Ok(Self { cluster, pid })
    }

    /// Runs a scenario for `duration`.
    pub async fn run(&mut self, abuse: Abuse, duration: Duration) -> Result<AbuseResult> {
        let before = resident_bytes(self.pid)?;
        reset_peak(self.pid)?;
        let stop = Arc::new(AtomicBool::new(false));
        let bystander = tokio::spawn(bystander(self.cluster.endpoint(0, "bystander"), Arc::clone(&stop)));
        let responses = self.begin(abuse, duration).await;
        stop.store(true, Ordering::Release);
        let (writes, latency) = bystander.await.context("the bystander panicked")?;
        self.cluster.process(0)?.check_running().with_context(|| abuse.to_string())?;
        Ok(AbuseResult {
            abuse,
            writes,
            latency,
            resident_bytes: [peak_bytes(self.pid)?, before],
            responses: responses?,
        })
    }

    /// How many HTTP connections are open.
    pub async fn connections(&self) -> Result<usize> {
        let text = self.cluster.endpoint(0, "heavy").get("/metrics", &[]).await?.text;
        let line = text.lines().find_map(|line| line.strip_prefix("saturn_http_connections "));
        Ok(line.context("/metrics says nothing of connections")?.parse()?)
    }

    /// Waits until at most so many connections are open.
    pub async fn wait_connections(&self, at_most: usize, limit: Duration) -> Result<()> {
        eventually("idle connections are closed", limit, async || {
            let open = self.connections().await?;
            ensure!(open <= at_most, "{open} are open");
            Ok(Some(()))
        })
        .await
    }

    /// Ends the node.
    pub async fn finish(self) -> Result<()> {
        self.cluster.finish().await
    }

    async fn begin(&self, abuse: Abuse, duration: Duration) -> Result<String> {
        let address: SocketAddr = self.cluster.http_address(0).parse()?;
        let endpoint = self.cluster.endpoint(0, "heavy");
        let end = Instant::now() + duration;
        match abuse {
            Abuse::Flood(count) => flood(&self.cluster.endpoint(0, "flood"), count, end).await,
            Abuse::Idle(count) => {
                let connections = open(address, count).await?;
                tokio::time::sleep(duration).await;
                Ok(format!("{} connections were accepted", connections.len()))
            }
            Abuse::SlowHeaders(count) => {
                let mut connections = open(address, count).await?;
                for byte in
                    b"GET /api/v1/query?query=up HTTP/1.1\r\nX-Slow: ".iter().chain(std::iter::repeat(&b'a'))
                {
                    if Instant::now() >= end {
                        break;
                    }
                    for connection in &mut connections {
                        // A connection that the node has closed is not reopened.
                        let _ = connection.write_all(&[*byte]).await;
                    }
                    tokio::time::sleep(Duration::from_secs(2)).await;
                }
                Ok("-".to_owned())
            }
            Abuse::SilentWriters(count) => {
                let mut connections = open(address, count).await?;
                let start =
                    b"POST /api/v1/write HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-protobuf\r\n\
                              Transfer-Encoding: chunked\r\n\r\n1\r\n\0\r\n";
                for connection in &mut connections {
                    connection.write_all(start).await?;
                }
                tokio::time::sleep(duration).await;
                Ok("-".to_owned())
            }
            Abuse::HeavyQueries(count) => {
                let expression = "sum by (instance) (rate({__name__=~\".+\"}[5m]))";
                run_queries(&endpoint, count, move |number| vary(expression, number)).await
            }
            Abuse::AllSamples => {
                run_queries(&endpoint, 1, |_| ("{__name__=~\".+\"}[1h]".to_owned(), QueryRange::Instant))
                    .await
            }
            Abuse::NewSeries(count) => {
                let mut responses = StatusCounts::default();
                for request in 0..10 {
                    let numbers = request * count..(request + 1) * count;
                    let reply = endpoint.write_body(one_sample("new", numbers)).await;
                    responses.add(reply.map(|reply| reply.status));
                }
                Ok(responses.to_string())
            }
            Abuse::SlowExpression => {
                let expression = |number: usize| format!("count({{series=~\"(.*[0-9])?(.*x)?.*{number}\"}})");
                run_queries(&endpoint, 200, move |number| (expression(number), QueryRange::Instant)).await
            }
        }
    }
}

/// Lets this process, and those that it starts, have as many connections as the system allows.
fn raise_file_limit() -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}

fn labels(metric: &str, number: usize) -> Vec<(String, String)> {
    let label = |name: &str, value: String| (name.to_owned(), value);
    vec![
        label("__name__", format!("{metric}_{}", number % 100)),
        label("instance", format!("host-{}", number / 100)),
        label("series", format!("{metric}-{number}")),
    ]
}

/// A request with one sample of each of these series.
fn one_sample(metric: &str, numbers: std::ops::Range<usize>) -> Vec<u8> {
    let (mut request, now) = (Vec::new(), now_ms());
    for number in numbers {
        put_series(&mut request, &encode_labels(&labels(metric, number)), &[(now, number as f64)]);
    }
    compress(&request)
}

async fn expect_written(endpoint: &Endpoint, body: Vec<u8>) -> Result<()> {
    let reply = endpoint.write_body(body).await?;
    ensure!(reply.status == 204, "status {}: {}", reply.status, reply.text);
    Ok(())
}

/// Writes at a steady rate until it is stopped. Returns the numbers of all and of accepted requests, and the
/// 50th and 99th percentiles of their latency.
async fn bystander(endpoint: Endpoint, stop: Arc<AtomicBool>) -> ((usize, usize), [Duration; 2]) {
    let mut requests = JoinSet::new();
    let mut tick = tokio::time::interval(BYSTANDER_EVERY);
    while !stop.load(Ordering::Acquire) {
        tick.tick().await;
        let endpoint = endpoint.clone();
        requests.spawn(async move {
            let body = one_sample("bystander", 0..BYSTANDER_SERIES);
            let started = Instant::now();
            let accepted = expect_written(&endpoint, body).await.is_ok();
            (accepted, started.elapsed())
        });
    }
    let all = requests.join_all().await;
    let accepted = all.iter().filter(|(accepted, _)| *accepted).count();
    let mut times: Vec<Duration> = all.iter().map(|(_, took)| *took).collect();
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() - 1) * percent / 100];
    ((all.len(), accepted), [at(50), at(99)])
}

/// Connections from several addresses, as one has too few ports for many.
async fn open(to: SocketAddr, count: usize) -> Result<Vec<TcpStream>> {
    let mut connections = Vec::with_capacity(count);
    for number in 0..count {
        let socket = TcpSocket::new_v4()?;
        let from = Ipv4Addr::new(127, 0, 1, u8::try_from(number / 5000 + 1)?);
        socket.bind((from, 0).into())?;
        connections.push(socket.connect(to).await.with_context(|| format!("connection {number}"))?);
    }
    Ok(connections)
}

/// Writes as fast as the node responds.
async fn flood(endpoint: &Endpoint, connections: usize, end: Instant) -> Result<String> {
    let mut writers = JoinSet::new();
    for writer in 0..connections {
        let endpoint = endpoint.clone();
        writers.spawn(async move {
            let mut responses = StatusCounts::default();
            while Instant::now() < end {
                let body = one_sample("flood", writer * 1000..(writer + 1) * 1000);
                responses.add(endpoint.write_body(body).await.map(|reply| reply.status));
            }
            responses
        });
    }
    let mut responses = StatusCounts::default();
    writers.join_all().await.into_iter().for_each(|own| responses.merge(own));
    Ok(responses.to_string())
}

/// The time range of a query.
#[derive(Clone, Copy, Debug)]
enum QueryRange {
    Instant,
    /// The last ten minutes, in steps of 10 s.
    TenMinutes,
}

/// Makes each query different, as those of dashboards are.
fn vary(expression: &str, number: usize) -> (String, QueryRange) {
    (format!("{expression} + {number}"), QueryRange::TenMinutes)
}

async fn run_queries(
    endpoint: &Endpoint,
    count: usize,
    build_query: impl Fn(usize) -> (String, QueryRange),
) -> Result<String> {
    let mut queries = JoinSet::new();
    for number in 0..count {
        let (endpoint, (query, range)) = (endpoint.clone(), build_query(number));
        let now = now_ms() / 1000;
        queries.spawn(async move {
            let (path, times) = match range {
                QueryRange::Instant => ("/api/v1/query", vec![("time", now)]),
                QueryRange::TenMinutes => {
                    ("/api/v1/query_range", vec![("start", now - 600), ("end", now), ("step", 10)])
                }
            };
            let request = endpoint.request("GET", path)?.query(&[("query", query)]).query(&times);
            let mut response = request.timeout(Duration::from_secs(130)).send().await?;
            let status = response.status().as_u16();
            // Read and discard the whole body.
            while response.chunk().await?.is_some() {}
            anyhow::Ok(status)
        });
    }
    let mut responses = StatusCounts::default();
    queries.join_all().await.into_iter().for_each(|status| responses.add(status));
    Ok(responses.to_string())
}

/// Counts of responses by status.
#[derive(Clone, Debug, Default)]
struct StatusCounts(std::collections::BTreeMap<String, usize>);

impl StatusCounts {
    fn add(&mut self, status: Result<u16>) {
        let text = status.map_or_else(|_| "no answer".to_owned(), |status| status.to_string());
        *self.0.entry(text).or_default() += 1;
    }

    fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(status_text, count)| *self.0.entry(status_text).or_default() += count);
    }
}

impl fmt::Display for StatusCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> =
            self.0.iter().map(|(status_text, count)| format!("{count} × {status_text}")).collect();
        f.write_str(&texts.join(", "))
    }
}
