//! Service discovery settings of a scrape job. The keys match Prometheus's.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;

use super::http::HttpConfig;
use super::units::{ConfigDuration, HttpUrl};

/// Targets with common labels, as used by static, file, HTTP and etcd discovery.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Group")]
pub(crate) struct TargetGroup {
    pub(crate) targets: Option<Vec<String>>,
    pub(crate) labels: Option<BTreeMap<String, String>>,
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
pub(crate) struct HttpSdConfig {
    pub(crate) url: HttpUrl,
    pub(crate) refresh_interval: Option<ConfigDuration>,
    #[serde(flatten)]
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
pub(crate) struct ConsulSdConfig {
    pub(crate) server: Option<String>,
    pub(crate) scheme: Option<String>,
    pub(crate) path_prefix: String,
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
    #[serde(flatten)]
    pub(crate) http: HttpConfig,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Kubernetes")]
pub(crate) struct KubernetesSdConfig {
    pub(crate) role: Role,
    pub(crate) api_server: Option<HttpUrl>,
    #[serde(default)]
    pub(crate) namespaces: Namespaces,
    #[serde(default)]
    pub(crate) selectors: Vec<ObjectSelector>,
    #[serde(default)]
    pub(crate) attach_metadata: AttachMetadata,
    /// Whether to discover targets beyond the agent's own node. Prometheus does not have this key.
    #[serde(default)]
    pub(crate) cluster: bool,
    #[serde(flatten)]
    pub(crate) http: HttpConfig,
}

impl KubernetesSdConfig {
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
pub(crate) struct EtcdSdConfig {
    pub(crate) endpoints: Vec<HttpUrl>,
    pub(crate) prefix: String,
    #[serde(flatten)]
    pub(crate) http: HttpConfig,
}
