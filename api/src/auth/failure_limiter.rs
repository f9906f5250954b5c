//! Rate limit for failed authentication attempts.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Number of different wrong credentials that are checked per address or name within [`WINDOW`]. Repeating
/// the same one does not count, so that a program with an old password cannot lock out others behind the same
/// proxy.
const ATTEMPTS_MAX: usize = 20;
const WINDOW: Duration = Duration::from_secs(60);
/// Number of tracked addresses and names above which expired ones are removed. At twice this number, all
/// attempts are rejected.
const TRACKED_MAX: usize = 100_000;

/// Recent failed attempts, by address and by name.
#[derive(Default)]
pub(crate) struct FailureLimiter {
    recent: Mutex<HashMap<String, FailedAttempts>>,
    hasher: RandomState,
}

struct FailedAttempts {
    since: Instant,
    wrong: HashSet<u64>,
}

impl FailureLimiter {
    /// Counts a wrong credential. Returns whether it is new in the current window.
    pub(crate) fn count(&self, subjects: [&str; 2], credential: &[u8]) -> bool {
        let hash = self.hasher.hash_one(credential);
        let mut recent = self.recent.lock();
        if recent.len() >= TRACKED_MAX {
            recent.retain(|_, attempts| attempts.since.elapsed() < WINDOW);
        }
        let is_new = subjects.map(|one| {
            let new = || FailedAttempts { since: Instant::now(), wrong: HashSet::new() };
            let attempts = recent.entry(one.to_owned()).or_insert_with(new);
            if attempts.since.elapsed() >= WINDOW {
                *attempts = new();
            }
            attempts.wrong.len() < ATTEMPTS_MAX && attempts.wrong.insert(hash)
        });
        is_new[0]
    }

    /// Whether the address or the name has too many failed attempts.
    pub(crate) fn is_exceeded(&self, subjects: [&str; 2]) -> bool {
        let recent = self.recent.lock();
        let is_over = |one: &str| {
            let attempts = recent.get(one).filter(|attempts| attempts.since.elapsed() < WINDOW);
            attempts.is_some_and(|attempts| attempts.wrong.len() >= ATTEMPTS_MAX)
        };
        recent.len() >= 2 * TRACKED_MAX || subjects.into_iter().any(is_over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_counted_separately_and_repetitions_are_ignored() {
        let failures = FailureLimiter::default();
        for number in 0..ATTEMPTS_MAX {
            assert!(!failures.is_exceeded(["1.2.3.4", "ann"]));
            let (name, guess) = (format!("user {number}"), format!("guess {number}"));
            assert!(failures.count(["1.2.3.4", &name], guess.as_bytes()));
            assert!(!failures.count(["1.2.3.4", &name], guess.as_bytes()));
        }
        assert!(failures.is_exceeded(["1.2.3.4", "ann"]));
        assert!(!failures.is_exceeded(["1.2.3.5", "ann"]));
        for number in 0..ATTEMPTS_MAX {
            failures.count([&format!("10.0.0.{number}"), "ann"], format!("guess {number}").as_bytes());
        }
        assert!(failures.is_exceeded(["1.2.3.5", "ann"]));
    }
}
