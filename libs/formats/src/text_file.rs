//! Reads the text files that users write. [`saturn_model::text`] describes the accepted encodings.
//!
//! Invalid encoding is an error of kind [`io::ErrorKind::InvalidData`] that gives the line. As with
//! [`std::fs`], callers add the name of the file.

use std::io::{self, BufRead, Read};
use std::path::Path;

use saturn_model::text::{self, Encoding, TextError};

/// Reads a file into text with LF line endings and no byte order mark.
///
/// # Errors
///
/// If the file cannot be read, or is neither UTF-8 nor UTF-16.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(std::fs::File::open(path)?)
}

/// Like [`read`], for standard input or a reader with a size limit.
///
/// # Errors
///
/// If reading fails, or the input is neither UTF-8 nor UTF-16.
pub fn read_from(mut reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    Ok(text::decode(&bytes).map_err(invalid_data)?.into_owned())
}

/// Reads a file that holds one password, token or key, without the white space around it.
///
/// # Errors
///
/// See [`read`].
pub fn read_secret(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(read(path)?.trim().to_owned())
}

/// Reads text line by line, for files that may not fit in memory.
#[derive(Debug)]
pub struct LineReader<R> {
    reader: io::Chain<io::Cursor<Vec<u8>>, R>,
    encoding: Encoding,
    bytes: Vec<u8>,
    lines: usize,
}

impl<R: BufRead> LineReader<R> {
    /// Detects the encoding from the first bytes.
    ///
    /// # Errors
    ///
    /// If reading fails.
    pub fn new(mut reader: R) -> io::Result<Self> {
        let mut start = Vec::new();
        reader.by_ref().take(4).read_to_end(&mut start)?;
        let (encoding, mark) = Encoding::detect(&start);
        start.drain(..mark);
        Ok(Self { reader: io::Cursor::new(start).chain(reader), encoding, bytes: Vec::new(), lines: 0 })
    }

    /// Replaces `line` with the next line, without its line ending. Returns `false` at the end of the input.
    ///
    /// # Errors
    ///
    /// If reading fails, or the line is not valid in the encoding.
    pub fn read_line(&mut self, line: &mut String) -> io::Result<bool> {
        self.bytes.clear();
        while self.reader.read_until(b'\n', &mut self.bytes)? > 0 && !self.complete_line()? {}
        self.lines += 1;
        let decoded = self.encoding.decode(&self.bytes);
        let decoded = decoded.map_err(|error| invalid_data(TextError { line: self.lines, ..error }))?;
        line.clear();
        line.push_str(decoded.trim_end_matches(['\n', '\r']));
        Ok(!self.bytes.is_empty())
    }

    /// Reads the rest of a UTF-16 code unit, and returns whether it is a line feed. The byte 0x0A also occurs
    /// in other characters.
    fn complete_line(&mut self) -> io::Result<bool> {
        let line_feed = match self.encoding {
            Encoding::Utf16Le => [b'\n', 0],
            Encoding::Utf16Be => [0, b'\n'],
            Encoding::Utf8 | Encoding::Utf32 => return Ok(true),
        };
        if self.bytes.len() % 2 == 1 {
            self.reader.by_ref().take(1).read_to_end(&mut self.bytes)?;
        }
        Ok(self.bytes.ends_with(&line_feed))
    }
}

fn invalid_data(error: TextError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &[u8]) -> io::Result<Vec<String>> {
        let mut reader = LineReader::new(io::BufReader::with_capacity(1, bytes))?;
        let (mut line, mut lines) = (String::new(), Vec::new());
        while reader.read_line(&mut line)? {
            lines.push(line.clone());
        }
        Ok(lines)
    }

    #[test]
    fn lines_are_the_same_in_every_encoding() {
        // In UTF-16, the characters of the third line contain the byte of a line feed.
        let text = "\u{feff}a\r\n\n\u{a0a}\u{100}\u{a05}\u{10a}\nend";
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(lines(&bytes).expect("valid"), ["a", "", "\u{a0a}\u{100}\u{a05}\u{10a}", "end"]);
        }
    }

    #[test]
    fn invalid_encoding_is_reported_with_its_line() {
        let bytes: &[u8] = b"a\nb\nK\xf6ln\n";
        for error in [lines(bytes).expect_err("invalid"), read_from(bytes).expect_err("invalid")] {
            assert!(error.to_string().starts_with("line 3: invalid UTF-8"), "{error}");
        }
    }
}
