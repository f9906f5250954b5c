//! Tests of quorum writes: when a write is acknowledged, and what the replicas receive.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use saturn_replication::{BatchReply, CoordinatorSettings, Unstored, WriteError};
use saturn_ring::Epoch;
use tokio::time::Instant;

use crate::cluster::{TestEnv, TestLabels, request};

const NODES: [&str; 3] = ["a", "b", "c"];
const SERIES: u32 = 100;

#[tokio::test(start_paused = true)]
async fn all_replicas_get_everything() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(env.copies(SERIES, 1), [3; SERIES as usize]);
    assert_eq!(env.metric("writes_total{outcome=\"acked\"}"), 1);
    env.coordinator.write(Vec::new(), request(0, 1, 1.0).1).await.expect("nothing to store");
}

#[tokio::test(start_paused = true)]
async fn labels_are_sent_only_to_replicas_that_lack_them() {
    let env = TestEnv::new(&NODES, 3);
    let (writes, labels) = request(SERIES, 1, 1.0);
    env.coordinator.write(writes, labels.clone()).await.expect("acked");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(env.metric("resent_series_total"), u64::from(3 * SERIES));
    assert_eq!(labels.lookups.load(Ordering::SeqCst), SERIES, "the replicas share one lookup");
    env.cluster.with("b", |replica| replica.series.clear());
    let (writes, labels) = request(SERIES, 2, 1.0);
    env.coordinator.write(writes, labels.clone()).await.expect("acked");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(labels.lookups.load(Ordering::SeqCst), SERIES, "only b had forgotten");
    assert_eq!(env.copies(SERIES, 2), [3; SERIES as usize]);
    let requests: Vec<u32> = NODES.map(|node| env.cluster.with(node, |r| r.appends)).into();
    assert_eq!(requests, [3, 4, 3], "one request for each node, one more for labels");
    assert_eq!(env.metric("resent_series_total"), u64::from(4 * SERIES));
}

#[tokio::test(start_paused = true)]
async fn one_dead_replica_does_not_matter() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.kill("b");
    env.write(SERIES, 1, 1.0).await.expect("acked");
    assert_eq!(env.copies(SERIES, 1), [2; SERIES as usize]);
    assert_eq!(env.metric("append_errors_total{kind=\"unreachable\"}"), 1);
}

#[tokio::test(start_paused = true)]
async fn write_fails_at_once_with_two_dead_replicas() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.kill("b");
    env.cluster.kill("c");
    let start = Instant::now();
    let (writes, labels) = request(SERIES, 1, 1.0);
    let refused = env.coordinator.write(writes, labels).await.expect_err("no quorum");
    let WriteError::NoQuorum { missing } = refused;
    assert_eq!(missing.len(), 8, "every shard");
    assert!(missing[0].reason.contains("b: unreachable: connection refused"), "{}", missing[0].reason);
    assert!(start.elapsed() < Duration::from_secs(1));
    assert_eq!(env.metric("writes_total{outcome=\"no_quorum\"}"), 1);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_majority_times_out() {
    let env = TestEnv::new(&NODES, 3);
    for node in ["b", "c"] {
        env.cluster.with(node, |replica| replica.delay = Duration::from_secs(100));
    }
    let start = Instant::now();
    let error = env.write(SERIES, 1, 1.0).await.expect_err("no quorum");
    assert!(error.contains("no response within 9s"), "{error}");
    assert_eq!(start.elapsed().as_secs(), 9);
}

#[tokio::test(start_paused = true)]
async fn the_slow_replica_finishes_in_the_background_or_is_given_up() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked, and all know the labels");
    tokio::time::sleep(Duration::from_secs(1)).await;
    env.cluster.with("c", |replica| replica.delay = Duration::from_secs(1));
    let start = Instant::now();
    env.write(SERIES, 2, 1.0).await.expect("acked");
    assert!(start.elapsed() < Duration::from_millis(100));
    assert_eq!(env.copies(SERIES, 2), [2; SERIES as usize]);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(env.copies(SERIES, 2), [3; SERIES as usize]);

    env.cluster.with("c", |replica| replica.delay = Duration::from_secs(3));
    env.write(SERIES, 3, 1.0).await.expect("acked");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(env.copies(SERIES, 3), [2; SERIES as usize]);
    assert_eq!(env.metric("background_drops_total{reason=\"timeout\"}"), 1);
}

#[tokio::test(start_paused = true)]
async fn write_waits_for_an_overloaded_replica() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked, and all know the labels");
    tokio::time::sleep(Duration::from_secs(1)).await;
    env.cluster.with("c", |replica| (replica.delay, replica.overloaded) = (Duration::from_millis(300), true));
    env.write(SERIES, 2, 1.0).await.expect("acked");
    assert_eq!(env.copies(SERIES, 2), [3; SERIES as usize]);
    // The wait is bounded.
    env.cluster.with("c", |replica| replica.delay = Duration::from_secs(100));
    let start = Instant::now();
    env.write(SERIES, 3, 1.0).await.expect("acked");
    assert_eq!(start.elapsed().as_secs(), 1);
    assert_eq!(env.metric("held_writes_total"), 2);
}

#[tokio::test(start_paused = true)]
async fn background_bytes_are_bounded() {
    let settings = CoordinatorSettings { background_bytes_max: 10 << 10, ..CoordinatorSettings::default() };
    let env = TestEnv::with_settings(&NODES, 3, settings);
    env.cluster.with("c", |replica| replica.delay = Duration::from_secs(1));
    // 3.6 KB each: two fit.
    for timestamp in 1..=3 {
        env.write(SERIES, timestamp, 1.0).await.expect("acked");
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(env.metric("background_drops_total{reason=\"budget\"}"), 1);
}

/// A slow replica keeps the whole request in memory, not only its own samples.
#[tokio::test(start_paused = true)]
async fn background_budget_counts_the_whole_request() {
    let settings = CoordinatorSettings { background_bytes_max: 100 << 10, ..CoordinatorSettings::default() };
    let env = TestEnv::with_settings(&NODES, 3, settings);
    env.cluster.with("c", |replica| replica.delay = Duration::from_secs(1));
    for timestamp in 1..=2 {
        let labels = TestLabels { lookups: AtomicU32::new(0), bytes: 60 << 10 };
        let shards = request(SERIES, timestamp, 1.0).0;
        env.coordinator.write(shards, Arc::new(labels)).await.expect("acked");
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(env.metric("background_drops_total{reason=\"budget\"}"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_goes_away_leaves_nothing_running() {
    let env = TestEnv::new(&NODES, 3);
    for node in NODES {
        env.cluster.with(node, |replica| replica.delay = Duration::from_secs(100));
    }
    let write = env.write(SERIES, 1, 1.0);
    assert!(tokio::time::timeout(Duration::from_secs(1), write).await.is_err());
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(env.copies(SERIES, 1), [0; SERIES as usize]);
    assert_eq!(env.metric("background_drops_total{reason=\"timeout\"}"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_stores_only_part_does_not_count() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.with("b", |replica| replica.append_reply = Some(BatchReply::Failed("disk full".into())));
    env.cluster.with("c", |replica| {
        replica.append_reply = Some(BatchReply::Stored(Unstored { unknown: vec![0], ..Unstored::default() }));
    });
    let error = env.write(SERIES, 1, 1.0).await.expect_err("no quorum");
    assert!(error.contains("b: disk full; c: asks again for labels that it was sent"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn invalid_reply_counts_as_failure() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.with("b", |replica| {
        replica.append_reply =
            Some(BatchReply::Stored(Unstored { unknown: vec![7, 3, 4_000_000], ..Unstored::default() }));
    });
    env.write(SERIES, 1, 1.0).await.expect("the others suffice");
    env.cluster.kill("c");
    let error = env.write(SERIES, 2, 1.0).await.expect_err("no quorum");
    assert!(error.contains("requested labels of series that are not in the batch"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn stale_coordinator_adopts_the_newer_record_and_retries() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.set_epoch(&NODES, 4);
    env.write(SERIES, 1, 1.0).await.expect("acked under the newer records");
    assert_eq!(env.placement.load().shards[3].epoch, Epoch(4));
    assert!(env.copies(SERIES, 1).iter().all(|copies| *copies >= 2));
    assert!(env.metric("append_errors_total{kind=\"stale\"}") >= 8);
    let before = env.cluster.with("a", |replica| replica.appends);
    env.write(SERIES, 2, 1.0).await.expect("acked");
    assert_eq!(env.cluster.with("a", |replica| replica.appends), before + 1, "no retry any more");
}

#[tokio::test(start_paused = true)]
async fn acknowledgements_of_different_epochs_are_not_added_up() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.kill("c");
    env.cluster.set_epoch(&["b"], 4);
    // b rejects the old epoch. a accepts the new one only because it receives the placement.
    env.write(SERIES, 1, 1.0).await.expect("acked");
    assert!(env.cluster.with("a", |replica| replica.pushes) > 0);
    assert_eq!(env.copies(SERIES, 1), [2; SERIES as usize]);
}

#[tokio::test(start_paused = true)]
async fn replica_that_rejects_the_old_record_after_the_quorum_has_missed_the_write() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    tokio::time::sleep(Duration::from_secs(1)).await;
    env.cluster.set_epoch(&["c"], 4);
    env.cluster.with("c", |replica| replica.delay = Duration::from_millis(100));
    env.write(SERIES, 2, 1.0).await.expect("acked under the old records");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(env.copies(SERIES, 2), [2; SERIES as usize]);
    assert!(env.coordinator.missed_by(&crate::cluster::id("c")) > 0);
}

#[tokio::test(start_paused = true)]
async fn lagging_replica_receives_the_placement() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.kill("c");
    env.cluster.with("b", |replica| replica.placement = None);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    assert_eq!(env.cluster.with("b", |replica| replica.pushes), 1, "once for all shards");
    assert_eq!(env.copies(SERIES, 1), [2; SERIES as usize]);
}

#[tokio::test(start_paused = true)]
async fn a_single_node_acks_alone() {
    let env = TestEnv::new(&["a"], 1);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    assert_eq!(env.copies(SERIES, 1), [1; SERIES as usize]);
    env.cluster.kill("a");
    env.write(SERIES, 2, 1.0).await.expect_err("no quorum");
}

#[tokio::test(start_paused = true)]
async fn a_write_is_acked_if_and_only_if_two_replicas_hold_every_series() {
    const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];
    for case in 0..243_u32 {
        let env = TestEnv::new(&FIVE, 3);
        let mut digits = case;
        for node in FIVE {
            env.cluster.with(node, |replica| match digits % 3 {
                0 => {}
                1 => replica.dead = true,
                _ => replica.append_reply = Some(BatchReply::Failed("read-only".into())),
            });
            digits /= 3;
        }
        let result = env.write(SERIES, 1, 1.0).await;
        let copies = env.copies(SERIES, 1);
        if result.is_ok() {
            assert!(copies.iter().all(|copies| *copies >= 2), "case {case}: {copies:?}");
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        let copies = env.copies(SERIES, 1);
        assert_eq!(result.is_ok(), copies.iter().all(|copies| *copies >= 2), "case {case}: {copies:?}");
    }
}
