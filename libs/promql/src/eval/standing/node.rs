//! A node of a standing plan: one operation, its numbered series, and their last values.

use std::sync::Arc;

use foldhash::HashMap;
use foldhash::fast::RandomState;
use indexmap::IndexSet;
use saturn_model::{Fingerprint, Labels, Matcher, TimestampMs};

use crate::ast::{AggregateOp, Binary, Call, Expr, Grouping, VectorMatching};
use crate::error::EvalError;
use crate::eval::base::budget::Budget;
use crate::eval::base::names::without_metadata;
use crate::eval::base::params::{EvalParams, SelectorRequest};
use crate::eval::base::row::{ABSENT, is_absent};
use crate::eval::binary::floats::OtherOperand;
use crate::eval::plan::tree::QueryTree;
use crate::eval::plan::{Optimizations, PlannedScan, plan, restrict};
use crate::eval::scan::Scan;
use crate::eval::scan::numbered::{NumberedResult, SeriesNumbers};

/// Stands for a number that has not been needed yet.
pub(super) const UNKNOWN: usize = usize::MAX;
/// A selector may know this many ended series besides one for each that it reads.
const ENDED_SERIES_MAX: usize = 256;
/// Approximate size of an entry of a hash table, besides its text.
const ENTRY_BYTES: usize = 64;

/// The queries of one round share values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) time: TimestampMs,
}

#[derive(Debug)]
pub(super) enum Operation {
    Read(Read),
    DropName,
    /// `label_replace` or `label_join`.
    WriteLabel(Call),
    WithScalar(Box<Binary>, f64, OtherOperand),
    Aggregate(AggregateOp, Grouping),
    /// `topk` or `bottomk` of this many series.
    Rank(AggregateOp, Grouping, usize),
    /// Keeps the series of the first input that have a partner in the second, or with `false` those that have none.
    Filter(VectorMatching, bool),
    /// The series of both inputs.
    Union,
    /// The inputs are the "many" side and the "one" side.
    Join(Box<Binary>),
}

/// A selector, or a function of a range selector.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) expr: Arc<Expr>,
    /// Those that joins have copied to the selector.
    pub(super) matchers: Vec<Matcher>,
    pub(super) keeps_name: bool,
    pub(super) numbers: Arc<SeriesNumbers>,
}

/// Numbers label sets in the order of their first use.
#[derive(Default)]
pub(super) struct LabelTable {
    all: IndexSet<Labels, RandomState>,
    bytes: usize,
}

impl LabelTable {
    pub(super) fn number(&mut self, labels: Labels) -> usize {
        let bytes = ENTRY_BYTES + labels.as_encoded().len();
        let (number, is_new) = self.all.insert_full(labels);
        self.bytes += if is_new { bytes } else { 0 };
        number
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }
}

/// The result of a node. A series that is not in it now has an absent value.
#[derive(Clone, Copy)]
pub(super) struct Operand<'a> {
    pub(super) labels: &'a IndexSet<Labels, RandomState>,
    pub(super) values: &'a [f64],
}

impl<'a> Operand<'a> {
    pub(super) fn of(nodes: &'a [Node], index: usize) -> Self {
        let node = &nodes[index];
        Self { labels: &nodes[node.labels_of.unwrap_or(index)].table.all, values: &node.values }
    }

    /// The numbers and values of the series that have one.
    pub(super) fn present(self) -> impl Iterator<Item = (usize, f64)> + use<'a> {
        self.values.iter().copied().enumerate().filter(|(_, value)| !is_absent(*value))
    }
}

pub(super) struct Node {
    pub(super) operation: Operation,
    pub(super) inputs: Vec<usize>,
    /// The node that numbers the series of this one, if the operation keeps them.
    labels_of: Option<usize>,
    /// The series of the result. If the operation keeps those of its input, their groups or signatures instead.
    pub(super) table: LabelTable,
    /// The signatures of a join.
    pub(super) signatures: LabelTable,
    /// For each input, the number in a table that each of its series leads to.
    pub(super) targets: [Vec<usize>; 2],
    /// For each series on the "many" side of a join, its last partner and the series of their result.
    pub(super) pairs: Vec<(usize, usize)>,
    pub(super) values: Vec<f64>,
    /// The round of the values.
    pub(super) round: Option<Round>,
}

/// The error of a plan that meets something that only the ordinary evaluator handles.
pub(super) fn unusual(what: &str) -> EvalError {
    EvalError::Execution(format!("a standing plan cannot evaluate {what}"))
}

/// Sets the value of a series, which must not have one yet.
pub(super) fn place(values: &mut [f64], number: usize, value: f64) -> Result<(), EvalError> {
    let earlier = std::mem::replace(&mut values[number], value);
    if is_absent(earlier) { Ok(()) } else { Err(unusual("series with equal labels")) }
}

impl Node {
    pub(super) fn new(operation: Operation, inputs: &[usize], nodes: &[Self]) -> Self {
        let keeps_series =
            matches!(operation, Operation::WithScalar(..) | Operation::Rank(..) | Operation::Filter(..));
        Self {
            operation,
            inputs: inputs.to_vec(),
            labels_of: keeps_series.then(|| nodes[inputs[0]].labels_of.unwrap_or(inputs[0])),
            table: LabelTable::default(),
            signatures: LabelTable::default(),
            targets: Default::default(),
            pairs: Vec::new(),
            values: Vec::new(),
            round: None,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let numbers = if let Operation::Read(read) = &self.operation { read.numbers.len() } else { 0 };
        let words = self.targets[0].capacity()
            + self.targets[1].capacity()
            + 2 * self.pairs.capacity()
            + self.values.len();
        self.table.bytes + self.signatures.bytes + numbers * ENTRY_BYTES + words * size_of::<usize>()
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self.operation, Operation::Read(_))
    }

    /// See [`StandingPlans::may_read`](super::StandingPlans::may_read).
    pub(super) fn may_read(&self, is_wanted: &dyn Fn(Fingerprint) -> bool, new: &[&Labels]) -> bool {
        let Operation::Read(read) = &self.operation else { return false };
        let matchers = Vec::from_iter(read.expr.selectors().into_iter().flatten());
        let is_selected = |labels: &&Labels| {
            matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
        };
        read.numbers.keys().copied().any(is_wanted) || new.iter().any(is_selected)
    }

    /// The scan that gives the values of a read.
    pub(super) fn scan(&self, params: &EvalParams, budget: &Budget) -> Option<(SelectorRequest, Arc<Scan>)> {
        let Operation::Read(read) = &self.operation else { return None };
        let tree = Arc::new(QueryTree::new(Arc::clone(&read.expr), params));
        let planned = plan(&tree, params, Optimizations::Safe).into_iter().flatten().next();
        let PlannedScan { mut request, mut pipelines } =
            planned.expect("it has one selector with a fixed range");
        restrict(&mut request, &Vec::from_iter(&read.matchers));

        // The pipeline does not see the labels of the series.
        pipelines[0].has_one_metric = true;
        pipelines[0].drops_names = false;
        let scan = Scan {
            tree,
            params: params.clone(),
            budget: budget.clone(),
            pipelines,
            held: HashMap::default(),
            numbers: Some(Arc::clone(&read.numbers)),
        };
        Some((request, Arc::new(scan)))
    }

    /// Takes the result of that scan. Returns whether most of the known series have ended.
    pub(super) fn accept(&mut self, result: NumberedResult) -> Result<bool, EvalError> {
        let Operation::Read(read) = &mut self.operation else { unreachable!("only a read has a scan") };
        let NumberedResult { mut known, new, series, .. } = result;
        for new in new {
            let number =
                self.table.number(if read.keeps_name { new.labels } else { without_metadata(&new.labels) });
            Arc::make_mut(&mut read.numbers).insert(new.fingerprint, number);
            known.extend((!is_absent(new.value)).then_some((number, new.value)));
        }

        self.values = vec![ABSENT; self.table.len()];
        known.into_iter().try_for_each(|(number, value)| place(&mut self.values, number, value))?;
        Ok(read.numbers.len() > 2 * series + ENDED_SERIES_MAX)
    }
}
