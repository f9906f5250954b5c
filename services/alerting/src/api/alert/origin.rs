//! Finds the rule from which an alert comes.

use saturn_model::Labels;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::alertmanager::state::AlertId;
use saturn_ruler::rules::{Rule, RuleAlert, RuleKind, ServerContext, sent_labels};
use saturn_ruler::template::fingerprint;

use crate::api::rules::GroupWithState;
use crate::stored::{Event, EventKind};

/// An alert as its rule knows it.
pub(super) struct Origin<'a> {
    pub(super) group: &'a GroupWithState,
    /// The position of the rule in the group.
    pub(super) index: usize,
    /// The labels before external labels and relabeling.
    pub(super) labels: LabelSet,
    /// `None` if the rule has forgotten the alert.
    pub(super) alert: Option<&'a RuleAlert>,
}

impl<'a> Origin<'a> {
    /// Searches the alerts that rules have now. Several rules can have the same alert, and one that fires it counts first.
    pub(super) fn of_state(
        groups: &'a [GroupWithState],
        id: AlertId,
        server: ServerContext<'_>,
    ) -> Option<Self> {
        let mut found = Vec::new();
        for group in groups {
            for (index, state) in group.state.rules.iter().enumerate() {
                let origins = state.all_alerts().map(|alert| {
                    let labels = alert.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
                    Self { group, index, labels: labels.collect(), alert: Some(alert) }
                });
                found.extend(origins.filter(|origin| origin.has_id(id, server)));
            }
        }

        let rank = |origin: &Self| {
            let state = origin.alert.map(|alert| (alert.state.is_firing(), alert.state.is_active()));
            (!origin.group.group.is_shadow, state)
        };
        found.into_iter().max_by_key(rank)
    }

    /// Searches the history, for an alert that only one of today's rules can have produced.
    pub(super) fn of_history(
        groups: &'a [GroupWithState],
        id: AlertId,
        server: ServerContext<'_>,
        events: &[Event],
    ) -> Option<Self> {
        let mut seen = std::collections::BTreeSet::new();
        let of_rules = events.iter().filter(|event| {
            matches!(event.kind, EventKind::Pending | EventKind::Firing | EventKind::Resolved)
        });
        for event in of_rules.filter(|event| seen.insert(&event.labels)) {
            let mut found = Vec::new();
            for group in groups {
                let indexes =
                    (0..group.group.rules.len()).filter(|index| can_produce(group, *index, &event.labels));
                let origins =
                    indexes.map(|index| Self { group, index, labels: event.labels.clone(), alert: None });
                found.extend(origins.filter(|origin| origin.has_id(id, server)));
            }
            if !found.is_empty() {
                return found.pop().filter(|_| found.is_empty());
            }
        }
        None
    }

    pub(super) fn rule(&self) -> &'a Rule {
        &self.group.group.rules[self.index]
    }

    /// The labels with which the alert is sent, if it is.
    pub(super) fn sent_labels(&self, server: ServerContext<'_>) -> Option<LabelSet> {
        let labels =
            Labels::from_pairs(self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        sent_labels(&self.group.group, &labels.ok()?, server)
    }

    fn has_id(&self, id: AlertId, server: ServerContext<'_>) -> bool {
        fingerprint(&self.labels) == id
            || self.sent_labels(server).is_some_and(|labels| fingerprint(&labels) == id)
    }
}

/// Whether the name and the constant labels of a rule are those of an alert.
fn can_produce(group: &GroupWithState, index: usize, labels: &LabelSet) -> bool {
    let rule = &group.group.rules[index];
    let agrees = |(name, value): (&str, &str)| {
        value.contains("{{") || labels.get(name).map_or("", String::as_str) == value
    };
    labels.get("alertname") == Some(&rule.name)
        && matches!(rule.kind, RuleKind::Alerting(_))
        && group.group.labels_of(rule).into_iter().all(agrees)
}
