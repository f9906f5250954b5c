//! Charges the decoded histograms, exemplars and metadata of a request to the memory pool. They can take many
//! times their size in the request: an empty bucket has one byte there, and a symbol is repeated at each use.

use saturn_model::{MemoryPool, MemoryReservation, OutOfMemory};

/// The pool is shared by all threads, so it is charged in steps of this size.
const STEP_BYTES: usize = 64 << 10;
/// The size of an item in a batch, besides its contents.
const ITEM_BYTES: usize = 64;

/// The memory of one request's decoded items.
#[derive(Default)]
pub(crate) struct DecodedMemory {
    /// `None` if the items are not charged.
    reservation: Option<MemoryReservation>,
    uncharged_bytes: usize,
    shortage: Option<OutOfMemory>,
}

impl DecodedMemory {
    pub(crate) fn charge_to(&mut self, pool: &MemoryPool) {
        self.reservation.get_or_insert_with(|| pool.empty_reservation());
    }

    /// Returns whether an item of this size may be kept.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        self.uncharged_bytes += ITEM_BYTES + bytes;
        if let Some(reservation) = &self.reservation
            && self.shortage.is_none()
            && self.uncharged_bytes >= STEP_BYTES
        {
            self.shortage = reservation.grow(std::mem::take(&mut self.uncharged_bytes)).err();
        }
        self.shortage.is_none()
    }

    /// # Errors
    ///
    /// If an item was left out, so that the request must be rejected as a whole.
    pub(crate) fn check(&self) -> Result<(), OutOfMemory> {
        self.shortage.map_or(Ok(()), Err)
    }
}
