//! Settings of the archive.

use std::time::Duration;

use saturn_archive::{Bucket, Cipher, StorageClass};
use saturn_cluster::{SecretFile, Secrets};

use super::settings::{
    ARCHIVE_ALLOW_UNENCRYPTED, ARCHIVE_CACHE, ARCHIVE_KEY_FILE, ARCHIVE_LAG_MAX, ARCHIVE_RELEASE_ABOVE,
    ARCHIVE_RETENTION, ARCHIVE_STORAGE_CLASS, ARCHIVE_STORAGE_CLASS_AFTER, ARCHIVE_URL,
};
use super::value::Value;
use super::{ConfigError, RawSettings};

const MIB: u64 = 1 << 20;

/// The location and settings of the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ArchiveConfig {
    /// The URL has no credentials; those come from the environment.
    pub(crate) url: String,
    pub(super) secrets: Option<Secrets>,
    allows_unencrypted: bool,
    /// Retention of the archive. `None` means forever.
    pub(crate) retention: Option<Duration>,
    /// Maximum age of samples that are not archived.
    pub(crate) lag_max: Duration,
    /// The class of old days, if they have one of their own.
    pub(crate) storage_class: Option<StorageClass>,
    /// Size of the cache on disk.
    pub(crate) cache_bytes: u64,
    /// Disk usage above which archived days are evicted early.
    pub(crate) evict_above_percent: u64,
}

impl ArchiveConfig {
    /// `None` if there is no archive.
    pub(super) fn read(raw: &RawSettings) -> Result<Option<Self>, ConfigError> {
        let needs = [
            (ARCHIVE_KEY_FILE, ARCHIVE_URL),
            (ARCHIVE_STORAGE_CLASS, ARCHIVE_URL),
            (ARCHIVE_STORAGE_CLASS_AFTER, ARCHIVE_STORAGE_CLASS),
        ];
        for (flag, needed) in needs {
            // A saved copy of the effective settings has every default.
            let is_changed = raw.explicit(flag).is_some_and(|value| value.text != value.setting.default);
            if is_changed && raw.explicit(needed).is_none() {
                let text = format!("--{flag} has no effect without --{needed}: set both, or neither");
                return Err(ConfigError::Conflict(text));
            }
        }

        let Some(url) = raw.explicit(ARCHIVE_URL) else { return Ok(None) };
        let config = Self {
            url: url.text.clone(),
            secrets: raw.explicit(ARCHIVE_KEY_FILE).map(read_secrets).transpose()?,
            allows_unencrypted: raw.value(ARCHIVE_ALLOW_UNENCRYPTED).switch()?,
            retention: raw.value(ARCHIVE_RETENTION).retention()?,
            lag_max: raw.value(ARCHIVE_LAG_MAX).duration()?,
            storage_class: read_storage_class(raw, &url.text)?,
            cache_bytes: raw.value(ARCHIVE_CACHE).integer::<u64>()? * MIB,
            evict_above_percent: raw.value(ARCHIVE_RELEASE_ABOVE).integer()?,
        };
        config.open()?;
        Ok(Some(config))
    }

    /// Creates the client of the bucket, without sending a request.
    pub(crate) fn open(&self) -> Result<Bucket, ConfigError> {
        let secrets = self.secrets.as_ref().map(Secrets::expose).unwrap_or_default();
        Bucket::open(&self.url, Cipher::new(&secrets).allowing_unencrypted(self.allows_unencrypted))
            .map_err(|error| ConfigError::Conflict(format!("--{ARCHIVE_URL}: {error}")))
    }
}

fn read_storage_class(raw: &RawSettings, url: &str) -> Result<Option<StorageClass>, ConfigError> {
    let Some(name) = raw.explicit(ARCHIVE_STORAGE_CLASS) else { return Ok(None) };
    let after = raw.value(ARCHIVE_STORAGE_CLASS_AFTER).retention()?.unwrap_or(Duration::MAX);
    let class = StorageClass::new(url, &name.name()?, after);
    class.map(Some).map_err(|error| ConfigError::Conflict(format!("--{ARCHIVE_STORAGE_CLASS}: {error}")))
}

fn read_secrets(value: &Value) -> Result<Secrets, ConfigError> {
    let read = SecretFile::read(value.path()?);
    read.map(|file| file.secrets).map_err(|problem| {
        value.invalid(format!("a file with the archive encryption secret, but this file {problem}"))
    })
}
