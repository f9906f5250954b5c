//! YAML as a tree in which every node knows its line and column, so that each mistake in a rule file can be named
//! with its place, and all of them at once.
//!
//! serde reads into types and stops at the first mistake; the tree comes from the events of the parser below it.
//! Aliases and merge keys (`<<`) are resolved here. What they repeat counts against a limit.

use std::collections::HashMap;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

use super::mistake::{Mistake, Position};

/// Deepest nesting. Rule files need six levels.
const DEPTH_MAX: usize = 32;
/// Most bytes that the nodes may hold, repetitions by aliases included.
const BYTES_MAX: usize = 64 << 20;
/// What a node counts for beside its text.
const NODE_BYTES: usize = 64;

/// A value and its place.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) at: Position,
    pub(super) content: Content,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Null,
    /// Numbers and booleans stay text: what they mean is up to the key.
    Text(String),
    List(Vec<Node>),
    Mapping(Vec<Entry>),
}

/// A key of a mapping, with its value.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) at: Position,
    pub(super) key: String,
    pub(super) value: Node,
}

/// The first document of a file.
#[derive(Debug)]
pub(super) struct Document {
    /// `None` for an empty file.
    pub(super) root: Option<Node>,
    /// Where a second document begins, which nobody reads.
    pub(super) ignored_from: Option<Position>,
    pub(super) mistakes: Vec<Mistake>,
}

/// Reads the first document of `text`. A syntax error is the last mistake, and then there is no root.
pub(super) fn read(text: &str) -> Document {
    let mut builder = Builder::default();
    let mut documents = 0;
    let mut ignored_from = None;
    for next in Parser::new_from_str(text) {
        let step = match next {
            Ok((Event::DocumentStart { .. }, span)) if documents == 1 => {
                ignored_from = Some(Position { line: span.start.line(), column: span.start.col() + 1 });
                break;
            }
            Ok((event, span)) => {
                documents += usize::from(matches!(event, Event::DocumentStart { .. }));
                builder.event(&event, Position { line: span.start.line(), column: span.start.col() + 1 })
            }
            Err(error) => {
                let at = Position { line: error.marker().line(), column: error.marker().col() + 1 };
                Err(Mistake::new(at, format!("invalid YAML: {}", error.info())))
            }
        };
        if let Err(mistake) = step {
            builder.mistakes.push(mistake);
            return Document { root: None, ignored_from, mistakes: builder.mistakes };
        }
    }
    Document { root: builder.root, ignored_from, mistakes: builder.mistakes }
}

/// A collection whose end has not come yet.
struct Open {
    node: Node,
    /// Its anchor, 0 for none.
    anchor: usize,
    /// The key of a mapping whose value comes next.
    key: Option<(Position, String)>,
}

#[derive(Default)]
struct Builder {
    open: Vec<Open>,
    root: Option<Node>,
    anchors: HashMap<usize, Node>,
    bytes: usize,
    mistakes: Vec<Mistake>,
}

impl Builder {
    fn event(&mut self, event: &Event<'_>, at: Position) -> Result<(), Mistake> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, .. } => {
                self.count(NODE_BYTES + text.len(), at)?;
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && matches!(text.as_ref(), "" | "~" | "null" | "Null" | "NULL");
                let content = if is_null { Content::Null } else { Content::Text(text.to_string()) };
                self.add(Node { at, content }, *anchor)
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open(Content::List(Vec::new()), *anchor, at)
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                self.open(Content::Mapping(Vec::new()), *anchor, at)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => match self.open.pop() {
                Some(Open { mut node, anchor, .. }) => {
                    if let Content::Mapping(entries) = &mut node.content {
                        self.finish_mapping(entries);
                    }
                    self.add(node, anchor)
                }
                None => Ok(()),
            },
            Event::Alias { anchor_id: anchor, .. } => match self.anchors.get(anchor).cloned() {
                Some(node) => {
                    self.count(size(&node), at)?;
                    self.add(node, 0)
                }
                None => Err(Mistake::new(at, "an alias cannot be inside of what it repeats".into())),
            },
            _ => Ok(()),
        }
    }

    fn open(&mut self, content: Content, anchor: usize, at: Position) -> Result<(), Mistake> {
        if self.open.len() == DEPTH_MAX {
            return Err(Mistake::new(at, format!("more than {DEPTH_MAX} levels of nesting")));
        }
        self.count(NODE_BYTES, at)?;
        self.open.push(Open { node: Node { at, content }, anchor, key: None });
        Ok(())
    }

    /// Counts what is about to be held.
    fn count(&mut self, bytes: usize, at: Position) -> Result<(), Mistake> {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            let text = format!("the file holds more than {} MiB, aliases written out", BYTES_MAX >> 20);
            return Err(Mistake::new(at, text));
        }
        Ok(())
    }

    /// Puts a finished node into the collection that is open.
    fn add(&mut self, node: Node, anchor: usize) -> Result<(), Mistake> {
        if anchor != 0 {
            self.count(size(&node), node.at)?;
            self.anchors.insert(anchor, node.clone());
        }
        let Some(parent) = self.open.last_mut() else {
            self.root = Some(node);
            return Ok(());
        };
        match &mut parent.node.content {
            Content::List(items) => items.push(node),
            Content::Mapping(entries) => match parent.key.take() {
                Some((at, key)) => entries.push(Entry { at, key, value: node }),
                None => match node.content {
                    Content::Text(key) => parent.key = Some((node.at, key)),
                    Content::Null => parent.key = Some((node.at, String::new())),
                    _ => return Err(Mistake::new(node.at, "a key must be a text".into())),
                },
            },
            Content::Null | Content::Text(_) => {}
        }
        Ok(())
    }

    /// Names the keys that are there twice, and writes out merge keys.
    fn finish_mapping(&mut self, entries: &mut Vec<Entry>) {
        let mut seen: HashMap<String, Position> = HashMap::new();
        let mut merged = Vec::new();
        for entry in std::mem::take(entries) {
            if entry.key == "<<" {
                merged.push(entry.value);
            } else if let Some(first) = seen.get(&entry.key) {
                let text = format!("key {:?} is already set at line {}", entry.key, first.line);
                self.mistakes.push(Mistake::new(entry.at, text));
            } else {
                seen.insert(entry.key.clone(), entry.at);
                entries.push(entry);
            }
        }
        let sources = merged.into_iter().flat_map(|node| match node.content {
            Content::List(nodes) => nodes,
            _ => vec![node],
        });
        for source in sources {
            let Content::Mapping(inherited) = source.content else {
                self.mistakes.push(Mistake::new(source.at, "`<<` needs a mapping or a list of them".into()));
                continue;
            };
            for entry in inherited {
                if !seen.contains_key(&entry.key) {
                    seen.insert(entry.key.clone(), entry.at);
                    entries.push(entry);
                }
            }
        }
    }
}

/// How many bytes a node counts for, with all that is in it.
fn size(node: &Node) -> usize {
    NODE_BYTES
        + match &node.content {
            Content::Null => 0,
            Content::Text(text) => text.len(),
            Content::List(nodes) => nodes.iter().map(size).sum(),
            Content::Mapping(entries) => {
                entries.iter().map(|entry| entry.key.len() + size(&entry.value)).sum()
            }
        }
}
