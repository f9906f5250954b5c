//! Restores the `for` state of alerts from `ALERTS_FOR_STATE` series, for a tenant that migrates from
//! Prometheus. Groups that Saturn has evaluated before have their own stored state.

use std::collections::BTreeMap;

use saturn_model::{Labels, METRIC_NAME, TenantId, TimestampMs};
use saturn_promql::{SampleValue, Value};
use saturn_ruler::rules::{AlertState, GroupChanges, GroupState, Rule, RuleGroup, RuleKind, RuleQueryResult};

use crate::querier::{Querier, RuleQuery};

/// After a longer outage, alerts start again.
const LOOKBACK_MS: i64 = 3_600_000;

/// Corrects the activation times of the alerts of a group's first evaluation.
pub(crate) async fn from_series(
    querier: &Querier,
    tenant: &TenantId,
    group: &RuleGroup,
    state: &mut GroupState,
    changes: &mut GroupChanges,
) {
    for (index, (rule, state)) in group.rules.iter().zip(&mut state.rules).enumerate() {
        let RuleKind::Alerting(alerting) = &rule.kind else { continue };
        if !state.alerts.values().any(|alert| alert.state == AlertState::Pending) {
            continue;
        }
        // This evaluation has already written its own sample.
        let before = TimestampMs(changes.eval_time.0 - 1);
        // If a query fails, the alerts start again.
        let began = active_since(querier, tenant, rule, before).await.unwrap_or_default();
        let seen = times(querier, tenant, &format!("timestamp({})", series_of(rule)), before)
            .await
            .unwrap_or_default();
        let of_rule = changes.alerts.iter_mut().filter(|change| change.rule == index);
        let mut changed: BTreeMap<Labels, _> =
            of_rule.map(|change| (change.labels.clone(), change)).collect();
        for (labels, alert) in &mut state.alerts {
            let Some((began, seen)) = began.get(labels).zip(seen.get(labels)) else { continue };
            alert.restore(alerting, *began, *seen, changes.eval_time);
            if let Some(change) = changed.get_mut(labels) {
                change.after = Some(alert.clone());
            }
        }
    }
}

fn series_of(rule: &Rule) -> String {
    format!("ALERTS_FOR_STATE{{alertname={:?}}}", rule.name)
}

/// The alerts of a rule that were active at a time, with their activation times. `None` if the query fails.
pub(super) async fn active_since(
    querier: &Querier,
    tenant: &TenantId,
    rule: &Rule,
    time: TimestampMs,
) -> Option<BTreeMap<Labels, TimestampMs>> {
    times(querier, tenant, &series_of(rule), time).await
}

/// The values of an instant query as times, by labels without the metric name.
async fn times(
    querier: &Querier,
    tenant: &TenantId,
    text: &str,
    time: TimestampMs,
) -> Option<BTreeMap<Labels, TimestampMs>> {
    let RuleQueryResult::Complete(Value::Vector(samples)) = querier
        .query(tenant, RuleQuery { lookback_ms: Some(LOOKBACK_MS), ..RuleQuery::instant(text, time) })
        .await
    else {
        return None;
    };
    let values = samples.into_iter().filter_map(|sample| {
        let SampleValue::Float(value) = sample.value else { return None };
        let mut labels = sample.labels.to_builder();
        labels.remove(METRIC_NAME);
        Some((labels.build(), TimestampMs((value * 1000.0) as i64)))
    });
    Some(values.collect())
}
