//! Prometheus-compatible scraping. Each job follows its service discovery, and each target has its own task.

mod fetch;
pub(crate) mod group;
mod scraper;
pub(crate) mod target;

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use tokio::task::{AbortHandle, spawn_local};

use super::discovery::Found;
use crate::client::Client;
use crate::clock::{self, Schedule, hash};
use crate::config::job::Job;
use crate::outlet::Outlet;
use group::Group;
use scraper::Scraper;
use target::Target;

/// The minimum interval between applying service discovery updates.
const SETTLE: Duration = Duration::from_secs(5);
/// The number of start offsets within a scrape interval. Starting a few scrapes together is cheaper than
/// waking up for each one.
const SLOTS: u64 = 100;
const SERIES_MAX: usize = 100_000;

pub(crate) fn start(outlet: &Rc<Outlet>) {
    let jobs = &outlet.config.scrape_configs;
    let Some(shortest) = jobs.iter().map(Job::interval).min() else { return };
    let group = Rc::new(Group::new(&outlet.config.agent.instance, shortest.0));
    for (at, job) in jobs.iter().enumerate() {
        let (outlet, group) = (Rc::clone(outlet), Rc::clone(&group));
        spawn_local(
            Rc::new(Running {
                outlet,
                group,
                at,
                client: Client::new(&job.http),
                accept: fetch::accept(job),
                targets: 0.into(),
            })
            .follow(),
        );
    }
    outlet.spawn(async move |outlet| {
        if let Some(settings) = &outlet.config.agent.group {
            group.follow(settings, &outlet).await;
        }
    });
}

/// The state that the targets of a job share.
struct Running {
    outlet: Rc<Outlet>,
    group: Rc<Group>,
    /// The index of the job in the configuration.
    at: usize,
    client: Client,
    accept: String,
    targets: Cell<usize>,
}

/// For each target id, the task that scrapes the target or, once it is gone, ends its series.
type Tasks = HashMap<u64, (Option<Rc<Target>>, AbortHandle)>;

impl Running {
    fn job(&self) -> &Job {
        &self.outlet.config.scrape_configs[self.at]
    }

    fn subject(&self, target: &Target) -> String {
        format!("target {} {}", target.address, target.labels)
    }

    async fn follow(self: Rc<Self>) {
        let (found, mut tasks) = (Found::default(), Tasks::new());
        let applying = async {
            loop {
                found.changed.notified().await;
                self.apply(self.wanted(&found), &mut tasks);
                if found.is_complete() {
                    tokio::time::sleep(SETTLE.min(self.job().interval().0)).await;
                }
            }
        };
        tokio::join!(found.follow(self.job(), &self.outlet.health), applying);
    }

    /// Relabels the discovered targets and assigns their ids. A target whose labels are unchanged keeps its
    /// id, and therefore its series, when its address changes.
    fn wanted(&self, found: &Found) -> HashMap<u64, Target> {
        let (job, mut targets, mut outcome) = (self.job(), std::collections::BTreeSet::new(), Ok(()));
        for discovered in found.targets() {
            outcome = outcome.and(Target::new(job, &discovered).map(|target| targets.extend(target)));
        }
        self.outlet.health.note(&format!("job {}", job.job_name), outcome);
        let mut wanted = HashMap::new();
        for target in targets {
            let id = |more: &str| hash(&[&job.job_name, target.labels.as_encoded(), more]);
            wanted.insert(
                if wanted.contains_key(&id("")) { id(target.address.0.as_str()) } else { id("") },
                target,
            );
        }
        wanted
    }

    fn apply(self: &Rc<Self>, wanted: HashMap<u64, Target>, tasks: &mut Tasks) {
        self.targets.set(wanted.len());
        tasks.retain(|_, (_, task)| !task.is_finished());
        for (id, (target, task)) in tasks.iter_mut() {
            let Some(gone) = target.take_if(|target| wanted.get(id) != Some(target)) else { continue };
            task.abort();
            self.forget(*id, &gone);
            let (id, time_ms) = (*id, self.schedule(*id, &gone).next_after(clock::now_ms()));
            // Delay the stale markers, because the target may come back.
            *task = self.outlet.spawn(async move |outlet| {
                tokio::time::sleep(gone.interval.0.mul_f64(2.1)).await;
                outlet.end(id, time_ms);
            });
        }
        for (id, target) in wanted {
            if tasks.get(&id).is_none_or(|(running, _)| running.is_none()) {
                let target = Rc::new(target);
                let task = spawn_local(Rc::clone(self).scrape(id, Rc::clone(&target))).abort_handle();
                tasks.insert(id, (Some(target), task)).inspect(|(_, ending)| ending.abort());
            }
        }
    }

    fn forget(&self, id: u64, target: &Target) {
        self.outlet.health.targets.borrow_mut().remove(&id);
        self.outlet.health.forget(&self.subject(target));
    }

    /// The scrape schedule of a target. It is the same on all agents of a group, so the target keeps its
    /// offset when another agent takes over.
    fn schedule(&self, id: u64, target: &Target) -> Schedule {
        let settings = &self.outlet.config.agent;
        let seed = hash(&[settings.group.as_ref().map_or(&settings.instance, |group| &group.name)]);
        let slot_ms = id % SLOTS * clock::ms(target.interval.0).cast_unsigned() / SLOTS;
        Schedule::new(target.interval.0, seed.wrapping_add(slot_ms))
    }

    async fn scrape(self: Rc<Self>, id: u64, target: Rc<Target>) {
        let (job, outlet, subject, mut schedule) =
            (self.job(), &self.outlet, self.subject(&target), self.schedule(id, &target));
        let own_client =
            target.socket.as_ref().map(|socket| Box::new(Client::through_socket(&job.http, socket.into())));
        let series_max = outlet.config.agent.series_limit.unwrap_or(SERIES_MAX);
        let mut scraper =
            Scraper { job, target: &target, source: id, pool: &outlet.pool, series_max, known: None };
        loop {
            let (time_ms, began) = (schedule.tick().await, Instant::now());
            if !self.group.owns(id) {
                scraper.known = None;
                self.forget(id, &target);
                outlet.hand_over(id);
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
            let (round, outcome) = scraper.round(fetched, time_ms, began.elapsed().as_micros() as f64 / 1e6);
            outlet
                .health
                .targets
                .borrow_mut()
                .insert(id, (self.at, outlet.health.note(&subject, outcome).is_some()));
            outlet.take(round);
        }
    }
}
