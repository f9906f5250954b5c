//! One evaluation of a rule group, as a state machine without IO. [`GroupEvaluation::next`] returns the next
//! action, and the caller performs it and reports the result. A server can therefore await its queries, and a
//! test can respond immediately.
//!
//! Rules run sequentially. A rule's samples are written before any later query that may read them.
//! A rule fails if its templates exceed the current [work budget](saturn_model::work).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use saturn_model::work::{self, OverWork};
use saturn_model::{Labels, METRIC_NAME, MemoryReservation, TimestampMs, format_bytes, shorten_message};
use saturn_promql::{SampleValue, Value, VectorSample};

use super::alert::{AlertSample, RuleAlerts, advance, alert_series};
use super::group::{AlertingOptions, Rule, RuleGroup, RuleKind};
use super::recorded::{RecordedLabels, RecordedSeries};
use super::state::{
    GroupChanges, GroupState, RuleHealth, RuleState, alert_bytes, alerts_bytes, series_bytes, stale_marker,
};
use crate::template::{QueriedSample, RuleTemplates};

/// The steps that are charged for each query of a template.
const TEMPLATE_QUERY_STEPS: usize = 1000;
/// The number of copies of an alert that exist while it is committed and sent.
const ALERT_COPIES: usize = 3;

/// The error of a recording rule whose labels make two results equal.
pub(crate) const DUPLICATE_SERIES: &str =
    "vector contains metrics with the same labelset after applying rule labels";

/// Server settings that alert templates can access.
#[derive(Clone, Copy, Debug)]
pub struct ServerContext<'a> {
    /// The labels that the server adds to all its alerts.
    pub external_labels: &'a Labels,
    /// The server's external URL.
    pub external_url: &'a str,
}

/// The next action that the caller must perform.
#[derive(Debug)]
pub enum EvaluationStep<'a> {
    /// Run an instant query, and pass its result to [`GroupEvaluation::complete_query`].
    Query {
        /// The PromQL expression.
        text: &'a str,
        /// The evaluation timestamp of the query.
        time: TimestampMs,
    },
    /// Write these samples, and pass the outcome to [`GroupEvaluation::complete_write`]. The write may be
    /// deferred until a query could read the samples ([`RuleGroup::prefetchable_queries`]) or until the end.
    /// Report the failure of a deferred write with [`GroupEvaluation::fail_write`].
    Write(&'a [VectorSample]),
    /// The evaluation is complete: call [`GroupEvaluation::finish`].
    Done,
}

/// The outcome of a rule's query.
#[derive(Clone, Debug)]
pub enum RuleQueryResult {
    /// The query succeeded with all data available.
    Complete(Value),
    /// Some data was unavailable. The string describes the missing data.
    Incomplete(String),
    /// The query failed with this error.
    Failed(String),
}

/// One evaluation of a rule group.
///
/// ```
/// use saturn_model::{Labels, TimestampMs};
/// use saturn_promql::Value;
/// use saturn_ruler::rules::{
///     EvaluationStep, GroupEvaluation, GroupState, RuleQueryResult, ServerContext, parse_rule_file,
/// };
///
/// let file = parse_rule_file("groups: [{name: g, rules: [{alert: Down, expr: up == 0}]}]").expect("valid rules");
/// let group = &file.groups[0];
/// let mut state = GroupState::new(group);
/// let external_labels = Labels::empty();
/// let server = ServerContext { external_labels: &external_labels, external_url: "http://saturn.example.com" };
///
/// let mut evaluation = GroupEvaluation::new(group, &state, TimestampMs(60_000), 0, server);
/// loop {
///     match evaluation.next() {
///         // A server would run the query here and await its result.
///         EvaluationStep::Query { .. } => {
///             evaluation.complete_query(RuleQueryResult::Complete(Value::Vector(Vec::new())));
///         }
///         EvaluationStep::Write(_) => evaluation.complete_write(Ok(())),
///         EvaluationStep::Done => break,
///     }
/// }
/// let (next, changes) = evaluation.finish();
/// // After committing the entries, the shard leader continues with `next`. A new leader restores it from them.
/// for (key, text) in changes.entries() {
///     println!("{key} {text:?}");
/// }
/// state = next;
/// assert_eq!(state.last_evaluation, Some(TimestampMs(60_000)));
/// ```
#[derive(Debug)]
pub struct GroupEvaluation<'a> {
    group: &'a RuleGroup,
    server: ServerContext<'a>,
    eval_time: TimestampMs,
    /// The timestamp of queries and written samples: the evaluation time minus the query offset.
    time: TimestampMs,
    before: &'a GroupState,
    after: GroupState,
    /// The index of the current rule.
    rule: usize,
    stage: Stage,
    /// The results of the queries that the current rule's templates have run.
    template_results: BTreeMap<String, Result<Vec<QueriedSample>, String>>,
    /// The memory of the group's state, if it is limited.
    memory: Option<&'a MemoryReservation>,
    holds_alerts: bool,
    /// For each rule, whether it is evaluated. With `None`, all are.
    due: Option<&'a [bool]>,
}

/// The progress of the current rule.
#[derive(Debug)]
enum Stage {
    /// The rule's query is next.
    Query,
    /// A template is waiting for the result of its own query.
    TemplateQuery { text: String, result: Vec<VectorSample>, expanded: Vec<(Labels, AlertSample)> },
    /// The rule's samples are waiting to be written.
    Write(Vec<VectorSample>),
}

/// The reason why a rule's evaluation produced no new state.
enum RuleFailure {
    Failed(String),
    Incomplete(String),
}

impl From<OverWork> for RuleFailure {
    fn from(error: OverWork) -> Self {
        match error.setting() {
            Some(_) => Self::Failed(error.to_string()),
            None => Self::Incomplete(error.to_string()),
        }
    }
}

impl<'a> GroupEvaluation<'a> {
    /// Starts an evaluation from the state of the previous one. `default_offset_ms` is the query offset for
    /// groups that do not set one.
    pub fn new(
        group: &'a RuleGroup,
        state: &'a GroupState,
        eval_time: TimestampMs,
        default_offset_ms: i64,
        server: ServerContext<'a>,
    ) -> Self {
        let time = TimestampMs(eval_time.0 - group.offset_ms().unwrap_or(default_offset_ms));
        let mut after = state.clone();
        after.rules.resize(group.rules.len(), RuleState::default());
        let (rule, stage, template_results) = (0, Stage::Query, BTreeMap::new());
        let mut new = Self {
            group,
            server,
            eval_time,
            time,
            before: state,
            after,
            rule,
            stage,
            template_results,
            memory: None,
            holds_alerts: false,
            due: None,
        };
        new.begin_rule();
        new
    }

    /// Makes a rule fail if its alerts or series grow by more than `memory` can. The caller resizes the
    /// reservation to [`GroupState::bytes`] afterwards.
    #[must_use]
    pub fn with_memory(self, memory: &'a MemoryReservation) -> Self {
        Self { memory: Some(memory), ..self }
    }

    /// With `true`, firing alerts keep firing even if their condition no longer holds.
    #[must_use]
    pub fn holding_alerts(self, holds_alerts: bool) -> Self {
        Self { holds_alerts, ..self }
    }

    /// With `Some`, only the rules for which `due` is true are evaluated.
    #[must_use]
    pub fn only(mut self, due: Option<&'a [bool]>) -> Self {
        self.due = due;
        self.begin_rule();
        self
    }

    /// The index of the rule that the next step belongs to, for timing. After the last rule, one more step
    /// may write stale markers for removed rules.
    pub fn rule(&self) -> usize {
        self.rule
    }

    /// Returns the next action to perform.
    pub fn next(&self) -> EvaluationStep<'_> {
        match (&self.stage, self.group.rules.get(self.rule)) {
            (Stage::Write(samples), _) => EvaluationStep::Write(samples),
            (Stage::Query, Some(rule)) => EvaluationStep::Query { text: &rule.query, time: self.time },
            (Stage::TemplateQuery { text, .. }, _) => EvaluationStep::Query { text, time: self.eval_time },
            (Stage::Query, None) => EvaluationStep::Done,
        }
    }

    /// Supplies the result of the query that [`GroupEvaluation::next`] requested.
    pub fn complete_query(&mut self, query_result: RuleQueryResult) {
        let Some(rule) = self.group.rules.get(self.rule) else { return };
        let outcome = match (std::mem::replace(&mut self.stage, Stage::Query), query_result) {
            (_, RuleQueryResult::Incomplete(missing)) => Err(RuleFailure::Incomplete(missing)),
            (Stage::TemplateQuery { text, result, expanded }, query_result) => {
                let samples = match query_result {
                    RuleQueryResult::Complete(value) => vector(value, self.eval_time).map(queried_samples),
                    RuleQueryResult::Incomplete(reason) | RuleQueryResult::Failed(reason) => Err(reason),
                };
                let bytes: usize = samples.iter().flatten().map(|sample| series_bytes(&sample.labels)).sum();
                let _ = work::charge_bytes(bytes + text.len())
                    .and_then(|()| work::charge_steps(TEMPLATE_QUERY_STEPS));
                self.template_results.insert(text, samples.map_err(shorten_message));
                self.process_result(rule, result, expanded)
            }
            (_, RuleQueryResult::Failed(reason)) => Err(RuleFailure::Failed(reason)),
            (_, RuleQueryResult::Complete(value)) => vector(value, self.time)
                .map_err(RuleFailure::Failed)
                .and_then(|result| self.process_result(rule, result, Vec::new())),
        };
        match outcome {
            Ok(Stage::Write(samples)) if samples.is_empty() => self.complete_write(Ok(())),
            Ok(stage) => self.stage = stage,
            Err(failure) => {
                let state = &mut self.after.rules[self.rule];
                state.health = match failure {
                    RuleFailure::Failed(reason) => RuleHealth::Failed(shorten_message(reason)),
                    RuleFailure::Incomplete(missing) => {
                        let since = match state.health {
                            RuleHealth::Incomplete { since, .. } => since,
                            _ => self.eval_time,
                        };
                        RuleHealth::Incomplete { since, missing }
                    }
                };
                self.advance_to_next_rule();
            }
        }
    }

    /// Supplies the outcome of the write that [`GroupEvaluation::next`] requested. A store that rejects some
    /// samples still writes the others, and reports the reason as the error.
    pub fn complete_write(&mut self, outcome: Result<(), String>) {
        if let Some(state) = self.after.rules.get_mut(self.rule) {
            state.health = outcome.map_or_else(RuleHealth::Failed, |()| RuleHealth::Ok);
        }
        self.advance_to_next_rule();
    }

    /// Marks a rule as failed because its deferred write failed.
    pub fn fail_write(&mut self, rule: usize, reason: String) {
        if let Some(state) = self.after.rules.get_mut(rule) {
            state.health = RuleHealth::Failed(shorten_message(reason));
        }
    }

    /// Returns the new state and its changes from the previous state.
    pub fn finish(mut self) -> (GroupState, GroupChanges) {
        self.after.last_evaluation = Some(self.eval_time);
        let changes = self.after.changes_since(self.before, self.eval_time);
        (self.after, changes)
    }

    fn advance_to_next_rule(&mut self) {
        self.rule += 1;
        self.stage = Stage::Query;
        self.template_results.clear();
        self.begin_rule();
    }

    /// Skips the rules that are not due, or have already been evaluated for this time.
    fn begin_rule(&mut self) {
        while let Some(state) = self.after.rules.get(self.rule)
            && (state.resumes_after >= Some(self.eval_time) || self.due.is_some_and(|due| !due[self.rule]))
        {
            self.rule += 1;
        }
        self.mark_orphaned_series_stale();
    }

    /// After the last rule, writes stale markers for the series of removed rules, unless another rule now
    /// writes them.
    fn mark_orphaned_series_stale(&mut self) {
        if self.rule != self.group.rules.len() || self.after.orphaned_series.is_empty() {
            return;
        }
        let written: BTreeSet<Labels> = self.after.rules.iter().flat_map(RuleState::written_series).collect();
        let orphaned = std::mem::take(&mut self.after.orphaned_series).into_iter();
        let ended = orphaned.filter(|labels| !written.contains(labels));
        let markers: Vec<_> = ended.map(|labels| stale_marker(labels, self.time)).collect();
        if !markers.is_empty() {
            self.stage = Stage::Write(markers);
        }
    }

    /// Computes the rule's new state and its samples from its query result.
    fn process_result(
        &mut self,
        rule: &Rule,
        result: Vec<VectorSample>,
        expanded: Vec<(Labels, AlertSample)>,
    ) -> Result<Stage, RuleFailure> {
        let RuleKind::Alerting(alerting) = &rule.kind else {
            return self.record(rule, result).map(Stage::Write).map_err(RuleFailure::Failed);
        };
        let mut samples = match self.expand(rule, alerting, &result, expanded)? {
            ExpansionProgress::Complete(alert_samples) => {
                self.update_alerts(alerting, alert_samples).map_err(RuleFailure::Failed)?
            }
            ExpansionProgress::NeedsQuery { text, expanded } => {
                return Ok(Stage::TemplateQuery { text, result, expanded });
            }
        };
        let written: BTreeSet<&Labels> = samples.iter().map(|sample| &sample.labels).collect();
        let before = self.before.rules.get(self.rule).map(RuleState::written_series).unwrap_or_default();
        let ended: Vec<Labels> = before.into_iter().filter(|labels| !written.contains(labels)).collect();
        samples.extend(ended.into_iter().map(|labels| stale_marker(labels, self.time)));
        Ok(Stage::Write(samples))
    }

    /// Updates the series of a recording rule, and returns their samples and the stale markers of those that have ended.
    fn record(&mut self, rule: &Rule, mut samples: Vec<VectorSample>) -> Result<Vec<VectorSample>, String> {
        let added_bytes = self.group.added_bytes(rule);
        self.grow_state_to(samples.iter().map(|sample| series_bytes(&sample.labels) + added_bytes).sum())?;
        let mut recorded = RecordedLabels::new(self.group, rule);
        for sample in &mut samples {
            let value = rule.recorded_value(sample.value.clone());
            *sample = VectorSample { labels: recorded.of(&sample.labels), timestamp: self.time, value };
        }

        let series: RecordedSeries = samples.iter().map(|sample| sample.labels.clone()).collect();
        if series.len() < samples.len() {
            return Err(DUPLICATE_SERIES.into());
        }
        self.check_limit(samples.len(), "series")?;

        let state = &mut self.after.rules[self.rule];
        let ended = state.series.without(&series);
        // An unchanged set stays shared with the earlier state, which saves comparing them again.
        if !ended.is_empty() || series.len() != state.series.len() {
            state.series = series;
        }
        samples.extend(ended.into_iter().map(|labels| stale_marker(labels, self.time)));
        Ok(samples)
    }

    /// Updates the alerts of a rule and returns their `ALERTS` and `ALERTS_FOR_STATE` samples.
    fn update_alerts(
        &mut self,
        rule: &AlertingOptions,
        alert_samples: Vec<(Labels, AlertSample)>,
    ) -> Result<Vec<VectorSample>, String> {
        let mut result = BTreeMap::new();
        for (labels, alert_sample) in alert_samples {
            if result.insert(labels, alert_sample).is_some() {
                let text = "vector contains metrics with the same labelset after applying alert labels";
                return Err(text.into());
            }
        }
        let state = &mut self.after.rules[self.rule];
        state.confirm_provisional(self.eval_time, |labels| result.contains_key(labels));
        let active_since = std::mem::take(&mut state.active_since);
        let held =
            self.holds_alerts.then(|| AlertingOptions { keep_firing_for_ms: i64::MAX, ..rule.clone() });
        let after: RuleAlerts =
            advance(&state.alerts, &active_since, result, self.eval_time, held.as_ref().unwrap_or(rule));
        self.check_limit(after.values().filter(|alert| alert.state.is_active()).count(), "alerts")?;
        self.grow_state_to(alerts_bytes(&after))?;
        let sample =
            |(labels, value)| VectorSample { labels, timestamp: self.time, value: SampleValue::Float(value) };
        let samples = alert_series(&after).into_iter().map(sample).collect();
        self.after.rules[self.rule].alerts = after;
        Ok(samples)
    }

    /// Reserves the memory by which the current rule's new state exceeds its previous one.
    fn grow_state_to(&self, bytes: usize) -> Result<(), String> {
        let growth = bytes.saturating_sub(self.after.rules[self.rule].bytes());
        let Some(memory) = self.memory.filter(|_| growth > 0) else { return Ok(()) };
        memory.grow(growth).map_err(|error| format!(
"the alerts and recorded series of the tenant's rules exceed the limit of {} on this node (tenant \
                 setting rule_memory_max): aggregate the results, or raise the limit \
                 (err-saturn-rule-memory-limit)",
format_bytes(error.bytes_max as u64)))
    }

    fn check_limit(&self, count: usize, noun: &str) -> Result<(), String> {
        match self.group.limit {
            limit if limit > 0 && count > limit => {
                Err(format!("exceeded limit of {limit} with {count} {noun}"))
            }
            _ => Ok(()),
        }
    }

    /// Expands the label and annotation templates for all samples. Stops early if a template needs a query
    /// that has not run yet.
    fn expand(
        &self,
        rule: &Rule,
        alerting: &AlertingOptions,
        result: &[VectorSample],
        mut expanded: Vec<(Labels, AlertSample)>,
    ) -> Result<ExpansionProgress, OverWork> {
        let needed = RefCell::new(None);
        let query = |text: &str| {
            let is_filtered = !self.group.input_filter.is_empty();
            let text =
                if is_filtered { work::temporarily(|| self.group.query_for(text))? } else { text.to_owned() };
            if let Some(query_result) = self.template_results.get(&text) {
                return query_result.clone();
            }
            needed.borrow_mut().get_or_insert(text);
            Err("the query has not run yet".into())
        };

        let mut external_labels = self.server.external_labels.to_builder();
        for (name, value) in &self.group.external_labels {
            external_labels.set(name, value);
        }
        let external_labels = &external_labels.build();
        let external_url = self.server.external_url;
        let templates = RuleTemplates { external_labels, external_url, now: self.eval_time, query: &query };
        let added = self.group.labels_of(rule);
        for sample in &result[expanded.len()..] {
            let value = float(&sample.value);
            let expand = |text: &str| {
                let expanded = templates.expand(&rule.name, text, &sample.labels, value);
                let text = expanded
                    .unwrap_or_else(|error| shorten_message(format!("<error expanding template: {error}>")));
                work::charge_bytes(ALERT_COPIES * text.len()).map(|()| text)
            };
            let mut labels = sample.labels.to_builder();
            labels.remove(METRIC_NAME);
            for (name, text) in &added {
                labels.set(name, &expand(text)?);
            }
            labels.set("alertname", &rule.name);
            self.group.add_external_labels(&mut labels);
            let texts = alerting.annotations.iter();
            let annotations = texts
                .map(|(name, text)| Ok((name.clone(), expand(text)?)))
                .collect::<Result<BTreeMap<_, _>, OverWork>>()?;
            if let Some(text) = needed.take() {
                return Ok(ExpansionProgress::NeedsQuery { text, expanded });
            }
            let labels = labels.build();
            // The annotations' texts have been charged already.
            let texts: usize = annotations.values().map(String::len).sum();
            work::charge_bytes(ALERT_COPIES * (alert_bytes(&labels, &annotations) - texts))?;
            expanded.push((labels, AlertSample { value, annotations }));
        }
        Ok(ExpansionProgress::Complete(expanded))
    }
}

/// The progress of expanding a rule's templates.
enum ExpansionProgress {
    Complete(Vec<(Labels, AlertSample)>),
    /// Expansion stopped at a sample whose template needs the query `text`.
    NeedsQuery {
        text: String,
        expanded: Vec<(Labels, AlertSample)>,
    },
}

/// Converts the result of a rule's query to an instant vector.
fn vector(value: Value, timestamp: TimestampMs) -> Result<Vec<VectorSample>, String> {
    match value {
        Value::Vector(samples) => Ok(samples),
        Value::Scalar { value, .. } => {
            let value = SampleValue::Float(value);
            Ok(vec![VectorSample { labels: Labels::empty(), timestamp, value }])
        }
        Value::String { .. } | Value::Matrix(_) => Err("rule result is not a vector or scalar".into()),
    }
}

fn queried_samples(samples: Vec<VectorSample>) -> Vec<QueriedSample> {
    let samples = samples.into_iter();
    samples.map(|sample| QueriedSample { value: float(&sample.value), labels: sample.labels }).collect()
}

/// The value that templates see: the float, or 0 for a native histogram.
fn float(value: &SampleValue) -> f64 {
    match value {
        SampleValue::Float(value) => *value,
        SampleValue::Histogram(_) => 0.0,
    }
}
