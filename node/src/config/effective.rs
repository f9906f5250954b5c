//! The effective settings, as `/api/v1/status/flags` and `/api/v1/status/config` show them.
//!
//! Secrets are configured only by the paths of their files, so nothing here needs to be hidden.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::settings::{self, Kind};

/// Every flag with its value. The value is empty if the setting is unset and has no default.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct EffectiveSettings(pub(crate) Vec<(&'static str, String)>);

impl EffectiveSettings {
    /// The values by flag.
    pub(crate) fn flags(&self) -> BTreeMap<&str, &str> {
        self.0.iter().map(|(flag, text)| (*flag, text.as_str())).collect()
    }

    /// A configuration file with the same settings.
    pub(crate) fn yaml(&self) -> String {
        let mut yaml = String::new();
        let mut section = String::new();
        for (flag, text) in &self.0 {
            let setting = settings::named(flag);
            let Some(path) = setting.yaml_path().filter(|_| !text.is_empty()) else { continue };
            let text = match setting.kind {
                Kind::Integer => text.clone(),
                // A JSON string is a double-quoted YAML string.
                _ => serde_json::Value::from(text.as_str()).to_string(),
            };
            let (parent, key) = path.split_once('.').unwrap_or(("", &path));
            if parent != section {
                section = parent.to_owned();
                // Writing to a string cannot fail.
                let _ = writeln!(yaml, "{section}:");
            }
            let indent = if parent.is_empty() { "" } else { "  " };
            let _ = writeln!(yaml, "{indent}{key}: {text}");
        }
        yaml
    }
}
