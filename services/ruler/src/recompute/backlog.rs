//! The steps of a group that wait to be recomputed.

use std::collections::BTreeMap;

use saturn_model::ANY_METRIC;
use serde::{Deserialize, Serialize};

use super::plan::{Plan, PlannedRule, Role};
use super::ranges::{Steps, TimeRanges};
use super::selectors::Selectors;
use crate::aggregation::RetainedInput;
use crate::rules::{Rule, RuleGroup};

/// With more edits in a row, the series of the oldest version are left as they are.
const FORMER_RULES_MAX: usize = 24;
/// A metric that a pattern finds may have begun with a backlog of this length.
const FIRST_BACKLOG_MS: i64 = 2 * 3_600_000;

/// Samples of a metric that have changed.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The metric, or [`ANY_METRIC`] for the rules that read metrics by a pattern.
    pub metric: &'a str,
    /// The earliest timestamp.
    pub first_ms: i64,
    /// The latest timestamp, plus the lookback.
    pub last_ms: i64,
}

/// The steps of one rule in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleSteps {
    /// The position in [`Plan::rules`].
    pub rule: usize,
    /// The steps to recompute.
    pub steps: Steps,
}

/// An earlier version of an aggregation rule. Its series are removed where the new version replaces them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerRule {
    /// The name of its output.
    pub name: String,
    /// A query that has a result for each of its series.
    pub query: String,
    /// The time of the edit.
    pub until_ms: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct RuleBacklog {
    /// Earlier samples come from another definition, and are left as they are. `None` until that is known.
    since_ms: Option<i64>,
    /// The intervals of the steps.
    #[serde(default, skip_serializing_if = "TimeRanges::is_empty")]
    pending: TimeRanges,
}

/// The work of a group. It is part of the group's state, so a new leader continues it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Backlog {
    /// By the ids of the rules.
    rules: BTreeMap<String, RuleBacklog>,
    /// The version of the group that the rules belong to.
    version: Option<u64>,
    /// The current rules in the form of `former`, if an edit replaces their series.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    current: Vec<FormerRule>,
    /// The versions whose series are still to be removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<FormerRule>,
    /// Set if the input is retained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selectors: Option<Selectors>,
    /// The inputs have no gaps after this time that a regular evaluation would miss.
    pub gaps_until_ms: i64,
    /// The beginning and the end of the last complete request for late samples.
    pub checked_ms: Option<(i64, i64)>,
}

impl Backlog {
    /// Adapts the backlog to a version of its group, which was saved at `saved_ms`.
    pub fn follow(&mut self, plan: &Plan, group: &RuleGroup, version: u64, saved_ms: i64) {
        if self.version.replace(version) == Some(version) {
            return;
        }

        let mut earlier = std::mem::take(&mut self.rules);
        let continues = plan.rules.iter().any(|rule| earlier.contains_key(&rule.id));
        for rule in &plan.rules {
            let since_ms = match rule.role {
                Role::SloEvents => Some(i64::MIN),
                Role::SloRatio => Some(saved_ms),
                Role::Aggregate | Role::Recorded => None,
            };
            let known =
                earlier.remove(&rule.id).unwrap_or(RuleBacklog { since_ms, ..RuleBacklog::default() });
            self.rules.entry(rule.id.clone()).or_insert(known);
        }

        if plan.is_behind_input && !continues {
            self.add_all(plan, saved_ms - FIRST_BACKLOG_MS, plan.ceil(saved_ms));
        }

        let Some(retained) = &plan.retained else {
            self.current.clear();
            self.former.clear();
            self.selectors = None;
            return;
        };
        self.follow_selector(retained, continues, saved_ms);

        let presence = |planned: &PlannedRule| {
            let Rule { name, query, .. } = &group.rules[planned.index];
            let query = planned.total.as_ref().map_or(query, |total| &total.presence);
            FormerRule { name: name.clone(), query: query.clone(), until_ms: 0 }
        };
        let replaced = std::mem::replace(&mut self.current, plan.rules.iter().map(presence).collect());
        if replaced != self.current {
            let replaced = replaced.into_iter().filter(|rule| continues && !self.current.contains(rule));
            self.former.extend(replaced.map(|rule| FormerRule { until_ms: saved_ms, ..rule }));
            self.former.drain(..self.former.len().saturating_sub(FORMER_RULES_MAX));
            self.add_all(plan, saved_ms - retained.retain_ms, plan.ceil(saved_ms));
        }
    }

    fn follow_selector(&mut self, input: &RetainedInput, continues: bool, saved_ms: i64) {
        let Some(selectors) = self.selectors.as_mut().filter(|_| continues) else {
            self.selectors = Some(Selectors::new(input));
            return;
        };

        if let Some(forgotten_ms) = selectors.follow(input, saved_ms) {
            self.rules.values_mut().for_each(|rule| rule.since_ms = rule.since_ms.max(Some(forgotten_ms)));
        }
    }

    fn of(&mut self, rule: &PlannedRule) -> &mut RuleBacklog {
        self.rules.entry(rule.id.clone()).or_default()
    }

    /// The time from which the series of a rule have its current meaning, if that is known.
    pub fn since_ms(&self, rule: &PlannedRule) -> Option<i64> {
        self.rules.get(&rule.id)?.since_ms
    }

    /// Sets [`Backlog::since_ms`].
    pub fn set_since(&mut self, rule: &PlannedRule, since_ms: i64) {
        self.of(rule).since_ms = Some(since_ms);
    }

    /// Adds the steps of a rule between two times.
    pub fn add(&mut self, plan: &Plan, rule: &PlannedRule, first_ms: i64, last_ms: i64) {
        // Times before 1970 have no samples, and would overflow.
        let steps = plan.steps(first_ms.max(0), last_ms);
        if steps.first_ms <= steps.last_ms {
            self.of(rule).pending.add(steps.previous_ms() + 1, steps.last_ms);
        }
    }

    /// Adds the steps between two times for all rules that read other series than the group's.
    pub fn add_all(&mut self, plan: &Plan, first_ms: i64, last_ms: i64) {
        for rule in plan.rules.iter().filter(|rule| rule.inputs.iter().any(|input| !input.is_own)) {
            self.add(plan, rule, first_ms, last_ms);
        }
    }

    /// Adds the steps up to `until_ms` that depend on changed samples. `writer` is the rule of the group that has changed
    /// them, if any.
    pub fn add_change(
        &mut self,
        plan: &Plan,
        change: Change<'_>,
        writer: Option<&PlannedRule>,
        until_ms: i64,
    ) {
        for rule in plan.rules.iter().filter(|rule| writer.is_none_or(|writer| writer.stage < rule.stage)) {
            for (first_ms, last_ms) in affected(rule, change, writer.is_some()) {
                self.add(plan, rule, first_ms, last_ms.min(until_ms));
            }
        }
    }

    /// Removes the steps of a rule before a time, and those of another definition. Returns the last of them, if any.
    pub fn expire(&mut self, plan: &Plan, rule: &PlannedRule, before_ms: i64) -> Option<i64> {
        let own = self.of(rule);
        let last_ms = plan.floor(before_ms.max(own.since_ms.unwrap_or(0)).max(0) - 1);
        let (_, expired_ms) = own.pending.hull_within(i64::MIN, last_ms)?;
        own.pending.remove(i64::MIN, last_ms);
        Some(expired_ms)
    }

    /// The waiting intervals of all rules.
    pub fn pending(&self) -> TimeRanges {
        let mut all = TimeRanges::default();
        self.rules
            .values()
            .flat_map(|rule| rule.pending.iter())
            .for_each(|(first, last)| all.add(first, last));
        all
    }

    /// Chooses up to `size` steps that end at `until_ms` or earlier, and are not `held`. They come from the newest range of
    /// the first stage that has any.
    pub fn next_batch(
        &self,
        plan: &Plan,
        is_usable: impl Fn(&PlannedRule) -> bool,
        held: &TimeRanges,
        until_ms: i64,
        size: usize,
    ) -> Vec<RuleSteps> {
        let ready_of = |(position, rule): (usize, &PlannedRule)| {
            let own = self.rules.get(&rule.id).filter(|own| own.since_ms.is_some() && is_usable(rule))?;
            let mut ready = own.pending.clone();
            ready.remove(plan.floor(until_ms) + 1, i64::MAX);
            held.iter().for_each(|(first, last)| ready.remove(first, last));
            (!ready.is_empty()).then_some((position, ready))
        };
        let mut ready = Vec::from_iter(plan.rules.iter().enumerate().filter_map(ready_of));
        let stage = ready.iter().map(|(position, _)| plan.rules[*position].stage).min();
        ready.retain(|(position, _)| Some(plan.rules[*position].stage) == stage);

        let newest =
            ready.iter().filter_map(|(_, ranges)| ranges.iter().next_back()).max_by_key(|range| range.1);
        let Some((first_ms, last_ms)) = newest else { return Vec::new() };
        let mut all = plan.steps(first_ms, plan.ceil(last_ms));
        let length_ms = plan.interval_ms().saturating_mul(i64::try_from(size).unwrap_or(i64::MAX) - 1);
        // A total continues its earlier steps. Otherwise, the newest matter most for alerts.
        if plan.rules.iter().any(|rule| rule.total.is_some()) {
            all.last_ms = all.last_ms.min(all.first_ms.saturating_add(length_ms));
        } else {
            all.first_ms = all.first_ms.max(all.last_ms.saturating_sub(length_ms));
        }

        let own_steps = |(rule, ranges): (usize, TimeRanges)| {
            let (first_ms, last_ms) = ranges.hull_within(all.previous_ms() + 1, all.last_ms)?;
            Some(RuleSteps { rule, steps: plan.steps(first_ms, plan.ceil(last_ms)) })
        };
        ready.into_iter().filter_map(own_steps).collect()
    }

    /// Removes the steps of a batch.
    pub fn take(&mut self, plan: &Plan, batch: &[RuleSteps]) {
        for RuleSteps { rule, steps } in batch {
            self.of(&plan.rules[*rule]).pending.remove(steps.previous_ms() + 1, steps.last_ms);
        }
    }

    /// Reverses [`Backlog::take`].
    pub fn put_back(&mut self, plan: &Plan, batch: &[RuleSteps]) {
        for RuleSteps { rule, steps } in batch {
            self.add(plan, &plan.rules[*rule], steps.first_ms, steps.last_ms);
        }
    }

    /// Forgets the former rules whose steps are all recomputed.
    pub fn forget_replaced(&mut self, plan: &Plan) {
        let first_ms = self.pending().iter().next().map_or(i64::MAX, |(first_ms, _)| first_ms);
        self.former.retain(|rule| first_ms <= plan.ceil(rule.until_ms));
    }
}

impl Plan {
    /// The batches that recompute all rules for these steps, in order.
    pub fn stages(&self, steps: Steps) -> Vec<Vec<RuleSteps>> {
        let mut stages = BTreeMap::<usize, Vec<RuleSteps>>::new();
        for (rule, planned) in self.rules.iter().enumerate().filter(|_| steps.count() > 0) {
            stages.entry(planned.stage).or_default().push(RuleSteps { rule, steps });
        }
        stages.into_values().collect()
    }

    /// Adds the intervals that should wait while these samples are still arriving.
    pub fn hold(&self, change: Change<'_>, held: &mut TimeRanges) {
        // The long windows of an SLO would hold all steps.
        let rules = self.rules.iter().filter(|rule| rule.role != Role::SloRatio);
        for (first_ms, last_ms) in rules.flat_map(|rule| affected(rule, change, false)) {
            held.add(self.ceil(first_ms.max(0)) - self.interval_ms() + 1, self.floor(last_ms));
        }
    }
}

/// The time ranges of the steps of a rule that read changed samples.
fn affected(rule: &PlannedRule, change: Change<'_>, is_own: bool) -> impl Iterator<Item = (i64, i64)> {
    let reads = move |metric: &str| metric == change.metric || is_own && metric == ANY_METRIC;
    let inputs = rule.inputs.iter().filter(move |input| reads(&input.metric) && (is_own || !input.is_own));
    inputs.map(move |input| {
        (change.first_ms.saturating_sub(input.before_ms), change.last_ms.saturating_add(input.after_ms))
    })
}
