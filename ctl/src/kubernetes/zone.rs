//! Finds the failure domain of a pod: the zone of its Kubernetes node, or else that node.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::client::KubernetesClient;
use crate::terminal::output::print_stderr;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const USES_ZONES_ANNOTATION: &str = "saturn/uses-zones";
/// Maximum length of a zone in Saturn.
const ZONE_BYTES_MAX: usize = 63;

#[derive(Args)]
pub(crate) struct ZoneArgs {
    /// Name of the Kubernetes node.
    #[arg(value_name = "NODE")]
    node: String,
    /// File to write.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Use zones only if the nodes are in at least this many. 0 never uses them, and needs no Kubernetes API.
    #[arg(long, value_name = "N", default_value = "3")]
    min_zones: usize,
    /// Count only the zones of nodes that match this label selector.
    #[arg(long, value_name = "SELECTOR", default_value = "")]
    selector: String,
    /// File on the pod's volume that remembers its zone. A pod that has had a zone never uses its host instead.
    #[arg(long, value_name = "FILE")]
    state_file: Option<PathBuf>,
    /// ConfigMap, as NAMESPACE/NAME, that remembers whether any pod has had a zone. If so, pods with new volumes use theirs too.
    #[arg(long, value_name = "NAME")]
    config_map: Option<String>,
}

/// Fails if the API does not respond. A guess could put two replicas into one zone, and would move shards.
pub(super) async fn run(args: &ZoneArgs) -> anyhow::Result<()> {
    let nodes =
        if args.min_zones == 0 { Vec::new() } else { KubernetesClient::new()?.nodes(&args.selector).await? };
    let config_map =
        args.config_map.as_deref().filter(|_| args.min_zones > 0).map(config_map_path).transpose()?;
    let stored = match &config_map {
        Some(path) => KubernetesClient::new()?.get(path).await?.unwrap_or_default(),
        None => Value::Null,
    };
    let uses_zones = stored["metadata"]["annotations"][USES_ZONES_ANNOTATION] == "true";

    let min_zones = if uses_zones { 1 } else { args.min_zones };
    let zone = match &args.state_file {
        Some(state_file) => lasting_zone(&args.node, &nodes, min_zones, state_file)?,
        None => zone_of(&args.node, &nodes, min_zones).map(str::to_owned),
    };

    if let Some(path) = config_map.filter(|_| zone.is_some() && !uses_zones) {
        let patch = json!({"metadata": {"annotations": {USES_ZONES_ANNOTATION: "true"}}});
        if let Err(error) = KubernetesClient::new()?.patch(&path, &patch).await {
            print_stderr(&format!("warning: cannot record that the cluster uses zones: {error:#}\n"));
        }
    }

    let kind = if zone.is_some() { "zone" } else { "host" };
    let domain = zone.unwrap_or_else(|| as_zone(&args.node));
    print_stderr(&format!("the failure domain is the {kind} {domain}\n"));
    std::fs::write(&args.file, domain).with_context(|| format!("cannot write {}", args.file.display()))
}

fn config_map_path(full_name: &str) -> anyhow::Result<String> {
    let (namespace, name) =
        full_name.split_once('/').context("invalid --config-map: expected NAMESPACE/NAME")?;
    Ok(format!("/api/v1/namespaces/{namespace}/configmaps/{name}"))
}

/// Cloud controllers delete the nodes of a zone during its outage, so the number of zones matters only at first.
fn lasting_zone(
    name: &str,
    nodes: &[Value],
    min_zones: usize,
    state_file: &Path,
) -> anyhow::Result<Option<String>> {
    let stored = match std::fs::read_to_string(state_file) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(read.with_context(|| format!("cannot read {}", state_file.display()))?),
    };
    let stored = stored.filter(|zone| !zone.is_empty());

    let zone = match &stored {
        _ if min_zones == 0 => None,
        Some(stored) => zone_of(name, nodes, 1).or(Some(stored)),
        None => zone_of(name, nodes, min_zones),
    };

    // A node must start on a full volume too.
    if zone != stored.as_deref()
        && let Err(error) = std::fs::write(state_file, zone.unwrap_or_default())
    {
        print_stderr(&format!("warning: cannot write {}: {error}\n", state_file.display()));
    }
    Ok(zone.map(str::to_owned))
}

/// With too few zones, several replicas would be in one zone, where nothing keeps them on different hosts.
fn zone_of<'a>(name: &str, nodes: &'a [Value], min_zones: usize) -> Option<&'a str> {
    let zone = |node: &'a Value| node["labels"][ZONE_LABEL].as_str().filter(|zone| !zone.is_empty());
    let zones: BTreeSet<&str> = nodes.iter().filter_map(zone).collect();
    nodes.iter().find(|node| node["name"] == name).and_then(zone).filter(|_| zones.len() >= min_zones)
}

/// Shortens a long host name, and keeps it distinct.
fn as_zone(host: &str) -> String {
    if host.len() <= ZONE_BYTES_MAX {
        return host.to_owned();
    }
    let hash = hex::encode(&Sha256::digest(host)[..6]);
    format!("{host:.50}-{hash}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_are_used_only_if_there_are_enough() {
        let mut nodes = ["a", "b", "b"]
            .map(|zone| json!({"name": zone, "labels": {ZONE_LABEL: format!("zone-{zone}")}}))
            .to_vec();
        nodes.push(json!({"name": "plain"}));
        assert_eq!(zone_of("a", &nodes, 2), Some("zone-a"));
        assert_eq!(
            [zone_of("a", &nodes, 3), zone_of("plain", &nodes, 1), zone_of("gone", &nodes, 1)],
            [None; 3]
        );
    }

    #[test]
    fn a_pod_keeps_its_zone_until_zones_are_turned_off() {
        let volume = tempfile::tempdir().expect("a folder");
        let nodes = ["a", "b", "c"].map(|zone| json!({"name": zone, "labels": {ZONE_LABEL: zone}}));
        let start = |name, zones: usize, min_zones| {
            lasting_zone(name, &nodes[..zones], min_zones, &volume.path().join("zone")).expect("readable")
        };

        assert_eq!(start("a", 2, 3), None);
        assert_eq!(start("a", 3, 3).as_deref(), Some("a"));
        assert_eq!(start("a", 2, 3).as_deref(), Some("a"));
        assert_eq!(start("b", 2, 3).as_deref(), Some("b"));
        assert_eq!(start("unlabelled", 2, 3).as_deref(), Some("b"));
        assert_eq!([start("b", 3, 0), start("b", 2, 3)], [None, None]);
    }

    #[test]
    fn long_host_names_give_valid_and_distinct_zones() {
        let [first, second] = ["1", "2"].map(|end| as_zone(&("node.".repeat(20) + end)));
        assert!(first != second && saturn_ring::Zone::new(&first).is_ok(), "{first}");
    }
}
