//! The memory pool that all requests of a node share: queries, request bodies, responses, streams and
//! connections.
//!
//! A request reserves memory before it uses it, and releases it on drop. Requests that do not fit are
//! rejected, so that the node does not run out of memory. The limit depends on the memory that the rest of
//! the node holds; the caller sets it.

pub(crate) mod budget;
pub(crate) mod cache;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::format_bytes;

/// Low-priority requests may use at most this many quarters of the pool.
const LOW_PRIORITY_QUARTERS: usize = 3;
/// A reservation is small up to this size, and up to one part in [`SMALL_PART`] of the pool.
const SMALL_BYTES_MAX: usize = 1 << 20;
const SMALL_PART: usize = 64;
/// Small reservations may exceed the limit by one part in this many, so that the large requests of one tenant
/// cannot keep out the ordinary ones of others.
const SMALL_RESERVE_PART: usize = 8;

/// Handle to the memory pool for requests. Clones share the pool.
#[derive(Clone, Debug)]
pub struct MemoryPool {
    shared: Arc<PoolState>,
    /// The number of quarters of the pool that this handle may use.
    quarters: usize,
}

#[derive(Debug)]
struct PoolState {
    bytes_max: AtomicUsize,
    reserved: AtomicUsize,
    rejections: AtomicU64,
}

/// A reservation of memory, which is released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    memory: MemoryPool,
    bytes: AtomicUsize,
}

/// Error for a reservation that does not fit into the memory pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not enough memory on this node: the request needs {} more, but {} of the {} for requests is in use; \
     retry later or send a smaller request (err-saturn-memory-limit)",
    format_bytes(*requested as u64),
    format_bytes(*reserved as u64),
    format_bytes(*bytes_max as u64)
)]
pub struct OutOfMemory {
    /// Bytes that were requested.
    pub requested: usize,
    /// Bytes that all requests have reserved.
    pub reserved: usize,
    /// The limit for all requests together.
    pub bytes_max: usize,
}

impl MemoryPool {
    /// Creates a pool of `bytes_max` bytes for all requests together.
    pub fn new(bytes_max: usize) -> Self {
        let bytes_max = AtomicUsize::new(bytes_max);
        let shared = PoolState { bytes_max, reserved: AtomicUsize::new(0), rejections: AtomicU64::new(0) };
        Self { shared: Arc::new(shared), quarters: 4 }
    }

    /// Creates a pool without a limit, for tools and tests.
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// Returns a handle to the same pool that always leaves a quarter of it to other requests.
    pub fn low_priority(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), quarters: LOW_PRIORITY_QUARTERS }
    }

    /// Returns this handle, or for a critical request one that may use all of the pool.
    pub fn for_request(&self, is_critical: bool) -> Self {
        Self { shared: Arc::clone(&self.shared), quarters: if is_critical { 4 } else { self.quarters } }
    }

    /// Sets the limit. Requests keep what they already hold.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.shared.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// The maximum number of bytes that requests with this handle may reserve together.
    pub fn bytes_max(&self) -> usize {
        self.shared.bytes_max.load(Ordering::Relaxed) / 4 * self.quarters
    }

    /// Bytes that all requests have reserved.
    pub fn reserved(&self) -> usize {
        self.shared.reserved.load(Ordering::Relaxed)
    }

    /// The number of rejected reservations.
    pub fn rejections(&self) -> u64 {
        self.shared.rejections.load(Ordering::Relaxed)
    }

    /// Returns an empty reservation; see [`MemoryReservation::grow`].
    pub fn empty_reservation(&self) -> MemoryReservation {
        MemoryReservation { memory: self.clone(), bytes: AtomicUsize::new(0) }
    }

    /// Reserves `bytes`.
    ///
    /// # Errors
    /// [`OutOfMemory`]
    pub fn reserve(&self, bytes: usize) -> Result<MemoryReservation, OutOfMemory> {
        let reserved = self.empty_reservation();
        reserved.grow(bytes)?;
        Ok(reserved)
    }
}

impl MemoryReservation {
    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// [`OutOfMemory`]: the reservation is unchanged.
    pub fn grow(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let (shared, bytes_max) = (&self.memory.shared, self.memory.bytes_max());
        let whole = shared.bytes_max.load(Ordering::Relaxed);
        let is_small = self.bytes().saturating_add(bytes) <= SMALL_BYTES_MAX.min(whole / SMALL_PART);
        let limit = if is_small { whole.saturating_add(bytes_max / SMALL_RESERVE_PART) } else { bytes_max };
        let within = |reserved: usize| reserved.checked_add(bytes).filter(|reserved| *reserved <= limit);
        match shared.reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, within) {
            Ok(_) => {
                self.bytes.fetch_add(bytes, Ordering::Relaxed);
                Ok(())
            }
            Err(reserved) => {
                shared.rejections.fetch_add(1, Ordering::Relaxed);
                Err(OutOfMemory { requested: bytes, reserved, bytes_max })
            }
        }
    }

    /// Sets the size of the reservation to memory that is already in use, even if that exceeds the limit.
    pub fn resize(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        self.memory.shared.reserved.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Moves the bytes of `other` into this reservation.
    pub fn absorb(&self, other: &Self) {
        self.bytes.fetch_add(other.bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The size of the reservation in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.memory.shared.reserved.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_reservations_are_rejected_and_drop_releases_memory() {
        let memory = MemoryPool::new(100);
        let queries = memory.low_priority();
        let query = queries.reserve(70).expect("fits");
        assert_eq!(query.grow(6), Err(OutOfMemory { requested: 6, reserved: 70, bytes_max: 75 }));
        assert_eq!((query.grow(5), query.bytes()), (Ok(()), 75));
        let body = memory.reserve(25).expect("a quarter is left");
        assert_eq!(
            memory.reserve(2).map(drop),
            Err(OutOfMemory { requested: 2, reserved: 100, bytes_max: 100 })
        );
        drop(query);
        assert_eq!((memory.reserved(), memory.rejections()), (25, 2));
        memory.set_bytes_max(20);
        assert!(body.grow(1).is_err() && memory.reserve(0).is_err());
        let heir = memory.empty_reservation();
        heir.absorb(&body);
        drop(body);
        assert_eq!(memory.reserved(), 25);
        drop(heir);
        assert!(memory.reserve(20).is_ok());
        assert_eq!(memory.reserved(), 0);
    }

    #[test]
    fn small_reservations_fit_beside_large_ones_that_fill_the_pool() {
        let memory = MemoryPool::new(6400);
        let _large = memory.reserve(6400).expect("fits");
        assert!(memory.reserve(101).is_err());
        let small: Vec<_> = std::iter::from_fn(|| memory.reserve(100).ok()).collect();
        assert_eq!((small.len(), memory.reserved()), (8, 7200));
    }

    #[test]
    fn unlimited_pool_never_rejects() {
        let memory = MemoryPool::unlimited();
        assert!(memory.reserve(1 << 40).is_ok());
        assert!(memory.low_priority().reserve(1 << 40).is_ok());
    }
}
