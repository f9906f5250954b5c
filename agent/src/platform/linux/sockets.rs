//! Unix sockets, and the counters of UDP sockets.

use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;

use reqwest::ClientBuilder;
use rustix::fs::Access;
use tokio::net::UnixDatagram;

pub(crate) fn through_socket(client: ClientBuilder, path: &Path) -> io::Result<ClientBuilder> {
    Ok(client.unix_socket(path))
}

/// A Unix socket to which all users can send datagrams.
pub(crate) struct DatagramSocket(UnixDatagram);

impl DatagramSocket {
    pub(crate) fn bind(path: &Path) -> io::Result<Self> {
        if path.metadata().is_ok_and(|old| old.file_type().is_socket()) {
            std::fs::remove_file(path)?;
        }
        let socket = UnixDatagram::bind(path)?;
        std::fs::set_permissions(path, Permissions::from_mode(0o622))?;
        Ok(Self(socket))
    }

    /// Fails if [`Self::bind`] would. It changes no file.
    pub(crate) fn check(path: &Path) -> io::Result<()> {
        std::os::unix::net::SocketAddr::from_pathname(path)?;
        if path.metadata().is_ok_and(|old| !old.file_type().is_socket()) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Ok(rustix::fs::access(path.with_file_name("."), Access::WRITE_OK)?)
    }

    pub(crate) async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.recv(buffer).await
    }
}

/// The number of UDP packets for a port that the kernel dropped because the receive buffer was full.
pub(crate) fn dropped_packets(address: SocketAddr) -> Option<f64> {
    let sockets =
        std::fs::read_to_string(if address.is_ipv4() { "/proc/net/udp" } else { "/proc/net/udp6" }).ok()?;
    let port = format!(":{:04X}", address.port());
    let is_own = |line: &&str| line.split_whitespace().nth(1).is_some_and(|local| local.ends_with(&port));
    sockets.lines().find(is_own)?.split_whitespace().next_back()?.parse().ok()
}
