//! The downsampled data of one series and day in all of its tiers, and the operations that keep the tiers
//! consistent.
//!
//! All tiers count the same samples. A coarse tier may hold the finer samples of another one, but never the
//! other way round. So wherever a deletion or a late sample cannot be expressed in a coarse tier, that tier
//! takes over the samples of the finest one.

use std::ops::Range;

use saturn_model::{SampleTimes, SeriesColumns, union_pieces};

use crate::codec::{Effort, Scratch, ThinnedPart};
use crate::segments::kept::{Kept, Kind};
use crate::segments::writer::KEPT_SAMPLES_MAX;

const FINEST_FIRST: [Kind; 3] = [Kind::FiveMinutes, Kind::HalfHours, Kind::QuarterDays];
/// Late samples are stored without downsampling while the finest tier stays below this weight. A day of a
/// series must fit into one frame of an export.
const UNTHINNED_WEIGHT_MAX: usize = 8192;

/// An encoded chunk of one tier's downsampled data for a series and day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptChunk {
    pub(crate) kind: Kind,
    /// Milliseconds, ascending.
    pub(crate) timestamps: Vec<i64>,
    /// The encoded values, omitted counts and aggregates.
    pub(crate) bytes: Vec<u8>,
}

impl KeptChunk {
    pub(crate) fn to_part(&self) -> ThinnedPart {
        let (timestamps, bytes) = (self.timestamps.as_slice().into(), self.bytes.as_slice().into());
        ThinnedPart { timestamps, bytes, range: 0..self.timestamps.len() }
    }
}

fn chunks_of(kind: Kind, kept: &Kept) -> Vec<KeptChunk> {
    let (mut chunks, mut from) = (Vec::new(), 0);
    while from < kept.timestamps.len() {
        let len = kept.thinned.next_chunk(from, KEPT_SAMPLES_MAX);
        let mut bytes = Vec::new();
        kept.thinned.encode((from, len), Effort::Recent, &mut Scratch::default(), &mut bytes);
        chunks.push(KeptChunk { kind, timestamps: kept.timestamps[from..from + len].to_vec(), bytes });
        from += len;
    }
    chunks
}

/// The floats, or the histograms, of one tier.
#[derive(Clone, Debug, Default)]
struct Tier {
    parts: Vec<ThinnedPart>,
    times: Vec<i64>,
    /// The number of omitted samples before each retained sample.
    counts: Vec<u32>,
}

impl Tier {
    /// Decodes the timestamps and counts of the parts. Returns `None` if a part is corrupt.
    fn decode(parts: Vec<ThinnedPart>) -> Option<Self> {
        let tier = Self { parts, ..Self::default() };
        let Kept { timestamps, thinned, .. } = tier.joined()?;
        Some(Self { times: timestamps, counts: thinned.left_out, ..tier })
    }

    fn joined(&self) -> Option<Kept> {
        let mut kept = Kept::default();
        kept.join(&self.parts, self.parts.first().is_some_and(ThinnedPart::has_histograms))?;
        Some(kept)
    }

    fn push_kept(&mut self, kind: Kind, kept: &Kept) {
        self.parts.extend(chunks_of(kind, kept).iter().map(KeptChunk::to_part));
        self.times.extend_from_slice(&kept.timestamps);
        self.counts.extend_from_slice(&kept.thinned.left_out);
    }

    fn push_piece(&mut self, from: &Self, piece: Range<usize>) {
        let mut offset = 0;
        for part in &from.parts {
            let (start, end) = (piece.start.max(offset), piece.end.min(offset + part.range.len()));
            if start < end {
                let range = part.range.start + start - offset..part.range.start + end - offset;
                self.parts.push(ThinnedPart { range, ..part.clone() });
            }
            offset += part.range.len();
        }
        self.times.extend_from_slice(&from.times[piece.clone()]);
        self.counts.extend_from_slice(&from.counts[piece]);
    }

    fn sample_times(&self) -> SampleTimes<'_> {
        (&self.times, &self.counts)
    }

    fn count(&self) -> u64 {
        self.counts.iter().map(|count| 1 + u64::from(*count)).sum()
    }

    fn union(&self, other: &Self) -> Self {
        let mut union = Self::default();
        for (version, piece) in union_pieces([self.sample_times(), other.sample_times()]) {
            union.push_piece([self, other][version], piece);
        }
        union
    }

    fn without(&self, (first_ms, last_ms): (i64, i64)) -> Self {
        let mut rest = Self::default();
        rest.push_piece(self, 0..self.times.partition_point(|time| *time < first_ms));
        rest.push_piece(self, self.times.partition_point(|time| *time <= last_ms)..self.times.len());
        rest
    }
}

/// The tiers of floats, or of histograms, in the order of [`FINEST_FIRST`]. An expired tier is `None`.
#[derive(Clone, Debug, Default)]
struct Tiers([Option<Tier>; 3]);

impl Tiers {
    fn finest(&self) -> Option<(usize, &Tier)> {
        self.0.iter().enumerate().find_map(|(at, tier)| Some((at, tier.as_ref()?)))
    }

    fn count(&self) -> u64 {
        self.finest().map_or(0, |(_, tier)| tier.count())
    }

    /// Completes the coarse tiers from the finest one.
    fn complete(&mut self) {
        let mut tiers = self.0.iter_mut().flatten();
        let Some(finest) = tiers.next() else { return };
        for tier in tiers.filter(|tier| tier.count() < finest.count()) {
            *tier = tier.union(finest);
        }
    }

    fn add(&mut self, other: Self) {
        let Some((others_at, others)) = other.finest() else { return };
        let Some((own_at, own)) = self.finest() else { return *self = other };
        let finest = own.union(others);
        if finest.count() == own.count() {
            return;
        }
        if finest.count() == others.count() && others_at <= own_at {
            return *self = other;
        }
        let finest_at = own_at.max(others_at);
        let coarser = |at: usize| match (&self.0[at], &other.0[at]) {
            (None, None) => None,
            (one, another) => Some(one.as_ref().unwrap_or(own).union(another.as_ref().unwrap_or(others))),
        };
        let mut tiers = Self(std::array::from_fn(|at| (at > finest_at).then(|| coarser(at)).flatten()));
        tiers.0[finest_at] = Some(finest);
        tiers.complete();
        *self = tiers;
    }
}

/// The downsampled data of a series and day. Methods that return an `Option` return `None` if the data is
/// corrupt.
#[derive(Clone, Debug, Default)]
pub(crate) struct Downsampled {
    /// The tiers of the floats, and those of the histograms.
    types: [Tiers; 2],
}

/// The result of combining the raw samples of a series and day with its downsampled data.
#[derive(Debug)]
pub(crate) enum Combined {
    /// No gaps remain, so the series is raw again.
    Raw(SeriesColumns),
    Downsampled(Downsampled),
}

impl Downsampled {
    /// Builds the data from chunk parts, which must ascend within each tier and sample type.
    pub(crate) fn from_parts(parts: impl IntoIterator<Item = (Kind, ThinnedPart)>) -> Option<Self> {
        let mut sorted: [[Vec<ThinnedPart>; 3]; 2] = Default::default();
        for (kind, part) in parts {
            let at = FINEST_FIRST.iter().position(|own| *own == kind)?;
            sorted[usize::from(part.has_histograms())][at].push(part);
        }
        let mut downsampled = Self::default();
        let tiers = downsampled.types.iter_mut().flat_map(|tiers| &mut tiers.0);
        for (tier, parts) in tiers.zip(sorted.into_iter().flatten()).filter(|(_, parts)| !parts.is_empty()) {
            *tier = Some(Tier::decode(parts)?);
        }
        downsampled.types.iter_mut().for_each(Tiers::complete);
        Some(downsampled)
    }

    pub(crate) fn from_chunks(chunks: &[KeptChunk]) -> Option<Self> {
        Self::from_parts(chunks.iter().map(|chunk| (chunk.kind, chunk.to_part())))
    }

    /// Downsamples raw samples into chunks, as a compaction does.
    pub(crate) fn chunks_of_raw(raw: &SeriesColumns, kinds: &[Kind]) -> Vec<KeptChunk> {
        let lens = [raw.timestamps.len(), raw.histograms.timestamps.len()];
        let of_kind = |kind: &Kind| {
            [0, 1].map(|of_type| chunks_of(*kind, &thin(raw, (of_type, 0..lens[of_type]), Some(*kind))))
        };
        kinds.iter().flat_map(of_kind).flatten().collect()
    }

    pub(crate) fn to_chunks(&self) -> Option<Vec<KeptChunk>> {
        let mut chunks = Vec::new();
        for kind in Kind::ALL {
            for tier in self.tiers(kind) {
                chunks.extend(chunks_of(kind, &tier.joined()?));
            }
        }
        Some(chunks)
    }

    /// The parts of one tier: floats, then histograms.
    pub(crate) fn parts(&self, kind: Kind) -> impl Iterator<Item = &ThinnedPart> {
        self.tiers(kind).flat_map(|tier| &tier.parts)
    }

    fn tiers(&self, kind: Kind) -> impl Iterator<Item = &Tier> {
        let at = FINEST_FIRST.iter().position(|own| *own == kind);
        self.types.iter().filter_map(move |tiers| tiers.0[at?].as_ref())
    }

    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.tiers(kind).next().is_some()
    }

    /// The number of raw samples that the data represents.
    pub(crate) fn count(&self) -> u64 {
        self.types.iter().map(Tiers::count).sum()
    }

    /// Removes the periods of the finest tier that a time range touches.
    pub(crate) fn delete(&mut self, first_ms: i64, last_ms: i64) {
        for tiers in &mut self.types {
            for (tier, kind) in tiers.0.iter_mut().zip(FINEST_FIRST) {
                *tier = tier.take().map(|tier| tier.without(kind.shape().around(first_ms, last_ms)));
            }
            tiers.complete();
        }
    }

    /// Adds another version of the same series and day.
    pub(crate) fn add(&mut self, other: Self) {
        self.types.iter_mut().zip(other.types).for_each(|(own, other)| own.add(other));
    }

    /// Adds raw samples. Those that lie in a gap count as duplicates, unless they fill it.
    pub(crate) fn with_raw(mut self, raw: &SeriesColumns) -> Option<Combined> {
        let mut all = self.finest_columns()?;
        let is_light = all.weight() + raw.weight() <= UNTHINNED_WEIGHT_MAX;
        all.merge_downsampled(raw);
        if !all.has_gaps() {
            all.labels.clone_from(&raw.labels);
            return Some(Combined::Raw(all));
        }
        let kinds = FINEST_FIRST.map(|kind| Some(kind).filter(|kind| self.has(*kind)));
        let finest = kinds.into_iter().flatten().next();
        for (of_type, times) in [&raw.timestamps, &raw.histograms.timestamps].into_iter().enumerate() {
            let known =
                self.types[of_type].finest().map_or((&[][..], &[][..]), |(_, tier)| tier.sample_times());
            let pieces = union_pieces([known, (times, &[])]);
            let new: Vec<_> =
                pieces.into_iter().filter(|(version, _)| *version == 1).map(|(_, piece)| piece).collect();
            let tier = |kind: Kind| {
                let (mut tier, thinning) =
                    (Tier::default(), Some(kind).filter(|kind| !is_light || Some(*kind) != finest));
                new.iter()
                    .for_each(|piece| tier.push_kept(kind, &thin(raw, (of_type, piece.clone()), thinning)));
                tier
            };
            if !new.is_empty() {
                self.types[of_type].add(Tiers(kinds.map(|kind| kind.map(tier))));
            }
        }
        Some(Combined::Downsampled(self))
    }

    fn finest_columns(&self) -> Option<SeriesColumns> {
        let mut columns = SeriesColumns::default();
        if let Some((_, floats)) = self.types[0].finest() {
            (columns.timestamps, columns.left_out.counts) = (floats.times.clone(), floats.counts.clone());
            columns.values = floats.joined()?.thinned.values;
        }
        if let Some((_, tier)) = self.types[1].finest() {
            let histograms = &mut columns.histograms;
            (histograms.timestamps, histograms.left_out.counts) = (tier.times.clone(), tier.counts.clone());
            histograms.values = tier.joined()?.thinned.histograms;
        }
        Some(columns)
    }
}

/// Downsamples some of the floats (type 0) or histograms of a series. Without a tier, all of them are
/// retained.
fn thin(raw: &SeriesColumns, (of_type, piece): (usize, Range<usize>), kind: Option<Kind>) -> Kept {
    let (mut kept, histograms) = (Kept::default(), &raw.histograms);
    let times = &[&raw.timestamps, &histograms.timestamps][of_type][piece.clone()];
    match (kind, of_type) {
        (Some(kind), 0) => {
            kept.replace(kind.shape(), is_counter_name(raw.labels.metric_name()), times, &raw.values[piece])
        }
        (Some(kind), _) => kept.replace_histograms(kind.shape(), times, &histograms.values[piece]),
        (None, 0) => kept.thinned.values = raw.values[piece].to_vec(),
        (None, _) => kept.thinned.histograms = histograms.values[piece].to_vec(),
    }
    if kind.is_none() {
        (kept.timestamps, kept.thinned.left_out) = (times.to_vec(), vec![0; times.len()]);
    }
    kept
}

/// Whether a metric is named like a counter.
pub(crate) fn is_counter_name(name: &str) -> bool {
    ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
}
