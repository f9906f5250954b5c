//! Validates and relabels the series of a batch. Their samples stay encoded until they are needed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use saturn_aggregation::InputStorage;
use saturn_cluster::HistoryError;
use saturn_cluster::imports::protocol::{
    BATCH_SERIES_MAX, BATCH_WEIGHT_MAX, BatchParameters, BatchReport, DAY_MS,
};
use saturn_cluster::imports::{
    ColumnCodec, HISTORY_SERIES_WEIGHT_MAX, HistoryKey, HistoryRecord, SourceResolution,
};
use saturn_formats::decoders::WrongUnit;
use saturn_formats::decoders::isolation::ExtraLabels;
use saturn_model::{CountKind, Labels, MemoryReservation, SeriesColumns};

use crate::aggregation::{SampleType, TOO_OLD, retained_labels};
use crate::batch_builder::{allowed_times, check_labels, describe_invalid_time, name_series};
use crate::error::IngestError;
use crate::expiry::{ExpiryCheck, describe_expired};
use crate::ha_tracker::replicas::Sender;
use crate::pipeline::relabel_series;
use crate::writer::TenantWriter;

/// Maximum number of rejections that a report names.
const REJECTIONS_MAX: usize = 10;
/// The memory of a series besides its labels.
const SERIES_BYTES: usize = 300;
/// The memory per sample of the series that is being reconciled.
const SAMPLE_BYTES: usize = 48;

/// A request whose body has been read.
pub(super) struct BatchRequest {
    pub(super) writer: TenantWriter,
    pub(super) parameters: BatchParameters,
    pub(super) extra: ExtraLabels,
    pub(super) body: Bytes,
    pub(super) memory: MemoryReservation,
}

impl BatchRequest {
    /// Reserves more memory. A request that would need too much of the node's budget must be split.
    pub(super) fn reserve(&self, bytes: usize) -> Result<(), IngestError> {
        if self.memory.bytes() + bytes > self.writer.ingest.memory.bytes_max() / 4 {
            return Err(HistoryError::TooLarge.into());
        }
        self.memory.grow(bytes).map_err(IngestError::unavailable)
    }
}

/// The valid series of a request.
pub(super) struct Batch {
    pub(super) request: BatchRequest,
    pub(super) series: BTreeMap<HistoryKey, BatchSeries>,
    now_ms: i64,
    expiry: ExpiryCheck,
}

/// The records that have the same labels after relabeling.
#[derive(Default)]
pub(super) struct BatchSeries {
    pub(super) labels: Labels,
    /// Whether it had the replica label of one of the tenant's HA pairs.
    pub(super) is_of_pair: bool,
    /// For how long an aggregation rule retains it.
    retain_ms: Option<i64>,
    /// The offset of each record in the body, and its replica.
    records: Vec<(usize, String)>,
    weight: usize,
}

impl BatchSeries {
    pub(super) fn has_replicas(&self) -> bool {
        self.records.iter().any(|(_, replica)| !replica.is_empty())
    }
}

pub(super) fn reject(report: &mut BatchReport, labels: &Labels, samples: usize, reason: &str) {
    report.samples.rejected += samples as u64;
    if report.rejections.len() < REJECTIONS_MAX {
        report.rejections.push(format!("{}: {reason}", name_series(&Vec::from_iter(labels.iter()))));
    }
}

impl Batch {
    /// Also returns the report of the series that were dropped or rejected.
    pub(super) fn parse(request: BatchRequest) -> Result<(Self, BatchReport), IngestError> {
        let body = request.body.clone();
        let now_ms = request.writer.ingest.clock.latest_ms();
        let expiry = ExpiryCheck::new(&request.writer.serving.engine, &request.writer.tenant.id);
        let mut batch = Self { request, series: BTreeMap::new(), now_ms, expiry };
        let mut report = BatchReport::default();

        let mut offset = 0;
        let mut records = 0;
        let mut weight = 0;
        while offset < body.len() {
            let record = HistoryRecord::read(&body[offset..]).map_err(IngestError::invalid)?;
            records += 1;
            weight += record.weight;
            if records > BATCH_SERIES_MAX || weight > BATCH_WEIGHT_MAX {
                return Err(HistoryError::TooLarge.into());
            }
            batch.add(&record, offset, &mut report)?;
            offset += record.bytes;
        }

        let heaviest = batch.series.values().map(|series| series.weight).max().unwrap_or(0);
        if heaviest > HISTORY_SERIES_WEIGHT_MAX {
            return Err(HistoryError::TooLarge.into());
        }
        batch.request.reserve(heaviest * SAMPLE_BYTES)?;

        report.common_labels = batch.common_labels();
        Ok((batch, report))
    }

    pub(super) fn day(&self) -> RangeInclusive<i64> {
        let start = self.request.parameters.day;
        start..=start.saturating_add(DAY_MS - 1)
    }

    fn add(
        &mut self,
        record: &HistoryRecord<'_>,
        offset: usize,
        report: &mut BatchReport,
    ) -> Result<(), IngestError> {
        let BatchRequest { writer, extra, .. } = &self.request;
        let sent = Labels::from_encoded(record.labels).map_err(IngestError::invalid)?;
        let mut with_extra = String::new();
        extra.encode_with(sent.as_encoded(), &mut with_extra);

        let pairs = &writer.settings.ha_pairs;
        let sender = Sender::of(pairs, &with_extra);
        let mut encoded = String::new();
        let is_kept = relabel_series(
            &with_extra,
            pairs,
            sender.is_some(),
            &writer.settings.metric_relabel_configs,
            &mut encoded,
        );
        let mut labels = Labels::from_encoded(&encoded).map_err(IngestError::invalid)?;
        // A histogram weighs more than a float.
        let sample_type =
            if record.weight > record.count { SampleType::Histogram } else { SampleType::Float };
        let storage = writer.aggregation.matching(&labels, sample_type).next().map(|rule| rule.input);
        if !is_kept || storage == Some(InputStorage::Dropped) {
            report.samples.dropped += record.count as u64;
            return Ok(());
        }
        if let Err(reason) = self.check(&labels) {
            reject(report, &labels, record.count, &reason);
            return Ok(());
        }

        let mut retain_ms = None;
        if let Some(InputStorage::Retained(time_ms)) = storage {
            labels = retained_labels(&labels);
            retain_ms = Some(time_ms);
        }

        let replica = [record.replica, sender.as_ref().map_or("", |sender| sender.names()[1])].concat();
        self.request.reserve(SERIES_BYTES + encoded.len() + replica.len())?;

        let series = self.series.entry(HistoryKey::new(&writer.tenant.id, &labels)).or_default();
        series.labels = labels;
        series.retain_ms = retain_ms;
        series.is_of_pair |= sender.is_some();
        series.records.push((offset, replica));
        series.weight += record.weight;
        Ok(())
    }

    /// Returns the reason why no sample of a series can be stored on this day.
    fn check(&self, labels: &Labels) -> Result<(), String> {
        let limits = &self.request.writer.tenant.limits;
        check_labels(limits, &Vec::from_iter(labels.iter())).map_err(|error| error.to_string())?;

        let allowed = allowed_times(limits, self.now_ms);
        let day = self.day();
        if day.end() < allowed.start() || allowed.end() < day.start() {
            return Err(describe_invalid_time(*day.start(), &allowed, self.now_ms));
        }
        Ok(())
    }

    fn common_labels(&self) -> BTreeMap<String, String> {
        let mut all = self.series.values().map(|series| &series.labels);
        let mut common = Vec::from_iter(all.next().into_iter().flat_map(Labels::iter));
        for labels in all {
            common.retain(|(name, value)| labels.get(name) == Some(value));
        }
        common.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Decodes the valid samples of a series in a time range, with its replicas merged.
    pub(super) fn samples(
        &self,
        series: &BatchSeries,
        times: &RangeInclusive<i64>,
        codec: &mut ColumnCodec,
        report: &mut BatchReport,
    ) -> Result<BTreeMap<SourceResolution, SeriesColumns>, IngestError> {
        let mut versions: BTreeMap<SourceResolution, BTreeMap<&str, SeriesColumns>> = BTreeMap::new();
        for (offset, replica) in &series.records {
            let record = HistoryRecord::read(&self.request.body[*offset..]).map_err(IngestError::invalid)?;
            let mut samples = record.samples(codec).map_err(IngestError::invalid)?;
            samples.labels = series.labels.clone();
            self.validate(&mut samples, times, report)?;
            if let Some(retain_ms) = series.retain_ms {
                self.reject_expired(&mut samples, retain_ms, report);
            }

            let version = versions.entry(record.resolution).or_default().entry(replica).or_default();
            let with_duplicates = version.len() + samples.len();
            if version.is_empty() {
                *version = samples;
            } else {
                version.merge_raw(&samples);
            }
            report.samples.present += (with_duplicates - version.len()) as u64;
        }

        let merge = |(resolution, replicas): (_, BTreeMap<_, SeriesColumns>)| {
            let all: usize = replicas.values().map(SeriesColumns::len).sum();
            let merged = SeriesColumns::merge_replicas(replicas.into_values().collect());
            report.samples.dropped += (all - merged.len()) as u64;
            (resolution, merged)
        };
        Ok(versions.into_iter().map(merge).collect())
    }

    /// Rejects the samples that are older than an aggregation rule retains them.
    fn reject_expired(&self, series: &mut SeriesColumns, retain_ms: i64, report: &mut BatchReport) {
        let before = series.len();
        series.retain(|time_ms| time_ms > self.now_ms - retain_ms);
        if series.len() < before {
            reject(report, &series.labels, before - series.len(), TOO_OLD);
        }
    }

    /// Removes the samples outside of `times`, and rejects invalid ones.
    fn validate(
        &self,
        series: &mut SeriesColumns,
        times: &RangeInclusive<i64>,
        report: &mut BatchReport,
    ) -> Result<(), IngestError> {
        let Some((first, last)) = series.time_bounds() else { return Ok(()) };
        if !self.day().contains(&first) || !self.day().contains(&last) {
            return Err(IngestError::invalid(format!(
                "samples of {} are outside of the batch's day",
                series.labels
            )));
        }
        series.clip(*times.start(), *times.end(), false);

        let allowed = allowed_times(&self.request.writer.tenant.limits, self.now_ms);
        let is_valid =
            |time: i64| allowed.contains(&time) && WrongUnit::detect_ms(time, self.now_ms).is_none();
        if let Some(invalid) = [first, last].into_iter().find(|time| !is_valid(*time)) {
            let before = series.len();
            series.retain(is_valid);
            reject(
                report,
                &series.labels,
                before - series.len(),
                &describe_invalid_time(invalid, &allowed, self.now_ms),
            );
        }

        let kept_from_ms = self.expiry.kept_from_ms(|| series.labels.iter().collect());
        if let Some((first, _)) = series.time_bounds().filter(|(first, _)| *first < kept_from_ms) {
            let before = series.len();
            series.retain(|time| time >= kept_from_ms);
            reject(report, &series.labels, before - series.len(), &describe_expired(first, kept_from_ms));
        }

        let histograms = std::mem::take(&mut series.histograms);
        for (time, histogram) in histograms.timestamps.into_iter().zip(histograms.values) {
            match Arc::unwrap_or_clone(histogram).validate(CountKind::Float) {
                Ok(histogram) => series.histograms.push(time, Arc::new(histogram)),
                Err(reason) => reject(report, &series.labels, 1, &reason.to_string()),
            }
        }
        Ok(())
    }
}
