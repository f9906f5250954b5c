//! Tests of the validation of tenants' configuration uploads.

use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;

#[test]
fn conformance_posts() {
    let calls = super::recorded("recorded/ruler-config-api.json");
    let calls = calls.as_array().expect("a list").iter();
    let posts = calls.filter(|call| call["path"] == "/api/v1/alerts" && call["method"] == "POST");
    let (mut checks, mut failures) = (0, Vec::new());
    for call in posts {
        checks += 1;
        let read = TenantAlertmanagerConfig::parse(call["request"].as_str().expect("a text"), TimestampMs(0));
        let got = read.err().map_or_else(String::new, |error| format!("{error}\n"));
        if call["response"] != got {
            failures.push(format!("{}: got {got:?}, want {}", call["request"], call["response"]));
        }
    }
    super::finish(&failures, checks, 3);
}

#[test]
fn failing_template_is_rejected_at_upload() {
    let text = r#"
template_files: {x.tmpl: '{{ define "x" }}{{ .CommonLabels.alertname.wrong }}{{ end }}'}
alertmanager_config: |
  route: {receiver: a}
  receivers:
    - name: a
      slack_configs: [{api_url: 'http://slack.example.com', title: '{{ template "x" . }}'}]
"#;
    let error =
        TenantAlertmanagerConfig::parse(text, TimestampMs(0)).expect_err("the template fails").to_string();
    let place = "error validating Alertmanager config: receiver \"a\", slack_configs 1: cannot expand the template of title";
    assert!(error.starts_with(place), "{error}");
    let by_label = text.replace(
        "title: '{{ template \"x\" . }}'}]",
        "}]\n      webhook_configs: [{url: '{{ .CommonLabels.hook }}'}]",
    );
    TenantAlertmanagerConfig::parse(&by_label, TimestampMs(0)).expect("real alerts may have the label");
}
