//! The loop that fills this node's missing ranges.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use saturn_model::ShardId;
use saturn_ring::{Epoch, LossCause, NodeId, ShardRecord};
use saturn_storage::Engine;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::membership::catch_up::CatchUpState;
use crate::metadata::leader_client::LeaderClient;
use crate::runtime::clock::Clock;
use crate::shards::healing::attempt::{Attempt, Fetched, Outcome};
use crate::shards::healing::copy::Copier;
use crate::shards::healing::state::{HealingState, OwnRange};
use crate::shards::transfer::Transfers;

/// Interval between checks of the records.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// Number of shards that are filled concurrently. A source sends at most eight at a time.
const SHARDS_AT_ONCE: usize = 4;
/// Initial pause after an attempt that left an obstacle. It doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A range without a source counts as lost once the pause has grown to this. Another replica may be about to heal.
const LOST_AT_PAUSE: Duration = Duration::from_secs(8);

pub(crate) struct Filler {
    pub(crate) state: Arc<HealingState>,
    pub(crate) leader_client: LeaderClient,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) engine: Engine,
    pub(crate) clock: Arc<Clock>,
    pub(crate) catch_up: Arc<CatchUpState>,
    /// See `LossRecorder::attempted`.
    pub(crate) attempted: watch::Receiver<Epoch>,
}

/// The inputs of an attempt. If they change, the next one starts at once.
#[derive(Clone, PartialEq)]
struct Situation {
    record: ShardRecord,
    ranges: Vec<OwnRange>,
    alive: Vec<NodeId>,
}

/// The state of one shard between attempts.
struct ShardFill {
    shard: ShardId,
    situation: Situation,
    fetched: Fetched,
    pause: Duration,
    retry_at: Instant,
    is_reported_lost: bool,
}

impl Situation {
    /// Whether this has a loss that `earlier` did not have.
    fn has_new_loss(&self, earlier: &Self) -> bool {
        let is_known = |own: &OwnRange| {
            earlier
                .ranges
                .iter()
                .any(|known| known.is_recorded == own.is_recorded && known.missing.since >= own.missing.since)
        };
        !self.ranges.iter().all(is_known)
    }
}

impl ShardFill {
    fn new(shard: ShardId, situation: Situation) -> Self {
        let (fetched, retry_at) = (Fetched::default(), Instant::now());
        Self { shard, situation, fetched, pause: PAUSE_MIN, retry_at, is_reported_lost: false }
    }

    fn update(&mut self, situation: Situation) {
        if situation.has_new_loss(&self.situation) {
            *self = Self::new(self.shard, situation);
        } else if situation != self.situation {
            self.situation = situation;
            self.pause = PAUSE_MIN;
            self.retry_at = self.retry_at.min(Instant::now());
        }
    }
}

impl Filler {
    /// Never returns.
    pub(crate) async fn run(self) {
        let mut idle: HashMap<ShardId, ShardFill> = HashMap::new();
        let mut busy: Vec<ShardId> = Vec::new();
        let mut attempts = FuturesUnordered::new();
        let mut has_lost = false;
        loop {
            let shards = self.state.incomplete_shards();
            has_lost |= !shards.is_empty() && self.state.lost_shards() > 0;
            if shards.is_empty() && std::mem::take(&mut has_lost) {
                tracing::info!("repaired the disk: this node has no missing ranges left");
            }

            self.state.retain(&shards);
            idle.retain(|shard, _| shards.contains(shard));
            for shard in shards.into_iter().filter(|shard| !busy.contains(shard)) {
                let Some(situation) = self.situation(shard) else {
                    idle.remove(&shard);
                    continue;
                };
                idle.entry(shard)
                    .or_insert_with(|| ShardFill::new(shard, situation.clone()))
                    .update(situation);
            }

            // The shards take turns, so that all get their newest samples first.
            while busy.len() < SHARDS_AT_ONCE {
                let due = idle.values().filter(|fill| fill.retry_at <= Instant::now());
                let Some(shard) = due.min_by_key(|fill| fill.retry_at).map(|fill| fill.shard) else { break };
                attempts.extend(idle.remove(&shard).map(|fill| self.attempt(fill)));
                busy.push(shard);
            }

            tokio::select! {
                Some(fill) = attempts.next() => {
                    busy.retain(|shard| *shard != fill.shard);
                    idle.insert(fill.shard, fill);
                }
                () = tokio::time::sleep(POLL_EVERY) => {}
            }
        }
    }

    /// Returns `None` if there is nothing to fill yet.
    fn situation(&self, shard: ShardId) -> Option<Situation> {
        let mut ranges = self.state.own_ranges(shard);
        ranges.retain(|own| own.is_recorded || own.missing.since <= *self.attempted.borrow());

        let record = self.leader_client.placement.load().record(shard)?.clone();
        let view = self.leader_client.groups.control().view();
        let alive = record.holders().filter(|node| view.borrow().is_alive(node)).cloned().collect();
        (!ranges.is_empty() && !record.is_fetching(&self.leader_client.me)).then_some(Situation {
            record,
            ranges,
            alive,
        })
    }

    async fn attempt(&self, mut fill: ShardFill) -> ShardFill {
        let Outcome { filled, obstacles } = self.fetch(&mut fill).await;
        let shard = fill.shard;
        let lost =
            obstacles.iter().find(|obstacle| obstacle.has_no_source).map(|obstacle| obstacle.reason.clone());
        if let Some(obstacle) = obstacles.first().filter(|_| fill.pause == LOST_AT_PAUSE && lost.is_none()) {
            tracing::info!(%shard, reason = obstacle.reason, "cannot fill a missing range yet; retrying");
        }
        if let Some(reason) = lost.filter(|_| fill.pause >= LOST_AT_PAUSE && !fill.is_reported_lost) {
            self.report_lost(shard, &reason);
            fill.is_reported_lost = true;
        }
        // A new record interrupts transfers, which is no obstacle.
        if self.leader_client.placement.load().record(shard) == Some(&fill.situation.record) {
            self.state.set_obstacles(shard, obstacles);
        }

        if let Err(error) = self.state.clear(&self.leader_client, shard, &filled).await {
            tracing::info!(%shard, error = format!("{error:#}"), "cannot clear a missing range yet; retrying");
        }

        // The repair has skipped the shard.
        if fill.pause == PAUSE_MIN && self.catch_up.since_ms().is_some() && !self.state.is_fetching(shard) {
            self.catch_up.wake.notify_one();
        }
        fill.retry_at = Instant::now() + fill.pause;
        fill.pause = (fill.pause * 2).min(PAUSE_MAX);
        fill
    }

    async fn fetch(&self, fill: &mut ShardFill) -> Outcome {
        let Situation { record, ranges, .. } = &fill.situation;
        // The only replica gets a new disk only with `ring replace --force`, which accepts the loss.
        let is_only_replica = record.holders().all(|node| *node == self.leader_client.me);
        if is_only_replica && ranges.iter().all(|own| own.missing.cause == LossCause::NewDisk) {
            self.report_lost(fill.shard, "the disk of its only replica was replaced");
            return Outcome { filled: ranges.clone(), obstacles: Vec::new() };
        }

        let attempt = Attempt {
            state: &self.state,
            leader_client: &self.leader_client,
            engine: &self.engine,
            copier: Copier { transfers: &self.transfers, shard: (fill.shard, record.epoch) },
            record,
            fetched: &mut fill.fetched,
            now_ms: self.clock.now_ms(),
        };
        attempt.run(ranges.clone()).await
    }

    fn report_lost(&self, shard: ShardId, reason: &str) {
        self.state.possible_losses.inc();
        tracing::error!(%shard, reason, "data loss: some acknowledged samples may not be recoverable (err-saturn-data-loss)");
    }
}
