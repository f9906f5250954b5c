//! Turns the nodes' reports of late samples into steps to recompute.

use std::collections::BTreeSet;

use saturn_cluster::Cluster;
use saturn_model::{LateSamples, MetricWatch, TimestampMs, WatchReport};
use saturn_ring::NodeId;
use saturn_ruler::recompute::{Change, TimeRanges};

use super::Evaluator;
use super::derived::{Derived, Progress};

/// Intervals wait until none of their input has arrived for this long. While a backlog arrives, some series are ahead of
/// others, which would make a difference or a ratio wrong.
const QUIET_MS: i64 = 6_000;
/// Covers the time between an append and its effect on queries.
const MARGIN_MS: i64 = 300;
/// Requests overlap by this time, also for the clock of an earlier leader.
const OVERLAP_MS: i64 = 1_000;
/// If the records of a quorum are lost, samples of this age are assumed to have arrived meanwhile. Nodes remember older
/// ones across a restart.
const UNTRACKED_AGE_MS: i64 = 2 * 3_600_000;
/// A stale marker hides up to this much of a gap.
const STALE_MARKER_MS: i64 = 60_000;

/// The responses of the nodes for one tenant.
pub(crate) struct Poll<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) began_ms: i64,
    pub(crate) ended_ms: i64,
    /// Whether each quorum has a node that has responded.
    pub(crate) is_complete: bool,
    pub(crate) reports: Vec<(&'a NodeId, &'a WatchReport)>,
}

impl Poll<'_> {
    /// Whether the reports have all late samples of these metrics since a time.
    fn covers(&self, metrics: &BTreeSet<String>, since_ms: i64) -> bool {
        let has_watched = |report: &WatchReport| {
            let mut periods = metrics.iter().filter_map(|metric| report.watched_ms.get(metric));
            periods.all(|watched_ms| self.began_ms - watched_ms <= since_ms)
        };
        let watching = self.reports.iter().filter(|(_, report)| has_watched(report));
        watching.clone().count() == self.reports.len()
            || self.cluster.meets_every_quorum(&watching.map(|(node, _)| (*node).clone()).collect())
    }
}

impl Evaluator {
    /// The request for the late samples of this group, if it is recomputed.
    pub(crate) fn watch(&self, now_ms: i64) -> Option<MetricWatch> {
        let derived = self.derived.as_ref()?;
        let lookback_ms = self.store.limits(self.tenant()).ok()?.lookback_ms();
        let late_age_ms = self.wait_ms().max(self.group.rules.offset_ms().unwrap_or(0));
        let checked_ms = derived.progress.lock().backlog.checked_ms.map_or(now_ms, |(began_ms, _)| began_ms);
        // A standby gets its corrections from the primary.
        let inputs = derived.plan.inputs().into_iter().filter(|_| !self.is_standby());

        Some(MetricWatch {
            tenant: self.tenant().clone(),
            inputs: inputs.map(str::to_owned).collect(),
            outputs: self.group.rules.recording_rules().map(|rule| rule.name.clone()).collect(),
            late_before_ms: now_ms - late_age_ms + MARGIN_MS,
            gap_ms: (lookback_ms - STALE_MARKER_MS).max(lookback_ms / 2),
            period_ms: QUIET_MS.max(now_ms - checked_ms + OVERLAP_MS),
        })
    }

    /// Handles the responses to a request.
    pub(crate) fn note_late_samples(&self, watch: &MetricWatch, poll: &Poll<'_>) {
        let Some(derived) = self.derived.as_ref() else { return };
        let Ok(limits) = self.store.limits(self.tenant()) else { return };
        if self.is_standby() {
            derived.progress.lock().backlog.checked_ms = None;
            return;
        }

        let mut progress = derived.progress.lock();
        progress.held = TimeRanges::default();
        for metric in &watch.inputs {
            for late in poll.reports.iter().filter_map(|(_, report)| report.late.get(metric)).flatten() {
                let last_ms = late.last_ms.saturating_add(limits.lookback_ms());
                let change = Change { metric, first_ms: late.first_ms, last_ms };
                self.note_change(derived, &mut progress, change, late, poll.ended_ms);
            }
        }
        if poll.is_complete {
            self.note_untracked(derived, &mut progress, watch, poll);
            progress.backlog.checked_ms = Some((poll.began_ms, poll.ended_ms));
        }
        drop(progress);

        self.publish_pending();
        derived.has_work.notify_one();
    }

    fn note_change(
        &self,
        derived: &Derived,
        progress: &mut Progress,
        change: Change<'_>,
        late: &LateSamples,
        now_ms: i64,
    ) {
        let plan = &derived.plan;
        let arrival_ms = now_ms - late.age_ms;
        if late.age_ms < QUIET_MS {
            plan.hold(change, &mut progress.held);
        }
        if progress.backlog.checked_ms.is_some_and(|(began_ms, _)| arrival_ms < began_ms - MARGIN_MS) {
            return;
        }

        let mut until_ms = self.last_step_before(derived, progress, arrival_ms + MARGIN_MS);
        if late.has_gap {
            // A regular evaluation misses the increase across a gap, even if the sample is punctual.
            let end_ms = plan.ceil(late.last_ms.min(now_ms));
            progress.backlog.gaps_until_ms = progress.backlog.gaps_until_ms.max(end_ms);
            until_ms = until_ms.max(end_ms);
        }
        progress.backlog.add_change(plan, change, None, until_ms);
    }

    /// The last step whose evaluation may have begun before a time, on this node or on an earlier leader.
    fn last_step_before(&self, derived: &Derived, progress: &Progress, time_ms: i64) -> i64 {
        let first_later = progress.evaluations.iter().find(|(_, began_ms)| *began_ms > time_ms);
        let last = progress.evaluations.back().map(|(step_ms, _)| *step_ms);
        let own_ms = first_later.map(|(step_ms, _)| step_ms - 1).or(last);
        own_ms.unwrap_or(i64::MIN).max(self.step_of(TimestampMs(derived.started_ms)))
    }

    /// Adds the steps that samples may have changed while the nodes did not track them.
    fn note_untracked(
        &self,
        derived: &Derived,
        progress: &mut Progress,
        watch: &MetricWatch,
        poll: &Poll<'_>,
    ) {
        let late_age_ms = poll.began_ms - watch.late_before_ms;
        let earlier_age_ms = std::mem::replace(&mut progress.late_age_ms, late_age_ms);
        let first_ms = match progress.backlog.checked_ms {
            Some((_, ended_ms)) if poll.covers(&watch.inputs, ended_ms) => {
                // The group has begun to wait less than the nodes knew.
                (late_age_ms < earlier_age_ms).then_some(ended_ms - earlier_age_ms)
            }
            Some((began_ms, _)) => {
                let backfills = poll.reports.iter().filter_map(|(_, report)| report.backfilled_from_ms);
                progress.backlog.gaps_until_ms = poll.ended_ms;
                backfills.chain([began_ms - UNTRACKED_AGE_MS]).min()
            }
            None => {
                progress.backlog.gaps_until_ms = poll.ended_ms;
                progress.evaluations.front().map(|(step_ms, _)| *step_ms)
            }
        };

        if let Some(first_ms) = first_ms {
            let last_ms = self.last_step_before(derived, progress, poll.ended_ms);
            progress.backlog.add_all(&derived.plan, first_ms, last_ms);
        }
    }
}
