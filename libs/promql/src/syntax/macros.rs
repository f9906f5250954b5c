//! Expands the macro functions `anomaly_score`, `expected` and `outlier_score` into plain PromQL.
//!
//! The parser replaces each call with its expansion, so the printer shows the expansion and the evaluator
//! never sees a macro. The expansion is generated as a string and counts against the limits of the enclosing
//! query, so a macro cannot be used to exceed them.
//!
//! A score is the relative deviation from an expected value, divided by the width of the normal band. A score
//! above 1 is anomalous. Both terms use medians, so that past incidents do not affect them.

use saturn_model::METRIC_NAME;

use crate::error::ParseErrorKind;
use crate::functions::{FunctionId, function_named};
use crate::go_compat::quote;
use crate::span::Span;
use crate::syntax::ast::{Call, Expr, ExprKind};
use crate::syntax::check::check;
use crate::syntax::lexer::lex;
use crate::syntax::parser::{ParseResult, Parser};
use crate::syntax::token::TokenKind;

const MACROS: [FunctionId; 3] = [FunctionId::AnomalyScore, FunctionId::Expected, FunctionId::OutlierScore];
/// The ratio of the standard deviation to the median absolute deviation in a normal distribution.
const SIGMA: f64 = 1.4826;
/// The default number of standard deviations that count as normal.
const DEVIATIONS: &str = "4";
/// The subquery range of one season: twenty minutes around the same time one, two or three weeks ago, at the
/// offsets in `SEASONS`. Ranges are left-open, so five values at 5-minute steps need 25 minutes.
const SEASON: &str = "[25m:5m]";
const SEASONS: [&str; 3] = ["6d23h50m", "13d23h50m", "20d23h50m"];

/// The baseline that a value is compared with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The same time in earlier weeks.
    Weekly,
    /// The same time in earlier weeks, scaled to the level of the last hours.
    WeeklyAgile,
    /// The last day.
    Recent,
}

/// Whether a query calls a macro function, so that its printed form is much longer than its text.
pub fn calls_macro(query: &str) -> bool {
    lex(query).array_windows().any(|[name, next]| {
        next.kind == TokenKind::LeftParen
            && function_named(&query[name.span.start..name.span.end])
                .is_some_and(|function| MACROS.contains(&function.id))
    })
}

impl Parser<'_> {
    /// Expands a call if it is a macro, and otherwise returns it unchanged.
    pub(super) fn expand_macro(&mut self, expr: Expr) -> ParseResult<Expr> {
        let ExprKind::Call(Call { function, args }) = &expr.kind else { return Ok(expr) };
        if !MACROS.contains(&function.id) {
            return Ok(expr);
        }
        // Check the call now, because the expansion loses the positions of the arguments.
        check(&expr, self.query)?;
        let text = self.expansion(function.id, args)?;
        let mut plain = self.parse_expansion(&text).map_err(|e| {
            let message = format!("{} is too large after expansion: {}", function.name, e.message);
            self.error(e.kind, expr.span, message)
        })?;
        set_spans(&mut plain, expr.span);
        Ok(plain)
    }

    fn expansion(&self, id: FunctionId, args: &[Expr]) -> ParseResult<String> {
        let v = operand(&args[0]);
        if id == FunctionId::OutlierScore {
            let labels: ParseResult<Vec<String>> = args[1..].iter().map(|arg| self.label(arg)).collect();
            return Ok(outlier_score(&v, &labels?.join(", ")));
        }
        let mode = args.get(1).map_or(Ok(Mode::Weekly), |arg| self.mode(arg))?;
        Ok(match id {
            FunctionId::Expected => expected(&v, mode),
            _ => anomaly_score(&v, mode, &args.get(2).map_or(DEVIATIONS.to_owned(), operand)),
        })
    }

    fn mode(&self, arg: &Expr) -> ParseResult<Mode> {
        match string_arg(arg) {
            b"weekly" => Ok(Mode::Weekly),
            b"weekly-agile" => Ok(Mode::WeeklyAgile),
            b"recent" => Ok(Mode::Recent),
            other => {
                let other = quote(other);
                let message =
                    format!("unknown mode {other}, expected \"weekly\", \"weekly-agile\" or \"recent\"");
                Err(self.error(ParseErrorKind::Check, arg.span, message))
            }
        }
    }

    /// Validates a label name and quotes it for use after `by`.
    fn label(&self, arg: &Expr) -> ParseResult<String> {
        let name = string_arg(arg);
        if name.is_empty() || name == METRIC_NAME.as_bytes() || std::str::from_utf8(name).is_err() {
            let message = format!("invalid label name {} in call to \"outlier_score\"", quote(name));
            return Err(self.error(ParseErrorKind::Check, arg.span, message));
        }
        Ok(quote(name))
    }
}

/// The deviation from the expected value, relative to the median deviation of the last day. Deviations of up
/// to a fifth of the expected value are always normal.
fn anomaly_score(v: &str, mode: Mode, deviations: &str) -> String {
    let deviation = format!("abs({v} / {} - 1)", expected(v, mode));
    let usual = format!("quantile_over_time(0.5, {deviation}[1d:15m])");
    format!("({deviation} / clamp_min({deviations} * {SIGMA} * {usual}, 0.2))")
}

fn expected(v: &str, mode: Mode) -> String {
    let recent = format!("quantile_over_time(0.5, {v}[1d:15m])");
    let seasonal = match mode {
        Mode::Recent => return recent,
        Mode::Weekly => median_of_seasons(v),
        Mode::WeeklyAgile => {
            let level = format!("quantile_over_time(0.5, {v}[3h:5m])");
            format!("{} * {level}", median_of_seasons(&format!("({v} / {level})")))
        }
    };
    // Require two seasons, because a single one may itself have been anomalous.
    let has_two_seasons = format!("present_over_time({v}{SEASON} offset {})", SEASONS[1]);
    format!("({seasonal} and {has_two_seasons} or {recent})")
}

/// The median of the seasons' medians, which is robust against one anomalous week.
fn median_of_seasons(v: &str) -> String {
    let season = |(number, offset)| {
        let median = format!("quantile_over_time(0.5, {v}{SEASON} offset {offset})");
        format!("label_replace({median}, \"__season__\", \"{number}\", \"\", \"\")")
    };
    let seasons: Vec<String> = (1..).zip(SEASONS).map(season).collect();
    format!("quantile without (__season__) (0.5, {})", seasons.join(" or "))
}

/// The deviation from the group's median, relative to the median deviation in the group. Deviations of up to
/// a quarter of the median are always normal.
fn outlier_score(v: &str, labels: &str) -> String {
    let deviation = format!("abs({v} / on ({labels}) group_left () quantile by ({labels}) (0.5, {v}) - 1)");
    let usual = format!("quantile by ({labels}) (0.5, {deviation})");
    format!("({deviation} / on ({labels}) group_left () clamp_min({DEVIATIONS} * {SIGMA} * {usual}, 0.25))")
}

/// Formats an argument so that it is safe next to any operator.
fn operand(arg: &Expr) -> String {
    match arg.kind {
        ExprKind::Binary(_) | ExprKind::Unary(..) => format!("({arg})"),
        _ => arg.to_string(),
    }
}

/// The bytes of an argument that has been checked to be a string literal.
fn string_arg(arg: &Expr) -> &[u8] {
    match &arg.without_parens().kind {
        ExprKind::String(bytes) => bytes,
        _ => &[],
    }
}

/// Sets the span of all nodes to that of the macro call, so that annotations point at the call.
fn set_spans(expr: &mut Expr, span: Span) {
    expr.span = span;
    for child in expr.children_mut() {
        set_spans(child, span);
    }
}

#[cfg(test)]
mod tests {
    use crate::{ParseErrorKind, parse};

    fn expand(query: &str) -> String {
        parse(query).expect("valid").to_string()
    }

    fn error(query: &str) -> String {
        parse(query).expect_err("invalid").to_string()
    }

    #[test]
    fn calls_are_expanded() {
        assert_eq!(
            expand("outlier_score(up, 'job', \"a b\") > 1"),
            "(abs(up / on (job, \"a b\") group_left () quantile by (job, \"a b\") (0.5, up) - 1) \
             / on (job, \"a b\") group_left () clamp_min(4 * 1.4826 * quantile by (job, \"a b\") (0.5, \
             abs(up / on (job, \"a b\") group_left () quantile by (job, \"a b\") (0.5, up) - 1)), 0.25)) > 1"
        );
        assert_eq!(
            expand("anomaly_score(a + b, \"recent\", 3)"),
            "(abs((a + b) / quantile_over_time(0.5, (a + b)[1d:15m]) - 1) / clamp_min(3 * 1.4826 * \
             quantile_over_time(0.5, abs((a + b) / quantile_over_time(0.5, (a + b)[1d:15m]) - 1)[1d:15m]), 0.2))"
        );
        assert_eq!(expand("anomaly_score(up)"), expand("anomaly_score(up, 'weekly', 4)"));
    }

    #[test]
    fn expansion_round_trips() {
        for query in [
            "-anomaly_score(sum by (job) (rate(x[5m] offset 1h)), 'weekly-agile', -scalar(z)) ^ 2",
            "max_over_time(anomaly_score(-x offset 5m, 'recent', 1 + 2)[1h:])",
            "x / expected(x @ end()) or expected({__name__=~'a|b'}, 'weekly-agile')",
            "outlier_score(anomaly_score(x, 'recent'))",
        ] {
            let text = expand(query);
            assert_eq!(expand(&text), text, "{query}");
        }
    }

    #[test]
    fn errors_have_a_position_and_an_expectation() {
        for (query, expected_error) in [
            (
                "anomaly_score()",
                "1:1: parse error: expected at least 1 argument(s) in call to \"anomaly_score\", got 0",
            ),
            (
                "expected(x, 'weekly', 4)",
                "1:1: parse error: expected at most 2 argument(s) in call to \"expected\", got 3",
            ),
            (
                "sum(anomaly_score(x[5m]))",
                "1:19: parse error: expected type instant vector in call to function \"anomaly_score\", got range vector",
            ),
            (
                "anomaly_score(x, 4)",
                "1:18: parse error: expected type string in call to function \"anomaly_score\", got scalar",
            ),
            (
                "expected(x, 'daily')",
                "1:13: parse error: unknown mode \"daily\", expected \"weekly\", \"weekly-agile\" or \"recent\"",
            ),
            (
                "outlier_score(x, '')",
                "1:18: parse error: invalid label name \"\" in call to \"outlier_score\"",
            ),
        ] {
            assert_eq!(error(query), expected_error);
        }
    }

    #[test]
    fn expansion_counts_against_the_limits() {
        let nested = format!("{}x{}", "expected(".repeat(20), ")".repeat(20));
        let many = vec!["expected(x)"; 50].join(" + ");
        let long = format!("expected({})", vec!["x"; 400].join(" + "));
        for query in [nested, many, long] {
            let error = parse(&query).expect_err("too large");
            assert_eq!(error.kind, ParseErrorKind::TooLarge, "{error}");
            assert!(error.message.starts_with("expected is too large after expansion: "), "{error}");
        }
    }

    /// Annotations about the arguments must point into the original query, not into the expansion.
    #[test]
    fn expanded_nodes_have_the_span_of_the_call() {
        let expr = parse("1 + expected(rate(x[5m]))").expect("valid");
        let mut open = vec![expr.children()[1]];
        while let Some(part) = open.pop() {
            assert_eq!((part.span.start, part.span.end), (4, 25));
            open.extend(part.children());
        }
    }
}
