//! Collects container metrics from cgroups v2 or v1, under cAdvisor's names. Container names come from the
//! files of the container runtime.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;

use serde_json::Value;

use super::files::{FileCache, Roots, field, number, words};
use super::network;
use crate::clock;
use crate::exposition::Exposition;

const CGROUPS: &str = "sys/fs/cgroup/";
/// The paths of the container descriptions of Docker, containerd, and CRI-O or Podman, as prefix and suffix
/// around the container id.
const DESCRIPTIONS: [(&str, &str); 4] = [
    ("var/lib/docker/containers/", "/config.v2.json"),
    ("run/containerd/io.containerd.runtime.v2.task/k8s.io/", "/config.json"),
    ("run/k3s/containerd/io.containerd.runtime.v2.task/k8s.io/", "/config.json"),
    ("var/lib/containers/storage/overlay-containers/", "/userdata/config.json"),
];
/// Each label with its annotation keys in containerd and in the other runtimes, without the `io.kubernetes.`
/// prefix.
const ANNOTATIONS: [(&str, [&str; 2]); 4] = [
    ("image", ["cri.image-name", "cri-o.ImageName"]),
    ("namespace", ["cri.sandbox-namespace", "pod.namespace"]),
    ("pod", ["cri.sandbox-name", "pod.name"]),
    ("container", ["cri.container-name", "container.name"]),
];

/// Extracts the container id from a cgroup name such as `docker-ID.scope` or `ID`.
pub(super) fn container_id(name: &str) -> Option<&str> {
    let id = name.trim_end_matches(".scope").rsplit(['-', ':']).next()?;
    (id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) && !name.contains("conmon"))
        .then_some(id)
}

struct Container {
    labels: BTreeMap<&'static str, String>,
    started_seconds: f64,
}

#[derive(Default)]
pub(super) struct Containers {
    is_version_1: bool,
    /// The containers by cgroup path.
    known: BTreeMap<String, Container>,
}

fn labels_of(roots: &Roots, path: &str, id: &str) -> BTreeMap<&'static str, String> {
    let mut labels = BTreeMap::from([("id", path.to_owned())]);
    let described = DESCRIPTIONS.iter().find_map(|(before, suffix)| {
        serde_json::from_str::<Value>(&roots.read(&[before, id, suffix].concat())?).ok()
    });
    let Some(described) = described else { return labels };
    labels.insert("name", described["Name"].as_str().unwrap_or(id).trim_start_matches('/').to_owned());
    labels.extend(described["Config"]["Image"].as_str().map(|image| ("image", image.to_owned())));
    let annotations = described.get("annotations").unwrap_or(&described["Config"]["Labels"]);
    for (label, keys) in ANNOTATIONS {
        labels.extend(
            keys.iter().find_map(|key| {
                Some((label, annotations[format!("io.kubernetes.{key}")].as_str()?.to_owned()))
            }),
        );
    }
    labels
}

impl Containers {
    /// Rescans the cgroup tree for containers.
    pub(super) fn discover(&mut self, roots: &Roots) {
        self.is_version_1 = roots.path("sys/fs/cgroup/memory/memory.usage_in_bytes").exists();
        let top = if self.is_version_1 { "memory" } else { "." };
        let (mut before, mut directories) = (std::mem::take(&mut self.known), vec![String::new()]);
        while let Some(path) = directories.pop() {
            let directory = roots.path(&[CGROUPS, top, &path].concat());
            let Ok(found) = directory.metadata() else { continue };
            if let Some(id) = path.rsplit('/').next().and_then(container_id) {
                let new = || Container {
                    labels: labels_of(roots, &path, id),
                    started_seconds: found.mtime() as f64,
                };
                self.known.insert(path.clone(), before.remove(&path).unwrap_or_else(new));
            } else if found.nlink() != 2 {
                // A directory with two links has no subdirectories, so skip listing its dozens of files.
                let below = directory
                    .read_dir()
                    .into_iter()
                    .flatten()
                    .flatten()
                    .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
                directories.extend(below.map(|entry| format!("{path}/{}", entry.file_name().display())));
            }
        }
    }

    pub(super) fn collect(&self, files: &FileCache, metrics: &mut Exposition) {
        for (path, container) in &self.known {
            let labels = container.labels.iter().map(|(name, value)| (*name, &value[..])).collect();
            let mut group = CgroupReader { files, metrics, path, labels, is_version_1: self.is_version_1 };
            if group.memory().is_some() {
                group.put("start_time_seconds", &[], Some(container.started_seconds));
                group.put("last_seen", &[], Some((clock::now_ms() / 1000) as f64));
                group.put("processes", &[], number(&group.read(["pids.current"; 2])));
                group.cpu();
                group.disks();
                group.network();
            }
        }
    }
}

/// Reads the cgroup of one container. Pairs of values are for cgroups v2 and v1, in that order.
struct CgroupReader<'a> {
    files: &'a FileCache,
    metrics: &'a mut Exposition,
    path: &'a str,
    labels: Vec<(&'a str, &'a str)>,
    is_version_1: bool,
}

impl CgroupReader<'_> {
    fn by_version<T: Copy>(&self, pair: [T; 2]) -> T {
        pair[usize::from(self.is_version_1)]
    }

    fn read(&self, file: [&str; 2]) -> String {
        let controller = file[1].split('.').next().unwrap_or_default();
        self.files.text(&[CGROUPS, self.by_version([".", controller]), self.path, "/", self.by_version(file)])
    }

    fn put(&mut self, name: &str, extra: &[(&str, &str)], value: Option<f64>) {
        self.metrics.put(&["container_", name], &[&self.labels, extra].concat(), value);
    }

    /// Collects the memory metrics. Returns `None` if the container is gone.
    fn memory(&mut self) -> Option<()> {
        let (usage, stat) =
            (number(&self.read(["memory.current", "memory.usage_in_bytes"]))?, self.read(["memory.stat"; 2]));
        let get = |key| field(&stat, self.by_version(key));
        let limit = number(&self.read(["memory.max", "memory.limit_in_bytes"])).filter(|limit| *limit < 1e18);
        for (name, value) in [
            ("memory_usage_bytes", Some(usage)),
            (
                "memory_working_set_bytes",
                get(["inactive_file", "total_inactive_file"]).map(|inactive| (usage - inactive).max(0.0)),
            ),
            ("memory_rss", get(["anon", "total_rss"])),
            ("memory_cache", get(["file", "total_cache"])),
            ("memory_mapped_file", get(["file_mapped", "total_mapped_file"])),
            (
                "memory_swap",
                field(&stat, "total_swap").or_else(|| number(&self.read(["memory.swap.current"; 2]))),
            ),
            ("oom_events_total", field(&self.read(["memory.events", "memory.oom_control"]), "oom_kill")),
            ("spec_memory_limit_bytes", limit.or(Some(0.0))),
        ] {
            self.put(name, &[], value);
        }
        Some(())
    }

    fn cpu(&mut self) {
        let stat = self.read(["cpu.stat"; 2]);
        let seconds = |time: Option<f64>| Some(time? / self.by_version([1e6, 1e9]));
        let used = |key, file| seconds(field(&stat, key).or_else(|| number(&self.read([file; 2]))));
        let [quota, period] =
            ["cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| self.read(["cpu.max", file]));
        for (name, value) in [
            ("cpu_usage_seconds_total", used("usage_usec", "cpuacct.usage")),
            ("cpu_user_seconds_total", used("user_usec", "cpuacct.usage_user")),
            ("cpu_system_seconds_total", used("system_usec", "cpuacct.usage_sys")),
            ("cpu_cfs_periods_total", field(&stat, "nr_periods")),
            ("cpu_cfs_throttled_periods_total", field(&stat, "nr_throttled")),
            (
                "cpu_cfs_throttled_seconds_total",
                seconds(field(&stat, self.by_version(["throttled_usec", "throttled_time"]))),
            ),
            ("spec_cpu_quota", quota.split(' ').next().and_then(number).filter(|quota| *quota > 0.0)),
            ("spec_cpu_period", period.rsplit(' ').next().and_then(number)),
        ] {
            self.put(name, if name == "cpu_usage_seconds_total" { &[("cpu", "total")] } else { &[] }, value);
        }
    }

    fn disks(&mut self) {
        let [bytes, calls] = ["blkio.throttle.io_service_bytes", "blkio.throttle.io_serviced"]
            .map(|file| self.read(["io.stat", file]));
        for (name, text, key) in [
            ("fs_reads_bytes_total", &bytes, [" rbytes=", " Read "]),
            ("fs_writes_bytes_total", &bytes, [" wbytes=", " Write "]),
            ("fs_reads_total", &calls, [" rios=", " Read "]),
            ("fs_writes_total", &calls, [" wios=", " Write "]),
        ] {
            for line in text.lines() {
                let Some((_, value)) = line.split_once(self.by_version(key)) else { continue };
                let id = words(line)[0];
                let about = self.files.text(&["sys/dev/block/", id, "/uevent"]);
                let device = about
                    .lines()
                    .find_map(|line| line.strip_prefix("DEVNAME="))
                    .map(|name| format!("/dev/{name}"));
                self.put(
                    name,
                    &[("device", device.as_deref().unwrap_or(id))],
                    value.split(' ').next().and_then(number),
                );
            }
        }
    }

    /// Collects the network metrics. The containers of a pod share their network, so only the pod's sandbox
    /// container reports it.
    fn network(&mut self) -> Option<()> {
        if self.labels.iter().any(|(name, value)| *name == "container" && *value != "POD") {
            return None;
        }
        // These files are not kept open, because that would keep the network namespace alive.
        let pids = self
            .files
            .roots
            .read(&[CGROUPS, self.by_version([".", "memory"]), self.path, "/cgroup.procs"].concat())?;
        let text = self.files.roots.read(&["proc/", pids.lines().next()?, "/net/dev"].concat())?;
        for (interface, counters) in
            network::counters(&text).filter(|(name, _)| *name != "lo" && !name.starts_with("veth"))
        {
            for ((direction, name), value) in counters {
                let name = match name {
                    "bytes" | "packets" => name,
                    "errs" => "errors",
                    "drop" => "packets_dropped",
                    _ => continue,
                };
                self.put(
                    &["network_", direction, name, "_total"].concat(),
                    &[("interface", interface)],
                    Some(value),
                );
            }
        }
        Some(())
    }
}
