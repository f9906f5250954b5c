//! Frees the room of the series that a change of ingest rules has ended, instead of waiting until they are idle.
//!
//! Rules are written for the labels that arrive, not for those that are stored, so this is a guess. A series that gets another
//! sample counts again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use saturn_aggregation::{AggregationRules, InputStorage};
use saturn_cluster::{Engine, NodeContext};
use saturn_formats::decoders::IngestSettings;
use saturn_model::{Labels, Matcher, TenantId, decode_label_pairs};
use saturn_ring::TenantConfigs;

use crate::pipeline::relabel_series;
use crate::settings::effective_settings;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Writes that were relabeled by the former rules arrive for at most about this long.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(5);

struct Rules(IngestSettings, AggregationRules);

impl Rules {
    fn of(configs: &TenantConfigs, tenant: &TenantId) -> Option<Self> {
        effective_settings(configs, tenant).ok().map(|(settings, aggregations)| Self(settings, aggregations))
    }

    /// The labels under which a series would be stored, if at all.
    fn apply(&self, labels: &Labels) -> Option<String> {
        let Self(settings, aggregations) = self;
        let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default());
        let mut of_metric = aggregations.of_metric(labels.metric_name()).iter();
        let is_aggregated =
            of_metric.any(|rule| rule.input != InputStorage::Kept && rule.matchers.iter().all(matches));

        let mut stored = String::new();
        let rules = &settings.metric_relabel_configs;
        (!is_aggregated && relabel_series(labels.as_encoded(), &settings.ha_pairs, false, rules, &mut stored))
            .then_some(stored)
    }
}

fn has_ended(before: &Rules, after: &Rules, labels: &Labels) -> bool {
    let now = after.apply(labels);
    now.as_deref() != Some(labels.as_encoded()) && now != before.apply(labels)
}

fn deactivate(engine: &Engine, before: &TenantConfigs, after: &TenantConfigs, tenants: &BTreeSet<TenantId>) {
    for tenant in tenants {
        if let Some((before, after)) = Rules::of(before, tenant).zip(Rules::of(after, tenant)) {
            engine.deactivate_series(tenant, &|labels| has_ended(&before, &after, labels));
        }
    }
}

/// A node restores its series as active ones, and does not know the former rules.
fn deactivate_dropped(engine: &Engine, configs: &TenantConfigs) {
    for tenant in engine.tenants_in_memory() {
        let Some(rules) = Rules::of(configs, &tenant) else { continue };
        if !(rules.0.metric_relabel_configs.is_empty() && rules.1.all().is_empty()) {
            let count = |encoded: &str| decode_label_pairs(encoded).count();
            let is_dropped = |labels: &Labels| {
                rules.apply(labels).is_none_or(|stored| count(&stored) < count(labels.as_encoded()))
            };
            engine.deactivate_series(&tenant, &is_dropped);
        }
    }
}

/// Never returns.
pub(crate) async fn follow_settings(node: &NodeContext) {
    let serving = node.state.until_serving().await;
    let mut known = serving.coordinator.tenants();
    let (engine, configs) = (serving.engine.clone(), Arc::clone(&known));
    // A failure only leaves the series to become idle.
    let _ = tokio::task::spawn_blocking(move || deactivate_dropped(&engine, &configs)).await;

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let after = serving.coordinator.tenants();
        let before = std::mem::replace(&mut known, Arc::clone(&after));
        if Arc::ptr_eq(&before, &after) {
            continue;
        }

        let mut tenants = serving.engine.tenants_in_memory();
        let has_new_default = before.ingest(None) != after.ingest(None);
        tenants.retain(|tenant| has_new_default || before.ingest(Some(tenant)) != after.ingest(Some(tenant)));
        if tenants.is_empty() {
            continue;
        }

        let engine = serving.engine.clone();
        let run = move || deactivate(&engine, &before, &after, &tenants);
        let again = run.clone();
        let _ = tokio::task::spawn_blocking(run).await;
        tokio::spawn(async move {
            tokio::time::sleep(IN_FLIGHT_TIME).await;
            tokio::task::spawn_blocking(again).await
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_settings;

    #[test]
    fn only_series_that_a_new_rule_affects_have_ended() {
        let prefix = "metric_relabel_configs:\n- {source_labels: [job], regex: '(.+)', target_label: job, replacement: 'x-$1'}\n";
        let [before, after] = [
            prefix.to_owned(),
            format!("{prefix}- {{action: drop, source_labels: [__name__], regex: bad}}\n- {{action: labeldrop, regex: id}}"),
        ]
        .map(|text| parse_settings(&text).map(|(settings, aggregations)| Rules(settings, aggregations)).expect("valid"));

        for (metric, label, expected) in
            [("bad", "a", true), ("good", "id", true), ("good", "a", false), ("good", "job", false)]
        {
            let labels = Labels::from_pairs([("__name__", metric), (label, "1")]).expect("valid");
            assert_eq!(has_ended(&before, &after, &labels), expected, "{labels:?}");
        }
    }
}
