//! Label lists: the label pairs of a compacted day, once for all shards of the node.
//!
//! Most label values occur in most shards, so a listing over many days would read each value once per shard. The
//! lists have one row per value instead (`day_rows.rs`), with the shards that have it. They are derived data:
//! maintenance builds them, and a listing uses them only for shards whose marker matches the day's segments.

use std::collections::BTreeMap;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Selection, ShardId};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::hash::mix;
use crate::head::shard::Shard;
use crate::rocks::{IndexWrite, RowSnapshot};
use crate::segments::day_rows::{self, ALL_SHARDS, Day};
use crate::segments::days;
use crate::segments::keys::{Segment, Span, Tombstone};
use crate::segments::written_windows::BusyWindows;

/// A build writes the rows that it has collected once they take this many bytes.
const PENDING_BYTES_MAX: usize = if cfg!(test) { 2000 } else { 32 << 20 };
/// Approximate memory of a collected row besides its key, in bytes.
const ROW_BYTES: usize = 200;

/// The segments that decide the series of a shard's day: all but those with late samples of known series.
fn deciding(day: &[Arc<Segment>]) -> impl Iterator<Item = &Arc<Segment>> {
    let is_known = |late: &Segment| {
        day.iter().any(|whole| whole.span == Span::Day && late.ordinals.is_subset(&whole.ordinals))
    };
    day.iter().filter(move |segment| segment.span == Span::Day || !is_known(segment))
}

/// A number that changes with the series of a shard's day. `None` unless the day is compacted and has no deleted
/// samples.
fn version(day: &[Arc<Segment>], tombstones: &[Arc<Tombstone>]) -> Option<u64> {
    let is_compacted = day.iter().any(|segment| segment.span == Span::Day);
    let has_deleted =
        || day.iter().any(|segment| tombstones.iter().any(|tombstone| tombstone.affects(segment)));

    let add =
        |version, segment: &Arc<Segment>| mix(mix(version ^ segment.key.segment) ^ segment.ordinals.len());
    (is_compacted && !has_deleted()).then(|| deciding(day).fold(0, add))
}

/// The value of a marker. It is a bitmap like all rows of a day, so that earlier releases accept it.
fn marker(version: u64) -> RoaringBitmap {
    version.to_le_bytes().as_chunks().0.iter().copied().map(u32::from_le_bytes).collect()
}

/// One shard's segments of a day.
struct ShardDay {
    shard: ShardId,
    version: u64,
    segments: Vec<Arc<Segment>>,
}

/// Updates the lists of the quiet days that need it, newest first. Returns whether there were any.
pub(crate) fn update_days(
    store: &Store,
    busy: &BusyWindows,
    may_continue: &dyn Fn() -> bool,
) -> Result<bool, StorageError> {
    let _no_compaction = store.compacting.lock_all();
    let mut compacted: BTreeMap<Day, Vec<ShardDay>> = BTreeMap::new();
    for shard in store.all_shards() {
        let (segments, tombstones) = shard.segments_and_tombstones();
        for (scope, day) in days::by_day(&segments).filter(|(scope, _)| !busy.contains(*scope)) {
            if let Some(version) = version(day, &tombstones) {
                let of_shard = ShardDay { shard: shard.id, version, segments: day.to_vec() };
                compacted.entry(Day::of(scope.window)).or_default().push(of_shard);
            }
        }
    }
    store.listed_days.lock().retain(|day, _| compacted.contains_key(day));

    let mut has_changed = false;
    for (day, shards) in compacted.into_iter().rev() {
        let version = shards.iter().fold(0, |all, shard| mix(all ^ shard.version));
        if store.listed_days.lock().get(&day) == Some(&version) {
            continue;
        }
        has_changed |= match update(store, day, &shards) {
            // The scrub reports the damage. Listings read the rows of each shard.
            Err(StorageError::Corrupt { .. }) => false,
            updated => updated?,
        };
        store.listed_days.lock().insert(day, version);
        if has_changed && !may_continue() {
            break;
        }
    }

    if has_changed {
        // These are the last writes about the days, so their rows take their final size.
        store.rocks.compact_rows()?;
    }
    Ok(has_changed)
}

/// Adds the shards that a day's lists lack. If a listed shard has changed, starts over. Returns whether anything
/// was written.
fn update(store: &Store, day: Day, shards: &[ShardDay]) -> Result<bool, StorageError> {
    let (mut unlisted, mut is_outdated) = (Vec::new(), false);
    for shard in shards {
        match store.rocks.day_row(&day.marker(shard.shard))? {
            stored if stored.is_empty() => unlisted.push(shard),
            stored => is_outdated |= stored != marker(shard.version),
        }
    }
    let (prefix, end) = day.range(ALL_SHARDS);
    let mut is_empty = is_outdated || unlisted.len() == shards.len();
    if is_empty {
        store.rocks.write_index([IndexWrite::DeleteRange(prefix.clone(), end)].into_iter())?;
        unlisted = shards.iter().collect();
    } else if unlisted.is_empty() {
        return Ok(false);
    }
    let mut write = |pending: BTreeMap<Vec<u8>, RoaringBitmap>| {
        let replaces = std::mem::take(&mut is_empty);
        store.rocks.write_index(pending.into_iter().map(|(suffix, mut shards)| {
            let key = [&prefix[..], &suffix].concat();
            shards.optimize();
            // Rows that need no merge are faster to read.
            if replaces {
                IndexWrite::Put(key, day_rows::encode(&shards))
            } else {
                IndexWrite::Add(key, shards)
            }
        }))
    };
    let bytes_max = PENDING_BYTES_MAX.min(store.options.flush_head_bytes_max / 4);
    let (mut pending, mut bytes) = (BTreeMap::<Vec<u8>, RoaringBitmap>::new(), 0);
    for ShardDay { shard, segments, .. } in &unlisted {
        let series = segments.iter().fold(RoaringBitmap::new(), |all, segment| all | &segment.ordinals);
        let (from, to) = day.range(*shard);
        let mut written = Ok(());
        store.rocks.each_day_row(None, (&from, &to), |key, ordinals| {
            if !ordinals()?.is_disjoint(&series) {
                let shards = pending.entry(key[from.len()..].to_vec()).or_default();
                bytes += if shards.is_empty() { key.len() + ROW_BYTES } else { 0 };
                shards.insert(shard.0.into());
            }
            if bytes >= bytes_max {
                written = write(std::mem::take(&mut pending));
                bytes = 0;
            }
            Some(written.is_ok())
        })?;
        written?;
    }
    write(pending)?;
    let put = |shard: &&ShardDay| {
        IndexWrite::Put(day.marker(shard.shard), day_rows::encode(&marker(shard.version)))
    };
    store.rocks.commit_index(unlisted.iter().map(put))?;
    Ok(true)
}

/// The days and shards for which a listing reads the lists.
#[derive(Default)]
pub(crate) struct ListedDays<'a> {
    /// Keeps markers and lists consistent. It is taken on first use.
    pub(crate) snapshot: Option<RowSnapshot<'a>>,
    pub(crate) shards: BTreeMap<Day, RoaringBitmap>,
}

impl<'a> ListedDays<'a> {
    /// Includes a shard's day if the lists hold exactly its selected series. Returns whether they do.
    pub(crate) fn include(
        &mut self,
        store: &'a Store,
        (shard, day): (&Shard, Day),
        selection: &Selection,
    ) -> Result<bool, StorageError> {
        let (segments, tombstones) = shard.segments_and_tombstones();
        let until = |is_before: fn(Day, Day) -> bool| {
            segments.partition_point(|segment| is_before(Day::of(segment.key.window), day))
        };
        let of_day = &segments[until(|own, day| own < day)..until(|own, day| own <= day)];
        let is_selected = selection.matchers.is_empty()
            && deciding(of_day).all(|segment| segment.touches(selection.start.0, selection.end.0));
        let Some(version) = version(of_day, &tombstones).filter(|_| is_selected) else { return Ok(false) };
        let snapshot = self.snapshot.get_or_insert_with(|| store.rocks.row_snapshot());
        let is_listed = store.rocks.day_row_at(Some(snapshot), &day.marker(shard.id))? == marker(version);
        if is_listed {
            self.shards.entry(day).or_default().insert(shard.id.0.into());
        }
        Ok(is_listed)
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;
    use saturn_model::{Fingerprint, Labels, Sample, ShardBatch, TenantId, TimestampMs};

    use super::*;
    use crate::engine::Engine;
    use crate::engine::options::EngineOptions;
    use crate::segments::day_rows::DayRows;
    use crate::segments::keys::Window;

    #[tokio::test]
    async fn compacted_day_is_listed_until_its_series_are_deleted() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let engine = Engine::open(EngineOptions::new(dir.path()), &mut Registry::default()).expect("opened");
        let tenant = TenantId::new("demo").expect("valid");
        for shard in (0..3).map(ShardId) {
            let mut batch = ShardBatch::new(tenant.clone(), shard);
            for pod in 0..20 {
                let labels = Labels::from_pairs([("pod", &*pod.to_string())]).expect("valid");
                batch.push_series(Fingerprint::of(&tenant, labels.as_encoded()));
                (1..8)
                    .for_each(|time| batch.push_sample(Sample { timestamp: TimestampMs(time), value: 1.0 }));
                batch.labels.push((pod, labels));
            }
            engine.append(vec![Arc::new(batch)]).await.expect("appended");
        }
        engine.flush().expect("flushed");
        engine.maintain(TimestampMs(2 * Span::Day.ms())).expect("compacted");
        let files = std::fs::read_dir(dir.path().join("rocks")).expect("listed").flatten();
        let logs = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
        assert_eq!(
            logs.map(|file| file.metadata().expect("exists").len()).sum::<u64>(),
            0,
            "rows are compressed"
        );
        let (store, day) = (engine.store(), Day::of(Window::of(1).expect("in range")));
        let shards =
            || store.rocks.day_row(&DayRows::new(day, ALL_SHARDS, &tenant).pair("pod", "7")).expect("read");
        assert_eq!(shards(), (0..3).collect());
        let (start, end) = (TimestampMs(0), TimestampMs(9));
        let all = Selection { tenant: tenant.clone(), matchers: Vec::new(), start, end, windows: None };
        let is_listed =
            || ListedDays::default().include(store, (&store.shard(ShardId(1)), day), &all).expect("read");
        assert!(is_listed());

        // A late sample of a known series leaves the lists valid, and a new series is added to them.
        for (pod, is_known) in [("7", true), ("late", false)] {
            let mut batch = ShardBatch::new(tenant.clone(), ShardId(1));
            let labels = Labels::from_pairs([("pod", pod)]).expect("valid");
            batch.push_series(Fingerprint::of(&tenant, labels.as_encoded()));
            batch.push_sample(Sample { timestamp: TimestampMs(8), value: 1.0 });
            batch.labels.push((0, labels));
            engine.append(vec![Arc::new(batch)]).await.expect("appended");
            engine.flush().expect("flushed");
            assert_eq!(is_listed(), is_known);
        }
        engine.maintain(TimestampMs(2 * Span::Day.ms())).expect("listed");
        assert_eq!(store.shard(ShardId(1)).segments_and_tombstones().0.len(), 2);
        assert!(is_listed());
        let late = store.rocks.day_row(&DayRows::new(day, ALL_SHARDS, &tenant).pair("pod", "late"));
        assert_eq!(late.expect("read"), [1].into());

        engine.delete_series(&all).expect("deleted");
        engine.clean_tombstones().expect("compacted");
        assert!(shards().is_empty());
    }
}
