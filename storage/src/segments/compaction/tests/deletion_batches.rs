//! Tests that deletions can share one rewrite of a day.

use super::*;

const DAY: i64 = 24 * HOUR;

/// An engine that batches deletions daily, with a compacted first day of one series.
fn with_compacted_day(dir: &Path) -> Engine {
    let options = EngineOptions {
        maintenance_interval: Duration::from_secs(86_400),
        deletion_interval: Duration::from_secs(86_400),
        reserve_bytes: 0,
        ..EngineOptions::new(dir)
    };
    let engine = Engine::open(options, &mut Registry::default()).expect("opened");

    append(&engine, &Vec::from_iter((0..1440).map(|minute| (1, minute * 60_000, 1.0))));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(2 * DAY)).expect("compacted");
    engine
}

fn delete_minute(engine: &Engine, minute: i64) {
    let time = TimestampMs(minute * 60_000);
    engine.delete_series(&Selection { start: time, end: time, ..everything() }).expect("deleted");
}

#[test]
fn a_day_is_rewritten_once_for_the_deletions_of_an_interval() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = with_compacted_day(dir.path());
    let compacted = segments(&engine)[0].key;

    for minute in 1..=3 {
        delete_minute(&engine, minute);
        engine.maintain(TimestampMs(2 * DAY + minute * HOUR)).expect("maintained");
    }
    assert_eq!(times(&engine).len(), 1437);
    assert_eq!(segments(&engine)[0].key, compacted);

    engine.maintain(TimestampMs(3 * DAY)).expect("compacted");
    assert_eq!(segments(&engine)[0].samples, 1437);

    delete_minute(&engine, 4);
    engine.clean_tombstones().expect("compacted");
    assert_eq!(segments(&engine)[0].samples, 1436);
}

#[test]
fn a_waiting_deletion_is_applied_before_the_day_is_downsampled() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = with_compacted_day(dir.path());
    engine.maintain(TimestampMs(9 * DAY)).expect("maintained");
    delete_minute(&engine, 7);

    let samples = Some(Duration::from_secs(2 * 86_400));
    let default = RetentionPolicy { samples, ..RetentionPolicy::default() };
    let retention = Retention { default, ..Retention::default() };
    engine.set_tenants(retention, PerTenant::default(), PerTenant::default());
    engine.maintain(TimestampMs(9 * DAY)).expect("downsampled");

    let series = engine.select(ShardId(1), &everything(), 1).expect("selected").swap_remove(0);
    assert!(segments(&engine)[0].is_downsampled);
    assert_eq!(series.len() + series.omitted.counts.iter().sum::<u32>() as usize, 1439);
}
