//! Cardinality statistics of the series in memory.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use roaring::RoaringBitmap;
use saturn_model::{
    Cardinality, CardinalityFilter, LabelCardinality, METRIC_NAME, ShardId, TenantId, top_counts,
};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::segments::disk_index::found::ascending;

/// See `Engine::cardinality`.
pub(crate) fn cardinality(
    store: &Store,
    tenant: &TenantId,
    shards: &[ShardId],
    filter: &CardinalityFilter,
    top: usize,
) -> Result<Cardinality, StorageError> {
    let mut found =
        Cardinality { rejected: store.rejected.for_tenant(tenant, top), ..Cardinality::default() };
    let Some(reading) = store.tables.get(tenant).map(|table| table.reading()) else { return Ok(found) };
    let mut slots = RoaringBitmap::new();
    for (shard, mut series) in reading.locate(&reading.search(&ascending(shards), &filter.matchers)?)? {
        let Some(shard) = store.existing_shard(shard) else { continue };
        series.remove_range(..filter.since.map_or(0, |since| shard.first_after(since.0)));
        slots.extend(shard.index.read().slots(&series));

        let (chunks, times) = shard.head_stats(&series);
        found.merge(Cardinality { series: series.len(), chunks, times, ..Cardinality::default() }, top);
    }
    let each_pair = |each: &mut dyn FnMut(&str, &str, u64)| {
        reading.count_pairs(&slots, |name, value, count| {
            if filter.labels.is_empty() || filter.labels.iter().any(|label| label == name) {
                each(name, value, count);
            }
        });
    };

    // Count by hash, because a tenant may have millions of pairs and most of their strings are not needed.
    let mut series_of: HashMap<u64, u64> = HashMap::new();
    let mut metrics: HashSet<u64> = HashSet::new();
    let mut labels: HashMap<String, LabelCardinality> = HashMap::new();
    each_pair(&mut |name, value, series| {
        let hash = Cardinality::pair_hash(name, value);
        series_of.insert(hash, series);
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
    });
    found.label_pairs.normalize();
    labels.values_mut().for_each(|label| label.values.normalize());
    found.labels = labels.into_values().collect();
    found.labels.sort_by_cached_key(|label| (Reverse(label.values.count()), label.name.clone()));
    found.labels.truncate(top);

    let at_top = most_series(series_of.iter().map(|(hash, count)| (*hash, *count)), top);
    let metrics = series_of.iter().filter(|(hash, _)| metrics.contains(hash));
    let metrics_at_top = most_series(metrics.map(|(hash, count)| (*hash, *count)), top);
    let (mut by_pair, mut by_metric) = (HashMap::new(), HashMap::new());
    each_pair(&mut |name, value, count| {
        let hash = Cardinality::pair_hash(name, value);
        if at_top.contains(&hash) {
            by_pair.insert(format!("{name}={value}"), count);
        }
        if metrics_at_top.contains(&hash) {
            by_metric.insert(value.to_owned(), count);
        }
    });
    found.series_by_pair = top_counts(by_pair, top);
    found.series_by_metric = top_counts(by_metric, top);
    Ok(found)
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
