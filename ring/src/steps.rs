//! Names of the failpoints in moves, alerting and archiving, at which tests crash a node.
//!
//! `cluster/src/failpoints.rs` kills the process at one of them. They are listed here so that tests can
//! iterate over them.

/// The role of the node that reaches a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Participant {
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
pub const STEPS: &[(&str, Participant)] = &[
    ("metadata voters: learner added", Participant::Rebalancer),
    ("metadata voters: joint", Participant::Rebalancer),
    ("begin: asked", Participant::Rebalancer),
    ("begin: committed", Participant::GroupLeader),
    ("begin: decided", Participant::Rebalancer),
    ("begin: adopted", Participant::Rebalancer),
    ("voters: learner added", Participant::GroupLeader),
    ("fetch: begin adopted", Participant::Target),
    ("source: record adopted", Participant::Source),
    ("fetch: fenced", Participant::Target),
    ("source: frame sent", Participant::Source),
    ("fetch: frame received", Participant::Target),
    ("fetch: batch stored", Participant::Target),
    ("fetch: fetched", Participant::Target),
    ("activate: asked", Participant::Target),
    ("activate: committed", Participant::GroupLeader),
    ("activate: decided", Participant::Target),
    ("activate: adopted", Participant::Target),
    ("finish: asked", Participant::Target),
    ("finish: committed", Participant::GroupLeader),
    ("finish: decided", Participant::Target),
    ("finish: adopted", Participant::Target),
    ("voters: joint", Participant::GroupLeader),
    ("clean: compared", Participant::Source),
    ("clean: dropped", Participant::Source),
];

/// The failpoints of an archive upload, all on the leader of the shard's Raft group.
pub const ARCHIVE_STEPS: &[&str] =
    &["archive: uploaded", "archive: named", "archive: catalogue written", "archive: listed"];

/// The failpoints from a rule's result to its notification. Each is reached only if something changed.
pub const ALERTING_STEPS: &[&str] = &[
    "rules: evaluated",
    "rules: committed",
    "alerts: taken in",
    "notification: committed",
    "notification: sent",
    "notification: settled",
];
