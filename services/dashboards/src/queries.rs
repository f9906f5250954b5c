//! Checks the queries of a dashboard: their data source, and their syntax.

use saturn_model::work;
use serde_json::Value;

use crate::json::is_empty;

/// Words in the names of other data sources. Old dashboards have only a name, and no type.
const OTHER_SOURCES: [&str; 9] =
    ["loki", "influx", "elastic", "graphite", "postgres", "mysql", "tempo", "cloudwatch", "zabbix"];
/// Words in the types of data sources that use PromQL.
const PROMQL_SOURCES: [&str; 2] = ["prometheus", "victoriametrics-"];

/// The type of a data source that does not use PromQL. Variables count as Prometheus.
pub(crate) fn other_source(source: &Value) -> Option<&str> {
    if let Some(name) = source.as_str() {
        let name = name.to_lowercase();
        let is_other = |word: &&str| name.contains(*word) && !name.contains("prom");
        return OTHER_SOURCES.into_iter().find(is_other).or((name == "__expr__").then_some("__expr__"));
    }
    let kind = source["type"].as_str()?;
    let is_promql = PROMQL_SOURCES.iter().any(|word| kind.contains(word)) && !kind.contains("logs");
    (!is_promql && !matches!(kind, "" | "datasource" | "grafana") && !kind.starts_with('$')).then_some(kind)
}

/// The data source of a panel's query.
pub(crate) fn source_of<'a>(target: &'a Value, of_panel: &'a Value) -> &'a Value {
    if is_empty(&target["datasource"]) { of_panel } else { &target["datasource"] }
}

/// A variable at the start of a text.
pub(crate) struct Reference<'a> {
    pub(crate) name: &'a str,
    /// The text after it.
    pub(crate) rest: &'a str,
}

/// Reads `$name`, `${name:format}` or `[[name]]`.
pub(crate) fn variable_at(text: &str) -> Option<Reference<'_>> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (open, close) =
        [("${", "}"), ("[[", "]]"), ("$", "")].into_iter().find(|(open, _)| text.starts_with(open))?;

    let inner = &text[open.len()..];
    let (name, mut rest) = inner.split_at(inner.find(|c| !is_word(c)).unwrap_or(inner.len()));
    if !close.is_empty() {
        rest = rest.trim_start_matches(|c| is_word(c) || c == ':').strip_prefix(close)?;
    }
    (!name.is_empty()).then_some(Reference { name, rest })
}

/// The parse error of a query that is invalid whatever values its variables have.
pub(crate) fn syntax_error(query: &str) -> Option<String> {
    let query = with_durations(query)?;
    work::temporarily(|| saturn_promql::parse(&query).err().map(|error| error.to_string()))
}

/// Substitutes a duration for each variable in square brackets. Returns `None` if the query has a variable
/// that could be anything.
fn with_durations(query: &str) -> Option<String> {
    let (mut plain, mut open, mut chars) = (String::new(), None, query.chars().peekable());
    while let Some(c) = chars.next() {
        match (open, c) {
            (None, '$') | (Some(']'), '[') => return None,
            (Some(']'), '$') => {
                while chars.next_if(|c| c.is_alphanumeric() || "_{}".contains(*c)).is_some() {}
                plain.push_str("5m");
                continue;
            }
            (None, '[') => open = Some(']'),
            (None, '"' | '\'' | '`') => open = Some(c),
            (Some('"' | '\''), '\\') => {
                plain.extend([c, chars.next()?]);
                continue;
            }
            (Some(end), _) if c == end => open = None,
            _ => {}
        }
        plain.push(c);
    }
    Some(plain)
}
