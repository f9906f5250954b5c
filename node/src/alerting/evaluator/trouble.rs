//! Alerts about unhealthy rules. A rule that fails or has incomplete results cannot fire, so users must be
//! notified of it.

use std::collections::BTreeMap;

use saturn_model::TimestampMs;
use saturn_ruler::rules::{Group, GroupState, Health, PostedAlert};

use crate::alerting::stored::GroupName;

/// How long a rule may be unhealthy before the alert fires.
const TOLD_AFTER_MS: i64 = 300_000;
/// How often the alert is resent.
const RETOLD_EVERY_MS: i64 = 900_000;

#[derive(Clone, Debug)]
struct Trouble {
    since: TimestampMs,
    told: Option<TimestampMs>,
}

/// The unhealthy rules of a group, by index.
#[derive(Clone, Debug, Default)]
pub(super) struct Troubles(BTreeMap<usize, Trouble>);

impl Troubles {
    /// The alerts about unhealthy rules to send after an evaluation.
    pub(super) fn alerts(
        &mut self,
        name: &GroupName,
        group: &Group,
        state: &GroupState,
        slot: TimestampMs,
    ) -> Vec<PostedAlert> {
        let mut alerts = Vec::new();
        for (place, (rule, state)) in group.rules.iter().zip(&state.rules).enumerate() {
            let alert = |trouble: &Trouble, ends_at: i64, reason: &str| {
                let labels = [
                    ("alertname", "SaturnRuleUnknown"),
                    ("severity", "warning"),
                    ("rule", &rule.name),
                    ("rule_group", &name.group),
                    ("namespace", &name.namespace),
                ];
                let summary = format!("Nobody knows whether {} holds: its rule has no result", rule.name);
                let annotations = [("summary", summary.as_str()), ("description", reason)];
                PostedAlert::new(labels, annotations, trouble.since, TimestampMs(ends_at))
            };
            match &state.health {
                Health::Failed(reason) | Health::Incomplete { missing: reason, .. } => {
                    let trouble = self.0.entry(place).or_insert(Trouble { since: slot, told: None });
                    let is_due = trouble.told.is_none_or(|told| slot.0 - told.0 >= RETOLD_EVERY_MS);
                    if slot.0 - trouble.since.0 >= TOLD_AFTER_MS && is_due {
                        trouble.told = Some(slot);
                        alerts.push(alert(trouble, slot.0 + 4 * RETOLD_EVERY_MS, reason));
                    }
                }
                Health::New | Health::Ok => {
                    let trouble = self.0.remove(&place).filter(|trouble| trouble.told.is_some());
                    alerts.extend(
                        trouble.map(|trouble| alert(&trouble, slot.0, "The rule has results again.")),
                    );
                }
            }
        }
        alerts
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::TenantId;
    use saturn_ruler::rules::parse_group;

    use super::*;

    #[test]
    fn a_rule_without_results_is_reported_until_it_has_some() {
        let group = parse_group("{name: g, rules: [{alert: Down, expr: up == 0}]}").expect("valid");
        let name = GroupName {
            tenant: TenantId::new("demo").expect("valid"),
            namespace: "n".into(),
            group: "g".into(),
        };
        let (mut troubles, mut state) = (Troubles::default(), GroupState::new(&group));
        let mut sent = |minute: i64, health: Health| {
            state.rules[0].health = health;
            let alerts = troubles.alerts(&name, &group, &state, TimestampMs(minute * 60_000));
            alerts.into_iter().map(|alert| alert.annotations["description"].clone()).collect::<Vec<_>>()
        };
        let failed = || Health::Failed("many-to-many".into());
        assert!(sent(0, failed()).is_empty() && sent(4, failed()).is_empty());
        assert_eq!(sent(5, failed()), ["many-to-many"]);
        assert!(sent(6, failed()).is_empty());
        assert_eq!(sent(20, failed()), ["many-to-many"]);
        assert_eq!(sent(21, Health::Ok), ["The rule has results again."]);
        assert!(sent(22, Health::Ok).is_empty() && sent(23, failed()).is_empty());
    }
}
