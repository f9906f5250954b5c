//! Mimir's `/api/v1/user_limits`: the limits of the caller's tenant under Mimir's names.

use axum::Json;
use axum::extract::State;
use saturn_api::{ApiError, Tenant};
use schemars::JsonSchema;
use serde::Serialize;

use super::QueryApi;

#[derive(Serialize, JsonSchema)]
pub(crate) struct UserLimits {
    /// The longest retention, including that of downsampled data.
    compactor_blocks_retention_period_seconds: u64,
    ingestion_rate: u64,
    ingestion_burst_size: u64,
    ingestion_burst_factor: u64,
    max_global_series_per_user: u64,
    max_global_series_per_metric: u64,
    max_global_exemplars_per_user: u64,
    max_fetched_chunks_per_query: u64,
    max_fetched_series_per_query: u64,
    max_fetched_chunk_bytes_per_query: u64,
    ruler_max_rules_per_rule_group: u64,
    ruler_max_rule_groups_per_tenant: u64,
}

/// `GET /api/v1/user_limits`. As in Mimir, 0 means unlimited, so limits that Saturn does not have are 0.
pub(crate) async fn user_limits(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
) -> Result<Json<UserLimits>, ApiError> {
    let limits = &tenant.limits;
    let or_zero = |limit: u64| if i64::try_from(limit).is_ok() { limit } else { 0 };
    let retentions = api.state.serving()?.coordinator.tenants().retentions(Some(&tenant.id));
    // Mimir has one retention, after which a time range cannot be queried.
    let retention_ms = retentions.longest();
    Ok(Json(UserLimits {
        compactor_blocks_retention_period_seconds: or_zero(retention_ms) / 1000,
        ingestion_rate: or_zero(limits.write_rate_max),
        ingestion_burst_size: or_zero(limits.write_burst_max),
        ingestion_burst_factor: 0,
        max_global_series_per_user: or_zero(limits.series_max),
        max_global_series_per_metric: or_zero(limits.series_per_metric_max),
        max_global_exemplars_per_user: 0,
        max_fetched_chunks_per_query: 0,
        max_fetched_series_per_query: or_zero(limits.query_series_max as u64),
        max_fetched_chunk_bytes_per_query: or_zero(limits.query_memory_max as u64),
        ruler_max_rules_per_rule_group: 0,
        ruler_max_rule_groups_per_tenant: 0,
    }))
}
