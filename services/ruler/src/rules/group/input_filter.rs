//! The input filter of a group: label matchers that are added to every selector of its queries.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use saturn_model::work::{self, OverWork};
use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use saturn_promql::ast::{Binary, Expr, ExprKind, ValueType};
use saturn_promql::{parse_label_filter, quote};
use serde::{Serialize, Serializer};

/// Restricts the series that rules read. The default lets all series pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InputFilter(Vec<Matcher>);

impl InputFilter {
    /// Whether all series pass.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Also requires series to pass `other`.
    pub fn extend(&mut self, other: &Self) {
        add_matchers(&mut self.0, &other.0);
    }

    /// Removes the matchers for a label.
    pub fn remove(&mut self, label: &str) {
        self.0.retain(|matcher| matcher.name() != label);
    }

    /// Adds the matchers to each selector.
    ///
    /// Rules in Prometheus do not see external labels, so `total / sum(x)` matches there, whereas the stored
    /// `total` has them. Vector matching therefore ignores the external labels that all input is known to have.
    pub(super) fn apply(&self, expr: &mut Expr, external: &BTreeMap<String, String>) -> Result<(), OverWork> {
        if self.is_empty() {
            return Ok(());
        }
        let bytes = self.to_string().len() + size_of_val(self.0.as_slice());
        work::charge_bytes(bytes * expr.selectors().len())?;

        let is_external = |matcher: &&Matcher| {
            matcher.op() == MatchOp::Equal
                && external.get(matcher.name()).is_some_and(|value| value == matcher.value())
                && !may_set(expr, matcher.name())
        };
        let ignored: Vec<&str> = self.0.iter().filter(is_external).map(Matcher::name).collect();

        let mut open = vec![expr];
        while let Some(expr) = open.pop() {
            let mut inputs = usize::MAX;
            match &mut expr.kind {
                ExprKind::VectorSelector(selector) => add_matchers(&mut selector.matchers, &self.0),
                ExprKind::MatrixSelector(matrix) => add_matchers(&mut matrix.selector.matchers, &self.0),
                ExprKind::Binary(binary) => {
                    work::charge_bytes(bytes)?;
                    ignore_labels(binary, &ignored);
                }
                // The second argument names the labels to add.
                ExprKind::Call(call) if call.function.name == "info" => inputs = 1,
                _ => {}
            }
            open.extend(expr.children_mut().into_iter().take(inputs));
        }
        work::check()
    }
}

fn add_matchers(matchers: &mut Vec<Matcher>, added: &[Matcher]) {
    for matcher in added {
        // If the budget is exceeded, the whole group or query fails.
        if work::charge_steps(matchers.len()).is_err() || !matchers.contains(matcher) {
            matchers.push(matcher.clone());
        }
    }
}

fn ignore_labels(binary: &mut Binary, labels: &[&str]) {
    let has_vectors = [&binary.right, &binary.left].iter().all(|side| side.value_type() == ValueType::Vector);
    if binary.matching.on {
        binary.matching.labels.retain(|label| !labels.contains(&label.as_str()));
    } else if has_vectors {
        binary.matching.labels.extend(labels.iter().map(|label| (*label).to_owned()));
    }
}

/// Whether a function such as `label_replace` may give a label other values.
fn may_set(expr: &Expr, label: &str) -> bool {
    let mut open = vec![expr];
    while let Some(expr) = open.pop() {
        if matches!(&expr.kind, ExprKind::String(text) if text == label.as_bytes()) {
            return true;
        }
        open.extend(expr.children());
    }
    false
}

impl FromStr for InputFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |reason: String| format!("expected label matchers such as {{site=\"eu\"}}: {reason}");
        let matchers = parse_label_filter(text).map_err(|error| invalid(error.to_string()))?;
        if matchers.iter().any(|matcher| matcher.name() == METRIC_NAME) {
            return Err(invalid("a metric name is not allowed".into()));
        }
        Ok(Self(matchers))
    }
}

impl fmt::Display for InputFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = |matcher: &Matcher| {
            let name = matcher.name();
            let is_plain = name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            let name = if is_plain { name.to_owned() } else { quote(name) };
            format!("{name}{}{}", matcher.op(), quote(matcher.value()))
        };
        write!(f, "{{{}}}", Vec::from_iter(self.0.iter().map(format)).join(","))
    }
}

impl Serialize for InputFilter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
