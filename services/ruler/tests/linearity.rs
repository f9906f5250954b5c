//! Checks that ten times the input costs about ten times the CPU time and memory, within the default work
//! budget. This is a program of its own, because it counts allocations.

use std::sync::Arc;

use peak_alloc::PeakAlloc;
use rustix::time::{ClockId, clock_gettime};
use saturn_model::work::WorkBudget;
use saturn_model::{Labels, Limits, MatchOp, Matcher, TimestampMs};
use saturn_ruler::alertmanager::api::{post_alerts, post_silence};
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::notifier::{AlertSource, Notifier, NotifierSettings};
use saturn_ruler::alertmanager::state::NotifierState;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
use saturn_ruler::rules::parse_group;
use saturn_ruler::template::RuleTemplates;
use serde_json::{Value, json};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

const NOW: TimestampMs = TimestampMs(1_800_000_000_000);
/// The largest accepted ratio. Vectors grow by doubling, and quadratic work would give 100.
const RATIO_MAX: f64 = 25.0;

fn list(count: usize, item: impl Fn(usize) -> Value) -> Vec<Value> {
    (0..count).map(item).collect()
}

fn joined(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

fn notifier() -> Notifier {
    let config =
        AlertmanagerConfig::parse("{route: {receiver: a, group_by: [team]}, receivers: [{name: a}]}");
    Notifier::new(Arc::new(config.expect("valid")), NotifierSettings::default(), NotifierState::default())
}

fn query(count: usize) {
    saturn_promql::parse(&format!("up{{{}}}", joined(count, ",", |n| format!("l{n}='v'")))).expect("valid");
}

fn regex(count: usize) {
    Matcher::new("a", MatchOp::Regex, &joined(count, "|", |n| format!(r"web-{n}\.example:9100")))
        .expect("valid");
}

fn template(count: usize) {
    let labels = Labels::empty();
    let templates =
        RuleTemplates { external_labels: &labels, external_url: "", now: NOW, query: &|_| Ok(Vec::new()) };
    templates
        .expand("A", &"{{ if $value }}{{ $value | humanize }}{{ end }}".repeat(count), &labels, 1.0)
        .expect("valid");
}

fn rules(count: usize) {
    let rule = |n| json!({"alert": format!("A{n}"), "expr": "up == 0", "annotations": {"a": "{{ $value }}"}});
    parse_group(&json!({"name": "g", "rules": list(count, rule)}).to_string()).expect("valid");
}

fn invalid_rules(count: usize) {
    let group = json!({"name": "g".repeat(50 * count), "rules": list(count, |_| json!({}))});
    assert!(parse_group(&group.to_string()).expect_err("invalid").len() >= count);
}

fn configuration(count: usize) {
    let routes = list(count, |n| json!({"receiver": format!("r{n}"), "matchers": [format!("team=t{n}")]}));
    let hook = json!([{"url": "https://example.com"}]);
    let receivers = list(count, |n| json!({"name": format!("r{n}"), "webhook_configs": hook}));
    let config = json!({"route": {"receiver": "r0", "routes": routes}, "receivers": receivers});
    TenantAlertmanagerConfig::parse(&json!({"alertmanager_config": config.to_string()}).to_string(), NOW)
        .expect("valid");
}

fn alerts(count: usize) {
    let alerts =
        list(count, |n| json!({"labels": {"alertname": format!("A{n}"), "team": format!("{}", n % 2)}}));
    assert!(post_alerts(&notifier(), &AlertSource::Client, &alerts.into(), NOW).changes.len() > count);
}

/// Half of the alerts inhibit the other half, by each of many rules.
fn inhibition(count: usize) {
    let rule = json!({"source_matchers": ["side=0"], "target_matchers": ["side=1"], "equal": ["site"]});
    let route = json!({"receiver": "a", "group_by": ["side"], "routes": [{"matchers": ["side=1"], "group_wait": "0s"}]});
    let config =
        json!({"route": route, "receivers": [{"name": "a"}], "inhibit_rules": vec![rule; count / 10]});
    let config = Arc::new(AlertmanagerConfig::parse(&config.to_string()).expect("valid"));
    let mut notifier = Notifier::new(config, NotifierSettings::default(), NotifierState::default());
    let alerts =
        list(count, |n| json!({"labels": {"alertname": format!("A{n}"), "side": format!("{}", n % 2)}}));
    notifier.apply(post_alerts(&notifier, &AlertSource::Client, &alerts.into(), NOW).changes);
    assert!(!notifier.tick(NOW).is_empty());
}

fn silence(count: usize) {
    let matchers = list(count, |n| json!({"name": format!("l{n}"), "value": "v", "isRegex": false}));
    let [start, end] = ["2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"];
    let body =
        json!({"matchers": matchers, "startsAt": start, "endsAt": end, "createdBy": "a", "comment": "b"});
    assert_eq!(post_silence(&notifier(), &body, NOW, "id").response.status, 200);
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The CPU time and the peak memory of one run.
fn cost(work: fn(usize), count: usize) -> [f64; 2] {
    let budget = WorkBudget::standalone(Limits::default().work());
    ALLOCATOR.reset_peak_usage();
    let (began, before) = (cpu_seconds(), ALLOCATOR.current_usage());
    budget.enter(|| work(count));
    assert_eq!(budget.exceeded(), None);
    [cpu_seconds() - began, (ALLOCATOR.peak_usage() - before) as f64]
}

#[test]
fn ten_times_the_input_costs_about_ten_times_as_much() {
    type Case = (&'static str, fn(usize), usize);
    let cases: [Case; 9] = [
        ("query", query, 150),
        ("regex", regex, 100),
        ("template", template, 300),
        ("rules", rules, 200),
        ("invalid rules", invalid_rules, 100),
        ("configuration", configuration, 200),
        ("alerts", alerts, 1000),
        ("inhibition", inhibition, 200),
        ("silence", silence, 300),
    ];
    for (name, work, count) in cases {
        // The least of several interleaved runs leaves out lazy initialization and the load of other tests.
        let runs = [(); 3].map(|()| [cost(work, count), cost(work, 10 * count)]);
        for (index, resource) in ["time", "memory"].into_iter().enumerate() {
            let least = |size: usize| runs.iter().map(|run| run[size][index]).fold(f64::MAX, f64::min);
            let ratio = least(1) / least(0);
            assert!(ratio <= RATIO_MAX, "{name}: ten times the input takes {ratio:.1} times the {resource}");
        }
    }
}
