//! Evaluates aggregation operators. Groups are determined once per query, and each series is then added to
//! its group at every step.
//!
//! Source: `aggregation`, `aggregationK` and `aggregationCountValues` in Prometheus's `engine.go`. The
//! operators that select series instead of computing values (`topk`, `limitk`, ...) are in `rank`.

pub(super) mod rank;

use std::collections::HashMap;
use std::sync::Arc;

use saturn_model::{Histogram, Labels, METRIC_NAME};

use crate::ast::{Aggregate, AggregateOp, Expr, Grouping};
use crate::error::EvalError;
use crate::eval::base::accumulators::{Accumulator, Count, Deviation, Maximum, Minimum, Presence, Variance};
use crate::eval::base::annotator::Annotator;
use crate::eval::base::block::{Block, Cell, RowMut, SeriesName};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_growth::charge_labels;
use crate::eval::base::names::BlockBuilder;
use crate::eval::base::numerics::{KahanSum, Mean, mean, quantile};
use crate::eval::base::params::SampleValue;
use crate::eval::base::window::metric_name;
use crate::eval::engine::Evaluator;
use crate::eval::functions::histogram_mean::{HintTracker, HistogramMean};
use crate::eval::functions::over_time::sum;
use crate::go_compat::{format_general, format_plain, quote};
use crate::histogram::{HistogramSum, IncompatibleSchemas, describe};
use crate::span::Span;

/// Series that are aggregated together.
pub(super) struct Group {
    pub(super) name: SeriesName,
    /// Indexes of the series, ascending.
    pub(super) members: Vec<usize>,
}

impl Evaluator<'_> {
    pub(super) fn aggregate(
        &self,
        aggregate: &Aggregate,
        span: Span,
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        if let Some(done) = self.aggregate_at_source(aggregate, grid)? {
            return Ok(done);
        }
        let block = self.vector(&aggregate.expr, grid)?;
        match (aggregate.op, &aggregate.param) {
            (AggregateOp::Quantile, Some(param)) => self.quantiles(aggregate, param, block, grid),
            (AggregateOp::CountValues, Some(param)) => self.count_values(aggregate, param, &block, grid),
            (
                AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk | AggregateOp::LimitRatio,
                Some(param),
            ) => self.select_series(aggregate, span, param, block, grid),
            _ => self.fold(aggregate, block),
        }
    }

    /// Evaluates the aggregations that need only one pass over the values.
    fn fold(&self, aggregate: &Aggregate, mut block: Block) -> Result<Block, EvalError> {
        match aggregate.op {
            AggregateOp::Sum | AggregateOp::Avg => {
                if block.rows().any(|(_, row)| row.has_histograms()) {
                    return self.fold_with_histograms(aggregate, &block);
                }
            }
            AggregateOp::Count | AggregateOp::Group => {}
            // These operators ignore histograms, so a group with only histograms has no result.
            _ => self.ignore_histograms(aggregate.op, aggregate.expr.span, &mut block),
        }
        let mut result = block.empty_like();
        for group in groups(&block, &aggregate.grouping) {
            self.check_cancelled()?;
            let mut row = result.push(group.name)?;
            let rows = group.members.iter().map(|member| block.row(*member));
            match aggregate.op {
                AggregateOp::Sum => fold_rows::<KahanSum>(rows, &mut row),
                AggregateOp::Avg => fold_rows::<Mean>(rows, &mut row),
                AggregateOp::Count => fold_rows::<Count>(rows, &mut row),
                AggregateOp::Group => fold_rows::<Presence>(rows, &mut row),
                AggregateOp::Min => fold_rows::<Minimum>(rows, &mut row),
                AggregateOp::Max => fold_rows::<Maximum>(rows, &mut row),
                AggregateOp::Stdvar => fold_rows::<Variance>(rows, &mut row),
                AggregateOp::Stddev => fold_rows::<Deviation>(rows, &mut row),
                _ => return Err(EvalError::Invalid(format!("{} needs a parameter", aggregate.op.name()))),
            }
        }
        Ok(result)
    }

    /// Evaluates `sum` and `avg` for input that contains histograms, one step of one group at a time.
    fn fold_with_histograms(&self, aggregate: &Aggregate, block: &Block) -> Result<Block, EvalError> {
        let mut result = block.empty_like();
        let annotator = Annotator { evaluator: self, metric: "", span: aggregate.expr.span };
        for group in groups(block, &aggregate.grouping) {
            result.push(group.name)?;
            let row = result.len() - 1;
            for step in 0..block.steps() {
                self.check_cancelled()?;
                let cells =
                    group.members.iter().filter_map(|member| Some((*member, block.row(*member).get(step)?)));
                let (floats, histograms) = split(cells);
                let value = match (floats.is_empty(), histograms.is_empty()) {
                    (true, true) => None,
                    (false, true) if aggregate.op == AggregateOp::Sum => {
                        Some(SampleValue::Float(sum(&floats)))
                    }
                    (false, true) => Some(SampleValue::Float(mean(&floats))),
                    (true, false) => {
                        let members = histograms.iter().map(|(_, histogram)| *histogram);
                        match fold_histograms(aggregate.op, members, &annotator) {
                            Ok(result) => Some(SampleValue::Histogram(Arc::new(result))),
                            Err(IncompatibleSchemas) => {
                                // The warning names the metric of the first series with a different bucket
                                // type.
                                let first = histograms[0].1.uses_custom_buckets();
                                let mismatched = histograms
                                    .iter()
                                    .find(|(_, histogram)| histogram.uses_custom_buckets() != first)
                                    .map_or("", |(member, _)| metric_name(&block.names[*member]));
                                Annotator { metric: mismatched, ..annotator }.mixed_schemas();
                                None
                            }
                        }
                    }
                    (false, false) => {
                        annotator.mixed_aggregation();
                        None
                    }
                };
                if let Some(value) = value {
                    result.set(row, step, value)?;
                }
            }
        }
        Ok(result)
    }

    /// Removes the histograms from a block, and adds an info annotation if there were any.
    pub(super) fn ignore_histograms(&self, op: AggregateOp, span: Span, block: &mut Block) {
        if block.rows().any(|(_, row)| row.has_histograms()) {
            Annotator { evaluator: self, metric: "", span }.ignored_in_aggregation(op.name());
            block.remove_histograms();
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
        let mut result = block.empty_like();
        self.warn_invalid_quantiles(&phis, param.span);
        let mut values = Vec::new();
        for group in groups(&block, &aggregate.grouping) {
            let mut row = result.push(group.name)?;
            for (step, phi) in phis.iter().enumerate() {
                self.check_cancelled()?;
                values.clear();
                values.extend(group.members.iter().filter_map(|member| block.row(*member).float(step)));
                if !values.is_empty() {
                    row.set_float(step, quantile(*phi, &mut values));
                }
            }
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
        let mut builder = BlockBuilder::new(block.empty_like());
        let drop_name = block.names.iter().any(|name| name.drop_name);
        for (name, row) in block.rows() {
            self.check_cancelled()?;
            let group = group_labels(&name.labels, &aggregate.grouping);
            for (step, cell) in row.cells() {
                let text = match cell {
                    Cell::Float(value) => format_plain(value),
                    Cell::Histogram(histogram) => describe(histogram),
                };
                let labels = group.to_builder().set(label, &text).build();
                let (bytes, known) = (labels.as_encoded().len(), builder.block.len());
                let at = builder.row(labels, drop_name)?;
                if at == known {
                    charge_labels(&Labels::empty(), bytes)?;
                }
                let mut counts = builder.block.row_mut(at);
                let count = if counts.present[step] { counts.values[step] } else { 0.0 };
                counts.set_float(step, count + 1.0);
            }
        }
        Ok(builder.block)
    }
}

/// Separates cells into floats and histograms. Each histogram is paired with the index of its series.
fn split<'a>(cells: impl Iterator<Item = (usize, Cell<'a>)>) -> (Vec<f64>, Vec<(usize, &'a Histogram)>) {
    let (mut floats, mut histograms) = (Vec::new(), Vec::new());
    for (member, cell) in cells {
        match cell {
            Cell::Float(value) => floats.push(value),
            Cell::Histogram(histogram) => histograms.push((member, &**histogram)),
        }
    }
    (floats, histograms)
}

/// Computes the sum or mean of one or more histograms.
fn fold_histograms<'a>(
    op: AggregateOp,
    histograms: impl Iterator<Item = &'a Histogram>,
    annotator: &Annotator<'_>,
) -> Result<Histogram, IncompatibleSchemas> {
    let mut seen = HintTracker::default();
    let mut total: Option<HistogramMean> = None;
    let mut sum: Option<HistogramSum> = None;
    for histogram in histograms {
        seen.observe(histogram);
        match (op, &mut total, &mut sum) {
            (AggregateOp::Avg, Some(mean), _) => seen.record_addition(mean.add(histogram)?),
            (AggregateOp::Avg, None, _) => total = Some(HistogramMean::new(histogram)),
            (_, _, Some(sum)) => seen.record_addition(sum.add(histogram)?),
            (_, _, None) => sum = Some(histogram.into()),
        }
    }
    seen.annotate(annotator);
    let result = total.map(HistogramMean::finish).or(sum.map(HistogramSum::finish));
    Ok(result.expect("a group has at least one member"))
}

/// Accumulates all rows at each step, and writes the result for the steps that had a value.
fn fold_rows<'a, A: Accumulator>(
    rows: impl Iterator<Item = crate::eval::base::block::Row<'a>>,
    result: &mut RowMut<'_>,
) {
    let mut accumulators = vec![A::default(); result.values.len()];
    for row in rows {
        for ((accumulator, seen), (value, present)) in
            accumulators.iter_mut().zip(result.present.iter_mut()).zip(row.values.iter().zip(row.present))
        {
            if *present {
                *seen = true;
                accumulator.add(*value);
            }
        }
    }
    for ((value, seen), accumulator) in result.values.iter_mut().zip(result.present.iter()).zip(accumulators)
    {
        if *seen {
            *value = accumulator.finish();
        }
    }
}

/// The labels of the group that a series belongs to.
fn group_labels(labels: &Labels, grouping: &Grouping) -> Labels {
    match grouping {
        Grouping::By(kept) if kept.is_empty() => Labels::empty(),
        _ => labels.filter(|name| retains_label(grouping, name)),
    }
}

/// Whether the grouping retains the label `name`.
pub(super) fn retains_label(grouping: &Grouping, name: &str) -> bool {
    match grouping {
        Grouping::By(kept) => kept.iter().any(|label| label == name),
        Grouping::Without(removed) => name != METRIC_NAME && !removed.iter().any(|label| label == name),
    }
}

/// Groups the series, in order of first appearance. Series without values are skipped.
pub(super) fn groups(block: &Block, grouping: &Grouping) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    let mut index_of: HashMap<Labels, usize> = HashMap::new();
    for (index, (name, row)) in block.rows().enumerate() {
        if row.is_empty() {
            continue;
        }
        let labels = group_labels(&name.labels, grouping);
        let at = *index_of.entry(labels.clone()).or_insert_with(|| {
            groups.push(Group { name: labels.into(), members: Vec::new() });
            groups.len() - 1
        });
        groups[at].members.push(index);
        groups[at].name.drop_name |= name.drop_name;
    }
    groups
}
