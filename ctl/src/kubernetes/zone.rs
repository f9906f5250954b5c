//! Finds the failure domain of a pod: the zone of its Kubernetes node, or else that node.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::client::KubernetesClient;
use crate::terminal::output::print_stderr;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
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
}

/// Fails if the API does not respond. A guess could put two replicas into one zone, and would move shards.
pub(super) async fn run(args: &ZoneArgs) -> anyhow::Result<()> {
    let nodes =
        if args.min_zones == 0 { Vec::new() } else { KubernetesClient::new()?.nodes(&args.selector).await? };
    let (zone, reason) = match zone_of(&args.node, &nodes, args.min_zones) {
        Some(zone) => (zone.to_owned(), "zone"),
        None => (as_zone(&args.node), "host"),
    };
    print_stderr(&format!("the failure domain is the {reason} {zone}\n"));
    std::fs::write(&args.file, zone).with_context(|| format!("cannot write {}", args.file.display()))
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
    let hash: String = Sha256::digest(host)[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{host:.50}-{hash}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
    fn long_host_names_give_valid_and_distinct_zones() {
        let [first, second] = ["1", "2"].map(|end| as_zone(&("node.".repeat(20) + end)));
        assert!(first != second && saturn_ring::Zone::new(&first).is_ok(), "{first}");
    }
}
