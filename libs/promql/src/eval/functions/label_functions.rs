//! The label manipulation functions `label_replace` and `label_join`.

use std::collections::HashMap;

use saturn_model::{Labels, METRIC_NAME, compile_anchored_regex, work};

use crate::ast::Expr;
use crate::error::EvalError;
use crate::eval::base::block::{Block, Series};
use crate::eval::base::grid::Grid;
use crate::eval::base::label_growth::charge_labels;
use crate::eval::base::names::Duplicates;
use crate::eval::engine::Evaluator;

impl Evaluator<'_> {
    /// `label_replace(v, destination, replacement, source, regex)`. Series that do not match are unchanged.
    pub(crate) fn label_replace(&self, args: &[Expr], grid: &Grid) -> Result<Block, EvalError> {
        let destination = self.label_argument(&args[1], "destination", "label_replace", grid)?;
        let replacement = self.utf8_argument(&args[2], "replacement", "label_replace", grid)?;
        let source = self.utf8_argument(&args[3], "source label name", "label_replace", grid)?;
        let pattern = self.utf8_argument(&args[4], "regular expression", "label_replace", grid)?;
        let regex = compile_anchored_regex(&pattern);
        work::check()?;
        let regex = regex.map_err(|e| {
            EvalError::Execution(format!("invalid regular expression in label_replace(): {}", e.pattern))
        })?;
        let mut block = self.vector(&args[0], grid)?;
        let references = replacement.matches('$').count();
        // Many series share a value, so each distinct value is expanded once.
        let mut expanded: HashMap<String, Option<String>> = HashMap::new();
        for Series { name, .. } in &mut block.series {
            self.check_cancelled()?;
            let value = name.labels.get(&source).unwrap_or("");
            if !expanded.contains_key(value) {
                // Each reference in the replacement expands to at most the whole value.
                work::check_bytes(references.saturating_mul(value.len()))?;
                regex.check_match(value)?;
                self.check_cancelled()?;
                let result = regex.captures(value).map(|captures| {
                    let mut result = String::new();
                    captures.expand(&replacement, &mut result);
                    result
                });
                expanded.insert(value.to_owned(), result);
            }
            if let Some(Some(result)) = expanded.get(value) {
                charge_labels(&name.labels, destination.len() + result.len())?;
                name.labels = with_label(&name.labels, &destination, result);
                name.drop_name &= destination != METRIC_NAME;
            }
        }
        self.after_relabeling(block, Duplicates::MergeDisjoint)
    }

    /// `label_join(v, destination, separator, sources...)`
    pub(crate) fn label_join(&self, args: &[Expr], grid: &Grid) -> Result<Block, EvalError> {
        let destination = self.label_argument(&args[1], "destination", "label_join", grid)?;
        let separator = self.utf8_argument(&args[2], "separator", "label_join", grid)?;
        let sources: Vec<String> = args[3..]
            .iter()
            .map(|arg| self.label_argument(arg, "source", "label_join", grid))
            .collect::<Result<_, _>>()?;
        let mut block = self.vector(&args[0], grid)?;
        for Series { name, .. } in &mut block.series {
            self.check_cancelled()?;
            let values: Vec<&str> =
                sources.iter().map(|source| name.labels.get(source).unwrap_or("")).collect();
            let joined: usize = values.iter().map(|value| value.len() + separator.len()).sum();
            charge_labels(&name.labels, destination.len() + joined)?;
            name.labels = with_label(&name.labels, &destination, &values.join(&separator));
            name.drop_name &= destination != METRIC_NAME;
        }
        self.after_relabeling(block, Duplicates::MergeDisjoint)
    }

    fn utf8_argument(
        &self,
        arg: &Expr,
        description: &str,
        function: &str,
        grid: &Grid,
    ) -> Result<String, EvalError> {
        String::from_utf8(self.string(arg, grid)?).map_err(|error| {
            let text = String::from_utf8_lossy(error.as_bytes()).into_owned();
            EvalError::Execution(format!("invalid {description} in {function}(): {text}"))
        })
    }

    fn label_argument(
        &self,
        arg: &Expr,
        side: &str,
        function: &str,
        grid: &Grid,
    ) -> Result<String, EvalError> {
        let description = format!("{side} label name");
        let name = self.utf8_argument(arg, &description, function, grid)?;
        if name.is_empty() {
            return Err(EvalError::Execution(format!("invalid {description} in {function}(): {name}")));
        }
        Ok(name)
    }
}

fn with_label(labels: &Labels, name: &str, value: &str) -> Labels {
    labels.to_builder().set(name, value).build()
}
