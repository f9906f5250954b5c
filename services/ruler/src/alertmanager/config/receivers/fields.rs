//! Groups of template settings that become fields of a request without further processing.

use std::collections::BTreeMap;

use super::{Decoder, Node};

/// Templates by their keys in the configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct TemplateFields(BTreeMap<&'static str, Field>);

#[derive(Clone, Debug, Default)]
struct Field {
    template: String,
    is_configured: bool,
}

impl TemplateFields {
    /// Accepts these keys, which are empty by default.
    pub(super) fn new(keys: &[&'static str]) -> Self {
        Self(keys.iter().map(|key| (*key, Field::default())).collect())
    }

    /// Accepts a key that has a default.
    pub(super) fn with(mut self, key: &'static str, default: impl Into<String>) -> Self {
        self.0.insert(key, Field { template: default.into(), is_configured: false });
        self
    }

    /// Decodes a key and returns `true`, if it is among the accepted ones.
    pub(super) fn decode(&mut self, decoder: &mut Decoder, key: &str, value: &Node) -> bool {
        let Some(field) = self.0.get_mut(key) else { return false };
        *field = Field { template: decoder.string(value), is_configured: true };
        true
    }

    pub(crate) fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", |field| &field.template)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(key, field)| (*key, field.template.as_str()))
    }

    /// The templates that are not defaults.
    pub(super) fn configured(&self) -> impl Iterator<Item = &str> {
        self.0.values().filter(|field| field.is_configured).map(|field| field.template.as_str())
    }
}
