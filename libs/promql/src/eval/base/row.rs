//! The values of one series at the steps of a grid. A row covers only the steps from its first value to its last.

mod wire;

use std::ops::Range;
use std::sync::Arc;

use saturn_model::{Footprint, Histogram, STALE_NAN_BITS, SeriesColumns};

use crate::eval::base::grid::Grid;
use crate::eval::base::params::SampleValue;
use crate::eval::base::vectors::vectorized;

/// Marks a step without a value. It is the stale marker, which no arithmetic produces.
pub(crate) const ABSENT: f64 = f64::from_bits(STALE_NAN_BITS);

#[inline]
pub(crate) fn is_absent(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

/// Whether any value is absent or a stale marker.
pub(crate) fn any_absent(values: &[f64]) -> bool {
    first_absent(values).is_some()
}

/// The index of the first value that is absent or a stale marker.
fn first_absent(values: &[f64]) -> Option<usize> {
    const GROUP: usize = 32;
    if values.len() < GROUP {
        return values.iter().position(|value| is_absent(*value));
    }

    // Most groups have none, and a scan without branches uses vector instructions.
    let mut start = 0;
    vectorized!(while start < values.len() {
        let group = &values[start.min(values.len() - GROUP)..][..GROUP];
        if group.iter().fold(false, |any, value| any | is_absent(*value)) {
            break;
        }
        start += GROUP;
    });
    (start..values.len()).find(|at| is_absent(values[*at]))
}

/// The ranges of consecutive values that are neither absent nor stale markers.
pub(crate) fn present_runs(values: &[f64]) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + values[end..].iter().position(|value| !is_absent(*value))?;
        end = first_absent(&values[start..]).map_or(values.len(), |gap| start + gap);
        Some(start..end)
    })
}

/// The number of samples as which a histogram counts (Prometheus's `totalHPointSize`).
pub(crate) fn histogram_cost(histogram: &Histogram) -> usize {
    (histogram.size_bytes() + 8) / 16
}

/// The smallest range that contains both. An empty range contains nothing.
pub(crate) fn covering(one: Range<usize>, other: Range<usize>) -> Range<usize> {
    match (one.is_empty(), other.is_empty()) {
        (true, _) => other,
        (_, true) => one,
        _ => one.start.min(other.start)..one.end.max(other.end),
    }
}

/// Extends a column with one item for each step of `old` to the steps of `new`, which contain them.
pub(crate) fn widen<T: Clone>(column: &mut Vec<T>, old: &Range<usize>, new: &Range<usize>, empty: T) {
    column.resize(new.len(), empty);
    if !old.is_empty() {
        column.rotate_right(old.start - new.start);
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    first: usize,
    /// A step with a histogram has an arbitrary value other than [`ABSENT`].
    values: Vec<f64>,
    /// Parallel to `values`, or empty.
    histograms: Vec<Option<Arc<Histogram>>>,
}

/// The value of a series at one step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cell<'a> {
    Float(f64),
    Histogram(&'a Arc<Histogram>),
}

impl Row {
    /// A row without values that has room for these steps.
    pub(crate) fn spanning(steps: Range<usize>) -> Self {
        Self::of_floats(steps.start, vec![ABSENT; steps.len()])
    }

    /// A row with these values from step `first` on, some of which may be [`ABSENT`].
    pub(crate) fn of_floats(first: usize, values: Vec<f64>) -> Self {
        Self { first, values, histograms: Vec::new() }
    }

    /// The steps outside of which there are no values.
    pub(crate) fn steps(&self) -> Range<usize> {
        self.first..self.first + self.values.len()
    }

    /// The values of [`Self::steps`].
    pub(crate) fn values(&self) -> &[f64] {
        &self.values
    }

    /// The values of some of the row's steps.
    pub(crate) fn values_at(&self, steps: Range<usize>) -> &[f64] {
        &self.values[steps.start - self.first..steps.end - self.first]
    }

    /// The values of steps that have no histogram. Extends the row to them.
    pub(crate) fn values_at_mut(&mut self, steps: Range<usize>) -> &mut [f64] {
        self.extend_to(steps.clone());
        &mut self.values[steps.start - self.first..steps.end - self.first]
    }

    pub(crate) fn get(&self, step: usize) -> Option<Cell<'_>> {
        let at = step.checked_sub(self.first)?;
        let value = *self.values.get(at)?;
        match self.histograms.get(at) {
            Some(Some(histogram)) => Some(Cell::Histogram(histogram)),
            _ => (!is_absent(value)).then_some(Cell::Float(value)),
        }
    }

    pub(crate) fn float(&self, step: usize) -> Option<f64> {
        match self.get(step)? {
            Cell::Float(value) => Some(value),
            Cell::Histogram(_) => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.iter().all(|value| is_absent(*value))
    }

    pub(crate) fn has_histograms(&self) -> bool {
        self.histograms.iter().any(Option::is_some)
    }

    /// The steps that have a value.
    pub(crate) fn cells(&self) -> impl Iterator<Item = (usize, Cell<'_>)> {
        self.steps().filter_map(|step| Some((step, self.get(step)?)))
    }

    /// The steps that have a float.
    pub(crate) fn floats(&self) -> impl Iterator<Item = (usize, f64)> {
        self.steps().filter_map(|step| Some((step, self.float(step)?)))
    }

    /// The steps that have a histogram.
    pub(crate) fn histograms(&self) -> impl Iterator<Item = (usize, &Arc<Histogram>)> {
        self.steps().zip(&self.histograms).filter_map(|(step, cell)| Some((step, cell.as_ref()?)))
    }

    /// The ranges of consecutive steps that have values.
    pub(crate) fn runs(&self) -> impl Iterator<Item = Range<usize>> {
        present_runs(&self.values).map(|run| self.first + run.start..self.first + run.end)
    }

    pub(crate) fn set_float(&mut self, step: usize, value: f64) {
        self.extend_to(step..step + 1);
        self.values[step - self.first] = present(value);
        if let Some(cell) = self.histograms.get_mut(step - self.first) {
            *cell = None;
        }
    }

    pub(crate) fn set(&mut self, step: usize, value: SampleValue) {
        match value {
            SampleValue::Float(value) => self.set_float(step, value),
            SampleValue::Histogram(histogram) => {
                self.set_float(step, 0.0);
                self.histograms.resize(self.values.len(), None);
                self.histograms[step - self.first] = Some(histogram);
            }
        }
    }

    /// Removes the values of some of the row's steps.
    pub(crate) fn remove(&mut self, steps: Range<usize>) {
        let cells = steps.start - self.first..steps.end - self.first;
        self.values[cells.clone()].fill(ABSENT);
        if let Some(histograms) = self.histograms.get_mut(cells) {
            histograms.fill(None);
        }
    }

    /// Keeps the values for which `keep` is true. It gets the step and the float.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(usize, f64) -> bool) {
        for (step, value) in self.steps().zip(&mut self.values) {
            if !is_absent(*value) && !keep(step, *value) {
                *value = ABSENT;
            }
        }

        for (cell, value) in self.histograms.iter_mut().zip(&self.values) {
            if is_absent(*value) {
                *cell = None;
            }
        }
    }

    /// Replaces each float. `map` gets the step and the float.
    pub(crate) fn map_floats(&mut self, mut map: impl FnMut(usize, f64) -> f64) {
        for (step, value) in self.steps().zip(&mut self.values) {
            if !is_absent(*value) {
                *value = present(map(step, *value));
            }
        }
    }

    pub(crate) fn map_histograms(&mut self, map: impl Fn(&Histogram) -> Histogram) {
        for histogram in self.histograms.iter_mut().flatten() {
            *histogram = Arc::new(map(histogram));
        }
    }

    pub(crate) fn remove_histograms(&mut self) {
        for (cell, value) in std::mem::take(&mut self.histograms).into_iter().zip(&mut self.values) {
            if cell.is_some() {
                *value = ABSENT;
            }
        }
    }

    /// Replaces the histograms by arbitrary floats, for callers that only need to know which steps have values.
    pub(crate) fn flatten_histograms(&mut self) {
        self.histograms = Vec::new();
    }

    /// Frees the steps before the first value and after the last.
    pub(crate) fn trim(&mut self) {
        let end = self.values.iter().rposition(|value| !is_absent(*value)).map_or(0, |last| last + 1);
        let start = self.values[..end].iter().position(|value| !is_absent(*value)).unwrap_or(0);
        keep_only(&mut self.values, start..end);
        if !self.histograms.is_empty() {
            keep_only(&mut self.histograms, start..end);
        }
        self.first += start;
    }

    pub(crate) fn footprint(&self) -> Footprint {
        let histograms: usize = self.histograms().map(|(_, histogram)| histogram_cost(histogram)).sum();
        let after_gap = &self.values[first_absent(&self.values).unwrap_or(self.values.len())..];
        let gaps = after_gap.iter().filter(|value| is_absent(**value)).count();
        Footprint {
            samples: self.values.len() - gaps + histograms,
            bytes: size_of::<Self>() + 8 * (self.values.len() + self.histograms.len()) + 16 * histograms,
        }
    }

    /// The values as samples at the times of `grid`, without labels.
    pub(crate) fn into_samples(self, grid: &Grid) -> SeriesColumns {
        let mut columns = SeriesColumns::default();
        if self.histograms.is_empty() && !any_absent(&self.values) {
            columns.timestamps = self.steps().map(|step| grid.time(step)).collect();
            columns.values = self.values;
            return columns;
        }

        for (step, cell) in self.cells() {
            match cell {
                Cell::Float(value) => {
                    columns.timestamps.push(grid.time(step));
                    columns.values.push(value);
                }
                Cell::Histogram(histogram) => columns.histograms.push(grid.time(step), Arc::clone(histogram)),
            }
        }
        columns
    }

    /// Makes room for these steps.
    #[inline]
    pub(crate) fn extend_to(&mut self, steps: Range<usize>) {
        let old = self.steps();
        if old.start <= steps.start && steps.end <= old.end {
            return;
        }

        let new = covering(old.clone(), steps);
        widen(&mut self.values, &old, &new, ABSENT);
        if !self.histograms.is_empty() {
            widen(&mut self.histograms, &old, &new, None);
        }
        self.first = new.start;
    }
}

/// Changing the sign of a stored NaN can give the bits of [`ABSENT`].
#[inline]
fn present(value: f64) -> f64 {
    if is_absent(value) { f64::NAN } else { value }
}

fn keep_only<T>(column: &mut Vec<T>, kept: Range<usize>) {
    column.truncate(kept.end);
    column.drain(..kept.start);
    if column.capacity() > column.len() + column.len() / 8 + 16 {
        column.shrink_to_fit();
    }
}

impl From<Cell<'_>> for SampleValue {
    fn from(cell: Cell<'_>) -> Self {
        match cell {
            Cell::Float(value) => SampleValue::Float(value),
            Cell::Histogram(histogram) => SampleValue::Histogram(Arc::clone(histogram)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_covers_only_the_steps_between_its_values() {
        let mut row = Row::default();
        row.set(1000, SampleValue::Histogram(Arc::default()));
        row.set_float(997, 1.0);
        row.set_float(1001, 2.0);
        assert_eq!(Vec::from_iter(row.runs()), [997..998, 1000..1002]);
        assert_eq!(Vec::from_iter(row.floats()), [(997, 1.0), (1001, 2.0)]);

        row.retain(|step, _| step == 1000);
        row.trim();
        assert_eq!(row.steps(), 1000..1001);
        assert!(matches!(row.get(1000), Some(Cell::Histogram(_))));
    }

    #[test]
    fn an_absent_value_is_found_at_every_index() {
        for len in 0..100 {
            assert_eq!(first_absent(&vec![f64::NAN; len]), None);
            for at in 0..len {
                let mut values = vec![1.0; len];
                values[at] = ABSENT;
                values[len - 1] = ABSENT;
                assert_eq!(first_absent(&values), Some(at));
            }
        }
    }

    #[test]
    fn no_computed_value_is_absent() {
        let mut row = Row::of_floats(0, vec![-ABSENT]);
        row.map_floats(|_, value| value.abs());
        assert!(row.float(0).is_some_and(f64::is_nan));
    }
}
