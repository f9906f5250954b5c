//! API keys: authentication, and the operator commands that create, rotate, change and revoke them.
//!
//! A key is `saturn_ID_SECRET`. The cluster knows only the hash of the secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use saturn_ring::{
    AccessScope, ApiKey, ApiKeys, Grant, KEY_SETTINGS, KeyChange, KeyError, MemberChange, NodeId, Placement,
    SAFE_DEFAULTS_VERSION, SecretDigest, TenantChanges,
};
use sha2::{Digest as _, Sha256};

use crate::handle::{Cluster, ClusterError};
use crate::metadata::tenant_sync::{POLL_FAST, live_peers, push_placement};
use crate::operator::tenants::validate_settings;
use crate::peers::rpc_auth::constant_time_eq;
use crate::runtime::clock;
use crate::runtime::intervals::Intervals;

/// The prefix of every key, so that scanners for leaked secrets find it.
const PREFIX: &str = "saturn_";
/// How long this node may take to apply a committed change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A key that was created or got a new secret. This is the only time that the secret is known.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedKey {
    /// The key's id.
    pub id: String,
    /// The full token that clients send.
    pub token: String,
}

/// A key whose secret the client has chosen.
pub struct DeclaredKey {
    /// Its description.
    pub name: String,
    /// Its scopes and tenants.
    pub grant: Grant,
    /// The hash of its secret.
    pub digest: SecretDigest,
    /// How long a previous secret stays valid.
    pub overlap: Duration,
    /// Its expiry time, or none. With `None`, an existing key keeps what it has.
    pub expires_ms: Option<Option<i64>>,
    /// Changes of the settings that it has.
    pub settings: TenantChanges,
}

impl DeclaredKey {
    fn into_key(self, stored: Option<&ApiKey>, now_ms: i64) -> ApiKey {
        let Self { name, grant, digest, overlap, .. } = self;
        let former = stored.and_then(|old| {
            let until_ms = now_ms.saturating_add(whole_ms(overlap));
            if old.digest == digest { old.former } else { Some((old.digest, until_ms)) }
        });
        // A replacement can be reverted within its overlap.
        let own_expiry = stored.filter(|old| !old.is_replaced()).and_then(|old| old.expires_ms);

        let mut settings = stored.map(|old| old.settings.clone()).unwrap_or_default();
        settings.retain(|name, _| !self.settings.contains_key(name));
        settings.extend(self.settings.into_iter().filter_map(|(name, value)| Some((name, value?))));

        let created_ms = stored.map_or(now_ms, |old| old.created_ms);
        let expires_ms = self.expires_ms.unwrap_or(own_expiry);
        ApiKey { name, grant, created_ms, expires_ms, digest, former, settings }
    }
}

/// Returns whether a string has the form of an API key.
pub fn is_api_key(token: &str) -> bool {
    token.starts_with(PREFIX)
}

impl Cluster {
    /// All keys by their ids.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn keys(&self) -> Result<Arc<ApiKeys>, ClusterError> {
        Ok(Arc::clone(&self.leader_client()?.placement.load().keys))
    }

    /// The key and its id, if `token` is a key that is accepted now.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn authenticate_key(&self, token: &str) -> Result<Option<(String, ApiKey)>, ClusterError> {
        let Some((id, secret)) = token.strip_prefix(PREFIX).and_then(|rest| rest.split_once('_')) else {
            return Ok(None);
        };
        let (keys, given) = (self.keys()?, digest(secret));
        let Some(key) = keys.get(id) else { return Ok(None) };
        let is_valid =
            key.valid_digests(clock::unix_ms()).filter(|wanted| constant_time_eq(&given, *wanted)).count()
                > 0;
        Ok(is_valid.then(|| (id.to_owned(), key.clone())))
    }

    /// Returns whether this node has lost contact with a majority of the metadata voters for a while. It may
    /// then not know which keys are revoked.
    pub fn is_cut_off(&self) -> bool {
        let Ok(leader_client) = self.leader_client() else { return true };
        let voters = Placement::metadata_voters(&leader_client.placement.load().members);
        self.0.peer_health.is_cut_off(&voters, Intervals::get().key_cut_off)
    }

    /// Adopts the keys and tenant settings that a majority of the metadata voters has. Returns false if too few of them
    /// respond.
    pub async fn fetch_from_majority(&self) -> bool {
        let Ok(leader_client) = self.leader_client() else { return false };
        leader_client.fetch_from_majority().await
    }

    /// Creates a key that expires after `lifetime`, if that is given.
    ///
    /// # Errors
    ///
    /// If the cluster cannot commit the change now, or has too many keys.
    pub async fn create_key(
        &self,
        name: String,
        grant: Grant,
        lifetime: Option<Duration>,
    ) -> Result<IssuedKey, ClusterError> {
        self.check_grant(&grant)?;
        let keys = self.keys()?;
        let mut id = random_hex::<4>()?;
        while keys.contains_key(&id) {
            id = random_hex::<4>()?;
        }
        let (new, digest) = new_secret(&id)?;
        let created_ms = clock::unix_ms();
        let expires_ms = lifetime.map(|lifetime| created_ms.saturating_add(whole_ms(lifetime)));
        let (former, settings) = (None, BTreeMap::new());
        let key = ApiKey { name, grant, created_ms, expires_ms, digest, former, settings };
        // The client may use the key at once, and with any node.
        self.change_key(&id, KeyChange::Create(key)).await?;
        Ok(new)
    }

    /// Returns the key as it is declared, or `None` if the key with this id already is.
    ///
    /// # Errors
    ///
    /// If the secret was replaced or revoked, or if the cluster cannot have such a key now.
    pub fn changed_key(&self, id: &str, declared: DeclaredKey) -> Result<Option<ApiKey>, ClusterError> {
        self.check_grant(&declared.grant)?;
        validate_settings(&declared.settings, &KEY_SETTINGS)?;
        let placement = self.leader_client()?.placement.load();
        let (stored, now_ms) = (placement.keys.get(id), clock::unix_ms());
        let is_over = |key: &ApiKey| key.is_replaced() && key.valid_digests(now_ms).next().is_none();
        if placement.tenants.revives_secret(stored, &declared.digest) || stored.is_some_and(is_over) {
            return Err(ClusterError::Unsafe(KeyError::Retired(id.to_owned()).to_string()));
        }

        Ok(Some(declared.into_key(stored, now_ms)).filter(|key| stored != Some(key)))
    }

    /// Lets a key expire after `overlap`, because another key has taken its name.
    ///
    /// # Errors
    ///
    /// If there is no such key, or if the cluster cannot commit the change now.
    pub async fn replace_key(&self, id: &str, overlap: Duration) -> Result<Vec<NodeId>, ClusterError> {
        self.ensure_key_exists(id)?;
        let Some(mut key) = self.keys()?.get(id).filter(|key| !key.is_replaced()).cloned() else {
            return Ok(Vec::new());
        };
        let end_ms = clock::unix_ms().saturating_add(whole_ms(overlap));
        key.expires_ms = Some(key.expires_ms.map_or(end_ms, |own_ms| own_ms.min(end_ms)));
        key.name += ApiKey::REPLACED;
        self.change_key(id, KeyChange::Create(key)).await
    }

    /// Stores the result of [`Self::changed_key`], or a key of another region.
    ///
    /// # Errors
    ///
    /// If the cluster cannot commit the change now, or has too many keys.
    pub async fn put_key(&self, id: &str, key: ApiKey) -> Result<(), ClusterError> {
        self.require_scopes(&key.grant)?;
        self.change_key(id, KeyChange::Create(key)).await.map(drop)
    }

    /// Checks that all members know the scopes of a grant.
    pub(super) fn require_scopes(&self, grant: &Grant) -> Result<(), ClusterError> {
        for scope in [AccessScope::Metrics, AccessScope::Alerts] {
            if grant.scopes.contains(&scope) {
                let what = format!("API keys cannot have the scope {}", scope.name());
                self.require_version(SAFE_DEFAULTS_VERSION, &what)?;
            }
        }
        Ok(())
    }

    fn check_grant(&self, grant: &Grant) -> Result<(), ClusterError> {
        self.require_scopes(grant)?;
        grant.tenants.iter().flatten().try_for_each(|tenant| self.ensure_not_deleting(Some(tenant)))
    }

    /// Gives a key a new secret. The previous one is accepted for `overlap`.
    ///
    /// # Errors
    ///
    /// If there is no such key, or if the cluster cannot commit the change now.
    pub async fn rotate_key(&self, id: &str, overlap: Duration) -> Result<IssuedKey, ClusterError> {
        self.ensure_key_exists(id)?;
        let (new, digest) = new_secret(id)?;
        let former_until_ms = clock::unix_ms().saturating_add(whole_ms(overlap));
        self.change_key(id, KeyChange::Rotate { digest, former_until_ms }).await?;
        Ok(new)
    }

    /// Revokes a key. Returns the live nodes that may not know that yet. They accept the key until they learn
    /// of it from another node.
    ///
    /// # Errors
    ///
    /// If there is no such key, or if the cluster cannot commit the change now.
    pub async fn revoke_key(&self, id: &str) -> Result<Vec<NodeId>, ClusterError> {
        self.ensure_key_exists(id)?;
        self.change_key(id, KeyChange::Revoke).await
    }

    /// Changes settings of a key. They are in force on all reachable nodes when this returns.
    ///
    /// # Errors
    ///
    /// If there is no such key, if a value is invalid, or if the cluster cannot commit the change now.
    pub async fn set_key(&self, id: &str, changes: TenantChanges) -> Result<(), ClusterError> {
        self.ensure_key_exists(id)?;
        validate_settings(&changes, &KEY_SETTINGS)?;
        let keys = self.keys()?;
        let is_set = |(name, value): (&String, &Option<u64>)| {
            keys.get(id).is_some_and(|key| key.settings.get(name) == value.as_ref())
        };
        if changes.iter().all(is_set) {
            return Ok(());
        }
        self.change_key(id, KeyChange::Set(changes)).await.map(drop)
    }

    fn ensure_key_exists(&self, id: &str) -> Result<(), ClusterError> {
        let is_known = self.keys()?.contains_key(id);
        let unknown = || ClusterError::NotFound(format!("API key {id} not found: see `saturnctl key ls`"));
        is_known.then_some(()).ok_or_else(unknown)
    }

    /// Commits a change of a key and pushes it to all live nodes. Returns the nodes that could not be
    /// reached.
    async fn change_key(&self, id: &str, change: KeyChange) -> Result<Vec<NodeId>, ClusterError> {
        let leader_client = self.leader_client()?;
        let before = leader_client.placement.load();
        leader_client.change_members(MemberChange::ChangeKey(id.to_owned(), change)).await?;
        let applied = async {
            while leader_client.placement.load().keys.get(id) == before.keys.get(id) {
                tokio::time::sleep(POLL_FAST).await;
            }
        };
        let placement = match tokio::time::timeout(APPLY_TIMEOUT, applied).await {
            Ok(()) => leader_client.placement.load(),
            Err(_) => {
                let text =
                    "the change is committed, but this node has not applied it yet: check `saturnctl key ls`";
                return Err(ClusterError::Unavailable(text.into()));
            }
        };
        let others = live_peers(&leader_client, &self.0.peer_health, &placement);
        let pushed = push_placement(&leader_client, &placement, others.clone()).await;
        Ok(others.into_iter().filter(|node| !pushed.contains(node)).collect())
    }
}

fn new_secret(id: &str) -> Result<(IssuedKey, SecretDigest), ClusterError> {
    let secret = random_hex::<32>()?;
    let digest = digest(&secret);
    Ok((IssuedKey { id: id.to_owned(), token: format!("{PREFIX}{id}_{secret}") }, digest))
}

fn digest(secret: &str) -> SecretDigest {
    Sha256::digest(secret).into()
}

fn random_hex<const BYTES: usize>() -> Result<String, ClusterError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| ClusterError::Unavailable(format!("cannot generate random bytes: {error}")))?;
    Ok(hex::encode(bytes))
}

fn whole_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
