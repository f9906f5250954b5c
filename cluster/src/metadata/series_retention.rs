//! Resolves overlapping retention selectors. A series that matches several gets the longest period of each tier, but
//! the storage applies only the first rule that matches. So rules are added for the overlaps.

use std::cmp::Reverse;

use saturn_model::{MatchOp, Matcher};
use saturn_ring::Retentions;

/// Beyond this number of rules, a selector gets the longest periods of all that it may overlap. Each rule costs an
/// index query in each round of retention.
const RULES_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) matchers: Vec<Matcher>,
    pub(super) retentions: Retentions,
}

impl Rule {
    /// False only if no series can match both rules.
    fn may_overlap(&self, other: &Self) -> bool {
        let excludes = |one: &Self, other: &Self| {
            let mut required = one.matchers.iter().filter(|matcher| matcher.op() == MatchOp::Equal);
            required.any(|equal| {
                let rejects =
                    |matcher: &Matcher| matcher.name() == equal.name() && !matcher.matches(equal.value());
                other.matchers.iter().any(rejects)
            })
        };
        !excludes(self, other) && !excludes(other, self)
    }

    /// The rule for the series that match both, unless one of the two is already right for them.
    fn overlap(&self, other: &Self) -> Option<Self> {
        let retentions = self.retentions.longest_of_each(other.retentions);
        let is_needed =
            retentions != self.retentions && retentions != other.retentions && self.may_overlap(other);
        is_needed.then(|| Self { matchers: [&self.matchers[..], &other.matchers].concat(), retentions })
    }
}

/// Returns the rules for a tenant's selectors, in the order in which they must be tried.
pub(super) fn resolve(selectors: impl IntoIterator<Item = Rule>) -> Vec<Rule> {
    let mut rules: Vec<Rule> = Vec::new();
    for mut selector in selectors {
        let overlaps: Vec<Rule> = rules.iter().filter_map(|rule| rule.overlap(&selector)).collect();
        if overlaps.is_empty() || rules.len() + overlaps.len() < RULES_MAX {
            rules.extend(overlaps);
        } else {
            let overlapping = rules.iter().filter(|rule| rule.may_overlap(&selector));
            selector.retentions = overlapping
                .map(|rule| rule.retentions)
                .fold(selector.retentions, Retentions::longest_of_each);
        }
        rules.push(selector);
    }

    rules.sort_by_key(|rule| Reverse(rule.retentions));
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Selector `n` matches the series whose bit `n` is set.
    fn selectors(random: &mut fastrand::Rng, count: usize) -> Vec<Rule> {
        let selector = |bit: usize| Rule {
            matchers: vec![Matcher::new(&bit.to_string(), MatchOp::Equal, "1").expect("valid")],
            retentions: Retentions {
                raw: random.u64(1..4),
                tiers: std::array::from_fn(|_| random.u64(0..9)),
            },
        };
        (0..count).map(selector).collect()
    }

    fn matching(rules: &[Rule], series: u32) -> impl Iterator<Item = Retentions> {
        let is_set =
            move |matcher: &Matcher| series >> matcher.name().parse::<u32>().expect("a bit") & 1 == 1;
        rules.iter().filter(move |rule| rule.matchers.iter().all(is_set)).map(|rule| rule.retentions)
    }

    #[test]
    fn a_series_gets_the_longest_period_of_each_tier() {
        for seed in 0..20 {
            let selectors = selectors(&mut fastrand::Rng::with_seed(seed), 7);
            let rules = resolve(selectors.clone());
            for series in 0..1 << 7 {
                let expected = matching(&selectors, series).reduce(Retentions::longest_of_each);
                assert_eq!(matching(&rules, series).next(), expected, "seed {seed}, series {series:b}");
            }
        }
    }

    #[test]
    fn many_overlaps_never_shorten_a_period() {
        let mut random = fastrand::Rng::with_seed(1);
        let selectors = selectors(&mut random, 32);
        let rules = resolve(selectors.clone());
        assert!(rules.len() <= RULES_MAX + selectors.len());

        for _ in 0..2000 {
            let series = random.u32(..) & random.u32(..) & random.u32(..);
            let applied = matching(&rules, series).next();
            for asked in matching(&selectors, series) {
                assert_eq!(
                    applied.map(|applied| applied.longest_of_each(asked)),
                    applied,
                    "series {series:b}"
                );
            }
        }
    }

    #[test]
    fn disjoint_selectors_need_no_further_rules() {
        let mut selectors = selectors(&mut fastrand::Rng::with_seed(1), 20);
        for (number, selector) in selectors.iter_mut().enumerate() {
            selector.matchers =
                vec![Matcher::new("job", MatchOp::Equal, &number.to_string()).expect("valid")];
        }
        assert_eq!(resolve(selectors).len(), 20);
    }
}
