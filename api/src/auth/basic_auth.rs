//! Basic authentication with bcrypt password hashes.
//!
//! A password is checked against its slow hash once. The result, positive or negative, is then cached under a
//! fast hash of the whole header.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base64::Engine as _;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

use crate::config_error::SettingError;

/// Maximum number of concurrent password checks, so that guessing cannot use all cores.
const CHECKS_MAX: usize = 2;
/// Size of the cache. Each user needs one entry; negative results are evicted first.
const CACHE_ENTRIES_MAX: usize = 10_000;

/// The users of the web configuration.
#[derive(Clone)]
pub(crate) struct Users(Arc<Inner>);

struct Inner {
    /// The bcrypt hash of each user's password.
    hashes: BTreeMap<String, String>,
    /// Cached results, by the hash of the header.
    checked: Mutex<HashMap<[u8; 32], bool>>,
    checks: Arc<Semaphore>,
}

impl Users {
    /// Returns `None` if there are no users.
    pub(crate) fn new(hashes: &BTreeMap<String, String>) -> Result<Option<Self>, SettingError> {
        for (name, hash) in hashes {
            if name.contains(':') {
                return Err(SettingError::InvalidUserName(name.clone()));
            }
            if hash.parse::<bcrypt::HashParts>().is_err() {
                return Err(SettingError::InvalidPasswordHash(name.clone()));
            }
        }
        let inner = Inner {
            hashes: hashes.clone(),
            checked: Mutex::default(),
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
        };
        Ok((!hashes.is_empty()).then(|| Self(Arc::new(inner))))
    }

    /// The cached result for an `Authorization` header.
    pub(crate) fn cached(&self, header: &[u8]) -> Option<bool> {
        let digest: [u8; 32] = Sha256::digest(header).into();
        self.0.checked.lock().get(&digest).copied()
    }

    /// Whether an `Authorization` header has the name and the password of a user.
    pub(crate) async fn verify(&self, header: &[u8]) -> bool {
        if let Some(is_valid) = self.cached(header) {
            return is_valid;
        }
        let digest: [u8; 32] = Sha256::digest(header).into();
        let Ok(Some((name, password))) = name_and_password(header) else { return false };
        let Ok(permit) = Arc::clone(&self.0.checks).acquire_owned().await else { return false };
        // A client opens several connections at once, and all but the first have waited for the permit.
        if let Some(is_valid) = self.cached(header) {
            return is_valid;
        }
        let users = Arc::clone(&self.0);
        let check = move || {
            // The check continues if the client disconnects, so it holds the permit.
            let _permit = permit;
            let is_valid = users.is_password(&name, &password);
            let mut checked = users.checked.lock();
            if checked.len() >= CACHE_ENTRIES_MAX {
                checked.retain(|_, is_valid| *is_valid);
            }
            if checked.len() < CACHE_ENTRIES_MAX {
                checked.insert(digest, is_valid);
            }
            is_valid
        };
        tokio::task::spawn_blocking(check).await.unwrap_or(false)
    }
}

impl Inner {
    fn is_password(&self, name: &str, password: &str) -> bool {
        let own = self.hashes.get(name);
        // An unknown user takes as long as a wrong password.
        let hash = own.or_else(|| self.hashes.values().next());
        let is_match = hash.is_some_and(|hash| bcrypt::verify(password, hash).unwrap_or(false));
        is_match && own.is_some()
    }
}

/// An `Authorization` header with the scheme `Basic` that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("invalid basic authentication in the Authorization header")]
pub(crate) struct MalformedBasicAuth;

/// Decodes the user name and password of an `Authorization` header. Returns `None` for other schemes.
pub(crate) fn name_and_password(header: &[u8]) -> Result<Option<(String, String)>, MalformedBasicAuth> {
    let Some((scheme, encoded)) = std::str::from_utf8(header).ok().and_then(|text| text.split_once(' '))
    else {
        return Ok(None);
    };
    if !scheme.eq_ignore_ascii_case("basic") {
        return Ok(None);
    }
    let decoded =
        base64::engine::general_purpose::STANDARD.decode(encoded.trim()).map_err(|_| MalformedBasicAuth)?;
    let text = String::from_utf8(decoded).map_err(|_| MalformedBasicAuth)?;
    let (name, password) = text.split_once(':').ok_or(MalformedBasicAuth)?;
    Ok(Some((name.to_owned(), password.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(text: &str) -> Vec<u8> {
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(text)).into_bytes()
    }

    #[tokio::test]
    async fn only_the_password_of_a_user_passes() {
        let hash = bcrypt::hash("correct horse", 4).expect("hashes");
        let users = Users::new(&BTreeMap::from([("ann".to_owned(), hash)])).expect("valid").expect("one");
        // The second result comes from the cache.
        for _ in 0..2 {
            assert!(users.verify(&header("ann:correct horse")).await);
            for wrong in ["ann:wrong", "ann:", "bob:correct horse", ":correct horse", "ann"] {
                assert!(!users.verify(&header(wrong)).await, "{wrong}");
            }
            assert!(!users.verify(b"").await && !users.verify(b"Bearer ann").await);
        }
    }

    /// Otherwise a client could use all cores by disconnecting and retrying.
    #[tokio::test]
    async fn a_check_keeps_its_permit_when_the_client_disconnects() {
        let hash = bcrypt::hash("correct horse", 10).expect("hashes");
        let users = Users::new(&BTreeMap::from([("ann".to_owned(), hash)])).expect("valid").expect("one");
        for _ in 0..CHECKS_MAX {
            let header = header("ann:wrong");
            let mut asked = Box::pin(users.verify(&header));
            assert!(futures::poll!(&mut asked).is_pending());
        }
        assert_eq!(users.0.checks.available_permits(), 0);
    }

    #[test]
    fn a_password_must_be_hashed() {
        let users =
            |name: &str, hash: &str| Users::new(&BTreeMap::from([(name.to_owned(), hash.to_owned())]));
        assert!(users("ann", "secret").is_err_and(|error| error.to_string().contains("htpasswd")));
        assert!(users("a:b", &bcrypt::hash("x", 4).expect("hashes")).is_err());
    }
}
