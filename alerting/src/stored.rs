//! What is stored of rules and alerts: JSON under keys that people can read.
//!
//! ```text
//! desk/TENANT/rules/NAMESPACE/GROUP          a group of rules as its tenant wrote it
//! desk/TENANT/alertmanager                   the tenant's Alertmanager configuration
//! desk/TENANT/dashboards/UID                 a dashboard
//! desk/TENANT/notifier/KEY                   a row of the tenant's notifier
//! past/TENANT/rules/NAMESPACE/GROUP/VERSION  what the group was before
//! past/TENANT/alertmanager/VERSION           what the configuration was before
//! past/TENANT/dashboards/UID/VERSION         what the dashboard was before
//! group/TENANT/NAMESPACE/GROUP/text          the group again, in the shard where it is evaluated
//! group/TENANT/NAMESPACE/GROUP/state/KEY     a row of its state
//! event/TENANT/TIME/NUMBER                   something that happened
//! ```

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use saturn_cluster::StoreEntry;
use saturn_model::{Fingerprint, ShardId, TenantId, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The characters that are escaped in a key segment.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%');
/// How long a deletion is remembered, so that a late message cannot undo it.
const DELETED_FOR_MS: i64 = 30 * 86_400_000;

/// The zstd level of large documents, which are rarely written.
const COMPRESSION_LEVEL: i32 = 9;
/// Larger than the largest request.
const DECOMPRESSED_BYTES_MAX: usize = 8 << 20;

/// The full name of a rule group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct GroupName {
    pub(super) tenant: TenantId,
    pub(super) namespace: String,
    pub(super) group: String,
}

/// One version of a document that users edit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Document {
    pub(super) version: u64,
    pub(super) at: TimestampMs,
    pub(super) by: String,
    /// `None` if this version is a deletion.
    pub(super) text: Option<String>,
}

/// A rule group with its YAML.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoredGroup {
    pub(super) name: GroupName,
    pub(super) document: Document,
}

/// A stored dashboard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Dashboard {
    pub(super) uid: String,
    pub(super) title: String,
    pub(super) tags: Vec<String>,
    /// The text is compressed.
    pub(super) document: Document,
}

/// An entry of the alert history, or an annotation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) at: TimestampMs,
    #[serde(rename = "what")]
    pub(super) kind: EventKind,
    /// The labels of the alert, or the common labels of a notification's alerts.
    pub(super) labels: BTreeMap<String, String>,
    /// The user who caused the event, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) by: String,
    /// A value, a receiver, a comment or a reason.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) detail: String,
}

/// The kind of a history event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum EventKind {
    /// The condition holds, but not yet for the rule's `for` duration.
    Pending,
    /// The condition ended before the alert fired.
    Cleared,
    /// The alert fires.
    Firing,
    /// The alert resolved.
    Resolved,
    /// A notification was delivered.
    Notified,
    /// A notification failed. It may be retried.
    NotificationFailed,
    /// A user created a silence.
    Silenced,
    /// A user expired a silence.
    SilenceEnded,
    /// A user acknowledged the alert.
    Acknowledged,
    /// An annotation that explains graphs, such as a deployment.
    #[serde(rename = "marked")]
    Annotation,
}

impl Document {
    /// Whether this is a deletion that no longer needs to be remembered.
    pub(super) fn is_expired_deletion(&self, now: TimestampMs) -> bool {
        self.text.is_none() && now.0 - self.at.0 > DELETED_FOR_MS
    }
}

impl GroupName {
    /// The shard in which the group is evaluated.
    pub(super) fn shard(&self, shards: u16) -> ShardId {
        // These strings are not valid series, so no series has this fingerprint.
        Fingerprint::of(&self.tenant, &format!("{}\0{}", self.namespace, self.group)).shard(shards)
    }

    /// The prefix of all keys of the group.
    pub(super) fn prefix(&self) -> String {
        key(["group", self.tenant.as_str(), &self.namespace, &self.group, ""])
    }
}

/// The shard that holds a tenant's store.
pub(super) fn tenant_shard(tenant: &TenantId, shards: u16) -> ShardId {
    Fingerprint::of(tenant, "").shard(shards)
}

/// Joins segments into a key.
pub(super) fn key<const N: usize>(parts: [&str; N]) -> String {
    parts.map(|part| utf8_percent_encode(part, ESCAPED).to_string()).join("/")
}

/// Splits a key into its segments.
pub(super) fn parts(key: &str) -> Vec<String> {
    key.split('/').map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned()).collect()
}

/// The key of a state entry relative to its group. `None` for the group's definition.
pub(super) fn state_key(key: &str) -> Option<&str> {
    // The segments are `group`, tenant, namespace, name, kind and the rest.
    let mut parts = key.splitn(6, '/').skip(4);
    (parts.next() == Some("state")).then(|| parts.next().unwrap_or_default())
}

/// An entry that stores a value as JSON.
pub(super) fn put(key: String, value: &impl Serialize) -> StoreEntry {
    let value = serde_json::to_vec(value).expect("plain data can be written");
    StoreEntry { key: key.into(), value: Some(value) }
}

/// An entry that removes a key.
pub(super) fn remove(key: impl Into<Vec<u8>>) -> StoreEntry {
    StoreEntry { key: key.into(), value: None }
}

/// Parses the value of an entry.
pub(super) fn read<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, String> {
    serde_json::from_slice(value).map_err(|error| format!("cannot read the stored row {key}: {error}"))
}

/// Compresses a large document, and encodes it as Base64.
pub(super) fn compress(text: &str) -> Result<String, String> {
    let compressed =
        zstd::bulk::compress(text.as_bytes(), COMPRESSION_LEVEL).map_err(|error| error.to_string())?;
    Ok(BASE64_STANDARD.encode(compressed))
}

/// Reverses [`compress`].
pub(super) fn decompress(compressed: &str) -> Result<String, String> {
    let compressed = BASE64_STANDARD.decode(compressed).map_err(|error| error.to_string())?;
    let text =
        zstd::bulk::decompress(&compressed, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
    String::from_utf8(text).map_err(|error| error.to_string())
}

/// The entry that stores an event.
pub(super) fn event_entry(tenant: &TenantId, event: &Event) -> StoreEntry {
    // The random suffix keeps events with the same timestamp apart.
    let number = getrandom::u32().unwrap_or_default();
    put(key(["event", tenant.as_str(), &format!("{:015}", event.at.0), &format!("{number:08x}")]), event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_documents_are_small_and_round_trip() {
        let text = r#"{"type":"timeseries","title":"é"},"#.repeat(1000);
        let compressed = compress(&text).expect("text");
        assert!(compressed.len() < text.len() / 50, "{}", compressed.len());
        assert_eq!(decompress(&compressed), Ok(text));
        assert!(decompress("no base64").is_err() && decompress("AAAA").is_err());
    }

    #[test]
    fn keys_keep_any_name_apart() {
        let name = |namespace: &str, group: &str| GroupName {
            tenant: TenantId::new("a.b").expect("valid"),
            namespace: namespace.into(),
            group: group.into(),
        };
        assert_eq!(name("a/b c", "x%2Fy").prefix(), "group/a.b/a%2Fb c/x%252Fy/");
        assert_ne!(name("a", "b/c").prefix(), name("a/b", "c").prefix());
        let prefix = name("state", "text").prefix();
        assert_eq!(state_key(&format!("{prefix}state/alert/0/ab")), Some("alert/0/ab"));
        assert_eq!(state_key(&format!("{prefix}text")), None);
        let key = key(["desk", "é/\n", "%"]);
        assert_eq!(parts(&key), ["desk", "é/\n", "%"]);
    }
}
