//! Discovers the targets of the Prometheus Operator's ServiceMonitor and PodMonitor objects.
//!
//! Each endpoint of an object is a job (`monitors/jobs.rs`). All jobs share two discoveries, so the number of
//! watches does not grow with the number of objects.

mod jobs;
mod references;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use saturn_model::Labels;
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::target_set::TargetSet;
use super::updates::{DISCOVERY_DEBOUNCE, JobSource, JobUpdate};
use crate::client::{self, HttpClient};
use crate::config::agent::MonitorsConfig;
use crate::config::job::{Job, RemoteJob};
use crate::config::units::HttpUrl;
use crate::config::{self, Config};
use crate::health::Health;
use crate::sources::discovery::kubernetes::{self, Candidate, Informer};
use crate::sources::discovery::{GroupKey, Progress, Sink, TargetConsumer};
use jobs::{MonitorJob, MonitorKind};
use references::References;

/// The interval at which the objects and the Secrets that they refer to are read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// The definitions of all jobs, by name.
type Definitions = BTreeMap<String, anyhow::Result<MonitorJob>>;

/// The job of an endpoint, and its targets.
struct RunningJob {
    definition: MonitorJob,
    job: Arc<Job>,
    targets: TargetSet,
}

/// The jobs of all monitors.
#[derive(Default)]
struct Jobs {
    running: BTreeMap<String, RunningJob>,
    /// The deleted jobs whose targets are still scraped.
    deleted: Vec<Arc<Job>>,
    /// The names for which a problem is reported.
    invalid: Vec<String>,
}

/// Distributes the targets of one discovery to the jobs that select them.
struct JobsOfKind<'a> {
    kind: MonitorKind,
    jobs: &'a RefCell<Jobs>,
}

impl TargetConsumer for JobsOfKind<'_> {
    fn may_select(&self, candidate: &Candidate) -> bool {
        self.jobs.borrow().running.values().any(|RunningJob { definition, .. }| {
            definition.kind == self.kind && definition.may_select(|label| candidate.get(label))
        })
    }

    fn replace(&self, group: &GroupKey, discovered: &[Labels]) {
        // Searching a target's labels once for each job would dominate with hundreds of jobs.
        let indexes: Vec<HashMap<&str, &str>> =
            discovered.iter().map(|labels| labels.iter().collect()).collect();

        for RunningJob { definition, job, targets } in self.jobs.borrow_mut().running.values_mut() {
            if definition.kind == self.kind {
                let selected = discovered.iter().zip(&indexes).filter(|(_, index)| definition.selects(index));
                targets.replace(job, group, selected.map(|(labels, _)| labels));
            }
        }
    }
}

/// A job that only discovers the targets of a role in the whole cluster.
fn discovery_job(settings: &MonitorsConfig, role: &str) -> anyhow::Result<Job> {
    let discovery = json!({
        "role": role,
        "cluster": true,
        "attach_metadata": {"node": true},
        "api_server": settings.api_server,
        "kubeconfig_file": settings.kubeconfig_file,
    });
    config::parse(
        &json!({"job_name": format!("monitors/{role}"), "kubernetes_sd_configs": [discovery]}).to_string(),
    )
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
    let refreshing = async {
        let mut refresh = interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            refresh.tick().await;
            let listed = list(settings, &of_pods).await;
            let Some(listed) = health.record("agent.monitors", listed) else { continue };
            health.undiscovered().remove("agent.monitors");

            // Nothing is awaited in between, so a changed job is never published without its targets.
            let started = jobs.borrow_mut().update(listed, config, health);
            if started.contains(&MonitorKind::Service) {
                services.reselect();
            }
            if started.contains(&MonitorKind::Pod) {
                pods.reselect();
            }
            progress.reported.notify_one();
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
    tokio::join!(services.run(), pods.run(), refreshing, publishing);
}

/// Reads all objects, and returns the jobs of their endpoints by name.
async fn list(settings: &MonitorsConfig, discovery: &Job) -> anyhow::Result<Definitions> {
    let (client, server) = kubernetes::api_client(&discovery.kubernetes_sd_configs[0]).await?;
    let (mut references, mut jobs) = (References::new(settings, &client, &server), BTreeMap::new());
    for kind in [MonitorKind::Service, MonitorKind::Pod] {
        for object in objects(&client, &server, kind, &settings.selector).await? {
            for (name, endpoint) in kind.endpoints(&object) {
                let http = references.http_config(&object, endpoint).await;
                jobs.insert(
                    name.clone(),
                    http.and_then(|http| MonitorJob::new(kind, name, (&object, endpoint), http)),
                );
            }
        }
    }
    Ok(jobs)
}

/// There are no objects if their kind is not installed.
async fn objects(
    client: &HttpClient,
    server: &HttpUrl,
    kind: MonitorKind,
    selector: &str,
) -> anyhow::Result<Vec<Value>> {
    let address = server.join_path(&format!("/apis/monitoring.coreos.com/v1/{}", kind.plural()));
    let address = address.with_query(&[("labelSelector", selector), ("resourceVersion", "0")]);
    let response =
        client.get(&address).await?.timeout(client::TIMEOUT).send().await.map_err(client::root_cause)?;
    match response.status().as_u16() {
        200 => Ok(std::mem::take(
            client::json::<Value>(response).await?["items"].as_array_mut().unwrap_or(&mut Vec::new()),
        )),
        404 => Ok(Vec::new()),
        _ => anyhow::bail!("cannot list {}: {}", kind.plural(), client::error_message(response).await),
    }
}

fn parse_job(definition: &MonitorJob, config: &Config) -> anyhow::Result<Job> {
    let mut job: Job = config::parse(&definition.text).map_err(|error| {
        // The text is generated, so its line says nothing.
        anyhow::anyhow!("{}", error.to_string().trim_start_matches("line 1: "))
    })?;
    job.apply_defaults(&config.global).context("invalid settings")?;
    job.remote = Some(RemoteJob { host: config.agent.instance.clone(), may_open_sockets: false });
    Ok(job)
}

impl Jobs {
    /// Starts, replaces and deletes jobs. An endpoint that has become invalid keeps its last valid job. Returns
    /// the kinds of the started and replaced jobs, which have no targets yet.
    fn update(&mut self, listed: Definitions, config: &Config, health: &Health) -> Vec<MonitorKind> {
        for name in self.invalid.drain(..).filter(|name| !listed.contains_key(name)) {
            health.clear_problem(&name);
        }
        for (name, gone) in self.running.extract_if(.., |name, _| !listed.contains_key(name)) {
            health.clear_problem(&format!("job {name}"));
            self.deleted.push(gone.job);
        }

        let mut started = Vec::new();
        for (name, definition) in listed {
            let changed = definition.and_then(|definition| self.job_if_changed(&name, definition, config));
            match health.record(&name, changed) {
                None => self.invalid.push(name),
                Some(None) => {}
                Some(Some(job)) => {
                    started.push(job.definition.kind);
                    self.running.insert(name, job);
                }
            }
        }
        health.set("monitors_invalid", self.invalid.len() as f64);
        started
    }

    fn job_if_changed(
        &self,
        name: &str,
        definition: MonitorJob,
        config: &Config,
    ) -> anyhow::Result<Option<RunningJob>> {
        if self.running.get(name).is_some_and(|current| current.definition == definition) {
            return Ok(None);
        }
        let job = Arc::new(parse_job(&definition, config)?);
        Ok(Some(RunningJob { definition, job, targets: TargetSet::default() }))
    }

    fn take_updates(&mut self, health: &Health) -> Vec<JobUpdate> {
        let mut updates = Vec::new();
        for job in self.deleted.drain(..) {
            updates.push(JobUpdate { source: JobSource::Monitor(job), targets: HashMap::new() });
        }
        for RunningJob { job, targets, .. } in self.running.values_mut() {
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
