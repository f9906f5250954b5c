//! A zero-copy reader for the fields of a protobuf message.

use saturn_model::WireError;
use saturn_model::varint::take_varint;

pub(crate) const WIRE_VARINT: u64 = 0;
pub(crate) const WIRE_FIXED64: u64 = 1;
pub(crate) const WIRE_BYTES: u64 = 2;
pub(crate) const WIRE_FIXED32: u64 = 5;

/// One field of a message.
pub(crate) enum Field<'a> {
    Varint(u64, u64),
    Fixed64(u64, [u8; 8]),
    Bytes(u64, &'a [u8]),
    /// Fixed32: no known field has this type.
    Other,
}

/// Reads the fields of one message. `base` is the message's offset in the request, for error messages.
pub(crate) struct FieldReader<'a> {
    bytes: &'a [u8],
    pub(crate) at: usize,
    base: usize,
}

impl<'a> FieldReader<'a> {
    pub(crate) fn new(bytes: &'a [u8], base: usize) -> Self {
        Self { bytes, at: 0, base }
    }

    pub(crate) fn malformed(&self, what: &'static str) -> WireError {
        WireError::Malformed { what, at: self.base + self.at }
    }

    #[inline]
    pub(crate) fn varint(&mut self, what: &'static str) -> Result<u64, WireError> {
        take_varint(self.bytes, &mut self.at).ok_or_else(|| self.malformed(what))
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize, what: &'static str) -> Result<&'a [u8], WireError> {
        let end = self.at.checked_add(len).filter(|end| *end <= self.bytes.len());
        let end = end.ok_or_else(|| self.malformed(what))?;
        let taken = &self.bytes[self.at..end];
        self.at = end;
        Ok(taken)
    }

    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<Field<'a>>, WireError> {
        if self.at == self.bytes.len() {
            return Ok(None);
        }
        let tag = self.varint("invalid field tag")?;
        let number = tag >> 3;
        if number == 0 {
            return Err(self.malformed("field number 0"));
        }
        let field = match tag & 7 {
            WIRE_VARINT => Field::Varint(number, self.varint("invalid varint")?),
            WIRE_FIXED64 => {
                let bytes = self.take(8, "truncated 64-bit field")?;
                Field::Fixed64(number, bytes.try_into().expect("took 8 bytes"))
            }
            WIRE_BYTES => {
                let len = self.varint("invalid length")?;
                let len = usize::try_from(len).unwrap_or(usize::MAX);
                Field::Bytes(number, self.take(len, "field longer than its message")?)
            }
            WIRE_FIXED32 => {
                self.take(4, "truncated 32-bit field")?;
                Field::Other
            }
            _ => return Err(self.malformed("unknown wire type")),
        };
        Ok(Some(field))
    }

    /// Returns the offset in the request of the bytes that were returned last.
    pub(crate) fn offset_of(&self, bytes: &[u8]) -> usize {
        self.base + self.at - bytes.len()
    }
}
