//! Marks the queries of data sources that do not use PromQL, so that the web UI does not run them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::json::{fill, items, take, text, visit_panels};
use crate::lexer::variable_at;
use crate::queries::{other_source, source_of};

/// The key under which a query, annotation or variable has the type of such a data source.
const OTHER_SOURCE: &str = "otherSource";

pub(crate) fn mark_other_sources(dashboard: &mut Value) {
    let variables = SourceVariables::of(dashboard);
    for list in ["/annotations/list", "/templating/list"] {
        for query in dashboard.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            variables.resolve(query);
            mark(query, &Value::Null);
        }
    }

    visit_panels(dashboard, &mut |panel| {
        variables.resolve(panel);
        let source = panel["datasource"].clone();
        for target in panel.get_mut("targets").and_then(Value::as_array_mut).into_iter().flatten() {
            variables.resolve(target);
            mark(target, &source);
        }
    });
}

fn mark(query: &mut Value, of_panel: &Value) {
    take(query, OTHER_SOURCE);
    let kind = other_source(source_of(query, of_panel)).map(|kind| format!("{kind:.80}"));
    if query.is_object() {
        fill(query, OTHER_SOURCE, kind);
    }
}

/// The variables that select a data source of another type, with that type.
struct SourceVariables(BTreeMap<String, String>);

impl SourceVariables {
    fn of(dashboard: &Value) -> Self {
        let variables = items(&dashboard["templating"]["list"]).iter();
        let kinds = variables.filter(|variable| variable["type"] == "datasource").filter_map(|variable| {
            let kind = format!("{:.80}", other_source(&json!({"type": variable["query"]}))?);
            Some((text(&variable["name"]).to_owned(), kind))
        });
        Self(kinds.collect())
    }

    /// Adds the type to a data source that is one of these variables.
    fn resolve(&self, owner: &mut Value) {
        let source = &owner["datasource"];
        let uid = source.as_str().unwrap_or_else(|| text(&source["uid"]));
        if let Some(kind) = variable_at(uid).and_then(|reference| self.0.get(reference.name)) {
            owner["datasource"] = json!({"type": kind, "uid": uid});
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_of_other_sources_are_marked_wherever_the_source_is_named() {
        let query = json!({"expr": "x"});
        let mut dashboard = json!({
            "templating": {"list": [{"name": "logs", "type": "datasource", "query": "loki"}]},
            "annotations": {"list": [{"datasource": "${logs}", "expr": "x"}]},
            "panels": [
                {"datasource": {"type": "loki"}, "targets": [query]},
                {"datasource": "Loki EU", "targets": [query]},
                {"datasource": {"uid": "$logs"}, "targets": [query]},
                {"datasource": {"type": "datasource"}, "targets": [{"datasource": {"type": "loki"}}]},
                {"datasource": {"type": "loki", "uid": "x"}, "targets": [{"datasource": {"uid": "x"}}]},
                {"datasource": {"uid": "loki"}, "targets": [query]},
                {"datasource": {"type": "prometheus", "uid": "loki"}, "targets": [query]},
                {"datasource": {"type": "prometheus"}, "targets": [{"otherSource": "loki"}]},
            ],
        });
        mark_other_sources(&mut dashboard);

        let marks = items(&dashboard["panels"]).iter().map(|panel| text(&panel["targets"][0][OTHER_SOURCE]));
        assert_eq!(Vec::from_iter(marks), ["loki", "loki", "loki", "loki", "loki", "loki", "", ""]);
        assert_eq!(dashboard["annotations"]["list"][0][OTHER_SOURCE], "loki");
    }
}
