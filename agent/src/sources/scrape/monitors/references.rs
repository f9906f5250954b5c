//! Resolves the credentials and certificates of a monitor's endpoint.
//!
//! Whoever can create a monitor chooses where its credentials are sent. So a monitor can only refer to Secrets in
//! its own namespace, and needs the operator's permission for those and for the agent's files.

use std::collections::HashMap;
use std::sync::LazyLock;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Value, json};

use crate::client::{self, HttpClient, scalar_string};
use crate::config::agent::MonitorsConfig;
use crate::config::units::HttpUrl;
use crate::sources::discovery::kubernetes::{SERVICE_ACCOUNT_DIR, requests};

/// How the value of a field is used.
#[derive(Clone, Copy)]
enum Field {
    Plain,
    File,
    /// The name and key of a Secret.
    Secret,
    ConfigMap,
    /// Lists of Secrets, by the name of a header.
    Headers,
}

/// The path of each field in an endpoint, and the path of its setting in a job.
const CREDENTIALS: [(&str, Field, &str); 13] = [
    ("/bearerTokenFile", Field::File, "bearer_token_file"),
    ("/bearerTokenSecret", Field::Secret, "bearer_token"),
    ("/tokenRef", Field::Secret, "token"),
    ("/authorization/type", Field::Plain, "authorization.type"),
    ("/authorization/credentials", Field::Secret, "authorization.credentials"),
    ("/basicAuth/username", Field::Secret, "basic_auth.username"),
    ("/basicAuth/password", Field::Secret, "basic_auth.password"),
    ("/oauth2/clientId/secret", Field::Secret, "oauth2.client_id"),
    ("/oauth2/clientId/configMap", Field::ConfigMap, "oauth2.client_id"),
    ("/oauth2/clientSecret", Field::Secret, "oauth2.client_secret"),
    ("/oauth2/tokenUrl", Field::Plain, "oauth2.token_url"),
    ("/oauth2/scopes", Field::Plain, "oauth2.scopes"),
    ("/oauth2/endpointParams", Field::Plain, "oauth2.endpoint_params"),
];
/// Likewise for the fields that both an endpoint and its `oauth2` have.
const CONNECTION: [(&str, Field, &str); 16] = [
    ("/proxyUrl", Field::Plain, "proxy_url"),
    ("/noProxy", Field::Plain, "no_proxy"),
    ("/proxyFromEnvironment", Field::Plain, "proxy_from_environment"),
    ("/proxyConnectHeader", Field::Headers, "proxy_connect_header"),
    ("/tlsConfig/ca/secret", Field::Secret, "tls_config.ca"),
    ("/tlsConfig/ca/configMap", Field::ConfigMap, "tls_config.ca"),
    ("/tlsConfig/cert/secret", Field::Secret, "tls_config.cert"),
    ("/tlsConfig/cert/configMap", Field::ConfigMap, "tls_config.cert"),
    ("/tlsConfig/keySecret", Field::Secret, "tls_config.key"),
    ("/tlsConfig/caFile", Field::File, "tls_config.ca_file"),
    ("/tlsConfig/certFile", Field::File, "tls_config.cert_file"),
    ("/tlsConfig/keyFile", Field::File, "tls_config.key_file"),
    ("/tlsConfig/serverName", Field::Plain, "tls_config.server_name"),
    ("/tlsConfig/insecureSkipVerify", Field::Plain, "tls_config.insecure_skip_verify"),
    ("/tlsConfig/minVersion", Field::Plain, "tls_config.min_version"),
    ("/tlsConfig/maxVersion", Field::Plain, "tls_config.max_version"),
];

static FIELDS: LazyLock<Vec<(String, Field, String)>> = LazyLock::new(|| {
    let own = CREDENTIALS.into_iter().chain(CONNECTION);
    let own = own.map(|(pointer, field, setting)| (pointer.to_owned(), field, setting.to_owned()));
    let of_oauth2 = CONNECTION
        .map(|(pointer, field, setting)| (format!("/oauth2{pointer}"), field, format!("oauth2.{setting}")));
    own.chain(of_oauth2).collect()
});

/// The paths of the fields that [`References::http_config`] handles.
pub(super) fn http_paths() -> impl Iterator<Item = &'static str> {
    FIELDS.iter().map(|(pointer, ..)| &pointer[1..])
}

/// Whether [`References::http_config`] handles this key.
pub(super) fn is_http_key(key: &str) -> bool {
    http_paths().any(|path| path.split('/').next() == Some(key))
}

/// Reads each Secret and ConfigMap at most once.
pub(super) struct References<'a> {
    settings: &'a MonitorsConfig,
    client: &'a HttpClient,
    server: &'a HttpUrl,
    objects: HashMap<String, Value>,
}

impl<'a> References<'a> {
    pub(super) fn new(settings: &'a MonitorsConfig, client: &'a HttpClient, server: &'a HttpUrl) -> Self {
        Self { settings, client, server, objects: HashMap::new() }
    }

    /// Returns the HTTP settings of an endpoint, with the keys of a job.
    pub(super) async fn http_config(
        &mut self,
        object: &Value,
        endpoint: &Value,
    ) -> anyhow::Result<Map<String, Value>> {
        let (namespace, mut job) = (scalar_string(&object["metadata"]["namespace"]), json!({}));
        for (pointer, field, setting) in FIELDS.iter() {
            let Some(value) = endpoint.pointer(pointer) else { continue };
            let key = || pointer[1..].replace('/', ".");
            let value = match field {
                // The API server fills in empty references.
                Field::Plain | Field::File if value == "" => continue,
                Field::Plain => value.clone(),
                Field::Headers => self.headers(&namespace, value).await.with_context(key)?,
                Field::Secret | Field::ConfigMap if value["name"].as_str().is_none_or(str::is_empty) => {
                    continue;
                }
                Field::File => {
                    let is_public = *value == format!("{SERVICE_ACCOUNT_DIR}/ca.crt");
                    ensure!(
                        is_public || self.settings.allows_files(&namespace),
                        "{} needs agent.monitors.read_files, or its namespace in agent.monitors.trusted_namespaces",
                        key()
                    );
                    value.clone()
                }
                Field::Secret | Field::ConfigMap => {
                    self.read(*field, &namespace, value).await.with_context(key)?.into()
                }
            };
            *setting.split('.').fold(&mut job, |job, key| &mut job[key]) = value;
        }
        Ok(job.as_object().cloned().unwrap_or_default())
    }

    async fn headers(&mut self, namespace: &str, references: &Value) -> anyhow::Result<Value> {
        let mut headers = Map::new();
        for (name, secrets) in references.as_object().into_iter().flatten() {
            let mut values = Vec::new();
            for secret in secrets.as_array().into_iter().flatten() {
                values.push(self.read(Field::Secret, namespace, secret).await?);
            }
            headers.insert(name.clone(), values.into());
        }
        Ok(headers.into())
    }

    async fn read(&mut self, field: Field, namespace: &str, reference: &Value) -> anyhow::Result<String> {
        ensure!(
            self.settings.read_secrets,
            "reading Secrets and ConfigMaps needs agent.monitors.read_secrets"
        );
        let (name, key) = (scalar_string(&reference["name"]), scalar_string(&reference["key"]));
        let is_name = name.starts_with(char::is_alphanumeric)
            && name.chars().all(|next| next.is_ascii_alphanumeric() || ".-".contains(next));
        ensure!(is_name, "invalid name {name:?}");
        let is_secret = matches!(field, Field::Secret);
        let path = format!(
            "/api/v1/namespaces/{namespace}/{}/{name}",
            if is_secret { "secrets" } else { "configmaps" }
        );
        if !self.objects.contains_key(&path) {
            let request = self.client.get(&self.server.join_path(&path)).await?.timeout(client::TIMEOUT);
            let object = requests::read(request).await.with_context(|| format!("cannot read {name}"))?;
            self.objects.insert(path.clone(), object);
        }
        let text = self.objects[&path]["data"][&key]
            .as_str()
            .with_context(|| format!("{name} has no key {key:?}"))?;
        let text =
            if is_secret { String::from_utf8(BASE64_STANDARD.decode(text)?)? } else { text.to_owned() };
        Ok(text.trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn references_need_permission_and_stay_in_their_namespace() -> anyhow::Result<()> {
        let (client, server) =
            (HttpClient::new(&Default::default()), "http://127.0.0.1:1".to_owned().try_into()?);
        let resolve = async |read_secrets, endpoint: Value| {
            let settings = MonitorsConfig {
                read_secrets,
                trusted_namespaces: vec!["monitoring".into()],
                ..MonitorsConfig::default()
            };
            let mut references = References::new(&settings, &client, &server);
            references
                .objects
                .insert("/api/v1/namespaces/shop/secrets/a".into(), json!({"data": {"b": "Yw=="}}));
            let job = references.http_config(&json!({"metadata": {"namespace": "shop"}}), &endpoint).await;
            job.map_or_else(|error| format!("{error:#}"), |job| Value::Object(job).to_string())
        };
        let password = |name: &str| json!({"basicAuth": {"password": {"name": name, "key": "b"}}, "bearerTokenSecret": {"key": ""}});
        assert_eq!(resolve(true, password("a")).await, r#"{"basic_auth":{"password":"c"}}"#);
        assert!(resolve(false, password("a")).await.contains("basicAuth.password: reading Secrets"));
        assert!(resolve(true, password("../../other/secrets/a")).await.contains("invalid name"));
        let proxy =
            json!({"noProxy": "a", "proxyUrl": "", "proxyConnectHeader": {"X": [{"name": "a", "key": "b"}]}});
        let converted = r#"{"no_proxy":"a","proxy_connect_header":{"X":["c"]}}"#;
        assert_eq!(resolve(true, proxy.clone()).await, converted);
        assert_eq!(resolve(true, json!({"oauth2": proxy})).await, format!(r#"{{"oauth2":{converted}}}"#));
        let token = json!({"bearerTokenFile": format!("{SERVICE_ACCOUNT_DIR}/token")});
        assert!(
            resolve(true, token.clone()).await.starts_with("bearerTokenFile needs agent.monitors.read_files")
        );

        let settings =
            MonitorsConfig { trusted_namespaces: vec!["monitoring".into()], ..MonitorsConfig::default() };
        let trusted = json!({"metadata": {"namespace": "monitoring"}});
        let job = References::new(&settings, &client, &server).http_config(&trusted, &token).await?;
        assert!(job.contains_key("bearer_token_file"));
        Ok(())
    }
}
