//! Tests totals against a model of the stored samples and the journal, with leader changes at any step.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

const T0: i64 = 1_800_000_000_000;
const CLIENT: DeltaContext = DeltaContext { source: DeltaSource::Client, earliest_ms: 0 };

fn delta(start_ms: i64, time_ms: i64, value: f64) -> Point {
    Point { start_ms, temporality: Temporality::Delta(0), ..Point::float(time_ms, value) }
}

/// How far a request gets before its leader is replaced.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Crash {
    Never,
    BeforeJournal,
    BeforeSamples,
    AfterSamples,
}

#[derive(Default)]
struct Cluster {
    samples: BTreeMap<i64, f64>,
    journal: Vec<JournalRecord>,
    leader: Option<Total>,
}

impl Cluster {
    fn send(&mut self, deltas: &[Point], context: DeltaContext, crash: Crash) -> Vec<DeltaOutcome> {
        let stored: Vec<_> =
            self.samples.iter().map(|(time, value)| (*time, PointValue::Float(*value))).collect();
        let mut total = self.leader.take().unwrap_or_else(|| Total::recover(&stored, &self.journal, T0));
        let mut unwritten = Vec::new();
        let outcomes = deltas.iter().map(|delta| total.add(delta.clone(), context, &mut unwritten)).collect();
        for sample in unwritten.iter().filter(|_| crash != Crash::BeforeJournal) {
            self.journal.extend(sample.needs_record.then(|| sample.record.clone()));
            if crash != Crash::BeforeSamples {
                assert_eq!(self.samples.insert(sample.record.time_ms, sample.value.sum()), None);
            }
        }
        self.leader = (crash == Crash::Never).then_some(total);
        outcomes
    }

    fn stored(&self) -> Vec<(i64, f64)> {
        self.samples.iter().map(|(time, value)| (time - T0, *value)).collect()
    }
}

/// Deltas that differ in at least one field, on a coarse grid so that many share a timestamp and a value.
fn distinct_deltas() -> impl Strategy<Value = Vec<Point>> {
    let time = (0..8_i64, 0..3_i64).prop_map(|(slot, ms)| T0 + slot * 85_000 + ms);
    let fields = (time, prop::sample::select(vec![10_000, 85_000, 200_000]), -2..4_i32, 0..3_u64);
    (prop::collection::btree_set(fields, 1..30), any::<[bool; 2]>()).prop_map(
        |(fields, [has_start, is_relabeled])| {
            let fields: BTreeSet<_> = fields
                .into_iter()
                .map(|(time, length, value, origin)| {
                    (
                        if has_start { time - length } else { 0 },
                        time,
                        value,
                        if is_relabeled { origin << 1 | Point::RELABELED } else { 2 },
                    )
                })
                .collect();
            let point =
                |(start, time, value, origin)| Point { origin, ..delta(start, time, f64::from(value)) };
            fields.into_iter().map(point).collect()
        },
    )
}

fn crash() -> impl Strategy<Value = Crash> {
    prop_oneof![4 => Just(Crash::Never), 1 => Just(Crash::BeforeJournal), 1 => Just(Crash::BeforeSamples), 2 => Just(Crash::AfterSamples)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn a_total_starts_at_zero_and_ends_at_the_sum_of_its_deltas(
        deltas in distinct_deltas().prop_shuffle(),
        requests in prop::collection::vec((prop::collection::vec(any::<prop::sample::Index>(), 1..5), crash()), 0..60),
    ) {
        let mut cluster = Cluster::default();
        for (chosen, crash) in requests {
            let request: Vec<Point> = chosen.iter().map(|index| index.get(&deltas).clone()).collect();
            cluster.send(&request, CLIENT, crash);
        }
        for outcome in cluster.send(&deltas, CLIENT, Crash::AfterSamples) {
            prop_assert!(matches!(outcome, DeltaOutcome::Added | DeltaOutcome::Repeated), "{outcome:?}");
        }
        let values: Vec<f64> = cluster.samples.values().copied().collect();
        let added: Vec<f64> = deltas.iter().filter_map(|delta| delta.value.as_ref()).map(PointValue::sum).collect();
        prop_assert_eq!((values[0], values[values.len() - 1]), (0.0, added.iter().sum()));
        prop_assert!(values.is_sorted() || added.iter().any(|value| *value < 0.0));
    }
}

#[test]
fn deltas_in_order_need_no_journal_and_gaps_get_a_baseline() {
    let mut cluster = Cluster::default();
    for (start, end) in [(0, 10), (10, 20), (900, 910)] {
        let delta = delta(T0 + start * 1000, T0 + end * 1000, 0.5);
        assert_eq!(
            cluster.send(std::slice::from_ref(&delta), CLIENT, Crash::AfterSamples),
            [DeltaOutcome::Added]
        );
        assert_eq!(cluster.send(&[delta], CLIENT, Crash::Never), [DeltaOutcome::Repeated]);
    }
    cluster.send(&[delta(0, T0 + 970_000, 1.0), delta(0, T0 + 2_000_000, 1.0)], CLIENT, Crash::Never);
    let expected = [
        (0, 0.0),
        (10_000, 0.5),
        (20_000, 1.0),
        (900_000, 1.0),
        (910_000, 1.5),
        (970_000, 2.5),
        (1_999_000, 2.5),
        (2_000_000, 3.5),
    ];
    assert_eq!((cluster.stored(), cluster.journal.len()), (expected.to_vec(), 0));
}

#[test]
fn a_delta_before_the_window_is_rejected() {
    for crash in [Crash::Never, Crash::AfterSamples] {
        let mut cluster = Cluster::default();
        cluster.send(&[delta(0, T0 + WINDOW_MS, 1.0)], CLIENT, crash);
        let outcomes = cluster.send(&[delta(0, T0 - 1, 2.0), delta(0, T0, 2.0)], CLIENT, Crash::Never);
        assert_eq!(outcomes, [DeltaOutcome::Rejected(TOO_OLD), DeltaOutcome::Added]);
    }
}

#[test]
fn a_late_delta_is_rejected_if_its_record_may_have_expired() {
    let (mut cluster, old_ms) = (Cluster::default(), T0 - 2 * JOURNAL_RETENTION_MS);
    let deltas = [delta(0, old_ms, 1.0), delta(0, old_ms - 5000, 2.0)];
    for delta in deltas.chunks(1) {
        assert_eq!(cluster.send(delta, CLIENT, Crash::Never), [DeltaOutcome::Added]);
    }
    (cluster.leader, cluster.journal) = (None, Vec::new());
    let outcomes = cluster.send(&deltas, CLIENT, Crash::Never);
    assert_eq!(outcomes, [DeltaOutcome::Repeated, DeltaOutcome::Rejected(TOO_OLD)]);
}

#[test]
fn new_buckets_restart_a_total_at_zero() {
    let mut cluster = Cluster::default();
    let other = |delta| Point { temporality: Temporality::Delta(7), ..delta };
    let deltas = [delta(T0, T0 + 10, 5.0), other(delta(T0 + 10, T0 + 20, 9.0)), delta(T0, T0 + 15, 1.0)];
    assert!(matches!(cluster.send(&deltas, CLIENT, Crash::Never)[2], DeltaOutcome::Rejected(_)));
    assert_eq!(cluster.stored(), [(0, 0.0), (10, 5.0), (11, 0.0), (20, 9.0)]);
}

#[test]
fn a_listener_resends_only_deltas_that_are_certainly_missing() {
    let (mut cluster, delta) = (Cluster::default(), [delta(T0 - 1, T0, 1.0)]);
    let [one, other] = [1, 2].map(|number| DeltaContext { source: DeltaSource::Listener(number), ..CLIENT });
    assert_eq!(cluster.send(&delta, one, Crash::Never), [DeltaOutcome::Added]);
    assert_eq!(cluster.send(&delta, other, Crash::Never), [DeltaOutcome::Late]);
    assert_eq!(cluster.send(&delta, one, Crash::AfterSamples), [DeltaOutcome::Repeated]);
    assert_eq!(cluster.send(&delta, one, Crash::Never), [DeltaOutcome::Repeated]);
    assert_eq!((cluster.stored(), cluster.journal.len()), (vec![(-1000, 0.0), (0, 1.0)], 0));
}
