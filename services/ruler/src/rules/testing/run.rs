//! Runs rule tests. Each step evaluates the groups, with only the input samples up to that step visible.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::{Labels, SeriesColumns, TimestampMs};
use saturn_promql::ast::Expr;
use saturn_promql::promqltest::{TestStore, parse_metric, parse_series_values};
use saturn_promql::{
    EvalParams, Queryable, SampleValue, SelectorRequest, SourceError, Value, VectorSample, evaluate,
    format_duration, parse,
};
use serde::Serialize;

use super::{Test, TestFile};
use crate::rules::alert::AlertState;
use crate::rules::evaluation::{EvaluationStep, GroupEvaluation, RuleQueryResult, ServerContext};
use crate::rules::explain::{AlertCondition, Explanation};
use crate::rules::group::{RuleGroup, RuleKind};
use crate::rules::schedule::Schedule;
use crate::rules::state::{GroupState, RuleHealth};

mod check;

const LOOKBACK_EDGE_HINT: &str = "this check expects a sample that is exactly 5m old, which Prometheus 2 selects and \
     Prometheus 3 and Saturn do not: extend input_series, or choose an earlier eval_time";

/// Whether a run records the history that is needed to explain alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Explain {
    /// Failed alert checks include the values, states and reasons of all earlier steps.
    Yes,
    /// Failed alert checks include no explanation.
    No,
}

/// The result of one test.
#[derive(Clone, Debug, Serialize)]
pub struct TestReport {
    /// The test's name, or its number if it has none.
    pub name: String,
    /// The timestamp that corresponds to time 0 in the test.
    pub start: TimestampMs,
    /// The number of checks in the test.
    pub checks: usize,
    /// The failures; empty if the test passed.
    pub failures: Vec<TestFailure>,
}

/// A failed check, or an error that stopped a test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TestFailure {
    /// The check and its time, or the error message.
    pub text: String,
    /// The expected items, one per line. Empty if no comparison was possible.
    pub expected: Vec<String>,
    /// The actual items.
    pub found: Vec<String>,
    /// The history that explains the alerts that differ.
    pub explanation: Vec<Explanation>,
    /// The likely cause, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<&'static str>,
}

impl TestFailure {
    fn of(text: String) -> Self {
        Self { text, ..Self::default() }
    }

    /// Whether no comparison was possible.
    pub fn is_error(&self) -> bool {
        self.expected.is_empty() && self.found.is_empty()
    }
}

impl TestFile {
    /// Runs all tests against the groups from the rule files.
    pub fn run(&self, groups: &[RuleGroup], explain: Explain) -> Vec<TestReport> {
        let mut ordered: Vec<&RuleGroup> = groups.iter().collect();
        ordered.sort_by_key(|group| self.group_eval_order.iter().position(|name| *name == group.name));
        let reports = (1..).zip(&self.tests).map(|(number, test)| {
            let name = match test.name.as_str() {
                "" => format!("test {number}"),
                name => name.to_owned(),
            };
            let failures =
                self.run_test(test, &ordered, explain).unwrap_or_else(|text| vec![TestFailure::of(text)]);
            let checks = test.alert_rule_test.len() + test.promql_expr_test.len();
            TestReport { name, start: test.start, checks, failures }
        });
        reports.collect()
    }

    /// Runs a test, and marks the checks that fail only because the lookback excludes its first millisecond.
    fn run_test(
        &self,
        test: &Test,
        groups: &[&RuleGroup],
        explain: Explain,
    ) -> Result<Vec<TestFailure>, String> {
        let mut failures = Runner::new(self, test, groups, explain)?.run();
        if failures.is_empty() {
            return Ok(failures);
        }

        let with_edge =
            Runner { includes_lookback_edge: true, ..Runner::new(self, test, groups, Explain::No)? };
        let remaining = with_edge.run();
        // An error can end a run, so its later checks may not have passed.
        if !remaining.iter().chain(&failures).any(TestFailure::is_error) {
            for failure in &mut failures {
                let remains = remaining.iter().any(|other| other.text == failure.text);
                failure.hint = (!remains).then_some(LOOKBACK_EDGE_HINT);
            }
        }
        Ok(failures)
    }
}

/// A query source that hides the samples after `time`, because later input has not been ingested yet.
struct TruncatedSource<'a> {
    store: &'a TestStore,
    time: TimestampMs,
}

impl Queryable for TruncatedSource<'_> {
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
        if request.start > self.time {
            return Ok(Arc::new([]));
        }
        self.store.select(&SelectorRequest { end: request.end.min(self.time), ..request.clone() })
    }
}

/// The state of a running test.
struct Runner<'a> {
    file: &'a TestFile,
    test: &'a Test,
    external_labels: Labels,
    groups: Vec<(&'a RuleGroup, GroupState)>,
    store: TestStore,
    /// The time of the current step.
    now: TimestampMs,
    /// Cache of parsed expressions, because rules run the same queries at every step.
    parsed: BTreeMap<String, Arc<Expr>>,
    explain: Explain,
    /// Whether the lookback includes its first millisecond, as in Prometheus 2.
    includes_lookback_edge: bool,
    /// The history of the alerting rules under test, by alert name.
    history: BTreeMap<String, Vec<Explanation>>,
}

impl<'a> Runner<'a> {
    fn new(
        file: &'a TestFile,
        test: &'a Test,
        groups: &[&'a RuleGroup],
        explain: Explain,
    ) -> Result<Self, String> {
        let labels = test.external_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let external_labels = Labels::from_pairs(labels).map_err(|e| format!("external_labels: {e}"))?;
        if let Some(check) = test.alert_rule_test.iter().find(|check| check.alertname.is_empty()) {
            let time = format_duration(check.time_ms);
            return Err(format!("an alert_rule_test at eval_time {time} has no alertname"));
        }
        Ok(Self {
            file,
            test,
            external_labels,
            groups: groups.iter().map(|group| (*group, GroupState::new(group))).collect(),
            store: input(test)?,
            now: test.start,
            parsed: BTreeMap::new(),
            explain,
            includes_lookback_edge: false,
            history: BTreeMap::new(),
        })
    }

    fn run(mut self) -> Vec<TestFailure> {
        let alert_times = self.test.alert_rule_test.iter().map(|check| check.time_ms);
        let expr_times = self.test.promql_expr_test.iter().map(|check| check.time_ms);
        let last_ms = alert_times.chain(expr_times).max().unwrap_or(0);
        let mut failures = Vec::new();
        let mut elapsed_ms = 0;
        while elapsed_ms <= last_ms {
            self.now = TimestampMs(self.test.start.0 + elapsed_ms);
            let errors = self.step(TimestampMs(elapsed_ms));
            if !errors.is_empty() {
                failures.extend(errors);
                return failures;
            }
            let schedules = self.groups.iter().map(|(group, _)| self.ticks(group)).chain([self.schedule()]);
            let next_ms =
                schedules.map(|ticks| ticks.next_after(TimestampMs(elapsed_ms)).0).fold(i64::MAX, i64::min);
            let due = |check: &&super::AlertCheck| (elapsed_ms..next_ms).contains(&check.time_ms);
            let checks = self.test.alert_rule_test.iter().filter(due);
            failures.extend(checks.filter_map(|check| self.check_alerts(check)));
            elapsed_ms = next_ms;
        }
        for check in &self.test.promql_expr_test {
            failures.extend(self.check_expr(check));
        }
        failures
    }

    /// The times at which all rules are evaluated, from the start of the test.
    fn schedule(&self) -> Schedule {
        Schedule { interval_ms: self.file.evaluation_interval_ms, phase_ms: 0 }
    }

    fn ticks(&self, group: &RuleGroup) -> Schedule {
        self.schedule().divided(group.alert_interval_ms.unwrap_or(0))
    }

    /// Evaluates the rules that are due, and returns their errors.
    fn step(&mut self, elapsed: TimestampMs) -> Vec<TestFailure> {
        let mut errors = Vec::new();
        for index in 0..self.groups.len() {
            if !self.ticks(self.groups[index].0).includes(elapsed) {
                continue;
            }
            let (group, state) = self.groups[index].clone();
            let due = (!self.schedule().includes(elapsed)).then(|| group.rules_with_alert_interval());
            let state = self.evaluate(group, &state, due.as_deref());
            for (rule, state) in group.rules.iter().zip(&state.rules) {
                if let RuleHealth::Failed(reason) = &state.health {
                    let time = format_duration(self.now.0 - self.test.start.0);
                    errors.push(TestFailure::of(format!("rule {} failed at {time}: {reason}", rule.name)));
                }
            }
            if self.explain == Explain::Yes {
                self.record_history(group, &state);
            }
            self.groups[index].1 = state;
        }
        errors
    }

    fn evaluate(&mut self, group: &RuleGroup, state: &GroupState, due: Option<&[bool]>) -> GroupState {
        let external_labels = self.external_labels.clone();
        let server =
            ServerContext { external_labels: &external_labels, external_url: &self.test.external_url };
        let mut evaluation = GroupEvaluation::new(group, state, self.now, 0, server).only(due);
        loop {
            match evaluation.next() {
                EvaluationStep::Query { text, time } => {
                    let result = self
                        .query(text, time)
                        .map_or_else(RuleQueryResult::Failed, RuleQueryResult::Complete);
                    evaluation.complete_query(result);
                }
                EvaluationStep::Write(samples) => {
                    let rejected = samples.iter().filter_map(|sample| {
                        self.store.append(&sample.labels, sample.timestamp.0, &sample.value).err()
                    });
                    let outcome = rejected.last().map_or(Ok(()), Err);
                    evaluation.complete_write(outcome);
                }
                EvaluationStep::Done => return evaluation.finish().0,
            }
        }
    }

    fn query(&mut self, text: &str, time: TimestampMs) -> Result<Value, String> {
        let expr = match self.parsed.get(text) {
            Some(expr) => Arc::clone(expr),
            None => {
                let expr = Arc::new(parse(text).map_err(|error| error.to_string())?);
                self.parsed.insert(text.to_owned(), Arc::clone(&expr));
                expr
            }
        };
        let mut params = EvalParams::instant(time);
        params.default_subquery_step_ms = self.file.evaluation_interval_ms;
        params.lookback_ms += i64::from(self.includes_lookback_edge);
        let source = TruncatedSource { store: &self.store, time: self.now };
        let result = evaluate(&expr, &params, &source, &|| false).map_err(|error| error.to_string())?;
        Ok(result.value)
    }

    /// Records the explanations of a group's alerts at this step, for the alerts that the test checks.
    fn record_history(&mut self, group: &RuleGroup, state: &GroupState) {
        for (rule, state) in group.rules.iter().zip(&state.rules) {
            let is_tested = self.test.alert_rule_test.iter().any(|check| check.alertname == rule.name);
            if !is_tested || rule.kind == RuleKind::Recording {
                continue;
            }
            let condition = AlertCondition::of(rule);
            let time = TimestampMs(self.now.0 - group.offset_ms().unwrap_or(0));
            let operand = self.query(&condition.operand, time).and_then(samples).unwrap_or_default();
            let explained = condition.explain(group, rule, &operand, state, self.now);
            self.history.entry(rule.name.clone()).or_default().extend(explained);
        }
    }

    /// The currently firing alerts with this name.
    fn firing(&self, name: &str) -> Vec<super::ExpectedAlert> {
        let rules = self.groups.iter().flat_map(|(group, state)| group.rules.iter().zip(&state.rules));
        let rules = rules.filter(|(rule, _)| rule.name == name);
        let alerts = rules.flat_map(|(_, state)| state.alerts.values());
        let firing = alerts.filter(|alert| matches!(alert.state, AlertState::Firing { .. }));
        let mut found: Vec<_> = firing
            .map(|alert| super::ExpectedAlert {
                exp_labels: alert.labels.iter().map(|(name, value)| (name.into(), value.into())).collect(),
                exp_annotations: alert.annotations.clone(),
            })
            .collect();
        found.sort();
        found
    }
}

/// Loads all input series into a store.
fn input(test: &Test) -> Result<TestStore, String> {
    let mut series = BTreeMap::new();
    for input in &test.input_series {
        let fail = |error: String| format!("input series {}: {error}", input.series);
        let values = parse_series_values(&input.values).map_err(fail)?;
        // A later line for the same series replaces an earlier one.
        series.insert(parse_metric(&input.series).map_err(fail)?, values);
    }
    let mut store = TestStore::default();
    for (labels, values) in series {
        let times = std::iter::successors(Some(test.start.0), |time| time.checked_add(test.interval_ms));
        for (time, value) in times.zip(values) {
            if let Some(value) = value {
                store.append(&labels, time, &value)?;
            }
        }
    }
    Ok(store)
}

/// Converts a query result to an instant vector, as rules and checks require.
fn samples(value: Value) -> Result<Vec<VectorSample>, String> {
    match value {
        Value::Vector(samples) => Ok(samples),
        Value::Scalar { timestamp, value } => {
            Ok(vec![VectorSample { labels: Labels::empty(), timestamp, value: SampleValue::Float(value) }])
        }
        Value::String { .. } | Value::Matrix(_) => Err("rule result is not a vector or scalar".into()),
    }
}
