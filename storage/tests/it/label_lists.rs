//! Tests of listings over compacted days, which read one list for all shards.

use saturn_model::{MatchOp, Selection, ShardId};
use saturn_storage::Engine;

use crate::support::{
    DAY_MS, LabelMode, append, batch, compact_days, everything, labels, matcher, open_for_history, tenant,
    within,
};

fn send(engine: &Engine, (name, shard): (&str, u16), (label, value): (&str, &str), day: i64) {
    let series = [(&labels(&[("__name__", "m"), (label, value)]), &[(day * DAY_MS + 5, 1.0)][..])];
    append(engine, vec![batch(&tenant(name), ShardId(shard), LabelMode::WithLabels, &series)])
        .expect("appended");
}

#[test]
fn listings_follow_shards_days_late_samples_and_deletions() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (engine, demo) = (open_for_history(dir.path()), tenant("demo"));
    let pods = |shards: &[u16], selection: &Selection| {
        let shards: Vec<ShardId> = shards.iter().copied().map(ShardId).collect();
        engine.label_values(&shards, selection, "pod", 100).expect("listed").items.concat()
    };
    for (shard, pod, day) in [(0, "a", 0), (1, "a", 0), (1, "b", 0), (0, "c", 1)] {
        send(&engine, ("demo", shard), ("pod", pod), day);
    }
    send(&engine, ("demo", 1), ("zone", "z"), 1);
    send(&engine, ("other", 0), ("pod", "x"), 0);
    compact_days(&engine);
    assert_eq!(engine.stats().series, 0, "all series are only on disk");
    let all = everything(&demo);
    assert_eq!(
        [pods(&[0, 1], &all), pods(&[0], &all), pods(&[0, 1], &within(&demo, 0, 9))],
        ["abc", "ac", "ab"]
    );
    let names = |shard| engine.label_names(&[ShardId(shard)], &all, 100).expect("listed").items.join(" ");
    assert_eq!([names(0), names(1)], ["__name__ pod", "__name__ pod zone"]);
    let only_b = Selection { matchers: vec![matcher("pod", MatchOp::Equal, "b")], ..all.clone() };
    assert_eq!(pods(&[0, 1], &only_b), "b");

    send(&engine, ("demo", 0), ("pod", "d"), 0);
    send(&engine, ("demo", 2), ("pod", "e"), 1);
    engine.delete_series(&only_b).expect("deleted");
    for _ in 0..2 {
        assert_eq!(pods(&[0, 1, 2], &all), "acde");
        compact_days(&engine);
    }
    engine.drop_shards(&[ShardId(0)]).expect("dropped");
    send(&engine, ("demo", 0), ("pod", "f"), 1);
    compact_days(&engine);
    assert_eq!(pods(&[0, 1, 2], &all), "aef");
    assert_eq!(engine.scrub().expect("read").corruptions, []);
}

#[test]
fn repeated_selectors_follow_flushes_evictions_and_deletions() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open_for_history(dir.path());
    let add_zone = |name: &str, zone: &str, day: i64| {
        let all = (0..100).map(|pod| labels(&[("__name__", "m"), ("pod", &pod.to_string()), ("zone", zone)]));
        let all = Vec::from_iter(all);
        let samples = [(day * DAY_MS + 5, 1.0)];
        let series = Vec::from_iter(all.iter().map(|labels| (labels, &samples[..])));
        append(&engine, vec![batch(&tenant(name), ShardId(0), LabelMode::WithLabels, &series)])
            .expect("appended");
    };
    let select = |name: &str, zones: &str, days: i64| Selection {
        matchers: vec![matcher("zone", MatchOp::Regex, zones)],
        ..within(&tenant(name), 0, days * DAY_MS)
    };
    let check = |selection: &Selection, zones: &str| {
        for _ in 0..2 {
            let listed = engine.label_values(&[ShardId(0)], selection, "zone", 100).expect("listed");
            assert_eq!(listed.items.concat(), zones);
            assert_eq!(
                engine.series(ShardId(0), selection, 1000).expect("listed").items.len(),
                100 * zones.len()
            );
        }
    };

    let all = select("demo", ".+", 2);
    add_zone("other", "x", 0);
    for (zone, day, expected) in [("a", 0, "a"), ("b", 1, "ab"), ("c", 0, "abc")] {
        add_zone("demo", zone, day);
        check(&all, expected);
        engine.flush().expect("flushed");
        check(&all, expected);
        compact_days(&engine);
        check(&all, expected);
    }
    assert_eq!(engine.stats().series, 0, "all series are only on disk");
    check(&select("demo", ".+", 1), "ac");
    check(&select("demo", "b|c", 2), "bc");
    check(&select("other", ".+", 2), "x");

    engine.delete_series(&select("demo", "a", 2)).expect("deleted");
    check(&all, "bc");
    engine.drop_shards(&[ShardId(0)]).expect("dropped");
    add_zone("demo", "d", 0);
    compact_days(&engine);
    check(&all, "d");
}

#[test]
fn repeated_listings_keep_shards_and_tenants_apart() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open_for_history(dir.path());
    let written = [("demo", 0, "a"), ("demo", 1, "b"), ("other", 0, "c")];
    for (name, shard, pod) in written {
        send(&engine, (name, shard), ("pod", pod), 0);
    }
    compact_days(&engine);
    assert_eq!(engine.stats().series, 0, "all series are only on disk");

    for (name, shard, pod) in written.repeat(2) {
        let listed = engine.series(ShardId(shard), &everything(&tenant(name)), 100).expect("listed");
        assert_eq!(listed.items, [labels(&[("__name__", "m"), ("pod", pod)])]);
    }
}
