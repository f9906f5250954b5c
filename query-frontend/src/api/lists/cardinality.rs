//! `/api/v1/status/tsdb` and `/api/v1/cardinality/...`: the number of series by metric name, label and label
//! pair.
//!
//! The counts come from the indexes of the replicas. One replica per shard counts, so each series counts
//! once. Only series in memory count, and a series leaves memory an hour after its last sample. The lists of
//! several nodes, of at least [`NODE_ENTRIES_MIN`] entries each, are summed entry by entry. The number of
//! distinct values of a label is exact if a single node counted all of them, and otherwise within a few
//! percent.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Params, Tenant, Warnings, success_of};
use saturn_cluster::Serving;
use saturn_model::{
    Cardinality, CardinalityFilter, LabelCardinality, METRIC_NAME, MatchOp, Matcher, top_counts,
};
use saturn_proto::report::{CardinalityReport, LabelReport, MetricReport, RejectedSeriesReport};
use schemars::JsonSchema;
use serde::Serialize;

use crate::admission::QueryContext;
use crate::api::partial::PartialResponse;
use crate::api::{QueryApi, regions};
use crate::fanout::describe_missing;

/// The default and the maximum of `limit`, as in Prometheus.
const ENTRIES_DEFAULT: usize = 10;
const ENTRIES_MAX: usize = 10_000;
/// The default and the maximum of `limit` for the endpoints of Mimir.
const MIMIR_LIMIT: usize = 20;
const MIMIR_LIMIT_MAX: usize = 500;
/// Maximum number of labels per request.
const LABELS_MAX: usize = 100;
/// Number of labels that are shown for each metric.
const LABELS_NAMED: usize = 3;
/// Minimum length of each node's lists, so that they include the entries that rank high in the sum.
const NODE_ENTRIES_MIN: usize = 1000;

/// A name and its count.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "NamedCount")]
struct Entry {
    name: String,
    value: u64,
}

/// Statistics of the head. Times are in milliseconds, with Prometheus's sentinel values if there is no
/// sample.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct HeadStats {
    num_series: u64,
    num_label_pairs: u64,
    chunk_count: u64,
    min_time: i64,
    max_time: i64,
}

/// The response of `/api/v1/status/tsdb`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TsdbStatus {
    head_stats: HeadStats,
    series_count_by_metric_name: Vec<Entry>,
    label_value_count_by_label_name: Vec<Entry>,
    memory_in_bytes_by_label_name: Vec<Entry>,
    series_count_by_label_value_pair: Vec<Entry>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct LabelNamesCardinality {
    label_values_count_total: u64,
    label_names_count: usize,
    cardinality: Vec<ValuesOfLabel>,
}

#[derive(Serialize, JsonSchema)]
struct ValuesOfLabel {
    label_name: String,
    label_values_count: u64,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct LabelValuesCardinality {
    series_count_total: u64,
    labels: Vec<SeriesOfLabel>,
}

#[derive(Serialize, JsonSchema)]
struct SeriesOfLabel {
    label_name: String,
    label_values_count: u64,
    series_count: u64,
    cardinality: Vec<SeriesOfValue>,
}

#[derive(Serialize, JsonSchema)]
struct SeriesOfValue {
    label_value: String,
    series_count: u64,
}

/// `GET /api/v1/status/tsdb`
pub(crate) async fn tsdb(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let limit = match params.get("limit").map(str::parse::<usize>) {
        None => ENTRIES_DEFAULT,
        Some(Ok(limit @ 1..=ENTRIES_MAX)) => limit,
        Some(_) => {
            return Err(ApiError::bad_data(format!("limit must be a number from 1 to {ENTRIES_MAX}")));
        }
    };
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let _permit = api.frontend.admit(&QueryContext::of_tenant(&tenant)).await?;
    let counted = CardinalityFilter { matchers: filtered(&params, &[])?, ..CardinalityFilter::default() };
    let response = coordinator.cardinality(&tenant.id, &counted, limit.max(NODE_ENTRIES_MIN)).await?;
    let partial = PartialResponse::of_tenant(&tenant, &params);
    let missing = partial.missing(&response.completeness, tenant.read_shards.len())?;
    Ok(success_of(&status(response.value, limit), &Warnings { missing, ..Warnings::default() }))
}

/// `GET /api/v1/cardinality/label_names`: the labels with the most values, in Mimir's format.
pub(crate) async fn label_names(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let limit = mimir_limit(&params)?;
    let counted = CardinalityFilter { matchers: selector(&params)?, ..CardinalityFilter::default() };
    let counts = count(&api, &tenant, &params, &counted, NODE_ENTRIES_MIN).await?;
    let entry = |label: &LabelCardinality| ValuesOfLabel {
        label_name: label.name.clone(),
        label_values_count: label.values.count(),
    };
    Ok(Json(LabelNamesCardinality {
        label_values_count_total: counts.label_pairs.count(),
        label_names_count: counts.labels.len(),
        cardinality: counts.labels.iter().take(limit).map(entry).collect(),
    })
    .into_response())
}

/// `GET /api/v1/cardinality/label_values`: the values of the `label_names[]` with the most series, in Mimir's format.
pub(crate) async fn label_values(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let limit = mimir_limit(&params)?;
    let matchers = selector(&params)?;
    let names: Vec<&str> = params.all("label_names[]").collect();
    if names.is_empty() {
        return Err(ApiError::parameter("label_names[]", "at least one label name is required"));
    }
    let of_all = CardinalityFilter { matchers: matchers.clone(), ..CardinalityFilter::default() };
    let total = count(&api, &tenant, &params, &of_all, 1).await?.series;
    let mut labels = Vec::new();
    for name in names.into_iter().take(LABELS_MAX) {
        let has_label = Matcher::new(name, MatchOp::NotEqual, "").expect("no regular expression");
        let counted = CardinalityFilter {
            matchers: matchers.iter().cloned().chain([has_label]).collect(),
            labels: vec![name.to_owned()],
            since: None,
        };
        let counts = count(&api, &tenant, &params, &counted, limit.max(NODE_ENTRIES_MIN)).await?;
        let entry = |(pair, series): &(String, u64)| {
            let value = pair.split_once('=').map_or("", |(_, value)| value);
            SeriesOfValue { label_value: value.to_owned(), series_count: *series }
        };
        labels.push(SeriesOfLabel {
            label_name: name.to_owned(),
            label_values_count: counts.labels.first().map_or(0, |label| label.values.count()),
            series_count: counts.series,
            cardinality: counts.series_by_pair.iter().take(limit).map(entry).collect(),
        });
    }
    Ok(Json(LabelValuesCardinality { series_count_total: total, labels }).into_response())
}

/// `GET /api/v1/cardinality/metrics`: the metrics with the most active series, their labels with the most
/// values, and the rejected series. With `since`, only series created after that time count.
pub(crate) async fn metrics(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    params: Params,
) -> Result<Response, ApiError> {
    let limit = mimir_limit(&params)?;
    let (matchers, since) = (selector(&params)?, params.time("since")?);
    let counted = CardinalityFilter { matchers: matchers.clone(), since, labels: Vec::new() };
    let counts = count(&api, &tenant, &params, &counted, NODE_ENTRIES_MIN).await?;
    let mut metrics = Vec::new();
    for (metric, series) in counts.series_by_metric.into_iter().take(limit) {
        let named = Matcher::new(METRIC_NAME, MatchOp::Equal, &metric).expect("no regular expression");
        let matchers = matchers.iter().cloned().chain([named]).collect();
        let of_metric = CardinalityFilter { matchers, since, labels: Vec::new() };
        let of_metric = count(&api, &tenant, &params, &of_metric, LABELS_MAX).await?;
        metrics.push(MetricReport { metric, series, labels: labels(of_metric.labels) });
    }
    // Rejections are counted for the whole tenant, so label filters cannot restrict them.
    let rejected = if params.filters()?.is_unrestricted() { counts.rejected } else { Default::default() };
    let refused = RejectedSeriesReport {
        metrics: rejected.metrics.iter().take(limit).map(entry_of).collect(),
        labels: labels(rejected.labels),
    };
    let series_max = Some(tenant.limits.series_max).filter(|max| *max < u64::MAX);
    let report = CardinalityReport { series: counts.series, series_max, metrics, refused };
    Ok(success_of(&report, &Warnings::default()))
}

impl QueryApi {
    /// Counts the active series of a tenant by metric name.
    ///
    /// # Errors
    ///
    /// If a shard does not respond.
    pub async fn count_by_metric(
        &self,
        tenant: &saturn_replication::Tenant,
        params: &Params,
        matchers: Vec<Matcher>,
    ) -> Result<Cardinality, ApiError> {
        let filter = CardinalityFilter { matchers, labels: vec![METRIC_NAME.to_owned()], since: None };
        count(self, tenant, params, &filter, ENTRIES_MAX).await
    }
}

/// The labels with the most values, without the name of the metric.
fn labels(labels: Vec<LabelCardinality>) -> Vec<LabelReport> {
    let others = labels.iter().filter(|label| label.name != METRIC_NAME);
    others.map(entry_of).take(LABELS_NAMED).collect()
}

fn entry_of(label: &LabelCardinality) -> LabelReport {
    LabelReport { name: label.name.clone(), count: label.values.count() }
}

/// Counts a tenant's series. All shards must respond, because partial counts would mislead.
async fn count(
    api: &QueryApi,
    tenant: &saturn_replication::Tenant,
    params: &Params,
    counted: &CardinalityFilter,
    top: usize,
) -> Result<Cardinality, ApiError> {
    regions::reject(params)?;
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let _permit = api.frontend.admit(&QueryContext::of_tenant(tenant)).await?;
    let response = coordinator.cardinality(&tenant.id, counted, top).await?;
    match describe_missing(&response.completeness).first() {
        None => Ok(response.value),
        Some(missing) => Err(ApiError::unavailable(missing)),
    }
}

/// The matchers of `selector`, if it is given, and of the label filters.
fn selector(params: &Params) -> Result<Vec<Matcher>, ApiError> {
    let selector = params.get("selector").map(saturn_promql::parse_selector).transpose();
    filtered(
        params,
        &selector.map_err(|error| ApiError::parameter("selector", &error.to_string()))?.unwrap_or_default(),
    )
}

/// Applies the label filters to a selector. The counts of several alternatives cannot be added up, because they may overlap.
fn filtered(params: &Params, selector: &[Matcher]) -> Result<Vec<Matcher>, ApiError> {
    let alternatives: Vec<_> = params.filters()?.apply(selector).collect();
    let [matchers] = <[_; 1]>::try_from(alternatives).map_err(|_| {
        ApiError::parameter(
            "extra_filters[]",
            "this endpoint accepts only one filter, selector or label policy",
        )
    })?;
    Ok(matchers)
}

fn mimir_limit(params: &Params) -> Result<usize, ApiError> {
    let limit = params.limit()?.unwrap_or(MIMIR_LIMIT);
    let is_valid = limit <= MIMIR_LIMIT_MAX;
    is_valid
        .then_some(limit)
        .ok_or_else(|| ApiError::parameter("limit", &format!("expected a number up to {MIMIR_LIMIT_MAX}")))
}

fn status(counted: Cardinality, limit: usize) -> TsdbStatus {
    let (min_time, max_time) = counted.times.unwrap_or((i64::MAX, i64::MIN));
    let values = counted.labels.iter().map(|label| (label.name.clone(), label.values.count()));
    let bytes = counted.labels.iter().map(|label| (label.name.clone(), label.bytes()));
    TsdbStatus {
        head_stats: HeadStats {
            num_series: counted.series,
            num_label_pairs: counted.label_pairs.count(),
            chunk_count: counted.chunks,
            min_time,
            max_time,
        },
        label_value_count_by_label_name: entries(values, limit),
        memory_in_bytes_by_label_name: entries(bytes, limit),
        series_count_by_metric_name: entries(counted.series_by_metric, limit),
        series_count_by_label_value_pair: entries(counted.series_by_pair, limit),
    }
}

fn entries(counts: impl IntoIterator<Item = (String, u64)>, limit: usize) -> Vec<Entry> {
    top_counts(counts, limit).into_iter().map(|(name, value)| Entry { name, value }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_head_has_prometheus_times_and_lists_are_truncated() {
        let stats = status(Cardinality::default(), 10).head_stats;
        assert_eq!((stats.min_time, stats.max_time), (i64::MAX, i64::MIN));
        let counted = Cardinality {
            times: Some((5, 9)),
            series_by_metric: vec![("b".into(), 1), ("a".into(), 1), ("c".into(), 7)],
            ..Cardinality::default()
        };
        let status = status(counted, 2);
        assert_eq!((status.head_stats.min_time, status.head_stats.max_time), (5, 9));
        let entry = |name: &str, value| Entry { name: name.into(), value };
        assert_eq!(status.series_count_by_metric_name, [entry("c", 7), entry("a", 1)]);
    }
}
