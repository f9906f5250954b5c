//! Converts Grafana's schema v2, which keeps panels apart from their layout, to the classic schema.
//!
//! Options that have no counterpart keep their names, so that the report lists them.

use serde_json::{Value, json};

use crate::InvalidDashboard;
use crate::json::{Allowance, fill, into_entries, into_items, number, rename, take, text};

const COLUMNS: u32 = 24;
/// The values of `hide` and `sort` of a variable, at the positions of their classic codes.
const HIDE_CODES: [&str; 3] = ["dontHide", "hideLabel", "hideVariable"];
const SORT_CODES: [&str; 9] = [
    "disabled",
    "alphabeticalAsc",
    "alphabeticalDesc",
    "numericalAsc",
    "numericalDesc",
    "alphabeticalCaseInsensitiveAsc",
    "alphabeticalCaseInsensitiveDesc",
    "naturalAsc",
    "naturalDesc",
];

pub(crate) fn is_v2(dashboard: &Value) -> bool {
    dashboard["elements"].is_object()
}

pub(crate) fn to_classic(mut dashboard: Value, allowance: &mut Allowance) -> Result<Value, InvalidDashboard> {
    let mut grid =
        Grid { elements: take(&mut dashboard, "elements"), allowance, panels: Vec::new(), bottom: 0 };
    grid.add_layout(take(&mut dashboard, "layout"))?;
    dashboard["panels"] = grid.panels.into();
    let variables = into_items(take(&mut dashboard, "variables")).into_iter().map(variable);
    dashboard["templating"] = json!({"list": Value::from_iter(variables)});
    let annotations = into_items(take(&mut dashboard, "annotations")).into_iter().map(annotation);
    dashboard["annotations"] = json!({"list": Value::from_iter(annotations)});
    rename(
        &mut dashboard,
        &[
            ("timeSettings.from", "time.from"),
            ("timeSettings.to", "time.to"),
            ("timeSettings.timezone", "timezone"),
            ("timeSettings.autoRefresh", "refresh"),
            ("timeSettings.autoRefreshIntervals", "timepicker.refresh_intervals"),
            ("timeSettings.fiscalYearStartMonth", "fiscalYearStartMonth"),
            ("cursorSync", "graphTooltip"),
        ],
    );
    dashboard["schemaVersion"] = 42.into();
    Ok(dashboard)
}

/// The panels that have been placed.
struct Grid<'a> {
    elements: Value,
    allowance: &'a mut Allowance,
    panels: Vec<Value>,
    bottom: u32,
}

impl Grid<'_> {
    fn add_layout(&mut self, mut layout: Value) -> Result<(), InvalidDashboard> {
        // Tabs become rows.
        for key in ["spec.rows", "spec.tabs"] {
            for mut row in into_items(take(&mut layout, key)) {
                let inner = take(&mut row, "spec.layout");
                self.add_row(take(&mut row, "spec"));
                self.add_layout(inner)?;
            }
        }
        let columns = number(&layout["spec"]["maxColumnCount"]).unwrap_or(3.0).clamp(1.0, 12.0) as u32;
        self.add_items(into_items(take(&mut layout, "spec.items")), columns)
    }

    fn add_row(&mut self, spec: Value) {
        let mut row = Value::Object(into_entries(spec));
        row["repeat"] = take(&mut row, "repeat.value");
        rename(&mut row, &[("collapse", "collapsed")]);
        row["type"] = "row".into();
        row["gridPos"] = json!({"x": 0, "y": self.bottom, "w": COLUMNS, "h": 1});
        self.panels.push(row);
        self.bottom += 1;
    }

    /// Places items. Those of an automatic grid have no position, and fill `columns` columns.
    fn add_items(&mut self, items: Vec<Value>, columns: u32) -> Result<(), InvalidDashboard> {
        let top = self.bottom;
        for (index, mut item) in (0..).zip(items) {
            let mut spec = take(&mut item, "spec");
            if item["kind"] == "GridLayoutRow" {
                let inner = into_items(take(&mut spec, "elements"));
                take(&mut spec, "y");
                self.add_row(spec);
                self.add_items(inner, columns)?;
                continue;
            }
            let size =
                |key: &str, default: u32| number(&spec[key]).map_or(default, |n| n.min(10_000.0) as u32);
            let (w, h) = (size("width", COLUMNS / columns), size("height", 8));
            let (x, y) = (size("x", index % columns * w), top.saturating_add(size("y", index / columns * 8)));
            let name = text(&spec["element"]["name"]);
            let Some(element) = self.elements.get(name) else {
                return Err(InvalidDashboard(format!("the layout refers to the missing element {name:.80}")));
            };
            let mut panel = panel(self.allowance.copy(&element["spec"])?);
            panel["gridPos"] = json!({"x": x, "y": y, "w": w, "h": h});
            for (from, to) in [
                ("repeat.value", "repeat"),
                ("repeat.direction", "repeatDirection"),
                ("repeat.maxPerRow", "maxPerRow"),
                ("conditionalRendering", "conditionalRendering"),
            ] {
                fill(&mut panel, to, take(&mut spec, from));
            }
            self.panels.push(panel);
            self.bottom = self.bottom.max(y.saturating_add(h)).min(u32::MAX / 2);
        }
        Ok(())
    }
}

/// The plugin of a visualization, query or transformation. The first version of the schema has it in `kind`.
fn plugin(object: &Value) -> Value {
    object.get("group").unwrap_or(&object["kind"]).clone()
}

fn panel(spec: Value) -> Value {
    let mut panel = Value::Object(into_entries(spec));
    let (mut visualization, mut data) = (take(&mut panel, "vizConfig"), take(&mut panel, "data"));
    fill(&mut panel, "type", plugin(&visualization));
    for key in ["options", "fieldConfig"] {
        fill(&mut panel, key, take(&mut visualization, &format!("spec.{key}")));
    }
    into_entries(take(&mut data, "spec.queryOptions"))
        .into_iter()
        .for_each(|(key, value)| panel[key] = value);
    let target = |mut query: Value| {
        let mut target = data_query(take(&mut query, "spec.query"));
        fill(&mut target, "refId", take(&mut query, "spec.refId"));
        fill(&mut target, "hide", take(&mut query, "spec.hidden"));
        target
    };
    panel["targets"] = into_items(take(&mut data, "spec.queries")).into_iter().map(target).collect();
    let transformation = |mut entry: Value| {
        let mut transformation = take(&mut entry, "spec");
        fill(&mut transformation, "id", plugin(&entry));
        transformation
    };
    panel["transformations"] =
        into_items(take(&mut data, "spec.transformations")).into_iter().map(transformation).collect();
    panel
}

fn data_query(mut query: Value) -> Value {
    let mut target = Value::Object(into_entries(take(&mut query, "spec")));
    fill(&mut target, "datasource.type", plugin(&query));
    target
}

fn variable(mut entry: Value) -> Value {
    let mut variable = Value::Object(into_entries(take(&mut entry, "spec")));
    let kind = text(&entry["kind"]).trim_end_matches("Variable").to_lowercase();
    variable["type"] = if kind == "text" { "textbox".into() } else { kind.into() };
    if variable["query"].is_object() {
        let mut query = data_query(take(&mut variable, "query"));
        variable["datasource"] = take(&mut query, "datasource");
        ["query", "__legacyStringValue", "expr"]
            .iter()
            .for_each(|key| fill(&mut variable, "query", take(&mut query, key)));
    }
    for (key, codes) in [("hide", &HIDE_CODES[..]), ("sort", &SORT_CODES)] {
        variable[key] = codes.iter().position(|code| variable[key] == *code).unwrap_or_default().into();
    }
    variable
}

fn annotation(mut entry: Value) -> Value {
    let mut annotation = Value::Object(into_entries(take(&mut entry, "spec")));
    let parts = [data_query(take(&mut annotation, "query")), take(&mut annotation, "legacyOptions")];
    parts.into_iter().flat_map(into_entries).for_each(|(key, value)| annotation[key] = value);
    annotation
}
