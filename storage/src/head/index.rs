//! The in-memory series of one shard: the tenant and the slot of each ordinal. Their labels are in the tenant's series
//! table (`table.rs`).
//!
//! Ordinals are assigned in order of arrival and never reused. They identify series in the WAL and in segments.

mod saved;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use saturn_model::{Fingerprint, Labels, METRIC_NAME, ShardId, TenantId};

use crate::head::postings::Posting;
use crate::head::table::{NewSeries, PairId, SeriesTable, SeriesTables, Slot};
use crate::segments::keys::SeriesKey;

#[derive(Debug)]
pub(crate) struct Index {
    shard: ShardId,
    tables: Arc<SeriesTables>,
    /// Ascending by ordinal.
    entries: Vec<Entry>,
    ordinals: RoaringBitmap,
    tenants: Vec<TenantIndex>,
    /// The position of each tenant in `tenants`.
    positions: foldhash::HashMap<TenantId, u32>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    ordinal: u32,
    /// Position in [`Index::tenants`].
    tenant: u32,
    slot: Slot,
}

/// One tenant's series in one shard.
#[derive(Debug)]
pub(crate) struct TenantIndex {
    pub(crate) tenant: TenantId,
    pub(crate) table: Arc<SeriesTable>,
    all: RoaringBitmap,
    /// The ordinals of each metric, for its limit.
    by_metric: foldhash::HashMap<PairId, Posting>,
}

impl TenantIndex {
    /// The ordinals of the tenant's series.
    pub(crate) fn all(&self) -> &RoaringBitmap {
        &self.all
    }

    /// The number of a metric's series, and how many of them are among `some`.
    pub(crate) fn count_metric(&self, metric: &str, some: &RoaringBitmap) -> (u64, u64) {
        let series = self.table.find_pair(METRIC_NAME, metric).and_then(|pair| self.by_metric.get(&pair));
        series
            .map_or((0, 0), |series| (series.len(), if some.is_empty() { 0 } else { series.count_in(some) }))
    }
}

/// An indexed series: its identity and labels, without its samples.
#[derive(Debug)]
pub(crate) struct Series<'a> {
    tenant: &'a TenantIndex,
    entry: Entry,
}

impl Series<'_> {
    pub(crate) fn ordinal(&self) -> u32 {
        self.entry.ordinal
    }

    pub(crate) fn tenant(&self) -> &TenantId {
        &self.tenant.tenant
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.key().fingerprint()
    }

    pub(crate) fn labels(&self) -> Labels {
        self.tenant.table.labels(self.entry.slot)
    }

    /// The name of the metric, which may be empty.
    pub(crate) fn metric(&self) -> Arc<str> {
        self.tenant.table.metric(self.entry.slot)
    }

    /// The sort key of the series within segments.
    pub(crate) fn key(&self) -> SeriesKey {
        self.tenant.table.key(self.entry.slot)
    }
}

impl Index {
    /// An index without series, whose labels are kept in `tables`.
    pub(crate) fn new(shard: ShardId, tables: &Arc<SeriesTables>) -> Self {
        Self {
            shard,
            tables: Arc::clone(tables),
            entries: Vec::new(),
            ordinals: RoaringBitmap::new(),
            tenants: Vec::new(),
            positions: foldhash::HashMap::default(),
        }
    }

    /// Ordinals are mostly consecutive, so their distance from both ends leaves little to search.
    fn entry(&self, ordinal: u32) -> Option<Entry> {
        let (first, last) = (self.entries.first()?.ordinal, self.entries.last()?.ordinal);
        let from = (self.entries.len() - 1).saturating_sub(last.checked_sub(ordinal)? as usize);
        let to = (self.entries.len() - 1).min(ordinal.checked_sub(first)? as usize);
        let near = &self.entries[from..=to];
        near.binary_search_by_key(&ordinal, |entry| entry.ordinal).ok().map(|at| near[at])
    }

    /// The series with this ordinal, if it is in the index.
    pub(crate) fn get(&self, ordinal: u32) -> Option<Series<'_>> {
        self.entry(ordinal).map(|entry| Series { tenant: &self.tenants[entry.tenant as usize], entry })
    }

    /// Calls `each` for those of `ordinals` that are in the index, ascending.
    pub(crate) fn each(&self, ordinals: &RoaringBitmap, each: impl FnMut(Series<'_>)) {
        ordinals.iter().filter_map(|ordinal| self.get(ordinal)).for_each(each);
    }

    /// The slots of those of these series that are in the index. They must have the same tenant.
    pub(crate) fn slots(&self, ordinals: impl IntoIterator<Item = u32>) -> impl Iterator<Item = Slot> {
        ordinals.into_iter().filter_map(|ordinal| Some(self.entry(ordinal)?.slot))
    }

    /// The ordinals of all series in the index.
    pub(crate) fn ordinals(&self) -> &RoaringBitmap {
        &self.ordinals
    }

    /// The number of series in the index.
    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Returns the keys and ordinals of these series in segment order. Series that are not in the index are
    /// omitted.
    pub(crate) fn in_key_order(&self, ordinals: impl Iterator<Item = u32>) -> Vec<(SeriesKey, u32)> {
        let mut keys =
            Vec::from_iter(ordinals.filter_map(|ordinal| Some((self.get(ordinal)?.key(), ordinal))));
        keys.sort_unstable();
        keys
    }

    /// The position of a tenant, which is added if it is new.
    pub(crate) fn tenant_position(&mut self, tenant: &TenantId) -> u32 {
        self.position_of(tenant).unwrap_or_else(|| {
            let position = u32::try_from(self.tenants.len()).expect("fewer than 2^32 tenants");
            self.tenants.push(TenantIndex {
                tenant: tenant.clone(),
                table: self.tables.get_or_create(tenant),
                all: RoaringBitmap::new(),
                by_metric: foldhash::HashMap::default(),
            });
            self.positions.insert(tenant.clone(), position);
            position
        })
    }

    /// The position of a tenant, if it has ever had series in this index.
    pub(crate) fn position_of(&self, tenant: &TenantId) -> Option<u32> {
        self.positions.get(tenant).copied()
    }

    /// The tenant at a position.
    pub(crate) fn tenant_at(&self, position: u32) -> &TenantId {
        &self.tenants[position as usize].tenant
    }

    /// Adds series of the tenant at this position. Their ordinals must ascend, above all others.
    pub(crate) fn add<'a>(&mut self, tenant: u32, series: impl Iterator<Item = NewSeries<'a>>) {
        let TenantIndex { table, all, by_metric, .. } = &mut self.tenants[tenant as usize];
        table.add(self.shard, series, |NewSeries { ordinal, .. }, slot, metric| {
            assert!(self.entries.last().is_none_or(|last| last.ordinal < ordinal), "ordinals ascend");
            self.entries.push(Entry { ordinal, tenant, slot });
            self.ordinals.insert(ordinal);
            all.insert(ordinal);
            if let Some(metric) = metric {
                by_metric.entry(metric).or_default().insert(ordinal);
            }
        });
    }

    /// Marks series as backfilled, or as live, in their tables.
    pub(crate) fn set_backfilled(&self, ordinals: impl IntoIterator<Item = u32>, is_backfilled: bool) {
        let mut slots: HashMap<u32, RoaringBitmap> = HashMap::new();
        for entry in ordinals.into_iter().filter_map(|ordinal| self.entry(ordinal)) {
            slots.entry(entry.tenant).or_default().insert(entry.slot);
        }
        for (position, slots) in slots {
            self.tenants[position as usize].table.set_backfilled(&slots, is_backfilled);
        }
    }

    /// Removes series from the index and from their tables.
    pub(crate) fn remove(&mut self, removed: &RoaringBitmap) {
        self.tables.removals.fetch_add(1, Ordering::SeqCst);
        let mut slots: HashMap<u32, RoaringBitmap> = HashMap::new();
        for entry in self.entries.extract_if(.., |entry| removed.contains(entry.ordinal)) {
            slots.entry(entry.tenant).or_default().insert(entry.slot);
        }
        self.entries.shrink_to(2 * self.entries.len());
        self.ordinals -= removed;

        for (position, slots) in slots {
            let own = &mut self.tenants[position as usize];
            own.all -= removed;
            own.by_metric.retain(|_, series| {
                series.remove(removed);
                !series.is_empty()
            });
            own.by_metric.shrink_to(2 * own.by_metric.len());
            own.table.remove(self.shard, &slots);
        }
    }

    /// Minimizes the memory use of the bitmaps.
    pub(crate) fn optimize(&mut self) {
        self.ordinals.optimize();
        self.tenants.iter_mut().for_each(|tenant| _ = tenant.all.optimize());
    }

    /// The tenants that have series here.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantIndex> {
        self.tenants.iter().filter(|tenant| !tenant.all().is_empty())
    }

    /// The table of a tenant that has ever had series in any shard.
    pub(crate) fn table_of(&self, tenant: &TenantId) -> Option<Arc<SeriesTable>> {
        self.tables.get(tenant)
    }

    pub(crate) fn tenant(&self, tenant: &TenantId) -> Option<&TenantIndex> {
        self.position_of(tenant).map(|position| &self.tenants[position as usize])
    }

    /// Calls `each` for every label pair that occurs on any of `series`, with its tenant and the series that
    /// have it. Also calls it once per tenant with `None` and all of the tenant's series among `series`.
    pub(crate) fn each_pair_of(
        &self,
        series: &RoaringBitmap,
        mut each: impl FnMut(&TenantId, Option<(&Arc<str>, &Arc<str>)>, RoaringBitmap),
    ) {
        for tenant in self.tenants.iter().filter(|tenant| !tenant.all().is_disjoint(series)) {
            let own = tenant.all() & series;
            tenant.table.reading().each_pair_of(self.slots(&own), |name, value, ordinals| {
                each(&tenant.tenant, Some((name, value)), ordinals);
            });
            each(&tenant.tenant, None, own);
        }
    }

    /// Approximate memory use in bytes, excluding the tables.
    pub(crate) fn bytes(&self) -> usize {
        let of_tenant = |tenant: &TenantIndex| {
            let postings: usize = tenant.by_metric.values().map(Posting::heap_bytes).sum();
            tenant.by_metric.capacity() * size_of::<(PairId, Posting)>()
                + postings
                + tenant.all.serialized_size()
        };
        let tenants: usize = self.tenants.iter().map(of_tenant).sum();
        self.entries.capacity() * size_of::<Entry>() + self.ordinals.serialized_size() + tenants
    }
}
