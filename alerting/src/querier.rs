//! Runs the queries of rules.

use std::time::Duration;

use saturn_model::{TenantId, TimestampMs};
use saturn_query_frontend::{CacheMode, QueryContext, QueryError, QueryRequest, QueryResponse, QueryTime, ReadResolution};
use saturn_api::{LabelFilters, query_context};
use saturn_ruler::rules::RuleQueryResult;
use saturn_cluster::node_state::Serving;



/// Runs an instant query of a rule.
pub(super) async fn query(
    serving: &Serving,
    tenant: &TenantId,
    text: &str,
    time: TimestampMs,
    lookback_ms: Option<i64>,
) -> RuleQueryResult {
    query_at(serving, tenant, text, QueryTime::Instant(time), (lookback_ms, Duration::ZERO)).await
}

/// Runs an instant or range query of a rule. The result may lack samples written within `age_max`.
pub(super) async fn query_at(
    serving: &Serving,
    tenant: &TenantId,
    text: &str,
    time: QueryTime,
    (lookback_ms, age_max): (Option<i64>, Duration),
) -> RuleQueryResult {
    let tenant = serving.coordinator.tenant(tenant);
    if tenant.is_suspended {
        return RuleQueryResult::Failed(format!("tenant {} is suspended", tenant.id));
    }
    let request = QueryRequest {
        // Rules go ahead of dashboards in the query queue, because a missed alert is worse than a slow graph.
        context: QueryContext { is_critical: true, caller: "rules".into(), ..query_context(&tenant) },
        text: text.to_owned(),
        time,
        timeout: None,
        lookback_ms,
        cache: CacheMode::Use,
        age_max,
        resolution: ReadResolution::Auto,
        filters: LabelFilters::default(),
    };
    match serving.frontend.query(request).await {
        Ok(QueryResponse { value, missing, .. }) if missing.is_empty() => RuleQueryResult::Complete(value),
        Ok(QueryResponse { missing, .. }) => RuleQueryResult::Incomplete(missing.join("; ")),
        Err(
            error @ (QueryError::Invalid { .. } | QueryError::InvalidRange(_) | QueryError::Execution(_)),
        ) => RuleQueryResult::Failed(error.to_string()),
        // These errors say nothing about the data.
        Err(error) => RuleQueryResult::Incomplete(error.to_string()),
    }
}
