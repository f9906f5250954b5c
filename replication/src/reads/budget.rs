//! Charges the samples of one selection to the query's budget while replicas send them, and stops the
//! replicas when the query needs no more.
//!
//! For each shard, only the replica that has sent the most samples counts. The merged result cannot be
//! smaller than that, so a query is rejected only if it really exceeds the budget.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use saturn_model::{Footprint, OverBudget, SampleBudget, SeriesColumns, ShardId};
use tokio::sync::mpsc;

use crate::{PeerError, Replies};

/// Tracks the samples and memory of one selection against the query's budget.
#[derive(Debug)]
pub struct BudgetTracker {
    budget: Arc<SampleBudget>,
    /// The largest response so far for each shard.
    by_shard: Mutex<HashMap<ShardId, Footprint>>,
    /// The error for replicas that are still sending, once the read has stopped.
    stopped: OnceLock<PeerError>,
}

/// Stops the replicas that are still sending when it is dropped.
pub(crate) struct StopOnDrop(pub(crate) Arc<BudgetTracker>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Receives a replica's responses, shard by shard.
#[derive(Clone, Debug)]
pub struct SelectSink {
    budget_tracker: Arc<BudgetTracker>,
    replies: mpsc::Sender<Replies<Vec<SeriesColumns>>>,
}

impl BudgetTracker {
    pub(crate) fn new(budget: Arc<SampleBudget>) -> Self {
        Self { budget, by_shard: Mutex::default(), stopped: OnceLock::new() }
    }

    /// Charges the budget for a shard's response that has grown to this size.
    pub(crate) fn charge(&self, shard: ShardId, footprint: Footprint) -> Result<(), OverBudget> {
        let mut by_shard = self.by_shard.lock();
        let held = by_shard.entry(shard).or_default();
        let more = Footprint {
            samples: footprint.samples.saturating_sub(held.samples),
            bytes: footprint.bytes.saturating_sub(held.bytes),
        };
        *held += more;
        self.budget.grow(more)
    }

    /// Signals that the read needs no more data.
    pub(crate) fn stop(&self) {
        self.stopped.get_or_init(|| PeerError::Timeout);
    }
}

impl SelectSink {
    pub(crate) fn new(
        budget_tracker: Arc<BudgetTracker>,
        replies: mpsc::Sender<Replies<Vec<SeriesColumns>>>,
    ) -> Self {
        Self { budget_tracker, replies }
    }

    /// Charges the current size of a shard's response. Call it as the response grows.
    ///
    /// # Errors
    ///
    /// [`PeerError::OverBudget`] if the query may not hold that much, and [`PeerError::Timeout`] if the query
    /// has ended. In both cases the caller must stop reading and drop its data.
    pub fn charge(&self, shard: ShardId, footprint: Footprint) -> Result<(), PeerError> {
        let stopped = &self.budget_tracker.stopped;
        if let Some(error) = stopped.get() {
            return Err(error.clone());
        }
        // All replicas report the same cause, because any of their errors may reach the caller first.
        let stop = |over| stopped.get_or_init(|| PeerError::OverBudget(over)).clone();
        self.budget_tracker.charge(shard, footprint).map_err(stop)
    }

    /// Delivers the responses of complete shards.
    pub async fn reply(&self, replies: Replies<Vec<SeriesColumns>>) {
        // The receiver is dropped once the read has enough responses.
        let _ = self.replies.send(replies).await;
    }

    /// As [`SelectSink::reply`], from a thread that may block.
    pub fn reply_blocking(&self, replies: Replies<Vec<SeriesColumns>>) {
        let _ = self.replies.blocking_send(replies);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use saturn_model::MemoryPool;

    fn held(samples: usize) -> Footprint {
        Footprint { samples, bytes: 0 }
    }

    #[test]
    fn replicas_count_once_and_exceeding_the_budget_stops_all() {
        let budget = Arc::new(SampleBudget::new(10, usize::MAX, &MemoryPool::unlimited()));
        let budget_tracker = Arc::new(BudgetTracker::new(Arc::clone(&budget)));
        let (replies, _listening) = mpsc::channel(1);
        let (one, other) = (
            SelectSink::new(Arc::clone(&budget_tracker), replies.clone()),
            SelectSink::new(budget_tracker, replies),
        );
        for (shard, samples) in [(0, 3), (1, 4)] {
            assert_eq!(one.charge(ShardId(shard), held(samples)), Ok(()));
            assert_eq!(other.charge(ShardId(shard), held(samples - 1)), Ok(()));
        }
        assert_eq!(budget.held(), 7);
        assert_eq!(one.charge(ShardId(1), held(7)), Ok(()));
        let over = OverBudget::Samples { samples_max: 10 };
        assert_eq!(one.charge(ShardId(2), held(1)), Err(PeerError::OverBudget(over)));
        assert_eq!(other.charge(ShardId(0), held(1)), Err(PeerError::OverBudget(over)));
    }
}
