//! Elects the replica of an HA pair and decides about its samples, as the pair's shard leader.
//!
//! The terms of the election are stored in the leader's Raft group. The coverage of each series is only in
//! memory. A new leader, or a region that has become the primary, has it rebuilt from the stored samples.

use std::time::{Duration, Instant};

use saturn_cluster::families::EntryKind;
use saturn_cluster::{Leadership, store};
use saturn_model::Fingerprint;

use super::replicas::PAIRS_MAX;
use crate::batch_builder::allowed_times;
use crate::error::IngestError;
use crate::leader_state::election::Election;
use crate::leader_state::pair::{Candidates, Pair};
use crate::leader_state::{LeaderCache, LedPair};
use crate::rpc::{ReplicaReport, Verdicts};
use crate::writer::TenantWriter;

/// A deposed leader may decide for this long, which can store a few duplicates.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);

impl LeaderCache {
    /// Handles the report of a replica. Returns no election if the tenant has too many pairs.
    pub(crate) async fn handle_report(
        &self,
        writer: &TenantWriter,
        lead: Leadership,
        report: ReplicaReport<'_>,
        candidates: Candidates,
    ) -> Result<(Option<Election>, Verdicts), IngestError> {
        let (cluster, key) = (&writer.serving.cluster, Fingerprint::of(&writer.tenant.id, report.cluster));
        let entry_key = format!("pairs/{}/{:032x}", writer.tenant.id, key.0);
        let loading = async {
            let loaded = self.load_pair(writer, lead, &entry_key, report.newest_ms).await;
            loaded.map_err(Some)?.ok_or(None)
        };
        let mut led = match self.pairs.lock(lead, (writer.tenant.id.clone(), key), loading).await {
            Ok(led) => led,
            Err(Some(error)) => return Err(error),
            Err(None) => return Ok(Default::default()),
        };
        if led.confirmed.elapsed() >= CONFIRMATION_INTERVAL {
            if let Err(error) = cluster.confirm_leadership(lead).await {
                // Rebuilding the coverage would add to the load that may have caused the error.
                led.keep();
                return Err(error.into());
            }
            led.confirmed = Instant::now();
        }

        let replication_term = writer.tenant.replication.as_ref().map_or(0, |state| state.term);
        if led.replication_term != replication_term {
            led.pair.forget_series(latest_ms(writer));
            led.replication_term = replication_term;
        }

        let pair = &mut led.pair;
        let timeout = writer.settings.ha_pairs.failover_timeout;
        let timeout_ms = i64::try_from(timeout.as_millis()).expect("it is an hour at most");
        let before = pair.election.terms.last().cloned();
        pair.election.observe(report.replica, report.newest_ms, timeout_ms);
        if pair.election.terms.last() != before.as_ref() {
            let entry = store::put(entry_key, &pair.election);
            cluster.write_entries(lead, vec![entry]).await?;
            writer.ingest.metrics.ha_failovers.inc_by(before.is_some().into());
            let ReplicaReport { cluster, replica, .. } = report;
            tracing::info!(tenant = %writer.tenant.id, cluster, replica, "elected HA replica");
        }
        let verdicts = pair
            .judge(report.replica, candidates, timeout_ms)
            .into_iter()
            .map(|verdict| verdict as u8)
            .collect();
        writer.ingest.metrics.ha_unchecked_samples.inc_by(std::mem::take(&mut pair.unchecked));
        let election = pair.election.clone();
        led.keep();
        Ok((Some(election), Verdicts { verdicts }))
    }

    async fn load_pair(
        &self,
        writer: &TenantWriter,
        lead: Leadership,
        entry_key: &str,
        newest_ms: i64,
    ) -> Result<Option<LedPair>, IngestError> {
        let (cluster, tenant) = (&writer.serving.cluster, &writer.tenant);
        cluster.confirm_leadership(lead).await?;
        let entries = cluster.read_entries(lead.shard, &format!("pairs/{}/", tenant.id))?;
        let (election, horizon_ms) = match entries.iter().find(|(key, _)| key == entry_key.as_bytes()) {
            Some((_, value)) => {
                // The progress of the elected replica is not stored, so it gets a full timeout to report.
                let stored: Election = store::read(entry_key, value).map_err(IngestError::unavailable)?;
                (Election { newest_ms: stored.newest_ms.max(newest_ms), ..stored }, latest_ms(writer))
            }
            None if entries.len() >= PAIRS_MAX => return Ok(None),
            None => {
                let room = cluster.check_room(lead, &tenant.id, &tenant.limits, EntryKind::Agents);
                room?.map_err(IngestError::invalid)?;
                (Election::default(), i64::MIN)
            }
        };
        let pair = Pair::new(election, horizon_ms, self.pair_series.empty_reservation());
        Ok(Some(LedPair { pair, confirmed: Instant::now(), replication_term: 0 }))
    }
}

/// The latest timestamp that a stored sample can have.
fn latest_ms(writer: &TenantWriter) -> i64 {
    *allowed_times(&writer.tenant.limits, writer.ingest.clock.latest_ms()).end()
}
