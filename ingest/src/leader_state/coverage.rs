//! The times that the replicas of an HA pair have covered in one series, and the decision whether a sample is
//! a duplicate. This module does no I/O.
//!
//! A sample is stored unless another replica has one within half a scrape interval. The elected replica goes
//! first: a standby's sample waits until the elected replica has passed its time or is overdue.

use prost::Message;
use saturn_model::is_stale_nan;

/// The largest difference between two replicas' clocks that cannot cause a counter reset.
pub(crate) const SKEW_MAX_MS: i64 = 5 * 60_000;
/// Maximum number of runs in memory. Older ones are read again if they are needed.
const RUNS_MAX: usize = 32;
/// A scrape interval is certain once it was seen this often.
const CONFIRMATIONS: u32 = 3;
/// A certain interval is replaced after this many shorter ones in a row, or this many longer ones. Missed
/// scrapes look like longer intervals.
const SHORTER_MAX: i32 = 2;
const LONGER_MAX: i32 = 16;
/// Longer intervals count as this one, because queries do not look back further.
const INTERVAL_MAX_MS: i64 = 5 * 60_000;
/// The replica of samples that were read from storage.
const UNKNOWN_REPLICA: u32 = 0;

/// The decision about a sample. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Drop = 0,
    Store = 1,
    /// It depends on samples that may still arrive. Ask again later.
    Undecided = 2,
    /// It depends on stored samples. Ask again with the series' [`History`].
    NeedsHistory = 3,
}

impl Verdict {
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        [Self::Drop, Self::Store, Self::Undecided, Self::NeedsHistory].get(usize::from(number)).copied()
    }
}

/// The properties of a request that affect the decisions about its samples.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offer {
    /// The sender and the elected replica, as numbers other than 0.
    pub(crate) replica: u32,
    pub(crate) elected: u32,
    pub(crate) timeout_ms: i64,
    /// The time since the samples were first offered.
    pub(crate) waited_ms: i64,
    /// Whether the sender has read the stored samples, so that it cannot add anything.
    pub(crate) has_history: bool,
}

/// Consecutive stored samples of one replica.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Run {
    #[prost(int64, tag = "1")]
    from_ms: i64,
    #[prost(int64, tag = "2")]
    to_ms: i64,
    /// The values of the first and the last sample.
    #[prost(double, tag = "3")]
    first: f64,
    #[prost(double, tag = "4")]
    last: f64,
    #[prost(uint32, tag = "5")]
    replica: u32,
}

/// The estimated scrape interval.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Interval {
    /// 0 if it is unknown.
    #[prost(int64, tag = "1")]
    ms: i64,
    #[prost(uint32, tag = "2")]
    confirmations: u32,
    /// The number of longer intervals in a row, or the negated number of shorter ones.
    #[prost(sint32, tag = "3")]
    streak: i32,
}

impl Interval {
    fn observe(&mut self, ms: i64) {
        let ms = ms.min(INTERVAL_MAX_MS);
        if 3 * ms < 2 * self.ms {
            self.streak = self.streak.min(0) - 1;
        } else if 2 * ms < 3 * self.ms {
            *self = Self { ms, confirmations: self.confirmations.saturating_add(1), streak: 0 };
        } else {
            self.streak = self.streak.max(0) + 1;
        }
        let shorter_max = if self.is_certain() { SHORTER_MAX } else { 1 };
        if self.ms == 0 || self.streak <= -shorter_max || self.streak >= LONGER_MAX {
            *self = Self { ms, confirmations: 1, streak: 0 };
        }
    }

    /// The most common gap between stored samples. Other gaps are missed scrapes or changes of the replica.
    fn of_gaps(mut gaps_ms: Vec<i64>) -> Self {
        gaps_ms.sort_unstable();
        let alike = gaps_ms.chunk_by(|shorter, longer| longer - shorter <= shorter / 100);
        let common = alike.rev().max_by_key(|gaps| gaps.len()).unwrap_or_default();
        let ms = common.get(common.len() / 2).map_or(0, |ms| INTERVAL_MAX_MS.min(*ms));
        Self { ms, confirmations: u32::try_from(common.len()).unwrap_or(u32::MAX), streak: 0 }
    }

    fn is_certain(self) -> bool {
        self.confirmations >= CONFIRMATIONS
    }

    /// Whether two samples are certainly consecutive scrapes.
    fn is_consecutive(self, gap_ms: i64) -> bool {
        self.is_certain() && 2 * gap_ms < 3 * self.ms
    }
}

/// A summary of the stored samples of a series.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct History {
    #[prost(message, repeated, tag = "1")]
    runs: Vec<Run>,
    #[prost(message, required, tag = "2")]
    interval: Interval,
    #[prost(int64, optional, tag = "3")]
    decreased_ms: Option<i64>,
}

impl History {
    /// Summarizes samples in ascending order, without stale markers.
    pub(crate) fn of(samples: &[(i64, f64)]) -> Self {
        let pairs = || samples.windows(2);
        let mut history = Self {
            runs: samples.iter().map(|(time_ms, value)| Run::of(*time_ms, *value, UNKNOWN_REPLICA)).collect(),
            interval: Interval::of_gaps(pairs().map(|pair| pair[1].0 - pair[0].0).collect()),
            decreased_ms: pairs().rfind(|pair| pair[1].1 < pair[0].1).map(|pair| pair[1].0),
        };
        merge_runs(&mut history.runs, history.interval);
        history
    }
}

impl Run {
    fn of(time_ms: i64, value: f64, replica: u32) -> Self {
        Self { from_ms: time_ms, to_ms: time_ms, first: value, last: value, replica }
    }

    fn ends_with(self, time_ms: i64, value: f64) -> bool {
        self.to_ms == time_ms && self.last.to_bits() == value.to_bits()
    }
}

fn merge_runs(runs: &mut Vec<Run>, interval: Interval) {
    runs.dedup_by(|next, kept| {
        let continues = next.replica == kept.replica && interval.is_consecutive(next.from_ms - kept.to_ms);
        if continues {
            (kept.to_ms, kept.last) = (next.to_ms, next.last);
        }
        continues
    });
    runs.shrink_to_fit();
}

/// The newest sample that a replica has offered, whether it was stored or not.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    time_ms: i64,
    value: f64,
    /// The difference to the replica's previous value, if it has offered one.
    step: Option<f64>,
    replica: u32,
    /// Whether the sample is a stale marker.
    has_ended: bool,
}

/// The state of one series of an HA pair.
#[derive(Debug)]
pub(crate) struct Coverage {
    /// In ascending order. They include all stored samples from `known_from_ms` on.
    runs: Vec<Run>,
    known_from_ms: i64,
    progress: [Progress; 2],
    interval: Interval,
    /// The timestamp of the first offered sample.
    first_ms: i64,
    /// The last time at which one replica's value fell: the series is a gauge, or a counter that was reset.
    decreased_ms: i64,
    /// Whether a sample was offered since the last eviction round.
    pub(super) is_used: bool,
}

impl Coverage {
    /// Begins to track a series that has no stored samples from `known_from_ms` on.
    pub(crate) fn new(known_from_ms: i64, first_ms: i64) -> Self {
        let (runs, progress, interval) = Default::default();
        Self { runs, known_from_ms, progress, interval, first_ms, decreased_ms: i64::MIN, is_used: true }
    }

    /// The timestamp of the newest stored sample that is known.
    pub(crate) fn newest_ms(&self) -> i64 {
        self.runs.last().map_or(i64::MIN, |run| run.to_ms)
    }

    /// Adds the stored samples from `from_ms` on.
    pub(crate) fn load(&mut self, from_ms: i64, history: History) {
        let History { mut runs, interval, decreased_ms } = history;
        let end_ms = self.runs.first().map_or(i64::MAX, |run| run.from_ms);
        runs.retain(|run| run.from_ms < end_ms);
        if let Some(last) = runs.last_mut().filter(|last| last.to_ms >= end_ms) {
            last.to_ms = end_ms - 1;
        }
        self.runs.splice(..0, runs);
        self.known_from_ms = self.known_from_ms.min(from_ms);
        self.decreased_ms = self.decreased_ms.max(decreased_ms.unwrap_or(i64::MIN));
        if interval.is_certain() && interval.confirmations > self.interval.confirmations {
            self.interval = interval;
        }
    }

    /// Forgets the oldest runs if there are too many.
    pub(crate) fn trim(&mut self) {
        if self.runs.len() > RUNS_MAX
            && let Some(last) = self.runs.drain(..self.runs.len() - RUNS_MAX).next_back()
        {
            self.known_from_ms = self.known_from_ms.max(last.to_ms + 1);
        }
    }

    /// Decides about a sample. The same sample may be offered again.
    pub(crate) fn judge(&mut self, time_ms: i64, value: f64, offer: &Offer) -> Verdict {
        self.is_used = true;
        self.observe(time_ms, value, offer);
        let interval_ms = if self.interval.ms > 0 { self.interval.ms } else { 2 * offer.timeout_ms };
        if !offer.has_history && time_ms - interval_ms < self.known_from_ms {
            return Verdict::NeedsHistory;
        }
        let patience_ms = offer.timeout_ms + interval_ms / 2;
        let is_final = offer.waited_ms >= patience_ms;
        let next = self.runs.partition_point(|run| run.from_ms <= time_ms);
        let (before, after) = (next.checked_sub(1).map(|at| self.runs[at]), self.runs.get(next).copied());
        if is_stale_nan(value) {
            return self.judge_marker((time_ms, interval_ms), (before, after), offer.replica, is_final);
        }
        if before.is_some_and(|run| run.replica == offer.replica && time_ms <= run.to_ms) {
            return Verdict::Store;
        }
        // The write under the previous leader may have reached only the node from which the sample was read.
        if before.is_some_and(|run| run.replica == UNKNOWN_REPLICA && run.ends_with(time_ms, value)) {
            return Verdict::Store;
        }
        let [before, after] = [before, after].map(|run| run.filter(|run| run.replica != offer.replica));
        let distances = [before.map(|run| time_ms - run.to_ms), after.map(|run| run.from_ms - time_ms)];
        let reach_ms = if self.interval.ms > 0 { interval_ms } else { offer.timeout_ms };
        if let Some(distance_ms) = distances.into_iter().flatten().min().filter(|ms| 2 * ms < reach_ms) {
            let is_certain = self.interval.is_certain() || is_final || distance_ms <= 0;
            return if is_certain { Verdict::Drop } else { Verdict::Undecided };
        }
        let elected = self.progress.iter().find(|progress| progress.replica == offer.elected);
        let has_passed = elected.is_some_and(|elected| elected.has_ended || elected.time_ms >= time_ms);
        let is_overdue = time_ms - elected.map_or(self.first_ms, |elected| elected.time_ms) > patience_ms;
        if !(has_passed || is_overdue || is_final) {
            return Verdict::Undecided;
        }
        if before.is_some() || after.is_some() {
            // Until a replica has offered two samples, any difference may be due to the clocks.
            let step = self.progress.iter().filter_map(|progress| progress.step).reduce(f64::max);
            let rise = step.map_or(f64::INFINITY, |step| step * (SKEW_MAX_MS / interval_ms) as f64);
            if self.is_skewed((time_ms, value), rise, (before, after)) {
                return if step.is_some() || is_final { Verdict::Drop } else { Verdict::Undecided };
            }
        }
        self.insert(next, Run::of(time_ms, value, offer.replica));
        Verdict::Store
    }

    /// Records the progress of the sender.
    fn observe(&mut self, time_ms: i64, value: f64, offer: &Offer) {
        let (replica, has_ended) = (offer.replica, is_stale_nan(value));
        let Some(own) = self.progress.iter_mut().find(|progress| progress.replica == replica) else {
            let replaceable = self.progress.iter_mut().filter(|progress| progress.replica != offer.elected);
            let own = replaceable.min_by_key(|progress| progress.time_ms).expect("only one is elected");
            *own = Progress { time_ms, value, step: None, replica, has_ended };
            return;
        };
        if time_ms > own.time_ms {
            if !has_ended && !own.has_ended {
                self.interval.observe(time_ms - own.time_ms);
            }
            if value < own.value {
                self.decreased_ms = self.decreased_ms.max(time_ms);
            }
            let value = if has_ended { own.value } else { value };
            *own = Progress { time_ms, value, step: Some(value - own.value), replica, has_ended };
        }
    }

    /// A stale marker is stored only if the series has ended on the other replica, too.
    fn judge_marker(
        &self,
        (time_ms, interval_ms): (i64, i64),
        (before, after): (Option<Run>, Option<Run>),
        replica: u32,
        is_final: bool,
    ) -> Verdict {
        let continues = before.is_some_and(|run| run.to_ms >= time_ms)
            || after.is_some_and(|run| run.replica != replica && run.from_ms - time_ms <= interval_ms);
        let is_live =
            |other: &&Progress| ![replica, UNKNOWN_REPLICA].contains(&other.replica) && !other.has_ended;
        match self.progress.iter().find(is_live).map(|other| time_ms - other.time_ms) {
            _ if continues => Verdict::Drop,
            Some(..=0) => Verdict::Drop,
            Some(behind_ms) if behind_ms <= 3 * interval_ms && !is_final => Verdict::Undecided,
            _ => Verdict::Store,
        }
    }

    /// Whether a sample would look like a counter reset only because the other replica's clock differs. Such
    /// a sample has a value that the other replica has passed through, or that its own reaches in `rise`.
    fn is_skewed(
        &self,
        (time_ms, value): (i64, f64),
        rise: f64,
        (before, after): (Option<Run>, Option<Run>),
    ) -> bool {
        // Each replica keeps its own offset within the interval, so that identifies samples from storage.
        let is_other = |run: &Run, gap_ms: i64| {
            let is_in_phase = (gap_ms - self.interval.ms).abs() <= self.interval.ms / 100;
            gap_ms <= SKEW_MAX_MS && !(run.replica == UNKNOWN_REPLICA && is_in_phase)
        };
        let is_behind = |run: Run| {
            is_other(&run, time_ms - run.to_ms)
                && value < run.last
                && (value >= run.first || run.last - value <= rise)
        };
        let is_ahead = |run: Run| {
            is_other(&run, run.from_ms - time_ms)
                && value > run.first
                && (value <= run.last || value - run.first <= rise)
        };
        self.decreased_ms < time_ms - SKEW_MAX_MS
            && (before.is_some_and(is_behind) || after.is_some_and(is_ahead))
    }

    fn insert(&mut self, at: usize, new: Run) {
        if let [.., last] = &mut self.runs[..]
            && last.replica == new.replica
            && new.from_ms > last.to_ms
            && self.interval.is_consecutive(new.from_ms - last.to_ms)
            && self.interval.confirmations > 2 * CONFIRMATIONS
        {
            (last.to_ms, last.last) = (new.to_ms, new.last);
            return;
        }
        self.runs.insert(at, new);
        merge_runs(&mut self.runs, self.interval);
    }
}
