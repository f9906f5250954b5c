//! The flags that set tenant settings: retention, durability, shuffle shard size, and the default tenant.
//!
//! A new cluster adopts the flags of its first node. After that, `saturnctl tenant` changes the settings, and
//! nodes ignore flags that differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use saturn_cluster::TenantFlag;
use saturn_model::TenantId;
use saturn_ring::{
    DURABILITY, FOR_EVER, RETENTION, RETENTION_HALF_HOURS, RETENTION_QUARTER_DAYS, SHARDS, Spread,
    TenantRecord, TenantSpread, Tenants,
};

use super::settings::{
    self, DURABILITY_MODE, DURABILITY_TENANTS, HALF_HOURS_TIME, QUARTER_DAYS_TIME, RETENTION_CLASSES,
    RETENTION_TENANTS, RETENTION_TIME, SHARDS_OF_TENANTS, SHARDS_PER_TENANT, TENANT_DEFAULT,
};
use super::value::{Value, parse_kept};
use super::{ConfigError, Given};

/// The tenant settings from this node's flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TenantConfig {
    /// All settings, including defaults.
    pub(crate) tenants: Arc<Tenants>,
    /// The settings that were set explicitly.
    pub(crate) flags: Vec<TenantFlag>,
}

/// Collects the values of the flags.
struct Reader<'a> {
    given: &'a Given,
    tenants: Tenants,
    flags: Vec<TenantFlag>,
}

/// Reads the settings.
pub(super) fn read(given: &Given) -> Result<TenantConfig, ConfigError> {
    let unnamed = given.value(TENANT_DEFAULT).tenant()?;
    let mut reader = Reader { given, tenants: Tenants::default(), flags: Vec::new() };
    if given.set(TENANT_DEFAULT).is_some() {
        let tenant = Some(unnamed.clone());
        reader.flags.push(TenantFlag { flag: TENANT_DEFAULT, tenant, setting: None, value: 0 });
    }
    reader.tenants.unnamed = Some(unnamed);
    reader.retention()?;
    reader.durability()?;
    reader.spread()?;
    Ok(TenantConfig { tenants: Arc::new(reader.tenants), flags: reader.flags })
}

impl<'a> Reader<'a> {
    /// The `TENANT=VALUE` pairs of a flag, if it is set.
    fn pairs(&self, flag: &str) -> Result<Vec<(TenantId, String, &'a Value)>, ConfigError> {
        let Some(value) = self.given.set(flag) else { return Ok(Vec::new()) };
        let pair = |(name, text): (String, String)| {
            let tenant = TenantId::new(&name).map_err(|e| {
                value.refused(format!("TENANT=VALUE pairs, but {name:?} is not a tenant name: {e}"))
            })?;
            Ok((tenant, text, value))
        };
        value.pairs()?.into_iter().map(pair).collect()
    }

    fn record(&mut self, tenant: Option<&TenantId>) -> &mut TenantRecord {
        match tenant {
            Some(tenant) => self.tenants.records.entry(tenant.clone()).or_default(),
            None => &mut self.tenants.default,
        }
    }

    /// Stores a value, and also records the flag if it was set explicitly.
    fn put(&mut self, flag: &'static str, tenant: Option<TenantId>, setting: &'static str, value: u64) {
        if setting != SHARDS {
            self.record(tenant.as_ref()).settings.insert(setting.to_owned(), value);
        }
        if self.given.set(flag).is_some() {
            self.flags.push(TenantFlag { flag, tenant, setting: Some(setting), value });
        }
    }

    /// Reads the default retention, the named classes, and the retention of individual tenants.
    fn retention(&mut self) -> Result<(), ConfigError> {
        let ms = |kept: Option<Duration>| {
            kept.map_or(FOR_EVER, |kept| u64::try_from(kept.as_millis()).unwrap_or(FOR_EVER))
        };
        let time = settings::named(RETENTION_TIME);
        let parse = |text: &str| parse_kept(text, time.min, time.max);
        self.put(RETENTION_TIME, None, RETENTION, ms(self.given.value(RETENTION_TIME).kept()?));
        let is_time_given = self.given.set(RETENTION_TIME).is_some();
        for (flag, setting) in
            [(HALF_HOURS_TIME, RETENTION_HALF_HOURS), (QUARTER_DAYS_TIME, RETENTION_QUARTER_DAYS)]
        {
            // If only the retention time is set, it also applies to downsampled data.
            if self.given.set(flag).is_some() || !is_time_given {
                self.put(flag, None, setting, ms(self.given.value(flag).kept()?));
            }
        }
        let mut classes: BTreeMap<String, Option<Duration>> = BTreeMap::new();
        if let Some(value) = self.given.set(RETENTION_CLASSES) {
            for (name, text) in value.pairs()? {
                let kept = parse(&text).ok_or_else(|| {
                    value.refused(format!("{}, but class {name:?} has {text:?}", time.wants()))
                })?;
                classes.insert(name, kept);
            }
        }
        for (tenant, text, value) in self.pairs(RETENTION_TENANTS)? {
            let kept = classes.get(&text).copied().or_else(|| parse(&text)).ok_or_else(|| {
                let wants = format!("a class of --{RETENTION_CLASSES} or {}", time.wants());
                value.refused(format!("{wants}, but tenant {:?} has {text:?}", tenant.as_str()))
            })?;
            self.put(RETENTION_TENANTS, Some(tenant), RETENTION, ms(kept));
        }
        Ok(())
    }

    /// Reads the durability modes.
    fn durability(&mut self) -> Result<(), ConfigError> {
        let number = |word: &str| u64::from(word == "interval");
        let default = number(self.given.value(DURABILITY_MODE).choice()?);
        self.put(DURABILITY_MODE, None, DURABILITY, default);
        for (tenant, text, value) in self.pairs(DURABILITY_TENANTS)? {
            if !["fsync", "interval"].contains(&text.as_str()) {
                let tenant = tenant.as_str();
                return Err(value.refused(format!("fsync or interval, but tenant {tenant:?} has {text:?}")));
            }
            self.put(DURABILITY_TENANTS, Some(tenant), DURABILITY, number(&text));
        }
        Ok(())
    }

    /// Reads the shuffle shard sizes.
    fn spread(&mut self) -> Result<(), ConfigError> {
        let setting = settings::named(SHARDS_PER_TENANT);
        let parse = |text: &str| parse_spread(text, setting.max);
        let value = self.given.value(SHARDS_PER_TENANT);
        let default = parse(&value.text).ok_or_else(|| value.refused(setting.wants()))?;
        self.put_spread(SHARDS_PER_TENANT, None, default);
        for (tenant, text, value) in self.pairs(SHARDS_OF_TENANTS)? {
            let spread = parse(&text).ok_or_else(|| {
                value.refused(format!("{}, but tenant {:?} has {text:?}", setting.wants(), tenant.as_str()))
            })?;
            self.put_spread(SHARDS_OF_TENANTS, Some(tenant), spread);
        }
        Ok(())
    }

    fn put_spread(&mut self, flag: &'static str, tenant: Option<TenantId>, spread: Spread) {
        self.record(tenant.as_ref()).spread = Some(TenantSpread::new(spread.written, spread.read));
        self.put(flag, tenant, SHARDS, u64::from(spread.written));
    }
}

/// Parses `N` or `N/M`. With `N` alone, queries read all shards.
fn parse_spread(text: &str, max: u64) -> Option<Spread> {
    let number = |text: &str| {
        let number: u16 = text.parse().ok()?;
        (u64::from(number) <= max).then_some(number)
    };
    let spread = match text.split_once('/') {
        None => Spread { written: number(text)?, read: 0 },
        Some((written, read)) => Spread { written: number(written)?, read: number(read)? },
    };
    spread.is_valid().then_some(spread)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_ask_all_shards_unless_told_otherwise() {
        let parsed = |text| parse_spread(text, 4096).map(|spread| (spread.written, spread.read));
        assert_eq!(parsed("0"), Some((0, 0)));
        assert_eq!(parsed("8"), Some((8, 0)));
        assert_eq!(parsed("8/8"), Some((8, 8)));
        assert_eq!(parsed("8/16"), Some((8, 16)));
        assert_eq!(parsed("8/0"), Some((8, 0)));
        for wrong in ["", "x", "8/", "/8", "-1", "4097", "16/8", "0/8", "8/4097", "8/8/8"] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }
}
