//! All code that depends on the operating system. Both platforms have these modules, with the same items:
//!
//! - `control`: how the agent is started, stopped and asked for its status, and where it logs.
//! - `files`: default paths, permissions, and the file operations of the spool.
//! - `host`: the collectors of host metrics, and the facts about the host.
//! - `process`: the agent's own process, and those of its scripts.
//! - `sockets`: Unix sockets, and the counters of UDP sockets.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub(crate) use linux::{control, files, host, process, sockets};
#[cfg(windows)]
pub(crate) use windows::{control, files, host, process, sockets};

/// The memory limit of a script.
const SCRIPT_BYTES_MAX: u64 = 256 << 20;

/// A request from an operator or from the service manager.
#[derive(PartialEq, Eq)]
pub(crate) enum Signal {
    Stop,
    Reload,
}

/// A TCP port on which a program of the host listens.
pub(crate) struct Listener {
    pub(crate) address: std::net::SocketAddr,
    pub(crate) program: Option<String>,
}
