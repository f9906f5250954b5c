//! Service discovery for a scrape job. Each configured discovery passes groups of targets to a consumer,
//! which keeps the last known targets when the discovery fails.

mod consul;
mod dns;
mod docker;
mod ec2;
mod etcd;
pub(crate) mod kubernetes;
mod lists;
mod zookeeper;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use anyhow::ensure;
use futures::future::{FutureExt as _, LocalBoxFuture, join_all};
use reqwest::Response;
use saturn_formats::prometheus::relabel::LabelMap;
use saturn_model::Labels;
use serde_json::Value;
use tokio::sync::Notify;

use crate::client::{self, scalar_string};
use crate::clock;
use crate::config::discovery::TargetGroup;
use crate::config::job::Job;
use crate::exposition::layout::labels_of;
use crate::exposition::sanitized;
use crate::health::Health;
use kubernetes::Candidate;

pub(crate) const ADDRESS: &str = "__address__";
/// The pause between the end of a watch and the next one.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// The interval at which a watch is renewed, because a dead connection looks like an idle one.
const WATCH_TIMEOUT: Duration = Duration::from_mins(5);

/// Identifies targets that are replaced together: those of one Kubernetes object, or all of another discovery.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupKey {
    discovery: String,
    namespace: String,
    name: String,
}

/// Receives discovered targets, before relabeling.
pub(crate) trait TargetConsumer {
    /// Whether any target of a Kubernetes object may be wanted. If not, its targets are not built.
    fn may_select(&self, candidate: &Candidate) -> bool;

    fn replace(&self, group: &GroupKey, targets: &[Labels]);
}

/// The progress of several discoveries.
#[derive(Default)]
pub(crate) struct Progress {
    /// The discoveries whose first attempt has not finished.
    pending: RefCell<BTreeSet<String>>,
    /// Notified when a discovery has delivered its targets, or has failed.
    pub(crate) reported: Notify,
}

impl Progress {
    pub(crate) fn is_complete(&self) -> bool {
        self.pending.borrow().is_empty()
    }
}

/// Runs all discoveries of a job forever.
pub(crate) async fn run(job: &Job, consumer: &dyn TargetConsumer, progress: &Progress, health: &Health) {
    let mut all = Mechanisms { consumer, progress, job, health, running: Vec::new() };
    all.sink("static_configs").set(targets_of_groups(&job.static_configs, &[]));
    all.add("file_sd_configs", &job.file_sd_configs, lists::files);
    all.add("http_sd_configs", &job.http_sd_configs, lists::http);
    all.add("etcd_sd_configs", &job.etcd_sd_configs, etcd::run);
    all.add("dns_sd_configs", &job.dns_sd_configs, dns::run);
    all.add("consul_sd_configs", &job.consul_sd_configs, consul::run);
    all.add("docker_sd_configs", &job.docker_sd_configs, docker::run);
    all.add("ec2_sd_configs", &job.ec2_sd_configs, ec2::run);
    all.add("kubernetes_sd_configs", &job.kubernetes_sd_configs, kubernetes::run);
    all.add("serverset_sd_configs", &job.serverset_sd_configs, |settings, sink| {
        zookeeper::run(settings, sink, zookeeper::serverset)
    });
    all.add("nerve_sd_configs", &job.nerve_sd_configs, |settings, sink| {
        zookeeper::run(settings, sink, zookeeper::nerve)
    });
    join_all(all.running).await;
    std::future::pending().await
}

struct Mechanisms<'a> {
    consumer: &'a dyn TargetConsumer,
    progress: &'a Progress,
    job: &'a Job,
    health: &'a Health,
    running: Vec<LocalBoxFuture<'a, ()>>,
}

impl<'a> Mechanisms<'a> {
    fn sink(&self, name: &str) -> Sink<'a> {
        let subject = format!("{name} of job {}", self.job.job_name);
        Sink::new(subject, self.consumer, self.progress, self.health)
    }

    fn add<S, F: Future<Output = ()> + 'a>(
        &mut self,
        key: &str,
        entries: &'a [S],
        follow: impl Fn(&'a S, Sink<'a>) -> F,
    ) {
        for (at, settings) in entries.iter().enumerate() {
            self.running.push(follow(settings, self.sink(&format!("{key}[{at}]"))).boxed_local());
        }
    }
}

/// The handle through which one discovery publishes its targets.
pub(crate) struct Sink<'a> {
    consumer: &'a dyn TargetConsumer,
    progress: &'a Progress,
    health: &'a Health,
    subject: String,
}

impl<'a> Sink<'a> {
    pub(crate) fn new(
        subject: String,
        consumer: &'a dyn TargetConsumer,
        progress: &'a Progress,
        health: &'a Health,
    ) -> Self {
        progress.pending.borrow_mut().insert(subject.clone());
        health.undiscovered().insert(subject.clone());
        Self { consumer, progress, health, subject }
    }

    fn set(&self, targets: Vec<Labels>) {
        self.set_with_outcome(targets, Ok(()));
    }

    /// Publishes targets together with an outcome. After an error, some of them may be the last known ones.
    fn set_with_outcome(&self, targets: Vec<Labels>, outcome: anyhow::Result<()>) {
        let group = GroupKey { discovery: self.subject.clone(), ..GroupKey::default() };
        self.consumer.replace(&group, &targets);
        self.report(outcome);
    }

    fn report(&self, outcome: anyhow::Result<()>) {
        if self.health.record(&self.subject, outcome).is_some() {
            self.health.undiscovered().remove(&self.subject);
            self.health.set("sd_last_success_timestamp_seconds", (clock::now_ms() / 1000) as f64);
        }
        self.progress.pending.borrow_mut().remove(&self.subject);
        self.progress.reported.notify_one();
    }

    /// Calls `attempt` in a loop forever, with exponential backoff after consecutive failures.
    async fn repeat(&self, pause: Duration, mut attempt: impl AsyncFnMut() -> anyhow::Result<()>) {
        let mut backoff = Duration::ZERO;
        loop {
            let began = std::time::Instant::now();
            let outcome = attempt().await;
            let fails_at_once = outcome.is_err() && began.elapsed() < 2 * client::TIMEOUT;
            backoff = if fails_at_once {
                (2 * backoff).max(pause).min(Duration::from_secs(30))
            } else {
                Duration::ZERO
            };
            if outcome.is_err() {
                self.report(outcome);
            }
            tokio::time::sleep(pause.max(backoff.mul_f64(fastrand::f64()))).await;
        }
    }
}

fn targets_of_groups(groups: &[TargetGroup], extra: &[(&str, &str)]) -> Vec<Labels> {
    let each =
        groups.iter().flat_map(|group| group.targets.iter().flatten().map(move |address| (group, address)));
    let targets = each.map(|(group, address)| {
        let pairs = group
            .labels
            .iter()
            .flatten()
            .map(|(name, value)| (&name[..], value.as_deref().unwrap_or_default()));
        let pairs = pairs.chain(extra.iter().copied()).chain([(ADDRESS, &address[..])]);
        labels_of(&pairs.map(|(name, value)| (name.into(), value.into())).collect())
    });
    targets.collect()
}

/// Builds the `__meta_` labels of a target.
#[derive(Clone)]
struct MetaLabels {
    mechanism: &'static str,
    labels: LabelMap<'static>,
}

impl MetaLabels {
    fn new(mechanism: &'static str) -> Self {
        Self { mechanism, labels: LabelMap::new() }
    }

    fn set(&mut self, name: &str, value: impl Display) {
        self.labels.insert(
            format!("__meta_{}_{}", self.mechanism, sanitized(name)).into(),
            value.to_string().into(),
        );
    }

    /// Sets labels with a common prefix, each from a JSON pointer into `object`.
    fn copy(&mut self, prefix: &str, object: &Value, pointers: &[(&str, &str)]) {
        for (name, value) in
            pointers.iter().filter_map(|(name, pointer)| Some((name, object.pointer(pointer)?)))
        {
            self.set(&format!("{prefix}{name}"), scalar_string(value));
        }
    }

    /// Sets one label for each key of `object`.
    fn copy_all(&mut self, prefix: &str, object: &Value) {
        entries(object).for_each(|(key, value)| self.set(&format!("{prefix}{key}"), scalar_string(value)));
    }

    /// Finishes the target with its address. The port may be empty.
    fn into_target(mut self, host: &str, port: &str) -> Labels {
        self.labels.insert(ADDRESS.into(), host_and_port(host, port).into());
        labels_of(&self.labels)
    }
}

fn host_and_port(host: &str, port: &str) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    if port.is_empty() { host } else { format!("{host}:{port}") }
}

fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map(|list| list.iter()).unwrap_or_default()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// The response stream of a watch, with one line of JSON per event.
struct WatchEvents(Response, Vec<u8>);

impl WatchEvents {
    async fn next(&mut self) -> anyhow::Result<Option<Value>> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.1) {
                return Ok(Some(serde_json::from_slice(self.1.drain(..=end).as_slice())?));
            }
            ensure!(self.1.len() < client::BODY_BYTES_MAX, "watch event exceeds the size limit");
            match self.0.chunk().await {
                Ok(Some(chunk)) => self.1.extend(chunk),
                Err(error) if !error.is_timeout() => return Err(client::root_cause(error)),
                _ => return Ok(None),
            }
        }
    }
}
