//! The volume claims of a release's nodes.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::client::KubernetesClient;
use super::release::{Release, ordinal};
use super::workload::{condition, text, time};

/// Marks the retained claim of a node that was drained before its pod was removed.
const DRAINED_ANNOTATION: &str = "saturn/drained";

pub(super) struct Claim {
    pub(super) name: String,
    pub(super) pod: String,
    ordinal: usize,
    is_drained: bool,
    /// The larger of the request and the capacity. `None` if the claim is not bound, and so cannot change.
    bytes: Option<f64>,
    /// Since when the volume has been larger than its file system.
    pub(super) resize_pending_since: Option<Timestamp>,
}

impl Claim {
    /// The claims of the pods that the release keeps.
    pub(super) async fn list(kubernetes: &KubernetesClient, release: &Release) -> anyhow::Result<Vec<Self>> {
        let mut claims = Self::list_all(kubernetes, release).await?;
        claims.retain(|claim| claim.ordinal < release.replicas);
        Ok(claims)
    }

    /// Also lists the retained claims of removed pods.
    pub(super) async fn list_all(
        kubernetes: &KubernetesClient,
        release: &Release,
    ) -> anyhow::Result<Vec<Self>> {
        let path = release.path("persistentvolumeclaims");
        let objects = kubernetes.list(&path, "app.kubernetes.io/component=node").await?.unwrap_or_default();
        Ok(objects.iter().filter_map(|object| Self::from_object(object, &release.name)).collect())
    }

    /// `None` if the claim belongs to another StatefulSet than `owner`, or is being deleted.
    fn from_object(claim: &Value, owner: &str) -> Option<Self> {
        if !claim["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }

        let name = text(&claim["metadata"]["name"]);
        let pod = name.strip_prefix("data-")?.to_owned();
        let requested = bytes(&text(&claim["spec"]["resources"]["requests"]["storage"]));
        let capacity = bytes(&text(&claim["status"]["capacity"]["storage"]));
        let pending =
            condition(claim, "FileSystemResizePending").filter(|pending| pending["status"] == "True");
        Some(Self {
            ordinal: ordinal(owner, &pod)?,
            is_drained: claim["metadata"]["annotations"][DRAINED_ANNOTATION] == "true",
            name,
            pod,
            bytes: requested.zip(capacity).map(|(requested, capacity)| requested.max(capacity)),
            resize_pending_since: pending.and_then(|pending| time(&pending["lastTransitionTime"])),
        })
    }

    pub(super) fn is_too_small(&self, release: &Release) -> bool {
        !release.keeps_volume_sizes
            && self.bytes.zip(bytes(&release.storage_size)).is_some_and(|(own, wanted)| wanted - own >= 1.0)
    }

    /// Requests the size of the release. `query` is added to the URL.
    pub(super) async fn expand(
        &self,
        kubernetes: &KubernetesClient,
        release: &Release,
        query: &str,
    ) -> anyhow::Result<()> {
        let path = format!("{}/{}{query}", release.path("persistentvolumeclaims"), self.name);
        kubernetes
            .patch(&path, &json!({"spec": {"resources": {"requests": {"storage": release.storage_size}}}}))
            .await
    }
}

/// The number of pods that it takes to mount all claims that may hold shards.
pub(super) fn replicas_needed(claims: &[Claim]) -> usize {
    claims.iter().filter(|claim| !claim.is_drained).map(|claim| claim.ordinal + 1).max().unwrap_or(0)
}

/// Records which claims a later install can do without. `are_surplus_drained` is known only if the cluster responds.
pub(super) async fn mark_drained(
    kubernetes: &KubernetesClient,
    release: &Release,
    claims: &[Claim],
    are_surplus_drained: bool,
) -> anyhow::Result<()> {
    for claim in claims {
        let is_drained = claim.ordinal >= release.replicas && (claim.is_drained || are_surplus_drained);
        if is_drained != claim.is_drained {
            let patch =
                json!({"metadata": {"annotations": {DRAINED_ANNOTATION: is_drained.then_some("true")}}});
            let path = format!("{}/{}", release.path("persistentvolumeclaims"), claim.name);
            kubernetes.patch(&path, &patch).await?;
        }
    }
    Ok(())
}

/// Parses a quantity such as `50Gi`. The API server may spell it differently from the values.
pub(super) fn bytes(quantity: &str) -> Option<f64> {
    let (number, unit) = quantity.split_at(quantity.find(char::is_alphabetic).unwrap_or(quantity.len()));
    let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1000.0_f64), |prefix| (prefix, 1024.0));
    let exponent =
        ["", "K", "M", "G", "T", "P"].iter().position(|known| known.eq_ignore_ascii_case(prefix))?;
    Some(number.parse::<f64>().ok()? * base.powi(exponent as i32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_install_needs_a_pod_for_each_claim_that_was_not_drained() {
        let objects = [
            json!({"name": "data-saturn-0"}),
            json!({"name": "data-saturn-3"}),
            json!({"name": "data-saturn-4", "annotations": {DRAINED_ANNOTATION: "true"}}),
            json!({"name": "data-saturn-5", "deletionTimestamp": "2026-01-01T00:00:00Z"}),
            json!({"name": "data-saturn-eu-6"}),
        ];
        let claims = objects.iter().filter_map(|one| Claim::from_object(&json!({"metadata": one}), "saturn"));

        assert_eq!(replicas_needed(&Vec::from_iter(claims)), 4);
        assert_eq!(replicas_needed(&[]), 0);
    }

    #[test]
    fn quantities_are_compared_by_value() {
        assert_eq!(["1Ti", "1024Gi"].map(bytes), [Some(2.0_f64.powi(40)); 2]);
        assert_eq!(["1.5G", "1500M", "1500000000"].map(bytes), [Some(1.5e9); 3]);
        assert_eq!(bytes("1e9"), None);
    }
}
