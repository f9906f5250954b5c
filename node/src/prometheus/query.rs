//! The query, series and label endpoints of Prometheus's HTTP API.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawPathParams, State};
use axum::response::Response;
use saturn_cluster::Cluster;
use saturn_model::{Labels, Listed, SampleBudget, Selection, TenantId, TimestampMs};
use saturn_promql::{SampleStats, Value};
use saturn_proto::report::{QueryPlanReport, ReadReport};
use saturn_query_frontend::tenants::{self, OWN_TENANT_LABEL, TENANT_LABEL};
use saturn_query_frontend::{
    Detail, EarlierAnswers, PlannedRead, QueryAnswer, QueryRequest, QueryTime, QueryTimings,
};
use saturn_replication::{Completeness, ListBounds, ReadAnswer, ReadError};
use tracing::{Instrument as _, Span};

use super::Queries;
use super::results::{success_of_query, write_labels, write_string};
use super::trace::Trace;
use crate::access::tenant::Tenants;
use crate::api::answer::{Warnings, success_of, success_of_many};
use crate::api::error::ApiError;
use crate::api::params::Params;
use crate::life::Serving;
use crate::read_path::{describe_missing, describe_restore, nothing_answered};

const TRUNCATED: &str = "results truncated due to limit";

/// `/api/v1/query`
pub(crate) async fn instant(
    State(queries): State<Queries>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let (time, doubt) = match params.time("time")? {
        Some(time) => (time, None),
        None => (TimestampMs(queries.clock.now_ms()), queries.clock.warning()),
    };
    run(&queries, &tenants, &params, (QueryTime::Instant(time), doubt)).await
}

/// `/api/v1/query_range`, computed by this node.
pub(super) async fn range(
    queries: &Queries,
    tenants: &Tenants,
    params: &Params,
) -> Result<Response, ApiError> {
    run(queries, tenants, params, (range_of(params)?, None)).await
}

fn range_of(params: &Params) -> Result<QueryTime, ApiError> {
    Ok(QueryTime::Range {
        start: params.required_time("start")?,
        end: params.required_time("end")?,
        step_ms: params.required_duration_ms("step")?,
    })
}

fn request(tenants: &Tenants, params: &Params, time: QueryTime) -> Result<QueryRequest, ApiError> {
    Ok(QueryRequest {
        asker: tenants.asker(),
        text: params.get("query").unwrap_or_default().to_owned(),
        time,
        timeout: params.timeout()?,
        lookback_ms: params.duration_ms("lookback_delta")?,
        answers: match (params.get("nocache"), params.get("stats")) {
            (None | Some("0" | "false"), None) => EarlierAnswers::Used,
            // Statistics must cover the whole query, so they bypass the cache.
            _ => EarlierAnswers::Ignored,
        },
        age_max: Duration::ZERO,
        filters: params.filters()?,
        detail: match params.get("max_source_resolution") {
            None | Some("auto") => Detail::Enough,
            Some(_) => match params.duration_ms("max_source_resolution")? {
                Some(0) => Detail::Everything,
                _ => Detail::Enough,
            },
        },
    })
}

/// Runs a query. `clock_warning` says why the default evaluation time may be wrong.
async fn run(
    queries: &Queries,
    tenants: &Tenants,
    params: &Params,
    (time, doubt): (QueryTime, Option<String>),
) -> Result<Response, ApiError> {
    let limit = params.limit()?;
    let request = request(tenants, params, time)?;
    let (serving, traced) = (queries.now.serving()?, Trace::if_wanted(params)?);
    let span = traced.as_ref().map_or_else(Span::current, |trace| trace.span.clone());
    let QueryAnswer { mut value, mut warnings, infos, missing, timings, samples, memory } =
        serving.frontend.query(request).instrument(span).await?;
    if let Some(tenant) = tenants.iter().next() {
        queries.quotas.count_read(&tenant.id, samples.read());
    }
    check_wanted(params, &missing)?;
    warnings.extend(doubt);
    if limit.is_some_and(|limit| truncate(&mut value, limit)) {
        warnings.push(TRUNCATED.into());
    }
    let stats = params.get("stats").map(|detail| query_stats(&timings, &samples, detail == "all"));
    let trace = match traced {
        Some(trace) => Some(trace.tree(&serving.cluster).await),
        None => None,
    };
    Ok(success_of_query(value, stats.as_ref(), &Warnings { warnings, infos, missing, trace }, memory))
}

/// Prometheus's `stats`, with times in seconds. Sorting is part of the evaluation, so its time is zero.
fn query_stats(timings: &QueryTimings, samples: &SampleStats, per_step: bool) -> serde_json::Value {
    let seconds = |duration: Duration| duration.as_secs_f64();
    let mut counts = serde_json::json!({
        "totalQueryableSamples": samples.queryable(),
        "samplesRead": samples.read(),
        "peakSamples": samples.peak,
    });
    if per_step {
        let steps = |counts: &[(i64, u64)]| -> serde_json::Value {
            counts.iter().map(|(time, count)| serde_json::json!([*time as f64 / 1000.0, count])).collect()
        };
        counts["totalQueryableSamplesPerStep"] = steps(&samples.queryable_per_step);
        counts["samplesReadPerStep"] = steps(&samples.read_per_step);
    }
    serde_json::json!({
        "timings": {
            "evalTotalTime": seconds(timings.preparation + timings.evaluation),
            "resultSortTime": 0.0,
            "queryPreparationTime": seconds(timings.preparation),
            "innerEvalTime": seconds(timings.evaluation),
            "execQueueTime": seconds(timings.queue),
            "execTotalTime": seconds(timings.total),
        },
        "samples": counts,
    })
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
    State(queries): State<Queries>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let time = match params.get("step") {
        Some(_) => range_of(&params)?,
        None => QueryTime::Instant(params.time("time")?.unwrap_or(TimestampMs(queries.clock.now_ms()))),
    };
    let request = request(&tenants, &params, time)?;
    let plan = queries.now.serving()?.frontend.explain(&request).await?;
    let text = |time: TimestampMs| {
        let time = jiff::Timestamp::from_millisecond(time.0).unwrap_or_default();
        time.to_string()
    };
    let read = |read: PlannedRead| ReadReport {
        selector: read.selector,
        start: text(read.range.0),
        end: text(read.range.1),
        series: read.estimate.series,
        samples: read.estimate.samples,
        bytes: read.bytes,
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

fn parsed_query(params: &Params) -> Result<saturn_promql::ast::Expr, ApiError> {
    let text = params.get("query").unwrap_or_default();
    saturn_promql::parse(text).map_err(|e| ApiError::parameter("query", &e.to_string()))
}

/// The behaviour of a label endpoint when no `match[]` is given.
pub(super) enum Unselected {
    Everything,
    Refused,
}

/// The selections of a label endpoint: one per `match[]` and tenant.
pub(super) fn selections(
    tenants: &Tenants,
    params: &Params,
    unselected: Unselected,
) -> Result<Vec<Selection>, ApiError> {
    let start = params.time("start")?.unwrap_or(TimestampMs(0));
    let end = params.time("end")?.unwrap_or(TimestampMs(i64::MAX));
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let mut selectors = params.selectors()?;
    if selectors.is_empty() {
        match unselected {
            Unselected::Everything => selectors.extend(params.filters()?.apply(&[])),
            Unselected::Refused => return Err(ApiError::bad_data("no match[] parameter provided")),
        }
    }
    let ids: Vec<TenantId> = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    let mut selections = Vec::new();
    for selector in &selectors {
        let (chosen, matchers) = tenants::chosen(&ids, selector);
        let selection = |tenant: &TenantId| {
            let (tenant, matchers) = (tenant.clone(), matchers.clone());
            Selection { tenant, matchers, start, end, windows: None }
        };
        selections.extend(chosen.into_iter().map(selection));
    }
    Ok(selections)
}

/// Collects the items that several selections return, and what the result does not cover.
struct Found<'a, T> {
    params: &'a Params,
    items: BTreeSet<T>,
    missing: BTreeSet<String>,
    /// Maximum number of items. No selection or shard is asked for more.
    limit: usize,
    truncated: bool,
    /// The memory reservation of the items.
    budget: Arc<SampleBudget>,
}

impl<'a, T: Ord + Send + 'static> Found<'a, T> {
    fn nothing(params: &'a Params, budget: Arc<SampleBudget>) -> Result<Self, ApiError> {
        let limit = params.limit()?.unwrap_or(usize::MAX);
        let (items, missing) = (BTreeSet::new(), BTreeSet::new());
        Ok(Self { params, items, missing, limit, truncated: false, budget })
    }

    fn bounds(&self) -> ListBounds<'_> {
        ListBounds { limit: self.limit, budget: &self.budget }
    }

    /// Adds a warning if the selections' samples are still being restored.
    fn note_restore(&mut self, cluster: &Cluster, selections: &[Selection]) -> Result<(), ApiError> {
        let missing =
            Vec::from_iter(selections.iter().find_map(|selection| describe_restore(cluster, selection)));
        check_wanted(self.params, &missing)?;
        self.missing.extend(missing);
        Ok(())
    }

    /// Adds the items of one selection. `shards` is the number of shards that were asked.
    fn add(
        &mut self,
        answer: Result<ReadAnswer<Listed<T>>, ReadError>,
        asked: usize,
        shown: impl Fn(T) -> T,
    ) -> Result<(), ApiError> {
        let ReadAnswer { value, completeness } = answer.map_err(ApiError::from)?;
        self.missing.extend(missing(self.params, &completeness, asked)?);
        self.items.extend(value.items.into_iter().map(shown));
        self.truncated |= value.truncated;
        Ok(())
    }

    /// Builds the response. `write` writes one item.
    fn finish(self, write: fn(&mut String, &T)) -> Response {
        let mut warnings = Vec::new();
        let mut items: Vec<T> = self.items.into_iter().collect();
        if self.truncated || items.len() > self.limit {
            items.truncate(self.limit);
            warnings.push(TRUNCATED.into());
        }
        let notes = Warnings { warnings, missing: self.missing.into_iter().collect(), ..Warnings::default() };
        success_of_many(items, write, ("", String::new()), &notes, self.budget)
    }
}

/// The warnings about what a response does not cover. Returns an error if no shard responded, or if the
/// client accepts only complete results.
pub(super) fn missing(
    params: &Params,
    completeness: &Completeness,
    asked: usize,
) -> Result<Vec<String>, ApiError> {
    let missing = describe_missing(completeness);
    if nothing_answered(completeness, asked) {
        return Err(ApiError::unavailable(missing.join("; ")));
    }
    check_wanted(params, &missing)?;
    Ok(missing)
}

/// With `partial_response=false`, an incomplete result is an error, as in Thanos.
fn check_wanted(params: &Params, missing: &[String]) -> Result<(), ApiError> {
    if missing.is_empty() || params.get("partial_response") != Some("false") {
        return Ok(());
    }
    Err(ApiError::unavailable(missing.join("; ")))
}

/// `/api/v1/series`
pub(crate) async fn series(
    State(queries): State<Queries>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let (selections, asker) = (selections(&tenants, &params, Unselected::Refused)?, tenants.asker());
    let Serving { cluster, coordinator, frontend, .. } = &*queries.now.serving()?;
    let _turn = frontend.turn(&asker).await?;
    let mut found = Found::nothing(&params, frontend.budget(&asker.limits))?;
    found.note_restore(cluster, &selections)?;
    for selection in &selections {
        let answer = coordinator.series(selection, found.bounds()).await;
        let marked = |labels: Labels| {
            if tenants.are_several() { tenants::marked(&labels, &selection.tenant) } else { labels }
        };
        found.add(answer, tenants.named(&selection.tenant).read.len(), marked)?;
    }
    Ok(found.finish(write_labels))
}

/// `/api/v1/labels`
pub(crate) async fn labels(
    State(queries): State<Queries>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let (selections, asker) = (selections(&tenants, &params, Unselected::Everything)?, tenants.asker());
    let Serving { cluster, coordinator, frontend, .. } = &*queries.now.serving()?;
    let _turn = frontend.turn(&asker).await?;
    let mut found = Found::nothing(&params, frontend.budget(&asker.limits))?;
    found.note_restore(cluster, &selections)?;
    for selection in &selections {
        let answer = coordinator.label_names(selection, found.bounds()).await;
        let shown = |name: String| match name.as_str() {
            TENANT_LABEL if tenants.are_several() => OWN_TENANT_LABEL.to_owned(),
            _ => name,
        };
        found.add(answer, tenants.named(&selection.tenant).read.len(), shown)?;
    }
    if tenants.are_several() && !found.items.is_empty() {
        found.items.insert(TENANT_LABEL.to_owned());
    }
    Ok(found.finish(write_string))
}

/// `/api/v1/label/<name>/values`
pub(crate) async fn label_values(
    State(queries): State<Queries>,
    tenants: Tenants,
    path: RawPathParams,
    params: Params,
) -> Result<Response, ApiError> {
    let name = path.iter().find(|(key, _)| *key == "name").map(|(_, value)| value).unwrap_or_default();
    let name = super::lists::names::unescape(name);
    if name.is_empty() {
        return Err(ApiError::bad_data(format!("invalid label name: {name:?}")));
    }
    let (selections, asker) = (selections(&tenants, &params, Unselected::Everything)?, tenants.asker());
    let Serving { cluster, coordinator, frontend, .. } = &*queries.now.serving()?;
    let _turn = frontend.turn(&asker).await?;
    let mut found = Found::nothing(&params, frontend.budget(&asker.limits))?;
    found.note_restore(cluster, &selections)?;
    if tenants.are_several() && name == TENANT_LABEL {
        found.items.extend(selections.iter().map(|selection| selection.tenant.to_string()));
        return Ok(found.finish(write_string));
    }
    let name = if tenants.are_several() && name == OWN_TENANT_LABEL { TENANT_LABEL } else { &name };
    for selection in &selections {
        let answer = coordinator.label_values(selection, name, found.bounds()).await;
        found.add(answer, tenants.named(&selection.tenant).read.len(), |value| value)?;
    }
    Ok(found.finish(write_string))
}
