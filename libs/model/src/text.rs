//! Decodes the text that users write, in the forms in which editors and shells save it.
//!
//! UTF-8 and UTF-16 are accepted, with or without a byte order mark. Other encodings cannot be told apart, so
//! they are rejected with the line of the first invalid byte.

use std::borrow::Cow;

/// Text that is not valid in any accepted encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TextError {
    /// The one-based line number.
    pub line: usize,
    /// What is wrong in that line.
    pub problem: EncodingProblem,
}

/// The reason for a [`TextError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingProblem {
    /// A byte that is not valid UTF-8, typically from Windows-1252 or Latin-1.
    #[error("invalid UTF-8 (byte 0x{0:02X}): save the text with the UTF-8 encoding")]
    InvalidUtf8(u8),
    /// An unpaired surrogate, or half of a code unit.
    #[error("invalid UTF-16: save the text with the UTF-8 encoding")]
    InvalidUtf16,
    /// A UTF-32 byte order mark.
    #[error("UTF-32 is not supported: save the text with the UTF-8 encoding")]
    Utf32,
}

/// The encoding of a text, as far as its first four bytes show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, which is assumed unless there is a sign of another encoding.
    Utf8,
    /// Little-endian UTF-16, which Windows PowerShell writes.
    Utf16Le,
    /// Big-endian UTF-16.
    Utf16Be,
    /// UTF-32, which is recognized only to be named in an error.
    Utf32,
}

impl Encoding {
    /// Returns the encoding of a text that begins with `start`, and the length of its byte order mark.
    #[must_use]
    pub fn detect(start: &[u8]) -> (Self, usize) {
        match start {
            [0xEF, 0xBB, 0xBF, ..] => (Self::Utf8, 3),
            [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => (Self::Utf32, 4),
            [0xFF, 0xFE, ..] => (Self::Utf16Le, 2),
            [0xFE, 0xFF, ..] => (Self::Utf16Be, 2),
            // Two ASCII characters in UTF-16. UTF-8 text has no zero bytes.
            [1..0x80, 0, 1..0x80, 0, ..] => (Self::Utf16Le, 0),
            [0, 1..0x80, 0, 1..0x80, ..] => (Self::Utf16Be, 0),
            _ => (Self::Utf8, 0),
        }
    }

    /// Decodes bytes that follow the byte order mark. Line endings are not changed.
    ///
    /// # Errors
    ///
    /// If the bytes are not valid in this encoding.
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
        match self {
            Self::Utf8 => str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let (valid, rest) = bytes.split_at(error.valid_up_to());
                TextError { line: line_after(valid), problem: EncodingProblem::InvalidUtf8(rest[0]) }
            }),
            Self::Utf16Le => decode_utf16(bytes, u16::from_le_bytes).map(Cow::Owned),
            Self::Utf16Be => decode_utf16(bytes, u16::from_be_bytes).map(Cow::Owned),
            Self::Utf32 => Err(TextError { line: 1, problem: EncodingProblem::Utf32 }),
        }
    }
}

/// Decodes a file or a request body into text with LF line endings and no byte order mark. UTF-8 without
/// carriage returns is not copied.
///
/// # Errors
///
/// If the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (encoding, mark) = Encoding::detect(bytes);
    let text = encoding.decode(&bytes[mark..])?;
    if !text.contains('\r') {
        return Ok(text);
    }
    let line_ending = if text.contains('\n') { "\r\n" } else { "\r" };
    Ok(Cow::Owned(text.replace(line_ending, "\n")))
}

/// Removes a byte order mark and converts UTF-16, for parsers that check UTF-8 and line endings themselves.
/// Of UTF-8 input, only the first bytes are read.
///
/// # Errors
///
/// If the input is UTF-32 or invalid UTF-16.
pub fn to_utf8(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    match Encoding::detect(bytes) {
        (Encoding::Utf8, mark) => Ok(Cow::Borrowed(&bytes[mark..])),
        (encoding, mark) => Ok(Cow::Owned(encoding.decode(&bytes[mark..])?.into_owned().into_bytes())),
    }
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

fn decode_utf16(bytes: &[u8], code_unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let invalid = |valid: &str| TextError {
        line: line_after(valid.as_bytes()),
        problem: EncodingProblem::InvalidUtf16,
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(code_unit)) {
        text.push(character.map_err(|_| invalid(&text))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(invalid(&text)) }
}

/// The number of the line in which `text` ends.
fn line_after(text: &[u8]) -> usize {
    text.split(|byte| *byte == b'\n').count()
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
        for mark in ["", "\u{feff}"] {
            for line_ending in ["\n", "\r\n", "\r"] {
                let saved = format!("{mark}{}", text.replace('\n', line_ending));
                for bytes in [utf16(&saved, u16::to_le_bytes), utf16(&saved, u16::to_be_bytes), saved.into()]
                {
                    assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
                    let converted = to_utf8(&bytes).expect("valid");
                    assert_eq!(converted, text.replace('\n', line_ending).as_bytes());
                }
            }
        }
    }

    #[test]
    fn plain_utf8_is_not_copied() {
        assert!(matches!(decode("\u{feff}Köln\n".as_bytes()), Ok(Cow::Borrowed("Köln\n"))));
        assert!(matches!(to_utf8(b"a\xff"), Ok(Cow::Borrowed(b"a\xff"))));
    }

    #[test]
    fn invalid_encoding_is_reported_with_its_line() {
        let error = |bytes: &[u8]| decode(bytes).expect_err("invalid").to_string();
        assert_eq!(
            error(b"a\r\nb\r\nK\xf6ln"),
            "line 3: invalid UTF-8 (byte 0xF6): save the text with the UTF-8 encoding"
        );
        assert!(error(b"\xff\xfea\0\n\0\0\xd8a\0").starts_with("line 2: invalid UTF-16"));
        assert!(error(b"\xff\xfea\0b").starts_with("line 1: invalid UTF-16"));
        assert!(error(b"\xff\xfe\0\0a\0\0\0").starts_with("line 1: UTF-32"));
    }

    #[test]
    fn no_break_spaces_are_kept_in_strings() {
        let replaced = replace_no_break_spaces("{\u{a0}\"a\\\"\u{a0}\\\\\":\u{202f}\"\n\u{a0}");
        assert_eq!(replaced, "{ \"a\\\"\u{a0}\\\\\": \"\n ");
    }
}
