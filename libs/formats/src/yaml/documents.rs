//! Splits YAML texts into documents, and reads and formats their trees.

use super::tree::{Node, Value};
use super::{YamlError, read_document};

/// The text of one document of a file.
#[derive(Clone, Debug)]
pub struct DocumentText {
    /// The number of lines of the file before the document.
    pub lines_before: usize,
    /// The document, with its `---`.
    pub text: String,
}

impl DocumentText {
    /// Parses the document. Its nodes and errors have the line numbers of the file.
    ///
    /// # Errors
    ///
    /// If it is not valid YAML, or exceeds the work budget.
    pub fn read(&self) -> Result<Node, YamlError> {
        let mut root = read_document(&self.text).map_err(|error| YamlError {
            line: error.line.map(|line| line + self.lines_before as u64),
            ..error
        })?;
        shift_lines(&mut root, self.lines_before);
        Ok(root)
    }

    /// The text after a blank line for each preceding one, for parsers that take no tree. Do not keep the result for
    /// all documents of a file: their total size is quadratic.
    pub fn padded(&self) -> String {
        "\n".repeat(self.lines_before) + &self.text
    }
}

fn shift_lines(node: &mut Node, lines: usize) {
    node.at.line += lines;
    match &mut node.value {
        Value::Scalar { .. } => {}
        Value::List(items) => {
            for item in items {
                shift_lines(item, lines);
            }
        }
        Value::Map(entries) => {
            for (key, value) in entries {
                shift_lines(key, lines);
                shift_lines(value, lines);
            }
        }
    }
}

/// Splits a text into its documents.
pub fn split(text: &str) -> impl Iterator<Item = DocumentText> {
    let mut lines = text.split_inclusive('\n').enumerate().peekable();
    std::iter::from_fn(move || {
        let mut document = DocumentText { lines_before: lines.peek()?.0, text: String::new() };
        let mut has_content = false;
        while let Some((_, line)) = lines.next_if(|(_, line)| !(has_content && is_marker(line))) {
            // Comments and directives belong to the document that follows them.
            has_content |= !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
            document.text.push_str(line);
        }
        Some(document)
    })
}

fn is_marker(line: &str) -> bool {
    line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
}

/// The entries of a mapping, or none.
pub fn entries(node: &Node) -> &[(Node, Node)] {
    if let Value::Map(entries) = &node.value { entries } else { &[] }
}

/// The items of a list, or none.
pub fn items(node: &Node) -> &[Node] {
    if let Value::List(items) = &node.value { items } else { &[] }
}

/// The value of a key of a mapping.
pub fn get<'a>(node: &'a Node, key: &str) -> Option<&'a Node> {
    entries(node).iter().find(|(name, _)| name.text() == key).map(|(_, value)| value)
}

/// The scalar at a path of keys, or the empty string.
pub fn text_at<'a>(node: &'a Node, path: &[&str]) -> &'a str {
    path.iter().try_fold(node, |node, key| get(node, key)).map_or("", Node::text)
}

/// Formats a tree in block style. Scalars keep their spelling, so `1.10` does not become `1.1`. The values of
/// keys for which `is_hidden` is true are left out.
pub fn format(node: &Node, is_hidden: fn(&str) -> bool) -> String {
    let mut text = String::new();
    match &node.value {
        Value::Map(entries) if !entries.is_empty() => {
            for (key, value) in entries {
                text += format(key, is_hidden).trim_end();
                let inner =
                    if is_hidden(key.text()) { "<hidden>\n".to_owned() } else { format(value, is_hidden) };
                let is_block = !is_hidden(key.text()) && self::entries(value).len() + items(value).len() > 0;
                text += &if is_block { format!(":\n  {}", indented(&inner)) } else { format!(": {inner}") };
            }
        }
        Value::List(items) if !items.is_empty() => {
            items.iter().for_each(|item| text += &format!("- {}", indented(&format(item, is_hidden))));
        }
        Value::Map(_) => text += "{}\n",
        Value::List(_) => text += "[]\n",
        Value::Scalar { text: scalar, plain: true } if !scalar.contains('\n') => text = format!("{scalar}\n"),
        Value::Scalar { text: scalar, .. } => text = format!("{}\n", serde_json::Value::from(&scalar[..])),
    }
    text
}

/// Indents all lines but the first.
fn indented(text: &str) -> String {
    text.trim_end_matches('\n').replace('\n', "\n  ") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_keep_their_line_numbers() {
        let text = "# head\n%YAML 1.2\n---\na: |\n  ---\n---\r\nb: 1\n--- {c: 1}\n----: 2";
        assert_eq!(
            Vec::from_iter(split(text).map(|document| document.padded())),
            [
                "# head\n%YAML 1.2\n---\na: |\n  ---\n",
                "\n\n\n\n\n---\r\nb: 1\n",
                "\n\n\n\n\n\n\n--- {c: 1}\n----: 2"
            ]
        );
    }

    #[test]
    fn formatting_keeps_scalars_and_hides_secrets() {
        let root = read_document("{a: [{b: 1.10, c: ['1', \"x\\ny\"]}], d: {}, password: {e: f}}").unwrap();
        let text = format(&root, |key| key == "password");
        assert_eq!(
            text,
            "a:\n  - b: 1.10\n    c:\n      - \"1\"\n      - \"x\\ny\"\nd: {}\npassword: <hidden>\n"
        );
    }

    #[test]
    fn documents_take_no_more_memory_than_their_file() {
        let text = "a: [1]\n---\n".repeat(100) + "a: b: c";
        let documents = Vec::from_iter(split(&text));
        assert_eq!(documents.iter().map(|document| document.text.len()).sum::<usize>(), text.len());

        let root = documents[99].read().unwrap();
        assert_eq!(items(get(&root, "a").unwrap())[0].at.line, 199);
        assert_eq!(documents[100].read().unwrap_err().line, Some(201));
    }
}
