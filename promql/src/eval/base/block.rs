//! Dense columnar storage for intermediate results: a matrix of series by steps, with a value and a presence
//! flag in each cell. Cells are floats. Series that contain native histograms have an additional column for
//! them.
//!
//! A block charges its cells to the query's budget before allocating them, and releases them when it is
//! dropped. This bounds the memory of all live blocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use saturn_model::{Histogram, Labels, MemoryPool, MemoryReservation};

use crate::error::EvalError;
use crate::eval::base::params::SampleValue;

/// Estimated bytes per sample, including the spare capacity of columns.
const SAMPLE_BYTES: usize = 16;
/// Estimated overhead per series, in bytes.
const SERIES_BYTES: usize = 64;

/// Limits the number of samples that a query holds at one time, and accounts for their memory.
#[derive(Clone, Debug)]
pub(crate) struct SampleBudget {
    live: Arc<Usage>,
    limit: usize,
    memory: MemoryPool,
}

/// The current and peak number of samples held.
#[derive(Debug, Default)]
struct Usage {
    now: AtomicUsize,
    peak: AtomicUsize,
}

/// A reservation of samples from a [`SampleBudget`], released on drop.
#[derive(Debug)]
pub(crate) struct SampleReservation {
    budget: SampleBudget,
    samples: usize,
    memory: MemoryReservation,
}

impl SampleBudget {
    pub(crate) fn new(limit: usize, memory: MemoryPool) -> Self {
        Self { live: Arc::default(), limit, memory }
    }

    /// The peak number of samples held at one time.
    pub(crate) fn peak(&self) -> usize {
        self.live.peak.load(Ordering::Relaxed)
    }

    /// Returns an empty reservation, to be extended with [`SampleReservation::grow`].
    pub(crate) fn reservation(&self) -> SampleReservation {
        SampleReservation { budget: self.clone(), samples: 0, memory: self.memory.empty_reservation() }
    }
}

impl SampleReservation {
    /// Reserves `samples` more samples.
    pub(crate) fn grow(&mut self, samples: usize) -> Result<(), EvalError> {
        let SampleBudget { live: usage, limit, .. } = &self.budget;
        let within = |now: usize| now.checked_add(samples).filter(|wanted| wanted <= limit);
        let before = usage.now.fetch_update(Ordering::Relaxed, Ordering::Relaxed, within);
        let before = before.map_err(|_| EvalError::TooManySamples { limit: *limit })?;
        usage.peak.fetch_max(before + samples, Ordering::Relaxed);
        // Count the samples first, so that they are released on drop even if the memory reservation fails.
        self.samples += samples;
        self.memory.grow(samples.saturating_mul(SAMPLE_BYTES))?;
        Ok(())
    }

    /// Takes over another reservation of the same budget.
    fn absorb(&mut self, mut other: Self) {
        self.samples += std::mem::take(&mut other.samples);
        self.memory.absorb(&other.memory);
    }
}

impl Drop for SampleReservation {
    fn drop(&mut self) {
        self.budget.live.now.fetch_sub(self.samples, Ordering::Relaxed);
    }
}

/// The labels of a series, and whether its metric name is to be dropped at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SeriesName {
    pub(crate) labels: Labels,
    /// Set only with delayed name removal.
    pub(crate) drop_name: bool,
}

impl From<Labels> for SeriesName {
    fn from(labels: Labels) -> Self {
        Self { labels, drop_name: false }
    }
}

/// An instant vector at every step of a grid: a dense matrix of series by steps.
#[derive(Debug)]
pub(crate) struct Block {
    steps: usize,
    pub(crate) names: Vec<SeriesName>,
    values: Vec<f64>,
    present: Vec<bool>,
    /// One entry per series. Only series that contain a histogram have a column of histogram cells.
    histograms: Vec<Option<HistogramCells>>,
    reservation: SampleReservation,
}

/// The histograms of one series by step. If a present cell has a histogram, its float is ignored.
pub(crate) type HistogramCells = Vec<Option<Arc<Histogram>>>;

/// A view of one series of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) values: &'a [f64],
    pub(crate) present: &'a [bool],
    histograms: Option<&'a [Option<Arc<Histogram>>]>,
}

/// A mutable view of one series of a block.
#[derive(Debug)]
pub(crate) struct RowMut<'a> {
    pub(crate) values: &'a mut [f64],
    pub(crate) present: &'a mut [bool],
    histograms: &'a mut Option<HistogramCells>,
}

/// The value of a present cell.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cell<'a> {
    Float(f64),
    Histogram(&'a Arc<Histogram>),
}

/// A reusable buffer for building one series before it is copied into a block.
#[derive(Debug)]
pub(crate) struct Column {
    values: Vec<f64>,
    present: Vec<bool>,
    histograms: Option<HistogramCells>,
}

/// The budget cost of a histogram in addition to its cell (Prometheus's `totalHPointSize`).
pub(crate) fn histogram_cost(histogram: &Histogram) -> usize {
    (histogram.size_bytes() + 8) / 16
}

impl Block {
    /// Creates a block without series.
    pub(crate) fn new(steps: usize, budget: &SampleBudget) -> Self {
        Self {
            steps,
            names: Vec::new(),
            values: Vec::new(),
            present: Vec::new(),
            histograms: Vec::new(),
            reservation: budget.reservation(),
        }
    }

    /// The number of steps.
    pub(crate) fn steps(&self) -> usize {
        self.steps
    }

    /// The number of series.
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// Appends all series of a block with the same steps and budget.
    pub(crate) fn append(&mut self, mut other: Block) {
        self.names.append(&mut other.names);
        self.values.append(&mut other.values);
        self.present.append(&mut other.present);
        self.histograms.append(&mut other.histograms);
        self.reservation.absorb(other.reservation);
    }

    /// Adds a series of empty cells.
    pub(crate) fn push(&mut self, name: SeriesName) -> Result<RowMut<'_>, EvalError> {
        self.reservation.grow(self.steps)?;
        self.reservation.memory.grow(SERIES_BYTES)?;
        self.names.push(name);
        self.values.resize(self.names.len() * self.steps, 0.0);
        self.present.resize(self.names.len() * self.steps, false);
        self.histograms.push(None);
        Ok(self.row_mut(self.names.len() - 1))
    }

    /// Adds a series with the cells of `row`.
    pub(crate) fn push_row(&mut self, name: SeriesName, row: Row<'_>) -> Result<(), EvalError> {
        if let Some(histograms) = row.histograms {
            // The histograms are shared with `row`, but are charged again because `row` may be dropped first.
            self.reservation
                .grow(histograms.iter().flatten().map(|histogram| histogram_cost(histogram)).sum())?;
        }
        let new = self.push(name)?;
        new.values.copy_from_slice(row.values);
        new.present.copy_from_slice(row.present);
        *new.histograms = row.histograms.map(<[_]>::to_vec);
        Ok(())
    }

    pub(crate) fn row(&self, index: usize) -> Row<'_> {
        let cells = index * self.steps..(index + 1) * self.steps;
        Row {
            values: &self.values[cells.clone()],
            present: &self.present[cells],
            histograms: self.histograms[index].as_deref(),
        }
    }

    pub(crate) fn row_mut(&mut self, index: usize) -> RowMut<'_> {
        let cells = index * self.steps..(index + 1) * self.steps;
        RowMut {
            values: &mut self.values[cells.clone()],
            present: &mut self.present[cells],
            histograms: &mut self.histograms[index],
        }
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (&SeriesName, Row<'_>)> {
        self.names.iter().enumerate().map(|(index, name)| (name, self.row(index)))
    }

    /// Sets a cell, charging the budget if the value is a histogram.
    pub(crate) fn set(&mut self, row: usize, step: usize, value: SampleValue) -> Result<(), EvalError> {
        if let SampleValue::Histogram(histogram) = &value {
            self.reservation.grow(histogram_cost(histogram))?;
        }
        self.row_mut(row).set(step, value);
        Ok(())
    }

    /// Maps every float with `f`, and removes all histograms.
    pub(crate) fn map_floats(&mut self, mut f: impl FnMut(f64) -> f64) {
        self.remove_histograms();
        for (value, present) in self.values.iter_mut().zip(&self.present) {
            if *present {
                *value = f(*value);
            }
        }
    }

    /// Empties the cells that hold histograms.
    pub(crate) fn remove_histograms(&mut self) {
        for index in 0..self.len() {
            let row = self.row_mut(index);
            for (cell, present) in row.histograms.take().iter().flatten().zip(row.present) {
                *present &= cell.is_none();
            }
        }
    }

    /// Maps every float and every histogram. A mapped histogram must keep its size.
    pub(crate) fn map_all(
        &mut self,
        of_float: impl Fn(f64) -> f64,
        of_histogram: impl Fn(&Histogram) -> Histogram,
    ) {
        self.values.iter_mut().for_each(|value| *value = of_float(*value));
        for histogram in self.histograms.iter_mut().flatten().flatten().flatten() {
            *histogram = Arc::new(of_histogram(histogram));
        }
    }

    /// Whether any series has a value at `step`.
    pub(crate) fn any_at(&self, step: usize) -> bool {
        (0..self.len()).any(|index| self.present[index * self.steps + step])
    }

    /// A new block with the series at `indexes`, in that order.
    pub(crate) fn select(&self, indexes: &[usize]) -> Result<Block, EvalError> {
        let mut block = Block::new(self.steps, &self.reservation.budget);
        for index in indexes {
            block.push_row(self.names[*index].clone(), self.row(*index))?;
        }
        Ok(block)
    }

    /// Repeats this block's single step `steps` times.
    pub(crate) fn repeated(&self, steps: usize) -> Result<Block, EvalError> {
        let mut block = Block::new(steps, &self.reservation.budget);
        for (name, row) in self.rows() {
            let Some(cell) = row.get(0) else { continue };
            let mut column = Column::new(steps);
            (0..steps).for_each(|step| column.set(step, cell.into()));
            block.push_row(name.clone(), column.as_row())?;
        }
        Ok(block)
    }

    /// Creates an empty block with the same steps and budget.
    pub(crate) fn empty_like(&self) -> Block {
        Block::new(self.steps, &self.reservation.budget)
    }
}

impl<'a> Row<'a> {
    /// The cell at `step`, if it is present.
    pub(crate) fn get(&self, step: usize) -> Option<Cell<'a>> {
        self.present[step].then(|| match self.histograms.and_then(|cells| cells[step].as_ref()) {
            Some(histogram) => Cell::Histogram(histogram),
            None => Cell::Float(self.values[step]),
        })
    }

    /// The float at `step`, if there is one.
    pub(crate) fn float(&self, step: usize) -> Option<f64> {
        match self.get(step)? {
            Cell::Float(value) => Some(value),
            Cell::Histogram(_) => None,
        }
    }

    /// Whether no step has a value.
    pub(crate) fn is_empty(&self) -> bool {
        !self.present.contains(&true)
    }

    /// Whether any step has a histogram.
    pub(crate) fn has_histograms(&self) -> bool {
        self.histograms.is_some_and(|cells| {
            cells.iter().zip(self.present).any(|(cell, present)| *present && cell.is_some())
        })
    }

    /// The steps that have a value.
    pub(crate) fn cells(self) -> impl Iterator<Item = (usize, Cell<'a>)> {
        (0..self.present.len()).filter_map(move |step| Some((step, self.get(step)?)))
    }

    /// The steps that have a float.
    pub(crate) fn floats(self) -> impl Iterator<Item = (usize, f64)> {
        (0..self.present.len()).filter_map(move |step| Some((step, self.float(step)?)))
    }

    /// The steps that have a histogram.
    pub(crate) fn histograms(self) -> impl Iterator<Item = (usize, &'a Arc<Histogram>)> {
        let cells = self.histograms.unwrap_or_default().iter().enumerate();
        cells.filter_map(move |(step, cell)| Some((step, cell.as_ref()?)).filter(|_| self.present[step]))
    }
}

impl RowMut<'_> {
    /// Sets the float at `step`.
    pub(crate) fn set_float(&mut self, step: usize, value: f64) {
        if let Some(cells) = self.histograms {
            cells[step] = None;
        }
        self.values[step] = value;
        self.present[step] = true;
    }

    fn set(&mut self, step: usize, value: SampleValue) {
        match value {
            SampleValue::Float(value) => self.set_float(step, value),
            SampleValue::Histogram(histogram) => {
                let steps = self.present.len();
                self.histograms.get_or_insert_with(|| vec![None; steps])[step] = Some(histogram);
                self.present[step] = true;
            }
        }
    }
}

impl Column {
    /// A column of empty cells.
    pub(crate) fn new(steps: usize) -> Self {
        Self { values: vec![0.0; steps], present: vec![false; steps], histograms: None }
    }

    /// Empties all cells.
    pub(crate) fn clear(&mut self) {
        self.present.fill(false);
        self.histograms = None;
    }

    /// Sets the cell at `step`.
    pub(crate) fn set(&mut self, step: usize, value: SampleValue) {
        let Self { values, present, histograms } = self;
        RowMut { values, present, histograms }.set(step, value);
    }

    /// Returns a view that can be copied into a block.
    pub(crate) fn as_row(&self) -> Row<'_> {
        Row { values: &self.values, present: &self.present, histograms: self.histograms.as_deref() }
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
    fn blocks_reserve_and_release_samples() {
        let budget = SampleBudget::new(10, MemoryPool::unlimited());
        let mut block = Block::new(4, &budget);
        for _ in 0..2 {
            block.push(Labels::empty().into()).expect("within the limit").set_float(1, 5.0);
        }
        assert!(matches!(block.push(Labels::empty().into()), Err(EvalError::TooManySamples { limit: 10 })));
        assert_eq!(block.row(1).floats().collect::<Vec<_>>(), [(1, 5.0)]);
        let mut joined = Block::new(4, &budget);
        joined.append(block);
        assert_eq!(joined.row(1).floats().collect::<Vec<_>>(), [(1, 5.0)]);
        let mut next = Block::new(10, &budget);
        assert!(next.push(Labels::empty().into()).is_err());
        drop(joined);
        assert!(next.push(Labels::empty().into()).is_ok());
    }
}
