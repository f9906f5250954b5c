//! Shard generations: the number of shards grows by sample time, so that no stored sample changes its shard.
//!
//! Queries read the shards of all generations. A generation therefore takes effect in three steps:
//!
//! 1. Group 0 adds it, with the first nodes of its shards. Nodes that know it query these shards.
//! 2. Each shard commits a record that [requires](ShardRecord::require_members) this version of the member list.
//!    Once those records are in force, a node that does not know the generation can complete no query.
//! 3. Group 0 sets the sample time from which writes use the generation.
//!
//! The code is pure.

use saturn_model::ShardId;
use serde::{Deserialize, Serialize};

use crate::{Epoch, Generation, NodeId, ShardRecord};

/// Maximum number of shards in a cluster.
pub const SHARDS_MAX: u16 = 4096;

/// A number of shards, and the sample time from which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardGeneration {
    /// The number of shards, including those of earlier generations.
    pub shards: u16,
    /// The first sample time (Unix milliseconds), or `None` while the generation is being announced.
    pub from_ms: Option<i64>,
    /// For a generation that is restored from an archive: the start that it gets.
    pub restored_from_ms: Option<i64>,
    /// The version of the member list that added the generation.
    pub version: u64,
    /// The nodes that create the Raft groups of the added shards, with their data directories at that time.
    pub nodes: Vec<(NodeId, Generation)>,
    /// The first slots of each added shard, as indexes into `nodes`.
    pub slots: Vec<Vec<u16>>,
}

/// The generations after a cluster's first one, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardGenerations(pub Vec<ShardGeneration>);

/// Error for a rejected change of the number of shards.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ShardCountError {
    /// The number is not a larger multiple of the current one.
    #[error(
        "the number of shards cannot change from {from} to {to}: it can only grow, to a multiple of {from} \
         up to {SHARDS_MAX}"
    )]
    Unsupported {
        /// The current number.
        from: u16,
        /// The requested number.
        to: u16,
    },
    /// The last generation has no start yet.
    #[error("the change to {0} shards has not finished: see `saturnctl ring status`")]
    InProgress(u16),
    /// The generation was planned for another member list.
    #[error("the cluster has changed since the new shards were planned: try again")]
    Outdated,
    /// The new shards cannot be placed.
    #[error("{0}")]
    Unplaceable(String),
}

impl ShardGeneration {
    /// The number of shards before this generation.
    pub fn shards_before(&self) -> u16 {
        self.shards.saturating_sub(u16::try_from(self.slots.len()).unwrap_or(u16::MAX))
    }

    /// The first nodes of a shard, if this generation added it.
    pub fn first_nodes(&self, shard: ShardId) -> Option<impl Iterator<Item = &(NodeId, Generation)>> {
        let slots = self.slots.get(usize::from(shard.0.checked_sub(self.shards_before())?))?;
        Some(slots.iter().filter_map(|index| self.nodes.get(usize::from(*index))))
    }
}

impl ShardGenerations {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The generation that has no start yet.
    pub fn pending(&self) -> Option<&ShardGeneration> {
        self.0.last().filter(|generation| generation.from_ms.is_none())
    }

    /// The generation that added a shard.
    pub fn of_shard(&self, shard: ShardId) -> Option<&ShardGeneration> {
        self.0.iter().find(|generation| (generation.shards_before()..generation.shards).contains(&shard.0))
    }

    /// The first record of a shard that a generation added.
    pub fn first_record(&self, shard: ShardId) -> Option<ShardRecord> {
        let nodes = self.of_shard(shard)?.first_nodes(shard)?;
        Some(ShardRecord::stable(Epoch::FIRST, nodes.map(|(id, _)| id.clone()).collect()))
    }

    /// Adds a generation as `version` of the member list. Returns the description of the change, if there is one.
    pub(crate) fn add(
        &mut self,
        generation: ShardGeneration,
        version: u64,
        is_member: impl Fn(&(NodeId, Generation)) -> bool,
    ) -> Result<Option<String>, ShardCountError> {
        let (from, to) = (generation.shards_before(), generation.shards);
        match self.0.last() {
            Some(last) if last.shards == to => return Ok(None),
            Some(last) if last.from_ms.is_none() => return Err(ShardCountError::InProgress(last.shards)),
            Some(last) if last.shards != from => return Err(ShardCountError::Outdated),
            _ if !generation.nodes.iter().all(is_member) => return Err(ShardCountError::Outdated),
            _ => self.0.push(ShardGeneration { from_ms: None, version, ..generation }),
        }
        Ok(Some(format!("the number of shards grows from {from} to {to}")))
    }

    /// Sets the start of the pending generation, if it has `shards`. Returns the description of the change.
    pub(crate) fn start(&mut self, shards: u16, from_ms: i64) -> Option<String> {
        let earliest = self.0.iter().filter_map(|generation| generation.from_ms).max().unwrap_or(i64::MIN);
        let pending = self.0.last_mut().filter(|last| last.from_ms.is_none() && last.shards == shards)?;
        pending.from_ms = Some(from_ms.max(earliest));
        Some(format!("all nodes query {shards} shards, and the time from which samples use them is set"))
    }
}
