//! Finds the rules of a group that are recomputed, and the input that each depends on.

use std::collections::BTreeSet;

use saturn_aggregation::LOOKBACK_MS;
use saturn_model::{ANY_METRIC, METRIC_NAME, Matcher};
use saturn_promql::ast::{DurationSetting, Expr, ExprKind, Extension, VectorSelector};
use saturn_promql::parse;
use xxhash_rust::xxh3::xxh3_64;

use super::ranges::Steps;
use crate::aggregation::{AGGREGATION_NAMESPACE, FOUND_COMMENT, RetainedInput, TotalQueries};
use crate::rules::{Rule, RuleGroup, RuleKind, Schedule, metrics_of};
use crate::slo::{Calendar, SLO_NAMESPACE, Slo};

/// The assumed length of a range or offset that a query computes.
const COMPUTED_DURATION_MS: i64 = 24 * 3_600_000;
/// The recorded ratios of an SLO are corrected this far back. Its state and its page are computed from its events.
const RATIOS_AGE_MS_MAX: i64 = 3 * 3_600_000;

/// A source of events that still exists has a sample within this time, even if it is an aggregate.
pub const NEARBY_MS: i64 = LOOKBACK_MS;

/// The purpose of a rule, which decides what a correction may remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The events of an SLO. They outlast their source, so they are removed only near other results.
    SloEvents,
    /// Any other series of an SLO.
    SloRatio,
    /// An output of an aggregation rule. Other series can have the same name.
    Aggregate,
    /// A recording rule of a group with `recompute: true`.
    Recorded,
}

/// A metric that a rule reads. A sample affects the steps from `before_ms` before it to `after_ms` after it.
#[derive(Clone, Debug)]
pub(super) struct Input {
    pub(super) metric: String,
    /// Whether an earlier rule of the group writes it.
    pub(super) is_own: bool,
    pub(super) before_ms: i64,
    /// Without the lookback, which is a tenant setting.
    pub(super) after_ms: i64,
}

/// A rule that is recomputed.
#[derive(Clone, Debug)]
pub struct PlannedRule {
    /// The rule's position in its group.
    pub index: usize,
    /// Stays the same while edits do not change the meaning of the rule's series.
    pub(super) id: String,
    /// The rules of one stage do not read each other's results, and are written together.
    pub(super) stage: usize,
    pub(super) inputs: Vec<Input>,
    /// See [`Role`].
    pub role: Role,
    /// Whether a longer lookback only lets the query count increases across gaps.
    pub spans_gaps: bool,
    /// Set if the rule adds up increases.
    pub total: Option<TotalQueries>,
    /// Older steps are not recomputed.
    pub age_ms_max: i64,
}

/// The recomputation of one group.
#[derive(Clone, Debug)]
pub struct Plan {
    /// In the order of the group.
    pub rules: Vec<PlannedRule>,
    /// Set for an aggregation rule whose input is stored only for a short time.
    pub retained: Option<RetainedInput>,
    /// Whether the group was generated only after its input had appeared.
    pub(super) is_behind_input: bool,
    /// Set for an SLO with a calendar period.
    pub calendar: Option<Calendar>,
    /// The times of the steps.
    steps: Schedule,
}

impl Plan {
    /// The plan of a stored group, if it is recomputed.
    pub fn of(namespace: &str, text: &str, group: &RuleGroup, schedule: Schedule) -> Option<Self> {
        let slo = Slo::of_stored_group(text).filter(|_| namespace == SLO_NAMESPACE);
        let is_aggregation = namespace == AGGREGATION_NAMESPACE;
        if group.is_shadow || !(group.is_recomputed || is_aggregation || slo.is_some()) {
            return None;
        }
        if !is_aggregation && group.recomputation_obstacle().is_some() {
            return None;
        }
        Self::new(text, group, schedule, slo, is_aggregation)
    }

    /// The plan for recomputing an ordinary group once. `None` if its rules must run step by step.
    pub fn of_ordinary_group(group: &RuleGroup, schedule: Schedule) -> Option<Self> {
        Self::new("", group, schedule, None, false).filter(|_| !group.is_shadow && group.has_stages())
    }

    fn new(
        text: &str,
        group: &RuleGroup,
        schedule: Schedule,
        slo: Option<Slo>,
        is_aggregation: bool,
    ) -> Option<Self> {
        let phase_ms = (schedule.phase_ms - group.offset_ms().unwrap_or(0)).rem_euclid(schedule.interval_ms);
        let mut plan = Self {
            rules: Vec::new(),
            retained: RetainedInput::of_stored_group(text).filter(|_| is_aggregation),
            is_behind_input: is_aggregation && text.starts_with(FOUND_COMMENT),
            calendar: slo.as_ref().and_then(|slo| slo.calendar().cloned()),
            steps: Schedule { phase_ms, ..schedule },
        };
        for (index, rule) in
            group.rules.iter().enumerate().filter(|(_, rule)| rule.kind == RuleKind::Recording)
        {
            let (role, age_ms_max) = match &slo {
                Some(slo) if Slo::records_events(rule) => (Role::SloEvents, slo.history_ms()),
                Some(_) => (Role::SloRatio, RATIOS_AGE_MS_MAX),
                None if is_aggregation => {
                    (Role::Aggregate, plan.retained.as_ref().map_or(i64::MAX, |input| input.retain_ms))
                }
                None => (Role::Recorded, i64::MAX),
            };
            let planned = plan.plan_rule(group, index, role, age_ms_max)?;
            plan.rules.push(planned);
        }
        Some(plan)
    }

    fn plan_rule(&self, group: &RuleGroup, index: usize, role: Role, age_ms_max: i64) -> Option<PlannedRule> {
        let rule = &group.rules[index];
        let total = TotalQueries::of(rule);
        let expr = parse(total.as_ref().map_or(&rule.query, |total| &total.step)).ok()?;
        let Reads { mut inputs, has_anchored, has_instant } = Reads::of(&expr);

        let writer_stage = |input: &Input| {
            let writers = self.rules.iter().filter(|earlier| group.rules[earlier.index].name == input.metric);
            writers.map(|earlier| earlier.stage).max()
        };
        inputs.iter_mut().for_each(|input| input.is_own = writer_stage(input).is_some());
        let stage = inputs.iter().filter_map(writer_stage).max().map_or(0, |stage| stage + 1);

        let meaning = match (&self.retained, &total) {
            // Each version recomputes the input of the earlier ones.
            (Some(_), _) => String::new(),
            (None, Some(total)) => total.increase_over(1),
            (None, None) => rule.query.clone(),
        };
        let identity = serde_json::json!([rule.name, group.labels_of(rule), group.external_labels, meaning]);
        Some(PlannedRule {
            index,
            id: format!("{:016x}", xxh3_64(identity.to_string().as_bytes())),
            stage,
            inputs,
            role,
            spans_gaps: total.is_some() || role == Role::SloEvents && has_anchored && !has_instant,
            total,
            age_ms_max,
        })
    }

    /// The metrics that the group reads and does not write itself.
    pub fn inputs(&self) -> BTreeSet<&str> {
        let inputs = self.rules.iter().flat_map(|rule| &rule.inputs);
        inputs.filter(|input| !input.is_own).map(|input| input.metric.as_str()).collect()
    }

    /// The time between two steps.
    pub fn interval_ms(&self) -> i64 {
        self.steps.interval_ms
    }

    /// The latest step at or before a time.
    pub fn floor(&self, time_ms: i64) -> i64 {
        time_ms.saturating_sub(time_ms.saturating_sub(self.steps.phase_ms).rem_euclid(self.interval_ms()))
    }

    /// The step whose interval contains a time.
    pub fn ceil(&self, time_ms: i64) -> i64 {
        self.floor(time_ms.saturating_add(self.interval_ms() - 1))
    }

    /// The steps between two times. There may be none.
    pub fn steps(&self, first_ms: i64, last_ms: i64) -> Steps {
        Steps { first_ms: self.ceil(first_ms), last_ms: self.floor(last_ms), interval_ms: self.interval_ms() }
    }
}

impl RuleGroup {
    /// Whether each recording rule names only the results of earlier ones, and can run as a range query.
    fn has_stages(&self) -> bool {
        let mut read = BTreeSet::new();
        self.recording_rules().all(|rule| {
            read.extend(metrics_of(&rule.query));
            !read.contains(&rule.name) && !rule.depends_on_query_range()
        })
    }

    /// The reason why the recording rules cannot be recomputed, if any.
    pub(crate) fn recomputation_obstacle(&self) -> Option<&'static str> {
        if self.has_sources() {
            Some("recompute cannot be combined with source_tenants or source_regions")
        } else if !self.has_stages() {
            Some(
                "with recompute, a recording rule cannot read its own result or that of a later rule, or use start(), \
                 end(), step() or range()",
            )
        } else {
            None
        }
    }

    /// Whether two rules of the group may record the same series.
    pub fn shares_series(&self, rule: &Rule) -> bool {
        let labels = self.labels_of(rule);
        let overlaps = |other: &&Rule| {
            let is_same = |(name, value): (&&str, &&str)| labels.get(name).is_none_or(|own| own == value);
            other.name == rule.name && self.labels_of(other).iter().all(is_same)
        };
        self.recording_rules().filter(overlaps).count() > 1
    }
}

/// The selectors of a query.
#[derive(Default)]
struct Reads {
    inputs: Vec<Input>,
    has_anchored: bool,
    has_instant: bool,
}

/// The distance of a node's samples from the step, in both directions.
#[derive(Clone, Copy, Default)]
struct Reach {
    ahead_ms: i64,
    back_ms: i64,
}

impl Reach {
    fn extended(self, range: Option<&DurationSetting>, offset: Option<&DurationSetting>) -> Self {
        let [range_ms, offset_ms] = [range, offset].map(|duration| match duration {
            None => 0,
            Some(DurationSetting::Fixed(ms)) => *ms,
            Some(DurationSetting::Computed(_)) => COMPUTED_DURATION_MS,
        });
        Self {
            ahead_ms: self.ahead_ms.saturating_add(offset_ms.saturating_neg().max(0)),
            back_ms: self.back_ms.saturating_add(range_ms).saturating_add(offset_ms.max(0)),
        }
    }
}

impl Reads {
    fn of(expr: &Expr) -> Self {
        let mut reads = Self::default();
        let mut open = vec![(expr, Reach::default())];
        while let Some((expr, mut reach)) = open.pop() {
            match &expr.kind {
                ExprKind::VectorSelector(selector) => reads.add(selector, None, reach),
                ExprKind::MatrixSelector(matrix) => reads.add(&matrix.selector, Some(&matrix.range), reach),
                ExprKind::Subquery(subquery) => {
                    reach = reach.extended(Some(&subquery.range), subquery.time.offset.as_ref());
                }
                _ => {}
            }
            open.extend(expr.children().into_iter().map(|child| (child, reach)));
        }
        reads
    }

    fn add(&mut self, selector: &VectorSelector, range: Option<&DurationSetting>, outer: Reach) {
        let is_smoothed = selector.extension == Some(Extension::Smoothed);
        self.has_anchored |= selector.extension == Some(Extension::Anchored);
        self.has_instant |= range.is_none() || is_smoothed;

        let reach = outer.extended(range, selector.time.offset.as_ref());
        let before_ms = reach.ahead_ms.saturating_add(if is_smoothed { LOOKBACK_MS } else { 0 });
        let names = selector.matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        let any = [ANY_METRIC.to_owned()];
        for metric in names.into_iter().find_map(Matcher::literal_values).unwrap_or(&any) {
            self.inputs.push(Input {
                metric: metric.clone(),
                is_own: false,
                before_ms,
                after_ms: reach.back_ms,
            });
        }
    }
}
