//! The release drill: the reference deployment starts on the last release, is upgraded and encrypted, imports history,
//! suffers seeded faults, and fails over and back.
//!
//! The clients run throughout. After each step, `doctor` must pass in both regions, and users must have observed
//! nothing wrong and no long wait. In the end, the primary, the standby and a restore from the archive must have all samples.

mod agents;
mod clients;
mod deployment;
mod derived;
mod disruption;
mod history;
mod operations;
mod prometheus_pair;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;

use self::clients::Clients;
use self::deployment::{Deployment, NODES};
pub use self::disruption::Disruption;
use self::operations::Operator;
pub use self::operations::PlantedDefect;
use crate::scenarios::{Fault, Observation, Observed};
use crate::{PrivateNetwork, now_ms};

/// The clients' queries cover two hours.
const DURATION_MAX: Duration = Duration::from_mins(100);
/// How long one sender of each pair is disconnected, unless that is over a quarter of the drill.
const LATENESS: Duration = Duration::from_mins(10);
/// The time that is left for the failover and the failback.
const RESERVED: Duration = Duration::from_mins(3);

/// The configuration of a drill.
#[derive(Debug, clap::Args)]
pub struct DrillOptions {
    /// The server of the last release, beside its `saturnctl` and agent.
    old_server: PathBuf,
    /// Decides the workload, the faults, their nodes and their durations.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Faults are added until the drill takes this long.
    #[arg(long, default_value_t = 45)]
    minutes: u64,
    /// Injects these faults once each instead.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Disruption>,
    /// Plants a defect in the first step.
    #[arg(long)]
    plant: Option<PlantedDefect>,
    /// Continues after a step has failed.
    #[arg(long)]
    keep_going: bool,
}

/// The outcome of a step.
#[derive(Debug)]
pub struct StepReport {
    /// The operation or fault.
    pub name: String,
    /// The time from the start of the drill until the step began.
    pub began: Duration,
    /// The longest wait of each kind.
    pub waits: BTreeMap<Observation, Duration>,
    /// The requirements that did not hold.
    pub problems: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Start,
    Upgrade,
    Encrypt,
    /// With a fault of a node.
    Import(Fault, usize),
    Disrupt(Disruption, usize),
    /// While a node of the primary is down.
    Failover(usize),
    Failback,
}

impl Step {
    fn name(self) -> String {
        match self {
            Self::Start => "run the last release".to_owned(),
            Self::Upgrade => "upgrade".to_owned(),
            Self::Encrypt => "turn on encryption".to_owned(),
            Self::Import(fault, node) => {
                format!("import, with {} on node-{}", Disruption::Node(fault), node + 1)
            }
            Self::Disrupt(disruption, node) => format!("{disruption} (node-{})", node + 1),
            Self::Failover(node) => format!("fail over without node-{}", node + 1),
            Self::Failback => "fail back".to_owned(),
        }
    }

    /// The longest acceptable wait.
    fn wait_limit(self, observation: Observation) -> Option<Duration> {
        match self {
            Self::Encrypt => Fault::RollingRestart.wait_limit(observation),
            Self::Disrupt(Disruption::Node(fault), _) => fault.wait_limit(observation),
            // Both regions reject writes during a handover, which rolls back after a minute.
            Self::Failover(_) | Self::Failback if observation != Observation::Queries => {
                Some(Duration::from_mins(1))
            }
            // This includes the upgrade, because a stopping node of the last release does not hand over its shards.
            _ => Fault::Kill.wait_limit(observation),
        }
    }
}

struct Drill<'a> {
    options: &'a DrillOptions,
    report: fn(&StepReport),
    operator: Operator,
    rng: Rng,
    started: Instant,
    /// The end of the time that has been observed.
    observed_ms: i64,
    problems: usize,
}

/// Runs a drill, and passes the outcome of each step to `report`.
pub async fn run(network: &PrivateNetwork, options: &DrillOptions, report: fn(&StepReport)) -> Result<()> {
    let duration = Duration::from_mins(options.minutes);
    ensure!(duration <= DURATION_MAX, "a drill takes at most {} minutes", DURATION_MAX.as_secs() / 60);

    let dir = tempfile::tempdir()?;
    let deployment = Deployment::start(network, &options.old_server, dir.path()).await?;
    let clients = Clients::start(&deployment, options.seed).await?;
    let mut rng = Rng::with_seed(options.seed);
    let operator = Operator { deployment, clients, rng: rng.fork() };
    let mut drill =
        Drill { options, report, operator, rng, started: Instant::now(), observed_ms: now_ms(), problems: 0 };

    drill.prepare(duration).await?;
    drill.disrupt(duration.saturating_sub(RESERVED)).await?;
    let victim = drill.rng.usize(..NODES);
    drill.step(Step::Failover(victim)).await?;
    drill.step(Step::Failback).await?;
    drill.finish().await
}

impl Drill<'_> {
    async fn prepare(&mut self, duration: Duration) -> Result<()> {
        for step in [Step::Start, Step::Upgrade, Step::Encrypt] {
            self.step(step).await?;
        }

        let lateness = LATENESS.min(duration / 4);
        let late_from = now_ms() + self.rng.i64(0..=lateness.as_millis() as i64);
        let late = late_from..late_from + lateness.as_millis() as i64;
        self.operator.clients.begin_backlogs(&self.operator.deployment, late).await?;

        let import = Step::Import(disruption::node_fault(&mut self.rng), self.rng.usize(..NODES));
        self.step(import).await
    }

    /// Runs the disruptions in a random order, again and again until a time.
    async fn disrupt(&mut self, until: Duration) -> Result<()> {
        let is_random = self.options.only.is_empty();
        let mut left = Vec::from_iter(self.options.only.iter().rev().copied());
        while !is_random || self.started.elapsed() < until {
            if left.is_empty() && is_random {
                left = Disruption::all();
                self.rng.shuffle(&mut left);
            }
            let Some(disruption) = left.pop() else { break };
            let victim = self.rng.usize(..NODES);
            self.step(Step::Disrupt(disruption, victim)).await?;
        }
        Ok(())
    }

    async fn step(&mut self, step: Step) -> Result<()> {
        let began = self.started.elapsed();
        let operator = &mut self.operator;
        let performed = match step {
            Step::Start => operator.begin(self.options.plant).await,
            Step::Upgrade => operator.upgrade().await,
            Step::Encrypt => operator.encrypt().await,
            Step::Import(fault, victim) => operator.import(fault, victim).await,
            Step::Disrupt(disruption, victim) => disruption.cause(operator, victim).await,
            Step::Failover(victim) => operator.fail_over(victim).await,
            Step::Failback => operator.fail_back().await,
        };
        let recovered = operator.deployment.wait_until_healthy().await;

        let from_ms = std::mem::replace(&mut self.observed_ms, now_ms());
        let Observed { waits, mut wrong, .. } = operator.clients.observe(from_ms).await;
        wrong.extend(
            [performed, recovered].into_iter().filter_map(Result::err).map(|error| format!("{error:#}")),
        );
        for (observation, wait) in &waits {
            if let Some(limit) = step.wait_limit(*observation).filter(|limit| wait > limit) {
                wrong.push(format!("{observation:?} waited for {wait:.1?}; the limit is {limit:?}"));
            }
        }

        self.problems += wrong.len();
        (self.report)(&StepReport { name: step.name(), began, waits, problems: wrong });
        ensure!(self.problems == 0 || self.options.keep_going, "the drill failed at: {}", step.name());
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        let began = self.started.elapsed();
        let Operator { deployment, clients, .. } = self.operator;
        let problems = clients.finish(&deployment).await.context("the last checks")?;

        let count = self.problems + problems.len();
        let name = "check the primary, the standby and a restore".to_owned();
        (self.report)(&StepReport { name, began, waits: BTreeMap::new(), problems });
        ensure!(count == 0, "the drill found {count} problems");
        deployment.finish().await
    }
}
