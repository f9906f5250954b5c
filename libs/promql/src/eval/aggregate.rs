//! Evaluates aggregation operators. Those that need only one pass over their series are in `groups`, and those
//! that select series instead of computing values are in `rank`.
//!
//! Source: `aggregation`, `aggregationK` and `aggregationCountValues` in Prometheus's `engine.go`.

pub(super) mod groups;
mod histogram_totals;
pub(super) mod rank;
pub(super) mod totals;

use std::ops::Range;

use foldhash::HashMap;
use saturn_model::{Labels, METRIC_NAME};

use crate::ast::{Aggregate, AggregateOp, Expr, Grouping};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Series, SeriesName};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_growth::charge_labels;
use crate::eval::base::names::{BlockBuilder, encode_some};
use crate::eval::base::numerics::quantile;
use crate::eval::base::params::SampleValue;
use crate::eval::base::row::{Cell, Row, covering};
use crate::eval::engine::Evaluator;
use crate::go_compat::{format_general, format_plain, quote};
use crate::histogram::describe;
use crate::span::Span;
use groups::Groups;

/// `quantile` collects the values of this many steps in one pass over a group.
const QUANTILE_STEPS: usize = 32;

/// The series of a block that are aggregated together.
#[derive(Default)]
struct Members {
    /// Ascending.
    indexes: Vec<usize>,
    /// The steps at which any of them may have a value.
    steps: Range<usize>,
}

impl Evaluator<'_> {
    pub(super) fn aggregate(
        &self,
        aggregate: &Aggregate,
        span: Span,
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let block = self.vector(&aggregate.expr, grid)?;
        match (aggregate.op, &aggregate.param) {
            (AggregateOp::Quantile, Some(param)) => self.quantiles(aggregate, param, block, grid),
            (AggregateOp::CountValues, Some(param)) => self.count_values(aggregate, param, &block, grid),
            (_, Some(param)) => self.select_series(aggregate, span, param, block, grid),
            (op, None) => {
                let mut groups = Groups::new(op, self.budget);
                groups.add(self, block, &aggregate.grouping, aggregate.expr.span)?;
                groups.finish(self, aggregate.expr.span)
            }
        }
    }

    /// Removes the histograms from a block, and adds an info annotation if there were any.
    fn ignore_histograms(&self, op: AggregateOp, span: Span, block: &mut Block) {
        if block.rows().any(Row::has_histograms) {
            self.annotator("", span).ignored_in_aggregation(op.name());
            block.rows_mut().for_each(Row::remove_histograms);
            block.series.retain(|series| !series.row.is_empty());
        }
    }

    fn quantiles(
        &self,
        aggregate: &Aggregate,
        param: &Expr,
        mut block: Block,
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let phis = self.scalar(param, grid)?;
        self.ignore_histograms(aggregate.op, aggregate.expr.span, &mut block);
        self.warn_invalid_quantiles(&phis, param.span);

        let mut result = block.empty_like();
        let mut columns: Vec<Vec<f64>> = vec![Vec::new(); QUANTILE_STEPS];
        for group in members(&block, &aggregate.grouping) {
            let series = group.indexes.iter().map(|index| &block.series[*index]);
            let mut row = Row::spanning(group.steps.clone());
            for first in group.steps.clone().step_by(QUANTILE_STEPS) {
                self.check_cancelled()?;
                for Series { row, .. } in series.clone() {
                    for step in row.steps().start.max(first)..row.steps().end.min(first + QUANTILE_STEPS) {
                        columns[step - first].extend(row.float(step));
                    }
                }

                for (step, values) in (first..).zip(&mut columns).filter(|(_, values)| !values.is_empty()) {
                    row.set_float(step, quantile(phis[step], values));
                    values.clear();
                }
            }

            let labels = group_labels(&block.series[group.indexes[0]].name.labels, &aggregate.grouping);
            let drop_name = series.clone().any(|series| series.name.drop_name);
            result.push(SeriesName { labels, drop_name }, row)?;
        }
        Ok(result)
    }

    /// Adds a warning for each value in `phis` that is outside `0..=1`.
    pub(super) fn warn_invalid_quantiles(&self, phis: &[f64], span: Span) {
        let mut warned: Option<u64> = None;
        for phi in phis.iter().filter(|phi| !(0.0..=1.0).contains(*phi)) {
            if warned.replace(phi.to_bits()) != Some(phi.to_bits()) {
                let text = format!("quantile value should be between 0 and 1, got {}", format_general(*phi));
                self.annotations().warn(span, &text);
            }
        }
    }

    fn count_values(
        &self,
        aggregate: &Aggregate,
        param: &Expr,
        block: &Block,
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let bytes = self.string(param, grid)?;
        let label = match std::str::from_utf8(&bytes) {
            Ok(label) if !label.is_empty() => label,
            _ => return Err(EvalError::Execution(format!("invalid label name {}", quote(&bytes)))),
        };
        let drop_name = block.series.iter().any(|series| series.name.drop_name);
        let charge = |labels: &Labels| charge_labels(&Labels::empty(), labels.as_encoded().len());

        let mut builder = BlockBuilder::new(block.empty_like());
        for Series { name, row } in &block.series {
            self.check_cancelled()?;
            let mut group = group_labels(&name.labels, &aggregate.grouping).to_builder();
            let mut previous = None;
            let mut index = 0;
            for (step, cell) in row.cells() {
                // The counted values, such as versions, seldom change.
                let bits = row.float(step).map(f64::to_bits);
                if bits.is_none() || bits != previous {
                    let text = match cell {
                        Cell::Float(value) => format_plain(value),
                        Cell::Histogram(histogram) => describe(histogram),
                    };
                    let labels = group.set(label, &text).build();
                    index = builder.index_of(SeriesName { labels, drop_name }, charge)?;
                    previous = bits;
                }

                let count = builder.block.series[index].row.float(step).unwrap_or(0.0);
                builder.block.set(index, step, SampleValue::Float(count + 1.0))?;
            }
        }
        Ok(builder.block)
    }
}

/// The labels of the group that a series belongs to.
pub(super) fn group_labels(labels: &Labels, grouping: &Grouping) -> Labels {
    labels.filter(|name| retains_label(grouping, name))
}

/// Whether the grouping retains the label `name`.
pub(super) fn retains_label(grouping: &Grouping, name: &str) -> bool {
    match grouping {
        Grouping::By(kept) => kept.iter().any(|label| label == name),
        Grouping::Without(removed) => name != METRIC_NAME && !removed.iter().any(|label| label == name),
    }
}

/// Groups the series, in order of first appearance.
fn members(block: &Block, grouping: &Grouping) -> Vec<Members> {
    let mut groups: Vec<Members> = Vec::new();
    let mut positions: HashMap<Box<str>, usize> = HashMap::default();
    let mut key = String::new();
    for (index, Series { name, row }) in block.series.iter().enumerate() {
        encode_some(&name.labels, |name| retains_label(grouping, name), &mut key);
        let position = *positions.entry(key.as_str().into()).or_insert(groups.len());
        if position == groups.len() {
            groups.push(Members::default());
        }

        let group = &mut groups[position];
        group.indexes.push(index);
        group.steps = covering(group.steps.clone(), row.steps());
    }
    groups
}
