//! `/api/v1/metadata`: the type, help text and unit of a tenant's metrics.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use axum::extract::State;
use axum::response::Response;
use saturn_api::{ApiError, Params, Tenants, Warnings, success_of};
use saturn_cluster::Serving;
use saturn_model::{METRIC_NAME, MetricMetadata, Selection, TimestampMs};
use saturn_proto::region::list_request::Kind;
use saturn_replication::ListBounds;
use schemars::JsonSchema;
use serde::Serialize;

use crate::admission::QueryContext;
use crate::api::partial::PartialResponse;
use crate::api::query::select_in_tenants;
use crate::api::{QueryApi, regions};
use crate::global::lists::ListQuery;

/// The suffixes that the series of a metric family can have.
const SUFFIXES: [&str; 8] = ["", "_total", "_bucket", "_sum", "_count", "_gsum", "_gcount", "_info"];

/// One variant of a metric's metadata.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename = "Entry")]
#[schemars(rename = "MetadataEntry")]
pub(crate) struct MetadataEntry {
    r#type: String,
    help: String,
    unit: String,
}

/// `GET /api/v1/metadata`
pub(crate) async fn metadata(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let limit = number(&params, "limit")?;
    let per_metric = number(&params, "limit_per_metric")?.filter(|limit| *limit > 0);
    let (context, limit) = (QueryContext::of_request(&tenants), limit.unwrap_or(usize::MAX));
    let list = || {
        let (name, selectors) =
            (params.get("metric").unwrap_or_default().to_owned(), params.filters()?.apply(&[]).collect());
        Ok(ListQuery {
            kind: Kind::Metadata,
            name,
            selectors,
            range: (TimestampMs(0), TimestampMs(i64::MAX)),
            limit,
        })
    };
    let (all, incomplete) = if let Some(lists) = regions::list(&api, (&tenants, &params), list).await? {
        (lists.metadata, lists.missing)
    } else {
        let _permit = api.frontend.admit(&context).await?;
        visible_metadata(&api, &tenants, &params, (params.get("metric"), limit)).await?
    };
    let metrics = by_metric(all, limit, per_metric.unwrap_or(usize::MAX));
    Ok(success_of(&metrics, &Warnings { missing: incomplete, ..Warnings::default() }))
}

/// The metadata of one metric, or of at least `limit` metrics, that have series which pass the request's
/// label filters. Also returns what the result does not cover.
pub(super) async fn visible_metadata(
    api: &QueryApi,
    tenants: &Tenants,
    params: &Params,
    (metric, limit): (Option<&str>, usize),
) -> Result<(Vec<MetricMetadata>, Vec<String>), ApiError> {
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let budget = api.frontend.budget(&QueryContext::of_request(tenants).limits);
    let (filters, all_times) = (params.filters()?, (TimestampMs(0), TimestampMs(i64::MAX)));
    let selections = select_in_tenants(tenants, &filters.apply(&[]).collect::<Vec<_>>(), all_times)?;
    let partial = PartialResponse::of(tenants, params);
    let (mut all, mut incomplete) = (Vec::new(), BTreeSet::new());
    for tenant in tenants.iter() {
        let own: Vec<&Selection> =
            selections.iter().filter(|selection| selection.tenant == tenant.id).collect();
        let is_unrestricted = own.iter().any(|selection| selection.matchers.is_empty());
        // With label filters, the limit applies to the visible metrics.
        let bounds = |limit| ListBounds { limit, budget: &budget };
        let response = coordinator
            .metadata(&tenant.id, metric, bounds(if is_unrestricted { limit } else { usize::MAX }))
            .await?;
        incomplete.extend(partial.missing(&response.completeness, tenant.read_shards.len())?);
        let mut visible = HashSet::new();
        for selection in if is_unrestricted { Vec::new() } else { own } {
            let names = coordinator.label_values(selection, METRIC_NAME, bounds(usize::MAX)).await?;
            incomplete.extend(partial.missing(&names.completeness, tenant.read_shards.len())?);
            visible.extend(names.value.items);
        }
        let has_series = |family: &MetricMetadata| {
            SUFFIXES.iter().any(|suffix| visible.contains(&format!("{}{suffix}", family.metric)))
        };
        all.extend(response.value.items.into_iter().filter(|family| is_unrestricted || has_series(family)));
    }
    Ok((all, incomplete.into_iter().collect()))
}

/// Parses a limit. As in Prometheus, a negative value means no limit.
fn number(params: &Params, name: &'static str) -> Result<Option<usize>, ApiError> {
    let Some(text) = params.get(name) else { return Ok(None) };
    let number: i64 = text.parse().map_err(|_| ApiError::bad_data(format!("{name} must be a number")))?;
    Ok(usize::try_from(number).ok())
}

fn by_metric(
    all: Vec<MetricMetadata>,
    limit: usize,
    per_metric: usize,
) -> BTreeMap<String, Vec<MetadataEntry>> {
    let mut metrics: BTreeMap<String, Vec<MetadataEntry>> = BTreeMap::new();
    for MetricMetadata { metric, kind, help, unit } in all {
        if !metrics.contains_key(&metric) && metrics.len() >= limit {
            continue;
        }
        let known = metrics.entry(metric).or_default();
        let entry = MetadataEntry { r#type: kind.to_string(), help, unit };
        if known.len() < per_metric && !known.contains(&entry) {
            known.push(entry);
        }
    }
    metrics
}

#[cfg(test)]
mod tests {
    use super::*;
    use saturn_model::MetricType;

    #[test]
    fn metrics_and_their_variants_are_limited() {
        let entry = |metric: &str, help: &str| MetricMetadata {
            metric: metric.into(),
            kind: MetricType::GaugeHistogram,
            help: help.into(),
            unit: "s".into(),
        };
        let all = || vec![entry("a", "1"), entry("a", "2"), entry("b", "1"), entry("c", "1")];
        let counts = |limit, per_metric| -> Vec<(String, usize)> {
            by_metric(all(), limit, per_metric).into_iter().map(|(name, entry)| (name, entry.len())).collect()
        };
        assert_eq!(counts(9, 9), [("a".into(), 2), ("b".into(), 1), ("c".into(), 1)]);
        assert_eq!(counts(2, 1), [("a".into(), 1), ("b".into(), 1)]);
        assert_eq!(counts(0, 1), []);
        let text = serde_json::to_string(&by_metric(all(), 1, 1)).expect("serialises");
        assert_eq!(text, r#"{"a":[{"type":"gaugehistogram","help":"1","unit":"s"}]}"#);
    }
}
