//! The cluster's tenant settings: retention, durability, shuffle shard size, and limits.
//!
//! Group 0 replicates the settings, so they are the same on all nodes. A tenant without its own value uses
//! the cluster's default, and an unset default falls back to the built-in value. The code is pure.
//!
//! **Shuffle shard size.** Queries must read every shard that has samples of a tenant, so a new size takes
//! effect in two steps. First, queries read as many shards as the old and the new size require. Once enough
//! nodes know that, so that no query can miss a shard, writes use the new size
//! ([`TenantConfigs::apply_shard_sizes`]). Queries keep reading the larger number until the old samples have
//! expired ([`TenantConfigs::narrow_reads`]).

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{Limits, TenantId};
use serde::{Deserialize, Serialize};

use super::tenant_settings::{
    DAY_MS, FOR_EVER, KEPT, RETENTION, RETENTION_FIVE_MINUTES, SHARDS, TenantSetting, selector_of,
};
use crate::Spread;

/// Samples are certainly deleted this long after they expire, because retention drops whole days.
const SURELY_GONE_MS: u64 = 2 * DAY_MS;

/// The settings of all tenants: defaults and per-tenant overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenants {
    /// The tenant of requests that do not name one. `None` until the tenant settings are initialised.
    pub unnamed: Option<TenantId>,
    /// The default settings.
    pub default: TenantRecord,
    /// Per-tenant overrides.
    pub records: BTreeMap<TenantId, TenantRecord>,
    /// The version of the member list since which queries read all desired shards.
    pub widened: u64,
    /// The minimum member list version that a querying node must have. With an older one it might miss
    /// shards.
    pub required: u64,
}

/// The overrides of one tenant, or the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRecord {
    /// Values by the names of [`TENANT_SETTINGS`], except the number of shards. Names from later versions of
    /// Saturn are kept.
    pub settings: BTreeMap<String, u64>,
    /// The shuffle shard size, or `None` for the default.
    pub spread: Option<TenantSpread>,
    /// Ingest settings as YAML, such as relabel rules. If empty, the default applies.
    #[serde(default)]
    pub ingest: String,
}

/// The current and the desired shuffle shard size of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSpread {
    /// The desired number of shards for writes, or `None` for the default.
    pub wanted: Option<u16>,
    /// The sizes that are in effect.
    pub now: Spread,
    /// Since when (Unix milliseconds) writes use fewer shards than queries.
    pub narrowed_ms: i64,
}

impl TenantSpread {
    /// Writes use the first number of shards, and queries the second.
    pub fn new(written: u16, read: u16) -> Self {
        Self { wanted: Some(written), now: Spread { written, read }, narrowed_ms: 0 }
    }
}

/// New values by setting name. `None` resets a setting to the default.
pub type TenantChanges = BTreeMap<String, Option<u64>>;

impl Tenants {
    /// Returns whether the cluster has initialised its tenant settings.
    pub fn is_decided(&self) -> bool {
        self.unnamed.is_some()
    }

    /// The value for a tenant, or the default.
    pub fn value(&self, tenant: Option<&TenantId>, setting: &TenantSetting) -> u64 {
        let own = tenant.and_then(|tenant| self.set_value(Some(tenant), setting.name, ""));
        let default = || self.set_value(None, setting.name, "");
        own.or_else(default).unwrap_or_else(|| setting.built_in())
    }

    /// Returns the explicitly configured value for a tenant (or the defaults) and a selector (empty for all
    /// series), including values implied by `retention`.
    fn set_value(&self, tenant: Option<&TenantId>, name: &str, selector: &str) -> Option<u64> {
        let own = |name: &str| self.own_value(tenant, &format!("{name}{selector}"));
        let implied = |retention| if name == RETENTION_FIVE_MINUTES { 0 } else { retention };
        own(name).or_else(|| own(RETENTION).filter(|_| KEPT.contains(&name)).map(implied))
    }

    /// Returns a tenant's retention of raw samples and of the 30-minute, 6-hour and 5-minute tiers, in
    /// milliseconds or [`FOREVER`].
    pub fn kept(&self, tenant: Option<&TenantId>) -> [u64; 4] {
        KEPT.map(|name| self.value(tenant, TenantSetting::named(name).expect("it is in the table")))
    }

    /// Returns the per-series retention overrides as tenant, selector and retentions. If several selectors
    /// match a series, the longest raw retention applies, so it is sorted first.
    pub fn kept_of_series(&self) -> Vec<(&TenantId, &str, [u64; 4])> {
        let mut all = Vec::new();
        for (tenant, record) in &self.records {
            let selectors = record.settings.keys().filter_map(|name| Some(selector_of(name)?.1));
            for selector in selectors.collect::<BTreeSet<_>>() {
                let mut kept = self.kept(Some(tenant));
                for (value, name) in kept.iter_mut().zip(KEPT) {
                    *value = self.set_value(Some(tenant), name, selector).unwrap_or(*value);
                }
                all.push((tenant, selector, kept));
            }
        }
        all.sort_by_key(|(tenant, _, kept)| (*tenant, std::cmp::Reverse(*kept)));
        all
    }

    /// The tenant's own value, or the one that is set as the default.
    pub fn own_value(&self, tenant: Option<&TenantId>, name: &str) -> Option<u64> {
        let record = match tenant {
            Some(tenant) => self.records.get(tenant)?,
            None => &self.default,
        };
        if name == SHARDS {
            return record.spread?.wanted.map(u64::from);
        }
        record.settings.get(name).copied()
    }

    /// The ingest settings of a tenant, or the default ones.
    pub fn ingest(&self, tenant: Option<&TenantId>) -> &str {
        let own = tenant.and_then(|tenant| self.records.get(tenant)).filter(|own| !own.ingest.is_empty());
        &own.unwrap_or(&self.default).ingest
    }

    /// Replaces the ingest settings. Returns a description of the change, if there was one.
    pub(crate) fn set_ingest(&mut self, tenant: Option<&TenantId>, text: String) -> Option<String> {
        let record = match tenant {
            Some(tenant) => self.records.entry(tenant.clone()).or_default(),
            None => &mut self.default,
        };
        let is_new = record.ingest != text;
        record.ingest = text;
        self.records.retain(|_, record| *record != TenantRecord::default());
        is_new.then(|| format!("{}: new ingest settings", whose(tenant)))
    }

    /// Returns a tenant's current shuffle shard size.
    pub fn spread(&self, tenant: &TenantId) -> Spread {
        let own = self.records.get(tenant).and_then(|record| record.spread);
        own.or(self.default.spread).unwrap_or_default().now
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
            let setting = TenantSetting::named(name).expect("every limit has its setting");
            limit.set(self.value(tenant, setting));
        }
        limits
    }

    /// Returns whether a [`SettingUnit::Boolean`] setting is enabled for a tenant.
    pub fn is_on(&self, tenant: &TenantId, name: &str) -> bool {
        let setting = TenantSetting::named(name).expect("it is in the table");
        self.value(Some(tenant), setting) != 0
    }

    /// Returns a copy with the changes applied.
    #[must_use]
    pub fn with(&self, tenant: Option<&TenantId>, changes: &TenantChanges) -> Self {
        let mut changed = self.clone();
        changed.set(tenant, changes, self.widened);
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
        let default_spread = self.default.spread.unwrap_or_default();
        let record = match tenant {
            Some(tenant) => self.records.entry(tenant.clone()).or_default(),
            None => &mut self.default,
        };
        for (name, value) in changes {
            match value {
                _ if name == SHARDS => {
                    let wanted = value.map(|value| u16::try_from(value).unwrap_or(u16::MAX));
                    let follower = TenantSpread { wanted: None, ..default_spread };
                    if wanted.is_some() || record.spread.is_some() {
                        record.spread.get_or_insert(follower).wanted = wanted;
                    }
                }
                Some(value) => _ = record.settings.insert(name.clone(), *value),
                None => _ = record.settings.remove(name),
            }
        }
        self.widen(version);
        self.records.retain(|_, record| *record != TenantRecord::default());
        if *self == before {
            return None;
        }
        let words = changes.iter().map(|(name, value)| match (TenantSetting::named(name), value) {
            (Some(setting), Some(value)) => format!("{name}={}", setting.text(*value)),
            (None, Some(value)) => format!("{name}={value}"),
            (_, None) => format!("{name} back to the default"),
        });
        let whose = whose(tenant);
        Some(format!("{whose}: {}", words.collect::<Vec<_>>().join(", ")))
    }

    fn default_wanted(&self) -> u16 {
        self.default.spread.and_then(|spread| spread.wanted).unwrap_or(0)
    }

    fn spreads_mut(&mut self) -> impl Iterator<Item = &mut TenantSpread> {
        let own = self.records.values_mut().filter_map(|record| record.spread.as_mut());
        own.chain(self.default.spread.as_mut())
    }

    /// Extends reads to all desired shards.
    fn widen(&mut self, version: u64) {
        let default = self.default_wanted();
        let mut is_wider = false;
        for spread in self.spreads_mut() {
            let wanted = spread.wanted.unwrap_or(default);
            let wider = widest(spread.now.read, wanted);
            is_wider |= wider != spread.now.read;
            spread.now.read = wider;
        }
        if is_wider {
            self.widened = version;
        }
    }

    /// Whether the number of shards of any tenant is still to change.
    pub fn is_spreading(&self) -> bool {
        let default = self.default_wanted();
        let mut spreads = self.records.values().chain([&self.default]).filter_map(|record| record.spread);
        spreads.any(|spread| spread.now.written != spread.wanted.unwrap_or(default))
    }

    /// Switches writes to the desired shards, once enough nodes have version `widened` and therefore query
    /// them.
    pub(crate) fn use_spreads(&mut self, widened: u64, at_ms: i64) -> Option<String> {
        if self.widened != widened || !self.is_spreading() {
            return None;
        }
        self.required = widened;
        let default = self.default_wanted();
        for spread in self.spreads_mut() {
            let wanted = spread.wanted.unwrap_or(default);
            if wanted != spread.now.written && widest(wanted, spread.now.written) != wanted {
                spread.narrowed_ms = at_ms;
            }
            spread.now.written = wanted;
        }
        Some("series now go to the new number of shards".to_owned())
    }

    /// The tenants whose queries can read fewer shards, because their samples in the others have expired. `None`
    /// stands for the default.
    pub fn narrowable(&self, now_ms: i64) -> BTreeSet<Option<TenantId>> {
        let of_series = self.kept_of_series();
        let longest = |tenant: Option<&TenantId>| {
            let own = of_series.iter().filter(|(of, ..)| Some(*of) == tenant).flat_map(|(.., kept)| *kept);
            self.kept(tenant).into_iter().chain(own).max().unwrap_or(FOR_EVER)
        };
        let is_due = |spread: &TenantSpread, kept: u64| {
            let gone = kept.saturating_add(SURELY_GONE_MS);
            let since = u64::try_from(now_ms.saturating_sub(spread.narrowed_ms)).unwrap_or(0);
            spread.now.read != spread.now.written && kept != FOR_EVER && since > gone
        };
        let own = self.records.iter().filter(|(tenant, record)| {
            record.spread.as_ref().is_some_and(|spread| is_due(spread, longest(Some(tenant))))
        });
        // All tenants without their own number of shards use the default, however long their samples are kept.
        let followers = self.records.iter().filter(|(_, record)| record.spread.is_none());
        let kept = followers.map(|(tenant, _)| longest(Some(tenant))).chain([longest(None)]);
        let kept = kept.max().unwrap_or(FOR_EVER);
        let default = self.default.spread.as_ref().is_some_and(|spread| is_due(spread, kept));
        own.map(|(tenant, _)| Some(tenant.clone())).chain(default.then_some(None)).collect()
    }

    /// Lets queries read only the shards that writes use, if the others have no samples any more.
    pub(crate) fn narrow(&mut self, at_ms: i64) -> Option<String> {
        let due = self.narrowable(at_ms);
        if due.is_empty() || self.is_spreading() {
            return None;
        }
        for tenant in &due {
            let record = match tenant {
                Some(tenant) => self.records.get_mut(tenant),
                None => Some(&mut self.default),
            };
            if let Some(spread) = record.and_then(|record| record.spread.as_mut()) {
                spread.now.read = spread.now.written;
            }
        }
        // A tenant whose size has converged to the default needs no override.
        let default = self.default.spread.unwrap_or_default().now;
        for record in self.records.values_mut() {
            let is_like_default = |spread: &TenantSpread| {
                spread.wanted.is_none() && spread.now == default && default.read == default.written
            };
            record.spread = record.spread.filter(|spread| !is_like_default(spread));
        }
        self.records.retain(|_, record| *record != TenantRecord::default());
        Some(format!(
            "queries of {} tenants read fewer shards, because the others have no samples of them any more",
            due.len()
        ))
    }
}

fn whose(tenant: Option<&TenantId>) -> String {
    tenant.map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"))
}

/// Returns the larger of two shard counts, where 0 means all shards.
fn widest(a: u16, b: u16) -> u16 {
    if a == 0 || b == 0 { 0 } else { a.max(b) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{RETENTION_HALF_HOURS, RETENTION_QUARTER_DAYS, UNLIMITED};

    const NOW: i64 = 1_800_000_000_000;
    const DAY: i64 = 24 * 3_600_000;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    fn set(tenants: &mut Tenants, whose: Option<&str>, name: &str, value: Option<u64>) -> Option<String> {
        let version = tenants.widened + 1;
        let whose = whose.map(tenant);
        tenants.set(whose.as_ref(), &BTreeMap::from([(name.to_owned(), value)]), version)
    }

    fn spread_of(tenants: &Tenants, name: &str) -> (u16, u16) {
        let Spread { written, read } = tenants.spread(&tenant(name));
        (written, read)
    }

    #[test]
    fn what_a_tenant_lacks_it_has_from_the_default() {
        let mut tenants = Tenants::default();
        let retention = TenantSetting::named(RETENTION).expect("there");
        let of = |tenants: &Tenants, name| retention.text(tenants.value(Some(&tenant(name)), retention));
        assert_eq!(of(&tenants, "a"), "30d");
        let words = set(&mut tenants, None, RETENTION, Some(30 * DAY_MS));
        assert_eq!(words.as_deref(), Some("all tenants: retention=30d"));
        assert_eq!(set(&mut tenants, None, RETENTION, Some(30 * DAY_MS)), None, "it is so already");
        set(&mut tenants, Some("a"), RETENTION, Some(FOR_EVER));
        assert_eq!((of(&tenants, "a"), of(&tenants, "b")), ("forever".into(), "30d".into()));
        set(&mut tenants, Some("a"), "labels_per_series_max", Some(7));
        assert_eq!(tenants.limits(&tenant("a")).labels_per_series_max, 7);
        assert_eq!(tenants.limits(&tenant("b")), Limits::default());
        for name in [RETENTION, "labels_per_series_max"] {
            set(&mut tenants, Some("a"), name, None);
        }
        assert_eq!(tenants.records, BTreeMap::new(), "nothing is left of it");
    }

    #[test]
    fn a_few_samples_are_kept_for_longer_and_some_series_for_other_times() {
        let (mut tenants, a) = (Tenants::default(), tenant("a"));
        let days = |kept: [u64; 4]| kept.map(|ms| ms / DAY_MS);
        assert_eq!(days(tenants.kept(Some(&a))), [30, 90, 730, 0]);
        set(&mut tenants, None, RETENTION, Some(10 * DAY_MS));
        assert_eq!(
            days(tenants.kept(Some(&a))),
            [10, 10, 10, 0],
            "whoever sets a time means all that is kept"
        );
        set(&mut tenants, None, RETENTION_QUARTER_DAYS, Some(900 * DAY_MS));
        assert_eq!(days(tenants.kept(Some(&a))), [10, 10, 900, 0]);
        set(&mut tenants, Some("a"), RETENTION, Some(5 * DAY_MS));
        assert_eq!(days(tenants.kept(Some(&a))), [5, 5, 5, 0]);
        set(&mut tenants, Some("a"), RETENTION_HALF_HOURS, Some(6 * DAY_MS));

        set(&mut tenants, Some("a"), r#"retention{job="debug"}"#, Some(DAY_MS));
        set(&mut tenants, Some("a"), r#"retention_quarter_days{job="audit"}"#, Some(4000 * DAY_MS));
        let of_series: Vec<_> =
            tenants.kept_of_series().into_iter().map(|(_, selector, kept)| (selector, days(kept))).collect();
        let wanted = [(r#"{job="audit"}"#, [5, 6, 4000, 0]), (r#"{job="debug"}"#, [1, 1, 1, 0])];
        assert_eq!(of_series, wanted, "what is not set for series is that of the tenant");
        assert!(TenantSetting::named("retention{}").is_some() && TenantSetting::named("shards{}").is_none());
    }

    #[test]
    fn no_limit_has_a_word() {
        let setting = TenantSetting::named("series_max").expect("there");
        assert!(setting.accepts(UNLIMITED) && setting.text(UNLIMITED) == "unlimited");
        let setting = TenantSetting::named("past_max").expect("there");
        assert_eq!(setting.text(setting.built_in()), "forever");
        assert!(!TenantSetting::named("shards").expect("there").accepts(UNLIMITED));
    }

    #[test]
    fn queries_ask_more_shards_before_series_go_there_and_for_as_long_as_they_are_kept() {
        let mut tenants = Tenants { default: spread_over(8, 8), ..Tenants::default() };
        set(&mut tenants, None, RETENTION, Some(15 * DAY_MS));
        set(&mut tenants, Some("a"), SHARDS, Some(16));
        assert_eq!((spread_of(&tenants, "a"), spread_of(&tenants, "b")), ((8, 16), (8, 8)));
        assert_eq!(tenants.use_spreads(tenants.widened + 1, NOW), None, "it was widened once more meanwhile");
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!((spread_of(&tenants, "a"), tenants.required), ((16, 16), tenants.widened));

        set(&mut tenants, Some("a"), SHARDS, None);
        assert_eq!(spread_of(&tenants, "a"), (16, 16));
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(spread_of(&tenants, "a"), (8, 16), "its samples are still there");
        set(&mut tenants, None, SHARDS, Some(0));
        assert_eq!((spread_of(&tenants, "a"), spread_of(&tenants, "b")), ((8, 0), (8, 0)), "it follows");
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(spread_of(&tenants, "a"), (0, 0));

        set(&mut tenants, Some("a"), SHARDS, Some(4));
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(tenants.narrow(NOW + 16 * DAY), None);
        tenants.narrow(NOW + 18 * DAY).expect("nothing is left in the others");
        assert_eq!(spread_of(&tenants, "a"), (4, 4));
        set(&mut tenants, Some("a"), RETENTION, Some(FOR_EVER));
        set(&mut tenants, Some("a"), SHARDS, Some(2));
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(tenants.narrow(NOW + 9999 * DAY), None);
    }

    fn spread_over(written: u16, read: u16) -> TenantRecord {
        TenantRecord { spread: Some(TenantSpread::new(written, read)), ..TenantRecord::default() }
    }

    fn covers(read: u16, written: u16) -> bool {
        read == 0 || (written != 0 && written <= read)
    }

    proptest! {
        /// After any sequence of changes, queries with the required version read every shard that still has
        /// samples.
        #[test]
        fn queries_miss_nothing(steps in proptest::collection::vec((0_u8..4, 0_u8..3, 0_u16..5), 1..30)) {
            let mut tenants = Tenants::default();
            let mut written: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
            for (version, (kind, whose, shards)) in (1..).zip(steps) {
                let whose = [None, Some("a"), Some("b")][usize::from(whose)];
                let value = (shards < 4).then_some(u64::from(shards));
                let changes = BTreeMap::from([(SHARDS.to_owned(), value)]);
                match kind {
                    0 => _ = tenants.use_spreads(tenants.widened, NOW),
                    _ => _ = tenants.set(whose.map(tenant).as_ref(), &changes, version),
                }
                for name in ["a", "b", "c"] {
                    let (now, read) = spread_of(&tenants, name);
                    written.entry(name).or_default().insert(now);
                    let all = written[name].iter().all(|written| covers(read, *written));
                    prop_assert!(all, "{name}: {written:?} in {tenants:?}");
                }
                prop_assert!(tenants.required <= tenants.widened);
            }
        }
    }
}
