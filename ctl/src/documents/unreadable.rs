//! Finds mistakes in Kubernetes manifests. Manifests also hold the objects and files of other programs, which are
//! skipped. A mistake must not be skipped like those, or its objects would be pruned.

use std::collections::BTreeSet;

use saturn_formats::yaml::documents::{DocumentText, entries, format, get, text_at};
use saturn_formats::yaml::tree::{Node, Value};

/// The kinds of manifests that are read, and the keys of their content.
const MANIFESTS: [(&str, &[&str]); 5] = [
    ("PrometheusRule", &["spec"]),
    ("VMRule", &["spec"]),
    ("ConfigMap", &["data", "stringData"]),
    ("Secret", &["data", "stringData"]),
    ("List", &["items"]),
];

/// The API groups and kinds of the resources that are SLOs or dashboards.
const RESOURCES: [(&str, &str, DocumentKind); 3] = [
    ("dashboard.grafana.app", "Dashboard", DocumentKind::Dashboard),
    ("openslo", "SLO", DocumentKind::Slo),
    ("sloth.slok.dev", "PrometheusServiceLevel", DocumentKind::Slo),
];

/// The kinds of documents that manifests can hold.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum DocumentKind {
    Rules,
    Slo,
    Dashboard,
    Alertmanager,
}

impl DocumentKind {
    /// Recognizes a text by its typical keys, without parsing it.
    fn of(text: &str) -> Option<Self> {
        let has = |key: &str| has_key(text, key);
        if has("panels") || has("schemaVersion") && has("title") {
            Some(Self::Dashboard)
        } else if has("slos") || has("sli") || text.contains("openslo/") {
            Some(Self::Slo)
        } else if has("expr") && (has("alert") || has("record")) || has("groups") && has("rules") {
            Some(Self::Rules)
        } else if has("route") && has("receivers") {
            Some(Self::Alertmanager)
        } else {
            None
        }
    }

    fn of_node(node: &Node) -> Option<Self> {
        let text = format(node, |_| false);
        // In a Secret, only the name of the entry may be readable.
        let has_alertmanager = has_key(&text, "alertmanager.yml") || has_key(&text, "alertmanager.yaml");
        Self::of(&text).or(has_alertmanager.then_some(Self::Alertmanager))
    }
}

/// Whether YAML or JSON has this key, also within a quoted string.
fn has_key(text: &str, key: &str) -> bool {
    text.match_indices(key).any(|(at, _)| {
        let before = &text[..at];
        let starts_word =
            before.ends_with("\\n") || !before.ends_with(|c: char| c.is_alphanumeric() || c == '_');
        starts_word && text[at + key.len()..].trim_start_matches(['\\', '"']).starts_with(':')
    })
}

/// A part of a manifest that cannot be read.
pub(crate) struct Unreadable {
    /// The intended kind of document. `None` if it may belong to another program.
    pub(crate) kind: Option<DocumentKind>,
    pub(crate) problem: String,
}

impl Unreadable {
    pub(super) fn of_node(node: &Node, problem: &str) -> Self {
        Self { kind: DocumentKind::of_node(node), problem: format!("line {}: {problem}", node.at.line) }
    }

    /// Examines a document of no known kind in the entry `name`. Returns `None` if it belongs to another program.
    pub(super) fn of_entry(name: &str, document: &DocumentText) -> Option<Self> {
        let is_alertmanager = name.rsplit_once('.').is_some_and(|(stem, _)| stem == "alertmanager");
        let kind =
            if is_alertmanager { Some(DocumentKind::Alertmanager) } else { DocumentKind::of(&document.text) };
        let root = match document.read() {
            Ok(root) => root,
            Err(error) => return Some(Self { kind, problem: error.to_string() }),
        };

        // Data sources and lists of targets are named after the Alertmanager too.
        if !matches!(root.value, Value::Scalar { .. }) && DocumentKind::of(&document.text).is_none() {
            return None;
        }

        // YAML accepts many mistakes in JSON.
        if kind? == DocumentKind::Dashboard
            && name.ends_with(".json")
            && let Err(error) = saturn_formats::json::from_str::<serde_json::Value>(&document.text)
        {
            return Some(Self { kind, problem: format!("invalid JSON: {error}") });
        }
        if let Some((key, _)) = entries(&root).iter().find(|(key, _)| resembles(key.text(), "groups")) {
            let problem = format!("line {}: unknown key {:?}: expected groups", key.at.line, key.text());
            return Some(Self { kind, problem });
        }
        let problem =
            "expected rule groups, SLOs, a dashboard or an Alertmanager configuration at the top level";
        Some(Self { kind: None, problem: problem.to_owned() })
    }

    /// Finds a typo in the name of an entry, because of which its text would be skipped.
    pub(super) fn of_entry_name(name: &str, has_known_extension: bool, text: &str) -> Option<Self> {
        let (stem, extension) = name.rsplit_once('.')?;
        let is_near = |known: &&str| strsim::damerau_levenshtein(extension, known) <= 1;
        let is_misspelled = if has_known_extension {
            stem != "alertmanager"
                && resembles(stem, "alertmanager")
                && DocumentKind::of(text) == Some(DocumentKind::Alertmanager)
        } else {
            ["yml", "yaml", "json", "rules"].iter().any(is_near) && DocumentKind::of(text).is_some()
        };

        let problem = "check the name of the entry: expected alertmanager.yml, or the extension .yml, .yaml, .json or .rules";
        is_misspelled.then(|| Self { kind: None, problem: problem.to_owned() })
    }

    /// Finds a typo in the API group or the kind of an SLO or a dashboard.
    pub(super) fn of_resource(kind: &str, manifest: &Node) -> Option<Self> {
        let group = text_at(manifest, &["apiVersion"]).split('/').next()?;
        let (known_group, known_kind, meant) =
            RESOURCES.into_iter().find(|(known_group, known_kind, _)| {
                resembles(group, known_group) && resembles(kind, known_kind)
            })?;

        let problem =
            format!("line {}: unknown resource: expected {known_kind} of {known_group}", manifest.at.line);
        (group != known_group || kind != known_kind).then_some(Self { kind: Some(meant), problem })
    }

    /// Finds a mistake in the top-level keys of a manifest that would hide its content.
    pub(super) fn of_manifest(kind: &str, manifest: &Node) -> Option<Self> {
        let mut seen = BTreeSet::new();
        if let Some((key, _)) = entries(manifest).iter().find(|(key, _)| !seen.insert(key.text())) {
            let problem =
                format!("line {}: duplicate key {:?}: separate manifests with ---", key.at.line, key.text());
            return Some(Self { kind: DocumentKind::of_node(manifest), problem });
        }
        if kind.is_empty() || !kind.is_ascii() {
            return Some(Self::of_node(
                manifest,
                &format!("invalid kind {kind:?}: expected a name such as ConfigMap"),
            ));
        }

        let (known, keys) = MANIFESTS.into_iter().find(|(known, _)| resembles(kind, known))?;
        // Other programs have kinds such as Rule.
        if known == "VMRule" && !kind.to_lowercase().starts_with("vm") {
            return None;
        }

        let is_collection = |node: &Node| !matches!(node.value, Value::Scalar { .. });
        let has_content = keys.iter().any(|key| get(manifest, key).is_some_and(is_collection));
        // Entries have an extension, unlike the keys that hold anchors.
        let stray =
            entries(manifest).iter().find(|(key, _)| key.text().trim_start_matches('.').contains('.'));
        let mistake = if kind != known {
            Self::of_node(manifest, &format!("unknown kind {kind:?}: expected {known}"))
        } else if !has_content {
            Self::of_node(
                manifest,
                &format!("the {kind} has no {}: check its spelling and indentation", keys[0]),
            )
        } else {
            let (key, value) = stray?;
            Self::of_node(value, &format!("unknown key {:?}: check its indentation", key.text()))
        };
        mistake.kind.is_some().then_some(mistake)
    }
}

/// Whether a word is `expected`, or a misspelling of it.
pub(super) fn resembles(word: &str, expected: &str) -> bool {
    strsim::damerau_levenshtein(&word.to_lowercase(), &expected.to_lowercase()) <= 2
}
