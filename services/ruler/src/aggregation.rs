//! Generates the recording rules of an aggregation rule whose input is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use saturn_aggregation::AggregationRules;
use saturn_aggregation::{AggregateOutput, AggregationRule, InputStorage, RETAINED_PREFIX};
use saturn_model::{CounterResetHint, Labels, METRIC_NAME, Matcher};
use saturn_promql::ast::{DurationSetting, Expr, ExprKind};
use saturn_promql::{SampleValue, format_duration, parse, quote};
use serde::{Deserialize, Serialize};

use crate::rules::{Rule, RuleGroup, RuleKind};

/// The namespace of the generated rule groups.
pub const AGGREGATION_NAMESPACE: &str = "saturn:aggregation";
/// Begins the expression of a generated rule that adds up increases.
const COUNTER_COMMENT: &str = "# Saturn records this as a counter.\n";
/// The start of the first line of a group whose input is retained.
const RETAINED_COMMENT: &str = "# Retained input: ";
/// The first line of a group whose input is kept, and was found by a pattern.
pub(crate) const FOUND_COMMENT: &str = "# A pattern matches this metric.\n";

/// A generated group, as it is stored.
#[derive(Debug)]
pub struct GeneratedGroup {
    /// The name of the first output.
    pub name: String,
    /// The YAML.
    pub text: String,
}

/// The input of a group that is stored only for a short time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RetainedInput {
    pub(crate) selector: String,
    pub(crate) retain_ms: i64,
    labels: BTreeSet<String>,
    is_by: bool,
}

impl RetainedInput {
    pub(crate) fn of_stored_group(text: &str) -> Option<Self> {
        serde_json::from_str(text.strip_prefix(RETAINED_COMMENT)?.lines().next()?).ok()
    }

    /// Whether a series has no label that the rule removes. The input from before the rule can have the output's name.
    pub fn may_be_output(&self, series: &Labels) -> bool {
        series.iter().all(|(name, _)| name == METRIC_NAME || self.labels.contains(name) == self.is_by)
    }
}

/// The rules that need groups, because their input is stored.
pub fn rules_with_groups(rules: &AggregationRules) -> Vec<&AggregationRule> {
    rules.all().iter().map(Arc::as_ref).filter(|rule| rule.input != InputStorage::Dropped).collect()
}

/// The metrics that a rule with a pattern applies to, among those that are stored under these names.
pub fn matched_metrics(rules: &AggregationRules, rule: &AggregationRule, stored: &[String]) -> Vec<String> {
    let prefix = if rule.input == InputStorage::Kept { "" } else { RETAINED_PREFIX };
    let metrics = stored.iter().filter_map(|name| name.strip_prefix(prefix));
    let applies = |metric: &&str| rules.of_metric(metric).iter().any(|own| own.id == rule.id);
    metrics.filter(applies).map(str::to_owned).collect()
}

/// The group that computes the outputs of a rule for one of its metrics.
pub fn generated_group(rule: &AggregationRule, metric: &str) -> GeneratedGroup {
    let InputStorage::Retained(retain_ms) = rule.input else {
        let matchers = if rule.metric.is_some() { &rule.matchers } else { &rule.for_metric(metric).matchers };
        let group = rule_group(rule, metric, &selector_of(matchers));
        let comment = if rule.metric.is_some() { "" } else { FOUND_COMMENT };
        return GeneratedGroup { text: format!("{comment}{}", group.to_yaml()), name: group.name };
    };

    let selector = selector_of(&rule.for_metric(&format!("{RETAINED_PREFIX}{metric}")).matchers);
    let group = rule_group(rule, metric, &selector);
    let input = RetainedInput { selector, retain_ms, labels: rule.labels.clone(), is_by: rule.is_by };
    let input = serde_json::to_string(&input).expect("plain data can be written");
    GeneratedGroup { text: format!("{RETAINED_COMMENT}{input}\n{}", group.to_yaml()), name: group.name }
}

fn selector_of(matchers: &[Matcher]) -> String {
    let matchers = matchers
        .iter()
        .map(|matcher| format!("{}{}{}", quote(matcher.name()), matcher.op(), quote(matcher.value())));
    format!("{{{}}}", Vec::from_iter(matchers).join(","))
}

fn rule_group(rule: &AggregationRule, metric: &str, input: &str) -> RuleGroup {
    let labels = Vec::from_iter(rule.labels.iter().map(quote)).join(",");
    let grouping = format!("{} ({labels})", if rule.is_by { "by" } else { "without" });
    let increase = format!("increase({input}[{}] anchored)", format_duration(rule.interval_ms));
    // Such a rule undoes an earlier one. Once it is removed, the input continues its series, so their values must agree.
    let is_copy = matches!(rule.input, InputStorage::Retained(_)) && !rule.is_by && rule.labels.is_empty();
    let record = |output: &AggregateOutput| {
        let name = &rule.output_name(*output, metric);
        // The offset excludes the result of this evaluation, so that repeating it changes nothing.
        let running = |step: String| {
            format!(
                "{COUNTER_COMMENT}({step}) + last_over_time({{{}}}[1h] offset 1ms) or ({step})",
                quote(name)
            )
        };
        let query = match output {
            AggregateOutput::Total | AggregateOutput::Histogram if is_copy => {
                format!("sum {grouping} ({input})")
            }
            AggregateOutput::Total => {
                running(format!("sum {grouping} ({increase} < Inf) or 0 * count {grouping} ({input})"))
            }
            AggregateOutput::Histogram => {
                running(format!("sum {grouping} ({increase}) or 0 * sum {grouping} ({input})"))
            }
            _ => format!("{} {grouping} ({input})", output.name()),
        };
        Rule::new(name, query, BTreeMap::new(), RuleKind::Recording)
    };
    RuleGroup {
        name: rule.output_name(rule.outputs[0], metric),
        interval_ms: Some(rule.interval_ms),
        query_offset_ms: Some(rule.delay_ms),
        is_aligned: true,
        rules: rule.outputs.iter().map(record).collect(),
        ..RuleGroup::default()
    }
}

/// The parts of the expression of a total. A node evaluates these and adds them up itself, because the previous sample may
/// not be one interval old.
#[derive(Clone, Debug)]
pub struct TotalQueries {
    /// The increase within one interval, for each output that has an input.
    pub step: String,
    /// The same, only for the outputs whose inputs have a sample in the interval.
    pub increase: String,
    /// Zero for each output that has an input.
    pub presence: String,
    increase_expr: Expr,
}

impl TotalQueries {
    pub(crate) fn of(rule: &Rule) -> Option<Self> {
        let expr = parse(rule.expr.strip_prefix(COUNTER_COMMENT)?).ok()?;
        let ExprKind::Binary(running) = &expr.kind else { return None };
        let ExprKind::Paren(step) = &running.right.kind else { return None };
        let ExprKind::Binary(parts) = &step.kind else { return None };
        Some(Self {
            step: step.to_string(),
            increase: parts.left.to_string(),
            presence: parts.right.to_string(),
            increase_expr: parts.left.clone(),
        })
    }

    /// Like [`TotalQueries::increase`], over another range.
    pub fn increase_over(&self, range_ms: i64) -> String {
        let mut expr = self.increase_expr.clone();
        let mut open = vec![&mut expr];
        while let Some(node) = open.pop() {
            if let ExprKind::MatrixSelector(matrix) = &mut node.kind {
                matrix.range = DurationSetting::Fixed(range_ms);
            }
            open.extend(node.children_mut());
        }
        expr.to_string()
    }
}

impl Rule {
    /// The value that a recording rule stores for a result. PromQL marks every histogram that is computed from an
    /// increase as a gauge, and `rate` would warn about that.
    pub(crate) fn recorded_value(&self, mut value: SampleValue) -> SampleValue {
        if let SampleValue::Histogram(histogram) = &mut value
            && self.expr.starts_with(COUNTER_COMMENT)
        {
            Arc::make_mut(histogram).hint = CounterResetHint::Unknown;
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use saturn_aggregation::read_aggregation_rules;
    use saturn_formats::yaml::read_document;

    use super::*;
    use crate::rules::parse_group;

    #[test]
    fn generated_groups_are_valid_for_any_names() {
        let rules = r#"aggregation: [{match: '{"a.b", c=~"\"|x"}', by: [d.e, on], outputs: [max, total, histogram, count]}]"#;
        let rules = read_aggregation_rules(&read_document(rules).unwrap()).unwrap();
        let group = parse_group(&generated_group(&rules.all()[0], "a.b").text).unwrap();
        let names = Vec::from_iter(group.rules.iter().map(|rule| &rule.name[..]));
        assert_eq!(names, ["a.b:total", "a.b:histogram", "a.b:count", "a.b:max"]);

        let totals = Vec::from_iter(group.rules.iter().filter_map(TotalQueries::of));
        assert_eq!(totals.len(), 2);
        assert!(totals.iter().all(|total| total.increase_over(7000).contains("[7s] anchored")), "{totals:?}");
    }
}
