//! Runs the steps of an evaluation that are not part of a scan.

use std::panic::{AssertUnwindSafe, catch_unwind};

use saturn_model::work::{self, CancelOnDrop, WorkBudget};
use saturn_promql::ast::{Expr, ExprKind};
use saturn_promql::{EvalError, FunctionId, IsCancelled, ScanResult};

use crate::error::QueryError;

/// One operation on this many bytes of rows takes less than 0.1 ms.
const QUICK_BYTES_MAX: usize = 128 << 10;

/// Runs a step of the evaluation of `query` that processes about this many `bytes`, off the async threads unless it
/// is cheap. Dropping the future cancels it.
pub(crate) async fn evaluate<T: Send + 'static>(
    query: &str,
    bytes: usize,
    step: impl FnOnce(IsCancelled<'_>) -> Result<T, EvalError> + Send + 'static,
) -> Result<T, QueryError> {
    let cancel = CancelOnDrop::default();
    let token = cancel.token();
    let budget = WorkBudget::current();
    let evaluation = move || {
        work::within(budget, || {
            let result = step(&|| token.is_cancelled());
            // A result that the budget has cut short must reach neither a rule nor the cache.
            work::check()?;
            result
        })
    };

    // Waking another thread takes longer than most evaluations.
    let result = if bytes <= QUICK_BYTES_MAX {
        catch_unwind(AssertUnwindSafe(evaluation))
            .map_err(|_| QueryError::Internal("evaluation failed: internal error (panic)".into()))?
    } else {
        tokio::task::spawn_blocking(evaluation).await?
    };
    result.map_err(|error| QueryError::of_evaluation(error, query))
}

/// Merges two results of a scan.
pub(crate) async fn merge(
    query: &str,
    mut all: ScanResult,
    more: ScanResult,
) -> Result<ScanResult, QueryError> {
    if all.series() == 0 {
        return Ok(more);
    }
    let bytes = all.bytes() + more.bytes();
    evaluate(query, bytes, move |cancelled| all.merge(more, cancelled).map(|()| all)).await
}

/// The number of times that an expression may process its rows; `usize::MAX` if its cost does not depend on them.
pub(crate) fn passes_of(expr: &Expr) -> usize {
    let mut passes = 0;
    let mut open = vec![expr];
    while let Some(expr) = open.pop() {
        match &expr.kind {
            // A subquery has its own steps.
            ExprKind::Subquery(_) => return usize::MAX,
            // These may compile a large regular expression, or create long labels.
            ExprKind::Call(call)
                if matches!(call.function.id, FunctionId::LabelReplace | FunctionId::LabelJoin) =>
            {
                return usize::MAX;
            }
            _ => passes += 1,
        }
        open.extend(expr.children());
    }
    passes
}
