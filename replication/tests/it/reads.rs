//! Tests of quorum reads: their results, the replicas that they call, and the shards that they report
//! missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{
    CardinalityFilter, Fingerprint, LimitedList, MemoryPool, OverBudget, SampleBudget, SeriesColumns,
    ShardId, TimestampMs,
};
use saturn_replication::{
    Completeness, CoordinatorSettings, Freshness, ListBounds, ReadError, ReadPosition, ReadResult, Subset,
};
use saturn_ring::{ShuffleShard, TenantConfigs, TenantRecord, TenantShardSize};
use tokio::time::Instant;

use crate::cluster::{SHARDS, TestEnv, everything, labels_of, tenant};

const NODES: [&str; 3] = ["a", "b", "c"];
const SERIES: u32 = 100;

fn at_most(limit: usize, budget: &Arc<SampleBudget>) -> ListBounds<'_> {
    ListBounds { limit, budget }
}

fn unlimited() -> Arc<SampleBudget> {
    Arc::new(SampleBudget::new(usize::MAX, usize::MAX, &MemoryPool::unlimited()))
}

async fn select(env: &TestEnv) -> ReadResult<Vec<SeriesColumns>> {
    env.coordinator.select(&everything(), 1000, &unlimited(), None).await.expect("an answer")
}

fn all_shards() -> BTreeSet<ShardId> {
    (0..SHARDS).map(ShardId).collect()
}

/// Waits until earlier writes have finished in the background.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(5)).await;
}

fn missing_shards<T>(result: &ReadResult<T>) -> usize {
    match &result.completeness {
        Completeness::Complete => 0,
        Completeness::Partial { missing } => missing.len(),
    }
}

#[tokio::test(start_paused = true)]
async fn an_acked_write_is_read_back_merged_and_sorted() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    env.cluster.kill("b");
    env.write(SERIES, 2, 2.0).await.expect("acked");
    settle().await;
    env.cluster.with("b", |replica| replica.dead = false);
    env.cluster.kill("c");
    env.write(SERIES, 3, 3.0).await.expect("acked");
    settle().await;
    // a holds all three samples, b lacks the second and c the third. Any two of them have all samples.
    for dead in NODES {
        for node in NODES {
            env.cluster.with(node, |replica| replica.dead = node == dead);
        }
        let result = select(&env).await;
        assert_eq!(result.completeness, Completeness::Complete);
        assert_eq!(result.value.len(), SERIES as usize);
        assert!(result.value.is_sorted_by(|x, y| x.labels < y.labels), "sorted, without duplicates");
        assert!(result.value.iter().all(|s| s.timestamps == [1, 2, 3] && s.values == [1.0, 2.0, 3.0]));
    }
}

#[tokio::test(start_paused = true)]
async fn two_dead_replicas_give_a_partial_result() {
    let env = TestEnv::new(&["a", "b", "c", "d", "e"], 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    env.cluster.kill("d");
    env.cluster.kill("e");
    let start = Instant::now();
    let result = select(&env).await;
    let placement = env.placement.load();
    let is_dead = |node: &&saturn_ring::NodeId| ["d", "e"].contains(&node.as_str());
    let hit: Vec<_> = (0..SHARDS)
        .filter(|s| placement.shards[usize::from(*s)].slots.iter().filter(is_dead).count() == 2)
        .collect();
    assert!(!hit.is_empty() && hit.len() < usize::from(SHARDS), "some shards, not all");
    let Completeness::Partial { missing } = &result.completeness else { panic!("complete") };
    assert_eq!(missing.iter().map(|m| m.shard.0).collect::<Vec<_>>(), hit);
    assert_eq!(missing[0].reason, "d: unreachable: connection refused; e: unreachable: connection refused");
    assert!(start.elapsed() < Duration::from_secs(1), "nobody waits for the dead");
    assert_eq!(result.value.len(), SERIES as usize, "the last replica's word is in the answer");
    assert_eq!(env.metric("incomplete_reads_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn every_shard_is_missing_if_no_replica_responds() {
    let env = TestEnv::new(&NODES, 3);
    NODES.iter().for_each(|node| env.cluster.kill(node));
    let result = select(&env).await;
    assert_eq!((missing_shards(&result), result.value.len()), (usize::from(SHARDS), 0));
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_is_hedged() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    let start = Instant::now();
    select(&env).await;
    assert!(start.elapsed() < Duration::from_millis(100));
    assert_eq!(env.metric("hedged_reads_total"), 0);
    env.cluster.with("b", |replica| replica.delay = Duration::from_secs(20));
    let start = Instant::now();
    let result = select(&env).await;
    assert_eq!((missing_shards(&result), result.value.len()), (0, SERIES as usize));
    let took = start.elapsed();
    assert!(took > Duration::from_secs(1) && took < Duration::from_millis(1100), "{took:?}");
    assert_eq!(env.metric("hedged_reads_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_replicas_time_out() {
    let env = TestEnv::new(&NODES, 3);
    for node in ["b", "c"] {
        env.cluster.with(node, |replica| replica.delay = Duration::from_secs(100));
    }
    let start = Instant::now();
    let result = select(&env).await;
    assert_eq!((missing_shards(&result), start.elapsed().as_secs()), (usize::from(SHARDS), 30));
    let Completeness::Partial { missing } = &result.completeness else { panic!("complete") };
    assert_eq!(missing[0].reason, "2 of its replicas: no response within 30s");
}

#[tokio::test(start_paused = true)]
async fn no_more_than_a_quorum_is_called() {
    let env = TestEnv::new(&NODES, 3);
    select(&env).await;
    let asked = NODES.map(|node| env.cluster.with(node, |r| (r.selects, r.digests)));
    assert_eq!(asked, [(1, 0), (0, 1), (0, 0)], "one request for each node covers all its shards");
    let env = TestEnv::new(&["a"], 1);
    assert_eq!(missing_shards(&select(&env).await), 0);
    assert_eq!(env.cluster.with("a", |r| r.selects), 1);
}

#[tokio::test(start_paused = true)]
async fn stale_and_lagging_records_are_updated_during_the_read() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    env.cluster.set_epoch(&["b", "c"], 7);
    let result = select(&env).await;
    assert_eq!((missing_shards(&result), result.value.len()), (0, SERIES as usize));
    assert!(env.placement.load().shards.iter().all(|record| record.epoch.0 == 7));
    assert!(env.cluster.with("a", |replica| replica.pushes) > 0, "a was behind");
    for node in NODES {
        env.cluster.with(node, |replica| replica.placement = None);
    }
    let result = select(&env).await;
    assert_eq!((missing_shards(&result), result.value.len()), (0, SERIES as usize));
}

/// Each sample is on two or three random replicas. The result must be complete whichever replicas respond.
#[tokio::test(start_paused = true)]
async fn differing_series_are_read_from_both_replicas() {
    differing_replicas(&[]).await;
}

/// The result must also be complete if some replicas have window hashes.
#[tokio::test(start_paused = true)]
async fn windows_with_equal_hashes_are_not_read() {
    differing_replicas(&["a", "b"]).await;
    differing_replicas(&NODES).await;
}

async fn differing_replicas(with_hashes: &[&str]) {
    let env = TestEnv::new(&NODES, 3);
    for node in with_hashes {
        env.cluster.with(node, |replica| replica.knows_windows = true);
    }
    for time in 1..=20 {
        env.write(SERIES, time, time as f64).await.expect("acked");
    }
    settle().await;
    select(&env).await;
    assert_eq!(env.metric("differing_series_total"), 0);
    let mut random = 1_u64;
    for node in NODES {
        env.cluster.with(node, |replica| {
            for (series, (_, samples)) in &mut replica.series {
                samples.retain(|time, _| {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    // Each sample is missing on at most one replica, and b lacks some series entirely.
                    let is_whole_series = series % 7 == 0;
                    let lacking = if is_whole_series { 1 } else { (series ^ (*time as u128 / 7)) % 5 };
                    !is_whole_series && random >> 62 != 0 || NODES.get(lacking as usize) != Some(&node)
                });
            }
            replica.series.retain(|_, (_, samples)| !samples.is_empty());
        });
    }
    for dead in [None, Some("a"), Some("b"), Some("c")] {
        NODES.iter().for_each(|node| env.cluster.with(node, |replica| replica.dead = Some(*node) == dead));
        let result = select(&env).await;
        assert_eq!((result.completeness, result.value.len()), (Completeness::Complete, SERIES as usize));
        assert!(result.value.iter().all(|series| series.timestamps == (1..=20).collect::<Vec<_>>()));
    }
    assert!(env.metric("differing_series_total") > 0);
}

/// Mimics aggregation pushdown, where the caller reads the local samples itself.
#[tokio::test(start_paused = true)]
async fn peer_digests_confirm_the_local_replica() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    env.cluster.kill("a");
    env.write(3, 2, 2.0).await.expect("acked");
    settle().await;
    env.cluster.with("a", |replica| replica.dead = false);
    let others = env
        .coordinator
        .peer_digests(&everything(), 1000, &Vec::from_iter(all_shards()), Freshness::default())
        .await
        .expect("an answer")
        .expect("all shards");
    assert_eq!(others.len(), usize::from(SHARDS));
    let mut differing = std::collections::HashSet::new();
    for mut others in others {
        for series in env.cluster.series("a", others.shard) {
            others.check_series(&series, Fingerprint::of(&tenant(), series.labels.as_encoded()));
        }
        differing.extend(others.into_differing());
    }
    assert_eq!(differing.len(), 3);
    let subset = Subset { shards: all_shards(), series: Some(differing.into()) };
    let settled = env.coordinator.select_subset(&everything(), &subset, 1000, &unlimited(), None).await;
    let settled = settled.expect("an answer").value;
    assert!(settled.len() == 3 && settled.iter().all(|series| series.timestamps == [1, 2]), "{settled:?}");

    env.cluster.kill("b");
    env.cluster.kill("c");
    assert!(
        env.coordinator
            .peer_digests(&everything(), 1000, &Vec::from_iter(all_shards()), Freshness::default())
            .await
            .expect("an answer")
            .is_none()
    );
    let larger = TestEnv::new(&["a", "b", "c", "d", "e"], 3);
    assert!(
        larger
            .coordinator
            .peer_digests(&everything(), 1000, &Vec::from_iter(all_shards()), Freshness::default())
            .await
            .expect("an answer")
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn only_shards_that_the_sums_do_not_decide_are_compared_one_by_one() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    let shards = Vec::from_iter(all_shards());

    for (decided, digest_requests) in [(0..SHARDS, 0), (2..5, 1)] {
        env.cluster.with("b", |replica| replica.decided_shards = decided);
        let others = env.coordinator.peer_digests(&everything(), 1000, &shards, Freshness::default()).await;

        let others = others.expect("an answer").expect("all shards");
        assert_eq!(others.len(), shards.len());
        assert_eq!(others.into_iter().flat_map(|others| others.into_differing()).count(), SERIES as usize);
        assert_eq!(env.cluster.with("b", |replica| replica.digests), digest_requests);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_hangs_in_the_comparison_of_sums_delays_a_read_only_once() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.with("b", |replica| {
        replica.decided_shards = 0..SHARDS;
        replica.delay = Duration::from_secs(3600);
    });
    let started = tokio::time::Instant::now();

    let shards = Vec::from_iter(all_shards());
    let others = env.coordinator.peer_digests(&everything(), 1000, &shards, Freshness::default()).await;

    assert!(others.expect("an answer").is_some());
    assert!(started.elapsed() < 2 * saturn_replication::CoordinatorSettings::default().hedge_delay);
}

#[tokio::test(start_paused = true)]
async fn too_many_series_are_an_error() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    let error =
        env.coordinator.select(&everything(), 99, &unlimited(), None).await.expect_err("over the limit");
    let text = "the selection matches 100 series, over the limit of 99 (tenant setting query_series_max) \
                (err-saturn-query-series-limit)";
    assert_eq!(error.to_string(), text);
    env.cluster.with("b", |replica| replica.too_many = true);
    let error = env.coordinator.select(&everything(), 1000, &unlimited(), None).await.expect_err("over");
    assert_eq!(error, ReadError::TooManySeries { reason: "over the limit".into() });
}

#[tokio::test(start_paused = true)]
async fn a_read_over_the_budget_ends_before_everything_was_sent() {
    let env = TestEnv::new(&NODES, 3);
    env.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    let samples = SERIES as usize;
    let enough = Arc::new(SampleBudget::new(samples, usize::MAX, &MemoryPool::unlimited()));
    let result = env.coordinator.select(&everything(), 1000, &enough, None).await.expect("fits");
    assert_eq!((result.value.len(), missing_shards(&result), enough.held()), (samples, 0, samples));
    // The memory of the query's other selectors counts too.
    let error = env.coordinator.select(&everything(), 1000, &enough, None).await.expect_err("is full");
    assert_eq!(error, ReadError::OverBudget(OverBudget::Samples { samples_max: samples }));

    let before: usize = NODES.map(|node| env.cluster.with(node, |r| r.sent_shards)).iter().sum();
    let little = Arc::new(SampleBudget::new(samples / 4, usize::MAX, &MemoryPool::unlimited()));
    env.coordinator.select(&everything(), 1000, &little, None).await.expect_err("too little");
    let sent: usize = NODES.map(|node| env.cluster.with(node, |r| r.sent_shards)).iter().sum();
    assert!(sent - before < usize::from(SHARDS), "{} answers for shards came", sent - before);
    assert!(little.held() <= samples / 2, "{} samples were held", little.held());
}

#[tokio::test(start_paused = true)]
async fn labels_are_read_like_samples() {
    let env = TestEnv::new(&NODES, 3);
    env.write(3, 1, 1.0).await.expect("acked");
    settle().await;
    env.cluster.kill("c");
    let all = everything();
    let names = env.coordinator.label_names(&all, at_most(9, &unlimited())).await.expect("an answer");
    let both = LimitedList { items: vec!["__name__".into(), "i".into()], truncated: false };
    assert_eq!((names.value, names.completeness), (both, Completeness::Complete));
    let values =
        env.coordinator.label_values(&all, "i", at_most(9, &unlimited())).await.expect("an answer").value;
    assert_eq!((values.items.join(" "), values.truncated), ("0 1 2".into(), false));
    let sets = env.coordinator.series(&all, at_most(9, &unlimited())).await.expect("an answer");
    assert_eq!(sets.value.items, [labels_of(0), labels_of(1), labels_of(2)]);
    env.cluster.kill("b");
    assert_eq!(
        missing_shards(&env.coordinator.series(&all, at_most(9, &unlimited())).await.expect("an answer")),
        usize::from(SHARDS)
    );
}

#[tokio::test(start_paused = true)]
async fn limit_applies_per_shard_and_truncation_is_reported() {
    let env = TestEnv::new(&NODES, 3);
    env.write(100, 1, 1.0).await.expect("acked");
    settle().await;
    let listed =
        env.coordinator.series(&everything(), at_most(3, &unlimited())).await.expect("an answer").value;
    assert!(listed.truncated);
    assert!((3..=3 * usize::from(SHARDS)).contains(&listed.items.len()), "{} series", listed.items.len());
    let all =
        env.coordinator.series(&everything(), at_most(100, &unlimited())).await.expect("an answer").value;
    assert_eq!((all.items.len(), all.truncated), (100, false));

    let memory = MemoryPool::new(1000);
    let budget = Arc::new(SampleBudget::new(0, usize::MAX, &memory));
    let error = env.coordinator.series(&everything(), at_most(100, &budget)).await.expect_err("too large");
    assert!(matches!(error, ReadError::OverBudget(OverBudget::Memory(_))), "{error}");
}

#[tokio::test(start_paused = true)]
async fn cardinality_counts_each_series_once() {
    let env = TestEnv::new(&["a", "b", "c", "d"], 3);
    env.write(200, 1, 1.0).await.expect("acked");
    settle().await;
    let whole =
        env.coordinator.cardinality(&tenant(), &CardinalityFilter::default(), 10).await.expect("an answer");
    assert_eq!((whole.value.series, whole.completeness), (200, Completeness::Complete));
    assert_eq!(whole.value.label_pairs.count(), 201);
    assert_eq!(whole.value.series_by_metric, [("m".to_owned(), 200)]);

    env.cluster.kill("b");
    env.cluster.kill("c");
    let others =
        env.coordinator.cardinality(&tenant(), &CardinalityFilter::default(), 10).await.expect("an answer");
    assert_eq!((others.value.series, others.completeness), (200, Completeness::Complete));
    env.cluster.with("d", |replica| replica.delay = Duration::from_secs(3600));
    let part =
        env.coordinator.cardinality(&tenant(), &CardinalityFilter::default(), 10).await.expect("an answer");
    assert!(part.value.series < 200 && missing_shards(&part) > 0, "{part:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_tenants_shards_are_read_and_reported_missing() {
    let nodes = ["a", "b", "c", "d", "e"];
    for size in 0..=SHARDS {
        let default =
            TenantRecord { shard_size: Some(TenantShardSize::new(1, size)), ..TenantRecord::default() };
        let tenants = Arc::new(TenantConfigs { default, ..TenantConfigs::default() });
        let env = TestEnv::with_settings(
            &nodes,
            3,
            CoordinatorSettings { tenants, ..CoordinatorSettings::default() },
        );
        let subset = ShuffleShard::for_tenant(&tenant(), size, SHARDS);
        let handle = env.coordinator.tenant(&tenant());
        assert_eq!((&handle.read_shards, handle.write_shards.at(0).len()), (&subset, 1));
        env.cluster.kill("d");
        env.cluster.kill("e");
        let placement = env.placement.load();
        let is_dead = |node: &&saturn_ring::NodeId| ["d", "e"].contains(&node.as_str());
        let without_quorum =
            |shard: &usize| placement.shards[*shard].slots.iter().filter(is_dead).count() == 2;
        let hit = subset.ids().into_iter().filter(|shard| without_quorum(&usize::from(shard.0)));
        let hit: Vec<u16> = hit.map(|shard| shard.0).collect();
        let missed = match select(&env).await.completeness {
            Completeness::Complete => Vec::new(),
            Completeness::Partial { missing } => missing.iter().map(|missing| missing.shard.0).collect(),
        };
        assert_eq!(missed, hit, "{size} shards");
        let names =
            env.coordinator.label_names(&everything(), at_most(10, &unlimited())).await.expect("an answer");
        assert_eq!(missing_shards(&names), hit.len(), "{size} shards");
        let counted = env
            .coordinator
            .cardinality(&tenant(), &CardinalityFilter::default(), 5)
            .await
            .expect("an answer");
        assert_eq!(counted.completeness, Completeness::Complete, "one replica of each shard lives");
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_were_read_report_their_changes() {
    let env = TestEnv::new(&NODES, 3);
    env.cluster.kill("c");
    let begin = async |earlier: Option<&ReadPosition>| env.coordinator.begin_read(&[tenant()], earlier).await;
    let (first, unchanged) = begin(None).await;
    assert_eq!(unchanged, None, "there was no earlier read");
    let read = env.coordinator.select(&everything(), 1000, &unlimited(), Some(&first)).await;
    assert_eq!(read.map(|result| result.completeness), Ok(Completeness::Complete));
    assert!(first.is_complete(), "a and b have reported their positions");

    let (second, unchanged) = begin(Some(&first)).await;
    assert_eq!(unchanged, Some(TimestampMs(i64::MAX)), "nothing has changed");
    assert!(second.is_complete());
    for changed in ["a", "b"] {
        env.cluster.with(changed, |replica| replica.changed_from = 7);
        assert_eq!(begin(Some(&second)).await.1, Some(TimestampMs(7)));
        env.cluster.with(changed, |replica| replica.changed_from = i64::MAX);
    }
    // The two others are a quorum as well, but not the one that was read.
    env.cluster.with("c", |replica| replica.dead = false);
    env.cluster.kill("b");
    let (third, unchanged) = begin(Some(&second)).await;
    assert_eq!(unchanged, None);
    env.cluster.with("b", |replica| replica.dead = false);
    env.cluster.kill("c");
    let read = env.coordinator.select(&everything(), 1000, &unlimited(), Some(&third)).await;
    assert_eq!(read.map(|result| result.completeness), Ok(Completeness::Complete));
    assert!(third.is_complete());
    assert!(third.nodes_read().keys().map(|node| node.as_str()).eq(["a", "b"]));
}

#[tokio::test(start_paused = true)]
async fn range_queries_are_routed_to_all_nodes() {
    let env = TestEnv::new(&NODES, 3);
    let route = |number: u32| env.coordinator.route_query(&tenant(), &format!("up > {number}"));
    assert_eq!((0..50).filter_map(route).collect::<std::collections::BTreeSet<_>>().len(), 3);
}
