//! What becomes of a node that is offered far more than it can take: a row for each phase.
//!
//! The node has a core, or a part of one, and the senders have the other one: so they can offer ten times what it takes, and do
//! not take its time. There are many hosts, and each sends in order, as Prometheus does: the same request until it is stored, and
//! then the next. A refusal does not slow them down.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::remote_write::{compress, encode_labels, put_series, put_varint};
use crate::servers::process::{forget_peak, peak_bytes};
use crate::{Cluster, ClusterOptions, Endpoint, Tolerance, eventually, now_ms};

/// Series in a request, one sample of each.
pub const SAMPLES: usize = 2000;
/// Connections that find out how much the node can take.
const CLOSED_LOOPS: usize = 16;
/// Most requests that are under way; more are not sent, as a sender would have no connection for them.
const UNDER_WAY_MAX: usize = 2000;
/// Hosts of a tenant that has few series. A request has the samples of one host.
pub const FEW_HOSTS: usize = 128;
/// Metrics of a host.
const METRICS: usize = 50;
/// The label that is new in each sample of [`Load::NewSeries`].
pub const NEW_LABEL: &str = "request_id";

/// What senders do after a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Senders {
    /// They wait as long as the answer tells them, as Prometheus does.
    Wait,
    /// They repeat the request at once.
    GoOn,
}

/// What is offered.
#[derive(Clone, Copy, Debug)]
pub enum Load {
    /// Samples of a tenant's hosts in turn; there are so many.
    Hosts(&'static str, usize),
    /// Samples of a tenant, each of a series that is new.
    NewSeries(&'static str),
}

impl Load {
    fn tenant(self) -> &'static str {
        match self {
            Self::Hosts(tenant, _) | Self::NewSeries(tenant) => tenant,
        }
    }

    /// The request that comes after so many others.
    fn request(self, number: usize) -> Vec<u8> {
        match self {
            Self::Hosts(_, hosts) => match FEW.get(number % hosts) {
                Some(host) => host.now(),
                None => Template::host(number % hosts).now(),
            },
            Self::NewSeries(_) => {
                let first = number * SAMPLES;
                let series = (first..first + SAMPLES).map(|i| labels("requests".into(), 0, (NEW_LABEL, i)));
                Template::new(series).now()
            }
        }
    }
}

/// A request that lacks only the time. Senders must take far less time than the node.
struct Template {
    request: Vec<u8>,
    /// Where the timestamps are.
    times: Vec<usize>,
}

/// Bytes of the timestamps of this century.
const TIME_BYTES: usize = 6;

static FEW: LazyLock<Vec<Template>> = LazyLock::new(|| (0..FEW_HOSTS).map(Template::host).collect());

impl Template {
    fn host(number: usize) -> Self {
        Self::new((0..SAMPLES).map(|i| labels(metric(i), number, ("n", i))))
    }

    fn new(series: impl Iterator<Item = Vec<u8>>) -> Self {
        let (mut request, mut times) = (Vec::new(), Vec::new());
        for (i, labels) in series.enumerate() {
            put_series(&mut request, &labels, &[(now_ms(), i as f64)]);
            times.push(request.len() - TIME_BYTES);
        }
        Self { request, times }
    }

    /// The request with the current time.
    fn now(&self) -> Vec<u8> {
        let (mut request, mut time) = (self.request.clone(), Vec::new());
        put_varint(&mut time, now_ms().cast_unsigned());
        for at in &self.times {
            request[*at..*at + TIME_BYTES].copy_from_slice(&time);
        }
        compress(&request)
    }
}

fn labels(name: String, host: usize, (last, value): (&str, usize)) -> Vec<u8> {
    let labels = [("__name__", name), ("instance", format!("host-{host}")), (last, value.to_string())];
    encode_labels(&labels.map(|(name, value)| (name.to_owned(), value)))
}

/// The metric of a series of a host.
fn metric(series: usize) -> String {
    format!("metric_{}", series % METRICS)
}

/// What came of a phase.
#[derive(Clone, Debug, Default)]
pub struct Phase {
    /// Samples per second that were sent, and those of them that were acknowledged.
    pub sent: f64,
    /// See there.
    pub accepted: f64,
    /// When each acknowledged request was sent, from the begin of the phase, and how long it took.
    pub accepted_times: Vec<(Duration, Duration)>,
    /// How long each refused one took.
    pub refused_times: Vec<Duration>,
    /// Requests without an answer.
    pub lost: usize,
    /// Most memory of the node.
    pub resident_bytes: u64,
    /// What the node said if a tenant was over a rate.
    limit: Option<String>,
}

impl Phase {
    /// Requests that were not stored.
    pub fn refusals(&self) -> usize {
        self.refused_times.len() + self.lost
    }

    /// How long all but one in a hundred acknowledged requests took at most.
    pub fn p99(&self) -> Duration {
        p99(self.accepted_times.iter().map(|(_, took)| *took))
    }

    /// How long half of the acknowledged requests took at most that were sent in each second.
    pub fn medians(&self) -> BTreeMap<u64, Duration> {
        let mut seconds: BTreeMap<u64, Vec<Duration>> = BTreeMap::new();
        for (at, took) in &self.accepted_times {
            seconds.entry(at.as_secs()).or_default().push(*took);
        }
        let median = |mut times: Vec<Duration>| {
            times.sort_unstable();
            times[times.len() / 2]
        };
        seconds.into_iter().map(|(second, times)| (second, median(times))).collect()
    }
}

/// The time that all but one in a hundred need at most.
pub fn p99(times: impl Iterator<Item = Duration>) -> Duration {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times.get((times.len().max(1) - 1) * 99 / 100).copied().unwrap_or_default()
}

/// A node with a core and a memory limit of its own.
pub struct Host {
    cluster: Cluster,
    pid: u32,
}

fn pin(pid: u32, core: usize) -> Result<()> {
    let output =
        Command::new("taskset").args(["-a", "-c", "-p", &core.to_string(), &pid.to_string()]).output()?;
    ensure!(output.status.success(), "taskset: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Gives a process so many percent of a core. The group is left behind, empty: it costs nothing.
fn slow_down(pid: u32, percent: u32) -> Result<()> {
    let (name, (quota, period)) = (format!("saturn-excess-{pid}"), (percent * 100, 10_000));
    let (one, two) = (Path::new("/sys/fs/cgroup/cpu"), Path::new("/sys/fs/cgroup"));
    let group = if one.join("cpu.cfs_quota_us").exists() { one.join(name) } else { two.join(name) };
    std::fs::create_dir_all(&group).context("a part of a core needs root")?;
    if group.join("cpu.max").exists() {
        std::fs::write(group.join("cpu.max"), format!("{quota} {period}"))?;
    } else {
        std::fs::write(group.join("cpu.cfs_period_us"), period.to_string())?;
        std::fs::write(group.join("cpu.cfs_quota_us"), quota.to_string())?;
    }
    Ok(std::fs::write(group.join("cgroup.procs"), pid.to_string())?)
}

impl Host {
    /// Starts it with so many percent of a core. This process, and its threads so far, get the other core.
    pub async fn start(memory_bytes_max: u64, core_percent: u32) -> Result<Self> {
        let options = ClusterOptions {
            nodes: 1,
            memory_bytes_max: Some(memory_bytes_max),
            with_default_shards: true,
            ..ClusterOptions::default()
        };
        // The node inherits the core, and starts as many threads as it has cores.
        pin(std::process::id(), 0)?;
        let mut cluster = Cluster::start_with(options).await?;
        cluster.tolerate(Tolerance::Warnings);
        // A node is faster than a tenant may write by default.
        cluster.saturnctl(0, &["tenant", "set", "--all", "write_rate_max=unlimited"])?;
        let pid = cluster.pid(0)?;
        slow_down(pid, core_percent)?;
        pin(std::process::id(), 1)?;
        Ok(Self { cluster, pid })
    }

    fn endpoint(&self, tenant: &str) -> Endpoint {
        self.cluster.endpoint(0, tenant)
    }

    /// Samples per second that the node takes if senders wait for each answer.
    pub async fn peak(&self, load: Load, lasting: Duration) -> Result<f64> {
        let (begun, accepted) = (Instant::now(), Arc::new(AtomicUsize::new(0)));
        let mut senders = JoinSet::new();
        for sender in 0..CLOSED_LOOPS {
            let (endpoint, accepted) = (self.endpoint(load.tenant()), Arc::clone(&accepted));
            senders.spawn(async move {
                for number in (sender..).step_by(CLOSED_LOOPS) {
                    if begun.elapsed() > lasting {
                        break;
                    }
                    let reply = endpoint.write_body(load.request(number)).await;
                    if reply.is_ok_and(|reply| reply.status == 204) {
                        accepted.fetch_add(SAMPLES, Ordering::Relaxed);
                    }
                }
            });
        }
        senders.join_all().await;
        Ok(accepted.load(Ordering::Relaxed) as f64 / begun.elapsed().as_secs_f64())
    }

    /// Writes a sample of each series of a load's first requests, and waits for each.
    pub async fn write(&self, load: Load, requests: usize) -> Result<()> {
        for number in 0..requests {
            let reply = self.endpoint(load.tenant()).write_body(load.request(number)).await?;
            ensure!(reply.status == 204, "{reply:?}");
        }
        Ok(())
    }

    /// Offers so many samples per second for a while.
    pub async fn offer(&self, load: Load, senders: Senders, rate: f64, lasting: Duration) -> Result<Phase> {
        forget_peak(self.pid)?;
        let begun = Instant::now();
        let (endpoint, phase) = (self.endpoint(load.tenant()), Arc::new(Mutex::new(Phase::default())));
        // The numbers of the requests that can be sent, with those that were refused: no host has two under way.
        let free = match load {
            Load::Hosts(_, hosts) => hosts,
            Load::NewSeries(_) => UNDER_WAY_MAX,
        };
        let free: VecDeque<(usize, Option<Bytes>)> = (0..free).map(|number| (number, None)).collect();
        let free = Arc::new(Mutex::new(free));
        let (mut requests, mut due, mut sent) = (JoinSet::new(), 0_usize, 0_usize);
        while begun.elapsed() < lasting {
            let due_now = (begun.elapsed().as_secs_f64() * rate / SAMPLES as f64) as usize;
            while due < due_now {
                due += 1;
                let Some((number, refused)) = free.lock().pop_front() else { continue };
                sent += 1;
                let (endpoint, phase, free) = (endpoint.clone(), Arc::clone(&phase), Arc::clone(&free));
                requests.spawn(async move {
                    let request = refused.unwrap_or_else(|| load.request(number).into());
                    let (at, started) = (begun.elapsed(), Instant::now());
                    let reply = endpoint.write_body(request.clone()).await;
                    let took = started.elapsed();
                    let is_stored = reply.as_ref().is_ok_and(|reply| reply.status == 204);
                    let next = match load {
                        Load::Hosts(..) => (number, Some(request).filter(|_| !is_stored)),
                        // What is refused here is refused for good.
                        Load::NewSeries(_) => (number + UNDER_WAY_MAX, None),
                    };
                    let wait = reply.as_ref().ok().and_then(|reply| reply.retry_after);
                    match wait.filter(|_| senders == Senders::Wait) {
                        Some(wait) => drop(tokio::spawn(async move {
                            tokio::time::sleep(wait).await;
                            free.lock().push_back(next);
                        })),
                        None => free.lock().push_back(next),
                    }
                    let mut phase = phase.lock();
                    match reply {
                        Ok(reply) if reply.status == 429 => phase.limit = Some(reply.text),
                        Ok(_) if is_stored => phase.accepted_times.push((at, took)),
                        Ok(_) => phase.refused_times.push(took),
                        Err(_) => phase.lost += 1,
                    }
                });
            }
            while requests.try_join_next().is_some() {}
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let seconds = begun.elapsed().as_secs_f64();
        requests.join_all().await;
        let mut phase = std::mem::take(&mut *phase.lock());
        if let Some(limit) = &phase.limit {
            bail!("this measures a limit and not the node: {limit}");
        }
        phase.sent = (sent * SAMPLES) as f64 / seconds;
        phase.accepted = (phase.accepted_times.len() * SAMPLES) as f64 / seconds;
        phase.resident_bytes = peak_bytes(self.pid)?;
        Ok(phase)
    }

    /// Changes a setting of a tenant.
    pub fn set(&self, tenant: &str, setting: &str) -> Result<()> {
        self.cluster.saturnctl(0, &["tenant", "set", "--tenant", tenant, setting]).map(drop)
    }

    /// How long it takes until `saturnctl metrics cardinality` prints a text.
    pub async fn wait_cardinality(&self, tenant: &'static str, text: &str) -> Result<Duration> {
        let begun = Instant::now();
        eventually("the label is named", Duration::from_secs(120), async || {
            let asked = self.cluster.spawn_saturnctl(0, &["metrics", "cardinality", "--tenant", tenant]);
            Ok(asked.await??.contains(text).then(|| begun.elapsed()))
        })
        .await
    }

    /// Samples that the node has of a tenant's hosts, of the last quarter of an hour.
    pub async fn samples(&self, tenant: &str) -> Result<usize> {
        let mut samples = 0;
        for series in 0..METRICS {
            let query = format!("sum(count_over_time({}[15m]))", metric(series));
            let answer = self.endpoint(tenant).query(&query, now_ms()).await?.complete()?;
            samples += answer.single()?.parse::<f64>()? as usize;
        }
        Ok(samples)
    }

    /// Ends the node.
    pub async fn finish(mut self) -> Result<()> {
        self.cluster.process(0)?.check_running()?;
        self.cluster.finish().await
    }
}
