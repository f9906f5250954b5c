//! Compares this node's copy of a shard with another node's: window by window, and day by day where either has downsampled data.

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_proto::peer;
use saturn_ring::{Epoch, NodeId};
use saturn_storage::{DayDigest, Engine};

use super::{StreamError, TransferError, Transfers, shard_message, source};
use crate::peers::wire;
use crate::runtime::tasks;

const DAY_MS: i64 = 12 * WINDOW_MS;

/// Day digests by the start timestamp of the day.
pub(crate) type DayDigests = BTreeMap<TimestampMs, DayDigest>;

/// The SHA-256 of each window's sample digest, by start timestamp. Windows without samples are omitted.
pub(crate) type WindowDigests = BTreeMap<TimestampMs, [u8; 32]>;

/// Another node's digests of its copy of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RemoteDigests {
    pub(crate) windows: WindowDigests,
    pub(crate) days: DayDigests,
    /// Whether the node has lost samples that the shard's record does not list.
    pub(crate) is_incomplete: bool,
}

impl RemoteDigests {
    /// One digest for each window, but only one for each day that has a [`DayDigest`]. Unlike the digests of such a day's windows, it does not
    /// depend on how the samples are stored.
    pub(crate) fn by_window_or_day(mut self) -> WindowDigests {
        self.windows.retain(|window, _| !self.days.contains_key(&day_of(*window)));
        for (day, DayDigest { counts, raw, .. }) in
            self.days.into_iter().filter(|(_, digest)| digest.counts != 0)
        {
            let mut digest = [0; 32];
            digest[..16].copy_from_slice(&[counts.to_le_bytes(), raw.to_le_bytes()].concat());
            self.windows.insert(day, digest);
        }
        self.windows
    }
}

/// The windows that another node has of a shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemoteWindows {
    /// The windows that may have samples on disk.
    pub(crate) all: Vec<TimestampMs>,
    /// The windows that may have received samples since the marker of the request.
    pub(crate) changed: Vec<TimestampMs>,
    /// The marker for the next request.
    pub(crate) marker: u64,
}

/// Selects the samples of a shard that digests cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DigestScope {
    /// Start timestamps of the windows. An empty list means all that have samples.
    pub(crate) starts: Vec<TimestampMs>,
    /// Samples before this timestamp are excluded.
    pub(crate) from: TimestampMs,
    /// Samples from this timestamp on are excluded.
    pub(crate) until: TimestampMs,
    /// Length of the parts of a window that get a digest each; usually the whole window.
    pub(crate) slice_ms: i64,
    /// Whether to wait for the appends in progress, before and after. Then everything that counts is durable, and
    /// no append that was admitted under an older record follows. Delays appends a little.
    pub(crate) drain_appends: bool,
    /// Days of which a [`DayDigest`] is wanted, too.
    pub(crate) days: Vec<TimestampMs>,
}

impl DigestScope {
    /// All samples.
    pub(crate) fn all() -> Self {
        Self::until(TimestampMs(i64::MAX))
    }

    /// All samples before a time.
    pub(crate) fn until(until: TimestampMs) -> Self {
        Self {
            starts: Vec::new(),
            from: TimestampMs(i64::MIN),
            until,
            slice_ms: WINDOW_MS,
            drain_appends: false,
            days: Vec::new(),
        }
    }

    /// Selects only the digests of these days, and no windows.
    pub(crate) fn only_days(days: Vec<TimestampMs>) -> Self {
        let first = days.first().copied().unwrap_or(TimestampMs(0));
        Self { starts: vec![first], days, ..Self::until(first) }
    }

    /// Returns a copy that also selects the downsampled days among the selected windows.
    pub(super) fn with_downsampled_days(&self, engine: &Engine, shard: ShardId) -> Self {
        let touched: BTreeSet<TimestampMs> = self.starts.iter().copied().map(day_of).collect();
        let is_touched =
            |day: &TimestampMs| self.slice_ms == WINDOW_MS && (touched.is_empty() || touched.contains(day));
        let downsampled =
            engine.days(shard).into_iter().filter(|day| day.is_downsampled).map(|day| day.start);
        let days: BTreeSet<TimestampMs> =
            downsampled.filter(is_touched).chain(self.days.iter().copied()).collect();
        Self { days: days.into_iter().collect(), ..self.clone() }
    }
}

impl Transfers {
    /// The digests of a shard on another node, which must hold exactly this epoch; of all windows, or of some.
    ///
    /// # Errors
    /// As [`Transfers::pull_shard`]; one attempt is made.
    pub(crate) async fn remote_digests(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
        windows: &DigestScope,
    ) -> Result<RemoteDigests, TransferError> {
        let broken = |last: String| TransferError::Interrupted { attempts: 1, last };
        let mut client = self.peers.transfer_client(source).map_err(|e| broken(e.to_string()))?;
        let request = peer::ShardDigestRequest {
            cluster: self.peers.cluster_bytes(),
            shard: Some(shard_message(shard, epoch)),
            start_ms: windows.starts.iter().map(|window| window.0).collect(),
            from_ms: Some(windows.from.0),
            until_ms: windows.until.0,
            settled: windows.drain_appends,
            slice_ms: windows.slice_ms,
            day_ms: windows.days.iter().map(|day| day.0).collect(),
        };
        let reply =
            client.shard_digest(request).await.map_err(|status| match StreamError::from(&status) {
                StreamError::Fatal(error) => error,
                StreamError::Retryable(_) | StreamError::ImporterStopped => {
                    broken(wire::peer_error(&status).to_string())
                }
            })?;
        let reply = reply.into_inner();
        if let Some(refusal) = reply.refusal {
            return Err(wire::rejection_from(refusal).map_err(|e| broken(e.to_string()))?.into());
        }
        let digest = |window: peer::WindowDigest| {
            let hash: [u8; 32] = window.sha256[..].try_into().ok()?;
            Some((TimestampMs(window.start_ms), hash))
        };
        let windows: Option<WindowDigests> = reply.windows.into_iter().map(digest).collect();
        let windows =
            windows.ok_or_else(|| broken("a digest in the response is not 32 bytes long".to_owned()))?;
        let day = |peer::DayDigest { start_ms, counts, downsampled, raw }| {
            (TimestampMs(start_ms), DayDigest { counts, downsampled, raw })
        };
        Ok(RemoteDigests {
            windows,
            days: reply.days.into_iter().map(day).collect(),
            is_incomplete: reply.lacking,
        })
    }

    /// The windows in which another node differs from this one, ascending, and its digests. `mine`: this node's digests of `windows`.
    ///
    /// # Errors
    /// As [`Transfers::remote_digests`].
    pub(crate) async fn differing(
        &self,
        shard: (ShardId, Epoch),
        source: &NodeId,
        windows: &DigestScope,
        mine: &WindowDigests,
    ) -> Result<(Vec<TimestampMs>, RemoteDigests), TransferError> {
        let theirs = self
            .remote_digests(
                shard,
                source,
                &windows.with_downsampled_days(&self.peers.replica.engine, shard.0),
            )
            .await?;
        let mut differing = differing_windows(mine, &theirs.windows);
        if !theirs.days.is_empty() {
            differing.retain(|window| !theirs.days.contains_key(&day_of(*window)));
            let own = self
                .local_days(shard.0, &DigestScope::only_days(theirs.days.keys().copied().collect()))
                .await?;
            let days = theirs
                .days
                .iter()
                .filter(|(day, digest)| !own.get(day).is_some_and(|own| own.matches(digest)));
            differing.extend(days.flat_map(|(day, _)| windows_of_day(*day)));
            differing.sort_unstable();
        }
        Ok((differing, theirs))
    }

    /// The day digests that this node would send for `windows`. Off the async threads.
    ///
    /// # Errors
    /// As [`Transfers::local_digests`].
    pub(crate) async fn local_days(
        &self,
        shard: ShardId,
        windows: &DigestScope,
    ) -> Result<DayDigests, TransferError> {
        let (replica, windows) = (self.peers.replica.clone(), windows.clone());
        let digests = tasks::spawn_low_priority(move || source::day_digests(&replica, shard, &windows)).await;
        Ok(digests.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?)
    }

    /// The windows of which another node, which must hold exactly this epoch, may have samples on disk.
    ///
    /// # Errors
    /// As [`Transfers::pull_shard`]; one attempt is made.
    pub(crate) async fn remote_windows(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
        changed_since: u64,
    ) -> Result<RemoteWindows, TransferError> {
        let broken = |last: String| TransferError::Interrupted { attempts: 1, last };
        let mut client = self.peers.transfer_client(source).map_err(|e| broken(e.to_string()))?;
        let request = peer::ListWindowsRequest {
            cluster: self.peers.cluster_bytes(),
            shard: Some(shard_message(shard, epoch)),
            changed_since,
        };
        let reply = client.list_windows(request).await;
        let reply = reply.map_err(|status| broken(wire::peer_error(&status).to_string()))?.into_inner();
        match reply.refusal {
            Some(refusal) => Err(wire::rejection_from(refusal).map_err(|e| broken(e.to_string()))?.into()),
            None => {
                let [all, changed] = [reply.start_ms, reply.changed_ms]
                    .map(|starts| starts.into_iter().map(TimestampMs).collect());
                Ok(RemoteWindows { all, changed, marker: reply.marker })
            }
        }
    }

    /// The windows of which this node may have samples on disk.
    pub(crate) fn local_windows(&self, shard: ShardId) -> Vec<TimestampMs> {
        self.peers.replica.engine.windows_on_disk(shard)
    }

    /// The digests of a shard on this node; of all windows, or of some. Off the async threads.
    ///
    /// # Errors
    /// `Storage`: `Corrupt` if stored data is damaged, `Invalid` if no window begins at one of the times.
    pub(crate) async fn local_digests(
        &self,
        shard: ShardId,
        windows: &DigestScope,
    ) -> Result<WindowDigests, TransferError> {
        let (replica, windows) = (self.peers.replica.clone(), windows.clone());
        let digests = tasks::spawn_low_priority(move || source::digests(&replica, shard, &windows)).await;
        Ok(digests.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?)
    }
}

/// The windows in which two replicas differ.
pub(crate) fn differing_windows(a: &WindowDigests, b: &WindowDigests) -> Vec<TimestampMs> {
    let mut windows: Vec<TimestampMs> = a.keys().chain(b.keys()).copied().collect();
    windows.sort_unstable();
    windows.dedup();
    windows.retain(|window| a.get(window) != b.get(window));
    windows
}

/// The day of a window.
pub(crate) fn day_of(window: TimestampMs) -> TimestampMs {
    TimestampMs(window.0.div_euclid(DAY_MS) * DAY_MS)
}

pub(crate) fn windows_of_day(day: TimestampMs) -> impl Iterator<Item = TimestampMs> {
    (0..DAY_MS / WINDOW_MS).map(move |window| TimestampMs(day.0 + window * WINDOW_MS))
}
