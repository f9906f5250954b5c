//! The series that a recording rule writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::{Labels, METRIC_NAME};

use super::group::{Rule, RuleGroup};

/// A set of series. It can be large, and each evaluation copies the state of its group, so clones share it.
#[derive(Clone, Debug, Default, PartialEq, Eq, derive_more::Deref)]
#[deref(forward)]
pub struct RecordedSeries(Arc<foldhash::HashSet<Labels>>);

impl RecordedSeries {
    pub(super) fn insert(&mut self, labels: Labels) {
        Arc::make_mut(&mut self.0).insert(labels);
    }

    /// The series that `other` lacks, in ascending order.
    pub(super) fn without(&self, other: &Self) -> Vec<Labels> {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Vec::new();
        }
        let mut series = Vec::from_iter(self.0.difference(&other.0).cloned());
        series.sort_unstable();
        series
    }
}

impl FromIterator<Labels> for RecordedSeries {
    fn from_iter<I: IntoIterator<Item = Labels>>(series: I) -> Self {
        Self(Arc::new(series.into_iter().collect()))
    }
}

impl<'a> IntoIterator for &'a RecordedSeries {
    type Item = &'a Labels;
    type IntoIter = std::collections::hash_set::Iter<'a, Labels>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// Turns the labels of a rule's results into those of its series.
pub(crate) struct RecordedLabels<'a> {
    /// By name: the value that replaces that of the result, and the one for a series that would lack the label.
    changes: BTreeMap<&'a str, (Option<&'a str>, &'a str)>,
    buffer: String,
}

impl<'a> RecordedLabels<'a> {
    pub(crate) fn new(group: &'a RuleGroup, rule: &'a Rule) -> Self {
        let mut changes = BTreeMap::from([(METRIC_NAME, (Some(rule.name.as_str()), ""))]);
        changes.extend(group.labels_of(rule).into_iter().map(|(name, value)| (name, (Some(value), ""))));
        for (name, value) in &group.external_labels {
            changes.entry(name).or_default().1 = value;
        }
        Self { changes, buffer: String::new() }
    }

    pub(crate) fn of(&mut self, result: &Labels) -> Labels {
        let mut own = result.iter().peekable();
        let mut changes = self.changes.iter().peekable();
        let merged = std::iter::from_fn(|| {
            if let Some(kept) =
                own.next_if(|(name, _)| changes.peek().is_none_or(|(changed, _)| name < *changed))
            {
                return Some(kept);
            }
            let (name, (replacement, default)) = changes.next()?;
            let old = own.next_if(|(own_name, _)| own_name == name).map(|(_, value)| value);
            Some((*name, replacement.or(old).filter(|value| !value.is_empty()).unwrap_or(default)))
        });
        Labels::from_sorted_pairs(merged.filter(|(_, value)| !value.is_empty()), &mut self.buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::parse_group;

    #[test]
    fn rule_labels_replace_those_of_the_result_and_external_ones_fill_gaps() {
        let group = parse_group(
            "{name: g, labels: {a: group, b: group}, external_labels: {c: outer, d: outer, e: outer, zz: outer}, \
             rules: [{record: new, expr: old, labels: {b: rule, c: '', f: ''}}]}",
        )
        .expect("valid");
        let result = ["A", "__name__", "b", "c", "d", "f", "z"].map(|name| (name, "own"));

        let recorded =
            RecordedLabels::new(&group, &group.rules[0]).of(&Labels::from_pairs(result).expect("valid"));
        let expected =
            r#"new{A="own", a="group", b="rule", c="outer", d="own", e="outer", z="own", zz="outer"}"#;
        assert_eq!(recorded.to_string(), expected);
    }
}
