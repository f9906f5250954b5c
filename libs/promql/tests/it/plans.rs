//! Tests which reads a query makes, and where its operations run.

use saturn_model::{MemoryPool, TimestampMs};
use saturn_promql::{EvalParams, Execution, ScanPlan, parse};

fn plan_with(query: &str, params: EvalParams) -> Vec<ScanPlan> {
    Execution::new(parse(query).expect(query), params, MemoryPool::unlimited()).expect(query).explain()
}

fn plan(query: &str) -> Vec<ScanPlan> {
    plan_with(query, EvalParams::instant(TimestampMs(1_000_000)))
}

#[test]
fn windows_are_left_open() {
    let ranges = |scans: Vec<ScanPlan>| {
        Vec::from_iter(scans.iter().map(|scan| (scan.request.start.0, scan.request.end.0)))
    };
    assert_eq!(ranges(plan("up")), [(700_001, 1_000_000)]);
    assert_eq!(ranges(plan("rate(up[1m] offset 10s)")), [(930_001, 990_000)]);
    assert_eq!(ranges(plan("up @ 2 + up @ 2")), [(-297_999, 2_000)]);
    assert_eq!(ranges(plan("sum_over_time(up[2m:1m])")), [(600_001, 960_000)]);

    let range = EvalParams::range(TimestampMs(0), TimestampMs(100_000), 30_000);
    assert_eq!(ranges(plan_with("up", range)), [(-299_999, 90_000)]);
}

#[test]
fn operations_on_single_series_run_where_these_are_stored() {
    for (query, on_storage, returns) in [
        ("sum(8 * rate(a[5m])) / 2", "sum(8 * rate(a[5m]))", "partial aggregates"),
        ("sum(max by (pod) (a > 0))", "max by (pod) (a > 0)", "partial aggregates"),
        ("sort(topk(5, irate(a[5m])))", "topk(5, irate(a[5m]))", "candidates"),
        ("quantile(0.9, max_over_time(abs(a)[1d:5m]))", "max_over_time(abs(a)[1d:5m])", "step values"),
        ("absent(a == 1)", "a == 1", "steps with data"),
        ("a[5m]", "a[5m]", "samples"),
    ] {
        let stage = &plan(query)[0].stages[0];
        assert_eq!((&*stage.on_storage, stage.returns), (on_storage, returns), "{query}");
    }
}

#[test]
fn the_many_side_of_a_join_is_streamed_after_the_one_side() {
    for query in
        ["sum(a * on (pod) group_left () b)", "sum(b * on (pod) group_right () a)", "sum(a unless b)"]
    {
        let mut scans = plan(query);
        scans.sort_by_key(|scan| scan.round);
        let order = Vec::from_iter(scans.iter().map(|scan| (scan.round, &*scan.stages[0].on_storage)));
        assert_eq!(order, [(1, "b"), (2, "a")], "{query}");
        assert_eq!(scans[1].stages[0].joined.as_deref(), Some(query));
    }
}

#[test]
fn a_repeated_selector_is_read_once() {
    for (query, reads) in [
        ("sum by (job) (rate(a[5m])) / scalar(sum(rate(a[5m])))", 1),
        ("a / on () group_left sum(a)", 1),
        ("rate(a[5m]) > 2 * rate(a[1h])", 1),
        ("sum(a * b) / sum(a)", 2),
        ("a - a offset 1d", 2),
        ("a / b or b / a", 3),
    ] {
        assert_eq!(plan(query).len(), reads, "{query}");
    }
}

#[test]
fn matchers_are_copied_only_where_other_series_cannot_matter() {
    for (query, is_copied) in [
        ("A * b", true),
        ("b and on (ns) A", true),
        ("A unless b", true),
        ("sum by (ns) (rate(A[5m])) / topk by (ns) (1, max without (pod) (b))", true),
        ("A * on (ns) group_left () (c * on (pod) group_right b)", true),
        ("A * (c or b)", true),
        ("b unless A", false),
        ("A or b", false),
        ("(A or c) * b", false),
        ("A * ignoring (ns) b", false),
        ("sum(A) * b", false),
        ("A * topk(1, b)", false),
        ("A * scalar(b)", false),
        ("A * absent(b)", false),
        ("A + fill (0) b", false),
        ("A * on (ns) (b * on (pod) group_left (ns) c)", false),
        (r#"A * label_replace(b, "ns", "$1", "pod", "(.*)")"#, false),
        (r#"A * count_values by (ns) ("ns", b)"#, false),
    ] {
        let scans = plan(&query.replace('A', r#"a{ns="x"}"#));
        let of_b = scans.iter().find(|scan| scan.request.matchers[0].value() == "b").expect(query);
        assert_eq!(of_b.request.matchers.len() == 2, is_copied, "{query}");
    }
}
