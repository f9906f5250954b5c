//! The ingest settings of tenants. The cluster stores them as YAML, and each node caches the parsed form.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_aggregation::{AggregationRules, InputStorage, read_aggregation_rules};
use saturn_formats::decoders::IngestSettings;
use saturn_formats::yaml;
use saturn_formats::yaml::tree::{Node, Value};
use saturn_model::{GAP_MS_MAX, Matcher, TenantId, format_bytes};
use saturn_ring::{NAMING, TenantConfigs};

use crate::aggregation::DroppingRules;

/// Size limit of one tenant's YAML, because every node holds that of all tenants.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Parsed settings by the value of `naming` and their YAML, for one version of the tenant settings.
#[derive(Default)]
pub(crate) struct SettingsCache(Mutex<(Arc<TenantConfigs>, [ByText; 2])>);

type ByText = HashMap<String, Parsed>;
type Parsed = (Arc<IngestSettings>, Arc<DroppingRules>);

/// The reason why a tenant's ingest settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The YAML has this many bytes, which is too many.
    #[error(
        "ingest settings of {0} bytes exceed the limit of {limit}",
        limit = format_bytes(TEXT_BYTES_MAX as u64)
    )]
    TooLarge(usize),
    /// The YAML has a syntax error, an unknown key or an invalid value.
    #[error("invalid ingest settings: {0}")]
    Invalid(String),
}

/// Parses the ingest settings of a tenant, with their aggregation rules.
///
/// # Errors
///
/// If they are invalid or too large.
pub fn parse_settings(text: &str) -> Result<(IngestSettings, AggregationRules), SettingsError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(SettingsError::TooLarge(text.len()));
    }
    parse_tree(read(text)?)
}

/// Parses a tenant's settings, with the top-level keys that it inherits from the default ones.
///
/// # Errors
///
/// If a newer version of Saturn stored them.
pub fn effective_settings(
    tenants: &TenantConfigs,
    tenant: &TenantId,
) -> Result<(IngestSettings, AggregationRules), SettingsError> {
    let own = tenants.ingest(Some(tenant));
    let merged = with_inherited(own, tenants.ingest(None), |_| true)?;
    parse_tree(if merged.is_some() { merged } else { read(own)? })
}

/// A tenant's file, with those inherited top-level keys that `is_wanted` accepts.
///
/// # Errors
///
/// If a newer version of Saturn stored the settings.
pub fn settings_text(
    tenants: &TenantConfigs,
    tenant: &TenantId,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<String, SettingsError> {
    let own = tenants.records.get(tenant).map_or("", |record| &record.ingest);
    let merged = with_inherited(own, tenants.ingest(None), is_wanted)?;
    Ok(merged.map_or_else(|| own.to_owned(), |root| yaml::documents::format(&root, |_| false)))
}

/// Returns `None` for a text that has only comments.
fn read(text: &str) -> Result<Option<Node>, SettingsError> {
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Ok(None);
    }
    yaml::read_document(text).map(Some).map_err(|error| SettingsError::Invalid(error.to_string()))
}

/// Returns `None` if `own` inherits nothing.
fn with_inherited(
    own: &str,
    default: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Option<Node>, SettingsError> {
    let Some(default) = read(default)? else { return Ok(None) };
    let own = read(own)?;
    // A key whose entries are commented out has no value, and counts as omitted.
    let own =
        Vec::from_iter(own.iter().flat_map(yaml::documents::entries).filter(|(_, value)| !value.is_null()));

    let is_inherited = |(key, _): &&(Node, Node)| {
        is_wanted(key.text()) && own.iter().all(|(own_key, _)| own_key.text() != key.text())
    };
    let inherited = yaml::documents::entries(&default).iter().filter(is_inherited);
    let all = Vec::from_iter(own.iter().copied().chain(inherited).cloned());
    Ok((all.len() > own.len()).then_some(Node { value: Value::Map(all), ..default }))
}

fn parse_tree(root: Option<Node>) -> Result<(IngestSettings, AggregationRules), SettingsError> {
    let Some(root) = root else { return Ok(Default::default()) };
    let invalid = |error: yaml::YamlError| SettingsError::Invalid(error.to_string());
    let settings: IngestSettings = yaml::from_node(&root).map_err(invalid)?;
    let rules = read_aggregation_rules(&root).map_err(invalid)?;

    let pairs = &settings.ha_pairs;
    if pairs.replica_labels.contains(&pairs.cluster_label) {
        let text = format!("ha_pairs.replica_labels has the cluster label {:?}", pairs.cluster_label);
        return Err(SettingsError::Invalid(text));
    }
    Ok((settings, rules))
}

/// The selectors of the input that a tenant's aggregation rules retain, each with its retention.
pub fn retained_inputs(text: &str) -> Vec<(Vec<Matcher>, Duration)> {
    if !text.contains("retain_input") {
        return Vec::new();
    }

    let (_, rules) = parse_settings(text).unwrap_or_default();
    let mut retained = Vec::from_iter(rules.all().iter().filter_map(|rule| {
        let InputStorage::Retained(retain_ms) = rule.input else { return None };
        // The oldest interval that can be recomputed needs the samples before it.
        Some((rule.stored_name_matchers(), Duration::from_millis((retain_ms + GAP_MS_MAX).unsigned_abs())))
    }));
    // The first match applies, and patterns may overlap.
    retained.sort_by_key(|(_, retention)| std::cmp::Reverse(*retention));
    retained
}

impl SettingsCache {
    /// The settings of a tenant. Fails only if a newer version of Saturn stored them.
    pub(crate) fn get(
        &self,
        tenants: &Arc<TenantConfigs>,
        tenant: &TenantId,
    ) -> Result<Parsed, SettingsError> {
        let (mut cache, text) = (self.0.lock(), tenants.ingest(Some(tenant)));
        if !Arc::ptr_eq(&cache.0, tenants) {
            *cache = (Arc::clone(tenants), Default::default());
        }

        let has_victoriametrics_names = tenants.is_enabled(tenant, NAMING);
        let by_text = &mut cache.1[usize::from(has_victoriametrics_names)];
        if let Some(settings) = by_text.get(text) {
            return Ok(settings.clone());
        }

        let (mut settings, rules) = effective_settings(tenants, tenant)?;
        if has_victoriametrics_names {
            settings.use_victoriametrics_names();
        }
        let parsed = (Arc::new(settings), Arc::new(DroppingRules::new(rules)));
        by_text.insert(text.to_owned(), parsed.clone());
        Ok(parsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_inherits_each_key_that_its_file_omits() {
        let shop = TenantId::new("shop").unwrap();
        let defaults = TenantConfigs::default().with_ingest(
            None,
            "metric_relabel_configs: [{regex: email, action: labeldrop}]\nha_pairs: {replica_label: server}",
        );
        for (own, relabel_rules, replica_label) in [
            ("", 1, "server"),
            ("# Nothing yet.", 1, "server"),
            ("aggregation: [{match: requests_total, without: [pod], outputs: [total]}]", 1, "server"),
            ("metric_relabel_configs:\n# - {regex: pod, action: labeldrop}", 1, "server"),
            ("{metric_relabel_configs: []}", 0, "server"),
            ("ha_pairs: {failover_timeout: 1m}", 1, "__replica__"),
        ] {
            let tenants = defaults.with_ingest(Some(&shop), own);
            let text = settings_text(&tenants, &shop, |_| true).unwrap();
            for (settings, _) in
                [effective_settings(&tenants, &shop).unwrap(), parse_settings(&text).unwrap()]
            {
                assert_eq!(settings.metric_relabel_configs.len(), relabel_rules, "{own}");
                assert_eq!(settings.ha_pairs.replica_label, replica_label, "{own}");
            }
        }
    }

    #[test]
    fn a_tolerance_is_a_percentage_or_a_share() {
        let parsed = |text: &str| {
            let (settings, _) = parse_settings(&format!("adaptive_sampling: {{tolerance: {text}}}")).ok()?;
            Some(settings.adaptive_sampling?.tolerance)
        };
        assert_eq!(["1%", "0.01", "0", "20 %"].map(parsed), [0.01, 0.01, 0.0, 0.2].map(Some));
        assert_eq!(["1", "-1%", "21%", "NaN", "much"].map(parsed), [None; 5]);
    }
}
