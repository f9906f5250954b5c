//! Model check of one shard's move. It explores all orders of events with one write, one reader, one
//! permanently lost node, coordinators with any past record, and arbitrarily delayed messages.
//!
//! The model uses tables of the production records, fences, quorums and conditions. Each variant disables one
//! rule, and shows that a counter-example appears without it.

use saturn_ring::{AccessKind, Epoch, FenceDecision, ShardRecord, fence};

use crate::model_checker::{self, NAMES, mask, node, nodes};

/// A move scenario: the slots' nodes, the moving slot, its target, and the nodes that may be lost. A node
/// that is a quorum by itself is never lost.
#[derive(Clone, Copy, Debug)]
struct Move {
    slots: &'static [usize],
    slot: usize,
    to: usize,
    may_be_lost: u8,
}

/// The common case: a move to a new node.
const USUAL: Move = Move { slots: &[0, 1, 2], slot: 2, to: 3, may_be_lost: 15 };

/// With a new replication factor, a node fills several slots.
const FOR_MORE_OR_FEWER_REPLICAS: [Move; 5] = [
    Move { slots: &[0, 0, 0], slot: 2, to: 3, may_be_lost: 14 },
    Move { slots: &[0, 1, 0], slot: 2, to: 3, may_be_lost: 14 },
    Move { slots: &[0, 1, 0], slot: 0, to: 3, may_be_lost: 14 },
    Move { slots: &[0, 1, 2], slot: 2, to: 0, may_be_lost: 14 },
    Move { slots: &[0, 1, 0], slot: 1, to: 0, may_be_lost: 14 },
];

/// No record yet.
const NONE: u8 = 9;
/// Stable, begun, activated, finished, and aborted, in this order.
const STABLE: usize = 0;
const BEGUN: usize = 1;
const ACTIVATED: usize = 2;
const FINISHED: usize = 3;
const ABORTED: usize = 4;
/// Bounds the search, in case a change of the rules makes it endless.
const STATES_MAX: usize = 3_000_000;

/// The protocol rules that are enabled.
#[derive(Clone, Copy, Debug)]
struct Rules {
    /// A moving slot needs both nodes. Without this rule, any two of the four suffice.
    pair: bool,
    write_fence: bool,
    read_fence: bool,
    /// The next step waits until enough slots know this one.
    barrier: bool,
    /// The target needs enough sources, all of them fenced. Without this rule, any one suffices.
    covered: bool,
    /// Activation is a step of its own.
    three_steps: bool,
}

const SHIPPED: Rules = Rules {
    pair: true,
    write_fence: true,
    read_fence: true,
    barrier: true,
    covered: true,
    three_steps: true,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The committed record.
    record: u8,
    /// The record that each node has on its disk.
    known: [u8; 4],
    /// The record under which the write was sent.
    write: u8,
    pending: u8,
    acks: u8,
    acked: bool,
    holders: u8,
    /// The nodes from which the target has fetched.
    sources: u8,
    lost: u8,
    /// The record under which the read was sent, and the nodes that returned no sample.
    read: u8,
    misses: u8,
}

/// The production code's decisions for this move, precomputed.
struct Table {
    /// The slot's old owner, its new owner, and the nodes that may be lost.
    from: u8,
    to: u8,
    may_be_lost: u8,
    records: [ShardRecord; 5],
    writers: [u8; 5],
    readers: [u8; 5],
    /// Indexed by the node's record, the node, and the request's record.
    write_rejected: [[[bool; 5]; 4]; 5],
    read_rejected: [[[bool; 5]; 4]; 5],
}

impl Table {
    fn new(Move { slots, slot, to, may_be_lost }: Move) -> Self {
        let stable = ShardRecord::stable(Epoch(1), slots.iter().copied().map(node).collect());
        let begun = stable.begin(slot as u8, &node(to)).expect("begins");
        let activated = begun.activate(&nodes(7), &nodes(7)).expect("activates");
        let finished = activated.finish(&nodes(7)).expect("finishes");
        let aborted = begun.abort().expect("aborts");
        let records = [stable, begun, activated, finished, aborted];
        // The abort and the activation are alternatives; both follow the same record.
        let refused = |access| {
            std::array::from_fn(|held| {
                std::array::from_fn(|index| {
                    std::array::from_fn(|asked| {
                        let epoch: Epoch = records[asked].epoch;
                        let verdict = fence(Some(&records[held]), &node(index), epoch, access);
                        // A lagging node receives the newer record and then serves the request.
                        !matches!(verdict, FenceDecision::Current | FenceDecision::Behind)
                    })
                })
            })
        };
        Self {
            from: 1 << slots[slot],
            to: 1 << to,
            may_be_lost,
            writers: std::array::from_fn(|i| mask(records[i].writers())),
            readers: std::array::from_fn(|i| mask(records[i].readers())),
            write_rejected: refused(AccessKind::Write),
            read_rejected: refused(AccessKind::Read),
            records,
        }
    }

    fn is_quorum(&self, rules: Rules, record: usize, acks: u8) -> bool {
        let acks = acks & self.writers[record];
        if !rules.pair {
            return acks.count_ones() >= 2;
        }
        let record = &self.records[record];
        record.slot_members().filter(|members| mask(members.clone()) & !acks == 0).count() >= record.quorum()
    }

    /// Returns whether responses from these nodes complete a read under this record.
    fn is_read_complete(&self, record: usize, nodes: u8) -> bool {
        let record = &self.records[record];
        record.readers().filter(|reader| mask(std::iter::once(*reader)) & nodes != 0).count()
            >= record.quorum()
    }

    /// Whether the step after a record may be committed.
    fn may_advance(&self, rules: Rules, state: &State) -> bool {
        let record = &self.records[state.record as usize];
        let knows = |index: &usize| state.known[*index] >= state.record && state.lost & 1 << index == 0;
        let fenced = if rules.barrier { (0..4).filter(knows).fold(0, |all, i| all | 1 << i) } else { 15 };
        if usize::from(state.record) == BEGUN {
            let sources = if rules.covered || state.sources == 0 { state.sources } else { 15 };
            record.activate(&nodes(fenced), &nodes(sources)).is_ok()
        } else {
            record.finish(&nodes(fenced)).is_ok()
        }
    }
}

/// The records that a coordinator may still act on.
fn past(rules: Rules, record: u8) -> Vec<u8> {
    match usize::from(record) {
        ABORTED => vec![0, 1, 4],
        FINISHED if !rules.three_steps => vec![0, 1, 3],
        _ => (0..=record).collect(),
    }
}

fn successors(table: &Table, rules: Rules, s: &State, next: &mut Vec<(State, String)>) {
    if s.write == NONE {
        for view in past(rules, s.record) {
            next.push((
                State { write: view, pending: table.writers[view as usize], ..*s },
                format!("a write is sent under {view}"),
            ));
        }
    }
    for index in 0..4 {
        node_steps(table, rules, s, index, next);
    }
    if s.write != NONE && !s.acked && table.is_quorum(rules, s.write.into(), s.acks) {
        next.push((State { acked: true, ..*s }, "the write is acked".into()));
    }
    if s.acked && s.read == NONE {
        for view in past(rules, s.record) {
            next.push((State { read: view, ..*s }, format!("a read is sent under {view}")));
        }
    }
    let advance =
        |record: usize| (State { record: record as u8, ..*s }, format!("record {record} is committed"));
    match usize::from(s.record) {
        STABLE => next.push(advance(BEGUN)),
        BEGUN => {
            if table.may_advance(rules, s) {
                next.push(advance(if rules.three_steps { ACTIVATED } else { FINISHED }));
            }
            next.push(advance(ABORTED));
        }
        ACTIVATED if table.may_advance(rules, s) => next.push(advance(FINISHED)),
        _ => {}
    }
    for (over, node) in [(FINISHED, table.from), (ABORTED, table.to)] {
        let knows = usize::from(s.known[node.trailing_zeros() as usize]) == over;
        let may_go = usize::from(s.record) == over && knows && table.writers[over] & node == 0;
        if may_go && s.holders & node != 0 {
            let name = NAMES[node.trailing_zeros() as usize];
            next.push((State { holders: s.holders & !node, ..*s }, format!("{name} deletes its copy")));
        }
    }
}

/// Adds the transitions of one node.
fn node_steps(table: &Table, rules: Rules, s: &State, index: usize, next: &mut Vec<(State, String)>) {
    let (bit, name) = (1_u8 << index, NAMES[index]);
    if s.lost & bit != 0 {
        return;
    }
    if s.lost == 0 && table.may_be_lost & bit != 0 {
        next.push((State { lost: bit, holders: s.holders & !bit, ..*s }, format!("{name} is lost for good")));
    }
    let learns = |state: &mut State, record: u8| state.known[index] = state.known[index].max(record);
    if s.pending & bit != 0 {
        let mut t = State { pending: s.pending & !bit, ..*s };
        if rules.write_fence && table.write_rejected[s.known[index] as usize][index][s.write as usize] {
            next.push((t, format!("{name} refuses the write")));
        } else {
            t.holders |= bit;
            t.acks |= bit;
            if rules.write_fence {
                learns(&mut t, s.write);
            }
            next.push((t, format!("{name} stores the write")));
        }
    }
    if s.known[index] < s.record {
        let mut t = *s;
        t.known[index] = s.record;
        next.push((t, format!("{name} learns record {}", s.record)));
    }
    let asked = s.read != NONE && table.readers[s.read as usize] & bit != 0;
    if asked && (s.misses | s.holders) & bit == 0 {
        let refused = table.read_rejected[s.known[index] as usize][index][s.read as usize];
        if !rules.read_fence || !refused {
            let mut t = State { misses: s.misses | bit, ..*s };
            if rules.read_fence {
                learns(&mut t, s.read);
            }
            next.push((t, format!("{name} answers the read with nothing")));
        }
    }
    let knows = usize::from(s.known[table.to.trailing_zeros() as usize]) >= BEGUN;
    let fetching = usize::from(s.record) == BEGUN && knows && s.lost & table.to == 0;
    let is_fenced = !rules.write_fence || usize::from(s.known[index]) >= BEGUN;
    let is_source = table.writers[STABLE] & bit != 0;
    if fetching && is_source && s.sources & bit == 0 && is_fenced {
        let found = if s.holders & bit != 0 { table.to } else { 0 };
        next.push((
            State { sources: s.sources | bit, holders: s.holders | found, ..*s },
            format!("the new node fetches from {name}"),
        ));
    }
}

/// Returns the number of states, and the first trace that loses a write or misses it in a read, if there is
/// one.
fn explore(rules: Rules, of: Move) -> (usize, Option<String>) {
    let table = Table::new(of);
    let first = State {
        record: 0,
        known: [0; 4],
        write: NONE,
        pending: 0,
        acks: 0,
        acked: false,
        holders: 0,
        sources: 0,
        lost: 0,
        read: NONE,
        misses: 0,
    };
    let verdict = |s: &State| {
        let lost = s.acked && s.holders & table.writers[s.record as usize] & !s.lost == 0;
        let missed = s.acked && s.read != NONE && table.is_read_complete(s.read.into(), s.misses);
        lost.then_some("LOST").or(missed.then_some("MISSED"))
    };
    model_checker::explore([first], STATES_MAX, |state, next| successors(&table, rules, state, next), verdict)
}

#[test]
fn the_shipped_protocol_loses_nothing_and_hides_nothing() {
    let (states, counter_example) = explore(SHIPPED, USUAL);
    assert_eq!(counter_example, None);
    assert!(states > 100_000, "only {states} states were explored");
}

#[test]
fn a_node_may_fill_several_slots() {
    let mut needing = 0;
    for of in FOR_MORE_OR_FEWER_REPLICAS {
        let (states, counter_example) = explore(SHIPPED, of);
        assert_eq!(counter_example, None, "{of:?}");
        assert!(states > 1_000, "{of:?}: only {states} states were explored");
        let (_, counter_example) = explore(Rules { barrier: false, covered: false, ..SHIPPED }, of);
        needing += usize::from(counter_example.is_some());
    }
    assert_eq!(needing, 3, "where another node begins or ceases to be a quorum alone, the rules are needed");
}

#[test]
fn every_rule_is_needed() {
    for (name, rules) in [
        ("any two of four acks", Rules { pair: false, ..SHIPPED }),
        ("no write fence", Rules { write_fence: false, ..SHIPPED }),
        ("no read fence", Rules { read_fence: false, ..SHIPPED }),
        ("no barrier", Rules { barrier: false, ..SHIPPED }),
        ("one source, whichever", Rules { covered: false, ..SHIPPED }),
        ("no activation", Rules { three_steps: false, ..SHIPPED }),
    ] {
        let (_, counter_example) = explore(rules, USUAL);
        assert!(counter_example.is_some(), "{name}: no counter-example was found");
    }
}
