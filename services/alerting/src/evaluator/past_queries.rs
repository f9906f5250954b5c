//! Evaluates a group's recording rules for past steps, and reads their stored series.

use std::collections::BTreeMap;

use saturn_api::{ApiError, Caller};
use saturn_model::{Labels, METRIC_NAME, MatchOp, Matcher, Selection, SeriesColumns, TenantId, TimestampMs};
use saturn_promql::{Value, VectorSample};
use saturn_query_frontend::{CacheMode, QueryTime};
use saturn_ruler::recompute::{Results, Revision, Steps};
use saturn_ruler::rules::{Rule, RuleGroup, RuleQueryResult};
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
    /// Adds the results of a query to those of a rule. Steps that have a result already keep it.
    pub(super) async fn add_results(
        &self,
        rule: &Rule,
        text: &str,
        steps: Steps,
        lookback_ms: Option<i64>,
        results: &mut Results,
    ) -> Result<(), ApiError> {
        let matrix = self.run(rule, text, steps, lookback_ms).await?;
        let added = self.group.add_results(rule, matrix, results);
        added.map_err(|reason| ApiError::execution(format!("rule {}: {reason}", rule.name)))
    }

    /// Adds the stored samples of a time range to `revisions`. Without `series`, it reads all of the rule.
    pub(super) async fn load(
        &self,
        rule: &Rule,
        (after_ms, until_ms): (i64, i64),
        series: Option<&[&Labels]>,
        revisions: &mut BTreeMap<Labels, Revision>,
    ) -> Result<(), ApiError> {
        if series.is_some_and(<[_]>::is_empty) {
            return Ok(());
        }

        let mut labels = self.group.labels_of(rule);
        labels.insert(METRIC_NAME, &rule.name);
        let matchers =
            labels.into_iter().filter_map(|(name, value)| Matcher::new(name, MatchOp::Equal, value).ok());
        let selection = Selection {
            tenant: self.tenant.clone(),
            matchers: matchers.collect(),
            start: TimestampMs(after_ms + 1),
            end: TimestampMs(until_ms),
            windows: None,
        };
        for stored in self.context.querier.stored().samples(&selection, series).await? {
            revisions
                .entry(stored.labels.clone())
                .or_insert_with_key(|labels| Revision::new(labels.clone()))
                .load(stored);
        }
        Ok(())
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
