//! The commands that change the regions, a tenant's replication, or the source tenants of its rules.

use std::collections::BTreeSet;

use saturn_model::{TenantId, TenantSelector};
use serde::{Deserialize, Serialize};

use super::regions::{Region, Replication, ReplicationRole};
use super::tenants::TenantConfigs;

/// A change of the regions or of a tenant's replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionChange {
    /// Adds, replaces or removes a region.
    SetRegion(String, Option<Region>),
    /// Replaces the state of a tenant's replication. Changes nothing unless the current state has this revision.
    SetReplication(TenantId, Option<u64>, Option<Box<Replication>>),
    /// Sets the other tenants that a tenant's rules may query.
    SetRuleSources(TenantId, BTreeSet<TenantSelector>),
}

impl TenantConfigs {
    /// This region's side of a tenant's replication.
    pub fn replication(&self, tenant: &TenantId) -> Option<&Replication> {
        self.records.get(tenant)?.replication.as_deref()
    }

    /// All replicated tenants.
    pub fn replications(&self) -> impl Iterator<Item = (&TenantId, &Replication)> {
        self.records.iter().filter_map(|(tenant, record)| Some((tenant, record.replication.as_deref()?)))
    }

    /// The other tenants that a tenant's rules may query.
    pub fn rule_sources(&self, tenant: &TenantId) -> impl Iterator<Item = &TenantSelector> {
        self.records.get(tenant).into_iter().flat_map(|record| &record.rule_sources)
    }

    /// Applies a change. Returns its description, if there was one.
    pub(crate) fn change_regions(&mut self, change: RegionChange) -> Option<String> {
        match change {
            RegionChange::SetRegion(name, Some(region)) => {
                let is_new = self.regions.insert(name.clone(), region.clone()) != Some(region);
                is_new.then(|| format!("region {name} is registered"))
            }
            RegionChange::SetRegion(name, None) => {
                self.regions.remove(&name).map(|_| format!("region {name} was removed"))
            }
            RegionChange::SetReplication(tenant, revision, replication) => {
                if self.replication(&tenant).map(|current| current.revision) != revision {
                    return None;
                }
                let description = describe(self.replication(&tenant), replication.as_deref());
                self.record_mut(Some(&tenant)).replication = replication;
                self.remove_if_empty(Some(&tenant));
                Some(format!("tenant {tenant} {description}"))
            }
            RegionChange::SetRuleSources(tenant, sources) => {
                let is_new = !self.rule_sources(&tenant).eq(&sources);
                self.record_mut(Some(&tenant)).rule_sources = sources;
                self.remove_if_empty(Some(&tenant));
                is_new.then(|| format!("tenant {tenant}: new source tenants for rules"))
            }
        }
    }

    /// Withdraws the permission of all rules to query a tenant.
    pub(super) fn remove_rule_source(&mut self, source: &TenantId) {
        let source = &TenantSelector::Name(source.clone());
        let readers = self.records.iter().filter(|(_, record)| record.rule_sources.contains(source));
        for reader in readers.map(|(reader, _)| reader.clone()).collect::<Vec<_>>() {
            self.record_mut(Some(&reader)).rule_sources.remove(source);
            self.remove_if_empty(Some(&reader));
        }
    }
}

/// Describes a change of a tenant's replication for the cluster's history.
fn describe(old: Option<&Replication>, new: Option<&Replication>) -> String {
    let Some(new) = new else { return "is no longer replicated".to_owned() };
    let peer = &new.peer;
    match (old.filter(|old| old.role == new.role && old.peer == *peer), new.role) {
        (None, ReplicationRole::Primary) => format!("has its standby in region {peer}"),
        (None, ReplicationRole::Standby) => format!("has its primary in region {peer}"),
        (None, ReplicationRole::Promoting) => format!("is failing over from region {peer}"),
        (Some(old), _) if (old.deletions, old.deletions_done) != (new.deletions, new.deletions_done) => {
            format!("has replicated {} of {} deletions", new.deletions_done, new.deletions)
        }
        (Some(old), _) if old.is_returning && !new.is_returning => {
            format!("has returned its samples to region {peer}")
        }
        (Some(_), _) => format!("has received the replication state of region {peer}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_names_a_role_only_when_it_changes() {
        let standby = Replication { peer: "eu".to_owned(), ..Replication::default() };
        assert_eq!(describe(None, Some(&standby)), "has its primary in region eu");
        let deleting = Replication { deletions: 1, ..standby.clone() };
        assert_eq!(describe(Some(&standby), Some(&deleting)), "has replicated 0 of 1 deletions");
        let promoting = Replication { role: ReplicationRole::Promoting, ..standby.clone() };
        assert_eq!(describe(Some(&standby), Some(&promoting)), "is failing over from region eu");
    }

    #[test]
    fn an_update_of_an_outdated_state_changes_nothing() {
        let (tenant, mut configs) = (TenantId::new("shop").expect("valid"), TenantConfigs::default());
        let mut set = |expected, revision| {
            let new = Box::new(Replication { revision, ..Replication::default() });
            configs
                .change_regions(RegionChange::SetReplication(tenant.clone(), expected, Some(new)))
                .is_some()
        };
        assert_eq!(
            [set(None, 1), set(None, 2), set(Some(1), 3), set(Some(1), 4)],
            [true, false, true, false]
        );
    }
}
