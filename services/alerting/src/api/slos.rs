//! HTTP API of service level objectives. Each is stored as a generated rule group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use futures::StreamExt as _;
use saturn_api::{
    ApiError, AuditNote, Caller, Charge, Params, Precondition, Resource, Tenant, TextBody, Warnings,
    success_of,
};
use saturn_model::{Labels, METRIC_NAME, Matcher, TenantId, TimestampMs, work};
use saturn_promql::{SampleValue, Value, format_duration};
use saturn_ruler::rules::{RuleHealth, RuleQueryResult};
use saturn_ruler::slo::{Measurement, SLI_LABEL, SLO_NAMESPACE, Slo, parse_slos};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{requested_consistency, tagged_yaml};
use crate::querier::RuleQuery;
use crate::rpc::{AlertingRequest, GroupReport, TenantRequest};
use crate::service::Alerting;
use crate::stored::StoredGroup;
use crate::tenant_store::replica::{ReadConsistency, read_tenant_store};

/// Number of SLOs that a request queries concurrently.
const QUERY_CONCURRENCY: usize = 4;
/// The window of the reported burn rate.
const BURN_RATE_WINDOW: &str = "1h";
/// A request for a time up to this long ago is about the current period.
const CURRENT_MS: i64 = 10 * 60_000;
/// Maximum length of a requested period.
const RANGE_MS_MAX: i64 = 3660 * 86_400_000;
/// The labels that identify the recorded series of an SLO.
const OWN_LABELS: [&str; 4] = ["sloth_id", "sloth_service", "sloth_slo", SLI_LABEL];

type LabelMap = BTreeMap<String, String>;

#[derive(Serialize, JsonSchema)]
pub(super) struct SloStatuses {
    slos: Vec<SloStatus>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ChangedSlos {
    /// `SERVICE/NAME` of each.
    slos: Vec<String>,
}

/// An SLO with its current state.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct SloStatus {
    service: String,
    name: String,
    description: String,
    labels: LabelMap,
    objective: f64,
    period_seconds: i64,
    /// The beginning of the period in Unix seconds, if it follows a calendar or was given in `since`.
    period_start: Option<i64>,
    /// The time zone of that calendar.
    time_zone: Option<String>,
    interval_seconds: i64,
    state: SloState,
    /// Whether the SLI is evaluated over each window, because its intervals do not add up or were not recorded.
    reads_whole_windows: bool,
    /// One entry for each series of the SLI that had events in the period. Without `time`, it is empty until the history is
    /// backfilled.
    series: Vec<SeriesStatus>,
    /// The values of `sloth_severity` of the firing alerts.
    firing: Vec<String>,
    /// The fraction of the history that is backfilled. `None` if no node evaluates the SLO at the moment.
    backfilled: Option<f64>,
    error: Option<String>,
    /// `$window` stands for a range.
    error_ratio_query: String,
    exemplar_query: String,
}

/// The first of these that applies.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum SloState {
    Error,
    InvalidData,
    Firing,
    NoData,
    Ok,
}

/// The results of the queries of one SLO.
#[derive(Default)]
struct Measured {
    period: BTreeMap<LabelMap, f64>,
    recent: BTreeMap<LabelMap, f64>,
    coverage: BTreeMap<LabelMap, f64>,
    has_no_data: bool,
    is_invalid: bool,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "SloSeries")]
struct SeriesStatus {
    labels: LabelMap,
    attainment: f64,
    budget_remaining: f64,
    /// With `since`, the fraction of the period's hours for which the SLI has data.
    #[serde(skip_serializing_if = "Option::is_none")]
    coverage: Option<f64>,
    /// `None` without events in the window.
    burn_rate: Option<f64>,
    /// The values of `sloth_severity` of its own firing alerts.
    firing: Vec<String>,
}

/// The SLO in a path, which may also contain the tenant.
#[derive(Deserialize)]
pub(super) struct SloPath {
    service: String,
    name: String,
}

impl SloPath {
    fn id(&self) -> String {
        format!("{}/{}", self.service, self.name)
    }

    fn not_found(&self) -> ApiError {
        ApiError::not_found(format!("SLO {} not found", self.id()))
    }
}

impl Alerting {
    async fn slo_groups(
        &self,
        tenant: &TenantId,
        consistency: ReadConsistency,
    ) -> Result<Vec<StoredGroup>, ApiError> {
        let mut groups: Vec<StoredGroup> =
            read_tenant_store(&self.notification, tenant, TenantRequest::Rules, consistency).await?;
        groups.retain(|stored| stored.name.namespace == SLO_NAMESPACE);
        Ok(groups)
    }

    /// The tenant's SLOs whose groups are wanted.
    async fn slos(
        &self,
        tenant: &TenantId,
        consistency: ReadConsistency,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Slo>, ApiError> {
        let groups = self.slo_groups(tenant, consistency).await?;
        let wanted = groups.iter().filter(|stored| is_wanted(&stored.name.group));
        Ok(wanted.filter_map(|stored| work::unmetered(|| stored.slo())).collect())
    }

    /// The ID of each SLO of a tenant, with the query for its exemplars.
    ///
    /// # Errors
    ///
    /// If no replica of the tenant's shard responds.
    pub async fn slo_exemplar_queries(&self, tenant: &TenantId) -> Result<Vec<(String, String)>, ApiError> {
        let slos = self.slos(tenant, ReadConsistency::LeaderOrReplica, |_| true).await?;
        Ok(slos.iter().map(|slo| (slo.id(), work::unmetered(|| slo.exemplar_query()))).collect())
    }

    /// The matchers of the metric names that a tenant's SLOs read, each once.
    ///
    /// # Errors
    ///
    /// If no replica of the tenant's shard responds.
    pub async fn slo_input_metrics(&self, tenant: &TenantId) -> Result<Vec<Matcher>, ApiError> {
        let slos = self.slos(tenant, ReadConsistency::LeaderOrReplica, |_| true).await?;
        let all = slos.iter().flat_map(|slo| work::unmetered(|| slo.input_metrics()));
        Ok(BTreeMap::from_iter(all.map(|matcher| (format!("{matcher:?}"), matcher))).into_values().collect())
    }

    /// The warnings about ingest rules that remove what the SLI needs.
    fn slo_removals(&self, tenant: &TenantId, slo: &Slo) -> BTreeSet<String> {
        let group = work::unmetered(|| slo.history_group(false));
        self.evaluation.querier.removal_warnings(tenant, &group)
    }

    /// The value of each series of a query about an SLO.
    async fn slo_values(
        &self,
        (tenant, caller): (&TenantId, &Caller),
        text: &str,
        time: TimestampMs,
    ) -> Result<BTreeMap<LabelMap, f64>, String> {
        let query = RuleQuery { caller: Some(caller), ..RuleQuery::instant(text, time) };
        let samples = match self.evaluation.querier.query(tenant, query).await {
            RuleQueryResult::Complete(Value::Vector(samples)) => samples,
            RuleQueryResult::Complete(_) => Vec::new(),
            RuleQueryResult::Incomplete(reason) | RuleQueryResult::Failed(reason) => return Err(reason),
        };
        let ratios = samples.into_iter().filter_map(|sample| {
            let SampleValue::Float(ratio) = sample.value else { return None };
            let labels =
                sample.labels.iter().filter(|(name, _)| !OWN_LABELS.contains(name) && *name != METRIC_NAME);
            Some((labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(), ratio))
        });
        Ok(ratios.collect())
    }

    async fn measure_slo(
        &self,
        reader: (&TenantId, &Caller),
        measurement: &Measurement<'_>,
        period_ms: &Range<i64>,
        with_coverage: bool,
    ) -> Result<Measured, String> {
        let values = async |text: String| self.slo_values(reader, &text, TimestampMs(period_ms.end)).await;
        let (period, recent, absent, invalid) = tokio::try_join!(
            values(measurement.error_ratio_query(&format_duration(period_ms.end - period_ms.start))),
            values(measurement.error_ratio_query(BURN_RATE_WINDOW)),
            values(measurement.no_data_query()),
            values(measurement.invalid_data_query()),
        )?;
        let coverage = if with_coverage {
            values(measurement.coverage_query(period_ms.end - period_ms.start)).await?
        } else {
            BTreeMap::new()
        };
        Ok(Measured {
            period,
            recent,
            coverage,
            has_no_data: !absent.is_empty(),
            is_invalid: !invalid.is_empty(),
        })
    }

    /// The measurement for a period that begins at a time. The history reaches back only one period from when the SLO was stored.
    async fn measurement_at<'a>(
        &self,
        reader: (&TenantId, &Caller),
        (slo, report): (&'a Slo, Option<&GroupReport>),
        start_ms: i64,
    ) -> Measurement<'a> {
        let measurement = work::unmetered(|| slo.measurement());
        let history = report.and_then(|report| report.history.as_ref());
        let is_recomputed = start_ms >= self.now().0 - slo.history_ms() - CURRENT_MS;
        if is_recomputed
            && history.is_some_and(|history| history.start.0 <= start_ms && history.end.0 <= start_ms)
        {
            return measurement;
        }

        // Older events may have gaps or be outdated. They count only if the source has expired before them.
        let from_source = work::unmetered(|| slo.measurement().without_events());
        let has_result = async |query: String, after_ms: i64| {
            let values = self.slo_values(reader, &query, TimestampMs(start_ms + after_ms)).await;
            values.is_ok_and(|series| !series.is_empty())
        };
        let has_only_events = history.is_none_or(|history| history.end <= history.start)
            && has_result(measurement.recorded_events_query(), slo.interval_ms()).await
            && has_result(from_source.no_data_query(), 0).await;
        if has_only_events { measurement } else { from_source }
    }

    /// The state now, or at a time. `start` replaces the beginning of the SLO's own period.
    async fn slo_status(
        &self,
        reader: (&TenantId, &Caller),
        (slo, report): (&Slo, Option<&GroupReport>),
        start: Option<TimestampMs>,
        time: Option<TimestampMs>,
    ) -> SloStatus {
        let end_ms = time.unwrap_or_else(|| self.now()).0;
        let period_ms = start.map_or_else(|| slo.period_start_ms(end_ms), |start| start.0)..end_ms;
        let measurement = match time {
            Some(_) => self.measurement_at(reader, (slo, report), period_ms.start).await,
            None => work::unmetered(|| slo.measurement()),
        };
        let history = report.and_then(|report| report.history.as_ref());
        let is_partial = time.is_none() && history.is_some_and(|left| left.start < left.end);
        let measured = self.measure_slo(reader, &measurement, &period_ms, start.is_some()).await;
        let query_error = measured.as_ref().err().cloned();
        let Measured { period, recent, coverage, has_no_data, is_invalid } = measured.unwrap_or_default();

        let rules = report.map_or(&[][..], |report| &report.state.rules);
        let alerts =
            rules.iter().flat_map(|rule| rule.alerts.values()).filter(|alert| alert.state.is_firing());
        let alerts = Vec::from_iter(alerts.map(|alert| &alert.labels));
        let firing = severities(alerts.iter().copied());

        // An alert about missing data, or one that overrides a label of the SLI, counts for all series.
        let of_all = Vec::from_iter(
            alerts.iter().filter(|alert| !period.keys().any(|own| is_about(alert, own))).copied(),
        );
        // Requests in flight can make a valid ratio slightly negative.
        let floor = if is_invalid { f64::NEG_INFINITY } else { 0.0 };
        let series = period.iter().filter(|_| !is_partial).map(|(labels, ratio)| {
            let own = alerts.iter().filter(|alert| is_about(alert, labels));
            SeriesStatus {
                labels: labels.clone(),
                attainment: 1.0 - ratio.max(floor),
                budget_remaining: 1.0 - ratio.max(floor) / slo.error_budget(),
                coverage: start.map(|_| coverage.get(labels).copied().unwrap_or(0.0)),
                burn_rate: recent.get(labels).map(|ratio| ratio.max(floor) / slo.error_budget()),
                firing: severities(own.chain(&of_all).copied()),
            }
        });

        let rule_error = rules.iter().find_map(|rule| match &rule.health {
            RuleHealth::Failed(reason) => Some(reason.clone()),
            _ => None,
        });
        let history_error = || Some(format!("cannot backfill the history: {}", history?.error.as_ref()?));
        let removal = || self.slo_removals(reader.0, slo).pop_first();
        let recomputation_error =
            || Some(format!("cannot recompute late samples: {}", report?.recomputation_error.as_ref()?));
        let error =
            query_error.or(rule_error).or_else(history_error).or_else(recomputation_error).or_else(removal);
        let state = match () {
            () if error.is_some() => SloState::Error,
            () if is_invalid => SloState::InvalidData,
            () if firing.iter().any(|severity| severity != "no_data") => SloState::Firing,
            () if has_no_data => SloState::NoData,
            () => SloState::Ok,
        };

        SloStatus {
            service: slo.service().to_owned(),
            name: slo.name().to_owned(),
            description: slo.description().to_owned(),
            labels: slo.labels().clone(),
            objective: slo.objective(),
            period_seconds: slo.period_ms() / 1000,
            period_start: (start.is_some() || slo.calendar().is_some()).then_some(period_ms.start / 1000),
            time_zone: slo.calendar().map(|calendar| calendar.time_zone().to_owned()),
            interval_seconds: slo.interval_ms() / 1000,
            state,
            reads_whole_windows: measurement.reads_whole_windows(),
            series: series.collect(),
            firing,
            backfilled: history
                .map(|left| 1.0 - (left.end.0 - left.start.0).max(0) as f64 / slo.history_ms() as f64),
            error,
            error_ratio_query: measurement.error_ratio_query("$window"),
            exemplar_query: work::unmetered(|| slo.exemplar_query()),
        }
    }
}

/// Whether an alert has all labels of a series of the SLI.
fn is_about(alert: &Labels, series: &LabelMap) -> bool {
    series.iter().all(|(name, value)| alert.get(name) == Some(value))
}

/// The distinct severities of alerts.
fn severities<'a>(alerts: impl Iterator<Item = &'a Labels>) -> Vec<String> {
    let distinct = BTreeSet::from_iter(alerts.filter_map(|alert| alert.get("sloth_severity")));
    distinct.into_iter().map(str::to_owned).collect()
}

/// `GET /api/v1/slos`: the state of all SLOs, or of those with this `service` and `name`, now or at `time`.
pub(super) async fn list(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    params: Params,
) -> Result<Response, ApiError> {
    let (charge, time) = (Charge::new(&tenant, &caller, Resource::Queries), params.time("time")?);
    let start = params.time("since")?;
    if start.is_some_and(|start| {
        time.is_none_or(|time| !(1..=RANGE_MS_MAX).contains(&time.0.saturating_sub(start.0)))
    }) {
        return Err(ApiError::parameter(
            "since",
            "expected a time within ten years before the parameter time",
        ));
    }
    alerting.evaluation.limiter.admit(&charge)?;
    let wanted = ["service", "name"].map(|name| params.get(name));
    let is_wanted =
        |id: &str| id.split('/').zip(wanted).all(|(part, wanted)| wanted.is_none_or(|wanted| wanted == part));
    let slos = alerting.slos(&tenant.id, requested_consistency(&params), is_wanted).await?;
    alerting.evaluation.limiter.charge(&charge, slos.len());
    let (reports, mut missing) =
        alerting.client.call_all::<Vec<GroupReport>>(&AlertingRequest::States(tenant.id.clone())).await?;
    let reports = reports.iter().flatten().filter(|report| report.name.namespace == SLO_NAMESPACE);
    let reports: BTreeMap<&str, &GroupReport> = reports.map(|report| (&*report.name.group, report)).collect();
    // Without its report, an SLO would not show that it fires.
    if slos.iter().all(|slo| reports.contains_key(&*slo.id())) {
        missing.clear();
    }
    params.check_complete(&missing)?;

    let statuses: Vec<_> = slos
        .iter()
        .map(|slo| {
            alerting.slo_status((&tenant.id, &caller), (slo, reports.get(&*slo.id()).copied()), start, time)
        })
        .collect();
    let slos: Vec<SloStatus> = futures::stream::iter(statuses).buffered(QUERY_CONCURRENCY).collect().await;
    Ok(success_of(&SloStatuses { slos }, &Warnings { missing, ..Warnings::default() }))
}

/// `GET /api/v1/slos/{service}/{name}`: the definition, in Sloth's format.
pub(super) async fn show(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(path): Path<SloPath>,
    params: Params,
) -> Result<Response, ApiError> {
    let id = path.id();
    let groups = alerting.slo_groups(&tenant.id, requested_consistency(&params)).await?;
    let stored = groups.iter().find(|stored| stored.name.group == id).ok_or_else(|| path.not_found())?;
    let slo = work::unmetered(|| stored.slo()).ok_or_else(|| path.not_found())?;
    Ok(tagged_yaml(slo.to_yaml(), &stored.document))
}

/// `POST /api/v1/slos`: stores the SLOs of the YAML documents in the body. If one is invalid, none is stored.
pub(super) async fn set(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    caller: Caller,
    audit: AuditNote,
    precondition: Precondition,
    TextBody(text): TextBody,
) -> Result<Response, ApiError> {
    let slos = parse_slos(&text);
    work::check()?;
    let slos = slos.map_err(ApiError::bad_data)?;
    audit.set_object(Vec::from_iter(slos.iter().map(Slo::id)).join(", "));
    if slos.len() > 1 && matches!(precondition, Precondition::OneOf(_)) {
        return Err(ApiError::bad_data("an edit takes one SLO: create the others separately"));
    }

    let mut stored = Vec::new();
    let mut warnings = Vec::new();
    for slo in slos {
        let (namespace, text) = (SLO_NAMESPACE.to_owned(), slo.stored_group());
        work::check()?;
        let request = TenantRequest::SetRules {
            namespace,
            text,
            by: caller.name.clone(),
            precondition: precondition.clone(),
        };
        alerting.client.call_tenant_store::<()>(&tenant.id, request).await??;
        stored.push(slo.id());

        let removals = alerting.slo_removals(&tenant.id, &slo);
        warnings.extend(removals.iter().map(|removal| format!("SLO {}: {removal}", slo.id())));
    }
    Ok(success_of(&ChangedSlos { slos: stored }, &Warnings { warnings, ..Warnings::default() }))
}

/// `DELETE /api/v1/slos/{service}/{name}`: keeps the recorded series.
pub(super) async fn delete(
    State(alerting): State<Arc<Alerting>>,
    Tenant(tenant): Tenant,
    Path(path): Path<SloPath>,
    caller: Caller,
    precondition: Precondition,
) -> Result<Response, ApiError> {
    let request = TenantRequest::DeleteRules {
        namespace: SLO_NAMESPACE.to_owned(),
        group: Some(path.id()),
        by: caller.name,
        precondition,
    };
    match alerting.client.call_tenant_store::<usize>(&tenant.id, request).await?? {
        0 => Err(path.not_found()),
        _ => Ok(success_of(&ChangedSlos { slos: vec![path.id()] }, &Warnings::default())),
    }
}
