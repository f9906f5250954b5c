//! Reads the text files that users write. [`saturn_model::text`] describes the accepted encodings.
//!
//! Invalid encoding is an error of kind [`io::ErrorKind::InvalidData`] that gives the line. As with
//! [`std::fs`], callers add the name of the file.

use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;
use saturn_model::text;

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
    let text = text::decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(text.into_owned())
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
pub fn lines(reader: impl Read) -> impl Iterator<Item = io::Result<String>> {
    let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(reader);
    BufReader::new(decoded).lines()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_the_same_in_every_encoding() {
        // In UTF-16, the characters of the third line contain the byte of a line feed.
        let text = "\u{feff}a\r\n\n\u{a0a}\u{100}\u{a05}\u{10a}\nend";
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let lines: io::Result<Vec<String>> = lines(&bytes[..]).collect();
            assert_eq!(lines.expect("valid"), ["a", "", "\u{a0a}\u{100}\u{a05}\u{10a}", "end"]);
        }
    }

    #[test]
    fn invalid_encoding_is_reported_with_its_line() {
        let bytes: &[u8] = b"a\nb\nK\xf6ln\n";
        let error = read_from(bytes).expect_err("invalid");
        assert!(error.to_string().starts_with("line 3: invalid UTF-8"), "{error}");
        assert_eq!(lines(bytes).position(|line| line.is_err()), Some(2));
    }
}
