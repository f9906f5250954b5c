//! Builds the targets of each Kubernetes role, with the same labels as Prometheus.

use std::collections::BTreeMap;

use saturn_model::Labels;
use serde_json::Value;

use super::Objects;
use crate::client::scalar_string;
use crate::config::discovery::Role;
use crate::sources::discovery::{MetaLabels, entries, items};

/// Node address types, in order of preference.
const ADDRESS_TYPES: [&str; 6] =
    ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];
const PORT: [(&str, &str); 2] = [("name", "/name"), ("protocol", "/protocol")];
const TARGET_REF: [(&str, &str); 2] =
    [("address_target_kind", "/targetRef/kind"), ("address_target_name", "/targetRef/name")];

pub(super) fn targets(role: Role, objects: &Objects) -> Vec<Labels> {
    let each = objects.all(role).flat_map(|object| {
        let (mut meta, namespace) = (MetaLabels::new("kubernetes"), &object["metadata"]["namespace"]);
        meta.set("namespace", scalar_string(namespace));
        objects
            .get(Role::Namespace, &Value::Null, namespace)
            .inspect(|namespace| add_object_labels(&mut meta, "namespace", namespace));
        match role {
            Role::Node => node(meta, &object).into_iter().collect(),
            Role::Pod => pod(meta, &object, objects),
            Role::Service => service(meta, &object),
            Role::Endpoints => endpoints(meta, &object, objects),
            Role::EndpointSlice => endpoint_slice(meta, &object, objects),
            Role::Ingress => ingress(meta, &object),
            Role::Namespace => Vec::new(),
        }
    });
    each.collect()
}

/// Adds the name, labels and annotations of an object.
fn add_object_labels(meta: &mut MetaLabels, kind: &str, object: &Value) {
    meta.copy(kind, object, &[("_name", "/metadata/name")]);
    for (word, key) in [("label", "labels"), ("annotation", "annotations")] {
        meta.copy_all(&format!("{kind}_{word}_"), &object["metadata"][key]);
        entries(&object["metadata"][key])
            .for_each(|(name, _)| meta.set(&format!("{kind}_{word}present_{name}"), true));
    }
}

fn add_node_labels(meta: &mut MetaLabels, name: &Value, objects: &Objects) {
    objects.get(Role::Node, &Value::Null, name).inspect(|node| add_object_labels(meta, "node", node));
}

fn node(mut meta: MetaLabels, node: &Value) -> Option<Labels> {
    add_object_labels(&mut meta, "node", node);
    meta.copy("node_", node, &[("provider_id", "/spec/providerID")]);
    meta.labels.insert("instance".into(), scalar_string(&node["metadata"]["name"]).into());
    let addresses = items(&node["status"]["addresses"]);
    addresses.clone().rev().for_each(|one| {
        meta.set(&format!("node_address_{}", scalar_string(&one["type"])), scalar_string(&one["address"]))
    });
    let best = ADDRESS_TYPES.iter().find_map(|kind| addresses.clone().find(|one| one["type"] == *kind))?;
    Some(meta.into_target(
        best["address"].as_str()?,
        &scalar_string(&node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]),
    ))
}

fn add_pod_labels(meta: &mut MetaLabels, pod: &Value) {
    add_object_labels(meta, "pod", pod);
    meta.copy("pod_", &pod["status"], &[("ip", "/podIP"), ("host_ip", "/hostIP"), ("phase", "/phase")]);
    meta.copy("pod_", pod, &[("node_name", "/spec/nodeName"), ("uid", "/metadata/uid")]);
    let ready = items(&pod["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
    meta.set(
        "pod_ready",
        ready.map_or("unknown".to_owned(), |ready| scalar_string(&ready["status"]).to_lowercase()),
    );
    if let Some(owner) = items(&pod["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)
    {
        meta.copy("pod_controller_", owner, &[("kind", "/kind"), ("name", "/name")]);
    }
}

/// Returns a copy of `meta` for each port of each container, with the port's labels and number. A container
/// without ports gets an empty number.
fn ports_of(meta: &MetaLabels, pod: &Value) -> Vec<(MetaLabels, String)> {
    let mut all = Vec::new();
    for (list, states) in [("containers", "containerStatuses"), ("initContainers", "initContainerStatuses")] {
        for container in items(&pod["spec"][list]) {
            let ports = items(&container["ports"]);
            for port in ports.clone().chain((ports.len() == 0).then_some(&Value::Null)) {
                let mut meta = meta.clone();
                meta.set("pod_container_init", list != "containers");
                meta.copy("pod_container_", container, &[("name", "/name"), ("image", "/image")]);
                let state = items(&pod["status"][states]).find(|state| state["name"] == container["name"]);
                meta.copy("pod_container_", state.unwrap_or_default(), &[("id", "/containerID")]);
                meta.copy("pod_container_port_", port, &[PORT[0], PORT[1], ("number", "/containerPort")]);
                all.push((meta, scalar_string(&port["containerPort"])));
            }
        }
    }
    all
}

fn pod(mut meta: MetaLabels, pod: &Value, objects: &Objects) -> Vec<Labels> {
    let Some(ip) = pod["status"]["podIP"].as_str() else { return Vec::new() };
    add_pod_labels(&mut meta, pod);
    add_node_labels(&mut meta, &pod["spec"]["nodeName"], objects);
    ports_of(&meta, pod).into_iter().map(|(meta, port)| meta.into_target(ip, &port)).collect()
}

fn add_service_labels(meta: &mut MetaLabels, service: &Value) {
    add_object_labels(meta, "service", service);
    let pointers = [
        ("type", "/type"),
        ("cluster_ip", "/clusterIP"),
        ("external_name", "/externalName"),
        ("loadbalancer_ip", "/loadBalancerIP"),
    ];
    meta.copy("service_", &service["spec"], &pointers);
}

fn service(mut meta: MetaLabels, service: &Value) -> Vec<Labels> {
    add_service_labels(&mut meta, service);
    let [name, namespace] = ["name", "namespace"].map(|key| scalar_string(&service["metadata"][key]));
    let each = items(&service["spec"]["ports"]).map(|port| {
        let mut meta = meta.clone();
        meta.copy("service_port_", port, &[PORT[0], PORT[1], ("number", "/port")]);
        meta.into_target(&format!("{name}.{namespace}.svc"), &scalar_string(&port["port"]))
    });
    each.collect()
}

/// One port of one address behind a service.
struct Backend<'a> {
    meta: MetaLabels,
    endpoint: &'a Value,
    ip: &'a Value,
    port: &'a Value,
}

/// Builds the targets of the backends with their pods' labels, plus a target for each pod port that the
/// service does not list.
fn with_pods(shared: &MetaLabels, backends: Vec<Backend<'_>>, objects: &Objects) -> Vec<Labels> {
    let (mut targets, mut unlisted) = (Vec::new(), BTreeMap::new());
    for Backend { mut meta, endpoint, ip, port } in backends {
        let (owner, port) = (&endpoint["targetRef"], scalar_string(&port["port"]));
        add_node_labels(
            &mut meta,
            if owner["kind"] == "Node" { &owner["name"] } else { &endpoint["nodeName"] },
            objects,
        );
        if let Some(pod) =
            objects.get(Role::Pod, &owner["namespace"], &owner["name"]).filter(|_| owner["kind"] == "Pod")
        {
            let mut of_pod = shared.clone();
            add_pod_labels(&mut of_pod, &pod);
            let ports = ports_of(&of_pod, &pod);
            meta.labels.extend(
                ports
                    .iter()
                    .find(|(_, number)| *number == port)
                    .map_or(of_pod.labels, |(found, _)| found.labels.clone()),
            );
            unlisted
                .entry(scalar_string(&pod["status"]["podIP"]))
                .or_insert(ports)
                .retain(|(_, number)| !number.is_empty() && *number != port);
        }
        targets.push(meta.into_target(&scalar_string(ip), &port));
    }
    for (ip, ports) in unlisted.into_iter().filter(|(ip, _)| !ip.is_empty()) {
        targets.extend(ports.into_iter().map(|(meta, port)| meta.into_target(&ip, &port)));
    }
    targets
}

fn endpoints(mut shared: MetaLabels, object: &Value, objects: &Objects) -> Vec<Labels> {
    let (metadata, mut backends) = (&object["metadata"], Vec::new());
    add_object_labels(&mut shared, "endpoints", object);
    objects
        .get(Role::Service, &metadata["namespace"], &metadata["name"])
        .inspect(|service| add_service_labels(&mut shared, service));
    for (subset, port) in
        items(&object["subsets"]).flat_map(|subset| items(&subset["ports"]).map(move |port| (subset, port)))
    {
        for list in ["addresses", "notReadyAddresses"] {
            for endpoint in items(&subset[list]) {
                let mut meta = shared.clone();
                meta.set("endpoint_ready", list == "addresses");
                meta.copy("endpoint_port_", port, &PORT);
                meta.copy(
                    "endpoint_",
                    endpoint,
                    &[TARGET_REF[0], TARGET_REF[1], ("node_name", "/nodeName"), ("hostname", "/hostname")],
                );
                backends.push(Backend { meta, endpoint, ip: &endpoint["ip"], port });
            }
        }
    }
    with_pods(&shared, backends, objects)
}

fn endpoint_slice(mut shared: MetaLabels, slice: &Value, objects: &Objects) -> Vec<Labels> {
    let (metadata, mut backends) = (&slice["metadata"], Vec::new());
    add_object_labels(&mut shared, "endpointslice", slice);
    shared.copy("endpointslice_", slice, &[("address_type", "/addressType")]);
    let service =
        objects.get(Role::Service, &metadata["namespace"], &metadata["labels"]["kubernetes.io/service-name"]);
    service.inspect(|service| add_service_labels(&mut shared, service));
    for endpoint in items(&slice["endpoints"]) {
        for port in items(&slice["ports"]) {
            let mut meta = shared.clone();
            meta.copy("endpointslice_port_", port, &PORT);
            meta.copy("endpointslice_port", port, &[("", "/port"), ("_app_protocol", "/appProtocol")]);
            meta.copy("endpointslice_", endpoint, &TARGET_REF);
            meta.copy(
                "endpointslice_endpoint_",
                endpoint,
                &[("node_name", "/nodeName"), ("hostname", "/hostname"), ("zone", "/zone")],
            );
            meta.copy_all("endpointslice_endpoint_conditions_", &endpoint["conditions"]);
            backends.extend(items(&endpoint["addresses"]).map(|ip| Backend {
                meta: meta.clone(),
                endpoint,
                ip,
                port,
            }));
        }
    }
    with_pods(&shared, backends, objects)
}

fn ingress(mut meta: MetaLabels, ingress: &Value) -> Vec<Labels> {
    let (spec, mut targets) = (&ingress["spec"], Vec::new());
    add_object_labels(&mut meta, "ingress", ingress);
    meta.copy("ingress_", spec, &[("class_name", "/ingressClassName")]);
    for rule in items(&spec["rules"]) {
        let (host, paths) = (scalar_string(&rule["host"]), items(&rule["http"]["paths"]));
        let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
        let has_tls = items(&spec["tls"])
            .flat_map(|tls| items(&tls["hosts"]))
            .any(|name| *name == host || *name == wildcard);
        meta.set("ingress_host", &host);
        meta.set("ingress_scheme", if has_tls { "https" } else { "http" });
        for path in paths.clone().chain((paths.len() == 0).then_some(&Value::Null)) {
            meta.set("ingress_path", path["path"].as_str().unwrap_or("/"));
            targets.push(meta.clone().into_target(&host, ""));
        }
    }
    targets
}
