//! Downsampling benchmark: compares queries over downsampled and raw data on the storage engine alone, for
//! month-long dashboards and a one-week increase.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use prometheus_client::registry::Registry;
use saturn_model::{FingerprintCache, TenantId, TimestampMs};
use saturn_promql::EvalParams;
use saturn_storage::{Engine, EngineOptions};

use crate::Fleet;
use crate::engine::{FINGERPRINTS_MAX, append, split_by_shard};
use crate::engine_query::query_engine;
use crate::load::TENANT;
use crate::scan::best_of;

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;
const DAYS: i64 = 30;
/// The start of a UTC day.
const START: i64 = 1_767_225_600_000;
/// A time by which the downsampled data of all days has been compacted.
const LATER: i64 = START + 100 * DAY;

/// Queries with their steps: range queries over a month with a 30-minute step, and an instant query (`None`)
/// at an unaligned time.
const QUERIES: [(&str, Option<i64>); 5] = [
    ("sum by (mode) (rate(node_cpu_seconds_total[1815s]))", Some(30 * MINUTE)),
    (
        "histogram_quantile(0.9, sum by (le) (rate(http_request_duration_seconds_bucket[5m])))",
        Some(30 * MINUTE),
    ),
    ("avg by (region) (node_memory_MemAvailable_bytes)", Some(30 * MINUTE)),
    ("max by (instance) (avg_over_time(app_metric_1[30m]))", Some(30 * MINUTE)),
    ("sum(increase(node_network_receive_bytes_total[7d]))", None),
];

/// Cost of a query in CPU time and samples read.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct QueryCost {
    /// CPU time of one thread, in seconds.
    pub cpu_seconds: f64,
    /// Number of samples that the engine returned.
    pub samples: u64,
}

/// Cost of one query with and without downsampled data.
#[derive(Debug, Clone, PartialEq)]
pub struct DownsamplingResult {
    /// The PromQL query.
    pub query: &'static str,
    /// Cost when downsampled data is used.
    pub downsampled: QueryCost,
    /// Cost when all raw samples are read.
    pub raw: QueryCost,
}

/// Fills an engine in `dir` with a month of data from `hosts` hosts, and runs each query on downsampled and
/// on raw data.
///
/// # Errors
/// Fails if the engine fails or the results differ.
pub async fn measure_downsampling(hosts: usize, dir: &Path) -> Result<Vec<DownsamplingResult>> {
    let mut options = EngineOptions::new(dir);
    options.flush_interval = Duration::from_secs(24 * 3600);
    options.maintenance_interval = Duration::from_secs(24 * 3600);
    let engine = Engine::open(options, &mut Registry::default())?;
    let (fleet, tenant) = (Fleet::new(hosts), TenantId::new(TENANT)?);
    let fingerprints = FingerprintCache::new(FINGERPRINTS_MAX);
    for day in 0..DAYS {
        for body in &fleet.backfill_load(day..day + 1, START).requests {
            append(engine.clone(), split_by_shard(body, &tenant, &fingerprints)?).await?;
        }
        engine.flush()?;
    }
    engine.maintain(TimestampMs(LATER))?;
    let results = QUERIES.into_iter().map(|(query, step_ms)| {
        let (raw, other) = run_query(&engine, query, step_ms, true)?;
        let (downsampled, one) = run_query(&engine, query, step_ms, false)?;
        ensure!(
            one.len() == other.len() && !one.is_empty(),
            "{query}: {} and {} values",
            one.len(),
            other.len()
        );
        for (one, other) in one.iter().zip(&other) {
            ensure!((one - other).abs() <= 1e-11 * one.abs(), "{query}: {one} and {other}");
        }
        Ok(DownsamplingResult { query, downsampled, raw })
    });
    let results = results.collect::<Result<Vec<_>>>()?;
    engine.close()?;
    Ok(results)
}

fn run_query(
    engine: &Engine,
    query: &str,
    step_ms: Option<i64>,
    needs_raw: bool,
) -> Result<(QueryCost, Vec<f64>)> {
    let end = TimestampMs(START + DAYS * DAY);
    let params = match step_ms {
        Some(step_ms) => EvalParams::range(TimestampMs(START + 30 * MINUTE), end, step_ms),
        None => EvalParams::instant(TimestampMs(end.0 - DAY - 7 * MINUTE - 11_000)),
    };
    let mut last = None;
    let cpu_seconds = best_of(|| {
        last = Some(query_engine(engine, query, &params, needs_raw)?);
        Ok(())
    })?;
    let answer = last.context("an evaluation")?;
    Ok((QueryCost { cpu_seconds, samples: answer.samples_read }, answer.values))
}
