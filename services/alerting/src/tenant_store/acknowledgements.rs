//! Acknowledges alerts, and ends acknowledgements. Each belongs to one alert, so it outlasts changes of the routes.

use saturn_cluster::documents::RequestError;
use saturn_model::{Matcher, TimestampMs, work};
use saturn_ring::SAFE_DEFAULTS_VERSION;
use saturn_ruler::alertmanager::state::{
    Acknowledgement, AcknowledgementSubject, NotifierRecord, NotifierState, StoredAlert,
};
use saturn_ruler::template::fingerprint;

use super::{TenantState, TenantStore};
use crate::rpc::{AcknowledgeRequest, AlertSelection};
use crate::stored::{Event, EventKind};

/// Maximum size of the name and comment of an acknowledgement. Anyone with a link can write them.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 1000;

impl TenantStore {
    pub(super) async fn acknowledge(
        &self,
        state: &mut TenantState,
        request: &AcknowledgeRequest,
        now: TimestampMs,
    ) -> Result<usize, RequestError> {
        let AcknowledgeRequest { alerts, by, comment, until } = request;
        let bytes = by.len() + comment.len();
        if bytes > ACKNOWLEDGEMENT_BYTES_MAX {
            let text = format!(
                "name and comment total {bytes} bytes, exceeding the limit of {ACKNOWLEDGEMENT_BYTES_MAX}: \
                 shorten them"
            );
            return Err(RequestError::rejected(400, text));
        }

        let mut changes = Vec::new();
        let mut events = Vec::new();
        for alert in firing_alerts(state.notifier.state(), alerts, now)? {
            let acknowledgement = Acknowledgement {
                subject: AcknowledgementSubject::Alert(fingerprint(&alert.labels)),
                by: by.clone(),
                comment: comment.clone(),
                at: now,
                until: *until,
            };
            changes.extend(state.notifier.acknowledge(acknowledgement).into_iter().flatten());
            events.push(Event { detail: comment.clone(), ..event(EventKind::Acknowledged, alert, by, now) });
        }

        let count = events.len();
        if count == 0 {
            let text = match alerts {
                AlertSelection::Selected(selector) => format!("no firing alert matches {selector}"),
                AlertSelection::Group(_) => "these alerts are already resolved".to_owned(),
                AlertSelection::Alert(_) => "the built-in Alertmanager has no such firing alert".to_owned(),
            };
            return Err(RequestError::rejected(404, text));
        }
        work::check()?;
        self.change(state, changes, events).await?;
        Ok(count)
    }

    pub(super) async fn unacknowledge(
        &self,
        state: &mut TenantState,
        alerts: &AlertSelection,
        by: &str,
        now: TimestampMs,
    ) -> Result<usize, RequestError> {
        let supported = self.store.require_version(SAFE_DEFAULTS_VERSION, "cannot end an acknowledgement");
        supported.map_err(|error| RequestError::rejected(503, error.to_string()))?;

        let mut changes = Vec::new();
        let mut events = Vec::new();
        for alert in firing_alerts(state.notifier.state(), alerts, now)? {
            let ended = state.notifier.unacknowledge(fingerprint(&alert.labels));
            events.extend((!ended.is_empty()).then(|| event(EventKind::Unacknowledged, alert, by, now)));
            changes.extend(ended);
        }

        let count = events.len();
        work::check()?;
        self.change(state, changes, events).await?;
        Ok(count)
    }
}

pub(super) fn firing_alerts<'a>(
    state: &'a NotifierState,
    selection: &AlertSelection,
    now: TimestampMs,
) -> Result<Vec<&'a StoredAlert>, RequestError> {
    let matchers = match selection {
        AlertSelection::Selected(selector) => saturn_promql::parse_selector(selector)
            .map_err(|error| RequestError::rejected(400, error.to_string()))?,
        AlertSelection::Group(_) | AlertSelection::Alert(_) => Vec::new(),
    };
    let is_selected = |alert: &StoredAlert| match selection {
        AlertSelection::Selected(_) => matchers.iter().all(|matcher| matches(matcher, alert)),
        AlertSelection::Group(id) => alert.has_been_in(id),
        AlertSelection::Alert(id) => fingerprint(&alert.labels) == *id,
    };

    let alerts = state.records().filter_map(|record| match record {
        NotifierRecord::Alert(alert) if !alert.is_resolved(now) && is_selected(alert) => Some(alert),
        _ => None,
    });
    Ok(alerts.collect())
}

fn matches(matcher: &Matcher, alert: &StoredAlert) -> bool {
    matcher.matches_within_budget(alert.labels.get(matcher.name()).map_or("", String::as_str))
}

fn event(kind: EventKind, alert: &StoredAlert, by: &str, at: TimestampMs) -> Event {
    Event {
        at,
        kind,
        labels: alert.labels.clone(),
        by: by.to_owned(),
        detail: String::new(),
        // Without this, the event would also appear in the history of alerts that have further labels.
        alerts: vec![fingerprint(&alert.labels)],
        matchers: Vec::new(),
    }
}
