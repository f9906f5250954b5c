//! Parses and validates rule files. All errors are reported, not only the first, with Prometheus's messages.
//!
//! Structural errors (unknown keys, invalid durations) are checked first. Only a file without them is checked
//! for semantic errors (expressions, names, templates).

mod extensions;

use std::collections::{BTreeMap, BTreeSet};

use saturn_formats::yaml::tree::{self, Document, Node, Position, Value};
use saturn_model::text::{self, TextError};
use saturn_model::{METRIC_NAME, work};
use saturn_promql::{parse, parse_duration};

use super::error::RuleFileError;
use super::group::{AlertingOptions, Rule, RuleGroup, RuleKind};
use crate::template::check_rule_template;

/// Maximum size of a file in bytes, with aliases expanded.
const BYTES_MAX: usize = 64 << 20;
/// Memory of a rule besides its strings, including its errors.
const RULE_BYTES: usize = 2 << 10;
/// Names in errors are shortened to this number of characters, because each error repeats them.
const NAME_CHARS_MAX: usize = 200;

const GROUP_KEYS: [&str; 12] = [
    "name",
    "interval",
    "query_offset",
    "limit",
    "labels",
    "rules",
    "source_tenants",
    "merge_tenants",
    "source_regions",
    "align_evaluation_time_on_interval",
    "evaluation_delay",
    "partial_response_strategy",
];
const RULE_KEYS: [&str; 7] = ["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations"];
/// Group keys that Prometheus lacks: first Saturn's, and then vmalert's.
const EXTENSION_KEYS: [&str; 17] = [
    "alert_interval",
    "external_labels",
    "input_filter",
    "alert_relabel_configs",
    "shadow",
    "recompute",
    "type",
    "concurrency",
    "debug",
    "params",
    "extra_filter_labels",
    "headers",
    "notifier_headers",
    "tenant",
    "eval_delay",
    "eval_offset",
    "eval_alignment",
];
/// The rule keys of vmalert. They only control its diagnostics, and have no effect.
const RULE_EXTENSION_KEYS: [&str; 2] = ["debug", "update_entries_limit"];

/// A parsed rule file.
#[derive(Clone, Debug, Default)]
pub struct RuleFile {
    /// The namespace of the groups, in files for mimirtool.
    pub namespace: Option<String>,
    /// The groups, in file order.
    pub groups: Vec<RuleGroup>,
}

/// Like [`parse_rule_file`], for the content of a file in UTF-8 or UTF-16. Another encoding is an error in the
/// file.
pub fn parse_rule_bytes(bytes: &[u8]) -> Result<RuleFile, Vec<RuleFileError>> {
    let invalid = |TextError { line }| {
        vec![RuleFileError::new(Position { line, column: 1 }, text::INVALID_ENCODING.to_owned())]
    };
    parse_rule_file(&text::decode(bytes).map_err(invalid)?)
}

/// Parses and validates a rule file. As in Prometheus, only its first YAML document counts.
pub fn parse_rule_file(text: &str) -> Result<RuleFile, Vec<RuleFileError>> {
    parse_yaml(text)?.root.as_ref().map_or_else(|| Ok(RuleFile::default()), parse_rule_node)
}

/// Validates a part of a YAML document that has the form of a rule file.
pub fn parse_rule_node(root: &Node) -> Result<RuleFile, Vec<RuleFileError>> {
    let mut decoder = Decoder::default();
    let root = decoder.mapping(root, &["groups", "namespace"]);
    let (root, mut namespace): (Vec<_>, Vec<_>) = root.into_iter().partition(|entry| entry.key == "groups");
    let namespace = namespace.pop().map(|entry| decoder.string(entry.value)).filter(|name| !name.is_empty());
    let groups = root.into_iter().flat_map(|entry| decoder.list(entry.value)).collect::<Vec<&Node>>();
    let groups: Vec<GroupNode> = groups.into_iter().map(|node| decoder.group(node)).collect();
    if decoder.errors.is_empty() {
        check_groups(&groups, &mut decoder.errors);
    }
    match decoder.errors.is_empty() {
        true => {
            let groups = groups.into_iter().map(|node| node.group).collect();
            Ok(RuleFile { namespace, groups })
        }
        false => Err(decoder.errors),
    }
}

/// Parses one group, as the configuration API accepts it. Unlike a group in a file, it must have a name and
/// rules.
pub fn parse_group(text: &str) -> Result<RuleGroup, Vec<RuleFileError>> {
    let document = parse_yaml(text)?;
    let mut decoder = Decoder::default();
    let node = document.root.as_ref().map(|root| decoder.group(root)).unwrap_or_default();
    if !decoder.errors.is_empty() {
        return Err(decoder.errors);
    }
    if node.group.name.is_empty() {
        return Err(vec![RuleFileError::with_printed_positions(
            node.at,
            "rule group name must not be empty".into(),
            &[],
        )]);
    }
    if node.group.rules.is_empty() {
        let text = format!("rule group '{}' has no rules", node.group.name);
        return Err(vec![RuleFileError::with_printed_positions(node.at, text, &[])]);
    }
    let groups = [node];
    check_groups(&groups, &mut decoder.errors);
    let [node] = groups;
    if let Err(error) = work::check() {
        decoder.add_error(node.at, error.to_string());
    }
    if decoder.errors.is_empty() { Ok(node.group) } else { Err(decoder.errors) }
}

fn parse_yaml(text: &str) -> Result<Document, Vec<RuleFileError>> {
    tree::read(text, BYTES_MAX)
        .map_err(|error| vec![RuleFileError::new(error.at, format!("invalid YAML: {}", error.text))])
}

/// A key of a mapping, with its value.
struct Entry<'a> {
    at: Position,
    key: &'a str,
    value: &'a Node,
}

/// A group with the source positions of its parts.
#[derive(Default)]
struct GroupNode {
    at: Position,
    group: RuleGroup,
    /// One node for each rule of the group, in the same order.
    rules: Vec<RuleNode>,
}

/// A rule before validation, in which any combination of keys is possible.
#[derive(Default)]
struct RuleNode {
    at: Position,
    record: (Position, String),
    alert: (Position, String),
    expr: (Position, String),
    for_ms: i64,
    keep_firing_for_ms: i64,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    /// The positions of the labels and annotations.
    label_positions: BTreeMap<String, Position>,
}

/// Decodes YAML nodes into values and collects structural errors.
#[derive(Default)]
struct Decoder {
    errors: Vec<RuleFileError>,
}

impl Decoder {
    fn add_error(&mut self, at: Position, text: impl Into<String>) {
        self.errors.push(RuleFileError::new(at, text.into()));
    }

    /// Returns the entries of a mapping, and reports keys that are not in `known`.
    fn mapping<'a>(&mut self, node: &'a Node, known: &[&str]) -> Vec<Entry<'a>> {
        let mut entries = self.any_mapping(node);
        entries.retain(|entry| {
            let is_known = known.contains(&entry.key);
            if !is_known {
                let is_near = |name: &&&str| {
                    name.len().abs_diff(entry.key.len()) <= 8
                        && strsim::damerau_levenshtein(name, entry.key) <= 2
                };
                let near = known.iter().find(is_near);
                let hint = near.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
                self.add_error(entry.at, format!("unknown key {:?}{hint}", entry.key));
            }
            is_known
        });
        entries
    }

    /// Returns the entries of a mapping, and reports duplicate keys.
    fn any_mapping<'a>(&mut self, node: &'a Node) -> Vec<Entry<'a>> {
        let Value::Map(pairs) = &node.value else {
            if !node.is_null() {
                self.add_error(node.at, "expected a mapping (key: value)");
            }
            return Vec::new();
        };
        let (mut entries, mut seen) = (Vec::new(), BTreeMap::new());
        for (key, value) in pairs {
            let (at, name) = (key.at, if key.is_null() { "" } else { key.text() });
            if !matches!(key.value, Value::Scalar { .. }) {
                self.add_error(at, "key must be a string");
            } else if let Some(line) = seen.get(name) {
                self.add_error(at, format!("key {name:?} is already set at line {line}"));
            } else {
                seen.insert(name, at.line);
                entries.push(Entry { at, key: name, value });
            }
        }
        entries
    }

    fn list<'a>(&mut self, node: &'a Node) -> &'a [Node] {
        match &node.value {
            Value::List(nodes) => nodes,
            _ if node.is_null() => &[],
            _ => {
                self.add_error(node.at, "expected a list");
                &[]
            }
        }
    }

    fn string(&mut self, node: &Node) -> String {
        match &node.value {
            _ if node.is_null() => String::new(),
            Value::Scalar { text, .. } => text.clone(),
            _ => {
                self.add_error(node.at, "expected a string");
                String::new()
            }
        }
    }

    fn string_map(&mut self, node: &Node) -> BTreeMap<String, String> {
        let entries = self.any_mapping(node);
        entries.into_iter().map(|entry| (entry.key.to_owned(), self.string(entry.value))).collect()
    }

    /// Decodes a duration as milliseconds. Returns `None` if the value is null or invalid.
    fn duration(&mut self, node: &Node) -> Option<i64> {
        if node.is_null() {
            return None;
        }
        let at = node.at;
        let before = self.errors.len();
        let text = self.string(node);
        if self.errors.len() > before {
            return None;
        }
        match parse_duration(&text) {
            Ok(milliseconds) => Some(milliseconds),
            Err(error) => {
                self.errors.push(RuleFileError::with_printed_positions(at, error.to_string(), &[]));
                None
            }
        }
    }

    /// Decodes a limit. A negative number means no limit.
    fn limit(&mut self, node: &Node) -> usize {
        let at = node.at;
        if node.is_null() {
            return 0;
        }
        let text = self.string(node);
        match text.parse::<i64>() {
            Ok(number) => usize::try_from(number).unwrap_or(0),
            Err(_) => {
                self.add_error(at, format!("expected an integer, found {text:?}"));
                0
            }
        }
    }

    fn flag(&mut self, node: &Node) -> bool {
        let at = node.at;
        match self.string(node).as_str() {
            "true" | "True" | "TRUE" => true,
            "false" | "False" | "FALSE" | "" => false,
            other => {
                self.add_error(at, format!("expected true or false, found {other:?}"));
                false
            }
        }
    }

    /// Thanos accepts its two strategies in any case.
    fn partial_response_strategy(&mut self, node: &Node) -> Option<String> {
        let text = Some(self.string(node)).filter(|text| !text.is_empty())?;
        if !["warn", "abort"].iter().any(|known| known.eq_ignore_ascii_case(&text)) {
            self.add_error(
                node.at,
                format!("invalid partial_response_strategy {text:?}: expected warn or abort"),
            );
        }
        Some(text)
    }

    fn group(&mut self, node: &Node) -> GroupNode {
        let mut read = GroupNode { at: node.at, ..GroupNode::default() };
        let group = &mut read.group;
        for Entry { key, value, .. } in self.mapping(node, &[&GROUP_KEYS[..], &EXTENSION_KEYS].concat()) {
            if let Some(key) = EXTENSION_KEYS.into_iter().find(|known| *known == key) {
                self.extension(key, value, group);
                continue;
            }
            match key {
                "name" => group.name = self.string(value),
                "interval" => group.interval_ms = self.duration(value).filter(|interval| *interval > 0),
                "query_offset" => group.query_offset_ms = self.duration(value),
                "evaluation_delay" => group.evaluation_delay_ms = self.duration(value),
                "limit" => group.limit = self.limit(value),
                "labels" => group.labels = self.string_map(value),
                "source_tenants" => {
                    group.source_tenants =
                        self.list(value).iter().map(|tenant| self.string(tenant)).collect();
                }
                "merge_tenants" => group.merge_tenants = self.flag(value),
                "source_regions" => {
                    group.source_regions =
                        self.list(value).iter().map(|region| self.string(region)).collect();
                }
                "align_evaluation_time_on_interval" => group.is_aligned = self.flag(value),
                "partial_response_strategy" => {
                    group.partial_response_strategy = self.partial_response_strategy(value)
                }
                _ => {
                    let rules =
                        self.list(value).iter().take_while(|_| work::charge_bytes(RULE_BYTES).is_ok());
                    read.rules = rules.map(|rule| self.rule(rule, group)).collect();
                }
            }
        }
        if group.phase_ms.is_some() && group.phase_ms >= group.interval_ms {
            self.add_error(node.at, "eval_offset requires an interval that is longer than the offset");
        }

        let alert_interval_ms = group.alert_interval_ms.filter(|interval_ms| *interval_ms > 0);
        if group.interval_ms.zip(alert_interval_ms).is_some_and(|(all, alerts)| all % alerts != 0) {
            self.add_error(node.at, "interval must be a multiple of alert_interval");
        }
        if group.is_recomputed && alert_interval_ms.is_some() {
            self.add_error(node.at, "alert_interval cannot be combined with recompute");
        }

        group.rules = read.rules.iter().map(|rule| rule.rule(group)).collect();
        if let Some(obstacle) = group.is_recomputed.then(|| group.recomputation_obstacle()).flatten() {
            self.add_error(node.at, obstacle);
        }

        // Each rule gets a copy of the group's labels.
        let labels = group.labels.iter().chain(&group.external_labels);
        let labels: usize = labels.map(|(name, value)| name.len() + value.len() + 64).sum();
        if let Err(error) = work::charge_bytes(labels * group.rules.len()) {
            self.add_error(node.at, error.to_string());
        }
        read
    }

    fn rule(&mut self, node: &Node, group: &mut RuleGroup) -> RuleNode {
        let mut rule = RuleNode { at: node.at, ..RuleNode::default() };
        for Entry { key, value, .. } in self.mapping(node, &[&RULE_KEYS[..], &RULE_EXTENSION_KEYS].concat()) {
            if let Some(key) = RULE_EXTENSION_KEYS.into_iter().find(|known| *known == key) {
                self.extension(key, value, group);
                continue;
            }
            let at = value.at;
            if let ("labels" | "annotations", Value::Map(entries)) = (key, &value.value) {
                let positions =
                    entries.iter().map(|(name, text)| (format!("{key} {}", name.text()), text.at));
                rule.label_positions.extend(positions);
            }
            match key {
                "record" => rule.record = (at, self.string(value)),
                "alert" => rule.alert = (at, self.string(value)),
                "expr" => rule.expr = (at, self.string(value)),
                "for" => rule.for_ms = self.duration(value).unwrap_or(0),
                "keep_firing_for" => rule.keep_firing_for_ms = self.duration(value).unwrap_or(0),
                "labels" => rule.labels = self.string_map(value),
                _ => rule.annotations = self.string_map(value),
            }
        }
        rule
    }
}

impl RuleNode {
    fn name(&self) -> &str {
        if self.alert.1.is_empty() { &self.record.1 } else { &self.alert.1 }
    }

    fn rule(&self, group: &RuleGroup) -> Rule {
        let kind = if self.alert.1.is_empty() {
            RuleKind::Recording
        } else {
            RuleKind::Alerting(AlertingOptions {
                for_ms: self.for_ms,
                keep_firing_for_ms: self.keep_firing_for_ms,
                annotations: self.annotations.clone(),
            })
        };
        let expr = self.expr.1.clone();
        Rule {
            name: self.name().into(),
            query: group.query_for(&expr).unwrap_or_else(|_| expr.clone()),
            expr,
            labels: self.labels.clone(),
            kind,
            at: self.at,
        }
    }

    /// Returns the rule's semantic errors, each with its position and the positions that Prometheus prints.
    fn check(&self) -> Vec<(Position, String, Vec<Position>)> {
        let mut found = Vec::new();
        let mut at = |position: Position, text: String| found.push((position, text, vec![position]));
        let ((record_at, record), (alert_at, alert)) = (&self.record, &self.alert);
        let both = vec![*record_at, *alert_at];
        let (expr_at, expr) = &self.expr;
        if expr.is_empty() {
            at(*expr_at, "field 'expr' must be set in rule".into());
        } else if let Err(error) = parse(expr) {
            at(*expr_at, format!("could not parse expression: {error}"));
        }
        if !record.is_empty() {
            let only_for_alerts = [
                ("annotations", !self.annotations.is_empty()),
                ("for", self.for_ms != 0),
                ("keep_firing_for", self.keep_firing_for_ms != 0),
            ];
            for (key, _) in only_for_alerts.into_iter().filter(|(_, is_set)| *is_set) {
                at(*record_at, format!("invalid field '{key}' in recording rule"));
            }
            if record.contains(['{', '}']) {
                let text = "braces present in the recording rule name; should it be in expr?";
                at(*record_at, format!("{text}: {record}"));
            }
        }
        match (record.is_empty(), alert.is_empty()) {
            (false, false) => {
                found.insert(0, (*alert_at, "only one of 'record' and 'alert' must be set".into(), both));
            }
            (true, true) => {
                found.insert(0, (self.at, "one of 'record' or 'alert' must be set".into(), both));
            }
            _ => {}
        }
        found.extend(
            self.check_labels_and_annotations()
                .into_iter()
                .map(|(position, text)| (position, text, Vec::new())),
        );
        found
    }

    /// Returns the errors in the labels and annotations.
    fn check_labels_and_annotations(&self) -> Vec<(Position, String)> {
        let position = |kind: &str, name: &str| {
            self.label_positions.get(&format!("{kind} {name}")).copied().unwrap_or(self.at)
        };
        let labels = self.labels.keys().filter(|name| !is_label_name(name));
        let labels = labels.map(|name| (position("labels", name), format!("invalid label name: {name}")));
        let annotations = self.annotations.keys().filter(|name| name.is_empty());
        let annotations = annotations
            .map(|name| (position("annotations", name), format!("invalid annotation name: {name}")));
        let mut found: Vec<_> = labels.chain(annotations).collect();
        if self.alert.1.is_empty() {
            return found;
        }
        for (key, kind, texts) in
            [("labels", "label", &self.labels), ("annotations", "annotation", &self.annotations)]
        {
            for (name, text) in texts {
                if work::check().is_ok()
                    && let Err(error) = check_rule_template(&self.alert.1, text)
                {
                    let text = format!("{kind} {name:?}: {error}");
                    let _ = work::charge_bytes(2 * text.len());
                    found.push((position(key, name), text));
                }
            }
        }
        found
    }
}

fn is_label_name(name: &str) -> bool {
    !name.is_empty() && name != METRIC_NAME
}

/// Checks structurally valid groups for semantic errors.
fn check_groups(groups: &[GroupNode], errors: &mut Vec<RuleFileError>) {
    let mut names = BTreeSet::new();
    for GroupNode { at, group, rules } in groups {
        let name = &group.name;
        // Prometheus no longer has the group's position at this point, and prints 0:0.
        let nowhere = [Position::default()];
        if name.is_empty() {
            errors.push(RuleFileError::with_printed_positions(
                *at,
                "Groupname must not be empty".into(),
                &nowhere,
            ));
        }
        if !names.insert(name) {
            let text = format!("groupname: \"{name}\" is repeated in the same file");
            errors.push(RuleFileError::with_printed_positions(*at, text, &nowhere));
        }
        for label in
            group.labels.keys().chain(group.external_labels.keys()).filter(|label| !is_label_name(label))
        {
            errors.push(RuleFileError::with_printed_positions(
                *at,
                format!("invalid label name: {label}"),
                &[],
            ));
        }
        for (number, rule) in (1..).zip(rules) {
            let short = |name: &str| name.chars().take(NAME_CHARS_MAX).collect::<String>();
            let head = format!("group {:?}, rule {number}, {:?}", short(name), short(rule.name()));
            let found = rule.check().into_iter();
            errors.extend(found.map(|(at, text, printed)| {
                let position = if at == Position::default() { rule.at } else { at };
                RuleFileError::with_printed_positions(position, format!("{head}: {text}"), &printed)
            }));
        }
    }
}
