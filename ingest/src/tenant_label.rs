//! Splits a request among the tenants that a label of its series chooses.
//!
//! Each part is written as if its tenant had been sent it alone. A sender retries or drops a request as a whole, so
//! whatever concerns one tenant only is reported as rejected samples, and never as a reason to retry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::http::request::Parts;
use futures::future::join_all;
use saturn_api::{Caller, Charge, Resource, suspension_message};
use saturn_cluster::tenant_directory::TenantLimit;
use saturn_formats::decoders::{DecodeError, IngestFormat, Points};
use saturn_formats::prometheus::remote_write::{split_request, walk_request};
use saturn_model::{METRIC_NAME, MemoryReservation, TenantId, decode_label_pairs};
use saturn_replication::RejectedNewSeries;
use saturn_ring::{Grant, SUSPENDED, TENANTS_MAX, TenantLabel};

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::pipeline;
use crate::writer::TenantWriter;
use crate::zero_copy::{self, RemoteWriteVersion};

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

/// The series of a request that have the same value of the label.
enum Part<'a> {
    /// A remote-write 1.0 request.
    Request(Vec<u8>),
    /// The indexes of some points.
    Points(&'a Points, Vec<usize>),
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
        memory.grow(request.len()).map_err(IngestError::unavailable)?;
        let parts = split_request(&request, &self.label.name).map_err(DecodeError::from)?;
        self.write(parts.into_iter().map(|(value, part)| (value, Part::Request(part))).collect()).await
    }

    pub(crate) async fn write_points(&self, points: &Points) -> Result<WriteSummary, IngestError> {
        let mut indexes: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, (labels, _)) in points.iter().enumerate() {
            indexes.entry(value_of(labels, &self.label.name)).or_default().push(at);
        }
        if indexes.is_empty() {
            indexes.insert("", Vec::new());
        }

        let parts = indexes.into_iter().map(|(value, indexes)| (value, Part::Points(points, indexes)));
        let mut written = self.write(parts.collect()).await?;

        let mut skipped = WriteSummary::default();
        skipped.rejects.add_several(points.skipped.count, &points.skipped.messages);
        self.home.ingest.metrics.count_samples(&skipped);
        self.home.ingest.metrics.ignored_values.inc_by(points.skipped.ignored as u64);
        written.join(skipped);
        Ok(written)
    }

    async fn write(&self, parts: Vec<(&str, Part<'_>)>) -> Result<WriteSummary, IngestError> {
        let mut tenants: Vec<_> = parts.iter().map(|(value, _)| self.tenant_of(value)).collect();
        self.limit_new_tenants(&mut tenants).await?;

        let writes = tenants.into_iter().zip(parts).map(|(tenant, (_, part))| self.write_part(tenant, part));
        let mut all = WriteSummary::default();
        for written in join_all(writes).await {
            let written = written?;
            all.dropped += written.dropped;
            all.join(written);
        }
        Ok(all)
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
    async fn limit_new_tenants(&self, tenants: &mut [Result<TenantId, Refusal>]) -> Result<(), IngestError> {
        let settings = self.home.serving.coordinator.tenants();
        let is_limited = |tenant: &TenantId| {
            // A deleted tenant stays suspended, and must not count again.
            !settings.is_enabled(tenant, SUSPENDED)
                && *tenant != self.home.tenant.id
                && !self.grant.tenants.as_ref().is_some_and(|own| own.contains(tenant))
        };
        let limited: Vec<&TenantId> = tenants.iter().flatten().filter(|tenant| is_limited(tenant)).collect();
        if limited.is_empty() {
            return Ok(());
        }

        let limit = TenantLimit { prefix: self.label.prefix.clone(), tenants_max: self.tenants_max };
        let listed = self.home.serving.cluster.admit_tenants(&limited, limit).await?;
        for outcome in tenants {
            let Ok(tenant) = outcome else { continue };
            if is_limited(tenant) && !listed.contains(tenant) {
                let message = format!(
                    "cannot create tenant {tenant}: the key has reached its limit of {} tenants (key setting \
                     {TENANTS_MAX}): raise it, or delete unused tenants (err-saturn-tenant-label)",
                    self.tenants_max
                );
                *outcome = Err(Refusal { limit: TENANTS_MAX, message });
            }
        }
        Ok(())
    }

    /// Fails only if the cluster cannot store the part now.
    async fn write_part(
        &self,
        tenant: Result<TenantId, Refusal>,
        part: Part<'_>,
    ) -> Result<WriteSummary, IngestError> {
        let writer = match tenant {
            Ok(tenant) => TenantWriter::new(&self.home.ingest, &tenant)?,
            Err(refusal) => return Ok(self.reject(&self.home.tenant.id, part.samples(), refusal)),
        };
        let tenant = &writer.tenant;
        let refuse = |samples, message| {
            Ok(self.reject(&tenant.id, samples, Refusal { limit: REJECTED_BY_LABEL, message }))
        };

        let mut charge = Charge::of_tenant(tenant, Resource::Samples);
        writer.ingest.limits.add_agent(&mut charge, tenant, self.request);
        if let Some(reason) = self.reason_to_refuse(&writer, &charge) {
            return refuse(part.samples(), reason);
        }

        let samples = part.samples_at_least();
        match part.write(&writer).await {
            Ok(mut written) => {
                writer.charge(&charge, &written);
                written
                    .rejects
                    .messages
                    .iter_mut()
                    .for_each(|text| *text = format!("tenant {}: {text}", tenant.id));
                Ok(written)
            }
            Err(error) if error.wait_seconds.is_none() => {
                refuse(samples, format!("tenant {}: {}", tenant.id, error.message))
            }
            Err(error) => Err(error),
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

        let ingest = &self.home.ingest;
        ingest.metrics.count_samples(&written);
        let rejected = RejectedNewSeries { samples, limit: limit.to_owned(), ..RejectedNewSeries::default() };
        ingest.limits.count_rejected_series(tenant, &[rejected]);
        written
    }
}

impl Part<'_> {
    fn samples(&self) -> usize {
        match self {
            Self::Points(_, indexes) => indexes.len(),
            Self::Request(request) => {
                let mut samples = 0;
                // A malformed series ends the count.
                let _ = walk_request(request, |series| {
                    let histograms = series.walk_samples(|_| samples += 1)?.histograms;
                    samples += histograms;
                    Ok(())
                });
                samples
            }
        }
    }

    /// A cheaper count, which assumes one sample for each series.
    fn samples_at_least(&self) -> usize {
        let Self::Request(request) = self else { return self.samples() };
        let mut series = 0;
        let _ = walk_request(request, |_| {
            series += 1;
            Ok(())
        });
        series
    }

    async fn write(self, writer: &TenantWriter) -> Result<WriteSummary, IngestError> {
        let mut own = writer.buffer(writer.tenant.limits.write_decoded_bytes_max);
        match self {
            Self::Request(request) => {
                let format = IngestFormat::RemoteWrite;
                if let Some(version) = RemoteWriteVersion::of(&format, &writer.settings, &request) {
                    let memory =
                        writer.ingest.memory.reserve(request.len()).map_err(IngestError::unavailable)?;
                    return zero_copy::write(writer, version, request, memory).await;
                }
                format.decode(&request, &mut own)?;
            }
            Self::Points(all, indexes) => copy_points(all, &indexes, &mut own)?,
        }
        pipeline::write(writer, &Arc::new(own), DeltaSource::Client).await
    }
}

fn value_of<'a>(labels: &'a str, name: &str) -> &'a str {
    decode_label_pairs(labels).find(|(own, _)| *own == name).map_or("", |(_, value)| value)
}

/// Copies points with the metadata of their metrics. Without points, it copies all metadata.
fn copy_points(all: &Points, indexes: &[usize], own: &mut Points) -> Result<(), DecodeError> {
    let mut metrics = BTreeSet::new();
    for at in indexes {
        own.push_encoded(all.labels(*at), all.point(*at).clone())?;
        metrics.insert(value_of(all.labels(*at), METRIC_NAME));
    }
    if indexes.is_empty() {
        own.metadata.clone_from(&all.metadata);
    }

    for metric in metrics {
        // The series of a histogram or a counter may have a suffix that its metadata lacks.
        let names = [metric].into_iter().chain(metric.rsplit_once('_').map(|(family, _)| family));
        let metadata = names.filter_map(|name| all.metadata.get_key_value(name));
        own.metadata.extend(metadata.map(|(name, metadata)| (name.clone(), metadata.clone())));
    }
    Ok(())
}
