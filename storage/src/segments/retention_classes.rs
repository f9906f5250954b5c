//! Groups the series of a shard by their retention policy.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use saturn_model::{Selection, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::segments::disk_index;
use crate::segments::retention::{Retention, RetentionPolicy};

/// The retention policy of each series in a shard.
pub(crate) struct RetentionClasses {
    /// The series of each non-default policy. The sets are disjoint.
    overrides: Vec<(RetentionPolicy, RoaringBitmap)>,
    default: RetentionPolicy,
}

impl RetentionClasses {
    /// Classifies the series with samples from `start` to `end`. The index is queried day by day, so short
    /// ranges are cheap.
    pub(crate) fn of(
        store: &Store,
        shard: &Shard,
        retention: &Retention,
        (start, end): (i64, i64),
    ) -> Result<Self, StorageError> {
        let of_tenants = retention.tenants.iter().map(|(tenant, policy)| (tenant, &[][..], policy));
        let of_series = retention.series.iter().map(|of| (&of.tenant, &of.matchers[..], &of.policy));
        let (mut overrides, mut classified) = (Vec::new(), RoaringBitmap::new());
        for (tenant, matchers, policy) in of_series.chain(of_tenants) {
            let (start, end) = (TimestampMs(start), TimestampMs(end));
            let (tenant, matchers) = (tenant.clone(), matchers.to_vec());
            let series = disk_index::matching(
                store,
                shard,
                &Selection { tenant, matchers, start, end, windows: None },
            )?;
            let series = series - &classified;
            classified |= &series;
            overrides.push((*policy, series));
        }
        Ok(Self { overrides, default: retention.default })
    }

    /// The retention policy of a series.
    pub(crate) fn policy(&self, ordinal: u32) -> RetentionPolicy {
        let overrides = self.overrides.iter().find(|(_, series)| series.contains(ordinal));
        overrides.map_or(self.default, |(policy, _)| *policy)
    }

    /// The distinct retention policies of these series.
    pub(crate) fn policies(&self, series: &RoaringBitmap) -> BTreeSet<RetentionPolicy> {
        let (mut policies, mut others) = (BTreeSet::new(), series.len());
        for (policy, overrides) in &self.overrides {
            let count = overrides.intersection_len(series);
            others -= count;
            if count > 0 {
                policies.insert(*policy);
            }
        }
        if others > 0 {
            policies.insert(self.default);
        }
        policies
    }
}
