//! Builds the targets of each Kubernetes role, with the same labels as Prometheus. A field of a pod or node is
//! available here only if `objects.rs` keeps it.

use std::collections::BTreeMap;

use saturn_model::Labels;
use serde_json::Value;

use super::objects::Related;
use crate::client::scalar_string;
use crate::config::discovery::{AttachMetadata, KubernetesSdConfig, Role};
use crate::sources::discovery::{MetaLabels, entries, items};

/// Node address types, in order of preference.
const ADDRESS_TYPES: [&str; 6] =
    ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];
const PORT: [(&str, &str); 2] = [("name", "/name"), ("protocol", "/protocol")];
const TARGET_REF: [(&str, &str); 2] =
    [("address_target_kind", "/targetRef/kind"), ("address_target_name", "/targetRef/name")];

/// The few labels by which jobs usually select, and which all targets of an object share: its namespace, name,
/// labels and annotations. For endpoints, they are those of the Service.
pub(crate) struct Candidate {
    kind: &'static str,
    meta: MetaLabels,
}

impl Candidate {
    pub(super) fn new(role: Role, object: &Value, objects: &Related<'_>) -> Self {
        let kind = match role {
            Role::Node => "node",
            Role::Pod => "pod",
            Role::Ingress => "ingress",
            _ => "service",
        };

        let mut meta = MetaLabels::new("kubernetes");
        meta.set("namespace", scalar_string(&object["metadata"]["namespace"]));
        if !matches!(role, Role::Endpoints | Role::EndpointSlice) {
            add_object_labels(&mut meta, kind, object);
        } else if let Some(service) = service_of(role, object, objects) {
            add_object_labels(&mut meta, kind, &service);
        }
        Self { kind, meta }
    }

    /// The value of a label in all targets, which is empty if they lack it. `None` if only the complete targets
    /// can tell.
    pub(crate) fn get(&self, label: &str) -> Option<&str> {
        let name = label.strip_prefix("__meta_kubernetes_")?;
        let field = name.strip_prefix(self.kind).unwrap_or_default();
        let is_known = name == "namespace"
            || field == "_name"
            || field.starts_with("_label")
            || field.starts_with("_annotation");
        is_known.then(|| self.meta.labels.get(label).map_or("", |value| &value[..]))
    }
}

/// The targets of one object of the role's kind.
pub(super) fn targets(settings: &KubernetesSdConfig, object: &Value, objects: &Related<'_>) -> Vec<Labels> {
    let namespace = &object["metadata"]["namespace"];
    let mut meta = MetaLabels::new("kubernetes");
    meta.set("namespace", scalar_string(namespace));
    if let Some(namespace) = objects.get(Role::Namespace, &Value::Null, namespace) {
        add_object_labels(&mut meta, "namespace", &namespace);
    }

    let attach = &settings.attach_metadata;
    match settings.role {
        Role::Node => node(meta, object).into_iter().collect(),
        Role::Pod => pod(meta, object, objects, attach),
        Role::Service => service(meta, object),
        Role::Endpoints => endpoints(meta, object, objects, attach),
        Role::EndpointSlice => endpoint_slice(meta, object, objects, settings),
        Role::Ingress => ingress(meta, object),
        Role::Namespace | Role::ReplicaSet | Role::Job => Vec::new(),
    }
}

/// The Service of an Endpoints or EndpointSlice object.
fn service_of(role: Role, object: &Value, objects: &Related<'_>) -> Option<Value> {
    let metadata = &object["metadata"];
    let name = match role {
        Role::EndpointSlice => &metadata["labels"]["kubernetes.io/service-name"],
        _ => &metadata["name"],
    };
    objects.get(Role::Service, &metadata["namespace"], name)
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

fn add_node_labels(meta: &mut MetaLabels, name: &Value, objects: &Related<'_>) {
    objects.get(Role::Node, &Value::Null, name).inspect(|node| add_object_labels(meta, "node", node));
}

fn node(mut meta: MetaLabels, node: &Value) -> Option<Labels> {
    add_object_labels(&mut meta, "node", node);
    meta.copy("node_", node, &[("provider_id", "/spec/providerID")]);
    for condition in items(&node["status"]["conditions"]) {
        let [kind, status] = ["type", "status"].map(|key| scalar_string(&condition[key]).to_lowercase());
        meta.set(&format!("node_condition_{kind}"), status);
    }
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

fn controller_of(object: &Value) -> Option<&Value> {
    items(&object["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)
}

fn add_pod_labels(meta: &mut MetaLabels, pod: &Value, objects: &Related<'_>, attach: &AttachMetadata) {
    add_object_labels(meta, "pod", pod);
    meta.copy("pod_", &pod["status"], &[("ip", "/podIP"), ("host_ip", "/hostIP"), ("phase", "/phase")]);
    meta.copy("pod_", pod, &[("node_name", "/spec/nodeName"), ("uid", "/metadata/uid")]);
    let ready = items(&pod["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
    meta.set(
        "pod_ready",
        ready.map_or("unknown".to_owned(), |ready| scalar_string(&ready["status"]).to_lowercase()),
    );
    let Some(owner) = controller_of(pod) else { return };
    meta.copy("pod_controller_", owner, &[("kind", "/kind"), ("name", "/name")]);
    let (role, expected_kind, prefix) = match owner["kind"].as_str() {
        Some("ReplicaSet") => (Role::ReplicaSet, "Deployment", "pod_deployment_"),
        Some("Job") => (Role::Job, "CronJob", "pod_cronjob_"),
        _ => return,
    };
    if role == Role::Job && attach.job {
        meta.copy("pod_job_", owner, &[("name", "/name")]);
    }
    let controller = objects.get(role, &pod["metadata"]["namespace"], &owner["name"]).unwrap_or_default();
    if let Some(owner) = controller_of(&controller).filter(|owner| owner["kind"] == expected_kind) {
        meta.copy(prefix, owner, &[("name", "/name")]);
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

fn pod(mut meta: MetaLabels, pod: &Value, objects: &Related<'_>, attach: &AttachMetadata) -> Vec<Labels> {
    let Some(ip) = pod["status"]["podIP"].as_str() else { return Vec::new() };
    if attach.node {
        // A selector for nodes also excludes the pods on other nodes.
        let Some(node) = objects.get(Role::Node, &Value::Null, &pod["spec"]["nodeName"]) else {
            return Vec::new();
        };
        add_object_labels(&mut meta, "node", &node);
    }
    add_pod_labels(&mut meta, pod, objects, attach);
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
    let ingresses = items(&service["status"]["loadBalancer"]["ingress"]);
    let ips: Vec<_> =
        ingresses.filter_map(|ingress| ingress["ip"].as_str()).filter(|ip| !ip.is_empty()).collect();
    if !ips.is_empty() {
        meta.set("service_loadbalancer_ip", ips.join(","));
    }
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
fn with_pods(
    shared: &MetaLabels,
    backends: Vec<Backend<'_>>,
    objects: &Related<'_>,
    attach: &AttachMetadata,
) -> Vec<Labels> {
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
            add_pod_labels(&mut of_pod, &pod, objects, attach);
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

fn endpoints(
    mut shared: MetaLabels,
    object: &Value,
    objects: &Related<'_>,
    attach: &AttachMetadata,
) -> Vec<Labels> {
    let mut backends = Vec::new();
    add_object_labels(&mut shared, "endpoints", object);
    if let Some(service) = service_of(Role::Endpoints, object, objects) {
        add_service_labels(&mut shared, &service);
    }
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
    with_pods(&shared, backends, objects, attach)
}

fn endpoint_slice(
    mut shared: MetaLabels,
    slice: &Value,
    objects: &Related<'_>,
    settings: &KubernetesSdConfig,
) -> Vec<Labels> {
    let mut backends = Vec::new();
    add_object_labels(&mut shared, "endpointslice", slice);
    shared.copy("endpointslice_", slice, &[("address_type", "/addressType")]);
    if let Some(service) = &service_of(Role::EndpointSlice, slice, objects) {
        // A dual-stack service has a slice for each address family, which would scrape each pod twice.
        let families = items(&service["spec"]["ipFamilies"]).as_slice();
        if families.len() > 1 && families[0] != slice["addressType"] {
            return Vec::new();
        }
        add_service_labels(&mut shared, service);
    }
    for endpoint in items(&slice["endpoints"]) {
        // With `publishNotReadyAddresses`, a terminating pod stays ready, and stays in the Endpoints object.
        let conditions = &endpoint["conditions"];
        if settings.omits_terminating && conditions["terminating"] == true && conditions["ready"] != true {
            continue;
        }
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
            for (name, value) in entries(&endpoint["deprecatedTopology"]) {
                meta.set(&format!("endpointslice_endpoint_topology_{name}"), scalar_string(value));
                meta.set(&format!("endpointslice_endpoint_topology_present_{name}"), true);
            }
            backends.extend(items(&endpoint["addresses"]).map(|ip| Backend {
                meta: meta.clone(),
                endpoint,
                ip,
                port,
            }));
        }
    }
    with_pods(&shared, backends, objects, &settings.attach_metadata)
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::objects::Objects;
    use super::*;

    /// The values of one meta label in all targets. Also checks that each candidate agrees with its targets.
    fn values(settings: &str, objects: &Objects, name: &str) -> Vec<String> {
        let settings: KubernetesSdConfig = saturn_formats::yaml::from_str(settings).expect("valid");
        let name = format!("__meta_kubernetes_{name}");
        let related = Related::new(objects);

        let mut values = Vec::new();
        for object in objects.keys(settings.role).filter_map(|key| objects.get(key)) {
            let candidate = Candidate::new(settings.role, &object, &related);
            for target in targets(&settings, &object, &related) {
                for (label, value) in target.iter() {
                    assert_eq!(candidate.get(label).unwrap_or(value), value, "{label}");
                }
                values.push(target.get(&name).unwrap_or("-").to_owned());
            }
        }
        values
    }

    fn owned(name: &str, kind: &str, owner: &str) -> Value {
        let owners =
            json!([{"kind": "Other", "name": "x"}, {"kind": kind, "name": owner, "controller": true}]);
        json!({
            "metadata": {"name": name, "namespace": "n", "ownerReferences": owners},
            "spec": {"containers": [{}], "nodeName": format!("node-{name}")},
            "status": {"podIP": "10.0.0.1"},
        })
    }

    #[test]
    fn pods_get_their_deployment_job_and_cron_job() {
        let mut objects = Objects::default();
        objects.insert(Role::Pod, owned("a", "ReplicaSet", "web-1"));
        objects.insert(Role::Pod, owned("b", "Job", "backup-1"));
        objects.insert(Role::Pod, owned("c", "ReplicaSet", "canary-1"));
        objects.insert(Role::ReplicaSet, owned("web-1", "Deployment", "web"));
        objects.insert(Role::ReplicaSet, owned("canary-1", "Rollout", "canary"));
        objects.insert(Role::Job, owned("backup-1", "CronJob", "backup"));
        objects.insert(Role::Node, json!({"metadata": {"name": "node-b"}}));
        let all = "{role: pod, attach_metadata: {deployment: true, job: true, cronjob: true}}";
        assert_eq!(values(all, &objects, "pod_deployment_name"), ["web", "-", "-"]);
        assert_eq!(values(all, &objects, "pod_job_name"), ["-", "backup-1", "-"]);
        assert_eq!(values(all, &objects, "pod_cronjob_name"), ["-", "backup", "-"]);
        assert_eq!(values("role: pod", &objects, "pod_job_name"), ["-"; 3]);
        assert_eq!(values("{role: pod, attach_metadata: {node: true}}", &objects, "node_name"), ["node-b"]);
    }

    #[test]
    fn conditions_topology_and_load_balancers_are_labels() {
        let mut objects = Objects::default();
        let status = json!({"addresses": [{"type": "Hostname", "address": "a"}], "conditions": [{"type": "DiskPressure", "status": "False"}]});
        objects.insert(Role::Node, json!({"status": status}));
        assert_eq!(values("role: node", &objects, "node_condition_diskpressure"), ["false"]);

        let status = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"hostname": "a"}, {"ip": "192.0.2.2"}]}});
        let spec = json!({"ports": [{"port": 1}], "ipFamilies": ["IPv6", "IPv4"]});
        objects.insert(Role::Service, json!({"metadata": {"name": "s"}, "spec": spec, "status": status}));
        assert_eq!(values("role: service", &objects, "service_loadbalancer_ip"), ["192.0.2.1,192.0.2.2"]);

        for family in ["IPv4", "IPv6"] {
            objects.insert(
                Role::EndpointSlice,
                json!({
                    "metadata": {"name": family, "labels": {"kubernetes.io/service-name": "s"}},
                    "addressType": family,
                    "ports": [{"port": 1}],
                    "endpoints": [{"addresses": ["a"], "deprecatedTopology": {"a/b": family}}],
                }),
            );
        }
        assert_eq!(values("role: endpointslice", &objects, "endpointslice_endpoint_topology_a_b"), ["IPv6"]);
        assert_eq!(
            values("role: endpointslice", &objects, "endpointslice_endpoint_topology_present_a_b"),
            ["true"]
        );
    }
}
