//! The result of one pipeline for some of its series.

use std::cell::RefCell;

use foldhash::HashMap;
use saturn_model::{Footprint, SeriesColumns};
use serde::{Deserialize, Serialize};

use super::Scan;
use crate::annotations::Annotations;
use crate::ast::{Aggregate, AggregateOp, Expr, ExprKind, Grouping};
use crate::error::EvalError;
use crate::eval::aggregate::groups::{GroupList, Groups};
use crate::eval::base::block::{Block, Series};
use crate::eval::base::budget::Reservation;
use crate::eval::base::claims::Claims;
use crate::eval::base::counts::SampleCounts;
use crate::eval::base::layout::LayoutCache;
use crate::eval::base::names::{Duplicates, merge_duplicates};
use crate::eval::base::params::IsCancelled;
use crate::eval::engine::{Batch, Computed, Evaluator, NodeKey};
use crate::eval::plan::pipeline::{Pipeline, Sink};
use crate::eval::plan::tree::NodeId;

/// The candidates of `topk` are not reduced until they have this size.
const CANDIDATE_BYTES_MIN: usize = 4 << 20;

/// A pipeline, and what the thread that runs it provides.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) scan: &'a Scan,
    pub(super) pipeline: &'a Pipeline,
    pub(super) layouts: &'a RefCell<LayoutCache>,
    pub(super) cancelled: IsCancelled<'a>,
}

/// Everything that the evaluation of some series yields besides their values.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Notes {
    counts: RefCell<SampleCounts>,
    annotations: RefCell<Annotations>,
    claims: RefCell<Claims>,
}

#[derive(Debug)]
enum Collected {
    Rows(Block),
    Groups(Groups),
    Samples(Vec<SeriesColumns>, Footprint),
}

/// The values that one node sends to another.
#[derive(Serialize, Deserialize)]
pub(super) enum Transferred {
    Rows(Vec<Series>),
    Groups(GroupList),
}

/// The result of a pipeline for all its series.
pub(in crate::eval) struct Output {
    pub(in crate::eval) key: NodeKey,
    pub(in crate::eval) computed: Computed,
    /// The result of the whole query, if it is a range selector.
    pub(in crate::eval) samples: Option<(Vec<SeriesColumns>, Reservation)>,
}

#[derive(Debug)]
pub(super) struct Partial {
    collected: Collected,
    notes: Notes,
    /// The size of the candidates after they were last reduced.
    reduced_bytes: usize,
    /// Covers the claims and raw samples.
    reservation: Reservation,
}

impl<'a> Context<'a> {
    fn expr(&self, id: NodeId) -> &'a Expr {
        self.scan.tree.expr(id)
    }

    fn aggregate(&self) -> Option<&'a Aggregate> {
        aggregate_of(self.scan, self.pipeline)
    }

    /// Runs `work` with the evaluator for a node of the pipeline.
    fn evaluate<T>(
        &self,
        id: NodeId,
        notes: &Notes,
        series: &[SeriesColumns],
        work: impl FnOnce(&Evaluator<'_>) -> Result<T, EvalError>,
    ) -> Result<T, EvalError> {
        let Self { scan, pipeline, layouts, cancelled } = *self;
        let batch = Batch {
            series,
            held: &scan.held,
            has_one_metric: pipeline.has_one_metric,
            claims: &notes.claims,
        };
        work(&Evaluator {
            params: &scan.params,
            cancelled,
            budget: &scan.budget,
            batch: Some(&batch),
            computed: &RefCell::new(HashMap::default()),
            layouts,
            annotations: &notes.annotations,
            counts: &notes.counts,
            resets: scan.tree.nodes[id].resets,
        })
    }
}

fn aggregate_of<'a>(scan: &'a Scan, pipeline: &Pipeline) -> Option<&'a Aggregate> {
    match &scan.tree.expr(pipeline.outermost()).kind {
        ExprKind::Aggregate(aggregate) => Some(aggregate),
        _ => None,
    }
}

impl Partial {
    pub(super) fn new(scan: &Scan, pipeline: &Pipeline) -> Self {
        let collected = match pipeline.sink {
            Sink::Groups(_) | Sink::Presence => {
                let op = aggregate_of(scan, pipeline).map_or(AggregateOp::Group, |aggregate| aggregate.op);
                Collected::Groups(
                    Groups::new(op, &scan.budget).ordered_by_members(scan.orders_by_members(pipeline)),
                )
            }
            Sink::Samples => Collected::Samples(Vec::new(), Footprint::default()),
            _ => Collected::Rows(Block::new(&scan.budget)),
        };

        let counts = RefCell::new(scan.counter(pipeline.stored));
        let notes = Notes { counts, annotations: RefCell::default(), claims: RefCell::default() };
        Self { collected, notes, reduced_bytes: 0, reservation: scan.budget.reservation() }
    }

    pub(super) fn footprint(&self) -> Footprint {
        let mut footprint = match &self.collected {
            Collected::Rows(block) => block.footprint(),
            Collected::Groups(groups) => groups.footprint(),
            Collected::Samples(_, footprint) => *footprint,
        };
        footprint.bytes += self.notes.claims.borrow().bytes();
        footprint
    }

    fn charge(&mut self) -> Result<(), EvalError> {
        let claims = Footprint { samples: 0, bytes: self.notes.claims.borrow().bytes() };
        let has_samples = matches!(self.collected, Collected::Samples(..));
        self.reservation.resize(if has_samples { self.footprint() } else { claims })
    }

    /// Evaluates the pipeline for a batch of series.
    pub(super) fn add_batch(
        &mut self,
        context: Context<'_>,
        series: &[SeriesColumns],
    ) -> Result<(), EvalError> {
        let id = context.pipeline.stored;
        let expr = context.expr(id);
        let grid = &context.scan.tree.nodes[id].grid;

        if context.pipeline.sink == Sink::Samples {
            let samples =
                context.evaluate(id, &self.notes, series, |evaluator| evaluator.range_samples(expr, grid))?;
            return self.add_samples(samples);
        }

        self.notes.claims.get_mut().begin_stage(0);
        let block = context.evaluate(id, &self.notes, series, |evaluator| match &expr.kind {
            ExprKind::Call(call) if context.pipeline.sink == Sink::InfoTimes => {
                evaluator.info_times(&call.args[0], grid)
            }
            ExprKind::MatrixSelector(_) => evaluator.windows_with_samples(expr, grid),
            _ => evaluator.vector(expr, grid),
        })?;
        self.add_stored(context, block)
    }

    fn add_samples(&mut self, more: Vec<SeriesColumns>) -> Result<(), EvalError> {
        if let Collected::Samples(all, footprint) = &mut self.collected {
            for series in more {
                *footprint += series.footprint();
                all.push(series);
            }
        }
        self.charge()
    }

    /// Passes rows of [`Pipeline::stored`] through the rest of the pipeline.
    fn add_stored(&mut self, context: Context<'_>, block: Block) -> Result<(), EvalError> {
        let Some(joined) = context.pipeline.joined else { return self.collect(context, block) };

        self.notes.claims.get_mut().begin_stage(1);
        let block = context.evaluate(joined, &self.notes, &[], |evaluator| {
            let stored =
                Computed { block, counts: SampleCounts::new(0), annotations: Annotations::default() };
            evaluator
                .computed
                .borrow_mut()
                .insert(NodeKey::of(context.expr(context.pipeline.stored)), stored);
            evaluator.vector(context.expr(joined), &context.scan.tree.nodes[joined].grid)
        })?;
        self.collect(context, block)
    }

    fn collect(&mut self, context: Context<'_>, block: Block) -> Result<(), EvalError> {
        match &mut self.collected {
            Collected::Groups(groups) => {
                let last = context.pipeline.last();
                let all = Grouping::By(Vec::new());
                let grouping = context.aggregate().map_or(&all, |aggregate| &aggregate.grouping);
                let span = context.expr(last).span;
                context.evaluate(last, &self.notes, &[], |evaluator| {
                    groups.add(evaluator, block, grouping, span)
                })?;
            }
            Collected::Rows(rows) => {
                rows.append(block)?;
                let bytes_min = CANDIDATE_BYTES_MIN.min(context.scan.params.samples_max / 4);
                if rows.footprint().bytes > bytes_min.max(2 * self.reduced_bytes) {
                    self.reduce_candidates(context)?;
                }
            }
            Collected::Samples(..) => unreachable!("a range selector has no rows"),
        }
        self.charge()
    }

    /// Drops the values that `topk` and its relatives cannot select, whichever series follow.
    fn reduce_candidates(&mut self, context: Context<'_>) -> Result<(), EvalError> {
        let (Sink::Candidates(id), Collected::Rows(rows)) = (context.pipeline.sink, &mut self.collected)
        else {
            return Ok(());
        };
        let Some(aggregate @ Aggregate { param: Some(param), .. }) = context.aggregate() else {
            return Ok(());
        };

        // The order breaks ties.
        rows.sort_by_labels();
        let candidates = std::mem::replace(rows, rows.empty_like());
        *rows = context.evaluate(id, &self.notes, &[], |evaluator| {
            let grid = &context.scan.tree.nodes[id].grid;
            evaluator.select_series(aggregate, context.expr(id).span, param, candidates, grid)
        })?;

        rows.settle()?;
        self.reduced_bytes = rows.footprint().bytes;
        Ok(())
    }

    fn add_notes(&mut self, other: Notes) -> Result<(), EvalError> {
        self.notes.counts.get_mut().add(&other.counts.into_inner());
        self.notes.annotations.get_mut().merge(other.annotations.into_inner());
        self.notes.claims.get_mut().merge(other.claims.into_inner());
        self.charge()
    }

    /// Adds the result for other series.
    pub(super) fn merge(&mut self, context: Context<'_>, other: Self) -> Result<(), EvalError> {
        drop(other.reservation);
        self.add_notes(other.notes)?;
        match (other.collected, &mut self.collected) {
            (Collected::Groups(others), Collected::Groups(groups)) => groups.merge(others.into_list()),
            (Collected::Rows(rows), _) => self.collect(context, rows),
            (Collected::Samples(samples, _), _) => self.add_samples(samples),
            _ => unreachable!("the results of a pipeline have the same sink"),
        }
    }

    pub(super) fn into_transferred(
        mut self,
        context: Context<'_>,
    ) -> Result<(Transferred, Notes), EvalError> {
        self.reduce_candidates(context)?;
        let values = match self.collected {
            Collected::Rows(rows) => Transferred::Rows(rows.into_series()),
            Collected::Groups(groups) => Transferred::Groups(groups.into_list()),
            Collected::Samples(..) => unreachable!("such a scan is not encoded"),
        };
        Ok((values, self.notes))
    }

    /// Adds the result of another node. Returns false if it does not belong to this pipeline.
    pub(super) fn add_transferred(
        &mut self,
        context: Context<'_>,
        values: Transferred,
        notes: Notes,
    ) -> Result<bool, EvalError> {
        let steps = context.scan.tree.nodes[context.pipeline.stored].grid.count;
        self.add_notes(notes)?;
        match (values, &mut self.collected) {
            (Transferred::Groups(others), Collected::Groups(groups)) if groups.accepts(&others, steps) => {
                groups.merge(others)?;
            }
            (Transferred::Rows(series), _) if series.iter().all(|series| series.row.steps().end <= steps) => {
                let mut block = Block::new(&context.scan.budget);
                series.into_iter().try_for_each(|Series { name, row }| block.push(name, row))?;
                self.add_stored(context, block)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Removes the rows that have been collected.
    pub(super) fn take_rows(&mut self) -> Vec<Series> {
        let Collected::Rows(rows) = &mut self.collected else { return Vec::new() };
        std::mem::replace(rows, rows.empty_like()).into_series()
    }

    /// Whether series from different batches would have been merged.
    pub(super) fn has_merged_series(&mut self) -> bool {
        self.notes.claims.get_mut().has_repeats()
    }

    /// Returns the result, once all series have been added. Its order does not depend on theirs.
    pub(super) fn finish(mut self, context: Context<'_>) -> Result<Output, EvalError> {
        self.notes.claims.take().check()?;
        self.reduce_candidates(context)?;

        let last = context.pipeline.last();
        let mut samples = None;
        let mut block = match self.collected {
            Collected::Rows(rows) => rows,
            Collected::Groups(groups) => context.evaluate(last, &self.notes, &[], |evaluator| {
                groups.finish(evaluator, context.expr(last).span)
            })?,
            Collected::Samples(all, _) => {
                samples = Some((all, self.reservation));
                Block::new(&context.scan.budget)
            }
        };

        if !context.scan.orders_by_members(context.pipeline) {
            block.sort_by_labels();
        }
        if block.series.windows(2).any(|pair| pair[0].name == pair[1].name) {
            block = merge_duplicates(block, Duplicates::MergeDisjoint)?;
        }
        block.settle()?;

        let key = match context.pipeline.sink {
            Sink::Groups(aggregate) => NodeKey::of(context.expr(aggregate)),
            Sink::InfoTimes => NodeKey::of_info(context.expr(last).children()[0]),
            _ => NodeKey::of(context.expr(last)),
        };
        let computed = Computed {
            block,
            counts: self.notes.counts.into_inner(),
            annotations: self.notes.annotations.into_inner(),
        };
        Ok(Output { key, computed, samples })
    }
}
