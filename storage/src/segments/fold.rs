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
use crate::exchange::kept_chunks::{self, KeptSeries, ThinnedDay, Written};
use crate::head::shard::Shard;
use crate::rocks::Blocks;
use crate::segments::keys::{Segment, SeriesKey, Tombstone, Window};
use crate::segments::past;
use crate::segments::tiers::Combined;

/// Merges late samples into the downsampled series of one shard and day.
pub(crate) struct Fold<'a> {
    store: &'a Store,
    shard: &'a Shard,
    days: Vec<ThinnedDay<'a>>,
    ordinals: HashMap<SeriesKey, Vec<u32>>,
    /// The series that leave their downsampled segments.
    replaced: RoaringBitmap,
    folded: Vec<KeptSeries>,
}

impl<'a> Fold<'a> {
    pub(crate) fn new(
        store: &'a Store,
        shard: &'a Shard,
        downsampled: &[Arc<Segment>],
        tombstones: &[Arc<Tombstone>],
    ) -> Result<Self, StorageError> {
        let (kept, mut ordinals) = (shard.kept_segments(), HashMap::<_, Vec<u32>>::new());
        let all = downsampled.iter().fold(RoaringBitmap::new(), |all, day| all | &day.ordinals);
        for (key, ordinal) in past::in_key_order(store, shard, &all, Blocks::ReadOnce)? {
            ordinals.entry(key).or_default().push(ordinal);
        }
        let days = downsampled.iter().map(|day| ThinnedDay::new(store, day, (&kept, tombstones))).collect();
        Ok(Self { store, shard, days, ordinals, replaced: RoaringBitmap::new(), folded: Vec::new() })
    }

    /// Replaces the raw samples of a series with those that belong in the day's raw segment. Series must come
    /// in ascending order.
    pub(crate) fn apply(&mut self, key: SeriesKey, raw: &mut SeriesColumns) -> Result<(), StorageError> {
        let Some(ordinals) = self.ordinals.get(&key).filter(|_| !raw.is_empty()) else { return Ok(()) };
        let own = self.days.iter_mut().find_map(|day| Some((day.ordinal_of(ordinals.iter().copied())?, day)));
        let Some((ordinal, day)) = own else { return Ok(()) };
        let described = past::describe(self.store, self.shard, &RoaringBitmap::from_iter([ordinal]))?;
        raw.labels = described.into_iter().next().map(|series| series.labels).unwrap_or_default();
        match day
            .read(&key, ordinal)?
            .with_raw(raw)
            .ok_or_else(|| kept_chunks::damaged(self.store, self.shard.id))?
        {
            Combined::Raw(all) => *raw = all,
            Combined::Downsampled(kept) => {
                self.folded.push(KeptSeries { key, ordinal, kept });
                raw.clear_samples();
            }
        }
        self.replaced.extend(ordinals);
        Ok(())
    }

    /// Writes the new downsampled data. Returns it, and the series whose earlier data it replaces.
    pub(crate) fn finish(self, place: (Window, u64)) -> Result<(Written, RoaringBitmap), StorageError> {
        let written = match &self.folded[..] {
            [] => Written::default(),
            folded => kept_chunks::write(self.store, self.shard, place, folded)?,
        };
        Ok((written, self.replaced))
    }
}
