//! The aggregation rules of a tenant: their conflicts, and which of them apply to a metric.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use saturn_formats::yaml::documents::{get, items};
use saturn_formats::yaml::tree::Node;
use saturn_formats::yaml::{YamlError, from_node};
use serde::Deserialize;

use crate::rule::{AggregateOutput, AggregationRule, InputStorage, RETAINED_PREFIX};
use crate::spec::WrittenRule;

/// The rules of one tenant.
#[derive(Debug, Default)]
pub struct AggregationRules {
    all: Vec<Arc<AggregationRule>>,
    /// The rules that name their metric, by their input and by their outputs.
    by_metric: HashMap<String, Vec<Arc<AggregationRule>>>,
    by_output: BTreeMap<String, Arc<AggregationRule>>,
    patterns: Vec<Arc<AggregationRule>>,
}

/// Reads the rules of a tenant's ingest settings.
///
/// # Errors
///
/// If a rule is invalid, or conflicts with another.
pub fn read_aggregation_rules(settings: &Node) -> Result<AggregationRules, YamlError> {
    #[derive(Deserialize)]
    struct Settings {
        #[serde(default)]
        aggregation: Vec<WrittenRule>,
    }
    let written = from_node::<Settings>(settings)?.aggregation;
    let nodes = get(settings, "aggregation").map(items).unwrap_or_default();

    let mut rules = AggregationRules::default();
    for (index, (WrittenRule(own), node)) in written.into_iter().zip(nodes).enumerate() {
        own.into_iter().try_for_each(|rule| rules.add(Arc::new(rule))).map_err(|message| YamlError {
            line: Some(node.at.line as u64),
            key: format!("aggregation[{index}]"),
            message,
        })?;
    }
    Ok(rules)
}

impl AggregationRules {
    fn add(&mut self, rule: Arc<AggregationRule>) -> Result<(), String> {
        self.all.push(Arc::clone(&rule));
        let Some(metric) = &rule.metric else {
            if self.patterns.iter().any(|other| other.name_matchers().eq(rule.name_matchers())) {
                return Err("an earlier rule has the same pattern, and only that one would apply".into());
            }
            self.patterns.push(rule);
            return Ok(());
        };

        let same_metric = self.by_metric.entry(metric.clone()).or_default();
        if same_metric.iter().any(|other| other.input != rule.input) {
            return Err(format!("all rules for {metric} must have the same keep_input and retain_input"));
        }
        same_metric.push(Arc::clone(&rule));

        for name in rule.output_names() {
            if self.by_output.insert(name.clone(), Arc::clone(&rule)).is_some() {
                return Err(format!("another rule also writes {name}: set name"));
            }
        }
        let is_kept = |name: &String| {
            self.by_metric.get(name).is_some_and(|rules| rules[0].input == InputStorage::Kept)
        };
        let mut names = rule.output_names().chain([metric.clone()]);
        match names.find(|name| is_kept(name) && self.by_output.contains_key(name)) {
            Some(name) => Err(format!(
                "the output {name} is also the input of a rule with keep_input: choose another name"
            )),
            None => Ok(()),
        }
    }

    /// All rules, in the order in which they are written.
    pub fn all(&self) -> &[Arc<AggregationRule>] {
        &self.all
    }

    /// The rules for a metric: those that name it, or else the first whose pattern matches. No pattern matches an output.
    pub fn of_metric(&self, metric: &str) -> &[Arc<AggregationRule>] {
        if let Some(rules) = self.by_metric.get(metric) {
            return rules;
        }

        let is_derived = || {
            metric.starts_with(RETAINED_PREFIX)
                || self.by_output.contains_key(metric)
                || split_output(metric).is_some()
        };
        let pattern = self.patterns.iter().find(|rule| rule.name_matchers().all(|name| name.matches(metric)));
        pattern.filter(|_| !is_derived()).map_or(&[], std::slice::from_ref)
    }

    /// The rule that writes a metric.
    pub fn writer_of(&self, name: &str) -> Option<&Arc<AggregationRule>> {
        if let Some(rule) = self.by_output.get(name) {
            return Some(rule);
        }

        let metric = split_output(name).unwrap_or(name);
        let writes = |rule: &&Arc<AggregationRule>| {
            rule.outputs.iter().any(|output| rule.output_name(*output, metric) == name)
        };
        self.of_metric(metric).iter().find(writes)
    }
}

/// The input metric of a name in the form `METRIC:OUTPUT`.
fn split_output(name: &str) -> Option<&str> {
    let (metric, suffix) = name.rsplit_once(':')?;
    AggregateOutput::ALL.iter().any(|output| output.name() == suffix).then_some(metric)
}

#[cfg(test)]
mod tests {
    use saturn_formats::yaml::read_document;

    use super::*;

    fn read(rules: &str) -> Result<AggregationRules, String> {
        let root = read_document(&format!("names: utf8\naggregation:\n{rules}")).expect("valid YAML");
        read_aggregation_rules(&root).map_err(|error| error.to_string())
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        let first = "- {match: a, by: [], outputs: [sum]}\n";
        for (second, expected) in [
            ("{match: 'b{', by: [], outputs: [sum]}", "match: "),
            ("{match: '{job=\"b\"}', by: [], outputs: [sum]}", "must name metrics"),
            ("{match: [], by: [], outputs: [sum]}", "at least one selector"),
            ("{match: b, outputs: [sum]}", "either by or without"),
            ("{match: b, by: [], outputs: [avg]}", "avg"),
            ("{match: b, by: [], outputs: []}", "at least one"),
            ("{match: b, by: [], outputs: [sum], interval: 1h}", "from 1s to 5m"),
            ("{match: b, by: [], outputs: [sum], delay: 10 s}", "invalid duration"),
            ("{match: b, by: [], outputs: [sum, max], name: c}", "exactly one output"),
            ("{match: [b, c], by: [], outputs: [sum], name: d}", "exactly one input"),
            ("{match: b, by: [], outputs: [sum], keep_metric_names: true}", "keep_input: false"),
            ("{match: b, by: [], outputs: [sum], retain_input: 6h}", "keep_input: false"),
            ("{match: b, by: [], outputs: [sum], keep_input: false, retain_input: 1m}", "from 1h to 7d"),
            ("{match: b, by: [], outputs: [sum], name: b}", "also the input"),
            ("{match: 'a:sum', by: [], outputs: [max]}", "also the input"),
            ("{match: a, by: [x], outputs: [sum]}", "also writes a:sum"),
            ("{match: a, by: [], outputs: [max], keep_input: false}", "same keep_input"),
            ("{match: b, by: [], outputs: [sum], keep: false}", "unknown key \"keep\""),
        ] {
            let error = read(&format!("{first}- {second}")).expect_err(second);
            assert!(error.starts_with("line 4: aggregation[1]") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn named_metrics_take_precedence_over_the_first_matching_pattern() {
        let rules = read(
            "- {match: '{__name__=~\"http_.+\"}', by: [], outputs: [total]}
- {match: '{__name__=~\".+_bucket\"}', by: [le], outputs: [total], keep_input: false, keep_metric_names: true}
- {match: [http_a, '{__name__=~\"b|c\"}'], by: [], outputs: [max]}",
        )
        .expect("valid");
        let outputs = |metric| {
            Vec::from_iter(
                rules.of_metric(metric).iter().map(|rule| rule.output_name(rule.outputs[0], metric)),
            )
        };

        assert_eq!(outputs("http_a"), ["http_a:max"]);
        assert_eq!(outputs("c"), ["c:max"]);
        assert_eq!(outputs("http_bucket"), ["http_bucket:total"]);
        assert_eq!(outputs("rpc_bucket"), ["rpc_bucket"]);
        assert!(
            ["other", "http_x:total", "aggregation_input:x_bucket"]
                .iter()
                .all(|name| outputs(name).is_empty())
        );

        let writer = |name| rules.writer_of(name).map(|rule| rule.id);
        let ids = Vec::from_iter(rules.all().iter().map(|rule| Some(rule.id)));
        assert_eq!(["http_x:total", "rpc_bucket", "http_a:max", "b:max", "c:max"].map(writer)[..], ids);
        assert_eq!(["http_x", "http_a:total"].map(writer), [None, None]);
    }

    #[test]
    fn an_output_may_have_the_prefix_of_retained_input_as_in_earlier_releases() {
        let rule = "match: a, by: [], outputs: [sum], name: 'aggregation_input:a'";
        assert!(read(&format!("- {{{rule}}}")).is_ok());
        assert!(read(&format!("- {{{rule}, keep_input: false, retain_input: 1h}}")).is_err());
    }

    #[test]
    fn a_rule_keeps_the_id_that_earlier_releases_compute() {
        let json = r#"{"match":"a","by":[],"without":null,"outputs":["sum"],"name":null,"interval":null,"delay":null,"keep_input":false}"#;
        let rules = read("- {match: a, by: [], outputs: [sum], keep_input: false}").expect("valid");
        assert_eq!(rules.all()[0].id, xxhash_rust::xxh3::xxh3_64(json.as_bytes()));
    }
}
