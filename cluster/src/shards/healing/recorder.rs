//! Removes the series that the storage cannot read, and commits this node's pending losses to the shards' records.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use saturn_model::ShardId;
use saturn_ring::{Epoch, MissingChange, MissingRange, TimeRanges};
use saturn_storage::{Engine, Loss, Salvage};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::joining::salvage::is_replicated;
use crate::membership::data_dir::DataDir;
use crate::metadata::leader_client::LeaderClient;
use crate::runtime::clock::Clock;
use crate::runtime::files::remove;
use crate::shards::healing::state::HealingState;

/// Interval between checks for new damage and losses.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// Pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// After a failed salvage, the next one also waits this many times its duration, to spare the disk.
const SALVAGE_PAUSE_FACTOR: u32 = 10;
/// Number of shards that commit concurrently.
const COMMITS_AT_ONCE: usize = 64;
/// Timeout for the commits of all shards.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Above this disk usage, damaged files are not kept.
const KEEP_BELOW_PERCENT: u64 = 90;

pub(crate) struct LossRecorder {
    pub(crate) state: Arc<HealingState>,
    pub(crate) leader_client: LeaderClient,
    pub(crate) engine: Engine,
    pub(crate) data: DataDir,
    pub(crate) clock: Arc<Clock>,
    /// The latest pending loss for which a commit was attempted. If it is still pending, it is filled as it is.
    pub(crate) attempted: watch::Sender<Epoch>,
}

fn report_unreadable(damage: &str, data: &DataDir) {
    tracing::error!(damage, remedy = %data.needs_salvage(), "stored samples are unreadable");
}

impl LossRecorder {
    /// Never returns.
    pub(crate) async fn run(self) {
        let losses = &self.state.losses;
        let mut retry_at = Instant::now();
        let mut salvage_at = Instant::now();
        let mut has_named_remedy = false;
        loop {
            // A replica restarts to rebuild its database instead.
            if !has_named_remedy
                && let Some(damage) = self.engine.database_damage().filter(|_| self.is_only_copy())
            {
                report_unreadable(&damage, &self.data);
                has_named_remedy = true;
            }

            let is_new = losses.affects_all_shards() || losses.additions() > *self.attempted.borrow();
            let is_due = Instant::now() >= retry_at;

            let mut outcome = Ok(());
            if is_due && Instant::now() >= salvage_at && self.engine.has_damaged_segments() {
                let began = Instant::now();
                outcome = self.salvage().await;
                if outcome.is_err() {
                    salvage_at = Instant::now() + began.elapsed() * SALVAGE_PAUSE_FACTOR;
                }
            }
            if is_new || is_due && losses.has_pending() {
                outcome = self.commit_pending().await.and(outcome);
            }
            if is_due {
                outcome = outcome.and(self.clean_up().await);
            }

            if let Err(error) = outcome {
                tracing::info!(error = format!("{error:#}"), "cannot record lost samples yet; retrying");
                retry_at = Instant::now() + RETRY_AFTER;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    fn is_only_copy(&self) -> bool {
        !is_replicated(&self.leader_client.placement.load())
    }

    async fn salvage(&self) -> anyhow::Result<()> {
        let (engine, data) = (self.engine.clone(), self.data.clone());
        let is_only_copy = self.is_only_copy();
        let salvage = move || {
            let record = &mut |loss: Loss| {
                // The disk may recover, so only an operator gives up the only copy.
                if is_only_copy && loss.segment.as_ref().is_some_and(|segment| segment.has_read_errors) {
                    report_unreadable(&loss.description, &data);
                    return Err(data.needs_salvage().into());
                }
                Ok(data.losses.add_damage(loss)?)
            };
            engine.salvage_segments(&mut Salvage { keep_in: data.damaged_path(), record })
        };
        Ok(tokio::task::spawn_blocking(salvage).await??)
    }

    async fn commit_pending(&self) -> anyhow::Result<()> {
        let placement = self.leader_client.placement.load();
        let (shard_count, until_ms) =
            (placement.shard_count(), placement.tenants.sample_time_limit(self.clock.now_ms()));
        let losses = Arc::clone(&self.state.losses);
        tokio::task::spawn_blocking(move || losses.narrow(shard_count, until_ms)).await??;

        let additions = self.state.losses.additions();
        let outcome = self.commit_all().await;
        self.attempted.send_replace(additions);
        outcome
    }

    /// This node's placement may be outdated, so the groups of all shards are asked. They ignore nodes that are no
    /// replica.
    async fn commit_all(&self) -> anyhow::Result<()> {
        let mut shards = self.state.losses.pending_shards();
        shards.sort_by_cached_key(|shard| self.state.own_ranges(*shard).is_empty());

        let commits =
            futures::stream::iter(shards).map(|shard| self.commit(shard)).buffer_unordered(COMMITS_AT_ONCE);
        let outcomes: Vec<_> = commits.take_until(tokio::time::sleep(COMMIT_TIMEOUT)).collect().await;

        let (mut committed, mut failure) = (Vec::new(), None);
        for outcome in outcomes {
            match outcome {
                Ok(ranges) => committed.push(ranges),
                Err(error) => failure = Some(error),
            }
        }
        let losses = Arc::clone(&self.state.losses);
        tokio::task::spawn_blocking(move || losses.remove(committed)).await??;
        failure.map_or(Ok(()), Err)
    }

    /// Returns the losses that this node's record of the shard now covers.
    async fn commit(&self, shard: ShardId) -> anyhow::Result<(ShardId, Vec<MissingRange>)> {
        let pending = Vec::from_iter(self.state.losses.pending(shard).iter().cloned());
        self.leader_client.change_missing(shard, MissingChange::Add(pending.clone())).await?;

        // A group that was rolled back can be behind the record that this node has.
        let (placement, me) = (self.leader_client.placement.load(), &self.leader_client.me);
        let stored = placement.record(shard).filter(|record| record.is_writer(me));
        let is_listed = |missing: &MissingRange| {
            stored.is_none_or(|record| {
                let listed: TimeRanges = record.missing.of(me).map(|listed| listed.range.clone()).collect();
                listed.gaps(&missing.range).next().is_none()
            })
        };
        anyhow::ensure!(
            pending.iter().all(is_listed),
            "the Raft group of shard {shard} is behind its record"
        );
        Ok((shard, pending))
    }

    /// Removes the details and the files of damage that is healed.
    async fn clean_up(&self) -> anyhow::Result<()> {
        let kept = self.data.damaged_path();
        let (state, engine) = (Arc::clone(&self.state), self.engine.clone());
        if self.state.losses.damaged_segment_count() == 0 && !tokio::fs::try_exists(&kept).await? {
            return Ok(());
        }

        let clean_up = move || {
            state
                .losses
                .forget_segments(|shard, range: &Range<i64>| state.is_awaited(shard, range, |_| false))?;
            engine.set_unhealed_segments(state.losses.damaged_segment_count());

            let is_healed = !state.losses.affects_all_shards() && state.incomplete_shards().is_empty();
            if is_healed || engine.disk_used_percent() > KEEP_BELOW_PERCENT { remove(&kept) } else { Ok(()) }
        };
        tokio::task::spawn_blocking(clean_up).await?
    }
}
