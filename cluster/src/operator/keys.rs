//! API keys: authentication, and the operator commands that create, rotate, change and revoke them.
//!
//! A key is `saturn_ID_SECRET`. The cluster knows only the hash of the secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use saturn_ring::{
    Grant, KEY_SETTINGS, Key, KeyChange, Keys, MemberChange, NodeId, Placement, SecretDigest, TenantChanges,
};
use sha2::{Digest as _, Sha256};

use crate::clock;
use crate::core::{Cluster, Refusal};
use crate::intervals::Intervals;
use crate::membership::levels::{LEVEL_OF_KEY_SETTINGS, LEVEL_OF_KEYS};
use crate::metadata::tenants::{LOOK_SOON, present, tell};
use crate::operator::tenants::check;
use crate::peers::rpc_auth::is_same;

/// The prefix of every key, so that scanners for leaked secrets find it.
const PREFIX: &str = "saturn_";
/// How long this node may take to apply a committed change.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

/// A key that was created or got a new secret. This is the only time that the secret is known.
#[derive(Clone, PartialEq, Eq)]
pub struct NewKey {
    /// The key's id.
    pub id: String,
    /// The full token that clients send.
    pub token: String,
}

/// Returns whether a string has the form of an API key.
pub fn is_key(token: &str) -> bool {
    token.starts_with(PREFIX)
}

impl Cluster {
    /// All keys by their ids.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn keys(&self) -> Result<Arc<Keys>, Refusal> {
        Ok(Arc::clone(&self.authority()?.placement.load().keys))
    }

    /// The key and its id, if `token` is a key that is accepted now.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub fn holder(&self, token: &str) -> Result<Option<(String, Key)>, Refusal> {
        let Some((id, secret)) = token.strip_prefix(PREFIX).and_then(|rest| rest.split_once('_')) else {
            return Ok(None);
        };
        let (keys, given) = (self.keys()?, digest(secret));
        let Some(key) = keys.get(id) else { return Ok(None) };
        let is_right = key.accepted(clock::unix_ms()).filter(|wanted| is_same(&given, *wanted)).count() > 0;
        Ok(is_right.then(|| (id.to_owned(), key.clone())))
    }

    /// Returns whether this node has lost contact with a majority of the metadata voters for a while. It may
    /// then not know which keys are revoked.
    pub fn is_cut_off(&self) -> bool {
        let Ok(authority) = self.authority() else { return true };
        let voters = Placement::metadata_voters(&authority.placement.load().members);
        self.0.neighbours.is_cut_off(&voters, Intervals::get().key_cut_off)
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
        lives: Option<Duration>,
    ) -> Result<NewKey, Refusal> {
        let keys = self.keys()?;
        let mut id = random_hex::<4>()?;
        while keys.contains_key(&id) {
            id = random_hex::<4>()?;
        }
        let (new, digest) = new_secret(&id)?;
        let created_ms = clock::unix_ms();
        let expires_ms = lives.map(|lives| created_ms.saturating_add(whole_ms(lives)));
        let (former, settings) = (None, BTreeMap::new());
        let key = Key { name, grant, created_ms, expires_ms, digest, former, settings };
        // The client may use the key at once, and with any node.
        self.change_key(&id, KeyChange::Create(key)).await?;
        Ok(new)
    }

    /// Gives a key a new secret. The previous one is accepted for `overlap`.
    ///
    /// # Errors
    ///
    /// If there is no such key, or if the cluster cannot commit the change now.
    pub async fn rotate_key(&self, id: &str, overlap: Duration) -> Result<NewKey, Refusal> {
        self.known(id)?;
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
    pub async fn revoke_key(&self, id: &str) -> Result<Vec<NodeId>, Refusal> {
        self.known(id)?;
        self.change_key(id, KeyChange::Revoke).await
    }

    /// Changes settings of a key. They are in force on all reachable nodes when this returns.
    ///
    /// # Errors
    ///
    /// If there is no such key, if a value is invalid, or if the cluster cannot commit the change now.
    pub async fn set_key(&self, id: &str, changes: TenantChanges) -> Result<(), Refusal> {
        self.known(id)?;
        check(&changes, KEY_SETTINGS)?;
        let keys = self.keys()?;
        let is_set = |(name, value): (&String, &Option<u64>)| {
            keys.get(id).is_some_and(|key| key.settings.get(name) == value.as_ref())
        };
        if changes.iter().all(is_set) {
            return Ok(());
        }
        if self.0.neighbours.spoken().level() < LEVEL_OF_KEY_SETTINGS {
            let text = "keys can have no settings until all members run this version of saturn";
            return Err(Refusal::Unavailable(text.into()));
        }
        self.change_key(id, KeyChange::Set(changes)).await.map(drop)
    }

    fn known(&self, id: &str) -> Result<(), Refusal> {
        let is_known = self.keys()?.contains_key(id);
        let unknown = || Refusal::NotFound(format!("there is no key {id}: see `saturnctl key ls`"));
        is_known.then_some(()).ok_or_else(unknown)
    }

    /// Commits a change of a key and pushes it to all live nodes. Returns the nodes that could not be
    /// reached.
    async fn change_key(&self, id: &str, change: KeyChange) -> Result<Vec<NodeId>, Refusal> {
        let authority = self.authority()?;
        if self.0.neighbours.spoken().level() < LEVEL_OF_KEYS {
            let text = "there can be no API keys until all members run this version of saturn";
            return Err(Refusal::Unavailable(text.into()));
        }
        let before = authority.placement.load();
        authority.change_members(MemberChange::ChangeKey(id.to_owned(), change)).await?;
        let heard = async {
            while Arc::ptr_eq(&authority.placement.load().keys, &before.keys) {
                tokio::time::sleep(LOOK_SOON).await;
            }
        };
        let placement = match tokio::time::timeout(HEARD_WITHIN, heard).await {
            Ok(()) => authority.placement.load(),
            Err(_) => {
                let text =
                    "the change is committed, but has not come back to this node yet: see `saturnctl key ls`";
                return Err(Refusal::Unavailable(text.into()));
            }
        };
        let others = present(&authority, &self.0.neighbours, &placement);
        let told = tell(&authority, &placement, others.clone()).await;
        Ok(others.into_iter().filter(|node| !told.contains(node)).collect())
    }
}

fn new_secret(id: &str) -> Result<(NewKey, SecretDigest), Refusal> {
    let secret = random_hex::<32>()?;
    let digest = digest(&secret);
    Ok((NewKey { id: id.to_owned(), token: format!("{PREFIX}{id}_{secret}") }, digest))
}

fn digest(secret: &str) -> SecretDigest {
    Sha256::digest(secret).into()
}

fn random_hex<const BYTES: usize>() -> Result<String, Refusal> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| Refusal::Unavailable(format!("cannot draw random bytes: {error}")))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

fn whole_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
