//! Tests that results from downsampled data are coarser but not biased, for any window and step.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use prometheus_client::registry::Registry;
use saturn_model::{Fingerprint, Labels, Sample, ShardBatch, Tier, TimestampMs};
use saturn_promql::{EvalParams, parse};
use saturn_storage::{Engine, EngineOptions, Retention, RetentionPolicy};

use super::downsampling::{SHARD, evaluate_downsampled, tenant, values};

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const DAYS: i64 = 6;
const SCRAPE: i64 = 30 * SECOND;
const CASES: usize = 150;

fn scrapes() -> impl Iterator<Item = i64> {
    (0..DAYS * DAY / SCRAPE).map(|number| number * SCRAPE + 7 * SECOND)
}

/// Whether a rare event happens at this scrape.
fn is_event(time: i64) -> bool {
    fastrand::Rng::with_seed(time.unsigned_abs()).u64(..400) == 0
}

/// Returns the number of errors that the scrapes in `(start, end]` count.
fn errors(start: i64, end: i64) -> f64 {
    1000.0 * scrapes().filter(|time| start < *time && *time <= end && is_event(*time)).count() as f64
}

/// Returns an engine that has no data finer than `period` left.
fn downsampled(dir: &Path, period: i64) -> Result<Engine> {
    let samples = Some(Duration::from_secs(2 * 86_400));
    let tiers = RetentionPolicy { samples, ..RetentionPolicy::default() }
        .with_tier(Tier::THIRTY_MINUTES, samples.filter(|_| period > HOUR));
    let retention = Retention { default: tiers, ..Retention::default() };
    let options = EngineOptions { reserve_bytes: 0, retention, ..EngineOptions::new(dir) };
    let engine = Engine::open(options, &mut Registry::default())?;
    let mut batch = ShardBatch::new(tenant(), SHARD);
    let mut add = |name: &str, value: &mut dyn FnMut(i64) -> f64| -> Result<()> {
        let labels = Labels::from_pairs([("__name__", name)])?;
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        batch.labels.push((u32::try_from(batch.labels.len())?, labels));
        scrapes()
            .for_each(|time| batch.push_sample(Sample { timestamp: TimestampMs(time), value: value(time) }));
        Ok(())
    };
    add("steady_total", &mut |time| time as f64 / 1000.0)?;
    // This counter is reset several times in six hours, and its name does not mark it as a counter.
    let mut count = 0.0;
    add("errors", &mut |time| {
        if time % HOUR < SCRAPE && !is_event(time) {
            count = 0.0;
        }
        count += if is_event(time) { 1000.0 } else { 0.0 };
        count
    })?;
    add("queue_count", &mut |time| if is_event(time) { 1000.0 } else { (time / SCRAPE % 10) as f64 })?;
    tokio::runtime::Builder::new_current_thread().build()?.block_on(engine.append(vec![Arc::new(batch)]))?;
    engine.flush()?;
    engine.maintain(TimestampMs(20 * DAY))?;
    Ok(engine)
}

/// Returns the timestamps and values of a range query.
fn graph(engine: &Engine, query: &str, (start, end, step): (i64, i64, i64)) -> Result<Vec<(i64, f64)>> {
    let params = EvalParams::range(TimestampMs(start), TimestampMs(end), step);
    let (value, _) = evaluate_downsampled(engine, &parse(query)?, params)?;
    Ok(values(value).into_iter().map(|((_, time), value)| (time, value)).collect())
}

fn check(engine: &Engine, period: i64, window: i64, (start, end, step): (i64, i64, i64)) -> Result<()> {
    let steps = usize::try_from((end - start) / step + 1)?;
    let rates = graph(engine, &format!("rate(steady_total[{window}ms])"), (start, end, step))?;
    ensure!(
        rates.len() == steps && rates.iter().all(|(_, rate)| (rate - 1.0).abs() < 0.01),
        "rates {rates:?}"
    );

    let (first, last) = (start - step, start + (end - start) / step * step);
    let total = |query: &str| -> Result<f64> {
        Ok(graph(engine, &format!("{query}[{step}ms])"), (start, end, step))?
            .iter()
            .map(|(_, value)| value)
            .sum())
    };
    let increases = total("increase(errors")?;
    let (least, most) = (errors(first + period, last - period), errors(first - period, last + period));
    // Windows of whole periods give the same result as Prometheus, which misses events between two windows.
    let is_exact = step % period == 0 && start % period == 0;
    ensure!(
        is_exact || least - 1e-6 <= increases && increases <= most + 1e-6,
        "increases of {increases}, not {least} to {most}"
    );
    let (counted, scraped) = (total("count_over_time(queue_count")?, (last - first) as f64 / SCRAPE as f64);
    ensure!((counted - scraped).abs() <= 2.0, "{counted} samples, not {scraped}");

    let window = window.max(step);
    let peaks = graph(engine, &format!("max_over_time(queue_count[{window}ms])"), (start, end, step))?;
    for spike in scrapes().filter(|time| first < *time && *time <= last && is_event(*time)) {
        let shown = peaks.iter().find(|(time, _)| spike <= *time);
        ensure!(shown.is_some_and(|(_, peak)| *peak == 1000.0), "the spike at {spike} shows as {shown:?}");
    }
    let means = graph(engine, &format!("avg_over_time(queue_count[{window}ms])"), (start, end, step))?;
    ensure!(means.len() == steps, "{} of {steps} averages", means.len());
    Ok(())
}

#[test]
fn rates_keep_their_level_increases_add_up_and_spikes_stay_visible() -> Result<()> {
    for period in [30 * MINUTE, 6 * HOUR] {
        let dir = tempfile::tempdir()?;
        let (engine, mut random) =
            (downsampled(dir.path(), period)?, fastrand::Rng::with_seed(period.unsigned_abs()));
        let mut below = |end: i64| random.u64(..end.unsigned_abs()).cast_signed();
        for _ in 0..CASES {
            let [window, step] = [(); 2].map(|()| match below(3) {
                0 => (2 + below(58)) * MINUTE,
                1 => (1 + below(24)) * 30 * MINUTE,
                _ => 2 * MINUTE + below(12 * HOUR),
            });
            let start = DAY + below(DAY);
            let start = if below(2) == 0 { start / step * step } else { start };
            let range = (start, start + step + below(2 * DAY), step);
            let checked = check(&engine, period, window, range);
            checked.map_err(|error| {
                error.context(format!("period {period}, window {window}, steps {range:?}"))
            })?;
        }
    }
    Ok(())
}
