//! A bounds-checked reader for fields in bytes that may be corrupt.
//!
//! Writers append to a `Vec<u8>`. A [`Reader`] never panics: a field that does not fit
//! gives `None`, and the caller reports which file or key is corrupt. Fixed-width numbers are little-endian;
//! big-endian occurs only in keys (`keys.rs`).

use roaring::RoaringBitmap;
use saturn_model::varint::{put_varint, split_varint, unzigzag};

use crate::error::StorageError;

/// Receives the blocks of a checkpoint.
pub(crate) type PutBlock<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), StorageError>;
/// A block of a checkpoint ends once it has this size.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// Appends a length-prefixed bitmap.
pub(crate) fn put_bitmap(out: &mut Vec<u8>, bitmap: &RoaringBitmap) {
    put_varint(out, bitmap.serialized_size() as u64);
    bitmap.serialize_into(out).expect("writing to memory does not fail");
}

/// A cursor over the unread bytes.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*taken)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }

    pub(crate) fn varint(&mut self) -> Option<u64> {
        split_varint(&mut self.rest)
    }

    /// Reads a varint that must fit into `T`.
    pub(crate) fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        self.varint()?.try_into().ok()
    }

    /// Reads the output of [`put_bitmap`].
    pub(crate) fn bitmap(&mut self) -> Option<RoaringBitmap> {
        RoaringBitmap::deserialize_from(self.bytes()?).ok()
    }

    pub(crate) fn zigzag(&mut self) -> Option<i64> {
        self.varint().map(unzigzag)
    }

    /// Reads a count of items that each take at least one more byte. A count above the remaining length is
    /// invalid, so it is never allocated.
    pub(crate) fn count(&mut self) -> Option<usize> {
        let count = usize::try_from(self.varint()?).ok()?;
        (count <= self.rest.len()).then_some(count)
    }

    /// Reads a count, and as many items of `N` bytes.
    pub(crate) fn array_of<T, const N: usize>(&mut self, item: impl Fn([u8; N]) -> T) -> Option<Vec<T>> {
        let count = self.count()?;
        Some(self.take(count * N)?.as_chunks().0.iter().copied().map(item).collect())
    }

    /// Reads length-prefixed bytes.
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.count()?;
        self.take(len)
    }

    /// Reads a length-prefixed string.
    pub(crate) fn string(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use saturn_model::varint::{put_varint, put_zigzag};

    proptest! {
        #[test]
        fn numbers_round_trip(unsigned in any::<u64>(), signed in any::<i64>(), shift in 0..64_u32) {
            let (unsigned, signed) = (unsigned >> shift, signed >> shift);
            let mut out = Vec::new();
            put_varint(&mut out, unsigned);
            put_zigzag(&mut out, signed);
            let mut reader = Reader::new(&out);
            prop_assert_eq!(reader.varint(), Some(unsigned));
            prop_assert_eq!(reader.zigzag(), Some(signed));
            prop_assert!(reader.is_empty());
        }

        #[test]
        fn corrupt_bytes_are_rejected_or_decoded(bytes in proptest::collection::vec(any::<u8>(), 0..24)) {
            let mut reader = Reader::new(&bytes);
            while reader.varint().is_some() {}
            prop_assert!(Reader::new(&bytes).count().is_none_or(|n| n < bytes.len()));
        }
    }

    #[test]
    fn varint_beyond_64_bits_is_rejected() {
        let mut bytes = [0xff_u8; 10];
        bytes[9] = 0x02;
        assert_eq!(Reader::new(&bytes).varint(), None);
        bytes[9] = 0x01;
        assert_eq!(Reader::new(&bytes).varint(), Some(u64::MAX));
    }
}
