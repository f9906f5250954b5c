//! Finds the other metrics that changed at the same time on the targets that contributed most to a change.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{METRIC_NAME, MatchOp, SeriesColumns};
use saturn_promql::ast::Expr;
use saturn_promql::format_duration;
use schemars::JsonSchema;
use serde::Serialize;

use super::contribution::Contribution;
use super::reader::Reader;
use super::selector::{matcher, one_of, selector};
use super::timeline::{Change, Timeline};

const TARGETS_MAX: usize = 10;
const METRICS_MAX: usize = 8;
/// A metric must change by this fraction of its value.
const RELATIVE_SIZE_MIN: f64 = 0.25;
/// Four scrapes at Prometheus's default interval.
const RATE_WINDOW_MS_MIN: i64 = 240_000;
/// The labels that identify a target, in order of preference.
const TARGET_LABELS: [&str; 2] = ["pod", "instance"];
/// A sum across the values of these labels would hide a shift between them.
const STATE_LABELS: [&str; 8] = ["code", "condition", "mode", "phase", "reason", "result", "state", "status"];
const COUNTER_SUFFIXES: [&str; 3] = ["_total", "_count", "_sum"];
/// Metrics whose values are buckets, constants or points in time, and those of alerts.
const SKIPPED: &str =
    "ALERTS.*|.*_(bucket|info|labels|created|timestamp|timestamp_seconds|time|start_time_seconds)";

/// A metric that changed.
#[derive(Serialize, JsonSchema)]
pub(super) struct RelatedMetric {
    name: String,
    before: f64,
    after: f64,
    /// Its mean across the targets.
    query: String,
    #[serde(skip)]
    size: f64,
}

/// Some targets.
pub(super) struct Targets {
    label: &'static str,
    matchers: Vec<String>,
}

/// The targets of the suspects that contributed most, and the node that they have in common.
pub(super) fn targets(suspects: &[&Contribution], all: &[Contribution], node: Option<&str>) -> Vec<Targets> {
    let of_node = node.map(|node| Targets { label: "instance", matchers: vec![one_of("instance", [node])] });
    main_targets(suspects, all).into_iter().chain(of_node).collect()
}

fn by_target<'a>(
    series: impl Iterator<Item = &'a Contribution>,
    label: &str,
) -> Vec<(&'a str, Contribution)> {
    let mut targets: BTreeMap<&str, Vec<&Contribution>> = BTreeMap::new();
    for one in series {
        if let Some(target) = one.labels.get(label) {
            targets.entry(target).or_default().push(one);
        }
    }
    targets.into_iter().map(|(target, parts)| (target, Contribution::sum(parts))).collect()
}

fn main_targets(suspects: &[&Contribution], all: &[Contribution]) -> Option<Targets> {
    let label =
        TARGET_LABELS.into_iter().find(|label| suspects.iter().any(|one| one.labels.get(label).is_some()))?;
    let total = Contribution::sum(all);
    let mut ranked = by_target(suspects.iter().copied(), label);
    ranked.sort_by(|(_, a), (_, b)| b.explained(&total).total_cmp(&a.explained(&total)));
    ranked.truncate(TARGETS_MAX);
    let mut names: BTreeSet<&str> = ranked.iter().map(|(name, _)| *name).collect();

    // New targets are compared with those that they replaced.
    if ranked.iter().all(|(_, sum)| sum.before.is_empty()) {
        let has_ended = |sum: &Contribution| sum.after.is_empty() && !sum.before.is_empty();
        let ended = by_target(all.iter(), label).into_iter().filter(|(_, sum)| has_ended(sum));
        names.extend(ended.map(|(name, _)| name).take(TARGETS_MAX));
    }

    // The names of pods are unique only within a namespace.
    let chosen = all.iter().filter(|one| one.labels.get(label).is_some_and(|name| names.contains(name)));
    let namespaces: Option<BTreeSet<&str>> = chosen.map(|one| one.labels.get("namespace")).collect();
    let mut matchers = Vec::from_iter(namespaces.map(|namespaces| one_of("namespace", namespaces)));
    matchers.push(one_of(label, names));
    Some(Targets { label, matchers })
}

/// Returns the metrics that changed most, except those of `expr`.
pub(super) async fn find(
    reader: &Reader<'_>,
    change: &Change,
    targets: Vec<Targets>,
    expr: &Expr,
) -> Vec<RelatedMetric> {
    let mut found = Vec::new();
    for targets in targets {
        let skipped = matcher(METRIC_NAME, MatchOp::NotRegex, SKIPPED);
        let query = format!("{{{}, {skipped}}}", targets.matchers.join(", "));
        match reader
            .range(&query, |series| changed_metrics(series, &targets, reader.timeline(), change))
            .await
        {
            Ok(metrics) => found.extend(metrics),
            Err(error) => {
                reader.warn(format!("cannot read the other metrics of the targets: {}", error.into_plain().1))
            }
        }
    }

    let names = expr.selectors().into_iter().flatten().filter(|matcher| matcher.name() == METRIC_NAME);
    let mut known: BTreeSet<String> = names.map(|matcher| matcher.value().to_owned()).collect();
    found.sort_by(|a: &RelatedMetric, b| b.size.total_cmp(&a.size));
    found.retain(|metric| known.insert(metric.name.clone()));
    found.truncate(METRICS_MAX);
    found
}

fn changed_metrics(
    series: &[SeriesColumns],
    targets: &Targets,
    timeline: Timeline,
    change: &Change,
) -> Vec<RelatedMetric> {
    let mut groups: BTreeMap<(&str, Vec<String>), Vec<&SeriesColumns>> = BTreeMap::new();
    for one in series {
        let states = one.labels.iter().filter(|(name, _)| STATE_LABELS.contains(name));
        let states = states.map(|(name, value)| matcher(name, MatchOp::Equal, value)).collect();
        groups.entry((one.labels.metric_name(), states)).or_default().push(one);
    }

    let rate_steps = ((RATE_WINDOW_MS_MIN + timeline.step_ms - 1) / timeline.step_ms) as usize;
    let mut metrics = Vec::new();
    for ((name, states), members) in groups {
        let is_counter = COUNTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        let values = |one: &SeriesColumns| {
            let values = timeline.values(one);
            if is_counter { rates(&values, rate_steps, timeline.step_ms) } else { values }
        };
        let means = mean_of_targets(&members, targets.label, timeline.steps, values);
        let Some(own) = Change::between(&means, change.baseline.clone(), change.window.clone()) else {
            continue;
        };
        if !own.is_significant() || own.relative_size() < RELATIVE_SIZE_MIN {
            continue;
        }

        let mut inner = selector(name, &[&targets.matchers[..], &states[..]].concat());
        if is_counter {
            inner = format!("rate({inner}[{}])", format_duration(rate_steps as i64 * timeline.step_ms));
        }
        metrics.push(RelatedMetric {
            name: name.to_owned(),
            before: own.before,
            after: own.after,
            query: format!("avg(sum by ({}) ({inner}))", targets.label),
            size: own.relative_size(),
        });
    }
    metrics
}

/// The increase of a counter per second over the last `steps` steps.
fn rates(values: &[f64], steps: usize, step_ms: i64) -> Vec<f64> {
    let increase = |pair: &[f64]| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] };
    let seconds = steps as f64 * step_ms as f64 / 1000.0;
    let rate = |window: &[f64]| window.windows(2).map(increase).sum::<f64>() / seconds;
    std::iter::repeat_n(f64::NAN, steps).chain(values.windows(steps + 1).map(rate)).collect()
}

/// At each step, the sum of the series divided by the number of targets that have a value.
fn mean_of_targets(
    series: &[&SeriesColumns],
    label: &str,
    steps: usize,
    values: impl Fn(&SeriesColumns) -> Vec<f64>,
) -> Vec<f64> {
    let mut sums = vec![0.0; steps];
    let mut targets = vec![BTreeSet::new(); steps];
    for one in series {
        for (step, value) in values(one).into_iter().enumerate().filter(|(_, value)| !value.is_nan()) {
            sums[step] += value;
            targets[step].insert(one.labels.get(label));
        }
    }
    sums.iter().zip(targets).map(|(sum, targets)| sum / targets.len() as f64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_survive_a_counter_reset() {
        let rates = rates(&[100.0, 160.0, 220.0, 60.0, 120.0], 2, 60_000);
        assert!(rates[..2].iter().all(|rate| rate.is_nan()));
        assert_eq!(rates[2..], [1.0; 3]);
    }
}
