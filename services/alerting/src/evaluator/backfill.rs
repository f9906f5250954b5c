//! Evaluates a group's recording rules over a past range. It uses the group's own evaluation times, so it can be
//! repeated.

use std::ops::RangeInclusive;

use saturn_api::{ApiError, Caller};
use saturn_model::{SeriesColumns, TenantId, TimestampMs};
use saturn_promql::{Value, VectorSample};
use saturn_query_frontend::QueryTime;
use saturn_ruler::rules::{Rule, RuleGroup, RuleQueryResult, split_by_timestamp};

use crate::evaluator::context::EvaluationContext;
use crate::querier::RuleQuery;

/// The size of a batch of evaluations adapts to about this many samples for its largest rule.
const BATCH_SAMPLES: usize = 100_000;
const BATCH_EVALUATIONS_MAX: usize = 2_000;

/// The backfill of one group.
pub(crate) struct Backfill<'a> {
    pub(crate) context: &'a EvaluationContext,
    pub(crate) tenant: &'a TenantId,
    /// The user who waits for it, if any.
    pub(crate) caller: Option<&'a Caller>,
    pub(crate) group: RuleGroup,
    pub(crate) step_ms: i64,
    /// Maximum size of the result of a rule.
    pub(crate) bytes_max: usize,
}

/// The number of evaluations in the batch after one whose rules had these numbers of samples.
pub(crate) fn next_batch_size(size: usize, samples: &[usize]) -> usize {
    let fitting = size * BATCH_SAMPLES / samples.iter().copied().max().unwrap_or(0).max(1);
    fitting.clamp(1, BATCH_EVALUATIONS_MAX.min(16 * size))
}

impl Backfill<'_> {
    /// Evaluates the rules in order for a range of evaluation times. Returns the number of samples of each.
    pub(crate) async fn evaluate(&self, times: RangeInclusive<TimestampMs>) -> Result<Vec<usize>, ApiError> {
        let [start, end] = [times.start(), times.end()]
            .map(|time| TimestampMs(time.0 - self.group.offset_ms().unwrap_or(0)));
        let (before, mut counts) = (TimestampMs(start.0 - self.step_ms), Vec::new());
        for rule in self.group.recording_rules().collect::<Vec<_>>() {
            let failed = |reason: String| ApiError::execution(format!("rule {}: {reason}", rule.name));
            let mut results = split_by_timestamp(&self.query(rule, start, end).await?);
            results.append(&mut split_by_timestamp(&self.query(rule, before, before).await?));
            let series =
                self.group.backfilled_series(rule, results, start..=end, self.step_ms).map_err(failed)?;
            self.context.appender.append_series(self.tenant, &series).await.map_err(|error| {
                if error.is_retryable() {
                    ApiError::unavailable(error.to_string())
                } else {
                    failed(error.to_string())
                }
            })?;
            counts
                .push(series.iter().map(|series| series.values.len() + series.histograms.values.len()).sum());
        }
        Ok(counts)
    }

    async fn query(
        &self,
        rule: &Rule,
        start: TimestampMs,
        end: TimestampMs,
    ) -> Result<Vec<SeriesColumns>, ApiError> {
        let time = QueryTime::Range { start, end, step_ms: self.step_ms };
        let query = RuleQuery {
            caller: self.caller,
            is_background: self.caller.is_none(),
            ..RuleQuery::new(&rule.query, time).of_group(&self.group)
        };
        let added_bytes = self.group.added_bytes(rule);
        let bytes = |series: &SeriesColumns| series.weight() * size_of::<VectorSample>() + 3 * added_bytes;
        let reason = match self.context.querier.query(self.tenant, query).await {
            RuleQueryResult::Complete(Value::Matrix(series))
                if series.iter().map(bytes).sum::<usize>() <= self.bytes_max =>
            {
                return Ok(series);
            }
            RuleQueryResult::Complete(_) => {
                "the result exceeds the tenant setting work_memory_max".to_owned()
            }
            RuleQueryResult::Incomplete(reason) => return Err(ApiError::unavailable(reason)),
            RuleQueryResult::Failed(reason) => reason,
        };
        Err(ApiError::execution(format!("rule {}: {reason}", rule.name)))
    }
}
