//! The peer of an HTTP connection, as the listener attaches it to each request.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::request::Parts;

/// The peer of a connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    /// The names in its certificate.
    pub(crate) names: Arc<[String]>,
}

/// The address of the client, or of the proxy in front of it.
pub(crate) fn client_address(parts: &Parts) -> String {
    let client: Option<&Client> = parts.extensions.get();
    client.map(|client| client.address.to_canonical().to_string()).unwrap_or_default()
}

/// The names in the client's certificate.
pub(crate) fn certificate_names(parts: &Parts) -> &[String] {
    parts.extensions.get().map_or(&[], |client: &Client| &client.names)
}
