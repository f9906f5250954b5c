//! The volume claims of a release's nodes.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::client::KubernetesClient;
use super::release::Release;
use super::workload::{condition, text, time};

pub(super) struct Claim {
    pub(super) name: String,
    pub(super) pod: String,
    /// The larger of the request and the capacity. `None` if the claim is not bound, and so cannot change.
    bytes: Option<f64>,
    /// Since when the volume has been larger than its file system.
    pub(super) resize_pending_since: Option<Timestamp>,
}

impl Claim {
    /// The claims of the pods that the release keeps.
    pub(super) async fn list(kubernetes: &KubernetesClient, release: &Release) -> anyhow::Result<Vec<Self>> {
        let path = release.path("persistentvolumeclaims");
        let objects = kubernetes.list(&path, "app.kubernetes.io/component=node").await?.unwrap_or_default();
        let is_kept =
            |claim: &Self| release.ordinal(&claim.pod).is_some_and(|ordinal| ordinal < release.replicas);
        Ok(objects.iter().filter_map(Self::from_object).filter(is_kept).collect())
    }

    fn from_object(claim: &Value) -> Option<Self> {
        let name = text(&claim["metadata"]["name"]);
        let requested = bytes(&text(&claim["spec"]["resources"]["requests"]["storage"]));
        let capacity = bytes(&text(&claim["status"]["capacity"]["storage"]));
        let pending =
            condition(claim, "FileSystemResizePending").filter(|pending| pending["status"] == "True");
        Some(Self {
            pod: name.strip_prefix("data-")?.to_owned(),
            name,
            bytes: requested.zip(capacity).map(|(requested, capacity)| requested.max(capacity)),
            resize_pending_since: pending.and_then(|pending| time(&pending["lastTransitionTime"])),
        })
    }

    pub(super) fn is_too_small(&self, release: &Release) -> bool {
        self.bytes.zip(bytes(&release.storage_size)).is_some_and(|(own, wanted)| wanted - own >= 1.0)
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
    fn quantities_are_compared_by_value() {
        assert_eq!(["1Ti", "1024Gi"].map(bytes), [Some(2.0_f64.powi(40)); 2]);
        assert_eq!(["1.5G", "1500M", "1500000000"].map(bytes), [Some(1.5e9); 3]);
        assert_eq!(bytes("1e9"), None);
    }
}
