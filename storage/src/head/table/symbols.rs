//! The label pairs of a series table. Each is stored once, has an ID and a posting list, and exists for as long as a
//! series has it.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Bound;
use std::sync::{Arc, LazyLock};

use hashbrown::HashTable;
use roaring::RoaringBitmap;
use saturn_model::Labels;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::head::postings::Posting;

/// The number of recent value changes that are tracked per label. A cached result is updated for them under
/// one lock acquisition.
const CHANGES_MAX: usize = if cfg!(test) { 8 } else { 1024 };

/// The label that identifies the source of a series: `host:port`.
pub(crate) const INSTANCE: &str = "instance";

/// The host of an `instance`.
pub(crate) fn host_of(instance: &str) -> &str {
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    match instance.rsplit_once(':') {
        Some((host, port)) if is_port(port) && (!host.contains(':') || host.ends_with(']')) => host,
        _ => instance,
    }
}

/// The memory of a pair besides its text: its entry, the counts of its value, and its share of the tree and of the hash table.
const PAIR_BYTES: usize = size_of::<Pair>() + 72;
/// The same for a name, with the first node of its tree and its first changes.
const NAME_BYTES: usize = size_of::<Name>() + 400;
/// The memory of a pair in the row of a series, and of the series in the pair's posting.
const USE_BYTES: usize = 6;
/// Each series counts the text of a pair beyond this length, although it is stored once, because the WAL, the rows on disk and
/// queries all repeat it.
const SHARED_BYTES_MAX: usize = 128;

/// The bytes that each series with a pair counts.
fn use_bytes(name: &str, value: &str) -> u64 {
    (USE_BYTES + (name.len() + value.len()).saturating_sub(SHARED_BYTES_MAX)) as u64
}

/// The bytes that a pair counts once. The hosts repeat the values of [`INSTANCE`].
fn pair_bytes(name: &str, value: &str) -> u64 {
    (PAIR_BYTES + value.len().min(SHARED_BYTES_MAX) + if name == INSTANCE { value.len() } else { 0 }) as u64
}

fn name_bytes(name: &str) -> u64 {
    (NAME_BYTES + name.len()) as u64
}

/// The bytes that a pair adds for a new series. `is_new` says whether a pair, or a name without a value, does not exist yet.
pub(super) fn cost_of_pair<'a>(
    name: &'a str,
    value: &'a str,
    mut is_new: impl FnMut(&'a str, Option<&'a str>) -> bool,
) -> u64 {
    let mut bytes = use_bytes(name, value);
    if is_new(name, Some(value)) {
        bytes += pair_bytes(name, value) + if is_new(name, None) { name_bytes(name) } else { 0 };
    }
    bytes
}

/// The ID of a label pair.
pub(crate) type PairId = u32;
/// The ID of a label name.
pub(super) type NameId = u32;

#[derive(Debug, Default)]
pub(super) struct Symbols {
    pairs: Vec<Pair>,
    /// Finds a pair by [`hash_of`], which is faster than searching the sorted values of its name.
    by_hash: HashTable<PairId>,
    free_pairs: Vec<PairId>,
    names: Vec<Name>,
    free_names: Vec<NameId>,
    by_name: BTreeMap<Arc<str>, NameId>,
    /// How many values of [`INSTANCE`] each host has, without the backfilled ones.
    hosts: HashMap<Box<str>, u32>,
    /// The values of [`INSTANCE`] whose series are all backfilled.
    backfilled_instances: HashSet<PairId>,
    /// Grows with every change of any name's values.
    version: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
struct Pair {
    name: NameId,
    value: Arc<str>,
    /// The slots of the series that have this pair.
    posting: Posting,
}

/// A label name with its values.
#[derive(Debug)]
pub(super) struct Name {
    pub(super) id: NameId,
    pub(super) text: Arc<str>,
    values: BTreeMap<Arc<str>, PairId>,
    /// Changes with the values.
    pub(super) version: u64,
    /// The most recently added or removed pairs, each with the version that the change produced.
    changes: VecDeque<(u64, PairId)>,
    /// `changes` contains all changes after this version.
    changes_since: u64,
}

impl Name {
    pub(super) fn value_count(&self) -> usize {
        self.values.len()
    }

    /// The values from a bound on, ascending.
    pub(super) fn values(&self, from: Bound<&str>) -> impl Iterator<Item = (&Arc<str>, PairId)> + use<'_> {
        self.values.range::<str, _>((from, Bound::Unbounded)).map(|(value, pair)| (value, *pair))
    }

    fn change(&mut self, version: u64, pair: PairId) {
        self.version = version;
        self.changes.push_back((version, pair));
        if self.changes.len() > CHANGES_MAX {
            self.changes_since = self.changes.pop_front().map_or(version, |(version, _)| version);
        }
    }

    /// The pairs that were added or removed after `version`, or `None` if there were too many to track.
    pub(super) fn changed_after(&self, version: u64) -> Option<impl Iterator<Item = PairId>> {
        let at = self.changes.partition_point(|(changed, _)| *changed <= version);
        (version >= self.changes_since).then(|| self.changes.range(at..).map(|(_, pair)| *pair))
    }
}

impl Symbols {
    /// Replaces `pairs`, which are those of the previous series, with those of `labels`. The caller must
    /// [add the series](Symbols::add_series) to each.
    pub(super) fn intern(&mut self, labels: &Labels, pairs: &mut Vec<PairId>) {
        let mut count = 0;
        for (name, value) in labels.iter() {
            // Neighbours share most labels, and comparing is faster than hashing.
            if pairs.get(count).is_none_or(|previous| self.strings(*previous) != (name, value)) {
                pairs.resize(pairs.len().max(count + 1), 0);
                pairs[count] = self.find(name, value).unwrap_or_else(|| self.add(name, value));
            }
            count += 1;
        }
        pairs.truncate(count);
    }

    pub(super) fn find(&self, name: &str, value: &str) -> Option<PairId> {
        self.by_hash.find(hash_of(name, value), |pair| self.strings(*pair) == (name, value)).copied()
    }

    pub(super) fn name(&self, name: &str) -> Option<&Name> {
        self.by_name.get(name).map(|id| &self.names[*id as usize])
    }

    /// All names, ascending.
    pub(super) fn names(&self) -> impl Iterator<Item = &Name> {
        self.by_name.values().map(|id| &self.names[*id as usize])
    }

    pub(super) fn name_of(&self, pair: PairId) -> &Name {
        &self.names[self.name_id(pair) as usize]
    }

    pub(super) fn name_id(&self, pair: PairId) -> NameId {
        self.pairs[pair as usize].name
    }

    pub(super) fn value(&self, pair: PairId) -> &Arc<str> {
        &self.pairs[pair as usize].value
    }

    pub(super) fn strings(&self, pair: PairId) -> (&str, &str) {
        (&self.name_of(pair).text, self.value(pair))
    }

    pub(super) fn posting(&self, pair: PairId) -> &Posting {
        &self.pairs[pair as usize].posting
    }

    pub(super) fn add_series(&mut self, pair: PairId, slot: u32) {
        let (name, value) = self.strings(pair);
        self.bytes += use_bytes(name, value);
        self.pairs[pair as usize].posting.insert(slot);
    }

    /// The one of a series' pairs that has this name.
    pub(super) fn pair_named(&self, pairs: &[PairId], name: &str) -> Option<PairId> {
        pairs.iter().copied().find(|pair| *self.name_of(*pair).text == *name)
    }

    /// The one of a series' pairs whose name has this ID.
    pub(super) fn pair_of(&self, pairs: &[PairId], name: NameId) -> Option<PairId> {
        pairs.iter().copied().find(|pair| self.name_id(*pair) == name)
    }

    /// Loads the values of pairs into the CPU's cache.
    pub(super) fn prefetch(&self, pairs: impl Iterator<Item = PairId>) {
        let bytes = pairs.filter_map(|pair| self.value(pair).bytes().next());
        std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
    }

    /// The label set of these pairs. `buffer` is overwritten.
    pub(super) fn labels(&self, pairs: &[PairId], buffer: &mut String) -> Labels {
        Labels::from_sorted_pairs(pairs.iter().map(|pair| self.strings(*pair)), buffer)
    }

    pub(super) fn hosts(&self) -> &HashMap<Box<str>, u32> {
        &self.hosts
    }

    /// Counts the host of a series only if its instance has a series outside of `backfilled`. The series has these pairs.
    pub(super) fn recount_host(&mut self, pairs: &[PairId], backfilled: &RoaringBitmap) {
        let Some(id) = self.pair_named(pairs, INSTANCE) else { return };
        let Pair { value, posting, .. } = &self.pairs[id as usize];
        if posting.is_empty() {
            return;
        }

        if posting.count_in(backfilled) == posting.len() {
            if self.backfilled_instances.insert(id) {
                remove_instance(&mut self.hosts, value);
            }
        } else if self.backfilled_instances.remove(&id) {
            *self.hosts.entry(host_of(value).into()).or_default() += 1;
        }
    }

    fn name_or_insert(&mut self, name: &str) -> NameId {
        if let Some(id) = self.by_name.get(name) {
            return *id;
        }
        self.bytes += name_bytes(name);
        let text: Arc<str> = name.into();
        let new = Name {
            id: 0,
            text: Arc::clone(&text),
            values: BTreeMap::new(),
            version: self.version,
            changes: VecDeque::new(),
            changes_since: self.version,
        };
        let id = insert_reusing(&mut self.names, &mut self.free_names, new);
        self.names[id as usize].id = id;
        self.by_name.insert(text, id);
        id
    }

    fn add(&mut self, name: &str, value: &str) -> PairId {
        self.version += 1;
        let name = self.name_or_insert(name);
        let value = Arc::<str>::from(value);
        let pair = Pair { name, value: Arc::clone(&value), posting: Posting::Empty };
        let id = insert_reusing(&mut self.pairs, &mut self.free_pairs, pair);
        self.register(id);

        let name = &mut self.names[name as usize];
        name.change(self.version, id);
        name.values.insert(value, id);
        id
    }

    /// Enters a pair into the hash table, the size and the hosts.
    fn register(&mut self, id: PairId) {
        let Self { pairs, names, by_hash, hosts, bytes, .. } = self;
        let strings =
            |id: PairId| (&*names[pairs[id as usize].name as usize].text, &*pairs[id as usize].value);
        let hash = |id: &PairId| hash_of(strings(*id).0, strings(*id).1);
        by_hash.insert_unique(hash(&id), id, hash);

        let (name, value) = strings(id);
        *bytes += pair_bytes(name, value) + pairs[id as usize].posting.len() * use_bytes(name, value);
        if name == INSTANCE {
            *hosts.entry(host_of(value).into()).or_default() += 1;
        }
    }

    /// Removes slots from the posting of a pair. Returns whether the pair has ended. If its name has too, that is added
    /// to `names`. Both keep their strings until they are [freed](Symbols::free).
    pub(super) fn remove_series(
        &mut self,
        id: PairId,
        slots: &RoaringBitmap,
        names: &mut Vec<NameId>,
    ) -> bool {
        let pair = &mut self.pairs[id as usize];
        let name = &mut self.names[pair.name as usize];
        let before = pair.posting.len();
        pair.posting.remove(slots);
        self.bytes -= (before - pair.posting.len()) * use_bytes(&name.text, &pair.value);
        if !pair.posting.is_empty() {
            return false;
        }

        self.version += 1;
        self.bytes -= pair_bytes(&name.text, &pair.value);
        name.change(self.version, id);
        name.values.remove(&pair.value);
        if let Ok(entry) = self.by_hash.find_entry(hash_of(&name.text, &pair.value), |known| *known == id) {
            entry.remove();
        }
        if &*name.text == INSTANCE && !self.backfilled_instances.remove(&id) {
            remove_instance(&mut self.hosts, &pair.value);
        }
        if name.values.is_empty() {
            self.bytes -= name_bytes(&name.text);
            self.by_name.remove(&name.text);
            names.push(name.id);
        }
        true
    }

    /// Lets the IDs of ended pairs and names be used again.
    pub(super) fn free(&mut self, pairs: Vec<PairId>, names: Vec<NameId>) {
        pairs.iter().for_each(|pair| self.pairs[*pair as usize] = Pair::default());
        self.free_pairs.extend(pairs);
        for id in &names {
            let name = &mut self.names[*id as usize];
            (name.text, name.changes) = Default::default();
        }
        self.free_names.extend(names);
    }

    /// Installs some values of a label from a checkpoint, in any order. [`Symbols::finish_loading`] must follow.
    pub(super) fn load(&mut self, name: &str, values: Vec<(Arc<str>, PairId, Posting)>) {
        let name = self.name_or_insert(name);
        for (value, id, posting) in values {
            self.pairs.resize_with(self.pairs.len().max(id as usize + 1), Pair::default);
            self.pairs[id as usize] = Pair { name, value, posting };
        }
    }

    /// Removes the `vacant` slots from the loaded postings, and indexes the pairs that still have series.
    pub(super) fn finish_loading(&mut self, vacant: &RoaringBitmap) {
        let mut values = vec![Vec::new(); self.names.len()];
        self.by_hash = HashTable::with_capacity(self.pairs.len());
        for id in (0..).take(self.pairs.len()) {
            let pair = &mut self.pairs[id as usize];
            pair.posting.remove(vacant);
            if pair.posting.is_empty() {
                self.free(vec![id], Vec::new());
            } else {
                values[pair.name as usize].push((Arc::clone(&pair.value), id));
                self.register(id);
            }
        }

        for (name, values) in self.names.iter_mut().zip(values) {
            name.values = BTreeMap::from_iter(values);
            if name.values.is_empty() {
                self.bytes -= name_bytes(&name.text);
                self.by_name.remove(&name.text);
                self.free_names.push(name.id);
            }
        }
    }

    /// Approximate memory use in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

fn remove_instance(hosts: &mut HashMap<Box<str>, u32>, instance: &str) {
    let Some(instances) = hosts.get_mut(host_of(instance)) else { return };
    *instances -= 1;
    if *instances == 0 {
        hosts.remove(host_of(instance));
    }
}

/// Hashes a label pair. The seed is secret, so that clients cannot choose labels that collide.
fn hash_of(name: &str, value: &str) -> u64 {
    static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));
    xxh3_64_with_seed(value.as_bytes(), xxh3_64_with_seed(name.as_bytes(), *SEED))
}

/// Stores `new` in a free entry, or appends it. Returns its index.
fn insert_reusing<T>(all: &mut Vec<T>, free: &mut Vec<u32>, new: T) -> u32 {
    if let Some(at) = free.pop() {
        all[at as usize] = new;
        return at;
    }
    all.push(new);
    u32::try_from(all.len() - 1).expect("fewer than 2^32 label pairs fit in memory")
}
