//! Moves the reference workload from Prometheus 3 and VictoriaMetrics, while clients write live samples, and the import and a
//! node are killed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, setpriority_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::excess::p99;
use crate::remote_write::{Series, compress, encode};
use crate::workload::{
    DAY_MS, HOUR_MS, MINUTE_MS, ReferenceDeployment, TENANTS, Workload, WorkloadSeries, deliver,
    write_blocks, write_requests,
};
use crate::{
    ClusterOptions, Endpoint, LogTolerance, Process, Prometheus, PrometheusOptions, SeriesOrder,
    VictoriaMetrics, compare, eventually, now_ms,
};

const DAYS: i64 = 28;
const LIMIT: Duration = Duration::from_secs(1800);
const SERIES_PER_WRITE: usize = 200;
const WRITES_PER_NEW_SERIES: usize = 150;
const KILLED_NODE: usize = 2;

/// The last query needs native histograms, which VictoriaMetrics lacks.
const QUERIES: [&str; 7] = [
    "sum by (namespace) (rate(container_cpu_usage_seconds_total[2h]))",
    "sum(resets(container_cpu_usage_seconds_total[6h]))",
    "sum by (node) (max_over_time(container_memory_working_set_bytes[1h]))",
    "sum(count_over_time(kube_pod_info[6h]))",
    "sum by (owner_kind) (container_memory_working_set_bytes * on (namespace, pod) group_left (owner_kind) kube_pod_owner)",
    "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[2h])))",
    "histogram_quantile(0.9, sum(rate(rpc_duration_seconds[2h])))",
];

/// The size of a migration.
#[derive(Clone, Debug)]
pub struct MigrationOptions {
    /// The scale of the workload.
    pub scale: f64,
    /// Lengthens all scrape intervals.
    pub interval_factor: i64,
    /// The value of `--parallel`.
    pub parallel: u16,
    /// Whether the cluster has 64 shards.
    pub with_default_shards: bool,
    /// How long live writes are measured without an import.
    pub baseline: Duration,
    /// The time between two live writes.
    pub write_every: Duration,
    /// Whether the sources and the import run with the lowest priority, because they would have machines of their own.
    /// Any other load on the machine then starves them.
    pub with_low_priority: bool,
}

/// The measurements of the import from one source.
#[derive(Debug)]
pub struct MigrationResult {
    /// The name of the source.
    pub source: &'static str,
    /// The imported samples.
    pub samples: u64,
    /// The bytes that were read from the source twice, as a share of all.
    pub repeated: f64,
    /// The 99th percentile of live writes before and during the import.
    pub write_p99: [Duration; 2],
}

struct Migration {
    options: MigrationOptions,
    deployment: ReferenceDeployment,
    series: Vec<WorkloadSeries>,
    /// The old systems have these times, and clients have also sent the last hour to Saturn.
    times: Range<i64>,
}

/// Fails if a live write is rejected, the verification fails, or a query differs from Prometheus.
pub async fn migrate(options: MigrationOptions) -> Result<[MigrationResult; 2]> {
    let end = now_ms() / MINUTE_MS * MINUTE_MS;
    let times = end - DAYS * DAY_MS..end;
    let workload = Workload { seed: 1, scale: options.scale, times: times.clone(), history_days: 0 };
    let mut series = workload.series(|metric| QUERIES.iter().any(|query| query.contains(metric)));
    series.iter_mut().for_each(|series| series.interval_ms *= options.interval_factor);

    let cluster = ClusterOptions {
        nodes: 3,
        with_default_shards: options.with_default_shards,
        ..ClusterOptions::default()
    };
    let mut deployment = ReferenceDeployment::start(cluster).await?;
    deployment.cluster.tolerate(LogTolerance::Warnings);
    let mut migration = Migration { options, deployment, series, times };

    let prometheus = migration.start_prometheus().await?;
    let from_prometheus = migration.import("prometheus", &prometheus.endpoint(), TENANTS[0]).await?;
    migration.compare(&prometheus.endpoint(), TENANTS[0], &QUERIES).await?;

    let victoria = migration.start_victoria().await?;
    let from_victoria = migration.import("victoriametrics", &victoria.endpoint(), TENANTS[1]).await?;
    migration.deployment.cluster.flush_and_compact().await?;
    migration.compare(&prometheus.endpoint(), TENANTS[1], &QUERIES[..QUERIES.len() - 1]).await?;

    drop((prometheus, victoria));
    migration.deployment.cluster.finish().await?;
    Ok([from_prometheus, from_victoria])
}

impl Migration {
    async fn start_prometheus(&self) -> Result<Prometheus> {
        let dir = self.deployment.cluster.dir();
        write_blocks(&self.series, self.times.clone(), &dir.join("prometheus"))?;

        let flags = [
            "--storage.tsdb.retention.time=1y",
            "--storage.tsdb.max-block-duration=2h",
            "--enable-feature=native-histograms",
        ];
        let options = PrometheusOptions {
            scrape_interval: Duration::from_hours(240_000),
            extra_args: flags.map(String::from).into(),
            ..PrometheusOptions::default()
        };
        let prometheus = Prometheus::start_version_3(dir, &options).await?;
        self.set_priority(prometheus.pid())?;
        Ok(prometheus)
    }

    async fn start_victoria(&self) -> Result<VictoriaMetrics> {
        let victoria = VictoriaMetrics::start(self.deployment.cluster.dir()).await?;
        let endpoint = [victoria.endpoint()];
        let floats = Vec::from_iter(
            self.series.iter().filter(|series| series.label("__name__") != "rpc_duration_seconds").cloned(),
        );
        for some in floats.chunks(500) {
            deliver(&endpoint, &write_requests(some, self.times.clone(), None)).await?;
        }

        endpoint[0].get("/internal/force_flush", &[]).await?.check(200, "")?;
        self.set_priority(victoria.pid())?;
        Ok(victoria)
    }

    fn niceness(&self) -> i32 {
        if self.options.with_low_priority { 19 } else { 0 }
    }

    fn set_priority(&self, pid: u32) -> Result<()> {
        if !self.options.with_low_priority {
            return Ok(());
        }

        for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = Pid::from_raw(thread?.file_name().to_string_lossy().parse()?);
            setpriority_process(thread, self.niceness())?;
        }
        Ok(())
    }

    /// Sends the last hour as live samples, and returns their series.
    async fn write_to_both(&self, tenant: &str) -> Result<Vec<Series>> {
        let overlap = self.times.end - HOUR_MS..self.times.end;
        deliver(&self.deployment.endpoints(tenant), &write_requests(&self.series, overlap.clone(), None))
            .await?;

        let is_active = |series: &&WorkloadSeries| {
            !series.floats(overlap.clone()).is_empty() || !series.histograms(overlap.clone()).is_empty()
        };
        let active: BTreeSet<_> =
            self.series.iter().filter(is_active).map(|series| series.labels.clone()).collect();
        let limit = format!("series_max={}", active.len() * 6 / 5);
        self.deployment.cluster.saturnctl(0, &["tenant", "set", "--tenant", tenant, &limit])?;
        Ok(active.into_iter().map(|labels| Series { labels, samples: Vec::new() }).collect())
    }

    async fn import(
        &mut self,
        source: &'static str,
        server: &Endpoint,
        tenant: &str,
    ) -> Result<MigrationResult> {
        let writer = LiveWriter {
            endpoints: self.deployment.endpoints(tenant),
            series: self.write_to_both(tenant).await?,
            write_every: self.options.write_every,
        };
        let baseline = tokio::time::sleep(self.options.baseline);
        let ((), before) = writer.during(baseline).await?;

        let (url, read_bytes) = counting_proxy(server).await?;
        let args = format!(
            "import {source} {url} --tenant={tenant} --start={} --end={} --parallel={}",
            self.times.start / 1000,
            self.times.end / 1000,
            self.options.parallel
        );
        let args = Vec::from_iter(args.split(' '));

        let (imported, during) = writer.during(self.import_with_faults(&args, tenant)).await?;
        imported?;
        let with_faults = read_bytes.swap(0, Ordering::Relaxed);

        let verified = self
            .deployment
            .cluster
            .spawn_saturnctl(0, &[&args[..], &["--verify-only", "-o=json"]].concat())
            .await??;
        let samples = serde_json::from_str::<serde_json::Value>(&verified)?["samples"]
            .as_u64()
            .context("no samples")?;
        let repeated = with_faults as f64 / read_bytes.load(Ordering::Relaxed) as f64 - 1.0;
        Ok(MigrationResult { source, samples, repeated, write_p99: [before, during] })
    }

    async fn import_with_faults(&mut self, args: &[&str], tenant: &str) -> Result<()> {
        let mut client = self.spawn_client(args, &format!("{tenant}-first.log"))?;
        self.wait_for_progress(&mut client, tenant, 0.2).await?;
        self.deployment.cluster.kill9(KILLED_NODE)?;
        self.wait_for_progress(&mut client, tenant, 0.4).await?;
        client.kill9()?;

        let mut client = self.spawn_client(args, &format!("{tenant}-second.log"))?;
        self.deployment.cluster.restart(KILLED_NODE).await?;
        ensure!(
            client.wait_end(LIMIT).await?.success() && client.log_text().contains("resuming"),
            "{}",
            client.log_text()
        );
        Ok(())
    }

    fn spawn_client(&self, args: &[&str], log: &str) -> Result<Process> {
        let cluster = &self.deployment.cluster;
        let saturnctl = cluster.saturnctl_command(0, args);
        let mut command = Command::new("nice");
        command.arg(format!("--adjustment={}", self.niceness()));
        command.arg(saturnctl.get_program()).args(saturnctl.get_args());
        command.envs(saturnctl.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Process::spawn("saturnctl", &mut command, &cluster.dir().join(log))
    }

    async fn wait_for_progress(&self, client: &mut Process, tenant: &str, share: f64) -> Result<()> {
        let endpoint = &self.deployment.endpoints(tenant)[0];
        let waiting = eventually("the import makes progress", LIMIT, async || {
            let progress = endpoint.data("/api/v1/imports", &[]).await?[0]["progress"].as_f64();
            Ok((progress >= Some(share) || client.ended()?.is_some()).then_some(()))
        });
        waiting.await?;
        client.check_running()
    }

    /// Compares all days, and the hours around the switch.
    async fn compare(&self, reference: &Endpoint, tenant: &str, queries: &[&str]) -> Result<()> {
        let endpoints = self.deployment.endpoints(tenant);
        let end = self.times.end - 1;
        for (query, endpoint) in queries.iter().zip(endpoints.iter().cycle()) {
            for (start, step) in [(self.times.start, 3 * HOUR_MS + MINUTE_MS), (end - 3 * HOUR_MS, MINUTE_MS)]
            {
                let expected = reference.query_range(query, start, end, step).await?;
                let actual = endpoint.query_range(query, start, end, step).await?.complete()?;
                ensure!(!expected.is_empty(), "{query} returns nothing");
                compare(&expected, &actual, SeriesOrder::Any)
                    .with_context(|| format!("{query} in {tenant}"))?;
            }
        }
        Ok(())
    }
}

/// Writes to the active series, and adds a few new ones. Those take longer, so the baseline has them too.
#[derive(Clone)]
struct LiveWriter {
    endpoints: Vec<Endpoint>,
    series: Vec<Series>,
    write_every: Duration,
}

impl LiveWriter {
    /// Also returns the 99th percentile of the writes meanwhile.
    async fn during<T>(&self, work: impl Future<Output = T>) -> Result<(T, Duration)> {
        let running = Arc::new(());
        let is_running = Arc::downgrade(&running);
        let mut writer = self.clone();
        let writing = tokio::spawn(async move {
            let mut latencies = Vec::new();
            while latencies.is_empty() || is_running.strong_count() > 0 {
                latencies.push(writer.write(latencies.len()).await?);
                tokio::time::sleep(writer.write_every).await;
            }
            anyhow::Ok(p99(latencies.into_iter()))
        });

        let outcome = work.await;
        drop(running);
        Ok((outcome, writing.await??))
    }

    async fn write(&mut self, number: usize) -> Result<Duration> {
        let is_new_due = number.is_multiple_of(WRITES_PER_NEW_SERIES);
        if is_new_due && number / WRITES_PER_NEW_SERIES < self.series.len() / 20 {
            self.series.push(Series::new(&[("__name__", "started"), ("at", &now_ms().to_string())], &[]));
        }

        let part = number % self.series.len().div_ceil(SERIES_PER_WRITE);
        let series = self.series.chunks_mut(SERIES_PER_WRITE).nth(part).expect("there are this many");
        series.iter_mut().for_each(|series| series.samples = vec![(now_ms(), 1.0)]);
        let body = compress(&encode(series));

        let started = Instant::now();
        self.endpoints[number % KILLED_NODE].write_body(body).await?.check(204, "")?;
        Ok(started.elapsed())
    }
}

/// Returns the URL of a proxy for a server, and the number of bytes that the server has sent through it.
async fn counting_proxy(server: &Endpoint) -> Result<(String, Arc<AtomicU64>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let address = server.url().trim_start_matches("http://").to_owned();
    let bytes = Arc::new(AtomicU64::new(0));

    let counted = Arc::clone(&bytes);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, address.clone(), Arc::clone(&counted)));
        }
    });
    Ok((url, bytes))
}

async fn forward(mut client: TcpStream, address: String, bytes: Arc<AtomicU64>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();

    let responses = async {
        let mut buffer = vec![0; 64 << 10];
        while let len @ 1.. = from_server.read(&mut buffer).await? {
            bytes.fetch_add(len as u64, Ordering::Relaxed);
            to_client.write_all(&buffer[..len]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = responses => ended,
        ended = tokio::io::copy(&mut from_client, &mut to_server) => ended.map(drop),
    }
}
