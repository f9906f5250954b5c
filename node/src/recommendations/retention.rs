//! Decides for how long recommended aggregation rules retain their input, and explains what that saves.

use saturn_aggregation::{RETAIN_MS_MAX, RETAIN_MS_MIN};
use saturn_api::{ApiError, Params};
use saturn_cluster::Serving;
use saturn_model::TenantId;
use saturn_promql::format_duration;

use super::Recommendation;

/// The parameter with the duration. Zero drops the input at once.
const PARAMETER: &str = "retain_input";
const DEFAULT_MS: i64 = 6 * 3_600_000;

/// The fate of the input of some recommendations.
pub(super) struct InputRetention {
    /// Zero if it is dropped at once.
    pub(super) retain_ms: i64,
    /// The number of series that stay active.
    pub(super) series: u64,
    /// The consequences, for the preview.
    pub(super) notes: Vec<String>,
}

impl InputRetention {
    /// `active` is the number of the tenant's series.
    pub(super) fn choose(
        serving: &Serving,
        tenant: &TenantId,
        params: &Params,
        active: u64,
        chosen: &[Recommendation],
    ) -> Result<Self, ApiError> {
        let retain_ms = params.duration_ms(PARAMETER)?.unwrap_or(DEFAULT_MS);
        if retain_ms != 0 && !(RETAIN_MS_MIN..=RETAIN_MS_MAX).contains(&retain_ms) {
            return Err(ApiError::parameter(PARAMETER, "must be 0, or from 1h to 7d"));
        }

        let inputs: u64 = chosen.iter().filter(|one| one.aggregation.is_some()).map(|one| one.series).sum();
        // The original series stay active for a while beside their renamed successors.
        let has_room = active.saturating_add(inputs) <= serving.coordinator.tenant(tenant).limits.series_max;
        if !has_room && inputs > 0 && retain_ms > 0 {
            return Err(ApiError::conflict(
                "the input of the aggregations cannot be retained, because the tenant setting series_max has no room \
                 for it: change that, or drop the input at once with --retain-input 0",
            ));
        }

        let mut notes = Vec::new();
        if inputs > 0 && retain_ms > 0 {
            notes.push(format!(
                "The {inputs} input series of the aggregations are retained for {}, so that late samples and edits correct \
                 the aggregates. That saves disk space afterwards, and makes queries cheaper. It saves no active series, \
                 memory or ingestion.",
                format_duration(retain_ms)
            ));
        } else if inputs > 0 {
            notes.push(
                "The input of the aggregations is dropped at once. That also saves active series, but the aggregates \
                 cannot be corrected, and a crash loses up to a minute of them."
                    .to_owned(),
            );
        }
        if chosen.iter().any(|one| one.aggregation.is_none()) {
            notes.push(
                "New samples of the dropped metrics are not stored, and cannot be recovered.".to_owned(),
            );
        }
        Ok(Self { retain_ms, series: if retain_ms > 0 { inputs } else { 0 }, notes })
    }
}
