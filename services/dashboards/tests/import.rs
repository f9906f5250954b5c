//! Tests of the whole import: unwrapping, conversion and the report.

use saturn_dashboards::{convert, report, unwrap};
use serde_json::{Value, json};

fn import(file: Value) -> Value {
    let converted = convert(unwrap(file).expect("a dashboard")).expect("small enough");
    assert_eq!(convert(converted.clone()).as_ref(), Ok(&converted), "a second conversion changes it");
    converted
}

fn messages(dashboard: &Value) -> Vec<String> {
    report(dashboard).issues.into_iter().map(|issue| issue.message).collect()
}

fn with_panel(panel: Value) -> Value {
    import(json!({"title": "t", "panels": [panel]}))
}

/// The value that the overrides of a panel give a property of the column or series with this matcher.
fn property<'a>(panel: &'a Value, matcher: &str, id: &str) -> &'a Value {
    let overrides = panel["fieldConfig"]["overrides"].as_array().expect("overrides").iter();
    let matching = overrides.filter(|entry| entry["matcher"]["options"] == matcher);
    let mut properties = matching.flat_map(|entry| entry["properties"].as_array().expect("properties"));
    &properties.rfind(|property| property["id"] == id).expect(id)["value"]
}

fn old_file() -> Value {
    let graph = json!({
        "type": "graph", "span": 6, "targets": [{"expr": "up", "step": 10}], "stack": true, "fill": 2, "lines": true,
        "yaxes": [{"format": "bytes", "min": "0", "label": "Size"}, {"format": "percent", "max": 100}],
        "legend": {"show": true, "rightSide": true, "alignAsTable": true, "values": true, "avg": true, "hideZero": true},
        "aliasColors": {"used": "#f00"}, "seriesOverrides": [{"alias": "/share/", "yaxis": 2, "stack": false}],
        "thresholds": [{"value": 5, "op": "gt", "colorMode": "critical", "line": true}],
    });
    let stat = json!({
        "type": "singlestat", "format": "s", "thresholds": "1, 2", "colors": ["green", "orange", "red"], "colorValue": true,
        "valueMaps": [{"value": "null", "text": "N/A"}], "valueName": "current",
    });
    let table = json!({"type": "table", "transform": "table", "styles": [
        {"pattern": "Value #A", "type": "number", "unit": "bytes", "alias": "Size"}, {"pattern": "/.*/", "type": "hidden"},
    ]});
    json!({"title": "Old", "schemaVersion": 14, "rows": [
        {"title": "First", "height": "250px", "panels": [graph, graph, graph, {"type": "graph", "repeatPanelId": 1}]},
        {"title": "Second", "collapse": true, "height": 100, "panels": [stat, table]},
    ]})
}

fn resource_v2() -> Value {
    let query = json!({"kind": "DataQuery", "group": "prometheus", "spec": {"expr": "up"}});
    let panel = json!({"kind": "Panel", "spec": {
        "title": "Up",
        "vizConfig": {"kind": "VizConfig", "group": "stat", "spec": {"fieldConfig": {"defaults": {"unit": "s"}}}},
        "data": {"spec": {"queries": [{"spec": {"refId": "A", "query": query}}], "queryOptions": {"timeFrom": "5m"}}},
    }});
    let item = json!({"spec": {"x": 6, "y": 2, "width": 6, "height": 4, "element": {"name": "p"}, "repeat": {"value": "job"}}});
    let row = json!({"spec": {"title": "Row", "layout": {"kind": "GridLayout", "spec": {"items": [item]}}}});
    let variable = json!({"kind": "QueryVariable", "spec": {"name": "job", "hide": "hideLabel", "sort": "numericalAsc",
        "query": {"group": "prometheus", "spec": {"query": "label_values(job)"}}}});
    json!({"apiVersion": "dashboard.grafana.app/v2", "kind": "Dashboard", "metadata": {"name": "new"}, "spec": {
        "title": "New", "elements": {"p": panel}, "layout": {"kind": "RowsLayout", "spec": {"rows": [row]}},
        "variables": [variable], "timeSettings": {"from": "now-6h", "to": "now", "timezone": "utc"},
    }})
}

fn shared_export() -> Value {
    json!({
        "title": "Shop",
        "__inputs": [{"name": "TOWN", "type": "constant", "value": "Bergen"}, {"name": "LOGS", "type": "datasource", "pluginId": "loki"}],
        "__elements": {"tills": {"model": {"type": "singlestat", "title": "Tills in ${TOWN} ${other}", "id": 9}}},
        "panels": [
            {"id": 1, "gridPos": {"x": 3}, "libraryPanel": {"uid": "tills"}},
            {"id": 1, "libraryPanel": {"uid": "absent"}},
            {"type": "table", "datasource": "${LOGS}", "targets": [{"expr": "{a=\"b\"} |= `c`"}]},
        ],
    })
}

#[test]
fn old_rows_and_panels_are_migrated() {
    let dashboard = import(old_file());
    let panels = dashboard["panels"].as_array().expect("panels");
    let positions =
        Vec::from_iter(panels.iter().map(|panel| ["x", "y", "w", "h"].map(|key| &panel["gridPos"][key])));
    assert_eq!(
        json!(positions),
        json!([[0, 0, 24, 1], [0, 1, 12, 7], [12, 1, 12, 7], [0, 8, 12, 7], [0, 15, 24, 1]])
    );
    let (graph, [stat, table]) = (&panels[1], [0, 1].map(|index| &panels[4]["panels"][index]));
    let (defaults, legend) = (&graph["fieldConfig"]["defaults"], &graph["options"]["legend"]);
    assert_eq!(
        json!([graph["type"], defaults["unit"], defaults["min"], defaults["custom"]["stacking"]["mode"]]),
        json!(["timeseries", "bytes", 0.0, "normal"])
    );
    assert_eq!(
        json!([legend["placement"], legend["calcs"], defaults["thresholds"]["steps"][1]]),
        json!(["right", ["mean"], {"value": 5.0, "color": "red"}])
    );
    assert_eq!(
        json!(["unit", "min", "custom.stacking"].map(|id| property(graph, "/share/", id))),
        json!(["percent", null, {"mode": "none"}])
    );
    let defaults = &stat["fieldConfig"]["defaults"];
    assert_eq!(
        json!([stat["type"], defaults["thresholds"]["steps"][2], defaults["mappings"][0]["type"]]),
        json!(["stat", {"value": 2.0, "color": "red"}, "special"])
    );
    assert_eq!(table["transformations"], json!([{"id": "merge"}]));
    assert_eq!(
        table["fieldConfig"]["overrides"][0]["matcher"]["options"], "/.*/",
        "the first style must come last"
    );
    assert_eq!(property(table, "Value #A", "custom.hidden"), false);
    assert_eq!((messages(&dashboard), report(&dashboard).panels), (Vec::new(), 5));
}

#[test]
fn all_envelopes_give_the_same_dashboard() {
    let bare = json!({"uid": "a", "title": "A", "panels": []});
    let spec = json!({"title": "A", "panels": []});
    for file in [
        json!({"dashboard": bare, "meta": {"folderTitle": "General"}}),
        json!({"apiVersion": "dashboard.grafana.app/v1beta1", "kind": "Dashboard", "metadata": {"name": "a"}, "spec": spec}),
    ] {
        assert_eq!(import(file), bare);
    }
    assert_eq!(import(json!({"dashboard": bare, "meta": {"folderTitle": "Shop"}}))["folder"], "Shop");
}

#[test]
fn schema_v2_is_converted() {
    let dashboard = import(resource_v2());
    let (panel, variable) = (&dashboard["panels"][1], &dashboard["templating"]["list"][0]);
    assert_eq!(
        json!([dashboard["uid"], dashboard["time"]["from"], dashboard["panels"][0]["title"]]),
        json!(["new", "now-6h", "Row"])
    );
    assert_eq!(
        json!([
            panel["type"],
            panel["gridPos"]["y"],
            panel["targets"][0]["expr"],
            panel["timeFrom"],
            panel["repeat"]
        ]),
        json!(["stat", 3, "up", "5m", "job"])
    );
    assert_eq!(
        json!([variable["type"], variable["query"], variable["hide"], variable["sort"]]),
        json!(["query", "label_values(job)", 1, 3])
    );
    assert_eq!(messages(&dashboard), [""; 0]);
}

#[test]
fn library_panels_and_inputs_are_resolved() {
    let dashboard = import(shared_export());
    let panel = &dashboard["panels"][0];
    assert_eq!(
        json!([panel["type"], panel["title"], panel["gridPos"]]),
        json!(["stat", "Tills in Bergen ${other}", {"x": 3}])
    );
    assert_eq!(json!([0, 1, 2].map(|index| &dashboard["panels"][index]["id"])), json!([1, 2, 3]));
    let messages = messages(&dashboard);
    assert!(
        matches!(&messages[..], [logs, library] if logs.contains("loki") && library.contains("library panel")),
        "{messages:?}"
    );
}

#[test]
fn the_report_names_each_option_that_is_not_in_the_list() {
    let dashboard = with_panel(json!({
        "type": "timeseries", "title": "Load", "invented": {"deep": [{"on": true, "off": false}]},
        "targets": [{"expr": "up", "showingGraph": true}],
        "fieldConfig": {
            "defaults": {"unit": "documents", "custom": {"gradientMode": "hue", "barAlignment": 0}},
            "overrides": [{"matcher": {"id": "byMood"}, "properties": [{"id": "custom.fillBelowTo", "value": "min"}]}],
        },
        "transformations": [{"id": "regression"}, {"id": "reduce", "options": {"includeTimeField": true}}],
    }));
    let expected = [
        "The transformation regression is not supported.",
        "The option field.custom.fillBelowTo is ignored.",
        "The option field.custom.gradientMode=hue is ignored.",
        "The option includeTimeField of the transformation reduce is ignored.",
        "The option invented.deep.on is ignored.",
        "The option override.matcher=byMood is ignored.",
        "The option query.showingGraph is ignored.",
    ];
    assert_eq!(messages(&dashboard), expected);
    assert!(report(&dashboard).issues.iter().all(|issue| issue.locations == ["Load"] && issue.count == 1));
    let unknown = with_panel(json!({"type": "geomap", "targets": [{"expr": "up"}]}));
    assert_eq!(
        messages(&unknown),
        ["The panel type \"geomap\" is not supported and is shown as a time series."]
    );
}

#[test]
fn only_queries_that_are_invalid_for_all_variable_values_are_reported() {
    let errors = |query: &str| messages(&with_panel(json!({"type": "stat", "targets": [{"expr": query}]})));
    for query in [r#"rate(a{b=~"\"[x]$c"}[$__rate_interval:${step}])"#, "topk($n, rate(a[[[range]]]))"] {
        assert_eq!(errors(query), [""; 0]);
    }
    assert!(errors(r#"sum(rate(a{b="$c"}[$d])) default b"#)[0].contains("is not valid PromQL"));
    assert!(errors("running_sum(a) * $factor")[0].contains("the function running_sum is not supported"));
}

#[test]
fn metricsql_is_converted_but_other_languages_are_not() {
    let logs = json!({"expr": "rate({a='b'})", "datasource": {"type": "loki"}});
    let dashboard = with_panel(json!({"type": "stat", "targets": [{"expr": "sum(a) or 0"}, logs]}));

    assert_eq!(dashboard["panels"][0]["targets"][1]["expr"], logs["expr"]);
    assert_eq!(
        messages(&dashboard)[1..],
        ["The MetricsQL query `sum(a) or 0` was converted to `sum(a) or vector(0)`."]
    );
}

#[test]
fn broken_and_foreign_files_are_rejected_with_the_cause() {
    let mut dangling = resource_v2();
    dangling["spec"]["elements"] = json!({});
    let many = vec![json!({"libraryPanel": {"uid": "a"}}); 100];
    for (file, cause) in [
        (json!([]), "a JSON array"),
        (json!({"title": "a", "widgets": []}), "Datadog"),
        (json!({"kind": "Dashboard", "spec": {"layouts": []}}), "Perses"),
        (json!({"kind": "Service"}), "of kind \"Service\""),
        (json!({"groups": []}), "rule file"),
        (json!({"title": "a", "type": "stat", "targets": []}), "single panel"),
        (json!({"message": "Dashboard not found"}), "error response"),
        (json!({"panels": []}), "title is missing"),
        (json!({"title": "a", "uid": "u".repeat(41)}), "over the limit of 40"),
        (json!({"title": "a", "panels": {}}), "panels must be a list"),
        (
            json!({"title": "a", "rows": [{"panels": [{"targets": ["up"]}]}]}),
            "rows[0].panels[0].targets[0] must be an object",
        ),
        (dangling, "missing element p"),
        (
            json!({"title": "a", "panels": many, "__elements": {"a": {"model": {"title": "x".repeat(100_000)}}}}),
            "expand to more than",
        ),
    ] {
        let error = unwrap(file).and_then(convert).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

/// Earlier versions stored any JSON object that had a title.
#[test]
fn values_of_the_wrong_type_cause_no_panic() {
    fn pointers(value: &Value, pointer: &str, all: &mut Vec<String>) {
        let children: Vec<(String, &Value)> = match value {
            Value::Array(items) => {
                items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect()
            }
            Value::Object(entries) => entries.iter().map(|(key, item)| (key.clone(), item)).collect(),
            _ => Vec::new(),
        };
        for (key, child) in children {
            all.push(format!("{pointer}/{key}"));
            pointers(child, &format!("{pointer}/{key}"), all);
        }
    }
    let mut converted = 0;
    for file in [old_file(), resource_v2(), shared_export()].map(|file| unwrap(file).expect("a dashboard")) {
        let mut all = Vec::new();
        pointers(&file, "", &mut all);
        for pointer in all {
            for wrong in
                [json!(null), json!(-1e300), json!(1e300), json!("x"), json!([1, [2]]), json!({"a": 1})]
            {
                let mut damaged = file.clone();
                *damaged.pointer_mut(&pointer).expect("it exists") = wrong;
                converted += usize::from(convert(damaged).map(|dashboard| report(&dashboard)).is_ok());
            }
        }
    }
    assert!(converted > 1000, "only {converted} conversions");
}

fn import_all(directory: &std::path::Path) -> Vec<Value> {
    let files =
        std::fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    files
        .map(|path| import(serde_json::from_slice(&std::fs::read(path).expect("a file")).expect("JSON")))
        .collect()
}

#[test]
fn built_in_dashboards_use_only_supported_options() {
    for dashboard in import_all("../../deploy/dashboards".as_ref()) {
        assert_eq!(messages(&dashboard), [""; 0], "{}", dashboard["title"]);
    }
}

#[test]
fn conformance_popular_dashboards_have_only_supported_panels_and_queries() {
    let dashboards = import_all(&saturn_test_support::conformance::path("grafana/dashboards"));
    assert!(dashboards.len() >= 8);
    for message in dashboards.iter().flat_map(messages) {
        assert!(message.starts_with("The option "), "{message}");
    }
}
