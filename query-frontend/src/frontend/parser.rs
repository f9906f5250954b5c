//! Parses the queries of requests. Dashboards and rules repeat theirs, so the syntax trees are cached with their regular
//! expressions. A cached query is charged as much as a new one, so that no limit depends on the cache.

use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::BoundedCache;
use saturn_model::work::{self, Cost};
use saturn_promql::ast::Expr;
use saturn_promql::{ParseLimits, parse_with_limits};

use super::request::QueryRequest;
use crate::error::QueryError;

const CACHE_BYTES_MAX: usize = 8 << 20;
/// Parsing charges the memory of matchers, but not that of nodes. A tree has at most about one for each separator.
const NODE_BYTES: usize = 256;

#[derive(Clone)]
struct Parsed {
    expr: Arc<Expr>,
    cost: Cost,
}

pub(crate) struct QueryParser(Mutex<BoundedCache<Arc<str>, Parsed>>);

impl Default for QueryParser {
    fn default() -> Self {
        Self(Mutex::new(BoundedCache::new(CACHE_BYTES_MAX)))
    }
}

impl QueryParser {
    pub(crate) fn parse(&self, request: &QueryRequest) -> Result<Arc<Expr>, QueryError> {
        let expr = self.parse_text(&request.text, request.context.limits.query_bytes_max)?;
        let tenants = request.context.tenants.len();
        // The limit on the length of a query bounds its selectors, but not their copies.
        if tenants > 1 || !request.filters.is_unrestricted() {
            expr.selectors()
                .into_iter()
                .try_for_each(|selector| request.filters.charge_reads(selector, tenants))?;
        }
        Ok(expr)
    }

    fn parse_text(&self, text: &str, query_bytes_max: usize) -> Result<Arc<Expr>, QueryError> {
        let known = self.0.lock().get(text).cloned();
        if let Some(Parsed { expr, cost }) = known.filter(|_| text.len() <= query_bytes_max) {
            cost.charge()?;
            return Ok(expr);
        }

        let limits = ParseLimits { query_bytes_max, ..ParseLimits::default() };
        let (expr, cost) = Cost::of(|| parse_with_limits(text, &limits));
        work::check()?;
        let expr =
            Arc::new(expr.map_err(|e| QueryError::Invalid { parameter: "query", reason: e.to_string() })?);
        if let Some(cost) = cost {
            let nodes =
                1 + text.bytes().filter(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_').count();
            let bytes = nodes * NODE_BYTES + 2 * text.len() + cost.bytes;
            self.0.lock().insert(text.into(), Parsed { expr: Arc::clone(&expr), cost }, bytes);
        }
        Ok(expr)
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::work::{WorkBudget, WorkLimits};

    use super::*;

    const QUERY: &str = r#"sum(rate(requests{path=~"/a.*b"}[5m]))"#;

    fn budget(bytes_max: usize) -> Arc<WorkBudget> {
        WorkBudget::standalone(WorkLimits { bytes_max, steps_max: u64::MAX })
    }

    #[test]
    fn a_cached_query_is_subject_to_the_same_limits() {
        let parser = QueryParser::default();
        let budgets = [budget(usize::MAX), budget(usize::MAX)];
        let [first, second] =
            budgets.each_ref().map(|budget| budget.enter(|| parser.parse_text(QUERY, 100).unwrap()));
        assert!(Arc::ptr_eq(&first, &second));
        assert_eq!(budgets[0].used(), budgets[1].used());

        let too_little = budget(budgets[0].used().0 - 1);
        let error = too_little.enter(|| parser.parse_text(QUERY, 100)).unwrap_err();
        assert!(error.to_string().contains("work_memory_max"), "{error}");
        assert!(matches!(parser.parse_text(QUERY, 10), Err(QueryError::Invalid { .. })));
    }
}
