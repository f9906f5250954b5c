//! Wire formats, and their conversion to the model.
//!
//! - [`prometheus`]: remote-write, remote-read and the other formats that Prometheus defines.
//! - [`decoders`]: the decoders of all other ingest protocols.
//! - [`collection`]: the data that agents spool and send. [`fleet`]: their heartbeats.
//! - [`snappy`]: block decompression that checks the claimed size before allocating.
//! - [`report`]: a node's reports for its operator. [`operator`]: operator authentication.
//! - [`audit`]: the format of the audit log.
//! - [`peer`]: the gRPC messages between nodes. [`convert`] turns them into the types of `saturn_model`.
//! - [`meta`]: the metadata of the Raft groups, on disk and between nodes.
//!
//! Nothing here does IO or knows about shard ownership.

pub mod audit;
pub mod collection;
pub mod convert;
pub mod decoders;
mod fields;
pub mod fleet;
pub mod operator;
pub mod prometheus;
pub mod report;
pub mod snappy;

/// Generated messages, client and server of the internal service (`schema/peer.proto`).
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod peer {
    tonic::include_proto!("saturn.peer.v1");
}

/// Generated messages of the metadata that Raft groups keep (`schema/meta.proto`).
#[allow(missing_docs, unreachable_pub, clippy::allow_attributes_without_reason, reason = "generated code")]
pub mod meta {
    include!(concat!(env!("OUT_DIR"), "/meta/saturn.meta.v1.rs"));
}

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
    #[error("{what} of {bytes} bytes is over the limit of {bytes_max} bytes")]
    TooLarge {
        /// The part that is too large.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
}
