//! Resolves what Grafana adds to a dashboard that is exported for another instance: its library panels
//! (`__elements`) and the values that the importer is asked for (`__inputs`).

use std::collections::HashMap;

use serde_json::Value;

use crate::InvalidDashboard;
use crate::json::{Allowance, into_entries, into_items, take, text, try_visit_panels};

pub(crate) fn resolve(dashboard: &mut Value, allowance: &mut Allowance) -> Result<(), InvalidDashboard> {
    let library = library_panels(take(dashboard, "__elements"));
    try_visit_panels(dashboard, |panel| {
        let Some(model) = library.get(text(&panel["libraryPanel"]["uid"])) else { return Ok(()) };
        let mut resolved = allowance.copy(model)?;
        for key in ["id", "gridPos"] {
            resolved[key] = take(panel, key);
        }
        // A library panel cannot contain others.
        for key in ["libraryPanel", "panels"] {
            take(&mut resolved, key);
        }
        *panel = resolved;
        Ok(())
    })?;
    let inputs = into_items(take(dashboard, "__inputs"));
    let inputs: HashMap<&str, &str> = inputs.iter().filter_map(input).collect();
    if inputs.is_empty() { Ok(()) } else { substitute(dashboard, &inputs, allowance) }
}

/// The models of the library panels by uid. Grafana 8 exports them as a list.
fn library_panels(elements: Value) -> HashMap<String, Value> {
    let elements: Vec<(String, Value)> = match elements {
        Value::Array(list) => {
            list.into_iter().map(|element| (text(&element["uid"]).to_owned(), element)).collect()
        }
        other => into_entries(other).into_iter().collect(),
    };
    let models = elements.into_iter().map(|(uid, mut element)| (uid, take(&mut element, "model")));
    models.filter(|(uid, model)| !uid.is_empty() && model.is_object()).collect()
}

/// The name and value of an input. A data source is replaced by its type, which is all that matters here.
fn input(input: &Value) -> Option<(&str, &str)> {
    let value = if input["type"] == "datasource" { &input["pluginId"] } else { &input["value"] };
    input["name"].as_str().zip(value.as_str())
}

/// Replaces `${NAME}` in all strings.
fn substitute(
    value: &mut Value,
    inputs: &HashMap<&str, &str>,
    allowance: &mut Allowance,
) -> Result<(), InvalidDashboard> {
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(|item| substitute(item, inputs, allowance)),
        Value::Object(entries) => {
            entries.values_mut().try_for_each(|item| substitute(item, inputs, allowance))
        }
        Value::String(text) if text.contains("${") => {
            let mut parts = text.split("${");
            let mut replaced = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                match part.split_once('}').and_then(|(name, rest)| Some((inputs.get(name)?, rest))) {
                    Some((input, rest)) => {
                        allowance.spend(input.len())?;
                        replaced.extend([input, rest]);
                    }
                    None => replaced.extend(["${", part]),
                }
            }
            *text = replaced;
            Ok(())
        }
        _ => Ok(()),
    }
}
