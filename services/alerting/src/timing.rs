//! Derives the evaluation times of a stored group from its own keys and its tenant's settings.

use saturn_model::{Limits, TenantId};
use saturn_ruler::aggregation::AGGREGATION_NAMESPACE;
use saturn_ruler::rules::{Rule, RuleGroup, Schedule};
use saturn_ruler::slo::SLO_NAMESPACE;

/// When the rules of a group are evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timing {
    /// The times at which all rules are evaluated.
    pub(crate) schedule: Schedule,
    /// The times at which the rules that follow `alert_interval` are evaluated. They include the others.
    pub(crate) ticks: Schedule,
}

impl Timing {
    pub(crate) fn of(tenant: &TenantId, namespace: &str, group: &RuleGroup, limits: &Limits) -> Self {
        let schedule = Schedule::of(tenant, namespace, group, limits.evaluation_interval_ms());
        // The alerts of a recomputed group read series that change only once per interval.
        let is_recomputed =
            group.is_recomputed || [SLO_NAMESPACE, AGGREGATION_NAMESPACE].contains(&namespace);
        let has_alerts = group.recording_rules().count() < group.rules.len();
        let wanted_ms = group.alert_interval_ms.unwrap_or(limits.alert_interval_ms());
        let ticks = if wanted_ms > 0 && has_alerts && !is_recomputed {
            schedule.divided(wanted_ms.max(limits.rule_interval_min_ms()))
        } else {
            schedule
        };
        Self { schedule, ticks }
    }

    pub(crate) fn of_rule(&self, group: &RuleGroup, rule: &Rule) -> Schedule {
        if self.ticks != self.schedule && group.follows_alert_interval(rule) {
            self.ticks
        } else {
            self.schedule
        }
    }
}
