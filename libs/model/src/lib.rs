//! Saturn's data model: the basic types that all other crates share.
//!
//! - [`TenantId`]: a validated tenant name.
//! - [`Labels`], [`LabelsBuilder`]: the label set of a series, in one canonical encoding.
//! - [`Fingerprint`], [`ShardId`]: the identity of a series and its shard.
//! - [`TimestampMs`], [`Sample`], [`resolve`]: samples, and the rule that resolves conflicts.
//! - [`Histogram`]: a native histogram sample.
//! - [`ShardBatch`]: the samples of a write request for one shard.
//! - [`Matcher`], [`Selection`], [`SeriesColumns`]: the series that a query selects, and their samples.
//! - [`OverlapRule`], [`SeriesRevision`]: how new samples fill the gaps of stored ones, or replace them.
//! - [`Exemplar`], [`MetricMetadata`]: data that accompanies samples.
//! - [`Cardinality`]: series counts, in total and per label.
//! - [`MemoryPool`]: the memory limit of all requests together; [`SampleBudget`]: the limit of one query
//!   while it reads.
//! - [`Limits`]: the limits of a tenant's writes and queries; [`settings`]: all settings of tenants.
//! - [`metrics!`]: the declaration of Saturn's own metrics.
//! - [`work`]: the budget for parsing, regular expressions and templates.
//! - [`BoundedCache`]: a cache with a size limit in bytes.
//! - [`format_bytes`], [`format_duration`], [`Days`]: sizes, durations and dates in messages for users.
//! - [`text`]: the encodings of the text that users write.
//! - [`varint`]: the integer encoding that all formats use.
//!
//! This crate does no IO, reads no clock and depends on no other crate of the workspace.

mod batch;
mod cardinality;
mod days;
mod erased_series;
mod exemplar;
mod fingerprint;
mod histogram;
mod labels;
mod limited_list;
mod limits;
mod matcher;
mod memory;
mod metadata;
mod metric_aliases;
mod metrics;
mod sample;
mod series;
mod tenant;
mod tenant_selector;
pub mod text;
mod tier;
mod units;
pub mod varint;
mod watch;
mod wire_error;
pub mod work;

pub use batch::{BatchHistograms, LostSamples, ShardBatch};
pub use cardinality::{
    Cardinality, CardinalityFilter, DistinctCounter, LabelCardinality, RejectedSeries, top_counts,
};
pub use days::Days;
pub use erased_series::ErasedSeries;
pub use exemplar::{Exemplar, SeriesExemplars};
pub use fingerprint::cache::{FingerprintCache, LabelBytesKey, RequestFingerprints, TenantFingerprints};
pub use fingerprint::insertion_order_map::InsertionOrderMap;
pub use fingerprint::{Fingerprint, ShardId};
pub use histogram::{
    BUCKETS_MAX, Buckets, CUSTOM_BUCKETS_SCHEMA, CountKind, CounterResetHint, Histogram, InvalidBuckets,
    InvalidHistogram, Span,
};
pub use labels::{InvalidLabels, Labels, LabelsBuilder, METRIC_NAME, append_label_pair, decode_label_pairs};
pub use limited_list::LimitedList;
pub use limits::{Limit, Limits, settings};
pub use matcher::{
    CompileError, MatchOp, Matcher, MatcherError, REGEX_SIZE_BYTES_MAX, compile_anchored_regex,
    compile_regex, is_simple_regex, translate_re2,
};
pub use memory::budget::{Footprint, OverBudget, SampleBudget};
pub use memory::cache::BoundedCache;
pub use memory::{MemoryPool, MemoryReservation, OutOfMemory};
pub use metadata::{MetricMetadata, MetricType};
pub use metric_aliases::MetricAliases;
pub use sample::retraction::{RETRACTION_BITS, is_retraction};
pub use sample::stale::{STALE_NAN_BITS, is_stale_nan};
pub use sample::{
    Sample, SampleValue, TimestampMs, WINDOW_MS, float_beats_histogram, resolve, resolve_histograms,
};
pub use series::{
    Cell, GapAggregate, HistogramColumns, OmittedSamples, Overlap, OverlapRule, QueryWindows, Resolution,
    Resolutions, SampleTimes, Selection, SelectionEstimate, SeriesColumns, SeriesRevision, ShardHashes,
    Sketch, UnreadRange, merge_columns, merge_histograms, union_pieces,
};
pub use tenant::{InvalidTenant, TenantId};
pub use tenant_selector::TenantSelector;
pub use tier::Tier;
pub use units::{format_bytes, format_duration, parse_bytes, shorten_message};
pub use watch::{ANY_METRIC, GAP_MS_MAX, LateSamples, MetricWatch, WatchReport};
pub use wire_error::WireError;
