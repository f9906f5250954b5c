//! Evaluates the aggregations that select series: `topk`, `bottomk`, `limitk` and `limit_ratio`.
//!
//! Each step is decided independently, so a selected series may have gaps. Selected series keep their labels.
//! In an instant query, the order of the result is significant.

use std::collections::BinaryHeap;

use crate::ast::{Aggregate, AggregateOp, Expr};
use crate::error::EvalError;
use crate::eval::aggregate::{Members, members};
use crate::eval::base::block::{Block, Series};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_hash::label_hash;
use crate::eval::base::row::{Row, is_absent};
use crate::eval::engine::Evaluator;
use crate::go_compat::{format_general, to_integer};
use crate::span::Span;

impl Evaluator<'_> {
    pub(in crate::eval) fn select_series(
        &self,
        aggregate: &Aggregate,
        span: Span,
        param: &Expr,
        mut block: Block,
        grid: &Grid,
    ) -> Result<Block, EvalError> {
        let params = self.scalar(param, grid)?;
        if aggregate.op == AggregateOp::LimitRatio {
            return self.limit_ratio(block, params, param.span);
        }
        // A NaN must propagate to the maximum, so that it is reported instead of being treated as less than
        // 1.
        let max = params.iter().copied().reduce(|a, b| if a.is_nan() || a > b { a } else { b });
        if max.is_none_or(|max| max < 1.0) {
            return Ok(block.empty_like());
        }
        check_count_params(&params)?;
        if matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk) {
            self.ignore_histograms(aggregate.op, span, &mut block);
        }

        let counts =
            Vec::from_iter(params.iter().map(|param| usize::try_from(to_integer(*param)).unwrap_or(0)));
        let fewest = counts.iter().copied().min().unwrap_or(0);
        let ranked = counts.iter().copied().fold(0, usize::saturating_add).min(block.footprint().samples);
        let _heaps = self.budget.memory().reserve(2 * size_of::<Rank>() * (ranked + grid.count))?;

        let groups = members(&block, &aggregate.grouping);
        let mut ranking = Ranking { op: aggregate.op, counts, best: Vec::new(), thresholds: Vec::new() };
        for group in groups.iter().filter(|group| group.indexes.len() > fewest) {
            ranking.begin(group);
            for (member, index) in group.indexes.iter().enumerate() {
                self.check_cancelled()?;
                ranking.add(group, member, &block.series[*index].row);
            }
            ranking.remove_others(group, &mut block);
        }

        if grid.count == 1 {
            sort_by_rank(aggregate.op, &groups, &mut block);
        }
        Ok(block)
    }

    fn limit_ratio(&self, mut block: Block, mut ratios: Vec<f64>, span: Span) -> Result<Block, EvalError> {
        if ratios.iter().any(|ratio| ratio.is_nan()) {
            return Err(EvalError::Execution("Ratio value is NaN".into()));
        }
        for ratio in ratios.iter_mut().filter(|ratio| ratio.abs() > 1.0) {
            let capped = ratio.signum();
            let text = format!(
                "ratio value should be between -1 and 1, got {}, capping to {}",
                format_general(*ratio),
                format_general(capped)
            );
            self.annotations().warn(span, &text);
            *ratio = capped;
        }
        for Series { name, row } in &mut block.series {
            self.check_cancelled()?;
            let position = hash_position(label_hash(&name.labels));
            row.retain(|step, _| {
                let ratio = ratios[step];
                if ratio >= 0.0 { position < ratio } else { position >= 1.0 + ratio }
            });
        }
        Ok(block)
    }
}

/// Maps a hash to the range from 0 to 1.
#[expect(clippy::cast_precision_loss, reason = "as in Prometheus, the hash becomes a float")]
fn hash_position(hash: u64) -> f64 {
    hash as f64 / u64::MAX as f64
}

fn check_count_params(params: &[f64]) -> Result<(), EvalError> {
    if params.iter().any(|param| param.is_nan()) {
        return Err(EvalError::Execution("Parameter value is NaN".into()));
    }
    // 2^63, which is exactly representable as a float.
    let bound = 9_223_372_036_854_775_808.0;
    match params.iter().find(|param| param.abs() >= bound) {
        None => Ok(()),
        Some(param) => {
            let direction = if *param < 0.0 { "under" } else { "over" };
            let text = format!("Scalar value {} {direction}flows int64", format_general(*param));
            Err(EvalError::Execution(text))
        }
    }
}

/// The position of a value among those of its step. Smaller is better, and the earlier member wins a tie.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    key: u64,
    member: usize,
}

/// The key of a [`Rank`]. It is never 0, and `u64::MAX` only for an absent value.
#[inline]
pub(crate) fn key_of(op: AggregateOp, value: f64) -> u64 {
    if is_absent(value) {
        return u64::MAX;
    }
    if value.is_nan() || op == AggregateOp::Limitk {
        return u64::MAX - 1;
    }

    // Adding zero makes both zeros equal.
    let bits = (if op == AggregateOp::Topk { -value } else { value } + 0.0).to_bits();
    if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
}

/// The limit for further members at one step.
#[derive(Clone, Copy)]
struct Threshold {
    /// A later member is among the best only if its key is smaller.
    key: u64,
    /// The value with that key, or NaN if there is none.
    value: f64,
}

impl Threshold {
    fn new(op: AggregateOp, key: u64) -> Self {
        let value = f64::from_bits(if key >> 63 == 1 { key & !(1 << 63) } else { !key });
        Self { key, value: if op == AggregateOp::Topk { -value } else { value } }
    }

    /// Whether a value is certainly worse. This decides about most values without computing their keys.
    #[inline]
    fn excludes(self, op: AggregateOp, value: f64) -> bool {
        if op == AggregateOp::Topk { value < self.value } else { value > self.value }
    }
}

/// Finds the best members of one group at each of its steps, in one pass over their rows.
struct Ranking {
    op: AggregateOp,
    /// The number of members to select at each step of the grid.
    counts: Vec<usize>,
    best: Vec<BinaryHeap<Rank>>,
    thresholds: Vec<Threshold>,
}

impl Ranking {
    fn begin(&mut self, group: &Members) {
        let counts = &self.counts[group.steps.clone()];
        let keys = counts.iter().map(|count| if *count == 0 { 0 } else { u64::MAX });
        self.thresholds.clear();
        self.thresholds.extend(keys.map(|key| Threshold::new(self.op, key)));

        self.best.resize_with(self.best.len().max(counts.len()), BinaryHeap::new);
        self.best[..counts.len()].iter_mut().for_each(BinaryHeap::clear);
    }

    fn add(&mut self, group: &Members, member: usize, row: &Row) {
        let op = self.op;
        let thresholds = &mut self.thresholds[row.steps().start - group.steps.start..];
        for ((step, value), threshold) in row.steps().zip(row.values()).zip(thresholds) {
            if threshold.excludes(op, *value) {
                continue;
            }
            let key = key_of(op, *value);
            if key >= threshold.key {
                continue;
            }

            let best = &mut self.best[step - group.steps.start];
            if best.len() == self.counts[step] {
                best.pop();
            }
            best.push(Rank { key, member });
            if best.len() == self.counts[step] {
                *threshold = Threshold::new(op, best.peek().map_or(0, |worst| worst.key));
            }
        }
    }

    fn remove_others(&self, group: &Members, block: &mut Block) {
        let mut is_selected = vec![false; group.indexes.len()];
        for rank in self.best[..group.steps.len()].iter().flatten() {
            is_selected[rank.member] = true;
        }

        for (member, index) in group.indexes.iter().enumerate() {
            let row = &mut block.series[*index].row;
            if !is_selected[member] {
                *row = Row::default();
            }
            row.retain(|step, value| {
                let at = step - group.steps.start;
                let is_among_best = |worst: &Rank| Rank { key: key_of(self.op, value), member } <= *worst;
                !self.thresholds[at].excludes(self.op, value)
                    && self.best[at].peek().is_some_and(is_among_best)
            });
        }
    }
}

/// Orders the series of a single step by group, and then by rank.
fn sort_by_rank(op: AggregateOp, groups: &[Members], block: &mut Block) {
    let mut unsorted: Vec<Option<Series>> = block.series.drain(..).map(Some).collect();
    for group in groups {
        let first = block.series.len();
        let members = group.indexes.iter().filter_map(|index| unsorted[*index].take());
        block.series.extend(members.filter(|series| !series.row.is_empty()));
        block.series[first..].sort_by_key(|series| key_of(op, series.row.values()[0]));
    }
}
