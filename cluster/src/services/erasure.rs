//! The way in which a service takes part in an erasure.

use saturn_model::{ErasedSeries, ShardId};

/// The effect of an erasure on an entry that has some of its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryErasure {
    /// The entry gets this value, or is removed.
    Replace(Option<Vec<u8>>),
    /// The service still needs the series, and removes them itself once this has happened.
    WaitFor(String),
}

/// A service whose entries have the labels of series.
pub trait ErasableEntries: Send + Sync + 'static {
    /// Returns `None` if an entry of the series' tenant is not this service's, or has none of them.
    fn erase(&self, key: &str, value: &[u8], series: &ErasedSeries) -> Option<EntryErasure>;

    /// Drops what this node has loaded from these entries of a shard.
    fn reload(&self, shard: ShardId, keys: &[String]);
}
