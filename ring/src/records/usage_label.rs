//! The label that divides a tenant's series into groups, and the limits of these groups.
//!
//! The values of settings are numbers, so `usage_label=team` is stored as `usage_label{team}=1`.

use saturn_model::TenantId;
use saturn_model::settings::{SERIES_PER_GROUP_MAX, USAGE_LABEL, split_selector};

use super::tenants::{TenantChanges, TenantConfigs, TenantRecord};

impl TenantRecord {
    /// The stored names of the setting. There is at most one, unless two changes were made at once.
    fn usage_label_names(&self) -> impl Iterator<Item = &String> {
        let from_setting = self.settings.range(USAGE_LABEL.to_owned()..).map(|(name, _)| name);
        from_setting.take_while(|name| name.starts_with(USAGE_LABEL))
    }
}

impl TenantConfigs {
    /// The name under which `usage_label` is stored with a label.
    pub fn usage_label_name(label: &str) -> String {
        format!("{USAGE_LABEL}{{{label}}}")
    }

    fn record_of(&self, tenant: Option<&TenantId>) -> Option<&TenantRecord> {
        tenant.map_or(Some(&self.default), |tenant| self.records.get(tenant))
    }

    /// Whether a tenant, or the default, sets `usage_label` itself.
    pub fn has_own_usage_label(&self, tenant: Option<&TenantId>) -> bool {
        self.record_of(tenant).is_some_and(|record| record.usage_label_names().next().is_some())
    }

    /// The usage label that is in effect for a tenant, or by default.
    pub fn usage_label(&self, tenant: Option<&TenantId>) -> Option<&str> {
        let mut records = self.record_of(tenant).into_iter().chain([&self.default]);
        let name = records.find_map(|record| record.usage_label_names().next())?;
        split_selector(name)?.1.strip_prefix('{')?.strip_suffix('}')
    }

    /// Completes changes of the usage label with the removal of the former one.
    pub fn replace_usage_label(&self, tenant: Option<&TenantId>, changes: &mut TenantChanges) {
        if changes.keys().any(|name| name.starts_with(USAGE_LABEL)) {
            for former in self.record_of(tenant).into_iter().flat_map(TenantRecord::usage_label_names) {
                changes.entry(former.clone()).or_insert(None);
            }
        }
    }

    /// The series limits that a tenant sets for some of its groups, each with its selector.
    pub fn group_limits(&self, tenant: Option<&TenantId>) -> impl Iterator<Item = (&str, u64)> {
        let settings = self.record_of(tenant).into_iter().flat_map(|record| &record.settings);
        settings.filter_map(|(name, limit)| match split_selector(name)? {
            (SERIES_PER_GROUP_MAX, selector) => Some((selector, *limit)),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_replaces_the_former_one() {
        let shop = TenantId::new("shop").expect("valid");
        let set = |configs: &TenantConfigs, tenant, name: String, value| {
            let mut changes = TenantChanges::from([(name, value)]);
            configs.replace_usage_label(tenant, &mut changes);
            configs.with_changes(tenant, &changes)
        };
        let mut configs =
            set(&TenantConfigs::default(), None, TenantConfigs::usage_label_name("team"), Some(1));
        assert_eq!(configs.usage_label(Some(&shop)), Some("team"));

        for (name, value, expected) in [
            (TenantConfigs::usage_label_name("app"), Some(1), Some("app")),
            (TenantConfigs::usage_label_name("owner"), Some(1), Some("owner")),
            (USAGE_LABEL.to_owned(), Some(0), None),
            (TenantConfigs::usage_label_name("app"), Some(1), Some("app")),
            (USAGE_LABEL.to_owned(), None, Some("team")),
        ] {
            configs = set(&configs, Some(&shop), name, value);
            assert_eq!(configs.usage_label(Some(&shop)), expected);
        }
        assert!(configs.records.is_empty());
    }
}
