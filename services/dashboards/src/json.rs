//! Helpers for JSON of unknown shape. A path is a list of keys, separated by dots.

use saturn_model::{format_bytes, work};
use serde_json::{Map, Value};

use crate::InvalidDashboard;

/// A tree takes about this many times the memory of its text.
const TREE_FACTOR: usize = 16;

/// The number of bytes by which copies may still enlarge a dashboard.
pub(crate) struct Allowance {
    left: usize,
    total: usize,
}

impl Allowance {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { left: bytes, total: bytes }
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), InvalidDashboard> {
        let too_large = || {
            let limit = format_bytes(self.total as u64);
            InvalidDashboard(format!("its shared panels, inputs and styles expand to more than {limit}"))
        };
        self.left = self.left.checked_sub(bytes).ok_or_else(too_large)?;
        work::charge_bytes(bytes * TREE_FACTOR).map_err(|error| InvalidDashboard(error.to_string()))
    }

    pub(crate) fn copy(&mut self, value: &Value) -> Result<Value, InvalidDashboard> {
        self.spend(value.to_string().len()).map(|()| value.clone())
    }
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn into_items(value: Value) -> Vec<Value> {
    if let Value::Array(items) = value { items } else { Vec::new() }
}

pub(crate) fn into_entries(value: Value) -> Map<String, Value> {
    if let Value::Object(entries) = value { entries } else { Map::new() }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Reads a number, which old versions of Grafana also store as a string, such as `"250px"`.
pub(crate) fn number(value: &Value) -> Option<f64> {
    value
        .as_f64()
        .or_else(|| text(value).trim().trim_end_matches("px").parse().ok())
        .filter(|n| n.is_finite())
}

/// Whether an option is unset or switched off.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_empty),
        Value::Object(entries) => entries.values().all(is_empty),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

/// Removes the value at a path. Returns null if there is none.
pub(crate) fn take(value: &mut Value, path: &str) -> Value {
    match path.split_once('.') {
        Some((key, rest)) => value.get_mut(key).map_or(Value::Null, |inner| take(inner, rest)),
        None => value.as_object_mut().and_then(|entries| entries.remove(path)).unwrap_or_default(),
    }
}

/// Sets the value at a path, unless it is null or the path has a value already.
pub(crate) fn fill(value: &mut Value, path: &str, new: impl Into<Value>) {
    let new = new.into();
    if new.is_null() {
        return;
    }
    let slot = path.split('.').fold(value, |parent, key| {
        if !parent.is_object() {
            *parent = Map::new().into();
        }
        &mut parent[key]
    });
    if slot.is_null() {
        *slot = new;
    }
}

/// Moves values to other paths.
pub(crate) fn rename(value: &mut Value, paths: &[(&str, &str)]) {
    for (from, to) in paths {
        let moved = take(value, from);
        fill(value, to, moved);
    }
}

/// Calls `visit` for each panel of a dashboard or a row, including those in collapsed rows.
pub(crate) fn visit_panels(parent: &mut Value, visit: &mut impl FnMut(&mut Value)) {
    let panels = parent.get_mut("panels").and_then(Value::as_array_mut).into_iter().flatten();
    for panel in panels.filter(|panel| panel.is_object()) {
        visit(panel);
        visit_panels(panel, visit);
    }
}

/// Like [`visit_panels`], but stops at the first error.
pub(crate) fn try_visit_panels(
    parent: &mut Value,
    mut visit: impl FnMut(&mut Value) -> Result<(), InvalidDashboard>,
) -> Result<(), InvalidDashboard> {
    let mut outcome = Ok(());
    visit_panels(parent, &mut |panel| {
        if outcome.is_ok() {
            outcome = visit(panel);
        }
    });
    outcome
}
