//! The global view: queries across regions.
//!
//! A query is split into parts (`saturn_promql::SplitQuery`). Each region evaluates them for each tenant, in one
//! round trip, and this node combines the results. The data of a replicated tenant is read from one region only:
//! from its primary, or else from its standby.

pub(crate) mod lists;
pub(crate) mod parts;
mod sources;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use saturn_api::{LabelFilters, REGION_LABEL, Regions, TENANT_LABEL};
use saturn_cluster::NodeState;
use saturn_model::{OverBudget, STALE_NAN_BITS, SampleBudget, SeriesColumns, TenantId, work};
use saturn_promql::ast::Expr;
use saturn_promql::{
    EvalError, Execution, QueryPart, QueryResult, Queryable, RenderedAnnotations, SelectorRequest, SplitQuery,
};
use saturn_proto::convert;
use saturn_proto::region::{self, query_request};
use tracing::{Instrument as _, info_span};

use self::parts::LocalRead;
use self::sources::{Reply, Source, SourceError};
use crate::blocked;
use crate::error::QueryError;
use crate::evaluation::evaluate;
use crate::fanout::QuorumSource;
use crate::frontend::{
    ANNOTATIONS_MAX, CacheMode, Frontend, QueryRequest, QueryResponse, QueryTimings, ReadResolution,
    bytes_of, params,
};

/// Runs queries in this region, or across several.
pub struct GlobalView {
    pub(crate) state: NodeState,
    pub(crate) frontend: Arc<Frontend<QuorumSource>>,
    /// The regions.
    pub regions: Arc<Regions>,
}

/// The results of the parts from all sources.
#[derive(Default)]
struct Gathered {
    /// The series of each part.
    series: Vec<Vec<SeriesColumns>>,
    warnings: BTreeSet<String>,
    infos: BTreeSet<String>,
    missing: Vec<String>,
    samples_read: u64,
}

/// The series of each part, for the placeholders in the rest of the query.
struct PartResults(Vec<Arc<[SeriesColumns]>>);

impl Queryable for PartResults {
    fn select(
        &self,
        placeholder: &SelectorRequest,
    ) -> Result<Arc<[SeriesColumns]>, saturn_promql::SourceError> {
        let results = SplitQuery::part_of(placeholder).and_then(|part| self.0.get(part));
        results
            .cloned()
            .ok_or_else(|| saturn_promql::SourceError::new("no part of the query covers a selector"))
    }
}

impl GlobalView {
    /// Runs a query over the data of `regions`. If there are none, it is an ordinary query of this cluster.
    ///
    /// # Errors
    ///
    /// If the query is invalid or fails, or if no region responds.
    #[inline(never)]
    pub fn query<'a>(
        &'a self,
        request: QueryRequest,
        regions: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<QueryResponse, QueryError>> {
        Box::pin(async move {
            if regions.is_empty() {
                return self.frontend.query(request).await;
            }
            let longest = request.context.limits.query_timeout;
            let timeout = request.timeout.map_or(longest, |timeout| timeout.min(longest));
            let running = Box::pin(self.query_regions(&request, regions, timeout));
            tokio::time::timeout(timeout, running)
                .await
                .map_err(|_| QueryError::Timeout { stage: "the regions" })?
        })
    }

    /// The warnings that a query would get about the ingest rules of a tenant in this region.
    pub fn removal_warnings(&self, tenant: &TenantId, expr: &Expr) -> BTreeSet<String> {
        self.frontend.removal_warnings(tenant, expr)
    }

    async fn query_regions(
        &self,
        request: &QueryRequest,
        regions: &BTreeSet<String>,
        timeout: Duration,
    ) -> Result<QueryResponse, QueryError> {
        let began = Instant::now();
        let params = params(request)?;
        let expr = Arc::unwrap_or_clone(self.frontend.parser.parse(request)?);
        request.context.check_for_regions()?;
        blocked::check(&request.context, &request.text, &expr)?;
        let labels = &[REGION_LABEL, TENANT_LABEL][..request.context.tenants.len().min(2)];
        let invalid = |reason: String| QueryError::Invalid { parameter: "query", reason };
        let SplitQuery { rest, parts } =
            SplitQuery::new(expr, &params, labels).map_err(|error| invalid(error.to_string()))?;
        if parts.len() > parts::PARTS_MAX {
            return Err(invalid(format!(
                "a query across regions may have at most {} parts",
                parts::PARTS_MAX
            )));
        }
        // This holds no place in the query queue, because the local parts need those. A slow region leaves
        // time for the evaluation.
        let budget = self.frontend.budget(&request.context.limits);
        let gathering =
            self.gather(request, &parts, (regions, timeout.mul_f32(0.8)), (&budget, params.lookback_ms));
        let Gathered { series, mut warnings, mut infos, missing, samples_read } = gathering.await?;
        let results = PartResults(series.into_iter().map(Into::into).collect());
        let (preparation, _permit) = (began.elapsed(), self.frontend.admit(&request.context).await?);
        let (admitted, first_step) = (began.elapsed(), params.start.0);
        let memory = self.frontend.memory.for_request(request.context.is_critical);
        let evaluating = evaluate(&request.text, usize::MAX, move |cancelled| {
            let _budget = budget;
            work::temporarily(|| Execution::new(rest, params, memory)?.run_on(&results, cancelled))
        });
        let QueryResult { value, annotations, mut samples } =
            evaluating.instrument(info_span!("evaluate")).await?;
        // The regions report only totals.
        samples.read_per_step = vec![(first_step, samples_read)];
        let RenderedAnnotations { warnings: own_warnings, infos: own_infos } =
            annotations.render(&request.text, ANNOTATIONS_MAX);
        warnings.extend(own_warnings);
        infos.extend(own_infos);
        let [warnings, infos] = [warnings, infos].map(|all| all.into_iter().take(ANNOTATIONS_MAX).collect());
        let total = began.elapsed();
        let timings =
            QueryTimings { queue: admitted - preparation, preparation, evaluation: total - admitted, total };
        let memory =
            self.frontend.memory.for_request(request.context.is_critical).reserve(bytes_of(&value))?;
        Ok(QueryResponse { value, warnings, infos, missing, timings, samples, memory })
    }

    /// Evaluates the parts in all sources.
    async fn gather(
        &self,
        request: &QueryRequest,
        parts: &[QueryPart],
        (regions, timeout): (&BTreeSet<String>, Duration),
        (budget, lookback_ms): (&SampleBudget, i64),
    ) -> Result<Gathered, QueryError> {
        let (context, mut calls) = (&request.context, Vec::new());
        for source in Source::all(&self.regions, &context.tenants, regions) {
            let query = |(index, part): (usize, &QueryPart)| {
                let (text, start_ms, end_ms) = (part.text_for(&source.labels())?, part.start.0, part.end.0);
                Some((index, query_request::Query { text, start_ms, end_ms, step_ms: part.step_ms }))
            };
            let (indexes, queries): (Vec<usize>, Vec<_>) = parts.iter().enumerate().filter_map(query).unzip();
            let message = region::QueryRequest {
                home: source.home.clone(),
                home_cluster: source.holders.home_cluster,
                queries,
                filters: source.selectors(request.filters.alternatives()),
                lookback_ms,
                timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
                reads_raw_samples: request.resolution == ReadResolution::Raw,
                bypasses_cache: request.cache == CacheMode::Bypass,
            };
            if !indexes.is_empty() && !message.filters.is_empty() {
                calls.push((source, message, indexes));
            }
        }
        let mut gathered = Gathered { series: vec![Vec::new(); parts.len()], ..Gathered::default() };
        let serving = &self.state.serving().map_err(|error| QueryError::Unavailable(error.to_string()))?;
        let local = |tenant, message| async move {
            let read = LocalRead::new(serving.coordinator.tenant(&tenant), context, LabelFilters::default());
            Ok(parts::evaluate_parts((&self.frontend, &self.regions), read, message).await?)
        };
        let add = |source: &Source, indexes: Vec<usize>, response: region::QueryResponse| {
            let named = |text: String| format!("region {}: {text}", source.home);
            gathered.warnings.extend(response.warnings.into_iter().map(named));
            gathered.infos.extend(response.infos.into_iter().map(named));
            gathered.samples_read += response.samples_read;
            for (index, result) in indexes.into_iter().zip(response.results) {
                for message in &result.series {
                    let mut series = convert::series_from_message(message)
                        .map_err(|error| QueryError::Unavailable(named(error.to_string())))?;
                    series.labels = source.label(&series.labels);
                    mark_gaps(&mut series, &parts[index]);
                    budget.grow(series.footprint()).map_err(|error| match error {
                        OverBudget::Samples { samples_max: limit } => QueryError::of_evaluation(
                            EvalError::TooManySamples { limit, part: None },
                            &request.text,
                        ),
                        OverBudget::Bytes { .. } => QueryError::Execution(error.to_string()),
                        OverBudget::Memory(error) => error.into(),
                    })?;
                    gathered.series[index].push(series);
                }
            }
            Ok(())
        };
        let reader = sources::Reader {
            regions: &self.regions,
            path: "query",
            timeout,
            bytes_max: context.limits.query_memory_max,
        };
        let omissions = reader.read_all(calls, local, add).await?;

        gathered.missing = omissions.missing;
        gathered.warnings.extend(omissions.warnings);
        gathered
            .warnings
            .extend(context.tenants.iter().flat_map(|tenant| self.regions.unselected_homes(tenant, regions)));
        Ok(gathered)
    }
}

impl Reply for region::QueryResponse {
    fn status(&mut self) -> (region::Holding, &mut Vec<String>) {
        (self.holding(), &mut self.missing)
    }
}

impl From<QueryError> for SourceError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Unavailable(_) | QueryError::Overloaded { .. } | QueryError::Timeout { .. } => {
                Self::Unavailable(error.to_string())
            }
            other => Self::Failed(other),
        }
    }
}

/// Adds a stale marker at each step at which a result ends, so that the lookback does not extend it.
fn mark_gaps(series: &mut SeriesColumns, part: &QueryPart) {
    if part.step_ms == 0 {
        return;
    }
    let mut steps = [&series.timestamps[..], &series.histograms.timestamps].concat();
    steps.sort_unstable();
    let next =
        steps.iter().enumerate().map(|(at, step)| (step.saturating_add(part.step_ms), steps.get(at + 1)));
    let gaps: Vec<i64> = next
        .filter(|(step, next)| *next != Some(step) && *step <= part.end.0)
        .map(|(step, _)| step)
        .collect();
    if !gaps.is_empty() {
        series.merge(&gaps, &vec![f64::from_bits(STALE_NAN_BITS); gaps.len()]);
    }
}
