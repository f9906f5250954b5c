//! The scans of standing plans, which know most series by their fingerprints and return only a value for each.
//!
//! The pipeline gets each series with a label for its position in the batch, and none of its own.

use std::sync::LazyLock;

use foldhash::HashMap;
use saturn_model::{Fingerprint, Footprint, Labels};

use crate::error::EvalError;
use crate::eval::base::block::Series;
use crate::eval::base::budget::{Budget, Reservation};
use crate::eval::base::counts::SampleCounts;
use crate::eval::base::row::ABSENT;

/// The number of each series that a plan knows.
pub(in crate::eval) type SeriesNumbers = HashMap<Fingerprint, usize>;

/// Maximum number of series in a batch.
pub(super) const POSITIONS: usize = 256;

static POSITION_LABELS: LazyLock<Vec<Labels>> = LazyLock::new(|| {
    let labels = |position: usize| Labels::from_pairs([("i", position.to_string().as_str())]).expect("valid");
    (0..POSITIONS).map(labels).collect()
});

/// A series that the plan does not know yet.
#[derive(Debug)]
pub(in crate::eval) struct NewSeries {
    pub(in crate::eval) fingerprint: Fingerprint,
    pub(in crate::eval) labels: Labels,
    /// It may be absent.
    pub(in crate::eval) value: f64,
}

/// The result of a scan for all its series.
pub(in crate::eval) struct NumberedResult {
    /// The numbers and values of the known series that have one.
    pub(in crate::eval) known: Vec<(usize, f64)>,
    pub(in crate::eval) new: Vec<NewSeries>,
    /// How many series were read.
    pub(in crate::eval) series: usize,
    pub(in crate::eval) counts: SampleCounts,
}

/// A series of the current batch.
#[derive(Debug)]
enum Position {
    Known(usize),
    /// The index among the new series.
    New(usize),
}

/// The values of some series.
#[derive(Debug)]
pub(super) struct NumberedValues {
    pub(super) known: Vec<(usize, f64)>,
    pub(super) new: Vec<NewSeries>,
    batch: Vec<Position>,
    label_bytes: usize,
    reservation: Reservation,
}

impl NumberedValues {
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            known: Vec::new(),
            new: Vec::new(),
            batch: Vec::new(),
            label_bytes: 0,
            reservation: budget.reservation(),
        }
    }

    /// Adds a series to the batch, and returns the labels that the pipeline must get.
    pub(super) fn push(
        &mut self,
        numbers: &SeriesNumbers,
        fingerprint: Fingerprint,
        labels: &Labels,
    ) -> &'static Labels {
        self.batch.push(numbers.get(&fingerprint).copied().map(Position::Known).unwrap_or_else(|| {
            self.label_bytes += labels.as_encoded().len();
            self.new.push(NewSeries { fingerprint, labels: labels.clone(), value: ABSENT });
            Position::New(self.new.len() - 1)
        }));
        &POSITION_LABELS[self.batch.len() - 1]
    }

    /// Ends the batch with the rows that the pipeline has computed.
    pub(super) fn end_batch(&mut self, rows: Vec<Series>) -> Result<(), EvalError> {
        for Series { name, row } in rows {
            let value = row.float(0).filter(|_| !row.has_histograms());
            let value = value
                .ok_or_else(|| EvalError::Execution("a standing plan cannot evaluate histograms".into()))?;
            let position = name.labels.get("i").and_then(|position| position.parse::<usize>().ok());
            match self.batch[position.expect("the pipeline keeps labels")] {
                Position::Known(number) => self.known.push((number, value)),
                Position::New(index) => self.new[index].value = value,
            }
        }
        self.batch.clear();
        self.charge()
    }

    /// Adds the values of other series. Neither has an open batch.
    pub(super) fn merge(&mut self, mut other: Self) -> Result<(), EvalError> {
        self.known.append(&mut other.known);
        self.new.append(&mut other.new);
        self.label_bytes += other.label_bytes;
        drop(other);
        self.charge()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.known[..]) + size_of_val(&self.new[..]) + self.label_bytes
    }

    fn charge(&mut self) -> Result<(), EvalError> {
        self.reservation.resize(Footprint { samples: self.known.len() + self.new.len(), bytes: self.bytes() })
    }
}
