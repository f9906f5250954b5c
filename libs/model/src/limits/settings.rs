//! The settings that tenants and API keys can have, with their units, bounds and defaults.

use std::sync::LazyLock;

use super::{LIMIT_SETTINGS, Limits};
use crate::{Tier, parse_bytes};

/// A day in milliseconds.
pub const DAY_MS: u64 = 24 * 3_600_000;
/// The value of a [`SettingUnit::Retention`] setting that means forever.
pub const FOREVER: u64 = u64::MAX;

/// Name of the setting for how long samples are kept.
pub const RETENTION: &str = "retention";
/// Name of the setting for the retention of the 30-minute downsampling tier.
pub const RETENTION_30M: &str = Tier::THIRTY_MINUTES.setting();
/// Name of the setting for the retention of the 6-hour downsampling tier.
pub const RETENTION_6H: &str = Tier::SIX_HOURS.setting();
/// Name of the setting that says whether downsampled data has quantile sketches.
pub const QUANTILE_SKETCHES: &str = "quantile_sketches";
/// Name of the setting for how long the archive keeps a tenant's samples.
pub const ARCHIVE_RETENTION: &str = "archive_retention";
/// Name of the setting for the label that divides a tenant's usage into groups, such as teams.
pub const USAGE_LABEL: &str = "usage_label";
/// Name of the setting for the series limit of each of those groups.
pub const SERIES_PER_GROUP_MAX: &str = "series_per_group_max";
/// The value of a [`SettingUnit::Label`] setting that has no label.
pub const NO_LABEL: &str = "none";
/// Name of the setting that says when a replica acknowledges a write.
pub const DURABILITY: &str = "durability";
/// Name of the setting for the number of shards.
pub const SHARDS: &str = "shards";
/// Name of the setting that rejects all requests of a tenant.
pub const SUSPENDED: &str = "suspended";
/// Name of the setting that says whether clients over their rate limit should retry.
pub const DELAY_WRITES: &str = "delay_writes";
/// Name of the setting that enables the Parquet export of the tenant's samples to the archive.
pub const PARQUET_EXPORT: &str = "open_table";
/// Name of the setting that says whose conventions the names of ingested series follow.
pub const NAMING: &str = "naming";
/// Name of the setting for the time between two verifications of a tenant's copy in another region.
pub const STANDBY_VERIFY_INTERVAL: &str = "standby_verify_interval";
/// The value of a [`SettingUnit::Count`] or [`SettingUnit::Bytes`] setting that means no limit, where the
/// setting allows it.
pub const UNLIMITED: u64 = u64::MAX;

/// The unit of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingUnit {
    /// A plain number.
    Count,
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Duration,
    /// Milliseconds, or [`FOREVER`].
    Retention,
    /// 0: acknowledge after fdatasync. 1: acknowledge after the write to the WAL, which is synced at an
    /// interval.
    Durability,
    /// 0: no; 1: yes.
    Boolean,
    /// 0: the names of Prometheus; 1: those of VictoriaMetrics.
    Naming,
    /// 0: no label. 1: the label that the stored name has in braces, as in `usage_label{team}`.
    Label,
}

/// The definition of a setting of tenants or API keys.
#[derive(Clone, Copy, Debug)]
pub struct TenantSetting {
    /// The setting's name.
    pub name: &'static str,
    /// The unit of its value.
    pub unit: SettingUnit,
    /// The minimum value.
    pub min: u64,
    /// The maximum value.
    pub max: u64,
    /// Help text for operators.
    pub help: &'static str,
}

/// Every setting, in the order in which they are shown.
pub static TENANT_SETTINGS: LazyLock<Vec<TenantSetting>> =
    LazyLock::new(|| [OTHER_SETTINGS, LIMIT_SETTINGS].concat());

/// The settings that are not [`Limits`].
const OTHER_SETTINGS: &[TenantSetting] = &[
    TenantSetting {
        name: RETENTION,
        unit: SettingUnit::Retention,
        min: 2 * 3_600_000,
        max: 876_000 * 3_600_000,
        help: "Retention of raw samples, applied in whole days.",
    },
    tier_retention(Tier::ONE_MINUTE, "Retention of the 1m downsampling tier. 0s: disabled."),
    tier_retention(
        Tier::FIVE_MINUTES,
        "Retention of the 5m downsampling tier, for series sampled every few seconds. 0s: disabled.",
    ),
    tier_retention(
        Tier::THIRTY_MINUTES,
        "Retention of the 30m downsampling tier. Never shorter than retention.",
    ),
    tier_retention(Tier::ONE_HOUR, "Retention of the 1h downsampling tier. 0s: disabled."),
    tier_retention(Tier::SIX_HOURS, "Retention of the 6h downsampling tier. Never shorter than retention."),
    tier_retention(Tier::ONE_DAY, "Retention of the 1d downsampling tier. 0s: disabled."),
    TenantSetting {
        name: ARCHIVE_RETENTION,
        unit: SettingUnit::Retention,
        min: 2 * 3_600_000,
        max: 876_000 * 3_600_000,
        help: "Retention of a tenant's samples in the archive, within --archive.retention. Never shorter than any tier. \
               A tenant with its own retention defaults to its longest tier.",
    },
    TenantSetting {
        name: QUANTILE_SKETCHES,
        unit: SettingUnit::Boolean,
        min: 0,
        max: 1,
        help: "Store sketches with downsampled data, so that quantile_over_time stays within 2% after raw samples expire.",
    },
    TenantSetting {
        name: DURABILITY,
        unit: SettingUnit::Durability,
        min: 0,
        max: 1,
        help: "When a replica acknowledges a write. fsync: after syncing the write-ahead log. interval: \
               after writing to it.",
    },
    TenantSetting {
        name: SHARDS,
        unit: SettingUnit::Count,
        min: 0,
        max: 4096,
        help: "Shuffle shard size: the number of shards that hold the tenant's series. 0: all shards.",
    },
    TenantSetting {
        name: SUSPENDED,
        unit: SettingUnit::Boolean,
        min: 0,
        max: 1,
        help: "Reject the tenant's writes and queries, and stop its rules. Its samples are kept.",
    },
    TenantSetting {
        name: PARQUET_EXPORT,
        unit: SettingUnit::Boolean,
        min: 0,
        max: 1,
        help: "Also export samples to the archive as hourly, unencrypted Parquet files.",
    },
    TenantSetting {
        name: NAMING,
        unit: SettingUnit::Naming,
        min: 0,
        max: 1,
        help: "The system whose metric and label names the ingestion protocols produce: prometheus or \
               victoriametrics.",
    },
    TenantSetting {
        name: STANDBY_VERIFY_INTERVAL,
        unit: SettingUnit::Duration,
        min: 0,
        max: 365 * DAY_MS,
        help: "How often all samples of a replicated tenant are compared with those in its other region. 0s: only on command.",
    },
    TenantSetting {
        name: USAGE_LABEL,
        unit: SettingUnit::Label,
        min: 0,
        max: 1,
        help: "The label by which usage is reported and series_per_group_max applies, such as team.",
    },
    TenantSetting {
        name: DELAY_WRITES,
        unit: SettingUnit::Boolean,
        min: 0,
        max: 1,
        help: "Response to clients that exceed write_rate_max. yes: 503, which clients retry. no: 429, on which Prometheus drops the samples.",
    },
];

const fn tier_retention(tier: Tier, help: &'static str) -> TenantSetting {
    TenantSetting {
        name: tier.setting(),
        unit: SettingUnit::Retention,
        min: 0,
        max: 876_000 * 3_600_000,
        help,
    }
}

/// The settings of API keys.
pub static KEY_SETTINGS: LazyLock<Vec<TenantSetting>> = LazyLock::new(|| {
    let is_rate = |limit: &&TenantSetting| {
        ["write_rate_max", "write_burst_max", "query_rate_max"].contains(&limit.name)
    };
    SETTINGS_OF_KEYS_ONLY.iter().chain(LIMIT_SETTINGS.iter().filter(is_rate)).copied().collect()
});

const SETTINGS_OF_KEYS_ONLY: &[TenantSetting] = &[
    TenantSetting {
        name: CRITICAL,
        unit: SettingUnit::Boolean,
        min: 0,
        max: 1,
        help: "Give requests with this key priority when a node is overloaded.",
    },
    TenantSetting {
        name: TENANTS_MAX,
        unit: SettingUnit::Count,
        min: 0,
        max: 100_000,
        help: "The key's tenant label creates no tenant while this many have its prefix. The default is 1000.",
    },
];
/// Name of the API key setting that limits the tenants which its tenant label creates.
pub const TENANTS_MAX: &str = "tenants_max";
/// Name of the API key setting that gives the key's requests priority.
pub const CRITICAL: &str = "critical";

/// The settings that are stored under another name than operators use, each with both names.
const STORED_NAMES: [(&str, &str); 4] = [
    ("retention_5m", Tier::FIVE_MINUTES.setting()),
    ("retention_30m", RETENTION_30M),
    ("retention_6h", RETENTION_6H),
    ("parquet_export", PARQUET_EXPORT),
];

impl SettingUnit {
    /// Parses a value as operators write it. `duration_ms` parses a Prometheus duration.
    ///
    /// # Errors
    /// A description of the expected form.
    pub fn parse(self, text: &str, duration_ms: fn(&str) -> Option<i64>) -> Result<u64, &'static str> {
        let duration = || duration_ms(text).and_then(|ms| u64::try_from(ms).ok());
        match (self, text) {
            (Self::Count | Self::Bytes, "unlimited") => Ok(UNLIMITED),
            (Self::Count, _) => text.parse().map_err(|_| "a whole number"),
            (Self::Bytes, _) => parse_bytes(text).ok_or("a whole number of bytes, or a size such as 4GiB"),
            (Self::Retention, "forever") => Ok(FOREVER),
            (Self::Retention, _) => duration().ok_or("a duration such as 30d, or forever"),
            (Self::Duration, _) => duration().ok_or("a duration such as 10m"),
            (Self::Durability, "fsync") | (Self::Boolean, "no") | (Self::Naming, "prometheus") => Ok(0),
            (Self::Durability, "interval") | (Self::Boolean, "yes") | (Self::Naming, "victoriametrics") => {
                Ok(1)
            }
            (Self::Label, NO_LABEL) => Ok(0),
            (Self::Label, _) => is_label_name(text).then_some(1).ok_or("a label name such as team, or none"),
            (Self::Durability, _) => Err("fsync or interval"),
            (Self::Boolean, _) => Err("yes or no"),
            (Self::Naming, _) => Err("prometheus or victoriametrics"),
        }
    }
}

fn is_label_name(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "_.-/:".contains(letter);
    (1..=128).contains(&text.len()) && text.chars().all(is_allowed)
}

impl TenantSetting {
    /// The name under which a setting is stored. Any selector is kept.
    pub fn stored_name(name: &str) -> String {
        let (setting, selector) = name.split_at(name.find('{').unwrap_or(name.len()));
        let names = STORED_NAMES.iter().find(|(shown, _)| *shown == setting);
        format!("{}{selector}", names.map_or(setting, |(_, stored)| stored))
    }

    /// The name under which operators know a setting. Any selector is kept.
    pub fn shown_name(name: &str) -> String {
        let (setting, selector) = name.split_at(name.find('{').unwrap_or(name.len()));
        let names = STORED_NAMES.iter().find(|(_, stored)| *stored == setting);
        format!("{}{selector}", names.map_or(setting, |(shown, _)| shown))
    }

    /// Returns the tenant setting with this name, ignoring any selector.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        let name = split_selector(name).map_or(name, |(name, _)| name);
        TENANT_SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Returns the API key setting with this name.
    pub fn key_setting(name: &str) -> Option<&'static Self> {
        KEY_SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Whether a value is within the bounds.
    pub fn accepts(&self, value: u64) -> bool {
        (self.min..=self.max).contains(&value) || (self.unit == SettingUnit::Retention && value == FOREVER)
    }

    /// Formats a value as operators write it.
    pub fn format_value(&self, value: u64) -> String {
        match (self.unit, value) {
            (SettingUnit::Retention, FOREVER) => "forever".to_owned(),
            (SettingUnit::Retention | SettingUnit::Duration, _) => format_duration(value),
            (SettingUnit::Durability, 0) => "fsync".to_owned(),
            (SettingUnit::Durability, _) => "interval".to_owned(),
            (SettingUnit::Naming, 0) => "prometheus".to_owned(),
            (SettingUnit::Naming, _) => "victoriametrics".to_owned(),
            (SettingUnit::Label, 0) => NO_LABEL.to_owned(),
            (SettingUnit::Label, _) => "a label name".to_owned(),
            (SettingUnit::Boolean, _) => if value == 0 { "no" } else { "yes" }.to_owned(),
            (SettingUnit::Count | SettingUnit::Bytes, UNLIMITED) => "unlimited".to_owned(),
            (SettingUnit::Count | SettingUnit::Bytes, _) => value.to_string(),
        }
    }

    /// Returns the built-in default.
    pub fn built_in_default(&self) -> u64 {
        let mut limits = Limits::default();
        match limits.by_name().into_iter().find(|(name, _)| *name == self.name) {
            Some((_, limit)) => limit.get(),
            None if self.name == RETENTION => 30 * DAY_MS,
            None if self.name == RETENTION_30M => 90 * DAY_MS,
            None if self.name == RETENTION_6H => 730 * DAY_MS,
            None if self.name == ARCHIVE_RETENTION => FOREVER,
            None if self.name == DELAY_WRITES => 1,
            None if self.name == STANDBY_VERIFY_INTERVAL => 7 * DAY_MS,
            None => 0,
        }
    }
}

/// The tier whose retention a setting holds.
pub fn tier_of(setting: &str) -> Option<Tier> {
    Tier::ALL.into_iter().find(|tier| tier.setting() == setting)
}

/// Splits a setting for some of a tenant's series, such as `retention{job="ledger"}`, into its name and its selector.
/// Returns `None` for other settings.
pub fn split_selector(name: &str) -> Option<(&str, &str)> {
    let (setting, selector) = name.split_at(name.find('{')?);
    let takes_selector = [RETENTION, QUANTILE_SKETCHES, SERIES_PER_GROUP_MAX, USAGE_LABEL].contains(&setting)
        || tier_of(setting).is_some();
    takes_selector.then_some((setting, selector))
}

/// Formats a duration in the largest unit that divides it.
fn format_duration(ms: u64) -> String {
    let units = [("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    match units.into_iter().find(|(_, length)| ms > 0 && ms.is_multiple_of(*length)) {
        Some((unit, length)) => format!("{}{unit}", ms / length),
        None if ms == 0 => "0s".to_owned(),
        None => format!("{ms}ms"),
    }
}
