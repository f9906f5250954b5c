//! Writes the samples of one tenant, and charges them to its rate limits.

use std::sync::Arc;
use std::time::Instant;

use axum::http::StatusCode;
use saturn_api::{ApiError, Charge, LimitExceeded, Resource, WriteSender};
use saturn_cluster::Serving;
use saturn_formats::decoders::{DecodeError, IngestSettings, Point, PointValue, Points, Temporality};
use saturn_formats::prometheus::remote_write::SeriesContents;
use saturn_model::{
    Exemplar, Histogram, InvalidHistogram, Labels, Sample, TenantId, TimestampMs, WireError,
    decode_label_pairs,
};
use saturn_replication::{LabelSource, ShardWrite, Tenant};

use super::batch_builder::{BatchBuilder, Batches, DecodedSeries, ShardWrites, WriteSummary};
use super::metrics::WriteOutcome;
use crate::aggregation::{DroppingRules, InputRouter};
use crate::dedup::DedupInterval;
use crate::error::IngestError;
use crate::state::Ingest;

/// A counter gets a zero sample at its start time while it is younger than this. Writing it again changes
/// nothing.
const JUST_STARTED_MS: i64 = 5 * 60_000;

/// Writes samples for one tenant on a serving node.
pub(crate) struct TenantWriter {
    pub(crate) ingest: Ingest,
    pub(crate) serving: Arc<Serving>,
    pub(crate) tenant: Arc<Tenant>,
    pub(crate) settings: Arc<IngestSettings>,
    pub(crate) aggregation: Arc<DroppingRules>,
    /// The tenant of the request, which differs from `tenant` if a label has chosen that. It has the HA pairs.
    pub(crate) sender: Arc<Tenant>,
    pub(crate) sender_settings: Arc<IngestSettings>,
}

/// The series of one tenant in a write that several tenants share.
pub(crate) struct Share<'a, S> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) series: &'a [S],
}

impl TenantWriter {
    pub(crate) fn new(ingest: &Ingest, tenant: &TenantId) -> Result<Self, IngestError> {
        let serving = ingest.state.serving().map_err(ApiError::from)?;
        let (settings, aggregation) =
            ingest.settings.get(&serving.coordinator.tenants(), tenant).map_err(IngestError::unavailable)?;
        let tenant = serving.coordinator.tenant(tenant);
        Ok(Self {
            ingest: ingest.clone(),
            sender: Arc::clone(&tenant),
            sender_settings: Arc::clone(&settings),
            tenant,
            serving,
            settings,
            aggregation,
        })
    }

    /// A writer for the series of the same request that belong to another tenant.
    pub(crate) fn for_tenant(&self, tenant: &TenantId) -> Result<Self, IngestError> {
        Ok(Self {
            sender: Arc::clone(&self.sender),
            sender_settings: Arc::clone(&self.sender_settings),
            ..Self::new(&self.ingest, tenant)?
        })
    }

    /// Rejects a tenant or API key that is over its rate or storage limit, and a tenant whose standby this is.
    pub(crate) fn admit(&self, charge: &Charge) -> Result<(), IngestError> {
        self.check_role(&self.tenant.id)?;
        let limits = &self.ingest.limits;
        limits
            .admit(charge)
            .and_then(|()| limits.check_stored(&self.tenant))
            .map_err(|error| self.over_limit(&error))
    }

    /// Fails if this region is a tenant's standby now. A request can outlast a handover, after which the samples that it stores
    /// would not reach the new primary.
    pub(crate) fn check_role(&self, tenant: &TenantId) -> Result<(), IngestError> {
        let error = self.serving.coordinator.tenant(tenant).standby_error();
        error.map_or(Ok(()), |error| Err(IngestError::unavailable(error)))
    }

    /// The error for a request that a limit has rejected.
    pub(crate) fn over_limit(&self, error: &LimitExceeded) -> IngestError {
        let (status, message) = if self.tenant.delays_writes {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        } else {
            (
                StatusCode::TOO_MANY_REQUESTS,
                format!("{error}. Prometheus drops these samples unless retry_on_http_429 is enabled"),
            )
        };
        IngestError {
            status,
            message,
            wait_seconds: Some(error.wait_seconds),
            outcome: WriteOutcome::OverLimit,
        }
    }

    /// Charges a stored request to the rate limits. Failed requests are free, because the client must repeat
    /// them.
    pub(crate) fn charge(&self, charge: &Charge, written: &WriteSummary) {
        // The usage of a tenant is an estimate of its disk space, so it has only stored samples.
        self.ingest.limits.charge(charge, written.samples.saturating_sub(written.aggregated));
        if written.aggregated > 0 {
            self.ingest.limits.charge_rate(charge, written.aggregated);
        }
        self.ingest.metrics.count_samples(written);
    }

    /// An empty buffer for points, charged to the node's memory budget.
    pub(crate) fn buffer(&self, bytes_max: usize) -> Points {
        Points::new(
            Arc::clone(&self.settings),
            self.ingest.clock.now_ms(),
            (bytes_max, self.ingest.memory.empty_reservation()),
        )
    }

    /// Returns the batches of the series that `fill` adds to the builder. `bytes` is their approximate size.
    pub(crate) fn build<L>(
        &self,
        bytes: usize,
        fill: impl FnOnce(BatchBuilder<'_>) -> Result<(Batches, L), WireError>,
    ) -> Result<(Batches, L), IngestError> {
        let Self { ingest, serving, tenant, .. } = self;
        let tenant = serving.coordinator.tenant(&tenant.id);
        let cache = ingest.fingerprints.for_tenant(&tenant.id, &tenant.limits);
        let mut builder = BatchBuilder::new(&tenant, &cache, ingest.clock.latest_ms(), bytes);
        builder.reject_expired(&serving.engine);
        builder.charge_to(&ingest.memory);
        let (batches, labels) = fill(builder).map_err(DecodeError::from)?;
        batches.memory.check().map_err(IngestError::unavailable)?;
        Ok((batches, labels))
    }

    /// Returns the batches of the selected points and of all metadata.
    pub(crate) fn build_points(
        &self,
        points: &Arc<Points>,
        dedup: DedupInterval,
        is_wanted: impl Fn(&Point) -> bool,
    ) -> Result<(Batches, PointLabels), IngestError> {
        self.build(points.bytes(), |mut builder| {
            builder.deduplicate(dedup);
            let mut indexes = Vec::with_capacity(points.iter().len());
            let mut derived = Vec::new();
            for (at, (labels, point)) in points.iter().enumerate().filter(|(_, (_, point))| is_wanted(point))
            {
                let zero = self
                    .settings
                    .created_timestamp_zero_ingestion
                    .then(|| zero_before(point, dedup))
                    .flatten();
                if let Some(zero) = &zero
                    && builder.add_point(&Labelled(labels, zero), true)?
                {
                    derived.push(indexes.len());
                    indexes.push(at);
                }
                if builder.add_point(&Labelled(labels, point), point.is_implied)? {
                    indexes.push(at);
                }
            }
            points.metadata.values().for_each(|metadata| builder.add_metadata(metadata.clone()));
            Ok((builder.finish(), PointLabels { points: Arc::clone(points), indexes, derived }))
        })
    }

    /// Returns shared batches with the series of several tenants, which `add` adds to the builder one at a time.
    pub(crate) fn build_shared<S>(
        &self,
        bytes: usize,
        shares: &[Share<'_, S>],
        mut add: impl FnMut(&mut BatchBuilder<'_>, &S) -> Result<(), WireError>,
    ) -> Result<Batches, IngestError> {
        let latest_ms = self.ingest.clock.latest_ms();
        let mut writes = ShardWrites::shared(&self.sender, latest_ms, bytes);
        let mut all = WriteSummary::default();
        for share in shares {
            let tenant = self.serving.coordinator.tenant(share.tenant);
            let cache = self.ingest.fingerprints.for_tenant(&tenant.id, &tenant.limits);
            let mut builder = BatchBuilder::resume(&tenant, &cache, latest_ms, writes);
            builder.deduplicate(DedupInterval::of(&tenant.limits));
            builder.reject_expired(&self.serving.engine);
            builder.charge_to(&self.ingest.memory);
            for series in share.series {
                add(&mut builder, series).map_err(DecodeError::from)?;
            }

            let mut written;
            (writes, written) = builder.suspend();
            written.rejects.name_tenant(&tenant.id);
            all.join(written);
        }
        let batches = writes.finish(all);
        batches.memory.check().map_err(IngestError::unavailable)?;
        Ok(batches)
    }

    /// Returns shared batches with the points at the indexes that the shares have.
    pub(crate) fn build_shared_points(
        &self,
        points: &Arc<Points>,
        shares: &[Share<'_, usize>],
    ) -> Result<(Batches, PointLabels), IngestError> {
        let mut indexes = Vec::with_capacity(points.iter().len());
        let batches = self.build_shared(points.bytes(), shares, |builder, at| {
            let point = points.point(*at);
            if builder.add_point(&Labelled(points.labels(*at), point), point.is_implied)? {
                indexes.push(*at);
            }
            Ok(())
        })?;
        Ok((batches, PointLabels { points: Arc::clone(points), indexes, derived: Vec::new() }))
    }

    /// Writes a client's batches to the quorum of each shard, and records how late its samples are.
    pub(crate) async fn write(
        &self,
        batches: Batches,
        labels: Arc<dyn LabelSource>,
    ) -> Result<WriteSummary, IngestError> {
        let now_ms = self.ingest.clock.now_ms();
        if let Some(newest) = batches.newest() {
            self.ingest.metrics.count_age(now_ms.saturating_sub(newest.0));
        }
        self.ingest.delays.observe(&batches, now_ms);
        let _turn = match batches.is_history(now_ms) {
            true => Some(self.ingest.imports.wait_for_turn(&self.sender.id).await?),
            false => None,
        };
        self.write_unobserved(batches, labels).await
    }

    /// Like [`TenantWriter::write`], for samples whose timestamps say nothing about the delays of clients.
    pub(crate) async fn write_unobserved(
        &self,
        mut batches: Batches,
        labels: Arc<dyn LabelSource>,
    ) -> Result<WriteSummary, IngestError> {
        let _in_flight = self.serving.cluster.client_write();
        let own = (!batches.is_shared()).then_some(&self.tenant.id);
        own.map_or(Ok(()), |tenant| self.check_role(tenant))?;

        if own.is_some() && !self.aggregation.is_empty() {
            let router = InputRouter {
                aggregator: &self.ingest.aggregator,
                serving: &self.serving,
                tenant: &self.tenant,
                rules: &self.aggregation,
                memory: &self.ingest.memory,
                appender: self.ingest.appender(),
            };
            router.divert(&mut batches, &*labels).await?;
        }

        let is_live = !ShardWrite::are_bulk(&batches.shards);
        let started = Instant::now();
        let (written, rejected) =
            batches.write(&self.serving.coordinator, labels).await.map_err(IngestError::unavailable)?;
        if is_live {
            self.ingest.imports.pace.observe_write(started.elapsed());
        }
        own.into_iter()
            .chain(written.samples_by_tenant.keys())
            .try_for_each(|tenant| self.check_role(tenant))?;

        self.ingest.limits.count_rejected_series(&self.tenant.id, &rejected);
        Ok(written)
    }

    /// Writes the totals of deltas unchanged. A total that loses a conflict has its deltas in the next one.
    pub(crate) async fn write_totals(&self, points: &Arc<Points>) -> Result<WriteSummary, IngestError> {
        let (batches, mut labels) = self.build_points(points, DedupInterval::OFF, |_| true)?;
        labels.derived = (0..labels.indexes.len()).collect();
        self.write(batches, Arc::new(labels)).await
    }

    /// Charges a write that no request is waiting for to its tenants. `origin` names it among their rejections.
    pub(crate) fn charge_tenant(&self, written: &WriteSummary, origin: &str) {
        let sender = || WriteSender::named(origin.to_owned());
        written.rejects.record(&self.ingest.limits.rejections, Some(&self.tenant.id), sender);

        if written.samples_by_tenant.is_empty() {
            return self.charge(&Charge::of_tenant(&self.tenant, Resource::Samples), written);
        }

        for (tenant, samples) in &written.samples_by_tenant {
            let charge = Charge::of_tenant(&self.serving.coordinator.tenant(tenant), Resource::Samples);
            self.ingest.limits.charge(&charge, *samples);
        }
        self.ingest.metrics.count_samples(written);
    }

    /// Whether the tenant must get no new samples, because it is suspended, being deleted, or a standby.
    pub(crate) fn is_closed(&self) -> bool {
        self.tenant.is_suspended
            || self.tenant.standby_error().is_some()
            || self.serving.cluster.is_deleting(&self.tenant.id)
    }
}

/// The zero sample of a counter at its start time, if it started recently.
fn zero_before(point: &Point, dedup: DedupInterval) -> Option<Point> {
    let has_just_started =
        point.start_ms > 0 && (1..=JUST_STARTED_MS).contains(&point.time_ms.saturating_sub(point.start_ms));
    let value = point.value.as_ref().filter(|value| {
        point.temporality == Temporality::Cumulative && has_just_started && !value.is_stale()
    })?;
    // In the same interval, the first value would replace the zero.
    Some(Point { time_ms: dedup.round_down(point.start_ms), value: Some(value.zero()), ..Point::default() })
}

/// Points, and the indexes of those that the builder accepted.
pub(crate) struct PointLabels {
    points: Arc<Points>,
    pub(crate) indexes: Vec<usize>,
    /// The ascending positions in `indexes` of samples that the client did not send, such as zeros at start times.
    derived: Vec<usize>,
}

impl LabelSource for PointLabels {
    fn labels(&self, series: u32) -> Labels {
        Labels::from_encoded(self.points.labels(self.indexes[series as usize]))
            .expect("the series was admitted")
    }

    fn is_derived(&self, series: u32) -> bool {
        self.derived.binary_search(&(series as usize)).is_ok()
    }

    fn held_bytes(&self) -> usize {
        self.points.bytes()
    }
}

/// A point with the canonical encoding of its labels.
struct Labelled<'a>(&'a str, &'a Point);

impl DecodedSeries for Labelled<'_> {
    /// Remote-write keys in the same cache start with the tag of a label, so such bytes are not used.
    fn label_bytes(&self) -> Option<&[u8]> {
        Some(self.0.as_bytes()).filter(|bytes| bytes.first().is_some_and(|first| *first != 0x0a))
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        labels.extend(decode_label_pairs(self.0));
        Ok(())
    }

    fn walk_samples(&self, mut visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        let Point { time_ms, value, exemplars, .. } = self.1;
        if let Some(PointValue::Float(value)) = value {
            visit(Sample { timestamp: TimestampMs(*time_ms), value: *value });
        }
        Ok(SeriesContents {
            histograms: matches!(value, Some(PointValue::Histogram(_))).into(),
            exemplars: exemplars.len(),
        })
    }

    fn walk_histograms(
        &self,
        mut visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        if let Some(PointValue::Histogram(histogram)) = &self.1.value {
            visit(TimestampMs(self.1.time_ms), Ok((**histogram).clone()));
        }
        Ok(())
    }

    fn walk_exemplars(&self, visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        self.1.exemplars.iter().cloned().map(Some).for_each(visit);
        Ok(())
    }
}
