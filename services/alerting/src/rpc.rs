//! The requests that the alerting services of nodes send each other, and the client that sends them.
//!
//! Requests are JSON, and may arrive twice.

pub(crate) mod conditions;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use saturn_api::Precondition;
use saturn_cluster::{CallError, NodeState, Rejection, Reply, Service};
use saturn_ingest::{CountedRequests, DelayHistogram, add_delays};
use saturn_model::{MetricWatch, ShardId, TenantId, TimestampMs};
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::notifier::AlertSource;
use saturn_ruler::alertmanager::state::{AlertId, NotificationTarget};
use saturn_ruler::rules::{EvaluationTiming, GroupState, RuleKey};
use saturn_ruler::template::fingerprint;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::rule_index::{FoundRule, RuleSearch, SearchResult};
use crate::stored::{Event, EventKind, GroupName, HistoryProgress, StoredGroup};

pub(crate) const SERVICE: Service = Service::new("alerting");
/// Maximum number of events in a response.
pub(crate) const EVENTS_MAX: usize = 10_000;

/// A request to the alerting service of another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AlertingRequest {
    /// To the leader of a tenant's shard: a request to the tenant's store.
    #[serde(rename = "Desk")]
    TenantStore {
        tenant: TenantId,
        request: TenantRequest,
        /// The sender of the alerts that the request posts.
        #[serde(default, skip_serializing_if = "AlertSource::is_unknown")]
        source: AlertSource,
    },
    /// To the leader of the shard that evaluates these groups: their new versions.
    Assign(Vec<StoredGroup>),
    /// To any node: returns a [`GroupReport`] for each of the tenant's groups that it evaluates.
    States(TenantId),
    /// To any node: returns the matching [`Event`]s in the shards that it leads.
    Events(EventQuery),
    /// To any node: returns the ingestion delays that it has observed for these tenants.
    Delays(Vec<TenantId>),
    /// The same without backlogs. It needs metadata version 12.
    UsualDelays(Vec<TenantId>),
    /// To any node: returns the share of its evaluation capacity that it uses.
    Busy,
    /// To a follower of this shard's Raft group: asks it to become the leader.
    Lead(u16),
    /// To any node: returns its knowledge of the last outage.
    Outage,
    /// To any node: returns a [`SearchResult`] for the groups that it evaluates.
    FindRules(RuleSearch),
    /// To any node: returns a report of late samples for each watch.
    Watch(Vec<MetricWatch>),
    /// To the leader of the shard that evaluates a recomputed group: backfills it between two evaluation times. Returns a
    /// [`Reply`] with the number of samples of each rule, or with `None` if the caller should run an ordinary backfill.
    Backfill {
        name: GroupName,
        version: u64,
        first: TimestampMs,
        last: TimestampMs,
        /// Whether to omit the ratios of an SLO.
        #[serde(default)]
        only_events: bool,
    },
}

/// Selects either the history events or the annotations of a tenant in a time range.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EventQuery {
    pub(crate) tenant: TenantId,
    pub(crate) start: TimestampMs,
    pub(crate) end: TimestampMs,
    #[serde(default, rename = "are_marks")]
    pub(crate) are_annotations: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) alert: Option<AlertFilter>,
}

/// Selects the events that may concern one alert, so that those of a busy tenant's other alerts do not displace them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AlertFilter {
    pub(crate) id: AlertId,
    /// Without these, only the events that have the alert's fingerprint are selected.
    pub(crate) labels: Option<LabelSet>,
}

impl AlertFilter {
    fn selects(&self, event: &Event) -> bool {
        let Some(labels) = &self.labels else {
            return event.alerts.contains(&self.id) || fingerprint(&event.labels) == self.id;
        };
        let agrees = |(name, value)| labels.get(name).is_none_or(|own| own == value);
        event.alerts.contains(&self.id) || !event.matchers.is_empty() || event.labels.iter().all(agrees)
    }
}

impl EventQuery {
    /// Removes the events that are not wanted. They must be sorted, newest first.
    pub(crate) fn select<T>(&self, events: &mut Vec<(Event, T)>) {
        events.retain(|(event, _)| (event.kind == EventKind::Annotation) == self.are_annotations);
        let Some(alert) = &self.alert else { return };
        events.retain(|(event, _)| alert.selects(event));

        // An integration that fails is tried again every few seconds.
        let mut seen = BTreeSet::new();
        events.retain(|(event, _)| {
            let attempt = || (event.detail.clone(), event.labels.clone(), event.alerts.clone());
            event.kind != EventKind::NotificationFailed || seen.insert(attempt())
        });
    }
}

/// A request to a tenant store. The response is a [`Reply`], or an [`AlertmanagerReply`] where noted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum TenantRequest {
    /// Returns all rule groups.
    Rules,
    /// Stores a group, replacing the one with the same name.
    SetRules {
        namespace: String,
        text: String,
        by: String,
        #[serde(default, skip_serializing_if = "Precondition::is_none")]
        precondition: Precondition,
    },
    /// Deletes a group, or all groups of a namespace. Returns their number.
    DeleteRules {
        namespace: String,
        group: Option<String>,
        by: String,
        #[serde(default, skip_serializing_if = "Precondition::is_none")]
        precondition: Precondition,
    },
    /// Returns the Alertmanager configuration, if there is one.
    Configuration,
    /// Stores or deletes the Alertmanager configuration.
    SetConfiguration {
        text: Option<String>,
        by: String,
        #[serde(default, skip_serializing_if = "Precondition::is_none")]
        precondition: Precondition,
    },
    /// Returns all versions of a group, given by namespace and name, or of the Alertmanager configuration.
    Versions(Option<(String, String)>),
    /// A `GET` of the path after `/api/v2/`. Returns an [`AlertmanagerReply`].
    Alertmanager {
        #[serde(rename = "page")]
        path: String,
        parameters: Vec<(String, String)>,
    },
    /// The client's body of `POST /api/v2/alerts`. Returns an [`AlertmanagerReply`].
    Alerts(Value),
    /// The client's body of `POST /api/v2/silences`, and the id for a new silence. Returns an
    /// [`AlertmanagerReply`].
    SetSilence {
        body: Value,
        new_id: String,
        #[serde(default, skip_serializing_if = "Precondition::is_none")]
        precondition: Precondition,
    },
    /// Expires a silence. Returns an [`AlertmanagerReply`].
    EndSilence { id: String, by: String },
    /// Returns the labels and annotations of the firing alerts of an alert group.
    Group(String),
    /// Acknowledges alerts, and returns their number.
    Acknowledge(AcknowledgeRequest),
    /// Ends the acknowledgements of alerts, and returns their number.
    Unacknowledge { alerts: AlertSelection, by: String },
    /// Returns the [`NotificationStatus`].
    NotificationStatus,
    /// Returns the [`RoutePreview`] of an alert with these labels.
    Route(BTreeMap<String, String>),
    /// Stores an annotation.
    #[serde(rename = "Mark")]
    Annotate(Event),
    /// Deletes the annotations in a time range, and returns their number.
    DeleteAnnotations { start: TimestampMs, end: TimestampMs },
}

/// An acknowledgement of alerts by a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AcknowledgeRequest {
    pub(crate) alerts: AlertSelection,
    pub(crate) by: String,
    pub(crate) comment: String,
    pub(crate) until: TimestampMs,
}

/// The alerts that an acknowledgement covers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AlertSelection {
    /// The alerts that match a PromQL selector, such as `{alertname="Down"}`.
    Selected(String),
    /// The alerts that are in the group with this id, or were under an earlier configuration.
    Group(String),
    /// The alert with this fingerprint.
    Alert(AlertId),
}

/// An HTTP response of the Alertmanager API, which the calling node passes to the client unchanged.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AlertmanagerReply {
    pub(crate) status: u16,
    /// `Null` for an empty body.
    pub(crate) body: Value,
}

/// The receivers of an alert, and when they are notified.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RoutePreview {
    pub(crate) receivers: Vec<String>,
    pub(crate) timeline: Vec<String>,
}

/// The integrations that fail, and the acknowledgements that last.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct NotificationStatus {
    pub(crate) failures: Vec<FailingTarget>,
    pub(crate) acknowledgements: Vec<AcknowledgedAlert>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FailingTarget {
    pub(crate) target: NotificationTarget,
    pub(crate) since: TimestampMs,
    pub(crate) last_attempt: TimestampMs,
    pub(crate) error: String,
    /// The alerts of the groups that it has not received.
    pub(crate) alerts: BTreeSet<AlertId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AcknowledgedAlert {
    pub(crate) alert: AlertId,
    pub(crate) by: String,
    pub(crate) comment: String,
    pub(crate) at: TimestampMs,
    pub(crate) until: TimestampMs,
}

/// The evaluation state of a group on the node that evaluates it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GroupReport {
    pub(crate) name: GroupName,
    /// The version of the group that is evaluated.
    pub(crate) version: u64,
    pub(crate) state: GroupState,
    pub(crate) timings: Vec<EvaluationTiming>,
    /// The progress of the backfill, for the group of an SLO.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<HistoryProgress>,
    /// The reason why the group's series cannot be recomputed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recomputation_error: Option<String>,
}

/// Calls the alerting services of the cluster.
#[derive(Clone)]
pub(crate) struct AlertingClient {
    pub(crate) state: NodeState,
}

impl AlertingClient {
    /// Sends a request to a tenant's store. The inner error is the store's rejection of the request.
    pub(crate) async fn call_tenant_store<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        request: TenantRequest,
    ) -> Result<Result<T, Rejection>, CallError> {
        self.call_tenant_leader(tenant, request, AlertSource::Unknown).await.map(|Reply(outcome)| outcome)
    }

    /// Sends a request of the Alertmanager API to a tenant's store.
    pub(crate) async fn call_alertmanager(
        &self,
        tenant: &TenantId,
        request: TenantRequest,
    ) -> Result<AlertmanagerReply, CallError> {
        self.call_tenant_leader(tenant, request, AlertSource::Unknown).await
    }

    /// Posts alerts to a tenant's store.
    pub(crate) async fn post_alerts(
        &self,
        tenant: &TenantId,
        alerts: Value,
        source: AlertSource,
    ) -> Result<AlertmanagerReply, CallError> {
        self.call_tenant_leader(tenant, TenantRequest::Alerts(alerts), source).await
    }

    async fn call_tenant_leader<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        request: TenantRequest,
        source: AlertSource,
    ) -> Result<T, CallError> {
        let serving = self.state.serving()?;
        let request = AlertingRequest::TenantStore { tenant: tenant.clone(), request, source };
        serving.cluster.call_leader_json(SERVICE, serving.tenant_shard(tenant), &request).await
    }

    /// Sends new versions of groups to the leader of the shard that evaluates them.
    pub(crate) async fn assign(&self, shard: ShardId, groups: Vec<StoredGroup>) -> Result<(), CallError> {
        self.state.cluster()?.call_leader_json(SERVICE, shard, &AlertingRequest::Assign(groups)).await
    }

    /// Calls all members. Returns their responses, and a warning for each member that gave none.
    pub(crate) async fn call_all<T: DeserializeOwned>(
        &self,
        request: &AlertingRequest,
    ) -> Result<(Vec<T>, Vec<String>), CallError> {
        let (mut responses, mut missing) = (Vec::new(), Vec::new());
        for (node, response) in self.state.cluster()?.call_members_json(SERVICE, request).await? {
            match response {
                Ok(response) => responses.push(response),
                Err(error) => missing.push(format!("no response from {node}: {error}")),
            }
        }
        Ok((responses, missing))
    }

    /// Searches the rules of a group's tenant on all nodes. Also returns whether all shards were searched.
    pub(crate) async fn find_rules(
        &self,
        group: &GroupName,
        keys: BTreeSet<RuleKey>,
    ) -> (Vec<FoundRule>, bool) {
        if keys.is_empty() {
            return (Vec::new(), true);
        }
        self.search_leaders(group, keys).await
    }

    /// Whether each shard that can have rule groups of a tenant has a leader that responds.
    pub(crate) async fn reaches_all_leaders(&self, tenant: TenantId) -> bool {
        let group = GroupName { tenant, namespace: String::new(), group: String::new() };
        self.search_leaders(&group, BTreeSet::new()).await.1
    }

    async fn search_leaders(&self, group: &GroupName, keys: BTreeSet<RuleKey>) -> (Vec<FoundRule>, bool) {
        let request = AlertingRequest::FindRules(RuleSearch { group: group.clone(), keys });
        let (results, _) = self.call_all::<SearchResult>(&request).await.unwrap_or_default();
        let shards: BTreeSet<&ShardId> = results.iter().flat_map(|result| &result.shards).collect();
        let is_complete = self.state.serving().is_ok_and(|serving| {
            (0..serving.initial_shard_count(&group.tenant)).all(|shard| shards.contains(&ShardId(shard)))
        });
        (results.into_iter().flat_map(|result| result.rules).collect(), is_complete)
    }

    /// Returns the ingestion delays of tenants, summed over the nodes that respond.
    pub(crate) async fn delays(
        &self,
        tenants: Vec<TenantId>,
        requests: CountedRequests,
    ) -> HashMap<TenantId, DelayHistogram> {
        let request = match requests {
            CountedRequests::Usual => AlertingRequest::UsualDelays(tenants),
            CountedRequests::All => AlertingRequest::Delays(tenants),
        };

        let (responses, _) =
            self.call_all::<HashMap<TenantId, DelayHistogram>>(&request).await.unwrap_or_default();
        let mut all = HashMap::new();
        for (tenant, counts) in responses.into_iter().flatten() {
            add_delays(all.entry(tenant).or_default(), &counts);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use saturn_cluster::encode_json;

    use super::*;

    #[test]
    fn requests_keep_their_released_encoding() {
        let to_tenant_store = [
            r#""Rules""#,
            r#"{"SetRules":{"namespace":"n","text":"t","by":"u"}}"#,
            r#"{"DeleteRules":{"namespace":"n","group":null,"by":"u"}}"#,
            r#""Configuration""#,
            r#"{"SetConfiguration":{"text":"t","by":"u"}}"#,
            r#"{"Versions":["n","g"]}"#,
            r#"{"Alertmanager":{"page":"alerts","parameters":[["active","true"]]}}"#,
            r#"{"Alerts":[]}"#,
            r#"{"SetSilence":{"body":{},"new_id":"i"}}"#,
            r#"{"EndSilence":{"id":"i","by":"u"}}"#,
            r#"{"Group":"g"}"#,
            r#"{"Acknowledge":{"alerts":{"Selected":"{}"},"by":"u","comment":"c","until":1}}"#,
            r#"{"Acknowledge":{"alerts":{"Group":"g"},"by":"u","comment":"c","until":1}}"#,
            r#"{"Route":{"team":"a"}}"#,
            r#"{"Mark":{"at":1,"what":"marked","labels":{},"by":"u","detail":"d"}}"#,
        ]
        .map(|request| format!(r#"{{"Desk":{{"tenant":"a","request":{request}}}}}"#));
        let others = [
            r#"{"Assign":[{"name":{"tenant":"a","namespace":"n","group":"g"},"document":{"version":1,"at":2,"by":"u","text":null}}]}"#,
            r#"{"States":"a"}"#,
            r#"{"Events":{"tenant":"a","start":1,"end":2,"are_marks":true}}"#,
            r#"{"Delays":["a"]}"#,
            r#""Busy""#,
            r#"{"Lead":3}"#,
        ];
        for json in to_tenant_store.iter().map(String::as_str).chain(others) {
            let request: AlertingRequest = serde_json::from_str(json).expect(json);
            assert_eq!(encode_json(&request), json);
        }
    }
}
