//! The backfill API. A request works for a few seconds and returns the time from which the client continues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Charge, Params, Resource, Tenant, Warnings, success_of};
use saturn_cluster::Reply;
use saturn_model::TimestampMs;
use saturn_ruler::recompute::Plan;
use saturn_ruler::rules::{BackfillPart, Rule, RuleGroup, Schedule};
use saturn_ruler::slo::{SLO_NAMESPACE, Slo};
use schemars::JsonSchema;
use serde::Serialize;

use crate::evaluator::backfill::{Backfill, Replacing};
use crate::evaluator::past_queries::{PastQueries, Priority, next_batch_size};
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
    /// The earlier results that were not replaced, because their input is incomplete.
    kept: usize,
    /// The `start` of the next request in Unix seconds, or `None` at the end.
    next: Option<f64>,
}

struct GroupBackfill<'a> {
    backfill: Backfill<'a>,
    stored: &'a StoredGroup,
    /// Whether the group is that of an SLO or an aggregate. Its evaluator does the work, so that it can continue totals.
    is_generated: bool,
    only_events: bool,
}

impl GroupBackfill<'_> {
    /// Returns the number of samples of each rule.
    async fn evaluate(&self, first: TimestampMs, last: TimestampMs) -> Result<Vec<usize>, ApiError> {
        if self.is_generated {
            let serving = self.backfill.past.context.client.state.serving()?;
            let name = self.stored.name.clone();
            let shard = name.shard(serving.initial_shard_count(&name.tenant));
            let request = AlertingRequest::Backfill {
                name,
                version: self.stored.document.version,
                first,
                last,
                only_events: self.only_events,
            };
            let Reply(outcome) = serving.cluster.call_leader_json(SERVICE, shard, &request).await?;
            if let Some(samples) = outcome? {
                return Ok(samples);
            }
        }
        self.backfill.run(first..=last).await
    }
}

/// The recording rules of a group that the parameter `rule` selects.
fn selected_rules<'a>(
    group: &'a RuleGroup,
    params: &Params,
    is_divisible: bool,
) -> Result<Vec<&'a Rule>, ApiError> {
    let invalid = || ApiError::parameter("rule", "expected the position of a recording rule, from 0");
    let rule = params.get("rule").map(str::parse).transpose().map_err(|_| invalid())?;
    if rule.is_some() && !is_divisible {
        return Err(ApiError::parameter("rule", "the rules of this group can only be backfilled together"));
    }

    let rules = Vec::from_iter(BackfillPart { group, rule }.rules());
    if rules.is_empty() { Err(invalid()) } else { Ok(rules) }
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
    let mut others = alerting.stored_groups(&tenant.id, ReadConsistency::Leader).await?;
    let position = others
        .iter()
        .position(|(stored, group)| stored.name.namespace == namespace && group.name == name)
        .ok_or_else(|| ApiError::not_found(format!("group {name} not found in namespace {namespace}")))?;
    let (stored, group) = others.swap_remove(position);
    if group.recording_rules().next().is_none() {
        return Err(ApiError::bad_data(format!("group {name} has no recording rules")));
    }
    if group.is_shadow {
        return Err(ApiError::bad_data(format!(
            "group {name} is in shadow mode, and records nothing: run `saturnctl rules activate` first"
        )));
    }
    // Nothing corrects a value from incomplete input later.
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
    let is_generated = plan.is_some() && !group.is_recomputed;
    let by_range = is_generated || group.can_backfill_by_range();
    let mut rules = selected_rules(&group, &params, by_range && !is_generated)?;
    let only_events = params.flag("events")? && namespace == SLO_NAMESPACE;
    rules.retain(|rule| !only_events || Slo::records_events(rule));
    let recorded_by_others = others.iter().flat_map(|(_, other)| other.recording_rules());
    let replacing = (!is_generated).then(|| Replacing {
        shared_metrics: recorded_by_others.map(|rule| rule.name.as_str()).collect(),
        with_feedback: group.rules_with_feedback(),
        kept: 0.into(),
    });
    let backfill = GroupBackfill {
        backfill: Backfill { past, rules, interval_ms: step_ms, replacing },
        stored: &stored,
        is_generated,
        only_events,
    };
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
    let kept = backfill.backfill.replacing.map_or(0, |replacing| replacing.kept.into_inner());
    Ok(success_of(&BackfillProgress { evaluations, samples, kept, next }, &Warnings::default()))
}
