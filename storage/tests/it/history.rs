//! Tests bulk imports, and the series limits of backfills.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::{MatchOp, Selection, SeriesColumns, ShardId, TimestampMs};
use saturn_storage::{
    ColumnCodec, CopyScope, Engine, EngineOptions, FailpointHook, HistoryKey, HistoryLookup, HistoryRecord,
    PerTenant, Retention, SeriesLimits, ShardHistory, SourceResolution, StorageError, StoredSeries,
};

use crate::support::{
    DAY_MS, LabelMode, append, batch, compact_days, everything, labels, matcher, open, open_for_history,
    tenant,
};

const SHARD: ShardId = ShardId(3);
const SAMPLES: i64 = 1440;

fn series(number: i64, day: i64) -> SeriesColumns {
    let times = Vec::from_iter((0..SAMPLES).map(|minute| day * DAY_MS + minute * 60_000 + number));
    let values = times.iter().map(|time| (time / 60_000) as f64).collect();
    SeriesColumns::floats(labels(&[("__name__", "load"), ("n", &number.to_string())]), times, values)
}

fn key(series: &SeriesColumns) -> HistoryKey {
    HistoryKey::new(&tenant("t"), &series.labels)
}

fn encode(engine: &Engine, series: &SeriesColumns, resolution: SourceResolution) -> Vec<u8> {
    let mut encoder =
        engine.history_encoder(&tenant("t"), TimestampMs(series.timestamps[0])).expect("the engine works");
    match resolution {
        SourceResolution::Raw => encoder.push(key(series), series),
        _ => encoder.push_downsampled(SHARD, series, resolution),
    }
    encoder.finish_shard()
}

fn store(engine: &Engine, time: i64, segments: &[u8], deleted_through: u64) -> Result<(), StorageError> {
    engine.import_history(
        &tenant("t"),
        TimestampMs(time),
        &[ShardHistory { shard: SHARD, deleted_through, segments }],
    )
}

fn import(engine: &Engine, series: &SeriesColumns, resolution: SourceResolution) {
    store(engine, series.timestamps[0], &encode(engine, series, resolution), 0).expect("the engine works");
}

fn write(engine: &Engine, series: &SeriesColumns) -> usize {
    let samples = Vec::from_iter(series.timestamps.iter().copied().zip(series.values.iter().copied()));
    let batch = batch(&tenant("t"), SHARD, LabelMode::WithLabels, &[(&series.labels, &samples)]);
    append(engine, vec![batch]).expect("the engine works")[0].rejected.len()
}

fn count(engine: &Engine) -> i64 {
    engine
        .count_samples(SHARD, &everything(&tenant("t")))
        .expect("the engine works")
        .values()
        .sum::<u64>()
        .cast_signed()
}

#[test]
fn imported_days_equal_written_ones_and_share_their_series() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let written = open_for_history(dirs[0].path());
    for day in [3, 1, 2] {
        let imported = open_for_history(dirs[1].path());
        for number in 0..3 {
            write(&written, &series(number, day));
            import(&imported, &series(number, day), SourceResolution::Raw);
        }
    }
    compact_days(&written);

    let imported = open_for_history(dirs[1].path());
    for is_compacted in [false, true] {
        let sums = |engine: &Engine| {
            Vec::from_iter(engine.stored_periods(SHARD).into_iter().map(|period| (period.times, period.sum)))
        };
        assert_eq!(sums(&imported), sums(&written));
        assert_eq!(imported.estimate(SHARD, &everything(&tenant("t"))).unwrap().series, 3);
        assert!(imported.days(SHARD).iter().all(|day| day.is_compacted == is_compacted));
        compact_days(&imported);
    }
    assert_eq!(imported.tenants_in_memory().len(), 0);
}

#[test]
fn a_lookup_finds_the_samples_of_the_day_and_the_nearest_other_values() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_for_history(dir.path());
    for day in [1, 2, 5] {
        import(&engine, &series(1, day), SourceResolution::Raw);
    }
    write(&engine, &series(1, 40));

    let lookup =
        HistoryLookup { tenant: tenant("t"), times: 5 * DAY_MS..=6 * DAY_MS - 1, with_neighbors: true };
    let stored =
        engine.stored_history(SHARD, &lookup, &[key(&series(1, 5)), key(&series(2, 5))], u64::MAX).unwrap();

    let [known, unknown] = &stored.series[..] else { panic!("{stored:?}") };
    assert_eq!(
        StoredSeries::decode(&mut ColumnCodec::default(), &known.samples).unwrap().values,
        series(1, 5).values
    );
    assert_eq!([known.before, known.after], [series(1, 2).values.pop(), Some(series(1, 40).values[0])]);
    assert!(unknown.samples.is_empty());
}

#[test]
fn downsampled_imports_count_once_and_become_one_segment() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_for_history(dir.path());
    for number in (0..12).chain(0..3) {
        import(&engine, &series(number, 1), SourceResolution::OneHour);
    }
    assert_eq!(count(&engine), 12 * SAMPLES);

    compact_days(&engine);
    assert_eq!(count(&engine), 12 * SAMPLES);
    assert_eq!(engine.stats().flushed_segments, 1);

    let tenant = tenant("t");
    let scope = CopyScope {
        shard: SHARD,
        tenant: &tenant,
        keyed_as: &tenant,
        times: &(0..i64::MAX),
        is_selected: &|_| true,
    };
    engine.scan_copy(scope, true, &mut |_, series| panic!("{series:?} has raw samples")).unwrap();
}

#[test]
fn damaged_or_outdated_segments_store_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_for_history(dir.path());
    let mut segments = encode(&engine, &series(1, 1), SourceResolution::Raw);

    assert!(store(&engine, 2 * DAY_MS, &segments, 0).is_err());
    assert!(store(&engine, DAY_MS, &segments, 7).is_err());
    segments[30] ^= 1;
    assert!(store(&engine, DAY_MS, &segments, 0).is_err());
    assert_eq!(count(&engine), 0);
}

#[test]
fn any_record_with_a_valid_checksum_decodes_to_valid_samples_or_fails() {
    let mut codec = ColumnCodec::default();
    let sent =
        SeriesColumns::floats(labels(&[("__name__", "a")]), vec![1, 20, 41, 90], vec![0.5, 7.0, 0.25, 3.0]);
    let record = HistoryRecord::encode(&mut codec, &sent, SourceResolution::Raw, "");
    assert_eq!(HistoryRecord::read(&record).unwrap().samples(&mut codec).unwrap().values, sent.values);

    let end = record.len() - 4;
    for bit in 8..8 * end {
        let mut changed = record[..end].to_vec();
        changed[bit / 8] ^= 1 << (bit % 8);
        changed.extend(crc32c::crc32c(&changed[1..]).to_le_bytes());
        if let Ok(series) = HistoryRecord::read(&changed).and_then(|record| record.samples(&mut codec)) {
            assert!(series.timestamps.is_sorted_by(|a, b| a < b) && series.values.len() == 4);
        }
    }
}

#[test]
fn backfilled_series_do_not_count_against_live_ones() {
    let dir = tempfile::tempdir().unwrap();
    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() / 86_400;
    let open_with_limit = || {
        let engine = open(dir.path());
        let default = SeriesLimits { series: 3, per_metric: 3, ..SeriesLimits::default() };
        let limits = PerTenant { default, ..PerTenant::default() };
        engine.set_tenants(Retention::default(), PerTenant::default(), limits);
        engine
    };

    let engine = open_with_limit();
    assert_eq!([0, 1, 2, 3].map(|number| write(&engine, &series(number, today - 5))), [0, 0, 0, 1]);
    assert_eq!(write(&engine, &series(4, today)), 0);
    drop(engine);

    // The first series becomes live.
    let engine = open_with_limit();
    assert_eq!([0, 5, 6].map(|number| write(&engine, &series(number, today))), [0, 0, 1]);
}

#[test]
fn hosts_count_only_once_they_have_recent_samples() {
    let dir = tempfile::tempdir().unwrap();
    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() / 86_400;
    let open_with_limit = || {
        let engine = open(dir.path());
        let default = SeriesLimits { hosts: 3, ..SeriesLimits::default() };
        let limits = PerTenant { default, ..PerTenant::default() };
        engine.set_tenants(Retention::default(), PerTenant::default(), limits);
        engine
    };
    let of_host = |metric, host, day| SeriesColumns {
        labels: labels(&[("__name__", metric), ("instance", host)]),
        ..series(0, day)
    };

    let engine = open_with_limit();
    for host in ["a", "b", "c", "d", "e"] {
        assert_eq!(write(&engine, &of_host("load", host, today - 5)), 0);
    }
    assert_eq!(write(&engine, &of_host("load", "live", today)), 0);
    assert_eq!(engine.hosts(&tenant("t")), 1);
    drop(engine);

    // One host continues its series, and one begins another. Then the limit rejects both kinds.
    let engine = open_with_limit();
    assert_eq!(engine.hosts(&tenant("t")), 1);
    let recent = [("load", "a"), ("up", "b"), ("up", "c"), ("load", "d")];
    assert_eq!(recent.map(|(metric, host)| write(&engine, &of_host(metric, host, today))), [0, 0, 1, 1]);
    assert_eq!(engine.hosts(&tenant("t")), 3);
}

#[test]
fn a_negative_matcher_excludes_a_series_whose_import_is_in_progress() {
    fn values_of_n(engine: &Engine, name: &str) -> Vec<String> {
        let matchers = vec![matcher("__name__", MatchOp::Equal, name), matcher("n", MatchOp::NotEqual, "1")];
        let selection = Selection { matchers, ..everything(&tenant("t")) };
        let found = engine.select(SHARD, &selection, usize::MAX).expect("selected");
        found.iter().map(|series| series.labels.get("n").expect("all have it").to_owned()).collect()
    }

    let reader = Arc::new(Mutex::new(None::<Engine>));
    let seen = Arc::new(Mutex::new(Vec::new()));
    let armed = Arc::clone(&reader);
    let record = Arc::clone(&seen);
    let failpoints = FailpointHook::new(move |step| {
        if let Some(engine) = armed.lock().take_if(|_| step == "import: committed") {
            *record.lock() = values_of_n(&engine, "load");
        }
        Ok(())
    });
    let dir = tempfile::tempdir().unwrap();
    let options =
        EngineOptions { failpoints, reserve_bytes: 0, ..EngineOptions::without_maintenance(dir.path()) };
    let engine = Engine::open(options, &mut Registry::default()).unwrap();

    let other = SeriesColumns { labels: labels(&[("__name__", "other"), ("n", "0")]), ..series(0, 1) };
    for series in [other, series(0, 1), series(1, 2)] {
        import(&engine, &series, SourceResolution::Raw);
    }
    assert_eq!(values_of_n(&engine, "other"), ["0"], "this caches the negative matcher for the first day");

    *reader.lock() = Some(engine.clone());
    import(&engine, &series(1, 1), SourceResolution::Raw);

    assert_eq!(*seen.lock(), ["0"]);
    assert_eq!(values_of_n(&engine, "load"), ["0"]);
}
