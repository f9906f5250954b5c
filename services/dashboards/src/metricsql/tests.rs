//! Tests of the conversion from MetricsQL.

use super::*;

fn converted(query: &str, kind: QueryKind) -> Option<String> {
    to_promql(query, Context { kind, subquery_variables: &["window".to_owned()].into() })
}

#[test]
fn metricsql_becomes_promql() {
    for (query, expected) in [
        ("sum(rate(x{a='$b'} offset 1h)) by (c)", "sum(rate(x{a='$b'}[$__rate_interval] offset 1h)) by (c)"),
        ("topk($n, RATE(x))", "topk($n, rate(x[$__rate_interval]))"),
        ("1 / increase(x)", "1 / (rate(x[$__rate_interval]) * $__interval_ms / 1000)"),
        ("max_over_time(sum(x)[1.5h])", "max_over_time((sum(x))[1h30m:$__interval])"),
        ("avg(x[5i]) > 2Ki", "avg(last_over_time(x[5 * $__interval])) > 2048"),
        ("sum(x) or 0", "sum(x) or vector(0)"),
        ("sum(a) / sum(b) default 0", "(sum(a) / sum(b)) >= -Inf or vector(0)"),
        ("rate(a) / sum(b)", "rate(a[$__rate_interval]) / on () group_left () sum(b)"),
        ("a or b if c > 1", "(a or b) and (c > 1)"),
        ("a ifnot sum(b)", "(a) unless on () (sum(b))"),
        ("median by (a) (x) limit 3", "limitk(3, quantile by (a) (0.5, x))"),
        ("label_set(1, 'a', 'b')", r#"label_replace(vector(1), 'a', 'b', "", "")"#),
        ("range_max(x)", "max_over_time(((x) >= -Inf)[$__range + 1ms:$__interval] @ end())"),
        ("WITH (f = {a='b'}, s = x{f} + y,) s * 2", "((x{a='b'} + y) * 2)"),
        ("WITH (s = y + z) x * on (a) group_left s", "(x * on (a) group_left () (y + z))"),
    ] {
        assert_eq!(converted(query, QueryKind::Range).as_deref(), Some(expected), "{query}");
        assert_eq!(converted(expected, QueryKind::Range), None, "{expected}");
    }
}

#[test]
fn an_instant_query_has_a_single_step() {
    assert_eq!(converted("topk_max(3, x)", QueryKind::Instant).unwrap(), "((x) and topk(3, (x)))");
}

#[test]
fn promql_is_neither_changed_nor_reported() {
    for query in [
        "SUM(rate(x{a=~'b|c',}[5m])) BY (a,) # default 0",
        "x > bool 1e-3 or -y ^ -2 * on (a) group_left z offset -5m",
        "default + if / limit{or='a'}",
        "rate($selector) + $function(x[5m]) + rate(x[[[range]]])",
        "sum(rate(x[5m])[$window]) $operator 1",
        "max_over_time(sum(x)[$window] @ end())",
        "histogram_quantile($rank / 100, x) or $other",
        "x[5m]",
        "a / sum(b)",
    ] {
        assert_eq!(converted(query, QueryKind::Range), None, "{query}");
        assert_eq!(unsupported_feature(query), None, "{query}");
    }
}

#[test]
fn features_without_an_equivalent_are_named() {
    for (query, feature) in [
        ("running_sum(rate(x)) * $factor", "running_sum"),
        ("rate(x) keep_metric_names", "keep_metric_names"),
        ("topk_max(3, x, 'other')", "topk_max"),
        ("changes(x)", "changes"),
        ("a default b", "default"),
        ("rate(x{a='1' or b='2'})", "or in a selector"),
    ] {
        assert_eq!(converted(query, QueryKind::Range), None, "{query}");
        assert!(unsupported_feature(query).is_some_and(|found| found.contains(feature)), "{query}");
    }
}

#[test]
fn deep_growing_and_truncated_queries_are_harmless() {
    for query in ["(".repeat(9000), "-".repeat(9000), format!("x{}", " default 0".repeat(99))] {
        assert_eq!(converted(&query, QueryKind::Range), None);
    }

    let query = r#"WITH (é = {a="\"ü"}) topk_max(${n:raw}, rate((x{é} offset 1h))[[[r]]]) default 1Ki # ß"#;
    for (at, _) in query.char_indices() {
        converted(&query[..at], QueryKind::Range);
        converted(&query[at..], QueryKind::Range);
    }
}
