//! Collects space and inode usage for each mount. `statfs` never returns on a dead NFS or FUSE mount, so such
//! mounts are queried on separate threads.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::files::FileCache;
use crate::exposition::Exposition;

/// The same exclusions as in node_exporter.
const EXCLUDED_TYPES: &str = "autofs binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs erofs fusectl \
    hugetlbfs iso9660 mqueue nsfs overlay proc procfs pstore rpc_pipefs securityfs selinuxfs squashfs sysfs tracefs";
const EXCLUDED_DIRECTORIES: [&str; 6] =
    ["/dev", "/proc", "/sys", "/run/credentials/", "/var/lib/docker/", "/var/lib/containers/storage/"];
/// File system types whose `statfs` is served from kernel memory and cannot hang.
const LOCAL_TYPES: [&str; 8] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "tmpfs", "ramfs", "vfat"];
/// How long a collection waits for the `statfs` thread. A later result is used by the next collection.
const STATFS_WAIT: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(5);
const NAMES: [&str; 5] = ["size_bytes", "free_bytes", "avail_bytes", "files", "files_free"];

type FsStats = Option<[f64; NAMES.len()]>;

fn statfs(path: &Path) -> FsStats {
    let found = rustix::fs::statfs(path).ok()?;
    let [size, free, available] =
        [found.f_blocks, found.f_bfree, found.f_bavail].map(|blocks| blocks as f64 * found.f_bsize as f64);
    Some([size, free, available, found.f_files as f64, found.f_ffree as f64])
}

/// A mount whose `statfs` may hang. At most one call is in flight.
#[derive(Default)]
struct RemoteMount {
    call: Option<(mpsc::Receiver<FsStats>, Instant)>,
    last: FsStats,
}

impl RemoteMount {
    fn stats(&mut self, call: impl FnOnce() -> FsStats + Send + 'static) -> FsStats {
        if let Some((receiver, began)) = &self.call {
            match receiver.try_recv() {
                Ok(stats) => self.last = stats,
                Err(_) => return self.last.filter(|_| began.elapsed() < TIMEOUT),
            }
        }
        let (sender, receiver) = mpsc::channel();
        self.call = None;
        std::thread::Builder::new().name("statfs".into()).spawn(move || sender.send(call())).ok()?;
        match receiver.recv_timeout(STATFS_WAIT) {
            Ok(stats) => self.last = stats,
            Err(_) => self.call = Some((receiver, Instant::now())),
        }
        self.last
    }
}

struct Mount {
    kind: String,
    is_read_only: bool,
}

#[derive(Default)]
pub(super) struct Filesystems {
    /// The `mountinfo` content from which `mounts` was parsed.
    table: String,
    /// The mounts by mount point and device.
    mounts: BTreeMap<(String, String), Mount>,
    remotes: HashMap<String, RemoteMount>,
}

fn mount(line: &str) -> Option<((String, String), Mount)> {
    let (first, second) = line.split_once(" - ")?;
    let (mut first, mut second) = (first.split(' '), second.split(' '));
    let (point, options, kind, device) = (first.nth(4)?, first.next()?, second.next()?, second.next()?);
    let is_in = |directory: &str| point.starts_with(directory) && Path::new(point).starts_with(directory);
    if EXCLUDED_DIRECTORIES.into_iter().any(is_in)
        || EXCLUDED_TYPES.split(' ').any(|excluded| excluded == kind)
    {
        return None;
    }
    let point =
        point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\");
    let is_read_only = options
        .split(',')
        .chain(second.next()?.split(','))
        .any(|option| option == "ro" || option == "emergency_ro");
    Some(((point, device.to_owned()), Mount { kind: kind.to_owned(), is_read_only }))
}

impl Filesystems {
    pub(super) fn collect(
        &mut self,
        files: &FileCache,
        excluded: &[String],
        metrics: &mut Exposition,
    ) -> Option<()> {
        let table = files.read(&["proc/1/mountinfo"]).or_else(|| files.read(&["proc/self/mountinfo"]))?;
        if table != self.table {
            (self.mounts, self.table) = (table.lines().filter_map(mount).collect(), table);
            self.mounts.retain(|(point, _), _| {
                !excluded.iter().any(|excluded| Path::new(point).starts_with(excluded))
            });
            let non_local = self.mounts.iter().filter(|(_, mount)| !LOCAL_TYPES.contains(&&mount.kind[..]));
            let non_local: Vec<_> = non_local.map(|((point, _), _)| point).collect();
            // The path to a local mount may pass through a remote one.
            let below = self.mounts.keys().filter(|(point, _)| {
                non_local.iter().any(|non_local| Path::new(point).starts_with(non_local))
            });
            let below: std::collections::HashSet<_> = below.map(|(point, _)| point).collect();
            self.remotes = below
                .into_iter()
                .map(|point| (point.clone(), self.remotes.remove(point).unwrap_or_default()))
                .collect();
        }
        for ((point, device), mount) in &self.mounts {
            let path = files.roots.path(point);
            let stats = match self.remotes.get_mut(point) {
                Some(remote) => remote.stats(move || statfs(&path)),
                None => statfs(&path),
            };
            let labels = [("device", &device[..]), ("fstype", &mount.kind), ("mountpoint", point)];
            let states = [("device_error", stats.is_none().into()), ("readonly", mount.is_read_only.into())];
            for (name, value) in NAMES.into_iter().zip(stats.into_iter().flatten()).chain(states) {
                metrics.put(&["node_filesystem_", name], &labels, value);
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hanging_mount_is_an_error_and_is_not_queried_until_it_responds() {
        let (mut remote, (release, released)) =
            (RemoteMount { last: Some([1.0; 5]), call: None }, mpsc::channel());
        assert_eq!(remote.stats(move || released.recv().ok()), Some([1.0; 5]));
        remote.call.as_mut().expect("under way").1 -= TIMEOUT;
        assert_eq!(remote.stats(|| Some([2.0; 5])), None);
        release.send([3.0; 5]).expect("it waits");
        assert_eq!(
            std::iter::repeat_with(|| remote.stats(|| Some([3.0; 5]))).flatten().next(),
            Some([3.0; 5])
        );
    }

    #[test]
    fn mount_points_are_unescaped_and_filtered_like_node_exporter() {
        let point = |point: &str| {
            mount(&format!("1 2 8:1 / {point} rw shared:1 - ext4 /dev/sda ro"))
                .map(|((point, _), mount)| (point, mount.is_read_only))
        };
        assert_eq!(point("/a\\040b"), Some(("/a b".into(), true)));
        assert_eq!(
            ["/dev/shm", "/develop", "/var/lib/docker", "/var/lib/docker/x"].map(|one| point(one).is_some()),
            [false, true, true, false]
        );
    }
}
