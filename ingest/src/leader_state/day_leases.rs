//! The leases of imports on the days of one tenant (`import/day_lease.rs`).

use std::collections::HashMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// How long a lease lasts without a renewal.
pub(crate) const DURATION: Duration = Duration::from_secs(10);

/// A request of a holder.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum LeaseAction {
    Acquire,
    Renew,
    Release,
}

struct Lease {
    holder: u64,
    until: Instant,
}

/// The leases in one leadership term.
pub(crate) struct DayLeases {
    by_day: HashMap<i64, Lease>,
    /// Before this time, leases of an earlier leader may be running.
    inherited_until: Instant,
    /// The time that this leader has last stored for its successor.
    pub(crate) recorded_ms: Option<i64>,
}

impl DayLeases {
    /// `has_inherited` says whether an earlier leader has recently granted leases.
    pub(crate) fn new(has_inherited: bool, now: Instant) -> Self {
        let inherited_until = if has_inherited { now + DURATION } else { now };
        Self { by_day: HashMap::new(), inherited_until, recorded_ms: None }
    }

    /// Returns whether `holder` has the lease afterwards.
    pub(crate) fn apply(&mut self, action: LeaseAction, day_ms: i64, holder: u64, now: Instant) -> bool {
        self.by_day.retain(|_, lease| now < lease.until);
        let current = self.by_day.get(&day_ms).map(|lease| lease.holder);
        if current.is_some_and(|current| current != holder) {
            return false;
        }

        let may_be_inherited = now < self.inherited_until;
        let is_held = match action {
            LeaseAction::Acquire => !may_be_inherited,
            LeaseAction::Renew => current.is_some() || may_be_inherited,
            LeaseAction::Release => false,
        };
        if is_held {
            self.by_day.insert(day_ms, Lease { holder, until: now + DURATION });
        } else {
            self.by_day.remove(&day_ms);
        }
        is_held
    }
}

#[cfg(test)]
mod tests {
    use super::LeaseAction::{Acquire, Release, Renew};
    use super::*;

    #[test]
    fn a_day_has_one_holder_until_it_releases_the_lease_or_falls_silent() {
        let start = Instant::now();
        let mut leases = DayLeases::new(false, start);
        assert!(leases.apply(Acquire, 0, 1, start));
        assert!(leases.apply(Acquire, 1, 2, start));
        assert!(!leases.apply(Acquire, 0, 3, start));

        leases.apply(Release, 0, 1, start);
        assert!(leases.apply(Acquire, 0, 3, start));
        assert!(!leases.apply(Renew, 1, 2, start + DURATION));
    }

    #[test]
    fn a_new_leader_leaves_days_to_the_holders_of_earlier_leases() {
        let start = Instant::now();
        let mut leases = DayLeases::new(true, start);
        assert!(!leases.apply(Acquire, 0, 2, start));
        assert!(leases.apply(Renew, 0, 1, start + DURATION / 2));

        assert!(!leases.apply(Acquire, 0, 2, start + DURATION));
        assert!(leases.apply(Acquire, 1, 2, start + DURATION));
    }
}
