//! Tests that streaming changes no result, and bounds the samples that a query holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use saturn_model::{Labels, MemoryPool, STALE_NAN_BITS, SeriesColumns, TimestampMs};
use saturn_promql::promqltest::{Strategy, TestStore};
use saturn_promql::{EvalError, EvalParams, Execution, Scan, Scanner, SelectorRequest, evaluate, parse};

use crate::properties::{cells, columns, same};

const MINUTE: i64 = 60_000;

fn minutes(count: i64) -> EvalParams {
    EvalParams::range(TimestampMs(0), TimestampMs(count * MINUTE), MINUTE)
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).expect("distinct names")
}

/// Three metrics whose series come and go. Each `x` and `y` has a first and then a second `z`.
fn churning_store(random: &mut Rng) -> TestStore {
    let mut store = TestStore::default();
    for name in ["a", "b", "c"] {
        for (x, y) in [("1", "1"), ("1", "2"), ("2", "1"), ("2", ""), ("3", "3")] {
            let change = random.i64(5..35);
            for (z, life) in [("1", random.i64(0..change)..change), ("2", change..random.i64(change..40))] {
                let mut samples = BTreeMap::from([(life.end * MINUTE, f64::from_bits(STALE_NAN_BITS))]);
                samples.extend(life.map(|minute| (minute * MINUTE, random.f64())));
                let unit = if random.u8(..) == 0 { "s" } else { "" };
                store.insert(
                    labels(&[("__name__", name), ("__unit__", unit), ("x", x), ("y", y), ("z", z)]),
                    samples,
                );
            }
        }
    }
    store
}

/// Expands a template, in which each upper-case letter stands for a random part.
fn expand(template: &str, depth: usize, random: &mut Rng) -> String {
    let mut text = String::new();
    for letter in template.chars() {
        let choices: &[&str] = match letter {
            'L' => &["x", "y", "z", "x, y", "x, y, z", ""],
            'M' => &["", "", r#"x="1""#, r#"y!="1""#, r#"z="2""#, r#"x=~"2|3""#],
            'S' => &["a{M}", "b{M}", "c{M}", "a{M}", "b{M}", r#"{__name__=~"a|b", M}"#],
            'G' => &["by (L)", "without (L)"],
            'O' => &["+", "*", "/", "> bool", "<"],
            'E' if depth == 0 => {
                &["S", "S", "sum_over_time(S[2m])", "topk G (2, S)", "limitk G (1, S)", "S @ 900"]
            }
            'E' => &[
                "E",
                "(-E)",
                "(E > 0.5)",
                "(2 * E)",
                "sum G (E)",
                "max G (E)",
                "avg G (E)",
                "count G (E)",
                "absent(E)",
                "quantile G (0.5, E)",
                "(E * scalar(max(E)))",
                "max_over_time((E)[3m:1m])",
                r#"label_replace(E, "z", "$1", "y", "(.*)")"#,
                r#"label_join(E, "y", "", "x", "y")"#,
                "(E and on (L) E)",
                "(E unless ignoring (L) E)",
                "(E or on (L) E)",
                "(E O E)",
                "(E O on (x, y) E)",
                "(E O on (x, y) fill (1) E)",
                "(E O on (x, y) group_left (z) E)",
                "(max by (x) (E) O on (x) group_right (y2) E)",
            ],
            _ => {
                text.push(letter);
                continue;
            }
        };
        text += &expand(choices[random.usize(..choices.len())], depth.saturating_sub(1), random);
    }
    text
}

#[test]
fn all_strategies_agree_on_joins_of_churning_series() {
    let mut compared = 0;
    for seed in 0..3000 {
        let mut random = Rng::with_seed(seed);
        let store = churning_store(&mut random);
        let query = expand("E", random.usize(1..4), &mut random);
        let expr = parse(&query).expect(&query);
        let [expected, others @ ..] = Strategy::ALL.map(|strategy| {
            strategy
                .evaluate(&expr, &minutes(40), &store, &|| false)
                .map(|result| cells(&columns(result.value)))
        });

        // Copied matchers can hide the series that cause an error.
        let has_filters = ["x=", "y!=", "z="].iter().any(|matcher| query.contains(matcher));
        for other in &others {
            match (&expected, other) {
                (Ok(expected), Ok(other)) => assert!(same(expected, other), "seed {seed}: {query}"),
                (Err(_), Err(_)) => {}
                (Err(_), Ok(_)) if has_filters && others.iter().all(Result::is_ok) => {}
                _ => panic!(
                    "seed {seed}: {query}: {:?} and {:?}",
                    expected.as_ref().err(),
                    other.as_ref().err()
                ),
            }
        }
        compared += usize::from(expected.is_ok_and(|cells| !cells.is_empty()));
    }
    assert!(compared > 1500, "only {compared} queries had results");
}

#[test]
fn series_that_differ_only_in_their_unit_collide_on_any_nodes() {
    let mut store = TestStore::default();
    for unit in ["", "seconds"] {
        store.insert(labels(&[("__name__", "a"), ("__unit__", unit)]), BTreeMap::from([(0, 1.0)]));
    }
    for strategy in Strategy::ALL {
        let result = strategy.evaluate(&parse("sum(abs(a))").unwrap(), &minutes(1), &store, &|| false);
        assert!(result.unwrap_err().to_string().contains("same labelset"), "{strategy:?}");
    }
}

/// 1,000 series of 200 minutes, 10 info series, and 1,000 series of two minutes.
fn large_store() -> TestStore {
    let mut store = TestStore::default();
    let samples = |life: std::ops::Range<i64>, slope: i64| -> BTreeMap<i64, f64> {
        life.map(|minute| (minute * MINUTE, (minute * slope) as f64)).collect()
    };
    for number in 0..1000 {
        let node = (number % 10).to_string();
        let named = |name| labels(&[("__name__", name), ("node", &node), ("pod", &number.to_string())]);
        store.insert(named("used"), samples(0..200, number));
        store.insert(named("job"), samples(number / 5..number / 5 + 2, 1));
        if number < 10 {
            store.insert(named("about"), samples(0..200, 1));
        }
    }
    store
}

#[test]
fn the_limit_counts_the_samples_that_are_held_at_once() {
    let store = large_store();
    let params = EvalParams { samples_max: 10_000, ..minutes(200) };
    for query in [
        "sum by (node) (8 * rate(used[5m]))",
        "topk(3, rate(used[5m]))",
        "sum by (node) (used * on (node) group_left about)",
        "sum by (node) (used) / scalar(sum(used))",
        "stddev(max_over_time(rate(used[5m])[10m:1m]))",
        "sum(max by (pod) (job))",
        "timestamp(used) % 6000 == 0",
        "sum by (pod) (timestamp(used) % 6000 == 0)",
    ] {
        let result = evaluate(&parse(query).unwrap(), &params, &store, &|| false).expect(query);
        assert!(!columns(result.value).is_empty(), "{query}");
    }

    let query = "sum(about) + quantile(0.5, rate(used[5m]))";
    let error = evaluate(&parse(query).unwrap(), &params, &store, &|| false).unwrap_err();
    let EvalError::TooManySamples { part: Some(part), .. } = error else { panic!("{error:?}") };
    assert_eq!(&query[part.start..part.end], "rate(used[5m])");
}

#[test]
fn a_low_memory_limit_allows_pushdown_and_names_the_expensive_part() {
    let store = large_store();
    let params = EvalParams { bytes_max: 1 << 20, ..minutes(200) };
    evaluate(&parse("sum by (pod) (used)").unwrap(), &params, &store, &|| false).unwrap();

    let query = "about or abs(used)";
    let error = evaluate(&parse(query).unwrap(), &params, &store, &|| false).unwrap_err();
    let EvalError::TooManyBytes { part: Some(part), .. } = error else { panic!("{error:?}") };
    assert_eq!(&query[part.start..part.end], "abs(used)");
}

#[test]
fn a_query_far_above_the_limit_is_refused_after_a_part_of_its_series() {
    let run_within = |query: &str, parts: usize, memory: MemoryPool| {
        let params = EvalParams { samples_max: 10_000, ..minutes(0) };
        let read = |_: &SelectorRequest, scan: &Arc<Scan>| {
            let mut scanner = Scanner::new(scan);
            for number in 0..500 {
                let labels = labels(&[("pod", &number.to_string())]);
                scanner.add(&SeriesColumns::floats(labels, vec![0], vec![1.0]), &|| false)?;
            }
            scanner.check_extrapolated(1, parts)?;
            scanner.take(&|| false)
        };
        Execution::new(parse(query).unwrap(), params, memory)?.run(read, &|| false)
    };
    let on_small_node = |parts| run_within("a", parts, MemoryPool::new(256 << 10));
    assert!(matches!(on_small_node(20), Err(EvalError::OutOfMemory { part: Some(_), .. })));
    assert!(on_small_node(1).is_ok());

    let run = |query, parts| run_within(query, parts, MemoryPool::unlimited());
    assert!(matches!(run("a", 64), Err(EvalError::TooManySamples { .. })));
    assert!(run("a", 20).is_ok());
    assert!(run("sum by (pod) (a)", 64).is_ok(), "other parts may have the same groups");
}
