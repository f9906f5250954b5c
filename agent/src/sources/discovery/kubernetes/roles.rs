//! Builds the targets of each Kubernetes role, with the same labels as Prometheus.

use std::collections::BTreeMap;

use saturn_model::Labels;
use serde_json::Value;

use super::Objects;
use crate::client::text_of;
use crate::config::discovery::Role;
use crate::sources::discovery::{Meta, entries, items};

/// Node address types, in order of preference.
const ADDRESS_TYPES: [&str; 6] =
    ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];
const PORT: [(&str, &str); 2] = [("name", "/name"), ("protocol", "/protocol")];
const TARGET_REF: [(&str, &str); 2] =
    [("address_target_kind", "/targetRef/kind"), ("address_target_name", "/targetRef/name")];

pub(super) fn targets(role: Role, objects: &Objects) -> Vec<Labels> {
    let each = objects.all(role).flat_map(|object| {
        let (mut meta, namespace) = (Meta::new("kubernetes"), &object["metadata"]["namespace"]);
        meta.set("namespace", text_of(namespace));
        objects
            .get(Role::Namespace, &Value::Null, namespace)
            .inspect(|namespace| describe(&mut meta, "namespace", namespace));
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
fn describe(meta: &mut Meta, kind: &str, object: &Value) {
    meta.copy(kind, object, &[("_name", "/metadata/name")]);
    for (word, key) in [("label", "labels"), ("annotation", "annotations")] {
        meta.copy_all(&format!("{kind}_{word}_"), &object["metadata"][key]);
        entries(&object["metadata"][key])
            .for_each(|(name, _)| meta.set(&format!("{kind}_{word}present_{name}"), true));
    }
}

fn describe_node(meta: &mut Meta, name: &Value, objects: &Objects) {
    objects.get(Role::Node, &Value::Null, name).inspect(|node| describe(meta, "node", node));
}

fn node(mut meta: Meta, node: &Value) -> Option<Labels> {
    describe(&mut meta, "node", node);
    meta.copy("node_", node, &[("provider_id", "/spec/providerID")]);
    meta.labels.insert("instance".into(), text_of(&node["metadata"]["name"]).into());
    let addresses = items(&node["status"]["addresses"]);
    addresses.clone().rev().for_each(|one| {
        meta.set(&format!("node_address_{}", text_of(&one["type"])), text_of(&one["address"]))
    });
    let best = ADDRESS_TYPES.iter().find_map(|kind| addresses.clone().find(|one| one["type"] == *kind))?;
    Some(meta.at(
        best["address"].as_str()?,
        &text_of(&node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]),
    ))
}

fn describe_pod(meta: &mut Meta, pod: &Value) {
    describe(meta, "pod", pod);
    meta.copy("pod_", &pod["status"], &[("ip", "/podIP"), ("host_ip", "/hostIP"), ("phase", "/phase")]);
    meta.copy("pod_", pod, &[("node_name", "/spec/nodeName"), ("uid", "/metadata/uid")]);
    let ready = items(&pod["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
    meta.set(
        "pod_ready",
        ready.map_or("unknown".to_owned(), |ready| text_of(&ready["status"]).to_lowercase()),
    );
    if let Some(owner) = items(&pod["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)
    {
        meta.copy("pod_controller_", owner, &[("kind", "/kind"), ("name", "/name")]);
    }
}

/// Returns a copy of `meta` for each port of each container, with the port's labels and number. A container
/// without ports gets an empty number.
fn ports_of(meta: &Meta, pod: &Value) -> Vec<(Meta, String)> {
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
                all.push((meta, text_of(&port["containerPort"])));
            }
        }
    }
    all
}

fn pod(mut meta: Meta, pod: &Value, objects: &Objects) -> Vec<Labels> {
    let Some(ip) = pod["status"]["podIP"].as_str() else { return Vec::new() };
    describe_pod(&mut meta, pod);
    describe_node(&mut meta, &pod["spec"]["nodeName"], objects);
    ports_of(&meta, pod).into_iter().map(|(meta, port)| meta.at(ip, &port)).collect()
}

fn describe_service(meta: &mut Meta, service: &Value) {
    describe(meta, "service", service);
    let places = [
        ("type", "/type"),
        ("cluster_ip", "/clusterIP"),
        ("external_name", "/externalName"),
        ("loadbalancer_ip", "/loadBalancerIP"),
    ];
    meta.copy("service_", &service["spec"], &places);
}

fn service(mut meta: Meta, service: &Value) -> Vec<Labels> {
    describe_service(&mut meta, service);
    let [name, namespace] = ["name", "namespace"].map(|key| text_of(&service["metadata"][key]));
    let each = items(&service["spec"]["ports"]).map(|port| {
        let mut meta = meta.clone();
        meta.copy("service_port_", port, &[PORT[0], PORT[1], ("number", "/port")]);
        meta.at(&format!("{name}.{namespace}.svc"), &text_of(&port["port"]))
    });
    each.collect()
}

/// One port of one address behind a service.
struct Backend<'a> {
    meta: Meta,
    endpoint: &'a Value,
    ip: &'a Value,
    port: &'a Value,
}

/// Builds the targets of the backends with their pods' labels, plus a target for each pod port that the
/// service does not list.
fn with_pods(shared: &Meta, backends: Vec<Backend<'_>>, objects: &Objects) -> Vec<Labels> {
    let (mut targets, mut unnamed) = (Vec::new(), BTreeMap::new());
    for Backend { mut meta, endpoint, ip, port } in backends {
        let (owner, port) = (&endpoint["targetRef"], text_of(&port["port"]));
        describe_node(
            &mut meta,
            if owner["kind"] == "Node" { &owner["name"] } else { &endpoint["nodeName"] },
            objects,
        );
        if let Some(pod) =
            objects.get(Role::Pod, &owner["namespace"], &owner["name"]).filter(|_| owner["kind"] == "Pod")
        {
            let mut of_pod = shared.clone();
            describe_pod(&mut of_pod, &pod);
            let ports = ports_of(&of_pod, &pod);
            meta.labels.extend(
                ports
                    .iter()
                    .find(|(_, number)| *number == port)
                    .map_or(of_pod.labels, |(found, _)| found.labels.clone()),
            );
            unnamed
                .entry(text_of(&pod["status"]["podIP"]))
                .or_insert(ports)
                .retain(|(_, number)| !number.is_empty() && *number != port);
        }
        targets.push(meta.at(&text_of(ip), &port));
    }
    for (ip, ports) in unnamed.into_iter().filter(|(ip, _)| !ip.is_empty()) {
        targets.extend(ports.into_iter().map(|(meta, port)| meta.at(&ip, &port)));
    }
    targets
}

fn endpoints(mut shared: Meta, object: &Value, objects: &Objects) -> Vec<Labels> {
    let (about, mut backends) = (&object["metadata"], Vec::new());
    describe(&mut shared, "endpoints", object);
    objects
        .get(Role::Service, &about["namespace"], &about["name"])
        .inspect(|service| describe_service(&mut shared, service));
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

fn endpoint_slice(mut shared: Meta, slice: &Value, objects: &Objects) -> Vec<Labels> {
    let (about, mut backends) = (&slice["metadata"], Vec::new());
    describe(&mut shared, "endpointslice", slice);
    shared.copy("endpointslice_", slice, &[("address_type", "/addressType")]);
    let service =
        objects.get(Role::Service, &about["namespace"], &about["labels"]["kubernetes.io/service-name"]);
    service.inspect(|service| describe_service(&mut shared, service));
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

fn ingress(mut meta: Meta, ingress: &Value) -> Vec<Labels> {
    let (spec, mut targets) = (&ingress["spec"], Vec::new());
    describe(&mut meta, "ingress", ingress);
    meta.copy("ingress_", spec, &[("class_name", "/ingressClassName")]);
    for rule in items(&spec["rules"]) {
        let (host, paths) = (text_of(&rule["host"]), items(&rule["http"]["paths"]));
        let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
        let has_tls = items(&spec["tls"])
            .flat_map(|tls| items(&tls["hosts"]))
            .any(|name| *name == host || *name == wildcard);
        meta.set("ingress_host", &host);
        meta.set("ingress_scheme", if has_tls { "https" } else { "http" });
        for path in paths.clone().chain((paths.len() == 0).then_some(&Value::Null)) {
            meta.set("ingress_path", path["path"].as_str().unwrap_or("/"));
            targets.push(meta.clone().at(&host, ""));
        }
    }
    targets
}
