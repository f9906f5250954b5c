//! The cluster's tenant settings: retention, durability, shuffle shard size, and limits.
//!
//! Group 0 replicates the settings, so they are the same on all nodes. A tenant without its own value uses
//! the cluster's default, and an unset default falls back to the built-in value. The code is pure.
//!
//! **Shuffle shard size.** Queries must read every shard that has samples of a tenant, so a new size takes
//! effect in two steps. First, queries read as many shards as the old and the new size require. Once enough
//! nodes know that, so that no query can miss a shard, writes use the new size
//! ([`TenantConfigs::apply_shard_sizes`]). Queries keep reading the larger number until the old samples have
//! expired ([`TenantConfigs::narrow_reads`]). The new size applies by sample time (`shard_size_history.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use imbl::OrdMap;
use saturn_model::settings::{
    ARCHIVE_RETENTION, DAY_MS, FOREVER, QUANTILE_SKETCHES, SHARDS, TenantSetting, USAGE_LABEL,
    split_selector, tier_of,
};
use saturn_model::{Limits, TenantId, TenantSelector};
use serde::{Deserialize, Serialize};

use super::regions::{Region, Replication};
use crate::{ShardGenerations, ShuffleShardSize};

/// The beginning of the hidden default settings that record retired secrets.
pub(super) const RETIRED_PREFIX: &str = "retired:";
/// Samples are certainly deleted this long after they expire, because retention drops whole days.
pub const DELETION_MARGIN_MS: u64 = 2 * DAY_MS;

/// The settings of all tenants: defaults and per-tenant overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantConfigs {
    /// The tenant of requests that do not name one. `None` until the tenant settings are initialised.
    #[serde(rename = "unnamed")]
    pub default_tenant: Option<TenantId>,
    /// The default settings.
    pub default: TenantRecord,
    /// Per-tenant overrides. Clones share the records that have not changed.
    pub records: OrdMap<TenantId, TenantRecord>,
    /// The version of the member list since which queries read all desired shards.
    #[serde(rename = "widened")]
    pub widened_version: u64,
    /// The minimum member list version that a querying node must have. With an older one it might miss
    /// shards.
    #[serde(rename = "required")]
    pub required_version: u64,
    /// The growth of the number of shards, since metadata version 10.
    #[serde(default, skip_serializing_if = "ShardGenerations::is_empty", with = "super::json_only")]
    pub generations: ShardGenerations,
    /// The other regions by name, since metadata version 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", with = "super::json_only")]
    pub regions: BTreeMap<String, Region>,
}

/// The overrides of one tenant, or the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRecord {
    /// Values by the names of [`TENANT_SETTINGS`], except the number of shards. Names from later versions of
    /// Saturn are kept.
    pub settings: BTreeMap<String, u64>,
    /// The shuffle shard size, or `None` for the default.
    #[serde(rename = "spread")]
    pub shard_size: Option<TenantShardSize>,
    /// Ingest settings as YAML, such as relabel rules. The top-level keys that it omits come from the default.
    #[serde(default)]
    pub ingest: String,
    /// Queries that are rejected, since metadata version 8. Those of the default apply to all tenants.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::json_only")]
    pub blocked_queries: Vec<BlockedQuery>,
    /// The replication to or from another region, since metadata version 11.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::json_only")]
    pub replication: Option<Box<Replication>>,
    /// The other tenants that this tenant's rules may query, since metadata version 11. Patterns need version 12.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty", with = "super::json_only")]
    pub rule_sources: BTreeSet<TenantSelector>,
    /// The sizes for older samples, oldest first, since metadata version 12.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::json_only")]
    pub earlier_shard_sizes: Vec<EarlierShardSize>,
    /// Where deletions have removed more than was asked, since metadata version 12.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::json_only")]
    pub widened_deletions: Vec<WidenedDeletion>,
}

/// The number of shards to which samples before a time are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierShardSize {
    /// The first sample time of the next size.
    pub until_ms: i64,
    /// The number of shards. 0 means all.
    pub written: u16,
}

/// Downsampled periods that a deletion has cut, and therefore removed as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WidenedDeletion {
    /// The times of the periods.
    pub times: Range<i64>,
    /// The name of the affected series, if they have only one.
    pub metric: Option<String>,
}

/// A rule that rejects queries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedQuery {
    /// A query in its canonical format, or a regular expression that matches a part of one.
    pub pattern: String,
    /// Whether the pattern is a regular expression.
    pub is_regex: bool,
    /// The explanation for users.
    pub reason: String,
}

/// The current and the desired shuffle shard size of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantShardSize {
    /// The desired number of shards for writes, or `None` for the default.
    #[serde(rename = "wanted")]
    pub desired: Option<u16>,
    /// The sizes that are in effect.
    #[serde(rename = "now")]
    pub current: ShuffleShardSize,
    /// Since when (Unix milliseconds) writes use fewer shards than queries.
    pub narrowed_ms: i64,
}

impl TenantShardSize {
    /// Writes use the first number of shards, and queries the second.
    pub fn new(written: u16, read: u16) -> Self {
        Self { desired: Some(written), current: ShuffleShardSize { written, read }, narrowed_ms: 0 }
    }
}

/// New values by setting name. `None` resets a setting to the default.
pub type TenantChanges = BTreeMap<String, Option<u64>>;

impl TenantConfigs {
    /// Returns whether the cluster has initialised its tenant settings.
    pub fn is_initialized(&self) -> bool {
        self.default_tenant.is_some()
    }

    /// Returns everything but the per-tenant overrides.
    #[must_use]
    pub fn without_overrides(&self) -> Self {
        Self { records: OrdMap::new(), ..self.clone() }
    }

    /// The value for a tenant, or the default.
    pub fn value(&self, tenant: Option<&TenantId>, setting: &TenantSetting) -> u64 {
        let own = tenant.and_then(|tenant| self.configured_value(Some(tenant), setting.name, ""));
        let default = || self.configured_value(None, setting.name, "");
        own.or_else(default).unwrap_or_else(|| setting.built_in_default())
    }

    /// Returns the value that the settings of a tenant (or the defaults) give for a selector (empty for all series).
    pub(super) fn configured_value(
        &self,
        tenant: Option<&TenantId>,
        name: &str,
        selector: &str,
    ) -> Option<u64> {
        let own = self.own_value(tenant, &format!("{name}{selector}"));
        own.or_else(|| match name {
            ARCHIVE_RETENTION => self.implied_archive_retention(tenant),
            _ => self.implied_retention(tenant, tier_of(name)?, selector),
        })
    }

    /// The time before which the samples of all tenants lie, as of `now_ms`.
    pub fn sample_time_limit(&self, now_ms: i64) -> i64 {
        let setting = TenantSetting::by_name("future_max").expect("it is in the table");
        let tenants = self.records.keys().map(Some).chain([None]);
        let future_max = tenants.map(|tenant| self.value(tenant, setting)).max().unwrap_or_default();
        now_ms.saturating_add_unsigned(future_max).saturating_add(1)
    }

    pub(super) fn value_by_name(&self, tenant: Option<&TenantId>, name: &str) -> u64 {
        self.value(tenant, TenantSetting::by_name(name).expect("it is in the table"))
    }

    /// Whether the downsampled data of a tenant has sketches, unless a selector says otherwise.
    pub fn has_sketches(&self, tenant: Option<&TenantId>) -> bool {
        self.value_by_name(tenant, QUANTILE_SKETCHES) > 0
    }

    /// Returns the per-series overrides of [`TenantConfigs::has_sketches`] as tenant, selector and value. If several
    /// selectors match a series, one that enables sketches applies, so these are sorted first.
    pub fn series_sketches(&self) -> Vec<(&TenantId, &str, bool)> {
        let mut all = Vec::new();
        for (tenant, record) in &self.records {
            for (name, value) in &record.settings {
                if let Some((QUANTILE_SKETCHES, selector)) = split_selector(name) {
                    all.push((tenant, selector, *value > 0));
                }
            }
        }
        all.sort_by_key(|(.., has_sketches)| !has_sketches);
        all
    }

    /// The tenant's own value, or the one that is set as the default.
    pub fn own_value(&self, tenant: Option<&TenantId>, name: &str) -> Option<u64> {
        let record = match tenant {
            Some(tenant) => self.records.get(tenant)?,
            None => &self.default,
        };
        if name == SHARDS {
            return record.shard_size?.desired.map(u64::from);
        }
        record.settings.get(name).copied()
    }

    /// The ingest file of a tenant, or the default one if it has none.
    pub fn ingest(&self, tenant: Option<&TenantId>) -> &str {
        let own = tenant.and_then(|tenant| self.records.get(tenant)).filter(|own| !own.ingest.is_empty());
        &own.unwrap_or(&self.default).ingest
    }

    /// Replaces the ingest settings. Returns a description of the change, if there was one.
    pub(crate) fn set_ingest(&mut self, tenant: Option<&TenantId>, text: String) -> Option<String> {
        let record = self.record_mut(tenant);
        let is_new = record.ingest != text;
        record.ingest = text;
        self.remove_if_empty(tenant);
        is_new.then(|| format!("{}: new ingest settings", describe_tenant(tenant)))
    }

    /// Returns a tenant's current shuffle shard size.
    pub fn shard_size(&self, tenant: &TenantId) -> ShuffleShardSize {
        let own = self.records.get(tenant).and_then(|record| record.shard_size);
        own.or(self.default.shard_size).unwrap_or_default().current
    }

    /// The limits of a tenant.
    pub fn limits(&self, tenant: &TenantId) -> Limits {
        self.limits_of(Some(tenant))
    }

    /// The limits of tenants without values of their own.
    pub fn default_limits(&self) -> Limits {
        self.limits_of(None)
    }

    fn limits_of(&self, tenant: Option<&TenantId>) -> Limits {
        let mut limits = Limits::default();
        for (name, limit) in limits.by_name() {
            let setting = TenantSetting::by_name(name).expect("every limit has its setting");
            limit.set(self.value(tenant, setting));
        }
        limits
    }

    /// Returns whether a setting with the values 0 and 1, such as a [`SettingUnit::Boolean`], is 1 for a tenant.
    pub fn is_enabled(&self, tenant: &TenantId, name: &str) -> bool {
        let setting = TenantSetting::by_name(name).expect("it is in the table");
        self.value(Some(tenant), setting) != 0
    }

    /// Returns a copy with the changes applied.
    #[must_use]
    pub fn with_changes(&self, tenant: Option<&TenantId>, changes: &TenantChanges) -> Self {
        let mut changed = self.clone();
        changed.set(tenant, changes, self.widened_version);
        changed
    }

    /// Returns a copy with other ingest settings.
    #[must_use]
    pub fn with_ingest(&self, tenant: Option<&TenantId>, text: &str) -> Self {
        let mut changed = self.clone();
        changed.set_ingest(tenant, text.to_owned());
        changed
    }

    /// Sets values. `version`: the new version of the member list. Returns a description of the change, if there
    /// was one.
    pub(crate) fn set(
        &mut self,
        tenant: Option<&TenantId>,
        changes: &TenantChanges,
        version: u64,
    ) -> Option<String> {
        let before = self.clone();
        if changes.get(SHARDS).is_some_and(Option::is_some) {
            self.detach_shard_size(tenant);
        }

        let record = self.record_mut(tenant);
        for (name, value) in changes {
            match value {
                _ if name == SHARDS => {
                    let desired = value.map(|value| u16::try_from(value).unwrap_or(u16::MAX));
                    record.shard_size.iter_mut().for_each(|size| size.desired = desired);
                }
                Some(value) => _ = record.settings.insert(name.clone(), *value),
                None => _ = record.settings.remove(name),
            }
        }
        self.widen_reads(version);
        self.remove_if_empty(tenant);
        if *self == before {
            return None;
        }
        let described = changes.iter().filter(|(name, _)| !name.starts_with(RETIRED_PREFIX));
        let descriptions = described.map(|(name, value)| match (TenantSetting::by_name(name), value) {
            (Some(setting), Some(1)) if setting.name == USAGE_LABEL => name.clone(),
            (Some(setting), Some(value)) => format!("{name}={}", setting.format_value(*value)),
            (None, Some(value)) => format!("{name}={value}"),
            (_, None) => format!("{name} back to the default"),
        });
        let subject = describe_tenant(tenant);
        Some(format!("{subject}: {}", descriptions.collect::<Vec<_>>().join(", ")))
    }

    pub(super) fn record_mut(&mut self, tenant: Option<&TenantId>) -> &mut TenantRecord {
        match tenant {
            Some(tenant) => self.records.entry(tenant.clone()).or_default(),
            None => &mut self.default,
        }
    }

    /// Gives a tenant its own copy of the default size, unless it has a size.
    pub(super) fn detach_shard_size(&mut self, tenant: Option<&TenantId>) {
        let follower = TenantShardSize { desired: None, ..self.default.shard_size.unwrap_or_default() };
        let earlier = self.default.earlier_shard_sizes.clone();
        let record = self.record_mut(tenant);
        if record.shard_size.is_none() {
            record.shard_size = Some(follower);
            record.earlier_shard_sizes = earlier;
        }
    }

    fn default_desired_size(&self) -> u16 {
        self.default.shard_size.and_then(|size| size.desired).unwrap_or(0)
    }

    /// Removes a tenant's record if it overrides nothing.
    pub(super) fn remove_if_empty(&mut self, tenant: Option<&TenantId>) {
        if let Some(tenant) =
            tenant.filter(|tenant| self.records.get(*tenant) == Some(&TenantRecord::default()))
        {
            self.records.remove(tenant);
        }
    }

    /// Applies `change` to all shuffle shard sizes, and copies only the records that it changes. Returns
    /// whether there were any.
    fn change_shard_sizes(&mut self, change: impl Fn(&mut TenantShardSize)) -> bool {
        let own = self.records.iter().map(|(tenant, record)| (Some(tenant), record));
        let changed = own.chain([(None, &self.default)]).filter_map(|(tenant, record)| {
            let mut size = record.shard_size?;
            change(&mut size);
            (Some(size) != record.shard_size).then(|| (tenant.cloned(), size))
        });
        let changed: Vec<_> = changed.collect();
        changed.iter().for_each(|(tenant, size)| self.record_mut(tenant.as_ref()).shard_size = Some(*size));
        !changed.is_empty()
    }

    /// Extends reads to all desired shards.
    fn widen_reads(&mut self, version: u64) {
        let default = self.default_desired_size();
        let widen = |size: &mut TenantShardSize| {
            size.current.read = widest(size.current.read, size.desired.unwrap_or(default));
        };
        if self.change_shard_sizes(widen) {
            self.widened_version = version;
        }
    }

    /// Whether the number of shards of any tenant is still to change.
    pub fn has_pending_shard_sizes(&self) -> bool {
        let default = self.default_desired_size();
        let mut sizes = self.records.values().chain([&self.default]).filter_map(|record| record.shard_size);
        sizes.any(|size| size.current.written != size.desired.unwrap_or(default))
    }

    /// Switches writes to the desired shards, once enough nodes have version `widened` and therefore query
    /// them.
    pub(crate) fn apply_shard_sizes(&mut self, widened: u64, at_ms: i64) -> Option<String> {
        if self.widened_version != widened || !self.has_pending_shard_sizes() {
            return None;
        }
        self.required_version = widened;
        let default = self.default_desired_size();
        self.change_shard_sizes(|size| {
            let desired = size.desired.unwrap_or(default);
            if desired != size.current.written && widest(desired, size.current.written) != desired {
                size.narrowed_ms = at_ms;
            }
            size.current.written = desired;
        });
        Some("series now go to the new number of shards".to_owned())
    }

    /// The tenants whose queries can read fewer shards, because their samples in the others have expired. `None`
    /// stands for the default.
    pub fn narrowable(&self, now_ms: i64) -> BTreeSet<Option<TenantId>> {
        let series_retentions = self.series_retentions();
        let longest = |tenant: Option<&TenantId>| {
            let own = series_retentions
                .iter()
                .filter(|(of, ..)| Some(*of) == tenant)
                .map(|(.., retention)| retention.longest());
            own.fold(self.retentions(tenant).longest(), u64::max)
        };
        let is_due = |size: &TenantShardSize, retention: u64| {
            let gone = retention.saturating_add(DELETION_MARGIN_MS);
            let since = u64::try_from(now_ms.saturating_sub(size.narrowed_ms)).unwrap_or(0);
            size.current.read != size.current.written && retention != FOREVER && since > gone
        };
        let own = self.records.iter().filter(|(tenant, record)| {
            record.shard_size.as_ref().is_some_and(|size| is_due(size, longest(Some(tenant))))
        });
        // All tenants without their own number of shards use the default, however long their samples are kept.
        let followers = self.records.iter().filter(|(_, record)| record.shard_size.is_none());
        let retention = followers.map(|(tenant, _)| longest(Some(tenant))).chain([longest(None)]);
        let retention = retention.max().unwrap_or(FOREVER);
        let default = self.default.shard_size.as_ref().is_some_and(|size| is_due(size, retention));
        own.map(|(tenant, _)| Some(tenant.clone())).chain(default.then_some(None)).collect()
    }

    /// Lets queries read only the shards that writes use, if the others have no samples any more.
    pub(crate) fn narrow_reads(&mut self, at_ms: i64) -> Option<String> {
        let due = self.narrowable(at_ms);
        if due.is_empty() || self.has_pending_shard_sizes() {
            return None;
        }
        for tenant in &due {
            let record = match tenant {
                Some(tenant) => self.records.get_mut(tenant),
                None => Some(&mut self.default),
            };
            if let Some(size) = record.and_then(|record| record.shard_size.as_mut()) {
                size.current.read = size.current.written;
            }
            self.record_mut(tenant.as_ref()).forget_unread_shard_sizes();
        }
        // A tenant whose size has converged to the default needs no override.
        let default = self.default.shard_size.unwrap_or_default().current;
        let is_like_default = |size: TenantShardSize| {
            size.desired.is_none() && size.current == default && default.read == default.written
        };
        for (tenant, record) in &self.records.clone() {
            if record.shard_size.is_some_and(is_like_default)
                && record.earlier_shard_sizes == self.default.earlier_shard_sizes
            {
                let record = self.record_mut(Some(tenant));
                record.shard_size = None;
                record.earlier_shard_sizes.clear();
                self.remove_if_empty(Some(tenant));
            }
        }
        Some(format!(
            "queries of {} tenants read fewer shards, because the others have no samples of them any more",
            due.len()
        ))
    }
}

impl TenantRecord {
    /// No sample may go to a shard that queries do not read.
    fn forget_unread_shard_sizes(&mut self) {
        let read = self.shard_size.unwrap_or_default().current.read;
        self.earlier_shard_sizes.retain(|earlier| widest(earlier.written, read) == read);
    }
}

pub(super) fn describe_tenant(tenant: Option<&TenantId>) -> String {
    tenant.map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"))
}

/// Returns the larger of two shard counts, where 0 means all shards.
pub(super) fn widest(a: u16, b: u16) -> u16 {
    if a == 0 || b == 0 { 0 } else { a.max(b) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{RETENTION, RETENTION_6H, RETENTION_30M, Retentions, UNLIMITED};

    const NOW: i64 = 1_800_000_000_000;
    const DAY: i64 = 24 * 3_600_000;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    fn set(
        tenants: &mut TenantConfigs,
        subject: Option<&str>,
        name: &str,
        value: Option<u64>,
    ) -> Option<String> {
        let version = tenants.widened_version + 1;
        let subject = subject.map(tenant);
        tenants.set(subject.as_ref(), &BTreeMap::from([(name.to_owned(), value)]), version)
    }

    fn shard_size_of(tenants: &TenantConfigs, name: &str) -> (u16, u16) {
        let ShuffleShardSize { written, read } = tenants.shard_size(&tenant(name));
        (written, read)
    }

    #[test]
    fn unset_tenant_settings_fall_back_to_defaults() {
        let mut tenants = TenantConfigs::default();
        let retention = TenantSetting::by_name(RETENTION).expect("there");
        let of = |tenants: &TenantConfigs, name| {
            retention.format_value(tenants.value(Some(&tenant(name)), retention))
        };
        assert_eq!(of(&tenants, "a"), "30d");
        let descriptions = set(&mut tenants, None, RETENTION, Some(30 * DAY_MS));
        assert_eq!(descriptions.as_deref(), Some("all tenants: retention=30d"));
        assert_eq!(set(&mut tenants, None, RETENTION, Some(30 * DAY_MS)), None, "it is so already");
        set(&mut tenants, Some("a"), RETENTION, Some(FOREVER));
        assert_eq!((of(&tenants, "a"), of(&tenants, "b")), ("forever".into(), "30d".into()));
        set(&mut tenants, Some("a"), "labels_per_series_max", Some(7));
        assert_eq!(tenants.limits(&tenant("a")).labels_per_series_max, 7);
        assert_eq!(tenants.limits(&tenant("b")), Limits::default());
        for name in [RETENTION, "labels_per_series_max"] {
            set(&mut tenants, Some("a"), name, None);
        }
        assert!(tenants.records.is_empty(), "nothing is left of it");
    }

    #[test]
    fn retention_differs_by_tier_and_selector() {
        let (mut tenants, a) = (TenantConfigs::default(), tenant("a"));
        let days = |Retentions { raw, tiers }| [raw, tiers[0], tiers[1], tiers[2]].map(|ms| ms / DAY_MS);
        assert_eq!(days(tenants.retentions(Some(&a))), [30, 90, 730, 0]);
        set(&mut tenants, None, RETENTION, Some(10 * DAY_MS));
        assert_eq!(
            days(tenants.retentions(Some(&a))),
            [10, 10, 10, 0],
            "whoever sets a time means all that is kept"
        );
        set(&mut tenants, None, RETENTION_6H, Some(900 * DAY_MS));
        assert_eq!(days(tenants.retentions(Some(&a))), [10, 10, 900, 0]);
        set(&mut tenants, Some("a"), RETENTION, Some(5 * DAY_MS));
        assert_eq!(days(tenants.retentions(Some(&a))), [5, 5, 5, 0]);
        set(&mut tenants, Some("a"), RETENTION_30M, Some(6 * DAY_MS));

        set(&mut tenants, Some("a"), r#"quantile_sketches{job="api"}"#, Some(1));
        assert_eq!(tenants.series_sketches(), [(&a, r#"{job="api"}"#, true)]);
        set(&mut tenants, Some("a"), r#"retention{job="debug"}"#, Some(DAY_MS));
        set(&mut tenants, Some("a"), r#"retention_quarter_days{job="audit"}"#, Some(4000 * DAY_MS));
        let series_retentions: Vec<_> = tenants
            .series_retentions()
            .into_iter()
            .map(|(_, selector, retention)| (selector, days(retention)))
            .collect();
        let desired = [(r#"{job="audit"}"#, [5, 6, 4000, 0]), (r#"{job="debug"}"#, [1, 1, 1, 0])];
        assert_eq!(series_retentions, desired, "what is not set for series is that of the tenant");
        assert!(
            TenantSetting::by_name("retention{}").is_some() && TenantSetting::by_name("shards{}").is_none()
        );
    }

    #[test]
    fn unlimited_is_formatted_as_a_word() {
        let setting = TenantSetting::by_name("series_max").expect("there");
        assert!(setting.accepts(UNLIMITED) && setting.format_value(UNLIMITED) == "unlimited");
        let setting = TenantSetting::by_name("past_max").expect("there");
        assert_eq!(setting.format_value(setting.built_in_default()), "forever");
        assert!(!TenantSetting::by_name("shards").expect("there").accepts(UNLIMITED));
    }

    #[test]
    fn reads_widen_before_writes_and_narrow_after_retention() {
        let mut tenants = TenantConfigs { default: with_shard_size(8, 8), ..TenantConfigs::default() };
        set(&mut tenants, None, RETENTION, Some(15 * DAY_MS));
        set(&mut tenants, Some("a"), SHARDS, Some(16));
        assert_eq!((shard_size_of(&tenants, "a"), shard_size_of(&tenants, "b")), ((8, 16), (8, 8)));
        assert_eq!(
            tenants.apply_shard_sizes(tenants.widened_version + 1, NOW),
            None,
            "it was widened once more meanwhile"
        );
        tenants.apply_shard_sizes(tenants.widened_version, NOW).expect("is used");
        assert_eq!(
            (shard_size_of(&tenants, "a"), tenants.required_version),
            ((16, 16), tenants.widened_version)
        );

        set(&mut tenants, Some("a"), SHARDS, None);
        assert_eq!(shard_size_of(&tenants, "a"), (16, 16));
        tenants.apply_shard_sizes(tenants.widened_version, NOW).expect("is used");
        assert_eq!(shard_size_of(&tenants, "a"), (8, 16), "its samples are still there");
        set(&mut tenants, None, SHARDS, Some(0));
        assert_eq!(
            (shard_size_of(&tenants, "a"), shard_size_of(&tenants, "b")),
            ((8, 0), (8, 0)),
            "it follows"
        );
        tenants.apply_shard_sizes(tenants.widened_version, NOW).expect("is used");
        assert_eq!(shard_size_of(&tenants, "a"), (0, 0));

        set(&mut tenants, Some("a"), SHARDS, Some(4));
        tenants.apply_shard_sizes(tenants.widened_version, NOW).expect("is used");
        assert_eq!(tenants.narrow_reads(NOW + 16 * DAY), None);
        tenants.narrow_reads(NOW + 18 * DAY).expect("nothing is left in the others");
        assert_eq!(shard_size_of(&tenants, "a"), (4, 4));
        set(&mut tenants, Some("a"), RETENTION, Some(FOREVER));
        set(&mut tenants, Some("a"), SHARDS, Some(2));
        tenants.apply_shard_sizes(tenants.widened_version, NOW).expect("is used");
        assert_eq!(tenants.narrow_reads(NOW + 9999 * DAY), None);
    }

    fn with_shard_size(written: u16, read: u16) -> TenantRecord {
        TenantRecord { shard_size: Some(TenantShardSize::new(written, read)), ..TenantRecord::default() }
    }

    fn covers(read: u16, written: u16) -> bool {
        read == 0 || (written != 0 && written <= read)
    }

    proptest! {
        /// After any sequence of changes, queries with the required version read every shard that still has
        /// samples.
        #[test]
        fn queries_miss_nothing(steps in proptest::collection::vec((0_u8..4, 0_u8..3, 0_u16..5), 1..30)) {
            let mut tenants = TenantConfigs::default();
            let mut written: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
            for (version, (kind, subject, shards)) in (1..).zip(steps) {
                let subject = [None, Some("a"), Some("b")][usize::from(subject)];
                let value = (shards < 4).then_some(u64::from(shards));
                let changes = BTreeMap::from([(SHARDS.to_owned(), value)]);
                match kind {
                    0 => _ = tenants.apply_shard_sizes(tenants.widened_version, NOW),
                    _ => _ = tenants.set(subject.map(tenant).as_ref(), &changes, version),
                }
                for name in ["a", "b", "c"] {
                    let (now, read) = shard_size_of(&tenants, name);
                    written.entry(name).or_default().insert(now);
                    let all = written[name].iter().all(|written| covers(read, *written));
                    prop_assert!(all, "{name}: {written:?} in {tenants:?}");
                }
                prop_assert!(tenants.required_version <= tenants.widened_version);
            }
        }
    }
}
