//! Service discovery settings of a scrape job. The keys match Prometheus's.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;

use super::http::{BasicAuth, HttpConfig};
use super::inline_http::inline_http;
use super::units::{ConfigDuration, HttpUrl, unless_empty};

inline_http!(HttpSdConfig, ConsulSdConfig, KubernetesSdConfig, EtcdSdConfig, DockerSdConfig, Ec2SdConfig);

/// Targets with common labels, as used by static, file, HTTP and etcd discovery.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Group")]
pub(crate) struct TargetGroup {
    pub(crate) targets: Option<Vec<String>>,
    pub(crate) labels: Option<BTreeMap<String, Option<String>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Files")]
pub(crate) struct FileSdConfig {
    pub(crate) files: Vec<String>,
    pub(crate) refresh_interval: Option<ConfigDuration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "List")]
#[serde(remote = "Self")]
pub(crate) struct HttpSdConfig {
    pub(crate) url: HttpUrl,
    pub(crate) refresh_interval: Option<ConfigDuration>,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Dns")]
pub(crate) struct DnsSdConfig {
    pub(crate) names: Vec<String>,
    #[serde(default)]
    pub(crate) r#type: DnsRecordType,
    pub(crate) port: Option<u16>,
    pub(crate) refresh_interval: Option<ConfigDuration>,
    /// Name servers that replace the system's. Prometheus does not have this key.
    #[serde(default)]
    pub(crate) nameservers: Vec<SocketAddr>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[serde(rename = "Record")]
pub(crate) enum DnsRecordType {
    #[default]
    Srv,
    A,
    Aaaa,
    Mx,
    Ns,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Consul")]
#[serde(remote = "Self")]
pub(crate) struct ConsulSdConfig {
    pub(crate) server: Option<String>,
    pub(crate) scheme: Option<String>,
    pub(crate) path_prefix: String,
    #[serde(deserialize_with = "unless_empty")]
    pub(super) username: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(super) password: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) datacenter: String,
    pub(crate) namespace: String,
    pub(crate) partition: String,
    pub(crate) services: Vec<String>,
    pub(crate) tags: Vec<String>,
    pub(crate) node_meta: BTreeMap<String, String>,
    pub(crate) filter: String,
    pub(crate) health_filter: String,
    pub(crate) tag_separator: Option<String>,
    pub(crate) allow_stale: Option<bool>,
    pub(crate) refresh_interval: Option<ConfigDuration>,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

impl ConsulSdConfig {
    /// Moves `username` and `password` to `basic_auth`, of which they are an older spelling.
    pub(super) fn apply_defaults(&mut self) -> anyhow::Result<()> {
        let (username, password) = (self.username.take(), self.password.take());
        if username.is_some() || password.is_some() {
            ensure!(
                self.http
                    .basic_auth
                    .replace(BasicAuth { username, password, ..BasicAuth::default() })
                    .is_none(),
                "consul_sd_configs sets both basic_auth and username or password: use only one"
            );
        }
        Ok(())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Kubernetes")]
#[serde(remote = "Self")]
pub(crate) struct KubernetesSdConfig {
    pub(crate) role: Role,
    #[serde(default, deserialize_with = "unless_empty")]
    pub(crate) api_server: Option<HttpUrl>,
    #[serde(default, deserialize_with = "unless_empty")]
    pub(crate) kubeconfig_file: Option<PathBuf>,
    #[serde(default)]
    pub(crate) namespaces: Namespaces,
    #[serde(default)]
    pub(crate) selectors: Vec<ObjectSelector>,
    #[serde(default)]
    pub(crate) attach_metadata: AttachMetadata,
    /// Whether to discover targets beyond the agent's own node. Prometheus does not have this key.
    #[serde(default)]
    pub(crate) cluster: bool,
    /// Whether this entry comes from a remote configuration, which must never cause a program to run.
    #[serde(skip)]
    pub(crate) is_remote: bool,
    /// Whether EndpointSlices yield only the addresses that an Endpoints object would have.
    #[serde(skip)]
    pub(crate) omits_terminating: bool,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

impl KubernetesSdConfig {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.own_node().is_none() || matches!(self.role, Role::Pod | Role::Node),
            "only the pod and node roles are available while NODE_NAME is set: add `cluster: true` to the \
             kubernetes_sd_configs entry"
        );
        let has_own_connection = self.api_server.is_some()
            || self.namespaces.own_namespace
            || self.http.has_credentials()
            || self.http.references_files();
        ensure!(
            self.kubeconfig_file.is_none() || !has_own_connection,
            "kubeconfig_file cannot be combined with api_server, namespaces.own_namespace or HTTP client settings"
        );
        Ok(())
    }

    /// The node that discovery is restricted to, if any. With an agent on every node, each must not watch all
    /// pods of the cluster.
    pub(crate) fn own_node(&self) -> Option<String> {
        std::env::var("NODE_NAME").ok().filter(|_| !self.cluster)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Node,
    Pod,
    Service,
    Endpoints,
    EndpointSlice,
    Ingress,
    /// Used only to attach namespace metadata.
    #[serde(skip)]
    Namespace,
    /// Used only to find a pod's deployment.
    #[serde(skip)]
    ReplicaSet,
    /// Used only to find a pod's cron job.
    #[serde(skip)]
    Job,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Namespaces {
    pub(crate) own_namespace: bool,
    pub(crate) names: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ObjectSelector {
    pub(crate) role: Role,
    pub(crate) label: Option<String>,
    pub(crate) field: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Attached")]
pub(crate) struct AttachMetadata {
    pub(crate) node: bool,
    pub(crate) namespace: bool,
    pub(crate) deployment: bool,
    pub(crate) job: bool,
    pub(crate) cronjob: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "ZooKeeper")]
pub(crate) struct ZooKeeperSdConfig {
    pub(crate) servers: Vec<String>,
    pub(crate) paths: Vec<String>,
    pub(crate) timeout: Option<ConfigDuration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Etcd")]
#[serde(remote = "Self")]
pub(crate) struct EtcdSdConfig {
    pub(crate) endpoints: Vec<HttpUrl>,
    pub(crate) prefix: String,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

/// A filter that the Docker or EC2 API applies.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Filter {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) values: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(remote = "Self")]
pub(crate) struct DockerSdConfig {
    pub(crate) host: DockerHost,
    pub(crate) port: Option<u16>,
    pub(crate) host_networking_host: Option<String>,
    pub(crate) match_first_network: Option<bool>,
    #[serde(default)]
    pub(crate) filters: Vec<Filter>,
    pub(crate) refresh_interval: Option<ConfigDuration>,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

/// The address of a Docker daemon.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct DockerHost {
    pub(crate) url: HttpUrl,
    pub(crate) socket: Option<PathBuf>,
}

impl TryFrom<String> for DockerHost {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        const INVALID: &str =
            "invalid host: expected unix:///PATH, tcp://HOST:PORT, http://HOST:PORT or https://HOST:PORT";
        let (url, socket) = match text.split_once("://") {
            Some(("unix", path)) if !path.is_empty() => ("http://localhost".to_owned(), Some(path.into())),
            Some(("tcp", address)) => (format!("http://{address}"), None),
            Some(("http" | "https", _)) => (text, None),
            _ => bail!(INVALID),
        };
        Ok(Self { url: HttpUrl::try_from(url).ok().context(INVALID)?, socket })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(remote = "Self")]
pub(crate) struct Ec2SdConfig {
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) region: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) endpoint: Option<AwsEndpoint>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) access_key: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) secret_key: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) profile: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) role_arn: Option<String>,
    #[serde(deserialize_with = "unless_empty")]
    pub(crate) external_id: Option<String>,
    pub(crate) port: Option<u16>,
    pub(crate) filters: Vec<Filter>,
    pub(crate) refresh_interval: Option<ConfigDuration>,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

/// The URL of an AWS service. A host name without a scheme uses HTTPS.
pub(crate) struct AwsEndpoint(pub(crate) HttpUrl);

impl TryFrom<String> for AwsEndpoint {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        HttpUrl::try_from(if text.contains("://") { text } else { format!("https://{text}") }).map(Self)
    }
}
