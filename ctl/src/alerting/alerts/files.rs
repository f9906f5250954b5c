//! Reads an Alertmanager configuration file and the template files that it refers to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Args;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use serde::{Deserialize, Serialize};

use super::secret_files::{MissingSecrets, SecretFiles};
use crate::documents::{self, Content, DocumentKind};
use crate::read;
use crate::terminal::output::print_stderr;

#[derive(Args)]
pub(crate) struct ConfigFiles {
    /// Alertmanager configuration file, the output of `config get` or Mimir's configuration API, a Secret with
    /// alertmanager.yaml, or - for standard input.
    pub(super) file: PathBuf,
    /// Template file, in addition to those listed under `templates`. Can be repeated.
    #[arg(long, value_name = "FILE")]
    template: Vec<PathBuf>,
}

/// A configuration with its templates, in the format of the API.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(rename = "Texts")]
pub(crate) struct ConfigBundle {
    pub(crate) alertmanager_config: String,
    #[serde(default)]
    pub(crate) template_files: BTreeMap<String, String>,
}

impl ConfigFiles {
    pub(super) fn read(&self, missing: MissingSecrets) -> anyhow::Result<(AlertmanagerConfig, ConfigBundle)> {
        ensure!(
            !self.file.is_dir(),
            "{} is a folder: expected a file, or use `saturnctl apply`",
            self.file.display()
        );
        let file = documents::read(std::slice::from_ref(&self.file))?.remove(0);
        let unreadable = || format!("cannot read {}", file.name());
        let documents = file.documents().with_context(unreadable)?;
        for document in &documents {
            document.check_readable(DocumentKind::Alertmanager)?;
        }

        let has_manifest =
            documents.iter().any(|one| matches!(one.content, Content::Alertmanager(_, Some(_))));
        let mut in_manifest = None;
        for (index, document) in documents.into_iter().enumerate() {
            match document.content {
                Content::Alertmanager(text, templates @ Some(_)) if in_manifest.is_none() => {
                    in_manifest = Some((document.origin, text.padded(), templates));
                }
                _ if index == 0 && !has_manifest => {}
                _ => document.report_skipped(),
            }
        }

        let (origin, text, templates) = match in_manifest {
            Some(found) => found,
            None => (file.name(), saturn_model::text::decode(&file.bytes)?.into_owned(), None),
        };
        let (config, mut bundle) = ConfigBundle::new((&origin, &file.path), text, templates)?;
        let secrets = SecretFiles { config_path: &file.path, tenant: None, missing };
        secrets.inline(&config, &mut bundle.alertmanager_config).context(origin)?;
        self.template.iter().try_for_each(|path| bundle.add_template(path))?;
        Ok((AlertmanagerConfig::load(&bundle.alertmanager_config)?, bundle))
    }
}

impl ConfigBundle {
    /// Parses a configuration from the file at `path`. Unless `templates` are given or the text is a bundle, this
    /// reads the template files that it names.
    pub(crate) fn new(
        (origin, path): (&str, &Path),
        text: String,
        templates: Option<Vec<(String, String)>>,
    ) -> anyhow::Result<(AlertmanagerConfig, Self)> {
        let bundle = saturn_formats::yaml::from_str::<Self>(&text).ok();
        let part = if bundle.is_some() { "alertmanager_config in " } else { "" };
        let has_templates = bundle.is_some() || templates.is_some();
        let template_files = templates.into_iter().flatten().collect();
        let mut bundle = bundle.unwrap_or(Self { alertmanager_config: text, template_files });
        let config = AlertmanagerConfig::load(&bundle.alertmanager_config)
            .with_context(|| format!("{part}{origin} is invalid"))?;
        for pattern in config.templates.iter().filter(|_| !has_templates) {
            let pattern = path.with_file_name(pattern).display().to_string();
            let matches =
                glob::glob(&pattern).with_context(|| format!("invalid templates path {pattern}"))?;
            let matches = matches.collect::<Result<Vec<_>, _>>()?;
            // Alertmanager accepts such a path too, so it is not an error.
            if matches.is_empty() {
                print_stderr(&format!("warning: templates path {pattern} matches no file\n"));
            }
            matches.iter().try_for_each(|path| bundle.add_template(path))?;
        }
        Ok((config, bundle))
    }

    fn add_template(&mut self, path: &Path) -> anyhow::Result<()> {
        let (name, text) = (path.file_name().unwrap_or_default().to_string_lossy(), read(path)?);
        let known = self.template_files.entry(name.to_string()).or_insert_with(|| text.clone());
        ensure!(*known == text, "two template files are named {name}: rename one");
        Ok(())
    }
}
