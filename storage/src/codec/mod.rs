//! The chunk codec: lossless compression of timestamp and value columns.
//!
//! - [`encode_values`], [`decode_value_range`] (`values.rs`): a chunk of values. `decimal.rs` converts them to
//!   integers, and `ints.rs` encodes those with the coder that `plan.rs` chooses (`bitpack.rs`, `sparse.rs`
//!   or `huffman.rs`). `xor.rs` encodes all other values.
//! - [`encode_timestamps`], [`decode_timestamps`] (`timestamps.rs`): a vector of timestamps. It is a separate
//!   unit, because the series of one scrape share it, and a page holds each vector once.
//! - [`encode_histograms`], [`decode_histograms`] (`histograms.rs`): a chunk of native histograms, built from
//!   value columns.
//! - [`DownsampledColumns`], [`decode_downsampled`] (`downsampled.rs`): a chunk of downsampled data, built
//!   from value columns and `gaps.rs`.
//! - [`HeadChunk`] (`head_chunk.rs`): the open chunk of one series in the head, in an appendable format. When it is
//!   full, it becomes a [`HeadBlock`].
//! - [`Run`] (`run.rs`): the head blocks of a backfilled series, which the WAL also stores.
//! - `bitio.rs`: bit streams; `simd.rs`: the inner loops for processors with AVX2.
//!
//! Invariants: every `f64` and every ascending `i64` round-trips bit for bit. Equal columns and effort give
//! equal bytes on every machine (integer costs, fixed order of choices, IEEE 754 operations only). Given
//! corrupt bytes, a decoder returns `None` or as many samples as the bytes state, at most
//! [`CHUNK_SAMPLES_MAX`]; it never panics and never reads out of bounds. After `None`, the output columns may
//! hold partial data.
//!
//! The codec has no checksums (RocksDB blocks have them), does not compress across series, and knows nothing
//! of pages, keys or windows. The formats are described in each module and in `docs/internals/codec-format.md`;
//! `storage/testdata/codec/` has files that every later version must be able to read.

mod bitio;
mod decimal;
mod downsampled;
mod gaps;
mod head_chunk;
mod histograms;
mod ints;
mod run;
mod simd;
#[cfg(test)]
mod tests;
mod timestamps;
mod values;
mod xor;

pub(crate) use downsampled::{DownsampledColumns, DownsampledPart, decode_downsampled};
pub(crate) use head_chunk::{EncodedChunk, HeadBlock, HeadChunk};
pub(crate) use histograms::{decode_histograms, encode_histograms, is_histograms, next_chunk};
pub(crate) use run::Run;
pub(crate) use timestamps::{TimestampSummary, decode_timestamps, encode_timestamps, summarize_timestamps};
pub(crate) use values::{class_name, decode_value_range, encode_values};

/// Maximum number of samples in one chunk or timestamp vector. It bounds what a corrupt count can allocate.
pub(crate) const CHUNK_SAMPLES_MAX: usize = 65_536;

/// The version in the two high bits of the first byte of each chunk and timestamp vector. Decoders reject
/// other versions.
pub(crate) const FORMAT_VERSION: u8 = 1;

/// Bit offset of the version in the first byte.
const VERSION_SHIFT: u32 = 6;

/// The trade-off between chunk size and decoding time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Effort {
    /// Only bit packing and sparse coding. Used for head blocks and downsampled data, which are read often.
    Fast,
    /// Also Huffman coding where it saves a tenth. Used for day segments.
    Dense,
}

/// Buffers that encoders and decoders reuse from chunk to chunk. Their content is meaningless between calls.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch {
    buffers: ints::plan::Buffers,
    numbers: Vec<i64>,
    residuals: Vec<i64>,
    ranks: Vec<i64>,
    patches: Vec<usize>,
}
