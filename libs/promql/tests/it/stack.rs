//! Tests the stack usage of the library. Unit tests are compiled without optimization, and have far larger frames.

use std::sync::Arc;

use saturn_model::{MemoryPool, SeriesColumns, TimestampMs};
use saturn_promql::{EvalParams, Execution, Queryable, SelectorRequest, SourceError, evaluate, parse};

/// The largest allowed query can be parsed, printed, evaluated and dropped on a small stack.
#[test]
#[expect(clippy::disallowed_methods, reason = "the size of the stack is what is tested")]
fn the_deepest_query_fits_a_small_stack() {
    struct EmptySource;
    impl Queryable for EmptySource {
        fn select(&self, _: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
            Ok([].into())
        }
    }
    let work = || {
        let chain = format!("a{}", " + a".repeat(999));
        let nested = format!("{}a{}", "(".repeat(120), ")".repeat(120));
        let calls = format!("{}a{}", "abs(".repeat(120), ")".repeat(120));
        let subqueries = format!("{}a{}", "max_over_time(".repeat(120), "[5m:])".repeat(120));
        for query in [chain, nested, calls, subqueries] {
            let expr = parse(&query).expect("within the limits");
            assert_eq!(parse(&expr.to_string()).expect("valid").to_string(), expr.to_string());
            let params = EvalParams::instant(TimestampMs(0));
            let execution = Execution::new(expr.clone(), params.clone(), MemoryPool::unlimited());
            assert!(!execution.expect("valid").explain().is_empty());
            evaluate(&expr, &params, &EmptySource, &|| false).expect("nothing to fail on");
        }
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(work).expect("a thread starts");
    thread.join().expect("the stack is large enough");
}
