//! Groups of rules, as rule files and the configuration API hold them. [`Group::to_yaml`] writes one back.

use std::collections::BTreeMap;

use saturn_promql::format_duration;
use serde::{Serialize, Serializer};

use crate::yaml::Position;

/// Rules that are evaluated one after the other, at the same times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Group {
    /// Unique in its file or namespace.
    pub name: String,
    /// Time between two evaluations, if the group says it.
    #[serde(rename = "interval", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<i64>,
    /// How far behind its slot the group queries and writes, if the group says it.
    #[serde(rename = "query_offset", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    pub query_offset_ms: Option<i64>,
    /// Most series or active alerts of one rule; 0 for no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub limit: usize,
    /// In the order of the file.
    pub rules: Vec<Rule>,
    /// Labels of every rule that does not set them itself.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Tenants whose data the rules read (a key of Mimir); empty for the group's own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_tenants: Vec<String>,
    /// Whether slots are multiples of the interval, without the group's phase (a key of Mimir).
    #[serde(rename = "align_evaluation_time_on_interval", skip_serializing_if = "is_false")]
    pub is_aligned: bool,
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The metric that a recording rule writes, or the name of the alert.
    pub name: String,
    /// PromQL, as written.
    pub expr: String,
    /// The expression as Prometheus prints it.
    pub query: String,
    /// Labels of the result. An empty value removes the label. Those of an alert are templates.
    pub labels: BTreeMap<String, String>,
    /// What the rule does with its result.
    pub kind: RuleKind,
    /// Where the rule begins in its file.
    pub at: Position,
}

/// What a rule does with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleKind {
    /// Writes it as a new metric.
    Recording,
    /// Makes an alert of each series.
    Alerting(Alerting),
}

/// What only alerts have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alerting {
    /// How long the condition must hold until the alert fires.
    pub for_ms: i64,
    /// How long the alert goes on firing without its condition.
    pub keep_firing_for_ms: i64,
    /// Templates of texts for people.
    pub annotations: BTreeMap<String, String>,
}

impl Group {
    /// The labels that a rule adds to its result: its own, and those of the group that it does not set.
    pub fn labels_of<'a>(&'a self, rule: &'a Rule) -> BTreeMap<&'a str, &'a str> {
        let pairs = self.labels.iter().chain(&rule.labels);
        pairs.map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// The group as YAML.
    pub fn to_yaml(&self) -> String {
        to_yaml(self)
    }
}

/// Groups by namespace as YAML, as the configuration API lists them.
pub fn namespaces_to_yaml(namespaces: &BTreeMap<&str, Vec<&Group>>) -> String {
    to_yaml(namespaces)
}

fn to_yaml(value: &impl Serialize) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options)
        .expect("texts, numbers, lists and maps can be written")
}

/// A rule as files write it.
#[derive(Serialize)]
struct Written<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    record: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<&'a str>,
    expr: &'a str,
    #[serde(rename = "for", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    for_ms: Option<i64>,
    #[serde(
        rename = "keep_firing_for",
        serialize_with = "duration",
        skip_serializing_if = "Option::is_none"
    )]
    keep_firing_for_ms: Option<i64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<&'a BTreeMap<String, String>>,
}

impl Serialize for Rule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut written = Written {
            record: None,
            alert: None,
            expr: &self.expr,
            for_ms: None,
            keep_firing_for_ms: None,
            labels: &self.labels,
            annotations: None,
        };
        match &self.kind {
            RuleKind::Recording => written.record = Some(&self.name),
            RuleKind::Alerting(alerting) => {
                let set = |milliseconds: i64| (milliseconds != 0).then_some(milliseconds);
                written.alert = Some(&self.name);
                written.for_ms = set(alerting.for_ms);
                written.keep_firing_for_ms = set(alerting.keep_firing_for_ms);
                written.annotations = Some(&alerting.annotations).filter(|texts| !texts.is_empty());
            }
        }
        written.serialize(serializer)
    }
}

#[expect(clippy::ref_option, reason = "serde passes the field by reference")]
fn duration<S: Serializer>(milliseconds: &Option<i64>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_duration(milliseconds.unwrap_or_default()))
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
fn is_zero(number: &usize) -> bool {
    *number == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
fn is_false(value: &bool) -> bool {
    !*value
}
