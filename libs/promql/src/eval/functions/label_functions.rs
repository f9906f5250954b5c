//! The label manipulation functions `label_replace` and `label_join`.

use std::collections::HashMap;

use saturn_model::{Labels, METRIC_NAME, compile_anchored_regex, work};

use crate::ast::{Call, ExprKind};
use crate::error::EvalError;
use crate::eval::base::block::{Block, Series};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_growth::charge_labels;
use crate::eval::base::names::Duplicates;
use crate::eval::engine::{Evaluator, wrong_type};
use crate::functions::FunctionId;

/// Gives the new value of a label and charges it, or returns `None` for a series that stays as it is.
type ValueOf = Box<dyn FnMut(&Labels) -> Result<Option<String>, EvalError>>;

/// Applies a call to one label set at a time.
pub(crate) struct LabelWriter {
    destination: String,
    value_of: ValueOf,
}

impl LabelWriter {
    pub(crate) fn new(call: &Call) -> Result<Self, EvalError> {
        let destination = label_argument(call, 1, "destination")?;
        let value_of = match call.function.id {
            FunctionId::LabelReplace => replacement(call, destination.len())?,
            _ => joined(call, destination.len())?,
        };
        Ok(Self { destination, value_of })
    }

    /// Returns `None` if the series does not match.
    pub(crate) fn apply(&mut self, labels: &Labels) -> Result<Option<Labels>, EvalError> {
        Ok((self.value_of)(labels)?.map(|value| labels.to_builder().set(&self.destination, &value).build()))
    }
}

impl Evaluator<'_> {
    pub(crate) fn write_label(&self, call: &Call, grid: &Grid) -> Result<Block, EvalError> {
        let mut writer = LabelWriter::new(call)?;
        let mut block = self.vector(&call.args[0], grid)?;
        for Series { name, .. } in &mut block.series {
            self.check_cancelled()?;
            if let Some(labels) = writer.apply(&name.labels)? {
                name.labels = labels;
                name.drop_name &= writer.destination != METRIC_NAME;
            }
        }
        self.after_relabeling(block, Duplicates::MergeDisjoint)
    }
}

/// `label_replace(v, destination, replacement, source, regex)`
fn replacement(call: &Call, name_bytes: usize) -> Result<ValueOf, EvalError> {
    let replacement = utf8_argument(call, 2, "replacement")?;
    let source = utf8_argument(call, 3, "source label name")?;
    let regex = compile_anchored_regex(&utf8_argument(call, 4, "regular expression")?);
    work::check()?;
    let regex = regex.map_err(|e| {
        EvalError::Execution(format!("invalid regular expression in label_replace(): {}", e.pattern))
    })?;

    let references = replacement.matches('$').count();
    // Many series share a value, so each distinct value is expanded once.
    let mut expanded: HashMap<String, Option<String>> = HashMap::new();
    Ok(Box::new(move |labels| {
        let value = labels.get(&source).unwrap_or("");
        if !expanded.contains_key(value) {
            // Each reference in the replacement expands to at most the whole value.
            work::check_bytes(references.saturating_mul(value.len()))?;
            regex.check_match(value)?;
            let result = regex.captures(value).map(|captures| {
                let mut result = String::new();
                captures.expand(&replacement, &mut result);
                result
            });
            expanded.insert(value.to_owned(), result);
        }
        let Some(result) = &expanded[value] else { return Ok(None) };
        charge_labels(labels, name_bytes + result.len())?;
        Ok(Some(result.clone()))
    }))
}

/// `label_join(v, destination, separator, sources...)`
fn joined(call: &Call, name_bytes: usize) -> Result<ValueOf, EvalError> {
    let separator = utf8_argument(call, 2, "separator")?;
    let sources: Vec<String> = (3..call.args.len())
        .map(|position| label_argument(call, position, "source"))
        .collect::<Result<_, _>>()?;
    Ok(Box::new(move |labels| {
        let values: Vec<&str> = sources.iter().map(|source| labels.get(source).unwrap_or("")).collect();
        let joined: usize = values.iter().map(|value| value.len() + separator.len()).sum();
        charge_labels(labels, name_bytes + joined)?;
        Ok(Some(values.join(&separator)))
    }))
}

fn utf8_argument(call: &Call, position: usize, description: &str) -> Result<String, EvalError> {
    let ExprKind::String(bytes) = &call.args[position].without_parens().kind else {
        return Err(wrong_type("string"));
    };
    String::from_utf8(bytes.clone()).map_err(|_| {
        let text = String::from_utf8_lossy(bytes);
        EvalError::Execution(format!("invalid {description} in {}(): {text}", call.function.name))
    })
}

fn label_argument(call: &Call, position: usize, side: &str) -> Result<String, EvalError> {
    let description = format!("{side} label name");
    let name = utf8_argument(call, position, &description)?;
    if name.is_empty() {
        return Err(EvalError::Execution(format!(
            "invalid {description} in {}(): {name}",
            call.function.name
        )));
    }
    Ok(name)
}
