//! Simulated replicas, which spend the model's CPU time. They store only the samples that the checks track.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::{Fingerprint, Labels, Selection, SeriesColumns, ShardHashes, ShardId, TenantId};
use saturn_replication::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, LabelItems, LabelsRequest,
    LabelsResponse, PeerError, Peers, PositionRecorder, ReplicaChanges, ReplicaPosition, Replies,
    SelectRequest, SelectSink, ShardReply, Unstored,
};
use saturn_ring::{NodeId, Placement};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::model::{BATCH, READ_CALL, READ_SHARD, REPLICAS, SAMPLE, WRITE_CALL};

pub(crate) const CORES: f64 = 16.0;
/// Assumed times of a message between zones, and of `fdatasync`.
const NETWORK: Duration = Duration::from_millis(1);
const SYNC: Duration = Duration::from_millis(2);

pub(crate) fn tenant() -> TenantId {
    TenantId::new("demo").expect("valid")
}

struct Replica {
    is_up: AtomicBool,
    /// When its cores will have finished the work that is queued.
    busy_until: Mutex<Instant>,
    /// The timestamps of the tracked samples.
    tracked: Mutex<HashMap<ShardId, BTreeSet<i64>>>,
}

pub(crate) struct Replicas {
    nodes: HashMap<NodeId, Replica>,
    /// Only some nodes are simulated as coordinators. Each of their calls stands for this many.
    weight: f64,
    pub(crate) cpu_seconds: Mutex<f64>,
}

impl Replicas {
    pub(crate) fn new(placement: &Placement, coordinators: usize) -> Self {
        let replica =
            || Replica { is_up: true.into(), busy_until: Instant::now().into(), tracked: Mutex::default() };
        let nodes: HashMap<_, _> =
            placement.members.iter().map(|member| (member.id.clone(), replica())).collect();
        Self { weight: nodes.len() as f64 / coordinators as f64, nodes, cpu_seconds: Mutex::default() }
    }

    pub(crate) fn set_up(&self, node: &NodeId, is_up: bool) {
        self.nodes[node].is_up.store(is_up, Ordering::Relaxed);
    }

    /// Spends a coordinator's CPU time. All nodes that are up have the same load of this kind.
    pub(crate) async fn coordinate(&self, seconds: f64) {
        *self.cpu_seconds.lock() += seconds * self.weight;
        let up = || self.nodes.values().filter(|replica| replica.is_up.load(Ordering::Relaxed));
        let each = seconds * self.weight / up().count() as f64;
        let start = up().map(|replica| replica.enqueue(each)).max().expect("some nodes are up");
        sleep_until(start + Duration::from_secs_f64(seconds)).await;
    }

    /// Spends CPU time on a node. Fails if the node is down at the beginning or at the end.
    async fn call(&self, node: &NodeId, seconds: f64) -> Result<&Replica, PeerError> {
        let replica = &self.nodes[node];
        let check =
            || self.is_alive(node).then_some(replica).ok_or_else(|| PeerError::Unreachable("down".into()));
        sleep(NETWORK).await;
        check()?;
        *self.cpu_seconds.lock() += seconds * self.weight;
        sleep_until(replica.enqueue(seconds * self.weight) + Duration::from_secs_f64(seconds) + NETWORK)
            .await;
        check()
    }

    /// Reads each shard's series. Only a selection without matchers finds the tracked samples.
    async fn read(
        &self,
        node: &NodeId,
        selection: &Selection,
        shards: Vec<ShardId>,
    ) -> Result<Vec<(ShardId, Vec<SeriesColumns>)>, PeerError> {
        let replica = self.call(node, READ_CALL + shards.len() as f64 * READ_SHARD / 2.0).await?;
        let tracked = replica.tracked.lock();
        let read = |shard: ShardId| {
            let series = tracked.get(&shard).filter(|_| selection.matchers.is_empty()).map(|times| {
                let labels = Labels::from_pairs([("shard", &*shard.to_string())]).expect("valid");
                SeriesColumns::floats(labels, times.iter().copied().collect(), vec![1.0; times.len()])
            });
            (shard, Vec::from_iter(series))
        };
        Ok(shards.into_iter().map(read).collect())
    }
}

impl Replica {
    /// Queues work, and returns when it begins.
    fn enqueue(&self, seconds: f64) -> Instant {
        let mut busy_until = self.busy_until.lock();
        let start = Instant::now().max(*busy_until);
        *busy_until = start + Duration::from_secs_f64(seconds / CORES);
        start
    }
}

impl Peers for Replicas {
    /// The value of a sample is the number of samples that it stands for. Those with a timestamp are tracked.
    async fn append(&self, to: &NodeId, request: AppendRequest) -> Result<Vec<BatchReply>, PeerError> {
        let batches = || request.batches.iter().map(|fenced| &fenced.batch);
        let samples: f64 = batches().flat_map(|batch| &batch.values).sum();
        let seconds = WRITE_CALL + request.batches.len() as f64 * BATCH + samples * SAMPLE / REPLICAS as f64;
        let replica = self.call(to, seconds).await?;
        sleep(SYNC).await;
        let mut tracked = replica.tracked.lock();
        for batch in batches() {
            for time in batch.timestamps.iter().filter(|time| **time > 0) {
                tracked.entry(batch.shard).or_default().insert(*time);
            }
        }
        Ok(batches().map(|_| BatchReply::Stored(Unstored::default())).collect())
    }

    async fn select(
        &self,
        to: &NodeId,
        request: SelectRequest,
        sink: SelectSink,
        _: &PositionRecorder,
    ) -> Result<(), PeerError> {
        let read = self
            .read(to, &request.selection, request.shards.iter().map(|(shard, _)| *shard).collect())
            .await?;
        sink.reply(
            read.into_iter().map(|(shard, series)| ShardReply { shard, result: Ok(series) }).collect(),
        )
        .await;
        Ok(())
    }

    async fn labels(
        &self,
        to: &NodeId,
        request: LabelsRequest,
        replies: mpsc::Sender<Replies<LabelsResponse>>,
        _: &PositionRecorder,
    ) -> Result<(), PeerError> {
        let read = self
            .read(to, &request.selection, request.shards.iter().map(|(shard, _)| *shard).collect())
            .await?;
        let digest = |series: &SeriesColumns| {
            (Fingerprint::of(&tenant(), series.labels.as_encoded()), series.digest(i64::MIN))
        };
        let digests = read.into_iter().map(|(shard, series)| {
            let items =
                LabelItems::Digests { from_ms: i64::MIN, series: series.iter().map(digest).collect() };
            ShardReply { shard, result: Ok(LabelsResponse { items, truncated: false }) }
        });
        let _ = replies.send(digests.collect()).await;
        Ok(())
    }

    async fn compare(
        &self,
        _: &NodeId,
        _: &saturn_replication::CompareRequest,
    ) -> Result<saturn_replication::CompareReply, PeerError> {
        Err(PeerError::Failed("these replicas compare each shard".into()))
    }

    fn local_summed_hashes(&self, _: &[ShardId], _: &Selection) -> ShardHashes {
        ShardHashes::default()
    }

    async fn cardinality(&self, _: &NodeId, _: CardinalityRequest) -> Result<CardinalityReply, PeerError> {
        unreachable!("the load has only writes and uncached queries")
    }

    async fn changes(
        &self,
        _: &NodeId,
        _: &[TenantId],
        _: Option<ReplicaPosition>,
    ) -> Result<ReplicaChanges, PeerError> {
        Err(PeerError::Failed("these replicas track no changes".into()))
    }

    async fn clean_tombstones(&self, _: &NodeId) -> Result<(), PeerError> {
        unreachable!("the load has only writes and uncached queries")
    }

    async fn push_placement(&self, _: &NodeId, _: &Placement) -> Result<(), PeerError> {
        unreachable!("the placement does not change")
    }

    fn local_hashes(&self, _: ShardId, _: &Selection) -> ShardHashes {
        ShardHashes::default()
    }

    fn is_alive(&self, node: &NodeId) -> bool {
        self.nodes[node].is_up.load(Ordering::Relaxed)
    }
}
