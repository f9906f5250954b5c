//! The background tasks of the replication, and the requests of other nodes.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use saturn_cluster::families::{Backup, KeyFamily, Quota, Standby, family};
use saturn_cluster::store::ShardStore;
use saturn_cluster::{Intervals, LeaderTask, Leadership, Protobuf, ServiceCall, ServiceResult, Serving};
use saturn_model::{ShardId, TenantId, WireError};
use saturn_proto::convert;
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{NodeRequest, NodeResponse, node_report};
use tokio::time::Instant;

use crate::error::Result;
use crate::sender::{Round, ShardSender};
use crate::settings::SettingsSet;
use crate::state::{Replicator, SERVICE, open_store, progress_id, random_id, replication_of};
use crate::{deletion, digests, documents};

const ENTRIES: [KeyFamily; 3] = [
    family(
        "standby/TENANT/peer/**",
        Quota::BoundedBy("the peer's keys and agents"),
        Backup::OnChange,
        Standby::Local,
    ),
    family("standby/TENANT/restores", Quota::BoundedBy("one entry"), Backup::OnChange, Standby::Local),
    family(
        "standby/TENANT/**",
        Quota::BoundedBy("the number of shards, and 10,000 deletions"),
        Backup::Deferred,
        Standby::Local,
    ),
];

/// A background task for a tenant.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Job {
    /// Follows the peer, on the leader of the tenant's shard.
    Pair(TenantId, Leadership),
    /// Sends the samples of a shard.
    Send(TenantId, Leadership),
}

impl Replicator {
    /// Lets the service handle the requests of other nodes.
    pub fn register(self: &Arc<Self>) {
        let services = &self.node.services;
        services.declare(&ENTRIES);
        services.register(SERVICE, self, Self::handle);
        services.register_erasable_entries(Arc::clone(self) as _);
        let this = Arc::clone(self);
        services.on_tenant_deletion(move |tenant| this.sessions.lock().retain(|(own, _), _| own != tenant));
    }

    /// Runs the tasks for the shards that this node leads. Never returns.
    pub async fn run(self: Arc<Self>) {
        let interval = Intervals::get().region_poll / 5;
        let task = LeaderTask { name: "regions", interval, concurrency: usize::MAX };
        let list = |serving: &Serving, leaderships: &[Leadership]| {
            let jobs = jobs(serving, leaderships);
            self.drop_reports_without_job(serving, &jobs.iter().collect());
            self.drop_idle_sessions();
            self.measure(serving);
            jobs
        };
        self.node.while_leading(task, list, |serving, job| Arc::clone(&self).run_job(serving, job)).await;
    }

    fn drop_reports_without_job(&self, serving: &Serving, jobs: &HashSet<&Job>) {
        let runs = |job: fn(TenantId, Leadership) -> Job, tenant: &TenantId, shard| {
            serving.cluster.leadership(shard).is_some_and(|lead| jobs.contains(&job(tenant.clone(), lead)))
        };
        self.senders.lock().retain(|(tenant, shard), _| runs(Job::Send, tenant, *shard));
        // A pair that is in use may be locked.
        let is_paired = |tenant: &TenantId| runs(Job::Pair, tenant, serving.tenant_shard(tenant));
        self.pairs.lock().retain(|tenant, pair| Arc::strong_count(pair) > 1 || is_paired(tenant));
    }

    async fn run_job(self: Arc<Self>, serving: Arc<Serving>, job: Job) -> Result<()> {
        match job {
            Job::Send(tenant, leadership) => self.send_shard(serving, tenant, leadership.shard).await,
            Job::Pair(tenant, _) => loop {
                // The status report shows the error.
                let _ = self.follow_peer(&serving, &tenant).await;
                tokio::time::sleep(Intervals::get().region_poll).await;
            },
        }
        Ok(())
    }

    /// Runs the rounds of a shard's sender.
    async fn send_shard(self: Arc<Self>, serving: Arc<Serving>, tenant: TenantId, shard: ShardId) {
        let Intervals { replication: interval, region_poll, .. } = *Intervals::get();
        let mut sender = ShardSender::new(Arc::clone(&self), Arc::clone(&serving), tenant.clone(), shard);
        let mut report =
            node_report::Sender { tenant: tenant.to_string(), shard: shard.0.into(), ..Default::default() };
        // After the first round, the shards spread over the interval.
        let mut first_pause = Some(interval.mul_f64((random_id() % 1000) as f64 / 1000.0));
        while let Ok(state) = replication_of(&serving, &tenant) {
            if report.progress_id != progress_id(&state) {
                (report.progress_id, report.sent_ms) = (progress_id(&state), 0);
            }
            let (began, permit) = (Instant::now(), self.sending.acquire().await);
            let outcome = sender.round(&state).await;
            drop(permit);
            report.problem = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
            let pause = match outcome {
                Ok(Round::Complete(sent_ms)) => {
                    report.sent_ms = sent_ms;
                    if state.is_returning { region_poll / 2 } else { first_pause.take().unwrap_or(interval) }
                }
                Ok(Round::Backlog) => Duration::ZERO,
                Ok(Round::Paused) | Err(_) => region_poll,
                Ok(Round::Idle) => interval,
            };
            let pause = if sender.is_verifying() { pause.min(region_poll) } else { pause };
            report.verification = Some(sender.verification());
            self.senders.lock().insert((tenant.clone(), shard), report.clone());
            // A change of the state, such as a promotion, ends the pause.
            let is_unchanged =
                || replication_of(&serving, &tenant).is_ok_and(|now| now.revision == state.revision);
            while began.elapsed() < pause && is_unchanged() {
                tokio::time::sleep(pause.saturating_sub(began.elapsed()).min(region_poll / 5)).await;
            }
        }
    }

    async fn handle(self: Arc<Self>, request: Protobuf<NodeRequest>, call: ServiceCall) -> ServiceResult {
        let response = match self.execute(request.0, call).await {
            Ok(message) => NodeResponse { message, ..NodeResponse::default() },
            Err(error) => NodeResponse {
                status: error.status().as_u16().into(),
                error: error.to_string(),
                message: Vec::new(),
            },
        };
        Ok(response.encode_to_vec().into())
    }

    /// Returns the encoded message of the response.
    async fn execute(&self, request: NodeRequest, call: ServiceCall) -> Result<Vec<u8>> {
        let serving = &*self.node.state.serving()?;
        let unknown =
            || WireError::Invalid("unknown request; a newer version of saturn may have sent it".into());
        let tenant = || convert::tenant_from_text(&request.tenant);

        Ok(match request.request.ok_or_else(unknown)? {
            Request::Report(_) => self.node_report(serving).encode_to_vec(),
            Request::State(_) => self.state(serving, &tenant()?).await?.encode_to_vec(),
            Request::Context(_) => self.sender_context(serving, &tenant()?).await?.encode_to_vec(),
            Request::Samples(batch) => self.receive(serving, &tenant()?, batch).await?.encode_to_vec(),
            Request::Sums(request) => {
                digests::sums_of_shard(serving, &tenant()?, call.leadership()?.shard, request)
                    .await?
                    .encode_to_vec()
            }
            Request::Digests(request) => {
                digests::digests_of_shard(serving, &tenant()?, call.leadership()?.shard, request)
                    .await?
                    .encode_to_vec()
            }
            Request::Documents(hashes) => {
                let store = open_replicated(serving, &tenant()?).await?;
                documents::differing(self.node.export_documents(&store, &tenant()?).await?, &hashes.sums)
                    .encode_to_vec()
            }
            Request::Deletions(hashes) => {
                let store = open_replicated(serving, &tenant()?).await?;
                documents::differing(deletion::export_log(&store, &tenant()?)?, &hashes.sums).encode_to_vec()
            }
            Request::Settings(hashes) => {
                self.serve_settings(serving, &tenant()?, SettingsSet::Record, &hashes.sums).await?
            }
            Request::Agents(hashes) => {
                self.serve_settings(serving, &tenant()?, SettingsSet::Agents, &hashes.sums).await?
            }
            Request::Differences(_) => {
                let store = open_replicated(serving, &tenant()?).await?;
                self.differences(serving, &store, &tenant()?, &replication_of(serving, &tenant()?)?)
                    .await?
                    .encode_to_vec()
            }
            Request::Restoring(_) => {
                let store = open_replicated(serving, &tenant()?).await?;
                self.record_archive_restore(serving, &store, &tenant()?).await.map(|()| Vec::new())?
            }
            Request::Refresh(refresh) => {
                self.refresh(serving, &tenant()?, &refresh).await.map(|()| Vec::new())?
            }
            Request::Drain(number) => self.drain(serving, &tenant()?, number).await.map(|()| Vec::new())?,
        })
    }

    async fn serve_settings(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        set: SettingsSet,
        hashes: &[u64],
    ) -> Result<Vec<u8>> {
        replication_of(serving, tenant)?;
        Ok(documents::differing(self.export_settings(serving, tenant, set).await?, hashes).encode_to_vec())
    }
}

/// Opens the store of a replicated tenant. A region that was rebuilt has no documents, and must not make its standby delete them.
async fn open_replicated(serving: &Serving, tenant: &TenantId) -> Result<ShardStore> {
    let store = open_store(serving, serving.tenant_shard(tenant)).await?;
    replication_of(serving, tenant)?;
    Ok(store)
}

/// The tasks that this node must run.
fn jobs(serving: &Serving, leaderships: &[Leadership]) -> Vec<Job> {
    let (configs, mut jobs) = (serving.coordinator.tenants(), Vec::new());
    for (tenant, _) in configs.replications() {
        let shards: BTreeSet<ShardId> =
            serving.coordinator.tenant(tenant).read_shards.ids().into_iter().collect();
        for leadership in leaderships {
            if leadership.shard == serving.tenant_shard(tenant) {
                jobs.push(Job::Pair(tenant.clone(), *leadership));
            }
            if shards.contains(&leadership.shard) {
                jobs.push(Job::Send(tenant.clone(), *leadership));
            }
        }
    }
    jobs
}
