//! The messages from the discovery thread to the thread that scrapes.

use std::sync::Arc;
use std::time::Duration;

use super::target_set::TargetsById;
use crate::config::Config;
use crate::config::job::Job;

/// The minimum interval between the updates of a job.
pub(super) const DISCOVERY_DEBOUNCE: Duration = Duration::from_secs(5);

/// All current targets of a job. A deleted job has none.
pub(super) struct JobUpdate {
    pub(super) source: JobSource,
    pub(super) targets: TargetsById,
}

#[derive(Clone)]
pub(super) enum JobSource {
    /// The job at this index of the configuration.
    Configured(usize),
    /// A job of an object of the Prometheus Operator.
    Monitor(Arc<Job>),
}

impl JobSource {
    pub(super) fn job<'a>(&'a self, config: &'a Config) -> &'a Job {
        match self {
            Self::Configured(at) => &config.scrape_configs[*at],
            Self::Monitor(job) => job,
        }
    }

    pub(super) fn index(&self) -> Option<usize> {
        if let Self::Configured(at) = self { Some(*at) } else { None }
    }
}
