//! HTTP API of the alert history, annotations, routing previews and the version history of rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Caller, Params, Tenant, Warnings, entity_tag, success_of};
use saturn_cluster::clock;
use saturn_cluster::documents::Document;
use saturn_model::{Matcher, TimestampMs, work};
use schemars::JsonSchema;
use serde::Serialize;

use crate::rpc::{AlertingRequest, EVENTS_MAX, EventQuery, RoutePreview, TenantRequest};
use crate::service::Alerting;
use crate::stored::{Event, EventKind};

/// Default time range of the history.
const DEFAULT_RANGE_MS: i64 = 86_400_000;
/// Maximum size of the text and labels of an annotation.
const ANNOTATION_BYTES_MAX: usize = 4000;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct History {
    events: Vec<HistoryEvent>,
    /// Whether there are more.
    is_truncated: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct HistoryEvent {
    time: String,
    event: EventKind,
    labels: BTreeMap<String, String>,
    /// The matchers of a silence.
    matchers: Vec<String>,
    /// The author, if a user caused the event.
    by: String,
    detail: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct AddedAnnotation {
    time: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct DeletedAnnotations {
    deleted: usize,
}

/// `GET /api/v1/alerts/history`: events, newest first.
pub(crate) async fn history(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    events(&alerting, tenant, &params, false).await
}

/// `GET /api/v1/annotations`: annotations, newest first.
pub(crate) async fn annotations(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    events(&alerting, tenant, &params, true).await
}

/// `POST /api/v1/annotations`: `text`, `label=NAME=VALUE`, and an optional `time`.
pub(crate) async fn annotate(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let text = params.get("text").ok_or_else(|| ApiError::parameter("text", "a value is required"))?;
    let labels = labels(&params)?;
    let bytes: usize =
        text.len() + labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
    if bytes > ANNOTATION_BYTES_MAX {
        let text = format!(
            "text and labels total {bytes} bytes, exceeding the limit of {ANNOTATION_BYTES_MAX}: shorten them"
        );
        return Err(ApiError::bad_data(text));
    }
    let at = params.time("time")?.unwrap_or(alerting.now());
    let event = Event {
        at,
        kind: EventKind::Annotation,
        labels,
        by: caller.name,
        detail: text.to_owned(),
        alerts: Vec::new(),
        matchers: Vec::new(),
    };
    alerting.client.call_tenant_store::<()>(&tenant.id, TenantRequest::Annotate(event)).await??;
    Ok(success_of(&AddedAnnotation { time: clock::rfc3339(at.0) }, &Warnings::default()))
}

/// `DELETE /api/v1/annotations`: deletes the annotations from `start` to `end`.
pub(crate) async fn delete_annotations(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let (start, end) = (params.required_time("start")?, params.required_time("end")?);
    let deleted: usize = alerting
        .client
        .call_tenant_store(&tenant.id, TenantRequest::DeleteAnnotations { start, end })
        .await??;
    Ok(success_of(&DeletedAnnotations { deleted }, &Warnings::default()))
}

fn labels(params: &Params) -> Result<BTreeMap<String, String>, ApiError> {
    let pair = |text: &str| {
        let (name, value) = text.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    };
    let wrong = |text| ApiError::parameter("label", &format!("expected NAME=VALUE, found {text:?}"));
    params.all("label").map(|text| pair(text).ok_or_else(|| wrong(text))).collect()
}

/// `GET /api/v1/alerts/route`: the receivers of an alert with the labels `label=NAME=VALUE`, and when they
/// are notified.
pub(crate) async fn route(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let request = TenantRequest::Route(labels(&params)?);
    let preview: RoutePreview = alerting.client.call_tenant_store(&tenant.id, request).await??;
    Ok(success_of(&preview, &Warnings::default()))
}

/// How long a read of events waits for shards that change their leader.
const LEADER_WAIT: Duration = Duration::from_secs(2);

/// The events of all nodes, newest first.
pub(super) struct Events {
    pub(super) events: Vec<Event>,
    /// Whether a node has left out its oldest events.
    pub(super) is_truncated: bool,
    pub(super) missing: Vec<String>,
}

impl Events {
    pub(super) async fn read(alerting: &Alerting, query: EventQuery) -> Result<Self, ApiError> {
        let tenant = query.tenant.clone();
        let request = AlertingRequest::Events(query);
        let deadline = Instant::now() + LEADER_WAIT;
        let (of_nodes, missing) = loop {
            let (responses, has_all_shards) = tokio::join!(
                alerting.client.call_all::<Vec<Event>>(&request),
                alerting.client.reaches_all_leaders(tenant.clone())
            );
            let (of_nodes, mut missing) = responses?;
            if has_all_shards && missing.is_empty() || Instant::now() >= deadline {
                // Other nodes may have taken over the shards of the nodes that did not respond.
                if has_all_shards {
                    missing.clear();
                } else {
                    missing.push("some events are missing, because their shards have no leader".to_owned());
                }
                break (of_nodes, missing);
            }
            tokio::time::sleep(LEADER_WAIT / 4).await;
        };
        let is_truncated = of_nodes.iter().any(|events| events.len() >= EVENTS_MAX);
        let mut events: Vec<Event> = of_nodes.into_iter().flatten().collect();
        events.sort_by_key(|event| std::cmp::Reverse(event.at));
        Ok(Self { events, is_truncated, missing })
    }
}

impl HistoryEvent {
    pub(super) fn of(event: &Event) -> Self {
        Self {
            time: clock::rfc3339(event.at.0),
            event: event.kind,
            labels: event.labels.clone(),
            matchers: event.matchers.clone(),
            by: event.by.clone(),
            detail: event.detail.clone(),
        }
    }
}

async fn events(
    alerting: &Alerting,
    Tenant(tenant): Tenant,
    params: &Params,
    are_annotations: bool,
) -> Result<Response, ApiError> {
    let end = params.time("end")?.unwrap_or(alerting.now());
    let start = params.time("start")?.unwrap_or(TimestampMs(end.0 - DEFAULT_RANGE_MS));
    let (selectors, limit) = (params.selectors()?, params.limit()?.unwrap_or(EVENTS_MAX));
    let query = EventQuery { tenant: tenant.id.clone(), start, end, are_annotations, alert: None };
    let Events { events, is_truncated, missing } = Events::read(alerting, query).await?;
    params.check_complete(&missing)?;

    let is_selected = |event: &&Event| {
        let value = |name: &str| event.labels.get(name).map_or("", String::as_str);
        let satisfies = |one: &Matcher| one.matches_within_budget(value(one.name()));
        selectors.is_empty()
            || selectors
                .iter()
                .take_while(|_| work::check().is_ok())
                .any(|matchers| matchers.iter().all(satisfies))
    };
    let mut selected = events.iter().filter(is_selected);
    let shown = Vec::from_iter(selected.by_ref().take(limit).map(HistoryEvent::of));
    let data = History { events: shown, is_truncated: is_truncated || selected.next().is_some() };
    Ok(success_of(&data, &Warnings { missing, ..Warnings::default() }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ConfigVersions {
    versions: Vec<ConfigVersion>,
}

/// One version of a rule group or configuration.
#[derive(Serialize, JsonSchema)]
struct ConfigVersion {
    version: u64,
    time: String,
    by: String,
    /// `None` if this version is a deletion.
    text: Option<String>,
    /// The `ETag` of the text.
    etag: Option<String>,
}

/// `GET /api/v1/alerting/versions`: the versions of the group named by `namespace` and `group`, or of the
/// Alertmanager configuration.
pub(crate) async fn versions(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let group_key = match (params.get("namespace"), params.get("group")) {
        (Some(namespace), Some(group)) => Some((namespace.to_owned(), group.to_owned())),
        (None, None) => None,
        _ => return Err(ApiError::bad_data("expected both namespace and group, or neither")),
    };
    let versions: Vec<Document> =
        alerting.client.call_tenant_store(&tenant.id, TenantRequest::Versions(group_key)).await??;
    let shown = |document: Document| ConfigVersion {
        version: document.version,
        time: clock::rfc3339(document.at.0),
        by: document.by,
        etag: document.text.as_deref().map(entity_tag),
        text: document.text,
    };
    let versions: Vec<ConfigVersion> = versions.into_iter().map(shown).collect();
    Ok(success_of(&ConfigVersions { versions }, &Warnings::default()))
}
