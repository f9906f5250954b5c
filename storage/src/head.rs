//! The head: the samples in memory, and the index of their series.

pub(crate) mod activity;
pub(crate) mod copy;
pub(crate) mod downsampling;
pub(crate) mod histograms;
pub(crate) mod index;
pub(crate) mod late;
pub(crate) mod lately;
pub(crate) mod marks;
pub(crate) mod refused;
pub(crate) mod room;
pub(crate) mod run;
pub(crate) mod samples;
pub(crate) mod shard;
