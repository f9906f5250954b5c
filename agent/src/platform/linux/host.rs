//! Collects host metrics under node_exporter's names. Each collector is a function that reads kernel files
//! and writes to an exposition.
//!
//! Collectors run sequentially, because parallel reads of `/proc` slow the kernel down. Values that change
//! only with the host's configuration are read once a minute and repeated in every collection, so that their
//! series have no gaps. New devices and containers are detected at the same interval.

mod containers;
mod disks;
mod files;
mod filesystems;
mod hardware;
mod kernel;
mod listeners;
mod network;
mod processes;
mod profile;
mod system;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::config::agent::{AutoMode, HostConfig, ProcessesConfig, Profile, Settings};
use crate::exposition::Exposition;
use files::FileCache;

pub(crate) use files::Roots;
pub(crate) use listeners::listeners;
pub(crate) use profile::of as profile_of;
pub(crate) use system::{boot_id, facts};

/// The beginning of the names of host metrics.
pub(crate) const PREFIX: &str = "node_";
/// The directories for text files that node_exporter packages use.
const TEXTFILE_DIRECTORIES: [&str; 2] =
    ["var/lib/prometheus/node-exporter", "var/lib/node_exporter/textfile_collector"];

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

pub(crate) fn textfile_directories(roots: &Roots) -> Vec<PathBuf> {
    TEXTFILE_DIRECTORIES.map(|directory| roots.path(directory)).into()
}

pub(crate) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// The collectors of the host, its processes and its containers.
pub(crate) struct Collectors {
    files: FileCache,
    refreshed_at: Option<Instant>,
    /// For each collector, the metrics from its last refresh. `None` if it has never found anything on this
    /// host.
    cached: [Option<Exposition>; COLLECTORS.len()],
    cpus: kernel::Cpus,
    filesystems: filesystems::Filesystems,
    processes: processes::Processes,
    containers: containers::Containers,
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

impl Collectors {
    pub(crate) fn new(roots: &Roots) -> Self {
        let (refreshed_at, cached, cpus, filesystems, processes, containers) = Default::default();
        Self { files: FileCache::new(roots), refreshed_at, cached, cpus, filesystems, processes, containers }
    }

    pub(crate) fn is_under_pressure(&self) -> bool {
        kernel::is_under_pressure(&self.files)
    }

    /// Precedes each collection.
    pub(crate) fn refresh(&mut self, settings: &Settings) {
        if self.refreshed_at.is_some_and(|refreshed_at| refreshed_at.elapsed() <= REFRESH_INTERVAL) {
            return;
        }

        self.refreshed_at = Some(Instant::now());
        self.files.refresh();
        if settings.containers != AutoMode::Off {
            self.containers.discover(&self.files.roots);
        }
        let is_on = settings.host.profile != Profile::Off;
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

    pub(crate) fn collect_host(&mut self, settings: &HostConfig, metrics: &mut Exposition) {
        let files = &self.files;
        let (began, outcome) = (Instant::now(), self.cpus.collect(files, metrics));
        put_outcome(metrics, "cpu", began, outcome);
        let (began, outcome) =
            (Instant::now(), self.filesystems.collect(files, &settings.exclude_mounts, metrics));
        put_outcome(metrics, "filesystem", began, outcome);
        for ((name, each_collection, _), cached) in COLLECTORS.iter().zip(&self.cached) {
            let Some(cached) = cached else { continue };
            let (began, outcome) = (Instant::now(), each_collection(files, metrics));
            metrics.append(cached);
            put_outcome(metrics, name, began, outcome);
        }
    }

    pub(crate) fn collect_processes(&mut self, settings: &ProcessesConfig, metrics: &mut Exposition) {
        self.processes.collect(&self.files.roots, settings, metrics);
    }

    pub(crate) fn collect_containers(&mut self, metrics: &mut Exposition) {
        self.containers.collect(&self.files, metrics);
    }
}
