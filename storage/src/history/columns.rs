//! Encodes the samples of one series with the chunk codec, for requests.
//!
//! The encoding is a sequence of chunks. Each has its timestamps, relative to 0, and then its floats or native histograms.
//! Both have their length (varint) before them.

use std::sync::Arc;

use saturn_model::varint::put_varint;
use saturn_model::{Histogram, SeriesColumns};

use crate::codec::{self, Effort, Scratch};
use crate::segments::page::CHUNK_SAMPLES_MAX;
use crate::wire::Reader;

/// Encodes and decodes samples, with buffers that it reuses.
#[derive(Debug, Default)]
pub struct ColumnCodec {
    scratch: Scratch,
    chunk: Vec<u8>,
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

impl ColumnCodec {
    /// Timestamps must be strictly ascending.
    pub(crate) fn encode(&mut self, series: &SeriesColumns) -> Vec<u8> {
        let mut out = Vec::new();
        for (times, values) in
            series.timestamps.chunks(CHUNK_SAMPLES_MAX).zip(series.values.chunks(CHUNK_SAMPLES_MAX))
        {
            self.put_chunk(times, &mut out, |scratch, chunk| {
                codec::encode_values(values, Effort::Fast, scratch, chunk)
            });
        }

        let histograms = &series.histograms;
        let mut from = 0;
        while from < histograms.values.len() {
            let to = from + codec::next_chunk(&histograms.values[from..]).0;
            self.put_chunk(&histograms.timestamps[from..to], &mut out, |scratch, chunk| {
                codec::encode_histograms(&histograms.values[from..to], Effort::Fast, scratch, chunk);
            });
            from = to;
        }
        out
    }

    fn put_chunk(
        &mut self,
        times: &[i64],
        out: &mut Vec<u8>,
        encode_values: impl FnOnce(&mut Scratch, &mut Vec<u8>),
    ) {
        self.chunk.clear();
        codec::encode_timestamps(times, 0, Effort::Fast, &mut self.scratch, &mut self.chunk);
        put_bytes(out, &self.chunk);

        self.chunk.clear();
        encode_values(&mut self.scratch, &mut self.chunk);
        put_bytes(out, &self.chunk);
    }

    /// Returns `None` if the bytes are invalid, or the samples [weigh](SeriesColumns::weight) more than `weight_max`.
    pub(crate) fn decode(&mut self, bytes: &[u8], weight_max: usize) -> Option<SeriesColumns> {
        let mut reader = Reader::new(bytes);
        let mut series = SeriesColumns::default();
        let mut histogram_times = Vec::new();
        let mut histograms: Vec<Arc<Histogram>> = Vec::new();
        let mut histogram_weight = 0;
        while !reader.is_empty() {
            let times = reader.bytes()?;
            let values = reader.bytes()?;
            if codec::is_histograms(values) {
                let mut chunk = SeriesColumns::default();
                codec::decode_timestamps(times, 0, &mut self.scratch, &mut chunk.histograms.timestamps)?;
                codec::decode_histograms(values, &mut self.scratch, &mut chunk.histograms.values)?;
                histogram_weight += chunk.weight();
                histogram_times.append(&mut chunk.histograms.timestamps);
                histograms.append(&mut chunk.histograms.values);
            } else {
                codec::decode_timestamps(times, 0, &mut self.scratch, &mut series.timestamps)?;
                let count = series.timestamps.len() - series.values.len();
                codec::decode_value_range(values, 0..count, &mut self.scratch, &mut series.values)?;
            }

            let is_parallel =
                series.timestamps.len() == series.values.len() && histogram_times.len() == histograms.len();
            if !is_parallel || series.values.len() + histogram_weight > weight_max {
                return None;
            }
        }

        if ![&series.timestamps, &histogram_times].iter().all(|times| times.is_sorted_by(|a, b| a < b)) {
            return None;
        }
        series.merge_histograms(&histogram_times, &histograms);
        Some(series)
    }
}
