//! Definitions of rules and rule groups, as in rule files and the configuration API, and their YAML
//! serialization.

mod input_filter;
mod relabeling;

use std::collections::BTreeMap;

use saturn_formats::yaml::tree::Position;
use saturn_model::LabelsBuilder;
use saturn_promql::{format_duration, parse};
use serde::{Serialize, Serializer};

pub use input_filter::InputFilter;
pub use relabeling::AlertRelabeling;

/// A group of rules that are evaluated sequentially on the same schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RuleGroup {
    /// The name, which is unique within the file or namespace.
    pub name: String,
    /// The evaluation interval, if the group sets one.
    #[serde(rename = "interval", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<i64>,
    /// The evaluation interval of the alerting rules, if the group sets one. 0 stands for that of the group.
    #[serde(rename = "alert_interval", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    pub alert_interval_ms: Option<i64>,
    /// The offset that is subtracted from the evaluation time for queries and samples, if the group sets one.
    #[serde(rename = "query_offset", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    pub query_offset_ms: Option<i64>,
    /// Mimir's former name for the query offset. Tools that compare groups expect to read it back.
    #[serde(
        rename = "evaluation_delay",
        serialize_with = "duration",
        skip_serializing_if = "Option::is_none"
    )]
    pub evaluation_delay_ms: Option<i64>,
    /// The time within each interval at which the group is evaluated (a vmalert option).
    #[serde(rename = "eval_offset", serialize_with = "duration", skip_serializing_if = "Option::is_none")]
    pub phase_ms: Option<i64>,
    /// Maximum number of series or active alerts per rule; 0 for no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub limit: usize,
    /// The rules, in file order.
    pub rules: Vec<Rule>,
    /// Labels added to every rule that does not set them itself.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The tenants whose data the rules query (a Mimir option); empty for the group's own tenant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_tenants: Vec<String>,
    /// Whether the series of those tenants are read as if they were in one, without a label for their tenant.
    #[serde(skip_serializing_if = "is_false")]
    pub merge_tenants: bool,
    /// The regions whose data the rules query, or `*` for all; empty for a local query.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_regions: Vec<String>,
    /// Whether evaluation times are exact multiples of the interval, without a phase (a Mimir option).
    #[serde(rename = "align_evaluation_time_on_interval", skip_serializing_if = "is_false")]
    pub is_aligned: bool,
    /// A Thanos option, which is kept as written and has no effect: rules never use partial results.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_response_strategy: Option<String>,
    /// Labels added to the recorded series and alerts that lack them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub external_labels: BTreeMap<String, String>,
    /// Restricts the series that the rules read.
    #[serde(skip_serializing_if = "InputFilter::is_empty")]
    pub input_filter: InputFilter,
    /// Changes or drops alerts when they are sent.
    #[serde(rename = "alert_relabel_configs", skip_serializing_if = "AlertRelabeling::is_empty")]
    pub alert_relabeling: AlertRelabeling,
    /// Whether the rules are evaluated without writing series or sending alerts.
    #[serde(rename = "shadow", skip_serializing_if = "is_false")]
    pub is_shadow: bool,
    /// Whether the recording rules are evaluated again for the times that late samples affect.
    #[serde(rename = "recompute", skip_serializing_if = "is_false")]
    pub is_recomputed: bool,
}

/// A recording or alerting rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The metric that a recording rule writes, or the name of the alert.
    pub name: String,
    /// The PromQL expression as written.
    pub expr: String,
    /// The expression in Prometheus's canonical formatting, with the group's input filter.
    pub query: String,
    /// Labels to set on the result. An empty value removes the label. In alerting rules, the values are
    /// templates.
    pub labels: BTreeMap<String, String>,
    /// Whether this is a recording or an alerting rule.
    pub kind: RuleKind,
    /// The rule's position in its file.
    pub at: Position,
}

/// The kind of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleKind {
    /// Writes the result as a new metric.
    Recording,
    /// Creates an alert for each series of the result.
    Alerting(AlertingOptions),
}

/// Options that only alerting rules have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertingOptions {
    /// How long the condition must hold before the alert fires.
    pub for_ms: i64,
    /// How long the alert keeps firing after the condition stops holding.
    pub keep_firing_for_ms: i64,
    /// The annotation templates.
    pub annotations: BTreeMap<String, String>,
}

impl Rule {
    /// The expression as written, if [`Rule::query`] has the expansion of a macro in it.
    pub fn macro_expr(&self) -> Option<&str> {
        saturn_promql::calls_macro(&self.expr).then_some(&self.expr)
    }

    /// Creates a generated rule.
    pub(crate) fn new(name: &str, expr: String, labels: BTreeMap<String, String>, kind: RuleKind) -> Self {
        Self { name: name.to_owned(), query: expr.clone(), expr, labels, kind, at: Position::default() }
    }
}

impl RuleGroup {
    /// Whether the rules name the tenants or regions that they query.
    pub fn has_sources(&self) -> bool {
        !self.source_tenants.is_empty() || !self.source_regions.is_empty()
    }

    /// Whether the rules see series with their stored labels, without any for their tenant or region.
    pub fn reads_stored_labels(&self) -> bool {
        !self.has_sources() || self.merge_tenants
    }

    /// Whether rules may write a metric. Those of other groups are known by their colons.
    pub(super) fn may_be_recorded(&self, metric: &str) -> bool {
        metric.contains(':') || self.rules.iter().any(|rule| rule.written_metrics().contains(&metric))
    }

    /// The labels that a rule adds to its result: its own, and those of the group that it does not set.
    pub fn labels_of<'a>(&'a self, rule: &'a Rule) -> BTreeMap<&'a str, &'a str> {
        let pairs = self.labels.iter().chain(&rule.labels);
        pairs.map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    pub(super) fn add_external_labels(&self, labels: &mut LabelsBuilder) {
        for (name, value) in &self.external_labels {
            if labels.get(name).is_none() {
                labels.set(name, value);
            }
        }
    }

    /// The most bytes that a recording rule adds to the labels of a result.
    pub fn added_bytes(&self, rule: &Rule) -> usize {
        let labels = self.labels.iter().chain(&rule.labels).chain(&self.external_labels);
        rule.name.len() + labels.map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }

    /// The query offset under either of its names, if the group sets one.
    pub fn offset_ms(&self) -> Option<i64> {
        self.query_offset_ms.or(self.evaluation_delay_ms)
    }

    /// Returns an expression in canonical formatting, with the input filter.
    pub fn query_for(&self, expr: &str) -> Result<String, String> {
        let mut parsed = parse(expr).map_err(|error| error.to_string())?;
        self.input_filter.apply(&mut parsed, &self.external_labels).map_err(|error| error.to_string())?;
        Ok(parsed.to_string())
    }

    /// Serializes the group as YAML.
    pub fn to_yaml(&self) -> String {
        to_yaml(self)
    }

    /// Like [`Self::to_yaml`], with each setting of `other` that this group leaves unset, except for the interval.
    pub fn to_yaml_with_settings_of(&self, other: &Self) -> String {
        let keys = |group: &Self| match serde_json::to_value(group) {
            Ok(serde_json::Value::Object(keys)) => keys,
            _ => unreachable!("a group is a map with text keys"),
        };
        let mut merged = keys(other);
        merged.remove("interval");
        merged.extend(keys(self));
        to_yaml(&merged)
    }
}

/// Serializes groups by namespace as YAML, as the configuration API lists them.
pub fn namespaces_to_yaml(namespaces: &BTreeMap<&str, Vec<&RuleGroup>>) -> String {
    to_yaml(namespaces)
}

pub(crate) fn to_yaml(value: &impl Serialize) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options)
        .expect("texts, numbers, lists and maps can be written")
}

/// The serialized form of a rule.
#[derive(Serialize)]
struct SerializedRule<'a> {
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
        let mut serialized = SerializedRule {
            record: None,
            alert: None,
            expr: &self.expr,
            for_ms: None,
            keep_firing_for_ms: None,
            labels: &self.labels,
            annotations: None,
        };
        match &self.kind {
            RuleKind::Recording => serialized.record = Some(&self.name),
            RuleKind::Alerting(alerting) => {
                let set = |milliseconds: i64| (milliseconds != 0).then_some(milliseconds);
                serialized.alert = Some(&self.name);
                serialized.for_ms = set(alerting.for_ms);
                serialized.keep_firing_for_ms = set(alerting.keep_firing_for_ms);
                serialized.annotations = Some(&alerting.annotations).filter(|texts| !texts.is_empty());
            }
        }
        serialized.serialize(serializer)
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
