//! The reference model of the lifecycle tests: the samples that must exist, and those that may.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use saturn_model::{
    Fingerprint, Labels, MatchOp, Matcher, QueryWindows, Selection, SeriesColumns, ShardBatch, Sketch,
    TenantId, TimestampMs,
};

use crate::cluster::SHARD;

pub(crate) const MINUTE: i64 = 60_000;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
pub(crate) const SERIES: usize = 4;

/// A series number and a timestamp.
pub(crate) type Sample = (usize, i64);

pub(crate) fn tenant(series: usize) -> TenantId {
    TenantId::new(["a", "b"][series % 2]).expect("valid")
}

pub(crate) fn batch(series: usize, times: &[i64]) -> ShardBatch {
    let labels = Labels::from_pairs([("__name__", "m"), ("number", &series.to_string())]).expect("valid");
    let mut batch = ShardBatch::new(tenant(series), SHARD);
    batch.push_series(Fingerprint::of(&tenant(series), labels.as_encoded()));
    batch.labels.push((0, labels));
    for time in times {
        batch.push_sample(saturn_model::Sample { timestamp: TimestampMs(*time), value: value(*time) });
    }
    batch
}

pub(crate) fn selection(
    series: usize,
    range: &RangeInclusive<i64>,
    windows: Option<QueryWindows>,
) -> Selection {
    let matchers = vec![Matcher::new("number", MatchOp::Equal, &series.to_string()).expect("valid")];
    Selection {
        tenant: tenant(series),
        matchers,
        start: TimestampMs(*range.start()),
        end: TimestampMs(*range.end()),
        windows,
    }
}

/// A sample that is written again has the same value.
fn value(time: i64) -> f64 {
    (time / MINUTE * 7 % 23) as f64
}

/// The end of the period of this length that contains `time`.
pub(crate) fn period_end(time: i64, period: i64) -> i64 {
    (time + period - 1).div_euclid(period) * period
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReferenceModel {
    /// Samples that were acknowledged, and neither deleted nor expired.
    pub(crate) must: BTreeSet<Sample>,
    /// The samples of `must`, plus those that were rejected, have expired, or share a period with a deleted
    /// sample.
    pub(crate) may: BTreeSet<Sample>,
}

impl ReferenceModel {
    pub(crate) fn delete(&mut self, series: usize, range: &RangeInclusive<i64>, period: i64) {
        let widened = period_end(*range.start(), period) - period + 1..=period_end(*range.end(), period);
        self.must.retain(|(of, time)| *of != series || !widened.contains(time));
        self.may.retain(|(of, time)| *of != series || !range.contains(time));
    }

    /// Compares a query result with the model: the count and the sum of each six-hour period, and the stored
    /// samples.
    pub(crate) fn check(
        &self,
        series: usize,
        range: &RangeInclusive<i64>,
        read: &SeriesColumns,
    ) -> Result<()> {
        let quarter = |time: i64| period_end(time, 6 * HOUR);
        // The samples that were read, that must exist, and that may exist: each as a count and a sum.
        let mut quarters: BTreeMap<i64, [(u32, f64); 3]> = BTreeMap::new();
        let mut add = |time: i64, column: usize, (count, sum): (u32, f64)| {
            let total = &mut quarters.entry(quarter(time)).or_default()[column];
            *total = (total.0 + count, total.1 + sum);
        };
        ensure!(read.timestamps.is_sorted_by(|a, b| a < b), "series {series}: times are not ascending");
        let has_sums = read.omitted.aggregates.iter().all(|sum| !sum.is_nan())
            && read.omitted.aggregates.len() == read.omitted.counts.len();
        for (at, (time, read_value)) in read.timestamps.iter().zip(&read.values).enumerate() {
            ensure!(
                self.may.contains(&(series, *time)),
                "series {series}: a deleted sample at {} is back",
                format_time(*time)
            );
            ensure!(*read_value == value(*time), "series {series}: wrong value at {}", format_time(*time));
            let left_out = read.omitted.counts.get(at).copied().unwrap_or(0);
            let sketched = read.omitted.sketches.get(at).map_or(0, Sketch::count);
            ensure!(
                [0, u64::from(left_out)].contains(&sketched),
                "series {series}: wrong sketch at {}",
                format_time(*time)
            );
            add(
                *time,
                0,
                (1 + left_out, read_value + read.omitted.aggregates.get(at).copied().unwrap_or(0.0)),
            );
        }
        for (column, samples) in [(1, &self.must), (2, &self.may)] {
            for (_, time) in samples.range((series, *range.start())..=(series, *range.end())) {
                add(*time, column, (1, value(*time)));
            }
        }
        for (end, [read, must, may]) in quarters {
            let until = format_time(end);
            ensure!(
                must.0 <= read.0,
                "series {series}: lost samples, {} of {} until {until}",
                read.0,
                must.0
            );
            ensure!(
                read.0 <= may.0,
                "series {series}: counts too many, {} of {} until {until}",
                read.0,
                may.0
            );
            ensure!(
                !has_sums || (must.1..=may.1).contains(&read.1),
                "series {series}: sum {} instead of {} until {until}",
                read.1,
                must.1
            );
        }
        Ok(())
    }
}

/// Formats a timestamp as day and time of day.
pub(crate) fn format_time(time: i64) -> String {
    format!("{}/{:02}:{:02}", time / DAY, time % DAY / HOUR, time % HOUR / MINUTE)
}
