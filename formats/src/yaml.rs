//! Deserializes YAML configuration, with errors that give the line, the key and the expected value.

use std::fmt;

use serde::Deserialize;
use serde_saphyr::{Error, MessageFormatter as _, UserMessageFormatter};

const NO_BREAK_SPACE: char = '\u{a0}';

/// An error in a YAML document, displayed as `line 3: scrape_configs[0].job_name: expected a string`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct YamlError {
    /// The one-based line number, if it is known.
    pub line: Option<u64>,
    /// The path of the key, such as `scrape_configs[0].job_name`. Empty for the top level and syntax errors.
    pub key: String,
    /// The problem, without its location.
    pub message: String,
}

impl fmt::Display for YamlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key.escape_debug())?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for YamlError {}

/// Deserializes one YAML document.
///
/// # Errors
///
/// If the text is not valid YAML or does not match `T`.
pub fn from_str<'de, T: Deserialize<'de>>(text: &'de str) -> Result<T, YamlError> {
    let mut track = serde_path_to_error::Track::new();
    let result = serde_saphyr::with_deserializer_from_str(text, |deserializer| {
        T::deserialize(serde_path_to_error::Deserializer::new(deserializer, &mut track))
    });
    result.map_err(|error| convert(text, &track.path().to_string(), &error))
}

fn convert(text: &str, path: &str, error: &Error) -> YamlError {
    let line = error.location().map(|location| location.line()).filter(|line| *line > 0);
    let error = error.original_error();
    let key = match error {
        // The parser reads ahead, so the path of a syntax error may name an unrelated key.
        Error::ExternalMessage { .. } => "",
        Error::SerdeUnknownField { field, .. } => path.strip_suffix(field.as_str()).unwrap_or(path),
        _ => path,
    };
    // The path is "." for the top level, and ends in "?" if a key could not be read.
    let key = key.trim_end_matches(['.', '?']).to_owned();
    let mut message = describe(error);
    if let Some(number) = no_break_space_line(text, line.unwrap_or(u64::MAX)) {
        message =
            format!("{message}; line {number} has a no-break space (U+00A0): replace it with a normal space");
    }
    YamlError { line, key, message }
}

fn describe(error: &Error) -> String {
    match error {
        Error::ExternalMessage { msg, .. } => format!("invalid YAML: {msg}"),
        Error::NullIntoString { .. } => {
            "expected a string, found no value: set a value or remove the key".to_owned()
        }
        Error::Unexpected { expected, .. } => format!("expected {}", describe_type(expected)),
        Error::InvalidScalar { ty, .. } => format!("expected {}", describe_type(ty)),
        Error::SerdeInvalidType { unexpected, expected, .. }
        | Error::SerdeInvalidValue { unexpected, expected, .. } => {
            format!("expected {}, found {}", describe_type(expected), describe_type(unexpected))
        }
        Error::SerdeUnknownField { field, expected, .. } => {
            format!("unknown key {field:?}{}", alternatives(expected))
        }
        Error::SerdeUnknownVariant { variant, expected, .. } => {
            format!("invalid value {variant:?}{}", alternatives(expected))
        }
        Error::SerdeMissingField { field, .. } => format!("missing required key {field:?}"),
        Error::DuplicateMappingKey { key: Some(key), .. } => format!("duplicate key {key:?}"),
        Error::DuplicateMappingKey { .. } => "duplicate key".to_owned(),
        Error::MultipleDocuments { .. } => "expected one YAML document, found several".to_owned(),
        Error::ExternallyTaggedEnumExpectedScalarOrMapping { .. } => "expected a single value".to_owned(),
        Error::Message { msg, .. } if msg.starts_with("data did not match any variant") => {
            "the value has the wrong type".to_owned()
        }
        _ => UserMessageFormatter.format_message(error).into_owned(),
    }
}

/// Translates the name of a Rust type or a parser event. Other descriptions are returned unchanged.
fn describe_type(name: &str) -> &str {
    match name {
        "mapping start" | "map" | "a map" => "a mapping (key: value)",
        "sequence start" | "sequence" | "a sequence" => "a list",
        // The parser asks for a string scalar for numbers and booleans too.
        "string scalar" => "a single value, not a list or a mapping",
        "boolean" | "a boolean" => "true or false",
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" | "u128" | "usize" => "a non-negative integer",
        "i8" | "i16" | "i32" | "i64" | "i128" | "isize" => "an integer",
        "floating point" | "f32" | "f64" => "a number",
        "unit value" | "Option value" => "no value",
        _ if name.starts_with("struct ") => "a mapping (key: value)",
        _ => name,
    }
}

fn alternatives(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [name] => format!(": expected {name}"),
        _ => format!(": expected one of {}", names.join(", ")),
    }
}

/// Finds the last line up to `line_max` that has a no-break space where YAML requires a normal one.
/// Text that is copied from web pages often does, and the parser may only fail some lines later.
fn no_break_space_line(text: &str, line_max: u64) -> Option<u64> {
    let is_affected = |line: &str| {
        let line = line.trim_start_matches([' ', '-']);
        !line.starts_with('#') && (line.starts_with(NO_BREAK_SPACE) || line.contains(":\u{a0}"))
    };
    (1..=line_max).zip(text.lines()).filter(|(_, line)| is_affected(line)).map(|(number, _)| number).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(deny_unknown_fields, default)]
    struct Config {
        limit: u64,
        jobs: Vec<Job>,
    }

    #[derive(Debug, Deserialize, PartialEq)]
    #[serde(deny_unknown_fields)]
    struct Job {
        name: String,
    }

    fn error(text: &str) -> String {
        from_str::<Config>(text).expect_err("invalid").to_string()
    }

    #[test]
    fn valid_yaml_is_deserialized() {
        let expected = Config { limit: 5, jobs: vec![Job { name: "a".to_owned() }] };
        assert_eq!(from_str::<Config>("limit: 5\njobs:\n- name: a\n"), Ok(expected));
    }

    #[test]
    fn errors_give_the_line_the_key_and_the_expected_value() {
        for (text, expected) in [
            ("jobs: []\nlimit: many\n", "line 2: limit: expected a non-negative integer"),
            ("jobs: a\n", "line 1: jobs: expected a list"),
            ("jobs:\n- a\n", "line 2: jobs[0]: expected a mapping (key: value)"),
            (
                "jobs:\n- name: null\n",
                "line 2: jobs[0].name: expected a string, found no value: set a value or remove the key",
            ),
            ("jobs:\n- nmae: a\n", "line 2: jobs[0]: unknown key \"nmae\": expected name"),
            ("limit: 1\njob: []\n", "line 2: unknown key \"job\": expected one of limit, jobs"),
        ] {
            assert_eq!(error(text), expected);
        }
    }

    #[test]
    fn a_missing_key_is_named() {
        let message = error("jobs:\n- {}\n");
        assert!(message.ends_with("jobs[0]: missing required key \"name\""), "{message}");
    }

    #[test]
    fn a_no_break_space_is_reported() {
        let message = error("limit:\u{a0}5\njobs: []\n");
        assert!(message.contains("line 1 has a no-break space"), "{message}");
        assert_eq!(no_break_space_line("# a:\u{a0}b\nname: 5\u{a0}km\n", 2), None);
    }
}
