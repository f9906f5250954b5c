//! The formats that Prometheus defines.
//!
//! - [`remote_write`] and [`remote_write2`]: zero-copy decoders that do not copy labels.
//! - [`remote_read`]: sampled and streamed responses. [`histogram_chunks`]: native histograms in its streams.
//! - [`histogram`]: the native histogram message of all three. [`auxiliary`]: the messages of exemplars and
//!   metadata.
//! - [`exposition`]: the text format that targets expose. [`client_model`]: their protobuf format. [`relabel`]: relabel rules.
//! - [`blocks`]: TSDB blocks, for imports and exports. [`columns`]: conversions of their series.

pub mod auxiliary;
pub mod blocks;
pub mod client_model;
pub mod columns;
pub mod exposition;
pub mod histogram;
pub mod histogram_chunks;
pub mod relabel;
pub mod remote_read;
pub mod remote_write;
pub mod remote_write2;
