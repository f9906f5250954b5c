//! The ingest settings of tenants. The cluster stores them as YAML, and each node caches the parsed form.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use saturn_aggregation::{AggregationRules, InputStorage, read_aggregation_rules};
use saturn_formats::decoders::IngestSettings;
use saturn_formats::yaml;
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
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Ok(Default::default());
    }
    let parsed = yaml::read_document(text)
        .and_then(|root| Ok((yaml::from_node(&root)?, read_aggregation_rules(&root)?)));
    let (settings, rules): (IngestSettings, _) =
        parsed.map_err(|error| SettingsError::Invalid(error.to_string()))?;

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

        let (mut settings, rules) = parse_settings(text)?;
        if has_victoriametrics_names {
            settings.use_victoriametrics_names();
        }
        let parsed = (Arc::new(settings), Arc::new(DroppingRules::new(rules)));
        by_text.insert(text.to_owned(), parsed.clone());
        Ok(parsed)
    }
}
