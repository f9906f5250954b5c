//! Recognizes common MetricsQL in a query that failed to parse, and adds the PromQL equivalent to the error.

use crate::error::{ParseError, ParseErrorKind};
use crate::functions::function_named;
use crate::syntax::lexer::lex;
use crate::syntax::token::{Keyword, Token, TokenKind};

/// The longest part of a query that a hint repeats.
const QUOTED_BYTES_MAX: usize = 200;

/// Calls of MetricsQL functions, and the closest PromQL expressions.
const FUNCTIONS: &[(&str, &str)] = &[
    ("alias(q, \"name\")", "label_replace(q, \"__name__\", \"name\", \"\", \"\")"),
    ("any(q)", "limitk(1, q)"),
    ("bottomk_avg(5, m)", "m and bottomk(5, avg_over_time(m[1h] @ end()))"),
    ("bottomk_last(5, m)", "m and bottomk(5, m @ end())"),
    ("bottomk_max(5, m)", "m and bottomk(5, max_over_time(m[1h] @ end()))"),
    ("bottomk_median(5, m)", "m and bottomk(5, quantile_over_time(0.5, m[1h] @ end()))"),
    ("bottomk_min(5, m)", "m and bottomk(5, min_over_time(m[1h] @ end()))"),
    ("changes_prometheus(m[5m])", "changes(m[5m])"),
    ("count_eq_over_time(m[5m], 1)", "sum_over_time((m == bool 1)[5m:])"),
    ("count_gt_over_time(m[5m], 1)", "sum_over_time((m > bool 1)[5m:])"),
    ("count_le_over_time(m[5m], 1)", "sum_over_time((m <= bool 1)[5m:])"),
    ("count_ne_over_time(m[5m], 1)", "sum_over_time((m != bool 1)[5m:])"),
    ("decreases_over_time(m[5m])", "resets(m[5m])"),
    ("default_rollup(m[5m])", "last_over_time(m[5m])"),
    ("delta_prometheus(m[5m])", "delta(m[5m])"),
    ("deriv_fast(m[5m])", "deriv(m[5m])"),
    ("distinct(q)", "count(count_values(\"value\", q))"),
    ("drop_empty_series(q)", "q"),
    ("geomean(q)", "exp(avg(ln(q)))"),
    ("histogram_share(0.5, q)", "histogram_fraction(-Inf, 0.5, q)"),
    ("increase_prometheus(m[5m])", "increase(m[5m])"),
    ("increase_pure(m[5m])", "increase(m[5m])"),
    ("keep_last_value(m)", "last_over_time(m[1h])"),
    ("label_copy(q, \"from\", \"to\")", "label_replace(q, \"to\", \"$1\", \"from\", \"(.+)\")"),
    ("label_del(q, \"name\")", "label_replace(q, \"name\", \"\", \"\", \"\")"),
    ("label_keep(q, \"name\")", "sum by (name) (q)"),
    ("label_map(q, \"name\", \"old\", \"new\")", "label_replace(q, \"name\", \"new\", \"name\", \"old\")"),
    ("label_match(m, \"name\", \"regex\")", "m{name=~\"regex\"}"),
    ("label_mismatch(m, \"name\", \"regex\")", "m{name!~\"regex\"}"),
    (
        "label_move(q, \"from\", \"to\")",
        "label_replace(label_replace(q, \"to\", \"$1\", \"from\", \"(.+)\"), \"from\", \"\", \"\", \"\")",
    ),
    ("label_set(q, \"name\", \"value\")", "label_replace(q, \"name\", \"value\", \"\", \"\")"),
    (
        "label_transform(q, \"name\", \"old\", \"new\")",
        "label_replace(q, \"name\", \"${1}new${2}\", \"name\", \"(.*)old(.*)\")",
    ),
    ("lag(m[5m])", "time() - ts_of_last_over_time(m[5m])"),
    ("lifetime(m[5m])", "ts_of_last_over_time(m[5m]) - ts_of_first_over_time(m[5m])"),
    ("limit_offset(5, 0, q)", "limitk(5, q)"),
    ("median(q)", "quantile(0.5, q)"),
    ("median_over_time(m[5m])", "quantile_over_time(0.5, m[5m])"),
    ("now()", "time()"),
    ("quantiles(\"phi\", 0.9, q)", "label_replace(quantile(0.9, q), \"phi\", \"0.9\", \"\", \"\")"),
    (
        "quantiles_over_time(\"phi\", 0.9, m[5m])",
        "label_replace(quantile_over_time(0.9, m[5m]), \"phi\", \"0.9\", \"\", \"\")",
    ),
    ("range_avg(m)", "avg_over_time(m[1h] @ end())"),
    ("range_first(m)", "m @ start()"),
    ("range_last(m)", "m @ end()"),
    ("range_max(m)", "max_over_time(m[1h] @ end())"),
    ("range_median(m)", "quantile_over_time(0.5, m[1h] @ end())"),
    ("range_min(m)", "min_over_time(m[1h] @ end())"),
    ("range_over_time(m[5m])", "max_over_time(m[5m]) - min_over_time(m[5m])"),
    ("range_quantile(0.9, m)", "quantile_over_time(0.9, m[1h] @ end())"),
    ("range_stddev(m)", "stddev_over_time(m[1h] @ end())"),
    ("range_sum(m)", "sum_over_time(m[1h] @ end())"),
    ("rate_over_sum(m[5m])", "sum_over_time(m[5m]) / 300"),
    ("rate_prometheus(m[5m])", "rate(m[5m])"),
    ("rollup(m[5m])", "avg_over_time(m[5m])"),
    ("rollup_increase(m[5m])", "increase(m[5m])"),
    ("rollup_rate(m[5m])", "rate(m[5m])"),
    ("ru(free, total)", "100 * (1 - free / total)"),
    ("running_avg(m)", "avg_over_time(m[1h])"),
    ("running_max(m)", "max_over_time(m[1h])"),
    ("running_min(m)", "min_over_time(m[1h])"),
    ("running_sum(m)", "sum_over_time(m[1h])"),
    ("share(q)", "q / scalar(sum(q))"),
    ("share_eq_over_time(m[5m], 1)", "avg_over_time((m == bool 1)[5m:])"),
    ("share_gt_over_time(m[5m], 1)", "avg_over_time((m > bool 1)[5m:])"),
    ("share_le_over_time(m[5m], 1)", "avg_over_time((m <= bool 1)[5m:])"),
    ("sort_by_label_numeric(q, \"name\")", "sort_by_label(q, \"name\")"),
    ("sort_by_label_numeric_desc(q, \"name\")", "sort_by_label_desc(q, \"name\")"),
    ("sum2(q)", "sum(q ^ 2)"),
    ("tfirst_over_time(m[5m])", "ts_of_first_over_time(m[5m])"),
    ("tlast_over_time(m[5m])", "ts_of_last_over_time(m[5m])"),
    ("tmax_over_time(m[5m])", "ts_of_max_over_time(m[5m])"),
    ("tmin_over_time(m[5m])", "ts_of_min_over_time(m[5m])"),
    ("topk_avg(5, m)", "m and topk(5, avg_over_time(m[1h] @ end()))"),
    ("topk_last(5, m)", "m and topk(5, m @ end())"),
    ("topk_max(5, m)", "m and topk(5, max_over_time(m[1h] @ end()))"),
    ("topk_median(5, m)", "m and topk(5, quantile_over_time(0.5, m[1h] @ end()))"),
    ("topk_min(5, m)", "m and topk(5, min_over_time(m[1h] @ end()))"),
    ("union(a, b)", "a or b"),
    ("zscore(q)", "(q - scalar(avg(q))) / scalar(stddev(q))"),
    ("zscore_over_time(m[5m])", "(m - avg_over_time(m[5m])) / stddev_over_time(m[5m])"),
];

/// MetricsQL's additional keywords, each with an example and the closest PromQL expression.
const KEYWORDS: &[(&str, &str, &str)] = &[
    ("default", "q default 0", "q or vector(0)"),
    ("if", "a if b", "a and b"),
    ("ifnot", "a ifnot b", "a unless b"),
    ("limit", "sum(q) by (job) limit 5", "limitk(5, sum(q) by (job))"),
    ("or", "m{a=\"1\" or b=\"2\"}", "m{a=\"1\"} or m{b=\"2\"}"),
    (
        "keep_metric_names",
        "rate(m[5m]) keep_metric_names",
        "label_replace(rate(m[5m]), \"__name__\", \"m\", \"\", \"\")",
    ),
];

/// Adds a hint to the error of a query that looks like MetricsQL.
pub(super) fn with_hint(query: &str, error: ParseError) -> ParseError {
    if error.kind == ParseErrorKind::TooLarge {
        return error;
    }
    ParseError { hint: hint(query, &error), ..error }
}

fn equivalent(metricsql: &str, promql: &str) -> String {
    format!("MetricsQL's {metricsql} is not supported: in PromQL, use {promql}")
}

fn hint(query: &str, error: &ParseError) -> Option<String> {
    let tokens = lex(query);
    let text = |token: &Token| &query[token.span.start..token.span.end];
    let at = tokens.iter().position(|token| token.span.start >= error.span.start)?;
    let (token, message) = (&tokens[at], error.message.as_str());
    // The arguments of a call are parsed before its name is checked, and they may be MetricsQL too.
    let calls = tokens.windows(2).take(at + 1).filter(|pair| {
        pair[0].kind == TokenKind::Identifier
            && matches!(
                pair[1].kind,
                TokenKind::LeftParen | TokenKind::Keyword(Keyword::By | Keyword::Without)
            )
    });
    let before = at.checked_sub(1).map(|before| &tokens[before]);
    if let Some(hint) = calls.map(|pair| text(&pair[0])).find_map(function_hint) {
        return Some(hint);
    }
    if message.starts_with("expected type range vector in call") && message.ends_with("got instant vector") {
        let argument = query.get(error.span.start..error.span.end)?;
        return Some(range_hint(argument));
    }
    if message.starts_with("ranges only allowed for vector selectors") {
        return Some("unlike MetricsQL, PromQL requires a colon in a subquery, as in (a + b)[5m:]".into());
    }
    if message.starts_with("wrong number of arguments for aggregate") && message.contains("expected 1,") {
        return Some(equivalent(&format!("{}(a, b)", text(token)), &format!("{}(a or b)", text(token))));
    }
    match token.kind {
        TokenKind::Identifier => {
            let (_, example, promql) =
                KEYWORDS.iter().find(|(word, ..)| word.eq_ignore_ascii_case(text(token)))?;
            Some(equivalent(example, promql))
        }
        TokenKind::Error(_) if text(token).starts_with('.') => {
            let name = before
                .filter(|name| name.kind == TokenKind::Identifier && name.span.end == token.span.start)?;
            let name = format!("{:.QUOTED_BYTES_MAX$}", word(&query[name.span.start..]));
            Some(format!(
                "unlike MetricsQL, PromQL requires quotes around a name with dots, as in {{\"{name}\"}}"
            ))
        }
        TokenKind::Error(_) | TokenKind::Duration => literal_hint(word(text(token))),
        _ => None,
    }
}

/// The name or number at the start of the text.
fn word(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '.').next().unwrap_or_default()
}

fn function_hint(name: &str) -> Option<String> {
    if name.eq_ignore_ascii_case("with") {
        return Some(equivalent("WITH (f = a + b) f * 2", "(a + b) * 2, or a recording rule"));
    }
    if name == "holt_winters" {
        return Some("Prometheus 3 renamed holt_winters: use double_exponential_smoothing".into());
    }
    if function_named(name).is_some() {
        return None;
    }
    let is_call =
        |call: &str| call.split_once('(').is_some_and(|(function, _)| function.eq_ignore_ascii_case(name));
    FUNCTIONS.iter().find(|(call, _)| is_call(call)).map(|(call, promql)| equivalent(call, promql))
}

/// The hint for an instant vector in place of a range vector.
fn range_hint(argument: &str) -> String {
    let tokens = lex(argument);
    // A plain selector is a name, or ends with its only pair of braces.
    let mut outside = tokens.iter().skip_while(|token| token.kind != TokenKind::RightBrace).skip(1);
    let is_selector = tokens.len() == 2
        || tokens.iter().take(2).any(|token| token.kind == TokenKind::LeftBrace)
            && outside.all(|token| token.kind == TokenKind::EndOfInput);
    let argument = if argument.len() > QUOTED_BYTES_MAX { "..." } else { argument };
    let example = if is_selector { format!("{argument}[5m]") } else { format!("({argument})[5m:]") };
    format!("unlike MetricsQL, PromQL requires a range, such as {example}")
}

/// The hint for a number with one of MetricsQL's suffixes, or a duration with a fraction.
fn literal_hint(literal: &str) -> Option<String> {
    let (number, suffix) = literal.split_at(literal.find(|c: char| c.is_ascii_alphabetic())?);
    let value: f64 = number.parse().ok().filter(|_| literal.len() <= QUOTED_BYTES_MAX)?;
    let multiple = ["K", "M", "G", "T"].into_iter().zip(1..).find_map(|(prefix, power)| {
        match suffix.strip_prefix(prefix)? {
            "" | "B" => Some(1000_f64.powi(power)),
            "i" | "iB" => Some(1024_f64.powi(power)),
            _ => None,
        }
    });
    let units = [("s", 1e3), ("m", 6e4), ("h", 3.6e6), ("d", 8.64e7), ("w", 6.048e8)];
    let promql = match (multiple, units.into_iter().find(|(unit, _)| *unit == suffix)) {
        (Some(multiple), _) => (value * multiple).to_string(),
        (_, Some((_, unit_ms))) if number.contains('.') => {
            crate::format_duration(format!("{:.0}", value * unit_ms).parse().ok()?)
        }
        _ if suffix == "i" => format!("{number} * step()"),
        _ => return None,
    };
    Some(equivalent(literal, &promql))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn hint_of(query: &str) -> Option<String> {
        parse(query).expect_err(query).hint
    }

    #[test]
    fn each_example_is_recognized_and_its_equivalent_is_valid() {
        let keywords = KEYWORDS.iter().map(|(_, example, promql)| (*example, *promql));
        for (metricsql, promql) in FUNCTIONS.iter().copied().chain(keywords) {
            assert_eq!(hint_of(metricsql), Some(equivalent(metricsql, promql)));
            assert_eq!(hint_of(&format!("sum(abs({metricsql})) > 1")), Some(equivalent(metricsql, promql)));
            parse(promql).expect(promql);
        }
    }

    #[test]
    fn hints_show_the_promql_form() {
        for (query, ending) in [
            ("sum(rate(m{a=\"b\"}))", "such as m{a=\"b\"}[5m]"),
            ("max_over_time(a{b=\"c\"} / d{e=\"f\"})", "such as (a{b=\"c\"} / d{e=\"f\"})[5m:]"),
            ("rate(sum(m)[5m])", "as in (a + b)[5m:]"),
            ("WITH (f(x) = x * 2, s = {a=\"b\"}) f(m)", "or a recording rule"),
            ("median by (job) (m)", "quantile(0.5, q)"),
            ("holt_winters(m[5m], 0.5, 0.5)", "renamed holt_winters: use double_exponential_smoothing"),
            ("m DEFAULT 0", "q or vector(0)"),
            ("max(a, b)", "use max(a or b)"),
            ("rate(m[5i])", "use 5 * step()"),
            ("rate(m[1.5h])", "use 1h30m"),
            ("m > 2Ki", "use 2048"),
            ("m > 1.5GB", "use 1500000000"),
            ("rate(http.server.requests[5m])", "as in {\"http.server.requests\"}"),
        ] {
            let hint = hint_of(query);
            assert!(hint.as_ref().is_some_and(|hint| hint.ends_with(ending)), "{query}: {hint:?}");
        }
    }

    #[test]
    fn other_mistakes_get_no_hint() {
        for query in
            ["sum(", "a b", "nonsense(m)", "m{default=}", "m[5x]", "median +", "share offset 5m +", "é"]
        {
            assert_eq!(hint_of(query), None, "{query}");
        }
    }
}
