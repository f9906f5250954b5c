//! Takes the input of aggregation rules out of the batches of a request.

use std::sync::Arc;

use foldhash::HashMap;
use saturn_aggregation::{AggregationRule, InputStorage};
use saturn_model::{
    Fingerprint, Histogram, Labels, METRIC_NAME, MemoryReservation, Sample, SeriesColumns, ShardBatch,
    ShardId, TimestampMs, append_label_pair, is_stale_nan,
};
use saturn_replication::{LabelSource, ShardWrite, Tenant};

use super::messages::ShardInputs;
use super::rules::{DroppingRules, SampleType, retained_labels};
use crate::batch_builder::Batches;
use crate::error::IngestError;

/// The size of a sample in a request to a leader.
const SAMPLE_BYTES: usize = 16;
/// The suffixes of the metrics of a classic histogram.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_count", "_sum"];

/// The shard that computes an output, by the labels that its rule keeps. All series of a classic histogram have the same, so
/// that they lose the same time if its leader fails.
fn output_shard<'a>(tenant: &Tenant, kept: impl Iterator<Item = (&'a str, &'a str)>) -> ShardId {
    let mut key = String::new();
    for (name, value) in kept.filter(|(name, _)| *name != "le") {
        let mut families = HISTOGRAM_SUFFIXES.iter().filter_map(|suffix| value.strip_suffix(suffix));
        append_label_pair(&mut key, name, families.next().filter(|_| name == METRIC_NAME).unwrap_or(value));
    }
    Fingerprint::of(&tenant.id, &key).shard(tenant.write_shards.initial_cluster_shards())
}

/// One series of a batch.
struct InputSeries<'a> {
    labels: Labels,
    fingerprint: Fingerprint,
    times: &'a [i64],
    floats: &'a [f64],
    histogram_times: &'a [i64],
    histograms: &'a [Arc<Histogram>],
}

impl InputSeries<'_> {
    fn len(&self) -> usize {
        self.floats.len() + self.histograms.len()
    }

    fn sample_type(&self) -> SampleType {
        let has_floats = self.floats.iter().any(|value| !is_stale_nan(*value));
        let has_histograms = !self.histograms.is_empty();
        match (has_floats, has_histograms) {
            (true, false) => SampleType::Float,
            (false, true) => SampleType::Histogram,
            _ => SampleType::Unknown,
        }
    }
}

/// The input that was taken out of a request.
pub(super) struct Inputs<'a> {
    tenant: &'a Tenant,
    now_ms: i64,
    /// For the leaders of the outputs' shards.
    pub(super) dropped: HashMap<u32, ShardInputs>,
    /// With the names under which they are stored.
    pub(super) retained: Vec<SeriesColumns>,
    /// The number of samples that are older than their input is retained.
    pub(super) too_old: usize,
    /// The memory of the copies that the request's own reservation does not cover.
    memory: MemoryReservation,
    kept_labels: String,
}

impl<'a> Inputs<'a> {
    pub(super) fn new(tenant: &'a Tenant, now_ms: i64, memory: MemoryReservation) -> Self {
        Self {
            tenant,
            now_ms,
            dropped: HashMap::default(),
            retained: Vec::new(),
            too_old: 0,
            memory,
            kept_labels: String::new(),
        }
    }

    /// Takes the input of the rules out of the batches.
    pub(super) fn take(
        &mut self,
        rules: &DroppingRules,
        batches: &mut Batches,
        source: &dyn LabelSource,
    ) -> Result<(), IngestError> {
        for write in &mut batches.shards {
            let mut is_input = vec![false; write.series.len()];
            let mut histograms = write.batch.histograms.iter().peekable();
            for (at, fingerprint, times, floats) in write.batch.series() {
                let own = histograms.next_if(|(of, ..)| *of as usize == at);
                let (histogram_times, histograms) =
                    own.map(|(_, times, values)| (times, values)).unwrap_or_default();
                let labels = source.labels(write.series[at]);
                let series = InputSeries { labels, fingerprint, times, floats, histogram_times, histograms };

                for rule in rules.matching(&series.labels, series.sample_type()) {
                    let is_copy = std::mem::replace(&mut is_input[at], true);
                    if let InputStorage::Retained(retain_ms) = rule.input {
                        self.retain(&series, retain_ms)?;
                        break;
                    }
                    self.send_to_leader(rule, &series, is_copy)?;
                    batches.written.aggregated += if is_copy { 0 } else { series.len() };
                }
            }

            drop(histograms);
            if is_input.contains(&true) {
                *write = without(write, &is_input);
            }
        }
        batches.shards.retain(|write| write.batch.series_count() + write.batch.metadata.len() > 0);
        Ok(())
    }

    fn retain(&mut self, series: &InputSeries<'_>, retain_ms: i64) -> Result<(), IngestError> {
        let labels = retained_labels(&series.labels);
        let mut renamed = SeriesColumns::floats(labels, series.times.to_vec(), series.floats.to_vec());
        renamed.histograms.timestamps = series.histogram_times.to_vec();
        renamed.histograms.values = series.histograms.to_vec();

        renamed.retain(|time_ms| time_ms > self.now_ms - retain_ms);
        self.too_old += series.len() - renamed.len();
        self.memory.grow(renamed.footprint().bytes).map_err(IngestError::unavailable)?;
        self.retained.extend((!renamed.is_empty()).then_some(renamed));
        Ok(())
    }

    fn send_to_leader(
        &mut self,
        rule: &AggregationRule,
        series: &InputSeries<'_>,
        is_copy: bool,
    ) -> Result<(), IngestError> {
        let kept = || series.labels.iter().filter(|(name, _)| rule.keeps_label(name));
        self.kept_labels.clear();
        kept().for_each(|(name, value)| append_label_pair(&mut self.kept_labels, name, value));
        if is_copy {
            let histograms: usize = series.histograms.iter().map(|histogram| histogram.size_bytes()).sum();
            let bytes = histograms + self.kept_labels.len() + SAMPLE_BYTES * series.times.len();
            self.memory.grow(2 * bytes).map_err(IngestError::unavailable)?;
        }

        let shard = output_shard(self.tenant, kept()).0.into();
        let inputs =
            self.dropped.entry(shard).or_insert_with(|| ShardInputs { shard, ..ShardInputs::default() });

        let count = |length: usize| u32::try_from(length).expect("a request is smaller");
        inputs.rules.push(rule.id);
        inputs.series.push((series.fingerprint.0 >> 64) as u64);
        inputs.label_bytes.push(count(self.kept_labels.len()));
        inputs.float_counts.push(count(series.floats.len()));
        inputs.histogram_counts.push(count(series.histograms.len()));
        inputs.labels.push_str(&self.kept_labels);
        inputs.times_ms.extend(series.times.iter().chain(series.histogram_times));
        inputs.floats.extend_from_slice(series.floats);
        series.histograms.iter().for_each(|histogram| histogram.append_bytes(&mut inputs.histograms));
        Ok(())
    }
}

/// A copy of a batch without some series.
fn without(ShardWrite { batch, series }: &ShardWrite, is_removed: &[bool]) -> ShardWrite {
    let (mut kept, mut kept_series) = (ShardBatch::new(batch.tenant.clone(), batch.shard), Vec::new());
    let (mut histograms, mut exemplars) = (batch.histograms.iter().peekable(), &batch.exemplars[..]);
    for (at, fingerprint, times, values) in batch.series() {
        let own_histograms = histograms.next_if(|(of, ..)| *of as usize == at);
        let own_exemplars;
        (own_exemplars, exemplars) =
            exemplars.split_at(exemplars.partition_point(|(of, _)| *of as usize <= at));
        if is_removed[at] {
            continue;
        }
        kept.push_series(fingerprint);
        kept_series.push(series[at]);
        for (time, value) in times.iter().zip(values) {
            kept.push_sample(Sample { timestamp: TimestampMs(*time), value: *value });
        }
        for (time, value) in
            own_histograms.into_iter().flat_map(|(_, times, values)| times.iter().zip(values))
        {
            kept.push_histogram(TimestampMs(*time), Arc::clone(value));
        }
        own_exemplars.iter().for_each(|(_, exemplar)| kept.push_exemplar(exemplar.clone()));
    }
    kept.metadata.clone_from(&batch.metadata);
    ShardWrite { batch: Arc::new(kept), series: kept_series }
}
