//! Collects host metrics under node_exporter's names. Each collector is a function that reads kernel files
//! and writes to an exposition.
//!
//! Collectors run sequentially, because parallel reads of `/proc` slow the kernel down. Values that change
//! only with the host's configuration are read once a minute and repeated in every collection, so that their
//! series have no gaps. New devices and containers are detected at the same interval.

mod containers;
mod disks;
pub(crate) mod files;
mod filesystems;
mod hardware;
mod kernel;
mod network;
mod processes;
mod profile;
pub(crate) mod system;
mod textfile;

use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_formats::collection::Collection;

use crate::config::Config;
use crate::config::agent::{AutoMode, Profile};
use crate::exposition::Exposition;
use crate::exposition::layout::DictionaryPool;
use crate::exposition::local_source::LocalSource;
use crate::health::Health;
use files::{FileCache, Roots};

/// Slightly less than a minute, so that the refresh happens at every fourth collection instead of every
/// fifth.
const REFRESH_INTERVAL: Duration = Duration::from_secs(58);

/// A collector. It returns `None` if a file is missing or malformed.
type Collector = fn(&FileCache, &mut Exposition) -> Option<()>;

fn noop(_: &FileCache, _: &mut Exposition) -> Option<()> {
    Some(())
}

/// The stateless collectors: the name, the function for every collection, and the function for each refresh.
const COLLECTORS: [(&str, Collector, Collector); 30] = [
    ("arp", network::arp, noop),
    ("bonding", network::bonding, noop),
    ("conntrack", network::conntrack, noop),
    ("cpufreq", hardware::cpufreq, noop),
    ("diskstats", disks::diskstats, disks::disk_info),
    ("dmi", noop, hardware::dmi),
    ("edac", hardware::edac, noop),
    ("entropy", kernel::entropy, noop),
    ("filefd", kernel::filefd, noop),
    ("hwmon", hardware::hwmon, noop),
    ("loadavg", kernel::loadavg, noop),
    ("mdadm", disks::mdadm, noop),
    ("meminfo", kernel::meminfo, noop),
    ("netclass", network::links, network::link_settings),
    ("netdev", network::netdev, noop),
    ("netstat", network::netstat, noop),
    ("os", noop, system::os),
    ("pressure", kernel::pressure, noop),
    ("schedstat", kernel::schedstat, noop),
    ("selinux", noop, system::selinux),
    ("sockstat", network::sockstat, noop),
    ("softnet", network::softnet, noop),
    ("thermal_throttle", hardware::throttles, noop),
    ("thermal_zone", hardware::thermal_zone, noop),
    ("time", system::time, system::time_settings),
    ("timex", system::timex, noop),
    ("udp_queues", network::udp_queues, noop),
    ("uname", noop, system::uname),
    ("vmstat", kernel::vmstat, noop),
    ("zfs", disks::zfs, noop),
];

/// Collects the metrics of the host, its processes and its containers.
pub(crate) struct HostCollector {
    config: Arc<Config>,
    pub(crate) files: FileCache,
    refreshed_at: Option<Instant>,
    /// For each collector, the metrics from its last refresh. `None` if it has never found anything on this
    /// host.
    cached: [Option<Exposition>; COLLECTORS.len()],
    cpus: kernel::Cpus,
    filesystems: filesystems::Filesystems,
    textfiles: textfile::Textfiles,
    processes: processes::Processes,
    containers: containers::Containers,
    metrics: Exposition,
    /// The sources for the host, its processes and its containers. They are separate because the latter two
    /// change their series far more often.
    sources: [LocalSource; 3],
}

fn put_outcome(metrics: &mut Exposition, collector: &str, began: Instant, outcome: Option<()>) {
    let seconds = began.elapsed().as_micros() as f64 / 1e6;
    metrics.put(
        &["node_scrape_collector_success"],
        &[("collector", collector)],
        f64::from(outcome.is_some()),
    );
    metrics.put(&["node_scrape_collector_duration_seconds"], &[("collector", collector)], seconds);
}

impl HostCollector {
    pub(crate) fn new(config: &Arc<Config>, roots: &Roots) -> Self {
        let settings = &config.agent;
        let sources = ["host", "processes", "containers"]
            .map(|name| LocalSource::new(name, config.host_job(), &settings.instance));
        let textfiles = textfile::Textfiles::new(
            settings.textfile.as_ref().map(|textfile| &textfile.directory[..]),
            roots,
        );
        let (refreshed_at, cached, cpus, filesystems, processes, containers, metrics) = Default::default();
        Self {
            config: Arc::clone(config),
            files: FileCache::new(roots),
            refreshed_at,
            cached,
            cpus,
            filesystems,
            textfiles,
            processes,
            containers,
            metrics,
            sources,
        }
    }

    pub(crate) fn is_under_pressure(&self) -> bool {
        kernel::is_under_pressure(&self.files)
    }

    fn refresh(&mut self) {
        self.refreshed_at = Some(Instant::now());
        self.files.refresh();
        if self.config.agent.containers != AutoMode::Off {
            self.containers.discover(&self.files.roots);
        }
        let is_on = self.config.agent.host.profile != Profile::Off;
        for ((_, each_collection, each_refresh), cached) in
            COLLECTORS.iter().zip(&mut self.cached).filter(|_| is_on)
        {
            let (mut metrics, mut trial) = <(Exposition, Exposition)>::default();
            if cached.is_none() {
                each_collection(&self.files, &mut trial);
            }
            each_refresh(&self.files, &mut metrics);
            if cached.is_some() || metrics.values.len() + trial.values.len() > 0 {
                *cached = Some(metrics);
            }
        }
    }

    fn collect(&mut self, health: &Health) {
        let Self { files, metrics, .. } = self;
        let (began, outcome) = (Instant::now(), self.cpus.collect(files, metrics));
        put_outcome(metrics, "cpu", began, outcome);
        let (began, outcome) = (
            Instant::now(),
            self.filesystems.collect(files, &self.config.agent.host.exclude_mounts, metrics),
        );
        put_outcome(metrics, "filesystem", began, outcome);
        for ((name, each_collection, _), cached) in COLLECTORS.iter().zip(&self.cached) {
            let Some(cached) = cached else { continue };
            let (began, outcome) = (Instant::now(), each_collection(files, metrics));
            metrics.append(cached);
            put_outcome(metrics, name, began, outcome);
        }
        metrics.put(&["up"], &[], 1.0);
        self.textfiles.collect(health);
    }

    /// Collects the host, process and container metrics. A disabled part gives an empty collection, which
    /// ends its series.
    pub(crate) fn collections(
        &mut self,
        time_ms: i64,
        pool: &DictionaryPool,
        health: &Health,
    ) -> [Collection; 3] {
        if self.refreshed_at.is_none_or(|refreshed_at| refreshed_at.elapsed() > REFRESH_INTERVAL) {
            self.refresh();
        }
        let wanted = self.config.agent.host.profile;
        self.metrics.clear();
        if wanted != Profile::Off {
            self.collect(health);
        }
        let Self { files, metrics, sources: [host, processes, containers], .. } = self;
        let own_lines = metrics.values.len();
        metrics.append(&self.textfiles.metrics);
        let host = host.filtered_collection(metrics, time_ms, pool, |name, line| {
            line >= own_lines || profile::of(name) <= wanted
        });
        metrics.clear();
        if let Some(settings) = &self.config.agent.processes {
            self.processes.collect(&files.roots, settings, metrics);
        }
        let processes = processes.collection(metrics, time_ms, pool);
        metrics.clear();
        self.containers.collect(files, metrics);
        [host, processes, containers.collection(metrics, time_ms, pool)]
    }
}
