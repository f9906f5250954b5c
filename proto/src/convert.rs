//! Converts the types of `saturn_model` to and from the messages of the internal service.
//!
//! Everything that comes from another node is checked here once; inside, it is trusted.

use std::sync::Arc;

use bytes::Bytes;
use saturn_model::varint::{put_varint, take_varint, unzigzag, zigzag};
use saturn_model::{
    BatchHistograms, Cardinality, Days, DistinctCounter, Exemplar, Fingerprint, GapAggregate, Histogram,
    HistogramColumns, LabelCardinality, Labels, MatchOp, Matcher, MetricMetadata, MetricType, OmittedSamples,
    QueryWindows, RejectedSeries, Resolution, Selection, SeriesColumns, ShardBatch, ShardId, Sketch,
    TenantId, TimestampMs, WireError,
};

use crate::peer;

/// A batch, stamped with the epoch of its shard's placement, as sent to a replica. The tenants of a shared batch are
/// left to the caller, because a request names each of them once.
pub fn batch_to_message(batch: &ShardBatch, epoch: u64) -> peer::AppendBatch {
    let mut fingerprints = Vec::with_capacity(batch.fingerprints.len() * 16);
    for fingerprint in &batch.fingerprints {
        fingerprints.extend_from_slice(&fingerprint.to_bytes());
    }
    peer::AppendBatch {
        fingerprints: fingerprints.into(),
        values: values_to_bytes(&batch.values),
        ..batch_without_series_and_values(batch, epoch)
    }
}

/// Like [`batch_to_message`], for a caller that encodes the fingerprints and values.
pub fn batch_without_series_and_values(batch: &ShardBatch, epoch: u64) -> peer::AppendBatch {
    let is_one_each = batch.sample_counts.iter().all(|count| *count == 1);
    let sample_counts = if is_one_each { Bytes::new() } else { counts_to_bytes(&batch.sample_counts) };
    let labels = batch
        .labels
        .iter()
        .map(|(index, labels)| peer::SeriesLabels { index: *index, labels: labels.as_encoded().to_owned() });
    peer::AppendBatch {
        tenant: batch.tenant.as_str().to_owned(),
        shard: u32::from(batch.shard.0),
        epoch,
        sample_counts,
        timestamps: timestamps_to_bytes(&batch.timestamps),
        labels: labels.collect(),
        histogram_series: histogram_series_to_bytes(&batch.histograms.series),
        histogram_timestamps: timestamps_to_bytes(&batch.histograms.timestamps),
        histograms: histograms_to_bytes(&batch.histograms.values),
        exemplars: batch.exemplars.iter().map(|(series, e)| exemplar_to_message(*series, e)).collect(),
        metadata: batch.metadata.iter().map(metadata_to_message).collect(),
        ..peer::AppendBatch::default()
    }
}

/// An exemplar of the series with this index.
pub fn exemplar_to_message(series: u32, exemplar: &Exemplar) -> peer::Exemplar {
    peer::Exemplar {
        series,
        timestamp_ms: exemplar.timestamp.0,
        value: exemplar.value,
        labels: exemplar.labels.as_encoded().to_owned(),
    }
}

/// Checks a received exemplar. Its series' index stays in the message.
pub fn exemplar_from_message(message: &peer::Exemplar) -> Result<Exemplar, WireError> {
    let labels = labels_from_text(&message.labels)?;
    Ok(Exemplar { timestamp: TimestampMs(message.timestamp_ms), value: message.value, labels })
}

/// Metadata as sent.
pub fn metadata_to_message(metadata: &MetricMetadata) -> peer::Metadata {
    peer::Metadata {
        metric: metadata.metric.clone(),
        r#type: u32::from(metadata.kind.number()),
        help: metadata.help.clone(),
        unit: metadata.unit.clone(),
    }
}

/// Received metadata.
pub fn metadata_from_message(message: &peer::Metadata) -> MetricMetadata {
    MetricMetadata {
        metric: message.metric.clone(),
        kind: MetricType::from_number(u64::from(message.r#type)),
        help: message.help.clone(),
        unit: message.unit.clone(),
    }
}

/// Checks a received batch. Inverse of [`batch_to_message`]; the epoch stays in the message.
pub fn batch_from_message(message: &peer::AppendBatch) -> Result<ShardBatch, WireError> {
    let fingerprints = fingerprints_from_bytes(&message.fingerprints)?;
    batch_with_series_and_values(message, fingerprints, values_from_bytes(&message.values)?)
}

/// Checks a received column of fingerprints.
pub fn fingerprints_from_bytes(bytes: &[u8]) -> Result<Vec<Fingerprint>, WireError> {
    let (fingerprints, []) = bytes.as_chunks::<16>() else {
        return Err(WireError::Invalid("fingerprints are truncated".into()));
    };
    Ok(fingerprints.iter().map(|bytes| Fingerprint::from_bytes(*bytes)).collect())
}

/// Inverse of [`batch_without_series_and_values`].
pub fn batch_with_series_and_values(
    message: &peer::AppendBatch,
    fingerprints: Vec<Fingerprint>,
    values: Vec<f64>,
) -> Result<ShardBatch, WireError> {
    let sample_counts = if message.sample_counts.is_empty() {
        vec![1; fingerprints.len()]
    } else {
        counts_from_bytes(&message.sample_counts)?
    };
    let label_sets = message.labels.iter().map(|l| Ok((l.index, labels_from_text(&l.labels)?)));
    let exemplars = message.exemplars.iter().map(|e| Ok((e.series, exemplar_from_message(e)?)));
    let batch = ShardBatch {
        tenant: tenant_from_text(&message.tenant)?,
        series_tenants: Vec::new(),
        shard: shard_from_number(message.shard)?,
        fingerprints,
        sample_counts,
        timestamps: timestamps_from_bytes(&message.timestamps)?,
        values,
        histograms: BatchHistograms {
            series: histogram_series_from_bytes(&message.histogram_series)?,
            timestamps: timestamps_from_bytes(&message.histogram_timestamps)?,
            values: histograms_from_bytes(&message.histograms)?,
        },
        exemplars: exemplars.collect::<Result<_, WireError>>()?,
        metadata: message.metadata.iter().map(metadata_from_message).collect(),
        labels: label_sets.collect::<Result<_, WireError>>()?,
    };
    if batch.is_consistent() {
        Ok(batch)
    } else {
        Err(WireError::Invalid("columns of an append batch have different lengths".into()))
    }
}

/// A matcher as sent to a replica.
pub fn matcher_to_message(matcher: &Matcher) -> peer::Matcher {
    let op = match matcher.op() {
        MatchOp::Equal => peer::matcher::Op::Equal,
        MatchOp::NotEqual => peer::matcher::Op::NotEqual,
        MatchOp::Regex => peer::matcher::Op::Regex,
        MatchOp::NotRegex => peer::matcher::Op::NotRegex,
    };
    peer::Matcher { name: matcher.name().to_owned(), op: op.into(), value: matcher.value().to_owned() }
}

/// Checks received matchers.
pub fn matchers_from_messages(messages: &[peer::Matcher]) -> Result<Vec<Matcher>, WireError> {
    let matcher = |message: &peer::Matcher| {
        let op = match message.op() {
            peer::matcher::Op::Equal => MatchOp::Equal,
            peer::matcher::Op::NotEqual => MatchOp::NotEqual,
            peer::matcher::Op::Regex => MatchOp::Regex,
            peer::matcher::Op::NotRegex => MatchOp::NotRegex,
        };
        Matcher::new(&message.name, op, &message.value).map_err(|e| WireError::Invalid(e.to_string()))
    };
    messages.iter().map(matcher).collect()
}

/// A selection as sent to a replica.
pub fn selection_to_message(selection: &Selection) -> peer::Selection {
    peer::Selection {
        tenant: selection.tenant.as_str().to_owned(),
        matchers: selection.matchers.iter().map(matcher_to_message).collect(),
        start_ms: selection.start.0,
        end_ms: selection.end.0,
        windows: selection.windows.as_ref().map(windows_to_message),
    }
}

/// Maps each aggregate to its protobuf enum value.
const AGGREGATES: [(GapAggregate, peer::windows::Figure); 7] = [
    (GapAggregate::Sum, peer::windows::Figure::Sum),
    (GapAggregate::Changes, peer::windows::Figure::Changes),
    (GapAggregate::Min, peer::windows::Figure::Min),
    (GapAggregate::Max, peer::windows::Figure::Max),
    (GapAggregate::ResetCorrection, peer::windows::Figure::Lost),
    (GapAggregate::Resets, peer::windows::Figure::Resets),
    (GapAggregate::Values, peer::windows::Figure::Values),
];

fn windows_to_message(windows: &QueryWindows) -> peer::Windows {
    let QueryWindows { first_ms, last_ms, step_ms, range_ms, aggregate } = *windows;
    let aggregate = AGGREGATES.iter().find(|(known, _)| Some(*known) == aggregate);
    let aggregate = aggregate.map_or(peer::windows::Figure::None, |(_, aggregate)| *aggregate).into();
    peer::Windows { first_ms, last_ms, step_ms, range_ms, figure: aggregate }
}

/// Returns `None` if a later release requests an aggregate that this one does not know. The caller then gets
/// all samples.
fn windows_from_message(message: &peer::Windows) -> Option<QueryWindows> {
    let peer::Windows { first_ms, last_ms, step_ms, range_ms, figure: aggregate } = *message;
    let aggregate = match peer::windows::Figure::try_from(aggregate).ok()? {
        peer::windows::Figure::None => None,
        wanted => Some(AGGREGATES.iter().find(|(_, aggregate)| *aggregate == wanted)?.0),
    };
    (step_ms >= 0 && range_ms >= 0).then_some(QueryWindows {
        first_ms,
        last_ms,
        step_ms,
        range_ms,
        aggregate,
    })
}

/// Checks a received selection.
pub fn selection_from_message(message: &peer::Selection) -> Result<Selection, WireError> {
    Ok(Selection {
        tenant: tenant_from_text(&message.tenant)?,
        matchers: matchers_from_messages(&message.matchers)?,
        start: TimestampMs(message.start_ms),
        end: TimestampMs(message.end_ms),
        windows: message.windows.as_ref().and_then(windows_from_message),
    })
}

/// One series as sent to the node that merges.
pub fn series_to_message(series: &SeriesColumns) -> peer::Series {
    peer::Series {
        labels: series.labels.as_encoded().to_owned(),
        timestamps: timestamps_to_bytes(&series.timestamps),
        values: values_to_bytes(&series.values),
        histogram_timestamps: timestamps_to_bytes(&series.histograms.timestamps),
        histograms: histograms_to_bytes(&series.histograms.values),
        left_out: counts_to_bytes(&series.omitted.counts),
        figures: values_to_bytes(&series.omitted.aggregates),
        sketches: sketches_to_messages(&series.omitted.sketches),
        histograms_left_out: counts_to_bytes(&series.histograms.omitted.counts),
        unread: series.omitted.unread.span.map_or_else(Vec::new, |(first, last)| vec![first, last]),
        offline_days: series.omitted.unread.offline.to_bounds(),
        resolutions: series
            .resolutions()
            .iter()
            .map(|Resolution { period_ms, until_ms }| peer::Resolution { period_ms, until_ms })
            .collect(),
    }
}

fn sketches_to_messages(sketches: &[Sketch]) -> Vec<peer::Sketch> {
    let to_message = |(position, sketch): (u32, &Sketch)| {
        let (values, counts) = sketch.entries().iter().copied().unzip();
        peer::Sketch { position, values, counts }
    };
    (0..).zip(sketches).filter(|(_, sketch)| !sketch.is_empty()).map(to_message).collect()
}

fn sketches_from_messages(messages: &[peer::Sketch], omitted: &[u32]) -> Result<Vec<Sketch>, WireError> {
    let mut sketches = vec![Sketch::default(); if messages.is_empty() { 0 } else { omitted.len() }];
    for peer::Sketch { position, values, counts } in messages {
        let sketch = Sketch::from_iter(values.iter().copied().zip(counts.iter().copied()));
        let at = *position as usize;
        if omitted.get(at).is_none_or(|count| u64::from(*count) != sketch.count()) {
            return Err(WireError::Invalid("a sketch does not match the omitted samples".into()));
        }
        sketches[at] = sketch;
    }
    Ok(sketches)
}

/// Checks a received series: columns of equal length, times strictly ascending.
pub fn series_from_message(message: &peer::Series) -> Result<SeriesColumns, WireError> {
    let mut series = SeriesColumns::floats(
        labels_from_text(&message.labels)?,
        timestamps_from_bytes(&message.timestamps)?,
        values_from_bytes(&message.values)?,
    );
    let histograms = HistogramColumns {
        timestamps: timestamps_from_bytes(&message.histogram_timestamps)?,
        values: histograms_from_bytes(&message.histograms)?,
        ..HistogramColumns::default()
    };
    let ascending = |timestamps: &[i64], values: usize| {
        timestamps.len() == values && timestamps.is_sorted_by(|a, b| a < b)
    };
    if ascending(&series.timestamps, series.values.len())
        && ascending(&histograms.timestamps, histograms.values.len())
    {
        let len = series.timestamps.len();
        series.omitted.counts = counts_from_bytes(&message.left_out)?;
        series.omitted.aggregates = values_from_bytes(&message.figures)?;
        let of_histograms = counts_from_bytes(&message.histograms_left_out)?;
        let OmittedSamples { counts, aggregates: figures, .. } = &series.omitted;
        if !(counts.is_empty() && figures.is_empty()
            || counts.len() == len && [0, len].contains(&figures.len()))
            || ![0, histograms.timestamps.len()].contains(&of_histograms.len())
        {
            return Err(WireError::Invalid("series has different numbers of counts and samples".into()));
        }
        series.omitted.sketches = sketches_from_messages(&message.sketches, counts)?;
        series.merge_histograms(&histograms.timestamps, &histograms.values);
        series.histograms.omitted.counts = of_histograms;
        series.omitted.unread.span = message.unread.first().copied().zip(message.unread.last().copied());
        series.omitted.unread.offline = Days::from_bounds(&message.offline_days);
        for peer::Resolution { period_ms, until_ms } in &message.resolutions {
            let resolution = Resolution { period_ms: *period_ms, until_ms: *until_ms };
            series.omitted.resolutions.add(resolution);
        }
        Ok(series)
    } else {
        Err(WireError::Invalid("columns of a series have different lengths".into()))
    }
}

/// Converts a node's cardinality counts to a message. Its `refused` field stays empty.
pub fn cardinality_to_message(counted: Cardinality) -> peer::CountReply {
    let counts = |counts: Vec<(String, u64)>| {
        counts.into_iter().map(|(name, count)| peer::Count { name, count }).collect()
    };
    let distinct = |distinct: DistinctCounter| {
        Some(peer::Distinct { count: distinct.at_most, smallest: distinct.smallest })
    };
    let label = |label: LabelCardinality| peer::LabelCount {
        name: label.name,
        values: distinct(label.values),
        value_bytes: label.value_bytes,
    };
    let labels = |labels: Vec<LabelCardinality>| labels.into_iter().map(label).collect();
    peer::CountReply {
        series: counted.series,
        chunks: counted.chunks,
        start_ms: counted.times.map(|(start, _)| start),
        end_ms: counted.times.map(|(_, end)| end),
        label_pairs: distinct(counted.label_pairs),
        series_by_metric: counts(counted.series_by_metric),
        series_by_pair: counts(counted.series_by_pair),
        labels: labels(counted.labels),
        refused: Vec::new(),
        refused_metrics: labels(counted.rejected.metrics),
        refused_labels: labels(counted.rejected.labels),
    }
}

/// The counts of another node. Inverse of [`cardinality_to_message`].
pub fn cardinality_from_message(message: peer::CountReply) -> Cardinality {
    let counts = |counts: Vec<peer::Count>| counts.into_iter().map(|c| (c.name, c.count)).collect();
    let distinct = |distinct: Option<peer::Distinct>| {
        let peer::Distinct { count, smallest } = distinct.unwrap_or_default();
        let mut distinct = DistinctCounter { at_least: count, at_most: count, smallest };
        distinct.normalize();
        distinct
    };
    let label = |label: peer::LabelCount| LabelCardinality {
        name: label.name,
        values: distinct(label.values),
        value_bytes: label.value_bytes,
    };
    let labels = |labels: Vec<peer::LabelCount>| labels.into_iter().map(label).collect();
    Cardinality {
        series: message.series,
        chunks: message.chunks,
        times: message.start_ms.zip(message.end_ms),
        label_pairs: distinct(message.label_pairs),
        series_by_metric: counts(message.series_by_metric),
        series_by_pair: counts(message.series_by_pair),
        labels: labels(message.labels),
        rejected: RejectedSeries {
            metrics: labels(message.refused_metrics),
            labels: labels(message.refused_labels),
        },
    }
}

/// Checks a received tenant name.
pub fn tenant_from_text(text: &str) -> Result<TenantId, WireError> {
    TenantId::new(text).map_err(|e| WireError::Invalid(e.to_string()))
}

/// Checks a received label set.
pub fn labels_from_text(text: &str) -> Result<Labels, WireError> {
    Labels::from_encoded(text).map_err(|e| WireError::Invalid(e.to_string()))
}

/// Checks a received shard number.
pub fn shard_from_number(number: u32) -> Result<ShardId, WireError> {
    let shard = u16::try_from(number);
    shard.map(ShardId).map_err(|_| WireError::Invalid(format!("invalid shard number {number}")))
}

fn timestamps_to_bytes(timestamps: &[i64]) -> Bytes {
    let mut bytes = Vec::with_capacity(timestamps.len() * 2 + 8);
    let mut last = 0_i64;
    for timestamp in timestamps {
        put_varint(&mut bytes, zigzag(timestamp.wrapping_sub(last)));
        last = *timestamp;
    }
    bytes.into()
}

fn timestamps_from_bytes(bytes: &[u8]) -> Result<Vec<i64>, WireError> {
    let mut timestamps = Vec::new();
    let (mut at, mut last) = (0, 0_i64);
    while at < bytes.len() {
        let delta = take_varint(bytes, &mut at);
        let delta = delta.ok_or(WireError::Malformed { what: "invalid timestamp", at })?;
        last = last.wrapping_add(unzigzag(delta));
        timestamps.push(last);
    }
    Ok(timestamps)
}

fn counts_to_bytes(counts: &[u32]) -> Bytes {
    let mut bytes = Vec::with_capacity(counts.len());
    counts.iter().for_each(|count| put_varint(&mut bytes, u64::from(*count)));
    bytes.into()
}

fn counts_from_bytes(bytes: &[u8]) -> Result<Vec<u32>, WireError> {
    let mut counts = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let count = take_varint(bytes, &mut at).and_then(|n| u32::try_from(n).ok());
        counts.push(count.ok_or(WireError::Malformed { what: "invalid sample count", at })?);
    }
    Ok(counts)
}

fn histogram_series_to_bytes(series: &[(u32, u32)]) -> Bytes {
    let mut bytes = Vec::new();
    for (index, count) in series {
        put_varint(&mut bytes, u64::from(*index));
        put_varint(&mut bytes, u64::from(*count));
    }
    bytes.into()
}

fn histogram_series_from_bytes(bytes: &[u8]) -> Result<Vec<(u32, u32)>, WireError> {
    let numbers = counts_from_bytes(bytes)?;
    let (pairs, rest) = numbers.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(WireError::Invalid("histogram series has no sample count".into()));
    }
    Ok(pairs.iter().map(|[index, count]| (*index, *count)).collect())
}

fn histograms_to_bytes(histograms: &[Arc<Histogram>]) -> Bytes {
    let mut bytes = Vec::new();
    histograms.iter().for_each(|histogram| histogram.append_bytes(&mut bytes));
    bytes.into()
}

fn histograms_from_bytes(bytes: &[u8]) -> Result<Vec<Arc<Histogram>>, WireError> {
    let mut histograms = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let at = bytes.len() - rest.len();
        let histogram = Histogram::take_bytes(&mut rest);
        let histogram = histogram.ok_or(WireError::Malformed { what: "invalid native histogram", at })?;
        histograms.push(Arc::new(histogram));
    }
    Ok(histograms)
}

fn values_to_bytes(values: &[f64]) -> Bytes {
    let mut bytes = Vec::with_capacity(values.len() * 8);
    for value in values {
        bytes.extend_from_slice(&value.to_bits().to_le_bytes());
    }
    bytes.into()
}

fn values_from_bytes(bytes: &[u8]) -> Result<Vec<f64>, WireError> {
    let (values, rest) = bytes.as_chunks::<8>();
    if !rest.is_empty() {
        return Err(WireError::Invalid("values are truncated".into()));
    }
    Ok(values.iter().map(|bits| f64::from_bits(u64::from_le_bytes(*bits))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use saturn_model::Sample;

    fn any_batch() -> impl Strategy<Value = ShardBatch> {
        let samples = proptest::collection::vec((any::<i64>(), any::<u64>()), 0..4);
        let series = (any::<u128>(), samples, proptest::option::of("[a-z]{1,9}"));
        proptest::collection::vec(series, 0..8).prop_map(|all| {
            let mut batch = ShardBatch::new(TenantId::new("t").expect("valid"), ShardId(9));
            for (index, (fingerprint, samples, label)) in (0..).zip(all) {
                batch.push_series(Fingerprint(fingerprint));
                for (timestamp, bits) in samples {
                    let timestamp = TimestampMs(timestamp);
                    batch.push_sample(Sample { timestamp, value: f64::from_bits(bits) });
                }
                if index % 3 == 1 {
                    let histogram = Histogram { count: f64::from(index), sum: -0.0, ..Histogram::default() };
                    let histogram = Arc::new(histogram);
                    (0..2).for_each(|time| batch.push_histogram(TimestampMs(time), Arc::clone(&histogram)));
                }
                if let Some(value) = label {
                    let labels = Labels::from_pairs([("a", value.as_str())]).expect("valid");
                    let timestamp = TimestampMs(-5);
                    batch.push_exemplar(Exemplar { timestamp, value: f64::NAN, labels: labels.clone() });
                    let (metric, kind) = (value, MetricType::Summary);
                    let (help, unit) = ("h".to_owned(), String::new());
                    batch.metadata.push(MetricMetadata { metric, kind, help, unit });
                    batch.labels.push((index, labels));
                }
            }
            batch
        })
    }

    proptest! {
        #[test]
        fn batches_round_trip(batch in any_batch()) {
            let back = batch_from_message(&batch_to_message(&batch, 7)).expect("valid");
            let bits = |values: &[f64]| values.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
            prop_assert_eq!(bits(&back.values), bits(&batch.values));
            prop_assert_eq!(back.timestamps, batch.timestamps);
            prop_assert_eq!(back.fingerprints, batch.fingerprints);
            prop_assert_eq!(back.sample_counts, batch.sample_counts);
            prop_assert_eq!(back.labels, batch.labels);
            prop_assert_eq!(&back.histograms, &batch.histograms);
            prop_assert_eq!(&back.exemplars, &batch.exemplars);
            prop_assert_eq!(&back.metadata, &batch.metadata);
        }

        #[test]
        fn damaged_columns_are_rejected_or_consistent(
            batch in any_batch(), column in 0..7, cut in 0_usize..9,
        ) {
            let mut message = batch_to_message(&batch, 7);
            let field = match column {
                0 => &mut message.fingerprints,
                1 => &mut message.sample_counts,
                2 => &mut message.timestamps,
                3 => &mut message.histogram_series,
                4 => &mut message.histogram_timestamps,
                5 => &mut message.histograms,
                _ => &mut message.values,
            };
            field.truncate(field.len().saturating_sub(cut));
            if let Ok(batch) = batch_from_message(&message) {
                prop_assert!(batch.is_consistent());
            }
        }
    }

    #[test]
    fn counts_round_trip() {
        let distinct = |hashes: &[u64]| {
            let mut distinct = DistinctCounter::default();
            hashes.iter().for_each(|hash| distinct.add(*hash));
            distinct.normalize();
            distinct
        };
        let label = LabelCardinality { name: "job".into(), values: distinct(&[7]), value_bytes: 3 };
        let refused = RejectedSeries { metrics: vec![label.clone()], labels: vec![label.clone(); 2] };
        let counted = Cardinality {
            rejected: refused,
            series: 5,
            chunks: 6,
            times: Some((-1, 9)),
            label_pairs: distinct(&[9, 3]),
            series_by_metric: vec![("up".into(), 5)],
            series_by_pair: vec![("job=a".into(), 2), ("job=b".into(), 1)],
            labels: vec![label],
        };
        assert_eq!(cardinality_from_message(cardinality_to_message(counted.clone())), counted);
        let nothing = Cardinality::default();
        assert_eq!(cardinality_from_message(cardinality_to_message(nothing.clone())), nothing);
    }

    #[test]
    fn series_timestamps_must_ascend() {
        let series = |timestamps: Vec<i64>| {
            let values = vec![0.0; timestamps.len()];
            SeriesColumns::floats(Labels::empty(), timestamps, values)
        };
        assert!(series_from_message(&series_to_message(&series(vec![-5, 1, 2]))).is_ok());
        assert!(series_from_message(&series_to_message(&series(vec![1, 1]))).is_err());

        let mut mixed = series(vec![1, 3]);
        mixed.merge_histograms(&[2, 4], &[Arc::new(Histogram::default()), Arc::new(Histogram::default())]);
        let message = series_to_message(&mixed);
        let back = series_from_message(&message).expect("valid");
        assert_eq!((back.timestamps, back.histograms.timestamps), (vec![1, 3], vec![2, 4]));
        let twice = peer::Series { histogram_timestamps: timestamps_to_bytes(&[2, 2]), ..message.clone() };
        assert!(series_from_message(&twice).is_err());
        let fewer = peer::Series { histogram_timestamps: timestamps_to_bytes(&[2]), ..message };
        assert!(series_from_message(&fewer).is_err());
    }
}
