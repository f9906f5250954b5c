//! Query cost estimates, computed from the index without reading samples.
//!
//! `saturnctl query explain` shows them. The frontend also uses them under memory pressure: a query that does
//! not fit beside the running ones waits until it can run alone.

use saturn_model::{Matcher, SelectionEstimate, TimestampMs};
use saturn_promql::ast::Expr;
use saturn_promql::{EvalParams, Execution, ScanPlan, StagePlan};

use crate::error::QueryError;
use crate::fetch::selections;
use crate::frontend::{Frontend, QueryRequest, SeriesSource, params};

/// Queries are not estimated while at most one part in this many of the memory is in use.
const UNCHECKED_MEMORY_DIVISOR: usize = 4;

/// The estimated reads and duration of a query.
#[derive(Clone, Debug)]
pub struct QueryPlan {
    /// One for each selector and tenant.
    pub reads: Vec<PlannedRead>,
    /// Expected duration in seconds, based on the throughput of recent queries. `None` if there were none.
    pub seconds: Option<f64>,
}

/// The estimated read of one selector.
#[derive(Clone, Debug)]
pub struct PlannedRead {
    /// The selector in PromQL syntax.
    pub selector: String,
    /// The time range of its samples, both ends included.
    pub range: (TimestampMs, TimestampMs),
    /// The number of series and samples.
    pub estimate: SelectionEstimate,
    /// Memory that the query needs for these samples. Zero for a selector that is aggregated while it is
    /// read.
    pub bytes: u64,
    /// See [`ScanPlan::round`].
    pub round: usize,
    /// The nodes that read the series.
    pub nodes: Vec<String>,
    /// The operations that are applied while the series are read.
    pub stages: Vec<StagePlan>,
}

impl<S: SeriesSource> Frontend<S> {
    /// Estimates the reads of a query.
    ///
    /// # Errors
    ///
    /// If the query is invalid, or this node has no data to base an estimate on.
    pub async fn explain(&self, request: &QueryRequest) -> Result<QueryPlan, QueryError> {
        let params = params(request)?;
        let expr = self.parser.parse(request)?;
        let _permit = self.admit(&request.context).await?;
        let reads = self.plan(request, &expr, &params).await?;
        let samples: u64 = reads.iter().map(|read| read.estimate.samples).sum();
        let seconds =
            self.query_log.seconds_per_sample().map(|seconds_per_sample| seconds_per_sample * samples as f64);
        Ok(QueryPlan { reads, seconds })
    }

    /// Whether a query needs more memory than other requests have left free.
    pub(crate) async fn exceeds_free_memory(
        &self,
        request: &QueryRequest,
        expr: &Expr,
        params: &EvalParams,
    ) -> bool {
        let taken = self.memory.reserved();
        let max = self.memory.for_request(request.context.is_critical).bytes_max();
        if taken <= max / UNCHECKED_MEMORY_DIVISOR {
            return false;
        }
        let reads = self.plan(request, expr, params).await.unwrap_or_default();
        let bytes: u64 = reads.iter().map(|read| read.bytes).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX) > max.saturating_sub(taken)
    }

    async fn plan(
        &self,
        request: &QueryRequest,
        expr: &Expr,
        params: &EvalParams,
    ) -> Result<Vec<PlannedRead>, QueryError> {
        let scans = Execution::new(expr.clone(), params.clone(), self.memory.clone())
            .map_err(|error| QueryError::of_evaluation(error, &request.text))?
            .explain();
        let no_shard = || {
            QueryError::Unavailable(
                "this node has no readable shard of the tenant: send the request to another node".into(),
            )
        };

        let mut reads = Vec::new();
        for ScanPlan { round, request: selector, stages } in scans {
            for selection in selections(request, &selector) {
                let estimate = self.source.estimate(selection.clone()).await.ok_or_else(no_shard)?;
                reads.push(PlannedRead {
                    selector: format_selector(&selection.matchers),
                    range: (selection.start, selection.end),
                    estimate,
                    bytes: stages.iter().map(|stage| stage.bytes(estimate)).sum(),
                    round,
                    nodes: self.source.readers(&selection),
                    stages: stages.clone(),
                });
            }
        }
        Ok(reads)
    }
}

fn format_selector(matchers: &[Matcher]) -> String {
    let each: Vec<String> = matchers.iter().map(|matcher| format!("{matcher:?}")).collect();
    format!("{{{}}}", each.join(", "))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use prometheus_client::registry::Registry;
    use saturn_model::{Limits, MemoryPool, Selection, TenantId};
    use saturn_promql::ScanResult;

    use super::*;
    use crate::scans::job::{ScanJob, ScanOutcome};
    use crate::{CacheMode, FrontendConfig, QueryContext, QueryTime, ReadResolution};
    use saturn_api::LabelFilters;

    /// An empty source that estimates the given number of samples and counts its reads.
    struct Source(u64, AtomicUsize);

    impl SeriesSource for Source {
        type Position = ();

        async fn begin(&self, _: &[TenantId], _: Option<&()>) -> ((), Option<TimestampMs>) {
            ((), None)
        }

        fn is_comparable((): &()) -> bool {
            false
        }

        async fn scan(&self, job: ScanJob, _: Option<&()>) -> Result<ScanOutcome, QueryError> {
            self.1.fetch_add(1, Ordering::SeqCst);
            Ok(ScanOutcome { result: ScanResult::new(&job.scan), missing: Vec::new(), is_pushed_down: true })
        }

        async fn estimate(&self, _: Selection) -> Option<SelectionEstimate> {
            Some(SelectionEstimate { series: 1, samples: self.0 })
        }

        fn readers(&self, _: &Selection) -> Vec<String> {
            Vec::new()
        }
    }

    /// Returns the number of reads while other requests held most of the memory, and the total afterwards.
    async fn reads(samples: u64) -> (usize, usize) {
        let (memory, source) = (MemoryPool::new(1_000_000), Arc::new(Source(samples, AtomicUsize::new(0))));
        let frontend =
            Frontend::new(Arc::clone(&source), FrontendConfig::default(), &memory, &mut Registry::default());
        let others = memory.reserve(600_000).expect("fits");
        let context = QueryContext {
            blocked_queries: Vec::new(),
            tenants: vec![TenantId::new("a").expect("valid")],
            limits: Limits::default(),
            is_pattern: false,
            merged_into: None,
            is_critical: false,
            caller: String::new(),
            counts_as_usage: true,
        };
        let request = QueryRequest {
            context,
            text: "up[1d]".into(),
            time: QueryTime::Instant(TimestampMs(0)),
            timeout: None,
            lookback_ms: None,
            cache: CacheMode::Bypass,
            age_max: Duration::ZERO,
            resolution: ReadResolution::Auto,
            filters: LabelFilters::default(),
            is_part: false,
            plans: None,
        };
        let end_others = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            drop(others);
            source.1.load(Ordering::SeqCst)
        };
        let (response, before) = tokio::join!(frontend.query(request), end_others);
        response.expect("an answer");
        (before, source.1.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn a_query_that_does_not_fit_waits_before_reading() {
        assert_eq!(reads(100).await, (1, 1));
        assert_eq!(reads(100_000).await, (0, 1));
    }
}
