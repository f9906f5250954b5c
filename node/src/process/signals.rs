//! The signals that stop the process.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGINT and SIGTERM.
pub(crate) struct StopSignals([Signal; 2]);

impl StopSignals {
    /// Installs the handlers. From then on, these signals do not kill the process.
    pub(crate) fn install() -> Self {
        let install = |kind| signal(kind).expect("signal handlers can be installed at start");
        Self([SignalKind::interrupt(), SignalKind::terminate()].map(install))
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}
