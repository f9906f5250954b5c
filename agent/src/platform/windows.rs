//! The platform code for Windows.

#![expect(unsafe_code, reason = "the Windows API is a C interface")]

pub(crate) mod control;
pub(crate) mod files;
pub(crate) mod host;
pub(crate) mod process;
mod security;
pub(crate) mod sockets;
mod win32;
