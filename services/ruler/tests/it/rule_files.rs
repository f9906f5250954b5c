//! Tests of rule file parsing, including Prometheus's valid and invalid cases.

use saturn_model::TimestampMs;
use saturn_promql::promqltest::{TestStore, parse_metric, parse_series_values};
use saturn_ruler::rules::{
    GroupState, RuleFileError, RuleHealth, parse_group, parse_rule_bytes, parse_rule_file,
};
use saturn_test_support::conformance;
use serde_json::Value;

use crate::driver::evaluate_group;

/// Returns a string field of a case, or an empty string if it is absent.
fn text<'a>(case: &'a Value, field: &str) -> &'a str {
    case[field].as_str().unwrap_or_default()
}

/// Whether an error is the expected one. Errors from Prometheus's YAML library are compared only by line
/// number.
fn is_expected(error: &RuleFileError, expected: &str) -> bool {
    if !expected.starts_with("yaml: ") {
        return error.to_string() == expected;
    }
    // A syntax error starts with its line number, on which YAML libraries disagree.
    let is_syntax = expected.starts_with("yaml: line ");
    is_syntax || expected.contains(&format!("  line {}: ", error.at.line))
}

#[test]
fn conformance_prometheus_cases() {
    let cases = conformance::json("alerting/rule-files.json");
    let cases = cases["cases"].as_array().expect("a list");
    let mut failures = Vec::new();
    for case in cases {
        let errors: Vec<&str> =
            case["errors"].as_array().expect("a list").iter().filter_map(Value::as_str).collect();
        let mistakes = parse_rule_file(text(case, "yaml")).err().unwrap_or_default();
        let same = mistakes.len() == errors.len()
            && mistakes.iter().zip(&errors).all(|(mistake, error)| is_expected(mistake, error));
        if !same {
            let found: Vec<String> = mistakes.iter().map(RuleFileError::to_string).collect();
            failures.push(format!("{}: got {found:?}, want {errors:?}", text(case, "name")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    conformance::assert_compared(cases.len(), 40);
}

#[test]
fn conformance_prometheus_evaluation_errors() {
    let cases = conformance::json("alerting/rule-errors.json");
    for case in cases["cases"].as_array().expect("a list") {
        let file = parse_rule_file(text(case, "rules")).expect("the rules load");
        let mut store = TestStore::default();
        for series in case["input_series"].as_array().expect("a list") {
            let labels = parse_metric(text(series, "series")).expect("a series");
            for (minute, value) in (0..).zip(parse_series_values(text(series, "values")).expect("values")) {
                store.append(&labels, minute * 60_000, &value.expect("no gap")).expect("one value a time");
            }
        }
        let group = &file.groups[0];
        let (state, _, _) = evaluate_group(group, &GroupState::new(group), TimestampMs(0), &mut store);
        let expected = RuleHealth::Failed(text(case, "error").into());
        assert_eq!(state.rules[0].health, expected, "{}", text(case, "name"));
    }
    conformance::assert_compared(cases["cases"].as_array().map_or(0, Vec::len), 8);
}

/// All errors of a file are reported at once, each with its position.
#[test]
fn every_error_has_a_position() {
    let positions = |text: &str| -> Vec<String> {
        let errors = parse_rule_file(text).expect_err("mistakes").into_iter();
        errors.map(|error| format!("{} {}", error.at, error.text)).collect()
    };
    let form = "groups:\n- name: g\n  intervall: 5m\n  rules:\n  - alert: A\n    expr: up\n    for: 5 minutes\n    xyz: 1\n";
    assert_eq!(
        positions(form),
        [
            "3:3 unknown key \"intervall\"; did you mean \"interval\"?",
            "8:5 unknown key \"xyz\"",
            "7:10 unknown unit \" minutes\" in duration \"5 minutes\"",
        ]
    );
    let meaning = "groups:\n- name: g\n  rules:\n  - alert: A\n    expr: up ==\n    labels:\n      __name__: x\n  - expr: up\n";
    assert_eq!(
        positions(meaning),
        [
            "5:11 group \"g\", rule 1, \"A\": could not parse expression: 1:6: parse error: unexpected end of input",
            "7:17 group \"g\", rule 1, \"A\": invalid label name: __name__",
            "8:5 group \"g\", rule 2, \"\": one of 'record' or 'alert' must be set",
        ]
    );
}

/// Many rule files use anchors and merge keys.
#[test]
fn aliases_and_merge_keys() {
    let text = "groups:\n- name: g\n  rules:\n  - &a {alert: A, expr: up, labels: &l {team: x}}\n  - <<: *a\n    alert: B\n  \
                - {alert: C, expr: up, labels: {<<: *l, severity: page}}\n";
    let group = &parse_rule_file(text).expect("valid").groups[0];
    let names: Vec<&str> = group.rules.iter().map(|rule| rule.name.as_str()).collect();
    assert_eq!(names, ["A", "B", "C"]);
    assert_eq!(group.rules[1].labels["team"], "x");
    assert_eq!(group.rules[2].labels.len(), 2);
}

/// Nine levels of ten aliases each would expand to a billion nodes.
#[test]
fn alias_expansion_is_limited() {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..9 {
        let aliases = vec![format!("*a{}", level - 1); 10].join(", ");
        text += &format!("a{level}: &a{level} [{aliases}]\n");
    }
    let errors = parse_rule_file(&text).expect_err("too large");
    assert!(errors.iter().any(|error| error.text.contains("64 MiB")), "{errors:?}");
}

/// A group in canonical YAML form. The same group recorded from Cortex must serialize to it.
const GROUP_YAML: &str = "name: g1
interval: 30s
limit: 10
rules:
- record: a:b
  expr: sum(up)
- alert: A
  expr: vector(1) > 0
  for: 1m
  keep_firing_for: 5m
  labels:
    severity: page
  annotations:
    summary: \"{{ $value }}\"
";

#[test]
fn groups_are_written_as_yaml() {
    assert_eq!(parse_group(GROUP_YAML).expect("valid").to_yaml(), GROUP_YAML);
}

#[test]
fn conformance_cortex_group_serializes_to_the_same_yaml() {
    let requests = conformance::json("alerting/recorded/ruler-config-api.json");
    let mut responses = requests.as_array().expect("a list").iter().map(|request| text(request, "response"));
    let response = responses.find(|response| response.starts_with("name: g1")).expect("the one case");
    assert_eq!(parse_group(response).expect("a group").to_yaml(), GROUP_YAML);
}

/// A serialized group parses back to the same group, whatever its strings contain.
#[test]
fn groups_round_trip_through_yaml() {
    let text = "name: 'true'\nquery_offset: 10s\nlimit: 5\nlabels: {a: '1', b: '', c: \"x\\ny: z # \\\"'\"}\nrules:\n- alert: '- x'\n  \
                expr: |\n    up == 0\n      and on() vector(1)\n  for: 1h30m\n  annotations: {summary: '{{ $value }}  ', d: '~', e: 'no'}\n\
                - record: 1e3\n  expr: 1\n";
    let group = parse_group(text).expect("valid");
    let written = group.to_yaml();
    let mut back = parse_group(&written).unwrap_or_else(|e| panic!("{e:?}\n{written}"));
    for (rule, original) in back.rules.iter_mut().zip(&group.rules) {
        rule.at = original.at;
    }
    assert_eq!(back, group, "{written}");
}

#[test]
fn the_partial_response_strategy_of_thanos_is_kept() {
    let text =
        |strategy| format!("name: g\npartial_response_strategy: {strategy}\nrules: [{{record: a, expr: b}}]");
    let group = parse_group(&text("WARN")).expect("valid");
    let stored = parse_group(&group.to_yaml()).expect("valid");
    assert_eq!(stored.partial_response_strategy.as_deref(), Some("WARN"));
    let errors = parse_group(&text("ignore")).expect_err("invalid");
    assert!(errors[0].to_string().contains("expected warn or abort"), "{errors:?}");
}

#[test]
fn saved_and_pasted_files_give_the_same_rules() {
    let text = "groups:\n  - name: g\n    rules:\n      - alert: A\n        expr: |\n          a{town=\"Köln\"} > 1\n";
    let query = |bytes: &[u8]| parse_rule_bytes(bytes).map(|file| file.groups[0].rules[0].query.clone());
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [utf16, windows.into_bytes(), text.replace(' ', "\u{a0}").into_bytes()] {
        assert_eq!(query(&bytes).expect("valid"), "a{town=\"Köln\"} > 1");
    }
    let latin1: Vec<u8> = text.chars().map(|character| character as u8).collect();
    let errors = query(&latin1).expect_err("invalid");
    assert!(errors[0].at.line == 6 && errors[0].to_string().contains("invalid UTF-8"), "{errors:?}");
}
