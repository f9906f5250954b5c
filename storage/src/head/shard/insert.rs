//! Inserts the samples of an append into the head.

use saturn_model::ShardBatch;

use super::{Head, ShardAppendResult, to_i64};
use crate::conflicts::{Conflicts, time_range};
use crate::head::lateness::{LateRun, Lateness};
use crate::head::series_buffer::SeriesBuffer;
use crate::wal::AppendPlan;

impl ShardAppendResult {
    /// Counts the samples of one series, of which `new` had new timestamps.
    fn add_series(
        &mut self,
        ordinal: u32,
        all: usize,
        new: usize,
        conflicts: Conflicts,
        late: Option<LateRun>,
    ) {
        self.new_samples += new;
        self.duplicates += all - new;
        if conflicts.count > 0 {
            self.conflicts.push((ordinal, conflicts));
        }
        if let Some(late) = late.filter(|_| new > 0 || conflicts.count > 0) {
            self.late.push((ordinal, late));
        }
    }
}

impl Head {
    pub(super) fn insert_samples(
        &mut self,
        plan: &AppendPlan<'_>,
        lateness: Option<Lateness>,
        appended: &mut ShardAppendResult,
    ) {
        for (ordinal, range) in &plan.series {
            let timestamps = &plan.timestamps[range.clone()];
            let late =
                lateness.and_then(|lateness| lateness.of(timestamps, self.newest_float_ms(*ordinal, plan)));

            let mut conflicts = Conflicts::default();
            let new = self.samples.append_checked(
                *ordinal,
                timestamps,
                &plan.values[range.clone()],
                &mut conflicts,
            );
            appended.add_series(*ordinal, range.len(), new, conflicts, late);
        }

        let weight = to_i64(self.histograms.weight());
        appended.grown = to_i64(appended.new_samples);
        for (ordinal, range) in &plan.histograms {
            let timestamps = &plan.histogram_columns.timestamps[range.clone()];
            let values = &plan.histogram_columns.values[range.clone()];
            let late = lateness
                .and_then(|lateness| lateness.of(timestamps, self.newest_histogram_ms(*ordinal, plan)));

            let conflicts = self.histograms.conflicts(*ordinal, timestamps, values);
            let new = self.histograms.append(*ordinal, timestamps, values);
            appended.add_series(*ordinal, range.len(), new, conflicts, late);
        }
        appended.grown += to_i64(self.histograms.weight()) - weight;
    }

    /// Finds the series of an inserted plan whose samples may share a timestamp with another value.
    pub(super) fn find_contested(
        &self,
        batch: &ShardBatch,
        plan: &AppendPlan<'_>,
        appended: &mut ShardAppendResult,
    ) {
        let contested = &mut appended.contested;
        contested.extend(appended.conflicts.iter().map(|(ordinal, _)| *ordinal));

        // Floats and histograms have separate buffers, so inserting does not compare them.
        if !self.histograms.is_empty() {
            let all = plan.series.iter().chain(&plan.histograms).map(|(ordinal, _)| *ordinal);
            contested.extend(all.filter(|ordinal| self.has_both_kinds_at_one_time(*ordinal)));
        }

        if !batch.earliest_ms().is_some_and(|earliest_ms| self.flushed.reaches(earliest_ms)) {
            return;
        }
        let Some(all) = time_range(batch.timestamps.iter().chain(&batch.histograms.timestamps)) else {
            return;
        };
        let is_stored = self.segments.iter().any(|segment| segment.touches(*all.start(), *all.end()));
        if !is_stored && self.flushing.is_none() {
            return;
        }
        for (series, timestamps) in
            [(&plan.series, plan.timestamps), (&plan.histograms, &plan.histogram_columns.timestamps[..])]
        {
            for (ordinal, range) in series {
                let times = time_range(&timestamps[range.clone()]);
                if times.is_some_and(|times| self.flushed.may_have(*ordinal, &times)) {
                    contested.insert(*ordinal);
                }
            }
        }
    }

    /// Whether the times of a series' floats and histograms overlap.
    fn has_both_kinds_at_one_time(&self, ordinal: u32) -> bool {
        if self.histograms.lacks(ordinal) {
            return false;
        }
        let floats = self.samples.buffer(ordinal).and_then(SeriesBuffer::bounds);
        floats.is_some_and(|(first_ms, last_ms)| self.histograms.touches(ordinal, first_ms, last_ms))
    }

    fn newest_float_ms(&self, ordinal: u32, plan: &AppendPlan<'_>) -> Option<i64> {
        let current = self.samples.buffer(ordinal).and_then(SeriesBuffer::last_timestamp);
        current
            .or_else(|| self.flushing.as_ref()?.buffer(ordinal)?.last_timestamp())
            .or_else(|| self.newest_flushed_ms(ordinal, plan))
    }

    fn newest_histogram_ms(&self, ordinal: u32, plan: &AppendPlan<'_>) -> Option<i64> {
        let in_memory = self.histograms.bounds(ordinal).map(|(_, last_ms)| last_ms).max();
        in_memory.or_else(|| self.newest_flushed_ms(ordinal, plan))
    }

    /// The approximate time of a series' newest sample, unless the series is new.
    fn newest_flushed_ms(&self, ordinal: u32, plan: &AppendPlan<'_>) -> Option<i64> {
        (ordinal < plan.first_new).then(|| self.activity.latest_ms(ordinal).unwrap_or(0))
    }
}
