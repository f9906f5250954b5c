//! The names that a metric has had. A selector for one of them reads the series of all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;

use crate::{METRIC_NAME, MatchOp, Matcher, MatcherError};

/// Maximum number of names of one metric. A query reads each of them.
const NAMES_MAX: usize = 8;

/// The renamed metrics of a tenant. They are read from a map of old names to new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct MetricAliases(Arc<BTreeMap<String, BTreeSet<String>>>);

impl TryFrom<BTreeMap<String, String>> for MetricAliases {
    type Error = String;

    fn try_from(renamed: BTreeMap<String, String>) -> Result<Self, String> {
        let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (old, new) in renamed {
            if old.is_empty() || new.is_empty() || old == new {
                return Err(format!("invalid alias {old:?}: {new:?}: expected an old and a new metric name"));
            }

            let known = [&old, &new].into_iter().filter_map(|name| all.get(name)).flatten().cloned();
            let names = BTreeSet::from_iter(known.chain([old.clone(), new.clone()]));
            if names.len() > NAMES_MAX {
                return Err(format!("the metric {new} has more than {NAMES_MAX} names"));
            }
            all.extend(names.iter().map(|name| (name.clone(), names.clone())));
        }
        Ok(Self(Arc::new(all)))
    }
}

impl MetricAliases {
    /// Whether no metric has an alias.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The other names of a metric.
    pub fn of<'a>(&'a self, metric: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.get(metric).into_iter().flatten().map(String::as_str).filter(move |name| *name != metric)
    }

    /// The metrics that a selector names, if any of them has an alias. A pattern that is no list names none.
    pub fn selected_by<'a>(&self, matchers: &'a [Matcher]) -> Option<Vec<&'a str>> {
        let of_name = || matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        let listed = of_name().find_map(Matcher::literal_values).filter(|_| !self.is_empty())?;
        let is_selected = |name: &&str| of_name().all(|matcher| matcher.matches(name));
        let names = Vec::from_iter(listed.iter().map(String::as_str).filter(is_selected));
        names.iter().any(|name| self.0.contains_key(*name)).then_some(names)
    }

    /// The same selector for the aliases of the metrics that it names, if they have any.
    ///
    /// # Errors
    /// If the request's work budget is exhausted.
    pub fn selector_of_aliases(&self, matchers: &[Matcher]) -> Result<Option<Vec<Matcher>>, MatcherError> {
        let Some(names) = self.selected_by(matchers) else { return Ok(None) };
        let aliases = Vec::from_iter(names.iter().flat_map(|name| self.of(name)).map(regex_syntax::escape));
        let of_name = Matcher::new(METRIC_NAME, MatchOp::Regex, &aliases.join("|"))?;
        let others = matchers.iter().filter(|matcher| matcher.name() != METRIC_NAME).cloned();
        Ok(Some(others.chain([of_name]).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aliases(pairs: &[(&str, &str)]) -> Result<MetricAliases, String> {
        BTreeMap::from_iter(pairs.iter().map(|(old, new)| ((*old).to_owned(), (*new).to_owned()))).try_into()
    }

    #[test]
    fn a_metric_that_was_renamed_twice_has_three_names() {
        let aliases = aliases(&[("c", "b.x"), ("a", "c"), ("d", "e")]).expect("valid");
        assert_eq!(Vec::from_iter(aliases.of("a")), ["b.x", "c"]);
        assert_eq!(Vec::from_iter(aliases.of("b.x")), ["a", "c"]);
        assert_eq!(aliases.of("f").count(), 0);

        let name = |op, value| Matcher::new(METRIC_NAME, op, value).expect("valid");
        let job = Matcher::new("job", MatchOp::Equal, "x").expect("valid");
        let of = |matchers: &[Matcher]| aliases.selector_of_aliases(matchers).expect("within the budget");
        assert_eq!(
            of(&[name(MatchOp::Equal, "a"), job.clone()]),
            Some(vec![job, name(MatchOp::Regex, r"b\.x|c")])
        );
        assert_eq!(of(&[name(MatchOp::Regex, "a|f"), name(MatchOp::NotEqual, "a")]), None);
        assert_eq!(of(&[name(MatchOp::Regex, "a.*")]), None);
    }

    #[test]
    fn a_metric_is_no_alias_of_itself() {
        assert!(aliases(&[("a", "a")]).is_err() && aliases(&[("a", "")]).is_err());
    }
}
