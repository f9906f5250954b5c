//! Finds the documents in Kubernetes manifests: PrometheusRule and VMRule objects, SLOs, the entries of ConfigMaps
//! and Secrets, and lists of those.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use saturn_formats::yaml::tree::{Node, Value};
use saturn_ruler::slo::{is_pyrra_document, is_slo_document};

use super::unreadable::Unreadable;
use super::yaml::{entries, get, items, text_at};
use super::{Content, Document, OTHER_EXTENSION, has_known_extension, parse};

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
    let parts = ["namespace", "name"].map(|key| text_at(manifest, &["metadata", key]));
    let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");

    let mistake = Unreadable::of_manifest(kind, manifest).map(|mistake| Document {
        origin: origin.to_owned(),
        manifest: Some(name.clone()),
        content: Content::Unreadable(mistake),
    });
    mistake.into_iter().chain(unwrap_content(origin, kind, name, manifest)).collect()
}

fn unwrap_content(origin: &str, kind: &str, name: String, manifest: &Node) -> Vec<Document> {
    if let Some(of_items) = kind.strip_suffix("List") {
        // The items of a list from the API server may lack their kind.
        let unwrap_item = |item| unwrap_kind(origin, get(item, "kind").map_or(of_items, Node::text), item);
        return get(manifest, "items").map(items).unwrap_or_default().iter().flat_map(unwrap_item).collect();
    }
    let found = match kind {
        "ConfigMap" | "Secret" => unwrap_entries(origin, &name, files(kind, manifest)),
        _ => Vec::new(),
    };
    if found.iter().any(|document| !matches!(document.content, Content::Foreign(_))) {
        return found;
    }
    let content = match get(manifest, "spec").filter(|_| matches!(kind, "PrometheusRule" | "VMRule")) {
        Some(spec) if kind == "VMRule" => Content::VmRule(spec.clone()),
        Some(spec) => Content::Rules(spec.clone(), None),
        None if is_slo_document(manifest) => Content::Slo(manifest.clone()),
        None if is_pyrra_document(manifest) => Content::Pyrra(manifest.clone()),
        None => match Unreadable::of_resource(kind, manifest) {
            Some(mistake) => Content::Unreadable(mistake),
            None => Content::Foreign(format!("{kind} {name}")),
        },
    };
    vec![Document {
        origin: origin.to_owned(),
        manifest: Some(name).filter(|name| !name.is_empty()),
        content,
    }]
}

/// An entry of a ConfigMap or Secret.
struct Entry {
    name: String,
    text: Result<String, Unreadable>,
}

impl Entry {
    /// Wrong indentation turns the keys of a file into entries, whose names have no extension.
    fn may_hold_documents(&self) -> bool {
        has_known_extension(Path::new(&self.name))
            || (self.name == "receivers" && self.text.is_err())
            || self.text.as_ref().is_err_and(|mistake| mistake.kind.is_some())
    }
}

fn files(kind: &str, manifest: &Node) -> Vec<Entry> {
    let mut files = Vec::new();
    for key in ["data", "stringData", "binaryData"] {
        for (name, value) in get(manifest, key).map(entries).unwrap_or_default() {
            let text = entry_text(kind, key, value).map_err(|problem| Unreadable::of_node(value, problem));
            files.push(Entry { name: name.text().to_owned(), text });
        }
    }
    files
}

fn entry_text(kind: &str, key: &str, value: &Node) -> Result<String, &'static str> {
    let Value::Scalar { text, .. } = &value.value else {
        return Err("expected a string: add | after the name of the entry, and indent its text");
    };
    match (kind, key) {
        (_, "binaryData") => {
            Err("binaryData is not supported: save the file as UTF-8, and put it under data")
        }
        ("Secret", "data") => {
            // The `base64` command wraps its output.
            let encoded: String = text.split_whitespace().collect();
            let bytes = BASE64_STANDARD
                .decode(encoded)
                .map_err(|_| "invalid Base64: put plain text under stringData")?;
            let text = saturn_model::text::decode(&bytes).map_err(|_| "expected text in UTF-8 or UTF-16")?;
            Ok(text.into_owned())
        }
        _ => Ok(text.clone()),
    }
}

/// ConfigMaps hold the files of any program, so only rules, SLOs, dashboards and files named after the Alertmanager
/// count.
fn unwrap_entries(origin: &str, manifest: &str, files: Vec<Entry>) -> Vec<Document> {
    let templates: Vec<_> = files
        .iter()
        .filter(|file| file.name.ends_with(".tmpl"))
        .filter_map(|file| Some((file.name.clone(), file.text.as_ref().ok()?.clone())))
        .collect();

    let mut documents = Vec::new();
    for Entry { name, text } in &files {
        let Ok(text) = text else { continue };
        if let Some(mistake) = Unreadable::of_entry_name(name, has_known_extension(Path::new(name)), text) {
            let origin = format!("{origin}[{manifest}:{name}]");
            documents.push(Document {
                origin,
                manifest: Some(manifest.to_owned()),
                content: Content::Unreadable(mistake),
            });
        }
    }

    let (files, others): (Vec<_>, Vec<_>) = files.into_iter().partition(Entry::may_hold_documents);
    let foreign = || Content::Foreign("not rules, SLOs, a dashboard or alertmanager.yml".into());
    for Entry { name, text } in files {
        let stem = name.rsplit_once('.').map_or(&name[..], |(stem, _)| stem);
        let origin = format!("{origin}[{manifest}:{name}]");
        let found = match text {
            Ok(text) => parse(&origin, &text),
            Err(mistake) => vec![Document { origin, manifest: None, content: Content::Unreadable(mistake) }],
        };

        for document in found {
            let content = match document.content {
                Content::Alertmanager(text, _) if stem == "alertmanager" => {
                    Content::Alertmanager(text, Some(templates.clone()))
                }
                content @ (Content::Rules(..)
                | Content::Dashboard(_)
                | Content::Slo(_)
                | Content::Pyrra(_)
                | Content::Unreadable(_)) => content,
                Content::Unknown(text) => match Unreadable::of_entry(&name, &text) {
                    Some(mistake) => Content::Unreadable(mistake),
                    None => foreign(),
                },
                _ => foreign(),
            };
            documents.push(Document { manifest: Some(format!("{manifest}/{stem}")), content, ..document });
        }
    }

    let uses_templates = documents.iter().any(|one| matches!(one.content, Content::Alertmanager(..)));
    for Entry { name, .. } in others {
        if !uses_templates || templates.iter().all(|(template, _)| *template != name) {
            documents.push(Document {
                origin: format!("{origin}[{manifest}:{name}]"),
                manifest: Some(manifest.to_owned()),
                content: Content::Foreign(OTHER_EXTENSION.into()),
            });
        }
    }
    documents
}
