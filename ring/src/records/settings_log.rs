//! Tracks which tenants and API keys each version of the member list changed, so that nodes store and send only
//! those. The settings of one tenant, or one key, are a *row*.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use saturn_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::{ApiKey, ApiKeys, TenantConfigs, TenantRecord};

/// Maximum number of entries. A node that is further behind receives all rows.
const ENTRIES_MAX: usize = if cfg!(test) { 20 } else { 20_000 };

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RowName {
    Key(String),
    Tenant(TenantId),
}

/// The current value of a row, or `None` if it was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingsRow {
    /// An API key, by its id.
    Key(String, Option<ApiKey>),
    /// The overrides of a tenant.
    Tenant(TenantId, Option<TenantRecord>),
}

impl SettingsRow {
    fn name(&self) -> RowName {
        match self {
            Self::Key(id, _) => RowName::Key(id.clone()),
            Self::Tenant(tenant, _) => RowName::Tenant(tenant.clone()),
        }
    }

    /// Stores or removes the row.
    pub fn apply(self, tenants: &mut Arc<TenantConfigs>, keys: &mut Arc<ApiKeys>) {
        match self {
            Self::Key(id, Some(key)) => _ = Arc::make_mut(keys).insert(id, key),
            Self::Key(id, None) => _ = Arc::make_mut(keys).remove(&id),
            Self::Tenant(tenant, Some(record)) => _ = Arc::make_mut(tenants).records.insert(tenant, record),
            Self::Tenant(tenant, None) => _ = Arc::make_mut(tenants).records.remove(&tenant),
        }
    }
}

/// The names of the rows that recent versions changed. The log exists only in memory, and clones share most of
/// it. It is no part of the state, so all logs are equal.
#[derive(Clone, Debug, Default)]
pub struct SettingsLog {
    /// The log has all changes after this version. With `None`, that is the current version.
    complete_after: Option<u64>,
    entries: OrdSet<(u64, RowName)>,
}

impl PartialEq for SettingsLog {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for SettingsLog {}

fn changed_names<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(name, _) | DiffItem::Update { new: (name, _), .. } | DiffItem::Remove(name, _) => name,
    })
}

impl SettingsLog {
    /// Records the differences between two consecutive versions. The second one is `version`.
    pub(crate) fn record(
        &mut self,
        version: u64,
        before: (&TenantConfigs, &ApiKeys),
        after: (&TenantConfigs, &ApiKeys),
    ) {
        let tenants = changed_names(&before.0.records, &after.0.records).cloned().map(RowName::Tenant);
        let keys = changed_names(before.1, after.1).cloned().map(RowName::Key);
        self.extend(version - 1, tenants.chain(keys).map(|name| (version, name)));
    }

    /// Records rows that changed after version `current`, each with the version of its last change.
    pub(crate) fn record_rows(&mut self, current: u64, rows: &[(u64, SettingsRow)]) {
        self.extend(current, rows.iter().map(|(version, row)| (*version, row.name())));
    }

    fn extend(&mut self, current: u64, entries: impl Iterator<Item = (u64, RowName)>) {
        self.complete_after.get_or_insert(current);
        self.entries.extend(entries);
        while self.entries.len() > ENTRIES_MAX {
            self.complete_after = self.entries.remove_min().map(|(version, _)| version);
        }
    }

    /// The rows that changed after version `since`, each with the version of its last change. `current` is the
    /// version of `tenants` and `keys`. Returns `None` if the log does not reach back that far.
    pub fn rows_since(
        &self,
        since: u64,
        current: u64,
        (tenants, keys): (&TenantConfigs, &ApiKeys),
    ) -> Option<Vec<(u64, SettingsRow)>> {
        if since < self.complete_after.unwrap_or(current) {
            return None;
        }
        let first = (since.saturating_add(1), RowName::Key(String::new()));
        let latest: BTreeMap<&RowName, u64> =
            self.entries.range(first..).map(|(version, name)| (name, *version)).collect();
        let row = |name: &RowName| match name {
            RowName::Key(id) => SettingsRow::Key(id.clone(), keys.get(id).cloned()),
            RowName::Tenant(tenant) => {
                SettingsRow::Tenant(tenant.clone(), tenants.records.get(tenant).cloned())
            }
        };
        Some(latest.into_iter().map(|(name, version)| (version, row(name))).collect())
    }
}
