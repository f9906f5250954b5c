//! Runs the queries of rules.

use std::time::Duration;

use saturn_model::{TenantId, TimestampMs};
use saturn_query_frontend::{
    Asker, Detail, EarlierAnswers, LabelFilters, QueryAnswer, QueryError, QueryRequest, QueryTime,
};
use saturn_ruler::rules::Answer;

use crate::access::tenant::asker;
use crate::life::Serving;

/// Runs an instant query of a rule.
pub(super) async fn query(
    serving: &Serving,
    tenant: &TenantId,
    text: &str,
    time: TimestampMs,
    lookback_ms: Option<i64>,
) -> Answer {
    query_at(serving, tenant, text, QueryTime::Instant(time), (lookback_ms, Duration::ZERO)).await
}

/// Runs an instant or range query of a rule. The result may lack samples written within `age_max`.
pub(super) async fn query_at(
    serving: &Serving,
    tenant: &TenantId,
    text: &str,
    time: QueryTime,
    (lookback_ms, age_max): (Option<i64>, Duration),
) -> Answer {
    let tenant = serving.coordinator.tenant(tenant);
    if tenant.is_suspended {
        return Answer::Failed(format!("tenant {} is suspended", tenant.id));
    }
    let request = QueryRequest {
        // Rules go ahead of dashboards in the query queue, because a missed alert is worse than a slow graph.
        asker: Asker { is_critical: true, by: "rules".into(), ..asker(&tenant) },
        text: text.to_owned(),
        time,
        timeout: None,
        lookback_ms,
        answers: EarlierAnswers::Used,
        age_max,
        detail: Detail::Enough,
        filters: LabelFilters::default(),
    };
    match serving.frontend.query(request).await {
        Ok(QueryAnswer { value, missing, .. }) if missing.is_empty() => Answer::Complete(value),
        Ok(QueryAnswer { missing, .. }) => Answer::Incomplete(missing.join("; ")),
        Err(
            error @ (QueryError::Invalid { .. } | QueryError::InvalidRange(_) | QueryError::Execution(_)),
        ) => Answer::Failed(error.to_string()),
        // These errors say nothing about the data.
        Err(error) => Answer::Incomplete(error.to_string()),
    }
}
