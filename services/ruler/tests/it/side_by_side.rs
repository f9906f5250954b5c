//! Tests the group keys for running beside another system, and those of vmalert and Mimir.

use saturn_model::{Labels, TenantId, TimestampMs};
use saturn_promql::SampleValue;
use saturn_promql::promqltest::{TestStore, parse_metric};
use saturn_ruler::rules::{
    GroupState, OutgoingAlert, RuleGroup, Schedule, SendOptions, ServerContext, alerts_to_send, parse_group,
    relabeled_alerts,
};

use crate::driver::evaluate_group;

const NOW: TimestampMs = TimestampMs(60_000);
const EU: &str = r#"external_labels: {site: eu}, input_filter: '{site="eu"}'"#;
const ALERT: &str = "{alert: A, expr: x}";

fn group(keys: &str, rules: &str) -> RuleGroup {
    let written = parse_group(&format!("{{name: g, {keys}, rules: [{rules}]}}")).expect("valid");
    parse_group(&written.to_yaml()).expect("it reads back")
}

fn store(series: &[&str]) -> TestStore {
    let mut store = TestStore::default();
    for text in series {
        store.append(&parse_metric(text).expect("valid"), NOW.0, &SampleValue::Float(1.0)).expect("in order");
    }
    store
}

fn state_after(group: &RuleGroup, series: &[&str]) -> GroupState {
    evaluate_group(group, &GroupState::new(group), NOW, &mut store(series)).0
}

fn sent(group: &RuleGroup, state: &mut GroupState) -> Vec<OutgoingAlert> {
    let server = ServerContext { external_labels: &Labels::empty(), external_url: "" };
    alerts_to_send(group, state, NOW, &SendOptions { resend_delay_ms: 60_000, lifetime_ms: 1, server })
}

#[test]
fn external_labels_never_replace_a_label() {
    let rules = "{record: r, expr: x}, {alert: A, expr: x, annotations: {a: '{{ $externalLabels.site }}'}}";
    let group = group("external_labels: {site: eu}", rules);
    let mut state = state_after(&group, &["x", "x{site='own'}"]);

    let series = state.rules[0].written_series();
    assert_eq!(Vec::from_iter(series.iter().filter_map(|one| one.get("site"))), ["eu", "own"]);
    let alerts = sent(&group, &mut state);
    assert_eq!(Vec::from_iter(alerts.iter().map(|alert| &alert.labels["site"])), ["eu", "own"]);
    assert!(alerts.iter().all(|alert| alert.annotations["a"] == "eu"));
}

#[test]
fn rules_and_templates_read_only_the_filtered_input() {
    let rules = r#"{record: total, expr: sum(x)},
        {alert: A, expr: total + sum(x), annotations: {a: '{{ $value }} {{ query "x" | len }}'}}"#;
    let group = group(EU, rules);
    let mut state = state_after(&group, &["x{site='eu'}", "x{site='us'}"]);
    assert_eq!(sent(&group, &mut state)[0].annotations["a"], "2 1");
}

#[test]
fn vector_matching_ignores_the_external_labels_of_the_input() {
    for (expr, expected) in [
        ("rate(a[5m]) > 1", "rate(aF[5m]) > 1"),
        ("a or vector(0)", "aF or ignoring (site) vector(0)"),
        ("a * on (site, pod) b", "aF * on (pod) bF"),
        (r#"count_values("site", a) / b"#, r#"count_values("site", aF) / bF"#),
        (r#"info(a, {b="c"})"#, r#"info(aF, {b="c"})"#),
    ] {
        assert_eq!(group(EU, ALERT).query_for(expr), Ok(expected.replace('F', r#"{site="eu"}"#)));
    }
}

#[test]
fn relabeling_changes_and_drops_alerts_and_resolves_none_that_still_fires() {
    let keys = "alert_relabel_configs: [{source_labels: [n], regex: 3, action: drop}, {action: labeldrop, regex: n}]";
    let group = group(keys, ALERT);
    let mut state = state_after(&group, &["x{n='1'}", "x{n='2'}", "x{n='3'}"]);
    assert_eq!(Vec::from_iter(sent(&group, &mut state).iter().map(|alert| alert.labels.len())), [1, 1]);

    let (mut state, ..) = evaluate_group(&group, &state, TimestampMs(NOW.0 + 1), &mut store(&["x{n='1'}"]));
    assert_eq!(sent(&group, &mut state), []);
}

#[test]
fn a_change_of_relabeling_ends_the_alerts_that_it_affects() {
    let old = group("limit: 0", ALERT);
    let new = group("alert_relabel_configs: [{source_labels: [n], regex: 2, action: drop}]", ALERT);
    let server = ServerContext { external_labels: &Labels::empty(), external_url: "" };

    let ended = relabeled_alerts(&old, &new, &state_after(&old, &["x{n='1'}", "x{n='2'}"]), NOW, server);
    assert_eq!(Vec::from_iter(ended.iter().map(|alert| &alert.labels["n"])), ["2"]);
}

#[test]
fn alerts_are_sent_again_when_their_relabeling_changes() {
    let old = group("limit: 0", ALERT);
    let new = group("alert_relabel_configs: [{target_label: team, replacement: a}]", ALERT);
    let mut state = state_after(&old, &["x"]);
    sent(&old, &mut state);

    assert_eq!(sent(&new, &mut state.migrate(&old, &new).0)[0].labels["team"], "a");
}

#[test]
fn alerts_continue_when_shadow_mode_ends_and_end_when_it_begins() {
    let [shadow, active] = ["shadow: true", "shadow: false"].map(|keys| group(keys, ALERT));
    let state = state_after(&shadow, &["x"]);
    assert_eq!(sent(&shadow, &mut state.clone()), []);

    let (mut state, removed) = state.migrate(&shadow, &active);
    assert!(removed.is_none());
    assert_eq!(sent(&active, &mut state).len(), 1);

    let (_, removed) = state.migrate(&active, &shadow);
    assert_eq!(removed.expect("they count as removed").state.rules[0].alerts.len(), 1);
    let keys = active.related_keys(&active.rules[0]);
    assert!(shadow.related_keys(&shadow.rules[0]).iter().all(|key| !keys.contains(key)));
}

#[test]
fn the_rule_of_another_site_is_not_a_moved_rule() {
    let [eu, us] = ["eu", "us"].map(|site| group(&format!("external_labels: {{site: {site}}}"), ALERT));
    assert_ne!(eu.identity_of(&eu.rules[0]), us.identity_of(&us.rules[0]));
}

#[test]
fn evaluation_delay_keeps_its_name() {
    let group = group("evaluation_delay: 1m", ALERT);
    assert_eq!(group.offset_ms(), Some(60_000));
    assert!(!group.to_yaml().contains("query_offset"));
}

#[test]
fn the_keys_of_vmalert_get_their_meaning() {
    let harmless = group(
        "params: {}, headers: [], type: prometheus, concurrency: 2",
        "{alert: A, expr: x, debug: true}",
    );
    assert_eq!(harmless.to_yaml(), group("limit: 0", ALERT).to_yaml());

    let params = r#"params: {nocache: [1], extra_label: [a=b], "extra_filters[]": ['{c=~"d"}']}"#;
    let group = group(&format!("interval: 1h, eval_offset: 5m, eval_delay: 30s, {params}"), ALERT);
    assert_eq!(group.rules[0].query, r#"x{a="b",c=~"d"}"#);
    assert_eq!(group.offset_ms(), Some(30_000));
    assert_eq!(Schedule::of(&TenantId::new("a").expect("valid"), "n", &group, 1).phase_ms, 300_000);
}

#[test]
fn unsupported_and_invalid_values_are_errors() {
    for (keys, expected) in [
        ("type: vlogs", "only rules of the type prometheus"),
        ("tenant: '1:0'", "load the group into that tenant"),
        ("headers: ['a: b']", "\"headers\" is not supported"),
        ("params: {step: [1h]}", "parameter \"step\" is not supported"),
        ("interval: 1m, eval_offset: 1m", "longer than the offset"),
        ("input_filter: up", "a metric name is not allowed"),
        ("input_filter: {site=eu}", "a selector in quotes"),
        ("external_labels: {__name__: a}", "invalid label name"),
        ("alert_relabel_configs: [{action: replace}]", "requires a valid target_label"),
        ("shadow: maybe", "expected true or false"),
    ] {
        let errors = parse_group(&format!("{{name: g, {keys}, rules: [{ALERT}]}}")).expect_err(keys);
        assert!(errors[0].text.contains(expected), "{errors:?}");
    }
}
