//! The hook before an install, upgrade or rollback. If it fails, Helm changes nothing.

use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use saturn_proto::report::RingReport;
use serde_json::{Value, json};

use super::client::KubernetesClient;
use super::release::{GeneratedSecret, Release};
use super::scaling;
use crate::access::key;
use crate::api::ApiClient;
use crate::apply::declared::Declared;
use crate::cluster::ring;
use crate::documents;
use crate::terminal::output::print_stderr;

/// The client is an error if the cluster secret or the certificate does not exist yet.
pub(super) async fn run(api: anyhow::Result<ApiClient>, release: &Release) -> anyhow::Result<()> {
    for (value, command) in &release.checks {
        let (program, arguments) = command.split_first().context("a check has no command")?;
        let mut check = Command::new(program);
        for name in release.hidden_variables.get(value).into_iter().flatten() {
            check.env_remove(name);
        }
        let status = check.args(arguments).status().with_context(|| format!("cannot run {program}"))?;
        ensure!(status.success(), "the value {value} is invalid");
    }
    Declared::read(&documents::read_input(std::slice::from_ref(&release.declarations))?)?;
    let kubernetes = KubernetesClient::new()?;
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", release.namespace, release.name);
    if let Some(running) = kubernetes.get(&path).await? {
        check_storage(release, &running["spec"]["volumeClaimTemplates"][0]["spec"])?;
        prepare_cluster(api, release, &running["spec"]).await?;
    }
    for (name, secret) in &release.secrets {
        let path = format!("/api/v1/namespaces/{}/secrets", release.namespace);
        if kubernetes.create(&path, &generate(release, name, secret)?).await? {
            print_stderr(&format!("created the Secret {name}\n"));
        } else {
            let patch = json!({"metadata": {"annotations": keep_annotations()}});
            kubernetes.patch(&format!("{path}/{name}"), &patch).await?;
        }
    }
    Ok(())
}

/// The Secrets have the labels of the release, but are not among its manifests. Argo CD would delete them.
fn keep_annotations() -> Value {
    json!({
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
    })
}

fn generate(release: &Release, name: &str, secret: &GeneratedSecret) -> anyhow::Result<Value> {
    let value = if secret.is_api_key { key::generate()?.1 } else { key::random_hex::<32>()? };
    let entries: serde_json::Map<_, _> =
        secret.entries.iter().map(|entry| (entry.clone(), json!(value))).collect();
    let metadata = json!({"name": name, "labels": release.labels, "annotations": keep_annotations()});
    Ok(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries}))
}

/// Kubernetes would reject these changes, after Helm has changed other objects.
fn check_storage(release: &Release, claim: &Value) -> anyhow::Result<()> {
    let size = claim["resources"]["requests"]["storage"].as_str().unwrap_or_default();
    let class = claim["storageClassName"].as_str().unwrap_or_default();
    let is_resized =
        bytes(size).zip(bytes(&release.storage_size)).is_some_and(|(old, new)| (old - new).abs() >= 1.0);
    for (key, old, is_changed) in
        [("size", size, is_resized), ("class", class, class != release.storage_class)]
    {
        ensure!(
            !is_changed,
            "storage.{key} cannot change from {old:?} while the StatefulSet exists. Change the claims if needed, run \
             `kubectl delete statefulset {} --cascade=orphan`, which keeps the pods running, and upgrade again",
            release.name
        );
    }
    Ok(())
}

/// Parses a quantity such as `50Gi`. The API server may spell it differently from the values.
fn bytes(quantity: &str) -> Option<f64> {
    let (number, unit) = quantity.split_at(quantity.find(char::is_alphabetic).unwrap_or(quantity.len()));
    let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1000.0_f64), |prefix| (prefix, 1024.0));
    let exponent =
        ["", "K", "M", "G", "T", "P"].iter().position(|known| known.eq_ignore_ascii_case(prefix))?;
    Some(number.parse::<f64>().ok()? * base.powi(exponent as i32))
}

async fn prepare_cluster(
    api: anyhow::Result<ApiClient>,
    release: &Release,
    running: &Value,
) -> anyhow::Result<()> {
    let replicas = running["replicas"].as_u64().unwrap_or_default() as usize;
    // This upgrade may be the one that enables or disables TLS.
    let scheme = &running["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]["scheme"];
    let connect = async {
        let api = api?.with_scheme(if scheme == "HTTPS" { "https" } else { "http" });
        anyhow::Ok((api.report::<RingReport>(ring::STATUS).await?, api))
    };
    let (ring, api) = match connect.await {
        Ok(connected) => connected,
        Err(error) if release.replicas < replicas && !release.drained => bail!(
            "cannot reduce replicas from {replicas} to {}, because the nodes cannot be drained: {error:#}. If they \
             hold no shards, set drained=true",
            release.replicas
        ),
        // An upgrade may be what repairs the cluster.
        Err(error) => {
            print_stderr(&format!("warning: continuing without checking the cluster: {error:#}\n"));
            return Ok(());
        }
    };
    ensure!(
        ring.cluster.is_none() || ring.initial_shards() == release.shards,
        "shards is {}, but the cluster was formed with {}: keep that value, and add shards with `saturnctl ring shards`",
        release.shards,
        ring.initial_shards()
    );
    scaling::wait_for_recovery(&api, &ring).await;
    scaling::drain_surplus(&api, release, &ring)
        .await
        .with_context(|| format!("cannot scale to {} replicas", release.replicas))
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
