//! Resolves the credentials and certificates of a monitor's endpoint.
//!
//! Whoever can create a monitor chooses where its credentials are sent. So a monitor can only refer to Secrets in
//! its own namespace, and needs the operator's permission for those and for the agent's files.

use std::collections::HashMap;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Value, json};

use crate::client::{self, HttpClient, scalar_string};
use crate::config::agent::MonitorsConfig;
use crate::config::units::HttpUrl;
use crate::sources::discovery::kubernetes::SERVICE_ACCOUNT_DIR;

/// How the value of a field is used.
#[derive(Clone, Copy)]
enum Field {
    Plain,
    File,
    /// The name and key of a Secret.
    Secret,
    ConfigMap,
}

/// The path of each field in an endpoint, and the path of its setting in a job.
const FIELDS: [(&str, Field, &str); 23] = [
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
];

/// Whether [`References::http_config`] handles this key.
pub(super) fn is_http_key(key: &str) -> bool {
    FIELDS.iter().any(|(pointer, ..)| pointer.split('/').nth(1) == Some(key))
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
        for (pointer, field, setting) in FIELDS {
            let Some(value) = endpoint.pointer(pointer) else { continue };
            let key = || pointer[1..].replace('/', ".");
            let value = match field {
                Field::Plain => value.clone(),
                // The API server fills in empty references.
                Field::File if value == "" => continue,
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
                    self.read(field, &namespace, value).await.with_context(key)?.into()
                }
            };
            *setting.split('.').fold(&mut job, |job, key| &mut job[key]) = value;
        }
        Ok(job.as_object().cloned().unwrap_or_default())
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
            let response = client::send(request).await.with_context(|| format!("cannot read {name}"))?;
            self.objects.insert(path.clone(), client::json(response).await?);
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
