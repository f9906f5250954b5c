//! Pins the encoding of scans and their results. It has no field names, so a node would misread a changed one.

use std::fmt::Write as _;
use std::sync::Arc;

use saturn_model::{Histogram, Labels, MemoryPool, SeriesColumns, TimestampMs};
use saturn_promql::{EvalParams, Execution, Scan, ScanResult, Scanner, SelectorRequest, parse};

const QUERIES: [&str; 8] = [
    "rate(a[2s])",
    "sum by (kind) (a)",
    "avg by (kind) (a * scalar(count(b)))",
    "max(a) + stddev(a)",
    "topk(1, a)",
    "absent(a)",
    "a * on (kind) b",
    r#"label_replace(a, "other", "x", "", "")"#,
];

fn series() -> [SeriesColumns; 2] {
    let labels = |kind| Labels::from_pairs([("__name__", "a"), ("kind", kind)]).expect("distinct names");
    let mut histograms = SeriesColumns { labels: labels("histogram"), ..SeriesColumns::default() };
    histograms.merge_histograms(&[1000], &[Arc::new(Histogram::default())]);
    [SeriesColumns::floats(labels("float"), vec![0, 1000], vec![1.0, 3.0]), histograms]
}

/// The requests and responses of a query, one on each line.
fn messages(query: &str) -> String {
    let expr = parse(query).expect(query);
    let mut lines = format!("{query}\n");
    let read = |_: &SelectorRequest, scan: &Arc<Scan>| {
        let mut request = scan.encode().expect("a scan with pushdown");
        let mut scanner = Scanner::new(
            &Scan::decode(&request, expr.clone(), MemoryPool::unlimited()).expect("a valid scan"),
        );
        series().iter().try_for_each(|series| scanner.add(series, &|| false))?;
        let response = scanner.take(&|| false)?.encode(&|| false)?;
        writeln!(lines, "> {}\n< {}", request.escape_ascii(), response.escape_ascii())
            .expect("a string can grow");

        request[0] += 1;
        assert!(Scan::decode(&request, expr.clone(), MemoryPool::unlimited()).is_none(), "another version");
        let mut result = ScanResult::new(scan);
        result.add_encoded(&response, &|| false).map(|()| result)
    };

    let params = EvalParams::instant(TimestampMs(1000));
    Execution::new(expr.clone(), params, MemoryPool::unlimited())
        .expect(query)
        .run(read, &|| false)
        .expect(query);
    lines
}

/// If this fails, raise `VERSION` in `src/eval/scan/wire.rs`, and run the test with `UPDATE_EXPECT=1`.
#[test]
fn the_encoding_changes_only_with_its_version() {
    expect_test::expect_file!["wire.txt"].assert_eq(&QUERIES.map(messages).concat());
}
