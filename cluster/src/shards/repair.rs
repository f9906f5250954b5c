//! Repair: replicas catch up on missed writes, and record which windows are the same on all of them.
//!
//! A node that was down or unreachable misses writes that a quorum acknowledged without it. Every node compares
//! the latest windows of its shards with the shards' other nodes, up to the samples that are being written right
//! now. Where they differ, it copies the other node's samples (`comparison.rs`). All nodes do this, and copying
//! forms a union, so in the end all have the same.
//!
//! A node does this soon after its start, soon after it learns that it missed writes ([`CatchUpState`]), and at
//! a regular interval. These rounds read only the samples whose stored checksums differ. A repair that an
//! operator requests reads all samples.
//!
//! Besides the latest windows, each comparison covers those that the other nodes have changed since the last one (`markers.rs`).
//!
//! Samples that a node had and has lost are fetched by `healing.rs`. A round skips a shard while that is under way.
//!
//! If a window is over and the same on all nodes, the leader of the shard's group adds it to the manifest in the
//! shard's metadata. Each round also compares a few windows from before [`WINDOWS`] in turn, so that all of them
//! are compared in the end, and one window of the manifest, because late samples may have reached only some of
//! the nodes.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{ALL_TIME, ComparisonOutcome, Epoch, RepairRound, ShardMeta, ShardRecord};
use tokio::time::Instant;

use crate::membership::catch_up::CatchUpState;
use crate::metadata::leader_client::LeaderClient;
use crate::runtime::clock::Clock;
use crate::runtime::intervals::Intervals;
use crate::shards::comparison::{self, ComparisonResult, ShardComparison};
use crate::shards::healing::state::HealingState;
use crate::shards::markers::RepairMarkers;
use crate::shards::transfer::{DigestScope, Transfers};

/// Time between two regular comparisons.
const REPAIR_EVERY: Duration = Duration::from_secs(15 * 60);
/// Pause before a failed comparison is repeated. It doubles up to the regular interval.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// After a comparison, the next one for missed writes waits this many times as long as it worked.
const COOLDOWN_FACTOR: u32 = 4;
/// A comparison can be slow for a passing reason, so the node does not wait longer than this while it lacks writes.
const COOLDOWN_MAX: Duration = Duration::from_secs(120);
/// How long after its end a window is added to the manifest: late samples should have arrived by then.
const GRACE_MS: i64 = 3_600_000;
/// How many windows are compared each time, the present one included.
const WINDOWS: i64 = 13;
/// Number of older windows that are compared each time.
const OLDER_WINDOWS: usize = 12;
/// Number of sealed windows that are compared each time.
const SEALED_WINDOWS: usize = 1;

/// Statistics of a repair pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RepairStats {
    /// Shards compared.
    pub(crate) shards: u64,
    /// Shards that could not be compared with all of their nodes.
    pub(crate) failed: u64,
    /// Number of replicas that differed, and from which samples were copied.
    pub(crate) copied: u64,
    /// The time spent on the shards that did not fail. The others mostly wait for timeouts.
    worked: Duration,
}

/// Which windows of a shard are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairScope {
    All,
    /// The latest windows, and the next older ones in round-robin order.
    Incremental,
}

/// A round-robin cursor over windows.
#[derive(Debug, Default)]
struct WindowCursor {
    /// The last window that was returned.
    last: Option<TimestampMs>,
}

impl WindowCursor {
    /// Returns the next `count` windows at most, wrapping around.
    fn next(&mut self, windows: &BTreeSet<TimestampMs>, count: usize) -> Vec<TimestampMs> {
        let last = self.last.unwrap_or(TimestampMs(i64::MIN));
        let before = windows.range(..=last);
        let catch_up = windows.range((Bound::Excluded(last), Bound::Unbounded));
        let next: Vec<TimestampMs> = catch_up.chain(before).take(count).copied().collect();
        self.last = next.last().copied().or(self.last);
        next
    }
}

/// The round-robin cursors of one shard.
#[derive(Debug, Default)]
struct ShardCursors {
    older: WindowCursor,
    sealed: WindowCursor,
}

impl ShardCursors {
    /// Returns the latest windows that are not sealed, and the next older and sealed ones.
    fn next(
        &mut self,
        older: BTreeSet<TimestampMs>,
        latest: Vec<TimestampMs>,
        meta: &ShardMeta,
    ) -> Vec<TimestampMs> {
        let is_sealed = |start: &TimestampMs| meta.is_sealed(start.0);
        let (mut sealed, older): (BTreeSet<_>, BTreeSet<_>) = older.into_iter().partition(is_sealed);
        let (recently_sealed, mut starts): (Vec<_>, Vec<_>) = latest.into_iter().partition(is_sealed);
        sealed.extend(recently_sealed);
        starts.extend(self.older.next(&older, OLDER_WINDOWS));
        starts.extend(self.sealed.next(&sealed, SEALED_WINDOWS));
        starts.sort_unstable();
        starts
    }
}

/// Compares this node's shards with the other replicas and copies missing samples. Clones share their state.
#[derive(Clone)]
pub(crate) struct Repairer {
    leader_client: LeaderClient,
    transfers: Arc<Transfers>,
    clock: Arc<Clock>,
    catch_up: Arc<CatchUpState>,
    healing: Arc<HealingState>,
    cursors: Arc<Mutex<HashMap<ShardId, ShardCursors>>>,
    markers: Arc<RepairMarkers>,
}

impl Repairer {
    pub(crate) fn new(
        leader_client: LeaderClient,
        transfers: Arc<Transfers>,
        clock: Arc<Clock>,
        catch_up: Arc<CatchUpState>,
        healing: Arc<HealingState>,
    ) -> Self {
        Self {
            leader_client,
            transfers,
            clock,
            catch_up,
            healing,
            cursors: Arc::default(),
            markers: Arc::default(),
        }
    }

    pub(crate) fn with_markers(self, markers: Arc<RepairMarkers>) -> Self {
        Self { markers, ..self }
    }

    /// Repairs periodically forever.
    pub(crate) async fn run(self) {
        let catch_up = &self.catch_up;
        let settle_time = Intervals::get().write_settle;
        let (mut pause, mut retry, mut cooldown) = (REPAIR_EVERY, RETRY_PAUSE, Duration::ZERO);
        loop {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = catch_up.wake.notified() => {
                    tokio::time::sleep(cooldown).await;
                    catch_up.wait_until_settled().await;
                }
            }
            let began = Instant::now();
            let settled = i64::try_from(settle_time.as_millis()).expect("it is short");
            let until = TimestampMs(self.clock.now_ms() - settled);
            let stats = self.compare(None, until, RepairScope::Incremental).await;
            cooldown = (stats.worked * COOLDOWN_FACTOR).min(COOLDOWN_MAX);
            if stats.failed == 0 {
                self.markers.record_full_round();
                began.checked_sub(settle_time).inspect(|until| catch_up.caught_up(*until));
                (pause, retry) = (REPAIR_EVERY, RETRY_PAUSE);
            } else {
                (pause, retry) = (retry, (retry * 2).min(REPAIR_EVERY));
            }
            let markers = Arc::clone(&self.markers);
            _ = tokio::task::spawn_blocking(move || markers.save()).await;
        }
    }

    /// Compares all of this node's shards, or one: all samples before `until`.
    #[inline(never)]
    pub(crate) fn compare_all(
        &self,
        shard: Option<ShardId>,
        until: TimestampMs,
    ) -> BoxFuture<'_, RepairStats> {
        Box::pin(self.compare(shard, until, RepairScope::All))
    }

    async fn compare(&self, only: Option<ShardId>, until: TimestampMs, scope: RepairScope) -> RepairStats {
        let placement = self.leader_client.placement.load();
        let mut stats = RepairStats::default();
        for (shard, record) in (0..).map(ShardId).zip(&placement.shards) {
            if only.is_some_and(|only| only != shard) {
                continue;
            }
            let Some(round) = RepairRound::new(&self.leader_client.me, record) else { continue };
            stats.shards += 1;
            if scope == RepairScope::Incremental && self.healing.is_fetching(shard) {
                stats.failed += 1;
                continue;
            }
            let times = (until, scope);
            let began = Instant::now();
            if let Err(error) = self.repair(shard, record, round, times, &mut stats.copied).await {
                stats.failed += 1;
                tracing::debug!(
                    %shard, error = format!("{error:#}"),
                    "cannot compare a shard with its other replicas; retrying"
                );
            } else {
                stats.worked += began.elapsed();
            }
        }
        if stats.copied > 0 {
            tracing::info!(
                shards = stats.shards,
                taken = stats.copied,
                "copied missed samples from the other replicas"
            );
        }
        stats
    }

    /// Copies the samples that this node lacks of a shard, and adds windows that are the same on all nodes to
    /// the manifest. Adds to `copied` the number of nodes that samples were copied from.
    async fn repair(
        &self,
        shard: ShardId,
        record: &ShardRecord,
        mut round: RepairRound,
        (until, scope): (TimestampMs, RepairScope),
        copied: &mut u64,
    ) -> anyhow::Result<()> {
        let meta = self.leader_client.groups.shard_meta(shard).unwrap_or_default();
        let (mut markers, mut windows) = (HashMap::new(), DigestScope::until(until));
        let (mut changed, mut exact) = (BTreeSet::new(), None);
        if scope == RepairScope::All {
            exact =
                Some(ShardComparison::new(&self.transfers, (shard, record.epoch), windows.clone()).await?);
        } else {
            let latest = latest_windows(until);
            let mut older: BTreeSet<TimestampMs> = self.transfers.local_windows(shard).into_iter().collect();
            for node in record.holders().filter(|node| **node != self.leader_client.me) {
                let since = self.markers.get(shard, node);
                let theirs =
                    self.transfers.remote_windows((shard, record.epoch), node, since.unwrap_or(0)).await;
                // A node that does not respond is reported later, by the comparison.
                let Ok(theirs) = theirs else { continue };
                older.extend(theirs.all);
                changed.extend(theirs.changed.into_iter().filter(|start| since.is_some() && *start < until));
                markers.insert(node.clone(), theirs.marker);
            }
            older.retain(|start| *start < latest[0]);
            let mut starts = changed.clone();
            starts.extend(self.cursors.lock().entry(shard).or_default().next(older, latest, &meta));
            windows.starts = starts.into_iter().collect();
        }
        let mut outcome = Ok(());
        let mut complete: Vec<_> = record.slots.iter().collect();
        while let Some(node) = round.next().cloned() {
            let mut compared = match &mut exact {
                Some(exact) => exact.compare_with(&node).await,
                None => comparison::catch_up(&self.transfers, (shard, record.epoch), &node, &windows).await,
            };
            match markers.get(&node) {
                Some(marker) if compared.is_ok() => self.markers.set(shard, &node, *marker),
                None if scope == RepairScope::Incremental && compared.is_ok() => {
                    compared = Err(anyhow::anyhow!("{node} did not list its windows"))
                }
                _ => {}
            }
            if compared.as_ref().is_ok_and(|compared| compared.is_incomplete) {
                complete.retain(|slot| **slot != node);
            }
            round.record_outcome(match compared {
                Ok(ComparisonResult { differs: false, .. }) => ComparisonOutcome::Same,
                Ok(ComparisonResult { differs: true, .. }) => {
                    *copied += 1;
                    ComparisonOutcome::Copied
                }
                Err(error) => {
                    outcome = Err(error);
                    ComparisonOutcome::Unknown
                }
            });
        }
        outcome?;

        let uncovered = record.missing.uncovered(&ALL_TIME, &complete, record.barrier());
        self.catch_up.record_comparison(shard, uncovered.is_empty());
        let is_leader = self.leader_client.groups.status(shard.into()).is_some_and(|status| status.is_leader);
        if round.is_same() && is_leader && record.missing.is_empty() {
            windows.starts.retain(|start| !meta.is_sealed(start.0) || changed.contains(start));
            self.seal((shard, record.epoch), &meta, windows, exact).await?;
        }
        Ok(())
    }

    /// Adds finished windows on which all nodes agree to the manifest: those of `exact`, or else those of `same`.
    async fn seal(
        &self,
        (shard, epoch): (ShardId, Epoch),
        meta: &ShardMeta,
        mut same: DigestScope,
        exact: Option<ShardComparison<'_>>,
    ) -> anyhow::Result<()> {
        let over = TimestampMs(self.clock.now_ms() - WINDOW_MS - GRACE_MS);
        same.starts.retain(|start| *start < over);
        let digests = match exact {
            Some(exact) => exact.mine,
            None if same.starts.is_empty() => return Ok(()),
            None => self.transfers.local_digests(shard, &same).await?,
        };
        for (window, digest) in digests.range(..over) {
            if !meta.is_sealed_as(window.0, digest) {
                self.leader_client.seal(shard, epoch, *window, *digest).await?;
            }
        }
        Ok(())
    }
}

/// The windows that may still differ.
pub(crate) fn latest_windows(until: TimestampMs) -> Vec<TimestampMs> {
    let last = until.0.div_euclid(WINDOW_MS) * WINDOW_MS;
    (0..WINDOWS).rev().map(|back| TimestampMs(last - back * WINDOW_MS)).collect()
}

#[cfg(test)]
mod tests {
    use saturn_ring::{NodeId, ShardCommand};

    use super::*;

    #[test]
    fn the_latest_windows_end_with_the_present_one() {
        let windows = latest_windows(TimestampMs(100 * WINDOW_MS + 5));
        assert_eq!(windows.len(), 13);
        assert_eq!(windows.last(), Some(&TimestampMs(100 * WINDOW_MS)));
        assert_eq!(windows.first(), Some(&TimestampMs(88 * WINDOW_MS)));
        assert!(windows.iter().all(|start| start.0 % WINDOW_MS == 0));
    }

    #[test]
    fn sealed_windows_are_compared_round_robin() {
        let window = |number: i64| TimestampMs(number * WINDOW_MS);
        let mut meta = ShardMeta::default();
        let record = ShardRecord::stable(Epoch(3), vec![NodeId::new("a").expect("valid")]);
        let sealed = (1..4).chain(6..8).map(|number| ShardCommand::Seal {
            epoch: Epoch(3),
            window_ms: window(number).0,
            digest: [7; 32],
        });
        for command in std::iter::once(ShardCommand::Bootstrap(record)).chain(sealed) {
            meta.apply(command).expect("fits");
        }
        let (older, latest): (BTreeSet<_>, Vec<_>) =
            ((0..5).map(window).collect(), (5..9).map(window).collect());
        let mut turns = ShardCursors::default();
        let mut next = || -> Vec<i64> {
            let starts = turns.next(older.clone(), latest.clone(), &meta);
            starts.into_iter().map(|start| start.0 / WINDOW_MS).collect()
        };
        assert_eq!(next(), [0, 1, 4, 5, 8]);
        assert_eq!(next(), [0, 2, 4, 5, 8]);
        assert_eq!(next(), [0, 3, 4, 5, 8]);
        assert_eq!(next(), [0, 4, 5, 6, 8]);
        assert_eq!(next(), [0, 4, 5, 7, 8]);
        assert_eq!(next(), [0, 1, 4, 5, 8]);
    }

    #[test]
    fn older_windows_are_compared_round_robin() {
        let windows: BTreeSet<TimestampMs> = (0..30).map(TimestampMs).collect();
        let mut seen = Vec::new();
        let mut turns = WindowCursor::default();
        for _ in 0..5 {
            let turn = turns.next(&windows, 12);
            assert_eq!(turn.len(), 12);
            seen.extend(turn.iter().map(|start| start.0));
        }
        assert!(seen.iter().copied().eq((0..60).map(|number| number % 30)), "{seen:?}");
        let few = BTreeSet::from([TimestampMs(3), TimestampMs(5)]);
        let mut turns = WindowCursor { last: Some(TimestampMs(3)) };
        assert_eq!(turns.next(&few, 12), [TimestampMs(5), TimestampMs(3)]);
        assert_eq!(turns.next(&BTreeSet::new(), 12), []);
        assert_eq!(turns.next(&few, 1), [TimestampMs(5)]);
    }
}
