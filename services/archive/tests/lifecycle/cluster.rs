//! A test cluster with one or two shards on three replicas. Engines and archive are real; a Raft group is a map,
//! and repair calls the engines directly.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::StreamExt as _;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_archive::merge::Merge;
use saturn_archive::restore::{self, ImportTarget};
use saturn_archive::{
    ArchiveLeaderState, ArchiveRound, ArchiveSpan, ArchiveView, Bucket, Catalogues, Cipher, ObjectReader,
    PendingObject, ShardDeletions, ShardGroup, StoreWrite,
};
use saturn_model::{Selection, ShardId, TimestampMs, WINDOW_MS};
use saturn_ring::{ALL_TIME, ArchiveDeletion, ArchiveIndex, ArchivedObject, ClusterId};
use saturn_storage::{
    AgreedDeletions, Engine, EngineOptions, ExportChunk, ExportScope, KeyValue, PerTenant, ReplicaAgreement,
    Retention, StorageClock,
};
use tokio::runtime::Runtime;

use crate::reference::DAY;

pub(crate) const SHARD: ShardId = ShardId(0);
/// The shard of the second generation.
pub(crate) const ADDED_SHARD: ShardId = ShardId(1);
pub(crate) const REPLICAS: usize = 3;
/// Longer than any sequence, but shorter than a jump of the clock.
const ARCHIVE_RETENTION: Duration = Duration::from_secs(200 * 86_400);

/// The engines that are up.
type Engines = Arc<Mutex<[Option<Engine>; REPLICAS]>>;

/// A defect that the tests must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    DeletionMissesAddedShard,
    RestoreMissesAddedShard,
}

/// Copies missing samples from one replica to another, as repair does.
pub(crate) fn repair(shard: ShardId, to: &Engine, from: &Engine) -> Result<()> {
    let (mut windows, snapshot) = (Vec::new(), from.snapshot(shard));
    let is_downsampled = |day| {
        [to, from]
            .iter()
            .flat_map(|engine| engine.days(shard))
            .any(|own| own.start == day && own.is_downsampled)
    };
    for window in snapshot.windows() {
        let day = TimestampMs(window.0 / DAY * DAY);
        let is_same = if is_downsampled(day) {
            to.day_digest(shard, day)?.matches(&from.day_digest(shard, day)?)
        } else {
            to.digest(shard, window)? == from.digest(shard, window)?
        };
        windows.extend((!is_same).then_some(window));
    }
    let mut chunks = Vec::new();
    for window in windows {
        for chunk in snapshot.export(ExportScope::Window(window), None, 1 << 16)? {
            chunks.push(ExportChunk::from_bytes(&chunk?.to_bytes())?);
        }
    }
    to.importer(shard, from.deleted_through(shard))?.ingest(&chunks)?;
    Ok(())
}

#[derive(Debug)]
struct Peers {
    own: usize,
    engines: Engines,
}

impl Peers {
    fn own_and_others(&self) -> Option<(Engine, Vec<Engine>)> {
        let mut engines = self.engines.lock().clone();
        Some((engines[self.own].take()?, engines.into_iter().flatten().collect()))
    }
}

impl ReplicaAgreement for Peers {
    fn agree(&self, shard: ShardId, day: TimestampMs, _: &dyn Fn() -> bool) -> bool {
        let Some((own, others)) = self.own_and_others() else { return false };
        let digest = |engine: &Engine| engine.day_digest(shard, day).expect("digested");
        others.iter().any(|other| digest(other).matches(&digest(&own)))
    }
}

/// The state of the shard's Raft group.
#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    deleted_through: u64,
}

struct Group<'a> {
    state: &'a Mutex<State>,
    peers: Peers,
}

impl ShardGroup for Group<'_> {
    fn entries(&self, prefix: &str) -> Result<Vec<KeyValue>> {
        let entries = self.state.lock().entries.clone();
        Ok(entries.into_iter().filter(|(key, _)| key.starts_with(prefix.as_bytes())).collect())
    }

    fn deletions(&self) -> Result<ShardDeletions> {
        Ok(ShardDeletions { through: self.state.lock().deleted_through, unsettled: Vec::new() })
    }

    async fn write_entries(&self, entries: Vec<StoreWrite>) -> Result<()> {
        let mut state = self.state.lock();
        for StoreWrite { key, value } in entries {
            match value {
                Some(value) => state.entries.insert(key, value),
                None => state.entries.remove(&key),
            };
        }
        Ok(())
    }

    async fn fetch_missing_samples(&self, span: ArchiveSpan) -> Result<()> {
        ensure!(
            span.start.0 % WINDOW_MS == 0
                && self.peers.own_and_others().is_some_and(|(_, others)| !others.is_empty()),
            "no quorum"
        );
        Ok(())
    }
}

pub(crate) struct Cluster {
    dir: PathBuf,
    engines: Engines,
    pub(crate) views: Vec<Arc<ArchiveView>>,
    pub(crate) shards: Vec<ShardId>,
    pub(crate) bug: Option<Bug>,
    states: [Mutex<State>; 2],
    /// The leader, its term, and its state of each shard.
    leader: (usize, u64, [ArchiveLeaderState; 2]),
    id: ClusterId,
    pub(crate) now_ms: Arc<AtomicI64>,
    pub(crate) has_archive: bool,
    pub(crate) deletions_wait_from_ms: Option<i64>,
    retention: Retention,
    pub(crate) runtime: Runtime,
}

impl Cluster {
    pub(crate) fn new(dir: &Path, now_ms: i64, has_archive: bool) -> Result<Self> {
        let mut cluster = Self {
            dir: dir.to_owned(),
            engines: Engines::default(),
            views: Vec::new(),
            shards: vec![SHARD],
            bug: None,
            states: Default::default(),
            leader: (0, 1, Default::default()),
            id: ClusterId(uuid::Uuid::new_v4()),
            now_ms: Arc::new(AtomicI64::new(now_ms)),
            has_archive,
            deletions_wait_from_ms: None,
            retention: Retention::default(),
            runtime: tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
        };
        cluster.views = (0..REPLICAS).map(|replica| cluster.new_view(replica)).collect::<Result<_>>()?;
        (0..REPLICAS).try_for_each(|replica| cluster.start(replica))?;
        Ok(cluster)
    }

    pub(crate) fn bucket(&self) -> PathBuf {
        self.dir.join("bucket")
    }

    fn new_view(&self, replica: usize) -> Result<Arc<ArchiveView>> {
        let bucket = Bucket::open(&self.bucket().to_string_lossy(), Cipher::new(&[]))?;
        let reader = ObjectReader::open(bucket, self.dir.join(format!("cache-{replica}")), 0)?;
        Ok(Arc::new(ArchiveView::new(reader, self.runtime.handle().clone(), Some(ARCHIVE_RETENTION))))
    }

    pub(crate) fn engine(&self, replica: usize) -> Option<Engine> {
        self.engines.lock()[replica].clone()
    }

    pub(crate) fn up(&self) -> Vec<(usize, Engine)> {
        (0..REPLICAS).filter_map(|replica| Some((replica, self.engine(replica)?))).collect()
    }

    /// The shards, without the added one if `bug` is active.
    fn shards_despite(&self, bug: Bug) -> impl Iterator<Item = ShardId> {
        self.shards.iter().copied().filter(move |shard| self.bug != Some(bug) || *shard != ADDED_SHARD)
    }

    fn state(&self, shard: ShardId) -> &Mutex<State> {
        &self.states[usize::from(shard.0)]
    }

    fn group(&self, own: usize, shard: ShardId) -> Group<'_> {
        Group { state: self.state(shard), peers: Peers { own, engines: Arc::clone(&self.engines) } }
    }

    /// Stops a replica without a flush. If it was the leader, another one takes over.
    pub(crate) fn stop(&mut self, replica: usize) {
        let engine = self.engines.lock()[replica].take();
        drop(engine);
        if self.leader.0 == replica {
            self.leader = ((replica + 1) % REPLICAS, self.leader.1 + 1, Default::default());
        }
    }

    pub(crate) fn wipe(&mut self, replica: usize) -> Result<()> {
        self.stop(replica);
        std::fs::remove_dir_all(self.dir.join(format!("node-{replica}")))?;
        self.start(replica)?;
        let agreed = self.shards.iter().map(|shard| AgreedDeletions {
            shard: *shard,
            through: self.state(*shard).lock().deleted_through,
            selections: Vec::new(),
        });
        self.engine(replica).context("started")?.delete_agreed(agreed.collect())?;
        Ok(())
    }

    pub(crate) fn start(&mut self, replica: usize) -> Result<()> {
        let now_ms = Arc::clone(&self.now_ms);
        let options = EngineOptions {
            retention: self.retention.clone(),
            clock: StorageClock::new(move || now_ms.load(Ordering::Relaxed)),
            maintenance_interval: Duration::from_secs(86_400),
            scrub_interval: None,
            reserve_bytes: 0,
            wal_segment_bytes: 1 << 18,
            ..EngineOptions::new(self.dir.join(format!("node-{replica}")))
        };
        let engine = Engine::open(options, &mut Registry::default())?;
        engine.set_replicas(Arc::new(Peers { own: replica, engines: Arc::clone(&self.engines) }));
        if self.has_archive {
            engine.set_archive(Arc::clone(&self.views[replica]) as _);
        }
        self.engines.lock()[replica] = Some(engine);
        self.refresh()
    }

    /// Refreshes every node's archive view from the group's entries.
    pub(crate) fn refresh(&self) -> Result<()> {
        for (replica, engine) in self.up() {
            for shard in &self.shards {
                let group = self.group(replica, *shard);
                self.views[replica].refresh(*shard, &group.deletions()?, |prefix| group.entries(prefix))?;
            }
            self.views[replica].resume();
            engine.recheck_retention();
        }
        Ok(())
    }

    pub(crate) fn set_retention(&mut self, retention: Retention) {
        self.up().iter().for_each(|(_, engine)| {
            engine.set_tenants(retention.clone(), PerTenant::default(), PerTenant::default())
        });
        self.retention = retention;
    }

    pub(crate) fn evict(&self, before: i64) {
        for shard in &self.shards {
            self.views.iter().for_each(|view| view.evict(*shard, TimestampMs(before)));
        }
    }

    /// Deletes on all replicas, which must be up.
    pub(crate) fn delete(&self, selection: &Selection) -> Result<()> {
        self.shards_despite(Bug::DeletionMissesAddedShard)
            .try_for_each(|shard| self.delete_in(shard, selection))
    }

    fn delete_in(&self, shard: ShardId, selection: &Selection) -> Result<()> {
        let (mut state, selections) = (self.state(shard).lock(), vec![selection.clone()]);
        state.deleted_through += 1;
        let deletion = ArchiveDeletion {
            number: state.deleted_through,
            selections: selections.clone(),
            id: Some(uuid::Uuid::new_v4()),
            ..Default::default()
        };
        if !state.entries.is_empty() {
            state.entries.insert(
                format!("{}{}", ArchiveDeletion::KEY_PREFIX, deletion.key()).into_bytes(),
                serde_json::to_vec(&deletion)?,
            );
        }
        for (_, engine) in self.up() {
            engine.delete_agreed(vec![AgreedDeletions {
                shard,
                through: deletion.number,
                selections: selections.clone(),
            }])?;
        }
        Ok(())
    }

    pub(crate) fn leader(&self) -> usize {
        self.leader.0
    }

    /// Runs an archiving round on the leader, whose wall clock is ahead by `jump_ms`.
    pub(crate) fn upload(&mut self, jump_ms: i64, accepts_loss: bool) -> Result<Vec<PendingObject>> {
        let rounds =
            self.shards.clone().into_iter().map(|shard| self.upload_shard(shard, jump_ms, accepts_loss));
        Ok(Vec::from_iter(rounds).into_iter().collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    fn upload_shard(
        &mut self,
        shard: ShardId,
        jump_ms: i64,
        accepts_loss: bool,
    ) -> Result<Vec<PendingObject>> {
        let (leader, retention_ms) = (self.leader.0, self.now_ms.load(Ordering::Relaxed));
        let (engine, mut state) = (
            self.engine(leader).context("the leader is down")?,
            std::mem::take(&mut self.leader.2[usize::from(shard.0)]),
        );
        state.request_listing();
        let round = ArchiveRound {
            view: &self.views[leader],
            engine: &engine,
            shard,
            writer: (self.id, self.leader.1),
            now_ms: retention_ms + jump_ms,
            retention_ms,
            parquet_tenants: [].into(),
            tenant_retentions: [].into(),
            storage_class: None,
            moves_old_day: false,
            settings: None,
            accepts_loss,
            includes_open_windows: false,
            includes_imports: true,
            deletions_wait_from_ms: self.deletions_wait_from_ms,
            scrubs: false,
            owner: 1,
            shard_count: self.shards.len() as u16,
        };
        let pending = self.runtime.block_on(round.run(&self.group(leader, shard), &mut state));
        self.leader.2[usize::from(shard.0)] = state;
        self.refresh()?;
        pending
    }

    /// The objects of the latest catalogues in the bucket, with their keys.
    pub(crate) fn objects(&self) -> Result<Vec<(String, ArchivedObject)>> {
        let mut objects = Vec::new();
        for shard in &self.shards {
            objects.extend(self.runtime.block_on(self.latest_index(*shard))?.objects);
        }
        Ok(objects)
    }

    pub(crate) async fn latest_index(&self, shard: ShardId) -> Result<ArchiveIndex> {
        let latest = Catalogues::list(self.views[0].bucket(), shard).await?.latest().await?;
        Ok(latest.map(|latest| latest.content.index).unwrap_or_default())
    }

    /// Imports the archive on every replica that is up.
    pub(crate) fn restore(&self, raw_from: i64) -> Result<()> {
        self.refresh()?;
        for (replica, engine) in self.up() {
            for shard in self.shards_despite(Bug::RestoreMissesAddedShard) {
                let view = Arc::clone(&self.views[replica]);
                let imports = restore::imports(&view.index(shard), &ALL_TIME, raw_from);
                let deleted_through = engine.deleted_through(shard);
                let target = ImportTarget { view, engine: engine.clone(), shard, deleted_through };
                for (_, imported) in self.runtime.block_on(target.import_all(imports).collect::<Vec<_>>()) {
                    imported?;
                }
            }
        }
        Ok(())
    }

    /// Loses all nodes, and forms a new cluster that takes the archive over.
    pub(crate) fn recreate(&mut self) -> Result<()> {
        (self.states, self.id) = (Default::default(), ClusterId(uuid::Uuid::new_v4()));
        self.views = (0..REPLICAS).map(|replica| self.new_view(replica)).collect::<Result<_>>()?;
        (0..REPLICAS).try_for_each(|replica| self.wipe(replica))?;
        self.runtime.block_on(async {
            for shard in self.shards_despite(Bug::RestoreMissesAddedShard) {
                let theirs = &self.latest_index(shard).await?;
                let merge = Merge {
                    own: &ArchiveIndex::default(),
                    theirs,
                    present: &[].into(),
                    deleted_through: 0,
                    highest: theirs.revision(),
                    revision_base: 0,
                    now_ms: self.now_ms.load(Ordering::Relaxed),
                };
                self.group(0, shard).write_entries(merge.run().writes).await?;
            }
            Ok(())
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The engines refer to each other.
        (0..REPLICAS).for_each(|replica| self.stop(replica));
    }
}
