//! `regions` benchmark: the cost of a standby, and the latency of queries across regions.
//!
//! Run it with `make bench NAME=regions`. Two regions of three nodes have 100 ms of round-trip delay between them, and one
//! core each. The load generator shares the core of the standby, and has priority over it. The standby stores its data
//! in memory, because regions do not share a disk.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use saturn_benches::{Load, LoadOptions, LoadSource, SCRAPE_INTERVAL_MS, call_at_rate, describe_machine};
use saturn_chaos_tests::excess::pin;
use saturn_chaos_tests::{ClusterOptions, Endpoint, TwoRegions, in_private_network, now_ms};

const TENANT: &str = "replicated";
const SERIES_PER_REQUEST: usize = 500;
const SCRAPE_SECONDS: f64 = SCRAPE_INTERVAL_MS as f64 / 1000.0;
/// The scrapes that create the series, and those during which the first copy is made.
const WARM_UP_ROUNDS: usize = 2;
const FIRST_COPY_ROUNDS: usize = 4;
const QUERIES: [&str; 4] = [
    "sum(rate(node_bench_0_cpu_seconds_total[1m]))",
    "avg by (mode) (rate(node_bench_3_disk_io_time_seconds_total[1m]))",
    "topk(5, node_bench_2_memory_bytes)",
    "sum by (team) (node_bench_2_memory_bytes) / sum by (team) (node_bench_4_up_info)",
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of series, each with a sample every 15 seconds.
    #[arg(long, default_value_t = 450_000)]
    series: usize,
    /// Number of scrapes that are measured with a standby, and without one. Half of the latter come last.
    #[arg(long, default_value_t = 12)]
    rounds: usize,
}

pub(crate) fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    in_private_network(async |network| {
        let memory = tempfile::tempdir_in("/dev/shm")?;
        let standby_dirs = (0..3).map(|node| memory.path().join(node.to_string())).collect();
        let region =
            |data_dirs| ClusterOptions { with_default_shards: true, data_dirs, ..ClusterOptions::default() };
        let regions = TwoRegions::start(&network, [Vec::new(), standby_dirs].map(region)).await?;
        for (core, cluster) in regions.clusters.iter().enumerate() {
            cluster.saturnctl(
                0,
                &["tenant", "set", "--all", "write_rate_max=unlimited", "query_rate_max=unlimited"],
            )?;
            (0..cluster.size()).try_for_each(|node| pin(cluster.pid(node)?, core))?;
        }
        pin(std::process::id(), 1)?;
        let (extra_ms, standby) = (measure_queries(&regions).await?, &regions.clusters[1]);
        (0..standby.size()).try_for_each(|node| set_idle_priority(standby.pid(node)?))?;
        let (lag, bytes, slowdown) = measure_standby(&regions, &options).await?;
        regions.finish().await?;
        ensure!(
            extra_ms <= 150.0 && lag <= 60.0 && bytes <= 4.0 && slowdown <= 1.2,
            "a target is missed: 150 ms, 60 s, 4 bytes, or a ratio of 1.2"
        );
        Ok(())
    })
}

/// Lets all other processes interrupt this one. Otherwise the write latencies would include the time that the load
/// generator waits for the standby's core.
fn set_idle_priority(pid: u32) -> Result<()> {
    let output =
        Command::new("chrt").args(["--idle", "--all-tasks", "--pid", "0", &pid.to_string()]).output()?;
    ensure!(output.status.success(), "chrt: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Returns how much longer than in the slowest region a query across both takes, at the 99th percentile.
async fn measure_queries(regions: &TwoRegions) -> Result<f64> {
    let load =
        Load::encode(&LoadOptions { series: 20_000, rounds: 40, series_per_request: 2000, end_ms: now_ms() });
    let [eu, us] = regions.clusters.each_ref().map(|cluster| cluster.endpoint(0, "global"));
    for body in &load.requests {
        tokio::try_join!(eu.write_body(body.clone()), us.write_body(body.clone()))?.0.check(204, "")?;
    }
    let [start, end] = [load.end_ms - load.span_ms, load.end_ms].map(|ms| (ms / 1000).to_string());
    let time = async |endpoint: &Endpoint, query, regions| {
        let began = Instant::now();
        let parameters = [
            ("query", query),
            ("start", &*start),
            ("end", &end),
            ("step", "15"),
            ("nocache", "1"),
            ("regions", regions),
            ("partial_response", "false"),
        ];
        endpoint.data("/api/v1/query_range", &parameters).await.map(|_| began.elapsed().as_secs_f64() * 1e3)
    };
    let mut extra = Vec::new();
    for query in QUERIES.into_iter().cycle().take(100) {
        let slowest = time(&eu, query, "").await?.max(time(&us, query, "").await?);
        extra.push(time(&eu, query, "*").await? - slowest);
    }
    extra.sort_by(f64::total_cmp);
    println!("| Measured | Result |\n|---|---|");
    println!(
        "| Time of an aggregation across regions beyond the slowest region, median and p99 | {:.0} ms and {:.0} ms |",
        extra[49], extra[98]
    );
    Ok(extra[98])
}

/// Returns the largest lag, the bytes per sample, and the ratio of the write latencies.
async fn measure_standby(
    regions: &TwoRegions,
    Options { series, rounds }: &Options,
) -> Result<(f64, f64, f64)> {
    let (origin, mut source) = (&regions.clusters[0], LoadSource::new(*series));
    let all = WARM_UP_ROUNDS + FIRST_COPY_ROUNDS + 2 * rounds;
    // The requests are encoded in advance, so that encoding delays none of them.
    let start_ms = now_ms() + i64::try_from(all * series / 500)?;
    let times = (0..).map(|round| start_ms + round * SCRAPE_INTERVAL_MS).take(all);
    let requests: Vec<Vec<u8>> =
        times.flat_map(|time| source.round(time, SERIES_PER_REQUEST).collect::<Vec<_>>()).collect();
    let (per_round, mut rest) = (requests.len() / all, &requests[..]);
    let endpoints: Vec<Endpoint> = (0..origin.size()).map(|node| origin.endpoint(node, TENANT)).collect();
    let mut send = |rounds: usize| {
        let (bodies, endpoints) = (rest.split_off(..rounds * per_round).unwrap_or_default(), &endpoints);
        call_at_rate(bodies.len(), per_round as f64 / SCRAPE_SECONDS, move |number| {
            let (endpoint, body) =
                (endpoints[number % per_round % endpoints.len()].clone(), bodies[number].clone());
            async move { endpoint.write_body(body).await?.check(204, "") }
        })
    };
    tokio::time::sleep(Duration::from_millis((start_ms - now_ms()).try_into().unwrap_or(0))).await;
    // Creating all series within one scrape interval needs more than one core.
    let pin_origin = |cores| (0..origin.size()).try_for_each(|node| pin(origin.pid(node)?, cores));
    pin_origin("0,1")?;
    send(WARM_UP_ROUNDS).await?;
    pin_origin("0")?;
    let mut alone = send(rounds / 2).await?;
    let starting = origin.spawn_saturnctl(0, &["region", "replicate", TENANT, "--to", "us"]);
    send(FIRST_COPY_ROUNDS).await?;
    starting.await??;

    let (bytes_before, mut lag) = (regions.network.bytes(), 0.0_f64);
    let watch_lag = async {
        while let Ok(report) = regions.replication(1).await {
            lag = lag.max(if report.is_first_copy { f64::INFINITY } else { report.lag_seconds });
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let replicated = tokio::select! {
        sent = send(*rounds) => sent?,
        () = watch_lag => anyhow::bail!("the standby does not report its lag"),
    };
    let bytes = (regions.network.bytes() - bytes_before) as f64 / (rounds * series) as f64;
    origin.spawn_saturnctl(0, &["region", "replicate", TENANT, "--stop"]).await??;
    alone.latencies.extend(send(rounds - rounds / 2).await?.latencies);
    alone.latencies.sort_unstable();

    let [without, with] = [alone, replicated]
        .map(|sent| [50, 99].map(|percent| sent.latency_percentile(percent).as_secs_f64() * 1e3));
    println!("| Largest reported lag at {:.0} samples/s | {lag:.0} s |", *series as f64 / SCRAPE_SECONDS);
    println!("| Bytes per sample on the link, in both directions and with all headers | {bytes:.2} |");
    println!(
        "| Median write latency, without and with a standby | {:.1} ms and {:.1} ms |",
        without[0], with[0]
    );
    println!(
        "| p99 write latency, without and with a standby | {:.1} ms and {:.1} ms |",
        without[1], with[1]
    );
    Ok((lag, bytes, with[1] / without[1]))
}
