//! HTTP API of dashboards in Grafana's JSON format: the tenant's own, and the built-in ones.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Router, routing};
use saturn_api::{
    ApiError, Caller, Filtering, Params, Permission, RouteGroup, Tenant, TextBody, UrlParams, Warnings,
    form_routes, parse_json, success_of,
};
use saturn_cluster::documents::Document;
use saturn_cluster::{Reply, clock};
use saturn_dashboards::{DASHBOARD_BYTES_MAX, InvalidDashboard, Report};
use saturn_model::{TimestampMs, format_bytes, work};
use saturn_ring::AccessScope;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Dashboards, links};
use crate::dashboards::built_in::{BUILT_IN, BuiltInDashboard, summary};
use crate::dashboards::store::{Dashboard, DashboardRequest, compress, decompress};

/// The routes of the dashboard API.
pub(crate) fn routes(dashboards: &Arc<Dashboards>) -> Vec<RouteGroup> {
    let group = |scope, routes| {
        let routes = form_routes(routes).with_state(Arc::clone(dashboards));
        RouteGroup::new(Permission::Tenant(scope), Filtering::Rejected, routes)
    };
    let reads = Router::new()
        .route("/api/v1/dashboards", routing::get(list))
        .route("/api/v1/dashboards/{uid}", routing::get(show))
        .route("/api/v1/dashboards/{uid}/versions", routing::get(versions))
        .route("/api/v1/link_templates", routing::get(links::show));
    let resolving = Router::new().route("/api/v1/links", routing::get(links::resolve));
    let changes = Router::new()
        .route("/api/v1/dashboards", routing::post(set))
        .route("/api/v1/dashboards/{uid}", routing::delete(delete))
        .route("/api/v1/link_templates", routing::post(links::set).delete(links::delete));
    let checks = Router::new().route("/api/v1/check_dashboard", routing::post(check));
    vec![
        group(AccessScope::Read, reads),
        // Links contain nothing but the labels of the request, so keys with selectors may have them.
        RouteGroup::new(
            Permission::Tenant(AccessScope::Read),
            Filtering::Applied,
            form_routes(resolving).with_state(Arc::clone(dashboards)),
        ),
        group(AccessScope::Read, checks).body_limit(DASHBOARD_BYTES_MAX),
        group(AccessScope::Rules, changes).body_limit(DASHBOARD_BYTES_MAX),
    ]
}

/// `GET /api/v1/dashboards`: all dashboards, without their JSON. With `deleted=true`, the deleted ones instead.
async fn list(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let lists_deleted = params.get("deleted") == Some("true");
    let request = if lists_deleted {
        dashboards.node.state.cluster()?.require_setting("the parameter deleted")?;
        DashboardRequest::ListDeleted
    } else {
        DashboardRequest::List
    };
    let (reply, warnings) = dashboards.read(&tenant.0.id, request).await?;
    let own: Vec<Dashboard> = reply.0?;

    let built_in =
        BUILT_IN.iter().filter(|built_in| !lists_deleted && own.iter().all(|own| own.uid != built_in.uid));
    let built_in = built_in.map(|built_in| {
        let BuiltInDashboard { uid, title, tags, needs, .. } = built_in;
        json!({"uid": uid, "title": title, "tags": tags, "folder": "", "version": 0, "needs": needs})
    });
    let own = own.iter().map(|Dashboard { uid, title, tags, folder, document }| {
        let (time, by) = (clock::rfc3339(document.at.0), &document.by);
        let version = document.version;
        json!({"uid": uid, "title": title, "tags": tags, "folder": folder, "version": version, "time": time, "by": by})
    });
    let all: Vec<Value> = own.chain(built_in).collect();
    Ok(success_of(&json!({ "dashboards": all }), &warnings))
}

/// The dashboard uid in a path, which may also contain the tenant.
#[derive(Deserialize)]
struct DashboardPath {
    uid: String,
}

/// A dashboard in a response. Its JSON is passed on without building a tree.
#[derive(Serialize)]
struct Shown<'a> {
    dashboard: &'a RawValue,
    version: u64,
}

/// `GET /api/v1/dashboards/{uid}`: the current version, or the one in the parameter `version`. With `convert=true`, it
/// has the schema that the web UI renders.
async fn show(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    Path(DashboardPath { uid }): Path<DashboardPath>,
    params: Params,
) -> Result<Response, ApiError> {
    let version = version_parameter(&params, "version")?;
    let request = DashboardRequest::Show { uid: uid.clone(), version };
    let (reply, warnings) = dashboards.read::<Dashboard>(&tenant.0.id, request).await?;
    let (text, version) = stored_or_built_in(reply, &uid, version)?;
    work::reserve_bytes(text.len())?;
    if params.get("convert") == Some("true") {
        let stored = parse_json(&text).map_err(|error| ApiError::internal(error.to_string()))?;
        let dashboard = saturn_dashboards::convert(stored).map_err(invalid)?;
        return Ok(success_of(&json!({"dashboard": dashboard, "version": version}), &warnings));
    }
    let dashboard = serde_json::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(success_of(&Shown { dashboard, version }, &warnings))
}

/// The text and version of the dashboard in a reply, or else of the built-in one.
pub(super) fn stored_or_built_in(
    reply: Reply<Dashboard>,
    uid: &str,
    version: Option<u64>,
) -> Result<(String, u64), ApiError> {
    Ok(match reply.0 {
        Ok(Dashboard { document, .. }) => {
            let text = decompress(document.text.as_deref().unwrap_or_default())
                .map_err(|error| ApiError::internal(error.to_string()))?;
            (text, document.version)
        }
        Err(error) => match BUILT_IN.iter().find(|built_in| built_in.uid == uid && version.unwrap_or(0) == 0)
        {
            Some(built_in) if error.status == StatusCode::NOT_FOUND => (built_in.text.clone(), 0),
            _ => return Err(error.into()),
        },
    })
}

fn version_parameter(params: &Params, name: &'static str) -> Result<Option<u64>, ApiError> {
    let number = params.get(name).map(str::parse).transpose();
    number.map_err(|_| ApiError::parameter(name, "expected a version number"))
}

fn invalid(error: InvalidDashboard) -> ApiError {
    ApiError::bad_data(error.to_string())
}

/// Reads the dashboard of a file in any of Grafana's formats.
fn parse(body: &str) -> Result<Value, ApiError> {
    let file = parse_json(body)
        .map_err(|error| ApiError::bad_data(format!("the dashboard is not valid JSON: {error}")))?;
    saturn_dashboards::unwrap(file).map_err(invalid)
}

fn import_report(dashboard: Value) -> Result<Report, ApiError> {
    let report = saturn_dashboards::report(&saturn_dashboards::convert(dashboard).map_err(invalid)?);
    work::check()?;
    Ok(report)
}

/// `POST /api/v1/check_dashboard`: returns the import report, and stores nothing.
async fn check(TextBody(body): TextBody) -> Result<Response, ApiError> {
    let dashboard = parse(&body)?;
    let (uid, title, _) = summary(&dashboard);
    let Report { panels, issues } = import_report(dashboard)?;
    Ok(success_of(
        &json!({"uid": uid, "title": title, "panels": panels, "issues": issues}),
        &Warnings::default(),
    ))
}

/// `POST /api/v1/dashboards`: stores a dashboard, and returns its import report. With the parameter `version`, the
/// request fails if the dashboard has changed since that version. With `copy=true`, it gets a new uid and title.
async fn set(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    caller: Caller,
    UrlParams(params): UrlParams,
    TextBody(body): TextBody,
) -> Result<Response, ApiError> {
    let mut json = parse(&body)?;
    if params.get("copy") == Some("true") {
        json["title"] = Value::String(format!("{} (copy)", json["title"].as_str().unwrap_or_default()));
        json["uid"] = Value::Null;
        json["id"] = Value::Null;
    }

    let (uid, title, tags) = summary(&json);
    let uid = uid.unwrap_or_else(|| Uuid::new_v4().simple().to_string());
    let folder = json["folder"].as_str().unwrap_or_default().to_owned();
    json["uid"] = Value::String(uid.clone());
    // The text can be longer than the request, because numbers such as 1e15 are written out.
    let text = json.to_string();
    if text.len() > DASHBOARD_BYTES_MAX {
        let limit = format_bytes(DASHBOARD_BYTES_MAX as u64);
        return Err(ApiError::bad_data(format!("the dashboard exceeds the limit of {limit}")));
    }
    let Report { panels, issues } = import_report(json)?;
    let document = Document {
        version: 0,
        at: TimestampMs(0),
        by: caller.name,
        text: Some(compress(&text).map_err(|error| ApiError::internal(error.to_string()))?),
    };
    let dashboard = Dashboard { uid: uid.clone(), title, tags, folder, document };
    let request = DashboardRequest::Set { dashboard, based_on: version_parameter(&params, "version")? };
    let version: u64 = dashboards.call(&tenant.0.id, request).await?;
    Ok(success_of(
        &json!({"uid": uid, "version": version, "panels": panels, "issues": issues}),
        &Warnings::default(),
    ))
}

/// `DELETE /api/v1/dashboards/{uid}`: keeps the version history. A built-in dashboard returns to its original
/// state.
async fn delete(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    caller: Caller,
    Path(DashboardPath { uid }): Path<DashboardPath>,
) -> Result<Response, ApiError> {
    let request = DashboardRequest::Delete { uid: uid.clone(), by: caller.name };
    let version: u64 = dashboards.call(&tenant.0.id, request).await?;
    Ok(success_of(&json!({"uid": uid, "version": version}), &Warnings::default()))
}

/// `GET /api/v1/dashboards/{uid}/versions`: newest first.
async fn versions(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    Path(DashboardPath { uid }): Path<DashboardPath>,
) -> Result<Response, ApiError> {
    let versions: Vec<Document> = dashboards.call(&tenant.0.id, DashboardRequest::Versions(uid)).await?;
    let shown = versions.iter().map(|document| {
        let time = clock::rfc3339(document.at.0);
        json!({"version": document.version, "time": time, "by": document.by, "isDeleted": document.text.is_none()})
    });
    Ok(success_of(&json!({ "versions": shown.collect::<Vec<_>>() }), &Warnings::default()))
}
