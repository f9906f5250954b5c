//! Cardinality statistics of the series in memory.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{
    Cardinality, CardinalityFilter, LabelCardinality, METRIC_NAME, ShardId, TenantId, top_counts,
};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::index::Index;
use crate::head::shard::Shard;

/// See `Engine::cardinality`.
pub(crate) fn cardinality(
    store: &Store,
    tenant: &TenantId,
    shards: &[ShardId],
    filter: &CardinalityFilter,
    top: usize,
) -> Result<Cardinality, StorageError> {
    let shards = shards.iter().filter_map(|shard| store.existing_shard(*shard));
    let shards: Vec<CountedShard> =
        shards.map(|shard| CountedShard::new(shard, tenant, filter)).collect::<Result<_, _>>()?;
    let mut found =
        Cardinality { rejected: store.rejected.for_tenant(tenant, top), ..Cardinality::default() };
    // Count by hash, because a tenant may have millions of pairs and most of their strings are not needed.
    let mut series_of: HashMap<u64, u64> = HashMap::new();
    let mut metrics: HashSet<u64> = HashSet::new();
    let mut labels: HashMap<String, LabelCardinality> = HashMap::new();
    for shard in &shards {
        let (series, chunks, times) = shard.shard.head_stats(tenant, shard.series.as_ref());
        let of_shard = Cardinality { series, chunks, times, ..Cardinality::default() };
        found.merge(of_shard, top);
        shard.each_pair(tenant, &filter.labels, |name, value, series| {
            let hash = Cardinality::pair_hash(name, value);
            let count = series_of.entry(hash).or_default();
            if *count == 0 {
                found.label_pairs.add(hash);
                if name == METRIC_NAME {
                    metrics.insert(hash);
                }
                if !labels.contains_key(name) {
                    labels.insert(name.into(), LabelCardinality { name: name.into(), ..Default::default() });
                }
                let label = labels.get_mut(name).expect("it was just added");
                label.values.add(hash);
                label.value_bytes += value.len() as u64;
            }
            *count += series;
        });
    }
    found.label_pairs.normalize();
    labels.values_mut().for_each(|label| label.values.normalize());
    found.labels = labels.into_values().collect();
    found.labels.sort_by_cached_key(|label| (Reverse(label.values.count()), label.name.clone()));
    found.labels.truncate(top);

    let at_top = most_series(series_of.iter().map(|(hash, count)| (*hash, *count)), top);
    let metrics = series_of.iter().filter(|(hash, _)| metrics.contains(hash));
    let metrics_at_top = most_series(metrics.map(|(hash, count)| (*hash, *count)), top);
    let (mut by_pair, mut by_metric) = (HashMap::new(), HashMap::new());
    for shard in &shards {
        shard.each_pair(tenant, &filter.labels, |name, value, _| {
            let hash = Cardinality::pair_hash(name, value);
            let count = series_of.get(&hash).copied().unwrap_or(0);
            if at_top.contains(&hash) {
                by_pair.entry(format!("{name}={value}")).or_insert(count);
            }
            if metrics_at_top.contains(&hash) {
                by_metric.entry(value.to_owned()).or_insert(count);
            }
        });
    }
    found.series_by_pair = top_counts(by_pair, top);
    found.series_by_metric = top_counts(by_metric, top);
    Ok(found)
}

/// The series of one shard that a cardinality request counts.
struct CountedShard {
    shard: Arc<Shard>,
    /// `None` means all series of the tenant.
    series: Option<RoaringBitmap>,
}

impl CountedShard {
    fn new(shard: Arc<Shard>, tenant: &TenantId, filter: &CardinalityFilter) -> Result<Self, StorageError> {
        let first = filter.since.map_or(0, |since| shard.first_after(since.0));
        if first == 0 && filter.matchers.is_empty() {
            return Ok(Self { shard, series: None });
        }
        let mut series = Index::matching(&shard.index, tenant, &filter.matchers)?;
        series.remove_range(..first);
        Ok(Self { shard, series: Some(series) })
    }

    /// Calls `each` with every label pair of the counted series and its series count. If `labels` is not
    /// empty, only those labels are included.
    fn each_pair(&self, tenant: &TenantId, labels: &[String], mut each: impl FnMut(&str, &str, u64)) {
        let index = self.shard.index.read();
        let Some(tenant) = index.tenant(tenant) else { return };
        tenant.counts(self.series.as_ref(), |name, value, count| {
            if labels.is_empty() || labels.iter().any(|label| label == name) {
                each(name, value, count);
            }
        });
    }
}

/// The hashes of the `top` pairs with the most series, plus ties with the last one, up to twice `top` in
/// total.
fn most_series(counts: impl Iterator<Item = (u64, u64)>, top: usize) -> HashSet<u64> {
    let mut counts: Vec<(u64, u64)> = counts.collect();
    counts.sort_unstable_by_key(|(hash, count)| (Reverse(*count), *hash));
    let last = counts.get(top.saturating_sub(1)).map_or(0, |(_, count)| *count);
    let counts = counts.into_iter().take_while(|(_, count)| *count >= last);
    counts.map(|(hash, _)| hash).take(top.saturating_mul(2)).collect()
}
