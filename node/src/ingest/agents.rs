//! HTTP API of the fleet: heartbeats, the agent inventory, tags and remote configurations. Requests are
//! forwarded to the leader of the tenant's inventory.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::response::Response;
use axum::routing::{delete, get, post};
use saturn_proto::fleet::{HEARTBEAT_PATH, Heartbeat};
use saturn_proto::prometheus::exposition::is_plain;
use serde::Deserialize;

use super::Ingest;
use super::owners::fleet;
use super::owners::inventory::{Refusal, Request};
use super::owners::rollout::Order;
use super::store::Store;
use crate::access::caller::Caller;
use crate::access::tenant::Tenant;
use crate::api::answer::{Warnings, success_of};
use crate::api::error::ApiError;
use crate::api::params::Params;

const HEARTBEAT_BYTES_MAX: usize = 8 << 10;
const CONFIG_BYTES_MAX: usize = 64 << 10;
const NAME_BYTES_MAX: usize = 255;
const LISTED: usize = 1000;
const LISTED_MAX: usize = 10_000;
const STEP_MS: i64 = 600_000;

type Answer = Result<Response, ApiError>;

#[derive(Deserialize)]
struct Named {
    name: String,
}

pub(crate) fn sending(ingest: Ingest) -> Router {
    Router::new()
        .route(HEARTBEAT_PATH, post(hear))
        .layer(DefaultBodyLimit::max(HEARTBEAT_BYTES_MAX))
        .with_state(ingest)
}

pub(crate) fn reading(ingest: Ingest) -> Router {
    Router::new().route("/api/v1/agents", get(list)).with_state(ingest)
}

pub(crate) fn managing(ingest: Ingest) -> Router {
    let about = |request: fn(String) -> Request| {
        async move |ingest, tenant, Path(Named { name })| ask(ingest, tenant, request(name)).await
    };
    Router::new()
        .route(
            "/api/v1/admin/agents",
            delete(async |ingest, tenant| ask(ingest, tenant, Request::Clear).await),
        )
        .route("/api/v1/agents/hosts/{name}", delete(about(Request::Retire)).post(tag))
        .route(
            "/api/v1/agents/configs/{name}",
            get(about(Request::GetConfig)).post(set_config).delete(about(Request::DeleteConfig)),
        )
        .with_state(ingest)
}

async fn ask(State(ingest): State<Ingest>, Tenant(tenant): Tenant, request: Request) -> Answer {
    let answer = async { fleet::ask(&Store::new(&ingest, &tenant.id)?, &request).await };
    match answer.await.map_err(|refused| ApiError::unavailable(refused.text))? {
        Ok(data) => Ok(success_of(&data, &Warnings::default())),
        Err(Refusal::NotFound(text)) => Err(ApiError::not_found(text)),
        Err(Refusal::OverLimit(text)) => Err(ApiError::too_many(text)),
    }
}

/// The values of a parameter, each `NAME=VALUE`.
fn pairs(params: &Params, parameter: &str) -> Result<BTreeMap<String, String>, ApiError> {
    let pairs = params.all(parameter).enumerate().map(|(count, text)| match text.split_once('=') {
        Some((name, value)) if is_plain(name, '_') && text.len() <= NAME_BYTES_MAX && count < 20 => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(ApiError::parameter(
            parameter,
            &format!("expected up to 20 times NAME=VALUE, got {text:.80}"),
        )),
    });
    pairs.collect()
}

async fn hear(ingest: State<Ingest>, tenant: Tenant, body: String) -> Answer {
    let heartbeat: Heartbeat = serde_json::from_str(&body)
        .map_err(|error| ApiError::bad_data(format!("invalid heartbeat: {error}")))?;
    if !(1..=NAME_BYTES_MAX).contains(&heartbeat.name.len()) {
        return Err(ApiError::bad_data(format!(
            "invalid heartbeat: its name must have 1 to {NAME_BYTES_MAX} bytes"
        )));
    }
    ask(ingest, tenant, Request::Hear(Box::new(heartbeat))).await
}

async fn list(ingest: State<Ingest>, tenant: Tenant, params: Params) -> Answer {
    let (selector, limit) = (pairs(&params, "label")?, params.limit()?.unwrap_or(LISTED).min(LISTED_MAX));
    ask(ingest, tenant, Request::List { selector, only_silent: params.get("silent") == Some("true"), limit })
        .await
}

async fn tag(
    ingest: State<Ingest>,
    tenant: Tenant,
    Path(Named { name }): Path<Named>,
    params: Params,
) -> Answer {
    ask(ingest, tenant, Request::Tag(name, pairs(&params, "tag")?)).await
}

/// Only the agents can validate the configuration fully: what it may set depends on their own files and
/// versions.
async fn set_config(
    ingest: State<Ingest>,
    tenant: Tenant,
    caller: Caller,
    Path(Named { name }): Path<Named>,
    Query(params): Query<Vec<(String, String)>>,
    text: String,
) -> Answer {
    if !is_plain(&name, '-') || name.len() > NAME_BYTES_MAX {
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
    let (selector, step_ms) = (pairs(&params, "label")?, params.duration_ms("step")?.unwrap_or(STEP_MS));
    let order =
        Order { text, selector, by: caller.name, step_ms, is_at_once: params.get("at_once") == Some("true") };
    ask(ingest, tenant, Request::SetConfig(name, order)).await
}
