//! Objects that version 0.2.0 wrote.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use saturn_archive::{Cipher, ObjectWriter, Span, restore};
use saturn_model::{Figure, TimestampMs, Windows};
use saturn_ring::{ArchiveIndex, ArchivedObject};
use saturn_storage::ArchivedRow;

use crate::cluster::{Cluster, SHARD};
use crate::reference::{DAY, MINUTE, Reference, batch, selection};

#[test]
fn a_day_without_downsampled_data_can_be_attached() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = Cluster::new(folder.path(), 5 * DAY, true)?;
    let (old, new) = (cluster.engine(0).context("up")?, cluster.engine(1).context("up")?);
    let times: Vec<i64> = (1..1440).map(|minute| minute * MINUTE).collect();
    cluster.runtime.block_on(old.append(vec![Arc::new(batch(0, &times))]))?;

    let (day, name) = (Span::day(0), "old-object");
    let (mut writer, mut bytes) = (ObjectWriter::new(name, &Cipher::new(&[])), Vec::new());
    let archived = old.snapshot(SHARD).archive((day.start, day.end), &[], |key, row| {
        if ArchivedRow::of(key) != Some(ArchivedRow::Kept) {
            bytes.extend(writer.put(key, row).expect("written").unwrap_or_default());
        }
        Ok(())
    })?;
    let (end, summary) = writer.finish()?;
    std::fs::write(cluster.bucket().join(name), [bytes, end].concat())?;
    let object = ArchivedObject {
        name: name.into(),
        bytes: summary.bytes,
        directory_bytes: summary.directory_bytes,
        series: archived.series,
        samples: archived.samples,
        ..ArchivedObject::default()
    };
    let index = ArchiveIndex { objects: [(day.key(), object)].into(), ..ArchiveIndex::default() };
    cluster.runtime.block_on(restore::samples(
        &cluster.views[1],
        &new,
        (SHARD, &index),
        day,
        TimestampMs(DAY),
    ))?;

    let samples = || times.iter().map(|time| (0, *time)).collect();
    let windows =
        Windows { first_ms: DAY, last_ms: DAY, step_ms: DAY, range_ms: DAY, figure: Some(Figure::Sum) };
    let read = new.select(SHARD, &selection(0, &(1..=DAY), Some(windows)), 10)?.pop().unwrap_or_default();
    Reference { must: samples(), may: samples() }.check(0, &(1..=DAY), &read)
}
