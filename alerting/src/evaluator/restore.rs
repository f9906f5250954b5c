//! Restores the `for` state of alerts from `ALERTS_FOR_STATE` series, for a tenant that migrates from
//! Prometheus. Groups that Saturn has evaluated before have their own stored state.

use std::collections::BTreeMap;

use saturn_model::{Labels, METRIC_NAME, TenantId, TimestampMs};
use saturn_promql::{SampleValue, Value};
use saturn_ruler::rules::{AlertState, GroupChanges, GroupState, RuleGroup, RuleKind, RuleQueryResult};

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
        let series = format!("ALERTS_FOR_STATE{{alertname={:?}}}", rule.name);
        // This evaluation has already written its own sample.
        let before = TimestampMs(changes.eval_time.0 - 1);
        let began = values(querier, tenant, &series, before).await;
        let seen = values(querier, tenant, &format!("timestamp({series})"), before).await;
        let of_rule = changes.alerts.iter_mut().filter(|change| change.rule == index);
        let mut changed: BTreeMap<Labels, _> =
            of_rule.map(|change| (change.labels.clone(), change)).collect();
        for (labels, alert) in &mut state.alerts {
            let Some((began, seen)) = began.get(labels).zip(seen.get(labels)) else { continue };
            alert.restore(alerting, milliseconds(*began), milliseconds(*seen), changes.eval_time);
            if let Some(change) = changed.get_mut(labels) {
                change.after = Some(alert.clone());
            }
        }
    }
}

/// The values of an instant query, by labels without the metric name. Empty if the query fails; the alerts
/// then start again.
async fn values(
    querier: &Querier,
    tenant: &TenantId,
    text: &str,
    time: TimestampMs,
) -> BTreeMap<Labels, f64> {
    let RuleQueryResult::Complete(Value::Vector(samples)) = querier
        .query(tenant, RuleQuery { lookback_ms: Some(LOOKBACK_MS), ..RuleQuery::instant(text, time) })
        .await
    else {
        return BTreeMap::new();
    };
    let values = samples.into_iter().filter_map(|sample| {
        let SampleValue::Float(value) = sample.value else { return None };
        let mut labels = sample.labels.to_builder();
        labels.remove(METRIC_NAME);
        Some((labels.build(), value))
    });
    values.collect()
}

fn milliseconds(seconds: f64) -> TimestampMs {
    TimestampMs((seconds * 1000.0) as i64)
}
