//! Tests that late samples and deletions do not make the archive rewrite a day at once.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_archive::restore::{self, ImportTarget};
use saturn_model::{QueryWindows, SeriesColumns, ShardBatch, TimestampMs};
use saturn_ring::ArchivedObject;
use saturn_storage::{Retention, RetentionPolicy};

use crate::cluster::{Cluster, SHARD};
use crate::reference::{DAY, HOUR, MINUTE, batch, selection};

const NOW: i64 = 5 * DAY;
const DAY_KEY: &str = "day/1970-01-01";
const LATE_KEY: &str = "window/1970-01-01T04";
const LATE: i64 = 5 * HOUR + 7 * MINUTE + 31_000;
/// The samples of each series before any late ones.
const SAMPLES: usize = 1439;

fn write(cluster: &Cluster, series: usize, times: &[i64]) -> Result<()> {
    for (_, engine) in cluster.up() {
        let outcome = cluster.runtime.block_on(engine.append(vec![Arc::new(batch(series, times))]))?;
        ensure!(outcome[0].rejected.is_empty(), "the samples are rejected");
    }
    Ok(())
}

/// Runs the background work, and returns the objects.
fn settle(cluster: &mut Cluster) -> Result<BTreeMap<String, ArchivedObject>> {
    for _ in 0..3 {
        for (_, engine) in cluster.up() {
            engine.flush()?;
            engine.maintain(TimestampMs(NOW))?;
        }
        assert_eq!(cluster.upload(0, false)?, []);
    }
    Ok(cluster.objects()?.into_iter().collect())
}

/// A cluster whose archive has one day of the series 0 and 2, and the object of that day.
fn with_archived_day(dir: &Path) -> Result<(Cluster, ArchivedObject)> {
    let mut cluster = Cluster::new(dir, NOW, true)?;
    for series in [0, 2] {
        write(&cluster, series, &Vec::from_iter((1..1440).map(|minute| minute * MINUTE)))?;
    }
    let day = settle(&mut cluster)?.remove(DAY_KEY).context("the day is not archived")?;
    Ok((cluster, day))
}

fn expire_raw_samples(cluster: &mut Cluster) {
    let default =
        RetentionPolicy { samples: Some(Duration::from_secs(86_400)), ..RetentionPolicy::default() };
    cluster.set_retention(Retention { default, ..Retention::default() });
}

fn read(cluster: &Cluster, series: usize, windows: Option<QueryWindows>) -> Result<SeriesColumns> {
    let engine = cluster.engine(1).context("up")?;
    Ok(engine.select(SHARD, &selection(series, &(1..=DAY), windows), 1)?.pop().unwrap_or_default())
}

fn raw_times(cluster: &Cluster, series: usize) -> Result<Vec<i64>> {
    Ok(read(cluster, series, Some(QueryWindows::for_raw_samples(1, DAY)))?.timestamps)
}

#[test]
fn a_late_sample_gets_its_own_object_and_is_read_from_it() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, day) = with_archived_day(dir.path())?;

    write(&cluster, 0, &[LATE])?;
    let objects = settle(&mut cluster)?;
    assert_eq!(objects[DAY_KEY], day);
    assert_eq!(objects[LATE_KEY].samples, 1);

    // Neither a new leader nor the compaction before the downsampling uploads anything.
    cluster.stop(0);
    cluster.start(0)?;
    assert_eq!(settle(&mut cluster)?, objects);
    expire_raw_samples(&mut cluster);
    assert_eq!(settle(&mut cluster)?, objects);

    assert!(cluster.up().iter().all(|(_, engine)| engine.days(SHARD)[0].raw_windows.is_empty()));
    assert_eq!(raw_times(&cluster, 0)?.len(), SAMPLES + 1);
    assert!(raw_times(&cluster, 0)?.contains(&LATE));
    assert_eq!(raw_times(&cluster, 2)?.len(), SAMPLES);
    Ok(())
}

#[test]
fn a_new_leader_uploads_only_the_late_sample() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, day) = with_archived_day(dir.path())?;
    write(&cluster, 0, &[LATE])?;
    cluster.stop(0);

    let objects = settle(&mut cluster)?;
    assert_eq!(objects[DAY_KEY], day);
    assert_eq!(objects[LATE_KEY].samples, 1);
    Ok(())
}

#[test]
fn a_late_series_of_a_downsampled_day_gets_its_own_object() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, day) = with_archived_day(dir.path())?;
    expire_raw_samples(&mut cluster);
    settle(&mut cluster)?;

    let times = Vec::from_iter((0..20).map(|second| LATE + second * 1000));
    write(&cluster, 4, &times)?;
    assert_eq!(settle(&mut cluster)?[DAY_KEY], day);

    assert!(cluster.up().iter().all(|(_, engine)| engine.days(SHARD)[0].raw_windows.is_empty()));
    assert_eq!(raw_times(&cluster, 4)?, times);
    Ok(())
}

#[test]
fn restored_downsampled_data_includes_the_late_samples() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, _) = with_archived_day(dir.path())?;
    write(&cluster, 0, &[LATE])?;
    ensure!(settle(&mut cluster)?.contains_key(LATE_KEY), "the late sample has no object");

    cluster.recreate()?;
    cluster.restore(DAY)?;

    let series = read(&cluster, 0, None)?;
    assert!(series.len() < SAMPLES);
    assert_eq!(series.len() + series.omitted.counts.iter().sum::<u32>() as usize, SAMPLES + 1);
    Ok(())
}

#[test]
fn many_late_samples_rewrite_the_day_even_if_some_are_duplicates() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, day) = with_archived_day(dir.path())?;
    write(&cluster, 0, &Vec::from_iter((240..340).map(|minute| minute * MINUTE)))?;
    assert_eq!(settle(&mut cluster)?, [(DAY_KEY.to_owned(), day.clone())].into());

    write(&cluster, 2, &Vec::from_iter((0..60).map(|minute| minute * MINUTE + 1)))?;
    let objects = settle(&mut cluster)?;
    assert_eq!(Vec::from_iter(objects.keys()), [DAY_KEY]);
    assert_eq!(objects[DAY_KEY].samples, day.samples + 60);
    Ok(())
}

#[test]
fn a_late_sample_that_changes_a_value_rewrites_the_day() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, day) = with_archived_day(dir.path())?;
    let larger = Arc::new(ShardBatch { values: vec![1000.0], ..batch(2, &[MINUTE]) });
    for (_, engine) in cluster.up() {
        cluster.runtime.block_on(engine.append(vec![Arc::clone(&larger)]))?;
    }

    let objects = settle(&mut cluster)?;
    assert_eq!(Vec::from_iter(objects.keys()), [DAY_KEY]);
    assert_eq!(objects[DAY_KEY].samples, day.samples);
    assert_ne!(objects[DAY_KEY].hash, day.hash);
    Ok(())
}

#[test]
fn a_lost_object_is_replaced_although_its_late_samples_came_with_duplicates() -> Result<()> {
    for lost in [DAY_KEY, LATE_KEY] {
        let dir = tempfile::tempdir()?;
        let (mut cluster, day) = with_archived_day(dir.path())?;
        write(&cluster, 0, &Vec::from_iter((240..290).map(|minute| minute * MINUTE).chain([LATE])))?;
        let objects = settle(&mut cluster)?;
        assert_eq!(objects[LATE_KEY].samples, 1);

        std::fs::remove_file(cluster.bucket().join(&objects[lost].name))?;
        assert_eq!(settle(&mut cluster)?[DAY_KEY].samples, day.samples + 1);
    }
    Ok(())
}

#[test]
fn a_lost_late_object_is_reported_although_another_is_larger() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, _) = with_archived_day(dir.path())?;
    write(&cluster, 0, &[LATE, LATE + 4 * HOUR, LATE + 4 * HOUR + 1000])?;
    settle(&mut cluster)?;
    expire_raw_samples(&mut cluster);
    let objects = settle(&mut cluster)?;

    let import_days = |cluster: &Cluster| {
        let view = Arc::clone(&cluster.views[1]);
        let imports = restore::imports(&view.index(SHARD), &(0..DAY), DAY);
        let engine = cluster.engine(1).context("up")?;
        let target = ImportTarget { view, engine, shard: SHARD, deleted_through: 0 };
        cluster.runtime.block_on(target.import_complete_days(imports))
    };
    assert_eq!(import_days(&cluster)?.gaps(&(0..DAY)).count(), 0);

    std::fs::remove_file(cluster.bucket().join(&objects[LATE_KEY].name))?;
    assert!(cluster.upload(0, false)?[0].is_loss);
    assert_eq!(import_days(&cluster)?.iter().count(), 0);
    Ok(())
}

#[test]
fn a_deletion_waits_for_its_interval_and_spares_a_sample_that_is_written_again() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut cluster, day) = with_archived_day(dir.path())?;
    cluster.deletions_wait_from_ms = Some(NOW);

    cluster.delete(&selection(0, &(MINUTE..=2 * MINUTE), None))?;
    assert_eq!(settle(&mut cluster)?[DAY_KEY], day);
    write(&cluster, 0, &[MINUTE])?;
    settle(&mut cluster)?;
    expire_raw_samples(&mut cluster);
    assert_eq!(settle(&mut cluster)?[DAY_KEY], day);
    assert_eq!(raw_times(&cluster, 0)?[..2], [MINUTE, 3 * MINUTE]);

    cluster.deletions_wait_from_ms = Some(NOW + DAY);
    assert_eq!(settle(&mut cluster)?[DAY_KEY].samples, day.samples - 1);
    assert_eq!(raw_times(&cluster, 0)?[..2], [MINUTE, 3 * MINUTE]);
    Ok(())
}
