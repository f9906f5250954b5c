//! HA deduplication: several Prometheus servers scrape the same targets, and for each timestamp only the
//! samples of one of them are stored.
//!
//! The leader of a pair divides time into terms, by sample timestamps and not by arrival. Another replica
//! takes over once it is ahead by the failover timeout, and late samples of the first replica still count
//! within its own term. Terms are stored in the leader's Raft group.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use saturn_cluster::{EntryKind, Leadership, StoreEntry};
use saturn_formats::decoders::{HaPairs, Points};
use saturn_model::{Fingerprint, decode_label_pairs};

use crate::error::IngestError;
use crate::leader_state::Elections;
use crate::leader_state::election::Election;
use crate::rpc::{LeaderRequest, ReplicaReport, call_leader};
use crate::writer::TenantWriter;

/// Maximum number of pairs per tenant and shard, and of replicas in one request.
const PAIRS_MAX: usize = 1000;
/// Maximum length of a replica name.
const NAME_BYTES_MAX: usize = 256;

fn timeout_ms(settings: &HaPairs) -> i64 {
    i64::try_from(settings.failover_timeout.as_millis()).expect("it is an hour at most")
}

/// The cluster and replica labels of a series, if it has both.
fn ha_labels<'a>(settings: &HaPairs, labels: &'a str) -> Option<(&'a str, &'a str)> {
    let get = |wanted: &str| {
        decode_label_pairs(labels).find(|(name, _)| *name >= wanted).filter(|(name, _)| *name == wanted)
    };
    let (_, replica) = get(&settings.replica_label)?;
    Some((get(&settings.cluster_label)?.1, replica))
}

/// The elections of the pairs in a request.
pub(crate) struct RequestElections<'a> {
    settings: &'a HaPairs,
    by_cluster: HashMap<&'a str, Election>,
}

impl RequestElections<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_cluster.is_empty()
    }

    /// Whether a sample is stored. `None` if the series belongs to no HA pair.
    pub(crate) fn is_elected(&self, labels: &str, time_ms: i64) -> Option<bool> {
        let (cluster, replica) = ha_labels(self.settings, labels)?;
        Some(self.by_cluster.get(cluster)?.is_elected(replica, time_ms))
    }
}

/// Finds the HA pairs in a request, and reports to their leaders where necessary.
pub(crate) async fn elect<'a>(
    writer: &TenantWriter,
    points: &'a Points,
) -> Result<RequestElections<'a>, IngestError> {
    let (settings, now_ms) = (&points.settings.ha_pairs, writer.ingest.clock.now_ms());
    let mut newest: HashMap<(&str, &str), i64> = HashMap::new();
    for (labels, point) in points.iter().filter(|_| settings.enabled) {
        if let Some(pair) = ha_labels(settings, labels) {
            // A sample from the future must not win or keep an election.
            let newest_ms = newest.entry(pair).or_default();
            *newest_ms = point.time_ms.min(now_ms).max(*newest_ms);
        }
    }
    let too_many = || {
        IngestError::invalid(format!(
            "too many HA clusters, or an HA label value is too long: labels {} and {} must be the same on \
             all series from one Prometheus server (err-saturn-ha-cluster-limit)",
            settings.cluster_label, settings.replica_label
        ))
    };
    if newest.len() > PAIRS_MAX || newest.keys().any(|(_, replica)| replica.len() > NAME_BYTES_MAX) {
        return Err(too_many());
    }
    let (cached, mut by_cluster) = (&writer.ingest.leaders.elections.cached, HashMap::new());
    for ((cluster, replica), newest_ms) in newest {
        let key = Fingerprint::of(&writer.tenant.id, cluster);
        let cache_key = (writer.tenant.id.clone(), key);
        let known = cached
            .lock()
            .get(&cache_key)
            .filter(|known| !known.needs_report(replica, newest_ms, timeout_ms(settings)))
            .cloned();
        let election = match known {
            Some(known) => known,
            None => {
                let report =
                    ReplicaReport { cluster: cluster.to_owned(), replica: replica.to_owned(), newest_ms };
                let election = call_leader::<Option<Election>>(writer, key, &LeaderRequest::Elect(report))
                    .await?
                    .ok_or_else(too_many)?;
                cached.lock().insert(cache_key, election.clone());
                election
            }
        };
        by_cluster.insert(cluster, election);
    }
    Ok(RequestElections { settings, by_cluster })
}

impl Elections {
    /// Handles a report as the leader. Returns `None` if the tenant has too many pairs.
    pub(crate) async fn handle_report(
        &self,
        writer: &TenantWriter,
        lead: Leadership,
        report: ReplicaReport,
    ) -> Result<Option<Election>, IngestError> {
        let (cluster, key) = (&writer.serving.cluster, Fingerprint::of(&writer.tenant.id, &report.cluster));
        let prefix = format!("pairs/{}/", writer.tenant.id);
        let entry_key = format!("{prefix}{:032x}", key.0).into_bytes();
        let led = Arc::clone(self.led.lock().entry((writer.tenant.id.clone(), key)).or_default());
        let mut led = led.lock().await;
        cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
        // After an error below, the election is loaded again.
        let mut election = match led.take() {
            Some((election, known, _)) if known == lead => election,
            _ => {
                let entries = cluster.read_entries(lead.shard, &prefix).map_err(IngestError::unavailable)?;
                match entries.iter().find(|(key, _)| *key == entry_key) {
                    Some((_, value)) => {
                        // The progress of the elected replica is not stored, so it gets a full timeout to
                        // report.
                        let stored: Election =
                            serde_json::from_slice(value).map_err(IngestError::unavailable)?;
                        Election { newest_ms: stored.newest_ms.max(report.newest_ms), ..stored }
                    }
                    None if entries.len() >= PAIRS_MAX => return Ok(None),
                    None => {
                        let room = cluster.check_room(
                            lead,
                            &writer.tenant.id,
                            &writer.tenant.limits,
                            EntryKind::Agents,
                        );
                        room.map_err(IngestError::unavailable)?.map_err(IngestError::invalid)?;
                        Election::default()
                    }
                }
            }
        };
        let before = election.terms.last().cloned();
        election.observe(&report.replica, report.newest_ms, timeout_ms(&writer.settings.ha_pairs));
        if election.terms.last() != before.as_ref() {
            let value = Some(serde_json::to_vec(&election).map_err(IngestError::unavailable)?);
            cluster
                .write_entries(lead, vec![StoreEntry { key: entry_key, value }])
                .await
                .map_err(IngestError::unavailable)?;
            writer.ingest.metrics.ha_failovers.inc_by(before.is_some().into());
            let ReplicaReport { cluster, replica, .. } = report;
            tracing::info!(tenant = %writer.tenant.id, cluster, replica, "elected HA replica");
        }
        *led = Some((election.clone(), lead, Instant::now()));
        Ok(Some(election))
    }
}
