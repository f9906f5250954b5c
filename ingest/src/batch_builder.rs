//! Validates the series of a request in any protocol, splits them into one batch per shard, and writes each
//! batch to a quorum.
//!
//! A decoder passes one [`DecodedSeries`] at a time to [`BatchBuilder::add`]. The fingerprint of a known
//! series comes from a cache, keyed by its label bytes. Otherwise the labels are validated, encoded
//! canonically into a scratch string, and hashed. The samples are appended to the batch of the series' shard.
//!
//! Labels are not copied. If a replica does not know a fingerprint, it asks for the labels, and the decoder
//! finds them in the request again ([`LabelSource`]). Invalid series and samples are skipped and named in the
//! response; the rest is stored.

use std::cell::{Cell, LazyCell};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use saturn_api::RejectionReason;
use saturn_cluster::{Coordinator, Engine};
use saturn_formats::decoders::{DecodeNotes, Point, PointValue, WrongUnit};
use saturn_formats::prometheus::remote_write::SeriesContents;
use saturn_model::{
    Exemplar, Fingerprint, FingerprintCache, Histogram, InvalidHistogram, Limits, METRIC_NAME, MemoryPool,
    MetricMetadata, RequestFingerprints, Sample, ShardBatch, ShardId, TenantFingerprints, TenantId,
    TimestampMs, WireError, append_label_pair, is_stale_nan,
};
use saturn_replication::{LabelSource, RejectedNewSeries, ShardWrite, Tenant, WriteError};
use saturn_ring::WriteShards;
use serde::{Deserialize, Serialize};

use crate::decoded_memory::DecodedMemory;
use crate::dedup::DedupInterval;
use crate::expiry::{AcceptedTimes, ExpiryCheck, describe_expired};
use crate::rejections::Rejections;

/// Approximate size of a series with one sample in a request.
const SERIES_BYTES: usize = 200;

/// The batch of a series with this many samples grows once for all of them.
const LONG_SERIES_SAMPLES: usize = 500;
/// The samples of history are older than this.
const HISTORY_AGE_MS: i64 = 3_600_000;

/// An unused fingerprint is evicted after one to two of these periods.
const FINGERPRINT_IDLE_PERIOD: Duration = Duration::from_secs(300);

/// A series in a request, as its decoder presents it.
pub(crate) trait DecodedSeries {
    /// Bytes that identify the label set, if the protocol has such.
    fn label_bytes(&self) -> Option<&[u8]>;

    /// Collects the labels, sorted by name.
    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError>;

    /// Calls `visit` with each float sample, and returns the counts of the series' other contents.
    fn walk_samples(&self, visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError>;

    /// The approximate number of float samples, if there are many.
    fn samples_estimate(&self) -> usize {
        1
    }

    /// Calls `visit` with each native histogram, or with its validation error.
    fn walk_histograms(
        &self,
        visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError>;

    /// Calls `visit` with each exemplar; `None` for one whose labels are invalid.
    fn walk_exemplars(&self, visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError>;
}

/// The outcome of a write request.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct WriteSummary {
    /// Samples that are durable on a quorum.
    pub(crate) samples: usize,
    /// The number of those samples that are native histograms.
    pub(crate) histograms: usize,
    /// Exemplars that are durable on a quorum.
    pub(crate) exemplars: usize,
    /// Metadata that is durable on a quorum.
    pub(crate) metadata: usize,
    /// The decoder's notes for the client. They are not sent between nodes.
    #[serde(skip)]
    pub(crate) notes: DecodeNotes,
    /// The rejected samples.
    pub(crate) rejects: Rejections,
    /// Invalid exemplars and metadata that were dropped. As in Prometheus, they do not make a request invalid.
    #[serde(rename = "refused_notes")]
    pub(crate) rejected_auxiliary: usize,
    /// Samples that were dropped on purpose: by a relabel rule, or because they came from an HA standby.
    pub(crate) dropped: usize,
    /// The number of those samples that are native histograms.
    #[serde(skip)]
    pub(crate) dropped_histograms: usize,
    /// Exemplars that were dropped on purpose.
    #[serde(skip)]
    pub(crate) dropped_exemplars: usize,
    /// The number of `samples` that went to aggregation rules instead of the storage.
    #[serde(skip)]
    pub(crate) aggregated: usize,
    /// The number of `samples` of each tenant, if several have shared the write.
    #[serde(skip)]
    pub(crate) samples_by_tenant: HashMap<TenantId, usize>,
}

impl WriteSummary {
    /// Adds the outcome of another part of the request.
    pub(crate) fn join(&mut self, other: Self) {
        self.samples += other.samples;
        self.histograms += other.histograms;
        self.exemplars += other.exemplars;
        self.rejected_auxiliary += other.rejected_auxiliary;
        self.rejects.join(other.rejects);
        self.dropped += other.dropped;
        self.dropped_histograms += other.dropped_histograms;
        self.dropped_exemplars += other.dropped_exemplars;
    }

    /// Counts a point that is dropped on purpose.
    pub(crate) fn drop_point(&mut self, point: &Point) {
        self.dropped += usize::from(point.value.is_some());
        self.dropped_histograms += usize::from(matches!(point.value, Some(PointValue::Histogram(_))));
        self.dropped_exemplars += point.exemplars.len();
    }

    /// Accounts for new series that the replicas rejected.
    fn reject_new_series(&mut self, rejected: &RejectedNewSeries) {
        let RejectedNewSeries { tenant, samples, .. } = rejected;
        if let Some(own) = tenant.as_ref().and_then(|tenant| self.samples_by_tenant.get_mut(tenant)) {
            *own = own.saturating_sub(*samples);
        }
        self.samples = self.samples.saturating_sub(*samples);
        self.rejects.add_new_series(rejected);
    }
}

/// The reason why the labels of a series are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LabelError<'a> {
    #[error(
        "series has {count} labels, exceeding the limit of {max} (tenant setting labels_per_series_max) \
         (err-saturn-label-count-limit)"
    )]
    TooMany { count: usize, max: usize },
    #[error("label with an empty name (value {value:?})")]
    EmptyName { value: &'a str },
    #[error("duplicate label name {name:?}")]
    Duplicate { name: &'a str },
    #[error(
        "label name of {bytes} bytes exceeds the limit of {max} (tenant setting label_name_bytes_max) \
         (err-saturn-label-length-limit)"
    )]
    NameTooLong { bytes: usize, max: usize },
    #[error(
        "value of label {name:?} is {bytes} bytes, exceeding the limit of {max} (tenant setting \
         label_value_bytes_max) (err-saturn-label-length-limit)"
    )]
    ValueTooLong { name: &'a str, bytes: usize, max: usize },
    #[error("no metric name (label \"__name__\")")]
    NoMetricName,
}

impl LabelError<'_> {
    fn reason(&self) -> RejectionReason {
        match self {
            Self::TooMany { .. } => RejectionReason::LABEL_COUNT,
            Self::NameTooLong { .. } => RejectionReason::LABEL_NAME_LENGTH,
            Self::ValueTooLong { .. } => RejectionReason::LABEL_VALUE_LENGTH,
            Self::EmptyName { .. } | Self::Duplicate { .. } | Self::NoMetricName => {
                RejectionReason::INVALID_SAMPLE
            }
        }
    }
}

/// Evicts the fingerprints of series that are no longer written. Never returns.
pub(crate) async fn evict_idle_fingerprints(cache: &Arc<FingerprintCache>) {
    loop {
        tokio::time::sleep(FINGERPRINT_IDLE_PERIOD).await;
        let cache = Arc::clone(cache);
        let _ = tokio::task::spawn_blocking(move || cache.evict_unused()).await;
    }
}

/// Builds the shard batches of one request.
pub(crate) struct BatchBuilder<'a> {
    tenant: &'a TenantId,
    limits: &'a Limits,
    fingerprints: RequestFingerprints<'a>,
    shards: &'a WriteShards,
    writes: ShardWrites,
    times: AcceptedTimes,
    dedup: DedupInterval,
    /// Bytes of all labels that were hashed.
    label_bytes: usize,
    written: WriteSummary,
    encoded: String,
}

/// A decoded request: one batch per shard, and the rejections so far.
pub(crate) struct Batches {
    pub(crate) shards: Vec<ShardWrite>,
    pub(crate) written: WriteSummary,
    pub(crate) memory: DecodedMemory,
}

impl Batches {
    /// The time of the latest sample.
    pub(crate) fn newest(&self) -> Option<TimestampMs> {
        let latest = self.shards.iter().filter(|write| !write.batch.timestamps.is_empty());
        latest.map(|write| TimestampMs(write.batch.timestamps.iter().copied().fold(i64::MIN, i64::max))).max()
    }

    /// Whether the request copies history: it has many samples of each series, and all of them are old.
    pub(crate) fn is_history(&self, now_ms: i64) -> bool {
        ShardWrite::are_bulk(&self.shards)
            && self.newest().is_some_and(|newest| newest.0 < now_ms - HISTORY_AGE_MS)
    }

    /// Whether each series has its own tenant.
    pub(crate) fn is_shared(&self) -> bool {
        self.shards.iter().any(|write| write.batch.is_shared())
    }

    /// Writes each batch to the quorum of its shard. `labels` finds the series by their numbers, in the order
    /// in which [`BatchBuilder::add`] accepted them. Also returns the new series that a limit rejected.
    ///
    /// # Errors
    ///
    /// If a shard has no quorum.
    pub(crate) async fn write(
        mut self,
        coordinator: &Coordinator,
        labels: Arc<dyn LabelSource>,
    ) -> Result<(WriteSummary, Vec<RejectedNewSeries>), WriteError> {
        if self.shards.is_empty() {
            return Ok((self.written, Vec::new()));
        }
        if self.is_shared() {
            self.count_by_tenant();
        }

        let rejected = coordinator.write(self.shards, labels).await?;
        rejected.iter().for_each(|rejected| self.written.reject_new_series(rejected));
        Ok((self.written, rejected))
    }

    fn count_by_tenant(&mut self) {
        let counts = &mut self.written.samples_by_tenant;
        for write in &self.shards {
            write.batch.visit_timestamps(|tenant, timestamps| match counts.get_mut(tenant) {
                Some(count) => *count += timestamps.len(),
                None => _ = counts.insert(tenant.clone(), timestamps.len()),
            });
        }
    }
}

/// The batches of a request, each with the numbers of its series in the request.
pub(crate) struct ShardWrites {
    tenant: TenantId,
    is_shared: bool,
    /// The number of accepted series.
    series: u32,
    /// The expected number of series per shard, for preallocation.
    series_of_shard: usize,
    /// The index in `batches` of each shard.
    index_of_shard: Vec<Option<usize>>,
    batches: Vec<(ShardBatch, Vec<u32>)>,
    memory: DecodedMemory,
}

impl ShardWrites {
    fn new(tenant: &Tenant, latest_ms: i64, request_bytes: usize) -> Self {
        Self {
            tenant: tenant.id.clone(),
            is_shared: false,
            series: 0,
            series_of_shard: request_bytes / SERIES_BYTES / tenant.write_shards.at(latest_ms).len() + 1,
            index_of_shard: Vec::new(),
            batches: Vec::new(),
            memory: DecodedMemory::default(),
        }
    }

    /// Batches that the builders of several tenants fill in turn. `sender` is the tenant of the request.
    pub(crate) fn shared(sender: &Tenant, latest_ms: i64, request_bytes: usize) -> Self {
        Self { is_shared: true, ..Self::new(sender, latest_ms, request_bytes) }
    }

    pub(crate) fn finish(self, written: WriteSummary) -> Batches {
        let into_write = |(batch, series)| ShardWrite { batch: Arc::new(batch), series };
        Batches { shards: self.batches.into_iter().map(into_write).collect(), written, memory: self.memory }
    }

    fn index_of(&mut self, shard: ShardId) -> usize {
        *self.index_of_shard[usize::from(shard.0)].get_or_insert_with(|| {
            let mut batch = ShardBatch::new(self.tenant.clone(), shard);
            batch.reserve(self.series_of_shard);
            if self.is_shared {
                batch.series_tenants.reserve(self.series_of_shard);
            }
            self.batches.push((batch, Vec::with_capacity(self.series_of_shard)));
            self.batches.len() - 1
        })
    }
}

/// The current series. It is added to the batch of a shard with its first valid sample, histogram or exemplar
/// for that shard. Its samples go to several shards if they belong to different shard generations.
struct CurrentSeries<'a, 'b> {
    tenant: &'a TenantId,
    shards: &'a WriteShards,
    writes: &'b mut ShardWrites,
    fingerprint: Fingerprint,
    /// The number of the series in the request.
    index: u32,
    samples_estimate: usize,
    /// The time range of the last sample's generation, and the index of its batch.
    last: Option<(&'a RangeInclusive<i64>, usize)>,
}

impl CurrentSeries<'_, '_> {
    /// Returns the batch for a timestamp, after adding the series to it if necessary.
    #[inline]
    fn batch(&mut self, time: TimestampMs) -> &mut ShardBatch {
        match self.last {
            Some((times, at)) if times.contains(&time.0) => &mut self.writes.batches[at].0,
            _ => self.enter_batch(time),
        }
    }

    fn enter_batch(&mut self, time: TimestampMs) -> &mut ShardBatch {
        let (times, shards) = self.shards.generation_at(time.0);
        let at = self.writes.index_of(shards.shard_of(self.fingerprint));
        self.last = Some((times, at));
        let (batch, members) = &mut self.writes.batches[at];
        if members.last() != Some(&self.index) {
            batch.push_series(self.fingerprint);
            members.push(self.index);
            if self.samples_estimate >= LONG_SERIES_SAMPLES {
                batch.timestamps.reserve(self.samples_estimate);
                batch.values.reserve(std::mem::take(&mut self.samples_estimate));
            }
            if self.writes.is_shared {
                batch.series_tenants.push(self.tenant.clone());
            }
        }
        batch
    }
}

impl<'a> BatchBuilder<'a> {
    /// Creates a builder for a request of `request_bytes` bytes.
    pub(crate) fn new(
        tenant: &'a Tenant,
        cache: &'a TenantFingerprints,
        latest_ms: i64,
        request_bytes: usize,
    ) -> Self {
        Self::resume(tenant, cache, latest_ms, ShardWrites::new(tenant, latest_ms, request_bytes))
    }

    /// Creates a builder that adds a tenant's series to these batches.
    pub(crate) fn resume(
        tenant: &'a Tenant,
        cache: &'a TenantFingerprints,
        latest_ms: i64,
        mut writes: ShardWrites,
    ) -> Self {
        let shards = usize::from(tenant.write_shards.at(i64::MAX).cluster_shards());
        writes.index_of_shard.resize(shards.max(writes.index_of_shard.len()), None);
        Self {
            tenant: &tenant.id,
            limits: &tenant.limits,
            shards: &tenant.write_shards,
            fingerprints: cache.for_request(),
            times: AcceptedTimes::new(allowed_times(&tenant.limits, latest_ms), latest_ms),
            dedup: DedupInterval::OFF,
            writes,
            label_bytes: 0,
            written: WriteSummary::default(),
            encoded: String::new(),
        }
    }

    /// Deduplicates the samples that are added from now on.
    pub(crate) fn deduplicate(&mut self, interval: DedupInterval) {
        self.dedup = interval;
    }

    /// Rejects the samples that the retention in this engine would not keep.
    pub(crate) fn reject_expired(&mut self, engine: &Engine) {
        self.times.expiry = Some(ExpiryCheck::new(engine, self.tenant));
    }

    /// Charges histograms, exemplars and metadata to this pool. See [`DecodedMemory::check`].
    pub(crate) fn charge_to(&mut self, pool: &MemoryPool) {
        self.writes.memory.charge_to(pool);
    }

    /// Lifts the limit on the age of samples.
    pub(crate) fn accept_old_samples(&mut self) {
        self.times.allowed = 0..=*self.times.allowed.end();
    }

    /// Returns the batches.
    pub(crate) fn finish(self) -> Batches {
        let (writes, written) = self.suspend();
        writes.finish(written)
    }

    /// Returns the batches for the builder of the next tenant, and the summary of this one.
    pub(crate) fn suspend(self) -> (ShardWrites, WriteSummary) {
        self.fingerprints.finish();
        (self.writes, self.written)
    }

    /// Like [`Self::add`], but returns `None` and adds nothing unless the series' fingerprint is cached.
    pub(crate) fn add_cached(&mut self, series: &impl DecodedSeries) -> Result<Option<bool>, WireError> {
        let key = series.label_bytes().map(|bytes| self.fingerprints.key(bytes));
        let cached = key.and_then(|key| self.fingerprints.get(key));
        cached.map(|fingerprint| self.admit(series, fingerprint)).transpose()
    }

    /// Like [`Self::add`], for a series that is one sample. See [`Point::is_implied`].
    pub(crate) fn add_point(
        &mut self,
        series: &impl DecodedSeries,
        is_implied: bool,
    ) -> Result<bool, WireError> {
        let rejected = self.written.rejects.samples;
        let is_added = self.add(series)?;
        if self.written.rejects.samples > rejected {
            self.written.rejects.attributed.add(is_implied);
        }
        Ok(is_added)
    }

    /// Adds the valid part of a series, and returns whether there is any. If so, a replica may ask for its
    /// labels.
    ///
    /// # Errors
    ///
    /// If the request is malformed, or its labels exceed the size limit.
    pub(crate) fn add(&mut self, series: &impl DecodedSeries) -> Result<bool, WireError> {
        let key = series.label_bytes().map(|bytes| self.fingerprints.key(bytes));
        if let Some(fingerprint) = key.and_then(|key| self.fingerprints.get(key)) {
            return self.admit(series, fingerprint);
        }
        let mut labels = Vec::new();
        series.labels_into(&mut labels)?;
        if let Err(reason) = check_labels(self.limits, &labels) {
            let mut samples = 0;
            let contents = series.walk_samples(|_| samples += 1)?;
            self.reject(&labels, samples + contents.histograms, reason.reason(), &reason.to_string());
            return Ok(false);
        }
        let fingerprint = self.fingerprint_of(&labels)?;
        if let Some(key) = key {
            self.fingerprints.put(key, fingerprint);
        }
        self.admit(series, fingerprint)
    }

    /// Adds the series' valid samples to the batch of its shard.
    fn admit(&mut self, series: &impl DecodedSeries, fingerprint: Fingerprint) -> Result<bool, WireError> {
        let mut current = CurrentSeries {
            tenant: self.tenant,
            shards: self.shards,
            index: self.writes.series,
            samples_estimate: series.samples_estimate(),
            writes: &mut self.writes,
            fingerprint,
            last: None,
        };
        let mut out_of_range: Option<(TimestampMs, usize)> = None;
        let mut invalid: Option<(InvalidHistogram, usize)> = None;
        let times = &self.times;
        let kept_from_ms = LazyCell::new(|| times.kept_from_ms(|| labels_of(series)));
        let usual_from_ms = Cell::new(*times.usual.start());
        let is_valid = |time: TimestampMs| {
            (usual_from_ms.get()..=*times.usual.end()).contains(&time.0)
                || times.accepts_unusual(time.0, &usual_from_ms, &|| *kept_from_ms)
        };
        let written = &mut self.written;
        let dedup = self.dedup;
        let contents = series.walk_samples(|mut sample| {
            sample.timestamp = dedup.stored_time(sample.timestamp, is_stale_nan(sample.value));
            if !is_valid(sample.timestamp) {
                out_of_range.get_or_insert((sample.timestamp, 0)).1 += 1;
                return;
            }
            current.batch(sample.timestamp).push_sample(sample);
            written.samples += 1;
        })?;
        if contents.histograms > 0 {
            series.walk_histograms(|timestamp, histogram| {
                let timestamp =
                    dedup.stored_time(timestamp, histogram.as_ref().is_ok_and(Histogram::is_stale));
                match histogram {
                    Ok(_) if !is_valid(timestamp) => {
                        out_of_range.get_or_insert((timestamp, 0)).1 += 1;
                    }
                    Ok(histogram) if !current.writes.memory.take(histogram.size_bytes()) => {}
                    Ok(histogram) => {
                        current.batch(timestamp).push_histogram(timestamp, Arc::new(histogram));
                        written.samples += 1;
                        written.histograms += 1;
                    }
                    Err(reason) => invalid.get_or_insert((reason, 0)).1 += 1,
                }
            })?;
        }
        if contents.exemplars > 0 {
            series.walk_exemplars(|exemplar| match exemplar {
                Some(exemplar) if !current.writes.memory.take(exemplar.size_bytes()) => {}
                Some(exemplar) if is_valid(exemplar.timestamp) && !exemplar.is_too_long() => {
                    current.batch(exemplar.timestamp).push_exemplar(exemplar);
                    written.exemplars += 1;
                }
                _ => written.rejected_auxiliary += 1,
            })?;
        }
        let is_started = current.last.is_some();
        self.writes.series += u32::from(is_started);
        if out_of_range.is_some() || invalid.is_some() {
            let mut labels = Vec::new();
            series.labels_into(&mut labels)?;
            if let Some((timestamp, samples)) = out_of_range {
                self.reject_time(&labels, samples, timestamp.0);
            }
            if let Some((reason, samples)) = invalid {
                self.reject(&labels, samples, RejectionReason::INVALID_SAMPLE, &reason.to_string());
            }
        }
        Ok(is_started)
    }

    fn fingerprint_of(&mut self, labels: &[(&str, &str)]) -> Result<Fingerprint, WireError> {
        self.encoded.clear();
        for (name, value) in labels.iter().filter(|(_, value)| !value.is_empty()) {
            append_label_pair(&mut self.encoded, name, value);
        }
        // With a symbol table, a small request can expand to an unbounded amount of labels.
        self.label_bytes += self.encoded.len();
        let (bytes, bytes_max) = (self.label_bytes, self.limits.write_decoded_bytes_max);
        if bytes > bytes_max {
            return Err(WireError::TooLarge { what: "decoded request", bytes, bytes_max });
        }
        Ok(Fingerprint::of(self.tenant, &self.encoded))
    }

    /// Adds the metadata of a metric to the batch of its shard.
    pub(crate) fn add_metadata(&mut self, metadata: MetricMetadata) {
        let text_max = self.limits.label_value_bytes_max;
        let messages = [&metadata.metric, &metadata.help, &metadata.unit];
        if metadata.metric.is_empty() || messages.iter().any(|text| text.len() > text_max) {
            self.written.rejected_auxiliary += 1;
            return;
        }
        if !self.writes.memory.take(metadata.size_bytes()) {
            return;
        }
        let fingerprint = ShardBatch::fingerprint_of_metric(self.tenant, &metadata.metric);
        let write = self.writes.index_of(self.shards.at(self.times.now_ms).shard_of(fingerprint));
        self.writes.batches[write].0.metadata.push(metadata);
        self.written.metadata += 1;
    }

    fn reject(&mut self, labels: &[(&str, &str)], samples: usize, reason: RejectionReason, error: &str) {
        self.written.rejects.add_series(samples, reason, || name_series(labels), error);
    }

    fn reject_time(&mut self, labels: &[(&str, &str)], samples: usize, timestamp: i64) {
        let reason = if WrongUnit::detect_ms(timestamp, self.times.now_ms).is_some() {
            RejectionReason::TIMESTAMP_UNIT
        } else if let Some(expiry) =
            self.times.expiry.as_ref().filter(|_| self.times.allowed.contains(&timestamp))
        {
            let error = describe_expired(timestamp, expiry.kept_from_ms(|| labels.to_vec()));
            return self.reject(labels, samples, RejectionReason::EXPIRED, &error);
        } else if timestamp > *self.times.allowed.end() {
            RejectionReason::TOO_NEW
        } else {
            RejectionReason::TOO_OLD
        };
        self.reject(
            labels,
            samples,
            reason,
            &describe_invalid_time(timestamp, &self.times.allowed, self.times.now_ms),
        );
    }

    /// Rejects a series whose labels cannot be read. `at` is its index in the request.
    pub(crate) fn reject_unreadable(&mut self, at: usize, samples: usize, reason: &str) {
        self.written.rejects.add(samples, format!("series {at} of the request: {reason}"));
    }
}

/// The labels of a series that has passed validation.
fn labels_of(series: &impl DecodedSeries) -> Vec<(&str, &str)> {
    let mut labels = Vec::new();
    series.labels_into(&mut labels).map(|()| labels).unwrap_or_default()
}

/// The accepted range of timestamps.
pub(crate) fn allowed_times(limits: &Limits, latest_ms: i64) -> RangeInclusive<i64> {
    let [past_ms, future_ms] =
        [limits.past_max, limits.future_max].map(|time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
    latest_ms.saturating_sub(past_ms).max(0)..=latest_ms.saturating_add(future_ms)
}

pub(crate) fn describe_invalid_time(timestamp: i64, allowed: &RangeInclusive<i64>, now_ms: i64) -> String {
    WrongUnit::detect_ms(timestamp, now_ms).map_or_else(
        || {
            format!(
                "timestamp {timestamp} is out of range: expected {} to {} (tenant settings past_max and \
                 future_max) (err-saturn-timestamp-out-of-range)",
                allowed.start(),
                allowed.end()
            )
        },
        |wrong| wrong.to_string(),
    )
}

pub(crate) fn check_labels<'l>(limits: &Limits, labels: &[(&'l str, &'l str)]) -> Result<(), LabelError<'l>> {
    if labels.len() > limits.labels_per_series_max {
        return Err(LabelError::TooMany { count: labels.len(), max: limits.labels_per_series_max });
    }
    for (i, &(name, value)) in labels.iter().enumerate() {
        if name.is_empty() {
            return Err(LabelError::EmptyName { value });
        }
        if i > 0 && labels[i - 1].0 == name {
            return Err(LabelError::Duplicate { name });
        }
        if name.len() > limits.label_name_bytes_max {
            return Err(LabelError::NameTooLong { bytes: name.len(), max: limits.label_name_bytes_max });
        }
        if value.len() > limits.label_value_bytes_max {
            return Err(LabelError::ValueTooLong {
                name,
                bytes: value.len(),
                max: limits.label_value_bytes_max,
            });
        }
    }
    if !labels.iter().any(|(name, value)| *name == METRIC_NAME && !value.is_empty()) {
        return Err(LabelError::NoMetricName);
    }
    Ok(())
}

/// Formats the labels of a series, valid or not, for an error message.
pub(crate) fn name_series(labels: &[(&str, &str)]) -> String {
    let pairs: Vec<String> =
        labels.iter().take(20).map(|(name, value)| format!("{name}={value:?}")).collect();
    let mut text = format!("{{{}}}", pairs.join(", "));
    if text.len() > 500 {
        let cut = (0..=500).rev().find(|i| text.is_char_boundary(*i)).unwrap_or(0);
        text.truncate(cut);
        text.push_str("...");
    }
    text
}
