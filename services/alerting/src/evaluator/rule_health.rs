//! Alerts about unhealthy rules. A rule that fails or has incomplete results cannot fire, so users must be
//! notified of it.

use std::collections::BTreeMap;

use saturn_model::TimestampMs;
use saturn_ruler::rules::{GroupState, OutgoingAlert, RuleGroup, RuleHealth};

use crate::stored::GroupName;

/// How long a rule may be unhealthy before the alert fires.
const FIRE_AFTER_MS: i64 = 300_000;
/// How often the alert is resent.
const RESEND_INTERVAL_MS: i64 = 900_000;

#[derive(Clone, Debug)]
struct UnhealthyRule {
    since: TimestampMs,
    last_sent: Option<TimestampMs>,
}

/// The unhealthy rules of a group, by index.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnhealthyRules(BTreeMap<usize, UnhealthyRule>);

impl UnhealthyRules {
    /// The alerts about unhealthy rules to send after an evaluation.
    pub(crate) fn alerts(
        &mut self,
        name: &GroupName,
        group: &RuleGroup,
        state: &GroupState,
        at: TimestampMs,
    ) -> Vec<OutgoingAlert> {
        let mut alerts = Vec::new();
        for (index, (rule, state)) in group.rules.iter().zip(&state.rules).enumerate() {
            let alert = |unhealthy: &UnhealthyRule, ends_at: i64, reason: &str| {
                let labels = [
                    ("alertname", "SaturnRuleUnknown"),
                    ("severity", "warning"),
                    ("rule", &rule.name),
                    ("rule_group", &name.group),
                    ("namespace", &name.namespace),
                ];
                let summary = format!("Rule {} cannot be evaluated, so its state is unknown", rule.name);
                let annotations = [("summary", summary.as_str()), ("description", reason)];
                OutgoingAlert::new(labels, annotations, unhealthy.since, TimestampMs(ends_at))
            };
            match &state.health {
                RuleHealth::Failed(reason) | RuleHealth::Incomplete { missing: reason, .. } => {
                    let unhealthy =
                        self.0.entry(index).or_insert(UnhealthyRule { since: at, last_sent: None });
                    let is_due = unhealthy.last_sent.is_none_or(|sent| at.0 - sent.0 >= RESEND_INTERVAL_MS);
                    if at.0 - unhealthy.since.0 >= FIRE_AFTER_MS && is_due {
                        unhealthy.last_sent = Some(at);
                        alerts.push(alert(unhealthy, at.0 + 4 * RESEND_INTERVAL_MS, reason));
                    }
                }
                RuleHealth::New | RuleHealth::Ok => {
                    let unhealthy = self.0.remove(&index).filter(|unhealthy| unhealthy.last_sent.is_some());
                    alerts.extend(unhealthy.map(|unhealthy| {
                        alert(&unhealthy, at.0, "The rule is evaluating successfully again.")
                    }));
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
        let (mut troubles, mut state) = (UnhealthyRules::default(), GroupState::new(&group));
        let mut sent = |minute: i64, health: RuleHealth| {
            state.rules[0].health = health;
            let alerts = troubles.alerts(&name, &group, &state, TimestampMs(minute * 60_000));
            alerts.into_iter().map(|alert| alert.annotations["description"].clone()).collect::<Vec<_>>()
        };
        let failed = || RuleHealth::Failed("many-to-many".into());
        assert!(sent(0, failed()).is_empty() && sent(4, failed()).is_empty());
        assert_eq!(sent(5, failed()), ["many-to-many"]);
        assert!(sent(6, failed()).is_empty());
        assert_eq!(sent(20, failed()), ["many-to-many"]);
        assert_eq!(sent(21, RuleHealth::Ok), ["The rule is evaluating successfully again."]);
        assert!(sent(22, RuleHealth::Ok).is_empty() && sent(23, failed()).is_empty());
    }
}
