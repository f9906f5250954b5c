//! The query, series and label endpoints of Prometheus's HTTP API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawPathParams, State};
use axum::response::Response;
use saturn_api::{
    ApiError, LabelFilters, ListFrame, Params, Tenants, Warnings, success_of, success_streamed,
};
use saturn_cluster::Serving;
use saturn_model::{Labels, LimitedList, Matcher, SampleBudget, Selection, TenantId, TimestampMs};
use saturn_promql::{StagePlan, Value};
use saturn_proto::region::list_request::Kind;
use saturn_proto::report::{QueryPlanReport, ReadReport, StageReport};
use saturn_replication::{ListBounds, ReadError, ReadResult};
use tracing::{Instrument as _, Span};

use super::QueryApi;
use super::partial::PartialResponse;
use super::regions;
use super::results::{query_response, write_labels, write_string};
use super::stats::QueryStats;
use super::trace::Trace;
use crate::admission::{QueryContext, QueryPermit};
use crate::estimate::PlannedRead;
use crate::fanout::describe_lag;
use crate::frontend::{CacheMode, QueryRequest, QueryResponse, QueryTime, ReadResolution};
use crate::global::lists::{ListQuery, Lists};
use crate::tenants::{self, OWN_TENANT_LABEL, TENANT_LABEL};

const TRUNCATED: &str = "results truncated due to limit";

/// `/api/v1/query`
pub(crate) async fn instant(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let (time, clock_warning) = match params.time("time")? {
        Some(time) => (time, None),
        None => (TimestampMs(api.clock.now_ms()), api.clock.warning()),
    };
    run(&api, &tenants, &params, QueryTime::Instant(time), clock_warning).await
}

/// `/api/v1/query_range`, computed by this node.
pub(crate) async fn range(api: &QueryApi, tenants: &Tenants, params: &Params) -> Result<Response, ApiError> {
    run(api, tenants, params, range_of(params)?, None).await
}

fn range_of(params: &Params) -> Result<QueryTime, ApiError> {
    Ok(QueryTime::Range {
        start: params.required_time("start")?,
        end: params.required_time("end")?,
        step_ms: params.required_duration_ms("step")?,
    })
}

pub(super) fn request(tenants: &Tenants, params: &Params, time: QueryTime) -> Result<QueryRequest, ApiError> {
    Ok(QueryRequest {
        context: QueryContext {
            counts_as_usage: params.counts_as_read()?,
            ..QueryContext::of_request(tenants)
        },
        text: params.get("query").unwrap_or_default().to_owned(),
        time,
        timeout: params.timeout()?,
        lookback_ms: params.duration_ms("lookback_delta")?,
        cache: match (params.get("nocache"), params.get("stats")) {
            (None | Some("0" | "false"), None) => CacheMode::Use,
            // Statistics must cover the whole query, so they bypass the cache.
            _ => CacheMode::Bypass,
        },
        age_max: Duration::ZERO,
        filters: params.filters()?,
        is_part: false,
        plans: None,
        resolution: match params.get("max_source_resolution") {
            None | Some("auto") => ReadResolution::Auto,
            Some(_) => match params.duration_ms("max_source_resolution")? {
                Some(0) => ReadResolution::Raw,
                _ => ReadResolution::Auto,
            },
        },
    })
}

/// Runs a query. `clock_warning` says why the default evaluation time may be wrong.
async fn run(
    api: &QueryApi,
    tenants: &Tenants,
    params: &Params,
    time: QueryTime,
    clock_warning: Option<String>,
) -> Result<Response, ApiError> {
    let limit = params.limit()?;
    let request = request(tenants, params, time)?;
    let (serving, traced) = (api.state.serving()?, Trace::if_wanted(params)?);
    let span = traced.as_ref().map_or_else(Span::current, |trace| trace.span.clone());
    let QueryResponse { mut value, mut warnings, infos, missing, timings, samples, memory } =
        api.view.query(request, &regions::selected(api, params)?).instrument(span).await?;
    if let Some(tenant) = tenants.iter().next() {
        api.limiter.count_read(&tenant.id, samples.read());
    }
    PartialResponse::of(tenants, params).check(&missing)?;
    warnings.extend(clock_warning);
    if limit.is_some_and(|limit| truncate(&mut value, limit)) {
        warnings.push(TRUNCATED.into());
    }
    let stats = params.get("stats").map(|detail| QueryStats::new(&timings, &samples, detail == "all"));
    let trace = match traced {
        Some(trace) => Some(trace.tree(&serving.cluster).await),
        None => None,
    };
    Ok(query_response(value, stats.as_ref(), &Warnings { warnings, infos, missing, trace }, memory))
}

/// Truncates a result to `limit` series. Returns whether it had more.
fn truncate(value: &mut Value, limit: usize) -> bool {
    match value {
        Value::Vector(samples) if samples.len() > limit => samples.truncate(limit),
        Value::Matrix(series) if series.len() > limit => series.truncate(limit),
        _ => return false,
    }
    true
}

/// `/api/v1/explain_query`: estimates the reads of a query without running it. With a `step`, it is a range
/// query.
pub(crate) async fn explain(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    regions::reject(&params)?;
    let time = match params.get("step") {
        Some(_) => range_of(&params)?,
        None => QueryTime::Instant(params.time("time")?.unwrap_or(TimestampMs(api.clock.now_ms()))),
    };
    let request = request(&tenants, &params, time)?;
    api.state.serving()?;
    let plan = api.frontend.explain(&request).await?;
    let text = |time: TimestampMs| {
        let time = jiff::Timestamp::from_millisecond(time.0).unwrap_or_default();
        time.to_string()
    };
    let stage = |stage: StagePlan| StageReport {
        on_storage: stage.on_storage,
        returns: stage.returns.to_owned(),
        joined: stage.joined,
    };
    let read = |read: PlannedRead| ReadReport {
        selector: read.selector,
        start: text(read.range.0),
        end: text(read.range.1),
        series: read.estimate.series,
        samples: read.estimate.samples,
        bytes: read.bytes,
        round: read.round,
        nodes: read.nodes,
        stages: read.stages.into_iter().map(stage).collect(),
    };
    let report = QueryPlanReport { reads: plan.reads.into_iter().map(read).collect(), seconds: plan.seconds };
    Ok(success_of(&report, &Warnings::default()))
}

/// `/api/v1/format_query`: the query in its canonical format.
pub(crate) async fn format(params: Params) -> Result<Response, ApiError> {
    let expr = parsed_query(&params)?;
    Ok(success_of(&expr.to_string(), &Warnings::default()))
}

/// `/api/v1/parse_query`: the syntax tree.
pub(crate) async fn parse(params: Params) -> Result<Response, ApiError> {
    let expr = parsed_query(&params)?;
    Ok(success_of(&super::ast::tree(&expr), &Warnings::default()))
}

pub(super) fn parsed_query(params: &Params) -> Result<saturn_promql::ast::Expr, ApiError> {
    let text = params.get("query").unwrap_or_default();
    saturn_promql::parse(text).map_err(|e| ApiError::parameter("query", &e.to_string()))
}

/// The behaviour of a label endpoint when no `match[]` is given.
pub(crate) enum WithoutMatch {
    MatchAll,
    Reject,
}

/// The selections of a label endpoint: one per `match[]` and tenant.
pub(crate) fn selections(
    tenants: &Tenants,
    params: &Params,
    without_match: WithoutMatch,
) -> Result<Vec<Selection>, ApiError> {
    let (selectors, range) = selectors(params, without_match)?;
    select_in_tenants(tenants, &selectors, range)
}

/// The selectors of a label endpoint, and its time range.
type Selectors = (Vec<Vec<Matcher>>, (TimestampMs, TimestampMs));

fn selectors(params: &Params, without_match: WithoutMatch) -> Result<Selectors, ApiError> {
    let start = params.time("start")?.unwrap_or(TimestampMs(0));
    let end = params.time("end")?.unwrap_or(TimestampMs(i64::MAX));
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let mut selectors = params.selectors()?;
    if selectors.is_empty() {
        match without_match {
            WithoutMatch::MatchAll => selectors.extend(params.filters()?.apply(&[])),
            WithoutMatch::Reject => return Err(ApiError::bad_data("no match[] parameter provided")),
        }
    }
    Ok((selectors, (start, end)))
}

/// One selection for each selector and each tenant that it selects.
pub(crate) fn select_in_tenants(
    tenants: &Tenants,
    selectors: &[Vec<Matcher>],
    (start, end): (TimestampMs, TimestampMs),
) -> Result<Vec<Selection>, ApiError> {
    let ids: Vec<TenantId> = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    let mut selections = Vec::new();
    for selector in selectors {
        let (chosen, matchers) = tenants::select_tenants(&ids, tenants.is_federated(), selector);
        // The first read of a selector has been charged already.
        LabelFilters::default().charge_reads(&matchers, chosen.len().saturating_sub(1))?;
        let selection = |tenant: &TenantId| {
            let (tenant, matchers) = (tenant.clone(), matchers.clone());
            Selection { tenant, matchers, start, end, windows: None }
        };
        selections.extend(chosen.into_iter().map(selection));
    }
    Ok(selections)
}

/// Collects the items that several selections return, and what the result does not cover.
struct Listing<'a, T> {
    tenants: &'a Tenants,
    partial: PartialResponse<'a>,
    /// Ascending and distinct.
    items: Vec<T>,
    missing: BTreeSet<String>,
    /// Maximum number of items. No selection or shard is asked for more.
    limit: usize,
    truncated: bool,
    /// The memory reservation of the items.
    budget: Arc<SampleBudget>,
}

impl<'a, T: Ord + Send + 'static> Listing<'a, T> {
    fn new(tenants: &'a Tenants, params: &'a Params, budget: Arc<SampleBudget>) -> Result<Self, ApiError> {
        let limit = params.limit()?.unwrap_or(usize::MAX);
        Ok(Self {
            tenants,
            partial: PartialResponse::of(tenants, params),
            items: Vec::new(),
            missing: BTreeSet::new(),
            limit,
            truncated: false,
            budget,
        })
    }

    fn bounds(&self) -> ListBounds<'_> {
        ListBounds { limit: self.limit, budget: &self.budget }
    }

    /// Adds the items of one selection.
    fn add(
        &mut self,
        response: Result<ReadResult<LimitedList<T>>, ReadError>,
        selection: &Selection,
        shown: impl Fn(T) -> T,
    ) -> Result<(), ApiError> {
        let ReadResult { value, completeness } = response.map_err(ApiError::from)?;
        let tenant = self.tenants.get(&selection.tenant);
        self.missing.extend(self.partial.missing(&completeness, tenant.read_shards.len())?);
        let lag = describe_lag(tenant, selection);
        self.partial.check(&lag)?;
        self.missing.extend(lag);
        self.extend(value.items.into_iter().map(shown));
        self.truncated |= value.truncated;
        Ok(())
    }

    fn extend(&mut self, items: impl IntoIterator<Item = T>) {
        self.items.extend(items);
        // Both parts are mostly ascending, so this only merges.
        self.items.sort();
        self.items.dedup();
    }

    /// Builds the response. `write` writes one item.
    fn finish(self, write: fn(&mut String, &T)) -> Response {
        let mut warnings = Vec::new();
        let mut items = self.items;
        if self.truncated || items.len() > self.limit {
            items.truncate(self.limit);
            warnings.push(TRUNCATED.into());
        }
        let extras =
            Warnings { warnings, missing: self.missing.into_iter().collect(), ..Warnings::default() };
        success_streamed(items, write, ListFrame::default(), &extras, self.budget)
    }
}

/// The query of a label endpoint across regions.
fn list_query(params: &Params, kind: Kind, name: &str) -> Result<ListQuery, ApiError> {
    let without_match = if kind == Kind::Series { WithoutMatch::Reject } else { WithoutMatch::MatchAll };
    let ((selectors, range), limit) =
        (selectors(params, without_match)?, params.limit()?.unwrap_or(usize::MAX));
    Ok(ListQuery { kind, name: name.to_owned(), selectors, range, limit })
}

/// Serves a label endpoint, if the request names regions.
async fn list_regions(
    api: &QueryApi,
    (tenants, params): (&Tenants, &Params),
    (kind, name): (Kind, &str),
) -> Result<Option<Response>, ApiError> {
    let Some(lists) = regions::list(api, (tenants, params), || list_query(params, kind, name)).await? else {
        return Ok(None);
    };
    let Lists { strings, series, is_truncated: truncated, missing, .. } = lists;
    let (budget, missing) =
        (api.frontend.budget(&QueryContext::of_request(tenants).limits), missing.into_iter().collect());
    Ok(Some(match kind {
        Kind::Series => Listing {
            items: series.into_keys().collect(),
            missing,
            truncated,
            ..Listing::new(tenants, params, budget)?
        }
        .finish(write_labels),
        _ => Listing {
            items: Vec::from_iter(strings),
            missing,
            truncated,
            ..Listing::new(tenants, params, budget)?
        }
        .finish(write_string),
    }))
}

/// A listing in this region that has been admitted.
struct Admitted<'a, T> {
    serving: Arc<Serving>,
    selections: Vec<Selection>,
    listing: Listing<'a, T>,
    _permit: QueryPermit,
}

async fn admit<'a, T: Ord + Send + 'static>(
    api: &QueryApi,
    tenants: &'a Tenants,
    params: &'a Params,
    without_match: WithoutMatch,
) -> Result<Admitted<'a, T>, ApiError> {
    let selections = api.frontend.with_aliases(selections(tenants, params, without_match)?)?;
    let context = QueryContext::of_request(tenants);
    let serving = api.state.serving()?;
    let _permit = api.frontend.admit(&context).await?;
    let listing = Listing::new(tenants, params, api.frontend.budget(&context.limits))?;
    Ok(Admitted { serving, selections, listing, _permit })
}

impl QueryApi {
    /// Records a listing as a reader of its metrics, unless the request only inspects them.
    pub(super) fn observe_listing(
        &self,
        params: &Params,
        selection: &Selection,
        kind: Kind,
        name: &str,
    ) -> Result<(), ApiError> {
        if params.counts_as_read()? {
            self.frontend.queried_metrics.observe_listing(selection, kind, name);
        }
        Ok(())
    }
}

/// `/api/v1/series`
pub(crate) async fn series(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    if let Some(response) = list_regions(&api, (&tenants, &params), (Kind::Series, "")).await? {
        return Ok(response);
    }
    let Admitted { serving, selections, mut listing, _permit } =
        admit(&api, &tenants, &params, WithoutMatch::Reject).await?;
    for selection in &selections {
        api.observe_listing(&params, selection, Kind::Series, "")?;
        let response = serving.coordinator.series(selection, listing.bounds()).await;
        let marked = |labels: Labels| {
            if tenants.is_federated() {
                tenants::with_tenant_label(&labels, &selection.tenant)
            } else {
                labels
            }
        };
        listing.add(response, selection, marked)?;
    }
    Ok(listing.finish(write_labels))
}

/// `/api/v1/labels`
pub(crate) async fn labels(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    if let Some(response) = list_regions(&api, (&tenants, &params), (Kind::LabelNames, "")).await? {
        return Ok(response);
    }
    let Admitted { serving, selections, mut listing, _permit } =
        admit(&api, &tenants, &params, WithoutMatch::MatchAll).await?;
    for selection in &selections {
        api.observe_listing(&params, selection, Kind::LabelNames, "")?;
        let response = serving.coordinator.label_names(selection, listing.bounds()).await;
        let shown = |name: String| match name.as_str() {
            TENANT_LABEL if tenants.is_federated() => OWN_TENANT_LABEL.to_owned(),
            _ => name,
        };
        listing.add(response, selection, shown)?;
    }
    if tenants.is_federated() && !listing.items.is_empty() {
        listing.extend([TENANT_LABEL.to_owned()]);
    }
    Ok(listing.finish(write_string))
}

/// `/api/v1/label/<name>/values`
pub(crate) async fn label_values(
    State(api): State<QueryApi>,
    tenants: Tenants,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let name = path.iter().find(|(key, _)| *key == "name").map(|(_, value)| value).unwrap_or_default();
    let name = super::lists::names::unescape(name);
    if name.is_empty() {
        return Err(ApiError::bad_data(format!("invalid label name: {name:?}")));
    }
    if let Some(response) = list_regions(&api, (&tenants, &params), (Kind::LabelValues, &name)).await? {
        return Ok(response);
    }
    let Admitted { serving, selections, mut listing, _permit } =
        admit(&api, &tenants, &params, WithoutMatch::MatchAll).await?;
    if tenants.is_federated() && name == TENANT_LABEL {
        listing.extend(selections.iter().map(|selection| selection.tenant.to_string()));
        return Ok(listing.finish(write_string));
    }
    let name = if tenants.is_federated() && name == OWN_TENANT_LABEL { TENANT_LABEL } else { &name };
    for selection in &selections {
        api.observe_listing(&params, selection, Kind::LabelValues, name)?;
        let response = serving.coordinator.label_values(selection, name, listing.bounds()).await;
        listing.add(response, selection, |value| value)?;
    }
    Ok(listing.finish(write_string))
}
