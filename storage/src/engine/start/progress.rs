//! The progress of the startup, which other threads can observe and cancel.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

/// The progress of opening an engine. Clones share the same state, and `Display` describes it.
#[derive(Clone, Debug, Default)]
pub struct OpenProgress {
    state: Arc<ProgressState>,
}

#[derive(Debug, Default)]
struct ProgressState {
    phase: AtomicU8,
    done: AtomicU64,
    total: AtomicU64,
    cancelled: AtomicBool,
}

/// Names of the phases; those that count bytes end in a colon.
const PHASES: [&str; 3] = ["opening the database", "reading the series", "replaying the write-ahead log:"];

#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Phase {
    Series = 1,
    Wal = 2,
}

impl OpenProgress {
    /// Bytes done and total bytes of the WAL replay, which is the longest phase. Returns (0, 0) before it
    /// starts.
    pub fn bytes(&self) -> (u64, u64) {
        (self.state.done.load(Ordering::Relaxed), self.state.total.load(Ordering::Relaxed))
    }

    /// Makes [`crate::EngineOpener::open`] return [`crate::StorageError::Closed`] soon, if it is still replaying the WAL.
    /// The work so far is kept.
    pub fn cancel(&self) {
        self.state.cancelled.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.state.cancelled.load(Ordering::Relaxed)
    }

    pub(super) fn enter(&self, phase: Phase, total: u64) {
        self.state.done.store(0, Ordering::Relaxed);
        self.state.total.store(total, Ordering::Relaxed);
        self.state.phase.store(phase as u8, Ordering::Relaxed);
    }

    pub(super) fn done(&self, bytes: u64) {
        self.state.done.store(bytes, Ordering::Relaxed);
    }
}

impl fmt::Display for OpenProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = PHASES[usize::from(self.state.phase.load(Ordering::Relaxed))];
        f.write_str(phase)?;
        if !phase.ends_with(':') {
            return Ok(());
        }
        let (done, total) = self.bytes();
        let (unit, name) = if total >= 1_000_000_000 { (1_000_000_000, "GB") } else { (1_000_000, "MB") };
        let tenths = |bytes: u64| (bytes / (unit / 10) / 10, bytes / (unit / 10) % 10);
        let ((a, b), (c, d)) = (tenths(done.min(total)), tenths(total));
        write!(f, " {a}.{b} of {c}.{d} {name}")
    }
}
