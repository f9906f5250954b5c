//! The encoding of the messages between regions, and the check of the protocol version.

use std::io::Read as _;

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use prost::Message;

use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::parameters::{choice, text};
use crate::params::Params;

/// The only version of the protocol so far.
pub(super) const PROTOCOL_VERSION: &str = "1";
pub(super) const MEDIA_TYPE: &str = "application/vnd.saturn.region";
const COMPRESSION_LEVEL: i32 = 3;

/// Encodes and compresses a message.
pub fn encode_message(message: &impl Message) -> Vec<u8> {
    zstd::bulk::compress(&message.encode_to_vec(), COMPRESSION_LEVEL).expect("any bytes can be compressed")
}

/// Reverses [`encode_message`].
///
/// # Errors
///
/// If the bytes are invalid, or the message is larger than `bytes_max`.
pub fn decode_message<M: Message + Default>(bytes: &[u8], bytes_max: usize) -> Result<M, ApiError> {
    let invalid = |error: &dyn std::error::Error| ApiError::bad_data(format!("invalid message: {error}"));
    let mut plain = Vec::new();
    let decoder = zstd::Decoder::with_buffer(bytes).map_err(|error| invalid(&error))?;
    decoder
        .take((bytes_max as u64).saturating_add(1))
        .read_to_end(&mut plain)
        .map_err(|error| invalid(&error))?;
    if plain.len() > bytes_max {
        let limit = saturn_model::format_bytes(bytes_max as u64);
        return Err(ApiError::execution(format!("the message exceeds the limit of {limit}")));
    }
    M::decode(bytes::Bytes::from(plain)).map_err(|error| invalid(&error))
}

/// The response to another region.
pub fn message_response(message: &impl Message) -> Response {
    ([(CONTENT_TYPE, MEDIA_TYPE)], encode_message(message)).into_response()
}

/// Completes the description of an endpoint that other regions call.
pub fn region_endpoint(endpoint: Endpoint) -> Endpoint {
    let parameters = [
        choice("protocol", &[PROTOCOL_VERSION], "The version of the protocol between regions.").required(),
        text("region", "The name of the region that is called.").required(),
    ];
    endpoint.parameters(&parameters).body(MEDIA_TYPE).returns_media(MEDIA_TYPE)
}

/// Checks that the request of another region has a known protocol version, and is meant for the region `name`.
///
/// # Errors
///
/// If not.
pub fn check_region_request(params: &Params, name: &str) -> Result<(), ApiError> {
    if params.get("protocol") != Some(PROTOCOL_VERSION) {
        let reason = format!("region {name} supports only version {PROTOCOL_VERSION}: upgrade it");
        return Err(ApiError::parameter("protocol", &reason));
    }
    match params.get("region").unwrap_or_default() {
        wanted if wanted == name => Ok(()),
        wanted => Err(ApiError::bad_data(format!(
            "the address belongs to region {name}, not {wanted} (err-saturn-region-name)"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use saturn_proto::region::Refresh;

    use super::*;

    #[test]
    fn decoding_is_bounded() {
        let message = Refresh { from: "a".repeat(100_000), tenant: String::new() };
        let bytes = encode_message(&message);
        assert_eq!(decode_message::<Refresh>(&bytes, 200_000).ok(), Some(message));
        assert!(bytes.len() < 100 && decode_message::<Refresh>(&bytes, 99_999).is_err());
        assert!(decode_message::<Refresh>(b"<html>", 100).is_err());
    }

    #[test]
    fn requests_for_other_versions_and_regions_are_rejected() {
        let check = |protocol: &str, region: &str| {
            let pairs =
                [("protocol", protocol), ("region", region)].map(|(name, value)| (name.into(), value.into()));
            check_region_request(&pairs.into_iter().collect(), "eu").map_err(|error| error.into_plain().1)
        };
        assert_eq!(check("1", "eu"), Ok(()));
        assert!(check("2", "eu").is_err_and(|text| text.contains("upgrade")));
        assert!(check("1", "us").is_err_and(|text| text.contains("belongs to region eu, not us")));
    }
}
