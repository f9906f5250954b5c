//! Lists of series, labels, exemplars and metadata across regions.

use std::collections::{BTreeMap, BTreeSet};

use saturn_api::Regions;
use saturn_cluster::Serving;
use saturn_model::{Exemplar, Labels, LimitedList, Matcher, MetricMetadata, Selection, TimestampMs};
use saturn_promql::swap_source_label;
use saturn_proto::convert;
use saturn_proto::region::list_request::Kind;
use saturn_proto::region::{Holding, ListRequest, ListResponse};
use saturn_replication::{ListBounds, ReadError, ReadResult};

use super::parts::LocalRead;
use super::sources::{Reader, Reply, Source};
use crate::admission::QueryContext;
use crate::error::QueryError;
use crate::fanout::{QuorumSource, describe_missing, no_shard_responded};
use crate::frontend::Frontend;

/// The kind of list that a request asks for.
pub(crate) struct ListQuery {
    pub(crate) kind: Kind,
    /// The name of the label, or of the metric whose metadata is wanted.
    pub(crate) name: String,
    pub(crate) selectors: Vec<Vec<Matcher>>,
    pub(crate) range: (TimestampMs, TimestampMs),
    pub(crate) limit: usize,
}

/// The merged lists of all sources.
#[derive(Default)]
pub(crate) struct Lists {
    /// Label names or values.
    pub(crate) strings: BTreeSet<String>,
    /// Series, with their exemplars if those are listed.
    pub(crate) series: BTreeMap<Labels, BTreeSet<Exemplar>>,
    pub(crate) metadata: Vec<MetricMetadata>,
    pub(crate) is_truncated: bool,
    pub(crate) missing: Vec<String>,
    /// Omissions that do not make the lists incomplete.
    pub(crate) warnings: Vec<String>,
}

impl Reply for ListResponse {
    fn status(&mut self) -> (Holding, &mut Vec<String>) {
        (self.holding(), &mut self.missing)
    }
}

/// Lists the data of the regions `homes`.
pub(crate) async fn list_regions(
    local: (&Serving, &Frontend<QuorumSource>, &Regions),
    (context, homes): (&QueryContext, &BTreeSet<String>),
    query: ListQuery,
) -> Result<Lists, QueryError> {
    context.check_for_regions()?;
    let (serving, _, regions) = local;
    let (mut lists, mut calls) = (Lists::default(), Vec::new());
    for source in Source::all(regions, &context.tenants, homes) {
        let request = ListRequest {
            home: source.home.clone(),
            home_cluster: source.holders.home_cluster,
            kind: query.kind.into(),
            name: match query.kind {
                Kind::LabelValues => swap_source_label(&query.name, &source.labels()),
                _ => query.name.clone(),
            },
            selectors: source.selectors(&query.selectors),
            start_ms: query.range.0.0,
            end_ms: query.range.1.0,
            limit: query.limit as u64,
        };
        let own = source
            .labels()
            .into_iter()
            .find(|(name, _)| query.kind == Kind::LabelValues && *name == query.name);
        match own.map(|(_, value)| value.to_owned()) {
            _ if request.selectors.is_empty() => {}
            Some(value) => _ = lists.strings.insert(value),
            None => calls.push((source, request, ())),
        }
    }
    let add = |source: &Source, (), response: ListResponse| {
        let invalid = |error| QueryError::Unavailable(format!("region {}: {error}", source.home));
        lists.is_truncated |= response.is_truncated;
        lists.metadata.extend(response.metadata.iter().map(convert::metadata_from_message));
        if query.kind == Kind::LabelNames && !response.items.is_empty() {
            lists.strings.extend(source.labels().into_iter().map(|(name, _)| name.to_owned()));
            lists.strings.extend(response.items.iter().map(|name| swap_source_label(name, &source.labels())));
        }
        if matches!(query.kind, Kind::LabelNames | Kind::LabelValues) {
            lists.strings.extend(response.items);
            return Ok(());
        }
        let series = response.items.iter().map(|text| Ok(source.label(&convert::labels_from_text(text)?)));
        let series: Vec<Labels> = series.collect::<Result<_, _>>().map_err(invalid)?;
        for message in &response.exemplars {
            if let Some(labels) = series.get(message.series as usize) {
                let exemplar = convert::exemplar_from_message(message).map_err(invalid)?;
                lists.series.entry(labels.clone()).or_default().insert(exemplar);
            }
        }
        series.into_iter().for_each(|labels| _ = lists.series.entry(labels).or_default());
        Ok(())
    };
    let list = |tenant, request| async move {
        let read = LocalRead::new(serving.coordinator.tenant(&tenant), context, Default::default());
        Ok(list_locally(local, read, request).await?)
    };
    let (timeout, bytes_max) = (context.limits.query_timeout, context.limits.query_memory_max);
    let omissions = Reader { regions, path: "list", timeout, bytes_max }.read_all(calls, list, add).await?;

    lists.missing = omissions.missing;
    lists.warnings.extend(omissions.warnings);
    lists.warnings.extend(context.tenants.iter().flat_map(|tenant| regions.unselected_homes(tenant, homes)));
    Ok(lists)
}

/// Lists this region's data, unless it does not hold the data that the request asks for.
pub(crate) async fn list_locally(
    (serving, frontend, regions): (&Serving, &Frontend<QuorumSource>, &Regions),
    read: LocalRead,
    request: ListRequest,
) -> Result<ListResponse, QueryError> {
    let holding = regions.holding(&read.tenant, &request.home, request.home_cluster);
    let mut response = ListResponse { holding: holding.into(), ..ListResponse::default() };
    if holding == Holding::Nothing {
        return Ok(response);
    }
    let (filters, coordinator) = (read.filters(&request.selectors)?, &serving.coordinator);
    let (_permit, budget) = (frontend.admit(&read.context).await?, frontend.budget(&read.context.limits));
    let bounds =
        || ListBounds { limit: usize::try_from(request.limit).unwrap_or(usize::MAX), budget: &budget };
    let (start, end) = (TimestampMs(request.start_ms), TimestampMs(request.end_ms));
    let mut listing = Listing { response: &mut response, shards: read.tenant.read_shards.len() };
    let selection =
        |matchers| Selection { tenant: read.tenant.id.clone(), matchers, start, end, windows: None };
    for selection in frontend.with_aliases(filters.alternatives().iter().cloned().map(selection).collect())? {
        frontend.queried_metrics.observe_listing(&selection, request.kind(), &request.name);
        match request.kind() {
            Kind::Series => listing.add(coordinator.series(&selection, bounds()).await, |labels| {
                labels.as_encoded().to_owned()
            })?,
            Kind::LabelNames => {
                listing.add(coordinator.label_names(&selection, bounds()).await, |name| name)?
            }
            Kind::LabelValues => listing
                .add(coordinator.label_values(&selection, &request.name, bounds()).await, |value| value)?,
            Kind::Exemplars => {
                for series in listing.value(coordinator.exemplars(&selection, &budget).await)? {
                    let ListResponse { items, exemplars, .. } = &mut *listing.response;
                    let index = u32::try_from(items.len()).unwrap_or(u32::MAX);
                    exemplars.extend(
                        series.exemplars.iter().map(|exemplar| convert::exemplar_to_message(index, exemplar)),
                    );
                    items.push(series.labels.as_encoded().to_owned());
                }
            }
            // Label filters cannot restrict metadata.
            Kind::Metadata if !selection.matchers.is_empty() => {}
            Kind::Metadata => {
                let metric = Some(request.name.as_str()).filter(|name| !name.is_empty());
                let metadata =
                    listing.value(coordinator.metadata(&selection.tenant, metric, bounds()).await)?;
                listing.response.metadata.extend(metadata.items.iter().map(convert::metadata_to_message));
            }
            Kind::Unknown => {
                return Err(QueryError::Invalid {
                    parameter: "kind",
                    reason: "unknown kind of list: upgrade this region".into(),
                });
            }
        }
    }
    Ok(response)
}

/// Collects local reads in a response.
struct Listing<'a> {
    response: &'a mut ListResponse,
    /// The number of shards that each read asks.
    shards: usize,
}

impl Listing<'_> {
    fn value<T>(&mut self, result: Result<ReadResult<T>, ReadError>) -> Result<T, QueryError> {
        let ReadResult { value, completeness } = result.map_err(|error| match error {
            ReadError::TooManySeries { .. } | ReadError::OverBudget(_) => {
                QueryError::Execution(error.to_string())
            }
            other => QueryError::Unavailable(other.to_string()),
        })?;
        if no_shard_responded(&completeness, self.shards) {
            return Err(QueryError::Unavailable(describe_missing(&completeness).join("; ")));
        }
        self.response.missing.extend(describe_missing(&completeness));
        Ok(value)
    }

    fn add<T>(
        &mut self,
        result: Result<ReadResult<LimitedList<T>>, ReadError>,
        text: fn(T) -> String,
    ) -> Result<(), QueryError> {
        let LimitedList { items, truncated } = self.value(result)?;
        self.response.items.extend(items.into_iter().map(text));
        self.response.is_truncated |= truncated;
        Ok(())
    }
}
