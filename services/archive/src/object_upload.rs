//! Builds an object from a shard's samples, and uploads it while it is being built.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use saturn_model::ShardId;
use saturn_ring::ArchivedObject;
use saturn_storage::{ArchivedDay, ArchivedStats, Engine, SelectedRows, StorageError, StoredObject};
use tokio::sync::mpsc;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::index::ArchiveSpan;
use crate::object::ObjectWriter;

/// Maximum number of 1 MiB parts that are queued for the network.
const QUEUED_PARTS_MAX: usize = 8;

/// The inputs for building a new object.
pub(crate) struct ObjectSpec {
    pub(crate) name: String,
    pub(crate) engine: Engine,
    pub(crate) shard: ShardId,
    pub(crate) span: ArchiveSpan,
    pub(crate) storage_class: Option<String>,
    /// Set if the object has only the late samples of a day.
    pub(crate) late: Option<LateSpec>,
    pub(crate) replaced: Arc<Vec<StoredObject>>,
    /// The last deletion that `replaced` accounts for. The engine must be at the same one.
    pub(crate) deleted_through: u64,
    /// The minimum number of samples of the new object, counting those that the deletions of `replaced`
    /// remove.
    pub(crate) samples_min: u64,
}

pub(crate) type FetchDay = dyn Fn(&ArchivedDay) -> Result<SelectedRows, StorageError> + Send;

/// The further inputs for an object with late samples.
pub(crate) struct LateSpec {
    /// Reads from the object of their day.
    pub(crate) fetch: Box<FetchDay>,
    /// The checksum of the object that it replaces, unless that has deleted samples.
    pub(crate) replaced_hash: Option<u64>,
}

/// The outcome of an upload. Only the first variant creates an object.
pub(crate) enum UploadOutcome {
    Object(ArchivedObject),
    /// No sample is left, or no late sample is new.
    Empty,
    /// A late sample changes a value in the object of its day.
    Conflict,
    /// The object would lose this many samples.
    Shrunk(u64),
}

pub(crate) async fn upload(bucket: &Bucket, spec: ObjectSpec) -> anyhow::Result<UploadOutcome> {
    let (parts, received) = mpsc::channel(QUEUED_PARTS_MAX);
    let (name, writer) = (spec.name.clone(), ObjectWriter::new(&spec.name, bucket.cipher()));
    let uploaded = bucket.upload(&name, spec.storage_class.clone(), received);
    let built = tokio::task::spawn_blocking(move || build(&spec, writer, &parts));
    let (built, uploaded) = tokio::join!(built, uploaded);
    match (built.context("cannot build an archive object")?, uploaded) {
        (Ok(UploadOutcome::Object(object)), uploaded) => {
            Ok(uploaded.map(|()| UploadOutcome::Object(object))?)
        }
        // The upload was abandoned on purpose.
        (Ok(other), _) => Ok(other),
        (Err(error), Err(cause @ ArchiveError::Unavailable { .. }))
            if format!("{error:#}").contains(ENDED) =>
        {
            Err(cause.into())
        }
        (Err(error), _) => Err(error),
    }
}

const ENDED: &str = "upload has already ended";

/// Builds the object and sends its parts. The object is only created after the final `None`. Blocks.
fn build(
    spec: &ObjectSpec,
    mut writer: ObjectWriter,
    parts: &mpsc::Sender<Option<Vec<u8>>>,
) -> anyhow::Result<UploadOutcome> {
    let ObjectSpec { name, engine, shard, span, storage_class, late, replaced, deleted_through, samples_min } =
        spec;
    let (before, snapshot) = (engine.deleted_through(*shard), engine.snapshot(*shard));
    ensure!(
        [before, engine.deleted_through(*shard)] == [*deleted_through; 2],
        "a series deletion is in progress"
    );

    let invalid = |reason: String| StorageError::Invalid { reason };
    let put = |key: &[u8], value: &[u8]| match writer
        .put(key, value)
        .map_err(|error| invalid(error.to_string()))?
    {
        Some(part) => parts.blocking_send(Some(part)).map_err(|_| invalid(ENDED.into())),
        None => Ok(()),
    };
    let stats = match late {
        Some(late) => snapshot.archive_late((span.start, span.end), replaced, &*late.fetch, put)?,
        None => Some(snapshot.archive((span.start, span.end), replaced, put)?),
    };
    let Some(ArchivedStats { series, samples, downsampled_series, deleted, checksum, sample_times }) = stats
    else {
        return Ok(UploadOutcome::Conflict);
    };

    if samples + deleted < *samples_min {
        return Ok(UploadOutcome::Shrunk(samples_min - samples - deleted));
    }
    let is_unchanged = late.as_ref().is_some_and(|late| late.replaced_hash == Some(checksum));
    if series + downsampled_series == 0 || is_unchanged {
        return Ok(UploadOutcome::Empty);
    }
    let (end, summary) = writer.finish()?;
    [Some(end), None]
        .into_iter()
        .try_for_each(|part| parts.blocking_send(part))
        .map_err(|_| anyhow!(ENDED))?;
    Ok(UploadOutcome::Object(ArchivedObject {
        name: name.clone(),
        hash: checksum,
        bytes: summary.bytes,
        directory_bytes: summary.directory_bytes,
        series,
        samples,
        downsampled_series: Some(downsampled_series),
        sample_times: sample_times.filter(|_| downsampled_series == 0),
        deleted_through: *deleted_through,
        storage_class: storage_class.clone(),
        ..ArchivedObject::default()
    }))
}
