//! HTTP API for deleting and erasing series. Like a change of retention, it needs the permission to change the cluster, and
//! no flag.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use saturn_api::parameters::{DRY_RUN, flag, text, time};
use saturn_api::{
    ApiError, AuditNote, Caller, Endpoint, Filtering, Params, Permission, RouteGroup, Routes, Tenant,
    UrlParams, Warnings, form_routes, message_response, region_endpoint, success_of,
};
use saturn_cluster::Serving;
use saturn_cluster::clock::rfc3339;
use saturn_model::{ErasedSeries, METRIC_NAME, Matcher, Selection, TenantId, TimestampMs};
use saturn_proto::report::{ErasureReport, SeriesDeletionReport};
use saturn_ring::AccessScope;
use uuid::Uuid;

use super::record::Erasure;
use super::{Eraser, ErasureRequest, HOME, SERVICE};
use crate::admin::storage::{WIDENED, selections};

/// Maximum number of series that a report counts for each selector.
const COUNTED_MAX: usize = 100_000;
const EXAMPLES: usize = 5;
/// A series with a sample of at most this age is active.
const ACTIVE_MS: i64 = 300_000;

type Service = State<Arc<Eraser>>;

pub(crate) fn routes(eraser: &Arc<Eraser>) -> Vec<RouteGroup> {
    let delete_endpoint =
        Endpoint::post("/api/v1/admin/tenants/{name}/series/delete", "Deletes or erases series.")
            .parameters(&[
                text("name", "The tenant.").in_path(),
                text("match[]", "A series selector.").required().repeated(),
                time("start", "The first sample to delete."),
                time("end", "The last one."),
                flag("erase", "Begins to remove the series from all files and backups."),
                DRY_RUN,
            ])
            .returns::<SeriesDeletionReport>();
    let list_endpoint =
        Endpoint::get("/api/v1/admin/erasures", "Lists the erasures, and when each copy was done.")
            .parameters(&[text("tenant", "Returns only those of this tenant.")])
            .returns::<Vec<ErasureReport>>();
    let routes = Routes::new().route(delete, delete_endpoint).route(list, list_endpoint);
    let routes = form_routes(routes.each(|endpoint| endpoint.manual("operate/deletion.md")));
    vec![RouteGroup::new(Permission::Operate, Filtering::Rejected, routes.with_state(Arc::clone(eraser)))]
}

/// The route for the other region of a tenant.
pub(crate) fn region_routes(eraser: &Arc<Eraser>) -> Vec<RouteGroup> {
    let endpoint =
        region_endpoint(Endpoint::get("/api/v1/region/erasures", "Returns the erasures of a tenant."));
    let routes = Routes::new().route(list_for_region, endpoint).with_state(Arc::clone(eraser));
    vec![RouteGroup::new(Permission::Tenant(AccessScope::Rules), Filtering::Rejected, routes).root_only()]
}

async fn erasures(serving: &Serving, tenant: Option<TenantId>) -> Result<Vec<Erasure>, ApiError> {
    Ok(serving.cluster.call_leader_json(SERVICE, HOME, &ErasureRequest::List(tenant)).await?)
}

async fn list(State(eraser): Service, params: Params) -> Result<Response, ApiError> {
    let tenant = params.get("tenant").map(TenantId::new).transpose();
    let tenant = tenant.map_err(|error| ApiError::parameter("tenant", &error.to_string()))?;
    let all = erasures(&*eraser.node.state.serving()?, tenant).await?;
    Ok(success_of(&Vec::from_iter(all.into_iter().map(|erasure| erasure.report)), &Warnings::default()))
}

async fn list_for_region(
    State(eraser): Service,
    Tenant(tenant): Tenant,
    UrlParams(params): UrlParams,
) -> Result<Response, ApiError> {
    eraser.replicator.check_request(&params)?;
    let all = erasures(&*eraser.node.state.serving()?, Some(tenant.id.clone())).await?;
    Ok(message_response(&serde_json::to_string(&all).map_err(|error| ApiError::internal(error.to_string()))?))
}

fn format_selector(matchers: &[Matcher]) -> String {
    format!("{{{}}}", Vec::from_iter(matchers.iter().map(|matcher| format!("{matcher:?}"))).join(", "))
}

async fn delete(
    State(eraser): Service,
    Path(name): Path<String>,
    caller: Caller,
    note: AuditNote,
    params: Params,
) -> Result<Response, ApiError> {
    // Until it is known to be no erasure, nor the preview of one, the request may name what must not be kept.
    note.conceal_selectors("(concealed)".to_owned());
    let (erases, is_dry_run) = (params.flag("erase")?, params.flag("dry_run")?);
    let tenant = TenantId::new(&name).map_err(|error| ApiError::parameter("name", &error.to_string()))?;
    note.set_tenants([&tenant]);

    let serving = eraser.node.state.serving()?;
    let selections = selections(&tenant, &params)?;
    if let Some(error) = serving.coordinator.tenant(&tenant).standby_error() {
        return Err(ApiError::conflict(error));
    }

    let series = if erases { Some(eraser.check(&serving, &params, &selections).await?) } else { None };
    let mut report = eraser.count(&selections).await?;
    if !serving.cluster.cut_periods(&selections[0]).is_empty() {
        report.notes.push(WIDENED.to_owned());
    }
    let names_metric =
        |selection: &Selection| selection.matchers.iter().any(|matcher| matcher.name() == METRIC_NAME);
    if erases && selections.iter().any(names_metric) {
        report.notes.push(
            "recorded series, alerts and usage with these labels stay, unless the selector has no metric name".to_owned(),
        );
    }
    if erases && eraser.archiver.is_some() {
        report.notes.push("afterwards, the archive cannot restore any tenant to an earlier time".to_owned());
    }

    match series {
        _ if is_dry_run => {}
        None => {
            note.conceal_selectors(Vec::from_iter(params.all("match[]")).join(" "));
            eraser.replicator.delete_series(&tenant, &selections).await?;
        }
        Some(series) => {
            let erasure = eraser.begin(&serving, series, &caller.name).await?;
            note.conceal_selectors(erasure.selectors.join(" "));
            report.erasure = Some(erasure);
        }
    }
    Ok(success_of(&report, &Warnings::default()))
}

impl Eraser {
    /// Checks that an erasure can finish, and conceals its selectors.
    async fn check(
        &self,
        serving: &Serving,
        params: &Params,
        selections: &[Selection],
    ) -> Result<ErasedSeries, ApiError> {
        if params.get("start").or(params.get("end")).is_some() {
            return Err(ApiError::bad_data("an erasure removes whole series, so it takes no start or end"));
        }
        let conceal = |matcher: &Matcher| {
            matcher.concealed().ok_or_else(|| {
                let name = matcher.name();
                ApiError::bad_data(format!(
                    "the record of the erasure would keep the pattern for {name}: list the values instead, as in {name}=~\"a|b\""
                ))
            })
        };
        let selectors = selections.iter().map(|selection| selection.matchers.iter().map(conceal).collect());
        let series = ErasedSeries {
            tenant: selections[0].tenant.clone(),
            selectors: selectors.collect::<Result<_, _>>()?,
        };

        serving.cluster.check_erasure(&series)?;
        if matches!(self.erasures_of_peer(serving, &series.tenant).await, Ok(None)) {
            return Err(ApiError::conflict(
                "cannot erase series until the tenant's standby region runs this version of saturn (err-saturn-upgrade-incomplete)",
            ));
        }
        Ok(series)
    }

    async fn count(&self, selections: &[Selection]) -> Result<SeriesDeletionReport, ApiError> {
        let (stored, recent) = (self.stored_series(), TimestampMs(self.node.clock.now_ms() - ACTIVE_MS));
        let mut report = SeriesDeletionReport::default();
        let (mut all, mut active) = (BTreeSet::new(), BTreeSet::new());
        for selection in selections {
            let (series, is_truncated) = stored.labels(selection, COUNTED_MAX).await?;
            report.is_truncated |= is_truncated;
            if selection.end >= recent && !is_truncated {
                let recently = Selection { start: selection.start.max(recent), ..selection.clone() };
                active.extend(stored.samples(&recently, None).await?.into_iter().map(|series| series.labels));
            }
            all.extend(series);
        }

        all.iter().for_each(|labels| *report.series.entry(labels.metric_name().to_owned()).or_default() += 1);
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        report.examples =
            all.iter().take(EXAMPLES).map(|labels| labels.iter().map(owned).collect()).collect();
        report.active_series = active.len() as u64;
        Ok(report)
    }

    async fn begin(
        &self,
        serving: &Serving,
        series: ErasedSeries,
        by: &str,
    ) -> Result<ErasureReport, ApiError> {
        let report = ErasureReport {
            id: Uuid::new_v4().simple().to_string()[..12].to_owned(),
            tenant: series.tenant.to_string(),
            selectors: series.selectors.iter().map(|matchers| format_selector(matchers)).collect(),
            by: by.to_owned(),
            requested: rfc3339(self.node.clock.now_ms()),
            finished: None,
            copies: Vec::new(),
        };
        let copies = self.copies(serving, &series.tenant)?;
        let request = ErasureRequest::Begin(Box::new(Erasure::new(series, report, &copies)));
        let stored: Erasure = serving.cluster.call_leader_json(SERVICE, HOME, &request).await?;
        Ok(stored.report)
    }
}
