//! The endpoints through which other regions read, and the parameter `regions` of the query API.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use saturn_api::{
    ApiError, Params, Tenant, Tenants, UrlParams, check_region_request, decode_message, message_response,
    suspension_message,
};
use saturn_model::work;
use saturn_proto::region::{Holding, ListResponse, QueryResponse};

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
    let mut lists = list_regions(local, (&context, &homes), query()?).await?;
    PartialResponse::of(tenants, params).check(&lists.missing)?;
    lists.missing.append(&mut lists.warnings);
    Ok(Some(lists))
}

/// Returns `None` for a suspended tenant without any series, which is what the deletion of a tenant leaves.
async fn local_read(
    api: &QueryApi,
    (Tenant(tenant), tenants): (Tenant, &Tenants),
    params: &Params,
) -> Result<Option<LocalRead>, ApiError> {
    check_region_request(params, api.view.regions.name()?)?;
    if !tenant.is_suspended {
        return Ok(Some(LocalRead::new(tenant, &QueryContext::of_request(tenants), params.filters()?)));
    }

    let serving = api.state.serving()?;
    let configs = serving.coordinator.tenants();
    let was_deleted = configs.deleted_at_ms(&tenant.id).is_some();
    if configs.is_deleting(&tenant.id) || was_deleted && serving.has_series(&tenant.id).await == Some(false) {
        return Ok(None);
    }
    Err(ApiError::forbidden(suspension_message(&tenant.id)))
}

/// `POST /api/v1/region/query`
pub(crate) async fn serve_query(
    State(api): State<QueryApi>,
    (tenant, tenants): (Tenant, Tenants),
    UrlParams(params): UrlParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    let id = tenant.0.id.clone();
    let Some(read) = local_read(&api, (tenant, &tenants), &params).await? else {
        return Ok(message_response(&QueryResponse {
            holding: Holding::Nothing.into(),
            ..Default::default()
        }));
    };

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
    let Some(read) = local_read(&api, (tenant, &tenants), &params).await? else {
        return Ok(message_response(&ListResponse {
            holding: Holding::Nothing.into(),
            ..Default::default()
        }));
    };

    let serving = api.state.serving()?;
    let local = (&*serving, &*api.frontend, &*api.view.regions);
    Ok(message_response(&list_locally(local, read, decode_message(&body, REQUEST_BYTES_MAX)?).await?))
}
