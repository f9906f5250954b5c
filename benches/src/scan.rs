//! Read benchmark of the storage engine alone: a full scan into columns, and aggregations of rates.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prometheus_client::registry::Registry;
use saturn_model::{
    Fingerprint, Labels, MatchOp, Matcher, Sample, Selection, ShardBatch, ShardId, TenantId, TimestampMs,
};
use saturn_promql::EvalParams;
use saturn_storage::{Engine, EngineOptions};

use crate::engine::SHARDS;
use crate::engine_query::{NO_LIMITS, query_engine};
use crate::load::SCRAPE_INTERVAL_MS;
use crate::load::TENANT;
use crate::usage::thread_cpu_seconds;

/// Scrape targets.
const TARGETS: u32 = 200;
/// Series per target of the queried counter, and of all other metrics.
const COUNTERS: u32 = 50;
const OTHERS: u32 = 50;
/// Samples per series: one hour, plus the lookback of 5-minute windows.
const ROUNDS: i64 = 280;
/// Rounds per append.
const ROUNDS_PER_APPEND: i64 = 40;
/// The start of a 2-hour window.
const START: i64 = 1_699_999_200_000;
/// Number of attempts per measurement. The best one is reported.
const TRIES: usize = 5;
/// Minimum CPU time of one attempt, in seconds, because the kernel accounts CPU time in ticks.
const TRY_SECONDS: f64 = 0.2;

/// Read cost for one state of the data.
#[derive(Debug, Clone, PartialEq)]
pub struct ScanResult {
    /// State of the data: in memory, flushed or compacted.
    pub state: &'static str,
    /// Samples per second on one core, when reading all series as columns.
    pub samples_per_second: f64,
    /// CPU seconds for a one-hour rate of 10,000 series, evaluated at a single step.
    pub one_step: f64,
    /// CPU seconds for their five-minute rates, evaluated every minute for an hour.
    pub sixty_steps: f64,
}

/// Fills an engine in `dir`, and measures reads with the data in memory, flushed and compacted.
///
/// # Errors
/// Fails if the engine fails.
pub async fn measure_scan(dir: &Path) -> Result<Vec<ScanResult>> {
    let mut options = EngineOptions::new(dir);
    options.flush_interval = Duration::from_secs(24 * 3600);
    options.maintenance_interval = Duration::from_secs(24 * 3600);
    let engine = Engine::open(options, &mut Registry::default())?;
    let series: Vec<Labels> = (0..TARGETS).flat_map(labels_of_target).collect();
    let series: Vec<(Labels, Fingerprint)> = series
        .into_iter()
        .map(|labels| Ok((labels.clone(), Fingerprint::of(&TenantId::new(TENANT)?, labels.as_encoded()))))
        .collect::<Result<_>>()?;
    for round in (0..ROUNDS).step_by(usize::try_from(ROUNDS_PER_APPEND)?) {
        engine.append(batches(&series, round)?).await?;
    }
    let mut results = vec![measure(&engine, "in memory")?];
    engine.flush()?;
    results.push(measure(&engine, "flushed")?);
    engine.maintain(TimestampMs(START + 100 * 7_200_000))?;
    results.push(measure(&engine, "merged")?);
    engine.close()?;
    Ok(results)
}

fn labels_of_target(target: u32) -> impl Iterator<Item = Labels> {
    (0..COUNTERS + OTHERS).map(move |at| {
        let instance = format!("10.1.{}.{}:9100", target / 256, target % 256);
        let (path, code) =
            (format!("/api/v1/path-{}", at / 5), ["200", "204", "400", "404", "500"][at as usize % 5]);
        let name = if at < COUNTERS { "http_requests_total".to_owned() } else { format!("other_{at}") };
        Labels::from_pairs([
            ("__name__", name.as_str()),
            ("cluster", "production"),
            ("code", code),
            ("instance", &instance),
            ("job", "api"),
            ("method", "GET"),
            ("path", &path),
        ])
        .expect("valid labels")
    })
}

/// Builds the batches of all targets for the rounds starting at `first`. Each target has its own scrape
/// offset and is occasionally late.
fn batches(series: &[(Labels, Fingerprint)], first: i64) -> Result<Vec<Arc<ShardBatch>>> {
    let tenant = TenantId::new(TENANT)?;
    let mut batches: Vec<ShardBatch> =
        (0..SHARDS).map(|shard| ShardBatch::new(tenant.clone(), ShardId(shard))).collect();
    for ((labels, fingerprint), at) in series.iter().zip(0_i64..) {
        let batch = &mut batches[usize::from(fingerprint.shard(SHARDS).0)];
        let (target, index_in_target) =
            (at / i64::from(COUNTERS + OTHERS), at % i64::from(COUNTERS + OTHERS));
        if first == 0 {
            batch.labels.push((u32::try_from(batch.series_count())?, labels.clone()));
        }
        batch.push_series(*fingerprint);
        for round in first..first + ROUNDS_PER_APPEND {
            let late = if (round * 31 + target * 7) % 50 == 0 { 1 } else { 0 };
            let timestamp = START + target * 7919 % SCRAPE_INTERVAL_MS + round * SCRAPE_INTERVAL_MS + late;
            let value = match index_in_target {
                0..50 => {
                    (at % 100_000 * 1000 + round * (20 + index_in_target) + (round * 7919 + at * 31) % 17)
                        as f64
                }
                50..75 => ((round * 7919 + at) % 10_000) as f64 / 100.0,
                _ => index_in_target as f64,
            };
            batch.push_sample(Sample { timestamp: TimestampMs(timestamp), value });
        }
    }
    Ok(batches.into_iter().map(Arc::new).collect())
}

fn measure(engine: &Engine, state: &'static str) -> Result<ScanResult> {
    let everything = Selection {
        tenant: TenantId::new(TENANT)?,
        matchers: vec![Matcher::new("__name__", MatchOp::NotEqual, "")?],
        start: TimestampMs(i64::MIN),
        end: TimestampMs(i64::MAX),
        windows: None,
    };
    let mut samples = 0;
    let scan = best_of(|| {
        samples = 0;
        for shard in (0..SHARDS).map(ShardId) {
            for series in engine.select_stream(shard, &everything, NO_LIMITS)? {
                samples += series?.timestamps.len();
            }
        }
        Ok(())
    })?;
    let all = i64::from(TARGETS * (COUNTERS + OTHERS)) * ROUNDS;
    ensure!(samples == usize::try_from(all)?, "{samples} samples were read");
    let end = TimestampMs(START + ROUNDS * SCRAPE_INTERVAL_MS);
    let hour_before = TimestampMs(end.0 - 3_600_000 + 60_000);
    let one_step =
        aggregate(engine, "sum by (instance) (rate(http_requests_total[1h]))", &EvalParams::instant(end))?;
    let steps = EvalParams::range(hour_before, end, 60_000);
    let sixty_steps = aggregate(engine, "sum by (instance) (rate(http_requests_total[5m]))", &steps)?;
    Ok(ScanResult { state, samples_per_second: samples as f64 / scan, one_step, sixty_steps })
}

/// Returns the CPU seconds of a query that has a series for each target.
fn aggregate(engine: &Engine, query: &str, params: &EvalParams) -> Result<f64> {
    let steps = (params.end.0 - params.start.0) / params.step_ms.max(1) + 1;
    best_of(|| {
        let values = query_engine(engine, query, params, true)?.values.len();
        ensure!(i64::try_from(values)? == i64::from(TARGETS) * steps, "{query} has {values} values");
        Ok(())
    })
}

/// Returns the lowest CPU time of this thread for one run of `work`, in seconds.
pub(crate) fn best_of(mut work: impl FnMut() -> Result<()>) -> Result<f64> {
    let mut best = f64::MAX;
    for _ in 0..TRIES {
        let (started, mut runs) = (thread_cpu_seconds()?, 0.0);
        loop {
            work().context("a read")?;
            runs += 1.0;
            let seconds = thread_cpu_seconds()? - started;
            if seconds >= TRY_SECONDS {
                best = best.min(seconds / runs);
                break;
            }
        }
    }
    Ok(best)
}
