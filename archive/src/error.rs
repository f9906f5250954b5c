//! What can go wrong with the archive, by what the caller can do.

/// See the module's description.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The settings make no sense.
    #[error("{0}")]
    Invalid(String),
    /// There is no such object.
    #[error("the archive has no object {0}")]
    NotFound(String),
    /// An object with this name is there already.
    #[error("the archive already has an object {0}")]
    Exists(String),
    /// It was changed, cut, or encrypted with another key.
    #[error("{name} in the archive is damaged: {reason}")]
    Damaged {
        /// Which object.
        name: String,
        /// What is wrong.
        reason: String,
    },
    /// There is no key.
    #[error("{0} in the archive is encrypted: name the file with its key")]
    Encrypted(String),
    /// There is a key, and this was written without one.
    #[error(
        "{0} in the archive is not encrypted, so it may be forged: if the archive got its key later, set --archive.allow-unencrypted"
    )]
    Unencrypted(String),
    /// The store does not answer, or refuses. It may work later.
    #[error("cannot {doing} in the archive")]
    Unavailable {
        /// What was tried.
        doing: String,
        /// Why not.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl ArchiveError {
    pub(crate) fn damaged(name: &str, reason: impl Into<String>) -> Self {
        Self::Damaged { name: name.to_owned(), reason: reason.into() }
    }

    /// Whether the store has lost the object, so that trying again does not help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::NotFound(_) | Self::Damaged { .. })
    }

    /// Whether an error comes from an object that the store has lost or damaged.
    pub fn is_lost_object(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| cause.downcast_ref().is_some_and(Self::is_loss))
    }

    /// Whether an error comes from an unavailable store.
    pub fn is_outage(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| matches!(cause.downcast_ref(), Some(Self::Unavailable { .. })))
    }

    pub(crate) fn of_store(name: &str, doing: &str, error: object_store::Error) -> Self {
        match error {
            object_store::Error::NotFound { .. } => Self::NotFound(name.to_owned()),
            object_store::Error::AlreadyExists { .. } => Self::Exists(name.to_owned()),
            error => Self::Unavailable { doing: format!("{doing} {name}"), source: error.into() },
        }
    }
}
