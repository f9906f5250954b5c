//! The part of a replica in a restore, and the archive as a source for other missing ranges.

use std::cmp::Reverse;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use saturn_archive::merge::knows;
use saturn_archive::restore::{Import, ImportTarget, imports};
use saturn_archive::{ArchiveError, Catalogue, DAY_MS};
use saturn_cluster::{ArchiveSource, RestoreStep, Serving};
use saturn_model::{Days, ShardId, TimestampMs};
use saturn_ring::{ArchiveDeletion, ArchiveIndex, LossCause, TimeRanges};
use saturn_storage::ObjectScope;

use super::job::RestoreJob;
use crate::archiver::Archiver;
use crate::archiver::group::read_shard_index;

/// Interval between checks whether the leader has merged the catalogue.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// A step ends after this many consecutive objects for which the store has failed.
const FAILURES_MAX: u32 = 3;

impl ArchiveSource for Archiver {
    fn restore(&self, shard: ShardId, range: Range<i64>, deadline: Instant) -> BoxFuture<'_, RestoreStep> {
        Box::pin(async move {
            let step = self.restore_step(shard, range, deadline).await;
            step.unwrap_or_else(|error| RestoreStep {
                obstacle: Some(format!("{error:#}")),
                ..RestoreStep::default()
            })
        })
    }

    fn import(
        &self,
        shard: ShardId,
        range: Range<i64>,
        raw_from: TimestampMs,
    ) -> BoxFuture<'_, Result<TimeRanges>> {
        Box::pin(async move {
            let serving = self.state.until_serving().await;
            let (index, deleted_through) = read_shard_index(&serving.cluster, shard)?;
            let target = self.target(&serving, shard, deleted_through);

            target.import_complete_days(imports(&index, &range, raw_from.0)).await
        })
    }
}

impl Archiver {
    fn target(&self, serving: &Serving, shard: ShardId, deleted_through: u64) -> ImportTarget {
        // Queries must find the raw samples of old days as soon as they find their series.
        self.refresh_shard(serving, shard);
        ImportTarget { view: Arc::clone(&self.view), engine: serving.engine.clone(), shard, deleted_through }
    }

    /// Returns the shard's job once it is merged, or `None` at the deadline.
    async fn merged_job(
        &self,
        serving: &Serving,
        shard: ShardId,
        deadline: Instant,
    ) -> Result<Option<RestoreJob>> {
        loop {
            let job =
                RestoreJob::read(&serving.cluster, shard)?.context("run `saturnctl archive restore`")?;
            match &job.error {
                Some(error) => bail!("{error}"),
                None if job.is_merged => return Ok(Some(job)),
                None if Instant::now() >= deadline => return Ok(None),
                None => tokio::time::sleep(POLL_EVERY).await,
            }
        }
    }

    async fn restore_step(
        &self,
        shard: ShardId,
        range: Range<i64>,
        deadline: Instant,
    ) -> Result<RestoreStep> {
        let serving = self.state.until_serving().await;
        let Some(job) = self.merged_job(&serving, shard, deadline).await? else {
            return Ok(RestoreStep::default());
        };
        let (index, deleted_through) = read_shard_index(&serving.cluster, shard)?;
        let mut wanted = self.imports_of(shard, &job, &index, &range).await?;
        wanted.sort_by_key(|import| Reverse(import.span));
        self.restores.lock().expect_objects(job.request.id, &wanted);

        // Going back in time changes nothing in a day that the nodes have, and in which nothing was deleted since.
        let missing = serving.cluster.missing_ranges(shard);
        let lacking: TimeRanges = missing
            .iter()
            .filter(|missing| missing.cause == LossCause::Restore)
            .map(|missing| missing.range.clone())
            .collect();
        let is_unaffected = |import: &Import| {
            let times = import.span.range();
            job.request.options.at_ms.is_some()
                && !lacking.overlaps(&times)
                && is_among(import, &imports(&index, &times, i64::MIN))
        };

        let mut step = RestoreStep { done: [range].into(), ..RestoreStep::default() };
        let mut left: Vec<Range<i64>> = wanted.iter().rev().map(|import| import.span.range()).collect();
        let archived: TimeRanges = wanted.iter().map(Import::sample_times).collect();
        let mut awaited = TimeRanges::new();
        let mut offline = Days::default();
        let (mut failures, mut has_progress) = (0, false);
        let target = self.target(&serving, shard, deleted_through);
        let mut results = pin!(target.import_all(wanted));
        while let Some((import, result)) = results.next().await {
            left.pop();
            match result {
                Ok(samples) => {
                    self.restores.lock().count_object(&import, samples);
                    failures = 0;
                    has_progress = true;
                }
                Err(error) if ArchiveError::is_offline_object(&error) && is_unaffected(&import) => {
                    self.restores.lock().count_object(&import, 0);
                }
                Err(error) => {
                    failures += u32::from(!ArchiveError::is_unreadable_object(&error));
                    if ArchiveError::is_lost_object(&error) {
                        record_loss(&mut step, &import, &error);
                    } else if ArchiveError::is_offline_object(&error) {
                        self.restores.lock().await_thaw(&import);
                        offline.insert(import.span.start.0);
                        awaited.insert(import.span.range());
                    } else {
                        step.obstacle = Some(format!("{error:#}"));
                        awaited.insert(import.span.range());
                    }
                }
            }

            // The next step would import all objects of an unfinished day again.
            let day = import.span.start.0.div_euclid(DAY_MS);
            let is_day_done = left.last().is_none_or(|next| next.start.div_euclid(DAY_MS) != day);
            if failures == FAILURES_MAX || has_progress && is_day_done && Instant::now() >= deadline {
                break;
            }
        }

        if !offline.is_empty() {
            let reasons =
                std::iter::once(ArchiveError::Offline(offline.to_string()).to_string()).chain(step.obstacle);
            step.obstacle = Some(Vec::from_iter(reasons).join("; "));
        }
        // A restore that is still making progress has not failed.
        if failures < FAILURES_MAX && !left.is_empty() {
            step.obstacle = None;
        }
        let awaited = awaited.iter().filter_map(|spans| trim_to_samples(spans, &archived));
        left.into_iter().chain(awaited).for_each(|times| step.done.remove(times));
        Ok(step)
    }

    /// The objects of a job that overlap `range`.
    async fn imports_of(
        &self,
        shard: ShardId,
        job: &RestoreJob,
        index: &ArchiveIndex,
        range: &Range<i64>,
    ) -> Result<Vec<Import>> {
        let options = &job.request.options;
        let is_later = |deletion: &&ArchiveDeletion| {
            deletion.number > job.deleted_through && deletion.id.is_none_or(|id| !job.repeated.contains(&id))
        };

        let mut wanted = imports(index, range, job.request.raw_from_ms());
        if let Some(at_ms) = options.at_ms {
            let earlier = match job.earlier {
                Some(revision) => Catalogue::read(self.view.bucket(), shard, revision).await?.content.index,
                None => ArchiveIndex::default(),
            };
            let current = std::mem::replace(&mut wanted, imports(&earlier, range, job.request.raw_from_ms()));
            // Queries read raw samples only from the current objects.
            wanted.iter_mut().for_each(|import| import.wants_raw |= !is_among(import, &current));

            let was_made = |deletion: &&ArchiveDeletion| {
                deletion.at_ms.is_some_and(|made_ms| made_ms <= at_ms) && !knows(&earlier, deletion)
            };
            apply_deletions(
                &mut wanted,
                index.deletions.values().filter(|deletion| is_later(deletion) || was_made(deletion)),
            );
        }

        let scope = ObjectScope { series: options.scope.series.clone(), times: options.scope.times.clone() };
        wanted
            .retain(|import| import.span.start.0 < scope.times.end && scope.times.start < import.span.end.0);
        for import in &mut wanted {
            let is_whole = scope.series.is_empty()
                && scope.times.start <= import.span.start.0
                && import.span.end.0 <= scope.times.end;
            import.only = (!is_whole).then(|| scope.clone());
        }

        let mut displaced = imports(&job.displaced, range, i64::MIN);
        apply_deletions(&mut displaced, index.deletions.values().filter(is_later));
        wanted.extend(displaced);
        Ok(wanted)
    }
}

/// Whether `current` has the object of an import, with none of its samples deleted.
fn is_among(import: &Import, current: &[Import]) -> bool {
    current.iter().any(|now| now.object.name == import.object.name && now.deletions.is_empty())
}

fn apply_deletions<'a>(imports: &mut [Import], deletions: impl Iterator<Item = &'a ArchiveDeletion>) {
    for selection in deletions.flat_map(|deletion| &deletion.selections) {
        let affected = imports
            .iter_mut()
            .filter(|import| selection.start < import.span.end && import.span.start <= selection.end);
        affected.for_each(|import| import.deletions.push(selection.clone()));
    }
}

fn record_loss(step: &mut RestoreStep, import: &Import, error: &anyhow::Error) {
    let span = import.span.range();
    let lost = step.done.overlapping(&span).map(|done| done.start.max(span.start)..done.end.min(span.end));
    step.lost.extend(lost.map(|times| (times, format!("{error:#} (err-saturn-archive-object-lost)"))));
    step.done.remove(span);
}

/// Cuts off the ends of `spans` in which nothing is archived, so that queries which only touch them succeed. Inner
/// gaps stay, because the shard's record would otherwise list each day by itself.
fn trim_to_samples(spans: &Range<i64>, archived: &TimeRanges) -> Option<Range<i64>> {
    let first = archived.overlapping(spans).next()?;
    let last = archived.overlapping(spans).next_back()?;
    Some(first.start.max(spans.start)..last.end.min(spans.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn awaited_objects_are_missing_from_their_first_sample_to_their_last() {
        let archived = TimeRanges::from([7..95, 103..190, 200..320]);
        assert_eq!(trim_to_samples(&(0..200), &archived), Some(7..190));
        assert_eq!(trim_to_samples(&(210..220), &archived), Some(210..220));
        assert_eq!(trim_to_samples(&(95..103), &archived), None);
    }
}
