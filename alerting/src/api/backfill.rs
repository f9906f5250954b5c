//! Evaluates a group's recording rules over a past range. A request works for a few seconds and returns the
//! time from which the client continues. It uses the group's own evaluation times, so it can be repeated.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Charge, Params, Resource, Tenant, Warnings, success_of};
use saturn_model::{SeriesColumns, TenantId, TimestampMs};
use saturn_promql::{Value, VectorSample};
use saturn_query_frontend::QueryTime;
use saturn_ruler::rules::{Rule, RuleGroup, RuleQueryResult, Schedule, split_by_timestamp};
use serde_json::json;

use crate::config::INTERVAL_MS;
use crate::querier::RuleQuery;
use crate::service::Alerting;
use crate::tenant_store::replica::ReadConsistency;

/// A request starts no further batch after this time.
const REQUEST_TIME: Duration = Duration::from_secs(2);
/// The size of a batch of evaluations adapts to about this many samples for its largest rule.
const BATCH_SAMPLES: usize = 100_000;
const BATCH_EVALUATIONS_MAX: usize = 2_000;

struct Backfill<'a> {
    alerting: &'a Alerting,
    tenant: &'a TenantId,
    caller: &'a Caller,
    group: RuleGroup,
    step_ms: i64,
    bytes_max: usize,
}

/// `POST /api/v1/alerting/backfill`
pub(super) async fn backfill(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let required = |name| params.get(name).ok_or_else(|| ApiError::parameter(name, "a value is required"));
    let (namespace, name) = (required("namespace")?, required("group")?);
    let (start, end) = (params.required_time("start")?, params.required_time("end")?);
    if !(0..=end.0).contains(&start.0) || start > alerting.now() {
        return Err(ApiError::parameter("start", "must be in the past, after 1970 and before end"));
    }
    let mut groups = alerting.stored_groups(&tenant.id, ReadConsistency::Leader).await?.into_iter();
    let (_, group) = groups
        .find(|(stored, group)| stored.name.namespace == namespace && group.name == name)
        .ok_or_else(|| ApiError::not_found(format!("group {name} not found in namespace {namespace}")))?;
    if group.recording_rules().next().is_none() {
        return Err(ApiError::bad_data(format!("group {name} has no recording rules")));
    }
    // A value from incomplete input could not be corrected later.
    let (context, now) = (&alerting.evaluation, alerting.now());
    let end = end.min(TimestampMs(now.0 - context.wait_ms(&tenant.id)));
    if context
        .outages
        .recovery(&tenant.id)
        .is_some_and(|recovery| recovery.is_waiting(now) && end > recovery.outage.start)
    {
        return Err(ApiError::unavailable(
            "clients are still delivering samples from an outage: retry later",
        ));
    }

    let (schedule, by_range) =
        (Schedule::of(&tenant.id, namespace, &group, INTERVAL_MS), group.can_backfill_by_range());
    let (step_ms, bytes_max) = (schedule.interval_ms, tenant.limits.work_memory_max);
    let backfill =
        Backfill { alerting: &alerting, tenant: &tenant.id, caller: &caller, group, step_ms, bytes_max };
    let [queries, writes] =
        [Resource::Queries, Resource::Samples].map(|resource| Charge::new(&tenant, &caller, resource));
    let (mut next, began) = (schedule.next_after(TimestampMs(start.0 - 1)), Instant::now());
    let (mut batch, mut evaluations, mut samples) = (1, 0, 0);
    while next <= end && began.elapsed() < REQUEST_TIME {
        match alerting.limiter.admit(&queries).and_then(|_| alerting.limiter.admit(&writes)) {
            Err(_) if evaluations > 0 => break,
            admitted => admitted?,
        };
        let last = schedule.at_or_before(
            end.min(TimestampMs(next.0.saturating_add(step_ms.saturating_mul(batch as i64 - 1)))),
        );
        let counts = match backfill.evaluate(next..=last).await {
            // The batch may have been too large. The next request begins with a single evaluation.
            Err(_) if evaluations > 0 => break,
            counts => counts?,
        };
        alerting.limiter.charge(&queries, counts.len());
        alerting.limiter.charge(&writes, counts.iter().sum());
        (evaluations, samples) =
            (evaluations + (last.0 - next.0) / step_ms + 1, samples + counts.iter().sum::<usize>());
        next = schedule.next_after(last);
        let fitting = batch * BATCH_SAMPLES / counts.into_iter().max().unwrap_or(0).max(1);
        batch = if by_range { fitting.clamp(1, BATCH_EVALUATIONS_MAX.min(16 * batch)) } else { 1 };
    }
    let next = (next <= end).then(|| next.0 as f64 / 1000.0);
    Ok(success_of(
        &json!({"evaluations": evaluations, "samples": samples, "next": next}),
        &Warnings::default(),
    ))
}

impl Backfill<'_> {
    /// Evaluates the rules in order for a range of evaluation times. Returns the number of samples of each.
    async fn evaluate(&self, times: RangeInclusive<TimestampMs>) -> Result<Vec<usize>, ApiError> {
        let [start, end] = [times.start(), times.end()]
            .map(|time| TimestampMs(time.0 - self.group.query_offset_ms.unwrap_or(0)));
        let (before, mut counts) = (TimestampMs(start.0 - self.step_ms), Vec::new());
        for rule in self.group.recording_rules().collect::<Vec<_>>() {
            let failed = |reason: String| ApiError::execution(format!("rule {}: {reason}", rule.name));
            let mut results = split_by_timestamp(&self.query(rule, start, end).await?);
            results.append(&mut split_by_timestamp(&self.query(rule, before, before).await?));
            let series =
                self.group.backfilled_series(rule, results, start..=end, self.step_ms).map_err(failed)?;
            self.alerting.evaluation.appender.append_series(self.tenant, &series).await.map_err(|error| {
                if error.is_retryable() {
                    ApiError::unavailable(error.to_string())
                } else {
                    failed(error.to_string())
                }
            })?;
            counts
                .push(series.iter().map(|series| series.values.len() + series.histograms.values.len()).sum());
        }
        Ok(counts)
    }

    async fn query(
        &self,
        rule: &Rule,
        start: TimestampMs,
        end: TimestampMs,
    ) -> Result<Vec<SeriesColumns>, ApiError> {
        let time = QueryTime::Range { start, end, step_ms: self.step_ms };
        let query = RuleQuery {
            caller: Some(self.caller),
            ..RuleQuery::new(&rule.query, time).of_group(&self.group)
        };
        let labels: usize =
            self.group.labels_of(rule).iter().map(|(name, value)| name.len() + value.len()).sum();
        let bytes = |series: &SeriesColumns| {
            series.weight() * size_of::<VectorSample>() + 3 * (rule.name.len() + labels)
        };
        let reason = match self.alerting.evaluation.querier.query(self.tenant, query).await {
            RuleQueryResult::Complete(Value::Matrix(series))
                if series.iter().map(bytes).sum::<usize>() <= self.bytes_max =>
            {
                return Ok(series);
            }
            RuleQueryResult::Complete(_) => {
                "the result exceeds the tenant setting work_memory_max".to_owned()
            }
            RuleQueryResult::Incomplete(reason) => return Err(ApiError::unavailable(reason)),
            RuleQueryResult::Failed(reason) => reason,
        };
        Err(ApiError::execution(format!("rule {}: {reason}", rule.name)))
    }
}
