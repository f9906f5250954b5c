//! Sends the samples of one tenant and shard that the peer lacks. The stored data is the queue.
//!
//! The storage has a sum for each period that changes when samples are added. A round handles the periods whose sums
//! differ from those in the stored progress, so late samples, outages and new leaders need nothing else.
//!
//! - In a period that it follows *live*, the sender sends the samples that are newer than the last one of their
//!   series. It knows the checksum of what the peer has of each minute, so it notices if that was not all.
//! - Otherwise it *compares*: it fetches the peer's checksums, and sends the minutes that differ.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use saturn_api::{RegionCall, RegionLink, encode_message};
use saturn_cluster::store::{ShardStore, key, put};
use saturn_cluster::{Intervals, Serving};
use saturn_model::{Fingerprint, Selection, SeriesColumns, ShardId, TenantId, TimestampMs, WINDOW_MS};
use saturn_proto::region::{Fence, Samples, SamplesResponse, Sums, SumsRequest};
use saturn_ring::Replication;
use saturn_storage::sample_hashes;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::codec::Encoder;
use crate::error::{ReplicationError, Result};
use crate::scan::{MINUTE_MS, Scan, in_background};
use crate::state::{CALL_TIMEOUT, KEY_ROOT, Replicator, open_store, progress_id, random_id, replication_of};

/// A replica may store a write this much later than its quorum.
const IN_FLIGHT_MS: i64 = 1000;
/// The size at which a batch is sent.
const BATCH_BYTES: usize = 512 << 10;
/// A series with more samples is added to batches minute by minute.
const SERIES_SAMPLES_MAX: usize = 20_000;
/// A round spends about this long on older periods, before other shards and new samples get their turn.
const BACKLOG_TIME: Duration = Duration::from_secs(2);
/// One request compares at most this time range.
const COMPARED_MS: i64 = 30 * MINUTE_MS;
/// A session ends after this time, or with this many series, so that it forgets the series that have ended.
const SESSION_TIME_MAX: Duration = Duration::from_secs(3600);
const SESSION_SERIES_MAX: usize = 2_000_000;
/// How long and how often a batch is retried while the peer limits the rate.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(240);
const RATE_LIMIT_PAUSE: Duration = Duration::from_secs(1);
/// Minimum time between two saves of the progress.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The stored progress of a shard.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Progress {
    /// See [`progress_id`].
    id: u64,
    /// The number of deletions that `periods` accounts for.
    deletions: u64,
    /// By their starts: the change sums of periods at a time when the peer got all their samples.
    periods: BTreeMap<i64, u64>,
}

impl Progress {
    /// Whether the peer has a period whose change sum is `sum`. A compacted day has the sum of its windows.
    fn covers(&self, period: &Range<i64>, sum: u64) -> bool {
        self.periods.range(period.clone()).map(|(_, sum)| *sum).reduce(u64::wrapping_add) == Some(sum)
    }

    fn set(&mut self, period: &Range<i64>, sum: Option<u64>) {
        self.periods.extract_if(period.clone(), |_, _| true).for_each(drop);
        self.periods.extend(sum.map(|sum| (period.start, sum)));
    }
}

/// A minute of a live period.
#[derive(Clone, Copy, Default)]
struct Minute {
    /// Its change sum when it was last read.
    seen: u64,
    /// The checksum of samples that the peer has.
    sent: u64,
}

/// The sending end of a stream of batches.
struct Session {
    id: u64,
    sequence: u64,
    began: Instant,
    encoder: Encoder,
}

/// The result of a round.
pub(crate) enum Round {
    /// The peer has all samples that were acknowledged before this time.
    Complete(i64),
    /// There is more to send at once.
    Backlog,
    /// The tenant's samples cannot be sent now.
    Paused,
}

/// The sender of one tenant's samples in a shard that this node leads.
pub(crate) struct ShardSender {
    replicator: Arc<Replicator>,
    serving: Arc<Serving>,
    tenant: TenantId,
    shard: ShardId,
    /// `None` until it is loaded.
    stored: Option<(Progress, Instant)>,
    progress: Progress,
    /// The minutes of the live periods, by the starts of these.
    live: BTreeMap<i64, Vec<Minute>>,
    session: Option<Session>,
    /// Why the peer has rejected samples in this round.
    rejection: Option<String>,
}

/// The peer, and the state of the replication at the start of a round.
struct Peer {
    link: Arc<RegionLink>,
    fence: Fence,
}

impl Peer {
    /// Waits while the peer limits the rate. A new session would only send the same samples again.
    async fn post_samples(&self, tenant: &TenantId, body: Vec<u8>) -> Result<SamplesResponse> {
        let began = Instant::now();
        loop {
            match self.link.call(RegionCall::post("samples", tenant, body.clone(), CALL_TIMEOUT)).await {
                Err(error)
                    if error.status == Some(StatusCode::TOO_MANY_REQUESTS)
                        && began.elapsed() < RATE_LIMIT_WAIT_MAX =>
                {
                    tokio::time::sleep(RATE_LIMIT_PAUSE).await;
                }
                outcome => return Ok(outcome?),
            }
        }
    }
}

impl ShardSender {
    pub(crate) fn new(
        replicator: Arc<Replicator>,
        serving: Arc<Serving>,
        tenant: TenantId,
        shard: ShardId,
    ) -> Self {
        let (progress, live) = Default::default();
        Self {
            replicator,
            serving,
            tenant,
            shard,
            stored: None,
            progress,
            live,
            session: None,
            rejection: None,
        }
    }

    /// Sends what has changed since the last round.
    pub(crate) async fn round(&mut self, state: &Replication) -> Result<Round> {
        let began_ms = self.replicator.node.clock.now_ms();
        if !state.is_sending() {
            return Ok(Round::Paused);
        }
        // A replica that is behind sends what it has, but cannot vouch for the rest.
        let caught_up = self.serving.cluster.catch_up_with_quorum(self.shard).await;
        let store = open_store(&self.serving, self.shard).await?;
        self.prepare(&store, state).await?;
        let fence = Fence { receiver_id: state.peer_id, term: state.term, deletions: state.deletions };
        let peer = Peer { link: self.replicator.regions.link(&state.peer)?, fence };
        let outcome = self.send_changes(&peer, began_ms).await;
        if outcome.is_err() {
            self.session = None;
        }
        self.save(&store).await?;
        let is_done = outcome?;
        if let Some(rejection) = self.rejection.take() {
            return Err(ReplicationError::Unavailable(format!(
                "region {} rejects samples: {rejection}",
                state.peer
            )));
        }
        if let (true, Err(error)) = (is_done, caught_up) {
            return Err(ReplicationError::Unavailable(format!("its leader may lack samples: {error:#}")));
        }
        // A deletion may have begun meanwhile, and the standby then lacks it.
        let is_current = replication_of(&self.serving, &self.tenant)?.deletions == state.deletions;
        Ok(match is_done {
            false => Round::Backlog,
            true if is_current => Round::Complete(began_ms - IN_FLIGHT_MS),
            true => Round::Paused,
        })
    }

    fn key(&self) -> String {
        key([KEY_ROOT, self.tenant.as_str(), "sent"])
    }

    /// Loads the progress, and forgets the parts of it that no longer hold.
    async fn prepare(&mut self, store: &ShardStore, state: &Replication) -> Result<()> {
        if self.stored.is_none() {
            self.progress = store.values(&self.key())?.pop().unwrap_or_default();
            self.stored = Some((self.progress.clone(), Instant::now()));
        }
        let deletions =
            state.deletions_after(self.progress.deletions).filter(|_| self.progress.id == progress_id(state));
        if deletions.is_some_and(<[_]>::is_empty) {
            return Ok(());
        }
        (self.session, self.live) = (None, BTreeMap::new());
        match deletions {
            Some(deletions) => self.forget_rewritten(deletions.concat()).await?,
            None => self.progress.periods.clear(),
        }
        (self.progress.id, self.progress.deletions) = (progress_id(state), state.deletions);
        Ok(())
    }

    /// Forgets the periods in which deleted series have samples again. The peer has applied the deletions later, so it
    /// may have deleted these samples too.
    async fn forget_rewritten(&mut self, deleted: Vec<Selection>) -> Result<()> {
        let (engine, shard) = (self.serving.engine.clone(), self.shard);
        let finding = in_background(move || {
            let mut rewritten = Vec::new();
            for (period, _) in engine.change_sums(shard) {
                for selection in &deleted {
                    let (start, end) = (
                        selection.start.max(TimestampMs(period.start)),
                        selection.end.min(TimestampMs(period.end - 1)),
                    );
                    if start <= end
                        && !engine
                            .series(shard, &Selection { start, end, ..selection.clone() }, 1)?
                            .items
                            .is_empty()
                    {
                        rewritten.push(period.clone());
                    }
                }
            }
            Ok(rewritten)
        });
        finding.await?.iter().for_each(|period| self.progress.set(period, None));
        Ok(())
    }

    /// Saves the progress, unless only live periods have changed. A new leader compares those anyway.
    async fn save(&mut self, store: &ShardStore) -> Result<()> {
        let mut progress = self.progress.clone();
        self.live.last_key_value().into_iter().for_each(|(start, _)| _ = progress.periods.remove(start));
        let is_due = |(stored, at): &(Progress, Instant)| {
            *stored != progress
                && (at.elapsed() >= SAVE_INTERVAL.min(3 * Intervals::get().replication)
                    || stored.id != progress.id)
        };
        if self.stored.as_ref().is_some_and(is_due) {
            store.commit(vec![put(self.key(), &progress)]).await?;
            self.stored = Some((progress, Instant::now()));
        }
        Ok(())
    }

    /// Returns whether no changed period is left.
    async fn send_changes(&mut self, peer: &Peer, now_ms: i64) -> Result<bool> {
        let periods = self.serving.engine.change_sums(self.shard);
        let oldest = periods.first().map_or(i64::MAX, |(period, _)| period.start);
        self.progress.periods = self.progress.periods.split_off(&oldest);
        // The current window and the one before it are followed live.
        let current = now_ms - now_ms.rem_euclid(WINDOW_MS);
        self.live = self.live.split_off(&(current - WINDOW_MS));
        if self.live.contains_key(&(current - WINDOW_MS)) {
            self.live
                .entry(current)
                .or_insert_with(|| vec![Minute::default(); (WINDOW_MS / MINUTE_MS) as usize]);
        }
        self.session.take_if(|session| {
            session.began.elapsed() > SESSION_TIME_MAX || session.encoder.series_count() > SESSION_SERIES_MAX
        });
        let changed = periods.into_iter().filter(|(period, sum)| !self.progress.covers(period, *sum));
        let (recent, older): (Vec<_>, Vec<_>) =
            changed.partition(|(period, _)| period.start >= current - WINDOW_MS);
        let mut backlog_since = None;
        for (period, sum) in recent.into_iter().chain(older.into_iter().rev()) {
            let is_recent = period.start >= current - WINDOW_MS;
            if !is_recent && backlog_since.get_or_insert_with(Instant::now).elapsed() > BACKLOG_TIME {
                return Ok(false);
            }
            let earlier_rejection = self.rejection.take();
            let by_minute = is_recent
                .then(|| self.serving.engine.change_sums_by_minute(self.shard, TimestampMs(period.start)));
            match (
                by_minute.flatten().filter(|_| period.end - period.start == WINDOW_MS),
                self.live.remove(&period.start),
            ) {
                (Some(seen), Some(minutes)) => self.follow(peer, period.start, &seen, minutes).await?,
                (seen, _) => {
                    let sent = self.compare(peer, period.clone()).await?;
                    let minutes = seen.map(|seen| {
                        seen.into_iter().zip(sent).map(|(seen, sent)| Minute { seen, sent }).collect()
                    });
                    self.live.extend(minutes.map(|minutes| (period.start, minutes)));
                }
            }
            if self.rejection.is_some() {
                self.live.remove(&period.start);
            } else {
                self.progress.set(&period, Some(sum));
                self.rejection = earlier_rejection;
            }
        }
        Ok(true)
    }

    fn scan(&self, range: Range<i64>) -> Scan {
        Scan { engine: self.serving.engine.clone(), tenant: self.tenant.clone(), shard: self.shard, range }
    }

    /// Sends the new samples of a live period. `seen` has the current change sum of each minute.
    async fn follow(
        &mut self,
        peer: &Peer,
        start: i64,
        seen: &[u64],
        mut minutes: Vec<Minute>,
    ) -> Result<()> {
        let is_changed: Vec<bool> =
            seen.iter().zip(&minutes).map(|(seen, minute)| *seen != minute.seen).collect();
        for run in runs(&is_changed) {
            let range = minutes_from(start, &run);
            let sums = self.send(peer, range.clone(), |newest, time| time > newest).await?;
            let is_all = minutes[run.clone()]
                .iter()
                .zip(&sums)
                .all(|(minute, (all, new))| minute.sent.wrapping_add(*new) == *all);
            let sent = if is_all {
                sums.into_iter().map(|(all, _)| all).collect()
            } else {
                self.compare(peer, range).await?
            };
            for (at, sent) in run.zip(sent) {
                minutes[at] = Minute { seen: seen[at], sent };
            }
        }
        self.live.insert(start, minutes);
        Ok(())
    }

    /// Sends the minutes of a range in which the peer has other samples. Returns the checksum of each minute.
    async fn compare(&mut self, peer: &Peer, range: Range<i64>) -> Result<Vec<u64>> {
        let mut all = Vec::new();
        for start in range.clone().step_by(COMPARED_MS as usize) {
            let mut own = self.scan(start..range.end.min(start + COMPARED_MS)).sums().await?;
            if own.iter().any(|sum| *sum != 0) {
                let minutes = u32::try_from(own.len()).expect("a part of a window");
                let request = SumsRequest {
                    fence: Some(peer.fence),
                    shard: self.shard.0.into(),
                    start_ms: start,
                    minutes,
                };
                let Sums { sums } = peer
                    .link
                    .call(RegionCall::post("sums", &self.tenant, encode_message(&request), CALL_TIMEOUT))
                    .await?;
                let differs: Vec<bool> =
                    own.iter().enumerate().map(|(at, sum)| *sum != 0 && sums.get(at) != Some(sum)).collect();
                for run in runs(&differs) {
                    let sent = self.send(peer, minutes_from(start, &run), |_, _| true).await?;
                    own.splice(run, sent.into_iter().map(|(all, _)| all));
                }
            }
            all.extend(own);
        }
        Ok(all)
    }

    /// Sends the samples of a range that are wanted, given the newest timestamp that was sent of their series. Returns
    /// two checksums for each minute: of all its samples, and of the sent ones.
    async fn send(
        &mut self,
        peer: &Peer,
        range: Range<i64>,
        is_wanted: fn(i64, i64) -> bool,
    ) -> Result<Vec<(u64, u64)>> {
        let new =
            || Session { id: random_id(), sequence: 0, began: Instant::now(), encoder: Encoder::default() };
        let Session { id, mut sequence, began, encoder } = self.session.take().unwrap_or_else(new);
        let ((batches, mut encoded), scan) = (mpsc::channel(1), self.scan(range));
        let header = Samples {
            fence: Some(peer.fence),
            shard: self.shard.0.into(),
            session: id,
            sequence,
            ..Samples::default()
        };
        let reading = in_background(move || {
            let sums = vec![(0, 0); scan.minute_of(scan.range.end)];
            let mut reader = BatchReader { scan: scan.clone(), encoder, is_wanted, header, batches, sums };
            scan.for_each(|fingerprint, series| reader.add(fingerprint, series))?;
            let _ = reader.flush();
            Ok((reader.encoder, reader.sums))
        });
        let sending = async {
            while let Some((body, samples)) = encoded.recv().await {
                let SamplesResponse { rejection } = peer.post_samples(&self.tenant, body).await?;
                self.replicator.metrics.sent_samples.inc_by(samples as u64);
                self.rejection = self.rejection.take().or((!rejection.is_empty()).then_some(rejection));
                sequence += 1;
            }
            Ok(())
        };
        let ((encoder, sums), ()) = tokio::try_join!(reading, sending)?;
        self.session = Some(Session { id, sequence, began, encoder });
        Ok(sums)
    }
}

/// Encodes the series of a scan as batches.
struct BatchReader {
    scan: Scan,
    encoder: Encoder,
    is_wanted: fn(i64, i64) -> bool,
    /// The fields of the next batch besides its samples.
    header: Samples,
    /// Takes each batch with its number of samples.
    batches: mpsc::Sender<(Vec<u8>, usize)>,
    sums: Vec<(u64, u64)>,
}

impl BatchReader {
    fn add(&mut self, fingerprint: Fingerprint, series: &SeriesColumns) -> ControlFlow<()> {
        let (newest, is_wanted) = (self.encoder.newest(fingerprint), self.is_wanted);
        for (time, hash) in sample_hashes(fingerprint, series) {
            let (all, wanted) = &mut self.sums[self.scan.minute_of(time)];
            *all = all.wrapping_add(hash);
            *wanted = wanted.wrapping_add(if is_wanted(newest, time) { hash } else { 0 });
        }
        let range = self.scan.range.clone();
        let step_ms = if series.weight() > SERIES_SAMPLES_MAX { MINUTE_MS } else { range.end - range.start };
        for start in range.step_by(step_ms as usize) {
            self.encoder.add(fingerprint, series, |time| {
                (start..start + step_ms).contains(&time) && is_wanted(newest, time)
            });
            if self.encoder.bytes() >= BATCH_BYTES {
                self.flush()?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Passes on the current batch. Breaks if the sender has failed.
    fn flush(&mut self) -> ControlFlow<()> {
        let Some((batch, samples)) = self.encoder.take() else { return ControlFlow::Continue(()) };
        let Samples { fence, shard, session, sequence, .. } = self.header;
        self.header.sequence += 1;
        let body = encode_message(&Samples { fence, shard, session, sequence, ..batch });
        if self.batches.blocking_send((body, samples)).is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }
}

/// The ranges of consecutive indexes that are set.
fn runs(flags: &[bool]) -> Vec<Range<usize>> {
    let (mut runs, mut at) = (Vec::new(), 0);
    for chunk in flags.chunk_by(bool::eq) {
        runs.extend(chunk[0].then_some(at..at + chunk.len()));
        at += chunk.len();
    }
    runs
}

/// The time range of minutes that are counted from `start`.
fn minutes_from(start: i64, minutes: &Range<usize>) -> Range<i64> {
    start + minutes.start as i64 * MINUTE_MS..start + minutes.end as i64 * MINUTE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compacting_a_day_does_not_make_it_new() {
        let mut progress = Progress::default();
        progress.set(&(0..WINDOW_MS), Some(u64::MAX));
        progress.set(&(WINDOW_MS..2 * WINDOW_MS), Some(6));
        let day = 0..12 * WINDOW_MS;
        assert!(progress.covers(&day, 5) && !progress.covers(&day, 6));
        assert!(!progress.covers(&(day.end..2 * day.end), 0), "an unknown period is new, whatever its sum");
        progress.set(&day, Some(7));
        assert_eq!(progress.periods, [(0, 7)].into());
    }

    #[test]
    fn adjacent_minutes_are_read_together() {
        assert_eq!(runs(&[true, true, false, true]), [0..2, 3..4]);
    }
}
