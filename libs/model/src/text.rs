//! Decodes the text that users write, in the forms in which editors and shells save it.
//!
//! Text is UTF-8, or UTF-16 with a byte order mark.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// What is wrong with text in another encoding.
pub const INVALID_ENCODING: &str = "invalid UTF-8: save the text with the UTF-8 encoding";

/// Text that is not valid in its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {INVALID_ENCODING}")]
pub struct TextError {
    /// The one-based line number.
    pub line: usize,
}

/// Decodes bytes into text without a byte order mark. UTF-8 is not copied.
///
/// # Errors
///
/// If the bytes are neither UTF-8 nor UTF-16.
pub fn to_str(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, _, has_errors) = UTF_8.decode(bytes);
    if has_errors {
        let valid_lines = text.split('\n').take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER));
        return Err(TextError { line: valid_lines.count() + 1 });
    }
    Ok(text)
}

/// Decodes a file or a request body into text with LF line endings.
///
/// # Errors
///
/// See [`to_str`].
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = to_str(bytes)?;
    if !text.contains('\r') {
        return Ok(text);
    }
    let line_ending = if text.contains('\n') { "\r\n" } else { "\r" };
    Ok(Cow::Owned(text.replace(line_ending, "\n")))
}

/// Whether the bytes begin with a byte order mark.
#[must_use]
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// Whether `character` is a no-break space. Text that is copied from web pages has them in place of spaces.
#[must_use]
pub const fn is_no_break_space(character: char) -> bool {
    matches!(character, '\u{a0}' | '\u{2007}' | '\u{202f}')
}

/// Replaces the no-break spaces outside double-quoted strings with spaces. This suits JSON and the line
/// protocols, in which a backslash escapes the next character and a string ends on its line.
#[must_use]
pub fn replace_no_break_spaces(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_no_break_space) {
        return Cow::Borrowed(text);
    }
    let (mut is_quoted, mut is_escaped) = (false, false);
    let replace = |character| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match character {
            '\n' => is_quoted = false,
            '\\' => is_escaped = !was_escaped,
            '"' if !was_escaped => is_quoted = !is_quoted,
            _ if !is_quoted && is_no_break_space(character) => return ' ',
            _ => {}
        }
        character
    };
    Cow::Owned(text.chars().map(replace).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn every_accepted_form_gives_the_same_text() {
        let text = "town: Köln\nicon: 🪐\n";
        for line_ending in ["\n", "\r\n", "\r"] {
            let plain = text.replace('\n', line_ending);
            let marked = format!("\u{feff}{plain}");
            let [little, big] = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
            for bytes in [little, big, marked.into(), plain.into()] {
                assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
            }
        }
    }

    #[test]
    fn plain_utf8_is_not_copied() {
        assert!(matches!(decode("\u{feff}Köln\n".as_bytes()), Ok(Cow::Borrowed("Köln\n"))));
    }

    #[test]
    fn invalid_encoding_is_reported_with_its_line() {
        let error = |bytes: &[u8]| decode(bytes).expect_err("invalid").to_string();
        assert_eq!(
            error(b"a\r\nb\r\nK\xf6ln"),
            "line 3: invalid UTF-8: save the text with the UTF-8 encoding"
        );
        assert!(error(b"\xff\xfea\0\n\0\0\xd8a\0").starts_with("line 2: invalid"));
        assert!(error(b"\xff\xfea\0b").starts_with("line 1: invalid"));
    }

    #[test]
    fn no_break_spaces_are_kept_in_strings() {
        let replaced = replace_no_break_spaces("{\u{a0}\"a\\\"\u{a0}\\\\\":\u{202f}\"\n\u{a0}");
        assert_eq!(replaced, "{ \"a\\\"\u{a0}\\\\\": \"\n ");
    }
}
