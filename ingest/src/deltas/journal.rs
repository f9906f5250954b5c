//! The delta journal: the entries `deltas/TENANT/TARGET/NUMBER` of a shard store. Each has the records of one
//! request, for the deltas that the samples of their totals do not show.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use foldhash::HashMap;
use saturn_cluster::{Cluster, Leadership, store};
use saturn_model::{Fingerprint, TenantId};
use serde::{Deserialize, Serialize};

use crate::error::IngestError;
use crate::leader_state::total::{JOURNAL_RETENTION_MS, JournalRecord};
use crate::state::Ingest;

pub(crate) const KEY_PREFIX: &str = "deltas/";
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// Records, each with the fingerprint of its series.
pub(super) type Records = Vec<(u128, JournalRecord)>;

#[derive(Serialize, Deserialize)]
struct Entry {
    /// The time from which the retention counts.
    at: i64,
    /// [`Records`], in postcard and Base64.
    records: String,
}

/// The journal of one target, in a shard that this node leads.
pub(super) struct Journal<'a> {
    cluster: &'a Cluster,
    lead: Leadership,
    prefix: String,
}

impl<'a> Journal<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        lead: Leadership,
        tenant: &TenantId,
        target: Fingerprint,
    ) -> Self {
        Self { cluster, lead, prefix: format!("{KEY_PREFIX}{tenant}/{:032x}/", target.0) }
    }

    /// Returns the records of each series in the order of writing, and the number for the next entry.
    pub(super) fn read(&self) -> Result<(HashMap<u128, Vec<JournalRecord>>, u64), IngestError> {
        let (mut by_series, mut next) = (HashMap::<_, Vec<_>>::default(), 0);
        for (key, value) in
            self.cluster.read_entries(self.lead.shard, &self.prefix).map_err(IngestError::unavailable)?
        {
            let key = String::from_utf8_lossy(&key);
            let entry: Entry = store::read(&key, &value).map_err(IngestError::unavailable)?;
            let bytes = BASE64_STANDARD_NO_PAD.decode(entry.records).map_err(IngestError::unavailable)?;
            for (series, record) in
                postcard::from_bytes::<Records>(&bytes).map_err(IngestError::unavailable)?
            {
                by_series.entry(series).or_default().push(record);
            }
            next = u64::from_str_radix(&key[self.prefix.len()..], 16).map_err(IngestError::unavailable)? + 1;
        }
        Ok((by_series, next))
    }

    /// Commits records as the entry `number`.
    pub(super) async fn append(
        &self,
        number: u64,
        records: &Records,
        now_ms: i64,
    ) -> Result<(), IngestError> {
        let bytes = postcard::to_allocvec(records).map_err(IngestError::unavailable)?;
        let at = records.iter().map(|(_, record)| record.time_ms).fold(now_ms, i64::max);
        let entry = Entry { at, records: BASE64_STANDARD_NO_PAD.encode(bytes) };
        let entry = store::put(format!("{}{number:016x}", self.prefix), &entry);
        self.cluster.write_entries(self.lead, vec![entry]).await.map_err(IngestError::unavailable)
    }
}

/// Deletes the expired entries of the shards that this node leads. Never returns.
pub(crate) async fn expire(ingest: &Ingest) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let Ok(serving) = ingest.state.serving() else { continue };
        // The margin covers a later leader whose clock is behind.
        let before_ms = ingest.clock.now_ms() - JOURNAL_RETENTION_MS - 60_000;
        for lead in serving.cluster.leaderships() {
            let mut entries = serving.cluster.read_entries(lead.shard, KEY_PREFIX).unwrap_or_default();
            entries.retain(|(_, value)| {
                serde_json::from_slice(value).is_ok_and(|entry: Entry| entry.at < before_ms)
            });
            if !entries.is_empty() {
                // After an error, the next round or the next leader deletes them.
                let removals = entries.into_iter().map(|(key, _)| store::remove(key)).collect();
                let _ = serving.cluster.write_entries(lead, removals).await;
            }
        }
    }
}
