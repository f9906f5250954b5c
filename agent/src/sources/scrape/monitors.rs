//! Scrapes the targets of the Prometheus Operator's ServiceMonitor and PodMonitor objects.
//!
//! Each endpoint of an object is a job (`monitors/jobs.rs`). All jobs share two discoveries, so the number of
//! watches does not grow with the number of objects.

mod jobs;
mod references;

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{DISCOVERY_DEBOUNCE, JobSource, ScrapePool, Shared, Tasks};
use crate::client::{self, HttpClient};
use crate::config::agent::MonitorsConfig;
use crate::config::job::{Job, RemoteJob};
use crate::config::units::HttpUrl;
use crate::config::{self, Config};
use crate::sources::discovery::{DiscoveredTargets, kubernetes};
use jobs::{MonitorJob, MonitorKind};
use references::References;

/// The interval at which the objects and the Secrets that they refer to are read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// The job of an endpoint, and its scrapes.
struct RunningJob {
    /// `None` once the endpoint is gone, while the series of its targets are ended.
    definition: Option<MonitorJob>,
    pool: Rc<ScrapePool>,
    tasks: Tasks,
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

pub(super) async fn run(shared: Shared) {
    let output = Rc::clone(&shared.output);
    let Some(settings) = &output.config.agent.monitors else { return };
    let jobs = discovery_job(settings, "endpointslice")
        .and_then(|first| Ok([first, discovery_job(settings, "pod")?]));
    let Some([of_services, of_pods]) = output.health.record("agent.monitors", jobs) else { return };
    let [services, pods] = [(); 2].map(|()| DiscoveredTargets::default());
    let applying = async {
        let (mut running, mut invalid) = (BTreeMap::new(), Vec::new());
        let mut refresh = interval(REFRESH_INTERVAL);
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = refresh.tick() => {
                    let listed = list(settings, &of_pods).await;
                    if let Some(listed) = output.health.record("agent.monitors", listed) {
                        update(&shared, listed, &mut running, &mut invalid);
                    }
                }
                () = services.changed.notified() => {}
                () = pods.changed.notified() => {}
            }
            let targets = [services.targets(), pods.targets()];
            running.retain(|_, RunningJob { definition, pool, tasks }| {
                let selected = definition
                    .iter()
                    .flat_map(|job| targets[job.kind as usize].iter().filter(|target| job.selects(target)));
                pool.apply(pool.desired_targets(selected), tasks);
                definition.is_some() || !tasks.is_empty()
            });
            if services.is_complete() && pods.is_complete() {
                sleep(DISCOVERY_DEBOUNCE).await;
            }
        }
    };
    tokio::join!(services.run(&of_services, &output.health), pods.run(&of_pods, &output.health), applying);
}

/// Reads all objects, and returns the jobs of their endpoints by name.
async fn list(
    settings: &MonitorsConfig,
    discovery: &Job,
) -> anyhow::Result<BTreeMap<String, anyhow::Result<MonitorJob>>> {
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

/// Starts, replaces and ends jobs. An endpoint that has become invalid keeps its last valid job. `invalid` has
/// the names for which a problem is reported.
fn update(
    shared: &Shared,
    listed: BTreeMap<String, anyhow::Result<MonitorJob>>,
    running: &mut BTreeMap<String, RunningJob>,
    invalid: &mut Vec<String>,
) {
    let health = &shared.output.health;
    for name in std::mem::take(invalid).iter().filter(|name| !listed.contains_key(*name)) {
        health.clear_problem(name);
    }
    running
        .iter_mut()
        .filter(|(name, _)| !listed.contains_key(*name))
        .for_each(|(_, job)| job.definition = None);
    for (name, definition) in listed {
        let current = running.get(&name).and_then(|job| job.definition.as_ref());
        let changed = definition.and_then(|definition| {
            let job = (current != Some(&definition)).then(|| parse_job(&definition, &shared.output.config));
            Ok(job.transpose()?.map(|job| (definition, job)))
        });
        let Some(changed) = health.record(&name, changed) else {
            invalid.push(name);
            continue;
        };
        let Some((definition, job)) = changed else { continue };
        // The targets that remain continue their series in the new pool.
        let tasks = running.remove(&name).map(|RunningJob { pool, mut tasks, .. }| {
            pool.apply(HashMap::new(), &mut tasks);
            tasks
        });
        let pool = shared.pool(JobSource::Monitor(Box::new(job)));
        running.insert(
            name,
            RunningJob { definition: Some(definition), pool, tasks: tasks.unwrap_or_default() },
        );
    }
    health.set("monitors_invalid", invalid.len() as f64);
}
