//! Checks the queries of a dashboard: their data source, and their syntax.

use saturn_model::work;
use serde_json::Value;

use crate::json::{is_empty, text};
use crate::lexer::{has_variable, is_blank, is_string, is_word, pieces, variable_at};

/// Words in the names of other data sources. Old and generated dashboards have only a name or a uid, and no type.
const OTHER_SOURCES: [&str; 9] =
    ["loki", "influx", "elastic", "graphite", "postgres", "mysql", "tempo", "cloudwatch", "zabbix"];
/// Words in the types of data sources that use PromQL.
const PROMQL_SOURCES: [&str; 2] = ["prometheus", "victoriametrics-"];

/// The type of a data source that does not use PromQL. Variables count as Prometheus.
pub(crate) fn other_source(source: &Value) -> Option<&str> {
    let kind = text(&source["type"]);
    if kind.is_empty() {
        let name = source.as_str().unwrap_or_else(|| text(&source["uid"])).to_lowercase();
        let is_other = |word: &&str| name.contains(*word) && !name.contains("prom");
        return OTHER_SOURCES.into_iter().find(is_other).or((name == "__expr__").then_some("__expr__"));
    }
    let is_promql = PROMQL_SOURCES.iter().any(|word| kind.contains(word)) && !kind.contains("logs");
    (!is_promql && !matches!(kind, "datasource" | "grafana") && !kind.starts_with('$')).then_some(kind)
}

/// The data source of a panel's query. One without a type cannot overrule that of the panel.
pub(crate) fn source_of<'a>(target: &'a Value, of_panel: &'a Value) -> &'a Value {
    let own = &target["datasource"];
    let is_overruled = text(&own["type"]).is_empty() && other_source(of_panel).is_some();
    if is_empty(own) || is_overruled { of_panel } else { own }
}

/// The parse error of a query that is invalid whatever values its variables have.
pub(crate) fn syntax_error(query: &str) -> Option<String> {
    let query = with_durations(query)?;
    work::temporarily(|| saturn_promql::parse(&query).err().map(|error| error.to_string()))
}

/// Substitutes a duration for each variable in square brackets. Returns `None` if the query has a variable
/// that could be anything.
fn with_durations(query: &str) -> Option<String> {
    let mut plain = String::new();
    let mut is_in_brackets = false;
    for piece in pieces(query) {
        match piece {
            "[" if is_in_brackets => return None,
            "[" | "]" => is_in_brackets = piece == "[",
            _ if is_blank(piece) || is_string(piece) || !has_variable(piece) => {}
            _ if is_in_brackets && is_word(piece) => {
                plain += &as_durations(piece);
                continue;
            }
            _ => return None,
        }
        plain += piece;
    }
    Some(plain)
}

/// Substitutes a duration for the range or step of a word such as `${range}s:$step`, if it has a variable.
fn as_durations(mut word: &str) -> String {
    let mut marked = String::new();
    while let Some(next) = word.chars().next() {
        let variable = variable_at(word);
        marked.push(if variable.is_some() { '$' } else { next });
        word = variable.map_or(&word[next.len_utf8()..], |variable| variable.rest);
    }
    Vec::from_iter(marked.split(':').map(|part| if part.contains('$') { "5m" } else { part })).join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_strings_and_variables_hide_no_error_and_cause_none() {
        for (query, is_invalid) in [
            ("# the shop's orders\nrate(a{b=\"$c\"}[$__rate_interval])", false),
            ("rate(a[${range:raw}:${step}s]) # [\"", false),
            ("rate(a[[[range]]])", false),
            ("# costs $5\nrate(a[$range]", true),
            ("a{b=`\\`} + rate(a[$range]", true),
            ("$function(a", false),
        ] {
            assert_eq!(syntax_error(query).is_some(), is_invalid, "{query}");
        }
    }
}
