//! Helpers to catch up on missed evaluations: one range query replaces an instant query at each missed
//! evaluation time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use saturn_model::{METRIC_NAME, MatchOp, Matcher, SeriesColumns, TimestampMs};
use saturn_promql::{SampleValue, VectorSample, parse};

use super::alert::{ALERTS, ALERTS_FOR_STATE};
use super::group::RuleGroup;

/// The metrics that alerting rules write.
pub(super) const ALERT_METRICS: [&str; 2] = [ALERTS, ALERTS_FOR_STATE];
/// Functions whose results differ between an instant query and a range query.
pub(super) const RANGE_DEPENDENT_FUNCTIONS: [&str; 4] = ["start()", "end()", "step()", "range()"];

/// The names of the metrics that a query selects by name.
pub fn metrics_of(query: &str) -> BTreeSet<String> {
    let Ok(expr) = parse(query) else { return BTreeSet::new() };
    expr.selectors().into_iter().filter_map(metric_of).map(str::to_owned).collect()
}

/// The metric that a selector selects, if it names exactly one.
pub(super) fn metric_of(matchers: &[Matcher]) -> Option<&str> {
    matchers
        .iter()
        .find(|matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal)
        .map(Matcher::value)
}

impl RuleGroup {
    /// The queries that can run for several evaluation times in advance, because they read no series that the
    /// group writes.
    pub fn prefetchable_queries(&self) -> BTreeSet<&str> {
        let written: BTreeSet<&str> =
            self.rules.iter().map(|rule| rule.name.as_str()).chain(ALERT_METRICS).collect();
        let reads_others = |query: &&str| {
            let Ok(expr) = parse(query) else { return false };
            expr.selectors()
                .into_iter()
                .all(|matchers| metric_of(matchers).is_some_and(|name| !written.contains(name)))
        };
        let queries = self.rules.iter().map(|rule| rule.query.as_str());
        queries
            .filter(|query| !RANGE_DEPENDENT_FUNCTIONS.iter().any(|word| query.contains(word)))
            .filter(reads_others)
            .collect()
    }
}

/// Splits the result of a range query into one instant vector per timestamp.
pub fn split_by_timestamp(series: &[SeriesColumns]) -> BTreeMap<TimestampMs, Vec<VectorSample>> {
    let mut vectors: BTreeMap<TimestampMs, Vec<VectorSample>> = BTreeMap::new();
    for one in series {
        let floats = one.timestamps.iter().zip(one.values.iter().map(|value| SampleValue::Float(*value)));
        let histograms = one.histograms.timestamps.iter();
        let histograms = histograms
            .zip(one.histograms.values.iter().map(|value| SampleValue::Histogram(Arc::clone(value))));
        for (time, value) in floats.chain(histograms) {
            let timestamp = TimestampMs(*time);
            let sample = VectorSample { labels: one.labels.clone(), timestamp, value };
            vectors.entry(timestamp).or_default().push(sample);
        }
    }
    vectors
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;
    use crate::rules::parse_group;

    #[test]
    fn queries_that_read_the_groups_output_are_not_prefetched() {
        let group = "
name: g
rules:
- {record: 'a:sum', expr: sum(a)}
- {record: 'b:sum', expr: 'sum(a:sum) + sum(b)'}
- {alert: Other, expr: '{job=\"x\"} > 0'}
- {alert: Again, expr: 'ALERTS{alertname=\"Other\"}'}
- {alert: First, expr: a @ start() > 0}
- {alert: Constant, expr: vector(1)}
- {alert: Both, expr: c > 0 and on() d}";
        let group = parse_group(group).expect("valid");
        let ahead: Vec<&str> = group.prefetchable_queries().into_iter().collect();
        assert_eq!(ahead, ["c > 0 and on () d", "sum(a)", "vector(1)"]);
    }

    #[test]
    fn range_result_is_split_into_instant_vectors() {
        let series = |name, times: &[i64]| {
            let labels = Labels::from_pairs([("s", name)]).expect("valid");
            SeriesColumns::floats(labels, times.to_vec(), times.iter().map(|time| *time as f64).collect())
        };
        let vectors = split_by_timestamp(&[series("x", &[1, 2]), series("y", &[2, 3])]);
        let names = vectors.iter().map(|(time, samples)| {
            let names: String = samples.iter().filter_map(|sample| sample.labels.get("s")).collect();
            (time.0, names)
        });
        assert_eq!(names.collect::<Vec<_>>(), [(1, "x".into()), (2, "xy".into()), (3, "y".into())]);
    }
}
