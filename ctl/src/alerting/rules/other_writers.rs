//! Warns about recording rules whose series another system still writes, because both samples would be stored.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::METRIC_NAME;
use saturn_promql::quote;
use saturn_ruler::rules::{Rule, RuleGroup};

use super::files::stored_groups;
use crate::api::{ApiClient, ApiError};
use crate::terminal::output::print_stderr;

/// Prometheus's default evaluation interval.
const OTHER_INTERVAL_MS: i64 = 60_000;
const RULES_PER_QUERY: usize = 20;

/// Call this before the groups are stored.
pub(crate) async fn warn(api: &ApiClient, tenant: Option<&str>, groups: &[&RuleGroup]) {
    match find(api, tenant, groups).await {
        Ok(metrics) if metrics.is_empty() => {}
        Ok(metrics) => print_stderr(&format!(
            "warning: another writer has recently recorded {}. If it is still running, sums over time count \
             both: stop it, or load the rules with --shadow\n",
            Vec::from_iter(metrics).join(", ")
        )),
        // The credentials may allow changing rules, but no queries.
        Err(error) if error.downcast_ref().is_some_and(ApiError::is_forbidden) => {}
        Err(error) => {
            print_stderr(&format!("warning: cannot check for other writers of recorded series: {error:#}\n"));
        }
    }
}

async fn find(
    api: &ApiClient,
    tenant: Option<&str>,
    groups: &[&RuleGroup],
) -> anyhow::Result<BTreeSet<String>> {
    let mut metrics = BTreeSet::new();
    let mut outputs: Vec<_> = groups.iter().copied().flat_map(outputs_of).collect();
    if outputs.is_empty() {
        return Ok(metrics);
    }

    let stored = stored_groups(api, tenant).await?;
    let own: Vec<_> = stored.iter().flat_map(|(_, group)| outputs_of(group)).collect();
    outputs.retain(|output| !own.iter().any(|own| own.may_overlap(output)));

    for batch in outputs.chunks(RULES_PER_QUERY) {
        let query = Vec::from_iter(batch.iter().map(RuleOutput::query)).join(" or on (__name__) ");
        let response = api.query("/api/v1/query", tenant, &[("query", query)]).await?;
        let series = response.data["result"].as_array().into_iter().flatten();
        metrics.extend(series.filter_map(|one| one["metric"][METRIC_NAME].as_str()).map(str::to_owned));
    }
    Ok(metrics)
}

/// The series that a recording rule writes.
struct RuleOutput<'a> {
    metric: &'a str,
    labels: BTreeMap<&'a str, &'a str>,
    interval_ms: i64,
}

fn outputs_of(group: &RuleGroup) -> impl Iterator<Item = RuleOutput<'_>> {
    group.recording_rules().filter(|_| !group.is_shadow).map(|rule| RuleOutput::new(group, rule))
}

impl<'a> RuleOutput<'a> {
    fn new(group: &'a RuleGroup, rule: &'a Rule) -> Self {
        let external = group.external_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Self {
            metric: &rule.name,
            labels: external.chain(group.labels_of(rule)).collect(),
            interval_ms: group.interval_ms.unwrap_or(OTHER_INTERVAL_MS),
        }
    }

    fn may_overlap(&self, other: &RuleOutput<'_>) -> bool {
        self.metric == other.metric
            && self
                .labels
                .iter()
                .all(|(name, value)| other.labels.get(name).is_none_or(|other| other == value))
    }

    /// Returns the metric's name if it has recent samples. Remote write delays those.
    fn query(&self) -> String {
        let matchers: String =
            self.labels.iter().map(|(name, value)| format!(",{}={}", quote(name), quote(value))).collect();
        let range_ms = self.interval_ms.saturating_add(OTHER_INTERVAL_MS);
        format!("group by (__name__) (last_over_time({{{}{matchers}}}[{range_ms}ms]))", quote(self.metric))
    }
}
