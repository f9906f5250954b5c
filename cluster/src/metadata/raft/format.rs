//! The byte format in which the Raft groups store and send their data. It is independent of openraft's types,
//! which `codec.rs` converts to the messages of `proto/schema/meta.proto`.
//!
//! Metadata version 0 is only read. It has
//! openraft's and Saturn's own types in postcard, to which no field can be added. From version 1 on, the
//! bytes begin with [`MAGIC`] and the number of the format. Later versions only add commands
//! (`membership/metadata_version.rs`).

use prost::Message;
use saturn_model::WireError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// No bytes of version 0 begin with this. They begin with a small number or with a term, and the term would
/// have to be 2^28 or more: an election every second for eight years.
pub(super) const MAGIC: [u8; 4] = [0xff; 4];
/// The format from version 1 on: a message of `meta.proto`.
const PROTOBUF: u8 = 1;

pub(super) type Result<T> = std::result::Result<T, WireError>;

/// A type that converts to and from a protobuf message.
pub(super) trait ProtoCodec: Serialize + DeserializeOwned {
    type Message: Message + Default + PartialEq;

    fn to_message(&self) -> Self::Message;

    fn from_message(message: Self::Message) -> Result<Self>;
}

pub(super) fn encode<T: ProtoCodec>(value: &T) -> Vec<u8> {
    let message = value.to_message();
    let mut bytes = Vec::with_capacity(MAGIC.len() + 1 + message.encoded_len());
    bytes.extend_from_slice(&MAGIC);
    bytes.push(PROTOBUF);
    message.encode(&mut bytes).expect("a vector takes all that is written to it");
    bytes
}

pub(super) fn decode<T: ProtoCodec>(bytes: &[u8]) -> Result<T> {
    let Some(marked) = bytes.strip_prefix(&MAGIC) else {
        return postcard::from_bytes(bytes)
            .map_err(|error| invalid(format!("invalid metadata of version 0: {error}")));
    };
    match marked.split_first() {
        Some((&PROTOBUF, message)) => {
            let message =
                T::Message::decode(message).map_err(|error| invalid(format!("invalid metadata: {error}")))?;
            T::from_message(message)
        }
        other => {
            let format = other.map_or(0, |(format, _)| *format);
            Err(invalid(format!(
                "metadata has format {format}, which only a newer version of saturn can read: upgrade \
                 this node"
            )))
        }
    }
}

pub(super) fn invalid(what: impl std::fmt::Display) -> WireError {
    WireError::Invalid(what.to_string())
}

pub(super) fn missing(what: &str) -> WireError {
    invalid(format!("{what} is missing"))
}
