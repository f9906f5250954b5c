//! Collects the space and the I/O of the fixed volumes that have a drive letter.

use std::fs::File;
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::os::windows::io::AsRawHandle as _;
use std::ptr::{null, null_mut};

use windows_sys::Win32::Storage::FileSystem::{
    GetDiskFreeSpaceExW, GetDriveTypeW, GetLogicalDrives, GetVolumeInformationW,
};
use windows_sys::Win32::System::IO::DeviceIoControl;
use windows_sys::Win32::System::Ioctl::{DISK_PERFORMANCE, IOCTL_DISK_PERFORMANCE};
use windows_sys::Win32::System::SystemServices::FILE_READ_ONLY_VOLUME;
use windows_sys::Win32::System::WindowsProgramming::DRIVE_FIXED;

use crate::config::agent::HostConfig;
use crate::exposition::Exposition;
use crate::platform::windows::win32::{check, seconds, size, text, wide};

const PREFIX: &str = "windows_logical_disk_";

/// `root` is a terminated path such as `C:\`.
fn space(volume: &str, root: &[u16], metrics: &mut Exposition) -> io::Result<()> {
    let (mut total, mut free) = (0, 0);
    // SAFETY: The path is terminated, and the other results are optional.
    check(unsafe { GetDiskFreeSpaceExW(root.as_ptr(), null_mut(), &raw mut total, &raw mut free) })?;
    metrics.put(&[PREFIX, "size_bytes"], &[("volume", volume)], total as f64);
    metrics.put(&[PREFIX, "free_bytes"], &[("volume", volume)], free as f64);

    const NAME_UNITS: u32 = 261;
    let [mut name, mut filesystem] = [[0; NAME_UNITS as usize]; 2];
    let (mut serial, mut flags) = (0, 0);
    // SAFETY: The lengths are those of the buffers.
    check(unsafe {
        GetVolumeInformationW(
            root.as_ptr(),
            name.as_mut_ptr(),
            NAME_UNITS,
            &raw mut serial,
            null_mut(),
            &raw mut flags,
            filesystem.as_mut_ptr(),
            NAME_UNITS,
        )
    })?;
    metrics.put(&[PREFIX, "readonly"], &[("volume", volume)], f64::from(flags & FILE_READ_ONLY_VOLUME != 0));
    let labels = [
        ("volume", volume),
        ("type", "fixed"),
        ("volume_name", &text(&name)),
        ("filesystem", &text(&filesystem)),
        ("serial_number", &format!("{serial:X}")),
    ];
    metrics.put(&[PREFIX, "info"], &labels, 1.0);
    Ok(())
}

fn activity(volume: &str, metrics: &mut Exposition) -> io::Result<()> {
    // The counters need no access to the volume's data.
    let device = File::options().access_mode(0).open(format!(r"\\.\{volume}"))?;
    let (mut counters, mut written) = (DISK_PERFORMANCE::default(), 0);
    // SAFETY: The handle is open and synchronous, and the size is that of the structure.
    check(unsafe {
        DeviceIoControl(
            device.as_raw_handle(),
            IOCTL_DISK_PERFORMANCE,
            null(),
            0,
            (&raw mut counters).cast(),
            size::<DISK_PERFORMANCE>(),
            &raw mut written,
            null_mut(),
        )
    })?;

    for (name, value) in [
        ("read_bytes_total", counters.BytesRead as f64),
        ("write_bytes_total", counters.BytesWritten as f64),
        ("reads_total", counters.ReadCount.into()),
        ("writes_total", counters.WriteCount.into()),
        ("read_seconds_total", seconds(counters.ReadTime.cast_unsigned())),
        ("write_seconds_total", seconds(counters.WriteTime.cast_unsigned())),
        ("idle_seconds_total", seconds(counters.IdleTime.cast_unsigned())),
        ("split_ios_total", counters.SplitCount.into()),
        ("requests_queued", counters.QueueDepth.into()),
    ] {
        metrics.put(&[PREFIX, name], &[("volume", volume)], value);
    }
    Ok(())
}

/// A volume that fails does not affect the others.
pub(super) fn collect(settings: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    // SAFETY: It has no preconditions.
    let letters = unsafe { GetLogicalDrives() };
    let mut outcome = Ok(());
    for (letter, _) in ('A'..='Z').zip(0..).filter(|(_, bit)| letters >> bit & 1 == 1) {
        let volume = format!("{letter}:");
        let is_excluded = |path: &String| path.trim_end_matches(['\\', '/']).eq_ignore_ascii_case(&volume);
        let root = wide(format!(r"{volume}\"));
        // SAFETY: The path is terminated.
        if unsafe { GetDriveTypeW(root.as_ptr()) } == DRIVE_FIXED
            && !settings.exclude_mounts.iter().any(is_excluded)
        {
            outcome = outcome.and(space(&volume, &root, metrics)).and(activity(&volume, metrics));
        }
    }
    outcome
}
