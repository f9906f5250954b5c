//! Kubernetes service discovery: lists and watches the objects that a role needs. `roles.rs` converts them to
//! targets, and `kubeconfig.rs` reads `kubeconfig_file`.

mod kubeconfig;
mod roles;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::try_join_all;
use serde_json::Value;
use tokio::sync::Notify;

use super::{Sink, WATCH_PAUSE, WATCH_TIMEOUT, WatchEvents};
use crate::client::{self, HttpClient, scalar_string};
use crate::config::discovery::{KubernetesSdConfig, Role};
use crate::config::http::{HttpConfig, TlsConfig};
use crate::config::units::HttpUrl;
use kubeconfig::Connection;

pub(crate) const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A cache of objects by kind, namespace and name. They are stored as JSON strings, which take far less
/// memory than parsed values.
#[derive(Default)]
struct Objects(BTreeMap<(Role, String, String), Box<str>>);

impl Objects {
    fn key(kind: Role, object: &Value) -> (Role, String, String) {
        (kind, scalar_string(&object["metadata"]["namespace"]), scalar_string(&object["metadata"]["name"]))
    }

    fn insert(&mut self, kind: Role, mut object: Value) {
        object.pointer_mut("/metadata/managedFields").map(Value::take);
        if matches!(kind, Role::ReplicaSet | Role::Job) {
            // Only their owners are needed, and a cluster has many of them.
            for pointer in ["/spec", "/status", "/metadata/labels", "/metadata/annotations"] {
                object.pointer_mut(pointer).map(Value::take);
            }
        }
        self.0.insert(Self::key(kind, &object), object.to_string().into());
    }

    fn get(&self, kind: Role, namespace: &Value, name: &Value) -> Option<Value> {
        serde_json::from_str(self.0.get(&(kind, scalar_string(namespace), scalar_string(name)))?).ok()
    }

    fn all(&self, kind: Role) -> impl Iterator<Item = Value> {
        self.0
            .iter()
            .filter(move |(key, _)| key.0 == kind)
            .filter_map(|(_, text)| serde_json::from_str(text).ok())
    }
}

/// The objects of one kind in one namespace, or in all namespaces if `namespace` is empty.
struct ResourceScope {
    kind: Role,
    namespace: String,
    address: HttpUrl,
    /// Whether the objects are those of one node, and therefore few.
    is_of_node: bool,
}

fn resource_scopes(settings: &KubernetesSdConfig, server: &HttpUrl) -> anyhow::Result<Vec<ResourceScope>> {
    let mut kinds = std::collections::BTreeSet::from([settings.role]);
    if matches!(settings.role, Role::Endpoints | Role::EndpointSlice) {
        kinds.extend([Role::Service, Role::Pod]);
    }
    if kinds.contains(&Role::Pod) {
        kinds.extend(settings.attach_metadata.deployment.then_some(Role::ReplicaSet));
        kinds.extend(settings.attach_metadata.cronjob.then_some(Role::Job));
    }
    kinds.extend(settings.attach_metadata.node.then_some(Role::Node));
    kinds.extend(settings.attach_metadata.namespace.then_some(Role::Namespace));
    let mut namespaces = settings.namespaces.names.clone();
    if settings.namespaces.own_namespace {
        namespaces.push(client::read_secret(format!("{SERVICE_ACCOUNT_DIR}/namespace"))?);
    }
    let mut all = Vec::new();
    for kind in kinds {
        let (group, plural, node_field) = match kind {
            Role::Node => ("/api/v1", "nodes", Some("metadata.name")),
            Role::Pod => ("/api/v1", "pods", Some("spec.nodeName")),
            Role::Namespace => ("/api/v1", "namespaces", None),
            Role::Service => ("/api/v1", "services", None),
            Role::Endpoints => ("/api/v1", "endpoints", None),
            Role::EndpointSlice => ("/apis/discovery.k8s.io/v1", "endpointslices", None),
            Role::Ingress => ("/apis/networking.k8s.io/v1", "ingresses", None),
            Role::ReplicaSet => ("/apis/apps/v1", "replicasets", None),
            Role::Job => ("/apis/batch/v1", "jobs", None),
        };
        let selectors = || settings.selectors.iter().filter(|selector| selector.role == kind);
        let own_node = node_field.zip(settings.own_node()).map(|(field, node)| format!("{field}={node}"));
        let is_of_node = own_node.is_some();
        let fields = selectors()
            .filter_map(|selector| selector.field.clone())
            .chain(own_node)
            .collect::<Vec<_>>()
            .join(",");
        let labels = selectors().filter_map(|selector| selector.label.clone()).collect::<Vec<_>>().join(",");
        let is_cluster_wide = namespaces.is_empty() || matches!(kind, Role::Node | Role::Namespace);
        for namespace in if is_cluster_wide { vec![String::new()] } else { namespaces.clone() } {
            let path = if is_cluster_wide {
                format!("{group}/{plural}")
            } else {
                format!("{group}/namespaces/{namespace}/{plural}")
            };
            all.push(ResourceScope {
                kind,
                namespace,
                is_of_node,
                address: server
                    .join_path(&path)
                    .with_query(&[("fieldSelector", &fields), ("labelSelector", &labels)]),
            });
        }
    }
    Ok(all)
}

async fn connect(settings: &KubernetesSdConfig) -> anyhow::Result<Connection> {
    if let Some(path) = &settings.kubeconfig_file {
        let connection = kubeconfig::load(path, !settings.is_remote).await;
        return connection.with_context(|| format!("kubeconfig_file {}", path.display()));
    } else if let Some(server) = &settings.api_server {
        return Ok(Connection { http: settings.http.clone(), server: server.clone(), renew_after: None });
    }
    let [host, port] = ["HOST", "PORT"].map(|part| std::env::var(format!("KUBERNETES_SERVICE_{part}")).ok());
    let (host, port) = host
        .zip(port)
        .context("not running in Kubernetes: set api_server or kubeconfig_file in kubernetes_sd_configs")?;
    let tls_config =
        TlsConfig { ca_file: Some(format!("{SERVICE_ACCOUNT_DIR}/ca.crt").into()), ..TlsConfig::default() };
    let http = HttpConfig {
        bearer_token_file: Some(format!("{SERVICE_ACCOUNT_DIR}/token").into()),
        tls_config,
        ..HttpConfig::default()
    };
    let server = format!("https://{}", super::host_and_port(&host, &port)).try_into()?;
    Ok(Connection { http, server, renew_after: None })
}

/// Returns a client for the API server of these settings, and the server's address.
pub(crate) async fn api_client(settings: &KubernetesSdConfig) -> anyhow::Result<(HttpClient, HttpUrl)> {
    let Connection { http, server, .. } = connect(settings).await?;
    Ok((HttpClient::new(&http), server))
}

struct Informer {
    client: HttpClient,
    objects: RefCell<Objects>,
    changed: Notify,
}

impl Informer {
    /// Lists the objects of a scope into the cache, and returns the resource version.
    async fn list(
        &self,
        ResourceScope { kind, namespace, address, is_of_node }: &ResourceScope,
    ) -> anyhow::Result<String> {
        let (mut listed, mut next) = (Objects::default(), String::new());
        loop {
            // The API server's cache serves selectors cheaply, but cannot paginate a long list.
            let version = if next.is_empty() && *is_of_node { "0" } else { "" };
            let request = self
                .client
                .get(&address.clone().with_query(&[
                    ("limit", "100"),
                    ("continue", &next),
                    ("resourceVersion", version),
                ]))
                .await?;
            let response = client::send(request.timeout(Duration::from_mins(1)))
                .await
                .with_context(|| address.to_string())?;
            let mut list: Value = client::json(response).await?;
            list.get_mut("items")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
                .for_each(|item| listed.insert(*kind, item.take()));
            next = scalar_string(&list["metadata"]["continue"]);
            if next.is_empty() {
                let objects = &mut self.objects.borrow_mut().0;
                objects.retain(|key, _| key.0 != *kind || !namespace.is_empty() && key.1 != *namespace);
                objects.append(&mut listed.0);
                self.changed.notify_one();
                return Ok(scalar_string(&list["metadata"]["resourceVersion"]));
            }
        }
    }

    /// Watches a scope. Returns only on an error.
    async fn watch(&self, scope: &ResourceScope, mut version: String) -> anyhow::Result<()> {
        loop {
            let address = scope.address.clone().with_query(&[
                ("watch", "true"),
                ("allowWatchBookmarks", "true"),
                ("resourceVersion", &version),
            ]);
            let request = self.client.get(&address).await?.timeout(WATCH_TIMEOUT);
            let mut events =
                WatchEvents(client::send(request).await.with_context(|| address.to_string())?, Vec::new());
            while let Ok(Some(event)) = events.next().await {
                let object = &event["object"];
                match event["type"].as_str() {
                    Some("ADDED" | "MODIFIED") => {
                        self.objects.borrow_mut().insert(scope.kind, object.clone())
                    }
                    Some("DELETED") => {
                        _ = self.objects.borrow_mut().0.remove(&Objects::key(scope.kind, object))
                    }
                    Some("BOOKMARK") => {}
                    _ if object["code"] == 410 => {
                        version = self.list(scope).await?;
                        break;
                    }
                    _ => bail!("watch of {address} failed: {}", object["message"]),
                }
                version = scalar_string(&object["metadata"]["resourceVersion"]);
                self.changed.notify_one();
            }
            tokio::time::sleep(WATCH_PAUSE).await;
        }
    }
}

pub(super) async fn run(settings: &KubernetesSdConfig, sink: Sink<'_>) {
    let attempt = async || {
        let Connection { http, server, renew_after } = connect(settings).await?;
        let (informer, scopes) = (
            Informer { client: HttpClient::new(&http), objects: RefCell::default(), changed: Notify::new() },
            resource_scopes(settings, &server)?,
        );
        let versions = try_join_all(scopes.iter().map(|scope| informer.list(scope))).await?;
        let publishing = async {
            loop {
                informer.changed.notified().await;
                sink.set(roles::targets(settings, &informer.objects.borrow()));
                tokio::time::sleep(WATCH_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            never = publishing => never,
            () = tokio::time::sleep(renew_after.unwrap_or_default()), if renew_after.is_some() => Ok(()),
            ended = try_join_all(scopes.iter().zip(versions).map(|(scope, version)| informer.watch(scope, version))) => ended.map(drop),
        }
    };
    sink.repeat(WATCH_PAUSE, attempt).await;
}
