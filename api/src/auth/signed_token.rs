//! Tokens that the cluster signs for itself, such as session cookies, so that nodes need no state for them.

use std::time::Duration;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, get_current_timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Signing keys. The first one signs, and all are accepted.
pub(crate) type SigningKeys = Vec<[u8; 32]>;

/// The claims of a token. `iss` holds its purpose, so that it cannot be used for another one.
#[derive(Serialize, Deserialize)]
struct SignedClaims<T> {
    iss: String,
    exp: u64,
    content: T,
}

/// Signs a value for one purpose and a limited time. The token is not encrypted.
pub fn sign_token<T: Serialize>(purpose: &str, content: T, lifetime: Duration, keys: &SigningKeys) -> String {
    let claims =
        SignedClaims { iss: purpose.to_owned(), exp: get_current_timestamp() + lifetime.as_secs(), content };
    let key = keys.first().and_then(|key| EncodingKey::from_secret(key).ok()).expect("there is a long one");
    jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).expect("texts are JSON")
}

/// Returns the value of a token if the cluster signed it for this purpose and it has not expired.
pub fn verify_token<T: DeserializeOwned>(purpose: &str, token: &str, keys: &SigningKeys) -> Option<T> {
    let mut rules = Validation::new(Algorithm::HS256);
    rules.set_issuer(&[purpose]);
    rules.set_required_spec_claims(&["exp", "iss"]);
    rules.leeway = 0;
    keys.iter().find_map(|key| {
        let key = DecodingKey::from_secret(key).ok()?;
        Some(jsonwebtoken::decode::<SignedClaims<T>>(token, &key, &rules).ok()?.claims.content)
    })
}
