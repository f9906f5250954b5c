//! Tests of the salvage: whatever file is damaged, the engine opens, keeps what is readable, and reports the rest.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prometheus_client::registry::Registry;
use saturn_encryption::{DataKey, Encryption};
use saturn_model::{
    Fingerprint, Labels, MatchOp, Matcher, Sample, Selection, ShardBatch, ShardId, TenantId, TimestampMs,
};

use crate::{Engine, EngineOpener, EngineOptions, Loss, Salvage, StorageError};

const HOUR: i64 = 3_600_000;
const SERIES: u32 = 600;
/// The series that is deleted.
const DELETED: u32 = 7;
/// The hours with samples: a compacted day, flushed windows, and the WAL.
const HOURS: [Range<i64>; 3] = [0..24, 24..28, 28..32];

/// Samples, each as its series and its hour.
type Samples = BTreeSet<(u32, i64)>;

fn tenant() -> TenantId {
    TenantId::new("demo").unwrap()
}

fn shard_of(series: u32) -> ShardId {
    ShardId(u16::from(series % 2 == 1))
}

/// An incompressible value.
fn value_of(series: u32, hour: i64) -> f64 {
    let number = u64::from(series) * 100 + hour.unsigned_abs();
    f64::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 2)
}

fn selection(matchers: Vec<Matcher>) -> Selection {
    Selection {
        tenant: tenant(),
        matchers,
        start: TimestampMs(i64::MIN),
        end: TimestampMs(i64::MAX),
        windows: None,
    }
}

/// An empty file that marks a directory as encrypted.
const ENCRYPTED: &str = "encrypted";

fn opener(dir: &Path) -> EngineOpener {
    let encryption =
        dir.join(ENCRYPTED).exists().then(|| Encryption::new(DataKey::derive("test", b"secret"), false));
    let options = EngineOptions {
        reserve_bytes: 0,
        encryption: encryption.unwrap_or_default(),
        ..EngineOptions::without_maintenance(dir)
    };
    EngineOpener::new(options, &mut Registry::default())
}

fn append(engine: &Engine, samples: &Samples) {
    let mut batches = [0, 1].map(|shard| ShardBatch::new(tenant(), ShardId(shard)));
    for of_series in Vec::from_iter(samples).chunk_by(|a, b| a.0 == b.0) {
        let series = of_series[0].0;
        let labels = Labels::from_pairs([("__name__", "m"), ("n", &series.to_string())]).unwrap();
        let batch = &mut batches[usize::from(shard_of(series).0)];
        let index = u32::try_from(batch.series_count()).unwrap();
        batch.push_series(Fingerprint::of(&tenant(), labels.as_encoded()));
        batch.labels.push((index, labels));
        for (_, hour) in of_series {
            batch.push_sample(Sample { timestamp: TimestampMs(hour * HOUR), value: value_of(series, *hour) });
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(engine.append(batches.into_iter().map(Arc::new).collect())).unwrap();
}

fn samples_in(hours: Range<i64>) -> Samples {
    (0..SERIES).flat_map(|series| hours.clone().map(move |hour| (series, hour))).collect()
}

/// Fills a directory, and returns the samples in it.
fn fill(dir: &Path) -> Samples {
    let [day, windows, in_wal] = HOURS;
    let engine = opener(dir).open().unwrap();
    append(&engine, &samples_in(day));
    engine.flush().unwrap();
    engine.maintain(TimestampMs(100 * HOUR)).unwrap();
    append(&engine, &samples_in(windows));
    let matcher = Matcher::new("n", MatchOp::Equal, &DELETED.to_string()).unwrap();
    engine.delete_series(&selection(vec![matcher])).unwrap();
    engine.close().unwrap();
    drop(engine);

    let engine = opener(dir).open().unwrap();
    for hour in in_wal {
        append(
            &engine,
            &samples_in(hour..hour + 1).into_iter().filter(|(series, _)| *series != DELETED).collect(),
        );
    }
    let samples = read(&engine).unwrap();
    engine.close().unwrap();
    samples
}

/// Reads all samples, and checks their values.
fn read(engine: &Engine) -> Result<Samples, StorageError> {
    let mut samples = Samples::new();
    for shard in [0, 1].map(ShardId) {
        for columns in engine.select(shard, &selection(Vec::new()), usize::MAX)? {
            let series: u32 = columns.labels.get("n").unwrap().parse().unwrap();
            for (time, value) in columns.timestamps.iter().zip(&columns.values) {
                assert_eq!(value.to_bits(), value_of(series, time / HOUR).to_bits());
                samples.insert((series, time / HOUR));
            }
        }
    }
    Ok(samples)
}

/// Removes all damage, as `saturn salvage` does.
fn salvage(dir: &Path) -> (Engine, Vec<Loss>) {
    let mut losses = Vec::new();
    let record = &mut |loss| {
        losses.push(loss);
        Ok(())
    };
    let salvage = &mut Salvage { keep_in: dir.join("kept"), record };

    let mut engine = opener(dir).open_salvaging(salvage).unwrap();
    engine.scrub().unwrap();
    if engine.database_damage().is_some() {
        engine.close().unwrap();
        drop(engine);
        engine = opener(dir).open_salvaging(salvage).unwrap();
        engine.scrub().unwrap();
    }
    engine.salvage_segments(salvage).unwrap();
    (engine, losses)
}

/// The files below `dir`, relative to it.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|file| name.join(file)));
        } else {
            found.push(name);
        }
    }
    found
}

fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for file in files(from) {
        fs::create_dir_all(to.path().join(&file).parent().unwrap()).unwrap();
        fs::copy(from.join(&file), to.path().join(&file)).unwrap();
    }
    to
}

/// The name and the result of each kind of damage to a file.
fn damaged_versions(intact: &[u8]) -> Vec<(String, Vec<u8>)> {
    // The WAL is preallocated.
    let used = intact.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let flip = |at: usize| {
        let mut bytes = intact.to_vec();
        bytes[at] ^= 16;
        (format!("a flipped bit at {at}"), bytes)
    };
    let flipped = [0, used / 3, used * 19 / 20].into_iter().filter(|at| *at < used).map(flip);
    let truncated = [0, used / 2].map(|length| (format!("truncated to {length}"), intact[..length].to_vec()));
    flipped.chain(truncated).collect()
}

fn is_reported(losses: &[Loss], (series, hour): (u32, i64)) -> bool {
    losses.iter().any(|loss| {
        loss.shard.is_none_or(|shard| shard == shard_of(series)) && loss.range.contains(&(hour * HOUR))
    })
}

#[test]
fn every_lost_sample_is_reported_and_can_be_written_again() {
    damage_each_file(&tempfile::tempdir().unwrap());
}

#[test]
fn every_lost_sample_of_an_encrypted_directory_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(ENCRYPTED), b"").unwrap();
    damage_each_file(&dir);
}

fn damage_each_file(original: &tempfile::TempDir) {
    let stored = fill(original.path());

    for file in files(original.path()) {
        for (damage, bytes) in damaged_versions(&fs::read(original.path().join(&file)).unwrap()) {
            let case = format!("{}: {damage}", file.display());
            println!("{case}");
            let dir = copy(original.path());
            fs::write(dir.path().join(&file), bytes).unwrap();

            let (engine, losses) = salvage(dir.path());
            let left = read(&engine).unwrap();
            let lost = &stored - &left;
            assert!(left.is_subset(&stored), "{case}: deleted samples have returned");
            assert!(lost.iter().all(|sample| is_reported(&losses, *sample)), "{case}: {losses:?}");
            assert!(
                lost.is_empty() || !files(&dir.path().join("kept")).is_empty(),
                "{case}: no file is kept"
            );

            assert!(lost.is_empty() || !case.contains("CURRENT") && !case.contains("MANIFEST"), "{case}");

            append(&engine, &lost);
            engine.flush().unwrap();
            engine.maintain(TimestampMs(100 * HOUR)).unwrap();
            engine.close().unwrap();
            drop(engine);
            let engine = opener(dir.path()).open().unwrap();
            assert!(read(&engine).unwrap() == stored, "{case}");
            assert_eq!(engine.scrub().unwrap().corruptions, [], "{case}");
        }
    }
}

/// Flips a bit in the raw samples of the first day.
fn damage_a_block(engine: &Engine) {
    let (segments, _) = engine.store().shard(ShardId(0)).segments_and_tombstones();
    let tables = engine.store().rocks.data_files().unwrap();
    let table = tables.iter().find(|file| file.holds(segments[0].key)).unwrap();
    let path = engine.store().options.dir.join("rocks").join(&table.name);
    let mut bytes = fs::read(&path).unwrap();
    let place = bytes.len() / 4;
    bytes[place] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_damaged_block_costs_only_its_series_and_stays_until_the_loss_is_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let stored = fill(dir.path());
    let engine = opener(dir.path()).open().unwrap();
    damage_a_block(&engine);
    assert!(read(&engine).unwrap_err().is_damage());
    assert!(engine.has_damaged_segments(), "a read finds damage without a scrub");

    let keep_in = dir.path().join("kept");
    let failing = &mut Salvage { keep_in: keep_in.clone(), record: &mut |_| Err("the disk is full".into()) };
    engine.salvage_segments(failing).unwrap_err();
    assert!(read(&engine).unwrap_err().is_damage());

    let mut losses = Vec::new();
    let record = &mut |loss| {
        losses.push(loss);
        Ok(())
    };
    engine.salvage_segments(&mut Salvage { keep_in, record }).unwrap();
    let lost: BTreeSet<u32> = (&stored - &read(&engine).unwrap()).iter().map(|(series, _)| *series).collect();
    assert!((1..SERIES as usize / 4).contains(&lost.len()), "{} series", lost.len());
    assert_eq!(losses.len(), 1);
    assert_eq!(losses[0].range, 0..24 * HOUR);
    assert!(!engine.has_damaged_segments());
}

#[test]
fn the_records_after_a_damaged_one_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let stored = fill(dir.path());
    let log_files = files(&dir.path().join("wal")).into_iter().map(|file| dir.path().join("wal").join(file));
    let path = log_files.max_by_key(|file| fs::metadata(file).unwrap().len()).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    let place = bytes.iter().rposition(|byte| *byte != 0).unwrap() * 5 / 8;
    bytes[place] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(opener(dir.path()).open().unwrap_err().is_damage());

    let (engine, _) = salvage(dir.path());
    let lost: BTreeSet<i64> = (&stored - &read(&engine).unwrap()).iter().map(|(_, hour)| *hour).collect();
    assert_eq!(lost.len(), 1, "{lost:?}");
}
