//! The cipher of the files in the spool directory.

use std::borrow::Cow;
use std::io;

use saturn_encryption::DataKey;

/// Encrypts with the data key of the spool directory. The default leaves everything as it is.
#[derive(Clone, Default)]
pub(crate) struct Cipher(Option<DataKey>);

impl Cipher {
    pub(crate) fn new(key: DataKey) -> Self {
        Self(Some(key))
    }

    pub(crate) fn encrypts(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn encrypt<'a>(&self, context: &[u8], plain: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        match &self.0 {
            Some(key) => key.encrypt(context, plain).map(Cow::Owned),
            None => Ok(Cow::Borrowed(plain)),
        }
    }

    /// Returns `None` if the bytes were not encrypted with this key and context.
    pub(crate) fn decrypt<'a>(&self, context: &[u8], stored: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        match &self.0 {
            Some(key) => key.decrypt(context, stored).map(Cow::Owned),
            None => Some(Cow::Borrowed(stored)),
        }
    }
}
