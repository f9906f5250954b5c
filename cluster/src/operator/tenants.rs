//! Operator commands that report and change tenant settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_model::settings::{
    ARCHIVE_RETENTION, FOREVER, NO_LABEL, RETENTION, SERIES_PER_GROUP_MAX, UNLIMITED, USAGE_LABEL, tier_of,
};
use saturn_model::{TenantId, format_duration};
use saturn_proto::report::{BlockedQueryReport, TenantReport, TenantSettingReport};
use saturn_ring::{
    BlockedQuery, MemberChange, TENANT_SETTINGS, TenantChanges, TenantConfigs, TenantControl, TenantSetting,
    is_retention, split_selector,
};

use crate::handle::{Cluster, ClusterError};
use crate::metadata::tenant_sync::{POLL_EVERY, POLL_FAST, keep_tiers, live_peers, push_placement};
use crate::operator::expiring::Expiry;

/// Within this time after they know it, nodes pass a change to their storage.
const APPLIED_WITHIN: Duration = POLL_EVERY.saturating_mul(2);
/// How long an operator waits for a change to be in force.
const IN_FORCE_WITHIN: Duration = Duration::from_secs(15);

/// The settings that release 0.4.0 would ignore.
const NEW_SETTINGS: [&str; 5] =
    ["evaluation_interval", "alert_interval", USAGE_LABEL, SERIES_PER_GROUP_MAX, ARCHIVE_RETENTION];
/// Maximum number of rules that block the queries of a tenant. Each query is compared with all of them.
const BLOCKED_QUERIES_MAX: usize = 100;

impl Cluster {
    /// Sets values for a tenant, or the defaults of all tenants. Returns when they are in force.
    ///
    /// # Errors
    /// If a value is invalid, if samples would expire against `expiry`, or if it is not in force yet.
    pub async fn set_tenant(
        &self,
        tenant: Option<TenantId>,
        mut changes: TenantChanges,
        expiry: Expiry,
    ) -> Result<(), ClusterError> {
        let leader_client = self.leader_client()?;
        leader_client.placement.load().tenants.replace_usage_label(tenant.as_ref(), &mut changes);
        // Only a serving node knows that the cluster has stored its first settings.
        self.validate_changes(&self.serving()?.handles.coordinator.tenants(), tenant.as_ref(), &changes)?;
        self.ensure_not_deleting(tenant.as_ref())?;

        if changes.keys().any(|name| is_retention(name) || name == ARCHIVE_RETENTION) {
            // This node may have missed a change that made the retention longer.
            self.fetch_from_majority().await;
            let current = Arc::clone(&leader_client.placement.load().tenants);
            let after = current.with_changes_keeping_tiers(tenant.as_ref(), &changes);
            self.check_expiry(tenant.as_ref(), &after, expiry).await?;
            keep_tiers(&leader_client, tenant.as_ref(), &changes).await?;
        }

        let change = MemberChange::SetTenant { tenant: tenant.clone(), changes: changes.clone() };
        self.commit_and_wait(change, |tenants| {
            changes.iter().all(|(name, value)| tenants.own_value(tenant.as_ref(), name) == *value)
                && !tenants.has_pending_shard_sizes()
        })
        .await
    }

    /// Replaces the ingest settings of a tenant, or the default ones, with YAML that the caller has
    /// validated. Returns when they are in force.
    ///
    /// # Errors
    ///
    /// If retained input would expire against `expiry`, or if they are not in force yet.
    pub async fn set_ingest(
        &self,
        tenant: Option<TenantId>,
        text: &str,
        expiry: Expiry,
    ) -> Result<(), ClusterError> {
        let after = self.serving()?.handles.coordinator.tenants().with_ingest(tenant.as_ref(), text);
        self.check_expiry(tenant.as_ref(), &after, expiry).await?;
        self.commit_and_wait(MemberChange::SetIngest(tenant.clone(), text.to_owned()), |tenants| {
            let record = tenant.as_ref().map_or(Some(&tenants.default), |tenant| tenants.records.get(tenant));
            record.map_or("", |record| &record.ingest) == text
        })
        .await
    }

    /// Blocks queries of a tenant, or of all tenants. Returns when the rule is in force.
    ///
    /// # Errors
    ///
    /// If there are too many rules, or if it is not in force yet.
    pub async fn block_query(
        &self,
        tenant: Option<TenantId>,
        rule: BlockedQuery,
    ) -> Result<(), ClusterError> {
        self.ensure_not_deleting(tenant.as_ref())?;
        let tenants = Arc::clone(&self.leader_client()?.placement.load().tenants);
        if tenants.blocked_queries(tenant.as_ref()).filter(|other| other.pattern != rule.pattern).count()
            >= BLOCKED_QUERIES_MAX
        {
            return Err(ClusterError::Invalid(format!(
                "the limit of {BLOCKED_QUERIES_MAX} blocked queries is reached: unblock some, or use a \
                 regular expression"
            )));
        }
        let control = TenantControl::BlockQuery(tenant.clone(), rule.clone());
        self.control_tenant(control, |tenants| own_rules(tenants, tenant.as_ref()).contains(&rule)).await
    }

    /// Removes the rule with this pattern. Returns when that is in force.
    ///
    /// # Errors
    ///
    /// If there is no such rule, or if the change is not in force yet.
    pub async fn unblock_query(&self, tenant: Option<TenantId>, pattern: &str) -> Result<(), ClusterError> {
        let has_rule = |tenants: &TenantConfigs| {
            own_rules(tenants, tenant.as_ref()).iter().any(|rule| rule.pattern == pattern)
        };
        if !has_rule(&self.leader_client()?.placement.load().tenants) {
            return Err(ClusterError::NotFound(
                "no blocked query has this pattern: see `saturnctl tenant show`".into(),
            ));
        }
        self.control_tenant(TenantControl::UnblockQuery(tenant.clone(), pattern.to_owned()), |tenants| {
            !has_rule(tenants)
        })
        .await
    }

    pub(super) async fn control_tenant(
        &self,
        control: TenantControl,
        is_done: impl Fn(&TenantConfigs) -> bool,
    ) -> Result<(), ClusterError> {
        self.commit_and_wait(MemberChange::ControlTenant(control), is_done).await
    }

    /// Checks that all members support this metadata version.
    ///
    /// # Errors
    ///
    /// Otherwise, with `what` as the beginning of the message.
    pub fn require_version(&self, version: u32, what: &str) -> Result<(), ClusterError> {
        if self.0.peer_health.metadata_version().get() >= version {
            return Ok(());
        }
        Err(ClusterError::Unavailable(format!(
            "{what} until all members run this version of saturn (err-saturn-upgrade-incomplete)"
        )))
    }

    pub(super) fn ensure_not_deleting(&self, tenant: Option<&TenantId>) -> Result<(), ClusterError> {
        match tenant.filter(|tenant| self.is_deleting(tenant)) {
            None => Ok(()),
            Some(tenant) => Err(ClusterError::Unsafe(format!(
                "tenant {tenant} is being deleted: wait until `saturnctl doctor` no longer lists it"
            ))),
        }
    }

    pub(super) async fn commit_and_wait(
        &self,
        change: MemberChange,
        is_done: impl Fn(&TenantConfigs) -> bool,
    ) -> Result<(), ClusterError> {
        let leader_client = self.leader_client()?;
        leader_client.change_members(change).await?;
        let began = Instant::now();
        while began.elapsed() < IN_FORCE_WITHIN {
            let placement = leader_client.placement.load();
            if is_done(&placement.tenants) {
                push_placement(
                    &leader_client,
                    &placement,
                    live_peers(&leader_client, &self.0.peer_health, &placement),
                )
                .await;
                tokio::time::sleep(APPLIED_WITHIN).await;
                return Ok(());
            }
            tokio::time::sleep(POLL_FAST).await;
        }
        Err(ClusterError::Unavailable(
            "the change is committed, but not yet in effect: too few members are reachable, or their disks \
             are full. It takes effect automatically once they recover; see `saturnctl doctor` \
             (err-saturn-change-pending)"
                .into(),
        ))
    }

    /// The settings of a tenant and their origins; with `None`, the defaults.
    ///
    /// # Errors
    /// If this node does not serve yet.
    pub fn tenant(&self, tenant: Option<&TenantId>) -> Result<TenantReport, ClusterError> {
        Ok(report_of(&self.serving()?.handles.coordinator.tenants(), tenant))
    }

    /// Returns the settings that a tenant would have after the `assumed` changes and then `changes`, without making any.
    ///
    /// # Errors
    ///
    /// If a value is invalid, or if this node does not serve yet.
    pub async fn preview_tenant(
        &self,
        assumed: &BTreeMap<Option<TenantId>, TenantChanges>,
        tenant: Option<&TenantId>,
        changes: &TenantChanges,
    ) -> Result<TenantReport, ClusterError> {
        let mut before = TenantConfigs::clone(&self.serving()?.handles.coordinator.tenants());
        for (tenant, changes) in assumed {
            validate_settings(changes, &TENANT_SETTINGS)?;
            let mut changes = changes.clone();
            before.replace_usage_label(tenant.as_ref(), &mut changes);
            before = before.with_changes_keeping_tiers(tenant.as_ref(), &changes);
        }

        let mut changes = changes.clone();
        before.replace_usage_label(tenant, &mut changes);
        self.validate_changes(&before, tenant, &changes)?;
        let after = before.with_changes_keeping_tiers(tenant, &changes);
        Ok(TenantReport {
            expiring: self.expiring(tenant, &before, &after).await?,
            ..report_of(&after, tenant)
        })
    }

    /// Checks changes of a tenant's settings, or of the defaults.
    fn validate_changes(
        &self,
        current: &TenantConfigs,
        tenant: Option<&TenantId>,
        changes: &TenantChanges,
    ) -> Result<(), ClusterError> {
        validate_settings(changes, &TENANT_SETTINGS)?;
        let is_changed = |setting: &str| changes.keys().any(|name| name.starts_with(setting));
        for name in NEW_SETTINGS.into_iter().filter(|name| is_changed(name)) {
            self.require_version(saturn_ring::SAFE_DEFAULTS_VERSION, &format!("cannot set {name}"))?;
        }
        if is_changed("dedup_interval") || is_changed("future_max") {
            check_dedup_intervals(&current.with_changes(tenant, changes))?;
        }
        if tenant.is_none()
            && changes.get(ARCHIVE_RETENTION).is_some_and(|ms| ms.is_some_and(|ms| ms != FOREVER))
        {
            return Err(ClusterError::Invalid(format!(
                "{ARCHIVE_RETENTION} can only be forever for all tenants: set it for one tenant, or use --archive.retention"
            )));
        }

        for name in changes.keys().filter(|name| !name.starts_with(USAGE_LABEL)) {
            let Some((setting, selector)) = split_selector(name) else { continue };
            if tenant.is_none() {
                let text = format!(
                    "invalid setting {}: a selector can be used only for a single tenant",
                    TenantSetting::shown_name(name)
                );
                return Err(ClusterError::Invalid(text));
            }
            let parsers = self.0.options.parsers;
            let parse = if setting == SERIES_PER_GROUP_MAX { parsers.label_filter } else { parsers.selector };
            parse(selector)
                .map_err(|error| ClusterError::Invalid(format!("invalid selector in {name}: {error}")))?;
        }
        if is_changed(USAGE_LABEL) || is_changed(SERIES_PER_GROUP_MAX) {
            self.check_group_limits(&current.with_changes(tenant, changes), tenant)?;
        }
        Ok(())
    }

    /// Rejects a limit of groups that would have no effect.
    fn check_group_limits(
        &self,
        configs: &TenantConfigs,
        tenant: Option<&TenantId>,
    ) -> Result<(), ClusterError> {
        let label = configs.usage_label(tenant);
        let has_limit =
            configs.own_value(tenant, SERIES_PER_GROUP_MAX).is_some_and(|limit| limit != UNLIMITED);
        if label.is_none() && (has_limit && tenant.is_some() || configs.group_limits(tenant).next().is_some())
        {
            return Err(ClusterError::Invalid(format!(
                "{SERIES_PER_GROUP_MAX} needs a {USAGE_LABEL}: set one, such as {USAGE_LABEL}=team, or unset the limit"
            )));
        }

        for (selector, _) in configs.group_limits(tenant) {
            let matchers = (self.0.options.parsers.label_filter)(selector).unwrap_or_default();
            if matchers.iter().any(|matcher| Some(matcher.name()) != label) {
                return Err(ClusterError::Invalid(format!(
                    "{SERIES_PER_GROUP_MAX}{selector} can select only by the {USAGE_LABEL}, which is {}",
                    label.unwrap_or_default()
                )));
            }
        }
        Ok(())
    }

    /// The defaults, and then the tenants that have their own values.
    ///
    /// # Errors
    /// If this node does not serve yet.
    pub fn tenants(&self) -> Result<Vec<TenantReport>, ClusterError> {
        let tenants = self.serving()?.handles.coordinator.tenants();
        let report = |tenant: &TenantId| {
            let own = |setting: &TenantSetting| {
                has_own(&tenants, Some(tenant), setting)
                    .then(|| effective_report(&tenants, Some(tenant), setting))
            };
            let settings =
                TENANT_SETTINGS.iter().filter_map(own).chain(series_settings(&tenants, tenant)).collect();
            TenantReport {
                tenant: Some(tenant.to_string()),
                settings,
                blocked_queries: own_rules(&tenants, Some(tenant)).iter().map(rule_report).collect(),
                expiring: Vec::new(),
                projected_disk: None,
            }
        };
        Ok(std::iter::once(self.tenant(None)?).chain(tenants.records.keys().map(report)).collect())
    }
}

/// Deduplication moves a timestamp up to two intervals ahead, which `future_max` must allow.
fn check_dedup_intervals(tenants: &TenantConfigs) -> Result<(), ClusterError> {
    let own = tenants.records.keys().map(|tenant| (format!("tenant {tenant}"), tenants.limits(tenant)));
    for (subject, limits) in std::iter::once(("all tenants".to_owned(), tenants.default_limits())).chain(own)
    {
        if limits.future_max < 2 * limits.dedup_interval {
            return Err(ClusterError::Invalid(format!(
                "future_max of {subject} would be {}, but must be at least twice the dedup_interval of {}",
                format_duration(limits.future_max),
                format_duration(limits.dedup_interval)
            )));
        }
    }
    Ok(())
}

fn has_own(tenants: &TenantConfigs, tenant: Option<&TenantId>, setting: &TenantSetting) -> bool {
    match setting.name {
        USAGE_LABEL => tenants.has_own_usage_label(tenant),
        name => tenants.own_value(tenant, name).is_some(),
    }
}

fn effective_report(
    tenants: &TenantConfigs,
    tenant: Option<&TenantId>,
    setting: &TenantSetting,
) -> TenantSettingReport {
    let value = tenants.value(tenant, setting);
    let mut report = setting_report(setting, value, origin_of(tenants, tenant, setting));
    if setting.name == USAGE_LABEL {
        tenants.usage_label(tenant).unwrap_or(NO_LABEL).clone_into(&mut report.value);
    }

    let minimum = match tier_of(setting.name) {
        Some(tier) if !tier.is_optional() => tenants.retentions(tenant).raw,
        None if setting.name == ARCHIVE_RETENTION => tenants.retentions(tenant).longest(),
        _ => 0,
    };
    report.effective = (value < minimum).then(|| setting.format_value(minimum));
    report
}

fn report_of(tenants: &TenantConfigs, tenant: Option<&TenantId>) -> TenantReport {
    let report = |setting| effective_report(tenants, tenant, setting);
    let of_series = tenant.into_iter().flat_map(|tenant| series_settings(tenants, tenant));
    let settings = TENANT_SETTINGS.iter().map(report).chain(of_series).collect();
    TenantReport {
        tenant: tenant.map(ToString::to_string),
        settings,
        blocked_queries: tenants.blocked_queries(tenant).map(rule_report).collect(),
        expiring: Vec::new(),
        projected_disk: None,
    }
}

fn origin_of(tenants: &TenantConfigs, tenant: Option<&TenantId>, setting: &TenantSetting) -> &'static str {
    let inherited = if tenant.is_some() { tenants.value(None, setting) } else { setting.built_in_default() };
    match (tenant, has_own(tenants, tenant, setting)) {
        (Some(_), true) => "tenant",
        (None, true) => "all tenants",
        _ if tenants.value(tenant, setting) != inherited => RETENTION,
        (Some(_), false) => origin_of(tenants, None, setting),
        (None, false) => "built in",
    }
}

/// The rules that block queries in the record of a tenant, or in the defaults.
fn own_rules<'a>(tenants: &'a TenantConfigs, tenant: Option<&TenantId>) -> &'a [BlockedQuery] {
    let record = tenant.map_or(Some(&tenants.default), |tenant| tenants.records.get(tenant));
    record.map_or(&[], |record| &record.blocked_queries)
}

fn rule_report(rule: &BlockedQuery) -> BlockedQueryReport {
    let BlockedQuery { pattern, is_regex, reason } = rule.clone();
    BlockedQueryReport { pattern, is_regex, reason }
}

/// Returns the reports of a tenant's per-series settings.
fn series_settings(tenants: &TenantConfigs, tenant: &TenantId) -> Vec<TenantSettingReport> {
    let settings = tenants.records.get(tenant).into_iter().flat_map(|record| &record.settings);
    let report = |(name, value): (&String, &u64)| {
        let setting =
            TenantSetting::by_name(name).filter(|setting| ![name, USAGE_LABEL].contains(&setting.name))?;
        Some(TenantSettingReport {
            name: TenantSetting::shown_name(name),
            ..setting_report(setting, *value, "tenant")
        })
    };
    settings.filter_map(report).collect()
}

fn setting_report(setting: &TenantSetting, value: u64, origin: &str) -> TenantSettingReport {
    TenantSettingReport {
        name: TenantSetting::shown_name(setting.name),
        value: setting.format_value(value),
        origin: origin.to_owned(),
        effective: None,
        help: setting.help.to_owned(),
    }
}

/// Validates changes of a tenant or an API key against the `settings` that it can have.
pub(crate) fn validate_settings(
    changes: &TenantChanges,
    settings: &[TenantSetting],
) -> Result<(), ClusterError> {
    for (name, value) in changes {
        let base = split_selector(name).map_or(name.as_str(), |(base, _)| base);
        let Some(setting) = settings.iter().find(|setting| setting.name == base) else {
            let names =
                Vec::from_iter(settings.iter().map(|setting| TenantSetting::shown_name(setting.name)))
                    .join(", ");
            let name = TenantSetting::shown_name(name);
            return Err(ClusterError::Invalid(format!("unknown setting {name:?}: expected one of {names}")));
        };
        if let Some(value) = value.filter(|value| !setting.accepts(*value)) {
            let [value, min, max] =
                [value, setting.min, setting.max].map(|value| setting.format_value(value));
            return Err(ClusterError::Invalid(format!(
                "invalid value {value} for {}: expected {min} to {max}",
                TenantSetting::shown_name(name)
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use saturn_model::settings::DAY_MS;

    use super::*;

    #[test]
    fn a_tier_names_the_setting_that_decides_it() {
        let shop = TenantId::new("shop").expect("valid");
        let days = |name: &str, days: u64| {
            TenantChanges::from([(TenantSetting::stored_name(name), Some(days * DAY_MS))])
        };
        let tier = |configs: &TenantConfigs| {
            let settings = report_of(configs, Some(&shop)).settings;
            let found = settings.into_iter().find(|setting| setting.name == "retention_30m").expect("listed");
            (found.value, found.origin, found.effective)
        };
        let shown = |value: &str, origin: &str| (value.to_owned(), origin.to_owned(), None);

        let defaults = TenantConfigs::default()
            .with_changes(None, &days("retention", 30))
            .with_changes(None, &days("retention_30m", 90));
        let with_retention = |count| defaults.with_changes(Some(&shop), &days("retention", count));
        assert_eq!(tier(&with_retention(60)), shown("90d", "all tenants"));
        assert_eq!(tier(&with_retention(10)), shown("10d", "retention"));
        assert_eq!(tier(&with_retention(100)), shown("100d", "retention"));

        let shorter = defaults.with_changes(Some(&shop), &days("retention_30m", 20));
        assert_eq!(tier(&shorter), ("20d".to_owned(), "tenant".to_owned(), Some("30d".to_owned())));
    }
}
