//! Restores a cluster from the archive. A new cluster gets samples and settings; the cluster that wrote the
//! archive gets only samples by default.
//!
//! Each node fetches the samples of its own shards, and the leader of each shard's Raft group writes the
//! group's entries. A node keeps the plan and its progress in `restore.json` until it is done, so a restore
//! continues after a restart or an outage of the store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_archive::restore::{self, Catalogue};
use saturn_archive::{ArchiveError, PREFIX, StoreWrite};
use saturn_cluster::families::Backup;
use saturn_cluster::{ClusterSettings, Leadership, Serving, StoreEntry, replace_file};
use saturn_model::{ShardId, TimestampMs};
use saturn_proto::report::RestoreReport;
use saturn_ring::ArchiveIndex;
use serde::{Deserialize, Serialize};

use super::{Archiver, group};

/// The key that holds the token of the last restore that changed a group's entries.
const RESTORED: &str = "archive/restored";
/// The prefix of that token after a read-only restore.
const DRILL: &str = "drill";
/// Maximum size of the entries that are written at once.
const BATCH_BYTES: usize = 512 << 10;
/// How long the leaders of all shards may take to write their entries.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options of a restore.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoreOptions {
    /// The point in time to restore. `None` means the latest.
    pub(crate) at_ms: Option<i64>,
    /// Maximum age of the raw samples that are restored.
    pub(crate) samples: Duration,
    /// Whether the archive remains owned by the cluster that wrote it.
    pub(crate) is_read_only: bool,
    /// Whether the cluster that owns the archive also gets back its settings, rules and dashboards.
    pub(crate) with_settings: bool,
}

/// How a restore treats the entries of the shards' Raft groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum EntriesAction {
    /// A new cluster gets all entries, including the archive index.
    TakeOver,
    /// Like `TakeOver`, but without notification settings, so that a drill sends no notifications.
    Drill,
    /// All entries except the archive index are replaced.
    Replace,
    /// The entries stay. The index continues after the catalogues that another cluster has written.
    TakeBack,
    /// A recovered cluster keeps its entries. Where the archive is ahead of the surviving replicas, the group
    /// gets the archive's index.
    Continue,
}

/// The restore that all members carry out.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RestorePlan {
    /// The point in time to restore. `None` means the latest.
    at_ms: Option<i64>,
    /// Of older days only downsampled data is restored. Their raw samples are read from the archive.
    samples_from_ms: i64,
    /// Identifies a takeover of the archive, so that each group restores its entries only once.
    token: Option<String>,
    /// An action other than a takeover, and its token.
    #[serde(default)]
    other: Option<(EntriesAction, String)>,
    /// Whether the cluster lacks the samples until they are restored, so that queries must warn.
    #[serde(default)]
    is_needed: bool,
    /// The number of shards, which a node must know before it begins.
    #[serde(default)]
    shards: u16,
}

impl RestorePlan {
    fn entries(&self) -> Option<(EntriesAction, &str)> {
        let other = self.other.as_ref().map(|(action, token)| (*action, token.as_str()));
        other.or(self.token.as_deref().map(|token| (EntriesAction::TakeOver, token)))
    }
}

/// The content of `restore.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct UnfinishedRestore {
    #[serde(rename = "order")]
    plan: RestorePlan,
    /// Everything that begins at this time or later is restored.
    done_from_ms: i64,
    /// Objects that the store has lost.
    lost: Vec<String>,
}

impl Archiver {
    /// Prepares the archive and the cluster for a restore, and returns the plan for all members.
    pub(crate) async fn plan_restore(
        &self,
        serving: &Serving,
        options: RestoreOptions,
    ) -> Result<RestorePlan> {
        let (own, at_ms) = (serving.cluster.settings()?, options.at_ms);
        let stored = Catalogue::read(&self.view, ShardId(0), at_ms).await?.settings(&self.view).await?;
        let settings: ClusterSettings = serde_json::from_slice(&stored.context(match at_ms {
            Some(_) => "the archive has no state for that time: pass a later time with --at",
            None => "the archive is empty: check --archive.url",
        })?)?;
        if settings.shards != own.shards {
            bail!(
                "the archive's cluster was formed with {} shards, but this one with {}: form a new \
                 cluster with --cluster.shards {} (err-saturn-archive-shard-count)",
                settings.shards,
                own.shards,
                settings.shards
            );
        }
        let (mut owner, is_own) = self.owner(own.cluster).await?;
        let is_recovered = serving.cluster.former_cluster() == Some(settings.cluster);
        let has_written = is_recovered || self.was_owner(own.cluster).await?;
        ensure!(
            !(options.is_read_only && has_written),
            "--read-only cannot be used on the cluster that wrote the archive"
        );
        let action = match (has_written, is_own) {
            _ if is_recovered => Some(EntriesAction::Continue),
            (false, _) if options.is_read_only => Some(EntriesAction::Drill),
            (false, _) => None,
            (true, false) => Some(EntriesAction::TakeBack),
            (true, true) => options.with_settings.then_some(EntriesAction::Replace),
        };
        serving.cluster.import_generations(&settings.tenants.generations).await?;
        if !has_written || action == Some(EntriesAction::Replace) {
            serving.cluster.import_settings(&settings).await?;
        }
        // This comes after the settings, so that a restore that is interrupted in between starts again.
        if !is_own && !options.is_read_only {
            owner += 1;
            self.claim(own.cluster, owner).await?;
        }
        let samples_ms = i64::try_from(options.samples.as_millis()).unwrap_or(i64::MAX);
        // A takeover may have stopped before all groups had their entries. Groups that have them ignore the
        // token.
        let token = (action.is_none() && owner > 1).then(|| owner.to_string());
        let other = action.map(|action| (action, uuid::Uuid::new_v4().to_string()));
        Ok(RestorePlan {
            at_ms,
            samples_from_ms: self.clock.now_ms().saturating_sub(samples_ms),
            token,
            other,
            is_needed: !has_written,
            shards: serving.cluster.shard_count()?,
        })
    }

    /// Restores this node's shards in the background. The plan replaces an unfinished one.
    pub(crate) fn begin_restore(
        self: &Arc<Self>,
        serving: Arc<Serving>,
        mut plan: RestorePlan,
    ) -> Result<()> {
        plan.is_needed |= self.unfinished().is_some_and(|before| before.plan.is_needed);
        self.start_restore(serving, UnfinishedRestore { plan, done_from_ms: i64::MAX, lost: Vec::new() })
    }

    /// Continues a restore that a restart or an error has interrupted.
    pub(super) fn resume_restore(self: &Arc<Self>, serving: &Arc<Serving>) {
        let is_running = self.progress.lock().restore.as_ref().is_some_and(|restore| restore.is_running);
        if !is_running && let Some(unfinished) = self.unfinished() {
            let _ = self.start_restore(Arc::clone(serving), unfinished);
        }
    }

    fn unfinished(&self) -> Option<UnfinishedRestore> {
        serde_json::from_slice(&std::fs::read(&self.restore_file).ok()?).ok()
    }

    /// Stores the progress, and makes queries warn about the missing time range.
    fn save_progress(&self, serving: &Serving, unfinished: &UnfinishedRestore) -> Result<()> {
        if unfinished.plan.is_needed {
            serving.cluster.announce_restoring(TimestampMs(unfinished.done_from_ms.min(self.clock.now_ms())));
        }
        self.metrics.restoring.set(1);
        replace_file(&self.restore_file, &serde_json::to_vec(unfinished)?)
    }

    fn start_restore(self: &Arc<Self>, serving: Arc<Serving>, unfinished: UnfinishedRestore) -> Result<()> {
        {
            let mut progress = self.progress.lock();
            if progress.restore.as_ref().is_some_and(|restore| restore.is_running) {
                bail!("a restore is already running on this node: see `saturnctl archive status`");
            }
            self.save_progress(&serving, &unfinished)?;
            progress.restore = Some(RestoreReport { is_running: true, ..RestoreReport::default() });
        }
        let archiver = Arc::clone(self);
        saturn_cluster::tasks::spawn("archive restore", async move {
            let restored = archiver.restore(&serving, unfinished).await;
            archiver.report(|report| {
                report.is_running = false;
                match restored {
                    Ok(()) => tracing::info!(
                        samples = report.samples,
                        "restored this node's shards from the archive"
                    ),
                    Err(error) => {
                        let error = format!("{error:#}");
                        tracing::error!(error, "the restore from the archive failed");
                        report.error = Some(error);
                    }
                }
            });
        });
        Ok(())
    }

    fn report(&self, change: impl FnOnce(&mut RestoreReport)) {
        change(self.progress.lock().restore.get_or_insert_default());
    }

    async fn restore(&self, serving: &Serving, mut unfinished: UnfinishedRestore) -> Result<()> {
        let continued = "the restore will resume automatically";
        while serving.cluster.shard_count()? < unfinished.plan.shards {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let (shards, plan) = (serving.cluster.held_shards()?, unfinished.plan.clone());
        if let Some(entries) = plan.entries() {
            let restoring = tokio::time::timeout(
                ENTRIES_TIMEOUT,
                self.restore_entries(serving, (plan.at_ms, entries), &shards),
            );
            restoring
                .await
                .context("the Raft groups of some shards have no leader")
                .flatten()
                .context(continued)?;
        }
        if plan.entries().is_none_or(|(action, _)| action != EntriesAction::TakeBack) {
            self.restore_samples(serving, &shards, &mut unfinished).await.context(continued)?;
        }
        std::fs::remove_file(&self.restore_file)
            .with_context(|| format!("cannot remove {}", self.restore_file.display()))?;
        self.metrics.restoring.set(0);
        if plan.is_needed {
            serving.cluster.announce_restored().await;
        }
        match &unfinished.lost[..] {
            [] => Ok(()),
            [first, ..] => {
                bail!("restored everything except {} lost or damaged objects: {first}", unfinished.lost.len())
            }
        }
    }

    async fn restore_samples(
        &self,
        serving: &Serving,
        shards: &[ShardId],
        unfinished: &mut UnfinishedRestore,
    ) -> Result<()> {
        // Queries must find the old days as soon as they are restored.
        self.refresh(serving);
        let (mut earlier, mut all) = (BTreeMap::<ShardId, Arc<ArchiveIndex>>::new(), Vec::new());
        for shard in shards {
            if unfinished.plan.at_ms.is_some() {
                earlier.insert(
                    *shard,
                    Arc::new(Catalogue::read(&self.view, *shard, unfinished.plan.at_ms).await?.index),
                );
            }
            let index = earlier.get(shard).cloned().unwrap_or_else(|| self.view.index(*shard));
            all.extend(restore::spans(&index).into_iter().map(|span| (Reverse(span), *shard)));
        }
        // Restore the newest data first.
        all.sort_unstable();
        self.report(|report| report.objects = all.len() as u64);
        let raw_from = TimestampMs(unfinished.plan.samples_from_ms);
        for same_start in all.chunk_by(|a, b| a.0.0.start == b.0.0.start) {
            let start = same_start[0].0.0.start.0;
            if start >= unfinished.done_from_ms {
                self.report(|report| report.done += same_start.len() as u64);
                continue;
            }
            // A deletion since the restore began must stay in effect.
            self.refresh(serving);
            for (Reverse(span), shard) in same_start {
                let index = earlier.get(shard).cloned().unwrap_or_else(|| self.view.index(*shard));
                match restore::restore_samples(&self.view, &serving.engine, (*shard, &index), *span, raw_from)
                    .await
                {
                    Ok(samples) => self.report(|report| report.samples += samples),
                    Err(error) if ArchiveError::is_lost_object(&error) => {
                        unfinished.lost.push(format!("{error:#}"))
                    }
                    Err(error) => return Err(error),
                }
                self.report(|report| report.done += 1);
            }
            unfinished.done_from_ms = start;
            self.save_progress(serving, unfinished)?;
        }
        Ok(())
    }

    /// Writes the entries of the groups that this node leads, and waits until all its shards have theirs.
    async fn restore_entries(
        &self,
        serving: &Serving,
        (at_ms, (action, token)): (Option<i64>, (EntriesAction, &str)),
        shards: &[ShardId],
    ) -> Result<()> {
        let mark = if action == EntriesAction::Drill { format!("{DRILL} {token}") } else { token.to_owned() };
        let has_entries = |shard: ShardId| {
            let entries = serving.cluster.read_entries(shard, RESTORED).unwrap_or_default();
            // A group is taken over once, whatever happened to it afterwards.
            let was_taken_over =
                action == EntriesAction::TakeOver && !entries.is_empty() && !is_drill(serving, shard);
            was_taken_over || entries.iter().any(|(_, value)| value == mark.as_bytes())
        };
        let mut missing: BTreeSet<ShardId> = shards.iter().copied().collect();
        loop {
            for lead in serving
                .cluster
                .leaderships()
                .into_iter()
                .filter(|lead| missing.contains(&lead.shard) && !has_entries(lead.shard))
            {
                let mut entries = self.entries_to_write(serving, lead.shard, at_ms, action).await?;
                entries.push(StoreWrite { key: RESTORED.into(), value: Some(mark.clone().into()) });
                write_in_batches(serving, lead, entries).await?;
                serving.cluster.entries_restored(lead.shard);
            }
            missing.retain(|shard| !has_entries(*shard));
            if missing.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn entries_to_write(
        &self,
        serving: &Serving,
        shard: ShardId,
        at_ms: Option<i64>,
        action: EntriesAction,
    ) -> Result<Vec<StoreWrite>> {
        let catalogue = Catalogue::read(&self.view, shard, at_ms).await?;
        let own_entries = serving.cluster.read_entries(shard, PREFIX)?;
        let own = saturn_archive::read_index(&own_entries);
        if action == EntriesAction::TakeBack
            || (action == EntriesAction::Continue && !catalogue.is_ahead_of(&own))
        {
            return Ok(vec![catalogue.next_revision(own.revision())]);
        }
        let mut entries = catalogue.store_writes(&self.view).await?;
        let is_of_index = |key: &[u8]| key.starts_with(PREFIX.as_bytes());
        match action {
            EntriesAction::Drill => {
                entries.retain(|entry| self.services.families().backup_of(&entry.key) != Backup::NotForDrills)
            }
            EntriesAction::Replace => {
                entries.retain(|entry| !is_of_index(&entry.key));
                let restored: BTreeSet<Vec<u8>> = entries.iter().map(|entry| entry.key.clone()).collect();
                let later = serving
                    .cluster
                    .read_entries(shard, "")?
                    .into_iter()
                    .filter(|(key, _)| !is_of_index(key) && !restored.contains(key));
                entries.extend(later.map(|(key, _)| StoreWrite { key, value: None }));
            }
            EntriesAction::Continue => {
                // Only a shard without a surviving replica gets its rules and dashboards from the archive.
                entries.retain(|entry| own.revision() == 0 || is_of_index(&entry.key));
                let current: BTreeSet<Vec<u8>> =
                    serving.cluster.read_entries(shard, "")?.into_iter().map(|(key, _)| key).collect();
                entries.retain(|entry| is_of_index(&entry.key) || !current.contains(&entry.key));
                entries.splice(0..0, catalogue.superseded(&own));
            }
            EntriesAction::TakeOver | EntriesAction::TakeBack => {}
        }
        Ok(entries)
    }
}

/// Whether the last restore of a shard was read-only.
pub(super) fn is_drill(serving: &Serving, shard: ShardId) -> bool {
    let entries = serving.cluster.read_entries(shard, RESTORED).unwrap_or_default();
    entries.iter().any(|(_, token)| token.starts_with(DRILL.as_bytes()))
}

async fn write_in_batches(serving: &Serving, lead: Leadership, entries: Vec<StoreWrite>) -> Result<()> {
    let (mut batch, mut bytes): (Vec<StoreEntry>, _) = (Vec::new(), 0);
    for entry in entries {
        bytes += entry.key.len() + entry.value.as_ref().map_or(0, Vec::len);
        batch.push(group::store_entry(entry));
        if bytes >= BATCH_BYTES {
            serving.cluster.write_entries(lead, std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
    }
    Ok(serving.cluster.write_entries(lead, batch).await?)
}
