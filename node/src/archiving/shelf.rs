//! What the archive has of this node's shards, for the storage engine: it reads samples there that are gone here.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use saturn_archive::{ArchiveError, Directory, ObjectSummary, Reader, Row};
use saturn_cluster::Cluster;
use saturn_model::{ShardId, TimestampMs};
use saturn_ring::{ArchiveIndex, ArchivedObject};
use saturn_storage::{Archive, ArchivedDay, ArchivedRow, Rows};
use tokio::runtime::Handle;

use super::stored::{LISTED, PREFIX, Span, read_index};

/// How long a query waits for the archive.
const READ_MAX: Duration = Duration::from_secs(10);
/// How long retention does.
const COMPARE_MAX: Duration = Duration::from_secs(120);
/// After it did not answer, for so long nobody asks.
const REST: Duration = Duration::from_secs(15);

/// How long an early release is in force. Old days that are imported later stay for their retention.
const RELEASE_HOLDS: Duration = Duration::from_secs(3600);

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Shelf {
    pub(super) reader: Reader,
    /// Where requests run; the engine waits for them.
    runtime: Handle,
    kept: Option<Duration>,
    shards: RwLock<HashMap<ShardId, ArchiveIndex>>,
    /// Before which time samples go early, and when a node asked for that last.
    releases: Mutex<HashMap<ShardId, (TimestampMs, Instant)>>,
    /// When it did not answer.
    failed: Mutex<Option<Instant>>,
}

pub(super) fn summary(object: &ArchivedObject) -> ObjectSummary {
    ObjectSummary { bytes: object.bytes, directory_bytes: object.directory_bytes }
}

impl Shelf {
    pub(super) fn new(reader: Reader, runtime: Handle, kept: Option<Duration>) -> Self {
        Self {
            reader,
            runtime,
            kept,
            shards: RwLock::default(),
            releases: Mutex::default(),
            failed: Mutex::default(),
        }
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Takes over what the groups of this node's shards know. Whether anything has changed.
    pub(super) fn refresh(&self, cluster: &Cluster) -> bool {
        let Ok(held) = cluster.held_shards() else { return false };
        let mut has_changed = false;
        for shard in &held {
            let listed = read_index(&cluster.rows(*shard, LISTED).unwrap_or_default()).listed;
            let known = self.shards.read().get(shard).map_or(0, |known| known.listed);
            if listed != known
                && let Ok(rows) = cluster.rows(*shard, PREFIX)
            {
                self.shards.write().insert(*shard, read_index(&rows));
                has_changed = true;
            }
        }
        let held: BTreeSet<ShardId> = held.into_iter().collect();
        self.shards.write().retain(|shard, _| held.contains(shard));
        has_changed
    }

    /// Lets the samples of a shard before some time go, as far as the archive has them.
    pub(super) fn release(&self, shard: ShardId, before: TimestampMs) {
        let before = before.max(self.release_before(shard));
        self.releases.lock().insert(shard, (before, Instant::now()));
    }

    fn object(&self, shard: ShardId, day: TimestampMs) -> Option<ArchivedObject> {
        self.shards.read().get(&shard)?.listed(&Span::day(day.0).key()).cloned()
    }

    fn known(&self, shard: ShardId, day: TimestampMs) -> Result<ArchivedObject, String> {
        self.object(shard, day)
            .ok_or_else(|| format!("the archive has no samples of shard {shard} from {day} ms on"))
    }

    /// Waits for something from the archive, for threads that may block.
    fn wait<T>(
        &self,
        limit: Duration,
        reading: impl Future<Output = Result<T, ArchiveError>>,
    ) -> Result<T, String> {
        if self.failed.lock().is_some_and(|failed| failed.elapsed() < REST) {
            return Err("it did not answer a moment ago".into());
        }
        let read = self.runtime.block_on(async { tokio::time::timeout(limit, reading).await });
        // One damaged object says nothing about the others.
        let is_away = matches!(read, Err(_) | Ok(Err(ArchiveError::Unavailable { .. })));
        *self.failed.lock() = is_away.then(Instant::now);
        let read = match read {
            Ok(read) => read.map_err(|error| text(&error)),
            Err(_) => Err(format!("it did not answer within {} s", limit.as_secs())),
        };
        read.inspect_err(|error| {
            tracing::warn!(error, "cannot read the archive; answers lack most samples of old days")
        })
    }

    /// Some rows of an object, by their keys.
    pub(super) async fn rows_of(
        &self,
        object: &ArchivedObject,
        choose: impl Fn(&Directory) -> Vec<Row>,
    ) -> Result<Rows, ArchiveError> {
        let directory = self.reader.directory(&object.name, Some(summary(object))).await?;
        let rows = choose(&directory);
        let values = self.reader.rows(&[(&object.name, &rows)]).await?.swap_remove(0);
        Ok(rows.into_iter().map(|row| row.key).zip(values).collect())
    }
}

/// The rows of a kind.
pub(super) fn of_kind(directory: &Directory, kind: ArchivedRow) -> Vec<Row> {
    directory.rows.iter().filter(|row| ArchivedRow::of(&row.key) == Some(kind)).cloned().collect()
}

/// With its cause.
pub(super) fn text(error: &ArchiveError) -> String {
    let source = std::error::Error::source(error).map(|source| format!(": {source}"));
    format!("{error}{}", source.unwrap_or_default())
}

impl Archive for Shelf {
    fn revision(&self, shard: ShardId, day: TimestampMs) -> Option<u64> {
        self.object(shard, day).map(|object| object.revision)
    }

    fn deleted_through(&self, shard: ShardId, day: TimestampMs) -> Option<u64> {
        self.object(shard, day).map(|object| object.deleted_through)
    }

    fn kept(&self) -> Option<Duration> {
        self.kept
    }

    fn release_before(&self, shard: ShardId) -> TimestampMs {
        let release = self.releases.lock().get(&shard).copied();
        release
            .filter(|(_, asked)| asked.elapsed() < RELEASE_HOLDS)
            .map_or(TimestampMs(i64::MIN), |(before, _)| before)
    }

    fn names(&self, shard: ShardId, day: TimestampMs) -> Result<Vec<Vec<u8>>, String> {
        let object = self.known(shard, day)?;
        let rows = self.rows_of(&object, |directory| of_kind(directory, ArchivedRow::Names));
        let rows = self.wait(COMPARE_MAX, rows)?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    fn pages(&self, shard: ShardId, days: &[ArchivedDay]) -> Result<Vec<Rows>, String> {
        let objects: Result<Vec<ArchivedObject>, String> =
            days.iter().map(|wanted| self.known(shard, wanted.day)).collect();
        let objects = objects?;
        let read = objects.iter().zip(days).map(|(object, wanted)| {
            self.rows_of(object, |directory| {
                let selected = wanted.select(directory.rows.iter().map(|row| row.key.as_slice()));
                selected.into_iter().map(|at| directory.rows[at].clone()).collect()
            })
        });
        self.wait(READ_MAX, futures::future::try_join_all(read))
    }
}
