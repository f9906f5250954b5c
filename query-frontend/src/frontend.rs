//! Query execution: admission, results cache, fetch and evaluation.
//!
//! A query that runs out of memory while others are running frees its memory and is retried when they are
//! done. A query is cancelled on all nodes when its client disconnects.

mod cache_key;
mod parser;
mod request;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use prometheus_client::registry::Registry;
use saturn_api::QueueLimits;
use saturn_model::{
    Limits, Matcher, MemoryPool, MetricAliases, SampleBudget, Selection, SelectionEstimate, TenantId,
    TimestampMs, format_duration,
};
use saturn_promql::ast::Expr;
use saturn_promql::{EvalParams, QueryResult, RenderedAnnotations, SampleStats, Value};
use saturn_proto::report::QueryCostsReport;
use smart_default::SmartDefault;
use tracing::{Instrument as _, info_span};

use self::cache_key::{cache_key, has_subquery};
use self::parser::QueryParser;
pub(crate) use self::request::QueryTimings;
pub use self::request::{CacheMode, QueryRequest, QueryResponse, QueryTime, ReadResolution};
use crate::admission::{Admission, QueryContext, QueryPermit};
use crate::blocked;
use crate::error::QueryError;
use crate::metrics::{Metrics, Outcome};
use crate::queried_metrics::QueriedMetrics;
use crate::query_log::{QueryLog, QueryLogEntry};
use crate::results_cache::{self, CacheKey, ResultsCache, StepResults};
use crate::scans::job::{ScanJob, ScanOutcome};

/// Maximum number of steps of a range query, as in Prometheus.
const STEPS_MAX: i128 = 11_000;
const PART_STEPS_MAX: i128 = 1_000_000;
/// Maximum number of warnings, and of infos, in a response, as in Prometheus.
pub(crate) const ANNOTATIONS_MAX: usize = 10;

/// Samples younger than this are never downsampled, whatever the retention.
const RAW_AGE_MIN_MS: i64 = 24 * 3_600_000;

/// Describes samples that the storage may lack.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    /// Results are incomplete for this reason.
    Missing(String),
    /// Results get this warning.
    Unexpected(String),
    /// An operator has accepted the gap, so results only get this info.
    Accepted(String),
}

/// The source of series for queries: the merged responses of the shards' replicas.
pub trait SeriesSource: Send + Sync + 'static {
    /// The position at which a read began, which [`SeriesSource::begin`] compares with later reads.
    type Position: Send + Sync + 'static;

    /// Begins a read. Also returns the time before which the tenants' samples are unchanged since the
    /// `earlier` read, if that is known.
    fn begin(
        &self,
        tenants: &[TenantId],
        earlier: Option<&Self::Position>,
    ) -> impl Future<Output = (Self::Position, Option<TimestampMs>)> + Send;

    /// Whether later reads can be compared with this position.
    fn is_comparable(position: &Self::Position) -> bool;

    /// Runs a scan. If its result may be cached, `position` records the replicas that it reads.
    fn scan(
        &self,
        job: ScanJob,
        position: Option<&Self::Position>,
    ) -> impl Future<Output = Result<ScanOutcome, QueryError>> + Send;

    /// Runs a scan over some tenants and the aliases of its metrics, in which series with equal labels count as one. Returns
    /// `None` if a scan of each tenant gives the same.
    fn scan_overlapping(
        &self,
        _job: ScanJob,
        _tenants: &[&TenantId],
        _position: Option<&Self::Position>,
    ) -> impl Future<Output = Result<Option<ScanOutcome>, QueryError>> + Send {
        async { Ok(None) }
    }

    /// The samples of a selection that the storage may lack, although all replicas respond.
    fn gaps(&self, _selection: &Selection) -> Vec<Gap> {
        Vec::new()
    }

    /// See [`IngestRules`](crate::IngestRules).
    fn aliases(&self, _tenant: &TenantId) -> MetricAliases {
        MetricAliases::default()
    }

    /// See [`IngestRules`](crate::IngestRules).
    fn removal_warning(&self, _tenant: &TenantId, _matchers: &[Matcher], _labels: &[&str]) -> Option<String> {
        None
    }

    /// Estimates the size of a selection. Returns `None` if the source cannot.
    fn estimate(&self, selection: Selection) -> impl Future<Output = Option<SelectionEstimate>> + Send;

    /// The names of the nodes that would scan a selection.
    fn readers(&self, selection: &Selection) -> Vec<String>;

    /// Whether this node would scan all of a selection itself.
    fn is_local(&self, _selection: &Selection) -> bool {
        false
    }
}

/// Limits of the frontend as a whole. Tenant limits are in [`Limits`].
#[derive(Clone, Copy, Debug, SmartDefault)]
pub struct FrontendConfig {
    /// Maximum number of concurrent queries. As many tenants without a running query may each run one more.
    #[default(20)]
    pub concurrency_max: usize,
    /// Maximum number of queued queries.
    #[default(200)]
    pub queue_max: usize,
    /// Maximum size of the results cache, and of the cache of long windows.
    #[default(64 << 20)]
    pub results_cache_bytes_max: usize,
}

/// Executes PromQL queries over a [`SeriesSource`].
pub struct Frontend<S: SeriesSource> {
    pub(crate) source: Arc<S>,
    pub(crate) parser: QueryParser,
    results_cache: ResultsCache<S::Position>,
    pub(crate) memory: MemoryPool,
    admission: Admission,
    pub(crate) metrics: Metrics,
    pub(crate) query_log: QueryLog,
    pub(crate) queried_metrics: QueriedMetrics,
}

/// A parsed and validated query.
pub(crate) struct ParsedQuery<'a> {
    pub(crate) request: &'a QueryRequest,
    pub(crate) expr: Arc<Expr>,
    params: EvalParams,
    /// Set if the results cache may be used.
    cache_key: Option<CacheKey>,
    /// The warnings about ingest rules that remove what the query needs.
    removals: Vec<String>,
    begin: tokio::time::Instant,
    pub(crate) deadline: tokio::time::Instant,
}

/// The result of fetching and evaluating some steps.
pub(crate) struct Evaluation {
    pub(crate) result: QueryResult,
    pub(crate) missing: Vec<String>,
    /// Whether windows were widened. Such steps depend on later samples, so they are not cached.
    pub(crate) is_approximate: bool,
    /// The duration of the scans.
    pub(crate) scanning: Duration,
}

impl Evaluation {
    /// The result of a query whose steps are all cached.
    fn of_cached(StepResults { series, annotations, .. }: StepResults) -> Self {
        let result =
            QueryResult { value: Value::Matrix(series), annotations, samples: SampleStats::default() };
        Self { result, missing: Vec::new(), is_approximate: false, scanning: Duration::ZERO }
    }
}

/// The first and the last step of a range query.
fn steps(params: &EvalParams) -> (i64, i64) {
    (params.start.0, params.end.0 - (params.end.0 - params.start.0) % params.step_ms)
}

fn step_count((first, last): (i64, i64), step_ms: i64) -> u64 {
    u64::try_from((last - first) / step_ms + 1).unwrap_or_default()
}

impl<S: SeriesSource> Frontend<S> {
    /// Creates a frontend. Queries leave a part of `memory` to other requests.
    pub fn new(source: Arc<S>, config: FrontendConfig, memory: &MemoryPool, registry: &mut Registry) -> Self {
        let (memory, metrics) = (memory.low_priority(), Metrics::new(registry));
        let limits = QueueLimits {
            running_max: config.concurrency_max,
            spare: config.concurrency_max,
            queue_max: config.queue_max,
        };
        Self {
            source,
            parser: QueryParser::default(),
            results_cache: ResultsCache::new(config.results_cache_bytes_max),
            admission: Admission::new(limits, metrics.running.clone(), memory.clone()),
            memory,
            metrics,
            query_log: QueryLog::default(),
            queried_metrics: QueriedMetrics::default(),
        }
    }

    /// Admits a request that reads without PromQL.
    pub async fn admit(&self, context: &QueryContext) -> Result<QueryPermit, QueryError> {
        let permit = tokio::time::timeout(context.limits.query_timeout, self.admission.admit(context));
        permit.await.map_err(|_| QueryError::Timeout { stage: "the queue" })?
    }

    /// Waits until a scan for another node may run.
    pub(crate) async fn admit_pushdown(&self, context: &QueryContext) -> Result<QueryPermit, QueryError> {
        self.admission.admit_pushdown(context).await
    }

    /// Creates the sample and memory budget of a read request.
    pub fn budget(&self, limits: &Limits) -> Arc<SampleBudget> {
        Arc::new(SampleBudget::new(limits.query_samples_max, limits.query_memory_max, &self.memory))
    }

    /// Executes a query, and records it in the query log and the metrics.
    pub async fn query(&self, request: QueryRequest) -> Result<QueryResponse, QueryError> {
        let started = Instant::now();
        let range = match request.time {
            QueryTime::Instant(_) => 0,
            QueryTime::Range { start, end, .. } => end.0.abs_diff(start.0),
        };
        let running = self.query_log.begin(&request.context, &request.text, Duration::from_millis(range));
        let response = tokio::select! {
            response = self.admit_and_run(request) => response,
            () = running.killed() => Err(QueryError::Execution("query was canceled by an operator".into())),
        };
        running.end(response.as_ref().map(|response| &response.samples));
        self.metrics.duration_seconds.observe(started.elapsed().as_secs_f64());
        self.metrics.count(match &response {
            Ok(response) if response.missing.is_empty() => Outcome::Complete,
            Ok(_) => Outcome::Incomplete,
            Err(
                QueryError::Overloaded { .. }
                | QueryError::Invalid { .. }
                | QueryError::InvalidRange(_)
                | QueryError::Blocked(_),
            ) => Outcome::Rejected,
            Err(_) => Outcome::Failed,
        });
        response
    }

    /// Returns the running, the recent and the older slow queries, newest first.
    pub fn recent_queries(&self) -> Vec<QueryLogEntry> {
        self.query_log.entries()
    }

    /// Returns the total cost of each query since the beginning of the hour of `start_ms`, in no order.
    pub fn query_costs(&self, start_ms: i64, tenant: Option<&TenantId>) -> QueryCostsReport {
        self.query_log.costs(start_ms, tenant)
    }

    /// Cancels a query by its number. Returns whether it was running.
    pub fn kill(&self, number: u64) -> bool {
        self.query_log.kill(number)
    }

    /// The aliases of those tenants of a request that have any.
    fn aliases(&self, request: &QueryRequest) -> Vec<(TenantId, MetricAliases)> {
        let all = request.context.tenants.iter().map(|tenant| (tenant, self.source.aliases(tenant)));
        all.filter(|(_, aliases)| !aliases.is_empty())
            .map(|(tenant, aliases)| (tenant.clone(), aliases))
            .collect()
    }

    async fn admit_and_run(&self, request: QueryRequest) -> Result<QueryResponse, QueryError> {
        let params = params(&request)?;
        let expr = self.parser.parse(&request)?;
        blocked::check(&request.context, &request.text, &expr)?;
        let removals = self.note_needs(&request, &expr);

        let longest = request.context.limits.query_timeout;
        let timeout = request.timeout.map_or(longest, |timeout| timeout.min(longest));
        let begin = tokio::time::Instant::now();
        let key = match request.cache {
            CacheMode::Use => cache_key(&request, &expr, &params)
                .map(|key| CacheKey { aliases: self.aliases(&request), ..key }),
            CacheMode::Bypass => None,
        };
        let query = ParsedQuery {
            request: &request,
            expr,
            params,
            cache_key: key,
            removals,
            begin,
            deadline: begin + timeout,
        };

        let timed_out = |_| QueryError::Timeout { stage: "the queue" };
        let _in_flight = match &query.cache_key {
            Some(key) => {
                let first = self.results_cache.deduplicate(key, steps(&query.params));
                let first = first.instrument(info_span!("wait for identical query"));
                tokio::time::timeout_at(query.deadline, first).await.map_err(timed_out)?
            }
            None => None,
        };
        let permit = self.admission.admit(&request.context).instrument(info_span!("wait in queue"));
        let permit = tokio::time::timeout_at(query.deadline, permit).await.map_err(timed_out)??;
        if self.exceeds_free_memory(&request, &query.expr, &query.params).await {
            drop(permit);
        } else {
            match self.run(&query, permit).await {
                Err(QueryError::OutOfMemory(_)) => {}
                response => return response,
            }
        }
        self.metrics.retried.inc();
        let permit = tokio::time::timeout_at(query.deadline, self.admission.admit_heavy(&request.context));
        self.run(&query, permit.await.map_err(timed_out)??).await
    }

    async fn run(&self, query: &ParsedQuery<'_>, _permit: QueryPermit) -> Result<QueryResponse, QueryError> {
        let ParsedQuery { request, begin, .. } = *query;
        let admitted = tokio::time::Instant::now();
        let (position, cached) = match &query.cache_key {
            Some(key) => {
                let beginning = self.begin(key, &query.params);
                let (position, cached) = beginning.instrument(info_span!("results cache lookup")).await;
                (Some(position), cached)
            }
            None => (None, None),
        };
        let Evaluation { result, missing, is_approximate, scanning } =
            self.complete(query, cached, position.as_ref()).await?;
        let QueryResult { value, annotations, samples } = result;
        let bytes = bytes_of(&value);
        if let Value::Matrix(series) = &value
            && let Some((key, position)) = query.cache_key.clone().zip(position.filter(S::is_comparable))
            && missing.is_empty()
            && !is_approximate
        {
            self.results_cache.insert(key, bytes + annotations.bytes(), position, || {
                let mut annotations = annotations.clone();
                if has_subquery(&query.expr) {
                    annotations.forget_steps();
                }
                StepResults { steps: steps(&query.params), series: series.clone(), annotations }
            });
        }

        let RenderedAnnotations { mut warnings, infos } = annotations.render(&request.text, ANNOTATIONS_MAX);
        warnings.extend_from_slice(&query.removals);
        let timings = QueryTimings {
            queue: admitted - begin,
            preparation: scanning,
            evaluation: admitted.elapsed().saturating_sub(scanning),
            total: begin.elapsed(),
        };
        let memory = self.memory.for_request(request.context.is_critical).reserve(bytes)?;
        Ok(QueryResponse { value, warnings, infos, missing, timings, samples, memory })
    }

    /// Begins the read. Also returns the first steps of the query that are cached and still valid.
    async fn begin(&self, key: &CacheKey, params: &EvalParams) -> (S::Position, Option<StepResults>) {
        let range = steps(params);
        self.metrics.steps.inc_by(step_count(range, params.step_ms));
        let response = self.results_cache.get(key);
        let earlier = response.as_ref().map(|response| &response.position);
        let (position, unchanged) = self.source.begin(&key.tenants, earlier).await;
        let cached = response.zip(unchanged);
        (
            position,
            cached
                .and_then(|(response, unchanged)| response.steps.reusable(range, params.step_ms, unchanged)),
        )
    }

    /// Computes the steps that follow the cached ones, and joins both.
    ///
    /// If their annotations cannot be joined, all steps are computed.
    async fn complete(
        &self,
        query: &ParsedQuery<'_>,
        cached: Option<StepResults>,
        position: Option<&S::Position>,
    ) -> Result<Evaluation, QueryError> {
        if let Some(cached) = cached {
            let start = TimestampMs(cached.steps.1 + query.params.step_ms);
            let cached_steps = step_count(cached.steps, query.params.step_ms);
            if start > query.params.end {
                self.metrics.cached_steps.inc_by(cached_steps);
                return Ok(Evaluation::of_cached(cached));
            }

            let mut computed =
                self.compute(query, EvalParams { start, ..query.params.clone() }, position).await?;
            if let Some(annotations) = computed.result.annotations.joined(&cached.annotations)
                && let Value::Matrix(series) = &mut computed.result.value
            {
                self.metrics.cached_steps.inc_by(cached_steps);
                *series = results_cache::join(cached.series, std::mem::take(series));
                computed.result.annotations = annotations;
                return Ok(computed);
            }
        }
        self.compute(query, query.params.clone(), position).await
    }
}

/// Rejects a time range that exceeds the tenant's limit.
pub(crate) fn check_range(range_ms: u64, range_max: Duration) -> Result<(), QueryError> {
    let range = Duration::from_millis(range_ms);
    if range <= range_max {
        return Ok(());
    }
    Err(QueryError::Execution(format!(
        "query time range of {} exceeds the limit of {} (tenant setting query_range_max): select a shorter \
         time range (err-saturn-query-range-limit)",
        format_duration(range),
        format_duration(range_max)
    )))
}

/// Validates the time parameters, with the error messages of Prometheus.
pub(crate) fn params(request: &QueryRequest) -> Result<EvalParams, QueryError> {
    let mut params = match request.time {
        QueryTime::Instant(time) => EvalParams::instant(time),
        QueryTime::Range { start, end, step_ms } => {
            if end < start {
                let reason = "end timestamp must not be before start time".to_owned();
                return Err(QueryError::Invalid { parameter: "end", reason });
            }
            if step_ms <= 0 {
                let reason = "zero or negative query resolution step widths are not accepted. \
                              Try a positive integer";
                return Err(QueryError::Invalid { parameter: "step", reason: reason.into() });
            }
            let steps_max = if request.is_part { PART_STEPS_MAX } else { STEPS_MAX };
            if (i128::from(end.0) - i128::from(start.0)) / i128::from(step_ms) > steps_max {
                return Err(QueryError::InvalidRange(
                    "exceeded maximum resolution of 11,000 points per timeseries. \
                     Try decreasing the query resolution (?step=XX)"
                        .into(),
                ));
            }
            check_range(end.0.abs_diff(start.0), request.context.limits.query_range_max)?;
            EvalParams::range(start, end, step_ms)
        }
    };
    params.samples_max = request.context.limits.query_samples_max;
    params.bytes_max = request.context.limits.query_memory_max;
    // Only rules accept stale data.
    params.ignores_order = !request.age_max.is_zero();
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    params.raw_since = TimestampMs(i64::try_from(now_ms).unwrap_or(i64::MAX).saturating_sub(RAW_AGE_MIN_MS));
    params.lookback_ms = request.lookback_ms.unwrap_or(request.context.limits.lookback_ms());
    params.default_subquery_step_ms = request.context.limits.evaluation_interval_ms();
    Ok(params)
}

/// Approximate memory size of a result.
pub(crate) fn bytes_of(value: &Value) -> usize {
    match value {
        Value::Scalar { .. } => 0,
        Value::String { value, .. } => value.len(),
        Value::Vector(samples) => {
            samples.iter().map(|sample| size_of_val(sample) + sample.labels.as_encoded().len()).sum()
        }
        Value::Matrix(series) => series.iter().map(|series| series.footprint().bytes).sum(),
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::MatchOp;

    use saturn_api::LabelFilters;

    use super::*;

    #[test]
    fn the_cache_key_has_everything_that_decides_what_is_read() {
        let tenants = vec![TenantId::new("a").expect("valid")];
        let request = QueryRequest {
            context: QueryContext {
                blocked_queries: Vec::new(),
                tenants,
                limits: Limits::default(),
                is_pattern: false,
                merged_into: None,
                is_critical: false,
                caller: String::new(),
                counts_as_usage: true,
            },
            text: "up".into(),
            time: QueryTime::Range { start: TimestampMs(0), end: TimestampMs(100), step_ms: 10 },
            timeout: None,
            lookback_ms: None,
            cache: CacheMode::Use,
            age_max: Duration::ZERO,
            resolution: ReadResolution::Auto,
            filters: LabelFilters::default(),
            is_part: false,
            plans: None,
        };
        let key = |request: &QueryRequest| {
            cache_key(
                request,
                &QueryParser::default().parse(request).expect("valid"),
                &params(request).expect("valid"),
            )
            .expect("cacheable")
        };
        let team = Matcher::new("team", MatchOp::Equal, "a").expect("valid");
        let filters = LabelFilters::default().and_any(&[vec![team]]).expect("one alternative");
        let limits = Limits { evaluation_interval: Duration::from_secs(60), ..Limits::default() };
        for other in [
            QueryRequest { context: QueryContext { limits, ..request.context.clone() }, ..request.clone() },
            QueryRequest { resolution: ReadResolution::Raw, ..request.clone() },
            QueryRequest { filters, ..request.clone() },
            QueryRequest { lookback_ms: Some(1), ..request.clone() },
            QueryRequest { age_max: Duration::from_secs(1), ..request.clone() },
        ] {
            assert_ne!(key(&other), key(&request), "{other:?}");
        }
        let time = QueryTime::Range { start: TimestampMs(50), end: TimestampMs(200), step_ms: 10 };
        assert_eq!(key(&QueryRequest { time, ..request.clone() }), key(&request));
    }
}
