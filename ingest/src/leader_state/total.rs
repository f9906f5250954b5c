//! The running total of one series' deltas, with detection of repeated deltas. This module does no I/O.

use std::collections::VecDeque;
use std::sync::Arc;

use saturn_formats::decoders::{Point, PointValue, Temporality};
use saturn_model::{CountKind, SeriesColumns};
use serde::{Deserialize, Serialize};

/// A total remembers the timestamps of its deltas for this long, and up to this number.
const REMEMBERED_MS: i64 = 5 * 60_000;
const REMEMBERED_MAX: usize = 1024;

/// The origin of a series' deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeltaSource {
    /// A single client, whose timestamps are authoritative.
    #[serde(rename = "Only")]
    Client,
    /// One of several StatsD listeners, identified by a random number. It may give a delta a later timestamp.
    Listener(u32),
}

/// The outcome of adding a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaOutcome {
    Added,
    /// The total already includes it.
    Repeated,
    /// Another listener was first. The delta must be sent again with a later timestamp.
    Late,
    Rejected(&'static str),
}

/// The cumulative value of a series, and its recent deltas.
#[derive(Debug, Default)]
pub(crate) struct Total {
    /// The last sample. It has no value before the first delta.
    pub(crate) last: Point,
    /// Unknown for a total that was read back from storage.
    layout: Option<u32>,
    /// The timestamps of all deltas after `forgotten_ms`, with their sources if those are known.
    remembered: VecDeque<(i64, Option<DeltaSource>)>,
    forgotten_ms: i64,
}

impl Total {
    /// Continues from stored samples. Each sample stands for a delta with its timestamp.
    pub(crate) fn of_samples(series: &SeriesColumns) -> Self {
        let floats = series.timestamps.iter().zip(series.values.iter().copied().map(PointValue::Float));
        let histograms = series
            .histograms
            .timestamps
            .iter()
            .zip(series.histograms.values.iter().cloned().map(PointValue::Histogram));
        let mut samples: Vec<_> =
            floats.chain(histograms).filter(|(_, value)| value.sum().is_finite()).collect();
        samples.sort_by_key(|(time_ms, _)| **time_ms);
        let mut total = Self::default();
        samples.into_iter().for_each(|(time_ms, value)| total.set(*time_ms, value, None));
        total
    }

    pub(crate) fn add(&mut self, delta: &Point, source: DeltaSource) -> DeltaOutcome {
        let (Some(value), Temporality::Delta(layout)) = (&delta.value, delta.temporality) else {
            return DeltaOutcome::Rejected("sample is not a delta");
        };
        if !value.sum().is_finite() {
            return DeltaOutcome::Rejected("delta must be a finite number");
        }
        if delta.time_ms <= self.last.time_ms {
            let is_same = |(time_ms, from): &(i64, Option<DeltaSource>)| {
                *time_ms == delta.time_ms && from.is_none_or(|from| from == source)
            };
            return match source {
                _ if self.remembered.iter().any(is_same) => DeltaOutcome::Repeated,
                DeltaSource::Listener(_) if delta.time_ms > self.forgotten_ms => DeltaOutcome::Late,
                _ => DeltaOutcome::Rejected("delta is older than the latest delta of the series"),
            };
        }
        if source == DeltaSource::Client && (1..self.last.start_ms).contains(&delta.start_ms) {
            return DeltaOutcome::Rejected(
                "delta starts before the start time of the series: check whether two clients send the same \
                 labels",
            );
        }
        let continues = self.layout.replace(layout).is_none_or(|known| known == layout);
        let sum = self.last.value.as_ref().filter(|_| continues).and_then(|total| sum(total, value));
        if sum.is_none() {
            self.last.start_ms = delta.start_ms;
        }
        self.set(delta.time_ms, sum.unwrap_or_else(|| value.clone()), Some(source));
        DeltaOutcome::Added
    }

    fn set(&mut self, time_ms: i64, value: PointValue, source: Option<DeltaSource>) {
        (self.last.time_ms, self.last.value, self.last.temporality) =
            (time_ms, Some(value), Temporality::Cumulative);
        self.remembered.push_back((time_ms, source));
        while self.remembered.len() > REMEMBERED_MAX || self.remembered[0].0 < time_ms - REMEMBERED_MS {
            self.forgotten_ms = self.remembered[0].0;
            self.remembered.pop_front();
        }
    }
}

/// Adds two values. Returns `None` if their types or buckets are incompatible.
pub(crate) fn sum(a: &PointValue, b: &PointValue) -> Option<PointValue> {
    match (a, b) {
        (PointValue::Float(a), PointValue::Float(b)) => Some(PointValue::Float(a + b)),
        (PointValue::Histogram(a), PointValue::Histogram(b)) if a.custom_values == b.custom_values => {
            Some(PointValue::Histogram(Arc::new(
                saturn_promql::histogram_sum(a, b)?.validate(CountKind::Float).ok()?,
            )))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    fn add(total: &mut Total, time_ms: i64, source: DeltaSource) -> (DeltaOutcome, f64) {
        let outcome =
            total.add(&Point { temporality: Temporality::Delta(0), ..Point::float(time_ms, 1.0) }, source);
        (outcome, total.last.value.as_ref().map_or(0.0, PointValue::sum))
    }

    #[test]
    fn a_total_that_was_read_back_knows_its_deltas() {
        let total = &mut Total::of_samples(&SeriesColumns::floats(
            Labels::empty(),
            vec![10, 20, 25],
            vec![4.0, 7.0, f64::NAN],
        ));
        assert_eq!(add(total, 10, DeltaSource::Client), (DeltaOutcome::Repeated, 7.0));
        assert_eq!(add(total, 20, DeltaSource::Listener(1)), (DeltaOutcome::Repeated, 7.0));
        assert!(matches!(add(total, 15, DeltaSource::Client), (DeltaOutcome::Rejected(_), 7.0)));
        assert_eq!(add(total, 30, DeltaSource::Client), (DeltaOutcome::Added, 8.0));
    }

    #[test]
    fn a_listener_resends_only_deltas_that_are_certainly_missing() {
        let (total, [one, other]) = (&mut Total::default(), [1, 2].map(DeltaSource::Listener));
        assert_eq!(add(total, 10, one), (DeltaOutcome::Added, 1.0));
        assert_eq!(
            [add(total, 10, one), add(total, 10, other)],
            [(DeltaOutcome::Repeated, 1.0), (DeltaOutcome::Late, 1.0)]
        );
        assert_eq!(add(total, 11 + REMEMBERED_MS, other), (DeltaOutcome::Added, 2.0));
        assert!(matches!(add(total, 10, one), (DeltaOutcome::Rejected(_), 2.0)));
    }
}
