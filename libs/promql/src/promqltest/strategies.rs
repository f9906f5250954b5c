//! Ways to execute a query that must all give the same result.

use std::sync::Arc;

use saturn_model::{MemoryPool, SeriesColumns};

use crate::ast::Expr;
use crate::eval::Optimizations;
use crate::{
    EvalError, EvalParams, Execution, IsCancelled, QueryResult, Queryable, Scan, ScanResult, Scanner,
};

/// A way to execute a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Each operation gets all its series at once, and no matcher is copied.
    Unoptimized,
    /// One thread reads all series.
    Local,
    /// Another node reads each group of this many series, with only the labels that the scan needs.
    Distributed(usize),
}

impl Strategy {
    /// The strategies that tests compare.
    pub const ALL: [Self; 4] = [Self::Unoptimized, Self::Local, Self::Distributed(1), Self::Distributed(3)];

    /// Like [`crate::evaluate`].
    pub fn evaluate(
        self,
        expr: &Expr,
        params: &EvalParams,
        source: &dyn Queryable,
        cancelled: IsCancelled<'_>,
    ) -> Result<QueryResult, EvalError> {
        let mut execution = Execution::new(expr.clone(), params.clone(), MemoryPool::unlimited())?;
        if self == Self::Unoptimized {
            execution.restart(Optimizations::None);
        }
        let Self::Distributed(size) = self else { return execution.run_on(source, cancelled) };

        execution.run(
            |request, scan| {
                let mut all = ScanResult::new(scan);
                for series in source.select(request)?.chunks(size) {
                    all.merge(scan_elsewhere(expr, scan, series, cancelled)?, cancelled)?;
                }
                Ok(all)
            },
            cancelled,
        )
    }
}

fn scan_elsewhere(
    expr: &Expr,
    scan: &Arc<Scan>,
    series: &[SeriesColumns],
    cancelled: IsCancelled<'_>,
) -> Result<ScanResult, EvalError> {
    let decode =
        |bytes: Vec<u8>| Scan::decode(&bytes, expr.clone(), MemoryPool::unlimited()).expect("a valid scan");
    let remote = scan.encode().map(decode);
    let own = remote.as_ref().unwrap_or(scan);

    let needed = own.needed_labels();
    let mut scanner = Scanner::new(own);
    for series in series {
        let labels = series.labels.filter(|name| needed.as_ref().is_none_or(|needed| needed.contains(&name)));
        scanner.add(&SeriesColumns { labels, ..series.clone() }, cancelled)?;
    }
    let scanned = scanner.take(cancelled)?;
    if remote.is_none() {
        return Ok(scanned);
    }

    let mut received = ScanResult::new(scan);
    received.add_encoded(&scanned.encode(cancelled)?, cancelled)?;
    Ok(received)
}
