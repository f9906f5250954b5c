//! `promql` benchmark: PromQL evaluation speed over in-memory columns, in samples read per second on one
//! core.
//!
//! For comparison, it shows the time that Debian's Prometheus reports for the same queries over the same data
//! (`evalTotalTime` with `stats=all`).
//!
//! Run it with `make bench NAME=promql`. The data is 1,000 series over one hour, with a sample every 15 s; the
//! query step is 30 s. A sample counts once, regardless of how many windows contain it. Prometheus reads its
//! head and decodes chunks during evaluation, whereas Saturn's evaluator is given decoded columns.
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use saturn_benches::{Peer, PeerKind, describe_machine, median};
use saturn_chaos_tests::Endpoint;
use saturn_chaos_tests::remote_write::{compress, encode_labels, put_series};
use saturn_model::varint::put_varint;
use saturn_model::{Buckets, CounterResetHint, Histogram, Labels, SeriesColumns, TimestampMs};
use saturn_promql::{EvalParams, Queryable, SelectorRequest, SourceError, Value, evaluate, parse};

const HOUR_MS: i64 = 3_600_000;
const INTERVAL_MS: i64 = 15_000;
const STEP_MS: i64 = 30_000;
const START_MS: i64 = 300_000;
/// How long each query is evaluated repeatedly.
const RUN_DURATION: Duration = Duration::from_secs(2);

/// Minimum number of evaluations per query. The median is reported.
const RUNS_MIN: usize = 3;

/// Series in one request to Prometheus.
const SERIES_PER_REQUEST: usize = 100;

/// Samples of each series in one request.
const SAMPLES_PER_REQUEST: usize = 60;

const QUERIES: [&str; 9] = [
    "counters_total",
    "rate(counters_total[5m])",
    "sum by (instance) (rate(counters_total[5m]))",
    "avg_over_time(counters_total[5m])",
    "topk(10, rate(counters_total[5m]))",
    "counters_total * on (instance) group_left one",
    "histogram_quantile(0.9, sum by (le) (rate(buckets_bucket[5m])))",
    "histogram_quantile(0.9, rate(histograms[5m]))",
    "histogram_quantile(0.9, sum(rate(histograms[5m])))",
];

/// In-memory query source that selects series by metric name only.
struct InMemorySource {
    counters: Arc<[SeriesColumns]>,
    buckets: Arc<[SeriesColumns]>,
    histograms: Arc<[SeriesColumns]>,
    one: Arc<[SeriesColumns]>,
}

impl Queryable for InMemorySource {
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
        let name = request.matchers.iter().find(|matcher| matcher.name() == "__name__");
        Ok(Arc::clone(match name.map_or("", |matcher| matcher.value()) {
            "buckets_bucket" => &self.buckets,
            "histograms" => &self.histograms,
            "one" => &self.one,
            _ => &self.counters,
        }))
    }
}

/// Returns the sample timestamps, from 5 minutes before the first step to the last step.
fn times() -> Vec<i64> {
    (0..=(HOUR_MS + START_MS) / INTERVAL_MS).map(|i| i * INTERVAL_MS).collect()
}

fn series(name: &str, pod: usize, extra: Option<(&str, &str)>, slope: f64) -> SeriesColumns {
    let (pod, instance) = (format!("pod-{pod}"), format!("{}", pod % 10));
    let mut pairs = vec![("__name__", name), ("instance", instance.as_str()), ("pod", pod.as_str())];
    pairs.extend(extra);
    pairs.sort_unstable();
    let timestamps = times();
    let values = timestamps.iter().map(|t| *t as f64 * slope).collect();
    SeriesColumns::floats(Labels::from_pairs(pairs).expect("valid"), timestamps, values)
}

fn build_source() -> InMemorySource {
    let counters = (0..1000).map(|pod| series("counters_total", pod, None, 0.001 * (pod + 1) as f64));
    let bounds = ["0.1", "0.5", "1", "2.5", "5", "10", "30", "60", "120", "+Inf"];
    let buckets = (0..100).flat_map(|pod| {
        bounds
            .iter()
            .enumerate()
            .map(move |(i, bound)| series("buckets_bucket", pod, Some(("le", bound)), 0.001 * (i + 1) as f64))
    });
    let histograms = (0..1000).map(|pod| {
        let mut one = series("histograms", pod, None, 0.0);
        for (i, time) in std::mem::take(&mut one.timestamps).into_iter().enumerate() {
            // Counts start at 1, because Prometheus 2.42 mistakes a float histogram without observations for
            // an integer histogram.
            let each = (i + 1) as f64;
            let count = each * 20.0;
            let histogram = Histogram {
                hint: if i == 0 { CounterResetHint::Unknown } else { CounterResetHint::NotReset },
                schema: 3,
                count,
                sum: count,
                positive: Buckets::from_indexed((0..20).map(|index| (index, each))),
                ..Histogram::default()
            };
            one.histograms.push(time, Arc::new(histogram));
        }
        one.values.clear();
        one
    });
    let one = (0..10).map(|instance| {
        let labels = [("__name__", "one"), ("instance", &*instance.to_string())];
        let timestamps = times();
        let values = vec![1.0; timestamps.len()];
        SeriesColumns::floats(Labels::from_pairs(labels).expect("valid"), timestamps, values)
    });
    InMemorySource {
        counters: counters.collect(),
        buckets: buckets.collect(),
        histograms: histograms.collect(),
        one: one.collect(),
    }
}

/// Measures Saturn's evaluator beside Prometheus's.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Only queries that contain this text.
    #[arg(long, default_value = "")]
    query: String,
    /// Only Saturn, without a table.
    #[arg(long)]
    alone: bool,
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let source = build_source();
    let params = EvalParams::range(TimestampMs(START_MS), TimestampMs(START_MS + HOUR_MS), STEP_MS);
    let queries: Vec<&str> = QUERIES.into_iter().filter(|query| query.contains(&options.query)).collect();
    if options.alone {
        for query in queries {
            let (saturn_seconds, _) = time_saturn(query, &params, &source)?;
            println!("{:>8.2} ms {:>8}  {query}", saturn_seconds * 1e3, format_throughput(saturn_seconds));
        }
        return Ok(());
    }
    let peer = Peer::start(PeerKind::Prometheus).await?;
    let endpoint = peer.endpoint();
    // Write in timestamp order, because Prometheus's head rejects samples that are much older than its newest
    // one.
    for from in (0..times().len()).step_by(SAMPLES_PER_REQUEST) {
        for series in [&source.counters, &source.buckets, &source.histograms, &source.one] {
            fill(&endpoint, series, from).await?;
        }
    }
    println!("{}.\n", describe_machine());
    println!("| query | Saturn | samples | Prometheus | samples | ratio |\n|---|---|---|---|---|---|");
    for query in queries {
        let (saturn_seconds, series) = time_saturn(query, &params, &source)?;
        let prometheus_seconds = time_prometheus(query, &endpoint, series).await?;
        println!(
            "| `{query}` | {:.2} ms | {} | {:.2} ms | {} | {:.1} |",
            saturn_seconds * 1e3,
            format_throughput(saturn_seconds),
            prometheus_seconds * 1e3,
            format_throughput(prometheus_seconds),
            prometheus_seconds / saturn_seconds
        );
    }
    peer.stop().await?;
    Ok(())
}

/// Formats the throughput, in samples per second over all series.
fn format_throughput(seconds: f64) -> String {
    format!("{:.1} M/s", 1000.0 * times().len() as f64 / seconds / 1e6)
}

/// Returns the median evaluation time in seconds, and the number of series in the result.
fn time_saturn(query: &str, params: &EvalParams, source: &InMemorySource) -> Result<(f64, usize)> {
    let expr = parse(query)?;
    let (begin, mut runs, mut series) = (Instant::now(), Vec::new(), 0);
    while runs.len() < RUNS_MIN || begin.elapsed() < RUN_DURATION {
        let started = Instant::now();
        let result = evaluate(&expr, params, source, &|| false)?;
        let Value::Matrix(matrix) = result.value else { anyhow::bail!("{query} is no matrix") };
        series = matrix.len();
        runs.push(started.elapsed().as_secs_f64());
    }
    Ok((median(runs), series))
}

/// Returns the median evaluation time in seconds, as reported by Prometheus.
async fn time_prometheus(query: &str, endpoint: &Endpoint, series: usize) -> Result<f64> {
    let (start, end) = ((START_MS / 1000).to_string(), ((START_MS + HOUR_MS) / 1000).to_string());
    let step = (STEP_MS / 1000).to_string();
    let parameters =
        [("query", query), ("start", &*start), ("end", &*end), ("step", &*step), ("stats", "all")];
    let (begin, mut runs) = (Instant::now(), Vec::new());
    while runs.len() < RUNS_MIN || begin.elapsed() < RUN_DURATION {
        let data = endpoint.data("/api/v1/query_range", &parameters).await?;
        let found = data["result"].as_array().context("a matrix")?.len();
        ensure!(found == series, "{query} has {series} series here and {found} there");
        runs.push(data["stats"]["timings"]["evalTotalTime"].as_f64().context("a time")?);
    }
    Ok(median(runs))
}

/// Writes up to [`SAMPLES_PER_REQUEST`] samples of each series to Prometheus, starting at index `from`.
async fn fill(endpoint: &Endpoint, series: &[SeriesColumns], from: usize) -> Result<()> {
    for chunk in series.chunks(SERIES_PER_REQUEST) {
        let mut request = Vec::new();
        for one in chunk {
            let labels: Vec<(String, String)> =
                one.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let mut message = encode_labels(&labels);
            let histograms = one.histograms.timestamps.iter().zip(&one.histograms.values);
            for (time, histogram) in histograms.skip(from).take(SAMPLES_PER_REQUEST) {
                put_message(&mut message, 4, &encode_histogram(histogram, *time));
            }
            let samples = one.timestamps.iter().copied().zip(one.values.iter().copied());
            let samples: Vec<(i64, f64)> = samples.skip(from).take(SAMPLES_PER_REQUEST).collect();
            put_series(&mut request, &message, &samples);
        }
        let response = endpoint.write_body(compress(&request)).await?;
        ensure!(response.status / 100 == 2, "Prometheus refused: {}: {}", response.status, response.text);
    }
    Ok(())
}

/// Encodes a float `prometheus.Histogram` without zero and negative buckets.
fn encode_histogram(histogram: &Histogram, time_ms: i64) -> Vec<u8> {
    let mut message = Vec::new();
    let mut put_double = |field: u8, value: f64| {
        message.push(field << 3 | 1);
        message.extend_from_slice(&value.to_bits().to_le_bytes());
    };
    put_double(2, histogram.count);
    put_double(3, histogram.sum);
    put_double(5, histogram.zero_threshold);
    put_double(7, histogram.zero_count);
    message.push(4 << 3);
    put_varint(&mut message, zigzag(histogram.schema));
    for span in histogram.positive.spans() {
        let mut part = vec![1 << 3];
        put_varint(&mut part, zigzag(span.offset));
        part.push(2 << 3);
        put_varint(&mut part, u64::from(span.length));
        put_message(&mut message, 11, &part);
    }
    let counts: Vec<u8> =
        histogram.positive.counts().iter().flat_map(|c| c.to_bits().to_le_bytes()).collect();
    put_message(&mut message, 13, &counts);
    message.push(15 << 3);
    put_varint(&mut message, time_ms.unsigned_abs());
    message
}

fn put_message(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    out.push(field << 3 | 2);
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn zigzag(value: i32) -> u64 {
    saturn_model::varint::zigzag(i64::from(value))
}
