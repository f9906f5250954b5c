//! Conformance tests for Alertmanager configurations, routes and time intervals.

use jiff::Timestamp;
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::intervals::parse_intervals;
use saturn_ruler::alertmanager::routing::{RouteNode, RouteTree};
use serde_json::{Value, json};

#[test]
fn conformance_configs() {
    let cases = super::cases("configs.json");
    let mut failures = Vec::new();
    for case in &cases {
        let text = case["config"].as_str().expect("a text");
        let error = AlertmanagerConfig::parse(text).err().map_or_else(String::new, |error| error.to_string());
        if error != case["error"] {
            failures.push(format!("{}: got {error:?}, want {}", case["name"], case["error"]));
        }
    }
    super::finish(&failures, cases.len(), 29);
}

/// Formats a duration as Go does.
fn go_duration(milliseconds: i64) -> String {
    let seconds = milliseconds / 1000;
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds}s"),
        (0, minutes, seconds) => format!("{minutes}m{seconds}s"),
        (hours, minutes, seconds) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

fn route_json(route: &RouteNode, labels: &saturn_ruler::alertmanager::matchers::LabelSet) -> Value {
    let names = |names: &[String]| if names.is_empty() { Value::Null } else { json!(names) };
    json!({
        "active": names(&route.active_time_intervals),
        "group_by": route.group_by,
        "group_by_all": route.group_by_all,
        "group_interval": go_duration(route.group_interval_ms),
        "group_key": route.group_key(&route.group_labels(labels)),
        "group_wait": go_duration(route.group_wait_ms),
        "mute": names(&route.mute_time_intervals),
        "receiver": route.receiver,
        "repeat_interval": go_duration(route.repeat_interval_ms),
    })
}

#[test]
fn conformance_routes() {
    let (mut checks, mut failures) = (0, Vec::new());
    for case in super::cases("routing.json") {
        let config = AlertmanagerConfig::parse(case["config"].as_str().expect("a text")).expect("valid");
        let tree = RouteTree::new(&config);
        for case in case["cases"].as_array().expect("a list") {
            checks += 1;
            let labels = serde_json::from_value(case["labels"].clone()).expect("labels");
            let got: Value =
                tree.matching(&labels).into_iter().map(|route| route_json(route, &labels)).collect();
            if got != case["routes"] {
                failures.push(format!("{}:\n got {got}\nwant {}", case["labels"], case["routes"]));
            }
        }
    }
    super::finish(&failures, checks, 24);
}

#[test]
fn conformance_time_intervals() {
    let (mut checks, mut failures) = (0, Vec::new());
    for case in super::cases("time-intervals.json") {
        let intervals = parse_intervals(case["intervals"].as_str().expect("a text"));
        let intervals = match (intervals, case["error"].as_str()) {
            (Ok(intervals), None) => intervals,
            (result, want) => {
                checks += 1;
                let got = result.err().map(|error| error.to_string());
                if got.as_deref() != want {
                    failures.push(format!("{}: got {got:?}, want {want:?}", case["name"]));
                }
                continue;
            }
        };
        for (time, want) in case["contains"].as_object().expect("times") {
            checks += 1;
            let time: Timestamp = time.parse().expect("a time");
            let time_ms = TimestampMs(time.as_millisecond());
            if intervals.iter().any(|interval| interval.contains(time_ms)) != *want {
                failures.push(format!("{}: {time} should be {want}", case["name"]));
            }
        }
    }
    super::finish(&failures, checks, 38);
}

#[test]
fn unsupported_features_are_reported() {
    let text = "
route: {receiver: a}
receivers:
  - name: a
    webhook_configs: [{url: 'http://x/secret-path'}, {url_file: /etc/url}]
    pushover_configs: [{user_key: k, token: t}]
";
    let config = AlertmanagerConfig::parse(text).expect("Alertmanager reads it");
    let refusals = config.unsupported_features();
    assert_eq!(refusals, ["line 5: url_file refers to a file, which is not supported: set the value inline"]);
    assert!(!format!("{config:?}").contains("secret-path"), "{config:?}");
    assert!(config.to_yaml().contains("- url: \"<secret>\""), "{}", config.to_yaml());
    AlertmanagerConfig::parse(config.to_yaml()).expect("what is shown can be read again");
}

#[test]
fn errors_give_the_line_the_key_and_the_expected_value() {
    let valid = "receivers:\n- name: a\nroute:\n  receiver: a\n";
    assert!(AlertmanagerConfig::load(valid).is_ok());
    for (more, expected) in [
        (
            "  routes:\n  - receiver: a\n  - receiver: b\n",
            "line 7: route.routes[1].receiver: undefined receiver",
        ),
        ("  group_wait: soon\n", "line 5: route.group_wait: not a valid duration"),
        ("  group_wiat: 1s\n", "line 5: route.group_wiat: unknown key"),
        ("  group_by: job\n", "line 5: route.group_by: expected a list"),
        ("  continue: maybe\n", "line 5: route.continue: expected true or false"),
        ("global: a\n", "line 5: global: expected a mapping"),
        (
            "global:\n  slack_api_url: example\n",
            "line 6: global.slack_api_url: expected a URL that begins with",
        ),
    ] {
        let error = AlertmanagerConfig::load(&format!("{valid}{more}")).expect_err(more).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn settings_without_effect_load_with_a_warning() {
    let text = "
route: {receiver: a}
tracing: {endpoint: 'localhost:4317'}
global: {smtp_tls_config: {max_version: TLS12}}
receivers:
  - name: a
    pushover_configs: [{user_key: k, token: t, retry: 1s}]
    webhook_configs:
      - url: http://x
        http_config:
          tls_config: {ca_ref: name, min_version: TLS10}
          oauth2: {client_id: i, token_url: 'http://x', proxy_url: [wrong], grant_type: other}
          proxy_url: socks5://x
          proxy_connect_header: {X-Key: [hidden]}
";
    let config = AlertmanagerConfig::parse(text).expect("valid");
    let key = |warning: &String| warning.split(' ').nth(2)?.rsplit('.').next().map(str::to_owned);
    let keys: Vec<_> = config.warnings().iter().filter_map(key).collect();
    assert_eq!(
        keys,
        [
            "tracing",
            "smtp_tls_config",
            "retry",
            "ca_ref",
            "min_version",
            "proxy_url",
            "grant_type",
            "http_config"
        ]
    );
    assert!(!format!("{config:?}").contains("hidden"));
}
