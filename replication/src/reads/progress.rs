//! The read quorum tracker: records which replicas were called for which shards, and chooses the next ones.
//!
//! The tracker is pure, so that `scatter_gather` and the simulator (`tests/sim/`) share it. Every shard needs
//! responses from a quorum of its slots under one epoch. At first exactly a quorum is called. After a
//! failure, a rejection or a long delay, the next slot is called.
//!
//! This node comes first, then the live nodes of its zone, then the other live ones. If this node has the shard, the others
//! mostly only confirm its data, so it calls as few distinct nodes as it can: the next one by name, and so
//! on. Otherwise all shards start at the same position in their sorted replicas, the read's *rotation*. A read
//! therefore calls only one quorum in each cell, and different reads spread over all nodes. A node that fills
//! several slots is called once, and its response counts for each of them.
//!
//! A response does not count within the missing ranges of its replica. So a read is complete if each part of its time
//! range has a quorum, even if no replica has all of it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::{Fingerprint, Selection, ShardId};
use saturn_ring::{Epoch, MissingRanges, NodeId, Placement, ShardRecord};

use crate::MissingShard;

/// A read request to send to one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaCall {
    /// The replica's node.
    pub node: NodeId,
    /// The shards to read, each with the epoch that the response must have.
    pub shards: Vec<(ShardId, Epoch)>,
}

/// How well a replica can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It is alive and not overloaded, and traffic to it stays in the zone.
    Near,
    /// It is alive.
    Alive,
    /// It seems to be down.
    Down,
}

impl Reach {
    /// The reach of a replica whose zone does not matter.
    pub fn of(is_alive: bool) -> Self {
        if is_alive { Self::Alive } else { Self::Down }
    }
}

/// The progress of all shards of a read. `T` is a replica's response for one shard.
pub struct ReadProgress<T> {
    /// Ascending.
    shards: Vec<(ShardId, ShardRead<T>)>,
    rotation: usize,
    /// The sample times that are read.
    times: Range<i64>,
    /// The nodes that have responded for any shard.
    responders: BTreeSet<NodeId>,
}

struct ShardRead<T> {
    epoch: Epoch,
    quorum: usize,
    /// The record's nodes in call order, each with its number of slots.
    candidates: Candidates,
    /// Number of candidates that were called.
    called: usize,
    /// Number of slots whose node was called and has not responded.
    waiting: usize,
    responses: Vec<T>,
    /// The node of each slot that has responded. Their responses may already be merged.
    responded: Vec<NodeId>,
    /// The missing ranges that overlap the read.
    missing: MissingRanges,
    /// The fewest slots that have responded with intact data, for any part of the time range.
    intact: usize,
    failures: Vec<String>,
    restarts: u8,
}

/// Maximum number of times that a request restarts a shard under a newer record. A complete move produces
/// three records.
pub const RESTARTS_MAX: u8 = 8;

/// The rotation of a read. Repeated queries get the same one, so they find the replicas' caches filled.
pub(crate) fn rotation_of(selection: &Selection) -> usize {
    let hashes =
        selection.matchers.iter().map(|matcher| Fingerprint::of(&selection.tenant, matcher.value()).0);
    hashes.fold(0, u128::wrapping_add) as usize
}

/// Returns the nodes of a shard's record in call order, each with its number of slots. Live nodes that lack a part of
/// `times` follow the other live ones.
pub(crate) fn preference_order(
    record: &ShardRecord,
    (me, rotation): (&NodeId, usize),
    times: &Range<i64>,
    reach: impl Fn(&NodeId) -> Reach,
) -> Vec<(NodeId, usize)> {
    let mut slots: Vec<(NodeId, usize)> = Vec::with_capacity(record.slots.len());
    for reader in record.readers() {
        match slots.iter_mut().find(|(node, _)| node == reader) {
            Some((_, count)) => *count += 1,
            None => slots.push((reader.clone(), 1)),
        }
    }
    if slots.len() == 1 {
        return slots;
    }
    let (mine, others): (Vec<_>, Vec<_>) = slots.into_iter().partition(|(node, _)| node == me);
    let (mut alive, mut dead): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(node, _)| reach(node) != Reach::Down);
    for group in [&mut alive, &mut dead] {
        group.sort_unstable();
        let first = if mine.is_empty() { rotation } else { group.partition_point(|(node, _)| node < me) };
        let first = first % group.len().max(1);
        group.rotate_left(first);
    }
    alive.sort_by_key(|(node, _)| reach(node) != Reach::Near);

    let mut order: Vec<_> = mine.into_iter().chain(alive).collect();
    order.sort_by_key(|(node, _)| record.missing.lacks(node, times));
    order.extend(dead);
    order
}

/// A [`preference_order`].
type Candidates = Arc<[(NodeId, usize)]>;

/// Computes the [`preference_order`] of one read once for all shards with the same readers.
struct PreferenceOrders<'a, R> {
    caller: (&'a NodeId, usize),
    times: &'a Range<i64>,
    reach: R,
    known: Vec<Candidates>,
}

impl<'a, R: Fn(&NodeId) -> Reach> PreferenceOrders<'a, R> {
    fn new(caller: (&'a NodeId, usize), times: &'a Range<i64>, reach: R) -> Self {
        Self { caller, times, reach, known: Vec::new() }
    }

    fn of(&mut self, record: &ShardRecord) -> Candidates {
        let compute = || preference_order(record, self.caller, self.times, &self.reach).into();
        if !record.missing.is_empty() {
            return compute();
        }

        let has_same_readers = |order: &&Candidates| {
            order.iter().map(|(_, slots)| slots).sum::<usize>() == record.slots.len()
                && order
                    .iter()
                    .all(|(node, slots)| record.readers().filter(|own| *own == node).count() == *slots)
        };
        if let Some(order) = self.known.iter().find(has_same_readers) {
            return Arc::clone(order);
        }
        let order: Candidates = compute();
        self.known.push(Arc::clone(&order));
        order
    }
}

impl<T> ShardRead<T> {
    fn new(record: &ShardRecord, candidates: Candidates, times: &Range<i64>) -> Self {
        Self {
            epoch: record.epoch,
            quorum: record.quorum(),
            candidates,
            called: 0,
            waiting: 0,
            responses: Vec::new(),
            responded: Vec::new(),
            missing: record.missing.within(times).cloned().collect(),
            intact: 0,
            failures: Vec::new(),
            restarts: 0,
        }
    }

    fn is_complete(&self) -> bool {
        self.intact >= self.quorum
    }

    fn count_response(&mut self, node: &NodeId, slots: usize, times: &Range<i64>) {
        self.responded.extend(std::iter::repeat_n(node, slots).cloned());
        if self.missing.is_empty() {
            self.intact = self.responded.len();
            return;
        }

        let responded: Vec<&NodeId> = self.responded.iter().collect();
        while self.missing.uncovered(times, &responded, self.intact + 1).is_empty() && !self.is_complete() {
            self.intact += 1;
        }
    }

    /// Why the responses do not suffice, if replicas that lack samples are among them.
    fn describe_missing_ranges(&self) -> Option<String> {
        let of_responders = self.missing.iter().filter(|missing| self.responded.contains(&missing.node));
        let cause = of_responders.map(|missing| missing.cause).max()?;
        Some(format!(
            "replicas lack samples of this time range that {}: see `saturnctl shard missing` \
             (err-saturn-samples-missing)",
            cause.describe()
        ))
    }

    fn call_next(&mut self) -> Option<&(NodeId, usize)> {
        let next = self.candidates.get(self.called)?;
        self.called += 1;
        self.waiting += next.1;
        Some(next)
    }
}

impl<T> ReadProgress<T> {
    /// Creates the state of a read of `shards` and `times` that has not called any replica yet.
    pub fn new(
        placement: &Placement,
        shards: impl IntoIterator<Item = ShardId>,
        times: Range<i64>,
        (me, rotation): (&NodeId, usize),
        reach: impl Fn(&NodeId) -> Reach,
    ) -> Self {
        let mut orders = PreferenceOrders::new((me, rotation), &times, reach);
        let mut reads = Vec::with_capacity(placement.shards.len());
        reads.extend(shards.into_iter().filter_map(|shard| {
            let record = placement.record(shard)?;
            Some((shard, ShardRead::new(record, orders.of(record), &times)))
        }));
        if !reads.is_sorted_by_key(|(shard, _)| *shard) {
            reads.sort_unstable_by_key(|(shard, _)| *shard);
        }
        Self { shards: reads, rotation, times, responders: BTreeSet::new() }
    }

    /// Returns the calls that are needed for every shard to reach its quorum.
    pub fn needed_calls(&mut self) -> Vec<ReplicaCall> {
        self.next_calls(|read| read.quorum.saturating_sub(read.intact + read.waiting))
    }

    /// Returns one more call for every incomplete shard that has replicas left.
    pub fn hedge_calls(&mut self) -> Vec<ReplicaCall> {
        self.next_calls(|read| usize::from(!read.is_complete()))
    }

    /// Returns calls for `how_many` more slots of each shard, as far as slots are left.
    fn next_calls(&mut self, how_many: impl Fn(&ShardRead<T>) -> usize) -> Vec<ReplicaCall> {
        let mut calls: Vec<ReplicaCall> = Vec::new();
        for (shard, read) in &mut self.shards {
            let mut wanted = how_many(read);
            let epoch = read.epoch;
            while wanted > 0 {
                let Some((node, slots)) = read.call_next() else { break };
                match calls.iter_mut().find(|call| call.node == *node) {
                    Some(call) => call.shards.push((*shard, epoch)),
                    None => calls.push(ReplicaCall { node: node.clone(), shards: vec![(*shard, epoch)] }),
                }
                wanted = wanted.saturating_sub(*slots);
            }
        }
        calls.sort_unstable_by(|a, b| a.node.cmp(&b.node));
        calls
    }

    /// Records a replica's response for a shard.
    pub fn record_response(&mut self, shard: ShardId, epoch: Epoch, node: &NodeId, response: T) {
        let times = self.times.clone();
        if let Some((read, slots)) = self.awaited(shard, epoch, node) {
            read.responses.push(response);
            read.count_response(node, slots, &times);
            if !self.responders.contains(node) {
                self.responders.insert(node.clone());
            }
        }
    }

    /// Returns the nodes that have responded for any shard.
    pub fn responders(&self) -> &BTreeSet<NodeId> {
        &self.responders
    }

    /// Takes a shard's responses if there are several. The caller merges them and calls
    /// [`ReadProgress::put_back`].
    pub fn take_several(&mut self, shard: ShardId) -> Option<Vec<T>> {
        let read = find(&mut self.shards, shard).filter(|read| read.responses.len() > 1)?;
        Some(std::mem::take(&mut read.responses))
    }

    /// Stores the merged result of the responses from [`ReadProgress::take_several`].
    pub fn put_back(&mut self, shard: ShardId, response: T) {
        find(&mut self.shards, shard)
            .expect("the responses were taken from this shard")
            .responses
            .push(response);
    }

    /// Records that a replica failed for a shard.
    pub fn record_failure(&mut self, shard: ShardId, epoch: Epoch, node: &NodeId, reason: &str) {
        if let Some((read, _)) = self.awaited(shard, epoch, node) {
            read.failures.push(format!("{node}: {reason}"));
        }
    }

    /// Marks a node as no longer awaited for a shard. Returns the shard's state and the node's number of
    /// slots.
    fn awaited(&mut self, shard: ShardId, epoch: Epoch, node: &NodeId) -> Option<(&mut ShardRead<T>, usize)> {
        let read = find(&mut self.shards, shard)?;
        if read.epoch != epoch {
            return None; // A response to a call from before the shard was restarted.
        }
        let slots = read.candidates.iter().find(|(candidate, _)| candidate == node)?.1;
        read.waiting = read.waiting.saturating_sub(slots);
        Some((read, slots))
    }

    /// Restarts a shard under a newer record. Returns false and changes nothing if that has happened too often,
    /// or if the record is not newer.
    pub fn restart(
        &mut self,
        shard: ShardId,
        record: &ShardRecord,
        me: &NodeId,
        reach: impl Fn(&NodeId) -> Reach,
    ) -> bool {
        let Some(read) = find(&mut self.shards, shard) else { return false };
        if read.restarts >= RESTARTS_MAX || record.epoch <= read.epoch {
            return false;
        }
        let restarts = read.restarts + 1;
        let candidates = preference_order(record, (me, self.rotation), &self.times, reach);
        *read = ShardRead { restarts, ..ShardRead::new(record, candidates.into(), &self.times) };
        true
    }

    /// Whether the outcome is certain, whatever else arrives.
    pub fn is_done(&self) -> bool {
        self.shards.iter().all(|(_, read)| read.is_complete() || read.waiting == 0)
    }

    /// Returns all responses, and the shards without a quorum. `no_response` describes replicas that did not
    /// respond.
    pub fn finish(self, no_response: &str) -> (Vec<T>, Vec<MissingShard>) {
        let mut responses = Vec::with_capacity(2 * self.shards.len());
        let mut missing = Vec::new();
        for (shard, mut read) in self.shards {
            if !read.is_complete() {
                if read.waiting > 0 {
                    read.failures.push(format!("{} of its replicas: {no_response}", read.waiting));
                }
                read.failures.sort();
                read.failures.extend(read.describe_missing_ranges());
                let reason = read.failures.join("; ");
                let is_partly_read = !read.responded.is_empty();
                missing.push(MissingShard { shard, reason, is_partly_read });
            }
            responses.append(&mut read.responses);
        }
        (responses, missing)
    }
}

fn find<T>(reads: &mut [(ShardId, T)], shard: ShardId) -> Option<&mut T> {
    let at = reads.binary_search_by_key(&shard, |(shard, _)| *shard).ok()?;
    Some(&mut reads[at].1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use saturn_ring::{ClusterId, Generation, LossCause, MissingRange, PlacementMember, Zone};
    use uuid::Uuid;

    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).expect("valid")
    }

    fn placement(nodes: &[&str], shards: u16, rf: u8) -> Placement {
        let member = |name: &&str| {
            PlacementMember::new(node(name), Generation(Uuid::nil()), Zone::new(name).expect("valid"))
        };
        let members: Vec<_> = nodes.iter().map(member).collect();
        Placement::form(ClusterId(Uuid::nil()), &members, shards, rf).expect("enough nodes")
    }

    fn begin<T>(placement: &Placement, me: &NodeId, is_alive: impl Fn(&NodeId) -> bool) -> ReadProgress<T> {
        ReadProgress::new(placement, (0..placement.shard_count()).map(ShardId), 0..100, (me, 0), |node| {
            Reach::of(is_alive(node))
        })
    }

    fn shards_called(calls: &[ReplicaCall]) -> BTreeMap<&str, usize> {
        calls.iter().map(|call| (call.node.as_str(), call.shards.len())).collect()
    }

    const FIRST: Epoch = Epoch::FIRST;

    #[test]
    fn exactly_a_quorum_is_called() {
        let placement = placement(&["a", "b", "c"], 64, 3);
        for (me, other) in [("a", "b"), ("b", "c"), ("c", "a")] {
            let mut read = begin::<u8>(&placement, &node(me), |_| true);
            assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([(me, 64), (other, 64)]));
            assert!(read.needed_calls().is_empty());
        }
    }

    #[test]
    fn read_calls_one_quorum_in_each_cell_and_reads_spread_over_all_nodes() {
        let member = |index: usize| {
            let zone = Zone::new(&format!("z{}", index % 3)).expect("valid");
            PlacementMember::new(node(&format!("n{index}")), Generation(Uuid::nil()), zone)
        };
        let mut members: Vec<_> = (0..30).map(member).collect();
        saturn_ring::fill_cells(&mut members, 3);
        let placement = Placement::form(ClusterId(Uuid::nil()), &members, 64, 3).expect("enough nodes");
        let mut calls_by_node: BTreeMap<NodeId, usize> = BTreeMap::new();
        for rotation in 0..3 {
            let (shards, me) = ((0..64).map(ShardId), node("frontend"));
            let calls =
                ReadProgress::<u8>::new(&placement, shards, 0..100, (&me, rotation), |_| Reach::Alive)
                    .needed_calls();
            assert_eq!(calls.len(), 20);
            calls.into_iter().for_each(|call| *calls_by_node.entry(call.node).or_default() += 1);
        }
        assert_eq!(calls_by_node.into_values().collect::<Vec<_>>(), [2; 30]);
    }

    #[test]
    fn a_node_without_the_shard_reads_from_its_own_zone() {
        let placement = placement(&["a", "b", "c"], 1, 3);
        let reach = |other: &NodeId| if *other == node("b") { Reach::Near } else { Reach::Alive };

        for rotation in 0..3 {
            let order =
                preference_order(&placement.shards[0], (&node("frontend"), rotation), &(0..100), reach);
            assert_eq!(order[0].0, node("b"));
        }
    }

    #[test]
    fn down_nodes_are_called_last() {
        let placement = placement(&["a", "b", "c"], 8, 3);
        let mut read = begin::<u8>(&placement, &node("a"), |id| *id != node("b"));
        assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([("a", 8), ("c", 8)]));
        assert_eq!(shards_called(&read.hedge_calls()), BTreeMap::from([("b", 8)]));
        assert!(read.hedge_calls().is_empty());
    }

    #[test]
    fn failure_calls_the_next_replica() {
        let placement = placement(&["a", "b", "c"], 1, 3);
        let shard = ShardId(0);
        let mut read = begin(&placement, &node("a"), |_| true);
        assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([("a", 1), ("b", 1)]));
        read.record_response(shard, FIRST, &node("a"), 'a');
        read.record_failure(shard, FIRST, &node("b"), "down");
        assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([("c", 1)]));
        assert!(!read.is_done());
        read.record_response(shard, FIRST, &node("c"), 'c');
        assert!(read.is_done());
        assert_eq!(read.finish("silent"), (vec!['a', 'c'], vec![]));
    }

    #[test]
    fn a_shard_without_quorum_is_missing() {
        let placement = placement(&["a", "b", "c"], 1, 3);
        let shard = ShardId(0);
        let mut read = begin(&placement, &node("a"), |_| true);
        read.needed_calls();
        read.hedge_calls();
        read.record_response(shard, FIRST, &node("a"), 'a');
        read.record_failure(shard, FIRST, &node("b"), "down");
        assert!(!read.is_done());
        let reason = "1 of its replicas: silent; b: down".to_owned();
        assert_eq!(
            read.finish("silent"),
            (vec!['a'], vec![MissingShard { shard, reason, is_partly_read: true }])
        );
    }

    /// Reads the times 0 to 100 on node a. Returns the nodes that were called, and whether the result is complete.
    fn read_with_missing(ranges: &[(&str, Range<i64>)]) -> (String, bool) {
        let mut placement = placement(&["a", "b", "c"], 1, 3);
        let missing = |(name, range): &(&str, Range<i64>)| MissingRange {
            node: node(name),
            range: range.clone(),
            cause: LossCause::DamagedSegment,
            since: FIRST,
        };
        placement.shards[0].missing = ranges.iter().map(missing).collect();

        let mut read = begin(&placement, &node("a"), |_| true);
        let mut called = String::new();
        loop {
            let calls = read.needed_calls();
            if read.is_done() {
                return (called, read.finish("silent").1.is_empty());
            }
            for call in calls {
                called += call.node.as_str();
                read.record_response(ShardId(0), FIRST, &call.node, ());
            }
        }
    }

    #[test]
    fn a_replica_counts_only_outside_its_missing_ranges() {
        assert_eq!(read_with_missing(&[("a", 100..200)]), ("ab".into(), true));
        assert_eq!(read_with_missing(&[("a", 99..200)]), ("bc".into(), true));
        assert_eq!(read_with_missing(&[("a", 0..10), ("b", 10..20), ("c", 20..30)]), ("abc".into(), true));
        assert_eq!(read_with_missing(&[("a", 0..11), ("b", 10..20)]), ("acb".into(), false));
    }

    #[test]
    fn a_newer_record_starts_the_shard_over_a_few_times() {
        let placement = placement(&["a", "b", "c"], 1, 3);
        let (shard, me) = (ShardId(0), node("a"));
        let mut read = begin(&placement, &me, |_| true);
        read.needed_calls();
        read.record_response(shard, FIRST, &node("a"), 'a');
        let at = |epoch| ShardRecord { epoch: Epoch(epoch), ..placement.shards[0].clone() };
        assert!(read.restart(shard, &at(2), &me, |_| Reach::Alive));
        read.record_response(shard, FIRST, &node("b"), 'b');
        assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([("a", 1), ("b", 1)]));
        assert!(!read.restart(shard, &at(2), &me, |_| Reach::Alive), "it is not newer");
        let max = u64::from(RESTARTS_MAX) + 1;
        assert!((3..=max).all(|epoch| read.restart(shard, &at(epoch), &me, |_| Reach::Alive)));
        assert!(!read.restart(shard, &at(max + 1), &me, |_| Reach::Alive));
        assert_eq!(read.finish("silent").0, Vec::<char>::new());
    }

    #[test]
    fn node_with_several_slots_is_called_once_and_counts_for_each() {
        let mut placement = placement(&["a", "b", "c"], 1, 3);
        placement.shards[0].slots = ["a", "b", "a"].map(node).to_vec();
        let mut read = begin(&placement, &node("b"), |_| true);
        assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([("a", 1), ("b", 1)]));
        read.record_response(ShardId(0), FIRST, &node("b"), 'b');
        assert!(!read.is_done());
        read.record_response(ShardId(0), FIRST, &node("a"), 'a');
        assert!(read.is_done());
        let mut alone = begin::<char>(&placement, &node("a"), |_| true);
        assert_eq!(shards_called(&alone.needed_calls()), BTreeMap::from([("a", 1)]));
    }

    #[test]
    fn single_replica_is_called_alone() {
        let placement = placement(&["a"], 4, 1);
        let mut read = begin::<u8>(&placement, &node("a"), |_| true);
        assert_eq!(shards_called(&read.needed_calls()), BTreeMap::from([("a", 4)]));
        assert!(read.hedge_calls().is_empty());
    }
}
