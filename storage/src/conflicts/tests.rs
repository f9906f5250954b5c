//! Tests that conflicts are counted wherever the two samples meet.

use prometheus_client::encoding::text::encode;
use saturn_model::{Fingerprint, STALE_NAN_BITS, Sample, ShardBatch, ShardId, TimestampMs};

use super::*;
use crate::{Engine, EngineOptions};

/// A float, or the count of a histogram.
enum Value {
    Float(f64),
    Histogram(f64),
}

async fn append(engine: &Engine, time: i64, value: Value) {
    let tenant = TenantId::new("shop").unwrap();
    let (mut batch, labels) =
        (ShardBatch::new(tenant.clone(), ShardId(1)), Labels::from_pairs([("__name__", "sales")]).unwrap());
    batch.push_series(Fingerprint::of(&tenant, labels.as_encoded()));
    batch.labels.push((0, labels));
    match value {
        Value::Float(value) => batch.push_sample(Sample { timestamp: TimestampMs(time), value }),
        Value::Histogram(count) => batch.push_histogram(
            TimestampMs(time),
            Arc::new(Histogram { count, zero_count: count, ..Histogram::default() }),
        ),
    }
    engine.append(vec![Arc::new(batch)]).await.unwrap();
}

fn counted(registry: &Registry) -> u64 {
    let mut text = String::new();
    encode(&mut text, registry).unwrap();
    let mut values = text
        .lines()
        .filter_map(|line| line.strip_prefix("saturn_tenant_conflicting_samples_total{tenant=\"shop\"} "));
    values.next().map_or(0, |value| value.parse().unwrap())
}

#[tokio::test]
async fn only_different_values_are_conflicts() {
    let (dir, mut registry) = (tempfile::tempdir().unwrap(), Registry::default());
    let engine = Engine::open(EngineOptions::new(dir.path()), &mut registry).unwrap();
    // The newest sample, one in a chunk, and one that arrived out of order.
    for time in [10, 30, 20] {
        append(&engine, time, Value::Float(5.0)).await;
    }
    for (conflicts, time) in (0..).step_by(2).zip([30, 10, 20]) {
        append(&engine, time, Value::Float(5.0)).await;
        append(&engine, time, Value::Float(f64::from_bits(STALE_NAN_BITS))).await;
        assert_eq!(counted(&registry), conflicts);
        append(&engine, time, Value::Float(4.0)).await;
        append(&engine, time, Value::Float(6.0)).await;
    }
    for count in [1.0, 1.0, 2.0] {
        append(&engine, 40, Value::Histogram(count)).await;
    }
    assert_eq!(counted(&registry), 7);
    append(&engine, 40, Value::Float(1.0)).await;
    engine.flush().unwrap();
    assert_eq!(counted(&registry), 8);

    engine.set_expected_conflicts(PerTenant { default: true, ..PerTenant::default() });
    append(&engine, 50, Value::Float(1.0)).await;
    append(&engine, 50, Value::Float(2.0)).await;
    assert_eq!(counted(&registry), 8);
}

#[tokio::test]
async fn compaction_finds_conflicts_with_flushed_samples() {
    let (dir, mut registry) = (tempfile::tempdir().unwrap(), Registry::default());
    let engine = Engine::open(EngineOptions::new(dir.path()), &mut registry).unwrap();
    for value in [300.0, 210.0] {
        append(&engine, 10, Value::Float(value)).await;
        append(&engine, 20, Value::Float(1.0)).await;
        append(&engine, 30, Value::Histogram(value)).await;
        engine.flush().unwrap();
    }
    engine.maintain(TimestampMs(7 * 24 * 3_600_000)).unwrap();
    assert_eq!(counted(&registry), 2);
}
