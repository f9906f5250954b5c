//! Adapts the size of batches to the rate at which they are stored.
//!
//! The consumer neither polls nor commits while it stores a batch. If a rate limit made that last too long, it would be
//! removed from its group, and read the same records again and again.

use std::time::Duration;

use super::client::FETCH_BYTES_MAX;

/// The time in which a batch should be stored. It is far above the latency of slow disks, against which smaller batches
/// would not help.
const TARGET: Duration = Duration::from_secs(10);
const INITIAL_BYTES: usize = 4 << 10;

pub(super) struct BatchSize(usize);

impl Default for BatchSize {
    fn default() -> Self {
        Self(INITIAL_BYTES)
    }
}

impl BatchSize {
    /// A batch ends with the record that reaches this size.
    pub(super) fn bytes(&self) -> usize {
        self.0
    }

    /// Records how long a batch has taken.
    pub(super) fn adjust(&mut self, bytes: usize, took: Duration) {
        if took > TARGET {
            let in_time = bytes as u128 * TARGET.as_millis() / took.as_millis();
            self.0 = (in_time as usize).clamp(1, FETCH_BYTES_MAX);
        } else if bytes >= self.0 {
            self.0 = (2 * bytes).min(FETCH_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_follow_the_rate_at_which_they_are_stored() {
        let mut size = BatchSize::default();
        let mut store = |bytes_per_second: u64| {
            let took = Duration::from_micros(size.bytes() as u64 * 1_000_000 / bytes_per_second);
            size.adjust(size.bytes(), took);
            took
        };

        let fast = Vec::from_iter((0..12).map(|_| store(FETCH_BYTES_MAX as u64)));
        assert_eq!(fast[11], Duration::from_secs(1));

        store(1000);
        assert!((0..20).all(|_| store(1000) <= 2 * TARGET));
    }
}
