//! Names of the failpoints in moves, alerting and archiving, at which tests crash a node.
//!
//! `cluster/src/runtime/failpoints.rs` kills the process at one of them. They are listed here so that tests can
//! iterate over them.

/// The role of the node that reaches a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveParticipant {
    /// The leader of the member list, which begins moves.
    Rebalancer,
    /// The leader of the shard's Raft group, which commits the steps of its record and updates the voters to
    /// match.
    GroupLeader,
    /// The node that gets the slot, which drives the move.
    Target,
    /// The node that loses the slot.
    Source,
}

/// The failpoints of a move, roughly in the order in which they are reached.
///
/// A step of a record is `asked` and `decided` on the proposing node. It is `committed` on the group's leader
/// and `adopted` on the proposing node, in both cases before other nodes are notified. `voters` refers to the
/// shard's group, and `metadata voters` to the group of the member list.
pub const MOVE_FAILPOINTS: &[(&str, MoveParticipant)] = &[
    ("metadata voters: learner added", MoveParticipant::Rebalancer),
    ("metadata voters: joint", MoveParticipant::Rebalancer),
    ("begin: asked", MoveParticipant::Rebalancer),
    ("begin: committed", MoveParticipant::GroupLeader),
    ("begin: decided", MoveParticipant::Rebalancer),
    ("begin: adopted", MoveParticipant::Rebalancer),
    ("voters: learner added", MoveParticipant::GroupLeader),
    ("fetch: begin adopted", MoveParticipant::Target),
    ("source: record adopted", MoveParticipant::Source),
    ("fetch: fenced", MoveParticipant::Target),
    ("source: frame sent", MoveParticipant::Source),
    ("fetch: frame received", MoveParticipant::Target),
    ("fetch: batch stored", MoveParticipant::Target),
    ("fetch: fetched", MoveParticipant::Target),
    ("activate: asked", MoveParticipant::Target),
    ("activate: committed", MoveParticipant::GroupLeader),
    ("activate: decided", MoveParticipant::Target),
    ("activate: adopted", MoveParticipant::Target),
    ("finish: asked", MoveParticipant::Target),
    ("finish: committed", MoveParticipant::GroupLeader),
    ("finish: decided", MoveParticipant::Target),
    ("finish: adopted", MoveParticipant::Target),
    ("voters: joint", MoveParticipant::GroupLeader),
    ("clean: compared", MoveParticipant::Source),
    ("clean: dropped", MoveParticipant::Source),
];

/// The failpoints of an archive upload, all on the leader of the shard's Raft group.
pub const ARCHIVE_FAILPOINTS: &[&str] =
    &["archive: uploaded", "archive: named", "archive: catalogue written", "archive: listed"];

/// The failpoints from a rule's result to its notification. Each is reached only if something changed.
pub const ALERTING_FAILPOINTS: &[&str] = &[
    "rules: evaluated",
    "rules: committed",
    "alerts: taken in",
    "notification: committed",
    "notification: sent",
    "notification: settled",
];

/// The failpoints inside a tenant's work: in each rule evaluation, and in the middle of the tenant's
/// deletion.
pub const TENANT_FAILPOINTS: &[&str] = &["rules: evaluating", "tenant deletion: entries purged"];
