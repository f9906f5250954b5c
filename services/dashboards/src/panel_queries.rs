//! Lists the queries of a dashboard's panels with values for their variables, so that they can be run.

use saturn_promql::format_duration;
use serde_json::Value;

use crate::json::{items, text};
use crate::lexer::{Reference, is_blank, is_string, pieces, variable_at};
use crate::metricsql;
use crate::queries::{other_source, source_of};

/// The scrape interval that the web UI assumes for `$__rate_interval`.
const SCRAPE_INTERVAL_MS: i64 = 15_000;

/// The length and step of a range query.
#[derive(Clone, Copy, Debug)]
pub struct QueryWindow {
    /// The value of `$__range`.
    pub range_ms: i64,
    /// The value of `$__interval`.
    pub step_ms: i64,
}

/// A query of a panel.
#[derive(Debug)]
pub struct PanelQuery {
    /// The panel's title.
    pub panel: String,
    /// The query, or the reason why it cannot be run.
    pub expr: Result<String, String>,
    /// The MetricsQL query from which it was converted.
    pub metricsql: Option<String>,
}

/// The queries of the result of [`convert`](crate::convert). Variables have their saved values. In a regular
/// expression, one without a value matches everything.
pub fn panel_queries(dashboard: &Value, window: QueryWindow) -> Vec<PanelQuery> {
    let variables = Variables { list: items(&dashboard["templating"]["list"]), window };
    let mut queries = Vec::new();
    let mut open: Vec<_> = items(&dashboard["panels"]).iter().rev().collect();

    while let Some(panel) = open.pop() {
        open.extend(items(&panel["panels"]).iter().rev());
        for target in items(&panel["targets"]) {
            let expr = match other_source(source_of(target, &panel["datasource"])) {
                Some(kind) => Err(format!("the query is for {kind}")),
                None if text(&target["expr"]).trim().is_empty() => continue,
                None if target["hide"] == true => Err("the query is hidden".to_owned()),
                None => variables.expand(text(&target["expr"])),
            };
            let metricsql = metricsql::original_of(target).and_then(|query| variables.expand(query).ok());
            queries.push(PanelQuery { panel: text(&panel["title"]).to_owned(), expr, metricsql });
        }
    }
    queries
}

struct Variables<'a> {
    list: &'a [Value],
    window: QueryWindow,
}

impl Variables<'_> {
    fn expand(&self, query: &str) -> Result<String, String> {
        let mut expanded = String::new();
        let mut previous = "";
        for piece in pieces(query) {
            if is_blank(piece) {
                expanded += piece;
            } else {
                expanded += &self.expand_token(piece, is_string(piece) && matches!(previous, "=~" | "!~"))?;
                previous = piece;
            }
        }
        Ok(expanded)
    }

    fn expand_token(&self, mut token: &str, is_regex: bool) -> Result<String, String> {
        let mut expanded = String::new();
        while let Some(next) = token.chars().next() {
            match variable_at(token) {
                // `$1` refers to a capture group.
                Some(Reference { name, rest }) if !name.starts_with(|c: char| c.is_ascii_digit()) => {
                    let value = self.built_in(name).or_else(|| self.saved(name, is_regex));
                    expanded += &value.ok_or_else(|| format!("the variable {name} has no saved value"))?;
                    token = rest;
                }
                _ => {
                    expanded.push(next);
                    token = &token[next.len_utf8()..];
                }
            }
        }
        Ok(expanded)
    }

    fn built_in(&self, name: &str) -> Option<String> {
        let QueryWindow { range_ms, step_ms } = self.window;
        Some(match name {
            "__interval" => format_duration(step_ms),
            "__interval_ms" => step_ms.to_string(),
            "__rate_interval" => format_duration((step_ms + SCRAPE_INTERVAL_MS).max(4 * SCRAPE_INTERVAL_MS)),
            "__range" => format_duration(range_ms),
            "__range_s" => (range_ms / 1000).to_string(),
            "__range_ms" => range_ms.to_string(),
            _ => return None,
        })
    }

    fn saved(&self, name: &str, is_regex: bool) -> Option<String> {
        let variable = self.list.iter().find(|variable| variable["name"] == name)?;
        let current =
            if variable["type"] == "constant" { &variable["query"] } else { &variable["current"]["value"] };
        let values: Vec<&str> =
            items(current).iter().chain([current]).map(text).filter(|one| !one.is_empty()).collect();
        let is_list = variable["multi"] == true || variable["includeAll"] == true;

        match values[..] {
            ["$__all"] if !text(&variable["allValue"]).is_empty() => {
                Some(text(&variable["allValue"]).to_owned())
            }
            [] | ["$__all"] => is_regex.then(|| ".*".to_owned()),
            [value] if value.starts_with("$__auto") => self.built_in("__rate_interval"),
            _ if is_regex && is_list => {
                Some(format!("({})", Vec::from_iter(values.into_iter().map(escape)).join("|")))
            }
            [first, ..] => Some(first.to_owned()),
        }
    }
}

/// Escapes a value for a regular expression within a quoted string.
fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for c in value.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            escaped += r"\\";
        }
        if matches!(c, '\\' | '"') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_get_their_saved_values() {
        let list = json!([
            {"name": "job", "current": {"value": "web"}},
            {"name": "pod", "multi": true, "current": {"value": ["a.b", "c"]}},
            {"name": "node", "current": {}},
        ]);
        for (query, expected) in [
            ("rate(x{job='$job'}[$__rate_interval])", Ok("rate(x{job='web'}[1m])")),
            ("x{pod=~'${pod:regex}',node=~'[[node]]:80'}", Ok(r"x{pod=~'(a\\.b|c)',node=~'.*:80'}")),
            ("label_replace(x, 'a', '$1', 'b', '(.*)$')", Ok("label_replace(x, 'a', '$1', 'b', '(.*)$')")),
            ("# $node's\nx{node=~`$node`}", Ok("# $node's\nx{node=~`.*`}")),
            ("x{node='$node'}", Err("the variable node has no saved value")),
        ] {
            let row = json!({"panels": [{"targets": [{"expr": query}]}]});
            let dashboard = json!({"templating": {"list": list}, "panels": [row]});
            let found = panel_queries(&dashboard, QueryWindow { range_ms: 600_000, step_ms: 10_000 });
            assert_eq!(found[0].expr.as_deref().map_err(String::as_str), expected);
        }
    }
}
