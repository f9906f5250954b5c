//! HTTP API of rules and alerts, with the paths of Prometheus, Alertmanager, Mimir and Cortex.
//!
//! In Prometheus, `/api/v1/alerts` lists alerts; in Mimir it is the Alertmanager configuration. Saturn serves
//! the latter below `/am`.

mod acknowledge;
mod alert;
mod alertmanager;
mod backfill;
mod explain;
mod grafana;
mod history;
mod notifications;
mod receivers;
mod routes;
mod rules;
mod slos;
mod test_notification;

use axum::http::header::{CONTENT_TYPE, ETAG};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use saturn_api::{Params, entity_tag};
use saturn_cluster::Rejection;
use saturn_cluster::documents::Document;

use crate::tenant_store::replica::ReadConsistency;

/// A replica may lack the latest changes, so it responds only if the client asks for a partial response.
fn requested_consistency(params: &Params) -> ReadConsistency {
    if params.accepts_partial() { ReadConsistency::LeaderOrReplica } else { ReadConsistency::Leader }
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
