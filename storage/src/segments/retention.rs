//! Retention policies for raw samples and downsampled data. `expiry.rs` enforces them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use saturn_model::{Labels, Matcher, TenantId, Tier};

use crate::segments::keys::{Segment, Span};
use crate::segments::tiers::TierPlan;

/// If no retention reaches this length, data expires by windows, and compaction writes no larger segments.
const DAY_SEGMENTS_FROM: Duration = Duration::from_secs(2 * 24 * 3600);

/// The retention of raw samples and of each downsampling tier, in whole UTC days. `None` means forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RetentionPolicy {
    /// The retention of raw samples.
    pub samples: Option<Duration>,
    /// The retention of each tier, in the order of [`Tier::ALL`]. It is at least that of raw samples. Zero disables an
    /// optional tier.
    pub tiers: [Option<Duration>; Tier::COUNT],
    /// Whether the downsampled data has quantile sketches.
    pub has_sketches: bool,
}

impl Default for RetentionPolicy {
    /// Keeps raw samples and the standard tiers forever.
    fn default() -> Self {
        Self::raw_only(None)
    }
}

/// The retention policies of all tenants and series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The policy of tenants without their own.
    pub default: RetentionPolicy,
    /// Per-tenant overrides.
    pub tenants: BTreeMap<TenantId, RetentionPolicy>,
    /// Per-series overrides, which take precedence over the tenant's policy. The first match applies.
    pub series: Vec<SeriesRetention>,
    /// Overrides of [`RetentionPolicy::has_sketches`], whichever policy a series has. The first match applies.
    pub sketches: Vec<SeriesSketches>,
}

/// Says whether the downsampled data of the matching series of a tenant has quantile sketches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesSketches {
    /// The tenant that owns the series.
    pub tenant: TenantId,
    /// A series must satisfy all of these matchers.
    pub matchers: Vec<Matcher>,
    /// Whether these series have sketches.
    pub has_sketches: bool,
}

/// A retention policy for the matching series of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesRetention {
    /// The tenant that owns the series.
    pub tenant: TenantId,
    /// A series must satisfy all of these matchers.
    pub matchers: Vec<Matcher>,
    /// The retention of these series.
    pub policy: RetentionPolicy,
}

fn satisfies(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or("")))
}

/// The longer of two retention periods.
fn longer(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.zip(other).map(|(one, other)| one.max(other))
}

impl RetentionPolicy {
    /// A policy in which no tier outlives the raw samples.
    pub fn raw_only(retention: Option<Duration>) -> Self {
        let tiers = Tier::ALL.map(|tier| if tier.is_optional() { Some(Duration::ZERO) } else { retention });
        Self { samples: retention, tiers, has_sketches: false }
    }

    /// Sets the retention of a tier.
    #[must_use]
    pub fn with_tier(mut self, tier: Tier, retention: Option<Duration>) -> Self {
        self.tiers[tier.index()] = retention;
        self
    }

    /// The tiers that a compaction writes for a span. Only whole days have any.
    pub(crate) fn enabled_tiers(self, span: Span) -> impl Iterator<Item = Tier> {
        Tier::ALL.into_iter().filter(move |tier| span == Span::Day && self.has_tier(*tier))
    }

    /// Whether a tier is enabled.
    pub fn has_tier(&self, tier: Tier) -> bool {
        !tier.is_optional() || self.tiers[tier.index()] != Some(Duration::ZERO)
    }

    /// The retention of a tier, or that of raw samples if it is longer.
    pub fn tier_retention(&self, tier: Tier) -> Option<Duration> {
        longer(self.samples, self.tiers[tier.index()])
    }

    /// The longest retention of raw samples and all tiers.
    fn longest(&self) -> Option<Duration> {
        Tier::ALL.into_iter().fold(self.samples, |longest, tier| longer(longest, self.tier_retention(tier)))
    }
}

impl Retention {
    /// The same retention for all tenants, with no tier outliving the raw samples.
    pub fn uniform(retention: Option<Duration>) -> Self {
        Self { default: RetentionPolicy::raw_only(retention), ..Self::default() }
    }

    /// The distinct policies in use.
    pub(crate) fn policies(&self) -> Vec<RetentionPolicy> {
        let of_series = self.series.iter().map(|series| series.policy);
        let mut all =
            BTreeSet::from_iter(self.tenants.values().copied().chain(of_series).chain([self.default]));
        for SeriesSketches { tenant, has_sketches, .. } in &self.sketches {
            let of_series = self.series.iter().filter(|series| series.tenant == *tenant);
            let own = of_series.map(|series| series.policy).chain([self.of_tenant(tenant)]);
            all.extend(own.map(|policy| RetentionPolicy { has_sketches: *has_sketches, ..policy }));
        }
        all.into_iter().collect()
    }

    /// The policy of a tenant's series that no override matches.
    pub fn of_tenant(&self, tenant: &TenantId) -> RetentionPolicy {
        self.tenants.get(tenant).copied().unwrap_or(self.default)
    }

    /// The policy of a series.
    pub fn of_series(&self, tenant: &TenantId, labels: &Labels) -> RetentionPolicy {
        let own =
            self.series.iter().find(|series| series.tenant == *tenant && satisfies(labels, &series.matchers));
        own.map_or_else(|| self.of_tenant(tenant), |series| series.policy)
    }

    /// The downsampled data that a compaction writes for a series.
    pub(crate) fn tier_plan(&self, tenant: &TenantId, labels: &Labels) -> TierPlan {
        let policy = self.of_series(tenant, labels);
        let sketches = self
            .sketches
            .iter()
            .find(|series| series.tenant == *tenant && satisfies(labels, &series.matchers));

        TierPlan {
            tiers: policy.enabled_tiers(Span::Day).collect(),
            has_sketches: sketches.map_or(policy.has_sketches, |series| series.has_sketches),
        }
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        self.policies().iter().all(|policy| policy.samples.is_none())
    }

    /// The span of the largest segments that compaction writes. Data expires in the same steps, because
    /// replicas must drop the same samples regardless of what they have compacted.
    pub(crate) fn longest_span(&self) -> Span {
        let is_long = |policy: &RetentionPolicy| {
            policy.longest().is_none_or(|retention| retention >= DAY_SEGMENTS_FROM)
        };
        let of_series = self.series.iter().map(|series| &series.policy);
        let mut policies = [&self.default].into_iter().chain(self.tenants.values()).chain(of_series);
        if policies.any(is_long) { Span::Day } else { Span::Window }
    }

    /// The timestamp before which samples have expired.
    fn cutoff(&self, retention: Option<Duration>, now_ms: i64) -> i64 {
        let Some(retention) = retention else { return i64::MIN };
        let cutoff = now_ms.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
        let step = self.longest_span().ms();
        cutoff.div_euclid(step).saturating_mul(step)
    }

    /// The time from which anything of a series is kept, on the nodes or in an archive with this retention.
    pub(crate) fn kept_from_ms(
        &self,
        policy: &RetentionPolicy,
        archive: Option<Duration>,
        now_ms: i64,
    ) -> i64 {
        self.cutoff(longer(policy.longest(), archive), now_ms)
    }

    /// The expiry cutoffs of a policy at `now_ms`.
    pub(crate) fn cutoffs(&self, policy: &RetentionPolicy, now_ms: i64) -> Cutoffs {
        let cutoff = |retention| self.cutoff(retention, now_ms);
        Cutoffs {
            samples: cutoff(policy.samples),
            tiers: Tier::ALL.map(|tier| cutoff(policy.tier_retention(tier))),
            everything: cutoff(policy.longest()),
        }
    }
}

/// The timestamps before which raw samples, each tier, and all data have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cutoffs {
    pub(crate) samples: i64,
    /// In the order of [`Tier::ALL`].
    pub(crate) tiers: [i64; Tier::COUNT],
    pub(crate) everything: i64,
}

impl Cutoffs {
    pub(crate) fn of(&self, tier: Tier) -> i64 {
        self.tiers[tier.index()]
    }
}

/// The state that a retention round left in a shard. With the same segments and cutoffs, another round would
/// find nothing to do.
#[derive(Debug)]
pub(crate) struct RetentionCheckpoint {
    /// Identifies the segment list by its address. The reference is weak because files are only removed with
    /// the last reference to them.
    pub(crate) segments: Weak<Vec<Arc<Segment>>>,
    pub(crate) cutoffs: BTreeSet<Cutoffs>,
}
