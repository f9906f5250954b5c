//! The error for bytes that cannot be decoded, in client protocols and in messages between nodes.

use crate::format_bytes;

/// Error for a message that is malformed, invalid or too large.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The bytes do not decode.
    #[error("{what} at byte {at}")]
    Malformed {
        /// Description of the problem.
        what: &'static str,
        /// Offset from the start of the message.
        at: usize,
    },
    /// A field contradicts the others or has an invalid value.
    #[error("{0}")]
    Invalid(String),
    /// The message is larger than it may be.
    #[error(
        "{what} of {} exceeds the limit of {}",
        format_bytes(*bytes as u64),
        format_bytes(*bytes_max as u64)
    )]
    TooLarge {
        /// The part that is too large.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
}
