//! Model check of one deletion in a shard, during which a slot may move. It explores all orders of these
//! events: one sample is acknowledged before the deletion, one read starts after it, nodes learn of records
//! at any time, appends are admitted and stored later, and replicas repair each other.
//!
//! The model uses the production records, fences and conditions. Each variant disables one rule, and shows
//! that a deleted sample is read again without it.

use std::collections::BTreeSet;

use saturn_model::{Selection, TenantId, TimestampMs};
use saturn_ring::{AccessKind, Epoch, FenceDecision, NodeId, ShardRecord, fence};
use uuid::Uuid;

use crate::model_checker::{self, NAMES, mask, node, nodes};

const D: usize = 3;
/// Bounds the search, in case a change of the rules makes it endless.
const STATES_MAX: usize = 8_000_000;
/// No request yet.
const NONE: u8 = u8::MAX;

/// The protocol rules that are enabled.
#[derive(Clone, Copy, Debug)]
struct Rules {
    /// A node deletes before it acts on the record.
    delete_first: bool,
    /// A node that deletes waits for the appends that it has admitted.
    wait_for_appends: bool,
    /// The deletion is acknowledged when enough readers know the record, not only enough slots.
    readers_count: bool,
    /// A source serves a fetch only under exactly the fetching node's record, and a fetch restarts under a
    /// new record.
    same_record: bool,
    /// A node rejects reads under past records.
    read_fence: bool,
}

const SHIPPED: Rules = Rules {
    delete_first: true,
    wait_for_appends: true,
    readers_count: true,
    same_record: true,
    read_fence: true,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The committed record.
    record: u8,
    /// The record that each node has on its disk.
    known: [u8; 4],
    /// The nodes that have applied the deletion.
    done: u8,
    /// The record under which the write was sent, the nodes to which it is in flight, and the nodes that have
    /// admitted but not stored it.
    write: u8,
    pending: u8,
    admitted: u8,
    /// The nodes that have stored the write, until they are a quorum.
    acks: u8,
    acked: bool,
    /// The nodes that hold the sample.
    holders: u8,
    /// The nodes from which D has fetched.
    sources: u8,
    /// Whether the deletion was acknowledged.
    answered: bool,
    /// The record under which the read was sent, the nodes that replied, and whether any of them returned the
    /// sample.
    read: u8,
    replies: u8,
    found: bool,
}

/// A record and the transition that produced it.
struct Step {
    record: ShardRecord,
    /// `None` for the first record.
    parent: Option<u8>,
    name: &'static str,
    is_deleted: bool,
}

/// All possible records: the steps of a move, with the deletion at any point.
struct Table {
    steps: Vec<Step>,
    /// For each record, its ancestors and itself, oldest first.
    ancestors: Vec<Vec<u8>>,
}

fn deleted(record: &ShardRecord) -> ShardRecord {
    let (start, end) = (TimestampMs(0), TimestampMs(9));
    let tenant = TenantId::new("demo").expect("valid");
    let selection = Selection { tenant, matchers: Vec::new(), start, end, windows: None };
    record.delete(Uuid::nil(), vec![selection]).expect("deletes")
}

impl Table {
    fn new() -> Self {
        let stable = ShardRecord::stable(Epoch(1), (0..3).map(node).collect());
        let mut steps = vec![Step { record: stable, parent: None, name: "stable", is_deleted: false }];
        let mut at = 0;
        while let Some(step) = steps.get(at) {
            let (record, is_deleted, all) = (step.record.clone(), step.is_deleted, nodes(15));
            let is_new = record.slots.contains(&node(2)) && step.name != "aborted";
            let mut after = Vec::new();
            if is_new {
                after.extend(record.begin(2, &node(D)).map(|next| (next, "begun", is_deleted)));
            }
            after.extend(record.activate(&all, &all).map(|next| (next, "activated", is_deleted)));
            after.extend(record.finish(&all).map(|next| (next, "finished", is_deleted)));
            after.extend(record.abort().map(|next| (next, "aborted", is_deleted)));
            if !is_deleted {
                let name = if step.name == "aborted" { "aborted" } else { "deleted" };
                after.push((deleted(&record), name, true));
            }
            for (record, name, is_deleted) in after {
                steps.push(Step { record, parent: Some(at as u8), name, is_deleted });
            }
            at += 1;
        }
        let past = |mut at: u8| {
            let mut past = vec![at];
            while let Some(parent) = steps[usize::from(at)].parent {
                past.insert(0, parent);
                at = parent;
            }
            past
        };
        let pasts = (0..steps.len() as u8).map(past).collect();
        Self { steps, ancestors: pasts }
    }

    fn record(&self, at: u8) -> &ShardRecord {
        &self.steps[usize::from(at)].record
    }

    fn follows(&self, later: u8, earlier: u8) -> bool {
        self.ancestors[usize::from(later)].contains(&earlier)
    }

    /// Returns the nodes that have this record or a later one.
    fn fenced(&self, s: &State, at: u8) -> BTreeSet<NodeId> {
        nodes((0..4).filter(|index| self.follows(s.known[*index], at)).fold(0, |all, index| all | 1 << index))
    }

    fn is_quorum(&self, at: u8, acks: u8) -> bool {
        let record = self.record(at);
        record.slot_members().filter(|members| mask(members.clone()) & !acks == 0).count() >= record.quorum()
    }

    /// Returns the record that a node has after it serves a request under record `requested`, or `None` if it
    /// rejects the request.
    fn serves(&self, held: u8, index: usize, requested: u8, access: AccessKind) -> Option<u8> {
        let verdict =
            |held: u8| fence(Some(self.record(held)), &node(index), self.record(requested).epoch, access);
        match verdict(held) {
            FenceDecision::Current => Some(held),
            // The node first receives the newer record.
            FenceDecision::Behind => (verdict(requested) == FenceDecision::Current).then_some(requested),
            FenceDecision::Stale(_) | FenceDecision::NotOwner => None,
        }
    }

    /// The node adopts a record, if it may now.
    fn adopt(&self, rules: Rules, s: &State, index: usize, at: u8) -> Option<State> {
        let (bit, mut t) = (1_u8 << index, *s);
        if s.known[index] == at {
            return Some(t);
        }
        t.known[index] = at;
        if index == D {
            t.sources = if rules.same_record { 0 } else { s.sources };
        }
        let done = if s.done & bit != 0 { self.record(at).deleted_through() } else { Epoch(0) };
        if self.record(at).pending_deletions(&node(index), done).is_some() && rules.delete_first {
            if rules.wait_for_appends && s.admitted & bit != 0 {
                return None;
            }
            t.holders &= !bit;
            t.done |= bit;
        }
        Some(t)
    }
}

fn successors(table: &Table, rules: Rules, s: &State, next: &mut Vec<(State, String)>) {
    let past = &table.ancestors[usize::from(s.record)];
    if s.write == NONE {
        for view in past {
            let pending = mask(table.record(*view).writers());
            next.push((State { write: *view, pending, ..*s }, format!("a write is sent under {view}")));
        }
    }
    if s.write != NONE && !s.acked && table.is_quorum(s.write, s.acks) {
        next.push((State { acked: true, acks: 0, ..*s }, "the write is acked".into()));
    }
    let deletion = past.iter().find(|at| table.steps[usize::from(**at)].is_deleted);
    if let Some(deletion) = deletion
        && !s.answered
    {
        let fenced = table.fenced(s, *deletion);
        let record = table.record(*deletion);
        let slots = record.slots.iter().filter(|node| fenced.contains(*node)).count();
        if record.is_in_force(&fenced) || !rules.readers_count && slots >= record.barrier() {
            next.push((State { answered: true, ..*s }, "the deletion is answered".into()));
        }
    }
    if s.answered && s.read == NONE {
        for view in past {
            next.push((State { read: *view, ..*s }, format!("a read is sent under {view}")));
        }
    }
    for index in 0..4 {
        node_steps(table, rules, s, index, next);
    }
    let fenced = table.fenced(s, s.record);
    for (at, step) in (0_u8..).zip(&table.steps).filter(|(_, step)| step.parent == Some(s.record)) {
        let now = table.record(s.record);
        let may = match step.name {
            _ if step.is_deleted && !table.steps[usize::from(s.record)].is_deleted => s.acked,
            "activated" => now.activate(&fenced, &nodes(s.sources)).is_ok(),
            "finished" => now.finish(&fenced).is_ok(),
            _ => true,
        };
        if may {
            next.push((State { record: at, ..*s }, format!("record {at} is committed: {}", step.name)));
        }
    }
}

/// Adds the transitions of one node.
fn node_steps(table: &Table, rules: Rules, s: &State, index: usize, next: &mut Vec<(State, String)>) {
    let (bit, name) = (1_u8 << index, NAMES[index]);
    if s.pending & bit != 0 {
        let refused = State { pending: s.pending & !bit, ..*s };
        match table.serves(s.known[index], index, s.write, AccessKind::Write) {
            None => next.push((refused, format!("{name} refuses the write"))),
            Some(at) => {
                next.extend(table.adopt(rules, &refused, index, at).map(|t| {
                    (State { admitted: t.admitted | bit, ..t }, format!("{name} lets the write in"))
                }))
            }
        }
    }
    if s.admitted & bit != 0 {
        let acks = if s.acked { 0 } else { s.acks | bit };
        let t = State { admitted: s.admitted & !bit, holders: s.holders | bit, acks, ..*s };
        next.push((t, format!("{name} stores the write")));
    }
    if s.known[index] != s.record {
        let adopted = table.adopt(rules, s, index, s.record);
        next.extend(adopted.map(|t| (t, format!("{name} adopts record {}", s.record))));
    }
    let overdue = table.record(s.known[index]).pending_deletions(&node(index), Epoch(0)).is_some();
    if !rules.delete_first && overdue && s.done & bit == 0 {
        let t = State { holders: s.holders & !bit, done: s.done | bit, ..*s };
        next.push((t, format!("{name} deletes at last")));
    }
    if s.read != NONE && s.replies & bit == 0 && table.record(s.read).is_reader(&node(index)) {
        let at = table.serves(s.known[index], index, s.read, AccessKind::Read);
        let at = if rules.read_fence { at } else { Some(s.known[index]) };
        next.extend(at.and_then(|at| table.adopt(rules, s, index, at)).map(|t| {
            let found = t.found || t.holders & bit != 0;
            (State { replies: t.replies | bit, found, ..t }, format!("{name} answers the read"))
        }));
    }
    copy_transitions(table, rules, s, index, next);
}

/// Adds the transitions in which D fetches from a node, or another replica repairs from it. The source waits
/// for its admitted appends.
fn copy_transitions(table: &Table, rules: Rules, s: &State, from: usize, next: &mut Vec<(State, String)>) {
    let bit = 1_u8 << from;
    for to in (0..4).filter(|to| *to != from) {
        let (mine, theirs) = (table.record(s.known[to]), table.record(s.known[from]));
        let same = s.known[to] == s.known[from] || !rules.same_record;
        if !same || !theirs.slots.contains(&node(from)) || !mine.is_writer(&node(to)) {
            continue;
        }
        let holders = s.holders | if s.holders & bit != 0 { 1 << to } else { 0 };
        if mine.is_fetching(&node(to)) {
            if s.sources & bit == 0 && s.admitted & bit == 0 {
                let t = State { holders, sources: s.sources | bit, ..*s };
                next.push((t, format!("D fetches from {}", NAMES[from])));
            }
        } else if holders != s.holders {
            next.push((State { holders, ..*s }, format!("{} repairs from {}", NAMES[to], NAMES[from])));
        }
    }
}

fn explore(rules: Rules) -> (usize, Option<String>) {
    let table = Table::new();
    let first = State {
        record: 0,
        known: [0; 4],
        done: 0,
        write: NONE,
        pending: 0,
        admitted: 0,
        acks: 0,
        acked: false,
        holders: 0,
        sources: 0,
        answered: false,
        read: NONE,
        replies: 0,
        found: false,
    };
    let verdict = |s: &State| (s.found && s.replies.count_ones() >= 2).then_some("READ AGAIN");
    model_checker::explore([first], STATES_MAX, |state, next| successors(&table, rules, state, next), verdict)
}

#[test]
fn deleted_sample_is_never_read_again_during_a_move() {
    let (states, counter_example) = explore(SHIPPED);
    assert_eq!(counter_example, None);
    assert!(states > 100_000, "only {states} states were explored");
}

#[test]
fn every_rule_of_deletions_is_needed() {
    for (name, rules) in [
        ("records first, deletions later", Rules { delete_first: false, ..SHIPPED }),
        ("no wait for appends", Rules { wait_for_appends: false, ..SHIPPED }),
        ("only slots count", Rules { readers_count: false, ..SHIPPED }),
        ("any record of who gives and takes", Rules { same_record: false, ..SHIPPED }),
        ("no read fence", Rules { read_fence: false, ..SHIPPED }),
    ] {
        let (_, counter_example) = explore(rules);
        assert!(counter_example.is_some(), "{name}: no counter-example was found");
    }
}
