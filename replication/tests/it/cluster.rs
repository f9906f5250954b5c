//! In-memory mock replicas that check epochs, request labels, and fail, hang or lag on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::{
    Cardinality, Fingerprint, Footprint, Labels, Sample, Selection, SeriesColumns, ShardBatch, ShardHashes,
    ShardId, TenantId, TimestampMs,
};
use saturn_replication::{
    AppendRequest, BatchReply, CardinalityReply, CardinalityRequest, CompareBasis, CompareReply,
    CompareRequest, Coordinator, CoordinatorSettings, LabelItems, LabelSource, LabelsQuery, LabelsRequest,
    LabelsResponse, OverLimit, PeerError, Peers, PlacementHandle, PositionRecorder, ReplicaChanges,
    ReplicaPosition, Replies, SelectRequest, SelectSink, ShardRejection, ShardReply, ShardWrite, Unstored,
};
use saturn_ring::{
    AccessKind, ClusterId, Epoch, FenceDecision, Generation, NodeId, Placement, PlacementMember, ShardRecord,
    Zone, fence,
};
use tokio::sync::mpsc;
use uuid::Uuid;

pub(crate) const SHARDS: u16 = 8;

/// One replica's behaviour and state.
pub(crate) struct Replica {
    pub(crate) dead: bool,
    pub(crate) delay: Duration,
    /// Whether its own clients wait too long.
    pub(crate) overloaded: bool,
    /// If set, the reply to every append.
    pub(crate) append_reply: Option<BatchReply>,
    /// New series with these numbers are rejected.
    pub(crate) over_limit: Range<u32>,
    /// Reads find more series than allowed.
    pub(crate) too_many: bool,
    pub(crate) placement: Option<Placement>,
    pub(crate) series: BTreeMap<u128, (Labels, BTreeMap<i64, f64>)>,
    pub(crate) appends: u32,
    pub(crate) appended_labels: usize,
    pub(crate) selects: u32,
    /// Number of digest requests received.
    pub(crate) digests: u32,
    /// Number of shards for which it sent samples.
    pub(crate) sent_shards: usize,
    pub(crate) pushes: u32,
    /// Samples from this time on have changed.
    pub(crate) changed_from: i64,
    /// Whether it knows hashes of its windows.
    pub(crate) knows_windows: bool,
    /// The shards that a comparison of sums decides. With none, the call fails.
    pub(crate) decided_shards: Range<u16>,
    /// The timestamp before which its sums equal those of the caller.
    pub(crate) same_before: i64,
    /// Number of comparisons of sums received.
    pub(crate) summed_comparisons: u32,
}

/// Length of a window of these replicas.
const WINDOW: i64 = 5;

/// All replicas.
pub(crate) struct Cluster {
    replicas: Mutex<BTreeMap<NodeId, Replica>>,
}

pub(crate) fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

pub(crate) fn tenant() -> TenantId {
    TenantId::new("t").expect("valid")
}

pub(crate) fn placement_of(nodes: &[&str], rf: u8) -> Placement {
    let member = |name: &&str| {
        PlacementMember::new(id(name), Generation(Uuid::nil()), Zone::new(name).expect("valid"))
    };
    let members: Vec<_> = nodes.iter().map(member).collect();
    Placement::form(ClusterId(Uuid::nil()), &members, SHARDS, rf).expect("enough nodes")
}

/// A coordinator on node "a", its replicas, and its metrics.
pub(crate) struct TestEnv {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) coordinator: Coordinator<Cluster>,
    pub(crate) placement: Arc<PlacementHandle>,
    registry: Registry,
}

impl TestEnv {
    pub(crate) fn new(nodes: &[&str], rf: u8) -> Self {
        Self::with_settings(nodes, rf, CoordinatorSettings::default())
    }

    pub(crate) fn with_settings(nodes: &[&str], rf: u8, settings: CoordinatorSettings) -> Self {
        let placement = placement_of(nodes, rf);
        let replica = || Replica {
            dead: false,
            delay: Duration::from_millis(5),
            overloaded: false,
            append_reply: None,
            over_limit: 0..0,
            too_many: false,
            placement: Some(placement.clone()),
            series: BTreeMap::new(),
            appends: 0,
            appended_labels: 0,
            selects: 0,
            digests: 0,
            sent_shards: 0,
            pushes: 0,
            changed_from: i64::MAX,
            knows_windows: false,
            decided_shards: 0..0,
            same_before: i64::MIN,
            summed_comparisons: 0,
        };
        let replicas = nodes.iter().map(|name| (id(name), replica())).collect();
        let cluster = Arc::new(Cluster { replicas: Mutex::new(replicas) });
        let handle = Arc::new(PlacementHandle::new(placement, |_| Ok(None)));
        let mut registry = Registry::default();
        let peers = Arc::clone(&cluster);
        let coordinator = Coordinator::new(peers, id("a"), Arc::clone(&handle), settings, &mut registry);
        Self { cluster, coordinator, placement: handle, registry }
    }

    /// The value of a metric by its name and labels as printed.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).expect("encodes");
        let prefix = format!("saturn_replication_{name} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.map_or(0, |value| value.parse().expect("a number"))
    }

    /// Writes series `0..count` with one sample each.
    pub(crate) async fn write(&self, count: u32, timestamp: i64, value: f64) -> Result<(), String> {
        let (writes, labels) = request(count, timestamp, value);
        self.coordinator.write(writes, labels).await.map(drop).map_err(|e| e.to_string())
    }

    /// How many replicas hold sample `timestamp` of each series.
    pub(crate) fn copies(&self, count: u32, timestamp: i64) -> Vec<usize> {
        let replicas = self.cluster.replicas.lock();
        let holds = |replica: &Replica, series: u32| {
            let fingerprint = Fingerprint::of(&tenant(), labels_of(series).as_encoded());
            replica.series.get(&fingerprint.0).is_some_and(|(_, samples)| samples.contains_key(&timestamp))
        };
        (0..count).map(|series| replicas.values().filter(|r| holds(r, series)).count()).collect()
    }
}

impl Cluster {
    pub(crate) fn with<R>(&self, node: &str, change: impl FnOnce(&mut Replica) -> R) -> R {
        change(self.replicas.lock().get_mut(&id(node)).expect("the replica exists"))
    }

    /// Returns a replica's series of a shard.
    pub(crate) fn series(&self, node: &str, shard: ShardId) -> Vec<SeriesColumns> {
        self.with(node, |replica| replica.series_of(shard).map(columns).collect())
    }

    pub(crate) fn kill(&self, node: &str) {
        self.with(node, |replica| replica.dead = true);
    }

    /// Sets the epoch of all records on these replicas.
    pub(crate) fn set_epoch(&self, nodes: &[&str], epoch: u64) {
        for node in nodes {
            self.with(node, |replica| {
                let placement = replica.placement.as_mut().expect("it has one");
                placement.shards.iter_mut().for_each(|record| record.epoch = Epoch(epoch));
            });
        }
    }

    /// Waits as long as the replica takes; fails if it is dead.
    async fn reach(&self, node: &NodeId) -> Result<(), PeerError> {
        let delay = self.replicas.lock()[node].delay;
        tokio::time::sleep(delay).await;
        if self.replicas.lock()[node].dead {
            return Err(PeerError::Unreachable("connection refused".into()));
        }
        Ok(())
    }

    fn read<T>(
        &self,
        to: &NodeId,
        shards: &[(ShardId, Epoch)],
        respond: impl Fn(&Replica, ShardId) -> T,
    ) -> Vec<ShardReply<T>> {
        let replicas = self.replicas.lock();
        let replica = &replicas[to];
        let reply = |(shard, epoch): &(ShardId, Epoch)| ShardReply {
            shard: *shard,
            result: match replica.check_fence(to, (*shard, *epoch), AccessKind::Read) {
                Ok(()) if replica.too_many => Err(ShardRejection::TooManySeries("over the limit".into())),
                Ok(()) => Ok(respond(replica, *shard)),
                Err(refusal) => Err(refusal),
            },
        };
        shards.iter().map(reply).collect()
    }
}

impl Replica {
    fn check_fence(
        &self,
        me: &NodeId,
        (shard, epoch): (ShardId, Epoch),
        access: AccessKind,
    ) -> Result<(), ShardRejection> {
        let record: Option<&ShardRecord> = self.placement.as_ref().and_then(|p| p.record(shard));
        match fence(record, me, epoch, access) {
            FenceDecision::Current => Ok(()),
            FenceDecision::Stale(record) => Err(ShardRejection::Stale(record)),
            FenceDecision::Behind => Err(ShardRejection::Behind),
            FenceDecision::NotOwner => Err(ShardRejection::NotOwner),
        }
    }

    fn store(&mut self, batch: &ShardBatch) -> BatchReply {
        assert!(batch.is_consistent());
        let labels: BTreeMap<u32, &Labels> = batch.labels.iter().map(|(i, labels)| (*i, labels)).collect();
        self.appended_labels += labels.len();
        let mut unstored = Unstored::default();
        let mut rejected = Vec::new();
        for (index, fingerprint, timestamps, values) in batch.series() {
            let index = u32::try_from(index).expect("small");
            if let Some(labels) = labels.get(&index) {
                assert_eq!(fingerprint_of(labels), fingerprint);
                if self.over_limit.clone().any(|series| labels_of(series) == **labels) {
                    rejected.push(index);
                    continue;
                }
                self.series.entry(fingerprint.0).or_insert_with(|| ((*labels).clone(), BTreeMap::new()));
            }
            let Some((_, samples)) = self.series.get_mut(&fingerprint.0) else {
                unstored.unknown.push(index);
                continue;
            };
            for (time, value) in timestamps.iter().zip(values) {
                let kept = samples.entry(*time).or_insert(*value);
                *kept = saturn_model::resolve(*kept, *value);
                if kept.to_bits() != value.to_bits() {
                    unstored.lost.push(saturn_model::LostSamples {
                        series: index,
                        samples: 1,
                        timestamp_ms: *time,
                    });
                }
            }
        }
        if !rejected.is_empty() {
            unstored.over_limits.push(OverLimit {
                series: rejected,
                limit: "test".into(),
                reason: String::new(),
            });
        }
        BatchReply::Stored(unstored)
    }

    /// Hashes of the first windows.
    fn windows(&self, shard: ShardId) -> Vec<u64> {
        let hash = |window: i64| {
            let mut hash = 1_u64;
            for (labels, samples) in self.series_of(shard) {
                let fingerprint = fingerprint_of(labels).0 as u64;
                for time in samples.keys().filter(|time| time.div_euclid(WINDOW) == window) {
                    hash = hash.wrapping_mul(31).wrapping_add(fingerprint ^ time.cast_unsigned());
                }
            }
            hash
        };
        (0..4).filter(|_| self.knows_windows).map(hash).collect()
    }

    fn series_of(&self, shard: ShardId) -> impl Iterator<Item = &(Labels, BTreeMap<i64, f64>)> {
        self.series.iter().filter(move |(f, _)| Fingerprint(**f).shard(SHARDS) == shard).map(|(_, s)| s)
    }
}

fn columns((labels, samples): &(Labels, BTreeMap<i64, f64>)) -> SeriesColumns {
    let (timestamps, values) = (samples.keys().copied().collect(), samples.values().copied().collect());
    SeriesColumns::floats(labels.clone(), timestamps, values)
}

fn fingerprint_of(labels: &Labels) -> Fingerprint {
    Fingerprint::of(&tenant(), labels.as_encoded())
}

const POSITION: ReplicaPosition = ReplicaPosition { process: 1, at_us: 0, epochs: 0 };

impl Peers for Cluster {
    async fn append(&self, to: &NodeId, request: AppendRequest) -> Result<Vec<BatchReply>, PeerError> {
        self.reach(to).await?;
        let mut replicas = self.replicas.lock();
        let replica = replicas.get_mut(to).expect("the replica exists");
        replica.appends += 1;
        let replies = request.batches.iter().map(|fenced| {
            if let Some(reply) = &replica.append_reply {
                return reply.clone();
            }
            match replica.check_fence(to, (fenced.batch.shard, fenced.epoch), AccessKind::Write) {
                Ok(()) => replica.store(&fenced.batch),
                Err(refusal) => refusal.into(),
            }
        });
        Ok(replies.collect())
    }

    async fn select(
        &self,
        to: &NodeId,
        request: SelectRequest,
        sink: SelectSink,
        positions: &PositionRecorder,
    ) -> Result<(), PeerError> {
        self.reach(to).await?;
        positions.record(to, POSITION);
        self.with(to.as_str(), |replica| replica.selects += 1);
        let is_wanted = |series: &SeriesColumns| {
            request.only.as_ref().is_none_or(|only| only.contains(&fingerprint_of(&series.labels)))
        };
        let replies = self.read(to, &request.shards, |replica, shard| {
            replica.series_of(shard).map(columns).filter(is_wanted).collect()
        });
        for reply in replies {
            let series: &[SeriesColumns] = reply.result.as_deref().unwrap_or_default();
            let mut held = Footprint::default();
            series.iter().for_each(|series| held += series.footprint());
            sink.charge(reply.shard, held)?;
            self.with(to.as_str(), |replica| replica.sent_shards += 1);
            sink.reply(vec![reply]).await;
        }
        Ok(())
    }

    async fn labels(
        &self,
        to: &NodeId,
        request: LabelsRequest,
        replies: mpsc::Sender<Replies<LabelsResponse>>,
        positions: &PositionRecorder,
    ) -> Result<(), PeerError> {
        self.reach(to).await?;
        positions.record(to, POSITION);
        if matches!(request.query, LabelsQuery::Digests(_)) {
            self.with(to.as_str(), |replica| replica.digests += 1);
        }
        let answers = self.read(to, &request.shards, |replica, shard| {
            let sets = replica.series_of(shard).map(|(labels, _)| labels);
            let name = |(name, _): (&str, &str)| name.to_owned();
            let texts = |texts: BTreeSet<String>| LabelsResponse {
                truncated: texts.len() > request.limit,
                items: LabelItems::Strings(texts.into_iter().take(request.limit).collect()),
            };
            match &request.query {
                LabelsQuery::Names => texts(sets.flat_map(|labels| labels.iter().map(name)).collect()),
                LabelsQuery::ValuesOf(name) => {
                    texts(sets.filter_map(|labels| labels.get(name)).map(str::to_owned).collect())
                }
                LabelsQuery::Series => LabelsResponse {
                    truncated: replica.series_of(shard).count() > request.limit,
                    items: LabelItems::Series(sets.take(request.limit).cloned().collect()),
                },
                LabelsQuery::Exemplars => {
                    LabelsResponse { items: LabelItems::Exemplars(Vec::new()), truncated: false }
                }
                LabelsQuery::Digests(known) | LabelsQuery::CompareHashes(known) => {
                    let theirs = known.get(&shard).map(|known| &known.windows[..]).unwrap_or_default();
                    let own = replica.windows(shard);
                    let same = own.iter().zip(theirs).take_while(|(own, theirs)| own == theirs).count();
                    let from_ms = if same == 0 { i64::MIN } else { same as i64 * WINDOW };
                    let series = replica.series_of(shard).map(columns);
                    let later = series.filter(|series| series.timestamps.last() >= Some(&from_ms));
                    let digests =
                        later.map(|series| (fingerprint_of(&series.labels), series.digest(from_ms)));
                    let items = LabelItems::Digests { from_ms, series: digests.collect() };
                    LabelsResponse { items, truncated: false }
                }
                LabelsQuery::Metadata | LabelsQuery::MetadataOf(_) => {
                    LabelsResponse { items: LabelItems::Metadata(Vec::new()), truncated: false }
                }
            }
        });
        let _ = replies.send(answers).await;
        Ok(())
    }

    async fn compare(&self, to: &NodeId, request: &CompareRequest) -> Result<CompareReply, PeerError> {
        let decided = self.with(to.as_str(), |replica| replica.decided_shards.clone());
        if decided.is_empty() {
            return Err(PeerError::Failed("no sums".into()));
        }
        self.reach(to).await?;

        let from_ms = self.with(to.as_str(), |replica| match request.basis {
            CompareBasis::Sums(_) => {
                replica.summed_comparisons += 1;
                replica.same_before
            }
            CompareBasis::Agreement { before_ms, .. } => before_ms.min(replica.changed_from),
        });
        let mut reply =
            CompareReply { position: POSITION, from_ms, found: Vec::new(), undecided: Vec::new() };
        let answers = self.read(to, &request.read.shards, |replica, shard| {
            let later = || {
                replica
                    .series_of(shard)
                    .map(columns)
                    .filter(|series| series.timestamps.last() >= Some(&from_ms))
            };
            let digest = |series: SeriesColumns| (fingerprint_of(&series.labels), series.digest(from_ms));
            match request.read.query {
                LabelsQuery::Digests(_) => {
                    LabelItems::Digests { from_ms, series: later().map(digest).collect() }
                }
                LabelsQuery::Series => LabelItems::Series(later().map(|series| series.labels).collect()),
                _ => unreachable!("no test compares other listings"),
            }
        });
        for ShardReply { shard, result } in answers {
            match result.ok().filter(|_| decided.contains(&shard.0)) {
                Some(_) if from_ms > request.read.selection.end.0 => {}
                Some(items) => reply.found.push((shard, LabelsResponse { items, truncated: false })),
                None => reply.undecided.push(shard),
            }
        }
        Ok(reply)
    }

    fn local_summed_hashes(&self, _: &[ShardId], _: &Selection) -> ShardHashes {
        ShardHashes::default()
    }

    async fn cardinality(
        &self,
        to: &NodeId,
        request: CardinalityRequest,
    ) -> Result<CardinalityReply, PeerError> {
        self.reach(to).await?;
        let mut reply = CardinalityReply::default();
        let pairs = self.read(to, &request.shards, |replica, shard| {
            let sets = replica.series_of(shard).map(|(labels, _)| labels);
            sets.map(|labels| labels.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect()).collect()
        });
        let mut counts: BTreeMap<(String, String), u64> = BTreeMap::new();
        for ShardReply { shard, result } in pairs {
            let result: Result<Vec<Vec<(String, String)>>, _> = result;
            match result {
                Ok(series) => {
                    reply.counted.series += series.len() as u64;
                    series.into_iter().flatten().for_each(|pair| *counts.entry(pair).or_default() += 1);
                }
                Err(refusal) => reply.rejected.push((shard, refusal.to_string())),
            }
        }
        for ((name, value), count) in counts {
            reply.counted.label_pairs.add(Cardinality::pair_hash(&name, &value));
            if name == "__name__" {
                reply.counted.series_by_metric.push((value, count));
            }
        }
        reply.counted.label_pairs.normalize();
        Ok(reply)
    }

    async fn changes(
        &self,
        to: &NodeId,
        _: &[TenantId],
        since: Option<ReplicaPosition>,
    ) -> Result<ReplicaChanges, PeerError> {
        self.reach(to).await?;
        let from =
            if since.is_some() { self.with(to.as_str(), |replica| replica.changed_from) } else { i64::MIN };
        Ok(ReplicaChanges { now: POSITION, from: TimestampMs(from) })
    }

    async fn clean_tombstones(&self, to: &NodeId) -> Result<(), PeerError> {
        self.reach(to).await
    }

    async fn push_placement(&self, to: &NodeId, placement: &Placement) -> Result<(), PeerError> {
        self.reach(to).await?;
        self.with(to.as_str(), |replica| {
            replica.pushes += 1;
            replica.placement = Some(placement.clone());
        });
        Ok(())
    }

    fn is_overloaded(&self, node: &NodeId) -> bool {
        self.with(node.as_str(), |replica| replica.overloaded)
    }

    fn local_hashes(&self, shard: ShardId, _: &Selection) -> ShardHashes {
        ShardHashes { windows: self.with("a", |replica| replica.windows(shard)), ..ShardHashes::default() }
    }

    fn is_alive(&self, _: &NodeId) -> bool {
        true // Gossip lags, so the coordinator must detect failures itself.
    }
}

/// The labels of a test request's series, and the number of lookups.
pub(crate) struct TestLabels {
    pub(crate) lookups: AtomicU32,
    /// The memory that the request holds.
    pub(crate) bytes: usize,
}

impl LabelSource for TestLabels {
    fn held_bytes(&self) -> usize {
        self.bytes
    }

    fn labels(&self, series: u32) -> Labels {
        self.lookups.fetch_add(1, Ordering::SeqCst);
        labels_of(series)
    }
}

pub(crate) fn labels_of(series: u32) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("i", series.to_string().as_str())]).expect("valid")
}

/// Series `0..count`, one sample each, split by shard as the write path does.
pub(crate) fn request(count: u32, timestamp: i64, value: f64) -> (Vec<ShardWrite>, Arc<TestLabels>) {
    request_of(0..count, timestamp, value)
}

/// Like [`request`], for any series.
pub(crate) fn request_of(all: Range<u32>, timestamp: i64, value: f64) -> (Vec<ShardWrite>, Arc<TestLabels>) {
    let mut shards: BTreeMap<ShardId, (ShardBatch, Vec<u32>)> = BTreeMap::new();
    for series in all {
        let fingerprint = Fingerprint::of(&tenant(), labels_of(series).as_encoded());
        let shard = fingerprint.shard(SHARDS);
        let (batch, indexes) =
            shards.entry(shard).or_insert_with(|| (ShardBatch::new(tenant(), shard), Vec::new()));
        batch.push_series(fingerprint);
        batch.push_sample(Sample { timestamp: TimestampMs(timestamp), value });
        indexes.push(series);
    }
    let writes = shards.into_values().map(|(batch, series)| ShardWrite { batch: Arc::new(batch), series });
    (writes.collect(), Arc::new(TestLabels { lookups: AtomicU32::new(0), bytes: 0 }))
}

pub(crate) fn everything() -> Selection {
    Selection {
        tenant: tenant(),
        matchers: Vec::new(),
        start: TimestampMs(0),
        end: TimestampMs(i64::MAX),
        windows: None,
    }
}
