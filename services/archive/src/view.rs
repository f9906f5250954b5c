//! A node's view of the archive, through which its storage engine reads samples that are no longer on its
//! disk.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use saturn_model::work::CancelOnDrop;
use saturn_model::{Selection, ShardId, TimestampMs, format_duration, work};
use saturn_ring::{ArchiveDeletion, ArchiveIndex, ArchivedObject};
use saturn_storage::{
    ArchiveBackend, ArchiveRows, ArchivedDay, ArchivedRow, KeyValue, SelectedRows, StoredObject,
};
use tokio::runtime::Handle;

use crate::error::ArchiveError;
use crate::index::{
    ArchiveSpan, CHANGED, LISTED, PREFIX, ShardDeletions, objects_in, pending_deletions, read_index,
    with_deletions,
};
use crate::object::{ObjectDirectory, ObjectSummary, RowLocation};
use crate::ownership::Owner;
use crate::reader::ObjectReader;
use crate::streamed::StreamedObject;

/// After this time, a read checks whether the store responds at all.
const SLOW_AFTER: Duration = Duration::from_secs(8);
/// Timeout of that check.
const PROBE_MAX: Duration = Duration::from_secs(2);
/// How long a read waits for a store that responds, unless its query ends first.
const READ_MAX: Duration = Duration::from_secs(600);
/// Interval between checks whether the query has ended.
const CANCEL_POLL: Duration = Duration::from_millis(100);
/// After the archive was unavailable, only cached rows are read for this long.
const BACKOFF: Duration = Duration::from_secs(15);

/// How long an early eviction stays in force. Old days that are imported later stay for their full retention.
const EVICTION_TTL: Duration = Duration::from_secs(3600);

/// The archived objects of a node's shards.
#[derive(Debug)]
pub struct ArchiveView {
    reader: ObjectReader,
    /// The runtime on which requests run while the engine waits for them.
    runtime: Handle,
    retention: Option<Duration>,
    shards: RwLock<HashMap<ShardId, ShardView>>,
    /// Missing or corrupt objects, by name, with the error.
    unreadable: Mutex<HashMap<String, String>>,
    /// For each shard, the early eviction boundary and the time at which a node last requested it.
    evictions: Mutex<HashMap<ShardId, (TimestampMs, Instant)>>,
    /// The time at which the archive was last unavailable.
    failed_at: Mutex<Option<Instant>>,
}

#[derive(Clone, Debug, Default)]
struct ShardView {
    index: Arc<ArchiveIndex>,
    deleted_through: u64,
    /// The entries that reveal a change of the index.
    watched: Vec<KeyValue>,
}

pub(crate) fn summary(object: &ArchivedObject) -> ObjectSummary {
    ObjectSummary { bytes: object.bytes, directory_bytes: object.directory_bytes }
}

impl ArchiveView {
    /// Creates a view whose requests run on `runtime`. `retention` is the archive's own retention.
    pub fn new(reader: ObjectReader, runtime: Handle, retention: Option<Duration>) -> Self {
        Self {
            reader,
            runtime,
            retention,
            shards: RwLock::default(),
            unreadable: Mutex::default(),
            evictions: Mutex::default(),
            failed_at: Mutex::default(),
        }
    }

    /// The bucket that holds the objects.
    pub fn bucket(&self) -> &crate::Bucket {
        self.reader.bucket()
    }

    /// See [`ObjectReader::clear_cache`].
    pub async fn clear_cache(&self) {
        self.reader.clear_cache().await;
    }

    pub(crate) fn reader(&self) -> &ObjectReader {
        &self.reader
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Reloads the index from a shard's Raft group. `rows` reads the shard store entries with a prefix, and
    /// `deletions` must have been read before. Returns whether anything has changed.
    ///
    /// # Errors
    /// Those of `rows`.
    pub fn refresh<E>(
        &self,
        shard: ShardId,
        deletions: &ShardDeletions,
        rows: impl Fn(&str) -> Result<Vec<KeyValue>, E>,
    ) -> Result<bool, E> {
        let watched = [rows(LISTED)?, rows(CHANGED)?, rows(ArchiveDeletion::KEY_PREFIX)?].concat();
        if self
            .shards
            .read()
            .get(&shard)
            .is_some_and(|cached| cached.watched == watched && cached.deleted_through == deletions.through)
        {
            return Ok(false);
        }
        let index = Arc::new(with_deletions(read_index(&rows(PREFIX)?), deletions));
        self.shards.write().insert(shard, ShardView { index, deleted_through: deletions.through, watched });
        Ok(true)
    }

    /// Removes the shards that the node no longer holds.
    pub fn retain(&self, held: &[ShardId]) {
        self.shards.write().retain(|shard, _| held.contains(shard));
    }

    /// Ends the backoff after a recent failure, so that the next read tries the store again.
    pub fn resume(&self) {
        *self.failed_at.lock() = None;
    }

    /// The index of a shard, as of the last refresh.
    pub fn index(&self, shard: ShardId) -> Arc<ArchiveIndex> {
        self.shards.read().get(&shard).map(|cached| Arc::clone(&cached.index)).unwrap_or_default()
    }

    /// Why an object cannot be read, if that is known.
    pub(crate) fn unreadable(&self, object: &ArchivedObject) -> Option<String> {
        self.unreadable.lock().get(&object.name).cloned()
    }

    /// Records that an object is missing or damaged, so that the next round tries to replace it.
    pub fn suspect(&self, name: &str, reason: String) {
        self.unreadable.lock().insert(name.to_owned(), reason);
    }

    /// Records which objects of an index are missing from a listing of the store, or have another size there.
    pub(crate) fn record_listing(&self, index: &ArchiveIndex, sizes: &HashMap<&str, u64>) {
        let mut unreadable = self.unreadable.lock();
        for (key, ArchivedObject { name, bytes, .. }) in &index.objects {
            let missing = ArchiveError::NotFound(name.clone()).to_string();
            match sizes.get(name.as_str()) {
                None => _ = unreadable.insert(name.clone(), missing),
                // Of the other objects, the index has the size before compression.
                Some(size) if size != bytes && ArchiveSpan::of_key(key).is_some() => {
                    let error =
                        ArchiveError::corrupt(name, format!("object has {size} bytes, expected {bytes}"));
                    unreadable.insert(name.clone(), error.to_string());
                }
                Some(_) if unreadable.get(name) == Some(&missing) => _ = unreadable.remove(name),
                Some(_) => {}
            }
        }
    }

    /// Whether an object must be thawed before it can be read.
    pub(crate) async fn is_offline(&self, object: &ArchivedObject) -> bool {
        self.bucket()
            .ranges(&object.name, std::slice::from_ref(&(0..1)))
            .await
            .is_err_and(|error| error.is_offline())
    }

    /// Opens an object in the store, bypassing the cache.
    pub(crate) async fn stream(&self, object: &ArchivedObject) -> Result<StreamedObject, ArchiveError> {
        let directory = self.reader.fetch_directory(&object.name, summary(object)).await?;
        Ok(StreamedObject::new(self.bucket(), &object.name, directory, &self.runtime))
    }

    /// Verifies a whole object in the store, and returns it for another pass.
    pub(crate) async fn load(
        &self,
        span: ArchiveSpan,
        object: &ArchivedObject,
        deletions: Vec<Selection>,
    ) -> Result<StoredObject, ArchiveError> {
        let loading = async {
            let rows = self.stream(object).await?;
            let expected = object.clone();
            let cancel = CancelOnDrop::default();
            let token = cancel.token();

            let verifying = tokio::task::spawn_blocking(move || {
                token.run(|| rows.verify(span.start, &expected)).map(|()| rows)
            });
            let rows = verifying.await.map_err(|error| ArchiveError::Invalid(error.to_string()))??;
            Ok::<_, ArchiveError>(StoredObject {
                start: span.start,
                rows: Arc::new(rows),
                deletions,
                only: None,
            })
        };
        let loaded = loading.await;
        match &loaded {
            Ok(_) => drop(self.unreadable.lock().remove(&object.name)),
            Err(error) if error.is_loss() => {
                drop(self.unreadable.lock().insert(object.name.clone(), error.to_string()))
            }
            Err(_) => {}
        }
        loaded
    }

    /// Allows early eviction of a shard's raw samples before `before`, as far as the archive has them.
    pub fn evict(&self, shard: ShardId, before: TimestampMs) {
        let before = before.max(self.evict_before(shard));
        self.evictions.lock().insert(shard, (before, Instant::now()));
    }

    /// Whether the archive has an object of a whole day.
    pub fn has_day(&self, shard: ShardId, day: TimestampMs) -> bool {
        self.index(shard).listed(&ArchiveSpan::day(day.0).key()).is_some()
    }

    fn check_backoff(&self) -> Result<(), String> {
        if self.failed_at.lock().is_some_and(|failed| failed.elapsed() < BACKOFF) {
            return Err(format!(
                "archive unavailable: a request failed within the last {}",
                format_duration(BACKOFF)
            ));
        }
        Ok(())
    }

    /// Waits for a read from the archive, for threads that may block. Only a failure of the whole store delays other
    /// reads.
    fn wait<T>(&self, reading: impl Future<Output = Result<T, ArchiveError>>) -> Result<T, String> {
        self.check_backoff()?;
        let is_down = async || {
            let probe = tokio::time::timeout(PROBE_MAX, Owner::is_store_responding(self.bucket()));
            let is_down = probe.await != Ok(true);
            *self.failed_at.lock() = is_down.then(Instant::now);
            is_down
        };
        let giving_up = async {
            let started = Instant::now();
            let mut check_at = SLOW_AFTER;
            while !work::is_cancelled() && started.elapsed() < READ_MAX {
                tokio::time::sleep(CANCEL_POLL).await;
                if started.elapsed() >= check_at {
                    if is_down().await {
                        break;
                    }
                    check_at += SLOW_AFTER;
                }
            }
            format!("archive request timed out after {}s", started.elapsed().as_secs())
        };

        let read = self.runtime.block_on(async {
            let read = tokio::select! {
                read = reading => read,
                reason = giving_up => return Err(reason),
            };
            if matches!(read, Err(ArchiveError::Unavailable { .. })) {
                is_down().await;
            }
            read.map_err(|error| format_error(&error))
        });
        read.inspect_err(|error| {
            tracing::warn!(error, "cannot read the archive; query results lack most archived samples")
        })
    }

    /// As [`ArchiveView::rows_of`], if all rows are in the cache.
    async fn cached_rows_of(
        &self,
        object: &ArchivedObject,
        choose: impl Fn(&ObjectDirectory) -> Vec<RowLocation>,
    ) -> Option<ArchiveRows> {
        let rows = choose(&*self.reader.cached_directory(&object.name).await?);
        let values = self.reader.cached_rows(&object.name, &rows).await;
        rows.into_iter().zip(values).map(|(row, value)| Some((row.key, value?))).collect()
    }

    /// Reads the rows of an object that `choose` selects, with their keys.
    pub(crate) async fn rows_of(
        &self,
        object: &ArchivedObject,
        choose: impl Fn(&ObjectDirectory) -> Vec<RowLocation>,
    ) -> Result<ArchiveRows, ArchiveError> {
        let directory = self.reader.directory(&object.name, Some(summary(object))).await?;
        let rows = choose(&directory);
        let values = self.reader.rows(&[(&object.name, &rows)]).await?.swap_remove(0);
        Ok(rows.into_iter().map(|row| row.key).zip(values).collect())
    }
}

/// The rows of a kind.
pub(crate) fn of_kind(directory: &ObjectDirectory, kind: ArchivedRow) -> Vec<RowLocation> {
    directory.rows.iter().filter(|row| ArchivedRow::of(&row.key) == Some(kind)).cloned().collect()
}

/// Formats an error with its cause.
pub(crate) fn format_error(error: &ArchiveError) -> String {
    let source = std::error::Error::source(error).map(|source| format!(": {source}"));
    format!("{error}{}", source.unwrap_or_default())
}

/// The objects of a time range that a restore would find.
fn listed_in(
    index: &ArchiveIndex,
    range: Range<i64>,
) -> impl Iterator<Item = (ArchiveSpan, &ArchivedObject)> {
    objects_in(index, range).into_iter().filter(|(_, object)| object.revision <= index.listed)
}

impl ArchiveBackend for ArchiveView {
    fn revision(&self, shard: ShardId, range: Range<i64>) -> u64 {
        listed_in(&self.index(shard), range).map(|(_, object)| object.revision).max().unwrap_or(0)
    }

    fn objects(&self, shard: ShardId, range: Range<i64>) -> Result<Vec<StoredObject>, String> {
        let index = self.index(shard);
        let loading: Vec<_> = listed_in(&index, range)
            .map(|(span, object)| self.load(span, object, pending_deletions(&index, span, object)))
            .collect();
        if loading.is_empty() { Ok(Vec::new()) } else { self.wait(futures::future::try_join_all(loading)) }
    }

    fn deleted_through(&self, shard: ShardId) -> u64 {
        self.shards.read().get(&shard).map_or(0, |cached| cached.deleted_through)
    }

    fn can_read(&self, shard: ShardId, day: TimestampMs) -> bool {
        self.index(shard).objects.contains_key(&ArchiveSpan::day(day.0).key())
    }

    fn retention(&self) -> Option<Duration> {
        self.retention
    }

    fn evict_before(&self, shard: ShardId) -> TimestampMs {
        let eviction = self.evictions.lock().get(&shard).copied();
        eviction
            .filter(|(_, requested_at)| requested_at.elapsed() < EVICTION_TTL)
            .map_or(TimestampMs(i64::MIN), |(before, _)| before)
    }

    fn pages(&self, shard: ShardId, days: &[ArchivedDay]) -> Result<Vec<Option<Vec<SelectedRows>>>, String> {
        let index = self.index(shard);
        let mut objects = Vec::new();
        for (at, ArchivedDay { day, .. }) in days.iter().enumerate() {
            let of_day = objects_in(&index, ArchiveSpan::day(day.0).range());
            if !of_day.iter().any(|(span, _)| span.is_day()) {
                return Err(format!(
                    "archive has no samples of shard {shard} for the day starting at timestamp {day}"
                ));
            }
            objects.extend(of_day.into_iter().map(|(span, object)| WantedObject { at, span, object }));
        }

        let rows = if let Err(reason) = self.check_backoff() {
            let cached = objects
                .iter()
                .map(|wanted| self.cached_rows_of(wanted.object, |all| wanted.pages(all, days)));
            let cached = self.runtime.block_on(futures::future::join_all(cached));
            if cached.contains(&None) {
                return Err(reason);
            }
            cached
        } else {
            let read = objects.iter().map(async |wanted| {
                match self.rows_of(wanted.object, |all| wanted.pages(all, days)).await {
                    Err(ArchiveError::Offline(_)) => Ok(None),
                    rows => rows.map(Some),
                }
            });
            self.wait(futures::future::try_join_all(read))?
        };

        let mut selected = vec![Some(Vec::new()); days.len()];
        for (WantedObject { at, span, object }, rows) in objects.into_iter().zip(rows) {
            selected[at] = selected[at].take().zip(rows).map(|(mut of_day, rows)| {
                let deletions = pending_deletions(&index, span, object);
                of_day.push(SelectedRows { start: span.start, rows, deletions });
                of_day
            });
        }
        Ok(selected)
    }
}

/// An object that a query reads.
struct WantedObject<'a> {
    /// The position of its day in the request.
    at: usize,
    span: ArchiveSpan,
    object: &'a ArchivedObject,
}

impl WantedObject<'_> {
    fn pages(&self, directory: &ObjectDirectory, days: &[ArchivedDay]) -> Vec<RowLocation> {
        pages_of(directory, self.span, self.object, &days[self.at])
    }
}

/// The rows of an object that a read of some series needs.
pub(crate) fn pages_of(
    directory: &ObjectDirectory,
    span: ArchiveSpan,
    object: &ArchivedObject,
    wanted: &ArchivedDay,
) -> Vec<RowLocation> {
    let mut rows: Vec<&RowLocation> = directory.rows.iter().collect();
    rows.sort_by_key(|row| row.range.start);

    let keys = rows.iter().map(|row| row.key.as_slice());
    let has_shortened_keys = !span.is_day() || object.has_shortened_keys();
    wanted.select(keys, has_shortened_keys).into_iter().map(|at| rows[at].clone()).collect()
}
