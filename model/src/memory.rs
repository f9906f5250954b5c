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

/// Low-priority requests may use at most this many quarters of the pool.
const PARTS_WHERE_OTHERS_COME_FIRST: usize = 3;

/// Handle to the memory pool for requests. Clones share the pool.
#[derive(Clone, Debug)]
pub struct Memory {
    shared: Arc<Shared>,
    /// The number of quarters of the pool that this handle may use.
    parts: usize,
}

#[derive(Debug)]
struct Shared {
    bytes_max: AtomicUsize,
    taken: AtomicUsize,
    refused: AtomicU64,
}

/// A reservation of memory, which is released on drop.
#[derive(Debug)]
pub struct TakenMemory {
    memory: Memory,
    bytes: AtomicUsize,
}

/// Error for a reservation that does not fit into the memory pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node is short of memory: requests hold {} MiB of the {} MiB for all requests, and this one \
     needs {} KiB more; request less, or try again later",
    taken >> 20,
    bytes_max >> 20,
    wanted.div_ceil(1024)
)]
pub struct OutOfMemory {
    /// Bytes that were requested.
    pub wanted: usize,
    /// Bytes that all requests have reserved.
    pub taken: usize,
    /// The limit for all requests together.
    pub bytes_max: usize,
}

impl Memory {
    /// Creates a pool of `bytes_max` bytes for all requests together.
    pub fn new(bytes_max: usize) -> Self {
        let bytes_max = AtomicUsize::new(bytes_max);
        let shared = Shared { bytes_max, taken: AtomicUsize::new(0), refused: AtomicU64::new(0) };
        Self { shared: Arc::new(shared), parts: 4 }
    }

    /// Creates a pool without a limit, for tools and tests.
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// Returns a handle to the same pool that always leaves a quarter of it to other requests.
    pub fn where_others_come_first(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), parts: PARTS_WHERE_OTHERS_COME_FIRST }
    }

    /// Sets the limit. Requests keep what they already hold.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.shared.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// The maximum number of bytes that requests with this handle may reserve together.
    pub fn bytes_max(&self) -> usize {
        self.shared.bytes_max.load(Ordering::Relaxed) / 4 * self.parts
    }

    /// Bytes that all requests have reserved.
    pub fn taken(&self) -> usize {
        self.shared.taken.load(Ordering::Relaxed)
    }

    /// The number of rejected reservations.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Ordering::Relaxed)
    }

    /// Returns an empty reservation; see [`MemoryReservation::grow`].
    pub fn take_nothing(&self) -> TakenMemory {
        TakenMemory { memory: self.clone(), bytes: AtomicUsize::new(0) }
    }

    /// Reserves `bytes`.
    ///
    /// # Errors
    /// [`OutOfMemory`]
    pub fn take(&self, bytes: usize) -> Result<TakenMemory, OutOfMemory> {
        let taken = self.take_nothing();
        taken.grow(bytes)?;
        Ok(taken)
    }
}

impl TakenMemory {
    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// [`OutOfMemory`]: the reservation is unchanged.
    pub fn grow(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let (shared, bytes_max) = (&self.memory.shared, self.memory.bytes_max());
        let within = |taken: usize| taken.checked_add(bytes).filter(|taken| *taken <= bytes_max);
        match shared.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, within) {
            Ok(_) => {
                self.bytes.fetch_add(bytes, Ordering::Relaxed);
                Ok(())
            }
            Err(taken) => {
                shared.refused.fetch_add(1, Ordering::Relaxed);
                Err(OutOfMemory { wanted: bytes, taken, bytes_max })
            }
        }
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

impl Drop for TakenMemory {
    fn drop(&mut self) {
        self.memory.shared.taken.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_refused_and_what_is_dropped_is_free() {
        let memory = Memory::new(100);
        let queries = memory.where_others_come_first();
        let query = queries.take(70).expect("fits");
        assert_eq!(query.grow(6), Err(OutOfMemory { wanted: 6, taken: 70, bytes_max: 75 }));
        assert_eq!((query.grow(5), query.bytes()), (Ok(()), 75));
        let body = memory.take(25).expect("a quarter is left");
        assert_eq!(memory.take(1).map(drop), Err(OutOfMemory { wanted: 1, taken: 100, bytes_max: 100 }));
        drop(query);
        assert_eq!((memory.taken(), memory.refused()), (25, 2));
        memory.set_bytes_max(20);
        assert!(body.grow(1).is_err() && memory.take(0).is_err());
        let heir = memory.take_nothing();
        heir.absorb(&body);
        drop(body);
        assert_eq!(memory.taken(), 25);
        drop(heir);
        assert!(memory.take(20).is_ok());
        assert_eq!(memory.taken(), 0);
    }

    #[test]
    fn who_has_no_limit_is_never_refused() {
        let memory = Memory::unlimited();
        assert!(memory.take(1 << 40).is_ok());
        assert!(memory.where_others_come_first().take(1 << 40).is_ok());
    }
}
