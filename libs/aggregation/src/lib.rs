//! Aggregation rules, from the key `aggregation` of a tenant's ingest settings.
//!
//! `ruler` turns a rule that keeps its input into recording rules. `ingest` computes the same outputs for a rule that
//! drops its input.

use std::collections::{BTreeMap, BTreeSet};

use saturn_formats::yaml::documents::{get, items};
use saturn_formats::yaml::tree::Node;
use saturn_formats::yaml::{YamlError, from_node};
use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::{parse_duration, parse_selector};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// An input series without a sample for this long has ended, as in PromQL. It also bounds `interval` and `delay`.
pub const LOOKBACK_MS: i64 = 300_000;

/// A value that a rule computes for each group of input series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AggregateOutput {
    /// A counter of the increases of the inputs.
    Total,
    /// The same for native histograms.
    Histogram,
    /// The sum of the latest values.
    Sum,
    /// The number of inputs.
    Count,
    /// The smallest of the latest values.
    Min,
    /// The largest of the latest values.
    Max,
}

impl AggregateOutput {
    /// The name in a rule. For the gauge outputs, it is also the PromQL operator.
    pub fn name(self) -> &'static str {
        match self {
            Self::Total => "total",
            Self::Histogram => "histogram",
            Self::Sum => "sum",
            Self::Count => "count",
            Self::Min => "min",
            Self::Max => "max",
        }
    }
}

/// A rule as it is written.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct RuleSpec {
    #[serde(rename = "match")]
    selector: String,
    by: Option<BTreeSet<String>>,
    without: Option<BTreeSet<String>>,
    outputs: BTreeSet<AggregateOutput>,
    name: Option<String>,
    interval: Option<String>,
    delay: Option<String>,
    keep_input: Option<bool>,
}

/// A valid rule.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "RuleSpec")]
pub struct AggregationRule {
    /// A hash of the definition.
    pub id: u64,
    /// The selector of the input, as it is written.
    pub selector: String,
    /// The name of the input metric.
    pub metric: String,
    /// The matchers of the selector.
    pub matchers: Vec<Matcher>,
    /// The labels that are kept if `is_by` is true, and otherwise those that are removed.
    pub labels: BTreeSet<String>,
    /// See `labels`.
    pub is_by: bool,
    /// The outputs with their metric names. Never empty.
    pub outputs: Vec<(AggregateOutput, String)>,
    /// The outputs are written at the multiples of this time.
    pub interval_ms: i64,
    /// The age of the outputs' timestamps when they are written. Input may arrive this late.
    pub delay_ms: i64,
    /// Whether the input series are stored too.
    pub keeps_input: bool,
}

impl TryFrom<RuleSpec> for AggregationRule {
    type Error = String;

    fn try_from(spec: RuleSpec) -> Result<Self, String> {
        let id = xxh3_64(&serde_json::to_vec(&spec).expect("plain data can be written"));
        let matchers = parse_selector(&spec.selector).map_err(|error| format!("match: {error}"))?;
        let metric =
            matchers.iter().find(|matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal);
        let metric = metric.map(Matcher::value).filter(|name| !name.is_empty());
        let metric =
            metric.ok_or("match must name one metric, as in http_requests_total{job=\"web\"}")?.to_owned();
        let (labels, is_by) = match (spec.by, spec.without) {
            (Some(labels), None) => (labels, true),
            (None, Some(labels)) => (labels, false),
            _ => return Err("expected either by or without".into()),
        };
        if labels.contains(METRIC_NAME) || labels.contains("") {
            return Err(format!("by and without cannot list {METRIC_NAME} or an empty name"));
        }
        let duration = |text: Option<String>, default_ms| {
            let Some(text) = text else { return Ok(default_ms) };
            parse_duration(&text)
                .map_err(|_| format!("invalid duration \"{text:.80}\": expected a value such as 30s"))
        };
        let (interval_ms, delay_ms) = (duration(spec.interval, 60_000)?, duration(spec.delay, 15_000)?);
        if ![interval_ms, delay_ms].iter().all(|ms| (1000..=LOOKBACK_MS).contains(ms)) {
            return Err("interval and delay must be from 1s to 5m".into());
        }
        if spec.outputs.is_empty() {
            return Err("outputs must list at least one of total, histogram, sum, count, min and max".into());
        }
        if spec
            .name
            .as_ref()
            .is_some_and(|name| name.is_empty() || name.contains(['{', '}']) || spec.outputs.len() > 1)
        {
            return Err("name must be a metric name, and needs exactly one output".into());
        }
        let name_of = |output: AggregateOutput| {
            spec.name.clone().unwrap_or_else(|| format!("{metric}:{}", output.name()))
        };
        let outputs = spec.outputs.iter().map(|output| (*output, name_of(*output))).collect();
        let (selector, keeps_input) = (spec.selector, spec.keep_input.unwrap_or(true));
        Ok(Self {
            id,
            selector,
            metric,
            matchers,
            labels,
            is_by,
            outputs,
            interval_ms,
            delay_ms,
            keeps_input,
        })
    }
}

/// Reads the rules of a tenant's ingest settings.
///
/// # Errors
///
/// If a rule is invalid, or conflicts with another.
pub fn read_aggregation_rules(settings: &Node) -> Result<Vec<AggregationRule>, YamlError> {
    #[derive(Deserialize)]
    struct Settings {
        #[serde(default)]
        aggregation: Vec<AggregationRule>,
    }
    let rules = from_node::<Settings>(settings)?.aggregation;
    let (mut names, mut is_kept) = (BTreeSet::new(), BTreeMap::new());
    for rule in &rules {
        is_kept.entry(&rule.metric).or_insert(rule.keeps_input);
    }
    let nodes = get(settings, "aggregation").map(items).unwrap_or_default();
    for (index, (rule, node)) in rules.iter().zip(nodes).enumerate() {
        let conflict = rule.outputs.iter().find_map(|(_, name)| {
            if !names.insert(name) {
                return Some(format!("another rule also writes {name}: set name"));
            }
            (is_kept.get(name) == Some(&true)).then(|| {
                format!("the output {name} is also the input of a rule with keep_input: choose another name")
            })
        });
        let mixed = || {
            (is_kept[&rule.metric] != rule.keeps_input)
                .then(|| format!("all rules for {} must have the same keep_input", rule.metric))
        };
        if let Some(message) = conflict.or_else(mixed) {
            return Err(YamlError {
                line: Some(node.at.line as u64),
                key: format!("aggregation[{index}]"),
                message,
            });
        }
    }
    Ok(rules)
}

impl AggregationRule {
    /// Whether the outputs have this label of the input.
    pub fn keeps_label(&self, name: &str) -> bool {
        name == METRIC_NAME || self.labels.contains(name) == self.is_by
    }
}

#[cfg(test)]
mod tests {
    use saturn_formats::yaml::read_document;

    use super::*;

    fn read(rules: &str) -> Result<Vec<AggregationRule>, String> {
        let root = read_document(&format!("names: utf8\naggregation:\n{rules}")).expect("valid YAML");
        read_aggregation_rules(&root).map_err(|error| error.to_string())
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        let first = "- {match: a, by: [], outputs: [sum]}\n";
        for (second, expected) in [
            ("{match: 'b{', by: [], outputs: [sum]}", "match: "),
            ("{match: '{job=\"b\"}', by: [], outputs: [sum]}", "must name one metric"),
            ("{match: b, outputs: [sum]}", "either by or without"),
            ("{match: b, by: [], outputs: [avg]}", "avg"),
            ("{match: b, by: [], outputs: []}", "at least one"),
            ("{match: b, by: [], outputs: [sum], interval: 1h}", "from 1s to 5m"),
            ("{match: b, by: [], outputs: [sum], delay: 10 s}", "invalid duration"),
            ("{match: b, by: [], outputs: [sum, max], name: c}", "exactly one output"),
            ("{match: b, by: [], outputs: [sum], name: b}", "also the input"),
            ("{match: a, by: [x], outputs: [sum]}", "also writes a:sum"),
            ("{match: a, by: [], outputs: [max], keep_input: false}", "same keep_input"),
            ("{match: b, by: [], outputs: [sum], keep: false}", "unknown key \"keep\""),
        ] {
            let error = read(&format!("{first}- {second}")).expect_err(second);
            assert!(error.starts_with("line 4: aggregation[1]") && error.contains(expected), "{error}");
        }
    }
}
