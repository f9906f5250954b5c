//! HTTP API of cost recommendations, and of the aggregation rules in effect.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{get, post};
use saturn_aggregation::{AggregationRule, InputStorage};
use saturn_api::{
    ApiError, Filtering, Params, Permission, RouteGroup, Tenant, Warnings, form_routes, success_of,
};
use saturn_ingest::parse_settings;
use saturn_model::TenantId;
use saturn_ring::AccessScope;
use serde::Deserialize;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::retention::InputRetention;
use super::{Recommender, Report, settings};
use crate::admin::tenants::store_ingest;
use crate::usage::api::usage_period_ms;

pub(crate) fn routes(recommender: &Arc<Recommender>) -> Vec<RouteGroup> {
    let group = |permission, routes| {
        RouteGroup::new(
            permission,
            Filtering::Rejected,
            form_routes(routes).with_state(Arc::clone(recommender)),
        )
    };
    let reads = Router::new()
        .route("/api/v1/cardinality/recommendations", get(list))
        .route("/api/v1/aggregation_rules", get(aggregation_rules));
    let changes = Router::new().route("/api/v1/admin/recommendations/{name}", post(apply));
    vec![
        group(Permission::Tenant(AccessScope::Read), reads).rate_limited(),
        group(Permission::Operate, changes),
    ]
}

/// `GET /api/v1/cardinality/recommendations`: considers the queries within `last`.
async fn list(
    State(this): State<Arc<Recommender>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    Ok(success_of(&this.recommend(&tenant.id, usage_period_ms(&params)?).await?, &Warnings::default()))
}

/// `GET /api/v1/aggregation_rules`
async fn aggregation_rules(
    State(this): State<Arc<Recommender>>,
    Tenant(tenant): Tenant,
) -> Result<Response, ApiError> {
    let configs = this.usage.node.state.serving()?.coordinator.tenants();
    let (_, rules) = parse_settings(configs.ingest(Some(&tenant.id)))
        .map_err(|error| ApiError::internal(error.to_string()))?;
    let describe = |rule: &Arc<AggregationRule>| {
        let retain_ms = if let InputStorage::Retained(ms) = rule.input { ms } else { 0 };
        json!({
            "match": rule.selector,
            "grouping": if rule.is_by { "by" } else { "without" },
            "labels": rule.labels,
            "outputs": Vec::from_iter(rule.output_names()),
            "intervalSeconds": rule.interval_ms as f64 / 1000.0,
            "delaySeconds": rule.delay_ms as f64 / 1000.0,
            "keepsInput": rule.input == InputStorage::Kept,
            "retainInputSeconds": retain_ms / 1000,
        })
    };
    Ok(success_of(&json!({"rules": Vec::from_iter(rules.all().iter().map(describe))}), &Warnings::default()))
}

#[derive(Deserialize)]
struct TenantPath {
    name: String,
}

/// `POST /api/v1/admin/recommendations/NAME`: previews the recommendations for each `metric`, or all. With the `preview`
/// of that response as the parameter `confirm`, it applies them.
async fn apply(
    State(this): State<Arc<Recommender>>,
    Path(TenantPath { name }): Path<TenantPath>,
    params: Params,
) -> Result<Response, ApiError> {
    let tenant = TenantId::new(&name).map_err(|error| ApiError::bad_data(error.to_string()))?;
    let Report { series, since, mut recommendations } =
        this.recommend(&tenant, usage_period_ms(&params)?).await?;
    let wanted: Vec<&str> = params.all("metric").collect();
    recommendations.retain(|one| wanted.is_empty() || wanted.contains(&&*one.metric));
    if let Some(metric) =
        wanted.iter().find(|metric| recommendations.iter().all(|one| one.metric != **metric))
    {
        return Err(ApiError::conflict(format!("there is no recommendation for metric {metric:.200}")));
    }
    let mut by_name = recommendations.clone();
    by_name.sort_by(|a, b| a.metric.cmp(&b.metric));
    let serving = this.usage.node.state.serving()?;
    let before = serving.coordinator.tenants().ingest(Some(&tenant)).to_owned();
    let retention = InputRetention::choose(&serving, &tenant, &params, series, &by_name)?;
    let after = settings::with_recommendations(&before, &by_name, retention.retain_ms)
        .map_err(|error| ApiError::internal(error.to_string()))?;
    parse_settings(&after)
        .map_err(|error| ApiError::bad_data(format!("{error}: apply fewer recommendations")))?;
    let (preview, confirmed) = (format!("{:016x}", xxh3_64(after.as_bytes())), params.get("confirm"));
    if confirmed.is_some_and(|confirmed| confirmed != preview) {
        return Err(ApiError::conflict(
            "the recommendations or the ingest settings have changed since the preview",
        ));
    }
    let is_applied = confirmed.is_some() && after != before;
    if is_applied {
        store_ingest(&serving, Some(tenant), &after).await?;
    }
    let response = json!({
        "series": series, "since": since, "recommendations": recommendations,
        "before": before, "after": after, "preview": preview, "isApplied": is_applied,
        "retainInputSeconds": retention.retain_ms / 1000, "retainedSeries": retention.series, "notes": retention.notes,
    });
    Ok(success_of(&response, &Warnings::default()))
}
