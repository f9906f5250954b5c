//! Migrates the panel types that Grafana has retired, and old variables.
//!
//! A migration removes the options that it understands. The report lists those that remain.

mod graph;
mod singlestat;
mod table;

use serde_json::{Value, json};

use crate::InvalidDashboard;
use crate::json::{
    Allowance, fill, into_entries, into_items, is_empty, rename, take, text, try_visit_panels,
};

const UNIT: &str = "fieldConfig.defaults.unit";
const DECIMALS: &str = "fieldConfig.defaults.decimals";

pub(crate) fn migrate(dashboard: &mut Value, allowance: &mut Allowance) -> Result<(), InvalidDashboard> {
    let variables = dashboard.pointer_mut("/templating/list").and_then(Value::as_array_mut);
    for variable in variables.into_iter().flatten().filter(|variable| variable.is_object()) {
        if is_empty(&variable["type"]) || variable["type"] == "filter" {
            variable["type"] = "query".into();
        }
    }
    try_visit_panels(dashboard, |panel| {
        match text(&panel["type"]) {
            "graph" => graph::migrate(panel, allowance)?,
            "singlestat" | "grafana-singlestat-panel" => singlestat::migrate(panel),
            "table-old" => table::migrate(panel, allowance)?,
            "table" if panel["styles"].is_array() => table::migrate(panel, allowance)?,
            "grafana-piechart-panel" => migrate_pie(panel),
            "heatmap" | "heatmap-new" => {
                panel["type"] = "heatmap".into();
                rename(panel, &[("yAxis.format", "options.yAxis.unit")]);
            }
            "text" => rename(panel, &[("content", "options.content"), ("mode", "options.mode")]),
            _ => {}
        }
        Ok(())
    })
}

fn migrate_pie(panel: &mut Value) {
    panel["type"] = "piechart".into();
    rename(
        panel,
        &[
            ("format", UNIT),
            ("decimals", DECIMALS),
            ("pieType", "options.pieType"),
            ("legend.show", "options.legend.showLegend"),
        ],
    );
    let calculation = reducer(text(&take(panel, "valueName")));
    fill(panel, "options.reduceOptions.calcs", json!([calculation]));
    let is_right = take(panel, "legendType") == "Right side";
    fill(panel, "options.legend.placement", if is_right { "right" } else { "bottom" });
    let colours = alias_colours(panel);
    add_overrides(panel, colours);
}

/// The current name of a function that reduces a series to one value.
fn reducer(old: &str) -> &'static str {
    match old {
        "avg" => "mean",
        "total" => "sum",
        "min" => "min",
        "max" => "max",
        "count" => "count",
        "first" => "firstNotNull",
        "delta" => "delta",
        "diff" => "diff",
        "range" => "range",
        _ => "lastNotNull",
    }
}

fn fixed_colour(colour: Value) -> Value {
    json!({"mode": "fixed", "fixedColor": colour})
}

/// Thresholds with one more colour than limits.
fn thresholds(limits: impl IntoIterator<Item = f64>, colours: &[Value]) -> Option<Value> {
    let limits = std::iter::once(None).chain(limits.into_iter().map(Some));
    let steps: Vec<Value> =
        limits.zip(colours).map(|(value, color)| json!({"value": value, "color": color})).collect();
    (!steps.is_empty()).then(|| json!({"mode": "absolute", "steps": steps}))
}

/// Takes the value and range mappings of a singlestat panel or a table column.
fn mappings(owner: &mut Value) -> Vec<Value> {
    let (values, ranges) = (into_items(take(owner, "valueMaps")), into_items(take(owner, "rangeMaps")));
    let of_null = |map: &Value| json!({"type": "special", "options": {"match": "null", "result": {"text": map["text"]}}});
    let of_value = |map: &Value| match &map["value"] {
        value if value == "null" => of_null(map),
        value => {
            let key = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            json!({"type": "value", "options": {key: {"text": map["text"]}}})
        }
    };
    let of_range = |map: &Value| match ["from", "to"].map(|key| crate::json::number(&map[key])) {
        [None, None] => of_null(map),
        [from, to] => {
            json!({"type": "range", "options": {"from": from, "to": to, "result": {"text": map["text"]}}})
        }
    };
    if take(owner, "mappingType") == 2 {
        ranges.iter().map(of_range).collect()
    } else {
        values.iter().map(of_value).collect()
    }
}

/// An override for a series or column name, or for a pattern such as `/.*/`.
fn override_of(matcher: &str, name: &str, properties: Vec<(String, Value)>) -> Value {
    let properties = properties.into_iter().map(|(id, value)| json!({"id": id, "value": value}));
    json!({"matcher": {"id": matcher, "options": name}, "properties": Value::from_iter(properties)})
}

fn alias_colours(panel: &mut Value) -> Vec<Value> {
    let colours = into_entries(take(panel, "aliasColors")).into_iter();
    colours
        .map(|(name, colour)| override_of("byName", &name, vec![("color".into(), fixed_colour(colour))]))
        .collect()
}

/// Adds overrides before those that the panel has.
fn add_overrides(panel: &mut Value, mut overrides: Vec<Value>) {
    overrides.extend(into_items(take(panel, "fieldConfig.overrides")));
    fill(panel, "fieldConfig.overrides", overrides);
}
