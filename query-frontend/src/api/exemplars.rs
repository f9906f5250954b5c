//! `/api/v1/query_exemplars`: the exemplars of all series that match a selector of an expression.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Params, Tenants, Warnings, success};
use saturn_cluster::Serving;
use saturn_model::{Exemplar, Labels, TimestampMs};
use saturn_promql::{ParseLimits, parse_with_limits};
use saturn_proto::region::list_request::Kind;

use super::partial::PartialResponse;
use super::query::select_in_tenants;
use super::results::{write_exemplar, write_labels};
use super::{QueryApi, regions};
use crate::admission::QueryContext;
use crate::global::lists::{ListQuery, Lists};
use crate::tenants::with_tenant_label;

/// `GET` and `POST /api/v1/query_exemplars`
pub(crate) async fn query(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let start = params.time("start")?.unwrap_or(TimestampMs(i64::MIN));
    let end = params.time("end")?.unwrap_or(TimestampMs(i64::MAX));
    if end < start {
        return Err(ApiError::bad_data("end timestamp must not be before start timestamp"));
    }
    let context = QueryContext::of_request(&tenants);
    let limits = ParseLimits { query_bytes_max: context.limits.query_bytes_max, ..ParseLimits::default() };
    let expr = parse_with_limits(params.get("query").unwrap_or_default(), &limits);
    // Here, Prometheus does not name the parameter.
    let expr = expr.map_err(|e| ApiError::bad_data(e.to_string()))?;
    let (filters, mut selectors) = (params.filters()?, expr.selectors());
    selectors.dedup();
    if selectors.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let list = || {
        let selectors = selectors.iter().flat_map(|selector| filters.apply(selector)).collect();
        Ok(ListQuery {
            kind: Kind::Exemplars,
            name: String::new(),
            selectors,
            range: (start, end),
            limit: usize::MAX,
        })
    };
    if let Some(Lists { series, missing, .. }) = regions::list(&api, (&tenants, &params), list).await? {
        return Ok(success(&write_results(&series), &Warnings { missing, ..Warnings::default() }));
    }
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let (_permit, budget) = (api.frontend.admit(&context).await?, api.frontend.budget(&context.limits));
    let mut found: BTreeMap<Labels, BTreeSet<Exemplar>> = BTreeMap::new();
    let partial = PartialResponse::of(&tenants, &params);
    let mut incomplete = BTreeSet::new();
    selectors.iter().try_for_each(|selector| filters.charge_reads(selector, 1))?;
    let selectors: Vec<_> = selectors.into_iter().flat_map(|selector| filters.apply(selector)).collect();
    for selection in select_in_tenants(&tenants, &selectors, (start, end))? {
        api.observe_listing(&params, &selection, Kind::Exemplars, "")?;
        let response = coordinator.exemplars(&selection, &budget).await;
        let response = response.map_err(ApiError::from)?;
        incomplete.extend(
            partial.missing(&response.completeness, tenants.get(&selection.tenant).read_shards.len())?,
        );
        for series in response.value {
            let labels = if tenants.is_federated() {
                with_tenant_label(&series.labels, &selection.tenant)
            } else {
                series.labels
            };
            found.entry(labels).or_default().extend(series.exemplars);
        }
    }
    let missing = incomplete.into_iter().collect();
    Ok(success(&write_results(&found), &Warnings { missing, ..Warnings::default() }))
}

/// `[{"seriesLabels":{...},"exemplars":[...]},...]`
fn write_results(found: &BTreeMap<Labels, BTreeSet<Exemplar>>) -> String {
    let mut out = String::from("[");
    for (i, (labels, exemplars)) in found.iter().enumerate() {
        out.push_str(if i == 0 { r#"{"seriesLabels":"# } else { r#",{"seriesLabels":"# });
        write_labels(&mut out, labels);
        out.push_str(r#","exemplars":["#);
        for (i, exemplar) in exemplars.iter().enumerate() {
            if i > 0 {
                out.push(',');
            }
            write_exemplar(&mut out, exemplar);
        }
        out.push_str("]}");
    }
    out.push(']');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exemplars_look_like_prometheus() {
        let labels = |name: &str, value: &str| Labels::from_pairs([(name, value)]).expect("valid");
        let exemplar = |time, value| Exemplar {
            timestamp: TimestampMs(time),
            value,
            labels: labels("trace_id", "a\"b"),
        };
        let exemplars = BTreeSet::from([exemplar(1_600_096_945_479, 6.0), exemplar(4000, f64::INFINITY)]);
        let found = BTreeMap::from([(labels("__name__", "up"), exemplars)]);
        assert_eq!(
            write_results(&found),
            r#"[{"seriesLabels":{"__name__":"up"},"exemplars":[{"labels":{"trace_id":"a\"b"},"value":"+Inf","timestamp":4},{"labels":{"trace_id":"a\"b"},"value":"6","timestamp":1600096945.479}]}]"#
        );
        assert_eq!(write_results(&BTreeMap::new()), "[]");
    }
}
