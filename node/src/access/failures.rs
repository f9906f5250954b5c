//! Rate limit for failed authentication attempts.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Number of different wrong credentials that are checked per address or name within [`WINDOW`]. Repeating
/// the same one does not count, so that a program with an old password cannot lock out others behind the same
/// proxy.
const GUESSES_MAX: usize = 20;
const WINDOW: Duration = Duration::from_secs(60);
/// Number of tracked addresses and names above which expired ones are removed. At twice this number, all
/// attempts are rejected.
const REMEMBERED_MAX: usize = 100_000;

/// Recent failed attempts, by address and by name.
#[derive(Default)]
pub(super) struct Failures {
    recent: Mutex<HashMap<String, Guesses>>,
    hasher: RandomState,
}

struct Guesses {
    since: Instant,
    wrong: HashSet<u64>,
}

impl Failures {
    /// Counts a wrong credential. Returns whether it is new in the current window.
    pub(super) fn count(&self, whose: [&str; 2], credential: &[u8]) -> bool {
        let hash = self.hasher.hash_one(credential);
        let mut recent = self.recent.lock();
        if recent.len() >= REMEMBERED_MAX {
            recent.retain(|_, guesses| guesses.since.elapsed() < WINDOW);
        }
        let is_new = whose.map(|one| {
            let new = || Guesses { since: Instant::now(), wrong: HashSet::new() };
            let guesses = recent.entry(one.to_owned()).or_insert_with(new);
            if guesses.since.elapsed() >= WINDOW {
                *guesses = new();
            }
            guesses.wrong.len() < GUESSES_MAX && guesses.wrong.insert(hash)
        });
        is_new[0]
    }

    /// Whether the address or the name has too many failed attempts.
    pub(super) fn are_too_many(&self, whose: [&str; 2]) -> bool {
        let recent = self.recent.lock();
        let is_over = |one: &str| {
            let guesses = recent.get(one).filter(|guesses| guesses.since.elapsed() < WINDOW);
            guesses.is_some_and(|guesses| guesses.wrong.len() >= GUESSES_MAX)
        };
        recent.len() >= 2 * REMEMBERED_MAX || whose.into_iter().any(is_over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_and_a_name_are_counted_apart_and_a_repetition_is_no_guess() {
        let failures = Failures::default();
        for number in 0..GUESSES_MAX {
            assert!(!failures.are_too_many(["1.2.3.4", "ann"]));
            let (name, guess) = (format!("user {number}"), format!("guess {number}"));
            assert!(failures.count(["1.2.3.4", &name], guess.as_bytes()));
            assert!(!failures.count(["1.2.3.4", &name], guess.as_bytes()));
        }
        assert!(failures.are_too_many(["1.2.3.4", "ann"]));
        assert!(!failures.are_too_many(["1.2.3.5", "ann"]));
        for number in 0..GUESSES_MAX {
            failures.count([&format!("10.0.0.{number}"), "ann"], format!("guess {number}").as_bytes());
        }
        assert!(failures.are_too_many(["1.2.3.5", "ann"]));
    }
}
