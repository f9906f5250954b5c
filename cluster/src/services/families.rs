//! Each service declares the kinds of entries that it keeps in the shard stores. Limits, tenant deletion, the archive and
//! standby regions all follow from these declarations, which have no defaults.
//!
//! Test builds reject writes to undeclared keys. Other builds preserve such entries, which may come from a newer release.

use std::collections::BTreeSet;

use saturn_model::TenantId;

/// The segment of a pattern that stands for the name of the tenant.
const TENANT: &str = "TENANT";

/// A kind of entry with its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    /// Rule groups and the Alertmanager configuration.
    Rules,
    /// Dashboards.
    Dashboards,
    /// Earlier versions of documents, and deleted dashboards.
    Versions,
    /// Alerts, alert groups, acknowledgements and the notification log.
    Alerts,
    /// Silences.
    Silences,
    /// Graph annotations.
    Annotations,
    /// Events of the alert history.
    History,
    /// The series of recording rules, which are only needed for stale markers after a failover.
    RecordedSeries,
    /// Agents, remote configurations and HA elections.
    Agents,
    /// Pushgateway groups.
    PushedGroups,
    /// Records of deltas, which are only needed to recognize a retry after a failover.
    DeltaJournal,
}

/// The limit that an entry counts against.
#[derive(Clone, Copy, Debug)]
pub enum Quota {
    /// That of one kind.
    Of(EntryKind),
    /// That of the kind which the function finds in the value.
    ByValue(fn(&[u8]) -> EntryKind),
    /// None, because something else bounds these entries. The text says what.
    BoundedBy(&'static str),
}

impl Quota {
    pub(crate) fn kind_of(self, value: &[u8]) -> Option<EntryKind> {
        match self {
            Self::Of(kind) => Some(kind),
            Self::ByValue(kind_of) => Some(kind_of(value)),
            Self::BoundedBy(_) => None,
        }
    }
}

/// How an entry gets into the archive and back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backup {
    /// A change causes an upload.
    OnChange,
    /// The entry changes often, so it is only uploaded along with other changes.
    Deferred,
    /// Like `OnChange`, but a read-only restore omits the entry, because it makes Saturn contact other systems.
    NotForDrills,
}

/// How an entry gets to the standby region of its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standby {
    /// It does not: each region has its own entries.
    Local,
    /// It is copied as it is stored. Only [documents](crate::documents) can be.
    Copied,
    /// [`StandbyDocuments`](crate::StandbyDocuments) converts it.
    Exported,
}

/// The declaration of a kind of stored entry.
#[derive(Clone, Copy, Debug)]
pub struct KeyFamily {
    /// The segments of the keys. `*` matches the rest of a segment, and `**` all remaining ones. If the second segment
    /// is `TENANT`, the entries belong to that tenant, and are deleted with it.
    pub pattern: &'static str,
    /// Their limit.
    pub quota: Quota,
    /// Their way into the archive.
    pub backup: Backup,
    /// Their way to a standby region.
    pub standby: Standby,
}

/// Declares a [`KeyFamily`].
pub const fn family(pattern: &'static str, quota: Quota, backup: Backup, standby: Standby) -> KeyFamily {
    KeyFamily { pattern, quota, backup, standby }
}

impl KeyFamily {
    fn matches(&self, key: &[u8]) -> bool {
        let mut segments = key.split(|byte| *byte == b'/');
        for part in self.pattern.split('/') {
            let Some(segment) = segments.next() else { return false };
            let is_match = match part.strip_suffix('*') {
                Some("*") => return true,
                Some(start) => segment.starts_with(start.as_bytes()),
                None => part == TENANT || segment == part.as_bytes(),
            };
            if !is_match {
                return false;
            }
        }
        segments.next().is_none()
    }

    /// The first segment of the keys, if they belong to tenants.
    fn tenant_root(&self) -> Option<&'static str> {
        let (root, rest) = self.pattern.split_once('/')?;
        rest.starts_with(TENANT).then_some(root)
    }

    /// The common start of a tenant's keys.
    pub(crate) fn prefix(&self, tenant: &TenantId) -> String {
        self.pattern.split('*').next().unwrap_or_default().replacen(TENANT, tenant.as_str(), 1)
    }
}

/// The declarations of all services, in the order in which they are matched.
#[derive(Clone, Debug, Default)]
pub struct KeyFamilies(pub Vec<KeyFamily>);

impl KeyFamilies {
    pub(crate) fn of(&self, key: &[u8]) -> Option<&KeyFamily> {
        self.0.iter().find(|family| family.matches(key))
    }

    /// How an entry gets into the archive and back.
    pub fn backup_of(&self, key: &[u8]) -> Backup {
        self.of(key).map_or(Backup::OnChange, |family| family.backup)
    }

    /// The tenant that owns a key. This includes undeclared keys that begin like declared ones.
    pub(crate) fn tenant_of(&self, key: &[u8]) -> Option<TenantId> {
        let mut segments = key.split(|byte| *byte == b'/').map(|segment| str::from_utf8(segment).ok());
        let root = segments.next()??;
        let tenant = segments.next()??;
        let has_tenant = self.0.iter().any(|family| family.tenant_root() == Some(root));
        TenantId::new(tenant).ok().filter(|_| has_tenant)
    }

    /// The prefixes of all keys of a tenant. They may also match the keys of others: check [`Self::tenant_of`].
    pub(crate) fn prefixes(&self, tenant: &TenantId) -> BTreeSet<String> {
        let prefix = |family: &KeyFamily| {
            let end = if family.pattern.ends_with(TENANT) { "" } else { "/" };
            Some(format!("{}/{tenant}{end}", family.tenant_root()?))
        };
        self.0.iter().filter_map(prefix).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn families(patterns: &[&'static str]) -> KeyFamilies {
        let declare =
            |pattern| family(pattern, Quota::BoundedBy("the test"), Backup::OnChange, Standby::Local);
        KeyFamilies(patterns.iter().copied().map(declare).collect())
    }

    #[test]
    fn keys_are_matched_by_position_and_not_by_the_names_in_them() {
        let patterns = ["group/TENANT/*/state/**", "desk/TENANT/config", "desk/TENANT/notifier/silence*"];
        for (key, expected) in [
            ("group/a/n/state/x/y", Some(0)),
            ("group/a/state/text", None),
            ("desk/a/config", Some(1)),
            ("desk/a/config/x", None),
            ("desk/a/rules/config", None),
            ("desk/a/notifier/silence:1", Some(2)),
            ("desk/a/notifier/alert:silence", None),
        ] {
            let found = families(&patterns).of(key.as_bytes()).map(|family| family.pattern);
            assert_eq!(found, expected.map(|index: usize| patterns[index]), "{key}");
        }
    }

    #[test]
    fn a_tenant_also_owns_the_keys_of_a_newer_release() {
        let families = families(&["fleets/TENANT", "desk/TENANT/links", "archive/**"]);
        let tenant = TenantId::new("t").unwrap();
        assert_eq!(Vec::from_iter(families.prefixes(&tenant)), ["desk/t/", "fleets/t"]);
        assert_eq!(families.tenant_of(b"desk/t/new"), Some(tenant));
        assert_eq!(families.tenant_of(b"archive/t/day"), None);
    }
}
