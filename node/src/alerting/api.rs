//! What clients see of rules and alerts, with the paths of Prometheus, Alertmanager, Mimir and Cortex.
//!
//! * `rules.rs`: rules with their states, and the API that changes them.
//! * `alertmanager.rs`: Alertmanager's API and its configuration. A client that asks for `/api/v1/alerts` may mean the alerts of
//!   Prometheus or the configuration of Mimir: the latter is below `/am`.
//! * `dashboards.rs`: dashboards, which are stored beside rules.
//! * `history.rs`: what happened, who takes care, and older versions; `why.rs`: why an alert fired.
//! * `acknowledge.rs`: the page for people who follow a link in a notification.

mod acknowledge;
mod alertmanager;
mod dashboards;
mod history;
mod rules;
mod why;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{delete, get, post};

use super::questions::{Reply, Source};
use super::{Alerting, invitation};
use crate::api::params::Params;
use crate::api::small;

/// Largest body of a request with alerts.
const ALERTS_BYTES_MAX: usize = 16 << 20;
/// What stands before `/api/v2`: nothing for Prometheus and amtool, the others for Grafana.
const ALERTMANAGERS: [&str; 3] = ["", "/alertmanager", "/am/alertmanager"];

/// Shows rules, alerts and silences.
pub(crate) fn reading(alerting: Arc<Alerting>) -> Router {
    let mut routes = Router::new()
        .route("/api/v1/rules", get(rules::rules))
        .route("/api/v1/alerts", get(rules::alerts))
        .route("/api/v1/alerts/history", get(history::history))
        .route("/api/v1/alerts/why", get(why::why))
        .route("/api/v1/alerts/route", get(history::route))
        .route("/api/v1/marks", get(history::marks))
        .route("/api/v1/dashboards", get(dashboards::list))
        .route("/api/v1/dashboards/{uid}", get(dashboards::show))
        .route("/api/v1/dashboards/{uid}/versions", get(dashboards::versions));
    for before in ALERTMANAGERS {
        for page in ["status", "receivers", "alerts", "alerts/groups", "silences", "silence/{id}"] {
            routes = routes.route(&format!("{before}/api/v2/{page}"), get(alertmanager::page));
        }
    }
    small(routes).with_state(alerting)
}

/// What somebody sees who has a link of a notification.
pub(crate) fn links(alerting: Arc<Alerting>) -> Router {
    let page = get(acknowledge::show).post(acknowledge::take);
    small(Router::new().route(invitation::PAGE, page)).with_state(alerting)
}

/// Takes in alerts.
pub(crate) fn sending(alerting: Arc<Alerting>) -> Router {
    let routes = ALERTMANAGERS.iter().fold(Router::new(), |routes, before| {
        routes.route(&format!("{before}/api/v2/alerts"), post(alertmanager::post_alerts))
    });
    routes.layer(DefaultBodyLimit::max(ALERTS_BYTES_MAX)).with_state(alerting)
}

/// Changes rules, the Alertmanager configuration and silences, and shows the texts of the first two.
pub(crate) fn managing(alerting: Arc<Alerting>) -> Router {
    let mut routes = Router::new()
        .route("/config/v1/rules", get(rules::all_as_mimir))
        .route("/rules", get(rules::all_as_cortex))
        .route("/am/api/v1/alerts", alertmanager::configuration())
        .route("/api/v1/alerts/acknowledge", post(history::acknowledge))
        .route("/api/v1/alerting/versions", get(history::versions))
        .route("/api/v1/marks", post(history::mark))
        .route("/api/v1/dashboards", post(dashboards::set))
        .route("/api/v1/dashboards/{uid}", delete(dashboards::delete));
    for before in ["/config/v1/rules", "/rules", "/api/v1/rules"] {
        routes = routes
            .route(&format!("{before}/{{namespace}}"), rules::namespace())
            .route(&format!("{before}/{{namespace}}/{{group}}"), rules::group());
    }
    for before in ALERTMANAGERS {
        routes = routes
            .route(&format!("{before}/api/v2/silences"), post(alertmanager::post_silence))
            .route(&format!("{before}/api/v2/silence/{{id}}"), delete(alertmanager::delete_silence));
    }
    small(routes).with_state(alerting)
}

/// Who may give a text as YAML. That has no place for a warning, so a replica answers only if the client has asked for that.
fn source_of_yaml(params: &Params) -> Source {
    if params.get("partial_response") == Some("true") { Source::OwnerOrReplica } else { Source::Owner }
}

/// A text as Mimir and Cortex answer it.
fn plain(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
}

fn yaml(text: String) -> Response {
    let mut response = text.into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/yaml"));
    response
}

/// A desk's refusal as plain text.
fn refused(reply: &Reply) -> Response {
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    plain(status, reply.body.as_str().unwrap_or_default())
}
