//! The backfill API. A request works for a few seconds and returns the time from which the client continues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Charge, Params, Resource, Tenant, Warnings, success_of};
use saturn_cluster::Reply;
use saturn_model::TimestampMs;
use saturn_ruler::recompute::Plan;
use saturn_ruler::rules::Schedule;
use schemars::JsonSchema;
use serde::Serialize;

use crate::evaluator::backfill::{PastQueries, Priority, next_batch_size};
use crate::rpc::{AlertingRequest, SERVICE};
use crate::service::Alerting;
use crate::stored::StoredGroup;
use crate::tenant_store::replica::ReadConsistency;

/// A request starts no further batch after this time.
const REQUEST_TIME: Duration = Duration::from_secs(2);

#[derive(Serialize, JsonSchema)]
pub(super) struct BackfillProgress {
    evaluations: i64,
    samples: usize,
    /// The `start` of the next request in Unix seconds, or `None` at the end.
    next: Option<f64>,
}

struct Backfill<'a> {
    past: PastQueries<'a>,
    stored: &'a StoredGroup,
    /// Whether the group's evaluator does the work, so that it can replace samples and continue totals.
    is_recomputed: bool,
    step_ms: i64,
}

impl Backfill<'_> {
    /// Returns the number of samples of each rule.
    async fn evaluate(&self, first: TimestampMs, last: TimestampMs) -> Result<Vec<usize>, ApiError> {
        if self.is_recomputed {
            let serving = self.past.context.client.state.serving()?;
            let name = self.stored.name.clone();
            let shard = name.shard(serving.initial_shard_count(&name.tenant));
            let request =
                AlertingRequest::Backfill { name, version: self.stored.document.version, first, last };
            let Reply(outcome) = serving.cluster.call_leader_json(SERVICE, shard, &request).await?;
            if let Some(samples) = outcome? {
                return Ok(samples);
            }
        }
        self.past.backfill(first..=last, self.step_ms).await
    }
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
    let (stored, group) = groups
        .find(|(stored, group)| stored.name.namespace == namespace && group.name == name)
        .ok_or_else(|| ApiError::not_found(format!("group {name} not found in namespace {namespace}")))?;
    if group.recording_rules().next().is_none() {
        return Err(ApiError::bad_data(format!("group {name} has no recording rules")));
    }
    if group.is_shadow {
        return Err(ApiError::bad_data(format!(
            "group {name} is in shadow mode, and records nothing: run `saturnctl rules activate` first"
        )));
    }
    // An ordinary backfill cannot correct a value from incomplete input later.
    let (context, now) = (&alerting.evaluation, alerting.now());
    let end = end.min(TimestampMs(now.0 - context.wait_ms(&tenant.id, &group)));
    if context
        .outages
        .recovery(&tenant.id, &group)
        .is_some_and(|recovery| recovery.is_waiting(now) && end > recovery.outage.start)
    {
        return Err(ApiError::unavailable(
            "clients are still delivering samples from an outage: retry later",
        ));
    }

    let schedule = Schedule::of(&tenant.id, namespace, &group, tenant.limits.evaluation_interval_ms());
    let step_ms = schedule.interval_ms;
    let plan = Plan::of(namespace, stored.document.text.as_deref().unwrap_or_default(), &group, schedule);
    let past = PastQueries {
        context,
        tenant: &tenant.id,
        group: &group,
        calendar: plan.as_ref().and_then(|plan| plan.calendar.as_ref()),
        priority: Priority::User(Some(&caller)),
        bytes_max: tenant.limits.work_memory_max,
    };
    let is_recomputed = plan.is_some();
    let backfill = Backfill { past, stored: &stored, is_recomputed, step_ms };
    let by_range = is_recomputed || group.can_backfill_by_range();
    let [queries, writes] =
        [Resource::Queries, Resource::Samples].map(|resource| Charge::new(&tenant, &caller, resource));
    let (mut next, began) = (schedule.next_after(TimestampMs(start.0 - 1)), Instant::now());
    let (mut batch, mut evaluations, mut samples) = (1, 0, 0);
    while next <= end && began.elapsed() < REQUEST_TIME {
        match alerting
            .evaluation
            .limiter
            .admit(&queries)
            .and_then(|_| alerting.evaluation.limiter.admit(&writes))
        {
            Err(_) if evaluations > 0 => break,
            admitted => admitted?,
        };
        let last = schedule.at_or_before(
            end.min(TimestampMs(next.0.saturating_add(step_ms.saturating_mul(batch as i64 - 1)))),
        );
        let counts = match backfill.evaluate(next, last).await {
            // The batch may have been too large. The next request begins with a single evaluation.
            Err(_) if evaluations > 0 => break,
            counts => counts?,
        };
        alerting.evaluation.limiter.charge(&queries, counts.len());
        alerting.evaluation.limiter.charge(&writes, counts.iter().sum());
        (evaluations, samples) =
            (evaluations + (last.0 - next.0) / step_ms + 1, samples + counts.iter().sum::<usize>());
        next = schedule.next_after(last);
        batch = if by_range { next_batch_size(batch, &counts) } else { 1 };
    }
    let next = (next <= end).then(|| next.0 as f64 / 1000.0);
    Ok(success_of(&BackfillProgress { evaluations, samples, next }, &Warnings::default()))
}
