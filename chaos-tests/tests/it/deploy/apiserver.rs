//! Fake Kubernetes API server, with just enough features for `helm` and `kubectl` to install a chart. It only
//! stores and serves objects; the kubelet in `pods.rs` runs them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::Mutex;
use prost::Message as _;
use serde_json::{Value, json};

/// Supported resources: group and version, name in paths, kind, and whether the resource is namespaced.
const RESOURCES: [(&str, &str, &str, bool); 19] = [
    ("v1", "configmaps", "ConfigMap", true),
    ("v1", "namespaces", "Namespace", false),
    ("v1", "pods", "Pod", true),
    ("v1", "secrets", "Secret", true),
    ("v1", "serviceaccounts", "ServiceAccount", true),
    ("v1", "services", "Service", true),
    ("apps/v1", "daemonsets", "DaemonSet", true),
    ("apps/v1", "deployments", "Deployment", true),
    ("apps/v1", "replicasets", "ReplicaSet", true),
    ("apps/v1", "statefulsets", "StatefulSet", true),
    ("autoscaling/v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler", true),
    ("batch/v1", "jobs", "Job", true),
    ("networking.k8s.io/v1", "ingresses", "Ingress", true),
    ("networking.k8s.io/v1", "networkpolicies", "NetworkPolicy", true),
    ("policy/v1", "poddisruptionbudgets", "PodDisruptionBudget", true),
    ("rbac.authorization.k8s.io/v1", "clusterroles", "ClusterRole", false),
    ("rbac.authorization.k8s.io/v1", "clusterrolebindings", "ClusterRoleBinding", false),
    ("rbac.authorization.k8s.io/v1", "rolebindings", "RoleBinding", true),
    ("rbac.authorization.k8s.io/v1", "roles", "Role", true),
];

/// Objects by resource, namespace and name.
type Objects = BTreeMap<(String, String, String), Value>;

/// The fake API server. It runs on its own thread until the process exits, because the test blocks while
/// `helm` runs.
pub(super) struct ApiServer {
    objects: Arc<Mutex<Objects>>,
    address: SocketAddr,
}

impl ApiServer {
    pub(super) fn start() -> Result<Self> {
        let objects: Arc<Mutex<Objects>> = Arc::default();
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let router = Router::new().fallback(handle).with_state(Arc::clone(&objects));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::spawn(move || {
            runtime
                .block_on(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await })
        });
        Ok(Self { objects, address })
    }

    /// Returns a kubeconfig that points `helm` and `kubectl` at this server.
    pub(super) fn kubeconfig(&self) -> String {
        let cluster = json!({"name": "test", "cluster": {"server": format!("http://{}", self.address)}});
        let context = json!({"name": "test", "context": {"cluster": "test", "user": "test"}});
        let (user, kind) = (json!({"name": "test", "user": {}}), "Config");
        json!({"apiVersion": "v1", "kind": kind, "clusters": [cluster], "contexts": [context], "users": [user],
               "current-context": "test"})
        .to_string()
    }

    /// Returns the object with this name, if it exists.
    pub(super) fn object(&self, resource: &str, namespace: &str, name: &str) -> Option<Value> {
        self.objects.lock().get(&(resource.to_owned(), namespace.to_owned(), name.to_owned())).cloned()
    }
}

/// Builds an error response in the format of Kubernetes.
fn error_response(status: StatusCode, reason: &str) -> Response {
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason,
                      "message": reason, "code": status.as_u16()});
    (status, axum::Json(body)).into_response()
}

async fn handle(
    State(objects): State<Arc<Mutex<Objects>>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let path = uri.path().trim_matches('/');
    if let Some(known) = discover(path) {
        return axum::Json(known).into_response();
    }
    let rest = path.strip_prefix("api/").or_else(|| path.strip_prefix("apis/")).unwrap_or_default();
    let found = RESOURCES.iter().find_map(|resource| {
        let rest = rest.strip_prefix(resource.0)?.strip_prefix('/')?;
        let (namespace, rest) = match rest.strip_prefix("namespaces/").and_then(|rest| rest.split_once('/')) {
            Some((namespace, rest)) => (namespace, rest),
            None => ("", rest),
        };
        let name = rest.strip_prefix(resource.1)?.trim_start_matches('/');
        Some((resource, namespace.to_owned(), name.to_owned()))
    });
    let Some((resource, namespace, name)) = found else {
        return error_response(StatusCode::NOT_FOUND, "NotFound");
    };
    let content_type = headers.get(CONTENT_TYPE).and_then(|text| text.to_str().ok()).unwrap_or_default();
    let new = match parse(content_type, resource.2, &body) {
        Ok(new) => new,
        Err(error) => return error_response(StatusCode::BAD_REQUEST, &format!("{error:#}")),
    };
    let mut objects = objects.lock();
    let key = |name: &str| (resource.1.to_owned(), namespace.clone(), name.to_owned());
    match method {
        Method::GET if name.is_empty() => {
            let chosen = select_objects(&objects, &key(""), uri.query().unwrap_or_default());
            let kind = format!("{}List", resource.2);
            let list = json!({"kind": kind, "apiVersion": resource.0, "metadata": {}, "items": chosen});
            axum::Json(list).into_response()
        }
        Method::GET => match objects.get(&key(&name)) {
            Some(object) => axum::Json(object.clone()).into_response(),
            None => error_response(StatusCode::NOT_FOUND, "NotFound"),
        },
        Method::DELETE => match objects.remove(&key(&name)) {
            Some(object) => axum::Json(object).into_response(),
            None => error_response(StatusCode::NOT_FOUND, "NotFound"),
        },
        _ => {
            let mut new = new;
            let own = new["metadata"]["name"].as_str().unwrap_or(&name).to_owned();
            if method == Method::POST && objects.contains_key(&key(&own)) {
                return error_response(StatusCode::CONFLICT, "AlreadyExists");
            }
            new["metadata"]["name"] = own.as_str().into();
            new["metadata"]["namespace"] = namespace.as_str().into();
            new["metadata"]["uid"] = own.as_str().into();
            new["metadata"]["resourceVersion"] = "1".into();
            (new["apiVersion"], new["kind"]) = (resource.0.into(), resource.2.into());
            objects.insert(key(&own), new.clone());
            let status = if method == Method::POST { StatusCode::CREATED } else { StatusCode::OK };
            (status, axum::Json(new)).into_response()
        }
    }
}

/// Returns the API discovery document for a path.
fn discover(path: &str) -> Option<Value> {
    let groups = || RESOURCES.iter().filter_map(|(group, ..)| group.split_once('/'));
    match path {
        "version" => {
            Some(json!({"major": "1", "minor": "35", "gitVersion": "v1.35.0", "platform": "linux/amd64"}))
        }
        "api" => Some(json!({"kind": "APIVersions", "versions": ["v1"]})),
        "apis" => {
            let group = |(name, version): (&str, &str)| {
                let version = json!({"groupVersion": format!("{name}/{version}"), "version": version});
                json!({"name": name, "versions": [version], "preferredVersion": version})
            };
            let mut known: Vec<Value> = groups().map(group).collect();
            known.dedup();
            Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": known}))
        }
        _ => {
            let group = path.strip_prefix("api/").or_else(|| path.strip_prefix("apis/"))?;
            let of_group = RESOURCES.iter().filter(|resource| resource.0 == group);
            let verbs = ["create", "delete", "get", "list", "patch", "update"];
            let resource = |(_, name, kind, is_namespaced): &(&str, &str, &str, bool)| json!({"name": name, "singularName": "", "kind": kind, "namespaced": is_namespaced, "verbs": verbs});
            let resources: Vec<Value> = of_group.map(resource).collect();
            let list = json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group,
                              "resources": resources});
            (!resources.is_empty()).then_some(list)
        }
    }
}

/// Returns the objects of one namespace, or of all, that match the label selector in a query string.
fn select_objects(
    objects: &Objects,
    (resource, namespace, _): &(String, String, String),
    query: &str,
) -> Vec<Value> {
    let url = reqwest::Url::parse(&format!("http://localhost/?{query}"));
    let parameters = url.iter().flat_map(reqwest::Url::query_pairs);
    let selector: String =
        parameters.filter(|(name, _)| name == "labelSelector").map(|(_, value)| value.into_owned()).collect();
    let wanted: Vec<(&str, &str)> = selector.split(',').filter_map(|label| label.split_once('=')).collect();
    let of_kind = objects
        .iter()
        .filter(|((kind, at, _), _)| kind == resource && (namespace.is_empty() || at == namespace));
    let objects = of_kind.map(|(_, object)| object);
    let fits =
        |object: &&Value| wanted.iter().all(|(label, value)| object["metadata"]["labels"][*label] == *value);
    objects.filter(fits).cloned().collect()
}

/// Parses an object from JSON or YAML, or from protobuf for the secrets in which Helm stores its releases.
fn parse(content_type: &str, kind: &str, body: &[u8]) -> Result<Value> {
    if content_type != "application/vnd.kubernetes.protobuf" {
        let text = std::str::from_utf8(body)?;
        return if text.is_empty() { Ok(Value::Null) } else { Ok(serde_saphyr::from_str(text)?) };
    }
    let body = body.strip_prefix(b"k8s\0").context("no mark")?;
    let raw = Envelope::decode(body)?.raw;
    if kind != "Secret" {
        return Ok(json!({}));
    }
    let Secret { metadata, data, kind } = Secret::decode(&raw[..])?;
    let Metadata { name, labels } = metadata.unwrap_or_default();
    let data: BTreeMap<String, String> =
        data.into_iter().map(|(name, value)| (name, BASE64.encode(value))).collect();
    Ok(json!({"metadata": {"name": name, "labels": labels}, "data": data, "type": kind}))
}

#[derive(prost::Message)]
struct Envelope {
    #[prost(bytes, tag = "2")]
    raw: Vec<u8>,
}

#[derive(prost::Message)]
struct Secret {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
    #[prost(btree_map = "string, bytes", tag = "2")]
    data: BTreeMap<String, Vec<u8>>,
    #[prost(string, tag = "3")]
    kind: String,
}

#[derive(prost::Message)]
struct Metadata {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(btree_map = "string, string", tag = "11")]
    labels: BTreeMap<String, String>,
}
