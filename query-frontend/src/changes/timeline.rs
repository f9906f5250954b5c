//! The steps of an analysis, and the detection of a change in the values at these steps.

use std::ops::Range;

use saturn_model::SeriesColumns;

/// The baseline is as long as the selected range, but has at least this length.
const BASELINE_MS_MIN: i64 = 3_600_000;
const STEPS_MIN: i64 = 60;
const STEPS_MAX: i64 = 120;
/// The number of steps that the selected range should have.
const SELECTED_STEPS: i64 = 10;
/// The usual variation cannot be estimated from fewer values.
const BASELINE_VALUES_MIN: usize = 5;
/// A change must exceed so many standard deviations. Overlapping rate windows make the baseline look steadier than it is.
const DEVIATIONS_MIN: f64 = 5.0;
/// The standard deviation of normally distributed values, relative to the median of their deviations.
const DEVIATION_PER_MEDIAN: f64 = 1.4826;
/// A smaller relative difference is a rounding error.
const PRECISION: f64 = 1e-9;

/// Evenly spaced steps that cover the baseline and then the selected range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeline {
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    pub(super) step_ms: i64,
    pub(super) steps: usize,
    pub(super) first_selected: usize,
}

impl Timeline {
    /// The steps for a selected range, which must not be empty.
    pub(crate) fn new(start_ms: i64, end_ms: i64) -> Self {
        let selected_ms = end_ms - start_ms;
        let total_ms = selected_ms + selected_ms.max(BASELINE_MS_MIN);
        let step_ms =
            (selected_ms / SELECTED_STEPS).clamp(total_ms / STEPS_MAX, total_ms / STEPS_MIN) / 1000 * 1000;

        let intervals = total_ms / step_ms;
        Self {
            start_ms: end_ms - intervals * step_ms,
            end_ms,
            step_ms,
            steps: intervals as usize + 1,
            first_selected: (intervals - selected_ms / step_ms) as usize,
        }
    }

    pub(super) fn seconds_at(&self, step: usize) -> f64 {
        (self.start_ms + step as i64 * self.step_ms) as f64 / 1000.0
    }

    /// The value of a series at each step. It is NaN where the series has no finite float.
    pub(super) fn values(&self, series: &SeriesColumns) -> Vec<f64> {
        let mut values = vec![f64::NAN; self.steps];
        for (time, value) in series.timestamps.iter().zip(&series.values) {
            let slot = values.get_mut(((time - self.start_ms) / self.step_ms) as usize);
            if let Some(slot) = slot.filter(|_| value.is_finite()) {
                *slot = *value;
            }
        }
        values
    }
}

/// The largest difference between a part of the selected range and the baseline.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// The steps before the change, without those of earlier incidents.
    pub(super) baseline: Vec<usize>,
    pub(super) window: Range<usize>,
    /// The step at which the values left the baseline, which may be before the selected range.
    pub(super) onset: usize,
    /// The mean of the baseline.
    pub(super) before: f64,
    /// The mean of the window.
    pub(super) after: f64,
    /// The standard deviation of the baseline.
    deviation: f64,
}

fn present(values: &[f64]) -> impl Iterator<Item = f64> {
    values.iter().copied().filter(|value| !value.is_nan())
}

/// The mean of the values that are present.
fn mean(values: &[f64]) -> Option<f64> {
    let count = present(values).count();
    (count > 0).then(|| present(values).sum::<f64>() / count as f64)
}

fn median(values: &[f64]) -> Option<f64> {
    let mut sorted: Vec<f64> = present(values).collect();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied()
}

impl Change {
    /// Returns `None` if there are too few values.
    pub(super) fn find(values: &[f64], first_selected: usize) -> Option<Self> {
        let usual = median(&values[..first_selected])?;
        let window = most_unusual(values, first_selected, usual)?;
        let after = mean(&values[window.clone()])?;

        // The change may have begun before the selected range.
        let has_changed = |value: &&f64| (**value - usual) / (after - usual) > 0.25;
        let first_changed = |end: usize| end - values[..end].iter().rev().take_while(has_changed).count();
        let onset = first_changed(window.start);
        let baseline = usual_steps(&values[..first_changed(first_selected)]);
        Some(Self { onset, ..Self::between(values, baseline, window)? })
    }

    /// Compares the values in two given periods.
    pub(super) fn between(values: &[f64], baseline: Vec<usize>, window: Range<usize>) -> Option<Self> {
        let earlier = &Vec::from_iter(baseline.iter().map(|step| values[*step]));
        let count = present(earlier).count();
        if count < BASELINE_VALUES_MIN {
            return None;
        }

        let before = mean(earlier)?;
        let after = mean(&values[window.clone()])?;
        let squares: f64 = present(earlier).map(|value| (value - before).powi(2)).sum();
        let deviation = (squares / (count - 1) as f64).sqrt();
        Some(Self { baseline, onset: window.start, window, before, after, deviation })
    }

    /// Whether the difference exceeds so many standard deviations.
    pub(super) fn exceeds(&self, deviations: f64) -> bool {
        let difference = (self.after - self.before).abs();
        difference > deviations * self.deviation && difference > PRECISION * self.before.abs()
    }

    /// Whether the difference exceeds the usual variation.
    pub(super) fn is_significant(&self) -> bool {
        self.exceeds(DEVIATIONS_MIN)
    }

    /// The difference relative to the larger value.
    pub(super) fn relative_size(&self) -> f64 {
        (self.after - self.before).abs() / self.before.abs().max(self.after.abs())
    }
}

/// The steps without outliers, unless these are too frequent to be incidents.
fn usual_steps(values: &[f64]) -> Vec<usize> {
    let center = median(values).unwrap_or_default();
    let distances = Vec::from_iter(values.iter().map(|value| (value - center).abs()));
    let limit = DEVIATIONS_MIN * DEVIATION_PER_MEDIAN * median(&distances).unwrap_or_default();

    let is_usual = |step: &usize| distances[*step].is_nan() || distances[*step] <= limit;
    let usual = Vec::from_iter((0..values.len()).filter(is_usual));
    let outliers = values.len() - usual.len();
    if 3 * outliers <= present(values).count() { usual } else { (0..values.len()).collect() }
}

/// The steps, at least a quarter of the selected ones, whose mean is the least likely to differ from `usual` by chance.
fn most_unusual(values: &[f64], first_selected: usize, usual: f64) -> Option<Range<usize>> {
    let steps_min = (values.len() - first_selected).div_ceil(4);
    let mut best: Option<(f64, Range<usize>)> = None;
    for start in first_selected..values.len() {
        for end in start + steps_min..=values.len() {
            let part = &values[start..end];
            let Some(mean) = mean(part) else { continue };
            let score = (mean - usual).abs() * (present(part).count() as f64).sqrt();
            if best.as_ref().is_none_or(|(highest, _)| score > *highest) {
                best = Some((score, start..end));
            }
        }
    }
    best.map(|(_, steps)| steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 80 values near 10, of which those in `raised` are near 20.
    fn values(raised: Range<usize>) -> Vec<f64> {
        let level = |step| if raised.contains(&step) { 20.0 } else { 10.0 };
        (0..80).map(|step| level(step) + (step as f64).sin()).collect()
    }

    #[test]
    fn a_change_is_found_wherever_it_begins() {
        for (raised, baseline, window) in
            [(60..80, 0..60, 60..80), (68..74, 0..60, 68..74), (45..80, 0..45, 60..80)]
        {
            let change = Change::find(&values(raised.clone()), 60).unwrap();
            assert!(change.is_significant(), "{change:?}");
            assert_eq!(change.onset, raised.start);
            assert_eq!((change.baseline, change.window), (baseline.collect(), window));
        }
    }

    #[test]
    fn an_earlier_incident_does_not_hide_a_change() {
        let mut twice = values(60..80);
        twice[10..22].fill(20.0);
        let change = Change::find(&twice, 60).unwrap();
        assert!(change.is_significant() && (change.before - 10.0).abs() < 0.1, "{change:?}");
    }

    #[test]
    fn noise_and_constants_are_no_change() {
        assert!(!Change::find(&values(0..0), 60).unwrap().is_significant());
        assert!(!Change::find(&[0.1; 80], 60).unwrap().is_significant());

        let mut young = values(60..80);
        young[..57].fill(f64::NAN);
        assert!(Change::find(&young, 60).is_none());
    }

    #[test]
    fn any_range_has_a_baseline_and_a_selected_step() {
        for length_ms in [1, 20_000, 600_000, 3_600_000, 400 * 86_400_000] {
            let timeline = Timeline::new(7 - length_ms, 7);
            assert_eq!(timeline.seconds_at(timeline.steps - 1), 0.007);
            assert!((30..timeline.steps).contains(&timeline.first_selected), "{timeline:?}");
            assert!(timeline.steps <= 125, "{timeline:?}");
        }
    }
}
