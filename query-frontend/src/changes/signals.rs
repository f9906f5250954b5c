//! Finds the totals of a query that may have changed. A condition such as `a > 1 and b > 5` has several.

use saturn_api::ApiError;
use saturn_promql::ast::{Aggregate, AggregateOp, Binary, BinaryOp, Call, Expr, ExprKind, ValueType};
use saturn_promql::parse;

use super::measure::{Measure, Rank};
use super::terms::{ADDITIVE, TRANSPARENT, Term, is_constant, summands, terms, terms_of_operation};

const SIGNALS_MAX: usize = 6;

/// A total of a query.
#[derive(Debug)]
pub(super) struct Signal {
    pub(super) measure: Measure,
    /// Whether it is only a part or an extreme of what the query returns, and so comes after the other totals.
    pub(super) is_secondary: bool,
}

/// Where an expression stands in the query.
#[derive(Clone, Copy, Default)]
struct Position {
    is_secondary: bool,
    /// The series of an aggregation are not seen one by one.
    is_aggregated: bool,
}

/// Returns at least one signal, the primary ones first.
pub(super) fn of(expr: &Expr) -> Result<Vec<Signal>, ApiError> {
    let mut signals = Signals(Vec::new());
    if expr.value_type() == ValueType::Vector {
        signals.collect(expr, Position::default());
    }

    let Signals(mut signals) = signals;
    if signals.is_empty() {
        return Err(ApiError::parameter(
            "query",
            "expected a query that selects series and returns an instant vector",
        ));
    }
    signals.sort_by_key(|signal| signal.is_secondary);
    signals.truncate(SIGNALS_MAX);
    Ok(signals)
}

fn has_part(expr: &Expr, is_wanted: &impl Fn(&ExprKind) -> bool) -> bool {
    is_wanted(&expr.kind) || expr.children().into_iter().any(|child| has_part(child, is_wanted))
}

fn has_aggregation(expr: &Expr) -> bool {
    has_part(expr, &|kind| matches!(kind, ExprKind::Aggregate(_)))
}

fn has_comparison(expr: &Expr) -> bool {
    has_part(expr, &|kind| matches!(kind, ExprKind::Binary(binary) if binary.op.is_comparison()))
}

/// The series without the thresholds that they are compared with.
fn unfiltered(expr: &Expr) -> &Expr {
    match &expr.without_parens().kind {
        ExprKind::Binary(binary) if binary.op.is_comparison() && !is_constant(&binary.left) => {
            unfiltered(&binary.left)
        }
        _ => expr.without_parens(),
    }
}

/// A sum or a ratio of two sums.
fn arithmetic(binary: &Binary) -> Option<Measure> {
    match binary.op {
        BinaryOp::Divide => Some(Measure::Ratio(terms(&binary.left)?, terms(&binary.right)?)),
        _ => terms_of_operation(binary).map(Measure::Sum),
    }
}

/// The total of a function that has its own.
fn function(call: &Call) -> Option<Measure> {
    let last = call.args.last()?;
    let histograms = summands(last).unwrap_or(last);
    let count = format!("histogram_count({histograms})");
    let per_observation =
        |part: String| Some(Measure::Ratio(vec![Term::sum_of(&part)?], vec![Term::sum_of(&count)?]));

    match (call.function.name, &call.args[..]) {
        ("histogram_quantile", [rank, _]) => match &rank.without_parens().kind {
            ExprKind::Number(rank) => Some(Measure::Quantile(rank.value, histograms.clone())),
            _ => None,
        },
        (name @ ("histogram_count" | "histogram_sum"), _) => {
            Some(Measure::Sum(vec![Term::sum_of(&format!("{name}({histograms})"))?]))
        }
        ("histogram_avg", _) => per_observation(format!("histogram_sum({histograms})")),
        // The comparison removes the NaN of a histogram without observations.
        ("histogram_fraction", [lower, upper, _]) => {
            per_observation(format!("({count} > 0) * histogram_fraction({lower}, {upper}, {histograms})"))
        }
        ("absent", _) => Some(Measure::Sum(vec![Term::count(last.clone())])),
        ("absent_over_time", _) => {
            Some(Measure::Sum(vec![Term::count(parse(&format!("present_over_time({last})")).ok()?)]))
        }
        _ => None,
    }
}

struct Signals(Vec<Signal>);

impl Signals {
    fn add(&mut self, measure: Measure, position: Position) {
        if self.0.iter().all(|known| known.measure.total_query() != measure.total_query()) {
            self.0.push(Signal { measure, is_secondary: position.is_secondary });
        }
    }

    fn collect(&mut self, expr: &Expr, position: Position) {
        if is_constant(expr) {
            return;
        }

        match &expr.kind {
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => self.collect(inner, position),
            ExprKind::Subquery(subquery) => self.collect(&subquery.expr, position),
            ExprKind::Binary(binary) => self.collect_operation(expr, binary, position),
            ExprKind::Aggregate(aggregate) => self.collect_aggregation(expr, aggregate, position),
            ExprKind::Call(call) if TRANSPARENT.contains(&call.function.name) => {
                self.collect(&call.args[0], position);
            }
            ExprKind::Call(call) => match function(call) {
                Some(measure) => self.add(measure, position),
                None => self.collect_series(expr, position),
            },
            ExprKind::VectorSelector(_) => self.collect_series(expr, position),
            ExprKind::MatrixSelector(_) | ExprKind::Number(_) | ExprKind::String(_) => {}
        }
    }

    fn collect_operation(&mut self, expr: &Expr, binary: &Binary, position: Position) {
        let Binary { op, left, right, .. } = binary;
        if !op.is_arithmetic() || is_constant(left) || is_constant(right) {
            self.collect(left, position);
            // Without a comparison, the right side of `and` and `unless` only selects series.
            if !matches!(op, BinaryOp::And | BinaryOp::Unless) || has_comparison(right) || is_constant(left) {
                self.collect(right, position);
            }
            return;
        }

        match arithmetic(binary) {
            Some(measure) => {
                self.add(measure, position);
                self.add_extremes(expr, position);
            }
            None => self.collect_series(expr, position),
        }
    }

    fn collect_aggregation(&mut self, expr: &Expr, aggregate: &Aggregate, position: Position) {
        if let Some(terms) = terms(expr) {
            self.add(Measure::Sum(terms), position);
            return;
        }

        self.collect(&aggregate.expr, Position { is_aggregated: true, ..position });
        let rank = match (aggregate.op, aggregate.param.as_ref().map(|param| &param.without_parens().kind)) {
            (AggregateOp::Max | AggregateOp::Topk, _) => Rank::Highest,
            (AggregateOp::Min | AggregateOp::Bottomk, _) => Rank::Lowest,
            (AggregateOp::Quantile, Some(ExprKind::Number(rank))) => Rank::Quantile(rank.value),
            _ => return,
        };
        self.add(Measure::Rank(rank, unfiltered(&aggregate.expr).clone()), position);
    }

    /// Any other expression. If it has aggregated the labels of causes away, its operands may still have them.
    fn collect_series(&mut self, expr: &Expr, position: Position) {
        let is_additive =
            matches!(&expr.kind, ExprKind::Call(call) if ADDITIVE.contains(&call.function.name));
        let measure = if is_additive {
            Measure::Sum(vec![Term::sum(expr.clone())])
        } else {
            Measure::Mean(expr.clone())
        };
        if expr.value_type() == ValueType::Vector {
            self.add(measure, position);
        }

        self.add_extremes(expr, position);
        if has_aggregation(expr) {
            for operand in expr.children() {
                self.collect(operand, Position { is_secondary: true, is_aggregated: true });
            }
        }
    }

    /// A graph of many series shows one that leaves the others, although their total hardly moves.
    fn add_extremes(&mut self, series: &Expr, position: Position) {
        if !position.is_aggregated && series.value_type() == ValueType::Vector && !has_aggregation(series) {
            for rank in [Rank::Highest, Rank::Lowest] {
                self.add(Measure::Rank(rank, series.clone()), Position { is_secondary: true, ..position });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(query: &str) -> String {
        let signals = of(&parse(query).unwrap()).unwrap();
        let totals = Vec::from_iter(signals.iter().map(|signal| signal.measure.total_query()));
        for total in &totals {
            parse(total).expect(total);
        }
        totals.join("; ").replace(" or vector(0)", "?")
    }

    #[test]
    fn thresholds_defaults_scales_and_grouping_are_dropped() {
        for (query, expected) in [
            ("sum by (job) (rate(a[5m])) > 5 and up", "sum(rate(a[5m]))"),
            ("sum(sum by (pod) (a)) or vector(0)", "sum(a)"),
            ("100 * (1 - (sum(a) or vector(0)) / sum(b)) < 99", "(sum(a)?) / sum(b)"),
            ("(sum(a) > -Inf or 0 * (sum(b) >= 0)) / (sum(b) > 0) / 0.001", "(sum(a)?) / sum(b)"),
            ("count(up == 0)", "count(up == 0)"),
            ("absent(up)", "count(up)"),
            ("histogram_quantile(0.99, sum by (le, job) (a))", "histogram_quantile(0.99, sum by (le) (a))"),
        ] {
            assert_eq!(totals(query), expected);
        }
    }

    #[test]
    fn both_sides_of_a_ratio_may_have_several_terms() {
        for (query, expected) in [
            ("(sum(a) - sum(b)) / sum(a)", "((sum(a)?) - (sum(b)?)) / sum(a)"),
            ("sum(a) / (sum(a) + 2 * sum(b))", "(sum(a)?) / ((sum(a)?) + 2 * (sum(b)?))"),
            ("sum(a) / scalar(count(up))", "(sum(a)?) / count(up)"),
            ("histogram_avg(sum(a))", "(sum(histogram_sum(a))?) / sum(histogram_count(a))"),
        ] {
            assert_eq!(totals(query), expected);
        }
    }

    #[test]
    fn each_condition_and_extreme_is_a_total() {
        for (query, expected) in [
            ("avg(a) > 5 or sum(b) > 5", "avg(a); sum(b)"),
            ("sum(a) > 1 and sum(b) > sum(c) and on () hour() < 18", "sum(a); sum(b); sum(c)"),
            ("max by (job) (a) > 250", "avg(a); max(a)"),
            ("a / b > 0.9", "avg(a / b); max(a / b); min(a / b)"),
            ("sum(a) * avg(b)", "avg(sum(a) * avg(b)); sum(a); avg(b)"),
            ("max_over_time(sum(a)[10m:])", "avg(max_over_time(sum(a)[10m:])); sum(a)"),
        ] {
            assert_eq!(totals(query), expected);
        }
    }

    #[test]
    fn a_query_without_series_has_no_total() {
        for query in ["1", "vector(1)", "a[5m]"] {
            assert!(of(&parse(query).unwrap()).is_err(), "{query}");
        }
    }

    #[test]
    fn the_label_that_defines_errors_is_no_cause() {
        let signals = of(&parse(r#"sum(a{job="j", code=~"5.."}) / sum(a{job="j"})"#).unwrap()).unwrap();
        assert_eq!(Vec::from_iter(signals[0].measure.distinguishing_labels()), ["code"]);
    }
}
