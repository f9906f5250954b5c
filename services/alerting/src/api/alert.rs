//! `GET /api/v1/alert/{fingerprint}`: one alert, from its rule, the Alertmanager and the history.

mod graph;
mod origin;
mod search;

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use saturn_api::{ApiError, Params, Tenant, success_of};
use saturn_cluster::clock::rfc3339;
use saturn_model::TenantId;
use saturn_promql::format_value;
use saturn_ruler::alertmanager::api::types::{AlertStatus, GettableAlert, GettableSilence};
use saturn_ruler::alertmanager::matchers::{LabelSet, MatcherSyntax, parse_matchers};
use saturn_ruler::alertmanager::state::AlertId;
use saturn_ruler::rules::{AlertState, RuleHealth, RuleKind};
use saturn_ruler::template::fingerprint;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::graph::AlertGraph;
use self::origin::Origin;
use self::search::HistorySearch;
use super::history::{Events, HistoryEvent};
use super::notifications::{self, Acknowledgement, DeliveryFailure};
use super::rules::GroupWithState;
use crate::rpc::TenantRequest;
use crate::service::Alerting;
use crate::stored::{Event, EventKind};
use crate::ui_links::{format_fingerprint, parse_fingerprint};

const EVENTS_SHOWN_MAX: usize = 200;

/// The fingerprint in a path, which may also contain the tenant.
#[derive(Deserialize)]
pub(super) struct AlertPath {
    fingerprint: String,
}

#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct AlertDetails {
    fingerprint: String,
    labels: LabelSet,
    annotations: LabelSet,
    #[schemars(extend("enum" = ["pending", "firing", "silenced", "inhibited", "muted", "resolved"]))]
    state: &'static str,
    /// When the condition began to hold, the last time that it did.
    active_at: Option<String>,
    resolved_at: Option<String>,
    value: Option<String>,
    #[serde(rename = "generatorURL")]
    generator_url: Option<String>,
    /// `None` if the built-in Alertmanager does not have the alert.
    receivers: Option<Vec<String>>,
    silences: Vec<GettableSilence>,
    acknowledgement: Option<Acknowledgement>,
    failures: Vec<DeliveryFailure>,
    rule: Option<RuleOfAlert>,
    graph: Option<AlertGraph>,
    last_delivery: Option<HistoryEvent>,
    /// Of the failed notifications with the same error, only the latest.
    events: Vec<HistoryEvent>,
    is_history_truncated: bool,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RuleOfAlert {
    namespace: String,
    group: String,
    /// Its position in the group.
    index: usize,
    name: String,
    query: String,
    /// Its `for`, in seconds.
    duration: f64,
    shadow: bool,
    last_error: Option<String>,
}

pub(super) async fn show(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(path): Path<AlertPath>,
    params: Params,
) -> Result<Response, ApiError> {
    let id = parse_fingerprint(&path.fingerprint)?;
    let (groups, mut warnings) = alerting.groups_with_state(&tenant.id).await?;
    let server = alerting.evaluation.server();
    let posted = posted_alert(&alerting, &tenant.id, id).await?;
    let live = Origin::of_state(&groups, id, server);

    let search = HistorySearch { alerting: &alerting, tenant: &tenant.id, start: params.time("start")? };
    let history = match (&live, &posted) {
        (Some(origin), _) => {
            let sent_id = origin.sent_labels(server).map_or(id, |labels| fingerprint(&labels));
            search.with_labels(sent_id, origin.labels.clone()).await?
        }
        (None, Some(alert)) => search.with_labels(id, alert.labels.clone()).await?,
        (None, None) => search.with_id(id).await?,
    };
    let origin = live.or_else(|| Origin::of_history(&groups, id, server, &history.events));

    let sent = origin.as_ref().and_then(|origin| origin.sent_labels(server));
    let past = || history.events.iter().map(|event| &event.labels).find(|labels| fingerprint(labels) == id);
    let labels = posted.as_ref().map(|alert| &alert.labels).or(sent.as_ref());
    let labels = labels.or(origin.as_ref().map(|origin| &origin.labels)).or_else(past).cloned();
    let Some(labels) = labels else {
        if let Some(reason) = history.missing.first().or(warnings.missing.first()) {
            return Err(ApiError::unavailable(format!("cannot tell whether the alert exists: {reason}")));
        }
        let searched = if history.is_truncated { "the latest events of its history" } else { "its history" };
        return Err(ApiError::not_found(format!(
            "tenant {} has no alert with the fingerprint {}, now or in {searched}",
            tenant.id, path.fingerprint
        )));
    };

    // The fingerprint of a pending alert leads on to the alert that is sent.
    let sent_id = fingerprint(&labels);
    let posted = if sent_id == id { posted } else { posted_alert(&alerting, &tenant.id, sent_id).await? };
    let mut details = AlertDetails {
        fingerprint: format_fingerprint(sent_id),
        labels,
        state: "resolved",
        ..AlertDetails::default()
    };
    details.add_history(&history, origin.as_ref());
    if let Some(origin) = &origin {
        details.add_rule(origin, &groups);
    }
    if let Some(posted) = posted {
        if !posted.status.silenced_by.is_empty() {
            details.silences = list(&alerting, &tenant.id, "silences").await?;
            details.silences.retain(|silence| posted.status.silenced_by.contains(&silence.id));
        }
        details.add_posted(posted);
    }

    let status = notifications::read(&alerting, &tenant.id).await?;
    let failures = status.failures.iter().filter(|failure| failure.alerts.contains(&sent_id));
    details.failures = failures.map(DeliveryFailure::of).collect();
    let acknowledgements =
        status.acknowledgements.iter().filter(|acknowledged| acknowledged.alert == sent_id);
    details.acknowledgement =
        acknowledgements.max_by_key(|acknowledged| acknowledged.at).map(Acknowledgement::of);
    warnings.missing.retain(|text| !history.missing.contains(text));
    warnings.missing.extend(history.missing);
    params.check_complete(&warnings.missing)?;
    Ok(success_of(&details, &warnings))
}

/// A list of the Alertmanager API.
async fn list<T: DeserializeOwned>(
    alerting: &Alerting,
    tenant: &TenantId,
    path: &str,
) -> Result<Vec<T>, ApiError> {
    let request = TenantRequest::Alertmanager { path: path.to_owned(), parameters: Vec::new() };
    match alerting.client.call_alertmanager(tenant, request).await?.body {
        items @ Value::Array(_) => {
            serde_json::from_value(items).map_err(|error| ApiError::internal(error.to_string()))
        }
        error => Err(ApiError::unavailable(format!("cannot list the {path}: {error}"))),
    }
}

async fn posted_alert(
    alerting: &Alerting,
    tenant: &TenantId,
    id: AlertId,
) -> Result<Option<GettableAlert>, ApiError> {
    let wanted = format_fingerprint(id);
    let alerts: Vec<GettableAlert> = list(alerting, tenant, "alerts").await?;
    Ok(alerts.into_iter().find(|alert| alert.fingerprint == wanted))
}

fn matches(matcher: &str, labels: &LabelSet) -> bool {
    parse_matchers(matcher, MatcherSyntax::Utf8)
        .is_ok_and(|parsed| parsed.iter().all(|one| one.matches(labels)))
}

impl AlertDetails {
    fn add_history(&mut self, history: &Events, origin: Option<&Origin<'_>>) {
        let id = fingerprint(&self.labels);
        let rule_labels = origin.map_or(&self.labels, |origin| &origin.labels);
        let is_own = |event: &&Event| match event.kind {
            kind if kind.is_of_rule() => event.labels == *rule_labels,
            _ if !event.alerts.is_empty() => event.alerts.contains(&id),
            _ if !event.matchers.is_empty() => event.matchers.iter().all(|text| matches(text, &self.labels)),
            _ => event
                .labels
                .iter()
                .all(|(name, value)| self.labels.get(name).map_or("", String::as_str) == value),
        };
        let events = Vec::from_iter(history.events.iter().filter(is_own));

        let has_ended = |event: &&&Event| matches!(event.kind, EventKind::Cleared | EventKind::Resolved);
        let has_begun = |event: &&&Event| matches!(event.kind, EventKind::Pending | EventKind::Firing);
        let last_period =
            events.iter().skip_while(|event| !has_begun(event)).take_while(|event| !has_ended(event));
        self.active_at = last_period.filter(has_begun).last().map(|event| rfc3339(event.at.0));
        let last_end = events.iter().take_while(|event| !has_begun(event)).find(has_ended);
        self.resolved_at = last_end.map(|event| rfc3339(event.at.0));

        self.last_delivery =
            events.iter().copied().find(|event| event.kind == EventKind::Notified).map(HistoryEvent::of);
        self.is_history_truncated = history.is_truncated || events.len() > EVENTS_SHOWN_MAX;
        self.events = events.into_iter().take(EVENTS_SHOWN_MAX).map(HistoryEvent::of).collect();
    }

    fn add_rule(&mut self, origin: &Origin<'_>, groups: &[GroupWithState]) {
        let GroupWithState { stored, group, state, .. } = origin.group;
        let rule = origin.rule();
        let RuleKind::Alerting(options) = &rule.kind else { return };
        let error = state.rules.get(origin.index).and_then(|state| match &state.health {
            RuleHealth::Failed(reason) | RuleHealth::Incomplete { missing: reason, .. } => Some(reason),
            RuleHealth::New | RuleHealth::Ok => None,
        });
        self.rule = Some(RuleOfAlert {
            namespace: stored.name.namespace.clone(),
            group: group.name.clone(),
            index: origin.index,
            name: rule.name.clone(),
            query: rule.macro_expr().unwrap_or(&rule.query).to_owned(),
            duration: options.for_ms as f64 / 1000.0,
            shadow: group.is_shadow,
            last_error: error.cloned(),
        });
        self.graph = AlertGraph::of(origin, groups);

        let Some(alert) = origin.alert else {
            // The values that the templates were expanded with are gone.
            let constants = options.annotations.iter().filter(|(_, text)| !text.contains("{{"));
            self.annotations = constants.map(|(name, text)| (name.clone(), text.clone())).collect();
            return;
        };
        self.annotations = alert.annotations.clone();
        self.value = Some(format_value(alert.value));
        self.active_at = Some(rfc3339(alert.active_at.0));
        match alert.state {
            AlertState::Resolved { at, .. } => self.resolved_at = Some(rfc3339(at.0)),
            active => {
                self.state = active.as_str();
                self.resolved_at = None;
            }
        }
    }

    fn add_posted(&mut self, posted: GettableAlert) {
        let AlertStatus { silenced_by, inhibited_by, muted_by, .. } = posted.status;
        let suppressions = [(silenced_by, "silenced"), (inhibited_by, "inhibited"), (muted_by, "muted")];
        self.state =
            suppressions.iter().find(|(causes, _)| !causes.is_empty()).map_or("firing", |(_, state)| state);

        self.receivers = Some(posted.receivers.into_iter().map(|receiver| receiver.name).collect());
        self.annotations = posted.annotations;
        self.generator_url = posted.generator_url;
        self.active_at.get_or_insert(posted.starts_at);
        self.resolved_at = None;
    }
}
