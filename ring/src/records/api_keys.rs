//! API keys, with the scopes and tenants that each one grants.
//!
//! Group 0 replicates the keys together with the member list, so a revocation takes effect on all nodes. The
//! cluster stores only hashes: a secret is shown once, when the key is created. The code is pure.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use saturn_model::settings::TenantSetting;
use saturn_model::{InvalidTenant, TenantId};
use serde::{Deserialize, Serialize};

use crate::records::tenants::TenantChanges;

/// Maximum number of keys: every node holds all of them.
pub(crate) const KEYS_MAX: usize = 250_000;
/// The maximum before metadata version 10, in which each change sends all keys.
pub(crate) const FORMER_KEYS_MAX: usize = 10_000;

/// Maximum length of the name of a tenant label.
const LABEL_BYTES_MAX: usize = 255;

/// SHA-256 of a secret.
pub type SecretDigest = [u8; 32];

/// A permission that a credential can grant.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum AccessScope {
    /// Query samples and metadata.
    Read,
    /// Send samples.
    Write,
    /// Change rules and alerts.
    Rules,
    /// Delete samples; for all tenants: change the cluster.
    Admin,
    /// Scrape the metrics of the nodes, since metadata version 13.
    Metrics,
    /// Post alerts to the Alertmanager, since metadata version 13.
    Alerts,
}

impl AccessScope {
    /// All scopes.
    pub const ALL: [Self; 6] =
        [Self::Read, Self::Write, Self::Rules, Self::Admin, Self::Metrics, Self::Alerts];

    /// Returns the name that operators use for the scope.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The wider scope that also allows what this one does.
    pub fn included_in(self) -> Option<Self> {
        match self {
            Self::Metrics => Some(Self::Read),
            Self::Alerts => Some(Self::Rules),
            Self::Read | Self::Write | Self::Rules | Self::Admin => None,
        }
    }

    /// Returns the scope with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name() == name)
    }
}

/// The scopes of a credential and the tenants to which they apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The granted scopes.
    pub scopes: BTreeSet<AccessScope>,
    /// The tenants, or `None` for all tenants.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// Series selectors, since metadata version 8. If there are any, reads see only series that match one of
    /// them.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::json_only")]
    pub selectors: Vec<String>,
    /// The label that chooses the tenant of each written series, since metadata version 12.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "super::json_only")]
    pub tenant_label: Option<Box<TenantLabel>>,
}

/// Maps the values of a label to tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantLabel {
    /// The name of the label.
    pub name: String,
    /// The text before the value in the tenant's name. Unless it is empty, it grants writes to all such tenants.
    pub prefix: String,
}

impl TenantLabel {
    /// Checks the mapping of a key with these scopes.
    ///
    /// # Errors
    ///
    /// With the reason why it is invalid.
    pub fn check(&self, scopes: &BTreeSet<AccessScope>) -> Result<(), String> {
        if !scopes.contains(&AccessScope::Write) {
            return Err("a key with a tenant label needs the scope write".to_owned());
        }
        if self.name.is_empty()
            || self.name.len() > LABEL_BYTES_MAX
            || self.name.chars().any(char::is_control)
        {
            return Err(format!(
                "invalid tenant label: expected a label name of 1 to {LABEL_BYTES_MAX} bytes"
            ));
        }
        self.tenant_of("a").map(drop).map_err(|_| {
            format!("invalid tenant prefix {:?}: expected the beginning of a tenant name", self.prefix)
        })
    }

    /// The tenant of the series whose label has this value.
    ///
    /// # Errors
    ///
    /// If that is not a valid name.
    pub fn tenant_of(&self, value: &str) -> Result<TenantId, InvalidTenant> {
        TenantId::new(&format!("{}{value}", self.prefix))
    }
}

impl Grant {
    /// Returns a grant of all scopes for all tenants.
    pub fn everything() -> Self {
        Self { scopes: AccessScope::ALL.into(), tenants: None, selectors: Vec::new(), tenant_label: None }
    }

    /// Chooses the tenants of a credential with these scopes, from the listed ones or all. The metrics of the nodes
    /// belong to no tenant, so their scope alone needs neither.
    ///
    /// # Errors
    ///
    /// With the reason why they do not fit.
    pub fn choose_tenants(
        scopes: &BTreeSet<AccessScope>,
        listed: BTreeSet<TenantId>,
        all_tenants: bool,
    ) -> Result<Option<BTreeSet<TenantId>>, &'static str> {
        let has_metrics = scopes.contains(&AccessScope::Metrics);
        if listed.is_empty() && (all_tenants || (has_metrics && scopes.len() == 1)) {
            Ok(None)
        } else if listed.is_empty() || all_tenants {
            Err("expected either tenants or all_tenants")
        } else if has_metrics {
            Err(
                "the scope metrics cannot be limited to tenants, because the metrics of a node concern all of them",
            )
        } else {
            Ok(Some(listed))
        }
    }

    /// Whether it covers a tenant.
    pub fn covers(&self, tenant: &TenantId) -> bool {
        self.tenants.as_ref().is_none_or(|tenants| tenants.contains(tenant))
    }

    /// Whether it covers all tenants.
    pub fn covers_all(&self) -> bool {
        self.tenants.is_none()
    }
}

/// An API key as stored in the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    /// The operator's description of the key.
    pub name: String,
    /// The key's scopes and tenants.
    pub grant: Grant,
    /// When it was created (Unix milliseconds).
    pub created_ms: i64,
    /// Expiry time (Unix milliseconds). With `None`, the key is valid until it is revoked.
    pub expires_ms: Option<i64>,
    /// Hash of the secret.
    pub digest: SecretDigest,
    /// The secret before the last rotation, and until when (Unix milliseconds) it is accepted.
    pub former: Option<(SecretDigest, i64)>,
    /// Values by the names of [`KEY_SETTINGS`](crate::KEY_SETTINGS), since metadata version 6.
    #[serde(default)]
    pub settings: BTreeMap<String, u64>,
}

impl ApiKey {
    /// Ends the name of a declared key that is valid only until its clients use the next one.
    pub const REPLACED: &str = " (replaced)";

    /// Whether another declared key has taken its name.
    pub fn is_replaced(&self) -> bool {
        self.expires_ms.is_some() && self.name.ends_with(Self::REPLACED)
    }

    /// Returns the hashes of the secrets that are valid at `now_ms`.
    pub fn valid_digests(&self, now_ms: i64) -> impl Iterator<Item = &SecretDigest> {
        let is_valid = self.expires_ms.is_none_or(|expires| now_ms < expires);
        let former =
            self.former.as_ref().filter(|(_, until_ms)| now_ms < *until_ms).map(|(digest, _)| digest);
        std::iter::once(&self.digest).chain(former).filter(move |_| is_valid)
    }
}

/// All keys by their ids. Clones share the keys that have not changed.
pub type ApiKeys = OrdMap<String, ApiKey>;

/// A change of one API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    /// Creates the key.
    Create(ApiKey),
    /// Replaces the key's secret.
    Rotate {
        /// Hash of the new secret.
        digest: SecretDigest,
        /// The time (Unix milliseconds) until which the previous secret is accepted.
        former_until_ms: i64,
    },
    /// Revokes the key.
    Revoke,
    /// Changes the key's settings. A value of `None` removes a setting.
    Set(TenantChanges),
}

/// Error for a rejected change of an API key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum KeyError {
    /// No key has this id.
    #[error("API key {0} not found; it may have been revoked")]
    NoSuchKey(String),
    /// The cluster has the maximum number of keys.
    #[error("the cluster has reached the limit of {0} API keys: revoke unused keys")]
    TooMany(usize),
    /// The secret was replaced or revoked, perhaps because it has leaked.
    #[error(
        "this secret of API key {0} was replaced or revoked, and cannot become valid again: use the current secret, \
         or one from `saturnctl key generate` (err-saturn-key-retired)"
    )]
    Retired(String),
}

/// Applies a change to the key of this id. Returns a description of it, if it changed something: a command can be
/// committed twice.
pub(crate) fn change(
    keys: &mut ApiKeys,
    keys_max: usize,
    id: &str,
    change: KeyChange,
) -> Result<Option<String>, KeyError> {
    match change {
        KeyChange::Create(key) => {
            if keys.get(id) == Some(&key) {
                return Ok(None);
            }
            if keys.len() >= keys_max {
                return Err(KeyError::TooMany(keys_max));
            }
            let description = format!("key {id} ({}) was created", key.name);
            keys.insert(id.to_owned(), key);
            Ok(Some(description))
        }
        KeyChange::Rotate { digest, former_until_ms } => {
            let key = keys.get_mut(id).ok_or_else(|| KeyError::NoSuchKey(id.to_owned()))?;
            if key.digest == digest {
                return Ok(None);
            }
            key.former = Some((std::mem::replace(&mut key.digest, digest), former_until_ms));
            Ok(Some(format!("key {id} ({}) has a new secret", key.name)))
        }
        KeyChange::Set(changes) => {
            let key = keys.get_mut(id).ok_or_else(|| KeyError::NoSuchKey(id.to_owned()))?;
            let before = key.settings.clone();
            for (name, value) in changes {
                match value {
                    Some(value) => _ = key.settings.insert(name, value),
                    None => _ = key.settings.remove(&name),
                }
            }
            let text = |(name, value): (&String, &u64)| {
                let setting = TenantSetting::key_setting(name);
                format!(
                    "{name}={}",
                    setting.map_or_else(|| value.to_string(), |setting| setting.format_value(*value))
                )
            };
            let all: Vec<String> = key.settings.iter().map(text).collect();
            let all = if all.is_empty() { "no settings".to_owned() } else { all.join(", ") };
            Ok((key.settings != before).then(|| format!("key {id} ({}) now has {all}", key.name)))
        }
        KeyChange::Revoke => Ok(keys.remove(id).map(|key| format!("key {id} ({}) was revoked", key.name))),
    }
}

/// Removes a tenant from all keys, and revokes and returns the keys that have no other tenant.
pub(crate) fn remove_tenant(keys: &mut ApiKeys, tenant: &TenantId) -> Vec<ApiKey> {
    let mut removed = Vec::new();
    for (id, key) in &keys.clone() {
        let Some(tenants) = key.grant.tenants.as_ref().filter(|tenants| tenants.contains(tenant)) else {
            continue;
        };
        if tenants.len() == 1 {
            keys.remove(id);
            removed.push(key.clone());
        } else if let Some(tenants) = keys.get_mut(id).and_then(|key| key.grant.tenants.as_mut()) {
            tenants.remove(tenant);
        }
    }
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> ApiKey {
        let tenants = Some(BTreeSet::from([TenantId::new("a").expect("valid")]));
        let grant =
            Grant { scopes: [AccessScope::Read].into(), tenants, selectors: Vec::new(), tenant_label: None };
        ApiKey {
            name: "k".into(),
            grant,
            created_ms: 0,
            expires_ms: Some(100),
            digest: [1; 32],
            former: None,
            settings: BTreeMap::new(),
        }
    }

    #[test]
    fn rotated_secret_has_a_grace_period_and_revoked_key_has_none() {
        let mut keys = ApiKeys::new();
        let mut apply =
            |description| change(&mut keys, 1, "id", description).map(|_| keys.get("id").cloned());
        apply(KeyChange::Create(key())).expect("created");
        let rotate = KeyChange::Rotate { digest: [2; 32], former_until_ms: 50 };
        // A command may be committed twice.
        apply(rotate.clone()).expect("rotated");
        let key = apply(rotate.clone()).expect("known").expect("there");
        let accepted = |now| key.valid_digests(now).copied().collect::<Vec<_>>();
        assert_eq!(accepted(49), [[2; 32], [1; 32]]);
        assert_eq!(accepted(50), [[2; 32]]);
        assert_eq!(accepted(100), [[0; 32]; 0]);
        assert_eq!(apply(KeyChange::Revoke), Ok(None));
        assert_eq!(apply(KeyChange::Revoke), Ok(None));
        assert_eq!(apply(rotate), Err(KeyError::NoSuchKey("id".into())));
    }

    #[test]
    fn settings_are_set_and_removed() {
        let mut keys = ApiKeys::unit("id".to_owned(), key());
        let mut set = |value| {
            let changes = [("write_rate_max".to_owned(), value)].into();
            change(&mut keys, 1, "id", KeyChange::Set(changes)).expect("known")
        };
        assert_eq!(set(Some(5)).as_deref(), Some("key id (k) now has write_rate_max=5"));
        assert_eq!(set(Some(5)), None);
        assert_eq!(set(None).as_deref(), Some("key id (k) now has no settings"));
    }

    #[test]
    fn keys_beyond_the_limit_are_rejected() {
        let mut keys = ApiKeys::unit("id".to_owned(), key());
        assert_eq!(change(&mut keys, 1, "other", KeyChange::Create(key())), Err(KeyError::TooMany(1)));
    }

    #[test]
    fn only_the_scope_metrics_needs_no_tenants() {
        use AccessScope::{Metrics, Write};
        let listed = key().grant.tenants.expect("one");
        assert_eq!(Grant::choose_tenants(&[Metrics].into(), BTreeSet::new(), false), Ok(None));
        assert_eq!(Grant::choose_tenants(&[Metrics, Write].into(), BTreeSet::new(), true), Ok(None));
        assert!(Grant::choose_tenants(&[Metrics, Write].into(), BTreeSet::new(), false).is_err());
        assert!(Grant::choose_tenants(&[Metrics].into(), listed.clone(), false).is_err());
        assert!(Grant::choose_tenants(&[Write].into(), listed.clone(), true).is_err());
        assert_eq!(Grant::choose_tenants(&[Write].into(), listed.clone(), false), Ok(Some(listed)));
    }

    #[test]
    fn grant_covers_only_its_tenants() {
        let other = TenantId::new("b").expect("valid");
        assert!(!key().grant.covers(&other) && Grant::everything().covers(&other));
    }
}
