//! Finds the samples that no retention period would keep, so that they are rejected instead of deleted after their
//! acknowledgement.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use saturn_cluster::{Engine, RetentionHorizon};
use saturn_formats::decoders::WrongUnit;
use saturn_model::TenantId;

/// No retention period is shorter than this.
const RETENTION_MS_MIN: i64 = 2 * 3_600_000;

/// The timestamps that one request may write.
pub(crate) struct AcceptedTimes {
    /// The range that the tenant's limits allow.
    pub(crate) allowed: RangeInclusive<i64>,
    /// The part of it that needs no other check. Almost all samples are in it.
    pub(crate) usual: RangeInclusive<i64>,
    /// `None` accepts samples that have expired.
    pub(crate) expiry: Option<ExpiryCheck>,
    pub(crate) now_ms: i64,
}

impl AcceptedTimes {
    pub(crate) fn new(allowed: RangeInclusive<i64>, now_ms: i64) -> Self {
        let start_ms = now_ms.saturating_sub(RETENTION_MS_MIN).max(*allowed.start());
        let usual = start_ms..=now_ms.min(*allowed.end());
        Self { allowed, usual, expiry: None, now_ms }
    }

    /// Checks a timestamp that is not usual. If an old one passes, the usual times of its series begin earlier from now on.
    /// Inlined, this would slow down the loop over all samples.
    #[inline(never)]
    pub(crate) fn accepts_unusual(
        &self,
        time_ms: i64,
        usual_from_ms: &Cell<i64>,
        kept_from_ms: &dyn Fn() -> i64,
    ) -> bool {
        if !self.allowed.contains(&time_ms) || WrongUnit::detect_ms(time_ms, self.now_ms).is_some() {
            return false;
        }
        if time_ms >= self.now_ms.saturating_sub(RETENTION_MS_MIN) {
            return true;
        }
        let is_kept = time_ms >= kept_from_ms();
        if is_kept {
            usual_from_ms.update(|from_ms| from_ms.min(time_ms.max(WrongUnit::passes_from_ms(self.now_ms))));
        }
        is_kept
    }

    /// See [`ExpiryCheck::kept_from_ms`].
    pub(crate) fn kept_from_ms<'a>(&self, labels: impl FnOnce() -> Vec<(&'a str, &'a str)>) -> i64 {
        self.expiry.as_ref().map_or(i64::MIN, |expiry| expiry.kept_from_ms(labels))
    }
}

/// The retention of one tenant during a request. It is looked up for the first sample that is old enough to need it.
pub(crate) struct ExpiryCheck {
    engine: Engine,
    tenant: TenantId,
    horizons: OnceLock<Vec<RetentionHorizon>>,
}

impl ExpiryCheck {
    pub(crate) fn new(engine: &Engine, tenant: &TenantId) -> Self {
        Self { engine: engine.clone(), tenant: tenant.clone(), horizons: OnceLock::new() }
    }

    /// The time from which a series is kept. `labels` is called only if the tenant has retention selectors.
    pub(crate) fn kept_from_ms<'a>(&self, labels: impl FnOnce() -> Vec<(&'a str, &'a str)>) -> i64 {
        let horizons = self.horizons.get_or_init(|| self.engine.retention_horizons(&self.tenant));
        let labels = if horizons.len() > 1 { labels() } else { Vec::new() };
        let value = |name: &str| labels.iter().find(|(own, _)| *own == name).map_or("", |(_, value)| *value);
        let applies = |horizon: &&RetentionHorizon| {
            horizon.matchers.iter().all(|matcher| matcher.matches(value(matcher.name())))
        };
        horizons.iter().find(applies).map_or(i64::MIN, |horizon| horizon.with_archive_from_ms)
    }
}

pub(crate) fn describe_expired(timestamp: i64, kept_from_ms: i64) -> String {
    format!(
        "timestamp {timestamp} is older than every retention period of the series, which keeps samples from \
         {kept_from_ms}: raise the tenant's retention first (err-saturn-sample-expired)"
    )
}
