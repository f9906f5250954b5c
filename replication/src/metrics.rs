//! Prometheus metrics of the replication layer.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// A counter with one label that has a closed set of values. Each enum below is followed by its label values,
/// in the same order.
type LabelledCounter = Family<[(&'static str, &'static str); 1], Counter>;

/// How a write ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteOutcome {
    Acked,
    NoQuorum,
}

const WRITE_OUTCOMES: [&str; 2] = ["acked", "no_quorum"];

/// The reason why a replica did not store a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppendErrorKind {
    Unreachable,
    Timeout,
    Overloaded,
    Failed,
    Stale,
    Behind,
    NotOwner,
    TooManySeries,
}

const APPEND_ERROR_KINDS: [&str; 8] =
    ["unreachable", "timeout", "overloaded", "failed", "stale", "behind", "not_owner", "too_many_series"];

/// The reason why a request to a replica was abandoned after its write had been acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BackgroundDrop {
    /// Too many bytes were in flight to that replica.
    Budget,
    /// The replica took too long.
    Timeout,
}

const BACKGROUND_DROPS: [&str; 2] = ["budget", "timeout"];

/// The crate's metrics. The client library appends `_total` to the names of counters.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    writes: LabelledCounter,
    pub(crate) append_calls: Counter,
    pub(crate) append_batches: Counter,
    pub(crate) append_bytes: Counter,
    pub(crate) resent_series: Counter,
    append_errors: LabelledCounter,
    background_drops: LabelledCounter,
    pub(crate) held_writes: Counter,
    pub(crate) reads: Counter,
    pub(crate) read_calls: Counter,
    pub(crate) hedged_reads: Counter,
    pub(crate) incomplete_reads: Counter,
    pub(crate) differing_series: Counter,
    pub(crate) unread_shards: Counter,
    pub(crate) write_duration: DurationHistogram,
    pub(crate) read_duration: DurationHistogram,
}

/// A histogram of seconds, from a millisecond to half a minute.
#[derive(Clone, Debug)]
pub(crate) struct DurationHistogram(pub(crate) Histogram);

impl Default for DurationHistogram {
    fn default() -> Self {
        Self(Histogram::new(exponential_buckets(0.001, 2.0, 16)))
    }
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let name = |name: &str| format!("saturn_replication_{name}");
        registry.register(name("writes"), "Writes by result", metrics.writes.clone());
        let help = "Calls that sent batches to a replica. Concurrent writes of a tenant share them";
        registry.register(name("append_calls"), help, metrics.append_calls.clone());
        let help = "Batches sent to replicas, one for each shard of a call";
        registry.register(name("append_batches"), help, metrics.append_batches.clone());
        let help = "Approximate size of the batches sent to replicas";
        registry.register(name("append_bytes"), help, metrics.append_bytes.clone());
        let help = "Series resent to a replica that did not have their labels";
        registry.register(name("resent_series"), help, metrics.resent_series.clone());
        let help = "Batches that a replica rejected and replica requests that failed, by reason";
        registry.register(name("append_errors"), help, metrics.append_errors.clone());
        let help = "Requests to slow replicas that were abandoned after the write completed";
        registry.register(name("background_drops"), help, metrics.background_drops.clone());
        let help = "Writes that waited for a replica that was busy with writes from its own clients";
        registry.register(name("held_writes"), help, metrics.held_writes.clone());
        registry.register(name("reads"), "Reads across all shards", metrics.reads.clone());
        let help = "Calls that read from a replica, or requested its changes for the results cache";
        registry.register(name("read_calls"), help, metrics.read_calls.clone());
        let help = "Hedged reads, which queried additional replicas because the first ones were slow";
        registry.register(name("hedged_reads"), help, metrics.hedged_reads.clone());
        let help = "Reads with at least one shard without a quorum";
        registry.register(name("incomplete_reads"), help, metrics.incomplete_reads.clone());
        let help = "Series read from several replicas because their samples differed";
        registry.register(name("differing_series"), help, metrics.differing_series.clone());
        let help =
            "Shard reads that a replica skipped because its window hashes matched those of another replica";
        registry.register(name("unread_shards"), help, metrics.unread_shards.clone());
        let help = "Duration of writes until they reached a quorum or failed";
        registry.register(name("write_duration_seconds"), help, metrics.write_duration.0.clone());
        let help = "Duration of reads until the replicas responded, excluding the merge";
        registry.register(name("read_duration_seconds"), help, metrics.read_duration.0.clone());
        // `increase` misses the first event of a counter that was not 0 before.
        for (family, label, values) in [
            (&metrics.writes, "outcome", &WRITE_OUTCOMES[..]),
            (&metrics.append_errors, "kind", &APPEND_ERROR_KINDS),
            (&metrics.background_drops, "reason", &BACKGROUND_DROPS),
        ] {
            values.iter().for_each(|value| drop(family.get_or_create(&[(label, *value)])));
        }
        metrics
    }

    pub(crate) fn write(&self, outcome: WriteOutcome) {
        self.writes.get_or_create(&[("outcome", WRITE_OUTCOMES[outcome as usize])]).inc();
    }

    pub(crate) fn append_error(&self, kind: AppendErrorKind) {
        self.append_errors.get_or_create(&[("kind", APPEND_ERROR_KINDS[kind as usize])]).inc();
    }

    pub(crate) fn background_drop(&self, reason: BackgroundDrop) {
        self.background_drops.get_or_create(&[("reason", BACKGROUND_DROPS[reason as usize])]).inc();
    }
}
