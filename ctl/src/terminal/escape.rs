//! Makes text from tenants and files harmless for a terminal.
//!
//! Control characters are written as in JSON, so JSON output keeps its meaning.

use std::fmt::Write as _;

/// Whether a character moves the cursor, starts an escape sequence, or reorders the text around it.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes a value that must stay on one line, such as a table cell or a label value.
pub(crate) fn line(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => escaped.push_str("\\n"),
            _ if is_unsafe(character) => _ = write!(escaped, "\\u{:04x}", u32::from(character)),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Escapes all control characters except line breaks and tabs.
pub(crate) fn text(text: &str) -> String {
    let with_tabs = |text: &str| Vec::from_iter(text.split('\t').map(line)).join("\t");
    Vec::from_iter(text.replace("\r\n", "\n").split('\n').map(with_tabs)).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_as_in_json() {
        let hostile = "a\x1b[2J\u{9b}\u{202e}\rb\nc\tö";
        assert_eq!(line(hostile), r"a\u001b[2J\u009b\u202e\u000db\nc\u0009ö");
        assert_eq!(text(hostile), "a\\u001b[2J\\u009b\\u202e\\u000db\nc\tö");
        let json = text(&serde_json::json!(hostile).to_string());
        assert_eq!(serde_json::from_str::<String>(&json).expect("JSON"), hostile);
    }
}
