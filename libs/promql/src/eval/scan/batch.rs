//! Holds copies of a few series until they are evaluated together. Each batch reuses the columns of the previous one,
//! because allocating them takes longer than filling them.

use saturn_model::{Labels, SeriesColumns};

/// A batch with this many samples is full. It then still fits into the processor's cache.
const SAMPLES_MAX: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct SeriesBatch {
    /// Those from `len` on are unused.
    slots: Vec<SeriesColumns>,
    len: usize,
    samples: usize,
}

impl SeriesBatch {
    pub(super) fn series(&self) -> &[SeriesColumns] {
        &self.slots[..self.len]
    }

    pub(super) fn samples(&self) -> usize {
        self.samples
    }

    /// Whether the batch is full after one more series with this many `samples`.
    pub(super) fn is_filled_by(&self, samples: usize, series_max: usize) -> bool {
        self.len + 1 >= series_max || self.samples + samples >= SAMPLES_MAX
    }

    /// Adds a series that counts as this many `samples`.
    pub(super) fn push(&mut self, series: &SeriesColumns, samples: usize) {
        match self.slots.get_mut(self.len) {
            Some(slot) if has_only_raw_floats(series) => {
                slot.labels.clone_from(&series.labels);
                slot.timestamps.clone_from(&series.timestamps);
                slot.values.clone_from(&series.values);
                slot.omitted.clone_from(&series.omitted);
            }
            Some(slot) => slot.clone_from(series),
            None => self.slots.push(series.clone()),
        }

        self.len += 1;
        self.samples += samples;
    }

    /// Replaces the labels of the last series.
    pub(super) fn relabel_last(&mut self, labels: &Labels) {
        self.slots[self.len - 1].labels.clone_from(labels);
    }

    pub(super) fn clear(&mut self) {
        self.slots.retain(has_only_raw_floats);
        self.len = 0;
        self.samples = 0;

        // Each slot grows to the longest series that it has held.
        let capacity: usize = self.slots.iter().map(|slot| slot.values.capacity()).sum();
        if capacity > 3 * SAMPLES_MAX {
            self.slots.clear();
        }
    }
}

fn has_only_raw_floats(series: &SeriesColumns) -> bool {
    series.start_timestamps.is_empty() && series.histograms.values.is_empty() && series.omitted.is_empty()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn floats(count: usize) -> SeriesColumns {
        let labels = Labels::from_pairs([("count", &*count.to_string())]).unwrap();
        SeriesColumns::floats(labels, (0..).take(count).collect(), vec![1.0; count])
    }

    #[test]
    fn a_slot_keeps_nothing_of_its_previous_series() {
        let mut mixed = floats(2);
        mixed.merge_histograms(&[9], &[Arc::default()]);
        let started = SeriesColumns { start_timestamps: vec![-1], ..floats(1) };
        let mut downsampled = floats(1);
        downsampled.omitted.counts.push(7);

        let mut batch = SeriesBatch::default();
        for series in [floats(5), floats(3), mixed, floats(4), started, floats(2), downsampled, floats(1)] {
            batch.push(&series, series.weight());
            assert_eq!(format!("{:?}", batch.series()), format!("{:?}", [series]));
            batch.clear();
        }
    }

    #[test]
    fn unused_slots_hold_little_memory() {
        let mut batch = SeriesBatch::default();
        for short in 0..80 {
            (0..short).for_each(|_| batch.push(&floats(1), 1));
            batch.push(&floats(1000), 1000);
            batch.clear();
        }

        let capacity: usize = batch.slots.iter().map(|slot| slot.timestamps.capacity()).sum();
        assert!((1000..=3 * SAMPLES_MAX).contains(&capacity), "{capacity}");
    }
}
