//! Decides whether the results of an SLI's queries for single intervals add up to those for a window, and writes the queries
//! for an interval.

use saturn_promql::ast::{
    AggregateOp, Binary, BinaryOp, Cardinality, DurationSetting, Expr, ExprKind, ValueType,
};
use saturn_promql::{FunctionId, format_duration, parse};

use super::definition::{Events, Indicator};
use super::query::{IndicatorQuery, WINDOW_MS};

/// Keeps the terms of a sum apart until they are added.
const TERM_LABEL: &str = "sloth_term";
/// A query with more additions and subtractions is evaluated over the window.
const OPERATIONS_MAX: usize = 16;

/// The way in which an SLI is evaluated.
pub(super) enum Method {
    /// The ratio of a window is that of the sums of its intervals.
    Events {
        errors: IndicatorQuery,
        total: IndicatorQuery,
        /// The good events, if the errors are a difference that has no result without them.
        good: Option<IndicatorQuery>,
    },
    /// The ratio of a window is the mean of those of its intervals.
    Slices(IndicatorQuery),
    /// The queries are evaluated over each window. Without a total, the errors are a ratio.
    Windows {
        errors: IndicatorQuery,
        total: Option<IndicatorQuery>,
        /// Whether no result for the errors means that there are none, instead of that a term is missing.
        is_absence_zero: bool,
    },
}

impl Method {
    pub(super) fn of(sli: &Indicator) -> Self {
        match (&sli.events, &sli.raw) {
            (Some(Events { error_query, total_query }), _) => {
                let error_query = error_query.with_numeric_bounds();
                let total_query = total_query.with_numeric_bounds();
                let parsed = error_query.parse(WINDOW_MS).ok().zip(total_query.parse(WINDOW_MS).ok());
                let is_absence_zero = !parsed.as_ref().is_some_and(|(errors, _)| needs_subtrahend(errors));
                let split = parsed.and_then(|(errors, total)| events(errors, total));
                split.unwrap_or(Self::Windows {
                    errors: error_query,
                    total: Some(total_query),
                    is_absence_zero,
                })
            }
            (None, raw) => of_ratio(
                raw.as_ref().map(|raw| raw.error_ratio_query.with_numeric_bounds()).unwrap_or_default(),
            ),
        }
    }
}

fn of_ratio(query: IndicatorQuery) -> Method {
    let Ok(expr) = query.parse(WINDOW_MS) else { return Method::Slices(query) };
    let is_slice = query.is_ratio_of_slices() || is_condition(&expr);
    if is_slice || matches!(scale(&expr), Some(Scale::Fixed | Scale::Mean)) {
        return Method::Slices(query);
    }

    let split = quotient(&expr).and_then(|(errors, total)| events(errors, total));
    split.unwrap_or(Method::Windows { errors: query, total: None, is_absence_zero: false })
}

fn events(mut errors: Expr, mut total: Expr) -> Option<Method> {
    let is_sum = |expr: &Expr| scale(expr).map(|scale| scale == Scale::Sum);
    let operations = |expr: &Expr| nodes(expr).filter(|node| as_terms(node).is_some()).count();
    if is_sum(&errors)? != is_sum(&total)? || operations(&errors) + operations(&total) > OPERATIONS_MAX {
        return None;
    }
    // An interval without a sample has no average, but would still count in a fixed total.
    let is_fixed = |expr: &Expr| scale(expr) == Some(Scale::Fixed);
    if has_average(&errors) && is_fixed(&total) || has_average(&total) && is_fixed(&errors) {
        return None;
    }

    let mut good = needs_subtrahend(&errors).then(|| errors.clone());
    good.iter_mut().for_each(keep_subtrahends);
    good.iter_mut().chain([&mut errors, &mut total]).try_for_each(fill_missing_terms)?;

    Some(Method::Events {
        errors: IndicatorQuery::of_expr(&errors),
        total: IndicatorQuery::of_expr(&total),
        good: good.as_ref().map(IndicatorQuery::of_expr),
    })
}

/// The way in which the result for a window follows from those for its intervals.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scale {
    /// The window does not matter.
    Fixed,
    Mean,
    Sum,
}

fn nodes(expr: &Expr) -> impl Iterator<Item = &Expr> {
    let mut open = vec![expr];
    std::iter::from_fn(move || {
        let node = open.pop()?;
        open.extend(node.children());
        Some(node)
    })
}

fn is_window(duration: &DurationSetting) -> bool {
    *duration == DurationSetting::Fixed(WINDOW_MS)
}

fn uses_window(expr: &Expr) -> bool {
    nodes(expr).any(|node| match &node.kind {
        ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) => {
            node.to_string().contains(&format_duration(WINDOW_MS))
        }
        ExprKind::Subquery(subquery) => subquery.step.iter().chain([&subquery.range]).any(is_window),
        _ => false,
    })
}

fn has_average(expr: &Expr) -> bool {
    nodes(expr).any(|node| {
        matches!(&node.kind, ExprKind::Call(call) if call.function.name == "avg_over_time" && uses_window(node))
    })
}

fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

fn as_binary(expr: &Expr, op: BinaryOp) -> Option<&Binary> {
    match &without_parentheses(expr).kind {
        ExprKind::Binary(binary) if binary.op == op => Some(binary),
        _ => None,
    }
}

fn is_number(expr: &Expr, value: f64) -> bool {
    matches!(&without_parentheses(expr).kind, ExprKind::Number(number) if number.value == value)
}

fn is_zero(expr: &Expr) -> bool {
    match &without_parentheses(expr).kind {
        ExprKind::Call(call) => call.function.id == FunctionId::Vector && is_number(&call.args[0], 0.0),
        _ => as_binary(expr, BinaryOp::Multiply)
            .is_some_and(|by| is_number(&by.left, 0.0) || is_number(&by.right, 0.0)),
    }
}

fn has_plain_matching(binary: &Binary) -> bool {
    let matching = &binary.matching;
    let has_fill = matching.fill.left.or(matching.fill.right).is_some();
    matching.cardinality == Cardinality::OneToOne && !matching.on && matching.labels.is_empty() && !has_fill
}

/// The node, if it adds or subtracts two vectors that depend on the window.
fn as_terms(expr: &Expr) -> Option<&Binary> {
    let ExprKind::Binary(binary) = &expr.kind else { return None };
    let is_term = |side: &Expr| side.value_type() == ValueType::Vector && uses_window(side);
    (matches!(binary.op, BinaryOp::Add | BinaryOp::Subtract)
        && is_term(&binary.left)
        && is_term(&binary.right))
    .then_some(binary)
}

/// Whether a query has no result if the good events are missing.
fn needs_subtrahend(expr: &Expr) -> bool {
    let has_default = |term: &Expr| as_binary(term, BinaryOp::Or).is_some_and(|or| is_zero(&or.right));
    nodes(expr).filter_map(as_terms).any(|terms| terms.op == BinaryOp::Subtract && !has_default(&terms.right))
}

/// Whether a ratio is the outcome of a comparison, so that it classifies each interval as good or bad.
fn is_condition(expr: &Expr) -> bool {
    match &without_parentheses(expr).kind {
        ExprKind::Binary(binary) if binary.op == BinaryOp::Subtract && is_number(&binary.left, 1.0) => {
            is_condition(&binary.right)
        }
        ExprKind::Binary(binary) => binary.return_bool,
        _ => false,
    }
}

/// The errors and the total of a ratio in the form `errors / total` or `1 - good / total`.
fn quotient(expr: &Expr) -> Option<(Expr, Expr)> {
    if let Some(or) = as_binary(expr, BinaryOp::Or).filter(|or| is_zero(&or.right)) {
        return quotient(&or.left).filter(|(errors, _)| !needs_subtrahend(errors));
    }
    if let Some(rest) = as_binary(expr, BinaryOp::Subtract).filter(|rest| is_number(&rest.left, 1.0)) {
        let (good, total) = quotient(&rest.right)?;
        return Some((parse(&format!("({total}) - ({good})")).ok()?, total));
    }

    let division = as_binary(expr, BinaryOp::Divide).filter(|division| has_plain_matching(division))?;
    let has_vectors =
        [&division.left, &division.right].iter().all(|side| side.value_type() == ValueType::Vector);
    has_vectors.then(|| (division.left.clone(), division.right.clone()))
}

/// `None` if the intervals do not add up.
fn scale(expr: &Expr) -> Option<Scale> {
    match &expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => scale(inner),
        ExprKind::Aggregate(aggregate) if aggregate.op == AggregateOp::Sum => scale(&aggregate.expr),
        ExprKind::Binary(binary) => scale_of_binary(binary),
        _ if !uses_window(expr) => Some(Scale::Fixed),
        ExprKind::Call(call) => {
            let covers_window = match &call.args[0].kind {
                ExprKind::MatrixSelector(matrix) => is_window(&matrix.range),
                // An interval has too few steps of a subquery for an increase.
                ExprKind::Subquery(subquery) => {
                    call.function.name.ends_with("_over_time")
                        && is_window(&subquery.range)
                        && !uses_window(&subquery.expr)
                }
                _ => false,
            };
            match call.function.name {
                "rate" | "avg_over_time" => covers_window.then_some(Scale::Mean),
                "increase" | "delta" | "sum_over_time" | "count_over_time" => {
                    covers_window.then_some(Scale::Sum)
                }
                "histogram_count" | "histogram_sum" | "label_replace" | "label_join" => scale(&call.args[0]),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Whether an expression is a share of a histogram's observations. Multiplied by their number, it counts some of them.
fn is_fraction(expr: &Expr) -> bool {
    match &without_parentheses(expr).kind {
        ExprKind::Call(call) => {
            call.function.id == FunctionId::HistogramFraction && scale(&call.args[2]).is_some()
        }
        _ => as_binary(expr, BinaryOp::Subtract)
            .is_some_and(|rest| is_number(&rest.left, 1.0) && is_fraction(&rest.right)),
    }
}

fn scale_of_binary(binary: &Binary) -> Option<Scale> {
    let Binary { op, left, right, .. } = binary;
    if *op == BinaryOp::Multiply && (is_fraction(left) || is_fraction(right)) {
        return scale(if is_fraction(left) { right } else { left });
    }

    let scales = [scale(left)?, scale(right)?];
    let is_signed = || nodes(left).filter_map(as_terms).any(|terms| terms.op == BinaryOp::Subtract);
    match (op, scales) {
        (_, [Scale::Fixed, Scale::Fixed]) => Some(Scale::Fixed),
        (BinaryOp::Add | BinaryOp::Subtract, [Scale::Fixed, Scale::Mean] | [Scale::Mean, Scale::Fixed]) => {
            Some(Scale::Mean)
        }
        (BinaryOp::Add | BinaryOp::Subtract, [a, b]) => (a == b && has_plain_matching(binary)).then_some(a),
        (BinaryOp::Multiply, [Scale::Fixed, own])
        | (BinaryOp::Multiply | BinaryOp::Divide | BinaryOp::And | BinaryOp::Unless, [own, Scale::Fixed]) => {
            Some(own)
        }
        // A default would hide a missing term in each interval, but only in some windows.
        (BinaryOp::Or, [a, b]) => ((a == b || is_zero(right)) && !needs_subtrahend(left)).then_some(a),
        (BinaryOp::Greater | BinaryOp::GreaterEqual, [own, Scale::Fixed]) => {
            (is_number(right, 0.0) && !binary.return_bool && !is_signed()).then_some(own)
        }
        _ => None,
    }
}

/// Replaces each difference with its right side.
fn keep_subtrahends(expr: &mut Expr) {
    while let Some(terms) = as_terms(expr).filter(|terms| terms.op == BinaryOp::Subtract) {
        let right = Box::new(terms.right.clone());
        expr.kind = ExprKind::Paren(right);
    }
    expr.children_mut().into_iter().for_each(keep_subtrahends);
}

/// Makes a term without a result in an interval count as zero, as it does in a window that has a result for it.
fn fill_missing_terms(expr: &mut Expr) -> Option<()> {
    expr.children_mut().into_iter().try_for_each(fill_missing_terms)?;
    if let Some(Binary { op, left, right, .. }) = as_terms(expr) {
        let sign = if *op == BinaryOp::Subtract { "-" } else { "" };
        let terms = format!(r#"label_replace({left}, "{TERM_LABEL}", "left", "", "") or {sign}({right})"#);
        *expr = parse(&format!("sum without ({TERM_LABEL}) ({terms})")).ok()?;
    }
    Some(())
}
