//! Compares standing plans with ordinary executions, while series come and go.

use std::collections::BTreeMap;

use saturn_model::{Fingerprint, Labels, SeriesColumns, TenantId};

use super::*;
use crate::eval::base::row::ABSENT;
use crate::promqltest::TestStore;
use crate::{Execution, Queryable, Scanner, Value, evaluate, parse};

const STEP_MS: i64 = 15_000;
const STEPS: i64 = 60;

const QUERIES: [&str; 32] = [
    "a",
    "a offset 30s",
    "rate(a[1m]) > 0.1",
    "last_over_time(a[1m]) + 1",
    "quantile_over_time(1 / 2, a[1m])",
    "2 - a",
    "3 > bool a",
    "3 > a",
    "sum by (pod) (a)",
    "avg without (part) (a) * -2",
    "count(a > 2) or vector(0)",
    "stdvar by (part) (a)",
    "topk by (pod) (1, a)",
    "bottomk(3, max by (pod) (a))",
    "quantile(0.5, a)",
    "limitk(2, a)",
    "a and on (pod) b > 2",
    "a unless ignoring (part, node) b",
    "a > 3 or on (pod) b",
    "a{pod='1'} * on (pod) group_left (node) topk by (pod) (1, b)",
    "a * on (pod) group_left (node) topk by (pod) (1, b)",
    "max by (pod) (b) > on (pod) group_right a",
    "max by (pod) (b) >= bool on (pod) group_right a",
    "sum by (pod) (a) / sum by (pod) (b)",
    "label_replace(a, 'name', 'p$1', 'pod', '([12])')",
    "label_join(sum by (pod, part) (a), 'both', '-', 'pod', 'part')",
    "abs(a - time()) > scalar(count(b))",
    "absent(a{pod='1', part='1'})",
    // These fail at some times.
    "a * on (pod) group_left b",
    "a + on (pod) max by (pod) (b)",
    "label_replace(a, 'part', '', '', '')",
    "rate({pod='1', part=''}[1m]) + -max(a) * 0",
];

/// Series with short lives, gaps, ties and NaN.
fn store(seed: u64) -> TestStore {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut store = TestStore::default();
    for (name, label) in [("a", "part"), ("b", "node"), ("c", "node")] {
        for number in 0..12 {
            let [pod, own] = [number / 3, number % 3].map(|number: u8| number.to_string());
            let labels =
                Labels::from_pairs([("__name__", name), ("pod", &pod), (label, &own)]).expect("valid");
            let first = random.i64(0..STEPS);
            let steps = first..first + random.i64(5..40);
            let value = |random: &mut fastrand::Rng| {
                [0.0, 1.0, 2.0, 3.0, 4.0, 8.0, f64::NAN, ABSENT][random.usize(..8)]
            };
            store.insert(labels, steps.map(|step| (step * STEP_MS, value(&mut random))).collect());
        }
    }
    store
}

/// A source that counts its work, and gives only the labels that a scan asks for.
struct Source {
    store: TestStore,
    plans: Arc<StandingPlans>,
    scans: usize,
    labeled_series: usize,
}

impl Source {
    fn new(store: TestStore, memory: &MemoryPool) -> Self {
        let plans = Arc::new(StandingPlans::new([memory.clone(), MemoryPool::unlimited()]));
        Self { store, plans, scans: 0, labeled_series: 0 }
    }

    fn run(&mut self, query: &str, step: i64) -> Result<Value, EvalError> {
        let expr = Arc::new(parse(query).expect(query));
        let execution =
            Execution::standing(expr, params(step), MemoryPool::unlimited(), (&self.plans, query))?;
        let read = |request: &SelectorRequest, scan: &Arc<Scan>| {
            self.scans += 1;
            let mut all = ScanResult::new(scan);
            for some in self.store.select(request)?.chunks(300) {
                let mut scanner = Scanner::new(scan);
                for series in some {
                    let fingerprint =
                        Fingerprint::of(&TenantId::new("t").expect("valid"), series.labels.as_encoded());
                    let has_labels = scan.needed_labels().is_none() || scan.lacks_labels_of(fingerprint);
                    self.labeled_series += usize::from(has_labels);
                    let labels = series.labels.filter(|_| has_labels);
                    scanner.identify(fingerprint);
                    scanner.add(&SeriesColumns { labels, ..series.clone() }, &|| false)?;
                }
                all.merge(scanner.take(&|| false)?, &|| false)?;
            }
            Ok(all)
        };
        Ok(execution.run(read, &|| false)?.value)
    }

    fn run_ordinarily(&self, query: &str, step: i64) -> Result<Value, EvalError> {
        Ok(evaluate(&parse(query).expect(query), &params(step), &self.store, &|| false)?.value)
    }
}

fn params(step: i64) -> EvalParams {
    EvalParams { ignores_order: true, ..EvalParams::instant(TimestampMs(step * STEP_MS)) }
}

fn described(outcome: Result<Value, EvalError>) -> Option<BTreeMap<Labels, String>> {
    let Value::Vector(samples) = outcome.ok()? else { panic!("not a vector") };
    Some(samples.into_iter().map(|sample| (sample.labels, format!("{:.9?}", sample.value))).collect())
}

#[test]
fn plans_give_the_results_of_ordinary_executions_and_fail_when_those_do() {
    for seed in 0..8 {
        // A failure frees the plans of all queries, so those that can fail have their own.
        for queries in [&QUERIES[..28]].into_iter().chain(QUERIES[28..].chunks(1)) {
            let mut source = Source::new(store(seed), &MemoryPool::unlimited());
            for step in 0..2 * STEPS {
                for query in queries {
                    let expected = described(source.run_ordinarily(query, step));
                    assert_eq!(
                        described(source.run(query, step)),
                        expected,
                        "{query} at {step}, seed {seed}"
                    );
                }
            }
        }
    }
}

/// Each of these series has one sample and then ends, and `per_step` begin at each step.
fn churn(per_step: i64) -> TestStore {
    let mut store = TestStore::default();
    for number in 0..per_step * STEPS {
        let labels = Labels::from_pairs([("__name__", "a"), ("pod", &number.to_string())]).expect("valid");
        let time_ms = number / per_step * STEP_MS;
        store.insert(labels, [(time_ms, crate::go_compat::to_float(number)), (time_ms + 1, ABSENT)].into());
    }
    store
}

#[test]
fn equal_subexpressions_are_read_once_in_a_round_and_labels_once_at_all() {
    let mut source = Source::new(churn(600), &MemoryPool::unlimited());
    for query in ["sum(a)", "count((a)) + sum(a)", "a"] {
        assert_eq!(described(source.run(query, 0)), described(source.run_ordinarily(query, 0)));
    }
    assert_eq!([source.scans, source.labeled_series], [1, 600]);

    source.plans.forget_values();
    source.run("sum(a)", 0).expect("succeeds");
    source.run("sum(a)", 1).expect("succeeds");
    assert_eq!([source.scans, source.labeled_series], [3, 1200]);
}

#[test]
fn a_plan_knows_which_series_it_may_read() {
    let mut source = Source::new(churn(2), &MemoryPool::unlimited());
    let query = "a{pod=~'0|9'} > 5";
    let labels = |pod| Labels::from_pairs([("__name__", "a"), ("pod", pod)]).expect("valid");
    let series = |pod| Fingerprint::of(&TenantId::new("t").expect("valid"), labels(pod).as_encoded());
    let plans = Arc::clone(&source.plans);
    let may_read = |known, new| plans.may_read(query, &|other| other == series(known), &[&labels(new)]);
    assert!(may_read("1", "8"));

    source.run(query, 0).expect("succeeds");
    assert_eq!([may_read("1", "8"), may_read("0", "8"), may_read("1", "9")], [false, true, true]);
}

#[test]
fn ended_series_are_forgotten_and_memory_is_limited() {
    let memory = MemoryPool::unlimited();
    let mut source = Source::new(churn(100), &memory);
    let sizes = Vec::from_iter((0..STEPS).map(|step| {
        source.run("count_over_time(a[1s])", step).expect("succeeds");
        memory.reserved()
    }));
    assert!(sizes[0] > 0 && sizes.iter().all(|size| *size < 6 * sizes[0]), "{sizes:?}");

    source.plans.clear();
    memory.set_bytes_max(sizes[0] / 2);
    assert!(matches!(source.run("a", 0), Err(EvalError::OutOfMemory { .. })));
    assert_eq!(memory.reserved(), 0);
}

#[test]
fn unsupported_queries_fail_and_leave_the_other_plans() {
    let memory = MemoryPool::unlimited();
    let mut source = Source::new(churn(1), &memory);
    source.run("a", 0).expect("succeeds");
    for query in
        ["timestamp(a)", "absent_over_time(a[1m])", "rate(a[2d])", "max_over_time(a[1m:])", "info(a)"]
    {
        assert!(source.run(query, 0).is_err() && memory.reserved() > 0, "{query}");
    }

    let histograms = [(0, saturn_model::Histogram::default())].into();
    source.store.insert_histograms(Labels::from_pairs([("__name__", "h")]).expect("valid"), histograms);
    assert!(source.run("h", 0).is_err());
}
