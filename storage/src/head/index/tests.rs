//! Tests of the head index: postings match a full scan, and removing series frees memory.

use super::*;
use proptest::prelude::*;
use saturn_model::MatchOp;

fn demo() -> TenantId {
    TenantId::new("demo").expect("valid")
}

fn labels(set: &[(String, String)]) -> Labels {
    Labels::from_pairs(set.iter().map(|(n, v)| (n.as_str(), v.as_str()))).expect("valid")
}

fn index(sets: &[Vec<(String, String)>]) -> Index {
    let mut index = Index::default();
    let tenant = index.tenant_position(&demo());
    for (set, ordinal) in sets.iter().zip(0..) {
        index.add(tenant, ordinal, Fingerprint(u128::from(ordinal)), &labels(set));
    }
    index
}

fn label_set() -> impl Strategy<Value = Vec<(String, String)>> {
    let name = proptest::sample::select(vec!["a", "b", "__name__"]).prop_map(str::to_owned);
    proptest::collection::btree_map(name, "[xyz]{1,2}", 0..4).prop_map(|m| m.into_iter().collect())
}

fn matcher() -> impl Strategy<Value = Matcher> {
    let op =
        proptest::sample::select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
    let value = proptest::sample::select(vec![
        "", "x", "xy", "x|yy|zz", "x.*", ".+", ".*", "(x|)", "x|", "[^x]", "y.*z",
    ]);
    ("[abc]", op, value).prop_map(|(name, op, value)| Matcher::new(&name, op, value).expect("valid"))
}

proptest! {
    #[test]
    fn postings_equal_a_scan(
        sets in proptest::collection::vec(label_set(), 0..12),
        // 600 exceeds the number of candidates that are checked individually.
        many in prop_oneof![3 => Just(1_usize), 1 => Just(600)],
        removed in proptest::collection::btree_set(0..12_u32, 0..6),
        more in proptest::collection::vec(label_set(), 0..4),
        matchers in proptest::collection::vec(proptest::collection::vec(matcher(), 0..4), 4),
    ) {
        let mut sets: Vec<Option<Vec<(String, String)>>> = sets.iter().cycle().take(sets.len() * many).cloned().map(Some).collect();
        let mut index = index(&sets.iter().flatten().cloned().collect::<Vec<_>>());
        for round in 0..2 {
            for matchers in &matchers {
                let matches = |set: &Vec<(String, String)>| {
                    let labels = labels(set);
                    matchers.iter().all(|m| m.matches(labels.get(m.name()).unwrap_or("")))
                };
                let want: Vec<u32> = sets.iter().zip(0..)
                    .filter(|(set, _)| set.as_ref().is_some_and(matches)).map(|(_, ordinal)| ordinal).collect();
                let locked = RwLock::new(index);
                let got: Vec<u32> = Index::matching(&locked, &demo(), matchers).unwrap().into_iter().collect();
                index = locked.into_inner();
                prop_assert_eq!(got, want, "{:?}", matchers);
            }
            for (set, ordinal) in sets.iter().zip(0..) {
                let found = index.get(ordinal).map(|series| (series.labels(), series.fingerprint(), series.key()));
                let fingerprint = Fingerprint(u128::from(ordinal));
                let want = set.as_ref().map(|set| labels(set)).map(|labels| {
                    let key = SeriesKey::new(labels.metric_name(), fingerprint);
                    (labels, fingerprint, key)
                });
                prop_assert_eq!(found, want);
            }
            if round == 1 {
                break;
            }
            let removed: RoaringBitmap = removed.iter().copied().filter(|o| (*o as usize) < sets.len()).collect();
            index.remove(&removed);
            removed.iter().for_each(|ordinal| sets[ordinal as usize] = None);
            index.optimize();
            for set in &more {
                let ordinal = u32::try_from(sets.len()).expect("small");
                index.add(0, ordinal, Fingerprint(u128::from(ordinal)), &labels(set));
                sets.push(Some(set.clone()));
            }
        }
        let all_series = index.ordinals().clone();
        index.remove(&all_series);
        prop_assert_eq!(index.dictionary.bytes(), 0);
    }
}

#[test]
fn names_and_values_of_some_series() {
    let pair = |n: &str, v: &str| (n.to_owned(), v.to_owned());
    let index = index(&[vec![pair("a", "1"), pair("b", "2")], vec![pair("a", "3")]]);
    let tenant = &index.tenants[0];
    let names = |series: &[u32]| {
        let mut names = Strings::default();
        index.names_of(&tenant.tenant, &series.iter().copied().collect(), &mut names);
        names.sort();
        names.into_iter().collect::<String>()
    };
    assert_eq!((names(&[1]), names(&[0]), names(&[0, 1])), ("a".into(), "ab".into(), "ab".into()));
    let mut open = tenant.symbols.values("a");
    let mut found = Strings::default();
    tenant.move_values(&RoaringBitmap::from_iter([1]), &mut open, &mut found);
    assert_eq!((open.len(), found), (1, Strings::from_iter(["3".to_owned()])));
    assert!(tenant.symbols.values("c").is_empty());
}
