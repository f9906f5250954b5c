//! Finds the documents in Kubernetes manifests: PrometheusRule objects, SLOs, the entries of ConfigMaps and Secrets,
//! and lists of those.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use saturn_formats::yaml::tree::Node;
use saturn_ruler::slo::is_slo_document;

use super::yaml::{entries, get, items, text_at};
use super::{Content, Document, has_known_extension, parse};

pub(super) fn is_manifest(root: &Node) -> bool {
    get(root, "apiVersion").is_some() && get(root, "kind").is_some()
}

pub(super) fn is_dashboard(root: &Node) -> bool {
    saturn_dashboards::is_resource(text_at(root, &["apiVersion"]), text_at(root, &["kind"]))
}

pub(super) fn unwrap(origin: &str, manifest: &Node) -> Vec<Document> {
    unwrap_kind(origin, text_at(manifest, &["kind"]), manifest)
}

fn unwrap_kind(origin: &str, kind: &str, manifest: &Node) -> Vec<Document> {
    if let Some(of_items) = kind.strip_suffix("List") {
        // The items of a list from the API server may lack their kind.
        let unwrap_item = |item| unwrap_kind(origin, get(item, "kind").map_or(of_items, Node::text), item);
        return get(manifest, "items").map(items).unwrap_or_default().iter().flat_map(unwrap_item).collect();
    }
    let parts = ["namespace", "name"].map(|key| text_at(manifest, &["metadata", key]));
    let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
    let found = match kind {
        "ConfigMap" | "Secret" => unwrap_entries(origin, &name, &files(kind, manifest)),
        _ => Vec::new(),
    };
    if !found.is_empty() {
        return found;
    }
    let content = match get(manifest, "spec").filter(|_| kind == "PrometheusRule") {
        Some(spec) => Content::Rules(spec.clone(), None),
        None if is_slo_document(manifest) => Content::Slo(manifest.clone()),
        None => Content::Foreign(format!("{kind} {name}")),
    };
    vec![Document {
        origin: origin.to_owned(),
        manifest: Some(name).filter(|name| !name.is_empty()),
        content,
    }]
}

/// The names and texts of the entries of a ConfigMap or Secret.
fn files(kind: &str, manifest: &Node) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for (key, is_encoded) in [("data", kind == "Secret"), ("stringData", false)] {
        for (name, value) in get(manifest, key).map(entries).unwrap_or_default() {
            let decoded = || String::from_utf8(BASE64_STANDARD.decode(value.text().trim()).ok()?).ok();
            let text = if is_encoded { decoded() } else { Some(value.text().to_owned()) };
            files.extend(text.map(|text| (name.text().to_owned(), text)));
        }
    }
    files
}

/// ConfigMaps hold the files of any program, so only rules, SLOs, dashboards and files named after the Alertmanager
/// count.
fn unwrap_entries(origin: &str, manifest: &str, files: &[(String, String)]) -> Vec<Document> {
    let templates: Vec<_> = files.iter().filter(|(name, _)| name.ends_with(".tmpl")).cloned().collect();
    let mut documents = Vec::new();
    for (name, text) in files.iter().filter(|(name, _)| has_known_extension(Path::new(name))) {
        let stem = name.rsplit_once('.').map_or(&name[..], |(stem, _)| stem);
        for document in parse(&format!("{origin}[{manifest}:{name}]"), text) {
            let content = match document.content {
                Content::Alertmanager(text, _) if stem == "alertmanager" => {
                    Content::Alertmanager(text, Some(templates.clone()))
                }
                content @ (Content::Rules(..) | Content::Dashboard(_) | Content::Slo(_)) => content,
                _ => continue,
            };
            documents.push(Document { manifest: Some(format!("{manifest}/{stem}")), content, ..document });
        }
    }
    documents
}
