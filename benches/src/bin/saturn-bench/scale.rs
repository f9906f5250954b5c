//! `scale` benchmark: the cost of writes and small queries as the cluster grows, with all nodes on one machine.
//!
//! Run it with `make bench NAME=scale`. One node receives all writes. CPU times are those of all nodes together, less what they
//! use when idle. The unit costs are fitted on the clusters of up to 12 nodes, and must predict the larger ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{
    Observation, SCRAPE_INTERVAL_MS, UnitCosts, call_at_rate, describe_machine, process_cpu_seconds,
};
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use tokio::sync::Semaphore;

const TENANT: &str = "scale";
const ZONES: usize = 3;
const HOSTS: usize = 100;
/// The number of series in a host's panel.
const PANEL_SERIES: usize = 16;
/// The write loads: samples per request, requests per second, and requests per host. The last one is that of a node
/// in a cluster with 100,000 hosts.
const LOADS: [(usize, f64, usize); 3] = [(100, 333.0, 24), (1000, 30.0, 3), (1000, 333.0, 20)];
const QUERIES: [(&str, &str); 2] = [
    ("One series", r#"panel{instance="HOST",item="0"}"#),
    ("One host", r#"sum(rate(panel{instance="HOST"}[1m]))"#),
];
/// Requests wait for each other beyond this number, so that a machine with few cores slows the load down.
const REQUESTS_IN_FLIGHT_MAX: usize = 32;
const DEFAULT_SHARDS: usize = 64;
/// The unit costs are fitted on clusters up to this size.
const FITTED_NODES_MAX: usize = 12;
/// Each host is queried with each of these steps, so that no query hits the results cache.
const STEPS: [&str; 3] = ["15", "16", "17"];
/// The step of the unmeasured queries that open the connections between the nodes.
const WARM_UP_STEP: &str = "14";
const IDLE_TIME: Duration = Duration::from_secs(8);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Cluster sizes.
    #[arg(long, value_delimiter = ',', default_value = "3,12,30,48")]
    nodes: Vec<usize>,
    /// Another server binary, which is measured in the same way.
    #[arg(long)]
    old: Option<PathBuf>,
    /// The cluster sizes, out of `--nodes`, at which the other binary is measured.
    #[arg(long, value_delimiter = ',', default_value = "30")]
    old_nodes: Vec<usize>,
    /// How often each cluster is measured. The runs alternate and are summed, because the speed of a shared machine
    /// varies within minutes.
    #[arg(long, default_value_t = 5)]
    runs: usize,
}

/// The CPU time and the counters of all nodes, or their increase.
struct Usage {
    at: Instant,
    cpu_seconds: f64,
    counters: BTreeMap<String, f64>,
}

async fn counters(cluster: &Cluster) -> Result<BTreeMap<String, f64>> {
    let mut sums = BTreeMap::new();
    for index in 0..cluster.size() {
        let page = cluster.endpoint(index, TENANT).get("/metrics", &[]).await?.text;
        for (name, value) in
            page.lines().filter_map(|line| line.strip_prefix("saturn_")?.split_once("_total "))
        {
            *sums.entry(name.to_owned()).or_default() += value.parse::<f64>().unwrap_or_default();
        }
    }
    Ok(sums)
}

fn cpu_seconds(cluster: &Cluster) -> Result<f64> {
    (0..cluster.size()).map(|index| process_cpu_seconds(&cluster.pid(index)?.to_string())).sum()
}

impl Usage {
    async fn begin(cluster: &Cluster) -> Result<Self> {
        let counters = counters(cluster).await?;
        Ok(Self { at: Instant::now(), cpu_seconds: cpu_seconds(cluster)?, counters })
    }

    /// The increase since the beginning, less the CPU time of `idle_cores`.
    async fn end(self, cluster: &Cluster, idle_cores: f64) -> Result<Self> {
        let cpu_seconds =
            cpu_seconds(cluster)? - self.cpu_seconds - idle_cores * self.at.elapsed().as_secs_f64();
        let mut counters = counters(cluster).await?;
        counters.iter_mut().for_each(|(name, value)| *value -= self.counters.get(name).unwrap_or(&0.0));
        Ok(Self { at: self.at, cpu_seconds, counters })
    }

    /// The sum of a counter over all nodes, or NaN if the binary lacks it.
    fn sum(&self, name: &str) -> f64 {
        self.counters.get(name).copied().unwrap_or(f64::NAN)
    }
}

/// The results of one cluster.
struct Measured {
    nodes: usize,
    is_old: bool,
    /// The first cells of its table rows.
    name: String,
    placement: String,
    /// One row for each of the [`LOADS`]. The counts are requests, calls, batches and samples.
    writes: Vec<Row>,
    /// One row for each of the [`QUERIES`]. The counts are queries, calls, partial aggregations and shards.
    queries: Vec<Row>,
}

/// The work of one load or query, summed over the runs.
struct Row {
    observation: Observation,
    elapsed_seconds: f64,
    bytes: f64,
}

impl Measured {
    fn add(&mut self, run: Self) {
        for (sum, row) in
            self.writes.iter_mut().zip(run.writes).chain(self.queries.iter_mut().zip(run.queries))
        {
            sum.observation
                .counts
                .iter_mut()
                .zip(row.observation.counts)
                .for_each(|(sum, count)| *sum += count);
            sum.observation.seconds += row.observation.seconds;
            sum.elapsed_seconds += row.elapsed_seconds;
            sum.bytes += row.bytes;
        }
    }
}

fn describe_write(load: usize, Row { observation, elapsed_seconds, bytes }: &Row) -> String {
    let [requests, calls, batches, samples] = [0, 1, 2, 3].map(|kind| observation.counts[kind]);
    format!(
        "{} | {:.0} | {:.1} | {:.0} | {:.0} | {:.1} µs",
        LOADS[load].0,
        requests / elapsed_seconds,
        calls / requests,
        batches / requests,
        bytes / samples,
        observation.seconds * 1e6 / samples
    )
}

fn describe_query(query: usize, Row { observation, .. }: &Row) -> String {
    let [count, reads, parts] = [0, 1, 2].map(|kind| observation.counts[kind]);
    format!(
        "{} | {:.1} | {:.1} ms",
        QUERIES[query].0,
        (reads + parts) / count,
        observation.seconds * 1e3 / count
    )
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    // A second number of shards separates the cost of a shard from that of a query.
    let mut clusters = vec![((ZONES, 4 * DEFAULT_SHARDS), None)];
    for nodes in &options.nodes {
        let old = options.old.as_deref().filter(|_| options.old_nodes.contains(nodes));
        let binaries = old.map(Some).into_iter().chain([None]);
        clusters.extend(binaries.map(|binary| ((*nodes, DEFAULT_SHARDS), binary)));
    }
    let mut all: Vec<Measured> = Vec::new();
    for (at, (size, binary)) in (0..options.runs).flat_map(|_| clusters.iter().enumerate()) {
        let run = measure(*size, *binary).await?;
        match all.get_mut(at) {
            Some(earlier) => earlier.add(run),
            None => all.push(run),
        }
    }
    println!(
        "| Build | Nodes | Shards | Critical pairs | Largest share | Idle cores |\n|{}",
        "---|".repeat(6)
    );
    all.iter().for_each(|measured| println!("| {} | {} |", measured.name, measured.placement));
    let columns = "Samples per request | Requests/s | Calls per request | Batches per request | Bytes per sample \
         | CPU per sample";
    let write_error = report(
        &all,
        |measured| &measured.writes,
        (columns, describe_write),
        &["request", "call", "batch", "sample"],
    );
    let query_error = report(
        &all,
        |measured| &measured.queries,
        ("Query | Calls | CPU", describe_query),
        &["query", "call", "partial aggregation", "shard"],
    );
    let error = write_error.max(query_error);
    // Clusters of one size cannot separate the cost of a call from that of a request.
    let can_fit = options.nodes.iter().any(|nodes| (ZONES + 1..=FITTED_NODES_MAX).contains(nodes));
    if !can_fit {
        println!("\nThe model is not checked, because it needs a cluster of 4 to {FITTED_NODES_MAX} nodes.");
    }
    ensure!(
        !can_fit || error <= 0.2,
        "the model is off by {:.0}% for a large cluster, but the target is 20%",
        error * 100.0
    );
    Ok(())
}

/// Fits unit costs, and prints them with a table. Returns the largest relative error in the other clusters.
fn report(
    all: &[Measured],
    rows: fn(&Measured) -> &Vec<Row>,
    (columns, describe): (&str, fn(usize, &Row) -> String),
    units: &[&str],
) -> f64 {
    let fitted = all.iter().filter(|measured| !measured.is_old && measured.nodes <= FITTED_NODES_MAX);
    let costs = UnitCosts::fit(&Vec::from_iter(fitted.flat_map(rows).map(|row| &row.observation)));
    println!(
        "\n| Build | Nodes | Shards | {columns} | Model error |\n|{}",
        "---|".repeat(columns.split('|').count() + 4)
    );
    let mut error_max = 0.0_f64;
    for measured in all {
        for (at, row) in rows(measured).iter().enumerate() {
            let (cells, error) =
                (describe(at, row), (!measured.is_old).then(|| costs.relative_error(&row.observation)));
            println!(
                "| {} | {cells} | {} |",
                measured.name,
                error.map_or("-".into(), |error| format!("{:+.0}%", error * 100.0))
            );
            error_max =
                error_max.max(error.filter(|_| measured.nodes > FITTED_NODES_MAX).unwrap_or_default().abs());
        }
    }
    let costs =
        units.iter().zip(&costs.0).map(|(unit, seconds)| format!("{:.2} µs per {unit}", seconds * 1e6));
    println!("\nUnit costs: {}.", Vec::from_iter(costs).join(", "));
    error_max
}

async fn measure((nodes, shards): (usize, usize), binary: Option<&Path>) -> Result<Measured> {
    let extra_args = vec![format!("--cluster.expect={nodes}"), format!("--cluster.shards={shards}")];
    let mut cluster =
        Cluster::new(ClusterOptions { nodes, zones: ZONES, extra_args, ..ClusterOptions::default() })?;
    (0..nodes).for_each(|index| cluster.set_binary(index, binary));
    // So many processes on a few cores suspect each other while they start.
    cluster.tolerate(LogTolerance::Warnings);
    cluster.restart_all().await?;
    eventually("the tenant settings can change", Duration::from_secs(60), async || {
        cluster
            .saturnctl(0, &["tenant", "set", "--all", "write_rate_max=unlimited", "query_rate_max=unlimited"])
            .map(Some)
    })
    .await?;
    let [pairs, share] = describe_placement(&cluster).await?;

    let rounds: usize = LOADS.iter().map(|(_, _, rounds)| rounds).sum();
    let (end_ms, endpoint) = (now_ms() - SCRAPE_INTERVAL_MS, cluster.endpoint(0, TENANT));
    let start_ms = end_ms - i64::try_from(rounds)? * SCRAPE_INTERVAL_MS;
    let mut times = (0..).map(|round| start_ms + round * SCRAPE_INTERVAL_MS);
    let mut requests = |series: usize, rounds: usize| -> Vec<Vec<u8>> {
        let times = times.by_ref().take(rounds);
        times.flat_map(|time| (0..HOSTS).map(move |host| request(host, series, time))).collect()
    };
    for body in requests(LOADS.iter().map(|(series, ..)| *series).max().unwrap_or_default(), 1) {
        endpoint.write_body(body).await?.check(204, "")?;
    }
    tokio::time::sleep(IDLE_TIME).await;
    let idle_since = (Instant::now(), cpu_seconds(&cluster)?);
    tokio::time::sleep(IDLE_TIME).await;
    let idle_cores = (cpu_seconds(&cluster)? - idle_since.1) / idle_since.0.elapsed().as_secs_f64();

    let (mut writes, mut queries) = (Vec::new(), Vec::new());
    for (series, per_second, rounds) in LOADS {
        writes.push(
            measure_writes(&cluster, idle_cores, &requests(series, rounds), (series, per_second)).await?,
        );
    }
    for (_, query) in QUERIES {
        run_queries(&cluster, query, (start_ms, end_ms), &[WARM_UP_STEP]).await?;
        let usage = Usage::begin(&cluster).await?;
        let count = run_queries(&cluster, query, (start_ms, end_ms), &STEPS).await? as f64;
        let usage = usage.end(&cluster, idle_cores).await?;
        let (reads, parts) =
            (usage.sum("replication_read_calls"), usage.sum("query_frontend_partial_aggregations"));
        let observation = Observation {
            counts: vec![count, reads, parts, count * shards as f64],
            seconds: usage.cpu_seconds,
        };
        queries.push(Row { observation, elapsed_seconds: usage.at.elapsed().as_secs_f64(), bytes: 0.0 });
    }
    cluster.kill9_all()?;
    cluster.finish().await?;
    let name = format!("{} | {nodes} | {shards}", if binary.is_some() { "old" } else { "this" });
    let placement = format!("{pairs} | {share} | {idle_cores:.2}");
    Ok(Measured { nodes, is_old: binary.is_some(), name, placement, writes, queries })
}

async fn measure_writes(
    cluster: &Cluster,
    idle_cores: f64,
    requests: &[Vec<u8>],
    (series, per_second): (usize, f64),
) -> Result<Row> {
    let (endpoint, in_flight) =
        (cluster.endpoint(0, TENANT), Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT_MAX)));
    let send = |number: usize| {
        let (endpoint, in_flight, body) =
            (endpoint.clone(), Arc::clone(&in_flight), requests[number].clone());
        async move {
            let _permit = in_flight.acquire().await?;
            endpoint.write_body(body).await?.check(204, "")
        }
    };
    let usage = Usage::begin(cluster).await?;
    let sent = call_at_rate(requests.len(), per_second, send).await?;
    let usage = usage.end(cluster, idle_cores).await?;
    let (count, samples) = (requests.len() as f64, (requests.len() * series) as f64);
    let [calls, batches, bytes] =
        ["calls", "batches", "bytes"].map(|name| usage.sum(&format!("replication_append_{name}")));
    let observation =
        Observation { counts: vec![count, calls, batches, samples], seconds: usage.cpu_seconds };
    Ok(Row { observation, elapsed_seconds: sent.elapsed.as_secs_f64(), bytes })
}

/// The pairs of nodes from two zones whose failure stops a shard, and the largest node's share of the shards.
async fn describe_placement(cluster: &Cluster) -> Result<[String; 2]> {
    let shards = cluster.endpoint(0, TENANT).data("/api/v1/status/shards", &[]).await?;
    let (mut pairs, mut held) = (BTreeSet::new(), BTreeMap::<&str, usize>::new());
    for shard in shards.as_array().context("no shards")? {
        let slots: Vec<&str> =
            shard["slots"].as_array().into_iter().flatten().filter_map(|id| id.as_str()).collect();
        for node in &slots {
            *held.entry(node).or_default() += 1;
            pairs.extend(slots.iter().filter(|other| node < *other).map(|other| (*node, *other)));
        }
    }
    let nodes = cluster.size();
    let all = (0..nodes).flat_map(|a| (0..a).filter(move |b| a % ZONES != b % ZONES)).count();
    let share = (held.values().max().unwrap_or(&0) * nodes) as f64 / held.values().sum::<usize>() as f64;
    Ok([format!("{} of {all}", pairs.len()), format!("{share:.2}")])
}

fn request(host: usize, series: usize, time_ms: i64) -> Vec<u8> {
    let mut request = Vec::new();
    for item in 0..series {
        let name =
            if item < PANEL_SERIES { "panel".to_owned() } else { format!("metric_{}", item / PANEL_SERIES) };
        let labels = [("__name__", name), ("instance", format!("host-{host}")), ("item", item.to_string())];
        let labels = labels.map(|(name, value)| (name.to_owned(), value));
        put_series(&mut request, &encode_labels(&labels), &[(time_ms, (time_ms / 1000) as f64)]);
    }
    compress(&request)
}

/// Runs a query for each host and step, on one node after the other. Returns the number of queries.
async fn run_queries(
    cluster: &Cluster,
    query: &str,
    (start_ms, end_ms): (i64, i64),
    steps: &[&str],
) -> Result<usize> {
    let endpoints: Vec<Endpoint> = (0..cluster.size()).map(|index| cluster.endpoint(index, TENANT)).collect();
    let [start, end] = [start_ms, end_ms].map(|ms| (ms / 1000).to_string());
    for &step in steps {
        for (host, endpoint) in (0..HOSTS).zip(endpoints.iter().cycle()) {
            let query = query.replace("HOST", &format!("host-{host}"));
            let parameters = [("query", &*query), ("start", &start), ("end", &end), ("step", step)];
            let data = endpoint.data("/api/v1/query_range", &parameters).await?;
            ensure!(data["result"].as_array().map(Vec::len) == Some(1), "{query} returned {data}");
        }
    }
    Ok(steps.len() * HOSTS)
}
