//! Finds the TCP ports on which the host's programs listen.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::files::{Roots, words};
use crate::fs_util;
use crate::platform::Listener;

const LISTENING: &str = "0A";

/// Parses a line of `/proc/net/tcp`. For a listening socket, returns its address and the name of its inode.
fn listener(line: &str) -> Option<(SocketAddr, String)> {
    let [_, local, _, LISTENING, _, _, _, _, _, inode, ..] = words(line)[..] else { return None };
    let (host, port) = local.split_once(':')?;
    // The address consists of 32-bit words in native byte order.
    let bytes: Vec<u8> = (0..host.len())
        .step_by(8)
        .filter_map(|at| u32::from_str_radix(host.get(at..at + 8)?, 16).ok())
        .flat_map(u32::to_ne_bytes)
        .collect();
    let host = bytes
        .first_chunk::<16>()
        .map(|bytes| Ipv6Addr::from(*bytes).to_canonical())
        .or_else(|| bytes.first_chunk::<4>().map(|bytes| IpAddr::from(*bytes)))?;
    Some((SocketAddr::new(host, u16::from_str_radix(port, 16).ok()?), format!("socket:[{inode}]")))
}

pub(crate) fn listeners(roots: &Roots) -> Vec<Listener> {
    let mut programs = HashMap::new();
    for pid in fs_util::list_dir(roots.path("proc/")) {
        let (directory, name) =
            (roots.path(&format!("proc/{pid}/fd")), roots.read(&format!("proc/{pid}/comm")));
        programs.extend(fs_util::list_dir(&directory).iter().filter_map(|file| {
            Some((directory.join(file).read_link().ok()?.display().to_string(), name.clone()?))
        }));
    }

    let sockets =
        ["proc/net/tcp", "proc/net/tcp6"].map(|path| roots.read(path).unwrap_or_default()).join("\n");
    let listeners = sockets.lines().filter_map(listener);
    listeners.map(|(address, inode)| Listener { address, program: programs.get(&inode).cloned() }).collect()
}
