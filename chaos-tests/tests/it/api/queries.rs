//! The queries of the end-to-end test, and the choice of their evaluation time.
//!
//! Prometheus 2.42 includes a sample that lies exactly on the left edge of a range; Prometheus 3 and Saturn
//! do not. The evaluation time therefore avoids the millisecond offsets of all scrapes. Rates use series that
//! began before the window, because the two versions extrapolate differently for series that begin within it.

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Endpoint, QueryResponse, SeriesOrder, compare};

/// Steps of a range query, one second each.
const RANGE_STEPS: i64 = 8;

/// Minimum distance between the evaluation time and any scrape, in milliseconds.
const EDGE_DISTANCE_MS: i64 = 5;

/// Whether a query is an instant query or a range query.
#[derive(Debug, Clone, Copy)]
pub(crate) enum QueryKind {
    Instant,
    Range,
}

/// A query of the end-to-end test.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query {
    pub(crate) kind: QueryKind,
    pub(crate) text: &'static str,
    order: SeriesOrder,
}

const fn instant(text: &'static str) -> Query {
    Query { kind: QueryKind::Instant, text, order: SeriesOrder::Any }
}

const fn sorted(text: &'static str) -> Query {
    Query { kind: QueryKind::Instant, text, order: SeriesOrder::Matters }
}

const fn range(text: &'static str) -> Query {
    Query { kind: QueryKind::Range, text, order: SeriesOrder::Any }
}

/// All queries to compare.
pub(crate) const QUERIES: &[Query] = &[
    instant("up"),
    instant("sum by (job) (up)"),
    instant(r#"count({__name__=~"node_.+", job="node"})"#),
    instant(r#"node_cpu_seconds_total{mode!="idle", cpu=~"0|1", mode!~"s.*"}"#),
    instant("sum without (cpu) (rate(node_cpu_seconds_total[10s]))"),
    instant("irate(node_context_switches_total[5s])"),
    instant("increase(node_intr_total[10s])"),
    instant("topk(2, scrape_duration_seconds)"),
    instant(r#"bottomk(1, node_cpu_seconds_total{mode="idle"})"#),
    instant(
        r#"histogram_quantile(0.9, sum by (le) (prometheus_http_request_duration_seconds_bucket{handler="/metrics"}))"#,
    ),
    instant("100 * node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes"),
    instant("node_memory_MemFree_bytes < bool node_memory_MemTotal_bytes"),
    instant("up * on (instance) group_left (version) prometheus_build_info"),
    instant(
        r#"node_cpu_seconds_total{mode="user"} and ignoring (mode) node_cpu_seconds_total{mode="idle"} > 0"#,
    ),
    instant(r#"label_replace(up, "host", "$1", "instance", "(.+):.+")"#),
    instant(r#"absent(nonexistent_metric{job="x"})"#),
    instant(r#"count_values("state", up)"#),
    instant("quantile by (mode) (0.5, node_cpu_seconds_total)"),
    sorted("sort_desc(sum by (job) (scrape_samples_scraped))"),
    instant("max_over_time(node_load1[10s]) - min_over_time(node_load1[10s])"),
    instant("stddev_over_time(scrape_duration_seconds[10s])"),
    instant("scalar(count(up == 1)) + vector(time())"),
    instant("up offset 5s"),
    instant(r#"count_over_time(scrape_samples_scraped{job="saturn"}[5s])"#),
    instant(r#"{job="saturn", __name__=~"up|scrape_.+"}"#),
    range("up"),
    range("sum by (mode) (rate(node_cpu_seconds_total[5s]))"),
    range(
        r#"histogram_quantile(0.5, rate(prometheus_http_request_duration_seconds_bucket{handler="/metrics"}[5s]))"#,
    ),
    range("delta(node_memory_MemFree_bytes[5s])"),
    range("time() - node_boot_time_seconds"),
    range("avg_over_time(scrape_duration_seconds[5s] offset 2s)"),
    range(r#"sum by (instance) (count_over_time(scrape_samples_scraped{job="saturn"}[3s])) or vector(0)"#),
    range("-node_load1 ^ 2 % 3 unless node_load5 > 1e9"),
];

impl Query {
    /// Runs the query at `time_ms`, or over the steps that end at `time_ms`.
    pub(crate) async fn run(&self, endpoint: &Endpoint, time_ms: i64) -> Result<QueryResponse> {
        match self.kind {
            QueryKind::Instant => endpoint.query(self.text, time_ms).await,
            QueryKind::Range => {
                endpoint.query_range(self.text, time_ms - RANGE_STEPS * 1000, time_ms, 1000).await
            }
        }
    }
}

/// Runs all queries on both endpoints, and fails with a list of all differences. Results must be complete and
/// non-empty.
pub(crate) async fn compare_all(expected: &Endpoint, actual: &Endpoint, time_ms: i64) -> Result<()> {
    let mut differences = Vec::new();
    for query in QUERIES {
        let outcome = async {
            let wanted = query.run(expected, time_ms).await?;
            ensure!(!wanted.is_empty(), "Prometheus has no answer: the query tests nothing");
            let got = query.run(actual, time_ms).await?.complete()?;
            compare(&wanted, &got, query.order)
        };
        if let Err(error) = outcome.await {
            differences.push(format!("{:?} {}: {error:#}", query.kind, query.text));
        }
    }
    let (count, all) = (differences.len(), QUERIES.len());
    ensure!(count == 0, "{count} of {all} answers of {} differ:\n{}", actual.url(), differences.join("\n"));
    Ok(())
}

/// Returns a recent evaluation time that lies after all but the last second of scrapes, and keeps window
/// edges away from samples.
pub(crate) async fn settled_time_ms(prometheus: &Endpoint) -> Result<i64> {
    let result = prometheus.query("up[20s]", saturn_chaos_tests::now_ms()).await?;
    let mut scrapes_ms = Vec::new();
    for series in result.series() {
        for point in series["values"].as_array().context("no samples of a series")? {
            let seconds = point[0].as_f64().context("a time is a number")?;
            scrapes_ms.push((seconds * 1000.0).round() as i64);
        }
    }
    let last_ms = *scrapes_ms.iter().max().context("nothing was scraped yet")?;
    let distance = |fraction: &i64| {
        let away =
            |scrape: &i64| (scrape - fraction).rem_euclid(1000).min((fraction - scrape).rem_euclid(1000));
        scrapes_ms.iter().map(away).min().unwrap_or(0)
    };
    let best =
        (0..1000).filter(survives_prometheus).max_by_key(distance).context("some fraction survives")?;
    ensure!(distance(&best) >= EDGE_DISTANCE_MS, "scrapes at all milliseconds: {scrapes_ms:?}");
    let time_ms = (last_ms - 2000).div_euclid(1000) * 1000 + best;
    Ok(time_ms)
}

/// Whether Prometheus 2.42 parses this fraction of a second exactly. It truncates a float.
fn survives_prometheus(fraction_ms: &i64) -> bool {
    let nanoseconds = *fraction_ms as f64 / 1000.0 * 1e9;
    nanoseconds as i64 / 1_000_000 == *fraction_ms
}
