//! Tracks the late samples of the metrics that SLOs, aggregates and recording rules are recomputed from.
//!
//! Only watched metrics are tracked, and an append looks up the metric of a series only if its samples are late. So
//! punctual samples cost one comparison.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use saturn_model::{ANY_METRIC, GAP_MS_MAX, LateSamples, MetricWatch, ShardBatch, TenantId, WatchReport};

use crate::head::lateness::{LateRun, Lateness};

/// A watch ends this long after its last request. That is also how long late samples are remembered.
const LIFETIME: Duration = Duration::from_secs(15 * 60);
/// The strictest definition of lateness applies for this long.
const THRESHOLD_LIFETIME: Duration = Duration::from_secs(30);
/// Samples are recorded together if they arrive within this time, and their timestamps are this close.
const COALESCE_ARRIVALS: Duration = Duration::from_millis(500);
const COALESCE_TIMESTAMPS_MS: i64 = 60_000;
/// With more records of one metric, the oldest are merged.
const RECORDS_MAX: usize = 128;

/// The watches of all tenants.
#[derive(Debug, Default)]
pub(crate) struct Watches(RwLock<HashMap<TenantId, Mutex<TenantWatch>>>);

#[derive(Debug)]
struct TenantWatch {
    /// The age from which a sample is late, and when that was set.
    late_age_ms: i64,
    late_age_set: Instant,
    gap_ms: i64,
    inputs: HashMap<String, WatchedMetric>,
    /// The time of the last request for each metric.
    outputs: HashMap<String, Instant>,
}

#[derive(Debug)]
struct WatchedMetric {
    since: Instant,
    requested: Instant,
    /// In the order of their first arrival.
    records: VecDeque<Record>,
}

#[derive(Clone, Copy, Debug)]
struct Record {
    run: LateRun,
    first_arrival: Instant,
    last_arrival: Instant,
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl WatchedMetric {
    fn add(&mut self, run: LateRun, now: Instant) {
        let recent = self.records.iter_mut().rev();
        let mut recent = recent.take_while(|record| now - record.first_arrival < COALESCE_ARRIVALS);
        if let Some(record) = recent.find(|record| record.run.distance_ms(run) <= COALESCE_TIMESTAMPS_MS) {
            record.run = record.run.join(run);
            record.last_arrival = now;
            return;
        }

        self.records.push_back(Record { run, first_arrival: now, last_arrival: now });
        if self.records.len() > RECORDS_MAX
            && let Some(oldest) = self.records.pop_front()
        {
            let next = &mut self.records[0];
            next.run = next.run.join(oldest.run);
            next.last_arrival = next.last_arrival.max(oldest.last_arrival);
        }
    }

    fn within(&self, period_ms: i64, now: Instant) -> Vec<LateSamples> {
        let all = self.records.iter().map(|record| LateSamples {
            first_ms: record.run.first_ms,
            last_ms: record.run.last_ms,
            has_gap: record.run.has_gap,
            age_ms: millis(now - record.last_arrival),
        });
        all.filter(|late| late.age_ms <= period_ms).collect()
    }
}

impl TenantWatch {
    fn renew(&mut self, request: &MetricWatch, now_ms: i64, now: Instant) -> WatchReport {
        // Several nodes watch, and a delayed request makes the age too large.
        let late_age_ms = now_ms.saturating_sub(request.late_before_ms);
        if late_age_ms <= self.late_age_ms || now - self.late_age_set > THRESHOLD_LIFETIME {
            self.late_age_ms = late_age_ms;
            self.late_age_set = now;
        }
        self.gap_ms = request.gap_ms;
        self.outputs.extend(request.outputs.iter().map(|metric| (metric.clone(), now)));

        let mut report = WatchReport::default();
        for metric in &request.inputs {
            let new = || WatchedMetric { since: now, requested: now, records: VecDeque::new() };
            let watched = self.inputs.entry(metric.clone()).or_insert_with(new);
            watched.requested = now;

            let watched_ms = millis(LIFETIME.min(now - watched.since));
            if watched_ms < request.period_ms {
                report.watched_ms.insert(metric.clone(), watched_ms);
            }
            let late = watched.within(request.period_ms, now);
            if !late.is_empty() {
                report.late.insert(metric.clone(), late);
            }
        }
        report
    }
}

impl Watches {
    /// Starts or renews a watch.
    pub(crate) fn watch(&self, request: &MetricWatch, now_ms: i64) -> WatchReport {
        let now = Instant::now();
        if let Some(watch) = self.0.read().get(&request.tenant) {
            return watch.lock().renew(request, now_ms, now);
        }

        let new = TenantWatch {
            late_age_ms: i64::MAX,
            late_age_set: now,
            gap_ms: request.gap_ms,
            inputs: HashMap::new(),
            outputs: HashMap::new(),
        };
        let mut tenants = self.0.write();
        tenants.entry(request.tenant.clone()).or_insert(Mutex::new(new)).get_mut().renew(request, now_ms, now)
    }

    /// The definition of late samples for a batch, if any of its tenants is watched.
    pub(crate) fn lateness(&self, batch: &ShardBatch, now_ms: i64) -> Option<Lateness> {
        let tenants = self.0.read();
        if tenants.is_empty() {
            return None;
        }

        let others = batch.series_tenants.chunk_by(|a, b| a == b).map(|same| &same[0]);
        let watches = others.chain([&batch.tenant]).filter_map(|tenant| tenants.get(tenant));
        let all = watches.map(Mutex::lock).filter(|watch| !watch.inputs.is_empty());
        all.map(|watch| Lateness {
            before_ms: now_ms.saturating_sub(watch.late_age_ms),
            gap_ms: watch.gap_ms,
        })
        .reduce(Lateness::strictest)
    }

    /// Records late samples. Call this after reads see them, and before they are acknowledged.
    pub(crate) fn record(&self, tenant: &TenantId, metric: &str, run: LateRun) {
        let tenants = self.0.read();
        let Some(mut watch) = tenants.get(tenant).map(Mutex::lock) else { return };
        for metric in [metric, ANY_METRIC] {
            if let Some(watched) = watch.inputs.get_mut(metric) {
                watched.add(run, Instant::now());
            }
        }
    }

    /// Records imported samples, which may have filled the gap before a later sample.
    pub(crate) fn record_import(&self, tenant: &TenantId, metric: &str, first_ms: i64, last_ms: i64) {
        let last_ms = last_ms.saturating_add(GAP_MS_MAX);
        self.record(tenant, metric, LateRun { first_ms, last_ms, has_gap: true });
    }

    /// Whether a rule replaces the samples of a metric.
    pub(crate) fn is_recomputed(&self, tenant: &TenantId, metric: &str) -> bool {
        self.0.read().get(tenant).is_some_and(|watch| watch.lock().outputs.contains_key(metric))
    }

    /// Removes the watches that have ended, and old records.
    pub(crate) fn sweep(&self) {
        self.0.write().retain(|_, watch| {
            let watch = watch.get_mut();
            watch.outputs.retain(|_, requested| requested.elapsed() < LIFETIME);
            watch.inputs.retain(|_, watched| {
                watched.records.retain(|record| record.last_arrival.elapsed() < LIFETIME);
                watched.requested.elapsed() < LIFETIME
            });
            !watch.inputs.is_empty() || !watch.outputs.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_late_sample_is_forgotten(
            arrivals in prop::collection::vec((0_u64..1500, 0_i64..10_000_000), 1..400),
            period_ms in 0_i64..300_000,
        ) {
            let began = Instant::now();
            let mut watched = WatchedMetric { since: began, requested: began, records: VecDeque::new() };
            let mut now = began;
            let mut all = Vec::new();
            for (pause_ms, time_ms) in arrivals {
                now += Duration::from_millis(pause_ms);
                watched.add(LateRun { first_ms: time_ms, last_ms: time_ms, has_gap: false }, now);
                all.push((now, time_ms));
            }

            let reported = watched.within(period_ms, now);
            prop_assert!(reported.len() <= RECORDS_MAX);
            for (arrival, time_ms) in all.into_iter().filter(|(at, _)| millis(now - *at) <= period_ms) {
                let covers = |late: &LateSamples| {
                    (late.first_ms..=late.last_ms).contains(&time_ms) && late.age_ms <= millis(now - arrival)
                };
                prop_assert!(reported.iter().any(covers));
            }
        }
    }
}
