//! The sources of a read across regions. Each is one tenant's data of one home region, and is read exactly once.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::StatusCode;
use futures::{StreamExt as _, stream};
use prost::Message;
use saturn_api::{Holder, Holders, REGION_LABEL, RegionCall, Regions, TENANT_LABEL, encode_message};
use saturn_model::{Labels, Matcher, TenantId};
use saturn_promql::{swap_source_label, without_source_labels};
use saturn_proto::convert;
use saturn_proto::region::{Holding, Selector};
use tracing::{Instrument as _, info_span};

use crate::error::QueryError;
use crate::tenants::with_tenant_label;

/// Number of sources that one request reads concurrently.
const CONCURRENCY: usize = 64;
/// Identifies the response to a key that is limited to other tenants.
const TENANT_FORBIDDEN: &str = "err-saturn-tenant-forbidden";

/// One tenant's data of one region.
pub(super) struct Source {
    pub(super) home: String,
    pub(super) tenant: TenantId,
    /// Whether the request has several tenants.
    is_federated: bool,
    /// Its regions are asked in turn.
    pub(super) holders: Holders,
}

impl Source {
    /// The sources of these tenants in the regions `homes`.
    pub(super) fn all(regions: &Regions, tenants: &[TenantId], homes: &BTreeSet<String>) -> Vec<Self> {
        // A tenant and its copy from another region have one name.
        let names = BTreeSet::from_iter(tenants.iter().map(|tenant| regions.global_name(tenant)));
        let pairs = homes.iter().flat_map(|home| names.iter().map(move |tenant| (home, tenant)));
        let source = |(home, tenant): (&String, &TenantId)| Self {
            home: home.clone(),
            tenant: tenant.clone(),
            is_federated: tenants.len() > 1,
            holders: regions.holders(tenant, home),
        };
        pairs.map(source).filter(|source| !source.holders.copies.is_empty()).collect()
    }

    /// The labels that the source's series get.
    pub(super) fn labels(&self) -> Vec<(&'static str, &str)> {
        let tenant = self.is_federated.then(|| (TENANT_LABEL, self.tenant.as_str()));
        [(REGION_LABEL, self.home.as_str())].into_iter().chain(tenant).collect()
    }

    /// Adds the source's labels to those of a series.
    pub(super) fn label(&self, labels: &Labels) -> Labels {
        let mut builder = labels.to_builder();
        if let Some(own) = labels.get(REGION_LABEL) {
            builder.set(&swap_source_label(REGION_LABEL, &self.labels()), own);
        }
        let labels = builder.set(REGION_LABEL, &self.home).build();
        if self.is_federated { with_tenant_label(&labels, &self.tenant) } else { labels }
    }

    /// The selectors that match this source, without their matchers on its labels.
    pub(super) fn selectors(&self, selectors: &[Vec<Matcher>]) -> Vec<Selector> {
        let own = selectors.iter().filter_map(|matchers| without_source_labels(matchers, &self.labels()));
        own.map(|matchers| Selector { matchers: matchers.iter().map(convert::matcher_to_message).collect() })
            .collect()
    }
}

/// The reason why a region has not answered.
pub(super) enum SourceError {
    /// The result lacks the source, unless its standby answers.
    Unavailable(String),
    /// The region's operator does not share the tenant.
    NotShared(String),
    /// The whole request fails.
    Failed(QueryError),
}

/// What the responses of the sources lack.
pub(super) struct Omissions {
    /// Why they are incomplete.
    pub(super) missing: Vec<String>,
    /// The regions that do not share a tenant.
    pub(super) warnings: BTreeSet<String>,
}

/// A region's response to a read.
pub(super) trait Reply: Message + Default {
    /// The region's role for the data, and the reasons why the response is incomplete.
    fn status(&mut self) -> (Holding, &mut Vec<String>);
}

/// Sends one kind of request to sources.
pub(super) struct Reader<'a> {
    pub(super) regions: &'a Regions,
    pub(super) path: &'static str,
    pub(super) timeout: Duration,
    pub(super) bytes_max: usize,
}

impl Reader<'_> {
    /// Sends each source its request, and passes the responses to `add` in the same order. `local` serves the
    /// requests for this region.
    pub(super) async fn read_all<Q: Message + Clone, R: Reply, T, F>(
        &self,
        calls: Vec<(Source, Q, T)>,
        local: impl Fn(TenantId, Q) -> F,
        mut add: impl FnMut(&Source, T, R) -> Result<(), QueryError>,
    ) -> Result<Omissions, QueryError>
    where
        F: Future<Output = Result<R, SourceError>>,
    {
        let (local, mut is_any_available) = (&local, calls.is_empty());
        let reads = calls.into_iter().map(|(source, request, extra)| async move {
            let span = info_span!("read region", region = source.home, tenant = %source.tenant);
            (self.read(&source, request, local).instrument(span).await, source, extra)
        });
        let (mut reads, mut missing) =
            (stream::iter(reads.collect::<Vec<_>>()).buffered(CONCURRENCY), BTreeSet::new());
        let mut warnings = BTreeSet::new();
        while let Some((outcome, source, extra)) = reads.next().await {
            match outcome {
                Ok(mut response) => {
                    is_any_available = true;
                    missing.extend(response.status().1.drain(..));
                    add(&source, extra, response)?;
                }
                Err(SourceError::Unavailable(reason)) => {
                    missing.insert(format!("incomplete result: {reason} (err-saturn-region-unavailable)"));
                }
                Err(SourceError::NotShared(reason)) => {
                    warnings.insert(format!(
                        "the result omits a region that does not share the tenant: {reason}"
                    ));
                }
                Err(SourceError::Failed(error)) => return Err(error),
            }
        }
        let missing = Vec::from_iter(missing);
        if is_any_available {
            return Ok(Omissions { missing, warnings });
        }
        Err(QueryError::Unavailable(Vec::from_iter(missing.into_iter().chain(warnings)).join("; ")))
    }

    /// Asks the holders of a source in turn. A copy counts only if no primary answers.
    async fn read<Q: Message + Clone, R: Reply, F: Future<Output = Result<R, SourceError>>>(
        &self,
        source: &Source,
        request: Q,
        local: &impl Fn(TenantId, Q) -> F,
    ) -> Result<R, SourceError> {
        let mut failures = Vec::new();
        let mut copy = None;
        let mut empty = None;
        let timeout = self.timeout / u32::try_from(source.holders.copies.len()).unwrap_or(1);
        for Holder { region, tenant } in &source.holders.copies {
            let outcome = if self.regions.name().is_ok_and(|own| own == region) {
                let late = |_| Err(SourceError::Unavailable("no response in time".to_owned()));
                let outcome = tokio::time::timeout(timeout, local(tenant.clone(), request.clone())).await;
                outcome.unwrap_or_else(late).map_err(|error| match error {
                    SourceError::Unavailable(reason) => {
                        SourceError::Unavailable(format!("region {region}: {reason}"))
                    }
                    other => other,
                })
            } else {
                self.call(region, tenant, &request, timeout).await
            };
            match outcome {
                Ok(mut response) => {
                    let (holding, missing) = response.status();
                    missing.iter_mut().for_each(|reason| *reason = format!("region {region}: {reason}"));
                    match holding {
                        Holding::Copy => copy = Some((region, response)),
                        Holding::Nothing => empty = Some(response),
                        Holding::Primary => return Ok(response),
                    }
                }
                Err(SourceError::Unavailable(reason)) => failures.push(reason),
                Err(SourceError::NotShared(reason)) if source.holders.is_replicated => failures.push(reason),
                Err(failed) => return Err(failed),
            }
        }
        let Some((region, mut response)) = copy else {
            return empty
                .filter(|_| failures.is_empty())
                .ok_or_else(|| SourceError::Unavailable(failures.join("; ")));
        };
        let cause: String = failures.iter().map(|reason| format!(": {reason}")).collect();
        response.status().1.push(format!(
            "incomplete result: the data of region {} comes from its standby in region {region}, which may lack \
             the latest samples{cause} (err-saturn-region-unavailable)",
            source.home
        ));
        Ok(response)
    }

    async fn call<R: Reply>(
        &self,
        region: &str,
        tenant: &TenantId,
        request: &impl Message,
        timeout: Duration,
    ) -> Result<R, SourceError> {
        let calling = async {
            let link = self.regions.link(region)?;
            let call =
                RegionCall::post(self.path, tenant, encode_message(request), timeout.min(link.timeout()));
            link.call(RegionCall { bytes_max: self.bytes_max, ..call }).await
        };
        calling.await.map_err(|error| match error.status {
            Some(StatusCode::UNPROCESSABLE_ENTITY) => {
                SourceError::Failed(QueryError::Execution(error.to_string()))
            }
            Some(StatusCode::FORBIDDEN) if error.to_string().contains(TENANT_FORBIDDEN) => {
                SourceError::NotShared(error.to_string())
            }
            _ => SourceError::Unavailable(error.to_string()),
        })
    }
}
