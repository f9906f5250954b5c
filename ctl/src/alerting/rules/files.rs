//! Reads the rule groups of files, and chooses their namespaces.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

use anyhow::{bail, ensure};
use reqwest::Method;
use saturn_ruler::rules::{RuleFileError, RuleGroup, parse_rule_bytes, parse_rule_file, parse_rule_node};
use serde::Serialize;

use super::options::GroupOptions;
use crate::api::ApiClient;
use crate::documents::{self, Content, Document, DocumentKind, InputFile};
use crate::terminal::output::print_stderr;

/// The path of all groups of a tenant.
pub(crate) const ALL_RULES: &str = "/config/v1/rules";

/// The groups and errors of a rule file.
#[derive(Debug, Serialize)]
#[serde(rename = "Checked")]
pub(crate) struct CheckedRuleFile {
    pub(crate) file: String,
    #[serde(skip)]
    path: PathBuf,
    #[serde(skip)]
    pub(crate) groups: Vec<NamedGroup>,
    pub(crate) rules: usize,
    pub(crate) mistakes: Vec<RuleFileError>,
    /// The line of the first YAML document that is ignored, because it follows a rule file and is not one.
    pub(super) ignored_from_line: Option<usize>,
}

/// A group with its namespace.
#[derive(Debug)]
pub(crate) struct NamedGroup {
    pub(crate) namespace: String,
    /// Whether the namespace comes from the file's name, so that it may change to resolve a collision.
    is_named_after_file: bool,
    pub(crate) group: RuleGroup,
}

impl CheckedRuleFile {
    fn new(origin: String, file: &InputFile) -> Self {
        let (path, groups, mistakes) = (file.path.clone(), Vec::new(), Vec::new());
        Self { file: origin, path, groups, rules: 0, mistakes, ignored_from_line: None }
    }

    /// Moves all groups to a namespace.
    pub(super) fn set_namespace(&mut self, namespace: &str) {
        for named in &mut self.groups {
            (named.namespace, named.is_named_after_file) = (namespace.to_owned(), false);
        }
    }

    /// The namespaces of the groups. A file without groups has the one that its name gives.
    pub(super) fn namespaces(&self) -> Vec<String> {
        let own =
            self.path.file_stem().filter(|_| self.groups.is_empty()).map(|stem| stem.display().to_string());
        self.groups.iter().map(|named| named.namespace.clone()).chain(own).collect()
    }
}

/// Adds a document to the last of `checked`, or to a new entry if it has another origin. A document that is not
/// a rule file gives errors.
pub(crate) fn add_document(checked: &mut Vec<CheckedRuleFile>, file: &InputFile, document: Document) {
    let (parsed, namespace) = match document.content {
        Content::Rules(root, namespace) => (parse_rule_node(&root), namespace),
        Content::VmRule(root) => (parse_rule_node(&root), None),
        Content::Unknown(text)
        | Content::Settings(text)
        | Content::Links(text)
        | Content::Alertmanager(text, _) => (parse_rule_file(&text.padded()), None),
        Content::Dashboard(_)
        | Content::Slo(_)
        | Content::Pyrra(_)
        | Content::Foreign(_)
        | Content::Unreadable(_) => (parse_rule_bytes(&file.bytes), None),
    };
    if checked.last().is_none_or(|last| last.file != document.origin) {
        checked.push(CheckedRuleFile::new(document.origin, file));
    }
    let last = checked.last_mut().expect("there is one");
    match parsed {
        Ok(parsed) => {
            let declared = namespace.or(parsed.namespace).or(document.manifest);
            let (is_named_after_file, namespace) =
                (declared.is_none(), declared.unwrap_or_else(|| file.stem()));
            for group in parsed.groups {
                last.rules += group.rules.len();
                last.groups.push(NamedGroup { namespace: namespace.clone(), is_named_after_file, group });
            }
        }
        Err(mistakes) => last.mistakes.extend(mistakes),
    }
}

/// Sets the keys of all groups in the files.
pub(crate) fn apply_options(files: &mut [CheckedRuleFile], options: &GroupOptions) {
    for named in files.iter_mut().flat_map(|file| &mut file.groups) {
        options.apply_to(&mut named.group);
    }
}

/// Sets the keys that the folder of each file has for its groups.
pub(crate) fn apply_folder_defaults(files: &mut [CheckedRuleFile]) -> anyhow::Result<()> {
    for file in files {
        if let Some(defaults) = GroupOptions::of_folder(&file.path)? {
            apply_options(std::slice::from_mut(file), &defaults);
        }
    }
    Ok(())
}

/// Reads rule files, manifests and folders. Documents of other kinds are skipped in a folder and in manifests,
/// and are errors elsewhere. After a plain rule file they are ignored with a warning, as in Prometheus.
///
/// VMRules are read if `with_vmrules` is set, or if there are no other rules.
pub(crate) fn load(paths: &[PathBuf], with_vmrules: bool) -> anyhow::Result<Vec<CheckedRuleFile>> {
    let files = documents::read(paths)?;
    let accepts_vmrules = with_vmrules || !files.iter().any(has_other_rules);

    let mut all = Vec::new();
    for file in files {
        let mut checked = Vec::new();
        let Ok(documents) = file.documents() else {
            let mistakes = parse_rule_bytes(&file.bytes).err().unwrap_or_default();
            all.push(CheckedRuleFile { mistakes, ..CheckedRuleFile::new(file.name(), &file) });
            continue;
        };
        if documents.is_empty() {
            checked.push(CheckedRuleFile::new(file.name(), &file));
        }
        let is_plain = documents.first().is_some_and(|first| first.manifest.is_none());
        for document in documents {
            let document = if accepts_vmrules { document.accept_vmrule() } else { document };
            document.check_readable(DocumentKind::Rules)?;
            let is_expected = file.below.is_none() && document.manifest.is_none();
            let ignored = document.content.text().zip(checked.last_mut().filter(|_| is_plain));
            if let Some((text, CheckedRuleFile { ignored_from_line, .. })) = ignored {
                if ignored_from_line.is_some() {
                    document.report_skipped();
                }
                ignored_from_line.get_or_insert(text.lines_before + 1);
            } else if is_expected || matches!(document.content, Content::Rules(..) | Content::Unknown(_)) {
                add_document(&mut checked, &file, document);
            } else {
                document.report_skipped();
            }
        }
        if checked.is_empty() && file.below.is_none() {
            print_stderr(&format!(
                "warning: {} has no PrometheusRule or ConfigMap with rules\n",
                file.name()
            ));
        }
        all.append(&mut checked);
    }
    apply_folder_defaults(&mut all)?;
    ensure!(!all.is_empty(), "no rules found: expected rule files, or PrometheusRule or VMRule manifests");
    Ok(all)
}

/// Whether a file has rules outside of VMRules. An empty file is a rule file.
fn has_other_rules(file: &InputFile) -> bool {
    let has_rules =
        |document: &Document| matches!(document.content, Content::Rules(..) | Content::Unknown(_));
    file.documents().is_ok_and(|documents| documents.is_empty() || documents.iter().any(has_rules))
}

/// Makes the namespace and name of each group unique. Files whose names collide get the names of their folders
/// into their namespaces, as in `shop/alerts`.
pub(crate) fn resolve_collisions(files: &mut [CheckedRuleFile]) -> anyhow::Result<()> {
    for depth in 1.. {
        let (mut origins, mut colliding, mut example) = (HashMap::new(), BTreeSet::new(), None);
        for (index, file) in files.iter().enumerate() {
            for NamedGroup { namespace, group, .. } in
                file.groups.iter().filter(|named| !named.group.rules.is_empty())
            {
                if let Some(other) = origins.insert((namespace, &group.name), index) {
                    colliding.extend([other, index]);
                    example = Some(format!(
                        "{} and {} both define the group {namespace}/{}",
                        files[other].file, file.file, group.name
                    ));
                }
            }
        }
        let Some(example) = example else { break };
        let mut is_renamed = false;
        for file in colliding {
            let CheckedRuleFile { path, groups, .. } = &mut files[file];
            let folder = path
                .iter()
                .rev()
                .nth(depth)
                .filter(|folder| !["/", ".", ".."].iter().any(|other| folder == other));
            let Some(folder) = folder else { continue };
            for named in groups.iter_mut().filter(|named| named.is_named_after_file) {
                named.namespace = format!("{}/{}", folder.display(), named.namespace);
                is_renamed = true;
            }
        }
        if !is_renamed {
            bail!("{example}: rename one, or give each file its own namespace");
        }
    }
    Ok(())
}

/// Fetches the groups of a tenant with their namespaces, except the generated ones.
pub(crate) async fn stored_groups(
    api: &ApiClient,
    tenant: Option<&str>,
) -> anyhow::Result<Vec<(String, RuleGroup)>> {
    parse_listing(&api.request_plain((Method::GET, ALL_RULES), tenant, String::new()).await?)
}

/// Parses the groups by namespace that the API lists.
pub(crate) fn parse_listing(text: &str) -> anyhow::Result<Vec<(String, RuleGroup)>> {
    let mut groups = Vec::new();
    for (namespace, list) in documents::yaml::entries(&saturn_formats::yaml::read_document(text)?) {
        match parse_rule_node(&documents::as_rule_file(list.clone())) {
            Ok(file) => {
                groups.extend(file.groups.into_iter().map(|group| (namespace.text().to_owned(), group)))
            }
            Err(errors) => bail!("cannot read the stored rules of {}: {}", namespace.text(), errors[0].text),
        }
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespaces(files: &[(&str, &str)]) -> anyhow::Result<Vec<String>> {
        let mut checked = Vec::new();
        for (path, group) in files {
            let bytes = format!("groups: [{{name: {group}, rules: [{{record: a, expr: b}}]}}]").into();
            let file = InputFile { path: path.into(), below: None, bytes };
            file.documents()?.into_iter().for_each(|document| add_document(&mut checked, &file, document));
        }
        resolve_collisions(&mut checked)?;
        Ok(checked.into_iter().flat_map(|file| file.groups).map(|named| named.namespace).collect())
    }

    #[test]
    fn namespaces_change_only_where_names_collide() {
        let files = [
            ("r/a/x.yml", "g"),
            ("r/b/x.yml", "g"),
            ("s/b/x.yml", "g"),
            ("r/c/x.yml", "h"),
            ("r/a/y.yml", "g"),
        ];
        assert_eq!(namespaces(&files).unwrap(), ["a/x", "r/b/x", "s/b/x", "x", "y"]);
        let error = namespaces(&[("./a/x.yml", "g"), ("./a/x.yaml", "g")]).unwrap_err();
        assert!(error.to_string().contains("./a/x.yml and ./a/x.yaml both define the group"), "{error}");
    }

    #[test]
    fn other_documents_after_a_rule_file_are_ignored() -> anyhow::Result<()> {
        let (file, rules) = (tempfile::NamedTempFile::new()?, "rules: [{record: a, expr: b}]");
        std::fs::write(
            &file,
            format!("groups: [{{name: a, {rules}}}]\n---\nx: [\n---\ngroups: [{{name: b, {rules}}}]"),
        )?;
        let checked = load(&[file.path().into()], false)?.remove(0);
        assert_eq!((checked.rules, checked.mistakes.len(), checked.ignored_from_line), (2, 0, Some(2)));
        Ok(())
    }

    #[test]
    fn a_vmrule_beside_other_rules_is_read_only_on_request() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let add = |kind: &str| {
            let spec = "{groups: [{name: g, rules: [{record: a, expr: b}]}]}";
            let text = format!("apiVersion: v1\nkind: {kind}\nspec: {spec}");
            std::fs::write(folder.path().join(format!("{kind}.yaml")), text)
        };
        let count = |with_vmrules| load(&[folder.path().into()], with_vmrules).map(|files| files.len());

        add("VMRule")?;
        assert_eq!(count(false)?, 1);
        add("PrometheusRule")?;
        assert_eq!([count(false)?, count(true)?], [1, 2]);
        Ok(())
    }

    #[test]
    fn errors_in_manifests_have_the_line_of_the_file() -> anyhow::Result<()> {
        let text = "groups: []\n---\napiVersion: v1\nkind: PrometheusRule\nspec:\n  groups:\n  - name: a\n    rulez: []";
        let (file, mut checked) =
            (InputFile { path: "f".into(), below: None, bytes: text.into() }, Vec::new());
        file.documents()?.into_iter().for_each(|document| add_document(&mut checked, &file, document));
        assert_eq!((checked.len(), checked[0].mistakes[0].at.line), (1, 8));
        Ok(())
    }
}
