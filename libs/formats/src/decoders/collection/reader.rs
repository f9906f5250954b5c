//! Reads and writes the varints and strings that rows and dictionaries consist of.

use saturn_model::varint::{put_varint, take_varint, unzigzag};
use saturn_model::{Labels, WireError};

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.at == self.bytes.len()
    }

    pub(super) fn malformed(&self, what: &'static str) -> WireError {
        WireError::Malformed { what, at: self.at }
    }

    pub(super) fn number(&mut self) -> Result<u64, WireError> {
        take_varint(self.bytes, &mut self.at).ok_or_else(|| self.malformed("invalid number"))
    }

    pub(super) fn signed(&mut self) -> Result<i64, WireError> {
        self.number().map(unzigzag)
    }

    /// Reads a count of items that each take at least one byte.
    pub(super) fn count(&mut self) -> Result<usize, WireError> {
        let count = usize::try_from(self.number()?).ok().filter(|count| *count <= self.bytes.len());
        count.ok_or_else(|| self.malformed("invalid length"))
    }

    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], WireError> {
        let taken = self.bytes[self.at..].get(..len).ok_or_else(|| self.malformed("unexpected end"))?;
        self.at += len;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        Ok(self.take(N)?.try_into().expect("so many were taken"))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        let len = self.count()?;
        self.take(len)
    }

    pub(super) fn string(&mut self) -> Result<&'a str, WireError> {
        str::from_utf8(self.bytes()?).map_err(|_| self.malformed("invalid UTF-8"))
    }

    pub(super) fn labels(&mut self) -> Result<Labels, WireError> {
        Labels::from_encoded(self.string()?).map_err(|_| self.malformed("invalid labels"))
    }
}
