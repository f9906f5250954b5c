//! The data that is passed to notification templates, and its JSON form for webhooks.

use std::collections::BTreeMap;

use saturn_model::TimestampMs;
use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

/// Labels or annotations by name.
pub type LabelPairs = BTreeMap<String, String>;

/// Whether an alert, or any alert of a group, is still firing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertStatus {
    /// The alert is firing.
    Firing,
    /// The alert is resolved.
    Resolved,
}

impl AlertStatus {
    /// The status string that templates and receivers see.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Firing => "firing",
            Self::Resolved => "resolved",
        }
    }
}

/// One alert of a notification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateAlert {
    /// The labels that identify the alert.
    pub labels: LabelPairs,
    /// The alert's annotations.
    pub annotations: LabelPairs,
    /// The time at which the alert started firing.
    pub starts_at: TimestampMs,
    /// The time at which the alert was resolved. `None` while it is firing, even if its client set an end
    /// time.
    pub resolved_at: Option<TimestampMs>,
    /// A link to the alert's expression.
    pub generator_url: String,
}

impl TemplateAlert {
    /// Whether the alert is firing or resolved.
    pub fn status(&self) -> AlertStatus {
        if self.resolved_at.is_some() { AlertStatus::Resolved } else { AlertStatus::Firing }
    }

    /// The id that receivers see: the [`fingerprint`] of the labels as 16 hexadecimal digits.
    pub fn fingerprint(&self) -> String {
        format!("{:016x}", fingerprint(&self.labels))
    }
}

/// The data that a notification template is expanded with. Derived values, such as the status and the common
/// labels, are computed from the alerts.
///
/// It serializes as the fields of a webhook body from `receiver` to `externalURL`, in that order, followed by
/// `acknowledgeURL` and `pageURL` if those are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateData {
    /// The receiver's name as configured. Templates and JSON get it with regex metacharacters escaped, as
    /// Alertmanager's own links expect.
    pub receiver: String,
    /// The group's alerts.
    pub alerts: Vec<TemplateAlert>,
    /// The reason for the notification, such as `first notification`.
    pub notification_reason: String,
    /// The labels that the group's alerts are grouped by.
    pub group_labels: LabelPairs,
    /// The route's labels. Their values are templates, which `routeLabels` expands.
    pub route_labels: LabelPairs,
    /// The server's external URL, without a trailing slash.
    pub external_url: String,
    /// The acknowledgement link; empty if there is none.
    pub acknowledge_url: String,
    /// The link to the alerts in the web UI; empty if there is none.
    pub page_url: String,
}

impl TemplateData {
    /// Firing if any alert fires.
    pub fn status(&self) -> AlertStatus {
        let firing = self.alerts.iter().any(|alert| alert.status() == AlertStatus::Firing);
        if firing { AlertStatus::Firing } else { AlertStatus::Resolved }
    }

    /// The labels that all alerts share.
    pub fn common_labels(&self) -> LabelPairs {
        common(self.alerts.iter().map(|alert| &alert.labels))
    }

    /// The annotations that all alerts share.
    pub fn common_annotations(&self) -> LabelPairs {
        common(self.alerts.iter().map(|alert| &alert.annotations))
    }

    /// The receiver's name, with regex metacharacters escaped as in Go.
    pub fn quoted_receiver(&self) -> String {
        let mut quoted = String::with_capacity(self.receiver.len());
        for c in self.receiver.chars() {
            if r"\.+*?()|[]{}^$".contains(c) {
                quoted.push('\\');
            }
            quoted.push(c);
        }
        quoted
    }
}

/// The pairs that are in all sets.
fn common<'a>(mut sets: impl Iterator<Item = &'a LabelPairs>) -> LabelPairs {
    let mut shared = sets.next().cloned().unwrap_or_default();
    for set in sets {
        shared.retain(|name, value| set.get(name) == Some(value));
    }
    shared
}

/// Prometheus's fingerprint of a label set: FNV-1a over the sorted names and values.
pub fn fingerprint(labels: &LabelPairs) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    for (name, value) in labels {
        for text in [name, value] {
            text.bytes().for_each(&mut add);
            add(0xff);
        }
    }
    hash
}

/// Formats a timestamp as in Go's JSON. `None` becomes Go's zero time.
fn json_time(time: Option<TimestampMs>) -> String {
    let time = time.and_then(|time| jiff::Timestamp::from_millisecond(time.0).ok());
    time.map_or_else(|| "0001-01-01T00:00:00Z".into(), |time| time.to_string())
}

impl Serialize for TemplateAlert {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Alert", 7)?;
        fields.serialize_field("status", &self.status())?;
        fields.serialize_field("labels", &self.labels)?;
        fields.serialize_field("annotations", &self.annotations)?;
        fields.serialize_field("startsAt", &json_time(Some(self.starts_at)))?;
        fields.serialize_field("endsAt", &json_time(self.resolved_at))?;
        fields.serialize_field("generatorURL", &self.generator_url)?;
        fields.serialize_field("fingerprint", &self.fingerprint())?;
        fields.end()
    }
}

impl Serialize for TemplateData {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Data", 9)?;
        fields.serialize_field("receiver", &self.quoted_receiver())?;
        fields.serialize_field("status", &self.status())?;
        fields.serialize_field("alerts", &self.alerts)?;
        fields.serialize_field("notification_reason", &self.notification_reason)?;
        fields.serialize_field("groupLabels", &self.group_labels)?;
        fields.serialize_field("commonLabels", &self.common_labels())?;
        fields.serialize_field("commonAnnotations", &self.common_annotations())?;
        fields.serialize_field("routeLabels", &self.route_labels)?;
        fields.serialize_field("externalURL", &self.external_url)?;
        if !self.acknowledge_url.is_empty() {
            fields.serialize_field("acknowledgeURL", &self.acknowledge_url)?;
        }
        if !self.page_url.is_empty() {
            fields.serialize_field("pageURL", &self.page_url)?;
        }
        fields.end()
    }
}

/// Serializes JSON as Go does: without spaces, and with `<`, `>`, `&` and JavaScript's line separators
/// escaped.
pub fn to_go_json(value: &impl Serialize) -> Result<String, serde_json::Error> {
    let json = serde_json::to_string(value)?;
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        // These characters occur in JSON only within strings.
        match c {
            '<' => escaped.push_str("\\u003c"),
            '>' => escaped.push_str("\\u003e"),
            '&' => escaped.push_str("\\u0026"),
            '\u{2028}' => escaped.push_str("\\u2028"),
            '\u{2029}' => escaped.push_str("\\u2029"),
            _ => escaped.push(c),
        }
    }
    Ok(escaped)
}
