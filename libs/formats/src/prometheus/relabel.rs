//! Prometheus's relabel rules: parsing, validation and evaluation.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use md5::{Digest as _, Md5};
use saturn_model::work::CompiledRegex;
use saturn_model::{METRIC_NAME, compile_anchored_regex};
use serde::Deserialize;
use smart_default::SmartDefault;

use super::exposition::is_legacy_name;

/// A rule can double a value or the number of labels. Once a series exceeds these limits, which no tenant's
/// limits can, no further rule is applied.
const TEXT_BYTES_MAX: usize = 1 << 16;
const LABELS_MAX: usize = 1000;

/// The mutable labels of a series during relabeling.
pub type LabelMap<'a> = BTreeMap<Cow<'a, str>, Cow<'a, str>>;

/// A validated relabel rule.
#[derive(Debug, Deserialize)]
#[serde(try_from = "RelabelConfig")]
#[serde(rename = "Rule")]
pub struct RelabelRule {
    action: Action,
    regex: Arc<CompiledRegex>,
    #[serde(rename = "written")]
    config: RelabelConfig,
}

#[derive(Clone, Copy, Debug, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
enum Action {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod,
    LabelMap,
    LabelDrop,
    LabelKeep,
    Lowercase,
    Uppercase,
}

#[derive(Debug, PartialEq, Deserialize, SmartDefault)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Written")]
struct RelabelConfig {
    source_labels: Vec<String>,
    #[default(";")]
    separator: String,
    #[default("(.*)")]
    regex: String,
    modulus: u64,
    target_label: String,
    #[default("$1")]
    replacement: String,
    #[default("replace")]
    action: String,
    #[default(NameScheme::Utf8)]
    name_validation_scheme: NameScheme,
}

/// The validation scheme for label names.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Scheme")]
enum NameScheme {
    Utf8,
    Legacy,
}

impl RelabelConfig {
    fn is_valid_name(&self, name: &str) -> bool {
        !name.is_empty() && (self.name_validation_scheme == NameScheme::Utf8 || is_legacy_name(name, '_'))
    }

    /// Returns why the configuration is invalid for `action`, if it is.
    fn validation_error(&self, action: Action) -> Option<&'static str> {
        use Action::*;
        let default = Self::default();
        let has_more = self.separator != default.separator
            || self.modulus != 0
            || self.replacement != default.replacement;
        let is_template = |text: &str| self.is_valid_name(&text.replace(['$', '{', '}'], "_"));
        Some(match action {
            Replace if !is_template(&self.target_label) => "requires a valid target_label",
            HashMod | Lowercase | Uppercase | KeepEqual | DropEqual
                if !self.is_valid_name(&self.target_label) =>
            {
                "requires a valid target_label"
            }
            HashMod if self.modulus == 0 => "requires a modulus",
            LabelMap if !is_template(&self.replacement) => "requires a valid label name as replacement",
            Lowercase | Uppercase if self.replacement != default.replacement => "does not accept replacement",
            KeepEqual | DropEqual if has_more || self.regex != default.regex => {
                "accepts only source_labels and target_label"
            }
            LabelDrop | LabelKeep
                if has_more || !self.source_labels.is_empty() || !self.target_label.is_empty() =>
            {
                "accepts only regex"
            }
            _ => return None,
        })
    }
}

impl TryFrom<RelabelConfig> for RelabelRule {
    type Error = String;

    fn try_from(config: RelabelConfig) -> Result<Self, String> {
        let name = config.action.to_ascii_lowercase();
        let action = name.parse().map_err(|_| {
            format!(
                "unknown relabel action {name:?}: expected replace, keep, drop, keepequal, dropequal, hashmod, \
                 labelmap, labeldrop, labelkeep, lowercase or uppercase"
            )
        })?;
        if let Some(problem) = config.validation_error(action) {
            return Err(format!("relabel action {name} {problem}"));
        }
        let regex = compile_anchored_regex(&config.regex).map_err(|error| error.to_string())?;
        Ok(Self { action, regex, config })
    }
}

/// Applies the rules in order. Returns whether the series is kept.
pub fn relabel(rules: &[RelabelRule], labels: &mut LabelMap<'_>) -> bool {
    rules.iter().all(|rule| {
        let is_too_large = labels.len() > LABELS_MAX
            || labels.iter().any(|(name, value)| name.len().max(value.len()) > TEXT_BYTES_MAX);
        is_too_large || rule.apply(labels)
    })
}

/// Whether the rules may keep a label set of which only some values are `known`. Only the leading `keep` and
/// `drop` rules count, because other rules can change the labels.
pub fn may_keep<'a>(rules: &[RelabelRule], known: impl Fn(&str) -> Option<&'a str>) -> bool {
    let mut filters = rules.iter().take_while(|rule| matches!(rule.action, Action::Keep | Action::Drop));
    filters.all(|rule| {
        let names = rule.config.source_labels.iter();
        let sources: Option<LabelMap<'_>> =
            names.map(|name| Some((name.into(), known(name)?.into()))).collect();
        sources.is_none_or(|mut sources| rule.apply(&mut sources))
    })
}

/// The effect of relabeling on all incoming series of a metric.
#[derive(Debug, PartialEq, Eq)]
pub enum MetricRemoval {
    /// They are not stored.
    Dropped,
    /// They are stored under this name.
    Renamed(String),
}

/// The position of a rule that drops or renames all series of a metric by its name, unless a later rule may give that name
/// to other series.
pub fn rule_removing_metric(rules: &[RelabelRule], metric: &str) -> Option<(usize, MetricRemoval)> {
    let first = rules.iter().rposition(|rule| rule.may_name(metric)).map_or(0, |last| last + 1);
    let mut labels = LabelMap::from([(METRIC_NAME.into(), metric.into())]);
    let mut renamed_at = None;

    for (at, rule) in rules.iter().enumerate().skip(first) {
        let is_by_name = rule.config.source_labels == [METRIC_NAME];
        if !is_by_name || !matches!(rule.action, Action::Keep | Action::Drop | Action::Replace) {
            continue;
        }
        if !rule.apply(&mut labels) {
            return Some((at, MetricRemoval::Dropped));
        }
        if labels.get(METRIC_NAME)? != metric {
            renamed_at.get_or_insert(at);
        }
    }
    Some((renamed_at?, MetricRemoval::Renamed(labels.remove(METRIC_NAME)?.into_owned())))
}

/// The position of a rule that removes a label from all series.
pub fn rule_dropping_label(rules: &[RelabelRule], label: &str) -> Option<usize> {
    // A later rule may set the label again.
    let first = rules.iter().rposition(|rule| rule.may_set(label)).map_or(0, |last| last + 1);
    (first..rules.len()).find(|at| match rules[*at].action {
        Action::LabelDrop => rules[*at].regex.is_match(label),
        Action::LabelKeep => !rules[*at].regex.is_match(label),
        _ => false,
    })
}

impl RelabelRule {
    /// Identifies a `drop` or `labeldrop` rule. Returns `None` for other actions.
    pub fn removal_id(&self) -> Option<u32> {
        let RelabelConfig { source_labels, separator, regex, .. } = &self.config;
        matches!(self.action, Action::Drop | Action::LabelDrop).then(|| {
            let digest =
                Md5::digest([&source_labels.join(","), separator, regex].map(String::as_str).join("\n"));
            u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
        })
    }

    fn may_set(&self, label: &str) -> bool {
        let target = &self.config.target_label;
        match self.action {
            Action::Replace | Action::HashMod | Action::Lowercase | Action::Uppercase => {
                target == label || target.contains('$')
            }
            Action::LabelMap => true,
            _ => false,
        }
    }

    /// Whether the rule may give this name to a series. Only the text before and after the references of a replacement is known.
    fn may_name(&self, metric: &str) -> bool {
        let replacement = &self.config.replacement;
        let fits = || match (replacement.split_once('$'), replacement.rsplit_once('$')) {
            (Some((prefix, _)), Some((_, last))) => {
                let suffix =
                    last.strip_prefix('{').and_then(|last| last.split_once('}')).map_or("", |(_, rest)| rest);
                metric.starts_with(prefix) && metric.ends_with(suffix)
            }
            _ => replacement == metric,
        };
        self.may_set(METRIC_NAME) && (!matches!(self.action, Action::Replace) || fits())
    }

    fn apply(&self, labels: &mut LabelMap<'_>) -> bool {
        let RelabelConfig { source_labels, separator, modulus, target_label, replacement, .. } = &self.config;
        let get = |name: &String| labels.get(name.as_str()).map_or("", |value| value);
        let value: Cow<'_, str> = match &source_labels[..] {
            [only] => get(only).into(),
            several => several.iter().map(get).collect::<Vec<_>>().join(separator).into(),
        };
        let expand = |found: &regex::Captures<'_>, template: &str| {
            let mut text = String::new();
            found.expand(template, &mut text);
            text
        };
        let changes: Vec<(String, String)> = match self.action {
            Action::Keep => return self.regex.is_match(&value),
            Action::Drop => return !self.regex.is_match(&value),
            Action::KeepEqual => return value == get(target_label),
            Action::DropEqual => return value != get(target_label),
            Action::LabelDrop | Action::LabelKeep => {
                labels
                    .retain(|name, _| self.regex.is_match(name) == matches!(self.action, Action::LabelKeep));
                return true;
            }
            Action::Replace => self
                .regex
                .captures(&value)
                .iter()
                .map(|found| (expand(found, target_label), expand(found, replacement)))
                .collect(),
            Action::LabelMap => {
                let mapped = labels.iter().filter_map(|(name, value)| {
                    Some((expand(&self.regex.captures(name)?, replacement), value.to_string()))
                });
                mapped.collect()
            }
            Action::Lowercase => vec![(target_label.clone(), map_case(&value, char::to_lowercase))],
            Action::Uppercase => vec![(target_label.clone(), map_case(&value, char::to_uppercase))],
            Action::HashMod => {
                let hash = u64::from_be_bytes(
                    *Md5::digest(value.as_bytes()).last_chunk().expect("an MD5 has 16 bytes"),
                );
                vec![(target_label.clone(), (hash % modulus).to_string())]
            }
        };
        // As in Prometheus, `labelmap` may produce an invalid name. Such a series is rejected later.
        let is_allowed =
            |name: &str| matches!(self.action, Action::LabelMap) || self.config.is_valid_name(name);
        for (name, value) in changes.into_iter().filter(|(name, _)| is_allowed(name)) {
            if value.is_empty() {
                labels.remove(name.as_str())
            } else {
                labels.insert(name.into(), value.into())
            };
        }
        true
    }
}

/// Changes case as Go does: a character that would become several, such as `ß`, is unchanged.
fn map_case<I: ExactSizeIterator<Item = char>>(text: &str, change: fn(char) -> I) -> String {
    text.chars()
        .map(|old| {
            Some(change(old)).filter(|new| new.len() == 1).and_then(|mut new| new.next()).unwrap_or(old)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leading_filters_on_known_labels_rule_out_a_label_set() {
        let keep = |labels: &str, regex: &str| {
            format!("{{action: keep, source_labels: [{labels}], regex: {regex}}}")
        };
        for (rules, expected) in [
            (keep("app", "shop"), true),
            (keep("app", "bank"), false),
            (keep("app, port", "bank"), true),
            (format!("{}, {}", keep("port", "web"), keep("app", "bank")), false),
            (format!("{{target_label: app, replacement: bank}}, {}", keep("app", "bank")), true),
            ("{action: drop, source_labels: [app], regex: shop}".to_owned(), false),
        ] {
            let parsed: Vec<RelabelRule> = crate::yaml::from_str(&format!("[{rules}]")).unwrap();
            assert_eq!(may_keep(&parsed, |name| (name == "app").then_some("shop")), expected, "{rules}");
        }
    }
}
