//! The `stats` of a query, in the format of Prometheus.

use saturn_promql::SampleStats;
use schemars::JsonSchema;
use serde::Serialize;

use crate::frontend::QueryTimings;

/// The cost of a query.
#[derive(Serialize, JsonSchema)]
pub(crate) struct QueryStats {
    samples: SampleStatistics,
    timings: TimingStatistics,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct SampleStatistics {
    total_queryable_samples: u64,
    samples_read: u64,
    peak_samples: u64,
    /// Unix seconds and a count for each step, with `stats=all`.
    #[serde(skip_serializing_if = "Option::is_none")]
    total_queryable_samples_per_step: Option<Vec<(f64, u64)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    samples_read_per_step: Option<Vec<(f64, u64)>>,
}

/// Durations in seconds.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TimingStatistics {
    eval_total_time: f64,
    /// Always zero, because sorting is part of the evaluation.
    result_sort_time: f64,
    query_preparation_time: f64,
    inner_eval_time: f64,
    exec_queue_time: f64,
    exec_total_time: f64,
}

impl QueryStats {
    pub(crate) fn new(timings: &QueryTimings, samples: &SampleStats, per_step: bool) -> Self {
        let steps = |counts: &[(i64, u64)]| {
            per_step.then(|| counts.iter().map(|(time, count)| (*time as f64 / 1000.0, *count)).collect())
        };
        Self {
            samples: SampleStatistics {
                total_queryable_samples: samples.queryable(),
                samples_read: samples.read(),
                peak_samples: samples.peak as u64,
                total_queryable_samples_per_step: steps(&samples.queryable_per_step),
                samples_read_per_step: steps(&samples.read_per_step),
            },
            timings: TimingStatistics {
                eval_total_time: (timings.preparation + timings.evaluation).as_secs_f64(),
                result_sort_time: 0.0,
                query_preparation_time: timings.preparation.as_secs_f64(),
                inner_eval_time: timings.evaluation.as_secs_f64(),
                exec_queue_time: timings.queue.as_secs_f64(),
                exec_total_time: timings.total.as_secs_f64(),
            },
        }
    }
}
