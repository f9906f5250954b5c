//! Kubernetes service discovery: lists and watches the objects that a role needs, and rebuilds the targets that
//! a change affects. `objects.rs` caches the objects, `roles.rs` converts them to targets, and `kubeconfig.rs`
//! reads `kubeconfig_file`.

mod kubeconfig;
mod objects;
pub(crate) mod requests;
mod roles;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use futures::future::try_join_all;
use reqwest::{Response, StatusCode};
use serde_json::Value;
use tokio::sync::Notify;

use super::{GroupKey, Sink, WATCH_PAUSE, WATCH_TIMEOUT, WatchEvents};
use crate::client::{self, HttpClient, scalar_string};
use crate::config::discovery::{KubernetesSdConfig, Role};
use crate::config::http::{HttpConfig, TlsConfig};
use crate::config::units::HttpUrl;
use kubeconfig::Connection;
use objects::{ObjectKey, Objects, Related};

pub(crate) use roles::Candidate;

pub(crate) const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// After this many attempts to resume a watch, the connection settings are read again.
const RESUME_ATTEMPTS_MAX: u32 = 8;

/// The objects of one kind in one namespace, or in all namespaces if `namespace` is empty.
struct ResourceScope {
    kind: Role,
    namespace: String,
    address: HttpUrl,
    /// Whether the objects are those of one node, and therefore few.
    is_of_node: bool,
}

#[derive(PartialEq)]
enum WatchEnd {
    Resumable,
    /// The server no longer has the changes since the last event.
    Expired,
}

fn resource_scopes(settings: &KubernetesSdConfig, server: &HttpUrl) -> anyhow::Result<Vec<ResourceScope>> {
    let mut kinds = BTreeSet::from([settings.role]);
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

/// Follows the objects of one entry of `kubernetes_sd_configs`. Its cache outlives connections, so listing the
/// objects again rebuilds only the targets that changed in the meantime.
pub(crate) struct Informer<'a> {
    settings: &'a KubernetesSdConfig,
    sink: Sink<'a>,
    objects: RefCell<Objects>,
    /// For objects of the role's kind, the other objects that their targets were built from.
    dependencies: RefCell<BTreeMap<ObjectKey, Vec<ObjectKey>>>,
    /// Whether all kinds have been listed once. Until then, targets would lack labels.
    is_synced: Cell<bool>,
    received: Notify,
}

impl<'a> Informer<'a> {
    pub(crate) fn new(settings: &'a KubernetesSdConfig, sink: Sink<'a>) -> Self {
        Self {
            settings,
            sink,
            objects: RefCell::default(),
            dependencies: RefCell::default(),
            is_synced: Cell::new(false),
            received: Notify::new(),
        }
    }

    pub(crate) async fn run(&self) {
        self.sink.repeat(WATCH_PAUSE, async || self.follow().await).await;
    }

    /// Offers all objects to the consumer again, after its selection has changed.
    pub(crate) fn reselect(&self) {
        if self.is_synced.get() {
            for key in self.objects.borrow().keys(self.settings.role) {
                self.rebuild(key);
            }
        }
    }

    /// Lists and watches until an error occurs or the credentials must be renewed.
    async fn follow(&self) -> anyhow::Result<()> {
        let Connection { http, server, renew_after } = connect(self.settings).await?;
        let client = HttpClient::new(&http);
        let scopes = resource_scopes(self.settings, &server)?;
        let versions = try_join_all(scopes.iter().map(|scope| self.list(&client, scope))).await?;

        let watches = scopes.iter().zip(versions).map(|(scope, version)| self.watch(&client, scope, version));
        let publishing = async {
            loop {
                self.received.notified().await;
                self.publish_changes();
                tokio::time::sleep(WATCH_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            never = publishing => never,
            () = tokio::time::sleep(renew_after.unwrap_or_default()), if renew_after.is_some() => Ok(()),
            ended = try_join_all(watches) => ended.map(drop),
        }
    }

    /// Lists the objects of a scope into the cache, and returns the resource version. Each page updates the
    /// cache in place, so there is never a second copy of the objects.
    async fn list(&self, client: &HttpClient, scope: &ResourceScope) -> anyhow::Result<String> {
        let is_in_scope = |key: &&ObjectKey| scope.namespace.is_empty() || key.namespace == scope.namespace;
        let mut unlisted: BTreeSet<_> =
            self.objects.borrow().keys(scope.kind).filter(is_in_scope).cloned().collect();

        let mut next = String::new();
        let version = loop {
            let mut page = list_page(client, scope, &next).await?;
            for item in page.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
                unlisted.remove(&ObjectKey::of(scope.kind, item));
                self.objects.borrow_mut().insert(scope.kind, item.take());
            }
            next = scalar_string(&page["metadata"]["continue"]);
            if next.is_empty() {
                break scalar_string(&page["metadata"]["resourceVersion"]);
            }
        };

        for key in unlisted {
            self.objects.borrow_mut().remove(key);
        }
        self.received.notify_one();
        Ok(version)
    }

    /// Watches a scope. Returns only on an error.
    async fn watch(
        &self,
        client: &HttpClient,
        scope: &ResourceScope,
        mut version: String,
    ) -> anyhow::Result<()> {
        loop {
            let response = self.open_watch(client, scope, &version).await?;
            if response.status() == StatusCode::GONE {
                version = self.list(client, scope).await?;
            } else {
                let response = requests::check(response).await.with_context(|| scope.address.to_string())?;
                if self.apply_events(scope, response, &mut version).await? == WatchEnd::Expired {
                    version = self.list(client, scope).await?;
                }
            }
            tokio::time::sleep(WATCH_PAUSE).await;
        }
    }

    /// Waits for a server that is restarting or overloaded, because a new list would burden it more than the watch.
    async fn open_watch(
        &self,
        client: &HttpClient,
        scope: &ResourceScope,
        version: &str,
    ) -> anyhow::Result<Response> {
        let query = [("watch", "true"), ("allowWatchBookmarks", "true"), ("resourceVersion", version)];
        let address = scope.address.clone().with_query(&query);
        for attempt in 1..=RESUME_ATTEMPTS_MAX {
            let error = match requests::send(client.get(&address).await?.timeout(WATCH_TIMEOUT)).await {
                Ok(response) if response.status() == StatusCode::TOO_MANY_REQUESTS => {
                    anyhow!("server returned HTTP status {}", response.status())
                }
                Ok(response) => {
                    if attempt > 1 {
                        self.received.notify_one();
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };
            self.sink.report(Err(error.context(scope.address.to_string())));
            tokio::time::sleep((WATCH_PAUSE * attempt).mul_f64(0.5 + fastrand::f64())).await;
        }
        bail!("cannot resume the watch of {}", scope.address)
    }

    /// Applies the events of a watch to the cache, and advances `version` with them.
    async fn apply_events(
        &self,
        scope: &ResourceScope,
        response: Response,
        version: &mut String,
    ) -> anyhow::Result<WatchEnd> {
        let mut events = WatchEvents(response, Vec::new());
        while let Ok(Some(mut event)) = events.next().await {
            let object = event.get_mut("object").map(Value::take).unwrap_or_default();
            let next_version = scalar_string(&object["metadata"]["resourceVersion"]);
            match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => self.objects.borrow_mut().insert(scope.kind, object),
                Some("DELETED") => self.objects.borrow_mut().remove(ObjectKey::of(scope.kind, &object)),
                Some("BOOKMARK") => {}
                _ if object["code"] == 410 => return Ok(WatchEnd::Expired),
                _ if object["code"] == 429 => break,
                _ => bail!("watch of {} failed: {}", scope.address, object["message"]),
            }
            *version = next_version;
            self.received.notify_one();
        }
        Ok(WatchEnd::Resumable)
    }

    /// Rebuilds the targets of the objects that have changed, or that depend on one that has.
    fn publish_changes(&self) {
        let changed = self.objects.borrow_mut().take_changed();
        let mut outdated: BTreeSet<_> =
            changed.iter().filter(|key| key.kind == self.settings.role).cloned().collect();
        for (key, dependencies) in self.dependencies.borrow().iter() {
            if dependencies.iter().any(|dependency| changed.contains(dependency)) {
                outdated.insert(key.clone());
            }
        }

        for key in &outdated {
            self.rebuild(key);
        }
        self.is_synced.set(true);
        self.sink.report(Ok(()));
    }

    fn rebuild(&self, key: &ObjectKey) {
        let objects = self.objects.borrow();
        let related = Related::new(&objects);
        let targets = match objects.get(key) {
            Some(object) if self.sink.consumer.may_select(&Candidate::new(key.kind, &object, &related)) => {
                roles::targets(self.settings, &object, &related)
            }
            _ => Vec::new(),
        };

        let dependencies = related.into_dependencies();
        if dependencies.is_empty() {
            self.dependencies.borrow_mut().remove(key);
        } else {
            self.dependencies.borrow_mut().insert(key.clone(), dependencies);
        }

        let group = GroupKey {
            discovery: self.sink.subject.clone(),
            namespace: key.namespace.clone(),
            name: key.name.clone(),
        };
        self.sink.consumer.replace(&group, &targets);
    }
}

/// Requests one page of a list. `next` is the `continue` token of the previous page, or empty.
async fn list_page(client: &HttpClient, scope: &ResourceScope, next: &str) -> anyhow::Result<Value> {
    // The API server's cache serves selectors cheaply, but cannot paginate a long list.
    let version = if next.is_empty() && scope.is_of_node { "0" } else { "" };
    let query = [("limit", "100"), ("continue", next), ("resourceVersion", version)];
    let address = scope.address.clone().with_query(&query);

    let request = client.get(&address).await?.timeout(Duration::from_mins(1));
    requests::read(request).await.with_context(|| scope.address.to_string())
}

pub(super) async fn run(settings: &KubernetesSdConfig, sink: Sink<'_>) {
    Informer::new(settings, sink).run().await;
}
