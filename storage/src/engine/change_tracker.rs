//! Tracks the earliest timestamp at which a tenant's samples were added or removed since a given read
//! position. The results cache uses this to find how much of a cached result is still valid.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use saturn_model::TenantId;

/// How long changes are tracked.
const HISTORY: Duration = Duration::from_secs(15 * 60);
/// Changes within this duration are recorded as one. Older changes are coalesced within a fraction of their
/// age.
const COALESCE_WITHIN: Duration = Duration::from_millis(100);
const AGE_DIVISOR: u32 = 8;
/// A tenant's changes are coalesced when there are more than this many.
const CHANGES_MAX: usize = 128;

/// The recent changes of all tenants. Read positions are durations since the storage was opened.
#[derive(Debug)]
pub(crate) struct ChangeTracker {
    opened_at: Instant,
    run_id: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Changes before this position are unknown.
    since: Duration,
    tenants: HashMap<TenantId, RecentChanges>,
}

/// A tenant's changes, ascending in both position and timestamp: a change supersedes earlier changes that
/// start at a later timestamp.
#[derive(Debug, Default)]
struct RecentChanges(VecDeque<Change>);

/// One or more coalesced additions or removals of samples.
#[derive(Clone, Copy, Debug)]
struct Change {
    first: Duration,
    last: Duration,
    /// The earliest affected timestamp, in milliseconds.
    from_ms: i64,
}

impl RecentChanges {
    fn add(&mut self, now: Duration, from_ms: i64) {
        while self.0.back().is_some_and(|change| change.from_ms >= from_ms) {
            self.0.pop_back();
        }
        match self.0.back_mut() {
            Some(change) if now - change.first < COALESCE_WITHIN => change.last = now,
            _ => self.0.push_back(Change { first: now, last: now, from_ms }),
        }
        if self.0.len() > CHANGES_MAX {
            self.coalesce(now);
        }
    }

    /// Coalesces adjacent changes. The later change is treated as if it started at the earlier one's
    /// timestamp.
    fn coalesce(&mut self, now: Duration) {
        let mut coalesced: VecDeque<Change> = VecDeque::new();
        for change in self.0.drain(..).filter(|change| now - change.last <= HISTORY) {
            match coalesced.back_mut() {
                Some(older) if change.last - older.first <= (now - change.last) / AGE_DIVISOR => {
                    older.last = change.last;
                }
                _ => coalesced.push_back(change),
            }
        }
        self.0 = coalesced;
    }
}

impl ChangeTracker {
    pub(crate) fn new() -> Self {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let run_id = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        Self { opened_at: Instant::now(), run_id, state: Mutex::default() }
    }

    /// Identifies this run of the storage. Read positions are only valid within one run.
    pub(crate) fn run_id(&self) -> u64 {
        self.run_id
    }

    pub(crate) fn now(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Records that samples of the tenant changed from `from_ms` on. Call this after reads see the change and
    /// before it is acknowledged.
    pub(crate) fn record(&self, tenant: &TenantId, from_ms: i64) {
        self.record_at(self.now(), tenant, from_ms);
    }

    fn record_at(&self, now: Duration, tenant: &TenantId, from_ms: i64) {
        let mut state = self.state.lock();
        // Another thread may have read a later time but taken the lock first.
        match state.tenants.get_mut(tenant) {
            Some(recent) => {
                let now = recent.0.back().map_or(now, |change| now.max(change.last));
                recent.add(now, from_ms);
            }
            None => state.tenants.entry(tenant.clone()).or_default().add(now, from_ms),
        }
    }

    /// Records that samples of any tenant and timestamp may have changed.
    pub(crate) fn invalidate_all(&self) {
        self.state.lock().since = self.now();
    }

    /// The earliest timestamp at which the tenant's samples changed since `position`, or `None` if none did.
    pub(crate) fn since(&self, tenant: &TenantId, position: Duration) -> Option<i64> {
        self.since_at(self.now(), tenant, position)
    }

    fn since_at(&self, now: Duration, tenant: &TenantId, position: Duration) -> Option<i64> {
        let state = self.state.lock();
        if position <= state.since || now.saturating_sub(position) > HISTORY {
            return Some(i64::MIN);
        }
        let recent = state.tenants.get(tenant)?;
        recent.0.iter().find(|change| change.last >= position).map(|change| change.from_ms)
    }

    /// Removes tenants without recent changes.
    pub(crate) fn sweep(&self) {
        let now = self.now();
        let is_recent = |recent: &RecentChanges| {
            recent.0.back().is_some_and(|change| now.saturating_sub(change.last) <= HISTORY)
        };
        self.state.lock().tenants.retain(|_, recent| is_recent(recent));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    #[test]
    fn late_samples_are_reported_until_the_change_expires() {
        let (changes, a) = (ChangeTracker::new(), tenant("a"));
        // Record current samples, and one very old sample.
        for second in 1..2000_u32 {
            let time = if second == 1000 { 5000 } else { i64::from(second) * 1000 };
            changes.record_at(second * SECOND, &a, time);
        }
        let since = |second: u32| changes.since_at(2000 * SECOND, &a, second * SECOND);
        assert_eq!((since(1999), since(1998)), (Some(1_999_000), Some(1_998_000)), "what is new is exact");
        assert!((1_200_000..=1_300_000).contains(&since(1300).expect("samples came")), "{:?}", since(1300));
        assert_eq!((since(2000), changes.since_at(2000 * SECOND, &tenant("b"), 1999 * SECOND)), (None, None));
        assert_eq!(since(1099), Some(i64::MIN), "nobody knows that any more");
        changes.record_at(2000 * SECOND, &a, 5000);
        assert_eq!((since(1200), since(2000)), (Some(5000), Some(5000)));
        assert!(changes.state.lock().tenants[&a].0.len() <= CHANGES_MAX);
    }

    #[test]
    fn changes_before_opening_are_unknown() {
        let (changes, a) = (ChangeTracker::new(), tenant("a"));
        assert_eq!(changes.since(&a, Duration::ZERO), Some(i64::MIN));
        let position = changes.now();
        assert_eq!(changes.since(&a, position), None);
        changes.invalidate_all();
        assert_eq!(changes.since(&a, position), Some(i64::MIN));
    }

    proptest! {
        #[test]
        fn no_change_is_forgotten(
            events in prop::collection::vec((0_u32..3000, 0_i64..1_000_000), 1..600),
            position in 0_u32..900_000,
        ) {
            let (changes, a) = (ChangeTracker::new(), tenant("a"));
            let mut now = 0;
            let mut expected = None;
            for (pause, from_ms) in events {
                now += pause;
                changes.record_at(Duration::from_millis(now.into()), &a, from_ms);
                if now >= position && expected.is_none_or(|expected| from_ms < expected) {
                    expected = Some(from_ms);
                }
            }
            let (now, position) = (Duration::from_millis(now.into()), Duration::from_millis(position.into()));
            let found = changes.since_at(now, &a, position);
            // The tracker may over-report changes, but never under-report them.
            prop_assert!(expected.is_none_or(|expected| found.is_some_and(|found| found <= expected)));
        }
    }
}
