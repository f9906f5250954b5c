//! HTTP API of the fleet: heartbeats, the agent inventory, tags and remote configurations. Requests are
//! forwarded to the leader of the tenant's inventory.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::response::Response;
use saturn_api::parameters::{count, duration, flag, text};
use saturn_api::{
    ApiError, Caller, Empty, Endpoint, Filtering, Params, Permission, RouteGroup, Routes, Tenant, TextBody,
    Warnings, YAML, success_of,
};
use saturn_formats::fleet::{ConfigOffer, HEARTBEAT_PATH, Heartbeat, HeartbeatResponse};
use saturn_formats::prometheus::exposition::is_legacy_name;
use saturn_model::{TenantId, format_bytes};
use saturn_ring::AccessScope;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::Fleet;
use super::inventory::{FleetRequest, InventoryError, StoredConfig};
use super::listing::{Listing, Page, parse_cursor};
use super::rollout::RolloutSpec;

const HEARTBEAT_BYTES_MAX: usize = 8 << 10;
const CONFIG_BYTES_MAX: usize = 64 << 10;
const NAME_BYTES_MAX: usize = 255;
const DEFAULT_LIMIT: usize = 1000;
const LIMIT_MAX: usize = 10_000;
const DEFAULT_STEP_MS: i64 = 600_000;

type ApiResult = Result<Response, ApiError>;

#[derive(Deserialize)]
struct NamePath {
    name: String,
}

/// The routes of the fleet API.
pub(crate) fn routes(fleet: &Arc<Fleet>) -> Vec<RouteGroup> {
    let group = |scope, routes: Routes<Arc<Fleet>>| {
        RouteGroup::new(Permission::Tenant(scope), Filtering::Rejected, routes.with_state(Arc::clone(fleet)))
    };
    vec![
        group(AccessScope::Write, write_routes()).unmetered(),
        group(AccessScope::Read, read_routes()),
        group(AccessScope::Admin, admin_routes()),
    ]
}

fn write_routes() -> Routes<Arc<Fleet>> {
    let endpoint =
        Endpoint::post(HEARTBEAT_PATH, "Receives an agent's status, and returns its remote configuration.")
            .json_body::<Heartbeat>()
            .returns::<HeartbeatResponse>();
    Routes::new()
        .route(heartbeat, endpoint)
        .layered(|router| router.layer(DefaultBodyLimit::max(HEARTBEAT_BYTES_MAX)))
}

fn read_routes() -> Routes<Arc<Fleet>> {
    let endpoint =
        Endpoint::get("/api/v1/agents", "Lists the agents, those with problems first, and the rollouts.")
            .manual("agent/fleet.md")
            .parameters(&[
                text("label", "`NAME=VALUE`. Lists only agents with this label, tag or fact.").repeated(),
                flag("silent", "Lists only agents that have missed two heartbeats."),
                text("search", "A part of the name."),
                count("limit", "The number of agents per page. Default: 1,000. Maximum: 10,000."),
                text("after", "The `next` of the previous page."),
            ])
            .returns::<Page>();
    Routes::new().route(list, endpoint)
}

fn admin_routes() -> Routes<Arc<Fleet>> {
    const HOST: &str = "/api/v1/agents/hosts/{name}";
    const CONFIG: &str = "/api/v1/agents/configs/{name}";

    let about = |request: fn(String) -> FleetRequest| {
        async move |fleet, tenant, Path(NamePath { name })| forward(fleet, tenant, request(name)).await
    };
    let tagging = Endpoint::post(HOST, "Sets tags on a host.").parameters(&[text(
        "tag",
        "`NAME=VALUE`. An empty value removes the tag.",
    )
    .repeated()]);
    let hosts = Routes::new()
        .route(tag, tagging)
        .route(about(FleetRequest::Retire), Endpoint::delete(HOST, "Retires a host."))
        .each(|endpoint| {
            endpoint.parameters(&[text("name", "The name of the host.").in_path()]).returns::<Empty>()
        });

    let rollout = Endpoint::post(CONFIG, "Stores a remote configuration, and begins its rollout.")
        .manual("agent/fleet.md")
        .parameters(&[
            text("label", "`NAME=VALUE`. Selects the agents with this label, tag or fact.").repeated(),
            duration("step", "The time between the stages of the rollout. Default: `10m`."),
            flag("at_once", "Skips the stages."),
        ])
        .body(YAML)
        .returns::<StoredConfig>();
    let configs = Routes::new()
        .route(set_config, rollout)
        .route(
            about(FleetRequest::GetConfig),
            Endpoint::get(CONFIG, "Returns a remote configuration.").returns::<ConfigOffer>(),
        )
        .route(
            about(FleetRequest::DeleteConfig),
            Endpoint::delete(CONFIG, "Deletes a remote configuration.").returns::<Empty>(),
        )
        .each(|endpoint| endpoint.parameters(&[text("name", "The name of the configuration.").in_path()]));

    let clear = async |fleet, tenant| forward(fleet, tenant, FleetRequest::Clear).await;
    let clearing =
        Endpoint::delete("/api/v1/admin/agents", "Removes all of the tenant's agents and configurations.");
    hosts.merge(configs).route(clear, clearing.returns::<Empty>())
}

async fn forward(
    State(fleet): State<Arc<Fleet>>,
    Tenant(tenant): Tenant,
    request: FleetRequest,
) -> ApiResult {
    Ok(success_of(&call(&fleet, &tenant.id, &request).await?, &Warnings::default()))
}

async fn call(fleet: &Fleet, tenant: &TenantId, request: &FleetRequest) -> Result<Box<RawValue>, ApiError> {
    let response = fleet.call_leader(tenant, request).await;
    match response.map_err(|error| ApiError::unavailable(error.to_string()))? {
        Ok(data) => Ok(data),
        Err(InventoryError::NotFound(text)) => Err(ApiError::not_found(text)),
        Err(InventoryError::OverLimit(text)) => Err(ApiError::too_many(text)),
        Err(InventoryError::Moved) => unreachable!("`call_leader` follows moved agents"),
    }
}

/// The values of a parameter, each `NAME=VALUE`.
fn pairs(params: &Params, parameter: &str) -> Result<BTreeMap<String, String>, ApiError> {
    let pairs = params.all(parameter).enumerate().map(|(count, text)| match text.split_once('=') {
        Some((name, value)) if is_legacy_name(name, '_') && text.len() <= NAME_BYTES_MAX && count < 20 => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(ApiError::parameter(
            parameter,
            &format!("expected up to 20 NAME=VALUE pairs, got {text:.80}"),
        )),
    });
    pairs.collect()
}

async fn heartbeat(fleet: State<Arc<Fleet>>, tenant: Tenant, body: String) -> ApiResult {
    let heartbeat: Heartbeat = serde_json::from_str(&body)
        .map_err(|error| ApiError::bad_data(format!("invalid heartbeat: {error}")))?;
    if !(1..=NAME_BYTES_MAX).contains(&heartbeat.name.len()) {
        return Err(ApiError::bad_data(format!(
            "invalid heartbeat: the agent name must be 1 to {NAME_BYTES_MAX} bytes long"
        )));
    }

    // Its response could withdraw a configuration that it has not got yet. The agent tries its next endpoint.
    if let Some(error) = tenant.0.standby_error() {
        return Err(ApiError::unavailable(error));
    }
    forward(fleet, tenant, FleetRequest::Heartbeat(Box::new(heartbeat))).await
}

async fn list(State(fleet): State<Arc<Fleet>>, Tenant(tenant): Tenant, params: Params) -> ApiResult {
    let limit = params.limit()?.unwrap_or(DEFAULT_LIMIT).min(LIMIT_MAX);
    let after = params.get("after").map(|cursor| {
        parse_cursor(cursor)
            .ok_or_else(|| ApiError::parameter("after", "expected the field next of a listing"))
    });
    let listing = Listing {
        selector: pairs(&params, "label")?,
        only_silent: params.flag("silent")?,
        // One more agent shows whether there is a next page.
        limit: limit + 1,
        search: params.get("search").unwrap_or_default().to_ascii_lowercase(),
        after: after.transpose()?,
    };

    let report = call(&fleet, &tenant.id, &FleetRequest::List(listing)).await?;
    let report = serde_json::from_str(report.get()).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(success_of(&Page::new(report, limit), &Warnings::default()))
}

async fn tag(
    fleet: State<Arc<Fleet>>,
    tenant: Tenant,
    Path(NamePath { name }): Path<NamePath>,
    params: Params,
) -> ApiResult {
    forward(fleet, tenant, FleetRequest::Tag(name, pairs(&params, "tag")?)).await
}

/// Only the agents can validate the configuration fully: what it may set depends on their own files and
/// versions.
async fn set_config(
    fleet: State<Arc<Fleet>>,
    tenant: Tenant,
    caller: Caller,
    Path(NamePath { name }): Path<NamePath>,
    Query(params): Query<Vec<(String, String)>>,
    TextBody(text): TextBody,
) -> ApiResult {
    if !is_legacy_name(&name, '-') || name.len() > NAME_BYTES_MAX {
        return Err(ApiError::bad_data(format!(
            "invalid name {name:.80}: expected letters, digits, - and _"
        )));
    }
    if text.len() > CONFIG_BYTES_MAX {
        return Err(ApiError::bad_data(format!(
            "the configuration is {}, over the limit of {}",
            format_bytes(text.len() as u64),
            format_bytes(CONFIG_BYTES_MAX as u64)
        )));
    }
    saturn_formats::yaml::from_str::<BTreeMap<String, serde::de::IgnoredAny>>(&text)
        .map_err(|error| ApiError::bad_data(format!("invalid configuration: {error}")))?;
    let params = Params::from_iter(params);
    let (selector, step_ms) =
        (pairs(&params, "label")?, params.duration_ms("step")?.unwrap_or(DEFAULT_STEP_MS));
    let spec = RolloutSpec { text, selector, by: caller.name, step_ms, is_at_once: params.flag("at_once")? };
    forward(fleet, tenant, FleetRequest::SetConfig(name, spec)).await
}
