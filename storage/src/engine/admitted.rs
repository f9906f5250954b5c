//! Transfers the series in memory to another replica, so that they keep their place within the tenants' limits.

use std::collections::HashMap;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Labels, ShardBatch, ShardId, TenantId};

use super::Engine;
use crate::error::StorageError;
use crate::head::series_quota::SeriesLimits;
use crate::head::shard::Shard;
use crate::head::shard::append::{AppendRules, append_all};
use crate::head::usage_groups::UsageLabel;
use crate::wal::AckLevel;

/// Maximum number of series that are read under one lock.
const CHUNK_SERIES: usize = 256;

/// Series of one tenant that count against its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmittedSeries {
    /// The tenant.
    pub tenant: TenantId,
    /// About when their latest samples arrived. They leave memory once they have been idle since then.
    pub active_ms: i64,
    /// Their labels.
    pub series: Vec<Labels>,
}

impl Engine {
    /// The series of a shard that are in memory, in chunks.
    pub fn admitted_series(&self, shard: ShardId) -> impl Iterator<Item = AdmittedSeries> {
        let store = &self.inner.store;
        let now_ms = store.idle_threshold().now_ms;
        store.existing_shard(shard).into_iter().flat_map(move |shard| {
            let mut chunks = Vec::new();
            for (active_ms, ordinals) in shard.series_by_activity(now_ms) {
                let ordinals = Vec::from_iter(ordinals);
                chunks.extend(ordinals.chunks(CHUNK_SERIES).map(|chunk| (active_ms, chunk.iter().collect())));
            }
            chunks.into_iter().flat_map(move |(active_ms, ordinals)| by_tenant(&shard, &ordinals, active_ms))
        })
    }

    /// Puts series into memory, regardless of the tenant's limits. Nothing happens if the node is full of series.
    ///
    /// # Errors
    /// As [`Engine::append`].
    pub async fn admit_series(&self, shard: ShardId, admitted: AdmittedSeries) -> Result<(), StorageError> {
        let store = &self.inner.store;
        store.wal().check()?;
        store.check_disk()?;

        let bytes = admitted.series.iter().map(|labels| labels.as_encoded().len()).sum();
        let mut batch = ShardBatch::new(admitted.tenant, shard);
        for (index, labels) in (0..).zip(admitted.series) {
            batch.push_series(Fingerprint::of(&batch.tenant, labels.as_encoded()));
            batch.labels.push((index, labels));
        }

        let permit = store.wal().acquire_permit(bytes).await?;
        let shard = store.shard(shard);
        let room = store.series_room(SeriesLimits::default(), store.options.clock.now_ms());
        let unlimited =
            |label: &UsageLabel| UsageLabel { series_max: u64::MAX, overrides: Vec::new(), ..label.clone() };
        let usage_label = store.usage_labels.read().get(&batch.tenant).as_ref().map(unlimited);
        let rules = AppendRules {
            limits: store.auxiliary_limits(),
            room,
            usage_label: usage_label.as_ref(),
            lateness: None,
            logs_runs: false,
        };
        let appended = append_all(Vec::from_iter(shard.lock_for(&batch, None)), store.wal(), rules)?.pop();
        shard.mark_active(&batch.fingerprints, admitted.active_ms, store.idle_threshold());

        let Some(appended) = appended.filter(|appended| appended.logged) else { return Ok(()) };
        store.count_append(&appended);
        store.wal().wait(AckLevel::Written, permit).await
    }
}

fn by_tenant(shard: &Shard, ordinals: &RoaringBitmap, active_ms: i64) -> Vec<AdmittedSeries> {
    let mut labels: HashMap<TenantId, Vec<Labels>> = HashMap::new();
    shard
        .index
        .read()
        .each(ordinals, |series| labels.entry(series.tenant().clone()).or_default().push(series.labels()));
    labels.into_iter().map(|(tenant, series)| AdmittedSeries { tenant, active_ms, series }).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};

    use prometheus_client::registry::Registry;
    use saturn_model::{Sample, TimestampMs};

    use super::*;
    use crate::{EngineOptions, PerTenant, StorageClock};

    const SHARD: ShardId = ShardId(0);
    const MINUTE: i64 = 60_000;

    /// Returns whether the series was accepted.
    async fn write(engine: &Engine, name: &str, at_ms: i64) -> bool {
        let labels = Labels::from_pairs([("__name__", name)]).unwrap();
        let mut batch = ShardBatch::new(TenantId::new("t").unwrap(), SHARD);
        batch.push_series(Fingerprint::of(&batch.tenant, labels.as_encoded()));
        batch.push_sample(Sample { timestamp: TimestampMs(at_ms), value: 1.0 });
        batch.labels.push((0, labels));
        engine.append(vec![Arc::new(batch)]).await.unwrap()[0].rejected.is_empty()
    }

    #[tokio::test]
    async fn admitted_series_keep_their_place_until_they_are_idle() {
        let now = Arc::new(AtomicI64::new(1000 * MINUTE));
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| {
            let now = Arc::clone(&now);
            let clock = StorageClock::new(move || now.load(Ordering::Relaxed));
            let options = EngineOptions { clock, ..EngineOptions::new(dir.path().join(name)) };
            Engine::open(options, &mut Registry::default()).unwrap()
        });
        let sweep = || new.inner.store.shard(SHARD).sweep(new.inner.store.idle_threshold());
        let idle_ms = i64::try_from(new.inner.store.idle_threshold().after.as_millis()).unwrap();
        let default = SeriesLimits { series: 2, ..SeriesLimits::default() };
        *new.inner.store.series_limits.write() = Arc::new(PerTenant { default, ..PerTenant::default() });

        write(&old, "ended", 1000 * MINUTE).await;
        old.flush().unwrap();
        let later = now.fetch_add(idle_ms / 2, Ordering::Relaxed) + idle_ms / 2;
        write(&old, "regular", later).await;
        for series in old.admitted_series(SHARD) {
            new.admit_series(SHARD, series).await.unwrap();
        }

        sweep();
        assert!(!write(&new, "flood", later).await);
        assert!(write(&new, "regular", later).await);

        now.fetch_add(idle_ms * 3 / 4, Ordering::Relaxed);
        sweep();
        assert!(write(&new, "flood", later).await);
    }
}
