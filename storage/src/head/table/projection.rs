//! Builds the labels of series, or only some of them. Series are grouped by the IDs of those label pairs, so the strings
//! of a group are built once.

use foldhash::HashMap;
use saturn_model::Labels;

use super::rows::SERIES_PER_PREFETCH;
use super::symbols::{NameId, PairId};
use super::{Reading, Slot, State};
use crate::segments::keys::SeriesKey;

/// The number of groups that are remembered.
const GROUPS_MAX: usize = 4096;

/// Describes series of one table that were in it when the projection was created.
#[derive(Debug)]
pub(crate) struct Projection {
    reading: Reading,
    /// `None` selects all labels.
    names: Option<Vec<NameId>>,
    groups: HashMap<Box<[PairId]>, Labels>,
    /// The series that are being described.
    slots: Vec<Slot>,
    selected: Vec<PairId>,
    buffer: String,
}

impl Projection {
    pub(crate) fn new(reading: Reading, names: Option<&[&str]>) -> Self {
        let state = reading.state();
        let id = |name: &&str| state.symbols.name(name).map(|name| name.id);
        let names = names.map(|names| names.iter().filter_map(id).collect());
        drop(state);
        Self {
            reading,
            names,
            groups: HashMap::default(),
            slots: Vec::new(),
            selected: Vec::new(),
            buffer: String::with_capacity(256),
        }
    }

    /// Passes the ordinal, key and labels of each series to `each`, which must not use the table.
    pub(crate) fn describe(
        &mut self,
        mut slots: impl Iterator<Item = Slot>,
        mut each: impl FnMut(u32, SeriesKey, Labels),
    ) {
        loop {
            self.slots.clear();
            self.slots.extend(slots.by_ref().take(SERIES_PER_PREFETCH));
            self.describe_slots(&mut each);
            if self.slots.len() < SERIES_PER_PREFETCH {
                return;
            }
        }
    }

    fn describe_slots(&mut self, each: &mut impl FnMut(u32, SeriesKey, Labels)) {
        let Self { reading, names, groups, slots, selected, buffer } = self;
        let State { rows, symbols, .. } = &*reading.state();

        rows.prefetch(slots);
        if names.is_none() {
            symbols.prefetch(slots.iter().flat_map(|slot| rows.pairs(*slot)).copied());
        }

        for slot in &*slots {
            let row = rows.get(*slot);
            let pairs = rows.pairs(*slot);
            let Some(names) = names else {
                each(row.ordinal, row.key, symbols.labels(pairs, buffer));
                continue;
            };

            selected.clear();
            if !names.is_empty() {
                selected.extend(pairs.iter().filter(|pair| names.contains(&symbols.name_id(**pair))));
            }
            if let Some(known) = groups.get(&selected[..]) {
                each(row.ordinal, row.key, known.clone());
                continue;
            }
            if groups.len() >= GROUPS_MAX {
                groups.clear();
            }
            let labels = symbols.labels(selected, buffer);
            groups.insert(selected[..].into(), labels.clone());
            each(row.ordinal, row.key, labels);
        }
    }
}
