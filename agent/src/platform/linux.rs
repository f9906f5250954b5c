//! The platform code for Linux.

pub(crate) mod control;
pub(crate) mod files;
pub(crate) mod host;
pub(crate) mod process;
pub(crate) mod sockets;
