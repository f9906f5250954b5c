//! The downsampled data of one series and day in all of its tiers, and the operations that keep the tiers
//! consistent.
//!
//! All tiers count the same samples. A coarse tier may hold the finer samples of another one, but never the
//! other way round. So wherever a deletion or a late sample cannot be expressed in a coarse tier, that tier
//! takes over the samples of the finest one.

use std::collections::BTreeSet;
use std::ops::Range;

use saturn_model::{SampleTimes, SeriesColumns, Tier, union_pieces};

use crate::codec::{DownsampledPart, Effort, Scratch};
use crate::segments::downsampling::{DownsampledSamples, SeriesTraits, effective_tier};

/// Late samples are stored without downsampling while the finest tier stays below this weight. A day of a
/// series must fit into one frame of an export.
const RAW_WEIGHT_MAX: usize = 8192;

/// An encoded chunk of one tier's downsampled data for a series and day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DownsampledChunk {
    pub(crate) tier: Tier,
    /// Milliseconds, ascending.
    pub(crate) timestamps: Vec<i64>,
    /// The encoded values, omitted counts and aggregates.
    pub(crate) bytes: Vec<u8>,
}

impl DownsampledChunk {
    pub(crate) fn to_part(&self) -> DownsampledPart {
        let (timestamps, bytes) = (self.timestamps.as_slice().into(), self.bytes.as_slice().into());
        DownsampledPart { timestamps, bytes, range: 0..self.timestamps.len() }
    }
}

fn chunks_of(tier_id: Tier, samples: &DownsampledSamples) -> Vec<DownsampledChunk> {
    let encode = |chunk: Range<usize>| {
        let mut bytes = Vec::new();
        samples.columns.encode((chunk.start, chunk.len()), Effort::Fast, &mut Scratch::default(), &mut bytes);
        DownsampledChunk { tier: tier_id, timestamps: samples.timestamps[chunk].to_vec(), bytes }
    };
    samples.chunks().map(encode).collect()
}

/// The downsampled data that is written for a series.
#[derive(Clone, Debug, Default)]
pub(crate) struct TierPlan {
    pub(crate) tiers: BTreeSet<Tier>,
    pub(crate) has_sketches: bool,
}

impl TierPlan {
    pub(crate) fn add(&mut self, other: Self) {
        self.tiers.extend(other.tiers);
        self.has_sketches |= other.has_sketches;
    }
}

/// The floats, or the histograms, of one tier.
#[derive(Clone, Debug, Default)]
struct TierSamples {
    parts: Vec<DownsampledPart>,
    times: Vec<i64>,
    /// The number of omitted samples before each retained sample.
    counts: Vec<u32>,
}

impl TierSamples {
    /// Decodes the timestamps and counts of the parts. Returns `None` if a part is corrupt.
    fn decode(parts: Vec<DownsampledPart>) -> Option<Self> {
        let tier = Self { parts, ..Self::default() };
        let DownsampledSamples { timestamps, columns: downsampled_columns, .. } = tier.concatenated()?;
        Some(Self { times: timestamps, counts: downsampled_columns.omitted, ..tier })
    }

    fn concatenated(&self) -> Option<DownsampledSamples> {
        let mut samples = DownsampledSamples::default();
        samples.concatenate(&self.parts, self.parts.first().is_some_and(DownsampledPart::has_histograms))?;
        Some(samples)
    }

    fn push_downsampled(&mut self, tier_id: Tier, samples: &DownsampledSamples) {
        self.parts.extend(chunks_of(tier_id, samples).iter().map(DownsampledChunk::to_part));
        self.times.extend_from_slice(&samples.timestamps);
        self.counts.extend_from_slice(&samples.columns.omitted);
    }

    fn push_piece(&mut self, from: &Self, piece: Range<usize>) {
        let mut offset = 0;
        for part in &from.parts {
            let (start, end) = (piece.start.max(offset), piece.end.min(offset + part.range.len()));
            if start < end {
                let range = part.range.start + start - offset..part.range.start + end - offset;
                self.parts.push(DownsampledPart { range, ..part.clone() });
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

/// The tiers of floats, or of histograms, finest first. An expired or disabled tier is `None`.
#[derive(Clone, Debug, Default)]
struct TierSet([Option<TierSamples>; Tier::COUNT]);

impl TierSet {
    fn finest(&self) -> Option<(usize, &TierSamples)> {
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
pub(crate) struct DownsampledDay {
    /// The tiers of the floats, and those of the histograms.
    types: [TierSet; 2],
}

/// The result of combining the raw samples of a series and day with its downsampled data.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is unpacked at once")]
pub(crate) enum CombinedDay {
    /// No gaps remain, so the series is raw again.
    Raw(SeriesColumns),
    Downsampled(DownsampledDay),
}

impl DownsampledDay {
    /// Builds the data from chunk parts, which must ascend within each tier and sample type.
    pub(crate) fn from_parts(parts: impl IntoIterator<Item = (Tier, DownsampledPart)>) -> Option<Self> {
        let mut sorted: [[Vec<DownsampledPart>; Tier::COUNT]; 2] = Default::default();
        for (tier_id, part) in parts {
            let at = Tier::finest_first().iter().position(|own| *own == tier_id)?;
            sorted[usize::from(part.has_histograms())][at].push(part);
        }
        let mut downsampled = Self::default();
        let tiers = downsampled.types.iter_mut().flat_map(|tiers| &mut tiers.0);
        for (tier, parts) in tiers.zip(sorted.into_iter().flatten()).filter(|(_, parts)| !parts.is_empty()) {
            *tier = Some(TierSamples::decode(parts)?);
        }
        downsampled.types.iter_mut().for_each(TierSet::complete);
        Some(downsampled)
    }

    pub(crate) fn from_chunks(chunks: &[DownsampledChunk]) -> Option<Self> {
        Self::from_parts(chunks.iter().map(|chunk| (chunk.tier, chunk.to_part())))
    }

    /// Downsamples raw samples into chunks, as a compaction does.
    pub(crate) fn chunks_of_raw(raw: &SeriesColumns, plan: &TierPlan) -> Vec<DownsampledChunk> {
        let lens = [raw.timestamps.len(), raw.histograms.timestamps.len()];
        let of_tier = |tier_id: &Tier| {
            [0, 1].map(|of_type| {
                chunks_of(
                    *tier_id,
                    &downsample(raw, (of_type, 0..lens[of_type]), Some(*tier_id), plan.has_sketches),
                )
            })
        };
        plan.tiers.iter().flat_map(of_tier).flatten().collect()
    }

    /// The tiers and sketches that the data has.
    pub(crate) fn plan(&self) -> TierPlan {
        TierPlan {
            tiers: Tier::ALL.into_iter().filter(|tier_id| self.has(*tier_id)).collect(),
            has_sketches: Tier::ALL
                .into_iter()
                .flat_map(|tier_id| self.parts(tier_id))
                .any(DownsampledPart::has_sketches),
        }
    }

    pub(crate) fn to_chunks(&self) -> Option<Vec<DownsampledChunk>> {
        let mut chunks = Vec::new();
        for tier_id in Tier::ALL {
            for tier in self.tiers(tier_id) {
                chunks.extend(chunks_of(tier_id, &tier.concatenated()?));
            }
        }
        Some(chunks)
    }

    /// The parts of one tier: floats, then histograms.
    pub(crate) fn parts(&self, tier_id: Tier) -> impl Iterator<Item = &DownsampledPart> {
        self.tiers(tier_id).flat_map(|tier| &tier.parts)
    }

    fn tiers(&self, tier_id: Tier) -> impl Iterator<Item = &TierSamples> {
        let at = Tier::finest_first().iter().position(|own| *own == tier_id);
        self.types.iter().filter_map(move |tiers| tiers.0[at?].as_ref())
    }

    pub(crate) fn has(&self, tier_id: Tier) -> bool {
        self.tiers(tier_id).next().is_some()
    }

    /// The number of raw samples that the data represents.
    pub(crate) fn count(&self) -> u64 {
        self.types.iter().map(TierSet::count).sum()
    }

    /// Removes the periods of the finest tier that a time range touches.
    pub(crate) fn delete(&mut self, first_ms: i64, last_ms: i64) {
        for tiers in &mut self.types {
            for (tier, tier_id) in tiers.0.iter_mut().zip(Tier::finest_first()) {
                *tier = tier.take().map(|tier| {
                    tier.without(effective_tier(tier_id, &tier.times, &tier.counts).around(first_ms, last_ms))
                });
            }
            tiers.complete();
        }
    }

    /// Adds another version of the same series and day.
    pub(crate) fn add(&mut self, other: Self) {
        self.types.iter_mut().zip(other.types).for_each(|(own, other)| own.add(other));
    }

    /// Adds raw samples. Those that lie in a gap count as duplicates, unless they fill it.
    pub(crate) fn with_raw(mut self, raw: &SeriesColumns) -> Option<CombinedDay> {
        let mut all = self.finest_columns()?;
        let is_light = all.weight() + raw.weight() <= RAW_WEIGHT_MAX;
        all.merge_downsampled(raw);
        if !all.has_gaps() {
            all.labels.clone_from(&raw.labels);
            return Some(CombinedDay::Raw(all));
        }
        let tier_ids = Tier::finest_first().map(|tier_id| Some(tier_id).filter(|tier_id| self.has(*tier_id)));
        let finest = tier_ids.into_iter().flatten().next();
        let has_sketches = self.plan().has_sketches;
        for (of_type, times) in [&raw.timestamps, &raw.histograms.timestamps].into_iter().enumerate() {
            let known =
                self.types[of_type].finest().map_or((&[][..], &[][..]), |(_, tier)| tier.sample_times());
            let pieces = union_pieces([known, (times, &[])]);
            let new: Vec<_> =
                pieces.into_iter().filter(|(version, _)| *version == 1).map(|(_, piece)| piece).collect();
            let tier = |tier_id: Tier| {
                let (mut tier, downsampling) = (
                    TierSamples::default(),
                    Some(tier_id).filter(|tier_id| !is_light || Some(*tier_id) != finest),
                );
                new.iter().for_each(|piece| {
                    tier.push_downsampled(
                        tier_id,
                        &downsample(raw, (of_type, piece.clone()), downsampling, has_sketches),
                    )
                });
                tier
            };
            if !new.is_empty() {
                self.types[of_type].add(TierSet(tier_ids.map(|tier_id| tier_id.map(tier))));
            }
        }
        Some(CombinedDay::Downsampled(self))
    }

    fn finest_columns(&self) -> Option<SeriesColumns> {
        let mut columns = SeriesColumns::default();
        if let Some((_, floats)) = self.types[0].finest() {
            (columns.timestamps, columns.omitted.counts) = (floats.times.clone(), floats.counts.clone());
            columns.values = floats.concatenated()?.columns.values;
        }
        if let Some((_, tier)) = self.types[1].finest() {
            let histograms = &mut columns.histograms;
            (histograms.timestamps, histograms.omitted.counts) = (tier.times.clone(), tier.counts.clone());
            histograms.values = tier.concatenated()?.columns.histograms;
        }
        Some(columns)
    }
}

/// Downsamples some of the floats (type 0) or histograms of a series. Without a tier, all of them are
/// retained.
fn downsample(
    raw: &SeriesColumns,
    (of_type, piece): (usize, Range<usize>),
    tier_id: Option<Tier>,
    has_sketches: bool,
) -> DownsampledSamples {
    let histograms = &raw.histograms;
    let times = &[&raw.timestamps, &histograms.timestamps][of_type][piece.clone()];
    let Some(tier_id) = tier_id else {
        return DownsampledSamples::without_gaps(times, |columns| match of_type {
            0 => columns.values = raw.values[piece].to_vec(),
            _ => columns.histograms = histograms.values[piece].to_vec(),
        });
    };

    let mut samples = DownsampledSamples::default();
    if of_type == 0 {
        let traits = SeriesTraits { is_counter: is_counter_name(raw.labels.metric_name()), has_sketches };
        samples.downsample(tier_id, traits, times, &raw.values[piece]);
    } else {
        samples.downsample_histograms(tier_id, times, &histograms.values[piece]);
    }
    samples
}

/// Whether a metric is named like a counter.
pub(crate) fn is_counter_name(name: &str) -> bool {
    ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
}
