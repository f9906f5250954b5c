//! Narrows an expression to the series with a label value, by adding a matcher to the selectors from which the label comes.

use saturn_model::Matcher;
use saturn_promql::ast::{
    AggregateOp, Binary, BinaryOp, Call, Cardinality, Expr, ExprKind, Grouping, ValueType,
};

/// Adds the matcher wherever that only removes results that do not satisfy it. Returns whether all remaining results do.
pub fn restrict(expr: &mut Expr, matcher: &Matcher) -> bool {
    let name = matcher.name();
    match &mut expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => false,
        ExprKind::VectorSelector(selector) => add(&mut selector.matchers, matcher),
        ExprKind::MatrixSelector(matrix) => add(&mut matrix.selector.matchers, matcher),
        ExprKind::Subquery(subquery) => restrict(&mut subquery.expr, matcher),
        ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => restrict(inner, matcher),
        ExprKind::Call(call) => restrict_call(call, matcher),
        ExprKind::Binary(binary) => restrict_binary(binary, matcher),
        ExprKind::Aggregate(aggregate) => {
            let is_kept = match &aggregate.grouping {
                Grouping::By(labels) => labels.iter().any(|label| label == name),
                Grouping::Without(labels) => labels.iter().all(|label| label != name),
            };
            is_kept && aggregate.op != AggregateOp::CountValues && restrict(&mut aggregate.expr, matcher)
        }
    }
}

fn add(matchers: &mut Vec<Matcher>, matcher: &Matcher) -> bool {
    if !matchers.contains(matcher) {
        // The matcher of the metric name stays last.
        matchers.insert(0, matcher.clone());
    }
    true
}

fn restrict_call(call: &mut Call, matcher: &Matcher) -> bool {
    let is_label =
        |arg: &Expr| matches!(&arg.kind, ExprKind::String(text) if text == matcher.name().as_bytes());
    let is_kept = match call.function.name {
        "absent" | "absent_over_time" | "info" | "scalar" | "vector" => false,
        "label_replace" | "label_join" | "histogram_quantiles" => !call.args.get(1).is_some_and(is_label),
        "histogram_quantile" | "histogram_fraction" => matcher.name() != "le",
        _ => true,
    };
    let has_series = |arg: &&mut Expr| matches!(arg.value_type(), ValueType::Vector | ValueType::Matrix);
    is_kept && call.args.iter_mut().find(has_series).is_some_and(|arg| restrict(arg, matcher))
}

fn restrict_binary(binary: &mut Binary, matcher: &Matcher) -> bool {
    let Binary { op, left, right, matching, .. } = binary;
    if right.value_type() == ValueType::Scalar {
        return restrict(left, matcher);
    }
    if left.value_type() == ValueType::Scalar {
        return restrict(right, matcher);
    }
    if matching.fill.left.is_some() || matching.fill.right.is_some() {
        return false;
    }

    let is_listed = |labels: &[String]| labels.iter().any(|label| label == matcher.name());
    if is_listed(&matching.labels) == matching.on {
        let is_left_restricted = restrict(left, matcher);
        let is_right_restricted = restrict(right, matcher);
        return match op {
            BinaryOp::Or => is_left_restricted && is_right_restricted,
            BinaryOp::Unless => is_left_restricted,
            _ => is_left_restricted || is_right_restricted,
        };
    }

    match (matching.cardinality, is_listed(&matching.include)) {
        _ if matches!(op, BinaryOp::And | BinaryOp::Unless) => restrict(left, matcher),
        (Cardinality::ManyToOne, false) | (Cardinality::OneToMany, true) => restrict(left, matcher),
        (Cardinality::ManyToOne, true) | (Cardinality::OneToMany, false) => restrict(right, matcher),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::MatchOp;
    use saturn_promql::parse;

    use super::*;

    #[test]
    fn matchers_go_where_the_label_comes_from() {
        let matcher = Matcher::new("pod", MatchOp::Equal, "p").unwrap();
        // `@` marks the selectors that get the matcher.
        for (marked, is_complete) in [
            ("sum by (pod) (rate(a@[5m])) / sum without (code) (b@) * 100", true),
            ("histogram_quantile(0.9, sum by (le, pod) (a@))", true),
            ("a@ / scalar(b)", true),
            ("a@ / on (job) group_left () sum by (job) (b)", true),
            ("a * on (ip) group_left (pod) b@", true),
            ("a@ unless on (job) b", true),
            ("a@ or vector(0)", false),
            ("a or on (job) b", false),
            ("sum(a)", false),
            ("topk(3, a)", false),
            ("absent(a)", false),
            (r#"label_replace(a, "pod", "$1", "name", "(.*)")"#, false),
        ] {
            let mut expr = parse(&marked.replace('@', "")).unwrap();
            assert_eq!(restrict(&mut expr, &matcher), is_complete, "{marked}");
            assert_eq!(expr.to_string(), parse(&marked.replace('@', r#"{pod="p"}"#)).unwrap().to_string());
        }
    }
}
