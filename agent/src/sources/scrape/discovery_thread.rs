//! The thread that discovers and relabels the targets of all jobs. In a large cluster that can take seconds,
//! during which scrapes on the same thread would time out.

use std::cell::RefCell;
use std::sync::Arc;

use futures::future::join_all;
use saturn_formats::prometheus::relabel::may_keep;
use saturn_model::Labels;
use tokio::sync::mpsc::{self, Receiver, Sender};

use super::monitors;
use super::target_set::TargetSet;
use super::updates::{DISCOVERY_DEBOUNCE, JobSource, JobUpdate};
use crate::config::Config;
use crate::config::job::Job;
use crate::health::Health;
use crate::sources::discovery::kubernetes::Candidate;
use crate::sources::discovery::{self, GroupKey, Progress, TargetConsumer};

const QUEUED_UPDATES_MAX: usize = 16;

/// Starts the thread. It ends when the receiver is dropped.
pub(super) fn start(config: Arc<Config>, health: Arc<Health>) -> std::io::Result<Receiver<JobUpdate>> {
    let (updates, receiver) = mpsc::channel(QUEUED_UPDATES_MAX);
    let runtime =
        tokio::runtime::Builder::new_current_thread().max_blocking_threads(16).enable_all().build()?;

    std::thread::Builder::new().name("discovery".into()).spawn(move || {
        runtime.block_on(run(&config, &health, &updates));
        // Do not wait for blocking tasks, because a DNS lookup may hang.
        runtime.shutdown_background();
    })?;
    Ok(receiver)
}

async fn run(config: &Config, health: &Health, updates: &Sender<JobUpdate>) {
    let jobs = config.scrape_configs.iter().enumerate().map(|(at, job)| follow_job(at, job, health, updates));
    let monitors = Box::pin(monitors::run(config, health, updates));
    tokio::select! {
        _ = futures::future::join(join_all(jobs), monitors) => {}
        () = updates.closed() => {}
    }
}

struct ConfiguredJob<'a> {
    job: &'a Job,
    targets: RefCell<TargetSet>,
}

impl TargetConsumer for ConfiguredJob<'_> {
    fn may_select(&self, candidate: &Candidate) -> bool {
        may_keep(&self.job.relabel_configs, |name| candidate.get(name))
    }

    fn replace(&self, group: &GroupKey, targets: &[Labels]) {
        self.targets.borrow_mut().replace(self.job, group, targets);
    }
}

async fn follow_job(at: usize, job: &Job, health: &Health, updates: &Sender<JobUpdate>) {
    let consumer = ConfiguredJob { job, targets: RefCell::default() };
    let progress = Progress::default();

    let publishing = async {
        loop {
            progress.reported.notified().await;
            let Some(targets) = consumer.targets.borrow_mut().take_update(job, health) else { continue };
            let is_complete = progress.is_complete();
            let _ = updates.send(JobUpdate { source: JobSource::Configured(at), targets }).await;
            if is_complete {
                tokio::time::sleep(DISCOVERY_DEBOUNCE.min(job.interval().0)).await;
            }
        }
    };
    tokio::join!(discovery::run(job, &consumer, &progress, health), publishing);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_works_while_the_calling_thread_is_blocked() {
        let text = "scrape_configs: [{job_name: j, static_configs: [{targets: ['a:1', 'b:1']}]}]";
        let config: Config = crate::config::parse(text).unwrap();

        let mut updates = start(Arc::new(config), Arc::default()).unwrap();

        assert_eq!(updates.blocking_recv().unwrap().targets.len(), 2);
    }
}
