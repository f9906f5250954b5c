//! The cluster settings file of `saturnctl apply`: the replication factor, tenant settings and API keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;
use saturn_formats::decoders::IngestSettings;
use saturn_formats::yaml::tree::Node;
use saturn_model::{MatchOp, Matcher, TenantId};
use saturn_ring::{AccessScope, Grant, KEY_SETTINGS, SettingUnit, TenantLabel, TenantSetting};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::inventory::QueryPattern;
use crate::access::key::OVERLAP;
use crate::access::key_hash::KeyHash;
use crate::{documents, time};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ClusterSettings {
    pub(super) replication_factor: Option<u8>,
    pub(super) defaults: TenantSettings,
    pub(super) tenants: BTreeMap<String, TenantSettings>,
    /// The keys by name.
    pub(super) keys: BTreeMap<String, KeySettings>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TenantSettings {
    pub(super) settings: BTreeMap<String, String>,
    pub(super) ingest: Option<IngestSettings>,
    pub(super) blocked_queries: Vec<BlockedQuerySettings>,
    pub(super) rule_sources: Vec<String>,
    /// The remote configurations by name.
    pub(super) agent_configs: BTreeMap<String, AgentConfigSettings>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BlockedQuerySettings {
    query: Option<String>,
    regex: Option<String>,
    pub(super) reason: String,
}

impl BlockedQuerySettings {
    /// The pattern as the cluster stores it.
    pub(super) fn pattern(&self) -> anyhow::Result<QueryPattern> {
        Ok(match (&self.query, &self.regex) {
            (Some(query), None) => QueryPattern::Query(saturn_promql::parse(query)?.to_string()),
            (None, Some(regex)) => {
                Matcher::new("query", MatchOp::Regex, regex)?;
                QueryPattern::Regex(regex.clone())
            }
            _ => bail!("expected either query or regex"),
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AgentConfigSettings {
    #[serde(default)]
    labels: BTreeMap<String, String>,
    step: Option<String>,
    #[serde(default)]
    at_once: bool,
    #[serde(rename = "config")]
    _config: BTreeMap<String, IgnoredAny>,
}

/// A remote configuration of agents, and the way in which it is rolled out.
#[derive(Deserialize, Serialize)]
pub(super) struct AgentRollout {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) step: Option<String>,
    pub(super) at_once: bool,
    pub(super) text: String,
}

impl AgentConfigSettings {
    /// `config` is the value of the key of that name, as it is written.
    pub(super) fn rollout(self, config: &Node) -> anyhow::Result<AgentRollout> {
        self.step.as_deref().map(time::duration_or_zero).transpose().map_err(anyhow::Error::msg)?;
        let text = documents::yaml::format(config, |_| false);
        Ok(AgentRollout { labels: self.labels, step: self.step, at_once: self.at_once, text })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeySettings {
    /// Relative to the settings file.
    pub(super) file: Option<PathBuf>,
    /// Replaces the file.
    hash: Option<String>,
    scopes: Vec<AccessScope>,
    #[serde(default)]
    tenants: Vec<String>,
    #[serde(default)]
    all_tenants: bool,
    #[serde(default)]
    selectors: Vec<String>,
    tenant_label: Option<String>,
    #[serde(default)]
    tenant_prefix: String,
    /// Whether the key is skipped if its file does not exist.
    #[serde(default)]
    optional: bool,
    /// A date, a time, or `never`.
    expires: Option<String>,
    settings: Option<BTreeMap<String, String>>,
    /// How long the previous key of this name stays valid.
    #[serde(default = "default_overlap")]
    pub(super) overlap: String,
}

fn default_overlap() -> String {
    OVERLAP.to_owned()
}

impl ClusterSettings {
    /// Checks that the settings in the folder of a tenant affect no other tenant.
    pub(super) fn check_within(&self, tenant: &str) -> anyhow::Result<()> {
        let key = if self.replication_factor.is_some() {
            "replication_factor".to_owned()
        } else if !self.defaults.settings.is_empty()
            || self.defaults.ingest.is_some()
            || !self.defaults.blocked_queries.is_empty()
        {
            "defaults".to_owned()
        } else if let Some(other) = self.tenants.keys().find(|name| *name != tenant) {
            format!("tenants.{other}")
        } else if self.tenants.values().any(|own| !own.rule_sources.is_empty()) {
            format!("tenants.{tenant}.rule_sources")
        } else if let Some((name, _)) = self.keys.iter().find(|(_, key)| key.tenants != [tenant]) {
            format!("keys.{name}")
        } else {
            return Ok(());
        };
        bail!(
            "{key} is not limited to tenant {tenant}: declare it for that tenant, or move it out of tenants/{tenant}/"
        )
    }
}

/// Validates a tenant setting. Returns its name and value as the API expects them.
pub(super) fn check_setting(name: &str, text: &str) -> anyhow::Result<(String, String)> {
    let name = TenantSetting::stored_name(name);
    let setting =
        TenantSetting::by_name(&name).context("unknown setting: `saturnctl tenant show` lists all")?;
    Ok((name, check_value(setting, text)?))
}

fn check_value(setting: &TenantSetting, text: &str) -> anyhow::Result<String> {
    // Tools that rewrite YAML turn `yes` into `true`.
    let text = match (setting.unit, text.to_lowercase().as_str()) {
        (SettingUnit::Boolean, "true" | "yes") => "yes",
        (SettingUnit::Boolean, "false" | "no") => "no",
        _ => text,
    };
    match setting.unit.parse(text, |text| saturn_promql::parse_duration(text).ok()) {
        Ok(value) if setting.accepts(value) => Ok(text.to_owned()),
        Ok(_) => bail!(
            "invalid value {text}: expected {} to {}",
            setting.format_value(setting.min),
            setting.format_value(setting.max)
        ),
        Err(expected) => bail!("invalid value {text:?}: expected {expected}"),
    }
}

impl KeySettings {
    /// The tenants of the key. `None` stands for all.
    pub(super) fn owners(&self) -> Vec<Option<String>> {
        if self.tenants.is_empty() { vec![None] } else { self.tenants.iter().cloned().map(Some).collect() }
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.file.is_some() != self.hash.is_some(), "expected either file or hash");
        self.hash.as_deref().map(KeyHash::parse).transpose()?;
        time::duration_or_zero(&self.overlap).map_err(anyhow::Error::msg).context("overlap")?;
        self.expiry_and_settings()?;

        let scopes = BTreeSet::from_iter(self.scopes.iter().copied());
        ensure!(
            !scopes.is_empty(),
            "scopes is empty: expected {}",
            AccessScope::ALL.map(AccessScope::name).join(", ")
        );
        let tenants = self.tenants.iter().map(|tenant| TenantId::new(tenant)).collect::<Result<_, _>>()?;
        Grant::choose_tenants(&scopes, tenants, self.all_tenants).map_err(anyhow::Error::msg)?;
        ensure!(
            self.selectors.is_empty() || self.scopes == [AccessScope::Read],
            "a key with selectors can only have the scope read"
        );
        for selector in &self.selectors {
            saturn_promql::parse_selector(selector)
                .with_context(|| format!("invalid selector {selector}"))?;
        }
        if self.tenant_label.is_some() || !self.tenant_prefix.is_empty() {
            let label = TenantLabel {
                name: self.tenant_label.clone().unwrap_or_default(),
                prefix: self.tenant_prefix.clone(),
            };
            label.check(&scopes).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }

    /// The parameters for what a stored key keeps unless it is declared.
    fn expiry_and_settings(&self) -> anyhow::Result<KeyForm> {
        let mut form = KeyForm::new();
        if let Some(text) = &self.expires {
            form.push(("expires_at", parse_expiry(text)?));
        }
        if let Some(settings) = &self.settings {
            for (name, text) in settings {
                let setting = TenantSetting::key_setting(name).with_context(|| {
                    format!("unknown setting {name}: `saturnctl key set --help` lists all")
                })?;
                form.push(("set", format!("{name}={}", check_value(setting, text).context(name.clone())?)));
            }
            let others = KEY_SETTINGS.iter().filter(|setting| !settings.contains_key(setting.name));
            form.extend(others.map(|setting| ("unset", setting.name.to_owned())));
        }
        Ok(form)
    }

    /// Returns the key's ID and the parameters that store it, or `None` if it is skipped.
    pub(super) fn read(&self, name: &str) -> anyhow::Result<Option<(String, KeyForm)>> {
        let KeyHash { id, digest } = match &self.file {
            Some(file) if self.optional && matches!(file.try_exists(), Ok(false)) => return Ok(None),
            Some(file) => KeyHash::of_key(&crate::read_password(file)?)
                .with_context(|| format!("{} has no API key", file.display()))?,
            None => KeyHash::parse(self.hash.as_deref().unwrap_or_default())?,
        };
        let mut form = vec![("name", name.to_owned()), ("digest", BASE64_STANDARD.encode(digest))];
        form.extend(self.scopes.iter().map(|scope| ("scope", scope.name().to_owned())));
        form.extend(self.tenants.iter().map(|tenant| ("tenant", tenant.clone())));
        form.extend(self.tenants.is_empty().then(|| ("all_tenants", "true".to_owned())));
        form.extend(self.selectors.iter().map(|selector| ("selector", selector.clone())));
        if let Some(label) = &self.tenant_label {
            form.extend([("tenant_label", label.clone()), ("tenant_prefix", self.tenant_prefix.clone())]);
        }
        form.push(("overlap", self.overlap.clone()));
        form.extend(self.expiry_and_settings()?);
        Ok(Some((id, form)))
    }
}

fn parse_expiry(text: &str) -> anyhow::Result<String> {
    if text == "never" {
        return Ok(text.to_owned());
    }
    let time = text.parse::<Timestamp>().or_else(|_| format!("{text}T00:00:00Z").parse());
    let time = time.ok().with_context(|| {
        format!("invalid expires {text:?}: expected a date such as 2030-01-31, a time in RFC 3339, or never")
    })?;
    Ok(time::rfc3339(time.as_millisecond()))
}

/// The parameters of a request that stores a key.
pub(super) type KeyForm = Vec<(&'static str, String)>;
