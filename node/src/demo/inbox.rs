//! The alerting rules of the demo, and the webhook receiver that shows their notifications.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use parking_lot::Mutex;
use saturn_proto::operator::{LOOPBACK_SECRET, authorization};
use serde_json::{Value, json};

use super::nodes::send;
use super::{Demo, TENANT, print_line};

/// Maximum number of messages that are kept.
const KEPT_MAX: usize = 100;

const RULES: &str = r#"
name: demo
interval: 5s
rules:
- record: operation:cart_operations:rate5m
  expr: sum by (operation) (rate(cart_operations_total[5m]))
- alert: NodeDown
  expr: up{job="saturn"} == 0
  labels: {severity: warning}
  annotations: {summary: '{{ $labels.instance }} in {{ $labels.zone }} is down'}
- alert: CheckoutsFail
  expr: >-
    sum(rate(http_requests_total{job="shop", service="checkout", code="500"}[1m]))
    / sum(rate(http_requests_total{job="shop", service="checkout"}[1m])) > 0.05
  for: 10s
  labels: {severity: critical, service: checkout}
  annotations: {summary: '{{ $value | humanizePercentage }} of checkouts are failing'}
"#;

/// It lacks only the URL of the inbox.
const CONFIGURATION: &str = "\
route:
  receiver: inbox
  group_by: [alertname]
  group_wait: 1s
  group_interval: 5s
receivers:
  - name: inbox
    webhook_configs:
";

const INGEST_SETTINGS: &str = "\
aggregation:
  - match: http_requests_total{job=\"shop\"}
    by: [service, code]
    outputs: [total]
    interval: 15s
";

/// The received messages, oldest first.
#[derive(Default)]
pub(super) struct Messages(Mutex<Vec<Value>>);

impl Messages {
    /// The messages, newest first.
    pub(super) fn newest(&self) -> Vec<Value> {
        self.0.lock().iter().rev().cloned().collect()
    }
}

/// Receives a webhook notification.
pub(super) async fn receive(State(demo): State<Arc<Demo>>, Json(notification): Json<Value>) {
    for alert in notification["alerts"].as_array().into_iter().flatten() {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (status, summary) = (text(&alert["status"]), text(&alert["annotations"]["summary"]));
        print_line(&format!(
            "[inbox] {} {}: {summary}",
            jiff::ZonedDateTime::now().strftime("%H:%M:%S"),
            status.to_uppercase()
        ));
        let mut messages = demo.messages.0.lock();
        messages.push(json!({
            "time": jiff::Timestamp::now().to_string(),
            "status": status,
            "alert": text(&alert["labels"]["alertname"]),
            "summary": summary,
        }));
        if messages.len() > KEPT_MAX {
            messages.remove(0);
        }
    }
}

/// Stores the rules and SLOs in the cluster, and configures the inbox as the receiver of their alerts.
pub(super) async fn connect(demo: &Demo, inbox: &str) -> anyhow::Result<()> {
    let config = format!("{CONFIGURATION}      - url: {inbox}\n");
    let config = json!({ "alertmanager_config": config }).to_string();
    send(demo, |http, url| http.post(format!("{url}/am/api/v1/alerts")).body(config.clone())).await?;
    let operator = authorization(LOOPBACK_SECRET);
    let form = [("text", INGEST_SETTINGS)];
    send(demo, |http, url| {
        http.post(format!("{url}/api/v1/admin/ingest/{TENANT}"))
            .header("authorization", &operator)
            .form(&form)
    })
    .await?;
    send(demo, |http, url| http.post(format!("{url}/api/v1/slos")).body(include_str!("slos.yml"))).await?;
    send(demo, |http, url| http.post(format!("{url}/config/v1/rules/demo")).body(RULES)).await
}
