//! Generates the recording rules of an aggregation rule that keeps its input.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_aggregation::{AggregateOutput, AggregationRule};
use saturn_model::CounterResetHint;
use saturn_promql::{SampleValue, format_duration, quote};

use crate::rules::{Rule, RuleGroup, RuleKind};

/// The namespace of the generated rule groups.
pub const AGGREGATION_NAMESPACE: &str = "saturn:aggregation";
/// Begins the expression of a generated rule that adds up increases.
const COUNTER_COMMENT: &str = "# Saturn records this as a counter.\n";

/// The recording rules that compute the outputs from stored input.
pub fn rule_group(rule: &AggregationRule) -> RuleGroup {
    let matchers = rule
        .matchers
        .iter()
        .map(|matcher| format!("{}{}{}", quote(matcher.name()), matcher.op(), quote(matcher.value())));
    let input = format!("{{{}}}", Vec::from_iter(matchers).join(","));
    let labels = Vec::from_iter(rule.labels.iter().map(quote)).join(",");
    let grouping = format!("{} ({labels})", if rule.is_by { "by" } else { "without" });
    let increase = format!("increase({input}[{}] anchored)", format_duration(rule.interval_ms));
    let record = |(output, name): &(AggregateOutput, String)| {
        // The offset excludes the result of this evaluation, so that repeating it changes nothing.
        let running = |step: String| {
            format!(
                "{COUNTER_COMMENT}({step}) + last_over_time({{{}}}[1h] offset 1ms) or ({step})",
                quote(name)
            )
        };
        let query = match output {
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
        name: rule.outputs[0].1.clone(),
        interval_ms: Some(rule.interval_ms),
        query_offset_ms: Some(rule.delay_ms),
        is_aligned: true,
        rules: rule.outputs.iter().map(record).collect(),
        ..RuleGroup::default()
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
        let group = parse_group(&rule_group(&rules[0]).to_yaml()).unwrap();
        let names = Vec::from_iter(group.rules.iter().map(|rule| &rule.name[..]));
        assert_eq!(names, ["a.b:total", "a.b:histogram", "a.b:count", "a.b:max"]);
    }
}
