//! Sets up rules and notifications for a tenant, and receives the notifications.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::post;
use parking_lot::Mutex;
use serde_json::Value;

use crate::remote_write::Series;
use crate::{Endpoint, now_ms};

/// Samples of this age count as a backfill. More recent ones are late, and make the tenant's rules wait.
pub const BACKFILL_AGE_MS: i64 = 11 * 60_000;

/// One alert of a received notification.
#[derive(Clone, Debug)]
pub struct ReceivedAlert {
    /// Arrival time of the notification.
    pub at_ms: i64,
    /// The header `Idempotency-Key`.
    pub key: String,
    /// The labels of the alert.
    pub labels: BTreeMap<String, String>,
    /// False if the alert is resolved.
    pub is_firing: bool,
    /// The acknowledgement link, or an empty string if there is none.
    pub acknowledge_url: String,
    /// The notification's link to the web UI.
    pub page_url: String,
}

/// Webhook receiver that records all notifications.
#[derive(Clone, Debug)]
pub struct WebhookReceiver {
    /// The URL for a `webhook_configs` entry.
    pub url: String,
    received: Arc<Mutex<Vec<ReceivedAlert>>>,
}

impl WebhookReceiver {
    /// Listens on a free port of 127.0.0.1.
    pub async fn start() -> Result<Self> {
        Self::start_at(std::net::Ipv4Addr::LOCALHOST).await
    }

    /// Listens on a free port of another local address.
    pub async fn start_at(address: std::net::Ipv4Addr) -> Result<Self> {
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
            page_url: body["pageURL"].as_str().unwrap_or_default().to_owned(),
        });
        webhook.received.lock().extend(received);
    }

    /// An Alertmanager configuration that sends each alert here without delay.
    pub fn config(&self) -> String {
        format!(
            "{{route: {{receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s}}, \
             receivers: [{{name: hook, webhook_configs: [{{url: '{}'}}]}}]}}",
            self.url
        )
    }

    /// Returns whether each notification of an alert was firing, by the alert's label values. Notifications
    /// with the same idempotency key count once.
    pub fn transitions(&self) -> BTreeMap<String, Vec<bool>> {
        let mut seen = BTreeSet::new();
        let mut transitions = BTreeMap::<String, Vec<bool>>::new();
        for received in self.received() {
            let alert = received.labels.into_values().collect::<Vec<_>>().join(" ");
            if received.key.is_empty() || seen.insert((received.key, alert.clone())) {
                transitions.entry(alert).or_default().push(received.is_firing);
            }
        }
        transitions
    }

    /// Returns when the first alert with this label arrived.
    pub(crate) fn first_arrival_ms(&self, name: &str, value: &str) -> Option<i64> {
        let received = self.received.lock();
        received
            .iter()
            .find(|alert| alert.labels.get(name).is_some_and(|own| own == value))
            .map(|alert| alert.at_ms)
    }

    /// Returns all alerts received so far, in order of arrival.
    pub fn received(&self) -> Vec<ReceivedAlert> {
        self.received.lock().clone()
    }
}

/// Sets a tenant's Alertmanager configuration.
pub async fn configure(endpoint: &Endpoint, config: &str) -> Result<()> {
    let body = serde_json::json!({ "alertmanager_config": config }).to_string();
    let response = endpoint.send(endpoint.request("POST", "/am/api/v1/alerts")?.body(body)).await?;
    ensure!(response.status == 201, "status {}: {}", response.status, response.text);
    Ok(())
}

/// Stores a rule group for a tenant.
pub async fn set_rules(endpoint: &Endpoint, namespace: &str, group: &str) -> Result<()> {
    let path = format!("/config/v1/rules/{namespace}");
    let response = endpoint.send(endpoint.request("POST", &path)?.body(group.to_owned())).await?;
    ensure!(response.status == 202, "status {}: {}", response.status, response.text);
    Ok(())
}

/// Writes one value of `signal` for each of these ids.
pub async fn signal(endpoint: &Endpoint, ids: impl IntoIterator<Item = usize>, value: f64) -> Result<()> {
    let now = now_ms();
    let series = ids
        .into_iter()
        .map(|id| Series::new(&[("__name__", "signal"), ("id", &id.to_string())], &[(now, value)]));
    let response = endpoint.write(&series.collect::<Vec<_>>()).await?;
    ensure!(response.status == 204, "status {}: {}", response.status, response.text);
    Ok(())
}
