//! The label values that describe a series: its own, and those of the info metrics of its pod, node and target.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{Labels, METRIC_NAME, MatchOp, Matcher};
use saturn_promql::ast::Expr;
use saturn_promql::quote;
use schemars::JsonSchema;
use serde::Serialize;

use super::contribution::Contribution;
use super::reader::Reader;
use super::selector::{label_name, matcher, one_of, selector};
use crate::restriction::restrict;

/// With more values of its first key, all series of an info metric are read.
const LISTED_KEYS_MAX: usize = 200;

/// A metric that describes the series with the same values of its keys.
struct InfoMetric {
    name: &'static str,
    keys: &'static [&'static str],
    /// Selects the labels that describe the object, and not the exporter that reports it.
    describes: fn(&str) -> bool,
}

const POD: &[&str] = &["namespace", "pod"];
const POD_INFO: &str = "kube_pod_info";
pub(super) const NODE: &str = "node";

/// `kube_pod_info` supplies the key of `kube_node_labels`, so it comes first.
const INFO_METRICS: [InfoMetric; 5] = [
    InfoMetric { name: POD_INFO, keys: POD, describes: |label| [NODE, "created_by_name"].contains(&label) },
    InfoMetric { name: "kube_pod_labels", keys: POD, describes: |label| label.starts_with("label_") },
    InfoMetric { name: "kube_pod_container_info", keys: POD, describes: |label| label == "image" },
    InfoMetric { name: "kube_node_labels", keys: &[NODE], describes: |label| label.starts_with("label_") },
    InfoMetric {
        name: "target_info",
        keys: &["job", "instance"],
        describes: |label| ![METRIC_NAME, "job", "instance"].contains(&label),
    },
];

/// A label value of a series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, JsonSchema)]
#[schemars(rename = "ChangeAttribute")]
pub(super) struct Attribute {
    /// The info metric that has the label. `None` if the series has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<&'static str>,
    pub(super) label: String,
    pub(super) value: String,
    /// Whether `kube_pod_info` connects the series with the info metric.
    #[serde(skip)]
    pub(super) is_indirect: bool,
}

impl Attribute {
    /// The query for those of the series that have this attribute, or for those that lack it.
    pub(super) fn filter(&self, series: &Expr, has_it: bool) -> String {
        let operator = if has_it { "and" } else { "unless" };
        let Some(info) = INFO_METRICS.iter().find(|info| Some(info.name) == self.source) else {
            let op = if has_it { MatchOp::Equal } else { MatchOp::NotEqual };
            let mut restricted = series.clone();
            if Matcher::new(&self.label, op, &self.value)
                .is_ok_and(|matcher| restrict(&mut restricted, &matcher))
            {
                return restricted.to_string();
            }
            let value = quote(self.value.replace('$', "$$"));
            let marker = format!(r#"label_replace(vector(1), {}, {value}, "x", "")"#, quote(&self.label));
            return format!("({series}) {operator} on ({}) {marker}", label_name(&self.label));
        };

        let described = selector(info.name, &[matcher(&self.label, MatchOp::Equal, &self.value)]);
        if self.is_indirect {
            format!("({series}) {operator} on ({}) ({POD_INFO} and on ({NODE}) {described})", POD.join(", "))
        } else {
            format!("({series}) {operator} on ({}) {described}", info.keys.join(", "))
        }
    }
}

/// The attributes of each series, in the order of the contributions.
pub(super) struct Attributes(pub(super) Vec<Vec<Attribute>>);

impl Attributes {
    pub(super) fn of_labels(contributions: &[Contribution]) -> Self {
        let own = |contribution: &Contribution| {
            let attribute = |(label, value): (&str, &str)| Attribute {
                source: None,
                label: label.to_owned(),
                value: value.to_owned(),
                is_indirect: false,
            };
            contribution.labels.iter().filter(|(label, _)| *label != METRIC_NAME).map(attribute).collect()
        };
        Self(contributions.iter().map(own).collect())
    }

    pub(super) async fn read(reader: &Reader<'_>, contributions: &[Contribution]) -> Self {
        let mut attributes = Self::of_labels(contributions);
        for info in &INFO_METRICS {
            let Some(selector) = attributes.selector_of(info) else { continue };
            match reader.series(&selector).await {
                Ok(series) => attributes.join(info, &series),
                Err(error) => reader.warn(format!(
                    "the labels of {} were not considered: {}",
                    info.name,
                    error.into_plain().1
                )),
            }
        }
        attributes
    }

    /// The selector for the series of an info metric that may apply. `None` if no series has its keys.
    fn selector_of(&self, info: &InfoMetric) -> Option<String> {
        let keys = self.0.iter().filter_map(|attributes| key_of(attributes, info));
        let values: BTreeSet<&str> = keys.map(|key| key[0].value.as_str()).collect();
        match values.len() {
            0 => None,
            1..=LISTED_KEYS_MAX => Some(selector(info.name, &[one_of(info.keys[0], values)])),
            _ => Some(info.name.to_owned()),
        }
    }

    fn join(&mut self, info: &InfoMetric, series: &[Labels]) {
        let mut described: BTreeMap<Vec<String>, BTreeSet<(&str, &str)>> = BTreeMap::new();
        for labels in series {
            let key = info.keys.iter().map(|name| labels.get(name).unwrap_or_default().to_owned()).collect();
            described
                .entry(key)
                .or_default()
                .extend(labels.iter().filter(|(label, _)| (info.describes)(label)));
        }

        for attributes in &mut self.0 {
            let Some(key) = key_of(attributes, info) else { continue };
            let is_indirect = key[0].source.is_some();
            let values = Vec::from_iter(key.iter().map(|part| part.value.clone()));
            for (label, value) in described.get(&values).into_iter().flatten() {
                if attributes.iter().all(|own| own.source.is_some() || own.label != *label) {
                    let source = Some(info.name);
                    attributes.push(Attribute {
                        source,
                        label: (*label).to_owned(),
                        value: (*value).to_owned(),
                        is_indirect,
                    });
                }
            }
        }
    }
}

/// The attributes by which a series is matched with an info metric.
fn key_of<'a>(attributes: &'a [Attribute], info: &InfoMetric) -> Option<Vec<&'a Attribute>> {
    let can_match = |attribute: &Attribute| attribute.source.is_none_or(|source| source == POD_INFO);
    let find =
        |name: &&str| attributes.iter().find(|attribute| attribute.label == *name && can_match(attribute));
    info.keys.iter().map(find).collect()
}
