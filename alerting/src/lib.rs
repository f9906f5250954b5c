//! Rules, alerts and notifications. `ruler/` decides; this module gives it the clock, the log and the network.
//!
//! What must outlive a node is a row of a shard's Raft group (`stored.rs`). Whoever leads the group owns the shard and works
//! with what is stored there (`owner.rs`, `ledger.rs`); all others ask the owner (`questions.rs`).
//!
//! * `desk.rs`: a tenant's rules, Alertmanager configuration, alerts and silences, in a shard that follows from the tenant.
//!   `outbox.rs` sends its notifications, and `invitation.rs` makes the links in them.
//! * `evaluator.rs`: a group of rules, in a shard that follows from the group's name, so that the groups of a tenant are spread
//!   over the nodes. What only it needs is in `evaluator/`. `balance.rs` moves rules away from
//!   busy nodes, and `ending.rs` ends the series of groups that are gone.
//! * `api/`: what clients see. `metrics.rs`: what operators see.

mod ack_link;
pub(crate) mod api;
mod balancer;
mod cleanup;
mod evaluator;
mod leader;
mod metrics;
mod query;
pub(crate) mod rpc;
mod sender;
mod shard_store;
mod stored;
mod tenant_store;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_cluster::{Clock, ServiceRequest};
use saturn_model::{TenantId, TimestampMs};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use saturn_ruler::rules::{OutgoingAlert, ServerContext};
use tokio::sync::{Semaphore, mpsc};
use saturn_node::archiver::Archiver;
use saturn_node::config::AlertingConfig;
use saturn_ingest::{Ingest, delays};
use saturn_cluster::node_state::NodeState;

use balancer::Balancer;
use leader::LedShards;
use metrics::AlertingMetrics;
use rpc::TenantRequest;
use sender::NotificationSender;



/// Evaluation interval of a group that does not set one.
const INTERVAL_MS: i64 = 15_000;
/// How often the ingestion delays are collected from all nodes.
const DELAYS_INTERVAL: Duration = Duration::from_secs(60);
/// Pause before a task retries, or checks again for work.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The rule evaluation and Alertmanager service of this node.
pub(crate) struct Alerting {
    state: NodeState,
    clock: Arc<Clock>,
    ingest: Ingest,
    config: AlertingConfig,
    /// The Alertmanager configuration of tenants that have none.
    fallback: Arc<TenantAlertmanagerConfig>,
    metrics: AlertingMetrics,
    sender: NotificationSender,
    led_shards: LedShards,
    /// Other nodes ask about it, too.
    archiving: Option<Arc<Archiver>>,
    /// One permit for each group that may be evaluated concurrently.
    evaluations: Semaphore,
    balancer: Balancer,
    /// How long each tenant's rules wait for late samples.
    waits_ms: Mutex<HashMap<TenantId, i64>>,
}

impl Alerting {
    pub(crate) fn new(
        state: NodeState,
        ingest: Ingest,
        (config, archiving): (AlertingConfig, Option<Arc<Archiver>>),
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let fallback = TenantAlertmanagerConfig::parse(&config.fallback, TimestampMs(ingest.clock.now_ms()));
        Ok(Arc::new(Self {
            state,
            clock: Arc::clone(&ingest.clock),
            ingest,
            fallback: Arc::new(fallback?),
            sender: NotificationSender::new(config.networks.clone())?,
            evaluations: Semaphore::new(config.concurrency),
            balancer: Balancer::default(),
            config,
            metrics: AlertingMetrics::new(registry),
            led_shards: LedShards::default(),
            archiving,
            waits_ms: Mutex::default(),
        }))
    }

    /// Does what this node's shards ask for, and answers other nodes, for ever.
    pub(crate) async fn run(self: Arc<Self>, questions: mpsc::Receiver<ServiceRequest>) {
        if let Some(archiving) = &self.archiving {
            let alerting = Arc::downgrade(&self);
            // Reload the shard's rules after the restore.
            archiving.on_rows_restored(move |shard| {
                alerting.upgrade().iter().for_each(|alerting| alerting.led_shards.unload(shard))
            });
        }
        tokio::join!(
            Arc::clone(&self).answer_all(questions),
            Arc::clone(&self).follow_leadership(),
            self.track_delays(),
            self.compare_offers(),
            self.balance()
        );
    }

    fn now(&self) -> TimestampMs {
        TimestampMs(self.clock.now_ms())
    }

    fn external(&self) -> ServerContext<'_> {
        ServerContext {
            external_labels: &self.config.external_labels,
            external_url: &self.config.external_url,
        }
    }

    /// How long a tenant's rules wait for late samples.
    fn wait_ms(&self, tenant: &TenantId) -> i64 {
        let known = self.waits_ms.lock().get(tenant).copied();
        known.unwrap_or_else(|| delays::wait_ms(&delays::DelayHistogram::default()))
    }

    /// Sends a tenant's alerts to the built-in Alertmanager, or to the external ones.
    async fn send_alerts(&self, tenant: &TenantId, alerts: &[OutgoingAlert]) -> Result<(), String> {
        if !self.config.alertmanagers.is_empty() {
            return self.sender.forward(&self.config.alertmanagers, tenant, alerts).await;
        }
        let alerts = serde_json::to_value(alerts).expect("plain data can be written");
        let reply = self
            .call_tenant_store(tenant, TenantRequest::Alerts(alerts))
            .await
            .map_err(|error| error.into_plain().1)?;
        if reply.status == 200 { Ok(()) } else { Err(reply.body.to_string()) }
    }

    /// Collects from all nodes how late samples arrive, for the tenants whose rules this node evaluates.
    async fn track_delays(&self) {
        loop {
            let tenants = self.led_shards.tenants_with_rules();
            if !tenants.is_empty() {
                let counts = self.delays(&tenants).await;
                let waits = counts.iter().map(|(tenant, counts)| (tenant.clone(), delays::wait_ms(counts)));
                *self.waits_ms.lock() = waits.collect();
            }
            tokio::time::sleep(if tenants.is_empty() { RETRY_INTERVAL } else { DELAYS_INTERVAL }).await;
        }
    }
}
