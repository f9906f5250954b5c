//! Executes a query in rounds. The caller runs the scans of each round, so this module needs no I/O.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::HashMap;
use saturn_model::{MemoryPool, Resolution, SeriesColumns};

use crate::annotations::Annotations;
use crate::ast::{Expr, ExprKind, ValueType};
use crate::duration::format_duration;
use crate::error::EvalError;
use crate::eval::base::budget::{Budget, Reservation};
use crate::eval::base::counts::SampleCounts;
use crate::eval::base::grid::Grid;
use crate::eval::base::params::{EvalParams, IsCancelled, QueryResult, Queryable, SelectorRequest};
use crate::eval::binary::partners::Partners;
use crate::eval::engine::{Computed, Evaluator, Held, NodeKey, StepValues, wrong_type};
use crate::eval::functions::calendar::format_rfc3339;
use crate::eval::plan::pipeline::Pipeline;
use crate::eval::plan::tree::{NodeId, QueryTree};
use crate::eval::plan::{Optimizations, PlannedScan, plan};
use crate::eval::root::sorted_matrix;
use crate::eval::scan::{Output, Scan, ScanResult, Scanner};
use crate::eval::standing::{StandingPlans, StandingRun};

/// The lowest memory limit of a query with aggregation pushdown. It holds four million groups and steps.
const AGGREGATION_BYTES_MIN: usize = 128 << 20;

/// Evaluates a parsed expression over the data of `source`. `cancelled` is polled at least once for each series that
/// an operation processes.
pub fn evaluate(
    expr: &Expr,
    params: &EvalParams,
    source: &dyn Queryable,
    cancelled: IsCancelled<'_>,
) -> Result<QueryResult, EvalError> {
    Execution::new(expr.clone(), params.clone(), MemoryPool::unlimited())?.run_on(source, cancelled)
}

/// A query that is being executed.
#[derive(Debug)]
pub struct Execution {
    pub(super) tree: Arc<QueryTree>,
    pub(super) params: EvalParams,
    budget: Budget,
    optimizations: Optimizations,
    pub(super) rounds: VecDeque<Vec<PlannedScan>>,
    /// The outputs of pipelines that no operation has used yet.
    computed: RefCell<HashMap<NodeKey, Computed>>,
    /// The statistics and annotations of the held operands, by the source of their pipeline.
    operand_notes: HashMap<NodeId, Notes>,
    /// The result, if the query is a range selector.
    samples: Option<(Vec<SeriesColumns>, Reservation)>,
    /// Replaces the rounds, until it has given its values.
    standing: Option<StandingRun>,
}

#[derive(Debug)]
struct Notes {
    counts: RefCell<SampleCounts>,
    annotations: RefCell<Annotations>,
}

/// The step that follows a call of [`Execution::advance`].
#[derive(Debug)]
pub enum Progress {
    /// The caller must read these series and pass them through their scans, which may run concurrently.
    Scans(Vec<(SelectorRequest, Arc<Scan>)>),
    /// The query has ended.
    Done(QueryResult),
}

impl Execution {
    /// Plans a query whose intermediate results are reserved from `memory`.
    ///
    /// # Errors
    ///
    /// If a range query has the wrong type, or more steps than it may hold samples.
    pub fn new(
        expr: impl Into<Arc<Expr>>,
        params: EvalParams,
        memory: MemoryPool,
    ) -> Result<Self, EvalError> {
        Self::of_shared(expr.into(), params, memory)
    }

    fn of_shared(expr: Arc<Expr>, mut params: EvalParams, memory: MemoryPool) -> Result<Self, EvalError> {
        let value_type = expr.value_type();
        if !params.is_instant() && matches!(value_type, ValueType::Matrix | ValueType::String) {
            return Err(EvalError::Invalid(format!(
                "invalid expression type \"{}\" for range query, must be Scalar or instant Vector",
                value_type.documented_name()
            )));
        }

        let tree = Arc::new(QueryTree::new(expr, &params));
        let rounds = plan(&tree, &params, Optimizations::Assumptions);
        if rounds.iter().flatten().flat_map(|scan| &scan.pipelines).any(Pipeline::is_aggregated) {
            params.bytes_max = params.bytes_max.max(AGGREGATION_BYTES_MIN);
        }
        Self::of_rounds(tree, rounds, params, memory)
    }

    /// Prepares an instant query that uses its standing plan, and extends that. The text of the query identifies the plan.
    /// The series of the result are in no order, and there are no annotations about the parts that the plan covers.
    ///
    /// # Errors
    ///
    /// After any error, here or later, an ordinary execution may succeed.
    pub fn standing(
        expr: Arc<Expr>,
        params: EvalParams,
        memory: MemoryPool,
        (plans, text): (&Arc<StandingPlans>, &str),
    ) -> Result<Self, EvalError> {
        let tree = Arc::new(QueryTree::new(expr, &params));
        let standing = Some(StandingRun::new(plans, text, &tree, &params)?);
        Ok(Self { standing, ..Self::of_rounds(tree, VecDeque::new(), params, memory)? })
    }

    fn of_rounds(
        tree: Arc<QueryTree>,
        rounds: VecDeque<Vec<PlannedScan>>,
        params: EvalParams,
        memory: MemoryPool,
    ) -> Result<Self, EvalError> {
        let budget = Budget::new(&params, memory);
        budget.check(Grid::of(&params).count)?;
        Ok(Self {
            rounds,
            tree,
            params,
            budget,
            optimizations: Optimizations::Assumptions,
            computed: RefCell::default(),
            operand_notes: HashMap::default(),
            samples: None,
            standing: None,
        })
    }

    /// Discards all results, and starts again with a new plan.
    pub(crate) fn restart(&mut self, optimizations: Optimizations) {
        self.optimizations = optimizations;
        self.rounds = plan(&self.tree, &self.params, optimizations);
        self.computed.get_mut().clear();
        self.operand_notes.clear();
    }

    /// Whether windows were fitted to downsampled data. Such steps also depend on later samples.
    pub fn is_approximate(&self) -> bool {
        !self.params.resolutions.is_empty()
    }

    /// Whether the plan has scans that have not begun.
    pub fn has_scans(&self) -> bool {
        !self.rounds.is_empty()
    }

    /// The size of the intermediate results, which is a measure of the work that remains.
    pub fn bytes(&self) -> usize {
        self.computed.borrow().values().map(|computed| computed.block.footprint().bytes).sum()
    }

    /// Continues with the complete result of each scan that the previous call returned.
    ///
    /// # Errors
    ///
    /// If the query fails, exceeds a limit, or is cancelled.
    pub fn advance(
        &mut self,
        results: Vec<ScanResult>,
        cancelled: IsCancelled<'_>,
    ) -> Result<Progress, EvalError> {
        if let Some(standing) = &self.standing
            && results.is_empty()
            && let scans = standing.scans(&self.params, &self.budget)
            && !scans.is_empty()
        {
            return Ok(Progress::Scans(scans));
        }
        match self.standing.take() {
            Some(standing) => {
                self.computed = standing.finish(results, &self.tree, &self.budget, cancelled)?.into()
            }
            None => self.accept(results, cancelled)?,
        }

        match self.rounds.pop_front() {
            Some(round) => {
                let scans = round
                    .into_iter()
                    .map(|scan| Ok((scan.request, self.prepare(scan.pipelines, cancelled)?)));
                scans.collect::<Result<_, _>>().map(Progress::Scans)
            }
            None => self.finish(cancelled).map(Progress::Done),
        }
    }

    /// Runs the query to its end on this thread. `read` returns the result of a scan.
    ///
    /// # Errors
    ///
    /// As for [`Execution::advance`], and those of `read`.
    pub fn run(
        mut self,
        mut read: impl FnMut(&SelectorRequest, &Arc<Scan>) -> Result<ScanResult, EvalError>,
        cancelled: IsCancelled<'_>,
    ) -> Result<QueryResult, EvalError> {
        let mut results = Vec::new();
        loop {
            results = match self.advance(results, cancelled)? {
                Progress::Scans(scans) => {
                    scans.iter().map(|(request, scan)| read(request, scan)).collect::<Result<_, _>>()?
                }
                Progress::Done(result) => return Ok(result),
            };
        }
    }

    /// Runs the query to its end over the data of `source`.
    ///
    /// # Errors
    ///
    /// As for [`Execution::run`].
    pub fn run_on(
        self,
        source: &dyn Queryable,
        cancelled: IsCancelled<'_>,
    ) -> Result<QueryResult, EvalError> {
        let read = |request: &SelectorRequest, scan: &Arc<Scan>| {
            let mut scanner = Scanner::new(scan);
            source.select(request)?.iter().try_for_each(|series| scanner.add(series, cancelled))?;
            scanner.take(cancelled)
        };
        self.run(read, cancelled)
    }

    fn accept(&mut self, mut results: Vec<ScanResult>, cancelled: IsCancelled<'_>) -> Result<(), EvalError> {
        // Steps between the periods of downsampled data need wider windows.
        let resolutions = self.params.resolutions;
        for result in &results {
            self.params.resolutions.join(&result.found.resolutions);
        }
        if results.iter_mut().any(ScanResult::contradicts_plan) {
            self.restart(Optimizations::Safe);
            return Ok(());
        }
        if resolutions != self.params.resolutions {
            self.restart(self.optimizations);
            return Ok(());
        }

        for result in results {
            let sources = Vec::from_iter(result.scan.pipelines.iter().map(|pipeline| pipeline.source));
            for (source, Output { key, mut computed, samples }) in
                sources.iter().zip(result.finish(cancelled)?)
            {
                if let Some(notes) = self.operand_notes.remove(source) {
                    computed.counts.add(&notes.counts.into_inner());
                    computed.annotations.merge(notes.annotations.into_inner());
                }
                computed.annotations.sort();
                self.computed.get_mut().insert(key, computed);
                self.samples = samples;
            }
        }
        Ok(())
    }

    /// Creates a scan, and evaluates the operands that it holds.
    fn prepare(
        &mut self,
        pipelines: Vec<Pipeline>,
        cancelled: IsCancelled<'_>,
    ) -> Result<Arc<Scan>, EvalError> {
        let mut scan = Scan {
            tree: Arc::clone(&self.tree),
            params: self.params.clone(),
            budget: self.budget.clone(),
            pipelines: Vec::new(),
            held: HashMap::default(),
            numbers: None,
        };

        for pipeline in &pipelines {
            self.budget.check(scan.steps_max_of(pipeline)).map_err(|error| scan.blame(pipeline, error))?;
            if pipeline.held.is_empty() {
                continue;
            }

            let notes = Notes {
                counts: RefCell::new(scan.counter(pipeline.stored)),
                annotations: RefCell::default(),
            };
            for &operand in &pipeline.held {
                let held = self.evaluate(operand, &notes, cancelled, |evaluator| {
                    self.hold(evaluator, pipeline, operand)
                        .map_err(|error| error.in_part(self.tree.expr(operand).span))
                })?;
                scan.held.insert(NodeKey::of(self.tree.expr(operand)), held);
            }
            self.operand_notes.insert(pipeline.source, notes);
        }
        Ok(Arc::new(Scan { pipelines, ..scan }))
    }

    fn hold(
        &self,
        evaluator: &Evaluator<'_>,
        pipeline: &Pipeline,
        operand: NodeId,
    ) -> Result<Held, EvalError> {
        let node = &self.tree.nodes[operand];
        let expr = self.tree.expr(operand);

        let value = if node.wanted == self.tree.nodes[pipeline.stored].grid {
            evaluator.operand(expr, &node.wanted)?
        } else {
            let of_subquery = RefCell::new(SampleCounts::total());
            let value = Evaluator { counts: &of_subquery, ..*evaluator }.operand(expr, &node.wanted)?;
            evaluator.counts.borrow_mut().add_read_of(&of_subquery.borrow());
            value
        };

        match (value, node.parent.map(|parent| &self.tree.expr(parent).kind)) {
            (StepValues::Scalar(values), _) => Ok(Held::Scalar(values)),
            (StepValues::Vector(block), Some(ExprKind::Binary(binary))) => {
                let partners =
                    Partners::new(evaluator.budget, evaluator.cancelled, binary, block, node.wanted.count)?;
                Ok(Held::Partners(Box::new(partners)))
            }
            _ => Err(wrong_type("scalar")),
        }
    }

    /// Runs `work` with the evaluator for a node whose selectors have all been scanned.
    fn evaluate<T>(
        &self,
        id: NodeId,
        notes: &Notes,
        cancelled: IsCancelled<'_>,
        work: impl FnOnce(&Evaluator<'_>) -> Result<T, EvalError>,
    ) -> Result<T, EvalError> {
        work(&Evaluator {
            params: &self.params,
            cancelled,
            budget: &self.budget,
            batch: None,
            computed: &self.computed,
            layouts: &RefCell::default(),
            annotations: &notes.annotations,
            counts: &notes.counts,
            resets: self.tree.nodes[id].resets,
        })
    }

    fn finish(&mut self, cancelled: IsCancelled<'_>) -> Result<QueryResult, EvalError> {
        let grid = Grid::of(&self.params);
        let notes =
            Notes { counts: RefCell::new(SampleCounts::new(grid.count)), annotations: RefCell::default() };
        let samples = self.samples.take();
        let root = &self.tree.root;

        let value = self.evaluate(0, &notes, cancelled, |evaluator| match samples {
            Some((samples, _reservation)) => {
                evaluator.take_computed(NodeKey::of(root.without_parens()));
                sorted_matrix(samples)
            }
            None => evaluator.root(root),
        })?;

        let mut annotations = notes.annotations.into_inner();
        annotations.sort();
        for resolution in self.params.resolutions.iter() {
            annotations.warn(root.span, &approximation_warning(resolution));
        }
        let samples = notes.counts.into_inner().finish(grid.times(), self.budget.peak());
        Ok(QueryResult { value, annotations, samples })
    }
}

/// The warning for results that are estimated from downsampled data.
fn approximation_warning(Resolution { period_ms, until_ms }: Resolution) -> String {
    format!(
        "approximate result: data before {} is downsampled to {} resolution, so values between interval boundaries \
         are estimated",
        format_rfc3339(until_ms),
        format_duration(period_ms)
    )
}
