//! The shuffle shard sizes that a tenant has had, since metadata version 12.
//!
//! A late sample goes to the shard that had the series at that time. Otherwise two shards would have parts of the same
//! downsampled period, and a query could not tell them from replicas.

use saturn_model::TenantId;

use super::tenants::{
    EarlierShardSize, TenantConfigs, TenantRecord, TenantShardSize, describe_tenant, widest,
};

/// A new size applies to samples from this long after the change, so that all nodes know it by then.
const NOTICE_MS: i64 = 10_000;
/// Maximum number of earlier sizes of a tenant. The oldest are forgotten.
const EARLIER_MAX: usize = 16;

impl TenantRecord {
    fn end_shard_size(&mut self, written: u16, until_ms: i64) {
        let earlier = &mut self.earlier_shard_sizes;
        if earlier.last().is_none_or(|last| last.until_ms < until_ms) {
            earlier.push(EarlierShardSize { until_ms, written });
        }
        earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
    }
}

impl TenantConfigs {
    /// The record that has the shard sizes of a tenant.
    pub fn shard_size_record(&self, tenant: Option<&TenantId>) -> &TenantRecord {
        let own = tenant.and_then(|tenant| self.records.get(tenant));
        own.filter(|record| record.shard_size.is_some()).unwrap_or(&self.default)
    }

    /// Records the sizes of `before` that have changed since.
    pub(crate) fn record_shard_size_changes(&mut self, before: &Self, at_ms: i64) {
        let own = before.records.iter().map(|(tenant, record)| (Some(tenant), record));
        for (tenant, record) in own.chain([(None, &before.default)]) {
            let written = |record: &TenantRecord| record.shard_size.map(|size| size.current.written);
            if let Some(earlier) =
                written(record).filter(|earlier| Some(*earlier) != written(self.shard_size_record(tenant)))
            {
                self.record_mut(tenant).end_shard_size(earlier, at_ms.saturating_add(NOTICE_MS));
            }
        }
    }

    /// Makes queries read all shards that an archived record has used. With `takes_history`, its sizes also apply to
    /// all samples until now.
    pub(super) fn adopt_shard_sizes(
        &mut self,
        tenant: Option<&TenantId>,
        archived: &TenantRecord,
        takes_history: bool,
        (at_ms, version): (i64, u64),
    ) -> Option<String> {
        let theirs = archived.shard_size.unwrap_or_default();
        let before = self.shard_size_record(tenant).clone();
        let own = before.shard_size.unwrap_or_default();

        let mut next = TenantRecord { shard_size: Some(own), ..before.clone() };
        let read = widest(own.current.read, theirs.current.read);
        if let Some(size) = next.shard_size.as_mut().filter(|_| read != own.current.read) {
            size.current.read = read;
            size.narrowed_ms = at_ms;
        }
        if takes_history {
            next.earlier_shard_sizes.clone_from(&archived.earlier_shard_sizes);
            if theirs.current.written != own.current.written {
                next.end_shard_size(theirs.current.written, at_ms);
            }
        }
        if next.shard_size == Some(own) && next.earlier_shard_sizes == before.earlier_shard_sizes {
            return None;
        }

        self.detach_shard_size(tenant);
        let record = self.record_mut(tenant);
        let desired = record.shard_size.and_then(|size| size.desired);
        record.shard_size = next.shard_size.map(|size| TenantShardSize { desired, ..size });
        record.earlier_shard_sizes = next.earlier_shard_sizes;
        self.widened_version = version;
        Some(format!("{}: queries read the shards of the archive", describe_tenant(tenant)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterCommand, ClusterMeta, HEALING_VERSION, MemberChange, SHARDS, TenantControl};

    fn shop() -> TenantId {
        TenantId::new("shop").unwrap()
    }

    fn resize(meta: &mut ClusterMeta, tenant: Option<TenantId>, shards: u64, at_ms: i64) {
        let change = MemberChange::SetTenant { tenant, changes: [(SHARDS.to_owned(), Some(shards))].into() };
        meta.apply(ClusterCommand { at_ms, change }).unwrap();
        let change = MemberChange::ApplyShardSizes(meta.tenants.widened_version);
        meta.apply(ClusterCommand { at_ms, change }).unwrap();
    }

    fn cluster(metadata_version: u32, written: u16) -> ClusterMeta {
        let mut tenants = TenantConfigs::default();
        tenants.default.shard_size = Some(TenantShardSize::new(written, written));
        ClusterMeta { metadata_version, tenants: tenants.into(), ..ClusterMeta::default() }
    }

    fn history(meta: &ClusterMeta) -> Vec<(i64, u16)> {
        let earlier = &meta.tenants.shard_size_record(Some(&shop())).earlier_shard_sizes;
        earlier.iter().map(|size| (size.until_ms, size.written)).collect()
    }

    #[test]
    fn a_tenant_inherits_the_history_of_the_default() {
        for (version, expected) in
            [(HEALING_VERSION, &[(10_100, 2), (10_200, 6)][..]), (HEALING_VERSION - 1, &[])]
        {
            let mut meta = cluster(version, 2);
            resize(&mut meta, None, 6, 100);
            resize(&mut meta, Some(shop()), 3, 200);
            assert_eq!(history(&meta), expected);
        }
    }

    #[test]
    fn a_restored_tenant_is_read_from_all_its_former_shards() {
        let mut old = cluster(HEALING_VERSION, 2);
        resize(&mut old, Some(shop()), 6, 100);
        resize(&mut old, Some(shop()), 3, 200);

        let mut new = cluster(HEALING_VERSION, 2);
        let archived = Box::new(old.tenants.shard_size_record(Some(&shop())).clone());
        let control = TenantControl::AdoptShardSizes { tenant: Some(shop()), archived, takes_history: true };
        new.apply(ClusterCommand { at_ms: 50_000, change: MemberChange::ControlTenant(control) }).unwrap();

        assert_eq!(new.tenants.shard_size(&shop()).read, 6);
        assert_eq!(history(&new), [(10_100, 2), (10_200, 6), (50_000, 3)]);
        assert!(new.tenants.narrowable(60_000).is_empty());
    }
}
