//! The cluster's tenant settings: retention, durability, number of shards, and limits.
//!
//! Group 0 replicates them, so they are the same on all nodes. A tenant without its own value uses the default,
//! and a default that is not set is built in. Pure.
//!
//! **Number of shards.** Queries must read every shard that has samples of a tenant. So a new number takes effect
//! in two steps: first, queries read as many shards as the old and the new number require; once enough nodes know
//! that, so that no query can miss a shard, writes use the new number ([`Tenants::use_spreads`]). Queries keep
//! reading the largest number until the old samples have expired ([`Tenants::narrow`]).

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{Limits, TenantId};
use serde::{Deserialize, Serialize};

use crate::Spread;

/// Samples are certainly deleted this long after they expire, because retention drops whole days.
const SURELY_GONE_MS: u64 = 2 * DAY_MS;
const DAY_MS: u64 = 24 * 3_600_000;
/// A value of [`Unit::Kept`]: for ever.
pub const FOR_EVER: u64 = u64::MAX;

/// Name of the setting for how long samples are kept.
pub const RETENTION: &str = "retention";
/// Name of the setting for how long the edges of half-hours are kept.
pub const RETENTION_HALF_HOURS: &str = "retention_half_hours";
/// Name of the setting for how long the edges of quarters of days are kept.
pub const RETENTION_QUARTER_DAYS: &str = "retention_quarter_days";
/// Name of the setting for how long the edges of every five minutes are kept.
const RETENTION_FIVE_MINUTES: &str = "retention_five_minutes";
/// Settings that a tenant can also have for some of its series. Then a selector follows the name: `retention{job="ledger"}`. Where
/// one of the others is not set, it is as `retention`, and no five minutes are kept.
const KEPT: [&str; 4] = [RETENTION, RETENTION_HALF_HOURS, RETENTION_QUARTER_DAYS, RETENTION_FIVE_MINUTES];
/// Name of the setting that says when a replica acknowledges a write.
pub const DURABILITY: &str = "durability";
/// Name of the setting for the number of shards.
pub const SHARDS: &str = "shards";
/// Name of the setting that turns all requests of a tenant away.
pub const SUSPENDED: &str = "suspended";
/// Name of the setting that says whether senders over their rate should send again.
pub const DELAY_WRITES: &str = "delay_writes";
/// Name of the setting that says whether the archive has the tenant's samples as tables, too.
pub const OPEN_TABLE: &str = "open_table";
/// A value of [`Unit::Count`] and [`Unit::Bytes`], where the setting allows it: no limit.
pub const UNLIMITED: u64 = u64::MAX;

/// What a value counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Things.
    Count,
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Time,
    /// Milliseconds, or [`FOR_EVER`].
    Kept,
    /// 0: an fdatasync; 1: the write to the log, which is synced at an interval.
    Durability,
    /// 0: no; 1: yes.
    Switch,
}

/// A setting that tenants have, or API keys.
#[derive(Clone, Copy, Debug)]
pub struct TenantSetting {
    /// Its name.
    pub name: &'static str,
    /// What its value counts.
    pub unit: Unit,
    /// The least that is accepted.
    pub min: u64,
    /// The most that is accepted.
    pub max: u64,
    /// One sentence for operators.
    pub help: &'static str,
}

/// Every setting, in the order in which they are shown.
pub const TENANT_SETTINGS: &[TenantSetting] = &[
    TenantSetting {
        name: RETENTION,
        unit: Unit::Kept,
        min: 2 * 3_600_000,
        max: 876_000 * 3_600_000,
        help: "How long samples are kept, in whole days.",
    },
    TenantSetting {
        name: RETENTION_FIVE_MINUTES,
        unit: Unit::Kept,
        min: 0,
        max: 876_000 * 3_600_000,
        help: "How long the edges of every five minutes are kept, for series with a sample every few seconds. 0s: not at all.",
    },
    TenantSetting {
        name: RETENTION_HALF_HOURS,
        unit: Unit::Kept,
        min: 0,
        max: 876_000 * 3_600_000,
        help: "How long the edges of each half-hour are kept, for graphs of months. At least as long as retention.",
    },
    TenantSetting {
        name: RETENTION_QUARTER_DAYS,
        unit: Unit::Kept,
        min: 0,
        max: 876_000 * 3_600_000,
        help: "How long the edges of each quarter of a day are kept, for graphs of years. At least as long as retention.",
    },
    TenantSetting {
        name: DURABILITY,
        unit: Unit::Durability,
        min: 0,
        max: 1,
        help: "When a replica acknowledges a write: fsync, after syncing its log to disk; interval, after \
             writing to its log.",
    },
    TenantSetting {
        name: SHARDS,
        unit: Unit::Count,
        min: 0,
        max: 4096,
        help: "Number of shards that hold the series. 0: all shards.",
    },
    TenantSetting {
        name: SUSPENDED,
        unit: Unit::Switch,
        min: 0,
        max: 1,
        help: "Whether the tenant's writes, queries and rules are refused. Its samples are kept.",
    },
    TenantSetting {
        name: OPEN_TABLE,
        unit: Unit::Switch,
        min: 0,
        max: 1,
        help: "Whether the archive also has the samples by hours, as Parquet without encryption.",
    },
    WRITE_RATE,
    WRITE_BURST,
    TenantSetting {
        name: DELAY_WRITES,
        unit: Unit::Switch,
        min: 0,
        max: 1,
        help: "What a sender above write_rate_max is told. yes: to try again later; no: that the samples are refused.",
    },
    TenantSetting {
        name: "write_body_bytes_max",
        unit: Unit::Bytes,
        min: 1024,
        max: 1 << 30,
        help: "Maximum size of a write request as it is sent, compressed.",
    },
    TenantSetting {
        name: "write_decoded_bytes_max",
        unit: Unit::Bytes,
        min: 1024,
        max: 1 << 30,
        help: "Maximum size of a write request after decompression.",
    },
    TenantSetting {
        name: "labels_per_series_max",
        unit: Unit::Count,
        min: 1,
        max: 1000,
        help: "Maximum number of labels of a series, including its name.",
    },
    TenantSetting {
        name: "label_name_bytes_max",
        unit: Unit::Bytes,
        min: 1,
        max: 65_536,
        help: "Maximum length of a label name.",
    },
    TenantSetting {
        name: "label_value_bytes_max",
        unit: Unit::Bytes,
        min: 1,
        max: 65_536,
        help: "Maximum length of a label value.",
    },
    TenantSetting {
        name: "past_max",
        unit: Unit::Kept,
        min: 60_000,
        max: FOR_EVER,
        help: "How old a sample may be when it arrives.",
    },
    TenantSetting {
        name: "future_max",
        unit: Unit::Time,
        min: 0,
        max: 7 * DAY_MS,
        help: "How far in the future the timestamp of a sample may be.",
    },
    TenantSetting {
        name: "series_max",
        unit: Unit::Count,
        min: 0,
        max: UNLIMITED,
        help: "Maximum number of active series. Beyond it, new series are refused.",
    },
    TenantSetting {
        name: "series_per_metric_max",
        unit: Unit::Count,
        min: 0,
        max: UNLIMITED,
        help: "Maximum number of active series with the same name.",
    },
    TenantSetting {
        name: "hosts_max",
        unit: Unit::Count,
        min: 0,
        max: UNLIMITED,
        help: "Maximum number of hosts in the label instance of active series, without their ports.",
    },
    TenantSetting {
        name: "stored_bytes_max",
        unit: Unit::Bytes,
        min: 0,
        max: UNLIMITED,
        help: "Maximum size of the tenant's samples on disk, counting one copy. Beyond it, writes are refused.",
    },
    QUERY_RATE,
    TenantSetting {
        name: "queries_running_max",
        unit: Unit::Count,
        min: 1,
        max: UNLIMITED,
        help: "Maximum number of queries that run at the same time on each node. Others wait.",
    },
    TenantSetting {
        name: "query_bytes_max",
        unit: Unit::Bytes,
        min: 1,
        max: 1 << 20,
        help: "Maximum length of a query.",
    },
    TenantSetting {
        name: "query_samples_max",
        unit: Unit::Count,
        min: 1,
        max: 10_000_000_000,
        help: "Maximum number of samples that a query may hold in memory.",
    },
    TenantSetting {
        name: "query_memory_max",
        unit: Unit::Bytes,
        min: 1 << 20,
        max: UNLIMITED,
        help: "Maximum memory that the series of a query may take.",
    },
    TenantSetting {
        name: "query_range_max",
        unit: Unit::Kept,
        min: 60_000,
        max: FOR_EVER,
        help: "Maximum time from the start to the end of a query.",
    },
    TenantSetting {
        name: "query_timeout",
        unit: Unit::Time,
        min: 1,
        max: 3_600_000,
        help: "Maximum run time of a query.",
    },
    TenantSetting {
        name: "query_series_max",
        unit: Unit::Count,
        min: 1,
        max: 1_000_000_000,
        help: "Maximum number of series that a selector may match.",
    },
];

const WRITE_RATE: TenantSetting = TenantSetting {
    name: "write_rate_max",
    unit: Unit::Count,
    min: 1,
    max: UNLIMITED,
    help: "Maximum number of samples per second, over some time and on all nodes together.",
};
const WRITE_BURST: TenantSetting = TenantSetting {
    name: "write_burst_max",
    unit: Unit::Count,
    min: 1,
    max: UNLIMITED,
    help: "Maximum number of samples above that rate, if there were fewer before.",
};
const QUERY_RATE: TenantSetting = TenantSetting {
    name: "query_rate_max",
    unit: Unit::Count,
    min: 1,
    max: UNLIMITED,
    help: "Maximum number of queries and similar requests per second, on all nodes together.",
};

/// What can be set for an API key.
pub const KEY_SETTINGS: &[TenantSetting] = &[
    TenantSetting {
        name: CRITICAL,
        unit: Unit::Switch,
        min: 0,
        max: 1,
        help: "Whether requests with this key come first when there are too many.",
    },
    WRITE_RATE,
    WRITE_BURST,
    QUERY_RATE,
];
/// Name of the setting of keys whose requests come first.
pub const CRITICAL: &str = "critical";

impl TenantSetting {
    /// The setting of a name.
    pub fn named(name: &str) -> Option<&'static Self> {
        let name = selector_of(name).map_or(name, |(name, _)| name);
        TENANT_SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// The setting of a name that keys have.
    pub fn of_keys(name: &str) -> Option<&'static Self> {
        KEY_SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Whether a value is within the bounds.
    pub fn accepts(&self, value: u64) -> bool {
        (self.min..=self.max).contains(&value) || (self.unit == Unit::Kept && value == FOR_EVER)
    }

    /// A value as operators write it.
    pub fn text(&self, value: u64) -> String {
        match (self.unit, value) {
            (Unit::Kept, FOR_EVER) => "forever".to_owned(),
            (Unit::Kept | Unit::Time, _) => duration(value),
            (Unit::Durability, 0) => "fsync".to_owned(),
            (Unit::Durability, _) => "interval".to_owned(),
            (Unit::Switch, _) => if value == 0 { "no" } else { "yes" }.to_owned(),
            (Unit::Count | Unit::Bytes, UNLIMITED) => "unlimited".to_owned(),
            (Unit::Count | Unit::Bytes, _) => value.to_string(),
        }
    }

    /// What holds where nothing is set.
    fn built_in(&self) -> u64 {
        let mut limits = Limits::default();
        match limits.by_name().into_iter().find(|(name, _)| *name == self.name) {
            Some((_, limit)) => limit.get(),
            None if self.name == RETENTION => 30 * DAY_MS,
            None if self.name == RETENTION_HALF_HOURS => 90 * DAY_MS,
            None if self.name == RETENTION_QUARTER_DAYS => 730 * DAY_MS,
            None => 0,
        }
    }
}

/// The name and the selector of a setting for some series.
pub fn selector_of(name: &str) -> Option<(&str, &str)> {
    let (setting, selector) = name.split_at(name.find('{')?);
    KEPT.contains(&setting).then_some((setting, selector))
}

/// The shortest text of a duration in one unit.
fn duration(ms: u64) -> String {
    let units = [("d", DAY_MS), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    match units.into_iter().find(|(_, length)| ms > 0 && ms.is_multiple_of(*length)) {
        Some((unit, length)) => format!("{}{unit}", ms / length),
        None if ms == 0 => "0s".to_owned(),
        None => format!("{ms}ms"),
    }
}

/// What is set for all tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenants {
    /// The tenant of requests that do not name one. `None`: the cluster has not decided about tenants yet.
    pub unnamed: Option<TenantId>,
    /// The default settings.
    pub default: TenantRecord,
    /// What some have of their own.
    pub records: BTreeMap<TenantId, TenantRecord>,
    /// The version of the member list from which on queries read all wanted shards.
    pub widened: u64,
    /// The version that a node needs for its queries to be answered: with an older one it might miss shards.
    pub required: u64,
}

/// What is set for one tenant, or for all others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRecord {
    /// Values by the names of [`TENANT_SETTINGS`], except the number of shards. Names from later versions of
    /// Saturn are kept.
    pub settings: BTreeMap<String, u64>,
    /// Its number of shards; `None`: the default.
    pub spread: Option<TenantSpread>,
    /// Its ingest settings as YAML: relabel rules and the like. Empty: those of the default.
    #[serde(default)]
    pub ingest: String,
}

/// The current and the wanted number of shards of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSpread {
    /// The wanted number of shards for writes; `None`: the default.
    pub wanted: Option<u16>,
    /// What holds now.
    pub now: Spread,
    /// Since when (Unix milliseconds) writes use fewer shards than queries.
    pub narrowed_ms: i64,
}

impl TenantSpread {
    /// Writes use the first number of shards, and queries the second.
    pub fn new(written: u16, read: u16) -> Self {
        Self { wanted: Some(written), now: Spread { written, read }, narrowed_ms: 0 }
    }
}

/// New values by name; `None`: that of the default.
pub type TenantChanges = BTreeMap<String, Option<u64>>;

impl Tenants {
    /// Whether the cluster has decided about tenants.
    pub fn is_decided(&self) -> bool {
        self.unnamed.is_some()
    }

    /// The value for a tenant, or the default.
    pub fn value(&self, tenant: Option<&TenantId>, setting: &TenantSetting) -> u64 {
        let own = tenant.and_then(|tenant| self.set_value(Some(tenant), setting.name, ""));
        let default = || self.set_value(None, setting.name, "");
        own.or_else(default).unwrap_or_else(|| setting.built_in())
    }

    /// What is set for a tenant or for all, and for these series or for all.
    fn set_value(&self, tenant: Option<&TenantId>, name: &str, selector: &str) -> Option<u64> {
        let own = |name: &str| self.own_value(tenant, &format!("{name}{selector}"));
        let implied = |retention| if name == RETENTION_FIVE_MINUTES { 0 } else { retention };
        own(name).or_else(|| own(RETENTION).filter(|_| KEPT.contains(&name)).map(implied))
    }

    /// How long samples, half-hours, quarter-days and five minutes of a tenant are kept, in milliseconds or [`FOR_EVER`].
    pub fn kept(&self, tenant: Option<&TenantId>) -> [u64; 4] {
        KEPT.map(|name| self.value(tenant, TenantSetting::named(name).expect("it is in the table")))
    }

    /// The same for series with times of their own: tenant, selector and times. If several selectors match a series, the longest time
    /// for samples counts: that comes first.
    pub fn kept_of_series(&self) -> Vec<(&TenantId, &str, [u64; 4])> {
        let mut all = Vec::new();
        for (tenant, record) in &self.records {
            let selectors = record.settings.keys().filter_map(|name| Some(selector_of(name)?.1));
            for selector in selectors.collect::<BTreeSet<_>>() {
                let mut kept = self.kept(Some(tenant));
                for (value, name) in kept.iter_mut().zip(KEPT) {
                    *value = self.set_value(Some(tenant), name, selector).unwrap_or(*value);
                }
                all.push((tenant, selector, kept));
            }
        }
        all.sort_by_key(|(tenant, _, kept)| (*tenant, std::cmp::Reverse(*kept)));
        all
    }

    /// The tenant's own value, or the one that is set as the default.
    pub fn own_value(&self, tenant: Option<&TenantId>, name: &str) -> Option<u64> {
        let record = match tenant {
            Some(tenant) => self.records.get(tenant)?,
            None => &self.default,
        };
        if name == SHARDS {
            return record.spread?.wanted.map(u64::from);
        }
        record.settings.get(name).copied()
    }

    /// The ingest settings of a tenant, or the default ones.
    pub fn ingest(&self, tenant: Option<&TenantId>) -> &str {
        let own = tenant.and_then(|tenant| self.records.get(tenant)).filter(|own| !own.ingest.is_empty());
        &own.unwrap_or(&self.default).ingest
    }

    /// Replaces them. Returns a description of the change, if there was one.
    pub(crate) fn set_ingest(&mut self, tenant: Option<&TenantId>, text: String) -> Option<String> {
        let record = match tenant {
            Some(tenant) => self.records.entry(tenant.clone()).or_default(),
            None => &mut self.default,
        };
        let is_new = record.ingest != text;
        record.ingest = text;
        self.records.retain(|_, record| *record != TenantRecord::default());
        is_new.then(|| format!("{}: new ingest settings", whose(tenant)))
    }

    /// Over how many shards a tenant is spread now.
    pub fn spread(&self, tenant: &TenantId) -> Spread {
        let own = self.records.get(tenant).and_then(|record| record.spread);
        own.or(self.default.spread).unwrap_or_default().now
    }

    /// The limits of a tenant.
    pub fn limits(&self, tenant: &TenantId) -> Limits {
        self.limits_of(Some(tenant))
    }

    /// The limits of tenants without values of their own.
    pub fn default_limits(&self) -> Limits {
        self.limits_of(None)
    }

    fn limits_of(&self, tenant: Option<&TenantId>) -> Limits {
        let mut limits = Limits::default();
        for (name, limit) in limits.by_name() {
            let setting = TenantSetting::named(name).expect("every limit has its setting");
            limit.set(self.value(tenant, setting));
        }
        limits
    }

    /// Whether a setting of [`Unit::Switch`] is on for a tenant.
    pub fn is_on(&self, tenant: &TenantId, name: &str) -> bool {
        let setting = TenantSetting::named(name).expect("it is in the table");
        self.value(Some(tenant), setting) != 0
    }

    /// What would hold after changes.
    #[must_use]
    pub fn with(&self, tenant: Option<&TenantId>, changes: &TenantChanges) -> Self {
        let mut changed = self.clone();
        changed.set(tenant, changes, self.widened);
        changed
    }

    /// Sets values. `version`: the new version of the member list. Returns a description of the change, if there
    /// was one.
    pub(crate) fn set(
        &mut self,
        tenant: Option<&TenantId>,
        changes: &TenantChanges,
        version: u64,
    ) -> Option<String> {
        let before = self.clone();
        let default_spread = self.default.spread.unwrap_or_default();
        let record = match tenant {
            Some(tenant) => self.records.entry(tenant.clone()).or_default(),
            None => &mut self.default,
        };
        for (name, value) in changes {
            match value {
                _ if name == SHARDS => {
                    let wanted = value.map(|value| u16::try_from(value).unwrap_or(u16::MAX));
                    let follower = TenantSpread { wanted: None, ..default_spread };
                    if wanted.is_some() || record.spread.is_some() {
                        record.spread.get_or_insert(follower).wanted = wanted;
                    }
                }
                Some(value) => _ = record.settings.insert(name.clone(), *value),
                None => _ = record.settings.remove(name),
            }
        }
        self.widen(version);
        self.records.retain(|_, record| *record != TenantRecord::default());
        if *self == before {
            return None;
        }
        let words = changes.iter().map(|(name, value)| match (TenantSetting::named(name), value) {
            (Some(setting), Some(value)) => format!("{name}={}", setting.text(*value)),
            (None, Some(value)) => format!("{name}={value}"),
            (_, None) => format!("{name} back to the default"),
        });
        let whose = whose(tenant);
        Some(format!("{whose}: {}", words.collect::<Vec<_>>().join(", ")))
    }

    fn default_wanted(&self) -> u16 {
        self.default.spread.and_then(|spread| spread.wanted).unwrap_or(0)
    }

    fn spreads_mut(&mut self) -> impl Iterator<Item = &mut TenantSpread> {
        let own = self.records.values_mut().filter_map(|record| record.spread.as_mut());
        own.chain(self.default.spread.as_mut())
    }

    /// Has queries ask all that is wanted.
    fn widen(&mut self, version: u64) {
        let default = self.default_wanted();
        let mut is_wider = false;
        for spread in self.spreads_mut() {
            let wanted = spread.wanted.unwrap_or(default);
            let wider = widest(spread.now.read, wanted);
            is_wider |= wider != spread.now.read;
            spread.now.read = wider;
        }
        if is_wider {
            self.widened = version;
        }
    }

    /// Whether the number of shards of any tenant is still to change.
    pub fn is_spreading(&self) -> bool {
        let default = self.default_wanted();
        let mut spreads = self.records.values().chain([&self.default]).filter_map(|record| record.spread);
        spreads.any(|spread| spread.now.written != spread.wanted.unwrap_or(default))
    }

    /// Enough nodes query all wanted shards since version `widened`: writes use the wanted shards from now on.
    pub(crate) fn use_spreads(&mut self, widened: u64, at_ms: i64) -> Option<String> {
        if self.widened != widened || !self.is_spreading() {
            return None;
        }
        self.required = widened;
        let default = self.default_wanted();
        for spread in self.spreads_mut() {
            let wanted = spread.wanted.unwrap_or(default);
            if wanted != spread.now.written && widest(wanted, spread.now.written) != wanted {
                spread.narrowed_ms = at_ms;
            }
            spread.now.written = wanted;
        }
        Some("series now go to the new number of shards".to_owned())
    }

    /// The tenants whose queries can read fewer shards, because their samples in the others have expired. `None`
    /// stands for the default.
    pub fn narrowable(&self, now_ms: i64) -> BTreeSet<Option<TenantId>> {
        let of_series = self.kept_of_series();
        let longest = |tenant: Option<&TenantId>| {
            let own = of_series.iter().filter(|(of, ..)| Some(*of) == tenant).flat_map(|(.., kept)| *kept);
            self.kept(tenant).into_iter().chain(own).max().unwrap_or(FOR_EVER)
        };
        let is_due = |spread: &TenantSpread, kept: u64| {
            let gone = kept.saturating_add(SURELY_GONE_MS);
            let since = u64::try_from(now_ms.saturating_sub(spread.narrowed_ms)).unwrap_or(0);
            spread.now.read != spread.now.written && kept != FOR_EVER && since > gone
        };
        let own = self.records.iter().filter(|(tenant, record)| {
            record.spread.as_ref().is_some_and(|spread| is_due(spread, longest(Some(tenant))))
        });
        // All tenants without their own number of shards use the default, however long their samples are kept.
        let followers = self.records.iter().filter(|(_, record)| record.spread.is_none());
        let kept = followers.map(|(tenant, _)| longest(Some(tenant))).chain([longest(None)]);
        let kept = kept.max().unwrap_or(FOR_EVER);
        let default = self.default.spread.as_ref().is_some_and(|spread| is_due(spread, kept));
        own.map(|(tenant, _)| Some(tenant.clone())).chain(default.then_some(None)).collect()
    }

    /// Lets queries read only the shards that writes use, if the others have no samples any more.
    pub(crate) fn narrow(&mut self, at_ms: i64) -> Option<String> {
        let due = self.narrowable(at_ms);
        if due.is_empty() || self.is_spreading() {
            return None;
        }
        for tenant in &due {
            let record = match tenant {
                Some(tenant) => self.records.get_mut(tenant),
                None => Some(&mut self.default),
            };
            if let Some(spread) = record.and_then(|record| record.spread.as_mut()) {
                spread.now.read = spread.now.written;
            }
        }
        // A tenant that uses the default for good needs no record.
        let default = self.default.spread.unwrap_or_default().now;
        for record in self.records.values_mut() {
            let is_like_default = |spread: &TenantSpread| {
                spread.wanted.is_none() && spread.now == default && default.read == default.written
            };
            record.spread = record.spread.filter(|spread| !is_like_default(spread));
        }
        self.records.retain(|_, record| *record != TenantRecord::default());
        Some(format!(
            "queries of {} tenants read fewer shards, because the others have no samples of them any more",
            due.len()
        ))
    }
}

fn whose(tenant: Option<&TenantId>) -> String {
    tenant.map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"))
}

/// The wider one of two numbers of shards, of which 0 means all.
fn widest(a: u16, b: u16) -> u16 {
    if a == 0 || b == 0 { 0 } else { a.max(b) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: i64 = 1_800_000_000_000;
    const DAY: i64 = 24 * 3_600_000;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    fn set(tenants: &mut Tenants, whose: Option<&str>, name: &str, value: Option<u64>) -> Option<String> {
        let version = tenants.widened + 1;
        let whose = whose.map(tenant);
        tenants.set(whose.as_ref(), &BTreeMap::from([(name.to_owned(), value)]), version)
    }

    fn spread_of(tenants: &Tenants, name: &str) -> (u16, u16) {
        let Spread { written, read } = tenants.spread(&tenant(name));
        (written, read)
    }

    #[test]
    fn what_a_tenant_lacks_it_has_from_the_default() {
        let mut tenants = Tenants::default();
        let retention = TenantSetting::named(RETENTION).expect("there");
        let of = |tenants: &Tenants, name| retention.text(tenants.value(Some(&tenant(name)), retention));
        assert_eq!(of(&tenants, "a"), "30d");
        let words = set(&mut tenants, None, RETENTION, Some(30 * DAY_MS));
        assert_eq!(words.as_deref(), Some("all tenants: retention=30d"));
        assert_eq!(set(&mut tenants, None, RETENTION, Some(30 * DAY_MS)), None, "it is so already");
        set(&mut tenants, Some("a"), RETENTION, Some(FOR_EVER));
        assert_eq!((of(&tenants, "a"), of(&tenants, "b")), ("forever".into(), "30d".into()));
        set(&mut tenants, Some("a"), "labels_per_series_max", Some(7));
        assert_eq!(tenants.limits(&tenant("a")).labels_per_series_max, 7);
        assert_eq!(tenants.limits(&tenant("b")), Limits::default());
        for name in [RETENTION, "labels_per_series_max"] {
            set(&mut tenants, Some("a"), name, None);
        }
        assert_eq!(tenants.records, BTreeMap::new(), "nothing is left of it");
    }

    #[test]
    fn a_few_samples_are_kept_for_longer_and_some_series_for_other_times() {
        let (mut tenants, a) = (Tenants::default(), tenant("a"));
        let days = |kept: [u64; 4]| kept.map(|ms| ms / DAY_MS);
        assert_eq!(days(tenants.kept(Some(&a))), [30, 90, 730, 0]);
        set(&mut tenants, None, RETENTION, Some(10 * DAY_MS));
        assert_eq!(
            days(tenants.kept(Some(&a))),
            [10, 10, 10, 0],
            "whoever sets a time means all that is kept"
        );
        set(&mut tenants, None, RETENTION_QUARTER_DAYS, Some(900 * DAY_MS));
        assert_eq!(days(tenants.kept(Some(&a))), [10, 10, 900, 0]);
        set(&mut tenants, Some("a"), RETENTION, Some(5 * DAY_MS));
        assert_eq!(days(tenants.kept(Some(&a))), [5, 5, 5, 0]);
        set(&mut tenants, Some("a"), RETENTION_HALF_HOURS, Some(6 * DAY_MS));

        set(&mut tenants, Some("a"), r#"retention{job="debug"}"#, Some(DAY_MS));
        set(&mut tenants, Some("a"), r#"retention_quarter_days{job="audit"}"#, Some(4000 * DAY_MS));
        let of_series: Vec<_> =
            tenants.kept_of_series().into_iter().map(|(_, selector, kept)| (selector, days(kept))).collect();
        let wanted = [(r#"{job="audit"}"#, [5, 6, 4000, 0]), (r#"{job="debug"}"#, [1, 1, 1, 0])];
        assert_eq!(of_series, wanted, "what is not set for series is that of the tenant");
        assert!(TenantSetting::named("retention{}").is_some() && TenantSetting::named("shards{}").is_none());
    }

    #[test]
    fn no_limit_has_a_word() {
        let setting = TenantSetting::named("series_max").expect("there");
        assert!(setting.accepts(UNLIMITED) && setting.text(UNLIMITED) == "unlimited");
        let setting = TenantSetting::named("past_max").expect("there");
        assert_eq!(setting.text(setting.built_in()), "forever");
        assert!(!TenantSetting::named("shards").expect("there").accepts(UNLIMITED));
    }

    #[test]
    fn queries_ask_more_shards_before_series_go_there_and_for_as_long_as_they_are_kept() {
        let mut tenants = Tenants { default: spread_over(8, 8), ..Tenants::default() };
        set(&mut tenants, None, RETENTION, Some(15 * DAY_MS));
        set(&mut tenants, Some("a"), SHARDS, Some(16));
        assert_eq!((spread_of(&tenants, "a"), spread_of(&tenants, "b")), ((8, 16), (8, 8)));
        assert_eq!(tenants.use_spreads(tenants.widened + 1, NOW), None, "it was widened once more meanwhile");
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!((spread_of(&tenants, "a"), tenants.required), ((16, 16), tenants.widened));

        set(&mut tenants, Some("a"), SHARDS, None);
        assert_eq!(spread_of(&tenants, "a"), (16, 16));
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(spread_of(&tenants, "a"), (8, 16), "its samples are still there");
        set(&mut tenants, None, SHARDS, Some(0));
        assert_eq!((spread_of(&tenants, "a"), spread_of(&tenants, "b")), ((8, 0), (8, 0)), "it follows");
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(spread_of(&tenants, "a"), (0, 0));

        set(&mut tenants, Some("a"), SHARDS, Some(4));
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(tenants.narrow(NOW + 16 * DAY), None);
        tenants.narrow(NOW + 18 * DAY).expect("nothing is left in the others");
        assert_eq!(spread_of(&tenants, "a"), (4, 4));
        set(&mut tenants, Some("a"), RETENTION, Some(FOR_EVER));
        set(&mut tenants, Some("a"), SHARDS, Some(2));
        tenants.use_spreads(tenants.widened, NOW).expect("is used");
        assert_eq!(tenants.narrow(NOW + 9999 * DAY), None);
    }

    fn spread_over(written: u16, read: u16) -> TenantRecord {
        TenantRecord { spread: Some(TenantSpread::new(written, read)), ..TenantRecord::default() }
    }

    fn covers(read: u16, written: u16) -> bool {
        read == 0 || (written != 0 && written <= read)
    }

    proptest! {
        /// Whatever operators change, in any order: queries with the required version read every shard that still
        /// has samples.
        #[test]
        fn queries_miss_nothing(steps in proptest::collection::vec((0_u8..4, 0_u8..3, 0_u16..5), 1..30)) {
            let mut tenants = Tenants::default();
            let mut written: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
            for (version, (kind, whose, shards)) in (1..).zip(steps) {
                let whose = [None, Some("a"), Some("b")][usize::from(whose)];
                let value = (shards < 4).then_some(u64::from(shards));
                let changes = BTreeMap::from([(SHARDS.to_owned(), value)]);
                match kind {
                    0 => _ = tenants.use_spreads(tenants.widened, NOW),
                    _ => _ = tenants.set(whose.map(tenant).as_ref(), &changes, version),
                }
                for name in ["a", "b", "c"] {
                    let (now, read) = spread_of(&tenants, name);
                    written.entry(name).or_default().insert(now);
                    let all = written[name].iter().all(|written| covers(read, *written));
                    prop_assert!(all, "{name}: {written:?} in {tenants:?}");
                }
                prop_assert!(tenants.required <= tenants.widened);
            }
        }
    }
}
