//! HTTP API of rules and alerts, with the paths of Prometheus, Alertmanager, Mimir and Cortex.
//!
//! In Prometheus, `/api/v1/alerts` lists alerts; in Mimir it is the Alertmanager configuration. Saturn serves
//! the latter below `/am`.

mod acknowledge;
mod alert;
mod alertmanager;
mod backfill;
mod explain;
mod history;
mod notifications;
mod receivers;
mod rules;
mod slos;
mod test_notification;

use std::sync::Arc;

use axum::Router;
use axum::http::header::{CONTENT_TYPE, ETAG};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post};
use saturn_api::{Filtering, Params, Permission, RouteGroup, entity_tag, form_routes};
use saturn_cluster::Rejection;
use saturn_cluster::documents::Document;
use saturn_ring::AccessScope;

use super::ack_link;
use crate::service::Alerting;
use crate::tenant_store::replica::ReadConsistency;

/// Maximum body size of a request that posts alerts.
const ALERTS_BYTES_MAX: usize = 16 << 20;
/// Path prefixes of `/api/v2`: none for Prometheus and amtool, the others for Grafana.
const ALERTMANAGER_PREFIXES: [&str; 3] = ["", "/alertmanager", "/am/alertmanager"];

impl Alerting {
    /// The routes of the rules and Alertmanager APIs.
    pub fn routes(self: &Arc<Self>) -> Vec<RouteGroup> {
        let group = |permission, routes: Router<Arc<Self>>| {
            RouteGroup::new(permission, Filtering::Rejected, routes.with_state(Arc::clone(self)))
        };
        vec![
            group(Permission::Public, link_routes()).root_only(),
            group(Permission::Tenant(AccessScope::Read), read_routes()),
            group(Permission::Tenant(AccessScope::Write), write_routes()).body_limit(ALERTS_BYTES_MAX),
            group(Permission::Tenant(AccessScope::Rules), management_routes()),
        ]
    }
}

/// The routes that list rules, alerts and silences.
fn read_routes() -> Router<Arc<Alerting>> {
    let mut routes = Router::new()
        .route("/am/api/v1/status/buildinfo", get(alertmanager::build_info))
        .route("/api/v1/rules", get(rules::rules))
        .route("/api/v1/alerts", get(rules::alerts))
        .route("/api/v1/alert/{fingerprint}", get(alert::show))
        .route("/api/v1/alerts/notifications", get(notifications::status))
        .route("/api/v1/alerts/history", get(history::history))
        .route("/api/v1/alerts/why", get(explain::explain_alert))
        .route("/api/v1/alerts/receivers", get(receivers::list))
        .route("/api/v1/alerts/route", get(history::route))
        .route("/api/v1/slos", get(slos::list))
        .route("/api/v1/slos/{service}/{name}", get(slos::show))
        .route("/api/v1/annotations", get(history::annotations))
        .route("/api/v1/marks", get(history::annotations));
    for prefix in ALERTMANAGER_PREFIXES {
        for path in ["status", "receivers", "alerts", "alerts/groups", "silences", "silence/{id}"] {
            routes = routes.route(&format!("{prefix}/api/v2/{path}"), get(alertmanager::read));
        }
    }
    form_routes(routes)
}

/// The routes of acknowledgement links in notifications.
fn link_routes() -> Router<Arc<Alerting>> {
    let path = get(acknowledge::show).post(acknowledge::submit);
    form_routes(Router::new().route(ack_link::PATH, path))
}

/// The routes that receive alerts.
fn write_routes() -> Router<Arc<Alerting>> {
    ALERTMANAGER_PREFIXES.iter().fold(Router::new(), |routes, prefix| {
        routes.route(&format!("{prefix}/api/v2/alerts"), post(alertmanager::post_alerts))
    })
}

/// The routes that change rules, silences and the Alertmanager configuration, or return their YAML.
fn management_routes() -> Router<Arc<Alerting>> {
    let mut routes = Router::new()
        .route("/config/v1/rules", get(rules::all_as_mimir))
        .route("/rules", get(rules::all_as_cortex))
        .route("/am/api/v1/alerts", alertmanager::configuration())
        .route("/api/v1/alerts/acknowledge", post(history::acknowledge))
        .route("/api/v1/alerts/check", post(receivers::check))
        .route("/api/v1/alerts/test", post(test_notification::send))
        .route("/api/v1/alerting/backfill", post(backfill::backfill))
        .route("/api/v1/alerting/versions", get(history::versions))
        .route("/api/v1/slos", post(slos::set))
        .route("/api/v1/slos/{service}/{name}", delete(slos::delete))
        .route("/api/v1/annotations", post(history::annotate).delete(history::delete_annotations))
        .route("/api/v1/marks", post(history::annotate).delete(history::delete_annotations));
    for prefix in ["/config/v1/rules", "/rules", "/api/v1/rules"] {
        routes = routes
            .route(&format!("{prefix}/{{namespace}}"), rules::namespace())
            .route(&format!("{prefix}/{{namespace}}/{{group}}"), rules::group());
    }
    for prefix in ALERTMANAGER_PREFIXES {
        routes = routes
            .route(&format!("{prefix}/api/v2/silences"), post(alertmanager::post_silence))
            .route(&format!("{prefix}/api/v2/silence/{{id}}"), delete(alertmanager::delete_silence));
    }
    form_routes(routes)
}

/// The consistency of a YAML response. YAML cannot carry a warning, so a replica responds only if the client
/// asks for a partial response.
fn yaml_consistency(params: &Params) -> ReadConsistency {
    if params.get("partial_response") == Some("true") {
        ReadConsistency::LeaderOrReplica
    } else {
        ReadConsistency::Leader
    }
}

/// A plain-text response, as Mimir and Cortex send it.
fn plain(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
}

fn yaml(text: String) -> Response {
    let mut response = text.into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/yaml"));
    response
}

/// A YAML response with the `ETag` of the document from which it comes, for a conditional write.
fn tagged_yaml(text: String, document: &Document) -> Response {
    ([(ETAG, entity_tag(document.text.as_deref().unwrap_or_default()))], yaml(text)).into_response()
}

/// Converts a rejection of the tenant store to a plain-text response.
fn error_response(rejection: Rejection) -> Response {
    plain(
        StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        &rejection.message,
    )
}
