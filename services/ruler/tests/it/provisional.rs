//! Tests the provisional evaluations that bridge the wait for a backlog.

use saturn_model::{Labels, TimestampMs};
use saturn_promql::promqltest::TestStore;
use saturn_promql::{EvalParams, Value, evaluate, parse};
use saturn_ruler::rules::{
    GroupState, ProvisionalState, RecordedMetrics, RecordingDefinition, SendOptions, ServerContext,
    alerts_to_send, fresh_query, parse_group,
};

use crate::driver::evaluate_group;

fn recorded() -> RecordedMetrics {
    let rules = [("x:sum", "sum by (host) (x)"), ("x:double", "x:sum * 2"), ("loop", "loop + loop")];
    let define = |(name, query): (&str, &str)| {
        let labels = [("unit".to_owned(), "$1".to_owned())].into();
        (
            name.to_owned(),
            [RecordingDefinition {
                name: name.into(),
                query: query.into(),
                labels,
                external_labels: [].into(),
                interval_ms: 1000,
            }]
            .into(),
        )
    };
    rules.map(define).into()
}

/// A store in which each host has the values at the seconds 0, 1, 2 and so on.
fn store(hosts: &[(&str, &[f64])]) -> TestStore {
    let mut store = TestStore::default();
    for (host, values) in hosts {
        let labels = Labels::from_pairs([("__name__", "x"), ("host", host)]).expect("valid");
        store.insert(labels, (0..).step_by(1000).zip(values.iter().copied()).collect());
    }
    store
}

#[test]
fn conditions_that_missing_samples_could_satisfy_wait() {
    for query in [
        "up == 0",
        "free / size < 0.1",
        "sum(rate(x[5m])) > 1",
        "1 < count(x)",
        "min(x) < 1",
        "changes(x[1h]) != 0",
        "-x < -1",
        "sum(rate(good[5m])) / sum(rate(all[5m])) < 0.9",
        "histogram_quantile(0.9, sum by (le) (rate(x[5m]))) > 1",
        "(sum(x) or vector(0)) > 1",
        "time() - seen > 120",
        "up == 0 or absent(up)",
        "x:double > 1",
        "vector(1)",
        "max_over_time((x > 1)[5m:1m]) > 1",
        "x offset 5m > x",
        "topk(3, x) > 1",
    ] {
        let rewritten = fresh_query(query, &recorded()).expect(query);
        assert!(parse(&rewritten).is_ok() && !rewritten.contains("absent"), "{rewritten}");
    }
    for query in [
        "absent(x)",
        "a unless b",
        "count(up) < 3",
        "rate(x[5m]) == 0",
        "-sum(x) > -1",
        "sum(x) * -1 > -1",
        "1 / sum(x) > 1",
        "(x or vector(0)) == 0",
        "(x or y * 0) < 1",
        "rate(x[5m]) / rate(x[5m] offset 1w) < 0.5",
        "count(a) / count(b) < 1",
        "time() - max(seen) > 120",
        "min_over_time(x[5m]) > 1",
        "predict_linear(x[1h], 3600) < 0",
        "x:double < 1",
        "loop > 1",
    ] {
        assert_eq!(fresh_query(query, &recorded()), None, "{query}");
    }
}

#[test]
fn rewritten_queries_read_only_fresh_series_and_no_recorded_ones() {
    let store = store(&[("a.b", &[1.0; 10]), ("axb", &[2.0; 10]), ("old", &[3.0; 5])]);
    for (query, expected) in [
        ("avg_over_time(x{host!='axb'}[1m]) > 0", r#"{host="a.b"}"#),
        ("x:double > 2", r#"x:double{host="axb", unit="$1"}"#),
        ("x:sum{host='a.b', unit='$1'}", r#"x:sum{host="a.b", unit="$1"}"#),
        ("max_over_time(x:sum{host!~'.x.'}[1m]) > 0", r#"{host="a.b", unit="$1"}"#),
    ] {
        let expr = parse(&fresh_query(query, &recorded()).expect(query)).expect("valid");
        let params = EvalParams { lookback_ms: 2000, ..EvalParams::instant(TimestampMs(9000)) };
        let Value::Vector(samples) = evaluate(&expr, &params, &store, &|| false).expect(query).value else {
            panic!("{query}")
        };
        assert_eq!(samples.iter().map(|sample| sample.labels.to_string()).collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn a_provisional_alert_survives_the_catch_up_and_then_resolves() {
    let group = parse_group("{name: g, rules: [{alert: A, expr: x > 0, for: 2s}]}").expect("valid");
    let values = [1.0, 1.0, 1.0, 0.0, 0.0, 0.0, 1.0, 1.0, 0.0];
    let step = |state: &GroupState, second: i64| {
        evaluate_group(&group, state, TimestampMs(second * 1000), &mut store(&[("a", &values)])).0
    };
    let mut regular = step(&step(&GroupState::new(&group), 0), 1);
    let mut provisional = ProvisionalState::new(&regular, TimestampMs(1000));
    let fired = [6, 7, 8].map(|second| {
        let result = step(&provisional.input(&regular, TimestampMs(second * 1000)), second);
        provisional.apply(result, &mut regular).len()
    });
    assert_eq!(fired, [0, 1, 0], "the second before the outage counts, and the outage does not");

    let server = ServerContext { external_labels: &Labels::empty(), external_url: "" };
    let (options, mut ends) =
        (SendOptions { resend_delay_ms: 60_000, lifetime_ms: 52_000, server }, Vec::new());
    for second in 2..=8 {
        regular = step(&regular, second);
        ends.extend(
            alerts_to_send(&group, &mut regular, TimestampMs(8000), &options)
                .into_iter()
                .map(|alert| alert.ends_at),
        );
    }
    ends.dedup();
    assert_eq!(ends, ["1970-01-01T00:01:00.000Z", "1970-01-01T00:00:08.000Z"]);
    assert!(regular.rules[0].provisional.is_empty());
}

#[test]
fn an_alert_that_fired_ahead_of_its_recorded_input_waits_for_confirmation() {
    let group = parse_group("{name: g, rules: [{alert: A, expr: x > 0}]}").expect("valid");
    let step = |state: &GroupState, second: i64, values: &[f64]| {
        evaluate_group(&group, state, TimestampMs(second * 1000), &mut store(&[("a", values)])).0
    };
    for (recorded, expected) in [([0.0, 0.0, 1.0, 0.0], 3), ([0.0; 4], 120)] {
        let mut state = GroupState::new(&group);
        state.rules[0].provisional = step(&state, 0, &[1.0]).rules.remove(0).alerts;
        let resolved = (0..200).find(|second| {
            state = step(&state, *second, &recorded);
            !state.rules[0].all_alerts().any(|alert| alert.state.is_firing())
        });
        assert_eq!(resolved, Some(expected));
    }
}
