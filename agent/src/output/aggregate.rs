//! Computes one stream aggregation rule, without IO.
//!
//! Samples are assigned to windows by their own timestamps, so all buckets of a histogram land in the same
//! window. Counters are aggregated by their increases. The state holds the totals together with the last
//! value of each input, so a restart from any saved state continues without a jump.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use saturn_model::{Labels, METRIC_NAME};
use serde::{Deserialize, Serialize};

use crate::clock::ms;
use crate::config::agent::{Aggregation, AggregationFunction};

/// Maximum number of values per window that are kept for quantiles. Beyond that, a random sample is kept.
const VALUES_MAX: usize = 10_000;
/// The number of VictoriaMetrics histogram buckets per power of ten.
const BUCKETS_PER_DECADE: f64 = 18.0;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename = "State")]
pub(super) struct AggregationState {
    /// The groups by their encoded labels, which include the input's metric name.
    groups: BTreeMap<String, Group>,
    /// The end of the last closed window.
    closed_ms: i64,
}

#[derive(Default, Serialize, Deserialize)]
struct Group {
    inputs: HashMap<u64, Input>,
    /// The open windows by end time.
    windows: BTreeMap<i64, Window>,
    total: f64,
    buckets: BTreeMap<i32, f64>,
}

#[derive(Serialize, Deserialize)]
struct Input {
    value: f64,
    time_ms: i64,
    /// The number of windows closed since the input's last sample.
    silent: u8,
}

#[derive(Default, Serialize, Deserialize)]
struct Window {
    /// For each input, its increase and the number of seconds that it covers.
    increases: BTreeMap<u64, (f64, f64)>,
    count: usize,
    sum: f64,
    /// The sum of squared deviations from the mean.
    squares: f64,
    min: Option<f64>,
    max: Option<f64>,
    last: Option<(i64, f64)>,
    values: Vec<f64>,
    distinct: BTreeSet<u64>,
    buckets: BTreeMap<i32, f64>,
}

pub(super) struct Sample {
    /// The hash that identifies the sample's series within its group.
    pub(super) input: u64,
    pub(super) time_ms: i64,
    pub(super) value: f64,
    /// Whether the series is known to have just started, so that a counter has counted from 0.
    pub(super) is_new: bool,
}

/// Returns the group labels of a series. Two agents must never write the same output series, so the group
/// keeps `instance` or else gets a label that names the agent.
pub(super) fn group_of(rule: &Aggregation, labels: &Labels, agent: &str) -> Labels {
    let is_in = |list: &[String], name: &str| list.iter().any(|listed| listed == name);
    let mut group = labels.to_builder();
    group.retain(|name| {
        name == METRIC_NAME
            || !is_in(&rule.without, name)
                && (rule.by.is_empty() || name == "instance" || is_in(&rule.by, name))
    });
    if group.get("instance").is_none() {
        group.set("saturn_agent", agent);
    }
    group.build()
}

/// The part of an output's name between the input name and the function, such as `:1m_without_pod_`.
pub(super) fn infix(rule: &Aggregation) -> String {
    let mut words = vec![rule.interval.to_string()];
    for (word, names) in
        [("by", &rule.by), ("without", &rule.without)].into_iter().filter(|(_, names)| !names.is_empty())
    {
        words.push(word.to_owned());
        words.extend(names.iter().cloned().collect::<BTreeSet<_>>());
    }
    format!(":{}_", words.join("_"))
}

impl AggregationState {
    /// Adds a sample. Returns whether it is late because its window is already closed. In that case, only its
    /// increase counts, in the next window.
    pub(super) fn add(&mut self, rule: &Aggregation, group: &Labels, sample: &Sample) -> bool {
        let Sample { input, time_ms, value, is_new } = *sample;
        if !self.groups.contains_key(group.as_encoded()) {
            self.groups.insert(group.as_encoded().to_owned(), Group::default());
        }
        let group = self.groups.get_mut(group.as_encoded()).expect("it was just added");
        let (increase, seconds) = match group.inputs.get(&input) {
            Some(before) if before.time_ms >= time_ms => return false,
            Some(before) => (
                if value < before.value { value } else { value - before.value },
                time_ms.abs_diff(before.time_ms) as f64 / 1000.0,
            ),
            None => (if is_new { value } else { 0.0 }, 0.0),
        };
        group.inputs.insert(input, Input { value, time_ms, silent: 0 });
        let (interval_ms, is_late) = (ms(rule.interval.0), time_ms < self.closed_ms);
        let window = group
            .windows
            .entry((time_ms.max(self.closed_ms) / interval_ms + 1).saturating_mul(interval_ms))
            .or_default();
        let of_input = window.increases.entry(input).or_default();
        *of_input = (of_input.0 + increase, of_input.1 + seconds);
        if !is_late {
            window.add(rule, time_ms, value);
        }
        is_late
    }

    /// Closes the window that ends at `end_ms` and returns its output samples.
    pub(super) fn close(&mut self, rule: &Aggregation, end_ms: i64) -> Vec<(Labels, f64)> {
        let (mut outputs, infix) = (Vec::new(), infix(rule));
        self.closed_ms = end_ms;
        self.groups.retain(|labels, group| {
            let (labels, mut window) =
                (Labels::from_encoded(labels).unwrap_or_default(), group.close(end_ms));
            window.values.sort_by(f64::total_cmp);
            for output in &rule.outputs {
                let mut named = labels.to_builder();
                named.set(METRIC_NAME, &format!("{}{infix}{}", labels.metric_name(), output.name));
                outputs
                    .extend(window.value(output.function, group.total).map(|value| (named.build(), value)));
                for quantile in output.quantiles.iter().filter(|_| !window.values.is_empty()) {
                    let value = window.values[(quantile * (window.values.len() - 1) as f64).round() as usize];
                    outputs.push((named.set("quantile", &quantile.to_string()).build(), value));
                }
                for (bucket, count) in
                    group.buckets.iter().filter(|_| output.function == AggregationFunction::HistogramBucket)
                {
                    outputs.push((named.set("vmrange", &range_text(*bucket)).build(), *count));
                }
            }
            !group.inputs.is_empty()
        });
        outputs
    }
}

/// Formats a bucket's `vmrange`, such as `1.000e+00...1.136e+00`. The buckets cover 1e-9 to 1e18.
fn range_text(bucket: i32) -> String {
    let bound = |bucket: i32| match bucket {
        ..-162 => "0".to_owned(),
        325.. => "+Inf".to_owned(),
        _ => format!(
            "{:.3}e{:+03}",
            10_f64.powf(f64::from(bucket.rem_euclid(18)) / BUCKETS_PER_DECADE),
            bucket.div_euclid(18)
        ),
    };
    format!("{}...{}", bound(bucket - 1), bound(bucket))
}

impl Group {
    /// Closes all windows up to `end_ms` and returns the last. Earlier windows can still be open after a
    /// restart, and count only towards the totals.
    fn close(&mut self, end_ms: i64) -> Window {
        self.inputs.values_mut().for_each(|input| input.silent += 1);
        self.inputs.retain(|_, input| input.silent <= 2);
        let mut ended: BTreeMap<_, _> = self.windows.extract_if(..=end_ms, |_, _| true).collect();
        for window in ended.values() {
            self.total += window.increase();
            window
                .buckets
                .iter()
                .for_each(|(bucket, count)| *self.buckets.entry(*bucket).or_default() += count);
        }
        ended.remove(&end_ms).unwrap_or_default()
    }
}

impl Window {
    fn add(&mut self, rule: &Aggregation, time_ms: i64, value: f64) {
        let mean_before = self.sum / self.count.max(1) as f64;
        (self.count, self.sum) = (self.count + 1, self.sum + value);
        self.squares += (value - mean_before) * (value - self.sum / self.count as f64);
        (self.min, self.max) =
            (Some(self.min.unwrap_or(value).min(value)), Some(self.max.unwrap_or(value).max(value)));
        self.last = self.last.filter(|(last_ms, _)| *last_ms > time_ms).or(Some((time_ms, value)));
        for output in &rule.outputs {
            match output.function {
                AggregationFunction::Quantiles if self.values.len() < VALUES_MAX => self.values.push(value),
                AggregationFunction::Quantiles => self
                    .values
                    .get_mut(fastrand::usize(..self.count))
                    .into_iter()
                    .for_each(|kept| *kept = value),
                AggregationFunction::UniqueSamples => _ = self.distinct.insert(value.to_bits()),
                AggregationFunction::HistogramBucket if value >= 0.0 => {
                    *self
                        .buckets
                        .entry(((value.log10() * BUCKETS_PER_DECADE).ceil() as i32).clamp(-162, 325))
                        .or_default() += 1.0;
                }
                _ => {}
            }
        }
    }

    fn increase(&self) -> f64 {
        self.increases.values().fold(0.0, |sum, (increase, _)| sum + increase)
    }

    /// The value of an output that is a single number.
    fn value(&self, function: AggregationFunction, total: f64) -> Option<f64> {
        let rates = || {
            self.increases
                .values()
                .filter(|(_, seconds)| *seconds > 0.0)
                .map(|(increase, seconds)| increase / seconds)
        };
        Some(match function {
            AggregationFunction::Total => total,
            AggregationFunction::Increase => self.increase(),
            AggregationFunction::RateSum => rates().reduce(|a, b| a + b)?,
            AggregationFunction::RateAvg => rates().reduce(|a, b| a + b)? / rates().count() as f64,
            _ if self.count == 0 => return None,
            AggregationFunction::SumSamples => self.sum,
            AggregationFunction::CountSamples => self.count as f64,
            AggregationFunction::CountSeries => self.increases.len() as f64,
            AggregationFunction::Last => self.last?.1,
            AggregationFunction::Min => self.min?,
            AggregationFunction::Max => self.max?,
            AggregationFunction::Avg => self.sum / self.count as f64,
            AggregationFunction::Stddev => (self.squares / self.count as f64).sqrt(),
            AggregationFunction::UniqueSamples => self.distinct.len() as f64,
            AggregationFunction::Quantiles | AggregationFunction::HistogramBucket => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(outputs: &str) -> Aggregation {
        serde_saphyr::from_str(&format!(
            "{{match: m, interval: 1m, without: [pod, instance], outputs: [{outputs}]}}"
        ))
        .expect("valid")
    }

    /// Adds samples, each given as input, second and value, and closes a window. Input 9 is marked as new.
    fn window(
        state: &mut AggregationState,
        rule: &Aggregation,
        samples: &[(u64, i64, f64)],
    ) -> Vec<(Labels, f64)> {
        let group = group_of(
            rule,
            &Labels::from_pairs([("__name__", "m"), ("pod", "p"), ("instance", "i")]).expect("valid"),
            "h",
        );
        for (input, second, value) in samples.iter().copied() {
            state.add(rule, &group, &Sample { input, time_ms: second * 1000, value, is_new: input == 9 });
        }
        state.close(rule, state.closed_ms + 60_000)
    }

    #[test]
    fn totals_survive_resets_late_samples_and_input_churn() {
        let (rule, mut state) = (rule("total"), AggregationState::default());
        let mut total = |samples| window(&mut state, &rule, samples).first().map(|(_, total)| *total);
        assert_eq!(total(&[(1, 0, 100.0), (1, 30, 110.0), (2, 1, 50.0), (1, 61, 111.0)]), Some(10.0));
        assert_eq!(total(&[(2, 59, 52.0), (1, 90, 4.0), (1, 90, 4.0), (9, 91, 8.0)]), Some(25.0));
        assert_eq!([total(&[]), total(&[]), total(&[])], [Some(25.0), Some(25.0), None]);
    }

    #[test]
    fn outputs_match_vmagent_names_and_values() {
        let rule = rule(
            "increase, rate_sum, rate_avg, sum_samples, count_samples, count_series, last, min, max, avg, stddev, \
             unique_samples, 'quantiles(0, 1)', histogram_bucket",
        );
        let outputs = window(
            &mut AggregationState::default(),
            &rule,
            &[(1, 0, 1.0), (1, 2, 5.0), (2, 0, 1.0), (2, 1, 5.0)],
        );
        let values: Vec<_> = outputs.iter().map(|(_, value)| *value).collect();
        assert_eq!(values, [8, 6, 3, 12, 4, 2, 5, 1, 5, 3, 2, 2, 1, 5, 2, 2].map(f64::from));
        let bucket = r#"m:1m_without_instance_pod_histogram_bucket{saturn_agent="h", vmrange="8.799e-01...1.000e+00"}"#;
        assert_eq!(outputs[14].0.to_string(), bucket);
    }
}
