//! Tells readers which ingest rule removes a metric or label that they ask for, and under which other names it is stored.

use saturn_aggregation::{AggregationRule, AggregationRules, InputStorage};
use saturn_formats::decoders::IngestSettings;
use saturn_formats::prometheus::relabel::{MetricRemoval, rule_dropping_label, rule_removing_metric};
use saturn_model::{METRIC_NAME, Matcher, MetricAliases, TenantId};

use crate::state::Ingest;

/// The ID of the warning.
const ID: &str = "err-saturn-input-removed";

impl Ingest {
    /// The renamed metrics of a tenant.
    pub fn aliases(&self, tenant: &TenantId) -> MetricAliases {
        let configs = self.state.serving().ok().map(|serving| serving.coordinator.tenants());
        let configs = configs.filter(|configs| !configs.ingest(Some(tenant)).is_empty());
        let parsed = configs.and_then(|configs| self.settings.get(&configs, tenant).ok());
        parsed.map(|(settings, _)| settings.metric_aliases.clone()).unwrap_or_default()
    }

    /// A warning if an ingest rule of the tenant removes a metric that a selector names, or one of these labels of it.
    pub fn removal_warning(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        labels: &[&str],
    ) -> Option<String> {
        let configs = self.state.serving().ok()?.coordinator.tenants();
        if configs.ingest(Some(tenant)).is_empty() {
            return None;
        }

        let (settings, rules) = self.settings.get(&configs, tenant).ok()?;
        let names = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        let removal = names.filter_map(Matcher::literal_values).flatten().find_map(|metric| {
            let reader = Reader { metric, matchers, labels };
            reader.aggregated(&rules.all).or_else(|| reader.relabeled(&settings, &rules.all))
        })?;
        Some(format!("{removal}: see `saturnctl tenant ingest --tenant {tenant}` ({ID})"))
    }
}

/// The needs of a selector in one metric.
struct Reader<'a> {
    metric: &'a str,
    matchers: &'a [Matcher],
    labels: &'a [&'a str],
}

impl Reader<'_> {
    /// Whether the selector may match some input of a rule.
    fn overlaps(&self, rule: &AggregationRule) -> bool {
        let excludes = |one: &Matcher, other: &Matcher| {
            let is_rejected = |values: &[String]| !values.iter().any(|value| other.matches(value));
            one.name() == other.name() && one.literal_values().is_some_and(is_rejected)
        };
        let mut own = self.matchers.iter().filter(|matcher| matcher.name() != METRIC_NAME);
        !own.any(|own| rule.matchers.iter().any(|other| excludes(own, other) || excludes(other, own)))
    }

    /// The effect of the rules that drop their input.
    fn aggregated(&self, rules: &AggregationRules) -> Option<String> {
        let metric = self.metric;
        let applies = |rule: &AggregationRule| rule.input != InputStorage::Kept && self.overlaps(rule);

        if let Some(rule) = rules.writer_of(metric).filter(|rule| applies(rule)) {
            let label = self.labels.iter().find(|label| !rule.keeps_label(label))?;
            return Some(format!(
                "the aggregation rule for {} removes the label {label:.100} from {metric}",
                rule.selector
            ));
        }

        let rule = rules.of_metric(metric).iter().find(|rule| applies(rule))?;
        Some(format!(
            "the aggregation rule for {} replaces {metric} with {}",
            rule.selector,
            rule.output_name(rule.outputs[0], metric)
        ))
    }

    fn relabeled(&self, settings: &IngestSettings, aggregations: &AggregationRules) -> Option<String> {
        let (metric, rules) = (self.metric, &settings.metric_relabel_configs);
        // The results of rules are not relabeled.
        let is_recorded = metric.contains(':') || metric.starts_with("ALERTS") || metric == "sloth_slo_info";
        if is_recorded || aggregations.writer_of(metric).is_some() {
            return None;
        }

        let is_aliased = |removal: &MetricRemoval| matches!(removal, MetricRemoval::Renamed(name) if settings.metric_aliases.of(metric).any(|alias| alias == name));
        if let Some((at, removal)) =
            rule_removing_metric(rules, metric).filter(|(_, removal)| !is_aliased(removal))
        {
            let effect = match removal {
                MetricRemoval::Dropped => format!("drops incoming samples of {metric:.200}"),
                MetricRemoval::Renamed(name) => {
                    format!(
                        "stores incoming samples of {metric:.200} as {name:.200}, which is not among its metric_aliases"
                    )
                }
            };
            return Some(format!("the ingest rule metric_relabel_configs[{at}] {effect}"));
        }
        self.labels.iter().find_map(|label| {
            let at = rule_dropping_label(rules, label)?;
            Some(format!(
                "the ingest rule metric_relabel_configs[{at}] removes the label {label:.100} from incoming samples of \
                 {metric:.200}"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use saturn_promql::parse_selector;

    use super::*;
    use crate::parse_settings;

    const SETTINGS: &str = "
metric_relabel_configs:
- {action: drop, source_labels: [__name__], regex: renamed}
- {source_labels: [__name__], regex: old, target_label: __name__, replacement: renamed}
- {action: drop, source_labels: [__name__], regex: debug_.*}
- {action: drop, source_labels: [__name__, env], regex: 'partly;.*dev'}
- {action: labeldrop, regex: id|restored}
- {source_labels: [other], target_label: restored}
- {source_labels: [__name__], regex: '(.*)_ms', target_label: __name__, replacement: '${1}_milliseconds'}
- {source_labels: [__name__, env], regex: 'some;dev', target_label: __name__, replacement: other}
aggregation:
- {match: 'kept{job=\"a\"}', by: [job], outputs: [total], name: kept, keep_input: false}
- {match: gone, without: [pod], outputs: [total], keep_input: false}
";

    #[test]
    fn the_rule_that_removes_a_metric_or_label_is_named() {
        let (settings, rules) = parse_settings(SETTINGS).expect("valid");
        for (selector, labels, expected) in [
            ("debug_x", &[][..], Some("metric_relabel_configs[2] drops")),
            ("renamed", &[], None),
            ("old", &[], Some("metric_relabel_configs[1] stores incoming samples of old as renamed")),
            (
                "wait_ms",
                &[],
                Some("metric_relabel_configs[6] stores incoming samples of wait_ms as wait_milliseconds"),
            ),
            ("wait_milliseconds", &[], None),
            ("some", &[], None),
            ("partly", &[], None),
            ("x", &["id"], Some("metric_relabel_configs[4] removes the label id")),
            ("x", &["restored", "job"], None),
            ("x:rate5m", &["id"], None),
            ("kept", &["job"], None),
            ("kept", &["code"], Some("kept{job=\"a\"} removes the label code")),
            ("kept{job='b'}", &["job", "code"], None),
            ("gone", &[], Some("replaces gone with gone:total")),
            ("gone:total", &["code"], None),
            ("gone:total", &["pod"], Some("removes the label pod")),
        ] {
            let matchers = parse_selector(selector).expect(selector);
            let metric = selector.split('{').next().expect("a name");
            let reader = Reader { metric, matchers: &matchers, labels };

            let found = reader.aggregated(&rules).or_else(|| reader.relabeled(&settings, &rules));
            match (&found, expected) {
                (Some(found), Some(expected)) => assert!(found.contains(expected), "{found}"),
                _ => assert_eq!(found.as_deref(), expected, "{selector}"),
            }
        }
    }
}
