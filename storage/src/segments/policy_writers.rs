//! Writes a raw segment together with its downsampled data, for compactions and flushes.

use std::sync::Arc;

use saturn_model::Tier;

use crate::error::StorageError;
use crate::segments::downsampling::{DownsampledSamples, SeriesTraits};
use crate::segments::keys::{SegmentKey, SeriesKey, Span, TierSegment, tier_number};
use crate::segments::live::Replacement;
use crate::segments::retention::RetentionPolicy;
use crate::segments::writer::{LazyTable, Samples, SegmentWriter};

/// The segment writers for the series of one shard that share a retention policy.
pub(crate) struct PolicyWriters<'t, 'a> {
    pub(crate) raw: SegmentWriter<'t, 'a>,
    tier_data: Vec<(Tier, SegmentWriter<'t, 'a>)>,
    has_sketches: bool,
    downsampled: DownsampledSamples,
}

impl<'t, 'a> PolicyWriters<'t, 'a> {
    /// `tables` are that of the raw samples, and those of all tiers if they are wanted. `key` is that of the raw segment.
    pub(crate) fn new(
        policy: &RetentionPolicy,
        tables: &'t mut [LazyTable<'a>],
        key: SegmentKey,
        span: Span,
    ) -> Self {
        let (raw, of_tiers) = tables.split_first_mut().expect("a policy has a table for raw samples");
        let has_sketches = policy.has_sketches && !of_tiers.is_empty();
        let is_enabled = |(tier, _): &(Tier, _)| policy.enabled_tiers(span).any(|enabled| enabled == *tier);
        let writer = |(tier, table)| {
            let key = SegmentKey { segment: tier_number(tier, key.segment), ..key };
            (tier, SegmentWriter::new(table, key, span))
        };

        Self {
            raw: SegmentWriter::new(raw, key, span),
            tier_data: Tier::ALL.into_iter().zip(of_tiers).filter(is_enabled).map(writer).collect(),
            has_sketches,
            downsampled: DownsampledSamples::default(),
        }
    }

    pub(crate) fn has_tiers(&self) -> bool {
        !self.tier_data.is_empty()
    }

    /// Downsamples a series into each tier. It has at least one sample and one ordinal.
    pub(crate) fn push_tiers(
        &mut self,
        series: SeriesKey,
        ordinals: &[u32],
        Samples { floats, histograms }: Samples<'_>,
        is_counter: bool,
    ) -> Result<(), StorageError> {
        let traits = SeriesTraits { is_counter, has_sketches: self.has_sketches };
        for (tier, writer) in &mut self.tier_data {
            let mut part = 0;
            if !floats.0.is_empty() {
                self.downsampled.downsample(*tier, traits, floats.0, floats.1);
                part = writer.push_downsampled((series, part), ordinals[0], &self.downsampled)?;
            }
            if !histograms.0.is_empty() {
                self.downsampled.downsample_histograms(*tier, histograms.0, histograms.1);
                writer.push_downsampled((series, part), ordinals[0], &self.downsampled)?;
            }
            ordinals[1..].iter().for_each(|ordinal| writer.add_ordinal(*ordinal));
        }
        Ok(())
    }

    pub(crate) fn finish(self, compacted: &mut Replacement) -> Result<(), StorageError> {
        let tier_data = self.tier_data.into_iter().map(|(tier, writer)| {
            Ok(TierSegment { tier, segment: Arc::new(writer.finish_even_if_empty()?) })
        });
        let tier_data = tier_data.collect::<Result<Vec<_>, StorageError>>()?;
        if let Some(mut all) = self.raw.finish()? {
            all.flags.has_sketches = self.has_sketches;
            compacted.added.push(Arc::new(all));
            compacted.tiers_added.extend(tier_data);
        }
        Ok(())
    }
}
