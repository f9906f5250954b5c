//! Cache of tenant handles. A handle carries the tenant's resolved settings, so its holder need not look them
//! up again.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{Limits, TenantId};
use saturn_ring::{
    BlockedQuery, DELAY_WRITES, Placement, Replication, SUSPENDED, ShuffleShard, TenantConfigs,
    WidenedDeletion, WriteShards,
};

/// Maximum number of cached handles.
const CACHED_TENANTS_MAX: usize = 50_000;

/// A tenant, and its settings when the handle was created.
#[derive(Debug)]
pub struct Tenant {
    /// The tenant's id.
    pub id: TenantId,
    /// The tenant's write and query limits.
    pub limits: Limits,
    /// Whether its requests are rejected.
    pub is_suspended: bool,
    /// Whether clients over their rate limit are told to retry, instead of being rejected.
    pub delays_writes: bool,
    /// The rules that reject its queries.
    pub blocked_queries: Arc<[BlockedQuery]>,
    /// Its replication to or from another region.
    pub replication: Option<Replication>,
    /// Where its deletions have removed more than was asked.
    pub widened_deletions: Vec<WidenedDeletion>,
    /// The shards that its series go to.
    pub write_shards: WriteShards,
    /// The shards that may have series of the tenant. Reads cover all of them.
    pub read_shards: ShuffleShard,
}

impl Tenant {
    /// The error for any change of the tenant's data, if this region is its standby.
    pub fn standby_error(&self) -> Option<String> {
        self.replication.as_ref()?.standby_error(&self.id)
    }
}

/// Creates and caches [`Tenant`] handles.
#[derive(Debug)]
pub(crate) struct TenantCache {
    /// The settings to use until the cluster has initialised its own.
    fallback: Arc<TenantConfigs>,
    cached: Mutex<CachedHandles>,
}

/// Cached handles, and the settings from which they were built.
#[derive(Debug, Default)]
struct CachedHandles {
    configs: Arc<TenantConfigs>,
    handles: HashMap<TenantId, Arc<Tenant>>,
}

impl TenantCache {
    pub(crate) fn new(fallback: Arc<TenantConfigs>) -> Self {
        Self { fallback, cached: Mutex::default() }
    }

    /// Returns the tenant settings that are in effect.
    pub(crate) fn configs<'a>(&'a self, placement: &'a Placement) -> &'a Arc<TenantConfigs> {
        if placement.tenants.is_initialized() { &placement.tenants } else { &self.fallback }
    }

    pub(crate) fn get(&self, placement: &Placement, id: &TenantId) -> Arc<Tenant> {
        let configs = self.configs(placement);
        let mut cached = self.cached.lock();
        if !Arc::ptr_eq(&cached.configs, configs) || cached.handles.len() >= CACHED_TENANTS_MAX {
            *cached = CachedHandles { configs: Arc::clone(configs), handles: HashMap::new() };
        }
        if let Some(tenant) = cached.handles.get(id) {
            return Arc::clone(tenant);
        }
        let (size, initial) = (configs.shard_size(id), placement.initial_shard_count());
        let mut read_shards = ShuffleShard::for_tenant(id, size.read, initial);
        for generation in &configs.generations.0 {
            read_shards =
                ShuffleShard::for_tenant(id, size.read, generation.shards).with_earlier(&read_shards);
        }
        let tenant = Arc::new(Tenant {
            id: id.clone(),
            limits: configs.limits(id),
            is_suspended: configs.is_enabled(id, SUSPENDED),
            delays_writes: configs.is_enabled(id, DELAY_WRITES),
            blocked_queries: configs.blocked_queries(Some(id)).cloned().collect(),
            replication: configs.replication(id).cloned(),
            widened_deletions: configs
                .records
                .get(id)
                .map(|own| own.widened_deletions.clone())
                .unwrap_or_default(),
            write_shards: write_shards(configs, id, initial),
            read_shards,
        });
        cached.handles.insert(id.clone(), Arc::clone(&tenant));
        tenant
    }
}

/// The shards by sample time. They change whenever the cluster has grown, or the tenant's size has changed.
fn write_shards(configs: &TenantConfigs, id: &TenantId, initial: u16) -> WriteShards {
    let earlier = &configs.shard_size_record(Some(id)).earlier_shard_sizes;
    let generations =
        configs.generations.0.iter().filter_map(|generation| Some((generation.from_ms?, generation.shards)));
    let generations: Vec<(i64, u16)> = generations.collect();
    let shards_at = |time_ms: i64| {
        let size = earlier.iter().find(|size| time_ms < size.until_ms);
        let written = size.map_or(configs.shard_size(id).written, |size| size.written);
        let generation = generations.iter().rfind(|(from_ms, _)| *from_ms <= time_ms);
        ShuffleShard::for_tenant(id, written, generation.map_or(initial, |(_, shards)| *shards))
    };

    let changes =
        earlier.iter().map(|size| size.until_ms).chain(generations.iter().map(|(from_ms, _)| *from_ms));
    let first = earlier.first().map_or(configs.shard_size(id).written, |size| size.written);
    let mut shards = WriteShards::from(ShuffleShard::for_tenant(id, first, initial));
    for from_ms in BTreeSet::from_iter(changes) {
        shards.push(from_ms, shards_at(from_ms));
    }
    shards
}

#[cfg(test)]
mod tests {
    use saturn_ring::{
        ClusterCommand, ClusterId, ClusterMeta, EarlierShardSize, Generation, MemberChange, NodeId,
        PlacementMember, SHARDS, TenantShardSize, Zone,
    };
    use uuid::Uuid;

    use super::*;

    #[test]
    fn handle_is_reused_until_settings_change() {
        let (node, zone) = (NodeId::new("a").expect("valid"), Zone::new("a").expect("valid"));
        let members = [PlacementMember::new(node, Generation(Uuid::nil()), zone)];
        let mut placement = Placement::form(ClusterId(Uuid::nil()), &members, 16, 1).expect("formed");
        let tenant = TenantId::new("demo").expect("valid");
        let fallback = TenantConfigs { default_tenant: Some(tenant.clone()), ..TenantConfigs::default() };
        let handles = TenantCache::new(Arc::new(fallback.clone()));
        let first = handles.get(&placement, &tenant);
        assert!(Arc::ptr_eq(&first, &handles.get(&placement.clone(), &tenant)));
        assert_eq!((first.write_shards.at(0).len(), first.read_shards.len()), (16, 16));

        let mut meta = ClusterMeta::default();
        let changes = [(SHARDS.to_owned(), Some(4))].into();
        let change = MemberChange::SetTenant { tenant: Some(tenant.clone()), changes };
        for change in [MemberChange::InitTenants(fallback), change, MemberChange::ApplyShardSizes(0)] {
            meta.apply(ClusterCommand { at_ms: 0, change }).expect("applied");
        }
        placement.tenants = meta.tenants;
        let second = handles.get(&placement, &tenant);
        assert_eq!((second.write_shards.at(0).len(), second.read_shards.len()), (4, 16));
    }

    #[test]
    fn a_late_sample_goes_to_the_shards_of_its_time() {
        let mut configs = TenantConfigs::default();
        configs.default.shard_size = Some(TenantShardSize::new(4, 16));
        configs.default.earlier_shard_sizes = vec![EarlierShardSize { until_ms: 100, written: 8 }];

        let shards = write_shards(&configs, &TenantId::new("demo").expect("valid"), 16);
        assert_eq!([i64::MIN, 99, 100].map(|time_ms| shards.at(time_ms).len()), [8, 8, 4]);
    }
}
