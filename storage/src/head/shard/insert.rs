//! Inserts the samples of an append into the head.

use roaring::RoaringBitmap;
use saturn_model::ShardBatch;

use super::{Head, ShardAppendResult, to_i64};
use crate::codec::Run;
use crate::conflicts::time_range;
use crate::head::histograms::by_series;
use crate::head::lateness::Lateness;
use crate::head::samples::UnorderedSamples;
use crate::head::series_buffer::SeriesBuffer;
use crate::wal::AppendPlan;

impl Head {
    pub(super) fn insert_samples(
        &mut self,
        plan: &mut AppendPlan<'_>,
        lateness: Option<Lateness>,
        appended: &mut ShardAppendResult,
    ) {
        let runs = std::mem::take(&mut plan.runs);
        self.insert_floats(plan, runs, lateness, appended);

        let weight = to_i64(self.histograms.weight());
        appended.grown = to_i64(appended.new_samples);
        let columns = plan.histogram_columns;
        for (ordinal, timestamps, values) in by_series(&plan.histograms, &columns.timestamps, &columns.values)
        {
            let late = lateness
                .and_then(|lateness| lateness.of(&timestamps, self.newest_histogram_ms(ordinal, plan)));
            let conflicts = self.histograms.conflicts(ordinal, &timestamps, &values);
            let new = self.histograms.append(ordinal, &timestamps, &values);
            self.groups.count(ordinal, new);

            appended.new_samples += new;
            appended.duplicates += timestamps.len() - new;
            appended.late.extend(late.filter(|_| new > 0 || conflicts.count > 0).map(|late| (ordinal, late)));
            appended.conflicts.extend((conflicts.count > 0).then_some((ordinal, conflicts)));
        }
        appended.grown += to_i64(self.histograms.weight()) - weight;
    }

    fn insert_floats(
        &mut self,
        plan: &AppendPlan<'_>,
        runs: Vec<(usize, Run)>,
        lateness: Option<Lateness>,
        appended: &mut ShardAppendResult,
    ) {
        let mut runs = runs.into_iter().peekable();
        let mut unordered = UnorderedSamples::default();
        // These count only if they turn out to change their series.
        let mut late_if_changed = Vec::new();
        for (position, (ordinal, range)) in plan.series.iter().enumerate() {
            let (timestamps, values) = (&plan.timestamps[range.clone()], &plan.values[range.clone()]);
            let late =
                lateness.and_then(|lateness| lateness.of(timestamps, self.newest_float_ms(*ordinal, plan)));
            let run = runs.next_if(|(at, _)| *at == position).map(|(_, run)| run);
            let new = self.samples.append_ordered(*ordinal, (timestamps, values), run, &mut unordered);
            self.groups.count(*ordinal, new);

            appended.new_samples += new;
            appended.duplicates += range.len() - new;
            if let Some(late) = late {
                if new > 0 { &mut appended.late } else { &mut late_if_changed }.push((*ordinal, late));
            }
        }

        let mut changed = RoaringBitmap::new();
        let new = self.samples.insert_unordered(unordered, |ordinal, new, conflicts| {
            self.groups.count(ordinal, new);
            changed.insert(ordinal);
            appended.conflicts.extend((conflicts.count > 0).then_some((ordinal, conflicts)));
        });
        appended.new_samples += new;
        appended.duplicates -= new;
        appended.late.extend(late_if_changed.into_iter().filter(|(ordinal, _)| changed.contains(*ordinal)));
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
