//! Reads the server and the credentials of the current context from a kubeconfig file, and runs its credential
//! plugin if it has one.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::config::http::{BasicAuth, Header, HttpConfig, TlsConfig};
use crate::config::units::HttpUrl;

const PLUGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum time between runs of a plugin, which may return the same token until it has expired.
const RENEW_AFTER_MIN: Duration = Duration::from_secs(10);

/// How to reach an API server.
pub(super) struct Connection {
    pub(super) http: HttpConfig,
    pub(super) server: HttpUrl,
    /// The time after which the credentials must be loaded again.
    pub(super) renew_after: Option<Duration>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Kubeconfig {
    current_context: String,
    contexts: Vec<Named<Context>>,
    clusters: Vec<Named<Cluster>>,
    users: Vec<Named<User>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Named<T> {
    name: String,
    #[serde(rename = "context", alias = "cluster", alias = "user")]
    value: T,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    cluster: String,
    user: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Cluster {
    server: String,
    tls_server_name: String,
    insecure_skip_tls_verify: bool,
    certificate_authority: String,
    certificate_authority_data: String,
    proxy_url: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct User {
    client_certificate: String,
    client_certificate_data: String,
    client_key: String,
    client_key_data: String,
    token: String,
    #[serde(rename = "tokenFile")]
    token_file: String,
    username: String,
    password: String,
    r#as: String,
    as_uid: String,
    as_groups: Vec<String>,
    exec: Option<Plugin>,
    auth_provider: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Plugin {
    api_version: String,
    command: String,
    args: Vec<String>,
    env: Vec<Variable>,
    provide_cluster_info: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

fn find<T>(list: Vec<Named<T>>, kind: &str, name: &str) -> anyhow::Result<T> {
    let found = list.into_iter().find(|one| one.name == name);
    Ok(found.with_context(|| format!("there is no {kind} named {name:?}"))?.value)
}

fn non_empty(text: &str) -> Option<String> {
    Some(text).filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Returns the inline PEM text of a setting if it has one, and otherwise its file.
fn pem(key: &str, data: &str, file: Option<PathBuf>) -> anyhow::Result<(Option<String>, Option<PathBuf>)> {
    if data.is_empty() {
        return Ok((None, file));
    }
    let bytes = BASE64_STANDARD.decode(data.split_whitespace().collect::<String>());
    let bytes = bytes.ok().with_context(|| format!("{key}-data is not valid base64"))?;
    Ok((Some(saturn_model::text::decode(&bytes).with_context(|| format!("{key}-data"))?.into_owned()), None))
}

fn http_config(path: &Path, cluster: &Cluster, user: &User) -> anyhow::Result<HttpConfig> {
    // Relative paths start at the directory of the kubeconfig file.
    let file = |name: &str| non_empty(name).map(|name| path.with_file_name(name));
    let (ca, ca_file) = pem(
        "certificate-authority",
        &cluster.certificate_authority_data,
        file(&cluster.certificate_authority),
    )?;
    let (cert, cert_file) =
        pem("client-certificate", &user.client_certificate_data, file(&user.client_certificate))?;
    let (key, key_file) = pem("client-key", &user.client_key_data, file(&user.client_key))?;
    let impersonation = [
        ("impersonate-user", Vec::from_iter(non_empty(&user.r#as))),
        ("impersonate-uid", Vec::from_iter(non_empty(&user.as_uid))),
        ("impersonate-group", user.as_groups.clone()),
    ];
    Ok(HttpConfig {
        tls_config: TlsConfig {
            ca,
            ca_file,
            cert,
            cert_file,
            key,
            key_file,
            server_name: non_empty(&cluster.tls_server_name),
            insecure_skip_verify: cluster.insecure_skip_tls_verify,
            ..TlsConfig::default()
        },
        bearer_token: non_empty(&user.token),
        bearer_token_file: file(&user.token_file),
        basic_auth: non_empty(&user.username).map(|name| BasicAuth {
            username: Some(name),
            password: non_empty(&user.password),
            ..BasicAuth::default()
        }),
        proxy_url: non_empty(&cluster.proxy_url).map(HttpUrl::try_from).transpose().context("proxy-url")?,
        proxy_from_environment: true,
        http_headers: impersonation
            .map(|(name, values)| (name.to_owned(), Header { values, ..Header::default() }))
            .into(),
        ..HttpConfig::default()
    })
}

impl Plugin {
    /// Runs the plugin, and returns the status of its `ExecCredential`.
    async fn run(&self, path: &Path, cluster: &Cluster) -> anyhow::Result<Value> {
        let mut info =
            json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": {"interactive": false}});
        if self.provide_cluster_info {
            info["spec"]["cluster"] = json!({
                "server": cluster.server,
                "tls-server-name": cluster.tls_server_name,
                "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
                "certificate-authority-data": cluster.certificate_authority_data,
            });
        }
        let program = if self.command.contains('/') {
            path.with_file_name(&self.command)
        } else {
            (&self.command).into()
        };
        let mut command = tokio::process::Command::new(program);
        command.args(&self.args).envs(self.env.iter().map(|one| (&one.name, &one.value)));
        command.env("KUBERNETES_EXEC_INFO", info.to_string()).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(PLUGIN_TIMEOUT, command.output()).await.ok();
        let output = output.with_context(|| {
            format!("no result within {}", saturn_model::format_duration(PLUGIN_TIMEOUT))
        })??;
        ensure!(
            output.status.success(),
            "{}: {:.400}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let credential: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let status = &credential["status"];
        ensure!(
            status["token"].is_string() || status["clientKeyData"].is_string(),
            "expected an ExecCredential with a token or a client certificate"
        );
        Ok(status.clone())
    }
}

pub(super) async fn load(path: &Path, may_run_programs: bool) -> anyhow::Result<Connection> {
    let file: Kubeconfig = crate::config::parse(&saturn_formats::text_file::read(path)?)?;
    ensure!(!file.current_context.is_empty(), "current-context is not set");
    let context = find(file.contexts, "context", &file.current_context)?;
    let cluster = find(file.clusters, "cluster", &context.cluster)?;
    let user =
        if context.user.is_empty() { User::default() } else { find(file.users, "user", &context.user)? };
    let server = HttpUrl::try_from(cluster.server.clone()).context("server")?;
    let mut connection = Connection { http: http_config(path, &cluster, &user)?, server, renew_after: None };
    if user.auth_provider.is_some() {
        bail!("auth-provider is unsupported: use a token, a client certificate or an exec plugin");
    } else if let Some(plugin) = &user.exec {
        ensure!(may_run_programs, "a remote job may not run an exec plugin (err-saturn-agent-remote-denied)");
        crate::config::ensure_trusted(path)?;
        let status =
            plugin.run(path, &cluster).await.with_context(|| format!("exec plugin {}", plugin.command))?;
        let get = |key: &str| status[key].as_str().and_then(non_empty);
        let (http, expiry) = (&mut connection.http, get("expirationTimestamp"));
        http.bearer_token = get("token");
        if let Some(key) = get("clientKeyData") {
            (http.tls_config.cert, http.tls_config.key) = (get("clientCertificateData"), Some(key));
        }
        connection.renew_after = expiry.and_then(|text| text.parse::<jiff::Timestamp>().ok()).map(|expiry| {
            let left = Duration::try_from(expiry.duration_since(jiff::Timestamp::now())).unwrap_or_default();
            left.saturating_sub(RENEW_AFTER_MIN).max(RENEW_AFTER_MIN)
        });
    }
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const TEXT: &str = r#"
apiVersion: v1
kind: Config
preferences: {}
current-context: CURRENT
contexts:
  - {name: files, context: {cluster: a, user: files, namespace: shop}}
  - {name: plugin, context: {cluster: a, user: plugin}}
clusters:
  - {name: a, cluster: {server: "https://a.example:6443", certificate-authority-data: UEVN, tls-server-name: b}}
users:
  - {name: files, user: {client-certificate: certs/a.crt, client-key: /keys/a.key, tokenFile: token}}
  - name: plugin
    user:
      exec:
        command: sh
        args: [-c, 'echo "{\"status\": {\"token\": \"$WORD\", \"expirationTimestamp\": \"2001-01-01T00:00:00Z\"}}"']
        env: [{name: WORD, value: fresh}]
"#;

    #[tokio::test]
    async fn the_current_context_gives_the_server_and_the_credentials() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("config");
        let with_context = async |name: &str, mode, may_run_programs| {
            std::fs::write(&path, TEXT.replace("CURRENT", name))?;
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))?;
            load(&path, may_run_programs).await
        };
        let Connection { http, server, renew_after } = with_context("files", 0o666, false).await?;
        assert_eq!((&server.to_string()[..], renew_after), ("https://a.example:6443", None));
        assert_eq!(http.bearer_token_file, Some(directory.path().join("token")));
        let TlsConfig { ca, cert_file, key_file, server_name, .. } = http.tls_config;
        assert_eq!((ca.as_deref(), server_name.as_deref()), (Some("PEM"), Some("b")));
        assert_eq!(
            (cert_file, key_file),
            (Some(directory.path().join("certs/a.crt")), Some("/keys/a.key".into()))
        );

        let Connection { http, renew_after, .. } = with_context("plugin", 0o600, true).await?;
        assert_eq!((http.bearer_token.as_deref(), renew_after), (Some("fresh"), Some(RENEW_AFTER_MIN)));

        for (name, mode, may_run_programs, expected) in [
            ("plugin", 0o600, false, "a remote job may not run"),
            ("plugin", 0o666, true, "other users can change"),
            ("other", 0o600, true, "there is no context named \"other\""),
        ] {
            let error = with_context(name, mode, may_run_programs).await.err().expect(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        Ok(())
    }
}
