//! Finds the days that lack downsampled data because their retention policy has changed since their compaction.
//!
//! A day with raw samples gets the missing data from another compaction. A day without them keeps another tier for as long
//! as it would have kept the missing one. So replacing one tier by another loses no history.

use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::Tier;

use crate::segments::days;
use crate::segments::keys::{CompactionScope, Segment, Span, TierSegment};
use crate::segments::retention::{Retention, RetentionPolicy};
use crate::segments::retention_classes::RetentionClasses;

/// The downsampled data of a shard, and the policies that apply to it at one time.
pub(crate) struct TierCoverage<'a> {
    pub(crate) tier_data: &'a [TierSegment],
    pub(crate) classes: &'a RetentionClasses,
    pub(crate) retention: &'a Retention,
    pub(crate) now_ms: i64,
}

impl TierCoverage<'_> {
    /// The tiers that a policy still retains for a day, and that these series lack.
    fn missing(&self, policy: &RetentionPolicy, day: &Segment, series: &RoaringBitmap) -> Vec<Tier> {
        let cutoffs = self.retention.cutoffs(policy, self.now_ms);
        let retained = policy.enabled_tiers(Span::Day).filter(|tier| day.end() > cutoffs.of(*tier));
        retained.filter(|tier| !TierSegment::has_series(self.tier_data, *tier, day, series)).collect()
    }

    /// Whether a day segment has the sketches and the optional tiers that its series need.
    pub(crate) fn is_complete(&self, day: &Segment) -> bool {
        self.classes.split(&day.ordinals).iter().all(|(policy, series)| {
            (day.flags.has_sketches || !policy.has_sketches)
                && !self.missing(policy, day, series).into_iter().any(Tier::is_optional)
        })
    }

    /// Whether an expired tier segment stands in for a missing tier on one of its days.
    pub(crate) fn is_substitute(&self, expired: &TierSegment, segments: &[Arc<Segment>]) -> bool {
        let scope = CompactionScope::of(expired.segment.span, &expired.segment);
        days::within(segments, scope).iter().filter(|day| expired.covers(day)).any(|day| {
            let classes = self.classes.split(&(&day.ordinals & &expired.segment.ordinals));
            classes.iter().any(|(policy, series)| {
                let missing = self.missing(policy, day, series);
                missing.into_iter().any(|missing| self.stands_in(expired.tier, missing, day, series))
            })
        })
    }

    /// The coarsest tier that is as fine as the missing one stands in for it, or else the finest. The coarsest of all
    /// stays too: it is small, and a tier of an earlier release does not record whether it lacks days.
    fn stands_in(&self, tier: Tier, missing: Tier, day: &Segment, series: &RoaringBitmap) -> bool {
        let present = Vec::from_iter(
            Tier::finest_first()
                .into_iter()
                .filter(|tier| TierSegment::has_series(self.tier_data, *tier, day, series)),
        );
        let as_fine = present.iter().rfind(|tier| tier.period_ms() <= missing.period_ms());
        [as_fine.or(present.first()), present.last()]
            .iter()
            .any(|chosen| chosen.is_none_or(|chosen| *chosen == tier))
    }
}
