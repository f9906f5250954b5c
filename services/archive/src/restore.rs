//! Restores a shard from the archive. Each step only adds missing data, so it can be repeated.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use saturn_model::{ShardId, TimestampMs};
use saturn_ring::{ArchiveCatalogue, ArchiveDeletion, ArchiveIndex, ArchivedObject};
use saturn_storage::{ArchiveRows, ArchivedRow, Engine, ExportChunk, Importer, KeyValue, StorageError};

use crate::error::ArchiveError;
use crate::index::{
    ArchiveSpan, CLUSTER, SHARD_STORE, StoreWrite, catalogue_at, changed_write, deletion_write, listed_write,
    objects_in, pending_deletions, replace, revision_of, sample_objects, with_objects,
};
use crate::view::{ArchiveView, of_kind, summary};

/// A shard's catalogue.
#[derive(Debug, Default)]
pub struct Catalogue {
    /// The objects and deletions that the catalogue lists.
    pub index: ArchiveIndex,
    /// The highest revision in the store, which may be later than this catalogue's.
    highest: u64,
}

impl Catalogue {
    /// Reads the catalogue that was the latest at `at_ms`, or the current one. It is empty if there was none.
    ///
    /// # Errors
    /// If the store fails, or the catalogue is corrupt.
    pub async fn read(view: &ArchiveView, shard: ShardId, at_ms: Option<i64>) -> Result<Self> {
        let all = view.bucket().list(&ArchiveCatalogue::prefix(shard)).await?;
        let highest = all.iter().filter_map(|found| revision_of(&found.name)).max().unwrap_or(0);
        let Some(name) = catalogue_at(&all, shard, at_ms.unwrap_or(i64::MAX)) else {
            return Ok(Self { highest, ..Self::default() });
        };
        let catalogue: ArchiveCatalogue = serde_json::from_slice(&view.bucket().read(name).await?)
            .with_context(|| format!("{name} is not a Saturn archive catalogue"))?;
        Ok(Self { index: catalogue.index, highest })
    }

    /// The cluster's settings as JSON. Only the catalogues of shard 0 list them.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn settings(&self, view: &ArchiveView) -> Result<Option<Vec<u8>>> {
        let Some(object) = self.index.objects.get(CLUSTER) else { return Ok(None) };
        Ok(Some(view.bucket().read(&object.name).await?))
    }

    /// The shard store entries with which a new cluster takes over the shard: rules, silences, dashboards,
    /// and the index.
    ///
    /// # Errors
    /// If the store fails, or the object with the entries is corrupt.
    pub async fn store_writes(&self, view: &ArchiveView) -> Result<Vec<StoreWrite>> {
        let mut rows = Vec::new();
        if let Some(object) = self.index.objects.get(SHARD_STORE) {
            let stored: Vec<KeyValue> = postcard::from_bytes(&view.bucket().read(&object.name).await?)?;
            rows.extend(stored.into_iter().map(|(key, value)| StoreWrite { key, value: Some(value) }));
        }
        // The new cluster counts its deletions from the beginning.
        for (at, deletion) in self.index.deletions.values().enumerate() {
            let inherited = ArchiveDeletion { number: 0, ..with_objects(&self.index, deletion) };
            rows.push(deletion_write(&format!("inherited-{at}"), Some(&inherited)));
        }
        let mut index = ArchiveIndex::default();
        for (key, object) in &self.index.objects {
            rows.extend(replace(
                &mut index,
                (key, Some(ArchivedObject { deleted_through: 0, ..object.clone() })),
                0,
            ));
        }
        rows.push(listed_write(self.highest));
        rows.push(self.next_revision(0));
        Ok(rows)
    }

    /// Whether the store has a later catalogue than the group's index `own`.
    pub fn is_ahead_of(&self, own: &ArchiveIndex) -> bool {
        self.highest > own.revision()
    }

    /// The writes that remove from an older index the objects that this catalogue no longer lists.
    pub fn superseded(&self, older: &ArchiveIndex) -> Vec<StoreWrite> {
        let gone = older.objects.keys().filter(|key| !self.index.objects.contains_key(*key));
        gone.flat_map(|key| replace(&mut ArchiveIndex::default(), (key, None), 0)).collect()
    }

    /// The write that makes a group continue after its own revision and after all catalogues in the store.
    pub fn next_revision(&self, own: u64) -> StoreWrite {
        changed_write(self.highest.max(own) + 1)
    }
}

/// The days and windows for which an index has objects.
pub fn spans(index: &ArchiveIndex) -> Vec<ArchiveSpan> {
    sample_objects(index).map(|(span, _)| span).collect()
}

/// Imports the objects that an index lists for a span, without the samples that were deleted since. For a day
/// that ends before `raw_from`, only the downsampled data is imported. Returns the number of raw samples.
///
/// # Errors
/// If an object cannot be read, or the engine fails. No data of a corrupt object is stored.
pub async fn restore_samples(
    view: &Arc<ArchiveView>,
    engine: &Engine,
    (shard, index): (ShardId, &ArchiveIndex),
    span: ArchiveSpan,
    raw_from: TimestampMs,
) -> Result<u64> {
    let mut samples = 0;
    for (span, object) in objects_in(index, span.range()) {
        let wants_raw = !span.is_day() || raw_from < span.end;
        let restoring = async {
            if pending_deletions(index, span, object).is_empty()
                && is_complete(view, span, object, wants_raw).await?
            {
                import_unchanged(view, engine, (shard, span, wants_raw), object).await
            } else {
                import_rewritten(view, engine, (shard, span, wants_raw), (index, object)).await
            }
        };
        samples += restoring.await.with_context(|| format!("cannot restore {}", object.name))?;
    }
    Ok(samples)
}

/// Whether the object's raw samples (if `wants_raw`) or its downsampled data represent all of its content.
async fn is_complete(
    view: &ArchiveView,
    span: ArchiveSpan,
    object: &ArchivedObject,
    wants_raw: bool,
) -> Result<bool> {
    if wants_raw {
        return Ok(!span.is_day() || object.downsampled_series == Some(0));
    }
    // Version 0.2.0 wrote no downsampled data of a day that was not compacted.
    let directory = view.reader().directory(&object.name, Some(summary(object))).await?;
    Ok(!of_kind(&directory, ArchivedRow::Downsampled).is_empty())
}

fn import_downsampled(importer: &mut Importer<'_>, rows: &ArchiveRows) -> Result<(), StorageError> {
    let downsampled = rows.iter().filter(|(key, _)| ArchivedRow::of(key) == Some(ArchivedRow::Downsampled));
    let chunks = downsampled.map(|(_, row)| ExportChunk::from_bytes(row)).collect::<Result<Vec<_>, _>>()?;
    importer.ingest(&chunks).map(drop)
}

/// Streams the pages of an object into the engine.
async fn import_unchanged(
    view: &Arc<ArchiveView>,
    engine: &Engine,
    (shard, span, wants_raw): (ShardId, ArchiveSpan, bool),
    object: &ArchivedObject,
) -> Result<u64> {
    let rows = view
        .rows_of(object, |all| {
            of_kind(all, if wants_raw { ArchivedRow::Names } else { ArchivedRow::Downsampled })
        })
        .await?;
    let directory = view.reader().directory(&object.name, Some(summary(object))).await?;
    let (engine, view, name) = (engine.clone(), Arc::clone(view), object.name.clone());
    let import = move || {
        let mut importer = engine.importer(shard, engine.deleted_through(shard))?;
        if !wants_raw {
            return anyhow::Ok(import_downsampled(&mut importer, &rows).map(|()| 0)?);
        }
        let (names, pages) = (
            rows.into_iter().map(|(_, row)| row).collect::<Vec<_>>(),
            of_kind(&directory, ArchivedRow::Page),
        );
        let mut failure = None;
        let mut invalid =
            |error: ArchiveError| StorageError::Invalid { reason: failure.insert(error).to_string() };
        let mut pages =
            view.reader().blocking_rows(&name, &pages, view.runtime()).map(|page| page.map_err(&mut invalid));
        let imported = importer.ingest_archived((span.start, span.end), &names, &mut pages);
        drop(pages);
        // The caller must know whether the store is unavailable or has lost the object.
        failure.map_or_else(|| Ok(imported?.samples), |failure| Err(failure.into()))
    };
    tokio::task::spawn_blocking(import).await?
}

/// Imports an object that has deleted samples or is incomplete, in the form in which the next upload would rewrite it.
async fn import_rewritten(
    view: &ArchiveView,
    engine: &Engine,
    (shard, span, wants_raw): (ShardId, ArchiveSpan, bool),
    (index, object): (&ArchiveIndex, &ArchivedObject),
) -> Result<u64> {
    let (stored, engine) = (view.load(index, span, object).await?, engine.clone());
    let import = move || {
        let (mut importer, mut rows) =
            (engine.importer(shard, engine.deleted_through(shard))?, ArchiveRows::new());
        let archived = engine.snapshot(shard).archive((span.start, span.end), &[stored], |key, row| {
            rows.push((key.to_vec(), row.to_vec()));
            Ok(())
        })?;
        if !wants_raw || archived.downsampled_series > 0 {
            import_downsampled(&mut importer, &rows)?;
        }
        if !wants_raw {
            return Ok(0);
        }
        let of_kind = |kind| {
            rows.iter().filter(move |(key, _)| ArchivedRow::of(key) == Some(kind)).map(|(_, row)| row.clone())
        };
        let names: Vec<_> = of_kind(ArchivedRow::Names).collect();
        let imported = importer.ingest_archived(
            (span.start, span.end),
            &names,
            &mut of_kind(ArchivedRow::Page).map(Ok),
        )?;
        Ok::<_, StorageError>(imported.samples)
    };
    Ok(tokio::task::spawn_blocking(import).await??)
}
