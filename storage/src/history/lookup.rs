//! Reads what a shard already has of the series of an import.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::varint::put_varint;
use saturn_model::{
    Fingerprint, Labels, METRIC_NAME, Selection, SeriesColumns, ShardId, TenantId, is_retraction,
    is_stale_nan,
};

use crate::engine::options::ReadLimits;
use crate::engine::store::Store;
use crate::error::{StorageError, check_cancelled};
use crate::head::shard::Shard;
use crate::history::columns::{ColumnCodec, put_bytes};
use crate::read::{self, Scan, SeriesStream};
use crate::rocks::CacheHint;
use crate::segments::compaction::plan;
use crate::segments::day_rows::{Day, DayRows};
use crate::segments::keys::{CompactionScope, Segment, SeriesKey, Span, Window};
use crate::segments::{days, disk_index};
use crate::wire::Reader;

/// An import knows the series of this many of the tenant's days on each side of its own.
const NEIGHBOR_DAYS: usize = 8;
/// It looks for those among this many days.
const SEARCHED_DAYS: usize = 64;
/// The cache may hold this many times the series that one day needs, because several days are imported at once.
const CACHE_FACTOR: u64 = 4;

/// Identifies a series. Keys sort in the order of segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryKey(pub [u8; 20]);

impl HistoryKey {
    /// The key of a tenant's series.
    pub fn new(tenant: &TenantId, labels: &Labels) -> Self {
        Self(SeriesKey::new(labels.metric_name(), Fingerprint::of(tenant, labels.as_encoded())).0)
    }

    /// The fingerprint of the series.
    pub fn fingerprint(self) -> Fingerprint {
        SeriesKey(self.0).fingerprint()
    }
}

/// A request for the stored samples of some series.
#[derive(Clone, Debug)]
pub struct HistoryLookup {
    /// The tenant of the series.
    pub tenant: TenantId,
    /// A time range within one day.
    pub times: RangeInclusive<i64>,
    /// Whether to find the nearest values outside of that range.
    pub with_neighbors: bool,
}

/// The result of a [`HistoryLookup`] in one shard.
#[derive(Debug, Default)]
pub struct StoredHistory {
    /// Parallel to the requested series. Empty if the shard has none of them.
    pub series: Vec<StoredSeries>,
    /// The number of the tenant's series on that day.
    pub series_of_day: u64,
    /// Whether imports must wait for compaction.
    pub is_backlogged: bool,
}

/// What a shard has of one series.
#[derive(Clone, Debug, Default)]
pub struct StoredSeries {
    /// For [`StoredSeries::decode`]. Empty without samples. Equal samples have equal bytes.
    pub samples: Vec<u8>,
    /// The last value before the time range.
    pub before: Option<f64>,
    /// The first value after it.
    pub after: Option<f64>,
    /// Whether the series is in memory, because a client writes to it.
    pub is_live: bool,
}

impl StoredSeries {
    fn encode(codec: &mut ColumnCodec, series: &SeriesColumns) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, &codec.encode(series));
        for omitted in [&series.omitted, &series.histograms.omitted] {
            put_varint(&mut out, omitted.counts.len() as u64);
            omitted.counts.iter().for_each(|count| put_varint(&mut out, (*count).into()));
        }
        out
    }

    /// Decodes samples with the counts of those that downsampling has omitted. Returns `None` if they are damaged.
    pub fn decode(codec: &mut ColumnCodec, bytes: &[u8]) -> Option<SeriesColumns> {
        if bytes.is_empty() {
            return Some(SeriesColumns::default());
        }

        let mut reader = Reader::new(bytes);
        let mut series = codec.decode(reader.bytes()?, usize::MAX)?;
        for omitted in [&mut series.omitted, &mut series.histograms.omitted] {
            for _ in 0..reader.count()? {
                omitted.counts.push(u32::try_from(reader.varint()?).ok()?);
            }
        }
        Some(series)
    }
}

/// The day that contains a time.
pub(crate) fn day_at(time_ms: i64) -> Result<CompactionScope, StorageError> {
    let invalid = || StorageError::Invalid { reason: format!("timestamp {time_ms} is out of range") };
    Window::of(time_ms).map(CompactionScope::day_of).ok_or_else(invalid)
}

/// A tenant's series in the segments of one day.
fn series_of_day(
    store: &Store,
    tenant: &TenantId,
    day: &[Arc<Segment>],
) -> Result<RoaringBitmap, StorageError> {
    let Some(first) = day.first() else { return Ok(RoaringBitmap::new()) };
    store.rocks.day_row(&DayRows::new(Day::of(first.key.window), first.key.shard, tenant).all())
}

/// A tenant's series on the days around one day.
fn series_around(
    store: &Store,
    tenant: &TenantId,
    segments: &[Arc<Segment>],
    day: CompactionScope,
) -> Result<RoaringBitmap, StorageError> {
    let (mut earlier, later): (Vec<_>, Vec<_>) = days::by_day(segments).partition(|(other, _)| *other < day);
    earlier.reverse();

    let mut all = RoaringBitmap::new();
    for side in [earlier, later] {
        let days = side.iter().take(SEARCHED_DAYS).map(|(_, day)| series_of_day(store, tenant, day));
        for series in
            days.filter(|series| !series.as_ref().is_ok_and(RoaringBitmap::is_empty)).take(NEIGHBOR_DAYS)
        {
            all |= series?;
        }
    }
    Ok(all)
}

/// The ordinals of each series: all that it has in memory and on this day, and usually those of other days.
pub(crate) fn ordinals_of(
    store: &Store,
    shard: &Shard,
    tenant: &TenantId,
    day: CompactionScope,
    series: &[Fingerprint],
) -> Result<Vec<Vec<u32>>, StorageError> {
    // In this order, a series that is evicted in between is found on disk.
    let mut found: Vec<Vec<u32>> =
        series.iter().map(|series| Vec::from_iter(shard.ordinal_of(*series))).collect();
    let (segments, _) = shard.segments_and_tombstones();
    let mut wanted = series_of_day(store, tenant, days::within(&segments, day))?;

    store.known_series.with(tenant, shard.id, |known| {
        if !known.days.contains(&day.window) {
            wanted |= series_around(store, tenant, &segments, day)?;
            if known.loaded.len() > CACHE_FACTOR * wanted.len() {
                known.retain(&wanted);
            }
        }

        wanted.remove_run_compression();
        for (key, ordinal) in
            disk_index::in_key_order(store, shard, &(wanted - &known.loaded), CacheHint::ReadOnce)?
        {
            known.insert(key.fingerprint(), ordinal);
        }
        known.days.insert(day.window);

        for (ordinals, series) in found.iter_mut().zip(series) {
            let in_memory = ordinals.first().copied();
            ordinals.extend(known.ordinals(*series).filter(|ordinal| Some(*ordinal) != in_memory));
        }
        Ok(found)
    })
}

/// See `Engine::stored_history`.
pub(crate) fn stored(
    store: &Store,
    shard: ShardId,
    lookup: &HistoryLookup,
    keys: &[HistoryKey],
    bytes_max: u64,
) -> Result<StoredHistory, StorageError> {
    let Some(shard) = store.existing_shard(shard) else { return Ok(StoredHistory::default()) };
    let day = day_at(*lookup.times.start())?;
    let fingerprints: Vec<Fingerprint> = keys.iter().map(|key| key.fingerprint()).collect();
    let ordinals = ordinals_of(store, &shard, &lookup.tenant, day, &fingerprints)?;

    let mut reader = SeriesReader { store, shard: &shard, series: Vec::new() };
    for (key, ordinals) in keys.iter().zip(ordinals) {
        reader.series.extend(ordinals.into_iter().map(|ordinal| (SeriesKey(key.0), ordinal)));
    }
    reader.series.sort_unstable();

    let mut found: HashMap<Fingerprint, StoredSeries> = HashMap::new();
    let mut codec = ColumnCodec::default();
    let mut bytes = 0;
    reader.read(lookup.times.clone(), |fingerprint, series| {
        let stored = found.entry(fingerprint).or_default();
        stored.samples = StoredSeries::encode(&mut codec, series);
        stored.is_live = shard.ordinal_of(fingerprint).is_some();
        bytes += stored.samples.len() as u64;
        if bytes > bytes_max { Err(StorageError::TooManyBytes { max: bytes_max }) } else { Ok(()) }
    })?;

    if lookup.with_neighbors {
        for (fingerprint, value) in reader.clone().nearest_values(Side::Before, &lookup.times)? {
            found.entry(fingerprint).or_default().before = Some(value);
        }
        for (fingerprint, value) in reader.nearest_values(Side::After, &lookup.times)? {
            found.entry(fingerprint).or_default().after = Some(value);
        }
    }

    let (segments, _) = shard.segments_and_tombstones();
    let listed = if found.is_empty() { &[][..] } else { &fingerprints };
    Ok(StoredHistory {
        series: listed.iter().map(|series| found.remove(series).unwrap_or_default()).collect(),
        series_of_day: series_of_day(store, &lookup.tenant, days::within(&segments, day))?.len(),
        is_backlogged: plan::is_backlogged(store, &shard),
    })
}

#[derive(Clone, Copy, PartialEq)]
enum Side {
    Before,
    After,
}

/// Reads some series of a shard.
#[derive(Clone)]
struct SeriesReader<'a> {
    store: &'a Store,
    shard: &'a Arc<Shard>,
    /// In segment order.
    series: Vec<(SeriesKey, u32)>,
}

impl SeriesReader<'_> {
    fn ordinals(&self) -> RoaringBitmap {
        self.series.iter().map(|(_, ordinal)| *ordinal).collect()
    }

    fn read(
        &self,
        times: RangeInclusive<i64>,
        mut each: impl FnMut(Fingerprint, &SeriesColumns) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let ordinals = self.ordinals();
        let present = self.shard.head.lock().present(&ordinals, *times.start(), *times.end());
        let series = self.series.iter().filter(|(_, ordinal)| present.contains(*ordinal)).copied().collect();

        let mut scan = Scan::new(self.store, Arc::clone(self.shard), series, times, CacheHint::ReadOnce)
            .without_labels();
        let mut columns = SeriesColumns::default();
        while let Some(fingerprint) = scan.next_into(&mut columns)? {
            check_cancelled()?;
            each(fingerprint, &columns)?;
        }
        Ok(())
    }

    /// The nearest float of each series on one side of a time range.
    fn nearest_values(
        mut self,
        side: Side,
        times: &RangeInclusive<i64>,
    ) -> Result<HashMap<Fingerprint, f64>, StorageError> {
        let (segments, _) = self.shard.segments_and_tombstones();
        let ordinals = self.ordinals();
        let with_series = segments.iter().filter(|segment| !segment.ordinals.is_disjoint(&ordinals));

        // Each piece of time ends with a day in which the series have segments. The last one has the rest of the head.
        let ends = with_series.map(|segment| CompactionScope::of(Span::Day, segment).end());
        let mut edges: Vec<i64> =
            ends.chain([i64::MIN, *times.start(), *times.end() + 1, i64::MAX]).collect();
        edges.retain(|edge| if side == Side::Before { edge <= times.start() } else { edge > times.end() });
        edges.sort_unstable();
        edges.dedup();
        let mut pieces: Vec<_> = edges.windows(2).map(|pair| pair[0]..=pair[1] - 1).collect();
        if side == Side::Before {
            pieces.reverse();
        }

        let mut nearest = HashMap::new();
        for piece in pieces {
            let mut done = HashSet::new();
            self.read(piece, |fingerprint, series| {
                let mut values =
                    series.values.iter().filter(|value| !is_stale_nan(**value) && !is_retraction(**value));
                let value = if side == Side::Before { values.next_back() } else { values.next() };
                nearest.extend(value.map(|value| (fingerprint, *value)));
                done.insert(fingerprint);
                Ok(())
            })?;

            self.series.retain(|(key, _)| !done.contains(&key.fingerprint()));
            if self.series.is_empty() {
                break;
            }
        }
        Ok(nearest)
    }
}

/// See `Engine::count_samples`.
pub(crate) fn count_samples(
    store: &Store,
    shard: ShardId,
    selection: &Selection,
) -> Result<BTreeMap<String, u64>, StorageError> {
    let limits = ReadLimits { series_max: usize::MAX, bytes_max: u64::MAX };
    let stream = SeriesStream::open(
        read::SeriesReader::new(store, selection, Some(&[METRIC_NAME]), limits),
        shard,
        None,
    )?;

    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    stream.for_each(|_, series| {
        let omitted = series.omitted.counts.iter().chain(&series.histograms.omitted.counts);
        let samples = series.len() as u64 + omitted.map(|count| u64::from(*count)).sum::<u64>();
        *counts.entry(series.labels.metric_name().to_owned()).or_default() += samples;
        if check_cancelled().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;

    check_cancelled()?;
    Ok(counts)
}
