//! The retention periods that follow from the tenant settings.
//!
//! A tenant or a selector that sets only `retention` says something about its tiers too. A period above the inherited one
//! asks for more raw samples, so the inherited tiers stay. Any other limits all data, so the tiers end with it.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::settings::{ARCHIVE_RETENTION, FOREVER, RETENTION, split_selector, tier_of};
use saturn_model::{TenantId, Tier};

use super::tenants::{TenantChanges, TenantConfigs};

/// The retention of raw samples and of each tier, in milliseconds or [`FOREVER`](crate::FOREVER). Longer raw
/// retentions sort later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Retentions {
    /// The retention of raw samples.
    pub raw: u64,
    /// In the order of [`Tier::ALL`]. 0 disables an optional tier.
    pub tiers: [u64; Tier::COUNT],
}

impl Retentions {
    fn from_settings(value: impl Fn(&str) -> u64) -> Self {
        Self { raw: value(RETENTION), tiers: Tier::ALL.map(|tier| value(tier.setting())) }
    }

    /// The longer retention of raw samples, and of each tier.
    #[must_use]
    pub fn longest_of_each(self, other: Self) -> Self {
        let tiers = std::array::from_fn(|tier| self.tiers[tier].max(other.tiers[tier]));
        Self { raw: self.raw.max(other.raw), tiers }
    }

    /// The time for which any data is kept.
    pub fn longest(&self) -> u64 {
        self.tiers.into_iter().fold(self.raw, u64::max)
    }
}

/// Whether a setting, with or without a selector, is the retention of raw samples or of a tier.
pub fn is_retention(name: &str) -> bool {
    let name = split_selector(name).map_or(name, |(name, _)| name);
    name == RETENTION || tier_of(name).is_some()
}

impl TenantConfigs {
    /// Returns a tenant's retention of raw samples and of each tier.
    pub fn retentions(&self, tenant: Option<&TenantId>) -> Retentions {
        Retentions::from_settings(|name| self.value_by_name(tenant, name))
    }

    /// Returns the per-series retention overrides as tenant, selector and retentions, sorted by tenant and with the
    /// longest raw retention first.
    pub fn series_retentions(&self) -> Vec<(&TenantId, &str, Retentions)> {
        let mut all = Vec::new();
        for (tenant, record) in &self.records {
            let settings = record.settings.keys().filter_map(|name| split_selector(name));
            let selectors = settings.filter(|(name, _)| is_retention(name)).map(|(_, selector)| selector);
            for selector in selectors.collect::<BTreeSet<_>>() {
                let retention = Retentions::from_settings(|name| {
                    let own = self.configured_value(Some(tenant), name, selector);
                    own.unwrap_or_else(|| self.value_by_name(Some(tenant), name))
                });
                all.push((tenant, selector, retention));
            }
        }
        all.sort_by_key(|(tenant, _, retention)| (*tenant, std::cmp::Reverse(*retention)));
        all
    }

    /// How long the archive keeps the samples of the tenants that limit this. It keeps at least all that the nodes do.
    pub fn archive_retentions(&self) -> BTreeMap<TenantId, u64> {
        let of_tenant = |tenant: &TenantId| {
            let set = self.value_by_name(Some(tenant), ARCHIVE_RETENTION);
            (set != FOREVER).then(|| (tenant.clone(), set.max(self.retentions(Some(tenant)).longest())))
        };
        let mut all: BTreeMap<TenantId, u64> = self.records.keys().filter_map(of_tenant).collect();
        for (tenant, _, retentions) in self.series_retentions() {
            all.entry(tenant.clone()).and_modify(|ms| *ms = retentions.longest().max(*ms));
        }
        all.retain(|_, ms| *ms != FOREVER);
        all
    }

    /// The retention in the archive that follows from a tenant's own `retention`, unless one is set for all tenants.
    pub(super) fn implied_archive_retention(&self, tenant: Option<&TenantId>) -> Option<u64> {
        self.own_value(Some(tenant?), RETENTION)?;
        self.own_value(None, ARCHIVE_RETENTION).is_none().then(|| self.retentions(tenant).longest())
    }

    /// The retention of a tier that follows from the `retention` of a tenant or a selector, if that is set.
    pub(super) fn implied_retention(
        &self,
        tenant: Option<&TenantId>,
        tier: Tier,
        selector: &str,
    ) -> Option<u64> {
        let raw = self.own_value(tenant, &format!("{RETENTION}{selector}"))?;
        let inherited = self.extended_value(tenant, selector, tier.setting()).unwrap_or(0);
        Some(if tier.is_optional() { inherited } else { inherited.max(raw) })
    }

    /// The inherited value of a setting, if a tenant or a selector has a `retention` above the inherited one.
    fn extended_value(&self, tenant: Option<&TenantId>, selector: &str, name: &str) -> Option<u64> {
        let tenant = tenant?;
        let raw = self.own_value(Some(tenant), &format!("{RETENTION}{selector}"))?;
        let parent = (!selector.is_empty()).then_some(tenant);
        (raw > self.value_by_name(parent, RETENTION)).then(|| self.value_by_name(parent, name))
    }

    /// Raising an inherited `retention` can overtake that of a tenant or a selector, whose tiers would then end with its
    /// raw samples. Returns the settings that keep those tiers, by tenant.
    pub fn tiers_to_keep(
        &self,
        tenant: Option<&TenantId>,
        changes: &TenantChanges,
    ) -> BTreeMap<TenantId, TenantChanges> {
        let mut kept: BTreeMap<TenantId, TenantChanges> = BTreeMap::new();
        if !changes.contains_key(RETENTION) {
            return kept;
        }

        let after = self.with_changes(tenant, changes);
        for (owner, record) in &after.records {
            let is_named = |name: &String| tenant == Some(owner) && changes.contains_key(name);
            let unchanged = record.settings.keys().filter(|name| !is_named(name));
            let selectors = unchanged.filter_map(|name| name.strip_prefix(RETENTION));
            for selector in selectors.filter(|rest| rest.is_empty() || rest.starts_with('{')) {
                let extends =
                    |configs: &Self| configs.extended_value(Some(owner), selector, RETENTION).is_some();
                if !extends(self) || extends(&after) {
                    continue;
                }

                for tier in Tier::ALL {
                    let name = format!("{}{selector}", tier.setting());
                    let before = self.implied_retention(Some(owner), tier, selector);
                    let is_implied = !record.settings.contains_key(&name) && !is_named(&name);
                    if is_implied && before > after.implied_retention(Some(owner), tier, selector) {
                        kept.entry(owner.clone()).or_default().insert(name, before);
                    }
                }
            }
        }
        kept
    }

    /// Returns a copy with the changes applied, and with the [tiers to keep](Self::tiers_to_keep).
    #[must_use]
    pub fn with_changes_keeping_tiers(&self, tenant: Option<&TenantId>, changes: &TenantChanges) -> Self {
        let keep = |configs: Self, (owner, tiers)| configs.with_changes(Some(&owner), &tiers);
        self.tiers_to_keep(tenant, changes).into_iter().fold(self.with_changes(tenant, changes), keep)
    }

    /// Gives a new epoch to each replicated tenant whose retention differs from that `before` a change of `subject`.
    /// Its peer then compares the copies, even if the change is undone before the peer has seen it.
    pub(super) fn begin_epochs_after_retention_change(&mut self, before: &Self, subject: Option<&TenantId>) {
        let replicated = self.records.iter().filter(|(_, record)| record.replication.is_some());
        let changed: Vec<TenantId> = replicated
            .filter(|(tenant, record)| match subject {
                None => self.retentions(Some(tenant)) != before.retentions(Some(tenant)),
                Some(subject) => {
                    let earlier = before.records.get(subject).into_iter().flat_map(|record| &record.settings);
                    let own = record.settings.iter().filter(|(name, _)| is_retention(name));
                    subject == *tenant && own.ne(earlier.filter(|(name, _)| is_retention(name)))
                }
            })
            .map(|(tenant, _)| tenant.clone())
            .collect();

        for tenant in &changed {
            if let Some(state) = &mut self.record_mut(Some(tenant)).replication {
                state.copy.epoch = state.copy.epoch.wrapping_add(1);
                // An update that was prepared before must not undo this.
                state.revision = state.revision.wrapping_add(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RETENTION_6H, RETENTION_30M};
    use saturn_model::settings::DAY_MS;

    fn days(settings: &[(&str, u64)]) -> TenantChanges {
        settings.iter().map(|(name, days)| ((*name).to_owned(), Some(days * DAY_MS))).collect()
    }

    fn standard(Retentions { raw, tiers }: Retentions) -> [u64; 3] {
        [raw, tiers[Tier::THIRTY_MINUTES.index()], tiers[Tier::SIX_HOURS.index()]].map(|ms| ms / DAY_MS)
    }

    #[test]
    fn a_longer_retention_keeps_the_inherited_tiers() {
        let shop = TenantId::new("shop").expect("valid");
        let hourly = Tier::ONE_HOUR.setting();
        let defaults = TenantConfigs::default().with_changes(None, &days(&[(hourly, 400)]));

        for (raw, expected, expected_hourly) in [(180, [180, 180, 730], 400), (7, [7, 7, 7], 0)] {
            let configs = defaults.with_changes(Some(&shop), &days(&[(RETENTION, raw)]));
            let retentions = configs.retentions(Some(&shop));
            assert_eq!(standard(retentions), expected);
            assert_eq!(retentions.tiers[Tier::ONE_HOUR.index()], expected_hourly * DAY_MS);

            let selector = defaults.with_changes(Some(&shop), &days(&[("retention{job=\"a\"}", raw)]));
            assert_eq!(selector.series_retentions()[0].2, retentions);
        }
    }

    #[test]
    fn raising_the_default_shortens_no_tier_of_a_tenant() {
        let shop = TenantId::new("shop").expect("valid");
        let configs = TenantConfigs::default()
            .with_changes(None, &days(&[(RETENTION, 30), (RETENTION_30M, 90), (RETENTION_6H, 730)]))
            .with_changes(Some(&shop), &days(&[(RETENTION, 60)]));
        assert!(configs.tiers_to_keep(None, &days(&[(RETENTION, 59)])).is_empty());
        assert!(configs.tiers_to_keep(Some(&shop), &days(&[(RETENTION, 7)])).is_empty());

        let kept = configs.tiers_to_keep(None, &days(&[(RETENTION, 60)]));
        assert_eq!(kept, [(shop, days(&[(RETENTION_30M, 90), (RETENTION_6H, 730)]))].into());
    }
}
