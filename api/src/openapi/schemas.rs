//! Collects the JSON schemas of the OpenAPI document.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::endpoint::{Content, PROTOBUF};
use crate::parameters;

/// A type has two schemas: a field with a default is optional in a request, but always present in a response.
pub(super) struct Schemas {
    /// Its types are named components.
    responses: SchemaGenerator,
    /// Its types are inlined.
    requests: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into())
            .with_transform(RecursiveTransform(translate_description));
        let requests = settings.clone().for_deserialize().with(|settings| settings.inline_subschemas = true);
        let responses = settings.for_serialize().with_transform(RecursiveTransform(simplify_fields));
        Self { responses: responses.into_generator(), requests: requests.into_generator() }
    }

    pub(super) fn of_request(&mut self, body: &Content) -> Value {
        let is_binary = [PROTOBUF, "application/grpc"].contains(&body.media_type)
            || body.media_type.starts_with("application/vnd.");
        match generate(&mut self.requests, body) {
            Some(schema) => schema,
            None if is_binary => json!({"type": "string", "format": "binary"}),
            None => json!({"type": "string"}),
        }
    }

    pub(super) fn of_response(&mut self, body: &Content) -> Option<Value> {
        generate(&mut self.responses, body)
    }

    pub(super) fn into_definitions(mut self) -> Map<String, Value> {
        let mut definitions = self.responses.take_definitions(true);
        definitions.extend(parameters::shared_schemas().map(|(name, schema)| (name.to_owned(), schema)));
        definitions
    }
}

fn generate(generator: &mut SchemaGenerator, body: &Content) -> Option<Value> {
    let mut schema = body.schema?(generator);
    for transform in generator.transforms_mut() {
        transform.transform(&mut schema);
    }
    Some(schema.to_value())
}

/// Descriptions come from doc comments, which are written for Rust.
fn translate_description(schema: &mut Schema) {
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace("`None`", "`null`").replace('\n', " ");
    }
}

/// In a response, an optional field is omitted instead of being null, and no field has a default.
fn simplify_fields(schema: &mut Schema) {
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Object(fields)) = schema.get_mut("properties") else { return };

    for (name, field) in fields {
        let Value::Object(field) = field else { continue };
        field.remove("default");
        if required.iter().any(|required| required == name) {
            continue;
        }
        if let Some(Value::Array(types)) = field.get_mut("type") {
            types.retain(|name| name != "null");
        }
        if let Some(Value::Array(alternatives)) = field.get_mut("anyOf") {
            alternatives.retain(|alternative| alternative["type"] != "null");
        }
        if let Some(Value::String(text)) = field.get_mut("description") {
            *text = text.replace("`null`", "absent");
        }
    }
}
