//! Cleanup after a rule group is changed or deleted: resolves its alerts and marks its series stale.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{Labels, METRIC_NAME};
use saturn_promql::{Value, VectorSample};
use saturn_ruler::rules::{AlertState, GroupState, RuleQueryResult, alerts_to_send};

use super::evaluator::Evaluator;
use crate::error::AlertingError;
use crate::querier::RuleQuery;

/// Ends the alerts and series of an old group version that `next` does not continue.
///
/// This is not repeated after a node failure. The alerts then resolve after an hour, and the series end after
/// the query lookback.
pub(crate) async fn clean_up(old: Arc<Evaluator>, next: Option<GroupState>) {
    resolve(&old, next.as_ref()).await;
    // A group that continues writes its stale markers in its next evaluation.
    if next.is_none() {
        // A group that was only renamed has written the same series by then.
        let interval_ms = old.schedule.interval_ms.unsigned_abs();
        tokio::time::sleep(Duration::from_millis(2 * interval_ms)).await;
        if let Err(error) = mark_series_stale(&old).await {
            tracing::info!(
                group = old.group.name, %error,
                "cannot mark the series of deleted rules as stale"
            );
        }
    }
}

async fn resolve(old: &Evaluator, next: Option<&GroupState>) {
    let now = old.context.now();
    let continued: BTreeSet<&Labels> =
        next.iter().flat_map(|next| &next.rules).flat_map(|rule| rule.alerts.keys()).collect();
    let mut state = (*old.state()).clone();
    for rule in &mut state.rules {
        rule.alerts.retain(|labels, alert| {
            let AlertState::Firing { since, .. } = alert.state else { return false };
            alert.state = AlertState::Resolved { fired_at: since, at: now };
            !continued.contains(labels)
        });
    }
    let alerts = alerts_to_send(&old.group, &mut state, now, &old.send_options());
    if !alerts.is_empty()
        && let Err(error) = old.send(&alerts).await
    {
        tracing::warn!(
            group = old.group.name, %error,
            "cannot resolve the alerts of deleted rules"
        );
    }
}

async fn mark_series_stale(old: &Evaluator) -> Result<(), AlertingError> {
    let mut markers = old.state().stale_markers(old.context.now());
    let others = written_by_others(old, &markers).await?;
    markers.retain(|marker| !others.contains(&marker.labels));
    Ok(old.context.appender.append(old.tenant(), &markers).await?)
}

/// The series with these metric names that were written since the group ended.
async fn written_by_others(
    old: &Evaluator,

    markers: &[VectorSample],
) -> Result<BTreeSet<Labels>, AlertingError> {
    let names: BTreeSet<&str> = markers.iter().filter_map(|marker| marker.labels.get(METRIC_NAME)).collect();
    let mut found = BTreeSet::new();
    for name in names {
        let (text, time) = (format!("{{__name__={name:?}}}"), old.context.now());
        let lookback_ms = Some(old.schedule.interval_ms * 3 / 2);
        let query = RuleQuery { lookback_ms, ..RuleQuery::instant(&text, time) };
        match old.context.querier.query(old.tenant(), query).await {
            RuleQueryResult::Complete(Value::Vector(samples)) => {
                found.extend(samples.into_iter().map(|sample| sample.labels))
            }
            RuleQueryResult::Complete(_) => {}
            RuleQueryResult::Incomplete(reason) | RuleQueryResult::Failed(reason) => {
                return Err(AlertingError::Query(reason));
            }
        }
    }
    Ok(found)
}
