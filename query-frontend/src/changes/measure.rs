//! Reduces a query to one total, and to the series from which that total is computed.

use std::collections::BTreeSet;
use std::ops::Range;

use saturn_api::ApiError;
use saturn_model::{MatchOp, Matcher, SeriesColumns};
use saturn_promql::ast::{AggregateOp, Binary, BinaryOp, Expr, ExprKind, ValueType};
use saturn_promql::format_value;

use super::contribution::{Amounts, Contribution};
use super::reader::Reader;
use super::timeline::Change;
use crate::restriction::restrict;

/// Functions that change only the scale or the order of their argument.
const TRANSPARENT: [&str; 9] =
    ["abs", "ceil", "floor", "round", "clamp", "clamp_min", "clamp_max", "sort", "sort_desc"];
/// Functions whose results add up across series.
const ADDITIVE: [&str; 3] = ["rate", "irate", "increase"];

/// A total, with the expressions that return its series.
#[derive(Debug)]
pub(super) enum Measure {
    Sum(Expr),
    Count(Expr),
    Mean(Expr),
    Ratio(Expr, Expr),
    /// A quantile of classic or native histograms.
    Quantile(f64, Expr),
}

/// The part that a series plays in a total.
#[derive(Clone, Copy)]
enum Role {
    Value,
    Weight,
    /// A value with the weight 1.
    Both,
}

/// The operand that carries the signal, if the operator only scales it, filters it or gives it a default.
fn signal_of(binary: &Binary) -> Option<&Expr> {
    if binary.left.value_type() == ValueType::Scalar {
        return Some(&binary.right);
    }
    let is_scaled = binary.right.value_type() == ValueType::Scalar;
    (is_scaled || binary.op.is_comparison() || binary.op.is_set()).then_some(&binary.left)
}

/// Removes the outer operations that do not matter for the cause of a change.
fn unwrapped(mut expr: &Expr) -> &Expr {
    loop {
        let inner = match &expr.kind {
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => Some(&**inner),
            ExprKind::Binary(binary) => signal_of(binary),
            ExprKind::Call(call) if TRANSPARENT.contains(&call.function.name) => call.args.first(),
            ExprKind::Aggregate(top) if matches!(top.op, AggregateOp::Topk | AggregateOp::Bottomk) => {
                Some(&top.expr)
            }
            _ => None,
        };
        match inner {
            Some(inner) => expr = inner,
            None => return expr,
        }
    }
}

/// The series that a sum adds up, through any sums within it.
fn summands(expr: &Expr) -> Option<&Expr> {
    match &expr.without_parens().kind {
        ExprKind::Aggregate(sum) if sum.op == AggregateOp::Sum => {
            Some(summands(&sum.expr).unwrap_or(&sum.expr))
        }
        _ => None,
    }
}

impl Measure {
    pub(super) fn of(expr: &Expr) -> Result<Self, ApiError> {
        if expr.value_type() != ValueType::Vector || expr.selectors().is_empty() {
            return Err(ApiError::parameter(
                "query",
                "expected a query that selects series and returns an instant vector",
            ));
        }

        let expr = unwrapped(expr);
        Ok(Self::of_operation(expr).unwrap_or_else(|| Self::Mean(expr.clone())))
    }

    fn of_operation(expr: &Expr) -> Option<Self> {
        match &expr.kind {
            ExprKind::Aggregate(aggregate) => Some(match aggregate.op {
                AggregateOp::Sum => Self::Sum(summands(expr)?.clone()),
                AggregateOp::Count => Self::Count(aggregate.expr.clone()),
                _ => Self::of_operation(unwrapped(&aggregate.expr))
                    .unwrap_or_else(|| Self::Mean(aggregate.expr.clone())),
            }),
            ExprKind::Binary(binary) if binary.op == BinaryOp::Divide => {
                let [part, whole] =
                    [&binary.left, &binary.right].map(|side| summands(unwrapped(side)).cloned());
                Some(Self::Ratio(part?, whole?))
            }
            ExprKind::Call(call) if call.function.name == "histogram_quantile" => {
                let [rank, histograms] = &call.args[..] else { return None };
                let ExprKind::Number(rank) = &rank.without_parens().kind else { return None };
                Some(Self::Quantile(rank.value, summands(histograms).unwrap_or(histograms).clone()))
            }
            ExprKind::Call(call) if ADDITIVE.contains(&call.function.name) => Some(Self::Sum(expr.clone())),
            _ => None,
        }
    }

    pub(super) fn is_sum(&self) -> bool {
        matches!(self, Self::Sum(_) | Self::Count(_))
    }

    /// The query for the total. `series` writes each expression for series, and may filter it.
    pub(super) fn query(&self, series: impl Fn(&Expr) -> String) -> String {
        match self {
            Self::Sum(all) => format!("sum({})", series(all)),
            Self::Count(all) => format!("count({})", series(all)),
            Self::Mean(all) => format!("avg({})", series(all)),
            // A series of errors often exists only from the first error on.
            Self::Ratio(part, whole) => {
                format!("(sum({}) or vector(0)) / sum({})", series(part), series(whole))
            }
            Self::Quantile(rank, all) => {
                format!("histogram_quantile({}, sum by (le) ({}))", format_value(*rank), series(all))
            }
        }
    }

    /// The labels that tell the two sides of a ratio apart. They define the total, so they explain nothing.
    pub(super) fn distinguishing_labels(&self) -> BTreeSet<&str> {
        let Self::Ratio(part, whole) = self else { return BTreeSet::new() };
        let [part, whole] = [part, whole].map(|side| Vec::from_iter(side.selectors().into_iter().flatten()));
        let differs = |matcher: &&Matcher| !part.contains(matcher) || !whole.contains(matcher);
        part.iter().chain(&whole).copied().filter(differs).map(Matcher::name).collect()
    }

    /// What each series adds to the total before and during the change.
    pub(super) async fn contributions(
        &self,
        reader: &Reader<'_>,
        change: &Change,
    ) -> Result<Vec<Contribution>, ApiError> {
        let queries = match self {
            Self::Sum(all) => vec![(all.to_string(), Role::Value)],
            Self::Count(all) => vec![(format!("({all}) ^ 0"), Role::Value)],
            Self::Mean(all) => vec![(all.to_string(), Role::Both)],
            Self::Ratio(part, whole) => {
                vec![(part.to_string(), Role::Value), (whole.to_string(), Role::Weight)]
            }
            Self::Quantile(_, all) => {
                let [slow, total] = slow_observations(reader, all, change).await?;
                vec![(slow, Role::Value), (total, Role::Weight)]
            }
        };

        let timeline = reader.timeline();
        let mut contributions = Vec::new();
        for (query, role) in queries {
            let contribution = |series: &SeriesColumns| {
                let values = timeline.values(series);
                let before = amounts(&values, change.baseline.clone(), role);
                let after = amounts(&values, change.window.clone(), role);
                Contribution { labels: series.labels.clone(), before, after }
            };
            reader.range(&query, |all| contributions.extend(all.iter().map(contribution))).await?;
        }
        Ok(contributions)
    }
}

/// The mean amounts at some steps.
fn amounts(values: &[f64], steps: Range<usize>, role: Role) -> Amounts {
    let length = steps.len() as f64;
    let present = values[steps].iter().filter(|value| !value.is_nan());
    let mean = present.clone().sum::<f64>() / length;
    match role {
        Role::Value => Amounts { value: mean, weight: 0.0 },
        Role::Weight => Amounts { value: 0.0, weight: mean },
        Role::Both => Amounts { value: mean, weight: present.count() as f64 / length },
    }
}

/// Quantiles do not add up, but observations above a bound do. Returns the queries for those and for all observations.
async fn slow_observations(
    reader: &Reader<'_>,
    histograms: &Expr,
    change: &Change,
) -> Result<[String; 2], ApiError> {
    let bounds = |all: &[SeriesColumns]| -> Vec<String> {
        all.iter().filter_map(|series| Some(series.labels.get("le")?.to_owned())).collect()
    };
    let bounds = reader.range(&format!("group by (le) ({histograms})"), bounds).await?;
    if bounds.is_empty() {
        let bound = format_value(change.before.midpoint(change.after));
        let total = format!("histogram_count({histograms})");
        return Ok([format!("{total} * histogram_fraction({bound}, +Inf, {histograms})"), total]);
    }

    let number = |text: &str| text.parse().unwrap_or(f64::NAN);
    let finite =
        Vec::from_iter(bounds.iter().map(|text| number(text)).filter(|bound: &f64| bound.is_finite()));
    let lowest = finite.iter().copied().fold(f64::INFINITY, f64::min);
    let bound =
        finite.into_iter().filter(|bound| *bound < change.before.max(change.after)).fold(lowest, f64::max);

    // Clients write the same bound as `1` or as `1.0`.
    let bucket = |bound: f64| {
        let spellings = bounds.iter().filter(|text| number(text) == bound);
        let pattern =
            Vec::from_iter(spellings.map(|text| text.replace('.', r"\.").replace('+', r"\+"))).join("|");
        let matcher = Matcher::new("le", MatchOp::Regex, &pattern)
            .map_err(|error| ApiError::execution(error.to_string()))?;
        let mut bucket = histograms.clone();
        restrict(&mut bucket, &matcher);
        Ok::<_, ApiError>(format!("sum without (le) ({bucket})"))
    };
    let total = bucket(f64::INFINITY)?;
    Ok([format!("{total} - {}", bucket(bound)?), total])
}

#[cfg(test)]
mod tests {
    use saturn_promql::parse;

    use super::*;

    #[test]
    fn queries_become_totals_of_their_series() {
        for (query, total) in [
            ("sum by (job) (rate(a[5m])) > 5 and up", "sum(rate(a[5m]))"),
            ("sum(sum by (pod) (a)) or vector(0)", "sum(a)"),
            ("rate(a[5m]) * 8", "sum(rate(a[5m]))"),
            ("100 * (1 - (sum(a) or vector(0)) / sum(b)) < 99", "(sum(a) or vector(0)) / sum(b)"),
            ("max(sum by (pod) (a) / sum by (pod) (b))", "(sum(a) or vector(0)) / sum(b)"),
            ("a / b > 0.9", "avg(a / b)"),
            ("topk(3, a)", "avg(a)"),
            ("count(up == 0)", "count(up == 0)"),
            ("histogram_quantile(0.99, sum by (le, job) (a))", "histogram_quantile(0.99, sum by (le) (a))"),
        ] {
            assert_eq!(Measure::of(&parse(query).unwrap()).unwrap().query(Expr::to_string), total);
        }
        for query in ["1", "vector(1)", "a[5m]"] {
            assert!(Measure::of(&parse(query).unwrap()).is_err(), "{query}");
        }
    }

    #[test]
    fn the_label_that_defines_errors_is_no_cause() {
        let query = parse(r#"sum(a{job="j", code=~"5.."}) / sum(a{job="j"})"#).unwrap();
        assert_eq!(Vec::from_iter(Measure::of(&query).unwrap().distinguishing_labels()), ["code"]);
    }
}
