//! Discovers the targets of the Prometheus Operator's objects, which `monitors/catalog.rs` reads.
//!
//! Each endpoint of a ServiceMonitor or PodMonitor is a job (`monitors/jobs.rs`). These share two discoveries, so the
//! number of watches does not grow with the number of objects. A Probe or ScrapeConfig has its own
//! (`monitors/standalone.rs`).

mod catalog;
mod ignored_fields;
mod jobs;
mod references;
mod standalone;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::channel::{mpsc, oneshot};
use saturn_formats::kubernetes::Warnings;
use saturn_model::Labels;
use serde_json::json;
use tokio::sync::mpsc::Sender;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::target_set::TargetSet;
use super::updates::{DISCOVERY_DEBOUNCE, JobSource, JobUpdate};
use crate::config::agent::MonitorsConfig;
use crate::config::job::{Job, RemoteJob};
use crate::config::{self, Config};
use crate::health::Health;
use crate::sources::discovery::kubernetes::{self, Candidate, Informer};
use crate::sources::discovery::{self, GroupKey, Progress, Sink, TargetConsumer};
use catalog::{Catalog, Definitions};
use jobs::{MonitorJob, MonitorKind};

/// The interval at which the objects and the Secrets that they refer to are read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// The job of an endpoint, and its targets.
struct RunningJob {
    definition: MonitorJob,
    job: Arc<Job>,
    targets: TargetSet,
    own_discovery: Option<DiscoveryGuard>,
}

/// The state of a job's own discoveries. They do not share the agent's health, in which a discovery that has never
/// succeeded keeps the agent out of its group.
#[derive(Default)]
struct OwnDiscovery {
    health: Health,
    progress: Progress,
    is_started: Cell<bool>,
}

impl OwnDiscovery {
    fn has_tried_all(&self) -> bool {
        self.is_started.get() && self.progress.is_complete()
    }
}

/// Ends the discoveries of a job when it is dropped.
struct DiscoveryGuard {
    state: Rc<OwnDiscovery>,
    _running: oneshot::Sender<()>,
}

/// The discoveries of a job that have yet to start.
struct NewDiscovery {
    job: Arc<Job>,
    state: Rc<OwnDiscovery>,
    ended: oneshot::Receiver<()>,
}

impl NewDiscovery {
    /// Runs until the job is replaced or deleted, and notifies `all` of each change.
    async fn run(self, jobs: &RefCell<Jobs>, all: &Progress) {
        let OwnDiscovery { health, progress, is_started } = &*self.state;
        is_started.set(true);
        let consumer = OwnJob { job: &self.job, jobs };
        let notifying = async {
            loop {
                progress.reported.notified().await;
                all.reported.notify_one();
            }
        };
        tokio::select! {
            biased;
            _ = self.ended => {}
            _ = async { tokio::join!(discovery::run(&self.job, &consumer, progress, health), notifying) } => {}
        }
    }
}

/// Passes the targets of a job's own discoveries to it.
struct OwnJob<'a> {
    job: &'a Job,
    jobs: &'a RefCell<Jobs>,
}

impl TargetConsumer for OwnJob<'_> {
    fn may_select(&self, _: &Candidate) -> bool {
        true
    }

    fn replace(&self, group: &GroupKey, discovered: &[Labels]) {
        if let Some(running) = self.jobs.borrow_mut().running.get_mut(&self.job.job_name) {
            running.targets.replace(self.job, group, discovered);
        }
    }
}

/// The jobs of all monitors.
#[derive(Default)]
struct Jobs {
    running: BTreeMap<String, RunningJob>,
    /// The deleted jobs whose targets are still scraped.
    deleted: Vec<Arc<Job>>,
    /// The reported problems by the name of the job.
    problems: Vec<(String, String)>,
    new_discoveries: Vec<NewDiscovery>,
}

/// Distributes the targets of one discovery to the jobs that select them.
struct JobsOfKind<'a> {
    kind: MonitorKind,
    jobs: &'a RefCell<Jobs>,
}

impl TargetConsumer for JobsOfKind<'_> {
    fn may_select(&self, candidate: &Candidate) -> bool {
        self.jobs.borrow().running.values().any(|RunningJob { definition, .. }| {
            definition.kind == Some(self.kind) && definition.may_select(|label| candidate.get(label))
        })
    }

    fn replace(&self, group: &GroupKey, discovered: &[Labels]) {
        // Searching a target's labels once for each job would dominate with hundreds of jobs.
        let indexes: Vec<HashMap<&str, &str>> =
            discovered.iter().map(|labels| labels.iter().collect()).collect();

        for RunningJob { definition, job, targets, .. } in self.jobs.borrow_mut().running.values_mut() {
            if definition.kind == Some(self.kind) {
                let selected = discovered.iter().zip(&indexes).filter(|(_, index)| definition.selects(index));
                targets.replace(job, group, selected.map(|(labels, _)| labels));
            }
        }
    }
}

/// A job that only discovers the targets of a role in the whole cluster.
fn discovery_job(settings: &MonitorsConfig, role: &str) -> anyhow::Result<Job> {
    let discovery =
        standalone::in_own_cluster(settings, json!({"role": role, "attach_metadata": {"node": true}}));
    let settings = json!({"job_name": format!("monitors/{role}"), "kubernetes_sd_configs": [discovery]});
    let mut job: Job = config::parse(&settings.to_string())?;
    job.kubernetes_sd_configs[0].omits_terminating = true;
    Ok(job)
}

fn informer<'a>(
    discovery: &'a Job,
    consumer: &'a JobsOfKind<'a>,
    progress: &'a Progress,
    health: &'a Health,
) -> Informer<'a> {
    let subject = format!("kubernetes_sd_configs[0] of job {}", discovery.job_name);
    Informer::new(&discovery.kubernetes_sd_configs[0], Sink::new(subject, consumer, progress, health))
}

pub(super) async fn run(config: &Config, health: &Health, updates: &Sender<JobUpdate>) {
    let Some(settings) = &config.agent.monitors else { return };
    let discovery = |role| health.record("agent.monitors", discovery_job(settings, role));
    let Some(of_services) = discovery("endpointslice") else { return };
    let Some(of_pods) = discovery("pod") else { return };

    let jobs = RefCell::new(Jobs::default());
    let progress = Progress::default();
    let service_jobs = JobsOfKind { kind: MonitorKind::Service, jobs: &jobs };
    let pod_jobs = JobsOfKind { kind: MonitorKind::Pod, jobs: &jobs };
    let services = informer(&of_services, &service_jobs, &progress, health);
    let pods = informer(&of_pods, &pod_jobs, &progress, health);

    health.undiscovered().insert("agent.monitors".to_owned());
    let (start_discovery, new_discoveries) = mpsc::unbounded::<NewDiscovery>();
    let discovering = new_discoveries.for_each_concurrent(None, |new| new.run(&jobs, &progress));
    let refreshing = async {
        let mut warnings = Warnings::default();
        let mut refresh = interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            refresh.tick().await;
            let listed = list(settings, &of_pods).await;
            let Some((catalog, listed)) = health.record("agent.monitors", listed) else { continue };
            health.undiscovered().remove("agent.monitors");

            // Nothing is awaited in between, so a changed job is never published without its targets.
            let started = jobs.borrow_mut().update(listed, config, health);
            if started.contains(&MonitorKind::Service) {
                services.reselect();
            }
            if started.contains(&MonitorKind::Pod) {
                pods.reselect();
            }
            for new in jobs.borrow_mut().new_discoveries.drain(..) {
                let _ = start_discovery.unbounded_send(new);
            }
            progress.reported.notify_one();

            let problems = jobs.borrow().problems.clone();
            health.record("agent.monitors.events", catalog.report(&problems, &mut warnings).await);
        }
    };
    let publishing = async {
        loop {
            progress.reported.notified().await;
            let changed = jobs.borrow_mut().take_updates(health);
            let must_pause = !changed.is_empty() && progress.is_complete();
            for update in changed {
                let _ = updates.send(update).await;
            }
            if must_pause {
                sleep(DISCOVERY_DEBOUNCE).await;
            }
        }
    };
    tokio::join!(services.run(), pods.run(), discovering, refreshing, publishing);
}

async fn list<'a>(
    settings: &'a MonitorsConfig,
    discovery: &Job,
) -> anyhow::Result<(Catalog<'a>, Definitions)> {
    let (client, server) = kubernetes::api_client(&discovery.kubernetes_sd_configs[0]).await?;
    let mut catalog = Catalog::new(settings, client, server);
    let definitions = catalog.read().await?;
    Ok((catalog, definitions))
}

fn parse_job(definition: &MonitorJob, config: &Config) -> anyhow::Result<Job> {
    let mut job: Job = config::parse(&definition.settings.to_string()).map_err(|error| {
        // The text is generated, so its line says nothing.
        anyhow::anyhow!("{}", error.to_string().trim_start_matches("line 1: "))
    })?;
    job.apply_defaults(&config.global).context("invalid settings")?;
    job.host = Some(config.agent.instance.clone());
    job.remote = Some(RemoteJob { may_open_sockets: false });
    Ok(job)
}

impl Jobs {
    /// Starts, replaces and deletes jobs. An endpoint that has become invalid keeps its last valid job. Returns
    /// the kinds of the started and replaced jobs, which have no targets yet.
    fn update(&mut self, listed: Definitions, config: &Config, health: &Health) -> Vec<MonitorKind> {
        for (name, _) in self.problems.drain(..).filter(|(name, _)| !listed.contains_key(name)) {
            health.clear_problem(&name);
        }
        for (name, gone) in self.running.extract_if(.., |name, _| !listed.contains_key(name)) {
            health.clear_problem(&format!("job {name}"));
            self.deleted.push(gone.job);
        }

        let mut started = Vec::new();
        for (name, definition) in listed {
            let outcome =
                definition.and_then(|definition| self.start(&name, definition, config, &mut started));
            if let Err(error) = &outcome {
                self.problems.push((name.clone(), format!("{error:#}")));
            }
            health.record(&name, outcome);
        }
        health.set("monitors_invalid", self.problems.len() as f64);
        started
    }

    /// Starts or replaces a job. If it is unchanged, returns the problem of its own discoveries.
    fn start(
        &mut self,
        name: &str,
        definition: MonitorJob,
        config: &Config,
        started: &mut Vec<MonitorKind>,
    ) -> anyhow::Result<()> {
        if let Some(current) = self.running.get(name).filter(|current| current.definition == definition) {
            let problem = current.own_discovery.as_ref().and_then(|own| own.state.health.problems().pop());
            return problem.map_or(Ok(()), |problem| Err(anyhow::Error::msg(problem)));
        }

        let job = Arc::new(parse_job(&definition, config)?);
        started.extend(definition.kind);
        let own_discovery = definition.kind.is_none().then(|| {
            let (running, ended) = oneshot::channel();
            let state = Rc::default();
            self.new_discoveries.push(NewDiscovery {
                job: Arc::clone(&job),
                state: Rc::clone(&state),
                ended,
            });
            DiscoveryGuard { state, _running: running }
        });
        self.running.insert(
            name.to_owned(),
            RunningJob { definition, job, targets: TargetSet::default(), own_discovery },
        );
        Ok(())
    }

    fn take_updates(&mut self, health: &Health) -> Vec<JobUpdate> {
        let mut updates = Vec::new();
        for job in self.deleted.drain(..) {
            updates.push(JobUpdate { source: JobSource::Monitor(job), targets: HashMap::new() });
        }
        for RunningJob { job, targets, own_discovery, .. } in self.running.values_mut() {
            // Until then, the job that it replaces keeps its targets.
            if own_discovery.as_ref().is_some_and(|own| !own.state.has_tried_all()) {
                continue;
            }
            if let Some(targets) = targets.take_update(job, health) {
                updates.push(JobUpdate { source: JobSource::Monitor(Arc::clone(job)), targets });
            }
        }
        updates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod_monitor(interval: &str) -> Definitions {
        let endpoint = json!({"interval": interval});
        let job = MonitorJob::new(MonitorKind::Pod, "m".into(), (&json!({}), &endpoint), Default::default());
        Definitions::from([("m".into(), job)])
    }

    #[test]
    fn a_monitor_keeps_its_targets_until_it_is_deleted() {
        let health = Health::default();
        let jobs = RefCell::new(Jobs::default());
        let started = |listed| jobs.borrow_mut().update(listed, &Config::default(), &health).len();
        let published = || -> Vec<usize> {
            jobs.borrow_mut().take_updates(&health).iter().map(|update| update.targets.len()).collect()
        };

        assert_eq!(started(pod_monitor("5s")), 1);
        let target = Labels::from_pairs([("__address__", "a:1")]).unwrap();
        JobsOfKind { kind: MonitorKind::Pod, jobs: &jobs }.replace(&GroupKey::default(), &[target]);
        assert_eq!(published(), [1]);

        for interval in ["5s", "invalid"] {
            assert_eq!(started(pod_monitor(interval)), 0);
            assert!(published().is_empty());
        }
        assert_eq!(health.problems().len(), 1);

        assert_eq!(started(Definitions::new()), 0);
        assert_eq!(published(), [0]);
        assert!(health.problems().is_empty());
    }
}
