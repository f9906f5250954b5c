//! Explains why an alert did or did not fire, by evaluating its rule again over a time range.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Charge, Params, Resource, Tenant, Warnings, success_of, to_json};
use saturn_model::{TenantId, TimestampMs, work};
use saturn_promql::{Value, format_duration};
use saturn_query_frontend::QueryError;
use saturn_ruler::rules::{
    AlertCondition, EvaluationStep, Explanation, GroupEvaluation, GroupState, RuleGroup, RuleKind,
    RuleQueryResult, Schedule,
};
use schemars::JsonSchema;
use serde::Serialize;

use crate::evaluator::context::EvaluationContext;
use crate::querier::RuleQuery;
use crate::service::Alerting;
use crate::tenant_store::replica::ReadConsistency;
use crate::timing::Timing;

/// Default time range.
const DEFAULT_RANGE_MS: i64 = 3_600_000;
/// Maximum number of evaluations per request.
const EVALUATIONS_MAX: i64 = 2_000;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Explanations {
    slots: Vec<Explanation>,
    /// When this version of the rule group was stored, in Unix milliseconds. Earlier slots show what it would have done.
    stored_ms: i64,
}

/// `GET /api/v1/alerts/why`: explains the alert `rule` in `namespace` and `group`. Among rules with the same name, `index`
/// selects the one at this position in the group.
pub(crate) async fn explain_alert(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let required = |name| params.get(name).ok_or_else(|| ApiError::parameter(name, "a value is required"));
    let (namespace, group_name, name) = (required("namespace")?, required("group")?, required("rule")?);
    let end = params.time("end")?.unwrap_or(alerting.now());
    let start = params.time("start")?.unwrap_or(TimestampMs(end.0 - DEFAULT_RANGE_MS));
    let groups = alerting.stored_groups(&tenant.id, ReadConsistency::Leader).await?;
    let mut found = groups
        .into_iter()
        .filter(|(stored, group)| stored.name.namespace == namespace && group.name == group_name);
    let missing = || {
        ApiError::not_found(format!(
            "alerting rule {name} not found in group {group_name} of namespace {namespace}"
        ))
    };
    let (stored, mut group) = found.next().ok_or_else(missing)?;
    let timing = Timing::of(&tenant.id, namespace, &group, &tenant.limits);
    let whole = group.clone();
    let mut infos = select_rule(&mut group, name, &params)?;
    let Some(RuleKind::Alerting(alert)) = group.rules.first().map(|rule| &rule.kind) else {
        return Err(missing());
    };

    // The alert may have become active before the requested range.
    let since = TimestampMs(start.0 - alert.for_ms.saturating_add(alert.keep_firing_for_ms).min(1 << 60));
    let fits = |schedule: Schedule| {
        (end.0 - schedule.at_or_before(since).0) / schedule.interval_ms <= EVALUATIONS_MAX
    };
    let mut schedule = timing.of_rule(&whole, &group.rules[0]);
    if !fits(schedule) {
        schedule = timing.schedule;
        infos.push(format!(
            "this shows one evaluation every {}, because there are too many at the rule's alert_interval",
            format_duration(schedule.interval_ms)
        ));
    }
    let first = schedule.at_or_before(since);
    if !fits(schedule) {
        let text = format!(
            "time range covers more than {EVALUATIONS_MAX} evaluations of this rule: select a shorter range"
        );
        return Err(ApiError::bad_data(text));
    }

    let (charge, began) = (Charge::new(&tenant, &caller, Resource::Queries), Instant::now());
    alerting.evaluation.limiter.admit(&charge)?;
    let (mut state, mut at, mut explained) = (GroupState::new(&group), first, Vec::new());
    while at <= end {
        if began.elapsed() > tenant.limits.query_timeout {
            return Err(QueryError::Timeout { stage: "expression evaluation" }.into());
        }
        // An evaluation runs the rule's query and that of its operand.
        alerting.evaluation.limiter.charge(&charge, 2);
        let explaining = explain(&alerting.evaluation, (&tenant.id, &caller), &group, &state, at);
        let (next, reasons) =
            alerting.evaluation.pool.budget(&tenant.id, tenant.limits.work()).scope(explaining).await?;
        tokio::task::yield_now().await;
        if at >= start {
            work::charge_bytes(2 * to_json(&reasons).len())?;
            explained.extend(reasons);
        }
        state = next;
        at = schedule.next_after(at);
    }
    let explanations = Explanations { slots: explained, stored_ms: stored.document.at.0 };
    Ok(success_of(&explanations, &Warnings { infos, ..Warnings::default() }))
}

/// Removes all other rules from the group. Returns a note if the request leaves open which rule it means.
fn select_rule(group: &mut RuleGroup, name: &str, params: &Params) -> Result<Vec<String>, ApiError> {
    let index = params.get("index").map(str::parse::<usize>).transpose();
    let index = index
        .map_err(|_| ApiError::parameter("index", "expected the position of a rule in its group, from 0"))?;
    let is_wanted = |position: &usize| {
        let rule = &group.rules[*position];
        rule.name == name
            && matches!(rule.kind, RuleKind::Alerting(_))
            && index.is_none_or(|index| index == *position)
    };
    let positions = Vec::from_iter((0..group.rules.len()).filter(is_wanted));

    group.rules = Vec::from_iter(positions.first().map(|first| group.rules[*first].clone()));
    let note = format!("the rules at the indexes {positions:?} have this name; this is the first of them");
    Ok(Vec::from_iter((positions.len() > 1).then_some(note)))
}

/// Evaluates the group once without writing anything. Returns the new state and the reasons for it.
async fn explain(
    context: &EvaluationContext,
    (tenant, caller): (&TenantId, &Caller),
    group: &RuleGroup,
    before: &GroupState,
    at: TimestampMs,
) -> Result<(GroupState, Vec<Explanation>), ApiError> {
    let mut evaluation = GroupEvaluation::new(group, before, at, 0, context.server());
    let mut time = at;
    loop {
        let result = match evaluation.next() {
            EvaluationStep::Query { text, time: query_time } => {
                time = query_time;
                Some(
                    context
                        .querier
                        .query(
                            tenant,
                            RuleQuery { caller: Some(caller), ..RuleQuery::instant(text, query_time) },
                        )
                        .await,
                )
            }
            EvaluationStep::Write(_) => None,
            EvaluationStep::Done => break,
        };
        match result {
            Some(result) => evaluation.complete_query(result),
            None => evaluation.complete_write(Ok(())),
        }
    }
    work::check()?;
    let (after, _) = evaluation.finish();
    let rule = &group.rules[0];
    let condition = AlertCondition::of(rule);
    let operand = match context
        .querier
        .query(tenant, RuleQuery { caller: Some(caller), ..RuleQuery::instant(&condition.operand, time) })
        .await
    {
        RuleQueryResult::Complete(Value::Vector(samples)) => samples,
        RuleQueryResult::Complete(_) => Vec::new(),
        RuleQueryResult::Incomplete(reason) => return Err(ApiError::unavailable(reason)),
        RuleQueryResult::Failed(reason) => return Err(ApiError::bad_data(reason)),
    };
    let reasons = condition.explain(group, rule, &operand, &after.rules[0], at);
    Ok((after, reasons))
}
