//! One attempt to fill this node's missing ranges of a shard, newest samples first.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;

use saturn_model::{ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{LossCause, NodeId, ShardRecord, TimeRanges};
use saturn_storage::Engine;

use crate::membership::losses::DamagedSegment;
use crate::metadata::leader_client::LeaderClient;
use crate::runtime::intervals::Intervals;
use crate::shards::healing::archive::RestoreStep;
use crate::shards::healing::copy::{Copier, Source};
use crate::shards::healing::evidence::{Copied, Verdict, is_intact, judge};
use crate::shards::healing::state::{HealingState, Obstacle, OwnRange};

const DAY_MS: i64 = 12 * WINDOW_MS;
/// A range is cut at ages that double this often. Each commit restarts the shard's other transfers, so they are few.
const AGE_STEPS: u32 = 12;
/// If it is not known what a replica had, it gets the raw samples of this many days from the archive.
const RAW_DAYS: i64 = 30;

/// The progress of earlier attempts at the same losses.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    /// The ranges of damaged segments that were copied from an intact replica.
    segments: Vec<Range<i64>>,
    /// The times that were imported from the archive.
    imported: TimeRanges,
    /// The days among them that it has as a whole.
    archived_days: TimeRanges,
    has_admitted_series: bool,
}

#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) filled: Vec<OwnRange>,
    pub(super) obstacles: Vec<Obstacle>,
}

pub(super) struct Attempt<'a> {
    pub(super) state: &'a HealingState,
    pub(super) leader_client: &'a LeaderClient,
    pub(super) engine: &'a Engine,
    pub(super) copier: Copier<'a>,
    pub(super) record: &'a ShardRecord,
    pub(super) fetched: &'a mut Fetched,
    pub(super) now_ms: i64,
}

/// The other replicas, or why they do not respond.
type Sources = BTreeMap<NodeId, Result<Source, String>>;

impl Outcome {
    fn add(&mut self, part: OwnRange, verdict: Verdict) {
        match verdict {
            Verdict::Complete => self.filled.push(part),
            Verdict::Waiting(reason) => self.obstacles.push(Obstacle { part, reason, has_no_source: false }),
            Verdict::NoSource(reason) => self.obstacles.push(Obstacle { part, reason, has_no_source: true }),
        }
    }
}

impl Attempt<'_> {
    fn shard(&self) -> ShardId {
        self.copier.shard.0
    }

    pub(super) async fn run(mut self, ranges: Vec<OwnRange>) -> Outcome {
        let sources = self.survey().await;
        let (restores, losses): (Vec<_>, Vec<_>) =
            ranges.into_iter().partition(|own| own.missing.cause.is_restore());
        if losses.iter().any(|own| own.missing.cause != LossCause::DamagedSegment) {
            self.copy_admitted_series(&sources).await;
        }

        let mut parts: Vec<OwnRange> = losses.iter().flat_map(|own| self.parts_of(own)).collect();
        parts.sort_by_key(|part| std::cmp::Reverse(part.missing.range.end));

        let deadline = Instant::now() + Intervals::get().healing_commit;
        let mut outcome = Outcome::default();
        for part in parts {
            let verdict = self.fill(&sources, &part).await;
            outcome.add(part, verdict);
            if self.should_end(&outcome, deadline) {
                return outcome;
            }
        }
        for own in restores.iter().rev() {
            self.restore(&sources, own, deadline, &mut outcome).await;
            if self.should_end(&outcome, deadline) {
                break;
            }
        }
        outcome
    }

    fn should_end(&self, outcome: &Outcome, deadline: Instant) -> bool {
        let placement = self.leader_client.placement.load();
        let has_changed =
            placement.record(self.shard()).is_none_or(|record| record.epoch != self.record.epoch);
        has_changed || !outcome.filled.is_empty() && Instant::now() >= deadline
    }

    async fn survey(&self) -> Sources {
        let others = self.record.holders().filter(|node| **node != self.leader_client.me);
        let surveys = others.map(|node| async move {
            let control = self.leader_client.groups.control();
            let survey = async {
                control.push_record(node, self.shard(), self.record).await.map_err(anyhow::Error::msg)?;
                self.copier.survey(node).await
            };
            (node.clone(), survey.await.map_err(|error| format!("{error:#}")))
        });
        let sources = Sources::from_iter(futures::future::join_all(surveys).await);

        let windows = sources.values().flatten().flat_map(|source| &source.windows);
        self.state.set_windows(self.shard(), windows.copied().collect());
        sources
    }

    async fn copy_admitted_series(&mut self, sources: &Sources) {
        for source in sources.values().flatten() {
            if !self.fetched.has_admitted_series && self.record.missing.of(&source.node).next().is_none() {
                let copied = self.copier.transfers.pull_admitted(self.copier.shard, &source.node).await;
                self.fetched.has_admitted_series = copied.is_ok();
            }
        }
    }

    /// Cuts a range by age, and wherever the set of intact replicas changes.
    fn parts_of(&self, own: &OwnRange) -> Vec<OwnRange> {
        let range = &own.missing.range;
        let today = self.now_ms.div_euclid(DAY_MS) * DAY_MS;
        let ages = (0..AGE_STEPS).map(|step| today - (DAY_MS << step));
        let others = self.record.missing.within(range).flat_map(|other| [other.range.start, other.range.end]);

        let inner =
            ages.chain(others).chain([self.engine.expired_before().0]).filter(|edge| range.contains(edge));
        let edges = Vec::from_iter(inner.chain([range.start, range.end]).collect::<BTreeSet<i64>>());
        edges.windows(2).map(|pair| own.part(pair[0]..pair[1])).collect()
    }

    async fn fill(&mut self, sources: &Sources, part: &OwnRange) -> Verdict {
        let range = &part.missing.range;
        if range.end <= self.engine.expired_before().0 {
            return Verdict::Complete;
        }

        let verdict = self.fill_from_replicas(sources, part).await;
        let has_intact_replica =
            sources.keys().any(|node| is_intact(self.record, node, range, part.missing.cause));
        if verdict == Verdict::Complete || has_intact_replica && self.checksums_before(part).is_none() {
            return verdict;
        }

        match self.fill_from_archive(part).await {
            Ok(true) => Verdict::Complete,
            Ok(false) => verdict,
            Err(error) => match verdict {
                // Lost objects are no error, so the archive may still have the samples.
                Verdict::NoSource(reason) => {
                    Verdict::Waiting(format!("{reason}, and the archive fails: {error:#}"))
                }
                verdict => verdict,
            },
        }
    }

    async fn fill_from_replicas(&mut self, sources: &Sources, part: &OwnRange) -> Verdict {
        let missing = &part.missing;
        let mut sources: Vec<_> = sources.iter().collect();
        sources.sort_by_key(|(node, _)| !is_intact(self.record, node, &missing.range, missing.cause));

        let (mut copied, mut failure) = (Vec::new(), None);
        for (node, source) in sources {
            let copy = match source {
                Ok(source) => self.copy(source, part).await.map_err(|error| format!("{error:#}")),
                Err(reason) => Err(reason.clone()),
            };
            match copy {
                Ok(copy) => copied.push(copy),
                Err(reason) => failure = failure.or(Some(format!("cannot copy from {node}: {reason}"))),
            }

            let is_complete = judge(self.record, missing, &copied) == Verdict::Complete;
            if is_complete || source.is_ok() && self.matches_checksums(part).await {
                return Verdict::Complete;
            }
        }
        failure.map_or_else(|| judge(self.record, missing, &copied), Verdict::Waiting)
    }

    async fn copy(&mut self, source: &Source, part: &OwnRange) -> anyhow::Result<Copied> {
        let segments = self.damaged_segments(part);
        if segments.is_empty() {
            self.copier.copy_missing_days(source, &part.missing.range).await?;
        }
        for segment in segments {
            let is_intact = !self.record.missing.lacks(&source.node, &segment.range);
            if is_intact && !self.fetched.segments.contains(&segment.range) {
                self.copier.copy_segment(source, &segment).await?;
                self.fetched.segments.push(segment.range);
            }
        }

        self.copier.copy_range(source, &part.missing.range).await?;
        Ok(Copied { node: source.node.clone(), progress: source.progress })
    }

    /// Returns whether the part is provably complete afterwards.
    async fn fill_from_archive(&mut self, part: &OwnRange) -> anyhow::Result<bool> {
        let Some(archive) = self.state.archive.get() else { return Ok(self.matches_checksums(part).await) };
        let range = &part.missing.range;
        let segments = self.damaged_segments(part);
        let was_downsampled = !segments.is_empty() && segments.iter().all(|segment| segment.was_downsampled);

        if self.fetched.imported.gaps(range).next().is_some() {
            let raw_from = match segments.first() {
                None => self.now_ms - RAW_DAYS * DAY_MS,
                Some(_) if was_downsampled => i64::MAX,
                Some(_) => i64::MIN,
            };
            self.leader_client.wait_for_group_state(self.shard(), self.record).await?;
            let days = archive.import(self.shard(), range.clone(), TimestampMs(raw_from)).await?;
            self.fetched.archived_days.extend(days);
            self.fetched.imported.insert(range.clone());
        }

        // A day is downsampled only once the archive has all of it.
        let damaged: TimeRanges = segments.iter().map(|segment| segment.range.clone()).collect();
        let is_archived =
            [&damaged, &self.fetched.archived_days].iter().all(|times| times.gaps(range).next().is_none());
        Ok(was_downsampled && is_archived || self.matches_checksums(part).await)
    }

    async fn restore(&mut self, sources: &Sources, own: &OwnRange, deadline: Instant, outcome: &mut Outcome) {
        let RestoreStep { done, lost, obstacle } = self.restore_from_archive(own, deadline).await;
        outcome.filled.extend(done.iter().map(|range| own.part(range.clone())));

        let mut rest = TimeRanges::from_iter(done.gaps(&own.missing.range));
        let mut failed = Vec::new();
        for (range, reason) in lost {
            rest.remove(range.clone());
            failed.push((range, Verdict::NoSource(reason)));
        }
        if let Some(reason) = obstacle {
            failed.extend(rest.into_iter().map(|range| (range, Verdict::Waiting(reason.clone()))));
        }

        for (range, verdict) in failed {
            for part in self.parts_of(&own.part(range)) {
                let mut intact = sources.clone();
                let Range { start, end } = part.missing.range;
                intact.retain(|node, _| {
                    self.record
                        .missing
                        .of(node)
                        .all(|theirs| theirs.range.end <= start || end <= theirs.range.start)
                });
                // Until the record lists this range, it does not list those of the others either.
                let is_copied =
                    own.is_recorded && self.fill_from_replicas(&intact, &part).await == Verdict::Complete;
                outcome.add(part, if is_copied { Verdict::Complete } else { verdict.clone() });
            }
        }
    }

    async fn restore_from_archive(&self, own: &OwnRange, deadline: Instant) -> RestoreStep {
        let Some(archive) = self.state.archive.get() else {
            let reason =
                "no archive is configured on this node (err-saturn-archive-not-configured)".to_owned();
            return RestoreStep { obstacle: Some(reason), ..RestoreStep::default() };
        };
        // The shard store has the restore's options.
        if self.leader_client.wait_for_group_state(self.shard(), self.record).await.is_err() {
            return RestoreStep::default();
        }
        archive.restore(self.shard(), own.missing.range.clone(), deadline).await
    }

    fn damaged_segments(&self, part: &OwnRange) -> Vec<DamagedSegment> {
        let range = &part.missing.range;
        let mut segments = self.state.losses.damaged_segments(self.shard());
        segments.retain(|segment| segment.range.start < range.end && range.start < segment.range.end);
        segments.retain(|_| part.missing.cause == LossCause::DamagedSegment);
        segments
    }

    /// The checksums that the windows of a part had before the loss, if all are known.
    fn checksums_before(&self, part: &OwnRange) -> Option<Vec<(i64, u64)>> {
        let known: BTreeMap<i64, u64> =
            self.damaged_segments(part).into_iter().flat_map(|segment| segment.checksums).collect();
        let Range { start, end } = part.missing.range;
        let windows = start.div_euclid(WINDOW_MS)..=(end - 1).div_euclid(WINDOW_MS);
        windows
            .map(|window| {
                known.get_key_value(&window.checked_mul(WINDOW_MS)?).map(|(start, sum)| (*start, *sum))
            })
            .collect()
    }

    /// Whether this node has exactly the samples again that it had before the loss.
    async fn matches_checksums(&self, part: &OwnRange) -> bool {
        let Some(checksums) = self.checksums_before(part) else { return false };
        let (engine, shard) = (self.engine.clone(), self.shard());
        let matches = move |(start, before): (i64, u64)| {
            let digest = engine.digest(shard, TimestampMs(start));
            digest.is_ok_and(|buckets| buckets.into_iter().fold(0, u64::wrapping_add) == before)
        };
        tokio::task::spawn_blocking(move || checksums.into_iter().all(matches)).await.unwrap_or(false)
    }
}
