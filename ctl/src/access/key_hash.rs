//! The public form of an API key, `ID:SHA256`, which declares the key without revealing its secret.

use std::fmt;

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};

/// A shorter secret could be guessed from its hash.
const SECRET_CHARS_MIN: usize = 32;

pub(crate) struct KeyHash {
    pub(crate) id: String,
    pub(crate) digest: [u8; 32],
}

fn is_id(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl KeyHash {
    pub(crate) fn of_key(key: &str) -> anyhow::Result<Self> {
        let is_secret =
            |text: &str| text.len() >= SECRET_CHARS_MIN && text.bytes().all(|byte| byte.is_ascii_graphic());
        let parts = key.strip_prefix("saturn_").and_then(|rest| rest.split_once('_'));
        let (id, secret) =
            parts.filter(|(id, secret)| is_id(id) && is_secret(secret)).with_context(|| {
                format!(
                    "expected saturn_ID_SECRET with a secret of at least {SECRET_CHARS_MIN} characters, as \
                 `saturnctl key generate` prints"
                )
            })?;
        Ok(Self { id: id.to_owned(), digest: Sha256::digest(secret).into() })
    }

    /// The error does not repeat the text, which may be the key itself.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let parts = text.trim().split_once(':').filter(|(id, _)| is_id(id));
        let hash = parts.and_then(|(id, digest)| {
            Some(Self { id: id.to_owned(), digest: hex::decode(digest).ok()?.try_into().ok()? })
        });
        hash.context("invalid hash: expected ID:SHA256, as `saturnctl key generate` prints to standard error")
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, hex::encode(self.digest))
    }
}
