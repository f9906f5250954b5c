//! The dependencies that all rule evaluators of a node share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_api::{FairQueue, Limiter, WorkPool};
use saturn_cluster::Clock;
use saturn_ingest::{Appender, DelayHistogram, Ingest, rule_wait_ms};
use saturn_model::{Labels, MemoryPool, TenantId, TimestampMs};
use saturn_ruler::rules::{RuleGroup, ServerContext};
use tokio::sync::{Notify, Semaphore};

use super::crash_log::CrashLog;
use crate::metrics::AlertingMetrics;
use crate::notifier::AlertNotifier;
use crate::outages::Outages;
use crate::querier::Querier;
use crate::rpc::AlertingClient;
use crate::rule_index::RuleIndex;
use crate::source_tenants::SourceTenants;

const MEASUREMENT_TIME_MAX: Duration = Duration::from_secs(2);
const MEASUREMENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Everything that an evaluator needs besides its shard store.
pub(crate) struct EvaluationContext {
    pub(crate) client: AlertingClient,
    pub(crate) outages: Arc<Outages>,
    pub(crate) index: Arc<RuleIndex>,
    pub(crate) querier: Querier,
    pub(crate) appender: Appender,
    /// Knows the aggregation rules.
    pub(crate) ingest: Ingest,
    pub(crate) notifier: AlertNotifier,
    pub(crate) clock: Arc<Clock>,
    pub(crate) metrics: Arc<AlertingMetrics>,
    pub(crate) external_labels: Labels,
    pub(crate) external_url: String,
    pub(crate) pool: WorkPool,
    /// Whether this node evaluates rules at all.
    pub(crate) is_enabled: bool,
    /// The number of groups that may be evaluated concurrently, and the tenants' queue for these slots.
    pub(crate) concurrency: usize,
    pub(crate) slots: FairQueue,
    pub(crate) tenants: Mutex<HashMap<TenantId, Weak<TenantShare>>>,
    /// The memory of all standing plans.
    pub(crate) plan_memory: MemoryPool,
    pub(crate) crashes: CrashLog,
    /// Held while a group is evaluated that was running during a crash.
    pub(crate) suspects: tokio::sync::Mutex<()>,
    /// How long each tenant's rules wait for late samples.
    pub(crate) waits_ms: Mutex<HashMap<TenantId, i64>>,
    /// Tells `waits.rs` that a group of another tenant has started.
    pub(crate) needs_wait: Notify,
    /// Limits backfills, and the queries that run on behalf of users.
    pub(crate) limiter: Arc<Limiter>,
    /// Held during a batch of the backfill of an SLO.
    pub(crate) backfilling: tokio::sync::Mutex<()>,
    /// Held during a batch of a recomputation.
    pub(crate) recomputing: tokio::sync::Mutex<()>,
    /// Tells `late_samples.rs` that a recomputed group has started.
    pub(crate) needs_watch: Notify,
}

/// The resources that the groups of one tenant share on this node.
pub(crate) struct TenantShare {
    /// Limits the groups that wait for a slot or hold one, so that the queue stays short.
    pub(crate) queued: Semaphore,
    /// The memory of the groups' states.
    pub(crate) memory: MemoryPool,
    /// That of their standing plans. It is separate, so that a cache cannot make a rule fail.
    pub(crate) plan_memory: MemoryPool,
}

impl EvaluationContext {
    pub(crate) fn share(&self, tenant: &TenantId) -> Arc<TenantShare> {
        let mut tenants = self.tenants.lock();
        tenants.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(TenantShare {
                queued: Semaphore::new(self.concurrency),
                memory: MemoryPool::unlimited(),
                plan_memory: MemoryPool::unlimited(),
            });
            tenants.retain(|_, share| share.strong_count() > 0);
            tenants.insert(tenant.clone(), Arc::downgrade(&share));
            share
        })
    }

    pub(crate) fn now(&self) -> TimestampMs {
        TimestampMs(self.clock.now_ms())
    }

    /// The external labels and URL, for alerts and their templates.
    pub(crate) fn server(&self) -> ServerContext<'_> {
        ServerContext { external_labels: &self.external_labels, external_url: &self.external_url }
    }

    /// Returns when this node has measured the delays of a tenant, or cannot do so soon. A group that has come from
    /// another node would otherwise be evaluated before its late samples have arrived.
    pub(crate) async fn until_wait_is_known(&self, tenant: &TenantId) {
        let began = Instant::now();
        while !self.waits_ms.lock().contains_key(tenant) && began.elapsed() < MEASUREMENT_TIME_MAX {
            self.needs_wait.notify_one();
            tokio::time::sleep(MEASUREMENT_POLL_INTERVAL).await;
        }
    }

    /// How long a tenant's group waits for late samples.
    pub(crate) fn wait_ms(&self, tenant: &TenantId, group: &RuleGroup) -> i64 {
        let sources = SourceTenants::of([group]);
        let waits_ms = self.waits_ms.lock();
        let own = waits_ms.get(tenant).copied().unwrap_or_else(|| rule_wait_ms(&DelayHistogram::default()));
        own.max(sources.max(&*waits_ms).unwrap_or(0))
    }
}
