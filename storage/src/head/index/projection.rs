//! Builds only some labels of in-memory series. Series are grouped by the IDs of those label pairs, so the strings
//! of a group are built once.

use foldhash::HashMap;
use saturn_model::Labels;

use super::symbols::{NameId, PairId, Symbols};

/// Selects labels of one tenant's series. IDs are reused, so it is valid only while the index stays locked.
#[derive(Debug)]
pub(crate) struct Projection<'a> {
    /// `None` selects all labels.
    names: Option<&'a [&'a str]>,
    name_ids: Option<Vec<NameId>>,
    groups: HashMap<Box<[PairId]>, Labels>,
    selected: Vec<PairId>,
}

impl<'a> Projection<'a> {
    pub(crate) fn new(names: Option<&'a [&'a str]>) -> Self {
        Self { names, name_ids: None, groups: HashMap::default(), selected: Vec::new() }
    }

    pub(super) fn labels(&mut self, symbols: &Symbols, pairs: &[PairId]) -> Labels {
        let Some(names) = self.names else { return symbols.labels(pairs) };
        let name_ids = self.name_ids.get_or_insert_with(|| symbols.name_ids(names));
        symbols.select_pairs(pairs, name_ids, &mut self.selected);

        if let Some(known) = self.groups.get(&self.selected[..]) {
            return known.clone();
        }
        let labels = symbols.labels(&self.selected);
        self.groups.insert(self.selected[..].into(), labels.clone());
        labels
    }
}
