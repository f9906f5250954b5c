//! The queries for the graph of one alert, and for the search for its cause.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::ast::{
    AggregateOp, Binary, BinaryOp, Expr, ExprKind, TimeModifiers, ValueType, VectorSelector,
};
use saturn_promql::parse;
use saturn_query_frontend::restrict;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::rules::{Rule, RuleGroup, RuleKind};
use schemars::JsonSchema;
use serde::Serialize;

use super::origin::Origin;
use crate::api::rules::GroupWithState;

/// Maximum number of recorded metrics that are replaced with their queries. It also ends rules that read themselves.
const EXPANSIONS_MAX: usize = 16;
/// Functions that only smooth a series, so that its causes are those of the series.
const SMOOTHING: [&str; 5] =
    ["sum_over_time", "avg_over_time", "min_over_time", "max_over_time", "last_over_time"];
/// A label of the result in a template. With both braces, the template is a copy of it.
static LABEL_REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(^\{\{-?\s*)?(?:\$labels|\.Labels)\.(\w+)(\s*-?\}\}$)?").expect("a valid pattern")
});

#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct AlertGraph {
    conditions: Vec<Condition>,
    /// The labels of the alert's series. The queries may return further series.
    series: LabelSet,
    /// The labels of the series that the rule's templates have made unrecognizable.
    unknown_labels: BTreeSet<String>,
    /// The conditions' values with the raw series instead of recorded ones, which lack the labels that tell causes apart.
    changes_query: String,
}

/// A part of an alert's expression.
#[derive(Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "AlertCondition")]
struct Condition {
    /// The value that is compared, or else the whole part.
    query: String,
    operator: Option<&'static str>,
    /// The query for the other side of the comparison.
    threshold: Option<String>,
}

/// A value, with the comparison that it takes part in.
struct Comparison<'a> {
    value: &'a Expr,
    limit: Option<(BinaryOp, &'a Expr)>,
}

impl AlertGraph {
    /// Returns `None` if the rule reads other tenants or regions.
    pub(super) fn of(origin: &Origin<'_>, groups: &[GroupWithState]) -> Option<Self> {
        let group = &origin.group.group;
        if group.has_sources() {
            return None;
        }
        Self::new(group, origin.rule(), &origin.labels, &Vec::from_iter(groups.iter().map(|one| &one.group)))
    }

    fn new(group: &RuleGroup, rule: &Rule, labels: &LabelSet, groups: &[&RuleGroup]) -> Option<Self> {
        let (series, unknown_labels) = series_labels(group, rule, labels);
        let mut expr = parse(&rule.query).ok()?;
        for (name, value) in &series {
            restrict(&mut expr, &Matcher::new(name, MatchOp::Equal, value).ok()?);
        }

        let comparisons = comparisons(&expr);
        let mut conditions = Vec::new();
        for condition in comparisons.iter().map(Comparison::condition) {
            if !conditions.contains(&condition) {
                conditions.push(condition);
            }
        }
        Some(Self { conditions, series, unknown_labels, changes_query: changes_query(&comparisons, groups) })
    }
}

/// Undoes the labels that a rule adds to its result. Also returns the names of those whose values are lost.
fn series_labels(group: &RuleGroup, rule: &Rule, labels: &LabelSet) -> (LabelSet, BTreeSet<String>) {
    let added = group.labels_of(rule);
    let mut series = labels.clone();
    series.retain(|name, value| {
        let is_external = group.external_labels.get(name) == Some(value);
        name != "alertname" && !added.contains_key(name.as_str()) && !is_external
    });

    let mut unknown = BTreeSet::new();
    for (name, template) in &added {
        for reference in LABEL_REFERENCE.captures_iter(template) {
            let source = reference[2].to_owned();
            let is_copy = reference.get(1).is_some() && reference.get(3).is_some();
            match labels.get(*name).filter(|_| is_copy) {
                Some(value) => _ = series.insert(source, value.clone()),
                None if !is_copy && added.contains_key(source.as_str()) => _ = unknown.insert(source),
                None => {}
            }
        }
    }
    unknown.retain(|name| !series.contains_key(name));
    (series, unknown)
}

impl<'a> Comparison<'a> {
    fn of(binary: &'a Binary) -> Self {
        if binary.left.value_type() != ValueType::Scalar {
            return Self { value: &binary.left, limit: Some((binary.op, &binary.right)) };
        }

        let mirrored = match binary.op {
            BinaryOp::Less => BinaryOp::Greater,
            BinaryOp::Greater => BinaryOp::Less,
            BinaryOp::LessEqual => BinaryOp::GreaterEqual,
            BinaryOp::GreaterEqual => BinaryOp::LessEqual,
            other => other,
        };
        Self { value: &binary.right, limit: Some((mirrored, &binary.left)) }
    }

    fn condition(&self) -> Condition {
        Condition {
            query: self.value.without_parens().to_string(),
            operator: self.limit.map(|(op, _)| op.symbol()),
            threshold: self.limit.map(|(_, threshold)| threshold.without_parens().to_string()),
        }
    }
}

/// The parts of an expression that `and`, `or` and `unless` join. There is at least one.
fn comparisons(expr: &Expr) -> Vec<Comparison<'_>> {
    let has_limit = |one: &Comparison<'_>| one.limit.is_some();
    let has_series = |one: &Comparison<'_>| !one.value.selectors().is_empty();
    let mut parts = Vec::new();
    match &expr.without_parens().kind {
        ExprKind::Binary(binary) if binary.op.is_set() => {
            // Without a comparison, the right side of `and` and `unless` only selects series.
            let is_condition = |one: &Comparison<'_>| has_limit(one) || binary.op == BinaryOp::Or;
            parts.extend(comparisons(&binary.left));
            parts.extend(comparisons(&binary.right).into_iter().filter(is_condition));
            parts.retain(has_series);
        }
        ExprKind::Binary(binary) if binary.op.is_comparison() && !binary.return_bool => {
            parts.push(Comparison::of(binary));
        }
        // Sloth's alerts aggregate a label away after the comparison.
        ExprKind::Aggregate(aggregate) if matches!(aggregate.op, AggregateOp::Max | AggregateOp::Min) => {
            parts.extend(comparisons(&aggregate.expr).into_iter().filter(has_limit));
        }
        _ => {}
    }

    if parts.is_empty() {
        parts.push(Comparison { value: expr, limit: None });
    }
    parts
}

fn changes_query(comparisons: &[Comparison<'_>], groups: &[&RuleGroup]) -> String {
    let thresholds = comparisons.iter().filter_map(|one| Some(one.limit?.1));
    let varying =
        thresholds.filter(|side| side.value_type() == ValueType::Vector && !side.selectors().is_empty());

    let mut queries = Vec::new();
    for side in comparisons.iter().map(|one| one.value).chain(varying) {
        let mut expanded = side.clone();
        expand_recorded(&mut expanded, groups);
        let query = expanded.without_parens().to_string();
        if !queries.contains(&query) {
            queries.push(query);
        }
    }
    queries.join(" or ")
}

/// The selector of an expression that returns its series as they are, or smoothed.
fn selected(expr: &Expr) -> Option<&VectorSelector> {
    match &expr.kind {
        ExprKind::VectorSelector(selector) => Some(selector),
        ExprKind::Call(call) if SMOOTHING.contains(&call.function.name) => match &call.args.first()?.kind {
            ExprKind::MatrixSelector(matrix) => Some(&matrix.selector),
            _ => None,
        },
        _ => None,
    }
}

fn expand_recorded(expr: &mut Expr, groups: &[&RuleGroup]) {
    let mut allowance = EXPANSIONS_MAX;
    let mut open = vec![expr];
    while let Some(expr) = open.pop().filter(|_| allowance > 0) {
        if let Some(definition) = selected(expr).and_then(|selector| definition_of(selector, groups)) {
            allowance -= 1;
            expr.kind = ExprKind::Paren(Box::new(definition));
        }
        open.extend(expr.children_mut());
    }
}

/// The query of the only rule that records the selected series.
fn definition_of(selector: &VectorSelector, groups: &[&RuleGroup]) -> Option<Expr> {
    let mut found = Vec::new();
    for group in groups {
        for rule in
            group.rules.iter().filter(|rule| rule.name == selector.name && rule.kind == RuleKind::Recording)
        {
            let added = group.labels_of(rule);
            let agrees =
                |matcher: &Matcher| added.get(matcher.name()).is_none_or(|value| matcher.matches(value));
            if selector.matchers.iter().all(agrees) {
                found.push((*group, rule, added));
            }
        }
    }
    let [(group, rule, added)] = &found[..] else { return None };
    if group.has_sources() || selector.time != TimeModifiers::default() {
        return None;
    }

    let mut definition = parse(&rule.query).ok()?;
    let is_inherited =
        |matcher: &&Matcher| matcher.name() != METRIC_NAME && !added.contains_key(matcher.name());
    let is_restricted =
        selector.matchers.iter().filter(is_inherited).all(|matcher| restrict(&mut definition, matcher));
    is_restricted.then_some(definition)
}

#[cfg(test)]
mod tests {
    use saturn_ruler::rules::parse_group;
    use saturn_ruler::slo::parse_slos;

    use super::*;

    /// The graph of the alert with the label `job="api"`.
    fn graph_with_labels(query: &str, labels: &str) -> AlertGraph {
        let group = parse_group(&format!(
            "name: g
rules:
  - {{alert: A, expr: '{query}', labels: {labels}}}
  - {{record: 'job:errors', expr: 'sum by (job) (rate(errors[5m]))', labels: {{team: a}}}}
  - {{record: again, expr: again + 1}}",
        ))
        .unwrap();
        let labels = [("job".to_owned(), "api".to_owned())].into();
        AlertGraph::new(&group, &group.rules[0], &labels, &[&group]).unwrap()
    }

    fn graph(query: &str) -> AlertGraph {
        graph_with_labels(query, "{}")
    }

    fn conditions(query: &str) -> Vec<String> {
        let text = |Condition { query, operator, threshold }| {
            let text = format!("{query} {} {}", operator.unwrap_or_default(), threshold.unwrap_or_default());
            text.trim().replace(r#"{job="api"}"#, "'")
        };
        graph(query).conditions.into_iter().map(text).collect()
    }

    #[test]
    fn each_condition_has_its_threshold() {
        for query in ["a > 5", "(5 < a)", "a > 5 and on () hour() < 18 unless b", "max(a > 5) without (w)"] {
            assert_eq!(conditions(query), ["a' > 5"]);
        }
        assert_eq!(conditions("a > 1 and b > 5 or absent(c)"), ["a' > 1", "b' > 5", "absent(c)"]);
        assert_eq!(conditions("vector(1)"), ["vector(1)"]);
        assert_eq!(graph("a > 1 and b > c").changes_query, r#"a{job="api"} or b{job="api"} or c{job="api"}"#);
    }

    #[test]
    fn labels_that_templates_copy_narrow_the_queries() {
        for (labels, query) in [
            ("{job: '{{ $labels.job }}'}", r#"a{job="api"}"#),
            ("{job: '{{.Labels.service}}'}", r#"a{service="api"}"#),
            ("{job: api}", "a"),
        ] {
            let graph = graph_with_labels("a > 1", labels);
            assert_eq!((&*graph.changes_query, graph.unknown_labels.len()), (query, 0));
        }

        let graph = graph_with_labels("a > 1", "{job: '{{ $labels.job | toLower }}'}");
        assert_eq!(graph.changes_query, "a");
        assert_eq!(Vec::from_iter(graph.unknown_labels), ["job"]);
    }

    #[test]
    fn the_alerts_of_an_slo_lead_to_its_indicator() {
        let slos = parse_slos(
            "version: prometheus/v1
service: api
slos:
  - name: available
    objective: 99.9
    sli: {events: {error_query: 'sum(rate(bad[{{.window}}]))', total_query: 'sum(rate(all[{{.window}}]))'}}",
        );
        let group = slos.unwrap()[0].rule_group();
        let rule = group.rules.iter().find(|rule| rule.kind != RuleKind::Recording).unwrap();
        let graph = AlertGraph::new(&group, rule, &LabelSet::new(), &[&group]).unwrap();

        let thresholds = Vec::from_iter(graph.conditions.iter().filter_map(|one| one.threshold.as_deref()));
        assert_eq!(thresholds, ["14.4", "14.4", "6", "6"]);
        let query = graph.changes_query;
        assert!(query.matches("rate(bad[").count() == 1 && !query.contains("slo:"), "{query}");
    }

    #[test]
    fn causes_are_searched_in_the_input_of_recording_rules() {
        for query in [r#"job:errors{team="a"} > 1"#, "avg_over_time(job:errors[1h]) > 1 and job:errors > 1"] {
            assert_eq!(graph(query).changes_query, r#"sum by (job) (rate(errors{job="api"}[5m]))"#);
        }
        assert!(graph(r#"job:errors{team="b"} > 1"#).changes_query.starts_with("job:errors"));
        assert_eq!(graph("again > 1").changes_query.matches('+').count(), EXPANSIONS_MAX);
    }
}
