//! HTTP API of dashboards in Grafana's JSON format: the tenant's own, and the built-in ones.

use std::sync::{Arc, LazyLock};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use rust_embed::Embed;
use saturn_cluster::clock;
use saturn_model::TimestampMs;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;
use saturn_alerting::{Alerting, DashboardRequest, ReadConsistency, Reply, TenantRequest, Dashboard, Document, compress, decompress};
use saturn_api::{ApiError, Params, Warnings, success_of, Caller, Tenant};



/// Maximum length of a uid, as in Grafana.
const UID_BYTES_MAX: usize = 40;

#[derive(Embed)]
#[folder = "../deploy/dashboards"]
struct Files;

/// A built-in dashboard, which every tenant has.
struct BuiltInDashboard {
    uid: String,
    title: String,
    tags: Vec<String>,
    /// A selector of the series that the dashboard requires.
    needs: String,
    text: String,
}

static BUILT_IN: LazyLock<Vec<BuiltInDashboard>> = LazyLock::new(|| {
    let read = |name: std::borrow::Cow<'static, str>| {
        let file = Files::get(&name)?;
        let text = String::from_utf8_lossy(&file.data).into_owned();
        let json: Value = serde_json::from_str(&text).ok()?;
        let (uid, title, tags) = about(&json).ok()?;
        Some(BuiltInDashboard {
            uid: uid?,
            title,
            tags,
            needs: required_series(&json).unwrap_or_default(),
            text,
        })
    };
    let mut all: Vec<BuiltInDashboard> = Files::iter().filter_map(read).collect();
    all.sort_by(|a, b| a.title.cmp(&b.title));
    all
});

/// The selector of the series that the dashboard's first variable queries.
fn required_series(dashboard: &Value) -> Option<String> {
    let variables = dashboard["templating"]["list"].as_array()?;
    let queries = variables.iter().filter_map(|variable| variable["query"].as_str());
    let selector = |query: &str| {
        let argument = |function: &str| query.strip_prefix(function)?.strip_suffix(')');
        let pattern = argument("metrics(").map(|pattern| format!("{{__name__=~{pattern:?}}}"));
        pattern.or_else(|| Some(argument("label_values(")?.rsplit_once(',')?.0.trim().to_owned()))
    };
    queries.filter_map(selector).next()
}

/// The uid, title and tags of a dashboard.
fn about(dashboard: &Value) -> Result<(Option<String>, String, Vec<String>), ApiError> {
    let text = |name: &str| dashboard[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let title = text("title").ok_or_else(|| {
        ApiError::bad_data("this is no dashboard: expected Grafana's JSON, an object with a title and panels")
    })?;
    let tags = dashboard["tags"].as_array().into_iter().flatten();
    let tags = tags.filter_map(Value::as_str).map(str::to_owned).collect();
    Ok((text("uid"), title, tags))
}

async fn ask<A: DeserializeOwned>(
    alerting: &Alerting,
    tenant: &Tenant,
    request: DashboardRequest,
) -> Result<A, ApiError> {
    content(alerting.call_tenant_store(&tenant.0.id, TenantRequest::Dashboards(request)).await?)
}

/// Reads from a replica if necessary, because dashboards are needed most when nodes are down.
async fn read(
    alerting: &Arc<Alerting>,
    tenant: &Tenant,
    request: DashboardRequest,
) -> Result<(Reply, Warnings), ApiError> {
    alerting
        .read_tenant_store(&tenant.0.id, TenantRequest::Dashboards(request), ReadConsistency::LeaderOrReplica)
        .await
}

fn content<A: DeserializeOwned>(Reply { status, body }: Reply) -> Result<A, ApiError> {
    let text = || body.as_str().unwrap_or_default().to_owned();
    match StatusCode::from_u16(status) {
        Ok(StatusCode::OK) => {
            serde_json::from_value(body).map_err(|error| ApiError::internal(error.to_string()))
        }
        Ok(StatusCode::NOT_FOUND) => Err(ApiError::not_found(text())),
        Ok(StatusCode::CONFLICT) => Err(ApiError::conflict(text())),
        _ => Err(ApiError::bad_data(text())),
    }
}

/// `GET /api/v1/dashboards`: all dashboards, without their JSON.
pub(super) async fn list(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
) -> Result<Response, ApiError> {
    let (reply, warnings) = read(&alerting, &tenant, DashboardRequest::List).await?;
    let own: Vec<Dashboard> = content(reply)?;
    let built_in = BUILT_IN.iter().filter(|built_in| own.iter().all(|own| own.uid != built_in.uid));
    let built_in = built_in.map(|built_in| {
        json!({"uid": built_in.uid, "title": built_in.title, "tags": built_in.tags, "version": 0, "needs": built_in.needs})
    });
    let own = own.iter().map(|Dashboard { uid, title, tags, document }| {
        let (time, by) = (clock::rfc3339(document.at.0), &document.by);
        json!({"uid": uid, "title": title, "tags": tags, "version": document.version, "time": time, "by": by})
    });
    let all: Vec<Value> = own.chain(built_in).collect();
    Ok(success_of(&json!({ "dashboards": all }), &warnings))
}

/// The dashboard uid in a path, which may also contain the tenant.
#[derive(Deserialize)]
pub(super) struct DashboardPath {
    uid: String,
}

/// `GET /api/v1/dashboards/{uid}`: the current version, or the one in the parameter `version`.
pub(super) async fn show(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
    Path(DashboardPath { uid }): Path<DashboardPath>,
    params: Params,
) -> Result<Response, ApiError> {
    let version = version_parameter(&params, "version")?;
    let request = DashboardRequest::Show { uid: uid.clone(), version };
    let (reply, warnings) = read(&alerting, &tenant, request).await?;
    let (text, version) = match content::<Dashboard>(reply) {
        Ok(Dashboard { document, .. }) => {
            let text =
                decompress(document.text.as_deref().unwrap_or_default()).map_err(ApiError::internal)?;
            (text, document.version)
        }
        Err(error) => match BUILT_IN.iter().find(|built_in| built_in.uid == uid && version.unwrap_or(0) == 0)
        {
            Some(built_in) if error.is_not_found() => (built_in.text.clone(), 0),
            _ => return Err(error),
        },
    };
    let dashboard: Value =
        serde_json::from_str(&text).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(success_of(&json!({"dashboard": dashboard, "version": version}), &warnings))
}

fn version_parameter(params: &Params, name: &'static str) -> Result<Option<u64>, ApiError> {
    let number = params.get(name).map(str::parse).transpose();
    number.map_err(|_| ApiError::parameter(name, "expected the number of a version"))
}

/// `POST /api/v1/dashboards`: Grafana's JSON, bare or wrapped in `{"dashboard": ...}` as in Grafana's API.
/// With the parameter `version`, the request fails if the dashboard has changed since that version.
pub(super) async fn set(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
    caller: Caller,
    axum::extract::RawQuery(query): axum::extract::RawQuery,
    body: String,
) -> Result<Response, ApiError> {
    let params: Params = form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect();
    let mut json: Value = serde_json::from_str(&body)
        .map_err(|error| ApiError::bad_data(format!("the dashboard is no valid JSON: {error}")))?;
    if json["dashboard"].is_object() {
        json = json["dashboard"].take();
    }
    let (uid, title, tags) = about(&json)?;
    let uid = uid.unwrap_or_else(|| Uuid::new_v4().simple().to_string());
    if uid.len() > UID_BYTES_MAX {
        let text = format!("the uid {uid:?} has {} characters, over the limit of {UID_BYTES_MAX}", uid.len());
        return Err(ApiError::bad_data(text));
    }
    json["uid"] = Value::String(uid.clone());
    let document = Document {
        version: 0,
        at: TimestampMs(0),
        by: caller.name,
        text: Some(compress(&json.to_string()).map_err(ApiError::internal)?),
    };
    let dashboard = Dashboard { uid: uid.clone(), title, tags, document };
    let request = DashboardRequest::Set { dashboard, based_on: version_parameter(&params, "version")? };
    let version: u64 = ask(&alerting, &tenant, request).await?;
    Ok(success_of(&json!({"uid": uid, "version": version}), &Warnings::default()))
}

/// `DELETE /api/v1/dashboards/{uid}`: keeps the version history. A built-in dashboard returns to its original
/// state.
pub(super) async fn delete(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
    caller: Caller,
    Path(DashboardPath { uid }): Path<DashboardPath>,
) -> Result<Response, ApiError> {
    let request = DashboardRequest::Delete { uid: uid.clone(), by: caller.name };
    let version: u64 = ask(&alerting, &tenant, request).await?;
    Ok(success_of(&json!({"uid": uid, "version": version}), &Warnings::default()))
}

/// `GET /api/v1/dashboards/{uid}/versions`: newest first.
pub(super) async fn versions(
    State(alerting): State<Arc<Alerting>>,
    tenant: Tenant,
    Path(DashboardPath { uid }): Path<DashboardPath>,
) -> Result<Response, ApiError> {
    let versions: Vec<Document> = ask(&alerting, &tenant, DashboardRequest::Versions(uid)).await?;
    let shown = versions.iter().map(|document| {
        let time = clock::rfc3339(document.at.0);
        json!({"version": document.version, "time": time, "by": document.by, "isDeleted": document.text.is_none()})
    });
    Ok(success_of(&json!({ "versions": shown.collect::<Vec<_>>() }), &Warnings::default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_dashboards_parse_and_name_their_required_series() {
        assert_eq!(BUILT_IN.len(), Files::iter().count(), "a file is no dashboard");
        for built_in in BUILT_IN.iter() {
            assert!(!built_in.needs.is_empty(), "{} needs nothing", built_in.uid);
        }
    }
}
