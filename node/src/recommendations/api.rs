//! HTTP API of cost recommendations, of unused metrics, and of the aggregation rules in effect.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use saturn_aggregation::{AggregationRule, InputStorage};
use saturn_api::parameters::{duration, text};
use saturn_api::{
    ApiError, Endpoint, Filtering, Params, Permission, RouteGroup, Routes, Tenant, Warnings, form_routes,
    success_of,
};
use saturn_cluster::Expiry;
use saturn_ingest::{parse_settings, settings_text};
use saturn_model::TenantId;
use saturn_proto::report::{LabelReport, UnusedReport};
use saturn_ring::AccessScope;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::retention::InputRetention;
use super::{AGGREGATIONS_MAX, Recommendation, Recommender, Report, settings};
use crate::admin::tenants::store_ingest;
use crate::usage::api::{USAGE_PERIOD, usage_period_ms};

#[derive(Serialize, JsonSchema)]
struct AggregationRules {
    rules: Vec<AggregationRuleReport>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AggregationRuleReport {
    r#match: String,
    /// `by` or `without`.
    grouping: &'static str,
    labels: BTreeSet<String>,
    /// The names of the metrics that the rule writes.
    outputs: Vec<String>,
    interval_seconds: f64,
    delay_seconds: f64,
    keeps_input: bool,
    retain_input_seconds: i64,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RecommendationPreview {
    #[serde(flatten)]
    report: Report,
    /// The current ingest settings.
    before: String,
    /// The ingest settings with the recommendations.
    after: String,
    /// The value for `confirm`.
    preview: String,
    is_applied: bool,
    retain_input_seconds: i64,
    /// The series that stay active.
    retained_series: u64,
    notes: Vec<String>,
}

pub(crate) fn routes(recommender: &Arc<Recommender>) -> Vec<RouteGroup> {
    let group = |permission, routes| {
        RouteGroup::new(
            permission,
            Filtering::Rejected,
            form_routes(routes).with_state(Arc::clone(recommender)),
        )
    };
    let recommendations =
        Endpoint::get("/api/v1/cardinality/recommendations", "Recommends metrics to aggregate or drop.")
            .manual("operate/cost.md")
            .parameters(&[USAGE_PERIOD])
            .returns::<Report>();
    let unread = Endpoint::get("/api/v1/cardinality/unused", "Lists the active metrics that nothing reads.")
        .manual("operate/cost.md#readers")
        .parameters(&[USAGE_PERIOD])
        .returns::<UnusedReport>();
    let rules = Endpoint::get("/api/v1/aggregation_rules", "Lists the tenant's aggregation rules.")
        .manual("ingest/aggregation.md")
        .returns::<AggregationRules>();
    let change = Endpoint::post(
        "/api/v1/admin/recommendations/{name}",
        "Previews recommendations, or applies them.",
    )
    .manual("operate/cost.md")
    .parameters(&[
        text("name", "The tenant.").in_path(),
        text("metric", "A metric whose recommendation is wanted. Default: all, but drops only if reads are recorded for all of `last`.").repeated(),
        USAGE_PERIOD,
        duration("retain_input", "How long the input of the aggregations is kept. 0 drops it at once. Default: 6h."),
        text("confirm", "The `preview` of an earlier response. Applies it."),
    ])
    .returns::<RecommendationPreview>();

    let reads =
        Routes::new().route(list, recommendations).route(unused, unread).route(aggregation_rules, rules);
    let changes = Routes::new().route(apply, change);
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
    let report = this.recommend(&tenant.id, usage_period_ms(&params)?, AGGREGATIONS_MAX).await?;
    Ok(success_of(&report, &Warnings::default()))
}

/// `GET /api/v1/cardinality/unused`: the metrics whose recommendation is to drop them.
async fn unused(
    State(this): State<Arc<Recommender>>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let Report { series, since, recommendations, .. } =
        this.recommend(&tenant.id, usage_period_ms(&params)?, 0).await?;
    let metrics =
        recommendations.into_iter().map(|drop| LabelReport { name: drop.metric, count: drop.series });
    Ok(success_of(&UnusedReport { series, metrics: metrics.collect(), since }, &Warnings::default()))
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
        AggregationRuleReport {
            r#match: rule.selector.clone(),
            grouping: if rule.is_by { "by" } else { "without" },
            labels: rule.labels.clone(),
            outputs: rule.output_names().collect(),
            interval_seconds: rule.interval_ms as f64 / 1000.0,
            delay_seconds: rule.delay_ms as f64 / 1000.0,
            keeps_input: rule.input == InputStorage::Kept,
            retain_input_seconds: retain_ms / 1000,
        }
    };
    let rules = rules.all().iter().map(describe).collect();
    Ok(success_of(&AggregationRules { rules }, &Warnings::default()))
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
    let Report { series, since, covers_period, mut recommendations } =
        this.recommend(&tenant, usage_period_ms(&params)?, AGGREGATIONS_MAX).await?;
    let wanted: Vec<&str> = params.all("metric").collect();
    recommendations.retain(|one| wanted.is_empty() || wanted.contains(&&*one.metric));
    if let Some(metric) =
        wanted.iter().find(|metric| recommendations.iter().all(|one| one.metric != **metric))
    {
        return Err(ApiError::conflict(format!("there is no recommendation for metric {metric:.200}")));
    }
    let is_premature =
        |one: &mut Recommendation| !covers_period && wanted.is_empty() && one.aggregation.is_none();
    let postponed = recommendations.extract_if(.., is_premature).count();

    let mut by_name = recommendations.clone();
    by_name.sort_by(|a, b| a.metric.cmp(&b.metric));
    let serving = this.usage.node.state.serving()?;
    // The tenant's list of relabel rules replaces the inherited one, so it must begin with those.
    let drops = by_name.iter().any(|one| one.aggregation.is_none());
    let before = settings_text(&serving.coordinator.tenants(), &tenant, |key| {
        drops && key == "metric_relabel_configs"
    })
    .map_err(|error| ApiError::internal(error.to_string()))?;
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
        store_ingest(&serving, Some(tenant), &after, Expiry::Refused).await?;
    }
    let mut notes = retention.notes;
    if postponed > 0 {
        notes.push(format!(
            "Unread metrics are not dropped ({postponed}), because reads are not yet recorded for the whole period. \
             Name them, or choose a shorter period."
        ));
    }
    let response = RecommendationPreview {
        report: Report { series, since, covers_period, recommendations },
        before,
        after,
        preview,
        is_applied,
        retain_input_seconds: retention.retain_ms / 1000,
        retained_series: retention.series,
        notes,
    };
    Ok(success_of(&response, &Warnings::default()))
}
