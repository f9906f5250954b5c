//! Collectors for block devices, software RAID and ZFS pools.

use super::files::{FileCache, number, words};
use crate::exposition::Exposition;

const SECTOR: f64 = 512.0;
const MS: f64 = 0.001;
/// The columns of `/proc/diskstats` after the device name. Old kernels lack the last ones.
const COLUMNS: [(&str, f64); 17] = [
    ("reads_completed_total", 1.0),
    ("reads_merged_total", 1.0),
    ("read_bytes_total", SECTOR),
    ("read_time_seconds_total", MS),
    ("writes_completed_total", 1.0),
    ("writes_merged_total", 1.0),
    ("written_bytes_total", SECTOR),
    ("write_time_seconds_total", MS),
    ("io_now", 1.0),
    ("io_time_seconds_total", MS),
    ("io_time_weighted_seconds_total", MS),
    ("discards_completed_total", 1.0),
    ("discards_merged_total", 1.0),
    ("discarded_sectors_total", 1.0),
    ("discard_time_seconds_total", MS),
    ("flush_requests_total", 1.0),
    ("flush_requests_time_seconds_total", MS),
];

/// Whether a device is a partition or not a real disk: `^(z?ram|loop|fd|(h|s|v|xv)d[a-z]|nvme\d+n\d+p)\d+$`.
fn is_excluded(device: &str) -> bool {
    let stem = device.trim_end_matches(|last: char| last.is_ascii_digit());
    stem != device
        && matches!(
            stem.as_bytes(),
            b"ram"
                | b"zram"
                | b"loop"
                | b"fd"
                | [b'h' | b's' | b'v', b'd', _]
                | [b'x', b'v', b'd', _]
                | [b'n', b'v', b'm', b'e', .., b'p']
        )
}

pub(super) fn diskstats(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for line in files.read(&["proc/diskstats"])?.lines() {
        let mut words = line.split_ascii_whitespace();
        let Some(device) = words.nth(2).filter(|device| !is_excluded(device)) else { continue };
        for ((name, factor), word) in COLUMNS.iter().zip(words) {
            metrics.put(&["node_disk_", name], &[("device", device)], number(word)? * factor);
        }
    }
    Some(())
}

pub(super) fn disk_info(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for line in files.read(&["proc/diskstats"])?.lines() {
        let [major, minor, name, ..] = words(line)[..] else { return None };
        if is_excluded(name) {
            continue;
        }
        let udev = files.roots.read(&format!("run/udev/data/b{major}:{minor}")).unwrap_or_default();
        let get = |key: &str| {
            udev.lines()
                .find_map(|line| line.strip_prefix("E:")?.strip_prefix(key)?.strip_prefix('='))
                .unwrap_or_default()
        };
        let labels = |keys: &[(&'static str, &str)]| {
            keys.iter().map(|(label, key)| (*label, get(key))).chain([("device", name)]).collect::<Vec<_>>()
        };
        let serial = ["SCSI_IDENT_SERIAL", "ID_SERIAL_SHORT"]
            .into_iter()
            .find(|key| !get(key).is_empty())
            .unwrap_or("ID_SERIAL");
        let rotational = files.read(&["sys/block/", name, "/queue/rotational"]);
        let mut info = labels(&[
            ("model", "ID_MODEL"),
            ("path", "ID_PATH"),
            ("revision", "ID_REVISION"),
            ("serial", serial),
            ("wwn", "ID_WWN"),
        ]);
        info.extend([
            ("major", major),
            ("minor", minor),
            ("rotational", rotational.as_deref().unwrap_or("0")),
        ]);
        metrics.put(&["node_disk_info"], &info, 1.0);
        if !get("ID_FS_TYPE").is_empty() {
            let keys = [
                ("type", "ID_FS_TYPE"),
                ("usage", "ID_FS_USAGE"),
                ("uuid", "ID_FS_UUID"),
                ("version", "ID_FS_VERSION"),
            ];
            metrics.put(&["node_disk_filesystem_info"], &labels(&keys), 1.0);
        }
        if !get("DM_NAME").is_empty() {
            let keys = [
                ("name", "DM_NAME"),
                ("uuid", "DM_UUID"),
                ("vg_name", "DM_VG_NAME"),
                ("lv_name", "DM_LV_NAME"),
                ("lv_layer", "DM_LV_LAYER"),
            ];
            metrics.put(&["node_disk_device_mapper_info"], &labels(&keys), 1.0);
        }
        for key in ["ata_write_cache", "ata_write_cache_enabled", "ata_rotation_rate_rpm"] {
            metrics.put(
                &["node_disk_", key],
                &labels(&[]),
                number(get(&format!("ID_{}", key.to_uppercase()))),
            );
        }
    }
    Some(())
}

pub(super) fn mdadm(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let text = files.read(&["proc/mdstat"])?;
    let lines: Vec<_> = text.lines().collect();
    for array in lines.chunk_by(|_, next| next.starts_with([' ', '\t'])) {
        if let [head, sizes, rest @ ..] = array
            && let [device, ":", state, ..] = words(head)[..]
            && device.starts_with("md")
        {
            md_array(metrics, (device, state), [head, sizes, &rest.concat()])?;
        }
    }
    for device in files.list(&["sys/block"]).iter().filter(|device| device.starts_with("md")) {
        for name in ["raid_disks", "degraded"] {
            metrics.put(
                &["node_md_", name],
                &[("device", device)],
                files.number(&["sys/block/", device, "/md/", name]).unwrap_or_default(),
            );
        }
    }
    Some(())
}

fn md_array(
    metrics: &mut Exposition,
    (device, state): (&str, &str),
    [head, sizes, progress]: [&str; 3],
) -> Option<()> {
    let count = |mark: &str| head.matches(mark).count() as f64;
    let fraction = |text: &str, [open, close]: [char; 2]| {
        let (first, second) = text.split_once(open)?.1.split_once(close)?.0.split_once('/')?;
        number(first).zip(number(second))
    };
    let (required, active) = if state == "inactive" {
        (0.0, 0.0)
    } else {
        fraction(sizes, ['[', ']']).unwrap_or((count("["), count("[")))
    };
    let work = [("recovery", "recovering"), ("resync", "resync"), ("check", "check")]
        .into_iter()
        .find(|(word, _)| progress.contains(word));
    let blocks = number(words(sizes).first()?)?;
    let synced = work.map_or(blocks, |_| fraction(progress, ['(', ')']).unwrap_or_default().0);
    for (name, value) in [("blocks", blocks), ("blocks_synced", synced), ("disks_required", required)] {
        metrics.put(&["node_md_", name], &[("device", device)], value);
    }
    for (state, disks) in [("active", active), ("failed", count("(F)")), ("spare", count("(S)"))] {
        metrics.put(&["node_md_disks"], &[("device", device), ("state", state)], disks);
    }
    for known in ["active", "inactive", "recovering", "resync", "check"] {
        metrics.put(
            &["node_md_state"],
            &[("device", device), ("state", known)],
            f64::from(known == work.map_or(state, |(_, state)| state)),
        );
    }
    Some(())
}

pub(super) fn zfs(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    const DIRECTORY: &str = "proc/spl/kstat/zfs/";
    for line in files.read(&[DIRECTORY, "arcstats"])?.lines() {
        if let [name, "3" | "4", value] = words(line)[..] {
            metrics.put(&["node_zfs_arc_", name], &[], number(value));
        }
    }
    for pool in files.list(&[DIRECTORY]).iter() {
        let Some(state) = files.read(&[DIRECTORY, pool, "/state"]) else { continue };
        for known in ["online", "degraded", "faulted", "offline", "removed", "unavail", "suspended"] {
            metrics.put(
                &["node_zfs_zpool_state"],
                &[("zpool", pool), ("state", known)],
                f64::from(state.eq_ignore_ascii_case(known)),
            );
        }
    }
    Some(())
}
