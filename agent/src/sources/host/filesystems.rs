//! Collects space and inode usage for each mount. `statfs` never returns on a dead NFS or FUSE mount, so such
//! mounts are queried on separate threads.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::files::Files;
use crate::page::Page;

/// The same exclusions as in node_exporter.
const TYPES_LEFT_OUT: &str = "autofs binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs erofs fusectl \
    hugetlbfs iso9660 mqueue nsfs overlay proc procfs pstore rpc_pipefs securityfs selinuxfs squashfs sysfs tracefs";
const FOLDERS_LEFT_OUT: [&str; 6] =
    ["/dev", "/proc", "/sys", "/run/credentials/", "/var/lib/docker/", "/var/lib/containers/storage/"];
/// File system types whose `statfs` is served from kernel memory and cannot hang.
const LOCAL_TYPES: [&str; 8] = ["ext2", "ext3", "ext4", "xfs", "btrfs", "tmpfs", "ramfs", "vfat"];
/// How long a collection waits for the `statfs` thread. A later result is used by the next collection.
const PATIENCE: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(5);
const NAMES: [&str; 5] = ["size_bytes", "free_bytes", "avail_bytes", "files", "files_free"];

type Figures = Option<[f64; NAMES.len()]>;

fn statfs(path: &Path) -> Figures {
    let found = rustix::fs::statfs(path).ok()?;
    let [size, free, available] =
        [found.f_blocks, found.f_bfree, found.f_bavail].map(|blocks| blocks as f64 * found.f_bsize as f64);
    Some([size, free, available, found.f_files as f64, found.f_ffree as f64])
}

/// A mount whose `statfs` may hang. At most one call is in flight.
#[derive(Default)]
struct Remote {
    call: Option<(mpsc::Receiver<Figures>, Instant)>,
    last: Figures,
}

impl Remote {
    fn ask(&mut self, call: impl FnOnce() -> Figures + Send + 'static) -> Figures {
        if let Some((answer, began)) = &self.call {
            match answer.try_recv() {
                Ok(figures) => self.last = figures,
                Err(_) => return self.last.filter(|_| began.elapsed() < TIMEOUT),
            }
        }
        let (sender, answer) = mpsc::channel();
        self.call = None;
        std::thread::Builder::new().name("statfs".into()).spawn(move || sender.send(call())).ok()?;
        match answer.recv_timeout(PATIENCE) {
            Ok(figures) => self.last = figures,
            Err(_) => self.call = Some((answer, Instant::now())),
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
    remotes: HashMap<String, Remote>,
}

fn mount(line: &str) -> Option<((String, String), Mount)> {
    let (first, second) = line.split_once(" - ")?;
    let (mut first, mut second) = (first.split(' '), second.split(' '));
    let (point, options, kind, device) = (first.nth(4)?, first.next()?, second.next()?, second.next()?);
    let is_in = |folder: &str| point.starts_with(folder) && Path::new(point).starts_with(folder);
    if FOLDERS_LEFT_OUT.into_iter().any(is_in) || TYPES_LEFT_OUT.split(' ').any(|left_out| left_out == kind) {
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
    pub(super) fn collect(&mut self, files: &Files, page: &mut Page) -> Option<()> {
        let table = files.read(&["proc/1/mountinfo"]).or_else(|| files.read(&["proc/self/mountinfo"]))?;
        if table != self.table {
            (self.mounts, self.table) = (table.lines().filter_map(mount).collect(), table);
            let far = self.mounts.iter().filter(|(_, mount)| !LOCAL_TYPES.contains(&&mount.kind[..]));
            let far: Vec<_> = far.map(|((point, _), _)| point).collect();
            // The path to a local mount may pass through a remote one.
            let below = self
                .mounts
                .keys()
                .filter(|(point, _)| far.iter().any(|far| Path::new(point).starts_with(far)));
            let below: std::collections::HashSet<_> = below.map(|(point, _)| point).collect();
            self.remotes = below
                .into_iter()
                .map(|point| (point.clone(), self.remotes.remove(point).unwrap_or_default()))
                .collect();
        }
        for ((point, device), mount) in &self.mounts {
            let path = files.roots.path(point);
            let figures = match self.remotes.get_mut(point) {
                Some(remote) => remote.ask(move || statfs(&path)),
                None => statfs(&path),
            };
            let labels = [("device", &device[..]), ("fstype", &mount.kind), ("mountpoint", point)];
            let states =
                [("device_error", figures.is_none().into()), ("readonly", mount.is_read_only.into())];
            for (name, value) in NAMES.into_iter().zip(figures.into_iter().flatten()).chain(states) {
                page.put(&["node_filesystem_", name], &labels, value);
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_that_hangs_is_an_error_and_is_left_alone_until_it_answers() {
        let (mut remote, (release, released)) =
            (Remote { last: Some([1.0; 5]), call: None }, mpsc::channel());
        assert_eq!(remote.ask(move || released.recv().ok()), Some([1.0; 5]));
        remote.call.as_mut().expect("under way").1 -= TIMEOUT;
        assert_eq!(remote.ask(|| Some([2.0; 5])), None);
        release.send([3.0; 5]).expect("it waits");
        assert_eq!(std::iter::repeat_with(|| remote.ask(|| Some([3.0; 5]))).flatten().next(), Some([3.0; 5]));
    }

    #[test]
    fn mount_points_are_unescaped_and_chosen_as_node_exporter_does() {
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
