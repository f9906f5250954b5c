//! Merges late samples into already downsampled series, during the compaction of their day.
//!
//! After that compaction, a series is in one segment of the day. If its raw samples fill all gaps, as after a
//! restore, it is raw again. Otherwise they are added to its downsampled data.

use std::collections::HashMap;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::SeriesColumns;

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::exchange::downsampled_days::{self, DownsampledDayReader, DownsampledSeries, WrittenSegments};
use crate::head::shard::Shard;
use crate::rocks::CacheHint;
use crate::segments::disk_index;
use crate::segments::keys::{Segment, SeriesKey, Tombstone, Window};
use crate::segments::tiers::CombinedDay;

/// Merges late samples into the downsampled series of one shard and day.
pub(crate) struct LateSampleMerger<'a> {
    store: &'a Store,
    shard: &'a Shard,
    days: Vec<DownsampledDayReader<'a>>,
    ordinals: HashMap<SeriesKey, Vec<u32>>,
    /// The series that leave their downsampled segments.
    replaced: RoaringBitmap,
    merged: Vec<DownsampledSeries>,
}

impl<'a> LateSampleMerger<'a> {
    pub(crate) fn new(
        store: &'a Store,
        shard: &'a Shard,
        downsampled: &[Arc<Segment>],
        tombstones: &[Arc<Tombstone>],
    ) -> Result<Self, StorageError> {
        let (tier_data, mut ordinals) = (shard.tier_segments(), HashMap::<_, Vec<u32>>::new());
        let all = downsampled.iter().fold(RoaringBitmap::new(), |all, day| all | &day.ordinals);
        for (key, ordinal) in disk_index::in_key_order(store, shard, &all, CacheHint::ReadOnce)? {
            ordinals.entry(key).or_default().push(ordinal);
        }
        let days = downsampled
            .iter()
            .map(|day| DownsampledDayReader::new(store, day, (&tier_data, tombstones)))
            .collect();
        Ok(Self { store, shard, days, ordinals, replaced: RoaringBitmap::new(), merged: Vec::new() })
    }

    /// Replaces the raw samples of a series with those that belong in the day's raw segment. Series must come
    /// in ascending order.
    pub(crate) fn apply(&mut self, key: SeriesKey, raw: &mut SeriesColumns) -> Result<(), StorageError> {
        let Some(ordinals) = self.ordinals.get(&key).filter(|_| !raw.is_empty()) else { return Ok(()) };
        let own = self.days.iter_mut().find_map(|day| Some((day.ordinal_of(ordinals.iter().copied())?, day)));
        let Some((ordinal, day)) = own else { return Ok(()) };
        let described = disk_index::labels_of(self.store, self.shard, &RoaringBitmap::from_iter([ordinal]))?;
        raw.labels = described.into_iter().next().map(|series| series.labels).unwrap_or_default();
        match day
            .read(&key, ordinal)?
            .with_raw(raw)
            .ok_or_else(|| downsampled_days::corrupt(self.store, self.shard.id))?
        {
            CombinedDay::Raw(all) => *raw = all,
            CombinedDay::Downsampled(tier_data) => {
                self.merged.push(DownsampledSeries { key, ordinal, tier_data });
                raw.clear_samples();
            }
        }
        self.replaced.extend(ordinals);
        Ok(())
    }

    /// Moves the remaining series of these downsampled segments into the new one.
    pub(crate) fn absorb(
        &mut self,
        fragments: &[Arc<Segment>],
        tombstones: &[Arc<Tombstone>],
    ) -> Result<(), StorageError> {
        let tier_data = self.shard.tier_segments();
        for fragment in fragments {
            let remaining = &fragment.ordinals - &self.replaced;
            let mut series =
                disk_index::in_key_order(self.store, self.shard, &remaining, CacheHint::ReadOnce)?;
            series.dedup_by_key(|(key, _)| *key);

            let mut reader = DownsampledDayReader::new(self.store, fragment, (&tier_data, tombstones));
            for (key, ordinal) in series {
                self.merged.push(DownsampledSeries { key, ordinal, tier_data: reader.read(&key, ordinal)? });
                self.replaced.extend(self.ordinals.get(&key).into_iter().flatten());
            }
        }

        self.merged.sort_by_key(|series| series.key);
        Ok(())
    }

    /// Writes the new downsampled data. Returns it, and the series whose earlier data it replaces.
    pub(crate) fn finish(
        self,
        segment_id: (Window, u64),
    ) -> Result<(WrittenSegments, RoaringBitmap), StorageError> {
        let written = match &self.merged[..] {
            [] => WrittenSegments::default(),
            merged => downsampled_days::write(self.store, self.shard, segment_id, merged)?,
        };
        Ok((written, self.replaced))
    }
}
