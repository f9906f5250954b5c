//! Signals that wake and stop the engine's background threads.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// After a failed flush the thread waits this long.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Wakes the flush thread.
#[derive(Debug, Default)]
pub(crate) struct FlushSignal {
    state: Mutex<SignalState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct SignalState {
    requested: bool,
    stopping: bool,
}

#[derive(PartialEq)]
pub(crate) enum Wake {
    Flush,
    Stop,
}

impl FlushSignal {
    /// Requests a flush.
    pub(crate) fn request(&self) {
        let mut state = self.state.lock();
        if !state.requested {
            state.requested = true;
            self.changed.notify_one();
        }
    }

    pub(crate) fn clear(&self) {
        self.state.lock().requested = false;
    }

    /// Whether a flush or a stop has been requested.
    pub(crate) fn is_requested(&self) -> bool {
        let state = self.state.lock();
        state.requested || state.stopping
    }

    /// Requests that the thread stops.
    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.changed.notify_one();
    }

    pub(crate) fn wait(&self, at_most: Duration) -> Wake {
        let mut state = self.state.lock();
        let until = Instant::now() + at_most;
        self.changed.wait_while_until(&mut state, |state| !state.requested && !state.stopping, until);
        state.requested = false;
        if state.stopping { Wake::Stop } else { Wake::Flush }
    }

    pub(crate) fn wait_to_retry(&self) {
        let mut state = self.state.lock();
        let until = Instant::now() + RETRY_AFTER;
        self.changed.wait_while_until(&mut state, |state| !state.stopping, until);
    }
}

/// Stops the maintenance, sweep and scrub threads, and interrupts a flush.
#[derive(Debug, Default)]
pub(crate) struct StopSignal {
    stopping: Mutex<bool>,
    changed: Condvar,
}

impl StopSignal {
    /// Requests that the threads stop.
    pub(crate) fn stop(&self) {
        *self.stopping.lock() = true;
        self.changed.notify_all();
    }

    /// Whether a stop has been requested.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.lock()
    }

    /// Waits for a stop request, at most for `at_most`. Returns whether the thread must stop.
    pub(crate) fn wait(&self, at_most: Duration) -> bool {
        let mut stopping = self.stopping.lock();
        let until = Instant::now() + at_most;
        self.changed.wait_while_until(&mut stopping, |stopping| !*stopping, until);
        *stopping
    }
}
