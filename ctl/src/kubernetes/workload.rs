//! The StatefulSet of a release and its pods, as the Kubernetes API reports them.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::client::KubernetesClient;
use super::release::Release;
use crate::api::ApiClient;
use crate::cluster::ring::quorum::{Health, Quorums};

/// The label that selects the disruption budget of a pod.
pub(super) const DISRUPTION_LABEL: &str = "saturn/disruption";
/// How long the cluster may take to report the health of its members.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) revision: String,
    pub(super) created: Timestamp,
    /// `None` if it is ready.
    pub(super) unready_since: Option<Timestamp>,
    pub(super) is_terminating: bool,
    pub(super) has_tls: bool,
    /// The value of [`DISRUPTION_LABEL`].
    pub(super) disruption: Option<String>,
}

/// A string field, or an empty string.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(super) fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// The condition of this type in an object's status.
pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

impl Pod {
    fn from_object(pod: &Value) -> Self {
        let metadata = &pod["metadata"];
        let created = time(&metadata["creationTimestamp"]).unwrap_or_default();
        let unready_since = match condition(pod, "Ready") {
            Some(ready) if ready["status"] == "True" => None,
            Some(ready) => Some(time(&ready["lastTransitionTime"]).unwrap_or(created)),
            None => Some(created),
        };

        let mut containers = pod["spec"]["containers"].as_array().into_iter().flatten();
        let node = containers.find(|container| container["name"] == "saturn");
        Self {
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            revision: text(&metadata["labels"]["controller-revision-hash"]),
            created,
            unready_since,
            is_terminating: !metadata["deletionTimestamp"].is_null(),
            has_tls: node.is_some_and(|node| node["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"),
            disruption: metadata["labels"][DISRUPTION_LABEL].as_str().map(str::to_owned),
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.unready_since.is_none() && !self.is_terminating
    }
}

pub(super) struct Workload {
    /// `None` if it does not exist. Its pods may.
    pub(super) stateful_set: Option<Value>,
    /// From the highest ordinal to the lowest.
    pub(super) pods: Vec<Pod>,
}

impl Workload {
    pub(super) async fn read(kubernetes: &KubernetesClient, release: &Release) -> anyhow::Result<Self> {
        let stateful_set = kubernetes.get(&release.stateful_set_path()).await?;

        let objects = kubernetes.list(&release.path("pods"), "app.kubernetes.io/component=node").await?;
        let mut pods: Vec<Pod> = objects.iter().flatten().map(Pod::from_object).collect();
        pods.retain(|pod| release.ordinal(&pod.name).is_some());
        pods.sort_by_key(|pod| std::cmp::Reverse(release.ordinal(&pod.name)));
        Ok(Self { stateful_set, pods })
    }

    /// The number of pods that Kubernetes runs, or is about to.
    pub(super) fn replicas(&self, release: &Release) -> usize {
        let wanted = self.stateful_set.as_ref().and_then(|set| set["spec"]["replicas"].as_u64());
        let running = self.pods.first().and_then(|pod| release.ordinal(&pod.name)).map_or(0, |last| last + 1);
        wanted.map_or(running, |wanted| wanted as usize)
    }

    /// Whether no pod is missing or terminating.
    pub(super) fn has_all_pods(&self, release: &Release) -> bool {
        self.pods.len() == self.replicas(release) && !self.pods.iter().any(|pod| pod.is_terminating)
    }

    /// Asks the ring, and adds what only Kubernetes knows.
    pub(super) async fn quorums(&self, api: &ApiClient) -> anyhow::Result<Quorums> {
        let mut quorums = tokio::time::timeout(SURVEY_TIMEOUT, Quorums::fetch(&self.client(api))).await??;

        for pod in self.pods.iter().filter(|pod| !pod.is_ready()) {
            let Some(health) = quorums.health.get_mut(&pod.name) else { continue };
            if pod.is_terminating || *health == Health::Impaired {
                *health = Health::Down;
            }
        }
        Ok(quorums)
    }

    /// Adapts a client to the running pods. While a release enables or disables TLS, all of them serve plain HTTP.
    pub(super) fn client(&self, api: &ApiClient) -> ApiClient {
        match &self.pods[..] {
            [] => api.clone(),
            pods if pods.iter().all(|pod| pod.has_tls) => api.with_scheme("https"),
            _ => api.with_scheme("http"),
        }
    }
}
