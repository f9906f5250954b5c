//! The queries for the graph of one alert, and for the search for its cause.

use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::ast::{BinaryOp, Expr, ExprKind, TimeModifiers, ValueType, VectorSelector};
use saturn_promql::parse;
use saturn_query_frontend::restrict;
use saturn_ruler::alertmanager::matchers::LabelSet;
use saturn_ruler::rules::{RuleGroup, RuleKind};
use serde::Serialize;

use super::origin::Origin;
use crate::api::rules::GroupWithState;

/// Maximum number of recorded metrics that are replaced with their queries. It also ends rules that read themselves.
const EXPANSIONS_MAX: usize = 8;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AlertGraph {
    /// The value that the rule compares, or else its whole expression.
    query: String,
    operator: Option<&'static str>,
    /// The query for the other side of the comparison.
    threshold: Option<String>,
    /// The labels of the alert's series. The queries may return further series.
    series: LabelSet,
    /// `query` with the raw series instead of recorded ones, which lack the labels that tell causes apart.
    changes_query: String,
}

impl AlertGraph {
    /// Returns `None` if the rule reads other tenants or regions.
    pub(super) fn of(origin: &Origin<'_>, groups: &[GroupWithState]) -> Option<Self> {
        let group = &origin.group.group;
        if group.has_sources() {
            return None;
        }

        let added = group.labels_of(origin.rule());
        let mut series = origin.labels.clone();
        series.retain(|name, value| {
            let is_external = group.external_labels.get(name) == Some(value);
            name != "alertname" && !added.contains_key(name.as_str()) && !is_external
        });
        Self::new(&origin.rule().query, series, &Vec::from_iter(groups.iter().map(|one| &one.group)))
    }

    fn new(query: &str, series: LabelSet, groups: &[&RuleGroup]) -> Option<Self> {
        let mut expr = parse(query).ok()?;
        for (name, value) in &series {
            restrict(&mut expr, &Matcher::new(name, MatchOp::Equal, value).ok()?);
        }

        let comparison = comparison(&expr);
        let value = comparison.map_or(&expr, |(value, ..)| value).without_parens();
        let mut expanded = value.clone();
        let mut allowance = EXPANSIONS_MAX;
        expand_recorded(&mut expanded, groups, &mut allowance);
        Some(Self {
            query: value.to_string(),
            operator: comparison.map(|(_, op, _)| op.symbol()),
            threshold: comparison.map(|(.., threshold)| threshold.without_parens().to_string()),
            series,
            changes_query: expanded.without_parens().to_string(),
        })
    }
}

/// The comparison that yields an alert's value: that value, the operator, and the threshold.
fn comparison(mut expr: &Expr) -> Option<(&Expr, BinaryOp, &Expr)> {
    loop {
        let ExprKind::Binary(binary) = &expr.without_parens().kind else { return None };
        if matches!(binary.op, BinaryOp::And | BinaryOp::Unless) {
            expr = &binary.left;
            continue;
        }
        if !binary.op.is_comparison() || binary.return_bool {
            return None;
        }
        if binary.left.value_type() != ValueType::Scalar {
            return Some((&binary.left, binary.op, &binary.right));
        }

        let mirrored = match binary.op {
            BinaryOp::Less => BinaryOp::Greater,
            BinaryOp::Greater => BinaryOp::Less,
            BinaryOp::LessEqual => BinaryOp::GreaterEqual,
            BinaryOp::GreaterEqual => BinaryOp::LessEqual,
            other => other,
        };
        return Some((&binary.right, mirrored, &binary.left));
    }
}

fn expand_recorded(expr: &mut Expr, groups: &[&RuleGroup], allowance: &mut usize) {
    let mut open = vec![expr];
    while let Some(expr) = open.pop().filter(|_| *allowance > 0) {
        if let ExprKind::VectorSelector(selector) = &expr.kind
            && let Some(definition) = definition_of(selector, groups)
        {
            *allowance -= 1;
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

    use super::*;

    fn graph(query: &str) -> AlertGraph {
        let group = parse_group(
            "name: g
rules:
  - {record: 'job:errors', expr: 'sum by (job) (rate(errors[5m]))', labels: {team: a}}
  - {record: again, expr: again + 1}",
        );
        AlertGraph::new(query, [("job".to_owned(), "api".to_owned())].into(), &[&group.unwrap()]).unwrap()
    }

    #[test]
    fn the_threshold_is_found_on_either_side_and_behind_conditions() {
        for query in ["a > 5", "(5 < a)", "a > 5 and on () hour() < 18 unless b"] {
            let AlertGraph { query, operator, threshold, .. } = graph(query);
            assert_eq!((&*query, operator, threshold.as_deref()), (r#"a{job="api"}"#, Some(">"), Some("5")));
        }
        assert_eq!(graph("a > 5 or b > 7").threshold, None);
    }

    #[test]
    fn causes_are_searched_in_the_input_of_recording_rules() {
        assert_eq!(
            graph(r#"job:errors{team="a"} > 1"#).changes_query,
            r#"sum by (job) (rate(errors{job="api"}[5m]))"#
        );
        assert!(graph(r#"job:errors{team="b"} > 1"#).changes_query.starts_with("job:errors"));
        assert_eq!(graph("again > 1").changes_query.matches('+').count(), EXPANSIONS_MAX);
    }
}
