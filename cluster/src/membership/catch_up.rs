//! Tracks whether this node is catching up, meaning that it may lack writes that a quorum has acknowledged.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_model::ShardId;
use saturn_proto::peer::shard_checksums_reply::Progress;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::runtime::intervals::Intervals;

/// Records that this node has missed writes, and wakes the repairer.
#[derive(Debug, Default)]
pub(crate) struct CatchUpState {
    /// The time since which the node may lack writes, and when it last learned of missed ones.
    missed: Mutex<Option<(i64, Instant)>>,
    /// When a repair was last requested without evidence of missed writes.
    requested: Mutex<Option<Instant>>,
    /// The shards in which the missed writes may have been on replicas that lost them.
    unconfirmed: Mutex<BTreeSet<ShardId>>,
    pub(crate) wake: Notify,
    gauge: Gauge,
}

impl CatchUpState {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let catch_up = Self::default();
        let help = "1 while this node is catching up on missed writes from the other replicas";
        registry.register("saturn_node_behind", help, catch_up.gauge.clone());
        catch_up
    }

    /// Records that this node may have missed writes until now.
    pub(crate) fn record_missed(&self, now_ms: i64) {
        let mut missed = self.missed.lock();
        let since_ms = missed.map_or(now_ms, |(since_ms, _)| since_ms);
        *missed = Some((since_ms, Instant::now()));
        self.gauge.set(1);
        self.wake.notify_one();
    }

    /// Requests a repair, because this node may have missed writes that no coordinator will report.
    pub(crate) fn request_repair(&self) {
        *self.requested.lock() = Some(Instant::now());
        self.wake.notify_one();
    }

    /// Returns the time since which this node may lack writes.
    pub(crate) fn since_ms(&self) -> Option<i64> {
        self.missed.lock().map(|(since_ms, _)| since_ms)
    }

    /// Records a comparison with all other replicas of a shard, and whether enough of them were intact.
    pub(crate) fn record_comparison(&self, shard: ShardId, were_enough_intact: bool) {
        if were_enough_intact {
            self.unconfirmed.lock().remove(&shard);
        } else if self.since_ms().is_some() {
            self.unconfirmed.lock().insert(shard);
        }
    }

    /// Whether this node has the writes of a shard that were acknowledged without it.
    pub(crate) fn progress(&self, shard: ShardId) -> Progress {
        match self.since_ms() {
            Some(_) => Progress::CatchingUp,
            None if self.unconfirmed.lock().contains(&shard) => Progress::Unconfirmed,
            None => Progress::Current,
        }
    }

    /// Waits until the missed writes have settled. If this node misses writes all the time, they never do; so the
    /// wait is limited to twice that time.
    pub(crate) async fn wait_until_settled(&self) {
        let settle_time = Intervals::get().write_settle;
        let last = || self.missed.lock().map(|(_, last)| last).max(*self.requested.lock());
        let settled = async {
            while let Some(last) = last().filter(|last| last.elapsed() < settle_time) {
                tokio::time::sleep_until(last + settle_time).await;
            }
        };
        _ = tokio::time::timeout(2 * settle_time, settled).await;
    }

    /// Records that all writes missed before `until` have been repaired.
    pub(crate) fn caught_up(&self, until: Instant) {
        let mut missed = self.missed.lock();
        if missed.is_some_and(|(_, last)| last <= until) {
            *missed = None;
            self.gauge.set(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repair_waits_for_the_last_missed_write() {
        let (catch_up, began) = (Arc::new(CatchUpState::default()), Instant::now());
        let missed_until = |seconds: u64| {
            let catch_up = Arc::clone(&catch_up);
            async move {
                for _ in 0..seconds {
                    catch_up.record_missed(0);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        };
        tokio::join!(missed_until(4), catch_up.wait_until_settled());
        assert_eq!(began.elapsed(), Duration::from_secs(3) + Intervals::get().write_settle);
        catch_up.caught_up(Instant::now() - Intervals::get().write_settle);
        assert_eq!(catch_up.since_ms(), None, "one comparison is enough");

        let began = Instant::now();
        tokio::select! {
            biased;
            () = missed_until(60) => panic!("it waits for ever"),
            () = catch_up.wait_until_settled() => assert_eq!(began.elapsed(), 2 * Intervals::get().write_settle),
        }
    }
}
