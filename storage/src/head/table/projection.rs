//! Builds the labels of series, or only some of them. Series are grouped by the IDs of those label pairs, so the strings
//! of a group are built once.

use foldhash::HashMap;
use saturn_model::Labels;

use super::symbols::{NameId, PairId};
use super::{Reading, Slot};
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
            selected: Vec::new(),
            buffer: String::with_capacity(256),
        }
    }

    /// Passes the ordinal, key and labels of each series to `each`, which must not use the table.
    pub(crate) fn describe(
        &mut self,
        slots: impl Iterator<Item = Slot>,
        mut each: impl FnMut(u32, SeriesKey, Labels),
    ) {
        let Self { reading, names, groups, selected, buffer } = self;
        reading.for_each(slots, |state, slot| {
            let (row, pairs) = (state.rows.get(slot), state.rows.pairs(slot));
            let Some(names) = names else {
                return each(row.ordinal, row.key, state.symbols.labels(pairs, buffer));
            };

            selected.clear();
            selected.extend(pairs.iter().filter(|pair| names.contains(&state.symbols.name_id(**pair))));
            if let Some(known) = groups.get(&selected[..]) {
                return each(row.ordinal, row.key, known.clone());
            }
            if groups.len() >= GROUPS_MAX {
                groups.clear();
            }
            let labels = state.symbols.labels(selected, buffer);
            groups.insert(selected[..].into(), labels.clone());
            each(row.ordinal, row.key, labels);
        });
    }
}
