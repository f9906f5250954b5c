//! Partial aggregates: the groups of an aggregation over a subset of its series.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use saturn_model::{Labels, METRIC_NAME, append_label_pair};
use serde::{Deserialize, Serialize};

use super::{PushdownUnsupported, SelectorAggregate};
use crate::ast::{AggregateOp, Grouping};
use crate::eval::aggregate::retains_label;
use crate::eval::base::accumulators::{Accumulator, Count, Maximum, Mergeable, Minimum};
use crate::eval::base::block::RowMut;
use crate::eval::base::counts::StepCounts;
use crate::eval::base::names::is_metadata;
use crate::eval::base::numerics::{KahanSum, Mean};

/// Maximum number of cells (groups times steps), which take up to 160 MB.
const CELLS_MAX: usize = 4 << 20;

/// A partial aggregate: one accumulator for each group and step.
#[derive(Clone, Debug)]
pub struct PartialAggregate {
    steps: usize,
    groups: Vec<Group>,
    by_labels: HashMap<Box<str>, usize>,
    /// The accumulators of a new group.
    empty: Cells,
    pub(super) counts: StepCounts,
    /// Scratch buffer for the encoded labels of the group being looked up.
    scratch: String,
}

#[derive(Clone, Debug)]
struct Group {
    labels: Labels,
    /// The smallest label set among the members, which determines the order of the groups.
    first: Labels,
    /// One accumulator per step. Each group has its own, so that a new group copies no others.
    cells: Cells,
    /// Whether each cell has received a value.
    seen: Vec<bool>,
}

/// The wire format of a partial aggregate.
#[derive(Serialize, Deserialize)]
struct WireFormat<'a> {
    /// The labels of each group and of its first member.
    groups: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    /// The accumulators, by group and then by step.
    cells: Cells,
    seen: Vec<bool>,
    counts: Cow<'a, StepCounts>,
}

/// Accumulators of one kind.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Cells {
    Sum(Vec<KahanSum>),
    Avg(Vec<Mean>),
    Count(Vec<Count>),
    Min(Vec<Minimum>),
    Max(Vec<Maximum>),
}

impl PartialAggregate {
    /// Creates an empty partial aggregate.
    pub(super) fn new(op: AggregateOp, steps: usize) -> Self {
        let empty = match op {
            AggregateOp::Avg => Cells::Avg(vec![Mean::default(); steps]),
            AggregateOp::Count => Cells::Count(vec![Count::default(); steps]),
            AggregateOp::Min => Cells::Min(vec![Minimum::default(); steps]),
            AggregateOp::Max => Cells::Max(vec![Maximum::default(); steps]),
            _ => Cells::Sum(vec![KahanSum::default(); steps]),
        };
        let (by_labels, counts) = (HashMap::new(), StepCounts::new(steps));
        Self { steps, groups: Vec::new(), by_labels, empty, counts, scratch: String::new() }
    }

    /// Returns the group of a series that has a value, creating the group if needed.
    pub(super) fn group_of(
        &mut self,
        labels: &Labels,
        grouping: &Grouping,
        drops_names: bool,
    ) -> Result<usize, PushdownUnsupported> {
        self.scratch.clear();
        for (name, value) in labels.iter() {
            let is_dropped = drops_names && is_metadata(name);
            // Series that differ only in type or unit would become duplicates, which is an error.
            if is_dropped && name != METRIC_NAME {
                return Err(PushdownUnsupported);
            }
            if !is_dropped && retains_label(grouping, name) {
                append_label_pair(&mut self.scratch, name, value);
            }
        }
        let group = self.group_named(labels)?;
        let first = &mut self.groups[group].first;
        if *labels < *first {
            first.clone_from(labels);
        }
        Ok(group)
    }

    /// Returns the group whose labels are in `scratch`. A new group gets `first` as its first member.
    fn group_named(&mut self, first: &Labels) -> Result<usize, PushdownUnsupported> {
        if let Some(known) = self.by_labels.get(self.scratch.as_str()) {
            return Ok(*known);
        }
        let labels = Labels::from_encoded(&self.scratch).expect("a part of a label set is a label set");
        let (cells, seen) = (self.empty.clone(), vec![false; self.steps]);
        self.push(Group { labels, first: first.clone(), cells, seen })
    }

    /// Adds a group with new labels, and returns its index.
    fn push(&mut self, group: Group) -> Result<usize, PushdownUnsupported> {
        let at = self.groups.len();
        if (at + 1).saturating_mul(self.steps) > CELLS_MAX {
            return Err(PushdownUnsupported);
        }
        self.by_labels.insert(group.labels.as_encoded().into(), at);
        self.groups.push(group);
        Ok(at)
    }

    /// Adds a member's values at the given steps, which must ascend.
    pub(super) fn add_row(&mut self, group: usize, steps: &[u32], values: &[f64]) {
        let Group { cells, seen, .. } = &mut self.groups[group];
        match consecutive(steps) {
            Some(steps) => seen[steps].fill(true),
            None => steps.iter().for_each(|step| seen[*step as usize] = true),
        }
        match cells {
            Cells::Sum(all) => add_all(all, steps, values),
            Cells::Avg(all) => add_all(all, steps, values),
            Cells::Count(all) => add_all(all, steps, values),
            Cells::Min(all) => add_all(all, steps, values),
            Cells::Max(all) => add_all(all, steps, values),
        }
    }

    /// Merges a partial aggregate of the same aggregation over different series.
    ///
    /// # Errors
    /// [`PushdownUnsupported`] if there are too many groups.
    ///
    /// # Panics
    /// If `other` belongs to a different aggregation.
    pub fn merge(&mut self, other: Self) -> Result<(), PushdownUnsupported> {
        assert_eq!(self.steps, other.steps, "parts of one aggregation have the same steps");
        for group in other.groups {
            let Some(into) = self.by_labels.get(group.labels.as_encoded()) else {
                self.push(group)?;
                continue;
            };
            let own = &mut self.groups[*into];
            if group.first < own.first {
                own.first.clone_from(&group.first);
            }
            own.seen.iter_mut().zip(&group.seen).for_each(|(seen, other)| *seen |= other);
            match (&mut own.cells, &group.cells) {
                (Cells::Sum(all), Cells::Sum(more)) => merge_all(all, more),
                (Cells::Avg(all), Cells::Avg(more)) => merge_all(all, more),
                (Cells::Count(all), Cells::Count(more)) => merge_all(all, more),
                (Cells::Min(all), Cells::Min(more)) => merge_all(all, more),
                (Cells::Max(all), Cells::Max(more)) => merge_all(all, more),
                _ => panic!("parts of one aggregation compute the same"),
            }
        }
        self.counts.add(&other.counts);
        Ok(())
    }

    /// Serializes the partial aggregate, for the node that merges it.
    pub fn to_bytes(&self) -> Vec<u8> {
        let texts = |group| {
            let Group { labels, first, .. }: &Group = group;
            (Cow::Borrowed(labels.as_encoded()), Cow::Borrowed(first.as_encoded()))
        };
        let mut cells = self.empty.part(0..0);
        self.groups.iter().for_each(|group| cells.extend(&group.cells));
        let wire = WireFormat {
            groups: self.groups.iter().map(texts).collect(),
            cells,
            seen: self.groups.iter().flat_map(|group| &group.seen).copied().collect(),
            counts: Cow::Borrowed(&self.counts),
        };
        postcard::to_allocvec(&wire).expect("plain data can be written")
    }

    /// Deserializes a partial aggregate from another node. Returns `None` if the bytes are invalid or do not
    /// match `aggregate`.
    pub fn from_bytes(bytes: &[u8], aggregate: &SelectorAggregate) -> Option<Self> {
        let WireFormat { groups, cells, seen, counts } = postcard::from_bytes(bytes).ok()?;
        let mut all = Self::new(aggregate.op, aggregate.grid.count);
        for (labels, first) in groups {
            all.scratch.clear();
            all.scratch.push_str(&labels);
            Labels::from_encoded(&labels).ok()?;
            all.group_named(&Labels::from_encoded(&first).ok()?).ok()?;
        }
        let (steps, count) = (all.steps, all.groups.len() * all.steps);
        if std::mem::discriminant(&cells) != std::mem::discriminant(&all.empty)
            || (cells.len(), seen.len(), counts.steps()) != (count, count, steps)
        {
            return None;
        }
        for (at, group) in all.groups.iter_mut().enumerate() {
            let own = at * steps..(at + 1) * steps;
            (group.cells, group.seen) = (cells.part(own.clone()), seen[own].to_vec());
        }
        Some(Self { counts: counts.into_owned(), ..all })
    }

    /// The number of groups.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether no series had a value.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The groups ordered by their first members, which is the evaluator's order.
    pub(super) fn in_order(&self) -> Vec<(&Labels, usize)> {
        let mut order: Vec<usize> = (0..self.groups.len()).collect();
        order.sort_by(|a, b| self.groups[*a].first.cmp(&self.groups[*b].first));
        order.into_iter().map(|at| (&self.groups[at].labels, at)).collect()
    }

    /// Writes the final values of a group to `row`.
    pub(super) fn write(&self, group: usize, row: &mut RowMut<'_>) {
        row.present.copy_from_slice(&self.groups[group].seen);
        match &self.groups[group].cells {
            Cells::Sum(all) => finish_all(all, row),
            Cells::Avg(all) => finish_all(all, row),
            Cells::Count(all) => finish_all(all, row),
            Cells::Min(all) => finish_all(all, row),
            Cells::Max(all) => finish_all(all, row),
        }
    }
}

impl Cells {
    fn part(&self, range: Range<usize>) -> Self {
        match self {
            Self::Sum(all) => Self::Sum(all[range].to_vec()),
            Self::Avg(all) => Self::Avg(all[range].to_vec()),
            Self::Count(all) => Self::Count(all[range].to_vec()),
            Self::Min(all) => Self::Min(all[range].to_vec()),
            Self::Max(all) => Self::Max(all[range].to_vec()),
        }
    }

    fn extend(&mut self, other: &Self) {
        match (self, other) {
            (Self::Sum(all), Self::Sum(more)) => all.extend(more),
            (Self::Avg(all), Self::Avg(more)) => all.extend(more),
            (Self::Count(all), Self::Count(more)) => all.extend(more),
            (Self::Min(all), Self::Min(more)) => all.extend(more),
            (Self::Max(all), Self::Max(more)) => all.extend(more),
            _ => panic!("the groups of one aggregation compute the same"),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Sum(all) => all.len(),
            Self::Avg(all) => all.len(),
            Self::Count(all) => all.len(),
            Self::Min(all) => all.len(),
            Self::Max(all) => all.len(),
        }
    }
}

/// Ascending steps as a range, if they have no gap. That is the usual case, and it allows vector instructions.
fn consecutive(steps: &[u32]) -> Option<Range<usize>> {
    let range = *steps.first()? as usize..*steps.last()? as usize + 1;
    (range.len() == steps.len()).then_some(range)
}

fn add_all<A: Accumulator>(cells: &mut [A], steps: &[u32], values: &[f64]) {
    match consecutive(steps) {
        Some(steps) => cells[steps].iter_mut().zip(values).for_each(|(cell, value)| cell.add(*value)),
        None => steps.iter().zip(values).for_each(|(step, value)| cells[*step as usize].add(*value)),
    }
}

fn merge_all<A: Mergeable>(cells: &mut [A], others: &[A]) {
    cells.iter_mut().zip(others).for_each(|(cell, other)| cell.merge(*other));
}

fn finish_all<A: Accumulator>(cells: &[A], row: &mut RowMut<'_>) {
    for ((cell, value), present) in cells.iter().zip(row.values.iter_mut()).zip(row.present.iter()) {
        if *present {
            *value = cell.finish();
        }
    }
}
