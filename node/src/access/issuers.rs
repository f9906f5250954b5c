//! JSON Web Tokens of external issuers. The public keys come from a file, or from the issuer's key set URL.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use parking_lot::Mutex;
use reqwest::{Client, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::roles::Name;

/// How often published keys are fetched. An issuer must publish a new key this long before it uses it.
const FETCH_EVERY: Duration = Duration::from_secs(60);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Size of the cache of verified tokens.
const TOKENS_MAX: usize = 10_000;
/// Length of a public key on the curve P-256.
const P256_POINT_BYTES: usize = 65;
/// Allowed clock skew.
const LEEWAY_SECONDS: u64 = 30;

/// An entry of the section `token_issuers`.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerSettings {
    pub(super) issuer: String,
    pub(super) audience: String,
    /// A public key in PEM, or a JSON Web Key Set. If it is not set, the keys are fetched from the issuer.
    #[serde(default)]
    pub(super) keys_file: Option<PathBuf>,
    #[serde(default)]
    pub(super) keys_url: Option<String>,
    #[serde(default = "default_claim")]
    pub(super) groups_claim: String,
}

pub(super) fn default_claim() -> String {
    "groups".to_owned()
}

/// The issuer's OpenID configuration.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Endpoints {
    issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) userinfo_endpoint: Option<String>,
}

/// A public key and the only algorithm that it may be used with.
struct TokenKey {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

/// The fetched keys and endpoints of an issuer, and the tokens verified with them.
#[derive(Default)]
struct Known {
    keys: Option<Arc<[TokenKey]>>,
    endpoints: Option<Endpoints>,
    fetched: Option<Instant>,
    complaint: String,
    /// The subjects of verified tokens, by token.
    owners: HashMap<String, Arc<Owner>>,
}

/// The subject of a token.
pub(super) struct Owner {
    /// The name in the audit log.
    pub(super) name: String,
    pub(super) names: Vec<Name>,
    /// Expiry of the token, in Unix seconds.
    until: u64,
}

/// An issuer whose tokens are accepted.
pub(super) struct Issuer {
    settings: IssuerSettings,
    known: Mutex<Known>,
}

/// The claims of a valid token.
#[derive(Debug, Deserialize)]
pub(super) struct Claims {
    pub(super) sub: String,
    #[serde(flatten)]
    pub(super) others: Map<String, Value>,
}

impl Claims {
    /// The values of a claim that is a string or a list of strings.
    pub(super) fn texts(&self, claim: &str) -> Vec<String> {
        match self.others.get(claim) {
            Some(Value::String(one)) => vec![one.clone()],
            Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        }
    }
}

/// The reason why a token is not accepted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unverified {
    /// The token has another issuer or audience, has expired, or has an invalid signature.
    #[error("the token is not valid")]
    Invalid,
    /// The issuer's keys have not been fetched yet.
    #[error("the keys of {0} are not known yet")]
    KeysUnknown(String),
}

impl Issuer {
    /// Creates an issuer. `keys` is the content of its `keys_file`.
    pub(super) fn new(settings: IssuerSettings, keys: Option<&[u8]>) -> Result<Self, String> {
        let url = settings.keys_url.as_ref().unwrap_or(&settings.issuer);
        if settings.keys_file.is_none() {
            check_url(url)?;
        } else if settings.keys_url.is_some() {
            return Err(format!("the issuer {} has keys_file and keys_url: remove one", settings.issuer));
        }
        let keys = keys.map(|keys| keys_in(keys).map(Arc::from)).transpose()?;
        Ok(Self { settings, known: Mutex::new(Known { keys, ..Known::default() }) })
    }

    pub(super) fn endpoints(&self) -> Option<Endpoints> {
        self.known.lock().endpoints.clone()
    }

    /// Returns the claims of a token if this issuer signed it for the configured audience.
    pub(super) fn verify(&self, token: &str) -> Result<Claims, Unverified> {
        let id = jsonwebtoken::decode_header(token).map_err(|_| Unverified::Invalid)?.kid;
        let keys = self.known.lock().keys.clone();
        let keys = keys.ok_or_else(|| Unverified::KeysUnknown(self.settings.issuer.clone()))?;
        // A token without a key id is accepted only if there is a single key.
        let is_meant =
            |key: &&TokenKey| if id.is_some() { key.id.is_none() || key.id == id } else { keys.len() == 1 };
        let key = keys.iter().find(is_meant).ok_or(Unverified::Invalid)?;
        let mut rules = Validation::new(key.algorithm);
        rules.set_issuer(&[&self.settings.issuer]);
        rules.set_audience(&[&self.settings.audience]);
        rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        rules.validate_nbf = true;
        rules.leeway = LEEWAY_SECONDS;
        let data = jsonwebtoken::decode(token, &key.key, &rules).map_err(|_| Unverified::Invalid)?;
        Ok(data.claims)
    }

    /// Returns the subject of a valid token. The result is cached, because checking a signature takes more
    /// CPU time than a small write.
    pub(super) fn owner(&self, token: &str) -> Result<Arc<Owner>, Unverified> {
        let now = jsonwebtoken::get_current_timestamp();
        let remembered = self.known.lock().owners.get(token).cloned();
        if let Some(owner) = remembered.filter(|owner| now < owner.until) {
            return Ok(owner);
        }
        let claims = self.verify(token)?;
        let groups = claims.texts(&self.settings.groups_claim).into_iter().map(Name::Group);
        let names = groups.chain([Name::Subject(claims.sub.clone())]).collect();
        let until = claims.others.get("exp").and_then(Value::as_u64).unwrap_or_default();
        let owner = Arc::new(Owner { name: claims.sub, names, until });
        let owners = &mut self.known.lock().owners;
        if owners.len() >= TOKENS_MAX {
            owners.clear();
        }
        owners.insert(token.to_owned(), Arc::clone(&owner));
        Ok(owner)
    }

    /// Fetches the keys if they are due.
    pub(super) async fn refresh(&self) {
        let is_due = {
            let known = self.known.lock();
            known.fetched.is_none_or(|fetched| fetched.elapsed() >= FETCH_EVERY)
        };
        if self.settings.keys_file.is_some() || !is_due {
            return;
        }
        let fetched = self.fetch().await;
        let mut known = self.known.lock();
        match fetched {
            Ok((keys, endpoints)) => {
                let (keys, fetched) = (Some(keys.into()), Some(Instant::now()));
                *known = Known { keys, endpoints, fetched, ..Known::default() };
            }
            Err(error) => {
                if error != known.complaint {
                    let issuer = &self.settings.issuer;
                    tracing::error!(issuer, error, "cannot fetch the keys of a token issuer; trying again");
                }
                known.complaint = error;
            }
        }
    }

    async fn fetch(&self) -> Result<(Vec<TokenKey>, Option<Endpoints>), String> {
        let client = client()?;
        let (url, endpoints) = match &self.settings.keys_url {
            Some(url) => (url.clone(), None),
            None => {
                let issuer = &self.settings.issuer;
                let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
                let endpoints: Endpoints = fetch(client.get(url)).await?;
                if endpoints.issuer != *issuer {
                    return Err(format!(
                        "it calls itself {}: write its name in the same way",
                        endpoints.issuer
                    ));
                }
                for url in [&endpoints.jwks_uri, &endpoints.authorization_endpoint, &endpoints.token_endpoint]
                {
                    check_url(url)?;
                }
                (endpoints.jwks_uri.clone(), Some(endpoints))
            }
        };
        let keys = usable(&fetch(client.get(url)).await?);
        if keys.is_empty() {
            Err("it publishes no key for RS256, ES256 or EdDSA".to_owned())
        } else {
            Ok((keys, endpoints))
        }
    }
}

/// An HTTP client that does not follow redirects.
pub(super) fn client() -> Result<Client, String> {
    let builder = Client::builder().redirect(redirect::Policy::none()).timeout(ANSWER_WITHIN);
    builder.build().map_err(|error| error.to_string())
}

pub(super) async fn fetch<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> Result<T, String> {
    let explain = |error: reqwest::Error| format!("{:#}", anyhow::Error::from(error));
    let mut answer = request.send().await.and_then(reqwest::Response::error_for_status).map_err(explain)?;
    let mut body = Vec::new();
    while let Some(piece) = answer.chunk().await.map_err(explain)? {
        if body.len() + piece.len() > ANSWER_BYTES_MAX {
            return Err(format!("{} answers with more than {ANSWER_BYTES_MAX} bytes", answer.url()));
        }
        body.extend_from_slice(&piece);
    }
    serde_json::from_slice(&body)
        .map_err(|error| format!("{} answers with something else: {error}", answer.url()))
}

/// Requires HTTPS, except on loopback, so that responses cannot be forged in transit.
pub(super) fn check_url(text: &str) -> Result<(), String> {
    let url = Url::parse(text).map_err(|error| format!("invalid URL {text:?}: {error}"))?;
    let is_local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    match url.scheme() {
        "https" => Ok(()),
        "http" if is_local => Ok(()),
        _ => Err(format!("invalid URL {text:?}: expected https://")),
    }
}

/// Parses a key file: a JSON Web Key Set, or one key in PEM.
fn keys_in(file: &[u8]) -> Result<Vec<TokenKey>, String> {
    if file.trim_ascii_start().starts_with(b"{") {
        let set: JwkSet =
            serde_json::from_slice(file).map_err(|error| format!("keys_file is no key set: {error}"))?;
        let keys = usable(&set);
        return if keys.is_empty() {
            Err("keys_file has no key for RS256, ES256 or EdDSA".to_owned())
        } else {
            Ok(keys)
        };
    }
    // The PEM parser accepts every curve.
    let is_p256 =
        |key: &DecodingKey| key.try_get_as_bytes().is_ok_and(|point| point.len() == P256_POINT_BYTES);
    let kinds = [
        (Algorithm::RS256, DecodingKey::from_rsa_pem(file).ok()),
        (Algorithm::ES256, DecodingKey::from_ec_pem(file).ok().filter(is_p256)),
        (Algorithm::EdDSA, DecodingKey::from_ed_pem(file).ok()),
    ];
    let key = kinds.into_iter().find_map(|(algorithm, key)| Some((algorithm, key?)));
    let (algorithm, key) = key.ok_or("keys_file has no public key in PEM (RSA, P-256 or Ed25519)")?;
    Ok(vec![TokenKey { id: None, algorithm, key }])
}

/// The signing keys of a set that use a supported algorithm.
fn usable(set: &JwkSet) -> Vec<TokenKey> {
    let usable = |jwk: &Jwk| {
        let (algorithm, declared) = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => (Algorithm::RS256, KeyAlgorithm::RS256),
            AlgorithmParameters::EllipticCurve(curve) if curve.curve == EllipticCurve::P256 => {
                (Algorithm::ES256, KeyAlgorithm::ES256)
            }
            AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
                (Algorithm::EdDSA, KeyAlgorithm::EdDSA)
            }
            _ => return None,
        };
        let is_meant = jwk.common.key_algorithm.is_none_or(|own| own == declared)
            && !matches!(jwk.common.public_key_use, Some(PublicKeyUse::Encryption));
        let key = is_meant.then(|| DecodingKey::from_jwk(jwk).ok()).flatten()?;
        Some(TokenKey { id: jwk.common.key_id.clone(), algorithm, key })
    };
    set.keys.iter().filter_map(usable).collect()
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{EncodingKey, Header, encode, get_current_timestamp};
    use serde_json::json;

    use super::*;

    fn issuer(keys: &str) -> Issuer {
        let settings = IssuerSettings {
            issuer: "https://login.example.com".to_owned(),
            audience: "saturn".to_owned(),
            keys_file: Some("keys.pem".into()),
            keys_url: None,
            groups_claim: default_claim(),
        };
        Issuer::new(settings, Some(keys.as_bytes())).expect("valid")
    }

    /// An Ed25519 key pair: the signing key, and the public key in PEM.
    fn key() -> (EncodingKey, String) {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
        (EncodingKey::from_ed_pem(pair.serialize_pem().as_bytes()).expect("the same"), pair.public_key_pem())
    }

    fn claims() -> Value {
        let now = get_current_timestamp();
        json!({
            "iss": "https://login.example.com", "aud": ["saturn", "other"], "sub": "ann", "exp": now + 60, "nbf": now,
            "groups": ["sre"],
        })
    }

    #[test]
    fn a_key_of_each_kind_is_read_from_a_file() {
        type Read = fn(&[u8]) -> jsonwebtoken::errors::Result<EncodingKey>;
        let kinds: [(_, _, Read); 3] = [
            (&rcgen::PKCS_ED25519, Algorithm::EdDSA, EncodingKey::from_ed_pem),
            (&rcgen::PKCS_ECDSA_P256_SHA256, Algorithm::ES256, EncodingKey::from_ec_pem),
            (&rcgen::PKCS_RSA_SHA256, Algorithm::RS256, EncodingKey::from_rsa_pem),
        ];
        for (kind, algorithm, read) in kinds {
            let pair = rcgen::KeyPair::generate_for(kind).expect("a key");
            let key = read(pair.serialize_pem().as_bytes()).expect("the same");
            let token = encode(&Header::new(algorithm), &claims(), &key).expect("signs");
            assert!(issuer(&pair.public_key_pem()).verify(&token).is_ok(), "{algorithm:?}");
        }
        let other =
            rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("a key").public_key_pem();
        assert!(keys_in(other.as_bytes()).is_err(), "no token could match this key");
    }

    #[test]
    fn a_token_names_its_holder() {
        let (key, public) = key();
        let (issuer, header) = (issuer(&public), Header::new(Algorithm::EdDSA));
        let token = encode(&header, &claims(), &key).expect("signs");
        let [first, again] = [(); 2].map(|()| issuer.owner(&token).unwrap_or_else(|error| panic!("{error}")));
        assert_eq!(first.names, [Name::Group("sre".into()), Name::Subject("ann".into())]);
        assert!(Arc::ptr_eq(&first, &again), "its signature is checked once");
        assert!(issuer.owner(&token[..token.len() - 4]).is_err());
    }

    /// Each case changes one property of a valid token.
    #[test]
    fn anything_wrong_with_a_token_is_refused() {
        let ((key, public), (foreign, _)) = (key(), key());
        let (issuer, now) = (issuer(&public), get_current_timestamp());
        let signed = |claims: &Value, key: &EncodingKey| {
            encode(&Header::new(Algorithm::EdDSA), claims, key).expect("signs")
        };
        for (claim, value) in [
            ("iss", json!("https://other.example.com")),
            ("aud", json!("other")),
            ("exp", json!(now - 61)),
            ("nbf", json!(now + 61)),
            ("exp", Value::Null),
            ("iss", Value::Null),
            ("aud", Value::Null),
            ("sub", Value::Null),
        ] {
            let mut claims = claims();
            match value {
                Value::Null => drop(claims.as_object_mut().expect("an object").remove(claim)),
                value => claims[claim] = value,
            }
            assert!(issuer.verify(&signed(&claims, &key)).is_err(), "{claims}");
        }
        assert!(issuer.verify(&signed(&claims(), &foreign)).is_err());
        // Algorithm confusion: the public key as an HMAC secret.
        let secret = EncodingKey::from_secret(public.as_bytes()).expect("a key");
        let tricked = encode(&Header::new(Algorithm::HS256), &claims(), &secret).expect("signs");
        assert!(issuer.verify(&tricked).is_err());
        let good = signed(&claims(), &key);
        let (_, rest) = good.split_once('.').expect("three parts");
        let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", rest.split_once('.').expect("three parts").0);
        for token in [unsigned.as_str(), "", "a.b.c", &good[..good.len() - 4]] {
            assert!(issuer.verify(token).is_err(), "{token}");
        }
        assert!(issuer.verify(&good).is_ok());
    }

    #[test]
    fn keys_come_from_where_nobody_else_can_write() {
        for good in ["https://login.example.com", "http://localhost:8080/x", "http://127.0.0.1"] {
            assert_eq!(check_url(good), Ok(()));
        }
        for bad in [
            "http://login.example.com",
            "file:///etc/passwd",
            "login.example.com",
            "http://localhost.evil.com",
        ] {
            assert!(check_url(bad).is_err(), "{bad}");
        }
    }
}
