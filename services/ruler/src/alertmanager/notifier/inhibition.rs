//! Applies inhibition rules: firing source alerts suppress notifications for target alerts.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use saturn_model::TimestampMs;
use saturn_model::work::{self, OverWork};

use super::super::config::{AlertmanagerConfig, InhibitRule};
use super::super::matchers::{LabelSet, Matcher};
use super::super::state::{AlertId, NotifierRecord, NotifierState};

/// Maximum number of cached source alerts. Each rule can have all alerts as its sources.
const CACHED_SOURCES_MAX: usize = 250_000;

/// Evaluates inhibition rules at one point in time.
#[derive(Debug)]
pub(in crate::alertmanager) struct Inhibitor<'a> {
    rules: &'a [InhibitRule],
    state: &'a NotifierState,
    now: TimestampMs,
    /// The results of [`find_sources`], by the index of the rule. Most rules have no target and need none.
    sources: BTreeMap<usize, Vec<SourceAlert<'a>>>,
    cached: usize,
}

/// A firing alert that matches the source side of a rule.
#[derive(Debug)]
struct SourceAlert<'a> {
    id: AlertId,
    labels: &'a LabelSet,
    /// Whether the alert also matches the target side of the rule.
    is_target: bool,
}

fn matches(matchers: &[Matcher], labels: &LabelSet) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels))
}

/// Compares two alerts by the values of a rule's `equal` labels.
fn compare(rule: &InhibitRule, a: &LabelSet, b: &LabelSet) -> Ordering {
    let [a, b] =
        [a, b].map(|labels| rule.equal.iter().map(|name| labels.get(name).map_or("", String::as_str)));
    a.cmp(b)
}

/// Charges steps, and returns whether there were enough. A tick has no limit of steps, and must get complete
/// results even if it has run out of memory.
fn has_steps(steps: usize) -> bool {
    !matches!(work::charge_steps(steps), Err(OverWork::Steps(_)))
}

impl<'a> Inhibitor<'a> {
    pub(in crate::alertmanager) fn new(
        config: &'a AlertmanagerConfig,
        state: &'a NotifierState,
        now: TimestampMs,
    ) -> Self {
        Self { rules: &config.inhibit_rules, state, now, sources: BTreeMap::new(), cached: 0 }
    }

    /// Whether any alert inhibits an alert with these labels.
    pub(super) fn is_inhibited(&mut self, labels: &LabelSet) -> bool {
        (0..self.rules.len()).any(|index| self.with_inhibiting(index, labels, |sources| !sources.is_empty()))
    }

    /// Returns the alerts that inhibit an alert with these labels.
    pub(in crate::alertmanager) fn inhibited_by(&mut self, labels: &LabelSet) -> BTreeSet<AlertId> {
        let mut found = BTreeSet::new();
        for index in 0..self.rules.len() {
            self.with_inhibiting(index, labels, |sources| {
                if has_steps(sources.len()) {
                    found.extend(sources.iter().map(|source| source.id));
                }
            });
        }
        found
    }

    /// Calls `read` with the alerts that inhibit an alert by one rule. Alerts that match both sides of the rule
    /// do not inhibit each other.
    fn with_inhibiting<T>(
        &mut self,
        index: usize,
        labels: &LabelSet,
        read: impl FnOnce(&[SourceAlert<'a>]) -> T,
    ) -> T {
        let rule = &self.rules[index];
        if !matches(&rule.target_matchers, labels) || !has_steps(1 + rule.equal.len()) {
            return read(&[]);
        }
        let uncached;
        let sources = match self.sources.get(&index) {
            Some(sources) => sources,
            None if self.cached >= CACHED_SOURCES_MAX => {
                uncached = find_sources(rule, self.state, self.now);
                &uncached
            }
            None => {
                let sources = find_sources(rule, self.state, self.now);
                self.cached += sources.len();
                &*self.sources.entry(index).or_insert(sources)
            }
        };
        let is_source = matches(&rule.source_matchers, labels);
        let rest = &sources[sources.partition_point(|source| compare(rule, source.labels, labels).is_lt())..];
        let inhibits = |source: &SourceAlert<'_>| {
            compare(rule, source.labels, labels).is_eq() && !(is_source && source.is_target)
        };
        read(&rest[..rest.partition_point(inhibits)])
    }
}

/// The source alerts of a rule, sorted by their `equal` labels. Among equals, those that are also targets
/// come last.
fn find_sources<'a>(rule: &InhibitRule, state: &'a NotifierState, now: TimestampMs) -> Vec<SourceAlert<'a>> {
    /// Sorting and searching compare each source about this often.
    const COMPARISONS: usize = 16;
    let mut sources = Vec::new();
    for record in state.records().take_while(|_| has_steps(1)) {
        if let NotifierRecord::Alert(alert) = record
            && !alert.is_resolved(now)
            && matches(&rule.source_matchers, &alert.labels)
            && has_steps(COMPARISONS * (1 + rule.equal.len()))
        {
            let (id, labels) = (crate::template::fingerprint(&alert.labels), &alert.labels);
            sources.push(SourceAlert { id, labels, is_target: matches(&rule.target_matchers, labels) });
        }
    }
    sources.sort_unstable_by(|a, b| compare(rule, a.labels, b.labels).then(a.is_target.cmp(&b.is_target)));
    sources
}
