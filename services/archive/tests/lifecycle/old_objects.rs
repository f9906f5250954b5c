//! Tests with objects that version 0.2.0 wrote, and with objects that lack some of a node's series.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::StreamExt as _;
use saturn_archive::restore::{self, ImportTarget};
use saturn_archive::{ArchiveSpan, Cipher, ObjectWriter, ShardDeletions};
use saturn_model::{GapAggregate, QueryWindows, Selection, TimestampMs, WINDOW_MS};
use saturn_ring::{ArchiveIndex, ArchivedObject};
use saturn_storage::{ArchivedRow, Retention, RetentionPolicy};

use crate::cluster::{Cluster, SHARD};
use crate::reference::{DAY, MINUTE, ReferenceModel, batch, selection};

/// Writes the raw samples that replica 0 has before `end` into an object, without downsampled data.
fn write_object(cluster: &Cluster, end: i64) -> Result<ArchivedObject> {
    let (engine, name) = (cluster.engine(0).context("up")?, "old-object");
    let (mut writer, mut bytes) = (ObjectWriter::new(name, &Cipher::new(&[])), Vec::new());
    let archived = engine.snapshot(SHARD).archive((TimestampMs(0), TimestampMs(end)), &[], |key, row| {
        if ArchivedRow::of(key) != Some(ArchivedRow::Downsampled) {
            bytes.extend(writer.put(key, row).expect("written").unwrap_or_default());
        }
        Ok(())
    })?;
    let (end, summary) = writer.finish()?;
    std::fs::write(cluster.bucket().join(name), [bytes, end].concat())?;
    Ok(ArchivedObject {
        name: name.into(),
        bytes: summary.bytes,
        directory_bytes: summary.directory_bytes,
        series: archived.series,
        samples: archived.samples,
        ..ArchivedObject::default()
    })
}

#[test]
fn a_day_without_downsampled_data_can_be_attached() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster::new(dir.path(), 5 * DAY, true)?;
    let (old, new) = (cluster.engine(0).context("up")?, cluster.engine(1).context("up")?);
    let times: Vec<i64> = (1..1440).map(|minute| minute * MINUTE).collect();
    cluster.runtime.block_on(old.append(vec![Arc::new(batch(0, &times))]))?;

    let day = ArchiveSpan::day(0);
    let objects = [(day.key(), write_object(&cluster, DAY)?)].into();
    let index = ArchiveIndex { objects, ..ArchiveIndex::default() };
    let view = Arc::clone(&cluster.views[1]);
    let target = ImportTarget { view, engine: new.clone(), shard: SHARD, deleted_through: 0 };
    let mut imported = pin!(target.import_all(restore::imports(&index, &day.range(), DAY)));
    cluster.runtime.block_on(imported.next()).context("no object")?.1?;

    let samples = || times.iter().map(|time| (0, *time)).collect();
    let windows = QueryWindows {
        first_ms: DAY,
        last_ms: DAY,
        step_ms: DAY,
        range_ms: DAY,
        aggregate: Some(GapAggregate::Sum),
    };
    let read = new.select(SHARD, &selection(0, &(1..=DAY), Some(windows)), 10)?.pop().unwrap_or_default();
    ReferenceModel { must: samples(), may: samples() }.check(0, &(1..=DAY), &read)
}

/// The object has the series of the first tenant. Those of the second were downsampled before the cluster had an archive.
fn read_beside_unarchived_series(has_shortened_keys: bool) -> Result<()> {
    // Enough for several rows of names.
    const SERIES_PER_TENANT: usize = 2100;
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::new(dir.path(), 5 * DAY, false)?;
    cluster.stop(2);
    let times: [Vec<i64>; 2] = [(1..20).map(|minute| minute * MINUTE).collect(), vec![25 * MINUTE]];
    let append = |tenant: usize| {
        let batches =
            (0..SERIES_PER_TENANT).map(|series| Arc::new(batch(2 * series + tenant, &times[tenant])));
        let batches: Vec<_> = batches.collect();
        let mut engines = cluster.up().into_iter();
        engines.try_for_each(|(_, engine)| cluster.runtime.block_on(engine.append(batches.clone())).map(drop))
    };
    append(0)?;
    let object = if has_shortened_keys {
        // The pages of a day's first window are those that version 0.2.0 wrote for the day.
        write_object(&cluster, WINDOW_MS)?
    } else {
        ArchivedObject { downsampled_series: Some(0), ..write_object(&cluster, DAY)? }
    };
    append(1)?;
    let default =
        RetentionPolicy { samples: Some(Duration::from_secs(86_400)), ..RetentionPolicy::default() };
    cluster.set_retention(Retention { default, ..Retention::default() });
    let engine = cluster.engine(0).context("up")?;
    engine.flush()?;
    engine.maintain(TimestampMs(5 * DAY))?;
    ensure!(engine.days(SHARD)[0].raw_windows.is_empty(), "the day is not downsampled");

    let row =
        (format!("archive/objects/{}", ArchiveSpan::day(0).key()).into_bytes(), serde_json::to_vec(&object)?);
    cluster.views[0].refresh(SHARD, &ShardDeletions::default(), |_| anyhow::Ok(vec![row.clone()]))?;
    engine.set_archive(Arc::clone(&cluster.views[0]) as _);
    for (tenant, times) in times.iter().enumerate() {
        let one = selection(tenant, &(1..=DAY), Some(QueryWindows::for_raw_samples(1, DAY)));
        let all = Selection { matchers: Vec::new(), ..one.clone() };
        for (selection, count) in [(one, 1), (all, SERIES_PER_TENANT)] {
            let read = engine.select(SHARD, &selection, usize::MAX)?;
            assert_eq!(read.len(), count);
            read.iter().for_each(|series| assert_eq!(&series.timestamps, times, "{}", series.labels));
        }
    }
    Ok(())
}

#[test]
fn a_series_that_an_object_lacks_gets_no_samples_of_another() -> Result<()> {
    read_beside_unarchived_series(false)
}

#[test]
fn a_series_that_an_old_object_lacks_gets_no_samples_of_another() -> Result<()> {
    read_beside_unarchived_series(true)
}
