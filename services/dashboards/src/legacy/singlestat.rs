//! Migrates the singlestat panel to the stat or the gauge panel.

use serde_json::{Value, json};

use super::{DECIMALS, UNIT, fixed_colour, mappings, reducer, thresholds};
use crate::json::{fill, into_items, is_empty, number, rename, take, text};

pub(super) fn migrate(panel: &mut Value) {
    let (gauge, sparkline) = (take(panel, "gauge"), take(panel, "sparkline"));
    let is_gauge = gauge["show"] == true;
    panel["type"] = if is_gauge { "gauge" } else { "stat" }.into();
    migrate_unit(panel);
    let (limits, colours) = (take(panel, "thresholds"), into_items(take(panel, "colors")));
    let limits: Vec<f64> = text(&limits).split(',').filter_map(|limit| number(&limit.into())).collect();
    let (mapped, value_name) = (mappings(panel), take(panel, "valueName"));
    fill(panel, "fieldConfig.defaults.mappings", mapped);
    fill(panel, "options.reduceOptions.calcs", json!([reducer(value_name.as_str().unwrap_or("avg"))]));
    rename(panel, &[("decimals", DECIMALS), ("nullText", "fieldConfig.defaults.noValue")]);
    let is_table = panel["targets"][0]["format"] == "table";
    let column = Some(take(panel, "tableColumn")).filter(|column| is_table && !is_empty(column));
    fill(panel, "options.reduceOptions.fields", column);
    let colour_mode = match ["colorBackground", "colorValue"].map(|key| take(panel, key) == true) {
        [true, _] => "background",
        [_, true] => "value",
        _ => "none",
    };
    if !limits.is_empty() {
        fill(panel, "fieldConfig.defaults.thresholds", thresholds(limits, &colours));
    }
    if is_gauge {
        fill(panel, "fieldConfig.defaults.min", number(&gauge["minValue"]));
        fill(panel, "fieldConfig.defaults.max", number(&gauge["maxValue"]));
        fill(panel, "options.showThresholdMarkers", gauge["thresholdMarkers"].clone());
        fill(panel, "options.showThresholdLabels", gauge["thresholdLabels"].clone());
        return;
    }
    fill(panel, "options.colorMode", colour_mode);
    fill(panel, "options.graphMode", if sparkline["show"] == true { "area" } else { "none" });
    fill(panel, "options.textMode", if value_name == "name" { "name" } else { "auto" });
    if colour_mode == "none" && sparkline["lineColor"].is_string() {
        fill(panel, "fieldConfig.defaults.color", fixed_colour(sparkline["lineColor"].clone()));
    }
}

/// A prefix or postfix becomes the unit, unless there is one.
fn migrate_unit(panel: &mut Value) {
    let mut unit = take(panel, "format");
    for (key, kind) in [("postfix", "suffix"), ("prefix", "prefix")] {
        if matches!(text(&unit), "" | "none") && !is_empty(&panel[key]) {
            unit = format!("{kind}:{}", text(&take(panel, key))).into();
        }
    }
    fill(panel, UNIT, unit);
}
