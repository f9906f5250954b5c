//! Handles the requests of a tenant's Alertmanager API within the tenant's limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use saturn_cluster::documents::{Document, RequestError};
use saturn_cluster::store::StoreError;
use saturn_cluster::{encode_json, failpoints};
use saturn_model::{Limits, MatchOp, TimestampMs};
use saturn_ruler::alertmanager::api::{self, ServerInfo, WriteResponse};
use saturn_ruler::alertmanager::check::timeline;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::notifier::{AlertSource, Notifier, NotifierSettings};
use saturn_ruler::alertmanager::routing::RouteTree;
use saturn_ruler::alertmanager::state::{NotifierRecord, StateChange};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use serde_json::Value;

use super::{TenantState, TenantStore, for_rules, for_stored_state};
use crate::rpc::{AcknowledgeRequest, AlertSelection, AlertmanagerReply, RoutePreview, TenantRequest};
use crate::stored::{CONFIGURATION_PATH, Event, EventKind};

impl TenantStore {
    pub(super) fn read_alertmanager(
        &self,
        notifier: &Notifier,
        path: &str,
        parameters: &[(String, String)],
        now: TimestampMs,
    ) -> api::ApiResponse {
        match path {
            "status" => {
                let version = env!("CARGO_PKG_VERSION").to_owned();
                api::get_status(notifier, &ServerInfo { version, ..ServerInfo::default() })
            }
            "receivers" => api::get_receivers(notifier),
            "alerts" => api::get_alerts(notifier, parameters, now),
            "alerts/groups" => api::get_groups(notifier, parameters, now),
            "silences" => api::get_silences(notifier, parameters, now),
            _ => api::get_silence(notifier, path.trim_start_matches("silence/"), now),
        }
    }

    /// Stores posted alerts. At the tenant's limit, only alerts that are already known are renewed or
    /// resolved.
    pub(super) async fn post_alerts(
        &self,
        state: &mut TenantState,
        source: &AlertSource,
        body: &Value,
        limits: &Limits,
    ) -> Result<Bytes, RequestError> {
        self.extend_alerts_after_outage(state).await?;
        let now = self.context.now();
        let WriteResponse { response, changes } = api::post_alerts(&state.notifier, source, body, now);
        let entries = self.entries(&changes, &[])?;
        if let Err(over_quota) = self.store.check_quota(&self.tenant, limits, &entries)? {
            drop((changes, entries));
            let budget = self.context.pool.budget(&self.tenant, limits.work());
            let known = budget.enter(|| api::post_known_alerts(&state.notifier, source, body, now));
            // A renewal can make an alert a little larger.
            let limits = Limits {
                alerts_bytes_max: limits.alerts_bytes_max.saturating_add(limits.alerts_bytes_max / 8),
                ..limits.clone()
            };
            budget.scope(self.change_within(state, known.changes, Vec::new(), &limits)).await?;
            return Err(over_quota.into());
        }
        self.commit(state, changes, entries).await?;
        failpoints::hit("alerts: taken in");
        Ok(encode_api_response(response))
    }

    pub(super) async fn set_silence(
        &self,
        state: &mut TenantState,
        body: &Value,
        new_id: &str,
        limits: &Limits,
    ) -> Result<Bytes, RequestError> {
        let now = self.context.now();
        let WriteResponse { response, changes } = api::post_silence(&state.notifier, body, now, new_id);
        let events = changes.iter().filter_map(|change| silence_event(change, now)).collect();
        self.change_within(state, changes, events, limits).await?;
        Ok(encode_api_response(response))
    }

    pub(super) async fn end_silence(
        &self,
        state: &mut TenantState,
        id: &str,
        by: &str,
    ) -> Result<Bytes, RequestError> {
        let now = self.context.now();
        let WriteResponse { response, changes } = api::delete_silence(&state.notifier, id, now);
        let events = changes.iter().filter_map(|change| silence_event(change, now));
        let events =
            events.map(|event| Event { kind: EventKind::SilenceEnded, by: by.to_owned(), ..event }).collect();
        self.change(state, changes, events).await?;
        Ok(encode_api_response(response))
    }

    /// Deletes the expired silences to make room. Returns whether there were any.
    pub(super) async fn drop_expired_silences(&self) -> Result<bool, StoreError> {
        let state = &mut *self.state.lock().await;
        let changes = state.notifier.state().without_expired_silences(self.context.now());
        let is_any = !changes.is_empty();
        self.change(state, changes, Vec::new()).await?;
        Ok(is_any)
    }

    /// Stores or deletes the configuration, and moves the alerts to the groups of its routes.
    pub(super) async fn configure(
        &self,
        state: &mut TenantState,
        text: Option<String>,
        by: String,
        limits: &Limits,
    ) -> Result<(), RequestError> {
        let now = self.context.now();
        let active = match &text {
            Some(text) => Arc::new(
                TenantAlertmanagerConfig::parse(text, now)
                    .map_err(|error| RequestError::rejected(400, error.to_string()))?,
            ),
            None => Arc::clone(&self.context.fallback),
        };
        if state.configuration.as_ref().and_then(|document| document.text.as_ref()) == text.as_ref() {
            return Ok(());
        }
        let document = Document { version: state.next_version(), at: now, by, text };
        state.notifier.configure(Arc::new(active.config.clone()), NotifierSettings::default());
        // The new routes may multiply the groups, so they must fit before the configuration is stored.
        let stored = async {
            let budget = self.context.pool.budget(&self.tenant, for_stored_state(limits.work()));
            let changes = budget.enter(|| state.notifier.regroup(now));
            let entries = budget.enter(|| self.entries(&changes, &[]))?;
            self.store.check_quota(&self.tenant, &for_rules(limits), &entries)??;
            self.documents()
                .replace(CONFIGURATION_PATH, &document, &document, state.configuration.as_ref())
                .await?;
            Ok::<_, RequestError>((changes, entries))
        };
        let (changes, entries) = stored.await.inspect_err(|_| {
            state
                .notifier
                .configure(Arc::new(state.active_config.config.clone()), NotifierSettings::default())
        })?;
        (state.configuration, state.active_config) = (Some(document), active);
        Ok(self.commit(state, changes, entries).await?)
    }
}

/// Returns whether a request visits all of a tenant's alerts, which needs a larger budget. Its filters must
/// still fit into the current one.
pub(super) fn charge_listing(request: &TenantRequest) -> bool {
    match request {
        TenantRequest::Alertmanager { parameters, .. } => api::charge_filters(parameters),
        TenantRequest::Acknowledge(AcknowledgeRequest { alerts, .. })
        | TenantRequest::Unacknowledge { alerts, .. } => {
            if let AlertSelection::Selected(selector) = alerts {
                drop(saturn_promql::parse_selector(selector));
            }
        }
        TenantRequest::Group(_) => {}
        _ => return false,
    }
    true
}

/// The receivers of an alert with these labels, and when they are notified.
pub(super) fn route(
    config: &AlertmanagerConfig,
    labels: BTreeMap<String, String>,
    now: TimestampMs,
) -> RoutePreview {
    let (config, labels) = (Arc::new(config.clone()), labels.into_iter().collect());
    let tree = RouteTree::new(&config);
    let receivers = tree.matching(&labels).into_iter().map(|route| route.receiver.clone()).collect();
    let timeline = timeline(&config, &labels, now).iter().map(ToString::to_string).collect();
    RoutePreview { receivers, timeline }
}

pub(super) fn encode_api_response(response: api::ApiResponse) -> Bytes {
    encode_json(&AlertmanagerReply { status: response.status, body: response.body.unwrap_or(Value::Null) })
}

/// The history event for a change of a silence.
fn silence_event(change: &StateChange, now: TimestampMs) -> Option<Event> {
    let StateChange::Put(NotifierRecord::Silence(silence)) = change else { return None };
    let labels =
        silence.matchers.iter().map(|matcher| (matcher.name().to_owned(), matcher.value().to_owned()));
    let (by, detail) = (silence.created_by.clone(), silence.comment.clone());
    let is_plain = silence.matchers.iter().all(|matcher| matcher.op() == MatchOp::Equal);
    Some(Event {
        at: now,
        kind: EventKind::Silenced,
        labels: labels.collect(),
        by,
        detail,
        alerts: Vec::new(),
        matchers: silence.matchers.iter().filter(|_| !is_plain).map(ToString::to_string).collect(),
    })
}
