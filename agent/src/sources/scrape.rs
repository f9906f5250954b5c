//! Prometheus-compatible scraping. The targets of each job come from the discovery thread, and each target has
//! its own task.

mod discovery_thread;
mod fetch;
pub(crate) mod group;
mod large;
mod monitors;
mod scraper;
pub(crate) mod target;
mod target_set;
mod updates;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, anyhow};
use saturn_model::MemoryPool;
use tokio::sync::mpsc::Receiver;
use tokio::task::{AbortHandle, spawn_local};

use crate::client::HttpClient;
use crate::clock::{self, Schedule, hash};
use crate::config::job::Job;
use crate::config::units::ConfigDuration;
use crate::output::Output;
use group::AgentGroup;
use large::LargeScrape;
use scraper::Scraper;
use target::Target;
use target_set::TargetsById;
use updates::{JobSource, JobUpdate};

/// The number of start offsets within a scrape interval. Starting a few scrapes together is cheaper than
/// waking up for each one.
const START_OFFSETS: u64 = 100;
const SERIES_MAX: usize = 100_000;

pub(crate) fn start(output: &Rc<Output>) -> anyhow::Result<()> {
    let config = &output.config;
    let of_monitors = config
        .agent
        .monitors
        .as_ref()
        .map(|_| config.global.scrape_interval.unwrap_or(ConfigDuration::seconds(60)));
    let Some(shortest) = config.scrape_configs.iter().map(Job::interval).chain(of_monitors).min() else {
        return Ok(());
    };

    let group = Rc::new(AgentGroup::new(&config.agent.instance, shortest.0));
    let shared = Shared {
        output: Rc::clone(output),
        group: Rc::clone(&group),
        all_targets: Rc::default(),
        body_memory: fetch::body_memory(config),
    };

    let updates = discovery_thread::start(Arc::clone(config), Arc::clone(&output.health))
        .context("cannot start the service discovery thread")?;
    spawn_local(shared.apply_updates(updates));
    output.spawn(async move |output| {
        if let Some(settings) = &output.config.agent.group {
            group.run(settings, &output).await;
        }
    });
    Ok(())
}

/// The state that all jobs share.
struct Shared {
    output: Rc<Output>,
    group: Rc<AgentGroup>,
    all_targets: Rc<RefCell<TargetsById>>,
    body_memory: MemoryPool,
}

impl Shared {
    async fn apply_updates(self, mut updates: Receiver<JobUpdate>) {
        let mut active: HashMap<_, ActiveJob> = HashMap::new();
        while let Some(JobUpdate { source, targets }) = updates.recv().await {
            let settings = source.job(&self.output.config);
            let key = (source.index(), settings.job_name.clone());
            let mut job = match active.remove(&key) {
                Some(job) if std::ptr::eq(job.pool.job(), settings) => job,
                // The settings have changed. The targets that remain continue their series in a new pool.
                Some(ActiveJob { pool, mut tasks }) => {
                    pool.apply(TargetsById::new(), &mut tasks);
                    ActiveJob { pool: self.pool(source), tasks }
                }
                None => ActiveJob { pool: self.pool(source), tasks: Tasks::new() },
            };

            job.pool.apply(targets, &mut job.tasks);
            active.insert(key, job);
            active.retain(|_, job| job.tasks.values().any(|(_, task)| !task.is_finished()));
        }
    }

    fn pool(&self, source: JobSource) -> Rc<ScrapePool> {
        let job = source.job(&self.output.config);
        Rc::new(ScrapePool {
            output: Rc::clone(&self.output),
            group: Rc::clone(&self.group),
            all_targets: Rc::clone(&self.all_targets),
            body_memory: self.body_memory.clone(),
            client: HttpClient::new(&job.http),
            accept: fetch::accept(job),
            targets: 0.into(),
            source,
        })
    }
}

/// A job that has targets, or whose last targets are being ended.
struct ActiveJob {
    pool: Rc<ScrapePool>,
    tasks: Tasks,
}

/// The state that the targets of a job share.
struct ScrapePool {
    output: Rc<Output>,
    group: Rc<AgentGroup>,
    /// The current targets of all jobs, by id.
    all_targets: Rc<RefCell<TargetsById>>,
    body_memory: MemoryPool,
    source: JobSource,
    client: HttpClient,
    accept: String,
    targets: Cell<usize>,
}

/// For each target id, the task that scrapes the target or, once it is gone, ends its series.
type Tasks = HashMap<u64, (Option<Arc<Target>>, AbortHandle)>;

impl ScrapePool {
    fn job(&self) -> &Job {
        self.source.job(&self.output.config)
    }

    fn subject(&self, target: &Target) -> String {
        format!("target {} {}", target.address, target.labels)
    }

    fn apply(self: &Rc<Self>, desired: TargetsById, tasks: &mut Tasks) {
        self.targets.set(desired.len());
        tasks.retain(|_, (_, task)| !task.is_finished());
        for (id, (target, task)) in tasks.iter_mut() {
            let Some(gone) = target.take_if(|target| desired.get(id) != Some(&*target)) else { continue };
            task.abort();
            self.forget(*id, &gone);
            self.all_targets.borrow_mut().remove(id);
            let time_ms = self.schedule(*id, &gone).next_after(clock::now_ms());
            *task = spawn_local(Rc::clone(self).end_target(*id, gone, time_ms)).abort_handle();
        }
        for (id, target) in desired {
            if tasks.get(&id).is_none_or(|(running, _)| running.is_none()) {
                self.all_targets.borrow_mut().insert(id, Arc::clone(&target));
                let task = spawn_local(Rc::clone(self).scrape(id, Arc::clone(&target))).abort_handle();
                tasks.insert(id, (Some(target), task)).inspect(|(_, ending)| ending.abort());
            }
        }
    }

    /// Ends the series of a target that is gone, as of `time_ms`. The stale markers are delayed, because the
    /// target may come back, or a target with the same labels in any job may continue its series.
    async fn end_target(self: Rc<Self>, id: u64, gone: Arc<Target>, time_ms: i64) {
        tokio::time::sleep(gone.interval.0.mul_f64(2.1)).await;
        loop {
            let successors: Vec<u64> = self
                .all_targets
                .borrow()
                .iter()
                .filter(|(_, other)| other.labels == gone.labels)
                .map(|(id, _)| *id)
                .collect();
            if !successors.iter().all(|other| self.group.owns(*other)) {
                return self.output.hand_over(id);
            } else if successors.iter().all(|other| self.output.health.targets().contains_key(other)) {
                return self.output.end_source(id, time_ms);
            }
            // Only a successor's first scrape shows which series it continues.
            tokio::time::sleep(gone.interval.0).await;
        }
    }

    fn forget(&self, id: u64, target: &Target) {
        self.output.health.targets().remove(&id);
        self.output.health.clear_problem(&self.subject(target));
    }

    /// The scrape schedule of a target. It is the same on all agents of a group, so the target keeps its
    /// offset when another agent takes over.
    fn schedule(&self, id: u64, target: &Target) -> Schedule {
        let settings = &self.output.config.agent;
        let seed = hash(&[settings.group.as_ref().map_or(&settings.instance, |group| &group.name)]);
        let offset_ms = id % START_OFFSETS * clock::ms(target.interval.0).cast_unsigned() / START_OFFSETS;
        Schedule::new(target.interval.0, seed.wrapping_add(offset_ms))
    }

    async fn scrape(self: Rc<Self>, id: u64, target: Arc<Target>) {
        let (job, output, subject, mut schedule) =
            (self.job(), &self.output, self.subject(&target), self.schedule(id, &target));
        let own_client = target
            .socket
            .as_ref()
            .map(|socket| Box::new(HttpClient::through_socket(&job.http, socket.into())));
        let series_max = output.config.agent.series_limit.unwrap_or(SERIES_MAX);
        let mut scraper =
            Scraper { job, target: &target, source: id, pool: &output.pool, series_max, cached: None };
        loop {
            let (time_ms, began) = (schedule.tick().await, Instant::now());
            if !self.group.owns(id) {
                scraper.cached = None;
                self.forget(id, &target);
                output.hand_over(id);
                continue;
            }
            let fetched = match job.target_limit.filter(|limit| (1..self.targets.get()).contains(limit)) {
                Some(limit) => Err(anyhow!(
                    "target_limit exceeded (number of targets: {}, limit: {limit})",
                    self.targets.get()
                )),
                None => {
                    Box::pin(fetch::fetch(
                        own_client.as_deref().unwrap_or(&self.client),
                        &self.accept,
                        job,
                        &target,
                        &self.body_memory,
                    ))
                    .await
                }
            };
            let seconds = began.elapsed().as_micros() as f64 / 1e6;

            let (collection, outcome) = match large::reserve(&fetched, &self.body_memory) {
                None => scraper.collection(fetched, time_ms, seconds),
                Some(_memory) => {
                    let scrape = LargeScrape {
                        config: Arc::clone(&output.config),
                        job: self.source.clone(),
                        target: Arc::clone(&target),
                        fetched,
                        time_ms,
                        seconds,
                    };
                    Box::pin(scrape.process(&mut scraper)).await
                }
            };
            let is_up = output.health.record(&subject, outcome).is_some();
            output.health.targets().insert(id, (self.source.index(), is_up));
            output.submit(collection);
        }
    }
}
