//! Measures how long the rules of this node must wait for late samples.

use std::time::Duration;

use saturn_ingest::{CountedRequests, DelayHistogram, rule_wait_ms};
use tokio::time::timeout;

use crate::config::RETRY_INTERVAL;
use crate::service::Alerting;

/// The first writes of a tenant, and the first after an outage, say little. So the pause begins short, and doubles up to
/// this.
const PAUSE_MAX: Duration = Duration::from_secs(60);

impl Alerting {
    /// Collects from all nodes how late samples arrive, for the tenants that this node's rules read. Never returns.
    pub(crate) async fn track_delays(&self) {
        let context = &self.evaluation;
        let mut pause = RETRY_INTERVAL;
        loop {
            let mut tenants = self.led_shards.tenants_with_rules();
            // The delays around an outage are not typical.
            if !tenants.is_empty() && context.outages.is_settled() {
                tenants.extend(self.led_shards.source_tenants().list(&self.client.state).await);
                let delays =
                    self.client.delays(Vec::from_iter(tenants.clone()), CountedRequests::Usual).await;

                let mut waits_ms = context.waits_ms.lock();
                let wait_of = |tenant| {
                    let known = delays.get(&tenant).map(rule_wait_ms).or(waits_ms.get(&tenant).copied());
                    (tenant, known.unwrap_or_else(|| rule_wait_ms(&DelayHistogram::default())))
                };
                *waits_ms = tenants.into_iter().map(wait_of).collect();
                pause = PAUSE_MAX.min(2 * pause);
            } else {
                pause = RETRY_INTERVAL;
            }

            if timeout(pause, context.needs_wait.notified()).await.is_ok() {
                pause = RETRY_INTERVAL;
            }
        }
    }
}
