//! Docker service discovery: one target for each network and TCP port of each running container, with the same
//! labels as Prometheus.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use saturn_model::Labels;
use serde_json::Value;

use super::{ADDRESS, MetaLabels, Sink, entries, items};
use crate::client::{self, HttpClient, scalar_string};
use crate::config::discovery::DockerSdConfig;
use crate::config::http::HttpConfig;
use crate::exposition::layout::labels_of;

const CONTAINER: [(&str, &str); 5] = [
    ("id", "/Id"),
    ("name", "/Names/0"),
    ("image", "/Image"),
    ("image_id", "/ImageID"),
    ("network_mode", "/HostConfig/NetworkMode"),
];
const NETWORK: [(&str, &str); 3] = [("id", "/Id"), ("name", "/Name"), ("scope", "/Scope")];

/// The networks of a container, sorted by name. A container that shares the network of another has none of its
/// own.
fn networks_of<'a>(container: &'a Value, containers: &'a Value) -> Vec<&'a Value> {
    let owners = std::iter::successors(Some(container), |container| {
        let id = container["HostConfig"]["NetworkMode"].as_str()?.strip_prefix("container:")?;
        items(containers).find(|other| other["Id"] == id)
    });
    let mut each = owners.take(items(containers).len()).map(|owner| {
        entries(&owner["NetworkSettings"]["Networks"])
            .filter(|(_, network)| !network.is_null())
            .collect::<BTreeMap<_, _>>()
    });
    each.find(|networks| !networks.is_empty()).unwrap_or_default().into_values().collect()
}

fn targets(settings: &DockerSdConfig, containers: &Value, networks: &Value) -> Vec<Labels> {
    let mut targets = Vec::new();
    let networks_max = if settings.match_first_network == Some(false) { usize::MAX } else { 1 };
    for container in items(containers).filter(|container| container["Names"][0].is_string()) {
        for endpoint in networks_of(container, containers).into_iter().take(networks_max) {
            let mut meta = MetaLabels::new("docker");
            meta.copy("container_", container, &CONTAINER);
            meta.copy_all("container_label_", &container["Labels"]);
            if let Some(network) = items(networks).find(|network| network["Id"] == endpoint["NetworkID"]) {
                meta.copy("network_", network, &NETWORK);
                meta.set("network_internal", network["Internal"] == true);
                meta.set("network_ingress", network["Ingress"] == true);
                meta.copy_all("network_label_", &network["Labels"]);
            }
            let addresses = ["IPAddress", "GlobalIPv6Address"].map(|key| scalar_string(&endpoint[key]));
            let ip = addresses.into_iter().find(|ip| !ip.is_empty()).unwrap_or_default();
            meta.set("network_ip", &ip);
            let ports: Vec<_> = items(&container["Ports"]).filter(|port| port["Type"] == "tcp").collect();
            for port in &ports {
                let mut meta = meta.clone();
                meta.copy("port_", port, &[("private", "/PrivatePort")]);
                if port["PublicPort"].as_u64() > Some(0) {
                    meta.copy("port_", port, &[("public", "/PublicPort"), ("public_ip", "/IP")]);
                }
                targets.push(meta.into_target(&ip, &scalar_string(&port["PrivatePort"])));
            }
            if ports.is_empty() && container["HostConfig"]["NetworkMode"] == "host" {
                let host = settings.host_networking_host.as_deref().unwrap_or("localhost");
                meta.labels.insert(ADDRESS.into(), host.to_owned().into());
                targets.push(labels_of(&meta.labels));
            } else if ports.is_empty() {
                targets.push(meta.into_target(&ip, &settings.port.unwrap_or(80).to_string()));
            }
        }
    }
    targets
}

pub(super) async fn run(settings: &DockerSdConfig, sink: Sink<'_>) {
    let client = match &settings.host.socket {
        Some(socket) => HttpClient::through_socket(&HttpConfig::default(), socket.clone()),
        None => HttpClient::new(&settings.http),
    };
    let interval = settings.refresh_interval.map_or(Duration::from_mins(1), |time| time.0);
    let mut filters = serde_json::Map::new();
    for filter in &settings.filters {
        filter
            .values
            .iter()
            .for_each(|value| filters.entry(&filter.name).or_insert(Value::Null)[value] = true.into());
    }
    let filters = if filters.is_empty() { String::new() } else { Value::from(filters).to_string() };
    // A path without a version uses the daemon's own, so it works with old and new daemons.
    let get = async |path: &str, filters: &str| -> anyhow::Result<Value> {
        let request =
            client.get(&settings.host.url.join_path(path).with_query(&[("filters", filters)])).await?;
        client::json(client::send_with_reason(request.timeout(interval.max(client::TIMEOUT))).await?).await
    };
    let attempt = async || {
        let containers = get("/containers/json", &filters).await.context("cannot list containers")?;
        let networks = get("/networks", "").await.context("cannot list networks")?;
        sink.set(targets(settings, &containers, &networks));
        Ok(())
    };
    sink.repeat(interval, attempt).await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_network_and_tcp_port_is_a_target() {
        let container = |id: &str, mode: &str, networks: Value, ports: Value| json!({"Id": id, "Names": [format!("/{id}")], "HostConfig": {"NetworkMode": mode}, "NetworkSettings": {"Networks": networks}, "Ports": ports});
        let two = json!({"b": {"IPAddress": "10.0.1.2"}, "a": {"IPAddress": "10.0.0.2"}, "0": null});
        let ports = json!([{"Type": "tcp", "PrivatePort": 81}, {"Type": "udp", "PrivatePort": 53}]);
        let containers = json!([
            container("web", "a", two, ports),
            container("sidecar", "container:web", json!({}), Value::Null),
            container("on-host", "host", json!({"host": {"IPAddress": ""}}), json!([])),
            container("v6", "a", json!({"a": {"IPAddress": "", "GlobalIPv6Address": "fd00::2"}}), json!([])),
            container("loop", "container:loop", json!({}), json!([])),
        ]);
        let addresses = |options: &str| {
            let settings =
                saturn_formats::yaml::from_str(&format!("{{host: 'tcp://a:1', {options}}}")).expect("valid");
            let targets = targets(&settings, &containers, &Value::Null);
            targets.iter().filter_map(|labels| labels.get(ADDRESS)).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(addresses("filters: []"), "10.0.0.2:81 10.0.0.2:80 localhost [fd00::2]:80");
        assert_eq!(
            addresses("match_first_network: false, port: 9, host_networking_host: 'h:1'"),
            "10.0.0.2:81 10.0.1.2:81 10.0.0.2:9 10.0.1.2:9 h:1 [fd00::2]:9"
        );
    }
}
