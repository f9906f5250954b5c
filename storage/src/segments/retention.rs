//! Retention policies for raw samples and downsampled data. `expiry.rs` enforces them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use saturn_model::{Matcher, TenantId};

use crate::segments::downsampling::Tier;
use crate::segments::keys::{Segment, Span};

/// If no retention reaches this length, data expires by windows, and compaction writes no larger segments.
const DAY_SEGMENTS_FROM: Duration = Duration::from_secs(2 * 24 * 3600);

/// The retention of raw samples and of each downsampling tier, in whole UTC days. `None` means forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RetentionPolicy {
    /// The retention of raw samples.
    pub samples: Option<Duration>,
    /// The retention of the 30-minute tier. It is at least that of raw samples.
    pub thirty_minutes: Option<Duration>,
    /// The retention of the six-hour tier. It is at least that of raw samples.
    pub six_hours: Option<Duration>,
    /// The retention of the five-minute tier. Zero disables the tier.
    pub five_minutes: Duration,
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

/// The longer of two retention periods.
fn longer(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.zip(other).map(|(one, other)| one.max(other))
}

impl RetentionPolicy {
    /// A policy in which no tier outlives the raw samples.
    pub fn raw_only(retention: Option<Duration>) -> Self {
        Self {
            samples: retention,
            thirty_minutes: retention,
            six_hours: retention,
            five_minutes: Duration::ZERO,
        }
    }

    /// The tiers that a compaction writes for a span. Only whole days have any.
    pub(crate) fn tiers(&self, span: Span) -> &'static [Tier] {
        match span {
            Span::Day if self.five_minutes.is_zero() => &Tier::STANDARD,
            Span::Day => &Tier::ALL,
            _ => &[],
        }
    }

    /// The retention of a tier.
    fn tier_retention(&self, tier: Tier) -> Option<Duration> {
        longer(
            self.samples,
            match tier {
                Tier::ThirtyMinutes => self.thirty_minutes,
                Tier::SixHours => self.six_hours,
                Tier::FiveMinutes => Some(self.five_minutes),
            },
        )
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
        let all = self.tenants.values().copied().chain(of_series).chain([self.default]);
        all.collect::<BTreeSet<_>>().into_iter().collect()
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
        if self.policies().iter().any(is_long) { Span::Day } else { Span::Window }
    }

    /// The timestamp before which samples have expired.
    fn cutoff(&self, retention: Option<Duration>, now_ms: i64) -> i64 {
        let Some(retention) = retention else { return i64::MIN };
        let cutoff = now_ms.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
        let step = self.longest_span().ms();
        cutoff.div_euclid(step).saturating_mul(step)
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
    pub(crate) tiers: [i64; Tier::ALL.len()],
    pub(crate) everything: i64,
}

impl Cutoffs {
    pub(crate) fn of(&self, tier: Tier) -> i64 {
        self.tiers[usize::from(tier.to_byte())]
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
