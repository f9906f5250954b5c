//! Migrates the table panel before Grafana 7, whose columns have styles.

use serde_json::{Value, json};

use super::{add_overrides, mappings, override_of, reducer, thresholds};
use crate::InvalidDashboard;
use crate::json::{Allowance, fill, into_items, is_empty, items, number, rename, take, text};

/// The approximate size of the override of a style.
const OVERRIDE_BYTES: usize = 300;

pub(super) fn migrate(panel: &mut Value, allowance: &mut Allowance) -> Result<(), InvalidDashboard> {
    panel["type"] = "table".into();
    let columns = into_items(take(panel, "columns"));
    let first = match text(&take(panel, "transform")) {
        "timeseries_to_rows" => json!({"id": "seriesToRows"}),
        "timeseries_to_columns" => json!({"id": "joinByField"}),
        "timeseries_aggregations" => {
            let reducers = columns.iter().map(|column| reducer(text(&column["value"])));
            json!({"id": "reduce", "options": {"reducers": Value::from_iter(reducers)}})
        }
        _ => json!({"id": "merge"}),
    };
    let is_aggregated = first["id"] == "reduce";
    panel["transformations"] =
        std::iter::once(first).chain(into_items(take(panel, "transformations"))).collect();
    rename(panel, &[("showHeader", "options.showHeader")]);
    // By default, the table was sorted by its time column.
    if number(&panel["sort"]["col"]).is_none_or(|column| column == 0.0) {
        take(panel, "sort");
    }
    let styles = into_items(take(panel, "styles"));
    allowance.spend(styles.len() * OVERRIDE_BYTES)?;
    // The first style that matched a column won, and now the last override does.
    let overrides = styles.into_iter().rev().map(|style| column_override(style, is_aggregated));
    add_overrides(panel, overrides.collect());
    fill(panel, "options.cellHeight", "sm");
    Ok(())
}

/// Sets every property, so that nothing remains of other styles that match the column.
fn column_override(mut style: Value, is_aggregated: bool) -> Value {
    let limits: Vec<f64> = items(&style["thresholds"]).iter().filter_map(number).collect();
    let cell_type = match text(&style["colorMode"]) {
        _ if limits.is_empty() => "auto",
        "cell" | "row" => "color-background",
        "value" => "color-text",
        _ => "auto",
    };
    let unit = match text(&style["type"]) {
        "number" => style["unit"].clone(),
        "date" => "dateTimeAsIso".into(),
        _ => "string".into(),
    };
    let link = json!({"title": style["linkTooltip"], "url": style["linkUrl"], "targetBlank": style["linkTargetBlank"]});
    let properties = [
        ("displayName", style["alias"].clone()),
        ("custom.hidden", (style["type"] == "hidden").into()),
        ("custom.align", style["align"].clone()),
        ("custom.cellOptions", json!({"type": cell_type})),
        ("unit", unit),
        ("decimals", style["decimals"].clone()),
        ("thresholds", thresholds(limits, items(&style["colors"])).into()),
        ("links", Value::from_iter((!is_empty(&style["link"])).then_some(link))),
        ("mappings", mappings(&mut style).into()),
    ];
    let pattern = match (text(&style["pattern"]), is_aggregated) {
        ("Metric", true) => "Field",
        ("Current", true) => "Last [*]",
        ("Avg", true) => "Mean",
        (pattern, _) => pattern,
    };
    let matcher = if pattern.contains(['/', '*', '+', '(', '[', '|', '\\']) { "byRegexp" } else { "byName" };
    override_of(matcher, pattern, properties.into_iter().map(|(id, value)| (id.to_owned(), value)).collect())
}
