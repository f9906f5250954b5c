//! Strict YAML decoder with the behaviour and error messages of Alertmanager's.
//!
//! A document is first parsed into a tree of [`Node`]s. [`Decoder::fields`] then visits the keys in document
//! order, because the order determines the error that the user sees: type errors and unknown keys are
//! collected and reported together, and any other error stops decoding immediately.

use std::collections::{BTreeMap, BTreeSet};

use saturn_formats::yaml::tree::{self, Node, Value};
use saturn_promql::{parse_duration, quote};

/// Maximum size of a document in bytes, with aliases expanded.
const BYTES_MAX: usize = 16 << 20;
/// Maximum number of reported errors.
const ERRORS_MAX: usize = 10;
/// Maximum number of warnings about keys.
const WARNINGS_MAX: usize = 100;
/// The heading of the errors that did not stop decoding.
const COLLECTED_ERRORS: &str = "yaml: unmarshal errors:";

/// An invalid configuration. The messages match Alertmanager's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(pub String);

/// The location of an error in a configuration.
struct ErrorLocation {
    /// The one-based line number.
    line: usize,
    /// The path of the key, such as `receivers[0].webhook_configs[0].url`.
    key: String,
}

/// One element of the path from the root of a document to a node.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Key(String),
    Index(usize),
}

impl Step {
    pub(crate) fn key(name: &str) -> Self {
        Self::Key(name.to_owned())
    }
}

/// The value of a scalar under the type resolution of YAML 1.1.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Scalar<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(&'a str),
}

/// Gives the scalars of a node their types.
pub(crate) trait TypedNode {
    /// The value of a scalar; `None` for a list or a map.
    fn scalar(&self) -> Option<Scalar<'_>>;

    /// Converts the node to JSON, for parts of a configuration that have no schema.
    fn to_json(&self) -> serde_json::Value;
}

impl TypedNode for Node {
    fn scalar(&self) -> Option<Scalar<'_>> {
        match &self.value {
            Value::Scalar { text, plain: true } => Some(resolve(text)),
            Value::Scalar { text, plain: false } => Some(Scalar::Text(text)),
            _ => None,
        }
    }

    fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Scalar { .. } => match self.scalar() {
                Some(Scalar::Bool(value)) => value.into(),
                Some(Scalar::Int(value)) => value.into(),
                Some(Scalar::Float(value)) => value.into(),
                Some(Scalar::Text(text)) => text.into(),
                Some(Scalar::Null) | None => serde_json::Value::Null,
            },
            Value::List(items) => items.iter().map(Node::to_json).collect(),
            // Non-string keys are omitted, such as `n`, which resolves to `false`.
            Value::Map(entries) => {
                let texts = entries.iter().filter_map(|(key, value)| match key.scalar() {
                    Some(Scalar::Text(text)) => Some((text.to_owned(), value.to_json())),
                    _ => None,
                });
                texts.collect()
            }
        }
    }
}

fn resolve(text: &str) -> Scalar<'_> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Scalar::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            Scalar::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Scalar::Bool(false)
        }
        ".inf" | ".Inf" | ".INF" | "+.inf" => Scalar::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Scalar::Float(f64::NEG_INFINITY),
        ".nan" | ".NaN" | ".NAN" => Scalar::Float(f64::NAN),
        _ => number(text).unwrap_or(Scalar::Text(text)),
    }
}

fn number(text: &str) -> Option<Scalar<'_>> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    let digits = text.replace('_', "");
    let (sign, magnitude) = match digits.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, digits.strip_prefix('+').unwrap_or(&digits)),
    };
    let radix =
        |prefix: &str, radix| Some(i64::from_str_radix(magnitude.strip_prefix(prefix)?, radix).ok()? * sign);
    if let Some(value) = radix("0x", 16).or_else(|| radix("0b", 2)).or_else(|| radix("0o", 8)) {
        return Some(Scalar::Int(value));
    }
    if magnitude.len() > 1
        && magnitude.starts_with('0')
        && magnitude.bytes().all(|byte| byte.is_ascii_digit())
    {
        return i64::from_str_radix(magnitude, 8).ok().map(|value| Scalar::Int(value * sign));
    }
    if let Ok(value) = digits.parse() {
        return Some(Scalar::Int(value));
    }
    let is_float = magnitude.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte));
    if is_float { digits.parse().ok().map(Scalar::Float) } else { None }
}

/// Parses the first document in `text`. Returns `None` if it is empty.
pub(crate) fn parse(text: &str) -> Result<Option<Node>, String> {
    match tree::read(text, BYTES_MAX) {
        Ok(document) => Ok(document.root),
        Err(malformed) => Err(format!("yaml: line {}: {}", malformed.at.line, malformed.text)),
    }
}

/// Whether the callback of [`Decoder::fields`] recognised a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyStatus {
    Decoded,
    Unknown,
}

/// Decodes nodes into values, collecting errors, warnings and the locations of secrets.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    /// The first errors.
    errors: Vec<String>,
    /// The same errors with their keys, and without the names of Alertmanager's Go types.
    explanations: Vec<String>,
    error_count: usize,
    /// The path of the first of `errors`.
    first_error: Option<Vec<Step>>,
    /// The path of the node that is being decoded or validated. An error leaves it at the invalid node.
    pub(crate) path: Vec<Step>,
    /// The ids of the nodes that hold secrets.
    pub(crate) secrets: BTreeSet<usize>,
    /// The ids of the nodes that were read as values of known keys. Any other node may hold a secret.
    pub(crate) known: BTreeSet<usize>,
    /// Keys that refer to files, with their line numbers.
    pub(crate) files: Vec<(String, usize)>,
    /// Warnings about deprecated syntax and about settings that have no effect.
    pub(crate) warnings: Vec<String>,
}

impl Decoder {
    /// Fails with all collected errors as one message, if there are any.
    pub(crate) fn finish(&mut self) -> Result<(), String> {
        if self.errors.is_empty() {
            return Ok(());
        }
        self.path = self.first_error.take().unwrap_or_default();
        Err(format!("{COLLECTED_ERRORS}\n  {}", self.errors.join("\n  ")))
    }

    /// Rewrites the error that decoding returned for users. Most of Alertmanager's messages give no line, and
    /// the others name Go types.
    pub(crate) fn explain(&self, root: &Node, error: &str) -> String {
        if error.starts_with(COLLECTED_ERRORS) {
            return self.explanations.join("\n");
        }
        let is_about_url = error.starts_with("unsupported scheme ");
        let problem =
            if is_about_url { "expected a URL that begins with http:// or https://" } else { error };
        // A message that names its top-level section needs no location, and stays equal to Mimir's.
        let names_section =
            |key: &str| !key.contains(['.', '[']) && error.starts_with(&format!("root {key} "));
        match self.location(root).filter(|location| !names_section(&location.key)) {
            Some(ErrorLocation { line, key }) => format!("line {line}: {}: {problem}", key.escape_debug()),
            None => problem.to_owned(),
        }
    }

    /// The path of the node that is being decoded, such as `receivers[0].name`.
    fn key(&self) -> String {
        let segment = |step: &Step| match step {
            Step::Key(name) => format!(".{name}"),
            Step::Index(index) => format!("[{index}]"),
        };
        self.path.iter().map(segment).collect::<String>().trim_start_matches('.').to_owned()
    }

    /// Follows the path of the last error as far as it exists in the document.
    fn location(&self, root: &Node) -> Option<ErrorLocation> {
        let (mut node, mut line, mut key) = (root, None, String::new());
        for step in &self.path {
            let child = match (step, &node.value) {
                (Step::Key(name), Value::Map(entries)) => {
                    let entry = entries.iter().find(|(found, _)| found.text() == name.as_str());
                    entry.map(|(found, value)| (value, found.at.line, format!(".{name}")))
                }
                (Step::Index(index), Value::List(items)) => {
                    items.get(*index).map(|item| (item, item.at.line, format!("[{index}]")))
                }
                _ => None,
            };
            let Some((child, child_line, segment)) = child else { break };
            (node, line) = (child, Some(child_line));
            key.push_str(&segment);
        }
        Some(ErrorLocation { line: line?, key: key.trim_start_matches('.').to_owned() })
    }

    /// Warns about the key that is being decoded, which has the value `node`.
    pub(crate) fn warn(&mut self, node: &Node, text: &str) {
        if node.is_null() || self.warnings.len() >= WARNINGS_MAX {
            return;
        }
        self.warnings.push(format!("line {}: {} {text}", node.at.line, self.key()));
    }

    /// Records an error that does not stop decoding, in Alertmanager's words and in plain ones.
    fn record(&mut self, node: &Node, message: &str, explanation: &str) {
        if self.errors.is_empty() {
            self.first_error = Some(self.path.clone());
        }
        if self.errors.len() < ERRORS_MAX {
            let (line, key) = (node.at.line, self.key());
            let key = if key.is_empty() { key } else { format!("{}: ", key.escape_debug()) };
            self.errors.push(format!("line {line}: {message}"));
            self.explanations.push(format!("line {line}: {key}{explanation}"));
        }
        self.error_count += 1;
    }

    /// Records a type error for a node.
    pub(crate) fn wrong_type(&mut self, node: &Node, expected: &str) {
        let tag = match (&node.value, node.scalar()) {
            (Value::List(_), _) => "!!seq",
            (Value::Map(_), _) => "!!map",
            (_, Some(Scalar::Null)) => "!!null",
            (_, Some(Scalar::Bool(_))) => "!!bool",
            (_, Some(Scalar::Int(_))) => "!!int",
            (_, Some(Scalar::Float(_))) => "!!float",
            _ => "!!str",
        };
        let text = node.text();
        let displayed = match &node.value {
            Value::Scalar { .. } if self.secrets.contains(&node.id) => " `<secret>`".to_owned(),
            Value::Scalar { .. } if text.len() > 10 => {
                format!(" `{}...`", text.chars().take(7).collect::<String>())
            }
            Value::Scalar { .. } => format!(" `{text}`"),
            _ => String::new(),
        };
        let explanation = match expected {
            "string" => "expected a single value, not a list or a mapping",
            "bool" => "expected true or false",
            "time.Duration" => "expected a duration such as 30s",
            _ if expected.starts_with("[]") => "expected a list",
            _ if expected.starts_with("uint") => "expected a non-negative integer",
            _ if expected.starts_with("int") => "expected an integer",
            _ => "expected a mapping (key: value)",
        };
        self.record(node, &format!("cannot unmarshal {tag}{displayed} into {expected}"), explanation);
    }

    /// Calls `read` for each key and value of a map, in document order. Returns `true` if the map is present
    /// and had no errors. Only then should the caller validate it as a whole.
    pub(crate) fn fields(
        &mut self,
        node: &Node,
        type_name: &str,
        mut read: impl FnMut(&mut Self, &str, &Node) -> Result<KeyStatus, String>,
    ) -> Result<bool, String> {
        let before = self.error_count;
        let Value::Map(entries) = &node.value else {
            if !node.is_null() {
                self.wrong_type(node, type_name);
            }
            return Ok(false);
        };
        let (mut seen, depth) = (BTreeSet::new(), self.path.len());
        for (key, value) in entries {
            let name = key.text();
            self.path.push(Step::key(name));
            if !seen.insert(name) {
                self.record(key, &format!("field {name} already set in type {type_name}"), "duplicate key");
            } else if read(self, name, value)? == KeyStatus::Unknown {
                self.record(key, &format!("field {name} not found in type {type_name}"), "unknown key");
            }
            self.path.truncate(depth);
        }
        Ok(self.error_count == before)
    }

    /// Decodes a list with `read`. A null is an empty list.
    pub(crate) fn list<T>(
        &mut self,
        node: &Node,
        type_name: &str,
        mut read: impl FnMut(&mut Self, &Node) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        match &node.value {
            Value::List(items) => {
                let (mut values, depth) = (Vec::new(), self.path.len());
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Index(index));
                    values.push(read(self, item)?);
                    self.path.truncate(depth);
                }
                Ok(values)
            }
            _ => {
                if !node.is_null() {
                    self.wrong_type(node, &format!("[]{}", type_name.trim_start_matches("[]")));
                }
                Ok(Vec::new())
            }
        }
    }

    /// Decodes a string. Numbers and booleans are accepted as strings.
    pub(crate) fn string(&mut self, node: &Node) -> String {
        self.known.insert(node.id);
        match (&node.value, node.scalar()) {
            (_, Some(Scalar::Null)) => String::new(),
            (Value::Scalar { text, .. }, _) => text.clone(),
            _ => {
                self.wrong_type(node, "string");
                String::new()
            }
        }
    }

    pub(crate) fn strings(&mut self, node: &Node) -> Result<Vec<String>, String> {
        self.list(node, "[]string", |decoder, item| Ok(decoder.string(item)))
    }

    pub(crate) fn string_map(&mut self, node: &Node) -> Result<BTreeMap<String, String>, String> {
        let mut map = BTreeMap::new();
        self.fields(node, "map[string]string", |decoder, key, value| {
            map.insert(key.to_owned(), decoder.string(value));
            Ok(KeyStatus::Decoded)
        })?;
        Ok(map)
    }

    pub(crate) fn bool(&mut self, node: &Node) -> bool {
        match node.scalar() {
            Some(Scalar::Bool(value)) => value,
            Some(Scalar::Null) => false,
            _ => {
                self.wrong_type(node, "bool");
                false
            }
        }
    }

    /// Decodes an integer. `type_name` is the Go type.
    pub(crate) fn int(&mut self, node: &Node, type_name: &str) -> i64 {
        self.known.insert(node.id);
        match node.scalar() {
            Some(Scalar::Int(value)) if value >= 0 || !type_name.starts_with('u') => value,
            Some(Scalar::Null) => 0,
            _ => {
                self.wrong_type(node, type_name);
                0
            }
        }
    }

    /// Decodes a Prometheus duration as milliseconds.
    pub(crate) fn duration_ms(&mut self, node: &Node) -> Result<i64, String> {
        let text = self.string(node);
        parse_duration(&text).map_err(|error| duration_error(&text, &error.to_string()))
    }
}

/// Builds Alertmanager's error for an invalid duration, in which the unit is everything up to the next digit.
fn duration_error(text: &str, otherwise: &str) -> String {
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (_, tail) = rest.split_at(digits);
        let (unit, next) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
        if digits == 0 || unit.is_empty() {
            break;
        }
        if !["ms", "s", "m", "h", "d", "w", "y"].contains(&unit) {
            return format!("unknown unit {} in duration {}", quote(unit), quote(text));
        }
        rest = next;
    }
    otherwise.to_owned()
}

/// Serializes a document as YAML, with `<secret>` in place of each value that is not known to be harmless.
pub(crate) fn write_redacted(node: &Node, decoder: &Decoder) -> String {
    let mut text = String::new();
    write_node(node, decoder, 0, &mut text);
    text
}

/// Formats a key, quoting it unless it is a plain word with no special meaning in YAML.
fn write_key(key: &str) -> String {
    let has_meaning = |word: &&str| key.eq_ignore_ascii_case(word);
    let is_word = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
    let is_plain =
        is_word && !["y", "n", "yes", "no", "on", "off", "true", "false", "null"].iter().any(has_meaning);
    if is_plain { key.to_owned() } else { serde_json::Value::from(key).to_string() }
}

/// Replaces the user and password in a URL. Returns `None` if the text has none.
fn without_credentials(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let at = rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())].rfind('@')?;
    Some(format!("{scheme}://xxxxx{}", &rest[at..]))
}

fn write_node(node: &Node, decoder: &Decoder, indent: usize, text: &mut String) {
    let margin = "  ".repeat(indent);
    match &node.value {
        Value::Scalar { text: value, plain } => {
            let is_harmless = decoder.known.contains(&node.id)
                || !matches!(node.scalar(), Some(Scalar::Text(_) | Scalar::Int(_)));
            let redacted = match is_harmless && !decoder.secrets.contains(&node.id) {
                true => without_credentials(value),
                false => Some("<secret>".to_owned()),
            };
            match redacted {
                None if *plain => text.push_str(value),
                _ => {
                    text.push_str(&serde_json::Value::from(redacted.as_deref().unwrap_or(value)).to_string())
                }
            }
            text.push('\n');
        }
        Value::List(items) if items.is_empty() => text.push_str("[]\n"),
        Value::Map(entries) if entries.is_empty() => text.push_str("{}\n"),
        Value::List(items) => {
            text.push('\n');
            for item in items {
                let mut nested = String::new();
                write_node(item, decoder, indent + 1, &mut nested);
                text.push_str(&format!("{margin}- {}", nested.trim_start()));
            }
        }
        Value::Map(entries) => {
            if indent > 0 {
                text.push('\n');
            }
            for (key, value) in entries {
                let mut nested = String::new();
                write_node(value, decoder, indent + 1, &mut nested);
                let space = if nested.starts_with('\n') { "" } else { " " };
                text.push_str(&format!("{margin}{}:{space}{nested}", write_key(key.text())));
            }
        }
    }
}
