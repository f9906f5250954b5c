//! Finds the tenants that have rows in the disk index.

use std::collections::BTreeSet;

use saturn_model::TenantId;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::segments::day_rows::{ALL_SHARDS, Day};

/// Reads one key for each tenant and day, and for each shard where the day has no label lists.
pub(crate) fn all(store: &Store) -> Result<BTreeSet<TenantId>, StorageError> {
    let mut ranges = BTreeSet::new();
    for shard in store.all_shards() {
        let (segments, _) = shard.segments_and_tombstones();
        for day in BTreeSet::from_iter(segments.iter().map(|segment| Day::of(segment.key.window))) {
            let is_listed = !store.rocks.day_row(&day.marker(shard.id))?.is_empty();
            ranges.insert(day.range(if is_listed { ALL_SHARDS } else { shard.id }));
        }
    }

    let mut tenants = BTreeSet::new();
    for (prefix, end) in ranges {
        // The markers come before all names.
        let mut from = [&prefix[..], &[1]].concat();
        while let Some(key) = first_key(store, &from, &end)? {
            let name = key[prefix.len()..].split(|byte| *byte == 0).next().unwrap_or_default();
            tenants.extend(str::from_utf8(name).ok().and_then(|name| TenantId::new(name).ok()));
            from = [&prefix[..], name, &[1]].concat();
        }
    }
    Ok(tenants)
}

fn first_key(store: &Store, from: &[u8], end: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
    let mut first = None;
    store.rocks.each_day_row(None, (from, end), |key, _| {
        first = Some(key.to_vec());
        Some(false)
    })?;
    Ok(first)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use saturn_model::{Fingerprint, Labels, Sample, ShardBatch, ShardId, TimestampMs};

    use super::*;
    use crate::engine::Engine;
    use crate::engine::options::EngineOptions;

    #[tokio::test]
    async fn flushed_tenants_are_found_even_if_one_name_begins_with_another() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let engine = Engine::open(EngineOptions::new(dir.path()), &mut Default::default()).expect("opened");
        let tenants = BTreeSet::from(["a", "a!", "ab", "b"].map(|name| TenantId::new(name).expect("valid")));
        let labels = Labels::from_pairs([("__name__", "up")]).expect("valid");
        for (shard, tenant) in [0, 0, 0, 1].into_iter().zip(&tenants) {
            let mut batch = ShardBatch::new(tenant.clone(), ShardId(shard));
            batch.push_series(Fingerprint::of(tenant, labels.as_encoded()));
            batch.push_sample(Sample { timestamp: TimestampMs(1), value: 1.0 });
            batch.labels.push((0, labels.clone()));
            engine.append(vec![Arc::new(batch)]).await.expect("stored");
        }
        assert_eq!(engine.tenants_in_memory(), tenants);

        engine.flush().expect("flushed");
        assert_eq!(engine.tenants_on_disk().expect("readable"), tenants);
    }
}
