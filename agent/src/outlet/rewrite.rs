//! Relabels and drops the series of collections. The work is done once per dictionary, not once per sample.

use std::collections::HashMap;
use std::sync::Arc;

use saturn_proto::rounds::{Dictionary, Round, Series};

use crate::page::layout::Pool;

/// A cache of one value per source, which is invalidated when the source's dictionary changes.
pub(super) struct BySource<T>(pub(super) HashMap<u64, (u128, T)>);

impl<T> Default for BySource<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> BySource<T> {
    pub(super) fn get(&mut self, round: &Round, make: impl FnOnce() -> T) -> &mut T {
        if self.0.get(&round.source).is_some_and(|(id, _)| *id != round.dictionary.id()) {
            self.0.remove(&round.source);
        }
        &mut self.0.entry(round.source).or_insert_with(|| (round.dictionary.id(), make())).1
    }
}

/// The dictionary of the remaining series, and their indexes in the original.
pub(super) struct Rewrite(Arc<Dictionary>, Box<[u32]>);

impl Rewrite {
    pub(super) fn new(round: &Round, pool: &Pool, change: impl Fn(Series) -> Option<Series>) -> Self {
        let kept =
            (0_u32..).zip(round.dictionary.iter()).filter_map(|(at, series)| Some((at, change(series)?)));
        let (places, series): (Vec<_>, _) = kept.unzip();
        Self(pool.dictionary(series), places.into())
    }

    pub(super) fn apply(&self, round: &Round) -> Round {
        round.part(Arc::clone(&self.0), self.1.iter().map(|at| *at as usize))
    }
}
