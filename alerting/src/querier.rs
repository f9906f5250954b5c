//! Runs the queries of rules.

use std::sync::Arc;
use std::time::Duration;

use saturn_api::{Caller, LabelFilters, WorkPool};
use saturn_cluster::NodeState;
use saturn_model::{TenantId, TimestampMs};
use saturn_query_frontend::{
    CacheMode, QueryContext, QueryError, QueryFrontend, QueryRequest, QueryResponse, QueryTime,
    ReadResolution,
};
use saturn_ruler::rules::RuleQueryResult;

/// A query of a rule.
pub(crate) struct RuleQuery<'a> {
    pub(crate) text: &'a str,
    pub(crate) time: QueryTime,
    /// `None` for the default lookback.
    pub(crate) lookback_ms: Option<i64>,
    /// The result may lack samples that were written within this time.
    pub(crate) age_max: Duration,
    /// The user on whose behalf the query runs, if it is not part of a scheduled evaluation.
    pub(crate) caller: Option<&'a Caller>,
}

impl<'a> RuleQuery<'a> {
    /// A query that sees all acknowledged samples, with the default lookback.
    pub(crate) fn new(text: &'a str, time: QueryTime) -> Self {
        Self { text, time, lookback_ms: None, age_max: Duration::ZERO, caller: None }
    }

    pub(crate) fn instant(text: &'a str, time: TimestampMs) -> Self {
        Self::new(text, QueryTime::Instant(time))
    }
}

/// Runs rule queries through the query frontend.
pub(crate) struct Querier {
    pub(crate) state: NodeState,
    pub(crate) frontend: Arc<QueryFrontend>,
    pub(crate) pool: WorkPool,
}

impl Querier {
    pub(crate) async fn query(&self, tenant: &TenantId, query: RuleQuery<'_>) -> RuleQueryResult {
        let tenant = match self.state.serving() {
            Ok(serving) => serving.coordinator.tenant(tenant),
            Err(error) => return RuleQueryResult::Incomplete(error.to_string()),
        };
        if tenant.is_suspended {
            return RuleQueryResult::Failed(format!("tenant {} is suspended", tenant.id));
        }
        let request = QueryRequest {
            // Rules go ahead of dashboards in the query queue, because a missed alert is worse than a slow graph.
            context: QueryContext {
                is_critical: query.caller.is_none_or(Caller::is_critical),
                caller: query.caller.map_or("rules", |caller| &caller.name).to_owned(),
                ..QueryContext::of_tenant(&tenant)
            },
            text: query.text.to_owned(),
            time: query.time,
            timeout: None,
            lookback_ms: query.lookback_ms,
            cache: CacheMode::Use,
            age_max: query.age_max,
            resolution: ReadResolution::Auto,
            filters: LabelFilters::default(),
        };
        let budget = self.pool.budget(&tenant.id, tenant.limits.work());
        let response = Arc::clone(&budget).scope(self.frontend.query(request)).await;
        if let Some(setting) = budget.exceeded().and_then(|error| error.setting()) {
            self.state.record_blocked(setting, &format!("rules of tenant {}", tenant.id));
        }
        match response {
            Ok(QueryResponse { value, missing, .. }) if missing.is_empty() => {
                RuleQueryResult::Complete(value)
            }
            Ok(QueryResponse { missing, .. }) => RuleQueryResult::Incomplete(missing.join("; ")),
            Err(
                error @ (QueryError::Invalid { .. }
                | QueryError::InvalidRange(_)
                | QueryError::Execution(_)
                | QueryError::Blocked(_)),
            ) => RuleQueryResult::Failed(error.to_string()),
            // These errors say nothing about the data.
            Err(error) => RuleQueryResult::Incomplete(error.to_string()),
        }
    }
}
