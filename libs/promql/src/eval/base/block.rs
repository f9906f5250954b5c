//! The intermediate result of an expression: a row for each series. A block charges its rows to the query's budget
//! while it grows, and releases them when it is dropped.

use saturn_model::{Footprint, Labels};
use serde::{Deserialize, Serialize};

use crate::error::EvalError;
use crate::eval::base::budget::{Budget, Reservation};
use crate::eval::base::params::SampleValue;
use crate::eval::base::row::{Row, histogram_cost};

/// A block is charged whenever it has grown by this many bytes, because all threads of a query share its budget.
const UNCHARGED_BYTES_MAX: usize = 64 << 10;

/// The labels of a series, and whether its metric name is to be dropped at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SeriesName {
    #[serde(with = "encoded_labels")]
    pub(crate) labels: Labels,
    /// Set only with delayed name removal.
    pub(crate) drop_name: bool,
}

impl From<Labels> for SeriesName {
    fn from(labels: Labels) -> Self {
        Self { labels, drop_name: false }
    }
}

mod encoded_labels {
    use saturn_model::Labels;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(labels: &Labels, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(labels.as_encoded())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Labels, D::Error> {
        Labels::from_encoded(<&str>::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// One series of a block.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Series {
    pub(crate) name: SeriesName,
    pub(crate) row: Row,
}

impl Series {
    fn footprint(&self) -> Footprint {
        let mut footprint = self.row.footprint();
        footprint.bytes += 2 * size_of::<SeriesName>() + self.name.labels.as_encoded().len();
        footprint
    }
}

/// An instant vector at every step of a grid.
#[derive(Debug)]
pub(crate) struct Block {
    /// Callers may change and remove series. [`Block::settle`] then corrects the charge.
    pub(crate) series: Vec<Series>,
    footprint: Footprint,
    reservation: Reservation,
}

impl Block {
    pub(crate) fn new(budget: &Budget) -> Self {
        Self { series: Vec::new(), footprint: Footprint::default(), reservation: budget.reservation() }
    }

    /// Creates an empty block with the same budget.
    pub(crate) fn empty_like(&self) -> Self {
        Self::new(self.reservation.budget())
    }

    pub(crate) fn footprint(&self) -> Footprint {
        self.footprint
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.series.iter().map(|series| &series.row)
    }

    pub(crate) fn rows_mut(&mut self) -> impl Iterator<Item = &mut Row> {
        self.series.iter_mut().map(|series| &mut series.row)
    }

    /// Releases the charge, and returns the series.
    pub(crate) fn into_series(self) -> Vec<Series> {
        self.series
    }

    /// Adds a series, unless it has no values.
    pub(crate) fn push(&mut self, name: SeriesName, mut row: Row) -> Result<(), EvalError> {
        row.trim();
        if row.steps().is_empty() {
            return Ok(());
        }

        let series = Series { name, row };
        self.grow(series.footprint())?;
        self.series.push(series);
        Ok(())
    }

    /// Adds all series of another block.
    pub(crate) fn append(&mut self, other: Self) -> Result<(), EvalError> {
        let footprint = other.footprint;
        self.series.append(&mut other.into_series());
        self.grow(footprint)
    }

    /// Sets a value of the series at `index`.
    pub(crate) fn set(&mut self, index: usize, step: usize, value: SampleValue) -> Result<(), EvalError> {
        let histogram = match &value {
            SampleValue::Histogram(histogram) => histogram_cost(histogram),
            SampleValue::Float(_) => 0,
        };

        let row = &mut self.series[index].row;
        let before = row.steps().len();
        let samples = usize::from(row.get(step).is_none()) + histogram;
        row.set(step, value);

        let bytes = 16 * (row.steps().len() - before + histogram);
        self.grow(Footprint { samples, bytes })
    }

    fn grow(&mut self, more: Footprint) -> Result<(), EvalError> {
        self.footprint += more;
        if self.footprint.bytes > self.reservation.held().bytes + UNCHARGED_BYTES_MAX {
            self.reservation.resize(self.footprint)?;
        }
        Ok(())
    }

    /// Drops the series without values, and charges exactly what remains.
    pub(crate) fn settle(&mut self) -> Result<(), EvalError> {
        self.rows_mut().for_each(Row::trim);
        self.series.retain(|series| !series.row.steps().is_empty());

        self.footprint = Footprint::default();
        for series in &self.series {
            self.footprint += series.footprint();
        }
        self.reservation.resize(self.footprint)
    }

    /// Replaces each float, and removes all histograms. `map` gets the step and the float.
    pub(crate) fn map_floats(&mut self, mut map: impl FnMut(usize, f64) -> f64) {
        for row in self.rows_mut() {
            row.remove_histograms();
            row.map_floats(&mut map);
        }
    }

    pub(crate) fn sort_by_labels(&mut self) {
        self.series.sort_by(|a, b| a.name.cmp(&b.name));
    }

    /// For each of the grid's steps, whether any series has a value.
    pub(crate) fn presence(&self, steps: usize) -> Vec<bool> {
        let mut present = vec![false; steps];
        for run in self.rows().flat_map(Row::runs) {
            present[run].fill(true);
        }
        present
    }

    /// Repeats this block's single step `steps` times.
    pub(crate) fn repeated(self, steps: usize) -> Result<Self, EvalError> {
        let mut block = self.empty_like();
        block.reservation.budget().check(self.series.len().saturating_mul(steps))?;

        for Series { name, row } in self.into_series() {
            let Some(cell) = row.get(0) else { continue };
            let mut repeated = Row::spanning(0..steps);
            for step in 0..steps {
                repeated.set(step, cell.into());
            }
            block.push(name, repeated)?;
        }
        Ok(block)
    }
}
