//! Collectors for operating system information and the system clock.

use std::collections::{BTreeMap, BTreeSet};

use super::files::{FileCache, Roots, field, number, words};
use crate::clock;
use crate::exposition::Exposition;

fn os_release(roots: &Roots) -> Option<BTreeMap<String, String>> {
    let text = roots.read("etc/os-release").or_else(|| roots.read("usr/lib/os-release"))?;
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    Some(
        pairs
            .map(|(key, value)| (key.to_ascii_lowercase(), value.trim_matches(['"', '\'']).to_owned()))
            .collect(),
    )
}

pub(crate) fn boot_id(roots: &Roots) -> String {
    roots.read("proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Gathers the host's facts for the fleet inventory.
pub(crate) fn facts(roots: &Roots) -> Vec<(&'static str, String)> {
    let (uname, read) = (rustix::system::uname(), |path| roots.read(path).unwrap_or_default());
    let routes = read("proc/net/fib_trie");
    let local =
        routes.lines().zip(routes.lines().skip(1)).filter(|(_, kind)| kind.ends_with("/32 host LOCAL"));
    let addresses: BTreeSet<_> = local
        .filter_map(|(line, _)| line.rsplit(' ').next())
        .filter(|one| !one.starts_with("127."))
        .collect();
    vec![
        ("os", os_release(roots).and_then(|mut os| os.remove("pretty_name")).unwrap_or_default()),
        ("kernel", uname.release().to_string_lossy().into_owned()),
        ("arch", uname.machine().to_string_lossy().into_owned()),
        ("cpus", read("proc/stat").matches("\ncpu").count().to_string()),
        ("memory_bytes", (field(&read("proc/meminfo"), "MemTotal").unwrap_or_default() * 1024.0).to_string()),
        ("boot_time", field(&read("proc/stat"), "btime").unwrap_or_default().to_string()),
        ("addresses", addresses.into_iter().take(8).collect::<Vec<_>>().join(" ")),
        ("cloud_instance", read("var/lib/cloud/data/instance-id")),
    ]
}

pub(super) fn os(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    const KEYS: &str = "id id_like name build_id image_id image_version pretty_name variant variant_id version version_codename version_id";
    let os = os_release(&files.roots)?;
    let labels: Vec<_> = KEYS.split(' ').map(|key| (key, os.get(key).map_or("", String::as_str))).collect();
    metrics.put(&["node_os_info"], &labels, 1.0);
    let version = os
        .get("version_id")
        .and_then(|version| number(&version.split('.').take(2).collect::<Vec<_>>().join(".")));
    metrics.put(&["node_os_version"], &labels[..3], version);
    Some(())
}

pub(super) fn uname(_: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let uname = rustix::system::uname();
    let labels = [
        ("sysname", uname.sysname()),
        ("nodename", uname.nodename()),
        ("release", uname.release()),
        ("version", uname.version()),
        ("machine", uname.machine()),
        ("domainname", uname.domainname()),
    ];
    metrics.put(
        &["node_uname_info"],
        &labels.map(|(name, text)| (name, text.to_str().unwrap_or_default())),
        1.0,
    );
    Some(())
}

pub(super) fn selinux(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let mode = files.number(&["sys/fs/selinux/enforce"]);
    metrics.put(&["node_selinux_enabled"], &[], f64::from(mode.is_some()));
    metrics.put(&["node_selinux_current_mode"], &[], mode);
    Some(())
}

pub(super) fn time(_: &FileCache, metrics: &mut Exposition) -> Option<()> {
    metrics.put(&["node_time_seconds"], &[], clock::now_ms() as f64 / 1000.0);
    Some(())
}

pub(super) fn time_settings(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let zone = std::fs::read(files.roots.path("etc/localtime"))
        .ok()
        .and_then(|bytes| jiff::tz::TimeZone::tzif("", &bytes).ok());
    let zone = zone.unwrap_or(jiff::tz::TimeZone::UTC);
    let now = zone.to_offset_info(jiff::Timestamp::now());
    metrics.put(
        &["node_time_zone_offset_seconds"],
        &[("time_zone", now.abbreviation())],
        f64::from(now.offset().seconds()),
    );
    for (device, directory) in &files.numbered("sys/devices/system/clocksource/", "clocksource") {
        for which in ["available", "current"] {
            for source in words(&files.text(&[directory, which, "_clocksource"])) {
                metrics.put(
                    &["node_time_clocksource_", which, "_info"],
                    &[("device", device), ("clocksource", source)],
                    1.0,
                );
            }
        }
    }
    Some(())
}

pub(super) fn timex(_: &FileCache, metrics: &mut Exposition) -> Option<()> {
    /// Parts per million with 16 bits of fraction.
    const PPM: f64 = 65_536e6;
    #[expect(unsafe_code, reason = "rustix has no adjtimex")]
    // SAFETY: `timex` consists of integers, so all zeros is a valid value. With no mode set, the call only
    // fills it in.
    let (state, clock) = unsafe {
        let mut clock: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut clock), clock)
    };
    if state < 0 {
        return None;
    }
    let second = if clock.status & libc::STA_NANO == 0 { 1e6 } else { 1e9 };
    for (name, value) in [
        ("sync_status", f64::from(state != libc::TIME_ERROR)),
        ("offset_seconds", clock.offset as f64 / second),
        ("frequency_adjustment_ratio", 1.0 + clock.freq as f64 / PPM),
        ("maxerror_seconds", clock.maxerror as f64 / 1e6),
        ("estimated_error_seconds", clock.esterror as f64 / 1e6),
        ("status", clock.status.into()),
        ("loop_time_constant", clock.constant as f64),
        ("tick_seconds", clock.tick as f64 / 1e6),
        ("tai_offset_seconds", clock.tai.into()),
        ("pps_frequency_hertz", clock.ppsfreq as f64 / PPM),
        ("pps_jitter_seconds", clock.jitter as f64 / second),
        ("pps_shift_seconds", clock.shift.into()),
        ("pps_stability_hertz", clock.stabil as f64 / PPM),
        ("pps_jitter_total", clock.jitcnt as f64),
        ("pps_calibration_total", clock.calcnt as f64),
        ("pps_error_total", clock.errcnt as f64),
        ("pps_stability_exceeded_total", clock.stbcnt as f64),
    ] {
        metrics.put(&["node_timex_", name], &[], value);
    }
    Some(())
}
