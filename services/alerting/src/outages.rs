//! Watches for outages of the cluster. Samples, alerts and heartbeats that are missing because of one say
//! nothing about the monitored systems, so their consumers wait for clients to deliver them.

pub(crate) mod tracker;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_cluster::{Clock, encode_json};
use saturn_ingest::IngestDelays;
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ruler::rules::RuleGroup;
use tokio::time::sleep;

use self::tracker::{Availability, Outage, OutageReport, OutageTracker, Recovery};
use crate::config::{AlertingConfig, RETRY_INTERVAL};
use crate::rpc::{AlertingClient, AlertingRequest};
use crate::source_tenants::SourceTenants;

const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
const SAVE_INTERVAL: Duration = Duration::from_secs(3);

/// This node's knowledge of the cluster's outages.
pub struct Outages {
    tracker: Mutex<OutageTracker>,
    client: AlertingClient,
    clock: Arc<Clock>,
    delays: Arc<IngestDelays>,
    /// Holds the last time at which the cluster was available. It is not synced: an older time is harmless.
    file: PathBuf,
    pub(crate) wait_ms_max: i64,
}

impl Outages {
    pub(crate) fn new(
        config: &AlertingConfig,
        client: AlertingClient,
        clock: Arc<Clock>,
        delays: Arc<IngestDelays>,
    ) -> Self {
        let (file, wait_ms_max) = (config.availability_file.clone(), config.backlog_wait.as_millis() as i64);
        // A power failure can leave the file empty.
        let unknown = Availability { at: TimestampMs(clock.now_ms() - wait_ms_max), quiet_ms: 0 };
        let saved = std::fs::read(&file).ok().map(|json| serde_json::from_slice(&json).unwrap_or(unknown));
        let tracker = Mutex::new(OutageTracker::new(saved, wait_ms_max));
        Self { tracker, client, clock, delays, file, wait_ms_max }
    }

    fn now(&self) -> TimestampMs {
        TimestampMs(self.clock.now_ms())
    }

    /// The effect of the last outage on the samples that a tenant's group reads.
    pub(crate) fn recovery(&self, tenant: &TenantId, group: &RuleGroup) -> Option<Recovery> {
        let sources = SourceTenants::of([group]);
        let uses = |shard| {
            let Ok(serving) = self.client.state.serving() else { return true };
            let has_shard = |tenant| serving.coordinator.tenant(tenant).write_shards.contains(shard);
            has_shard(tenant) || sources.has_patterns() || sources.names().any(has_shard)
        };
        self.tracker.lock().recovery(self.now(), tenant, &sources, uses)
    }

    /// The recent outage during which a tenant's state in a shard could not be updated, if any.
    pub fn recent(&self, tenant: &TenantId, shard: ShardId) -> Option<Outage> {
        let now = self.now();
        let recovery =
            self.tracker.lock().recovery(now, tenant, &SourceTenants::default(), |other| other == shard)?;
        Some(recovery.outage).filter(|outage| now < outage.deadline)
    }

    /// Whether the shard of a tenant's store is available.
    pub(crate) fn has_tenant_store(&self, tenant: &TenantId) -> bool {
        let Ok(shard) = self.client.state.serving().map(|serving| serving.tenant_shard(tenant)) else {
            return false;
        };
        self.tracker
            .lock()
            .recovery(self.now(), tenant, &SourceTenants::default(), |other| other == shard)
            .is_none_or(|recovery| recovery.wait_end.is_some())
    }

    /// Whether all shards are available, and no tenant waits for its backlog.
    pub(crate) fn is_settled(&self) -> bool {
        let (tracker, now) = (self.tracker.lock(), self.now());
        tracker.last(now).is_some() && !tracker.is_waiting(now)
    }

    pub(crate) fn report(&self) -> OutageReport {
        OutageReport { last: self.tracker.lock().last(self.now()), backlogs: self.delays.backlogs() }
    }

    /// Never returns.
    pub(crate) async fn run(&self) {
        tokio::join!(self.observe(), self.collect_reports(), self.save());
    }

    async fn observe(&self) {
        loop {
            if let Ok(serving) = self.client.state.serving() {
                let unavailable = serving.cluster.unavailable_shards();
                let ended = self.tracker.lock().observe(self.now(), unavailable);
                if let Some(Outage { start, end, deadline, .. }) = ended {
                    tracing::info!(
                        seconds = (end.0 - start.0) / 1000,
                        "shards are available again after an interruption"
                    );
                    self.delays.expect_backlog(end.0, deadline.0);
                }
            }
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    async fn collect_reports(&self) {
        loop {
            sleep(OBSERVE_INTERVAL).await;
            if self.tracker.lock().is_waiting(self.now()) {
                let (reports, _) = self.client.call_all(&AlertingRequest::Outage).await.unwrap_or_default();
                reports.into_iter().for_each(|report| self.tracker.lock().merge(self.now(), report));
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn save(&self) {
        loop {
            sleep(OBSERVE_INTERVAL).await;
            let availability = self.tracker.lock().availability(self.now());
            if let Some(availability) = availability {
                if let Err(error) = write_availability(&self.file, availability).await {
                    tracing::debug!(%error, "cannot save the time at which the cluster was available");
                }
                sleep(SAVE_INTERVAL).await;
            }
        }
    }
}

/// Replaces the file in one step. If the process died while it was empty, the next one would assume the longest outage.
async fn write_availability(file: &Path, availability: Availability) -> std::io::Result<()> {
    let new = file.with_extension("new");
    tokio::fs::write(&new, encode_json(&availability)).await?;
    tokio::fs::rename(new, file).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn saved_availability_is_never_overwritten_in_place() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let (file, at) =
            (dir.path().join("available"), |ms| Availability { at: TimestampMs(ms), quiet_ms: 0 });
        write_availability(&file, at(1)).await?;
        let previous = std::fs::File::open(&file)?;
        write_availability(&file, at(2)).await?;
        let time_in = |file| serde_json::from_reader::<_, Availability>(file).map(|saved| saved.at.0);
        assert_eq!((time_in(previous)?, time_in(std::fs::File::open(&file)?)?), (1, 2));
        Ok(())
    }
}
