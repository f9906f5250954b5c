//! The work budget: limits the memory and CPU time that are derived from a tenant's input, such as compiled
//! regular expressions, syntax trees and template output.
//!
//! The server enters a [`WorkBudget`] for each request and each rule evaluation. Parsers charge the current
//! thread's budget through the functions of this module, so that no parser can be reached without one being
//! applied. Outside a budget, all charges succeed: stored data must load whatever the limits are now.
//!
//! A budget that was exceeded stays so. Code that cannot return an error may therefore ignore a failed charge
//! and stop early; the owner of the budget then discards the result.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::LocalKey;

use parking_lot::Mutex;
use regex::Regex;

use crate::memory::{MemoryPool, MemoryReservation, OutOfMemory};
use crate::units::format_bytes;

/// Memory is reserved from the pools in multiples of this size. The first part is free, so that most requests
/// never touch the pools.
const RESERVATION_BYTES: usize = 64 << 10;
/// The bytes of an automaton that a match visits in one step.
const MATCHED_BYTES_PER_STEP: usize = 1 << 10;

thread_local! {
    static BUDGET: RefCell<Option<Arc<WorkBudget>>> = const { RefCell::new(None) };
    static CANCELLED: RefCell<Option<CancelToken>> = const { RefCell::new(None) };
}

/// The limits of a [`WorkBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkLimits {
    /// Maximum memory, in bytes.
    pub bytes_max: usize,
    /// Maximum number of steps. A step takes roughly 50 ns. Unlike time, steps do not depend on the load.
    pub steps_max: u64,
}

/// Error for work that exceeds its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverWork {
    /// The memory limit, in bytes, is exceeded.
    #[error(
        "processing exceeds the memory limit of {} (tenant setting work_memory_max): use smaller input, \
         simpler regular expressions or shorter generated labels and annotations (err-saturn-work-limit)",
        format_bytes(*.0 as u64)
    )]
    Bytes(usize),
    /// The limit of steps is exceeded.
    #[error(
        "processing exceeds the limit of {0} steps (tenant setting work_steps_max): use smaller input, or \
         simpler regular expressions and templates (err-saturn-work-limit)"
    )]
    Steps(u64),
    /// The node or the tenant's share of it has no memory at the moment.
    #[error(transparent)]
    Memory(#[from] OutOfMemory),
    /// Nobody waits for the result any more.
    #[error("processing was canceled")]
    Cancelled,
}

impl OverWork {
    /// The tenant setting that was exceeded. `None` if a retry may succeed.
    pub fn setting(&self) -> Option<&'static str> {
        match self {
            Self::Bytes(_) => Some("work_memory_max"),
            Self::Steps(_) => Some("work_steps_max"),
            Self::Memory(_) | Self::Cancelled => None,
        }
    }
}

/// A compiled regular expression with its costs.
#[derive(Debug, derive_more::Deref)]
pub struct CompiledRegex {
    #[deref]
    pub(crate) regex: Regex,
    /// The size limit within which it compiled.
    pub(crate) size: usize,
    pub(crate) bytes: usize,
    pub(crate) steps: usize,
}

impl CompiledRegex {
    /// The most memory that it uses while it matches, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The steps to charge for a match against `text`.
    pub fn typical_steps(&self, text: &str) -> usize {
        text.len().saturating_mul(self.bytes >> 15) / 16
    }

    /// Checks that one match against `text` cannot take more steps than a whole budget, because a match cannot
    /// be interrupted. At worst, each byte visits the whole automaton. That is rare, so nothing is charged.
    ///
    /// # Errors
    ///
    /// [`OverWork::Steps`], and never for earlier charges.
    pub fn check_match(&self, text: &str) -> Result<(), OverWork> {
        let steps = text.len().saturating_mul(self.size * self.captures_len() / MATCHED_BYTES_PER_STEP);
        BUDGET.with_borrow(|budget| match budget {
            Some(budget) if steps as u64 > budget.limits.steps_max => {
                let error = OverWork::Steps(budget.limits.steps_max);
                budget.exceeded.get_or_init(|| error);
                Err(error)
            }
            _ => Ok(()),
        })
    }
}

/// The memory and steps that one request or rule evaluation has used. Its memory is released on drop.
#[derive(Debug)]
pub struct WorkBudget {
    limits: WorkLimits,
    bytes: AtomicUsize,
    steps: AtomicU64,
    /// `bytes`, plus the memory that does not count against the limit.
    held: AtomicUsize,
    /// The reservations in the node's pool and in the tenant's share of it.
    reservations: [MemoryReservation; 2],
    exceeded: OnceLock<OverWork>,
    /// The regular expressions that have been charged, by pattern. Using one again is free.
    pub(crate) regexes: Mutex<HashMap<String, Arc<CompiledRegex>>>,
}

impl WorkBudget {
    /// Creates a budget that reserves its memory from both pools.
    pub fn new(limits: WorkLimits, pools: [&MemoryPool; 2]) -> Arc<Self> {
        Arc::new(Self {
            limits,
            bytes: AtomicUsize::new(0),
            steps: AtomicU64::new(0),
            held: AtomicUsize::new(0),
            reservations: pools.map(MemoryPool::empty_reservation),
            exceeded: OnceLock::new(),
            regexes: Mutex::default(),
        })
    }

    /// Creates a budget without a memory pool, for tools and tests.
    pub fn standalone(limits: WorkLimits) -> Arc<Self> {
        let pool = MemoryPool::unlimited();
        Self::new(limits, [&pool, &pool])
    }

    /// The budget of the current thread.
    pub fn current() -> Option<Arc<Self>> {
        BUDGET.with_borrow(Clone::clone)
    }

    /// Runs `work` with this budget.
    pub fn enter<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        within(Some(Arc::clone(self)), work)
    }

    /// Runs a future with this budget, on whichever thread polls it.
    pub async fn scope<F: Future>(self: Arc<Self>, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| self.enter(|| future.as_mut().poll(context))).await
    }

    /// The limits of the budget.
    pub fn limits(&self) -> WorkLimits {
        self.limits
    }

    /// The first charge that failed.
    pub fn exceeded(&self) -> Option<OverWork> {
        self.exceeded.get().copied()
    }

    /// Whether the budget has reserved memory from its pools.
    pub fn holds_memory(&self) -> bool {
        self.reservations[0].bytes() > 0
    }

    /// The bytes and the steps that have been charged.
    pub fn used(&self) -> (usize, u64) {
        (self.bytes.load(Ordering::Relaxed), self.steps.load(Ordering::Relaxed))
    }

    fn check_bytes(&self, bytes: usize) -> Result<(), OverWork> {
        let fits = self.bytes.load(Ordering::Relaxed).saturating_add(bytes) <= self.limits.bytes_max;
        if fits { Ok(()) } else { Err(OverWork::Bytes(self.limits.bytes_max)) }
    }

    fn reserve(&self, bytes: usize) -> Result<(), OverWork> {
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let parts = before.saturating_add(bytes) / RESERVATION_BYTES - before / RESERVATION_BYTES;
        if parts > 0 {
            self.reservations
                .iter()
                .try_for_each(|reservation| reservation.grow(parts * RESERVATION_BYTES))?;
        }
        Ok(())
    }
}

/// Sets a thread-local value while `work` runs, also if it panics.
fn with_local<V, T>(
    key: &'static LocalKey<RefCell<Option<V>>>,
    value: Option<V>,
    work: impl FnOnce() -> T,
) -> T {
    struct Restore<V: 'static>(&'static LocalKey<RefCell<Option<V>>>, Option<V>);
    impl<V> Drop for Restore<V> {
        fn drop(&mut self) {
            self.0.set(self.1.take());
        }
    }
    let _restore = Restore(key, key.replace(value));
    work()
}

/// Runs `work` with a budget that [`WorkBudget::current`] returned on another thread.
pub fn within<T>(budget: Option<Arc<WorkBudget>>, work: impl FnOnce() -> T) -> T {
    with_local(&BUDGET, budget, work)
}

/// Runs `work` without a budget. This is for data that was checked when it was stored.
pub fn unmetered<T>(work: impl FnOnce() -> T) -> T {
    within(None, work)
}

/// Cancels work on other threads when it is dropped.
#[derive(Debug, Default)]
pub struct CancelOnDrop(CancelToken);

impl CancelOnDrop {
    /// Returns the handle for a thread that does the work.
    pub fn token(&self) -> CancelToken {
        self.0.clone()
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

/// Tells a thread that its [`CancelOnDrop`] has been dropped.
#[derive(Clone, Debug, Default)]
pub struct CancelToken(Arc<AtomicBool>);

impl CancelToken {
    /// The token of the current thread.
    pub fn current() -> Option<Self> {
        CANCELLED.with_borrow(Clone::clone)
    }

    /// Whether the work has been cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Runs `work`. After the cancellation, its charges fail and [`is_cancelled`] is true.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        with_local(&CANCELLED, Some(self), work)
    }
}

/// Runs `work` so that its charges succeed even if the thread is cancelled. A failed charge fails the whole budget.
pub fn uncancelled<T>(work: impl FnOnce() -> T) -> T {
    with_local(&CANCELLED, None, work)
}

/// Whether the work of this thread has been cancelled.
pub fn is_cancelled() -> bool {
    CANCELLED.with_borrow(|token| token.as_ref().is_some_and(CancelToken::is_cancelled))
}

fn apply(charge: impl FnOnce(&WorkBudget) -> Result<(), OverWork>) -> Result<(), OverWork> {
    BUDGET.with_borrow(|budget| {
        let Some(budget) = budget else { return Ok(()) };
        if let Some(error) = budget.exceeded() {
            return Err(error);
        }
        let outcome = if is_cancelled() { Err(OverWork::Cancelled) } else { charge(budget) };
        outcome.map_err(|error| *budget.exceeded.get_or_init(|| error))
    })
}

/// Checks that the work may continue.
///
/// # Errors
///
/// If the budget has been exceeded, or the work is cancelled.
pub fn check() -> Result<(), OverWork> {
    apply(|_| Ok(()))
}

/// Charges CPU time.
///
/// # Errors
///
/// [`OverWork`]
pub fn charge_steps(steps: usize) -> Result<(), OverWork> {
    apply(|budget| {
        let (steps, steps_max) = (steps as u64, budget.limits.steps_max);
        let total = budget.steps.fetch_add(steps, Ordering::Relaxed).saturating_add(steps);
        if total <= steps_max { Ok(()) } else { Err(OverWork::Steps(steps_max)) }
    })
}

/// Charges memory that is held until the work ends.
///
/// # Errors
///
/// [`OverWork`]
pub fn charge_bytes(bytes: usize) -> Result<(), OverWork> {
    apply(|budget| {
        budget.check_bytes(bytes)?;
        budget.bytes.fetch_add(bytes, Ordering::Relaxed);
        budget.reserve(bytes)
    })
}

/// The memory and steps that were charged for some work.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The memory, in bytes.
    pub bytes: usize,
    steps: usize,
}

impl Cost {
    /// Runs `work`. Its cost is unknown without a budget, and if it could use regular expressions for free.
    pub fn of<T>(work: impl FnOnce() -> T) -> (T, Option<Self>) {
        let budget = WorkBudget::current().filter(|budget| budget.regexes.lock().is_empty());
        let Some(budget) = budget else { return (work(), None) };

        let (bytes_before, steps_before) = budget.used();
        let result = work();
        let (bytes, steps) = budget.used();
        let steps = usize::try_from(steps - steps_before).unwrap_or(usize::MAX);
        (result, Some(Self { bytes: bytes.saturating_sub(bytes_before), steps }))
    }

    /// Charges the cost again, for work whose result is reused.
    ///
    /// # Errors
    ///
    /// [`OverWork`]
    pub fn charge(self) -> Result<(), OverWork> {
        charge_steps(self.steps)?;
        charge_bytes(self.bytes)
    }
}

/// Checks that memory which is needed only for a moment fits into the budget.
///
/// # Errors
///
/// [`OverWork`]
pub fn check_bytes(bytes: usize) -> Result<(), OverWork> {
    apply(|budget| budget.check_bytes(bytes))
}

/// Runs `work`, whose memory is free again when it returns, and refunds that memory.
pub fn temporarily<T>(work: impl FnOnce() -> T) -> T {
    let _refund = Refund::of_following_charges();
    work()
}

/// Refunds the memory that was charged during its life, on whichever threads.
#[derive(Debug)]
pub struct Refund {
    budget: Arc<WorkBudget>,
    bytes: usize,
    regexes: usize,
}

impl Refund {
    /// Returns `None` outside a budget.
    pub fn of_following_charges() -> Option<Self> {
        let budget = WorkBudget::current()?;
        let regexes = budget.regexes.lock().len();
        Some(Self { bytes: budget.used().0, regexes, budget })
    }
}

impl Drop for Refund {
    fn drop(&mut self) {
        // New regular expressions stay in the budget.
        let budget = &self.budget;
        if budget.regexes.lock().len() != self.regexes {
            return;
        }

        let freed = budget.bytes.fetch_min(self.bytes, Ordering::Relaxed).saturating_sub(self.bytes);
        let held = budget.held.fetch_sub(freed, Ordering::Relaxed).saturating_sub(freed);
        for reservation in &budget.reservations {
            reservation.resize(reservation.bytes().min(held - held % RESERVATION_BYTES));
        }
    }
}

/// Reserves memory from the pools only. This is for data whose size another limit bounds.
///
/// # Errors
///
/// If the pools are exhausted.
pub fn reserve_bytes(bytes: usize) -> Result<(), OverWork> {
    apply(|budget| budget.reserve(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: WorkLimits = WorkLimits { bytes_max: 1 << 20, steps_max: 100 };

    #[test]
    fn exceeded_budget_fails_all_later_charges_except_unmetered_ones() {
        let budget = WorkBudget::standalone(LIMITS);
        budget.enter(|| {
            assert_eq!(charge_steps(100), Ok(()));
            assert_eq!(charge_steps(1), Err(OverWork::Steps(100)));
            assert_eq!(charge_bytes(1), Err(OverWork::Steps(100)));
            assert_eq!(unmetered(|| charge_bytes(usize::MAX)), Ok(()));
            assert!(check().is_err());
        });
        assert_eq!((budget.exceeded(), check()), (Some(OverWork::Steps(100)), Ok(())));
    }

    #[test]
    fn memory_is_reserved_from_both_pools_until_the_budget_is_dropped() {
        let (node, tenant) = (MemoryPool::new(4 << 20), MemoryPool::new(512 << 10));
        let budget = WorkBudget::new(LIMITS, [&node, &tenant]);
        assert_eq!(budget.enter(|| charge_bytes(256 << 10)), Ok(()));
        assert_eq!((node.reserved(), tenant.reserved()), (256 << 10, 256 << 10));
        assert!(matches!(budget.enter(|| charge_bytes(512 << 10)), Err(OverWork::Memory(_))));
        drop(budget);
        assert_eq!((node.reserved(), tenant.reserved()), (0, 0));
    }

    #[test]
    fn cancelled_work_fails_its_next_charge() {
        let cancel = CancelOnDrop::default();
        cancel.token().run(|| {
            WorkBudget::standalone(LIMITS).enter(|| {
                assert_eq!(charge_steps(1), Ok(()));
                drop(cancel);
                assert_eq!(charge_steps(1), Err(OverWork::Cancelled));
            });
        });
    }
}
