//! The endpoints through which other regions read, and the parameter `regions` of the query API.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use saturn_api::{
    ApiError, Params, Tenant, Tenants, UrlParams, check_region_request, decode_message, message_response,
};
use saturn_model::work;

use super::QueryApi;
use super::partial::PartialResponse;
use crate::admission::QueryContext;
use crate::global::lists::{ListQuery, Lists, list_locally, list_regions};
use crate::global::parts::{LocalRead, evaluate_parts};

/// Maximum size of a decoded request.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The regions that a request names. Empty for a local request.
pub(crate) fn selected(api: &QueryApi, params: &Params) -> Result<BTreeSet<String>, ApiError> {
    let names = params.all("regions").flat_map(|list| list.split(','));
    api.view.regions.select(names).map_err(|reason| ApiError::parameter("regions", &reason))
}

/// Rejects the parameter `regions`, for endpoints that read only this region.
pub(crate) fn reject(params: &Params) -> Result<(), ApiError> {
    match params.get("regions") {
        Some(_) => {
            Err(ApiError::parameter("regions", "this endpoint reads only the region that it is sent to"))
        }
        None => Ok(()),
    }
}

/// Lists the data of the regions that a request names. Returns `None` for a local request.
pub(crate) async fn list(
    api: &QueryApi,
    (tenants, params): (&Tenants, &Params),
    query: impl FnOnce() -> Result<ListQuery, ApiError>,
) -> Result<Option<Lists>, ApiError> {
    let (homes, context) = (selected(api, params)?, QueryContext::of_request(tenants));
    if homes.is_empty() {
        return Ok(None);
    }
    let serving = api.state.serving()?;
    let local = (&*serving, &*api.frontend, &*api.view.regions);
    let lists = list_regions(local, (&context, &homes), query()?).await?;
    PartialResponse::of(tenants, params).check(&lists.missing)?;
    Ok(Some(lists))
}

fn local_read(
    api: &QueryApi,
    (Tenant(tenant), tenants): (Tenant, &Tenants),
    params: &Params,
) -> Result<LocalRead, ApiError> {
    check_region_request(params, api.view.regions.name()?)?;
    Ok(LocalRead::new(tenant, &QueryContext::of_request(tenants), params.filters()?))
}

/// `POST /api/v1/region/query`
pub(crate) async fn serve_query(
    State(api): State<QueryApi>,
    (tenant, tenants): (Tenant, Tenants),
    UrlParams(params): UrlParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (id, read) = (tenant.0.id.clone(), local_read(&api, (tenant, &tenants), &params)?);
    let response =
        evaluate_parts((&api.frontend, &api.view.regions), read, decode_message(&body, REQUEST_BYTES_MAX)?)
            .await?;
    api.limiter.count_read(&id, response.samples_read);
    work::check()?;
    Ok(message_response(&response))
}

/// `POST /api/v1/region/list`
pub(crate) async fn serve_list(
    State(api): State<QueryApi>,
    (tenant, tenants): (Tenant, Tenants),
    UrlParams(params): UrlParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (serving, read) = (api.state.serving()?, local_read(&api, (tenant, &tenants), &params)?);
    let local = (&*serving, &*api.frontend, &*api.view.regions);
    Ok(message_response(&list_locally(local, read, decode_message(&body, REQUEST_BYTES_MAX)?).await?))
}
