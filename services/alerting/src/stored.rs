//! The stored form of rules and alerts: JSON values in the shard stores.
//!
//! ```text
//! desk/TENANT/rules/NAMESPACE/GROUP          a rule group as its tenant wrote it
//! desk/TENANT/alertmanager                   the tenant's Alertmanager configuration
//! desk/TENANT/notifier/KEY                   a record of the tenant's notifier
//! past/TENANT/rules/NAMESPACE/GROUP/VERSION  an earlier version of the group
//! past/TENANT/alertmanager/VERSION           an earlier version of the configuration
//! group/TENANT/NAMESPACE/GROUP/text          a copy of the group, in the shard where it is evaluated
//! group/TENANT/NAMESPACE/GROUP/state/KEY     an entry of its evaluation state
//! group/.../state/removed/VERSION/KEY        the text and state of the rules that a version removed
//! event/TENANT/TIME/NUMBER                   a history event or annotation
//! ```

use std::collections::{BTreeMap, BTreeSet};

use saturn_cluster::StoreEntry;
use saturn_cluster::documents::Document;
use saturn_cluster::families::Backup::{Deferred, NotForDrills, OnChange};
use saturn_cluster::families::Standby::{Exported, Local};
use saturn_cluster::families::{EntryKind, KeyFamily, Quota, family};
use saturn_cluster::store::{key, parts, put};
use saturn_model::{Fingerprint, ShardId, TenantId, TimestampMs};
use saturn_ruler::alertmanager::state::AlertId;
use saturn_ruler::rules::GroupStateEntry;
use saturn_ruler::slo::{SLO_NAMESPACE, Slo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Retention of history events.
const EVENTS_KEPT_MS: i64 = 90 * 86_400_000;
/// Maximum number of history events in a shard, divided evenly among its tenants.
const EVENTS_KEPT_MAX: usize = 50_000;

pub(crate) const ENTRIES: [KeyFamily; 9] = [
    family("desk/TENANT/rules/*/*", Quota::Of(EntryKind::Rules), OnChange, Exported),
    family("desk/TENANT/alertmanager", Quota::Of(EntryKind::Rules), NotForDrills, Exported),
    family(r#"desk/TENANT/notifier/{"silence"*"#, Quota::Of(EntryKind::Silences), OnChange, Exported),
    family(r#"desk/TENANT/notifier/{"delivery"*"#, Quota::BoundedBy("work_memory_max"), OnChange, Exported),
    family("desk/TENANT/notifier/*", Quota::Of(EntryKind::Alerts), OnChange, Exported),
    family("group/TENANT/*/*/text", Quota::BoundedBy("rules_bytes_max"), OnChange, Local),
    family("group/TENANT/*/*/state/series/**", Quota::Of(EntryKind::RecordedSeries), Deferred, Local),
    family("group/TENANT/*/*/state/**", Quota::BoundedBy("rule_memory_max"), Deferred, Local),
    family("event/TENANT/*/*", Quota::ByValue(event_quota), Deferred, Local),
];

/// The prefix of the removed rules among a group's state entries.
pub(crate) const REMOVED_PREFIX: &str = "removed/";
/// How long a deletion is remembered, so that a late message cannot undo it.
const DELETED_FOR_MS: i64 = 30 * 86_400_000;

/// The full name of a rule group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct GroupName {
    pub(crate) tenant: TenantId,
    pub(crate) namespace: String,
    pub(crate) group: String,
}

/// A rule group with its YAML.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredGroup {
    pub(crate) name: GroupName,
    pub(crate) document: Document,
}

/// An entry of the alert history, or an annotation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) at: TimestampMs,
    #[serde(rename = "what")]
    pub(crate) kind: EventKind,
    /// The labels of the alert, or the common labels of a notification's alerts.
    pub(crate) labels: BTreeMap<String, String>,
    /// The user who caused the event, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) by: String,
    /// A value, a receiver, a comment or a reason.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) detail: String,
    /// The alerts of a notification or an acknowledgement. Empty if there were too many, or if an earlier release has stored it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) alerts: Vec<AlertId>,
    /// The matchers of a silence, unless all are equalities. `labels` has them without their operators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) matchers: Vec<String>,
}

/// The kind of a history event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventKind {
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
    /// A user ended the acknowledgement. Stored from metadata version 13 on.
    Unacknowledged,
    /// An annotation that explains graphs, such as a deployment.
    #[serde(rename = "marked")]
    Annotation,
}

impl EventKind {
    /// Whether it is a change of an alert's state in its rule.
    pub(crate) fn is_of_rule(self) -> bool {
        matches!(self, Self::Pending | Self::Cleared | Self::Firing | Self::Resolved)
    }
}

/// The path of the Alertmanager configuration among a tenant's documents.
pub(crate) const CONFIGURATION_PATH: &str = "alertmanager";

impl StoredGroup {
    /// The SLO from which the group was generated, if any.
    pub(crate) fn slo(&self) -> Option<Slo> {
        Slo::of_stored_group(self.document.text.as_deref().filter(|_| self.name.namespace == SLO_NAMESPACE)?)
    }

    /// Whether this is a deletion that no longer needs to be remembered.
    pub(crate) fn is_expired_deletion(&self, now: TimestampMs) -> bool {
        self.document.text.is_none() && now.0 - self.document.at.0 > DELETED_FOR_MS
    }
}

impl GroupName {
    /// The shard in which the group is evaluated.
    pub(crate) fn shard(&self, shards: u16) -> ShardId {
        self.fingerprint().shard(shards)
    }

    /// A short id, under which the group is a source of alerts.
    pub(crate) fn id(&self) -> String {
        format!("{:016x}", self.fingerprint().0 as u64)
    }

    fn fingerprint(&self) -> Fingerprint {
        // These strings are not valid series, so no series has this fingerprint.
        Fingerprint::of(&self.tenant, &format!("{}\0{}", self.namespace, self.group))
    }

    /// The full key of an entry of the group's state.
    pub(crate) fn state_key(&self, key: &str) -> String {
        format!("{}state/{key}", self.prefix())
    }

    /// Converts changes of the group's state to entries of the store.
    pub(crate) fn state_entries(&self, entries: Vec<GroupStateEntry>) -> Vec<StoreEntry> {
        let prefix = self.state_key("");
        let entries = entries.into_iter();
        entries
            .map(|(key, text)| StoreEntry {
                key: format!("{prefix}{key}").into(),
                value: text.map(Into::into),
            })
            .collect()
    }

    /// The prefix of all keys of the group.
    pub(crate) fn prefix(&self) -> String {
        key(["group", self.tenant.as_str(), &self.namespace, &self.group, ""])
    }
}

/// The key of a state entry relative to its group. `None` for the group's definition.
pub(crate) fn state_key(key: &str) -> Option<&str> {
    // The segments are `group`, tenant, namespace, name, kind and the rest.
    let mut parts = key.splitn(6, '/').skip(4);
    (parts.next() == Some("state")).then(|| parts.next().unwrap_or_default())
}

/// The entry that stores an event.
pub(crate) fn event_entry(tenant: &TenantId, event: &Event) -> StoreEntry {
    // The random suffix keeps events with the same timestamp apart.
    let number = getrandom::u32().unwrap_or_default();
    put(key(["event", tenant.as_str(), &format!("{:015}", event.at.0), &format!("{number:08x}")]), event)
}

/// The keys of a shard's events that are too old or too many. Annotations are never too many: they have their own
/// quota, and a flapping alert must not displace them.
pub(crate) fn expired_events(
    events: Vec<(String, Vec<u8>)>,
    now: TimestampMs,
) -> impl Iterator<Item = String> {
    let tenants: BTreeSet<_> = events.iter().filter_map(|(key, _)| parts(key).into_iter().nth(1)).collect();
    let kept_max = EVENTS_KEPT_MAX / tenants.len().max(1);

    let mut counts = BTreeMap::<String, usize>::new();
    events.into_iter().rev().filter_map(move |(key, value)| {
        let [_, tenant, time, _] = &parts(&key)[..] else { return None };
        let count = counts.entry(tenant.clone()).or_default();
        *count += 1;

        let is_old = time.parse::<i64>().is_ok_and(|time| time < now.0 - EVENTS_KEPT_MS);
        let is_excess = *count > kept_max && event_quota(&value) == EntryKind::History;
        (is_old || is_excess).then_some(key)
    })
}

fn event_quota(value: &[u8]) -> EntryKind {
    match serde_json::from_slice(value) {
        Ok(Event { kind: EventKind::Annotation, .. }) => EntryKind::Annotations,
        _ => EntryKind::History,
    }
}

/// The progress of the backfill of an SLO.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryProgress {
    /// The version of the group.
    pub(crate) version: u64,
    /// The time range that remains. It is empty when the backfill is done.
    pub(crate) start: TimestampMs,
    pub(crate) end: TimestampMs,
    /// The reason why the backfill does not advance.
    pub(crate) error: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn a_flapping_alert_displaces_its_own_events_but_no_annotation() {
        let tenant = TenantId::new("shop").expect("valid");
        let now_ms = 2 * EVENTS_KEPT_MS;
        let entry = |at_ms: i64, kind: &str| {
            let event = serde_json::json!({"at": at_ms, "what": kind, "labels": {}});
            let entry = event_entry(&tenant, &serde_json::from_value(event).expect("an event"));
            (String::from_utf8(entry.key).expect("text"), entry.value.expect("a value"))
        };

        let mut events = vec![entry(0, "marked"), entry(now_ms - 2, "marked"), entry(now_ms - 1, "firing")];
        let expected = [events[2].0.clone(), events[0].0.clone()];
        events.extend((0..EVENTS_KEPT_MAX).map(|_| entry(now_ms, "firing")));

        assert_eq!(Vec::from_iter(expired_events(events, TimestampMs(now_ms))), expected);
    }
}
