//! Verification before raw samples are dropped: a quorum of replicas has the same day, and the archive has
//! every sample.
//!
//! Both checks read much data, so they run without any lock. Each result is cached with the version of the
//! segments that it applies to.

use std::sync::Arc;

use saturn_model::{ShardId, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::snapshot::snapshot;
use crate::head::shard::Shard;
use crate::segments::days;
use crate::segments::keys::{CompactionScope, Segment, Span};

/// Whether the archive is known to have the raw samples of a scope, or would not retain them.
pub(crate) fn is_archived(
    store: &Store,
    shard: ShardId,
    scope: CompactionScope,
    segments: &[Arc<Segment>],
) -> bool {
    let Some(archive) = store.archive.get().filter(|_| is_within_archive_retention(store, scope)) else {
        return true;
    };
    let versions = (days::version(segments, scope.range()), archive.revision(shard, scope.range()));
    store.verification.archived.lock().get(&(shard, scope)) == Some(&(versions, true))
}

/// Whether the archive's own retention covers a scope.
fn is_within_archive_retention(store: &Store, scope: CompactionScope) -> bool {
    let age_ms = store.options.clock.now_ms().saturating_sub(scope.end());
    let retention = store.archive.get().and_then(|archive| archive.retention());
    retention.is_none_or(|retention| {
        i128::from(age_ms) < i128::try_from(retention.as_millis()).unwrap_or(i128::MAX)
    })
}

/// Reads the archive's objects of a scope back, unless nothing has changed since the last check. Returns
/// whether they have all samples. Blocks.
pub(crate) fn check_archive(
    store: &Store,
    shard: &Shard,
    scope: CompactionScope,
) -> Result<bool, StorageError> {
    let Some(archive) = store.archive.get().filter(|_| is_within_archive_retention(store, scope)) else {
        return Ok(true);
    };
    let (segments, _) = shard.segments_and_tombstones();
    let revision = archive.revision(shard.id, scope.range());
    // Queries read only days that have an object of their own. The shard's leader replaces the objects of a day's windows
    // once it has compacted that day, which may be later than on this node.
    let is_compacted =
        |segment: &Arc<Segment>| segment.span == Span::Day && segment.key.window == scope.window;
    let lacks_day = || !archive.can_read(shard.id, TimestampMs(scope.window.start()));
    if revision > 0 && scope.span == Span::Day && segments.iter().any(is_compacted) && lacks_day() {
        return Ok(false);
    }
    let versions = (days::version(&segments, scope.range()), revision);
    let cached = store.verification.archived.lock().get(&(shard.id, scope)).copied();
    if let Some((_, is_complete)) = cached.filter(|(checked, _)| *checked == versions) {
        return Ok(is_complete);
    }
    let snapshot = snapshot(store, shard.id);
    // A sample that was deleted and written again only seems to be in the archive.
    if lacks_deletions(store, shard) {
        return Ok(false);
    }
    let unreadable = |error: &str| {
        store.metrics.archive_failures.inc();
        let start_ms = scope.window.start();
        tracing::warn!(
            error,
            shard = shard.id.0,
            start_ms,
            "cannot read the archive; keeping the raw samples"
        );
        Ok(false)
    };
    let objects = match archive.objects(shard.id, scope.range()) {
        Ok(objects) => objects,
        Err(error) => return unreadable(&error),
    };
    let is_complete =
        match snapshot.adds_to((TimestampMs(scope.window.start()), TimestampMs(scope.end())), &objects) {
            Err(error @ (StorageError::Corrupt { .. } | StorageError::Invalid { .. })) => {
                store.metrics.corrupt_reads.inc();
                let error = &error as &dyn std::error::Error;
                tracing::error!(
                    error,
                    shard = shard.id.0,
                    start_ms = scope.window.start(),
                    "cannot compare damaged samples with the archive"
                );
                false
            }
            Err(StorageError::Unavailable { source, .. }) => return unreadable(&source.to_string()),
            adds => !adds?,
        };
    let versions = (days::version(&snapshot.segments, scope.range()), revision);
    // Samples in memory are not part of the version, so the next round must check again.
    if is_complete || !shard.head.lock().touches(&scope.range()) {
        store.verification.archived.lock().insert((shard.id, scope), (versions, is_complete));
    } else {
        store.flush_signal.request();
    }
    Ok(is_complete)
}

/// Whether this node has applied deletions that reads of the archive do not take into account yet.
pub(crate) fn lacks_deletions(store: &Store, shard: &Shard) -> bool {
    store.archive.get().is_some_and(|archive| archive.deleted_through(shard.id) < shard.deleted_through())
}

/// Whether the replicas are known to agree on a day.
pub(crate) fn is_agreed(
    store: &Store,
    shard: ShardId,
    day: CompactionScope,
    segments: &[Arc<Segment>],
) -> bool {
    store.replicas.get().is_none()
        || store.verification.agreed.lock().get(&(shard, day)) == Some(&days::version(segments, day.range()))
}

/// Compares a day with the replicas, unless they have already agreed on its current version. Blocks.
pub(crate) fn check_replicas(store: &Store, shard: &Shard, day: CompactionScope) -> bool {
    let (segments, _) = shard.segments_and_tombstones();
    let Some(replicas) = store.replicas.get().filter(|_| !is_agreed(store, shard.id, day, &segments)) else {
        return true;
    };
    let agree =
        replicas.agree(shard.id, TimestampMs(day.window.start()), &|| store.maintenance_stop.is_stopping());
    if agree {
        store.verification.agreed.lock().insert((shard.id, day), days::version(&segments, day.range()));
    }
    agree
}
