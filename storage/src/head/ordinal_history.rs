//! Approximate creation times of series. Ordinals are assigned in order of arrival, so a few checkpoints with
//! their times are enough.

use std::collections::VecDeque;

/// Time between two checkpoints. The history holds one day of them.
const CHECKPOINT_INTERVAL_MS: i64 = 300_000;
const CHECKPOINTS_MAX: usize = 288;

/// Checkpoints of the next ordinal at several times (Unix milliseconds), ascending.
#[derive(Debug, Default)]
pub(crate) struct OrdinalHistory(VecDeque<(i64, u32)>);

impl OrdinalHistory {
    /// Records a checkpoint, if one is due.
    pub(crate) fn add(&mut self, now_ms: i64, next_ordinal: u32) {
        if self.0.back().is_none_or(|(at, _)| now_ms - at >= CHECKPOINT_INTERVAL_MS) {
            self.0.push_back((now_ms, next_ordinal));
            if self.0.len() > CHECKPOINTS_MAX {
                self.0.pop_front();
            }
        }
    }

    /// The approximate ordinal of the first series created after `time_ms`, or after the first checkpoint if
    /// that is later.
    pub(crate) fn first_after(&self, time_ms: i64) -> u32 {
        let before = self.0.partition_point(|(at, _)| *at <= time_ms).saturating_sub(1);
        self.0.get(before).map_or(0, |(_, ordinal)| *ordinal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_covers_one_day() {
        let mut history = OrdinalHistory::default();
        assert_eq!(history.first_after(5), 0);
        for minute in 0..3000 {
            history.add(i64::from(minute) * 60_000, minute);
        }
        assert_eq!(history.0.len(), CHECKPOINTS_MAX);
        assert_eq!(history.first_after(2900 * 60_000), 2900);
        assert_eq!(history.first_after(2904 * 60_000), 2900);
        assert_eq!(history.first_after(0), 1560, "a day before the last");
    }
}
