//! Handlers for Alertmanager's API v2, as used by `amtool`, Grafana and Prometheus.
//!
//! The server passes in the decoded request and sends the resulting [`ApiResponse`], after committing any
//! changes. `query` has the read handlers, and `write` has the handlers that post alerts and change silences.

use jiff::Timestamp;
use saturn_model::{TimestampMs, shorten_message, work};
use serde::Serialize;
use serde_json::{Value, json};

use self::types::{
    AlertStatus, AlertmanagerCluster, AlertmanagerError, AlertmanagerStatus, GettableAlert, GettableReceiver,
    GettableSilence, OriginalConfig, ReceiverName, SilenceMatcher, SilenceStatus, VersionInfo,
};
use super::matchers::LabelSet;
use super::notifier::{Inhibitor, Notifier};
use super::silences::{Silence, SilenceState};
use super::state::{StateChange, StoredAlert};

mod query;
pub mod types;
mod write;

pub use query::{charge_filters, get_alerts, get_groups, get_silence, get_silences};
pub use write::{delete_silence, post_alerts, post_known_alerts, post_silence};

/// An API response. It must not be cached: send `Cache-Control: no-store`.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body as JSON, if there is one.
    pub body: Option<Value>,
}

/// The response to a write request, with the changes to commit before it is sent.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteResponse {
    /// The response to send.
    pub response: ApiResponse,
    /// The state changes to commit.
    pub changes: Vec<StateChange>,
}

impl ApiResponse {
    fn new(status: u16, body: &impl Serialize) -> Self {
        Self { status, body: Some(json!(body)) }
    }

    fn ok(body: &impl Serialize) -> Self {
        Self::new(200, body)
    }

    /// Status 400, for a request with invalid values.
    fn bad_request(text: impl Into<String>) -> Self {
        Self::new(400, &AlertmanagerError::Text(shorten_message(text.into())))
    }

    /// Status 422, for a request that does not match the API schema.
    fn malformed(code: u16, text: impl Into<String>) -> Self {
        Self::new(422, &AlertmanagerError::WithCode { code, message: shorten_message(text.into()) })
    }

    fn empty(status: u16) -> Self {
        Self { status, body: None }
    }
}

impl From<ApiResponse> for WriteResponse {
    fn from(response: ApiResponse) -> Self {
        Self { response, changes: Vec::new() }
    }
}

/// Server details for the status endpoint.
#[derive(Clone, Debug, Default)]
pub struct ServerInfo {
    /// The server version.
    pub version: String,
    /// The commit that the server was built from.
    pub revision: String,
    /// The server's start time.
    pub started_at: TimestampMs,
}

/// `GET /api/v2/status`. Secrets in the configuration are redacted.
pub fn get_status(notifier: &Notifier, server: &ServerInfo) -> ApiResponse {
    ApiResponse::ok(&AlertmanagerStatus {
        cluster: AlertmanagerCluster { status: "ready", peers: Vec::new() },
        config: OriginalConfig { original: notifier.config().to_yaml().to_owned() },
        uptime: format_time(server.started_at),
        version_info: VersionInfo {
            version: server.version.clone(),
            revision: server.revision.clone(),
            ..VersionInfo::default()
        },
    })
}

/// `GET /api/v2/receivers`.
pub fn get_receivers(notifier: &Notifier) -> ApiResponse {
    let receivers = notifier.config().receivers.iter().map(|receiver| GettableReceiver {
        name: receiver.name.clone(),
        labels: ReceiverName { name: receiver.name.clone() },
    });
    ApiResponse::ok(&Vec::from_iter(receivers))
}

fn format_time(time: TimestampMs) -> String {
    let time = Timestamp::from_millisecond(time.0).unwrap_or_default();
    time.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
}

fn fingerprint(labels: &LabelSet) -> String {
    format!("{:016x}", crate::template::fingerprint(labels))
}

fn gettable_silence(silence: &Silence, state: SilenceState) -> GettableSilence {
    let matchers = silence.matchers.iter().map(|matcher| {
        let op = matcher.op().to_string();
        SilenceMatcher {
            name: matcher.name().to_owned(),
            value: matcher.value().to_owned(),
            is_regex: op.ends_with('~'),
            is_equal: op.starts_with('='),
        }
    });
    GettableSilence {
        id: silence.id.clone(),
        matchers: matchers.collect(),
        starts_at: format_time(silence.starts_at),
        ends_at: format_time(silence.ends_at),
        updated_at: format_time(silence.updated_at),
        created_by: silence.created_by.clone(),
        comment: silence.comment.clone(),
        status: SilenceStatus { state },
    }
}

/// The silences, inhibiting alerts and time intervals that suppress notifications for an alert.
#[derive(Clone, Debug, Default)]
struct Suppression {
    silenced_by: Vec<String>,
    inhibited_by: Vec<String>,
    muted_by: Vec<String>,
}

impl Suppression {
    fn find(
        notifier: &Notifier,
        inhibitor: &mut Inhibitor<'_>,
        alert: &StoredAlert,
        now: TimestampMs,
    ) -> Self {
        let silences = notifier.state().silences().filter(|silence| silence.mutes(&alert.labels, now));
        let routes = notifier.routes().matching(&alert.labels);
        let mut muted_by: Vec<String> =
            routes.into_iter().flat_map(|route| notifier.muted_by(route, now)).collect();
        muted_by.sort();
        muted_by.dedup();
        Self {
            silenced_by: silences.map(|silence| silence.id.clone()).collect(),
            inhibited_by: inhibitor
                .inhibited_by(&alert.labels)
                .iter()
                .map(|id| format!("{id:016x}"))
                .collect(),
            muted_by,
        }
    }

    fn is_suppressed(&self) -> bool {
        !(self.silenced_by.is_empty() && self.inhibited_by.is_empty() && self.muted_by.is_empty())
    }
}

fn gettable_alert(alert: &StoredAlert, suppression: &Suppression, receivers: &[&str]) -> GettableAlert {
    let Suppression { silenced_by, inhibited_by, muted_by } = suppression;
    let names = receivers
        .iter()
        .copied()
        .chain([silenced_by, inhibited_by, muted_by].into_iter().flatten().map(String::as_str));
    let names: usize = names.map(|name| name.len() + 64).sum();
    // Each JSON object takes about a kilobyte. The texts are copied into a tree, which is encoded as well.
    let _ = work::charge_bytes((4 + receivers.len()) * 1024 + 2 * (alert.bytes() + names));

    GettableAlert {
        fingerprint: fingerprint(&alert.labels),
        labels: alert.labels.clone(),
        annotations: alert.annotations.clone(),
        starts_at: format_time(alert.starts_at),
        ends_at: format_time(alert.ends_at),
        updated_at: format_time(alert.updated_at),
        generator_url: Some(alert.generator_url.clone()).filter(|url| !url.is_empty()),
        receivers: receivers.iter().map(|name| ReceiverName { name: (*name).to_owned() }).collect(),
        status: AlertStatus {
            state: if suppression.is_suppressed() { "suppressed" } else { "active" }.to_owned(),
            silenced_by: silenced_by.clone(),
            inhibited_by: inhibited_by.clone(),
            muted_by: muted_by.clone(),
        },
    }
}
