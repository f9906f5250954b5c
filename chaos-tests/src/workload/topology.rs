//! The nodes and pods of the workload, and when each pod exists.

use std::ops::Range;

use fastrand::Rng;

use super::{DAY_MS, HOUR_MS, MINUTE_MS, Workload};

// The sizes at scale 1.
const NODES: usize = 100;
const NAMESPACES: usize = 100;
const DEPLOYMENTS: usize = 1000;
const ROLLOUTS_PER_HOUR: usize = 17;
const JOBS_PER_DAY: usize = 40_000;

const PODS_PER_DEPLOYMENT: usize = 5;
const JOB_MS: i64 = 5 * MINUTE_MS;
/// The fewest nodes and namespaces, so that a small workload still has groups.
const GROUPS_MIN: usize = 4;

pub(super) struct Topology {
    pub(super) seed: u64,
    /// The time from which the cluster exists.
    pub(super) start_ms: i64,
    pub(super) nodes: Vec<String>,
    pub(super) namespaces: Vec<String>,
    pub(super) pods: Vec<Pod>,
}

pub(super) struct Pod {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) node: String,
    /// The name of its deployment or job.
    pub(super) owner: String,
    pub(super) is_job: bool,
    /// Whether it exports request metrics.
    pub(super) is_service: bool,
    pub(super) life: Range<i64>,
}

impl Pod {
    pub(super) fn containers(&self) -> &'static [&'static str] {
        if self.is_job { &["task"] } else { &["app", "proxy"] }
    }
}

impl Topology {
    pub(super) fn new(workload: &Workload) -> Self {
        let scaled = |count: usize| (count as f64 * workload.scale).ceil() as usize;
        let names = |prefix: &str, count: usize| {
            (0..scaled(count).max(GROUPS_MIN)).map(|index| format!("{prefix}-{index}")).collect()
        };
        let mut topology = Self {
            seed: workload.seed,
            start_ms: workload.history().start,
            nodes: names("node", NODES),
            namespaces: names("ns", NAMESPACES),
            pods: Vec::new(),
        };
        let mut rng = Rng::with_seed(workload.seed);

        let deployments = scaled(DEPLOYMENTS);
        let mut rollouts = vec![vec![topology.start_ms]; deployments];
        for burst in (topology.start_ms + HOUR_MS / 2..workload.times.end).step_by(HOUR_MS as usize) {
            for deployment in rng.choose_multiple(0..deployments, scaled(ROLLOUTS_PER_HOUR)) {
                rollouts[deployment].push(burst + rng.i64(0..3 * MINUTE_MS));
            }
        }
        for (number, starts) in rollouts.iter().enumerate() {
            let namespace = topology.namespace_at(number as f64 / deployments as f64);
            topology.add_deployment(number, &namespace, starts, &mut rng);
        }

        let job_interval = DAY_MS as usize / scaled(JOBS_PER_DAY);
        for start in workload.times.clone().step_by(job_interval) {
            topology.add_job(start, &mut rng);
        }
        topology
    }

    /// Maps a number from 0 to 1 to a namespace. The first namespaces are the largest.
    fn namespace_at(&self, position: f64) -> String {
        self.namespaces[(position * position * self.namespaces.len() as f64) as usize].clone()
    }

    fn add_deployment(&mut self, number: usize, namespace: &str, starts: &[i64], rng: &mut Rng) {
        for (generation, &start) in starts.iter().enumerate() {
            let end = starts.get(generation + 1).copied().unwrap_or(i64::MAX);
            let template = rng.u32(..);
            for replica in 0..PODS_PER_DEPLOYMENT {
                self.pods.push(Pod {
                    name: format!("app{number}-{template:08x}-{:04x}{replica}", rng.u16(..)),
                    namespace: namespace.to_owned(),
                    node: self.nodes[rng.usize(..self.nodes.len())].clone(),
                    owner: format!("app{number}"),
                    is_job: false,
                    is_service: number.is_multiple_of(7),
                    life: start..end,
                });
            }
        }
    }

    fn add_job(&mut self, start: i64, rng: &mut Rng) {
        let owner = format!("cron{}", rng.u8(..4));
        self.pods.push(Pod {
            name: format!("{owner}-{}-{:04x}", self.pods.len(), rng.u16(..)),
            namespace: self.namespace_at(rng.f64()),
            node: self.nodes[rng.usize(..self.nodes.len())].clone(),
            owner,
            is_job: true,
            is_service: false,
            life: start..start + JOB_MS,
        });
    }
}
