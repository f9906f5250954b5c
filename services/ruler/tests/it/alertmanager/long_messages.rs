//! Tests that large and combined notifications keep to each service's limits, and name every alert.

use std::collections::BTreeSet;

use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use saturn_ruler::alertmanager::notifier::{DeliveryOutcome, NotifierSettings, PostedAlert};
use saturn_ruler::alertmanager::payloads::{NotificationPayload, ReceiverResponse, RenderContext, render};
use saturn_ruler::template::NotificationTemplates;
use serde_json::Value;

use super::notifier::posted;
use super::timeline::{Failover, Server, at};

/// The settings of each type, the JSON pointer to its text, and the size limit of that text.
const SERVICES: [(&str, &str, &str, usize); 17] = [
    ("discord", "webhook_url: URL", "/embeds/0/description", 4096),
    ("slack", "api_url: URL, text: LIST", "/attachments/0/text", 8000),
    ("telegram", "bot_token: t, chat_id: 1, message: LIST", "/text", 4096),
    ("msteams", "webhook_url: URL", "", 28_000),
    ("msteamsv2", "webhook_url: URL", "", 28_000),
    ("mattermost", "webhook_url: URL", "/attachments/0/text", 16_383),
    ("rocketchat", "token: t, token_id: u, text: LIST", "/attachments/0/text", 5000),
    ("webex", "room_id: r, http_config: {bearer_token: t}", "/markdown", 7439),
    ("wechat", "api_secret: s, corp_id: c", "/text/content", 2048),
    ("pushover", "token: t, user_key: u, html: true, message: LIST", "/message", 1024),
    ("sns", "phone_number: '+1', sigv4: {region: r}", "/Message", 1600),
    ("sns", "topic_arn: 'arn:aws:sns:r:1:t.fifo'", "/Message", 262_144),
    ("victorops", "api_key: k, routing_key: r", "/state_message", 20_480),
    ("opsgenie", "api_key: k", "/description", 15_000),
    ("jira", "api_url: 'http://a/rest/api/3', project: P, issue_type: T", "/fields/description", 32_767),
    ("pagerduty", "routing_key: k", "", 512_000),
    ("incidentio", "url: URL", "", 512_000),
];

fn config(kind: &str, settings: &str, group_by: &str) -> String {
    let list = "'<b>{{ range .Alerts }}<i>{{ .Labels.alertname }} {{ .Annotations.text }}</i> {{ end }}</b>'";
    let settings = settings.replace("URL", "'http://a'").replace("LIST", list);
    format!(
        "{{route: {{receiver: r, group_by: [{group_by}]}}, receivers: [{{name: r, {kind}_configs: [{{{settings}}}]}}]}}"
    )
}

/// Fires alerts with an annotation of this size, and returns the bodies of all messages.
fn bodies(config: &str, alerts: usize, bytes: usize) -> Vec<Value> {
    let mut server =
        Server::new(config, NotifierSettings { burst: 1, ..NotifierSettings::default() }, Failover::Never);
    let alert = |number| PostedAlert {
        annotations: [("text".to_owned(), "word ".repeat(bytes / 5))].into(),
        ..posted(&format!("N{number}N"), None)
    };
    server.commit(server.notifier.receive(at(0.0), (0..alerts).map(alert)));
    let (integration, templates) = (
        server.notifier.config().receivers[0].integrations[0].clone(),
        NotificationTemplates::new([]).expect("valid"),
    );
    let mut bodies = Vec::new();
    server.run(at(200.0), |now, delivery| {
        let context =
            RenderContext { templates: &templates, external_url: "", acknowledge_url: "", page_url: "", now };
        let requests = match render(&integration, delivery, context).expect(config) {
            NotificationPayload::Http(messages)
            | NotificationPayload::WeChat { messages, .. }
            | NotificationPayload::Sns { messages, .. } => messages,
            NotificationPayload::Jira(issue) => issue.create.into_iter().collect(),
            NotificationPayload::Mail(mail) => {
                bodies.push(mail.html.into());
                Vec::new()
            }
        };
        let parse = |text: &str| {
            serde_json::from_str(text)
                .unwrap_or_else(|_| form_urlencoded::parse(text.as_bytes()).into_owned().collect())
        };
        bodies.extend(requests.iter().map(|request| parse(request.body.reveal())));
        DeliveryOutcome::Delivered { receipt: None }
    });
    bodies
}

fn named_alerts(bodies: &[Value]) -> usize {
    let text: String = bodies.iter().map(Value::to_string).collect();
    text.split('N').filter_map(|part| part.parse::<usize>().ok()).collect::<BTreeSet<_>>().len()
}

#[test]
fn messages_fit_and_name_every_alert() {
    for (kind, settings, pointer, limit) in SERVICES {
        // The first group is split, the second exceeds the output limit of templates, and the last are combined.
        for (group_by, alerts, bytes) in [("", 40, 200), ("", 110, 10_000), ("alertname", 30, 200)] {
            let bodies = bodies(&config(kind, settings, group_by), alerts, bytes);
            assert_eq!(named_alerts(&bodies), alerts, "{kind}");
            for text in bodies.iter().map(|body| body.pointer(pointer).expect(kind)) {
                let text = text.as_str().map_or_else(|| text.to_string(), str::to_owned);
                assert!(text.len() <= limit, "{kind}: {}", text.len());
                let is_balanced = |tag| {
                    text.matches(&format!("<{tag}>")).count() == text.matches(&format!("</{tag}>")).count()
                };
                assert!(
                    !["telegram", "pushover"].contains(&kind) || (is_balanced("b") && is_balanced("i")),
                    "{text}"
                );
            }
        }
    }
}

#[test]
fn long_titles_fit_into_teams_messages() {
    let long = "'{{ range .Alerts }}{{ .Annotations.text }}{{ end }}'";
    for (kind, settings) in
        [("msteams", format!("title: {long}, summary: {long}")), ("msteamsv2", format!("title: {long}"))]
    {
        let bodies = bodies(&config(kind, &format!("webhook_url: URL, {settings}"), ""), 4, 10_000);
        assert_eq!(named_alerts(&bodies), 4, "{kind}");
        assert!(bodies.iter().all(|body| body.to_string().len() <= 28_000), "{kind}");
    }
}

#[test]
fn combined_groups_are_named_whatever_the_template_shows() {
    for (kind, settings, messages) in [
        ("slack", "api_url: URL", 2),
        ("email", "smarthost: 'a:25', from: a@b.c, to: a@b.c, html: '{{ .CommonLabels.alertname }}'", 2),
        ("slack", "api_url: URL, channel: '{{ .CommonLabels.alertname }}'", 30),
    ] {
        let bodies = bodies(&config(kind, settings, "alertname"), 30, 0);
        assert_eq!((bodies.len(), named_alerts(&bodies)), (messages, 30), "{settings}");
    }
}

#[test]
fn responses_are_retried_by_each_services_rules() {
    for (kind, status, body, expected) in [
        ("discord", 429, r#"{"retry_after": 0.25}"#, Some(Some(250))),
        ("pushover", 429, "", None),
        ("pushover", 500, "", Some(Some(5000))),
        ("sns", 400, "<Code>Throttling</Code>", Some(None)),
        ("sns", 400, "<Code>InvalidParameter</Code>", None),
        ("wechat", 200, r#"{"errcode": 42001}"#, Some(None)),
        ("wechat", 200, r#"{"errcode": 40003}"#, None),
        ("rocketchat", 200, r#"{"success": false}"#, None),
        ("rocketchat", 200, r#"{"success": false, "error": "[error-too-many-requests]"}"#, Some(None)),
        ("msteams", 200, "Microsoft Teams endpoint returned HTTP error 429 with ContextId a", Some(None)),
        ("msteams", 200, "Microsoft Teams endpoint returned HTTP error 413", None),
        ("msteams", 200, "Webhook message delivery failed with error: timeout", Some(None)),
        ("msteamsv2", 200, "Microsoft Teams endpoint returned HTTP error 503", Some(None)),
        ("slack", 200, r#"{"ok": false, "error": "ratelimited"}"#, Some(None)),
        ("slack", 200, r#"{"ok": false, "error": "channel_not_found"}"#, None),
        ("telegram", 200, r#"{"error_code": 429, "parameters": {"retry_after": 2}}"#, Some(Some(2000))),
        ("pushover", 200, r#"{"status": 0}"#, None),
        ("victorops", 200, r#"{"result": "failure"}"#, None),
    ] {
        let (_, settings, ..) = SERVICES.into_iter().find(|service| service.0 == kind).expect("known");
        let config = AlertmanagerConfig::parse(&config(kind, settings, "")).expect("valid");
        let response = ReceiverResponse { status, body: body.to_owned(), retry_after: None };
        let error =
            response.check(&config.receivers[0].integrations[0].channel, TimestampMs(0)).expect_err(kind);
        assert_eq!(error.is_retryable.then_some(error.after_ms), expected, "{kind} {body}");
    }
}
