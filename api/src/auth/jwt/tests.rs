//! Tests of token validation and of key rotation.

use jsonwebtoken::{EncodingKey, Header, encode, get_current_timestamp};
use serde_json::json;

use super::*;

fn issuer(keys: &str) -> Issuer {
    let settings = IssuerSettings {
        issuer: "https://login.example.com".to_owned(),
        audience: "saturn".to_owned(),
        keys_file: Some("keys.pem".into()),
        keys_url: None,
        ca_file: None,
        groups_claim: default_claim(),
    };
    Issuer::new(settings, Some(keys.as_bytes()), None).expect("valid")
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

#[tokio::test]
async fn a_key_of_each_kind_is_read_from_a_file() {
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
        assert!(issuer(&pair.public_key_pem()).verify(&token).await.is_ok(), "{algorithm:?}");
    }
    let other = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("a key").public_key_pem();
    assert!(parse_keys(other.as_bytes()).is_err(), "no token could match this key");
}

#[tokio::test]
async fn a_token_names_its_subject() {
    let (key, public) = key();
    let (issuer, header) = (issuer(&public), Header::new(Algorithm::EdDSA));
    let token = encode(&header, &claims(), &key).expect("signs");
    let first = issuer.subject(&token).await.unwrap();
    let again = issuer.subject(&token).await.unwrap();
    assert_eq!(
        first.names,
        [Principal::group(issuer.name(), "sre"), Principal::subject(issuer.name(), "ann")]
    );
    assert!(Arc::ptr_eq(&first, &again), "its signature is checked once");
    assert!(issuer.subject(&token[..token.len() - 4]).await.is_err());
}

/// Each case changes one property of a valid token.
#[tokio::test]
async fn invalid_tokens_are_rejected() {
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
        assert!(issuer.verify(&signed(&claims, &key)).await.is_err(), "{claims}");
    }
    assert!(issuer.verify(&signed(&claims(), &foreign)).await.is_err());
    // Algorithm confusion: the public key as an HMAC secret.
    let secret = EncodingKey::from_secret(public.as_bytes()).expect("a key");
    let tricked = encode(&Header::new(Algorithm::HS256), &claims(), &secret).expect("signs");
    assert!(issuer.verify(&tricked).await.is_err());
    let good = signed(&claims(), &key);
    let (_, rest) = good.split_once('.').expect("three parts");
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", rest.split_once('.').expect("three parts").0);
    for token in [unsigned.as_str(), "", "a.b.c", &good[..good.len() - 4]] {
        assert!(issuer.verify(token).await.is_err(), "{token}");
    }
    assert!(issuer.verify(&good).await.is_ok());
}

#[test]
fn keys_are_fetched_only_over_https_or_loopback() {
    for good in ["https://login.example.com", "http://localhost:8080/x", "http://127.0.0.1"] {
        assert!(check_url(good).is_ok(), "{good}");
    }
    for bad in
        ["http://login.example.com", "file:///etc/passwd", "login.example.com", "http://localhost.evil.com"]
    {
        assert!(check_url(bad).is_err(), "{bad}");
    }
}

#[test]
fn claims_are_found_by_name_or_by_path() {
    let claims = json!({"sub": "a", "exp": 1, "realm_access": {"roles": ["sre"]}, "https://example.com/groups": "dev"});
    let claims: Claims = serde_json::from_value(claims).unwrap();
    assert_eq!(claims.strings("realm_access.roles"), ["sre"]);
    assert_eq!(claims.strings("https://example.com/groups"), ["dev"]);
    assert!(claims.strings("realm_access.other").is_empty());
}

#[tokio::test]
async fn issuer_without_sign_in_endpoints_can_change_its_key() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, keys) =
        (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(Value::Null)));
    let (discovery, published) =
        (json!({"issuer": url, "jwks_uri": format!("{url}/keys")}), Arc::clone(&keys));
    let routes = axum::Router::new()
        .route("/.well-known/openid-configuration", axum::routing::get(discovery.to_string()))
        .route("/keys", axum::routing::get(async move || published.lock().to_string()));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    let rotate = |id: &str| {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let x = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, pair.public_key_raw());
        *keys.lock() = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": id, "x": x}]});
        let (mut header, mut claims) = (Header::new(Algorithm::EdDSA), claims());
        (header.kid, claims["iss"]) = (Some(id.to_owned()), json!(url));
        encode(&header, &claims, &EncodingKey::from_ed_pem(pair.serialize_pem().as_bytes()).unwrap()).unwrap()
    };
    let settings = serde_json::from_value(json!({"issuer": url, "audience": "saturn"})).unwrap();
    let issuer = Issuer::new(settings, None, None).unwrap();
    let first = rotate("first");
    issuer.refresh().await;
    assert!(issuer.verify(&first).await.is_ok());
    assert!(issuer.verify(&rotate("second")).await.is_ok());
    // It is too early for another fetch, so the client must be told to retry.
    *issuer.refetched.lock().await = Instant::now().checked_add(Duration::from_secs(60));
    assert!(matches!(issuer.verify(&rotate("third")).await, Err(TokenError::KeysUnknown(_))));

    // A fetch that misses a key does not prevent the next one.
    let before = keys.lock().clone();
    let early = rotate("fourth");
    let after = std::mem::replace(&mut *keys.lock(), before);
    *issuer.refetched.lock().await = None;
    assert!(matches!(issuer.verify(&early).await, Err(TokenError::KeyNotPublished(_))));
    *keys.lock() = after;
    *issuer.refetched.lock().await = None;
    assert!(issuer.verify(&early).await.is_ok());
}

#[tokio::test]
async fn only_a_token_that_can_become_valid_fails_temporarily() {
    let (key, public) = key();
    let header = Header { kid: Some("new".into()), ..Header::new(Algorithm::EdDSA) };
    let token = |claim: &str, value: Value| {
        let mut claims = claims();
        claims[claim] = value;
        encode(&header, &claims, &key).expect("signs")
    };
    let early = token("nbf", json!(get_current_timestamp() + 3600));
    assert_eq!(issuer(&public).verify(&early).await.unwrap_err(), TokenError::NotValidYet);

    let old_keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "old", "x": "A".repeat(43)}]});
    let issuer = issuer(&old_keys.to_string());
    assert!(matches!(issuer.verify(&early).await, Err(TokenError::KeyNotPublished(_))));
    for hopeless in [token("exp", json!(1)), token("aud", json!("other"))] {
        assert_eq!(issuer.verify(&hopeless).await.unwrap_err(), TokenError::Invalid);
    }
}
