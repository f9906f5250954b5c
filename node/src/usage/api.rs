//! HTTP API of usage reports.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use saturn_api::parameters::{Parameter, duration, text, time};
use saturn_api::{
    ApiError, Endpoint, Filtering, Params, Permission, RouteGroup, Routes, Tenants, Warnings, form_routes,
    success_of,
};
use saturn_model::TenantId;
use saturn_proto::report::UsageReport;
use saturn_ring::AccessScope;

use super::UsageRecorder;
use super::report::Scope;

const HOUR_MS: i64 = 3_600_000;
/// Default time range of a usage report.
const USAGE_MS: i64 = 24 * HOUR_MS;

/// Minimum step of a usage report, because usage is recorded once a minute.
const USAGE_STEP_MS_MIN: i64 = 60_000;

/// Default time within which a metric must have been read to count as used.
const UNUSED_MS: i64 = 30 * 86_400_000;
/// Minimum of that time, because reads are recorded once an hour.
const UNUSED_MS_MIN: i64 = 3_600_000;

/// The parameter that [`usage_period_ms`] reads.
pub(crate) const USAGE_PERIOD: Parameter =
    duration("last", "The time within which a read counts. Default: `30d`.");
const PERIODS: [Parameter; 4] = [
    text(
        "by",
        "Divides each tenant by the values of this label, for the time in which it was its `usage_label`.",
    ),
    time("start", "The start of the first period. Default: the full hour a day before the end."),
    time("end", "The end of the last period, which may be shorter. Default: now."),
    duration("step", "The length of each period. Default: `1h`. Minimum: `1m`."),
];

/// The routes of the usage API.
pub(crate) fn routes(recorder: &Arc<UsageRecorder>) -> Vec<RouteGroup> {
    let group = |permission, routes| {
        RouteGroup::new(permission, Filtering::Rejected, form_routes(routes).with_state(Arc::clone(recorder)))
    };
    let own = Endpoint::get("/api/v1/usage", "Returns the usage of the request's tenants.")
        .parameters(&PERIODS)
        .returns::<Vec<UsageReport>>();
    let all = Endpoint::get("/api/v1/status/usage", "Returns the usage of all tenants.")
        .parameters(&PERIODS)
        .parameters(&[text("tenant", "Returns only these tenants.").repeated()])
        .returns::<Vec<UsageReport>>();

    vec![
        group(Permission::Tenant(AccessScope::Read), Routes::new().route(usage_of_tenant, own)),
        group(Permission::Cluster(AccessScope::Read), Routes::new().route(usage_of_all, all)),
    ]
}

/// `GET /api/v1/status/usage`: the usage of all tenants, or of those in the parameter `tenant`.
async fn usage_of_all(
    State(recorder): State<Arc<UsageRecorder>>,
    params: Params,
) -> Result<Response, ApiError> {
    let named = params.all("tenant").map(TenantId::new).collect::<Result<Vec<_>, _>>();
    let named = named.map_err(|error| ApiError::parameter("tenant", &error.to_string()))?;
    let tenants = Some(&named[..]).filter(|named| !named.is_empty());
    usage(&recorder, Scope { tenants, by: params.get("by"), includes_deleted: true }, &params).await
}

/// `GET /api/v1/usage`: the usage of the request's tenants.
async fn usage_of_tenant(
    State(recorder): State<Arc<UsageRecorder>>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let named: Vec<_> = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    usage(&recorder, Scope { tenants: Some(&named), by: params.get("by"), includes_deleted: false }, &params)
        .await
}

async fn usage(recorder: &UsageRecorder, scope: Scope<'_>, params: &Params) -> Result<Response, ApiError> {
    let end = params.time("end")?.map_or_else(|| recorder.node.clock.now_ms(), |time| time.0);
    let step = params.duration_ms("step")?.unwrap_or(HOUR_MS);
    if step < USAGE_STEP_MS_MIN {
        return Err(ApiError::parameter(
            "step",
            "expected at least 1m, which is the resolution of usage data",
        ));
    }

    let default_start = end.saturating_sub(USAGE_MS).div_euclid(HOUR_MS).saturating_mul(HOUR_MS);
    let start = params.time("start")?.map_or(default_start, |time| time.0);
    if end.checked_sub(start).is_none_or(|length| length <= 0) {
        return Err(ApiError::parameter("end", "end timestamp must be after start time"));
    }

    let serving = recorder.node.state.serving()?;
    let usage = recorder.report(scope, start..end, step).await?;
    let mut warnings = usage.warnings();
    let rows = usage.into_rows(&serving);
    if let Some(label) = scope.by.filter(|_| rows.is_empty()) {
        warnings.push(format!(
            "no usage by {label:?} is recorded for this time: recording begins with `saturnctl tenant set usage_label={label}`"
        ));
    }
    Ok(success_of(&rows, &Warnings { warnings, ..Warnings::default() }))
}

/// The parameter `last`: the time within which a read counts.
pub(crate) fn usage_period_ms(params: &Params) -> Result<i64, ApiError> {
    let last_ms = params.duration_ms("last")?.unwrap_or(UNUSED_MS);
    if last_ms < UNUSED_MS_MIN {
        return Err(ApiError::parameter("last", "expected at least 1h"));
    }
    Ok(last_ms)
}
