//! Disaster recovery: plans a new cluster from the nodes that survived the loss of a majority.
//!
//! No data moves during a recovery: each shard stays on its surviving replicas, which fill all of its slots. Ordinary moves follow.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use saturn_model::ShardId;
use serde::{Deserialize, Serialize};

use crate::{
    ClusterId, Generation, LossCause, MemberStatus, MissingChange, MissingRange, NodeId, Placement,
    PlacementMember, REPLICATION_FACTORS, ShardRecord,
};

/// A member whose data directory still exists.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Survivor {
    /// Node id.
    pub id: NodeId,
    /// The generation of its data directory.
    pub generation: Generation,
    /// The last placement that it adopted.
    pub placement: Placement,
    /// The term and index of the last entry that it applied, by shard number.
    pub applied: BTreeMap<u16, (u64, u64)>,
}

/// The plan for a recovered cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPlan {
    /// The id of the former cluster.
    pub former: ClusterId,
    /// Its first placement. Versions and epochs continue those of the former cluster, because the storage counts deletions by epoch.
    pub placement: Placement,
    /// The node that restarts the Raft group of the member list.
    pub first_voter: NodeId,
    /// The node that restarts each shard's Raft group: the replica with the latest state.
    pub first_voters: Vec<NodeId>,
    /// The members that did not survive.
    pub lost_nodes: Vec<NodeId>,
    /// The shards without a surviving replica. They start empty.
    pub lost_shards: Vec<ShardId>,
    /// The number of shards whose surviving replicas do not form a quorum.
    pub shards_without_quorum: usize,
    /// Whether the surviving metadata voters are fewer than a majority.
    pub member_list_lacks_quorum: bool,
}

impl RecoveryPlan {
    /// Plans the cluster `cluster`. Returns `None` if none of `survivors` is a member. Shards without a surviving
    /// replica lack their samples before `lost_until_ms`.
    pub fn plan(cluster: ClusterId, survivors: &[Survivor], lost_until_ms: i64) -> Option<Self> {
        let latest = survivors.iter().max_by_key(|survivor| survivor.placement.version)?;
        let old = &latest.placement;
        let survivor = |id: &NodeId| survivors.iter().find(|survivor| survivor.id == *id);
        let member = |member: &PlacementMember| {
            let generation = survivor(&member.id)?.generation;
            Some(PlacementMember { generation, standing: MemberStatus::Active, ..member.clone() })
        };
        let members: Vec<PlacementMember> = old.members.iter().filter_map(member).collect();
        let first_voter =
            members.iter().find(|member| member.id == latest.id).or(members.first())?.id.clone();
        let survives = |id: &NodeId| members.iter().any(|member| member.id == *id);
        let possible = members
            .iter()
            .filter(|member| member.holds_shards())
            .count()
            .min(usize::from(old.replication_factor));
        let replication_factor =
            REPLICATION_FACTORS.into_iter().rfind(|factor| usize::from(*factor) <= possible).unwrap_or(1);

        let (mut shards, mut first_voters, mut lost_shards, mut shards_without_quorum) =
            (Vec::new(), Vec::new(), Vec::new(), 0);
        for shard in (0..old.shard_count()).map(ShardId) {
            let record = survivors
                .iter()
                .filter_map(|survivor| survivor.placement.record(shard))
                .max_by_key(|record| record.epoch)?;
            shards_without_quorum +=
                usize::from(record.readers().filter(|node| survives(node)).count() < record.quorum());
            let mut holders: Vec<NodeId> = record.writers().filter(|node| survives(node)).cloned().collect();
            if holders.iter().all(|node| record.is_fetching(node)) {
                lost_shards.push(shard);
            }
            if holders.is_empty() {
                holders.push(members[usize::from(shard.0) % members.len()].id.clone());
            }
            holders.sort_by_key(|node| {
                (
                    record.is_fetching(node),
                    Reverse(survivor(node).and_then(|survivor| survivor.applied.get(&shard.0))),
                )
            });
            first_voters.push(holders[0].clone());
            // Each replica gets at least one slot, because a move away from a slot copies the samples that
            // only that replica has. With three slots and two replicas, one replica would be a quorum, and
            // the other would be dropped without a move.
            let count = match (holders.len(), replication_factor) {
                (2, 1) => 2,
                (replicas, _) => (replicas | 1).max(usize::from(replication_factor)),
            };
            let slots = holders.iter().cycle().take(count).cloned().collect();
            shards.push(recovered_record(record, slots, lost_until_ms));
        }
        let voters = Placement::metadata_voters(&old.members);
        Some(Self {
            former: old.cluster,
            first_voter,
            first_voters,
            lost_nodes: old
                .members
                .iter()
                .map(|member| member.id.clone())
                .filter(|id| !survives(id))
                .collect(),
            lost_shards,
            shards_without_quorum,
            member_list_lacks_quorum: voters.iter().filter(|id| survives(id)).count() <= voters.len() / 2,
            placement: Placement {
                cluster,
                version: old.version + 1,
                replication_factor,
                members,
                shards,
                ..old.clone()
            },
        })
    }

    /// Whether the survivors cannot repair the former cluster themselves.
    pub fn is_needed(&self) -> bool {
        self.member_list_lacks_quorum || self.shards_without_quorum > 0
    }
}

/// The first record of a shard in the recovered cluster. Nodes that were no complete replica lack its samples.
fn recovered_record(former: &ShardRecord, slots: Vec<NodeId>, lost_until_ms: i64) -> ShardRecord {
    let epoch = former.epoch.next();
    let incomplete = slots.iter().filter(|node| !former.is_writer(node) || former.is_fetching(node));
    let lacks_all = |node: &NodeId| MissingRange {
        node: node.clone(),
        range: i64::MIN..lost_until_ms,
        cause: LossCause::Recovery,
        since: epoch,
    };
    let added = incomplete.map(lacks_all).collect();

    let missing = former.missing.changed(&MissingChange::Add(added), epoch);
    ShardRecord { epoch, slots, moving: None, missing, ..former.clone() }.without_ranges_of_others()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::placement;

    fn survivor(placement: &Placement, index: usize) -> Survivor {
        let PlacementMember { id, generation, .. } = placement.members[index].clone();
        Survivor { id, generation, placement: placement.clone(), applied: BTreeMap::new() }
    }

    fn plan(survivors: &[Survivor]) -> RecoveryPlan {
        let recovery =
            RecoveryPlan::plan(ClusterId(Uuid::from_u128(77)), survivors, 99).expect("there are members");
        recovery.placement.validate().expect("valid");
        recovery.placement.plan().expect("there are enough nodes for the replication factor");
        recovery
    }

    #[test]
    fn the_last_node_holds_every_shard_alone() {
        let old = placement(&["a", "b", "c"], 1);
        let last = survivor(&old, 1);
        let recovery = plan(std::slice::from_ref(&last));
        assert!(recovery.is_needed());
        assert_eq!((recovery.placement.replication_factor, recovery.lost_nodes.len()), (1, 2));
        assert_eq!(recovery.lost_shards, []);
        for (new, old) in recovery.placement.shards.iter().zip(&old.shards) {
            assert_eq!((new.epoch, &new.slots[..]), (old.epoch.next(), std::slice::from_ref(&last.id)));
        }
    }

    #[test]
    fn a_majority_needs_no_recovery() {
        let old = placement(&["a", "b", "c"], 1);
        assert!(!plan(&[survivor(&old, 0), survivor(&old, 2)]).is_needed());
    }

    #[test]
    fn every_surviving_replica_keeps_a_slot_and_the_latest_one_votes_first() {
        let old = placement(&["a", "b", "c"], 2);
        let applied = (0..old.shard_count()).map(|shard| (shard, (1, 9))).collect();
        let (behind, ahead) = (survivor(&old, 0), Survivor { applied, ..survivor(&old, 2) });
        let recovery = plan(&[behind.clone(), ahead.clone()]);
        let mut shared = 0;
        for (shard, (new, old)) in (0..).map(ShardId).zip(recovery.placement.shards.iter().zip(&old.shards)) {
            let kept: Vec<&NodeId> =
                [&ahead.id, &behind.id].into_iter().filter(|id| old.is_writer(id)).collect();
            assert!(kept.iter().all(|id| new.is_writer(id)), "shard {shard}");
            assert_eq!(recovery.lost_shards.contains(&shard), kept.is_empty(), "shard {shard}");
            assert_eq!(new.missing.lacks(&new.slots[0], &(0..99)), kept.is_empty(), "shard {shard}");
            assert!(
                kept.first().is_none_or(|id| recovery.first_voters[usize::from(shard.0)] == **id),
                "shard {shard}"
            );
            assert!(
                kept.len() < 2 || new.resized(1).is_none(),
                "shard {shard} drops a replica without a move"
            );
            shared += usize::from(kept.len() == 2);
        }
        assert!(shared > 0 && !recovery.lost_shards.is_empty());
    }
}
