//! Finds the memory that the node may use: the operator's setting, or the limit of the container, or the memory
//! of the host.

use std::fs;
use std::path::Path;

/// The memory controllers of cgroup v2 and v1: the name in `/proc/self/cgroup`, the mount point, and the file
/// with the limit.
const CONTROLLERS: [(&str, &str, &str); 2] =
    [("", "/sys/fs/cgroup", "memory.max"), ("memory", "/sys/fs/cgroup/memory", "memory.limit_in_bytes")];

/// The usable memory in bytes, or `None` if it is unknown. `set_mib` is the operator's setting, or 0.
pub(super) fn usable_bytes(set_mib: u64) -> Option<u64> {
    if set_mib > 0 {
        return Some(set_mib << 20);
    }
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    limits(&groups, |file| fs::read_to_string(file).ok()).into_iter().chain(host_bytes()).min()
}

/// The limits of the process's control groups and of their parents.
fn limits(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Vec<u64> {
    let mut limits = Vec::new();
    for (controller, mount, file) in CONTROLLERS {
        let is_named = |names: &str| names.split(',').any(|name| name == controller);
        let of_controller = |line: &&str| line.split(':').nth(1).is_some_and(is_named);
        let group =
            groups.lines().find(of_controller).and_then(|line| line.splitn(3, ':').nth(2)).unwrap_or("/");
        // In a container, the group's own directory may be the mount point itself.
        for directory in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = read(&Path::new(mount).join(directory).join(file));
            limits.extend(text.and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits
}

fn host_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_memory_is_at_most_that_of_the_host() {
        let (usable, host) = (usable_bytes(0).expect("known"), host_bytes().expect("known"));
        assert!((1 << 20..=host).contains(&usable), "{usable} of {host}");
        assert_eq!(usable_bytes(3), Some(3 << 20));
    }

    #[test]
    fn the_limits_of_all_parent_cgroups_apply() {
        let read = |files: &[(&str, &str)], path: &Path| {
            files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n"))
        };
        let two = [
            ("/sys/fs/cgroup/memory.max", "max"),
            ("/sys/fs/cgroup/system.slice/memory.max", "9000"),
            ("/sys/fs/cgroup/system.slice/saturn.service/memory.max", "5000"),
        ];
        let groups = "0::/system.slice/saturn.service\n";
        assert_eq!(limits(groups, |path| read(&two, path)), [5000, 9000]);
        let one = [("/sys/fs/cgroup/memory/pod/memory.limit_in_bytes", "7000")];
        let groups = "5:cpu,cpuacct:/\n4:memory:/pod\n0::/\n";
        assert_eq!(limits(groups, |path| read(&one, path)), [7000]);
    }
}
