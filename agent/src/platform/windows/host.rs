//! Collects host metrics from the Windows API, under the names of windows_exporter 0.32.

mod disks;
mod network;
mod nt;
mod processes;
mod services;
mod system;

use std::io;
use std::path::PathBuf;
use std::time::Instant;

use super::files::program_files;
use crate::config::agent::{HostConfig, ProcessesConfig, Profile, Settings};
use crate::exposition::Exposition;

pub(crate) use network::listeners;
pub(crate) use system::{boot_id, facts};

/// The beginning of the names of host metrics.
pub(crate) const PREFIX: &str = "windows_";

type Collector = fn(&HostConfig, &mut Exposition) -> io::Result<()>;

const COLLECTORS: [(&str, Collector); 7] = [
    ("cpu", system::cpu),
    ("logical_disk", disks::collect),
    ("memory", system::memory),
    ("net", network::collect),
    ("os", system::os),
    ("service", services::collect),
    ("system", system::system),
];

/// The metrics that the shipped alerts and dashboards do not use. They include the names from before version 0.32.
const NOT_SMALL: [&str; 16] = [
    "cpu_interrupts_total",
    "cpu_time_total",
    "exporter_collector_duration_seconds",
    "logical_disk_info",
    "logical_disk_requests_queued",
    "logical_disk_split_ios_total",
    "memory_commit_limit",
    "memory_physical_free_bytes",
    "memory_pool_nonpaged_bytes",
    "memory_pool_paged_bytes",
    "net_bytes_total",
    "net_output_queue_length_packets",
    "net_packets_received_unknown_total",
    "net_packets_total",
    "system_processes",
    "system_threads",
];

/// An agent on Windows does not run in a container, so it has no flags for the host's folders.
#[derive(Clone, clap::Args)]
pub(crate) struct Roots {}

/// The smallest profile that includes a metric.
pub(crate) fn profile_of(metric: &str) -> Profile {
    if metric.strip_prefix(PREFIX).is_some_and(|name| NOT_SMALL.contains(&name)) {
        Profile::Standard
    } else {
        Profile::Small
    }
}

pub(crate) fn textfile_directories(_: &Roots) -> Vec<PathBuf> {
    vec![program_files().join(r"windows_exporter\textfile_inputs")]
}

pub(crate) fn has_systemd() -> bool {
    false
}

fn measure(
    collector: &str,
    metrics: &mut Exposition,
    collect: impl FnOnce(&mut Exposition) -> io::Result<()>,
) {
    let began = Instant::now();
    let outcome =
        collect(metrics).inspect_err(|error| tracing::debug!(collector, %error, "a collector has failed"));
    let labels = [("collector", collector)];
    metrics.put(&["windows_exporter_collector_success"], &labels, f64::from(outcome.is_ok()));
    metrics.put(
        &["windows_exporter_collector_duration_seconds"],
        &labels,
        began.elapsed().as_micros() as f64 / 1e6,
    );
}

/// The collectors of the host and its processes. Containers and pressure exist only on Linux.
pub(crate) struct Collectors {
    processes: processes::Processes,
}

impl Collectors {
    pub(crate) fn new(_: &Roots) -> Self {
        Self { processes: processes::Processes::default() }
    }

    pub(crate) fn is_under_pressure(&self) -> bool {
        false
    }

    pub(crate) fn refresh(&mut self, _: &Settings) {}

    pub(crate) fn collect_host(&mut self, settings: &HostConfig, metrics: &mut Exposition) {
        for (name, collect) in COLLECTORS {
            measure(name, metrics, |metrics| collect(settings, metrics));
        }
    }

    pub(crate) fn collect_processes(&mut self, settings: &ProcessesConfig, metrics: &mut Exposition) {
        measure("process", metrics, |metrics| self.processes.collect(settings, metrics));
    }

    pub(crate) fn collect_containers(&mut self, _: &mut Exposition) {}
}
