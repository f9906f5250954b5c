//! Drives real coordinators with a deployment's load, and checks their results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_model::{
    Fingerprint, Labels, MatchOp, Matcher, MemoryPool, Sample, SampleBudget, Selection, SeriesColumns,
    ShardBatch, ShardId, TimestampMs,
};
use saturn_replication::{
    Completeness, Coordinator, CoordinatorSettings, LabelSource, PlacementHandle, ShardWrite,
};
use saturn_ring::{ClusterId, Generation, NodeId, Placement, PlacementMember, Zone, fill_cells};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use crate::model::{Deployment, QUERY, SAMPLES_PER_REQUEST, WRITE_REQUEST};
use crate::replicas::{Replicas, tenant};

const COORDINATORS: usize = 2;
/// The samples of one in this many requests are tracked.
const TRACKED_EVERY: i64 = 10;
/// A rolling restart takes down this many groups of nodes of each zone, one group at a time.
const WAVES_PER_ZONE: usize = 10;
const WAVE: Duration = Duration::from_millis(100);

/// The latencies and the CPU usage of a period.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) cores: f64,
    pub(crate) write_p99: Duration,
    pub(crate) query_p99: Duration,
}

#[derive(Clone)]
pub(crate) struct Simulation {
    deployment: Deployment,
    placement: Arc<Placement>,
    replicas: Arc<Replicas>,
    coordinators: Arc<[Coordinator<Replicas>]>,
    written: Arc<Mutex<Written>>,
}

#[derive(Clone, Default)]
struct Written {
    requests: i64,
    /// The tracked samples that were acknowledged.
    acknowledged: Vec<(ShardId, i64)>,
}

struct NoLabels;

impl LabelSource for NoLabels {
    fn labels(&self, _: u32) -> Labels {
        unreachable!("the replicas know all series")
    }
}

/// A pseudo-random number.
fn hash(number: i64, purpose: &str) -> u64 {
    Fingerprint::of(&tenant(), &format!("{purpose} {number}")).0 as u64
}

impl Simulation {
    pub(crate) fn new(deployment: Deployment) -> Self {
        let member = |index: usize| {
            let (id, zone) = (NodeId::new(&format!("n{index:04}")), Zone::new(&format!("z{}", index % 3)));
            PlacementMember::new(id.expect("valid"), Generation(Uuid::nil()), zone.expect("valid"))
        };
        let mut members: Vec<_> = (0..deployment.nodes).map(member).collect();
        fill_cells(&mut members, 3);
        let placement =
            Placement::form(ClusterId(Uuid::nil()), &members, deployment.shards, 3).expect("formed");
        let replicas = Arc::new(Replicas::new(&placement, COORDINATORS));
        let handle = Arc::new(PlacementHandle::new(placement, |_| Ok(None)));
        // Clients leave a node that is down, so the coordinators stay up even when their replicas do not.
        let coordinators = members.iter().skip(1).step_by(4).take(COORDINATORS).map(|member| {
            let (replicas, settings) = (Arc::clone(&replicas), CoordinatorSettings::default());
            Coordinator::new(
                replicas,
                member.id.clone(),
                Arc::clone(&handle),
                settings,
                &mut Registry::default(),
            )
        });
        Self {
            deployment,
            placement: handle.load(),
            coordinators: coordinators.collect(),
            replicas,
            written: Arc::default(),
        }
    }

    fn zone(&self, zone: usize) -> Vec<&NodeId> {
        self.placement.members.iter().skip(zone).step_by(3).map(|member| &member.id).collect()
    }

    pub(crate) fn set_zone_up(&self, zone: usize, is_up: bool) {
        self.zone(zone).into_iter().for_each(|node| self.replicas.set_up(node, is_up));
    }

    /// Restarts all nodes under load, zone after zone.
    pub(crate) async fn restart_all(&self) -> Outcome {
        let restarts = async {
            for nodes in [0, 1, 2].map(|zone| self.zone(zone)) {
                // Calls that the last zone has failed must end first.
                sleep(2 * WAVE).await;
                for wave in nodes.chunks(nodes.len().div_ceil(WAVES_PER_ZONE)) {
                    wave.iter().for_each(|node| self.replicas.set_up(node, false));
                    sleep(WAVE).await;
                    wave.iter().for_each(|node| self.replicas.set_up(node, true));
                }
            }
        };
        tokio::join!(self.run(WAVE * 3 * (WAVES_PER_ZONE as u32 + 2)), restarts).0
    }

    /// Runs the load. Panics if a write fails, or if a query is incomplete or lacks an acknowledged sample.
    pub(crate) async fn run(&self, duration: Duration) -> Outcome {
        let before = *self.replicas.cpu_seconds.lock();
        let count = |per_second: f64| {
            per_second * duration.as_secs_f64() * COORDINATORS as f64 / self.deployment.nodes as f64
        };
        let (write_p99, query_p99, ()) = tokio::join!(
            self.arrivals(duration, count(self.deployment.requests_per_second()), Self::write),
            self.arrivals(duration, count(self.deployment.queries_per_second()), Self::panel),
            async {
                sleep(duration / 2).await;
                self.audit().await;
            },
        );
        let cores = (*self.replicas.cpu_seconds.lock() - before) / duration.as_secs_f64();
        self.audit().await;
        Outcome { cores, write_p99, query_p99 }
    }

    /// Starts operations at random times. Returns the 99th percentile of their latencies.
    async fn arrivals<F: Future<Output = ()> + Send + 'static>(
        &self,
        duration: Duration,
        count: f64,
        operation: fn(Self, i64) -> F,
    ) -> Duration {
        let (start, mut running) = (Instant::now(), JoinSet::new());
        for number in 0..count.ceil() as i64 {
            let due =
                start + duration.mul_f64(hash(number, &format!("time {count}")) as f64 / u64::MAX as f64);
            let operation = operation(self.clone(), number);
            running.spawn(async move {
                sleep_until(due).await;
                operation.await;
                due.elapsed()
            });
        }
        let mut latencies = running.join_all().await;
        latencies.sort_unstable();
        latencies[latencies.len() * 99 / 100]
    }

    fn coordinator(&self, number: i64) -> &Coordinator<Replicas> {
        &self.coordinators[number as usize % COORDINATORS]
    }

    async fn write(self, number: i64) {
        let request = {
            let requests = &mut self.written.lock().requests;
            *requests += 1;
            *requests
        };
        let time = if request % TRACKED_EVERY == 0 { request } else { 0 };
        let (mut samples, mut random) = (vec![0.0; self.placement.shards.len()], hash(request, "series"));
        for _ in 0..SAMPLES_PER_REQUEST {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            samples[(random >> 33) as usize % self.placement.shards.len()] += 1.0;
        }
        let batches =
            (0..).map(ShardId).zip(samples).filter(|(_, samples)| *samples > 0.0).map(|(shard, value)| {
                let mut batch = ShardBatch::new(tenant(), shard);
                batch.push_series(Fingerprint(0));
                batch.push_sample(Sample { timestamp: TimestampMs(time), value });
                ShardWrite { batch: Arc::new(batch), series: vec![0] }
            });
        let batches: Vec<ShardWrite> = batches.collect();
        let tracked =
            Vec::from_iter(batches.iter().filter(|_| time > 0).map(|write| (write.batch.shard, time)));
        self.replicas.coordinate(WRITE_REQUEST).await;
        self.coordinator(number).write(batches, Arc::new(NoLabels)).await.expect("the write has a quorum");
        self.written.lock().acknowledged.extend(tracked);
    }

    async fn select(&self, number: i64, matchers: Vec<Matcher>) -> Vec<SeriesColumns> {
        let (start, end) = (TimestampMs(0), TimestampMs(i64::MAX));
        let selection = Selection { tenant: tenant(), matchers, start, end, windows: None };
        let budget = Arc::new(SampleBudget::new(usize::MAX, usize::MAX, &MemoryPool::unlimited()));
        let read = self.coordinator(number).select(&selection, usize::MAX, &budget, None).await;
        let read = read.expect("the query succeeds");
        assert_eq!(read.completeness, Completeness::Complete);
        read.value
    }

    async fn panel(self, number: i64) {
        self.replicas.coordinate(QUERY).await;
        self.select(
            number,
            vec![Matcher::new("instance", MatchOp::Equal, &number.to_string()).expect("valid")],
        )
        .await;
    }

    /// Checks that a query returns all tracked samples that were acknowledged before it.
    async fn audit(&self) {
        let Written { requests, acknowledged } = self.written.lock().clone();
        let by_shard = |series: SeriesColumns| {
            let shard =
                series.labels.get("shard").and_then(|shard| shard.parse().ok()).expect("it has the label");
            (ShardId(shard), BTreeSet::from_iter(series.timestamps))
        };
        let found: BTreeMap<_, _> =
            self.select(requests, Vec::new()).await.into_iter().map(by_shard).collect();
        assert!(!acknowledged.is_empty(), "no tracked sample was written");
        for (shard, time) in acknowledged {
            assert!(
                found.get(&shard).is_some_and(|times| times.contains(&time)),
                "shard {shard} lacks sample {time}"
            );
        }
    }
}
