//! Runs a query on a storage engine in this thread, like a node that holds all shards.

use std::fmt::Display;
use std::ops::ControlFlow;
use std::sync::Arc;

use anyhow::Result;
use saturn_model::{MemoryPool, Selection, ShardId, TenantId};
use saturn_promql::{
    EvalError, EvalParams, Execution, SampleValue, Scan, Scanner, SelectorRequest, SourceError, Value, parse,
};
use saturn_storage::{Engine, ReadLimits};

use crate::engine::SHARDS;
use crate::load::TENANT;

pub(crate) const NO_LIMITS: ReadLimits = ReadLimits { series_max: usize::MAX, bytes_max: u64::MAX };

pub(crate) struct Answer {
    /// The floats of all series in the result.
    pub(crate) values: Vec<f64>,
    pub(crate) samples_read: u64,
}

pub(crate) fn query_engine(
    engine: &Engine,
    query: &str,
    params: &EvalParams,
    needs_raw: bool,
) -> Result<Answer> {
    let tenant = TenantId::new(TENANT)?;
    let mut samples_read = 0;
    let read = |request: &SelectorRequest, scan: &Arc<Scan>| {
        let selection = Selection {
            tenant: tenant.clone(),
            matchers: request.matchers.clone(),
            start: request.start,
            end: request.end,
            windows: request.hints.windows.filter(|_| !needs_raw),
        };

        let mut scanner = Scanner::new(scan);
        for shard in (0..SHARDS).map(ShardId) {
            let mut added = Ok(());
            let stream = engine.select_stream(shard, &selection, NO_LIMITS).map_err(source_error)?;
            let read = stream.for_each(|_, series| {
                samples_read += series.len() as u64;
                added = scanner.add(series, &|| false);
                if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            read.map_err(source_error)?;
            added?;
        }
        scanner.take(&|| false)
    };

    let execution = Execution::new(parse(query)?, params.clone(), MemoryPool::unlimited())?;
    let result = execution.run(read, &|| false)?;
    Ok(Answer { values: floats(result.value), samples_read })
}

fn source_error(error: impl Display) -> EvalError {
    SourceError::new(error.to_string()).into()
}

fn floats(value: Value) -> Vec<f64> {
    match value {
        Value::Matrix(series) => series.into_iter().flat_map(|series| series.values).collect(),
        Value::Vector(samples) => samples
            .into_iter()
            .filter_map(|sample| match sample.value {
                SampleValue::Float(value) => Some(value),
                SampleValue::Histogram(_) => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}
