//! Model check of archiving one day of a shard. It explores all orders of these events: three replicas miss
//! writes and repair each other, a sample arrives late, leaders are replaced without noticing or die between
//! any two steps, and retention drops samples.
//!
//! The model uses the production index and its rules. Each variant disables one rule, and shows that an
//! acknowledged sample is lost without it.

use saturn_ring::{ArchiveIndex, ArchivedObject};

use crate::model_checker;

/// Bounds the search, in case a change of the rules makes it endless.
const STATES_MAX: usize = 12_000_000;
const REPLICAS: usize = 3;
const OBJECTS: usize = 4;
const TERMS: u8 = 3;
const DAY: &str = "day";
const NONE: u8 = u8::MAX;

/// The protocol rules that are enabled.
#[derive(Clone, Copy, Debug)]
struct Rules {
    /// A leader uploads only data that is identical on all replicas.
    alike: bool,
    /// A name is used once.
    new_names: bool,
    /// Replicas evict only data that a catalogue lists.
    listed_first: bool,
    /// Replicas compare their samples with the archive's.
    compare: bool,
    /// A leader spares objects of its own term.
    spare_own_term: bool,
    /// The group rejects leaders of past terms.
    terms: bool,
}

const SHIPPED: Rules = Rules {
    alike: true,
    new_names: true,
    listed_first: true,
    compare: true,
    spare_own_term: true,
    terms: true,
};

/// An object in the bucket. A `term` of 0 means no object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Object {
    term: u8,
    content: u8,
    is_there: bool,
}

/// The archive index of the group, or a leader's possibly stale view of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Index {
    /// Number of the object plus one, and its revision and content.
    object: u8,
    revision: u8,
    content: u8,
    replaced: u8,
    listed: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Leader {
    replica: u8,
    term: u8,
    index: Index,
    /// The object that the leader has uploaded but not yet added to the index, or `NONE`.
    uploaded: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The samples of each replica as bits, or `NONE` if they were evicted.
    held: [u8; REPLICAS],
    /// The acknowledged samples.
    acked: u8,
    /// The samples on which all replicas agreed at the last comparison, or `NONE` before the first.
    alike: u8,
    objects: [Object; OBJECTS],
    /// By revision: the object of the catalogue, plus one.
    catalogues: [u8; OBJECTS],
    index: Index,
    term: u8,
    /// The present leader, and the one before, which may not know that.
    leaders: [Option<Leader>; 2],
}

fn name(object: u8) -> String {
    object.to_string()
}

/// Converts the model's index to the production type.
fn to_archive_index(index: &Index) -> ArchiveIndex {
    let mut all = ArchiveIndex { listed: u64::from(index.listed), ..ArchiveIndex::default() };
    if let Some(object) = index.object.checked_sub(1) {
        let (revision, hash) = (u64::from(index.revision), u64::from(index.content));
        all.objects
            .insert(DAY.into(), ArchivedObject { name: name(object), revision, hash, ..Default::default() });
    }
    let replaced = (0..OBJECTS as u8).filter(|object| index.replaced & 1 << object != 0);
    all.replaced.extend(replaced.map(|object| (name(object), 0)));
    all
}

fn initial_state() -> State {
    State {
        held: [1; REPLICAS],
        acked: 1,
        alike: NONE,
        objects: [Object::default(); OBJECTS],
        catalogues: [0; OBJECTS],
        index: Index::default(),
        term: 0,
        leaders: [None; 2],
    }
}

fn replica_transitions(s: &State, next: &mut Vec<(State, String)>) {
    // Two of three replicas acknowledge the late sample. A replica that has evicted the day does not accept
    // it.
    for missing in 0..REPLICAS {
        let takes = (0..REPLICAS).filter(|replica| *replica != missing);
        if s.acked & 2 == 0 && takes.clone().all(|replica| s.held[replica] != NONE) {
            let mut t = State { acked: s.acked | 2, ..*s };
            takes.for_each(|replica| t.held[replica] |= 2);
            next.push((t, format!("a late sample reaches all but {missing}")));
        }
    }
    for (to, from) in (0..REPLICAS).flat_map(|to| (0..REPLICAS).map(move |from| (to, from))) {
        if s.held[to] != NONE && s.held[from] != NONE && s.held[to] | s.held[from] != s.held[to] {
            let mut t = *s;
            t.held[to] |= s.held[from];
            next.push((t, format!("{to} is repaired from {from}")));
        }
    }
    if s.held[0] != NONE && s.held.iter().all(|held| *held == s.held[0]) && s.alike != s.held[0] {
        next.push((State { alike: s.held[0], ..*s }, "all are compared".into()));
    }
}

fn retention_transitions(rules: Rules, s: &State, next: &mut Vec<(State, String)>) {
    let mut known = to_archive_index(&s.index);
    if !rules.listed_first {
        known.listed = known.revision();
    }
    for replica in (0..REPLICAS).filter(|replica| s.held[*replica] != NONE) {
        let hash = if rules.compare { u64::from(s.held[replica]) } else { u64::from(s.index.content) };
        if known.listed(DAY).is_some_and(|object| object.hash == hash) {
            let mut t = *s;
            t.held[replica] = NONE;
            next.push((t, format!("{replica} lets the day go")));
        }
    }
}

fn leader_transitions(rules: Rules, s: &State, next: &mut Vec<(State, String)>) {
    if s.term < TERMS {
        for replica in 0..REPLICAS as u8 {
            let leader = Leader { replica, term: s.term + 1, index: s.index, uploaded: NONE };
            let leaders = [Some(leader), s.leaders[0]];
            next.push((State { term: s.term + 1, leaders, ..*s }, format!("{replica} leads")));
        }
    }
    for (at, leader) in s.leaders.iter().enumerate().filter_map(|(at, leader)| Some((at, (*leader)?))) {
        let who = format!("the leader of term {}", leader.term);
        let with = |leader: Leader, t: State| {
            let mut t = t;
            t.leaders[at] = Some(leader);
            t
        };
        let is_heard = leader.term == s.term || !rules.terms;
        let held = s.held[usize::from(leader.replica)];
        // The leader uploads its samples if the archive has different ones.
        let is_due = held != NONE && (leader.index.object == 0 || leader.index.content != held);
        if leader.uploaded == NONE && is_due && (s.alike == held || !rules.alike) {
            let same = s
                .objects
                .iter()
                .position(|object| !rules.new_names && object.is_there && object.content == held);
            let free = s.objects.iter().position(|object| object.term == 0);
            if let Some(object) = same.or(free) {
                let mut t = *s;
                if same.is_none() {
                    t.objects[object] = Object { term: leader.term, content: held, is_there: true };
                }
                next.push((
                    with(Leader { uploaded: object as u8, ..leader }, t),
                    format!("{who} uploads {object}"),
                ));
            }
        }
        if leader.uploaded != NONE {
            let revision = to_archive_index(&leader.index).revision() as u8 + 1;
            let replaced = leader.index.object.checked_sub(1).map_or(0, |object| 1 << object);
            let index = Index {
                object: leader.uploaded + 1,
                revision,
                content: s.objects[usize::from(leader.uploaded)].content,
                replaced: (leader.index.replaced | replaced) & !(1 << leader.uploaded),
                listed: leader.index.listed,
            };
            let forgets = Leader { uploaded: NONE, ..leader };
            if is_heard && usize::from(revision) < OBJECTS {
                let t = State { index, ..*s };
                next.push((with(Leader { index, ..forgets }, t), format!("{who} names {}", leader.uploaded)));
            }
            next.push((with(forgets, *s), format!("{who} forgets {}", leader.uploaded)));
        }
        let known = to_archive_index(&leader.index);
        if known.is_unlisted() {
            let mut t = *s;
            let catalogue = &mut t.catalogues[known.revision() as usize];
            if *catalogue == 0 {
                *catalogue = leader.index.object;
            }
            next.push((t, format!("{who} writes catalogue {}", known.revision())));
            let index = Index { listed: known.revision() as u8, ..leader.index };
            if is_heard && t.catalogues == s.catalogues {
                next.push((
                    with(Leader { index, ..leader }, State { index, ..*s }),
                    format!("{who} notes the catalogue"),
                ));
            }
        }
        for (number, object) in s.objects.iter().enumerate().filter(|(_, object)| object.is_there) {
            let own = if rules.spare_own_term { leader.term } else { leader.term + 1 };
            if known.is_orphan(&name(number as u8), (u64::from(object.term), u64::from(own))) {
                let mut t = *s;
                t.objects[number].is_there = false;
                next.push((t, format!("{who} removes {number}")));
            }
        }
    }
}

/// Returns a violation unless all acknowledged samples can be read, and restored once no replica has them.
fn violation(s: &State) -> Option<&'static str> {
    let held = s.held.iter().filter(|held| **held != NONE).fold(0, |all, held| all | held);
    let missing = s.acked & !held;
    let content = |object: u8| {
        let object = object.checked_sub(1).map(|object| s.objects[usize::from(object)]);
        object.filter(|object| object.is_there).map_or(0, |object| object.content)
    };
    if missing & !content(s.index.object) != 0 {
        return Some("an acknowledged sample is lost");
    }
    let latest = s.catalogues.iter().rfind(|object| **object != 0).copied().unwrap_or(0);
    (missing & !content(latest) != 0).then_some("a restore lacks an acknowledged sample")
}

fn explore(rules: Rules) -> (usize, Option<String>) {
    let successors = |s: &State, next: &mut Vec<(State, String)>| {
        replica_transitions(s, next);
        retention_transitions(rules, s, next);
        leader_transitions(rules, s, next);
    };
    model_checker::explore([initial_state()], STATES_MAX, successors, violation)
}

#[test]
fn archiving_loses_no_acknowledged_sample() {
    let (states, trace) = explore(SHIPPED);
    assert_eq!(trace, None);
    println!("{states} states");
    assert!(states > 10_000, "{states} states: the model stands still");
}

#[test]
fn each_rule_is_needed() {
    for (rule, rules) in [
        ("alike", Rules { alike: false, ..SHIPPED }),
        ("new names", Rules { new_names: false, ..SHIPPED }),
        ("listed first", Rules { listed_first: false, ..SHIPPED }),
        ("compare", Rules { compare: false, ..SHIPPED }),
        ("spare own term", Rules { spare_own_term: false, ..SHIPPED }),
        ("terms", Rules { terms: false, ..SHIPPED }),
    ] {
        let (_, trace) = explore(rules);
        println!("without {rule}: {trace:?}");
        assert!(trace.is_some(), "nothing is lost without the rule {rule}");
    }
}
