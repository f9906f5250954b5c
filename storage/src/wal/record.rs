//! The format of WAL records. A record carries everything needed to apply it, given the earlier records.
//!
//! Mark, payload of 17 bytes:
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | 1 |
//! | salt | 8 | of the log file's header |
//! | offset | 8 | of this record in the file: every byte before it is durable |
//!
//! Append: the stored part of one batch.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | 2 |
//! | shard | 2 | |
//! | tenant | varint + n | length and name; it owns the new series, exemplars and metadata |
//! | first new ordinal | varint | of the new series, which are numbered upwards from it |
//! | new series | varint | how many |
//! | per new series | 16, varint + n | fingerprint; length and encoded labels |
//! | series | varint | how many have samples here |
//! | per series | zigzag varint, varint | ordinal as difference to the one before (the first to 0); samples |
//! | times | zigzag varints | of all samples, series after series, as difference to the one before (the first to 0) |
//! | values | 8 each | bits, little-endian |
//! | histogram series | varint | how many have native histograms here; this and what follows is left out if all of it is empty |
//! | per series | zigzag varint, varint | as above |
//! | times | zigzag varints | as above |
//! | histograms | | their bytes (`Histogram::append_bytes`), one after the other |
//! | exemplar series | varint | how many have exemplars here; this and what follows is left out if all of it is empty |
//! | per series | 16, varint + n, varint | fingerprint; length and encoded labels; number of exemplars |
//! | per exemplar | 8, 8, varint + n | time; value; length and encoded labels |
//! | metadata | varint | how many |
//! | per metadata | varint + n, 1, varint + n, varint + n | metric; type; help; unit |
//! | per run, up to the end | varint, n | since storage format 7: ordinal; the samples of a series that the fields above omit (`codec/run.rs`) |
//!
//! Exemplars come with their series' labels, as the series may have left memory when they are replayed.
//!
//! Packed: the appends of one group, where that saves bytes.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | kind | 1 | 3 |
//! | size | 4 | of what follows, unpacked, at most 2^28 |
//! | appends | rest | an LZ4 block: for each append the length of its payload as varint, and its payload |

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use saturn_model::varint::{put_varint, put_zigzag};
use saturn_model::{
    BatchHistograms, Exemplar, Fingerprint, Histogram, Labels, MetricMetadata, ShardId, TenantId,
};

use crate::auxiliary::{put_exemplar, put_metadata, put_string, take_exemplar, take_metadata};
use crate::codec::Run;
use crate::wire::Reader;

const KIND_MARK: u8 = 1;
const KIND_APPEND: u8 = 2;
const KIND_PACKED: u8 = 3;
pub(super) const KIND_ENCRYPTED: u8 = 4;
/// Groups smaller than this are not worth compressing.
const PACKED_BYTES_MIN: usize = 512;
/// Length and checksum.
pub(super) const FRAME_BYTES: usize = 8;
pub(super) const MARK_BYTES: usize = FRAME_BYTES + 17;
/// Largest payload. A batch is far smaller, because the HTTP API limits requests to 32 MiB.
pub(super) const PAYLOAD_BYTES_MAX: usize = 256 << 20;
/// An encrypted record can hold a largest payload, and the earlier records of its group.
const FRAMED_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;

/// The part of a batch that is to be stored: series with their ordinals, and columns borrowed from the batch.
#[derive(Debug)]
pub(crate) struct AppendPlan<'a> {
    pub(crate) shard: ShardId,
    pub(crate) tenant: &'a TenantId,
    /// Ordinal of the first new series; the others follow.
    pub(crate) first_new: u32,
    pub(crate) new_series: Vec<(Fingerprint, &'a Labels)>,
    /// Ordinal of each series, and where its samples are in the columns.
    pub(crate) series: Vec<(u32, Range<usize>)>,
    pub(crate) timestamps: &'a [i64],
    pub(crate) values: &'a [f64],
    /// The samples of some of `series` in encoded form, by their ascending positions in that list.
    pub(crate) runs: Vec<(usize, Run)>,
    /// Ordinal of each series that has native histograms, and where they are in their columns.
    pub(crate) histograms: Vec<(u32, Range<usize>)>,
    pub(crate) histogram_columns: &'a BatchHistograms,
    /// New exemplars, those of one series next to each other.
    pub(crate) exemplars: Vec<(Fingerprint, Labels, &'a Exemplar)>,
    /// New metadata.
    pub(crate) metadata: Vec<&'a MetricMetadata>,
}

/// An append as decoded from the WAL.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AppendRecord {
    pub(crate) shard: ShardId,
    pub(crate) tenant: TenantId,
    pub(crate) first_new: u32,
    pub(crate) new_series: Vec<(Fingerprint, Labels)>,
    /// Ordinal and number of samples.
    pub(crate) series: Vec<(u32, usize)>,
    pub(crate) timestamps: Vec<i64>,
    pub(crate) values: Vec<f64>,
    /// Ordinal and number of native histograms.
    pub(crate) histogram_series: Vec<(u32, usize)>,
    pub(crate) histogram_timestamps: Vec<i64>,
    pub(crate) histograms: Vec<Arc<Histogram>>,
    /// `None` if the record has no exemplars, metadata or runs.
    pub(crate) auxiliary: Option<Box<LoggedAuxiliary>>,
    /// The encoded runs. Their samples can take hundreds of times as much memory, so a replay expands one record at a time.
    runs: Vec<u8>,
}

impl AppendRecord {
    /// Moves the samples of its runs to its columns. The error says that they are corrupt.
    pub(crate) fn expand_runs(&mut self) -> Result<(), String> {
        let runs = std::mem::take(&mut self.runs);
        let mut reader = Reader::new(&runs);
        while !reader.is_empty() {
            let before = self.timestamps.len();
            let ordinal = reader.number();
            let read = ordinal.zip(Run::read(&mut reader, &mut self.timestamps, &mut self.values));
            let (ordinal, ()) = read.ok_or("a run of samples is damaged")?;
            self.series.push((ordinal, self.timestamps.len() - before));
        }
        Ok(())
    }
}

/// The exemplars and metadata of a WAL record.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LoggedAuxiliary {
    /// By series: fingerprint, labels, exemplars.
    pub(crate) exemplars: Vec<(Fingerprint, Labels, Vec<Exemplar>)>,
    pub(crate) metadata: Vec<MetricMetadata>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Record {
    Mark {
        salt: u64,
        offset: u64,
    },
    Append(AppendRecord),
    /// The records of a packed group, each with its uncompressed, framed length.
    Packed(Vec<(AppendRecord, usize)>),
}

fn start_frame(bytes: usize) -> Vec<u8> {
    let mut frame = Vec::with_capacity(FRAME_BYTES + bytes);
    frame.extend_from_slice(&[0; FRAME_BYTES]);
    frame
}

/// Fills in length and checksum. `None` if the payload is too large.
fn finish_frame(mut frame: Vec<u8>) -> Option<Vec<u8>> {
    if frame.len() - FRAME_BYTES > PAYLOAD_BYTES_MAX {
        return None;
    }
    fill_frame(&mut frame)?;
    Some(frame)
}

/// Like [`finish_frame`], with the limit of encrypted records.
pub(super) fn fill_frame(frame: &mut [u8]) -> Option<()> {
    let (fields, payload) = frame.split_at_mut(FRAME_BYTES);
    let len = u32::try_from(payload.len()).ok().filter(|_| payload.len() <= FRAMED_BYTES_MAX)?;
    fields[..4].copy_from_slice(&len.to_le_bytes());
    fields[4..].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
    Some(())
}

pub(super) fn encode_mark(salt: u64, offset: u64) -> Vec<u8> {
    let mut frame = start_frame(MARK_BYTES);
    frame.push(KIND_MARK);
    frame.extend_from_slice(&salt.to_le_bytes());
    frame.extend_from_slice(&offset.to_le_bytes());
    finish_frame(frame).expect("a mark is small")
}

/// Appends framed records to `out`, packed if that saves bytes. `scratch` is reused between calls.
pub(super) fn put_group(records: &[Vec<u8>], scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
    let framed: usize = records.iter().map(Vec::len).sum();
    if !(PACKED_BYTES_MIN..=PAYLOAD_BYTES_MAX).contains(&framed) {
        records.iter().for_each(|record| out.extend_from_slice(record));
        return;
    }
    scratch.clear();
    for record in records {
        let payload = &record[FRAME_BYTES..];
        put_varint(scratch, payload.len() as u64);
        scratch.extend_from_slice(payload);
    }
    let mut frame = start_frame(5 + lz4_flex::block::get_maximum_output_size(scratch.len()));
    frame.push(KIND_PACKED);
    let size = u32::try_from(scratch.len()).expect("the records with larger frames fit");
    frame.extend_from_slice(&size.to_le_bytes());
    let at = frame.len();
    frame.resize(frame.capacity(), 0);
    let packed =
        lz4_flex::block::compress_into(scratch, &mut frame[at..]).expect("there is room for any input");
    frame.truncate(at + packed);
    match finish_frame(frame) {
        Some(frame) if frame.len() < framed => out.extend_from_slice(&frame),
        _ => records.iter().for_each(|record| out.extend_from_slice(record)),
    }
}

impl AppendPlan<'_> {
    /// Whether the plan has nothing to write to the WAL.
    pub(crate) fn is_empty(&self) -> bool {
        let no_auxiliary = self.exemplars.is_empty() && self.metadata.is_empty();
        self.new_series.is_empty() && self.series.is_empty() && self.histograms.is_empty() && no_auxiliary
    }

    /// The framed record. `None` if it is larger than a record may be.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let series = self.series_without_runs();
        let samples: usize = series.iter().map(|(_, range)| range.len()).sum();
        let labels: usize = self.new_series.iter().map(|(_, labels)| labels.as_encoded().len() + 24).sum();
        let mut frame = start_frame(96 + samples * 10 + labels + self.series.len() * 4);
        frame.push(KIND_APPEND);
        frame.extend_from_slice(&self.shard.0.to_le_bytes());
        put_string(&mut frame, self.tenant.as_str());
        put_varint(&mut frame, u64::from(self.first_new));
        put_varint(&mut frame, self.new_series.len() as u64);
        for (fingerprint, labels) in &self.new_series {
            frame.extend_from_slice(&fingerprint.to_bytes());
            put_string(&mut frame, labels.as_encoded());
        }
        put_series(&mut frame, &series, self.timestamps);
        for (_, range) in series.iter() {
            for value in &self.values[range.clone()] {
                frame.extend_from_slice(&value.to_bits().to_le_bytes());
            }
        }
        let has_auxiliary = !self.exemplars.is_empty() || !self.metadata.is_empty() || !self.runs.is_empty();
        if !self.histograms.is_empty() || has_auxiliary {
            put_series(&mut frame, &self.histograms, &self.histogram_columns.timestamps);
            for (_, range) in &self.histograms {
                let histograms = &self.histogram_columns.values[range.clone()];
                histograms.iter().for_each(|histogram| histogram.append_bytes(&mut frame));
            }
        }
        if has_auxiliary {
            self.put_auxiliary(&mut frame);
        }
        self.put_runs(&mut frame);
        finish_frame(frame)
    }

    fn series_without_runs(&self) -> Cow<'_, [(u32, Range<usize>)]> {
        if self.runs.is_empty() {
            return Cow::Borrowed(&self.series);
        }
        let lacks_run = |position: &usize| self.runs.binary_search_by_key(position, |(at, _)| *at).is_err();
        (0..self.series.len()).filter(lacks_run).map(|position| self.series[position].clone()).collect()
    }

    fn put_runs(&self, frame: &mut Vec<u8>) {
        for (position, run) in &self.runs {
            let (ordinal, range) = &self.series[*position];
            put_varint(frame, u64::from(*ordinal));
            run.write(&self.timestamps[range.clone()], frame);
        }
    }

    fn put_auxiliary(&self, frame: &mut Vec<u8>) {
        let by_series = || self.exemplars.chunk_by(|a, b| a.0 == b.0);
        put_varint(frame, by_series().count() as u64);
        for exemplars in by_series() {
            let (fingerprint, labels, _) = &exemplars[0];
            frame.extend_from_slice(&fingerprint.to_bytes());
            put_string(frame, labels.as_encoded());
            put_varint(frame, exemplars.len() as u64);
            exemplars.iter().for_each(|(_, _, exemplar)| put_exemplar(frame, exemplar));
        }
        put_varint(frame, self.metadata.len() as u64);
        for metadata in &self.metadata {
            put_string(frame, &metadata.metric);
            put_metadata(frame, metadata);
        }
    }
}

/// Appends the ordinal and sample count of each series, and all their timestamps.
fn put_series(out: &mut Vec<u8>, series: &[(u32, Range<usize>)], timestamps: &[i64]) {
    put_varint(out, series.len() as u64);
    let mut last = 0;
    for (ordinal, range) in series {
        let ordinal = i64::from(*ordinal);
        put_zigzag(out, ordinal - last);
        put_varint(out, range.len() as u64);
        last = ordinal;
    }
    let mut last = 0_i64;
    for (_, range) in series {
        for timestamp in &timestamps[range.clone()] {
            put_zigzag(out, timestamp.wrapping_sub(last));
            last = *timestamp;
        }
    }
}

/// Decodes the record at the start of `bytes`, and returns it with its framed length. Returns `None` if it is
/// invalid.
pub(super) fn decode(bytes: &[u8]) -> Option<(Record, usize)> {
    let payload = checked_payload(bytes)?;
    let mut reader = Reader::new(payload);
    let record = match reader.u8()? {
        KIND_MARK => Record::Mark { salt: reader.u64()?, offset: reader.u64()? },
        KIND_APPEND => Record::Append(decode_append(&mut reader)?),
        KIND_PACKED => Record::Packed(decode_packed(&mut reader)?),
        _ => return None,
    };
    reader.is_empty().then_some((record, FRAME_BYTES + payload.len()))
}

/// The length that the frame at the start of `bytes` states, including its header.
pub(super) fn frame_length(bytes: &[u8]) -> Option<usize> {
    let len = usize::try_from(Reader::new(bytes).u32()?).ok()?;
    // Accepting length 0 would make a file of zero bytes valid.
    (1..=FRAMED_BYTES_MAX).contains(&len).then_some(FRAME_BYTES + len)
}

/// The uncompressed size that a frame states. It is not verified.
pub(super) fn unpacked_length(frame: &[u8]) -> usize {
    let mut reader = Reader::new(frame.get(FRAME_BYTES..).unwrap_or_default());
    match reader.u8() {
        Some(KIND_PACKED) => reader.u32().map_or(frame.len(), |size| size as usize),
        // This is the usual ratio.
        Some(KIND_ENCRYPTED) => 3 * frame.len(),
        _ => frame.len(),
    }
}

pub(super) fn checked_payload(bytes: &[u8]) -> Option<&[u8]> {
    let mut reader = Reader::new(bytes.get(4..frame_length(bytes)?)?);
    let checksum = reader.u32()?;
    (crc32c::crc32c(reader.rest()) == checksum).then_some(reader.rest())
}

fn decode_packed(reader: &mut Reader<'_>) -> Option<Vec<(AppendRecord, usize)>> {
    let size = usize::try_from(reader.u32()?).ok().filter(|size| *size <= PAYLOAD_BYTES_MAX)?;
    let packed = reader.rest();
    // LZ4 compresses at most 255 bytes into one, so this keeps a corrupt size from causing a large
    // allocation.
    if size / 256 > packed.len() {
        return None;
    }
    let unpacked =
        lz4_flex::block::decompress(packed, size).ok().filter(|unpacked| unpacked.len() == size)?;
    *reader = Reader::new(&[]);
    let mut inner = Reader::new(&unpacked);
    let mut records = Vec::new();
    while !inner.is_empty() {
        let len = inner.count()?;
        let mut payload = Reader::new(inner.take(len)?);
        if payload.u8()? != KIND_APPEND {
            return None;
        }
        records.push((decode_append(&mut payload)?, FRAME_BYTES + len));
        if !payload.is_empty() {
            return None;
        }
    }
    Some(records)
}

fn decode_append(reader: &mut Reader<'_>) -> Option<AppendRecord> {
    let shard = ShardId(reader.u16()?);
    let tenant = TenantId::new(reader.string()?).ok()?;
    let first_new = u32::try_from(reader.varint()?).ok()?;
    let mut new_series = Vec::with_capacity(reader.clone().count()?);
    for _ in 0..reader.count()? {
        let fingerprint = Fingerprint::from_bytes(reader.array()?);
        new_series.push((fingerprint, Labels::from_encoded(reader.string()?).ok()?));
    }
    let (series, timestamps) = read_series(reader)?;
    let mut values = Vec::with_capacity(timestamps.len());
    for _ in 0..timestamps.len() {
        values.push(f64::from_bits(reader.u64()?));
    }
    let (mut histogram_series, mut histogram_timestamps, mut histograms) =
        (Vec::new(), Vec::new(), Vec::new());
    if !reader.is_empty() {
        (histogram_series, histogram_timestamps) = read_series(reader)?;
        let mut rest = reader.rest();
        for _ in 0..histogram_timestamps.len() {
            histograms.push(Arc::new(Histogram::take_bytes(&mut rest)?));
        }
        *reader = Reader::new(rest);
    }
    let auxiliary = if reader.is_empty() { None } else { Some(Box::new(read_auxiliary(reader)?)) };
    let runs = reader.take(reader.rest().len())?.to_vec();
    Some(AppendRecord {
        shard,
        tenant,
        first_new,
        new_series,
        series,
        timestamps,
        values,
        histogram_series,
        histogram_timestamps,
        histograms,
        auxiliary,
        runs,
    })
}

fn read_auxiliary(reader: &mut Reader<'_>) -> Option<LoggedAuxiliary> {
    let mut exemplars = Vec::new();
    for _ in 0..reader.count()? {
        let fingerprint = Fingerprint::from_bytes(reader.array()?);
        let labels = Labels::from_encoded(reader.string()?).ok()?;
        let own: Option<Vec<_>> = (0..reader.count()?).map(|_| take_exemplar(reader)).collect();
        exemplars.push((fingerprint, labels, own?));
    }
    let mut metadata = Vec::new();
    for _ in 0..reader.count()? {
        let metric = reader.string()?;
        metadata.push(take_metadata(reader, metric)?);
    }
    Some(LoggedAuxiliary { exemplars, metadata })
}

/// Reads the ordinal and sample count of each series, and all their timestamps.
#[expect(clippy::type_complexity, reason = "two columns")]
fn read_series(reader: &mut Reader<'_>) -> Option<(Vec<(u32, usize)>, Vec<i64>)> {
    let mut series = Vec::with_capacity(reader.clone().count()?);
    let mut last = 0_i64;
    let mut samples = 0_usize;
    for _ in 0..reader.count()? {
        last = last.checked_add(reader.zigzag()?)?;
        let count = usize::try_from(reader.varint()?).ok()?;
        samples = samples.checked_add(count)?;
        series.push((u32::try_from(last).ok()?, count));
    }
    if samples > reader.rest().len() {
        return None;
    }
    let mut timestamps = Vec::with_capacity(samples);
    let mut last = 0_i64;
    for _ in 0..samples {
        last = last.wrapping_add(reader.zigzag()?);
        timestamps.push(last);
    }
    Some((series, timestamps))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bits(values: &[f64]) -> Vec<u64> {
        values.iter().map(|v| v.to_bits()).collect()
    }

    proptest! {
        #[test]
        fn appends_round_trip(
            shard in any::<u16>(), first_new in any::<u32>(),
            names in proptest::collection::vec("\\PC{1,150}", 0..5),
            series in proptest::collection::vec(
                (any::<u32>(), proptest::collection::vec((any::<i64>(), any::<u64>()), 0..9)), 0..6,
            ),
            with_histograms in proptest::collection::vec((any::<u32>(), any::<i64>(), any::<u32>()), 0..4),
            with_exemplars in proptest::collection::vec((0_u128..3, any::<i64>(), "[a-z]{1,5}"), 0..5),
            helps in proptest::collection::vec("\\PC{0,150}", 0..3),
        ) {
            let tenant = TenantId::new("demo").expect("valid");
            let labels: Vec<Labels> =
                names.iter().map(|n| Labels::from_pairs([("l", n.as_str())]).expect("valid")).collect();
            let timestamps: Vec<i64> = series.iter().flat_map(|(_, s)| s.iter().map(|(t, _)| *t)).collect();
            let values: Vec<f64> =
                series.iter().flat_map(|(_, s)| s.iter().map(|(_, v)| f64::from_bits(*v))).collect();
            let mut columns = BatchHistograms::default();
            for (index, (_, time, count)) in (0..).zip(&with_histograms) {
                let histogram = Histogram { count: f64::from(*count), sum: f64::NAN, ..Histogram::default() };
                columns.push(index, saturn_model::TimestampMs(*time), Arc::new(histogram));
            }
            let exemplars: Vec<(Fingerprint, Exemplar)> = with_exemplars.iter().map(|(series, time, id)| {
                let labels = Labels::from_pairs([("id", id.as_str())]).expect("valid");
                let timestamp = saturn_model::TimestampMs(*time);
                (Fingerprint(*series), Exemplar { timestamp, value: -0.0, labels })
            }).collect();
            let metadata: Vec<MetricMetadata> = helps.iter().map(|help| MetricMetadata {
                metric: "up".into(), kind: saturn_model::MetricType::Gauge, help: help.clone(), unit: "s".into(),
            }).collect();
            let mut at = 0;
            let plan = AppendPlan {
                shard: ShardId(shard), tenant: &tenant, first_new,
                new_series: labels.iter().map(|l| (Fingerprint::of(&tenant, l.as_encoded()), l)).collect(),
                series: series.iter().map(|(ordinal, samples)| {
                    at += samples.len();
                    (*ordinal, at - samples.len()..at)
                }).collect(),
                timestamps: &timestamps, values: &values, runs: Vec::new(),
                histograms: with_histograms.iter().zip(0..).map(|((ordinal, ..), at)| (*ordinal, at..at + 1)).collect(),
                histogram_columns: &columns,
                exemplars: exemplars.iter().map(|(series, e)| (*series, Labels::empty(), e)).collect(),
                metadata: metadata.iter().collect(),
            };
            let frame = plan.encode().expect("small");
            let (record, len) = decode(&frame).expect("own record");
            prop_assert_eq!(len, frame.len());
            let Record::Append(record) = record else { panic!("not an append") };
            prop_assert_eq!(record.shard, plan.shard);
            prop_assert_eq!(record.first_new, first_new);
            prop_assert_eq!(record.new_series.len(), labels.len());
            prop_assert!(record.new_series.iter().zip(&plan.new_series).all(|(a, b)| a.0 == b.0 && a.1 == *b.1));
            let counts: Vec<(u32, usize)> = series.iter().map(|(o, s)| (*o, s.len())).collect();
            prop_assert_eq!(record.series, counts);
            prop_assert_eq!(record.timestamps, timestamps);
            prop_assert_eq!(bits(&record.values), bits(&values));
            let counts: Vec<(u32, usize)> = with_histograms.iter().map(|(ordinal, ..)| (*ordinal, 1)).collect();
            prop_assert_eq!(record.histogram_series, counts);
            prop_assert_eq!(record.histogram_timestamps, columns.timestamps);
            prop_assert!(record.histograms.iter().zip(&columns.values).all(|(a, b)| a.total_cmp(b).is_eq()));
            prop_assert_eq!(record.auxiliary.is_some(), !exemplars.is_empty() || !metadata.is_empty());
            let auxiliary = record.auxiliary.unwrap_or_default();
            let back: Vec<(Fingerprint, Exemplar)> = auxiliary.exemplars.into_iter()
                .flat_map(|(series, _, own)| own.into_iter().map(move |e| (series, e))).collect();
            prop_assert_eq!(back, exemplars);
            prop_assert_eq!(auxiliary.metadata, metadata);
        }

        #[test]
        fn payloads_with_a_right_checksum_never_panic(
            mut payload in proptest::collection::vec(any::<u8>(), 1..80), kind in 0_u8..5,
        ) {
            payload[0] = kind;
            let mut frame = start_frame(payload.len());
            frame.extend_from_slice(&payload);
            let _ = decode(&finish_frame(frame).expect("small"));
        }
    }

    #[test]
    fn the_format_is_pinned() {
        // Logs written by earlier versions must stay readable: these bytes must never change.
        let tenant = TenantId::new("demo").expect("valid");
        let labels = Labels::from_pairs([("a", "b")]).expect("valid");
        let plan = AppendPlan {
            shard: ShardId(258),
            tenant: &tenant,
            first_new: 1,
            new_series: vec![(Fingerprint(0x0102), &labels)],
            series: vec![(0, 0..1), (1, 1..3)],
            timestamps: &[1000, 1000, 2000],
            values: &[1.0, -0.0, f64::NAN],
            runs: Vec::new(),
            histograms: Vec::new(),
            histogram_columns: &BatchHistograms::default(),
            exemplars: Vec::new(),
            metadata: Vec::new(),
        };
        let mut want = vec![65, 0, 0, 0];
        want.extend_from_slice(&0xc20c_b885_u32.to_le_bytes());
        want.extend_from_slice(&[2, 2, 1, 4, b'd', b'e', b'm', b'o', 1, 1]);
        want.extend_from_slice(&[2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        want.extend_from_slice(&[4, 1, b'a', 1, b'b']);
        want.extend_from_slice(&[2, 0, 1, 2, 2]);
        want.extend_from_slice(&[208, 15, 0, 208, 15]);
        want.extend_from_slice(&1.0_f64.to_le_bytes());
        want.extend_from_slice(&(-0.0_f64).to_le_bytes());
        want.extend_from_slice(&f64::NAN.to_le_bytes());
        assert_eq!(plan.encode().expect("small"), want);

        let mut columns = BatchHistograms::default();
        columns.push(0, saturn_model::TimestampMs(1000), Arc::new(Histogram::default()));
        let plan = AppendPlan { histograms: vec![(1, 0..1)], histogram_columns: &columns, ..plan };
        let with_histogram = plan.encode().expect("small");
        want.extend_from_slice(&[1, 2, 1, 208, 15]);
        Histogram::default().append_bytes(&mut want);
        assert_eq!(with_histogram[FRAME_BYTES..], want[FRAME_BYTES..]);
        let exemplar =
            Exemplar { timestamp: saturn_model::TimestampMs(3), value: 2.0, labels: labels.clone() };
        let metadata = MetricMetadata {
            metric: "up".into(),
            kind: saturn_model::MetricType::Gauge,
            help: "h".into(),
            unit: String::new(),
        };
        let exemplars = vec![(Fingerprint(0x0102), labels.clone(), &exemplar)];
        let plan = AppendPlan { exemplars, metadata: vec![&metadata], ..plan };
        want.extend_from_slice(&[1, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        want.extend_from_slice(&[4, 1, b'a', 1, b'b', 1, 3, 0, 0, 0, 0, 0, 0, 0]);
        want.extend_from_slice(&2.0_f64.to_le_bytes());
        want.extend_from_slice(&[4, 1, b'a', 1, b'b', 1, 2, b'u', b'p', 2, 1, b'h', 0]);
        assert_eq!(plan.encode().expect("small")[FRAME_BYTES..], want[FRAME_BYTES..]);
        assert_eq!(encode_mark(1, 32)[FRAME_BYTES..], [1, 1, 0, 0, 0, 0, 0, 0, 0, 32, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn a_group_is_packed_where_that_saves_bytes() {
        let tenant = TenantId::new("demo").expect("valid");
        let (timestamps, values): (Vec<i64>, Vec<f64>) =
            (0..200_u32).map(|i| (1000, f64::from(i % 7))).unzip();
        let record = |first: u32, values: &[f64]| {
            let plan = AppendPlan {
                shard: ShardId(1),
                tenant: &tenant,
                first_new: 0,
                new_series: Vec::new(),
                series: (0..200).map(|at| (first + u32::try_from(at).expect("small"), at..at + 1)).collect(),
                timestamps: &timestamps,
                values,
                runs: Vec::new(),
                histograms: Vec::new(),
                histogram_columns: &BatchHistograms::default(),
                exemplars: Vec::new(),
                metadata: Vec::new(),
            };
            plan.encode().expect("small")
        };
        let records = [record(0, &values), record(1000, &values)];
        let framed: usize = records.iter().map(Vec::len).sum();
        let (mut scratch, mut out) = (Vec::new(), Vec::new());
        put_group(&records, &mut scratch, &mut out);
        assert!(out.len() * 4 < framed, "{} of {framed} bytes", out.len());
        let (Record::Packed(appends), len) = decode(&out).expect("own record") else { panic!("not packed") };
        assert_eq!(len, out.len());
        for ((append, len), record) in appends.iter().zip(&records) {
            assert_eq!((Record::Append(append.clone()), *len), decode(record).expect("own record"));
        }
        assert_eq!(appends.len(), 2);
        // The content is checked, too: a wrong kind, a length that is too large, or bytes left over.
        let unpacked = scratch.clone();
        for (at, with) in [(2, KIND_MARK), (0, 0xff), (0, 1)] {
            let mut damaged = unpacked.clone();
            damaged[at] = with;
            let mut frame = start_frame(0);
            frame.push(KIND_PACKED);
            frame.extend_from_slice(&u32::try_from(damaged.len()).expect("small").to_le_bytes());
            frame.extend_from_slice(&lz4_flex::block::compress(&damaged));
            assert_eq!(decode(&finish_frame(frame).expect("small")), None, "byte {at}");
        }
        // Incompressible and small groups are not packed.
        let noise = (0..700_u64)
            .map(|i| (i + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_pow(3).to_le_bytes()[6]);
        let noise: Vec<u8> = noise.collect();
        for record in [noise.clone(), noise[..100].to_vec(), vec![0; 100]] {
            out.clear();
            put_group(std::slice::from_ref(&record), &mut scratch, &mut out);
            assert_eq!(out, record);
        }
    }

    #[test]
    fn packed_bytes_are_pinned() {
        // WALs written by earlier versions must stay readable, so this must never be rejected.
        let mut frame = start_frame(0);
        frame.extend_from_slice(&[KIND_PACKED, 21, 0, 0, 0]);
        // An LZ4 block of 21 literal bytes: an append of one sample.
        frame.extend_from_slice(&[0xf0, 6, 20, 2, 2, 1, 1, b'd', 0, 0, 1, 0, 1, 208, 15]);
        frame.extend_from_slice(&1.0_f64.to_le_bytes());
        let (record, _) = decode(&finish_frame(frame).expect("small")).expect("readable");
        let Record::Packed(appends) = record else { panic!("not packed") };
        assert_eq!((appends.len(), appends[0].1), (1, 28));
        assert_eq!((&appends[0].0.timestamps[..], &appends[0].0.values[..]), (&[1000][..], &[1.0][..]));
    }

    #[test]
    fn a_run_is_pinned_and_follows_the_other_series() {
        let tenant = TenantId::new("d").expect("valid");
        let timestamps = Vec::from_iter((0..=120).map(|step| 1000 * step));
        let values = [7.0; 121];
        let plan = AppendPlan {
            shard: ShardId(0),
            tenant: &tenant,
            first_new: 9,
            new_series: Vec::new(),
            series: vec![(5, 1..121), (3, 0..1)],
            timestamps: &timestamps,
            values: &values,
            runs: vec![(0, Run::of(&timestamps[1..], &values[1..]).expect("a run"))],
            histograms: Vec::new(),
            histogram_columns: &BatchHistograms::default(),
            exemplars: Vec::new(),
            metadata: Vec::new(),
        };

        let frame = plan.encode().expect("small");
        let seven = 7.0_f64.to_le_bytes();
        let others = [2, 0, 0, 1, b'd', 9, 0, 1, 6, 1, 0];
        let run = [0, 0, 0, 5, 1, 6, 0x40, 119, 208, 15, 232, 7, 4, 0x41, 119, 0, 14, 128, 211, 14];
        assert_eq!(frame[FRAME_BYTES..], [&others[..], &seven, &run, &seven].concat());
        let Some((Record::Append(mut record), _)) = decode(&frame) else { panic!("not an append") };
        record.expand_runs().expect("intact");
        assert_eq!(record.series, [(3, 1), (5, 120)]);
        assert_eq!((record.timestamps, record.values), (timestamps.clone(), values.to_vec()));
    }

    #[test]
    fn zeros_are_no_record() {
        assert_eq!(decode(&[0; 64]), None);
    }
}
