//! `aggregation` benchmark: the cost of aggregating series and dropping them, compared with storing them.
//!
//! Run it with `make bench NAME=aggregation`. Three nodes receive a counter from 100 pods in real time, twice. The second
//! time, a rule sums the pods at the same resolution.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use saturn_benches::{SCRAPE_INTERVAL_MS, call_at_rate, describe_machine, process_cpu_seconds};
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms, peak_bytes};

const TENANT: &str = "aggregated";
const PODS: usize = 100;
const SERIES_PER_REQUEST: usize = 2000;
const RULE: &str = "aggregation: [{match: requests_total, without: [pod, instance], outputs: [total], interval: 15s, \
                    delay: 30s, name: requests_total, keep_input: false}]";
/// The names of the costs, and the largest ratios that meet the targets.
const TARGETS: [(&str, f64); 3] =
    [("Peak memory, MiB", 0.5), ("Disk after a flush, MiB", 0.05), ("CPU, seconds", 1.5)];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of series of each pod, and of the aggregate.
    #[arg(long, default_value_t = 10_000)]
    outputs: usize,
    /// Number of samples of each series, 15 seconds apart.
    #[arg(long, default_value_t = 10)]
    rounds: usize,
}

#[tokio::main]
pub(crate) async fn execute(options: Options) -> Result<()> {
    println!("{}.\n", describe_machine());
    let (stored, aggregated) = (measure(&options, false).await?, measure(&options, true).await?);
    println!("| All three nodes | Stored | Aggregated | Ratio | Target |\n|---|---|---|---|---|");
    let mut is_met = true;
    for (((name, target), stored), aggregated) in TARGETS.into_iter().zip(stored).zip(aggregated) {
        println!("| {name} | {stored:.1} | {aggregated:.1} | {:.3} | {target} |", aggregated / stored);
        is_met &= aggregated <= target * stored;
    }
    ensure!(is_met, "a target is missed");
    Ok(())
}

/// The requests of all rounds, and the sum of all increases.
fn encode(Options { outputs, rounds }: &Options, start_ms: i64) -> Result<(Vec<Vec<u8>>, f64)> {
    let labels = |series: usize| {
        let (pod, output) = (series / outputs, series % outputs);
        let labels = [
            ("__name__", "requests_total".to_owned()),
            ("code", (200 + output % 5).to_string()),
            ("instance", format!("10.0.{pod}.17:8080")),
            ("job", "storefront".to_owned()),
            ("pod", format!("storefront-7d9f8b6c5-{pod:05}")),
            ("route", format!("/api/v1/items/{}", output / 5)),
        ];
        encode_labels(&labels.map(|(name, value)| (name.to_owned(), value)))
    };
    let mut series = Vec::from_iter((0..PODS * outputs).map(|series| (labels(series), 0.0)));
    let (mut random, mut requests, mut total) = (1_u32, Vec::new(), 0.0);
    let per_round = i64::try_from(series.len().div_ceil(SERIES_PER_REQUEST))?;
    for round in 0..*rounds {
        for some in series.chunks_mut(SERIES_PER_REQUEST) {
            let (time_ms, mut request) =
                (start_ms + i64::try_from(requests.len())? * SCRAPE_INTERVAL_MS / per_round, Vec::new());
            for (labels, value) in some {
                random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                let increase = if round == 0 { 0.0 } else { f64::from(random >> 28) };
                (*value, total) = (*value + increase, total + increase);
                put_series(&mut request, labels, &[(time_ms, *value)]);
            }
            requests.push(compress(&request));
        }
    }
    Ok((requests, total))
}

/// Returns the costs in the order of [`TARGETS`].
async fn measure(options: &Options, is_aggregated: bool) -> Result<[f64; 3]> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 3,
        with_default_shards: true,
        extra_args,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    let unlimited =
        ["write_rate_max", "series_max", "series_per_metric_max"].map(|name| format!("{name}=unlimited"));
    cluster.saturnctl(
        0,
        &[&["tenant", "set", "--all"], &unlimited.each_ref().map(String::as_str)[..]].concat(),
    )?;
    if is_aggregated {
        let file = cluster.dir().join("ingest.yml");
        std::fs::write(&file, RULE)?;
        cluster
            .saturnctl(0, &["tenant", "ingest", "--tenant", TENANT, "--file", &file.display().to_string()])?;
    }
    let start_ms = now_ms() + 15_000;
    let (requests, total) = encode(options, start_ms)?;
    tokio::time::sleep(Duration::from_millis((start_ms - now_ms()).try_into().unwrap_or(0))).await;
    let (pids, endpoints): (Vec<u32>, Vec<Endpoint>) =
        (0..3).map(|node| Ok((cluster.pid(node)?, cluster.endpoint(node, TENANT)))).collect::<Result<_>>()?;
    let cpu_seconds = || pids.iter().map(|pid| process_cpu_seconds(&pid.to_string())).sum::<Result<f64>>();
    let (cpu_before, per_second) =
        (cpu_seconds()?, (requests.len() / options.rounds) as f64 * 1000.0 / SCRAPE_INTERVAL_MS as f64);
    call_at_rate(requests.len(), per_second, |number| {
        let (endpoint, body) = (endpoints[number % 3].clone(), requests[number].clone());
        async move { endpoint.write_body(body).await?.check(204, "") }
    })
    .await?;
    let (cpu, memory) =
        (cpu_seconds()? - cpu_before, pids.iter().map(|pid| peak_bytes(*pid)).sum::<Result<u64>>()?);
    eventually("the counters have all increases", Duration::from_secs(90), async || {
        let sum: f64 =
            endpoints[0].query("sum(requests_total)", now_ms()).await?.complete()?.single()?.parse()?;
        ensure!(sum == total, "{sum} instead of {total}");
        Ok(Some(()))
    })
    .await?;
    cluster.flush_and_compact().await?;
    let mut disk = 0.0;
    for endpoint in &endpoints {
        let page = endpoint.get("/metrics", &[]).await?.text;
        disk += page
            .lines()
            .find_map(|line| line.strip_prefix("saturn_storage_disk_bytes "))
            .context("no size")?
            .parse::<f64>()?;
    }
    cluster.finish().await?;
    Ok([memory as f64 / f64::from(1 << 20), disk / f64::from(1 << 20), cpu])
}
