//! Computes the samples of recording rules for a past time range from range queries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use saturn_model::{Labels, SeriesColumns, TimestampMs};
use saturn_promql::{SampleValue, VectorSample};

use super::catch_up::{RANGE_DEPENDENT_FUNCTIONS, metrics_of};
use super::evaluation::DUPLICATE_SERIES;
use super::group::{Rule, RuleGroup, RuleKind};
use super::recorded::RecordedLabels;
use super::state::stale_marker;

impl RuleGroup {
    /// The group's recording rules, in order.
    pub fn recording_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.kind == RuleKind::Recording)
    }

    /// Whether each recording rule can be computed for a whole range before the next one. That is not so if a
    /// rule reads the previous evaluation's output, or depends on the query's range.
    pub fn can_backfill_by_range(&self) -> bool {
        let mut read = BTreeSet::new();
        self.recording_rules().all(|rule| {
            read.extend(metrics_of(&rule.query));
            !read.contains(&rule.name)
                && !RANGE_DEPENDENT_FUNCTIONS.iter().any(|word| rule.query.contains(word))
        })
    }

    /// Returns the series that a rule records at the steps of `range`, with their stale markers. `results`
    /// begin one step earlier.
    pub fn backfilled_series(
        &self,
        rule: &Rule,
        mut results: BTreeMap<TimestampMs, Vec<VectorSample>>,
        range: RangeInclusive<TimestampMs>,
        step_ms: i64,
    ) -> Result<Vec<SeriesColumns>, String> {
        let mut recorded = RecordedLabels::new(self, rule);
        let (mut series, mut previous) = (BTreeMap::new(), BTreeSet::new());
        let mut time = TimestampMs(range.start().0 - step_ms);
        while time <= *range.end() {
            let mut samples = results.remove(&time).unwrap_or_default();
            samples.iter_mut().for_each(|sample| sample.labels = recorded.of(&sample.labels));
            let current: BTreeSet<Labels> = samples.iter().map(|sample| sample.labels.clone()).collect();
            if current.len() < samples.len() {
                return Err(DUPLICATE_SERIES.to_owned());
            }
            if (1..samples.len()).contains(&self.limit) {
                return Err(format!("exceeded limit of {} with {} series", self.limit, samples.len()));
            }
            samples.extend(previous.difference(&current).map(|labels| stale_marker(labels.clone(), time)));
            for VectorSample { labels, value, .. } in samples.into_iter().filter(|_| range.contains(&time)) {
                let empty = |labels: &Labels| SeriesColumns::floats(labels.clone(), Vec::new(), Vec::new());
                let columns = series.entry(labels).or_insert_with_key(empty);
                match rule.recorded_value(value) {
                    SampleValue::Float(value) => {
                        columns.timestamps.push(time.0);
                        columns.values.push(value);
                    }
                    SampleValue::Histogram(histogram) => {
                        columns.histograms.timestamps.push(time.0);
                        columns.histograms.values.push(histogram);
                    }
                }
            }
            (previous, time) = (current, TimestampMs(time.0 + step_ms));
        }
        Ok(series.into_values().collect())
    }
}

/// Orders groups so that each comes after those whose recorded series it reads, except in a cycle.
pub fn backfill_order(groups: Vec<RuleGroup>) -> Vec<RuleGroup> {
    let with_inputs = |group: RuleGroup| {
        let inputs: BTreeSet<String> =
            group.recording_rules().flat_map(|rule| metrics_of(&rule.query)).collect();
        (group, inputs)
    };
    let (mut open, mut ordered) = (groups.into_iter().map(with_inputs).collect::<Vec<_>>(), Vec::new());
    while !open.is_empty() {
        let ready = open.iter().position(|(group, inputs)| {
            let others = open.iter().filter(|(other, _)| other.name != group.name);
            !others.flat_map(|(other, _)| other.recording_rules()).any(|rule| inputs.contains(&rule.name))
        });
        ordered.push(open.remove(ready.unwrap_or(0)).0);
    }
    ordered
}
