//! Collectors for CPU time, memory, load and pressure.

use std::collections::HashMap;

use super::files::{FileCache, number, words};
use crate::exposition::Exposition;

/// The kernel's `USER_HZ`.
pub(super) const TICKS: f64 = 100.0;
const MODES: [&str; 10] =
    ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal", "user", "nice"];
const IDLE: usize = 3;
const FIRST_GUEST_MODE: usize = 8;

/// The highest tick counts seen for each CPU. The kernel's counters sometimes go back slightly, which a query
/// would treat as a counter reset.
#[derive(Default)]
pub(super) struct Cpus(HashMap<u32, [f64; MODES.len()]>);

impl Cpus {
    pub(super) fn collect(&mut self, files: &FileCache, metrics: &mut Exposition) -> Option<()> {
        for line in files.read(&["proc/stat"])?.lines() {
            let mut words = line.split_ascii_whitespace();
            let (key, mut numbers) = (words.next()?, words.filter_map(number));
            match key {
                "intr" => metrics.put(&["node_intr_total"], &[], numbers.next()),
                "ctxt" => metrics.put(&["node_context_switches_total"], &[], numbers.next()),
                "btime" => metrics.put(&["node_boot_time_seconds"], &[], numbers.next()),
                "processes" => metrics.put(&["node_forks_total"], &[], numbers.next()),
                "procs_running" | "procs_blocked" => metrics.put(&["node_", key], &[], numbers.next()),
                _ => {
                    let Some((cpu, Ok(id))) = key.strip_prefix("cpu").map(|cpu| (cpu, cpu.parse())) else {
                        continue;
                    };
                    for (at, ticks) in self
                        .keep_monotonic(id, MODES.map(|_| numbers.next().unwrap_or_default()))
                        .iter()
                        .enumerate()
                    {
                        let name = if at < FIRST_GUEST_MODE {
                            "node_cpu_seconds_total"
                        } else {
                            "node_cpu_guest_seconds_total"
                        };
                        metrics.put(&[name], &[("cpu", cpu), ("mode", MODES[at])], ticks / TICKS);
                    }
                }
            }
        }
        Some(())
    }

    fn keep_monotonic(&mut self, cpu: u32, ticks: [f64; MODES.len()]) -> [f64; MODES.len()] {
        let highest = self.0.entry(cpu).or_insert(ticks);
        let was_replugged = highest[IDLE] - ticks[IDLE] > 3.0 * TICKS;
        *highest = if was_replugged { ticks } else { std::array::from_fn(|at| highest[at].max(ticks[at])) };
        *highest
    }
}

pub(super) fn meminfo(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for line in files.read(&["proc/meminfo"])?.lines() {
        let (key, rest) = line.split_once(':')?;
        let (value, factor, unit) =
            rest.strip_suffix(" kB").map_or((rest, 1.0, ""), |value| (value, 1024.0, "_bytes"));
        let value = number(value.trim_ascii_start())? * factor;
        match key.strip_suffix(')').and_then(|key| key.split_once('(')) {
            Some((key, kind)) => metrics.put(&["node_memory_", key, "_", kind, unit], &[], value),
            None => metrics.put(&["node_memory_", key, unit], &[], value),
        }
    }
    Some(())
}

pub(super) fn vmstat(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for line in files.read(&["proc/vmstat"])?.lines() {
        if ["oom_kill", "pgpg", "pswp"].iter().any(|start| line.starts_with(start))
            || line.starts_with("pg") && line.contains("fault")
        {
            let (key, value) = line.split_once(' ')?;
            metrics.put(&["node_vmstat_", key], &[], number(value));
        }
    }
    Some(())
}

pub(super) fn loadavg(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for (minutes, load) in ["1", "5", "15"].into_iter().zip(files.read(&["proc/loadavg"])?.split(' ')) {
        metrics.put(&["node_load", minutes], &[], number(load));
    }
    Some(())
}

pub(super) fn pressure(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for resource in ["cpu", "io", "memory", "irq"] {
        for line in files
            .text(&["proc/pressure/", resource])
            .lines()
            .filter(|line| resource != "cpu" || line.starts_with("some"))
        {
            let state = if line.starts_with("some") { "_waiting" } else { "_stalled" };
            metrics.put(
                &["node_pressure_", resource, state, "_seconds_total"],
                &[],
                number(line.rsplit('=').next()?)? / 1e3 / 1e3,
            );
        }
    }
    Some(())
}

/// Whether tasks were stalled on any resource for more than a fifth of the last ten seconds.
pub(super) fn is_under_pressure(files: &FileCache) -> bool {
    let percent = |resource| number(files.read(&["proc/pressure/", resource])?.split([' ', '=']).nth(2)?);
    ["cpu", "io", "memory"].into_iter().any(|resource| percent(resource) > Some(20.0))
}

pub(super) fn schedstat(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for line in files.read(&["proc/schedstat"])?.lines().filter_map(|line| line.strip_prefix("cpu")) {
        let [cpu, .., running, waiting, slices] = words(line)[..] else { return None };
        for (name, value, unit) in [
            ("running_seconds", running, 1e9),
            ("waiting_seconds", waiting, 1e9),
            ("timeslices", slices, 1.0),
        ] {
            metrics.put(&["node_schedstat_", name, "_total"], &[("cpu", cpu)], number(value)? / unit);
        }
    }
    Some(())
}

pub(super) fn filefd(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let text = files.read(&["proc/sys/fs/file-nr"])?;
    let [allocated, _, maximum] = words(&text)[..] else { return None };
    metrics.put(&["node_filefd_allocated"], &[], number(allocated));
    metrics.put(&["node_filefd_maximum"], &[], number(maximum));
    Some(())
}

pub(super) fn entropy(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    metrics.put(
        &["node_entropy_available_bits"],
        &[],
        files.number(&["proc/sys/kernel/random/entropy_avail"])?,
    );
    metrics.put(&["node_entropy_pool_size_bits"], &[], files.number(&["proc/sys/kernel/random/poolsize"]));
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_decrease_is_a_reset() {
        let mut cpus = Cpus::default();
        assert_eq!(
            [1000.0, 990.0, 1010.0, 5.0].map(|ticks| cpus.keep_monotonic(0, [ticks; 10])[IDLE]),
            [1000.0, 1000.0, 1010.0, 5.0]
        );
    }
}
