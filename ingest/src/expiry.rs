//! Finds the samples that no retention period would keep, so that they are rejected instead of deleted after their
//! acknowledgement.

use std::sync::OnceLock;

use saturn_cluster::{Engine, RetentionHorizon};
use saturn_model::TenantId;

/// No retention period is shorter than this.
const RETENTION_MS_MIN: i64 = 2 * 3_600_000;

/// The retention of one tenant during a request. It is looked up for the first sample that is old enough to need it.
pub(crate) struct ExpiryCheck {
    engine: Engine,
    tenant: TenantId,
    /// Samples from this time on are certainly kept.
    recent_from_ms: i64,
    horizons: OnceLock<Vec<RetentionHorizon>>,
}

impl ExpiryCheck {
    pub(crate) fn new(engine: &Engine, tenant: &TenantId, now_ms: i64) -> Self {
        Self {
            engine: engine.clone(),
            tenant: tenant.clone(),
            recent_from_ms: now_ms.saturating_sub(RETENTION_MS_MIN),
            horizons: OnceLock::new(),
        }
    }

    pub(crate) fn recent_from_ms(&self) -> i64 {
        self.recent_from_ms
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
