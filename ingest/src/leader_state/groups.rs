//! The Pushgateway groups of the shards that this node leads: the entries `pushed/TENANT/HASH` of their stores.

use std::collections::BTreeMap;

use foldhash::HashMap;
use saturn_model::TenantId;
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
