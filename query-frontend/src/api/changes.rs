//! `/api/v1/changes`: explains a change in the result of a query.

use axum::extract::State;
use axum::response::Response;
use parking_lot::Mutex;
use saturn_api::{ApiError, Caller, Charge, Params, Resource, Tenants, success_of};

use super::partial::PartialResponse;
use super::{QueryApi, query, regions};
use crate::changes::{Reader, Timeline, analyze};
use crate::error::QueryError;
use crate::frontend::QueryTime;

/// The longest range that can be selected.
const RANGE_DAYS_MAX: i64 = 366;

pub(crate) async fn changes(
    State(api): State<QueryApi>,
    tenants: Tenants,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let expr = query::parsed_query(&params)?;
    let start = params.required_time("start")?;
    let end = params.required_time("end")?;
    if start.0 < 0 || !(1..=RANGE_DAYS_MAX * 86_400_000).contains(&end.0.saturating_sub(start.0)) {
        let reason = format!(
            "expected a range after 1970 that ends after its start, and has at most {RANGE_DAYS_MAX} days"
        );
        return Err(ApiError::parameter("end", &reason));
    }

    let template = query::request(&tenants, &params, QueryTime::Instant(end))?;
    let timeout = template.context.limits.query_timeout;
    let reader = Reader {
        view: &api.view,
        limiter: &api.limiter,
        charges: tenants.limiting().map(|tenant| Charge::new(tenant, &caller, Resource::Queries)).collect(),
        regions: regions::selected(&api, &params)?,
        template,
        timeline: Timeline::new(start.0, end.0),
        warnings: Mutex::default(),
    };
    let analysis = tokio::time::timeout(timeout, Box::pin(analyze(&reader, &expr))).await;
    let report = analysis.map_err(|_| QueryError::Timeout { stage: "the analysis" })??;

    let warnings = reader.warnings.into_inner();
    PartialResponse::of(&tenants, &params).check(&warnings.missing)?;
    Ok(success_of(&report, &warnings))
}
