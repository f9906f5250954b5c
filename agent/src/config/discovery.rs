//! Service discovery settings of a scrape job. The keys match Prometheus's.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;

use super::http::Http;
use super::units::{Address, Time};

/// Targets with common labels, as used by static, file, HTTP and etcd discovery.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Group {
    pub(crate) targets: Option<Vec<String>>,
    pub(crate) labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Files {
    pub(crate) files: Vec<String>,
    pub(crate) refresh_interval: Option<Time>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct List {
    pub(crate) url: Address,
    pub(crate) refresh_interval: Option<Time>,
    #[serde(flatten)]
    pub(crate) http: Http,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Dns {
    pub(crate) names: Vec<String>,
    #[serde(default)]
    pub(crate) r#type: Record,
    pub(crate) port: Option<u16>,
    pub(crate) refresh_interval: Option<Time>,
    /// Name servers that replace the system's. Prometheus does not have this key.
    #[serde(default)]
    pub(crate) nameservers: Vec<SocketAddr>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Record {
    #[default]
    Srv,
    A,
    Aaaa,
    Mx,
    Ns,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Consul {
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
    pub(crate) refresh_interval: Option<Time>,
    #[serde(flatten)]
    pub(crate) http: Http,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Kubernetes {
    pub(crate) role: Role,
    pub(crate) api_server: Option<Address>,
    #[serde(default)]
    pub(crate) namespaces: Namespaces,
    #[serde(default)]
    pub(crate) selectors: Vec<ObjectSelector>,
    #[serde(default)]
    pub(crate) attach_metadata: Attached,
    /// Whether to discover targets beyond the agent's own node. Prometheus does not have this key.
    #[serde(default)]
    pub(crate) cluster: bool,
    #[serde(flatten)]
    pub(crate) http: Http,
}

impl Kubernetes {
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
pub(crate) struct Attached {
    pub(crate) node: bool,
    pub(crate) namespace: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ZooKeeper {
    pub(crate) servers: Vec<String>,
    pub(crate) paths: Vec<String>,
    pub(crate) timeout: Option<Time>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Etcd {
    pub(crate) endpoints: Vec<Address>,
    pub(crate) prefix: String,
    #[serde(flatten)]
    pub(crate) http: Http,
}
