//! Obtains OAuth 2.0 access tokens, with the client credentials grant or the JWT bearer grant.

use std::collections::BTreeMap;

use jsonwebtoken::{Algorithm, EncodingKey, Header};
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::config::{HttpClientConfig, JwtGrant, OAuth2, Secret};
use saturn_ruler::alertmanager::payloads::{HttpRequest, ReceiverResponse, SendError};
use serde_json::json;

use super::{Attempt, basic_auth};

const TIMEOUT_MS: i64 = 10_000;
/// The lifetime of an assertion, and of a token that does not state one.
const LIFETIME_SECONDS: u64 = 600;

impl Attempt<'_> {
    pub(super) async fn access_token(&self, oauth2: &OAuth2) -> Result<String, SendError> {
        // A client certificate may be part of the credentials.
        let key = (oauth2, &self.http.connection);
        if let Some(token) = self.sender.tokens.get(&key) {
            return Ok(token);
        }
        let response = self.request_token(oauth2).await?;
        let json = response.json();
        let token = json["access_token"].as_str().ok_or_else(|| {
            SendError::retryable(format!(
                "no OAuth 2.0 token in the response of token_url: status {}",
                response.status
            ))
        })?;
        // Some providers send the number as a string.
        let seconds = json["expires_in"].as_u64().or_else(|| json["expires_in"].as_str()?.parse().ok());
        Ok(self.sender.tokens.insert(&key, token.to_owned(), seconds.unwrap_or(LIFETIME_SECONDS)))
    }

    async fn request_token(&self, oauth2: &OAuth2) -> Result<ReceiverResponse, SendError> {
        let connection = oauth2.connection_or(&self.http.connection);
        let http = HttpClientConfig { connection: connection.clone(), ..self.http.clone() };
        let send =
            |request| self.sender.http.send(&http, HttpRequest { timeout_ms: Some(TIMEOUT_MS), ..request });
        let (url, scope, secret) =
            (Secret::new(&oauth2.token_url), oauth2.scopes.join(" "), oauth2.client_secret.value.reveal());
        let mut form = BTreeMap::from([("grant_type", "client_credentials")]);
        form.extend((!scope.is_empty()).then_some(("scope", scope.as_str())));
        form.extend(oauth2.endpoint_params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        if let Some(jwt) = &oauth2.jwt {
            let assertion = assertion(oauth2, jwt, self.now).map_err(|error| {
                SendError::permanent(format!("cannot sign the OAuth 2.0 assertion: {error}"))
            })?;
            form.extend([("grant_type", JwtGrant::TYPE), ("assertion", &assertion)]);
            return send(HttpRequest::form(url, &form)?).await;
        }
        let request = HttpRequest::form(url.clone(), &form)?;
        let response =
            send(request.with_header("Authorization", basic_auth(&oauth2.client_id, secret))).await?;
        if response.json()["access_token"].is_string() {
            return Ok(response);
        }
        // Some providers accept the credentials only in the body.
        form.extend([("client_id", oauth2.client_id.as_str()), ("client_secret", secret)]);
        send(HttpRequest::form(url, &form)?).await
    }
}

fn assertion(oauth2: &OAuth2, jwt: &JwtGrant, now: TimestampMs) -> jsonwebtoken::errors::Result<String> {
    let mut header =
        Header::new(if jwt.algorithm.is_empty() { Algorithm::RS256 } else { jwt.algorithm.parse()? });
    header.kid = Some(jwt.key_id.clone()).filter(|id| !id.is_empty());
    let issued = now.0.unsigned_abs() / 1000;
    let mut claims = json!({
        "iss": oauth2.client_id,
        "sub": oauth2.client_id,
        "aud": oauth2.token_url,
        "jti": uuid::Uuid::new_v4(),
        "iat": issued,
        "exp": issued + LIFETIME_SECONDS,
    });
    if !oauth2.scopes.is_empty() {
        claims["scope"] = oauth2.scopes.join(" ").into();
    }
    jwt.claims.iter().for_each(|(name, value)| claims[name] = value.clone());
    jsonwebtoken::encode(&header, &claims, &EncodingKey::from_rsa_pem(jwt.key.reveal().as_bytes())?)
}
