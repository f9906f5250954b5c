//! Alertmanager and Saturn deliver one incident to the same servers, including misbehaving ones. Their
//! requests are compared for all receivers that the installed Alertmanager has.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Alertmanager, Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use serde_json::{Value, json};

use crate::alerting::configure;
use crate::alerting::mock_services::{Accepted, MockServices, SLOW};

/// That of the test's alert.
const FINGERPRINT: &str = "9556f853bb27ef8b";
const LIMIT: Duration = Duration::from_secs(60);
const BEHAVIOURS: [&str; 5] = ["normal", "slow", "stalled", "redirecting", "limited"];

/// Each receiver type, the minor version of Alertmanager from which it is compared, and its settings.
fn services(mocks: &MockServices, behaviour: &str) -> Vec<(&'static str, u32, Value)> {
    let url = |service: &str| format!("http://{}/{behaviour}/{service}/", mocks.http);
    let (name, token) = ("{{ .CommonLabels.alertname }}", json!({"authorization": {"credentials": "t"}}));
    let (fields, keys) = (
        json!([{"title": "t", "value": name}]),
        json!({"region": "eu-west-1", "access_key": "a", "secret_key": "s"}),
    );
    vec![
        (
            "webhook",
            25,
            json!({"url": url("webhook"), "http_config": {"basic_auth": {"username": "u", "password": "p"}}}),
        ),
        ("slack", 25, json!({"api_url": url("slack"), "channel": "#ops", "text": name, "fields": fields})),
        (
            "pagerduty",
            25,
            json!({"url": url("pagerduty"), "routing_key": "k", "details": {"firing": name, "resolved": name}}),
        ),
        ("opsgenie", 25, json!({"api_url": url("opsgenie"), "api_key": "k", "tags": "a,b"})),
        (
            "telegram",
            25,
            json!({"api_url": url("telegram").trim_end_matches('/'), "bot_token": "t", "chat_id": 1}),
        ),
        ("discord", 25, json!({"webhook_url": url("discord")})),
        (
            "victorops",
            25,
            json!({"api_url": url("victorops"), "api_key": "k", "routing_key": name, "custom_fields": {"a": name}}),
        ),
        (
            "pushover",
            25,
            json!({"token": behaviour, "user_key": "u", "sound": "bike", "http_config": mocks.through_proxy()}),
        ),
        (
            "sns",
            25,
            json!({"api_url": url("sns"), "topic_arn": "arn:aws:sns:eu-west-1:1:t", "sigv4": keys, "attributes": {"a": name}}),
        ),
        ("webex", 25, json!({"api_url": url("webex"), "room_id": "r", "http_config": token})),
        (
            "wechat",
            25,
            json!({"api_url": url("wechat"), "api_secret": "s", "corp_id": "c", "to_party": "2", "agent_id": "3"}),
        ),
        ("msteams", 33, json!({"webhook_url": url("msteams")})),
        ("msteamsv2", 33, json!({"webhook_url": url("msteamsv2")})),
        (
            "jira",
            33,
            json!({
                "api_url": url("jira"), "project": "OPS", "issue_type": "Bug", "labels": [name], "http_config": token,
                "resolve_transition": "Close", "reopen_transition": "Reopen", "reopen_duration": "1h",
                "wont_fix_resolution": "Declined", "summary": {"enable_update": false}, "fields": {"a": {"value": name}},
            }),
        ),
        (
            "rocketchat",
            33,
            json!({
                "api_url": url("rocketchat"), "token": "t", "token_id": "u", "channel": "#ops", "fields": fields,
                "actions": [{"text": name, "url": "http://example.com"}],
            }),
        ),
        (
            "mattermost",
            33,
            json!({
                "webhook_url": url("mattermost"), "channel": "ops", "fields": fields, "props": {"card": name},
                "priority": {"priority": "important", "requested_ack": true, "persistent_notifications": true},
            }),
        ),
        ("incidentio", 33, json!({"url": url("incidentio"), "alert_source_token": "t"})),
    ]
}

/// A configuration with one receiver for each behaviour and each type that a version has.
fn config(mocks: &MockServices, version: u32) -> String {
    let (mut routes, mut receivers) = (Vec::new(), Vec::new());
    for behaviour in BEHAVIOURS {
        for (kind, _, mut settings) in
            services(mocks, behaviour).into_iter().filter(|(_, since, _)| *since <= version)
        {
            settings["send_resolved"] = true.into();
            // The group interval is also the time limit of a delivery.
            let (name, seconds) =
                (format!("{behaviour}_{kind}"), if behaviour == "slow" { SLOW.as_secs() + 8 } else { 2 });
            routes.push(json!({"receiver": name, "continue": true, "group_interval": format!("{seconds}s")}));
            receivers.push(json!({"name": name, format!("{kind}_configs"): [settings]}));
        }
    }
    let route = json!({"receiver": "normal_webhook", "group_by": ["alertname"], "group_wait": "0s", "routes": routes});
    json!({"route": route, "receivers": receivers}).to_string()
}

/// Replaces the link to the page of the alert with Alertmanager's link to the alerts of the receiver.
fn with_alertmanager_link(text: &str, receiver: &str) -> String {
    let page = format!("{}/#/alerts/alert/{FINGERPRINT}?tenant=team&start=", Alertmanager::EXTERNAL_URL);
    let Some((before, start)) = text.split_once(&page) else { return text.to_owned() };
    let after = start.trim_start_matches(|c: char| c.is_ascii_digit());
    format!("{before}{}/#/alerts?receiver={receiver}{after}", Alertmanager::EXTERNAL_URL)
}

/// The non-empty values of requests by their JSON paths, without Saturn's acknowledgement links.
fn values(requests: &[Accepted]) -> BTreeMap<String, String> {
    let (mut values, mut open) = (BTreeMap::new(), Vec::new());
    for (index, request) in requests.iter().enumerate() {
        open.push((index.to_string(), request.content.clone()));
        for name in ["authorization", "x-auth-token", "x-user-id"] {
            // An AWS signature continues with the date.
            let text = request.headers.get(name).and_then(|value| value.to_str().ok()?.split('/').next());
            open.push((format!("{index}/{name}"), text.into()));
        }
    }
    while let Some((path, value)) = open.pop() {
        match value {
            Value::Object(fields) => {
                // Alertmanager sends the `@type` of a Teams message card as `type`.
                let child = |name: String| format!("{path}/{}", name.replace("@type", "type"));
                open.extend(fields.into_iter().map(|(name, value)| (child(name), value)))
            }
            Value::Array(items) => {
                open.extend(items.into_iter().enumerate().map(|(at, value)| (format!("{path}/{at}"), value)))
            }
            Value::Null => {}
            value => {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned)
                    .replace(&format!("{}_", requests[0].key[1]), "");
                let text = with_alertmanager_link(&text, &requests[0].key[2]);
                let lines: Vec<&str> = text.lines().filter(|line| !line.contains("/-/acknowledge")).collect();
                values.insert(path, lines.join("\n").trim().to_owned());
            }
        }
    }
    values.retain(|_, text| !text.is_empty());
    values
}

/// The numbers of requests after the start of an incident, and after its end.
fn request_counts(kind: &str) -> [usize; 2] {
    match kind {
        "jira" => [2, 6],
        "wechat" => [2, 3],
        _ => [1, 2],
    }
}

/// Alertmanager waits forever for two stalled services, and its newer SNS client rejects redirects. Saturn
/// must cope with all behaviours.
fn alertmanager_delivers(behaviour: &str, kind: &str, version: u32) -> bool {
    !matches!((behaviour, kind, version), ("stalled", "telegram" | "sns", _) | ("redirecting", "sns", 26..))
}

#[tokio::test]
async fn alertmanager_and_saturn_deliver_the_same_requests() -> Result<()> {
    let extra_args = vec![format!("--alerting.external-url={}", Alertmanager::EXTERNAL_URL)];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..Default::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let (mocks, version) = (MockServices::start().await?, Alertmanager::minor_version()?);
    let alertmanager = Alertmanager::start(cluster.dir(), &config(&mocks, version)).await?;
    let servers =
        [cluster.endpoint(0, "team"), Endpoint::plain(&format!("http://{}", alertmanager.address()))];
    configure(&servers[0], &config(&mocks, u32::MAX)).await?;
    let mut keys = Vec::new();
    for behaviour in BEHAVIOURS {
        for (kind, since, _) in services(&mocks, behaviour) {
            keys.push(["saturn", behaviour, kind]);
            keys.extend(
                (since <= version && alertmanager_delivers(behaviour, kind, version))
                    .then_some(["other", behaviour, kind]),
            );
        }
    }
    let now = now_ms() / 1000;
    for (stage, ends_at) in [now + 600, now].into_iter().enumerate() {
        let alerts = json!([{
            "labels": {"alertname": "DiskFull", "instance": "db-1", "severity": "critical"},
            "annotations": {"summary": "Less than <5%> & falling"},
            "startsAt": jiff::Timestamp::from_second(now - 60)?.to_string(),
            "endsAt": jiff::Timestamp::from_second(ends_at)?.to_string(),
            "generatorURL": "http://example.com/graph",
        }]);
        for server in &servers {
            server.post_json("/api/v2/alerts", &alerts).await?.check(200, "")?;
        }
        eventually("each server has processed each notification once", LIMIT, async || {
            let counts = keys.iter().map(|key| (key, mocks.accepted(*key).len()));
            let wrong: Vec<_> =
                counts.filter(|(key, count)| *count != request_counts(key[2])[stage]).collect();
            ensure!(wrong.is_empty(), "stage {stage}: {wrong:?}");
            Ok(Some(()))
        })
        .await?;
    }
    let mut differences = BTreeMap::new();
    for key in keys {
        // Saturn has the fields of the latest Alertmanager, so it may have more.
        let saturn = values(&mocks.accepted(["saturn", "normal", key[2]]));
        ensure!(saturn.values().any(|text| text.contains("DiskFull")), "{saturn:?}");
        let differing =
            values(&mocks.accepted(key)).into_iter().filter(|(path, text)| saturn.get(path) != Some(text));
        differences.extend(differing.map(|(path, text)| {
            (format!("{} {path}", key[2]), format!("{key:?} {text:?}, Saturn {:?}", saturn.get(&path)))
        }));
    }
    ensure!(differences.is_empty(), "{differences:#?}");
    cluster.finish().await
}
