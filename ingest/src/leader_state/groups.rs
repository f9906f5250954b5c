//! The Pushgateway groups of the shards that this node leads: the entries `pushed/TENANT/HASH` of their stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::Mutex;
use saturn_cluster::Leadership;
use saturn_model::{ShardId, TenantId};
use serde::{Deserialize, Serialize};

pub(crate) const KEY_PREFIX: &str = "pushed/";

/// The series of a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredGroup {
    /// The time of the push that changed the entry.
    pub(crate) at: i64,
    /// The canonical labels of each series, and the bits of its value if it is kept alive.
    pub(crate) series: BTreeMap<String, Option<u64>>,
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

/// The groups of a shard in one leadership term.
pub(crate) struct ShardGroups {
    pub(crate) lead: Leadership,
    /// By tenant, and by the key of the entry.
    pub(crate) tenants: HashMap<TenantId, HashMap<String, Group>>,
}

/// The groups of a shard, once they are loaded. They are locked during a change.
pub(crate) type SharedGroups = Arc<tokio::sync::Mutex<Option<ShardGroups>>>;

/// The groups of all shards that this node leads.
#[derive(Default)]
pub(crate) struct Groups {
    shards: Mutex<HashMap<ShardId, (SharedGroups, bool)>>,
}

impl Groups {
    /// Locks the groups of a shard. They are `None` if they must be loaded for this term.
    pub(crate) async fn lock(&self, lead: Leadership) -> tokio::sync::OwnedMutexGuard<Option<ShardGroups>> {
        let shared = Arc::clone(&self.shards.lock().entry(lead.shard).or_default().0);
        let mut groups = shared.lock_owned().await;
        let is_outdated =
            self.shards.lock().get_mut(&lead.shard).is_some_and(|(_, outdated)| std::mem::take(outdated));
        groups.take_if(|groups| is_outdated || groups.lead != lead);
        groups
    }

    /// Has all groups loaded again, because their entries were changed from elsewhere.
    pub(crate) fn reload(&self) {
        self.shards.lock().values_mut().for_each(|(_, is_outdated)| *is_outdated = true);
    }

    /// Drops the groups of all other shards.
    pub(crate) fn retain(&self, leads: &[Leadership]) {
        let is_needed = |shard: &ShardId, shared: &SharedGroups| {
            leads.iter().any(|lead| lead.shard == *shard) || Arc::strong_count(shared) > 1
        };
        self.shards.lock().retain(|shard, (shared, _)| is_needed(shard, shared));
    }
}
