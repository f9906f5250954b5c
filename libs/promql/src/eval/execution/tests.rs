//! Tests of the limits, statistics and cancellation of an execution.

use std::sync::atomic::{AtomicUsize, Ordering};

use saturn_model::{Labels, TimestampMs};

use super::*;
use crate::{SourceError, Value, parse};

/// A source with one series that has a sample every second.
struct Seconds;

impl Queryable for Seconds {
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
        let timestamps: Vec<i64> = (request.start.0..=request.end.0).filter(|t| t % 1000 == 0).collect();
        let values = vec![1.0; timestamps.len()];
        Ok([SeriesColumns::floats(Labels::empty(), timestamps, values)].into())
    }
}

fn run(query: &str, samples_max: usize, cancelled: &(dyn Fn() -> bool + Sync)) -> Result<Value, EvalError> {
    let expr = parse(query).expect("valid");
    let params = EvalParams { samples_max, ..EvalParams::instant(TimestampMs(1_000_000)) };
    evaluate(&expr, &params, &Seconds, cancelled).map(|result| result.value)
}

#[test]
fn memory_is_bounded_before_it_is_allocated() {
    let never = || false;
    assert!(run("sum_over_time(x[5m])", 400, &never).is_ok());
    for query in [
        "sum_over_time(x[10m])",
        "sum_over_time(x[100y:1ms])",
        "sum_over_time(vector(1 + (1 + time()))[100y:1ms])",
        "x[10m]",
    ] {
        let error = run(query, 400, &never).expect_err("too much");
        assert!(matches!(error, EvalError::TooManySamples { limit: 400, .. }), "{query}: {error}");
    }
}

/// Checks the queryable and read samples of each step.
#[test]
fn samples_are_counted_by_step() {
    let counts = |query: &str| {
        let expr = parse(query).expect("valid");
        let params = EvalParams::range(TimestampMs(10_000), TimestampMs(12_000), 1000);
        let samples = evaluate(&expr, &params, &Seconds, &|| false).expect("evaluates").samples;
        assert_eq!(samples.queryable_per_step[2].0, 12_000);
        let counts = |steps: &[(i64, u64)]| steps.iter().map(|(_, count)| *count).collect::<Vec<_>>();
        (counts(&samples.queryable_per_step), counts(&samples.read_per_step))
    };
    assert_eq!(counts("x"), (vec![1, 1, 1], vec![1, 1, 1]));
    assert_eq!(counts("rate(x[5s])"), (vec![5, 5, 5], vec![5, 1, 1]));
    assert_eq!(counts("x + x"), (vec![2, 2, 2], vec![2, 2, 2]));
    assert_eq!(counts("sum_over_time(x[4s] @ 9)"), (vec![4, 4, 4], vec![4, 0, 0]));
    // Each window holds two subquery results. The subquery's own reads are counted once for all steps.
    assert_eq!(counts("max_over_time(rate(x[2s])[4s:2s])"), (vec![2, 2, 2], vec![6, 0, 0]));
    assert_eq!(counts("1 + time()"), (vec![0; 3], vec![0; 3]));
}

#[test]
fn evaluation_stops_when_cancelled() {
    let polls = AtomicUsize::new(0);
    let soon = || polls.fetch_add(1, Ordering::Relaxed) > 3;
    let query = "quantile_over_time(0.5, x[50m])[50m:1s]";
    let query = format!("max_over_time({query})");
    let error = run(&query, 1_000_000, &soon).expect_err("cancelled");
    assert!(matches!(error, EvalError::Cancelled));
    assert_eq!(polls.load(Ordering::Relaxed), 5);
}

#[test]
fn range_query_rejects_range_vectors() {
    let never = || false;
    let expr = parse("x[5m]").expect("valid");
    let params = EvalParams::range(TimestampMs(0), TimestampMs(1), 1);
    let error = evaluate(&expr, &params, &Seconds, &never).expect_err("no vector");
    assert_eq!(
        error.to_string(),
        "invalid expression type \"range vector\" for range query, must be Scalar or instant Vector"
    );
}
