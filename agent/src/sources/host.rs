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

use std::rc::Rc;
use std::time::{Duration, Instant};

use saturn_proto::rounds::Round;

use crate::config::Config;
use crate::config::agent::{Automatic, Profile};
use crate::health::Health;
use crate::page::Page;
use crate::page::feed::Feed;
use crate::page::layout::Pool;
use files::{Files, Roots};

/// Slightly less than a minute, so that the refresh happens at every fourth collection instead of every
/// fifth.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(58);

/// A collector. It returns `None` if a file is missing or malformed.
type Collect = fn(&Files, &mut Page) -> Option<()>;

fn nothing(_: &Files, _: &mut Page) -> Option<()> {
    Some(())
}

/// The stateless collectors: the name, the function for every collection, and the function for each refresh.
const COLLECTORS: [(&str, Collect, Collect); 30] = [
    ("arp", network::arp, nothing),
    ("bonding", network::bonding, nothing),
    ("conntrack", network::conntrack, nothing),
    ("cpufreq", hardware::cpufreq, nothing),
    ("diskstats", disks::diskstats, disks::disk_info),
    ("dmi", nothing, hardware::dmi),
    ("edac", hardware::edac, nothing),
    ("entropy", kernel::entropy, nothing),
    ("filefd", kernel::filefd, nothing),
    ("hwmon", hardware::hwmon, nothing),
    ("loadavg", kernel::loadavg, nothing),
    ("mdadm", disks::mdadm, nothing),
    ("meminfo", kernel::meminfo, nothing),
    ("netclass", network::links, network::link_settings),
    ("netdev", network::netdev, nothing),
    ("netstat", network::netstat, nothing),
    ("os", nothing, system::os),
    ("pressure", kernel::pressure, nothing),
    ("schedstat", kernel::schedstat, nothing),
    ("selinux", nothing, system::selinux),
    ("sockstat", network::sockstat, nothing),
    ("softnet", network::softnet, nothing),
    ("thermal_throttle", hardware::throttles, nothing),
    ("thermal_zone", hardware::thermal_zone, nothing),
    ("time", system::time, system::time_settings),
    ("timex", system::timex, nothing),
    ("udp_queues", network::udp_queues, nothing),
    ("uname", nothing, system::uname),
    ("vmstat", kernel::vmstat, nothing),
    ("zfs", disks::zfs, nothing),
];

/// Collects the metrics of the host, its processes and its containers.
pub(crate) struct Host {
    config: Rc<Config>,
    pub(crate) files: Files,
    looked_at: Option<Instant>,
    /// For each collector, the metrics from its last refresh. `None` if it has never found anything on this
    /// host.
    slow: [Option<Page>; COLLECTORS.len()],
    cpus: kernel::Cpus,
    filesystems: filesystems::Filesystems,
    textfiles: textfile::Textfiles,
    processes: processes::Processes,
    containers: containers::Containers,
    page: Page,
    /// The sources for the host, its processes and its containers. They are separate because the latter two
    /// change their series far more often.
    feeds: [Feed; 3],
}

fn put_outcome(page: &mut Page, collector: &str, began: Instant, outcome: Option<()>) {
    let seconds = began.elapsed().as_micros() as f64 / 1e6;
    page.put(&["node_scrape_collector_success"], &[("collector", collector)], f64::from(outcome.is_some()));
    page.put(&["node_scrape_collector_duration_seconds"], &[("collector", collector)], seconds);
}

impl Host {
    pub(crate) fn new(config: &Rc<Config>, roots: &Roots) -> Self {
        let settings = &config.agent;
        let feeds = ["host", "processes", "containers"]
            .map(|name| Feed::new(name, config.host_job(), &settings.instance));
        let textfiles = textfile::Textfiles::new(
            settings.textfile.as_ref().map(|textfile| &textfile.directory[..]),
            roots,
        );
        let (looked_at, slow, cpus, filesystems, processes, containers, page) = Default::default();
        Self {
            config: Rc::clone(config),
            files: Files::new(roots),
            looked_at,
            slow,
            cpus,
            filesystems,
            textfiles,
            processes,
            containers,
            page,
            feeds,
        }
    }

    pub(crate) fn is_under_pressure(&self) -> bool {
        kernel::is_under_pressure(&self.files)
    }

    fn look_again(&mut self) {
        self.looked_at = Some(Instant::now());
        self.files.look_again();
        if self.config.agent.containers == Automatic::Auto {
            self.containers.find(&self.files.roots);
        }
        let is_on = self.config.agent.host.profile != Profile::Off;
        for ((_, each_round, each_minute), slow) in COLLECTORS.iter().zip(&mut self.slow).filter(|_| is_on) {
            let (mut page, mut trial) = <(Page, Page)>::default();
            if slow.is_none() {
                each_round(&self.files, &mut trial);
            }
            each_minute(&self.files, &mut page);
            if slow.is_some() || page.values.len() + trial.values.len() > 0 {
                *slow = Some(page);
            }
        }
    }

    fn collect(&mut self, health: &Health) {
        let Self { files, page, .. } = self;
        let (began, outcome) = (Instant::now(), self.cpus.collect(files, page));
        put_outcome(page, "cpu", began, outcome);
        let (began, outcome) = (Instant::now(), self.filesystems.collect(files, page));
        put_outcome(page, "filesystem", began, outcome);
        for ((name, each_round, _), slow) in COLLECTORS.iter().zip(&self.slow) {
            let Some(slow) = slow else { continue };
            let (began, outcome) = (Instant::now(), each_round(files, page));
            page.append(slow);
            put_outcome(page, name, began, outcome);
        }
        page.put(&["up"], &[], 1.0);
        self.textfiles.collect(health);
    }

    /// Collects the host, process and container metrics. A disabled part gives an empty collection, which
    /// ends its series.
    pub(crate) fn rounds(&mut self, time_ms: i64, pool: &Pool, health: &Health) -> [Round; 3] {
        if self.looked_at.is_none_or(|looked_at| looked_at.elapsed() > LOOK_AGAIN_AFTER) {
            self.look_again();
        }
        let wanted = self.config.agent.host.profile;
        self.page.clear();
        if wanted != Profile::Off {
            self.collect(health);
        }
        let Self { files, page, feeds: [host, processes, containers], .. } = self;
        let own_lines = page.values.len();
        page.append(&self.textfiles.page);
        let host = host.round_of_some(page, time_ms, pool, |name, line| {
            line >= own_lines || profile::of(name) <= wanted
        });
        page.clear();
        if let Some(settings) = &self.config.agent.processes {
            self.processes.collect(&files.roots, settings, page);
        }
        let processes = processes.round(page, time_ms, pool);
        page.clear();
        self.containers.collect(files, page);
        [host, processes, containers.round(page, time_ms, pool)]
    }
}
