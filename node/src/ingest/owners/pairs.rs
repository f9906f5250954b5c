//! HA deduplication: several Prometheus servers scrape the same targets, and for each timestamp only the
//! samples of one of them are stored.
//!
//! The leader of a pair divides time into terms, by sample timestamps and not by arrival. Another replica
//! takes over once it is ahead by the failover timeout, and late samples of the first replica still count
//! within its own term. Terms are stored in the leader's Raft group.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use saturn_cluster::{Lead, Row};
use saturn_model::{Fingerprint, decode_label_pairs};
use saturn_proto::senders::{HaPairs, Points};
use serde::{Deserialize, Serialize};

use super::election::Election;
use super::known::Elections;
use super::{Question, ask};
use crate::ingest::store::{Refused, Store};

/// Maximum number of pairs per tenant and shard, and of replicas in one request.
const PAIRS_MAX: usize = 1000;
/// Maximum length of a replica name.
const NAME_BYTES_MAX: usize = 256;

/// The newest sample of a replica, as reported to the leader.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    cluster: String,
    replica: String,
    newest_ms: i64,
}

fn timeout_ms(settings: &HaPairs) -> i64 {
    i64::try_from(settings.failover_timeout.as_millis()).expect("it is an hour at most")
}

/// The cluster and replica labels of a series, if it has both.
fn of_pair<'a>(settings: &HaPairs, labels: &'a str) -> Option<(&'a str, &'a str)> {
    let get = |wanted: &str| {
        decode_label_pairs(labels).find(|(name, _)| *name >= wanted).filter(|(name, _)| *name == wanted)
    };
    let (_, replica) = get(&settings.replica_label)?;
    Some((get(&settings.cluster_label)?.1, replica))
}

/// The elections of the pairs in a request.
pub(in crate::ingest) struct Verdicts<'a> {
    settings: &'a HaPairs,
    by_cluster: HashMap<&'a str, Election>,
}

impl Verdicts<'_> {
    pub(in crate::ingest) fn is_empty(&self) -> bool {
        self.by_cluster.is_empty()
    }

    /// Whether a sample is stored. `None` if the series belongs to no HA pair.
    pub(in crate::ingest) fn counts(&self, labels: &str, time_ms: i64) -> Option<bool> {
        let (cluster, replica) = of_pair(self.settings, labels)?;
        Some(self.by_cluster.get(cluster)?.counts(replica, time_ms))
    }
}

/// Finds the HA pairs in a request, and reports to their leaders where necessary.
pub(in crate::ingest) async fn judge<'a>(store: &Store, points: &'a Points) -> Result<Verdicts<'a>, Refused> {
    let (settings, now_ms) = (&points.settings.ha_pairs, store.ingest.clock.now_ms());
    let mut newest: HashMap<(&str, &str), i64> = HashMap::new();
    for (labels, point) in points.iter().filter(|_| settings.enabled) {
        if let Some(pair) = of_pair(settings, labels) {
            // A sample from the future must not win or keep an election.
            let newest_ms = newest.entry(pair).or_default();
            *newest_ms = point.time_ms.min(now_ms).max(*newest_ms);
        }
    }
    let too_many = || {
        Refused::invalid(format!(
            "too many HA pairs, or too long names: the labels {} and {} must be the same for all series of a server",
            settings.cluster_label, settings.replica_label
        ))
    };
    if newest.len() > PAIRS_MAX || newest.keys().any(|(_, replica)| replica.len() > NAME_BYTES_MAX) {
        return Err(too_many());
    }
    let (heard, mut by_cluster) = (&store.ingest.owners.elections.heard, HashMap::new());
    for ((cluster, replica), newest_ms) in newest {
        let key = Fingerprint::of(&store.tenant.id, cluster);
        let known = heard
            .lock()
            .get(&key)
            .filter(|known| !known.is_news(replica, newest_ms, timeout_ms(settings)))
            .cloned();
        let election = match known {
            Some(known) => known,
            None => {
                let report = Report { cluster: cluster.to_owned(), replica: replica.to_owned(), newest_ms };
                let election = ask::<Option<Election>>(store, key, &Question::Elect(report))
                    .await?
                    .ok_or_else(too_many)?;
                heard.lock().insert(key, election.clone());
                election
            }
        };
        by_cluster.insert(cluster, election);
    }
    Ok(Verdicts { settings, by_cluster })
}

impl Elections {
    /// Handles a report as the leader. Returns `None` if the tenant has too many pairs.
    pub(super) async fn hear(
        &self,
        store: &Store,
        lead: Lead,
        report: Report,
    ) -> Result<Option<Election>, Refused> {
        let (cluster, key) = (&store.serving.cluster, Fingerprint::of(&store.tenant.id, &report.cluster));
        let prefix = format!("pairs/{}/", store.tenant.id);
        let row = format!("{prefix}{:032x}", key.0).into_bytes();
        let owned = Arc::clone(self.owned.lock().entry(key).or_default());
        let mut owned = owned.lock().await;
        cluster.confirm(lead).await.map_err(Refused::unavailable)?;
        // After an error below, the election is loaded again.
        let mut election = match owned.take() {
            Some((election, known, _)) if known == lead => election,
            _ => {
                let rows = cluster.rows(lead.shard, &prefix).map_err(Refused::unavailable)?;
                match rows.iter().find(|(key, _)| *key == row) {
                    Some((_, value)) => {
                        // The progress of the elected replica is not stored, so it gets a full timeout to
                        // report.
                        let stored: Election = serde_json::from_slice(value).map_err(Refused::unavailable)?;
                        Election { newest_ms: stored.newest_ms.max(report.newest_ms), ..stored }
                    }
                    None if rows.len() >= PAIRS_MAX => return Ok(None),
                    None => Election::default(),
                }
            }
        };
        let before = election.terms.last().cloned();
        election.hear(&report.replica, report.newest_ms, timeout_ms(&store.settings.ha_pairs));
        if election.terms.last() != before.as_ref() {
            let value = Some(serde_json::to_vec(&election).map_err(Refused::unavailable)?);
            cluster.write_rows(lead, vec![Row { key: row, value }]).await.map_err(Refused::unavailable)?;
            store.ingest.metrics.ha_failovers.inc_by(before.is_some().into());
            let Report { cluster, replica, .. } = report;
            tracing::info!(tenant = %store.tenant.id, cluster, replica, "elected a replica of an HA pair");
        }
        *owned = Some((election.clone(), lead, Instant::now()));
        Ok(Some(election))
    }
}
