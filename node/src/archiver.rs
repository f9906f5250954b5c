//! Archiver: uploads the shards that this node leads to the object store, and restores shards from it.
//!
//! The crate `saturn-archive` implements both for one shard. This module schedules the work and reports its
//! progress.

mod eviction;
mod group;
mod metrics;
mod pending_restore;
mod restore;
mod schedule;
mod service;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_archive::{
    ArchiveError, ArchiveLeaderState, ArchiveSpan, ArchiveView, NotOwner, ObjectReader, Owner, PREFIX,
    PendingObject, read_index,
};
use saturn_cluster::{
    Clock, ClusterError, Intervals, Leadership, NodeContext, NodeState, Services, Serving, encode_json,
};
use saturn_model::{Days, ShardId};
use saturn_proto::report::{ArchiveNodeReport, PendingObjectReport};
use saturn_ring::ClusterId;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedMutexGuard};

use crate::config::ArchiveConfig;
use metrics::ArchiveMetrics;
use restore::job::RestoreJob;
use restore::progress::RestoreProgress;
use schedule::{RoundPlan, Schedule};

pub(crate) use restore::job::{RestoreOptions, RestoreScope};
pub(crate) use restore::start::RestoreConflict;
pub(crate) use schedule::SaveOptions;
pub(crate) use service::{ArchiveRequest, INDEX, SERVICE, handle};

/// How often the archiver checks whether the node has started to serve.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time until the next round, after one that left objects pending.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Number of consecutive rounds with pending objects that count as an error.
const RETRIES_MAX: u32 = 6;
/// Maximum number of pending objects that a status report lists.
const PENDING_REPORTED_MAX: usize = 20;

/// The archiver of one node.
pub(crate) struct Archiver {
    state: NodeState,
    clock: Arc<Clock>,
    config: ArchiveConfig,
    view: Arc<ArchiveView>,
    data_dir: PathBuf,
    /// The services, which say how to treat their entries in the shard stores.
    services: Services,
    metrics: ArchiveMetrics,
    progress: Mutex<Progress>,
    /// Wakes the archiver for an immediate round.
    wake: Notify,
    restores: Mutex<RestoreProgress>,
    /// Notified when shards may have new restore jobs.
    restore_wake: Notify,
    /// Held while a shard's index is changed.
    index_locks: ShardLocks,
    /// Held while a shard's restore job is changed.
    job_locks: ShardLocks,
    schedule: Mutex<Schedule>,
}

#[derive(Default)]
struct ShardLocks(Mutex<HashMap<ShardId, Arc<tokio::sync::Mutex<()>>>>);

impl ShardLocks {
    async fn lock(&self, shard: ShardId) -> OwnedMutexGuard<()> {
        let lock = Arc::clone(self.0.lock().entry(shard).or_default());
        lock.lock_owned().await
    }
}

/// The state that `saturnctl archive status` shows.
#[derive(Default)]
struct Progress {
    error: Option<String>,
    /// The number of the round with that error.
    error_round: u64,
    /// The number of the latest round.
    round: u64,
    /// The number of the latest successful round.
    round_done: u64,
    /// The shards of that round.
    shards_done: Option<Vec<u16>>,
    /// The shards of the latest requested round, once it has succeeded. A regular round leaves out the newest samples and
    /// running imports, so it does not save a shard whose leadership has come here since the request.
    shards_saved: Vec<u16>,
    done_ms: Option<i64>,
    /// The time before which the archive has the samples of those shards.
    covered_ms: Option<i64>,
    cleanup_error: Option<String>,
    storage_class_error: Option<String>,
    offline_deletions: Days,
    /// The number of objects to upload, by shard.
    waiting: HashMap<ShardId, usize>,
    /// The keys of the days that wait for an import to end, by shard.
    importing: BTreeMap<ShardId, Vec<String>>,
    /// The objects that the last round left pending, and the number of consecutive rounds that left some.
    pending: (Vec<PendingObjectReport>, u32),
    /// When this node last requested an early eviction.
    last_eviction: Option<Instant>,
}

impl Progress {
    fn begin_round(&mut self, plan: RoundPlan) {
        self.round += 1;
        if plan.is_requested {
            self.shards_saved.clear();
        }
    }

    /// Records that the current round has archived all that its plan includes.
    fn finish_round(&mut self, plan: RoundPlan, shards: Vec<u16>) {
        self.round_done = self.round;
        if plan.is_requested {
            self.shards_saved.clone_from(&shards);
        }
        self.shards_done = Some(shards);
    }

    /// Records the work that the leaders have put off, and that holds up no upload.
    fn record_postponed(&mut self, leaders: &HashMap<Leadership, ArchiveLeaderState>) {
        self.cleanup_error = leaders.values().find_map(|state| state.cleanup_error.clone());
        self.storage_class_error = leaders.values().find_map(ArchiveLeaderState::storage_class_error);
        self.offline_deletions = Days::default();
        leaders.values().for_each(|state| self.offline_deletions.join(&state.offline_deletions));
    }

    /// Forgets the shards that other nodes lead now.
    fn retain_led(&mut self, leads: &[Leadership]) {
        let is_led = |shard: &ShardId| leads.iter().any(|lead| lead.shard == *shard);
        self.waiting.retain(|shard, _| is_led(shard));
        self.importing.retain(|shard, _| is_led(shard));
    }

    /// The number of objects that are still to be uploaded.
    fn waiting_objects(&self) -> usize {
        self.waiting.values().copied().chain(self.importing.values().map(Vec::len)).sum()
    }

    /// The objects that the last round has left, each with the reason.
    fn pending_objects(&self) -> impl Iterator<Item = PendingObjectReport> {
        let importing = self.importing.iter().flat_map(|(shard, days)| {
            days.iter().map(|day| PendingObjectReport {
                shard: shard.0,
                key: day.clone(),
                reason: "an import is adding to this day".to_owned(),
                is_loss: false,
            })
        });
        self.pending.0.iter().cloned().chain(importing)
    }
}

impl Archiver {
    /// Creates an archiver with its cache in `data_dir`. Requests to the store run on `runtime`.
    pub(crate) fn new(
        NodeContext { state, clock, services, encryption, .. }: NodeContext,
        config: ArchiveConfig,
        data_dir: &Path,
        runtime: Handle,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let bucket = config.open()?;
        let metrics = ArchiveMetrics::new(registry);
        metrics.done.set(clock.now_ms() as f64 / 1000.0);
        metrics.covered.set(metrics.done.get());
        metrics.lag_max.set(config.lag_max.as_secs_f64());
        let reader = ObjectReader::open(bucket, data_dir.join("archive-cache"), config.cache_bytes)?
            .with_cache_key(encryption.key().cloned());
        Ok(Arc::new(Self {
            state,
            clock,
            view: Arc::new(ArchiveView::new(reader, runtime, config.retention)),
            data_dir: data_dir.to_owned(),
            services,
            schedule: Mutex::new(Schedule::new(config.lag_max)),
            config,
            metrics,
            progress: Mutex::default(),
            wake: Notify::new(),
            restores: Mutex::default(),
            restore_wake: Notify::new(),
            index_locks: ShardLocks::default(),
            job_locks: ShardLocks::default(),
        }))
    }

    /// The archive as the storage engine reads it.
    pub(crate) fn view(&self) -> Arc<ArchiveView> {
        Arc::clone(&self.view)
    }

    /// Archives the shards that this node leads. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut leaders: HashMap<Leadership, ArchiveLeaderState> = HashMap::new();
        let serving = self.state.until_serving().await;
        loop {
            self.refresh(&serving);
            if let Some(eviction) = self.next_eviction(&serving) {
                // A member that misses this request keeps the day until the next eviction.
                let _ = serving
                    .cluster
                    .call_members(SERVICE, encode_json(&ArchiveRequest::Evict(eviction)))
                    .await;
            }

            let leads = serving.cluster.leaderships();
            let plan = self.plan_round(leads.iter().any(|lead| !leaders.contains_key(lead)));
            let covered_ms = plan.covers(self.clock.now_ms());
            // A full disk can fail the flush, and only archiving lets old days leave it. So the round runs anyway.
            let prepared = self.prepare_round(&serving, plan, &mut leaders).await;
            let archived = prepared.and(self.round(&serving, &leads, plan, &mut leaders).await);
            self.refresh(&serving);

            if archived.as_ref().is_ok_and(Vec::is_empty) {
                self.record_success(&leads, plan, covered_ms);
            }
            let is_retry_due = self.record_problems(archived, plan);
            let pause = Intervals::get().archive;
            let pause = if is_retry_due { pause.min(RETRY_AFTER) } else { pause };
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
        }
    }

    /// Counts a round. A successful round includes the samples from before each request that saw a lower number.
    fn plan_round(&self, has_new_shards: bool) -> RoundPlan {
        let mut progress = self.progress.lock();
        let plan = self.schedule.lock().next(Instant::now(), has_new_shards);
        progress.begin_round(plan);
        plan
    }

    /// Flushes the head, if the round must include the newest samples.
    async fn prepare_round(
        &self,
        serving: &Serving,
        plan: RoundPlan,
        leaders: &mut HashMap<Leadership, ArchiveLeaderState>,
    ) -> anyhow::Result<()> {
        if plan.is_requested || plan.scrubs {
            leaders.values_mut().for_each(ArchiveLeaderState::request_listing);
        }
        if !plan.is_requested && !plan.includes_open_windows {
            return Ok(());
        }

        let engine = serving.engine.clone();
        let flushed = tokio::task::spawn_blocking(move || engine.flush()).await?;
        if flushed.is_err() {
            self.schedule.lock().request(RoundPlan { accepts_loss: false, ..plan });
        }
        flushed.context("cannot flush the newest samples")
    }

    /// Reloads the archive index of each shard on this node.
    fn refresh(&self, serving: &Serving) {
        let Ok(held) = serving.cluster.held_shards() else { return };
        held.iter().for_each(|shard| self.refresh_shard(serving, *shard));
        self.view.retain(&held);
    }

    /// Stops reading the objects that were replaced, and removes their cached blocks.
    pub(crate) async fn forget_objects(&self, serving: &Serving) {
        self.refresh(serving);
        self.view.clear_cache().await;
    }

    fn refresh_shard(&self, serving: &Serving, shard: ShardId) {
        let cluster = &serving.cluster;
        let refresh = || {
            self.view.refresh(shard, &group::deletions(cluster, shard)?, |prefix| {
                cluster.read_entries(shard, prefix)
            })
        };
        if refresh() == Ok(true) {
            serving.engine.recheck_retention();
        }
    }

    fn record_success(&self, leads: &[Leadership], plan: RoundPlan, covered_ms: i64) {
        let mut progress = self.progress.lock();
        if progress.error.take().is_some() {
            tracing::info!("the archive is up to date again");
        }

        let shards: Vec<u16> = leads.iter().map(|lead| lead.shard.0).collect();
        let were_covered =
            progress.shards_done.as_ref().is_some_and(|done| shards.iter().all(|shard| done.contains(shard)));
        let covered_ms =
            progress.covered_ms.filter(|_| were_covered).map_or(covered_ms, |before| before.max(covered_ms));
        progress.covered_ms = Some(covered_ms);
        self.metrics.covered.set(covered_ms as f64 / 1000.0);

        let now_ms = self.clock.now_ms();
        progress.done_ms = Some(now_ms);
        progress.pending = Default::default();
        progress.finish_round(plan, shards);
        self.metrics.done.set(now_ms as f64 / 1000.0);
    }

    /// A restore outdates the results of earlier rounds.
    fn reset_progress(&self) {
        let mut progress = self.progress.lock();
        progress.error = None;
        progress.covered_ms = None;
    }

    /// Records what a round has left undone. Returns whether another one should follow soon.
    fn record_problems(&self, archived: anyhow::Result<Vec<PendingObjectReport>>, plan: RoundPlan) -> bool {
        let mut progress = self.progress.lock();
        self.metrics.waiting.set(i64::try_from(progress.waiting_objects()).unwrap_or(i64::MAX));
        if let Ok(pending) = &archived {
            let lost = pending.iter().filter(|pending| pending.is_loss).count();
            self.metrics.lost.set(i64::try_from(lost).unwrap_or(i64::MAX));
        }
        let error = match archived {
            Ok(pending) if pending.is_empty() => return false,
            Ok(pending) => {
                let worst = pending.iter().find(|pending| pending.is_loss).unwrap_or(&pending[0]).clone();
                progress.pending = (pending, progress.pending.1 + 1);
                if !worst.is_loss && progress.pending.1 < RETRIES_MAX {
                    self.schedule.lock().request(RoundPlan { accepts_loss: false, ..plan });
                    return true;
                }
                let advice = if worst.is_loss {
                    ": restore the object, or accept the loss with `saturnctl archive save --accept-loss` \
                     (err-saturn-archive-object-lost)"
                } else {
                    ""
                };
                format!("shard {}, {}: {}{advice}", worst.shard, worst.key, worst.reason)
            }
            Err(error) => format!("{error:#}"),
        };
        self.metrics.failures.inc();
        if progress.error.as_ref() != Some(&error) {
            tracing::warn!(
                error,
                "cannot archive samples; retrying every minute and keeping old samples until it succeeds \
                 (err-saturn-archive-upload-failed)"
            );
        }
        progress.error = Some(error);
        progress.error_round = progress.round;
        false
    }

    /// Archives each shard whose Raft group this node leads.
    async fn round(
        &self,
        serving: &Serving,
        leads: &[Leadership],
        plan: RoundPlan,
        leaders: &mut HashMap<Leadership, ArchiveLeaderState>,
    ) -> anyhow::Result<Vec<PendingObjectReport>> {
        self.progress.lock().retain_led(leads);
        leaders.retain(|lead, _| leads.contains(lead));
        if leads.is_empty() {
            return Ok(Vec::new());
        }
        if leads.iter().any(|lead| restore::job::is_drill(&serving.cluster, lead.shard)) {
            bail!("this cluster was restored with --read-only, so it does not write to the archive");
        }
        let owner = self.check_owner(serving.cluster.settings()?.cluster).await?;
        self.view.resume();
        let (mut pending, mut failure) = (Vec::new(), None);
        for &lead in leads {
            let group = group::LedShard { archiver: self, serving, lead };
            match group.archive(leaders.entry(lead).or_default(), &plan, owner).await {
                Ok(undone) => {
                    let shard = lead.shard.0;
                    pending.extend(undone.into_iter().map(|PendingObject { key, reason, is_loss }| {
                        PendingObjectReport { shard, key, reason, is_loss }
                    }));
                }
                Err(error)
                    if ArchiveError::is_outage(&error)
                        && !Owner::is_store_responding(self.view.bucket()).await =>
                {
                    return Err(error.context(format!("shard {}", lead.shard)));
                }
                // Leaders change when shards move or nodes restart. It is an error only if the next rounds fail too.
                Err(error) if matches!(error.downcast_ref(), Some(ClusterError::Unavailable(_))) => {
                    pending.push(PendingObjectReport {
                        shard: lead.shard.0,
                        key: "Raft group".to_owned(),
                        reason: format!("{error:#}"),
                        is_loss: false,
                    });
                }
                Err(error) => failure = Some(error.context(format!("shard {}", lead.shard))),
            }
        }
        self.progress.lock().record_postponed(leaders);
        failure.map_or(Ok(pending), Err)
    }

    /// Claims an unused bucket, and fails if another cluster owns it: two clusters must not write to one
    /// archive. Returns this cluster's number as the owner.
    async fn check_owner(&self, cluster: ClusterId) -> anyhow::Result<u64> {
        let bucket = self.view.bucket();
        let mut owner = Owner::read(bucket).await?;
        let unstored = match owner {
            None => Some(Owner { number: 1, cluster, is_inferred: false }),
            Some(owner) => Some(owner).filter(|owner| owner.is_inferred && owner.cluster == cluster),
        };
        if let Some(unstored) = unstored {
            unstored.store(bucket, self.clock.now_ms()).await?;
            owner = Owner::read(bucket).await?;
        }
        Ok(owner.filter(|owner| owner.cluster == cluster).ok_or(NotOwner)?.number)
    }

    /// Starts a round now. Returns the status with the number of the last round that began before the request.
    fn trigger(
        &self,
        SaveOptions { accepts_loss, includes_open_windows, damaged }: SaveOptions,
    ) -> ArchiveNodeReport {
        for name in damaged {
            self.view.suspect(&name, format!("{name} in the archive is damaged"));
        }

        let round = {
            let mut progress = self.progress.lock();
            self.schedule.lock().request(RoundPlan {
                is_requested: true,
                accepts_loss,
                includes_open_windows,
                scrubs: false,
            });
            if accepts_loss {
                progress.error = None;
            }
            progress.round
        };
        self.wake.notify_one();
        ArchiveNodeReport { round, ..self.node_report() }
    }

    /// The URL of the archive, and whether it is encrypted.
    pub(crate) fn location(&self) -> (String, bool) {
        (self.config.url.clone(), self.view.bucket().cipher().encrypts())
    }

    /// This node's part of the archive status.
    fn node_report(&self) -> ArchiveNodeReport {
        let mut report = ArchiveNodeReport::default();
        {
            let progress = self.progress.lock();
            report.error.clone_from(&progress.error);
            report.error_round = progress.error.as_ref().map(|_| progress.error_round);
            report.done_ms = progress.done_ms;
            report.round = progress.round;
            report.round_done = progress.round_done;
            report.shards_done = progress.shards_done.is_some().then(|| progress.shards_saved.clone());
            report.pending = progress.pending_objects().take(PENDING_REPORTED_MAX).collect();
            report.covered_ms = progress.covered_ms;
            report.cleanup_error.clone_from(&progress.cleanup_error);
            report.storage_class_error.clone_from(&progress.storage_class_error);
            let days = &progress.offline_deletions;
            report.offline_deletions = (!days.is_empty()).then(|| days.to_string());
            report.waiting = progress.waiting_objects() as u64;
        }
        let Ok(cluster) = self.state.cluster() else { return report };
        report.node = cluster.id().to_string();
        report.restore = self.restore_report();
        report.restoring_ranges = cluster.restoring_ranges() as u64;
        for lead in cluster.leaderships() {
            let job = RestoreJob::read(&cluster, lead.shard).ok().flatten();
            report.partly_restored_shards += u64::from(job.is_some_and(|job| job.is_partial));

            let entries = cluster.read_entries(lead.shard, PREFIX).unwrap_or_default();
            let objects: BTreeMap<_, _> = read_index(&entries).objects;
            let spans = objects.iter().filter_map(|(key, object)| Some((ArchiveSpan::of_key(key)?, object)));
            let mut is_here = 0;
            for (span, object) in spans {
                is_here = 1;
                report.objects += 1;
                report.bytes += object.bytes;
                report.storage_class_bytes += if object.storage_class.is_some() { object.bytes } else { 0 };
                report.samples += object.samples;
                report.first_ms = Some(report.first_ms.map_or(span.start.0, |first| first.min(span.start.0)));
                report.last_ms = Some(report.last_ms.map_or(span.end.0, |last| last.max(span.end.0)));
            }
            report.shards += is_here;
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_arrives_after_a_request_is_not_saved_by_a_regular_round() {
        let requested = RoundPlan { is_requested: true, ..RoundPlan::default() };
        let mut progress = Progress::default();
        for (plan, shards) in [(requested, vec![1]), (RoundPlan::default(), vec![0, 1])] {
            progress.begin_round(plan);
            progress.finish_round(plan, shards);
        }
        assert_eq!(progress.round_done, 2);
        assert_eq!(progress.shards_saved, [1]);

        // The next request fails, and a regular round succeeds.
        progress.begin_round(requested);
        progress.begin_round(RoundPlan::default());
        progress.finish_round(RoundPlan::default(), vec![0, 1]);
        assert!(progress.shards_saved.is_empty());
    }
}
