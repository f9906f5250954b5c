//! Decides whether a replica has all samples of a missing range again, after it has copied from other replicas.
//!
//! Each acknowledged sample is on a quorum, so any *barrier* of intact slots has all of them. If fewer are intact, one
//! that has also caught up with all the writes that it missed has them too.

use std::ops::Range;

use saturn_proto::peer::shard_checksums_reply::Progress;
use saturn_ring::{LossCause, MissingRange, NodeId, ShardRecord};

/// A replica whose samples of the range were copied.
#[derive(Clone, Debug)]
pub(super) struct Copied {
    pub(super) node: NodeId,
    pub(super) progress: Progress,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Complete,
    /// More may become available, for this reason.
    Waiting(String),
    /// The other replicas have given all they have, and that may not be all.
    NoSource(String),
}

/// Whether a node has not lost the same samples.
pub(super) fn is_intact(record: &ShardRecord, node: &NodeId, range: &Range<i64>, cause: LossCause) -> bool {
    // If all nodes return from snapshots, their union is the state that the operator wants.
    let is_harmless =
        |theirs: LossCause| theirs == LossCause::OlderSnapshot && cause == LossCause::OlderSnapshot;
    record.missing.within(range).all(|missing| missing.node != *node || is_harmless(missing.cause))
}

pub(super) fn judge(record: &ShardRecord, missing: &MissingRange, copied: &[Copied]) -> Verdict {
    let MissingRange { node: me, range, cause, .. } = missing;
    let intact: Vec<&Copied> =
        copied.iter().filter(|copy| is_intact(record, &copy.node, range, *cause)).collect();
    let intact_slots =
        record.slots.iter().filter(|slot| intact.iter().any(|copy| copy.node == **slot)).count();
    // All replicas restore the same objects.
    if intact_slots >= record.barrier() || cause.is_restore() && intact_slots > 0 {
        return Verdict::Complete;
    }

    let is_copied = |node: &NodeId| copied.iter().any(|copy| copy.node == *node);
    if let Some(node) = record.holders().find(|node| *node != me && !is_copied(node)) {
        return Verdict::Waiting(format!("{node} may have samples that the other replicas lack"));
    }

    let first_with = |progress| intact.iter().find(|copy| copy.progress == progress).map(|copy| &copy.node);
    if first_with(Progress::Current).is_some() || *cause == LossCause::OlderSnapshot && intact_slots > 0 {
        return Verdict::Complete;
    }
    if let Some(node) = first_with(Progress::CatchingUp) {
        return Verdict::Waiting(format!("{node}, the only intact replica, is catching up"));
    }
    Verdict::NoSource(match first_with(Progress::Unconfirmed) {
        Some(node) => format!("{node}, the only intact replica, may have missed writes while it was down"),
        None => "no replica is intact".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use Progress::{CatchingUp, Current, Unconfirmed};
    use saturn_ring::Epoch;

    use super::*;

    fn node(name: char) -> NodeId {
        NodeId::new(&name.to_string()).unwrap()
    }

    /// The verdict for node a, if the nodes `lacking` lack the same range.
    fn verdict(slots: &str, lacking: &str, cause: LossCause, copied: &[(char, Progress)]) -> &'static str {
        let missing = |name| MissingRange { node: node(name), range: 0..10, cause, since: Epoch(1) };
        let mut record = ShardRecord::stable(Epoch(1), slots.chars().map(node).collect());
        record.missing = lacking.chars().map(missing).collect();

        let copied = Vec::from_iter(
            copied.iter().map(|(name, progress)| Copied { node: node(*name), progress: *progress }),
        );
        match judge(&record, &missing('a'), &copied) {
            Verdict::Complete => "complete",
            Verdict::Waiting(_) => "waiting",
            Verdict::NoSource(_) => "no source",
        }
    }

    #[test]
    fn a_barrier_of_intact_replicas_has_everything() {
        let of = |slots, copied| verdict(slots, "a", LossCause::NewDisk, copied);
        assert_eq!(of("abc", &[('b', Current)]), "waiting");
        assert_eq!(of("abc", &[('b', CatchingUp), ('c', CatchingUp)]), "complete");
        assert_eq!(of("abcde", &[('b', CatchingUp), ('c', CatchingUp), ('e', CatchingUp)]), "complete");
        assert_eq!(of("a", &[]), "no source");
    }

    #[test]
    fn the_only_intact_replica_must_have_missed_no_writes() {
        let with =
            |progress| verdict("abc", "ab", LossCause::DamagedStorage, &[('b', Current), ('c', progress)]);
        assert_eq!([Current, CatchingUp, Unconfirmed].map(with), ["complete", "waiting", "no source"]);
    }

    #[test]
    fn only_snapshots_and_restores_need_less() {
        let both = [('b', Current), ('c', Current)];
        assert_eq!(verdict("abc", "abc", LossCause::RolledBack, &both), "no source");
        assert_eq!(verdict("abc", "abc", LossCause::OlderSnapshot, &both), "complete");
        assert_eq!(verdict("abc", "ab", LossCause::Restore, &[('c', CatchingUp)]), "complete");
        assert_eq!(verdict("abc", "abc", LossCause::Restore, &both), "no source");
    }
}
