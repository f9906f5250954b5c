//! Records the usage of tenants by the values of their `usage_label`.
//!
//! These series have the labels `tenant`, `label`, `value` and `node`:
//! - `saturn_usage_group_samples` and `saturn_usage_group_series` add up over the nodes, like those of tenants.
//! - `saturn_usage_group_total_series` is that sum, which the leader of the metadata writes. Downsampling keeps its peaks.

use std::collections::BTreeMap;

use saturn_cluster::{GroupShare, Intervals, Serving, TenantUsage};
use saturn_model::{ErasedSeries, Labels, METRIC_NAME, MatchOp, Matcher, Selection, TenantId, TimestampMs};
use saturn_promql::{SampleValue, VectorSample};

use super::{UsageRecorder, usage_tenant};

pub(super) const SAMPLES: &str = "saturn_usage_group_samples";
pub(super) const SERIES: &str = "saturn_usage_group_series";
pub(super) const TOTAL_SERIES: &str = "saturn_usage_group_total_series";
/// The number of groups that are recorded for a tenant. The smaller ones are added up as [`OTHERS`].
const GROUPS_MAX: usize = 500;
pub(super) const OTHERS: &str = "__other__";
/// Longer values count as [`OTHERS`].
const VALUE_BYTES_MAX: usize = 1024;

/// The usage series that have label values of erased series.
pub(crate) fn selections_of(series: &ErasedSeries) -> Vec<Selection> {
    let equal =
        |name: &str, value: &str| Matcher::new(name, MatchOp::Equal, value).expect("no regular expression");
    let of_label = |selector: &Vec<Matcher>| {
        let [only] = &selector[..] else { return None };
        let matchers =
            vec![equal("tenant", series.tenant.as_str()), equal("label", only.name()), only.renamed("value")];
        only.is_concealed().then(|| Selection { matchers, ..Selection::whole_tenant(usage_tenant()) })
    };
    series.selectors.iter().filter_map(of_label).collect()
}

fn largest(groups: BTreeMap<String, GroupShare>) -> Vec<(String, GroupShare)> {
    let mut groups =
        Vec::from_iter(groups.into_iter().filter(|(_, share)| share.series + share.samples > 0.0));
    groups.sort_by(|(_, a), (_, b)| b.series.total_cmp(&a.series));

    // The value of a group without series may have been erased.
    let is_unnamed = |(value, share): &mut (String, GroupShare)| {
        share.series == 0.0 || value.len() > VALUE_BYTES_MAX || value == OTHERS
    };
    let mut others: Vec<_> = groups.extract_if(.., is_unnamed).collect();
    others.extend(groups.split_off(groups.len().min(GROUPS_MAX)));
    let add = |a: GroupShare, b: GroupShare| GroupShare {
        series: a.series + b.series,
        samples: a.samples + b.samples,
    };
    groups.extend(others.into_iter().map(|(_, share)| share).reduce(add).map(|sum| (OTHERS.to_owned(), sum)));
    groups
}

impl UsageRecorder {
    pub(super) async fn group_samples(
        &self,
        serving: &Serving,
        held: BTreeMap<TenantId, TenantUsage>,
        time: TimestampMs,
    ) -> Vec<VectorSample> {
        let sample = |name: &str, group: &Labels, timestamp, value| {
            let labels =
                group.to_builder().set(METRIC_NAME, name).set("node", serving.cluster.id().as_str()).build();
            VectorSample { labels, timestamp, value: SampleValue::Float(value) }
        };

        let configs = serving.coordinator.tenants();
        let mut samples = Vec::new();
        for (tenant, usage) in held {
            let Some(label) = configs.usage_label(Some(&tenant)) else { continue };
            for (value, share) in largest(usage.groups) {
                let group = [("tenant", tenant.as_str()), ("label", label), ("value", &value)];
                let group = Labels::from_pairs(group).expect("valid names");
                samples.push(sample(SERIES, &group, time, share.series));
                samples.extend((share.samples > 0.0).then(|| sample(SAMPLES, &group, time, share.samples)));
            }
        }

        let has_groups = || {
            configs.records.keys().map(Some).chain([None]).any(|tenant| configs.usage_label(tenant).is_some())
        };
        if serving.cluster.leads_metadata() && has_groups() {
            // All nodes have written the previous interval by now. A failed query only leaves out one total.
            let interval_ms = Intervals::get().usage.as_millis();
            let previous = TimestampMs(time.0 - i64::try_from(interval_ms).unwrap_or(0));
            let text = format!("sum by (tenant, label, value) (last_over_time({SERIES}[{interval_ms}ms]))");
            let totals = self.query_at(text, previous).await.unwrap_or_default();
            samples.extend(totals.iter().map(|(group, total)| sample(TOTAL_SERIES, group, previous, *total)));
        }
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_groups_are_added_up() {
        let group = |series: u32| (series.to_string(), GroupShare { series: series.into(), samples: 2.0 });
        let groups = largest((0..504).map(group).collect());
        assert_eq!(groups.len(), GROUPS_MAX + 1);
        assert_eq!(groups[0].0, "503");
        assert_eq!(groups[GROUPS_MAX], (OTHERS.to_owned(), GroupShare { series: 6.0, samples: 8.0 }));
    }
}
