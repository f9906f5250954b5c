//! Tests of shard indexes with their series table: searches equal a full scan, and removing series frees memory.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use saturn_model::{MatchOp, Matcher};

use super::*;
use crate::head::table::{Listed, host_of};
use crate::wire::Reader;

const SHARDS: [ShardId; 3] = [ShardId(0), ShardId(1), ShardId(2)];

fn demo() -> TenantId {
    TenantId::new("demo").expect("valid")
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).expect("valid")
}

/// The indexes of a node, and the series that they should have.
struct Node {
    tables: Arc<SeriesTables>,
    indexes: [Index; 3],
    model: BTreeMap<(ShardId, u32), Labels>,
    next_ordinal: u32,
}

impl Node {
    fn new() -> Self {
        let tables = Arc::default();
        Self {
            indexes: SHARDS.map(|shard| Index::new(shard, &tables)),
            tables,
            model: BTreeMap::new(),
            next_ordinal: 0,
        }
    }

    fn table(&self) -> Arc<SeriesTable> {
        self.tables.get_or_create(&demo())
    }

    fn add(&mut self, shard: usize, labels: &Labels) -> u32 {
        let index = &mut self.indexes[shard];
        let ordinal = self.next_ordinal;
        let tenant = index.tenant_position(&demo());
        index.add(
            tenant,
            [NewSeries { ordinal, fingerprint: Fingerprint(ordinal.into()), labels, is_backfilled: false }]
                .into_iter(),
        );
        self.model.insert((SHARDS[shard], ordinal), labels.clone());
        self.next_ordinal += 1;
        ordinal
    }

    fn remove(&mut self, is_removed: impl Fn(u32) -> bool) {
        let removed = (0..self.next_ordinal).filter(|ordinal| is_removed(*ordinal)).collect();
        self.indexes.iter_mut().for_each(|index| index.remove(&removed));
        self.model.retain(|(_, ordinal), _| !is_removed(*ordinal));
    }

    /// Restarts from a checkpoint, while which `late` is added.
    fn restart(&mut self, late: &Labels) {
        let saved = self.indexes.each_ref().map(|index| {
            let mut saved = Vec::new();
            index.save(&mut saved);
            saved
        });
        let model = self.model.clone();
        self.add(0, late);

        let mut new = Self { model, next_ordinal: self.next_ordinal, ..Self::new() };
        self.tables
            .save(&mut |block| new.tables.load(block).ok_or(crate::StorageError::Closed))
            .expect("saved");
        for (index, saved) in new.indexes.iter_mut().zip(saved) {
            index.load(&mut Reader::new(&saved)).expect("valid");
        }
        new.tables.finish_loading().expect("complete");
        *self = new;
    }

    fn check(&self, shards: &[ShardId], matchers: &[Matcher]) {
        let matches =
            |labels: &Labels| matchers.iter().all(|m| m.matches(labels.get(m.name()).unwrap_or("")));
        let want = Vec::from_iter(
            self.model.iter().filter(|((shard, _), labels)| shards.contains(shard) && matches(labels)),
        );

        let reading = self.table().reading();
        let slots = reading.search(shards, matchers).expect("searched");
        let located = reading.locate(&slots).expect("located");
        let found =
            located.iter().flat_map(|(shard, ordinals)| ordinals.iter().map(|ordinal| (*shard, ordinal)));
        assert!(found.eq(want.iter().map(|(place, _)| **place)), "{shards:?} {matchers:?}");

        let listed = |listed| {
            let examples = reading.examples(listed, &slots, usize::MAX).expect("listed");
            assert!(examples.iter().all(|(_, slot)| slots.contains(*slot)));
            BTreeSet::from_iter(examples.iter().map(|(string, _)| string.to_string()))
        };
        let pairs = || want.iter().flat_map(|(_, labels)| labels.iter());
        assert_eq!(listed(Listed::Names), pairs().map(|(name, _)| name.to_owned()).collect());
        let values = pairs().filter(|(name, _)| *name == "a").map(|(_, value)| value.to_owned());
        assert_eq!(listed(Listed::ValuesOf("a")), values.collect());

        let mut counted = 0;
        reading.count_pairs(&slots, |name, value, count| {
            assert_eq!(count, pairs().filter(|pair| *pair == (name, value)).count() as u64);
            counted += count;
        });
        assert_eq!(counted, pairs().count() as u64);
    }

    fn check_series(&self) {
        for (index, shard) in self.indexes.iter().zip(SHARDS) {
            for ordinal in 0..self.next_ordinal {
                let want = self.model.get(&(shard, ordinal));
                let want = want.map(|labels| {
                    (labels.clone(), SeriesKey::new(labels.metric_name(), Fingerprint(ordinal.into())))
                });
                assert_eq!(index.get(ordinal).map(|series| (series.labels(), series.key())), want);
            }
            let want =
                self.model.iter().filter(|((own, _), labels)| *own == shard && labels.metric_name() == "x");
            let counted =
                index.tenant(&demo()).map_or(0, |own| own.count_metric("x", &RoaringBitmap::new()).0);
            assert_eq!(counted, want.count() as u64);
        }
    }
}

fn label_set() -> impl Strategy<Value = Labels> {
    let name = proptest::sample::select(vec!["a", "b", "__name__"]);
    let pairs = proptest::collection::btree_map(name, "[xyz]{1,3}", 0..4);
    pairs.prop_map(|pairs| {
        Labels::from_pairs(pairs.iter().map(|(name, value)| (*name, &**value))).expect("valid")
    })
}

fn matcher() -> impl Strategy<Value = Matcher> {
    let op =
        proptest::sample::select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
    let value = proptest::sample::select(vec![
        "", "x", "xy", "x|yy|zz", "x.*", ".+", ".*", "(x|)", "x|", "[^x]", "y.*z",
    ]);
    ("[abc]", op, value).prop_map(|(name, op, value)| Matcher::new(&name, op, value).expect("valid"))
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds each label set so many times.
    Add(Vec<(usize, Labels)>, usize),
    /// Removes the ordinals whose remainder has a bit in this mask.
    Remove(u8),
    Restart(Labels),
}

fn step() -> impl Strategy<Value = Step> {
    let series = proptest::collection::vec((0..SHARDS.len(), label_set()), 0..30);
    prop_oneof![
        3 => (series, prop_oneof![6 => Just(1), 1 => Just(70)]).prop_map(|(series, times)| Step::Add(series, times)),
        2 => any::<u8>().prop_map(Step::Remove),
        1 => label_set().prop_map(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn searches_equal_a_scan(
        steps in proptest::collection::vec(step(), 1..7),
        selectors in proptest::collection::vec(proptest::collection::vec(matcher(), 0..4), 4),
    ) {
        let mut node = Node::new();
        for step in steps {
            match step {
                Step::Add(series, times) => {
                    series.iter().cycle().take(times * series.len()).for_each(|(shard, labels)| _ = node.add(*shard, labels));
                }
                Step::Remove(mask) => node.remove(|ordinal| mask >> (ordinal % 8) & 1 == 1),
                Step::Restart(late) => node.restart(&late),
            }
            node.check_series();
            for matchers in &selectors {
                [&SHARDS[..], &SHARDS[1..], &SHARDS[..1]].into_iter().for_each(|shards| node.check(shards, matchers));
            }
        }

        node.remove(|_| true);
        prop_assert_eq!(node.tables.bytes(), 0);
    }
}

#[test]
fn slots_and_pairs_are_reused_only_after_earlier_readings() {
    let mut node = Node::new();
    node.add(0, &labels(&[("old", "1")]));
    let reading = node.table().reading();
    let found = reading.search(&SHARDS, &[]).expect("searched");
    let slot_of = |node: &Node, ordinal| node.indexes[1].slots([ordinal]).next().expect("it is there");

    node.remove(|_| true);
    let during = node.add(1, &labels(&[("new", "2")]));
    assert!(!found.contains(slot_of(&node, during)));
    assert_eq!(node.table().labels(found.min().expect("one")), labels(&[("old", "1")]));

    drop(reading);
    let _later = node.table().reading();
    let after = node.add(1, &labels(&[("new", "3")]));
    assert!(found.contains(slot_of(&node, after)));
}

#[test]
fn a_host_may_have_several_instances() {
    for (instance, host) in [
        ("web-1:9100", "web-1"),
        ("web-1", "web-1"),
        ("[::1]:9100", "[::1]"),
        ("fe80::1", "fe80::1"),
        ("http://web:x", "http://web:x"),
    ] {
        assert_eq!(host_of(instance), host);
    }

    let mut node = Node::new();
    node.add(0, &labels(&[("instance", "a:1"), ("n", "1")]));
    node.add(1, &labels(&[("instance", "a:2")]));
    node.restart(&labels(&[("instance", "b:1")]));
    assert_eq!((node.table().hosts_without("a"), node.table().hosts_without("b")), (None, Some(1)));
    node.remove(|ordinal| ordinal == 0);
    assert_eq!(node.table().hosts_without("a"), None);
    node.remove(|_| true);
    assert_eq!(node.table().hosts_without("a"), Some(0));
}
