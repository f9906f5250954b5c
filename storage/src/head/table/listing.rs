//! Lists and counts the label pairs of some series of a table.

use std::ops::Bound;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::ShardId;

use super::search::{Union, check_rows};
use super::symbols::PairId;
use super::{ITEMS_PER_LOCK, Reading, Slot, State};
use crate::error::{StorageError, check_cancelled};

/// Reading the row of one series takes about as long as testing the postings of this many values.
const VALUES_PER_ROW: u64 = if cfg!(test) { 1 } else { 2 };
/// Testing a posting takes as long again for each this many of its slots that are passed over.
const SLOTS_PER_VALUE: u64 = 8;

/// The strings of a listing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Listed<'a> {
    Names,
    ValuesOf(&'a str),
}

/// Distinct strings, each with one series that has it.
type Examples = Vec<(Arc<str>, Slot)>;

impl Reading {
    /// The strings that occur among these series. It may stop after more than `limit`.
    pub(crate) fn examples(
        &self,
        listed: Listed<'_>,
        among: &RoaringBitmap,
        limit: usize,
    ) -> Result<Examples, StorageError> {
        let by_postings = match listed {
            _ if among.is_empty() => Some(Vec::new()),
            Listed::Names => self.names_by_postings(among)?,
            Listed::ValuesOf(name) => self.values_by_postings(name, among, limit)?,
        };
        by_postings.map_or_else(|| self.examples_by_rows(listed, among), Ok)
    }

    /// Gives up once the rows would be faster, which happens if the series lack a label with many values.
    fn names_by_postings(&self, among: &RoaringBitmap) -> Result<Option<Examples>, StorageError> {
        let names = Vec::from_iter(self.state().symbols.names().map(|name| Arc::clone(&name.text)));
        let mut tries = (among.len() * VALUES_PER_ROW).min(ITEMS_PER_LOCK as u64);
        let mut examples = Examples::with_capacity(names.len());
        let state = self.state();
        for name in names {
            let values = state.symbols.name(&name).into_iter().flat_map(|name| name.values(Bound::Unbounded));
            for (_, pair) in values {
                check_cancelled()?;
                if let Some(slot) = state.example(pair, among) {
                    examples.push((name, slot));
                    break;
                }
                let Some(left) = tries.checked_sub(1) else { return Ok(None) };
                tries = left;
            }
        }
        Ok(Some(examples))
    }

    fn values_by_postings(
        &self,
        name: &str,
        among: &RoaringBitmap,
        limit: usize,
    ) -> Result<Option<Examples>, StorageError> {
        let values = self.state().symbols.name(name).map_or(0, |name| name.value_count() as u64);
        let slots_passed = self.state().all.len() / among.len().max(values);
        if among.len() * VALUES_PER_ROW < values * (1 + slots_passed / SLOTS_PER_VALUE) {
            return Ok(None);
        }

        let mut examples = Examples::new();
        for values in self.batches(name, "") {
            check_rows((examples.len() + values.len()) as u64)?;
            let state = self.state();
            for (value, pair) in values {
                check_cancelled()?;
                examples.extend(state.example(pair, among).map(|slot| (value, slot)));
            }
            if examples.len() > limit {
                break;
            }
        }
        Ok(Some(examples))
    }

    fn examples_by_rows(&self, listed: Listed<'_>, among: &RoaringBitmap) -> Result<Examples, StorageError> {
        check_rows(among.len())?;
        let mut examples = Examples::new();
        let mut seen = foldhash::HashSet::default();
        match listed {
            Listed::Names => self.for_each(among, |State { rows, symbols, .. }, slot| {
                let new = rows.pairs(slot).iter().filter(|pair| seen.insert(symbols.name_id(**pair)));
                examples.extend(new.map(|pair| (Arc::clone(&symbols.name_of(*pair).text), slot)));
            }),
            Listed::ValuesOf(name) => {
                let Some(name) = self.state().symbols.name(name).map(|name| name.id) else {
                    return Ok(examples);
                };
                let mut pairs = Vec::new();
                self.for_each_pair(among, name, |slot, pair| {
                    pairs.extend(pair.filter(|pair| seen.insert(*pair)).map(|pair| (pair, slot)));
                });
                self.for_each(pairs, |state, (pair, slot)| {
                    examples.push((Arc::clone(state.symbols.value(pair)), slot))
                });
            }
        }
        Ok(examples)
    }

    /// Those of these series that have any of the strings.
    pub(crate) fn with_any(
        &self,
        listed: Listed<'_>,
        strings: &[Arc<str>],
        among: &RoaringBitmap,
    ) -> Result<RoaringBitmap, StorageError> {
        let Listed::ValuesOf(name) = listed else { return Ok(among.clone()) };
        check_rows(strings.len() as u64)?;
        let mut union = Union::default();
        self.for_each(strings, |state, value| {
            state.symbols.find(name, value).inspect(|pair| union.add(state.symbols.posting(*pair)));
        });
        Ok(union.finish() & among)
    }

    /// Calls `each` with every pair of these series and its number of them. It must not use the table.
    pub(crate) fn count_pairs(&self, among: &RoaringBitmap, mut each: impl FnMut(&str, &str, u64)) {
        let names = Vec::from_iter(self.state().symbols.names().map(|name| Arc::clone(&name.text)));
        let is_everything = self.state().all.len() == among.len();
        for name in names {
            for values in self.batches(&name, "") {
                self.for_each(values, |state, (value, pair)| {
                    let posting = state.symbols.posting(pair);
                    let count = if is_everything { posting.len() } else { posting.count_in(among) };
                    if count > 0 {
                        each(&name, &value, count);
                    }
                });
            }
        }
    }

    /// Calls `each` for every pair of these series of one shard, with the ordinals of those that have it. It must not use
    /// the table.
    pub(crate) fn each_pair_of(
        &self,
        slots: impl Iterator<Item = Slot>,
        mut each: impl FnMut(&Arc<str>, &Arc<str>, RoaringBitmap),
    ) {
        let mut pairs: Vec<(PairId, u32)> = Vec::new();
        self.for_each(slots, |state, slot| {
            pairs.extend(state.rows.pairs(slot).iter().map(|pair| (*pair, state.rows.get(slot).ordinal)));
        });
        pairs.sort_unstable();

        self.for_each(pairs.chunk_by(|a, b| a.0 == b.0), |state, same| {
            let (pair, _) = same[0];
            each(
                &state.symbols.name_of(pair).text,
                state.symbols.value(pair),
                same.iter().map(|(_, ordinal)| *ordinal).collect(),
            );
        });
    }

    /// The shard and ordinal of each of these series.
    pub(crate) fn places(&self, slots: impl Iterator<Item = Slot>) -> Vec<(ShardId, u32)> {
        let mut places = Vec::with_capacity(slots.size_hint().0);
        self.for_each(slots, |state, slot| {
            places.push((state.rows.get(slot).shard, state.rows.get(slot).ordinal))
        });
        places
    }
}

impl State {
    /// One of these series that has a pair.
    fn example(&self, pair: PairId, among: &RoaringBitmap) -> Option<Slot> {
        let posting = self.symbols.posting(pair);
        let first = posting.first()?;
        if among.contains(first) {
            return Some(first);
        }
        if !posting.touches(among) {
            return None;
        }

        if posting.len() <= among.len() {
            posting.iter().find(|slot| among.contains(*slot))
        } else {
            among.iter().find(|slot| posting.contains(*slot))
        }
    }
}
