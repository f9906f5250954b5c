//! Counts and logs conflicts: a series got different values for one timestamp, and [`saturn_model::resolve`] kept
//! one of them.
//!
//! A conflict is counted where the two samples are merged: in the head, or by a compaction. An append also tells
//! its caller which of its own samples have lost (`conflicts/losses.rs`).

pub(crate) mod losses;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use saturn_model::{Histogram, Labels, SeriesColumns, ShardBatch, TenantId, is_retraction, is_stale_nan};

use crate::engine::options::PerTenant;

/// Minimum time between two log lines about one tenant.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A tenant's counter is removed after this long without a conflict.
const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The conflicts of one series. A marker is not a value, so it conflicts with nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Conflicts {
    pub(crate) count: u64,
    /// The timestamp of the last conflict, and its two values. A histogram is represented by its count.
    example: (i64, [f64; 2]),
}

impl Conflicts {
    /// Compares two floats with the same timestamp.
    pub(crate) fn compare(&mut self, timestamp: i64, a: f64, b: f64) {
        if !is_same(a, b) && is_value(a) && is_value(b) {
            self.add(timestamp, [a, b]);
        }
    }

    /// Compares two histograms with the same timestamp.
    pub(crate) fn compare_histograms(&mut self, timestamp: i64, a: &Histogram, b: &Histogram) {
        if a.total_cmp(b).is_ne() && !a.is_stale() && !b.is_stale() {
            self.add(timestamp, [a.count, b.count]);
        }
    }

    fn compare_mixed(&mut self, timestamp: i64, float: f64, histogram: &Histogram) {
        if is_value(float) && !histogram.is_stale() {
            self.add(timestamp, [float, histogram.count]);
        }
    }

    /// Finds the conflicts that merging these floats into `known` would resolve.
    pub(crate) fn find(&mut self, known: &SeriesColumns, timestamps: &[i64], values: &[f64]) {
        for (at, new) in shared(&known.timestamps, timestamps) {
            self.compare(timestamps[new], known.values[at], values[new]);
        }
        for (at, new) in shared(&known.histograms.timestamps, timestamps) {
            self.compare_mixed(timestamps[new], values[new], &known.histograms.values[at]);
        }
    }

    /// Finds the conflicts that merging these histograms into `known` would resolve.
    pub(crate) fn find_histograms(
        &mut self,
        known: &SeriesColumns,
        timestamps: &[i64],
        values: &[Arc<Histogram>],
    ) {
        for (at, new) in shared(&known.timestamps, timestamps) {
            self.compare_mixed(timestamps[new], known.values[at], &values[new]);
        }
        for (at, new) in shared(&known.histograms.timestamps, timestamps) {
            self.compare_histograms(timestamps[new], &known.histograms.values[at], &values[new]);
        }
    }

    fn add(&mut self, timestamp: i64, values: [f64; 2]) {
        *self = Self { count: self.count + 1, example: (timestamp, values) };
    }
}

/// The earliest and the latest of some timestamps.
pub(crate) fn time_range<'a>(timestamps: impl IntoIterator<Item = &'a i64>) -> Option<RangeInclusive<i64>> {
    let mut timestamps = timestamps.into_iter();
    let first = *timestamps.next()?;
    Some(timestamps.fold(first..=first, |range, time| *time.min(range.start())..=*time.max(range.end())))
}

fn is_same(a: f64, b: f64) -> bool {
    a.to_bits() == b.to_bits() || a.is_nan() && b.is_nan()
}

fn is_value(float: f64) -> bool {
    !is_stale_nan(float) && !is_retraction(float)
}

/// The two indexes of each timestamp that both ascending lists contain.
fn shared<'a>(known: &'a [i64], new: &'a [i64]) -> impl Iterator<Item = (usize, usize)> + 'a {
    let overlapping = new.iter().take_while(|timestamp| known.last().is_some_and(|last| *timestamp <= last));
    overlapping.enumerate().filter_map(|(at, timestamp)| Some((known.binary_search(timestamp).ok()?, at)))
}

/// Counts and logs conflicts by tenant.
#[derive(Debug)]
pub(crate) struct ConflictReporter {
    samples: Family<[(&'static str, String); 1], Counter>,
    logged: Mutex<HashMap<TenantId, Instant>>,
    /// The tenants that rely on conflicts for deduplication. Theirs are not reported.
    pub(crate) expected: RwLock<PerTenant<bool>>,
}

impl ConflictReporter {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let samples = Family::default();
        registry.register(
            "saturn_tenant_conflicting_samples",
            "Samples discarded because their series has another value for the same timestamp, by tenant",
            samples.clone(),
        );
        Self { samples, logged: Mutex::default(), expected: RwLock::default() }
    }

    /// Whether all series of a batch belong to a tenant that relies on conflicts.
    pub(crate) fn are_expected_in(&self, batch: &ShardBatch) -> bool {
        !batch.is_shared() && self.expected.read().of(&batch.tenant)
    }

    /// Reports the conflicts of a series. `labels` is called only for a log line.
    pub(crate) fn report(&self, tenant: &TenantId, conflicts: Conflicts, labels: impl FnOnce() -> Labels) {
        if self.expected.read().of(tenant) {
            return;
        }

        let counter_of = |tenant: &TenantId| [("tenant", tenant.to_string())];
        self.samples.get_or_create(&counter_of(tenant)).inc_by(conflicts.count);
        {
            let mut logged = self.logged.lock();
            if logged.get(tenant).is_some_and(|logged| logged.elapsed() < LOG_INTERVAL) {
                return;
            }
            logged.insert(tenant.clone(), Instant::now());
            for (idle, _) in logged.extract_if(|_, logged| logged.elapsed() > IDLE_TIMEOUT) {
                self.samples.remove(&counter_of(&idle));
            }
        }
        let (timestamp, values) = conflicts.example;
        tracing::warn!(
            %tenant, series = format!("{:.1000}", labels().to_string()), timestamp, ?values,
            "series received different values for one timestamp, and only the larger is kept: check whether \
             two sources send the same labels (err-saturn-conflicting-samples)"
        );
    }
}

#[cfg(test)]
mod tests;
