//! Splits a request among the tenants that a label of its series chooses.
//!
//! Each part is subject to the limits and settings of its tenant. A sender retries or drops a request as a whole, so
//! whatever concerns one tenant only is reported as rejected samples, and not as a reason to retry. Only a failover is one.
//!
//! A batch for each tenant and shard would have only one or two samples. So all parts whose series are stored unchanged
//! share one write.

mod requests;

use std::sync::Arc;

use axum::http::request::Parts;
use futures::future::{join, join_all};
use saturn_api::{Caller, Charge, Resource, suspension_message};
use saturn_cluster::tenant_directory::TenantLimit;
use saturn_formats::decoders::Points;
use saturn_model::{MemoryReservation, TenantId};
use saturn_replication::RejectedNewSeries;
use saturn_ring::{Grant, TENANTS_MAX, TenantLabel};

use self::requests::{ByValue, Divisible, RemoteWrite, group_points};
use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::writer::{Share, TenantWriter};

/// The name under which samples are counted that the label, or the state of its tenant, has rejected.
const REJECTED_BY_LABEL: &str = "tenant_label";

/// Distributes the series of one request.
pub(crate) struct TenantRouter<'a> {
    /// The writer of the request's own tenant, which gets the series without the label.
    home: &'a TenantWriter,
    request: &'a Parts,
    grant: &'a Grant,
    label: &'a TenantLabel,
    tenants_max: usize,
}

/// The series of a request that have the same value of the label, and that their tenant has admitted.
struct Part<S> {
    writer: TenantWriter,
    charge: Charge,
    series: Vec<S>,
}

/// The reason why a part is not written.
struct Refusal {
    limit: &'static str,
    message: String,
}

impl<'a> TenantRouter<'a> {
    /// Returns `None` unless the caller has a tenant label.
    pub(crate) fn new(home: &'a TenantWriter, request: &'a Parts, caller: &'a Caller) -> Option<Self> {
        let (grant, label) = caller.grant_with_tenant_label()?;
        Some(Self { home, request, grant, label, tenants_max: caller.tenants_max() })
    }

    /// Stores a remote-write 1.0 request. `memory` accounts for it.
    pub(crate) async fn write_request(
        &self,
        request: Vec<u8>,
        memory: MemoryReservation,
    ) -> Result<WriteSummary, IngestError> {
        let (request, groups) = RemoteWrite::group(request, memory, &self.label.name)?;
        self.write(&request, groups).await
    }

    pub(crate) async fn write_points(&self, points: Points) -> Result<WriteSummary, IngestError> {
        let points = Arc::new(points);
        let mut written = self.write(&points, group_points(&points, &self.label.name)).await?;

        let mut skipped = WriteSummary::default();
        skipped.rejects.add_skipped(&points);
        self.home.ingest.metrics.count_samples(&skipped);
        self.home.ingest.metrics.ignored_values.inc_by(points.skipped.ignored as u64);
        written.join(skipped);
        Ok(written)
    }

    /// Fails only if the cluster cannot store a part now.
    async fn write<R: Divisible>(
        &self,
        request: &R,
        groups: ByValue<R::Series>,
    ) -> Result<WriteSummary, IngestError> {
        let mut tenants: Vec<_> = groups.iter().map(|(value, _)| self.tenant_of(value)).collect();
        self.limit_new_tenants(&mut tenants).await;

        let mut all = WriteSummary::default();
        let mut shared = Vec::with_capacity(groups.len());
        let mut separate = Vec::new();
        for (tenant, (_, series)) in tenants.into_iter().zip(groups) {
            let writer = match tenant {
                Ok(tenant) => self.home.for_tenant(&tenant)?,
                Err(refusal) => {
                    all.join(self.reject(&self.home.tenant.id, request.samples(&series), refusal));
                    continue;
                }
            };

            // Tenants fail over one by one, and the sender must keep their samples until all have.
            if self.home.tenant.replication.is_some()
                && let Some(error) = writer.tenant.standby_error()
            {
                return Err(IngestError::unavailable(error));
            }

            let mut charge = Charge::of_tenant(&writer.tenant, Resource::Samples);
            writer.ingest.limits.add_agent(&mut charge, &writer.tenant, self.request);
            if let Some(message) = self.reason_to_refuse(&writer, &charge) {
                let refusal = Refusal { limit: REJECTED_BY_LABEL, message };
                all.join(self.reject(&writer.tenant.id, request.samples(&series), refusal));
            } else if stores_unchanged(&writer) && request.has_only_samples(&writer, &series) {
                shared.push(Part { writer, charge, series });
            } else {
                separate.push(Part { writer, charge, series });
            }
        }

        let (shared, separate) =
            join(self.write_shared(request, &shared), self.write_separately(request, &separate)).await;
        sum([Ok(all), shared, separate])
    }

    async fn write_shared<R: Divisible>(
        &self,
        request: &R,
        parts: &[Part<R::Series>],
    ) -> Result<WriteSummary, IngestError> {
        if parts.is_empty() {
            return Ok(WriteSummary::default());
        }

        let shares: Vec<_> =
            parts.iter().map(|part| Share { tenant: &part.writer.tenant.id, series: &part.series }).collect();
        let mut written = match request.write_shared(self.home, &shares).await {
            // The error may concern a single tenant.
            Err(error) if error.wait_seconds.is_none() => return self.write_separately(request, parts).await,
            written => written?,
        };

        let ingest = &self.home.ingest;
        for part in parts {
            let samples = written.samples_by_tenant.remove(&part.writer.tenant.id);
            ingest.limits.charge(&part.charge, samples.unwrap_or(0));
        }
        ingest.metrics.count_samples(&written);
        Ok(written)
    }

    async fn write_separately<R: Divisible>(
        &self,
        request: &R,
        parts: &[Part<R::Series>],
    ) -> Result<WriteSummary, IngestError> {
        let writes: Vec<_> = parts.iter().map(|part| self.write_part(request, part)).collect();
        sum(join_all(writes).await)
    }

    async fn write_part<R: Divisible>(
        &self,
        request: &R,
        part: &Part<R::Series>,
    ) -> Result<WriteSummary, IngestError> {
        let tenant = &part.writer.tenant.id;
        let mut written = match request.write_alone(&part.writer, &part.series).await {
            Ok(written) => {
                part.writer.charge(&part.charge, &written);
                written
            }
            Err(IngestError { wait_seconds: None, message, .. }) => self.reject(
                tenant,
                request.samples(&part.series),
                Refusal { limit: REJECTED_BY_LABEL, message },
            ),
            Err(error) => return Err(error),
        };

        written.rejects.name_tenant(tenant);
        Ok(written)
    }

    fn tenant_of(&self, value: &str) -> Result<TenantId, Refusal> {
        if value.is_empty() {
            return Ok(self.home.tenant.id.clone());
        }

        let refusal = |reason: String| Refusal {
            limit: REJECTED_BY_LABEL,
            message: format!("label {}: {reason} (err-saturn-tenant-label)", self.label.name),
        };
        let tenant = self.label.tenant_of(value).map_err(|error| refusal(error.to_string()))?;
        if self.label.prefix.is_empty() && !self.grant.covers(&tenant) {
            return Err(refusal(format!("the key may not write tenant {tenant}")));
        }
        Ok(tenant)
    }

    /// Refuses the tenants that do not exist and exceed the limit. Those that the key or the request names are exempt.
    async fn limit_new_tenants(&self, tenants: &mut [Result<TenantId, Refusal>]) {
        let coordinator = &self.home.serving.coordinator;
        let is_limited = |tenant: &TenantId| {
            // A deleted tenant stays suspended, and must not count again.
            !coordinator.tenant(tenant).is_suspended
                && *tenant != self.home.tenant.id
                && !self.grant.tenants.as_ref().is_some_and(|own| own.contains(tenant))
        };
        let limited: Vec<&TenantId> = tenants.iter().flatten().filter(|tenant| is_limited(tenant)).collect();

        let limit = TenantLimit { prefix: self.label.prefix.clone(), tenants_max: self.tenants_max };
        let refused = self.home.serving.cluster.admit_tenants(&limited, &limit).await;
        for outcome in tenants {
            let Ok(tenant) = outcome else { continue };
            if refused.contains(tenant) {
                let message = format!(
                    "cannot create tenant {tenant}: the key has reached its limit of {} tenants (key setting \
                     {TENANTS_MAX}): raise it, or delete unused tenants (err-saturn-tenant-label)",
                    self.tenants_max
                );
                *outcome = Err(Refusal { limit: TENANTS_MAX, message });
            }
        }
    }

    fn reason_to_refuse(&self, writer: &TenantWriter, charge: &Charge) -> Option<String> {
        let tenant = &writer.tenant;
        if tenant.is_suspended {
            return Some(suspension_message(&tenant.id));
        }

        let limits = &self.home.ingest.limits;
        let over_limit = || limits.admit(charge).and_then(|()| limits.check_stored(tenant)).err();
        tenant.standby_error().or_else(|| over_limit().map(|error| error.to_string()))
    }

    fn reject(&self, tenant: &TenantId, samples: usize, Refusal { limit, message }: Refusal) -> WriteSummary {
        let mut written = WriteSummary::default();
        written.rejects.add_several(samples.max(1), &[message]);
        written.rejects.assign_tenant(tenant);

        let ingest = &self.home.ingest;
        ingest.metrics.count_samples(&written);
        let rejected = RejectedNewSeries { samples, limit: limit.to_owned(), ..RejectedNewSeries::default() };
        ingest.limits.count_rejected_series(tenant, &[rejected]);
        written
    }
}

fn stores_unchanged(writer: &TenantWriter) -> bool {
    writer.settings.metric_relabel_configs.is_empty() && writer.aggregation.is_empty()
}

fn sum(
    outcomes: impl IntoIterator<Item = Result<WriteSummary, IngestError>>,
) -> Result<WriteSummary, IngestError> {
    let mut all = WriteSummary::default();
    for written in outcomes {
        all.join(written?);
    }
    Ok(all)
}
