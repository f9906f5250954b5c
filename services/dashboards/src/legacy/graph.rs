//! Migrates the graph panel to the time series panel.

use serde_json::{Value, json};

use super::{add_overrides, alias_colours, fixed_colour, override_of, reducer};
use crate::InvalidDashboard;
use crate::json::{Allowance, fill, into_entries, into_items, is_empty, number, rename, take, text};

type Properties = Vec<(String, Value)>;

pub(super) fn migrate(panel: &mut Value, allowance: &mut Allowance) -> Result<(), InvalidDashboard> {
    let mode = take(panel, "xaxis.mode");
    panel["type"] = match text(&mode) {
        "series" => "bargauge",
        "histogram" => "histogram",
        _ => "timeseries",
    }
    .into();
    if mode == "series" {
        let calculation = reducer(text(&take(panel, "xaxis.values")[0]));
        fill(panel, "options.reduceOptions.calcs", json!([calculation]));
    }
    let [left, right] = axes(panel);
    let is_percent = take(panel, "percentage") == true;
    for (path, value) in axis_properties(&left).into_iter().chain(style_properties(panel, is_percent)) {
        fill(panel, &format!("fieldConfig.defaults.{path}"), value);
    }
    rename(panel, &[("decimals", super::DECIMALS)]);
    migrate_thresholds(panel);
    migrate_tooltip(panel);
    let mut overrides = alias_colours(panel);
    for mut series in into_items(take(panel, "seriesOverrides")) {
        let alias = take(&mut series, "alias");
        let mut properties = style_properties(&mut series, is_percent);
        if take(&mut series, "yaxis") == 2 {
            properties.push(("custom.axisPlacement".into(), "right".into()));
            properties.extend(axis_properties(&allowance.copy(&right)?));
        }
        let rest =
            into_entries(series).into_iter().filter(|(key, _)| !matches!(&key[..], "$$hashKey" | "zindex"));
        properties.extend(rest.map(|(key, value)| match &key[..] {
            "color" => (key, fixed_colour(value)),
            "legend" => ("custom.hideFrom.legend".into(), (value == false).into()),
            "hideTooltip" => ("custom.hideFrom.tooltip".into(), value),
            "hiddenSeries" => ("custom.hideFrom.viz".into(), value),
            _ => (format!("custom.{key}"), value),
        }));
        let matcher = if text(&alias).starts_with('/') { "byRegexp" } else { "byName" };
        overrides.push(override_of(matcher, text(&alias), properties));
    }
    overrides.extend(migrate_legend(panel));
    add_overrides(panel, overrides);
    Ok(())
}

/// Takes the left and the right axis, which were spread over several options before Grafana 3.
fn axes(panel: &mut Value) -> [Value; 2] {
    let mut axes = into_items(take(panel, "yaxes")).into_iter();
    let mut formats = into_items(take(panel, "y_formats")).into_iter();
    ["left", "right"].map(|side| {
        let mut axis = axes.next().unwrap_or_default();
        fill(&mut axis, "format", formats.next());
        for (from, to) in [("Min", "min"), ("Max", "max"), ("LogBase", "logBase")] {
            fill(&mut axis, to, take(panel, &format!("grid.{side}{from}")));
        }
        axis
    })
}

/// Includes unset options, so that the right axis does not inherit those of the left one.
fn axis_properties(axis: &Value) -> Properties {
    let scale = if number(&axis["logBase"]) > Some(1.0) { "log" } else { "linear" };
    let properties = [
        ("unit", axis["format"].clone()),
        ("min", number(&axis["min"]).into()),
        ("max", number(&axis["max"]).into()),
        ("decimals", axis["decimals"].clone()),
        ("custom.axisLabel", axis["label"].clone()),
        ("custom.scaleDistribution.type", scale.into()),
    ];
    let hidden = (axis["show"] == false).then(|| ("custom.axisPlacement", "hidden".into()));
    properties.into_iter().chain(hidden).map(|(path, value)| (path.to_owned(), value)).collect()
}

/// Takes the drawing options of a panel or of a series override.
fn style_properties(owner: &mut Value, is_percent: bool) -> Properties {
    let [bars, lines, points, stepped, dashes] =
        ["bars", "lines", "points", "steppedLine", "dashes"].map(|key| take(owner, key).as_bool());
    let [fill, gradient, width, radius, dash, space] =
        ["fill", "fillGradient", "linewidth", "pointradius", "dashLength", "spaceLength"]
            .map(|key| number(&take(owner, key)));
    let shape = match (bars, lines, points) {
        (Some(true), ..) => Some("bars"),
        (_, Some(false), Some(true)) => Some("points"),
        (_, Some(true), _) => Some("line"),
        _ => None,
    };
    let stacking = match take(owner, "stack") {
        Value::Null => Value::Null,
        Value::Bool(false) => json!({"mode": "none"}),
        group => {
            json!({"mode": if is_percent { "percent" } else { "normal" }, "group": group.as_str().unwrap_or("A")})
        }
    };
    let line_style = |is_dashed| json!({"fill": if is_dashed { "dash" } else { "solid" }, "dash": [dash.unwrap_or(10.0), space.unwrap_or(10.0)]});
    let gradient = gradient.filter(|gradient| *gradient > 0.0);
    let nulls = take(owner, "nullPointMode");
    let properties = [
        ("custom.drawStyle", shape.into()),
        (
            "custom.fillOpacity",
            if bars == Some(true) { Some(100.0) } else { gradient.or(fill).map(|fill| fill * 10.0) }.into(),
        ),
        ("custom.gradientMode", gradient.map(|_| "opacity").into()),
        ("custom.lineWidth", if lines == Some(false) && shape.is_none() { Some(0.0) } else { width }.into()),
        ("custom.showPoints", points.map(|is_shown| if is_shown { "always" } else { "never" }).into()),
        ("custom.pointSize", radius.map(|radius| 2.0 + 2.0 * radius).into()),
        (
            "custom.lineInterpolation",
            stepped.map(|is_stepped| if is_stepped { "stepAfter" } else { "linear" }).into(),
        ),
        ("custom.lineStyle", dashes.map(line_style).into()),
        ("custom.stacking", stacking),
        ("custom.spanNulls", nulls.as_str().map(|mode| mode == "connected").into()),
        ("nullValueMode", nulls),
    ];
    let set = properties.into_iter().filter(|(_, value): &(_, Value)| !value.is_null());
    set.map(|(path, value)| (path.to_owned(), value)).collect()
}

fn migrate_thresholds(panel: &mut Value) {
    let mut all = into_items(take(panel, "thresholds"));
    let is_line = take(panel, "grid.thresholdLine") == true;
    for key in ["grid.threshold1", "grid.threshold2"] {
        let (value, colour) = (take(panel, key), take(panel, &format!("{key}Color")));
        all.push(json!({"value": value, "fillColor": colour, "fill": !is_line, "op": "gt"}));
    }
    let mut all: Vec<(f64, &Value)> =
        all.iter().filter_map(|one| Some((number(&one["value"])?, one))).collect();
    all.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut steps = vec![json!({"value": null, "color": "transparent"})];
    for (value, threshold) in &all {
        let colour = match text(&threshold["colorMode"]) {
            "critical" => "red",
            "warning" => "orange",
            "ok" => "green",
            _ => threshold["fillColor"].as_str().unwrap_or("red"),
        };
        let is_below = threshold["op"] == "lt";
        if let Some(below) = steps.last_mut().filter(|_| is_below) {
            below["color"] = colour.into();
        }
        steps.push(json!({"value": value, "color": if is_below { "transparent" } else { colour }}));
    }
    if !all.is_empty() {
        let mode = if all.iter().any(|(_, one)| one["fill"] == true) { "line+area" } else { "line" };
        take(panel, "fieldConfig.defaults.thresholds");
        fill(panel, "fieldConfig.defaults.thresholds", json!({"mode": "absolute", "steps": steps}));
        fill(panel, "fieldConfig.defaults.custom.thresholdsStyle.mode", mode);
    }
}

fn migrate_tooltip(panel: &mut Value) {
    let tooltip = take(panel, "tooltip");
    let sort = match tooltip["sort"].as_u64() {
        Some(1) => "asc",
        Some(2) => "desc",
        _ => "none",
    };
    fill(
        panel,
        "options.tooltip",
        json!({"mode": if tooltip["shared"] == false { "single" } else { "multi" }, "sort": sort}),
    );
}

/// Returns the overrides that hide series from the legend.
fn migrate_legend(panel: &mut Value) -> Vec<Value> {
    let legend = take(panel, "legend");
    let calculations = ["min", "max", "avg", "current", "total"].into_iter();
    let calculations =
        calculations.filter(|key| legend["values"] == true && legend[*key] == true).map(reducer);
    let mut options = json!({
        "showLegend": legend["show"] != false,
        "displayMode": if legend["alignAsTable"] == true { "table" } else { "list" },
        "placement": if legend["rightSide"] == true { "right" } else { "bottom" },
        "calcs": Value::from_iter(calculations),
        "sortDesc": legend["sortDesc"] == true,
    });
    fill(&mut options, "width", number(&legend["sideWidth"]));
    let title = |old| match old {
        "avg" => "Mean",
        "min" => "Min",
        "max" => "Max",
        "total" => "Total",
        _ => "Last *",
    };
    fill(&mut options, "sortBy", legend["sort"].as_str().map(title));
    fill(panel, "options.legend", options);
    let hidden = [("hideEmpty", "allIsNull"), ("hideZero", "allIsZero")]
        .into_iter()
        .filter(|(key, _)| !is_empty(&legend[*key]));
    let hide = |(_, reducer)| {
        json!({
            "matcher": {"id": "byValue", "options": {"reducer": reducer, "op": "gte", "value": 0}},
            "properties": [{"id": "custom.hideFrom", "value": {"legend": true, "tooltip": true, "viz": false}}],
        })
    };
    hidden.map(hide).collect()
}
