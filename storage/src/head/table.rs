//! The series table of a tenant: the labels and the inverted index of its in-memory series in all shards of the node.
//!
//! A series has a dense number, its *slot*. Its row (`table/rows.rs`) has its identity and the IDs of its label pairs,
//! and each pair has the slots of its series (`table/symbols.rs`). A query therefore searches once, whatever the number
//! of shards. No tenant can reach another's series, because they share no table.
//!
//! An append that waits for the table's lock blocks its shard for all tenants. So long reads release the lock between
//! batches, and no regular expression runs under it. It is the last in the lock order, and is never taken twice. Slots
//! and IDs are reused, but not while a [`Reading`] from before their removal exists.

mod listing;
mod projection;
mod rows;
mod saved;
mod search;
mod symbols;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use roaring::RoaringBitmap;
use saturn_model::{BoundedCache, Fingerprint, Labels, METRIC_NAME, MatchOp, ShardId, TenantId};

use crate::head::postings::Posting;
use crate::segments::keys::SeriesKey;
pub(crate) use listing::Listed;
pub(crate) use projection::Projection;
pub(crate) use rows::Slot;
use rows::{Row, Rows, SERIES_PER_PREFETCH};
pub(crate) use symbols::{INSTANCE, PairId, host_of};
use symbols::{NameId, Symbols};

/// The ordinals of some series, by shard. No entry is empty.
pub(crate) type SeriesByShard = BTreeMap<ShardId, RoaringBitmap>;

/// The number of rows, values or postings that are read per acquisition of the lock.
const ITEMS_PER_LOCK: usize = if cfg!(test) { 7 } else { 4096 };
/// The memory of a series besides its label pairs.
const SERIES_BYTES: u64 = size_of::<Row>() as u64;
/// Maximum size of the cached matcher results, per tenant.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// The tables of all tenants on this node.
#[derive(Debug, Default)]
pub(crate) struct SeriesTables {
    tenants: RwLock<foldhash::HashMap<TenantId, Arc<SeriesTable>>>,
    /// Grows before series leave a table, while the index of their shard is locked.
    pub(crate) removals: AtomicU64,
    /// The sum of the tables' sizes.
    bytes: Arc<AtomicU64>,
}

/// A number of series, and the approximate memory that their labels take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesLoad {
    /// The number of series.
    pub series: u64,
    /// The size of their labels and postings.
    pub bytes: u64,
}

impl SeriesLoad {
    /// A limit that is never reached.
    pub const UNLIMITED: Self = Self { series: u64::MAX, bytes: u64::MAX };
}

impl SeriesTables {
    /// The table of a tenant that has ever had series here.
    pub(crate) fn get(&self, tenant: &TenantId) -> Option<Arc<SeriesTable>> {
        self.tenants.read().get(tenant).cloned()
    }

    pub(crate) fn get_or_create(&self, tenant: &TenantId) -> Arc<SeriesTable> {
        let new = || Arc::new(SeriesTable::new(Arc::clone(&self.bytes)));
        self.get(tenant)
            .unwrap_or_else(|| Arc::clone(self.tenants.write().entry(tenant.clone()).or_insert_with(new)))
    }

    fn all(&self) -> Vec<(TenantId, Arc<SeriesTable>)> {
        self.tenants.read().iter().map(|(tenant, table)| (tenant.clone(), Arc::clone(table))).collect()
    }

    /// Approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// The in-memory series of one tenant.
#[derive(Debug)]
pub(crate) struct SeriesTable {
    state: RwLock<State>,
    /// The load from which [`SeriesTable::growth`] counts.
    baseline: Mutex<Option<SeriesLoad>>,
    /// The pairs that each regular expression selects.
    selected: Mutex<BoundedCache<MatcherKey, SelectedPairs>>,
}

/// A matcher as a cache key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct MatcherKey(Box<str>, MatchOp, Box<str>);

#[derive(Clone, Debug)]
struct SelectedPairs {
    /// The version of the label's values for which this result is valid.
    version: u64,
    pairs: Arc<RoaringBitmap>,
}

#[derive(Debug, Default)]
struct State {
    rows: Rows,
    symbols: Symbols,
    /// The slots of each shard that has series.
    shards: BTreeMap<ShardId, Posting>,
    /// The slots that have a series.
    all: RoaringBitmap,
    /// The slots of the series that have only old samples. Their hosts do not count.
    backfilled: RoaringBitmap,
    /// Each [`Reading`] that began after the last removal has a clone.
    readings: Arc<()>,
    /// Oldest first.
    retired: VecDeque<Retired>,
    /// The size as last added to `node_bytes`.
    load: SeriesLoad,
    node_bytes: Arc<AtomicU64>,
}

/// The numbers that a removal has freed.
#[derive(Debug)]
struct Retired {
    /// The readings that began between the previous removal and this one.
    readings: Weak<()>,
    slots: RoaringBitmap,
    pairs: Vec<PairId>,
    names: Vec<NameId>,
}

/// Keeps the meaning of slots and IDs from one acquisition of the lock to the next.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    table: Arc<SeriesTable>,
    /// A clone of [`State::readings`], which a removal replaces.
    since_removal: Arc<()>,
}

impl Reading {
    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.table.state.read()
    }

    /// Calls `each` for all items, and lets appends in between batches.
    fn for_each<T>(&self, items: impl IntoIterator<Item = T>, mut each: impl FnMut(&State, T)) {
        let mut state = self.state();
        for (count, item) in (1_usize..).zip(items) {
            each(&state, item);
            if count.is_multiple_of(ITEMS_PER_LOCK) {
                RwLockReadGuard::bump(&mut state);
            }
        }
    }

    /// Calls `each` for all these series, with their pair of a label. It must not use the table.
    fn for_each_pair(&self, slots: &RoaringBitmap, name: NameId, mut each: impl FnMut(Slot, Option<PairId>)) {
        let mut left = slots.iter();
        let mut some = Vec::with_capacity(SERIES_PER_PREFETCH);
        while left.len() > 0 {
            some.clear();
            some.extend(left.by_ref().take(SERIES_PER_PREFETCH));
            let State { rows, symbols, .. } = &*self.state();
            rows.prefetch(&some);
            some.iter().for_each(|slot| each(*slot, symbols.pair_of(rows.pairs(*slot), name)));
        }
    }
}

/// A series that is added to a table.
pub(crate) struct NewSeries<'a> {
    pub(crate) ordinal: u32,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) labels: &'a Labels,
    pub(crate) is_backfilled: bool,
}

impl SeriesTable {
    fn new(node_bytes: Arc<AtomicU64>) -> Self {
        let state = RwLock::new(State { node_bytes, ..State::default() });
        Self { state, baseline: Mutex::default(), selected: Mutex::new(BoundedCache::new(CACHE_BYTES_MAX)) }
    }

    /// The growth of the tenant's series in all shards since the first call, or since the last one with `restart`.
    pub(crate) fn growth(&self, restart: bool) -> SeriesLoad {
        let now = self.state.read().load;
        let mut baseline = self.baseline.lock();
        let base = baseline.filter(|_| !restart).unwrap_or(now);
        let base = SeriesLoad { series: base.series.min(now.series), bytes: base.bytes.min(now.bytes) };
        *baseline = Some(base);
        SeriesLoad { series: now.series - base.series, bytes: now.bytes - base.bytes }
    }

    /// The size that a new series adds. `is_new` says whether a label pair, or a name without a value, does not exist yet.
    pub(crate) fn cost_of<'a>(
        labels: &'a Labels,
        mut is_new: impl FnMut(&'a str, Option<&'a str>) -> bool,
    ) -> u64 {
        let of_pair = |(name, value)| symbols::cost_of_pair(name, value, &mut is_new);
        SERIES_BYTES + labels.iter().map(of_pair).sum::<u64>()
    }

    /// Whether a series has this label name, and this value if there is one.
    pub(crate) fn has_label(&self, name: &str, value: Option<&str>) -> bool {
        let symbols = &self.state.read().symbols;
        value.map_or_else(|| symbols.name(name).is_some(), |value| symbols.find(name, value).is_some())
    }

    pub(crate) fn reading(self: &Arc<Self>) -> Reading {
        Reading { table: Arc::clone(self), since_removal: Arc::clone(&self.state.read().readings) }
    }

    /// Adds series of a shard, and passes each to `added` with its slot and the pair of its metric name.
    pub(super) fn add<'a>(
        &self,
        shard: ShardId,
        series: impl Iterator<Item = NewSeries<'a>>,
        mut added: impl FnMut(NewSeries<'a>, Slot, Option<PairId>),
    ) {
        let state = &mut *self.state.write();
        state.reclaim();
        let mut pairs = Vec::new();
        for new in series {
            state.symbols.intern(new.labels, &mut pairs);
            let metric = state.symbols.pair_named(&pairs, METRIC_NAME);
            let key =
                SeriesKey::new(metric.map_or("", |pair| state.symbols.strings(pair).1), new.fingerprint);
            let slot = state.rows.insert(Row::new(key, shard, new.ordinal), &pairs);

            pairs.iter().for_each(|pair| state.symbols.add_series(*pair, slot));
            state.shards.entry(shard).or_default().insert(slot);
            state.all.insert(slot);
            if new.is_backfilled {
                state.backfilled.insert(slot);
            }
            if !state.backfilled.is_empty() {
                state.symbols.recount_host(&pairs, &state.backfilled);
            }
            added(new, slot, metric);
        }
        state.update_load();
    }

    /// Marks series as backfilled, or as live.
    pub(super) fn set_backfilled(&self, slots: &RoaringBitmap, is_backfilled: bool) {
        let state = &mut *self.state.write();
        if is_backfilled {
            state.backfilled |= slots;
        } else {
            state.backfilled -= slots;
        }
        state.recount_hosts(slots);
    }

    /// Removes series of a shard.
    pub(super) fn remove(&self, shard: ShardId, slots: &RoaringBitmap) {
        let mut left = slots.iter().peekable();
        while left.peek().is_some() {
            let mut some = RoaringBitmap::from_iter(left.by_ref().take(ITEMS_PER_LOCK));
            some.remove_run_compression();
            self.state.write().remove(shard, some);
        }
    }

    pub(crate) fn key(&self, slot: Slot) -> SeriesKey {
        self.state.read().rows.get(slot).key
    }

    pub(crate) fn labels(&self, slot: Slot) -> Labels {
        let state = self.state.read();
        state.symbols.labels(state.rows.pairs(slot), &mut String::with_capacity(256))
    }

    /// The name of the metric, which may be empty.
    pub(crate) fn metric(&self, slot: Slot) -> Arc<str> {
        let state = self.state.read();
        let pair = state.symbols.pair_named(state.rows.pairs(slot), METRIC_NAME);
        pair.map(|pair| Arc::clone(state.symbols.value(pair))).unwrap_or_default()
    }

    /// The ID of a pair, if it exists.
    pub(crate) fn find_pair(&self, name: &str, value: &str) -> Option<PairId> {
        self.state.read().symbols.find(name, value)
    }

    /// The number of distinct hosts among the live series.
    pub(crate) fn hosts(&self) -> u64 {
        self.state.read().symbols.hosts().len() as u64
    }

    /// The number of distinct hosts among the live series, or `None` if `host` is one of them.
    pub(crate) fn hosts_without(&self, host: &str) -> Option<u64> {
        let state = self.state.read();
        let hosts = state.symbols.hosts();
        (!hosts.contains_key(host)).then_some(hosts.len() as u64)
    }
}

impl State {
    fn update_load(&mut self) {
        let series = self.all.len();
        let load = SeriesLoad { series, bytes: series * SERIES_BYTES + self.symbols.bytes() };
        let before = std::mem::replace(&mut self.load, load);
        self.node_bytes.fetch_add(load.bytes.wrapping_sub(before.bytes), Ordering::Relaxed);
    }

    fn recount_hosts(&mut self, slots: &RoaringBitmap) {
        for slot in slots {
            self.symbols.recount_host(self.rows.pairs(slot), &self.backfilled);
        }
    }

    fn remove(&mut self, shard: ShardId, slots: RoaringBitmap) {
        let mut pairs = Vec::from_iter(slots.iter().flat_map(|slot| self.rows.pairs(slot)).copied());
        pairs.sort_unstable();
        pairs.dedup();
        let mut names = Vec::new();
        pairs.retain(|pair| self.symbols.remove_series(*pair, &slots, &mut names));

        self.all -= &slots;
        self.backfilled -= &slots;
        if !self.backfilled.is_empty() {
            self.recount_hosts(&slots);
        }
        let of_shard = self.shards.entry(shard).or_default();
        of_shard.remove(&slots);
        if of_shard.is_empty() {
            self.shards.remove(&shard);
        }

        let readings = Arc::downgrade(&std::mem::take(&mut self.readings));
        self.retired.push_back(Retired { readings, slots, pairs, names });
        self.reclaim();
        self.update_load();
    }

    /// Frees the retired numbers that no reading can have.
    fn reclaim(&mut self) {
        while let Some(retired) = self.retired.pop_front_if(|retired| retired.readings.strong_count() == 0) {
            self.rows.free(&retired.slots);
            self.symbols.free(retired.pairs, retired.names);
        }
    }
}
