//! Chooses the voters of Raft groups.
//!
//! A shard's voters follow its record, and those of the member list follow that list. Neither says which nodes are
//! down, and a group that adopts voters without a live majority cannot change them again. So live nodes substitute
//! for the wanted voters until enough of these are back.

use std::collections::BTreeSet;

use crate::{Generation, NodeId, Placement, PlacementMember, ShardRecord};

/// Whether more than half of the voters count.
pub fn has_majority<V: Copy>(voters: &BTreeSet<V>, counts: impl Fn(V) -> bool) -> bool {
    2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len()
}

/// Whether a group has a live majority, but would lose it without `me`. That node must stay until the voters change.
pub fn is_needed_for_majority<V: Copy + Eq>(
    me: V,
    voters: &BTreeSet<V>,
    is_live: impl Fn(V) -> bool,
) -> bool {
    has_majority(voters, |voter| voter == me || is_live(voter))
        && !has_majority(voters, |voter| voter != me && is_live(voter))
}

/// The nodes of a Raft group, identified by their data directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMembers {
    /// The nodes that vote.
    pub voters: BTreeSet<Generation>,
    /// The nodes that only receive the log.
    pub learners: BTreeSet<Generation>,
}

/// The inputs from which a group's leader chooses the voters.
pub struct VoterChoice<'a> {
    /// The member list.
    pub members: &'a [PlacementMember],
    /// The group's voters now.
    pub current: &'a BTreeSet<Generation>,
    /// Whether a node can vote.
    pub is_live: &'a dyn Fn(Generation) -> bool,
}

impl VoterChoice<'_> {
    /// The next members of the member list's group, or `None` if it must stay as it is.
    pub fn of_member_list(&self) -> Option<GroupMembers> {
        let wanted = self.generations(&Placement::metadata_voters(self.members));

        let mut substitutes: Vec<&PlacementMember> = self.members.iter().collect();
        substitutes.sort_by_key(|member| (member.standing, !self.current.contains(&member.generation)));

        let voters = self.choose(&wanted, substitutes.iter().map(|member| member.generation))?;
        Some(GroupMembers { voters, learners: BTreeSet::new() })
    }

    /// The next members of a shard's group, or `None` if it must stay as it is.
    pub fn of_shard(&self, record: &ShardRecord) -> Option<GroupMembers> {
        let names = record.voters();
        let wanted = self.generations(&names);
        let is_member = |voter: &Generation| self.members.iter().any(|member| member.generation == *voter);
        let is_leaving = |voter: &Generation| !is_member(voter) && (self.is_live)(*voter);
        // The member list may be older than the record.
        if wanted.len() < names.len() && !self.current.iter().any(is_leaving) {
            return None;
        }

        let writers = self.generations(record.writers());
        let former = self.current.iter().copied().filter(is_member);
        let voters = self.choose(&wanted, writers.iter().copied().chain(former))?;
        let learners = writers.into_iter().filter(|writer| !voters.contains(writer)).collect();
        Some(GroupMembers { voters, learners })
    }

    fn generations<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> Vec<Generation> {
        let member = |id: &NodeId| self.members.iter().find(|member| member.id == *id);
        nodes.into_iter().filter_map(member).map(|member| member.generation).collect()
    }

    fn choose(
        &self,
        wanted: &[Generation],
        mut substitutes: impl Iterator<Item = Generation>,
    ) -> Option<BTreeSet<Generation>> {
        let mut voters: BTreeSet<Generation> = wanted.iter().copied().collect();
        if voters == *self.current {
            return Some(voters);
        }

        // A node that is down and does not vote yet gets a substitute even if the majority does not need one.
        let mut down: Vec<Generation> =
            wanted.iter().copied().filter(|node| !(self.is_live)(*node)).collect();
        down.sort_by_key(|node| self.current.contains(node));
        for node in down {
            let is_available = has_majority(&voters, self.is_live);
            if is_available && self.current.contains(&node) {
                break;
            }

            let substitute = substitutes.find(|other| !voters.contains(other) && (self.is_live)(*other));
            if substitute.is_some() || !is_available {
                voters.remove(&node);
                voters.extend(substitute);
            }
        }
        has_majority(&voters, self.is_live).then_some(voters)
    }
}
