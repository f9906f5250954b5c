//! The archive: where samples go before they are too old for the nodes' disks, and from which a lost cluster comes back.
//!
//! * `upload.rs`: what the leader of a shard's Raft group does. `objects.rs` makes the objects, `stored.rs` has their names and what the groups
//!   know of them.
//! * `open_table.rs`: hours as Parquet.
//! * `shelf.rs`: what the archive has, for the storage engine, which reads old samples there.
//! * `release.rs`: days that go early, because a disk fills.
//! * `restore.rs`: the way back.

mod metrics;
mod objects;
mod open_table;
mod release;
mod restore;
mod shelf;
mod stored;
mod upload;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_archive::{ArchiveError, Reader};
use saturn_cluster::tasks::Task;
use saturn_cluster::{Clock, Intervals, Lead};
use saturn_model::ShardId;
use saturn_proto::report::{ArchiveNodeReport, RestoreReport};
use saturn_ring::ClusterId;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::config::ArchiveConfig;
use crate::life::{Now, Serving};
use metrics::ArchiveMetrics;
pub(crate) use release::Release;
pub(crate) use restore::Order;
pub(crate) use shelf::Shelf;
use stored::{OWNERS, PREFIX, Span, read_index};
use upload::Shard;

/// Time between two looks at whether the node serves.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long objects stay that were replaced: so far back goes a restore.
const REPLACED_KEPT_MS: i64 = 7 * 86_400_000;

/// See the module's description.
pub(crate) struct Archiving {
    now: Now,
    clock: Arc<Clock>,
    config: ArchiveConfig,
    shelf: Arc<Shelf>,
    metrics: ArchiveMetrics,
    progress: Mutex<Progress>,
    /// Somebody wants a round now.
    wanted: Notify,
    /// Terms of office in which this node knows all catalogues.
    checked: Mutex<HashSet<Lead>>,
    /// When shards were cleaned last.
    cleaned: Mutex<HashMap<ShardId, Instant>>,
}

/// What operators want to know.
#[derive(Default)]
struct Progress {
    error: Option<String>,
    /// Numbers of the latest round, and of the latest that succeeded.
    rounds: (u64, u64),
    done_ms: Option<i64>,
    /// Objects to make, by shard.
    waiting: HashMap<ShardId, usize>,
    restore: Option<RestoreReport>,
    /// When this node asked for an early release last.
    released: Option<Instant>,
}

/// Who writes to a bucket.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Owner {
    cluster: ClusterId,
    since_ms: i64,
}

impl Archiving {
    /// `data_dir`: for the cache. Requests run on `runtime`.
    pub(crate) fn new(
        (now, clock): (Now, Arc<Clock>),
        config: ArchiveConfig,
        data_dir: &Path,
        runtime: Handle,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let bucket = config.open().map_err(anyhow::Error::msg)?;
        let metrics = ArchiveMetrics::new(registry);
        metrics.done.set(clock.now_ms() as f64 / 1000.0);
        let reader = Reader::open(bucket, data_dir.join("archive-cache"), config.cache_bytes)?;
        Ok(Arc::new(Self {
            now,
            clock,
            shelf: Arc::new(Shelf::new(reader, runtime, config.kept)),
            config,
            metrics,
            progress: Mutex::default(),
            wanted: Notify::new(),
            checked: Mutex::default(),
            cleaned: Mutex::default(),
        }))
    }

    /// Begins to archive. Returns what the storage engine asks, and the task, which ends with its handle. `question` puts a release
    /// into the form in which members ask each other.
    pub(crate) fn start(self: Arc<Self>, question: fn(Release) -> Bytes) -> (Arc<Shelf>, Task) {
        (Arc::clone(&self.shelf), Task::spawn("archive", self.run(question)))
    }

    fn kept_ms(&self) -> Option<i64> {
        self.config.kept.map(|kept| i64::try_from(kept.as_millis()).unwrap_or(i64::MAX))
    }

    /// Archives what this node's shards have, for ever.
    async fn run(self: Arc<Self>, question: fn(Release) -> Bytes) {
        loop {
            let Ok(serving) = self.now.serving() else {
                tokio::time::sleep(LOOK_EVERY).await;
                continue;
            };
            if self.shelf.refresh(&serving.cluster) {
                serving.engine.look_at_retention();
            }
            if let Some(release) = self.next_release(&serving) {
                // A member that misses this keeps the day until the next release.
                let _ = serving.cluster.ask_members(question(release)).await;
            }
            self.progress.lock().rounds.0 += 1;
            let archived = self.round(&serving).await;
            self.note(archived);
            if tokio::time::timeout(Intervals::get().archive, self.wanted.notified()).await.is_ok() {
                // What is in memory is over, too.
                let engine = serving.engine.clone();
                let _ = tokio::task::spawn_blocking(move || engine.flush()).await;
            }
        }
    }

    fn note(&self, archived: anyhow::Result<()>) {
        let mut progress = self.progress.lock();
        let waiting: usize = progress.waiting.values().sum();
        self.metrics.waiting.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        match archived {
            Ok(()) => {
                if progress.error.take().is_some() {
                    tracing::info!("the archive is up to date again");
                }
                let now_ms = self.clock.now_ms();
                progress.done_ms = Some(now_ms);
                progress.rounds.1 = progress.rounds.0;
                self.metrics.done.set(now_ms as f64 / 1000.0);
            }
            Err(error) => {
                self.metrics.failures.inc();
                let error = format!("{error:#}");
                if progress.error.as_ref() != Some(&error) {
                    tracing::warn!(
                        error,
                        "cannot archive samples; trying again every minute, old samples stay until then"
                    );
                }
                progress.error = Some(error);
            }
        }
    }

    /// Goes through the shards whose Raft groups this node leads.
    async fn round(&self, serving: &Serving) -> anyhow::Result<()> {
        let leads = serving.cluster.leads();
        self.progress.lock().waiting.retain(|shard, _| leads.iter().any(|lead| lead.shard == *shard));
        if leads.is_empty() {
            return Ok(());
        }
        self.checked.lock().retain(|lead| leads.contains(lead));
        let cluster = serving.cluster.settings()?.cluster;
        self.check_owner(cluster).await?;
        let mut outcome = Ok(());
        for lead in leads {
            let archived = async { Shard::open(self, serving, (lead, cluster)).await?.archive().await };
            if let Err(error) = archived.await {
                let is_away = error
                    .chain()
                    .any(|cause| matches!(cause.downcast_ref(), Some(ArchiveError::Unavailable { .. })));
                outcome = Err(error.context(format!("shard {}", lead.shard)));
                if is_away {
                    break;
                }
            }
        }
        outcome
    }

    /// The number of the last owner, and whether it is this cluster.
    async fn owner(&self, cluster: ClusterId) -> anyhow::Result<(u64, bool)> {
        let bucket = self.shelf.reader.bucket();
        let Some(last) = bucket.list(OWNERS).await?.pop() else { return Ok((0, false)) };
        let owner: Owner = serde_json::from_slice(&bucket.read(&last.name).await?)?;
        let number = last.name.rsplit_once('/').and_then(|(_, number)| number.parse().ok()).unwrap_or(0);
        Ok((number, owner.cluster == cluster))
    }

    /// Two clusters must not write to one archive.
    async fn check_owner(&self, cluster: ClusterId) -> anyhow::Result<()> {
        match self.owner(cluster).await? {
            (_, true) => Ok(()),
            (0, false) => self.own(cluster, 1).await,
            (_, false) => bail!(
                "another cluster writes to this archive: choose another prefix with --archive.url, or take it over with \
                 `saturnctl archive restore`"
            ),
        }
    }

    async fn own(&self, cluster: ClusterId, number: u64) -> anyhow::Result<()> {
        let owner = serde_json::to_vec(&Owner { cluster, since_ms: self.clock.now_ms() })?;
        match self.shelf.reader.bucket().create(&format!("{OWNERS}/{number:06}"), &owner).await {
            // Maybe another node of this cluster; the next round will tell.
            Ok(()) | Err(ArchiveError::Exists(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Begins a round now.
    pub(crate) fn hurry(&self) {
        self.wanted.notify_one();
    }

    /// Where the archive is, and whether it is encrypted.
    pub(crate) fn place(&self) -> (String, bool) {
        (self.config.url.clone(), self.shelf.reader.bucket().cipher().encrypts())
    }

    /// What this node does for the archive.
    pub(crate) fn report_of_node(&self) -> ArchiveNodeReport {
        let mut report = ArchiveNodeReport::default();
        {
            let progress = self.progress.lock();
            report.error.clone_from(&progress.error);
            report.done_ms = progress.done_ms;
            (report.round, report.round_done) = progress.rounds;
            report.restore.clone_from(&progress.restore);
            report.waiting = progress.waiting.values().sum::<usize>() as u64;
        }
        let Ok(cluster) = self.now.cluster() else { return report };
        report.node = cluster.id().to_string();
        for lead in cluster.leads() {
            let rows = cluster.rows(lead.shard, PREFIX).unwrap_or_default();
            let objects: BTreeMap<_, _> = read_index(&rows).objects;
            let spans = objects.iter().filter_map(|(key, object)| Some((Span::of_key(key)?, object)));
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
