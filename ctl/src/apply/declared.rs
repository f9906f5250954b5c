//! Reads and validates the files of `saturnctl apply`, without a server.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use saturn_aggregation::read_aggregation_rules;
use saturn_dashboards::LinkTemplates;
use saturn_formats::yaml::{self, tree::Node};
use saturn_model::{TenantId, TenantSelector};
use saturn_ring::REPLICATION_FACTORS;
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;

use super::inventory::Object;
use super::pruning::Mentions;
use super::settings::{ClusterSettings, KeySettings, TenantSettings, check_setting};
use super::tenant_folders;
use crate::alerting::alerts::files::ConfigBundle;
use crate::alerting::alerts::secret_files::{MissingSecrets, SecretFiles};
use crate::alerting::rules::{self, files::CheckedRuleFile, options::GroupOptions};
use crate::dashboard::files::DashboardFile;
use crate::documents::{self, Content, Document, GROUP_DEFAULTS, Input, InputFile, Unreadable};
use crate::slo;

/// Stands for the tenant of the command until that is known. No tenant has this name.
const UNSET_TENANT: &str = "";

/// The value of an object as the API takes it, and the file that declares it.
pub(super) struct Declaration {
    pub(super) origin: String,
    pub(super) text: String,
}

/// Everything that the files declare.
#[derive(Default)]
pub(crate) struct Declared {
    pub(super) replication_factor: Option<u8>,
    /// All objects but keys.
    pub(super) objects: BTreeMap<Object, Declaration>,
    /// The keys by name. Their files are read later, so that they need not exist for a check.
    pub(super) keys: BTreeMap<String, KeySettings>,
    pub(super) mentions: Mentions,
    /// Descriptions of the files and documents for other programs.
    pub(crate) skipped: Vec<String>,
    /// The errors of the input that may be for other programs. It may also declare objects, so nothing is pruned.
    pub(super) unreadable: Vec<String>,
    /// Lines to print about the rule groups.
    pub(super) rule_warnings: String,
    /// The names of the template files that Alertmanager configurations refer to.
    templates: Vec<String>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ReadOptions<'a> {
    /// The tenant that the command names. It overrides a tenant's folder that an argument leads into.
    pub(super) tenant: Option<&'a str>,
    pub(super) skips_unreadable: bool,
    pub(super) accepts_pyrra: bool,
    pub(super) groups: Option<&'a GroupOptions>,
    pub(super) missing_secrets: MissingSecrets,
}

/// The documents of one tenant whose names depend on each other.
#[derive(Default)]
struct TenantFiles {
    rules: Vec<CheckedRuleFile>,
    dashboards: Vec<DashboardFile>,
    /// The documents about SLOs, each with its origin.
    slos: Vec<(String, Node)>,
}

/// The tenant of a file below `tenants/NAME/`.
fn tenant_of(file: &InputFile, all: &[InputFile], options: ReadOptions<'_>) -> anyhow::Result<String> {
    let of_argument = tenant_folders::of_argument(file, all)
        .filter(|name| options.tenant.is_none_or(|tenant| tenant == name));
    match tenant_folders::below_argument(file).or(of_argument) {
        Some(name) => Ok(TenantId::new(&name).with_context(|| file.name())?.to_string()),
        None => Ok(UNSET_TENANT.into()),
    }
}

impl Declared {
    /// Reads files. The error lists the problems of all of them.
    pub(crate) fn read(input: &Input) -> anyhow::Result<Self> {
        Self::read_with(input, ReadOptions::default())
    }

    /// Whether it declares nothing but dashboards, and none of a particular tenant.
    pub(crate) fn has_only_dashboards(&self) -> bool {
        let is_dashboard =
            |object: &Object| matches!(object, Object::Dashboard(tenant, _) if tenant == UNSET_TENANT);
        self.replication_factor.is_none() && self.keys.is_empty() && self.objects.keys().all(is_dashboard)
    }

    pub(super) fn read_with(input: &Input, options: ReadOptions<'_>) -> anyhow::Result<Self> {
        let mut declared = Self { unreadable: input.inaccessible.clone(), ..Self::default() };
        if options.skips_unreadable {
            declared.skipped.append(&mut declared.unreadable);
        }

        let mut tenants = BTreeMap::<String, TenantFiles>::new();
        let mut errors = Vec::new();
        for file in &input.files {
            let documents = file.documents().with_context(|| file.name());
            match (tenant_of(file, &input.files, options), documents) {
                (Ok(tenant), Ok(documents)) => {
                    let of_tenant = tenants.entry(tenant.clone()).or_default();
                    if tenant != UNSET_TENANT || documents.is_empty() {
                        declared.mentions.documents.insert(tenant.clone());
                    }
                    for document in documents {
                        errors.extend(declared.add(file, document, &tenant, of_tenant, options).err());
                    }
                }
                (Err(error), _) | (_, Err(error)) => errors.push(error),
            }
        }

        for (tenant, mut files) in tenants {
            errors.extend(rules::files::apply_folder_defaults(&mut files.rules).err());
            if let Some(groups) = options.groups {
                rules::files::apply_options(&mut files.rules, groups);
                for (origin, _) in &files.slos {
                    errors.extend(groups.check_unused("SLOs").context(origin.clone()).err());
                }
            }
            errors.extend(declared.add_tenant(&tenant, files).err());
        }
        for file in &input.skipped {
            if !declared.refers_to(&file.path) {
                declared.skipped.push(file.to_string());
            }
        }

        let errors: Vec<String> = errors.iter().map(|error| format!("{error:#}")).collect();
        ensure!(errors.is_empty(), "nothing was changed, because of these errors:\n{}", errors.join("\n"));
        Ok(declared)
    }

    /// Whether a file is a template or holds a key.
    fn refers_to(&self, path: &Path) -> bool {
        self.templates.iter().any(|name| path.ends_with(name))
            || self
                .keys
                .values()
                .flat_map(|key| &key.file)
                .any(|file| file.canonicalize().ok() == path.canonicalize().ok())
    }

    fn add(
        &mut self,
        file: &InputFile,
        document: Document,
        tenant: &str,
        files: &mut TenantFiles,
        options: ReadOptions<'_>,
    ) -> anyhow::Result<()> {
        let accepts_vmrules = options.groups.is_some_and(|groups| groups.vmrules);
        let document = if accepts_vmrules { document.accept_vmrule() } else { document };
        let document = if options.accepts_pyrra { document.accept_pyrra() } else { document };

        if matches!(
            document.content,
            Content::Rules(..)
                | Content::Dashboard(_)
                | Content::Slo(_)
                | Content::Alertmanager(..)
                | Content::Links(_)
        ) {
            self.mentions.documents.insert(tenant.to_owned());
        }

        let origin = document.origin.clone();
        match document.content {
            Content::Rules(..) => rules::files::add_document(&mut files.rules, file, document),
            Content::Dashboard(json) => {
                files.dashboards.push(DashboardFile::new(
                    (file, origin, document.manifest),
                    json,
                    &files.dashboards,
                )?);
            }
            Content::Slo(root) => {
                ensure!(
                    GroupOptions::of_folder(&file.path)?.is_none(),
                    "{origin}: {GROUP_DEFAULTS} does not apply to SLOs: move them to another folder"
                );
                files.slos.push((origin, root));
            }
            Content::Alertmanager(text, templates) => {
                let (config, mut bundle) =
                    ConfigBundle::new((&origin, &file.path), text.padded(), templates)?;
                let secrets = SecretFiles {
                    config_path: &file.path,
                    tenant: (tenant != UNSET_TENANT).then_some(tenant),
                    missing: options.missing_secrets,
                };
                secrets.inline(&config, &mut bundle.alertmanager_config).with_context(|| origin.clone())?;
                self.templates.extend(bundle.template_files.keys().cloned());
                // Its position in the file is no change.
                bundle.alertmanager_config = bundle.alertmanager_config.trim_start_matches('\n').to_owned();
                let text = serde_saphyr::to_string(&bundle)?;
                TenantAlertmanagerConfig::parse_stored(&text).with_context(|| origin.clone())?;
                self.insert(Object::Alertmanager(tenant.to_owned()), Declaration { origin, text })?;
            }
            Content::Links(text) => {
                yaml::from_node::<LinkTemplates>(&text.read()?).with_context(|| origin.clone())?;
                let text = text.text.trim_start_matches('\n').to_owned();
                self.insert(Object::Links(tenant.to_owned()), Declaration { origin, text })?;
            }
            Content::Settings(text) => {
                self.add_settings(file, tenant, &text.read()?, options).context(origin)?
            }
            Content::VmRule(_) => self.skipped.push(format!("{origin}: {}", documents::SKIPPED_VMRULE)),
            Content::Pyrra(_) => self.skipped.push(format!("{origin}: {}", documents::SKIPPED_PYRRA)),
            Content::Foreign(what) => self.skipped.push(format!("{origin}: {what}")),
            Content::Unreadable(Unreadable { kind: None, problem }) if options.skips_unreadable => {
                self.skipped.push(format!("{origin}: {problem}"));
            }
            Content::Unreadable(Unreadable { kind, problem }) => {
                ensure!(kind.is_none() || options.skips_unreadable, "{origin}: {problem}");
                self.unreadable.push(format!("{origin}: {problem}"));
            }
            Content::Unknown(text) => {
                if file.path.extension().is_some_and(|extension| extension == "json") {
                    saturn_formats::json::from_str::<serde_json::Value>(&text.text)
                        .with_context(|| format!("{origin}: invalid JSON"))?;
                }
                let root = text.read().with_context(|| origin.clone())?;
                let key = documents::yaml::entries(&root)
                    .first()
                    .map(|(key, _)| format!("unknown key {:?}: ", key.text()));
                bail!(
                    "{origin}: line {}: {}expected rule groups, SLOs, an Alertmanager configuration, a dashboard, a \
                     Kubernetes manifest, or the keys links, replication_factor, defaults, tenants or keys",
                    root.at.line,
                    key.unwrap_or_default()
                );
            }
        }
        Ok(())
    }

    fn add_tenant(
        &mut self,
        tenant: &str,
        TenantFiles { mut rules, dashboards, slos }: TenantFiles,
    ) -> anyhow::Result<()> {
        let errors: String =
            rules.iter().filter(|file| !file.mistakes.is_empty()).map(rules::describe).collect();
        ensure!(errors.is_empty(), "{}", errors.trim_end());
        rules::files::resolve_collisions(&mut rules)?;
        for file in rules {
            self.rule_warnings += &rules::load_warnings(&file);
            for named in file.groups.into_iter().filter(|named| !named.group.rules.is_empty()) {
                let declaration = Declaration { origin: file.file.clone(), text: named.group.to_yaml() };
                self.insert(
                    Object::RuleGroup(tenant.to_owned(), named.namespace, named.group.name),
                    declaration,
                )?;
            }
        }
        for (origin, slo) in slo::convert(&slos)? {
            let declaration = Declaration { origin: origin.to_owned(), text: slo.to_yaml() };
            self.insert(Object::Slo(tenant.to_owned(), slo.id()), declaration)?;
        }
        for DashboardFile { origin, uid, json, .. } in dashboards {
            self.insert(
                Object::Dashboard(tenant.to_owned(), uid),
                Declaration { origin, text: json.to_string() },
            )?;
        }
        Ok(())
    }

    fn add_settings(
        &mut self,
        file: &InputFile,
        tenant: &str,
        root: &Node,
        options: ReadOptions<'_>,
    ) -> anyhow::Result<()> {
        let settings: ClusterSettings = yaml::from_node(root)?;
        if tenant != UNSET_TENANT {
            settings.check_within(tenant)?;
        }

        let mentioned = self.mentions.settings.get_or_insert_default();
        mentioned.extend(documents::yaml::get(root, "defaults").map(|_| None));
        mentioned.extend(settings.tenants.keys().cloned().map(Some));
        mentioned.extend(settings.keys.values().flat_map(KeySettings::owners));

        if let Some(factor) = settings.replication_factor {
            ensure!(REPLICATION_FACTORS.contains(&factor), "replication_factor: expected 1, 3 or 5");
            ensure!(self.replication_factor.replace(factor).is_none(), "replication_factor is set twice");
        }
        self.add_tenant_settings(file, None, settings.defaults, root, options)?;
        for (tenant, own) in settings.tenants {
            TenantId::new(&tenant).context("tenants")?;
            self.add_tenant_settings(file, Some(tenant), own, root, options)?;
        }
        for (name, mut key) in settings.keys {
            key.check().with_context(|| locate(root, &["keys", &name]).0)?;
            key.file = key.file.map(|relative| file.path.with_file_name(relative));
            ensure!(self.keys.insert(name.clone(), key).is_none(), "key {name:?} is declared twice");
        }
        Ok(())
    }

    fn add_tenant_settings(
        &mut self,
        file: &InputFile,
        tenant: Option<String>,
        own: TenantSettings,
        root: &Node,
        options: ReadOptions<'_>,
    ) -> anyhow::Result<()> {
        let path = tenant.as_ref().map_or_else(|| vec!["defaults"], |tenant| vec!["tenants", tenant]);
        for (name, text) in &own.settings {
            let at = || locate(root, &[&path[..], &["settings", name]].concat()).0;
            let (name, text) = check_setting(name, text).with_context(at)?;
            self.insert(Object::Setting(tenant.clone(), name), Declaration { origin: file.name(), text })?;
        }
        if let Some(node) = own.ingest.and(locate(root, &[&path[..], &["ingest"]].concat()).1) {
            let rules = read_aggregation_rules(node)?;
            ensure!(
                tenant.is_some() || rules.all().is_empty(),
                "line {}: defaults cannot have aggregation rules",
                node.at.line
            );
            if let Some(groups) = options.groups.filter(|_| !rules.all().is_empty()) {
                groups.check_unused("aggregation rules")?;
            }
            let text = documents::yaml::format(node, |_| false);
            self.insert(Object::Ingest(tenant.clone()), Declaration { origin: file.name(), text })?;
        }

        let at = |keys: &[&str]| locate(root, &[&path[..], keys].concat());
        let mut declare = |object, text| self.insert(object, Declaration { origin: file.name(), text });
        for rule in own.blocked_queries {
            let pattern = rule.pattern().with_context(|| at(&["blocked_queries"]).0)?;
            declare(Object::BlockedQuery(tenant.clone(), pattern), rule.reason)?;
        }
        let Some(name) = &tenant else {
            ensure!(
                own.rule_sources.is_empty() && own.agent_configs.is_empty(),
                "{}: only a tenant can have rule_sources and agent_configs",
                at(&[]).0
            );
            return Ok(());
        };
        for source in own.rule_sources.iter().filter(|source| *source != name) {
            TenantSelector::new(source).with_context(|| at(&["rule_sources"]).0)?;
            declare(Object::RuleSource(name.clone(), source.clone()), source.clone())?;
        }
        for (config, settings) in own.agent_configs {
            let (place, node) = at(&["agent_configs", &config, "config"]);
            let rollout = settings.rollout(node.unwrap_or(root)).context(place)?;
            declare(Object::AgentConfig(name.clone(), config), serde_json::to_string(&rollout)?)?;
        }
        Ok(())
    }

    fn insert(&mut self, object: Object, declaration: Declaration) -> anyhow::Result<()> {
        match self.objects.entry(object) {
            Entry::Vacant(entry) => _ = entry.insert(declaration),
            Entry::Occupied(entry) => {
                let object = entry.key().to_string();
                let object = object.strip_suffix(" of tenant ").unwrap_or(&object);
                bail!("{} and {} both declare the {object}", entry.get().origin, declaration.origin)
            }
        }
        Ok(())
    }

    /// All objects but keys.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.keys()
    }

    /// Whether some objects are not below `tenants/NAME/`.
    pub(crate) fn needs_tenant(&self) -> bool {
        self.objects().any(|object| object.tenant() == Some(UNSET_TENANT))
    }

    /// Whether some documents are not below `tenants/NAME/`, even if they declare nothing.
    pub(super) fn mentions_unset_tenant(&self) -> bool {
        self.mentions.documents.contains(UNSET_TENANT)
    }

    /// Sets the tenant of the objects that are not below `tenants/NAME/`.
    pub(crate) fn set_tenant(&mut self, name: &str) -> anyhow::Result<()> {
        TenantId::new(name)?;
        if self.mentions.documents.remove(UNSET_TENANT) {
            self.mentions.documents.insert(name.to_owned());
        }
        for (mut object, declaration) in std::mem::take(&mut self.objects) {
            if let Some(tenant) = tenant_field(&mut object).filter(|tenant| *tenant == UNSET_TENANT) {
                name.clone_into(tenant);
            }
            self.insert(object, declaration)?;
        }
        Ok(())
    }

    /// Adds the objects of `other`.
    pub(crate) fn merge(&mut self, other: Self) -> anyhow::Result<()> {
        other.objects.into_iter().try_for_each(|(object, declaration)| self.insert(object, declaration))
    }
}

pub(super) fn tenant_field(object: &mut Object) -> Option<&mut String> {
    match object {
        Object::Alertmanager(tenant)
        | Object::RuleGroup(tenant, ..)
        | Object::Links(tenant)
        | Object::Slo(tenant, _)
        | Object::Dashboard(tenant, _) => Some(tenant),
        _ => None,
    }
}

/// Returns the line and the keys of a path for an error, and the value at the path.
fn locate<'a>(root: &'a Node, path: &[&str]) -> (String, Option<&'a Node>) {
    let node = path.iter().try_fold(root, |node, key| documents::yaml::get(node, key));
    (format!("line {}: {}", node.unwrap_or(root).at.line, path.join(".")), node)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;
    use crate::apply::pruning::Prune;

    fn read(files: &[(&str, &str)]) -> anyhow::Result<Declared> {
        read_with(files, ReadOptions::default())
    }

    fn read_with(files: &[(&str, &str)], options: ReadOptions<'_>) -> anyhow::Result<Declared> {
        let file = |(path, text): &(&str, &str)| InputFile {
            path: path.into(),
            below: Some(path.into()),
            bytes: text.as_bytes().into(),
        };
        Declared::read_with(&Input { files: files.iter().map(file).collect(), ..Input::default() }, options)
    }

    #[test]
    fn each_flag_for_rules_applies_to_all_that_record_series_or_is_rejected() -> anyhow::Result<()> {
        let rules = "groups: [{name: g, rules: [{alert: A, expr: b}]}]";
        let manifest = |version: &str, kind: &str, rest: &str| {
            format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: m}}, {rest}}}")
        };
        let slo = "{version: prometheus/v1, service: s, slos: [{name: o, objective: 99, \
                   sli: {raw: {error_ratio_query: 'avg_over_time(e[{{.window}}])'}}}]}";
        let pyrra =
            "spec: {target: '99', window: 4w, indicator: {ratio: {errors: {metric: e}, total: {metric: t}}}}";
        let groups = [
            rules.to_owned(),
            manifest("monitoring.coreos.com/v1", "PrometheusRule", &format!("spec: {{{rules}}}")),
            manifest("operator.victoriametrics.com/v1beta1", "VMRule", &format!("spec: {{{rules}}}")),
            manifest("v1", "ConfigMap", &format!("data: {{a.yml: '{rules}'}}")),
        ];
        let generators = [
            slo.to_owned(),
            manifest("v1", "ConfigMap", &format!("data: {{a.yml: {slo:?}}}")),
            manifest("pyrra.dev/v1alpha1", "ServiceLevelObjective", pyrra),
            "tenants: {a: {ingest: {aggregation: [{match: x, by: [], outputs: [sum]}]}}}".to_owned(),
        ];
        let passive = [
            "{route: {receiver: a}, receivers: [{name: a}]}",
            r#"{"title": "a", "panels": []}"#,
            "links: [{preset: jaeger, url: 'https://j'}]",
            "tenants: {a: {settings: {retention: 3d}, ingest: {ha_pairs: {enabled: no}}}}",
        ];
        let relabeling = tempfile::NamedTempFile::new()?;
        std::fs::write(&relabeling, "[{action: labeldrop, regex: replica}]")?;

        for (flag, key) in [
            ("--shadow", "shadow: true"),
            ("--external-label=site=eu", "external_labels:"),
            ("--input-filter={site='eu'}", "input_filter:"),
            (&format!("--alert-relabel-configs={}", relabeling.path().display()), "alert_relabel_configs:"),
        ] {
            let command = GroupOptions::augment_args(clap::Command::new("apply"));
            let flags = GroupOptions::from_arg_matches(&command.try_get_matches_from([
                "apply",
                "--vmrules",
                flag,
            ])?)?;
            let plain = ReadOptions { accepts_pyrra: true, ..ReadOptions::default() };
            let flagged = ReadOptions { groups: Some(&flags), ..plain };
            let texts = |text: &str, options| {
                let objects = read_with(&[("x.yml", text)], options)?.objects;
                anyhow::Ok(Vec::from_iter(objects.into_values().map(|declaration| declaration.text)))
            };

            for text in &groups {
                assert!(texts(text, flagged)?[0].contains(key), "{flag}: {text}");
            }
            for text in &generators {
                assert_eq!(texts(text, plain)?.len(), 1, "{text}");
                let error = texts(text, flagged).expect_err(text).to_string();
                assert!(error.contains(flag.split('=').next().unwrap()), "{error}");
            }
            for text in passive {
                assert_eq!(texts(text, flagged)?, texts(text, plain)?, "{flag}: {text}");
            }
        }
        Ok(())
    }

    #[test]
    fn files_prune_only_in_the_tenants_that_they_mention() -> anyhow::Result<()> {
        let old = [
            Object::Links("a".into()),
            Object::Links("b".into()),
            Object::Links("unnamed".into()),
            Object::Ingest(Some("a".into())),
            Object::Ingest(Some("b".into())),
            Object::Ingest(None),
        ];
        let folder = ("tenants/a/x.yml", "groups: []");
        let settings = ("cluster.yml", "tenants: {b: {}}");
        for (files, expected) in [
            (vec![folder], vec![0]),
            (vec![settings], vec![4]),
            (vec![folder, settings], vec![0, 3, 4]),
            (vec![("x.yml", "groups: []"), ("cluster.yml", "defaults: {}")], vec![2, 5]),
        ] {
            let mut declared = read(&files)?;
            declared.set_tenant("unnamed")?;
            let prune = Prune::Mentioned(declared.mentions);
            assert_eq!(
                Vec::from_iter((0..old.len()).filter(|at| prune.includes(&old[*at], &[]))),
                expected,
                "{files:?}"
            );
        }
        Ok(())
    }

    #[test]
    fn folders_name_the_tenants() -> anyhow::Result<()> {
        let rules = "groups: [{name: g, rules: [{record: a, expr: b}]}]";
        let settings = "tenants: {b: {settings: {retention_5m: 7d, suspended: false}, ingest: {ha_pairs: {enabled: no}}}}";
        let mut declared =
            read(&[("x.yml", rules), ("tenants/a/more/x.yml", rules), ("tenants/s.yml", settings)])?;
        declared.set_tenant("demo")?;
        let names: Vec<_> = declared.objects.keys().map(Object::to_string).collect();
        let expected = [
            "setting retention_5m of tenant b",
            "setting suspended of tenant b",
            "ingest settings of tenant b",
            "rule group x/g of tenant a",
            "rule group x/g of tenant demo",
        ];
        assert_eq!(names, expected);
        Ok(())
    }

    #[test]
    fn typos_that_hide_a_document_stop_pruning_and_valid_foreign_files_do_not() {
        let stops_pruning = |text: &str| !read(&[("x.yml", text)]).is_ok_and(|all| all.unreadable.is_empty());
        let secret = "{apiVersion: v1, kind: Secret, stringData: {alertmanager.yml: '{route: {receiver: a}, receivers: [{name: a}]}'}}";
        assert!(!stops_pruning(secret));
        for (right, wrong) in
            [("stringData", "stringdata"), ("Secret", "secret"), ("alertm", "alerm"), (".yml", ".yl")]
        {
            assert!(stops_pruning(&secret.replace(right, wrong)), "{wrong}");
        }
        assert!(stops_pruning("{apiVersion: dashboard.grafana.app/v1, kind: dashboard, spec: {}}"));
        assert!(stops_pruning("{apiVersion: slth.slok.dev/v1, kind: PrometheusServiceLevel, spec: {}}"));

        for entry in [
            "alertmanager.yml: '[{targets: [a]}]'",
            "a.yml: 'schemaVersion: 2'",
            "a.yml: '{group: a, allowed_groups: [], rules: []}'",
        ] {
            assert!(
                !stops_pruning(&format!("{{apiVersion: v1, kind: ConfigMap, data: {{{entry}}}}}")),
                "{entry}"
            );
        }
    }

    #[test]
    fn settings_in_the_folder_of_a_tenant_affect_no_other() {
        let own =
            "{tenants: {a: {settings: {retention: 3d}}}, keys: {k: {file: k, scopes: [read], tenants: [a]}}}";
        assert!(read(&[("tenants/a/x.yml", own)]).is_ok());

        for text in [
            "replication_factor: 1",
            "defaults: {settings: {retention: 3d}}",
            "defaults: {ingest: {ha_pairs: {enabled: no}}}",
            "defaults: {blocked_queries: [{query: up, reason: r}]}",
            "tenants: {b: {settings: {retention: 3d}}}",
            "tenants: {a: {rule_sources: [b]}}",
            "keys: {k: {file: k, scopes: [read], tenants: [a, b]}}",
            "keys: {k: {file: k, scopes: [admin], all_tenants: true}}",
        ] {
            let error = read(&[("tenants/a/x.yml", text)]).err().expect(text).to_string();
            assert!(error.contains("is not limited to tenant a"), "{error}");
        }
    }

    #[test]
    fn booleans_ignore_case() {
        assert_eq!(check_setting("suspended", "FALSE").unwrap().1, "no");
    }

    #[test]
    fn broken_json_is_not_reported_as_an_unknown_key() {
        let error = read(&[("d.json", r#"{"title": "a",}"#)]).err().unwrap().to_string();
        assert!(error.contains("d.json: invalid JSON"), "{error}");
    }

    #[test]
    fn errors_name_the_file_and_the_key() {
        for (text, expected) in [
            ("replication_factor: 2", "f.yml: replication_factor: expected 1, 3 or 5"),
            (
                "tenants:\n  a:\n    settings: {retention: long}",
                "f.yml: line 3: tenants.a.settings.retention: invalid value \"long\"",
            ),
            ("defaults: {settings: {retentoin: 1d}}", "defaults.settings.retentoin: unknown setting"),
            (
                "defaults: {settings: {retention: 1s}}",
                "defaults.settings.retention: invalid value 1s: expected",
            ),
            ("defaults: {ingest: {ha_pair: {}}}", "unknown key \"ha_pair\""),
            (
                "tenants:\n  a:\n    ingest:\n      aggregation:\n        - {match: x, outputs: [sum]}",
                "f.yml: line 5: aggregation[0]: expected either by or without",
            ),
            ("keys: {a: {file: b, scopes: [write]}}", "keys.a: expected either tenants or all_tenants"),
            ("keys: {a: {file: b, scopes: [wirte], tenants: [c]}}", "keys.a.scopes[0]"),
            ("keys: {a: {scopes: [write], tenants: [c]}}", "keys.a: expected either file or hash"),
            ("keys: {a: {hash: saturn_a_b, scopes: [write], tenants: [c]}}", "keys.a: invalid hash"),
            ("keys: {a: {file: b, scopes: [write], tenants: [c], expires: 30d}}", "keys.a: invalid expires"),
            ("keys: {a: {file: b, scopes: [write], tenants: [c], settings: {shards: 1}}}", "unknown setting"),
            ("defaults: {blocked_queries: [{reason: r}]}", "blocked_queries: expected either query or regex"),
            ("defaults: {blocked_queries: [{regex: '(', reason: r}]}", "defaults.blocked_queries: "),
            ("defaults: {rule_sources: [a]}", "only a tenant can have rule_sources"),
            ("tenant: {}", "f.yml: line 1: unknown key \"tenant\": expected rule groups"),
            ("groups: [{name: g, rules: [{record: a, expr: '('}]}]", "f.yml:1:46: group \"g\""),
            ("route: {receiver: missing}", "f.yml is invalid"),
            ("{\"panels\": []}", "f.yml: invalid dashboard"),
            (
                "defaults: {settings: {shards: 1}}\n---\ndefaults: {settings: {shards: 2}}",
                "both declare the setting shards",
            ),
        ] {
            let error = format!("{:#}", read(&[("f.yml", text)]).err().expect(text));
            assert!(error.contains(expected), "{error}");
        }
    }
}
