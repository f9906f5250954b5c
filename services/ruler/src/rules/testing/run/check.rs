//! Compares alerts and query results with the expectations of a rule test.

use std::collections::BTreeMap;

use saturn_model::{Histogram, Labels, METRIC_NAME, TimestampMs};
use saturn_promql::promqltest::{parse_metric, parse_series_values};
use saturn_promql::{SampleValue, format_duration};

use super::super::{AlertCheck, ExpectedAlert, ExprCheck};
use super::{Runner, TestFailure, samples};
use crate::rules::explain::Explanation;

impl Runner<'_> {
    /// Compares the currently firing alerts. The expected alerts omit `alertname`, so it is added here.
    pub(super) fn check_alerts(&self, check: &AlertCheck) -> Option<TestFailure> {
        let mut expected = check.exp_alerts.clone();
        for alert in &mut expected {
            alert.exp_labels.insert("alertname".into(), check.alertname.clone());
        }
        expected.sort();
        let found = self.firing(&check.alertname);
        if expected == found {
            return None;
        }
        let difference: Vec<&ExpectedAlert> = {
            let missing = expected.iter().filter(|alert| !found.contains(alert));
            missing.chain(found.iter().filter(|alert| !expected.contains(alert))).collect()
        };
        let history = self.history.get(&check.alertname).into_iter().flatten();
        let history = history.filter(|one| difference.iter().any(|alert| may_be_source_of(one, alert)));
        Some(TestFailure {
            text: format!("alert {} at {}", check.alertname, format_duration(check.time_ms)),
            expected: expected.iter().map(describe).collect(),
            found: found.iter().map(describe).collect(),
            explanation: history.cloned().collect(),
            hint: None,
        })
    }

    /// Compares the result of a query.
    pub(super) fn check_expr(&mut self, check: &ExprCheck) -> Option<TestFailure> {
        let text = format!("{} at {}", check.expr, format_duration(check.time_ms));
        let time = TimestampMs(self.test.start.0 + check.time_ms);
        let fail = |error: String| Some(TestFailure::of(format!("{text}: {error}")));
        let found = match self.query(&check.expr, time).and_then(samples) {
            Ok(found) => found,
            Err(error) => return fail(error),
        };
        let found = sorted(found.into_iter().map(|sample| (sample.labels, sample.value)));
        let expected = match expected_samples(check) {
            Ok(expected) => expected,
            Err(error) => return fail(error),
        };
        let is_fuzzy = self.file.fuzzy_compare;
        let is_same = expected.len() == found.len()
            && expected.iter().zip(&found).all(|(a, b)| a.0 == b.0 && is_same_value(&a.1, &b.1, is_fuzzy));
        if is_same {
            return None;
        }
        let describe = |(labels, value): &(Labels, SampleValue)| match value {
            SampleValue::Float(value) => format!("{labels} {value}"),
            SampleValue::Histogram(histogram) => format!("{labels} {histogram:?}"),
        };
        let (expected, found) =
            (expected.iter().map(describe).collect(), found.iter().map(describe).collect());
        Some(TestFailure { text, expected, found, ..TestFailure::default() })
    }
}

fn sorted(samples: impl Iterator<Item = (Labels, SampleValue)>) -> Vec<(Labels, SampleValue)> {
    let mut samples: Vec<_> = samples.collect();
    samples.sort_by(|a, b| a.0.cmp(&b.0));
    samples
}

fn expected_samples(check: &ExprCheck) -> Result<Vec<(Labels, SampleValue)>, String> {
    let mut expected = Vec::new();
    for sample in &check.exp_samples {
        let fail = |error: String| format!("labels {:?}: {error}", sample.labels);
        let labels = parse_metric(&sample.labels).map_err(fail)?;
        if sample.histogram.is_empty() {
            expected.push((labels, SampleValue::Float(sample.value)));
            continue;
        }
        let mut values = parse_series_values(&sample.histogram).map_err(fail)?;
        match (values.pop(), values.is_empty()) {
            (Some(Some(SampleValue::Histogram(histogram))), true) => {
                expected.push((labels, SampleValue::Histogram(histogram)));
            }
            _ => return Err(fail(format!("expected one histogram, found {:?}", sample.histogram))),
        }
    }
    Ok(sorted(expected.into_iter()))
}

fn is_same_value(a: &SampleValue, b: &SampleValue, is_fuzzy: bool) -> bool {
    match (a, b) {
        (SampleValue::Float(a), SampleValue::Float(b)) => {
            let is_next = is_fuzzy && (a.next_up() == *b || a.next_down() == *b);
            a == b || is_next || (a.is_nan() && b.is_nan())
        }
        (SampleValue::Histogram(a), SampleValue::Histogram(b)) => compacted(a) == compacted(b),
        _ => false,
    }
}

/// Returns the histogram without its empty buckets.
fn compacted(histogram: &Histogram) -> Histogram {
    let mut histogram = histogram.clone();
    histogram.compact();
    histogram
}

/// Formats an alert as `{a="b"}`, followed by its annotations if it has any.
fn describe(alert: &ExpectedAlert) -> String {
    let pairs = |texts: &BTreeMap<String, String>| {
        let pairs: Vec<String> = texts.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        format!("{{{}}}", pairs.join(", "))
    };
    match alert.exp_annotations.is_empty() {
        true => pairs(&alert.exp_labels),
        false => format!("{} annotations {}", pairs(&alert.exp_labels), pairs(&alert.exp_annotations)),
    }
}

/// Whether the explained series could be the source of the alert: all labels that both have are equal.
fn may_be_source_of(explanation: &Explanation, alert: &ExpectedAlert) -> bool {
    let mut labels = explanation.series.iter().filter(|(name, _)| *name != METRIC_NAME);
    labels.all(|(name, value)| alert.exp_labels.get(name).is_none_or(|other| other == value))
}
