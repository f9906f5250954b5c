//! A zero-copy decoder, and an encoder, for Prometheus remote-write 1.0 (`prometheus.WriteRequest`).
//!
//! The decoder borrows everything from the request's bytes: a label is two slices, and nothing is allocated.
//! prost is five times slower on the same request, and serves as the oracle of the tests. The decoder checks
//! only the encoding; the write path validates labels and timestamps.
//!
//! Field numbers: Prometheus Remote-Write specification 1.0, "Protobuf messages".

use prost::Message as _;
use saturn_model::varint::put_varint;
use saturn_model::{
    Exemplar, Histogram, InvalidHistogram, InvalidLabels, MetricMetadata, Sample, TimestampMs, WireError,
};

use super::auxiliary::{PbExemplar, PbMetadata};
use super::histogram::PbHistogram;
use crate::fields::{Field, FieldReader, WIRE_BYTES, WIRE_FIXED64, WIRE_VARINT};

/// Tag of a message or string in field 1.
const TAG_1_BYTES: u8 = 1 << 3 | 2;
/// Tag of a message or string in field 2.
const TAG_2_BYTES: u8 = 2 << 3 | 2;
/// The size of the field that [`usual_sample`] reads.
const USUAL_SAMPLE_BYTES: usize = 18;

/// One `TimeSeries` of a request, as a slice that is decoded on demand.
#[derive(Clone, Copy, Debug)]
pub struct TimeSeries<'a> {
    bytes: &'a [u8],
    offset: usize,
}

/// Counts of a time series' exemplars and native histograms.
#[derive(Debug, Default)]
pub struct SeriesContents {
    /// Number of exemplars.
    pub exemplars: usize,
    /// Number of native histograms.
    pub histograms: usize,
}

/// Counts of a request's contents other than time series.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RequestContents {
    /// Number of metadata entries.
    pub metadata: usize,
}

/// Calls `visit` with each time series of an (uncompressed) request.
///
/// # Errors
/// [`WireError::Malformed`] where the bytes are no `WriteRequest`.
pub fn walk_request<'a>(
    request: &'a [u8],
    mut visit: impl FnMut(TimeSeries<'a>) -> Result<(), WireError>,
) -> Result<RequestContents, WireError> {
    let mut fields = FieldReader::new(request, 0);
    let mut contents = RequestContents::default();
    while let Some(field) = fields.next()? {
        match field {
            Field::Bytes(1, bytes) => visit(TimeSeries { bytes, offset: fields.offset_of(bytes) })?,
            Field::Bytes(3, _) => contents.metadata += 1,
            Field::Varint(1, _) | Field::Fixed64(1, _) => {
                return Err(fields.malformed("timeseries is not a message"));
            }
            _ => {}
        }
    }
    Ok(contents)
}

/// Returns an (uncompressed) request with these series, and with the metadata of the request `metadata_from`.
///
/// # Errors
/// [`WireError::Malformed`] where those bytes are no `WriteRequest`.
pub fn assemble_request(series: &[TimeSeries<'_>], metadata_from: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut request = Vec::new();
    let mut put = |tag: u8, message: &[u8]| {
        request.push(tag);
        put_varint(&mut request, message.len() as u64);
        request.extend_from_slice(message);
    };

    for series in series {
        put(TAG_1_BYTES, series.bytes);
    }
    let mut fields = FieldReader::new(metadata_from, 0);
    while let Some(field) = fields.next()? {
        if let Field::Bytes(3, metadata) = field {
            put(3 << 3 | 2, metadata);
        }
    }
    Ok(request)
}

impl<'a> TimeSeries<'a> {
    /// The time series at `range` of `request`, as [`TimeSeries::range`] gave it.
    pub fn at(request: &'a [u8], range: (u32, u32)) -> Option<Self> {
        let (start, end) = (range.0 as usize, range.1 as usize);
        Some(Self { bytes: request.get(start..end)?, offset: start })
    }

    /// Returns the start and end offsets of this time series in its request.
    pub fn range(&self) -> (u32, u32) {
        let narrow = |n: usize| u32::try_from(n).expect("a request is limited to less than 4 GiB");
        (narrow(self.offset), narrow(self.offset + self.bytes.len()))
    }

    /// The bytes of all labels, if they come first: equal bytes mean equal labels.
    pub fn label_bytes(&self) -> Option<&'a [u8]> {
        let end = short_labels_end(self.bytes);
        let mut fields = FieldReader::new(self.bytes, self.offset);
        fields.at = end;
        loop {
            while let [TAG_2_BYTES, 16, rest @ ..] = &self.bytes[fields.at..]
                && rest.len() >= 16
            {
                fields.at += USUAL_SAMPLE_BYTES;
            }
            match fields.next().ok()? {
                Some(Field::Bytes(1, _)) => return None,
                Some(_) => {}
                None => return Some(&self.bytes[..end]),
            }
        }
    }

    /// The value of a label, or an empty string.
    pub fn label_value(&self, name: &str) -> Result<&'a str, WireError> {
        let has_other_name = |label: &[u8]| {
            matches!(label, [TAG_1_BYTES, len @ 0..0x80, text @ ..]
                if usize::from(*len) != name.len() || !text.starts_with(name.as_bytes()))
        };

        let mut fields = FieldReader::new(self.bytes, self.offset);
        loop {
            while let [TAG_1_BYTES, len @ 0..0x80, rest @ ..] = &self.bytes[fields.at..]
                && rest.get(..usize::from(*len)).is_some_and(has_other_name)
            {
                fields.at += 2 + usize::from(*len);
            }

            match fields.next()? {
                Some(Field::Bytes(1, label)) if !has_other_name(label) => {
                    let (own, value) = walk_label(label, fields.offset_of(label))?;
                    if own == name {
                        return Ok(value);
                    }
                }
                Some(_) => {}
                None => return Ok(""),
            }
        }
    }

    /// Collects the labels, sorted by name, into a buffer that the caller reuses. The specification requires
    /// clients to sort them, but vmagent does not, and Prometheus accepts any order.
    pub fn labels_into(&self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        labels.clear();
        let mut fields = FieldReader::new(self.bytes, self.offset);
        fields.at = short_labels_end(self.bytes);
        if !short_labels_into(&self.bytes[..fields.at], labels) {
            labels.clear();
            fields.at = 0;
        }
        while let Some(field) = fields.next()? {
            if let Field::Bytes(1, bytes) = field {
                labels.push(walk_label(bytes, fields.offset_of(bytes))?);
            }
        }
        labels.sort_by_key(|(name, _)| *name);
        Ok(())
    }

    /// Calls `visit` with each sample; reports what else the series carries.
    pub fn walk_samples(&self, mut visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        let mut contents = SeriesContents::default();
        let mut fields = FieldReader::new(self.bytes, self.offset);
        fields.at = short_labels_end(self.bytes);
        loop {
            let sample = if let Some(sample) = usual_sample(&self.bytes[fields.at..]) {
                fields.at += USUAL_SAMPLE_BYTES;
                sample
            } else if let Some(sample) = next_sample(&mut fields, &mut contents)? {
                sample
            } else {
                return Ok(contents);
            };
            visit(sample);
        }
    }

    /// The approximate number of samples, if there are many.
    pub fn samples_estimate(&self) -> usize {
        self.bytes.len() / USUAL_SAMPLE_BYTES
    }
}

impl TimeSeries<'_> {
    /// Calls `visit` with each native histogram, or with its validation error.
    pub fn walk_histograms(
        &self,
        mut visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        let mut fields = FieldReader::new(self.bytes, self.offset);
        while let Some(field) = fields.next()? {
            if let Field::Bytes(4, bytes) = field {
                let at = fields.offset_of(bytes);
                let message = PbHistogram::decode(bytes)
                    .map_err(|_| WireError::Malformed { what: "invalid native histogram", at })?;
                visit(TimestampMs(message.timestamp), message.to_model());
            }
        }
        Ok(())
    }

    /// Calls `visit` with each exemplar, or with its validation error.
    pub fn walk_exemplars(
        &self,
        mut visit: impl FnMut(Result<Exemplar, InvalidLabels>),
    ) -> Result<(), WireError> {
        let mut fields = FieldReader::new(self.bytes, self.offset);
        while let Some(field) = fields.next()? {
            if let Field::Bytes(3, bytes) = field {
                let at = fields.offset_of(bytes);
                let message = PbExemplar::decode(bytes)
                    .map_err(|_| WireError::Malformed { what: "invalid exemplar", at })?;
                visit(message.to_model());
            }
        }
        Ok(())
    }
}

/// Calls `visit` with each metadata entry of an (uncompressed) request that [`walk_request`] has walked.
pub fn walk_metadata(request: &[u8], mut visit: impl FnMut(MetricMetadata)) -> Result<(), WireError> {
    let mut fields = FieldReader::new(request, 0);
    while let Some(field) = fields.next()? {
        if let Field::Bytes(3, bytes) = field {
            let at = fields.offset_of(bytes);
            let message = PbMetadata::decode(bytes)
                .map_err(|_| WireError::Malformed { what: "invalid metadata", at })?;
            visit(message.into_model());
        }
    }
    Ok(())
}

/// Returns the end offset of the leading labels whose messages are shorter than 128 bytes. Nearly always,
/// these are all of a series' labels.
fn short_labels_end(series: &[u8]) -> usize {
    let mut end = 0;
    while let [TAG_1_BYTES, len @ 0..0x80, rest @ ..] = &series[end..]
        && rest.len() >= usize::from(*len)
    {
        end += 2 + usize::from(*len);
    }
    end
}

/// The fast path for short labels. Appends them if each consists of exactly a name and a value. The bytes
/// around the strings are ASCII, so one UTF-8 check covers all strings.
fn short_labels_into<'a>(bytes: &'a [u8], labels: &mut Vec<(&'a str, &'a str)>) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let mut at = 0;
    while let [_, len, TAG_1_BYTES, name_len, ..] = &bytes[at..] {
        let end = at + 2 + usize::from(*len);
        let name_at = at + 4;
        let name_end = name_at + usize::from(*name_len);
        let Some([TAG_2_BYTES, value_len, ..]) = bytes.get(name_end..end) else { return false };
        let value_at = name_end + 2;
        if value_at + usize::from(*value_len) != end {
            return false;
        }
        let (Some(name), Some(value)) = (text.get(name_at..name_end), text.get(value_at..end)) else {
            return false;
        };
        labels.push((name, value));
        at = end;
    }
    at == bytes.len()
}

fn walk_label(bytes: &[u8], offset: usize) -> Result<(&str, &str), WireError> {
    let mut fields = FieldReader::new(bytes, offset);
    let (mut name, mut value): (&[u8], &[u8]) = (&[], &[]);
    while let Some(field) = fields.next()? {
        match field {
            Field::Bytes(1, bytes) => name = bytes,
            Field::Bytes(2, bytes) => value = bytes,
            Field::Varint(1 | 2, _) | Field::Fixed64(1 | 2, _) => {
                return Err(fields.malformed("wrong wire type for a label"));
            }
            _ => {}
        }
    }
    match (std::str::from_utf8(name), std::str::from_utf8(value)) {
        (Ok(name), Ok(value)) => Ok((name, value)),
        _ => Err(WireError::Malformed { what: "label is not valid UTF-8", at: offset }),
    }
}

/// Reads the fields of a series up to its next sample, and counts the others.
#[inline]
fn next_sample(
    fields: &mut FieldReader<'_>,
    contents: &mut SeriesContents,
) -> Result<Option<Sample>, WireError> {
    while let Some(field) = fields.next()? {
        match field {
            Field::Bytes(2, bytes) => return walk_sample(bytes, fields.offset_of(bytes)).map(Some),
            Field::Bytes(3, _) => contents.exemplars += 1,
            Field::Bytes(4, _) => contents.histograms += 1,
            Field::Varint(1..=4, _) | Field::Fixed64(1..=4, _) => {
                return Err(fields.malformed("wrong wire type for a time series field"));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// The fast path for a sample field with a value and a timestamp of six bytes, which covers the years 1971 to 2109.
#[inline]
fn usual_sample(fields: &[u8]) -> Option<Sample> {
    const VALUE_TAG: u8 = 1 << 3 | 1;
    const TIME_TAG: u8 = 2 << 3;

    let field: &[u8; USUAL_SAMPLE_BYTES] = fields.first_chunk()?;
    let [TAG_2_BYTES, 16, VALUE_TAG, value @ .., TIME_TAG, _, _, _, _, _, _] = field else { return None };
    let varint = u64::from_le_bytes(*field.last_chunk()?) >> 16;
    let timestamp = (0..6).fold(0, |time, byte| time | varint >> byte & 0x7f << (7 * byte));
    (varint & 0x8080_8080_8080 == 0x0080_8080_8080).then(|| Sample {
        timestamp: TimestampMs(timestamp.cast_signed()),
        value: f64::from_le_bytes(*value),
    })
}

pub(crate) fn walk_sample(bytes: &[u8], offset: usize) -> Result<Sample, WireError> {
    let mut fields = FieldReader::new(bytes, offset);
    let (mut value, mut timestamp) = (0.0, 0_i64);
    while let Some(field) = fields.next()? {
        match field {
            Field::Fixed64(1, bits) => value = f64::from_le_bytes(bits),
            Field::Varint(2, number) => timestamp = number.cast_signed(),
            Field::Varint(1, _) | Field::Bytes(1 | 2, _) | Field::Fixed64(2, _) => {
                return Err(fields.malformed("wrong wire type for a sample field"));
            }
            _ => {}
        }
    }
    Ok(Sample { timestamp: TimestampMs(timestamp), value })
}

/// Appends one time series to the encoding of a `WriteRequest`. Labels are written in the given order.
pub fn put_time_series<'l>(
    request: &mut Vec<u8>,
    labels: impl IntoIterator<Item = (&'l str, &'l str)>,
    samples: &[Sample],
) {
    put_series_message(request, labels, samples, &[]);
}

/// [`put_time_series`] with exemplars.
pub fn put_series_message<'l>(
    request: &mut Vec<u8>,
    labels: impl IntoIterator<Item = (&'l str, &'l str)>,
    samples: &[Sample],
    exemplars: &[Exemplar],
) {
    let mut series = Vec::new();
    let mut message = Vec::new();
    labels.into_iter().for_each(|(name, value)| put_label(&mut series, name, value));
    for sample in samples {
        message.clear();
        put_varint(&mut message, 1 << 3 | WIRE_FIXED64);
        message.extend_from_slice(&sample.value.to_le_bytes());
        put_varint(&mut message, 2 << 3 | WIRE_VARINT);
        put_varint(&mut message, sample.timestamp.0.cast_unsigned());
        put_bytes(&mut series, 2, &message);
    }
    for exemplar in exemplars {
        put_bytes(&mut series, 3, &PbExemplar::from_model(exemplar).encode_to_vec());
    }
    put_bytes(request, 1, &series);
}

/// Appends metadata to the encoding of a `WriteRequest`.
pub fn put_metadata(request: &mut Vec<u8>, metadata: &MetricMetadata) {
    put_bytes(request, 3, &PbMetadata::from_model(metadata).encode_to_vec());
}

/// Appends a label to the message of a series.
pub(crate) fn put_label(series: &mut Vec<u8>, name: &str, value: &str) {
    let mut message = Vec::with_capacity(name.len() + value.len() + 8);
    put_bytes(&mut message, 1, name.as_bytes());
    put_bytes(&mut message, 2, value.as_bytes());
    put_bytes(series, 1, &message);
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    put_varint(out, number << 3 | WIRE_BYTES);
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use prost::Message;

    /// The same messages for prost, which is the oracle.
    #[derive(Clone, PartialEq, Message)]
    struct PbRequest {
        #[prost(message, repeated, tag = "1")]
        timeseries: Vec<PbSeries>,
    }
    #[derive(Clone, PartialEq, Message)]
    struct PbSeries {
        #[prost(message, repeated, tag = "1")]
        labels: Vec<PbLabel>,
        #[prost(message, repeated, tag = "2")]
        samples: Vec<PbSample>,
    }
    #[derive(Clone, PartialEq, Message)]
    struct PbLabel {
        #[prost(string, tag = "1")]
        name: String,
        #[prost(string, tag = "2")]
        value: String,
    }
    #[derive(Clone, PartialEq, Message)]
    struct PbSample {
        #[prost(double, tag = "1")]
        value: f64,
        #[prost(int64, tag = "2")]
        timestamp: i64,
    }

    type DecodedRequest = Vec<(Vec<(String, String)>, Vec<(i64, u64)>)>;

    fn walk(request: &[u8]) -> Result<DecodedRequest, WireError> {
        let mut plain = Vec::new();
        let mut labels = Vec::new();
        walk_request(request, |series| {
            series.labels_into(&mut labels)?;
            let mut samples = Vec::new();
            series.walk_samples(|s| samples.push((s.timestamp.0, s.value.to_bits())))?;
            let labels: Vec<(String, String)> =
                labels.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
            assert_eq!(TimeSeries::at(request, series.range()).expect("in range").bytes, series.bytes);
            if let Some(bytes) = series.label_bytes() {
                let mut alone = Vec::new();
                TimeSeries { bytes, offset: 0 }.labels_into(&mut alone)?;
                let alone = alone.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned()));
                assert!(alone.eq(labels.iter().cloned()));
            }
            plain.push((labels, samples));
            Ok(())
        })?;
        Ok(plain)
    }

    fn plain_of(request: &PbRequest) -> DecodedRequest {
        let labels = |s: &PbSeries| {
            let mut labels: Vec<_> = s.labels.iter().map(|l| (l.name.clone(), l.value.clone())).collect();
            labels.sort_by(|a, b| a.0.cmp(&b.0));
            labels
        };
        let samples = |s: &PbSeries| s.samples.iter().map(|s| (s.timestamp, s.value.to_bits())).collect();
        request.timeseries.iter().map(|s| (labels(s), samples(s))).collect()
    }

    fn any_request() -> impl Strategy<Value = PbRequest> {
        // Some labels are too long for the fast path.
        let label = ("\\PC{0,9}", "\\PC{0,9}|\\PC{90,130}").prop_map(|(name, value)| PbLabel { name, value });
        let sample = (prop_oneof![any::<i64>(), 0_i64..1 << 43], any::<u64>())
            .prop_map(|(timestamp, bits)| PbSample { value: f64::from_bits(bits), timestamp });
        let series = (proptest::collection::vec(label, 0..5), proptest::collection::vec(sample, 0..5))
            .prop_map(|(labels, samples)| PbSeries { labels, samples });
        proptest::collection::vec(series, 0..5).prop_map(|timeseries| PbRequest { timeseries })
    }

    #[test]
    fn labels_that_come_later_are_not_overlooked() {
        let label = |name: &str| {
            let mut message = Vec::new();
            put_bytes(&mut message, 1, name.as_bytes());
            put_bytes(&mut message, 2, b"v");
            let mut field = Vec::new();
            put_bytes(&mut field, 1, &message);
            field
        };
        let sample = [2 << 3 | 2, 0];
        let of = |bytes: &[u8]| TimeSeries { bytes, offset: 0 }.label_bytes().map(<[u8]>::len);
        let first = label("a");
        assert_eq!(of(&[first.as_slice(), &sample].concat()), Some(first.len()));
        assert_eq!(of(&[first.as_slice(), &sample, &label("b")].concat()), None);
        assert_eq!(of(&[first.as_slice(), &label(&"long".repeat(40)), &sample].concat()), None);
        assert_eq!(of(&[first.as_slice(), &sample[..1]].concat()), None);
    }

    proptest! {
        #[test]
        fn walks_what_prost_writes(request in any_request()) {
            prop_assert_eq!(walk(&request.encode_to_vec()).expect("valid"), plain_of(&request));
        }

        #[test]
        fn writes_what_prost_reads(request in any_request()) {
            let mut encoded = Vec::new();
            for series in &request.timeseries {
                let labels = series.labels.iter().map(|l| (l.name.as_str(), l.value.as_str()));
                let samples: Vec<Sample> = series.samples.iter()
                    .map(|s| Sample { timestamp: TimestampMs(s.timestamp), value: s.value }).collect();
                put_time_series(&mut encoded, labels, &samples);
            }
            let back = PbRequest::decode(encoded.as_slice()).expect("valid");
            prop_assert_eq!(plain_of(&back), plain_of(&request));
        }

        #[test]
        fn agrees_with_prost_on_damage(request in any_request(), at in any::<usize>(), bits in any::<u8>()) {
            let mut bytes = request.encode_to_vec();
            if !bytes.is_empty() {
                let at = at % bytes.len();
                bytes[at] ^= bits;
                bytes.truncate(bytes.len().max(1));
            }
            // The walk may be more lenient about wire types of unknown fields, never about known ones.
            if let Ok(decoded) = PbRequest::decode(bytes.as_slice()) {
                prop_assert_eq!(walk(&bytes).expect("prost decodes it"), plain_of(&decoded));
            }
        }

        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = walk(&bytes);
        }
    }

    #[test]
    fn exemplars_and_metadata_are_decoded_separately() {
        let label = |name: &str, value: &str| crate::prometheus::auxiliary::PbLabel {
            name: name.into(),
            value: value.into(),
        };
        let exemplar = |labels| PbExemplar { labels, value: 2.5, timestamp: 7 };
        let (good, bad) =
            (exemplar(vec![label("id", "x")]), exemplar(vec![label("a", "1"), label("a", "2")]));
        let metadata =
            PbMetadata { kind: 1, metric_family_name: "m".into(), help: "h\n".into(), unit: "s".into() };
        let mut series = Vec::new();
        put_bytes(&mut series, 1, &label("__name__", "m").encode_to_vec());
        put_bytes(&mut series, 3, &good.encode_to_vec());
        put_bytes(&mut series, 3, &bad.encode_to_vec());
        let mut request = Vec::new();
        put_bytes(&mut request, 3, &metadata.encode_to_vec());
        put_bytes(&mut request, 1, &series);
        let mut found = Vec::new();
        let contents = walk_request(&request, |series| {
            assert_eq!(series.walk_samples(|_| ())?.exemplars, 2);
            series.walk_exemplars(|exemplar| found.push(exemplar))
        });
        assert_eq!(contents, Ok(RequestContents { metadata: 1 }));
        let first = found[0].as_ref().expect("valid");
        assert_eq!((first.timestamp.0, first.value, first.labels.get("id")), (7, 2.5, Some("x")));
        assert!(found[1].is_err());
        let mut described = Vec::new();
        walk_metadata(&request, |metadata| described.push(metadata)).expect("walked before");
        assert_eq!(described, [metadata.into_model()]);
        let mut broken = Vec::new();
        put_bytes(&mut broken, 3, &[0xff]);
        assert!(walk_metadata(&broken, |_| ()).is_err());
    }

    #[test]
    fn error_has_the_offset_of_the_damage() {
        let mut request = Vec::new();
        put_time_series(&mut request, [("__name__", "up")], &[]);
        request.truncate(request.len() - 1);
        let error = walk(&request).expect_err("cut");
        assert_eq!(error.to_string(), "field longer than its message at byte 2");
    }
}
