//! Rejects the settings that need Unix sockets.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use reqwest::ClientBuilder;

fn unsupported() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "Unix sockets are not supported on Windows: use a TCP or UDP port",
    )
}

pub(crate) fn through_socket(_: ClientBuilder, _: &Path) -> io::Result<ClientBuilder> {
    Err(unsupported())
}

pub(crate) enum DatagramSocket {}

impl DatagramSocket {
    pub(crate) fn bind(_: &Path) -> io::Result<Self> {
        Err(unsupported())
    }

    pub(crate) fn check(_: &Path) -> io::Result<()> {
        Err(unsupported())
    }

    pub(crate) async fn recv(&self, _: &mut [u8]) -> io::Result<usize> {
        match *self {}
    }
}

/// Windows counts dropped packets only for all sockets together.
pub(crate) fn dropped_packets(_: SocketAddr) -> Option<f64> {
    None
}
