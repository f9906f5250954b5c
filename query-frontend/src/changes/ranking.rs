//! Ranks label values by how much more of a change they account for than of the total.
//!
//! A bad node accounts for all of a change, and so does its zone. The node ranks first, because it is the smaller part.

use std::collections::{BTreeMap, BTreeSet};

use super::attributes::{Attribute, Attributes, NODE};
use super::contribution::Contribution;

const CANDIDATES_MAX: usize = 10;
/// A label value must account for this much more of the change than of the total.
const SCORE_MIN: f64 = 0.1;
/// It must also account for this fraction of the change that its share leaves open.
const LIFT_MIN: f64 = 0.3;
/// A label that fewer of the weights have is not compared.
const COVERAGE_MIN: f64 = 0.01;

/// A label value that explains a change.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) attribute: Attribute,
    /// Other label values of exactly the same series.
    pub(super) equivalents: Vec<Attribute>,
    /// The indexes of its contributions.
    pub(super) members: Vec<usize>,
    pub(super) explained: f64,
    pub(super) share: f64,
    score: f64,
}

impl Candidate {
    /// The name of the node, if this is one.
    pub(super) fn node(&self) -> Option<&str> {
        let mut all = std::iter::once(&self.attribute).chain(&self.equivalents);
        all.find(|attribute| attribute.label == NODE).map(|attribute| attribute.value.as_str())
    }
}

/// Returns the likely causes, best first. The series' own labels in `ignored` are none.
pub(super) fn rank(
    contributions: &[Contribution],
    attributes: &Attributes,
    ignored: &BTreeSet<&str>,
) -> Vec<Candidate> {
    let mut groups: BTreeMap<&Attribute, Vec<usize>> = BTreeMap::new();
    for (index, attributes) in attributes.0.iter().enumerate() {
        for attribute in
            attributes.iter().filter(|one| one.source.is_some() || !ignored.contains(one.label.as_str()))
        {
            groups.entry(attribute).or_default().push(index);
        }
    }

    let total = Contribution::sum(contributions);
    let comparable = comparable_labels(&groups, contributions, &total);
    let mut candidates: Vec<Candidate> = Vec::new();
    for (attribute, members) in groups {
        let part = Contribution::sum(members.iter().map(|index| &contributions[*index]));
        let explained = part.explained(&total);
        let share = part.share(&total).unwrap_or(members.len() as f64 / contributions.len() as f64);

        // A part that changed by more than the total has mostly replaced another one, as in a rollout.
        let score = 1.0 - (1.0 - explained).abs() - share;
        let stands_out = score >= SCORE_MIN && score >= LIFT_MIN * (1.0 - share);
        if !stands_out
            || members.len() == contributions.len()
            || !comparable.contains(attribute.label.as_str())
        {
            continue;
        }
        match candidates.iter_mut().find(|known| known.members == members) {
            Some(known) => known.equivalents.push(attribute.clone()),
            None => {
                let attribute = attribute.clone();
                candidates.push(Candidate {
                    attribute,
                    equivalents: Vec::new(),
                    members,
                    explained,
                    share,
                    score,
                });
            }
        }
    }

    candidates.sort_by(|a, b| b.score.total_cmp(&a.score));
    candidates.truncate(CANDIDATES_MAX);
    candidates
}

/// The labels by which the total can be divided. A label of only a ratio's numerator, such as the type of an error, has
/// no share of the denominator.
fn comparable_labels<'a>(
    groups: &BTreeMap<&'a Attribute, Vec<usize>>,
    contributions: &[Contribution],
    total: &Contribution,
) -> BTreeSet<&'a str> {
    let mut weights: BTreeMap<&'a str, f64> = BTreeMap::new();
    for (attribute, members) in groups {
        let weight: f64 = members.iter().map(|index| contributions[*index].after.weight).sum();
        *weights.entry(attribute.label.as_str()).or_default() += weight;
    }
    weights
        .into_iter()
        .filter(|(_, weight)| *weight >= COVERAGE_MIN * total.after.weight)
        .map(|(label, _)| label)
        .collect()
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::super::contribution::Amounts;
    use super::*;

    /// The causes among 12 pods on 6 nodes in 3 zones. `amounts` returns a pod's value and weight before and after.
    fn causes(amounts: impl Fn(usize) -> [f64; 4]) -> Vec<String> {
        let contribution = |pod: usize| {
            let [id, node, zone, version] = [pod, pod % 6, pod % 3, pod / 6].map(|number| number.to_string());
            let pairs =
                [("job", "api"), ("pod", &*id), ("node", &*node), ("zone", &*zone), ("version", &*version)];
            let [value, weight, later_value, later_weight] = amounts(pod);
            Contribution {
                labels: Labels::from_pairs(pairs).unwrap(),
                before: Amounts { value, weight },
                after: Amounts { value: later_value, weight: later_weight },
            }
        };
        let contributions = Vec::from_iter((0..12).map(contribution));
        let ranked = rank(&contributions, &Attributes::of_labels(&contributions), &BTreeSet::new());
        ranked.iter().map(|one| format!("{}={}", one.attribute.label, one.attribute.value)).collect()
    }

    #[test]
    fn the_smallest_part_that_explains_all_ranks_first() {
        let errors = |is_bad| [1.0, 100.0, if is_bad { 30.0 } else { 1.0 }, 100.0];
        assert_eq!(causes(|pod| errors(pod % 6 == 4))[..2], ["node=4", "zone=1"]);
        assert_eq!(causes(|pod| errors(pod % 3 == 1))[0], "zone=1");
        assert_eq!(causes(|_| errors(true)), [""; 0]);
    }

    #[test]
    fn a_rollout_is_the_cause_only_if_its_pods_differ() {
        let rollout = |pod, errors| if pod < 6 { [1.0, 100.0, 0.0, 0.0] } else { [0.0, 0.0, errors, 100.0] };
        assert_eq!(causes(|pod| rollout(pod, 20.0))[0], "version=1");
        assert_eq!(causes(|pod| rollout(pod, if pod == 7 { 50.0 } else { 1.0 }))[0], "pod=7");

        let requests = |pod| if pod < 6 { [100.0, 0.0, 0.0, 0.0] } else { [0.0, 0.0, 110.0, 0.0] };
        assert_eq!(causes(requests), [""; 0]);
    }
}
