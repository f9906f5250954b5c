//! Changes Pushgateway groups as their shard leader, and writes the values of those that are kept alive.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use saturn_cluster::{Cluster, Leadership, StoreEntry, store};
use saturn_formats::decoders::Point;
use saturn_model::{Fingerprint, METRIC_NAME, STALE_NAN_BITS, TenantId, decode_label_pairs};

use super::messages::{GroupChange, GroupChanged, Replaces};
use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::leader_state::groups::{Group, Groups, KEY_PREFIX, ShardGroups, StoredGroup};
use crate::state::Ingest;
use crate::writer::TenantWriter;

/// A group that is not kept alive is forgotten this long after its entry changed. Its series have ended by then.
const EXPIRY_MS: i64 = 3_600_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of samples per write.
const SAMPLES_PER_WRITE: usize = 10_000;

/// The canonical labels of a series, a timestamp and the bits of a value.
type Sample<'a> = (&'a str, i64, u64);

fn metric_name(labels: &str) -> Option<&str> {
    decode_label_pairs(labels).find(|(name, _)| *name == METRIC_NAME).map(|(_, value)| value)
}

impl GroupChange {
    /// The series of a group after this change.
    fn applied_to(&self, before: &StoredGroup, keeps_values: bool) -> BTreeMap<String, Option<u64>> {
        let names: HashSet<_> = self.series.keys().map(|labels| metric_name(labels)).collect();
        let kept = before.series.iter().filter(|(labels, _)| match self.replaces() {
            Replaces::Nothing => true,
            Replaces::SameNames => !names.contains(&metric_name(labels)),
            Replaces::All => false,
        });
        let pushed = self.series.iter().map(|(labels, value)| (labels, Some(value.to_bits())));
        let all = kept.map(|(labels, value)| (labels, *value)).chain(pushed);
        all.map(|(labels, value)| (labels.clone(), value.filter(|_| keeps_values))).collect()
    }
}

impl Groups {
    pub(crate) async fn apply(
        &self,
        writer: &TenantWriter,
        lead: Leadership,
        change: GroupChange,
    ) -> Result<GroupChanged, IngestError> {
        let (cluster, tenant) = (&writer.serving.cluster, &writer.tenant);
        let mut slot = self.lock(lead).await;
        cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
        let groups = match &mut *slot {
            Some(groups) => groups,
            empty => empty.insert(load(&writer.ingest, cluster, lead)?),
        };
        let key = format!("{KEY_PREFIX}{}/{:032x}", tenant.id, Fingerprint::of(&tenant.id, &change.group).0);
        let group = groups.tenants.entry(tenant.id.clone()).or_default().entry(key.clone()).or_default();
        // Of two samples with one timestamp, the earlier one might win.
        let (time_ms, keeps_values) =
            (change.time_ms.max(group.written_ms + 1), !tenant.limits.push_keep_alive.is_zero());
        let mut next = StoredGroup { at: time_ms, series: change.applied_to(&group.stored, keeps_values) };
        let ended: Vec<String> =
            group.stored.series.keys().filter(|labels| !next.series.contains_key(*labels)).cloned().collect();
        let is_due = |next: &StoredGroup, stored: &StoredGroup| {
            next.series != stored.series || !next.series.is_empty() && time_ms - stored.at > EXPIRY_MS / 2
        };
        if is_due(&next, &group.stored) {
            let quota = cluster.check_quota(lead, &tenant.id, &tenant.limits, &[entry(&key, &next)]);
            match quota.map_err(IngestError::unavailable)? {
                Err(over) if keeps_values => {
                    return Ok(GroupChanged { time_ms, rejection: Some(over.to_string()) });
                }
                // The samples are still stored, and end after the lookback.
                Err(_) => next.series.clear(),
                Ok(()) => {}
            }
        }
        group.written_ms = time_ms;
        let markers: Vec<Sample<'_>> =
            ended.iter().map(|labels| (labels.as_str(), time_ms, STALE_NAN_BITS)).collect();
        write(writer, &markers).await?;
        if is_due(&next, &group.stored) {
            if let Err(error) = cluster.write_entries(lead, vec![entry(&key, &next)]).await {
                // The write may still have taken effect.
                *slot = None;
                return Err(IngestError::unavailable(error));
            }
            group.stored = next;
        }
        if group.stored.series.len() == change.series.len() {
            group.refreshed_ms = time_ms;
        }
        Ok(GroupChanged { time_ms, rejection: None })
    }
}

fn entry(key: &str, group: &StoredGroup) -> StoreEntry {
    if group.series.is_empty() { store::remove(key) } else { store::put(key.to_owned(), group) }
}

/// Reads the groups of a shard whose leadership was just confirmed.
fn load(ingest: &Ingest, cluster: &Cluster, lead: Leadership) -> Result<ShardGroups, IngestError> {
    let mut groups = ShardGroups { lead, tenants: Default::default() };
    for (key, value) in cluster.read_entries(lead.shard, KEY_PREFIX).map_err(IngestError::unavailable)? {
        let key = String::from_utf8_lossy(&key).into_owned();
        let tenant =
            TenantId::new(key.split('/').nth(1).unwrap_or_default()).map_err(IngestError::unavailable)?;
        let stored: StoredGroup = store::read(&key, &value).map_err(IngestError::unavailable)?;
        let group = Group { written_ms: ingest.clock.now_ms().max(stored.at), refreshed_ms: 0, stored };
        if !cluster.is_deleting(&tenant) {
            groups.tenants.entry(tenant).or_default().insert(key, group);
        }
    }
    Ok(groups)
}

async fn write(writer: &TenantWriter, samples: &[Sample<'_>]) -> Result<WriteSummary, IngestError> {
    let mut written = WriteSummary::default();
    for some in samples.chunks(SAMPLES_PER_WRITE) {
        let mut points = writer.buffer(usize::MAX);
        for (labels, time_ms, bits) in some {
            points.push_encoded(labels, Point::float(*time_ms, f64::from_bits(*bits)))?;
        }
        let (batches, labels) = writer.build_points(&Arc::new(points), |_| true)?;
        written.join(writer.write_unobserved(batches, Arc::new(labels)).await?);
    }
    Ok(written)
}

/// Writes the values of the groups that are kept alive, and forgets the others when they expire. Never returns.
pub(crate) async fn keep_alive(ingest: &Ingest) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Ok(serving) = ingest.state.serving() else { continue };
        let leads = serving.cluster.leaderships();
        ingest.leaders.groups.retain(&leads);
        // After an error, the same groups are due in the next round.
        futures::future::join_all(leads.into_iter().map(|lead| refresh(ingest, &serving.cluster, lead)))
            .await;
    }
}

async fn refresh(ingest: &Ingest, cluster: &Cluster, lead: Leadership) -> Result<(), IngestError> {
    let mut slot = ingest.leaders.groups.lock(lead).await;
    let groups = match &mut *slot {
        Some(groups) => groups,
        empty => {
            cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
            empty.insert(load(ingest, cluster, lead)?)
        }
    };
    let mut expired = Vec::new();
    for (tenant, groups) in &mut groups.tenants {
        let (writer, now_ms) = (TenantWriter::new(ingest, tenant)?, ingest.clock.now_ms());
        let interval_ms = i64::try_from(writer.tenant.limits.push_keep_alive.as_millis()).unwrap_or(i64::MAX);
        let is_kept = |group: &Group| interval_ms > 0 && group.stored.series.values().any(Option::is_some);
        groups.retain(|_, group| !group.stored.series.is_empty() || group.written_ms >= now_ms - 1000);
        let is_expired = |_: &String, group: &mut Group| {
            !is_kept(group) && now_ms - group.stored.at > EXPIRY_MS && now_ms > group.written_ms + 1000
        };
        expired.extend(groups.extract_if(is_expired).map(|(key, _)| store::remove(key)));
        let mut due: Vec<&mut Group> = groups
            .values_mut()
            .filter(|group| is_kept(group) && now_ms - group.refreshed_ms >= interval_ms)
            .collect();
        if due.is_empty() || writer.is_closed() {
            continue;
        }
        // A deposed leader would bring replaced values back.
        cluster.confirm_leadership(lead).await.map_err(IngestError::unavailable)?;
        due.iter_mut().for_each(|group| group.written_ms = now_ms.max(group.written_ms + 1));
        let mut samples = Vec::new();
        for group in &due {
            let values = group.stored.series.iter();
            samples.extend(
                values.filter_map(|(labels, bits)| Some((labels.as_str(), group.written_ms, (*bits)?))),
            );
        }
        // One tenant's failure must not stop the others.
        if let Ok(written) = write(&writer, &samples).await {
            writer.charge_tenant(&written);
            ingest.metrics.kept_alive_samples.inc_by(written.samples as u64);
            due.iter_mut().for_each(|group| group.refreshed_ms = now_ms);
        }
    }
    groups.tenants.retain(|_, groups| !groups.is_empty());
    if !expired.is_empty() && cluster.write_entries(lead, expired).await.is_err() {
        *slot = None;
    }
    Ok(())
}
