//! The alerting service of a node: its background tasks, and the requests of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_api::{FairQueue, Limiter, QueueLimits, WorkPool};
use saturn_cluster::store::{StoreError, key, read};
use saturn_cluster::{
    Cluster, Leadership, NodeContext, Service, ServiceError, ServiceRequest, encode_json, tasks,
};
use saturn_ingest::{Appender, IngestDelays, rule_wait_ms};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_query_frontend::GlobalView;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use serde::Serialize;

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
use crate::rpc::{AlertingClient, AlertingRequest, EVENTS_MAX, EventQuery};
use crate::rule_index::SearchResult;
use crate::sender::NotificationSender;
use crate::stored::{self, Event, EventKind, GroupName};
use crate::tenant_store::TenantStore;
use crate::tenant_store::context::NotificationContext;

/// How often the node checks which shards it leads.
const LEADERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of shards that are loaded concurrently.
const LOAD_CONCURRENCY: usize = 32;
/// How often the lag of rules is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// How often expired events are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
/// How often the ingestion delays are collected from all nodes.
const DELAYS_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum size of the events in one node's response.
const EVENTS_BYTES_MAX: usize = 16 << 20;
/// Larger requests are decoded off the async threads.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// The parts of the read and write paths that rules use.
pub struct DataPaths {
    /// Runs the queries of rules.
    pub view: Arc<GlobalView>,
    /// Stores the results of rules.
    pub appender: Appender,
    /// Tells rules how long to wait for late samples.
    pub delays: Arc<IngestDelays>,
    /// Runs evaluations, templates and parsing.
    pub pool: WorkPool,
    /// Limits the queries that rules run on behalf of users.
    pub limiter: Arc<Limiter>,
}

/// The rule evaluation and Alertmanager service of a node.
pub struct Alerting {
    pub(crate) client: AlertingClient,
    pub(crate) evaluation: Arc<EvaluationContext>,
    pub(crate) notification: Arc<NotificationContext>,
    pub(crate) led_shards: Arc<LedShards>,
    /// The tenants whose aggregation rules could not be stored as rule groups.
    pub(crate) aggregation_errors: Mutex<BTreeMap<TenantId, String>>,
    /// The tenants for which this node is sending a test notification.
    pub(crate) running_tests: Mutex<BTreeSet<TenantId>>,
    balancer: Balancer,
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
        let NodeContext { state, clock, .. } = node;
        let fallback = TenantAlertmanagerConfig::parse(&config.fallback, TimestampMs(clock.now_ms()))?;
        let client = AlertingClient { state: state.clone() };
        let outages =
            Arc::new(Outages::new(&config, client.clone(), Arc::clone(&clock), Arc::clone(&paths.delays)));
        let metrics = Arc::new(AlertingMetrics::new(registry));
        let evaluation = EvaluationContext {
            querier: Querier { state: state.clone(), view: paths.view, pool: paths.pool.clone() },
            appender: paths.appender,
            notifier: AlertNotifier::new(config.alertmanagers, client.clone())?,
            client: client.clone(),
            outages: Arc::clone(&outages),
            index: Arc::default(),
            clock: Arc::clone(&clock),
            metrics: Arc::clone(&metrics),
            external_labels: config.external_labels,
            external_url: config.external_url.clone(),
            pool: paths.pool.clone(),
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
            limiter: paths.limiter,
            backfilling: tokio::sync::Mutex::default(),
        };
        let notification = NotificationContext {
            pool: paths.pool,
            client: client.clone(),
            sender: NotificationSender::new(config.networks)?,
            outages,
            links: AckLinks { state: state.clone(), external_url: config.external_url },
            clock,
            metrics: Arc::clone(&metrics),
            fallback: Arc::new(fallback),
        };
        let led_shards = Arc::new(LedShards::default());
        Ok(Self {
            client,
            evaluation: Arc::new(evaluation),
            notification: Arc::new(notification),
            balancer: Balancer::new(state, Arc::clone(&led_shards), metrics, config.concurrency),
            led_shards,
            delays: paths.delays,
            running_tests: Mutex::default(),
            aggregation_errors: Mutex::default(),
        })
    }

    /// Runs the rules and notifications of the shards that this node leads. Never returns.
    #[inline(never)]
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let check_fallback = async {
                for warning in self.notification.sender.warnings(&self.notification.fallback).await {
                    tracing::warn!(warning, "a setting in --alerting.config-file will not work");
                }
            };
            tokio::join!(
                self.follow_leadership(),
                self.track_delays(),
                self.sync_aggregation_rules(),
                self.balancer.run(),
                self.evaluation.outages.run(),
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
        groups.into_iter().filter_map(describe).chain(errors).collect()
    }

    /// Returns the documents of a tenant that follow it to its standby, by their paths. This node must lead
    /// the tenant's shard.
    ///
    /// # Errors
    ///
    /// If this node does not lead it.
    pub async fn export(&self, tenant: &TenantId) -> Result<BTreeMap<String, String>, ServiceError> {
        Ok(self.own_tenant_store(tenant)?.export().await)
    }

    /// Stores or removes documents that [`Alerting::export`] has returned in the tenant's primary region.
    ///
    /// # Errors
    ///
    /// If this node does not lead the tenant's shard, or a document is invalid or exceeds a limit.
    pub async fn import(
        &self,
        tenant: &TenantId,
        changes: Vec<(String, Option<String>)>,
    ) -> Result<(), ServiceError> {
        let store = self.own_tenant_store(tenant)?;
        self.evaluation
            .pool
            .run(tenant, async move { store.import(changes).await })
            .await
            .map_err(ServiceError::failed)
    }

    fn own_tenant_store(&self, tenant: &TenantId) -> Result<Arc<TenantStore>, ServiceError> {
        let shard = self.client.state.serving()?.tenant_shard(tenant);
        Ok(self.led_shards.get(shard).ok_or(AlertingError::Loading(shard))?.tenant_store(tenant)?)
    }

    pub(crate) fn now(&self) -> TimestampMs {
        self.evaluation.now()
    }

    /// Loads the shards whose Raft groups this node leads, and unloads the others.
    async fn follow_leadership(self: &Arc<Self>) {
        let loading = Arc::new(Mutex::new(BTreeSet::new()));
        let (mut cleaned, mut measured) = (Instant::now(), Instant::now());
        loop {
            tokio::time::sleep(LEADERSHIP_POLL_INTERVAL).await;
            let Ok(serving) = self.client.state.serving() else { continue };
            let leaderships: BTreeMap<ShardId, Leadership> = serving
                .cluster
                .leaderships()
                .into_iter()
                .map(|leadership| (leadership.shard, leadership))
                .collect();
            self.led_shards.retain_current(&leaderships);
            for (shard, leadership) in leaderships {
                let may_load =
                    loading.lock().len() < LOAD_CONCURRENCY && !self.balancer.is_handed_over(shard);
                if may_load && self.led_shards.get(shard).is_none() && loading.lock().insert(leadership) {
                    let (alerting, loading) = (Arc::clone(self), Arc::clone(&loading));
                    let cluster = serving.cluster.clone();
                    tasks::spawn("load rules and alerts", async move {
                        alerting.load_shard(cluster, leadership).await;
                        loading.lock().remove(&leadership);
                    });
                }
            }
            if measured.elapsed() > MEASURE_INTERVAL {
                measured = Instant::now();
                self.evaluation.metrics.set_lags(&self.led_shards.lags_ms(self.now()));
                let quarantined = self.led_shards.count_groups(|group| group.quarantine_reason().is_some());
                self.evaluation
                    .metrics
                    .set_group_counts(&quarantined, &self.led_shards.count_groups(Evaluator::is_recovering));
                self.evaluation
                    .metrics
                    .set_failing_backfills(&self.led_shards.count_groups(Evaluator::is_backfill_failing));
                self.led_shards.all().iter().for_each(|leader| leader.unload_empty_tenant_stores());
            }
            if cleaned.elapsed() > CLEANUP_INTERVAL {
                cleaned = Instant::now();
                for leader in self.led_shards.all() {
                    leader.remove_expired().await;
                }
            }
        }
    }

    async fn load_shard(&self, cluster: Cluster, leadership: Leadership) {
        let (evaluation, notification) = (Arc::clone(&self.evaluation), Arc::clone(&self.notification));
        match ShardLeader::load(cluster, leadership, evaluation, notification).await {
            Ok(leader) => self.led_shards.insert(leader),
            Err(error) => {
                tracing::debug!(
                    shard = %leadership.shard, %error,
                    "cannot load the rules and alerts of a shard; retrying"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Collects from all nodes how late samples arrive, for the tenants whose rules this node evaluates.
    async fn track_delays(&self) {
        loop {
            let tenants = self.led_shards.tenants_with_rules();
            // The delays around an outage are not typical.
            let is_due = !tenants.is_empty() && self.evaluation.outages.is_settled();
            if is_due {
                let delays = self.client.delays(&tenants).await;
                let waits = delays.into_iter().map(|(tenant, counts)| (tenant, rule_wait_ms(&counts)));
                *self.evaluation.waits_ms.lock() = waits.collect();
            }
            tokio::time::sleep(if is_due { DELAYS_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    fn leader_for(&self, request: &ServiceRequest) -> Result<Arc<ShardLeader>, ServiceError> {
        let shard = request.leader_shard()?;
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
            events.retain(|(event, _)| (event.kind == EventKind::Annotation) == query.are_annotations);
            events.sort_by_key(|(event, _)| std::cmp::Reverse(event.at));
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
    ) -> Result<Bytes, ServiceError> {
        let pool = self.evaluation.pool.clone();
        let budget =
            pool.budget(&tenant, self.client.state.serving()?.coordinator.tenant(&tenant).limits.work());
        pool.run(&tenant, budget.scope(async move { read(&self).map(|response| encode_json(&response)) }))
            .await
    }
}

impl Service for Alerting {
    fn handle(self: Arc<Self>, call: ServiceRequest) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        Box::pin(async move {
            let request = if call.body.len() <= INLINE_BYTES_MAX {
                call.json()?
            } else {
                let copy = ServiceRequest { shard: call.shard, body: call.body.clone() };
                tokio::task::spawn_blocking(move || copy.json()).await.map_err(ServiceError::failed)??
            };
            Ok(match request {
                AlertingRequest::TenantStore { tenant, request, source } => {
                    self.leader_for(&call)?.tenant_store(&tenant)?.handle(request, source).await?
                }
                AlertingRequest::Assign(groups) => {
                    let leader = self.leader_for(&call)?;
                    if let Some(tenant) = groups.first().map(|group| group.name.tenant.clone()) {
                        self.evaluation.pool.run(&tenant, async move { leader.assign(groups).await }).await?;
                    }
                    encode_json(&())
                }
                AlertingRequest::States(tenant) => {
                    self.read_for(tenant.clone(), move |this| {
                        this.led_shards.reports(&tenant).map_err(ServiceError::failed)
                    })
                    .await?
                }
                AlertingRequest::Events(query) => {
                    self.read_for(query.tenant.clone(), move |this| {
                        Ok(this.events(&this.client.state.cluster()?, &query)?)
                    })
                    .await?
                }
                AlertingRequest::Delays(tenants) => encode_json(&self.delays.histograms(&tenants)),
                AlertingRequest::FindRules(search) => {
                    self.read_for(search.group.tenant.clone(), move |this| {
                        let shards = this.led_shards.shards_with_all_groups(&search.group.tenant);
                        Ok(SearchResult {
                            rules: this.evaluation.index.search(&search).map_err(ServiceError::failed)?,
                            shards,
                        })
                    })
                    .await?
                }
                AlertingRequest::Outage => encode_json(&self.evaluation.outages.report()),
                AlertingRequest::Busy => encode_json(&self.balancer.busy()),
                AlertingRequest::Lead(shard) => encode_json(&self.balancer.lead(ShardId(shard))?),
            })
        })
    }

    fn changes_often(&self, key: &str) -> bool {
        stored::is_event_or_state(key)
    }

    fn causes_notifications(&self, key: &str) -> bool {
        stored::is_configuration(key)
    }

    fn entries_restored(&self, shard: ShardId) {
        self.led_shards.unload(shard);
    }

    fn tenant_deleted(&self, tenant: &TenantId) {
        self.led_shards.all().iter().for_each(|leader| leader.forget(tenant));
    }
}
