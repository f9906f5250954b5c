//! Mimir's `/api/v1/cardinality/active_series`: the labels of the selected series that have recent samples.

use std::collections::BTreeSet;
use std::convert::Infallible;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Params, Tenant};
use saturn_model::Labels;

use crate::api::results::write_labels;
use crate::api::scan::Scan;
use crate::api::{QueryApi, regions};
use crate::error::QueryError;

/// A series is active for this long after its last sample: Mimir's default.
const ACTIVE_MS: i64 = 20 * 60_000;
/// Number of series per chunk of the response.
const CHUNK_SERIES: usize = 256;

/// `/api/v1/cardinality/active_series`. It reads samples, because the index also lists series that have ended.
pub(crate) async fn active_series(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    regions::reject(&params)?;
    let selector =
        params.get("selector").ok_or_else(|| ApiError::parameter("selector", "a value is required"))?;
    let selector = saturn_promql::parse_label_filter(selector)
        .map_err(|error| ApiError::parameter("selector", &error.to_string()))?;
    let (filters, now_ms, memory) =
        (params.filters()?, api.clock.now_ms(), api.frontend.memory.empty_reservation());
    filters.charge_reads(&selector, 1)?;
    // The clock of a client may be ahead.
    let mut scan =
        Scan::new(api, tenant, filters.apply(&selector).collect(), (now_ms - ACTIVE_MS, now_ms + ACTIVE_MS));
    let mut active = BTreeSet::new();
    while let Some(part) = scan.next().await? {
        for series in part.series {
            let bytes = size_of::<Labels>() + series.labels.as_encoded().len();
            if active.insert(series.labels) {
                memory.grow(bytes).map_err(QueryError::from)?;
            }
        }
    }
    let mut active = active.into_iter().enumerate();
    let items = std::iter::from_fn(move || {
        let (mut chunk, _held) = (String::new(), &memory);
        for (at, labels) in active.by_ref().take(CHUNK_SERIES) {
            chunk.push_str(if at > 0 { "," } else { "" });
            write_labels(&mut chunk, &labels);
        }
        Some(chunk).filter(|chunk| !chunk.is_empty())
    });
    let chunks = [r#"{"data":["#.to_owned()].into_iter().chain(items).chain(["]}".to_owned()]);
    let body = Body::from_stream(futures::stream::iter(chunks.map(Ok::<_, Infallible>)));
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}
