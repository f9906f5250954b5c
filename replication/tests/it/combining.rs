//! Tests of concurrent writes, which share their calls to the replicas.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use saturn_model::{Sample, TimestampMs};
use saturn_replication::{BatchReply, RejectedNewSeries, WriteError};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{TestEnv, labels_of, request_of};

const NODES: [&str; 3] = ["a", "b", "c"];

async fn write(
    env: &TestEnv,
    series: Range<u32>,
    timestamp: i64,
) -> Result<Vec<RejectedNewSeries>, WriteError> {
    let (writes, labels) = request_of(series, timestamp, 1.0);
    env.coordinator.write(writes, labels).await
}

/// Starts a cluster whose replicas know the series `0..count`.
async fn with_series(count: u32) -> TestEnv {
    let env = TestEnv::new(&NODES, 3);
    write(&env, 0..count, 1).await.expect("acked");
    sleep(Duration::from_secs(1)).await;
    env.cluster.with("a", |replica| replica.appends = 0);
    env
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_share_one_call_and_lone_writes_do_not_wait() {
    let env = with_series(500).await;
    let started = Instant::now();
    let results = join_all((0..50).map(|n| write(&env, n * 10..n * 10 + 10, 2))).await;
    assert!(results.iter().all(|result| *result == Ok(Vec::new())));
    assert_eq!(started.elapsed(), Duration::from_millis(10), "the first write, and then all others");
    for timestamp in 3..6 {
        write(&env, 0..500, timestamp).await.expect("acked");
    }
    assert_eq!(started.elapsed(), Duration::from_millis(25));
    assert_eq!(env.copies(500, 2), [3; 500]);
    assert_eq!(env.cluster.with("a", |replica| replica.appends), 5);
}

#[tokio::test(start_paused = true)]
async fn a_slow_write_delays_others_only_briefly() {
    let env = with_series(3).await;
    NODES.iter().for_each(|node| env.cluster.with(node, |replica| replica.delay = Duration::from_secs(1)));
    let started = Instant::now();
    // The write that opens the group is abandoned while it waits.
    let abandoned = timeout(Duration::from_millis(1), write(&env, 1..2, 2));
    let (first, second, third) = tokio::join!(biased; write(&env, 0..1, 2), abandoned, write(&env, 2..3, 2));
    assert!(first.is_ok() && second.is_err() && third.is_ok());
    assert_eq!(started.elapsed(), Duration::from_millis(1025));
}

#[tokio::test(start_paused = true)]
async fn no_write_waits_for_a_bulk_write() {
    let env = with_series(2).await;
    let (mut writes, labels) = request_of(0..1, 2, 1.0);
    let batch = Arc::make_mut(&mut writes[0].batch);
    (3..20_000).for_each(|time| batch.push_sample(Sample { timestamp: TimestampMs(time), value: 1.0 }));

    let started = Instant::now();
    let (bulk, live) = tokio::join!(biased; env.coordinator.write(writes, labels), write(&env, 1..2, 2));
    assert!(bulk.is_ok() && live.is_ok());
    assert_eq!(started.elapsed(), Duration::from_millis(5));
}

#[tokio::test(start_paused = true)]
async fn each_write_gets_only_its_own_rejections() {
    let env = with_series(30).await;
    NODES.iter().for_each(|node| env.cluster.with(node, |replica| replica.over_limit = 70..81));
    let results = join_all([0..1, 0..40, 40..80, 80..120, 20..60].map(|series| write(&env, series, 2))).await;
    let results: Vec<_> = results.into_iter().map(|result| result.expect("acked")).collect();
    let counts = results.iter().map(|all| all.iter().map(|rejected| rejected.samples).sum::<usize>());
    assert_eq!(Vec::from_iter(counts), [0, 0, 10, 1, 0]);
    assert_eq!(results[3][0].example, Some(labels_of(80)));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(
        env.copies(120, 2),
        Vec::from_iter((0..120).map(|n| if (70..81).contains(&n) { 0 } else { 3 }))
    );
}

#[tokio::test(start_paused = true)]
async fn a_shard_without_a_quorum_fails_only_the_writes_to_it() {
    let env = TestEnv::new(&NODES, 1);
    env.cluster.kill("b");
    let results = join_all((0..100).map(|series| write(&env, series..series + 1, 1))).await;
    let acked: Vec<usize> = results.iter().map(|result| usize::from(result.is_ok())).collect();
    assert!(acked.contains(&0) && acked.contains(&1));
    assert_eq!(env.copies(100, 1), acked);
}

#[tokio::test(start_paused = true)]
async fn combined_writes_follow_a_newer_record() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.set_epoch(&NODES, 7);
    let results = join_all((0..10).map(|n| write(&env, n * 10..n * 10 + 10, 1))).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(env.copies(100, 1), [3; 100]);
}

#[tokio::test(start_paused = true)]
async fn only_the_write_that_loses_a_conflict_on_one_replica_is_told() {
    let env = with_series(30).await;
    env.cluster.with("a", |replica| replica.append_reply = Some(BatchReply::Failed("disk full".into())));
    let (writes, labels) = request_of(25..27, 2, 300.0);
    assert_eq!(env.coordinator.write(writes, labels).await, Ok(Vec::new()));

    // Of the next quorum, only b has the larger value. The third write also has series that need labels.
    env.cluster.with("a", |replica| replica.append_reply = None);
    env.cluster.with("c", |replica| replica.append_reply = Some(BatchReply::Failed("disk full".into())));
    let results = join_all([0..1, 0..20, 20..60].map(|series| write(&env, series, 2))).await;
    let results: Vec<_> = results.into_iter().map(|result| result.expect("acked")).collect();
    assert!(results[0].is_empty() && results[1].is_empty());
    let [rejected] = &results[2][..] else { panic!("{results:?}") };
    assert_eq!((rejected.series, rejected.samples, &rejected.limit[..]), (2, 2, "conflict"));
    assert!([25, 26].map(|series| Some(labels_of(series))).contains(&rejected.example));
}
