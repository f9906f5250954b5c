//! Reads the files, folders and standard input that commands are given, and finds the documents in them.
//!
//! A file may hold several YAML documents, and each may be a Kubernetes manifest that wraps others
//! (`documents/manifests.rs`). The kind of a document follows from its keys, not from the name of its file.

mod manifests;
mod unreadable;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
pub(crate) use saturn_formats::yaml::documents as yaml;
use saturn_formats::yaml::documents::DocumentText;
use saturn_formats::yaml::tree::{Node, Value};
use saturn_model::text::{self, TextError};
use saturn_ruler::slo::is_slo_document;

use crate::terminal::output::print_stderr;
pub(crate) use unreadable::{DocumentKind, Unreadable};

/// The extensions of the files that are read from a folder.
const EXTENSIONS: [&str; 4] = ["yml", "yaml", "json", "rules"];
/// The file with keys for all rule groups in its folder.
pub(crate) const GROUP_DEFAULTS: &str = ".group-defaults.yml";
const OTHER_EXTENSION: &str = "not a .yml, .yaml, .json or .rules file";
pub(crate) const SKIPPED_VMRULE: &str = "a VMRule, which `rules` and `apply` read with --vmrules";
pub(crate) const SKIPPED_PYRRA: &str = "an SLO of Pyrra, which `slo` and `apply` read with --pyrra";
/// Deeper folders probably come from a loop of symbolic links.
const DEPTH_MAX: usize = 32;
/// The top-level keys of the cluster settings.
const SETTINGS_KEYS: [&str; 4] = ["replication_factor", "defaults", "tenants", "keys"];

/// The files that a command is given.
#[derive(Default)]
pub(crate) struct Input {
    pub(crate) files: Vec<InputFile>,
    /// The errors of the entries that may be folders, such as broken links.
    pub(crate) inaccessible: Vec<String>,
    /// The entries of folders that were not read, because of their names.
    pub(crate) skipped: Vec<SkippedFile>,
}

#[derive(derive_more::Display)]
#[display("{}: {reason}", path.display())]
pub(crate) struct SkippedFile {
    pub(crate) path: PathBuf,
    reason: &'static str,
}

/// A file and its content.
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    /// The path below the folder that was given. `None` if the file itself was given.
    pub(crate) below: Option<PathBuf>,
    pub(crate) bytes: Vec<u8>,
}

/// One document of a file.
pub(crate) struct Document {
    /// The file, and the entry of a ConfigMap or Secret. Line numbers refer to this.
    pub(crate) origin: String,
    /// The Kubernetes namespace and name of its manifest, such as `shop/alerts`.
    pub(crate) manifest: Option<String>,
    pub(crate) content: Content,
}

impl Document {
    /// Tells the user that the command does not use this document.
    pub(crate) fn report_skipped(&self) {
        print_stderr(&format!("skipped {}: {}\n", self.origin, self.content.describe()));
    }

    /// Turns a VMRule into rule groups.
    pub(crate) fn accept_vmrule(self) -> Self {
        match self.content {
            Content::VmRule(spec) => Self { content: Content::Rules(spec, None), ..self },
            _ => self,
        }
    }

    /// Turns an object of Pyrra into an SLO.
    pub(crate) fn accept_pyrra(self) -> Self {
        match self.content {
            Content::Pyrra(root) => Self { content: Content::Slo(root), ..self },
            _ => self,
        }
    }

    /// Fails if this is an unreadable document of a kind that the command reads.
    pub(crate) fn check_readable(&self, wanted: DocumentKind) -> anyhow::Result<()> {
        match &self.content {
            Content::Unreadable(Unreadable { kind, problem }) if *kind == Some(wanted) => {
                bail!("{}: {problem}", self.origin)
            }
            _ => Ok(()),
        }
    }
}

/// The content of a document.
pub(crate) enum Content {
    /// A tree in the form of a rule file, and the namespace if it comes from a listing of several.
    Rules(Node, Option<String>),
    /// The same tree in a VMRule. Beside other rules it may be meant for vmalert, so the user must ask for it.
    VmRule(Node),
    Dashboard(serde_json::Value),
    /// A file for Sloth, or an object of Sloth or OpenSLO.
    Slo(Node),
    /// An SLO of Pyrra. Beside other documents it may be meant for Pyrra's operator, so the user must ask for it.
    Pyrra(Node),
    /// Link templates.
    Links(DocumentText),
    /// A configuration, and its templates if they came in the same manifest.
    Alertmanager(DocumentText, Option<Vec<(String, String)>>),
    /// The cluster settings of `saturnctl apply`.
    Settings(DocumentText),
    /// Something for another program, such as a Deployment or a rule test. The text says what it is.
    Foreign(String),
    /// Invalid YAML, or a document of no known kind.
    Unknown(DocumentText),
    /// A part of a manifest that cannot be read.
    Unreadable(Unreadable),
}

impl Content {
    fn describe(&self) -> &str {
        match self {
            Self::Rules(..) => "rule groups",
            Self::VmRule(_) => SKIPPED_VMRULE,
            Self::Dashboard(_) => "a dashboard",
            Self::Slo(_) => "an SLO",
            Self::Pyrra(_) => SKIPPED_PYRRA,
            Self::Links(_) => "link templates",
            Self::Alertmanager(..) => "an Alertmanager configuration",
            Self::Settings(_) => "cluster settings",
            Self::Foreign(what) => what,
            Self::Unknown(_) => "a document of no known kind",
            Self::Unreadable(unreadable) => &unreadable.problem,
        }
    }

    /// The YAML text, for the kinds that keep it.
    pub(crate) fn text(&self) -> Option<&DocumentText> {
        match self {
            Self::Alertmanager(text, _) | Self::Links(text) | Self::Settings(text) | Self::Unknown(text) => {
                Some(text)
            }
            Self::Rules(..)
            | Self::VmRule(_)
            | Self::Dashboard(_)
            | Self::Slo(_)
            | Self::Pyrra(_)
            | Self::Foreign(_)
            | Self::Unreadable(_) => None,
        }
    }
}

/// Reads files, all files below folders, and standard input for `-`. Prints the names of skipped files.
pub(crate) fn read(paths: &[PathBuf]) -> anyhow::Result<Vec<InputFile>> {
    let input = read_input(paths)?;
    for what in input.skipped.iter().map(ToString::to_string).chain(input.inaccessible) {
        print_stderr(&format!("skipped {what}\n"));
    }
    Ok(input.files)
}

/// Like [`read`], for commands that must know whether they have seen all files.
pub(crate) fn read_input(paths: &[PathBuf]) -> anyhow::Result<Input> {
    let mut input = Input::default();
    for path in paths {
        if path.as_os_str() == "-" {
            let mut bytes = Vec::new();
            std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
            input.files.push(InputFile { path: "stdin".into(), below: None, bytes });
        } else if path.is_dir() {
            read_folder(path, Path::new(""), &mut input)?;
        } else {
            input.files.push(InputFile::read(path.clone(), None)?);
        }
    }
    Ok(input)
}

fn read_folder(root: &Path, below: &Path, input: &mut Input) -> anyhow::Result<()> {
    let folder = root.join(below);
    ensure!(
        below.iter().count() < DEPTH_MAX,
        "{} is nested too deeply: check for a link loop",
        folder.display()
    );
    let entries =
        std::fs::read_dir(&folder).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let mut names: Vec<_> = entries.with_context(|| format!("cannot read {}", folder.display()))?;
    // The versions of a mounted ConfigMap are read through the links beside them.
    names.retain(|name| !name.as_encoded_bytes().starts_with(b".."));
    names.sort();
    for name in names.into_iter().filter(|name| name != GROUP_DEFAULTS) {
        let (path, below) = (folder.join(&name), below.join(&name));
        if name.as_encoded_bytes().starts_with(b".") {
            input.skipped.push(SkippedFile { path, reason: "hidden" });
        } else if path.is_dir() {
            read_folder(root, &below, input)?;
        } else if has_known_extension(&path) {
            input.files.push(InputFile::read(path, Some(below))?);
        } else if let Err(error) = path.metadata() {
            input.inaccessible.push(format!("{}: {error}", path.display()));
        } else {
            input.skipped.push(SkippedFile { path, reason: OTHER_EXTENSION });
        }
    }
    Ok(())
}

fn has_known_extension(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)))
}

impl InputFile {
    fn read(path: PathBuf, below: Option<PathBuf>) -> anyhow::Result<Self> {
        let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self { path, below, bytes })
    }

    pub(crate) fn name(&self) -> String {
        self.path.display().to_string()
    }

    /// The file's name without its extension.
    pub(crate) fn stem(&self) -> String {
        self.path.file_stem().unwrap_or(self.path.as_os_str()).to_string_lossy().into_owned()
    }

    /// Returns the documents. Fails if the file is neither UTF-8 nor UTF-16.
    pub(crate) fn documents(&self) -> Result<Vec<Document>, TextError> {
        Ok(parse(&self.name(), &text::decode(&self.bytes)?))
    }
}

fn parse(origin: &str, text: &str) -> Vec<Document> {
    let document = |content| Document { origin: origin.to_owned(), manifest: None, content };
    if let Some(json) = saturn_formats::json::from_str(text).ok().filter(is_dashboard) {
        return vec![document(Content::Dashboard(json))];
    }
    let each = yaml::split(text).flat_map(|text| match text.read() {
        Ok(root) if root.is_null() => Vec::new(),
        Ok(root) if manifests::is_dashboard(&root) => {
            let json = saturn_formats::yaml::from_node(&root);
            vec![document(json.map_or(Content::Unknown(text), Content::Dashboard))]
        }
        Ok(root) if manifests::is_manifest(&root) => manifests::unwrap(origin, &root),
        Ok(root) => classify(root, text).into_iter().map(document).collect(),
        Err(_) => vec![document(Content::Unknown(text))],
    });
    each.collect()
}

fn is_dashboard(json: &serde_json::Value) -> bool {
    let text = |key: &str| json[key].as_str().unwrap_or_default();
    ["panels", "rows", "dashboard", "title", "schemaVersion"].iter().any(|key| json.get(key).is_some())
        || saturn_dashboards::is_resource(text("apiVersion"), text("kind"))
}

fn classify(root: Node, text: DocumentText) -> Vec<Content> {
    let has = |key: &str| yaml::get(&root, key).is_some();
    let content = if let Some(namespaces) = rule_listing(&root) {
        return namespaces;
    } else if is_slo_document(&root) {
        Content::Slo(root)
    } else if has("groups") || matches!(&root.value, Value::Map(entries) if entries.is_empty()) {
        Content::Rules(root, None)
    } else if is_group(&root) {
        Content::Rules(as_rule_file(Node { value: Value::List(vec![root.clone()]), ..root }), None)
    } else if has("route") || has("receivers") || has("alertmanager_config") {
        Content::Alertmanager(text, None)
    } else if has("links") {
        Content::Links(text)
    } else if SETTINGS_KEYS.into_iter().any(has) {
        Content::Settings(text)
    } else if has("tests") && has("rule_files") {
        Content::Foreign("a rule test".into())
    } else {
        Content::Unknown(text)
    };
    vec![content]
}

fn is_group(node: &Node) -> bool {
    yaml::get(node, "name").is_some() && yaml::get(node, "rules").is_some()
}

/// Reads the groups by namespace that `saturnctl rules get` prints. A misspelled `groups` is not a namespace.
fn rule_listing(root: &Node) -> Option<Vec<Content>> {
    let entries = yaml::entries(root);
    let is_namespace = |key: &Node| !unreadable::resembles(key.text(), "groups");
    let has_groups = |list: &Node| !yaml::items(list).is_empty() && yaml::items(list).iter().all(is_group);
    let is_listing =
        entries.iter().all(|(_, list)| has_groups(list)) && entries.iter().any(|(key, _)| is_namespace(key));
    let rules =
        |(key, list): &(Node, Node)| Content::Rules(as_rule_file(list.clone()), Some(key.text().to_owned()));
    is_listing.then(|| entries.iter().map(rules).collect())
}

/// Wraps a list of groups in a mapping with the key `groups`.
pub(crate) fn as_rule_file(groups: Node) -> Node {
    let (id, at) = (groups.id, groups.at);
    let key = Node { id, at, value: Value::Scalar { text: "groups".into(), plain: true } };
    Node { id, at, value: Value::Map(vec![(key, groups)]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(text: &str) -> Vec<String> {
        let describe = |Document { origin, manifest, content }| {
            let kind = match content {
                Content::Rules(_, namespace) => {
                    format!("rules{}", namespace.map(|name| format!(" {name}")).unwrap_or_default())
                }
                Content::VmRule(_) => "vmrule".into(),
                Content::Dashboard(_) => "dashboard".into(),
                Content::Alertmanager(_, templates) => {
                    format!("alertmanager {}", templates.unwrap_or_default().len())
                }
                Content::Slo(_) => "slo".into(),
                Content::Pyrra(_) => "pyrra".into(),
                Content::Links(_) => "links".into(),
                Content::Settings(_) => "settings".into(),
                Content::Foreign(what) => what,
                Content::Unknown(_) => "unknown".into(),
                Content::Unreadable(Unreadable { kind, .. }) => format!("unreadable {kind:?}"),
            };
            format!("{origin} {} {kind}", manifest.as_deref().unwrap_or("-"))
        };
        parse("f", text).into_iter().map(describe).collect()
    }

    #[test]
    fn the_kind_of_a_document_follows_from_its_keys() {
        for (text, expected) in [
            ("groups: []\n---\n# nothing\n---\nroute: {}\n---", &["f - rules", "f - alertmanager 0"][..]),
            (
                "web: [{name: a, rules: []}]\ngroup: [{name: a, rules: []}]",
                &["f - rules web", "f - rules group"],
            ),
            ("tenants: [{name: a, rules: []}]", &["f - rules tenants"]),
            ("group: [{name: a, rules: []}]", &["f - unknown"]),
            ("name: a\nrules: []", &["f - rules"]),
            ("tenants: {a: {}}", &["f - settings"]),
            ("{service: a, slos: []}\n---\n{apiVersion: openslo/v1, kind: SLI}", &["f - slo", "f - slo"]),
            ("{apiVersion: pyrra.dev/v1alpha1, kind: ServiceLevelObjective}", &["f - pyrra"]),
            ("rule_files: [a]\ntests: []", &["f - a rule test"]),
            (r#"{"dashboard": {"title": "a"}}"#, &["f - dashboard"]),
            ("a: [", &["f - unknown"]),
            ("", &[]),
        ] {
            assert_eq!(kinds(text), expected, "{text}");
        }
    }

    #[test]
    fn manifests_are_unwrapped() {
        let text = r#"
apiVersion: v1
kind: List
items:
  - {apiVersion: monitoring.coreos.com/v1, kind: PrometheusRule, metadata: {name: a, namespace: shop}, spec: {groups: []}}
  - {apiVersion: operator.victoriametrics.com/v1beta1, kind: VMRule, metadata: {name: v}, spec: {groups: []}}
  - {apiVersion: apps/v1, kind: Deployment, metadata: {name: b}}
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: c}
    data: {d.json: '{"title": "d"}', e.yaml: 'groups: []', other.yaml: 'route: /', notes.txt: 'groups: []'}
  - {apiVersion: v1, kind: Secret, metadata: {name: g}, data: {alertmanager.yaml: cm91dGU6IHt9, h.tmpl: ""}}
"#;
        let expected = [
            "f shop/a rules",
            "f v vmrule",
            "f b Deployment b",
            "f[c:d.json] c/d dashboard",
            "f[c:e.yaml] c/e rules",
            "f[c:other.yaml] c/other not rules, SLOs, a dashboard or alertmanager.yml",
            "f[c:notes.txt] c not a .yml, .yaml, .json or .rules file",
            "f[g:alertmanager.yaml] g/alertmanager alertmanager 1",
        ];
        assert_eq!(kinds(text), expected);
    }

    #[test]
    fn mistakes_in_manifests_are_not_skipped() {
        let rules = "[{name: g, rules: [{alert: A, expr: up}]}]";
        for (kind, rest, expected) in [
            ("ConfigMap", "data: {a.yml: 'groups: RULES: a: b'}", "unreadable Some(Rules)"),
            ("ConfigMap", "data: {a.yml: 'grups: RULES'}", "unreadable Some(Rules)"),
            ("ConfigMap", "data: {a.yml: {groups: RULES}}", "unreadable Some(Rules)"),
            ("ConfigMap", "data:\na.yml: 'groups: RULES'", "unreadable Some(Rules)"),
            ("ConfigMap", "data: {a.yml: 'slos: ['}", "unreadable Some(Slo)"),
            ("ConfigMap", r#"data: {a.json: '{"panels": ['}"#, "unreadable Some(Dashboard)"),
            ("ConfigMap", r#"data: {a.json: '{"panels": [], title: a}'}"#, "unreadable Some(Dashboard)"),
            ("Secret", "stringData: {alertmanager.yml: 'receivers: ['}", "unreadable Some(Alertmanager)"),
            ("Secret", "data: {a.yml: 'groups: RULES'}", "unreadable Some(Rules)"),
            ("ConfigMap", "data: {a.yml: '', groups: RULES}", "unreadable Some(Rules)"),
            ("ＣｏｎｆｉｇＭａｐ", "data: {a.yml: 'groups: RULES'}", "unreadable Some(Rules)"),
            ("Configmap", "data: {a.yml: 'groups: RULES'}", "unreadable Some(Rules)"),
            ("VMRule", "sepc: {groups: RULES}", "unreadable Some(Rules)"),
            ("VmRule", "spec: {groups: RULES}", "unreadable Some(Rules)"),
            ("PrometheusRules", "spec: {groups: RULES}", "unreadable Some(Rules)"),
            ("PrometheusRule", "sepc: {groups: RULES}", "unreadable Some(Rules)"),
            ("PrometheusRule", "spec:\ngroups: RULES", "unreadable Some(Rules)"),
            ("Service", "kind: PrometheusRule\nspec: {groups: RULES}", "unreadable Some(Rules)"),
            ("List", "item: [{kind: PrometheusRule, spec: {groups: RULES}}]", "unreadable Some(Rules)"),
            ("List", "items: [{spec: {groups: RULES}}]", "unreadable Some(Rules)"),
            // These may belong to other programs.
            ("ConfigMap", "data: {a.yml: 'a: b: c'}", "unreadable None"),
            ("ConfigMap", "data: {a.yml: 'values: {groups: RULES}'}", "unreadable None"),
            ("ConfigMap", "binaryData: {a.yml: //4=}", "unreadable None"),
            ("Secret", "data: {a.yml: 'ENC[a]'}", "unreadable None"),
            // These do.
            ("ConfigMap", "data: {a.yml: 'group: a', b.txt: 'a: b: c'}", "ConfigMap m"),
            ("Rule", "spec: {groups: RULES}", "Rule m"),
        ] {
            let text = format!("apiVersion: v1\nkind: {kind}\nmetadata: {{name: m}}\n{rest}")
                .replace("RULES", rules);
            let found = kinds(&text);
            assert!(found[0].ends_with(expected), "{text}\n{found:?}");
        }
    }

    #[test]
    fn a_broken_link_may_be_a_folder() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        std::os::unix::fs::symlink("missing", folder.path().join("tenants"))?;
        assert_eq!(read_input(&[folder.path().into()])?.inaccessible.len(), 1);
        Ok(())
    }

    #[test]
    fn folders_are_read_in_order_without_hidden_and_other_files() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        for name in ["b.yml", "a/c.JSON", "..data/d.yml", "README.md", ".e.yml"] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap())?;
            std::fs::write(path, "")?;
        }
        let found: Vec<_> =
            read(&[folder.path().into()])?.into_iter().filter_map(|file| file.below).collect();
        assert_eq!(found, ["a/c.JSON", "b.yml"].map(PathBuf::from));

        let skipped = read_input(&[folder.path().into()])?.skipped;
        let names: Vec<_> = skipped.iter().filter_map(|file| file.path.file_name()).collect();
        assert_eq!(names, [".e.yml", "README.md"]);
        Ok(())
    }
}
