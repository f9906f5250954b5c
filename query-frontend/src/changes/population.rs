//! The targets that could have contributed to a total that was zero.
//!
//! A series of errors often appears with the first error, and `up == 0` has no result while all is well. Such series
//! have all their labels in common with the cause, and only the healthy targets tell which of these labels is rare.

use std::collections::BTreeSet;

use saturn_model::{METRIC_NAME, MatchOp, Matcher};

use super::contribution::{Contribution, Role};
use super::measure::Measure;
use super::reader::Reader;
use super::selector::{matcher, one_of};
use super::timeline::Change;

/// The metrics that each target has.
const TARGET_METRICS: [&str; 2] = ["up", "target_info"];
/// The healthy targets have the same values of these labels.
const GROUP_LABELS: [&str; 2] = ["job", "namespace"];
/// The query's own matchers for these labels limit the targets too.
const TARGET_LABELS: [&str; 3] = ["pod", "instance", "node"];

fn selector(measure: &Measure, contributions: &[Contribution]) -> Option<String> {
    let mut matchers = Vec::new();
    for label in GROUP_LABELS {
        let values: Option<BTreeSet<&str>> = contributions.iter().map(|one| one.labels.get(label)).collect();
        matchers.extend(values.filter(|values| !values.is_empty()).map(|values| one_of(label, values)));
    }
    if matchers.is_empty() {
        return None;
    }

    let own = measure.series().into_iter().flat_map(|series| series.selectors()).flatten();
    let limiting = own.filter(|own: &&Matcher| TARGET_LABELS.contains(&own.name()));
    matchers.extend(limiting.map(|own| matcher(own.name(), own.op(), own.value())));
    matchers.push(matcher(METRIC_NAME, MatchOp::Regex, &TARGET_METRICS.join("|")));
    Some(format!("{{{}}}", matchers.join(", ")))
}

/// Returns contributions that have only a size.
pub(super) async fn read(
    reader: &Reader<'_>,
    measure: &Measure,
    contributions: &[Contribution],
    change: &Change,
) -> Vec<Contribution> {
    let Some(selector) = selector(measure, contributions) else { return Vec::new() };
    reader.contributions(&selector, Role::Bystander, change).await.unwrap_or_else(|error| {
        reader.warn(format!("the healthy targets were not considered: {}", error.into_plain().1));
        Vec::new()
    })
}
