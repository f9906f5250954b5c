//! Evaluates a group's recording rules over a past range. It uses the group's own evaluation times, so it can be
//! repeated.

use std::ops::RangeInclusive;

use saturn_api::{ApiError, Caller};
use saturn_model::{SeriesColumns, TenantId, TimestampMs};
use saturn_promql::{Value, VectorSample};
use saturn_query_frontend::{CacheMode, QueryTime};
use saturn_ruler::recompute::Steps;
use saturn_ruler::rules::{Rule, RuleGroup, RuleQueryResult, split_by_timestamp};
use saturn_ruler::slo::Calendar;

use crate::evaluator::context::EvaluationContext;
use crate::querier::RuleQuery;

/// The size of a batch of evaluations adapts to about this many samples for its largest rule.
const BATCH_SAMPLES: usize = 100_000;
const BATCH_EVALUATIONS_MAX: usize = 2_000;

/// The purpose of a query, which decides its place in the queue.
#[derive(Clone, Copy)]
pub(crate) enum Priority<'a> {
    Evaluation,
    /// A user waits for it. Another node may have received the request.
    User(Option<&'a Caller>),
    Background,
}

/// Runs the queries of a group for past steps.
pub(crate) struct PastQueries<'a> {
    pub(crate) context: &'a EvaluationContext,
    pub(crate) tenant: &'a TenantId,
    pub(crate) group: &'a RuleGroup,
    pub(crate) calendar: Option<&'a Calendar>,
    pub(crate) priority: Priority<'a>,
    /// Maximum size of the result of a query.
    pub(crate) bytes_max: usize,
}

/// The number of evaluations in the batch after one whose rules had these numbers of samples.
pub(crate) fn next_batch_size(size: usize, samples: &[usize]) -> usize {
    let fitting = size * BATCH_SAMPLES / samples.iter().copied().max().unwrap_or(0).max(1);
    fitting.clamp(1, BATCH_EVALUATIONS_MAX.min(16 * size))
}

impl PastQueries<'_> {
    /// Evaluates the rules in order for a range of evaluation times, and adds their samples to the stored ones. Returns the
    /// number of samples of each.
    pub(crate) async fn backfill(
        &self,
        times: RangeInclusive<TimestampMs>,
        interval_ms: i64,
    ) -> Result<Vec<usize>, ApiError> {
        let [start, end] = [times.start(), times.end()]
            .map(|time| TimestampMs(time.0 - self.group.offset_ms().unwrap_or(0)));
        let steps = Steps { first_ms: start.0, last_ms: end.0, interval_ms };
        let before = Steps { first_ms: steps.previous_ms(), last_ms: steps.previous_ms(), interval_ms };

        let mut counts = Vec::new();
        for rule in self.group.recording_rules().collect::<Vec<_>>() {
            let failed = |reason: String| ApiError::execution(format!("rule {}: {reason}", rule.name));
            let mut results = split_by_timestamp(&self.run(rule, &rule.query, steps, None).await?);
            results.append(&mut split_by_timestamp(&self.run(rule, &rule.query, before, None).await?));
            let series =
                self.group.backfilled_series(rule, results, start..=end, interval_ms).map_err(failed)?;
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

    /// Runs a query of a rule. A series can be in several parts of the result.
    pub(super) async fn run(
        &self,
        rule: &Rule,
        text: &str,
        steps: Steps,
        lookback_ms: Option<i64>,
    ) -> Result<Vec<SeriesColumns>, ApiError> {
        let Some(calendar) = self.calendar.filter(|calendar| calendar.is_in(text)) else {
            return self.query(rule, text, steps, lookback_ms).await;
        };

        // Each step has another range.
        let mut all = Vec::new();
        for step_ms in steps.iter() {
            let one = Steps { first_ms: step_ms, last_ms: step_ms, ..steps };
            all.extend(self.query(rule, &calendar.query_at(text, step_ms), one, lookback_ms).await?);
        }
        Ok(all)
    }

    async fn query(
        &self,
        rule: &Rule,
        text: &str,
        steps: Steps,
        lookback_ms: Option<i64>,
    ) -> Result<Vec<SeriesColumns>, ApiError> {
        let [start, end] = [steps.first_ms, steps.last_ms].map(TimestampMs);
        let caller = if let Priority::User(caller) = self.priority { caller } else { None };
        let query = RuleQuery {
            lookback_ms,
            caller,
            is_background: caller.is_none() && !matches!(self.priority, Priority::Evaluation),
            cache: CacheMode::Bypass,
            ..RuleQuery::new(text, QueryTime::Range { start, end, step_ms: steps.interval_ms })
                .of_group(self.group)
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
