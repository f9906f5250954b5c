//! Converts the MetricsQL queries of a dashboard to PromQL, where that has an equivalent.
//!
//! The PromQL parser can read neither MetricsQL nor Grafana's variables, so `parser` has a lenient grammar of its
//! own. It builds no tree: each rule returns a `fragment` of PromQL, which `functions` and `operators` combine.

mod fragment;
mod functions;
mod operators;
mod parser;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::InvalidDashboard;
use crate::json::{Allowance, items, text, try_visit_panels};
use crate::queries::{other_source, source_of, syntax_error};
use fragment::{Failure, QueryKind};
use parser::Context;

/// The key under which a target records its conversion.
const CONVERSION: &str = "metricsql";

/// Converts the queries of panels and annotations. Other invalid queries stay as they are, for the report.
pub(crate) fn convert_queries(
    dashboard: &mut Value,
    allowance: &mut Allowance,
) -> Result<(), InvalidDashboard> {
    let variables = subquery_variables(dashboard);
    let annotations = dashboard.pointer_mut("/annotations/list").and_then(Value::as_array_mut);
    for annotation in
        annotations.into_iter().flatten().filter(|one| other_source(&one["datasource"]).is_none())
    {
        convert_target(annotation, &variables, allowance)?;
        if let Some(target) = annotation.get_mut("target") {
            convert_target(target, &variables, allowance)?;
        }
    }

    try_visit_panels(dashboard, |panel| {
        let source = panel["datasource"].clone();
        for target in panel.get_mut("targets").and_then(Value::as_array_mut).into_iter().flatten() {
            if other_source(source_of(target, &source)).is_none() {
                convert_target(target, &variables, allowance)?;
            }
        }
        Ok(())
    })
}

fn subquery_variables(dashboard: &Value) -> BTreeSet<String> {
    let has_colon = |variable: &&Value| {
        text(&variable["current"]["value"]).contains(':') || text(&variable["query"]).contains(':')
    };
    let variables = items(&dashboard["templating"]["list"]).iter().filter(has_colon);
    variables.map(|variable| text(&variable["name"]).to_owned()).collect()
}

fn convert_target(
    target: &mut Value,
    subquery_variables: &BTreeSet<String>,
    allowance: &mut Allowance,
) -> Result<(), InvalidDashboard> {
    let is_instant = target["instant"] == true && target["range"] != true;
    let kind = if is_instant { QueryKind::Instant } else { QueryKind::Range };

    if let Some(promql) = to_promql(text(&target["expr"]), Context { kind, subquery_variables }) {
        allowance.spend(2 * promql.len())?;
        target[CONVERSION] = json!({"from": target["expr"], "to": promql});
        target["expr"] = promql.into();
    }
    Ok(())
}

/// The query from which a target was converted, unless it has been edited since.
pub(crate) fn original_of(target: &Value) -> Option<&str> {
    let conversion = &target[CONVERSION];
    conversion["from"].as_str().filter(|_| conversion["to"] == target["expr"])
}

/// A function or keyword of a query that has no equivalent. Unlike the PromQL parser, this accepts variables.
pub(crate) fn unsupported_feature(query: &str) -> Option<String> {
    match parser::translate(query, Context { kind: QueryKind::Range, subquery_variables: &BTreeSet::new() }) {
        Err(Failure::Unsupported(feature)) => Some(feature),
        Ok(_) | Err(Failure::Unreadable) => None,
    }
}

/// Returns `None` if the query is PromQL already, or has no equivalent.
fn to_promql(query: &str, context: Context<'_>) -> Option<String> {
    let promql = parser::translate(query, context).ok()??;
    if syntax_error(&promql.replace("$__interval_ms", "1")).is_some() {
        return None;
    }
    Some(promql)
}
