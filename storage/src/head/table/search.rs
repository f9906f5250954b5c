//! Evaluates matchers to slots.

use std::ops::Bound;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{MatchOp, Matcher, ShardId};

use super::symbols::{NameId, PairId};
use super::{ITEMS_PER_LOCK, MatcherKey, Reading, SelectedPairs, SeriesByShard, Slot, State};
use crate::error::{StorageError, check_cancelled, check_may_block};
use crate::head::postings::Posting;

/// Checking the row of one series takes about as long as reading this many slots of postings.
const SLOTS_PER_ROW: u64 = 16;
/// Uniting a slot of a [short](SORTED_POSTING_MAX) posting takes this many times longer than reading it.
const SORTING_COST: u64 = 8;
/// With this many times more values than candidates, a regular expression is run only on the candidates' values.
const VALUES_PER_CANDIDATE: u64 = 16;
/// Shorter postings are united by sorting their slots.
const SORTED_POSTING_MAX: u64 = 256;
/// An inline attempt gives up rather than visit more rows.
const INLINE_ROWS_MAX: u64 = 20_000;

/// Values of one label, with the IDs of their pairs.
type Values = Vec<(Arc<str>, PairId)>;

impl Reading {
    /// The series of these ascending shards that satisfy all matchers, among those that exist throughout the call.
    pub(crate) fn search(
        &self,
        shards: &[ShardId],
        matchers: &[Matcher],
    ) -> Result<RoaringBitmap, StorageError> {
        // The candidates are chosen first, so that the pairs of each exist when a matcher looks for them.
        let mut open = Vec::from_iter(matchers);
        let mut found = self.state().candidates(shards, &mut open);

        // A label with few values has few postings to read. Matchers that accept series without the label can only
        // remove series, and come last.
        if open.len() > 1 && !found.is_empty() {
            let state = self.state();
            let values =
                |matcher: &Matcher| state.symbols.name(matcher.name()).map(|name| name.value_count());
            open.sort_by_key(|matcher| (!is_literal(matcher), matcher.matches_empty(), values(matcher)));
        }
        for matcher in open {
            if found.is_empty() {
                break;
            }
            let wanted = !matcher.matches_empty();
            let name = self.state().symbols.name(matcher.name()).map(|name| name.id);
            match name {
                Some(name) => {
                    let pairs = self.selected(matcher, name, &found)?;
                    self.retain(&mut found, name, &pairs, wanted)?;
                }
                None if wanted => found.clear(),
                None => {}
            }
        }

        let state = self.state();
        // A series that has been removed meanwhile is no longer in the postings that exclude it.
        if !Arc::ptr_eq(&self.since_removal, &state.readings) {
            found &= &state.all;
        }
        if shards.len() > 1 {
            let others = state.shards.iter().filter(|(shard, _)| shards.binary_search(shard).is_err());
            others.for_each(|(_, slots)| slots.retain_in(&mut found, false));
        }
        Ok(found)
    }

    /// The shards and ordinals of these series.
    pub(crate) fn locate(&self, slots: &RoaringBitmap) -> Result<SeriesByShard, StorageError> {
        check_rows(slots.len())?;
        let mut located = SeriesByShard::new();
        let mut left = slots.iter();
        let mut some = Vec::with_capacity(left.len().min(ITEMS_PER_LOCK));
        while left.len() > 0 {
            let state = self.state();
            let rows = left.by_ref().take(ITEMS_PER_LOCK).map(|slot| state.rows.get(slot));
            some.extend(rows.map(|row| (row.shard, row.ordinal)));
            drop(state);

            some.sort_unstable_by_key(|(shard, ordinal)| u64::from(shard.0) << 32 | u64::from(*ordinal));
            for same in some.chunk_by(|a, b| a.0 == b.0) {
                let ordinals = located.entry(same[0].0).or_default();
                ordinals.extend(same.iter().map(|(_, ordinal)| *ordinal));
            }
            some.clear();
        }
        Ok(located)
    }

    /// Keeps the series that have one of the `pairs` of a label, or none of them if `wanted` is false.
    fn retain(
        &self,
        found: &mut RoaringBitmap,
        name: NameId,
        pairs: &RoaringBitmap,
        wanted: bool,
    ) -> Result<(), StorageError> {
        let rows_cost = found.len() * SLOTS_PER_ROW;
        let mut postings_cost = pairs.len() * SLOTS_PER_ROW;
        check_rows(found.len().min(pairs.len()))?;
        if postings_cost < rows_cost {
            self.for_each(pairs, |state, pair| {
                let slots = state.symbols.posting(pair).len();
                postings_cost += if slots <= SORTED_POSTING_MAX { slots * SORTING_COST } else { slots };
            });
        }

        if let Some(only) = pairs.min().filter(|_| pairs.len() == 1) {
            self.state().symbols.posting(only).retain_in(found, wanted);
        } else if postings_cost < rows_cost {
            let mut union = Union::default();
            self.for_each(pairs, |state, pair| union.add(state.symbols.posting(pair)));
            if wanted { *found &= union.finish() } else { *found -= union.finish() }
        } else {
            check_rows(found.len())?;
            let mut kept = Vec::new();
            self.for_each_pair(found, name, |slot, own| {
                if own.is_some_and(|pair| pairs.contains(pair)) == wanted {
                    kept.push(slot);
                }
            });
            *found = from_ascending(kept);
        }
        Ok(())
    }

    /// The pairs of the matcher's label whose values satisfy it. For a matcher that accepts series without the label,
    /// those that do not. It is exact for the pairs of the `candidates`.
    fn selected(
        &self,
        matcher: &Matcher,
        name: NameId,
        candidates: &RoaringBitmap,
    ) -> Result<Arc<RoaringBitmap>, StorageError> {
        if is_literal(matcher) {
            return Ok(Arc::new(self.state().literal_pairs(matcher).collect()));
        }

        let key = MatcherKey(matcher.name().into(), matcher.op(), matcher.value().into());
        let known = self.table.selected.lock().get(&key).cloned();
        let state = self.state();
        let Some(label) = state.symbols.name(matcher.name()) else { return Ok(Arc::default()) };
        let version = label.version;
        if let Some(known) = known.as_ref().filter(|known| known.version == version) {
            return Ok(Arc::clone(&known.pairs));
        }
        let has_few_candidates = candidates.len() * VALUES_PER_CANDIDATE < label.value_count() as u64;
        let outdated = known.and_then(|known| state.split_changes(matcher.name(), &known));
        drop(state);

        let mut pairs = RoaringBitmap::new();
        if let Some((unchanged, added)) = outdated {
            pairs = unchanged;
            add_selected(matcher, &added, &mut pairs)?;
        } else if has_few_candidates {
            add_selected(matcher, &self.values_of(candidates, name)?, &mut pairs)?;
            return Ok(Arc::new(pairs));
        } else {
            for values in self.batches(matcher.name(), matcher.prefix().unwrap_or_default()) {
                add_selected(matcher, &values, &mut pairs)?;
            }
        }

        let pairs = Arc::new(pairs);
        let bytes = pairs.serialized_size() + key.0.len() + key.2.len() + 128;
        // If values were added or removed meanwhile, this result has an old version and is updated when used.
        self.table.selected.lock().insert(key, SelectedPairs { version, pairs: Arc::clone(&pairs) }, bytes);
        Ok(pairs)
    }

    /// The distinct values of a label among these series.
    fn values_of(&self, slots: &RoaringBitmap, name: NameId) -> Result<Values, StorageError> {
        check_rows(slots.len())?;
        let mut pairs = foldhash::HashSet::default();
        self.for_each_pair(slots, name, |_, pair| pairs.extend(pair));
        let mut values = Values::with_capacity(pairs.len());
        self.for_each(pairs, |state, pair| values.push((Arc::clone(state.symbols.value(pair)), pair)));
        Ok(values)
    }

    /// The values of label `name` that begin with `prefix`, ascending, in one batch per lock acquisition.
    pub(super) fn batches(&self, name: &str, prefix: &str) -> impl Iterator<Item = Values> {
        let batch = move |from: Bound<&str>| -> Option<Values> {
            let state = self.state();
            let values = state.symbols.name(name)?.values(from).take(ITEMS_PER_LOCK);
            let values = values.take_while(|(value, _)| value.starts_with(prefix));
            Some(values.map(|(value, pair)| (Arc::clone(value), pair)).collect())
        };
        std::iter::successors(batch(Bound::Included(prefix)), move |before| {
            batch(Bound::Excluded(&before.get(ITEMS_PER_LOCK - 1)?.0))
        })
    }
}

impl State {
    /// The series of the matcher that lists the values with the fewest series, which is taken out of `matchers`. Large
    /// postings are so never copied. Only a single shard is considered here.
    fn candidates(&self, shards: &[ShardId], matchers: &mut Vec<&Matcher>) -> RoaringBitmap {
        let postings = |matcher| self.literal_pairs(matcher).map(|pair| self.symbols.posting(pair));
        let required = matchers
            .iter()
            .enumerate()
            .filter(|(_, matcher)| !matcher.matches_empty() && is_literal(matcher));
        let smallest =
            required.map(|(at, matcher)| (postings(matcher).map(Posting::len).sum::<u64>(), at)).min();
        let of_shard = match shards {
            [] => Some(&Posting::Empty),
            [only] => Some(self.shards.get(only).unwrap_or(&Posting::Empty)),
            _ => None,
        };

        let smallest = smallest.filter(|(series, _)| of_shard.is_none_or(|slots| *series < slots.len()));
        let Some((_, at)) = smallest else {
            return of_shard.map_or_else(|| self.all.clone(), Posting::to_bitmap);
        };
        let mut found = match Vec::from_iter(postings(matchers.remove(at))).as_slice() {
            [only] => only.to_bitmap(),
            several => {
                let mut union = Union::default();
                several.iter().for_each(|posting| union.add(posting));
                union.finish()
            }
        };
        of_shard.inspect(|slots| slots.retain_in(&mut found, true));
        found
    }

    /// The pairs that a [literal](is_literal) matcher lists.
    fn literal_pairs(&self, matcher: &Matcher) -> impl Iterator<Item = PairId> {
        let excluded = matcher.matches_empty().then(|| matcher.value());
        let required = matcher.literal_values().filter(|_| excluded.is_none()).unwrap_or_default();
        let values = required.iter().map(String::as_str).chain(excluded);
        values.filter_map(|value| self.symbols.find(matcher.name(), value))
    }

    /// Returns a cached selection without the pairs that have changed since, and the values that were added.
    /// Returns `None` if there are too many changes.
    fn split_changes(&self, name: &str, known: &SelectedPairs) -> Option<(RoaringBitmap, Values)> {
        let changed = self.symbols.name(name)?.changed_after(known.version)?;
        let mut unchanged = (*known.pairs).clone();
        let mut added = Vec::new();
        for pair in changed {
            unchanged.remove(pair);
            let value = self.symbols.value(pair);
            // The ID may have been reused for another pair by now.
            if self.symbols.find(name, value) == Some(pair) {
                added.push((Arc::clone(value), pair));
            }
        }
        Some((unchanged, added))
    }
}

/// Whether a matcher lists the values that it requires or excludes.
fn is_literal(matcher: &Matcher) -> bool {
    matcher.op() == MatchOp::NotEqual && matcher.matches_empty()
        || matcher.literal_values().is_some() && !matcher.matches_empty()
}

fn add_selected(matcher: &Matcher, values: &Values, pairs: &mut RoaringBitmap) -> Result<(), StorageError> {
    let wanted = !matcher.matches_empty();
    for (value, pair) in values {
        check_cancelled()?;
        if matcher.matches(value) == wanted {
            pairs.insert(*pair);
        }
    }
    Ok(())
}

/// Fails if this thread may not visit as many rows.
pub(super) fn check_rows(count: u64) -> Result<(), StorageError> {
    if count > INLINE_ROWS_MAX { check_may_block() } else { check_cancelled() }
}

fn from_ascending(slots: Vec<Slot>) -> RoaringBitmap {
    RoaringBitmap::from_sorted_iter(slots).expect("the slots ascend")
}

/// The union of postings.
#[derive(Default)]
pub(super) struct Union {
    short: Vec<Slot>,
    long: RoaringBitmap,
}

impl Union {
    pub(super) fn add(&mut self, posting: &Posting) {
        if posting.len() <= SORTED_POSTING_MAX {
            posting.iter().for_each(|slot| self.short.push(slot));
        } else {
            posting.add_to(&mut self.long);
        }
    }

    pub(super) fn finish(mut self) -> RoaringBitmap {
        self.short.sort_unstable();
        self.short.dedup();
        self.long.remove_run_compression();
        self.long | from_ascending(self.short)
    }
}
