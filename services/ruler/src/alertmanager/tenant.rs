//! Parses and validates a tenant's upload: an Alertmanager configuration and its templates.
//!
//! The format is that of Mimir and Cortex: `{template_files: {name: text}, alertmanager_config: "<yaml>"}`.

use std::collections::BTreeMap;

use saturn_model::{TimestampMs, work};

use super::check::template_errors;
use super::config::{AlertmanagerConfig, InvalidConfig};
use super::payloads::RenderContext;
use super::yaml::{self, Decoder, KeyStatus};
use crate::template::NotificationTemplates;

/// A tenant's parsed and validated Alertmanager configuration. The server stores the original text.
#[derive(Clone, Debug)]
pub struct TenantAlertmanagerConfig {
    /// The Alertmanager configuration.
    pub config: AlertmanagerConfig,
    /// The templates, including the defaults.
    pub templates: NotificationTemplates,
    /// Warnings about settings that are deprecated or have no effect.
    pub warnings: Vec<String>,
}

impl TenantAlertmanagerConfig {
    /// Parses an upload. In addition to Alertmanager's checks, no key may refer to a file,
    /// and all templates must expand for an example alert.
    pub fn parse(text: &str, now: TimestampMs) -> Result<Self, InvalidConfig> {
        let parsed = Self::parse_stored(text)?;
        let context = RenderContext {
            templates: &parsed.templates,
            external_url: "http://saturn.example.com",
            acknowledge_url: "http://saturn.example.com/link",
            page_url: "http://saturn.example.com/#/alerts",
            now,
        };
        let errors = template_errors(&parsed.config, context);
        work::check().map_err(|error| invalid(error.to_string()))?;
        if errors.is_empty() { Ok(parsed) } else { Err(invalid(errors.join("\n"))) }
    }

    /// Parses an upload that was accepted before, without expanding its templates.
    pub fn parse_stored(text: &str) -> Result<Self, InvalidConfig> {
        let (files, config) = decode_upload(text)
            .map_err(|error| InvalidConfig(format!("error unmarshalling Alertmanager config: {error}")))?;
        if config.trim().is_empty() {
            let error = "configuration provided is empty, if you'd like to remove your configuration please use the delete \
                         configuration endpoint";
            return Err(invalid(error.to_owned()));
        }
        let config = AlertmanagerConfig::load(&config).map_err(|error| invalid(error.0))?;
        let unsupported = config.unsupported_features();
        if !unsupported.is_empty() {
            return Err(invalid(unsupported.join("\n")));
        }
        let templates =
            NotificationTemplates::new(files.iter().map(|(name, text)| (name.as_str(), text.as_str())))
                .map_err(|error| invalid(error.to_string()))?;
        let mut warnings = config.warnings().to_vec();
        if files.is_empty() && !config.templates.is_empty() {
            warnings.push(
                "templates is ignored: no template file was uploaded with the configuration".to_owned(),
            );
        }
        Ok(Self { config, templates, warnings })
    }
}

fn invalid(error: String) -> InvalidConfig {
    InvalidConfig(format!("error validating Alertmanager config: {error}"))
}

fn decode_upload(text: &str) -> Result<(BTreeMap<String, String>, String), String> {
    let (mut files, mut config) = (BTreeMap::new(), String::new());
    let Some(root) = yaml::parse(text)? else {
        return Ok((files, config));
    };
    let mut decoder = Decoder::default();
    decoder.fields(&root, "alertmanager.UserConfig", |decoder, key, value| {
        match key {
            "template_files" => files = decoder.string_map(value)?,
            "alertmanager_config" => config = decoder.string(value),
            _ => return Ok(KeyStatus::Unknown),
        }
        Ok(KeyStatus::Decoded)
    })?;
    decoder.finish().map_err(|error| decoder.explain(&root, &error))?;
    Ok((files, config))
}
