//! How long samples are kept, and what is kept of them for longer. What is older, `expiry.rs` drops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use saturn_model::{Matcher, TenantId};

use crate::segments::kept::Kind;
use crate::segments::keys::{Segment, Span};

/// If nothing is kept for so long, time is kept by windows, and merges make no larger segments.
const DAYS_MATTER: Duration = Duration::from_secs(2 * 24 * 3600);

/// How long samples are kept, by whole days in UTC, and for how much longer a few of them. `None`: for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ladder {
    /// All samples.
    pub samples: Option<Duration>,
    /// The edges of each half-hour. At least as long as all samples.
    pub half_hours: Option<Duration>,
    /// The edges of each quarter of a day. At least as long as all samples.
    pub quarter_days: Option<Duration>,
    /// The edges of every five minutes. Zero: they are not made at all.
    pub five_minutes: Duration,
}

/// How long which series are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// For every tenant without a ladder of its own.
    pub default: Ladder,
    /// For these tenants.
    pub tenants: BTreeMap<TenantId, Ladder>,
    /// For some series of a tenant, whatever holds for it. The first that matches counts.
    pub series: Vec<SeriesRetention>,
}

/// Some series with a ladder of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesRetention {
    /// Whose.
    pub tenant: TenantId,
    /// All must hold.
    pub matchers: Vec<Matcher>,
    /// How long they are kept.
    pub ladder: Ladder,
}

/// The longer of two times.
fn longer(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.zip(other).map(|(one, other)| one.max(other))
}

impl Ladder {
    /// Nothing is kept longer than all samples.
    pub fn of_samples(kept: Option<Duration>) -> Self {
        Self { samples: kept, half_hours: kept, quarter_days: kept, five_minutes: Duration::ZERO }
    }

    /// Which kept samples a merge makes of a span: only whole days have any.
    pub(crate) fn kinds(&self, span: Span) -> &'static [Kind] {
        match span {
            Span::Day if self.five_minutes.is_zero() => &Kind::USUAL,
            Span::Day => &Kind::ALL,
            _ => &[],
        }
    }

    /// How long samples of a kind are kept.
    fn of(&self, kind: Kind) -> Option<Duration> {
        longer(
            self.samples,
            match kind {
                Kind::HalfHours => self.half_hours,
                Kind::QuarterDays => self.quarter_days,
                Kind::FiveMinutes => Some(self.five_minutes),
            },
        )
    }

    /// How long anything is kept.
    fn longest(&self) -> Option<Duration> {
        Kind::ALL.into_iter().fold(self.samples, |longest, kind| longer(longest, self.of(kind)))
    }
}

impl Retention {
    /// The same for all tenants, and nothing is kept longer than all samples.
    pub fn of_all(kept: Option<Duration>) -> Self {
        Self { default: Ladder::of_samples(kept), ..Self::default() }
    }

    /// All that are in use, each once.
    pub(crate) fn ladders(&self) -> Vec<Ladder> {
        let of_series = self.series.iter().map(|series| series.ladder);
        let all = self.tenants.values().copied().chain(of_series).chain([self.default]);
        all.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) fn is_for_ever(&self) -> bool {
        self.ladders().iter().all(|ladder| ladder.samples.is_none())
    }

    /// The largest segments that merges make. Retention uses the same steps, because replicas must drop the same
    /// samples whatever they have merged.
    pub(crate) fn longest_span(&self) -> Span {
        let is_long = |ladder: &Ladder| ladder.longest().is_none_or(|kept| kept >= DAYS_MATTER);
        if self.ladders().iter().any(is_long) { Span::Day } else { Span::Window }
    }

    /// Samples before it are not kept.
    fn cutoff(&self, kept: Option<Duration>, now_ms: i64) -> i64 {
        let Some(kept) = kept else { return i64::MIN };
        let cutoff = now_ms.saturating_sub(i64::try_from(kept.as_millis()).unwrap_or(i64::MAX));
        let step = self.longest_span().ms();
        cutoff.div_euclid(step).saturating_mul(step)
    }

    /// From when on which samples are kept.
    pub(crate) fn cutoffs(&self, ladder: &Ladder, now_ms: i64) -> Cutoffs {
        let cutoff = |kept| self.cutoff(kept, now_ms);
        Cutoffs {
            samples: cutoff(ladder.samples),
            kinds: Kind::ALL.map(|kind| cutoff(ladder.of(kind))),
            everything: cutoff(ladder.longest()),
        }
    }
}

/// Samples before these times are not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cutoffs {
    pub(crate) samples: i64,
    /// In the order of [`Kind::ALL`].
    pub(crate) kinds: [i64; Kind::ALL.len()],
    pub(crate) everything: i64,
}

impl Cutoffs {
    pub(crate) fn of(&self, kind: Kind) -> i64 {
        self.kinds[usize::from(kind.to_byte())]
    }
}

/// The state that a round of retention left in a shard: with the same segments and cutoffs, another round would
/// find nothing to do.
#[derive(Debug)]
pub(crate) struct Settled {
    /// A changed list has another address. This does not keep it alive: files are removed with the last reference
    /// to them.
    pub(crate) segments: Weak<Vec<Arc<Segment>>>,
    pub(crate) cutoffs: BTreeSet<Cutoffs>,
}
