//! Replaces the middle of a long window by the aggregate that its function needs, as downsampling does.

use std::ops::Range;

use saturn_model::{GapAggregate, SeriesColumns, is_stale_nan};

use crate::eval::functions::over_time::{differ, larger, smaller};
use crate::kahan::KahanSum;

/// Returns a series that gives the same results in all windows that contain the times `middle`, for the functions
/// that need `aggregate`. Only the rounding of sums differs. A series with histograms is unchanged.
pub fn condensed(
    series: &SeriesColumns,
    middle: Range<i64>,
    aggregate: Option<GapAggregate>,
) -> SeriesColumns {
    let index_of = |time| series.timestamps.partition_point(|own| *own < time);
    let (first, end) = (index_of(middle.start), index_of(middle.end));
    if !series.histograms.values.is_empty() || end < first + 4 {
        return series.clone();
    }

    let mut result = SeriesColumns { labels: series.labels.clone(), ..SeriesColumns::default() };
    result.omitted.is_condensed = series.omitted.is_empty();
    let gaps = Gaps { series, aggregate };
    for at in 0..first {
        gaps.push(&[at], &mut result);
    }

    // Range functions ignore stale markers. The series may begin or end here, so its first and last two samples stay.
    let inner = Vec::from_iter((first..end).filter(|at| !is_stale_nan(series.values[*at])));
    let is_kept_apart =
        |at: usize| at == 0 || at + 1 == inner.len() || !gaps.can_merge(inner[at - 1], inner[at]);
    let mut kept = 0;
    for at in 0..inner.len() {
        if is_kept_apart(at) || is_kept_apart(at + 1) {
            gaps.push(&inner[kept..=at], &mut result);
            kept = at;
        }
    }

    for at in end..series.values.len() {
        gaps.push(&[at], &mut result);
    }
    result
}

/// The gap before each sample of a series, which may have omitted samples.
struct Gaps<'a> {
    series: &'a SeriesColumns,
    aggregate: Option<GapAggregate>,
}

impl Gaps<'_> {
    fn count(&self, at: usize) -> u32 {
        self.series.omitted.counts.get(at).copied().unwrap_or(0)
    }

    /// The aggregate of the omitted samples, if there are any.
    fn omitted(&self, at: usize) -> Option<f64> {
        self.series.omitted.aggregates.get(at).copied().filter(|_| self.count(at) > 0)
    }

    /// Counter resets are kept, so that they are added in the same order.
    fn can_merge(&self, before: usize, at: usize) -> bool {
        let values = &self.series.values;
        match (self.aggregate, self.omitted(at)) {
            (Some(GapAggregate::ResetCorrection), Some(lost)) => lost == 0.0,
            (Some(GapAggregate::ResetCorrection), None) => values[at] >= values[before],
            (_, omitted) => !omitted.is_some_and(GapAggregate::is_unknown),
        }
    }

    /// Appends the last of some samples, and omits those between it and the first.
    fn push(&self, samples: &[usize], result: &mut SeriesColumns) {
        let last = samples[samples.len() - 1];
        let between = samples.get(1..samples.len() - 1).unwrap_or_default();
        result.timestamps.push(self.series.timestamps[last]);
        result.values.push(self.series.values[last]);

        let counts = between.iter().map(|at| self.count(*at).saturating_add(1));
        result.omitted.counts.push(counts.fold(self.count(last), u32::saturating_add));
        if let Some(aggregate) = self.aggregate {
            let value = if between.is_empty() {
                self.omitted(last).unwrap_or(0.0)
            } else {
                self.merged(aggregate, samples)
            };
            result.omitted.aggregates.push(value);
        }
    }

    fn merged(&self, aggregate: GapAggregate, samples: &[usize]) -> f64 {
        let values = &self.series.values;
        let between = samples[1..samples.len() - 1].iter().map(|at| values[*at]);
        let all = between.chain(samples[1..].iter().filter_map(|at| self.omitted(*at)));
        let events = |has_happened: fn(f64, f64) -> bool| {
            let of_pair = |pair: &[usize]| f64::from(has_happened(values[pair[0]], values[pair[1]]));
            samples.windows(2).map(|pair| self.omitted(pair[1]).unwrap_or_else(|| of_pair(pair))).sum()
        };

        match aggregate {
            GapAggregate::Sum => all.fold(KahanSum::default(), KahanSum::plus).total(),
            GapAggregate::Min => all.fold(f64::NAN, smaller),
            GapAggregate::Max => all.fold(f64::NAN, larger),
            GapAggregate::Changes => events(differ),
            GapAggregate::Resets => events(|before, value| value < before),
            GapAggregate::ResetCorrection => 0.0,
            GapAggregate::Values => GapAggregate::UNKNOWN,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use saturn_model::{Labels, STALE_NAN_BITS, TimestampMs};

    use super::*;
    use crate::promqltest::almost_equal;
    use crate::{EvalParams, Queryable, SelectorRequest, SourceError, Value, evaluate, parse};

    /// A series, and the ranges of seconds that are condensed one after the other.
    struct Source<'a>(&'a SeriesColumns, &'a [Range<i64>]);

    impl Queryable for Source<'_> {
        fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
            let aggregate = request.hints.windows.unwrap().aggregate;
            let condense =
                |series, part: &Range<i64>| condensed(&series, part.start * 1000..part.end * 1000, aggregate);
            Ok([self.1.iter().fold(self.0.clone(), condense)].into())
        }
    }

    #[test]
    fn windows_around_the_middle_keep_their_results() {
        let functions = "increase delta irate resets changes sum_over_time avg_over_time min_over_time max_over_time \
                         count_over_time first_over_time last_over_time";
        let mut params = EvalParams::range(TimestampMs(180_000), TimestampMs(199_000), 1900);
        params.raw_since = TimestampMs(i64::MAX);

        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let times =
                Vec::from_iter((random.i64(-50..90)..random.i64(90..250)).map(|second| second * 1000));
            let values = times.iter().scan(0.0, |counter, _| {
                *counter =
                    if random.u8(..30) == 0 { 0.0 } else { *counter + f64::from(random.u8(..3)) / 10.0 };
                Some(if random.u8(..20) == 0 { f64::from_bits(STALE_NAN_BITS) } else { *counter })
            });
            let series = SeriesColumns::floats(Labels::empty(), times.clone(), values.collect());

            for function in functions.split_whitespace() {
                let expr = parse(&format!("{function}(x[3m])")).unwrap();
                let [expected, actual] = [&[][..], &[50..120, 20..180]].map(|parts| {
                    let result = evaluate(&expr, &params, &Source(&series, parts), &|| false).unwrap();
                    let Value::Matrix(matrix) = result.value else { panic!("a range query") };
                    Vec::from_iter(matrix.into_iter().flat_map(|series| series.values))
                });
                let is_same = expected.len() == actual.len()
                    && expected.iter().zip(&actual).all(|(a, b)| almost_equal(*a, *b));
                assert!(is_same, "seed {seed}, {function}: {expected:?} and {actual:?}");
            }
        }
    }

    #[test]
    fn a_counter_without_resets_keeps_three_samples() {
        let series = SeriesColumns::floats(Labels::empty(), (0..1000).collect(), vec![1.0; 1000]);
        let short = condensed(&series, 0..1000, Some(GapAggregate::ResetCorrection));
        assert_eq!((short.timestamps, short.omitted.counts), (vec![0, 998, 999], vec![0, 997, 0]));
    }
}
