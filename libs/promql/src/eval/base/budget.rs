//! Limits the samples and the memory that a query holds at one time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use saturn_model::{Footprint, MemoryPool, MemoryReservation};

use crate::error::EvalError;
use crate::eval::base::params::EvalParams;

/// The budget of one query on one node. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Budget(Arc<Usage>);

#[derive(Debug)]
struct Usage {
    limit: Footprint,
    samples: AtomicUsize,
    bytes: AtomicUsize,
    peak_samples: AtomicUsize,
    memory: MemoryPool,
}

/// A part of a [`Budget`], which is released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Budget,
    held: Footprint,
    memory: MemoryReservation,
}

impl Budget {
    pub(crate) fn new(params: &EvalParams, memory: MemoryPool) -> Self {
        Self(Arc::new(Usage {
            limit: Footprint { samples: params.samples_max, bytes: params.bytes_max },
            samples: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            peak_samples: AtomicUsize::new(0),
            memory,
        }))
    }

    /// The largest number of samples that were held at one time.
    pub(crate) fn peak(&self) -> usize {
        self.0.peak_samples.load(Ordering::Relaxed)
    }

    /// The node's memory, for buffers whose size does not depend on the query.
    pub(crate) fn memory(&self) -> &MemoryPool {
        &self.0.memory
    }

    /// Returns an empty reservation.
    pub(crate) fn reservation(&self) -> Reservation {
        let memory = self.0.memory.empty_reservation();
        Reservation { budget: self.clone(), held: Footprint::default(), memory }
    }

    /// Checks that this many samples fit beside the reserved ones.
    pub(crate) fn check(&self, samples: usize) -> Result<(), EvalError> {
        let total = self.0.samples.load(Ordering::Relaxed).saturating_add(samples);
        if total > self.0.limit.samples {
            return Err(self.exceeded());
        }

        if total > self.peak() {
            self.0.peak_samples.fetch_max(total, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Checks that this many bytes fit beside the reserved ones.
    pub(crate) fn check_bytes(&self, bytes: usize) -> Result<(), EvalError> {
        let bytes_max = self.0.limit.bytes;
        if self.0.bytes.load(Ordering::Relaxed).saturating_add(bytes) > bytes_max {
            return Err(EvalError::TooManyBytes { limit: bytes_max, part: None });
        }
        Ok(())
    }

    /// Checks that a result could fit if nothing else were reserved, by this query or by others.
    pub(crate) fn check_alone(&self, result: Footprint) -> Result<(), EvalError> {
        let Usage { limit, memory, .. } = &*self.0;
        if result.samples > limit.samples {
            return Err(self.exceeded());
        }
        if result.bytes > limit.bytes {
            return Err(EvalError::TooManyBytes { limit: limit.bytes, part: None });
        }
        if result.bytes > memory.bytes_max() {
            // The pool counts and describes the rejection.
            memory.reserve(result.bytes)?;
        }
        Ok(())
    }

    /// The error for a query that exceeds its limit of samples.
    fn exceeded(&self) -> EvalError {
        EvalError::TooManySamples { limit: self.0.limit.samples, part: None }
    }
}

impl Reservation {
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn held(&self) -> Footprint {
        self.held
    }

    /// Grows or shrinks the reservation. After an error, it is unchanged.
    pub(crate) fn resize(&mut self, wanted: Footprint) -> Result<(), EvalError> {
        if wanted.samples > self.held.samples {
            self.budget.check(wanted.samples - self.held.samples)?;
        }

        if wanted.bytes > self.held.bytes {
            let more = wanted.bytes - self.held.bytes;
            self.budget.check_bytes(more)?;
            self.memory.grow(more)?;
        } else {
            self.memory.resize(wanted.bytes);
        }

        self.record(wanted);
        Ok(())
    }

    fn record(&mut self, held: Footprint) {
        let usage = &self.budget.0;
        usage.samples.fetch_add(held.samples.wrapping_sub(self.held.samples), Ordering::Relaxed);
        usage.bytes.fetch_add(held.bytes.wrapping_sub(self.held.bytes), Ordering::Relaxed);
        self.held = held;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.record(Footprint::default());
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::TimestampMs;

    use super::*;

    #[test]
    fn reservations_share_the_limits_until_they_are_dropped() {
        let params = EvalParams { samples_max: 10, bytes_max: 100, ..EvalParams::instant(TimestampMs(0)) };
        let memory = MemoryPool::unlimited();
        let budget = Budget::new(&params, memory.clone());
        let mut first = budget.reservation();
        let mut second = budget.reservation();
        first.resize(Footprint { samples: 8, bytes: 60 }).unwrap();

        let samples = second.resize(Footprint { samples: 3, bytes: 0 });
        assert!(matches!(samples, Err(EvalError::TooManySamples { limit: 10, .. })));
        let bytes = second.resize(Footprint { samples: 0, bytes: 41 });
        assert!(bytes.unwrap_err().to_string().contains("query_memory_max"));

        drop(first);
        second.resize(Footprint { samples: 10, bytes: 100 }).unwrap();
        second.resize(Footprint { samples: 1, bytes: 7 }).unwrap();
        assert_eq!((budget.peak(), memory.reserved()), (10, 7));
    }
}
