//! Splits YAML texts into documents, and reads and formats their trees.

use super::tree::{Node, Value};

/// Splits a text into its documents. Each begins with as many line breaks as came before it.
pub fn split(text: &str) -> Vec<String> {
    let (mut documents, mut current, mut has_content) = (Vec::new(), String::new(), false);
    for (number, line) in text.split_inclusive('\n').enumerate() {
        let is_marker =
            line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace));
        if is_marker && has_content {
            documents.push(std::mem::replace(&mut current, "\n".repeat(number)));
        }
        // Comments and directives belong to the document that follows them.
        has_content |= !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
        current.push_str(line);
    }
    documents.push(current);
    documents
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
    use crate::yaml::read_document;

    use super::*;

    #[test]
    fn documents_keep_their_line_numbers() {
        let text = "# head\n%YAML 1.2\n---\na: |\n  ---\n---\r\nb: 1\n--- {c: 1}\n----: 2";
        assert_eq!(
            split(text),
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
}
