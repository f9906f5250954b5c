//! Reads an Alertmanager configuration file and the template files that it refers to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Args;
use saturn_ruler::alertmanager::config::AlertmanagerConfig;
use serde::{Deserialize, Serialize};

#[derive(Args)]
pub(crate) struct ConfigFiles {
    /// Configuration file of Alertmanager, or what `config get` or Mimir gives.
    pub(super) file: PathBuf,
    /// File with templates, besides those that the key `templates` names. Repeat it for further ones.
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

fn read_string(path: &Path) -> anyhow::Result<String> {
    String::from_utf8(crate::read(path)?).with_context(|| format!("{} is no text", path.display()))
}

impl ConfigFiles {
    pub(super) fn read(&self) -> anyhow::Result<(AlertmanagerConfig, ConfigBundle)> {
        let text = read_string(&self.file)?;
        let bundle = serde_saphyr::from_str::<ConfigBundle>(&text).ok();
        let has_templates = bundle.is_some();
        let mut texts =
            bundle.unwrap_or(ConfigBundle { alertmanager_config: text, template_files: BTreeMap::new() });
        let config = AlertmanagerConfig::parse(&texts.alertmanager_config)
            .with_context(|| format!("{} is invalid", self.file.display()))?;
        let mut paths = self.template.clone();
        for pattern in config.templates.iter().filter(|_| !has_templates) {
            let pattern = self.file.with_file_name(pattern).display().to_string();
            for path in glob::glob(&pattern).with_context(|| format!("templates: {pattern}"))? {
                paths.push(path?);
            }
        }
        for path in paths {
            let (name, text) = (path.file_name().unwrap_or_default().to_string_lossy(), read_string(&path)?);
            let known = texts.template_files.entry(name.to_string()).or_insert_with(|| text.clone());
            ensure!(*known == text, "two files with templates have the name {name}: rename one");
        }
        Ok((config, texts))
    }
}
