//! Prometheus remote-read: its messages, and the XOR chunks of streamed responses.
//!
//! Sources: `prompb/remote.proto` and `prompb/types.proto` of Prometheus; chunks: `tsdb/docs/format/chunks.md`
//! and `tsdb/chunkenc/xor.go`.

use std::io::{self, BufRead, Read as _};

use prost::Message;
use saturn_model::{Labels, MatchOp, Matcher, MatcherError};

use super::histogram::PbHistogram;

/// Lists the time ranges of which a response of Saturn has only downsampled data, as `START-END` in milliseconds.
pub const DOWNSAMPLED_HEADER: &str = "x-saturn-downsampled";
/// Maximum size of a frame. Servers end a frame at about 1 MiB.
const FRAME_BYTES_MAX: usize = 50 << 20;
/// Samples of one XOR chunk, as in Prometheus's blocks.
const CHUNK_SAMPLES_MAX: usize = 120;
/// `Chunk.Encoding.XOR`.
const ENCODING_XOR: i32 = 1;
/// `LabelMatcher.Type`.
const MATCHER_OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

/// `prometheus.ReadRequest`
#[derive(Clone, PartialEq, Message)]
pub struct ReadRequest {
    /// The queries. Their results have the same order.
    #[prost(message, repeated, tag = "1")]
    pub queries: Vec<Query>,
    /// The response types that the client accepts, in order of preference: 0 samples, 1 streamed XOR chunks.
    #[prost(int32, repeated, tag = "2")]
    pub accepted_response_types: Vec<i32>,
}

/// `prometheus.Query`
#[derive(Clone, PartialEq, Message)]
pub struct Query {
    /// Inclusive.
    #[prost(int64, tag = "1")]
    pub start_timestamp_ms: i64,
    /// Inclusive.
    #[prost(int64, tag = "2")]
    pub end_timestamp_ms: i64,
    /// The matchers, all of which must match.
    #[prost(message, repeated, tag = "3")]
    pub matchers: Vec<LabelMatcher>,
}

/// `prometheus.LabelMatcher`
#[derive(Clone, PartialEq, Message)]
pub struct LabelMatcher {
    /// 0 `=`, 1 `!=`, 2 `=~`, 3 `!~`.
    #[prost(int32, tag = "1")]
    pub op: i32,
    /// The label's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The value or regular expression to match.
    #[prost(string, tag = "3")]
    pub value: String,
}

/// `prometheus.ReadResponse`
#[derive(Clone, PartialEq, Message)]
pub struct ReadResponse {
    /// Parallel to the request's queries.
    #[prost(message, repeated, tag = "1")]
    pub results: Vec<QueryResult>,
}

/// `prometheus.QueryResult`
#[derive(Clone, PartialEq, Message)]
pub struct QueryResult {
    /// Sorted by labels.
    #[prost(message, repeated, tag = "1")]
    pub timeseries: Vec<TimeSeries>,
}

/// `prometheus.TimeSeries`
#[derive(Clone, PartialEq, Message)]
pub struct TimeSeries {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    /// Ascending in time.
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<PbSample>,
    /// Ascending in time.
    #[prost(message, repeated, tag = "4")]
    pub histograms: Vec<PbHistogram>,
}

/// `prometheus.Label`
#[derive(Clone, PartialEq, Message)]
pub struct Label {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// `prometheus.Sample`
#[derive(Clone, PartialEq, Message)]
pub struct PbSample {
    /// The value. Its exact bits matter, because stale markers are NaNs.
    #[prost(double, tag = "1")]
    pub value: f64,
    /// Milliseconds.
    #[prost(int64, tag = "2")]
    pub timestamp: i64,
}

/// `prometheus.ChunkedReadResponse`
#[derive(Clone, PartialEq, Message)]
pub struct ChunkedReadResponse {
    /// At most one series.
    #[prost(message, repeated, tag = "1")]
    pub chunked_series: Vec<ChunkedSeries>,
    /// The index of the query to which this frame belongs.
    #[prost(int64, tag = "2")]
    pub query_index: i64,
}

/// `prometheus.ChunkedSeries`
#[derive(Clone, PartialEq, Message)]
pub struct ChunkedSeries {
    /// Sorted by name.
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    /// Ascending in time.
    #[prost(message, repeated, tag = "2")]
    pub chunks: Vec<Chunk>,
}

/// `prometheus.Chunk`
#[derive(Clone, PartialEq, Message)]
pub struct Chunk {
    /// Time of the first sample.
    #[prost(int64, tag = "1")]
    pub min_time_ms: i64,
    /// Time of the last sample.
    #[prost(int64, tag = "2")]
    pub max_time_ms: i64,
    /// 1: XOR, 3: float histograms.
    #[prost(int32, tag = "3")]
    pub encoding: i32,
    /// The chunk's bytes.
    #[prost(bytes = "vec", tag = "4")]
    pub data: Vec<u8>,
}

impl LabelMatcher {
    /// The matcher that this message describes; an unknown kind is an error.
    pub fn to_matcher(&self) -> Result<Matcher, MatcherError> {
        let op = usize::try_from(self.op).ok().and_then(|op| MATCHER_OPS.get(op));
        let op = op.ok_or_else(|| MatcherError {
            pattern: self.value.clone(),
            reason: format!("unknown matcher type {}", self.op),
        })?;
        Matcher::new(&self.name, *op, &self.value)
    }
}

impl From<&Matcher> for LabelMatcher {
    fn from(matcher: &Matcher) -> Self {
        let op = (0..).zip(MATCHER_OPS).find(|(_, op)| *op == matcher.op()).map_or(0, |(number, _)| number);
        Self { op, name: matcher.name().to_owned(), value: matcher.value().to_owned() }
    }
}

/// A label set as messages.
pub fn labels_to_messages(labels: &Labels) -> Vec<Label> {
    labels.iter().map(|(name, value)| Label { name: name.into(), value: value.into() }).collect()
}

/// Encodes one frame of a streamed response: length, CRC-32C (big-endian), message.
pub fn frame(message: &ChunkedReadResponse) -> Vec<u8> {
    let payload = message.encode_to_vec();
    let mut frame = Vec::with_capacity(payload.len() + 16);
    saturn_model::varint::put_varint(&mut frame, payload.len() as u64);
    frame.extend_from_slice(&crc32c::crc32c(&payload).to_be_bytes());
    frame.extend_from_slice(&payload);
    frame
}

/// Reads the next frame of a streamed response, or returns `None` at its end.
///
/// # Errors
/// If the stream is interrupted or invalid. A server that fails in the middle of a response appends its error as text.
pub fn read_frame(stream: &mut dyn BufRead) -> io::Result<Option<ChunkedReadResponse>> {
    let mut bytes = Vec::new();
    while bytes.len() < 5
        && bytes.last().is_none_or(|byte| *byte >= 0x80)
        && stream.take(1).read_to_end(&mut bytes)? == 1
    {}
    if bytes.is_empty() {
        return Ok(None);
    }

    let start = bytes.len();
    let len = saturn_model::varint::take_varint(&bytes, &mut 0).unwrap_or(0);
    stream.take(len.min(FRAME_BYTES_MAX as u64) + 4).read_to_end(&mut bytes)?;
    match bytes[start..].split_first_chunk() {
        Some((checksum, payload)) if u32::from_be_bytes(*checksum) == crc32c::crc32c(payload) => {
            Ok(Some(ChunkedReadResponse::decode(payload)?))
        }
        _ => {
            stream.take(200).read_to_end(&mut bytes)?;
            let text = std::str::from_utf8(&bytes).unwrap_or("a damaged frame").trim();
            Err(io::Error::other(format!("the response ends with: {text:.300}")))
        }
    }
}

/// The samples as XOR chunks of up to 120.
pub fn xor_chunks(timestamps: &[i64], values: &[f64]) -> Vec<Chunk> {
    let chunks = timestamps.chunks(CHUNK_SAMPLES_MAX).zip(values.chunks(CHUNK_SAMPLES_MAX));
    chunks
        .map(|(timestamps, values)| Chunk {
            min_time_ms: timestamps[0],
            max_time_ms: timestamps[timestamps.len() - 1],
            encoding: ENCODING_XOR,
            data: xor_chunk(timestamps, values),
        })
        .collect()
}

/// Writes bits, most significant first.
#[derive(Default)]
pub(crate) struct BitStream {
    pub(crate) bytes: Vec<u8>,
    /// Bits still free in the last byte.
    pub(crate) free: u32,
}

impl BitStream {
    pub(crate) fn put(&mut self, value: u64, bits: u32) {
        for shift in (0..bits).rev() {
            if self.free == 0 {
                self.bytes.push(0);
                self.free = 8;
            }
            self.free -= 1;
            let bit = ((value >> shift) & 1).to_le_bytes()[0];
            *self.bytes.last_mut().expect("a byte was pushed") |= bit << self.free;
        }
    }
}

/// `tsdb/chunkenc/xor.go`. Sample times must ascend.
fn xor_chunk(timestamps: &[i64], values: &[f64]) -> Vec<u8> {
    let count = u16::try_from(timestamps.len()).expect("a chunk has at most 120 samples");
    let mut stream = BitStream { bytes: count.to_be_bytes().to_vec(), free: 0 };
    let mut varint = Vec::new();
    let mut window = None;
    let mut delta = 0_i64;
    for (i, (timestamp, value)) in timestamps.iter().zip(values).enumerate() {
        varint.clear();
        if i == 0 {
            saturn_model::varint::put_varint(&mut varint, saturn_model::varint::zigzag(*timestamp));
            varint.iter().for_each(|byte| stream.put(u64::from(*byte), 8));
            stream.put(value.to_bits(), 64);
            continue;
        }
        let new_delta = timestamp.wrapping_sub(timestamps[i - 1]);
        if i == 1 {
            saturn_model::varint::put_varint(&mut varint, new_delta.cast_unsigned());
            varint.iter().for_each(|byte| stream.put(u64::from(*byte), 8));
        } else {
            put_delta_of_delta(&mut stream, new_delta.wrapping_sub(delta));
        }
        delta = new_delta;
        put_xor(&mut stream, values[i - 1].to_bits() ^ value.to_bits(), &mut window);
    }
    stream.bytes
}

fn put_delta_of_delta(stream: &mut BitStream, dod: i64) {
    let fits = |bits: u32| -((1_i64 << (bits - 1)) - 1) <= dod && dod <= 1_i64 << (bits - 1);
    let (prefix, prefix_bits, bits) = match dod {
        0 => return stream.put(0, 1),
        _ if fits(14) => (0b10, 2, 14),
        _ if fits(17) => (0b110, 3, 17),
        _ if fits(20) => (0b1110, 4, 20),
        _ => (0b1111, 4, 64),
    };
    stream.put(prefix, prefix_bits);
    stream.put(dod.cast_unsigned(), bits);
}

/// `window`: leading and trailing zeros of the last explicitly sized value.
pub(crate) fn put_xor(stream: &mut BitStream, xor: u64, window: &mut Option<(u32, u32)>) {
    if xor == 0 {
        return stream.put(0, 1);
    }
    stream.put(1, 1);
    let (leading, trailing) = (xor.leading_zeros().min(31), xor.trailing_zeros());
    match *window {
        Some((lead, trail)) if leading >= lead && trailing >= trail => {
            stream.put(0, 1);
            stream.put(xor >> trail, 64 - lead - trail);
        }
        _ => {
            *window = Some((leading, trailing));
            let significant = 64 - leading - trailing;
            stream.put(1, 1);
            stream.put(u64::from(leading), 5);
            // 64 significant bits are written as 0, which cannot occur otherwise.
            stream.put(u64::from(significant) & 0x3f, 6);
            stream.put(xor >> trailing, significant);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_length_checksum_message() {
        let message = ChunkedReadResponse { chunked_series: Vec::new(), query_index: 3 };
        let frame = frame(&message);
        assert_eq!(frame[0], 2);
        assert_eq!(frame[1..5], crc32c::crc32c(&frame[5..]).to_be_bytes());
        assert_eq!(ChunkedReadResponse::decode(&frame[5..]).expect("valid"), message);
    }
}
