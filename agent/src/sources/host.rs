//! The source of host metrics: the platform's collectors, and text files.

mod textfile;

use std::sync::Arc;

use saturn_formats::collection::Collection;

use crate::config::Config;
use crate::config::agent::Profile;
use crate::exposition::Exposition;
use crate::exposition::layout::DictionaryPool;
use crate::exposition::local_source::LocalSource;
use crate::health::Health;
use crate::platform::host::{Collectors, Roots, profile_of};
use textfile::Textfiles;

/// Collects the metrics of the host, its processes and its containers.
pub(crate) struct HostCollector {
    config: Arc<Config>,
    collectors: Collectors,
    textfiles: Textfiles,
    metrics: Exposition,
    /// The sources for the host, its processes and its containers. They are separate because the latter two
    /// change their series far more often.
    sources: [LocalSource; 3],
}

impl HostCollector {
    pub(crate) fn new(config: &Arc<Config>, roots: &Roots) -> Self {
        let settings = &config.agent;
        Self {
            config: Arc::clone(config),
            collectors: Collectors::new(roots),
            textfiles: Textfiles::new(
                settings.textfile.as_ref().map(|textfile| &textfile.directory[..]),
                roots,
            ),
            metrics: Exposition::default(),
            sources: ["host", "processes", "containers"]
                .map(|name| LocalSource::new(name, config.host_job(), &settings.instance)),
        }
    }

    pub(crate) fn is_under_pressure(&self) -> bool {
        self.collectors.is_under_pressure()
    }

    /// Collects the host, process and container metrics. A disabled part gives an empty collection, which
    /// ends its series.
    pub(crate) fn collections(
        &mut self,
        time_ms: i64,
        pool: &DictionaryPool,
        health: &Health,
    ) -> [Collection; 3] {
        let Self { config, collectors, textfiles, metrics, sources: [host, processes, containers] } = self;
        let settings = &config.agent;
        collectors.refresh(settings);

        metrics.clear();
        if settings.host.profile != Profile::Off {
            collectors.collect_host(&settings.host, metrics);
            metrics.put(&["up"], &[], 1.0);
            textfiles.collect(health);
        }
        let own_lines = metrics.values.len();
        metrics.append(&textfiles.metrics);
        let host = host.filtered_collection(metrics, time_ms, pool, |name, line| {
            line >= own_lines || profile_of(name) <= settings.host.profile
        });

        metrics.clear();
        if let Some(settings) = &settings.processes {
            collectors.collect_processes(settings, metrics);
        }
        let processes = processes.collection(metrics, time_ms, pool);

        metrics.clear();
        collectors.collect_containers(metrics);
        [host, processes, containers.collection(metrics, time_ms, pool)]
    }
}
