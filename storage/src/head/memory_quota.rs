//! Admits new series by the memory that their labels take, so that long labels cannot exhaust a node.

use std::collections::HashSet;

use saturn_model::Labels;

use crate::engine::fair_limit;
use crate::head::table::{SeriesLoad, SeriesTable};

/// The tenants that fill the last one of this many parts of a limit count as the cause, however large the others are.
const PARTS: u64 = 4;

/// The load of a node and the growth of one tenant, with the series that a batch has added so far.
pub(crate) struct MemoryQuota<'index, 'batch> {
    node: SeriesLoad,
    own: SeriesLoad,
    table: Option<&'index SeriesTable>,
    /// The label pairs and names of the added series. `None` if the batch is far from the limit, and so need not be measured.
    pairs: Option<HashSet<(&'batch str, Option<&'batch str>)>>,
}

impl<'index, 'batch> MemoryQuota<'index, 'batch> {
    /// `max` is the limit of `node`. `table` is that of the tenant, and `labels` are those of the batch.
    pub(crate) fn new(
        node: SeriesLoad,
        max: SeriesLoad,
        table: Option<&'index SeriesTable>,
        labels: &[(u32, Labels)],
    ) -> Self {
        let most: u64 = labels.iter().map(|(_, labels)| SeriesTable::cost_of(labels, |_, _| true)).sum();
        let is_near = node.bytes + most >= max.bytes / 2;
        let is_calm = |used: u64, max: u64| used < max - max / PARTS;
        let restart = is_calm(node.series, max.series) && is_calm(node.bytes, max.bytes);
        let own = table.map(|table| table.growth(restart)).unwrap_or_default();
        Self { node, own, table, pairs: is_near.then(HashSet::new) }
    }

    /// Whether the tenant must get no new series under a limit.
    pub(crate) fn has_reached(&self, max: SeriesLoad) -> bool {
        let Self { node, own, .. } = self;
        fair_limit::is_reached(own.series * PARTS, node.series, max.series)
            || fair_limit::is_reached(own.bytes * PARTS, node.bytes, max.bytes)
    }

    pub(crate) fn add(&mut self, labels: &'batch Labels) {
        let is_stored = |name, value| self.table.is_some_and(|table| table.has_label(name, value));
        let bytes = self.pairs.as_mut().map_or(0, |pairs| {
            SeriesTable::cost_of(labels, |name, value| pairs.insert((name, value)) && !is_stored(name, value))
        });
        for load in [&mut self.node, &mut self.own] {
            load.series += 1;
            load.bytes += bytes;
        }
    }
}
