//! The part of a shard's leader in a restore: it accepts the job, merges the catalogue, and marks the missing ranges.
//!
//! Every step can be repeated. Ranges are marked before the index changes, because that shows what was new.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::StreamExt as _;
use saturn_archive::merge::{Merge, Merged, unknown_deletions};
use saturn_archive::{
    ArchiveError, Catalogue, Catalogues, Owner, listed_write, sample_objects, shard_directory,
};
use saturn_ring::{ArchiveCatalogue, ArchiveIndex, LossCause, TimeRanges};

use super::job::{RestoreJob, RestoreRequest, is_drill};
use crate::archiver::Archiver;
use crate::archiver::group::{LedShard, read_shard_index};

/// Interval between attempts, and between searches for jobs that came with a leadership.
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// Number of shards that are merged concurrently.
const SHARDS_AT_ONCE: usize = 8;
/// How long after its start a restore may still be about to claim the archive.
const CLAIM_WITHIN_MS: i64 = 60_000;

impl Archiver {
    /// Merges the catalogues of the shards that this node leads, whenever they have a new job. Never returns.
    pub(crate) async fn run_restores(self: Arc<Self>) {
        let serving = &*self.state.until_serving().await;
        loop {
            let shards = serving.cluster.leaderships().into_iter().map(|lead| LedShard {
                archiver: &self,
                serving,
                lead,
            });
            let merges = futures::stream::iter(Vec::from_iter(shards)).for_each_concurrent(SHARDS_AT_ONCE, |shard| async move {
                if let Err(error) = shard.continue_restore().await {
                    tracing::debug!(shard = %shard.lead.shard, error = format!("{error:#}"), "cannot continue a restore yet");
                }
            });
            merges.await;

            self.metrics.restoring.set(
                self.restore_report()
                    .is_some_and(|report| report.is_running || report.error.is_some())
                    .into(),
            );
            let _ = tokio::time::timeout(RETRY_EVERY, self.restore_wake.notified()).await;
        }
    }
}

/// The highest revision that an index has completely.
pub(super) fn complete_revision(index: &ArchiveIndex) -> u64 {
    index.listed.max(index.changed)
}

fn times_of(index: &ArchiveIndex) -> TimeRanges {
    sample_objects(index).map(|(span, _)| span.range()).collect()
}

impl LedShard<'_> {
    /// Stores the job of a restore in place of an earlier one.
    pub(in crate::archiver) async fn begin_restore(&self, request: RestoreRequest) -> Result<()> {
        let (cluster, shard) = (&self.serving.cluster, self.lead.shard);
        let _one_job = self.archiver.job_locks.lock(shard).await;
        cluster.confirm_leadership(self.lead).await?;

        let former = RestoreJob::read(cluster, shard)?;
        let is_fetching = cluster.missing_ranges(shard).iter().any(|missing| missing.cause.is_restore());
        let is_partial = former.as_ref().is_some_and(|former| former.is_partial);
        let unfinished = former.filter(|former| is_fetching || !former.is_merged);
        let is_other_scope =
            unfinished.as_ref().is_some_and(|former| former.request.options.scope != request.options.scope);
        ensure!(
            !is_other_scope || !is_fetching,
            "another restore is not finished: see `saturnctl shard missing`"
        );

        let (index, deleted_through) = read_shard_index(cluster, shard)?;
        let ends_drill = is_drill(cluster, shard) && !request.options.is_read_only;
        let was_first = unfinished.as_ref().is_some_and(|former| former.is_first && !former.is_merged);
        let job = RestoreJob {
            request,
            is_first: complete_revision(&index) == 0 || ends_drill || was_first,
            is_partial,
            deleted_through,
            repeated: [].into(),
            earlier: None,
            displaced: unfinished.map(|former| former.displaced).unwrap_or_default(),
            is_merged: false,
            error: None,
        };

        let mut writes = vec![job.write(), job.drill_write()];
        if cluster.read_entries(shard, ArchiveIndex::LISTED_KEY)?.is_empty() {
            // From now on, the group keeps its deletions.
            writes.push(listed_write(0));
        }
        self.write_in_batches(writes).await?;
        if job.is_first {
            let until_now = i64::MIN..job.request.started_ms;
            self.mark(&job, &[until_now].into(), LossCause::Restore).await?;
        }
        Ok(())
    }

    /// Marks the part of `times` that is in the job's scope.
    async fn mark(&self, job: &RestoreJob, times: &TimeRanges, cause: LossCause) -> Result<()> {
        let cluster = &self.serving.cluster;
        let mut wanted = TimeRanges::from([job.request.options.scope.times.clone()]);
        wanted.extend(times_of(&job.displaced));
        wanted.remove(cluster.sample_time_limit()?..i64::MAX);
        Ok(cluster.mark_for_restore(self.lead.shard, &times.intersection(&wanted).collect(), cause).await?)
    }

    async fn continue_restore(&self) -> Result<()> {
        let (cluster, shard) = (&self.serving.cluster, self.lead.shard);
        let unmerged = || anyhow::Ok(RestoreJob::read(cluster, shard)?.filter(|job| !job.is_merged));
        if unmerged()?.is_none() {
            return Ok(());
        }
        let _no_round = self.archiver.index_locks.lock(shard).await;
        let _one_job = self.archiver.job_locks.lock(shard).await;
        cluster.confirm_leadership(self.lead).await?;
        let Some(mut job) = unmerged()? else { return Ok(()) };

        let error = match self.is_claimed(&job.request).await {
            Ok(false) => return Ok(()),
            Ok(true) => self.merge(&mut job).await.err(),
            Err(error) => Some(error),
        };
        let error = error.map(|error| format!("shard {shard}: {error:#}"));
        if error.is_some() && error == job.error {
            return Ok(());
        }
        error.iter().for_each(|error| tracing::warn!(error, "cannot restore a shard yet; retrying"));

        let is_merged = error.is_none();
        self.write_in_batches(vec![RestoreJob { is_merged, error, ..job }.write()]).await?;
        if is_merged {
            cluster.entries_restored(shard);
            self.archiver.wake.notify_one();
        }
        Ok(())
    }

    /// Whether the former owner has been told to stop, if that is needed.
    async fn is_claimed(&self, request: &RestoreRequest) -> Result<bool> {
        let own = self.serving.cluster.settings()?.cluster;
        if request.options.is_read_only
            || Owner::read(self.archiver.view.bucket()).await?.is_some_and(|owner| owner.cluster == own)
        {
            return Ok(true);
        }
        let is_overdue = self.archiver.clock.now_ms() > request.started_ms + CLAIM_WITHIN_MS;
        ensure!(!is_overdue, "another cluster owns the archive: run `saturnctl archive restore` again");
        Ok(false)
    }

    async fn merge(&self, job: &mut RestoreJob) -> Result<()> {
        let (cluster, shard) = (&self.serving.cluster, self.lead.shard);
        let catalogues = Catalogues::list(self.archiver.view.bucket(), shard).await?;
        let latest = self.catalogue_to_merge(job, &catalogues).await?;
        let merged = match &latest {
            Some(latest) => self.merge_index(job, latest, catalogues.highest()).await?,
            None => Merged { index: read_shard_index(cluster, shard)?.0, ..Merged::default() },
        };
        let earlier = match job.request.options.at_ms {
            Some(at_ms) => catalogues.at(at_ms).await?,
            None => None,
        };

        let is_limited = !job.request.options.scope.is_everything();
        job.is_partial |= is_limited && !merged.adopted.is_empty();
        job.earlier = earlier.as_ref().map(|earlier| earlier.revision);
        job.displaced.objects.extend(merged.displaced.objects);
        job.displaced.deletions.extend(merged.displaced.deletions);
        self.write_in_batches(vec![job.write()]).await?;

        let mut new = merged.adopted;
        new.extend(times_of(&job.displaced));
        let mut known = times_of(earlier.as_ref().map_or(&merged.index, |earlier| &earlier.content.index));
        if job.is_first || job.is_partial {
            new.extend(std::mem::take(&mut known));
        }
        new.iter().for_each(|times| known.remove(times.clone()));
        self.mark(job, &new, LossCause::Restore).await?;
        self.mark(job, &known, LossCause::Reimport).await?;

        self.restore_entries(
            job,
            &catalogues,
            earlier.or(latest.filter(|_| job.request.options.at_ms.is_none())),
        )
        .await?;
        self.write_in_batches(merged.writes).await?;
        if !is_limited {
            cluster.clear_recovery_ranges(shard).await?;
            job.is_partial = false;
        }
        Ok(())
    }

    /// The latest catalogue, unless the index is known to include it.
    async fn catalogue_to_merge(
        &self,
        job: &RestoreJob,
        catalogues: &Catalogues<'_>,
    ) -> Result<Option<Catalogue>> {
        let (cluster, shard) = (&self.serving.cluster, self.lead.shard);
        let RestoreRequest { options, owner, archived_shards, .. } = &job.request;
        let known = complete_revision(&read_shard_index(cluster, shard)?.0);
        let is_current = known >= catalogues.highest() && known > ArchiveCatalogue::revision_base(*owner);
        if is_current && !job.is_first && !options.is_read_only {
            return Ok(None);
        }

        // Without missing ranges, the operator has accepted the loss.
        let is_awaited =
            !job.is_first || cluster.missing_ranges(shard).iter().any(|missing| missing.cause.is_restore());
        match catalogues.latest().await.map_err(anyhow::Error::from) {
            Ok(None) if job.is_first && is_awaited && shard.0 < *archived_shards => {
                bail!(
                    "the archive has no catalogue of this shard: complete the copy of the bucket \
                     (err-saturn-archive-incomplete)"
                )
            }
            Err(error)
                if ArchiveError::is_unreadable_object(&error) && (options.at_ms.is_some() || !is_awaited) =>
            {
                Ok(catalogues.at(i64::MAX).await?)
            }
            latest => latest.context("cannot read the latest catalogue; to restore an earlier one, use --at"),
        }
    }

    /// Makes the catalogue's deletions on the nodes, and computes the new index.
    async fn merge_index(&self, job: &mut RestoreJob, latest: &Catalogue, highest: u64) -> Result<Merged> {
        let (cluster, shard) = (&self.serving.cluster, self.lead.shard);
        let theirs = &latest.content.index;
        // A shard without an index has none of the samples that these deletions have removed.
        let (own, _) = read_shard_index(cluster, shard)?;
        for deletion in unknown_deletions(&own, theirs).into_iter().filter(|_| complete_revision(&own) > 0) {
            let id = deletion.id.unwrap_or_default();
            job.repeated.insert(id);
            cluster.repeat_deletion(shard, id, deletion.selections).await?;
        }

        let (own, deleted_through) = read_shard_index(cluster, shard)?;
        let mut present = HashSet::new();
        if !own.objects.is_empty() {
            let listing = self.archiver.view.bucket().list(&shard_directory(shard)).await?;
            present.extend(listing.into_iter().map(|found| found.name));
        }

        let revision_base = ArchiveCatalogue::revision_base(job.request.owner);
        let now_ms = self.archiver.clock.now_ms();
        Ok(Merge { own: &own, theirs, present: &present, deleted_through, highest, revision_base, now_ms }
            .run())
    }
}
