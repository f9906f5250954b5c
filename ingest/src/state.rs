//! The state that all writes of a node share.

use std::collections::BTreeMap;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use saturn_aggregation::LOOKBACK_MS;
use saturn_api::Limiter;
use saturn_cluster::{Clock, NodeContext, NodeState};
use saturn_formats::fleet::SamplingPolicy;
use saturn_model::{FingerprintCache, MemoryPool, TenantId};
use tokio::runtime::Handle;

use crate::admission::WriteAdmission;
use crate::aggregation::Aggregator;
use crate::appender::Appender;
use crate::delays::IngestDelays;
use crate::dictionaries::DictionaryCache;
use crate::import_admission::ImportAdmission;
use crate::leader_state::LeaderCache;
use crate::metrics::WriteMetrics;
use crate::settings::SettingsCache;

/// The settings of the write path.
#[derive(Clone, Debug)]
pub struct IngestConfig {
    /// Number of series whose fingerprints are cached.
    pub fingerprints_max: usize,
    /// Maximum size of the cached dictionaries of agents.
    pub dictionaries_bytes_max: usize,
    /// Number of series of HA pairs that the node tracks as a shard leader.
    pub ha_series_max: usize,
    /// Maximum size of the samples of HA standbys that wait for a decision.
    pub ha_deferred_bytes_max: usize,
    /// The runtime that decodes and stores requests. Its threads have a lower priority than those that serve
    /// clients.
    pub workers: Handle,
}

/// The write path of a node. Clones share the same state.
#[derive(Clone)]
pub struct Ingest {
    pub(crate) state: NodeState,
    pub(crate) clock: Arc<Clock>,
    /// The memory budget of all requests.
    pub(crate) memory: MemoryPool,
    pub(crate) fingerprints: Arc<FingerprintCache>,
    pub(crate) metrics: Arc<WriteMetrics>,
    pub(crate) delays: Arc<IngestDelays>,
    pub(crate) limits: Arc<Limiter>,
    pub(crate) admission: Arc<WriteAdmission>,
    pub(crate) imports: Arc<ImportAdmission>,
    pub(crate) settings: Arc<SettingsCache>,
    pub(crate) dictionaries: Arc<DictionaryCache>,
    pub(crate) leaders: Arc<LeaderCache>,
    pub(crate) aggregator: Arc<Aggregator>,
    /// The memory budget of the samples of HA standbys that wait for a decision.
    pub(crate) deferred_memory: MemoryPool,
    pub(crate) workers: Handle,
}

impl Ingest {
    /// Creates the write path. Writes fail as unavailable until the node has joined its cluster.
    pub fn new(
        node: NodeContext,
        config: IngestConfig,
        limits: Arc<Limiter>,
        registry: &mut Registry,
    ) -> Self {
        let NodeContext { state, clock, memory, services, .. } = node;
        Self {
            fingerprints: Arc::new(FingerprintCache::new(config.fingerprints_max)),
            metrics: Arc::new(WriteMetrics::new(registry)),
            delays: Arc::new(IngestDelays::new(registry)),
            admission: Arc::new(WriteAdmission::new(registry)),
            imports: Arc::new(ImportAdmission::new(registry)),
            settings: Arc::default(),
            dictionaries: Arc::new(DictionaryCache::new(config.dictionaries_bytes_max)),
            leaders: Arc::new(LeaderCache::new(&services, config.ha_series_max)),
            aggregator: Arc::new(Aggregator::new(registry)),
            deferred_memory: MemoryPool::new(config.ha_deferred_bytes_max),
            workers: config.workers,
            state,
            clock,
            memory,
            limits,
        }
    }

    /// Returns a writer for samples that the node produces itself.
    pub fn appender(&self) -> Appender {
        Appender {
            state: self.state.clone(),
            clock: Arc::clone(&self.clock),
            fingerprints: Arc::clone(&self.fingerprints),
        }
    }

    /// The `delay` of the aggregation rule that writes a metric, if any.
    pub fn aggregation_delay_ms(&self, tenant: &TenantId, metric: &str) -> Option<i64> {
        let configs = self.state.serving().ok()?.coordinator.tenants();
        let (_, rules) = self.settings.get(&configs, tenant).ok()?;
        rules.all.writer_of(metric).map(|rule| rule.delay_ms)
    }

    /// The names of the fleet tags that a tenant's agents add to their samples. `None` if the settings are unknown.
    pub fn host_tags(&self, tenant: &TenantId) -> Option<Vec<String>> {
        let configs = self.state.serving().ok()?.coordinator.tenants();
        let (settings, _) = self.settings.get(&configs, tenant).ok()?;
        Some(settings.host_tags.clone())
    }

    /// How an agent may leave out steady samples. `is_selected` says whether a fleet selector matches it.
    pub fn sampling_policy(
        &self,
        tenant: &TenantId,
        is_selected: impl FnMut(&BTreeMap<String, String>) -> bool,
    ) -> Option<SamplingPolicy> {
        let coordinator = &self.state.serving().ok()?.coordinator;
        let (settings, rules) = self.settings.get(&coordinator.tenants(), tenant).ok()?;
        let sampling = settings.adaptive_sampling.as_ref().filter(|sampling| sampling.enabled)?;
        if sampling.except_hosts.iter().any(is_selected) {
            return None;
        }

        // After a failure, a rule that keeps its input only in memory expects all of it within one interval.
        let inputs = rules.all.all().iter().filter(|rule| rules.by_id.contains_key(&rule.id));
        let inputs = inputs.filter_map(|rule| rule.name_matchers().next());
        let limits = &coordinator.tenant(tenant).limits;
        Some(SamplingPolicy {
            tolerance: sampling.tolerance,
            // The zeros that an agent sends later are up to this old, and must still be accepted.
            lookback_ms: limits
                .lookback_ms()
                .min(LOOKBACK_MS)
                .min(i64::try_from(limits.past_max.as_millis() / 2).unwrap_or(i64::MAX)),
            except_metrics: sampling.except_metrics.iter().chain(inputs).cloned().collect(),
        })
    }

    /// Returns the observed delays of writes, which tell rules how long to wait for samples.
    pub fn delays(&self) -> Arc<IngestDelays> {
        Arc::clone(&self.delays)
    }
}
