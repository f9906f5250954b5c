//! Groups the series of a shard by their retention policy.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use saturn_model::{Matcher, Selection, TenantId, TimestampMs};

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
        let matching = |tenant: &TenantId, matchers: &[Matcher]| {
            let selection = Selection {
                tenant: tenant.clone(),
                matchers: matchers.to_vec(),
                start: TimestampMs(start),
                end: TimestampMs(end),
                windows: None,
            };
            disk_index::matching(store, shard, &selection)
        };

        let mut classes = Self { overrides: Vec::new(), default: retention.default };
        let mut classified = RoaringBitmap::new();
        for (tenant, matchers, policy) in of_series.chain(of_tenants) {
            let series = matching(tenant, matchers)? - &classified;
            classified |= &series;
            classes.overrides.push((*policy, series));
        }

        // The first match applies, so it comes last.
        for of in retention.sketches.iter().rev() {
            classes.set_sketches(&matching(&of.tenant, &of.matchers)?, of.has_sketches);
        }
        Ok(classes)
    }

    fn set_sketches(&mut self, series: &RoaringBitmap, has_sketches: bool) {
        let changed = self.split(series);
        self.overrides.iter_mut().for_each(|(_, others)| *others -= series);
        let with_sketches = |(policy, series)| (RetentionPolicy { has_sketches, ..policy }, series);
        self.overrides.extend(changed.into_iter().map(with_sketches));
    }

    /// Groups series by their retention policies.
    pub(crate) fn split(&self, series: &RoaringBitmap) -> BTreeMap<RetentionPolicy, RoaringBitmap> {
        let mut groups: BTreeMap<_, RoaringBitmap> = BTreeMap::new();
        let mut others = series.clone();
        for (policy, overrides) in
            self.overrides.iter().filter(|(_, overrides)| !overrides.is_disjoint(series))
        {
            *groups.entry(*policy).or_default() |= overrides & series;
            others -= overrides;
        }
        if !others.is_empty() {
            *groups.entry(self.default).or_default() |= others;
        }
        groups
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
