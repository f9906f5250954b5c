//! Prometheus-compatible scraping. Each job follows its service discovery, and each target has its own task.

mod fetch;
pub(crate) mod group;
mod monitors;
mod scraper;
pub(crate) mod target;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use saturn_model::Labels;
use tokio::task::{AbortHandle, spawn_local};

use super::discovery::DiscoveredTargets;
use crate::client::HttpClient;
use crate::clock::{self, Schedule, hash};
use crate::config::job::Job;
use crate::config::units::ConfigDuration;
use crate::output::Output;
use group::AgentGroup;
use scraper::Scraper;
use target::Target;

/// The minimum interval between applying service discovery updates.
const DISCOVERY_DEBOUNCE: Duration = Duration::from_secs(5);
/// The number of start offsets within a scrape interval. Starting a few scrapes together is cheaper than
/// waking up for each one.
const START_OFFSETS: u64 = 100;
const SERIES_MAX: usize = 100_000;

pub(crate) fn start(output: &Rc<Output>) {
    let config = &output.config;
    let of_monitors = config
        .agent
        .monitors
        .as_ref()
        .map(|_| config.global.scrape_interval.unwrap_or(ConfigDuration::seconds(60)));
    let Some(shortest) = config.scrape_configs.iter().map(Job::interval).chain(of_monitors).min() else {
        return;
    };
    let group = Rc::new(AgentGroup::new(&config.agent.instance, shortest.0));
    let shared = Shared { output: Rc::clone(output), group: Rc::clone(&group), all_targets: Rc::default() };
    for at in 0..config.scrape_configs.len() {
        spawn_local(shared.pool(JobSource::Configured(at)).run());
    }
    spawn_local(monitors::run(shared));
    output.spawn(async move |output| {
        if let Some(settings) = &output.config.agent.group {
            group.run(settings, &output).await;
        }
    });
}

/// The state that all jobs share.
struct Shared {
    output: Rc<Output>,
    group: Rc<AgentGroup>,
    all_targets: Rc<RefCell<HashMap<u64, Rc<Target>>>>,
}

impl Shared {
    fn pool(&self, source: JobSource) -> Rc<ScrapePool> {
        let job = source.job(&self.output);
        Rc::new(ScrapePool {
            output: Rc::clone(&self.output),
            group: Rc::clone(&self.group),
            all_targets: Rc::clone(&self.all_targets),
            client: HttpClient::new(&job.http),
            accept: fetch::accept(job),
            targets: 0.into(),
            source,
        })
    }
}

enum JobSource {
    /// The job at this index of the configuration.
    Configured(usize),
    /// An endpoint of a ServiceMonitor or PodMonitor.
    Monitor(Box<Job>),
}

impl JobSource {
    fn job<'a>(&'a self, output: &'a Output) -> &'a Job {
        match self {
            Self::Configured(at) => &output.config.scrape_configs[*at],
            Self::Monitor(job) => job,
        }
    }

    fn index(&self) -> Option<usize> {
        if let Self::Configured(at) = self { Some(*at) } else { None }
    }
}

/// The state that the targets of a job share.
struct ScrapePool {
    output: Rc<Output>,
    group: Rc<AgentGroup>,
    /// The current targets of all jobs, by id.
    all_targets: Rc<RefCell<HashMap<u64, Rc<Target>>>>,
    source: JobSource,
    client: HttpClient,
    accept: String,
    targets: Cell<usize>,
}

/// For each target id, the task that scrapes the target or, once it is gone, ends its series.
type Tasks = HashMap<u64, (Option<Rc<Target>>, AbortHandle)>;

impl ScrapePool {
    fn job(&self) -> &Job {
        self.source.job(&self.output)
    }

    fn subject(&self, target: &Target) -> String {
        format!("target {} {}", target.address, target.labels)
    }

    async fn run(self: Rc<Self>) {
        let (discovery, mut tasks) = (DiscoveredTargets::default(), Tasks::new());
        let applying = async {
            loop {
                discovery.changed.notified().await;
                self.apply(self.desired_targets(&discovery.targets()), &mut tasks);
                if discovery.is_complete() {
                    tokio::time::sleep(DISCOVERY_DEBOUNCE.min(self.job().interval().0)).await;
                }
            }
        };
        tokio::join!(discovery.run(self.job(), &self.output.health), applying);
    }

    /// Relabels the discovered targets and assigns their ids. A target whose labels are unchanged keeps its
    /// id, and therefore its series, when its address changes.
    fn desired_targets<'a>(&self, discovered: impl IntoIterator<Item = &'a Labels>) -> HashMap<u64, Target> {
        let (job, mut targets, mut outcome) = (self.job(), std::collections::BTreeSet::new(), Ok(()));
        for discovered in discovered {
            outcome = outcome.and(Target::new(job, discovered).map(|target| targets.extend(target)));
        }
        self.output.health.record(&format!("job {}", job.job_name), outcome);
        let mut desired = HashMap::new();
        for target in targets {
            let id = |more: &str| hash(&[&job.job_name, target.labels.as_encoded(), more]);
            desired.insert(
                if desired.contains_key(&id("")) { id(target.address.0.as_str()) } else { id("") },
                target,
            );
        }
        desired
    }

    fn apply(self: &Rc<Self>, desired: HashMap<u64, Target>, tasks: &mut Tasks) {
        self.targets.set(desired.len());
        tasks.retain(|_, (_, task)| !task.is_finished());
        for (id, (target, task)) in tasks.iter_mut() {
            let Some(gone) = target.take_if(|target| desired.get(id) != Some(target)) else { continue };
            task.abort();
            self.forget(*id, &gone);
            self.all_targets.borrow_mut().remove(id);
            let time_ms = self.schedule(*id, &gone).next_after(clock::now_ms());
            *task = spawn_local(Rc::clone(self).end_target(*id, gone, time_ms)).abort_handle();
        }
        for (id, target) in desired {
            if tasks.get(&id).is_none_or(|(running, _)| running.is_none()) {
                let target = Rc::new(target);
                self.all_targets.borrow_mut().insert(id, Rc::clone(&target));
                let task = spawn_local(Rc::clone(self).scrape(id, Rc::clone(&target))).abort_handle();
                tasks.insert(id, (Some(target), task)).inspect(|(_, ending)| ending.abort());
            }
        }
    }

    /// Ends the series of a target that is gone, as of `time_ms`. The stale markers are delayed, because the
    /// target may come back, or a target with the same labels in any job may continue its series.
    async fn end_target(self: Rc<Self>, id: u64, gone: Rc<Target>, time_ms: i64) {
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
            } else if successors.iter().all(|other| self.output.health.targets.borrow().contains_key(other)) {
                return self.output.end_source(id, time_ms);
            }
            // Only a successor's first scrape shows which series it continues.
            tokio::time::sleep(gone.interval.0).await;
        }
    }

    fn forget(&self, id: u64, target: &Target) {
        self.output.health.targets.borrow_mut().remove(&id);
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

    async fn scrape(self: Rc<Self>, id: u64, target: Rc<Target>) {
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
                    ))
                    .await
                }
            };
            let (collection, outcome) =
                scraper.collection(fetched, time_ms, began.elapsed().as_micros() as f64 / 1e6);
            output
                .health
                .targets
                .borrow_mut()
                .insert(id, (self.source.index(), output.health.record(&subject, outcome).is_some()));
            output.submit(collection);
        }
    }
}
