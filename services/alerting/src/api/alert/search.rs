//! Reads the history of one alert, of which only the fingerprint may be known.

use saturn_api::ApiError;
use saturn_model::{TenantId, TimestampMs};
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::state::AlertId;
use saturn_ruler::template::fingerprint;

use crate::api::history::Events;
use crate::rpc::{AlertFilter, EventQuery};
use crate::service::Alerting;
use crate::stored::Event;

/// The history covers this long before the given start, or before now.
const HISTORY_MS: i64 = 7 * 86_400_000;

/// The part of a tenant's history that is searched.
pub(super) struct HistorySearch<'a> {
    pub(super) alerting: &'a Alerting,
    pub(super) tenant: &'a TenantId,
    pub(super) start: Option<TimestampMs>,
}

impl HistorySearch<'_> {
    async fn read(&self, alert: Option<AlertFilter>) -> Result<Events, ApiError> {
        let end = self.alerting.now();
        let start = TimestampMs(self.start.unwrap_or(end).0.min(end.0).saturating_sub(HISTORY_MS));
        let query = EventQuery { tenant: self.tenant.clone(), start, end, are_annotations: false, alert };
        Events::read(self.alerting, query).await
    }

    /// The events that may concern an alert with these labels.
    pub(super) async fn with_labels(&self, id: AlertId, labels: LabelSet) -> Result<Events, ApiError> {
        self.read(Some(AlertFilter { id, labels: Some(labels) })).await
    }

    /// The events that may concern an alert that no rule and no Alertmanager has now.
    pub(super) async fn with_id(&self, id: AlertId) -> Result<Events, ApiError> {
        let own = self.read(Some(AlertFilter { id, labels: None })).await?;
        let has_id = |event: &&Event| event.alerts.contains(&id) || fingerprint(&event.labels) == id;
        let most_exact = own.events.iter().filter(has_id).max_by_key(|event| event.labels.len());
        // External labels change the fingerprint of an alert, and none of its notifications may be recorded.
        let Some(mut labels) = most_exact.map(|event| event.labels.clone()) else {
            return self.read(None).await;
        };

        let events = self.with_labels(id, labels.clone()).await?;
        if events.events.iter().any(|event| event.kind.is_of_rule()) {
            return Ok(events);
        }

        // Relabeling may have changed the values that the rule has recorded.
        labels.retain(|name, _| name == "alertname");
        self.with_labels(id, labels).await
    }
}
