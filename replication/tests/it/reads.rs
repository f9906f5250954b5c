//! Tests of quorum reads: their results, the replicas that they call, and the shards that they report
//! missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use saturn_model::{
    CountedSeries, Fingerprint, Listed, Memory, OverBudget, SampleBudget, Selection, SeriesColumns, ShardId,
    TimestampMs,
};
use saturn_replication::{
    Completeness, Differing, Freshness, ListBounds, Moment, ReadAnswer, ReadError, Settings,
};
use saturn_ring::{Subset, TenantRecord, TenantSpread, Tenants};
use tokio::time::Instant;

use crate::cluster::{SHARDS, World, everything, labels_of, tenant};

const NODES: [&str; 3] = ["a", "b", "c"];
const SERIES: u32 = 100;

fn at_most(limit: usize, budget: &Arc<SampleBudget>) -> ListBounds<'_> {
    ListBounds { limit, budget }
}

fn unlimited() -> Arc<SampleBudget> {
    Arc::new(SampleBudget::new(usize::MAX, usize::MAX, &Memory::unlimited()))
}

async fn select(world: &World) -> ReadAnswer<Vec<SeriesColumns>> {
    world
        .coordinator
        .select(&everything(), 1000, &unlimited(), Freshness::default())
        .await
        .expect("an answer")
}

fn all_shards() -> BTreeSet<ShardId> {
    (0..SHARDS).map(ShardId).collect()
}

/// Waits until earlier writes have finished in the background.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(5)).await;
}

fn missing_shards<T>(answer: &ReadAnswer<T>) -> usize {
    match &answer.completeness {
        Completeness::Complete => 0,
        Completeness::Partial { missing } => missing.len(),
    }
}

#[tokio::test(start_paused = true)]
async fn an_acked_write_is_read_back_merged_and_sorted() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    world.cluster.kill("b");
    world.write(SERIES, 2, 2.0).await.expect("acked");
    settle().await;
    world.cluster.with("b", |replica| replica.dead = false);
    world.cluster.kill("c");
    world.write(SERIES, 3, 3.0).await.expect("acked");
    settle().await;
    // a holds all three samples, b lacks the second and c the third. Any two of them have all samples.
    for dead in NODES {
        for node in NODES {
            world.cluster.with(node, |replica| replica.dead = node == dead);
        }
        let answer = select(&world).await;
        assert_eq!(answer.completeness, Completeness::Complete);
        assert_eq!(answer.value.len(), SERIES as usize);
        assert!(answer.value.is_sorted_by(|x, y| x.labels < y.labels), "sorted, without duplicates");
        assert!(answer.value.iter().all(|s| s.timestamps == [1, 2, 3] && s.values == [1.0, 2.0, 3.0]));
    }
}

#[tokio::test(start_paused = true)]
async fn two_dead_replicas_make_the_answer_say_so() {
    let world = World::new(&["a", "b", "c", "d", "e"], 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    world.cluster.kill("d");
    world.cluster.kill("e");
    let start = Instant::now();
    let answer = select(&world).await;
    let placement = world.placement.load();
    let is_dead = |node: &&saturn_ring::NodeId| ["d", "e"].contains(&node.as_str());
    let hit: Vec<_> = (0..SHARDS)
        .filter(|s| placement.shards[usize::from(*s)].slots.iter().filter(is_dead).count() == 2)
        .collect();
    assert!(!hit.is_empty() && hit.len() < usize::from(SHARDS), "some shards, not all");
    let Completeness::Partial { missing } = &answer.completeness else { panic!("complete") };
    assert_eq!(missing.iter().map(|m| m.shard.0).collect::<Vec<_>>(), hit);
    assert_eq!(missing[0].reason, "d: unreachable: connection refused; e: unreachable: connection refused");
    assert!(start.elapsed() < Duration::from_secs(1), "nobody waits for the dead");
    assert_eq!(answer.value.len(), SERIES as usize, "the last replica's word is in the answer");
    assert_eq!(world.metric("incomplete_reads_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn if_nobody_answers_every_shard_is_missing() {
    let world = World::new(&NODES, 3);
    NODES.iter().for_each(|node| world.cluster.kill(node));
    let answer = select(&world).await;
    assert_eq!((missing_shards(&answer), answer.value.len()), (usize::from(SHARDS), 0));
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_is_hedged() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    let start = Instant::now();
    select(&world).await;
    assert!(start.elapsed() < Duration::from_millis(100));
    assert_eq!(world.metric("hedged_reads_total"), 0);
    world.cluster.with("b", |replica| replica.delay = Duration::from_secs(20));
    let start = Instant::now();
    let answer = select(&world).await;
    assert_eq!((missing_shards(&answer), answer.value.len()), (0, SERIES as usize));
    let took = start.elapsed();
    assert!(took > Duration::from_secs(1) && took < Duration::from_millis(1100), "{took:?}");
    assert_eq!(world.metric("hedged_reads_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn silence_ends_at_the_deadline() {
    let world = World::new(&NODES, 3);
    for node in ["b", "c"] {
        world.cluster.with(node, |replica| replica.delay = Duration::from_secs(100));
    }
    let start = Instant::now();
    let answer = select(&world).await;
    assert_eq!((missing_shards(&answer), start.elapsed().as_secs()), (usize::from(SHARDS), 30));
    let Completeness::Partial { missing } = &answer.completeness else { panic!("complete") };
    assert_eq!(missing[0].reason, "2 of its replicas: no answer within 30s");
}

#[tokio::test(start_paused = true)]
async fn a_quorum_is_asked_no_more() {
    let world = World::new(&NODES, 3);
    select(&world).await;
    let asked = NODES.map(|node| world.cluster.with(node, |r| (r.selects, r.digests)));
    assert_eq!(asked, [(1, 0), (0, 1), (0, 0)], "one request for each node covers all its shards");
    let world = World::new(&["a"], 1);
    assert_eq!(missing_shards(&select(&world).await), 0);
    assert_eq!(world.cluster.with("a", |r| r.selects), 1);
}

#[tokio::test(start_paused = true)]
async fn stale_and_behind_are_mended_on_the_way() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    world.cluster.set_epoch(&["b", "c"], 7);
    let answer = select(&world).await;
    assert_eq!((missing_shards(&answer), answer.value.len()), (0, SERIES as usize));
    assert!(world.placement.load().shards.iter().all(|record| record.epoch.0 == 7));
    assert!(world.cluster.with("a", |replica| replica.pushes) > 0, "a was behind");
    for node in NODES {
        world.cluster.with(node, |replica| replica.placement = None);
    }
    let answer = select(&world).await;
    assert_eq!((missing_shards(&answer), answer.value.len()), (0, SERIES as usize));
}

/// Each sample is on two or three random replicas. The result must be complete whichever replicas respond.
#[tokio::test(start_paused = true)]
async fn what_replicas_differ_in_is_read_from_both() {
    differing_replicas(&[]).await;
}

/// The result must also be complete if some replicas have window hashes.
#[tokio::test(start_paused = true)]
async fn windows_with_the_same_hash_need_no_look() {
    differing_replicas(&["a", "b"]).await;
    differing_replicas(&NODES).await;
}

async fn differing_replicas(with_hashes: &[&str]) {
    let world = World::new(&NODES, 3);
    for node in with_hashes {
        world.cluster.with(node, |replica| replica.knows_windows = true);
    }
    for time in 1..=20 {
        world.write(SERIES, time, time as f64).await.expect("acked");
    }
    settle().await;
    select(&world).await;
    assert_eq!(world.metric("differing_series_total"), 0);
    let mut random = 1_u64;
    for node in NODES {
        world.cluster.with(node, |replica| {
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
        NODES.iter().for_each(|node| world.cluster.with(node, |replica| replica.dead = Some(*node) == dead));
        let answer = select(&world).await;
        assert_eq!((answer.completeness, answer.value.len()), (Completeness::Complete, SERIES as usize));
        assert!(answer.value.iter().all(|series| series.timestamps == (1..=20).collect::<Vec<_>>()));
    }
    assert!(world.metric("differing_series_total") > 0);
}

/// Mimics aggregation pushdown, where the caller reads the local samples itself.
#[tokio::test(start_paused = true)]
async fn others_confirm_what_this_node_has() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    world.cluster.kill("a");
    world.write(3, 2, 2.0).await.expect("acked");
    settle().await;
    world.cluster.with("a", |replica| replica.dead = false);
    let others = world
        .coordinator
        .others(&everything(), 1000, all_shards(), Freshness::default())
        .await
        .expect("an answer")
        .expect("all shards");
    assert_eq!(others.len(), usize::from(SHARDS));
    let (mut apart, mut differing) = (Vec::new(), Differing::default());
    for mut others in others {
        for series in world.cluster.series("a", others.shard) {
            if !others.agree(&series, Fingerprint::of(&tenant(), series.labels.as_encoded())) {
                apart.push(series);
            }
        }
        differing.add(others);
    }
    assert_eq!((apart.len(), differing.is_empty()), (3, false));
    let settled = world.coordinator.settle(&everything(), 1000, (apart, differing), &unlimited()).await;
    let settled = settled.expect("an answer").expect("all answer");
    assert!(settled.len() == 3 && settled.iter().all(|series| series.timestamps == [1, 2]), "{settled:?}");

    world.cluster.kill("b");
    world.cluster.kill("c");
    assert!(
        world
            .coordinator
            .others(&everything(), 1000, all_shards(), Freshness::default())
            .await
            .expect("an answer")
            .is_none()
    );
    let larger = World::new(&["a", "b", "c", "d", "e"], 3);
    assert!(
        larger
            .coordinator
            .others(&everything(), 1000, all_shards(), Freshness::default())
            .await
            .expect("an answer")
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn one_confirmation_is_good_for_all_reads_that_may_lack_the_last_moment() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    NODES.iter().for_each(|node| world.cluster.with(node, |replica| replica.knows_windows = true));
    let selection = Selection { start: TimestampMs(0), end: TimestampMs(5), ..everything() };
    let lately = Freshness { age_max: Duration::from_secs(1), ..Freshness::default() };
    let select = async |freshness| {
        let answer = world.coordinator.select(&selection, 1000, &unlimited(), freshness).await;
        let answer = answer.expect("an answer");
        assert_eq!((answer.value.len(), missing_shards(&answer)), (SERIES as usize, 0));
        answer.value.iter().map(|series| series.timestamps.len()).sum::<usize>()
    };
    let asked = || world.cluster.with("b", |replica| (replica.comparisons, replica.digests, replica.selects));
    for _ in 0..3 {
        assert_eq!(select(lately).await, SERIES as usize);
        let others =
            world.coordinator.others(&selection, 1000, all_shards(), lately).await.expect("an answer");
        assert_eq!(others.map(|others| others.len()), Some(usize::from(SHARDS)));
    }
    assert_eq!(asked(), (1, 0, 0), "one question is enough");

    world.cluster.kill("a");
    world.write(3, 2, 2.0).await.expect("acked");
    world.cluster.with("a", |replica| replica.dead = false);
    assert_eq!(select(Freshness::default()).await, SERIES as usize + 3);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(select(lately).await, SERIES as usize + 3, "they are not the last moment any more");
    assert_eq!(asked().0, 2);
}

#[tokio::test(start_paused = true)]
async fn too_many_series_are_an_error() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    let error = world
        .coordinator
        .select(&everything(), 99, &unlimited(), Freshness::default())
        .await
        .expect_err("over the limit");
    let text = "the selection matches 100 series, over the limit of 99 (tenant setting query_series_max)";
    assert_eq!(error.to_string(), text);
    world.cluster.with("b", |replica| replica.too_many = true);
    let error = world
        .coordinator
        .select(&everything(), 1000, &unlimited(), Freshness::default())
        .await
        .expect_err("over");
    assert_eq!(error, ReadError::TooManySeries { reason: "over the limit".into() });
}

#[tokio::test(start_paused = true)]
async fn a_read_over_the_budget_ends_before_everything_was_sent() {
    let world = World::new(&NODES, 3);
    world.write(SERIES, 1, 1.0).await.expect("acked");
    settle().await;
    let samples = SERIES as usize;
    let enough = Arc::new(SampleBudget::new(samples, usize::MAX, &Memory::unlimited()));
    let answer =
        world.coordinator.select(&everything(), 1000, &enough, Freshness::default()).await.expect("fits");
    assert_eq!((answer.value.len(), missing_shards(&answer), enough.held()), (samples, 0, samples));
    // The memory of the query's other selectors counts too.
    let error = world
        .coordinator
        .select(&everything(), 1000, &enough, Freshness::default())
        .await
        .expect_err("is full");
    assert_eq!(error, ReadError::OverBudget(OverBudget::Samples { samples_max: samples }));

    let before: usize = NODES.map(|node| world.cluster.with(node, |r| r.sent_shards)).iter().sum();
    let little = Arc::new(SampleBudget::new(samples / 4, usize::MAX, &Memory::unlimited()));
    world
        .coordinator
        .select(&everything(), 1000, &little, Freshness::default())
        .await
        .expect_err("too little");
    let sent: usize = NODES.map(|node| world.cluster.with(node, |r| r.sent_shards)).iter().sum();
    assert!(sent - before < usize::from(SHARDS), "{} answers for shards came", sent - before);
    assert!(little.held() <= samples / 2, "{} samples were held", little.held());
}

#[tokio::test(start_paused = true)]
async fn labels_are_read_like_samples() {
    let world = World::new(&NODES, 3);
    world.write(3, 1, 1.0).await.expect("acked");
    settle().await;
    world.cluster.kill("c");
    let all = everything();
    let names = world.coordinator.label_names(&all, at_most(9, &unlimited())).await.expect("an answer");
    let both = Listed { items: vec!["__name__".into(), "i".into()], truncated: false };
    assert_eq!((names.value, names.completeness), (both, Completeness::Complete));
    let values =
        world.coordinator.label_values(&all, "i", at_most(9, &unlimited())).await.expect("an answer").value;
    assert_eq!((values.items.join(" "), values.truncated), ("0 1 2".into(), false));
    let sets = world.coordinator.series(&all, at_most(9, &unlimited())).await.expect("an answer");
    assert_eq!(sets.value.items, [labels_of(0), labels_of(1), labels_of(2)]);
    world.cluster.kill("b");
    assert_eq!(
        missing_shards(&world.coordinator.series(&all, at_most(9, &unlimited())).await.expect("an answer")),
        usize::from(SHARDS)
    );
}

#[tokio::test(start_paused = true)]
async fn a_limit_is_one_of_every_shard_and_said_to_have_bitten() {
    let world = World::new(&NODES, 3);
    world.write(100, 1, 1.0).await.expect("acked");
    settle().await;
    let listed =
        world.coordinator.series(&everything(), at_most(3, &unlimited())).await.expect("an answer").value;
    assert!(listed.truncated);
    assert!((3..=3 * usize::from(SHARDS)).contains(&listed.items.len()), "{} series", listed.items.len());
    let all =
        world.coordinator.series(&everything(), at_most(100, &unlimited())).await.expect("an answer").value;
    assert_eq!((all.items.len(), all.truncated), (100, false));

    let memory = Memory::new(1000);
    let budget = Arc::new(SampleBudget::new(0, usize::MAX, &memory));
    let error = world.coordinator.series(&everything(), at_most(100, &budget)).await.expect_err("too large");
    assert!(matches!(error, ReadError::OverBudget(OverBudget::Memory(_))), "{error}");
}

#[tokio::test(start_paused = true)]
async fn each_series_is_counted_once_by_whoever_answers() {
    let world = World::new(&["a", "b", "c", "d"], 3);
    world.write(200, 1, 1.0).await.expect("acked");
    settle().await;
    let whole =
        world.coordinator.cardinality(&tenant(), &CountedSeries::default(), 10).await.expect("an answer");
    assert_eq!((whole.value.series, whole.completeness), (200, Completeness::Complete));
    assert_eq!(whole.value.label_pairs.count(), 201);
    assert_eq!(whole.value.series_by_metric, [("m".to_owned(), 200)]);

    world.cluster.kill("b");
    world.cluster.kill("c");
    let others =
        world.coordinator.cardinality(&tenant(), &CountedSeries::default(), 10).await.expect("an answer");
    assert_eq!((others.value.series, others.completeness), (200, Completeness::Complete));
    world.cluster.with("d", |replica| replica.delay = Duration::from_secs(3600));
    let part =
        world.coordinator.cardinality(&tenant(), &CountedSeries::default(), 10).await.expect("an answer");
    assert!(part.value.series < 200 && missing_shards(&part) > 0, "{part:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_shards_of_the_tenant_are_asked_and_missed() {
    let nodes = ["a", "b", "c", "d", "e"];
    for size in 0..=SHARDS {
        let default = TenantRecord { spread: Some(TenantSpread::new(1, size)), ..TenantRecord::default() };
        let tenants = Arc::new(Tenants { default, ..Tenants::default() });
        let world = World::with_settings(&nodes, 3, Settings { tenants, ..Settings::default() });
        let subset = Subset::of(&tenant(), size, SHARDS);
        let handle = world.coordinator.tenant(&tenant());
        assert_eq!((&handle.read, handle.written.len()), (&subset, 1));
        world.cluster.kill("d");
        world.cluster.kill("e");
        let placement = world.placement.load();
        let is_dead = |node: &&saturn_ring::NodeId| ["d", "e"].contains(&node.as_str());
        let without_quorum =
            |shard: &usize| placement.shards[*shard].slots.iter().filter(is_dead).count() == 2;
        let hit = subset.ids().into_iter().filter(|shard| without_quorum(&usize::from(shard.0)));
        let hit: Vec<u16> = hit.map(|shard| shard.0).collect();
        let missed = match select(&world).await.completeness {
            Completeness::Complete => Vec::new(),
            Completeness::Partial { missing } => missing.iter().map(|missing| missing.shard.0).collect(),
        };
        assert_eq!(missed, hit, "{size} shards");
        let names =
            world.coordinator.label_names(&everything(), at_most(10, &unlimited())).await.expect("an answer");
        assert_eq!(missing_shards(&names), hit.len(), "{size} shards");
        let counted =
            world.coordinator.cardinality(&tenant(), &CountedSeries::default(), 5).await.expect("an answer");
        assert_eq!(counted.completeness, Completeness::Complete, "one replica of each shard lives");
    }
}

fn of(moment: &Moment) -> Freshness<'_> {
    Freshness { moment: Some(moment), ..Freshness::default() }
}

#[tokio::test(start_paused = true)]
async fn whoever_was_read_says_what_has_changed() {
    let world = World::new(&NODES, 3);
    world.cluster.kill("c");
    let begin = async |earlier: Option<&Moment>| world.coordinator.begin(&[tenant()], earlier).await;
    let (first, unchanged) = begin(None).await;
    assert_eq!(unchanged, None, "there was no earlier read");
    let read = world.coordinator.select(&everything(), 1000, &unlimited(), of(&first)).await;
    assert_eq!(read.map(|answer| answer.completeness), Ok(Completeness::Complete));
    assert!(first.is_known(), "a and b were asked before they were read");

    let (second, unchanged) = begin(Some(&first)).await;
    assert_eq!(unchanged, Some(TimestampMs(i64::MAX)), "nothing has changed");
    assert!(second.is_known());
    for changed in ["a", "b"] {
        world.cluster.with(changed, |replica| replica.changed_from = 7);
        assert_eq!(begin(Some(&second)).await.1, Some(TimestampMs(7)));
        world.cluster.with(changed, |replica| replica.changed_from = i64::MAX);
    }
    // The two others are a quorum as well, but not the one that was read.
    world.cluster.with("c", |replica| replica.dead = false);
    world.cluster.kill("b");
    let (third, unchanged) = begin(Some(&second)).await;
    assert_eq!(unchanged, None);
    world.cluster.with("b", |replica| replica.dead = false);
    world.cluster.kill("c");
    let read = world.coordinator.select(&everything(), 1000, &unlimited(), of(&third)).await;
    assert_eq!(read.map(|answer| answer.completeness), Ok(Completeness::Complete));
    assert!(!third.is_known(), "b was read, but not asked before");
}
