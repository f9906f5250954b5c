//! Derives the cluster's last outage from periodic observations, and decides how long to wait for the samples
//! that clients have buffered meanwhile. This module does no I/O.

use std::collections::{BTreeSet, HashMap};

use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::Promotion;
use serde::{Deserialize, Serialize};

use crate::source_tenants::SourceTenants;

/// A longer gap between two observations means that the process was suspended.
const SUSPENDED_AFTER_MS: i64 = 5_000;
/// The time that heartbeats need to notice the loss of a quorum.
const DETECTION_MS: i64 = 6_000;
/// Clients back off for about as long as their requests have failed, and for at most a minute.
const QUIET_MS_MIN: i64 = 10_000;
const QUIET_MS_MAX: i64 = 75_000;

/// A period in which the cluster did not accept writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The last time at which writes are known to have worked.
    pub start: TimestampMs,
    /// The time from which they worked again.
    pub end: TimestampMs,
    /// A backlog counts as complete when none of it has arrived for this long.
    quiet_ms: i64,
    /// The time after which nothing waits for a backlog.
    pub(crate) deadline: TimestampMs,
}

impl Outage {
    pub(crate) fn new(start: TimestampMs, end: TimestampMs, wait_ms_max: i64) -> Self {
        let quiet_ms = end.0.saturating_sub(start.0).clamp(QUIET_MS_MIN, QUIET_MS_MAX);
        Self { start, end, quiet_ms, deadline: TimestampMs(end.0 + wait_ms_max) }
    }

    /// The time between the last replicated sample and the promotion of a standby.
    pub(crate) fn before(promotion: Promotion, wait_ms_max: i64) -> Self {
        let start = if promotion.received_ms > 0 { promotion.received_ms } else { promotion.at_ms };
        Self::new(TimestampMs(start), TimestampMs(promotion.at_ms), wait_ms_max)
    }

    /// The end of the wait, if part of the backlog last arrived at `backlog`.
    pub(crate) fn wait_end(&self, backlog: Option<TimestampMs>) -> TimestampMs {
        TimestampMs(backlog.unwrap_or(self.end).max(self.end).0 + self.quiet_ms).min(self.deadline)
    }
}

/// The effect of the last outage on a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recovery {
    /// If the outage has not ended, its end is the current time.
    pub(crate) outage: Outage,
    /// The end of the wait for the backlog; `None` until the outage ends.
    pub(crate) wait_end: Option<TimestampMs>,
}

impl Recovery {
    pub(crate) fn is_waiting(&self, now: TimestampMs) -> bool {
        self.wait_end.is_none_or(|end| now < end)
    }
}

/// A node's knowledge of the last outage, for other nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OutageReport {
    /// The node has seen all shards available since the end of this outage.
    pub(crate) last: Option<Outage>,
    /// When each tenant last wrote part of its backlog through the node, in Unix milliseconds.
    pub(crate) backlogs: HashMap<TenantId, i64>,
}

/// The state that a node saves for its next process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Availability {
    /// The last time at which all shards were available.
    pub(super) at: TimestampMs,
    /// The quiet period of an outage whose backlog was still awaited then, or 0.
    pub(super) quiet_ms: i64,
}

#[derive(Debug)]
pub(super) struct OutageTracker {
    wait_ms_max: i64,
    /// `None` until a new node has seen all shards available.
    observed_at: Option<TimestampMs>,
    /// The state of the previous process, until the first observation.
    saved: Option<Availability>,
    unavailable: BTreeSet<ShardId>,
    unavailable_since: Option<TimestampMs>,
    last: Option<Outage>,
    backlogs: HashMap<TenantId, TimestampMs>,
}

impl OutageTracker {
    pub(super) fn new(saved: Option<Availability>, wait_ms_max: i64) -> Self {
        Self {
            wait_ms_max,
            observed_at: saved.map(|saved| saved.at),
            saved,
            unavailable: BTreeSet::new(),
            unavailable_since: None,
            last: None,
            backlogs: HashMap::new(),
        }
    }

    /// The start of a gap in the observations that lasts until now.
    fn unobserved_since(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.observed_at.filter(|at| self.saved.is_some() || now.0 - at.0 > SUSPENDED_AFTER_MS)
    }

    /// Takes the shards that have no quorum. Returns the outage if some have just recovered.
    pub(super) fn observe(&mut self, now: TimestampMs, unavailable: BTreeSet<ShardId>) -> Option<Outage> {
        // A new node has missed nothing. After a step back of the clock, the wait would be too long.
        if self.observed_at.is_none() || self.last.is_some_and(|last| last.end.0 > now.0 + SUSPENDED_AFTER_MS)
        {
            self.observed_at = unavailable.is_empty().then_some(now);
            self.last = self.observed_at.map(|now| Outage::new(now, now, 0));
            return None;
        }
        let gap = self.unobserved_since(now);
        let since = self.unavailable_since.or(gap);
        let ended =
            since.filter(|_| gap.is_some() || !self.unavailable.is_subset(&unavailable)).map(|start| {
                let mut outage = Outage::new(start.min(now), now, self.wait_ms_max);
                outage.quiet_ms = outage.quiet_ms.max(self.saved.map_or(0, |saved| saved.quiet_ms));
                // Repeated outages share one wait, so that a flapping cluster cannot prolong it forever.
                if let Some(last) =
                    self.last.filter(|last| last.start < last.end && start < last.wait_end(None))
                {
                    outage.deadline = TimestampMs(last.deadline.0 + now.0 - start.max(last.end).0);
                    outage.quiet_ms = outage.quiet_ms.max(last.quiet_ms);
                }
                outage
            });
        self.unavailable_since =
            (!unavailable.is_empty()).then(|| since.unwrap_or(TimestampMs(now.0 - DETECTION_MS)));
        (self.observed_at, self.saved, self.unavailable) = (Some(now), None, unavailable);
        self.last = ended.or(self.last);
        ended
    }

    /// Takes the report of a node.
    pub(super) fn merge(&mut self, now: TimestampMs, report: OutageReport) {
        let Some(last) = &mut self.last else { return };
        // If another node saw the cluster available all the time, only this node was down.
        *last = report.last.filter(|other| other.end < last.start).unwrap_or(*last);
        for (tenant, time_ms) in report.backlogs {
            let known = self.backlogs.entry(tenant).or_insert(last.end);
            if now < last.wait_end(Some(*known)) {
                *known = TimestampMs(time_ms).max(*known);
            }
        }
    }

    /// The last outage, unless another one is going on.
    pub(super) fn last(&self, now: TimestampMs) -> Option<Outage> {
        self.last.filter(|_| self.unavailable.is_empty() && self.unobserved_since(now).is_none())
    }

    /// The state to save, if all shards are available.
    pub(super) fn availability(&self, now: TimestampMs) -> Option<Availability> {
        self.last(now).map(|last| Availability {
            at: now,
            quiet_ms: if self.is_waiting(now) { last.quiet_ms } else { 0 },
        })
    }

    /// Whether any tenant still waits for its backlog.
    pub(super) fn is_waiting(&self, now: TimestampMs) -> bool {
        self.last.is_some_and(|last| {
            now < last.deadline && now < last.wait_end(self.backlogs.values().copied().max())
        })
    }

    /// The effect of outages on a tenant that `uses` some of the shards, and that also reads `sources`.
    pub(super) fn recovery(
        &self,
        now: TimestampMs,
        tenant: &TenantId,
        sources: &SourceTenants,
        uses: impl Fn(ShardId) -> bool,
    ) -> Option<Recovery> {
        if self.wait_ms_max == 0 {
            return None;
        }
        let since = self.unavailable_since.filter(|_| self.unavailable.iter().copied().any(uses));
        if let Some(start) = since.or(self.unobserved_since(now)) {
            return Some(Recovery { outage: Outage::new(start, now, self.wait_ms_max), wait_end: None });
        }
        let outage = self.last.filter(|last| last.start < last.end)?;
        let backlog = self.backlogs.get(tenant).copied().max(sources.max(&self.backlogs));
        Some(Recovery { outage, wait_end: Some(outage.wait_end(backlog)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> TimestampMs {
        TimestampMs(seconds * 1000)
    }

    fn stopped_at(seconds: i64) -> Option<Availability> {
        Some(Availability { at: at(seconds), quiet_ms: 0 })
    }

    fn tenant() -> TenantId {
        TenantId::new("a").unwrap()
    }

    /// Returns the seconds in which a tenant that uses shard 0 waits.
    fn waits(
        tracker: &mut OutageTracker,
        down: impl Fn(i64) -> Option<u16>,
        has_backlog: impl Fn(i64) -> bool,
    ) -> Vec<i64> {
        let step = |second: &i64| {
            let now = at(*second);
            tracker.observe(now, down(*second).map(ShardId).into_iter().collect());
            tracker.merge(
                now,
                OutageReport {
                    last: None,
                    backlogs: has_backlog(*second).then(|| (tenant(), now.0)).into_iter().collect(),
                },
            );
            tracker
                .recovery(now, &tenant(), &SourceTenants::default(), |shard| shard.0 == 0)
                .is_some_and(|recovery| recovery.is_waiting(now))
        };
        (100..400).filter(step).collect()
    }

    #[test]
    fn the_wait_follows_the_outage_and_the_backlog_up_to_its_limit() {
        for (stopped, backlog, end) in [
            (99, 0..0, 110),
            (70, 0..0, 130),
            (0, 0..0, 175),
            (70, 120..141, 170),
            (70, 140..400, 130),
            (70, 100..400, 220),
        ] {
            let mut tracker = OutageTracker::new(stopped_at(stopped), 120_000);
            assert_eq!(
                waits(&mut tracker, |_| None, |second| backlog.contains(&second)),
                Vec::from_iter(100..end)
            );
        }
        assert!(waits(&mut OutageTracker::new(stopped_at(0), 0), |_| Some(0), |_| true).is_empty());
    }

    #[test]
    fn a_group_waits_for_the_backlogs_of_its_source_tenants() {
        let mut tracker = OutageTracker::new(stopped_at(70), 120_000);
        waits(&mut tracker, |_| None, |second| (120..141).contains(&second));

        for (source, end) in [("a", 170), ("~a*", 170), ("~b*", 130)] {
            let group = saturn_ruler::rules::RuleGroup {
                source_tenants: vec![source.to_owned()],
                ..Default::default()
            };
            let own = TenantId::new("platform").unwrap();
            let recovery = tracker.recovery(at(399), &own, &SourceTenants::of([&group]), |_| true);
            assert_eq!(recovery.unwrap().wait_end, Some(at(end)), "{source}");
        }
    }

    #[test]
    fn only_a_lost_quorum_of_the_tenants_shards_stops_its_rules() {
        let waits =
            |down: fn(i64) -> Option<u16>| waits(&mut OutageTracker::new(None, 60_000), down, |_| false);
        assert!(waits(|second| (second < 110).then_some(0)).is_empty(), "the cluster is forming");
        assert!(waits(|second| (second > 110).then_some(1)).is_empty());
        assert_eq!(waits(|second| (120..140).contains(&second).then_some(0)), Vec::from_iter(120..166));
        assert!(waits(|second| (second % 10 == 1).then_some(0)).len() < 299, "flapping");
    }

    #[test]
    fn a_restart_in_an_available_cluster_is_no_outage() {
        for (available_since, is_outage) in [(50, false), (90, true)] {
            let mut tracker = OutageTracker::new(stopped_at(70), 60_000);
            tracker.observe(at(100), BTreeSet::new());
            let last = Some(Outage::new(at(available_since), at(available_since), 0));
            tracker.merge(at(100), OutageReport { last, ..OutageReport::default() });
            assert_eq!(tracker.is_waiting(at(101)), is_outage);
        }
    }

    #[test]
    fn a_restart_during_the_wait_does_not_shorten_it() {
        let mut first = OutageTracker::new(stopped_at(50), 600_000);
        first.observe(at(98), BTreeSet::new());
        let mut second = OutageTracker::new(first.availability(at(99)), 600_000);
        assert_eq!(waits(&mut second, |_| None, |_| false), Vec::from_iter(100..148));
    }
}
