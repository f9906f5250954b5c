//! HTTP API of the fleet: heartbeats, the agent inventory, tags and remote configurations. Requests are
//! forwarded to the leader of the tenant's inventory.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::response::Response;
use axum::routing::{delete, get, post};
use saturn_formats::fleet::{HEARTBEAT_PATH, Heartbeat};
use saturn_formats::prometheus::exposition::is_legacy_name;
use serde::Deserialize;
use saturn_ingest::{Ingest, TenantWriter};
use saturn_api::{ApiError, Params, Warnings, success_of, Caller, Tenant};

use super::leader as fleet;
use super::inventory::{FleetRequest, InventoryError};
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

pub(crate) fn write_routes(ingest: Ingest) -> Router {
    Router::new()
        .route(HEARTBEAT_PATH, post(heartbeat))
        .layer(DefaultBodyLimit::max(HEARTBEAT_BYTES_MAX))
        .with_state(ingest)
}

pub(crate) fn read_routes(ingest: Ingest) -> Router {
    Router::new().route("/api/v1/agents", get(list)).with_state(ingest)
}

pub(crate) fn admin_routes(ingest: Ingest) -> Router {
    let about = |request: fn(String) -> FleetRequest| {
        async move |ingest, tenant, Path(NamePath { name })| forward(ingest, tenant, request(name)).await
    };
    Router::new()
        .route(
            "/api/v1/admin/agents",
            delete(async |ingest, tenant| forward(ingest, tenant, FleetRequest::Clear).await),
        )
        .route("/api/v1/agents/hosts/{name}", delete(about(FleetRequest::Retire)).post(tag))
        .route(
            "/api/v1/agents/configs/{name}",
            get(about(FleetRequest::GetConfig)).post(set_config).delete(about(FleetRequest::DeleteConfig)),
        )
        .with_state(ingest)
}

async fn forward(State(ingest): State<Ingest>, Tenant(tenant): Tenant, request: FleetRequest) -> ApiResult {
    let response = async { fleet::ask(&TenantWriter::new(&ingest, &tenant.id)?, &request).await };
    match response.await.map_err(|error| ApiError::unavailable(error.message))? {
        Ok(data) => Ok(success_of(&data, &Warnings::default())),
        Err(InventoryError::NotFound(text)) => Err(ApiError::not_found(text)),
        Err(InventoryError::OverLimit(text)) => Err(ApiError::too_many(text)),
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
            &format!("expected up to 20 times NAME=VALUE, got {text:.80}"),
        )),
    });
    pairs.collect()
}

async fn heartbeat(ingest: State<Ingest>, tenant: Tenant, body: String) -> ApiResult {
    let heartbeat: Heartbeat = serde_json::from_str(&body)
        .map_err(|error| ApiError::bad_data(format!("invalid heartbeat: {error}")))?;
    if !(1..=NAME_BYTES_MAX).contains(&heartbeat.name.len()) {
        return Err(ApiError::bad_data(format!(
            "invalid heartbeat: its name must have 1 to {NAME_BYTES_MAX} bytes"
        )));
    }
    forward(ingest, tenant, FleetRequest::Heartbeat(Box::new(heartbeat))).await
}

async fn list(ingest: State<Ingest>, tenant: Tenant, params: Params) -> ApiResult {
    let (selector, limit) =
        (pairs(&params, "label")?, params.limit()?.unwrap_or(DEFAULT_LIMIT).min(LIMIT_MAX));
    forward(
        ingest,
        tenant,
        FleetRequest::List { selector, only_silent: params.get("silent") == Some("true"), limit },
    )
    .await
}

async fn tag(
    ingest: State<Ingest>,
    tenant: Tenant,
    Path(NamePath { name }): Path<NamePath>,
    params: Params,
) -> ApiResult {
    forward(ingest, tenant, FleetRequest::Tag(name, pairs(&params, "tag")?)).await
}

/// Only the agents can validate the configuration fully: what it may set depends on their own files and
/// versions.
async fn set_config(
    ingest: State<Ingest>,
    tenant: Tenant,
    caller: Caller,
    Path(NamePath { name }): Path<NamePath>,
    Query(params): Query<Vec<(String, String)>>,
    text: String,
) -> ApiResult {
    if !is_legacy_name(&name, '-') || name.len() > NAME_BYTES_MAX {
        return Err(ApiError::bad_data(format!(
            "invalid name {name:.80}: expected letters, digits, - and _"
        )));
    }
    if text.len() > CONFIG_BYTES_MAX {
        return Err(ApiError::bad_data(format!(
            "a configuration of {} bytes is over the limit of {CONFIG_BYTES_MAX}",
            text.len()
        )));
    }
    serde_saphyr::from_str::<BTreeMap<String, serde::de::IgnoredAny>>(&text)
        .map_err(|error| ApiError::bad_data(format!("invalid configuration: {}", error.without_snippet())))?;
    let params = Params::from_iter(params);
    let (selector, step_ms) =
        (pairs(&params, "label")?, params.duration_ms("step")?.unwrap_or(DEFAULT_STEP_MS));
    let spec = RolloutSpec {
        text,
        selector,
        by: caller.name,
        step_ms,
        is_at_once: params.get("at_once") == Some("true"),
    };
    forward(ingest, tenant, FleetRequest::SetConfig(name, spec)).await
}
