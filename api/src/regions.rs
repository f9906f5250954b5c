//! The client side of the protocol between regions: which regions exist, whether they respond, and which of them
//! hold a tenant's data.

pub(crate) mod link;
pub(crate) mod tenants;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_cluster::{Intervals, NodeState};
use saturn_model::TenantId;
use saturn_proto::region::{Holding, ReplicatedTenant};
use saturn_ring::{Region, TenantConfigs};

use self::link::{LinkMetrics, RegionError, RegionLink};
use self::tenants::{ReplicatedTenants, describe_replication, name_in_peer};
use crate::error::ApiError;

/// In a read of several regions, the label that names the region of a series.
pub const REGION_LABEL: &str = "__region__";
/// Selects this region and all registered ones.
const ALL_REGIONS: &str = "*";
const NAME_BYTES_MAX: usize = 63;

/// Checks the name of a region.
///
/// # Errors
///
/// If it is invalid.
pub fn check_region_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed);
    if is_valid && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "invalid region name {:?}: expected up to {NAME_BYTES_MAX} letters, digits, \"-\", \"_\" or \".\", starting with a letter or digit",
        format!("{name:.80}")
    ))
}

/// One copy of a tenant's data.
pub struct Holder {
    /// Its region.
    pub region: String,
    /// The name of the tenant there.
    pub tenant: TenantId,
}

/// The location of a tenant's data of one home region.
pub struct Holders {
    /// The primary, and then its standby.
    pub copies: Vec<Holder>,
    /// Whether any region reports a replication of the data.
    pub is_replicated: bool,
    /// The cluster in the home region that the other copy is paired with, or 0. Any other cluster there lacks the data.
    pub home_cluster: u64,
}

/// This region, and the links to the others.
pub struct Regions {
    name: Option<String>,
    state: NodeState,
    links: Mutex<BTreeMap<String, Arc<RegionLink>>>,
    /// This region's replicated tenants, and the settings in which they were found.
    own_tenants: Mutex<(Arc<TenantConfigs>, ReplicatedTenants)>,
    metrics: LinkMetrics,
}

impl Regions {
    /// Creates the registry. `name` is the name of this region.
    pub fn new(name: Option<String>, state: NodeState, registry: &mut Registry) -> Self {
        Self {
            name,
            state,
            links: Mutex::default(),
            own_tenants: Mutex::default(),
            metrics: LinkMetrics::new(registry),
        }
    }

    /// The name of this region.
    ///
    /// # Errors
    ///
    /// If it has none.
    pub fn name(&self) -> Result<&str, ApiError> {
        self.name.as_deref().ok_or_else(|| {
            ApiError::bad_data(
                "this cluster has no region name: start its nodes with --cluster.region (err-saturn-region-name)",
            )
        })
    }

    /// The links to all registered regions.
    pub fn links(&self) -> Vec<Arc<RegionLink>> {
        let Ok(serving) = self.state.serving() else { return Vec::new() };
        let (configs, mut links) = (serving.coordinator.tenants(), self.links.lock());
        links.retain(|name, link| configs.regions.get(name) == Some(link.config()));
        for (name, config) in &configs.regions {
            if !links.contains_key(name) {
                links.insert(name.clone(), Arc::new(self.new_link(name, config.clone())));
            }
        }
        links.values().cloned().collect()
    }

    /// Creates a link that is not registered.
    pub fn new_link(&self, name: &str, config: Region) -> RegionLink {
        RegionLink::new(name, config, self.metrics.clone())
    }

    /// The link to a registered region.
    ///
    /// # Errors
    ///
    /// If it is not registered.
    pub fn link(&self, name: &str) -> Result<Arc<RegionLink>, RegionError> {
        let link = self.links().into_iter().find(|link| link.name() == name);
        link.ok_or_else(|| RegionError::new(name, None, "it is not registered: see `saturnctl region add`"))
    }

    /// Resolves a list of region names, which may contain `*`. An empty result means a local read.
    ///
    /// # Errors
    ///
    /// If a region is unknown.
    pub fn select<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Result<BTreeSet<String>, String> {
        let mut names = names.into_iter().map(str::trim).filter(|name| !name.is_empty()).peekable();
        if names.peek().is_none() {
            return Ok(BTreeSet::new());
        }
        let links = self.links();
        let others = links.iter().map(|link| link.name().to_owned());
        let mut known: Vec<String> = self.name.iter().cloned().chain(others).collect();
        // A region that is not registered may have its data in one that is.
        let mut homes = BTreeSet::from_iter(links.iter().flat_map(|link| link.homes()));
        homes.retain(|home| !known.contains(home));
        known.extend(homes);

        let mut selected = BTreeSet::new();
        for name in names {
            if name == ALL_REGIONS {
                selected.extend(known.iter().cloned());
            } else if known.iter().any(|known| known == name) {
                selected.insert(name.to_owned());
            } else {
                let expected =
                    known.iter().map(String::as_str).chain([ALL_REGIONS]).collect::<Vec<_>>().join(", ");
                return Err(format!("unknown region {:?}: expected {expected}", format!("{name:.80}")));
            }
        }
        Ok(selected)
    }

    /// The name of a tenant in queries across regions: that in its home region.
    pub fn global_name(&self, tenant: &TenantId) -> TenantId {
        let configs = self.state.serving().ok().map(|serving| serving.coordinator.tenants());
        let state = configs.as_ref().and_then(|configs| configs.replication(tenant));
        state.map_or(tenant, |state| state.home_tenant(tenant)).clone()
    }

    /// What each region reports about the replications of the tenant with this [global name](Self::global_name).
    fn replications(&self, tenant: &TenantId) -> Vec<(String, ReplicatedTenant)> {
        let (Some(name), Ok(serving)) = (&self.name, self.state.serving()) else { return Vec::new() };
        let configs = serving.coordinator.tenants();
        let mut own = self.own_tenants.lock();
        if !Arc::ptr_eq(&own.0, &configs) {
            let all = configs.replications().map(|(tenant, state)| describe_replication(tenant, state));
            *own = (Arc::clone(&configs), ReplicatedTenants::new(name, all));
        }
        let mut known = Vec::from_iter(own.1.of(tenant).into_iter().map(|state| (name.clone(), state)));
        drop(own);

        for link in self.links() {
            known.extend(link.replicated(tenant).into_iter().map(|state| (link.name().to_owned(), state)));
        }
        known
    }

    /// The warnings for the selected regions that have taken over a tenant from a home region that is not selected.
    pub fn unselected_homes(&self, tenant: &TenantId, selected: &BTreeSet<String>) -> Vec<String> {
        let mut promoted = self.replications(&self.global_name(tenant));
        promoted.retain(|(region, state)| {
            state.is_primary && selected.contains(region) && !selected.contains(&state.home)
        });

        let describe = |(region, ReplicatedTenant { home, .. })| {
            format!(
                "region {region} has taken over the tenant from region {home}, whose name its series keep: add {home} to the \
                 regions to include them"
            )
        };
        promoted.into_iter().map(describe).collect()
    }

    /// Finds the data of the region `home`, for the tenant with this [global name](Self::global_name).
    pub fn holders(&self, tenant: &TenantId, home: &str) -> Holders {
        let known = self.replications(tenant);
        let of_home = known.iter().filter(|(_, state)| state.home == home);
        let latest =
            of_home.clone().max_by_key(|(region, state)| (state.term, state.is_primary, region == home));
        // A standby that was restored from its archive does not know its role until it is registered again.
        let is_copy_of_other = known.iter().any(|(region, state)| {
            let is_its_primary = state.is_primary && state.peer == home && state.peer_cluster != 0;
            region == home && state.tenant == tenant.as_str()
                || is_its_primary && name_in_peer(state) == tenant.as_str()
        });

        let places = match latest {
            Some((region, state)) => {
                let own = (region.as_str(), state.tenant.as_str());
                let peer = (state.peer.as_str(), name_in_peer(state));
                if state.is_primary { vec![own, peer] } else { vec![peer, own] }
            }
            None if is_copy_of_other => Vec::new(),
            None => vec![(home, tenant.as_str())],
        };

        let links = self.links();
        let is_registered =
            |name: &str| self.name.as_deref() == Some(name) || links.iter().any(|link| link.name() == name);
        // The data of a removed region counts only once another region has taken it over.
        let is_included = is_registered(home) || latest.is_some_and(|(_, state)| state.is_primary);
        let included = places.into_iter().filter(|(region, _)| is_included && is_registered(region));
        let holder = |(region, name): (&str, &str)| {
            Some(Holder { region: region.to_owned(), tenant: TenantId::new(name).ok()? })
        };

        let elsewhere = of_home.filter(|(region, _)| region != home);
        Holders {
            copies: included.filter_map(holder).collect(),
            is_replicated: latest.is_some(),
            home_cluster: elsewhere.map(|(_, state)| state.peer_cluster).max().unwrap_or(0),
        }
    }

    /// The role of this region for a tenant's data of the region `home`. See [`Holders::home_cluster`].
    pub fn holding(&self, tenant: &saturn_replication::Tenant, home: &str, home_cluster: u64) -> Holding {
        let is_rebuilt = || {
            home_cluster != 0
                && self.state.cluster().is_ok_and(|cluster| cluster.region_mark() != home_cluster)
        };
        match &tenant.replication {
            Some(state) if state.home == home && state.is_primary() => Holding::Primary,
            Some(state) if state.home == home => Holding::Copy,
            None if self.name.as_deref() == Some(home) && !is_rebuilt() => Holding::Primary,
            _ => Holding::Nothing,
        }
    }

    /// Checks the other regions periodically, which also keeps a connection to each open. Never returns.
    pub async fn run(self: Arc<Self>) {
        let interval = Intervals::get().region_poll;
        let mut checks = tokio::task::JoinSet::new();
        loop {
            let links = self.links();
            self.metrics.report(&links);
            for link in links.into_iter().filter(|link| link.begin_check(interval)) {
                checks.spawn(async move { drop(link.check().await) });
            }
            while checks.try_join_next().is_some() {}
            tokio::time::sleep(interval / 10).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_names_cannot_be_confused_with_lists_or_paths() {
        assert_eq!(check_region_name("eu-west_1.a"), Ok(()));
        for name in ["", "*", "a,b", "a b", "..", "a/b", "é", &"a".repeat(64)] {
            assert!(check_region_name(name).is_err(), "{name}");
        }
    }
}
