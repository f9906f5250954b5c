//! Tests with random queries that cached results are bitwise equal to freshly computed ones, while samples
//! arrive late, series are deleted and nodes die.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, Signal, eventually, latency, now_ms,
};

use tokio::task::JoinSet;

/// Number of queries to compare. `SATURN_TEST_QUERIES` overrides it.
const QUERIES: u32 = 1000;
/// Number of queries between changes to the samples.
const QUERIES_PER_CHANGE: u32 = 12;
/// Number of distinct queries in use. One of them is replaced periodically.
const DISTINCT_QUERIES: u32 = 12;
const QUERIES_PER_REPLACEMENT: u32 = 50;
const HOSTS: u32 = 12;
const STEP_MS: i64 = 15_000;
/// Parameters that bypass the results cache.
const NO_CACHE: &[(&str, &str)] = &[("nocache", "1")];
/// Age of the oldest samples.
const HISTORY_MS: i64 = 1_800_000;

/// Random number generator with a fixed seed.
struct Rng(fastrand::Rng);

impl Rng {
    fn below(&mut self, bound: u32) -> u32 {
        self.0.u32(..bound)
    }

    fn choose<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.0.usize(..of.len())]
    }

    fn is_one_in(&mut self, bound: u32) -> bool {
        self.below(bound) == 0
    }
}

/// Generates a typical dashboard query. The argument of an aggregation is enclosed in `«»`; see
/// [`QueryVariants`].
fn query(rng: &mut Rng) -> String {
    let selector = |rng: &mut Rng, metric: &str| {
        let matchers = rng.choose(&["", "{zone=\"a\"}", "{host=~\"host-[1-4]\"}", "{host!=\"host-0\"}"]);
        format!("{metric}{matchers}")
    };
    let operand = |rng: &mut Rng| match rng.below(5) {
        0 => selector(rng, "level"),
        1 => format!("{} offset 2m", selector(rng, "level")),
        2 => format!(
            "{}_over_time({}[3m])",
            rng.choose(&["avg", "max", "sum", "last"]),
            selector(rng, "level")
        ),
        3 => format!("max_over_time(rate({}[2m])[4m:30s])", selector(rng, "work_total")),
        _ => format!("{}({}[2m])", rng.choose(&["rate", "increase", "irate"]), selector(rng, "work_total")),
    };
    let grouped = |rng: &mut Rng| {
        let (head, operand) =
            (rng.choose(&["sum", "max", "count", "avg", "stddev", "topk", "quantile"]), operand(rng));
        let by = rng.choose(&["", "by (zone)", "without (host)"]);
        match head {
            "topk" => format!("topk {by} (2, «{operand}»)"),
            "quantile" => format!("quantile {by} (0.9, «{operand}»)"),
            head => format!("{head} {by} («{operand}»)"),
        }
    };
    match rng.below(6) {
        0 => operand(rng),
        1 => format!("{} / {}", grouped(rng), grouped(rng)),
        2 => format!("{} > 3", operand(rng)),
        3 => format!("absent({})", operand(rng)),
        _ => grouped(rng),
    }
}

/// Two equivalent forms of a query.
struct QueryVariants {
    /// The form that allows aggregation pushdown.
    simple: String,
    /// The form that makes the evaluator aggregate raw samples.
    from_samples: String,
}

impl QueryVariants {
    fn of(query: &str) -> Self {
        let from_samples = query.replace('«', "(").replace('»', " or (vector(0) > 1))");
        Self { simple: query.replace(['«', '»'], ""), from_samples }
    }
}

/// Generates the samples of a host in a time range.
fn samples(host: u32, (from_ms, until_ms): (i64, i64), rng: &mut Rng) -> Vec<Series> {
    let (name, zone) = (format!("host-{host}"), ["a", "b", "c"][host as usize % 3]);
    let times: Vec<i64> =
        (from_ms / 5000..until_ms / 5000).map(|tick| tick * 5000 + i64::from(host)).collect();
    let series = |metric: &str, value: &mut dyn FnMut(i64) -> f64| {
        let samples: Vec<(i64, f64)> = times.iter().map(|time| (*time, value(*time))).collect();
        Series::new(&[("__name__", metric), ("host", &name), ("zone", zone)], &samples)
    };
    let level = series("level", &mut |_| f64::from(rng.below(1000)) / 8.0);
    let work = series("work_total", &mut |time| (time % 400_000) as f64 * f64::from(host + 1) / 16.0);
    vec![level, work]
}

async fn write(endpoint: &Endpoint, series: &[Series]) -> Result<()> {
    let response = endpoint.write(series).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

/// Writes the newest samples of all hosts, and returns the end of the written time range.
async fn scrape(endpoint: &Endpoint, written_ms: i64, rng: &mut Rng) -> Result<i64> {
    let now = now_ms();
    for host in 0..HOSTS {
        write(endpoint, &samples(host, (written_ms, now), rng)).await?;
    }
    Ok(now)
}

/// Runs a range query twice, the second time without the results cache.
async fn query_with_and_without_cache(
    endpoint: &Endpoint,
    text: &str,
    times: (i64, i64),
) -> Result<(HttpResponse, HttpResponse)> {
    Ok((query_range(endpoint, text, times, &[]).await?, query_range(endpoint, text, times, NO_CACHE).await?))
}

async fn query_range(
    endpoint: &Endpoint,
    text: &str,
    (start_ms, end_ms): (i64, i64),
    more: &[(&str, &str)],
) -> Result<HttpResponse> {
    let (start, end) = ((start_ms / 1000).to_string(), (end_ms / 1000).to_string());
    let step = (STEP_MS / 1000).to_string();
    let parameters = [("query", text), ("start", &start), ("end", &end), ("step", &step)];
    endpoint.get("/api/v1/query_range", &[&parameters, more].concat()).await
}

/// Returns the sum of a counter over all nodes.
pub(crate) async fn count(cluster: &Cluster, name: &str) -> Result<f64> {
    count_of(cluster, 0..cluster.size(), name).await
}

async fn count_of(cluster: &Cluster, nodes: Range<usize>, name: &str) -> Result<f64> {
    let mut sum = 0.0;
    for index in nodes {
        let text = Endpoint::plain(&cluster.url(index)).get("/metrics", &[]).await?.text;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        sum += value.with_context(|| name.to_owned())?.parse::<f64>()?;
    }
    Ok(sum)
}

/// Returns the number of steps served from the results cache, and the total number of steps.
async fn steps(cluster: &Cluster, nodes: Range<usize>) -> Result<(f64, f64)> {
    let known = count_of(cluster, nodes.clone(), "saturn_query_frontend_known_steps_total").await?;
    Ok((known, count_of(cluster, nodes, "saturn_query_frontend_steps_total").await?))
}

async fn compare(nodes: usize) -> Result<()> {
    let queries = match std::env::var("SATURN_TEST_QUERIES") {
        Ok(text) => text.parse().context("SATURN_TEST_QUERIES")?,
        Err(_) => QUERIES,
    };
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let mut rng = Rng(fastrand::Rng::with_seed(7));
    let begun_ms = now_ms();
    let (mut written_ms, mut of_killed) = (begun_ms, (0.0, 0.0));
    for host in 0..HOSTS {
        let series = samples(host, (begun_ms - HISTORY_MS, begun_ms), &mut rng);
        write(&cluster.endpoint(0, "demo"), &series).await?;
    }
    let mut texts: Vec<String> = (0..DISTINCT_QUERIES).map(|_| query(&mut rng)).collect();
    for number in 0..queries {
        if number % QUERIES_PER_REPLACEMENT == 0 {
            let replaced = rng.below(DISTINCT_QUERIES) as usize;
            texts[replaced] = query(&mut rng);
        }
        if number % QUERIES_PER_CHANGE == 0 {
            let endpoint = cluster.endpoint(rng.below(nodes as u32) as usize, "demo");
            match rng.below(24) {
                0 => {
                    let index = rng.below(nodes as u32) as usize;
                    let (known, all) = steps(&cluster, index..index + 1).await?;
                    of_killed = (of_killed.0 + known, of_killed.1 + all);
                    cluster.kill9(index)?;
                    cluster.restart(index).await?;
                }
                1 => {
                    let host = format!("{{host=\"host-{}\"}}", rng.below(HOSTS));
                    let until = (now_ms() / 1000 - i64::from(rng.below(1200))).to_string();
                    let form = [("match[]", host), ("end", until)];
                    let response = endpoint.post_form("/api/v1/admin/tsdb/delete_series", &form).await?;
                    ensure!(response.status == 204, "{response:?}");
                }
                2 => {
                    let from_ms = begun_ms - i64::from(rng.below(1_000_000));
                    let late = samples(rng.below(HOSTS), (from_ms, from_ms + 30_000), &mut rng);
                    // The larger of two random values is kept.
                    let response = endpoint.write(&late).await?;
                    let has_lost =
                        response.status == 400 && response.text.contains("err-saturn-conflicting-samples");
                    ensure!(response.status == 204 || has_lost, "{response:?}");
                }
                // A node that has computed the digests of its windows can confirm another node's samples
                // without reading them again.
                3..=6 => {
                    drop(cluster.saturnctl(rng.below(nodes as u32) as usize, &["shard", "ls", "--digest"])?)
                }
                _ => written_ms = scrape(&endpoint, written_ms, &mut rng).await?,
            }
        }
        let endpoint = cluster.endpoint(rng.below(nodes as u32) as usize, "demo");
        let QueryVariants { simple: text, from_samples } =
            QueryVariants::of(&texts[rng.below(DISTINCT_QUERIES) as usize]);
        let end_ms = now_ms() / STEP_MS * STEP_MS;
        let start_ms = end_ms - if rng.is_one_in(4) { 900_000 } else { 1_200_000 };
        // A node that has just restarted may not respond for a moment.
        let compared = eventually("both are answered", Duration::from_secs(30), async || {
            let (cached, computed) =
                query_with_and_without_cache(&endpoint, &text, (start_ms, end_ms)).await?;
            let whole = query_range(&endpoint, &from_samples, (start_ms, end_ms), NO_CACHE).await?;
            let replies = [cached, computed, whole];
            Ok(replies.iter().all(|response| response.status == 200).then_some(replies))
        });
        let [cached, computed, whole] = compared.await.with_context(|| text.clone())?;
        ensure!(
            cached.text == computed.text && computed.text == whole.text,
            "query {number}: {text} from {start_ms} to {end_ms}\nremembered: {}\ncomputed: {}\nfrom samples: {}",
            cached.text,
            computed.text,
            whole.text
        );
    }
    let (known, all) = steps(&cluster, 0..nodes).await?;
    let (known, all) = (known + of_killed.0, all + of_killed.1);
    ensure!(known > all / 4.0, "only {known} of {all} steps came from earlier answers");
    cluster.finish().await
}

/// Starts three nodes with some samples. Returns the cluster and a query time range that covers the samples.
async fn three_nodes() -> Result<(Cluster, (i64, i64))> {
    let cluster = Cluster::start(3).await?;
    let (mut rng, until_ms) = (Rng(fastrand::Rng::with_seed(1)), now_ms() / STEP_MS * STEP_MS);
    for host in 0..HOSTS {
        let series = samples(host, (until_ms - HISTORY_MS, until_ms), &mut rng);
        write(&cluster.endpoint(0, "demo"), &series).await?;
    }
    // The third replica receives each write slightly later.
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok((cluster, (until_ms - HISTORY_MS, until_ms)))
}

#[tokio::test]
async fn cluster_computes_each_step_once_whichever_node_is_queried() -> Result<()> {
    let (cluster, times) = three_nodes().await?;
    for index in 0..3 {
        let (answer, computed) = query_with_and_without_cache(
            &cluster.endpoint(index, "demo"),
            "sum(rate(work_total[2m]))",
            times,
        )
        .await?;
        ensure!(answer.status == 200 && answer.text == computed.text, "{answer:?}\n{computed:?}");
    }
    let asked = 3.0 * (HISTORY_MS / STEP_MS + 1) as f64;
    let (known, all) = steps(&cluster, 0..3).await?;
    ensure!((known, all) == (asked / 3.0 * 2.0, asked), "{known} of {all} steps were known");
    let (refused, _) = query_with_and_without_cache(&cluster.endpoint(0, "demo"), "sum(", times).await?;
    ensure!(refused.status == 400 && refused.text.contains("invalid parameter"), "{refused:?}");
    cluster.finish().await
}

#[tokio::test]
async fn samples_with_equal_digests_are_read_from_one_replica() -> Result<()> {
    let (mut cluster, times) = three_nodes().await?;
    cluster.tolerate(LogTolerance::Warnings);
    let unread = async |cluster: &Cluster| count(cluster, "saturn_replication_unread_shards_total").await;
    // A replica that compares too slowly is read in full, so only some query must save that. All must give one result.
    let sum = async |cluster: &Cluster| -> Result<String> {
        let mut results = BTreeSet::new();
        let known = unread(cluster).await?;
        eventually("checksums save another node from reading samples", Duration::from_secs(60), async || {
            let query = "sum(count_over_time(level[10m]))";
            let response = query_range(&cluster.endpoint(0, "demo"), query, times, NO_CACHE).await?;
            results.insert((response.status, response.text));
            Ok((unread(cluster).await? > known).then_some(()))
        })
        .await?;
        ensure!(results.len() == 1, "{results:?}");
        let (status, text) = results.pop_first().context("no query has run")?;
        ensure!(status == 200, "{text}");
        Ok(text)
    };
    let before = sum(&cluster).await?;
    for index in 0..3 {
        cluster.kill9(index)?;
        cluster.restart(index).await?;
    }
    ensure!(sum(&cluster).await? == before, "the result has changed with the restarts");
    // A late sample may not have reached the third replica yet, but any quorum of two nodes has it.
    let late = [("__name__", "level"), ("host", "late")];
    write(&cluster.endpoint(1, "demo"), &[Series::new(&late, &[(times.0 + 1, 1.0)])]).await?;
    ensure!(sum(&cluster).await? != before, "the late sample is missing");
    cluster.finish().await
}

#[tokio::test]
async fn explain_estimates_what_a_query_will_read() -> Result<()> {
    let (cluster, _) = three_nodes().await?;
    let explain = |query: &str| -> Result<serde_json::Value> {
        let text = cluster.saturnctl(1, &["-o", "json", "query", "explain", query, "--tenant", "demo"])?;
        Ok(serde_json::from_str(&text)?)
    };
    let plan = explain("level / ignoring(zone) work_total{zone=\"a\"}")?;
    let reads = plan["reads"].as_array().context("reads")?;
    let hosts: Vec<u64> = reads.iter().filter_map(|read| read["series"].as_u64()).collect();
    ensure!(hosts == [u64::from(HOSTS), u64::from(HOSTS / 3)], "{plan}");
    let samples = reads[0]["samples"].as_f64().context("samples")? / f64::from(HOSTS);
    let written = (HISTORY_MS / 5000) as f64;
    ensure!((samples / written - 1.0).abs() < 0.05, "{samples} of {written} samples in {plan}");
    ensure!(reads[0]["bytes"].as_u64() > Some(0), "{plan}");
    ensure!(
        explain("sum by (zone) (rate(level[5m]))")?["reads"][0]["bytes"] == 0,
        "it is aggregated while it is read"
    );
    ensure!(explain("sum(").is_err());
    cluster.finish().await
}

#[tokio::test]
async fn queries_are_complete_while_a_node_hangs() -> Result<()> {
    let (mut cluster, times) = three_nodes().await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.process(2)?.signal(Signal::Stop)?;
    // Some of these queries are routed to the node that hangs.
    let mut asked = JoinSet::new();
    for number in 0..12 {
        let endpoint = cluster.endpoint(number % 2, "demo");
        asked.spawn(async move {
            let begun = Instant::now();
            let (answer, _) =
                query_with_and_without_cache(&endpoint, &format!("sum(level) + {number}"), times).await?;
            ensure!(answer.status == 200 && !answer.text.contains("warnings"), "{answer:?}");
            Ok(begun.elapsed())
        });
    }
    let took: Result<Vec<Duration>> = asked.join_all().await.into_iter().collect();
    cluster.process(2)?.signal(Signal::Continue)?;
    latency::report("a query beside a paused node", took?.into_iter().max().unwrap_or_default());
    cluster.finish().await
}

#[tokio::test]
async fn cached_results_are_correct_on_one_node() -> Result<()> {
    compare(1).await
}

#[tokio::test]
async fn cached_results_are_correct_on_three_nodes() -> Result<()> {
    compare(3).await
}
