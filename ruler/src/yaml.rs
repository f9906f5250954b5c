//! Parses YAML into a tree with source positions, for rule files and Alertmanager configurations.
//!
//! serde stops at the first error, so this module builds the tree from the events of the underlying parser
//! instead. It resolves aliases and merge keys (`<<`), and counts their expansion against the limits.
//! Duplicate keys are preserved.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use saturn_model::work;
use serde::Serialize;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// Maximum nesting depth with aliases expanded, so that callers can walk the tree recursively.
const DEPTH_MAX: usize = 100;
/// The size that is counted for each node in addition to its text.
const NODE_BYTES: usize = 64;

/// A position in a file. Both fields are one-based; 0:0 means that there is no position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Position {
    /// The line number.
    pub line: usize,
    /// The column, in characters.
    pub column: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// A YAML value with its position.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The node's sequence number in the document. An alias has the id of the node that it refers to.
    pub(crate) id: usize,
    pub(crate) at: Position,
    pub(crate) value: Value,
}

/// The content of a [`Node`]. Scalars are kept as strings until a decoder needs a type.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Scalar { text: String, plain: bool },
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

impl Node {
    /// The text as written; empty for a list or a map.
    pub(crate) fn text(&self) -> &str {
        if let Value::Scalar { text, .. } = &self.value { text } else { "" }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.plain(), Some("" | "~" | "null" | "Null" | "NULL"))
    }

    fn plain(&self) -> Option<&str> {
        if let Value::Scalar { text, plain: true } = &self.value { Some(text) } else { None }
    }

    /// Returns the counted size in bytes of the node and its descendants, and its nesting depth.
    pub(crate) fn size(&self) -> (usize, usize) {
        let add = |(bytes, depth): (usize, usize), child: &Self| {
            let (more, below) = child.size();
            (bytes + more, depth.max(below + 1))
        };
        match &self.value {
            Value::Scalar { text, .. } => (NODE_BYTES + text.len(), 0),
            Value::List(items) => items.iter().fold((NODE_BYTES, 1), add),
            Value::Map(entries) => {
                entries.iter().flat_map(|(key, value)| [key, value]).fold((NODE_BYTES, 1), add)
            }
        }
    }
}

/// The first YAML document of the input.
#[derive(Debug)]
pub(crate) struct Document {
    /// The root node; `None` for empty input.
    pub(crate) root: Option<Node>,
    /// The position of a second document, which is ignored.
    pub(crate) ignored_from: Option<Position>,
}

/// A YAML syntax error or an exceeded limit.
#[derive(Debug)]
pub(crate) struct YamlError {
    pub(crate) at: Position,
    pub(crate) text: String,
}

/// Parses the first document in `text`. Its nodes may total at most `bytes_max` bytes.
pub(crate) fn read(text: &str, bytes_max: usize) -> Result<Document, YamlError> {
    let mut builder = Builder { bytes_max, ..Builder::default() };
    for next in Parser::new_from_str(text) {
        let (event, span) = next.map_err(|error| YamlError {
            at: Position { line: error.marker().line(), column: error.marker().col() + 1 },
            text: error.info().to_string(),
        })?;
        let at = Position { line: span.start.line(), column: span.start.col() + 1 };
        if matches!(event, Event::DocumentStart { .. }) && builder.root.is_some() {
            return Ok(Document { root: builder.root, ignored_from: Some(at) });
        }
        builder.event(&event, at)?;
    }
    Ok(Document { root: builder.root, ignored_from: None })
}

/// A list or map that has not been closed yet.
struct OpenCollection {
    node: Node,
    /// The anchor id; 0 for none.
    anchor: usize,
    /// In a map, the key whose value comes next.
    key: Option<Node>,
}

#[derive(Default)]
struct Builder {
    open: Vec<OpenCollection>,
    root: Option<Node>,
    anchors: BTreeMap<usize, Node>,
    nodes: usize,
    bytes: usize,
    bytes_max: usize,
}

impl Builder {
    fn event(&mut self, event: &Event<'_>, at: Position) -> Result<(), YamlError> {
        let (value, anchor) = match event {
            Event::Scalar { value: text, style, anchor_id, .. } => {
                let plain = matches!(style, ScalarStyle::Plain { .. });
                (Value::Scalar { text: text.to_string(), plain }, *anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => (Value::List(Vec::new()), *anchor_id),
            Event::MappingStart { anchor_id, .. } => (Value::Map(Vec::new()), *anchor_id),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(OpenCollection { mut node, anchor, .. }) = self.open.pop() else { return Ok(()) };
                if let Value::Map(entries) = &mut node.value {
                    *entries = merged(std::mem::take(entries))?;
                }
                return self.add(node, anchor);
            }
            Event::Alias { anchor_id, .. } => {
                let unknown = || YamlError {
                    at,
                    text: "recursive alias: an anchor cannot contain an alias to itself".into(),
                };
                let node = self.anchors.get(anchor_id).cloned().ok_or_else(unknown)?;
                self.count(&node, at)?;
                return self.add(node, 0);
            }
            _ => return Ok(()),
        };
        self.nodes += 1;
        let node = Node { id: self.nodes, at, value };
        self.count(&node, at)?;
        if matches!(node.value, Value::Scalar { .. }) {
            return self.add(node, anchor);
        }
        self.open.push(OpenCollection { node, anchor, key: None });
        Ok(())
    }

    /// Checks the size and depth limits for a node that is about to be added to the open collections.
    fn count(&mut self, node: &Node, at: Position) -> Result<(), YamlError> {
        let (bytes, depth) = node.size();
        self.bytes += bytes;
        // Decoders copy the strings, and build structures of a similar size as the nodes.
        let charged = work::charge_bytes(4 * bytes).and_then(|()| work::charge_steps(bytes / 8));
        let text = if let Err(error) = charged {
            error.to_string()
        } else if self.bytes > self.bytes_max {
            format!("document is larger than {} MiB with aliases expanded", self.bytes_max >> 20)
        } else if self.open.len() + depth > DEPTH_MAX {
            format!("more than {DEPTH_MAX} levels of nesting")
        } else {
            return Ok(());
        };
        Err(YamlError { at, text })
    }

    /// Adds a finished node to its parent, or makes it the root.
    fn add(&mut self, node: Node, anchor: usize) -> Result<(), YamlError> {
        if anchor != 0 {
            self.count(&node, node.at)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            Some(OpenCollection { node: Node { value: Value::List(items), .. }, .. }) => items.push(node),
            Some(OpenCollection { node: Node { value: Value::Map(entries), .. }, key, .. }) => {
                match key.take() {
                    Some(key) => entries.push((key, node)),
                    None => *key = Some(node),
                }
            }
            _ => self.root = Some(node),
        }
        Ok(())
    }
}

/// Resolves merge keys: returns the map's own entries, followed by the entries from `<<` whose keys it lacks.
fn merged(entries: Vec<(Node, Node)>) -> Result<Vec<(Node, Node)>, YamlError> {
    let (merges, mut own): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|(key, _)| key.plain() == Some("<<"));
    let mut seen: BTreeSet<String> = own.iter().map(|(key, _)| key.text().to_owned()).collect();
    let sources = merges.into_iter().flat_map(|(_, node)| match node.value {
        Value::List(nodes) => nodes,
        _ => vec![node],
    });
    for source in sources {
        let Value::Map(inherited) = source.value else {
            return Err(YamlError { at: source.at, text: "`<<` needs a mapping or a list of them".into() });
        };
        own.extend(inherited.into_iter().filter(|(key, _)| seen.insert(key.text().to_owned())));
    }
    Ok(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(text: &str) -> String {
        read(text, 1 << 20).expect_err("refused").text
    }

    #[test]
    fn own_keys_come_first_and_win_over_merged_ones() {
        let root = read("<<: [{a: 1, b: 1}, {b: 2, c: 2}]\na: 3", 1 << 20).expect("valid").root;
        let Some(Node { value: Value::Map(entries), .. }) = root else { panic!("no map") };
        let pairs: Vec<_> = entries.iter().map(|(key, value)| (key.text(), value.text())).collect();
        assert_eq!(pairs, [("a", "3"), ("b", "1"), ("c", "2")]);
        assert!(error_message("<<: 1").contains("needs a mapping"));
    }

    #[test]
    fn aliases_count_against_the_size_limit() {
        let text = format!("- &a {}\n{}", "x".repeat(100_000), "- *a\n".repeat(20));
        assert!(error_message(&text).contains("larger than 1 MiB"));
    }

    #[test]
    fn aliases_do_not_nest_deeper_than_the_limit() {
        let (open, close) = ("[".repeat(60), "]".repeat(60));
        assert!(read(&format!("- &a {open}{close}"), 1 << 20).is_ok());
        assert!(
            error_message(&format!("- &a {open}{close}\n- {open}*a {close}")).contains("levels of nesting")
        );
    }
}
