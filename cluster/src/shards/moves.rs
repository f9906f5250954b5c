//! Moves: receives the shards that move to this node, and deletes the copies of those that moved away.
//!
//! The target node drives the move: it sends the record to the others, copies their data, and gets the next step
//! committed. Every part can be repeated, so a crash of any node only delays the move. The record stores the
//! progress. `ring/src/records/record.rs` explains the order of the steps.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use parking_lot::Mutex;
use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{
    CleanupStep, Epoch, IncomingMove, IncomingMoveStep, MoveStep, NodeId, ReplicaCleanup, ShardRecord,
};
use saturn_storage::Engine;
use tokio::sync::watch;

use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::{GroupId, GroupStatus};
use crate::runtime::{clock, failpoints, tasks};
use crate::shards::comparison::catch_up;
use crate::shards::repair::latest_windows;
use crate::shards::transfer::{
    DigestScope, PullProgress, Transfers, WindowDigests, differing_windows, unconfirmed_windows,
};

/// Interval between checks of the placement.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// Time between two searches for shards that moved away.
const CLEAN_EVERY: Duration = Duration::from_secs(15);
/// Longest pause before the old copy of a shard is compared again: a comparison may read much of it, on several
/// nodes.
const CLEAN_PAUSE_MAX: Duration = Duration::from_secs(900);
/// How long a node stays a voter in the group of a shard that moved away, unless it knows that it was removed.
const STAY_VOTER_FOR: Duration = Duration::from_secs(120);
/// Initial pause after a failed step. It doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Maximum pause after a failed step.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A shard on its way to this node.
#[derive(Clone, Debug)]
struct ActiveMove {
    since: Instant,
    progress: watch::Receiver<PullProgress>,
}

/// The retry state of an old copy that could not be deleted yet.
#[derive(Clone, Debug)]
struct CleanupBackoff {
    reason: String,
    /// Grows with each attempt.
    pause: Duration,
    retry_at: Instant,
}

impl CleanupBackoff {
    /// Returns the state after another failed attempt.
    fn next(before: Option<&Self>, reason: String, now: Instant) -> Self {
        let pause = before.map_or(CLEAN_EVERY, |before| (before.pause * 2).min(CLEAN_PAUSE_MAX));
        Self { reason, pause, retry_at: now + pause }
    }
}

/// The progress of a shard that moves to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MoveStatus {
    pub(crate) shard: ShardId,
    pub(crate) since: Duration,
    pub(crate) progress: PullProgress,
}

/// Runs the moves to this node, and cleans up after moves away from it. Clones share their state.
#[derive(Clone)]
pub(crate) struct Mover {
    leader_client: LeaderClient,
    transfers: Arc<Transfers>,
    engine: Engine,
    incoming: Arc<Mutex<HashMap<ShardId, ActiveMove>>>,
    /// Since when this node is only a voter in the groups of shards that moved away.
    leaving: Arc<Mutex<HashMap<ShardId, Instant>>>,
}

impl Mover {
    pub(crate) fn new(leader_client: LeaderClient, transfers: Arc<Transfers>, engine: Engine) -> Self {
        Self { leader_client, transfers, engine, incoming: Arc::default(), leaving: Arc::default() }
    }

    /// Returns the client that copies shards from other nodes and compares with them.
    pub(crate) fn transfers(&self) -> Arc<Transfers> {
        Arc::clone(&self.transfers)
    }

    /// The shards on their way to this node.
    pub(crate) fn status(&self) -> Vec<MoveStatus> {
        let incoming = self.incoming.lock();
        let status = |(shard, incoming): (&ShardId, &ActiveMove)| MoveStatus {
            shard: *shard,
            since: incoming.since.elapsed(),
            progress: *incoming.progress.borrow(),
        };
        let mut all: Vec<MoveStatus> = incoming.iter().map(status).collect();
        all.sort_by_key(|status| status.shard);
        all
    }

    /// Receives shards that move here and deletes copies of those that moved away, for ever.
    pub(crate) async fn run(self) {
        let mut ticks = tokio::time::interval(POLL_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let cleaner = self.clone();
        let cleaning = async move {
            let mut backoffs = HashMap::new();
            loop {
                tokio::time::sleep(CLEAN_EVERY).await;
                cleaner.clean(&mut backoffs).await;
            }
        };
        let incoming_move = async {
            loop {
                ticks.tick().await;
                self.start_moves();
            }
        };
        tokio::join!(cleaning, incoming_move);
    }

    /// Starts a task for every shard that moves here and has none yet.
    fn start_moves(&self) {
        let placement = self.leader_client.placement.load();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            if !self.is_incoming(record) || self.incoming.lock().contains_key(&shard) {
                continue;
            }
            let (progress, watching) = watch::channel(PullProgress::default());
            self.incoming.lock().insert(shard, ActiveMove { since: Instant::now(), progress: watching });
            let mover = self.clone();
            tasks::spawn("shard move", async move {
                mover.run_move(shard, &progress).await;
                mover.incoming.lock().remove(&shard);
            });
        }
    }

    fn is_incoming(&self, record: &ShardRecord) -> bool {
        record.moving.as_ref().is_some_and(|moving| moving.to == self.leader_client.me)
    }

    fn record(&self, shard: ShardId) -> Option<ShardRecord> {
        self.leader_client.placement.load().record(shard).cloned()
    }

    /// Runs the steps of the move until it is over.
    async fn run_move(&self, shard: ShardId, progress: &watch::Sender<PullProgress>) {
        let mut pause = PAUSE_MIN;
        while let Some(incoming_move) =
            self.record(shard).and_then(|record| IncomingMove::new(&self.leader_client.me, record))
        {
            let from = incoming_move.old_owner().clone();
            match self.run_phase(shard, incoming_move, progress).await {
                Ok(next) => {
                    pause = PAUSE_MIN;
                    if next.moving.is_none() {
                        tracing::info!(%shard, %from, "shard moved to this node");
                        // The old owner may not have caught up.
                        self.transfers.request_repair();
                    }
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::info!(%shard, %from, error, "cannot continue a shard move yet; retrying");
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Runs the steps of one phase of a move until the shard's next record is committed, and returns that
    /// record.
    async fn run_phase(
        &self,
        shard: ShardId,
        mut incoming_move: IncomingMove,
        progress: &watch::Sender<PullProgress>,
    ) -> anyhow::Result<ShardRecord> {
        let is_fetching = incoming_move.step() == MoveStep::Begun;
        let reach = |step| _ = is_fetching.then(|| failpoints::hit(step));
        reach("fetch: begin adopted");
        let mut fenced_nodes = BTreeSet::new();
        loop {
            match incoming_move.next() {
                IncomingMoveStep::Fence => {
                    fenced_nodes = fence(&self.leader_client, shard, incoming_move.record()).await;
                    incoming_move.record_fenced(fenced_nodes.clone())?;
                    reach("fetch: fenced");
                }
                IncomingMoveStep::Fetch(source) => {
                    // The first copy precedes most new series, and the second has those of the meantime.
                    self.copy_admitted(shard, incoming_move.record(), &source).await;
                    self.fetch(shard, incoming_move.record(), &source, progress).await?;
                    self.copy_admitted(shard, incoming_move.record(), &source).await;
                    incoming_move.record_fetched();
                }
                IncomingMoveStep::Propose(step) => {
                    if !is_fetching {
                        self.leader_client.wait_for_group_state(shard, incoming_move.record()).await?;
                    }
                    reach("fetch: fetched");
                    if is_fetching {
                        self.copy_from_other_replicas(shard, incoming_move.record(), &fenced_nodes).await;
                    }
                    let next = self.leader_client.commit_step(shard, incoming_move.record(), step).await?;
                    if next.moving.is_none() {
                        // Nodes that miss this push learn the record with their next request.
                        let control = self.leader_client.groups.control();
                        let pushes = incoming_move
                            .record()
                            .holders()
                            .map(|node| control.push_record(node, shard, &next));
                        futures::future::join_all(pushes).await;
                    }
                    return Ok(next);
                }
            }
        }
    }

    /// Copies all of the source's data for the shard.
    async fn fetch(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        source: &NodeId,
        progress: &watch::Sender<PullProgress>,
    ) -> anyhow::Result<()> {
        let (cancel, cancelled) = watch::channel(false);
        let pulling = self.transfers.pull_shard((shard, record.epoch), source, progress, cancelled);
        let mut pulling = std::pin::pin!(pulling);
        let pulled = tokio::select! {
            pulled = &mut pulling => pulled,
            () = self.wait_for_change(shard, record) => {
                // The pull must have stopped storing data before anything else happens.
                cancel.send_replace(true);
                let _ = pulling.await;
                bail!("the shard's record changed during the transfer");
            }
        };
        pulled.map(drop).with_context(|| format!("cannot fetch the shard from {source}"))
    }

    /// The move does not depend on this.
    async fn copy_admitted(&self, shard: ShardId, record: &ShardRecord, source: &NodeId) {
        if let Err(error) = self.transfers.pull_admitted((shard, record.epoch), source).await {
            tracing::debug!(%shard, %source, error = format!("{error:#}"), "cannot copy the active series of a shard");
        }
    }

    /// The source may miss writes that a quorum acknowledged without it, so this also copies what the other nodes
    /// have. The move does not depend on it.
    async fn copy_from_other_replicas(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        fenced: &BTreeSet<NodeId>,
    ) {
        let until = TimestampMs(clock::unix_ms());
        let windows = DigestScope { starts: latest_windows(until), ..DigestScope::until(until) };
        for node in fenced.iter().filter(|node| **node != self.leader_client.me) {
            if let Err(error) = catch_up(&self.transfers, (shard, record.epoch), node, &windows).await {
                tracing::debug!(
                    %shard, error = format!("{error:#}"),
                    "cannot compare a moving shard with another replica"
                );
            }
        }
    }

    /// Returns when the shard has another record than this one.
    async fn wait_for_change(&self, shard: ShardId, record: &ShardRecord) {
        while self.record(shard).is_some_and(|now| now.epoch == record.epoch) {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Deletes the copies of shards that moved away, once the new owners hold the same data. `backoffs`
    /// tracks the copies that could not be deleted so far.
    async fn clean(&self, backoffs: &mut HashMap<ShardId, CleanupBackoff>) {
        let placement = self.leader_client.placement.load();
        let mut ready = Vec::new();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            let Some(leaving) = ReplicaCleanup::new(&self.leader_client.me, record) else {
                backoffs.remove(&shard);
                self.leaving.lock().remove(&shard);
                continue;
            };
            if backoffs.get(&shard).is_some_and(|backoffs| Instant::now() < backoffs.retry_at) {
                continue;
            }
            match self.is_cleanable(shard, record, leaving).await {
                Ok(false) => {}
                Ok(true) => ready.push((shard, record.epoch)),
                Err(error) => {
                    let error = format!("{error:#}");
                    let before = backoffs.get(&shard);
                    if before.is_none_or(|before| before.reason != error) {
                        tracing::info!(
                            %shard, error,
                            "keeping the old copy of a shard that moved away until it can be deleted safely"
                        );
                    }
                    backoffs.insert(shard, CleanupBackoff::next(before, error, Instant::now()));
                }
            }
        }
        match self.drop_shards(&ready).await {
            Ok(()) => ready.iter().for_each(|(shard, _)| _ = backoffs.remove(shard)),
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot delete the old copies of shards that moved away; retrying");
            }
        }
    }

    /// Whether this node's copy of the shard is not needed any more. If the node leads the shard's group, it
    /// first hands the leadership over to the new voters.
    async fn is_cleanable(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        leaving: ReplicaCleanup<WindowDigests>,
    ) -> anyhow::Result<bool> {
        let status = self.leader_client.groups.status(GroupId::from(shard));
        if status.is_some_and(|status| status.is_leader) {
            return Ok(false);
        }
        if self.engine.holds_shard(shard) {
            self.compare(shard, record, leaving).await?;
            failpoints::hit("clean: compared");
        }
        Ok(true)
    }

    /// Deletes the copies of these shards together, because that takes a flush, and leaves their groups.
    async fn drop_shards(&self, ready: &[(ShardId, Epoch)]) -> anyhow::Result<()> {
        let holds = |(shard, _): &&(ShardId, Epoch)| self.engine.holds_shard(*shard);
        let held: Vec<(ShardId, Epoch)> = ready.iter().filter(holds).copied().collect();
        if !held.is_empty() {
            let (engine, placement) = (self.engine.clone(), Arc::clone(&self.leader_client.placement));
            // The shard may already be moving back: its new data must not be deleted.
            let drop = move || {
                placement.with_epochs_locked(&held, |shards| engine.drop_shards(&shards).map(|()| shards))
            };
            let dropped = tokio::task::spawn_blocking(drop).await??;
            failpoints::hit("clean: dropped");
            for shard in dropped {
                tracing::info!(%shard, "deleted the old copy of a shard that moved away");
            }
        }
        for (shard, _) in ready.iter().filter(|(shard, _)| !self.engine.holds_shard(*shard)) {
            let group = GroupId::from(*shard);
            if self.may_leave(*shard, self.leader_client.groups.status(group).as_ref()) {
                self.leader_client.groups.leave(group).await;
            }
        }
        Ok(())
    }

    /// Returns whether this node may leave a group in which it is still a voter, as far as it knows. Its vote
    /// may be needed to commit the change of the voters. Nodes are not notified when they stop being voters,
    /// so the node assumes it after a while, unless it substitutes for a node that is down.
    fn may_leave(&self, shard: ShardId, status: Option<&GroupStatus>) -> bool {
        let votes = status.is_some_and(|status| status.voters.contains(&self.leader_client.voter));
        let mut leaving = self.leaving.lock();
        let since = leaving.entry(shard).or_insert_with(Instant::now);
        if self.leader_client.is_needed_in(shard.into()) && !self.are_holders_up(shard) {
            *since = Instant::now();
        }
        let may = !votes || since.elapsed() >= STAY_VOTER_FOR;
        if may {
            leaving.remove(&shard);
        }
        may
    }

    fn are_holders_up(&self, shard: ShardId) -> bool {
        let placement = self.leader_client.placement.load();
        placement.record(shard).is_some_and(|record| self.leader_client.are_replicas_alive(record))
    }

    /// Returns an error unless the shard's nodes hold the same in all windows that are over.
    async fn compare(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        mut leaving: ReplicaCleanup<WindowDigests>,
    ) -> anyhow::Result<()> {
        ensure!(record.missing.is_empty(), "its replicas lack samples");
        let scope = self.unconfirmed(shard, record).await?;
        while let CleanupStep::Check(node) = leaving.next() {
            let digests = self.transfers.remote_digests((shard, record.epoch), &node, &scope).await;
            let digests = digests.with_context(|| format!("cannot compare with {node}"))?;
            ensure!(!digests.is_incomplete, "the disk of {node} lost data and is being repaired");
            let mut digests = digests.by_window_or_day();
            digests.retain(|window, _| is_over(*window));
            if let Err(other) = leaving.record_summary(digests.clone()) {
                let differing = differing_windows(other, &digests).len();
                bail!("its replicas still differ in {differing} windows");
            }
        }
        Ok(())
    }

    /// The windows that are over, and for which the checksums of the shard's nodes do not prove equal samples.
    async fn unconfirmed(&self, shard: ShardId, record: &ShardRecord) -> anyhow::Result<DigestScope> {
        let (mut first, mut windows) = (None, BTreeSet::new());
        for node in record.holders() {
            let checksums =
                self.transfers.remote_checksums((shard, record.epoch), node, &DigestScope::all()).await;
            let checksums = checksums.with_context(|| format!("cannot compare with {node}"))?;
            match &first {
                Some(first) => windows.extend(unconfirmed_windows(first, &checksums.windows)),
                None => first = Some(checksums.windows),
            }
        }
        let starts: Vec<TimestampMs> = windows.into_iter().filter(|window| is_over(*window)).collect();
        Ok(if starts.is_empty() {
            DigestScope::only_days(starts)
        } else {
            DigestScope { starts, ..DigestScope::all() }
        })
    }
}

/// Returns whether no new samples are expected in the window that starts at `window`.
fn is_over(window: TimestampMs) -> bool {
    window.0 + WINDOW_MS < clock::unix_ms()
}

/// Sends a shard's record to the nodes that fill its slots, and returns those that have stored it.
pub(crate) async fn fence(
    leader_client: &LeaderClient,
    shard: ShardId,
    record: &ShardRecord,
) -> BTreeSet<NodeId> {
    let push = |node: &NodeId| {
        let (leader_client, node) = (leader_client.clone(), node.clone());
        async move {
            if node == leader_client.me {
                return leader_client
                    .placement
                    .load()
                    .record(shard)
                    .filter(|mine| mine.epoch >= record.epoch)
                    .map(|_| node);
            }
            match leader_client.groups.control().push_record(&node, shard, record).await {
                Ok(()) => Some(node),
                Err(error) => {
                    tracing::debug!(%shard, error, "cannot send the record of a shard to a node");
                    None
                }
            }
        }
    };
    let pushes = futures::future::join_all(record.holders().map(push)).await;
    pushes.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleanup_retries_back_off() {
        let (mut now, mut backoffs) = (Instant::now(), None);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let next = CleanupBackoff::next(backoffs.as_ref(), "they differ".into(), now);
            pauses.push(next.pause.as_secs());
            now = next.retry_at;
            backoffs = Some(next);
        }
        assert_eq!(pauses, [15, 30, 60, 120, 240, 480, 900, 900, 900]);
    }
}
