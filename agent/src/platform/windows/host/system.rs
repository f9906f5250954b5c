//! Collectors for the processors, the memory, the clock and the version of Windows.

use std::io;

use windows_registry::LOCAL_MACHINE;
use windows_sys::Wdk::System::SystemInformation::{
    SystemProcessorPerformanceInformation, SystemTimeOfDayInformation,
};
use windows_sys::Wdk::System::SystemServices::RtlGetVersion;
use windows_sys::Win32::System::ProcessStatus::{K32GetPerformanceInfo, PERFORMANCE_INFORMATION};
use windows_sys::Win32::System::SystemInformation::{
    ComputerNameDnsDomain, ComputerNameDnsFullyQualified, OSVERSIONINFOW,
};
use windows_sys::Win32::System::Threading::{
    ALL_PROCESSOR_GROUPS, GetActiveProcessorCount, GetActiveProcessorGroupCount,
};

use super::{Roots, network, nt};
use crate::clock;
use crate::config::agent::HostConfig;
use crate::exposition::Exposition;
use crate::platform::windows::process::{computer_name, host_name};
use crate::platform::windows::win32::{check, seconds, size, unix_seconds};

const VERSION_KEY: &str = r"SOFTWARE\Microsoft\Windows NT\CurrentVersion";
/// From this build on, the desktop edition is Windows 11, although the registry still calls it Windows 10.
const WINDOWS_11_BUILD: u32 = 22_000;
const GROUP_PROCESSORS_MAX: usize = 64;
/// The size of `SYSTEM_PROCESSOR_PERFORMANCE_INFORMATION`, and that of `SYSTEM_TIMEOFDAY_INFORMATION`.
const PROCESSOR_WORDS: usize = 6;
const TIME_WORDS: usize = 6;

fn processors() -> u32 {
    // SAFETY: It has no preconditions.
    unsafe { GetActiveProcessorCount(ALL_PROCESSOR_GROUPS) }
}

pub(super) fn cpu(_: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    metrics.put(&["windows_cpu_logical_processor"], &[], f64::from(processors()));
    // SAFETY: It has no preconditions.
    let groups = unsafe { GetActiveProcessorGroupCount() };
    for group in 0..groups {
        let words = GROUP_PROCESSORS_MAX * PROCESSOR_WORDS;
        let all = nt::query(SystemProcessorPerformanceInformation, (groups > 1).then_some(group), words)?;
        for (number, [idle, kernel, user, dpc, interrupt, interrupts]) in
            all.as_chunks().0.iter().copied().enumerate()
        {
            let core = format!("{group},{number}");
            // The kernel's time includes the idle time.
            let modes = [
                ("idle", idle),
                ("privileged", kernel.saturating_sub(idle)),
                ("user", user),
                ("dpc", dpc),
                ("interrupt", interrupt),
            ];
            for (mode, ticks) in modes {
                for name in ["windows_cpu_time_seconds_total", "windows_cpu_time_total"] {
                    metrics.put(&[name], &[("core", &core), ("mode", mode)], seconds(ticks));
                }
            }
            metrics.put(&["windows_cpu_interrupts_total"], &[("core", &core)], f64::from(interrupts as u32));
        }
    }
    Ok(())
}

fn performance() -> io::Result<PERFORMANCE_INFORMATION> {
    let mut counters = PERFORMANCE_INFORMATION::default();
    // SAFETY: The size is that of the structure.
    check(unsafe { K32GetPerformanceInfo(&raw mut counters, size::<PERFORMANCE_INFORMATION>()) })?;
    Ok(counters)
}

pub(super) fn memory(_: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    let counters = performance()?;
    for (name, pages) in [
        ("physical_total_bytes", counters.PhysicalTotal),
        ("physical_free_bytes", counters.PhysicalAvailable),
        ("available_bytes", counters.PhysicalAvailable),
        ("committed_bytes", counters.CommitTotal),
        ("commit_limit_bytes", counters.CommitLimit),
        ("commit_limit", counters.CommitLimit),
        ("pool_paged_bytes", counters.KernelPaged),
        ("pool_nonpaged_bytes", counters.KernelNonpaged),
    ] {
        metrics.put(&["windows_memory_", name], &[], (pages * counters.PageSize) as f64);
    }
    Ok(())
}

struct Boot {
    /// It follows corrections of the clock.
    ticks: u64,
    corrected_by_ticks: u64,
}

fn boot() -> io::Result<Boot> {
    match nt::query(SystemTimeOfDayInformation, None, TIME_WORDS)?[..] {
        [ticks, _, _, _, corrected_by_ticks, ..] => Ok(Boot { ticks, corrected_by_ticks }),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

pub(super) fn system(_: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    metrics.put(&["windows_time_current_timestamp_seconds"], &[], clock::now_ms() as f64 / 1000.0);
    metrics.put(&["windows_system_boot_time_timestamp"], &[], unix_seconds(boot()?.ticks));
    let counters = performance()?;
    metrics.put(&["windows_system_processes"], &[], f64::from(counters.ProcessCount));
    metrics.put(&["windows_system_threads"], &[], f64::from(counters.ThreadCount));
    Ok(())
}

#[derive(Default)]
struct Version {
    product: String,
    /// The major and the minor version, and the build.
    numbers: [String; 3],
    revision: String,
    installation_type: String,
}

fn version() -> io::Result<Version> {
    let mut version = OSVERSIONINFOW { dwOSVersionInfoSize: size::<OSVERSIONINFOW>(), ..Default::default() };
    // SAFETY: The structure states its size, and then the call cannot fail.
    unsafe { RtlGetVersion(&raw mut version) };
    let key = LOCAL_MACHINE.open(VERSION_KEY)?;
    let product = key.get_string("ProductName")?;
    Ok(Version {
        product: if version.dwBuildNumber < WINDOWS_11_BUILD {
            product
        } else {
            product.replace("Windows 10 ", "Windows 11 ")
        },
        numbers: [version.dwMajorVersion, version.dwMinorVersion, version.dwBuildNumber]
            .map(|number| number.to_string()),
        revision: key.get_u32("UBR").map(|revision| revision.to_string()).unwrap_or_default(),
        installation_type: key.get_string("InstallationType").unwrap_or_default(),
    })
}

pub(super) fn os(_: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    let [domain, fqdn] = [ComputerNameDnsDomain, ComputerNameDnsFullyQualified].map(computer_name);
    metrics.put(
        &["windows_os_hostname"],
        &[("hostname", &host_name()), ("domain", &domain), ("fqdn", &fqdn)],
        1.0,
    );

    let Version { product, numbers, revision, installation_type } = version()?;
    let labels = [
        ("product", &product[..]),
        ("version", &numbers.join(".")),
        ("major_version", &numbers[0]),
        ("minor_version", &numbers[1]),
        ("build_number", &numbers[2]),
        ("revision", &revision),
        ("installation_type", &installation_type),
    ];
    metrics.put(&["windows_os_info"], &labels, 1.0);
    Ok(())
}

/// The time of the boot by the clock of that moment. It is precise enough to differ between hosts.
pub(crate) fn boot_id(_: &Roots) -> String {
    boot().map(|boot| boot.ticks.wrapping_sub(boot.corrected_by_ticks).to_string()).unwrap_or_default()
}

/// Gathers the host's facts for the fleet inventory.
pub(crate) fn facts(_: &Roots) -> Vec<(&'static str, String)> {
    let version = version().unwrap_or_default();
    let memory = performance().map(|counters| (counters.PhysicalTotal * counters.PageSize).to_string());
    let addresses = network::addresses().unwrap_or_default();
    vec![
        ("os", version.product),
        ("kernel", version.numbers.join(".")),
        ("arch", std::env::consts::ARCH.to_owned()),
        ("cpus", processors().to_string()),
        ("memory_bytes", memory.unwrap_or_default()),
        ("boot_time", boot().map(|boot| unix_seconds(boot.ticks).to_string()).unwrap_or_default()),
        ("addresses", Vec::from_iter(addresses.iter().take(8).map(ToString::to_string)).join(" ")),
    ]
}
