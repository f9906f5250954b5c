//! Removes the samples that are beyond their tenant's retention in the archive, by a deletion that only the archive makes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use saturn_model::{Selection, TenantId, TimestampMs};
use saturn_ring::{ArchiveDeletion, ArchiveIndex, DELETION_MARGIN_MS};
use serde::{Deserialize, Serialize};

use crate::index::{DAY_MS, StoreWrite, changed_write, deletion_write, sample_objects};
use crate::planning::Search;
use crate::upload::{Archiver, ShardGroup, TenantRetention};

const PROGRESS: &str = "archive/expired";
/// The beginning of the key of the one deletion that waits for offline objects.
const OFFLINE_PREFIX: &str = "expired-offline-";

/// The value of [`PROGRESS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    /// The end of the last object of those releases.
    upgraded_ms: i64,
    /// The times whose samples are known to be gone.
    expired: BTreeMap<TenantId, Range<i64>>,
    /// From the first deletion of further samples until the next check for them.
    attempts_ms: Option<Range<i64>>,
}

impl Progress {
    fn new(index: &ArchiveIndex) -> Self {
        let earlier = sample_objects(index).filter(|(_, object)| {
            object.sample_times.is_none() && object.downsampled_series.is_none_or(|count| count == 0)
        });
        Self {
            upgraded_ms: earlier.map(|(span, _)| span.end.0).max().unwrap_or(i64::MIN),
            expired: BTreeMap::new(),
            attempts_ms: None,
        }
    }

    /// Returns the samples that have expired since the last call.
    fn advance(&mut self, retentions: &BTreeMap<TenantId, TenantRetention>, now_ms: i64) -> Vec<Selection> {
        let before = std::mem::take(&mut self.expired);
        let mut selections = Vec::new();
        for (tenant, retention) in retentions {
            // By then, the nodes have normally dropped these days.
            let kept_ms = retention.period_ms.saturating_add(DELETION_MARGIN_MS);
            let end = now_ms.saturating_sub_unsigned(kept_ms).div_euclid(DAY_MS).saturating_mul(DAY_MS);
            let start = if retention.is_explicit { i64::MIN } else { self.upgraded_ms };
            let done = before
                .get(tenant)
                .filter(|done| done.start <= start)
                .map_or(start, |done| done.end.max(start));

            self.expired.insert(tenant.clone(), start..end);
            selections.extend(selection(tenant, done..end));
        }
        selections
    }
}

impl<G: ShardGroup> Archiver<'_, G> {
    /// Records a deletion of the samples that have newly expired. The round then rewrites their objects.
    ///
    /// A rewrite adds what the node has, and after a change of retention that can still be these samples. So the deletion is
    /// repeated, with growing pauses, until no object has them. Offline objects get it once, in the end.
    pub(crate) async fn expire_tenants(&mut self) -> Result<()> {
        let stored = self
            .group
            .entries(PROGRESS)?
            .pop()
            .map(|(_, value)| serde_json::from_slice(&value))
            .transpose()?;
        let before = stored.unwrap_or_else(|| Progress::new(&self.index));
        let now_ms = self.round.now_ms;
        if before.attempts_ms.as_ref().is_some_and(|attempts| attempts.contains(&now_ms)) {
            return Ok(());
        }
        let mut progress = Progress { attempts_ms: None, ..before.clone() };
        let selections = progress.advance(&self.round.tenant_retentions, self.round.retention_ms);
        if progress == before {
            return Ok(());
        }

        let mut affected = BTreeSet::new();
        let mut offline = BTreeSet::new();
        for (span, object) in Vec::from_iter(sample_objects(&self.index)) {
            let overlapping = selections
                .iter()
                .filter(|selection| selection.start < span.end && span.start <= selection.end);
            let overlapping = Vec::from_iter(overlapping.cloned());
            if overlapping.is_empty() {
                continue;
            }
            match self.search(object, overlapping).await? {
                Search::NoMatch => {}
                Search::MayMatch => _ = affected.insert(object.revision),
                Search::Offline => _ = offline.insert(object.revision),
            }
        }

        if !affected.is_empty() {
            let first_ms = before.attempts_ms.as_ref().map_or(now_ms, |attempts| attempts.start.min(now_ms));
            let attempts_ms = Some(first_ms..now_ms + (now_ms - first_ms).min(DAY_MS));
            progress = Progress { attempts_ms, ..before };
        }

        let mut index = self.index.clone();
        let mut writes =
            vec![StoreWrite { key: PROGRESS.into(), value: Some(serde_json::to_vec(&progress)?) }];
        if !affected.is_empty() {
            index.changed = index.revision() + 1;
            let key = format!("expired-{}", index.changed);
            let deletion =
                ArchiveDeletion { selections, objects: Some(affected), ..ArchiveDeletion::default() };
            writes.extend([deletion_write(&key, Some(&deletion)), changed_write(index.changed)]);
            index.deletions.insert(key, deletion);
        } else if !offline.is_empty() {
            writes.extend(expire_offline(&mut index, &progress, offline));
        }
        self.write(writes, index).await
    }
}

/// Replaces the deletion for offline objects with one that also covers these. Nobody may ever thaw them, so the index must
/// not get an entry for each day.
fn expire_offline(
    index: &mut ArchiveIndex,
    progress: &Progress,
    mut objects: BTreeSet<u64>,
) -> Vec<StoreWrite> {
    let mut writes = Vec::new();
    let mut at_ms = None;
    for (key, earlier) in index.deletions.extract_if(.., |key, _| key.starts_with(OFFLINE_PREFIX)) {
        writes.push(deletion_write(&key, None));
        objects.extend(earlier.objects.into_iter().flatten());
        at_ms = earlier.at_ms;
    }

    let selections =
        progress.expired.iter().filter_map(|(tenant, times)| selection(tenant, times.clone())).collect();
    let deletion =
        ArchiveDeletion { selections, objects: Some(objects), at_ms, ..ArchiveDeletion::default() };
    index.changed = index.revision() + 1;
    let key = format!("{OFFLINE_PREFIX}{}", index.changed);
    writes.extend([deletion_write(&key, Some(&deletion)), changed_write(index.changed)]);
    index.deletions.insert(key, deletion);
    writes
}

fn selection(tenant: &TenantId, times: Range<i64>) -> Option<Selection> {
    (!times.is_empty()).then(|| Selection {
        start: TimestampMs(times.start),
        end: TimestampMs(times.end - 1),
        ..Selection::whole_tenant(tenant.clone())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_day_expires_once_and_earlier_releases_keep_theirs() {
        let shop = TenantId::new("shop").expect("valid");
        let mut progress = Progress { upgraded_ms: 50 * DAY_MS, expired: BTreeMap::new(), attempts_ms: None };
        let mut days = |period_days: u64, is_explicit, today: i64| {
            let retention = TenantRetention { period_ms: period_days * DAY_MS.unsigned_abs(), is_explicit };
            let expired = progress.advance(&[(shop.clone(), retention)].into(), today * DAY_MS + 5).pop()?;
            Some((expired.start.0 / DAY_MS).max(0)..(expired.end.0 + 1) / DAY_MS)
        };

        assert_eq!(days(30, false, 80), None);
        assert_eq!(days(30, false, 100), Some(50..68));
        assert_eq!(days(30, false, 100), None);
        assert_eq!(days(30, false, 101), Some(68..69));
        assert_eq!(days(40, false, 101), None);
        assert_eq!(days(40, false, 102), Some(59..60));
        assert_eq!(days(40, true, 102), Some(0..60));
    }

    #[test]
    fn offline_objects_share_one_deletion() {
        let shop = TenantId::new("shop").expect("valid");
        let mut index = ArchiveIndex::default();
        for day in 1..=3 {
            let expired = [(shop.clone(), 0..day * DAY_MS)].into();
            expire_offline(
                &mut index,
                &Progress { upgraded_ms: 0, expired, attempts_ms: None },
                [day.unsigned_abs()].into(),
            );
        }

        let [deletion] = Vec::from_iter(index.deletions.values())[..] else { panic!("{index:?}") };
        assert_eq!(deletion.objects, Some([1, 2, 3].into()));
        assert_eq!(deletion.selections, Vec::from_iter(selection(&shop, 0..3 * DAY_MS)));
    }
}
