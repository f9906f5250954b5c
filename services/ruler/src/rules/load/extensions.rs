//! Decodes the keys for running beside another system, and those of vmalert. A key of vmalert that affects
//! results either gets its meaning or is an error.

use saturn_formats::yaml::from_node;
use saturn_formats::yaml::tree::{Node, Value};
use saturn_promql::quote;

use super::{Decoder, Entry};
use crate::rules::group::RuleGroup;

const EXTERNAL_LABELS_MAX: usize = 64;

impl Decoder {
    pub(super) fn extension(&mut self, key: &str, value: &Node, group: &mut RuleGroup) {
        if is_empty(value) {
            return;
        }
        match key {
            "external_labels" => {
                group.external_labels = self.string_map(value);
                if group.external_labels.len() > EXTERNAL_LABELS_MAX {
                    self.add_error(
                        value.at,
                        format!("expected at most {EXTERNAL_LABELS_MAX} external labels"),
                    );
                }
            }
            "input_filter" => self.selector(value, group),
            "alert_relabel_configs" => match from_node(value) {
                Ok(relabeling) => group.alert_relabeling = relabeling,
                Err(error) => self.add_error(value.at, format!("invalid {key}: {error}")),
            },
            "alert_interval" => group.alert_interval_ms = self.duration(value),
            "recompute" => group.is_recomputed = self.flag(value),
            "shadow" => group.is_shadow = self.flag(value),
            _ => self.vmalert_key(key, value, group),
        }
    }

    fn vmalert_key(&mut self, key: &str, value: &Node, group: &mut RuleGroup) {
        match key {
            "eval_delay" => group.query_offset_ms = group.query_offset_ms.or(self.duration(value)),
            "eval_offset" => group.phase_ms = self.duration(value),
            "eval_alignment" => group.is_aligned |= self.flag(value),
            "params" => {
                for parameter in self.any_mapping(value) {
                    self.parameter(&parameter, group);
                }
            }
            "extra_filter_labels" => {
                for (name, text) in self.string_map(value) {
                    self.add_filter(value, &equality(&name, &text), group);
                }
            }
            "concurrency" | "update_entries_limit" => _ = self.limit(value),
            "debug" => _ = self.flag(value),
            "type" if value.text() == "prometheus" => {}
            _ => {
                let remedy = match key {
                    "type" => "only rules of the type prometheus can be loaded",
                    "tenant" => "remove it, and load the group into that tenant",
                    "headers" => "remove it, and use source_tenants to query other tenants",
                    _ => "remove it, and route alerts by their labels",
                };
                self.add_error(value.at, format!("vmalert's key {key:?} is not supported: {remedy}"));
            }
        }
    }

    /// Decodes a URL parameter that vmalert adds to queries.
    fn parameter(&mut self, parameter: &Entry<'_>, group: &mut RuleGroup) {
        match (parameter.key, self.list(parameter.value)) {
            // Rules never use outdated or partial results.
            ("nocache" | "deny_partial_response" | "denyPartialResponse", _) | (_, []) => {}
            ("extra_label", labels) => {
                for label in labels {
                    match label.text().split_once('=') {
                        Some((name, value)) => self.add_filter(label, &equality(name, value), group),
                        None => self.add_error(label.at, "invalid extra_label: expected NAME=VALUE"),
                    }
                }
            }
            ("extra_filters" | "extra_filters[]", [selector]) => self.selector(selector, group),
            (name, _) => self.add_error(
                parameter.at,
                format!(
                    "vmalert's parameter {name:?} is not supported: expected extra_label, extra_filters[] with \
                     one selector, nocache or deny_partial_response"
                ),
            ),
        }
    }

    fn selector(&mut self, node: &Node, group: &mut RuleGroup) {
        match &node.value {
            Value::Scalar { text, .. } => self.add_filter(node, text, group),
            _ => self.add_error(node.at, r#"expected a selector in quotes, such as '{site="eu"}'"#),
        }
    }

    fn add_filter(&mut self, node: &Node, selector: &str, group: &mut RuleGroup) {
        match selector.parse() {
            Ok(filter) => group.input_filter.extend(&filter),
            Err(error) => self.add_error(node.at, error),
        }
    }
}

fn equality(name: &str, value: &str) -> String {
    format!("{{{}={}}}", quote(name), quote(value))
}

/// Charts write keys without a value, as in `params: {}`.
fn is_empty(node: &Node) -> bool {
    match &node.value {
        Value::Map(entries) => entries.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Scalar { text, .. } => text.is_empty() || node.is_null(),
    }
}
