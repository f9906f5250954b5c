//! Handlers for InfluxDB's write endpoints, versions 1 to 3, and for the probes of its clients.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use saturn_api::Params;
use saturn_formats::decoders::{InfluxDatabase, IngestFormat};
use serde_json::json;

use crate::error::IngestError;
use crate::push::PushRequest;

/// Telegraf and other clients require this header.
const VERSION: [(&str, &str); 1] = [("x-influxdb-version", "1.8.0")];

pub(crate) async fn write_v1(push: PushRequest) -> Result<impl IntoResponse, Response> {
    write(push).await.map_err(|error| {
        let printable = format!("{:.500}", error.message.replace(|next: char| !next.is_ascii_graphic(), " "));
        error.response(([("x-influxdb-error", printable)], Json(json!({"error": error.message}))))
    })
}

pub(crate) async fn write_v2(push: PushRequest) -> Result<impl IntoResponse, Response> {
    write(push).await.map_err(|error| {
        let code = match error.status {
            StatusCode::SERVICE_UNAVAILABLE => "unavailable",
            StatusCode::TOO_MANY_REQUESTS => "too many requests",
            StatusCode::PAYLOAD_TOO_LARGE => "request too large",
            StatusCode::FORBIDDEN => "forbidden",
            _ => "invalid",
        };
        error.response(Json(json!({"code": code, "message": error.message})))
    })
}

pub(crate) async fn write_v3(push: PushRequest) -> Result<impl IntoResponse, Response> {
    if push.parameters("accept_partial").iter().any(|value| value.eq_ignore_ascii_case("false")) {
        let message =
            "accept_partial=false is not supported: Saturn always stores the valid lines of a request";
        return Err((StatusCode::BAD_REQUEST, Json(json!({"error": message}))).into_response());
    }
    write_v1(push).await
}

async fn write(push: PushRequest) -> Result<impl IntoResponse, IngestError> {
    let precision_ns = match push.parameters("precision").pop().unwrap_or_default().as_str() {
        "" | "auto" => Ok(None),
        "n" | "ns" | "nanosecond" => Ok(Some(1)),
        "u" | "us" | "µ" | "microsecond" => Ok(Some(1000)),
        "ms" | "millisecond" => Ok(Some(1_000_000)),
        "s" | "second" => Ok(Some(1_000_000_000)),
        "m" => Ok(Some(60_000_000_000)),
        "h" => Ok(Some(3_600_000_000_000)),
        other => {
            Err(IngestError::invalid(format!("invalid precision {other:?}: expected ns, us, ms, s, m or h")))
        }
    };
    let database = InfluxDatabase {
        db: push.parameters("db").pop(),
        bucket: push.parameters("bucket").pop(),
        retention_policy: push.parameters("rp").pop(),
    };
    let rejects = push
        .store(precision_ns.map(|precision_ns| IngestFormat::Influx { precision_ns, database }))
        .await?
        .rejects;
    if rejects.series > 0 {
        // Telegraf does not retry a request whose error contains these words.
        return Err(IngestError::invalid(format!(
            "partial write: {} dropped={}",
            rejects.messages.join("\n"),
            rejects.samples
        )));
    }
    Ok(ping().await)
}

pub(crate) async fn ping() -> impl IntoResponse {
    (StatusCode::NO_CONTENT, VERSION)
}

pub(crate) async fn health() -> impl IntoResponse {
    Json(
        json!({"name": "influxdb", "status": "pass", "message": "ready for queries and writes", "checks": []}),
    )
}

/// Accepts `CREATE DATABASE` and `SHOW DATABASES`. Saturn has no databases, so every one counts as created.
pub(crate) async fn query(params: Params) -> impl IntoResponse {
    let statement = params.get("q").unwrap_or_default().trim().to_ascii_uppercase();
    let result = if statement.starts_with("CREATE DATABASE") {
        json!({"statement_id": 0})
    } else if statement.starts_with("SHOW DATABASES") {
        json!({"statement_id": 0, "series": [{"name": "databases", "columns": ["name"], "values": [["saturn"]]}]})
    } else {
        return (
            StatusCode::BAD_REQUEST,
            Json(json!({"error": "InfluxQL is not supported: send PromQL queries to /api/v1/query"})),
        );
    };
    (StatusCode::OK, Json(json!({"results": [result]})))
}
