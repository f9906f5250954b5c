//! Evaluates an expression on data that has been fetched.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use saturn_model::work::{self, CancelOnDrop, WorkBudget};
use saturn_model::{Resolutions, SampleBudget, SeriesColumns};
use saturn_promql::ast::{Expr, ExprKind};
use saturn_promql::{
    EvalError, EvalParams, FunctionId, PartialAggregate, QueryResult, Queryable, SelectorAggregate,
    SelectorRequest, SourceError, evaluate_on,
};

use crate::error::QueryError;
use crate::executor::ParallelExecutor;

/// An evaluation of this many values takes less than 0.1 ms.
const COST_QUICK: u64 = 10_000;

/// The fetched data of each request, as the evaluation reads it.
pub(crate) struct Prefetched {
    /// The memory reservation of the series.
    pub(crate) _budget: Arc<SampleBudget>,
    pub(crate) series: Vec<(SelectorRequest, Arc<[SeriesColumns]>)>,
    pub(crate) aggregates: Vec<(SelectorAggregate, Arc<PartialAggregate>)>,
}

impl Queryable for Prefetched {
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
        let found = self.series.iter().find(|(fetched, _)| fetched == request);
        found.map(|(_, series)| Arc::clone(series)).ok_or_else(|| {
            SourceError::new(format!("the plan does not cover the selector {:?}", request.matchers))
        })
    }

    fn aggregate(&self, aggregate: &SelectorAggregate) -> Result<Option<Arc<PartialAggregate>>, SourceError> {
        let found = self.aggregates.iter().find(|(fetched, _)| fetched == aggregate);
        Ok(found.map(|(_, groups)| Arc::clone(groups)))
    }
}

impl Prefetched {
    /// The time ranges that have only downsampled data, and their resolutions.
    pub(crate) fn resolutions(&self) -> Resolutions {
        let mut all = Resolutions::NONE;
        let series = self.series.iter().flat_map(|(_, series)| series.iter());
        series.for_each(|series| all.join(&series.resolutions()));
        all
    }
}

/// Evaluates the expression, off the async threads unless it is cheap. Dropping the future cancels the
/// evaluation.
pub(crate) async fn evaluate(
    executor: &Arc<ParallelExecutor>,
    expr: Expr,
    params: EvalParams,
    source: Prefetched,
) -> Result<QueryResult, QueryError> {
    let cancel = CancelOnDrop::default();
    let token = cancel.token();
    let executor = Arc::clone(executor);
    let is_quick = cost_of(&expr, &params, &source) <= COST_QUICK;
    let budget = WorkBudget::current();
    let evaluation = move || {
        let is_cancelled = || token.is_cancelled();
        work::within(budget, || {
            let result =
                work::temporarily(|| evaluate_on(&*executor, &expr, &params, &source, &is_cancelled));
            // A result that the budget has cut short must reach neither a rule nor the cache.
            work::check()?;
            result
        })
    };
    // Waking another thread takes longer than most evaluations.
    let result = if is_quick {
        catch_unwind(AssertUnwindSafe(evaluation)).map_err(|_| "internal error (panic)".to_owned())
    } else {
        tokio::task::spawn_blocking(evaluation).await.map_err(|error| error.to_string())
    };
    let result = result.map_err(|e| QueryError::Internal(format!("evaluation failed: {e}")))?;
    match result {
        Ok(result) => Ok(result),
        Err(e @ EvalError::Invalid(_)) => {
            Err(QueryError::Invalid { parameter: "query", reason: e.to_string() })
        }
        Err(EvalError::OutOfMemory(e)) => Err(QueryError::OutOfMemory(e)),
        Err(EvalError::Cancelled) => Err(QueryError::Timeout { stage: "expression evaluation" }),
        Err(e @ EvalError::TooManySamples { limit }) => Err(too_many_samples(&e, limit)),
        Err(e) => Err(QueryError::Execution(e.to_string())),
    }
}

/// Approximate number of values that an evaluation processes.
fn cost_of(expr: &Expr, params: &EvalParams, source: &Prefetched) -> u64 {
    fn node_count(expr: &Expr) -> u64 {
        let own = match &expr.kind {
            // A subquery has its own steps.
            ExprKind::Subquery(_) => u64::MAX,
            // These may compile a large regular expression, or create long labels.
            ExprKind::Call(call)
                if matches!(call.function.id, FunctionId::LabelReplace | FunctionId::LabelJoin) =>
            {
                u64::MAX
            }
            _ => 1,
        };
        expr.children().into_iter().map(node_count).fold(own, u64::saturating_add)
    }
    let series = source.series.iter().map(|(_, series)| series.len()).sum::<usize>();
    let samples =
        source.series.iter().flat_map(|(_, series)| series.iter()).map(SeriesColumns::weight).sum::<usize>();
    let groups = source.aggregates.iter().map(|(_, groups)| groups.len()).sum::<usize>();
    let steps = params.end.0.abs_diff(params.start.0) / params.step_ms.unsigned_abs().max(1) + 1;
    let vectors = steps.saturating_mul((series + groups + 1) as u64);
    node_count(expr).saturating_mul(vectors.saturating_add(samples as u64))
}

/// Adds the name and value of the limit to Prometheus's error message.
pub(crate) fn too_many_samples(error: &impl std::fmt::Display, max: usize) -> QueryError {
    QueryError::Execution(format!(
        "{error}: the limit is {max} (tenant setting query_samples_max); select fewer series or a shorter \
         time range (err-saturn-query-samples-limit)"
    ))
}
