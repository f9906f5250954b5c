//! Takes the input of aggregation rules out of the batches of a request.

use std::sync::Arc;

use foldhash::HashMap;
use saturn_model::{
    Fingerprint, MemoryPool, MemoryReservation, Sample, ShardBatch, TimestampMs, append_label_pair,
};
use saturn_replication::{LabelSource, ShardWrite, Tenant};

use super::messages::ShardInputs;
use super::rules::DroppingRules;
use crate::batch_builder::Batches;
use crate::error::IngestError;

/// The size of a sample in a request to a leader.
const SAMPLE_BYTES: usize = 16;

/// Returns the inputs by the shards of their outputs, with the reservation of their memory.
pub(super) fn take_inputs(
    tenant: &Tenant,
    rules: &DroppingRules,
    pool: &MemoryPool,
    batches: &mut Batches,
    source: &dyn LabelSource,
) -> Result<(Vec<ShardInputs>, MemoryReservation), IngestError> {
    let (mut by_shard, mut kept_labels) = (HashMap::<u32, ShardInputs>::default(), String::new());
    let (memory, shards) = (pool.empty_reservation(), tenant.write_shards.initial_cluster_shards());
    let count = |length: usize| u32::try_from(length).expect("a request is smaller");
    for write in &mut batches.shards {
        let (mut is_input, mut histograms) =
            (vec![false; write.series.len()], write.batch.histograms.iter().peekable());
        for (at, fingerprint, times, values) in write.batch.series() {
            let own = histograms.next_if(|(of, ..)| *of as usize == at);
            let (histogram_times, histograms) =
                own.map(|(_, times, values)| (times, values)).unwrap_or_default();
            let labels = source.labels(write.series[at]);
            for rule in rules.matching(&labels) {
                kept_labels.clear();
                let kept = labels.iter().filter(|(name, _)| rule.keeps_label(name));
                kept.for_each(|(name, value)| append_label_pair(&mut kept_labels, name, value));
                if is_input[at] {
                    // The request's own reservation covers only one copy.
                    let bytes = histograms.iter().map(|histogram| histogram.size_bytes()).sum::<usize>();
                    memory
                        .grow(2 * (bytes + kept_labels.len() + SAMPLE_BYTES * times.len()))
                        .map_err(IngestError::unavailable)?;
                }
                is_input[at] = true;
                let shard = Fingerprint::of(&tenant.id, &kept_labels).shard(shards).0.into();
                let inputs =
                    by_shard.entry(shard).or_insert_with(|| ShardInputs { shard, ..ShardInputs::default() });
                inputs.rules.push(rule.id);
                inputs.series.push((fingerprint.0 >> 64) as u64);
                inputs.label_bytes.push(count(kept_labels.len()));
                inputs.float_counts.push(count(values.len()));
                inputs.histogram_counts.push(count(histograms.len()));
                inputs.labels.push_str(&kept_labels);
                inputs.times_ms.extend(times.iter().chain(histogram_times));
                inputs.floats.extend_from_slice(values);
                histograms.iter().for_each(|histogram| histogram.append_bytes(&mut inputs.histograms));
            }
        }
        drop(histograms);
        if is_input.contains(&true) {
            let rest = without(write, &is_input);
            batches.written.aggregated += write.batch.sample_count() - rest.batch.sample_count();
            *write = rest;
        }
    }
    batches.shards.retain(|write| write.batch.series_count() + write.batch.metadata.len() > 0);
    Ok((by_shard.into_values().collect(), memory))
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
