//! Zero-copy access to protobuf messages by field number. An absent field reads as 0 or as empty.

use saturn_model::WireError;
use saturn_model::varint::{take_varint, unzigzag};

use crate::fields::{Field, FieldReader};

/// The content of a field, or a whole message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum FieldValue<'a> {
    #[default]
    Absent,
    Number(u64),
    /// Bytes, with their offset in the request.
    Bytes(&'a [u8], usize),
}

impl<'a> FieldValue<'a> {
    pub(super) fn is_present(self) -> bool {
        !matches!(self, Self::Absent)
    }

    pub(super) fn number(self) -> u64 {
        if let Self::Number(number) = self { number } else { 0 }
    }

    pub(super) fn double(self) -> f64 {
        f64::from_bits(self.number())
    }

    pub(super) fn zigzag(self) -> i64 {
        unzigzag(self.number())
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes, _) = self { bytes } else { &[] }
    }

    fn offset(self) -> usize {
        if let Self::Bytes(_, offset) = self { offset } else { 0 }
    }

    /// Calls `visit` with each field of this message and its number.
    #[inline]
    pub(super) fn walk<E: From<WireError>>(
        self,
        mut visit: impl FnMut(u64, Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut fields = FieldReader::new(self.bytes(), self.offset());
        while let Some(field) = fields.next()? {
            let (number, item) = match field {
                Field::Varint(number, value) => (number, Self::Number(value)),
                Field::Fixed64(number, bytes) => (number, Self::Number(u64::from_le_bytes(bytes))),
                Field::Bytes(number, bytes) => (number, Self::Bytes(bytes, fields.offset_of(bytes))),
                Field::Other => continue,
            };
            visit(number, item)?;
        }
        Ok(())
    }

    /// Calls `visit` with each item of a repeated field.
    #[inline]
    pub(super) fn each<E: From<WireError>>(
        self,
        wanted: u64,
        mut visit: impl FnMut(Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.walk(|number, item| if number == wanted { visit(item) } else { Ok(()) })
    }

    /// The fields with these numbers.
    #[inline]
    pub(super) fn get<const N: usize>(self, numbers: [u64; N]) -> Result<[Self; N], WireError> {
        let mut found = [Self::Absent; N];
        self.walk(|number, item| {
            if let Some(at) = numbers.iter().position(|wanted| *wanted == number) {
                found[at] = item;
            }
            Ok::<_, WireError>(())
        })?;
        Ok(found)
    }

    /// Up to `max` items of a repeated field of 64 bits each, packed or not.
    pub(super) fn fixed_list(self, wanted: u64, max: usize) -> Result<Vec<u64>, WireError> {
        self.list(wanted, max, |bytes, at| {
            let item = bytes[*at..].first_chunk()?;
            *at += 8;
            Some(u64::from_le_bytes(*item))
        })
    }

    /// Returns up to `max` items of a repeated varint field, packed or not.
    pub(super) fn varint_list(self, wanted: u64, max: usize) -> Result<Vec<u64>, WireError> {
        self.list(wanted, max, take_varint)
    }

    fn list(
        self,
        wanted: u64,
        max: usize,
        take: fn(&[u8], &mut usize) -> Option<u64>,
    ) -> Result<Vec<u64>, WireError> {
        let mut list = Vec::new();
        self.each(wanted, |item| {
            let mut at = 0;
            while at < item.bytes().len() && list.len() < max {
                let cut = WireError::Malformed { what: "truncated list", at: item.offset() };
                list.push(take(item.bytes(), &mut at).ok_or(cut)?);
            }
            if let Self::Number(number) = item
                && list.len() < max
            {
                list.push(number);
            }
            Ok::<_, WireError>(())
        })?;
        Ok(list)
    }
}
