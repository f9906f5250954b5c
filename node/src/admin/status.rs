//! Status endpoints of the node: health, readiness, metrics, configuration, ring and build information.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use prometheus_client::encoding::{prometheus_text, text};
use saturn_alerting::QuorumLossAlert;
use saturn_api::{ApiError, Params, Warnings, success_of};
use saturn_cluster::{Lifecycle, clock};
use saturn_model::{MatchOp, Matcher};
use saturn_proto::report::NodeReport;
use saturn_ruler::alertmanager::api::types::VersionInfo;
use schemars::JsonSchema;
use serde::Serialize;

use super::AdminState;
use crate::process::exposition;

/// A node whose disk hangs reports that without the sizes of its data after this time.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, JsonSchema)]
pub(super) struct Notification {
    text: String,
    date: String,
    active: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct BuildInfo {
    application: &'static str,
    #[serde(flatten)]
    version: VersionInfo,
    features: BTreeMap<&'static str, &'static str>,
}

/// The fields that are specific to Go or to Prometheus's storage are empty.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct RuntimeInfo {
    start_time: String,
    #[serde(rename = "CWD")]
    directory: String,
    hostname: String,
    server_time: String,
    reload_config_success: bool,
    last_config_time: String,
    corruption_count: u64,
    goroutine_count: u64,
    #[serde(rename = "GOMAXPROCS")]
    cores: usize,
    #[serde(rename = "GOMEMLIMIT")]
    go_memory_limit: u64,
    #[serde(rename = "GOGC")]
    go_gc: String,
    #[serde(rename = "GODEBUG")]
    go_debug: String,
    storage_retention: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct EffectiveConfig {
    yaml: String,
}

/// `GET /-/healthy`, with Prometheus's response text.
pub(crate) async fn healthy() -> &'static str {
    "Saturn is Healthy.\n"
}

/// `GET /-/ready`: 200 when this node can serve reads and writes. The body names problems that do not prevent
/// that. With `recovered=true`, a node is not ready while it copies back lost data, so that an orchestrator does not
/// stop another node meanwhile.
pub(crate) async fn ready(State(admin): State<AdminState>, RawQuery(query): RawQuery) -> Response {
    let unavailable = |why: &str| {
        (StatusCode::SERVICE_UNAVAILABLE, format!("Service Unavailable: {why}\n")).into_response()
    };
    let phase = admin.state.0.borrow().clone();
    let Lifecycle::Serving(serving) = &phase else { return unavailable(&phase.waiting_for()) };
    let needs_recovery = query.is_some_and(|query| query.split('&').any(|pair| pair == "recovered=true"));
    if let (true, shards @ 1..) = (needs_recovery, serving.cluster.health().lost_shards) {
        return unavailable(&format!("copying the lost data of {shards} shards from the other replicas"));
    }
    match serving.cluster.check_ready() {
        Ok(notices) => {
            let notices: String = notices.iter().map(|remark| format!("{remark}\n")).collect();
            format!("Saturn is Ready.\n{notices}").into_response()
        }
        Err(error) => unavailable(&error.to_string()),
    }
}

/// `GET /ready`: like `/-/ready`, with Mimir's response text.
pub(crate) async fn mimir_ready(admin: State<AdminState>, query: RawQuery) -> Response {
    let response = ready(admin, query).await;
    if response.status().is_success() { "ready".into_response() } else { response }
}

/// `GET /api/v1/notifications`: the problems that `/-/ready` names, in the format of Prometheus's
/// notifications.
pub(crate) async fn notifications(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let problems = match admin.state.cluster()?.check_ready() {
        Ok(notices) => notices.iter().map(ToString::to_string).collect(),
        Err(error) => vec![error.to_string()],
    };
    let date = jiff::Timestamp::now().to_string();
    let notification = |text| Notification { text, date: date.clone(), active: true };
    Ok(success_of(&Vec::from_iter(problems.into_iter().map(notification)), &Warnings::default()))
}

/// `GET /api/v1/status/self_metrics`: the contents of `/metrics` as JSON, filtered by `metric_name_pattern`.
pub(crate) async fn self_metrics(
    State(admin): State<AdminState>,
    params: Params,
) -> Result<Response, ApiError> {
    let pattern = params.get("metric_name_pattern").unwrap_or(".*");
    let pattern = Matcher::new("name", MatchOp::Regex, pattern);
    let pattern = pattern.map_err(|error| ApiError::parameter("metric_name_pattern", &error.to_string()))?;
    let text = admin.encode_metrics(prometheus_text::encode)?;
    Ok(success_of(&exposition::families(&text, |name| pattern.matches(name)), &Warnings::default()))
}

/// `GET /metrics`: in the OpenMetrics format if the client accepts it, and otherwise in the Prometheus text
/// format.
pub(crate) async fn metrics(
    State(admin): State<AdminState>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let accepted = headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
    let (content_type, text) = if accepted.contains("application/openmetrics-text") {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", admin.encode_metrics(text::encode)?)
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", admin.encode_metrics(prometheus_text::encode)?)
    };
    Ok(([(CONTENT_TYPE, content_type)], text).into_response())
}

/// `POST /-/reload`: reloads the settings.
pub(crate) async fn reload(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let reloaded = tokio::task::spawn_blocking(move || admin.reloader.reload()).await;
    let reloaded = reloaded.map_err(|e| ApiError::internal(e.to_string()))?;
    let why = |error| {
        format!(
            "invalid configuration, keeping the previous settings (err-saturn-reload-failed): {:#}",
            anyhow::Error::new(error)
        )
    };
    Ok(success_of(&reloaded.map_err(|error| ApiError::internal(why(error)))?, &Warnings::default()))
}

/// `GET /api/v1/status/buildinfo`.
pub(crate) async fn buildinfo() -> Response {
    let info = BuildInfo {
        application: "Saturn",
        version: VersionInfo { version: env!("CARGO_PKG_VERSION").to_owned(), ..VersionInfo::default() },
        // Grafana lets users edit rules only if these features are present.
        features: BTreeMap::from([("ruler_config_api", "true"), ("alertmanager_config_api", "true")]),
    };
    success_of(&info, &Warnings::default())
}

/// `GET /api/v1/status/runtimeinfo`.
pub(crate) async fn runtimeinfo(State(admin): State<AdminState>) -> Response {
    let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let directory = std::env::current_dir().unwrap_or_default();
    let info = RuntimeInfo {
        start_time: admin.info.started.to_string(),
        directory: directory.display().to_string(),
        hostname: hostname.trim().to_owned(),
        server_time: jiff::Timestamp::now().to_string(),
        reload_config_success: admin.reloader.is_valid(),
        last_config_time: clock::rfc3339(admin.reloader.last_success_ms()),
        cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        ..RuntimeInfo::default()
    };
    success_of(&info, &Warnings::default())
}

/// `GET /api/v1/status/config`: the effective settings, as a configuration file.
pub(crate) async fn config(State(admin): State<AdminState>) -> Response {
    success_of(&EffectiveConfig { yaml: admin.reloader.effective().yaml() }, &Warnings::default())
}

/// `GET /api/v1/status/flags`: the effective settings, by flag.
pub(crate) async fn flags(State(admin): State<AdminState>) -> Response {
    success_of(&admin.reloader.effective().flags(), &Warnings::default())
}

/// `GET /api/v1/status/ring`: the members and their shards.
pub(crate) async fn ring(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    Ok(success_of(&admin.state.cluster()?.report(), &Warnings::default()))
}

/// The flags whose files could not be reloaded. Their errors are only logged, because they may quote secrets.
fn invalid_configs(admin: &AdminState) -> Vec<String> {
    let files = [
        ("--config.file", admin.reloader.is_valid()),
        ("--web.config.file", admin.authenticator.is_web_config_valid()),
    ];
    files.into_iter().filter(|(_, is_valid)| !is_valid).map(|(flag, _)| flag.to_owned()).collect()
}

/// `GET /api/v1/status/node`: this node's clock, disk and contents.
pub(crate) async fn node(State(admin): State<AdminState>) -> Result<Response, ApiError> {
    let (engine, cluster) = (admin.state.engine()?, admin.state.cluster()?);
    let health = cluster.health();
    let unreadable = || engine.has_damaged_segments().then(|| "a table file is unreadable".to_owned());
    let storage_damage = engine.database_damage().or_else(unreadable);
    let counting = tokio::task::spawn_blocking(move || engine.stats());
    let is_disk_hung = health.disk_problem.is_some();
    let stats = tokio::select! {
        stats = counting => stats.map_err(|e| ApiError::internal(e.to_string()))?,
        () = tokio::time::sleep(STATS_TIMEOUT), if is_disk_hung => Default::default(),
    };
    let quorum_loss = admin.alerting.quorum_loss.as_ref();
    let report = NodeReport {
        id: admin.info.node_id.to_string(),
        zone: admin.info.zone.to_string(),
        version: env!("CARGO_PKG_VERSION").into(),
        ready: admin.state.serving().is_ok(),
        unix_ms: clock::unix_ms(),
        fsync_ms: health.disk_latency.map(|took| took.as_secs_f64() * 1000.0),
        series: stats.series,
        head_samples: stats.head_samples,
        wal_bytes: stats.wal_bytes,
        disk_bytes: stats.disk_bytes,
        web_certificate_expires: admin.authenticator.certificate_expires(),
        node_certificate_expires: health.certificate_expires,
        storage_problem: health.storage_problem,
        storage_damage,
        clock_jump_ms: admin.clock.jump().map(|jump| jump.by_ms),
        behind_since: health.lagging_since,
        lost_shards: health.lost_shards,
        unreachable: health.unreachable,
        resent_segments_ratio: health.resent_segments_ratio,
        blocked: cluster.blocked(),
        rule_problems: admin.alerting.problems(),
        deleting_tenants: cluster.deleting_tenants().iter().map(ToString::to_string).collect(),
        host: admin.info.host.clone(),
        ignored_flags: health.ignored_flags,
        disk_problem: health.disk_problem,
        quorum_loss_receiver: quorum_loss.map(QuorumLossAlert::receiver),
        quorum_loss_problem: quorum_loss.and_then(QuorumLossAlert::problem),
        expiring_keys: admin.authenticator.expiring_keys(),
        invalid_configs: invalid_configs(&admin),
        encryption: admin.encryption.as_ref().map(|monitor| monitor.report()),
        credentials: admin.credentials.reports(),
    };
    Ok(success_of(&report, &Warnings::default()))
}
