//! The index of one tenant's in-memory series in one shard: evaluates matchers to ordinals, and lists labels.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{MatchOp, Matcher, TenantId};

use super::postings::{PairHasher, Posting};
use super::records::Records;
use super::symbols::{PairId, Strings, Symbols};

/// Up to this many candidate series are checked individually, instead of reading the postings of all matching
/// values.
const CANDIDATES_MAX: u64 = 512;
/// Checking one series takes about as long as reading this many postings.
const POSTINGS_PER_RECORD: u64 = 2;

/// One tenant's postings in one shard.
#[derive(Debug)]
pub(crate) struct TenantIndex {
    pub(crate) tenant: TenantId,
    pub(crate) symbols: Arc<Symbols>,
    all: RoaringBitmap,
    postings: HashMap<PairId, Posting, BuildHasherDefault<PairHasher>>,
}

impl TenantIndex {
    pub(super) fn new(tenant: TenantId, symbols: Arc<Symbols>) -> Self {
        Self { tenant, symbols, all: RoaringBitmap::new(), postings: HashMap::default() }
    }

    /// Adds a series whose ordinal is above all others.
    pub(super) fn add(&mut self, ordinal: u32, pairs: &[PairId]) {
        self.all.insert(ordinal);
        for pair in pairs {
            self.postings
                .entry(*pair)
                .and_modify(|posting| posting.push(ordinal))
                .or_insert_with(|| Posting::of(ordinal));
        }
    }

    /// See [`Index::count_references`](super::Index::count_references).
    pub(super) fn count_references(&self) -> Option<()> {
        self.symbols.add_references(self.postings.iter().map(|(pair, posting)| (*pair, posting.len())))
    }

    /// Removes series. `pairs` lists each of their pairs once per series.
    pub(super) fn remove(&mut self, removed: &RoaringBitmap, mut pairs: Vec<PairId>) {
        self.all -= removed;
        self.symbols.release(&pairs);
        pairs.sort_unstable();
        pairs.dedup();
        for pair in pairs {
            let left = self.postings.remove(&pair).and_then(|posting| posting.without(removed));
            if let Some(left) = left {
                self.postings.insert(pair, left);
            }
        }
        if self.postings.len() < self.postings.capacity() / 4 {
            self.postings.shrink_to_fit();
        }
    }

    /// Minimizes the memory use of the postings.
    pub(super) fn optimize(&mut self) {
        self.all.optimize();
        for posting in self.postings.values_mut() {
            posting.optimize();
        }
    }

    /// The tenant's series.
    pub(crate) fn all(&self) -> &RoaringBitmap {
        &self.all
    }

    /// The series that satisfy all of these matchers, each of which must be [literal](is_literal).
    pub(super) fn matching_literals(&self, matchers: &[&Matcher]) -> RoaringBitmap {
        let posting =
            |matcher: &Matcher, value: &str| self.postings.get(&self.symbols.find(matcher.name(), value)?);
        let mut required: Vec<Vec<&Posting>> = Vec::new();
        for matcher in matchers {
            let Some(values) = matcher.literal_values() else { continue };
            let postings: Vec<&Posting> = values.iter().filter_map(|value| posting(matcher, value)).collect();
            if postings.is_empty() {
                return RoaringBitmap::new();
            }
            required.push(postings);
        }
        // Start with the fewest series, so that large postings are never copied.
        required.sort_by_key(|postings| postings.iter().map(|posting| posting.len()).sum::<u64>());
        let mut found = None;
        for postings in required {
            let mut with_value = RoaringBitmap::new();
            postings.iter().for_each(|posting| posting.add_within(found.as_ref(), &mut with_value));
            found = Some(with_value);
        }
        let mut found = found.unwrap_or_else(|| self.all.clone());
        let excluded = matchers.iter().filter(|matcher| matcher.literal_values().is_none());
        excluded
            .filter_map(|matcher| posting(matcher, matcher.value()))
            .for_each(|posting| posting.remove_from(&mut found));
        found
    }

    /// Keeps the series in `found` that are still in the index and have one of the `selected` pairs, or none
    /// of them if `wanted` is false.
    pub(super) fn retain_selected(
        &self,
        found: &mut RoaringBitmap,
        selected: &RoaringBitmap,
        wanted: bool,
        records: &Records,
    ) {
        let postings = selected.len().min(self.postings.len() as u64);
        if found.len() <= CANDIDATES_MAX.min(postings / POSTINGS_PER_RECORD) {
            let mut cursor = records.cursor();
            let satisfies = |ordinal: &u32| {
                let record = cursor.find(*ordinal);
                record
                    .is_some_and(|record| record.pairs.iter().any(|pair| selected.contains(*pair)) == wanted)
            };
            *found = found.iter().filter(satisfies).collect();
        } else if wanted {
            let mut with_value = RoaringBitmap::new();
            self.each_posting(selected, |posting| posting.add_within(Some(found), &mut with_value));
            *found = with_value;
        } else {
            *found &= &self.all;
            self.each_posting(selected, |posting| posting.remove_from(found));
        }
    }

    /// Calls `each` with the postings of these pairs.
    fn each_posting(&self, selected: &RoaringBitmap, mut each: impl FnMut(&Posting)) {
        if selected.len() <= self.postings.len() as u64 {
            selected.iter().filter_map(|pair| self.postings.get(&pair)).for_each(&mut each);
        } else {
            let postings = self.postings.iter().filter(|(pair, _)| selected.contains(**pair));
            postings.for_each(|(_, posting)| each(posting));
        }
    }

    /// Adds the label names of these series.
    pub(super) fn names_of(&self, series: &RoaringBitmap, records: &Records, names: &mut Strings) {
        let series = series & &self.all;
        if series.len() > CANDIDATES_MAX && self.names_by_postings(&series, names).is_some() {
            return;
        }
        let (mut cursor, mut pairs) = (records.cursor(), Vec::new());
        for ordinal in series {
            let record = cursor.find(ordinal).expect("a series with postings has its record");
            pairs.extend_from_slice(&record.pairs);
        }
        self.symbols.add_names(&pairs, names);
    }

    /// Adds the label names of these series without visiting them. Gives up and returns `None` once that is no
    /// faster, which happens if they lack a label with many values.
    fn names_by_postings(&self, series: &RoaringBitmap, names: &mut Strings) -> Option<()> {
        let occurs = |pair| self.postings.get(&pair).is_some_and(|posting| posting.touches(series));
        let mut tries = series.len();
        for name in self.symbols.names() {
            if !names.contains(&*name) && self.symbols.has_pair(&name, &mut tries, occurs)? {
                names.insert((*name).into());
            }
        }
        Some(())
    }

    /// Moves the label values that occur on any of `series` from `open` to `found`.
    pub(crate) fn move_values(
        &self,
        series: &RoaringBitmap,
        open: &mut Vec<(Arc<str>, PairId)>,
        found: &mut Strings,
    ) {
        let everything = self.all.is_subset(series);
        self.symbols.retain_values(
            open,
            |pair| {
                let posting = self.postings.get(&pair);
                !posting.is_some_and(|posting| everything || posting.touches(series))
            },
            found,
        );
    }

    /// The number of series with this label pair.
    pub(crate) fn count(&self, name: &str, value: &str) -> u64 {
        let posting = self.symbols.find(name, value).and_then(|pair| self.postings.get(&pair));
        posting.map_or(0, Posting::len)
    }

    /// The number of `series` that have a label.
    pub(crate) fn count_in(&self, name: &str, value: &str, series: &RoaringBitmap) -> u64 {
        if series.is_empty() {
            return 0;
        }
        let posting = self.symbols.find(name, value).and_then(|pair| self.postings.get(&pair));
        posting.map_or(0, |posting| posting.count_in(series))
    }

    /// Calls `each` with every pair and its series count, counting only `series` if given.
    pub(crate) fn counts(&self, series: Option<&RoaringBitmap>, mut each: impl FnMut(&str, &str, u64)) {
        let pairs: Vec<PairId> = self.postings.keys().copied().collect();
        self.symbols.for_each(&pairs, |pair, name, value| {
            let posting = &self.postings[&pair];
            let count = series.map_or_else(|| posting.len(), |series| posting.count_in(series));
            if count > 0 {
                each(name, value, count);
            }
        });
    }

    /// Calls `each` for every label pair that occurs on any of `series`, with the series that have it.
    pub(super) fn each_pair_of(
        &self,
        series: &RoaringBitmap,
        records: &Records,
        mut each: impl FnMut(&str, &str, RoaringBitmap),
    ) {
        let mut pairs: Vec<(PairId, u32)> = Vec::new();
        let mut cursor = records.cursor();
        for ordinal in series & &self.all {
            let record = cursor.find(ordinal).expect("a series with postings has its record");
            pairs.extend(record.pairs.iter().map(|pair| (*pair, ordinal)));
        }
        pairs.sort_unstable();
        for some in pairs.chunk_by(|a, b| a.0 == b.0) {
            let ordinals = some.iter().map(|(_, ordinal)| *ordinal).collect();
            self.symbols.with_strings(some[0].0, |name, value| each(name, value, ordinals));
        }
    }

    /// Approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let slot = size_of::<(PairId, Posting)>() + 1;
        let heap: usize = self.postings.values().map(Posting::heap_bytes).sum();
        self.postings.capacity() * 8 / 7 * slot + heap + self.all.serialized_size()
    }
}

/// Whether a matcher lists the values that it requires or excludes.
pub(super) fn is_literal(matcher: &Matcher) -> bool {
    matcher.op() == MatchOp::NotEqual && matcher.matches_empty()
        || matcher.literal_values().is_some() && !matcher.matches_empty()
}
