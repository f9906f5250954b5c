//! Fuzz targets for the parser, the evaluator and regular expressions. They accept arbitrary bytes and check
//! properties that must hold for every input.
//!
//! A regular test runs them over a corpus and random inputs, and a fuzzer can call them directly. A violated
//! property causes a panic, which is what fuzzers detect.

use std::cell::Cell;
use std::collections::BTreeMap;

use saturn_model::{Labels, MatchOp, Matcher, TimestampMs, compile_anchored_regex, work};

use crate::ast::Expr;
use crate::promqltest::{Strategy, TestStore};
use crate::{
    EvalError, EvalParams, NameRemoval, Queryable, StartTimestamps, Value, parse, parse_duration,
    parse_selector,
};

/// The number of cancellation checks after which an evaluation is cancelled.
const CHECKS_MAX: usize = 2_000;
/// Maximum number of samples that an evaluation may hold.
const SAMPLES_MAX: usize = 20_000;

/// Parses `data` as a query, a selector and a duration. A valid query must round-trip through the printer.
/// For an invalid query, the error position must lie within the input.
pub fn parser(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = parse_selector(&text);
    let _ = parse_duration(&text);
    match parse(&text) {
        Ok(expr) => {
            let printed = expr.to_string();
            let again = parse(&printed).unwrap_or_else(|e| panic!("{text:?} prints as {printed:?}: {e}"));
            // Like Prometheus's printer, ours writes `Inf` as `+Inf`, which parses as a sign and a number.
            if !printed.contains("Inf") {
                assert_eq!(again.to_string(), printed, "{text:?} prints differently the second time");
            }
        }
        Err(error) => {
            let span = error.span;
            assert!(span.start <= span.end && span.start <= text.len(), "{text:?}: {error} is at {span:?}");
        }
    }
}

/// Compiles the first line of `data` as a label matcher's regular expression, and matches the other lines.
/// The matcher's shortcuts for literals and prefixes must agree with the compiled expression.
pub fn regex(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (pattern, values) = text.split_once('\n').unwrap_or((&text, ""));
    let (matcher, regex) = (Matcher::new("a", MatchOp::Regex, pattern), compile_anchored_regex(pattern));
    let (Ok(matcher), Ok(regex), Ok(())) = (matcher, regex, work::check()) else { return };
    let literals = matcher.literal_values().unwrap_or_default().iter().take(10).map(String::as_str);
    for value in values.lines().take(10).chain(literals).chain([""]) {
        let is_match = regex.is_match(value);
        assert_eq!(matcher.matches(value), is_match, "{pattern:?} and {value:?}");
        assert!(!is_match || value.starts_with(matcher.prefix().unwrap_or("")), "{pattern:?} and {value:?}");
    }
}

/// Evaluates `data` as a query over a few series. Its first four bytes select the time and the kind of query.
/// The result must be sorted, free of duplicates and within the steps, or else be a query error. The same
/// must hold if other nodes read the series.
pub fn evaluator(data: &[u8]) {
    let Some(([start, steps, step, rules], text)) = data.split_first_chunk() else { return };
    let text = String::from_utf8_lossy(text);
    let Ok(expr) = parse(&text) else { return };
    let start_ms = i64::from(*start) * 10_000 - 300_000;
    let (step_ms, steps) = (i64::from(*step) * 1000 + 1, i64::from(steps % 32));
    let mut params = match rules & 1 {
        0 => EvalParams::instant(TimestampMs(start_ms)),
        _ => EvalParams::range(TimestampMs(start_ms), TimestampMs(start_ms + steps * step_ms), step_ms),
    };
    params.samples_max = SAMPLES_MAX;
    if rules & 2 != 0 {
        params.name_removal = NameRemoval::Delayed;
    }
    if rules & 4 != 0 {
        params.start_timestamps = StartTimestamps::Used;
    }
    let store = store();
    for strategy in [Strategy::Local, Strategy::Distributed(1)] {
        evaluate_over(strategy, &store, &expr, &params, &text);
    }
}

fn evaluate_over(strategy: Strategy, source: &dyn Queryable, expr: &Expr, params: &EvalParams, text: &str) {
    let polls = std::sync::atomic::AtomicUsize::new(0);
    let cancelled = || polls.fetch_add(1, std::sync::atomic::Ordering::Relaxed) > CHECKS_MAX;
    match strategy.evaluate(expr, params, source, &cancelled) {
        Ok(result) => {
            check(&result.value, params, text);
            result.annotations.render(text, 10);
        }
        Err(EvalError::Source(error)) => panic!("{text:?}: {error}"),
        Err(_) => {}
    }
}

fn check(value: &Value, params: &EvalParams, text: &str) {
    let Value::Matrix(series) = value else { return };
    assert!(series.is_sorted_by(|a, b| a.labels < b.labels), "{text:?}: unsorted or double series");
    if params.step_ms == 0 {
        return;
    }
    let range = params.start.0..=params.end.0;
    for one in series {
        let ascending = |times: &[i64]| times.is_sorted_by(|a, b| a < b);
        assert!(ascending(&one.timestamps) && ascending(&one.histograms.timestamps), "{text:?}: times");
        let mut times = one.timestamps.iter().chain(&one.histograms.timestamps);
        assert!(times.all(|time| range.contains(time)), "{text:?}: outside of its steps");
    }
}

/// Builds test data with counters, gauges, buckets, gaps and non-finite values.
fn store() -> TestStore {
    let mut store = TestStore::default();
    let value = Cell::new(0.0_f64);
    let series = |pairs: &[(&str, &str)], next: &dyn Fn(f64, i64) -> Option<f64>| {
        value.set(0.0);
        let samples: BTreeMap<i64, f64> = (0..40)
            .filter_map(|i| {
                let time = i * 15_000;
                let next = next(value.get(), i)?;
                value.set(next);
                Some((time, next))
            })
            .collect();
        (Labels::from_pairs(pairs.iter().copied()).ok(), samples)
    };
    let all = [
        series(&[("__name__", "m"), ("a", "1")], &|v, _| Some(v + 1.0)),
        series(&[("__name__", "m"), ("a", "2"), ("b", "x")], &|v, i| (i % 7 != 3).then_some(v * -1.5 + 1.0)),
        series(&[("__name__", "n_total"), ("a", "1")], &|v, i| Some(if i == 20 { 0.0 } else { v + 5.0 })),
        series(&[("__name__", "n_total"), ("a", "2")], &|v, i| Some(if i > 30 { f64::NAN } else { v + 0.1 })),
        series(&[("__name__", "h_bucket"), ("le", "0.5")], &|v, _| Some(v + 1.0)),
        series(&[("__name__", "h_bucket"), ("le", "1")], &|v, _| Some(v + 1.5)),
        series(&[("__name__", "h_bucket"), ("le", "+Inf")], &|v, _| Some(v + 2.0)),
        series(&[("__name__", "target_info"), ("a", "1"), ("v", "7")], &|_, _| Some(f64::INFINITY)),
    ];
    for (labels, samples) in all {
        store.insert(labels.expect("sorted and different names"), samples);
    }
    store
}
