//! Evaluates the parts of a query across regions on this region's data.

use std::sync::Arc;
use std::time::Duration;

use saturn_api::{LabelFilters, Regions};
use saturn_model::{Matcher, SeriesColumns, TimestampMs};
use saturn_promql::{SampleValue, Value, VectorSample};
use saturn_proto::convert;
use saturn_proto::region::{self, Holding, Selector, query_request, query_response};
use saturn_replication::Tenant;

use crate::admission::QueryContext;
use crate::error::QueryError;
use crate::fanout::QuorumSource;
use crate::frontend::{CacheMode, Frontend, QueryRequest, QueryTime, ReadResolution};

/// Maximum number of parts of a query.
pub(super) const PARTS_MAX: usize = 100;
/// Number of parts of a query that run concurrently. Each takes a place in the query queue.
const CONCURRENCY: usize = 4;

/// The caller on whose behalf a request across regions reads a tenant's data.
pub(crate) struct LocalRead {
    pub(crate) tenant: Arc<Tenant>,
    pub(crate) context: QueryContext,
    /// The filters of the caller's credential.
    pub(crate) access: LabelFilters,
}

impl LocalRead {
    /// A read of one tenant, with the caller and the priority of `context`.
    pub(crate) fn new(tenant: Arc<Tenant>, context: &QueryContext, access: LabelFilters) -> Self {
        let (is_critical, caller) = (context.is_critical, context.caller.clone());
        Self {
            context: QueryContext { is_critical, caller, ..QueryContext::of_tenant(&tenant) },
            tenant,
            access,
        }
    }

    /// The series that match one of the selectors, and that the caller may read.
    pub(super) fn filters(&self, selectors: &[Selector]) -> Result<LabelFilters, QueryError> {
        let invalid = |reason: String| QueryError::Invalid { parameter: "match[]", reason };
        let decoded = selectors.iter().map(|selector| convert::matchers_from_messages(&selector.matchers));
        let decoded: Vec<Vec<Matcher>> =
            decoded.collect::<Result<_, _>>().map_err(|error| invalid(error.to_string()))?;
        let too_many =
            || invalid(format!("exceeds the limit of {} selectors", LabelFilters::ALTERNATIVES_MAX));
        self.access.and_any(&decoded).ok_or_else(too_many)
    }
}

/// Runs the queries of a request, unless this region does not hold the data that it asks for.
pub(crate) async fn evaluate_parts(
    (frontend, regions): (&Frontend<QuorumSource>, &Regions),
    read: LocalRead,
    request: region::QueryRequest,
) -> Result<region::QueryResponse, QueryError> {
    let holding = regions.holding(&read.tenant, &request.home, request.home_cluster);
    let mut response = region::QueryResponse { holding: holding.into(), ..Default::default() };
    if holding == Holding::Nothing {
        return Ok(response);
    }
    if request.queries.len() > PARTS_MAX {
        return Err(QueryError::Invalid {
            parameter: "query",
            reason: format!("exceeds the limit of {PARTS_MAX} parts"),
        });
    }
    let filters = read.filters(&request.filters)?;
    let query = |query: &query_request::Query| {
        let (start, end) = (TimestampMs(query.start_ms), TimestampMs(query.end_ms));
        frontend.query(QueryRequest {
            context: read.context.clone(),
            text: query.text.clone(),
            time: match query.step_ms {
                0 => QueryTime::Instant(start),
                step_ms => QueryTime::Range { start, end, step_ms },
            },
            timeout: Some(Duration::from_millis(request.timeout_ms)),
            lookback_ms: Some(request.lookback_ms),
            cache: if request.bypasses_cache { CacheMode::Bypass } else { CacheMode::Use },
            age_max: Duration::ZERO,
            resolution: if request.reads_raw_samples { ReadResolution::Raw } else { ReadResolution::Auto },
            filters: filters.clone(),
            is_part: true,
            plans: None,
        })
    };
    let held = frontend.memory.empty_reservation();
    for queries in request.queries.chunks(CONCURRENCY) {
        for result in futures::future::try_join_all(queries.iter().map(query)).await? {
            held.absorb(&result.memory);
            response.samples_read += result.samples.read();
            response.warnings.extend(result.warnings);
            response.infos.extend(result.infos);
            response.missing.extend(result.missing);
            let series = match result.value {
                Value::Matrix(series) => series,
                Value::Vector(samples) => samples.into_iter().map(as_series).collect(),
                Value::Scalar { .. } | Value::String { .. } => Vec::new(),
            };
            response.results.push(query_response::Result {
                series: series.iter().map(convert::series_to_message).collect(),
            });
        }
    }
    Ok(response)
}

fn as_series(VectorSample { labels, timestamp, value }: VectorSample) -> SeriesColumns {
    match value {
        SampleValue::Float(value) => SeriesColumns::floats(labels, vec![timestamp.0], vec![value]),
        SampleValue::Histogram(histogram) => {
            let mut series = SeriesColumns { labels, ..SeriesColumns::default() };
            series.histograms.push(timestamp.0, histogram);
            series
        }
    }
}
