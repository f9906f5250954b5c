//! The accumulators of one group: one for each step from its first float to its last.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::ast::AggregateOp;
use crate::eval::base::accumulators::{Accumulator, Count, Deviation, Maximum, Minimum, Presence, Variance};
use crate::eval::base::numerics::{KahanSum, Mean};
use crate::eval::base::row::{ABSENT, Row, covering, widen};
use crate::eval::base::vectors::vectorized;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Column<A> {
    first: usize,
    cells: Vec<A>,
    /// Whether each cell has received a value.
    is_used: Vec<bool>,
}

impl<A: Accumulator> Column<A> {
    /// Makes room for `steps`, and returns the indexes of their cells.
    fn cover(&mut self, steps: Range<usize>) -> Range<usize> {
        let old = self.first..self.first + self.cells.len();
        let new = covering(old.clone(), steps.clone());
        if new != old {
            widen(&mut self.cells, &old, &new, A::default());
            widen(&mut self.is_used, &old, &new, false);
            self.first = new.start;
        }
        steps.start - self.first..steps.end - self.first
    }

    fn add(&mut self, row: &Row) {
        for run in row.runs() {
            let cells = self.cover(run.clone());
            self.is_used[cells.clone()].fill(true);
            let pairs = self.cells[cells].iter_mut().zip(row.values_at(run));
            vectorized!(pairs.for_each(|(cell, value)| cell.add(*value)));
        }
    }

    fn merge(&mut self, other: Self) {
        if other.cells.is_empty() {
            return;
        }

        let cells = self.cover(other.first..other.first + other.cells.len());
        for (at, (cell, is_used)) in cells.zip(other.cells.into_iter().zip(other.is_used)) {
            self.cells[at].merge(cell);
            self.is_used[at] |= is_used;
        }
    }

    fn finish(&self) -> Row {
        let cells = self.cells.iter().zip(&self.is_used);
        let values = cells.map(|(cell, is_used)| if *is_used { cell.finish() } else { ABSENT });
        Row::of_floats(self.first, values.collect())
    }

    fn step_bytes(&self) -> usize {
        size_of::<A>() + 1
    }
}

fn of_groups<A: Accumulator>(groups: usize, members: impl Iterator<Item = (usize, f64)>) -> Vec<f64> {
    let mut cells: Vec<Option<A>> = vec![None; groups];
    members.for_each(|(group, value)| cells[group].get_or_insert_default().add(value));
    cells.into_iter().map(|cell| cell.map_or(ABSENT, A::finish)).collect()
}

/// Defines [`Totals`] with a variant for each operator and its accumulator.
macro_rules! totals {
    ($($op:ident($accumulator:ty)),*) => {
        #[derive(Debug, Serialize, Deserialize)]
        pub(crate) enum Totals {
            $($op(Column<$accumulator>)),*
        }

        impl Totals {
            /// Creates the empty totals of an operator without a parameter.
            pub(super) fn new(op: AggregateOp) -> Self {
                match op {
                    $(AggregateOp::$op => Self::$op(Column::default()),)*
                    _ => unreachable!("{} has a parameter", op.name()),
                }
            }

            /// Aggregates one step of several groups. Each of `members` is a group and a value.
            pub(crate) fn of_groups(
                op: AggregateOp,
                groups: usize,
                members: impl Iterator<Item = (usize, f64)>,
            ) -> Vec<f64> {
                match op {
                    $(AggregateOp::$op => of_groups::<$accumulator>(groups, members),)*
                    _ => unreachable!("{} has a parameter", op.name()),
                }
            }

            /// Whether these are totals of `op` within `steps` steps. Those from another node may not be.
            pub(super) fn is_valid(&self, op: AggregateOp, steps: usize) -> bool {
                match self {
                    $(Self::$op(Column { first, cells, is_used }) => {
                        op == AggregateOp::$op
                            && cells.len() == is_used.len()
                            && first.saturating_add(cells.len()) <= steps
                    })*
                }
            }

            /// The number of steps that have an accumulator.
            pub(super) fn len(&self) -> usize {
                match self { $(Self::$op(column) => column.cells.len()),* }
            }

            pub(super) fn step_bytes(&self) -> usize {
                match self { $(Self::$op(column) => column.step_bytes()),* }
            }

            /// Makes room for these steps, of which there is at least one.
            pub(super) fn cover(&mut self, steps: Range<usize>) {
                match self { $(Self::$op(column) => column.cover(steps)),* };
            }

            pub(super) fn add(&mut self, row: &Row) {
                match self { $(Self::$op(column) => column.add(row)),* }
            }

            /// Adds the totals of other series.
            pub(super) fn merge(&mut self, other: Self) {
                match (self, other) {
                    $((Self::$op(column), Self::$op(other)) => column.merge(other),)*
                    _ => unreachable!("the parts of an aggregation have the same operator"),
                }
            }

            pub(super) fn finish(&self) -> Row {
                match self { $(Self::$op(column) => column.finish()),* }
            }
        }
    };
}

totals!(
    Sum(KahanSum),
    Avg(Mean),
    Count(Count),
    Group(Presence),
    Min(Minimum),
    Max(Maximum),
    Stdvar(Variance),
    Stddev(Deviation)
);
