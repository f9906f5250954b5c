//! Per-tenant limits on the entries in a shard store. Every write passes [`TenantEntries::record`].
//!
//! At its limit, a kind of entry either rejects the requests that would add more, or loses its oldest entries.
//! Usage that is already above a limit may stay, but cannot grow.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{Limits, ShardId, TenantId, format_bytes};
use serde::Deserialize;

use crate::metadata::raft::StoreEntry;
use crate::services::families::{EntryKind, KeyFamilies};

/// Maximum size of a tenant's delta journal per shard.
const DELTA_JOURNAL_BYTES_MAX: u64 = 8 << 20;
/// When old entries are deleted, this part of the limit is freed, so that it happens rarely.
const FREED_PART: u64 = 10;

impl EntryKind {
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

#[derive(Clone, Copy)]
struct Counted {
    kind: EntryKind,
    bytes: u64,
    /// The time of the entry, if its kind drops the oldest.
    at_ms: i64,
}

impl Counted {
    fn of(entry: &StoreEntry, families: &KeyFamilies) -> Option<Self> {
        let value = entry.value.as_ref()?;
        let kind = families.of(&entry.key)?.quota.kind_of(value)?;
        let summary = if kind.drops_oldest() { Summary::of(value) } else { Summary::default() };
        Some(Self {
            kind,
            bytes: entry.bytes() as u64,
            at_ms: summary.document.map_or(summary.at, |inner| inner.at),
        })
    }
}

/// The limited entries of one tenant in one shard.
pub(crate) struct TenantEntries {
    families: Arc<KeyFamilies>,
    entries: HashMap<Vec<u8>, Counted>,
    totals: BTreeMap<EntryKind, u64>,
}

impl TenantEntries {
    pub(crate) fn new(families: Arc<KeyFamilies>) -> Self {
        Self { families, entries: HashMap::new(), totals: BTreeMap::new() }
    }

    pub(crate) fn apply(&mut self, entry: &StoreEntry) {
        if let Some(old) = self.entries.remove(&entry.key) {
            *self.totals.entry(old.kind).or_default() -= old.bytes;
        }
        if let Some(new) = Counted::of(entry, &self.families) {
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
            for (counted, sign) in
                [(self.entries.get(&entry.key).copied(), -1), (Counted::of(entry, &self.families), 1)]
            {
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
    use crate::services::documents::VERSIONS;
    use crate::services::families::{KeyFamily, Quota};

    fn no_entries() -> TenantEntries {
        let family = |pattern, kind| KeyFamily { pattern, quota: Quota::Of(kind), ..VERSIONS };
        let rules = family("desk/TENANT/rules/**", EntryKind::Rules);
        let dashboards = family("desk/TENANT/dashboards/*", EntryKind::Dashboards);
        TenantEntries::new(Arc::new(KeyFamilies(vec![VERSIONS, rules, dashboards])))
    }

    fn put(key: &str, at: i64, bytes: usize) -> StoreEntry {
        let value = format!(r#"{{"at":{at},"text":"{}"}}"#, "x".repeat(bytes));
        StoreEntry { key: key.into(), value: Some(value.into()) }
    }

    fn tenant() -> TenantId {
        TenantId::new("t").unwrap()
    }

    #[test]
    fn usage_above_a_limit_may_shrink_but_not_grow() {
        let mut stored = no_entries();
        let limits = Limits { rules_bytes_max: 1000, ..Limits::default() };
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
        let mut stored = no_entries();
        let limits = Limits { versions_bytes_max: 2500, ..Limits::default() };
        let old = [put("past/t/z/1", 1, 1000), put("past/t/a/1", 2, 1000)];
        assert_eq!(stored.record(old.iter(), &limits), []);
        let deleted = stored.record([put("past/t/a/2", 3, 1000)].iter(), &limits);
        assert_eq!(deleted, [StoreEntry { key: "past/t/z/1".into(), value: None }]);
    }
}
