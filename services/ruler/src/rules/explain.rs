//! Explains why an alert is or is not active: the value, state and reason for each series of a rule at each
//! evaluation.

use saturn_model::{Labels, METRIC_NAME, TimestampMs};
use saturn_promql::ast::ExprKind;
use saturn_promql::{SampleValue, VectorSample, format_duration, format_value, parse};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use super::alert::{AlertState, RuleAlert};
use super::group::{AlertingOptions, Rule, RuleGroup, RuleKind};
use super::state::{RuleHealth, RuleState};

/// An alert's expression, split at its comparison so that values that fail the comparison can be shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertCondition {
    /// The left side of the comparison, as PromQL; the whole expression if it is not a comparison.
    pub operand: String,
    /// The operator and right side, such as `> 5`.
    pub comparison: Option<String>,
}

/// The effect of one series on an alert at one evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Explanation {
    /// The evaluation time in Unix milliseconds.
    #[schemars(with = "i64")]
    pub slot: TimestampMs,
    /// The series' labels; empty if the expression returned no series.
    #[serde(serialize_with = "as_text")]
    #[schemars(with = "String")]
    pub series: Labels,
    /// The series' value.
    pub value: Option<String>,
    /// The state of the series' alert after the evaluation, as Prometheus names it.
    pub state: &'static str,
    /// The reason for that state.
    pub reason: String,
}

impl AlertCondition {
    /// Extracts the condition of a rule.
    pub fn of(rule: &Rule) -> Self {
        let whole = || Self { operand: rule.query.clone(), comparison: None };
        let Ok(expr) = parse(&rule.query) else { return whole() };
        match &expr.without_parens().kind {
            ExprKind::Binary(binary) if binary.op.is_comparison() && !binary.return_bool => {
                let comparison = Some(format!("{} {}", binary.op.symbol(), binary.right));
                Self { operand: binary.left.to_string(), comparison }
            }
            _ => whole(),
        }
    }

    /// Explains one evaluation. `operand` is the result of the condition's operand at that time, and `state`
    /// is the rule's state after the evaluation.
    pub fn explain(
        &self,
        group: &RuleGroup,
        rule: &Rule,
        operand: &[VectorSample],
        state: &RuleState,
        eval_time: TimestampMs,
    ) -> Vec<Explanation> {
        let added = group.labels_of(rule);
        let stems_from = |alert: &RuleAlert, series: &Labels| {
            let mut kept =
                series.iter().filter(|(name, _)| *name != METRIC_NAME && !added.contains_key(name));
            kept.all(|(name, value)| alert.labels.get(name) == Some(value))
        };
        let alerting = match &rule.kind {
            RuleKind::Alerting(alerting) => alerting.clone(),
            RuleKind::Recording => AlertingOptions::default(),
        };
        let mut orphans: Vec<&RuleAlert> =
            state.alerts.values().filter(|alert| alert.state.is_active()).collect();
        let mut explanations = Vec::new();
        for sample in operand {
            let alert = state.alerts.values().find(|alert| stems_from(alert, &sample.labels));
            orphans.retain(|orphan| alert.is_none_or(|alert| alert.labels != orphan.labels));
            let value = format_sample_value(&sample.value);
            let reason = self.reason(alert, Some(&value), state, eval_time, &alerting);
            let state = alert.map_or("inactive", |alert| alert.state.as_str());
            explanations.push(Explanation {
                slot: eval_time,
                series: sample.labels.clone(),
                value: Some(value),
                state,
                reason,
            });
        }
        explanations.extend(orphans.into_iter().map(|alert| Explanation {
            slot: eval_time,
            series: alert.labels.clone(),
            value: None,
            state: alert.state.as_str(),
            reason: self.reason(Some(alert), None, state, eval_time, &alerting),
        }));
        if explanations.is_empty() {
            let reason = self.reason(None, None, state, eval_time, &alerting);
            let series = Labels::empty();
            explanations.push(Explanation {
                slot: eval_time,
                series,
                value: None,
                state: "inactive",
                reason,
            });
        }
        explanations
    }

    fn reason(
        &self,
        alert: Option<&RuleAlert>,
        value: Option<&str>,
        state: &RuleState,
        eval_time: TimestampMs,
        rule: &AlertingOptions,
    ) -> String {
        match &state.health {
            RuleHealth::Failed(reason) => return format!("evaluation failed, state unchanged: {reason}"),
            RuleHealth::Incomplete { missing, .. } => {
                return format!("data is incomplete, state unchanged: {missing}");
            }
            RuleHealth::New | RuleHealth::Ok => {}
        }
        let since = |time: TimestampMs| format_duration(eval_time.0 - time.0);
        match alert.map(|alert| (alert.state, alert.active_at)) {
            Some((AlertState::Pending, active_at)) => {
                format!("true for {} of {}", since(active_at), format_duration(rule.for_ms))
            }
            Some((AlertState::Firing { keep_firing_since: Some(keep_firing_since), .. }, _)) => {
                let limit = format_duration(rule.keep_firing_for_ms);
                format!("no longer true for {} of keep_firing_for {limit}", since(keep_firing_since))
            }
            Some((AlertState::Firing { .. }, active_at)) => format!("true for {}", since(active_at)),
            Some((AlertState::Resolved { .. }, _)) | None => match (value, &self.comparison) {
                (Some(value), Some(comparison)) => format!("{value} is not {comparison}"),
                _ => format!("no series: {}", self.operand),
            },
        }
    }
}

fn format_sample_value(value: &SampleValue) -> String {
    match value {
        SampleValue::Float(value) => format_value(*value),
        SampleValue::Histogram(histogram) => {
            format!("histogram with count {} and sum {}", histogram.count, histogram.sum)
        }
    }
}

fn as_text<S: Serializer>(labels: &Labels, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(labels)
}
