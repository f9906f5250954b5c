//! The file in which the chart describes a release to the hook and the controller.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Release {
    pub(super) namespace: String,
    /// The name of the StatefulSet. Its pods are the nodes.
    pub(super) name: String,
    pub(super) replicas: usize,
    pub(super) shards: u16,
    /// Whether the operator confirms that the nodes to remove are drained.
    pub(super) drained: bool,
    pub(super) storage_size: String,
    /// Whether the values name no size, so that existing volumes stay as they are.
    #[serde(default)]
    pub(super) keeps_volume_sizes: bool,
    pub(super) storage_class: String,
    /// The commands that validate the configuration files of the release, by the values that they come from.
    pub(super) checks: BTreeMap<String, Vec<String>>,
    /// The environment variables of the hook that a check must not see, by its value.
    #[serde(default)]
    pub(super) hidden_variables: BTreeMap<String, Vec<String>>,
    /// The folder for `saturnctl apply`.
    pub(super) declarations: PathBuf,
    /// Whether objects that are no longer declared are deleted.
    pub(super) prune: bool,
    /// The Secrets to create if they are missing, by name.
    pub(super) secrets: BTreeMap<String, GeneratedSecret>,
    /// The labels of those Secrets.
    pub(super) labels: BTreeMap<String, String>,
    /// The tenant of the agents on the Kubernetes nodes, if there are any.
    pub(super) agent_tenant: Option<String>,
    pub(super) rule_sync: Option<RuleSync>,
    pub(super) dashboard_sync: Option<RuleSync>,
    pub(super) alertmanager_sync: Option<RuleSync>,
    /// Whether AlertmanagerConfig objects are used, and not only told that they are not.
    #[serde(default)]
    pub(super) uses_alertmanager_configs: bool,
    /// Set if each Kubernetes namespace has its own tenant.
    pub(super) tenant_per_namespace: Option<TenantPerNamespace>,
    /// Whether the controller runs, and may change the StatefulSet, its pods and their claims.
    #[serde(default)]
    pub(super) manages_pods: bool,
    /// Identifies the pod template of this revision of the release.
    #[serde(default)]
    pub(super) template_checksum: String,
    /// Whether Kubernetes restarts the pods when their template changes.
    #[serde(default)]
    pub(super) is_rolled_by_kubernetes: bool,
    /// `None` if Kubernetes or the operator restarts the pods.
    pub(super) restarts: Option<RestartSettings>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct RestartSettings {
    /// `None` stands for a whole zone.
    pub(super) pods_per_step: Option<usize>,
    /// The disruption budget, as a number of pods.
    pub(super) unavailable_max: usize,
}

/// A Secret whose entries all have the same random value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct GeneratedSecret {
    pub(super) entries: Vec<String>,
    pub(super) is_api_key: bool,
}

/// Which objects of a kind are synced, and into which tenants.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct RuleSync {
    pub(super) selector: String,
    pub(super) tenant: String,
    /// Other tenants by Kubernetes namespace.
    pub(super) namespace_tenants: BTreeMap<String, String>,
    /// Keys for all rule groups that do not set them. Kubernetes removes Saturn's keys from a PrometheusRule.
    #[serde(default)]
    pub(super) group_defaults: BTreeMap<String, serde_json::Value>,
}

impl RuleSync {
    pub(super) fn tenant_of(&self, namespace: &str, per_namespace: Option<&TenantPerNamespace>) -> String {
        let own =
            per_namespace.filter(|own| !own.trusted_namespaces.iter().any(|trusted| trusted == namespace));
        match (self.namespace_tenants.get(namespace), own) {
            (Some(tenant), _) => tenant.clone(),
            (None, Some(own)) => format!("{}{namespace}", own.prefix),
            (None, None) => self.tenant.clone(),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct TenantPerNamespace {
    /// The text before the namespace in the name of its tenant.
    pub(super) prefix: String,
    /// The namespaces whose objects concern the whole cluster, and stay in the agents' tenant.
    pub(super) trusted_namespaces: Vec<String>,
}

impl TenantPerNamespace {
    /// The pattern for all these tenants.
    pub(super) fn pattern(&self) -> String {
        format!("~{}*", self.prefix)
    }
}

/// The number of a pod of the StatefulSet `owner`.
pub(super) fn ordinal(owner: &str, pod: &str) -> Option<usize> {
    pod.strip_prefix(owner)?.strip_prefix('-')?.parse().ok()
}

impl Release {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        saturn_formats::yaml::from_str(&crate::read(path)?).with_context(|| path.display().to_string())
    }

    /// The number of the pod that runs a member.
    pub(super) fn ordinal(&self, member: &str) -> Option<usize> {
        ordinal(&self.name, member)
    }

    /// Whether a StatefulSet has the pod template of this revision.
    pub(super) fn has_template(&self, set: &serde_json::Value) -> bool {
        set["metadata"]["annotations"]["checksum/template"] == self.template_checksum.as_str()
    }

    /// The API path of a core resource in the release's namespace.
    pub(super) fn path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.namespace)
    }

    pub(super) fn stateful_set_path(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", self.namespace, self.name)
    }

    /// The name of the inventory in which this release records something.
    pub(super) fn inventory(&self, purpose: &str) -> String {
        format!("kubernetes.{}.{}.{purpose}", self.namespace, self.name)
    }
}
