//! Partitions of a large inventory. A hash of the agent's name chooses the partition, and each partition has
//! another shard's leader.
//!
//! An inventory begins with all agents in partition 0, the *primary*. Once it is large, the primary hands over one
//! partition after the other. It serves a partition's agents until the new leader has stored them. The primary
//! keeps the configurations and runs the rollouts; the other partitions have copies, and report counts.

use std::collections::{BTreeMap, BTreeSet};

use saturn_formats::fleet::AgentReport;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::fleet::rollout::{Rollout, Tally};

/// The number of partitions, unless the cluster has fewer shards.
pub(crate) const PARTITIONS_MAX: u16 = 16;

/// The partition of an agent, if there are `count`.
pub(crate) fn partition_of(name: &str, count: u16) -> u16 {
    (xxh3_64(name.as_bytes()) % u64::from(count.max(1))) as u16
}

/// A request from the primary to another partition. `at_ms` is the primary's time, by which the partition
/// ignores requests that arrive late.
#[derive(Serialize, Deserialize)]
pub(crate) enum PartitionRequest {
    /// Replaces all agents and configurations. The partition serves its agents from then on.
    Open {
        at_ms: i64,
        agents: Vec<AgentReport>,
        configs: BTreeMap<String, Rollout>,
    },
    SetConfigs {
        at_ms: i64,
        configs: BTreeMap<String, Rollout>,
    },
    Status {
        agents_elsewhere: u64,
    },
}

/// The response to [`PartitionRequest::Status`].
#[derive(Serialize, Deserialize)]
pub(crate) struct PartitionStatus {
    pub(super) agents: u64,
    pub(crate) configs_hash: u64,
    /// The tallies of the rollouts, by the id of their latest version.
    pub(super) tallies: BTreeMap<String, Tally>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredPartitions {
    /// In the primary: the partitions that other leaders serve.
    pub(super) handed_over: BTreeSet<u16>,
    /// In the other partitions: the time of the request that opened it.
    pub(super) opened_ms: Option<i64>,
}

/// An inventory's place among the partitions of its tenant.
#[derive(Default)]
pub(crate) struct Partitions {
    pub(super) index: u16,
    pub(super) count: u16,
    pub(super) stored: StoredPartitions,
    pub(super) configs_ms: i64,
    /// In the primary: the last known number of agents of each other partition.
    pub(super) sizes: BTreeMap<u16, u64>,
    pub(super) agents_elsewhere: u64,
}

impl Partitions {
    /// Creates the state of partition `index` of `count`.
    pub(crate) fn new(index: u16, count: u16) -> Self {
        Self { index, count, ..Self::default() }
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.index == 0
    }

    /// The partitions that the primary has handed over.
    pub(crate) fn handed_over(&self) -> impl Iterator<Item = u16> {
        self.stored.handed_over.iter().copied()
    }

    /// Whether the primary has handed over this agent.
    pub(crate) fn is_moved(&self, name: &str) -> bool {
        self.stored.handed_over.contains(&partition_of(name, self.count))
    }

    pub(super) fn encode(&self) -> Option<String> {
        (self.stored != StoredPartitions::default()).then(|| serde_json::json!(self.stored).to_string())
    }

    /// Whether another agent fits beside `agents`. The numbers of the other partitions are some seconds old, so
    /// each is also limited to its share, with a margin for uneven hashing.
    pub(super) fn has_room(&self, agents: u64, agents_max: u64) -> bool {
        let count = u64::from(self.count.max(1));
        let held = if self.is_primary() { count - self.stored.handed_over.len() as u64 } else { 1 };
        let share = agents_max.div_ceil(count).saturating_mul(held);
        agents + self.agents_elsewhere < agents_max && agents < share.saturating_add(4 * share.isqrt())
    }

    /// The number of agents outside a partition, as the primary knows it.
    pub(super) fn agents_besides(&self, partition: u16) -> u64 {
        self.sizes.iter().filter(|(other, _)| **other != partition).map(|(_, agents)| agents).sum()
    }
}
