//! Identifies a query in the results cache.

use saturn_promql::ast::{Expr, ExprKind};
use saturn_promql::{EvalParams, is_range_independent};

use super::request::{QueryRequest, ReadResolution};
use crate::results_cache::CacheKey;

/// The key of a range query in the results cache. `None` if the value of a step depends on the query's range.
pub(super) fn cache_key(request: &QueryRequest, expr: &Expr, params: &EvalParams) -> Option<CacheKey> {
    // Without `..`: a new field of the request must either join the key or be named here as having no effect on the result.
    let QueryRequest {
        context,
        text,
        resolution,
        filters,
        age_max,
        time: _,
        lookback_ms: _,
        timeout: _,
        cache: _,
        is_part: _,
        plans: _,
    } = request;
    (params.step_ms > 0 && is_range_independent(expr)).then(|| CacheKey {
        tenants: context.tenants.clone(),
        is_federated: context.is_federated(),
        merged_into: context.merged_into.clone(),
        aliases: Vec::new(),
        text: text.clone(),
        filters: filters.clone(),
        reads_raw_samples: *resolution == ReadResolution::Raw,
        age_max: *age_max,
        step_ms: params.step_ms,
        phase_ms: params.start.0.rem_euclid(params.step_ms),
        lookback_ms: params.lookback_ms,
        subquery_step_ms: params.default_subquery_step_ms,
    })
}

pub(super) fn has_subquery(expr: &Expr) -> bool {
    let mut open = vec![expr];
    while let Some(expr) = open.pop() {
        if matches!(expr.kind, ExprKind::Subquery(_)) {
            return true;
        }
        open.extend(expr.children());
    }
    false
}
