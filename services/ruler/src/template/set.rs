//! A set of named templates that can call each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use saturn_model::work;

use super::syntax::{Definition, parse};

/// Memory of a syntax tree per byte of its source.
pub(super) const SYNTAX_BYTES: usize = 64;

/// Templates by name. Clones share the parsed templates.
#[derive(Clone, Debug, Default)]
pub(super) struct TemplateSet(BTreeMap<String, Arc<Definition>>);

impl TemplateSet {
    /// Parses `text`, adds the templates that it defines, and returns its top-level template.
    pub(super) fn add(
        &mut self,
        name: &str,
        text: &str,
        is_function: &dyn Fn(&str) -> bool,
    ) -> Result<Arc<Definition>, String> {
        // An expansion also copies the set first.
        let steps = (name.len() + text.len()) / 8 + self.0.len();
        work::charge_steps(steps)
            .and_then(|()| work::check_bytes(text.len() * SYNTAX_BYTES))
            .map_err(|error| error.to_string())?;
        let definitions: Vec<_> = parse(name, text, is_function)?.into_iter().map(Arc::new).collect();
        let main = definitions[0].clone();
        for definition in definitions {
            // An empty template does not replace an existing one, because Go treats it as a file that only
            // has definitions.
            if !(definition.is_empty() && self.0.contains_key(&definition.name)) {
                self.0.insert(definition.name.clone(), definition);
            }
        }
        Ok(main)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Definition> {
        self.0.get(name).map(|definition| &**definition)
    }
}
