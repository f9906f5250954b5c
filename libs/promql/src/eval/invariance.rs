//! Static checks of expressions: whether the value is the same at every step, because `@` pins all reads, and
//! whether the value at a step is independent of the query's range.
//!
//! A step-invariant expression is evaluated only once. Source: `PreprocessExpr` in Prometheus's `engine.go`.

use crate::ast::{DurationSetting, Expr, ExprKind, Extension, TimeModifiers, VectorSelector};
use crate::eval::base::grid::Grid;
use crate::functions::FunctionId;

/// Whether an operand is evaluated for one step of `grid`, and then repeated. For binary expressions, this is decided
/// for each of their operands, because chains of operators may be long.
pub(super) fn is_evaluated_once(expr: &Expr, grid: &Grid) -> bool {
    let is_range = matches!(expr.without_parens().kind, ExprKind::MatrixSelector(_) | ExprKind::Subquery(_));
    grid.count > 1 && !is_range && !matches!(expr.kind, ExprKind::Binary(_)) && is_step_invariant(expr)
}

/// Whether `expr` reads data, reads it only at pinned times, and does not use the step's time.
fn is_step_invariant(expr: &Expr) -> bool {
    let mut reads = false;
    let mut open = vec![expr];
    while let Some(expr) = open.pop() {
        match &expr.kind {
            ExprKind::VectorSelector(selector) => {
                reads = true;
                if selector.time.at.is_none() {
                    return false;
                }
            }
            ExprKind::MatrixSelector(matrix) => {
                reads = true;
                if matrix.selector.time.at.is_none() {
                    return false;
                }
            }
            // The inside of a pinned subquery is evaluated at the subquery's own steps.
            ExprKind::Subquery(subquery) if subquery.time.at.is_some() => {
                reads = true;
                continue;
            }
            // The window of any other subquery moves, even if its expression is pinned.
            ExprKind::Subquery(_) => return false,
            ExprKind::Call(call) if depends_on_step(call.function.id, &call.args) => return false,
            _ => {}
        }
        open.extend(expr.children());
    }
    reads
}

/// Whether the value at a step depends only on the samples up to that step, and not on other steps or on the
/// query's start and end.
pub fn is_range_independent(expr: &Expr) -> bool {
    let is_fixed = |duration: &DurationSetting| matches!(duration, DurationSetting::Fixed(0..));
    let looks_back = |time: &TimeModifiers| time.at.is_none() && time.offset.as_ref().is_none_or(is_fixed);
    let selects = |selector: &VectorSelector| {
        looks_back(&selector.time) && selector.extension != Some(Extension::Smoothed)
    };
    let mut open = vec![expr];
    while let Some(expr) = open.pop() {
        let is_same = match &expr.kind {
            ExprKind::VectorSelector(selector) => selects(selector),
            ExprKind::MatrixSelector(matrix) => selects(&matrix.selector) && is_fixed(&matrix.range),
            ExprKind::Subquery(subquery) => {
                looks_back(&subquery.time)
                    && is_fixed(&subquery.range)
                    && subquery.step.as_ref().is_none_or(is_fixed)
            }
            ExprKind::Call(call) => !matches!(
                call.function.id,
                FunctionId::Start | FunctionId::End | FunctionId::Range | FunctionId::Step
            ),
            _ => true,
        };
        if !is_same {
            return false;
        }
        open.extend(expr.children());
    }
    true
}

/// Whether a function uses the step's time.
fn depends_on_step(id: FunctionId, args: &[Expr]) -> bool {
    match id {
        FunctionId::DayOfMonth
        | FunctionId::DayOfWeek
        | FunctionId::DayOfYear
        | FunctionId::DaysInMonth
        | FunctionId::Hour
        | FunctionId::Minute
        | FunctionId::Month
        | FunctionId::Year => args.is_empty(),
        FunctionId::PredictLinear | FunctionId::Time => true,
        // For a selector, `timestamp` uses the samples' timestamps instead.
        FunctionId::Timestamp => {
            !args.first().is_some_and(|arg| matches!(arg.without_parens().kind, ExprKind::VectorSelector(_)))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    #[test]
    fn backward_looking_queries_are_range_independent() {
        for (query, expected) in [
            ("sum by (a) (rate(x[5m] offset 1h)) / 2", true),
            ("max_over_time(rate(x[5m])[1h:1m])", true),
            ("time() - x", true),
            ("x offset -5m", false),
            ("x @ 5", false),
            ("sum(x @ end())", false),
            ("rate(x[step()])", false),
            ("rate(x[5m] offset (range() / 2))", false),
            ("max_over_time(x[1h:step()])", false),
            ("rate(x[5m] smoothed)", false),
            ("x / range()", false),
        ] {
            let expr = parse(query).unwrap_or_else(|e| panic!("{query}: {e}"));
            assert_eq!(is_range_independent(&expr), expected, "{query}");
        }
    }

    #[test]
    fn only_pinned_expressions_are_step_invariant() {
        for (query, expected) in [
            ("x @ 1", true),
            ("rate(x[5m] @ start()) + 1", true),
            ("max_over_time(rate(x[5m])[1h:1m] @ 5)", true),
            ("count_over_time((x @ 5)[90s:1m])", false),
            ("timestamp(x @ 1)", true),
            ("timestamp(x @ 1 + 0)", false),
            ("x @ 1 + x", false),
            ("x @ 1 + time()", false),
            ("time()", false),
            ("1", false),
            ("predict_linear(x[5m] @ 1, 1)", false),
            ("hour(x @ 1)", true),
        ] {
            let expr = parse(query).unwrap_or_else(|e| panic!("{query}: {e}"));
            assert_eq!(is_step_invariant(&expr), expected, "{query}");
        }
    }
}
