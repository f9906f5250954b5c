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
/// A label that a smaller part of the total has does not divide it.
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
    let parts = Parts::of(&groups, contributions, &total);
    let mut candidates: Vec<Candidate> = Vec::new();
    for (attribute, members) in groups {
        let label = &parts.by_label[attribute.label.as_str()];
        let explained =
            Contribution::sum(members.iter().map(|index| &contributions[*index])).explained(&total);
        let share = parts.share(attribute);

        // Parts that changed by more than the total, alone or together, have mostly replaced others, as in a rollout.
        let accuracy = (1.0 - (1.0 - explained).abs()).min(explained / label.turnover.max(1.0));
        let score = accuracy - share;
        let stands_out = score >= SCORE_MIN && score >= LIFT_MIN * (1.0 - share);
        if !stands_out || members.len() == contributions.len() || !parts.is_comparable(label) {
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

/// The sums of the series that have a label or a label value.
#[derive(Default)]
struct Part {
    size: f64,
    weight: f64,
    /// The number of series that add something to the total.
    series: f64,
    /// The fraction of the change that the values have which moved in its direction.
    turnover: f64,
}

impl Part {
    fn add<'a>(&mut self, members: impl Iterator<Item = &'a Contribution> + Clone, total: &Contribution) {
        let sum = Contribution::sum(members.clone());
        self.size += sum.size;
        self.weight += sum.after.weight;
        self.series += members.filter(|one| !one.is_empty()).count() as f64;
        self.turnover += sum.explained(total).max(0.0);
    }
}

/// How the labels divide a total, whether they come from the series or from info metrics.
#[derive(Default)]
struct Parts<'a> {
    all: Part,
    by_label: BTreeMap<&'a str, Part>,
    by_value: BTreeMap<(&'a str, &'a str), Part>,
}

impl<'a> Parts<'a> {
    fn of(
        groups: &BTreeMap<&'a Attribute, Vec<usize>>,
        contributions: &[Contribution],
        total: &Contribution,
    ) -> Self {
        let mut parts = Self::default();
        parts.all.add(contributions.iter(), total);
        for (&Attribute { label, value, .. }, members) in groups {
            let members = members.iter().map(|index| &contributions[*index]);
            parts.by_label.entry(label).or_default().add(members.clone(), total);
            parts.by_value.entry((label, value)).or_default().add(members, total);
        }
        parts
    }

    /// The fraction of the total's size. For a label that has appeared with the change, that of its series.
    fn share(&self, Attribute { label, value, .. }: &Attribute) -> f64 {
        let part = &self.by_value[&(label.as_str(), value.as_str())];
        let has_size = self.by_label[label.as_str()].size > COVERAGE_MIN * self.all.size;
        if has_size { part.size / self.all.size } else { part.series / self.all.series }
    }

    /// A label of only a ratio's numerator, such as the type of an error, has no share of the denominator.
    fn is_comparable(&self, label: &Part) -> bool {
        label.weight >= COVERAGE_MIN * self.all.weight
    }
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
                size: if weight + later_weight > 0.0 { weight + later_weight } else { value },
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

        // Each old pod has lost more requests than the total, and its successor has gained most of them.
        let dip = |pod| if pod < 6 { [100.0, 0.0, 0.0, 0.0] } else { [0.0, 0.0, 80.0, 0.0] };
        assert_eq!(causes(dip), [""; 0]);
    }
}
