//! Creates the services of a node, connects them, and starts their background tasks.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_alerting::{Alerting, DataPaths};
use saturn_api::{AuditLog, Authenticator, Limiter, Pipeline, RateLimitService, Regions, WorkPool};
use saturn_cluster::tasks::TaskGuard;
use saturn_cluster::{NodeContext, Services};
use saturn_ingest::{Ingest, IngestConfig};
use saturn_query_frontend::{FrontendConfig, QueryApi};
use saturn_regions::Replicator;
use saturn_ring::Member;
use tokio::runtime::Handle;

use crate::admin::forwarding::ForwardedRequests;
use crate::admin::inventories::Inventories;
use crate::admin::status::DiskProbe;
use crate::admin::{self, AdminState, NodeInfo};
use crate::archiver::{ArchiveService, Archiver};
use crate::canary::Canary;
use crate::config::Config;
use crate::dashboards::Dashboards;
use crate::fleet::Fleet;
use crate::recommendations::Recommender;
use crate::reload::Reloader;
use crate::rpc;
use crate::tenant_deletion::TenantDeletion;
use crate::usage::UsageRecorder;
use crate::usage::limits::LimitUsage;

/// What the services need from the process that runs them.
pub(crate) struct Host<'a> {
    pub(crate) me: &'a Member,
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
    /// `None` if no archive is configured.
    pub(crate) archiver: Option<Arc<Archiver>>,
    rate_limits: Arc<RateLimitService>,
    tenant_deletion: Arc<TenantDeletion>,
    canary: Option<Arc<Canary>>,
}

impl NodeServices {
    /// Creates the services. They respond as unavailable until the node has joined its cluster.
    pub(crate) fn new(config: &Config, host: Host<'_>, services: &Services) -> anyhow::Result<Self> {
        let Host { me, context, audit, reloader, workers, .. } = host;
        let (state, registry) = (&context.state, &mut *host.registry.lock());
        let (has_secret, web) = (config.secret.is_some(), (config.web.clone(), config.sites.clone()));
        let authenticator =
            Arc::new(Authenticator::new(state.clone(), has_secret, config.allows_anonymous, web, audit));
        authenticator.register(registry);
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
        let queries =
            QueryApi::new(context.clone(), frontend_config(config), shared, Arc::clone(&regions), registry);
        let (frontend, appender) = (queries.frontend(), ingest.appender());
        let paths = DataPaths {
            view: Arc::clone(queries.global_view()),
            appender: appender.clone(),
            delays: ingest.delays(),
            pool: pool.with_memory(context.memory.clone()),
            limiter: Arc::clone(&limiter),
        };
        let alerting = Arc::new(Alerting::new(context.clone(), config.alerting.clone(), paths, registry)?);
        let archiver = config.archive.clone().map(|archive| {
            let data_dir = &config.data_dir;
            Archiver::new(context.clone(), services.clone(), archive, data_dir, workers.clone(), registry)
        });
        let archiver = archiver.transpose()?;
        authenticator.pending_restore().set(archiver.is_some());
        let canary = |tenant| Arc::new(Canary::new(tenant, state.clone(), appender.clone(), registry));
        let canary = config.canary.clone().map(canary);
        let writes = (appender.clone(), Arc::clone(&limiter));
        let replicator = Replicator::new(context.clone(), regions, Arc::clone(&alerting), writes, registry);
        let admin = AdminState {
            replicator: Arc::new(replicator),
            alerting: Arc::clone(&alerting),
            state: state.clone(),
            authenticator: Arc::clone(&authenticator),
            frontend: Arc::clone(frontend),
            clock: Arc::clone(&context.clock),
            registry: Arc::clone(host.registry),
            disk: DiskProbe::default(),
            info: Arc::new(NodeInfo {
                node_id: me.id.clone(),
                zone: me.zone.clone(),
                host: config.host.clone(),
                started: jiff::Timestamp::now(),
            }),
            reloader,
            archiver: archiver.clone(),
        };
        let usage = Arc::new(UsageRecorder {
            node: context.clone(),
            limiter: Arc::clone(&limiter),
            queries: queries.clone(),
            appender: appender.clone(),
            limit_usage: LimitUsage::new(registry),
        });
        Ok(Self {
            fleet: Arc::new(Fleet::new(context.clone(), appender, alerting.outages(), workers)),
            alerting,
            tenant_deletion: Arc::new(TenantDeletion(state.clone())),
            dashboards: Arc::new(Dashboards::new(context.clone(), pool.clone())),
            rate_limits: Arc::new(RateLimitService::new(state.clone(), Arc::clone(&limiter))),
            usage,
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
    pub(crate) fn register(&self, services: &Services) {
        let forwarded = admin::routes::forwarded(&self.admin, self.pipeline.admin_api);
        services.register(rpc::ADMIN, Arc::new(ForwardedRequests(forwarded)));
        services.register(rpc::INVENTORIES, Arc::new(Inventories(self.admin.state.clone())));
        services.register(rpc::ALERTING, Arc::clone(&self.alerting) as _);
        services.register(rpc::DASHBOARDS, Arc::clone(&self.dashboards) as _);
        services.register(rpc::FLEET, Arc::clone(&self.fleet) as _);
        services.register(rpc::INGEST, Arc::new(self.ingest.clone()));
        services.register(rpc::REGIONS, Arc::clone(&self.admin.replicator) as _);
        services.register(rpc::RATE_LIMITS, Arc::clone(&self.rate_limits) as _);
        services.register(rpc::TENANT_DELETION, Arc::clone(&self.tenant_deletion) as _);
        services.register(rpc::ARCHIVER, Arc::new(ArchiveService(self.archiver.clone())));
        services.register_query_handler(Arc::new(self.queries.clone()));
    }

    /// Starts the background tasks, which end when their guards are dropped.
    pub(crate) fn start(&self) -> Vec<TaskGuard> {
        let mut tasks = vec![
            TaskGuard::spawn("rules and alerts", Arc::clone(&self.alerting).run()),
            TaskGuard::spawn("ingestion", self.ingest.clone().run()),
            TaskGuard::spawn("rate limits", Arc::clone(&self.rate_limits).run()),
            TaskGuard::spawn("tenant deletion", Arc::clone(&self.tenant_deletion).run()),
            TaskGuard::spawn("fleet", Arc::clone(&self.fleet).run()),
            TaskGuard::spawn("region checks", Arc::clone(&self.queries.global_view().regions).run()),
            TaskGuard::spawn("regions", Arc::clone(&self.admin.replicator).run()),
            TaskGuard::spawn("usage", Arc::clone(&self.usage).run()),
        ];
        if let Some(archiver) = &self.archiver {
            let watching =
                Arc::clone(archiver).watch_pending_restore(self.admin.authenticator.pending_restore());
            tasks.push(TaskGuard::spawn("pending restore", watching));
            tasks.push(TaskGuard::spawn("archive", Arc::clone(archiver).run()));
        }
        tasks.extend(self.canary.clone().map(|canary| TaskGuard::spawn("canary", canary.run())));
        tasks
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
