//! Makes objects of a shard's samples, and uploads them while they are made.

use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use saturn_archive::{Bucket, ObjectSummary, ObjectWriter};
use saturn_cluster::Cluster;
use saturn_model::ShardId;
use saturn_ring::ArchivedObject;
use saturn_storage::{ArchivedSpan, Engine, Rows, StorageError};
use tokio::sync::mpsc;

use super::stored::Span;

/// Pieces of 1 MiB that wait for the network.
const PIECES_WAITING: usize = 8;

/// Uploads all samples of some time. `before`: see `ShardSnapshot::archive`. `None` if the replicas differ, or one does not answer:
/// then there is no object.
pub(super) async fn upload(
    bucket: &Bucket,
    (engine, cluster): (&Engine, &Cluster),
    (shard, span, name): (ShardId, Span, String),
    before: Option<Arc<Rows>>,
) -> anyhow::Result<Option<ArchivedObject>> {
    let (pieces, received) = mpsc::channel(PIECES_WAITING);
    let deleted_through = engine.deleted_through(shard);
    let (engine, writer) = (engine.clone(), ObjectWriter::new(&name, bucket.cipher()));
    let making = pieces.clone();
    let made = tokio::task::spawn_blocking(move || make(&engine, (shard, span), before, writer, &making));
    let finish = async {
        let made = made.await.context("cannot make an object for the archive")?;
        // Without an end there is no object.
        let (archived, summary, end) = made.context("cannot make an object for the archive")?;
        if !cluster.is_alike(shard, &archived.windows).await {
            drop(pieces);
            return Ok(None);
        }
        let ended = || anyhow!("the upload has ended");
        pieces.send(Some(end)).await.map_err(|_| ended())?;
        pieces.send(None).await.map_err(|_| ended())?;
        drop(pieces);
        anyhow::Ok(Some((archived, summary)))
    };
    let (made, uploaded) = tokio::join!(finish, bucket.upload(&name, received));
    let made = match (made, &uploaded) {
        (Ok(None), _) => return Ok(None),
        // The store knows better why it failed.
        (Err(_), Err(saturn_archive::ArchiveError::Unavailable { .. })) | (Ok(_), Err(_)) => None,
        (Err(error), _) => return Err(error),
        (Ok(made), Ok(())) => made,
    };
    uploaded?;
    let made =
        made.map(|(ArchivedSpan { series, samples, .. }, ObjectSummary { bytes, directory_bytes })| {
            ArchivedObject {
                name,
                bytes,
                directory_bytes,
                series,
                samples,
                deleted_through,
                ..ArchivedObject::default()
            }
        });
    Ok(made)
}

/// Blocks.
fn make(
    engine: &Engine,
    (shard, span): (ShardId, Span),
    before: Option<Arc<Rows>>,
    mut writer: ObjectWriter,
    pieces: &mpsc::Sender<Option<Vec<u8>>>,
) -> Result<(ArchivedSpan, ObjectSummary, Vec<u8>), StorageError> {
    let invalid = |reason: String| StorageError::Invalid { reason };
    let archived =
        engine.snapshot(shard).archive((span.start, span.end), before, |key, value| {
            match writer.put(key, value).map_err(|error| invalid(error.to_string()))? {
                Some(piece) => {
                    pieces.blocking_send(Some(piece)).map_err(|_| invalid("the upload has ended".into()))
                }
                None => Ok(()),
            }
        })?;
    let (end, summary) = writer.finish().map_err(|error| invalid(error.to_string()))?;
    Ok((archived, summary, end))
}
