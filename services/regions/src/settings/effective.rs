//! Makes a standby's settings equal to those in effect in its primary, including the defaults of that cluster. The code is pure.
//!
//! The standby stores a value for the tenant wherever its own defaults give another one. A value that its operator has set
//! for the tenant stays.

use std::collections::{BTreeMap, BTreeSet};

use saturn_api::parse_setting;
use saturn_model::TenantId;
use saturn_ring::{
    ARCHIVE_RETENTION, RETENTION, TENANT_SETTINGS, TenantChanges, TenantConfigs, TenantSetting, is_retention,
};

/// The paths of the documents with the tenant's own settings, and with those in effect.
pub(super) const LIMITS: &str = "limits/";
pub(super) const EFFECTIVE: &str = "effective/";

/// The settings of the peer at one time.
#[derive(Clone, Default)]
pub(super) struct PeerValues {
    effective: BTreeMap<&'static str, u64>,
    /// The settings that are the tenant's own there.
    own: BTreeSet<String>,
}

impl PeerValues {
    /// Adds or removes a document, given by its path and its summary.
    pub(super) fn update(&mut self, path: &str, summary: Option<&str>) {
        if let Some(name) = path.strip_prefix(LIMITS) {
            match summary {
                Some(_) => self.own.insert(name.to_owned()),
                None => self.own.remove(name),
            };
        } else if let Some(setting) = path.strip_prefix(EFFECTIVE).and_then(TenantSetting::by_name) {
            let parse = |text| parse_setting(setting.unit, text).ok();
            match summary.and_then(parse) {
                Some(value) => self.effective.insert(setting.name, value),
                None => self.effective.remove(setting.name),
            };
        }
    }
}

/// Whether samples expire by a setting, on the nodes or in the archive.
fn is_period(setting: &TenantSetting) -> bool {
    is_retention(setting.name) || setting.name == ARCHIVE_RETENTION
}

/// One poll of a tenant's settings.
pub(super) struct Adoption<'a> {
    pub(super) configs: &'a TenantConfigs,
    pub(super) tenant: &'a TenantId,
    /// The peer's settings in the last poll, and now.
    pub(super) before: &'a PeerValues,
    pub(super) now: &'a PeerValues,
    /// Whether this is the tenant's home region, in which the peer may be a former standby.
    pub(super) is_home: bool,
}

impl Adoption<'_> {
    /// Completes `changes`, which are the adopted changes of the tenant's own settings in the peer.
    pub(super) fn complete(&self, mut changes: TenantChanges) -> TenantChanges {
        let tenant = Some(self.tenant);
        // The former standby has stored the defaults of this cluster, which must go on applying here.
        changes.retain(|name, value| {
            let is_default = self.configs.own_value(tenant, name).is_none()
                && TENANT_SETTINGS
                    .iter()
                    .any(|setting| setting.name == name && Some(self.here(setting)) == *value);
            !(self.is_home && is_default)
        });

        // The raw retention comes first, because it can change the tiers.
        let mut after = self.configs.with_changes(tenant, &changes);
        for setting in TENANT_SETTINGS.iter() {
            let Some(theirs) = self.now.effective.get(setting.name).copied() else { continue };
            let follows = changes.contains_key(setting.name) || self.follows(setting, theirs);
            let target = if follows { theirs } else { self.here(setting) };

            let may_inherit = follows && !self.now.own.contains(setting.name);
            for value in may_inherit.then_some(None).into_iter().chain([Some(target)]) {
                if after.value(tenant, setting) != target {
                    changes.insert(setting.name.to_owned(), value);
                    after = self.configs.with_changes(tenant, &changes);
                }
            }
        }
        changes
    }

    fn here(&self, setting: &TenantSetting) -> u64 {
        self.configs.value(Some(self.tenant), setting)
    }

    fn was_equal(&self, setting: &TenantSetting) -> bool {
        self.before.effective.get(setting.name) == Some(&self.here(setting))
    }

    fn follows(&self, setting: &TenantSetting, theirs: u64) -> bool {
        // Only a new standby has no history that an old difference in retention could delete.
        let is_new_standby = !self.is_home && !self.before.effective.contains_key(setting.name);
        let would_delete = is_period(setting) && theirs < self.here(setting) && !is_new_standby;
        self.was_equal(setting)
            || !self.is_chosen_here(setting) && !self.now.own.contains(setting.name) && !would_delete
    }

    /// Whether the operator has set the value for the tenant, or the `retention` from which a tier follows.
    fn is_chosen_here(&self, setting: &TenantSetting) -> bool {
        let is_own = |name| self.configs.own_value(Some(self.tenant), name).is_some();
        let raw = TenantSetting::by_name(RETENTION).expect("it is in the table");
        is_own(setting.name) || is_period(setting) && is_own(RETENTION) && !self.was_equal(raw)
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::{RETENTION_6H, RETENTION_30M};

    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn days(settings: &[(&str, u64)]) -> TenantChanges {
        settings.iter().map(|(name, days)| ((*name).to_owned(), Some(days * DAY_MS))).collect()
    }

    fn cluster(raw_days: u64) -> TenantConfigs {
        let defaults = days(&[(RETENTION, raw_days), (RETENTION_30M, 90), (RETENTION_6H, 730)]);
        TenantConfigs::default().with_changes(None, &defaults)
    }

    fn shop() -> TenantId {
        TenantId::new("shop").unwrap()
    }

    fn values(configs: &TenantConfigs) -> PeerValues {
        let mut values = PeerValues::default();
        for setting in TENANT_SETTINGS.iter() {
            let text = setting.format_value(configs.value(Some(&shop()), setting));
            values.update(&format!("{EFFECTIVE}{}", setting.name), Some(&text));
            let own = configs.own_value(Some(&shop()), setting.name);
            values.update(&format!("{LIMITS}{}", setting.name), own.map(|_| ""));
        }
        assert_eq!(values.effective.len(), TENANT_SETTINGS.len());
        values
    }

    fn poll(configs: &TenantConfigs, before: &PeerValues, now: &PeerValues, is_home: bool) -> TenantConfigs {
        let changes =
            Adoption { configs, tenant: &shop(), before, now, is_home }.complete(TenantChanges::new());
        configs.with_changes(Some(&shop()), &changes)
    }

    #[test]
    fn a_standby_follows_the_defaults_of_its_primary() {
        let mut standby = cluster(30);
        let mut before = PeerValues::default();
        for raw_days in [7, 1825, 30] {
            let now = values(&cluster(raw_days));
            standby = poll(&standby, &before, &now, false);
            assert_eq!(values(&standby).effective, now.effective, "{raw_days}");
            assert_eq!(poll(&standby, &now, &now, false), standby);
            before = now;
        }
    }

    #[test]
    fn an_existing_standby_adopts_only_a_longer_retention() {
        for (primary_days, expected_days) in [(60, 60), (7, 30)] {
            let primary = values(&cluster(primary_days));
            let standby = poll(&cluster(30), &primary, &primary, false);
            assert_eq!(standby.retentions(Some(&shop())).raw, expected_days * DAY_MS);
        }
    }

    #[test]
    fn a_short_retention_of_the_standby_stays_there() {
        let home = cluster(1825);
        let standby = cluster(30).with_changes(Some(&shop()), &days(&[(RETENTION, 3)]));
        assert_eq!(poll(&standby, &values(&home), &values(&home), false), standby);

        for before in [PeerValues::default(), values(&standby)] {
            assert_eq!(poll(&home, &before, &values(&standby), true), home);
        }
    }
}
