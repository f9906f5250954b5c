//! Tests HA deduplication against a model of two replicas with outages, backlogs, skewed clocks and leader
//! changes.

use std::collections::BTreeMap;
use std::ops::Range;

use proptest::prelude::*;
use saturn_model::{MemoryPool, STALE_NAN_BITS, is_stale_nan};

use super::*;

const TIMEOUT_MS: i64 = 30_000;
const SERIES_MAX: usize = 4;
const STALE: f64 = f64::from_bits(STALE_NAN_BITS);

/// A node that offers the samples of one series, and the leader.
struct Cluster {
    pair: Pair,
    stored: BTreeMap<i64, (f64, &'static str)>,
    /// Replica, timestamp, value, and the time of arrival.
    deferred: Vec<(&'static str, i64, f64, i64)>,
    now_ms: i64,
}

impl Cluster {
    fn new() -> Self {
        let pair = Pair::new(Election::default(), i64::MIN, MemoryPool::new(SERIES_MAX).empty_reservation());
        Self { pair, stored: BTreeMap::new(), deferred: Vec::new(), now_ms: 0 }
    }

    fn change_leader(&mut self) {
        self.pair =
            Pair::new(self.pair.election.clone(), i64::MAX, MemoryPool::new(SERIES_MAX).empty_reservation());
    }

    fn send(&mut self, replica: &'static str, time_ms: i64, value: f64) {
        self.offer((replica, time_ms, value, self.now_ms));
    }

    fn offer(&mut self, (replica, time_ms, value, arrived_ms): (&'static str, i64, f64, i64)) {
        let mut candidates = Candidates { waited_ms: self.now_ms - arrived_ms, ..Candidates::default() };
        candidates.push(7, time_ms, value);
        self.pair.election.observe(replica, time_ms, TIMEOUT_MS);
        let mut verdict = self.pair.judge(replica, candidates.clone(), TIMEOUT_MS)[0];
        if verdict == Verdict::NeedsHistory {
            let from_ms = time_ms - 600_000;
            let samples = self.stored.range(from_ms..).map(|(time, (value, _))| (*time, *value));
            let samples: Vec<_> = samples.filter(|(_, value)| !is_stale_nan(*value)).collect();
            (candidates.history_from_ms, candidates.histories) =
                (Some(from_ms), [(7, History::of(&samples))].into());
            verdict = self.pair.judge(replica, candidates, TIMEOUT_MS)[0];
        }
        match verdict {
            Verdict::Store => _ = self.stored.insert(time_ms, (value, replica)),
            Verdict::Undecided => self.deferred.push((replica, time_ms, value, arrived_ms)),
            Verdict::Drop => {}
            Verdict::NeedsHistory => panic!("the history was sent"),
        }
    }

    fn advance_to(&mut self, now_ms: i64) {
        self.now_ms = self.now_ms.max(now_ms);
        std::mem::take(&mut self.deferred).into_iter().for_each(|sample| self.offer(sample));
    }

    fn finish(mut self) -> Vec<(i64, f64, &'static str)> {
        self.advance_to(self.now_ms + 3_600_000);
        assert_eq!(self.deferred, []);
        self.stored.into_iter().map(|(time, (value, replica))| (time, value, replica)).collect()
    }
}

const SCRAPES: i64 = 80;

/// The scrapes that a replica misses, and those that it delivers only at the end of their range.
#[derive(Clone, Debug)]
struct Replica {
    outages: Vec<Range<i64>>,
    backlogs: Vec<Range<i64>>,
    delay_ms: i64,
}

fn replica() -> impl Strategy<Value = Replica> {
    // The first scrapes show the interval. Without them, a replica that misses every other scrape cannot be
    // told from one with twice the interval.
    let range = || (4..SCRAPES, 1..25_i64).prop_map(|(start, length)| start..start + length);
    (prop::collection::vec(range(), 0..5), prop::collection::vec(range(), 0..3), 0..6000_i64)
        .prop_map(|(outages, backlogs, delay_ms)| Replica { outages, backlogs, delay_ms })
}

impl Replica {
    fn covers(&self, scrape: i64) -> bool {
        !self.outages.iter().any(|outage| outage.contains(&scrape))
    }
}

/// Delivers a counter whose value is the true time of the scrape. The second replica scrapes `offset_ms`
/// later, and its clock is ahead by `skew_ms`.
fn run(
    replicas: &[Replica; 2],
    (interval_ms, offset_ms, skew_ms): (i64, i64, i64),
    changes: &[usize],
) -> Vec<(i64, f64, &'static str)> {
    let mut arrivals = Vec::new();
    for (replica, (name, offset_ms, skew_ms)) in replicas.iter().zip([("a", 0, 0), ("b", offset_ms, skew_ms)])
    {
        for scrape in (0..SCRAPES).filter(|scrape| replica.covers(*scrape)) {
            let time_of = |scrape: i64| 3_600_000 + scrape * interval_ms + offset_ms;
            let held = replica.backlogs.iter().filter(|backlog| backlog.contains(&scrape));
            let sent = held.map(|backlog| backlog.end).max().unwrap_or(scrape);
            arrivals.push((time_of(sent) + replica.delay_ms, time_of(scrape), skew_ms, name));
        }
    }
    arrivals.sort_unstable();
    let mut cluster = Cluster::new();
    for (at, (arrival_ms, true_ms, skew_ms, name)) in arrivals.into_iter().enumerate() {
        // A new leader infers the interval from recent samples, which is impossible just after an outage of both.
        let recent =
            cluster.stored.range(true_ms - 600_000..).zip(cluster.stored.range(true_ms - 600_000..).skip(1));
        let scrapes_in_a_row =
            recent.filter(|((earlier, _), (later, _))| **later - **earlier == interval_ms).count();
        if changes.contains(&at) && scrapes_in_a_row >= 4 {
            cluster.change_leader();
        }
        cluster.advance_to(arrival_ms);
        cluster.send(name, true_ms + skew_ms, true_ms as f64);
    }
    cluster.finish()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn each_scrape_that_either_replica_covered_has_one_sample(
        replicas in [replica(), replica()],
        interval_ms in prop::sample::select(vec![5000, 15_000, 60_000_i64]),
        offset_percent in -49..50_i64,
        changes in prop::collection::vec(10..160_usize, 0..3),
    ) {
        let stored = run(&replicas, (interval_ms, interval_ms * offset_percent / 100, 0), &changes);
        let scrapes: Vec<i64> = stored.iter().map(|(time, ..)| (time - 3_600_000 + interval_ms / 2) / interval_ms).collect();
        let covered: Vec<i64> = (0..SCRAPES).filter(|scrape| replicas.iter().any(|replica| replica.covers(*scrape))).collect();
        prop_assert_eq!(scrapes, covered);
    }

    #[test]
    fn clock_skew_causes_no_counter_reset(
        replicas in [replica(), replica()],
        offset_ms in 0..15_000_i64,
        skew_ms in -240_000..240_000_i64,
    ) {
        let stored = run(&replicas, (15_000, offset_ms, skew_ms), &[]);
        prop_assert!(stored.is_sorted_by_key(|(_, value, _)| *value), "{stored:?}");
        prop_assert!(stored.len() >= 4);
    }
}

#[test]
fn the_elected_replica_is_preferred_even_if_the_standby_is_faster() {
    let replica = |delay_ms| Replica { outages: Vec::new(), backlogs: Vec::new(), delay_ms };
    let mut cluster = Cluster::new();
    cluster.pair.election.observe("a", 0, TIMEOUT_MS);
    for scrape in 0..20 {
        cluster.advance_to(scrape * 15_000);
        cluster.send("b", scrape * 15_000 + 1000, 1.0);
        cluster.send("a", scrape * 15_000, 2.0);
    }
    assert!(cluster.finish().iter().map(|(.., replica)| *replica).eq(["a"; 20]));
    let stored = run(&[replica(0), replica(0)], (15_000, 9000, 0), &[30]);
    assert!(stored[..SCRAPES as usize].iter().all(|(.., replica)| *replica == "a"), "{stored:?}");
}

#[test]
fn a_retry_is_written_again_although_the_standby_has_reached_the_new_leader_first() {
    let mut cluster = Cluster::new();
    (1..=5).for_each(|scrape| cluster.send("a", scrape * 15_000, 1.0));
    cluster.change_leader();
    cluster.send("b", 76_000, 1.0);

    // The only node that had the last sample loses its disk.
    cluster.stored.pop_last();
    cluster.send("a", 75_000, 1.0);
    assert_eq!(cluster.finish().last(), Some(&(75_000, 1.0, "a")));
}

#[test]
fn a_series_that_only_the_standby_scrapes_is_stored() {
    let mut cluster = Cluster::new();
    for scrape in 0..10 {
        cluster.pair.election.observe("a", scrape * 15_000, TIMEOUT_MS);
        cluster.advance_to(scrape * 15_000);
        cluster.send("b", scrape * 15_000, 1.0);
    }
    assert_eq!((cluster.pair.election.elected(), cluster.stored.len()), ("a", 10));
}

#[test]
fn a_real_reset_during_a_failover_is_stored() {
    let mut cluster = Cluster::new();
    for scrape in 0..12 {
        let value = (scrape % 6) as f64;
        cluster.advance_to(scrape * 15_000);
        if scrape < 6 {
            cluster.send("a", scrape * 15_000, value);
        }
        cluster.send("b", scrape * 15_000 + 2000, value);
    }
    assert_eq!(cluster.finish().len(), 12);
}

#[test]
fn a_stale_marker_is_stored_only_if_both_replicas_lost_the_series() {
    let markers = |last_of_a: i64, last_of_b: i64| {
        let mut cluster = Cluster::new();
        for scrape in 0..20 {
            cluster.advance_to(scrape * 15_000);
            for (replica, last, offset_ms) in [("a", last_of_a, 0), ("b", last_of_b, 4000)] {
                if scrape <= last + 1 {
                    cluster.send(
                        replica,
                        scrape * 15_000 + offset_ms,
                        if scrape > last { STALE } else { 1.0 },
                    );
                }
            }
        }
        let (markers, values): (Vec<_>, Vec<_>) =
            cluster.finish().into_iter().partition(|(_, value, _)| is_stale_nan(*value));
        (values.len(), markers.first().map(|(time, ..)| time / 15_000))
    };
    assert_eq!(markers(5, 99), (20, None));
    assert_eq!(markers(99, 5), (20, None));
    assert_eq!(markers(5, 5), (6, Some(6)));
    assert_eq!(markers(5, 6), (7, Some(7)));
    assert_eq!(markers(5, -9), (6, Some(6)));
}

#[test]
fn series_beyond_the_limit_follow_the_election() {
    let (mut cluster, mut candidates) = (Cluster::new(), Candidates::default());
    cluster.send("a", 0, 1.0);
    cluster.pair.reservation.resize(SERIES_MAX);
    candidates.push(8, 0, 1.0);
    let verdicts = ["a", "b"].map(|replica| cluster.pair.judge(replica, candidates.clone(), TIMEOUT_MS)[0]);
    assert_eq!((verdicts, cluster.pair.unchecked), ([Verdict::Store, Verdict::Drop], 2));
    (0..2).for_each(|_| cluster.pair.evict_idle());
    assert_eq!(cluster.pair.judge("b", candidates, TIMEOUT_MS), [Verdict::NeedsHistory]);
}
