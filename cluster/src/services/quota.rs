//! Per-tenant limits on the entries in a shard store. Every write passes [`TenantEntries::record`].
//!
//! This module knows which keys belong to a tenant (see `docs/internals/data-format.md`). At its limit, a
//! kind of entry either rejects the requests that would add more, or loses its oldest entries. Usage that is
//! already above a limit may stay, but cannot grow.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{Limits, ShardId, TenantId, format_bytes};
use serde::Deserialize;

use crate::metadata::raft::StoreEntry;

/// The first segments of the keys whose second segment is a tenant.
const TENANT_ROOTS: [&str; 10] =
    ["desk", "past", "group", "event", "fleet", "fleets", "pairs", "pushed", "deltas", "standby"];
/// Maximum size of a tenant's delta journal per shard.
const DELTA_JOURNAL_BYTES_MAX: u64 = 8 << 20;
/// When old entries are deleted, this part of the limit is freed, so that it happens rarely.
const FREED_PART: u64 = 10;

/// A kind of entry with its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    /// Rule groups and the Alertmanager configuration.
    Rules,
    /// Dashboards.
    Dashboards,
    /// Earlier versions of documents, and deleted dashboards.
    Versions,
    /// Alerts, alert groups, acknowledgements and the notification log.
    Alerts,
    /// Silences.
    Silences,
    /// Graph annotations.
    Annotations,
    /// Events of the alert history.
    History,
    /// The series of recording rules, which are only needed for stale markers after a failover.
    RecordedSeries,
    /// Agents, remote configurations and HA elections.
    Agents,
    /// Pushgateway groups.
    PushedGroups,
    /// Records of deltas, which are only needed to recognize a retry after a failover.
    DeltaJournal,
}

impl EntryKind {
    /// The kind of an entry. `None` if other limits bound it: copies of rule groups, the alerts of rules
    /// (`rule_memory_max`), and pending notifications (`work_memory_max`).
    fn of(key: &str, value: &[u8]) -> Option<Self> {
        let segments: Vec<&str> = key.splitn(7, '/').collect();
        Some(match segments[..] {
            ["desk", _, "dashboards", ..] if value.ends_with(br#""text":null}}"#) => Self::Versions,
            ["desk", _, "dashboards", ..] => Self::Dashboards,
            ["desk", _, "notifier", record, ..] if record.starts_with(r#"{"silence""#) => Self::Silences,
            ["desk", _, "notifier", record, ..] if record.starts_with(r#"{"delivery""#) => return None,
            ["desk", _, "notifier", ..] => Self::Alerts,
            ["desk", ..] => Self::Rules,
            ["past", ..] => Self::Versions,
            ["event", ..] if Summary::of(value).what == "marked" => Self::Annotations,
            ["event", ..] => Self::History,
            ["group", _, _, _, "state", "series", ..] => Self::RecordedSeries,
            ["fleet" | "pairs", ..] => Self::Agents,
            ["pushed", ..] => Self::PushedGroups,
            ["deltas", ..] => Self::DeltaJournal,
            _ => return None,
        })
    }

    /// The name of the tenant setting that limits this kind, and its value.
    fn limit(self, limits: &Limits) -> (&'static str, u64) {
        match self {
            Self::Rules => ("rules_bytes_max", limits.rules_bytes_max),
            Self::Dashboards => ("dashboards_bytes_max", limits.dashboards_bytes_max),
            Self::Versions => ("versions_bytes_max", limits.versions_bytes_max),
            Self::Alerts => ("alerts_bytes_max", limits.alerts_bytes_max),
            Self::Silences => ("silences_bytes_max", limits.silences_bytes_max),
            Self::Annotations => ("annotations_bytes_max", limits.annotations_bytes_max),
            Self::History => ("history_bytes_max", limits.history_bytes_max),
            Self::RecordedSeries => ("rule_memory_max", limits.rule_memory_max as u64),
            Self::Agents => ("agents_bytes_max", limits.agents_bytes_max),
            Self::PushedGroups => ("pushed_bytes_max", limits.pushed_bytes_max),
            // It never rejects a request, so no message names a setting.
            Self::DeltaJournal => ("", DELTA_JOURNAL_BYTES_MAX),
        }
    }

    fn drops_oldest(self) -> bool {
        matches!(self, Self::Versions | Self::History | Self::RecordedSeries | Self::DeltaJournal)
    }
}

/// The fields of stored values that the limits depend on.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Summary {
    at: i64,
    what: String,
    document: Option<Box<Summary>>,
}

impl Summary {
    fn of(value: &[u8]) -> Self {
        serde_json::from_slice(value).unwrap_or_default()
    }
}

/// Error for a write that would exceed a tenant's limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "tenant {tenant} would store {} of {}, exceeding its limit of {} (tenant setting {setting}): delete some, or \
     raise the limit (err-saturn-stored-state-limit)",
    format_bytes(*bytes),
    setting.trim_end_matches("_bytes_max"),
    format_bytes(*bytes_max)
)]
pub struct OverQuota {
    pub(crate) tenant: TenantId,
    pub(crate) setting: &'static str,
    bytes: u64,
    bytes_max: u64,
}

/// The tenant that owns a key.
pub(crate) fn tenant_of(key: &[u8]) -> Option<TenantId> {
    let mut segments = key.split(|byte| *byte == b'/').map(|segment| str::from_utf8(segment).ok());
    segments.next().flatten().filter(|root| TENANT_ROOTS.contains(root))?;
    TenantId::new(segments.next().flatten()?).ok()
}

/// The prefixes of all keys of a tenant. They may also match the keys of others: check [`tenant_of`].
pub(crate) fn prefixes(tenant: &TenantId) -> impl Iterator<Item = String> {
    TENANT_ROOTS.iter().map(move |root| match *root {
        "fleets" => format!("{root}/{tenant}"),
        _ => format!("{root}/{tenant}/"),
    })
}

#[derive(Clone, Copy)]
struct Counted {
    kind: EntryKind,
    bytes: u64,
    /// The time of the entry, if its kind drops the oldest.
    at_ms: i64,
}

impl Counted {
    fn of(entry: &StoreEntry) -> Option<Self> {
        let value = entry.value.as_ref()?;
        let kind = EntryKind::of(&String::from_utf8_lossy(&entry.key), value)?;
        let summary = if kind.drops_oldest() { Summary::of(value) } else { Summary::default() };
        Some(Self {
            kind,
            bytes: entry.bytes() as u64,
            at_ms: summary.document.map_or(summary.at, |inner| inner.at),
        })
    }
}

/// The limited entries of one tenant in one shard.
#[derive(Default)]
pub(crate) struct TenantEntries {
    entries: HashMap<Vec<u8>, Counted>,
    totals: BTreeMap<EntryKind, u64>,
}

impl TenantEntries {
    pub(crate) fn apply(&mut self, entry: &StoreEntry) {
        if let Some(old) = self.entries.remove(&entry.key) {
            *self.totals.entry(old.kind).or_default() -= old.bytes;
        }
        if let Some(new) = Counted::of(entry) {
            *self.totals.entry(new.kind).or_default() += new.bytes;
            self.entries.insert(entry.key.clone(), new);
        }
    }

    fn total(&self, kind: EntryKind) -> u64 {
        self.totals.get(&kind).copied().unwrap_or(0)
    }

    /// Checks that a kind has room left.
    pub(crate) fn check_room(
        &self,
        tenant: &TenantId,
        kind: EntryKind,
        limits: &Limits,
    ) -> Result<(), OverQuota> {
        self.check_growth(tenant, kind, 1, limits)
    }

    /// Checks that writing `entries` takes no kind beyond its limit.
    pub(crate) fn check(
        &self,
        tenant: &TenantId,
        entries: &[StoreEntry],
        limits: &Limits,
    ) -> Result<(), OverQuota> {
        let mut growths: BTreeMap<EntryKind, i64> = BTreeMap::new();
        for entry in entries {
            for (counted, sign) in [(self.entries.get(&entry.key).copied(), -1), (Counted::of(entry), 1)] {
                if let Some(counted) = counted.filter(|counted| !counted.kind.drops_oldest()) {
                    *growths.entry(counted.kind).or_default() += sign * counted.bytes.cast_signed();
                }
            }
        }
        let mut growing = growths.into_iter().filter(|(_, growth)| *growth > 0);
        growing.try_for_each(|(kind, growth)| self.check_growth(tenant, kind, growth.cast_unsigned(), limits))
    }

    fn check_growth(
        &self,
        tenant: &TenantId,
        kind: EntryKind,
        growth: u64,
        limits: &Limits,
    ) -> Result<(), OverQuota> {
        let ((setting, bytes_max), bytes) = (kind.limit(limits), self.total(kind) + growth);
        if bytes <= bytes_max {
            Ok(())
        } else {
            Err(OverQuota { tenant: tenant.clone(), setting, bytes, bytes_max })
        }
    }

    /// Applies a write. Returns the deletions of the old entries that make room for it.
    pub(crate) fn record<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a StoreEntry>,
        limits: &Limits,
    ) -> Vec<StoreEntry> {
        let before = self.totals.clone();
        entries.for_each(|entry| self.apply(entry));
        let mut deletions = Vec::new();
        for (kind, total) in self.totals.clone().into_iter().filter(|(kind, _)| kind.drops_oldest()) {
            let allowed = kind.limit(limits).1.max(before.get(&kind).copied().unwrap_or(0));
            if total <= allowed {
                continue;
            }
            let of_kind = self.entries.iter().filter(|(_, counted)| counted.kind == kind);
            let mut by_age: Vec<(i64, Vec<u8>)> =
                of_kind.map(|(key, counted)| (counted.at_ms, key.clone())).collect();
            by_age.sort_unstable();
            // Usage from before the limit was lowered loses only as much as the write adds.
            let target =
                if allowed == kind.limit(limits).1 { allowed - allowed / FREED_PART } else { allowed };
            for (_, key) in by_age {
                if self.total(kind) <= target {
                    break;
                }
                deletions.push(StoreEntry { key, value: None });
                self.apply(&deletions[deletions.len() - 1]);
            }
        }
        deletions
    }
}

/// The entries of a tenant, once they are loaded.
type Loaded = Arc<Mutex<Option<TenantEntries>>>;

/// The usage of the tenants that have written to the shards that this node leads, by shard and Raft term.
#[derive(Default)]
pub(crate) struct StoreUsage(Mutex<HashMap<(ShardId, u64), HashMap<TenantId, Loaded>>>);

impl StoreUsage {
    /// Returns a tenant's usage in a term. `current` lists the terms in which this node leads.
    pub(crate) fn of(
        &self,
        term: (ShardId, u64),
        tenant: &TenantId,
        current: impl FnOnce() -> Vec<(ShardId, u64)>,
    ) -> Loaded {
        let mut terms = self.0.lock();
        if !terms.contains_key(&term) {
            let current = current();
            terms.retain(|term, _| current.contains(term));
        }
        Arc::clone(terms.entry(term).or_default().entry(tenant.clone()).or_default())
    }

    /// Forgets the usage of a term, after a write with an unknown outcome.
    pub(crate) fn forget(&self, term: (ShardId, u64)) {
        self.0.lock().remove(&term);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, at: i64, bytes: usize) -> StoreEntry {
        let value = format!(r#"{{"at":{at},"text":"{}"}}"#, "x".repeat(bytes));
        StoreEntry { key: key.into(), value: Some(value.into()) }
    }

    fn tenant() -> TenantId {
        TenantId::new("t").unwrap()
    }

    #[test]
    fn usage_above_a_limit_may_shrink_but_not_grow() {
        let (mut stored, limits) =
            (TenantEntries::default(), Limits { rules_bytes_max: 1000, ..Limits::default() });
        stored.apply(&put("desk/t/rules/a/b", 0, 5000));
        assert!(stored.check(&tenant(), &[put("desk/t/rules/a/b", 0, 4000)], &limits).is_ok());
        let error = stored.check(&tenant(), &[put("desk/t/rules/a/c", 0, 1)], &limits).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("of rules, exceeding its limit of 1000 B (tenant setting rules_bytes_max)"),
            "{error}"
        );
        assert!(stored.check(&tenant(), &[put("desk/t/dashboards/a", 0, 5000)], &limits).is_ok());
        stored.apply(&StoreEntry { key: "desk/t/rules/a/b".into(), value: None });
        assert!(stored.check(&tenant(), &[put("desk/t/rules/a/c", 0, 500)], &limits).is_ok());
    }

    #[test]
    fn oldest_versions_make_room() {
        let (mut stored, limits) =
            (TenantEntries::default(), Limits { versions_bytes_max: 2500, ..Limits::default() });
        let old = [put("past/t/z/1", 1, 1000), put("past/t/a/1", 2, 1000)];
        assert_eq!(stored.record(old.iter(), &limits), []);
        let deleted = stored.record([put("past/t/a/2", 3, 1000)].iter(), &limits);
        assert_eq!(deleted, [StoreEntry { key: "past/t/z/1".into(), value: None }]);
    }

    #[test]
    fn keys_of_the_archive_belong_to_no_tenant() {
        assert_eq!(tenant_of(b"fleets/t"), Some(tenant()));
        assert_eq!(tenant_of(b"archive/t/day"), None);
    }
}
