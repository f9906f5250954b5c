//! Wall-clock time for samples, and the schedule of collections.

use std::time::{Duration, SystemTime};

pub(crate) fn ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn unix_ms(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, ms)
}

pub(crate) fn now_ms() -> i64 {
    unix_ms(SystemTime::now())
}

/// A hash for source ids and rendezvous ranks. It is stable across hosts and versions.
pub(crate) fn hash(parts: &[&str]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(parts.join("\0").as_bytes())
}

/// A periodic timer that keeps its phase across restarts, and follows the wall clock when it jumps.
pub(crate) struct Schedule {
    pub(crate) interval: Duration,
    phase: u64,
    /// The planned time of the last tick, and its timestamp.
    last_ms: i64,
    stamped_ms: i64,
}

impl Schedule {
    pub(crate) fn new(interval: Duration, phase: u64) -> Self {
        Self { interval, phase, last_ms: 0, stamped_ms: 0 }
    }

    pub(crate) fn next_after(&self, now_ms: i64) -> i64 {
        let interval_ms = ms(self.interval);
        // A collection that took its whole interval, such as a scrape that timed out, does not skip the next
        // one.
        if (interval_ms..=interval_ms + interval_ms / 2).contains(&(now_ms - self.last_ms)) {
            return self.last_ms + interval_ms;
        }
        let next_ms = now_ms
            + ((self.phase % interval_ms.cast_unsigned()).cast_signed() - now_ms).rem_euclid(interval_ms);
        if next_ms == self.last_ms { next_ms + interval_ms } else { next_ms }
    }

    /// Waits for the next tick and returns its timestamp.
    pub(crate) async fn tick(&mut self) -> i64 {
        let began_ms = now_ms();
        let planned_ms = self.next_after(began_ms);
        tokio::time::sleep(Duration::from_millis(u64::try_from(planned_ms - began_ms).unwrap_or_default()))
            .await;
        self.stamp(planned_ms, now_ms())
    }

    /// Records a tick, and returns its timestamp. That is the planned time if the actual time is close to it, because regular
    /// timestamps compress better.
    fn stamp(&mut self, planned_ms: i64, real_ms: i64) -> i64 {
        let interval_ms = ms(self.interval);
        let time_ms = if (real_ms - planned_ms).abs() <= interval_ms / 10 { planned_ms } else { real_ms };

        // The last tick may have been a whole interval late. An earlier timestamp would make counters seem to reset.
        let is_overtaken = (0..interval_ms).contains(&(self.stamped_ms - time_ms));
        self.stamped_ms = if is_overtaken { self.stamped_ms + 1 } else { time_ms };
        self.last_ms = planned_ms;
        self.stamped_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_not_repeated_or_delayed_by_clock_jumps() {
        let schedule = Schedule { last_ms: 7_200_007, ..Schedule::new(Duration::from_secs(15), 7) };
        assert_eq!(schedule.next_after(7_200_006), 7_215_007);
        assert_eq!(schedule.next_after(7_215_009), 7_215_007);
        assert_eq!(schedule.next_after(3_600_008), 3_615_007);
        assert_eq!(schedule.next_after(10_800_000), 10_800_007);
    }

    #[test]
    fn timestamps_ascend_after_a_late_tick_but_follow_a_clock_jump() {
        let mut schedule = Schedule::new(Duration::from_secs(10), 0);
        assert_eq!(schedule.stamp(100_000, 110_500), 110_500);
        assert_eq!(schedule.stamp(schedule.next_after(110_600), 110_600), 110_501);
        assert_eq!(schedule.stamp(120_000, 120_002), 120_000);
        assert_eq!(schedule.stamp(60_000, 60_002), 60_000);
    }
}
