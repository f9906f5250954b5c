//! The Pushgateway groups of the shards that this node leads: the entries `pushed/TENANT/HASH` of their stores.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::slice;

use foldhash::HashMap;
use saturn_formats::prometheus::relabel::{LabelMap, RelabelRule, relabel};
use saturn_model::{TenantId, append_label_pair, decode_label_pairs};
use serde::{Deserialize, Serialize};

pub(crate) const KEY_PREFIX: &str = "pushed/";

/// The series of a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredGroup {
    /// The time of the push that changed the entry.
    pub(crate) at: i64,
    /// The canonical labels of each series, and the bits of its value if it is a float and kept alive.
    pub(crate) series: BTreeMap<String, Option<u64>>,
    /// The values of those series that are native histograms and kept alive: messages of remote write, in base64.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) histograms: BTreeMap<String, String>,
    /// The IDs of the `drop` and `labeldrop` rules that the series have passed. `None` stands for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) removals: Option<Vec<u32>>,
}

impl StoredGroup {
    /// The group without the series and labels that newer rules drop. No rule is applied twice, because it is written
    /// for the labels that were pushed.
    pub(crate) fn after_removals(&self, rules: &[RelabelRule]) -> Cow<'_, Self> {
        let is_new = |rule: &&RelabelRule| {
            rule.removal_id().zip(self.removals.as_ref()).is_some_and(|(id, passed)| !passed.contains(&id))
        };
        let new = Vec::from_iter(rules.iter().filter(is_new));
        if new.is_empty() {
            return Cow::Borrowed(self);
        }

        let mut next = Self { at: self.at, ..Self::default() };
        for (old, bits) in &self.series {
            let mut labels: LabelMap<'_> =
                decode_label_pairs(old).map(|(name, value)| (name.into(), value.into())).collect();
            if new.iter().all(|rule| relabel(slice::from_ref(rule), &mut labels)) {
                let mut encoded = String::new();
                labels.iter().for_each(|(name, value)| append_label_pair(&mut encoded, name, value));
                next.histograms.extend(self.histograms.get(old).map(|text| (encoded.clone(), text.clone())));
                next.series.insert(encoded, *bits);
            }
        }
        Cow::Owned(next)
    }
}

/// A group in memory.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) stored: StoredGroup,
    /// No sample of the group is newer than this.
    pub(crate) written_ms: i64,
    /// When the values were last written in this term.
    pub(crate) refreshed_ms: i64,
}

/// The groups of a shard, by tenant and by the key of the entry.
pub(crate) type ShardGroups = HashMap<TenantId, HashMap<String, Group>>;
