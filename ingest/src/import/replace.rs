//! Replaces the stored samples of a series wherever the source has that series.
//!
//! The new samples form *runs* without long gaps. A run takes the place of all stored samples between its ends. Elsewhere the
//! stored samples remain, so neither an outage of the source nor a correction of a few samples loses anything.

use std::ops::RangeInclusive;

use saturn_model::{Cell, SeriesColumns, SeriesRevision, is_retraction};

/// A run ends where the source has no sample for longer than this.
const GAP_MS: i64 = 5 * 60_000;
/// A smaller value moves to an earlier millisecond, and so the first one of a day moves to the day before. This many
/// milliseconds before a time range therefore belong to that range.
pub(super) const ROOM_MS: i64 = 16;

/// Prepares the filling of a series that has been replaced before. Moves the new samples that meet a marker to their slots, and
/// removes the markers from the stored ones.
pub(super) fn avoid_markers(new: &mut SeriesColumns, stored: &mut SeriesColumns) {
    let markers = stored.timestamps.iter().zip(&stored.values).filter(|(_, value)| is_retraction(**value));
    let markers = Vec::from_iter(markers.map(|(time_ms, _)| *time_ms));
    let is_marker = |time_ms: &i64| markers.binary_search(time_ms).is_ok();
    for times in [&mut new.timestamps, &mut new.histograms.timestamps] {
        let mut previous_ms = i64::MIN;
        for time_ms in times {
            *time_ms =
                (previous_ms + 1..=*time_ms).rev().find(|slot_ms| !is_marker(slot_ms)).unwrap_or(*time_ms);
            previous_ms = *time_ms;
        }
    }
    stored.retain(|time_ms| !is_marker(&time_ms));
}

/// The outcome for one series.
#[derive(Debug)]
pub(super) struct Replacement {
    /// The samples and markers to write.
    pub(super) changes: SeriesColumns,
    /// The number of new samples that were stored already.
    pub(super) present: usize,
    /// The number of new samples for which earlier replacements have left no room.
    pub(super) displaced: usize,
    /// The number of stored samples that are changed or removed.
    pub(super) replaced: usize,
}

/// `new` has all samples of the source within `covered`, which is a part of the day or shard generation `times`. `stored`
/// includes the [`ROOM_MS`] before that.
pub(super) fn replace(
    stored: SeriesColumns,
    new: SeriesColumns,
    covered: &RangeInclusive<i64>,
    times: &RangeInclusive<i64>,
) -> Replacement {
    let interval_ms = new.interval_ms().min(GAP_MS);
    let stored_interval_ms = stored.interval_ms();
    let mut revision = SeriesRevision::new(new.labels.clone());
    revision.load(stored);
    let count = |revision: &SeriesRevision| revision.visible(i64::MIN, i64::MAX).count();
    let stored_before = count(&revision);

    let mut samples = Vec::from_iter(new.into_samples().map(|(time_ms, value)| (time_ms, Cell::of(value))));
    samples.sort_by_key(|(time_ms, _)| *time_ms);

    let (mut present, mut written) = (0, 0);
    for run in samples.chunk_by(|(before_ms, _), (time_ms, _)| time_ms - before_ms <= GAP_MS) {
        // How far the run reaches beyond one of its ends, which is this far from the edge of `covered`.
        let reach_ms = |end_ms: i64, distance_ms: i64| {
            let continues = run.len() > 1 && distance_ms <= GAP_MS.min(2 * interval_ms);
            let has_same_schedule = revision.cells().contains_key(&end_ms);
            match (continues, has_same_schedule) {
                (true, _) => distance_ms,
                (false, true) => 0,
                (false, false) => distance_ms.min(interval_ms.min(stored_interval_ms) / 2),
            }
        };
        let (first_ms, last_ms) = (run[0].0, run[run.len() - 1].0);
        let mut after_ms = first_ms - reach_ms(first_ms, first_ms - covered.start()) - 1;
        let until_ms = last_ms + reach_ms(last_ms, covered.end() - ROOM_MS - last_ms);

        let mut room_after_ms = (first_ms - GAP_MS).max(times.start() - ROOM_MS - 1);
        for (time_ms, cell) in run {
            let was_present = revision.has(*time_ms, cell);
            let slot_ms = revision.set(*time_ms, cell.clone(), room_after_ms);
            present += usize::from(was_present);
            written += usize::from(!was_present && revision.has(*time_ms, cell));
            revision.retract(after_ms, *time_ms, &[slot_ms]);
            (after_ms, room_after_ms) = (*time_ms, *time_ms);
        }
        revision.retract(last_ms, until_ms, &[]);
    }

    Replacement {
        present,
        displaced: samples.len() - present - written,
        replaced: stored_before + written - count(&revision),
        changes: revision.into_changes(),
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    const MINUTE: i64 = 60_000;
    const DAY: RangeInclusive<i64> = 0..=24 * 60 * MINUTE - 1;

    fn series(samples: impl IntoIterator<Item = (i64, f64)>) -> SeriesColumns {
        let (timestamps, values) = samples.into_iter().unzip();
        SeriesColumns::floats(Labels::empty(), timestamps, values)
    }

    fn minutes(minutes: impl IntoIterator<Item = i64>, offset_ms: i64, value: f64) -> Vec<(i64, f64)> {
        minutes.into_iter().map(|minute| (minute * MINUTE + offset_ms, value)).collect()
    }

    /// The samples that queries see after a replacement, which a repetition must not change.
    fn replaced(stored: &[(i64, f64)], new: &[(i64, f64)], covered: RangeInclusive<i64>) -> Vec<(i64, f64)> {
        let (mut stored, new) = (series(stored.iter().copied()), series(new.iter().copied()));
        stored.merge_raw(&replace(stored.clone(), new.clone(), &covered, &DAY).changes);

        let repeated = replace(stored.clone(), new.clone(), &covered, &DAY);
        assert_eq!((repeated.changes.len(), repeated.present, repeated.replaced), (0, new.len(), 0));
        stored.timestamps.into_iter().zip(stored.values).filter(|(_, value)| !is_retraction(*value)).collect()
    }

    #[test]
    fn another_schedule_leaves_one_sample_for_each_interval() {
        let (stored, new) = (minutes(0..1440, 40_000, 5.0), minutes(0..1440, 7000, 1.0));
        assert_eq!(replaced(&stored, &new, DAY), new);

        let expected = [&stored[..60], &new[60..120], &stored[120..]].concat();
        assert_eq!(replaced(&stored, &new[60..120], 60 * MINUTE..=120 * MINUTE), expected);
    }

    #[test]
    fn a_smaller_value_moves_a_millisecond_back_even_at_midnight() {
        let stored = minutes(0..3, 0, 5.0);
        let new = [(0, 1.0), (MINUTE, 5.0), (2 * MINUTE, 9.0)];
        assert_eq!(replaced(&stored, &new, DAY), [(-1, 1.0), (MINUTE, 5.0), (2 * MINUTE, 9.0)]);
    }

    #[test]
    fn the_moved_first_sample_of_the_next_day_stays() {
        let (moved, new) = ([(*DAY.end(), 5.0)], minutes(0..1440, 0, 1.0));
        assert_eq!(replaced(&moved, &new, DAY), [&new[..], &moved].concat());
    }

    #[test]
    fn stored_samples_stay_only_in_long_gaps_of_the_source() {
        let stored = minutes(0..30, 0, 1.0);
        let new = minutes((0..5).chain(7..10).chain(20..30), 0, 2.0);
        assert_eq!(replaced(&stored, &new, DAY), [&new[..8], &stored[10..20], &new[8..]].concat());
    }

    #[test]
    fn a_few_corrected_samples_replace_only_their_own() {
        let stored = minutes(0..1440, 0, 5.0);
        for offset_ms in [0, 7000] {
            let mut expected = stored.clone();
            let new = minutes([2, 480, 1020, 1438], offset_ms, 9.0);
            new.iter().for_each(|sample| expected[(sample.0 / MINUTE) as usize] = *sample);
            assert_eq!(replaced(&stored, &[new[1], new[2]], DAY).len(), 1440);
            assert_eq!(replaced(&stored, &new, DAY), expected);
        }
    }

    #[test]
    fn the_next_file_keeps_the_last_sample_of_the_one_before() {
        let (first, second) = (minutes(0..60, 40, 1.0), minutes(60..120, -40, 1.0));
        assert_eq!(replaced(&first, &second, DAY), [&first[..], &second].concat());
        assert_eq!(replaced(&second, &first, DAY), [&first[..], &second].concat());
    }

    #[test]
    fn a_missed_scrape_at_midnight_is_no_gap() {
        let new = minutes(1..1439, 7000, 9.0);
        assert_eq!(replaced(&minutes(0..1440, 7000, 5.0), &new, DAY), new);
    }

    #[test]
    fn a_sample_without_room_is_reported() {
        let outcome = replace(series([(10, 5.0), (11, 5.0)]), series([(10, 5.0), (11, 1.0)]), &DAY, &DAY);
        assert_eq!((outcome.present, outcome.displaced, outcome.changes.len()), (1, 1, 0));
    }
}
