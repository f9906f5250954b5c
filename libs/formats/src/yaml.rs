//! Deserializes YAML configuration, with errors that give the line, the key and the expected value.
//!
//! As in Prometheus, a key without a value is not set. In a map of strings, such as labels, its value is the
//! empty string. No-break spaces count as white space outside values.

mod deserializer;
pub mod documents;
mod spaces;
pub mod tree;

use std::fmt;

use serde::de::DeserializeOwned;

use deserializer::{Mismatch, NodeReader};
use tree::{Node, Position, Value};

/// The tree may take this many bytes for each byte of text, and aliases may add [`ALIAS_BYTES_MAX`].
const TREE_BYTES_PER_BYTE: usize = 64;
const ALIAS_BYTES_MAX: usize = 16 << 20;
/// The number of entries of a mapping that are tried as the cause of an error. Each try reads the document.
const TRIED_ENTRIES_MAX: usize = 40;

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

/// Deserializes one YAML document. An empty document is read like an empty mapping or list.
///
/// # Errors
///
/// If the text is not valid YAML or does not match `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, YamlError> {
    from_node(&read_document(text)?)
}

/// Deserializes a part of a document.
///
/// # Errors
///
/// If it does not match `T`.
pub fn from_node<T: DeserializeOwned>(root: &Node) -> Result<T, YamlError> {
    let read = |hidden| T::deserialize(NodeReader { node: root, hidden });
    read(None).map_err(|error| {
        let is_cause = |key: &Node| {
            read(Some(key.id)).err().is_none_or(|other| {
                // Hiding a required key causes an error of its own, which proves nothing.
                other.message != format!("missing required key {:?}", key.text())
                    && (other.message != error.message || other.key != error.key)
            })
        };
        locate(root, &error, &is_cause)
    })
}

/// Parses text that must have at most one document.
///
/// # Errors
///
/// If the text is not valid YAML, or has several documents.
pub fn read_document(text: &str) -> Result<Node, YamlError> {
    let error = |at: Position, message| YamlError { line: Some(at.line as u64), key: String::new(), message };
    let document = tree::read(text, ALIAS_BYTES_MAX + TREE_BYTES_PER_BYTE * text.len())
        .map_err(|syntax| error(syntax.at, format!("invalid YAML: {}", syntax.text)))?;
    if let Some(at) = document.ignored_from {
        return Err(error(at, "expected one YAML document, found several".to_owned()));
    }
    let null = Value::Scalar { text: String::new(), plain: true };
    Ok(document.root.unwrap_or(Node { id: 0, at: Position { line: 1, column: 1 }, value: null }))
}

/// Finds the line and the key of an error. serde buffers the entries of a flattened struct and forgets where
/// they were, so there the cause is the innermost entry without which the error goes away.
fn locate(root: &Node, error: &Mismatch, is_cause: &dyn Fn(&Node) -> bool) -> YamlError {
    let (mut line, id) = error.node.unwrap_or((root.at.line, root.id));
    let mut key = error.key.clone();
    let mut suspect = find(root, id).filter(|_| error.is_flattened);
    while let Some(Node { value: Value::Map(entries), .. }) = suspect {
        let mut candidates = entries.iter().take(TRIED_ENTRIES_MAX);
        let Some((name, value)) = candidates.find(|(name, _)| is_cause(name)) else { break };
        (line, suspect) = (name.at.line, Some(value));
        if error.message.starts_with(&format!("unknown key {:?}", name.text())) {
            break;
        }
        key = if key.is_empty() { name.text().to_owned() } else { format!("{key}.{}", name.text()) };
    }
    YamlError { line: Some(line as u64), key, message: error.message.clone() }
}

fn find(node: &Node, id: usize) -> Option<&Node> {
    match &node.value {
        _ if node.id == id => Some(node),
        Value::Scalar { .. } => None,
        Value::List(items) => items.iter().find_map(|item| find(item, id)),
        Value::Map(entries) => entries.iter().find_map(|(_, value)| find(value, id)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;
    use crate::prometheus::relabel::RelabelRule;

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
        #[serde(default)]
        labels: BTreeMap<String, String>,
        #[serde(flatten)]
        http: Http,
    }

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(default)]
    struct Http {
        password: String,
        tls: Tls,
    }

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(deny_unknown_fields, default)]
    struct Tls {
        ca_file: String,
        insecure: bool,
    }

    fn config(text: &str) -> Config {
        from_str(text).expect(text)
    }

    #[test]
    fn scalars_take_the_type_of_their_key() {
        let Config { limit, jobs } =
            config("limit: 1e3\njobs: [{name: 1.0, password: 007, tls: {insecure: yes}}]");
        assert_eq!((limit, &*jobs[0].name, &*jobs[0].http.password), (1000, "1.0", "007"));
        assert!(jobs[0].http.tls.insecure);
    }

    #[test]
    fn a_key_without_a_value_is_not_set() {
        for text in ["", "# nothing\n", "---\n", "limit:\njobs:\n  # - name: a\n", "{limit: ~, jobs: null}"] {
            assert_eq!(config(text), Config::default(), "{text:?}");
        }
        for rest in ["labels: ", "password: , tls: ", "tls: {ca_file: , insecure: null}"] {
            assert_eq!(
                config(&format!("jobs: [{{name: a, {rest}}}]")),
                config("jobs: [{name: a}]"),
                "{rest}"
            );
        }
    }

    #[test]
    fn null_is_the_empty_string_in_labels_and_relabel_rules() {
        let labels = |labels: &str| config(&format!("jobs: [{{name: a, labels: {labels}}}]"));
        assert_eq!(labels("{a: null, b: }"), labels("{a: '', b: ''}"));
        assert_ne!(labels("{a: null}"), labels("{a: 'null'}"));
        let rule = |rest: &str| {
            format!("{:?}", from_str::<RelabelRule>(&format!("target_label: a\n{rest}")).expect(rest))
        };
        assert!(rule("replacement:\naction:\n").contains("replacement: \"\", action: \"replace\""));
    }

    #[test]
    fn saved_and_pasted_forms_are_read_alike() {
        let text = "limit: 5\njobs:\n  - name: a # first\n    labels: {b: c, d: e}\n";
        for form in
            [format!("\u{feff}{text}\n\n---\n"), text.replace('\n', "\r\n"), text.replace(' ', "\u{a0}")]
        {
            assert_eq!(config(&form), config(text), "{form:?}");
        }
    }

    #[test]
    fn errors_give_the_line_the_key_and_the_expected_value() {
        for (text, expected) in [
            ("jobs: []\nlimit: many\n", "line 2: limit: expected a non-negative integer"),
            ("jobs: a\n", "line 1: jobs: expected a list"),
            ("jobs:\n- a\n", "line 2: jobs[0]: expected a mapping (key: value)"),
            ("jobs:\n- name: null\n", "line 2: jobs[0]: missing required key \"name\""),
            ("limit: 1\njob:\n", "line 2: unknown key \"job\": expected one of limit, jobs"),
            ("limit: 1\nlimit: 2\n", "line 2: duplicate key \"limit\""),
            ("limit: 1\n---\nlimit: 2\n", "line 2: expected one YAML document, found several"),
            ("jobs:\n- name: a\n  lables: {a: b}\n", "line 3: jobs[0]: unknown key \"lables\""),
            (
                "jobs:\n- name: a\n  password: b\n  tls:\n    ca_file: c\n    insecure: maybe\n",
                "line 6: jobs[0].tls.insecure: expected true or false",
            ),
            (
                "jobs:\n- name: a\n  tls:\n    ca: c\n",
                "line 4: jobs[0].tls: unknown key \"ca\": expected one of ca_file, insecure",
            ),
        ] {
            assert_eq!(from_str::<Config>(text).expect_err(text).to_string(), expected);
        }
    }
}
