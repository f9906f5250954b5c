//! Tests that a deletion reaches every replica, or that the result names the replicas that it missed.

use std::time::Duration;

use saturn_model::ShardId;
use saturn_replication::CoordinatorSettings;
use saturn_ring::ShardRecord;
use uuid::Uuid;

use crate::cluster::{TestEnv, id};

/// Returns the records of all shards, each with one deletion added.
fn deleted(env: &TestEnv) -> Vec<(ShardId, ShardRecord)> {
    let placement = env.placement.load();
    let next = |record: &ShardRecord| record.delete(Uuid::from_u128(1), Vec::new()).expect("deletes");
    (0..).map(ShardId).zip(placement.shards.iter().map(next)).collect()
}

#[tokio::test(start_paused = true)]
async fn every_replica_adopts_a_deletion() {
    let env = TestEnv::new(&["a", "b", "c", "d"], 3);
    let records = deleted(&env);
    assert_eq!(env.coordinator.push_records(&records).await, []);
    for node in ["b", "c", "d"] {
        let held = env.cluster.with(node, |replica| replica.placement.clone()).expect("it was pushed");
        assert!(held.shards.iter().eq(records.iter().map(|(_, record)| record)), "{node}");
    }
    let mine = env.placement.load();
    assert!(mine.shards.iter().all(|record| record.deletions.len() == 1), "this node as well");
}

#[tokio::test(start_paused = true)]
async fn unreachable_replicas_are_reported_and_retry_is_idempotent() {
    let settings =
        CoordinatorSettings { delete_timeout: Duration::from_secs(5), ..CoordinatorSettings::default() };
    let env = TestEnv::with_settings(&["a", "b", "c"], 3, settings);
    env.cluster.with("b", |replica| replica.dead = true);
    env.cluster.with("c", |replica| replica.delay = Duration::from_secs(60));
    let records = deleted(&env);
    for missing in [env.coordinator.push_records(&records).await, env.coordinator.clean_tombstones().await] {
        let named: Vec<_> = missing.iter().map(|(node, _)| node.clone()).collect();
        assert_eq!(named, [id("b"), id("c")], "{missing:?}");
    }
    env.cluster.with("b", |replica| replica.dead = false);
    env.cluster.with("c", |replica| replica.delay = Duration::from_millis(5));
    assert_eq!(env.coordinator.push_records(&records).await, []);
    assert_eq!(env.coordinator.clean_tombstones().await, []);
}
