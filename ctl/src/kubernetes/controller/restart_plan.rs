//! Decides which pods to restart next, and which ones may be evicted meanwhile. The code is pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::ring::quorum::{Health, Quorums};
use crate::kubernetes::workload::Pod;

/// The state of a cluster at one moment.
pub(super) struct Situation<'a> {
    pub(super) pods: &'a [Pod],
    /// The names of the pods that need a restart.
    pub(super) outdated: BTreeSet<&'a str>,
    /// Whether all pods exist, and have been ready for `minReadySeconds`.
    pub(super) is_available: bool,
    /// `None` if the cluster does not respond.
    pub(super) quorums: Option<&'a Quorums>,
    pub(super) pods_per_step: usize,
    /// The number of pods that the chart's budget allows to be unavailable.
    pub(super) unavailable_max: usize,
}

/// The pods to restart together.
pub(super) type Step<'a> = BTreeSet<&'a str>;

/// A revision that works, if pods have tried the newest one and none of them is ready. A pod of another zone that is
/// preempted meanwhile must return with it.
pub(super) fn fallback_revision<'a>(pods: &'a [Pod], newest: &str) -> Option<&'a str> {
    let (updated, outdated): (Vec<&Pod>, Vec<&Pod>) = pods.iter().partition(|pod| pod.revision == newest);
    if updated.is_empty() || updated.iter().any(|pod| pod.is_ready()) {
        return None;
    }
    outdated.into_iter().find(|pod| pod.is_ready()).map(|pod| pod.revision.as_str())
}

impl<'a> Situation<'a> {
    /// Returns an empty step if no pod is outdated, and otherwise the reason for waiting if none can restart.
    pub(super) fn next_step(&self) -> Result<Step<'a>, String> {
        let broken = self.broken_pods();
        if self.outdated.is_empty() || !broken.is_empty() {
            return Ok(broken);
        }

        if let Some(pod) = self.pods.iter().find(|pod| !pod.is_ready()) {
            return Err(format!("{} is not ready", pod.name));
        }
        if !self.is_available {
            return Err("not all pods are available yet".to_owned());
        }

        // A single pod is safe wherever any is, and a cluster that tolerates no failure must be upgraded too.
        let single = Step::from_iter(self.outdated_pods().take(1).map(|pod| pod.name.as_str()));
        let Some(quorums) = self.quorums else { return Ok(single) };
        match self.next_zone(quorums) {
            Some(step) => Ok(step),
            None if quorums.are_all_healthy() => Ok(single),
            None => Err(quorums.obstacle(&single).unwrap_or_default()),
        }
    }

    fn outdated_pods(&self) -> impl Iterator<Item = &'a Pod> {
        self.pods.iter().filter(|pod| self.outdated.contains(pod.name.as_str()) && !pod.is_terminating)
    }

    /// The outdated pods that are not ready, and that nothing relies on. The new revision may be their repair. If it
    /// fails too, a pod that has become unready only afterwards keeps its revision.
    fn broken_pods(&self) -> Step<'a> {
        let updated = self.pods.iter().filter(|pod| !self.outdated.contains(pod.name.as_str()));
        let first_failure = updated.filter_map(|pod| pod.unready_since).min();
        let is_broken = |pod: &&Pod| {
            pod.unready_since.is_some_and(|since| first_failure.is_none_or(|failure| since <= failure))
        };
        self.as_many_as_can_stop(self.outdated_pods().filter(is_broken), usize::MAX)
    }

    fn next_zone(&self, quorums: &Quorums) -> Option<Step<'a>> {
        let mut by_zone: BTreeMap<_, Vec<&Pod>> = BTreeMap::new();
        for pod in self.outdated_pods() {
            by_zone.entry(quorums.zones.get(&pod.name)).or_default().push(pod);
        }

        let mut steps = by_zone.into_values().map(|pods| self.as_many_as_can_stop(pods, self.pods_per_step));
        steps.find(|step| !step.is_empty())
    }

    fn as_many_as_can_stop(&self, pods: impl IntoIterator<Item = &'a Pod>, count_max: usize) -> Step<'a> {
        let mut step = Step::new();
        for pod in pods {
            if step.len() < count_max && self.can_stop_with(pod, &step) {
                step.insert(&pod.name);
            }
        }
        step
    }

    fn can_stop_with(&self, pod: &'a Pod, step: &Step<'a>) -> bool {
        let stopping = step | &Step::from([pod.name.as_str()]);
        self.quorums.is_none_or(|quorums| quorums.obstacle(&stopping).is_none())
    }

    /// The disruption label that each pod needs before `step` begins. The chart's budget counts all labeled pods as
    /// unavailable, so it stays safe if the controller stops.
    pub(super) fn disruptions(&self, step: &Step<'a>) -> Vec<Option<&'static str>> {
        let impaired = self.quorums.filter(|quorums| !quorums.are_all_healthy());
        let allowed = match impaired {
            _ if !step.is_empty() => step.clone(),
            Some(quorums) => self.evictable(quorums),
            None => return vec![None; self.pods.len()],
        };

        let label = |pod: &'a Pod| {
            if allowed.contains(pod.name.as_str()) {
                Some("allowed")
            } else {
                (!step.is_empty() || !self.can_stop_with(pod, &allowed)).then_some("blocked")
            }
        };
        self.pods.iter().map(label).collect()
    }

    /// The unhealthy pods that can stop, and as many others with them as the budget allows, first from their zones.
    fn evictable(&self, quorums: &Quorums) -> Step<'a> {
        let zone_of = |pod: &Pod| quorums.zones.get(&pod.name);
        let (mut healthy, unhealthy): (Vec<&Pod>, Vec<&Pod>) =
            self.pods.iter().partition(|pod| quorums.health_of(&pod.name) == Health::Healthy);
        healthy.sort_by_key(|pod| !unhealthy.iter().any(|other| zone_of(other) == zone_of(pod)));

        let missing = quorums.health.values().filter(|health| **health != Health::Healthy).count();
        let mut room = self.unavailable_max.saturating_sub(missing.max(unhealthy.len()));
        let mut allowed = self.as_many_as_can_stop(unhealthy, usize::MAX);
        for pod in healthy {
            if room > 0 && self.can_stop_with(pod, &allowed) {
                allowed.insert(&pod.name);
                room -= 1;
            }
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    /// Pod N is in zone N % 3, and each three consecutive pods share their shards.
    struct Cluster {
        pods: Vec<Pod>,
        quorums: Quorums,
    }

    impl Cluster {
        fn outdated(size: usize) -> Self {
            let pod =
                |number: usize| Pod { name: number.to_string(), revision: "old".into(), ..Pod::default() };
            let pods: Vec<Pod> = (0..size).map(pod).collect();

            let mut quorums = Quorums::default();
            for (number, pod) in pods.iter().enumerate() {
                quorums.health.insert(pod.name.clone(), Health::Healthy);
                quorums.zones.insert(pod.name.clone(), (number % 3).to_string());
            }
            for cell in pods.chunks(3) {
                quorums.groups.insert(cell.iter().map(|pod| pod.name.clone()).collect(), "a shard".into());
            }
            Self { pods, quorums }
        }

        fn fail(&mut self, pod: usize, second: i64, health: Health) {
            self.pods[pod].unready_since = Timestamp::from_second(second).ok();
            self.quorums.health.insert(pod.to_string(), health);
        }

        fn situation(&self) -> Situation<'_> {
            let outdated = self.pods.iter().filter(|pod| pod.revision == "old");
            Situation {
                pods: &self.pods,
                outdated: outdated.map(|pod| pod.name.as_str()).collect(),
                is_available: self.pods.iter().all(Pod::is_ready),
                quorums: Some(&self.quorums),
                pods_per_step: usize::MAX,
                unavailable_max: 1,
            }
        }

        /// Updates the pods of the next step, and returns their names or the reason for waiting.
        fn step(&mut self) -> String {
            let step = self.situation().next_step().map(|step| Vec::from_iter(step).join(" "));
            let names = step.clone().unwrap_or_default();
            for number in names.split_whitespace() {
                self.pods[number.parse::<usize>().unwrap()].revision = "new".into();
            }
            step.unwrap_or_else(|reason| reason)
        }

        fn labels(&self, step: &[&str]) -> Vec<&str> {
            let step = step.iter().copied().collect();
            self.situation().disruptions(&step).into_iter().map(|label| label.unwrap_or("-")).collect()
        }
    }

    #[test]
    fn new_pods_get_the_old_revision_while_the_new_one_fails() {
        let pod = |revision: &str, is_ready: bool| Pod {
            revision: revision.into(),
            unready_since: (!is_ready).then(Default::default),
            ..Pod::default()
        };
        for (pods, expected) in [
            ([pod("new", false), pod("bad", false), pod("old", true)], Some("old")),
            ([pod("new", false), pod("new", true), pod("old", true)], None),
            ([pod("old", false), pod("old", true), pod("old", true)], None),
            ([pod("new", false), pod("old", false), pod("old", false)], None),
        ] {
            assert_eq!(fallback_revision(&pods, "new"), expected);
        }
    }

    #[test]
    fn a_zone_restarts_together() {
        let mut cluster = Cluster::outdated(6);
        assert_eq!(Situation { pods_per_step: 1, ..cluster.situation() }.next_step(), Ok(["0"].into()));
        assert_eq!([(); 4].map(|()| cluster.step()), ["0 3", "1 4", "2 5", ""]);
    }

    #[test]
    fn a_cluster_that_tolerates_no_failure_or_does_not_respond_restarts_pod_by_pod() {
        let mut cluster = Cluster::outdated(2);
        assert_eq!([(); 3].map(|()| cluster.step()), ["0", "1", ""]);

        let cluster = Cluster::outdated(6);
        assert_eq!(Situation { quorums: None, ..cluster.situation() }.next_step(), Ok(["0"].into()));
    }

    #[test]
    fn only_the_pod_that_is_down_is_replaced() {
        let mut cluster = Cluster::outdated(3);
        cluster.fail(1, 10, Health::Down);
        assert_eq!([(); 2].map(|()| cluster.step()), ["1", "1 is not ready"]);
    }

    #[test]
    fn a_ready_pod_that_the_ring_cannot_rely_on_goes_first_and_holds_up_the_others() {
        let mut cluster = Cluster::outdated(3);
        cluster.quorums.health.insert("2".into(), Health::Impaired);
        assert_eq!(cluster.labels(&[]), ["blocked", "blocked", "allowed"]);
        assert_eq!(cluster.step(), "2");
        assert!(cluster.step().starts_with("a shard would have no quorum without 0; 2 does not"));
    }

    #[test]
    fn a_bad_revision_does_not_spread_to_a_pod_that_fails_later() {
        let mut cluster = Cluster::outdated(3);
        assert_eq!(cluster.step(), "0");
        cluster.fail(0, 10, Health::Down);
        cluster.fail(1, 20, Health::Down);
        assert_eq!(cluster.step(), "0 is not ready");
    }

    #[test]
    fn a_rollback_replaces_broken_pods_without_a_quorum() {
        let mut cluster = Cluster::outdated(3);
        cluster.pods[2].revision = "new".into();
        (0..3).for_each(|pod| cluster.fail(pod, 10 + pod as i64, Health::Down));
        assert_eq!(cluster.step(), "0 1");
    }

    #[test]
    fn a_recovering_pod_stays_while_writes_need_it() {
        let mut cluster = Cluster::outdated(3);
        cluster.fail(0, 10, Health::Recovering);
        cluster.fail(1, 10, Health::Down);
        assert_eq!(cluster.labels(&[]), ["blocked", "allowed", "blocked"]);
        assert_eq!(cluster.step(), "1");
    }

    #[test]
    fn a_larger_budget_is_spent_in_the_zone_that_is_down() {
        let mut cluster = Cluster::outdated(6);
        cluster.fail(1, 10, Health::Down);
        assert_eq!(cluster.labels(&[]), ["blocked", "allowed", "blocked", "-", "-", "-"]);

        let labels = Situation { unavailable_max: 3, ..cluster.situation() }.disruptions(&Step::new());
        assert_eq!(labels, ["blocked", "allowed", "blocked"].map(Some).repeat(2));
    }

    #[test]
    fn a_step_blocks_all_other_evictions() {
        let cluster = Cluster::outdated(3);
        assert_eq!(cluster.labels(&[]), ["-"; 3]);
        assert_eq!(cluster.labels(&["1"]), ["blocked", "allowed", "blocked"]);
    }
}
