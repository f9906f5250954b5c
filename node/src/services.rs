//! Creates the services of a node, connects them, and starts their background tasks.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_alerting::{Alerting, DataPaths};
use saturn_api::{AuditLog, Authenticator, Limiter, Pipeline, RateLimitService, Regions, WorkPool};
use saturn_cluster::tasks::TaskGuard;
use saturn_cluster::{Cluster, DataDir, NodeContext, NodeState, documents, tenant_directory};
use saturn_ingest::{Ingest, IngestConfig};
use saturn_model::{Matcher, MetricAliases, TenantId};
use saturn_query_frontend::{FrontendConfig, IngestRules, QueryApi};
use saturn_regions::Replicator;
use saturn_ring::Member;
use tokio::runtime::Handle;

use crate::admin::{
    self, AdminState, NodeInfo, audit, forwarding, inventories, missing, query_costs, rejections,
};
use crate::archiver::{self, Archiver};
use crate::canary::Canary;
use crate::config::Config;
use crate::credentials::CredentialMonitor;
use crate::dashboards::Dashboards;
use crate::encryption::EncryptionMonitor;
use crate::erasure::{self, Eraser};
use crate::fleet::Fleet;
use crate::recommendations::Recommender;
use crate::reload::Reloader;
use crate::tenant_deletion;
use crate::usage::UsageRecorder;
use crate::usage::limits::LimitUsage;

/// The parts of the process that the services use.
pub(crate) struct Host<'a> {
    pub(crate) me: &'a Member,
    pub(crate) data: &'a DataDir,
    pub(crate) context: NodeContext,
    pub(crate) registry: &'a Arc<Mutex<Registry>>,
    pub(crate) audit: AuditLog,
    pub(crate) reloader: Arc<Reloader>,
    /// The threads for writes and other long work.
    pub(crate) workers: Handle,
}

/// The services of a node.
pub(crate) struct NodeServices {
    pub(crate) pipeline: Pipeline,
    pub(crate) ingest: Ingest,
    pub(crate) queries: QueryApi,
    pub(crate) alerting: Arc<Alerting>,
    pub(crate) admin: AdminState,
    pub(crate) dashboards: Arc<Dashboards>,
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) usage: Arc<UsageRecorder>,
    pub(crate) eraser: Arc<Eraser>,
    /// `None` if no archive is configured.
    pub(crate) archiver: Option<Arc<Archiver>>,
    rate_limits: Arc<RateLimitService>,
    context: NodeContext,
    canary: Option<Arc<Canary>>,
}

impl NodeServices {
    /// Creates the services. They respond as unavailable until the node has joined its cluster.
    pub(crate) fn new(config: &Config, host: Host<'_>) -> anyhow::Result<Self> {
        let Host { me, context, audit, reloader, workers, .. } = host;
        let (state, registry) = (&context.state, &mut *host.registry.lock());
        let authenticator = authenticator(config, state, audit.clone(), registry);
        let limiter = Arc::new(Limiter::new(registry));
        let pool = WorkPool::new(context.memory.low_priority(), registry);
        let ingest = Ingest::new(
            context.clone(),
            ingest_config(config, workers.clone()),
            Arc::clone(&limiter),
            registry,
        );
        let regions = Arc::new(Regions::new(config.region.clone(), state.clone(), registry));
        let shared = (Arc::clone(&limiter), pool.clone());
        let queries = QueryApi::new(
            context.clone(),
            frontend_config(config),
            shared,
            Arc::clone(&regions),
            Arc::new(RulesOfIngest(ingest.clone())),
            registry,
        );
        let (frontend, appender) = (queries.frontend(), ingest.appender());
        let paths = DataPaths {
            view: Arc::clone(queries.global_view()),
            ingest: ingest.clone(),
            pool: pool.separate(context.memory.clone()),
            limiter: Arc::clone(&limiter),
        };
        let alerting = Arc::new(Alerting::new(context.clone(), config.alerting.clone(), paths, registry)?);
        let archiver = config.archive.clone().map(|archive| {
            let data_dir = &config.data_dir;
            Archiver::new(context.clone(), archive, data_dir, workers.clone(), registry)
        });
        let archiver = archiver.transpose()?;
        authenticator.pending_restore().set(archiver.is_some());
        let canary = |tenant| Arc::new(Canary::new(tenant, state.clone(), appender.clone(), registry));
        let canary = config.canary.clone().map(canary);
        let credentials =
            CredentialMonitor::new(state.clone(), Arc::clone(&authenticator), Arc::clone(&regions), registry);
        let replicator =
            Replicator::new(context.clone(), regions, ingest.clone(), Arc::clone(&limiter), registry);
        let usage = Arc::new(UsageRecorder {
            node: context.clone(),
            limiter: Arc::clone(&limiter),
            queries: queries.clone(),
            appender,
            limit_usage: LimitUsage::new(registry),
        });
        let admin = AdminState {
            usage: Arc::clone(&usage),
            replicator: Arc::new(replicator),
            alerting: Arc::clone(&alerting),
            state: state.clone(),
            authenticator: Arc::clone(&authenticator),
            credentials,
            audit,
            limiter: Arc::clone(&limiter),
            conditional_changes: Arc::default(),
            frontend: Arc::clone(frontend),
            clock: Arc::clone(&context.clock),
            registry: Arc::clone(host.registry),
            info: Arc::new(node_info(me, config)),
            reloader,
            archiver: archiver.clone(),
            encryption: EncryptionMonitor::new(host.data, config, registry),
        };
        let eraser = Arc::new(Eraser {
            node: context.clone(),
            replicator: Arc::clone(&admin.replicator),
            ingest: ingest.clone(),
            archiver: archiver.clone(),
            purging: Default::default(),
        });
        Ok(Self {
            fleet: Fleet::new(context.clone(), ingest.clone(), Arc::clone(&alerting)),
            alerting,
            context: context.clone(),
            dashboards: Dashboards::new(context.clone(), pool.clone()),
            rate_limits: Arc::new(RateLimitService::new(&context, Arc::clone(&limiter))),
            usage,
            eraser,
            pipeline: Pipeline { authenticator, limiter, pool, admin_api: config.admin },
            ingest,
            queries,
            admin,
            archiver,
            canary,
        })
    }

    /// Creates the service for cost recommendations, which has no state of its own.
    pub(crate) fn recommender(&self) -> Recommender {
        Recommender {
            usage: Arc::clone(&self.usage),
            alerting: Arc::clone(&self.alerting),
            dashboards: Arc::clone(&self.dashboards),
            pool: self.pipeline.pool.clone(),
        }
    }

    /// Lets the services handle the requests of other nodes.
    pub(crate) fn register(&self) {
        let NodeContext { services, state, .. } = &self.context;
        self.alerting.register(services);
        self.ingest.register(services);
        self.admin.replicator.register();
        services.declare(&[
            documents::VERSIONS,
            inventories::ENTRIES,
            archiver::INDEX,
            tenant_directory::ENTRIES,
            erasure::ENTRIES,
        ]);

        let forwarded = admin::routes::forwarded(&self.admin, self.pipeline.admin_api);
        services.register(forwarding::SERVICE, &forwarded, forwarding::handle);
        services.register(inventories::SERVICE, state, inventories::handle);
        services.register(missing::SERVICE, state, missing::handle);
        services.register(rejections::SERVICE, &self.admin, rejections::handle);
        services.register(query_costs::SERVICE, &self.admin, query_costs::handle);
        services.register(audit::SERVICE, &self.admin.audit, audit::handle);
        services.register(tenant_directory::SERVICE, state, tenant_directory::handle);
        services.register(tenant_deletion::SERVICE, state, tenant_deletion::handle);
        services.register(erasure::SERVICE, &self.eraser, erasure::handle);
        services.register(archiver::SERVICE, &self.archiver, archiver::handle);
        services.register_query_handler(Arc::new(self.queries.clone()));
    }

    /// Passes this node's leaderships and their state to other nodes, before it stops.
    pub(crate) async fn hand_over(&self, cluster: &Cluster) {
        cluster.hand_over(self.alerting.finish_work()).await;
        self.ingest.finish_handover().await;
    }

    /// Starts the background tasks, which end when their guards are dropped.
    pub(crate) fn start(&self) -> Vec<TaskGuard> {
        let mut tasks = vec![
            TaskGuard::spawn("rules and alerts", Arc::clone(&self.alerting).run(self.context.clone())),
            TaskGuard::spawn("ingestion", self.ingest.clone().run(self.context.clone())),
            TaskGuard::spawn("leader state", self.context.clone().evict_leader_state()),
            TaskGuard::spawn("rate limits", Arc::clone(&self.rate_limits).run()),
            TaskGuard::spawn("tenant deletion", tenant_deletion::run(self.context.state.clone())),
            TaskGuard::spawn("erasures", Arc::clone(&self.eraser).run()),
            TaskGuard::spawn("tenant directory", tenant_directory::run(self.context.state.clone())),
            TaskGuard::spawn("fleet", Arc::clone(&self.fleet).run()),
            TaskGuard::spawn("region checks", Arc::clone(&self.queries.global_view().regions).run()),
            TaskGuard::spawn("regions", Arc::clone(&self.admin.replicator).run()),
            TaskGuard::spawn("credential checks", Arc::clone(&self.admin.credentials).run()),
            TaskGuard::spawn("usage", Arc::clone(&self.usage).run()),
            TaskGuard::spawn("read metrics", Arc::clone(&self.usage).record_reads()),
        ];
        if let Some(archiver) = &self.archiver {
            let watching =
                Arc::clone(archiver).watch_pending_restore(self.admin.authenticator.pending_restore());
            tasks.push(TaskGuard::spawn("pending restore", watching));
            let restorer = Arc::clone(archiver);
            tasks.push(TaskGuard::spawn("restores", async move {
                tokio::join!(restorer.migrate_restore(), Arc::clone(&restorer).run_restores());
            }));
            tasks.push(TaskGuard::spawn("archive", Arc::clone(archiver).run()));
        }
        if let Some(monitor) = &self.admin.encryption {
            tasks.push(TaskGuard::spawn("encryption", Arc::clone(monitor).run(self.context.state.clone())));
        }
        tasks.extend(self.canary.clone().map(|canary| TaskGuard::spawn("canary", canary.run())));
        tasks
    }
}

fn authenticator(
    config: &Config,
    state: &NodeState,
    audit: AuditLog,
    registry: &mut Registry,
) -> Arc<Authenticator> {
    let has_secret = config.secret.is_some();
    let web = (config.web.clone(), config.sites.clone());
    let authenticator = Authenticator::new(state.clone(), has_secret, config.anonymous, web, audit);
    authenticator.register(registry);
    Arc::new(authenticator)
}

fn node_info(me: &Member, config: &Config) -> NodeInfo {
    NodeInfo {
        node_id: me.id.clone(),
        zone: me.zone.clone(),
        host: config.host.clone(),
        started: jiff::Timestamp::now(),
    }
}

/// Connects the read path to the write path, which it does not depend on.
struct RulesOfIngest(Ingest);

impl IngestRules for RulesOfIngest {
    fn removal_warning(&self, tenant: &TenantId, matchers: &[Matcher], labels: &[&str]) -> Option<String> {
        self.0.removal_warning(tenant, matchers, labels)
    }

    fn aliases(&self, tenant: &TenantId) -> MetricAliases {
        self.0.aliases(tenant)
    }
}

fn frontend_config(config: &Config) -> FrontendConfig {
    FrontendConfig { results_cache_bytes_max: config.results_cache_bytes_max(), ..FrontendConfig::default() }
}

fn ingest_config(config: &Config, workers: Handle) -> IngestConfig {
    IngestConfig {
        fingerprints_max: config.fingerprints_max(),
        dictionaries_bytes_max: config.dictionaries_bytes_max(),
        ha_series_max: config.ha_series_max(),
        ha_deferred_bytes_max: config.ha_deferred_bytes_max(),
        workers,
    }
}
