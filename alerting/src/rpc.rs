//! What nodes ask each other about rules and alerts, as JSON. A question may arrive twice.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use saturn_cluster::ClusterError;
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::NodeId;
use saturn_ruler::rules::{EvaluationTiming, GroupState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;
use saturn_api::{ApiError, Demand, REPORT_INTERVAL};
use saturn_node::archiver::{Archiver, Eviction, RestorePlan};
use saturn_ingest::{delays, DelayHistogram, rpc as leaders};

use super::Alerting;
use super::stored::{Dashboard, Event, EventKind, GroupName, StoredGroup, key, read, tenant_shard};



/// Most events of an answer.
pub(super) const EVENTS_MAX: usize = 10_000;

/// What nodes ask.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AlertingRequest {
    /// The owner of a tenant's shard: something about its desk.
    #[serde(rename = "Desk")]
    TenantStore { tenant: TenantId, request: TenantRequest },
    /// The owner of a shard in which groups are evaluated: to take their new texts.
    Assign(Vec<StoredGroup>),
    /// Any node: the states of the tenant's groups that it evaluates.
    States(TenantId),
    /// Any node: the events of the tenant that it knows as an owner, within these times: marks, or everything else.
    Events {
        tenant: TenantId,
        start: TimestampMs,
        end: TimestampMs,
        #[serde(default)]
        #[serde(rename = "are_marks")]
        are_annotations: bool,
    },
    /// Any node: how late samples of these tenants reached it.
    Delays(Vec<TenantId>),
    /// Any node: the share of its time for rules that it uses.
    Busy,
    /// The owner of a shard that follows from the payers' names: what they offer to all nodes together.
    Offers { from: NodeId, offers: Vec<Demand> },
    /// A node that follows the leader of a shard's Raft group: to lead it from now on.
    Lead(u16),
    /// Any node: what it does for the archive; whether it shall bring that up to date now.
    Archive(bool),
    /// Any node: to archive now, and to replace lost objects with the nodes' samples.
    AcceptArchiveLoss,
    /// Any node: to restore its shards from the archive.
    Restore(RestorePlan),
    /// Any node: to leave old samples to the archive early.
    Release(Eviction),
}

impl AlertingRequest {
    pub(super) fn json(&self) -> Bytes {
        json(self)
    }
}

/// Asks any node what it does for the archive; to bring it up to date, if that is wanted.
pub(crate) fn about_archive(is_wanted: bool) -> Bytes {
    AlertingRequest::Archive(is_wanted).json()
}

/// Asks any node to archive now, and to replace lost objects with the nodes' samples.
pub(crate) fn accept_archive_loss() -> Bytes {
    AlertingRequest::AcceptArchiveLoss.json()
}

/// Asks any node to restore its shards from the archive.
pub(crate) fn restore(order: RestorePlan) -> Bytes {
    AlertingRequest::Restore(order).json()
}

/// Asks any node to leave old samples to the archive early.
pub(crate) fn release(release: Eviction) -> Bytes {
    AlertingRequest::Release(release).json()
}

/// What a desk is asked.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TenantRequest {
    /// All groups of rules.
    Rules,
    /// Takes a group, which replaces the one of its name.
    SetRules { namespace: String, text: String, by: String },
    /// Deletes a group, or all of a namespace.
    DeleteRules { namespace: String, group: Option<String>, by: String },
    /// The Alertmanager configuration.
    Configuration,
    /// Takes a configuration, or deletes it.
    SetConfiguration { text: Option<String>, by: String },
    /// All versions of a group, or of the Alertmanager configuration.
    Versions(Option<(String, String)>),
    /// A question to Alertmanager: the path after `/api/v2/`, and the parameters.
    Alertmanager {
        #[serde(rename = "page")]
        path: String,
        parameters: Vec<(String, String)>,
    },
    /// Takes in alerts, as `POST /api/v2/alerts` has them.
    Alerts(Value),
    /// Makes or changes a silence. The id is for a new one.
    SetSilence { body: Value, new_id: String },
    /// Ends a silence.
    EndSilence { id: String, by: String },
    /// The labels and annotations of a group's alerts that fire.
    Group(String),
    /// Somebody takes care of alerts.
    Acknowledge(AcknowledgeRequest),
    /// Who is told of an alert with these labels, and when.
    Route(BTreeMap<String, String>),
    /// Something happened that explains graphs.
    #[serde(rename = "Mark")]
    Annotate(Event),
    /// Something about dashboards.
    Dashboards(DashboardRequest),
}

/// Who may answer a question that only reads a desk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadConsistency {
    /// The owner of its shard.
    Leader,
    /// The same, or this node's replica if the shard has no quorum.
    LeaderOrReplica,
}

/// What a desk is asked about dashboards.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum DashboardRequest {
    /// What there is.
    List,
    /// One of them; the current version, or an older one.
    Show { uid: String, version: Option<u64> },
    /// Takes one, which replaces the one with its uid. `based_on`: the version that its author has seen.
    Set { dashboard: Dashboard, based_on: Option<u64> },
    /// Deletes one.
    Delete { uid: String, by: String },
    /// All versions, without their texts.
    Versions(String),
}

/// That somebody takes care of alerts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AcknowledgeRequest {
    pub(super) alerts: AlertSelection,
    pub(super) by: String,
    pub(super) comment: String,
    pub(super) until: TimestampMs,
}

/// Which alerts are meant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum AlertSelection {
    /// Those that PromQL matchers select: `{alertname="Down"}`.
    Selected(String),
    /// Those of a group, by its id.
    Group(String),
}

/// A desk's answer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reply {
    /// As HTTP has it.
    pub(super) status: u16,
    pub(super) body: Value,
}

/// What a node knows of a group that it evaluates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GroupReport {
    pub(super) name: GroupName,
    /// Of its text.
    pub(super) version: u64,
    pub(super) state: GroupState,
    pub(super) timings: Vec<EvaluationTiming>,
}

impl Reply {
    pub(super) fn ok(body: &impl Serialize) -> Self {
        Self { status: 200, body: serde_json::to_value(body).expect("plain data can be written") }
    }

    pub(super) fn error(status: u16, text: impl Into<String>) -> Self {
        Self { status, body: Value::String(text.into()) }
    }
}

impl Alerting {
    /// Answers questions for ever. Each runs to its end, even if nobody waits for the answer any more.
    pub(super) async fn answer_all(
        self: Arc<Self>,
        mut questions: mpsc::Receiver<saturn_cluster::ServiceRequest>,
    ) {
        while let Some(question) = questions.recv().await {
            let alerting = Arc::clone(&self);
            tokio::spawn(async move {
                let response = alerting.answer(question.shard, &question.body).await;
                // Nobody may want it any more.
                let _ = question.response.send(response);
            });
        }
    }

    async fn answer(self: &Arc<Self>, shard: Option<ShardId>, question: &[u8]) -> Result<Bytes, String> {
        if let Some(question) = question.strip_prefix(leaders::PREFIX) {
            return leaders::handle(&self.ingest, shard, question).await;
        }
        let question = serde_json::from_slice(question).map_err(|error| {
            format!("unknown question; a newer version of saturn may have asked it: {error}")
        })?;
        let owner = || {
            let shard = shard.ok_or("the question is for the owner of a shard")?;
            self.led_shards.get(shard).ok_or_else(|| format!("this node is taking over shard {shard}"))
        };
        let response = match question {
            AlertingRequest::TenantStore { tenant, request } => {
                json(&owner()?.tenant_store(&tenant)?.handle(request).await?)
            }
            AlertingRequest::Assign(groups) => json(&owner()?.assign(groups).await?),
            AlertingRequest::States(tenant) => json(&self.led_shards.reports(&tenant)),
            AlertingRequest::Events { tenant, start, end, are_annotations } => {
                json(&self.events(&tenant, (start, end), are_annotations)?)
            }
            AlertingRequest::Delays(tenants) => json(&self.ingest.delays.histograms(&tenants)),
            AlertingRequest::Busy => json(&self.balancer.busy()),
            AlertingRequest::Offers { from, offers } => {
                json(&self.ingest.limits.demands().report(&from, offers))
            }
            AlertingRequest::Lead(shard) => json(&self.lead(ShardId(shard))?),
            AlertingRequest::Archive(is_wanted) => {
                let archiving = self.archiving()?;
                if is_wanted {
                    archiving.trigger(false);
                }
                json(&archiving.node_report())
            }
            AlertingRequest::AcceptArchiveLoss => {
                self.archiving()?.trigger(true);
                json(&self.archiving()?.node_report())
            }
            AlertingRequest::Release(release) => {
                self.archiving()?.evict(&release);
                json(&())
            }
            AlertingRequest::Restore(order) => {
                let serving = self.state.serving().map_err(|e| e.to_string())?;
                json(&self.archiving()?.begin_restore(serving, order)?)
            }
        };
        Ok(response)
    }

    fn archiving(&self) -> Result<&Arc<Archiver>, String> {
        self.archiving
            .as_ref()
            .ok_or_else(|| "this node has no archive: set --archive.url on all nodes".into())
    }

    /// The events of a tenant in this node's shards, the newest first: marks, or everything else.
    fn events(
        &self,
        tenant: &TenantId,
        (start, end): (TimestampMs, TimestampMs),
        are_annotations: bool,
    ) -> Result<Vec<Event>, String> {
        let cluster = self.state.cluster().map_err(|error| error.to_string())?;
        let prefix = key(["event", tenant.as_str(), ""]);
        let [first, last] = [start, end].map(|time| format!("{prefix}{:015}", time.0.max(0)));
        let mut events = Vec::new();
        for shard in self.led_shards.shards() {
            for (key, value) in cluster.read_entries(shard, &prefix).map_err(|refusal| refusal.to_string())? {
                let key = String::from_utf8_lossy(&key);
                let time = key.rsplit_once('/').map_or("", |(time, _)| time);
                if first.as_str() <= time && time <= last.as_str() {
                    events.push(read::<Event>(&key, &value)?);
                }
            }
        }
        events.retain(|event| (event.kind == EventKind::Annotation) == are_annotations);
        events.sort_by_key(|event| std::cmp::Reverse(event.at));
        events.truncate(EVENTS_MAX);
        Ok(events)
    }

    /// The number of shards in the cluster.
    pub(super) fn shards(&self, tenant: &TenantId) -> Result<u16, ApiError> {
        Ok(self.state.serving()?.coordinator.tenant(tenant).write_shards.cluster_shards())
    }

    /// Asks a tenant's desk, wherever it is.
    pub(super) async fn call_tenant_store(
        &self,
        tenant: &TenantId,
        request: TenantRequest,
    ) -> Result<Reply, ApiError> {
        let shard = tenant_shard(tenant, self.shards(tenant)?);
        self.call_leader(shard, &AlertingRequest::TenantStore { tenant: tenant.clone(), request }).await
    }

    /// Gives groups to those who evaluate them. All are in one shard.
    pub(super) async fn assign(&self, groups: Vec<StoredGroup>) -> Result<(), ApiError> {
        let Some(first) = groups.first() else { return Ok(()) };
        let shard = first.name.shard(self.shards(&first.name.tenant)?);
        self.call_leader(shard, &AlertingRequest::Assign(groups)).await
    }

    async fn call_leader<A: DeserializeOwned>(
        &self,
        shard: ShardId,
        request: &AlertingRequest,
    ) -> Result<A, ApiError> {
        let response =
            self.state.cluster()?.call_leader(shard, request.json()).await.map_err(
                |refusal| match refusal {
                    ClusterError::Unavailable(reason) => ApiError::unavailable(format!(
                        "the leader of shard {shard} does not answer: {reason}. See `saturnctl ring status`"
                    )),
                    refusal => refusal.into(),
                },
            )?;
        serde_json::from_slice(&response).map_err(|error| unreadable(&error))
    }

    /// Asks all members: what they say, and who gave no answer.
    pub(super) async fn call_all<A: DeserializeOwned>(
        &self,
        request: &AlertingRequest,
    ) -> Result<(Vec<A>, Vec<String>), ApiError> {
        let (mut responses, mut missing) = (Vec::new(), Vec::new());
        for (node, response) in self.state.cluster()?.call_members(request.json()).await? {
            let response = response.map_err(|refusal| refusal.to_string());
            match response.and_then(|bytes| serde_json::from_slice(&bytes).map_err(|error| error.to_string()))
            {
                Ok(response) => responses.push(response),
                Err(error) => missing.push(format!("no answer from {node}: {error}")),
            }
        }
        Ok((responses, missing))
    }

    /// Compares with the other nodes what tenants and keys offer, for ever: limits are for the whole cluster.
    pub(super) async fn compare_offers(&self) {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let mut by_shard: HashMap<ShardId, Vec<Demand>> = HashMap::new();
            for offer in self.ingest.limits.take_demand() {
                let name = offer.subject.as_tenant();
                let Ok(shards) = self.shards(&name) else { break };
                by_shard.entry(tenant_shard(&name, shards)).or_default().push(offer);
            }
            let Ok(cluster) = self.state.cluster() else { continue };
            let asks = by_shard.into_iter().map(async |(shard, offers)| {
                let request = AlertingRequest::Offers { from: cluster.id().clone(), offers: offers.clone() };
                // Without an answer, each node goes on with the part that it has.
                if let Ok(totals) = self.call_leader::<Vec<f64>>(shard, &request).await {
                    self.ingest.limits.set_shares(&offers, &totals);
                }
            });
            futures::future::join_all(asks).await;
        }
    }

    /// How late samples arrive at all nodes together.
    pub(super) async fn delays(&self, tenants: &[TenantId]) -> HashMap<TenantId, DelayHistogram> {
        let asked = self
            .call_all::<HashMap<TenantId, DelayHistogram>>(&AlertingRequest::Delays(tenants.to_vec()))
            .await;
        let mut all = HashMap::new();
        for (tenant, counts) in
            asked.map(|(responses, _)| responses).unwrap_or_default().into_iter().flatten()
        {
            delays::add(all.entry(tenant).or_default(), &counts);
        }
        all
    }
}

fn json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data can be written").into()
}

fn unreadable(error: &serde_json::Error) -> ApiError {
    ApiError::internal(format!("another node gave an answer that this one cannot read: {error}"))
}
