//! A tenant's record and its API keys, as documents.
//!
//! | path | content |
//! |---|---|
//! | `limits/NAME` | the tenant's own value of a setting |
//! | `ingest` | its own ingest settings, which standbys of release 0.4.0 adopt |
//! | `blocked/PATTERN` | a blocked query |
//! | `rule-sources/TENANT` | nothing |
//! | `keys/ID` | a key for only this tenant, without the tenant's name |
//! | `shared-keys/ID` | the name of a key that also covers other tenants; never adopted |
//! | `effective/NAME` | the value in effect, which may be the cluster's default (`effective.rs`) |
//! | `effective/ingest` | the ingest settings with the keys that they inherit |

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use saturn_api::check_selectors;
use saturn_cluster::{DocumentChanges, Expiry, Serving};
use saturn_ingest::{parse_settings, settings_text};
use saturn_model::{TenantId, TenantSelector, WireError};
use saturn_ring::{
    ApiKey, BlockedQuery, SHARDS, SUSPENDED, TENANT_SETTINGS, TenantChanges, TenantConfigs, TenantSetting,
};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::effective::{Adoption, EFFECTIVE, LIMITS};
use crate::documents::{DocumentHashes, document_hash};
use crate::error::{Result, unless_rejected};
use crate::state::{KeyIndex, Replicator};

pub(super) const EFFECTIVE_INGEST: &str = "effective/ingest";
pub(super) const KEYS: &str = "keys/";
/// The settings that belong to one cluster.
const LOCAL_SETTINGS: [&str; 2] = [SHARDS, SUSPENDED];
/// The settings that can conflict with those of the standby's operator.
const INTERDEPENDENT_SETTINGS: [&str; 2] = ["dedup_interval", "future_max"];
/// Maximum length of the id of a key.
const KEY_ID_BYTES_MAX: usize = 64;

fn is_copied(name: &str) -> bool {
    TenantSetting::by_name(name).is_some() && !LOCAL_SETTINGS.contains(&name)
}

/// Whether a document is the value of a tenant setting.
pub(super) fn is_setting(path: &str) -> bool {
    path.starts_with(LIMITS) || path.starts_with(EFFECTIVE) && path != EFFECTIVE_INGEST
}

/// Whether a key grants nothing beyond a tenant.
fn is_own(key: &ApiKey, tenant: &TenantId) -> bool {
    key.grant.tenant_label.is_none()
        && key.grant.tenants.as_ref().is_some_and(|tenants| tenants.iter().eq([tenant]))
}

impl Replicator {
    pub(super) fn export_record(
        &self,
        serving: &Serving,
        tenant: &TenantId,
    ) -> Result<BTreeMap<String, String>> {
        let configs = serving.coordinator.tenants();
        let mut documents = self.export_keys(serving, tenant)?;

        for setting in TENANT_SETTINGS.iter().filter(|setting| is_copied(setting.name)) {
            documents.insert(
                format!("{EFFECTIVE}{}", setting.name),
                configs.value(Some(tenant), setting).to_string(),
            );
        }
        // The label has no number, so an inherited one is passed on as the tenant's own.
        if let Some(label) = configs.usage_label(Some(tenant)) {
            documents.insert(format!("{LIMITS}{}", TenantConfigs::usage_label_name(label)), "1".to_owned());
        }
        documents.insert(EFFECTIVE_INGEST.to_owned(), effective_ingest(&configs, tenant)?);
        for rule in configs.blocked_queries(Some(tenant)) {
            documents.insert(format!("blocked/{}", rule.pattern), json!(rule).to_string());
        }

        let Some(record) = configs.records.get(tenant) else { return Ok(documents) };
        for (name, value) in record.settings.iter().filter(|(name, _)| is_copied(name)) {
            documents.insert(format!("{LIMITS}{name}"), value.to_string());
        }
        documents.extend(
            record.rule_sources.iter().map(|source| (format!("rule-sources/{source}"), String::new())),
        );
        documents.extend((!record.ingest.is_empty()).then(|| ("ingest".to_owned(), record.ingest.clone())));
        Ok(documents)
    }

    fn export_keys(&self, serving: &Serving, tenant: &TenantId) -> Result<BTreeMap<String, String>> {
        let keys = serving.cluster.keys()?;
        let mut index = self.key_index.lock();
        if !Arc::ptr_eq(&index.keys, &keys) {
            let mut by_tenant: HashMap<TenantId, Vec<String>> = HashMap::new();
            for (id, key) in keys.iter() {
                key.grant
                    .tenants
                    .iter()
                    .flatten()
                    .for_each(|own| by_tenant.entry(own.clone()).or_default().push(id.clone()));
            }
            *index = KeyIndex { keys: Arc::clone(&keys), by_tenant };
        }

        let document = |id: &String| {
            let mut key = keys[id].clone();
            if !is_own(&key, tenant) {
                return (format!("shared-keys/{id}"), json!({"name": key.name}).to_string());
            }
            key.grant.tenants = Some(BTreeSet::new());
            (format!("{KEYS}{id}"), json!(key).to_string())
        };
        Ok(index.by_tenant.get(tenant).into_iter().flatten().map(document).collect())
    }
}

fn effective_ingest(configs: &TenantConfigs, tenant: &TenantId) -> Result<String> {
    if configs.records.get(tenant).is_none_or(|record| record.ingest.is_empty()) {
        return Ok(configs.ingest(None).to_owned());
    }
    Ok(settings_text(configs, tenant, |_| true).map_err(|error| WireError::Invalid(error.to_string()))?)
}

/// Whether the tenant's ingest file is empty, or was adopted from the peer's documents `before`.
pub(super) fn follows_ingest(configs: &TenantConfigs, tenant: &TenantId, before: &DocumentHashes) -> bool {
    let own = configs.records.get(tenant).map_or("", |record| &record.ingest);
    let was = |path: &str| before.get(path) == Some(&document_hash(path, own));
    own.is_empty() || was(EFFECTIVE_INGEST) || was("ingest")
}

/// Whether the peer has ingest settings that this region has seen but not adopted, although it has none for the tenant.
pub(super) fn lacks_ingest(configs: &TenantConfigs, tenant: &TenantId, before: &DocumentHashes) -> bool {
    let differs = |text| before.get(EFFECTIVE_INGEST) != Some(&document_hash(EFFECTIVE_INGEST, text));
    configs.records.get(tenant).is_none_or(|record| record.ingest.is_empty())
        && !before.contains_key("ingest")
        && differs("")
        && differs(configs.ingest(None))
}

fn decode<T: DeserializeOwned>(content: &str) -> Result<T> {
    Ok(serde_json::from_str(content).map_err(|error| WireError::Invalid(error.to_string()))?)
}

/// Applies the primary's changes of documents other than settings.
pub(super) async fn adopt(serving: &Serving, tenant: &TenantId, changes: DocumentChanges) -> Result<()> {
    for (path, content) in &changes {
        let content = content.as_deref();
        let outcome = match path.split_once('/').unwrap_or((path, "")) {
            ("effective", "ingest") => adopt_ingest(serving, tenant, content.unwrap_or_default()).await,
            ("blocked", pattern) => adopt_blocked_query(serving, tenant, pattern, content).await,
            ("rule-sources", source) => adopt_rule_source(serving, tenant, source, content.is_some()).await,
            ("keys", id) => adopt_key(serving, tenant, id, content).await,
            _ => Ok(()),
        };
        unless_rejected(outcome)?;
    }
    Ok(())
}

/// Applies the primary's changes of the tenant's own settings, and follows its values in effect.
pub(super) async fn adopt_limits(
    serving: &Serving,
    adoption: &Adoption<'_>,
    changes: DocumentChanges,
) -> Result<()> {
    let mut limits = TenantChanges::new();
    for (path, content) in &changes {
        if let Some(name) = path.strip_prefix(LIMITS).filter(|name| is_copied(name)) {
            let value = content.as_deref().map(decode).transpose();
            unless_rejected(value.map(|value| _ = limits.insert(name.to_owned(), value)))?;
        }
    }
    let mut limits = adoption.complete(limits);
    limits.retain(|name, _| is_copied(name));

    let (interdependent, others): (TenantChanges, TenantChanges) =
        limits.into_iter().partition(|(name, _)| INTERDEPENDENT_SETTINGS.contains(&name.as_str()));
    for some in [others, interdependent].into_iter().filter(|some| !some.is_empty()) {
        // The primary's operator has agreed to what expires.
        let outcome =
            serving.cluster.set_tenant(Some(adoption.tenant.clone()), some, Expiry::Confirmed).await;
        unless_rejected(outcome.map_err(Into::into))?;
    }
    Ok(())
}

async fn adopt_ingest(serving: &Serving, tenant: &TenantId, text: &str) -> Result<()> {
    parse_settings(text).map_err(|error| WireError::Invalid(error.to_string()))?;
    let configs = serving.coordinator.tenants();
    if effective_ingest(&configs, tenant)? == text {
        return Ok(());
    }
    let own = if configs.ingest(None) == text { "" } else { text };
    Ok(serving.cluster.set_ingest(Some(tenant.clone()), own, Expiry::Confirmed).await?)
}

async fn adopt_blocked_query(
    serving: &Serving,
    tenant: &TenantId,
    pattern: &str,
    content: Option<&str>,
) -> Result<()> {
    let tenant = Some(tenant.clone());
    match content.map(decode::<BlockedQuery>).transpose()? {
        Some(rule) => Ok(serving.cluster.block_query(tenant, rule).await?),
        None => Ok(serving.cluster.unblock_query(tenant, pattern).await?),
    }
}

/// The primary may grant access only to tenants that it replicates here itself.
async fn adopt_rule_source(
    serving: &Serving,
    tenant: &TenantId,
    source: &str,
    is_allowed: bool,
) -> Result<()> {
    let source = TenantSelector::new(source).map_err(|error| WireError::Invalid(error.to_string()))?;
    let configs = serving.coordinator.tenants();
    let peer_of = |tenant| {
        configs.replication(tenant).filter(|state| state.copy.peer_tenant.is_none()).map(|state| &state.peer)
    };
    let is_of_primary = source.name().and_then(peer_of).is_some_and(|peer| Some(peer) == peer_of(tenant));

    let mut sources = BTreeSet::from_iter(configs.rule_sources(tenant).cloned());
    let is_changed =
        if is_allowed { is_of_primary && sources.insert(source.clone()) } else { sources.remove(&source) };
    if is_changed {
        serving.cluster.set_rule_sources(tenant, sources).await?;
    }
    Ok(())
}

async fn adopt_key(serving: &Serving, tenant: &TenantId, id: &str, content: Option<&str>) -> Result<()> {
    let existing = serving.cluster.keys()?.get(id).cloned();
    let is_valid_id =
        (1..=KEY_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_valid_id || existing.as_ref().is_some_and(|key| !is_own(key, tenant)) {
        return Ok(());
    }

    let Some(mut key) = content.map(decode::<ApiKey>).transpose()? else {
        if existing.is_some() {
            serving.cluster.revoke_key(id).await?;
        }
        return Ok(());
    };
    check_selectors(&key.grant.selectors).map_err(WireError::Invalid)?;
    key.grant.tenants = Some([tenant.clone()].into());
    key.grant.tenant_label = None;

    if existing.as_ref() != Some(&key) {
        serving.cluster.put_key(id, key).await?;
    }
    Ok(())
}
