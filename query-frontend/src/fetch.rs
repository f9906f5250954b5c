//! Executes a query: runs each of its scans for each of its tenants and label filters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use saturn_model::work::{Refund, WorkBudget};
use saturn_model::{Selection, TenantId};
use saturn_promql::{
    EvalParams, Execution, Progress, QueryResult, Scan, ScanResult, SelectorRequest, StandingPlans,
};
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::evaluation::{evaluate, merge, passes_of};
use crate::frontend::{CacheMode, Evaluation, Frontend, Gap, ParsedQuery, QueryRequest, SeriesSource};
use crate::scans::job::{ScanJob, ScanOutcome};
use crate::tenants;

/// Maximum number of scans that a query runs at once, and of the tenants and filters that a scan reads at once.
const CONCURRENT_SCANS_MAX: usize = 8;

/// The reads that one selector of a query needs.
pub(crate) fn selections(query: &QueryRequest, selector: &SelectorRequest) -> Vec<Selection> {
    let SelectorRequest { matchers, start, end, hints } = selector;
    let mut selections = Vec::new();
    for matchers in query.filters.apply(matchers) {
        let (tenants, matchers) =
            tenants::select_tenants(&query.context.tenants, query.context.is_federated(), &matchers);
        selections.extend(tenants.into_iter().map(|tenant: &TenantId| Selection {
            tenant: tenant.clone(),
            matchers: matchers.clone(),
            start: *start,
            end: *end,
            windows: query.resolution.windows(*hints),
        }));
    }
    selections
}

impl<S: SeriesSource> Frontend<S> {
    /// Computes the steps of `params`.
    pub(crate) async fn compute(
        &self,
        query: &ParsedQuery<'_>,
        params: EvalParams,
        position: Option<&S::Position>,
    ) -> Result<Evaluation, QueryError> {
        if let Some(plans) = self.standing_plans(query.request, &params) {
            match Box::pin(self.execute(query, params.clone(), position, Some(plans))).await {
                Err(QueryError::Execution(_) | QueryError::OutOfMemory(_) | QueryError::Invalid { .. }) => {
                    plans.record_failure(&query.request.text, params.start);
                }
                outcome => {
                    self.metrics.standing.inc();
                    return outcome;
                }
            }
        }
        self.execute(query, params, position, None).await
    }

    /// The plans that a query should try. They are of no use for series that other nodes aggregate.
    fn standing_plans<'a>(
        &self,
        request: &'a QueryRequest,
        params: &EvalParams,
    ) -> Option<&'a Arc<StandingPlans>> {
        let plans = request.plans.as_ref().filter(|plans| !plans.has_failed(&request.text, params.start))?;
        let tenant = request.context.tenants.first()?.clone();
        let now =
            Selection { tenant, matchers: Vec::new(), start: params.start, end: params.end, windows: None };
        if self.source.is_local(&now) {
            return Some(plans);
        }
        plans.clear();
        None
    }

    async fn execute(
        &self,
        query: &ParsedQuery<'_>,
        params: EvalParams,
        position: Option<&S::Position>,
        plans: Option<&Arc<StandingPlans>>,
    ) -> Result<Evaluation, QueryError> {
        let _refund = Refund::of_following_charges();
        let text = &query.request.text;
        let passes = passes_of(&query.expr);
        let steps = usize::try_from((params.end.0 - params.start.0) / params.step_ms.max(1) + 1)
            .unwrap_or(usize::MAX);

        let expr = Arc::clone(&query.expr);
        let memory = self.memory.for_request(query.request.context.is_critical);
        let standing = plans.map(|plans| (Arc::clone(plans), text.clone()));
        let planning = evaluate(text, text.len().saturating_pow(2), move |_| match standing {
            Some((plans, text)) => Execution::standing(expr, params, memory, (&plans, &text)),
            None => Execution::new(expr, params, memory),
        });
        let mut execution = planning.await?;

        let mut results: Vec<ScanResult> = Vec::new();
        let mut missing = Vec::new();
        let mut scanning = Duration::ZERO;
        let mut gaps = BTreeSet::new();
        let mut result: QueryResult = loop {
            // A pinned row is repeated for all steps.
            let rows = execution.bytes() + results.iter().map(ScanResult::bytes).sum::<usize>();
            let bytes =
                if text.contains('@') { rows.saturating_mul(steps) } else { rows }.saturating_add(8 * steps);
            let span =
                if execution.has_scans() { info_span!("prepare scans") } else { info_span!("evaluate") };
            let advancing = evaluate(text, passes.saturating_mul(bytes), move |cancelled| {
                Ok((execution.advance(results, cancelled)?, execution))
            });
            let advanced = timeout_at(query.deadline, advancing.instrument(span)).await;
            let progress;
            (progress, execution) =
                advanced.map_err(|_| QueryError::Timeout { stage: "expression evaluation" })??;

            let scans = match progress {
                Progress::Scans(scans) => scans,
                Progress::Done(result) => break result,
            };

            let began = Instant::now();
            let reads = scans.into_iter().map(|(selector, scan)| {
                let selections = selections(query.request, &selector);
                gaps.extend(selections.iter().flat_map(|selection| self.source.gaps(selection)));
                Box::pin(self.scan(query, (selector, selections), scan, position))
            });
            let reading =
                stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_SCANS_MAX).try_collect::<Vec<_>>();
            let outcomes = timeout_at(query.deadline, reading).await;
            scanning += began.elapsed();

            results = Vec::new();
            for outcome in outcomes.map_err(|_| QueryError::Timeout { stage: "series retrieval" })?? {
                results.push(outcome.result);
                missing.extend(outcome.missing);
            }
        };

        for gap in &gaps {
            match gap {
                Gap::Missing(text) => missing.push(text.clone()),
                Gap::Unexpected(text) => result.annotations.warn(query.expr.span, text),
                Gap::Accepted(text) => result.annotations.info(query.expr.span, text),
            }
        }
        if let Some(plans) = plans.filter(|_| !missing.is_empty()) {
            plans.forget_values();
        }
        missing.sort();
        missing.dedup();
        let is_approximate = execution.is_approximate() || !gaps.is_empty();
        Ok(Evaluation { result, missing, is_approximate, scanning })
    }

    /// Runs a scan over all its selections.
    async fn scan(
        &self,
        query: &ParsedQuery<'_>,
        (selector, selections): (SelectorRequest, Vec<Selection>),
        scan: Arc<Scan>,
        position: Option<&S::Position>,
    ) -> Result<ScanOutcome, QueryError> {
        let request = query.request;
        let span = info_span!("read", selector = ?selector.matchers, seconds = (selector.end.0 - selector.start.0) / 1000);
        let read = |at: usize| {
            let job = job_of(query, &scan, &selections[..=at]);
            self.source.scan(job, position).instrument(span.clone())
        };
        let mut outcomes = stream::iter(0..selections.len()).map(read).buffered(CONCURRENT_SCANS_MAX);

        let mut all =
            ScanOutcome { result: ScanResult::new(&scan), missing: Vec::new(), is_pushed_down: true };
        let mut series: BTreeMap<&TenantId, usize> = BTreeMap::new();
        let mut unmerged = Vec::new();
        for selection in &selections {
            let outcome = outcomes.next().await.expect("each selection has an outcome")?;
            let of_tenant = series.entry(&selection.tenant).or_default();
            *of_tenant += outcome.result.series();
            // The limit of an aggregation applies to each shard.
            if !scan.is_aggregated() {
                check_series_limit(*of_tenant, request.context.limits.query_series_max)?;
            }

            // Results with the same series cannot be merged.
            if request.context.merged_into.is_some() {
                unmerged.push(outcome.result);
            } else {
                all.result = merge(&request.text, all.result, outcome.result).await?;
            }
            all.missing.extend(outcome.missing);
            all.is_pushed_down &= outcome.is_pushed_down;
        }

        let matched =
            Vec::from_iter(series.iter().filter(|(_, count)| **count > 0).map(|(tenant, _)| *tenant));
        if matched.len() > 1 && request.context.merged_into.as_ref().is_some_and(|own| matched.contains(&own))
        {
            let job = job_of(query, &scan, &selections[..1]);
            if let Some(mut merged) = self.source.scan_overlapping(job, &matched, position).await? {
                merged.missing.append(&mut all.missing);
                all = merged;
                unmerged.clear();
            }
        }
        for result in unmerged {
            all.result = merge(&request.text, all.result, result).await?;
        }

        if scan.is_aggregated() && all.is_pushed_down {
            self.metrics.aggregated_selectors.inc();
        } else {
            self.metrics.fetched_samples.inc_by(all.result.samples() as u64);
        }
        Ok(all)
    }
}

/// The job for the last of `selections`. It skips the series of the others.
fn job_of(query: &ParsedQuery<'_>, scan: &Arc<Scan>, selections: &[Selection]) -> ScanJob {
    let QueryRequest { context, text, age_max, cache, .. } = query.request;
    let (selection, earlier) = selections.split_last().expect("a job has a selection");
    let overlapping = earlier.iter().filter(|other| other.tenant == selection.tenant);

    ScanJob {
        scan: Arc::clone(scan),
        query: text.as_str().into(),
        selection: selection.clone(),
        excluded: overlapping.map(|other| other.matchers.clone()).collect(),
        names_tenant: context.is_federated(),
        series_max: context.limits.query_series_max,
        bytes_max: context.limits.query_memory_max,
        age_max: *age_max,
        // Only rules accept stale data, and they go ahead of dashboards.
        is_critical: context.is_critical || !age_max.is_zero(),
        uses_cache: *cache == CacheMode::Use,
        deadline: query.deadline,
        work: WorkBudget::current(),
    }
}

fn check_series_limit(series: usize, series_max: usize) -> Result<(), QueryError> {
    if series <= series_max {
        return Ok(());
    }
    Err(QueryError::Execution(format!(
        "the selection matches {series} series, over the limit of {series_max} (tenant setting query_series_max) \
         (err-saturn-query-series-limit)"
    )))
}
