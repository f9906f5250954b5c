//! The head: the samples in memory, and the index of their series.

pub(crate) mod activity;
pub(crate) mod copy;
pub(crate) mod corrections;
pub(crate) mod downsampling_watermark;
pub(crate) mod excerpt;
pub(crate) mod flushed_times;
pub(crate) mod histograms;
pub(crate) mod index;
pub(crate) mod late_writes;
pub(crate) mod lateness;
pub(crate) mod memory_quota;
pub(crate) mod minute_sums;
pub(crate) mod ordinal_history;
mod periods;
mod postings;
pub(crate) mod recent_writes;
pub(crate) mod rejected_series;
pub(crate) mod samples;
pub(crate) mod series_buffer;
pub(crate) mod series_quota;
pub(crate) mod shard;
pub(crate) mod table;
pub(crate) mod usage_groups;
