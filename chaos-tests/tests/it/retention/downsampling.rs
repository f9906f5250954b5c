//! Tests that downsampled data gives the same results as raw samples, with random queries over random series
//! on the real engine.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use prometheus_client::registry::Registry;
use saturn_model::{
    Buckets, Fingerprint, Histogram, Labels, Resolutions, STALE_NAN_BITS, Sample, Selection, SeriesColumns,
    ShardBatch, ShardId, TenantId, Tier, TimestampMs,
};
use saturn_promql::ast::Expr;
use saturn_promql::{EvalParams, Queryable, SelectorRequest, SourceError, Value, evaluate, parse};
use saturn_storage::{
    Engine, EngineOptions, PerTenant, ReadLimits, Retention, RetentionPolicy, SeriesRetention,
};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// The first millisecond of 2026.
const FROM: i64 = 1_767_225_600_000;
const DAYS: i64 = 9;
const SERIES: u64 = 35;
pub(super) const SHARD: ShardId = ShardId(3);
/// Number of queries to compare. `SATURN_TEST_QUERIES` overrides it.
const QUERIES: u64 = 1000;
/// Relative tolerance for sums, and for rates of values that often decrease. The same numbers are added in a
/// different order.
const ROUNDING: f64 = 1e-13;

/// PromQL source that reads from an engine and counts the samples read.
struct EngineSource<'a> {
    engine: &'a Engine,
    needs_all: bool,
    read: AtomicUsize,
    /// Time ranges in which only data coarser than needed was left.
    resolutions: Mutex<Resolutions>,
}

impl<'a> EngineSource<'a> {
    fn new(engine: &'a Engine, needs_all: bool) -> Self {
        Self { engine, needs_all, read: AtomicUsize::new(0), resolutions: Mutex::default() }
    }

    fn each(
        &self,
        request: &SelectorRequest,
        mut each: impl FnMut(&SeriesColumns),
    ) -> Result<(), SourceError> {
        let selection = Selection {
            tenant: tenant(),
            matchers: request.matchers.clone(),
            start: request.start,
            end: request.end,
            windows: request.hints.windows.filter(|_| !self.needs_all),
        };
        let limits = ReadLimits { series_max: usize::MAX, bytes_max: u64::MAX };
        let failed = |error: saturn_storage::StorageError| SourceError::new(error.to_string());
        let stream = self.engine.select_stream(SHARD, &selection, limits).map_err(failed)?;
        let read = stream.for_each(|_, series| {
            self.read.fetch_add(series.len(), Ordering::Relaxed);
            self.resolutions.lock().expect("nobody panics").join(&series.resolutions());
            each(series);
            ControlFlow::Continue(())
        });
        read.map_err(failed)
    }
}

impl Queryable for EngineSource<'_> {
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
        let mut found = Vec::new();
        self.each(request, |series| found.push(series.clone()))?;
        Ok(found.into())
    }
}

pub(super) fn tenant() -> TenantId {
    TenantId::new("demo").expect("valid")
}

/// Random number generator for series and queries.
struct Rng(fastrand::Rng);

impl Rng {
    fn below(&mut self, end: i64) -> i64 {
        self.0.i64(0..end.max(1))
    }

    fn happens(&mut self, share: f64) -> bool {
        self.0.f64() < share
    }

    fn choose<T: Copy>(&mut self, some: &[T]) -> T {
        some[self.0.usize(..some.len())]
    }
}

/// Generates counters with resets, gauges, on/off values and noise. Scrapes are regular, late, missing for a
/// while, or at midnight.
fn samples(random: &mut Rng, number: u64) -> Vec<(i64, f64)> {
    let interval: i64 = [15_000, 15_000, 30_000, 60_000, 10_000][usize::try_from(number % 5).expect("small")];
    let offset = if number.is_multiple_of(3) { 0 } else { random.below(interval) };
    let kind = number % 7;
    let (mut at, mut value) = (FROM + offset, random.below(100_000) as f64);
    let mut samples = Vec::new();
    while at < FROM + DAYS * DAY {
        if random.happens(0.0003) {
            if random.happens(0.7) {
                samples.push((at, f64::from_bits(STALE_NAN_BITS)));
            }
            at += interval * (1 + random.below(800));
            value = if kind < 4 && random.happens(0.5) { 0.0 } else { value };
            continue;
        }
        if random.happens(0.005) {
            at += interval;
            continue;
        }
        if kind < 4 && random.happens(0.0005) {
            value = random.below(9) as f64;
        }
        value = match kind {
            0 => value + random.below(50) as f64,
            1 => ((value * 100.0) + random.below(30) as f64).round() / 100.0,
            2 => value + f64::from(u8::from(random.happens(0.01))),
            3 => value + random.below(1_000_000) as f64,
            4 => ((value * 100.0) + random.below(401) as f64 - 200.0).round() / 100.0,
            5 => f64::from(u8::from(random.happens(0.01) != (value == 1.0))),
            _ => random.below(1000) as f64 - 300.0,
        };
        let late = if random.happens(0.05) { random.below(50) } else { 0 };
        samples.push((at + late, value));
        at += interval;
    }
    samples
}

/// Generates a native histogram that is scraped every 5 minutes, is reset occasionally, and changes to a
/// finer resolution once.
fn histograms(random: &mut Rng) -> Vec<(i64, Arc<Histogram>)> {
    let (mut counts, mut sum, mut schema) = ([0.0_f64; 8], 0.0, 2);
    let start = FROM + random.below(5 * MINUTE);
    let samples = (0..DAYS * DAY / (5 * MINUTE)).map(|round| {
        if random.happens(0.0003) {
            (counts, sum) = ([0.0; 8], 0.0);
        }
        if random.happens(0.00005) {
            schema = 5 - schema;
        }
        for _ in 0..random.below(5) {
            let bucket = random.below(8);
            counts[usize::try_from(bucket).expect("small")] += 1.0;
            sum += bucket as f64;
        }
        let filled = (0..).zip(counts).filter(|(_, count)| *count > 0.0);
        let (positive, count) = (Buckets::from_indexed(filled), counts.iter().sum());
        (
            start + round * 5 * MINUTE,
            Arc::new(Histogram { schema, count, sum, positive, ..Histogram::default() }),
        )
    });
    samples.collect()
}

/// Returns a retention in which half of the series also have the optional tiers.
fn retention(default: RetentionPolicy) -> Result<Retention> {
    let tiers = Tier::ALL
        .into_iter()
        .filter(|tier| tier.is_optional())
        .fold(default, |policy, tier| policy.with_tier(tier, None));
    let matchers = saturn_promql::parse_selector(r#"{j=~"1|2"}"#)?;
    let series = vec![SeriesRetention { tenant: tenant(), matchers, policy: tiers }];
    Ok(Retention { default, series, ..Retention::default() })
}

/// Returns an engine with compacted days.
fn filled(dir: &Path, random: &mut Rng) -> Result<Engine> {
    let retention = retention(RetentionPolicy::default())?;
    let options = EngineOptions { reserve_bytes: 0, retention, ..EngineOptions::new(dir) };
    let engine = Engine::open(options, &mut Registry::default())?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    for number in 0..SERIES {
        let labels = labels(number)?;
        let mut batch = ShardBatch::new(tenant(), SHARD);
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        batch.labels.push((0, labels));
        for (time, value) in samples(random, number) {
            batch.push_sample(Sample { timestamp: TimestampMs(time), value });
        }
        runtime.block_on(engine.append(vec![Arc::new(batch)]))?;
    }
    for number in 0..3 {
        let labels = Labels::from_pairs([("__name__", "h"), ("i", &number.to_string())])?;
        let mut batch = ShardBatch::new(tenant(), SHARD);
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        batch.labels.push((0, labels));
        for (time, histogram) in histograms(random) {
            batch.push_histogram(TimestampMs(time), histogram);
        }
        runtime.block_on(engine.append(vec![Arc::new(batch)]))?;
    }
    engine.flush()?;
    engine.maintain(TimestampMs(FROM + DAYS * DAY + 2 * HOUR))?;
    Ok(engine)
}

/// Adds late samples to a past day, and compacts it.
fn add_late(engine: &Engine) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    for round in 0..20 {
        let labels = labels(round % 5)?;
        let mut batch = ShardBatch::new(tenant(), SHARD);
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        batch.labels.push((0, labels));
        let late = FROM + 4 * DAY + 7 * HOUR + i64::try_from(round)? * 100_003;
        batch.push_sample(Sample { timestamp: TimestampMs(late), value: 77.0 });
        runtime.block_on(engine.append(vec![Arc::new(batch)]))?;
        engine.flush()?;
        engine.maintain(TimestampMs(FROM + 40 * DAY))?;
    }
    Ok(())
}

fn labels(number: u64) -> Result<Labels> {
    let name = if number % 7 < 4 { "c_total" } else { "g" };
    let (i, j) = (number.to_string(), (number % 4).to_string());
    Ok(Labels::from_pairs([("__name__", name), ("i", &i), ("j", &j)])?)
}

/// Generates a query and its evaluation parameters.
fn query(random: &mut Rng) -> (String, EvalParams) {
    const FUNCTIONS: [&str; 20] = [
        "rate",
        "rate",
        "increase",
        "delta",
        "irate",
        "idelta",
        "resets",
        "changes",
        "count_over_time",
        "last_over_time",
        "first_over_time",
        "present_over_time",
        "min_over_time",
        "max_over_time",
        "sum_over_time",
        "avg_over_time",
        "stddev_over_time",
        "deriv",
        "ts_of_last_over_time",
        "absent_over_time",
    ];
    let selector = random.choose(&[
        "c_total{j=\"1\"}",
        "g{j=\"2\"}",
        "c_total{i=~\"1|3|7|8\"}",
        "g{i=~\"4|5|6\"}",
        "{j=\"3\"}",
    ]);
    let ranges =
        [5 * MINUTE, 30 * MINUTE, HOUR, 6 * HOUR, DAY, 30 * MINUTE + 15_000, 6 * HOUR + 15_000, 7 * MINUTE];
    let range =
        if random.happens(0.2) { 1000 + random.below(3 * 86_400_000) } else { random.choose(&ranges) };
    let offset = if random.happens(0.2) {
        format!(" offset {}s", random.choose(&[1800, 3600, 77]))
    } else {
        String::new()
    };
    let function = random.choose(&FUNCTIONS);
    let of_histograms = ["rate", "increase", "delta", "irate", "last_over_time", "sum_over_time"];
    let inner = match random.below(12) {
        10 => format!("histogram_quantile(0.9, {}(h[{range}ms]{offset}))", random.choose(&of_histograms)),
        11 => format!("{}(h[{range}ms]{offset})", random.choose(&["count_over_time", "changes", "resets"])),
        0 => format!("{selector}{offset}"),
        1 => format!("timestamp({selector}{offset})"),
        _ => format!("{function}({selector}[{range}ms]{offset})"),
    };
    let query = match random.below(8) {
        0 | 1 => format!("sum by (j) ({inner})"),
        2 => format!("max({inner})"),
        3 => format!("max_over_time(({inner})[2d:30m])"),
        _ => inner,
    };
    let (first, last) = (FROM + DAY, FROM + DAYS * DAY);
    let step = random.choose(&[30 * MINUTE, HOUR, 2 * HOUR, 6 * HOUR, DAY, 10 * MINUTE, 17 * MINUTE]);
    let start = first + random.below(4 * DAY);
    let start = if random.happens(0.7) { start / (6 * HOUR) * 6 * HOUR } else { start };
    let end = start + random.below(last - start);
    if random.happens(0.3) {
        return (query, EvalParams::instant(TimestampMs(end)));
    }
    (query, EvalParams::range(TimestampMs(start), TimestampMs(end), step))
}

/// Returns all values by series and timestamp.
pub(super) fn values(value: Value) -> BTreeMap<(Labels, i64), f64> {
    match value {
        Value::Matrix(series) => series
            .into_iter()
            .flat_map(|series| {
                let samples = series.timestamps.into_iter().zip(series.values);
                samples.map(move |(time, value)| ((series.labels.clone(), time), value)).collect::<Vec<_>>()
            })
            .collect(),
        Value::Vector(samples) => samples
            .into_iter()
            .filter_map(|sample| match sample.value {
                saturn_promql::SampleValue::Float(value) => {
                    Some(((sample.labels, sample.timestamp.0), value))
                }
                saturn_promql::SampleValue::Histogram(_) => None,
            })
            .collect(),
        _ => BTreeMap::new(),
    }
}

/// Evaluates a query as the query frontend does: if the remaining data is too coarse, it evaluates again with
/// adjusted windows. Also returns whether that was necessary.
pub(super) fn evaluate_downsampled(
    engine: &Engine,
    expr: &Expr,
    mut params: EvalParams,
) -> Result<(Value, bool)> {
    params.raw_since = TimestampMs(i64::MAX);
    let source = EngineSource::new(engine, false);
    let value = evaluate(expr, &params, &source, &|| false)?.value;
    Ok((value, !source.resolutions.into_inner()?.is_empty()))
}

/// For days whose raw samples have expired, results are either unchanged or reported as coarser.
#[test]
fn results_after_raw_samples_expire_are_equal_or_reported_as_coarser() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [raw, downsampled] = ["whole", "thinned"].map(|name| dir.path().join(name));
    let engines = [&raw, &downsampled].map(|dir| filled(dir, &mut Rng(fastrand::Rng::with_seed(11))));
    let [raw, downsampled] = engines;
    let (raw, downsampled) = (raw?, downsampled?);
    let days = |days: u64| Some(Duration::from_secs(days * 24 * 3600));
    let policy = RetentionPolicy::raw_only(days(2))
        .with_tier(Tier::THIRTY_MINUTES, days(400))
        .with_tier(Tier::SIX_HOURS, days(900));
    let retention = retention(policy)?;
    downsampled.set_tenants(retention, PerTenant::default(), PerTenant::default());
    // The last two days keep their raw samples. The other days are joined later.
    downsampled.maintain(TimestampMs(FROM + DAYS * DAY + 2 * HOUR))?;
    let (mut random, mut exact, mut compared) = (Rng(fastrand::Rng::with_seed(12)), 0, 0);
    for number in 0..QUERIES {
        if number == QUERIES / 2 {
            downsampled.maintain(TimestampMs(FROM + 50 * DAY))?;
        }
        let (query, params) = query(&mut random);
        let expr = parse(&query).with_context(|| query.clone())?;
        let (value, is_approximate) = evaluate_downsampled(&downsampled, &expr, params.clone())?;
        if is_approximate {
            continue;
        }
        exact += 1;
        let all = values(evaluate(&expr, &params, &EngineSource::new(&raw, true), &|| false)?.value);
        let value = values(value);
        ensure!(
            value.len() == all.len(),
            "{query} {params:?}: {} values instead of {}",
            value.len(),
            all.len()
        );
        for ((at, one), (same, other)) in value.iter().zip(&all) {
            ensure!(
                at == same && is_same(&query, *one, *other),
                "{query} {params:?}: {at:?} {one:?} instead of {same:?} {other:?}"
            );
        }
        compared += all.len();
    }
    println!("{exact} of {QUERIES} queries had exact answers, with {compared} values: no difference");
    ensure!(exact > QUERIES / 5 && exact < QUERIES, "{exact} of {QUERIES} queries had exact answers");
    Ok(())
}

fn is_same(query: &str, one: f64, other: f64) -> bool {
    // These functions add the same numbers in a different order.
    let is_sum = ["sum", "avg", "rate", "increase"].iter().any(|function| query.contains(function));
    let is_close = is_sum && (one - other).abs() <= ROUNDING * one.abs().max(other.abs());
    one.to_bits() == other.to_bits() || one == other || one.is_nan() && other.is_nan() || is_close
}

#[test]
fn downsampled_data_gives_the_same_results_as_raw_samples() -> Result<()> {
    let queries = match std::env::var("SATURN_TEST_QUERIES") {
        Ok(text) => text.parse().context("SATURN_TEST_QUERIES")?,
        Err(_) => QUERIES,
    };
    let mut random = Rng(fastrand::Rng::with_seed(11));
    let dir = tempfile::tempdir()?;
    let engine = filled(dir.path(), &mut random)?;
    let (mut compared, mut read, mut read_of_all, mut used) = (0_usize, 0, 0, 0);
    for number in 0..queries {
        // First each day has its own downsampled data, then several days are joined, and then one of those
        // days is compacted again.
        if number == queries / 3 {
            engine.maintain(TimestampMs(FROM + 40 * DAY))?;
        } else if number == queries * 2 / 3 {
            add_late(&engine)?;
        }
        let (query, params) = query(&mut random);
        let expr = parse(&query).with_context(|| query.clone())?;
        let evaluated = |needs_all| -> Result<_> {
            let source = EngineSource::new(&engine, needs_all);
            let value = evaluate(&expr, &params, &source, &|| false).with_context(|| query.clone())?.value;
            Ok((values(value), source.read.into_inner()))
        };
        let ((kept, few), (all, many)) = (evaluated(false)?, evaluated(true)?);
        ensure!(
            kept.len() == all.len(),
            "{query} {params:?}: {} values instead of {}",
            kept.len(),
            all.len()
        );
        for ((at, one), (same, other)) in kept.iter().zip(&all) {
            ensure!(
                at == same && is_same(&query, *one, *other),
                "{query} {params:?}: {at:?} {one:?} instead of {same:?} {other:?}"
            );
        }
        compared += all.len();
        used += usize::from(few < many);
        (read, read_of_all) = (read + few, read_of_all + many);
    }
    println!(
        "{queries} queries, {compared} values: no difference. {used} queries used kept samples; all together read {read} samples instead of {read_of_all}."
    );
    ensure!(used as u64 > queries / 4, "only {used} of {queries} queries used kept samples");
    engine.close()?;
    Ok(())
}
