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
use saturn_ring::{Epoch, Leaving, LeavingStep, MoveStep, NodeId, ShardRecord, Taking, TakingStep};
use saturn_storage::Engine;
use tokio::sync::watch;

use crate::clock;
use crate::metadata::authority::Authority;
use crate::metadata::raft::{GroupId, GroupStatus};
use crate::shards::repair::{Comparison, latest_windows};
use crate::shards::transfer::{Progress, Transfers, WindowDigests, Windows, differing_windows};
use crate::steps;
use crate::tasks;

/// Interval between checks of the placement.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Time between two searches for shards that moved away.
const CLEAN_EVERY: Duration = Duration::from_secs(15);
/// Longest pause before the old copy of a shard is compared again: a comparison reads all of it, on several
/// nodes.
const CLEAN_PAUSE_MAX: Duration = Duration::from_secs(900);
/// How long a node stays a voter in the group of a shard that moved away, unless it knows that it was removed.
const VOTE_FOR: Duration = Duration::from_secs(120);
/// Initial pause after a failed step. It doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Maximum pause after a failed step.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A shard on its way to this node.
#[derive(Clone, Debug)]
struct Coming {
    since: Instant,
    progress: watch::Receiver<Progress>,
}

/// The retry state of an old copy that could not be deleted yet.
#[derive(Clone, Debug)]
struct Staying {
    why: String,
    /// Grows with each attempt.
    pause: Duration,
    again: Instant,
}

impl Staying {
    /// Returns the state after another failed attempt.
    fn next(before: Option<&Self>, why: String, now: Instant) -> Self {
        let pause = before.map_or(CLEAN_EVERY, |before| (before.pause * 2).min(CLEAN_PAUSE_MAX));
        Self { why, pause, again: now + pause }
    }
}

/// The progress of a shard that moves to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MoveStatus {
    pub(crate) shard: ShardId,
    pub(crate) since: Duration,
    pub(crate) progress: Progress,
}

/// Runs the moves to this node, and cleans up after moves away from it. Clones share their state.
#[derive(Clone)]
pub(crate) struct Mover {
    authority: Authority,
    transfers: Arc<Transfers>,
    engine: Engine,
    coming: Arc<Mutex<HashMap<ShardId, Coming>>>,
    /// Since when this node is only a voter in the groups of shards that moved away.
    leaving: Arc<Mutex<HashMap<ShardId, Instant>>>,
}

impl Mover {
    pub(crate) fn new(authority: Authority, transfers: Arc<Transfers>, engine: Engine) -> Self {
        Self { authority, transfers, engine, coming: Arc::default(), leaving: Arc::default() }
    }

    /// Returns the client that copies shards from other nodes and compares with them.
    pub(crate) fn transfers(&self) -> Arc<Transfers> {
        Arc::clone(&self.transfers)
    }

    /// The shards on their way to this node.
    pub(crate) fn status(&self) -> Vec<MoveStatus> {
        let coming = self.coming.lock();
        let status = |(shard, coming): (&ShardId, &Coming)| MoveStatus {
            shard: *shard,
            since: coming.since.elapsed(),
            progress: *coming.progress.borrow(),
        };
        let mut all: Vec<MoveStatus> = coming.iter().map(status).collect();
        all.sort_by_key(|status| status.shard);
        all
    }

    /// Receives shards that move here and deletes copies of those that moved away, for ever.
    pub(crate) async fn run(self) {
        let mut look = tokio::time::interval(LOOK_EVERY);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let cleaner = self.clone();
        let cleaning = async move {
            let mut staying = HashMap::new();
            loop {
                tokio::time::sleep(CLEAN_EVERY).await;
                cleaner.clean(&mut staying).await;
            }
        };
        let taking = async {
            loop {
                look.tick().await;
                self.take_all();
            }
        };
        tokio::join!(cleaning, taking);
    }

    /// Starts a task for every shard that moves here and has none yet.
    fn take_all(&self) {
        let placement = self.authority.placement.load();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            if !self.is_coming(record) || self.coming.lock().contains_key(&shard) {
                continue;
            }
            let (progress, watching) = watch::channel(Progress::default());
            self.coming.lock().insert(shard, Coming { since: Instant::now(), progress: watching });
            let mover = self.clone();
            tasks::spawn("shard move", async move {
                mover.take(shard, &progress).await;
                mover.coming.lock().remove(&shard);
            });
        }
    }

    fn is_coming(&self, record: &ShardRecord) -> bool {
        record.moving.as_ref().is_some_and(|moving| moving.to == self.authority.me)
    }

    fn record(&self, shard: ShardId) -> Option<ShardRecord> {
        self.authority.placement.load().record(shard).cloned()
    }

    /// Runs the steps of the move until it is over.
    async fn take(&self, shard: ShardId, progress: &watch::Sender<Progress>) {
        let mut pause = PAUSE_MIN;
        while let Some(taking) = self.record(shard).and_then(|record| Taking::new(&self.authority.me, record))
        {
            let from = taking.from().clone();
            match self.take_step(shard, taking, progress).await {
                Ok(next) => {
                    pause = PAUSE_MIN;
                    if next.moving.is_none() {
                        tracing::info!(%shard, %from, "shard moved to this node");
                    }
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::info!(%shard, %from, error, "cannot continue a shard move yet; trying again");
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// Runs the steps of one phase of a move until the shard's next record is committed, and returns that
    /// record.
    async fn take_step(
        &self,
        shard: ShardId,
        mut taking: Taking,
        progress: &watch::Sender<Progress>,
    ) -> anyhow::Result<ShardRecord> {
        let is_fetching = taking.step() == MoveStep::Begun;
        let reach = |step| _ = is_fetching.then(|| steps::reach(step));
        reach("fetch: begin adopted");
        let mut told = BTreeSet::new();
        loop {
            match taking.next() {
                TakingStep::Fence => {
                    told = fence(&self.authority, shard, taking.record()).await;
                    taking.fenced(told.clone())?;
                    reach("fetch: fenced");
                }
                TakingStep::Fetch(source) => {
                    self.fetch(shard, taking.record(), &source, progress).await?;
                    taking.fetched();
                }
                TakingStep::Decide(step) => {
                    reach("fetch: fetched");
                    if is_fetching {
                        self.complete(shard, taking.record(), &told).await;
                    }
                    let next = self.authority.decide(shard, taking.record(), step).await?;
                    if next.moving.is_none() {
                        // Nodes that miss this push learn the record with their next request.
                        let control = self.authority.groups.control();
                        let pushes =
                            taking.record().holders().map(|node| control.push_record(node, shard, &next));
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
        progress: &watch::Sender<Progress>,
    ) -> anyhow::Result<()> {
        let (cancel, cancelled) = watch::channel(false);
        let pulling = self.transfers.pull_shard((shard, record.epoch), source, progress, cancelled);
        let mut pulling = std::pin::pin!(pulling);
        let pulled = tokio::select! {
            pulled = &mut pulling => pulled,
            () = self.changed(shard, record) => {
                // The pull must have stopped storing data before anything else happens.
                cancel.send_replace(true);
                let _ = pulling.await;
                bail!("the shard's record changed during the transfer");
            }
        };
        pulled.map(drop).with_context(|| format!("cannot fetch the shard from {source}"))
    }

    /// The source may miss writes that a quorum acknowledged without it, so this also copies what the other nodes
    /// have. The move does not depend on it.
    async fn complete(&self, shard: ShardId, record: &ShardRecord, fenced: &BTreeSet<NodeId>) {
        let until = TimestampMs(clock::unix_ms());
        let windows = Windows { starts: latest_windows(until), ..Windows::until(until) };
        let compared = async {
            let mut comparison = Comparison::new(&self.transfers, (shard, record.epoch), windows).await?;
            for node in fenced.iter().filter(|node| **node != self.authority.me) {
                if let Err(error) = comparison.with(node).await {
                    tracing::debug!(
                        %shard, error = format!("{error:#}"),
                        "cannot compare a moving shard with another replica"
                    );
                }
            }
            anyhow::Ok(())
        };
        if let Err(error) = compared.await {
            tracing::debug!(
                %shard, error = format!("{error:#}"),
                "cannot compare a moving shard with another replica"
            );
        }
    }

    /// Returns when the shard has another record than this one.
    async fn changed(&self, shard: ShardId, record: &ShardRecord) {
        while self.record(shard).is_some_and(|now| now.epoch == record.epoch) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Deletes the copies of shards that moved away, once the new owners hold the same data. `backoffs`
    /// tracks the copies that could not be deleted so far.
    async fn clean(&self, staying: &mut HashMap<ShardId, Staying>) {
        let placement = self.authority.placement.load();
        let mut ready = Vec::new();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            let Some(leaving) = Leaving::new(&self.authority.me, record) else {
                staying.remove(&shard);
                self.leaving.lock().remove(&shard);
                continue;
            };
            if staying.get(&shard).is_some_and(|staying| Instant::now() < staying.again) {
                continue;
            }
            match self.is_cleanable(shard, record.epoch, leaving).await {
                Ok(false) => {}
                Ok(true) => ready.push((shard, record.epoch)),
                Err(error) => {
                    let error = format!("{error:#}");
                    let before = staying.get(&shard);
                    if before.is_none_or(|before| before.why != error) {
                        tracing::info!(
                            %shard, error,
                            "keeping the old copy of a shard that moved away until it can be deleted safely"
                        );
                    }
                    staying.insert(shard, Staying::next(before, error, Instant::now()));
                }
            }
        }
        match self.drop_shards(&ready).await {
            Ok(()) => ready.iter().for_each(|(shard, _)| _ = staying.remove(shard)),
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot delete the old copies of shards that moved away; trying again");
            }
        }
    }

    /// Whether this node's copy of the shard is not needed any more. If the node leads the shard's group, it
    /// first hands the leadership over to the new voters.
    async fn is_cleanable(
        &self,
        shard: ShardId,
        epoch: Epoch,
        leaving: Leaving<WindowDigests>,
    ) -> anyhow::Result<bool> {
        let status = self.authority.groups.status(GroupId::from(shard));
        if status.is_some_and(|status| status.leads) {
            return Ok(false);
        }
        if self.engine.holds_shard(shard) {
            self.compare(shard, epoch, leaving).await?;
            steps::reach("clean: compared");
        }
        Ok(true)
    }

    /// Deletes the copies of these shards together, because that takes a flush, and leaves their groups.
    async fn drop_shards(&self, ready: &[(ShardId, Epoch)]) -> anyhow::Result<()> {
        let holds = |(shard, _): &&(ShardId, Epoch)| self.engine.holds_shard(*shard);
        let held: Vec<(ShardId, Epoch)> = ready.iter().filter(holds).copied().collect();
        if !held.is_empty() {
            let (engine, placement) = (self.engine.clone(), Arc::clone(&self.authority.placement));
            // The shard may already be moving back: its new data must not be deleted.
            let drop =
                move || placement.while_at(&held, |shards| engine.drop_shards(&shards).map(|()| shards));
            let dropped = tokio::task::spawn_blocking(drop).await??;
            steps::reach("clean: dropped");
            for shard in dropped {
                tracing::info!(%shard, "deleted the old copy of a shard that moved away");
            }
        }
        for (shard, _) in ready.iter().filter(|(shard, _)| !self.engine.holds_shard(*shard)) {
            let group = GroupId::from(*shard);
            if self.may_leave(*shard, self.authority.groups.status(group).as_ref()) {
                self.authority.groups.leave(group).await;
            }
        }
        Ok(())
    }

    /// Returns whether this node may leave a group in which it is still a voter, as far as it knows. Its vote
    /// may be needed to commit the change of the voters. Nodes are not notified when they stop being voters,
    /// so the node assumes it after a while.
    fn may_leave(&self, shard: ShardId, status: Option<&GroupStatus>) -> bool {
        let votes = status.is_some_and(|status| status.voters.contains(&self.authority.voter));
        let mut leaving = self.leaving.lock();
        let since = leaving.entry(shard).or_insert_with(Instant::now);
        let may = !votes || since.elapsed() >= VOTE_FOR;
        if may {
            leaving.remove(&shard);
        }
        may
    }

    /// Returns an error unless the shard's nodes hold the same in all windows that are over.
    async fn compare(
        &self,
        shard: ShardId,
        epoch: Epoch,
        mut leaving: Leaving<WindowDigests>,
    ) -> anyhow::Result<()> {
        while let LeavingStep::Ask(node) = leaving.next() {
            let digests = self.transfers.remote_digests((shard, epoch), &node, &Windows::all()).await;
            let digests = digests.with_context(|| format!("cannot compare with {node}"))?;
            ensure!(!digests.is_lacking, "the disk of {node} lost data and is being repaired");
            let mut digests = digests.by_window_or_day();
            digests.retain(|window, _| is_over(*window));
            if let Err(other) = leaving.heard(digests.clone()) {
                let differing = differing_windows(other, &digests).len();
                bail!("its replicas still differ in {differing} windows");
            }
        }
        Ok(())
    }
}

/// Returns whether no new samples are expected in the window that starts at `window`.
fn is_over(window: TimestampMs) -> bool {
    window.0 + WINDOW_MS < clock::unix_ms()
}

/// Sends a shard's record to the nodes that fill its slots, and returns those that have stored it.
pub(crate) async fn fence(authority: &Authority, shard: ShardId, record: &ShardRecord) -> BTreeSet<NodeId> {
    let push = |node: &NodeId| {
        let (authority, node) = (authority.clone(), node.clone());
        async move {
            if node == authority.me {
                return authority
                    .placement
                    .load()
                    .record(shard)
                    .filter(|mine| mine.epoch >= record.epoch)
                    .map(|_| node);
            }
            match authority.groups.control().push_record(&node, shard, record).await {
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
    fn a_shard_that_stays_is_compared_ever_more_rarely() {
        let (mut now, mut staying) = (Instant::now(), None);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            let next = Staying::next(staying.as_ref(), "they differ".into(), now);
            pauses.push(next.pause.as_secs());
            now = next.again;
            staying = Some(next);
        }
        assert_eq!(pauses, [15, 30, 60, 120, 240, 480, 900, 900, 900]);
    }
}
