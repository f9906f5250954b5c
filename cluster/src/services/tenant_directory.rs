//! The directory of the tenants that have had samples, which tenant patterns select from.
//!
//! A write creates its tenant without any metadata change, so each node adds the tenants that it finds in its storage.
//! Only a tenant label adds its tenants before it writes, because their number is limited. A tenant stays listed until
//! it is deleted: its samples may be in the archive alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_model::{ShardId, TenantId, TenantSelector};
use saturn_ring::TenantConfigs;
use serde::{Deserialize, Serialize};

use super::calls::encode_json;
use super::families::{Backup, KeyFamily, Quota, Standby, family};
use super::requests::{Json, Service, ServiceCall, ServiceResult};
use super::store::{self, ShardStore};
use super::tenant_cache::Tenants;
use crate::handle::{Cluster, ClusterError};
use crate::{NodeState, Serving};

/// The service of the leader of [`SHARD`].
pub const SERVICE: Service = Service::new("tenant directory");
/// One entry for each tenant.
pub const ENTRIES: KeyFamily = family(
    "directory/TENANT/listed",
    Quota::BoundedBy("the limit of 100,000 tenants"),
    Backup::OnChange,
    Standby::Local,
);

const SHARD: ShardId = ShardId(0);
const ENTRIES_MAX: usize = 100_000;
/// Maximum number of tenants that one request adds.
const ADDED_MAX: usize = 1000;
/// How long a node uses its copy before it asks the leader again, and how long it waits for the response then.
const COPY_VALID_FOR: Duration = Duration::from_secs(2);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a write waits for the leader to admit its new tenants, and how long no other one waits after a failure.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The interval at which a node looks for new tenants in its memory.
const SCAN_EVERY: Duration = Duration::from_secs(5);
/// After a search of its disk, a node pauses for this many times its duration.
const SEARCH_PAUSE_FACTOR: u32 = 20;

/// Admits new tenants only while fewer than `tenants_max` begin with `prefix`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TenantLimit {
    /// The beginning of the names that count.
    pub prefix: String,
    /// Their maximum number.
    pub tenants_max: usize,
}

impl TenantLimit {
    fn room(&self, listed: &BTreeSet<TenantId>) -> usize {
        let used = listed.iter().filter(|tenant| tenant.as_str().starts_with(&self.prefix)).count();
        self.tenants_max.saturating_sub(used)
    }
}

/// Adds tenants. The response has all of them.
#[derive(Default, Serialize, Deserialize)]
pub struct DirectoryRequest {
    add_tenants: Vec<TenantId>,
    limit: Option<TenantLimit>,
}

impl Cluster {
    /// Whether this node's copy of the directory has a tenant.
    pub fn is_tenant_listed(&self, tenant: &TenantId) -> bool {
        self.0.tenant_cache.unknown(&[tenant]).is_empty()
    }

    /// The tenants that the selectors name, and those that their patterns match and that are not suspended.
    ///
    /// # Errors
    ///
    /// If there is a pattern, and this node has never reached the directory.
    pub async fn select_tenants(
        &self,
        selectors: &BTreeSet<TenantSelector>,
        permitted: Option<&BTreeSet<TenantId>>,
    ) -> Result<BTreeSet<TenantId>, ClusterError> {
        let mut selected: BTreeSet<TenantId> =
            selectors.iter().filter_map(TenantSelector::name).cloned().collect();
        if !selectors.iter().any(TenantSelector::is_pattern) {
            return Ok(selected);
        }

        let listed = if permitted.is_some() { Tenants::default() } else { self.listed_tenants().await? };
        let configs = self.serving()?.handles.coordinator.tenants();
        let is_selected = |tenant: &&TenantId| {
            selectors.iter().any(|selector| selector.matches(tenant)) && !is_suspended(&configs, tenant)
        };
        selected.extend(permitted.unwrap_or(&listed).iter().filter(is_selected).cloned());
        Ok(selected)
    }

    /// While the directory has no leader, nobody can add to it, so the last copy stays in use.
    pub(crate) async fn listed_tenants(&self) -> Result<Tenants, ClusterError> {
        let directory = &self.0.tenant_cache;
        if let Some(recent) = directory.copy(COPY_VALID_FOR) {
            return Ok(recent);
        }

        let asking = async {
            let _one_at_a_time = directory.asking.lock().await;
            match directory.copy(COPY_VALID_FOR) {
                Some(recent) => Ok(recent),
                None => self.ask_directory(&DirectoryRequest::default()).await,
            }
        };
        let Some(last) = directory.copy(Duration::MAX) else { return asking.await };
        match tokio::time::timeout(REFRESH_TIMEOUT, asking).await {
            Ok(Ok(listed)) => Ok(listed),
            _ => Ok(directory.keep(directory.copy(Duration::MAX).unwrap_or(last))),
        }
    }

    /// Adds as many of the tenants as the limit admits, and returns the others.
    ///
    /// A request must not fail because one of its tenants is new. So while the directory does not respond, each node
    /// applies the limit on its own.
    pub async fn admit_tenants(&self, wanted: &[&TenantId], limit: &TenantLimit) -> BTreeSet<TenantId> {
        let directory = &self.0.tenant_cache;
        let mut new = directory.unknown(wanted);
        if new.is_empty() {
            return new;
        }

        if !directory.has_failed_within(RETRY_AFTER) {
            match tokio::time::timeout(ADMISSION_TIMEOUT, self.add_tenants(&new, limit)).await {
                Ok(Ok(listed)) => return &new - &listed,
                _ => directory.record_failure(),
            }
        }

        let listed = directory.copy(Duration::MAX).unwrap_or_default();
        let mut unconfirmed = directory.unconfirmed.lock();
        let admitted = &*listed | &*unconfirmed;
        new.retain(|tenant| !admitted.contains(tenant));
        unconfirmed.extend(new.iter().take(limit.room(&admitted)).cloned());
        &new - &unconfirmed
    }

    /// Returns all listed tenants.
    pub(super) async fn add_tenants(
        &self,
        wanted: &BTreeSet<TenantId>,
        limit: &TenantLimit,
    ) -> Result<Tenants, ClusterError> {
        let directory = &self.0.tenant_cache;
        let is_complete = |listed: &Tenants| wanted.iter().all(|tenant| listed.contains(tenant));
        let known = || {
            let complete = directory.copy(Duration::MAX).filter(is_complete);
            complete.or_else(|| directory.copy(COPY_VALID_FOR).filter(|listed| limit.room(listed) == 0))
        };
        if let Some(listed) = known() {
            return Ok(listed);
        }

        let _one_at_a_time = directory.asking.lock().await;
        loop {
            if let Some(listed) = known() {
                return Ok(listed);
            }

            let before = directory.copy(Duration::MAX).unwrap_or_default();
            let add_tenants = wanted.difference(&before).take(ADDED_MAX).cloned().collect();
            let listed =
                self.ask_directory(&DirectoryRequest { add_tenants, limit: Some(limit.clone()) }).await?;
            if listed == before {
                return Ok(listed);
            }
        }
    }

    async fn ask_directory(&self, request: &DirectoryRequest) -> Result<Tenants, ClusterError> {
        let listed = self.call_leader_json(SERVICE, SHARD, request).await;
        let listed =
            listed.map_err(|error| ClusterError::Unavailable(format!("cannot list the tenants: {error}")))?;
        self.0.tenant_cache.unconfirmed.lock().clear();
        Ok(self.0.tenant_cache.keep(Arc::new(listed)))
    }
}

fn is_suspended(configs: &TenantConfigs, tenant: &TenantId) -> bool {
    configs.is_enabled(tenant, saturn_ring::SUSPENDED)
}

/// Handles a request as the leader.
///
/// # Errors
///
/// If this node does not lead.
pub async fn handle(
    state: NodeState,
    Json(request): Json<DirectoryRequest>,
    call: ServiceCall,
) -> ServiceResult {
    let cluster = state.cluster()?;
    let store = ShardStore::open(cluster.clone(), call.leadership()?).await?;
    let _one_at_a_time = cluster.0.tenant_cache.adding.lock().await;
    let rows = store.scan(&store::key(["directory", ""]))?;
    let names = rows.iter().filter_map(|(key, _)| store::parts(key).into_iter().nth(1));
    let mut listed: BTreeSet<TenantId> = names.filter_map(|name| TenantId::new(&name).ok()).collect();

    let room = request
        .limit
        .map_or(ADDED_MAX, |limit| limit.room(&listed))
        .min(ENTRIES_MAX.saturating_sub(listed.len()));
    let is_new = |tenant: &TenantId| !listed.contains(tenant) && !store.is_deleting(tenant);
    let added: Vec<TenantId> = request.add_tenants.into_iter().filter(is_new).take(room).collect();
    if !added.is_empty() {
        let entry =
            |tenant: &TenantId| store::put(store::key(["directory", tenant.as_str(), "listed"]), &true);
        store.commit(added.iter().map(entry).collect()).await?;
    }

    listed.extend(added);
    Ok(encode_json(&listed))
}

/// Adds the tenants of this node's storage. Never returns.
pub async fn run(state: NodeState) {
    let mut stored = StoredTenants {
        unlisted: BTreeSet::new(),
        configs: Arc::default(),
        searched_epochs: None,
        next_search: Instant::now(),
    };
    loop {
        tokio::time::sleep(SCAN_EVERY).await;
        let Ok(serving) = state.serving() else { continue };

        if let Err(error) = stored.add(&serving).await {
            tracing::debug!(error = format!("{error:#}"), "cannot add tenants to the directory; retrying");
        }
    }
}

/// The progress of a node in listing the tenants of its storage.
struct StoredTenants {
    /// The tenants that are still to be added.
    unlisted: BTreeSet<TenantId>,
    /// The settings of the last round, which change when a tenant is deleted.
    configs: Arc<TenantConfigs>,
    /// The sum of the shards' epochs at the last search of the disk. A restore bypasses the memory, and ends with new epochs.
    searched_epochs: Option<u64>,
    next_search: Instant,
}

impl StoredTenants {
    async fn search(&mut self, serving: &Serving) -> anyhow::Result<()> {
        let engine = serving.engine.clone();
        self.unlisted.extend(tokio::task::spawn_blocking(move || engine.tenants_in_memory()).await?);

        let epochs = serving.replica.position().epochs;
        let started = Instant::now();
        if self.searched_epochs == Some(epochs) || started < self.next_search {
            return Ok(());
        }

        let engine = serving.engine.clone();
        let on_disk = tokio::task::spawn_blocking(move || engine.tenants_on_disk()).await?;
        // The scrub reports damage, and the other replicas have the same tenants.
        self.unlisted.extend(on_disk.unwrap_or_default());
        self.searched_epochs = Some(epochs);
        self.next_search = Instant::now() + SEARCH_PAUSE_FACTOR * started.elapsed();
        Ok(())
    }

    async fn add(&mut self, serving: &Serving) -> anyhow::Result<()> {
        self.search(serving).await?;

        let cluster = &serving.cluster;
        let configs = serving.coordinator.tenants();
        let copy =
            cluster.0.tenant_cache.copy(Duration::MAX).filter(|_| Arc::ptr_eq(&self.configs, &configs));
        let listed = match copy {
            Some(listed) => listed,
            None => cluster.ask_directory(&DirectoryRequest::default()).await?,
        };
        self.configs = configs;

        // A suspended tenant may be a deleted one, so it is added only when it is resumed.
        self.unlisted.retain(|tenant| !listed.contains(tenant));
        let active = self.unlisted.iter().filter(|tenant| !is_suspended(&self.configs, tenant));
        let add_tenants: Vec<TenantId> = active.take(ADDED_MAX).cloned().collect();
        if !add_tenants.is_empty() && listed.len() < ENTRIES_MAX {
            cluster.ask_directory(&DirectoryRequest { add_tenants, limit: None }).await?;
        }
        Ok(())
    }
}
