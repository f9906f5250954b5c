//! Archive errors, classified by what the caller can do about them.

/// An error of an archive operation.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The configuration or an argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The object does not exist.
    #[error("object {0} not found in the archive")]
    NotFound(String),
    /// An object with this name already exists.
    #[error("object {0} already exists in the archive")]
    Exists(String),
    /// The object was modified, truncated, or encrypted with another key.
    #[error("{name} in the archive is damaged: {reason}")]
    Corrupt {
        /// The object's name.
        name: String,
        /// Description of the corruption.
        reason: String,
    },
    /// The object is encrypted, but no key is configured.
    #[error("{0} in the archive is encrypted: set --archive.key-file (err-saturn-archive-encrypted)")]
    Encrypted(String),
    /// A key is configured, but the object was written without one.
    #[error(
        "{0} in the archive is not encrypted and cannot be authenticated: if it was written before the key \
         was configured, set --archive.allow-unencrypted (err-saturn-archive-unencrypted)"
    )]
    Unencrypted(String),
    /// The store works, but denies this request, for example for an object in an offline storage class.
    #[error("the store refuses to {doing} in the archive")]
    Refused {
        /// The attempted operation.
        doing: String,
        /// The underlying error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The store did not respond or failed. A retry may succeed.
    #[error("cannot {doing} in the archive")]
    Unavailable {
        /// The attempted operation.
        doing: String,
        /// The underlying error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl ArchiveError {
    pub(crate) fn corrupt(name: &str, reason: impl Into<String>) -> Self {
        Self::Corrupt { name: name.to_owned(), reason: reason.into() }
    }

    /// Whether the object is missing or corrupt, so that a retry will not help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::NotFound(_) | Self::Corrupt { .. })
    }

    /// Whether only this object is affected, and needs an operator.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.is_loss() || matches!(self, Self::Refused { .. })
    }

    /// Whether an error was caused by a missing, corrupt or refused object.
    pub fn is_lost_object(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| cause.downcast_ref().is_some_and(Self::is_unreadable))
    }

    /// Whether an error comes from an unavailable store.
    pub fn is_outage(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| matches!(cause.downcast_ref(), Some(Self::Unavailable { .. })))
    }

    pub(crate) fn from_store(name: &str, doing: &str, error: object_store::Error) -> Self {
        match error {
            object_store::Error::NotFound { .. } => Self::NotFound(name.to_owned()),
            object_store::Error::AlreadyExists { .. } => Self::Exists(name.to_owned()),
            error @ object_store::Error::PermissionDenied { .. } => {
                Self::Refused { doing: format!("{doing} {name}"), source: error.into() }
            }
            error => Self::Unavailable { doing: format!("{doing} {name}"), source: error.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_concerns_one_object_and_is_no_outage() {
        let denied = object_store::Error::PermissionDenied { path: "day".into(), source: "offline".into() };
        let refused = ArchiveError::from_store("day", "read", denied);
        assert!(!refused.is_loss(), "the object still exists");

        let refused = anyhow::Error::from(refused);
        assert!(ArchiveError::is_lost_object(&refused) && !ArchiveError::is_outage(&refused));
    }
}
