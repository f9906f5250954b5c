//! Tests of dropping shards: a dropped shard is removed permanently, and may be created again.

use std::sync::Arc;

use prometheus_client::registry::Registry;
use saturn_model::{
    CardinalityFilter, Exemplar, Labels, MetricMetadata, MetricType, Selection, ShardBatch, ShardId,
    TenantId, TimestampMs, WINDOW_MS,
};
use saturn_storage::{Engine, EngineOptions, ExportChunk, ExportScope};

use crate::copy::copy_dir;
use crate::support::{LabelMode, append, batch, everything, labels, open, tenant, within};

const DROPPED: ShardId = ShardId(7);
const RETAINED: ShardId = ShardId(8);

fn series(number: i64) -> Labels {
    labels(&[("__name__", "m"), ("n", &number.to_string())])
}

/// An incompressible value, which takes up space on disk.
fn value(time: i64, number: i64) -> f64 {
    let seed = (time * 31 + number + 1).cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15);
    f64::from_bits(seed.wrapping_pow(5) >> 2)
}

/// Twenty series with samples in window `window`, one of them with an exemplar, and metadata.
fn fill(engine: &Engine, tenant: &TenantId, shard: ShardId, window: i64) {
    let samples = |number| -> Vec<(i64, f64)> {
        (0..100).map(|i| window * WINDOW_MS + i * 1000).map(|time| (time, value(time, number))).collect()
    };
    let all: Vec<(Labels, Vec<(i64, f64)>)> =
        (0..20).map(|number| (series(number), samples(number))).collect();
    let all: Vec<(&Labels, &[(i64, f64)])> = all.iter().map(|(l, s)| (l, s.as_slice())).collect();
    let mut filled: ShardBatch = (*batch(tenant, shard, LabelMode::WithLabels, &all)).clone();
    let labels = labels(&[("trace_id", "x")]);
    filled.push_exemplar(Exemplar { timestamp: TimestampMs(window * WINDOW_MS), value: 1.0, labels });
    let (metric, help, unit) = ("m".to_owned(), "h".to_owned(), String::new());
    filled.metadata.push(MetricMetadata { metric, kind: MetricType::Counter, help, unit });
    append(engine, vec![Arc::new(filled)]).expect("appended");
}

/// Counts the series, samples, exemplars, metadata, windows and label names of a shard.
fn counts(engine: &Engine, shard: ShardId, tenant: &TenantId) -> [usize; 6] {
    let all = everything(tenant);
    let found = engine.select(shard, &all, 1000).expect("selected");
    [
        engine.series(shard, &all, 1000).expect("listed").items.len(),
        found.iter().map(|columns| columns.timestamps.len()).sum(),
        engine.exemplars(shard, &all).expect("reads").len(),
        engine.metadata(shard, tenant, None, 10).items.len(),
        engine.snapshot(shard).windows().len(),
        engine.label_names(&[shard], &all, 10).expect("listed").items.len(),
    ]
}

fn chunks(engine: &Engine, shard: ShardId) -> Vec<ExportChunk> {
    let snapshot = engine.snapshot(shard);
    let chunks = snapshot.export(ExportScope::Shard, None, 1 << 20).expect("valid");
    chunks.collect::<Result<_, _>>().expect("readable")
}

#[test]
fn dropped_shard_is_removed_and_the_wal_does_not_restore_it() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (live, crashed) = (dir.path().join("live"), dir.path().join("crashed"));
    let demo = tenant("demo");
    let engine = open(&live);
    for shard in [DROPPED, RETAINED] {
        fill(&engine, &demo, shard, 0);
        fill(&engine, &demo, shard, 30);
    }
    engine.flush().expect("flushed");
    let mut some: Selection = within(&demo, 0, 50_000);
    some.matchers.push(crate::support::matcher("n", saturn_model::MatchOp::Regex, "1."));
    engine.delete_series(&some).expect("deleted");
    // These samples are only in memory and in the WAL.
    for shard in [DROPPED, RETAINED] {
        fill(&engine, &demo, shard, 31);
    }
    let before = counts(&engine, DROPPED, &demo);
    assert_eq!(before, counts(&engine, RETAINED, &demo));
    let given = chunks(&engine, DROPPED);
    let open_snapshot = engine.snapshot(DROPPED);
    engine.drop_shards(&[DROPPED]).expect("dropped");
    engine.drop_shards(&[DROPPED]).expect("dropped again");
    engine.drop_shards(&[ShardId(99)]).expect("there was nothing");
    // A running read continues.
    assert_eq!(open_snapshot.windows().len(), 3);
    drop(open_snapshot);
    let check = |engine: &Engine| {
        assert_eq!(counts(engine, DROPPED, &demo), [0; 6]);
        assert_eq!(counts(engine, RETAINED, &demo), before);
        assert_eq!(engine.digest(DROPPED, TimestampMs(0)).expect("digested"), [0; 256]);
        assert_eq!(
            engine.cardinality(&demo, &[DROPPED], &CardinalityFilter::default(), 5).expect("counts").series,
            0
        );
        assert!(engine.scrub().expect("scrubbed").is_clean());
    };
    check(&engine);
    assert_eq!(engine.stats().head_samples, 0);
    copy_dir(&live, &crashed);
    check(&open(&crashed));

    // Writes create the shard again, without any of its old series.
    let known = batch(&demo, DROPPED, LabelMode::FingerprintsOnly, &[(&series(1), &[(5, 1.0)])]);
    let unknown = append(&engine, vec![known]).expect("appended").remove(0).unknown;
    assert_eq!(unknown, [0]);
    fill(&engine, &demo, DROPPED, 31);
    let again = |engine: &Engine| assert_eq!(counts(engine, DROPPED, &demo), [20, 2000, 1, 1, 1, 2]);
    again(&engine);
    std::fs::remove_dir_all(&crashed).expect("removed");
    copy_dir(&live, &crashed);
    again(&open(&crashed));
    // An import from another replica also creates it again.
    engine.drop_shards(&[DROPPED]).expect("dropped");
    let mut importer = engine.importer(DROPPED, 0).expect("an importer");
    importer.ingest(&given).expect("taken");
    engine.drop_shards(&[DROPPED]).expect("dropped");
    // This also works with an importer that was created before the drop.
    importer.ingest(&given).expect("taken");
    engine.flush().expect("flushed");
    drop(importer);
    let taken = |engine: &Engine| assert_eq!(counts(engine, DROPPED, &demo)[..2], before[..2]);
    taken(&engine);
    engine.close().expect("closed");
    drop(engine);
    let engine = open(&live);
    taken(&engine);
    assert!(engine.scrub().expect("scrubbed").is_clean());
}

#[test]
fn next_compactions_free_the_space_of_a_dropped_shard() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let demo = tenant("demo");
    let engine = open(dir.path());
    let day_over = TimestampMs(1000 * WINDOW_MS);
    for shard in [DROPPED, RETAINED] {
        (0..12).for_each(|window| fill(&engine, &demo, shard, window));
    }
    engine.flush().expect("flushed");
    engine.maintain(day_over).expect("merged");
    let (stats, stays) = (engine.stats(), counts(&engine, RETAINED, &demo));
    assert_eq!(stats.flushed_segments, 2, "a day of each shard");
    engine.drop_shards(&[DROPPED]).expect("dropped");
    engine.maintain(day_over).expect("merged");
    let left = engine.stats();
    assert_eq!(left.flushed_segments, 1);
    assert!(left.disk_bytes < stats.disk_bytes * 6 / 10, "{} of {}", left.disk_bytes, stats.disk_bytes);
    assert_eq!(counts(&engine, RETAINED, &demo), stays);
    // Dropping the last shard of a table removes the table.
    engine.drop_shards(&[RETAINED]).expect("dropped");
    assert_eq!(engine.stats().flushed_segments, 0);
    assert!(engine.stats().disk_bytes < stats.disk_bytes / 10, "{}", engine.stats().disk_bytes);
}

#[test]
fn many_shards_are_dropped_with_one_flush() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (mut registry, demo) = (Registry::default(), tenant("demo"));
    let engine = Engine::open(EngineOptions::new(dir.path()), &mut registry).expect("opened");
    let shards: Vec<ShardId> = (0..20).map(ShardId).collect();
    shards.iter().for_each(|shard| fill(&engine, &demo, *shard, 0));
    engine.drop_shards(&shards).expect("dropped");
    assert!(shards.iter().all(|shard| !engine.holds_shard(*shard)));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("encodes");
    assert!(text.contains("saturn_storage_flush_duration_seconds_count 1\n"), "{text}");
}
