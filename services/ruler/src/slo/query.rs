//! The queries of an SLI, in which `{{.window}}` stands for a range.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use saturn_formats::prometheus::exposition::format_bound;
use saturn_model::{MatchOp, Matcher};
use saturn_promql::ast::{DurationSetting, Expr, ExprKind, Extension, ValueType};
use saturn_promql::{FunctionId, format_duration, parse};
use serde::{Deserialize, Serialize};

/// The window with which a query is validated.
const MINUTE_MS: i64 = 60_000;
/// Stands for the window while a query is analyzed. No query has this range by chance.
pub(super) const WINDOW_MS: i64 = 7_654_321;
pub(super) const WINDOW: &str = "{{.window}}";
static WINDOW_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{-?\s*\.window\s*-?\}\}").expect("a valid pattern"));

/// How a query measures the increase of a counter within an interval.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Increases {
    /// From the last sample before the interval. Consecutive intervals then add up exactly.
    Anchored,
    /// As written. On downsampled data, this interpolates between the stored samples.
    AsWritten,
}

/// A valid query.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String")]
pub(super) struct IndicatorQuery(String);

impl TryFrom<String> for IndicatorQuery {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let query = Self(WINDOW_PATTERN.replace_all(text.trim(), WINDOW).into_owned());
        match query.parse(MINUTE_MS)?.value_type() {
            ValueType::Vector => Ok(query),
            _ => Err(
                "invalid query: expected an instant vector, such as sum(rate(requests_total[{{.window}}]))"
                    .into(),
            ),
        }
    }
}

impl IndicatorQuery {
    /// A query that is derived from a valid one.
    pub(super) fn unchecked(text: String) -> Self {
        Self(text)
    }

    /// Reverses [`IndicatorQuery::parse`] with [`WINDOW_MS`].
    pub(super) fn of_expr(expr: &Expr) -> Self {
        Self(expr.to_string().replace(&format_duration(WINDOW_MS), WINDOW))
    }

    /// The query that matches `le` and `quantile` as numbers, because clients spell the same bound as `1` or `1.0`.
    pub(super) fn with_numeric_bounds(&self) -> Self {
        let Ok(mut expr) = self.parse(WINDOW_MS) else { return self.clone() };
        if match_bounds_as_numbers(&mut expr) { Self::of_expr(&expr) } else { self.clone() }
    }

    pub(super) fn parse(&self, window_ms: i64) -> Result<Expr, String> {
        parse(&self.0.replace(WINDOW, &format_duration(window_ms)))
            .map_err(|error| format!("invalid query: {error}"))
    }

    /// The PromQL for one interval.
    pub(super) fn for_interval(&self, interval_ms: i64, increases: Increases) -> String {
        // The rule group reports the error.
        let Ok(mut expr) = self.parse(interval_ms) else { return self.0.clone() };
        if increases == Increases::Anchored {
            anchor(&mut expr, interval_ms);
        }
        expr.to_string()
    }

    /// The PromQL for a window, such as `1h`, in parentheses.
    pub(super) fn for_window(&self, window: &str) -> String {
        self.operand().replace(WINDOW, window)
    }

    /// The ratio of OpenSLO's time slices, each of which has the same weight.
    pub(super) fn ratio_of_slices(errors: &Self, total: &Self) -> String {
        let total = total.operand();
        format!("({} or 0 * {total}) / ({total} > 0)", errors.operand())
    }

    /// Recognizes [`IndicatorQuery::ratio_of_slices`]. The stored definition has no other trace of the time slices.
    pub(super) fn is_ratio_of_slices(&self) -> bool {
        self.0.starts_with("((") && self.0.contains(") or 0 * (") && self.0.ends_with(") > 0)")
    }

    /// The query in parentheses, as a part of another.
    pub(super) fn operand(&self) -> String {
        // A comment would swallow the parenthesis.
        format!("({}{})", self.0, if self.0.contains('#') { "\n" } else { "" })
    }

    /// Converts a query of OpenSLO to a rate of events: it takes the rate of counters, and sums the series unless
    /// the query aggregates them.
    pub(super) fn as_events(&self, is_counter: bool) -> Result<Self, String> {
        let expr = self.parse(MINUTE_MS)?;
        let (mut nodes, mut open) = (Vec::new(), vec![&expr]);
        while let Some(node) = open.pop() {
            open.extend(node.children());
            nodes.push(node);
        }
        let has = |is_kind: fn(&ExprKind) -> bool| nodes.iter().any(|node| is_kind(&node.kind));
        let mut query = self.clone();
        if is_counter && !has(|kind| matches!(kind, ExprKind::MatrixSelector(_) | ExprKind::Subquery(_))) {
            // The nodes are ordered from right to left, so the remaining spans stay valid.
            for node in nodes.iter().filter(|node| matches!(node.kind, ExprKind::VectorSelector(_))) {
                let span = node.span.start..node.span.end;
                let selector =
                    self.0.get(span.clone()).ok_or("invalid query: {{.window}} must be a range")?;
                query.0.replace_range(span, &format!("rate({selector}[{WINDOW}])"));
            }
        }
        if has(|kind| matches!(kind, ExprKind::Aggregate(_))) {
            query.0
        } else {
            format!("sum{}", query.operand())
        }
        .try_into()
    }
}

/// Returns whether it has changed a matcher.
fn match_bounds_as_numbers(expr: &mut Expr) -> bool {
    let matchers = match &mut expr.kind {
        ExprKind::VectorSelector(selector) => &mut selector.matchers[..],
        ExprKind::MatrixSelector(matrix) => &mut matrix.selector.matchers[..],
        _ => &mut [],
    };
    let mut has_changed = false;
    for matcher in matchers {
        if let Some(numeric) = with_all_spellings(matcher) {
            *matcher = numeric;
            has_changed = true;
        }
    }
    for child in expr.children_mut() {
        has_changed |= match_bounds_as_numbers(child);
    }
    has_changed
}

/// `None` unless the matcher names a bound that has several spellings.
fn with_all_spellings(matcher: &Matcher) -> Option<Matcher> {
    let op = match (matcher.name(), matcher.op()) {
        ("le" | "quantile", MatchOp::Equal) => MatchOp::Regex,
        ("le" | "quantile", MatchOp::NotEqual) => MatchOp::NotRegex,
        _ => return None,
    };
    let bound = matcher.value().parse().ok().filter(|bound: &f64| bound.is_finite())?;
    let spellings = BTreeSet::from([matcher.value().to_owned(), bound.to_string(), format_bound(bound)]);
    let pattern = Vec::from_iter(spellings.iter().map(|text| regex::escape(text))).join("|");
    Matcher::new(matcher.name(), op, &pattern).ok().filter(|_| spellings.len() > 1)
}

/// Adds `anchored` to the ranges of `rate`, `increase` and `delta` that have this length.
fn anchor(expr: &mut Expr, range_ms: i64) {
    match &mut expr.kind {
        ExprKind::Call(call) => {
            let is_increase =
                matches!(call.function.id, FunctionId::Rate | FunctionId::Increase | FunctionId::Delta);
            for arg in &mut call.args {
                match &mut arg.kind {
                    ExprKind::MatrixSelector(matrix)
                        if is_increase && matrix.range == DurationSetting::Fixed(range_ms) =>
                    {
                        matrix.selector.extension.get_or_insert(Extension::Anchored);
                    }
                    _ => anchor(arg, range_ms),
                }
            }
        }
        ExprKind::Aggregate(aggregate) => anchor(&mut aggregate.expr, range_ms),
        ExprKind::Binary(binary) => {
            [&mut binary.left, &mut binary.right].into_iter().for_each(|side| anchor(side, range_ms))
        }
        ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => anchor(inner, range_ms),
        _ => {}
    }
}
