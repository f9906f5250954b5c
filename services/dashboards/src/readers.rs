//! Lists the queries of a dashboard, for an analysis of the metrics that it reads.

use serde_json::Value;

use crate::lexer::pieces;

/// Stands for any variable. It is valid as a metric name, a label name, and in a regular expression.
pub const VARIABLE: &str = "__variable__";

/// A query of a panel, variable or annotation, with [`VARIABLE`] in place of its variables.
#[derive(Debug, PartialEq, Eq)]
pub enum DashboardQuery {
    /// PromQL, unless it is for another data source.
    Expression(String),
    /// `label_values(SELECTOR, LABEL)`
    LabelValues {
        /// The series that are listed.
        selector: String,
        /// The label whose values are listed.
        label: String,
    },
    /// `metrics(PATTERN)`
    MetricNames(String),
    /// The label of a saved ad hoc filter, which restricts all queries.
    FilterLabel(String),
}

/// The queries of a dashboard in any schema version.
pub fn queries_of(dashboard: &Value) -> Vec<DashboardQuery> {
    let (mut queries, mut open) = (Vec::new(), vec![dashboard]);
    while let Some(value) = open.pop() {
        open.extend(value.as_array().into_iter().flatten());
        for (key, inner) in value.as_object().into_iter().flatten() {
            if ["filters", "baseFilters"].contains(&&**key) {
                let labels =
                    inner.as_array().into_iter().flatten().filter_map(|filter| filter["key"].as_str());
                queries.extend(labels.map(|label| DashboardQuery::FilterLabel(label.to_owned())));
            }

            match inner.as_str() {
                Some(text) if ["expr", "query", "__legacyStringValue"].contains(&&**key) => {
                    queries.push(classify(text))
                }
                _ => open.push(inner),
            }
        }
    }
    queries
}

fn classify(text: &str) -> DashboardQuery {
    let without_comments: String = pieces(text).filter(|piece| !piece.starts_with('#')).collect();
    let text = without_variables(without_comments.trim());
    let argument = |function: &str| text.strip_prefix(function)?.trim_start().strip_circumfix('(', ')');
    if let Some(pattern) = argument("metrics") {
        return DashboardQuery::MetricNames(pattern.trim().to_owned());
    }
    match argument("label_values").and_then(|arguments| arguments.rsplit_once(',')) {
        Some((selector, label)) => {
            DashboardQuery::LabelValues { selector: selector.to_owned(), label: label.trim().to_owned() }
        }
        None => DashboardQuery::Expression(argument("query_result").unwrap_or(&text).to_owned()),
    }
}

/// Replaces `$name`, `${name:format}` and `[[name]]`. In a range and after `offset`, a variable becomes a duration.
fn without_variables(mut rest: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut plain = String::new();
    while let Some(next) = rest.chars().next() {
        let after = if let Some(braced) = rest.strip_prefix("${") {
            Some(braced.split_once('}').map_or("", |(_, after)| after))
        } else if let Some(name) = rest.strip_prefix('$') {
            name.starts_with(is_word).then(|| name.trim_start_matches(is_word))
        } else {
            rest.strip_prefix("[[").and_then(|name| name.trim_start_matches(is_word).strip_prefix("]]"))
        };
        let Some(after) = after else {
            plain.push(next);
            rest = &rest[next.len_utf8()..];
            continue;
        };
        let is_duration =
            after.starts_with([']', ':']) && plain.ends_with(['[', ':']) || plain.ends_with("offset ");
        plain += if is_duration { "5m" } else { VARIABLE };
        rest = after;
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_hides_no_metric() {
        let dashboard = serde_json::json!({"expr": "# costs ${5\norders{a='#'}"});
        assert_eq!(queries_of(&dashboard), [DashboardQuery::Expression("orders{a='#'}".to_owned())]);
    }
}
