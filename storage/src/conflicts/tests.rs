//! Tests that conflicts are counted wherever the two samples meet.

use prometheus_client::encoding::text::encode;
use saturn_model::{Fingerprint, STALE_NAN_BITS, Sample, ShardBatch, ShardId, TimestampMs};

use super::*;
use crate::head::activity::IdleThreshold;
use crate::{Engine, EngineOptions};

/// A float, or the count of a histogram.
enum Value {
    Float(f64),
    Histogram(f64),
}

/// Returns whether the sample has lost.
async fn append(engine: &Engine, time: i64, value: Value) -> bool {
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
    let outcomes = engine.append(vec![Arc::new(batch)]).await.unwrap();
    assert!(
        outcomes[0].lost.iter().all(|lost| (lost.series, lost.samples, lost.timestamp_ms) == (0, 1, time))
    );
    !outcomes[0].lost.is_empty()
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

#[tokio::test]
async fn the_loser_is_told_wherever_the_winner_is() {
    for place in ["head", "latest flush", "earlier flush", "before a restart", "evicted series"] {
        let dir = tempfile::tempdir().unwrap();
        let open = || Engine::open(EngineOptions::new(dir.path()), &mut Registry::default()).unwrap();
        let mut engine = open();
        for time in [10, 30] {
            assert!(!append(&engine, time, Value::Float(300.0)).await);
        }
        assert!(!append(&engine, 50, Value::Histogram(3.0)).await);

        if place != "head" {
            engine.flush().unwrap();
        }
        if place == "earlier flush" {
            append(&engine, 90, Value::Float(1.0)).await;
            engine.flush().unwrap();
        } else if place == "before a restart" {
            drop(engine);
            engine = open();
        } else if place == "evicted series" {
            let shard = engine.store().shard(ShardId(1));
            shard.sweep(IdleThreshold { now_ms: i64::MAX / 2, after: Duration::from_secs(1) });
            assert_eq!(shard.index.read().len(), 0);
        }

        for (time, value, loses) in [
            (10, Value::Float(210.0), true),
            (10, Value::Float(300.0), false),
            (10, Value::Float(f64::from_bits(STALE_NAN_BITS)), false),
            // The lookup above has found a gap, which ends at 30.
            (20, Value::Float(1.0), false),
            (30, Value::Float(210.0), true),
            (30, Value::Float(301.0), false),
            (30, Value::Float(300.0), true),
            (50, Value::Histogram(2.0), true),
            (50, Value::Histogram(3.0), false),
            (50, Value::Float(7.0), true),
        ] {
            assert_eq!(append(&engine, time, value).await, loses, "{place}, time {time}");
        }

        engine.set_expected_conflicts(PerTenant { default: true, ..PerTenant::default() });
        assert!(!append(&engine, 10, Value::Float(210.0)).await, "{place}");
    }
}
