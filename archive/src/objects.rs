//! Builds an object from a shard's samples, and uploads it while it is being built.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use saturn_model::ShardId;
use saturn_ring::ArchivedObject;
use saturn_storage::{ArchivedSpan, Engine, StorageError, StoredObject};
use tokio::sync::mpsc;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::index::Span;
use crate::object::ObjectWriter;

/// Maximum number of 1 MiB parts that are queued for the network.
const PIECES_WAITING: usize = 8;

/// The inputs for building a new object.
pub(crate) struct Recipe {
    pub(crate) name: String,
    pub(crate) engine: Engine,
    pub(crate) shard: ShardId,
    pub(crate) span: Span,
    pub(crate) replaced: Arc<Vec<StoredObject>>,
    /// The last deletion that `replaced` accounts for. The engine must be at the same one.
    pub(crate) deleted_through: u64,
    /// The minimum number of samples of the new object, counting those that the deletions of `replaced`
    /// remove.
    pub(crate) samples_min: u64,
}

/// The outcome of an upload. Only the first variant creates an object.
pub(crate) enum Uploaded {
    Object(ArchivedObject),
    /// No sample is left.
    Empty,
    /// The object would lose this many samples.
    Shrunk(u64),
}

pub(crate) async fn upload(bucket: &Bucket, recipe: Recipe) -> anyhow::Result<Uploaded> {
    let (pieces, received) = mpsc::channel(PIECES_WAITING);
    let (name, writer) = (recipe.name.clone(), ObjectWriter::new(&recipe.name, bucket.cipher()));
    let made = tokio::task::spawn_blocking(move || make(&recipe, writer, &pieces));
    let (made, uploaded) = tokio::join!(made, bucket.upload(&name, received));
    match (made.context("cannot make an object for the archive")?, uploaded) {
        (Ok(Uploaded::Object(object)), uploaded) => Ok(uploaded.map(|()| Uploaded::Object(object))?),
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

const ENDED: &str = "the upload has ended";

/// Builds the object and sends its parts. The object is only created after the final `None`. Blocks.
fn make(
    recipe: &Recipe,
    mut writer: ObjectWriter,
    pieces: &mpsc::Sender<Option<Vec<u8>>>,
) -> anyhow::Result<Uploaded> {
    let Recipe { name, engine, shard, span, replaced, deleted_through, samples_min } = recipe;
    let (before, snapshot) = (engine.deleted_through(*shard), engine.snapshot(*shard));
    ensure!([before, engine.deleted_through(*shard)] == [*deleted_through; 2], "a deletion is under way");
    let invalid = |reason: String| StorageError::Invalid { reason };
    let ArchivedSpan { series, samples, downsampled_series, deleted } =
        snapshot.archive((span.start, span.end), replaced, |key, value| {
            match writer.put(key, value).map_err(|error| invalid(error.to_string()))? {
                Some(piece) => pieces.blocking_send(Some(piece)).map_err(|_| invalid(ENDED.into())),
                None => Ok(()),
            }
        })?;
    if samples + deleted < *samples_min {
        return Ok(Uploaded::Shrunk(samples_min - samples - deleted));
    }
    if series + downsampled_series == 0 {
        return Ok(Uploaded::Empty);
    }
    let (end, summary) = writer.finish()?;
    [Some(end), None]
        .into_iter()
        .try_for_each(|piece| pieces.blocking_send(piece))
        .map_err(|_| anyhow!(ENDED))?;
    Ok(Uploaded::Object(ArchivedObject {
        name: name.clone(),
        bytes: summary.bytes,
        directory_bytes: summary.directory_bytes,
        series,
        samples,
        downsampled_series: Some(downsampled_series),
        deleted_through: *deleted_through,
        ..ArchivedObject::default()
    }))
}
