//! Tests of reads that reuse an earlier comparison of sums.

use std::sync::Arc;
use std::time::Duration;

use saturn_model::{MemoryPool, SampleBudget, Selection, ShardId, TimestampMs};
use saturn_replication::{Freshness, ListBounds};

use crate::cluster::{SHARDS, TestEnv, everything};

const SERIES: u32 = 40;

/// All replicas have one sample of each series at time 10, and their sums are equal before 1000.
async fn agreeing() -> TestEnv {
    let env = TestEnv::new(&["a", "b", "c"], 3);
    env.write(SERIES, 10, 1.0).await.expect("acked");
    tokio::time::sleep(Duration::from_secs(5)).await;
    env.cluster.with("b", |replica| {
        replica.decided_shards = 0..SHARDS;
        replica.same_before = 1000;
    });
    env
}

fn between(start: i64, end: i64) -> Selection {
    Selection { start: TimestampMs(start), end: TimestampMs(end), ..everything() }
}

/// The number of series for which the partner sends digests.
async fn digests(env: &TestEnv, selection: &Selection) -> usize {
    digests_within(env, selection, Duration::ZERO).await
}

async fn digests_within(env: &TestEnv, selection: &Selection, age_max: Duration) -> usize {
    let shards = Vec::from_iter((0..SHARDS).map(ShardId));
    let all =
        env.coordinator.peer_digests(selection, 1000, &shards, Freshness { position: None, age_max }).await;
    all.expect("an answer")
        .expect("all shards")
        .into_iter()
        .map(|digests| digests.into_differing().len())
        .sum()
}

fn sums(env: &TestEnv) -> u32 {
    env.cluster.with("b", |replica| replica.summed_comparisons)
}

#[tokio::test(start_paused = true)]
async fn sums_are_compared_again_only_outside_the_agreed_time_range() {
    let env = agreeing().await;
    for (start, end, expected_sums) in [(5, 100, 1), (8, 900, 1), (0, 100, 2), (0, 100_000, 3), (0, 999, 3)] {
        assert_eq!(digests(&env, &between(start, end)).await, 0);
        assert_eq!(sums(&env), expected_sums, "{start} to {end}");
    }

    tokio::time::sleep(Duration::from_secs(61)).await;
    digests(&env, &between(0, 100)).await;
    assert_eq!(sums(&env), 4);
}

#[tokio::test(start_paused = true)]
async fn a_late_sample_on_either_replica_ends_the_agreement_for_its_time() {
    for node in ["a", "b"] {
        let env = agreeing().await;
        assert_eq!(digests(&env, &between(0, 100)).await, 0);

        env.cluster.with(node, |replica| replica.changed_from = 10);
        assert_eq!(digests(&env, &between(0, 9)).await, 0);
        assert_eq!(digests(&env, &between(0, 100)).await, SERIES as usize, "{node}");
        assert_eq!(sums(&env), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn one_call_serves_reads_that_tolerate_staleness_within_its_times_and_age() {
    let age_max = Duration::from_secs(1);
    let just_now = Duration::from_millis(900);
    for (age, start, end, tolerated, is_asked) in [
        (just_now, 5, 999, age_max, false),
        (just_now, 4, 999, age_max, true),
        (just_now, 5, 1000, age_max, true),
        (just_now, 5, 999, Duration::ZERO, true),
        (age_max, 5, 999, age_max, true),
    ] {
        let env = agreeing().await;
        assert_eq!(digests_within(&env, &between(5, 100), age_max).await, 0);
        env.cluster.with("b", |replica| {
            replica.changed_from = 10;
            replica.same_before = 10;
        });
        tokio::time::sleep(age).await;

        let found = digests_within(&env, &between(start, end), tolerated).await;
        assert_eq!(found, if is_asked { SERIES as usize } else { 0 }, "{start} to {end} after {age:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_has_the_series_that_only_the_partner_has_received_since() {
    let env = agreeing().await;
    let budget = Arc::new(SampleBudget::new(usize::MAX, usize::MAX, &MemoryPool::unlimited()));
    let count = async || {
        let listed =
            env.coordinator.series(&between(0, 100), ListBounds { limit: 1000, budget: &budget }).await;
        listed.unwrap().value.items.len()
    };
    assert_eq!(count().await, SERIES as usize);

    env.cluster.kill("a");
    env.write(SERIES + 7, 20, 1.0).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    env.cluster.with("a", |replica| replica.dead = false);
    env.cluster.with("b", |replica| {
        replica.changed_from = 20;
        replica.same_before = 20;
    });
    assert_eq!(count().await, SERIES as usize + 7);

    env.cluster.with("b", |replica| replica.decided_shards = 2..5);
    assert_eq!(count().await, SERIES as usize + 7);
}
