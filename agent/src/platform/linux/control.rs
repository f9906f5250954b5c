//! Signals, the status socket, and the log on standard error.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::ExitCode;

use tokio::io::AsyncWrite;
use tokio::net::UnixListener;
use tokio::signal::unix::{self, SignalKind};

use crate::platform::Signal;

const STATUS_SOCKET: &str = "status";

/// Runs the program. A service is an ordinary process.
pub(crate) fn run(main: fn() -> ExitCode) -> ExitCode {
    main()
}

pub(crate) fn log() -> impl Write {
    io::stderr()
}

pub(crate) struct Signals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    hangup: unix::Signal,
}

impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: unix::signal(SignalKind::terminate())?,
            interrupt: unix::signal(SignalKind::interrupt())?,
            hangup: unix::signal(SignalKind::hangup())?,
        })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::Stop,
            _ = self.interrupt.recv() => Signal::Stop,
            _ = self.hangup.recv() => Signal::Reload,
        }
    }
}

/// A socket in the spool directory, so that `saturn-agent status` needs no port.
pub(crate) struct StatusListener(UnixListener);

impl StatusListener {
    pub(crate) fn bind(spool: &Path) -> io::Result<Self> {
        let path = spool.join(STATUS_SOCKET);
        let _ = std::fs::remove_file(&path);
        UnixListener::bind(path).map(Self)
    }

    pub(crate) async fn accept(&mut self) -> io::Result<impl AsyncWrite + Unpin + use<>> {
        Ok(self.0.accept().await?.0)
    }
}

/// Connects to the agent that runs with this spool directory.
pub(crate) fn connect_status(spool: &Path) -> io::Result<impl Read + use<>> {
    std::os::unix::net::UnixStream::connect(spool.join(STATUS_SOCKET))
}
