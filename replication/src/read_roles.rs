//! The role of a node in the reads of each shard. It is derived once for each placement, so that a query compares only
//! numbers, however many shards it reads.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::ShardId;
use saturn_ring::{Epoch, NodeId, Placement, ShardRecord};

/// The shards that one node reads under one placement.
#[derive(Debug)]
pub struct ReadRoles {
    node: NodeId,
    placement: Arc<Placement>,
    /// By shard number. It is `None` where the node is not a reader.
    roles: Vec<Option<Role>>,
    /// One shard of each group.
    groups: Vec<ShardId>,
    is_replicated: bool,
}

#[derive(Clone, Copy, Debug)]
struct Role {
    epoch: Epoch,
    members_version_min: u64,
    is_only_reader: bool,
    /// Whether any replica lacks a time range.
    has_gaps: bool,
    /// Shards with the same readers and no gaps share a group.
    group: usize,
}

impl ReadRoles {
    pub(crate) fn new(node: &NodeId, placement: Arc<Placement>) -> Self {
        let mut groups = Vec::new();
        let mut by_readers = HashMap::new();
        let mut role_of = |shard: ShardId, record: &ShardRecord| {
            let has_gaps = !record.missing.is_empty();
            let mut readers = Vec::from_iter(record.readers().cloned());
            readers.sort_unstable();
            let is_only_reader = readers.iter().all(|reader| reader == node);
            let group = *by_readers.entry((readers, has_gaps.then_some(shard))).or_insert_with(|| {
                groups.push(shard);
                groups.len() - 1
            });
            let ShardRecord { epoch, members_version_min, .. } = *record;
            Role { epoch, members_version_min, is_only_reader, has_gaps, group }
        };
        let records = (0..).map(ShardId).zip(&placement.shards);
        let roles =
            records.map(|(shard, record)| record.is_reader(node).then(|| role_of(shard, record))).collect();

        let is_replicated = placement.shards.iter().any(|record| record.quorum() > 1);
        Self { node: node.clone(), placement, roles, groups, is_replicated }
    }

    pub(crate) fn are_for(&self, node: &NodeId, placement: &Arc<Placement>) -> bool {
        Arc::ptr_eq(&self.placement, placement) && self.node == *node
    }

    /// Whether any shard needs more than one replica for a quorum.
    pub(crate) fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    /// Whether the node reads all these shards under these epochs, for a caller with this version of the member list.
    pub fn admit(&self, shards: &[(ShardId, Epoch)], members_version: u64) -> bool {
        let is_current = |(shard, epoch): &(ShardId, Epoch)| {
            self.role(*shard)
                .is_some_and(|role| role.epoch == *epoch && role.members_version_min <= members_version)
        };
        self.placement.tenants.required_version <= members_version && shards.iter().all(is_current)
    }

    /// Whether the node reads a shard, and lacks nothing of `times`.
    pub(crate) fn is_intact_reader(&self, shard: ShardId, times: &Range<i64>) -> bool {
        self.role(shard)
            .is_some_and(|role| !role.has_gaps || !self.record(shard).missing.lacks(&self.node, times))
    }

    /// The epoch of a shard, if the node is its whole read quorum for `times`.
    pub(crate) fn epoch_if_alone(&self, shard: ShardId, times: &Range<i64>) -> Option<Epoch> {
        let role = self.role(shard)?;
        (role.is_only_reader && self.is_intact_reader(shard, times)).then_some(role.epoch)
    }

    /// Groups those of these shards that the node reads. The readers and gaps of a group's record hold for all its shards.
    pub(crate) fn by_readers(
        &self,
        shards: impl Iterator<Item = ShardId>,
    ) -> impl Iterator<Item = (&ShardRecord, Vec<(ShardId, Epoch)>)> {
        let mut groups = vec![Vec::new(); self.groups.len()];
        for shard in shards {
            self.role(shard).inspect(|role| groups[role.group].push((shard, role.epoch)));
        }
        let records = self.groups.iter().map(|shard| self.record(*shard));
        records.zip(groups).filter(|(_, shards)| !shards.is_empty())
    }

    fn role(&self, shard: ShardId) -> Option<&Role> {
        self.roles.get(usize::from(shard.0))?.as_ref()
    }

    fn record(&self, shard: ShardId) -> &ShardRecord {
        &self.placement.shards[usize::from(shard.0)]
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::{ClusterId, Generation, LossCause, MissingRange, PlacementMember, Zone};
    use uuid::Uuid;

    use super::*;
    use crate::PlacementHandle;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    /// Node `a` reads all shards but 2. It is alone in shard 3, and lacks the times 10 to 20 of shard 4.
    fn placement() -> Placement {
        let members = ["a", "b", "c", "d"].map(|name| {
            PlacementMember::new(node(name), Generation(Uuid::nil()), Zone::new(name).expect("valid"))
        });
        let mut placement = Placement::form(ClusterId(Uuid::nil()), &members, 5, 3).expect("enough nodes");
        let slots = [["a", "b", "c"], ["c", "a", "b"], ["b", "c", "d"], ["a", "a", "a"], ["a", "b", "c"]];
        placement.shards = slots.map(|names| ShardRecord::stable(Epoch(7), names.map(node).into())).into();
        placement.shards[1].members_version_min = 2;
        let gap = MissingRange {
            node: node("a"),
            range: 10..20,
            cause: LossCause::DamagedSegment,
            since: Epoch(7),
        };
        placement.shards[4].missing = [gap].into_iter().collect();
        placement
    }

    #[test]
    fn roles_follow_the_readers_and_gaps_of_each_shard() {
        let roles = ReadRoles::new(&node("a"), Arc::new(placement()));
        let shards = [0, 1, 2, 3, 4, 5].map(ShardId);

        let intact = |times: Range<i64>| shards.map(|shard| roles.is_intact_reader(shard, &times));
        assert_eq!(intact(0..10), [true, true, false, true, true, false]);
        assert_eq!(intact(0..11), [true, true, false, true, false, false]);
        let alone = shards.map(|shard| roles.epoch_if_alone(shard, &(0..10)));
        assert_eq!(alone, [None, None, None, Some(Epoch(7)), None, None]);

        let numbers = |(_, group): (_, Vec<(ShardId, _)>)| Vec::from_iter(group.iter().map(|(id, _)| id.0));
        let groups = Vec::from_iter(roles.by_readers(shards.into_iter()).map(numbers));
        assert_eq!(groups, [vec![0, 1], vec![3], vec![4]]);
    }

    #[test]
    fn a_new_record_ends_the_admission_of_the_old_epoch() {
        let handle = PlacementHandle::new(placement(), |_| Ok(None));
        let admits = |shard, epoch, members_version| {
            let shards = [(ShardId(0), Epoch(7)), (ShardId(shard), Epoch(epoch))];
            handle.read_roles(&node("a")).admit(&shards, members_version)
        };
        assert_eq!(
            [admits(1, 7, 2), admits(1, 7, 1), admits(1, 8, 2), admits(2, 7, 2)],
            [true, false, false, false]
        );

        let newer = ShardRecord { epoch: Epoch(8), ..handle.load().shards[1].clone() };
        handle.adopt(ShardId(1), newer).unwrap();
        assert_eq!([admits(1, 7, 2), admits(1, 8, 2)], [false, true]);
    }
}
