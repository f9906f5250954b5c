//! Fetches the data of a query: each selector for each of its tenants and label filters.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::{Selection, SeriesColumns, TenantId};
use saturn_promql::ast::Expr;
use saturn_promql::{DataRequest, EvalParams, PartialAggregate, SelectorRequest, data_requests};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::evaluation::{Prefetched, too_many_samples};
use crate::frontend::{FetchError, FetchedSeries, Frontend, QueryRequest, ReadScope, SeriesSource};
use crate::label_usage::{LabelUsage, selector_usages};
use crate::tenants;

/// The result of one data request.
enum FetchedData {
    Series(FetchedSeries),
    Groups(PartialAggregate),
}

/// The reads that one selector of a query needs.
pub(crate) fn selections(query: &QueryRequest, selector: &SelectorRequest) -> Vec<Selection> {
    let SelectorRequest { matchers, start, end, hints } = selector;
    let mut selections = Vec::new();
    for matchers in query.filters.apply(matchers) {
        let (tenants, matchers) = tenants::select_tenants(&query.context.tenants, &matchers);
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
    /// Fetches the data of all selectors of the expression concurrently.
    pub(crate) async fn fetch(
        &self,
        query: &QueryRequest,
        expr: &Expr,
        params: &EvalParams,
        position: Option<&S::Position>,
    ) -> Result<(Prefetched, Vec<String>), QueryError> {
        let requests = data_requests(expr, params);
        let budget = self.budget(&query.context.limits);
        let (selectors, filters) =
            (selector_usages(expr), LabelUsage::of_matchers(query.filters.alternatives().iter().flatten()));
        let usage_of = |request: &DataRequest| {
            let same = selectors.iter().filter(|selector| *selector.matchers == *request.selector().matchers);
            let usage =
                same.map(|selector| selector.labels.union(&filters)).reduce(|all, one| all.union(&one));
            usage.unwrap_or(LabelUsage::ALL)
        };
        let usages: Vec<LabelUsage> = requests.iter().map(usage_of).collect();
        let fetches = requests.iter().zip(&usages).map(|(request, usage)| {
            let SelectorRequest { matchers, start, end, .. } = request.selector();
            let span = info_span!("read", selector = ?matchers, seconds = (end.0 - start.0) / 1000);
            let usage = query.context.counts_as_usage.then_some(usage);
            let scope = ReadScope { budget: &budget, position, age_max: query.age_max, usage };
            self.fetch_one(query, request, scope).instrument(span)
        });
        let mut prefetched =
            Prefetched { _budget: Arc::clone(&budget), series: Vec::new(), aggregates: Vec::new() };
        let mut missing = Vec::new();
        let mut samples = 0;
        // The first error cancels the other fetches.
        let all = futures::future::try_join_all(fetches).await.map_err(|e| match e {
            FetchError::TooManySamples => too_many_samples(&e, query.context.limits.query_samples_max),
            FetchError::TooLarge(_) => QueryError::Execution(e.to_string()),
            FetchError::OutOfMemory(e) => QueryError::OutOfMemory(e),
            FetchError::Unavailable(text) => QueryError::Unavailable(text),
        })?;
        for (request, data) in requests.into_iter().zip(all) {
            match (data, request) {
                (FetchedData::Groups(groups), DataRequest::Aggregate(aggregate)) => {
                    self.metrics.aggregated_selectors.inc();
                    prefetched.aggregates.push((*aggregate, Arc::new(groups)));
                }
                (FetchedData::Series(fetched), request) => {
                    samples += fetched.series.iter().map(SeriesColumns::weight).sum::<usize>();
                    missing.extend(fetched.missing);
                    prefetched.series.push((request.selector().clone(), fetched.series.into()));
                }
                (FetchedData::Groups(_), DataRequest::Series(_)) => {}
            }
        }
        self.metrics.fetched_samples.inc_by(samples as u64);
        missing.sort();
        missing.dedup();
        Ok((prefetched, missing))
    }

    /// Fetches an aggregation as a whole if the source supports that, otherwise the series.
    async fn fetch_one(
        &self,
        query: &QueryRequest,
        request: &DataRequest,
        scope: ReadScope<'_, S::Position>,
    ) -> Result<FetchedData, FetchError> {
        let series_max = query.context.limits.query_series_max;
        let selection = match <[Selection; 1]>::try_from(selections(query, request.selector())) {
            Ok([selection]) if query.context.tenants.len() == 1 => selection,
            Ok(one) => return self.fetch_union(query, one.into(), scope).await.map(FetchedData::Series),
            Err(several) => return self.fetch_union(query, several, scope).await.map(FetchedData::Series),
        };
        if let DataRequest::Aggregate(aggregate) = request
            && let Some(groups) =
                self.source.aggregate(selection.clone(), aggregate, series_max, scope).await?
        {
            return Ok(FetchedData::Groups(groups));
        }
        self.source.select(selection, series_max, scope).await.map(FetchedData::Series)
    }

    /// Fetches the series of several selections, each series once. In a query over several tenants, a label names the tenant.
    async fn fetch_union(
        &self,
        query: &QueryRequest,
        selections: Vec<Selection>,
        scope: ReadScope<'_, S::Position>,
    ) -> Result<FetchedSeries, FetchError> {
        let series_max = query.context.limits.query_series_max;
        let fetches = selections.into_iter().map(async |selection| -> Result<_, FetchError> {
            Ok((selection.tenant.clone(), self.source.select(selection, series_max, scope).await?))
        });
        let mut by_tenant: BTreeMap<TenantId, Vec<SeriesColumns>> = BTreeMap::new();
        let mut all = FetchedSeries::default();
        for (tenant, fetched) in futures::future::try_join_all(fetches).await? {
            by_tenant.entry(tenant).or_default().extend(fetched.series);
            all.missing.extend(fetched.missing);
        }
        for (tenant, mut series) in by_tenant {
            series.sort_by(|a, b| a.labels.cmp(&b.labels));
            series.dedup_by(|a, b| a.labels == b.labels);
            if series.len() > series_max {
                return Err(FetchError::TooLarge(format!(
                    "selector matches {} series, exceeding the limit of {series_max} (tenant setting \
                     query_series_max) (err-saturn-query-series-limit)",
                    series.len()
                )));
            }
            if query.context.tenants.len() > 1 {
                series
                    .iter_mut()
                    .for_each(|series| series.labels = tenants::with_tenant_label(&series.labels, &tenant));
            }
            all.series.extend(series);
        }
        Ok(all)
    }
}
