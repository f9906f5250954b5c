//! Internal writes: samples that the node produces itself, such as rule results, usage and canary samples.

use std::sync::Arc;

use futures::future::BoxFuture;
use saturn_cluster::{Clock, NodeState, NotReady};
use saturn_formats::prometheus::remote_write::SeriesContents;
use saturn_model::{
    Exemplar, FingerprintCache, Histogram, InvalidHistogram, Labels, MetricMetadata, Sample, SeriesColumns,
    SeriesExemplars, TenantId, TimestampMs, WireError,
};
use saturn_promql::{SampleValue, VectorSample};
use saturn_replication::{LabelSource, RejectedNewSeries, WriteError};

use super::batch_builder::{BatchBuilder, DecodedSeries};

/// Approximate size of a sample in a client's request.
const SAMPLE_BYTES: usize = 200;

impl DecodedSeries for VectorSample {
    fn label_bytes(&self) -> Option<&[u8]> {
        None
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        labels.extend(self.labels.iter());
        Ok(())
    }

    fn walk_samples(&self, mut visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        match self.value {
            SampleValue::Float(value) => {
                visit(Sample { timestamp: self.timestamp, value });
                Ok(SeriesContents::default())
            }
            SampleValue::Histogram(_) => Ok(SeriesContents { histograms: 1, exemplars: 0 }),
        }
    }

    fn walk_histograms(
        &self,
        mut visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        if let SampleValue::Histogram(histogram) = &self.value {
            visit(self.timestamp, Ok((**histogram).clone()));
        }
        Ok(())
    }

    fn walk_exemplars(&self, _: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        Ok(())
    }
}

impl DecodedSeries for SeriesColumns {
    fn label_bytes(&self) -> Option<&[u8]> {
        None
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        labels.extend(self.labels.iter());
        Ok(())
    }

    fn walk_samples(&self, mut visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        for (time, value) in self.timestamps.iter().zip(&self.values) {
            visit(Sample { timestamp: TimestampMs(*time), value: *value });
        }
        Ok(SeriesContents { histograms: self.histograms.values.len(), exemplars: 0 })
    }

    fn walk_histograms(
        &self,
        mut visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        for (time, histogram) in self.histograms.timestamps.iter().zip(&self.histograms.values) {
            visit(TimestampMs(*time), Ok((**histogram).clone()));
        }
        Ok(())
    }

    fn walk_exemplars(&self, _: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        Ok(())
    }
}

impl DecodedSeries for SeriesExemplars {
    fn label_bytes(&self) -> Option<&[u8]> {
        None
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        labels.extend(self.labels.iter());
        Ok(())
    }

    fn walk_samples(&self, _: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        Ok(SeriesContents { histograms: 0, exemplars: self.exemplars.len() })
    }

    fn walk_histograms(
        &self,
        _: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        Ok(())
    }

    fn walk_exemplars(&self, mut visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        self.exemplars.iter().for_each(|exemplar| visit(Some(exemplar.clone())));
        Ok(())
    }
}

/// Where the samples of a write were first accepted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    ThisRegion,
    OtherRegion,
}

struct SampleLabels(Vec<Labels>);

impl LabelSource for SampleLabels {
    fn labels(&self, series: u32) -> Labels {
        self.0[series as usize].clone()
    }

    /// After a failover or in a recomputation, Saturn writes results again that may differ from its first ones.
    fn is_derived(&self, _: u32) -> bool {
        true
    }
}

/// The reason why an internal write failed.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// This node has not joined its cluster yet.
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// The labels exceed the size limit of a request.
    #[error(transparent)]
    TooLarge(#[from] WireError),
    /// A shard has no quorum.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// This region is the tenant's standby.
    #[error("{0}")]
    Standby(String),
    /// Some samples were invalid, or over a limit. The others were stored.
    #[error("{0}")]
    Rejected(String),
}

impl AppendError {
    /// Whether the same write may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::NotReady(_) | Self::Write(_) | Self::Standby(_))
    }
}

/// Writes samples without rate limits, relabeling or admission control. Clones share the same cache.
#[derive(Clone)]
pub struct Appender {
    pub(crate) state: NodeState,
    pub(crate) clock: Arc<Clock>,
    pub(crate) fingerprints: Arc<FingerprintCache>,
}

impl Appender {
    /// Stores samples, each of a different series. Valid samples are stored even if others are rejected.
    ///
    /// # Errors
    ///
    /// If a sample was rejected, or a shard has no quorum.
    #[inline(never)]
    pub fn append<'a>(
        &'a self,
        tenant: &'a TenantId,
        samples: &'a [VectorSample],
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(self.write(tenant, samples, Vec::new(), Origin::ThisRegion, |sample| &sample.labels))
    }

    /// Like [`Appender::append`], with any number of samples for each series.
    ///
    /// # Errors
    ///
    /// If a sample was rejected, or a shard has no quorum.
    #[inline(never)]
    pub fn append_series<'a>(
        &'a self,
        tenant: &'a TenantId,
        series: &'a [SeriesColumns],
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(self.write(tenant, series, Vec::new(), Origin::ThisRegion, |series| &series.labels))
    }

    /// Stores samples that the tenant's other region has accepted, however old they are. Samples of days that are
    /// already downsampled here are skipped.
    ///
    /// # Errors
    ///
    /// If a sample was rejected, or a shard has no quorum.
    #[inline(never)]
    pub fn append_replicated<'a>(
        &'a self,
        tenant: &'a TenantId,
        series: &'a [SeriesColumns],
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(self.write(tenant, series, Vec::new(), Origin::OtherRegion, |series| &series.labels))
    }

    /// Stores exemplars and metadata that the tenant's other region has accepted.
    ///
    /// # Errors
    ///
    /// If a series was rejected, or a shard has no quorum.
    #[inline(never)]
    pub fn append_replicated_auxiliary<'a>(
        &'a self,
        tenant: &'a TenantId,
        exemplars: &'a [SeriesExemplars],
        metadata: Vec<MetricMetadata>,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(self.write(tenant, exemplars, metadata, Origin::OtherRegion, |series| &series.labels))
    }

    async fn write<S: DecodedSeries + Sync>(
        &self,
        tenant: &TenantId,
        all: &[S],
        metadata: Vec<MetricMetadata>,
        origin: Origin,
        labels_of: fn(&S) -> &Labels,
    ) -> Result<(), AppendError> {
        let serving = self.state.serving()?;
        let _in_flight = serving.cluster.client_write();
        let check_role = || {
            let error =
                serving.coordinator.tenant(tenant).standby_error().filter(|_| origin == Origin::ThisRegion);
            error.map_or(Ok(()), |error| Err(AppendError::Standby(error)))
        };
        check_role()?;

        let (batches, labels) = {
            let tenant = serving.coordinator.tenant(tenant);
            let latest_ms = self.clock.latest_ms();
            let cache = self.fingerprints.for_tenant(&tenant.id, &tenant.limits);
            let mut builder = BatchBuilder::new(&tenant, &cache, latest_ms, all.len() * SAMPLE_BYTES);
            match origin {
                Origin::ThisRegion => builder.reject_expired(&serving.engine),
                Origin::OtherRegion => builder.accept_old_samples(),
            }
            let mut labels = Vec::with_capacity(all.len());
            for series in all {
                if builder.add(series)? {
                    labels.push(labels_of(series).clone());
                }
            }
            metadata.into_iter().for_each(|metadata| builder.add_metadata(metadata));
            (builder.finish(), SampleLabels(labels))
        };
        let (written, new_series) = batches.write(&serving.coordinator, Arc::new(labels)).await?;
        check_role()?;

        let is_skipped = |rejected: &&RejectedNewSeries| {
            origin == Origin::OtherRegion && rejected.limit == RejectedNewSeries::DOWNSAMPLED
        };
        let skipped: usize = new_series.iter().filter(is_skipped).map(|rejected| rejected.series).sum();
        if written.rejects.series == skipped {
            Ok(())
        } else {
            Err(AppendError::Rejected(written.rejects.describe()))
        }
    }
}
