//! Archiver: uploads the shards that this node leads to the object store, and restores shards from it.
//!
//! The crate `saturn-archive` implements both for one shard. This module schedules the work and reports its
//! progress.

mod eviction;
mod group;
mod metrics;
mod pending_restore;
mod restore;
mod service;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_archive::{
    ArchiveError, ArchiveLeaderState, ArchiveSpan, ArchiveView, OWNERS, ObjectReader, PREFIX, PendingObject,
    read_index,
};
use saturn_cluster::{Clock, Intervals, Leadership, NodeContext, NodeState, Services, Serving, encode_json};
use saturn_model::ShardId;
use saturn_proto::report::{ArchiveNodeReport, PendingObjectReport, RestoreReport};
use saturn_ring::ClusterId;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::config::ArchiveConfig;
use metrics::ArchiveMetrics;

pub(crate) use restore::RestoreOptions;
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
    /// The file that holds an unfinished restore.
    restore_file: PathBuf,
    /// The services, which say how to treat their entries in the shard stores.
    services: Services,
    metrics: ArchiveMetrics,
    progress: Mutex<Progress>,
    /// Wakes the archiver for an immediate round.
    wake: Notify,
}

/// The state that `saturnctl archive status` shows.
#[derive(Default)]
struct Progress {
    error: Option<String>,
    /// The number of the latest round.
    round: u64,
    /// The number of the latest successful round.
    round_done: u64,
    /// The shards of that round.
    shards_done: Option<Vec<u16>>,
    /// Whether the next round must flush the head and list the store, because an operator has requested it.
    is_requested: bool,
    done_ms: Option<i64>,
    /// The number of objects to upload, by shard.
    waiting: HashMap<ShardId, usize>,
    /// The objects that the last round left pending, and the number of consecutive rounds that left some.
    pending: (Vec<PendingObjectReport>, u32),
    /// Whether the next round replaces lost objects with the nodes' samples.
    accepts_loss: bool,
    restore: Option<RestoreReport>,
    /// When this node last requested an early eviction.
    last_eviction: Option<Instant>,
}

/// The record of which cluster writes to a bucket.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct BucketOwner {
    cluster: ClusterId,
    since_ms: i64,
}

impl Archiver {
    /// Creates an archiver with its cache in `data_dir`. Requests to the store run on `runtime`.
    pub(crate) fn new(
        NodeContext { state, clock, services, .. }: NodeContext,
        config: ArchiveConfig,
        data_dir: &Path,
        runtime: Handle,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let bucket = config.open()?;
        let metrics = ArchiveMetrics::new(registry);
        metrics.done.set(clock.now_ms() as f64 / 1000.0);
        let reader = ObjectReader::open(bucket, data_dir.join("archive-cache"), config.cache_bytes)?;
        Ok(Arc::new(Self {
            state,
            clock,
            view: Arc::new(ArchiveView::new(reader, runtime, config.retention)),
            restore_file: data_dir.join("restore.json"),
            services,
            config,
            metrics,
            progress: Mutex::default(),
            wake: Notify::new(),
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
            self.resume_restore(&serving);
            self.refresh(&serving);
            if let Some(eviction) = self.next_eviction(&serving) {
                // A member that misses this request keeps the day until the next eviction.
                let _ = serving
                    .cluster
                    .call_members(SERVICE, encode_json(&ArchiveRequest::Evict(eviction)))
                    .await;
            }

            // A full disk can fail the flush, and only archiving lets old days leave it. So the round runs anyway.
            let begun = self.begin_round(&serving, &mut leaders).await;
            let leads = serving.cluster.leaderships();
            let archived = self.round(&serving, &leads, &mut leaders).await;
            self.refresh(&serving);

            let is_retry_due = self.record_round(&leads, begun.and(archived));
            let pause = Intervals::get().archive;
            let pause = if is_retry_due { pause.min(RETRY_AFTER) } else { pause };
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
        }
    }

    /// Counts a round, and flushes the head if the round was requested. A successful round therefore includes the samples
    /// from before each request that saw a lower number.
    async fn begin_round(
        &self,
        serving: &Serving,
        leaders: &mut HashMap<Leadership, ArchiveLeaderState>,
    ) -> anyhow::Result<()> {
        let is_requested = {
            let mut progress = self.progress.lock();
            progress.round += 1;
            std::mem::take(&mut progress.is_requested)
        };
        if !is_requested {
            return Ok(());
        }

        leaders.values_mut().for_each(ArchiveLeaderState::request_listing);
        let engine = serving.engine.clone();
        let flushed = tokio::task::spawn_blocking(move || engine.flush()).await?;
        if flushed.is_err() {
            self.progress.lock().is_requested = true;
        }
        flushed.context("cannot flush the newest samples")
    }

    /// Reloads the archive index of each shard on this node.
    fn refresh(&self, serving: &Serving) {
        let cluster = &serving.cluster;
        let Ok(held) = cluster.held_shards() else { return };
        let refresh = |shard: &ShardId| {
            self.view.refresh(*shard, &group::deletions(cluster, *shard)?, |prefix| {
                cluster.read_entries(*shard, prefix)
            })
        };
        if held.iter().filter(|shard| refresh(shard) == Ok(true)).count() > 0 {
            serving.engine.recheck_retention();
        }
        self.view.retain(&held);
    }

    /// Records the outcome of a round. Returns whether another one should follow soon.
    fn record_round(&self, leads: &[Leadership], archived: anyhow::Result<Vec<PendingObjectReport>>) -> bool {
        let mut progress = self.progress.lock();
        let waiting: usize = progress.waiting.values().sum();
        self.metrics.waiting.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        if let Ok(pending) = &archived {
            let lost = pending.iter().filter(|pending| pending.is_loss).count();
            self.metrics.lost.set(i64::try_from(lost).unwrap_or(i64::MAX));
        }
        let error = match archived {
            Ok(pending) if pending.is_empty() => {
                if progress.error.take().is_some() {
                    tracing::info!("the archive is up to date again");
                }
                let now_ms = self.clock.now_ms();
                progress.done_ms = Some(now_ms);
                progress.pending = Default::default();
                progress.round_done = progress.round;
                progress.shards_done = Some(leads.iter().map(|lead| lead.shard.0).collect());
                self.metrics.done.set(now_ms as f64 / 1000.0);
                return false;
            }
            Ok(pending) => {
                let worst = pending.iter().find(|pending| pending.is_loss).unwrap_or(&pending[0]).clone();
                progress.pending = (pending, progress.pending.1 + 1);
                if !worst.is_loss && progress.pending.1 < RETRIES_MAX {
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
        false
    }

    /// Archives each shard whose Raft group this node leads.
    async fn round(
        &self,
        serving: &Serving,
        leads: &[Leadership],
        leaders: &mut HashMap<Leadership, ArchiveLeaderState>,
    ) -> anyhow::Result<Vec<PendingObjectReport>> {
        self.progress.lock().waiting.retain(|shard, _| leads.iter().any(|lead| lead.shard == *shard));
        leaders.retain(|lead, _| leads.contains(lead));
        let accepts_loss = std::mem::take(&mut self.progress.lock().accepts_loss);
        if leads.is_empty() {
            return Ok(Vec::new());
        }
        if leads.iter().any(|lead| restore::is_drill(serving, lead.shard)) {
            bail!("this cluster was restored with --read-only, so it does not write to the archive");
        }
        self.check_owner(serving.cluster.settings()?.cluster).await?;
        self.view.resume();
        let (mut pending, mut failure) = (Vec::new(), None);
        for &lead in leads {
            let group = group::LedShard { archiver: self, serving, lead };
            match group.archive(leaders.entry(lead).or_default(), accepts_loss).await {
                Ok(undone) => {
                    let shard = lead.shard.0;
                    pending.extend(undone.into_iter().map(|PendingObject { key, reason, is_loss }| {
                        PendingObjectReport { shard, key, reason, is_loss }
                    }));
                }
                Err(error) if ArchiveError::is_outage(&error) => {
                    return Err(error.context(format!("shard {}", lead.shard)));
                }
                Err(error) => failure = Some(error.context(format!("shard {}", lead.shard))),
            }
        }
        failure.map_or(Ok(pending), Err)
    }

    /// The sequence number of the bucket's latest owner, and whether that is this cluster.
    async fn owner(&self, cluster: ClusterId) -> anyhow::Result<(u64, bool)> {
        let bucket = self.view.bucket();
        let Some(last) = bucket.list(OWNERS).await?.pop() else { return Ok((0, false)) };
        let owner: BucketOwner = serde_json::from_slice(&bucket.read(&last.name).await?)?;
        let number = last.name.rsplit_once('/').and_then(|(_, number)| number.parse().ok()).unwrap_or(0);
        Ok((number, owner.cluster == cluster))
    }

    /// Whether a cluster has ever written to the archive.
    async fn was_owner(&self, cluster: ClusterId) -> anyhow::Result<bool> {
        for found in self.view.bucket().list(OWNERS).await? {
            if serde_json::from_slice::<BucketOwner>(&self.view.bucket().read(&found.name).await?)?.cluster
                == cluster
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Claims an unused bucket, and fails if another cluster owns it: two clusters must not write to one
    /// archive.
    async fn check_owner(&self, cluster: ClusterId) -> anyhow::Result<()> {
        match self.owner(cluster).await? {
            (_, true) => Ok(()),
            (0, false) => self.claim(cluster, 1).await,
            (_, false) => bail!(
                "another cluster writes to this archive: choose another prefix with --archive.url, or take \
                 over the archive with `saturnctl archive restore`, which changes no data in a cluster \
                 that has written to it before (err-saturn-archive-in-use)"
            ),
        }
    }

    async fn claim(&self, cluster: ClusterId, number: u64) -> anyhow::Result<()> {
        let owner = serde_json::to_vec(&BucketOwner { cluster, since_ms: self.clock.now_ms() })?;
        match self.view.bucket().create(&format!("{OWNERS}/{number:06}"), &owner).await {
            // Another node of this cluster may have created it. The next round checks that.
            Ok(()) | Err(ArchiveError::Exists(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Starts a round now. With `accepts_loss`, it replaces lost objects with the nodes' samples. Returns the
    /// status with the number of the last round that began before the request.
    fn trigger(&self, accepts_loss: bool) -> ArchiveNodeReport {
        let round = {
            let mut progress = self.progress.lock();
            progress.is_requested = true;
            if accepts_loss {
                progress.accepts_loss = true;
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
            report.done_ms = progress.done_ms;
            report.round = progress.round;
            report.round_done = progress.round_done;
            report.shards_done.clone_from(&progress.shards_done);
            report.pending = progress.pending.0.iter().take(PENDING_REPORTED_MAX).cloned().collect();
            report.restore.clone_from(&progress.restore);
            report.waiting = progress.waiting.values().sum::<usize>() as u64;
        }
        let Ok(cluster) = self.state.cluster() else { return report };
        report.node = cluster.id().to_string();
        for lead in cluster.leaderships() {
            let entries = cluster.read_entries(lead.shard, PREFIX).unwrap_or_default();
            let objects: BTreeMap<_, _> = read_index(&entries).objects;
            let spans = objects.iter().filter_map(|(key, object)| Some((ArchiveSpan::of_key(key)?, object)));
            let mut is_here = 0;
            for (span, object) in spans {
                is_here = 1;
                report.objects += 1;
                report.bytes += object.bytes;
                report.samples += object.samples;
                report.first_ms = Some(report.first_ms.map_or(span.start.0, |first| first.min(span.start.0)));
                report.last_ms = Some(report.last_ms.map_or(span.end.0, |last| last.max(span.end.0)));
            }
            report.shards += is_here;
        }
        report
    }
}
