//! HTTP API of dashboards in Grafana's JSON format: the tenant's own, and the built-in ones.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use saturn_api::parameters::{PARTIAL_RESPONSE, PRECONDITIONS, Parameter, count, flag, text, time};
use saturn_api::{
    ApiError, AuditNote, Caller, Empty, Endpoint, Filtering, Params, Permission, RouteGroup, Routes, Tenant,
    TextBody, UrlParams, Warnings, YAML, form_routes, parse_json, success_of,
};
use saturn_cluster::Reply;
use saturn_cluster::documents::Document;
use saturn_dashboards::{DASHBOARD_BYTES_MAX, InvalidDashboard, Report};
use saturn_model::{TimestampMs, format_bytes, work};
use saturn_ring::AccessScope;
use serde::Deserialize;
use serde_json::value::to_raw_value;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::responses::{
    CheckedDashboard, DashboardChange, DashboardList, DashboardSummary, DashboardVersion, DashboardVersions,
    SavedDashboard, StoredDashboard,
};
use super::{Dashboards, links};
use crate::dashboards::built_in::{BUILT_IN, summary};
use crate::dashboards::store::{Dashboard, DashboardRequest, compress, decompress};

const UID: Parameter = text("uid", "The uid of the dashboard.").in_path();
const TEMPLATES_PATH: &str = "/api/v1/link_templates";

/// The routes of the dashboard API.
pub(crate) fn routes(dashboards: &Arc<Dashboards>) -> Vec<RouteGroup> {
    let group = |scope, filtering, routes| {
        let routes = form_routes(routes).with_state(Arc::clone(dashboards));
        RouteGroup::new(Permission::Tenant(scope), filtering, routes)
    };
    let resolving =
        Endpoint::get("/api/v1/links", "Returns the links to traces and logs for a set of labels.")
            .manual("query/traces-and-logs.md")
            .parameters(&[
                text("label", "`NAME=VALUE`.").repeated(),
                time("start", "The start of the links' time range. Default: an hour before its end."),
                time("end", "Its end. Default: now."),
            ])
            .returns::<links::Links>();
    let checking = Endpoint::post(
        "/api/v1/check_dashboard",
        "Returns the import report of a dashboard without storing it.",
    )
    .parameters(&[flag("convert", "Also returns the dashboard in Grafana's current classic schema.")])
    .json_body::<Map<String, Value>>()
    .returns::<CheckedDashboard>();

    vec![
        group(AccessScope::Read, Filtering::Rejected, read_routes()),
        // Links contain nothing but the labels of the request, so keys with selectors may have them.
        group(AccessScope::Read, Filtering::Applied, Routes::new().route(links::resolve, resolving)),
        group(AccessScope::Read, Filtering::Rejected, Routes::new().route(check, checking))
            .body_limit(DASHBOARD_BYTES_MAX),
        group(AccessScope::Rules, Filtering::Rejected, change_routes()).body_limit(DASHBOARD_BYTES_MAX),
    ]
}

fn read_routes() -> Routes<Arc<Dashboards>> {
    let all = Endpoint::get("/api/v1/dashboards", "Lists the dashboards.")
        .parameters(&[flag("deleted", "Lists the deleted ones instead.")])
        .parameters(&PARTIAL_RESPONSE)
        .returns::<DashboardList>();
    let one = Endpoint::get("/api/v1/dashboards/{uid}", "Returns a dashboard.")
        .parameters(&[
            UID,
            count("version", "The version. Default: the latest."),
            flag("convert", "Converts it to Grafana's current classic schema."),
        ])
        .parameters(&PARTIAL_RESPONSE)
        .returns::<StoredDashboard<'_>>();
    let history = Endpoint::get("/api/v1/dashboards/{uid}/versions", "Lists the versions of a dashboard.")
        .parameters(&[UID])
        .returns::<DashboardVersions>();
    let templates =
        Endpoint::get(TEMPLATES_PATH, "Returns the link templates, with an `ETag`.").returns_media(YAML);

    Routes::new().route(list, all).route(show, one).route(versions, history).route(links::show, templates)
}

fn change_routes() -> Routes<Arc<Dashboards>> {
    let saving = Endpoint::post(
        "/api/v1/dashboards",
        "Stores a dashboard in Grafana's format. Its field `folder` sets its folder.",
    )
    .manual("query/dashboards.md")
    .parameters(&[
        count(
            "version",
            "Fails if the dashboard has changed since this version. With 0, fails if it exists.",
        ),
        flag("copy", "Stores it under a new uid."),
    ])
    .json_body::<Map<String, Value>>()
    .returns::<SavedDashboard>();
    let deletion =
        Endpoint::delete("/api/v1/dashboards/{uid}", "Deletes a dashboard, and keeps its versions.")
            .parameters(&[UID])
            .returns::<DashboardChange>();
    let templates = Endpoint::post(TEMPLATES_PATH, "Stores the link templates.")
        .manual("query/traces-and-logs.md#link-templates")
        .body(YAML);

    Routes::new()
        .route(links::set, templates)
        .route(links::delete, Endpoint::delete(TEMPLATES_PATH, "Deletes the link templates."))
        .each(|endpoint| endpoint.parameters(&PRECONDITIONS).returns::<Empty>())
        .route(set, saving)
        .route(delete, deletion)
}

/// `GET /api/v1/dashboards`: all dashboards, without their JSON. With `deleted=true`, the deleted ones instead.
async fn list(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let lists_deleted = params.flag("deleted")?;
    let request = if lists_deleted { DashboardRequest::ListDeleted } else { DashboardRequest::List };
    let (reply, warnings) = dashboards.read(&tenant.0.id, request).await?;
    params.check_complete(&warnings.missing)?;
    let own: Vec<Dashboard> = reply.0?;

    let built_in =
        BUILT_IN.iter().filter(|built_in| !lists_deleted && own.iter().all(|own| own.uid != built_in.uid));
    let built_in = Vec::from_iter(built_in.map(DashboardSummary::of_built_in));
    let all = own.into_iter().map(DashboardSummary::of_stored).chain(built_in);
    Ok(success_of(&DashboardList { dashboards: all.collect() }, &warnings))
}

/// The dashboard uid in a path, which may also contain the tenant.
#[derive(Deserialize)]
struct DashboardPath {
    uid: String,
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
    params.check_complete(&warnings.missing)?;
    let (text, version) = stored_or_built_in(reply, &uid, version)?;
    work::reserve_bytes(text.len())?;
    if params.flag("convert")? {
        let stored = parse_json(&text).map_err(|error| ApiError::internal(error.to_string()))?;
        let converted = saturn_dashboards::convert(stored).map_err(invalid)?;
        let converted = to_raw_value(&converted).map_err(|error| ApiError::internal(error.to_string()))?;
        return Ok(success_of(&StoredDashboard { dashboard: &converted, version }, &warnings));
    }
    let dashboard = serde_json::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(success_of(&StoredDashboard { dashboard, version }, &warnings))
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

fn convert_and_report(dashboard: Value) -> Result<(Value, Report), ApiError> {
    let converted = saturn_dashboards::convert(dashboard).map_err(invalid)?;
    let report = saturn_dashboards::report(&converted);
    work::check()?;
    Ok((converted, report))
}

/// `POST /api/v1/check_dashboard`: returns the import report, and stores nothing.
async fn check(UrlParams(params): UrlParams, TextBody(body): TextBody) -> Result<Response, ApiError> {
    let dashboard = parse(&body)?;
    let (uid, title, _) = summary(&dashboard);
    let (converted, report) = convert_and_report(dashboard)?;
    let dashboard = params.flag("convert")?.then_some(converted);
    Ok(success_of(&CheckedDashboard { uid, title, dashboard, report }, &Warnings::default()))
}

/// `POST /api/v1/dashboards`: stores a dashboard, and returns its import report. With the parameter `version`, the
/// request fails if the dashboard has changed since that version. With `copy=true`, it gets a new uid and title.
async fn set(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    caller: Caller,
    audit: AuditNote,
    UrlParams(params): UrlParams,
    TextBody(body): TextBody,
) -> Result<Response, ApiError> {
    let mut json = parse(&body)?;
    if params.flag("copy")? {
        json["title"] = Value::String(format!("{} (copy)", json["title"].as_str().unwrap_or_default()));
        json["uid"] = Value::Null;
        json["id"] = Value::Null;
    }

    let (uid, title, tags) = summary(&json);
    let uid = uid.unwrap_or_else(|| Uuid::new_v4().simple().to_string());
    audit.set_object(format!("{title} ({uid})"));
    let folder = json["folder"].as_str().unwrap_or_default().to_owned();
    json["uid"] = Value::String(uid.clone());
    // The text can be longer than the request, because numbers such as 1e15 are written out.
    let text = json.to_string();
    if text.len() > DASHBOARD_BYTES_MAX {
        let limit = format_bytes(DASHBOARD_BYTES_MAX as u64);
        return Err(ApiError::bad_data(format!("the dashboard exceeds the limit of {limit}")));
    }
    let (_, report) = convert_and_report(json)?;
    let document = Document {
        version: 0,
        at: TimestampMs(0),
        by: caller.name,
        text: Some(compress(&text).map_err(|error| ApiError::internal(error.to_string()))?),
    };
    let dashboard = Dashboard { uid: uid.clone(), title, tags, folder, document };
    let request = DashboardRequest::Set { dashboard, based_on: version_parameter(&params, "version")? };
    let version: u64 = dashboards.call(&tenant.0.id, request).await?;
    Ok(success_of(&SavedDashboard { change: DashboardChange { uid, version }, report }, &Warnings::default()))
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
    Ok(success_of(&DashboardChange { uid, version }, &Warnings::default()))
}

/// `GET /api/v1/dashboards/{uid}/versions`: newest first.
async fn versions(
    State(dashboards): State<Arc<Dashboards>>,
    tenant: Tenant,
    Path(DashboardPath { uid }): Path<DashboardPath>,
) -> Result<Response, ApiError> {
    let versions: Vec<Document> = dashboards.call(&tenant.0.id, DashboardRequest::Versions(uid)).await?;
    let versions = versions.into_iter().map(DashboardVersion::of).collect();
    Ok(success_of(&DashboardVersions { versions }, &Warnings::default()))
}
