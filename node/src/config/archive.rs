//! Settings of the archive.

use std::time::Duration;

use saturn_archive::{Bucket, Cipher};
use saturn_cluster::{SecretFile, Secrets};

use super::settings::{
    ARCHIVE_ALLOW_UNENCRYPTED, ARCHIVE_CACHE, ARCHIVE_KEY_FILE, ARCHIVE_RELEASE_ABOVE, ARCHIVE_RETENTION,
    ARCHIVE_URL,
};
use super::value::Value;
use super::{ConfigError, Given};

const MIB: u64 = 1 << 20;

/// The location and settings of the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ArchiveConfig {
    /// The URL has no credentials; those come from the environment.
    pub(crate) url: String,
    secrets: Option<Secrets>,
    allows_unencrypted: bool,
    /// Retention of the archive. `None` means forever.
    pub(crate) kept: Option<Duration>,
    /// Size of the cache on disk.
    pub(crate) cache_bytes: u64,
    /// Disk usage above which archived days are evicted early.
    pub(crate) release_above_percent: u64,
}

impl ArchiveConfig {
    /// `None` if there is no archive.
    pub(super) fn read(given: &Given) -> Result<Option<Self>, ConfigError> {
        let Some(url) = given.set(ARCHIVE_URL) else {
            return match given.set(ARCHIVE_KEY_FILE) {
                None => Ok(None),
                Some(_) => {
                    let text = format!(
                        "--{ARCHIVE_KEY_FILE} has no effect without --{ARCHIVE_URL}: set both, or neither"
                    );
                    Err(ConfigError::Conflict(text))
                }
            };
        };
        let config = Self {
            url: url.text.clone(),
            secrets: given.set(ARCHIVE_KEY_FILE).map(read_secrets).transpose()?,
            allows_unencrypted: given.value(ARCHIVE_ALLOW_UNENCRYPTED).switch()?,
            kept: given.value(ARCHIVE_RETENTION).kept()?,
            cache_bytes: given.value(ARCHIVE_CACHE).integer::<u64>()? * MIB,
            release_above_percent: given.value(ARCHIVE_RELEASE_ABOVE).integer()?,
        };
        config.open().map_err(ConfigError::Conflict)?;
        Ok(Some(config))
    }

    /// Creates the client of the bucket, without sending a request.
    pub(crate) fn open(&self) -> Result<Bucket, String> {
        let secrets = self.secrets.as_ref().map(Secrets::expose).unwrap_or_default();
        Bucket::open(&self.url, Cipher::new(&secrets).allowing_unencrypted(self.allows_unencrypted))
            .map_err(|error| format!("--{ARCHIVE_URL}: {error}"))
    }
}

fn read_secrets(value: &Value) -> Result<Secrets, ConfigError> {
    let read = SecretFile::read(value.path()?);
    read.map(|file| file.secrets).map_err(|problem| {
        value.refused(format!("a file with a secret for the archive, but this file {problem}"))
    })
}
