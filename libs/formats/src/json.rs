//! Deserializes JSON that users write, with errors that give the line, the key and the expected value.

use saturn_model::text::replace_no_break_spaces;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::expected::describe_type;

const OBJECT: &str = "an object";

/// An error in a JSON document, displayed as `line 3, column 9: panels[0].title: expected a string, found null`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct JsonError(String);

/// Deserializes one JSON document. No-break spaces between its tokens are white space.
///
/// # Errors
///
/// If the text is not valid JSON or does not match `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, JsonError> {
    let text = replace_no_break_spaces(text.trim_start_matches('\u{feff}'));
    let mut json = serde_json::Deserializer::from_str(&text);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let key = if error.inner().is_data() { error.path().to_string() } else { String::new() };
        // The path is "." for the top level, and ends in "?" if a key could not be read.
        JsonError::new(error.inner(), key.trim_end_matches(['.', '?']))
    })?;
    json.end()?;
    Ok(value)
}

/// The bytes of a JSON text that are not within a string. They show its size without parsing it.
pub fn outside_strings(text: &str) -> impl Iterator<Item = u8> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    text.bytes().filter(move |byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ => {}
        }
        !is_in_string
    })
}

/// The number of keys and values within a JSON object or array. `None` for any other text.
pub(crate) fn count_nodes(text: &str) -> Option<usize> {
    if !text.trim_start().starts_with(['{', '[']) || serde_json::from_str::<IgnoredAny>(text).is_err() {
        return None;
    }
    // Each node is followed by a separator or by the end of its parent.
    let (mut nodes, mut previous) = (0, b' ');
    for byte in outside_strings(text).filter(|byte| !byte.is_ascii_whitespace()) {
        let is_empty = matches!(previous, b'{' | b'[');
        nodes += usize::from(matches!(byte, b',' | b':' | b'}' | b']') && !is_empty);
        previous = byte;
    }
    Some(nodes)
}

impl JsonError {
    fn new(error: &serde_json::Error, key: &str) -> Self {
        let place = match error.line() {
            0 => String::new(),
            line => format!("line {line}, column {}: ", error.column()),
        };
        let key = if key.is_empty() { String::new() } else { format!("{}: ", key.escape_debug()) };
        Self(format!("{place}{key}{}", describe(error)))
    }
}

impl From<serde_json::Error> for JsonError {
    fn from(error: serde_json::Error) -> Self {
        Self::new(&error, "")
    }
}

/// Describes an error without its position.
pub(crate) fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = text.strip_suffix(&position).unwrap_or(&text);
    let mismatch = text.strip_prefix("invalid type: ").or_else(|| text.strip_prefix("invalid value: "));
    if let Some((found, expected)) = mismatch.and_then(|rest| rest.rsplit_once(", expected ")) {
        let found = found.replacen("floating point", "number", 1);
        return format!(
            "expected {}, found {}",
            describe_type(expected, OBJECT),
            describe_type(&found, OBJECT)
        );
    }
    if text.starts_with("invalid length ") && text.contains(", expected struct ") {
        return "expected an object, found a list".to_owned();
    }
    const REWORDED: [(&str, &str); 6] = [
        ("missing field ", "missing required key "),
        ("unknown field ", "unknown key "),
        ("duplicate field ", "duplicate key "),
        ("unknown variant ", "invalid value "),
        ("EOF while parsing ", "the text ends within "),
        ("expected ident", "expected a value: strings need double quotes"),
    ];
    let reworded = REWORDED.iter().find_map(|(old, new)| Some(format!("{new}{}", text.strip_prefix(old)?)));
    reworded.unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Query {
        expr: String,
        step: Option<u64>,
    }

    #[test]
    fn no_break_spaces_are_white_space_outside_strings() {
        let query = from_str("\u{feff}{\u{a0}\"expr\":\u{a0}\"a\u{a0}b\"}\u{a0}\n");
        assert_eq!(query, Ok(Query { expr: "a\u{a0}b".to_owned(), step: None }));
    }

    #[test]
    fn nodes_are_counted_only_in_json() {
        assert_eq!(count_nodes(r#" {"a,\":": ["b"], "c": [ ], "d": [1, {}]}"#), Some(9));
        assert_eq!((count_nodes("[a, b]"), count_nodes("1")), (None, None));
    }

    #[test]
    fn errors_give_the_line_the_key_and_the_expected_value() {
        for (text, expected) in [
            ("[\n{\"step\": -1}]", "[0].step: expected a non-negative integer, found integer `-1`"),
            ("[\n1]", "[0]: expected an object, found integer `1`"),
            ("[\n{}]", "[0]: missing required key `expr`"),
            ("[\n{\"expr\": ", "the text ends within a value"),
        ] {
            let error = from_str::<Vec<Query>>(text).expect_err(text).to_string();
            assert!(error.starts_with("line 2, column ") && error.ends_with(expected), "{error}");
        }
    }
}
