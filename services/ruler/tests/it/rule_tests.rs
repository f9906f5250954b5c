//! Tests of the rule test runner, including cases that pass or fail in promtool.

use std::path::Path;

use saturn_ruler::rules::{Explain, RuleGroup, TestReport, parse_rule_file, parse_test_file};
use saturn_test_support::conformance;

/// Runs a test file with the rule files in its directory.
fn run(path: &Path, explain: Explain) -> Vec<TestReport> {
    let read =
        |path: &Path| std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let file = parse_test_file(&read(path)).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let directory = path.parent().expect("a file is in a folder");
    let files =
        file.rule_files.iter().map(|name| parse_rule_file(&read(&directory.join(name))).expect("valid"));
    let groups: Vec<RuleGroup> = files.flat_map(|file| file.groups).collect();
    file.run(&groups, explain)
}

#[test]
fn conformance_prometheus_rule_tests() {
    let directory = conformance::path("alerting");
    let mut failures = Vec::new();
    let (mut tests, mut checks) = (0, 0);
    for directory in [directory.join("rule-tests"), directory.join("rule-tests/upstream")] {
        let entries = std::fs::read_dir(&directory).expect("the folder can be listed");
        for path in entries.map(|entry| entry.expect("readable").path()) {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            if !text.lines().any(|line| line.starts_with("tests:")) {
                continue;
            }
            let reports = run(&path, Explain::No);
            tests += reports.len();
            checks += reports.iter().map(|report| report.checks).sum::<usize>();
            let must_fail = path.ends_with("failing.yml");
            for report in reports.into_iter().filter(|report| report.failures.is_empty() == must_fail) {
                failures.push(format!("{}: {}: {:#?}", path.display(), report.name, report.failures));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    conformance::assert_compared(tests, 29);
    conformance::assert_compared(checks, 91);
}

const RULES: &str = "
groups:
- name: g
  rules:
  - alert: High
    expr: load > 5
    for: 2m
    keep_firing_for: 1m
    labels: {severity: page}
";

/// Runs one test against [`RULES`] and returns its failures as lines.
fn explained(values: &str, check: &str) -> Vec<String> {
    let test = format!(
        "tests:\n- input_series: [{{series: 'load{{a=\"b\"}}', values: '{values}'}}]\n  alert_rule_test: [{check}]\n"
    );
    let file = parse_test_file(&test).expect("valid");
    let reports = file.run(&parse_rule_file(RULES).expect("valid").groups, Explain::Yes);
    let explanations =
        reports.iter().flat_map(|report| &report.failures).flat_map(|failure| &failure.explanation);
    explanations
        .map(|one| format!("{} {} {}: {}", one.slot.0 / 60_000, one.series, one.state, one.reason))
        .collect()
}

#[test]
fn only_checks_that_fail_at_the_edge_of_the_lookback_get_a_hint() {
    let test = "
tests:
- input_series: [{series: load, values: '9'}]
  alert_rule_test:
  - {eval_time: 6m, alertname: High, exp_alerts: [{exp_labels: {severity: page}}]}
  - {eval_time: 9m, alertname: High, exp_alerts: [{exp_labels: {severity: page}}]}
  promql_expr_test:
  - {eval_time: 4m, expr: load, exp_samples: [{labels: load, value: 9}]}
  - {eval_time: 5m, expr: load, exp_samples: [{labels: load, value: 9}]}
  - {eval_time: 5m, expr: load + 0, exp_samples: [{labels: '{}', value: 8}]}
  - {eval_time: 6m, expr: load, exp_samples: [{labels: load, value: 9}]}
";
    let reports = parse_test_file(test).unwrap().run(&parse_rule_file(RULES).unwrap().groups, Explain::Yes);

    let hints = Vec::from_iter(reports[0].failures.iter().map(|one| (one.text.as_str(), one.hint.is_some())));
    assert_eq!(
        hints,
        [
            ("alert High at 6m", true),
            ("alert High at 9m", false),
            ("load at 5m", true),
            ("load + 0 at 5m", false),
            ("load at 6m", false),
        ]
    );
}

#[test]
fn a_missing_alert_is_explained() {
    let check = "{eval_time: 4m, alertname: High, exp_alerts: [{exp_labels: {a: b, severity: page}}]}";
    assert_eq!(
        explained("1 9 9 1 _", check),
        [
            "0 load{a=\"b\"} inactive: 1 is not > 5",
            "1 load{a=\"b\"} pending: true for 0s of 2m",
            "2 load{a=\"b\"} pending: true for 1m of 2m",
            "3 load{a=\"b\"} inactive: 1 is not > 5",
            "4 load{a=\"b\"} inactive: 1 is not > 5",
        ]
    );
    assert_eq!(explained("_ _ _ _ _", check)[4], "4 {} inactive: no series: load");
}

#[test]
fn an_unexpected_alert_is_explained() {
    let lines = explained("9 9 9 1 1", "{eval_time: 3m, alertname: High, exp_alerts: []}");
    assert_eq!(
        lines[2..],
        [
            "2 load{a=\"b\"} firing: true for 2m",
            "3 load{a=\"b\"} firing: no longer true for 0s of keep_firing_for 1m",
        ]
    );
}

#[test]
fn invalid_test_file_is_rejected_with_its_line() {
    let error = parse_test_file("tests:\n- intervall: 1m\n").expect_err("unknown key");
    assert!(error.contains("intervall") && error.contains("line 2"), "{error}");
    let error = parse_test_file("group_eval_order: [a, b, a]\ntests: []\n").expect_err("twice");
    assert_eq!(error, "group name repeated in evaluation order: a");
}

#[test]
fn alerts_follow_their_alert_interval_unless_they_read_the_groups_series() {
    let rules = "
groups:
- name: g
  alert_interval: 1s
  rules:
  - {record: copy, expr: load}
  - {alert: High, expr: load > 5, for: 5s}
  - {alert: Unrecorded, expr: absent(copy)}
";
    let test = "
evaluation_interval: 6m
tests:
- interval: 10s
  input_series: [{series: load, values: '0 9x40'}]
  alert_rule_test:
  - {eval_time: 14s, alertname: High, exp_alerts: []}
  - {eval_time: 15s, alertname: High, exp_alerts: [{}]}
  - {eval_time: 5m30s, alertname: Unrecorded, exp_alerts: []}
  promql_expr_test:
  - {eval_time: 7m, expr: 'count_over_time(copy[1h])', exp_samples: [{labels: '{}', value: 2}]}
";
    let reports = parse_test_file(test).unwrap().run(&parse_rule_file(rules).unwrap().groups, Explain::No);
    assert_eq!(reports[0].failures, []);
}
