//! Applies inhibition rules: firing source alerts suppress notifications for target alerts.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::TimestampMs;

use super::super::config::{AlertmanagerConfig, InhibitRule};
use super::super::matchers::{LabelSet, Matcher};
use super::super::state::{AlertId, NotifierRecord, NotifierState};

/// Evaluates inhibition rules at one point in time. Source alerts are indexed by rule and by the values of
/// the `equal` labels.
#[derive(Debug)]
pub(in crate::alertmanager) struct Inhibitor<'a> {
    rules: &'a [InhibitRule],
    state: &'a NotifierState,
    now: TimestampMs,
    sources: Option<Vec<BTreeMap<Vec<&'a str>, Vec<SourceAlert>>>>,
}

/// A firing alert that matches the source side of a rule.
#[derive(Debug)]
struct SourceAlert {
    id: AlertId,
    /// Whether the alert also matches the target side of the rule.
    is_target: bool,
}

fn matches(matchers: &[Matcher], labels: &LabelSet) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels))
}

fn equal_values<'l>(rule: &InhibitRule, labels: &'l LabelSet) -> Vec<&'l str> {
    rule.equal.iter().map(|name| labels.get(name).map_or("", String::as_str)).collect()
}

impl<'a> Inhibitor<'a> {
    pub(in crate::alertmanager) fn new(
        config: &'a AlertmanagerConfig,
        state: &'a NotifierState,
        now: TimestampMs,
    ) -> Self {
        Self { rules: &config.inhibit_rules, state, now, sources: None }
    }

    /// Returns the alerts that inhibit an alert with these labels. Alerts that match both sides of a rule do
    /// not inhibit each other.
    pub(in crate::alertmanager) fn inhibited_by(&mut self, labels: &LabelSet) -> BTreeSet<AlertId> {
        let mut found = BTreeSet::new();
        let rules = self.rules;
        for (index, rule) in
            rules.iter().enumerate().filter(|(_, rule)| matches(&rule.target_matchers, labels))
        {
            let is_source = matches(&rule.source_matchers, labels);
            // Most alerts match no target, so the scan of all alerts is deferred until one does.
            let sources = self.sources.get_or_insert_with(|| find_sources(rules, self.state, self.now));
            let candidates = sources[index].get(&equal_values(rule, labels)).into_iter().flatten();
            found
                .extend(candidates.filter(|source| !(is_source && source.is_target)).map(|source| source.id));
        }
        found
    }
}

fn find_sources<'a>(
    rules: &[InhibitRule],
    state: &'a NotifierState,
    now: TimestampMs,
) -> Vec<BTreeMap<Vec<&'a str>, Vec<SourceAlert>>> {
    let mut sources: Vec<BTreeMap<Vec<&str>, Vec<SourceAlert>>> =
        rules.iter().map(|_| BTreeMap::new()).collect();
    for record in state.records() {
        let NotifierRecord::Alert(alert) = record else {
            continue;
        };
        if alert.is_resolved(now) {
            continue;
        }
        for (rule, sources) in rules.iter().zip(&mut sources) {
            if matches(&rule.source_matchers, &alert.labels) {
                let id = crate::template::fingerprint(&alert.labels);
                let is_target = matches(&rule.target_matchers, &alert.labels);
                sources
                    .entry(equal_values(rule, &alert.labels))
                    .or_default()
                    .push(SourceAlert { id, is_target });
            }
        }
    }
    sources
}
