//! Writes an expression as a sum of terms, each of which adds up series.

use saturn_promql::ast::{AggregateOp, Binary, BinaryOp, Expr, ExprKind, UnaryOp};
use saturn_promql::{format_value, parse};

/// Functions that change only the scale, the type or the order of their argument.
pub(super) const TRANSPARENT: [&str; 10] =
    ["abs", "ceil", "floor", "round", "clamp", "clamp_min", "clamp_max", "scalar", "sort", "sort_desc"];
/// Functions whose results add up across series.
pub(super) const ADDITIVE: [&str; 3] = ["rate", "irate", "increase"];

/// A multiple of the sum or the number of some series.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) series: Expr,
    pub(super) is_count: bool,
    pub(super) factor: f64,
}

impl Term {
    pub(super) fn sum(series: Expr) -> Self {
        Self { series, is_count: false, factor: 1.0 }
    }

    pub(super) fn count(series: Expr) -> Self {
        Self { series, is_count: true, factor: 1.0 }
    }

    /// The sum of a query that this module has written.
    pub(super) fn sum_of(query: &str) -> Option<Self> {
        parse(query).ok().map(Self::sum)
    }

    /// The query for what each series adds, without the factor.
    pub(super) fn amounts_query(&self) -> String {
        if self.is_count { format!("({}) ^ 0", self.series) } else { self.series.to_string() }
    }

    /// The query for the sum or the number, without the factor. `write` may filter the series.
    pub(super) fn query(&self, write: impl Fn(&Expr) -> String) -> String {
        format!("{}({})", if self.is_count { "count" } else { "sum" }, write(&self.series))
    }
}

/// The query for the sum of terms. One without series counts as zero, because errors often appear with the first one.
pub(super) fn sum_query(terms: &[Term], write: impl Fn(&Expr) -> String) -> String {
    let mut text = String::new();
    for term in terms {
        text += match (text.is_empty(), term.factor < 0.0) {
            (true, false) => "",
            (true, true) => "-",
            (false, false) => " + ",
            (false, true) => " - ",
        };
        if term.factor.abs() != 1.0 {
            text += &format!("{} * ", format_value(term.factor.abs()));
        }
        text += &format!("({} or vector(0))", term.query(&write));
    }
    text
}

/// The series that a sum adds up, through any sums within it.
pub(super) fn summands(expr: &Expr) -> Option<&Expr> {
    match &expr.without_parens().kind {
        ExprKind::Aggregate(sum) if sum.op == AggregateOp::Sum => {
            Some(summands(&sum.expr).unwrap_or(&sum.expr))
        }
        _ => None,
    }
}

fn number(expr: &Expr) -> Option<f64> {
    match &expr.without_parens().kind {
        ExprKind::Number(number) => Some(number.value),
        _ => None,
    }
}

/// Whether an operand has no signal of its own, like `5`, `vector(0)` and `0 * total`.
pub(super) fn is_constant(expr: &Expr) -> bool {
    let is_zero = |side| number(side) == Some(0.0);
    match &expr.without_parens().kind {
        ExprKind::Binary(binary) if binary.op == BinaryOp::Multiply => {
            is_zero(&binary.left) || is_zero(&binary.right) || expr.selectors().is_empty()
        }
        _ => expr.selectors().is_empty(),
    }
}

/// Returns `None` if the expression is not a sum of terms. Filters and defaults are dropped.
pub(super) fn terms(expr: &Expr) -> Option<Vec<Term>> {
    if is_constant(expr) {
        return None;
    }

    match &expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(UnaryOp::Plus, inner) => terms(inner),
        ExprKind::Unary(UnaryOp::Minus, inner) => scaled(inner, -1.0),
        ExprKind::Binary(binary) => terms_of_operation(binary),
        ExprKind::Aggregate(count) if count.op == AggregateOp::Count => {
            Some(vec![Term::count(count.expr.clone())])
        }
        ExprKind::Aggregate(_) => Some(vec![Term::sum(summands(expr)?.clone())]),
        ExprKind::Call(call) => match call.function.name {
            name if TRANSPARENT.contains(&name) => terms(call.args.first()?),
            name if ADDITIVE.contains(&name) => Some(vec![Term::sum(expr.clone())]),
            name @ ("histogram_count" | "histogram_sum") => {
                let histograms = call.args.first()?;
                Some(vec![Term::sum_of(&format!("{name}({})", summands(histograms).unwrap_or(histograms)))?])
            }
            _ => None,
        },
        _ => None,
    }
}

pub(super) fn terms_of_operation(binary: &Binary) -> Option<Vec<Term>> {
    let Binary { op, left, right, .. } = binary;
    match (op, number(left), number(right)) {
        (BinaryOp::Multiply, Some(factor), _) => scaled(right, factor),
        (BinaryOp::Multiply, _, Some(factor)) => scaled(left, factor),
        (BinaryOp::Divide, _, Some(divisor)) => scaled(left, divisor.recip()),
        (BinaryOp::Add, ..) => Some([terms(left)?, terms(right)?].concat()),
        (BinaryOp::Subtract, ..) => Some([terms(left)?, scaled(right, -1.0)?].concat()),
        (BinaryOp::Or, ..) if is_constant(right) => terms(left),
        (BinaryOp::And | BinaryOp::Unless, ..) => terms(left),
        _ if op.is_comparison() && !binary.return_bool => terms(left),
        _ => None,
    }
}

fn scaled(expr: &Expr, factor: f64) -> Option<Vec<Term>> {
    let mut terms = terms(expr).filter(|_| factor.is_finite())?;
    for term in &mut terms {
        term.factor *= factor;
    }
    Some(terms)
}
