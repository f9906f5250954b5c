//! The usage of a shard's tenants, and the series that count against their limits.

use roaring::RoaringBitmap;
use saturn_model::{Labels, TenantId};

use super::{Head, Shard};
use crate::engine::usage::ShardUsage;
use crate::head::usage_groups::UsageLabel;

/// Maximum number of series whose labels are read under one lock.
const CHUNK_SERIES: usize = 256;

impl Shard {
    /// Divides a tenant's series again, if its label has changed.
    pub(super) fn follow_usage_label(&self, head: &mut Head, tenant: &TenantId, label: Option<&UsageLabel>) {
        if head.groups.label_of(tenant) == label.map(|label| &*label.name) {
            return;
        }

        head.groups.reset(tenant, label);
        let index = self.index.read();
        if let Some(own) = index.tenant(tenant).filter(|_| label.is_some()) {
            index.each(own.all(), |series| head.groups.add(tenant, series.ordinal(), &series.labels()));
        }
    }

    /// Reports the usage of a tenant, and resets its counts of samples.
    pub(crate) fn take_usage(&self, tenant: TenantId, label: Option<&UsageLabel>) -> ShardUsage {
        let head = &mut *self.head.lock();
        self.follow_usage_label(head, &tenant, label);

        let series =
            self.index.read().tenant(&tenant).map_or(0, |own| own.all().difference_len(&head.backfill));
        ShardUsage { series, groups: head.groups.take_usage(&tenant, &head.backfill), tenant }
    }

    /// Treats series like backfilled ones, which count against no limit until they get a recent sample.
    pub(crate) fn deactivate(&self, tenant: &TenantId, has_ended: &dyn Fn(&Labels) -> bool) {
        let all = self.index.read().tenant(tenant).map(|own| Vec::from_iter(own.all())).unwrap_or_default();
        let mut ended = RoaringBitmap::new();
        for ordinals in all.chunks(CHUNK_SERIES) {
            let mut some = Vec::new();
            self.index
                .read()
                .each(&ordinals.iter().collect(), |series| some.push((series.ordinal(), series.labels())));
            ended.extend(some.iter().filter(|(_, labels)| has_ended(labels)).map(|(ordinal, _)| *ordinal));
        }

        let mut head = self.head.lock();
        let index = self.index.read();
        ended &= index.ordinals();
        index.set_backfilled(&ended, true);
        head.backfill |= ended;
    }
}
