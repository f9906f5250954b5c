//! The `check` command: finds the reasons for which `lifecycle.rs` could not start a valid configuration,
//! without disturbing an agent that is running.

use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};

use anyhow::Context as _;

use crate::config::Config;
use crate::encryption;
use crate::platform::control::connect_status;
use crate::platform::sockets::DatagramSocket;

/// A host configuration that accepts every valid remote configuration.
const PERMISSIVE_HOST: &str = "agent: {remote: {allow: [credentials, paths, endpoints]}}";

/// Says what a file is valid for. Fails if it is valid for nothing.
pub(crate) fn verdict(text: &str, config: &Config) -> anyhow::Result<String> {
    match config.ensure_destination() {
        Ok(()) => {
            encryption::check(&config.agent.spool)?;
            can_listen(config).map(|()| "is valid".to_owned())
        }
        // Scripts check remote configurations without `--remote`, and those have no destination.
        Err(error) if Config::new(PERMISSIVE_HOST, Some(text)).is_ok() => {
            Ok(format!("can be used only as a remote configuration. The agent cannot start with it: {error}"))
        }
        Err(error) => Err(error),
    }
}

/// Fails if the agent could not open its sockets on this host.
fn can_listen(config: &Config) -> anyhow::Result<()> {
    let settings = &config.agent;
    let statsd = settings.statsd.as_ref();
    // An agent that is running releases its ports before it reloads.
    let may_be_running = !connect_status(&settings.spool.path)
        .is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused));
    // The sockets stay open, so that two settings with the same port conflict.
    let mut sockets = Vec::<socket2::Socket>::new();
    let listen = settings.listen.map(|listen| listen.0);
    let gateway = settings.gateway.as_ref().map(|gateway| gateway.listen.0);
    let is_shared = listen.zip(gateway).is_some_and(|(one, other)| {
        one.port() == other.port()
            && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
    });
    for (key, address, is_udp) in [
        ("agent.listen", listen, false),
        ("agent.statsd.listen", statsd.and_then(|statsd| Some(statsd.listen?.0)), true),
        ("agent.gateway.listen", gateway, false),
    ] {
        let Some(address) = address else { continue };
        match if is_udp {
            UdpSocket::bind(address).map(Into::into)
        } else {
            TcpListener::bind(address).map(Into::into)
        } {
            Err(error) if error.kind() == ErrorKind::AddrInUse && may_be_running && !is_shared => {}
            bound => sockets.push(bound.with_context(|| format!("cannot listen on {address} ({key})"))?),
        }
    }
    if let Some(path) = statsd.and_then(|statsd| statsd.socket.as_ref()) {
        DatagramSocket::check(path)
            .with_context(|| format!("cannot listen on {} (agent.statsd.socket)", path.display()))?;
    }
    Ok(())
}
