//! Reads the sources file, which configures socket listeners and Kafka topics.

use saturn_ingest::SourcesConfig;

use super::settings::SOURCES_FILE;
use super::{ConfigError, RawSettings};

pub(super) fn read(raw: &RawSettings) -> Result<SourcesConfig, ConfigError> {
    let Some(path) = raw.explicit(SOURCES_FILE).map(|value| value.path()).transpose()? else {
        return Ok(SourcesConfig::default());
    };
    let invalid = |reason: String| {
        ConfigError::Conflict(format!("cannot use {} (--{SOURCES_FILE}): {reason}", path.display()))
    };
    let text = saturn_formats::text_file::read(&path).map_err(|error| invalid(error.to_string()))?;
    saturn_formats::yaml::from_str(&text).map_err(|error| invalid(error.to_string()))
}
