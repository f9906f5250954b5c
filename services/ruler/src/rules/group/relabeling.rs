//! The `alert_relabel_configs` of a group, which change or drop alerts on their way to the Alertmanager.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_formats::prometheus::relabel::{LabelMap, RelabelRule, relabel};
use serde::{Deserialize, Serialize, Serializer};

const RULES_MAX: usize = 100;
/// Limits the source labels, the length of the separator and the references to capture groups, because each
/// multiplies the size of a value.
const FACTOR_MAX: usize = 16;
/// An alert whose labels grow by more than this is sent unchanged.
const GROWTH_BYTES_MAX: usize = 4 << 10;

/// A validated list of relabel rules.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Vec<WrittenRule>")]
pub struct AlertRelabeling {
    written: Vec<WrittenRule>,
    rules: Arc<[RelabelRule]>,
}

/// A rule without defaults, so that it reads back as it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct WrittenRule {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    source_labels: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    regex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    modulus: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replacement: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<String>,
}

impl WrittenRule {
    fn compile(&self) -> Result<RelabelRule, String> {
        let templates = self.replacement.iter().chain(&self.target_label);
        for (count, what) in [
            (self.source_labels.len(), "source labels"),
            (self.separator.as_ref().map_or(0, String::len), "bytes in its separator"),
            (templates.flat_map(|text| text.matches('$')).count(), "references to capture groups"),
        ] {
            if count > FACTOR_MAX {
                return Err(format!("a relabel rule has {count} {what}: expected at most {FACTOR_MAX}"));
            }
        }
        serde_json::to_value(self).and_then(serde_json::from_value).map_err(|error| error.to_string())
    }
}

impl TryFrom<Vec<WrittenRule>> for AlertRelabeling {
    type Error = String;

    fn try_from(written: Vec<WrittenRule>) -> Result<Self, String> {
        if written.len() > RULES_MAX {
            return Err(format!("{} relabel rules exceed the limit of {RULES_MAX}", written.len()));
        }
        let rules = written.iter().map(WrittenRule::compile).collect::<Result<_, _>>()?;
        Ok(Self { written, rules })
    }
}

impl AlertRelabeling {
    /// Whether there are no rules.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty()
    }

    /// Returns the new labels of an alert, or `None` if it is dropped.
    pub(crate) fn apply(&self, original: BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
        if self.is_empty() {
            return Some(original);
        }
        let mut labels: LabelMap<'_> =
            original.iter().map(|(name, value)| (name.into(), value.into())).collect();
        let bytes_max = bytes_of(&labels) + GROWTH_BYTES_MAX;

        for rule in self.rules.chunks(1) {
            if !relabel(rule, &mut labels) {
                return None;
            }
            if bytes_of(&labels) > bytes_max {
                return Some(original.clone());
            }
        }

        // An Alertmanager rejects empty names, and alerts without labels.
        labels.remove("");
        if labels.is_empty() {
            return None;
        }
        Some(labels.into_iter().map(|(name, value)| (name.into_owned(), value.into_owned())).collect())
    }
}

fn bytes_of(labels: &LabelMap<'_>) -> usize {
    labels.iter().map(|(name, value)| name.len() + value.len()).sum()
}

impl PartialEq for AlertRelabeling {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

impl Eq for AlertRelabeling {}

impl Serialize for AlertRelabeling {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.written.serialize(serializer)
    }
}
