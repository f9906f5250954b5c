//! Zero-copy decoding of remote-write requests whose series are stored unchanged. Most samples take this
//! path.

mod ha_pairs;

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use saturn_formats::decoders::{IngestFormat, IngestSettings};
use saturn_formats::prometheus::remote_write::{SeriesContents, TimeSeries, walk_metadata, walk_request};
use saturn_formats::prometheus::remote_write2::{Symbols, TimeSeries2, walk_request2};
use saturn_model::{
    Exemplar, Histogram, InvalidHistogram, Labels, MemoryReservation, Sample, TimestampMs, WireError,
};
use saturn_replication::LabelSource;

use self::ha_pairs::{PairDecoder, StoredLabels};
use super::batch_builder::{BatchBuilder, Batches, DecodedSeries, WriteSummary};
use crate::dedup::DedupInterval;
use crate::error::IngestError;
use crate::ha_tracker;
use crate::writer::{Share, TenantWriter};

/// The start and end of a series in its request.
pub(crate) type ByteRange = (u32, u32);

/// The remote-write version of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemoteWriteVersion {
    /// Remote-write 1.0.
    V1,
    /// Remote-write 2.0.
    V2,
}

impl RemoteWriteVersion {
    /// The version of a request, or `None` if it is another format or must be decoded into points.
    pub(crate) fn of(format: &IngestFormat, settings: &IngestSettings, request: &[u8]) -> Option<Self> {
        let version = match format {
            IngestFormat::RemoteWrite => Self::V1,
            IngestFormat::RemoteWrite2
                if !settings.created_timestamp_zero_ingestion && !may_be_of_pair(settings, request) =>
            {
                Self::V2
            }
            _ => return None,
        };
        settings.metric_relabel_configs.is_empty().then_some(version)
    }
}

fn may_be_of_pair(IngestSettings { ha_pairs, .. }: &IngestSettings, request: &[u8]) -> bool {
    let occurs = |name: &str| memchr::memmem::find(request, name.as_bytes()).is_some();
    ha_pairs.enabled && ha_pairs.all_replica_labels().any(occurs)
}

/// Stores a request. `memory` accounts for it.
pub(crate) async fn write(
    writer: &TenantWriter,
    version: RemoteWriteVersion,
    request: Vec<u8>,
    memory: MemoryReservation,
) -> Result<WriteSummary, IngestError> {
    let mut pairs = if version == RemoteWriteVersion::V1 { pair_decoder(writer, &request) } else { None };
    let (batches, labels) = writer.build(request.len(), |mut builder| {
        builder.deduplicate(DedupInterval::of(&writer.tenant.limits));
        decode((version, pairs.as_mut()), request, builder, memory)
    })?;
    write_decoded(writer, batches, labels, pairs).await
}

/// Stores some series of a remote-write 1.0 request for several tenants. `memory` accounts for the request.
pub(crate) async fn write_shared(
    writer: &TenantWriter,
    request: &Bytes,
    memory: &Arc<MemoryReservation>,
    shares: &[Share<'_, ByteRange>],
) -> Result<WriteSummary, IngestError> {
    let mut pairs = pair_decoder(writer, request);
    let mut ranges = Vec::new();
    let batches = writer.build_shared(request.len(), shares, |builder, range| {
        let series = TimeSeries::at(request, *range).expect("the range is from this request");
        add_v1(series, pairs.as_mut(), builder, &mut ranges)
    })?;

    let labels =
        RequestLabels { request: request.clone(), symbols: None, ranges, _memory: Arc::clone(memory) };
    write_decoded(writer, batches, labels, pairs).await
}

fn pair_decoder<'a>(writer: &'a TenantWriter, request: &[u8]) -> Option<PairDecoder<'a>> {
    let settings = &writer.sender_settings;
    may_be_of_pair(settings, request).then(|| PairDecoder::new(&settings.ha_pairs))
}

async fn write_decoded(
    writer: &TenantWriter,
    batches: Batches,
    labels: RequestLabels,
    pairs: Option<PairDecoder<'_>>,
) -> Result<WriteSummary, IngestError> {
    match pairs.map(PairDecoder::finish).transpose()? {
        None => writer.write(batches, Arc::new(labels)).await,
        Some(replicas) => {
            let labels = StoredLabels(labels, Arc::clone(&writer.sender_settings));
            ha_tracker::write(writer, batches, Arc::new(labels), replicas).await
        }
    }
}

/// Finds the labels of a series in the request's bytes when a replica asks for them.
struct RequestLabels {
    request: Bytes,
    /// The symbol table of a remote-write 2.0 request.
    symbols: Option<Symbols>,
    /// The byte range of each accepted series.
    ranges: Vec<ByteRange>,
    /// The memory reservation of the request.
    _memory: Arc<MemoryReservation>,
}

impl LabelSource for RequestLabels {
    fn labels(&self, series: u32) -> Labels {
        let (request, range) = (&self.request, self.ranges[series as usize]);
        let mut pairs = Vec::with_capacity(16);
        let found = match &self.symbols {
            None => TimeSeries::at(request, range).map(|series| series.labels_into(&mut pairs).is_ok()),
            Some(symbols) => TimeSeries2::at(request, symbols, range)
                .map(|series| matches!(series.labels_into(&mut pairs), Ok(Ok(())))),
        };
        assert!(found == Some(true), "the series was read before");
        Labels::from_pairs(pairs).expect("the series was admitted")
    }

    fn held_bytes(&self) -> usize {
        self.request.len()
    }
}

/// Adds every series of the request to the builder. `memory` accounts for the request for as long as a
/// replica may ask for labels.
fn decode(
    (version, pairs): (RemoteWriteVersion, Option<&mut PairDecoder<'_>>),
    request: Vec<u8>,
    mut builder: BatchBuilder<'_>,
    memory: MemoryReservation,
) -> Result<(Batches, RequestLabels), WireError> {
    let mut ranges = Vec::new();
    let symbols = match version {
        RemoteWriteVersion::V1 => {
            decode_v1(&request, pairs, &mut builder, &mut ranges)?;
            None
        }
        RemoteWriteVersion::V2 => {
            let symbols = Symbols::parse(&request)?;
            decode_v2(&request, &symbols, &mut builder, &mut ranges)?;
            Some(symbols)
        }
    };
    Ok((
        builder.finish(),
        RequestLabels { request: request.into(), symbols, ranges, _memory: Arc::new(memory) },
    ))
}

fn decode_v1(
    request: &[u8],
    mut pairs: Option<&mut PairDecoder<'_>>,
    builder: &mut BatchBuilder<'_>,
    ranges: &mut Vec<ByteRange>,
) -> Result<(), WireError> {
    let contents = walk_request(request, |series| add_v1(series, pairs.as_deref_mut(), builder, ranges))?;
    if contents.metadata > 0 {
        walk_metadata(request, |metadata| builder.add_metadata(metadata))?;
    }
    Ok(())
}

fn add_v1(
    series: TimeSeries<'_>,
    pairs: Option<&mut PairDecoder<'_>>,
    builder: &mut BatchBuilder<'_>,
    ranges: &mut Vec<ByteRange>,
) -> Result<(), WireError> {
    let is_added = match pairs {
        None => builder.add(&series)?,
        Some(pairs) => pairs.add(builder, series)?,
    };
    if is_added {
        ranges.push(series.range());
    }
    Ok(())
}

fn decode_v2(
    request: &[u8],
    symbols: &Symbols,
    builder: &mut BatchBuilder<'_>,
    ranges: &mut Vec<ByteRange>,
) -> Result<(), WireError> {
    let (mut labels, mut described) = (Vec::new(), HashSet::new());
    walk_request2(request, symbols, |at, series| {
        let read = match series.labels_into(&mut labels)? {
            Ok(()) => series.metadata(&labels)?,
            Err(reason) => Err(reason),
        };
        let metadata = match read {
            Ok(None) if series.is_empty() => {
                builder.reject_unreadable(at, 0, "TimeSeries must contain at least one sample or histogram");
                return Ok(());
            }
            Ok(metadata) => metadata,
            Err(reason) => {
                let mut samples = 0;
                samples += series.walk_samples(|_| samples += 1)?.histograms;
                builder.reject_unreadable(at, samples, &reason);
                return Ok(());
            }
        };
        // All series of a metric carry the same metadata.
        if let Some(metadata) = metadata.filter(|metadata| described.insert(*metadata)) {
            builder.add_metadata(metadata.to_model());
        }
        if !series.is_empty() && builder.add(&Resolved { series, labels: &labels })? {
            ranges.push(series.range());
        }
        Ok(())
    })
}

impl DecodedSeries for TimeSeries<'_> {
    fn label_bytes(&self) -> Option<&[u8]> {
        self.label_bytes()
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        self.labels_into(labels)
    }

    fn walk_samples(&self, visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        self.walk_samples(visit)
    }

    fn samples_estimate(&self) -> usize {
        self.samples_estimate()
    }

    fn walk_histograms(
        &self,
        visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        self.walk_histograms(visit)
    }

    fn walk_exemplars(&self, mut visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        self.walk_exemplars(|exemplar| visit(exemplar.ok()))
    }
}

/// A remote-write 2.0 series with its labels resolved.
struct Resolved<'a> {
    series: TimeSeries2<'a>,
    labels: &'a [(&'a str, &'a str)],
}

impl DecodedSeries for Resolved<'_> {
    /// Symbol numbers differ from request to request.
    fn label_bytes(&self) -> Option<&[u8]> {
        None
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        labels.extend_from_slice(self.labels);
        Ok(())
    }

    fn walk_samples(&self, visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        self.series.walk_samples(visit)
    }

    fn walk_histograms(
        &self,
        visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        self.series.walk_histograms(visit)
    }

    fn walk_exemplars(&self, visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        self.series.walk_exemplars(visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use saturn_formats::prometheus::remote_write::put_time_series;
    use saturn_model::varint::put_varint;
    use saturn_model::{Fingerprint, FingerprintCache, Limits, MemoryPool, MetricMetadata, TenantId};
    use saturn_replication::{ShardWrite, Tenant};
    use saturn_ring::ShuffleShard;

    const NOW: i64 = 1_700_000_000_000;

    /// A tenant that writes to `shards` of the cluster's `of` shards.
    fn tenant(name: &str, shards: u16, of: u16) -> Tenant {
        let id = TenantId::new(name).expect("valid");
        let written = ShuffleShard::for_tenant(&id, shards, of);
        let (is_suspended, delays_writes) = (false, false);
        Tenant {
            read_shards: written.clone(),
            write_shards: written.into(),
            limits: Limits::default(),
            replication: None,
            widened_deletions: Vec::new(),
            id,
            is_suspended,
            delays_writes,
            blocked_queries: [].into(),
        }
    }

    fn fingerprints() -> FingerprintCache {
        FingerprintCache::new(1000)
    }

    fn sample(timestamp: i64, value: f64) -> Sample {
        Sample { timestamp: TimestampMs(timestamp), value }
    }

    /// A remote-write 1.0 request, split into batches.
    struct Split {
        shards: Vec<ShardWrite>,
        labels: RequestLabels,
        written: WriteSummary,
    }

    fn split_request(tenant: &Tenant, cache: &FingerprintCache, request: Vec<u8>) -> Split {
        let cache = cache.for_tenant(&tenant.id, &tenant.limits);
        let builder = BatchBuilder::new(tenant, &cache, NOW, request.len());
        let memory = MemoryPool::unlimited().empty_reservation();
        let (Batches { shards, written, .. }, labels) =
            decode((RemoteWriteVersion::V1, None), request, builder, memory).expect("well-formed");
        Split { shards, labels, written }
    }

    type SeriesParts<'a> = (&'a [(&'a str, &'a str)], &'a [Sample]);

    fn split(series: &[SeriesParts<'_>]) -> Split {
        split_over(0, series)
    }

    /// Splits a request for a tenant that uses `shards` of 64 shards.
    fn split_over(shards: u16, series: &[SeriesParts<'_>]) -> Split {
        let mut request = Vec::new();
        for (labels, samples) in series {
            put_time_series(&mut request, labels.iter().copied(), samples);
        }
        split_request(&tenant("t", shards, 64), &fingerprints(), request)
    }

    #[test]
    fn samples_join_the_batch_of_their_shard_and_labels_are_found_again() {
        let names: Vec<String> = (0..500).map(|i| format!("m{i}")).collect();
        let labels: Vec<[(&str, &str); 2]> =
            names.iter().map(|n| [("__name__", n.as_str()), ("job", "x")]).collect();
        let samples = [sample(NOW, 1.0), sample(NOW + 1, 2.0)];
        let series: Vec<_> = labels.iter().map(|l| (l.as_slice(), samples.as_slice())).collect();
        let tenant = TenantId::new("t").expect("valid");
        for shards in [0, 3] {
            let subset = ShuffleShard::for_tenant(&tenant, shards, 64);
            let split = split_over(shards, &series);
            assert_eq!(split.written.samples, 1000);
            assert!(split.written.rejects.messages.is_empty());
            assert!(split.shards.len() <= subset.len());
            let mut seen = 0;
            for write in &split.shards {
                assert!(write.batch.is_consistent());
                for (fingerprint, series) in write.batch.fingerprints.iter().zip(&write.series) {
                    let labels = split.labels.labels(*series);
                    assert_eq!(Fingerprint::of(&tenant, labels.as_encoded()), *fingerprint);
                    assert_eq!(subset.shard_of(*fingerprint), write.batch.shard);
                    seen += 1;
                }
            }
            assert_eq!(seen, 500);
        }
    }

    #[test]
    fn invalid_series_are_named_and_the_rest_is_kept() {
        let ok = [sample(NOW, 1.0)];
        let late = [sample(NOW, 1.0), sample(NOW + 3_600_000, 2.0), sample(-1, 3.0)];
        let split = split(&[
            (&[("__name__", "good")], &ok),
            (&[("__name__", "a"), ("b", "1"), ("b", "2")], &ok),
            (&[("__name__", "a"), ("", "1")], &ok),
            (&[("c", "1"), ("__name__", "unsorted"), ("c", "2")], &ok),
            (&[("b", "nameless")], &ok),
            (&[("__name__", "late")], &late),
        ]);
        assert_eq!(split.written.samples, 2);
        let rejects = &split.written.rejects;
        assert_eq!((rejects.series, rejects.samples), (5, 6));
        let text = rejects.describe();
        for want in [
            "duplicate label name \"b\"",
            "empty name",
            "duplicate label name \"c\"",
            "{b=\"nameless\"}: no metric name",
            "{__name__=\"late\"}: timestamp 1700003600000 is out of range",
        ] {
            assert!(text.contains(want), "{want} not in {text}");
        }
    }

    #[test]
    fn timestamps_in_seconds_are_rejected() {
        let split = split(&[(&[("__name__", "m")], &[sample(NOW / 1000, 1.0), sample(1000, 2.0)])]);
        let text = split.written.rejects.describe();
        assert!(
            text.contains("timestamp 1700000000 appears to be in seconds: expected milliseconds"),
            "{text}"
        );
        assert_eq!(split.shards[0].batch.timestamps, [1000]);
    }

    #[test]
    fn only_series_of_ha_pairs_lose_their_replica_label() {
        let (ok, long) = ([sample(NOW, 1.0)], "x".repeat(300));
        let series = [
            (vec![("__name__", "m"), ("__replica__", "a"), ("cluster", "eu"), ("z", &long)], Some(0)),
            (vec![("__name__", "m"), ("__replica__", "a"), ("cluster", "eu")], Some(0)),
            (vec![("cluster", "eu"), ("__name__", "n"), ("__replica__", "b")], Some(1)),
            (vec![("__name__", "m"), ("__replica__", "a")], None),
            (vec![("__name__", "o"), ("__replica__", ""), ("cluster", "eu")], None),
            (vec![("__name__", "p"), ("__replica__", "a"), ("cluster", "eu")], Some(0)),
        ];
        let mut request = Vec::new();
        let twice = [("__name__", "m"), ("__replica__", "a"), ("__replica__", "b"), ("cluster", "eu")];
        put_time_series(&mut request, twice, &ok);
        series.iter().for_each(|(labels, _)| put_time_series(&mut request, labels.iter().copied(), &ok));
        let (tenant, settings) = (tenant("t", 0, 1), Arc::new(IngestSettings::default()));
        let cache = fingerprints().for_tenant(&tenant.id, &tenant.limits);
        // The second time, the series are cached.
        for _ in 0..2 {
            let (mut pairs, memory) =
                (PairDecoder::new(&settings.ha_pairs), MemoryPool::unlimited().empty_reservation());
            let builder = BatchBuilder::new(&tenant, &cache, NOW, request.len());
            let (batches, labels) =
                decode((RemoteWriteVersion::V1, Some(&mut pairs)), request.clone(), builder, memory).unwrap();
            let labels = StoredLabels(labels, Arc::clone(&settings));
            assert!(batches.written.rejects.describe().contains("duplicate label name"));
            assert_eq!(pairs.finish().unwrap().of_series, series.each_ref().map(|(_, replica)| *replica));
            for (at, (sent, replica)) in series.iter().enumerate() {
                let kept = sent.iter().filter(|(name, _)| replica.is_none() || *name != "__replica__");
                let expected = Labels::from_pairs(kept.copied()).unwrap();
                assert_eq!(labels.labels(at as u32), expected);
                let fingerprint = Fingerprint::of(&tenant.id, expected.as_encoded());
                assert_eq!(batches.shards[0].batch.fingerprints[at], fingerprint);
            }
        }
    }

    #[test]
    fn exemplars_are_stored_with_or_without_samples_and_invalid_ones_are_dropped() {
        use saturn_formats::prometheus::remote_write::put_series_message;
        let exemplar = |time, id: &str| Exemplar {
            timestamp: TimestampMs(time),
            value: 1.5,
            labels: Labels::from_pairs([("trace_id", id)]).expect("valid"),
        };
        let described = |metric: &str, help: &str| MetricMetadata {
            metric: metric.into(),
            kind: saturn_model::MetricType::Counter,
            help: help.into(),
            unit: String::new(),
        };
        let mut request = Vec::new();
        let alone = [exemplar(NOW, "a"), exemplar(-1, "b"), exemplar(NOW, &"long".repeat(40))];
        put_series_message(&mut request, [("__name__", "alone")], &[], &alone);
        put_series_message(&mut request, [("__name__", "both")], &[sample(NOW, 1.0)], &[exemplar(NOW, "c")]);
        put_series_message(&mut request, [("__name__", "nonsense")], &[], &[exemplar(-1, "b")]);
        for metadata in [described("alone", "h"), described("", "h"), described("both", &"h".repeat(10_000))]
        {
            saturn_formats::prometheus::remote_write::put_metadata(&mut request, &metadata);
        }
        let split = split_request(&tenant("t", 0, 1), &fingerprints(), request);
        let WriteSummary { samples, exemplars, metadata, rejected_auxiliary: refused_notes, .. } =
            split.written;
        assert_eq!((samples, exemplars, metadata, refused_notes), (1, 2, 1, 5));
        assert!(split.written.rejects.messages.is_empty());
        let ShardWrite { batch, series } = &split.shards[0];
        assert_eq!(
            (batch.sample_counts.as_slice(), series.as_slice()),
            ([0, 1].as_slice(), [0, 1].as_slice())
        );
        let ids: Vec<_> = batch.exemplars.iter().map(|(at, e)| (*at, e.labels.get("trace_id"))).collect();
        assert_eq!(ids, [(0, Some("a")), (1, Some("c"))]);
        assert_eq!(batch.metadata, [described("alone", "h")]);
        assert!(batch.is_consistent());
    }

    #[test]
    fn labels_in_any_order_are_one_series() {
        let ok = [sample(NOW, 1.0)];
        let sorted = [("__name__", "m"), ("cpu", "0"), ("job", "node"), ("mode", "idle")];
        let unsorted = [("__name__", "m"), ("mode", "idle"), ("job", "node"), ("cpu", "0")];
        let split = split(&[(&sorted, &ok), (&unsorted, &ok)]);
        assert_eq!((split.written.samples, split.shards.len()), (2, 1));
        let fingerprints = &split.shards[0].batch.fingerprints;
        assert_eq!(fingerprints[0], fingerprints[1]);
        assert_eq!(split.labels.labels(0), split.labels.labels(1));
    }

    #[test]
    fn an_empty_value_is_a_missing_label() {
        let ok = [sample(NOW, 1.0)];
        let with = split(&[(&[("__name__", "a"), ("b", "")], &ok)]);
        let without = split(&[(&[("__name__", "a")], &ok)]);
        assert_eq!(with.shards[0].batch.fingerprints, without.shards[0].batch.fingerprints);
    }

    #[test]
    fn values_are_kept_bit_for_bit() {
        let bits = [saturn_model::STALE_NAN_BITS, 0x7ff8_dead_beef_0001, 0x8000_0000_0000_0000];
        let samples: Vec<Sample> = (0..).zip(bits).map(|(i, b)| sample(NOW + i, f64::from_bits(b))).collect();
        let split = split(&[(&[("__name__", "a")], &samples)]);
        let kept: Vec<u64> = split.shards[0].batch.values.iter().map(|v| v.to_bits()).collect();
        assert_eq!(kept, bits);
    }

    #[test]
    fn cached_series_keep_their_fingerprints() {
        let cache = fingerprints();
        let tenants = ["a", "b"].map(|name| tenant(name, 0, 1));
        let request = |time| {
            let mut request = Vec::new();
            let long = "x".repeat(200);
            for labels in [
                [("__name__", "m"), ("n", "1")],
                [("__name__", "m"), ("n", "2")],
                // Label sets that differ only in an empty label are the same series.
                [("__name__", "m"), ("n", "")],
                [("__name__", "m"), ("n", long.as_str())],
                [("", "m"), ("n", "1")],
            ] {
                put_time_series(&mut request, labels, &[sample(time, 1.0)]);
            }
            request
        };
        let fingerprints = |tenant: &Tenant, time| {
            let split = split_request(tenant, &cache, request(time));
            let rejects = split.written.rejects.messages;
            (
                split.shards.iter().flat_map(|write| write.batch.fingerprints.clone()).collect::<Vec<_>>(),
                rejects,
            )
        };
        let (first, rejects) = fingerprints(&tenants[0], NOW);
        assert_eq!((first.len(), rejects.len()), (4, 1));
        assert_eq!(fingerprints(&tenants[0], NOW), (first.clone(), rejects));
        let (theirs, _) = fingerprints(&tenants[1], NOW);
        assert!(theirs.iter().all(|fingerprint| !first.contains(fingerprint)));
        // A rejection also names a cached series.
        let (stored, rejects) = fingerprints(&tenants[0], NOW + 1_000_000_000);
        assert_eq!((stored.len(), rejects.len()), (0, 5));
        assert!(rejects[0].contains("n=\"1\"") && rejects[0].contains("out of range"), "{rejects:?}");
    }

    /// A remote-write 2.0 request with `series` equal series.
    fn request_2(symbols: &[&str], refs: &[u8], series: usize) -> Vec<u8> {
        let put = |out: &mut Vec<u8>, field: u8, bytes: &[u8]| {
            out.push(field << 3 | 2);
            put_varint(out, bytes.len() as u64);
            out.extend_from_slice(bytes);
        };
        let (mut request, mut one) = (Vec::new(), Vec::new());
        symbols.iter().for_each(|symbol| put(&mut request, 4, symbol.as_bytes()));
        put(&mut one, 1, refs);
        // A sample at 5 ms.
        put(&mut one, 2, &[2 << 3, 5]);
        (0..series).for_each(|_| put(&mut request, 5, &one));
        request
    }

    #[test]
    fn a_request_of_version_2_is_stored_as_one_of_version_1() {
        let (tenant, cache) = (tenant("t", 0, 1), fingerprints());
        let request = request_2(&["", "job", "a", "__name__", "m"], &[1, 2, 3, 4], 1);
        let cache = cache.for_tenant(&tenant.id, &tenant.limits);
        let builder = BatchBuilder::new(&tenant, &cache, NOW, request.len());
        let memory = MemoryPool::unlimited().empty_reservation();
        let (two, labels) =
            decode((RemoteWriteVersion::V2, None), request, builder, memory).expect("well-formed");
        let one = split(&[(&[("__name__", "m"), ("job", "a")], &[sample(5, 0.0)])]);
        assert_eq!(two.shards[0].batch.fingerprints, one.shards[0].batch.fingerprints);
        assert_eq!(two.shards[0].batch.timestamps, one.shards[0].batch.timestamps);
        assert_eq!(labels.labels(0), one.labels.labels(0));
    }

    #[test]
    fn a_small_request_cannot_expand_to_unbounded_labels() {
        let tenant = tenant("t", 0, 1);
        let request = request_2(&["", "__name__", &"x".repeat(8000)], &[1, 2], 10_000);
        assert!(request.len() < 200_000);
        let (cache, memory) = (
            fingerprints().for_tenant(&tenant.id, &tenant.limits),
            MemoryPool::unlimited().empty_reservation(),
        );
        let refused = decode(
            (RemoteWriteVersion::V2, None),
            request,
            BatchBuilder::new(&tenant, &cache, NOW, 1),
            memory,
        )
        .err();
        assert!(matches!(refused, Some(WireError::TooLarge { .. })), "{refused:?}");
    }
}
