//! Collects metrics of the busiest process groups, under process-exporter's names. All other processes are
//! summed as `other`.
//!
//! A group is a systemd service, or else a container, or else a command name. Counters are sums of
//! per-process increases, so they do not decrease when a process exits. Each collection reads one file per
//! process, and every fourth collection reads the other files too.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use super::containers::container_id;
use super::files::{Roots, field, number, words};
use super::kernel::TICKS;
use crate::config::agent::{ProcessesConfig as Settings, Resource};
use crate::exposition::Exposition;
use crate::fs_util;

/// How long a group is still reported after it was last among the busiest, because series churn is expensive.
const GROUP_RETENTION: Duration = Duration::from_mins(10);
const OTHER: &str = "other";
const COUNTERS: [(&str, &[(&str, &str)]); 6] = [
    ("cpu_seconds_total", &[("mode", "user")]),
    ("cpu_seconds_total", &[("mode", "system")]),
    ("read_bytes_total", &[]),
    ("write_bytes_total", &[]),
    ("context_switches_total", &[("ctxswitchtype", "voluntary")]),
    ("context_switches_total", &[("ctxswitchtype", "nonvoluntary")]),
];

#[derive(Default)]
struct Process {
    command: String,
    group: String,
    state: &'static str,
    started_ticks: f64,
    /// The last counter values, in the order of [`COUNTERS`].
    counters: [Option<f64>; 6],
    increases: [f64; 6],
    /// Whether the process started while the agent was running, so that its first values count in full.
    is_new: bool,
    resident: f64,
    mapped: f64,
    swapped: f64,
    threads: f64,
    descriptors: f64,
}

#[derive(Default)]
pub(super) struct Processes {
    /// The processes by PID.
    known: HashMap<String, Process>,
    /// The reported groups, each with the time at which it was last among the busiest and its counters.
    reported: BTreeMap<String, (Option<Instant>, [f64; 6])>,
    boot_seconds: Option<f64>,
    collections: u64,
}

fn group_of(cgroups: &str, command: &str) -> String {
    let names = || cgroups.lines().filter_map(|line| line.rsplit('/').next());
    let unit = names().find(|name| name.ends_with(".service"));
    // Kernel threads have their CPU number after a slash.
    unit.or_else(|| names().find_map(container_id).map(|id| &id[..12]))
        .or(command.split('/').next())
        .unwrap_or(command)
        .to_owned()
}

impl Process {
    fn count(&mut self, first: usize, values: [Option<f64>; 2]) {
        for (at, value) in (first..).zip(values).filter_map(|(at, value)| Some((at, value?))) {
            let before = self.counters[at].replace(value).unwrap_or(if self.is_new { 0.0 } else { value });
            self.increases[at] = (value - before).max(0.0);
        }
    }

    fn usage(&self, resource: Resource) -> f64 {
        match resource {
            Resource::Cpu => self.increases[0] + self.increases[1],
            Resource::Io => self.increases[2] + self.increases[3],
            Resource::Memory => self.resident,
        }
    }
}

impl Processes {
    fn read(&mut self, roots: &Roots, pid: &str) -> Option<Process> {
        let read = |file| roots.read(&["proc/", pid, file].concat()).unwrap_or_default();
        let stat = read("/stat");
        let (command, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let words = words(rest);
        // Columns are numbered as in proc(5).
        let column = |number_in_stat: usize| number(words.get(number_in_stat - 3)?);
        let started_ticks = column(22)?;
        let known = self.known.remove(pid).filter(|known| known.started_ticks == started_ticks);
        let mut process = known.unwrap_or_else(|| Process {
            started_ticks,
            is_new: self.collections > 0,
            ..Process::default()
        });
        if process.command != command {
            (process.group, process.command) = (group_of(&read("/cgroup"), command), command.to_owned());
        }
        process.state = match words[0] {
            "R" => "Running",
            "S" => "Sleeping",
            "D" => "Waiting",
            "Z" => "Zombie",
            _ => "Other",
        };
        (process.threads, process.mapped, process.resident) =
            (column(20)?, column(23)?, column(24)? * rustix::param::page_size() as f64);
        process.increases = [0.0; 6];
        process.count(0, [14, 15].map(|number_in_stat| Some(column(number_in_stat)? / TICKS)));
        // Kernel threads have no memory, and their other files have no data.
        if self.collections.is_multiple_of(4) && process.mapped > 0.0 {
            let [io, status] = ["/io", "/status"].map(read);
            process.count(2, ["read_bytes", "write_bytes"].map(|key| field(&io, key)));
            process.count(
                4,
                ["voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"].map(|key| field(&status, key)),
            );
            process.swapped = field(&status, "VmSwap").unwrap_or_default() * 1024.0;
            let directory = roots.path(&["proc/", pid, "/fd"].concat());
            // Since Linux 6.2, the directory's size is the number of descriptors.
            let size =
                directory.metadata().ok().map(|directory| directory.len() as usize).filter(|size| *size > 0);
            process.descriptors =
                size.unwrap_or_else(|| directory.read_dir().map_or(0, Iterator::count)) as f64;
        }
        Some(process)
    }

    fn select_busiest(&mut self, settings: &Settings) {
        self.reported.retain(|_, (selected_at, _)| {
            selected_at.is_none_or(|selected_at| selected_at.elapsed() < GROUP_RETENTION)
        });
        self.reported.entry(OTHER.to_owned()).or_default();
        for resource in &settings.by {
            let mut usage: HashMap<&str, f64> = HashMap::new();
            self.known
                .values()
                .for_each(|process| *usage.entry(&process.group).or_default() += process.usage(*resource));
            let mut usage: Vec<_> =
                usage.into_iter().filter(|(group, usage)| *usage > 0.0 && *group != OTHER).collect();
            usage.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.cmp(b.0)));
            for (group, _) in usage.into_iter().take(settings.top) {
                self.reported.entry(group.to_owned()).or_default().0 = Some(Instant::now());
            }
        }
    }

    pub(super) fn collect(&mut self, roots: &Roots, settings: &Settings, metrics: &mut Exposition) {
        let pids =
            fs_util::list_dir(roots.path("proc/")).into_iter().filter(|name| name.parse::<u32>().is_ok());
        self.known = pids.filter_map(|pid| self.read(roots, &pid).map(|process| (pid, process))).collect();
        self.collections += 1;
        self.boot_seconds = self.boot_seconds.or_else(|| field(&roots.read("proc/stat")?, "btime"));
        self.select_busiest(settings);
        let mut members: HashMap<&str, Vec<&Process>> = HashMap::new();
        for process in self.known.values() {
            members
                .entry(if self.reported.contains_key(&process.group) { &process.group } else { OTHER })
                .or_default()
                .push(process);
        }
        for (group, (_, totals)) in &mut self.reported {
            let members = members.remove(&group[..]).unwrap_or_default();
            let sum =
                |of: &dyn Fn(&Process) -> f64| members.iter().fold(0.0, |sum, process| sum + of(process));
            let mut put = |name: &str, extra: &[(&str, &str)], value: f64| {
                metrics.put(
                    &["namedprocess_namegroup_", name],
                    &[&[("groupname", &group[..])], extra].concat(),
                    value,
                );
            };
            for (at, (name, labels)) in COUNTERS.into_iter().enumerate() {
                totals[at] = ((totals[at] + sum(&|process| process.increases[at])) * TICKS).round() / TICKS;
                put(name, labels, totals[at]);
            }
            put("num_procs", &[], members.len() as f64);
            put("num_threads", &[], sum(&|process| process.threads));
            put("open_filedesc", &[], sum(&|process| process.descriptors));
            put("memory_bytes", &[("memtype", "resident")], sum(&|process| process.resident));
            put("memory_bytes", &[("memtype", "virtual")], sum(&|process| process.mapped));
            put("memory_bytes", &[("memtype", "swapped")], sum(&|process| process.swapped));
            for state in ["Running", "Sleeping", "Waiting", "Zombie", "Other"] {
                put("states", &[("state", state)], sum(&|process| f64::from(process.state == state)));
            }
            let oldest =
                members.iter().map(|process| (process.started_ticks / TICKS).floor()).reduce(f64::min);
            put(
                "oldest_start_time_seconds",
                &[],
                oldest.zip(self.boot_seconds).map_or(0.0, |(oldest, boot)| oldest + boot),
            );
        }
    }
}
