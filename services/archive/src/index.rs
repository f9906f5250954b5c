//! The archive index in each shard's Raft group, and the names of archived objects.
//!
//! ```text
//! archive/objects/KEY      an object, as JSON
//! archive/replaced/NAME    when an object was replaced, in Unix milliseconds
//! archive/deletions/KEY    a recent deletion, or one that is not yet applied to some objects, as JSON
//! archive/changed          the revision of the latest change that added no object
//! archive/expired          the times of each tenant that are beyond its retention, as JSON
//! archive/listed           the latest revision with a catalogue
//! ```
//!
//! Keys are `day/2026-12-22`, `window/2026-12-22T04`, `rows` (all other entries of the shard store) and
//! `cluster` (tenants and API keys, in shard 0).
//!
//! In the bucket:
//!
//! ```text
//! owner/000001                                          which cluster writes here; the last one counts
//! shards/0017/KEY.CLUSTER-TERM-RANDOM                   an object
//! shards/0017/catalogue/000000042                       all objects of the shard, as of a revision
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use saturn_model::{Selection, ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{ArchiveDeletion, ArchiveIndex, ArchivedObject, ClusterId, Deletion};
use saturn_storage::KeyValue;

/// A write to one entry of a shard store, the key-value state of the shard's Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreWrite {
    /// The entry's key.
    pub key: Vec<u8>,
    /// The new value; `None` removes the entry.
    pub value: Option<Vec<u8>>,
}

/// The deletions in a shard's record. They are copied to the shard store before they leave the record.
#[derive(Clone, Debug, Default)]
pub struct ShardDeletions {
    /// The number of the last deletion.
    pub through: u64,
    /// The deletions that the record still lists.
    pub unsettled: Vec<Deletion>,
}

/// The common prefix of the archive's keys in the shard store.
pub const PREFIX: &str = "archive/";
const OBJECTS: &str = "archive/objects/";
const REPLACED: &str = "archive/replaced/";
pub(crate) const CHANGED: &str = "archive/changed";
pub(crate) const LISTED: &str = ArchiveIndex::LISTED_KEY;

/// The length of a day in milliseconds.
pub const DAY_MS: i64 = 24 * 3_600_000;
/// The index key of the object with all other entries of the shard store.
pub(crate) const SHARD_STORE: &str = "rows";
/// The index key of the object with the cluster's settings.
pub(crate) const CLUSTER: &str = "cluster";
/// The directory of the objects that name the cluster which owns the bucket.
pub(crate) const OWNERS: &str = "owner";

/// The time range of an archived object: a day or a 2 h window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ArchiveSpan {
    /// The first millisecond of the span.
    pub start: TimestampMs,
    /// The first millisecond after the span.
    pub end: TimestampMs,
}

impl ArchiveSpan {
    /// The day that begins at `start`.
    pub fn day(start: i64) -> Self {
        Self { start: TimestampMs(start), end: TimestampMs(start + DAY_MS) }
    }

    pub(crate) fn window(start: i64) -> Self {
        Self { start: TimestampMs(start), end: TimestampMs(start + WINDOW_MS) }
    }

    /// Whether the span is a day, and not a 2 h window.
    pub fn is_day(self) -> bool {
        self.end.0 - self.start.0 == DAY_MS
    }

    /// The sample times.
    pub fn range(self) -> Range<i64> {
        self.start.0..self.end.0
    }

    /// The span's key in the index.
    pub fn key(self) -> String {
        let time = jiff::Timestamp::from_millisecond(self.start.0).unwrap_or_default();
        if self.is_day() {
            format!("day/{}", time.strftime("%Y-%m-%d"))
        } else {
            format!("window/{}", time.strftime("%Y-%m-%dT%H"))
        }
    }

    /// Parses an index key. Returns `None` if the key does not name an object with samples.
    pub fn of_key(key: &str) -> Option<Self> {
        let time = |text: String| text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond);
        match key.split_once('/')? {
            ("day", day) => time(format!("{day}T00:00:00Z")).map(Self::day),
            ("window", hour) => time(format!("{hour}:00:00Z")).map(Self::window),
            _ => None,
        }
    }
}

/// Builds the index from the entries of a shard store. Entries that do not parse come from another version
/// and are ignored.
pub fn read_index(entries: &[KeyValue]) -> ArchiveIndex {
    let mut index = ArchiveIndex::default();
    for (key, value) in entries {
        let Ok(key) = std::str::from_utf8(key) else { continue };
        let number = || std::str::from_utf8(value).ok()?.parse::<i64>().ok();
        if let Some(key) = key.strip_prefix(OBJECTS) {
            let object = serde_json::from_slice::<ArchivedObject>(value).ok();
            index.objects.extend(object.map(|object| (key.to_owned(), object)));
        } else if let Some(name) = key.strip_prefix(REPLACED) {
            index.replaced.extend(number().map(|at_ms| (name.to_owned(), at_ms)));
        } else if let Some(key) = key.strip_prefix(ArchiveDeletion::KEY_PREFIX) {
            index
                .deletions
                .extend(serde_json::from_slice(value).ok().map(|deletion| (key.to_owned(), deletion)));
        } else if key == CHANGED {
            index.changed = number().and_then(|changed| u64::try_from(changed).ok()).unwrap_or(0);
        } else if key == LISTED {
            index.listed = number().and_then(|listed| u64::try_from(listed).ok()).unwrap_or(0);
        }
    }
    index
}

/// Adds the deletions that are still in the shard's record.
pub fn with_deletions(mut index: ArchiveIndex, deletions: &ShardDeletions) -> ArchiveIndex {
    for deletion in deletions.unsettled.iter().map(ArchiveDeletion::from) {
        index.deletions.entry(deletion.key()).or_insert(deletion);
    }
    index
}

/// The objects that may have samples of a time range.
pub(crate) fn objects_in(index: &ArchiveIndex, range: Range<i64>) -> Vec<(ArchiveSpan, &ArchivedObject)> {
    let mut objects = Vec::new();
    for day in (range.start.div_euclid(DAY_MS)..=(range.end - 1).div_euclid(DAY_MS)).map(|day| day * DAY_MS) {
        let windows = (0..DAY_MS / WINDOW_MS).map(|window| ArchiveSpan::window(day + window * WINDOW_MS));
        let spans = windows
            .chain([ArchiveSpan::day(day)])
            .filter(|span| span.start.0 < range.end && range.start < span.end.0);
        objects.extend(spans.filter_map(|span| Some((span, index.objects.get(&span.key())?))));
    }
    objects
}

/// The day of a span if that has an object, and otherwise the span. A day and its late samples are used together.
pub(crate) fn with_late_objects(index: &ArchiveIndex, span: ArchiveSpan) -> ArchiveSpan {
    let day = ArchiveSpan::day(span.start.0.div_euclid(DAY_MS) * DAY_MS);
    if index.objects.contains_key(&day.key()) { day } else { span }
}

/// All objects with samples.
pub fn sample_objects(index: &ArchiveIndex) -> impl Iterator<Item = (ArchiveSpan, &ArchivedObject)> {
    index.objects.iter().filter_map(|(key, object)| Some((ArchiveSpan::of_key(key)?, object)))
}

/// The selections of a deletion that apply to an object.
pub(crate) fn selections_for<'d>(
    deletion: &'d ArchiveDeletion,
    span: ArchiveSpan,
    object: &ArchivedObject,
) -> impl Iterator<Item = &'d Selection> + use<'d> {
    let applies = deletion.applies_to(object);
    deletion
        .selections
        .iter()
        .filter(move |selection| applies && selection.start < span.end && span.start <= selection.end)
}

/// The deletions since an object was written.
pub(crate) fn pending_deletions(
    index: &ArchiveIndex,
    span: ArchiveSpan,
    object: &ArchivedObject,
) -> Vec<Selection> {
    index.deletions.values().flat_map(|deletion| selections_for(deletion, span, object)).cloned().collect()
}

/// Returns a copy of the deletion with the list of objects that may still contain its samples.
pub(crate) fn with_objects(index: &ArchiveIndex, deletion: &ArchiveDeletion) -> ArchiveDeletion {
    if deletion.is_finished() {
        return deletion.clone();
    }
    let affected = sample_objects(index)
        .filter(|(span, object)| selections_for(deletion, *span, object).next().is_some());
    ArchiveDeletion {
        objects: Some(affected.map(|(_, object)| object.revision).collect()),
        ..deletion.clone()
    }
}

/// The write that stores or removes a deletion.
pub(crate) fn deletion_write(key: &str, deletion: Option<&ArchiveDeletion>) -> StoreWrite {
    let value = deletion.map(|deletion| serde_json::to_vec(deletion).expect("plain data can be written"));
    StoreWrite { key: format!("{}{key}", ArchiveDeletion::KEY_PREFIX).into_bytes(), value }
}

/// The write that requests a catalogue of this revision.
pub(crate) fn changed_write(revision: u64) -> StoreWrite {
    StoreWrite { key: CHANGED.into(), value: Some(revision.to_string().into_bytes()) }
}

/// Replaces the object under a key in the index, and returns the corresponding writes. `None` removes the
/// object without a replacement.
pub(crate) fn replace(
    index: &mut ArchiveIndex,
    (key, object): (&str, Option<ArchivedObject>),
    now_ms: i64,
) -> Vec<StoreWrite> {
    let mut entries = Vec::new();
    let write = |key: String, value: Option<Vec<u8>>| StoreWrite { key: key.into_bytes(), value };
    let json = object.as_ref().map(|object| serde_json::to_vec(object).expect("plain data can be written"));
    entries.push(write(format!("{OBJECTS}{key}"), json));
    let before = match object {
        Some(object) => index.objects.insert(key.to_owned(), object),
        None => index.objects.remove(key),
    };
    if let Some(before) = before {
        entries.push(replaced_write(&before.name, now_ms));
        index.replaced.insert(before.name, now_ms);
    }
    entries
}

/// The write that records which revision has a catalogue.
pub fn listed_write(revision: u64) -> StoreWrite {
    StoreWrite { key: LISTED.into(), value: Some(revision.to_string().into_bytes()) }
}

/// The write that removes a replaced object from the index, after the object was deleted.
pub(crate) fn remove_replaced_write(name: &str) -> StoreWrite {
    StoreWrite { key: format!("{REPLACED}{name}").into_bytes(), value: None }
}

/// The write that makes the cleanup delete an object a week after `at_ms`.
pub(crate) fn replaced_write(name: &str, at_ms: i64) -> StoreWrite {
    StoreWrite { key: format!("{REPLACED}{name}").into_bytes(), value: Some(at_ms.to_string().into_bytes()) }
}

/// The writes that turn one index into another. Every prefix of them leaves the revisions of `old`.
pub(crate) fn writes_between(old: &ArchiveIndex, new: &ArchiveIndex) -> Vec<StoreWrite> {
    fn changed<'a, V: PartialEq>(
        old: &'a BTreeMap<String, V>,
        new: &'a BTreeMap<String, V>,
    ) -> impl Iterator<Item = (&'a String, Option<&'a V>)> {
        let removed = old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key, None));
        let added = new
            .iter()
            .filter(|(key, value)| old.get(*key) != Some(value))
            .map(|(key, value)| (key, Some(value)));
        added.chain(removed)
    }

    let mut writes = Vec::new();
    writes
        .extend(changed(&old.deletions, &new.deletions).map(|(key, deletion)| deletion_write(key, deletion)));
    for (key, object) in changed(&old.objects, &new.objects) {
        writes.extend(replace(&mut ArchiveIndex::default(), (key, object.cloned()), 0));
    }
    for (name, at_ms) in changed(&old.replaced, &new.replaced) {
        writes.push(at_ms.map_or_else(|| remove_replaced_write(name), |at_ms| replaced_write(name, *at_ms)));
    }
    writes.extend([listed_write(new.listed), changed_write(new.changed)]);
    writes
}

/// The directory of a shard's objects and catalogues.
pub fn shard_directory(shard: ShardId) -> String {
    format!("shards/{:04}", shard.0)
}

/// Generates a unique object name.
pub(crate) fn new_name(shard: ShardId, key: &str, (cluster, term): (ClusterId, u64)) -> String {
    let random = uuid::Uuid::new_v4().simple().to_string();
    format!("{}/{key}.{}-{term}-{}", shard_directory(shard), tag(cluster), &random[..12])
}

/// The Raft term in which `cluster` uploaded an object, or 0 if another cluster uploaded it. Returns `None`
/// for names of another form.
pub(crate) fn term_of(name: &str, cluster: ClusterId) -> Option<u64> {
    let (of_cluster, rest) = name.rsplit_once('.')?.1.split_once('-')?;
    let term = rest.split_once('-')?.0.parse().ok()?;
    Some(if of_cluster == tag(cluster) { term } else { 0 })
}

fn tag(cluster: ClusterId) -> String {
    cluster.0.simple().to_string()[..8].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_encode_their_time_range() {
        let start = 1_766_361_600_000;
        for (span, key) in [
            (ArchiveSpan::day(start), "day/2025-12-22"),
            (ArchiveSpan::window(start + 4 * 3_600_000), "window/2025-12-22T04"),
        ] {
            assert_eq!((span.key().as_str(), ArchiveSpan::of_key(key)), (key, Some(span)));
        }
        assert_eq!(
            [ArchiveSpan::of_key("rows"), ArchiveSpan::of_key("day/x"), ArchiveSpan::of_key("cluster")],
            [None; 3]
        );
    }

    #[test]
    fn names_identify_the_uploader() {
        let [own, other] = [1_u128 << 100, 1 << 110].map(|id| ClusterId(uuid::Uuid::from_u128(id)));
        let name = new_name(ShardId(17), "day/2025-12-22", (own, 42));
        assert!(
            name.starts_with("shards/0017/day/2025-12-22.")
                && name != new_name(ShardId(17), "day/2025-12-22", (own, 42))
        );
        assert_eq!([term_of(&name, own), term_of(&name, other)], [Some(42), Some(0)]);
        assert_eq!(term_of("shards/0017/catalogue/000000003", own), None);
    }

    #[test]
    fn index_round_trips_through_store_entries() {
        let object =
            |revision| ArchivedObject { name: format!("o{revision}"), revision, ..Default::default() };
        let (mut index, mut entries) = (ArchiveIndex::default(), BTreeMap::new());
        let mut write = |changed: Vec<StoreWrite>| {
            for StoreWrite { key, value } in changed {
                match value {
                    Some(value) => entries.insert(key, value),
                    None => entries.remove(&key),
                };
            }
            read_index(&entries.clone().into_iter().collect::<Vec<_>>())
        };
        assert_eq!(write(replace(&mut index, ("a", Some(object(1))), 5)), index);
        assert_eq!(write(replace(&mut index, ("a", Some(object(2))), 6)), index);
        assert_eq!((index.objects.len(), index.replaced["o1"]), (1, 6));
        index.listed = 2;
        assert_eq!(write(vec![listed_write(2)]), index);
        assert_eq!(write(replace(&mut index, ("a", None), 7)), index);
        index.replaced.remove("o1");
        assert_eq!(write(vec![remove_replaced_write("o1")]), index);
        assert!(index.objects.is_empty() && index.replaced.contains_key("o2"));
    }
}
