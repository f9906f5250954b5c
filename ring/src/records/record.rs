//! A shard's record: the nodes in its slots, its epoch, and the move of one slot that may be in progress.
//!
//! A slot moves from one node to another in committed steps, each with an epoch of its own:
//!
//! | record | writes go to | the moving slot counts when | reads may use |
//! |---|---|---|---|
//! | stable | the slots | its node has stored | the slots |
//! | begun | the slots and the new node | both have stored | the slots |
//! | activated | the slots and the new node | both have stored | the slots, the new node for the old |
//! | finished | the slots, the new node for the old | its node has stored | the same |
//! | aborted (from begun only) | the slots | its node has stored | the slots |
//!
//! Each step, fence and barrier is necessary: `ring/tests/it/move_model.rs` explores all orders of one move, one
//! write, one read and one lost node with this code, and finds data loss if one of them is left out.
//!
//! A node may fill several slots, and counts for each of them. Only a change of the replication factor needs that: a
//! record [gets other slots](ShardRecord::resize) with which exactly the same nodes form a quorum, such as `a a a`
//! instead of `a`, and then ordinary moves bring the slots to other nodes, or together on fewer.
//!
//! The record also contains the shard's deletions. A deletion creates a new epoch, and a node applies the
//! deletion before it adopts that epoch. So the fence that excludes old owners also excludes nodes that have
//! not deleted yet: they count for no read or write quorum, and no node copies from them. Once all nodes are
//! known to have applied a deletion, the record drops it ([`ShardRecord::settle`]).
//! `ring/tests/it/deletion_model.rs` explores all orders of one deletion with this code, also during a move.
//!
//! The record also lists the time ranges that replicas lack (`missing.rs`). The new owner of a slot inherits those of
//! its sources.
//!
//! Pure: a transition is a function of the record and the evidence for it.

use std::collections::BTreeSet;
use std::ops::Range;

use saturn_model::Selection;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Epoch, MissingChange, MissingRange, MissingRanges, NodeId, RecordStep};

/// The replicas of one shard. The index of a node is its slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRecord {
    /// Version of this record.
    pub epoch: Epoch,
    /// The node in each slot; while a slot moves, its old owner. The nodes are usually distinct.
    pub slots: Vec<NodeId>,
    /// The move in progress: at most one slot of a shard moves at a time.
    #[serde(default)]
    pub moving: Option<SlotMove>,
    /// The deletions, the oldest first, until all of the shard's nodes are known to have carried them out.
    #[serde(default)]
    pub deletions: Vec<Deletion>,
    /// The epoch of the last deletion that was dropped from the list; 0 if there was none.
    #[serde(default)]
    pub settled: Epoch,
    /// The oldest version of the member list with which a node may read the shard, since metadata version 10.
    #[serde(default, skip_serializing_if = "is_zero", with = "super::json_only")]
    pub members_version_min: u64,
    /// The time ranges that replicas lack, since metadata version 12.
    #[serde(default, skip_serializing_if = "MissingRanges::is_empty", with = "super::json_only")]
    pub missing: MissingRanges,
}

pub(super) fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Samples that the replicas of a shard agreed to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// Identifies the request, so that a retry deletes only once.
    pub id: Uuid,
    /// The epoch of the record that added the deletion. The deletions of a shard are applied in this order.
    pub epoch: Epoch,
    /// The samples that match any of these.
    pub selections: Vec<Selection>,
}

/// The deletions that a node must apply before it acts on a record. See [`ShardRecord::pending_deletions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDeletions {
    /// The epoch of the last deletion that the node will have applied afterwards.
    pub through: Epoch,
    /// Whether the node missed deletions that the record no longer lists. In that case it must drop its whole
    /// copy of the shard: the copy is too old, and the node fetches everything anyway.
    pub missed: bool,
    /// The samples to delete.
    pub selections: Vec<Selection>,
}

/// Maximum number of deletions that some node of a shard has not carried out. Every record carries them.
pub const DELETIONS_MAX: usize = 8;

/// Maximum number of slots of a shard.
pub(crate) const SLOTS_MAX: usize = 7;

/// A move of a slot to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMove {
    /// The slot's index.
    pub slot: u8,
    /// The new owner.
    pub to: NodeId,
    /// The current phase.
    pub step: MoveStep,
}

/// The phase of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStep {
    /// The new node stores new writes and copies the existing data. It serves no reads.
    Begun,
    /// The new node serves reads instead of the old one.
    Activated,
}

/// Error for a rejected change of a shard's record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MoveError {
    /// Another change was committed first. The caller must read the record again.
    #[error("the shard's record is at epoch {actual}, not {expected}")]
    WrongEpoch {
        /// The epoch for which the command was made.
        expected: Epoch,
        /// The record's epoch.
        actual: Epoch,
    },
    /// Only one slot of a shard can move at a time.
    #[error("slot {slot} of the shard is already moving to {to}")]
    Moving {
        /// The slot that is moving.
        slot: u8,
        /// Its new owner.
        to: NodeId,
    },
    /// No move is in the step that the command requires.
    #[error("the shard has no move that is ready for this step")]
    NotMoving,
    /// The slot index is out of range.
    #[error("the shard has no slot {0}")]
    NoSuchSlot(u8),
    /// The target already owns the slot.
    #[error("{0} already fills this slot of the shard")]
    AlreadyOwner(NodeId),
    /// A reader or writer with the older record could still find a quorum.
    #[error("only {known} replicas of the shard have its new record, but {needed} must have it first")]
    NotFenced {
        /// Number of slots whose node has stored the new record.
        known: usize,
        /// Number of slots required.
        needed: usize,
    },
    /// An acknowledged write could be missing on the new node.
    #[error("the new node has copied data from too few replicas")]
    NotCovered,
    /// Too many deletions are waiting for a replica, which must come back or be replaced.
    #[error(
        "{DELETIONS_MAX} deletions are already waiting for a replica that has not applied them: bring that \
         node back, or replace it"
    )]
    TooManyDeletions,
    /// A node that has not carried out a deletion would bring its samples back.
    #[error("some replicas of the shard have not confirmed its deletions yet")]
    NotSettled,
    /// The new slots would change which sets of nodes form a quorum.
    #[error("with these slots, other nodes would form a quorum of the shard")]
    #[serde(rename = "OtherQuorums")]
    QuorumsDiffer,
}

impl ShardRecord {
    /// A record without a move.
    pub fn stable(epoch: Epoch, slots: Vec<NodeId>) -> Self {
        Self {
            epoch,
            slots,
            moving: None,
            deletions: Vec::new(),
            settled: Epoch::default(),
            members_version_min: 0,
            missing: MissingRanges::default(),
        }
    }

    /// Returns the number of slots that must agree before a write or a read is complete.
    pub fn quorum(&self) -> usize {
        self.slots.len() / 2 + 1
    }

    /// Returns the number of slots that must know an epoch so that no quorum can form under an older one.
    pub fn barrier(&self) -> usize {
        self.slots.len() + 1 - self.quorum()
    }

    /// Returns whether enough of the shard's nodes know this epoch that no quorum can form under an older
    /// one. While a move is activated, nodes with the older record would still read from the old owner, so
    /// both owners count.
    pub fn is_in_force(&self, known: &BTreeSet<NodeId>) -> bool {
        let enough = |count: usize| count >= self.barrier();
        enough(self.slots.iter().filter(|node| known.contains(*node)).count())
            && enough(self.readers().filter(|node| known.contains(*node)).count())
    }

    /// The nodes that fill slots, each once, in the order of the slots.
    pub fn holders(&self) -> impl DoubleEndedIterator<Item = &NodeId> {
        let is_first = |(index, node): &(usize, &NodeId)| !self.slots[..*index].contains(node);
        self.slots.iter().enumerate().filter(is_first).map(|(_, node)| node)
    }

    /// The targets of writes: the nodes of the slots, then the new node of a move.
    pub fn writers(&self) -> impl Iterator<Item = &NodeId> {
        let new = self.moving.iter().map(|moving| &moving.to).filter(|node| !self.slots.contains(node));
        self.holders().chain(new)
    }

    /// The nodes that vote in the shard's Raft group. An even number would tolerate no more failures than the odd one
    /// below, so then the node with the fewest slots only follows.
    pub fn voters(&self) -> Vec<NodeId> {
        let mut voters: Vec<NodeId> = self.holders().cloned().collect();
        if voters.len().is_multiple_of(2) {
            let slots = |voter: &NodeId| self.slots.iter().filter(|node| *node == voter).count();
            let last = (0..voters.len()).rev().min_by_key(|index| slots(&voters[*index]));
            last.map(|index| voters.remove(index));
        }
        voters
    }

    /// Returns the node that serves reads for each slot. A node may appear several times, and its response
    /// then counts as often.
    pub fn readers(&self) -> impl Iterator<Item = &NodeId> {
        (0_u8..).zip(&self.slots).map(|(index, node)| match &self.moving {
            Some(moving) if moving.slot == index && moving.step == MoveStep::Activated => &moving.to,
            _ => node,
        })
    }

    /// The nodes that must have stored a write for each slot to count.
    pub fn slot_members(&self) -> impl Iterator<Item = impl Iterator<Item = &NodeId> + Clone> {
        (0_u8..).zip(&self.slots).map(|(index, node)| {
            let moving = self.moving.as_ref().filter(|moving| moving.slot == index);
            std::iter::once(node).chain(moving.map(|moving| &moving.to))
        })
    }

    /// Whether writes to the shard go to `node`.
    pub fn is_writer(&self, node: &NodeId) -> bool {
        self.writers().any(|writer| writer == node)
    }

    /// Whether `node` answers reads of the shard.
    pub fn is_reader(&self, node: &NodeId) -> bool {
        self.readers().any(|reader| reader == node)
    }

    /// Whether `node` answers reads of the shard, and lacks nothing of `times`.
    pub fn is_intact_reader(&self, node: &NodeId, times: &Range<i64>) -> bool {
        self.is_reader(node) && !self.missing.lacks(node, times)
    }

    /// Whether a slot of the shard is moving to `node`, which holds no other one and is still copying its data.
    pub fn is_fetching(&self, node: &NodeId) -> bool {
        let is_target = |moving: &SlotMove| moving.step == MoveStep::Begun && moving.to == *node;
        self.moving.as_ref().is_some_and(is_target) && !self.slots.contains(node)
    }

    /// Returns the record that results from `step`.
    ///
    /// # Errors
    ///
    /// The errors of the method for that step.
    pub fn apply_step(&self, step: &RecordStep) -> Result<Self, MoveError> {
        match step {
            RecordStep::Begin { slot, to } => self.begin(*slot, to),
            RecordStep::Activate { fenced, sources } => self.activate(fenced, sources),
            RecordStep::Finish { fenced } => self.finish(fenced),
            RecordStep::Abort => self.abort(),
            RecordStep::Settle { known } => self.settle(known),
            RecordStep::Resize { slots } => self.resize(slots),
            RecordStep::RequireMembers { version } => Ok(self.require_members(*version)),
        }
    }

    /// The first step: `to` will replace the node in `slot`.
    ///
    /// # Errors
    /// If the shard has no such slot, has a move under way, or `to` fills that slot already.
    pub fn begin(&self, slot: u8, to: &NodeId) -> Result<Self, MoveError> {
        if let Some(SlotMove { slot, to, .. }) = self.moving.clone() {
            return Err(MoveError::Moving { slot, to });
        }
        let from = self.slots.get(usize::from(slot)).ok_or(MoveError::NoSuchSlot(slot))?;
        if from == to {
            return Err(MoveError::AlreadyOwner(to.clone()));
        }
        let moving = Some(SlotMove { slot, to: to.clone(), step: MoveStep::Begun });
        Ok(Self { epoch: self.epoch.next(), moving, ..self.clone() })
    }

    /// The second step: the new node starts to serve reads. `fenced` holds the nodes that have stored this
    /// epoch. `sources` holds those from which the new node has copied all data after they were fenced.
    ///
    /// # Errors
    ///
    /// If too few nodes are fenced or were copied from, or if no move is in its first step.
    pub fn activate(&self, fenced: &BTreeSet<NodeId>, sources: &BTreeSet<NodeId>) -> Result<Self, MoveError> {
        let moving = self.moving_in(MoveStep::Begun)?;
        self.check_fenced(fenced)?;
        if !self.covered_by(moving.slot, sources) {
            return Err(MoveError::NotCovered);
        }

        let epoch = self.epoch.next();
        let inherited = self.missing.iter().filter(|missing| sources.contains(&missing.node));
        let inherited = inherited.map(|missing| MissingRange { node: moving.to.clone(), ..missing.clone() });
        let missing = self.missing.changed(&MissingChange::Add(inherited.collect()), epoch);

        let moving = Some(SlotMove { step: MoveStep::Activated, ..moving.clone() });
        Ok(Self { epoch, moving, missing, ..self.clone() })
    }

    /// The last step: the new node becomes the slot's owner.
    ///
    /// # Errors
    ///
    /// If too few nodes have this epoch on their disks, or no move is in its second step.
    pub fn finish(&self, fenced: &BTreeSet<NodeId>) -> Result<Self, MoveError> {
        let moving = self.moving_in(MoveStep::Activated)?;
        self.check_fenced(fenced)?;
        let mut slots = self.slots.clone();
        slots[usize::from(moving.slot)] = moving.to.clone();
        Ok(Self { epoch: self.epoch.next(), slots, moving: None, ..self.clone() }.without_ranges_of_others())
    }

    /// Aborts the move, so that the slot stays with its old owner.
    ///
    /// # Errors
    ///
    /// If no move is in its first step. From the second step on, the new node may have served reads.
    pub fn abort(&self) -> Result<Self, MoveError> {
        self.moving_in(MoveStep::Begun)?;
        Ok(Self { epoch: self.epoch.next(), moving: None, ..self.clone() }.without_ranges_of_others())
    }

    /// Changes the number of slots and keeps the nodes. The same sets of nodes form a quorum under the old
    /// and the new record, so no node needs to be fenced first.
    ///
    /// # Errors
    ///
    /// If a slot is moving, or if the quorums would change.
    pub fn resize(&self, slots: &[NodeId]) -> Result<Self, MoveError> {
        if let Some(SlotMove { slot, to, .. }) = self.moving.clone() {
            return Err(MoveError::Moving { slot, to });
        }
        if !has_same_quorums(&self.slots, slots) {
            return Err(MoveError::QuorumsDiffer);
        }
        Ok(Self { epoch: self.epoch.next(), slots: slots.to_vec(), ..self.clone() }
            .without_ranges_of_others())
    }

    /// The slots for [`ShardRecord::resize`] to a replication factor; `None` if slots have to move first, or if there
    /// are as many slots already.
    pub fn resized(&self, replication_factor: u8) -> Option<Vec<NodeId>> {
        let wanted = usize::from(replication_factor);
        if self.slots.len() == wanted {
            return None;
        }
        let mut holders: Vec<NodeId> = self.holders().cloned().collect();
        holders.sort_by_key(|holder| {
            std::cmp::Reverse(self.slots.iter().filter(|node| *node == holder).count())
        });
        let slots: Vec<NodeId> = holders.iter().cycle().take(wanted).cloned().collect();
        has_same_quorums(&self.slots, &slots).then_some(slots)
    }

    /// Excludes readers whose member list is older than `version`, because they do not know all shards.
    #[must_use]
    pub fn require_members(&self, version: u64) -> Self {
        Self {
            epoch: self.epoch.next(),
            members_version_min: version.max(self.members_version_min),
            ..self.clone()
        }
    }

    /// Changes the missing ranges. The epoch stays if they do.
    #[must_use]
    pub fn change_missing(&self, change: &MissingChange) -> Self {
        let epoch = self.epoch.next();
        let missing = self.missing.changed(change, epoch);
        let next = Self { epoch, missing, ..self.clone() }.without_ranges_of_others();
        if next.missing == self.missing { self.clone() } else { next }
    }

    /// Removes the missing ranges of nodes that do not store the shard.
    pub(crate) fn without_ranges_of_others(self) -> Self {
        let missing = self.missing.iter().filter(|missing| self.is_writer(&missing.node)).cloned().collect();
        Self { missing, ..self }
    }

    /// The epoch of the last deletion; 0 if there was none.
    pub fn deleted_through(&self) -> Epoch {
        self.deletions.last().map_or(self.settled, |deletion| deletion.epoch)
    }

    /// Returns the deletions that `node` must apply to its copy before it acts on this record, given that it
    /// has applied those up to `done`.
    pub fn pending_deletions(&self, node: &NodeId, done: Epoch) -> Option<PendingDeletions> {
        let through = self.deleted_through();
        if done >= through || !self.is_writer(node) {
            return None;
        }
        let missing = self.deletions.iter().filter(|deletion| deletion.epoch > done);
        let selections = missing.flat_map(|deletion| deletion.selections.iter().cloned()).collect();
        Some(PendingDeletions { through, missed: self.settled > done, selections })
    }

    /// Adds a deletion. One that is already listed changes nothing.
    ///
    /// # Errors
    /// If too many deletions wait for some node.
    pub fn delete(&self, id: Uuid, selections: Vec<Selection>) -> Result<Self, MoveError> {
        if self.deletions.iter().any(|deletion| deletion.id == id) {
            return Ok(self.clone());
        }
        if self.deletions.len() >= DELETIONS_MAX {
            return Err(MoveError::TooManyDeletions);
        }
        let epoch = self.epoch.next();
        let mut deletions = self.deletions.clone();
        deletions.push(Deletion { id, epoch, selections });
        Ok(Self { epoch, deletions, ..self.clone() })
    }

    /// Drops the deletions from the record. `known` holds the nodes that have stored this epoch.
    ///
    /// # Errors
    ///
    /// If there are no deletions, or one of the shard's nodes is not known to have applied them.
    pub fn settle(&self, known: &BTreeSet<NodeId>) -> Result<Self, MoveError> {
        if self.deletions.is_empty() || !self.writers().all(|node| known.contains(node)) {
            return Err(MoveError::NotSettled);
        }
        let settled = self.deleted_through();
        Ok(Self { epoch: self.epoch.next(), deletions: Vec::new(), settled, ..self.clone() })
    }

    /// Returns whether these sources together have every write that was acknowledged before the move began.
    /// The slot's old owner suffices. Otherwise the sources must intersect every quorum.
    pub fn covered_by(&self, slot: u8, sources: &BTreeSet<NodeId>) -> bool {
        let leaving = usize::from(slot);
        let others = self.slots.iter().enumerate().filter(|(index, _)| *index != leaving);
        let others = others.filter(|(_, node)| sources.contains(*node)).count();
        self.slots.get(leaving).is_some_and(|node| sources.contains(node)) || others >= self.barrier()
    }

    fn moving_in(&self, step: MoveStep) -> Result<&SlotMove, MoveError> {
        self.moving.as_ref().filter(|moving| moving.step == step).ok_or(MoveError::NotMoving)
    }

    /// Fails if a quorum could still form under an older record.
    pub(crate) fn check_fenced(&self, fenced: &BTreeSet<NodeId>) -> Result<(), MoveError> {
        let known = self.slots.iter().filter(|node| fenced.contains(*node)).count();
        let needed = self.barrier();
        if known < needed { Err(MoveError::NotFenced { known, needed }) } else { Ok(()) }
    }
}

/// Returns whether the same sets of nodes form a majority in both slot lists.
fn has_same_quorums(now: &[NodeId], then: &[NodeId]) -> bool {
    let nodes: BTreeSet<&NodeId> = now.iter().chain(then).collect();
    if then.is_empty() || now.len().max(then.len()) > SLOTS_MAX {
        return false;
    }
    let is_quorum = |slots: &[NodeId], set: u32| {
        let is_in =
            |slot: &&NodeId| nodes.iter().zip(0..).any(|(node, bit)| node == slot && set & 1 << bit != 0);
        slots.iter().filter(is_in).count() > slots.len() / 2
    };
    (0..1_u32 << nodes.len()).all(|set| is_quorum(now, set) == is_quorum(then, set))
}

/// The kind of a request to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessKind {
    /// The request appends samples.
    Write,
    /// The request reads samples.
    Read,
}

/// The result of checking a request's epoch against the node's record of the shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceDecision {
    /// The epochs match: serve the request.
    Current,
    /// The request's epoch is lower than the record's: reject it, and return this newer record.
    Stale(ShardRecord),
    /// The request's epoch is higher than the record's: learn the newer record first.
    Behind,
    /// The record assigns this kind of request to other nodes.
    NotOwner,
}

/// Checks a request with `epoch` that reached `node`, whose own record of the shard is `mine`.
pub fn fence(mine: Option<&ShardRecord>, node: &NodeId, epoch: Epoch, access: AccessKind) -> FenceDecision {
    match mine {
        None => FenceDecision::Behind,
        Some(mine) if epoch < mine.epoch => FenceDecision::Stale(mine.clone()),
        Some(mine) if epoch > mine.epoch => FenceDecision::Behind,
        Some(mine) => {
            let serves = match access {
                AccessKind::Write => mine.is_writer(node),
                AccessKind::Read => mine.is_reader(node),
            };
            if serves { FenceDecision::Current } else { FenceDecision::NotOwner }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, set};

    fn record(names: &[&str]) -> ShardRecord {
        ShardRecord::stable(Epoch(5), names.iter().map(|name| node(name)).collect())
    }

    fn names<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> String {
        nodes.map(NodeId::as_str).collect()
    }

    #[test]
    fn a_slot_moves_in_three_steps() {
        let begun = record(&["a", "b", "c"]).begin(2, &node("d")).expect("begins");
        assert_eq!(
            (begun.epoch, names(begun.writers()), names(begun.readers())),
            (Epoch(6), "abcd".into(), "abc".into())
        );
        let pairs: Vec<String> = begun.slot_members().map(names).collect();
        assert_eq!(pairs, ["a", "b", "cd"]);
        let active = begun.activate(&set(&["a", "c"]), &set(&["c"])).expect("activates");
        assert_eq!(
            (active.epoch, names(active.writers()), names(active.readers())),
            (Epoch(7), "abcd".into(), "abd".into())
        );
        let done = active.finish(&set(&["a", "b"])).expect("finishes");
        assert_eq!(
            (done.epoch, names(done.writers()), names(done.readers())),
            (Epoch(8), "abd".into(), "abd".into())
        );
        assert_eq!(done.moving, None);
    }

    #[test]
    fn a_shard_gets_other_slots_only_with_the_same_quorums() {
        let slots = |names: &[&str]| record(names).slots;
        for (now, factor, then) in [
            (&["a"][..], 3, &["a", "a", "a"][..]),
            (&["a"], 5, &["a", "a", "a", "a", "a"]),
            (&["a", "b", "c"], 5, &["a", "b", "c", "a", "b"]),
            (&["b", "a", "a"], 1, &["a"]),
            (&["a", "b", "c", "b", "a"], 3, &["a", "b", "c"]),
        ] {
            let resized = record(now).resized(factor);
            assert_eq!(resized, Some(slots(then)), "{now:?}");
            let next = record(now).resize(&slots(then)).expect("the same quorums");
            assert_eq!((next.epoch, next.slots), (Epoch(6), slots(then)));
        }
        for (now, factor) in
            [(&["a", "b", "c"][..], 1), (&["a", "b", "c"], 3), (&["a", "b", "c", "d", "e"], 3)]
        {
            assert_eq!(record(now).resized(factor), None, "{now:?}");
        }
        assert_eq!(record(&["a", "b", "c"]).resize(&slots(&["a"])), Err(MoveError::QuorumsDiffer));
        assert_eq!(record(&["a"]).resize(&[]), Err(MoveError::QuorumsDiffer));
    }

    #[test]
    fn a_node_with_several_slots_is_written_to_once_and_votes_if_the_number_is_odd() {
        let begun = record(&["a", "b", "a"]).begin(2, &node("c")).expect("begins");
        assert_eq!((names(begun.writers()), names(begun.readers())), ("abc".into(), "aba".into()));
        assert_eq!(names(begun.voters().iter()), "a");
        assert_eq!(names(record(&["a", "b", "c"]).voters().iter()), "abc");
        let back = record(&["a", "b", "a"]).begin(1, &node("a")).expect("begins");
        assert!(!back.is_fetching(&node("a")), "it answers for its own slots");
    }

    #[test]
    fn each_step_requires_its_evidence() {
        let begun = record(&["a", "b", "c"]).begin(2, &node("d")).expect("begins");
        let too_few = MoveError::NotFenced { known: 1, needed: 2 };
        assert_eq!(begun.activate(&set(&["a", "d"]), &set(&["c"])), Err(too_few.clone()));
        assert_eq!(begun.activate(&set(&["a", "b"]), &set(&["a"])), Err(MoveError::NotCovered));
        assert_eq!(begun.finish(&set(&["a", "b"])), Err(MoveError::NotMoving));
        let active =
            begun.activate(&set(&["a", "b"]), &set(&["a", "b"])).expect("the leaving one may be dead");
        assert_eq!(active.finish(&set(&["a"])), Err(too_few));
        assert_eq!(active.abort(), Err(MoveError::NotMoving));
        let aborted = begun.abort().expect("aborts");
        assert_eq!(aborted, ShardRecord { epoch: Epoch(7), ..record(&["a", "b", "c"]) });
    }

    #[test]
    fn invalid_moves_are_rejected() {
        let stable = record(&["a", "b", "c"]);
        assert_eq!(stable.begin(2, &node("c")), Err(MoveError::AlreadyOwner(node("c"))));
        assert_eq!(stable.begin(3, &node("d")), Err(MoveError::NoSuchSlot(3)));
        let begun = stable.begin(0, &node("d")).expect("begins");
        assert_eq!(begun.begin(1, &node("e")), Err(MoveError::Moving { slot: 0, to: node("d") }));
    }

    #[test]
    fn a_single_replica_moves_from_itself_only() {
        let begun = record(&["a"]).begin(0, &node("b")).expect("begins");
        assert_eq!(begun.activate(&set(&["a"]), &set(&[])), Err(MoveError::NotCovered));
        let active = begun.activate(&set(&["a"]), &set(&["a"])).expect("activates");
        assert_eq!(names(active.finish(&set(&["a"])).expect("finishes").slots.iter()), "b");
    }

    #[test]
    fn deletions_are_listed_until_all_nodes_have_done_them() {
        let (first, second) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let begun = record(&["a", "b", "c"]).begin(2, &node("d")).expect("begins");
        assert_eq!(begun.settle(&set(&["a", "b", "c", "d"])), Err(MoveError::NotSettled));
        let one = begun.delete(first, Vec::new()).expect("deletes");
        assert_eq!((one.epoch, one.deleted_through(), one.settled), (Epoch(7), Epoch(7), Epoch(0)));
        assert_eq!(one.delete(first, Vec::new()), Ok(one.clone()));
        let active = one.activate(&set(&["a", "b"]), &set(&["c"])).expect("a move goes on");
        let two = active.delete(second, Vec::new()).expect("deletes");
        let in_force = [&["a", "c"][..], &["a", "d"], &["b", "c", "d"], &["a", "b"]]
            .map(|known| two.is_in_force(&set(known)));
        assert_eq!(in_force, [false, false, true, true], "old and new readers must be kept from a quorum");
        assert_eq!((two.epoch, two.deletions.len()), (Epoch(9), 2));
        assert_eq!(two.settle(&set(&["a", "b", "c"])), Err(MoveError::NotSettled), "the new node has not");
        let settled = two.settle(&set(&["a", "b", "c", "d"])).expect("all have");
        assert_eq!((settled.epoch, settled.deletions.len()), (Epoch(10), 0));
        assert_eq!((settled.settled, settled.deleted_through()), (Epoch(9), Epoch(9)));
        let overdue = |record: &ShardRecord, name, done| {
            record
                .pending_deletions(&node(name), Epoch(done))
                .map(|overdue| (overdue.through.0, overdue.missed))
        };
        assert_eq!(
            [0, 7, 8, 9].map(|done| overdue(&two, "d", done)),
            [Some((9, false)), Some((9, false)), Some((9, false)), None]
        );
        assert_eq!([8, 9].map(|done| overdue(&settled, "a", done)), [Some((9, true)), None]);
        assert_eq!(overdue(&two, "e", 0), None, "it stores nothing of the shard");
        let done = settled.finish(&set(&["a", "b"])).expect("finishes");
        assert_eq!((done.deleted_through(), names(done.slots.iter())), (Epoch(9), "abd".into()));
    }

    #[test]
    fn a_move_carries_the_missing_ranges_of_its_sources() {
        let lacking = |name, range| MissingRange {
            node: node(name),
            range,
            cause: crate::LossCause::DamagedSegment,
            since: Epoch(0),
        };
        let added = vec![lacking("a", 0..1), lacking("c", 5..9), lacking("x", 0..9)];
        let begun = record(&["a", "b", "c"]).change_missing(&MissingChange::Add(added));
        let begun = begun.begin(2, &node("d")).expect("begins");

        let moved_from = |sources: &[&str]| {
            let active = begun.activate(&set(&["a", "b"]), &set(sources)).expect("activates");
            let done = active.finish(&set(&["a", "b"])).expect("finishes");
            Vec::from_iter(done.missing.iter().map(|missing| format!("{} {:?}", missing.node, missing.range)))
        };
        assert_eq!(moved_from(&["c"]), ["a 0..1", "d 5..9"]);
        assert_eq!(moved_from(&["a", "b"]), ["a 0..1", "d 0..1"]);
        assert_eq!(begun.change_missing(&MissingChange::Clear(vec![lacking("b", 0..9)])), begun);
    }

    #[test]
    fn number_of_pending_deletions_is_limited() {
        let mut full = record(&["a", "b", "c"]);
        for id in 0..DELETIONS_MAX {
            full = full.delete(Uuid::from_u128(id as u128), Vec::new()).expect("deletes");
        }
        let more = full.delete(Uuid::max(), Vec::new());
        assert_eq!(more, Err(MoveError::TooManyDeletions));
        assert_eq!(
            full.begin(0, &node("d")).and_then(|begun| begun.abort()).expect("aborts").deletions.len(),
            8
        );
    }

    #[test]
    fn fence_checks_epoch_and_ownership() {
        let begun = record(&["a", "b", "c"]).begin(2, &node("d")).expect("begins");
        let judge = |name, epoch, access| fence(Some(&begun), &node(name), Epoch(epoch), access);
        assert_eq!(judge("a", 6, AccessKind::Read), FenceDecision::Current);
        assert_eq!(judge("d", 6, AccessKind::Write), FenceDecision::Current);
        assert_eq!(judge("d", 6, AccessKind::Read), FenceDecision::NotOwner);
        assert_eq!(judge("e", 6, AccessKind::Write), FenceDecision::NotOwner);
        assert_eq!(judge("a", 5, AccessKind::Write), FenceDecision::Stale(begun.clone()));
        assert_eq!(judge("a", 7, AccessKind::Read), FenceDecision::Behind);
        assert_eq!(fence(None, &node("a"), Epoch(1), AccessKind::Read), FenceDecision::Behind);
        let active = begun.activate(&set(&["a", "b"]), &set(&["c"])).expect("activates");
        assert_eq!(fence(Some(&active), &node("c"), Epoch(7), AccessKind::Read), FenceDecision::NotOwner);
        assert_eq!(fence(Some(&active), &node("c"), Epoch(7), AccessKind::Write), FenceDecision::Current);
        assert_eq!(fence(Some(&active), &node("d"), Epoch(7), AccessKind::Read), FenceDecision::Current);
    }

    #[test]
    fn records_without_move_fields_are_read() {
        let old: ShardRecord = serde_json::from_str(r#"{"epoch":1,"slots":["a"]}"#).expect("reads");
        assert_eq!(old, ShardRecord::stable(Epoch(1), vec![node("a")]));
    }
}
