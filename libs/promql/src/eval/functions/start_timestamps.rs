//! Interprets start timestamps: the times at which a counter began to count from zero.
//!
//! Source: `isStartTimestampReset` and `checkStartTimeOverlap` of Prometheus's `functions.go`.

use crate::eval::base::window::WindowSample;

/// Whether the counter restarted between two samples. Unknown (0), impossible, and OpenTelemetry's "unknown"
/// (equal to the sample's time) start timestamps are ignored.
pub(crate) fn started_between(before: WindowSample<'_>, current: WindowSample<'_>) -> bool {
    if current.start == 0 || current.start >= current.timestamp || current.start < before.timestamp {
        return false;
    }
    if current.start > before.timestamp {
        return true;
    }
    // The sample starts exactly at the previous one. That is a delta, unless the previous sample's start is
    // unknown.
    before.start != 0 && before.start < before.timestamp
}

/// Whether a sample's interval overlaps that of the previous sample.
pub(crate) fn starts_overlap(before: WindowSample<'_>, current: WindowSample<'_>) -> bool {
    current.start != 0 && current.start < before.timestamp && current.start != before.start
}
