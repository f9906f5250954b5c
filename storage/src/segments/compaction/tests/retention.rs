//! Tests of retention: which data it drops, for which tenant, and which shards it checks.

use super::*;

#[test]
fn retention_checks_only_changed_shards() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), Some(Duration::from_secs(4 * 3600)));
    append(&engine, &[(1, 0, 1.0), (1, 5 * HOUR, 2.0)]);
    engine.flush().expect("flushed");
    let retention = engine.store().retention();
    let looks_at =
        |now_ms| crate::segments::expiry::shards_to_check(engine.store(), &retention, now_ms).len();
    assert_eq!([looks_at(4 * HOUR), looks_at(4 * HOUR + 1)], [1, 0]);
    assert_eq!([looks_at(6 * HOUR), looks_at(6 * HOUR)], [1, 0], "the time of a window is over");
    append(&engine, &[(1, 5 * HOUR + 1, 2.0)]);
    engine.flush().expect("flushed");
    assert_eq!([looks_at(6 * HOUR), looks_at(6 * HOUR)], [1, 0], "there is a new segment");
}

#[test]
fn retention_drops_whole_windows_and_series_without_samples() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), Some(Duration::from_secs(4 * 3600)));
    append(&engine, &[(1, 0, 1.0), (2, 0, 1.0), (2, 5 * HOUR, 2.0)]);
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(6 * HOUR - 1)).expect("nothing expired");
    assert_eq!(times(&engine), [0, 0, 5 * HOUR]);
    engine.maintain(TimestampMs(6 * HOUR)).expect("expired");
    assert_eq!(times(&engine), [5 * HOUR]);
    assert_eq!(engine.stats().series, 0, "idle series leave memory without another flush");
    engine.flush().expect("flushed");
    disk_index::verify(engine.store());
    assert_eq!(times(&engine), [5 * HOUR]);
    assert_eq!(engine.store().rocks.tables(), 1);
    // The same labels now create a new series, both before and after a restart.
    append(&engine, &[(1, 5 * HOUR, 3.0)]);
    drop(engine);
    let engine = open(dir.path(), None);
    assert_eq!(times(&engine), [5 * HOUR, 5 * HOUR]);
    assert_eq!(engine.stats().series, 1);
    engine.flush().expect("flushed");
    drop(engine);
    assert_eq!(times(&open(dir.path(), None)), [5 * HOUR, 5 * HOUR]);
}

#[test]
fn tenants_have_their_own_retention() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let names = ["long", "short", "ever"].map(|name| TenantId::new(name).expect("valid"));
    let hours = |n: u64| RetentionPolicy::raw_only(Some(Duration::from_secs(n * 3600)));
    let tenants = [(names[1].clone(), hours(4)), (names[2].clone(), hours(24))].into();
    let retention = Retention { default: hours(8), tenants, ..Retention::default() };
    let engine = open_with(dir.path(), retention.clone());
    let write = |engine: &Engine, tenant: &TenantId, time: i64| {
        let mut batch = ShardBatch::new(tenant.clone(), ShardId(1));
        let labels = Labels::from_pairs([("__name__", "m")]).expect("valid");
        batch.push_series(Fingerprint::of(tenant, labels.as_encoded()));
        batch.labels.push((0, labels));
        batch.push_sample(Sample { timestamp: TimestampMs(time), value: 1.0 });
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(engine.append(vec![Arc::new(batch)])).expect("appended");
    };
    for time in [HOUR, 3 * HOUR, 5 * HOUR] {
        names.iter().for_each(|tenant| write(&engine, tenant, time));
        engine.flush().expect("flushed");
    }
    let kept = |engine: &Engine| {
        names.clone().map(|tenant| {
            let found =
                engine.select(ShardId(1), &Selection { tenant, ..everything() }, 10).expect("selected");
            found.into_iter().flat_map(|c| c.timestamps).map(|t| t / HOUR).collect::<Vec<_>>()
        })
    };
    engine.maintain(TimestampMs(8 * HOUR)).expect("expired");
    assert_eq!(kept(&engine), [vec![1, 3, 5], vec![5], vec![1, 3, 5]]);
    drop(engine);
    let engine = open_with(dir.path(), retention.clone());
    assert_eq!(kept(&engine), [vec![1, 3, 5], vec![5], vec![1, 3, 5]]);
    // The compactions of that round dropped the hidden samples, and the tombstones with them.
    assert_eq!(engine.store().rocks.load_meta().expect("read").tombstones, []);
    engine.maintain(TimestampMs(12 * HOUR)).expect("expired");
    assert_eq!(kept(&engine), [vec![5], vec![], vec![1, 3, 5]]);
    engine.maintain(TimestampMs(20 * HOUR)).expect("expired");
    assert_eq!(kept(&engine), [vec![], vec![], vec![1, 3, 5]]);
    // Without the tenant with unlimited retention, all windows are removed as whole files.
    let retention = Retention { default: hours(8), ..Retention::default() };
    engine.set_tenants(retention, PerTenant::default(), PerTenant::default());
    engine.maintain(TimestampMs(20 * HOUR)).expect("expired");
    engine.flush().expect("the series leave memory");
    assert_eq!((engine.stats().series, engine.store().rocks.tables()), (0, 0));
}
