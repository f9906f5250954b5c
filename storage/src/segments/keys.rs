//! Keys and rows of the RocksDB column families. `docs/internals/data-format.md` shows the same tables.
//!
//! Numbers in keys are big-endian, so that RocksDB's order of bytes is the order of numbers; numbers in
//! values are little-endian.
//!
//! `data`: one row per page (`page.rs`), written by ingesting table files, never by a put.
//!
//! | key field | bytes | content |
//! |---|---|---|
//! | window | 4 | number of the segment's first 2 h window (may be negative), plus 2^31 |
//! | segment | 8 | number of the flush or compaction |
//! | shard | 2 | |
//! | series | 20 | [`SeriesKey`] of the page's last chunk, so that a search forwards finds the page |
//! | part | 2 | of the page's last chunk: 0, or higher if the series has several chunks |
//!
//! Window and segment come first, because a flush or compaction writes one table file per window for all
//! shards. So these files never overlap, all lie in RocksDB's last level, and are removed as whole files. In
//! rows of `data`, only the segment's number differs between replicas.
//!
//! `index`: one row per series, and the rows of its days (`day_rows.rs`).
//!
//! | key field | bytes | | value field | bytes |
//! |---|---|---|---|---|
//! | `s` | 1 | | fingerprint | 16 |
//! | shard | 2 | | tenant length, tenant | 1 + n |
//! | ordinal | 4 | | encoded labels | rest |
//!
//! `meta`: the live segments and other engine state.
//!
//! | key | value |
//! |---|---|
//! | `v` | u32: version of the format, 6; version 5 had no `k`, version 4 had no `d`, version 3 no byte for the span |
//! | `n` | u64: number of the next flush, compaction or tombstone; numbers are never reused |
//! | `w` | u64: number of the first WAL file that replay needs |
//! | `q` | u64: number of the last synced write (`rocks/write_counter.rs`) |
//! | `g`, window (4), segment (8), shard (2) | u64 samples, i64 first time, i64 last time, serialised roaring bitmap of the ordinals, [`Span`] (1, a missing one is 0; 128 is added if the segment is downsampled, and 64 and 32 for its [`SegmentFlags`]) |
//! | `k`, [`Tier`] (1), window (4), segment (8), shard (2) | as `g`: a [`TierSegment`] |
//! | `t`, shard (2), number (8) | i64 first time, i64 last time, serialised roaring bitmap of the ordinals: a [`Tombstone`] |
//! | `d`, shard (2) | u64: the last deletion that the shard's replicas agreed on and that this node has applied |
//! | `o`, shard (2) | u32: ordinals below it are never assigned again |
//! | `r`, shard (2) | u32 ordinals assigned before the last flush, serialised roaring bitmap of the series in memory then |
//!
//! `default`: the [checksums](Segment::checksums) of a live segment, as u64 each, under the key of its row in
//! `meta`. Earlier releases do not read this family, so they can open the directory after a rollback.

use std::sync::Arc;

use roaring::RoaringBitmap;
pub(crate) use saturn_model::WINDOW_MS;
use saturn_model::{Fingerprint, Labels, ShardId, TenantId, Tier};

use crate::wire::Reader;

/// Version of everything in the data directory.
pub(crate) const FORMAT_VERSION: u32 = 7;
/// The version of the last release. A directory keeps it for as long as its node may be rolled back.
pub(crate) const FORMAT_VERSION_ROLLBACK: u32 = 6;
/// The oldest readable version. Its rows have the same meaning.
pub(crate) const FORMAT_VERSION_MIN: u32 = 3;
/// The finest resolution of checksums, in milliseconds.
pub(crate) const MINUTE_MS: i64 = 60_000;
/// Length of a key of `data`.
pub(crate) const DATA_KEY_BYTES: usize = 36;

pub(crate) const META_VERSION: &[u8] = b"v";
pub(crate) const META_NEXT_SEGMENT: &[u8] = b"n";
pub(crate) const META_REPLAY_FROM: &[u8] = b"w";
pub(crate) const META_WRITES: &[u8] = b"q";
pub(crate) const META_SEGMENT: u8 = b'g';
pub(crate) const META_TIER_SEGMENT: u8 = b'k';
pub(crate) const META_TOMBSTONE: u8 = b't';
pub(crate) const META_DELETED: u8 = b'd';
pub(crate) const META_ORDINALS: u8 = b'o';
pub(crate) const META_RESIDENT: u8 = b'r';
pub(crate) const INDEX_SERIES: u8 = b's';
/// Flag in the span byte of a downsampled segment.
const DOWNSAMPLED: u8 = 0x80;
const HAS_SKETCHES: u8 = 0x40;
const LACKS_DAYS: u8 = 0x20;

/// A 2 h window, numbered so that unsigned order is the order of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Window(pub(crate) u32);

impl Window {
    /// The window that holds a time in milliseconds; `None` beyond some 490,000 years around 1970.
    pub(crate) fn of(timestamp: i64) -> Option<Self> {
        let number = i32::try_from(timestamp.div_euclid(WINDOW_MS)).ok()?;
        // Every window has a whole span around it.
        let in_range =
            number.unsigned_abs() <= i32::MAX.unsigned_abs() - Span::Days32.windows().unsigned_abs();
        in_range.then(|| Self::numbered(number))
    }

    fn numbered(number: i32) -> Self {
        Self(number.cast_unsigned() ^ 1 << 31)
    }

    /// The number of windows since 1970.
    pub(crate) fn number(self) -> i32 {
        (self.0 ^ 1 << 31).cast_signed()
    }

    /// The window's first millisecond.
    pub(crate) fn start(self) -> i64 {
        self.end() - WINDOW_MS
    }

    /// The first millisecond after the window.
    pub(crate) fn end(self) -> i64 {
        (i64::from(self.number()) + 1) * WINDOW_MS
    }
}

/// The length of time that a segment covers: one window, or several that compaction has combined, aligned in
/// UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Span {
    /// One window, as written by a flush.
    Window,
    HalfDay,
    Day,
    /// 32 days. Only tier segments have this span.
    Days32,
}

impl Span {
    /// The number of windows in the span.
    pub(crate) fn windows(self) -> i32 {
        match self {
            Self::Window => 1,
            Self::HalfDay => 6,
            Self::Day => 12,
            Self::Days32 => 32 * 12,
        }
    }

    /// The length of the span in milliseconds.
    pub(crate) fn ms(self) -> i64 {
        i64::from(self.windows()) * WINDOW_MS
    }

    /// The length of time that each checksum of a segment covers, in milliseconds.
    pub(crate) fn checksum_ms(self) -> i64 {
        if self == Self::Window { MINUTE_MS } else { WINDOW_MS }
    }

    /// The first window of the span that `window` lies in.
    pub(crate) fn first_window(self, window: Window) -> Window {
        Window::numbered(window.number().div_euclid(self.windows()) * self.windows())
    }

    pub(crate) fn to_byte(self) -> u8 {
        match self {
            Self::Window => 0,
            Self::HalfDay => 1,
            Self::Day => 2,
            Self::Days32 => 3,
        }
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [] | [0] => Some(Self::Window),
            [1] => Some(Self::HalfDay),
            [2] => Some(Self::Day),
            [3] => Some(Self::Days32),
            _ => None,
        }
    }
}

/// The sort key of a series within a segment: the CRC-32C of the metric name, then the fingerprint, both
/// big-endian. It is the same on every replica, and the series of one metric are adjacent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SeriesKey(pub(crate) [u8; Self::BYTES]);

impl SeriesKey {
    pub(crate) const BYTES: usize = 20;

    pub(crate) fn new(metric_name: &str, fingerprint: Fingerprint) -> Self {
        let mut key = [0; Self::BYTES];
        key[..4].copy_from_slice(&crc32c::crc32c(metric_name.as_bytes()).to_be_bytes());
        key[4..].copy_from_slice(&fingerprint.0.to_be_bytes());
        Self(key)
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let bytes = self.0.last_chunk().expect("the key ends in 16 bytes of fingerprint");
        Fingerprint(u128::from_be_bytes(*bytes))
    }

    /// The hash of the metric name.
    pub(crate) fn metric_hash(&self) -> [u8; 4] {
        *self.0.first_chunk().expect("the key begins with a hash")
    }

    /// The length of the common prefix of two keys.
    pub(crate) fn common_prefix_len(&self, other: &Self) -> usize {
        self.0.iter().zip(&other.0).take_while(|(a, b)| a == b).count()
    }
}

/// A tombstone: hides the samples of some series in a time range, in all older segments. Samples that are
/// stored later stay visible, even in the same range.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Tombstone {
    pub(crate) shard: ShardId,
    /// Segments with lower numbers are affected.
    pub(crate) number: u64,
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    pub(crate) ordinals: RoaringBitmap,
}

impl Tombstone {
    /// Whether the tombstone may hide samples of the segment.
    pub(crate) fn affects(&self, segment: &Segment) -> bool {
        segment.key.segment < self.number
            && segment.touches(self.first_ms, self.last_ms)
            && !self.ordinals.is_disjoint(&segment.ordinals)
    }

    pub(crate) fn to_row(&self) -> (Vec<u8>, Vec<u8>) {
        let mut key = vec![META_TOMBSTONE];
        key.extend_from_slice(&self.shard.0.to_be_bytes());
        key.extend_from_slice(&self.number.to_be_bytes());
        let mut value = Vec::with_capacity(16 + self.ordinals.serialized_size());
        value.extend_from_slice(&self.first_ms.to_le_bytes());
        value.extend_from_slice(&self.last_ms.to_le_bytes());
        self.ordinals.serialize_into(&mut value).expect("writing to memory does not fail");
        (key, value)
    }

    pub(crate) fn from_row(key: &[u8], value: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(key.strip_prefix(&[META_TOMBSTONE])?);
        let shard = ShardId(reader.array().map(u16::from_be_bytes)?);
        let number = reader.array().map(u64::from_be_bytes)?;
        if !reader.is_empty() {
            return None;
        }
        let mut reader = Reader::new(value);
        let (first_ms, last_ms) = (reader.i64()?, reader.i64()?);
        let ordinals = RoaringBitmap::deserialize_from(reader.rest()).ok()?;
        Some(Self { shard, number, first_ms, last_ms, ordinals })
    }
}

/// Identifies a segment: the samples of one shard and span from one flush or compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SegmentKey {
    /// The first window of the segment's span.
    pub(crate) window: Window,
    pub(crate) segment: u64,
    pub(crate) shard: ShardId,
}

/// A live segment, as its `meta` row describes it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Segment {
    pub(crate) key: SegmentKey,
    pub(crate) span: Span,
    pub(crate) samples: u64,
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    /// The series that have a chunk in the segment.
    pub(crate) ordinals: RoaringBitmap,
    /// Whether the raw samples have been dropped and only downsampled data remains. The segment then has no
    /// rows in `data`.
    pub(crate) is_downsampled: bool,
    pub(crate) flags: SegmentFlags,
    /// The sums of the hashes of its raw samples: one for each [period](Span::checksum_ms), from that of the
    /// first sample to that of the last. Segments that earlier releases wrote have none.
    pub(crate) checksums: Option<Box<[u64]>>,
}

/// Those of a shard's ascending segments that may have samples from `start` to `end`, with their positions.
pub(crate) fn touching(
    segments: &[Arc<Segment>],
    start: i64,
    end: i64,
) -> impl Iterator<Item = (usize, &Arc<Segment>)> {
    let later =
        overlapping_from(segments, start).take_while(move |(_, segment)| segment.key.window.start() <= end);
    later.filter(move |(_, segment)| segment.touches(start, end))
}

/// A shard's ascending segments with their positions, without most of those whose span ends before `start`.
pub(crate) fn overlapping_from(
    segments: &[Arc<Segment>],
    start: i64,
) -> impl Iterator<Item = (usize, &Arc<Segment>)> {
    let first = segments.partition_point(|segment| segment.key.window.start() + Span::Day.ms() <= start);
    segments.iter().enumerate().skip(first)
}

/// Properties of a segment that nodes before metadata version 12 cannot read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentFlags {
    /// Of a day segment: its downsampled data was written with sketches.
    pub(crate) has_sketches: bool,
    /// Of a tier segment of 32 days: one of its series has a day without this tier.
    pub(crate) lacks_days: bool,
}

/// The number of a tier's segment that a compaction writes together with the day segment numbered `day`.
pub(crate) fn tier_number(tier: Tier, day: u64) -> u64 {
    day + 1 + u64::from(tier.to_byte())
}

/// A live segment with one tier's downsampled data for one day or 32 days. It is written by the compaction of
/// the day's segment or later, and has a higher number.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TierSegment {
    pub(crate) tier: Tier,
    pub(crate) segment: Arc<Segment>,
}

/// A series, as its `index` row describes it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SeriesRow {
    pub(crate) shard: ShardId,
    pub(crate) ordinal: u32,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) tenant: TenantId,
    pub(crate) labels: Labels,
}

impl SegmentKey {
    /// The first 14 bytes of all of the segment's keys in `data`.
    pub(crate) fn data_prefix(self) -> [u8; 14] {
        let mut prefix = [0; 14];
        prefix[..4].copy_from_slice(&self.window.0.to_be_bytes());
        prefix[4..12].copy_from_slice(&self.segment.to_be_bytes());
        prefix[12..].copy_from_slice(&self.shard.0.to_be_bytes());
        prefix
    }

    pub(crate) fn data_key(self, series: SeriesKey, part: u16) -> [u8; DATA_KEY_BYTES] {
        let mut key = [0; DATA_KEY_BYTES];
        key[..14].copy_from_slice(&self.data_prefix());
        key[14..34].copy_from_slice(&series.0);
        key[34..].copy_from_slice(&part.to_be_bytes());
        key
    }

    /// The key of the segment's row in `meta`.
    pub(crate) fn to_row_key(self) -> Vec<u8> {
        [[META_SEGMENT].as_slice(), &self.data_prefix()].concat()
    }

    /// An upper bound for the segment's keys in `data`.
    pub(crate) fn data_end(self) -> [u8; DATA_KEY_BYTES + 1] {
        let mut key = [0xff; DATA_KEY_BYTES + 1];
        key[..14].copy_from_slice(&self.data_prefix());
        key
    }

    /// Splits a key of `data` into segment, series and part.
    pub(crate) fn from_data_key(key: &[u8]) -> Option<(Self, SeriesKey, u16)> {
        let mut reader = Reader::new(key);
        let segment = Self::read(&mut reader)?;
        let series = SeriesKey(reader.array()?);
        let part = reader.array().map(u16::from_be_bytes)?;
        reader.is_empty().then_some((segment, series, part))
    }

    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let window = Window(reader.array().map(u32::from_be_bytes)?);
        let segment = reader.array().map(u64::from_be_bytes)?;
        let shard = ShardId(reader.array().map(u16::from_be_bytes)?);
        Some(Self { window, segment, shard })
    }
}

impl Segment {
    /// Whether the segment may have samples from `start` to `end`, both inclusive.
    pub(crate) fn touches(&self, start: i64, end: i64) -> bool {
        self.first_ms <= end && self.last_ms >= start
    }

    /// The first millisecond after the segment's span.
    pub(crate) fn end(&self) -> i64 {
        self.key.window.start() + self.span.ms()
    }

    /// The segment once only its downsampled data is left.
    pub(crate) fn without_raw_samples(&self) -> Self {
        Self { is_downsampled: true, samples: 0, checksums: None, ..self.clone() }
    }

    /// The checksums, each with the first millisecond of its period.
    pub(crate) fn timed_checksums(&self) -> impl Iterator<Item = (i64, u64)> {
        let period = self.span.checksum_ms();
        let starts = (self.first_ms.div_euclid(period)..).map(move |number| number * period);
        self.checksums.iter().flatten().zip(starts).map(|(sum, start)| (start, *sum))
    }

    /// The value of the segment's row in `default`.
    pub(crate) fn encode_checksums(&self) -> Option<Vec<u8>> {
        Some(self.checksums.as_ref()?.iter().flat_map(|sum| sum.to_le_bytes()).collect())
    }

    /// Sets the checksums from their encoding. Returns `None` if they do not fit the segment.
    pub(crate) fn decode_checksums(&mut self, bytes: &[u8]) -> Option<()> {
        let [first, last] = [self.first_ms, self.last_ms].map(|ms| ms.div_euclid(self.span.checksum_ms()));
        let (sums, []) = bytes.as_chunks() else { return None };
        let fits = !self.is_downsampled && i64::try_from(sums.len()) == Ok(last - first + 1);
        fits.then(|| self.checksums = Some(sums.iter().copied().map(u64::from_le_bytes).collect()))
    }

    pub(crate) fn to_row(&self) -> (Vec<u8>, Vec<u8>) {
        let key = self.key.to_row_key();
        let mut value = Vec::with_capacity(24 + self.ordinals.serialized_size());
        value.extend_from_slice(&self.samples.to_le_bytes());
        value.extend_from_slice(&self.first_ms.to_le_bytes());
        value.extend_from_slice(&self.last_ms.to_le_bytes());
        self.ordinals.serialize_into(&mut value).expect("writing to memory does not fail");
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let flags = flag(self.is_downsampled, DOWNSAMPLED)
            | flag(self.flags.has_sketches, HAS_SKETCHES)
            | flag(self.flags.lacks_days, LACKS_DAYS);
        value.push(self.span.to_byte() | flags);
        (key, value)
    }

    pub(crate) fn from_row(key: &[u8], value: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(key.strip_prefix(&[META_SEGMENT])?);
        let key = SegmentKey::read(&mut reader)?;
        if !reader.is_empty() {
            return None;
        }
        let mut reader = Reader::new(value);
        let (samples, first_ms, last_ms) = (reader.u64()?, reader.i64()?, reader.i64()?);
        let mut rest = reader.rest();
        let ordinals = RoaringBitmap::deserialize_from(&mut rest).ok()?;
        let has = |flag: u8| rest.first().is_some_and(|span| span & flag > 0);
        let is_downsampled = has(DOWNSAMPLED);
        let flags = SegmentFlags { has_sketches: has(HAS_SKETCHES), lacks_days: has(LACKS_DAYS) };
        let span =
            rest.iter().map(|span| span & !(DOWNSAMPLED | HAS_SKETCHES | LACKS_DAYS)).collect::<Vec<u8>>();
        let span = Span::from_bytes(&span)?;
        Some(Self { key, span, samples, first_ms, last_ms, ordinals, is_downsampled, flags, checksums: None })
    }
}

impl TierSegment {
    pub(crate) fn row_key(&self) -> Vec<u8> {
        [[META_TIER_SEGMENT, self.tier.to_byte()].as_slice(), &self.segment.key.data_prefix()].concat()
    }

    pub(crate) fn to_row(&self) -> (Vec<u8>, Vec<u8>) {
        (self.row_key(), self.segment.to_row().1)
    }

    /// The sort key of tier segments.
    pub(crate) fn order(&self) -> (Tier, Window, u64) {
        (self.tier, self.segment.key.window, self.segment.key.segment)
    }

    /// Removes some segments from a sorted list, and adds others.
    pub(crate) fn replace(list: &mut Vec<Self>, removed: &[Self], added: Vec<Self>) {
        list.retain(|tier_data| !removed.contains(tier_data));
        for new in added {
            list.insert(list.partition_point(|other| other.order() < new.order()), new);
        }
    }

    /// Whether this segment holds the downsampled data of a day segment: it was written with it, or by a
    /// later tier compaction.
    pub(crate) fn covers(&self, day: &Segment) -> bool {
        let SegmentKey { window, segment: number, .. } = self.segment.key;
        let belongs = match self.segment.span {
            Span::Days32 => number > day.key.segment,
            _ => number == tier_number(self.tier, day.key.segment),
        };
        belongs && day.span == Span::Day && self.segment.span.first_window(day.key.window) == window
    }

    /// The segments of one tier that cover a day segment. A series is in at most one of them. `tier_data`
    /// must be in [order](Self::order).
    pub(crate) fn of_day<'a>(
        tier_data: &'a [Self],
        kind: Tier,
        day: &Segment,
    ) -> impl Iterator<Item = &'a Self> {
        let of_span = |span: Span| {
            let window = span.first_window(day.key.window);
            let from = tier_data.partition_point(|tier_data| tier_data.order() < (kind, window, 0));
            tier_data[from..]
                .iter()
                .take_while(move |tier_data| (tier_data.tier, tier_data.segment.key.window) == (kind, window))
                .filter(move |tier_data| tier_data.segment.span == span && tier_data.covers(day))
        };
        of_span(Span::Days32).chain(of_span(Span::Day))
    }

    /// Whether this segment has samples of a downsampled day that a tombstone hides.
    pub(crate) fn is_hidden_by(&self, tombstone: &Tombstone, day: &Segment) -> bool {
        self.covers(day)
            && self.segment.key.segment < tombstone.number
            && !self.segment.ordinals.is_disjoint(&tombstone.ordinals)
    }

    /// Whether a tier certainly has these series of a day.
    pub(crate) fn has_series(tier_data: &[Self], tier: Tier, day: &Segment, series: &RoaringBitmap) -> bool {
        let of_day = Self::of_day(tier_data, tier, day).map(|tier_data| &tier_data.segment);
        let complete =
            of_day.filter(|segment| !segment.flags.lacks_days && segment.touches(day.first_ms, day.last_ms));
        complete.fold(series.clone(), |missing, segment| missing - &segment.ordinals).is_empty()
    }

    /// Whether a day segment has downsampled data in all standard tiers.
    pub(crate) fn has_standard_tiers(tier_data: &[Self], day: &Segment) -> bool {
        Tier::STANDARD.iter().all(|kind| Self::of_day(tier_data, *kind, day).next().is_some())
    }

    pub(crate) fn from_row(key: &[u8], value: &[u8]) -> Option<Self> {
        let [META_TIER_SEGMENT, kind, prefix @ ..] = key else { return None };
        let segment = Segment::from_row(&[[META_SEGMENT].as_slice(), prefix].concat(), value)?;
        Some(Self { tier: Tier::from_byte(*kind)?, segment: Arc::new(segment) })
    }
}

impl SeriesRow {
    /// The sort key of the series within segments.
    pub(crate) fn key_in_segments(&self) -> SeriesKey {
        SeriesKey::new(self.labels.metric_name(), self.fingerprint)
    }

    pub(crate) fn key(shard: ShardId, ordinal: u32) -> Vec<u8> {
        let mut key = vec![INDEX_SERIES];
        key.extend_from_slice(&shard.0.to_be_bytes());
        key.extend_from_slice(&ordinal.to_be_bytes());
        key
    }

    pub(crate) fn to_row(&self) -> (Vec<u8>, Vec<u8>) {
        let key = Self::key(self.shard, self.ordinal);
        let tenant = self.tenant.as_str();
        let labels = self.labels.as_encoded();
        let mut value = Vec::with_capacity(17 + tenant.len() + labels.len());
        value.extend_from_slice(&self.fingerprint.to_bytes());
        value.push(u8::try_from(tenant.len()).expect("tenant names have at most 150 bytes"));
        value.extend_from_slice(tenant.as_bytes());
        value.extend_from_slice(labels.as_bytes());
        (key, value)
    }

    pub(crate) fn from_row(key: &[u8], value: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(key.strip_prefix(&[INDEX_SERIES])?);
        let shard = ShardId(reader.array().map(u16::from_be_bytes)?);
        let ordinal = reader.array().map(u32::from_be_bytes)?;
        if !reader.is_empty() {
            return None;
        }
        let mut reader = Reader::new(value);
        let fingerprint = Fingerprint::from_bytes(reader.array()?);
        let tenant_len = usize::from(reader.u8()?);
        let tenant = TenantId::new(std::str::from_utf8(reader.take(tenant_len)?).ok()?).ok()?;
        let labels = Labels::from_encoded(std::str::from_utf8(reader.rest()).ok()?).ok()?;
        Some(Self { shard, ordinal, fingerprint, tenant, labels })
    }
}

/// The time range that a compaction combines into one segment per shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct CompactionScope {
    pub(crate) span: Span,
    /// The first window.
    pub(crate) window: Window,
}

impl CompactionScope {
    pub(crate) fn of(span: Span, segment: &Segment) -> Self {
        Self { span, window: span.first_window(segment.key.window) }
    }

    /// The day that contains a window.
    pub(crate) fn day_of(window: Window) -> Self {
        Self { span: Span::Day, window: Span::Day.first_window(window) }
    }

    /// The first millisecond after the scope.
    pub(crate) fn end(self) -> i64 {
        self.window.start() + self.span.ms()
    }

    /// The scope's time range in milliseconds.
    pub(crate) fn range(self) -> std::ops::Range<i64> {
        self.window.start()..self.end()
    }

    pub(crate) fn contains(self, segment: &Segment) -> bool {
        segment.span <= self.span && self == Self::of(self.span, segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn data_keys_sort_like_their_fields(
            a in (any::<u32>(), any::<u64>(), any::<u16>(), any::<[u8; 20]>(), any::<u16>()),
            b in (any::<u32>(), any::<u64>(), any::<u16>(), any::<[u8; 20]>(), any::<u16>()),
        ) {
            let segment = |(window, segment, shard, _, _): (u32, u64, u16, [u8; 20], u16)| {
                SegmentKey { window: Window(window), segment, shard: ShardId(shard) }
            };
            let key = |fields| segment(fields).data_key(SeriesKey(fields.3), fields.4);
            prop_assert!(key(a).as_slice() < segment(a).data_end().as_slice());
            prop_assert!(key(a).as_slice() >= segment(a).data_prefix().as_slice());
            prop_assert_eq!(key(a).cmp(&key(b)), a.cmp(&b));
            let (back, series, part) = SegmentKey::from_data_key(&key(a)).expect("own key");
            prop_assert_eq!((back.window.0, back.segment, back.shard.0, series.0, part), a);
        }

        #[test]
        fn windows_contain_their_timestamps(t in -1_000_000_000_000_000_i64..1_000_000_000_000_000) {
            let window = Window::of(t).expect("in range");
            prop_assert!((window.end() - WINDOW_MS..window.end()).contains(&t));
            prop_assert!(Window::of(t + WINDOW_MS).expect("in range") > window);
            for span in [Span::Window, Span::HalfDay, Span::Day, Span::Days32] {
                let first = span.first_window(window);
                prop_assert!((first.start()..first.start() + span.ms()).contains(&t));
                prop_assert_eq!(first.start().rem_euclid(span.ms()), 0);
            }
        }

        #[test]
        fn rows_round_trip(
            shard in any::<u16>(), ordinal in any::<u32>(), value in "\\PC{1,40}",
            ordinals in proptest::collection::btree_set(any::<u32>(), 0..50),
        ) {
            let tenant = TenantId::new("demo").expect("valid");
            let labels = Labels::from_pairs([("l", value.as_str())]).expect("valid");
            let fingerprint = Fingerprint::of(&tenant, labels.as_encoded());
            let row = SeriesRow { shard: ShardId(shard), ordinal, fingerprint, tenant, labels };
            prop_assert_eq!(row.key_in_segments().fingerprint(), fingerprint);
            let (key, value) = row.to_row();
            prop_assert_eq!(SeriesRow::from_row(&key, &value), Some(row));
            let segment = Segment {
                key: SegmentKey { window: Window(7), segment: 9, shard: ShardId(shard) },
                span: [Span::Window, Span::HalfDay, Span::Day][usize::from(shard % 3)],
                samples: 3, first_ms: -4, last_ms: 5, ordinals: ordinals.into_iter().collect(),
                is_downsampled: shard % 2 == 1, checksums: None,
                flags: SegmentFlags { has_sketches: shard % 3 == 1, lacks_days: shard % 5 == 1 },
            };
            let (key, value) = segment.to_row();
            if segment.span == Span::Window && !segment.is_downsampled && segment.flags == SegmentFlags::default() {
                // As version 3 wrote it.
                prop_assert_eq!(Segment::from_row(&key, &value[..value.len() - 1]), Some(segment.clone()));
            }
            let tombstone = Tombstone {
                shard: ShardId(shard), number: 8, first_ms: i64::MIN, last_ms: 5, ordinals: segment.ordinals.clone(),
            };
            let tier_data = TierSegment { tier: Tier::ALL[usize::from(shard % 2)], segment: Arc::new(segment.clone()) };
            let row = tier_data.to_row();
            prop_assert_eq!(TierSegment::from_row(&row.0, &row.1), Some(tier_data));
            prop_assert_eq!(Segment::from_row(&key, &value), Some(segment));
            let (key, value) = tombstone.to_row();
            prop_assert_eq!(Tombstone::from_row(&key, &value), Some(tombstone));
        }

        #[test]
        fn corrupt_rows_are_rejected_or_decoded(
            key in proptest::collection::vec(any::<u8>(), 0..16),
            value in proptest::collection::vec(any::<u8>(), 0..60),
        ) {
            let with = |kind: u8| [&[kind], key.as_slice()].concat();
            let _ = SeriesRow::from_row(&with(INDEX_SERIES), &value);
            let _ = Segment::from_row(&with(META_SEGMENT), &value);
            let _ = Tombstone::from_row(&with(META_TOMBSTONE), &value);
        }
    }

    #[test]
    fn extreme_times_have_no_window() {
        assert_eq!(Window::of(i64::MAX), None);
        assert_eq!(Window::of(i64::MIN), None);
        assert!(Window::of(-1).expect("in range") < Window::of(0).expect("in range"));
    }
}
