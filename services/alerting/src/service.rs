//! The alerting service of a node: its background tasks, and the requests of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_api::{FairQueue, Limiter, QueueLimits, WorkPool};
use saturn_cluster::documents::RequestError;
use saturn_cluster::store::{StoreError, key, read};
use saturn_cluster::{
    Cluster, DerivedMetric, DocumentChanges, Json, LeaderTask, Leadership, NodeContext, Rejection, Reply,
    ServiceCall, ServiceError, ServiceResult, Services, Serving, StandbyDocuments, StandbyService,
    encode_json,
};
use saturn_ingest::{CountedRequests, Ingest, IngestDelays};
use saturn_model::{MemoryPool, ShardId, TenantId, TimestampMs};
use saturn_query_frontend::GlobalView;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use serde::Serialize;
use tokio::sync::{Notify, Semaphore};

use crate::ack_link::AckLinks;
use crate::balancer::Balancer;
use crate::config::{AlertingConfig, RETRY_INTERVAL};
use crate::error::AlertingError;
use crate::evaluator::Evaluator;
use crate::evaluator::context::EvaluationContext;
use crate::evaluator::crash_log::CrashLog;
use crate::leader::{LedShards, ShardLeader};
use crate::metrics::AlertingMetrics;
use crate::notifier::AlertNotifier;
use crate::outages::Outages;
use crate::querier::Querier;
use crate::quorum_loss::QuorumLossAlert;
use crate::rpc::{AlertingClient, AlertingRequest, EVENTS_MAX, EventQuery, SERVICE};
use crate::rule_index::SearchResult;
use crate::sender::NotificationSender;
use crate::stored::{self, Event, GroupName};
use crate::tenant_store::TenantStore;
use crate::tenant_store::context::NotificationContext;

const LEADING: LeaderTask =
    LeaderTask { name: "alerting", interval: RETRY_INTERVAL, concurrency: usize::MAX };
/// Maximum number of shards that are loaded concurrently.
const LOAD_CONCURRENCY: usize = 32;
/// How often the lag of rules is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the times of rule groups are compared with their tenants' settings.
const RESCHEDULE_INTERVAL: Duration = Duration::from_secs(3);
/// How often expired events are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum size of the events in one node's response.
const EVENTS_BYTES_MAX: usize = 16 << 20;

/// The parts of the read and write paths that rules use.
pub struct DataPaths {
    /// Runs the queries of rules.
    pub view: Arc<GlobalView>,
    /// Stores the results of rules, and tells them how long to wait for late samples and aggregates.
    pub ingest: Ingest,
    /// Runs evaluations, templates and parsing.
    pub pool: WorkPool,
    /// Limits the queries that rules run on behalf of users.
    pub limiter: Arc<Limiter>,
}

/// The rule evaluation and Alertmanager service of a node.
pub struct Alerting {
    /// The alert about a lost quorum, if it is configured.
    pub quorum_loss: Option<QuorumLossAlert>,
    pub(crate) client: AlertingClient,
    pub(crate) evaluation: Arc<EvaluationContext>,
    pub(crate) notification: Arc<NotificationContext>,
    pub(crate) led_shards: Arc<LedShards>,
    /// The tenants whose aggregation rules could not be stored as rule groups.
    pub(crate) aggregation_errors: Mutex<BTreeMap<TenantId, String>>,
    /// The tenants for which this node is sending a test notification.
    pub(crate) running_tests: Mutex<BTreeSet<TenantId>>,
    balancer: Balancer,
    loading: Semaphore,
    delays: Arc<IngestDelays>,
}

impl Alerting {
    /// Creates the service. It does nothing until [`Alerting::run`] is called.
    ///
    /// # Errors
    ///
    /// If the fallback configuration is invalid, or no HTTP client can be created.
    pub fn new(
        node: NodeContext,
        config: AlertingConfig,
        paths: DataPaths,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        let NodeContext { state, clock, memory, encryption, .. } = node;
        let delays = paths.ingest.delays();
        let fallback = TenantAlertmanagerConfig::parse(&config.fallback, TimestampMs(clock.now_ms()))?;
        let client = AlertingClient { state: state.clone() };
        let outages =
            Arc::new(Outages::new(&config, client.clone(), Arc::clone(&clock), Arc::clone(&delays)));
        let metrics = Arc::new(AlertingMetrics::new(registry));
        let evaluation = EvaluationContext {
            querier: Querier {
                state: state.clone(),
                view: paths.view,
                pool: paths.pool.clone(),
                memory: memory.low_priority(),
            },
            appender: paths.ingest.appender(),
            ingest: paths.ingest,
            notifier: AlertNotifier::new(config.alertmanagers, client.clone())?,
            client: client.clone(),
            outages: Arc::clone(&outages),
            index: Arc::default(),
            clock: Arc::clone(&clock),
            metrics: Arc::clone(&metrics),
            external_labels: config.external_labels.clone(),
            external_url: config.external_url.clone(),
            pool: paths.pool.clone(),
            plan_memory: MemoryPool::unlimited(),
            is_enabled: config.evaluates_rules,
            concurrency: config.concurrency,
            slots: FairQueue::new(
                QueueLimits {
                    running_max: config.concurrency,
                    spare: config.concurrency,
                    queue_max: usize::MAX,
                },
                Gauge::default(),
            ),
            tenants: Mutex::default(),
            crashes: CrashLog::open(&config.crash_log),
            suspects: tokio::sync::Mutex::default(),
            waits_ms: Mutex::default(),
            needs_wait: Notify::new(),
            limiter: paths.limiter,
            backfilling: tokio::sync::Mutex::default(),
            recomputing: tokio::sync::Mutex::default(),
            needs_watch: Notify::new(),
        };
        let notification = Arc::new(NotificationContext {
            pool: paths.pool,
            client: client.clone(),
            sender: NotificationSender::new(config.networks)?,
            outages,
            links: AckLinks { state: state.clone(), external_url: config.external_url },
            clock,
            metrics: Arc::clone(&metrics),
            fallback: Arc::new(fallback),
        });
        let alert =
            |own| QuorumLossAlert::new(own, encryption, Arc::clone(&notification), config.external_labels);
        let led_shards = Arc::new(LedShards::default());
        Ok(Self {
            client,
            evaluation: Arc::new(evaluation),
            quorum_loss: config.quorum_loss.map(alert),
            notification,
            balancer: Balancer::new(state, Arc::clone(&led_shards), metrics, config.concurrency),
            led_shards,
            loading: Semaphore::new(LOAD_CONCURRENCY),
            delays,
            running_tests: Mutex::default(),
            aggregation_errors: Mutex::default(),
        })
    }

    /// Lets the service handle the requests of other nodes.
    pub fn register(self: &Arc<Self>, services: &Services) {
        services.declare(&stored::ENTRIES);
        services.register(SERVICE, self, Self::handle);
        services.register_standby_documents(StandbyService::Alerting, Arc::clone(self) as _);
        services.register_erasable_entries(Arc::clone(&self.led_shards) as _);
        let shards = Arc::clone(&self.led_shards);
        services
            .on_tenant_deletion(move |tenant| shards.all().iter().for_each(|leader| leader.forget(tenant)));
    }

    /// Completes the evaluations and notifications in progress, before this node hands its shards over.
    pub async fn finish_work(&self) {
        futures::future::join_all(self.led_shards.all().iter().map(|leader| leader.finish_work())).await;
    }

    /// Runs the rules and notifications of the shards that this node leads. Never returns.
    #[inline(never)]
    pub fn run(self: Arc<Self>, node: NodeContext) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let check_fallback = async {
                for warning in self.notification.sender.warnings(&self.notification.fallback).await {
                    tracing::warn!(warning, "a setting in --alerting.config-file will not work");
                }
            };
            let lead = |serving, leadership| Arc::clone(&self).lead(serving, leadership);
            tokio::join!(
                node.while_leading(LEADING, |_, leaderships| leaderships.to_vec(), lead),
                self.measure(),
                self.remove_expired(),
                self.reschedule(),
                self.track_delays(),
                self.sync_aggregation_rules(),
                self.follow_late_samples(),
                self.balancer.run(),
                self.evaluation.outages.run(),
                OptionFuture::from(self.quorum_loss.as_ref().map(QuorumLossAlert::run)),
                check_fallback
            );
        })
    }

    /// The node's knowledge of the cluster's outages.
    pub fn outages(&self) -> Arc<Outages> {
        Arc::clone(&self.evaluation.outages)
    }

    /// The reasons why this node does not evaluate some rules, for `saturnctl doctor`.
    pub fn problems(&self) -> Vec<String> {
        let groups = self.led_shards.quarantines();
        if !self.evaluation.is_enabled {
            return vec![format!(
                "--alerting.evaluate-rules is false, so the {} rule groups on this node are not evaluated",
                groups.len()
            )];
        }
        let describe = |(name, reason): (GroupName, Option<String>)| {
            Some(format!(
                "tenant {}, namespace {:?}, group {:?}: {}",
                name.tenant, name.namespace, name.group, reason?
            ))
        };
        let errors = self.aggregation_errors.lock();
        let errors =
            errors.iter().map(|(tenant, error)| format!("tenant {tenant}, aggregation rules: {error}"));
        let failing = self.led_shards.evaluators().into_iter().map(|group| {
            let reason =
                group.recomputation_error().map(|error| format!("cannot recompute late samples: {error}"));
            (group.stored.name.clone(), reason)
        });
        groups.into_iter().chain(failing).filter_map(describe).chain(errors).collect()
    }

    fn own_tenant_store(&self, tenant: &TenantId) -> Result<Arc<TenantStore>, ServiceError> {
        let shard = self.client.state.serving()?.tenant_shard(tenant);
        Ok(self.led_shards.get(shard).ok_or(AlertingError::Loading(shard))?.tenant_store(tenant)?)
    }

    pub(crate) fn now(&self) -> TimestampMs {
        self.evaluation.now()
    }

    /// Runs the rules and notifications of a shard until its entries must be loaded again.
    async fn lead(self: Arc<Self>, serving: Arc<Serving>, lead: Leadership) -> Result<(), AlertingError> {
        let permit = self.loading.acquire().await;
        let evaluation = Arc::clone(&self.evaluation);
        let notification = Arc::clone(&self.notification);
        let leader = ShardLeader::load(serving.cluster.clone(), lead, evaluation, notification).await?;
        let _loaded = self.led_shards.insert(&leader);
        drop(permit);

        leader.store.until_stale().await;
        Ok(())
    }

    async fn remove_expired(&self) {
        loop {
            tokio::time::sleep(CLEANUP_INTERVAL).await;
            for leader in self.led_shards.all() {
                leader.remove_expired().await;
            }
        }
    }

    async fn reschedule(&self) {
        loop {
            tokio::time::sleep(RESCHEDULE_INTERVAL).await;
            for leader in self.led_shards.all() {
                if let Err(error) = leader.reschedule().await {
                    tracing::info!(shard = %leader.shard(), %error, "cannot apply a new evaluation interval; retrying");
                }
            }
        }
    }

    async fn measure(&self) {
        let metrics = &self.evaluation.metrics;
        loop {
            tokio::time::sleep(MEASURE_INTERVAL).await;
            metrics.set_lags(&self.led_shards.lags_ms(self.now()));
            let quarantined = self.led_shards.count_groups(|group| group.quarantine_reason().is_some());
            metrics.set_group_counts(&quarantined, &self.led_shards.count_groups(Evaluator::is_recovering));
            metrics.set_shadow_groups(
                &self.led_shards.count_groups(|evaluator| evaluator.group.rules.is_shadow),
            );
            metrics.set_failing_backfills(&self.led_shards.count_groups(Evaluator::is_backfill_failing));
            let evaluators = self.led_shards.evaluators();
            let lags = evaluators
                .iter()
                .filter_map(|group| Some((group.tenant(), group.recomputation_lag_ms(self.now())?)));
            metrics.set_recomputation_lags(lags);
            self.led_shards.all().iter().for_each(|leader| leader.unload_empty_tenant_stores());
        }
    }

    fn leader_for(&self, call: ServiceCall) -> Result<Arc<ShardLeader>, ServiceError> {
        let shard = call.leadership()?.shard;
        Ok(self.led_shards.get(shard).ok_or(AlertingError::Loading(shard))?)
    }

    /// The matching events in the shards that this node leads, newest first.
    fn events(&self, cluster: &Cluster, query: &EventQuery) -> Result<Vec<Event>, StoreError> {
        let prefix = key(["event", query.tenant.as_str(), ""]);
        let [first, last] = [query.start, query.end].map(|time| format!("{prefix}{:015}", time.0.max(0)));
        let mut events: Vec<(Event, usize)> = Vec::new();
        for shard in self.led_shards.shards() {
            for (key, value) in cluster.read_entries(shard, &prefix)? {
                let key = String::from_utf8_lossy(&key);
                let time = key.rsplit_once('/').map_or("", |(time, _)| time);
                if first.as_str() <= time && time <= last.as_str() {
                    events.push((read(&key, &value)?, value.len()));
                }
            }
            events.sort_by_key(|(event, _)| std::cmp::Reverse(event.at));
            query.select(&mut events);
            let mut total = 0;
            let fitting = events.iter().take(EVENTS_MAX).take_while(|(_, bytes)| {
                total += bytes;
                total <= EVENTS_BYTES_MAX
            });
            events.truncate(fitting.count());
        }
        Ok(events.into_iter().map(|(event, _)| event).collect())
    }

    /// Builds the response to a read of a tenant's state, off the async threads.
    async fn read_for<T: Serialize>(
        self: Arc<Self>,
        tenant: TenantId,
        read: impl FnOnce(&Self) -> Result<T, ServiceError> + Send + 'static,
    ) -> ServiceResult {
        let pool = self.evaluation.pool.clone();
        let budget =
            pool.budget(&tenant, self.client.state.serving()?.coordinator.tenant(&tenant).limits.work());
        pool.run(&tenant, budget.scope(async move { read(&self).map(|response| encode_json(&response)) }))
            .await
    }

    async fn handle(
        self: Arc<Self>,
        Json(request): Json<AlertingRequest>,
        call: ServiceCall,
    ) -> ServiceResult {
        Ok(match request {
            AlertingRequest::TenantStore { tenant, request, source } => {
                self.leader_for(call)?.tenant_store(&tenant)?.handle(request, source).await?
            }
            AlertingRequest::Assign(groups) => {
                let leader = self.leader_for(call)?;
                if let Some(tenant) = groups.first().map(|group| group.name.tenant.clone()) {
                    self.evaluation.pool.run(&tenant, async move { leader.assign(groups).await }).await?;
                }
                encode_json(&())
            }
            AlertingRequest::States(tenant) => {
                self.read_for(tenant.clone(), move |this| {
                    Ok(this.led_shards.reports(&tenant).map_err(RequestError::from)?)
                })
                .await?
            }
            AlertingRequest::Events(query) => {
                self.read_for(query.tenant.clone(), move |this| {
                    Ok(this.events(&this.client.state.cluster()?, &query)?)
                })
                .await?
            }
            AlertingRequest::Delays(tenants) => {
                encode_json(&self.delays.histograms(&tenants, CountedRequests::All))
            }
            AlertingRequest::UsualDelays(tenants) => {
                encode_json(&self.delays.histograms(&tenants, CountedRequests::Usual))
            }
            AlertingRequest::FindRules(search) => {
                self.read_for(search.group.tenant.clone(), move |this| {
                    let shards = this.led_shards.shards_with_all_groups(&search.group.tenant);
                    Ok(SearchResult {
                        rules: this.evaluation.index.search(&search).map_err(RequestError::from)?,
                        shards,
                    })
                })
                .await?
            }
            AlertingRequest::Watch(watches) => {
                let serving = self.client.state.serving()?;
                encode_json(&Vec::from_iter(
                    watches.iter().map(|watch| self.watch_with_aliases(&serving, watch)),
                ))
            }
            AlertingRequest::Backfill { name, version, first, last, only_events } => {
                let leader = self.leader_for(call)?;
                let evaluator =
                    leader.evaluator(&name, version).ok_or(AlertingError::Loading(leader.shard()))?;
                let outcome = evaluator.backfill_for_user(first, last, only_events).await.map_err(|error| {
                    let (status, message) = error.into_plain();
                    Rejection { status: status.as_u16(), message }
                });
                encode_json(&Reply(outcome))
            }
            AlertingRequest::Outage => encode_json(&self.evaluation.outages.report()),
            AlertingRequest::Busy => encode_json(&self.balancer.busy()),
            AlertingRequest::Lead(shard) => {
                self.client.state.cluster()?.campaign(ShardId(shard)).await;
                encode_json(&())
            }
        })
    }
}

impl StandbyDocuments for Alerting {
    fn derived_metrics<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, ServiceResult<Vec<DerivedMetric>>> {
        Box::pin(async {
            let store = self.own_tenant_store(tenant)?;
            Ok(self.evaluation.pool.run(tenant, async move { store.derived_metrics().await }).await)
        })
    }

    fn is_generated(&self, path: &str) -> bool {
        TenantStore::is_generated(path)
    }

    fn export<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, ServiceResult<BTreeMap<String, String>>> {
        Box::pin(async { Ok(self.own_tenant_store(tenant)?.export().await) })
    }

    fn import<'a>(
        &'a self,
        tenant: &'a TenantId,
        changes: DocumentChanges,
    ) -> BoxFuture<'a, ServiceResult<()>> {
        Box::pin(async {
            let store = self.own_tenant_store(tenant)?;
            Ok(self.evaluation.pool.run(tenant, async move { store.import(changes).await }).await?)
        })
    }
}
