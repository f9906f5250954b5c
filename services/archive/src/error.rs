//! Archive errors, classified by what the caller can do about them.

use std::error::Error;

use object_store::RetryError;

/// The operation that is a HEAD request, whose response has no body.
pub(crate) const LOOK_UP: &str = "look up";
/// The codes with which stores say that an object, rather than its bucket, does not exist.
const MISSING_CODES: [&str; 4] = ["NoSuchKey", "BlobNotFound", "NoSuchObject", "NotFound"];
/// The codes for an object in a storage class that cannot be read until the object is thawed.
const OFFLINE_CODES: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];
/// The codes of other refusals that may concern only one object.
const REFUSAL_CODES: [&str; 3] =
    ["BlobImmutableDueToPolicy", "AccessDenied", "AuthorizationPermissionMismatch"];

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
    /// These objects are in a storage class that cannot be read.
    #[error("the archive has {0} only offline: thaw the objects ({code})", code = Self::OFFLINE_CODE)]
    Offline(String),
    /// The store works, but denies this request, for example because of a policy for some objects.
    #[error("the store refuses to {doing} in the archive")]
    Refused {
        /// The attempted operation.
        doing: String,
        /// The underlying error.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The store did not respond, failed, or rejects this client. A retry may succeed.
    #[error("cannot {doing} in the archive")]
    Unavailable {
        /// The attempted operation.
        doing: String,
        /// The underlying error.
        source: Box<dyn Error + Send + Sync>,
    },
}

impl ArchiveError {
    /// The error code in the message of [`Self::Offline`].
    pub const OFFLINE_CODE: &str = "err-saturn-archive-offline";

    pub(crate) fn corrupt(name: &str, reason: impl Into<String>) -> Self {
        Self::Corrupt { name: name.to_owned(), reason: reason.into() }
    }

    /// Whether the object is missing or corrupt, so that a retry will not help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::NotFound(_) | Self::Corrupt { .. })
    }

    /// Whether only this object is affected, and needs an operator.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.is_loss() || matches!(self, Self::Offline(_) | Self::Refused { .. })
    }

    pub(crate) fn is_offline(&self) -> bool {
        matches!(self, Self::Offline(_))
    }

    /// Whether an error was caused by an object that must be thawed.
    pub fn is_offline_object(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| cause.downcast_ref().is_some_and(Self::is_offline))
    }

    /// Whether an error proves that an object is missing or corrupt.
    pub fn is_lost_object(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| cause.downcast_ref().is_some_and(Self::is_loss))
    }

    /// Whether an error was caused by a missing, corrupt, offline or refused object.
    pub fn is_unreadable_object(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| cause.downcast_ref().is_some_and(Self::is_unreadable))
    }

    /// Whether an error comes from an unavailable store.
    pub fn is_outage(error: &anyhow::Error) -> bool {
        error.chain().any(|cause| matches!(cause.downcast_ref(), Some(Self::Unavailable { .. })))
    }

    /// Stores use each status for several causes, and name the cause in the body.
    pub(crate) fn from_store(name: &str, doing: &str, error: object_store::Error) -> Self {
        let response = response_of(&error);
        let body = response.and_then(RetryError::body).unwrap_or_default();
        let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
        let code = code.map_or("", |(code, _)| code);
        // The errors of a directory have no code either.
        let has_no_code = response.is_none() || doing == LOOK_UP;
        let is_missing = matches!(error, object_store::Error::NotFound { .. })
            && (has_no_code || MISSING_CODES.contains(&code));
        let is_refused = REFUSAL_CODES.contains(&code);
        if OFFLINE_CODES.contains(&code) {
            return Self::Offline(name.to_owned());
        }

        let doing = format!("{doing} {name}");
        let source = response_text(&error).map_or_else(|| error.into(), Into::into);
        if is_missing {
            Self::NotFound(name.to_owned())
        } else if is_refused {
            Self::Refused { doing, source }
        } else {
            Self::Unavailable { doing, source }
        }
    }
}

/// The failed request behind an error, if it has one.
pub(crate) fn response_of(error: &object_store::Error) -> Option<&RetryError> {
    let causes = std::iter::successors(Some::<&(dyn Error + 'static)>(error), |&cause| cause.source());
    causes.filter_map(|cause| cause.downcast_ref()).next()
}

/// The store's own words. The library would add a cause that it has guessed from the status.
fn response_text(error: &object_store::Error) -> Option<String> {
    response_of(error).filter(|response| response.status().is_some()).map(ToString::to_string)
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt as _;
    use object_store::aws::AmazonS3Builder;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// The error of a read to which the store responds like this.
    async fn error_for(status: u16, body: &str) -> anyhow::Result<ArchiveError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let store = AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", listener.local_addr()?))
            .with_allow_http(true)
            .with_bucket_name("bucket")
            .with_skip_signature(true)
            .build()?;
        let respond = async {
            let mut connection = BufReader::new(listener.accept().await?.0);
            while connection.read_line(&mut String::new()).await? > "\r\n".len() {}
            let response = format!("HTTP/1.1 {status} Error\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            connection.write_all(response.as_bytes()).await
        };

        let path = "day".into();
        let (read, responded) = tokio::join!(store.get(&path), respond);
        responded?;
        Ok(ArchiveError::from_store("day", "read", read.expect_err("an error")))
    }

    /// The codes are from "Error responses" of the S3 API, and from "Blob Storage error codes" of Azure.
    #[tokio::test]
    async fn only_a_missing_object_is_lost() -> anyhow::Result<()> {
        let document =
            |code| format!("<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code><Message>.</Message></Error>");
        for (status, body, expected) in [
            (404, document("NoSuchKey"), "lost"),
            (404, document("BlobNotFound"), "lost"),
            (404, document("NoSuchBucket"), "outage"),
            (404, document("ContainerNotFound"), "outage"),
            (404, "default backend - 404".to_owned(), "outage"),
            (404, String::new(), "outage"),
            (403, document("InvalidObjectState"), "offline"),
            (409, document("BlobArchived"), "offline"),
            (409, document("BlobBeingRehydrated"), "offline"),
            (403, document("AccessDenied"), "refused"),
            (403, document("RequestTimeTooSkewed"), "outage"),
            (403, document("InvalidAccessKeyId"), "outage"),
            (403, document("AuthenticationFailed"), "outage"),
        ] {
            let error = anyhow::Error::from(error_for(status, &body).await?);
            let is_lost = ArchiveError::is_lost_object(&error);
            let is_offline = ArchiveError::is_offline_object(&error);
            let found = [
                is_lost,
                is_offline,
                ArchiveError::is_unreadable_object(&error) && !is_lost && !is_offline,
                ArchiveError::is_outage(&error),
            ];
            assert_eq!(
                found,
                ["lost", "offline", "refused", "outage"].map(|kind| kind == expected),
                "{error:#}"
            );

            let text = format!("{error:#}");
            assert!(
                is_lost || is_offline || text.contains(&body) && !text.contains("already exists"),
                "{text}"
            );
        }
        Ok(())
    }
}
