//! Tests that the outputs of aggregation rules equal their PromQL.
//!
//! The samples are sent some seconds ahead of their timestamps, so that a busy machine makes none of them late.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::placement::{settled, shard_leaders};
use saturn_chaos_tests::remote_write::{NativeHistogram, compress, put_histograms};
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, eventually, now_ms};

const LIMIT: Duration = Duration::from_secs(120);
const TENANT: &str = "shop";
const STORING_TENANT: &str = "reference";
const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);
const INTERVAL_MS: i64 = 2000;
const SCRAPES: i64 = 20;
/// The rounds of samples in one test, including those that are repeated because a leader changed.
const ROUNDS_MAX: u64 = 5;
/// Each output, and the query on the stored input that it must equal.
const EQUIVALENTS: [(&str, &str); 7] = [
    ("sum by (job) (x:sum)", "sum by (job) (x)"),
    ("sum by (job) (x:count)", "count by (job) (x)"),
    ("sum by (job) (x:min)", "min by (job) (x)"),
    ("sum by (job) (x:max)", "max by (job) (x)"),
    ("sum by (job) (increase(x:total[2s] anchored)) > 0", "sum by (job) (increase(x[2s] anchored)) > 0"),
    (
        "histogram_count(sum by (job) (increase(h:histogram[2s] anchored))) > 0",
        "histogram_count(sum by (job) (increase(h[2s] anchored))) > 0",
    ),
    (
        "histogram_fraction(0, 1, sum by (job) (increase(h:histogram[2s] anchored))) > 0",
        "histogram_fraction(0, 1, sum by (job) (increase(h[2s] anchored))) > 0",
    ),
];

fn set_rules(cluster: &Cluster, tenant: &str, keep_input: bool) -> Result<String> {
    let (file, common) =
        (cluster.dir().join("ingest.yml"), format!("interval: 2s, delay: 2s, keep_input: {keep_input}"));
    let rules = format!(
        "aggregation:\n- {{match: 'x{{job!=\"other\"}}', without: [pod], outputs: [total, sum, count, min, max], {common}}}\n\
         - {{match: h, by: [job], outputs: [histogram], {common}}}\n"
    );
    std::fs::write(&file, rules)?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", tenant, "--file", &file.display().to_string()])
}

/// Makes the nodes expose the metrics of aggregation.
pub(crate) async fn aggregate_one_sample(cluster: &Cluster) -> Result<()> {
    set_rules(cluster, TENANT, false)?;
    send(&[cluster.endpoint(0, TENANT)], &requests(0, now_ms())[..1], &mut fastrand::Rng::with_seed(0)).await
}

/// One request for each second from `start`: pods of several jobs start, restart and end.
fn requests(seed: u64, start: i64) -> Vec<Vec<u8>> {
    let (mut rng, mut requests) = (fastrand::Rng::with_seed(seed), vec![Vec::new(); SCRAPES as usize + 1]);
    for pod in 0..40 {
        // The first pod of each job outlives the others.
        let (first, end) = if pod < 8 { (0, SCRAPES) } else { (rng.i64(0..10), rng.i64(11..SCRAPES)) };
        let (job, name, phase, mut counts) =
            (format!("j{}", pod % 8), format!("{seed}-{pod}"), rng.i64(0..1000), [5.0, 9.0]);
        for scrape in first..=end {
            let is_restart = rng.u8(..8) == 0;
            counts = counts.map(|count| f64::from(rng.u8(1..4)) + if is_restart { 0.0 } else { count });
            let (timestamp_ms, request) = (start + scrape * 1000 + phase, &mut requests[scrape as usize]);
            let labels = |metric| [("__name__", metric), ("job", &job[..]), ("pod", &name[..])];
            let count = counts[0] + counts[1];
            let histogram = [NativeHistogram {
                timestamp_ms,
                count,
                buckets: counts.into(),
                ..NativeHistogram::default()
            }];
            let (value, histogram, stale) = if scrape == end {
                (STALE, &[][..], &[(timestamp_ms, STALE)][..])
            } else {
                (count, &histogram[..], &[][..])
            };
            put_histograms(request, &labels("x"), &[(timestamp_ms, value)], &[]);
            put_histograms(request, &labels("h"), stale, histogram);
        }
    }
    requests.iter().map(|request| compress(request)).collect()
}

/// Sends each request to any node until it is accepted, and repeats some.
async fn send(endpoints: &[Endpoint], requests: &[Vec<u8>], rng: &mut fastrand::Rng) -> Result<()> {
    for at in 0..requests.len() {
        for body in [&requests[at], &requests[at.saturating_sub(rng.usize(..3))]] {
            let first = rng.usize(..endpoints.len());
            let next = std::cell::Cell::new(first);
            eventually("a write is accepted", LIMIT, async || {
                let endpoint = &endpoints[next.replace(next.get() + 1) % endpoints.len()];
                endpoint.write_body(body.clone()).await?.check(204, "").map(Some)
            })
            .await?;
        }
    }
    Ok(())
}

/// Compares the outputs with the queries on the input at each step, from the second one on.
async fn compare(outputs: &Endpoint, input: &Endpoint, start: i64) -> Result<()> {
    let values = async |endpoint: &Endpoint, query| {
        let response = endpoint.query_range(
            query,
            start + 2 * INTERVAL_MS,
            start + SCRAPES * 1000 + INTERVAL_MS,
            INTERVAL_MS,
        );
        let series = response.await?.complete()?.series().to_vec();
        Ok::<_, anyhow::Error>(BTreeMap::from_iter(
            series.into_iter().map(|one| (one["metric"].to_string(), one["values"].clone())),
        ))
    };
    for (output, query) in EQUIVALENTS {
        let (found, expected) = (values(outputs, output).await?, values(input, query).await?);
        ensure!(expected.len() == 8 && found == expected, "{output}:\n{found:?}\nexpected:\n{expected:?}");
    }
    Ok(())
}

fn step_in(ms: i64) -> i64 {
    (now_ms() + ms) / INTERVAL_MS * INTERVAL_MS
}

async fn sleep_until(time_ms: i64) {
    tokio::time::sleep(Duration::from_millis((time_ms - now_ms()).try_into().unwrap_or(0))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aggregates_of_kept_input_equal_promql_under_kills_retries_and_churn() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    set_rules(&cluster, TENANT, true)?;
    let endpoints = Vec::from_iter((0..3).map(|node| cluster.endpoint(node, TENANT)));
    let (mut rng, start) = (fastrand::Rng::with_seed(52), step_in(15_000));
    let (requests, mut victims) = (requests(1, start), [0, 1, 2]);
    rng.shuffle(&mut victims);
    cluster.kill9(victims[0])?;
    send(&endpoints, &requests, &mut rng).await?;
    cluster.restart(victims[0]).await?;
    for (victim, time) in victims.into_iter().rev().zip((start + 3000..).step_by(7000)) {
        sleep_until(time + rng.i64(0..2000)).await;
        cluster.kill9(victim)?;
        cluster.restart(victim).await?;
    }
    eventually("the outputs equal their queries", LIMIT, async || {
        compare(&endpoints[0], &endpoints[1], start).await.map(Some)
    })
    .await?;
    ensure!(
        cluster.saturnctl(0, &["metrics", "aggregations", "--tenant", TENANT])?.contains("without (pod)")
    );
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", TENANT, "--reset"])?;
    eventually("the rule groups are deleted", LIMIT, async || {
        endpoints[0].get("/config/v1/rules/saturn:aggregation", &[]).await?.check(404, "").map(Some)
    })
    .await?;
    cluster.finish().await
}

/// Sends the same samples to a tenant that drops its input and to one that stores it.
struct DroppedInput {
    dropping: Vec<Endpoint>,
    storing: Vec<Endpoint>,
    began: i64,
    rounds: u64,
}

impl DroppedInput {
    fn new(cluster: &Cluster) -> Result<Self> {
        set_rules(cluster, TENANT, false)?;
        let [dropping, storing] = [TENANT, STORING_TENANT]
            .map(|tenant| Vec::from_iter((0..3).map(|node| cluster.endpoint(node, tenant))));
        Ok(Self { dropping, storing, began: now_ms(), rounds: 0 })
    }

    /// Sends the samples of new pods, and returns their start time.
    async fn send_round(&mut self) -> Result<i64> {
        let (mut rng, start) = (fastrand::Rng::with_seed(52 + self.rounds), step_in(10_000));
        let requests = requests(self.rounds, start);
        self.rounds += 1;
        send(&self.dropping, &requests, &mut rng).await?;
        send(&self.storing, &requests, &mut rng).await?;
        Ok(start)
    }

    /// Compares the outputs of a round in which the leaders do not change, and node `gone` is not one of them.
    async fn compare_round(&mut self, cluster: &Cluster, gone: Option<usize>) -> Result<()> {
        while self.rounds < ROUNDS_MAX {
            let leaders = eventually("all shards have leaders", LIMIT, async || {
                let leaders = shard_leaders(cluster, 0).await?;
                Ok(gone.is_none_or(|gone| !leaders.contains(&gone)).then_some(leaders))
            });
            let (leaders, start) = (leaders.await?, self.send_round().await?);
            sleep_until(start + SCRAPES * 1000 + 3 * INTERVAL_MS).await;
            // After a change of leaders, increases may count in a later interval.
            if shard_leaders(cluster, 0).await? == leaders {
                return eventually("the outputs equal their queries", LIMIT, async || {
                    compare(&self.dropping[0], &self.storing[1], start).await.map(Some)
                })
                .await;
            }
        }
        bail!("the leaders keep changing")
    }

    /// The increase of all totals, and that of their input.
    async fn totals(&self) -> Result<[f64; 2]> {
        let total = async |endpoint: &Endpoint, metric: &str| {
            let query = format!("sum(increase({metric}[{}ms] anchored))", now_ms() - self.began);
            Ok::<f64, anyhow::Error>(endpoint.query(&query, now_ms()).await?.single()?.parse()?)
        };
        Ok([total(&self.dropping[0], "x:total").await?, total(&self.storing[0], "x").await?])
    }

    /// Checks that no increase was counted twice, and that no input was stored.
    async fn check_totals(&self) -> Result<()> {
        let [found, expected] = self.totals().await?;
        ensure!(found <= expected, "a new leader counted too much");
        let input = self.dropping[0].query("count_over_time(x[1h]) or count_over_time(h[1h])", now_ms());
        ensure!(input.await?.is_empty());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aggregates_of_dropped_input_equal_promql_before_and_after_a_node_dies() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let mut input = DroppedInput::new(&cluster)?;
    input.compare_round(&cluster, None).await?;
    cluster.kill9(2)?;
    input.compare_round(&cluster, Some(2)).await?;
    input.check_totals().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aggregation_continues_when_shards_move() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    set_rules(&cluster, STORING_TENANT, true)?;
    let mut input = DroppedInput::new(&cluster)?;
    eventually("the node to replace leads shards", LIMIT, async || {
        Ok(shard_leaders(&cluster, 0).await?.contains(&2).then_some(()))
    })
    .await?;
    let start = input.send_round().await?;
    sleep_until(start + 2 * INTERVAL_MS).await;
    // The replaced node keeps running, so it could continue to write outputs from its state.
    let fourth = cluster.add("zone-3");
    cluster.restart(fourth).await?;
    cluster.saturnctl(0, &["ring", "replace", "node-3", "node-4", "--yes"])?;
    settled(&cluster, 0, &[0, 1, fourth]).await?;
    sleep_until(start + SCRAPES * 1000 + 3 * INTERVAL_MS).await;
    eventually("the outputs of kept input equal their queries", LIMIT, async || {
        compare(&cluster.endpoint(fourth, STORING_TENANT), &input.storing[0], start).await.map(Some)
    })
    .await?;
    input.compare_round(&cluster, Some(2)).await?;
    input.check_totals().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_loses_no_increase_of_dropped_input() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let input = DroppedInput::new(&cluster)?;
    let mut rng = fastrand::Rng::with_seed(85);
    let scrapes = requests(0, now_ms());

    for (node, some) in scrapes.chunks(6).enumerate() {
        send(&input.dropping, some, &mut rng).await?;
        send(&input.storing, some, &mut rng).await?;
        if node < cluster.size() {
            cluster.terminate(node).await?;
            cluster.restart(node).await?;
        }
    }

    eventually("the totals have all increases", LIMIT, async || {
        let [found, expected] = input.totals().await?;
        ensure!(found == expected, "{found} instead of {expected}");
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn dropped_input_has_limits_and_late_samples_are_counted() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (endpoint, file) = (cluster.endpoint(0, TENANT), cluster.dir().join("ingest.yml"));
    set_rules(&cluster, TENANT, false)?;
    let for_all = cluster.saturnctl(0, &["tenant", "ingest", "--all", "--file", &file.display().to_string()]);
    ensure!(format!("{:#}", for_all.err().context("accepted")?).contains("name one tenant"));
    let write = async |job: &str, pods: usize, age_ms: i64| {
        let mut request = Vec::new();
        for pod in (0..pods).map(|pod| pod.to_string()) {
            put_histograms(
                &mut request,
                &[("__name__", "x"), ("job", job), ("pod", &pod)],
                &[(now_ms() - age_ms, 1.0)],
                &[],
            );
        }
        endpoint.write_body(compress(&request)).await
    };
    write("a", 3, 600_000).await?.check(204, "")?;
    endpoint
        .get("/metrics", &[])
        .await?
        .check(200, r#"saturn_aggregation_late_samples_total{tenant="shop"} 3"#)?;
    write("other", 2, 0).await?.check(204, "")?;
    ensure!(
        endpoint.query("count(x)", now_ms()).await?.single()? == "2",
        "series that no rule matches are stored"
    );

    cluster.saturnctl(0, &["tenant", "set", "--tenant", TENANT, "rule_memory_max=1048576"])?;
    write("a", 25_000, 0).await?.check(400, "err-saturn-aggregation-limit")?;
    eventually("the accepted series are aggregated", LIMIT, async || {
        let count: f64 = endpoint.query("x:count", now_ms()).await?.single()?.parse()?;
        Ok((20_000.0..25_000.0).contains(&count).then_some(()))
    })
    .await?;
    cluster.finish().await
}
