//! Whether an archive has the samples that are here, so that these may go.
//!
//! The archive has a hash for each series of a day. They are compared with the samples here, series by series: so it does not matter
//! which other series of the day have gone already, and how the samples came here.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{Fingerprint, ShardId, TimestampMs};

use crate::engine::archive::{ArchivedPages, Compared};
use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::archived::read_names;
use crate::exchange::digest::series_hash;
use crate::exchange::snapshot::{ShardSnapshot, snapshot};
use crate::head::shard::Shard;
use crate::segments::keys::{Segment, Span, Window};

/// Compares the samples of a day with the archive, unless both are as they were. `None` if it has no such day, or does not answer.
pub(crate) fn compare(store: &Store, shard: ShardId, day: Window) -> Result<Option<Compared>, StorageError> {
    let Some(archive) = store.archive.get() else { return Ok(None) };
    let start = TimestampMs(day.start());
    let Some(revision) = archive.revision(shard, start) else { return Ok(None) };
    let snapshot = snapshot(store, shard);
    let is_here =
        |segment: &&Arc<Segment>| !segment.is_thinned && Span::Day.first_window(segment.key.window) == day;
    let segments: Vec<u64> =
        snapshot.segments.iter().filter(is_here).map(|segment| segment.key.segment).collect();
    if let Some(known) = store.compared.lock().get(&(shard, day))
        && (known.revision, &known.segments) == (revision, &segments)
    {
        return Ok(Some(known.clone()));
    }
    let names = match archive.names(shard, start) {
        Ok(names) => names,
        Err(error) => {
            store.metrics.archive_failures.inc();
            tracing::warn!(
                error,
                shard = shard.0,
                day = start.0,
                "cannot read the archive; old samples stay until it answers"
            );
            return Ok(None);
        }
    };
    let (is_same, has_more) = match differ(&snapshot, day, &names) {
        Err(error @ StorageError::Corrupt { .. }) => {
            store.metrics.corrupt_reads.inc();
            let error = &error as &dyn std::error::Error;
            tracing::error!(
                error,
                shard = shard.0,
                day = start.0,
                "cannot compare damaged samples with the archive"
            );
            (false, false)
        }
        differing => differing?,
    };
    let compared = Compared { revision, segments, is_same, has_more };
    store.compared.lock().insert((shard, day), compared.clone());
    Ok(Some(compared))
}

/// Whether all that is here is in the archive, and whether that has series that are not here.
fn differ(
    snapshot: &ShardSnapshot<'_>,
    day: Window,
    names: &[Vec<u8>],
) -> Result<(bool, bool), StorageError> {
    let mut archived: HashMap<Fingerprint, u64> = HashMap::new();
    for row in names {
        for named in read_names(row)? {
            archived.insert(Fingerprint::of(&named.tenant, named.labels.as_encoded()), named.hash);
        }
    }
    let export = snapshot.of_windows(Vec::new());
    // Of thinned days, the series without samples.
    let mut open = export.open_span(
        day,
        day.start()..=day.start() + Span::Day.ms() - 1,
        |day| day.is_thinned,
        &ArchivedPages::new(),
    )?;
    while let Some((key, series)) = export.read(&mut open)? {
        let (fingerprint, columns) = (key.fingerprint(), &series.columns);
        let known = archived.remove(&fingerprint);
        if !columns.is_empty() && known != Some(series_hash(fingerprint, columns)) {
            return Ok((false, false));
        }
    }
    Ok((true, !archived.is_empty()))
}

/// Whether the samples of a segment must stay, because an archive wants them and is not known to have them.
pub(crate) fn must_wait(store: &Store, segment: &Segment, now_ms: i64) -> bool {
    let Some(archive) = store.archive.get() else { return false };
    let age = Duration::from_millis(u64::try_from(now_ms.saturating_sub(segment.end())).unwrap_or(0));
    if archive.kept().is_some_and(|kept| kept <= age) {
        return false;
    }
    let (shard, day) = (segment.key.shard, Span::Day.first_window(segment.key.window));
    let revision = archive.revision(shard, TimestampMs(day.start()));
    !store.compared.lock().get(&(shard, day)).is_some_and(|known| {
        known.is_same && Some(known.revision) == revision && known.segments.contains(&segment.key.segment)
    })
}

/// Whether the archive may have samples of a thinned day that were deleted here.
pub(crate) fn has_deleted(store: &Store, shard: &Shard, day: &Segment) -> bool {
    let known = store
        .archive
        .get()
        .and_then(|archive| archive.deleted_through(shard.id, TimestampMs(day.key.window.start())));
    known.is_some_and(|known| known < shard.deleted_through())
}

/// Whether the archive has samples of a day that were deleted here since. Blocks.
pub(crate) fn is_outdated(store: &Store, shard: ShardId, day: Window) -> Result<bool, StorageError> {
    let Some(known) = store.known_shard(shard) else { return Ok(false) };
    let (segments, tombstones) = known.segments_and_tombstones();
    let of_day = segments.iter().filter(|segment| segment.is_thinned && segment.key.window == day);
    let archived =
        store.archive.get().and_then(|archive| archive.deleted_through(shard, TimestampMs(day.start())));
    if archived.is_none_or(|archived| archived >= known.deleted_through()) {
        return Ok(false);
    }
    let mut hidden =
        of_day.flat_map(|segment| tombstones.iter().filter(|tombstone| tombstone.concerns(segment)));
    Ok(hidden.next().is_some() || compare(store, shard, day)?.is_some_and(|compared| compared.has_more))
}
