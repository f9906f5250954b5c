//! What nodes ask each other about rules and alerts, as JSON. A question may arrive twice.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use saturn_cluster::Refusal;
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::NodeId;
use saturn_ruler::rules::{GroupState, Timing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;

use super::Alerting;
use super::stored::{Dashboard, Event, GroupName, StoredGroup, What, desk_shard, key, read};
use crate::api::error::ApiError;
use crate::archiving::{Archiving, Order, Release};
use crate::ingest::delays::{self, Counts};
use crate::ingest::owners;
use crate::quotas::{COMPARED_EVERY, Offer};

/// Most events of an answer.
pub(super) const EVENTS_MAX: usize = 10_000;

/// What nodes ask.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Ask {
    /// The owner of a tenant's shard: something about its desk.
    Desk { tenant: TenantId, request: Request },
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
        are_marks: bool,
    },
    /// Any node: how late samples of these tenants reached it.
    Delays(Vec<TenantId>),
    /// Any node: the share of its time for rules that it uses.
    Busy,
    /// The owner of a shard that follows from the payers' names: what they offer to all nodes together.
    Offers { from: NodeId, offers: Vec<Offer> },
    /// A node that follows the leader of a shard's Raft group: to lead it from now on.
    Lead(u16),
    /// Any node: what it does for the archive; whether it shall bring that up to date now.
    Archive(bool),
    /// Any node: to archive now, and to replace lost objects with the nodes' samples.
    AcceptArchiveLoss,
    /// Any node: to restore its shards from the archive.
    Restore(Order),
    /// Any node: to leave old samples to the archive early.
    Release(Release),
}

impl Ask {
    pub(super) fn json(&self) -> Bytes {
        json(self)
    }
}

/// Asks any node what it does for the archive; to bring it up to date, if that is wanted.
pub(crate) fn about_archive(is_wanted: bool) -> Bytes {
    Ask::Archive(is_wanted).json()
}

/// Asks any node to archive now, and to replace lost objects with the nodes' samples.
pub(crate) fn accept_archive_loss() -> Bytes {
    Ask::AcceptArchiveLoss.json()
}

/// Asks any node to restore its shards from the archive.
pub(crate) fn restore(order: Order) -> Bytes {
    Ask::Restore(order).json()
}

/// Asks any node to leave old samples to the archive early.
pub(crate) fn release(release: Release) -> Bytes {
    Ask::Release(release).json()
}

/// What a desk is asked.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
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
    Alertmanager { page: String, parameters: Vec<(String, String)> },
    /// Takes in alerts, as `POST /api/v2/alerts` has them.
    Alerts(Value),
    /// Makes or changes a silence. The id is for a new one.
    SetSilence { body: Value, new_id: String },
    /// Ends a silence.
    EndSilence { id: String, by: String },
    /// The labels and annotations of a group's alerts that fire.
    Group(String),
    /// Somebody takes care of alerts.
    Acknowledge(Care),
    /// Who is told of an alert with these labels, and when.
    Route(BTreeMap<String, String>),
    /// Something happened that explains graphs.
    Mark(Event),
    /// Something about dashboards.
    Dashboards(OfDashboards),
}

/// Who may answer a question that only reads a desk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The owner of its shard.
    Owner,
    /// The same, or this node's replica if the shard has no quorum.
    OwnerOrReplica,
}

/// What a desk is asked about dashboards.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum OfDashboards {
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
pub(super) struct Care {
    pub(super) alerts: Chosen,
    pub(super) by: String,
    pub(super) comment: String,
    pub(super) until: TimestampMs,
}

/// Which alerts are meant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Chosen {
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
    pub(super) timings: Vec<Timing>,
}

impl Reply {
    pub(super) fn ok(body: &impl Serialize) -> Self {
        Self { status: 200, body: serde_json::to_value(body).expect("plain data can be written") }
    }

    pub(super) fn refused(status: u16, text: impl Into<String>) -> Self {
        Self { status, body: Value::String(text.into()) }
    }
}

impl Alerting {
    /// Answers questions for ever. Each runs to its end, even if nobody waits for the answer any more.
    pub(super) async fn answer_all(self: Arc<Self>, mut questions: mpsc::Receiver<saturn_cluster::Question>) {
        while let Some(question) = questions.recv().await {
            let alerting = Arc::clone(&self);
            tokio::spawn(async move {
                let answer = alerting.answer(question.shard, &question.body).await;
                // Nobody may want it any more.
                let _ = question.answer.send(answer);
            });
        }
    }

    async fn answer(self: &Arc<Self>, shard: Option<ShardId>, question: &[u8]) -> Result<Bytes, String> {
        if let Some(question) = question.strip_prefix(owners::MARK) {
            return owners::answer(&self.ingest, shard, question).await;
        }
        let question = serde_json::from_slice(question).map_err(|error| {
            format!("unknown question; a newer version of saturn may have asked it: {error}")
        })?;
        let owner = || {
            let shard = shard.ok_or("the question is for the owner of a shard")?;
            self.owned.of(shard).ok_or_else(|| format!("this node is taking over shard {shard}"))
        };
        let answer = match question {
            Ask::Desk { tenant, request } => json(&owner()?.desk(&tenant)?.answer(request).await?),
            Ask::Assign(groups) => json(&owner()?.assign(groups).await?),
            Ask::States(tenant) => json(&self.owned.reports(&tenant)),
            Ask::Events { tenant, start, end, are_marks } => {
                json(&self.events(&tenant, (start, end), are_marks)?)
            }
            Ask::Delays(tenants) => json(&self.ingest.delays.of(&tenants)),
            Ask::Busy => json(&self.balance.busy()),
            Ask::Offers { from, offers } => json(&self.ingest.quotas.offers().compare(&from, offers)),
            Ask::Lead(shard) => json(&self.lead(ShardId(shard))?),
            Ask::Archive(is_wanted) => {
                let archiving = self.archiving()?;
                if is_wanted {
                    archiving.hurry(false);
                }
                json(&archiving.report_of_node())
            }
            Ask::AcceptArchiveLoss => {
                self.archiving()?.hurry(true);
                json(&self.archiving()?.report_of_node())
            }
            Ask::Release(release) => {
                self.archiving()?.release(&release);
                json(&())
            }
            Ask::Restore(order) => {
                let serving = self.now.serving().map_err(|e| e.to_string())?;
                json(&self.archiving()?.begin_restore(serving, order)?)
            }
        };
        Ok(answer)
    }

    fn archiving(&self) -> Result<&Arc<Archiving>, String> {
        self.archiving
            .as_ref()
            .ok_or_else(|| "this node has no archive: set --archive.url on all nodes".into())
    }

    /// The events of a tenant in this node's shards, the newest first: marks, or everything else.
    fn events(
        &self,
        tenant: &TenantId,
        (start, end): (TimestampMs, TimestampMs),
        are_marks: bool,
    ) -> Result<Vec<Event>, String> {
        let cluster = self.now.cluster().map_err(|error| error.to_string())?;
        let prefix = key(["event", tenant.as_str(), ""]);
        let [first, last] = [start, end].map(|time| format!("{prefix}{:015}", time.0.max(0)));
        let mut events = Vec::new();
        for shard in self.owned.shards() {
            for (key, value) in cluster.rows(shard, &prefix).map_err(|refusal| refusal.to_string())? {
                let key = String::from_utf8_lossy(&key);
                let time = key.rsplit_once('/').map_or("", |(time, _)| time);
                if first.as_str() <= time && time <= last.as_str() {
                    events.push(read::<Event>(&key, &value)?);
                }
            }
        }
        events.retain(|event| (event.what == What::Marked) == are_marks);
        events.sort_by_key(|event| std::cmp::Reverse(event.at));
        events.truncate(EVENTS_MAX);
        Ok(events)
    }

    /// The number of shards in the cluster.
    pub(super) fn shards(&self, tenant: &TenantId) -> Result<u16, ApiError> {
        Ok(self.now.serving()?.coordinator.tenant(tenant).written.cluster_shards())
    }

    /// Asks a tenant's desk, wherever it is.
    pub(super) async fn ask_desk(&self, tenant: &TenantId, request: Request) -> Result<Reply, ApiError> {
        let shard = desk_shard(tenant, self.shards(tenant)?);
        self.ask_owner(shard, &Ask::Desk { tenant: tenant.clone(), request }).await
    }

    /// Gives groups to those who evaluate them. All are in one shard.
    pub(super) async fn assign(&self, groups: Vec<StoredGroup>) -> Result<(), ApiError> {
        let Some(first) = groups.first() else { return Ok(()) };
        let shard = first.name.shard(self.shards(&first.name.tenant)?);
        self.ask_owner(shard, &Ask::Assign(groups)).await
    }

    async fn ask_owner<A: DeserializeOwned>(&self, shard: ShardId, ask: &Ask) -> Result<A, ApiError> {
        let answer = self.now.cluster()?.ask(shard, ask.json()).await.map_err(|refusal| match refusal {
            Refusal::Unavailable(reason) => ApiError::unavailable(format!(
                "the leader of shard {shard} does not answer: {reason}. See `saturnctl ring status`"
            )),
            refusal => refusal.into(),
        })?;
        serde_json::from_slice(&answer).map_err(|error| unreadable(&error))
    }

    /// Asks all members: what they say, and who gave no answer.
    pub(super) async fn ask_all<A: DeserializeOwned>(
        &self,
        ask: &Ask,
    ) -> Result<(Vec<A>, Vec<String>), ApiError> {
        let (mut answers, mut missing) = (Vec::new(), Vec::new());
        for (node, answer) in self.now.cluster()?.ask_members(ask.json()).await? {
            let answer = answer.map_err(|refusal| refusal.to_string());
            match answer.and_then(|bytes| serde_json::from_slice(&bytes).map_err(|error| error.to_string())) {
                Ok(answer) => answers.push(answer),
                Err(error) => missing.push(format!("no answer from {node}: {error}")),
            }
        }
        Ok((answers, missing))
    }

    /// Compares with the other nodes what tenants and keys offer, for ever: limits are for the whole cluster.
    pub(super) async fn compare_offers(&self) {
        loop {
            tokio::time::sleep(COMPARED_EVERY).await;
            let mut by_shard: HashMap<ShardId, Vec<Offer>> = HashMap::new();
            for offer in self.ingest.quotas.offered() {
                let name = offer.payer.as_tenant();
                let Ok(shards) = self.shards(&name) else { break };
                by_shard.entry(desk_shard(&name, shards)).or_default().push(offer);
            }
            let Ok(cluster) = self.now.cluster() else { continue };
            let asks = by_shard.into_iter().map(async |(shard, offers)| {
                let ask = Ask::Offers { from: cluster.id().clone(), offers: offers.clone() };
                // Without an answer, each node goes on with the part that it has.
                if let Ok(totals) = self.ask_owner::<Vec<f64>>(shard, &ask).await {
                    self.ingest.quotas.share(&offers, &totals);
                }
            });
            futures::future::join_all(asks).await;
        }
    }

    /// How late samples arrive at all nodes together.
    pub(super) async fn delays(&self, tenants: &[TenantId]) -> HashMap<TenantId, Counts> {
        let asked = self.ask_all::<HashMap<TenantId, Counts>>(&Ask::Delays(tenants.to_vec())).await;
        let mut all = HashMap::new();
        for (tenant, counts) in asked.map(|(answers, _)| answers).unwrap_or_default().into_iter().flatten() {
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
