//! Writes the selectors of the queries that an analysis runs and reports.

use saturn_model::{METRIC_NAME, MatchOp};
use saturn_promql::quote;

/// Whether a name needs no quotes.
fn is_plain(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_allowed)
}

pub(super) fn label_name(name: &str) -> String {
    if is_plain(name) { name.to_owned() } else { quote(name) }
}

pub(super) fn matcher(name: &str, op: MatchOp, value: &str) -> String {
    format!("{}{op}{}", label_name(name), quote(value))
}

/// A matcher for any of the values.
pub(super) fn one_of<'a>(name: &str, values: impl IntoIterator<Item = &'a str>) -> String {
    let values = Vec::from_iter(values);
    if let [only] = values[..] {
        return matcher(name, MatchOp::Equal, only);
    }

    let mut pattern = String::new();
    for value in values {
        for c in value.chars() {
            if r"\.+*?()|[]{}^$".contains(c) {
                pattern.push('\\');
            }
            pattern.push(c);
        }
        pattern.push('|');
    }
    pattern.pop();
    matcher(name, MatchOp::Regex, &pattern)
}

pub(super) fn selector(metric: &str, matchers: &[String]) -> String {
    if is_plain(metric) {
        return format!("{metric}{{{}}}", matchers.join(", "));
    }
    let name = matcher(METRIC_NAME, MatchOp::Equal, metric);
    format!("{{{}}}", [&[name][..], matchers].concat().join(", "))
}

#[cfg(test)]
mod tests {
    use saturn_promql::parse_selector;

    use super::*;

    #[test]
    fn any_name_and_value_is_selected_literally() {
        let text = selector("queue.size", &[one_of("host.name", ["10.0.0.1:80", "a|\"b\\"])]);
        let matchers = parse_selector(&text).unwrap();
        let host = matchers.iter().find(|matcher| matcher.name() == "host.name").unwrap();
        let matches = ["10.0.0.1:80", "a|\"b\\", "10x0.0.1:80", "a"].map(|value| host.matches(value));
        assert_eq!(matches, [true, true, false, false]);
        assert!(matchers.iter().any(|matcher| matcher.value() == "queue.size"));
    }
}
