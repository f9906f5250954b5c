//! Shared test helpers: engines, batches and selections.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use saturn_model::{
    Fingerprint, Labels, MatchOp, Matcher, Sample, Selection, ShardBatch, ShardId, TenantId, TimestampMs,
};
use saturn_storage::{AppendOutcome, Engine, EngineOptions, StorageError};

pub(crate) fn tenant(name: &str) -> TenantId {
    TenantId::new(name).expect("valid")
}

pub(crate) fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).expect("valid")
}

pub(crate) fn open(dir: &Path) -> Engine {
    try_open(dir).expect("opened")
}

pub(crate) fn try_open(dir: &Path) -> Result<Engine, StorageError> {
    let options = EngineOptions { wal_segment_bytes: 4096, ..EngineOptions::new(dir) };
    Engine::open(options, &mut Registry::default())
}

pub(crate) const DAY_MS: i64 = 86_400_000;

/// Opens an engine that keeps samples forever, and evicts idle series at once.
pub(crate) fn open_for_history(dir: &Path) -> Engine {
    let options = EngineOptions {
        maintenance_interval: Duration::from_secs(86_400),
        series_idle: Duration::ZERO,
        reserve_bytes: 0,
        ..EngineOptions::new(dir)
    };
    Engine::open(options, &mut Registry::default()).expect("opened")
}

/// Flushes the head, and compacts the first hundred days.
pub(crate) fn compact_days(engine: &Engine) {
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(101 * DAY_MS)).expect("compacted");
}

/// Whether a batch carries its labels.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum LabelMode {
    WithLabels,
    FingerprintsOnly,
}

pub(crate) fn batch(
    tenant: &TenantId,
    shard: ShardId,
    send: LabelMode,
    series: &[(&Labels, &[(i64, f64)])],
) -> Arc<ShardBatch> {
    let mut batch = ShardBatch::new(tenant.clone(), shard);
    for ((labels, samples), index) in series.iter().zip(0..) {
        batch.push_series(Fingerprint::of(tenant, labels.as_encoded()));
        for (timestamp, value) in *samples {
            batch.push_sample(Sample { timestamp: TimestampMs(*timestamp), value: *value });
        }
        if send == LabelMode::WithLabels {
            batch.labels.push((index, (*labels).clone()));
        }
    }
    Arc::new(batch)
}

/// Appends from outside of any runtime.
pub(crate) fn append(
    engine: &Engine,
    batches: Vec<Arc<ShardBatch>>,
) -> Result<Vec<AppendOutcome>, StorageError> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(engine.append(batches))
}

pub(crate) fn everything(tenant: &TenantId) -> Selection {
    within(tenant, i64::MIN, i64::MAX)
}

pub(crate) fn within(tenant: &TenantId, start: i64, end: i64) -> Selection {
    let (start, end) = (TimestampMs(start), TimestampMs(end));
    Selection { tenant: tenant.clone(), matchers: Vec::new(), start, end, windows: None }
}

pub(crate) fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher::new(name, op, value).expect("valid")
}
