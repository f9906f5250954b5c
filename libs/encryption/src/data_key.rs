//! Encrypts and authenticates blocks with XChaCha20-Poly1305.
//!
//! A block is a nonce, the ciphertext and its tag. Nonces are random and have 192 bits, so they need no state that a crash or
//! a restored snapshot could roll back.

use std::{fmt, io};

use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};

pub(crate) const KEY_BYTES: usize = 32;
const NONCE_BYTES: usize = 24;

/// A key for blocks of any size. The `Debug` form does not show it.
#[derive(Clone)]
pub struct DataKey(XChaCha20Poly1305);

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKey(hidden)")
    }
}

impl DataKey {
    pub(crate) fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(XChaCha20Poly1305::new(&bytes.into()))
    }

    /// Encrypts a block. It can be decrypted only with the same `context`, such as the name of its file.
    pub fn encrypt(&self, context: &[u8], plain: &[u8]) -> io::Result<Vec<u8>> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce)?;

        let encrypted = self.0.encrypt(&XNonce::from(nonce), Payload { msg: plain, aad: context });
        let encrypted = encrypted.map_err(|_| io::Error::other("the block is too large to encrypt"))?;
        Ok([&nonce[..], &encrypted].concat())
    }

    /// Returns `None` if the block was changed, or has another key or context.
    pub fn decrypt(&self, context: &[u8], block: &[u8]) -> Option<Vec<u8>> {
        let (nonce, encrypted) = block.split_first_chunk::<NONCE_BYTES>()?;
        self.0.decrypt(&XNonce::from(*nonce), Payload { msg: encrypted, aad: context }).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_of_the_block_key_or_context_is_detected() {
        let key = DataKey::new([1; KEY_BYTES]);
        let block = key.encrypt(b"file", b"content").unwrap();
        assert_eq!(key.decrypt(b"file", &block).unwrap(), b"content");
        assert_ne!(key.encrypt(b"file", b"content").unwrap()[..NONCE_BYTES], block[..NONCE_BYTES]);

        assert!(key.decrypt(b"other", &block).is_none());
        assert!(DataKey::new([2; KEY_BYTES]).decrypt(b"file", &block).is_none());
        for at in 0..block.len() {
            let mut changed = block.clone();
            changed[at] ^= 1;
            assert!(key.decrypt(b"file", &changed).is_none() && key.decrypt(b"file", &block[..at]).is_none());
        }
    }
}
