//! `scale` benchmark: the cost of writes and small queries as the cluster grows, with all nodes on one machine.
//!
//! Run it with `make scale`. One node receives all writes, at the rate of a node in a cluster with 100,000 hosts.
//! CPU times are those of all nodes together, less what they use when idle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{SCRAPE_INTERVAL_MS, call_at_rate, describe_machine, process_cpu_seconds};
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};

const TENANT: &str = "scale";
const ZONES: usize = 3;
const HOSTS: usize = 100;
/// The number of series in a host's panel.
const PANEL_SERIES: usize = 16;
const REQUESTS_PER_SECOND: f64 = 333.0;
/// Each host is queried with each of these steps, so that no query hits the results cache.
const STEPS: [&str; 3] = ["15", "16", "17"];
const IDLE_TIME: Duration = Duration::from_secs(8);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Cluster sizes.
    #[arg(long, value_delimiter = ',', default_value = "3,12,30,48")]
    nodes: Vec<usize>,
    /// Series of each host, which is also the number of samples in a request.
    #[arg(long, default_value_t = 1000)]
    series: usize,
    /// Requests of each host.
    #[arg(long, default_value_t = 50)]
    rounds: usize,
    /// Another server binary, which is measured in the same way.
    #[arg(long)]
    old: Option<PathBuf>,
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

    /// The sum of counters for each of `operations`, or a dash if the binary lacks one of them.
    fn per(&self, names: &[&str], operations: usize) -> String {
        let sum: Option<f64> = names.iter().map(|name| self.counters.get(*name)).sum();
        sum.map_or_else(|| "-".to_owned(), |sum| format!("{:.1}", sum / operations as f64))
    }
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    println!(
        "| Build | Nodes | Critical pairs | Largest share | Idle cores | CPU per sample | Write p99 | Calls per request \
         | Batches per request | Bytes per sample | One series | Calls | One host | Calls |\n|{}",
        "---|".repeat(14)
    );
    for nodes in &options.nodes {
        for binary in options.old.as_deref().map(Some).into_iter().chain([None]) {
            let build = if binary.is_some() { "old" } else { "this" };
            println!("| {build} | {nodes} | {} |", measure(&options, *nodes, binary).await?.join(" | "));
        }
    }
    Ok(())
}

async fn measure(options: &Options, nodes: usize, binary: Option<&Path>) -> Result<Vec<String>> {
    let extra_args = vec![format!("--cluster.expect={nodes}")];
    let mut cluster = Cluster::new(ClusterOptions {
        nodes,
        zones: ZONES,
        extra_args,
        with_default_shards: true,
        ..ClusterOptions::default()
    })?;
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
    let mut row = describe_placement(&cluster).await?.to_vec();

    let start_ms = now_ms() - i64::try_from(options.rounds + 1)? * SCRAPE_INTERVAL_MS;
    let endpoint = cluster.endpoint(0, TENANT);
    let times = (0..).map(|round| start_ms + round * SCRAPE_INTERVAL_MS).take(options.rounds + 1);
    let requests: Vec<Vec<u8>> =
        times.flat_map(|time| (0..HOSTS).map(move |host| request(host, options.series, time))).collect();
    let (first_round, requests) = requests.split_at(HOSTS);
    for body in first_round {
        write(endpoint.clone(), body.clone()).await?;
    }
    tokio::time::sleep(IDLE_TIME).await;
    let idle_since = (Instant::now(), cpu_seconds(&cluster)?);
    tokio::time::sleep(IDLE_TIME).await;
    let idle_cores = (cpu_seconds(&cluster)? - idle_since.1) / idle_since.0.elapsed().as_secs_f64();

    let usage = Usage::begin(&cluster).await?;
    let send = |number: usize| write(endpoint.clone(), requests[number].clone());
    let sent = call_at_rate(requests.len(), REQUESTS_PER_SECOND, send).await?;
    let (usage, samples) = (usage.end(&cluster, idle_cores).await?, requests.len() * options.series);
    row.extend([
        format!("{idle_cores:.2}"),
        format!("{:.1} µs", usage.cpu_seconds * 1e6 / samples as f64),
        format!("{} ms", sent.latency_percentile(99).as_millis()),
        usage.per(&["replication_append_calls"], requests.len()),
        usage.per(&["replication_append_batches"], requests.len()),
        usage.per(&["replication_append_bytes"], samples),
    ]);
    let range_ms = (start_ms, start_ms + i64::try_from(options.rounds)? * SCRAPE_INTERVAL_MS);
    for query in [r#"panel{instance="HOST",item="0"}"#, r#"sum(rate(panel{instance="HOST"}[1m]))"#] {
        let usage = Usage::begin(&cluster).await?;
        let queries = run_queries(&cluster, query, range_ms).await?;
        let usage = usage.end(&cluster, idle_cores).await?;
        row.push(format!("{:.1} ms", usage.cpu_seconds * 1e3 / queries as f64));
        row.push(usage.per(&["replication_read_calls", "query_frontend_partial_aggregations"], queries));
    }
    cluster.kill9_all()?;
    cluster.finish().await?;
    Ok(row)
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

async fn write(endpoint: Endpoint, body: Vec<u8>) -> Result<()> {
    endpoint.write_body(body).await?.check(204, "")
}

/// Runs a query for each host, on one node after the other. Returns the number of queries.
async fn run_queries(cluster: &Cluster, query: &str, (start_ms, end_ms): (i64, i64)) -> Result<usize> {
    let endpoints: Vec<Endpoint> = (0..cluster.size()).map(|index| cluster.endpoint(index, TENANT)).collect();
    let [start, end] = [start_ms, end_ms].map(|ms| (ms / 1000).to_string());
    for step in STEPS {
        for (host, endpoint) in (0..HOSTS).zip(endpoints.iter().cycle()) {
            let query = query.replace("HOST", &format!("host-{host}"));
            let parameters = [("query", &*query), ("start", &start), ("end", &end), ("step", step)];
            let data = endpoint.data("/api/v1/query_range", &parameters).await?;
            ensure!(data["result"].as_array().map(Vec::len) == Some(1), "{query} returned {data}");
        }
    }
    Ok(STEPS.len() * HOSTS)
}
