//! A breadth-first model checker for small models of four nodes. It returns the shortest trace to a
//! violation.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;

use saturn_ring::NodeId;

/// The nodes.
pub(crate) const NAMES: [&str; 4] = ["A", "B", "C", "D"];

/// The preceding state and the event that led from it.
type Predecessor<S> = Option<(S, String)>;

/// Returns the node with this index.
pub(crate) fn node(index: usize) -> NodeId {
    NodeId::new(NAMES[index]).expect("valid")
}

/// Returns the nodes whose bits are set.
pub(crate) fn nodes(mask: u8) -> BTreeSet<NodeId> {
    (0..4).filter(|index| mask & 1 << index != 0).map(node).collect()
}

/// Returns the bit mask of these nodes.
pub(crate) fn mask<'a>(members: impl Iterator<Item = &'a NodeId>) -> u8 {
    let bit = |member: &NodeId| {
        1_u8 << NAMES.iter().position(|name| *name == member.as_str()).expect("one of four")
    };
    members.map(bit).fold(0, |all, bit| all | bit)
}

/// Returns the number of reachable states, and the shortest trace to a state that `verdict` reports as a
/// violation, if there is one.
///
/// # Panics
///
/// If there are more than `states_max` states, which means that the rules make the search endless.
pub(crate) fn explore<S: Copy + Eq + Hash>(
    first: impl IntoIterator<Item = S>,
    states_max: usize,
    successors: impl Fn(&S, &mut Vec<(S, String)>),
    verdict: impl Fn(&S) -> Option<&'static str>,
) -> (usize, Option<String>) {
    let mut seen: HashMap<S, Predecessor<S>> = first.into_iter().map(|state| (state, None)).collect();
    let mut queue: VecDeque<S> = seen.keys().copied().collect();
    let mut next = Vec::new();
    while let Some(state) = queue.pop_front() {
        assert!(seen.len() < states_max, "the search does not end");
        if let Some(what) = verdict(&state) {
            return (seen.len(), Some(format!("{what}: {}", trace(&seen, state))));
        }
        successors(&state, &mut next);
        for (after, step) in next.drain(..) {
            if let Entry::Vacant(entry) = seen.entry(after) {
                entry.insert(Some((state, step)));
                queue.push_back(after);
            }
        }
    }
    (seen.len(), None)
}

fn trace<S: Copy + Eq + Hash>(seen: &HashMap<S, Predecessor<S>>, mut state: S) -> String {
    let mut steps = Vec::new();
    while let Some((before, step)) = &seen[&state] {
        steps.push(step.as_str());
        state = *before;
    }
    steps.reverse();
    steps.join("; ")
}
