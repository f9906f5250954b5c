//! Derives the evaluation times of a stored group from its own keys and its tenant's settings.

use saturn_model::{Limits, TenantId};
use saturn_ruler::aggregation::AGGREGATION_NAMESPACE;
use saturn_ruler::rules::{Rule, RuleGroup, RuleKind, Schedule};
use saturn_ruler::slo::SLO_NAMESPACE;

/// When the rules of a group are evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timing {
    /// The times at which all rules are evaluated.
    pub(crate) schedule: Schedule,
    /// The times at which the alerting rules are evaluated. They include the others.
    pub(crate) ticks: Schedule,
}

impl Timing {
    pub(crate) fn of(tenant: &TenantId, namespace: &str, group: &RuleGroup, limits: &Limits) -> Self {
        let schedule = Schedule::of(tenant, namespace, group, limits.evaluation_interval_ms());
        // The alerts of a recomputed group read series that change only once per interval.
        let is_recomputed =
            group.is_recomputed || [SLO_NAMESPACE, AGGREGATION_NAMESPACE].contains(&namespace);
        let has_alerts = group.recording_rules().count() < group.rules.len();
        let alert_interval_ms = group.alert_interval_ms.or(limits.alert_interval_ms());
        let ticks = alert_interval_ms
            .filter(|_| has_alerts && !is_recomputed)
            .map_or(schedule, |interval_ms| schedule.divided(interval_ms));
        Self { schedule, ticks }
    }

    pub(crate) fn of_rule(&self, rule: &Rule) -> Schedule {
        if rule.kind == RuleKind::Recording { self.schedule } else { self.ticks }
    }
}
