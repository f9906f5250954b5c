//! The client side of the protocol between regions: which regions exist, whether they respond, and which of them
//! hold a tenant's data.

pub(crate) mod link;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_cluster::{Intervals, NodeState};
use saturn_model::TenantId;
use saturn_proto::region::{Holding, ReplicatedTenant};
use saturn_ring::{Region, Replication};

use self::link::{LinkMetrics, RegionError, RegionLink};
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

/// The location of a tenant's data of one home region.
pub struct Holders {
    /// The primary, and then its standby.
    pub regions: Vec<String>,
    /// The cluster in the home region that the other copy is paired with, or 0. Any other cluster there lacks the data.
    pub home_cluster: u64,
}

/// This region, and the links to the others.
pub struct Regions {
    name: Option<String>,
    state: NodeState,
    links: Mutex<BTreeMap<String, Arc<RegionLink>>>,
    metrics: LinkMetrics,
}

impl Regions {
    /// Creates the registry. `name` is the name of this region.
    pub fn new(name: Option<String>, state: NodeState, registry: &mut Registry) -> Self {
        Self { name, state, links: Mutex::default(), metrics: LinkMetrics::new(registry) }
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

    /// Finds a tenant's data of the region `home`.
    pub fn holders(&self, tenant: &TenantId, home: &str) -> Holders {
        let configs = self.state.serving().ok().map(|serving| serving.coordinator.tenants());
        let own = configs.as_ref().and_then(|configs| configs.replication(tenant));
        let own = self.name.clone().zip(own.map(|own| describe_replication(tenant, own)));
        let links = self.links();
        let others = links.iter().filter_map(|link| Some((link.name().to_owned(), link.replicated(tenant)?)));
        let known: Vec<(String, ReplicatedTenant)> = own.into_iter().chain(others).collect();

        let of_home = known.iter().filter(|(_, state)| state.home == home);
        let latest =
            of_home.clone().max_by_key(|(region, state)| (state.term, state.is_primary, region == home));
        let mut regions = match latest {
            Some((region, state)) if state.is_primary => vec![region.clone(), state.peer.clone()],
            Some((region, state)) => vec![state.peer.clone(), region.clone()],
            None if known.iter().any(|(region, _)| region == home) => Vec::new(),
            None => vec![home.to_owned()],
        };
        let is_registered =
            |name: &str| self.name.as_deref() == Some(name) || links.iter().any(|link| link.name() == name);
        // The data of a removed region counts only once another region has taken it over.
        let is_included = is_registered(home) || latest.is_some_and(|(_, state)| state.is_primary);
        regions.retain(|name| is_included && is_registered(name));

        let copies = of_home.filter(|(region, _)| region != home);
        Holders { regions, home_cluster: copies.map(|(_, state)| state.peer_cluster).max().unwrap_or(0) }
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

/// The entry of a replicated tenant in a region's status.
pub fn describe_replication(tenant: &TenantId, state: &Replication) -> ReplicatedTenant {
    ReplicatedTenant {
        tenant: tenant.to_string(),
        home: state.home.clone(),
        peer: state.peer.clone(),
        is_primary: state.is_primary(),
        term: state.term,
        peer_cluster: state.peer_cluster,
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
