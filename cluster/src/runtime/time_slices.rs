//! Makes the threads of long reads take turns. If dozens ran at once, they would crowd out writes, and be preempted
//! while they hold locks that writes need.
//!
//! A thread pays for its time afterwards, by sleeping. So a short read never waits, and one that hangs holds nothing.

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::runtime::tasks::cores;

/// A thread runs for this long before it may have to wait.
const SLICE: Duration = Duration::from_millis(5);
/// A longer slice has mostly waited for a disk or the network, and is charged only this much.
const CHARGE_MAX: Duration = Duration::from_millis(50);
/// The average number of threads that run on each core. More than one, because some wait for the disk.
const THREADS_PER_CORE: usize = 2;

pub(super) type SharedSchedule = LazyLock<Mutex<Schedule>>;

pub(super) static ORDINARY: SharedSchedule = LazyLock::new(Schedule::for_all_cores);
/// Rules do not pay for the time of dashboards.
pub(super) static CRITICAL: SharedSchedule = LazyLock::new(Schedule::for_all_cores);

/// A token bucket for the time of some threads.
pub(super) struct Schedule {
    threads: usize,
    /// The time at which all slices so far are paid for.
    paid_at: Instant,
}

impl Schedule {
    fn for_all_cores() -> Mutex<Self> {
        Mutex::new(Self { threads: THREADS_PER_CORE * cores(), paid_at: Instant::now() })
    }

    /// Charges a slice that ends `now`, and returns how long its thread must sleep.
    fn charge(&mut self, slice: Duration, now: Instant) -> Duration {
        self.paid_at = self.paid_at.max(now) + slice.min(CHARGE_MAX).div_f64(self.threads as f64);
        self.paid_at.saturating_duration_since(now + CHARGE_MAX)
    }
}

/// The current slice of one thread.
pub(super) struct TimeSlice {
    schedule: &'static SharedSchedule,
    began: Cell<Instant>,
}

impl TimeSlice {
    pub(super) fn begin(schedule: &'static SharedSchedule) -> Self {
        Self { schedule, began: Cell::new(Instant::now()) }
    }

    /// Waits for the next slice if this one has ended.
    pub(super) fn renew(&self) {
        let elapsed = self.began.get().elapsed();
        if elapsed >= SLICE {
            let pause = self.schedule.lock().charge(elapsed, Instant::now());
            std::thread::sleep(pause);
            self.began.set(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slices that each thread gets in the time of 1,000, if four threads may run.
    fn slices_of(threads: usize) -> Vec<u32> {
        let start = Instant::now();
        let mut schedule = Schedule { threads: 4, paid_at: start };
        let mut all = vec![(start, 0); threads];
        while let Some((time, slices)) = all.iter_mut().min().filter(|(time, _)| *time < start + 1000 * SLICE)
        {
            *time += SLICE + schedule.charge(SLICE, *time + SLICE);
            *slices += 1;
        }
        all.into_iter().map(|(_, slices)| slices).collect()
    }

    #[test]
    fn few_threads_never_wait_and_many_share_the_time_equally() {
        assert_eq!(slices_of(4), [1000; 4]);
        let many = slices_of(40);
        assert!(many.iter().all(|slices| (99..=103).contains(slices)), "{many:?}");
    }
}
