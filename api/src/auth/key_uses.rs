//! The API keys that this node has seen in use. They tell which keys will soon stop working, and whose key was denied.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use saturn_cluster::encode_metric;
use saturn_cluster::{NodeState, clock};
use saturn_proto::report::KeyExpiryReport;
use saturn_ring::{ApiKey, ApiKeys, SecretDigest};
use sha2::{Digest as _, Sha256};

/// Maximum number of remembered keys, including revoked ones.
const KEYS_MAX: usize = 300_000;
/// Maximum number of expiry times that are reported.
const EXPIRIES_MAX: usize = 200;
/// A valid key counts as in use for this long, which covers daily jobs.
const IN_USE_MS: i64 = 25 * 3_600_000;
/// The same for an expired key or a replaced secret, whose warning should end soon after the client is corrected.
const STILL_IN_USE_MS: i64 = 15 * 60_000;

/// Why a secret that was once valid is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lapse {
    Expired,
    Revoked,
    Rotated,
}

/// A denied key whose secret is authentic.
pub(crate) struct LapsedKey {
    pub(crate) id: String,
    pub(crate) key: ApiKey,
    pub(crate) lapse: Lapse,
}

/// The uses of one key, in Unix milliseconds.
struct Uses {
    /// The key when it was last seen. The cluster forgets a key that is revoked.
    key: ApiKey,
    accepted_ms: Option<i64>,
    /// The last use of the current secret, even after its expiry.
    current_ms: Option<i64>,
    /// The same for the secret from before the last rotation.
    previous_ms: Option<i64>,
}

/// The uses of all keys. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct KeyUses(Arc<Mutex<BTreeMap<String, Uses>>>);

/// The ID in a key of the form `saturn_ID_SECRET`, and the digest of its secret.
fn parse(token: &str) -> Option<(&str, SecretDigest)> {
    let (id, secret) = token.split_once('_')?.1.split_once('_')?;
    Some((id, Sha256::digest(secret).into()))
}

fn is_previous(key: &ApiKey, digest: &SecretDigest) -> bool {
    key.former.is_some_and(|(former, _)| former == *digest)
}

impl KeyUses {
    /// Records that `token` was accepted as this key.
    pub(crate) fn accept(&self, id: &str, key: &ApiKey, token: &str, now_ms: i64) {
        let has_overlap = key.former.is_some_and(|(_, until_ms)| now_ms < until_ms);
        let is_previous = has_overlap && parse(token).is_some_and(|(_, digest)| is_previous(key, &digest));
        self.change(id, key, |uses| {
            uses.accepted_ms = Some(now_ms);
            uses.see(is_previous, now_ms);
        });
    }

    /// Finds the key of a denied token, and records its use. A known ID with a wrong secret proves nothing.
    pub(crate) fn find_lapsed(&self, token: &str, keys: &ApiKeys, now_ms: i64) -> Option<LapsedKey> {
        let (id, digest) = parse(token)?;
        let is_secret_of = |key: &ApiKey| key.digest == digest || is_previous(key, &digest);
        let Some(key) = keys.get(id) else {
            let key = self.0.lock().get(id).map(|uses| uses.key.clone()).filter(is_secret_of)?;
            return Some(LapsedKey { id: id.to_owned(), key, lapse: Lapse::Revoked });
        };
        if !is_secret_of(key) || key.valid_digests(now_ms).any(|valid| *valid == digest) {
            return None;
        }

        let is_expired = key.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms);
        self.change(id, key, |uses| uses.see(!is_expired, now_ms));
        let lapse = if is_expired { Lapse::Expired } else { Lapse::Rotated };
        Some(LapsedKey { id: id.to_owned(), key: key.clone(), lapse })
    }

    fn change(&self, id: &str, key: &ApiKey, change: impl FnOnce(&mut Uses)) {
        let mut all = self.0.lock();
        if let Some(uses) = all.get_mut(id) {
            uses.update(key);
            return change(uses);
        }

        if all.len() >= KEYS_MAX
            && let Some(idle) = all.iter().min_by_key(|(_, uses)| uses.accepted_ms).map(|(id, _)| id.clone())
        {
            all.remove(&idle);
        }
        let mut uses = Uses { key: key.clone(), accepted_ms: None, current_ms: None, previous_ms: None };
        change(&mut uses);
        all.insert(id.to_owned(), uses);
    }

    /// When each key was last accepted.
    pub(crate) fn last_accepted(&self) -> BTreeMap<String, i64> {
        self.0.lock().iter().filter_map(|(id, uses)| Some((id.clone(), uses.accepted_ms?))).collect()
    }

    pub(crate) fn name(&self, id: &str) -> Option<String> {
        self.0.lock().get(id).map(|uses| uses.key.name.clone())
    }

    /// The secrets that are in use and have an end, the earliest first.
    pub(crate) fn expiries(&self, keys: &ApiKeys, now_ms: i64) -> Vec<KeyExpiryReport> {
        let mut found = Vec::new();
        for (id, uses) in self.0.lock().iter_mut() {
            let Some(key) = keys.get(id) else { continue };
            uses.update(key);

            let secrets = [
                (false, key.expires_ms, uses.current_ms.max(uses.previous_ms)),
                (true, key.former.map(|(_, until_ms)| until_ms), uses.previous_ms),
            ];
            for (is_previous_secret, expires_ms, used_ms) in secrets {
                let (Some(expires_ms), Some(last_used_ms)) = (expires_ms, used_ms) else { continue };
                let is_ending = is_previous_secret || key.is_replaced() || expires_ms <= now_ms;
                if now_ms - last_used_ms < if is_ending { STILL_IN_USE_MS } else { IN_USE_MS } {
                    let (id, name) = (id.clone(), key.name.clone());
                    found.push(KeyExpiryReport { id, name, is_previous_secret, expires_ms, last_used_ms });
                }
            }
        }

        found.sort_by_key(|key| key.expires_ms);
        found.truncate(EXPIRIES_MAX);
        found
    }
}

impl Uses {
    fn update(&mut self, key: &ApiKey) {
        if self.key == *key {
            return;
        }

        // After a rotation, only a new request shows that a client still has the previous secret.
        if self.key.digest != key.digest {
            self.previous_ms = None;
        }
        self.key = key.clone();
    }

    fn see(&mut self, is_previous: bool, now_ms: i64) {
        if is_previous {
            self.previous_ms = Some(now_ms);
        } else {
            self.current_ms = Some(now_ms);
        }
    }
}

/// Exposes the expiry times of the keys in use.
#[derive(Clone, derive_more::Debug)]
#[debug("KeyExpiries")]
pub(crate) struct KeyExpiries {
    pub(crate) uses: KeyUses,
    pub(crate) state: NodeState,
}

impl KeyExpiries {
    pub(crate) fn current(&self) -> Vec<KeyExpiryReport> {
        let keys = self.state.cluster().ok().and_then(|cluster| cluster.keys().ok());
        keys.map(|keys| self.uses.expiries(&keys, clock::unix_ms())).unwrap_or_default()
    }
}

impl Collector for KeyExpiries {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let family = Family::<[(&'static str, String); 2], Gauge>::default();
        for key in self.current() {
            let secret = if key.is_previous_secret { "previous" } else { "current" };
            family
                .get_or_create(&[("key", key.id), ("secret", secret.to_owned())])
                .set(key.expires_ms / 1000);
        }

        let name = "saturn_api_key_expiry_timestamp_seconds";
        let help = "Expiry time of the API keys in use on this node, in Unix seconds";
        encode_metric(&mut encoder, name, help, &family)
    }
}

#[cfg(test)]
mod tests {
    use saturn_ring::Grant;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// A key that expires after ten hours, and whose previous secret does after one.
    fn keys() -> ApiKeys {
        let key = ApiKey {
            name: "Prometheus".into(),
            grant: Grant::everything(),
            created_ms: 0,
            expires_ms: Some(10 * HOUR_MS),
            digest: Sha256::digest("new").into(),
            former: Some((Sha256::digest("old").into(), HOUR_MS)),
            settings: BTreeMap::new(),
        };
        ApiKeys::unit("k".to_owned(), key)
    }

    #[test]
    fn only_an_authentic_secret_names_a_denied_key() {
        let (uses, keys, none) = (KeyUses::default(), keys(), ApiKeys::new());
        let lapse =
            |token, keys, hours: i64| uses.find_lapsed(token, keys, hours * HOUR_MS).map(|key| key.lapse);

        assert_eq!(lapse("saturn_k_new", &none, 0), None);
        assert_eq!(lapse("saturn_k_new", &keys, 2), None);
        assert_eq!(lapse("saturn_k_old", &keys, 2), Some(Lapse::Rotated));
        assert_eq!(lapse("saturn_k_new", &keys, 11), Some(Lapse::Expired));
        assert_eq!(lapse("saturn_k_new", &none, 2), Some(Lapse::Revoked));
        assert_eq!((lapse("saturn_k_guess", &keys, 11), lapse("saturn_k_guess", &none, 2)), (None, None));
        assert!(uses.last_accepted().is_empty());
    }

    #[test]
    fn an_expiry_is_reported_while_its_secret_is_in_use() {
        let (uses, keys) = (KeyUses::default(), keys());
        let hours =
            |now_ms| Vec::from_iter(uses.expiries(&keys, now_ms).iter().map(|key| key.expires_ms / HOUR_MS));
        assert!(hours(0).is_empty());

        uses.accept("k", &keys["k"], "saturn_k_old", 0);
        assert_eq!(hours(1), [1, 10]);
        assert_eq!(hours(9 * HOUR_MS), [10]);
        assert!(uses.expiries(&ApiKeys::new(), 1).is_empty());
        assert!(hours(11 * HOUR_MS).is_empty());

        uses.find_lapsed("saturn_k_new", &keys, 11 * HOUR_MS);
        assert_eq!(hours(11 * HOUR_MS), [10]);
    }
}
