//! The formats that Prometheus defines.
//!
//! * [`remote_write`] and [`remote_write2`]: walked in place, without copying labels.
//! * [`remote_read`]: their counterpart, sampled and streamed; [`histogram_chunks`]: native histograms in its streams.
//! * [`histogram`]: the message of a native histogram in all three; [`notes`]: those of exemplars and metadata.
//! * [`exposition`]: the text that targets answer; [`relabel`]: the rules that change labels.
//! * [`blocks`]: the files of its storage, for imports.

pub mod blocks;
pub mod exposition;
pub mod histogram;
pub mod histogram_chunks;
pub mod notes;
pub mod relabel;
pub mod remote_read;
pub mod remote_write;
pub mod remote_write2;
