//! Runs small reads on the async thread of their request, because waking another thread takes longer than they do.
//!
//! Nobody knows beforehand whether a read is small, so it is attempted. It gives up before it would wait for a disk or
//! the network, and when its time is over. The caller then repeats it on a blocking thread. An attempt must therefore
//! change nothing but caches, and must not store in them what it has left incomplete.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

/// The longest time for which an attempt delays the other tasks of its thread.
const DURATION_MAX: Duration = Duration::from_millis(2);
/// The clock is read at one in this many checks.
const CHECKS_PER_CLOCK: u32 = 8;

#[derive(Clone, Copy)]
enum State {
    Outside,
    Running { until: Instant, checks: u32 },
    GivenUp,
}

thread_local! {
    static STATE: Cell<State> = const { Cell::new(State::Outside) };
}

/// Attempts `read`. Returns `None` if it has given up or panicked.
pub fn attempt<T>(read: impl FnOnce() -> T) -> Option<T> {
    let outer = STATE.replace(State::Running { until: Instant::now() + DURATION_MAX, checks: 0 });
    let result = catch_unwind(AssertUnwindSafe(read)).ok();
    let has_finished = matches!(STATE.replace(outer), State::Running { .. });
    result.filter(|_| has_finished)
}

/// Whether this thread is in an attempt.
pub fn is_attempt() -> bool {
    !matches!(STATE.get(), State::Outside)
}

/// Whether this thread may wait or take long. If not, its attempt has given up.
pub fn may_block() -> bool {
    if is_attempt() {
        STATE.set(State::GivenUp);
    }
    !is_attempt()
}

/// Whether the attempt of this thread must end. Loops call this for each item.
pub fn has_given_up() -> bool {
    match STATE.get() {
        State::Outside => false,
        State::GivenUp => true,
        State::Running { until, checks } => {
            let is_over = (checks + 1).is_multiple_of(CHECKS_PER_CLOCK) && Instant::now() >= until;
            STATE.set(if is_over { State::GivenUp } else { State::Running { until, checks: checks + 1 } });
            is_over
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_attempt_that_never_gave_up_has_a_result() {
        assert_eq!(attempt(is_attempt), Some(true));
        assert_eq!(attempt(may_block), None);
        assert_eq!(attempt(|| while !has_given_up() {}), None);
        assert_eq!(attempt(|| assert!(!is_attempt())), None);
        assert!(may_block() && !has_given_up());
    }
}
