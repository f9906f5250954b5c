//! Reads an Alertmanager configuration file and the template files that it refers to.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use serde::{Deserialize, Serialize};

use crate::read;
use crate::terminal::output::print_stderr;

#[derive(Args)]
pub(crate) struct ConfigFiles {
    /// Alertmanager configuration file, or the output of `config get` or Mimir's configuration API.
    pub(super) file: PathBuf,
    /// Template file, in addition to those listed under `templates`. Can be repeated.
    #[arg(long, value_name = "FILE")]
    template: Vec<PathBuf>,
}

/// A configuration with its templates, in the format of the API.
#[derive(Deserialize, Serialize)]
#[serde(rename = "Texts")]
pub(super) struct ConfigBundle {
    alertmanager_config: String,
    #[serde(default)]
    pub(super) template_files: BTreeMap<String, String>,
}

impl ConfigFiles {
    pub(super) fn read(&self) -> anyhow::Result<(AlertmanagerConfig, ConfigBundle)> {
        let text = read(&self.file)?;
        let bundle = saturn_formats::yaml::from_str::<ConfigBundle>(&text).ok();
        let has_templates = bundle.is_some();
        let mut texts =
            bundle.unwrap_or(ConfigBundle { alertmanager_config: text, template_files: BTreeMap::new() });
        let part = if has_templates { "alertmanager_config in " } else { "" };
        let config = AlertmanagerConfig::load(&texts.alertmanager_config)
            .with_context(|| format!("{part}{} is invalid", self.file.display()))?;
        let mut paths = self.template.clone();
        for pattern in config.templates.iter().filter(|_| !has_templates) {
            let pattern = self.file.with_file_name(pattern).display().to_string();
            let matches =
                glob::glob(&pattern).with_context(|| format!("invalid templates path {pattern}"))?;
            let matches = matches.collect::<Result<Vec<_>, _>>()?;
            // Alertmanager accepts such a path too, so it is not an error.
            if matches.is_empty() {
                print_stderr(&format!("warning: templates path {pattern} matches no file\n"));
            }
            paths.extend(matches);
        }
        for path in paths {
            let (name, text) = (path.file_name().unwrap_or_default().to_string_lossy(), read(&path)?);
            let known = texts.template_files.entry(name.to_string()).or_insert_with(|| text.clone());
            ensure!(*known == text, "two template files are named {name}: rename one");
        }
        Ok((config, texts))
    }
}
