//! `tenants` benchmark: three nodes with many tenants, API keys and agents.
//!
//! Run it with `make bench NAME=tenants`. It fails if the 99th percentile of heartbeats exceeds 100 ms.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use saturn_benches::{PlainClient, call_at_rate, describe_machine, median};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use saturn_formats::fleet::HEARTBEAT_PATH;
use serde_json::Value;

const NODES: usize = 3;
const TENANT: &str = "fleet";
const HEARTBEAT_INTERVAL_MS: u32 = 60_000;
const LATENCY_MAX: Duration = Duration::from_millis(100);
const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Tenants with a setting of their own.
    #[arg(long, default_value_t = 10_000)]
    tenants: usize,
    /// API keys, each for one of these tenants.
    #[arg(long, default_value_t = 100_000)]
    keys: usize,
    /// Agents of one tenant, each of which sends a heartbeat a minute.
    #[arg(long, default_value_t = 250_000)]
    agents: usize,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.", describe_machine());
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: NODES,
        with_default_shards: true,
        with_secret: true,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    let limits = ["hosts_max=unlimited", "series_max=unlimited", "write_rate_max=unlimited"];
    cluster.saturnctl(0, &[&["tenant", "set", "--tenant", TENANT][..], &limits].concat())?;
    let nodes: Vec<Endpoint> = (0..NODES).map(|index| cluster.endpoint(index, TENANT)).collect();
    let authorization = cluster.operator_authorization()?;
    let operators: Vec<Endpoint> =
        nodes.iter().map(|node| node.clone().with_header("Authorization", &authorization)).collect();

    let (before, started) = (bytes_per_change(&cluster, &operators[0]).await?, Instant::now());
    for_each(options.tenants, async |number| set_limit(&operators[number % NODES], number, 1000).await)
        .await?;
    let tokens = for_each(options.keys, async |number| {
        let form = [
            ("name", format!("key {number}")),
            ("scope", "write".into()),
            ("tenant", format!("t{}", number % options.tenants)),
        ];
        let response = operators[number % NODES].post_form("/api/v1/admin/keys", &form).await?;
        response.check(200, "")?;
        let body: Value = serde_json::from_str(&response.text)?;
        Ok(body["data"]["key"].as_str().context("no key")?.to_owned())
    })
    .await?;
    println!("Created {} tenants and {} keys in {:.0?}.", options.tenants, options.keys, started.elapsed());
    let after = bytes_per_change(&cluster, &operators[0]).await?;
    println!("A change writes {:.0} kB, and wrote {:.0} kB without them.", after / 1e3, before / 1e3);

    cluster.kill9(NODES - 1)?;
    let started = Instant::now();
    cluster.restart(NODES - 1).await?;
    println!("A node was ready {:.1?} after SIGKILL.", started.elapsed());
    let restarted = Endpoint::plain(&cluster.url(NODES - 1));
    for_each(options.tenants.min(options.keys), async |number| {
        let tenant = restarted.clone().with_key(&tokens[options.keys - 1 - number]);
        let write = async || {
            tenant
                .write(&[Series::new(&[("__name__", "up")], &[(now_ms(), 1.0)])])
                .await?
                .check(204, "")
                .map(Some)
        };
        // So many concurrent writes can fill the node's queue.
        eventually("the tenant's write is accepted", LIMIT, write).await
    })
    .await?;
    println!("Each tenant wrote a sample with one of its keys.");

    let p99 = run_agents(&nodes, options.agents).await?;
    cluster.kill9_all()?;
    cluster.finish().await?;
    ensure!(p99 <= LATENCY_MAX, "the target for heartbeats is {LATENCY_MAX:?}");
    Ok(())
}

/// Calls `call` for each number below `count`, with many calls at a time.
async fn for_each<T>(count: usize, call: impl AsyncFn(usize) -> Result<T>) -> Result<Vec<T>> {
    stream::iter(0..count).map(|number| call(number)).buffered(128).try_collect().await
}

async fn set_limit(operator: &Endpoint, tenant: usize, limit: usize) -> Result<()> {
    operator
        .post_form(&format!("/api/v1/admin/tenants/t{tenant}"), &[("set", format!("series_max={limit}"))])
        .await?
        .check(200, "")
}

/// The median number of bytes that all nodes write to files and sockets for one change of a limit.
async fn bytes_per_change(cluster: &Cluster, operator: &Endpoint) -> Result<f64> {
    let written = || -> Result<f64> {
        let of_node = |index| {
            let io = std::fs::read_to_string(format!("/proc/{}/io", cluster.pid(index)?))?;
            anyhow::Ok(
                io.lines()
                    .find_map(|line| line.strip_prefix("wchar: "))
                    .context("no wchar")?
                    .parse::<f64>()?,
            )
        };
        (0..NODES).map(of_node).sum()
    };
    let mut bytes = Vec::new();
    for limit in 1..=5 {
        let before = written()?;
        set_limit(operator, 0, limit).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        bytes.push(written()? - before);
    }
    Ok(median(bytes))
}

async fn heartbeat(client: Arc<PlainClient>, number: usize) -> Result<()> {
    let rack = number / 40;
    client
        .post(&format!(
            r#"{{"name":"host-{number}.example.org","intervalMs":{HEARTBEAT_INTERVAL_MS},
"labels":{{"env":"production","rack":"r{rack}","role":"web"}},
"facts":{{"version":"0.2.0","os":"linux","kernel":"6.1.0","arch":"x86_64"}}}}"#
        ))
        .await
}

/// Sends two heartbeats of each agent. Returns the 99th percentile of the second ones.
async fn run_agents(endpoints: &[Endpoint], agents: usize) -> Result<Duration> {
    let per_second = agents as f64 * 1e3 / f64::from(HEARTBEAT_INTERVAL_MS);
    let clients = endpoints.iter().map(|node| Arc::new(PlainClient::new(node.url(), HEARTBEAT_PATH, TENANT)));
    let clients = Vec::from_iter(clients);
    let send = |number: usize| heartbeat(Arc::clone(&clients[number % NODES]), number);
    let started = Instant::now();
    for_each(agents, async |number| send(number).await).await?;
    println!("Registered {agents} agents in {:.0?}.", started.elapsed());
    let sent = call_at_rate(agents, per_second, send).await?;
    let [p50, p99] = [50, 99].map(|percent| sent.latency_percentile(percent));
    println!("{per_second:.0} heartbeats a second: median {p50:.1?}, 99th percentile {p99:.1?}.");
    let started = Instant::now();
    let listed = endpoints[0].data("/api/v1/agents", &[]).await?;
    ensure!(listed["total"] == agents, "{} agents are listed", listed["total"]);
    println!("Listed them in {:.0?}.", started.elapsed());
    eventually("each agent has a series", LIMIT, async || {
        let count = endpoints[0].query("count(saturn_agent_last_seen_timestamp_seconds)", now_ms()).await?;
        ensure!(count.single()? == agents.to_string(), "{} series", count.single()?);
        Ok(Some(p99))
    })
    .await
}
