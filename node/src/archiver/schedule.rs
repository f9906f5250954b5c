//! Decides what a round of archiving includes: the requests of operators, the bound on the lag, and the scrub.

use std::time::{Duration, Instant};

use saturn_archive::due_before;
use saturn_cluster::Intervals;
use serde::{Deserialize, Serialize};

/// Regular rounds keep the lag below this.
const REGULAR_LAG: Duration = Duration::from_secs(4 * 3600);
/// Open windows are uploaded this long before the lag would reach its bound: a pause between rounds, and the upload.
const LAG_MARGIN: Duration = Duration::from_secs(120);

/// The options of `saturnctl archive save`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SaveOptions {
    /// Whether lost objects are replaced with the nodes' samples.
    pub(crate) accepts_loss: bool,
    pub(crate) includes_open_windows: bool,
    /// The names of objects that were found damaged.
    pub(crate) damaged: Vec<String>,
}

/// The work of one round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RoundPlan {
    /// Whether an operator has requested it. Then it flushes the head, and lists the store.
    pub(super) is_requested: bool,
    pub(super) accepts_loss: bool,
    pub(super) includes_open_windows: bool,
    pub(super) scrubs: bool,
}

impl RoundPlan {
    /// The time before which the archive has all samples, if a round that began at `now_ms` succeeds.
    pub(super) fn covers(self, now_ms: i64) -> i64 {
        if self.includes_open_windows { now_ms } else { due_before(now_ms) }
    }
}

#[derive(Debug)]
pub(super) struct Schedule {
    lag_max: Duration,
    requested: RoundPlan,
    /// When open windows were last included.
    open_windows_at: Option<Instant>,
    scrubbed_at: Instant,
}

impl Schedule {
    pub(super) fn new(lag_max: Duration) -> Self {
        Self { lag_max, requested: RoundPlan::default(), open_windows_at: None, scrubbed_at: Instant::now() }
    }

    /// Adds to the next round.
    pub(super) fn request(&mut self, plan: RoundPlan) {
        self.requested.is_requested |= plan.is_requested;
        self.requested.accepts_loss |= plan.accepts_loss;
        self.requested.includes_open_windows |= plan.includes_open_windows;
    }

    /// The plan of a round that begins now. Nothing is known about the lag of a shard that this node has just begun to lead.
    pub(super) fn next(&mut self, now: Instant, has_new_shards: bool) -> RoundPlan {
        let mut plan = std::mem::take(&mut self.requested);
        let is_late = self.open_windows_at.is_none_or(|last| now - last + LAG_MARGIN >= self.lag_max);
        plan.includes_open_windows |= self.lag_max < REGULAR_LAG && (is_late || has_new_shards);
        if plan.includes_open_windows {
            self.open_windows_at = Some(now);
        }

        plan.scrubs = now - self.scrubbed_at >= Intervals::get().archive_scrub;
        if plan.scrubs {
            self.scrubbed_at = now;
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes of a quarter of an hour whose rounds include open windows.
    fn open_rounds(lag_max_minutes: u64) -> Vec<u64> {
        let mut schedule = Schedule::new(Duration::from_secs(60 * lag_max_minutes));
        let began = Instant::now();
        (0..15)
            .filter(|minute| {
                schedule.next(began + Duration::from_secs(60 * minute), false).includes_open_windows
            })
            .collect()
    }

    #[test]
    fn open_windows_are_uploaded_only_as_often_as_the_lag_requires() {
        assert_eq!(open_rounds(5), [0, 3, 6, 9, 12]);
        assert_eq!(open_rounds(15), [0, 13]);
        assert!(open_rounds(240).is_empty());
    }
}
