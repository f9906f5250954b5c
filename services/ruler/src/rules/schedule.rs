//! Computes the evaluation times of a rule group.

use saturn_model::{Matcher, TenantId, TimestampMs};
use saturn_promql::parse;
use xxhash_rust::xxh3::xxh3_64;

use super::catch_up::metric_of;
use super::group::{Rule, RuleGroup, RuleKind};

/// Maximum age of the missed evaluations that are caught up after an outage.
pub const CATCH_UP_MS_MAX: i64 = 3_600_000;

/// The number of ways that are tried to divide an interval.
const DIVISIONS_MAX: usize = 1000;

impl RuleGroup {
    /// Whether `alert_interval` applies to a rule. An alert that reads the group's recorded series must follow them, or it
    /// would find none before the first interval and after the lookback.
    pub fn follows_alert_interval(&self, rule: &Rule) -> bool {
        let may_be_own = |matchers: &[Matcher]| {
            self.recording_rules().any(|own| metric_of(matchers).is_none_or(|metric| metric == own.name))
        };
        rule.kind != RuleKind::Recording
            && parse(&rule.query).is_ok_and(|expr| !expr.selectors().into_iter().any(may_be_own))
    }

    /// [`RuleGroup::follows_alert_interval`] for each rule.
    pub fn rules_with_alert_interval(&self) -> Vec<bool> {
        self.rules.iter().map(|rule| self.follows_alert_interval(rule)).collect()
    }
}

/// The evaluation times of one group: multiples of the interval plus a phase that is hashed from the tenant,
/// namespace and group name. This spreads groups over the interval and keeps their times stable across
/// restarts and moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The time between two evaluations.
    pub interval_ms: i64,
    /// The offset of each evaluation from a multiple of the interval.
    pub phase_ms: i64,
}

/// Evaluation times that passed without an evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissedEvaluations {
    /// The evaluation times to catch up on, oldest first.
    pub times: Vec<TimestampMs>,
    /// The first and last of the evaluation times that are too old to catch up on.
    pub gap: Option<(TimestampMs, TimestampMs)>,
}

impl Schedule {
    /// Returns the schedule of a group. `default_interval_ms` applies to groups that set no interval.
    pub fn of(tenant: &TenantId, namespace: &str, group: &RuleGroup, default_interval_ms: i64) -> Self {
        let interval_ms = group.interval_ms.unwrap_or(default_interval_ms).max(1);
        if let Some(phase_ms) = group.phase_ms {
            return Self { interval_ms, phase_ms };
        }
        if group.is_aligned {
            return Self { interval_ms, phase_ms: 0 };
        }
        // Names cannot contain the separator.
        let key = [tenant.as_str(), namespace, &group.name].join("\0");
        let phase = xxh3_64(key.as_bytes()) % interval_ms.unsigned_abs();
        Self { interval_ms, phase_ms: phase.cast_signed() }
    }

    /// The schedule that has the same times, and as many in between as can be evenly spaced, at least `interval_ms` apart.
    /// With 0, it has no more.
    #[must_use]
    pub fn divided(self, interval_ms: i64) -> Self {
        let most = self.interval_ms.checked_div(interval_ms).unwrap_or(1);
        let parts = (1..=most).rev().take(DIVISIONS_MAX).find(|parts| self.interval_ms % parts == 0);
        let interval_ms = self.interval_ms / parts.unwrap_or(1);
        Self { interval_ms, phase_ms: self.phase_ms % interval_ms }
    }

    /// The schedule that has these times, and as few of the `ticks` in between as keep them `interval_ms_max` apart at most.
    #[must_use]
    pub fn in_batches_of(self, ticks: Self, interval_ms_max: i64) -> Self {
        let mut intervals =
            (1..=interval_ms_max / ticks.interval_ms).rev().map(|count| count * ticks.interval_ms);
        let interval_ms = intervals.find(|batch_ms| self.interval_ms % batch_ms == 0);
        interval_ms.map_or(ticks, |interval_ms| Self { interval_ms, phase_ms: self.phase_ms % interval_ms })
    }

    /// Whether `time` is an evaluation time.
    pub fn includes(&self, time: TimestampMs) -> bool {
        self.at_or_before(time) == time
    }

    /// The latest evaluation time at or before `time`.
    pub fn at_or_before(&self, time: TimestampMs) -> TimestampMs {
        TimestampMs(time.0 - (time.0 - self.phase_ms).rem_euclid(self.interval_ms))
    }

    /// The earliest evaluation time after `time`.
    pub fn next_after(&self, time: TimestampMs) -> TimestampMs {
        TimestampMs(self.at_or_before(time).0 + self.interval_ms)
    }

    /// The evaluations that were due after the last completed one, `last`, up to `now`.
    pub fn missed(&self, last: TimestampMs, now: TimestampMs) -> MissedEvaluations {
        let (first, end) = (self.next_after(last), self.at_or_before(now));
        let begin = first.max(self.next_after(TimestampMs(now.0 - CATCH_UP_MS_MAX)));
        let times =
            std::iter::successors(Some(begin), |eval_time| Some(TimestampMs(eval_time.0 + self.interval_ms)));
        let gap = (first < begin).then_some((first, TimestampMs(begin.0 - self.interval_ms)));
        MissedEvaluations { times: times.take_while(|eval_time| *eval_time <= end).collect(), gap }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn missed_evaluations_are_caught_up_for_an_hour() {
        let schedule = Schedule { interval_ms: 60_000, phase_ms: 5_000 };
        let minute = |n: i64| TimestampMs(n * 60_000 + 5_000);
        assert_eq!(schedule.missed(minute(0), minute(0)), MissedEvaluations::default());
        assert_eq!(
            schedule.missed(minute(0), minute(2)),
            MissedEvaluations { times: vec![minute(1), minute(2)], gap: None }
        );
        let MissedEvaluations { times, gap } = schedule.missed(minute(0), minute(100));
        assert_eq!((times.len(), times[0], gap), (60, minute(41), Some((minute(1), minute(40)))));
    }

    #[test]
    fn a_divided_schedule_keeps_its_times() {
        let schedule = Schedule { interval_ms: 15_000, phase_ms: 7_250 };
        for (wanted_ms, interval_ms) in
            [(1000, 1000), (500, 500), (7000, 7500), (1001, 1250), (40_000, 15_000), (0, 15_000)]
        {
            let divided = schedule.divided(wanted_ms);
            assert_eq!(divided.interval_ms, interval_ms, "{wanted_ms}");
            assert!(divided.includes(TimestampMs(22_250)));
        }
    }

    #[test]
    fn batches_end_at_ticks_and_at_each_interval() {
        for (interval_ms, tick_ms, batch_ms) in [
            (15_000, 1000, 15_000),
            (40_000, 1000, 10_000),
            (17_000, 1000, 1000),
            (60_000, 20_000, 20_000),
            (5000, 0, 5000),
        ] {
            let schedule = Schedule { interval_ms, phase_ms: 4_321 };
            let batches = schedule.in_batches_of(schedule.divided(tick_ms), 15_000);
            assert_eq!(batches.interval_ms, batch_ms);
            assert!(batches.includes(TimestampMs(4_321)));
        }
    }

    proptest! {
        #[test]
        fn evaluation_times_are_one_interval_apart(time in -1_000_000_i64..1_000_000, interval_ms in 1_i64..100_000, phase in 0_i64..100_000) {
            let schedule = Schedule { interval_ms, phase_ms: phase % interval_ms };
            let (eval_time, next) = (schedule.at_or_before(TimestampMs(time)), schedule.next_after(TimestampMs(time)));
            prop_assert!(eval_time.0 <= time && time < next.0 && next.0 - eval_time.0 == interval_ms);
            prop_assert_eq!((eval_time.0 - schedule.phase_ms).rem_euclid(interval_ms), 0);
            prop_assert_eq!(schedule.at_or_before(next), next);
        }
    }
}
