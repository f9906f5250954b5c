//! Tests of the limits and the rows of exemplars and metadata.

use super::*;
use proptest::prelude::*;
use proptest::sample::Index;

const SHARD: ShardId = ShardId(7);
const LIMITS: AuxiliaryLimits =
    AuxiliaryLimits { exemplars: 10, metrics: 3, exemplar_bytes: u64::MAX, metadata_bytes: u64::MAX };

fn tenant() -> TenantId {
    TenantId::new("demo").expect("valid")
}

fn exemplar(time: i64, value: u8) -> Exemplar {
    let labels = Labels::from_pairs([("id", value.to_string().as_str())]).expect("valid");
    Exemplar { timestamp: TimestampMs(time), value: f64::from(value), labels }
}

fn series(number: u8) -> (Fingerprint, Labels) {
    let labels = Labels::from_pairs([("n", number.to_string().as_str())]).expect("valid");
    (Fingerprint::of(&tenant(), labels.as_encoded()), labels)
}

fn add(auxiliary: &mut AuxiliaryStore, number: u8, exemplar: Exemplar) -> u64 {
    let (fingerprint, labels) = series(number);
    let mut dropped = DropCounts::default();
    auxiliary.add_exemplar(&tenant(), (fingerprint, &labels), exemplar, LIMITS, &mut dropped);
    dropped.exemplars
}

fn all(auxiliary: &AuxiliaryStore) -> Vec<SeriesExemplars> {
    let everything = (TimestampMs(i64::MIN), TimestampMs(i64::MAX));
    let mut found = auxiliary.exemplars(&tenant(), &[], everything);
    found.sort_by(|a, b| a.labels.cmp(&b.labels));
    found
}

fn metadata(metric: &str, help: &str) -> MetricMetadata {
    MetricMetadata {
        metric: metric.into(),
        kind: MetricType::Counter,
        help: help.into(),
        unit: String::new(),
    }
}

fn reopened(rows: &[AuxiliaryRow]) -> AuxiliaryStore {
    let mut auxiliary = AuxiliaryStore::default();
    for AuxiliaryRow { key, value, .. } in rows {
        let key = RowKey::read(key).expect("own key");
        assert_eq!(key.shard, SHARD);
        auxiliary.restore(&key, value.as_ref().expect("a row that is there")).expect("own row");
    }
    auxiliary
}

proptest! {
    /// The newest exemplars are kept regardless of order and repetition, and the rows contain all of
    /// them.
    #[test]
    fn order_and_repetition_make_no_difference(
        input in proptest::collection::vec((0_u8..4, 0_i64..12, 0_u8..3), 0..40),
        shuffled in proptest::collection::vec(any::<Index>(), 0..40),
    ) {
        let mut auxiliary = AuxiliaryStore::default();
        let mut again = AuxiliaryStore::default();
        for (number, time, value) in &input {
            add(&mut auxiliary, *number, exemplar(*time, *value));
        }
        for index in shuffled.iter().filter(|_| !input.is_empty()) {
            let (number, time, value) = input[index.index(input.len())];
            add(&mut again, number, exemplar(time, value));
        }
        for (number, time, value) in input.iter().rev() {
            add(&mut again, *number, exemplar(*time, *value));
        }
        let kept: usize = all(&auxiliary).iter().map(|series| series.exemplars.len()).sum();
        let different: BTreeSet<_> = input.iter().collect();
        prop_assert_eq!(kept, different.len().min(LIMITS.exemplars));
        prop_assert_eq!(all(&auxiliary), all(&again));
        let times = all(&auxiliary).into_iter().flat_map(|s| s.exemplars).map(|e| e.timestamp.0);
        let mut times: Vec<i64> = times.collect();
        times.sort_unstable();
        let mut newest: Vec<i64> = different.iter().map(|(_, time, _)| *time).collect();
        newest.sort_unstable();
        prop_assert_eq!(times, newest.split_off(newest.len() - kept));

        let rows: Vec<AuxiliaryRow> =
            auxiliary.take_changed(SHARD).into_iter().filter(|row| row.value.is_some()).collect();
        prop_assert!(!auxiliary.is_changed());
        prop_assert_eq!(all(&reopened(&rows)), all(&auxiliary));
    }

    #[test]
    fn corrupt_rows_are_rejected_or_decoded(
        kind in prop_oneof![Just(b'e'), Just(b'm'), any::<u8>()],
        name in proptest::collection::vec(any::<u8>(), 0..20),
        value in proptest::collection::vec(any::<u8>(), 0..60),
    ) {
        let key = [&[kind, 0, 7], b"demo\0".as_slice(), &name].concat();
        if let Some(key) = RowKey::read(&key) {
            let _ = AuxiliaryStore::default().restore(&key, &value);
        }
        let _ = RowKey::read(&name);
    }
}

#[test]
fn a_busy_series_drops_its_own_oldest() {
    let limits = AuxiliaryLimits { exemplars: usize::MAX, metrics: 1, ..LIMITS };
    let mut auxiliary = AuxiliaryStore::default();
    let mut dropped = DropCounts::default();
    let (fingerprint, labels) = series(1);
    for time in 0..600 {
        let exemplar = exemplar(time, 1);
        auxiliary.add_exemplar(&tenant(), (fingerprint, &labels), exemplar, limits, &mut dropped);
    }
    let kept = &all(&auxiliary)[0].exemplars;
    assert_eq!((kept.len(), dropped.exemplars), (512, 88));
    assert_eq!(kept[0].timestamp, TimestampMs(88));
}

#[test]
fn deleted_exemplars_are_removed_with_their_rows() {
    let mut auxiliary = AuxiliaryStore::default();
    for (number, time) in [(1, 1), (1, 5), (2, 5), (3, 2)] {
        add(&mut auxiliary, number, exemplar(time, 0));
    }
    auxiliary.take_changed(SHARD);
    let not_3 = Matcher::new("n", saturn_model::MatchOp::NotEqual, "3").expect("valid");
    let selection = Selection {
        tenant: tenant(),
        matchers: vec![not_3],
        start: TimestampMs(2),
        end: TimestampMs(9),
        windows: None,
    };
    auxiliary.delete_exemplars(&selection);
    let left = |auxiliary: &AuxiliaryStore| -> Vec<(String, i64)> {
        let left = all(auxiliary);
        left.iter().flat_map(|s| s.exemplars.iter().map(|e| (s.labels.to_string(), e.timestamp.0))).collect()
    };
    assert_eq!(left(&auxiliary), [("{n=\"1\"}".into(), 1), ("{n=\"3\"}".into(), 2)]);
    let rows = auxiliary.take_changed(SHARD);
    assert_eq!(rows.iter().filter(|row| row.value.is_none()).count(), 1);
    assert_eq!(rows.len(), 2);
    auxiliary.mark_changed(&rows);
    assert!(auxiliary.is_changed());
    // The count is right: ten exemplars fit, minus the two that remain.
    let dropped: u64 = (10..20).map(|time| add(&mut auxiliary, 4, exemplar(time, 0))).sum();
    assert_eq!(dropped, 2);
}

#[test]
fn metadata_is_bounded_by_metrics_and_the_newest_comes_first() {
    let mut auxiliary = AuxiliaryStore::default();
    let mut dropped = DropCounts::default();
    for (metric, help) in [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("d", "1"), ("a", "1")] {
        auxiliary.add_metadata(&tenant(), metadata(metric, help), LIMITS, &mut dropped);
    }
    assert_eq!(dropped.metadata, 1);
    let helps = |auxiliary: &AuxiliaryStore, metric| -> Vec<String> {
        auxiliary.metadata(&tenant(), Some(metric), 9).0.into_iter().map(|known| known.help).collect()
    };
    assert_eq!(helps(&auxiliary, "a"), ["1", "2"]);
    for help in 0..20 {
        auxiliary.add_metadata(&tenant(), metadata("a", &help.to_string()), LIMITS, &mut dropped);
    }
    assert_eq!(helps(&auxiliary, "a")[..2], ["19", "18"]);
    assert_eq!(helps(&auxiliary, "a").len(), METADATA_PER_METRIC_MAX);
    let (some, more) = auxiliary.metadata(&tenant(), None, 2);
    assert_eq!((some.len(), more), (METADATA_PER_METRIC_MAX + 1, true));
    assert!(auxiliary.has_metadata(&tenant(), &metadata("b", "1")));
    let rows = auxiliary.take_changed(SHARD);
    let reopened = reopened(&rows);
    assert_eq!(reopened.metadata(&tenant(), None, 9), auxiliary.metadata(&tenant(), None, 9));
}

#[test]
fn a_tenant_with_long_labels_leaves_memory_to_the_others() {
    let limits =
        AuxiliaryLimits { exemplars: 1000, metrics: 1000, exemplar_bytes: 80_000, metadata_bytes: 80_000 };
    let mut store = AuxiliaryStore::default();
    let mut dropped = DropCounts::default();
    let [large, small] = ["large", "small"].map(|name| TenantId::new(name).expect("valid"));
    for (tenant, length, count) in [(&large, 8000, 100), (&small, 10, 5)] {
        for number in 0..count {
            let text = format!("{number:length$}");
            let labels = Labels::from_pairs([("a", text.as_str())]).expect("valid");
            let exemplar = Exemplar { timestamp: TimestampMs(number), value: 1.0, labels: Labels::empty() };
            let series = Fingerprint::of(tenant, labels.as_encoded());
            store.add_exemplar(tenant, (series, &labels), exemplar, limits, &mut dropped);
            let metadata = MetricMetadata {
                metric: format!("m{number}"),
                kind: MetricType::Gauge,
                help: text,
                unit: String::new(),
            };
            store.add_metadata(tenant, metadata, limits, &mut dropped);
        }
    }

    let counts = [&large, &small]
        .map(|tenant| [store.tenants[tenant].exemplars, store.tenants[tenant].metadata.len()]);
    assert_eq!(counts, [[9, 10], [5, 5]]);
    for tenant in [large, small] {
        store.delete_metadata(&tenant);
        let [start, end] = [0, 100].map(TimestampMs);
        store.delete_exemplars(&Selection { tenant, matchers: Vec::new(), start, end, windows: None });
    }
    assert_eq!(store.sizes, Sizes::default());
}
