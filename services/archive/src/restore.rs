//! Imports archived objects into a node's storage. Each import only adds samples, so it can be repeated.

use std::collections::HashMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use futures::{Stream, StreamExt as _};
use saturn_model::{Days, Selection, ShardId};
use saturn_ring::{ArchiveIndex, ArchivedObject, TimeRanges};
use saturn_storage::{
    ArchiveRows, ArchivedRow, Engine, ExportChunk, Importer, ObjectRows as _, ObjectScope, StorageError,
    StoredObject, has_selected_series,
};

use crate::error::ArchiveError;
use crate::index::{ArchiveSpan, DAY_MS, pending_deletions, sample_objects, with_late_objects};
use crate::streamed::StreamedObject;
use crate::view::{ArchiveView, of_kind, summary};

/// Limits on the objects whose first rows are fetched ahead of their import.
const AHEAD_MAX: u64 = 16;
const AHEAD_BYTES_MAX: u64 = 64 << 20;
/// The number of rewritten pages that may wait for the importer.
const PAGES_AHEAD_MAX: usize = 16;

/// An object to import.
#[derive(Clone, Debug)]
pub struct Import {
    /// Its day or window.
    pub span: ArchiveSpan,
    /// Its entry in a catalogue.
    pub object: ArchivedObject,
    /// The samples that are left out.
    pub deletions: Vec<Selection>,
    /// If set, all other samples are left out.
    pub only: Option<ObjectScope>,
    /// Otherwise only its downsampled data is imported.
    pub wants_raw: bool,
}

impl Import {
    /// The times at which the object can have samples.
    pub fn sample_times(&self) -> Range<i64> {
        self.object.sample_times.clone().unwrap_or_else(|| self.span.range())
    }
}

/// The storage of one shard into which objects are imported.
#[derive(Clone, Debug)]
pub struct ImportTarget {
    /// The node's view of the archive.
    pub view: Arc<ArchiveView>,
    /// The node's storage engine.
    pub engine: Engine,
    /// The shard.
    pub shard: ShardId,
    /// The last deletion that the imports account for. They fail once the engine has applied a later one.
    pub deleted_through: u64,
}

/// How an object is imported, with the rows that have been fetched for that.
enum Prepared {
    Nothing,
    Downsampled(ArchiveRows),
    /// The pages are streamed.
    Raw {
        names: ArchiveRows,
        object: StreamedObject,
    },
    /// It has samples to leave out or is incomplete, so it is imported as the next upload would write it.
    Rewritten,
}

/// The imports of the objects of an index that overlap `range`. Days that end before `raw_from_ms` need only their
/// downsampled data.
pub fn imports(index: &ArchiveIndex, range: &Range<i64>, raw_from_ms: i64) -> Vec<Import> {
    let import = |(span, object): (ArchiveSpan, &ArchivedObject)| {
        let whole = with_late_objects(index, span);
        (whole.start.0 < range.end && range.start < whole.end.0).then(|| Import {
            span,
            object: object.clone(),
            deletions: pending_deletions(index, span, object),
            only: None,
            wants_raw: !whole.is_day() || raw_from_ms < whole.end.0,
        })
    };
    sample_objects(index).filter_map(import).collect()
}

/// An import, and the late samples that become part of its downsampled data.
struct Planned {
    import: Import,
    late: Vec<Import>,
}

/// Downsampled data takes a later sample for a duplicate, so a day that is imported without raw samples must include its
/// late ones.
fn plan(imports: Vec<Import>) -> Vec<Planned> {
    let day_of = |import: &Import| import.span.start.0.div_euclid(DAY_MS);
    let is_downsampled_day = |import: &Import| import.span.is_day() && !import.wants_raw;
    let days = imports.iter().filter(|import| is_downsampled_day(import));
    let mut late: HashMap<i64, Vec<Import>> = days.map(|day| (day_of(day), Vec::new())).collect();
    for window in imports.iter().filter(|import| !import.span.is_day()) {
        late.entry(day_of(window)).and_modify(|late| late.push(window.clone()));
    }

    let planned = |mut import: Import| {
        let of_day = late.get(&day_of(&import));
        import.wants_raw |= of_day.is_none();
        let late = of_day.filter(|_| is_downsampled_day(&import)).cloned().unwrap_or_default();
        Planned { import, late }
    };
    imports.into_iter().map(planned).collect()
}

impl ImportTarget {
    /// Imports objects in order, as the stream is read. Yields the number of raw samples of each, which are verified
    /// against the catalogue.
    pub fn import_all(&self, imports: Vec<Import>) -> impl Stream<Item = (Import, Result<u64>)> + Send + '_ {
        let largest = imports.iter().map(|import| import.object.bytes).max().unwrap_or(0);
        let ahead = (AHEAD_BYTES_MAX / largest.max(1)).clamp(1, AHEAD_MAX) as usize;

        let prepare = move |planned: Planned| async move {
            let has_late = !planned.late.is_empty();
            let prepared =
                if has_late { Ok(Prepared::Rewritten) } else { self.prepare(&planned.import).await };
            (planned, prepared)
        };
        let finish = move |(Planned { import, late }, prepared): (Planned, Result<Prepared>)| async move {
            let imported = async { self.import(&import, &late, prepared?).await };
            let imported = imported.await.with_context(|| format!("cannot restore {}", import.object.name));
            (import, imported)
        };
        futures::stream::iter(plan(imports)).map(prepare).buffered(ahead).then(finish)
    }

    /// Imports all objects that are not lost. Returns the days of which nothing is lost, and that have an object of
    /// their own.
    ///
    /// # Errors
    /// If the store or the engine fails. If an object is offline or refused, the others are imported first.
    pub async fn import_complete_days(&self, imports: Vec<Import>) -> Result<TimeRanges> {
        let mut days = TimeRanges::new();
        let mut lost = Vec::new();
        let mut offline = Days::default();
        let mut refusal = None;
        let mut results = pin!(self.import_all(imports));
        while let Some((Import { span, .. }, result)) = results.next().await {
            match result {
                Ok(_) => days.extend(span.is_day().then(|| span.range())),
                Err(error) if ArchiveError::is_lost_object(&error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(shard = %self.shard, error, "cannot fill a missing range from the archive");
                    lost.push(ArchiveSpan::day(span.start.0.div_euclid(DAY_MS) * DAY_MS));
                }
                Err(error) if ArchiveError::is_offline_object(&error) => offline.insert(span.start.0),
                Err(error) if ArchiveError::is_unreadable_object(&error) => refusal = Some(error),
                Err(error) => return Err(error),
            }
        }

        anyhow::ensure!(offline.is_empty(), ArchiveError::Offline(offline.to_string()));
        lost.into_iter().for_each(|day| days.remove(day.range()));
        refusal.map_or(Ok(days), Err)
    }

    async fn prepare(&self, import: &Import) -> Result<Prepared> {
        let Import { span, object, deletions, only, wants_raw } = import;
        // These samples are imported with their day, which leaves it to this import to report their loss.
        if !span.is_day() && !wants_raw {
            self.load(import).await?;
            return Ok(Prepared::Nothing);
        }

        let directory = self.view.reader().directory(&object.name, Some(summary(object))).await?;
        let rows = async |kind| self.view.rows_of(object, |all| of_kind(all, kind)).await;
        let has_only_raw = !span.is_day() || object.downsampled_series == Some(0);
        // Version 0.2.0 wrote no downsampled data of a day that was not compacted.
        let has_downsampled = !of_kind(&directory, ArchivedRow::Downsampled).is_empty();

        if let Some(only) = only.as_ref().filter(|only| has_only_raw && !only.series.is_empty())
            && !has_selected_series(&rows(ArchivedRow::Names).await?, &[ArchivedRow::Names], &only.series)?
        {
            return Ok(Prepared::Nothing);
        }
        Ok(match wants_raw {
            _ if only.is_some() || !deletions.is_empty() => Prepared::Rewritten,
            true if has_only_raw => Prepared::Raw {
                names: rows(ArchivedRow::Names).await?,
                object: StreamedObject::new(self.view.bucket(), &object.name, directory, self.view.runtime()),
            },
            false if has_downsampled => Prepared::Downsampled(rows(ArchivedRow::Downsampled).await?),
            true | false => Prepared::Rewritten,
        })
    }

    async fn import(&self, import: &Import, late: &[Import], prepared: Prepared) -> Result<u64> {
        let (target, import) = (self.clone(), import.clone());
        let importing = match prepared {
            Prepared::Nothing => return Ok(0),
            Prepared::Downsampled(rows) => tokio::task::spawn_blocking(move || {
                Ok(import_downsampled(&mut target.importer()?, &rows).map(|()| 0)?)
            }),
            Prepared::Raw { names, object } => {
                tokio::task::spawn_blocking(move || target.import_raw(&import, names, &object))
            }
            Prepared::Rewritten => {
                let mut objects = vec![self.load(&import).await?];
                for window in late {
                    match self.load(window).await {
                        Err(error) if error.is_loss() => {}
                        loaded => objects.push(loaded?),
                    }
                }
                tokio::task::spawn_blocking(move || Ok(target.import_rewritten(&import, &objects)?))
            }
        };
        importing.await?
    }

    async fn load(&self, import: &Import) -> Result<StoredObject, ArchiveError> {
        let stored = self.view.load(import.span, &import.object, import.deletions.clone()).await?;
        Ok(StoredObject { only: import.only.clone(), ..stored })
    }

    fn importer(&self) -> Result<Importer<'_>, StorageError> {
        self.engine.importer(self.shard, self.deleted_through)
    }

    /// Blocks.
    fn import_raw(
        &self,
        Import { span, object, .. }: &Import,
        names: ArchiveRows,
        rows: &StreamedObject,
    ) -> Result<u64> {
        let names: Vec<_> = names.into_iter().map(|(_, row)| row).collect();
        let mut pages = rows.read(ArchivedRow::Page);
        let imported = self.importer()?.ingest_archived((span.start, span.end), &names, &mut pages);

        match imported?.samples {
            samples if samples == object.samples => Ok(samples),
            samples => {
                let reason = format!("object has {samples} samples, expected {}", object.samples);
                Err(ArchiveError::corrupt(&object.name, reason).into())
            }
        }
    }

    /// Builds the union with the local samples twice, because the importer needs all names before the first page. Blocks.
    fn import_rewritten(&self, import: &Import, objects: &[StoredObject]) -> Result<u64, StorageError> {
        let mut importer = self.importer()?;
        let times = (import.span.start, import.span.end);
        let snapshot = self.engine.snapshot(self.shard);
        let is_page = |key: &[u8]| ArchivedRow::of(key) == Some(ArchivedRow::Page);

        let mut rows = ArchiveRows::new();
        let archived = snapshot.archive(times, objects, |key, row| {
            rows.extend((!is_page(key)).then(|| (key.to_vec(), row.to_vec())));
            Ok(())
        })?;
        if !import.wants_raw || archived.downsampled_series > 0 {
            import_downsampled(&mut importer, &rows)?;
        }
        if !import.wants_raw {
            return Ok(0);
        }

        let names = rows.read(ArchivedRow::Names).collect::<Result<Vec<_>, _>>()?;
        drop(rows);
        let (pages, received) = std::sync::mpsc::sync_channel(PAGES_AHEAD_MAX);
        std::thread::scope(|scope| {
            let importing =
                scope.spawn(|| importer.ingest_archived(times, &names, &mut received.into_iter()));
            let built = snapshot.archive(times, objects, |key, row| {
                if is_page(key) {
                    pages.send(Ok(row.to_vec())).map_err(|_| StorageError::Closed)
                } else {
                    Ok(())
                }
            });
            if let Err(error) = built {
                // If the importer has ended, its own error is the cause.
                let _ = pages.send(Err(error));
            }
            drop(pages);
            importing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        Ok(import.object.samples.saturating_sub(archived.deleted))
    }
}

fn import_downsampled(importer: &mut Importer<'_>, rows: &ArchiveRows) -> Result<(), StorageError> {
    let downsampled = rows.iter().filter(|(key, _)| ArchivedRow::of(key) == Some(ArchivedRow::Downsampled));
    let chunks = downsampled.map(|(_, row)| ExportChunk::from_bytes(row)).collect::<Result<Vec<_>, _>>()?;
    importer.ingest(&chunks).map(drop)
}
