//! Black-box tests of rules, alerts and notifications, including real third-party tools.

pub(crate) mod acknowledgement;
pub(crate) mod backfill;
pub(crate) mod config_api;
pub(crate) mod failover;
pub(crate) mod http_settings;
pub(crate) mod late_samples;
pub(crate) mod latency;
mod mock_services;
pub(crate) mod outage;
mod slos;
mod system;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::post;
use parking_lot::Mutex;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Endpoint, now_ms};
use serde_json::Value;

/// One alert of a received notification.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedAlert {
    /// Arrival time of the notification.
    pub(crate) at_ms: i64,
    /// The header `Idempotency-Key`.
    pub(crate) key: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) is_firing: bool,
    /// The acknowledgement link, or an empty string if there is none.
    pub(crate) acknowledge_url: String,
}

/// Webhook receiver that records all notifications.
#[derive(Clone)]
pub(crate) struct WebhookReceiver {
    pub(crate) url: String,
    received: Arc<Mutex<Vec<ReceivedAlert>>>,
}

impl WebhookReceiver {
    pub(crate) async fn start() -> Result<Self> {
        Self::start_at(std::net::Ipv4Addr::LOCALHOST).await
    }

    pub(crate) async fn start_at(address: std::net::Ipv4Addr) -> Result<Self> {
        let listener = tokio::net::TcpListener::bind((address, 0)).await?;
        let webhook =
            Self { url: format!("http://{}/hook", listener.local_addr()?), received: Arc::default() };
        let routes = Router::new().route("/hook", post(Self::handle)).with_state(webhook.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Ok(webhook)
    }

    async fn handle(State(webhook): State<Self>, headers: HeaderMap, body: String) {
        let body: Value = serde_json::from_str(&body).unwrap_or_default();
        let key = headers.get("Idempotency-Key").and_then(|key| key.to_str().ok()).unwrap_or_default();
        let received = body["alerts"].as_array().into_iter().flatten().map(|alert| ReceivedAlert {
            at_ms: now_ms(),
            key: key.to_owned(),
            labels: serde_json::from_value(alert["labels"].clone()).unwrap_or_default(),
            is_firing: alert["status"] == "firing",
            acknowledge_url: body["acknowledgeURL"].as_str().unwrap_or_default().to_owned(),
        });
        webhook.received.lock().extend(received);
    }

    /// An Alertmanager configuration that sends each alert here without delay.
    pub(crate) fn config(&self) -> String {
        format!(
            "{{route: {{receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s}}, \
             receivers: [{{name: hook, webhook_configs: [{{url: '{}'}}]}}]}}",
            self.url
        )
    }

    /// Returns whether each notification of an alert was firing, by the alert's label values. Notifications
    /// with the same idempotency key count once.
    pub(crate) fn transitions(&self) -> BTreeMap<String, Vec<bool>> {
        let (mut seen, mut transitions) = (BTreeSet::new(), BTreeMap::<String, Vec<bool>>::new());
        for received in self.received() {
            let alert = received.labels.into_values().collect::<Vec<_>>().join(" ");
            if received.key.is_empty() || seen.insert((received.key, alert.clone())) {
                transitions.entry(alert).or_default().push(received.is_firing);
            }
        }
        transitions
    }

    /// Returns all alerts received so far, in order of arrival.
    pub(crate) fn received(&self) -> Vec<ReceivedAlert> {
        self.received.lock().clone()
    }
}

/// Sets a tenant's Alertmanager configuration.
pub(crate) async fn configure(endpoint: &Endpoint, config: &str) -> Result<()> {
    let body = serde_json::json!({ "alertmanager_config": config }).to_string();
    let response = endpoint.send(endpoint.request("POST", "/am/api/v1/alerts")?.body(body)).await?;
    ensure!(response.status == 201, "status {}: {}", response.status, response.text);
    Ok(())
}

/// Stores a rule group for a tenant.
pub(crate) async fn set_rules(endpoint: &Endpoint, namespace: &str, group: &str) -> Result<()> {
    let path = format!("/config/v1/rules/{namespace}");
    let response = endpoint.send(endpoint.request("POST", &path)?.body(group.to_owned())).await?;
    ensure!(response.status == 202, "status {}: {}", response.status, response.text);
    Ok(())
}

/// Writes one value of `signal` for each of these ids.
pub(crate) async fn signal(
    endpoint: &Endpoint,
    ids: impl IntoIterator<Item = usize>,
    value: f64,
) -> Result<()> {
    let now = now_ms();
    let series = ids
        .into_iter()
        .map(|id| Series::new(&[("__name__", "signal"), ("id", &id.to_string())], &[(now, value)]));
    let response = endpoint.write(&series.collect::<Vec<_>>()).await?;
    ensure!(response.status == 204, "status {}: {}", response.status, response.text);
    Ok(())
}
