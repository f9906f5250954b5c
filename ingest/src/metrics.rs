//! Metrics of the write path.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::batch_builder::WriteSummary;
use crate::unrecognized::UnrecognizedData;

/// The outcome of a write request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum WriteOutcome {
    Stored,
    PartlyInvalid,
    Invalid,
    Unavailable,
    /// The tenant or its key is over a limit.
    OverLimit,
    /// The client disconnected before the response.
    Abandoned,
    /// The request used unknown dictionaries, and the agent sends it again with them.
    UnknownDictionary,
}

impl EncodeLabelValue for WriteOutcome {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        encoder.write_str(match self {
            Self::Stored => "stored",
            Self::PartlyInvalid => "partly_invalid",
            Self::Invalid => "invalid",
            Self::Unavailable => "unavailable",
            Self::OverLimit => "over_limit",
            Self::Abandoned => "abandoned",
            Self::UnknownDictionary => "unknown_dictionary",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: WriteOutcome,
}

/// Counters of write requests.
pub(crate) struct WriteMetrics {
    writes: Family<OutcomeLabel, Counter>,
    written_samples: Counter,
    rejected_samples: Counter,
    dropped_samples: Counter,
    /// Strings, events and missing values.
    pub(crate) ignored_values: Counter,
    pub(crate) unrecognized: UnrecognizedData,
    pub(crate) ha_failovers: Counter,
    pub(crate) ha_filled_samples: Counter,
    pub(crate) ha_unchecked_samples: Counter,
    pub(crate) kept_alive_samples: Counter,
    pub(crate) lost_datagrams: Counter,
    pub(crate) kafka_failures: Counter,
    pub(crate) kafka_skipped_records: Counter,
    /// By topic and partition.
    pub(crate) kafka_lag: Family<[(&'static str, String); 2], Gauge>,
    written_exemplars: Counter,
    written_metadata: Counter,
    rejected_auxiliary: Counter,
    write_duration_seconds: Histogram,
    sample_age_seconds: Histogram,
}

/// Times a write request. The request counts as abandoned if the timer is dropped before `end`.
pub(crate) struct RequestTimer<'a> {
    metrics: &'a WriteMetrics,
    arrived: Instant,
    outcome: WriteOutcome,
}

impl RequestTimer<'_> {
    /// Records the outcome.
    pub(crate) fn end(mut self, outcome: WriteOutcome) {
        self.outcome = outcome;
    }
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        self.metrics.count_write(self.outcome, self.arrived.elapsed());
    }
}

impl WriteMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            writes: Family::default(),
            written_samples: Counter::default(),
            rejected_samples: Counter::default(),
            dropped_samples: Counter::default(),
            ignored_values: Counter::default(),
            unrecognized: UnrecognizedData::default(),
            ha_failovers: Counter::default(),
            ha_filled_samples: Counter::default(),
            ha_unchecked_samples: Counter::default(),
            kept_alive_samples: Counter::default(),
            lost_datagrams: Counter::default(),
            kafka_failures: Counter::default(),
            kafka_skipped_records: Counter::default(),
            kafka_lag: Family::default(),
            written_exemplars: Counter::default(),
            written_metadata: Counter::default(),
            rejected_auxiliary: Counter::default(),
            write_duration_seconds: Histogram::new(exponential_buckets(0.000_5, 2.0, 15)),
            sample_age_seconds: Histogram::new(exponential_buckets(0.05, 4.0, 12)),
        };
        metrics.register(registry.sub_registry_with_prefix("saturn_node"));
        metrics
    }

    fn register(&self, registry: &mut Registry) {
        registry.register("write_requests", "Write requests by result", self.writes.clone());
        let samples = self.written_samples.clone();
        registry.register("written_samples", "Samples acknowledged", samples);
        let samples = self.rejected_samples.clone();
        registry.register("rejected_samples", "Samples rejected as invalid", samples);
        registry.register(
            "kafka_lag_records",
            "Kafka records that this node has not yet consumed, by partition",
            self.kafka_lag.clone(),
        );
        let mut counter = |name: &str, help: &str, counter: &Counter| {
            registry.register(name, help, counter.clone());
        };
        counter(
            "dropped_samples",
            "Samples dropped by relabeling or HA deduplication",
            &self.dropped_samples,
        );
        counter(
            "ignored_values",
            "Ignored non-numeric input, such as strings, events and missing values",
            &self.ignored_values,
        );
        counter("write_warnings", "Accepted writes with unrecognized data", &self.unrecognized.writes);
        counter("ha_failovers", "Failovers to another replica of an HA pair", &self.ha_failovers);
        counter(
            "ha_filled_samples",
            "Samples of an HA standby that were stored because the elected replica lacked them",
            &self.ha_filled_samples,
        );
        counter(
            "ha_unchecked_samples",
            "Samples of HA pairs that were deduplicated without a check for gaps, for lack of memory or of a \
             shard leader",
            &self.ha_unchecked_samples,
        );
        counter(
            "push_keep_alive_samples",
            "Samples written to keep the values of Pushgateway groups alive",
            &self.kept_alive_samples,
        );
        counter(
            "lost_datagrams",
            "Datagrams dropped by the kernel because a listener could not keep up",
            &self.lost_datagrams,
        );
        counter(
            "kafka_failures",
            "Failed reads from Kafka, and checks that found a partition without progress",
            &self.kafka_failures,
        );
        counter(
            "kafka_skipped_records",
            "Kafka records that were skipped because nothing in them could be decoded",
            &self.kafka_skipped_records,
        );
        counter("written_exemplars", "Exemplars acknowledged", &self.written_exemplars);
        counter("written_metadata", "Metadata entries acknowledged", &self.written_metadata);
        counter(
            "refused_notes",
            "Invalid exemplars and metadata entries that were dropped",
            &self.rejected_auxiliary,
        );
        registry.register_with_unit(
            "write_duration",
            "Duration of write requests, from receiving the headers to sending the response",
            Unit::Seconds,
            self.write_duration_seconds.clone(),
        );
        registry.register_with_unit(
            "sample_age",
            "Age of the newest sample in each write request on arrival",
            Unit::Seconds,
            self.sample_age_seconds.clone(),
        );
    }

    /// Starts to time a write request.
    pub(crate) fn begin(&self) -> RequestTimer<'_> {
        RequestTimer { metrics: self, arrived: Instant::now(), outcome: WriteOutcome::Abandoned }
    }

    pub(crate) fn count_age(&self, age_ms: i64) {
        self.sample_age_seconds.observe(age_ms.max(0) as f64 / 1000.0);
    }

    fn count_write(&self, outcome: WriteOutcome, took: Duration) {
        self.writes.get_or_create(&OutcomeLabel { outcome }).inc();
        self.write_duration_seconds.observe(took.as_secs_f64());
    }

    pub(crate) fn count_samples(&self, written: &WriteSummary) {
        self.written_samples.inc_by(written.samples as u64);
        self.rejected_samples.inc_by(written.rejects.samples as u64);
        self.dropped_samples.inc_by(written.dropped as u64);
        self.written_exemplars.inc_by(written.exemplars as u64);
        self.written_metadata.inc_by(written.metadata as u64);
        self.rejected_auxiliary.inc_by(written.rejected_auxiliary as u64);
    }
}
