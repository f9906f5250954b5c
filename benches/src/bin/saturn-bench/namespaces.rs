//! `namespaces` benchmark: CPU time of a tenant for each namespace, compared with one tenant for all.
//!
//! Run it with `make bench NAME=namespaces`. One Prometheus 3 with default queues scrapes the reference workload, and sends
//! each sample to two clusters, so that both are measured at the same time.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use clap::Args;
use saturn_benches::{describe_machine, median};
use saturn_chaos_tests::workload::{HOUR_MS, MINUTE_MS, ReferenceDeployment, Workload};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, Prometheus, PrometheusOptions, cpu_time, eventually, now_ms,
};
use serde_json::json;
use tokio::net::TcpListener;

const RATIO_MAX: f64 = 1.5;
const PREFIX: &str = "team-";
const ALL_SERIES: &str = r#"count({cluster="prod"})"#;
const DASHBOARD_QUERY: &str = "sum by (namespace) (rate(container_cpu_usage_seconds_total[1m]))";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Scrape interval of all targets, in seconds.
    #[arg(long, default_value_t = 5)]
    interval: u64,
    /// Duration of the measurement, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Let Prometheus send the replica label of an HA pair.
    #[arg(long)]
    replica_label: bool,
}

/// A series as a target exposes it.
struct Line {
    name: String,
    value: f64,
    increase_per_ms: f64,
}

/// The series that exist at one moment of the workload.
struct Targets {
    started: Instant,
    lines: Vec<Vec<Line>>,
    /// The number of series in each namespace. The empty one stands for those without.
    namespaces: BTreeMap<String, usize>,
}

impl Targets {
    fn generate() -> Self {
        let start_ms = now_ms();
        let workload = Workload { seed: 1, scale: 1.0, times: start_ms..start_ms + HOUR_MS, history_days: 0 };
        let mut all = workload.series(|_| true);
        // Exporters group their series by metric, so that the namespaces are mixed.
        all.sort_by_cached_key(|series| series.label("__name__").to_owned());

        let mut lines: BTreeMap<&str, Vec<Line>> = BTreeMap::new();
        let mut namespaces = BTreeMap::new();
        for series in &all {
            let samples = series.floats(start_ms + 10 * MINUTE_MS..start_ms + 12 * MINUTE_MS);
            let [(first_ms, value), .., (last_ms, last)] = samples[..] else { continue };
            let labels = series.labels.iter().filter(|(name, _)| name != "__name__");
            let labels: Vec<_> = labels.map(|(name, value)| format!("{name}={value:?}")).collect();

            lines.entry(series.label("instance")).or_default().push(Line {
                name: format!("{}{{{}}}", series.label("__name__"), labels.join(",")),
                value,
                increase_per_ms: (last - value).max(0.0) / (last_ms - first_ms) as f64,
            });
            *namespaces.entry(series.label("namespace").to_owned()).or_default() += 1;
        }
        Self { started: Instant::now(), lines: lines.into_values().collect(), namespaces }
    }

    fn series(&self) -> usize {
        self.namespaces.values().sum()
    }
}

async fn exposition(State(targets): State<Arc<Targets>>, Path(target): Path<usize>) -> String {
    let elapsed_ms = targets.started.elapsed().as_millis() as f64;
    let mut text = String::new();
    for Line { name, value, increase_per_ms } in &targets.lines[target] {
        let _ = writeln!(text, "{name} {}", (value + increase_per_ms * elapsed_ms) as u64);
    }
    text
}

/// A cluster with the keys of its collector and of its platform team.
struct Receiver {
    cluster: Cluster,
    write_key: String,
    platform: Endpoint,
}

impl Receiver {
    async fn start(mapping: &[&str]) -> Result<Self> {
        let options = ClusterOptions { nodes: 3, with_default_shards: true, ..ClusterOptions::default() };
        let cluster = ReferenceDeployment::start(options).await?.cluster;

        let write_key = create_key(&cluster, &[&["--scope=write", "--tenant=platform"], mapping].concat())?;
        let read_key = create_key(&cluster, &["--scope=read", "--all-tenants"])?;
        let platform = cluster.endpoint(1, &format!("platform|~{PREFIX}*")).with_key(&read_key);
        Ok(Self { cluster, write_key, platform })
    }

    fn cpu_time(&self) -> Result<Duration> {
        (0..self.cluster.size()).map(|node| cpu_time(self.cluster.pid(node)?)).sum()
    }

    /// The cores that the nodes use during the next seconds.
    async fn cores(&self, seconds: u64) -> Result<f64> {
        let before = self.cpu_time()?;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok((self.cpu_time()? - before).as_secs_f64() / seconds as f64)
    }

    async fn wait_for(&self, query: &str, time_ms: impl Fn() -> i64, expected: &str) -> Result<()> {
        eventually(query, Duration::from_mins(2), async || {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let found = self.platform.query(query, time_ms()).await?.complete()?;
            ensure!(found.single()? == expected, "{} instead of {expected}", found.single()?);
            Ok(Some(()))
        })
        .await
    }

    async fn query_ms(&self, time_ms: i64) -> Result<f64> {
        let mut durations = Vec::new();
        for offset_ms in 0..9 {
            let started = Instant::now();
            self.platform.query(DASHBOARD_QUERY, time_ms - offset_ms).await?.complete()?;
            durations.push(started.elapsed().as_secs_f64() * 1000.0);
        }
        Ok(median(durations))
    }
}

fn create_key(cluster: &Cluster, grant: &[&str]) -> Result<String> {
    Ok(cluster.saturnctl(0, &[&["key", "create", "benchmark"], grant].concat())?.trim().to_owned())
}

/// Serves the targets, and returns the configuration that sends them to the receivers.
async fn serve(
    options: &Options,
    targets: &Arc<Targets>,
    receivers: [&Receiver; 2],
) -> Result<PrometheusOptions> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let router = Router::new().route("/{target}", get(exposition)).with_state(Arc::clone(targets));
    tokio::spawn(async { axum::serve(listener, router).await });

    let target = |number: usize| {
        let labels = json!({"__metrics_path__": format!("/{number}"), "instance": number.to_string()});
        json!({"targets": [address], "labels": labels})
    };
    let configs: Vec<_> = (0..targets.lines.len()).map(target).collect();
    let job = json!({"job_name": "workload", "honor_labels": true, "static_configs": configs});

    let replica = json!({"source_labels": ["cluster"], "regex": ".+", "target_label": "__replica__", "replacement": "a"});
    let queues = receivers.map(|receiver| {
        json!({
            "url": format!("{}/api/v1/write", receiver.cluster.url(0)),
            "authorization": {"credentials": receiver.write_key},
            "write_relabel_configs": Vec::from_iter(options.replica_label.then_some(&replica)),
        })
    });
    Ok(PrometheusOptions {
        scrape_interval: Duration::from_secs(options.interval),
        extra_config: format!("- {job}\nremote_write: {}\n", json!(queues)),
        ..PrometheusOptions::default()
    })
}

/// Checks that each team's key reads all series of its namespace, and no others.
async fn check_teams(cluster: &Cluster, targets: &Targets, time_ms: i64) -> Result<()> {
    for (namespace, series) in targets.namespaces.iter().filter(|(namespace, _)| !namespace.is_empty()) {
        let key = create_key(cluster, &["--scope=read", &format!("--tenant={PREFIX}{namespace}")])?;
        let team = cluster.endpoint(2, "~*").with_key(&key);
        let found = team.query(r#"count by (namespace) ({job!=""})"#, time_ms).await?.complete()?;
        ensure!(
            found.single()? == series.to_string() && found.series()[0]["metric"]["namespace"] == **namespace,
            "{namespace} reads {:?}",
            found.series()
        );

        let other = cluster.endpoint(2, "platform").with_key(&key);
        other.get("/api/v1/query", &[("query", "up")]).await?.check(403, "err-saturn-tenant-forbidden")?;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let one = Receiver::start(&[]).await?;
    let many = Receiver::start(&["--tenant-label=namespace", &format!("--tenant-prefix={PREFIX}")]).await?;
    let targets = Arc::new(Targets::generate());
    let (one_idle, many_idle) = tokio::try_join!(one.cores(10), many.cores(10))?;

    let dir = tempfile::tempdir()?;
    let config = serve(&options, &targets, [&one, &many]).await?;
    let prometheus = Prometheus::start_version_3(dir.path(), &config).await?;
    for receiver in [&one, &many] {
        receiver.wait_for(ALL_SERIES, now_ms, &targets.series().to_string()).await?;
    }
    tokio::time::sleep(Duration::from_secs(2 * options.interval)).await;
    let (one_busy, many_busy) = tokio::try_join!(one.cores(options.seconds), many.cores(options.seconds))?;

    let end_ms = now_ms() - 1000 * options.interval.cast_signed();
    let sum = format!("sum(sum_over_time(container_memory_working_set_bytes[{}s]))", options.seconds);
    let expected = prometheus.endpoint().query(&sum, end_ms).await?;
    for receiver in [&one, &many] {
        receiver.wait_for(&sum, || end_ms, expected.single()?).await?;
    }
    drop(prometheus);
    check_teams(&many.cluster, &targets, end_ms).await?;

    let namespaces = targets.namespaces.len() - 1;
    let one_net = one_busy - one_idle;
    let many_net = many_busy - many_idle;
    println!("{}.", describe_machine());
    println!("{} series in {namespaces} namespaces, every {} s.\n", targets.series(), options.interval);
    println!("| | One tenant | {namespaces} tenants | Ratio |\n|---|---|---|---|");
    for (name, one, many) in [
        ("CPU, millicores", 1000.0 * one_busy, 1000.0 * many_busy),
        ("The same, less idle usage", 1000.0 * one_net, 1000.0 * many_net),
        ("CPU usage by namespace, ms", one.query_ms(end_ms).await?, many.query_ms(end_ms).await?),
    ] {
        println!("| {name} | {one:.0} | {many:.0} | {:.2} |", many / one);
    }

    one.cluster.finish().await?;
    many.cluster.finish().await?;
    ensure!(many_net <= RATIO_MAX * one_net, "the tenants take more than {RATIO_MAX} times the CPU time");
    Ok(())
}
